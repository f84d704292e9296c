//! Fetches several partitions for one request, and waits until they have enough bytes together.

use super::{Fetch, Partitions, fetched};
use bytes::Bytes;
use raftline_engine::threads::handle::{Busy, ReplySink};
use raftline_executor::fetch_budget::FetchBudget;
use raftline_executor::payload::{FetchedBatches, OutReply};
use raftline_proto::batch::BatchHeader;
use raftline_proto::ids::{GroupId, NodeId, Offset, Term};
use raftline_proto::time::Monotonic;
use raftline_proto::transactions::Isolation;
use raftline_shard::types::{FetchError, RequestId, ServedBy};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::mpsc;

/// One partition of a fetch request, with its result.
#[derive(Debug)]
pub struct PartitionFetch {
    pub group: GroupId,
    pub from: Offset,
    pub bytes_max: u64,
    pub route: ReadRoute,
    pub isolation: Isolation,
    /// The leader epoch that the client sent.
    pub known_term: Option<Term>,
    /// The result so far, or `None` before the first reply.
    pub found: Option<Result<FetchedBatches, FetchError>>,
}

/// The replica from which a consumer should read a partition (KIP-392).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadRoute {
    Here(ServedBy),
    /// The consumer is redirected to this follower in its rack. The leader still checks the offset, but returns no
    /// records.
    Follower(NodeId),
}

/// The limits of a fetch request, over all its partitions.
#[derive(Clone, Copy, Debug)]
pub struct FetchLimits {
    pub bytes_min: u64,
    /// The size limit of the response. Only a first batch may exceed it.
    pub bytes_max: u64,
    /// How long to wait for `bytes_min`. `None` means no waiting.
    pub deadline: Option<Monotonic>,
}

impl PartitionFetch {
    fn bytes(&self) -> u64 {
        match &self.found {
            Some(Ok(found)) => found.bytes(),
            Some(Err(_)) | None => 0,
        }
    }

    /// Returns the offset after the last fetched batch, or `None` if there is no batch.
    fn found_up_to(&self) -> Option<Offset> {
        let last = self.found.as_ref()?.as_ref().ok()?.batches.last()?;
        Some(BatchHeader::decode(last).ok()?.next_offset())
    }

    /// Adds the result of a further read that started at [`Self::found_up_to`].
    fn extend(&mut self, mut more: Result<FetchedBatches, FetchError>) {
        if let (Some(up_to), Some(Ok(before))) = (self.found_up_to(), &mut self.found) {
            // Return the batches that were already read. The next request reports the error.
            let Ok(more) = &mut more else { return };

            // Compaction may have rewritten the batches in between, so the new ones could overlap.
            let follows =
                |first: &Bytes| BatchHeader::decode(first).is_ok_and(|it| it.base_offset >= up_to);

            // It may also have removed the marker of an aborted transaction that the first read has returned.
            if more.batches.first().is_some_and(follows)
                && before.aborted.is_empty()
                && before.bytes() + more.bytes() <= self.bytes_max
            {
                before.batches.append(&mut more.batches);
                before.aborted.append(&mut more.aborted);
            }

            more.batches = std::mem::take(&mut before.batches);
            more.aborted = std::mem::take(&mut before.aborted);
        }

        self.found = Some(more);
    }

    /// Returns whether waiting cannot add more records to this partition's result. That is so if the size limit is
    /// reached, or if a read stopped early because the next batch is too large or memory is short. A read with
    /// aborted transactions is not extended either.
    fn is_full(&self) -> bool {
        let is_more = |found: &FetchedBatches| {
            self.found_up_to() < Some(found.readable_end(self.isolation))
                || !found.aborted.is_empty()
        };
        self.bytes() >= self.bytes_max || self.found.iter().flatten().any(is_more)
    }

    fn is_refused(&self) -> bool {
        matches!(self.found, Some(Err(_))) || matches!(self.route, ReadRoute::Follower(_))
    }
}

impl Partitions {
    /// Reads all partitions, and waits until they have enough bytes together, one fails, or the deadline passes.
    pub async fn fetch_all(&self, reads: &mut [&mut PartitionFetch], enough: FetchLimits) {
        self.read_all(reads, enough).await;
        let mut answer = AnswerBytes {
            left: enough.bytes_max,
            first: true,
        };

        for read in reads {
            if let Some(Ok(found)) = &mut read.found {
                if matches!(read.route, ReadRoute::Follower(_)) {
                    found.batches.clear();
                }
                answer.truncate(&mut found.batches);
                self.traffic.sent(read.group, &found.batches);
            }
        }
    }

    async fn read_all(&self, reads: &mut [&mut PartitionFetch], enough: FetchLimits) {
        let may_overflow = reads.iter().map(|read| read.bytes_max).sum::<u64>() > enough.bytes_max;
        let mut asking = OutstandingFetches::new(
            self,
            may_overflow.then(|| FetchBudget::new(enough.bytes_max)),
        );
        let deadline = enough.deadline.filter(|_| !is_enough(reads, enough));

        let mut all_wait = deadline.is_some();
        for (nth, read) in reads.iter_mut().enumerate() {
            if !asking.ask(nth, read, deadline) {
                read.found = Some(Err(FetchError::Busy));
                all_wait = false;
            }
        }

        while all_wait && let Some((nth, reply)) = asking.next().await {
            let before = reads[nth].bytes();
            reads[nth].extend(fetched(reply));
            // A partition that replies without new bytes is full or has reached the deadline.
            if is_enough(reads, enough) || reads[nth].bytes() <= before || reads[nth].is_full() {
                break;
            }
            all_wait = asking.ask(nth, reads[nth], deadline);
        }

        while let Some((nth, reply)) = asking.try_next() {
            reads[nth].extend(fetched(reply));
        }

        // End the fetches that are still parked, so that none stays behind in a shard. This also happens when an inbox
        // was full: the response then has whatever was read.
        let mut cut_short = BTreeSet::<u64>::new();
        if deadline.is_some() {
            for (group, request) in asking.pending.values() {
                self.end_wait_with_backpressure(*group, *request).await;
            }
            cut_short.extend(asking.pending.keys());
        }

        while let Some((nth, reply)) = asking.next().await {
            reads[nth].extend(fetched(reply));
            // The leader was confirming with a majority that the offset is out of range. Ask again, or a busy partition
            // in the same request would cut the check short every time.
            if matches!(reads[nth].found, Some(Err(FetchError::NotYet)))
                && cut_short.remove(&(nth as u64))
            {
                asking.ask(nth, reads[nth], None);
            }
        }
    }
}

fn is_enough(reads: &[&mut PartitionFetch], enough: FetchLimits) -> bool {
    let bytes = || reads.iter().map(|read| read.bytes()).sum::<u64>();
    reads.is_empty() || reads.iter().any(|read| read.is_refused()) || bytes() >= enough.bytes_min
}

/// The bytes that a fetch response may still hold. Partitions use them up in request order.
struct AnswerBytes {
    left: u64,
    /// True until the first batch is added to the response. That batch is returned even if it exceeds the size limit,
    /// or the consumer could never get past it.
    first: bool,
}

impl AnswerBytes {
    fn truncate(&mut self, batches: &mut Vec<Bytes>) {
        let mut keep = 0;
        for batch in &*batches {
            let bytes = batch.len() as u64;
            if bytes > self.left && !self.first {
                self.left = 0;
                break;
            }
            self.first = false;
            self.left = self.left.saturating_sub(bytes);
            keep += 1;
        }

        batches.truncate(keep);
    }
}

/// The partition fetches of one request that await a reply.
struct OutstandingFetches<'a> {
    partitions: &'a Partitions,
    budget: Option<Arc<FetchBudget>>,
    replies: mpsc::UnboundedSender<(u64, OutReply)>,
    inbox: mpsc::UnboundedReceiver<(u64, OutReply)>,
    /// The pending fetches, by their index in the request.
    pending: BTreeMap<u64, (GroupId, RequestId)>,
}

impl<'a> OutstandingFetches<'a> {
    fn new(partitions: &'a Partitions, budget: Option<Arc<FetchBudget>>) -> Self {
        let (replies, inbox) = mpsc::unbounded_channel();
        Self {
            partitions,
            budget,
            replies,
            inbox,
            pending: BTreeMap::new(),
        }
    }

    /// Submits one partition's fetch to its shard. If `more_until` is set, the fetch waits for new records until that
    /// time. Returns false if the shard's event queue is full.
    fn ask(&mut self, nth: usize, read: &PartitionFetch, more_until: Option<Monotonic>) -> bool {
        let tag = nth as u64;
        let (bytes_min, deadline) = match more_until {
            None => (0, self.partitions.clock.monotonic()),
            Some(deadline) => (1, deadline),
        };

        let mut sink = ReplySink::Stream {
            replies: self.replies.clone(),
            tag,
        };
        if let (Some(budget), ReadRoute::Here(_)) = (&self.budget, read.route) {
            sink = ReplySink::Sharing(Box::new(sink), budget.share(nth));
        }

        let (served_by, bytes_max) = match read.route {
            ReadRoute::Here(served_by) => (served_by, read.bytes_max - read.bytes()),
            ReadRoute::Follower(_) => (ServedBy::Leader, 1),
        };
        let group = read.group;
        let from = read.found_up_to().unwrap_or(read.from);
        let fetch = Fetch {
            group,
            from,
            bytes_min,
            bytes_max,
            deadline,
            served_by,
            isolation: read.isolation,
            known_term: read.known_term,
        };

        match self.partitions.begin_fetch(fetch, sink) {
            Ok(request) => {
                self.pending.insert(tag, (group, request));
                true
            }
            Err(Busy) => false,
        }
    }

    /// Waits for the next reply. Returns `None` if no fetch is pending.
    async fn next(&mut self) -> Option<(usize, OutReply)> {
        if self.pending.is_empty() {
            return None;
        }
        let answer = self.inbox.recv().await?;
        self.take(answer)
    }

    /// Returns a reply that has already arrived, if any.
    fn try_next(&mut self) -> Option<(usize, OutReply)> {
        let answer = self.inbox.try_recv().ok()?;
        self.take(answer)
    }

    fn take(&mut self, (tag, reply): (u64, OutReply)) -> Option<(usize, OutReply)> {
        self.pending.remove(&tag);
        Some((usize::try_from(tag).ok()?, reply))
    }
}

impl Drop for OutstandingFetches<'_> {
    /// Ends the waits of the pending fetches. They are still pending at this point if the client has disconnected.
    fn drop(&mut self) {
        for (group, request) in self.pending.values() {
            self.partitions.end_wait(*group, *request);
        }
    }
}
