//! Administrative requests, translated into controller commands.

use crate::api_errors as errors;
use crate::table::Call;
use raftline_collections::CollectOrdered;
use raftline_proto::api;
use raftline_proto::api::{
    AddPartitionsRequest, AdminReply, AlterTopicRequest, CordonBrokerRequest, CountVotersRequest,
    CreateTopicReply, CreateTopicRequest, DeleteTopicRequest, Error, ErrorCode,
    FinalizeUpgradeReply, FinalizeUpgradeRequest, MovePartitionRequest, PrioritizeBrokerRequest,
    RecoverMetadataRequest, RecoverPartitionRequest, RemoveBrokerRequest, Replicas,
    SnapshotMetadataRequest,
};
use raftline_proto::ids::{Incarnation, NodeId, PartitionIndex, Term, TopicId};
use raftline_proto::time::Monotonic;
use raftline_services::broker::Broker;
use raftline_shard::controller::broker_configs::{CORDONED_LOG_DIRS, LEADER_PRIORITY};
use raftline_shard::types::{ControllerCommand, ControllerReply, Pinning, Removal};
use std::collections::BTreeMap;

pub(crate) async fn create_topic(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: CreateTopicRequest,
) -> CreateTopicReply {
    let numbers = (request.partitions, request.replication);
    let creation = broker.cluster.create_topic_command(
        request.name,
        numbers,
        request.configs,
        assignment(request.assignment),
    );
    let error = match broker.cluster.execute(creation, context.deadline).await {
        Ok(ControllerReply::TopicCreated { id, partitions }) => {
            return CreateTopicReply {
                id: id.to_string(),
                partitions,
                error: None,
            };
        }
        Ok(other) => errors::unexpected(&other),
        Err(refused) => errors::rejection(refused),
    };

    CreateTopicReply {
        error: Some(error),
        ..CreateTopicReply::default()
    }
}

pub(crate) async fn delete_topic(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: DeleteTopicRequest,
) -> AdminReply {
    let id = match request.id.as_str() {
        "" => Ok(None),
        id => parse_topic_id(id).map(Some),
    };

    execute(
        broker,
        id.map(|id| ControllerCommand::DeleteTopic {
            name: request.name,
            id,
        }),
        context.deadline,
    )
    .await
}

pub(crate) async fn add_partitions(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: AddPartitionsRequest,
) -> AdminReply {
    let AddPartitionsRequest {
        name,
        total,
        assignment: replicas,
    } = request;
    let command = ControllerCommand::AddPartitions {
        name,
        total,
        assignment: assignment(replicas),
    };

    execute(broker, Ok(command), context.deadline).await
}

pub(crate) async fn move_partition(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: MovePartitionRequest,
) -> AdminReply {
    let command = ControllerCommand::PlacePartition {
        pinning: match request.pinning() {
            api::Pinning::Pinned => Pinning::Pinned,
            api::Pinning::Unpinned => Pinning::Unpinned,
            api::Pinning::Unchanged => Pinning::Unchanged,
        },
        name: request.topic,
        index: PartitionIndex(request.partition),
        replicas: request.replicas.into_iter().map(NodeId).collect(),
        witness: request.witness.map(NodeId),
    };

    execute(broker, Ok(command), context.deadline).await
}

pub(crate) async fn remove_broker(
    Call {
        admin,
        broker,
        context,
    }: Call<'_>,
    request: RemoveBrokerRequest,
) -> AdminReply {
    let RemoveBrokerRequest {
        node,
        is_lost,
        incarnation,
        accepts_loss,
    } = request;
    let node = NodeId(node);
    let removal = Removal::from_flags(is_lost, accepts_loss);
    let command = async {
        let incarnation = parse_incarnation(&incarnation)?;
        if removal != Removal::Drained {
            admin
                .disk_loss
                .check_loss((node, incarnation), context.deadline)
                .await
                .map_err(errors::rejection)?;
        }

        Ok(ControllerCommand::RemoveBroker {
            node,
            incarnation,
            removal,
        })
    };

    execute(broker, command.await, context.deadline).await
}

pub(crate) async fn snapshot_metadata(
    Call {
        broker, context, ..
    }: Call<'_>,
    _: SnapshotMetadataRequest,
) -> AdminReply {
    execute(
        broker,
        Ok(ControllerCommand::SnapshotMetadata),
        context.deadline,
    )
    .await
}

pub(crate) async fn count_voters(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: CountVotersRequest,
) -> AdminReply {
    execute(
        broker,
        Ok(ControllerCommand::SetVoterCount {
            wanted: request.wanted,
        }),
        context.deadline,
    )
    .await
}

pub(crate) async fn cordon_broker(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: CordonBrokerRequest,
) -> AdminReply {
    let configs = [(
        CORDONED_LOG_DIRS.name.to_owned(),
        request.cordoned.then(|| "*".to_owned()),
    )]
    .into();

    execute(
        broker,
        Ok(ControllerCommand::AlterBroker {
            node: NodeId(request.node),
            configs,
        }),
        context.deadline,
    )
    .await
}

pub(crate) async fn prioritize_broker(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: PrioritizeBrokerRequest,
) -> AdminReply {
    let configs = [(
        LEADER_PRIORITY.name.to_owned(),
        Some(request.leader_priority.to_string()),
    )]
    .into();

    execute(
        broker,
        Ok(ControllerCommand::AlterBroker {
            node: NodeId(request.node),
            configs,
        }),
        context.deadline,
    )
    .await
}

pub(crate) async fn recover_partition(
    Call {
        admin,
        broker,
        context,
    }: Call<'_>,
    request: RecoverPartitionRequest,
) -> AdminReply {
    let command = ControllerCommand::RecoverPartition {
        name: request.topic,
        index: PartitionIndex(request.partition),
        survivor: NodeId(request.node),
        term: Term(request.term),
        assignment_epoch: request.change,
    };
    let checked = admin
        .recovery
        .check_recovery(&command)
        .await
        .map_err(errors::rejection);

    execute(broker, checked.map(|()| command), context.deadline).await
}

pub(crate) async fn recover_metadata(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: RecoverMetadataRequest,
) -> AdminReply {
    let lost: Result<_, Error> = request
        .lost
        .iter()
        .map(|lost| Ok((NodeId(lost.node), parse_incarnation(&lost.incarnation)?)))
        .collect();

    execute(
        broker,
        lost.map(|lost| ControllerCommand::RecoverMetadata { lost }),
        context.deadline,
    )
    .await
}

pub(crate) async fn alter_topic(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: AlterTopicRequest,
) -> AdminReply {
    let mut configs: BTreeMap<String, Option<String>> = request
        .set
        .into_iter()
        .map(|(name, value)| (name, Some(value)))
        .collect_map();
    let mut twice = None;

    for name in request.reset {
        if let Some(Some(_)) = configs.insert(name.clone(), None) {
            twice = Some(name);
        }
    }

    let command = match twice {
        None => Ok(ControllerCommand::AlterTopic {
            name: request.name,
            configs,
        }),
        Some(name) => {
            let text = format!(
                "config `{}` is both set and reset: choose one",
                errors::display_name(&name)
            );
            Err(errors::error(ErrorCode::InvalidRequest, text))
        }
    };

    execute(broker, command, context.deadline).await
}

pub(crate) async fn finalize_upgrade(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: FinalizeUpgradeRequest,
) -> FinalizeUpgradeReply {
    let command = ControllerCommand::RaiseFeatureLevel {
        level: request.feature_level,
    };
    let error = match broker.cluster.execute(command, context.deadline).await {
        Ok(ControllerReply::FeatureLevel(feature_level)) => {
            return FinalizeUpgradeReply {
                feature_level,
                error: None,
            };
        }
        Ok(other) => errors::unexpected(&other),
        Err(refused) => errors::rejection(refused),
    };

    FinalizeUpgradeReply {
        feature_level: 0,
        error: Some(error),
    }
}

/// Executes a command whose reply carries only success or an error.
async fn execute(
    broker: &Broker,
    command: Result<ControllerCommand, Error>,
    deadline: Option<Monotonic>,
) -> AdminReply {
    let error = match command {
        Ok(command) => broker
            .cluster
            .execute(command, deadline)
            .await
            .err()
            .map(errors::rejection),
        Err(error) => Some(error),
    };
    AdminReply { error }
}

fn assignment(replicas: Vec<Replicas>) -> Vec<Vec<NodeId>> {
    replicas
        .into_iter()
        .map(|replicas| replicas.nodes.into_iter().map(NodeId).collect())
        .collect()
}

/// Parses a topic id in the hexadecimal form that metadata replies use.
fn parse_topic_id(id: &str) -> Result<TopicId, Error> {
    let parsed = u128::from_str_radix(id, 16);
    parsed.map(TopicId).map_err(|_| {
        let text = format!("`{id}` is not a topic id: expected 32 hexadecimal digits");
        errors::error(ErrorCode::InvalidRequest, text)
    })
}

/// Parses a broker's incarnation (the random id of its data directory) in the hexadecimal form that metadata replies
/// use.
fn parse_incarnation(name: &str) -> Result<Incarnation, Error> {
    u64::from_str_radix(name, 16).map(Incarnation).map_err(|_| {
        let text = format!(
            "the incarnation `{}` is invalid: expected the 16 hexadecimal digits that identify the broker's \
             data directory. Copy them from BrokerInfo.incarnation in a Metadata reply",
            errors::display_name(name)
        );
        errors::error(ErrorCode::InvalidRequest, text)
    })
}
