//! Admin requests that change membership: reassigning replicas, removing and cordoning brokers, and unsafe recovery.

use super::{Admin, Recipient};
use crate::descriptions::{BrokerInfo, PartitionRecovery};
use crate::error::AdminError;
#[cfg(doc)]
use crate::error::ErrorCode;
use crate::wire::{Convert, Pinning};
use raftline_proto::api;
use raftline_proto::ids::{NodeId, PartitionIndex};

/// Options for a partition reassignment.
#[derive(Clone, Copy, Debug, Default)]
pub struct MoveOptions {
    /// An additional broker to use as a witness: it votes in the partition's Raft group, but stores no records and
    /// never leads.
    pub witness: Option<NodeId>,
    /// Whether the first replica stays the preferred leader (the default), or the controller may choose another.
    pub pinning: Pinning,
}

setters!(MoveOptions { witness: impl Into<Option<NodeId>>, pinning: Pinning });

/// Why a broker is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    /// The broker is running, and all its replicas have been moved to other brokers. Its process exits after the
    /// removal.
    Drained,
    /// The broker is down and its disk is lost. Its replicas are rebuilt when it returns with an empty data directory.
    Lost,
    /// The broker is down and its disk is lost, and the removal proceeds even if it held the only replica of some
    /// partitions. Those partitions **lose all their records**.
    LostWithRecords,
}

impl Admin {
    /// Reassigns a partition to these brokers, with the preferred leader first. An empty list cancels the reassignment in
    /// progress. Returns before the data is copied; [`Admin::overview`] shows the replicas being added and removed.
    ///
    /// # Errors
    /// [`ErrorCode::UnknownTopicOrPartition`] if the partition does not exist, [`ErrorCode::InvalidRequest`] if the replica
    /// list is invalid.
    pub async fn move_partition(
        &self,
        topic: &str,
        partition: PartitionIndex,
        replicas: &[NodeId],
    ) -> Result<(), AdminError> {
        self.move_with(topic, partition, replicas, MoveOptions::default())
            .await
    }

    /// Reassigns a partition as [`Admin::move_partition`] does, with options. They can add a witness (a voter that
    /// stores no records), or let the controller choose the preferred leader.
    ///
    /// # Errors
    /// As [`Admin::move_partition`].
    pub async fn move_with(
        &self,
        topic: &str,
        partition: PartitionIndex,
        replicas: &[NodeId],
        MoveOptions { witness, pinning }: MoveOptions,
    ) -> Result<(), AdminError> {
        let question = format!("move the replicas of topic `{topic}` partition {partition}");
        let replicas: Vec<u32> = replicas
            .iter()
            .chain(&witness)
            .map(|node| node.get())
            .collect();
        self.request(&question, Recipient::Controller, |mut stub| {
            let topic = topic.to_owned();
            let replicas = replicas.clone();
            let request = api::MovePartitionRequest {
                topic,
                partition: partition.0,
                replicas,
                witness: witness.map(NodeId::get),
                pinning: pinning.convert().into(),
            };
            async move { stub.move_partition(request).await }
        })
        .await?;

        Ok(())
    }

    /// Permanently removes a broker from the cluster. Take `broker` from [`Admin::overview`].
    ///
    /// # Errors
    /// [`ErrorCode::InvalidRequest`] if the broker cannot be removed yet. The message gives the next step.
    pub async fn remove_broker(
        &self,
        broker: &BrokerInfo,
        removal: Removal,
    ) -> Result<(), AdminError> {
        let node = broker.node;
        let incarnation = broker.incarnation.clone();
        let is_lost = removal != Removal::Drained;
        let accepts_loss = removal == Removal::LostWithRecords;
        let request = api::RemoveBrokerRequest {
            node,
            is_lost,
            incarnation,
            accepts_loss,
        };

        let question = format!(
            "{} broker {node}",
            if is_lost { "replace" } else { "remove" }
        );
        self.request(&question, Recipient::Controller, |mut stub| {
            let request = request.clone();
            async move { stub.remove_broker(request).await }
        })
        .await?;

        Ok(())
    }

    /// Sets the number of brokers that vote in the Raft group that stores the cluster's metadata. The number must be
    /// odd and at most the number of brokers.
    ///
    /// # Errors
    /// [`ErrorCode::InvalidRequest`] if the number is invalid.
    pub async fn count_voters(&self, wanted: u32) -> Result<(), AdminError> {
        let request = api::CountVotersRequest { wanted };
        self.request(
            "set the number of voters",
            Recipient::Controller,
            |mut stub| async move { stub.count_voters(request).await },
        )
        .await?;
        Ok(())
    }

    /// Takes a metadata snapshot now. Brokers keep the last two snapshots and delete the log before them.
    ///
    /// # Errors
    /// There is no controller.
    pub async fn snapshot_metadata(&self) -> Result<(), AdminError> {
        self.request(
            "take a snapshot of the metadata",
            Recipient::Controller,
            |mut stub| async move {
                stub.snapshot_metadata(api::SnapshotMetadataRequest {})
                    .await
            },
        )
        .await
        .map(drop)
    }

    /// Cordons or uncordons a broker. A cordoned broker keeps its replicas but receives no new ones.
    ///
    /// # Errors
    /// [`ErrorCode::InvalidRequest`] if there is no such broker.
    pub async fn set_cordoned(&self, node: NodeId, cordoned: bool) -> Result<(), AdminError> {
        let request = api::CordonBrokerRequest {
            node: node.0,
            cordoned,
        };

        self.request(
            "cordon or uncordon a broker",
            Recipient::Controller,
            |mut stub| async move { stub.cordon_broker(request).await },
        )
        .await
        .map(drop)
    }

    /// **Can lose data.** Restarts a partition that has lost its majority, using the log of one surviving replica.
    /// Records that only other replicas hold are lost.
    ///
    /// # Errors
    /// [`ErrorCode::InvalidRequest`] if a precondition fails.
    pub async fn recover_partition(&self, request: &PartitionRecovery) -> Result<(), AdminError> {
        let question = format!(
            "recover topic `{}` partition {}",
            request.topic, request.partition
        );
        self.request(&question, Recipient::Controller, |mut stub| async move {
            stub.recover_partition(request.clone().convert()).await
        })
        .await
        .map(drop)
    }

    /// **Can lose data.** Recovers the cluster's metadata from the copy on `node`, after a majority of the metadata
    /// voters was lost. That copy must be the most complete one among the reachable brokers. The data directories of
    /// the `lost` brokers can never be used again.
    ///
    /// # Errors
    /// [`ErrorCode::InvalidRequest`] if a precondition fails.
    pub async fn recover_metadata(
        &self,
        node: NodeId,
        lost: &[BrokerInfo],
    ) -> Result<(), AdminError> {
        self.request(
            "recover the metadata",
            Recipient::Node(node),
            |mut stub| async move {
                stub.recover_metadata(api::RecoverMetadataRequest {
                    lost: lost.to_vec().convert(),
                })
                .await
            },
        )
        .await
        .map(drop)
    }

    /// Sets a broker's leader priority, from 0 to 1000 (default 100). The replica on the broker with the highest priority
    /// leads. A broker with priority 0 leads only when no other replica can.
    ///
    /// # Errors
    /// There is no such broker, or the priority is out of range.
    pub async fn set_leader_priority(
        &self,
        node: NodeId,
        leader_priority: u32,
    ) -> Result<(), AdminError> {
        let request = api::PrioritizeBrokerRequest {
            node: node.0,
            leader_priority,
        };

        self.request(
            "change a broker's leader priority",
            Recipient::Controller,
            |mut stub| async move { stub.prioritize_broker(request).await },
        )
        .await
        .map(drop)
    }
}
