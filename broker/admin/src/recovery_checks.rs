//! The controller's check before a partition is forcibly recovered from one replica, without a majority.
//!
//! The operator's CLI chooses the surviving replica among the brokers that it can reach. The controller may reach more
//! brokers. It rejects the recovery if the partition still works, or if a more complete replica would be deleted.

use raftline_engine::threads::controller::Refused;
use raftline_proto::ids::{GroupId, NodeId, PartitionIndex};
use raftline_raft::types::Role;
use raftline_services::audit::{self, changes};
use raftline_services::broker::Broker;
use raftline_services::inquiry::Inquiry;
use raftline_services::replicas::ReplicaReport;
use raftline_shard::types::{ControllerCommand, ControllerError};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The state of a broker's own copy of a partition. The names are part of the protocol between brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum CopyState {
    /// The broker has no replica of the partition, or the replica is offline after a failure.
    Unusable,
    /// The replica is still starting, or its shard thread does not respond.
    Unknown,
    Readable {
        /// The term and the index of the replica's last entry.
        last: (u64, u64),
        leads: bool,
    },
}

/// The service that checks a forced (unsafe) recovery of a partition against the replicas that are still reachable.
pub struct RecoveryCheck {
    broker: Arc<Broker>,
}

impl RecoveryCheck {
    pub(crate) fn new(broker: &Arc<Broker>) -> Self {
        Self {
            broker: Arc::clone(broker),
        }
    }

    /// Asks the controller whether a `RecoverPartition` command is allowed, and audits a rejection. Other commands
    /// always pass.
    ///
    /// # Errors
    /// Fails if the controller objects or cannot be reached.
    pub async fn check_recovery(&self, command: &ControllerCommand) -> Result<(), Refused> {
        let ControllerCommand::RecoverPartition {
            name,
            index,
            survivor,
            ..
        } = command
        else {
            return Ok(());
        };

        let Err(refused) = self.ask_controller(name, *index, *survivor).await else {
            return Ok(());
        };

        audit::recorded(
            || changes::of_command(command),
            async { Err(refused) },
            changes::command_outcome,
        )
        .await
    }

    async fn ask_controller(
        &self,
        topic: &str,
        index: PartitionIndex,
        survivor: NodeId,
    ) -> Result<(), Refused> {
        // A broker that has just started may still name an earlier controller.
        self.broker
            .cluster
            .confirmed_image(None)
            .await?
            .ok_or(ControllerError::Busy)?;

        let controller = self
            .broker
            .view
            .leader(GroupId::METADATA)
            .and_then(|known| known.leader);
        let controller = controller.ok_or(ControllerError::NotLeader { leader: None })?;
        let inquiry = Inquiry::Recovery {
            topic: topic.to_owned(),
            partition: index.0,
            survivor: survivor.0,
        };

        let objection = if controller == self.broker.identity.node() {
            let check = Box::pin(self.objection_to_recovery(topic, index, survivor));
            tokio::time::timeout(inquiry.timeout(), check)
                .await
                .map_err(|_| ControllerError::Busy)?
        } else {
            match self
                .broker
                .forwarder
                .inquire::<Option<String>>(controller, inquiry.clone())
                .await
            {
                Ok((objection, _)) => objection,
                Err(_) => return Err(ControllerError::Busy.into()),
            }
        };

        objection.map_or(Ok(()), |why| {
            Err(ControllerError::InvalidRecovery { why }.into())
        })
    }

    /// Queries the partition's replicas on all brokers that are up. Returns the reason to reject the unsafe recovery,
    /// if there is one.
    pub(crate) async fn objection_to_recovery(
        &self,
        topic: &str,
        index: PartitionIndex,
        survivor: NodeId,
    ) -> Option<String> {
        let record = self
            .broker
            .cluster
            .topic(topic)?
            .partitions
            .get(index.0 as usize)?
            .clone();

        let mut copies = BTreeMap::new();
        for &node in record
            .replicas
            .iter()
            .filter(|node| !record.witnesses().contains(node))
        {
            if node == self.broker.identity.node() {
                copies.insert(node, self.own_copy_state(record.group).await);
            } else if self.broker.view.is_alive(node) {
                let answer = self
                    .broker
                    .forwarder
                    .inquire(node, Inquiry::Copy(record.group.0))
                    .await;

                copies.insert(
                    node,
                    match answer {
                        Ok((state, _)) => state,
                        Err(_) if self.broker.view.is_closed_on(node, record.group) => {
                            CopyState::Unusable
                        }
                        Err(_) => CopyState::Unknown,
                    },
                );
            }
        }

        // A replica that an unfinished recovery has dropped may still win elections among its former peers.
        let is_recovering = record
            .recovery()
            .is_some_and(|recovery| recovery.survivor.is_some());
        let leader = copies
            .iter()
            .find(|(_, copy)| matches!(copy, CopyState::Readable { leads: true, .. }));
        let reason = match leader.filter(|_| !is_recovering) {
            Some((node, _)) => format!(
                "it has a leader, broker {node}, and needs no recovery. If the partition looks unavailable \
                 from this machine, check the connection to broker {node}"
            ),
            None => better_copy(&copies, survivor)?,
        };

        Some(format!(
            "{topic}/{index} was not recovered, because {reason}"
        ))
    }

    pub(crate) async fn own_copy_state(&self, group: GroupId) -> CopyState {
        if let Some(Some(log)) = self.broker.view.waiting_logs.read().get(&group) {
            return CopyState::Readable {
                last: (log.last.term.0, log.last.index.0),
                leads: false,
            };
        }

        // Read this first: while its log is replayed, a replica describes only the part that was read.
        let is_open = self.broker.view.leaderships().has_own(group);
        match self.broker.replicas.report(group).await {
            _ if self.broker.view.failure(group).is_some() => CopyState::Unusable,
            ReplicaReport::Open(replica) if is_open => CopyState::Readable {
                last: (replica.last.term.0, replica.last.index.0),
                leads: replica.role == Role::Leader,
            },
            ReplicaReport::Open(_)
            | ReplicaReport::Opening
            | ReplicaReport::Stuck
            | ReplicaReport::Busy => CopyState::Unknown,
        }
    }
}

/// Returns a message that names a replica which has, or may have, more entries than the replica chosen to survive.
fn better_copy(copies: &BTreeMap<NodeId, CopyState>, survivor: NodeId) -> Option<String> {
    let kept = match copies.get(&survivor) {
        Some(CopyState::Readable { last, .. }) => *last,
        Some(CopyState::Unknown | CopyState::Unusable) | None => (0, 0),
    };

    copies.iter().find_map(|(node, copy)| match copy {
        CopyState::Readable { last, .. } => (*last > kept).then(|| {
            format!(
                "broker {node} has a more complete copy, whose extra records would be lost. To recover from \
                 that copy, make sure that this machine can reach broker {node}, then run the command again"
            )
        }),
        CopyState::Unknown => Some(format!(
            "broker {node} did not report the state of its copy, which may have more records. Wait until \
             that broker has loaded its data, or stop it if it hangs. Then run the command again"
        )),
        CopyState::Unusable => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recovery_must_keep_the_most_complete_copy() {
        let readable = |term, index| CopyState::Readable {
            last: (term, index),
            leads: false,
        };
        let blamed = |copies: &[CopyState], survivor| {
            let copies = (1..).map(NodeId).zip(copies.iter().copied()).collect();
            better_copy(&copies, NodeId(survivor)).map(|reason| reason[..8].to_owned())
        };
        assert_eq!(
            blamed(&[readable(2, 5), readable(1, 9), CopyState::Unusable], 1),
            None
        );
        assert_eq!(
            blamed(&[readable(2, 5), readable(1, 9)], 2).as_deref(),
            Some("broker 1")
        );
        assert_eq!(blamed(&[CopyState::Unusable, readable(0, 0)], 9), None);
        assert_eq!(
            blamed(&[CopyState::Unusable, readable(1, 1)], 9).as_deref(),
            Some("broker 2")
        );
        assert_eq!(
            blamed(&[readable(2, 5), CopyState::Unknown], 1).as_deref(),
            Some("broker 2")
        );
    }
}
