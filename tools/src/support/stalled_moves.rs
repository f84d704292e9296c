//! Detects a partition move that cannot finish without the operator, so that the command stops waiting for it.

use crate::support::failure::{Code, require};
use crate::support::output;
use crate::support::partitions::destination;
use raftline_client::Admin;
use raftline_client::descriptions::PartitionInfo;
use raftline_proto::ids::NodeId;
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

/// The time at which each partition move stalled, by Raft group. A move is stalled while the partition has no leader
/// and one of its destination replicas is offline after a storage error.
#[derive(Debug, Default)]
pub(crate) struct StalledMoves(HashMap<u64, Instant>);

impl StalledMoves {
    /// Checks whether one partition's move is stalled. Call it every few seconds.
    ///
    /// # Errors
    /// A destination replica has been offline for longer than an automatic repair takes, and the partition has no
    /// leader without it.
    pub(crate) async fn check(
        &mut self,
        admin: &Admin,
        topic: &str,
        info: &PartitionInfo,
    ) -> anyhow::Result<()> {
        let Some((node, failure)) = closed_target(admin, info).await else {
            self.0.remove(&info.group);
            return Ok(());
        };

        let since = self.0.entry(info.group).or_insert_with(Instant::now);
        let name = format!("{topic}/{}", info.partition);
        require!(
            since.elapsed() < REPAIR_WAIT,
            Code::NoLeader,
            "the move of {name} is stalled: the partition has no leader, and its replica on broker {node} is \
             offline. The move has not deleted the data on {}. Fix the cause below. If the replica stays \
             offline, run `raftline partition recover {name}`.\nCause: {failure}",
            output::brokers(&info.removing)
        );

        Ok(())
    }
}

async fn closed_target(admin: &Admin, info: &PartitionInfo) -> Option<(u32, String)> {
    for node in destination(info)
        .into_iter()
        .filter(|_| info.leader_node.is_none())
    {
        let Ok(status) = admin.node_status(NodeId(node)).await else {
            continue;
        };

        let closed = status
            .replicas
            .into_iter()
            .find(|replica| replica.group == info.group && !replica.failure.is_empty());
        if let Some(replica) = closed {
            return Some((node, replica.failure));
        }
    }

    None
}

const REPAIR_WAIT: Duration = Duration::from_secs(10);
