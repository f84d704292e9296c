//! Counts the followers that have fsynced a partition's acknowledged writes, for Redis' `WAIT`.

use super::ReplicaQueries;
use crate::inquiry::{Inquiry, InquiryError};
use futures_util::future::BoxFuture;
use raftline_executor::machine_log::stores_records;
use raftline_executor::payload::OutReply;
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::metadata::PartitionRecord;
use raftline_raft::types::Role;
use raftline_shard::types::{Assurance, Event, Reply};
use serde::{Deserialize, Serialize};

/// A leader's answer to [`Inquiry::Followers`]. The field names are part of the protocol between brokers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Acknowledgements {
    through: u64,
    /// The followers that are up, and have fsynced the log through that index.
    nodes: Vec<u32>,
}

impl ReplicaQueries {
    /// Returns the number of running followers that have the log through the index `through`, or 0 if no leader
    /// answers. If `through` is `None`, it is set to an index that covers all acknowledged writes.
    pub fn count_followers<'a>(
        &'a self,
        partition: &'a PartitionRecord,
        through: &'a mut Option<u64>,
    ) -> BoxFuture<'a, usize> {
        Box::pin(async move {
            let Some(leader) = self.forwarder.live_leader(partition.group) else {
                return 0;
            };

            let inquiry = Inquiry::Followers {
                group: partition.group.0,
                through: *through,
            };
            match self
                .forwarder
                .inquire::<Option<Acknowledgements>>(leader, inquiry)
                .await
            {
                Ok((Some(mut found), _)) => {
                    *through = Some(found.through);
                    found
                        .nodes
                        .retain(|node| stores_records(partition, NodeId(*node)));
                    found.nodes.len()
                }
                // An older leader proves only that a majority has each acknowledged write.
                Err(InquiryError::Unsupported) => {
                    (partition.replicas.len() / 2).saturating_sub(partition.witnesses().len())
                }
                Ok((None, _)) | Err(_) => 0,
            }
        })
    }

    /// Answers [`Inquiry::Followers`]. Returns `None` unless this broker leads the Raft group.
    pub async fn own_followers(
        &self,
        group: GroupId,
        through: Option<u64>,
    ) -> Option<Acknowledgements> {
        // The commit index of a new or a deposed leader can be below an acknowledged write.
        if through.is_none() {
            let barrier = |request| Event::Barrier {
                request,
                group,
                assurance: Assurance::ReadIndex,
            };
            let Ok(OutReply::Shard(Reply::Assured(Ok(_)))) = self.shards.ask(barrier).await else {
                return None;
            };
        }

        let (description, _) = self.describe_with_size(group).await?;
        if description.role != Role::Leader {
            return None;
        }

        let through = through.unwrap_or(description.commit.0);
        let nodes = description
            .followers
            .iter()
            .filter(|follower| follower.alive && follower.matched.0 >= through)
            .map(|follower| follower.node.0)
            .collect();
        Some(Acknowledgements { through, nodes })
    }
}
