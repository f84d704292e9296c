//! The part of a plan that concerns a cluster link.

use std::time::Duration;

use raftline_proto::ids::TopicId;
use raftline_proto::links::Cutover;
use raftline_proto::time::Monotonic;

use super::Plan;
use crate::random::Random;

/// The settings of a link that copies a topic with one partition.
#[derive(Clone, Copy, Debug)]
pub struct LinkLoad {
    pub topic: TopicId,
    pub follows_deletions: bool,
    pub cutover: Cutover,
    /// The time at which the operator fails over, or stops the source's producers for a promotion.
    pub cutover_at: Monotonic,
}

impl Plan {
    /// Returns whether some log of this run can hold transaction markers.
    #[must_use]
    pub const fn has_markers(&self) -> bool {
        self.transactions.is_some() || self.upkeep.link.is_some()
    }

    /// Adds a linked topic, with the first topic's retention and compaction.
    pub(super) fn draw_link(&mut self, rng: &mut Random) {
        self.topics.push(1);
        self.upkeep.configs.push(self.upkeep.configs[0].clone());

        // The faults must cover the copy, the cutover and the local writes.
        self.safety = (self.safety * 2).min(Duration::from_secs(16));
        self.is_watched = false;

        self.upkeep.link = Some(LinkLoad {
            topic: TopicId(self.topics.len() as u128),
            follows_deletions: rng.coin(),
            cutover: if rng.coin() {
                Cutover::Promotion
            } else {
                Cutover::Failover
            },
            cutover_at: Monotonic::ZERO + rng.span(self.safety / 5, self.safety * 4 / 5),
        });
    }
}
