//! Fetches a consumer's partitions, request after request, and works only on those that changed (docs/decisions/0046).
//!
//! A partition has at most one fetch in its shard, of one of two kinds:
//!
//! - A *read* returns the available records without waiting for more. The response waits for all reads.
//! - A *wait* returns when the partition's offsets change. It may outlive the request, and then returns no records.

mod remote_reads;

use super::fetches::{AnswerBytes, FetchLimits, PartialResult, PartitionFetch, ReadRoute};
use super::{Fetch, Partitions, fetched};
use crate::limits::FETCH_WAIT_LIFETIME;
use raftline_engine::threads::handle::{Busy, ReplySink};
use raftline_executor::fetch_budget::FetchBudget;
use raftline_executor::payload::{FetchedBatches, OutReply};
use raftline_proto::ids::{GroupId, Offset};
use raftline_proto::time::Monotonic;
use raftline_proto::transactions::Isolation;
use raftline_shard::types::{EmptyFetch, FetchError, Reply, RequestId, ServedBy, Tiers};
use std::pin::pin;
use std::sync::Arc;
use tokio::sync::mpsc;

/// The partitions that one consumer fetches, each in a slot whose number the caller chooses. Dropping the set cancels
/// its waits.
pub struct FetchSet {
    partitions: Arc<Partitions>,
    slots: Vec<Slot>,
    /// The slots that the current or next request must handle. Invariant: includes each slot that has a partition but
    /// no pending fetch.
    changed: Vec<usize>,
    /// The waits that no slot needs any longer. They end before any further fetch is submitted, so that a slot's number
    /// identifies a reply.
    cancelled: Vec<PendingFetch>,
    /// The deadline of new waits. They share it, so that one wake-up renews many.
    expiry: Monotonic,
    budget: Arc<FetchBudget>,
    copied_bytes: usize,
    replies: mpsc::UnboundedSender<(u64, OutReply)>,
    /// Holds at most one reply per slot.
    inbox: mpsc::UnboundedReceiver<(u64, OutReply)>,
}

#[derive(Default)]
struct Slot {
    fetch: Option<PartitionFetch>,
    /// The partition's rank in the order in which partitions fill a response.
    place: usize,
    /// The offsets in the last reply. `None` if the partition must be read to learn them, or to validate the fetch.
    offsets: Option<EmptyFetch>,
    pending: Option<PendingFetch>,
    result: PartialResult,
    /// Whether [`FetchSet::changed`] lists this slot.
    is_changed: bool,
}

#[derive(Clone, Copy)]
struct PendingFetch {
    group: GroupId,
    request: RequestId,
    /// The deadline of a wait, or `None` for a read.
    expiry: Option<Monotonic>,
}

/// The progress of one request.
struct Progress {
    limits: FetchLimits,
    bytes: u64,
    pending_reads: usize,
    /// True once the request waits for no further records.
    is_complete: bool,
    /// The slots whose next records are only in the bucket.
    remote: Vec<(usize, Tiers)>,
}

impl FetchSet {
    pub fn new(partitions: Arc<Partitions>) -> Self {
        let (replies, inbox) = mpsc::unbounded_channel();
        Self {
            partitions,
            slots: Vec::new(),
            changed: Vec::new(),
            cancelled: Vec::new(),
            expiry: Monotonic::ZERO,
            budget: Arc::default(),
            copied_bytes: 0,
            replies,
            inbox,
        }
    }

    /// Allocates exactly `count` more slots in advance.
    pub fn reserve(&mut self, count: usize) {
        self.slots.reserve_exact(count);
    }

    /// Sets a slot's rank in the order in which partitions fill a response. Creates the slot if it is new.
    pub fn set_place(&mut self, number: usize, place: usize) {
        if number >= self.slots.len() {
            self.slots.resize_with(number + 1, Slot::default);
        }
        self.slots[number].place = place;
    }

    /// Sets or clears the partition of an existing slot. The next [`Self::fetch`] reports the slot as changed.
    pub fn set(&mut self, number: usize, fetch: Option<PartitionFetch>) {
        self.mark_changed(number);
        let slot = &mut self.slots[number];
        if slot.fetch == fetch {
            return;
        }

        // A consumer that only advanced to the end of the partition can wait there without a read.
        let at_end = slot
            .fetch
            .zip(slot.readable_end())
            .map(|(before, from)| PartitionFetch { from, ..before });
        if fetch != at_end {
            slot.offsets = None;
        }

        slot.fetch = fetch;
        self.cancelled.extend(slot.pending.take());
    }

    /// Waits until the partitions have enough bytes together, one fails, or the time is up. Returns the slots whose
    /// results may have changed, in response order. The caller must [take](Self::take_result) those results.
    ///
    /// If this future is dropped before it completes, the set must be dropped too.
    pub async fn fetch(&mut self, limits: FetchLimits) -> Vec<usize> {
        self.catch_up().await;

        let mut progress = Progress {
            limits,
            bytes: 0,
            pending_reads: 0,
            is_complete: limits.bytes_min == 0,
            remote: Vec::new(),
        };
        self.budget.open(limits.bytes_max);
        self.copied_bytes = 0;
        self.sort_changed();
        for nth in 0..self.changed.len() {
            self.submit(self.changed[nth], &mut progress);
        }

        let mut timeout = pin!(tokio::time::sleep(limits.wait));
        while !progress.is_complete || progress.pending_reads > 0 {
            tokio::select! {
                reply = self.next_reply() => self.handle_reply(reply, &mut progress),
                () = &mut timeout, if !progress.is_complete => progress.is_complete = true,
            }
        }

        if !progress.remote.is_empty() {
            Box::pin(self.read_remote(&mut progress, timeout.deadline())).await;
        }

        // Collect the waits that have begun to read. Their records would otherwise stay in the inbox.
        for (number, request) in self.budget.close() {
            while self.slots[number]
                .pending
                .is_some_and(|pending| pending.request == request)
            {
                let reply = self.next_reply().await;
                self.handle_reply(reply, &mut progress);
            }
        }

        self.finish(limits.bytes_max)
    }

    /// Takes a slot's result. An unchanged partition has its known offsets and no records.
    ///
    /// # Errors
    /// Returns the partition's error, or [`FetchError::UnknownGroup`] if the slot has no partition.
    pub fn take_result(&mut self, number: usize) -> Result<FetchedBatches, FetchError> {
        let slot = &mut self.slots[number];
        if let Some(found) = slot.result.found.take() {
            return found;
        }

        let offsets = slot.offsets.ok_or(FetchError::UnknownGroup)?;
        Ok(FetchedBatches {
            batches: Vec::new(),
            aborted: Vec::new(),
            start_offset: offsets.start_offset,
            high_watermark: offsets.high_watermark,
            last_stable_offset: offsets.last_stable_offset,
        })
    }

    /// Ends all waits. Unlike a drop, this also works if they are too many for the shards' inboxes.
    pub async fn cancel_waits(&mut self) {
        for number in 0..self.slots.len() {
            if let Some(wait) = self.slots[number].pending.take() {
                self.cancelled.push(wait);
                self.mark_changed(number);
            }
        }

        self.catch_up().await;
    }

    /// Ends the cancelled waits, and handles the replies that arrived since the last request.
    async fn catch_up(&mut self) {
        for wait in &self.cancelled {
            self.partitions
                .end_wait_with_backpressure(wait.group, wait.request)
                .await;
        }

        let mut unanswered = self.cancelled.len();
        self.cancelled.clear();
        while unanswered > 0 || !self.inbox.is_empty() {
            let (number, reply) = self.next_reply().await;
            let slot = &mut self.slots[number];
            if slot.pending.take().is_some() {
                // An error may be over by now, so it only causes a read.
                slot.offsets = match reply {
                    OutReply::Shard(Reply::Remote(_)) => None,
                    reply => fetched(reply).as_ref().ok().map(offsets_of),
                };
                self.mark_changed(number);
            } else {
                unanswered -= 1;
            }
        }
    }

    /// Submits a wait if the consumer has all of the partition's records, and a read otherwise.
    fn submit(&mut self, number: usize, progress: &mut Progress) {
        let slot = &mut self.slots[number];
        let (Some(wanted), None) = (slot.fetch, slot.pending) else {
            return;
        };

        let now = self.partitions.clock.monotonic();
        if self.expiry < now + FETCH_WAIT_LIFETIME / 2 {
            self.expiry = now + FETCH_WAIT_LIFETIME;
        }

        let mut sink = ReplySink::Stream {
            replies: self.replies.clone(),
            tag: number as u64,
        };
        let (served_by, bytes_max, waits) = match wanted.route {
            ReadRoute::Here(served_by) => {
                // A wait's place in a later request is unknown, so it takes no bytes away from any read.
                let waits = slot.is_at_end();
                let place = if waits { usize::MAX } else { slot.place };
                sink = ReplySink::Sharing(Box::new(sink), self.budget.share(place, number));

                (
                    served_by,
                    slot.bytes_max(progress.limits) - slot.result.bytes(),
                    waits,
                )
            }
            ReadRoute::Follower(_) => {
                progress.is_complete = true;
                (ServedBy::Leader, 1, false)
            }
        };

        let expiry = waits.then_some(self.expiry);
        let known_offsets = slot.offsets.filter(|_| waits).map(|known| known.version());
        let fetch = Fetch {
            group: wanted.group,
            from: slot.result.found_up_to().unwrap_or(wanted.from),
            bytes_min: u64::from(waits),
            bytes_max,
            deadline: expiry.unwrap_or(now),
            served_by,
            isolation: wanted.isolation,
            known_term: wanted.known_term,
        };

        match self.partitions.begin_fetch(fetch, known_offsets, sink) {
            Ok(request) => {
                slot.pending = Some(PendingFetch {
                    group: wanted.group,
                    request,
                    expiry,
                });
                progress.pending_reads += usize::from(!waits);
            }
            Err(Busy) => {
                slot.result.found.get_or_insert(Err(FetchError::Busy));
                progress.is_complete = true;
            }
        }
    }

    async fn next_reply(&mut self) -> (usize, OutReply) {
        let (tag, reply) = self.inbox.recv().await.expect("the set holds a sender");
        (
            usize::try_from(tag).expect("a tag is a slot's number"),
            reply,
        )
    }

    /// Adds a reply to its partition's result, and submits the partition's next fetch if the request still waits.
    fn handle_reply(&mut self, (number, reply): (usize, OutReply), progress: &mut Progress) {
        self.mark_changed(number);
        let slot = &mut self.slots[number];
        let expiry = slot.pending.take().and_then(|pending| pending.expiry);
        progress.pending_reads -= usize::from(expiry.is_none());

        let found = match reply {
            OutReply::Shard(Reply::Remote(tiers)) => {
                return self.defer_to_bucket(number, *tiers, progress);
            }
            reply => fetched(reply),
        };

        let is_empty = found.as_ref().is_ok_and(|found| found.batches.is_empty());
        let offsets_before = slot.offsets;
        let bytes_before = slot.result.bytes();
        let bytes_max = slot.bytes_max(progress.limits);
        slot.offsets = found.as_ref().ok().map(offsets_of);
        slot.result.extend(found, bytes_max);
        progress.bytes += slot.result.bytes() - bytes_before;

        let may_continue = match expiry {
            // Only a stopping broker ends a wait early without a change. It would end the next wait at once too.
            Some(expiry) if is_empty => {
                slot.offsets != offsets_before || expiry <= self.partitions.clock.monotonic()
            }
            // A read stops before the end if it fails, the next batch is too large, or memory is short.
            Some(_) | None => slot.is_at_end() && !slot.result.is_full(bytes_max),
        };

        progress.is_complete |= !may_continue || progress.bytes >= progress.limits.bytes_min;
        if !progress.is_complete {
            self.submit(number, progress);
        }
    }

    /// Cuts the results to the response's size limit, and returns the changed slots.
    fn finish(&mut self, bytes_max: u64) -> Vec<usize> {
        self.sort_changed();
        let changed = std::mem::take(&mut self.changed);
        let mut answer = AnswerBytes::new(bytes_max);

        for &number in &changed {
            let slot = &mut self.slots[number];
            if let (Some(fetch), Some(Ok(found))) = (slot.fetch, &mut slot.result.found)
                && !found.batches.is_empty()
            {
                // This wait starts after the batches, but the consumer may request them again.
                self.cancelled.extend(slot.pending.take());

                if matches!(fetch.route, ReadRoute::Follower(_)) {
                    found.batches.clear();
                }
                answer.truncate(&mut found.batches);
                self.partitions.traffic.sent(fetch.group, &found.batches);
            }

            slot.is_changed = false;
            if slot.fetch.is_some() && slot.pending.is_none() {
                self.mark_changed(number);
            }
        }

        changed
    }

    fn mark_changed(&mut self, number: usize) {
        if !std::mem::replace(&mut self.slots[number].is_changed, true) {
            self.changed.push(number);
        }
    }

    fn sort_changed(&mut self) {
        self.changed
            .sort_unstable_by_key(|number| self.slots[*number].place);
    }
}

impl Drop for FetchSet {
    fn drop(&mut self) {
        self.budget.close();

        let pending = self.slots.iter().filter_map(|slot| slot.pending.as_ref());
        for fetch in pending.chain(&self.cancelled) {
            self.partitions.end_wait(fetch.group, fetch.request);
        }
    }
}

impl Slot {
    fn bytes_max(&self, limits: FetchLimits) -> u64 {
        self.fetch
            .map_or(0, |fetch| fetch.bytes_max)
            .min(limits.bytes_max)
            .max(1)
    }

    fn readable_end(&self) -> Option<Offset> {
        let offsets = self.offsets?;
        Some(match self.fetch?.isolation {
            Isolation::ReadUncommitted => offsets.high_watermark,
            Isolation::ReadCommitted => offsets.last_stable_offset,
        })
    }

    /// Returns whether the last reply showed that no records follow the result so far.
    fn is_at_end(&self) -> bool {
        let next = self
            .result
            .found_up_to()
            .or(self.fetch.map(|fetch| fetch.from));
        self.readable_end().is_some_and(|end| next >= Some(end))
    }
}

const fn offsets_of(found: &FetchedBatches) -> EmptyFetch {
    EmptyFetch {
        start_offset: found.start_offset,
        high_watermark: found.high_watermark,
        last_stable_offset: found.last_stable_offset,
    }
}
