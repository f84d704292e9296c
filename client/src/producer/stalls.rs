//! Limits how often unanswered produce requests trigger a metadata refresh.
//!
//! One refresh covers all partitions, and its cost grows with their number. If each partition had its own timer,
//! thousands of partitions would refresh continuously, just when the brokers are overloaded.

use raftline_proto::ids::NodeId;
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long a produce request may go unanswered before the sender checks whether its broker still leads the partition.
/// The check then repeats at half this interval.
pub(super) const STALL: Duration = Duration::from_millis(500);

/// The interval between leadership checks for an unanswered request while its broker is answering other requests. It
/// can be long, because a responsive broker returns an error when it loses leadership.
const BUSY_INTERVAL: Duration = Duration::from_secs(3);

/// The times of the last broker responses and metadata refreshes, shared by all partitions of a producer.
#[derive(Debug, Default)]
pub(super) struct Stalls {
    answered_at: HashMap<NodeId, Instant>,
    refreshed_at: Option<Instant>,
    /// When each broker last acknowledged a throttled batch.
    pub(super) throttled_at: HashMap<NodeId, Instant>,
}

impl Stalls {
    pub(super) fn answered(&mut self, node: NodeId, now: Instant) {
        self.answered_at.insert(node, now);
    }

    /// Returns true if an unanswered request to `node` justifies a metadata refresh now. If so, notes the time, so that
    /// other unanswered requests do not trigger another refresh too soon.
    pub(super) fn take_refresh(&mut self, node: NodeId, now: Instant) -> bool {
        let is_busy = self
            .answered_at
            .get(&node)
            .is_some_and(|at| now < *at + STALL);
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
    fn stalled_lanes_share_refreshes_and_need_fewer_for_a_responsive_broker() {
        let refreshes_in_six_seconds = |stalled_at| {
            let mut stalls = Stalls::default();
            let began = crate::clock::monotonic();
            let each_millisecond = (0..6000).map(|ms| began + Duration::from_millis(ms));
            let refreshes = each_millisecond.filter(|now| {
                stalls.answered(NodeId(1), *now);
                stalls.take_refresh(stalled_at, *now)
            });
            refreshes.count()
        };
        assert_eq!(
            [NodeId(1), NodeId(2)].map(refreshes_in_six_seconds),
            [2, 24]
        );
    }
}
