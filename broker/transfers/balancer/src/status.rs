//! The balancer's state, as operators see it.

use crate::plan::{BrokerForecast, Move, Obstacle};
use alloc::vec::Vec;
use core::time::Duration;
use raftline_proto::ids::NodeId;

/// The state of the current controller's balancer.
#[derive(Clone, Debug, Default)]
pub struct Status {
    pub pause: Option<Pause>,
    pub delay: Option<Delay>,
    /// The brokers that count as lost, also during a pause.
    pub lost: Vec<NodeId>,
    /// The obstacles of the last plan. The balancer also plans while it is off, so that they can be reported.
    pub obstacles: Vec<Obstacle>,
    /// The brokers of the last plan. `before` was their load at that time.
    pub brokers: Vec<BrokerForecast>,
    /// The running or last rebalance. A new controller knows only the moves that were still running.
    pub rebalance: Option<Rebalance>,
}

/// The reason why no move starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pause {
    /// The brokers run different releases, or the upgrade has not been finalized.
    Upgrade,
    TooManyDown(Vec<NodeId>),
    StaleReports(Vec<NodeId>),
    /// A broker's first report is not overdue yet. This is no fault.
    FirstReports,
}

/// The reason why the automatic mode only restores lost replicas, and relieves disks and memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delay {
    /// A broker is down, and counts as lost after the remaining time.
    BrokerDown { node: NodeId, remaining: Duration },
    /// The traffic is measured again after a broker's start, a new controller, a split or an operator's move.
    Measuring { remaining: Duration },
    /// An operator cancelled a rebalance.
    Cancelled { remaining: Duration },
}

/// A series of moves.
#[derive(Clone, Debug)]
pub struct Rebalance {
    /// In milliseconds since 1970. For a requested rebalance, this is the `requested_at` of the metadata.
    pub started_at: i64,
    pub is_requested: bool,
    pub state: RebalanceState,
    pub moves: Vec<(Move, MoveState)>,
    /// The load at the start, and the predicted load at the end.
    pub brokers: Vec<BrokerForecast>,
}

/// The progress of a rebalance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RebalanceState {
    Running,
    Finished,
    Cancelled,
}

/// The progress of a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveState {
    Waiting,
    Running,
    /// The replicas are in place, but the new preferred leader does not lead yet. Only a requested rebalance waits for it.
    Transferring,
    Done,
    /// The move was cancelled or rejected, or its partition was deleted or reassigned. A leader transfer is also dropped
    /// if its leader does not take over.
    Dropped,
}
