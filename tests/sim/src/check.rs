//! The simulator's checkers, each of which verifies one property and has its own file. A checker sees only observations
//! of the cluster (`Fact`), so it can be unit-tested with short, invented histories that violate its property.

mod acked;
mod append_durable;
mod atomicity;
mod balancer;
mod bucket;
mod cluster_link;
mod commit_kept;
mod compaction;
mod counter;
mod current_term;
mod deletion;
mod election;
#[cfg(test)]
mod fixtures;
mod groups;
mod hanging;
mod idempotence;
mod identical;
mod isolation;
mod leader_complete;
mod liveness;
mod log_matching;
mod majority_votes;
mod metadata;
mod no_alarms;
mod offset_queries;
mod offsets;
mod producer_ids;
mod queue_bounds;
mod quorum_durable;
mod redis;
mod retention;
mod schemas;
mod shares;
mod tables;
mod topic_changes;
mod vote_durable;
mod watermark;

use std::fmt;

use super::facts::Fact;
use super::ledger::Ledger;

/// An invariant over the history of the whole cluster.
pub trait Check: fmt::Debug {
    /// Returns the property's name for failure reports.
    fn name(&self) -> &'static str;

    /// Checks the next observation of the cluster. `ledger` holds the entries that were committed before that
    /// observation.
    ///
    /// # Errors
    /// Describes the violation, including both of the conflicting observations.
    fn observe(&mut self, fact: &Fact<'_>, ledger: &Ledger) -> Result<(), String>;
}

/// A failed property, with the name of the checker that detected it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub check: &'static str,
    /// A description of the conflicting observations.
    pub text: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.check, self.text)
    }
}

/// All checkers, and the record of committed entries that they share.
#[derive(Debug)]
pub struct Checks {
    checks: Vec<Box<dyn Check>>,
    ledger: Ledger,
    facts: u64,
}

impl Default for Checks {
    fn default() -> Self {
        Self {
            checks: vec![
                Box::new(no_alarms::NoAlarms),
                Box::<election::ElectionSafety>::default(),
                Box::<majority_votes::MajorityVotes>::default(),
                Box::<log_matching::LogMatching>::default(),
                Box::<leader_complete::LeaderComplete>::default(),
                Box::<commit_kept::CommitKept>::default(),
                Box::<identical::IdenticalReplicas>::default(),
                Box::new(quorum_durable::QuorumDurable),
                Box::new(current_term::CurrentTerm),
                Box::new(vote_durable::VoteDurable),
                Box::<append_durable::AppendDurable>::default(),
                Box::<offsets::OffsetsDense>::default(),
                Box::<watermark::HighWatermark>::default(),
                Box::<offset_queries::MonotonicOffsets>::default(),
                Box::<acked::AckedRecordsKept>::default(),
                Box::<idempotence::Idempotence>::default(),
                Box::new(compaction::CompactionSafety),
                Box::<deletion::DeletionPermanence>::default(),
                Box::<producer_ids::UniqueProducerIds>::default(),
                Box::<metadata::SameMetadata>::default(),
                Box::<schemas::SchemaIds>::default(),
                Box::<retention::RetentionSafety>::default(),
                Box::<groups::ConsumerGroupSafety>::default(),
                Box::<tables::TableSafety>::default(),
                Box::<redis::RedisSafety>::default(),
                Box::<shares::ShareSafety>::default(),
                Box::<counter::CounterSafety>::default(),
                Box::<cluster_link::LinkSafety>::default(),
                Box::<bucket::BucketSafety>::default(),
                Box::<balancer::BalancerSafety>::default(),
                Box::<topic_changes::ChangesAreFinal>::default(),
                Box::new(isolation::ReadIsolation),
                Box::<hanging::NothingHangs>::default(),
                Box::<atomicity::Atomicity>::default(),
                Box::new(queue_bounds::QueueBounds),
                Box::<liveness::Liveness>::default(),
            ],
            ledger: Ledger::default(),
            facts: 0,
        }
    }
}

impl Checks {
    /// Passes an observation to every checker, then adds it to the record of committed entries.
    ///
    /// # Errors
    /// Returns the first violation found.
    pub fn observe(&mut self, fact: &Fact<'_>) -> Result<(), Violation> {
        self.facts += 1;
        for check in &mut self.checks {
            if let Err(text) = check.observe(fact, &self.ledger) {
                return Err(Violation {
                    check: check.name(),
                    text,
                });
            }
        }

        self.ledger.observe(fact);
        Ok(())
    }

    /// Returns the record of all committed entries.
    #[must_use]
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Returns the number of observations checked so far.
    #[must_use]
    pub fn facts(&self) -> u64 {
        self.facts
    }
}
