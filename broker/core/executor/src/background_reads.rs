//! Reads other than fetches that may block on the disk: entries for a lagging or corrupt follower, chunks of segment
//! files that are copied to another replica, snapshots and offset searches. They share the reader threads with fetches,
//! but have their own queue.
//!
//! Each read goes to a reader thread once and returns with its data, so it finishes even if the page cache evicts the
//! data at once. If the reader thread fails, the read is repeated on the shard's own thread. Only the failure of that
//! second read may take the replica offline.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;

use bytes::Bytes;
use raftline_proto::ids::{EntryRange, GroupId, Index, NodeId};
use raftline_raft::types::ReplicateOutcome;
use raftline_shard::types::{Event, FetchError, Reply, RequestId, SegmentChunk, SideMessage};
use raftline_storage::{DeferredRead, Disk, EntriesRead, Log};

use super::fetches::{JobKind, ReadJob};
use super::replica_reads::{OffsetSearch, Replicate, send_side};
use super::{Environment, Executor};
use crate::limits;
use crate::payload::{OutReply, Payload};

/// A background read of a group's log, and its recipient.
#[derive(PartialEq)]
pub(crate) enum BackgroundRead {
    /// A leader's read of entries to send to a follower. Raft requests no more entries for that follower until this
    /// read has finished.
    Replicate(Replicate),
    Range {
        to: NodeId,
        range: EntryRange,
    },
    Chunk {
        peer: NodeId,
        chunk: SegmentChunk,
        bytes_max: u64,
    },
    Snapshot {
        request: RequestId,
        index: Index,
    },
    Search(OffsetSearch),
}

/// The data that a reader thread returns.
pub enum ReadResult {
    Entries(EntriesRead),
    Chunk(Bytes),
    Reply(OutReply),
}

/// The key of a background read: its Raft group, and a sequence number that is never reused.
pub(crate) type ReadKey = (GroupId, u64);

/// The background reads that have not been answered yet. The queue needs no limit of its own: the APIs limit clients'
/// requests, and a peer has only a few reads per group.
#[derive(Default)]
pub(crate) struct BackgroundReads {
    orders: BTreeMap<ReadKey, BackgroundRead>,
    /// The reads that have not started, oldest first. They keep no file open.
    queued: VecDeque<ReadKey>,
    /// The number of running reads. Invariant: at most [`limits::BACKGROUND_READS_MAX`].
    running: usize,
    next_number: u64,
}

impl BackgroundReads {
    pub(crate) fn len(&self) -> usize {
        self.orders.len()
    }

    /// Queues a read. Returns false if the same read is already pending.
    fn push(&mut self, group: GroupId, order: BackgroundRead) -> bool {
        let Self {
            orders,
            queued,
            next_number,
            ..
        } = self;

        // Peers repeat these requests for as long as the disk hangs.
        let may_repeat = matches!(
            order,
            BackgroundRead::Range { .. } | BackgroundRead::Chunk { .. }
        );
        if may_repeat
            && orders
                .range(keys_of(group))
                .any(|(_, waiting)| *waiting == order)
        {
            return false;
        }

        orders.insert((group, *next_number), order);
        queued.push_back((group, *next_number));
        *next_number += 1;
        true
    }

    /// Cancels the group's pending reads for followers when this replica stops leading. Otherwise:
    /// 1. This replica, as leader of term 2, requests entry 7, and the read waits.
    /// 2. The leader of term 3 replaces entries 6 and 7.
    /// 3. The new entry 7 is read, and is sent in a message that places it after the old entry 6.
    pub(crate) fn cancel_replication(&mut self, group: GroupId, answers: &mut Vec<Event<Payload>>) {
        let replicates =
            |_: &ReadKey, order: &mut BackgroundRead| matches!(order, BackgroundRead::Replicate(_));
        for (_, order) in self.orders.extract_if(keys_of(group), replicates) {
            if let BackgroundRead::Replicate(replicate) = order {
                answers.push(replicate.unsent(ReplicateOutcome::Busy));
            }
        }
    }

    /// Cancels all of the group's pending reads, because its log is being replaced. Clients get a retriable answer, and
    /// the results of running jobs are ignored.
    pub(crate) fn abandon<D: Disk>(
        &mut self,
        group: GroupId,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        for (_, order) in self.orders.extract_if(keys_of(group), |_, _| true) {
            match order {
                BackgroundRead::Replicate(replicate) => {
                    answers.push(replicate.unsent(ReplicateOutcome::Busy));
                }
                // The peer asks for a range again. A chunk's shipment ended with the previous replica.
                BackgroundRead::Range { .. } | BackgroundRead::Chunk { .. } => {}
                BackgroundRead::Snapshot { request, .. } => {
                    outside.reply(request, OutReply::Shard(Reply::NoSnapshot));
                }
                BackgroundRead::Search(search) => {
                    let refusal = Reply::Offset(Err(FetchError::NotYet));
                    outside.reply(search.request, OutReply::Shard(refusal));
                }
            }
        }
    }
}

impl BackgroundRead {
    /// Prepares the read, or returns `None` if the log does not hold the data.
    fn begin<D: Disk>(&self, log: &Log<D>) -> Option<DeferredRead<ReadResult>> {
        let entries = |from, up_to, bytes_max| {
            Some(
                log.defer_entries(from, up_to, bytes_max)?
                    .map(ReadResult::Entries),
            )
        };

        match *self {
            Self::Replicate(Replicate {
                from,
                up_to,
                bytes_max,
                ..
            }) => entries(from, up_to, bytes_max),
            Self::Range { range, .. } if !(log.holds(range.previous) && log.holds(range.last)) => {
                None
            }
            Self::Range { range, .. } => entries(
                range.previous.index.next(),
                range.last.index.next(),
                limits::REPAIR_BYTES_MAX,
            ),
            Self::Chunk {
                chunk, bytes_max, ..
            } => Some(
                log.defer_chunk(chunk.segment, chunk.at, bytes_max)?
                    .map(ReadResult::Chunk),
            ),
            Self::Snapshot { index, .. } => entries(index, index.next(), 1),
            Self::Search(search) => Some(search.defer(log).map(ReadResult::Reply)),
        }
    }
}

impl<D: Disk> Executor<D> {
    /// Queues a read of the log for a reader thread. The client or peer that needs the data is answered when the read
    /// finishes.
    pub(crate) fn defer(
        &mut self,
        group: GroupId,
        order: BackgroundRead,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        if !self.background_reads.push(group, order) {
            return;
        }
        self.logs.write(group, &mut self.shortages);
        self.begin_deferred(outside, answers);
    }

    pub(crate) fn deferred_done(
        &mut self,
        key: ReadKey,
        result: Option<ReadResult>,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        self.background_reads.running -= 1;
        if !self.rounds.has_failed() {
            self.answer_order(key, result, outside, answers);
            self.begin_deferred(outside, answers);
        }
    }

    fn begin_deferred(
        &mut self,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        while self.background_reads.running < limits::BACKGROUND_READS_MAX
            && let Some(key @ (group, _)) = self.background_reads.queued.pop_front()
        {
            self.logs.touch(group);
            let Some(order) = self.background_reads.orders.get(&key) else {
                continue;
            };
            let Some(read) = self.log(group).and_then(|log| order.begin(log)) else {
                self.answer_order(key, None, outside, answers);
                continue;
            };

            self.background_reads.running += 1;
            if let Some(job) = outside.read(ReadJob(JobKind::Deferred(key, read))) {
                self.read_done(job.run(), outside, answers);
            }
        }
    }

    fn answer_order(
        &mut self,
        key @ (group, _): ReadKey,
        result: Option<ReadResult>,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        let Some(order) = self.background_reads.orders.remove(&key) else {
            return;
        };

        let (entries, bytes, reply) = match result {
            Some(ReadResult::Entries(entries)) => (Some(entries), None, None),
            Some(ReadResult::Chunk(bytes)) => (None, Some(bytes), None),
            Some(ReadResult::Reply(reply)) => (None, None, Some(reply)),
            None => (None, None, None),
        };

        match order {
            BackgroundRead::Replicate(replicate) => {
                self.replicate_late(replicate, entries, outside, answers)
            }
            BackgroundRead::Range { to, range } => {
                self.serve_range(group, to, range, entries, outside, answers)
            }
            BackgroundRead::Chunk { peer, chunk, .. } => match bytes {
                Some(bytes) => {
                    send_side(group, peer, SideMessage::Chunk(chunk), vec![bytes], outside)
                }
                // If the cause is corruption, replicating the same entries will detect it.
                None => answers.push(Event::Sealed {
                    group,
                    peer,
                    found: None,
                }),
            },
            BackgroundRead::Snapshot { request, index } => {
                self.read_snapshot(request, group, index, entries, outside, answers);
            }
            BackgroundRead::Search(search) => {
                self.find_offset(group, search, reply, outside, answers)
            }
        }
    }
}

fn keys_of(group: GroupId) -> RangeInclusive<ReadKey> {
    (group, 0)..=(group, u64::MAX)
}
