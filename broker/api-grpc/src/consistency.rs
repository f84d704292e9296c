//! Read consistency: the level that a request asks for, and the level that its reply provides.

use super::Broker;
use raftline_proto::api::Consistency;
use raftline_proto::ids::GroupId;
use raftline_shard::types::{Assurance, FetchError};

/// Waits until the local replica is fresh enough for `asked`, a [`Consistency`] level, and returns the level reached.
/// An unknown level is treated as linearizable.
pub(crate) async fn await_consistency(
    broker: &Broker,
    group: GroupId,
    asked: i32,
) -> Result<Consistency, FetchError> {
    let assurance = match Consistency::try_from(asked) {
        Ok(asked @ (Consistency::Default | Consistency::Local)) => return Ok(asked),
        Ok(Consistency::Lease) => Assurance::Lease,
        Ok(Consistency::Linearizable) | Err(_) => Assurance::ReadIndex,
    };
    Ok(match broker.partitions.barrier(group, assurance).await? {
        Assurance::ReadIndex => Consistency::Linearizable,
        Assurance::Lease => Consistency::Lease,
    })
}
