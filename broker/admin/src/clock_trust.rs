//! Lets an operator declare the broker's wall clock correct after the broker has suspected it of being wrong. That
//! resumes time-based retention.

use raftline_common::clock::Clock;
use raftline_engine::threads::heartbeat::HeartbeatSender;
use raftline_proto::ids::NodeId;
use raftline_proto::time::Timestamp;
use raftline_services::audit::{self, Outcome, changes};
use raftline_services::local_node::LocalNode;

/// The service behind the `TrustClock` request.
pub struct ClockTrust {
    node: NodeId,
    clock: Clock,
    heartbeat: HeartbeatSender,
}

impl ClockTrust {
    pub(crate) fn new(node: &LocalNode) -> Self {
        Self {
            node: node.identity.node(),
            clock: node.clock,
            heartbeat: node.heartbeat.clone(),
        }
    }

    /// Marks the machine's wall clock as correct again, and audits the change. Returns the clock's current time.
    pub async fn restore(&self) -> Timestamp {
        let change = || {
            changes::one(
                "trust-clock",
                format!("broker:{}", self.node),
                serde_json::json!({}),
            )
        };

        let trust = async {
            tracing::info!(
                event_type = "clock_trusted",
                "an operator confirmed that this broker's wall clock is correct, so the clock is \
                 trusted again"
            );
            let now = self.clock.system_now();
            self.heartbeat.trust_clock(now);
            now.wall
        };
        audit::recorded(change, trust, |_| Outcome::Done).await
    }
}
