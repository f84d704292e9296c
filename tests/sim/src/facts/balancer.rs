//! The observations of the balancer. Monotonic times are the simulator's, and not those of a node's clock.

use raftline_balancer::plan::Move;
use raftline_proto::ids::NodeId;
use raftline_proto::time::{Monotonic, Timestamp};
use raftline_shard::image::MetadataImage;

/// An observation for the checker of the balancer.
#[derive(Clone, Copy, Debug)]
pub enum BalancerFact<'a> {
    /// A running broker was connected to a controller, directly or through another broker. It stayed so for long
    /// enough after `at` that the controller must have noticed.
    Reachable {
        controller: NodeId,
        node: NodeId,
        at: Monotonic,
    },
    /// A controller's balancer decided to start a move.
    Decided {
        controller: NodeId,
        at: Monotonic,
        /// The controller's wall clock, or `None` if it has jumped in this term.
        wall: Option<Timestamp>,
        image: &'a MetadataImage,
        planned: &'a Move,
    },
    /// The cluster is balanced, and only short restarts follow.
    Balanced,
}
