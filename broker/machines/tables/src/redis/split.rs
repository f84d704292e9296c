//! The order of a split's requests. The two regions' logs and the metadata hold all progress, so any broker can
//! continue a split from [`SplitStep::probe`], and several can do so at once.

pub use super::transfer::SCAN_ENDED;

use super::{Operation, Outcome, slots_message};
use raftline_proto::redis::progress::Phase;
use raftline_proto::redis::{Export, Import};
use raftline_shard::topic_configs::regions::Split;

/// The next action of a split.
#[derive(Clone, Debug, PartialEq)]
pub enum SplitStep {
    /// Send this request to the source.
    AskSource(Operation),
    /// Send this request to the target.
    AskTarget(Operation),
    /// Pause briefly, and probe again.
    Wait,
    /// Ask the controller to route the slots to the target.
    Commit,
}

impl SplitStep {
    /// Returns the first step, which is also the step after any failure: asking the target for its progress.
    #[must_use]
    pub const fn probe() -> Self {
        Self::AskTarget(Operation::Import(Import { page: None }))
    }

    /// Returns the step that follows a region's answer.
    #[must_use]
    pub fn after(split: &Split, outcome: Outcome) -> Self {
        match outcome {
            Outcome::Page(page) => Self::AskTarget(Operation::Import(Import { page: Some(page) })),
            Outcome::Progress(progress) => match progress.phase() {
                Phase::Copying => Self::AskSource(Operation::Export(Export {
                    slots: Some(slots_message(&split.slots)),
                    after: progress.cursor,
                })),
                Phase::Clearing => Self::Wait,
                Phase::Complete => Self::Commit,
            },
            Outcome::Replies(_)
            | Outcome::Usage(_)
            | Outcome::NeededBytes(_)
            | Outcome::Events(_)
            | Outcome::Error(_) => Self::Wait,
        }
    }
}
