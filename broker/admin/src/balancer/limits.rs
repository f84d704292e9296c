//! The times and bounds of the balancer on a broker.

use std::time::Duration;

/// The time for which an operator's request waits for fresh load reports.
pub(super) const FRESH_REPORTS_WAIT: Duration = Duration::from_secs(1);

/// The time for which an operator's request waits for earlier requests of its kind.
pub(super) const QUEUE_WAIT: Duration = Duration::from_secs(5);

/// The pause before the controller's broker tries again to confirm that its metadata is current.
pub(super) const CONFIRMATION_RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The attempts to update the balancer's state, which the end of a rebalance can change at the same time.
pub(super) const UPDATE_ATTEMPTS: usize = 3;

/// The commands that are submitted at once. Clients' commands share the controller's queue.
pub(super) const ACTIONS_AT_ONCE: usize = 16;

/// The moves in a plan's response. With the longest topic names, they fill about a third of a gRPC message.
pub(super) const PLAN_MOVES_MAX: usize = 25_000;

/// The moves in a description, and the obstacles in any response.
pub(super) const LISTED_MAX: usize = 1000;
