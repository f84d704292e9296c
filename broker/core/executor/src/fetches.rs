//! Reads for consumers. Small reads of cached data run directly in the shard's event loop. All others run on a reader
//! thread, so that they delay no producer.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use raftline_collections::Order;
use raftline_proto::batch::BatchHeader;
use raftline_proto::ids::{GroupId, Offset};
use raftline_proto::transactions::{AbortedRange, AbortedSet};
use raftline_raft::types::Role;
use raftline_shard::types::{Event, FetchError, FetchRequest, LogRead, Reply, RequestId};
use raftline_storage::{BatchesRead, BegunRead, DeferredRead, Disk, ReadError, ReadView};

use super::background_reads::{ReadKey, ReadResult};
use super::replica_reads::read_refusal;
use super::{Environment, Executor};
use crate::limits;
use crate::payload::{FetchedBatches, OutReply, Payload};

/// A read that may block on the disk. Its result goes to [`Executor::read_done`].
pub struct ReadJob<D: Disk>(pub(crate) JobKind<D>);

pub(crate) enum JobKind<D: Disk> {
    Fetch(RequestId, Box<ReadView<D>>),
    Deferred(ReadKey, DeferredRead<ReadResult>),
}

/// The result of a [`ReadJob`].
pub struct ReadDone(DoneKind);

enum DoneKind {
    Fetch(RequestId, Option<BatchesRead>),
    Deferred(ReadKey, Option<ReadResult>),
}

impl<D: Disk> ReadJob<D> {
    /// Runs the read on the calling thread.
    #[must_use]
    pub fn run(self) -> ReadDone {
        ReadDone(match self.0 {
            JobKind::Fetch(request, excerpt) => DoneKind::Fetch(request, excerpt.read()),
            JobKind::Deferred(key, read) => DoneKind::Deferred(key, read.run()),
        })
    }
}

impl ReadDone {
    /// Returns the fetch that the read serves, or `None` if it serves no consumer.
    #[must_use]
    pub const fn fetch(&self) -> Option<RequestId> {
        match self.0 {
            DoneKind::Fetch(request, _) => Some(request),
            DoneKind::Deferred(..) => None,
        }
    }
}

/// The fetches that could not be answered immediately, because they need a reader thread. The APIs limit their number.
#[derive(Default)]
pub(crate) struct PendingFetches {
    reads: BTreeMap<RequestId, LogRead>,
    /// Fetches that wait because [`limits::BACKGROUND_READS_MAX`] reads are running, oldest first. They keep no file open.
    queued: VecDeque<RequestId>,
    /// Fetches that must stop waiting for more data, because their clients asked for an immediate response in this
    /// iteration of the event loop.
    completed: BTreeSet<RequestId>,
    /// The running and queued fetches from before this replica's latest election as leader, or from before its log was
    /// last opened. Their bounds and high watermark may be stale.
    outdated: BTreeSet<RequestId>,
    /// The limit that replaces [`limits::READ_BYTES_HELD_MAX`].
    held_bytes_max: Option<u64>,
}

impl PendingFetches {
    pub(crate) fn len(&self) -> usize {
        self.reads.len()
    }

    fn has_room(&self) -> bool {
        self.reads.len() - self.queued.len() < limits::BACKGROUND_READS_MAX
    }

    /// Marks the partition's fetches on reader threads as outdated when this replica is elected. A leader must not
    /// return a high watermark from before its election (KIP-207), as it would here:
    /// 1. A read starts with high watermark 574, and waits for the disk.
    /// 2. Another leader commits up to 576.
    /// 3. This replica is elected again, and the read returns.
    pub(crate) fn note_role(&mut self, group: GroupId, role: Role) {
        if role == Role::Leader {
            self.abandon(group);
        }
    }

    /// Marks the partition's pending fetches as outdated. Each gets a retriable error when its job returns or it leaves
    /// the queue, so a running job still counts toward [`limits::BACKGROUND_READS_MAX`].
    pub(crate) fn abandon(&mut self, group: GroupId) {
        for (request, read) in &self.reads {
            if read.fetch.group == group {
                self.outdated.insert(*request);
            }
        }
    }

    /// Marks the running fetches whose clients, according to `events`, now want an immediate response. The shard cannot
    /// do this itself, because it does not track a fetch while a reader thread serves it. Without the mark, a fetch
    /// that finds too little data would go on waiting for more.
    pub(crate) fn note_completed(&mut self, events: &[Event<Payload>]) {
        self.completed.clear();

        for event in events {
            if let Event::CompleteFetch { request, .. } = event {
                self.completed.insert(*request);
                self.reads
                    .entry(*request)
                    .and_modify(|read| read.force = true);
            }
        }
    }
}

impl<D: Disk> Executor<D> {
    /// Reads the records for a consumer's fetch and answers it, now or on a reader thread. If fewer than the fetch's
    /// minimum bytes are available, tells the shard instead, which makes the fetch wait.
    pub(crate) fn read(
        &mut self,
        mut read: LogRead,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        let FetchRequest {
            request,
            group,
            from,
            ..
        } = read.fetch;
        read.force |= self.pending_fetches.completed.contains(&request);

        if outside
            .fetch_share(request)
            .is_some_and(|share| !share.admit(request))
        {
            return self.answer(
                &LogRead {
                    force: true,
                    ..read
                },
                Ok(BatchesRead::default()),
                outside,
                answers,
            );
        }

        self.logs.write(group, &mut self.shortages);
        let bytes_max = self.bytes_max(&read);
        match self
            .logs
            .touch_for_read(group)
            .map(|open| open.log.begin_read(from, read.up_to, bytes_max))
        {
            Ok(Ok(BegunRead::Done(found))) => self.answer(&read, Ok(found), outside, answers),
            Ok(Ok(BegunRead::Deferred(excerpt))) => {
                let has_room = self.pending_fetches.has_room();
                self.pending_fetches.reads.insert(request, read);
                if !has_room {
                    self.pending_fetches.queued.push_back(request);
                } else if let Some(job) = outside.read(ReadJob(JobKind::Fetch(request, excerpt))) {
                    self.read_done(job.run(), outside, answers);
                }
            }
            Ok(Err(error)) => self.answer(&read, Err(error), outside, answers),
            Err(why) => outside.reply(request, refusal(why)),
        }
    }

    /// Handles the result of a [`ReadJob`].
    pub fn read_done(
        &mut self,
        done: ReadDone,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        let (request, found) = match done.0 {
            DoneKind::Fetch(request, found) => (request, found),
            DoneKind::Deferred(key, result) => {
                return self.deferred_done(key, result, outside, answers);
            }
        };
        let Some(read) = self.pending_fetches.reads.remove(&request) else {
            return;
        };

        if self.pending_fetches.outdated.remove(&request) {
            outside.reply(request, refusal(FetchError::NotYet));
        } else {
            self.finish_fetch(&read, found, outside, answers);
        }

        while self.pending_fetches.has_room()
            && let Some(next) = self.pending_fetches.queued.pop_front()
            && let Some(read) = self.pending_fetches.reads.remove(&next)
        {
            if self.pending_fetches.outdated.remove(&next) {
                outside.reply(next, refusal(FetchError::NotYet));
            } else {
                self.read(read, outside, answers);
            }
        }
    }

    /// Answers a fetch with the batches that a reader thread has `found`.
    fn finish_fetch(
        &mut self,
        read: &LogRead,
        found: Option<BatchesRead>,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        let bytes_max = self.bytes_max(read);
        // If the job returned nothing, the log reads again. The job has already cached the readable pages.
        let found = self.logs.touch_for_read(read.fetch.group).map(|open| {
            found.map_or_else(
                || {
                    open.log
                        .read_batches(read.fetch.from, read.up_to, bytes_max)
                },
                Ok,
            )
        });

        match found {
            Ok(found) => self.answer(read, found, outside, answers),
            Err(why) => outside.reply(read.fetch.request, refusal(why)),
        }
    }

    /// Returns the size in bytes of each open log.
    pub fn log_sizes(&self) -> Vec<(GroupId, u64)> {
        self.logs
            .groups
            .iter()
            .map(|(group, open)| (*group, open.log.bytes()))
            .collect()
    }

    /// Sets the number of [held bytes](Self::bytes_held) from which a fetch gets only one batch per partition.
    #[must_use]
    pub fn with_held_bytes_max(mut self, bytes: u64) -> Self {
        self.pending_fetches.held_bytes_max = Some(bytes);
        self
    }

    /// Returns the bytes that all shards have read for clients and that the clients have not received yet.
    pub fn bytes_held(&self) -> u64 {
        self.disk.bytes_held()
    }

    /// Returns the byte limit for one partition's read. While too much fetched data is waiting in memory for slow
    /// clients, the limit allows only one batch.
    fn bytes_max(&self, read: &LogRead) -> u64 {
        if self.is_much_held() {
            read.fetch.bytes_max.min(1)
        } else {
            read.fetch.bytes_max
        }
    }

    fn is_much_held(&self) -> bool {
        let bytes_max = self.pending_fetches.held_bytes_max;
        self.disk.bytes_held() >= bytes_max.unwrap_or(limits::READ_BYTES_HELD_MAX)
    }

    fn answer(
        &mut self,
        read: &LogRead,
        found: Result<BatchesRead, ReadError>,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        let &LogRead {
            fetch,
            up_to,
            force,
            start_offset,
            high_watermark,
            last_stable_offset,
            ..
        } = read;

        let FetchRequest {
            request,
            group,
            from,
            bytes_min,
            ..
        } = fetch;

        let found = match found {
            Ok(found) => found,
            // The retry is sent to the bucket. An out-of-range error would make the consumer skip records.
            Err(ReadError::Trimmed { .. }) if read.is_tiered => {
                return outside.reply(request, refusal(FetchError::NotYet));
            }
            Err(error) => {
                outside.reply(request, refusal(fetch_error(&error, from, high_watermark)));
                self.read_failed(group, &error, outside, answers);
                return;
            }
        };
        let may_wait = !force && !self.is_much_held() && found.failed.is_none();
        if may_wait && found.bytes < bytes_min && reaches(&found, up_to) {
            answers.push(Event::ReadShort {
                read: read.clone(),
                bytes: found.bytes,
            });
            return;
        }

        let BatchesRead {
            batches,
            bytes,
            failed,
        } = found;
        if let Some(share) = outside.fetch_share(request) {
            share.spend(bytes);
        }

        let aborted = aborted_among(&batches, &read.aborted);
        let fetched = FetchedBatches {
            batches,
            aborted,
            start_offset,
            high_watermark,
            last_stable_offset,
        };
        outside.reply(request, OutReply::Fetched(fetched));

        if let Some(error) = failed {
            self.read_failed(group, &error, outside, answers);
        }
    }
}

/// Returns the aborted transactions that have a batch or their marker among `batches`. `candidates` is in marker order.
///
/// The others must not reach a client: compaction may have removed their markers since the shard listed them, and the
/// client would skip the producer's later records.
fn aborted_among(batches: &[Bytes], candidates: &[AbortedRange]) -> Vec<AbortedRange> {
    if candidates.is_empty() {
        return Vec::new();
    }

    let by_producer = AbortedSet::new(candidates);
    let transaction_of = |header: BatchHeader| {
        if !header.attributes.is_control() {
            return by_producer.of(&header);
        }
        let found = candidates.binary_search_by_key(&header.base_offset, |range| range.marker);
        found.ok().map(|at| candidates[at])
    };

    let mut found: Vec<AbortedRange> = batches
        .iter()
        .filter_map(|batch| transaction_of(BatchHeader::decode(batch).ok()?))
        .collect();
    found.order_by_key(|range| range.first);
    found.dedup();
    found
}

fn refusal(why: FetchError) -> OutReply {
    OutReply::Shard(Reply::Fetched(Err(why)))
}

/// Converts a read error into the error for the consumer. The offset may be out of range although the shard checked it,
/// because retention can move the log start before the shard learns of that.
fn fetch_error(error: &ReadError, asked: Offset, high_watermark: Offset) -> FetchError {
    match *error {
        ReadError::Trimmed {
            previous: _,
            offset,
        } => FetchError::OffsetOutOfRange {
            asked,
            start_offset: offset,
            high_watermark,
        },
        ReadError::Io { .. } | ReadError::Unreadable { .. } | ReadError::Corrupt { .. } => {
            read_refusal(error)
        }
    }
}

/// Returns true if a consumer's read reached the offset `up_to`. If not, it stopped because the next batch exceeded the
/// byte limit, so waiting for more records is useless.
fn reaches(read: &BatchesRead, up_to: Offset) -> bool {
    let Some(last) = read.batches.last() else {
        return true;
    };
    BatchHeader::decode(last).is_ok_and(|header| header.next_offset() >= up_to)
}
