//! CreateTopics, DeleteTopics, CreatePartitions and InitProducerId, which change the cluster's metadata.

use super::call::Call;
use super::errors::{self, KafkaError, OK};
use super::listener::{ListenerState, text};
use super::metadata;
use super::request_lists::reject_repeated;
use raftline_collections::Order;
use raftline_kafka::error::ErrorCode;
use raftline_kafka::kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use raftline_kafka::kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use raftline_kafka::kafka_protocol::messages::create_topics_request::CreatableTopic;
use raftline_kafka::kafka_protocol::messages::create_topics_response::{
    CreatableTopicConfigs, CreatableTopicResult,
};
use raftline_kafka::kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use raftline_kafka::kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use raftline_kafka::kafka_protocol::messages::{
    BrokerId, CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest,
    CreateTopicsResponse, DeleteTopicsRequest, DeleteTopicsResponse, TopicName,
};
use raftline_proto::access::{Operation, Resource};
use raftline_proto::ids::{NodeId, TopicId};
use raftline_proto::time::Monotonic;
use raftline_services::admission::permissions::Denial;
use raftline_services::cluster::Reason;
use raftline_shard::image::TopicImage;
use raftline_shard::topic_configs::{CONFIG_KEYS, effective};
use raftline_shard::types::{ControllerCommand, ControllerReply};
use std::collections::BTreeMap;

/// Handles CreateTopics.
pub(crate) async fn create(
    listener: &ListenerState,
    call: &Call,
    request: CreateTopicsRequest,
) -> CreateTopicsResponse {
    let slots = &listener.broker.lists;
    let items =
        reject_repeated(request.topics, |topic| topic.name.clone()).map(|(topic, checked)| {
            slots.item(
                subject(&topic.name, request.validate_only),
                creation_result(listener, call, topic, checked, request.validate_only),
            )
        });

    CreateTopicsResponse::default().with_topics(call.push_all(slots, items).await)
}

/// Returns the subject of a list's item. Validations share one: they wait for nothing, and must let other tasks run.
fn subject(name: &TopicName, validate_only: bool) -> Option<TopicName> {
    if validate_only {
        None
    } else {
        Some(name.clone())
    }
}

async fn creation_result(
    listener: &ListenerState,
    call: &Call,
    topic: CreatableTopic,
    checked: Result<(), KafkaError>,
    validate_only: bool,
) -> CreatableTopicResult {
    let admission = &listener.broker.admission;
    let name = topic.name.clone();
    let created = if let Err(error) = checked {
        Err(error)
    } else if let Err(Denial(why)) = admission.require_create(&call.context, &name) {
        Err(refused(ErrorCode::TopicAuthorizationFailed, why))
    } else {
        create_one(listener, topic, validate_only, call.context.deadline).await
    };

    let may_see_configs = call.version() < 5
        || admission.may(
            &call.context,
            Operation::DescribeConfigs,
            Resource::topic(&name),
        );
    let result = match created {
        Ok(result) if may_see_configs => result,
        Ok(result) => without_configs(result),
        Err((error, why)) => CreatableTopicResult::default()
            .with_error_code(error.code())
            .with_error_message(Some(text(why)))
            .with_num_partitions(-1)
            .with_replication_factor(-1),
    };
    result.with_name(name)
}

/// Removes the configs from the result, for a client that may create the topic but not describe its configs (KIP-525).
fn without_configs(result: CreatableTopicResult) -> CreatableTopicResult {
    result
        .with_configs(Some(Vec::new()))
        .with_topic_config_error_code(ErrorCode::TopicAuthorizationFailed.code())
}

fn refused(error: ErrorCode, why: impl Into<String>) -> KafkaError {
    (error, why.into())
}

async fn create_one(
    listener: &ListenerState,
    topic: CreatableTopic,
    validate_only: bool,
    deadline: Option<Monotonic>,
) -> Result<CreatableTopicResult, KafkaError> {
    let mut assignment = topic.assignments;
    if !assignment.is_empty() && (topic.num_partitions != -1 || topic.replication_factor != -1) {
        let why = "specify either the partition count and replication factor or a replica assignment, not both";
        return Err(refused(ErrorCode::InvalidRequest, why));
    }

    assignment.order_by_key(|partition| partition.partition_index);
    if !assignment
        .iter()
        .zip(0..)
        .all(|(partition, at)| partition.partition_index == at)
    {
        let why = "the partitions of an assignment must be numbered consecutively from 0, without duplicates";
        return Err(refused(ErrorCode::InvalidReplicaAssignment, why));
    }

    let assignment = assigned(assignment.into_iter().map(|partition| partition.broker_ids));
    let partitions = match topic.num_partitions {
        -1 => 0,
        count if count > 0 => u32::try_from(count).unwrap_or(u32::MAX),
        count => {
            return Err(refused(
                ErrorCode::InvalidPartitions,
                format!("a topic cannot have {count} partitions: the number must be at least 1"),
            ));
        }
    };

    let replication = match topic.replication_factor {
        -1 => 0,
        count if count > 0 => u32::try_from(count).unwrap_or(u32::MAX),
        count => {
            return Err(refused(
                ErrorCode::InvalidReplicationFactor,
                format!("a partition cannot have {count} replicas: the number must be at least 1"),
            ));
        }
    };

    let mut configs = BTreeMap::new();
    for config in topic.configs {
        let Some(value) = config.value else {
            let why = format!(
                "config `{}` is null: give it a value, or omit it",
                &*config.name
            );
            return Err(refused(ErrorCode::InvalidConfig, why));
        };
        configs.insert(config.name.to_string(), value.to_string());
    }

    let cluster = &listener.broker.cluster;
    let numbers = (partitions, replication);
    let creation = cluster.create_topic_command(
        topic.name.to_string(),
        numbers,
        configs.clone(),
        assignment.clone(),
    );

    let refused = |found| errors::placement(found, !assignment.is_empty());
    if validate_only {
        // Validation places every partition, and waits for nothing.
        tokio::task::yield_now().await;
        cluster.validate(&creation).map_err(refused)?;
        let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        let (partitions, replication) = match assignment.first() {
            Some(first) => (count(assignment.len()), count(first.len())),
            None => (partitions, replication),
        };
        let partitions = if partitions == 0 {
            cluster.new_topics().partitions
        } else {
            partitions
        };

        let replication = if replication == 0 {
            cluster.default_replication()
        } else {
            replication
        };

        let planned = planned_topic(listener, &topic.name, configs);
        return Ok(described(
            listener,
            CreatableTopicResult::default(),
            partitions,
            replication,
            &planned,
        ));
    }

    let partitions = match cluster.execute(creation, deadline).await.map_err(refused)? {
        ControllerReply::TopicCreated { partitions, .. } => partitions,
        ControllerReply::Done
        | ControllerReply::Admitted(_)
        | ControllerReply::ProducerId(_)
        | ControllerReply::FeatureLevel(_)
        | ControllerReply::SchemaRegistered(_)
        | ControllerReply::Through(_) => 0,
    };

    // This broker usually knows the topic by now. If not, the client gets these details from Metadata.
    let image = metadata::topic(listener, &topic.name);
    let planned = planned_topic(listener, &topic.name, configs);
    let id = image.as_ref().map(|image| metadata::uuid(image.id));
    let replication = image
        .as_ref()
        .and_then(|image| image.partitions.first())
        .map_or(0, |p| p.replicas.len());

    let result = CreatableTopicResult::default()
        .with_error_code(OK)
        .with_topic_id(id.unwrap_or_default());
    Ok(described(
        listener,
        result,
        partitions,
        u32::try_from(replication).unwrap_or_default(),
        image.as_deref().unwrap_or(&planned),
    ))
}

/// Converts the replica assignment of a request.
fn assigned(partitions: impl Iterator<Item = Vec<BrokerId>>) -> Vec<Vec<NodeId>> {
    partitions
        .map(|replicas| replicas.iter().map(metadata::node).collect())
        .collect()
}

/// Returns a topic without an id or partitions, to describe the configs of one that is not in the metadata.
fn planned_topic(
    listener: &ListenerState,
    name: &str,
    configs: BTreeMap<String, String>,
) -> TopicImage {
    let configs = listener.broker.cluster.new_topic_configs(name, configs);
    TopicImage::new(TopicId(0), name.to_owned(), Vec::new(), configs)
        .with_defaults(&listener.broker.view.image().topic_defaults)
}

fn described(
    listener: &ListenerState,
    result: CreatableTopicResult,
    partitions: u32,
    replication: u32,
    topic: &TopicImage,
) -> CreatableTopicResult {
    let replicas = usize::try_from(replication).unwrap_or(usize::MAX);
    let image = listener.broker.view.image();
    let configs = CONFIG_KEYS.iter().map(|key| {
        CreatableTopicConfigs::default()
            .with_name(text(key.name))
            .with_value(Some(text(effective(key, &topic.configs, replicas))))
            .with_config_source(super::configs::source(key, topic, &image.topic_defaults))
    });

    result
        .with_error_message(None)
        .with_num_partitions(i32::try_from(partitions).unwrap_or(i32::MAX))
        .with_replication_factor(i16::try_from(replication).unwrap_or(i16::MAX))
        .with_configs(Some(configs.collect()))
}

/// Handles DeleteTopics.
pub(crate) async fn delete(
    listener: &ListenerState,
    call: &Call,
    request: DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    let topics: Vec<DeleteTopicState> = if call.version() >= 6 {
        request.topics
    } else {
        let named = |name| DeleteTopicState::default().with_name(Some(name));
        request.topic_names.into_iter().map(named).collect()
    };

    let slots = &listener.broker.lists;
    let key = |topic: &DeleteTopicState| (topic.name.clone(), topic.topic_id);
    let items = reject_repeated(topics, key).map(|(topic, mut checked)| {
        if topic.name.is_some() != topic.topic_id.is_nil() {
            checked = Err(errors::invalid(
                "specify the topic either by its name or by its id",
            ));
        }

        slots.item(key(&topic), async move {
            if checked.is_ok() {
                return delete_one(listener, call, topic).await;
            }

            let (error, why) = errors::outcome(checked);
            DeletableTopicResult::default()
                .with_name(topic.name)
                .with_topic_id(topic.topic_id)
                .with_error_code(error)
                .with_error_message(why)
        })
    });

    DeleteTopicsResponse::default().with_responses(call.push_all(slots, items).await)
}

async fn delete_one(
    listener: &ListenerState,
    call: &Call,
    topic: DeleteTopicState,
) -> DeletableTopicResult {
    let image = listener.broker.view.image();
    let (found, id, unknown) = match &topic.name {
        Some(name) => (
            metadata::topic(listener, name),
            None,
            ErrorCode::UnknownTopicOrPartition,
        ),
        None => {
            let id = TopicId(topic.topic_id.as_u128());
            (
                image.topics.get(id).cloned(),
                Some(id),
                ErrorCode::UnknownTopicId,
            )
        }
    };

    let named = found
        .as_ref()
        .map(|found| found.name.as_str())
        .or(topic.name.as_ref().map(|name| name.as_str()));
    if named.is_some_and(|name| {
        listener
            .broker
            .admission
            .require_delete(&call.context, name)
            .is_err()
    }) {
        // Echo only the request's fields, so that a denial reveals neither an id's name nor a name's id.
        return DeletableTopicResult::default()
            .with_name(topic.name)
            .with_topic_id(topic.topic_id)
            .with_error_code(ErrorCode::TopicAuthorizationFailed.code());
    }

    let result = DeletableTopicResult::default()
        .with_name(None)
        .with_error_message(None)
        .with_topic_id(
            found
                .as_ref()
                .map_or(topic.topic_id, |found| metadata::uuid(found.id)),
        );

    let name = match (found, topic.name) {
        (Some(found), _) => TopicName(text(found.name.as_str())),
        // This broker's metadata may be behind, so let the controller decide.
        (None, Some(name)) => name,
        (None, None) => return result.with_error_code(unknown.code()),
    };

    // The id prevents deleting a newer topic that has taken the name.
    let deletion = ControllerCommand::DeleteTopic {
        name: name.to_string(),
        id,
    };
    let deleted = listener
        .broker
        .cluster
        .execute(deletion, call.context.deadline)
        .await;

    let result = result.with_name(Some(name));
    match deleted {
        Ok(_) => result.with_error_code(OK),
        Err(refused) => {
            let code = match refused.reason {
                Reason::UnknownTopic => unknown,
                reason => errors::controller_code(reason),
            };
            result
                .with_error_code(code.code())
                .with_error_message(Some(text(refused.text)))
        }
    }
}

/// Handles CreatePartitions.
pub(crate) async fn add_partitions(
    listener: &ListenerState,
    call: &Call,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let slots = &listener.broker.lists;
    let items =
        reject_repeated(request.topics, |topic| topic.name.clone()).map(|(topic, checked)| {
            slots.item(
                subject(&topic.name, request.validate_only),
                add_to_topic(listener, call, topic, checked, request.validate_only),
            )
        });

    CreatePartitionsResponse::default().with_results(call.push_all(slots, items).await)
}

async fn add_to_topic(
    listener: &ListenerState,
    call: &Call,
    topic: CreatePartitionsTopic,
    checked: Result<(), KafkaError>,
    validate_only: bool,
) -> CreatePartitionsTopicResult {
    let there = metadata::topic(listener, &topic.name).map(|image| image.partitions.len());
    let count = u32::try_from(topic.count).unwrap_or(0);
    let done = if let Err(denied) = checked
        .and_then(|()| listener.require(call, Operation::Alter, Resource::topic(&topic.name)))
    {
        Err(denied)
    } else if there.is_some_and(|there| usize::try_from(count).is_ok_and(|count| count <= there)) {
        let there = there.unwrap_or_default();
        let why = format!(
            "the topic has {there} partitions, and the requested count of {} is not higher. \
                     Partitions can only be added",
            topic.count
        );
        Err(refused(ErrorCode::InvalidPartitions, why))
    } else if there.is_some() && topic.assignments.as_ref().is_some_and(Vec::is_empty) {
        let why = "the assignment is empty: list the replicas of each new partition, or omit it";
        Err(refused(ErrorCode::InvalidReplicaAssignment, why))
    } else {
        let wanted = topic
            .assignments
            .into_iter()
            .flatten()
            .map(|partition| partition.broker_ids);
        let name = topic.name.to_string();
        let assignment = assigned(wanted);
        let wants_places = !assignment.is_empty();
        let more = ControllerCommand::AddPartitions {
            name,
            total: count,
            assignment,
        };

        let cluster = &listener.broker.cluster;
        let done = match validate_only {
            true => {
                tokio::task::yield_now().await;
                cluster.validate(&more)
            }
            false => cluster.execute(more, call.context.deadline).await.map(drop),
        };
        done.map_err(|found| errors::placement(found, wants_places))
    };

    let result = CreatePartitionsTopicResult::default().with_name(topic.name);
    match done {
        Ok(()) => result.with_error_code(OK),
        Err((error, why)) => result
            .with_error_code(error.code())
            .with_error_message(Some(text(why))),
    }
}
