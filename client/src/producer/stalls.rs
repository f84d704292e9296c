//! How often requests without an answer make a producer ask who leads.
//!
//! One refresh tells it of all partitions, and costs by their number. If each lane asked by its own timer, thousands of them would ask without
//! a pause, just when the brokers have the least time for it.

use raftline_proto::ids::NodeId;
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

/// A request unanswered for this long makes the sender ask whether its broker still leads; and again after half of it.
pub(super) const STALL: Duration = Duration::from_millis(500);

/// The time between two such questions while that broker answers other requests: it can say by itself what it leads no more.
const BUSY_INTERVAL: Duration = Duration::from_secs(3);

/// Shared by all lanes of a producer.
#[derive(Debug, Default)]
pub(super) struct Stalls {
    answered_at: HashMap<NodeId, Instant>,
    refreshed_at: Option<Instant>,
    /// When each broker last acknowledged a batch that a quota had held up.
    pub(super) throttled_at: HashMap<NodeId, Instant>,
}

impl Stalls {
    pub(super) fn answered(&mut self, node: NodeId, now: Instant) {
        self.answered_at.insert(node, now);
    }

    /// Whether a request that has stalled at `node` is worth a refresh now. If so, that counts as done.
    pub(super) fn take_refresh(&mut self, node: NodeId, now: Instant) -> bool {
        let is_busy = self.answered_at.get(&node).is_some_and(|at| now < *at + STALL);
        let interval = if is_busy { BUSY_INTERVAL } else { STALL / 2 };
        let is_due = self.refreshed_at.is_none_or(|at| now >= at + interval);
        if is_due {
            self.refreshed_at = Some(now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stalled_lanes_share_their_refreshes_and_need_fewer_for_a_broker_that_answers() {
        let refreshes_in_six_seconds = |stalled_at| {
            let (mut stalls, began) = (Stalls::default(), crate::clock::monotonic());
            let each_millisecond = (0..6000).map(|ms| began + Duration::from_millis(ms));
            let refreshes = each_millisecond.filter(|now| {
                stalls.answered(NodeId(1), *now);
                stalls.take_refresh(stalled_at, *now)
            });
            refreshes.count()
        };
        assert_eq!([NodeId(1), NodeId(2)].map(refreshes_in_six_seconds), [2, 24]);
    }
}
