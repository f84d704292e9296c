//! The checkers, one per property and file. They see only facts, and are tested with small invalid histories.

mod acked;
mod append_durable;
mod bounded;
mod commit_kept;
mod compaction;
mod current_term;
mod deletion;
mod election;
mod fit;
mod groups;
#[cfg(test)]
mod hand_made;
mod idempotence;
mod identical;
mod ids;
mod leader_complete;
mod log_matching;
mod metadata;
mod offsets;
mod quorum_durable;
mod rest;
mod retention;
mod schemas;
mod told;
mod vote_durable;
mod voted;
mod watermark;

use std::fmt;

use super::facts::Fact;
use super::ledger::Ledger;

/// An invariant over the history of the whole cluster.
pub trait Check: fmt::Debug {
    /// Returns the property's name for failure reports.
    fn name(&self) -> &'static str;

    /// Checks the next fact. `ledger` holds the entries that were committed before it.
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

/// All checkers, and the ledger that they share.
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
                Box::new(fit::Fit),
                Box::<election::ElectionSafety>::default(),
                Box::<voted::VotedFor>::default(),
                Box::<log_matching::LogMatching>::default(),
                Box::<leader_complete::LeaderComplete>::default(),
                Box::<commit_kept::CommitKept>::default(),
                Box::<identical::Identical>::default(),
                Box::new(quorum_durable::QuorumDurable),
                Box::new(current_term::CurrentTerm),
                Box::new(vote_durable::VoteDurable),
                Box::<append_durable::AppendDurable>::default(),
                Box::<offsets::OffsetsDense>::default(),
                Box::<watermark::HighWatermark>::default(),
                Box::<told::Told>::default(),
                Box::<acked::AckedKept>::default(),
                Box::<idempotence::OncePerProducer>::default(),
                Box::new(compaction::KeyedKept),
                Box::<deletion::DeletedGone>::default(),
                Box::<ids::GivenOnce>::default(),
                Box::<metadata::SameMetadata>::default(),
                Box::<schemas::OneSchema>::default(),
                Box::<retention::KeptLongEnough>::default(),
                Box::<groups::GroupsKept>::default(),
                Box::new(bounded::Bounded),
                Box::<rest::Rest>::default(),
            ],
            ledger: Ledger::default(),
            facts: 0,
        }
    }
}

impl Checks {
    /// Passes a fact to every checker, then records it in the ledger.
    ///
    /// # Errors
    /// Returns the first violation found.
    pub fn observe(&mut self, fact: &Fact<'_>) -> Result<(), Violation> {
        self.facts += 1;
        for check in &mut self.checks {
            if let Err(text) = check.observe(fact, &self.ledger) {
                return Err(Violation { check: check.name(), text });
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

    /// Returns the number of facts checked so far.
    #[must_use]
    pub fn facts(&self) -> u64 {
        self.facts
    }
}
