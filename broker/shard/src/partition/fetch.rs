//! Handles fetches: serves the records below the high watermark or the last stable offset, or waits for the next
//! commit or the deadline.
//!
//! The shard decides which range is readable, but only the executor knows its size in bytes. A read that finds too few
//! bytes returns as [`Event::ReadShort`](crate::types::Event::ReadShort), and waits here for the rest.

use super::Partition;
use super::offset_queries::{LeaderQuery, needs_confirmed_leader};
use crate::group::context::Context;
use crate::group::status::RaftStatus;
use crate::group::tail::Tail;
use crate::limits::{FETCH_BYTES_MAX, PARKED_FETCHES_MAX};
use crate::types::{
    Effect, EmptyFetch, FetchError, FetchRequest, LogRead, OffsetsVersion, Reply, RequestId,
    ServedBy,
};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use raftline_proto::time::Monotonic;
use raftline_proto::transactions::Isolation;

/// The fetches that wait for records of one partition.
///
/// Invariant: `by_bytes` and `by_deadline` have exactly one item for each item of `waiting`.
#[derive(Debug, Default)]
pub(crate) struct ParkedFetches {
    waiting: BTreeMap<RequestId, (FetchRequest, u64)>,
    /// The waiting fetches, ordered by the value that [`Partition::committed_bytes`] must reach before each has enough
    /// bytes.
    by_bytes: BTreeSet<(u64, RequestId)>,
    by_deadline: BTreeSet<(Monotonic, RequestId)>,
    /// The oldest [`FetchRequest::known_offsets`] that a waiting fetch may have.
    known_offsets: Option<OffsetsVersion>,
}

/// Whether a fetch may still wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitPolicy {
    /// The fetch may wait for more records.
    Wait,
    /// The fetch must return the available records, because its deadline has passed or the broker is stopping.
    Answer,
}

impl ParkedFetches {
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Returns the total size of the internal collections, for leak checks.
    pub fn footprint(&self) -> usize {
        self.waiting.len() + self.by_bytes.len() + self.by_deadline.len()
    }

    pub fn first_deadline(&self) -> Option<Monotonic> {
        self.by_deadline.first().map(|(deadline, _)| *deadline)
    }

    fn park(&mut self, want: FetchRequest, wake_at: u64) {
        self.known_offsets = self.known_offsets.or(want.known_offsets);
        self.by_bytes.insert((wake_at, want.request));
        self.by_deadline.insert((want.deadline, want.request));
        self.waiting.insert(want.request, (want, wake_at));
    }

    fn take(&mut self, request: RequestId) -> Option<FetchRequest> {
        let (want, wake_at) = self.waiting.remove(&request)?;
        self.by_bytes.remove(&(wake_at, request));
        self.by_deadline.remove(&(want.deadline, request));
        if self.waiting.is_empty() {
            // Free the root nodes that empty B-trees keep, since most groups are idle.
            *self = Self::default();
        }
        Some(want)
    }

    fn take_enough(&mut self, committed_bytes: u64) -> Option<FetchRequest> {
        let (wake_at, request) = *self.by_bytes.first()?;
        if wake_at > committed_bytes {
            return None;
        }
        self.take(request)
    }

    fn take_overdue(&mut self, now: Monotonic) -> Option<FetchRequest> {
        let (deadline, request) = *self.by_deadline.first()?;
        if deadline > now {
            return None;
        }
        self.take(request)
    }

    /// Takes the fetches that wait for a change of the partition's offsets, if the offsets have changed.
    fn take_outdated(&mut self, current: OffsetsVersion) -> Vec<FetchRequest> {
        if self
            .known_offsets
            .take_if(|known| *known != current)
            .is_none()
        {
            return Vec::new();
        }

        let waiting = self.waiting.values().map(|(want, _)| *want);
        let outdated: Vec<_> = waiting
            .filter(|want| want.known_offsets.is_some())
            .collect();
        for want in &outdated {
            self.take(want.request);
        }

        outdated
    }

    fn take_any(&mut self) -> Option<FetchRequest> {
        let request = *self.waiting.first_key_value()?.0;
        self.take(request)
    }
}

impl WaitPolicy {
    /// Returns a function that decides, from a fetch's deadline, whether the fetch may still wait. No fetch waits while
    /// the broker is stopping.
    pub fn now<P>(context: &Context<'_, '_, P>) -> impl Fn(Monotonic) -> Self + use<P> {
        let now = context.now().monotonic;
        let draining = context.admission().draining;
        move |deadline| {
            if deadline <= now || draining {
                Self::Answer
            } else {
                Self::Wait
            }
        }
    }
}

impl Partition {
    /// Handles a client's fetch request.
    pub fn fetch<P>(&mut self, want: FetchRequest, context: &mut Context<'_, '_, P>) {
        if needs_confirmed_leader(&want, context) {
            self.park_query(LeaderQuery::Fetch(want), context);
            return;
        }
        let policy = WaitPolicy::now(context)(want.deadline);
        match context.read_access() {
            Ok((status, tail, effects)) => self.serve(want, policy, &status, tail, effects),
            Err(why) => context.effect(refuse_fetch(want.request, why)),
        }
    }

    /// Handles a log read that found only `bytes`, fewer than the fetch's minimum. If more records were committed
    /// during the read, the fetch reads again. Otherwise it waits for the missing bytes.
    pub fn read_short<P>(&mut self, read: &LogRead, bytes: u64, context: &mut Context<'_, '_, P>) {
        let LogRead {
            fetch: want, up_to, ..
        } = *read;
        if needs_confirmed_leader(&want, context) {
            // This replica may have been re-elected since the read started.
            self.park_query(LeaderQuery::Fetch(want), context);
            return;
        }

        let policy = WaitPolicy::now(context)(want.deadline);
        match context.read_access() {
            Ok((status, tail, effects)) => {
                let grown = self.readable_end(want.isolation, tail) > up_to;
                if !may_serve(&want, &status, tail)
                    || grown
                    || policy == WaitPolicy::Answer
                    || bytes >= want.bytes_min
                {
                    self.serve(want, policy, &status, tail, effects);
                } else {
                    self.park_fetch(want, want.bytes_min - bytes, effects);
                }
            }
            Err(why) => context.effect(refuse_fetch(want.request, why)),
        }
    }

    /// Serves a fetch, makes it wait for more records, or rejects it.
    pub fn serve<P>(
        &mut self,
        want: FetchRequest,
        policy: WaitPolicy,
        status: &RaftStatus<'_>,
        tail: &Tail,
        effects: &mut Vec<Effect<P>>,
    ) {
        let reply = |reply| Effect::Reply {
            request: want.request,
            reply: Reply::Fetched(reply),
        };
        if !may_serve(&want, status, tail) {
            effects.push(reply(Err(status.not_leader_fetch())));
            return;
        }

        let start_offset = tail.start_offset();
        let high_watermark = tail.high_watermark();

        // An offset between the high watermark and the log's end waits instead of failing. The previous leader may have
        // served the consumer that far, and a new leader's high watermark can lag.
        if want.from < start_offset || want.from > tail.end_offset() {
            let asked = want.from;
            effects.push(reply(Err(FetchError::OffsetOutOfRange {
                asked,
                start_offset,
                high_watermark,
            })));
            return;
        }

        if want.from < tail.local_start() {
            effects.push(self.remote_reply(want.request, tail));
            return;
        }

        let want = FetchRequest {
            bytes_max: want.bytes_max.min(FETCH_BYTES_MAX),
            bytes_min: want.bytes_min.min(want.bytes_max).min(FETCH_BYTES_MAX),
            ..want
        };
        let offsets = self.offsets(tail);
        let has_changed = want
            .known_offsets
            .is_some_and(|known| known != offsets.version());
        let end = self.readable_end(want.isolation, tail);

        if want.from < end {
            let (up_to, aborted) = match want.isolation {
                Isolation::ReadUncommitted => (end, Box::default()),
                Isolation::ReadCommitted => self.transactions.bound_read(want.from, end),
            };
            let force = policy == WaitPolicy::Answer || want.bytes_min <= 1 || up_to < end;
            let read = LogRead {
                fetch: want,
                up_to,
                force,
                start_offset,
                high_watermark,
                last_stable_offset: offsets.last_stable_offset,
                aborted,
                is_tiered: self.uploads.last().is_some(),
            };

            effects.push(Effect::Read(read));
        } else if policy == WaitPolicy::Answer || want.bytes_min == 0 || has_changed {
            effects.push(reply(Ok(offsets)));
        } else {
            self.park_fetch(want, want.bytes_min, effects);
        }
    }

    pub(super) fn offsets(&self, tail: &Tail) -> EmptyFetch {
        EmptyFetch {
            start_offset: tail.start_offset(),
            high_watermark: tail.high_watermark(),
            last_stable_offset: self.last_stable_offset(tail),
        }
    }

    fn park_fetch<P>(
        &mut self,
        want: FetchRequest,
        bytes_missing: u64,
        effects: &mut Vec<Effect<P>>,
    ) {
        if self.fetches.len() >= PARKED_FETCHES_MAX {
            let reply = Reply::Fetched(Err(FetchError::Busy));
            effects.push(Effect::Reply {
                request: want.request,
                reply,
            });
            return;
        }

        // One small marker can make any number of bytes readable.
        let is_held_back =
            want.isolation == Isolation::ReadCommitted && self.transactions.open_count() > 0;
        self.fetches.park(
            want,
            self.committed_bytes
                .saturating_add(if is_held_back { 1 } else { bytes_missing }),
        );
    }

    /// Serves the waiting fetches for which enough bytes have been committed, or whose known offsets have changed.
    pub fn wake_fetches<P>(&mut self, context: &mut Context<'_, '_, P>) {
        let Ok((status, tail, effects)) = context.read_access() else {
            return;
        };
        while let Some(want) = self.fetches.take_enough(self.committed_bytes) {
            self.serve(want, WaitPolicy::Wait, &status, tail, effects);
        }

        if self.fetches.known_offsets.is_some() {
            let current = self.offsets(tail).version();
            for want in self.fetches.take_outdated(current) {
                self.serve(want, WaitPolicy::Wait, &status, tail, effects);
            }
        }
    }

    /// Answers the expired fetches with the available records.
    pub fn time_out_fetches<P>(
        &mut self,
        now: Monotonic,
        status: &RaftStatus<'_>,
        tail: &Tail,
        effects: &mut Vec<Effect<P>>,
    ) {
        while let Some(want) = self.fetches.take_overdue(now) {
            self.serve(want, WaitPolicy::Answer, status, tail, effects);
        }
    }

    /// Ends a fetch's wait early and answers it with the available records, unless it was already answered.
    pub fn complete_fetch<P>(&mut self, request: RequestId, context: &mut Context<'_, '_, P>) {
        if let Ok((status, tail, effects)) = context.read_access() {
            if let Some(want) = self.fetches.take(request) {
                self.serve(want, WaitPolicy::Answer, &status, tail, effects);
            }
            self.complete_query(request, effects);
        }
    }

    /// Answers all waiting fetches with the available records.
    pub fn answer_fetches<P>(&mut self, context: &mut Context<'_, '_, P>) {
        if let Ok((status, tail, effects)) = context.read_access() {
            while let Some(want) = self.fetches.take_any() {
                self.serve(want, WaitPolicy::Answer, &status, tail, effects);
            }
        }
    }

    /// Fails all waiting fetches with `why`, after this replica has lost the leadership, failed or been deleted.
    pub fn refuse_fetches<P>(&mut self, why: &FetchError, effects: &mut Vec<Effect<P>>) {
        while let Some(want) = self.fetches.take_any() {
            let reply = Reply::Fetched(Err(why.clone()));
            effects.push(Effect::Reply {
                request: want.request,
                reply,
            });
        }
    }
}

/// Returns whether this replica may answer the fetch. A follower never reports an offset as out of range: it may lag
/// behind the leader, and the consumer would lose its position.
fn may_serve(want: &FetchRequest, status: &RaftStatus<'_>, tail: &Tail) -> bool {
    if want.known_term.is_some_and(|known| known < status.term()) {
        return false;
    }
    // A follower whose log was replaced may not have the manifest yet, so the leader reads the bucket.
    let is_within = (tail.local_start()..=tail.end_offset()).contains(&want.from);
    if status.leads() {
        // A follower fetch that was parked before the election has not passed the leadership check.
        return want.served_by == ServedBy::Leader || status.knows_commit();
    }
    want.served_by == ServedBy::AnyReplica && status.leader().is_some() && is_within
}

pub(crate) fn refuse_fetch<P>(request: RequestId, why: FetchError) -> Effect<P> {
    Effect::Reply {
        request,
        reply: Reply::Fetched(Err(why)),
    }
}
