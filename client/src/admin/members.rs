//! Brokers and replicas that come and go.

use super::{Admin, Whom};
use crate::descriptions::{BrokerInfo, PartitionRecovery};
use crate::error::AdminError;
#[cfg(doc)]
use crate::error::ErrorCode;
use crate::wire::{Convert, Pinning};
use raftline_proto::api;
use raftline_proto::ids::{NodeId, PartitionIndex};

/// What else there is to say of a move.
#[derive(Clone, Copy, Debug, Default)]
pub struct MoveOptions {
    /// One more broker, which votes, keeps no records, and never leads.
    pub witness: Option<NodeId>,
    /// Whether the first replica stays the preferred leader, as it does by default, or the coordinator may put another one first.
    pub pinning: Pinning,
}

setters!(MoveOptions { witness: impl Into<Option<NodeId>>, pinning: Pinning });

/// Why a broker is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    /// It has no replicas, and is not needed. Its process ends.
    Drained,
    /// It is down, and its disk is lost. Its replicas are made anew once it comes back with an empty data directory.
    Lost,
    /// The same, and partitions of which it has the only replica **lose all their records**.
    LostWithRecords,
}

impl Admin {
    /// Moves a partition's replicas to these brokers, the preferred leader first; to none: back to where they were before the move that is under
    /// way. Done as soon as that is decided, and long before they are there: [`Admin::overview`] tells who comes and who goes.
    ///
    /// # Errors
    /// [`ErrorCode::UnknownTopicOrPartition`] if there is none, [`ErrorCode::InvalidRequest`] if the replicas cannot be there.
    pub async fn move_partition(
        &self,
        topic: &str,
        partition: PartitionIndex,
        replicas: &[NodeId],
    ) -> Result<(), AdminError> {
        self.move_with(topic, partition, replicas, MoveOptions::default()).await
    }

    /// The same with a witness, or without pinning the preferred leader.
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
        let replicas: Vec<u32> = replicas.iter().chain(&witness).map(|node| node.get()).collect();
        self.ask(&question, Whom::Coordinator, |mut stub| {
            let (topic, replicas) = (topic.to_owned(), replicas.clone());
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

    /// Takes a broker, as [`Admin::overview`] tells it, out of the cluster for good.
    ///
    /// # Errors
    /// [`ErrorCode::InvalidRequest`] says why it cannot go yet, and what to do.
    pub async fn remove_broker(&self, broker: &BrokerInfo, removal: Removal) -> Result<(), AdminError> {
        let (node, incarnation) = (broker.node, broker.incarnation.clone());
        let (is_lost, accepts_loss) = (removal != Removal::Drained, removal == Removal::LostWithRecords);
        let request = api::RemoveBrokerRequest { node, is_lost, incarnation, accepts_loss };
        self.ask(&format!("remove node {node}"), Whom::Coordinator, |mut stub| {
            let request = request.clone();
            async move { stub.remove_broker(request).await }
        })
        .await?;
        Ok(())
    }

    /// Has so many brokers decide about the cluster's metadata: an odd number, and no more than there are.
    ///
    /// # Errors
    /// [`ErrorCode::InvalidRequest`] says what would do.
    pub async fn count_voters(&self, wanted: u32) -> Result<(), AdminError> {
        let request = api::CountVotersRequest { wanted };
        self.ask("change who decides about the metadata", Whom::Coordinator, |mut stub| async move {
            stub.count_voters(request).await
        })
        .await?;
        Ok(())
    }

    /// Has a snapshot of the metadata taken now. Brokers keep the last two, and let go of the log before them.
    ///
    /// # Errors
    /// The metadata have no leader, or the cluster's feature level is too low.
    pub async fn snapshot_metadata(&self) -> Result<(), AdminError> {
        self.ask("take a snapshot of the metadata", Whom::Coordinator, |mut stub| async move {
            stub.snapshot_metadata(api::SnapshotMetadataRequest {}).await
        })
        .await
        .map(drop)
    }

    /// Keeps new replicas from a broker, or lets them come again. It keeps those that it has.
    ///
    /// # Errors
    /// [`ErrorCode::InvalidRequest`] if there is no such broker.
    pub async fn set_cordoned(&self, node: NodeId, cordoned: bool) -> Result<(), AdminError> {
        let request = api::CordonBrokerRequest { node: node.0, cordoned };
        self.ask("change whether a broker gets new replicas", Whom::Coordinator, |mut stub| async move {
            stub.cordon_broker(request).await
        })
        .await
        .map(drop)
    }

    /// **Not safe.** Has a partition go on with the log of one replica: what only the others hold is lost.
    ///
    /// # Errors
    /// [`ErrorCode::InvalidRequest`] says why not.
    pub async fn recover_partition(&self, request: &PartitionRecovery) -> Result<(), AdminError> {
        let question = format!("recover topic `{}` partition {}", request.topic, request.partition);
        self.ask(&question, Whom::Coordinator, |mut stub| async move {
            stub.recover_partition(request.clone().convert()).await
        })
        .await
        .map(drop)
    }

    /// **Not safe.** Has the metadata go on with the copy on `node`, which must be the most complete one of those that answer. The data directories of
    /// all others, `lost`, are given up for good.
    ///
    /// # Errors
    /// [`ErrorCode::InvalidRequest`] says why not.
    pub async fn recover_metadata(&self, node: NodeId, lost: &[BrokerInfo]) -> Result<(), AdminError> {
        self.ask("recover the metadata", Whom::Node(node), |mut stub| async move {
            stub.recover_metadata(api::RecoverMetadataRequest { lost: lost.to_vec().convert() }).await
        })
        .await
        .map(drop)
    }

    /// Of a partition's replicas, that on the broker with the highest priority leads: 0 to 1000, and 100 unless it is set. With 0 a broker leads only
    /// what no other can.
    ///
    /// # Errors
    /// There is no such broker, or the priority is out of range.
    pub async fn set_leader_priority(&self, node: NodeId, leader_priority: u32) -> Result<(), AdminError> {
        let request = api::PrioritizeBrokerRequest { node: node.0, leader_priority };
        self.ask("change a broker's priority", Whom::Coordinator, |mut stub| async move {
            stub.prioritize_broker(request).await
        })
        .await
        .map(drop)
    }
}
