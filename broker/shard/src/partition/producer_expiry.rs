//! Decides on the leader when idle idempotent producers are forgotten, and whether a new one is admitted.
//!
//! A producer is *idle* once it has not written for [`PRODUCER_MEMORY_MIN`] and has no open transaction. Only idle
//! producers are forgotten, oldest first, by a command in the log (a *sweep*) or by omission from a snapshot:
//!
//! | condition | forgotten |
//! | --- | --- |
//! | Always | Those that are idle for [`EXPIRATION`] |
//! | The partition has more than [`PRODUCERS_KEPT`] | The idle ones beyond that number |
//! | The partition or the shard is at its limit | All idle ones. New producers are refused until there is space |
//!
//! Ages come from the monotonic clock of each replica, so a restart or a step of the wall clock never shortens them.

use super::Partition;
use super::marks::{Mark, Marks};
use super::produce::{is_marker, not_proposed};
use crate::group::context::Context;
use crate::group::tail::Tail;
use crate::limits::{
    MANY_PRODUCERS_LEVEL, PRODUCER_MEMORY_MIN, PRODUCERS_KEPT, PRODUCERS_MAX,
    REFUSED_PRODUCER_TIME, REFUSED_PRODUCERS_MAX,
};
use crate::types::{ProduceError, ProduceRequest};
use alloc::collections::VecDeque;
use core::time::Duration;
use raftline_proto::command::Command;
use raftline_proto::entry::{EntryBody, ProducerBatch};
use raftline_proto::ids::Index;
use raftline_proto::time::Monotonic;
use raftline_raft::types::ProposeError;

/// The ages of a partition's entries, and the leader's last search for idle producers.
#[derive(Debug, Default)]
pub(crate) struct ProducerExpiry {
    /// Samples that find the entries older than [`EXPIRATION`].
    days: Marks,
    /// Samples that find the entries older than [`PRODUCER_MEMORY_MIN`].
    minutes: Marks,
    /// The last old entry and the scope of the latest search. Repeating that search would find no further producer.
    searched: Option<(Index, SweepScope)>,
    /// The first batch of each recently refused producer, and the time of its refusal, oldest first.
    refused: VecDeque<(ProducerBatch, Monotonic)>,
}

/// The idle producers that a sweep forgets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SweepScope {
    /// Those beyond [`PRODUCERS_KEPT`].
    Surplus,
    All,
}

impl ProducerExpiry {
    /// Repeats the search after an election, because the last sweep may have been truncated.
    pub fn check_soon(&mut self) {
        self.searched = None;
    }

    /// Returns whether an earlier batch of this producer was just refused, and forgets the refusal of this very batch.
    ///
    /// A new producer may start at any sequence. If its second batch in flight found space, the retry of its first one
    /// would be out of order.
    fn follows_refused(&mut self, stamp: ProducerBatch, now: Monotonic) -> bool {
        self.refused
            .retain(|(first, at)| *first != stamp && now < *at + REFUSED_PRODUCER_TIME);
        if self.refused.is_empty() {
            self.refused.shrink_to_fit();
        }

        self.refused
            .iter()
            .any(|(first, _)| (first.id, first.epoch) == (stamp.id, stamp.epoch))
    }

    fn note_refusal(&mut self, stamp: ProducerBatch, now: Monotonic) {
        if self.refused.len() == REFUSED_PRODUCERS_MAX {
            self.refused.pop_front();
        }
        self.refused.push_back((stamp, now));
    }

    /// Returns the last entry that is older than [`PRODUCER_MEMORY_MIN`].
    fn idle_through(&self, now: Monotonic) -> Index {
        last_older(&self.minutes, PRODUCER_MEMORY_MIN, now)
    }
}

impl Partition {
    /// Records when the last applied entry was reached.
    pub fn note_producer_age(&mut self, tail: &Tail, now: Monotonic) {
        if !self.producers.has_committed() {
            return;
        }

        let mark = Mark {
            index: tail.applied(),
            end_offset: tail.high_watermark(),
            at: now,
        };
        let ProducerExpiry { days, minutes, .. } = &mut self.producer_expiry;

        for (marks, age) in [(days, EXPIRATION), (minutes, PRODUCER_MEMORY_MIN)] {
            // The latest mark that is old enough supersedes all earlier ones.
            let old = last_older(marks, age, now);
            marks.forget(|mark| mark.index < old);
            marks.note(mark, age);
        }
    }

    /// Ensures that the producer of a batch that is about to be appended evicts no other producer.
    ///
    /// # Errors
    /// [`ProduceError::TooManyProducers`] if the producer is new, and the partition or the shard is at its limit.
    #[inline]
    pub(super) fn admit_producer<P>(
        &mut self,
        request: &ProduceRequest,
        context: &mut Context<'_, '_, P>,
    ) -> Result<(), ProduceError> {
        let admission = context.admission();
        let count = self.producers.count_bound();
        let is_crowded = count >= PRODUCERS_KEPT || admission.has_too_many_producers;
        if !is_crowded && self.producer_expiry.refused.is_empty() {
            return Ok(());
        }

        let Some(stamp) = request.batch.producer else {
            return Ok(());
        };
        if self.producers.head(stamp.id).is_some() || admission.feature_level < MANY_PRODUCERS_LEVEL
        {
            return Ok(());
        }

        let now = context.now().monotonic;
        if self.producer_expiry.follows_refused(stamp, now) {
            return Err(ProduceError::TooManyProducers);
        }

        // A transaction that has started must be able to end.
        let continues_transaction = request.in_term.is_some() || is_marker(&request.batch);
        let is_shard_full = admission.has_too_many_producers && !continues_transaction;
        let is_full = count >= PRODUCERS_MAX || is_shard_full;
        let scope = if is_full {
            SweepScope::All
        } else {
            SweepScope::Surplus
        };

        self.sweep_producers(scope, context)
            .map_err(|error| not_proposed(error, context.term()))?;

        if is_full {
            self.producer_expiry.note_refusal(stamp, now);
            return Err(ProduceError::TooManyProducers);
        }

        Ok(())
    }

    /// Returns whether a sweep could find idle producers that the last one did not.
    pub fn is_sweep_due(&self, scope: SweepScope, now: Monotonic) -> bool {
        let expiry = &self.producer_expiry;
        self.producers.has_committed() && Some((expiry.idle_through(now), scope)) > expiry.searched
    }

    /// Proposes to forget the idle producers of `scope`. Also proposes the command if it is needed only to let the
    /// partition have more than [`PRODUCERS_KEPT`] producers.
    pub fn sweep_producers<P>(
        &mut self,
        scope: SweepScope,
        context: &mut Context<'_, '_, P>,
    ) -> Result<(), ProposeError> {
        let now = context.now().monotonic;
        let must_grow =
            self.producers.count_bound() >= PRODUCERS_KEPT && !self.producers.is_growing();
        if !must_grow && !self.is_sweep_due(scope, now) {
            return Ok(());
        }

        let idle_through = self.producer_expiry.idle_through(now);
        let kept = match scope {
            SweepScope::Surplus => PRODUCERS_KEPT,
            SweepScope::All => 0,
        };
        let last_idle = self.producers.last_idle_write(idle_through, kept);

        if must_grow || last_idle.is_some() {
            let through = last_idle.unwrap_or_default();
            context.propose(
                EntryBody::Command(Command::ForgetProducers { through }),
                None,
            )?;
        }

        self.producer_expiry.searched = Some((idle_through, scope));
        Ok(())
    }

    /// Returns the entry since which a producer must have written to be listed in a new snapshot.
    pub(super) fn expired_through(&self, now: Monotonic) -> Index {
        let expiry = &self.producer_expiry;
        let surplus = self
            .producers
            .last_idle_write(expiry.idle_through(now), PRODUCERS_KEPT);

        last_older(&expiry.days, EXPIRATION, now).max(surplus.unwrap_or_default())
    }
}

fn last_older(marks: &Marks, age: Duration, now: Monotonic) -> Index {
    marks
        .older(age, now, Index(u64::MAX))
        .map_or(Index::ZERO, |mark| mark.index)
}

/// An idempotent producer that has not written for this long is omitted from the next snapshot. This is Kafka's default
/// for `producer.id.expiration.ms`.
const EXPIRATION: Duration = Duration::from_hours(24);
