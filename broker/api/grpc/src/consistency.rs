//! Read consistency: how up to date a request needs the local replica to be, and the guarantee that the reply reports.

use super::Broker;
use raftline_proto::api::Consistency;
use raftline_proto::ids::GroupId;
use raftline_shard::types::{Assurance, FetchError};

/// Waits until the local replica is up to date enough for `asked`, the [`Consistency`] level of the request. Returns
/// the level that the replica provides. An unknown level is treated as linearizable.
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
