//! Responses to unauthorised requests. Each one reports the authorisation error that clients expect for the API, on
//! every resource that the request names.

use crate::api::{Api, ServedApis};
use crate::error::ErrorCode;
use crate::fetch::{FetchPartitionResponse, FetchRequest, FetchResponse, FetchTopicResponse};
use crate::messages::{Body, EncodeError, Response, encode};
use crate::produce::{
    Acks, ProducePartitionResponse, ProduceRequest, ProduceResponse, ProduceTopicResponse,
};
use crate::shares::offsets::{self, GroupOffsets};
use crate::shares::{ShareError, ShareResponse};
use crate::transactions;
use bytes::Bytes;
use kafka_protocol::messages as m;
use kafka_protocol::protocol::StrBytes;
use raftline_collections::Order;

const TOPIC: i16 = ErrorCode::TopicAuthorizationFailed.code();
const GROUP: i16 = ErrorCode::GroupAuthorizationFailed.code();
const SHARE_GROUP: ShareError = ShareError {
    code: GROUP,
    message: None,
};
const TRANSACTION: i16 = ErrorCode::TransactionalIdAuthorizationFailed.code();
const CLUSTER: i16 = ErrorCode::ClusterAuthorizationFailed.code();

/// Encodes the authorisation failure for a request, as buffers to be sent in order. The list is empty for a Produce
/// with `acks=0`: the caller must then close the connection, so that the client notices.
///
/// # Errors
/// [`EncodeError`] if the response cannot be encoded in `version`.
pub fn deny(
    body: Body,
    version: i16,
    correlation_id: i32,
    served: ServedApis,
) -> Result<Vec<Bytes>, EncodeError> {
    let call = Call {
        version,
        correlation_id,
    };
    let frame = match body {
        Body::Produce(body) if body.acks == Acks::None => return Ok(Vec::new()),
        Body::Produce(body) => produce(body).encode(version, correlation_id),
        Body::Fetch(body) => return Ok(fetch(body).encode(version, correlation_id)),
        Body::ApiVersions(body) => body.encode_response(
            correlation_id,
            ErrorCode::ClusterAuthorizationFailed,
            0,
            served,
        ),
        Body::ListOffsets(body) => call.encode(&list_offsets(body))?,
        Body::OffsetForLeaderEpoch(body) => call.encode(&offset_for_leader_epoch(body))?,
        Body::DeleteRecords(body) => call.encode(&delete_records(body))?,
        Body::Metadata(body) => call.encode(&metadata(body))?,
        Body::DescribeTopicPartitions(body) => call.encode(&describe_topic_partitions(body))?,
        Body::CreateTopics(body) => call.encode(&create_topics(body))?,
        Body::DeleteTopics(body) => call.encode(&delete_topics(version, body))?,
        Body::CreatePartitions(body) => call.encode(&create_partitions(body))?,
        Body::DescribeConfigs(body) => call.encode(&describe_configs(body))?,
        Body::AlterConfigs(body) => call.encode(&alter_configs(body))?,
        Body::IncrementalAlterConfigs(body) => call.encode(&incremental_alter_configs(body))?,
        Body::OffsetCommit(body) => call.encode(&offset_commit(body))?,
        Body::OffsetFetch(body) => call.encode(&offset_fetch(version, body))?,
        Body::FindCoordinator(body) => call.encode(&find_coordinator(version, body))?,
        Body::JoinGroup(body) => call.encode(&join_group(version, body))?,
        Body::Heartbeat(_) => {
            call.encode(&m::HeartbeatResponse::default().with_error_code(GROUP))?
        }
        Body::LeaveGroup(_) => {
            call.encode(&m::LeaveGroupResponse::default().with_error_code(GROUP))?
        }
        Body::SyncGroup(_) => {
            call.encode(&m::SyncGroupResponse::default().with_error_code(GROUP))?
        }
        Body::DescribeGroups(body) => call.encode(&describe_groups(body))?,
        Body::ListGroups(_) => {
            call.encode(&m::ListGroupsResponse::default().with_error_code(CLUSTER))?
        }
        Body::DeleteGroups(body) => call.encode(&delete_groups(body))?,
        Body::OffsetDelete(_) => {
            call.encode(&m::OffsetDeleteResponse::default().with_error_code(GROUP))?
        }
        Body::ConsumerGroupHeartbeat(_) => {
            call.encode(&m::ConsumerGroupHeartbeatResponse::default().with_error_code(GROUP))?
        }
        Body::ConsumerGroupDescribe(body) => call.encode(&consumer_group_describe(body))?,
        Body::ShareGroupHeartbeat(_) => {
            call.encode(&m::ShareGroupHeartbeatResponse::default().with_error_code(GROUP))?
        }
        Body::ShareGroupDescribe(body) => {
            let denied =
                m::share_group_describe_response::DescribedGroup::default().with_error_code(GROUP);
            let groups = body
                .group_ids
                .into_iter()
                .map(|group| denied.clone().with_group_id(group));
            call.encode(&m::ShareGroupDescribeResponse::default().with_groups(groups.collect()))?
        }
        Body::ShareFetch(_) => {
            return Ok(ShareResponse::of_error(SHARE_GROUP).encode(
                Api::ShareFetch,
                version,
                correlation_id,
            ));
        }
        Body::ShareAcknowledge(_) => {
            return Ok(ShareResponse::of_error(SHARE_GROUP).encode(
                Api::ShareAcknowledge,
                version,
                correlation_id,
            ));
        }
        Body::DescribeShareGroupOffsets(body) => {
            let denied = |group_id| GroupOffsets {
                group_id,
                topics: Vec::new(),
                error: SHARE_GROUP,
            };
            let groups: Vec<_> = body
                .groups
                .into_iter()
                .map(|group| denied(group.group_id))
                .collect();

            offsets::encode(version, correlation_id, 0, &groups)
        }
        Body::AlterShareGroupOffsets(_) => {
            call.encode(&m::AlterShareGroupOffsetsResponse::default().with_error_code(GROUP))?
        }
        Body::DeleteShareGroupOffsets(_) => {
            call.encode(&m::DeleteShareGroupOffsetsResponse::default().with_error_code(GROUP))?
        }
        Body::InitProducerId(_) => call.encode(&init_producer_id())?,
        Body::AddPartitionsToTxn(body) => {
            call.encode(&transactions::added_partitions(&body, |_, _| TRANSACTION))?
        }
        Body::AddOffsetsToTxn(_) => {
            call.encode(&m::AddOffsetsToTxnResponse::default().with_error_code(TRANSACTION))?
        }
        Body::EndTxn(_) => {
            call.encode(&m::EndTxnResponse::default().with_error_code(TRANSACTION))?
        }
        Body::WriteTxnMarkers(body) => {
            call.encode(&transactions::written_markers(&body, || CLUSTER))?
        }
        Body::TxnOffsetCommit(body) => {
            call.encode(&transactions::committed_offsets(&body, |_| TRANSACTION))?
        }
        Body::DescribeProducers(body) => {
            let denied =
                m::describe_producers_response::PartitionResponse::default().with_error_code(TOPIC);
            call.encode(&transactions::described_producers(&body, || denied.clone()))?
        }
        Body::DescribeTransactions(body) => call.encode(&describe_transactions(body))?,
        Body::ListTransactions(_) => {
            call.encode(&m::ListTransactionsResponse::default().with_error_code(CLUSTER))?
        }
        Body::DescribeAcls(_) => {
            call.encode(&m::DescribeAclsResponse::default().with_error_code(CLUSTER))?
        }
        Body::SaslHandshake(_) => {
            call.encode(&m::SaslHandshakeResponse::default().with_error_code(CLUSTER))?
        }
        Body::SaslAuthenticate(_) => {
            call.encode(&m::SaslAuthenticateResponse::default().with_error_code(CLUSTER))?
        }
        Body::DescribeClientQuotas(_) => {
            call.encode(&m::DescribeClientQuotasResponse::default().with_error_code(CLUSTER))?
        }
        Body::DescribeUserScramCredentials(_) => call
            .encode(&m::DescribeUserScramCredentialsResponse::default().with_error_code(CLUSTER))?,
        Body::AlterClientQuotas(body) => call.encode(&alter_client_quotas(body))?,
        Body::AlterUserScramCredentials(body) => call.encode(&alter_credentials(&body))?,
        Body::CreateAcls(body) => call.encode(&create_acls(&body))?,
        Body::DeleteAcls(body) => call.encode(&delete_acls(&body))?,
        Body::DescribeLogDirs(_) => call.encode(&describe_log_dirs(version))?,
        Body::ElectLeaders(body) => call.encode(&elect_leaders(version, body))?,
        Body::AlterPartitionReassignments(_) => call
            .encode(&m::AlterPartitionReassignmentsResponse::default().with_error_code(CLUSTER))?,
        Body::ListPartitionReassignments(_) => {
            call.encode(&m::ListPartitionReassignmentsResponse::default().with_error_code(CLUSTER))?
        }
        Body::DescribeQuorum(_) => {
            call.encode(&m::DescribeQuorumResponse::default().with_error_code(CLUSTER))?
        }
        Body::ListConfigResources(_) => {
            call.encode(&m::ListConfigResourcesResponse::default().with_error_code(CLUSTER))?
        }
        Body::DescribeCluster(_) => {
            call.encode(&m::DescribeClusterResponse::default().with_error_code(CLUSTER))?
        }
        Body::UpdateFeatures(_) => call.encode(
            &m::UpdateFeaturesResponse::default()
                .with_error_code(CLUSTER)
                .with_error_message(None),
        )?,
        Body::UnregisterBroker(_) => {
            call.encode(&m::UnregisterBrokerResponse::default().with_error_code(CLUSTER))?
        }
    };

    Ok(vec![frame])
}

#[derive(Clone, Copy)]
struct Call {
    version: i16,
    correlation_id: i32,
}

impl Call {
    fn encode<A: Response>(self, answer: &A) -> Result<Bytes, EncodeError> {
        encode(self.version, self.correlation_id, answer)
    }
}

/// Maps each item of a request to an item of the response.
fn each<T, U>(items: Vec<T>, refuse: impl FnMut(T) -> U) -> Vec<U> {
    items.into_iter().map(refuse).collect()
}

fn produce(body: ProduceRequest) -> ProduceResponse {
    let refused =
        |index| ProducePartitionResponse::of_error(index, ErrorCode::TopicAuthorizationFailed);
    let topics = each(body.topics, |topic| ProduceTopicResponse {
        name: topic.name,
        id: topic.id,
        partitions: each(topic.partitions, |partition| refused(partition.index)),
    });

    ProduceResponse {
        topics,
        ..ProduceResponse::default()
    }
}

fn fetch(body: FetchRequest) -> FetchResponse {
    let refused =
        |index| FetchPartitionResponse::of_error(index, ErrorCode::TopicAuthorizationFailed);
    let topics = each(body.topics, |topic| FetchTopicResponse {
        name: topic.name,
        id: topic.id,
        partitions: each(topic.partitions, |partition| refused(partition.index)),
    });

    // An incremental fetch may name no topics, so the error must be reported at the top level.
    let error = if topics.is_empty() {
        ErrorCode::TopicAuthorizationFailed
    } else {
        ErrorCode::None
    };

    FetchResponse {
        throttle_ms: 0,
        error,
        session_id: 0,
        topics,
        node_endpoints: Vec::new(),
    }
}

fn list_offsets(body: m::ListOffsetsRequest) -> m::ListOffsetsResponse {
    use m::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};

    m::ListOffsetsResponse::default().with_topics(each(body.topics, |topic| {
        let partitions = each(topic.partitions, |partition| {
            ListOffsetsPartitionResponse::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(TOPIC)
                .with_offset(-1)
                .with_timestamp(-1)
        });
        ListOffsetsTopicResponse::default()
            .with_name(topic.name)
            .with_partitions(partitions)
    }))
}

fn offset_for_leader_epoch(
    body: m::OffsetForLeaderEpochRequest,
) -> m::OffsetForLeaderEpochResponse {
    use m::offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult};

    m::OffsetForLeaderEpochResponse::default().with_topics(each(body.topics, |topic| {
        let partitions = each(topic.partitions, |partition| {
            EpochEndOffset::default()
                .with_partition(partition.partition)
                .with_error_code(TOPIC)
        });
        OffsetForLeaderTopicResult::default()
            .with_topic(topic.topic)
            .with_partitions(partitions)
    }))
}

fn delete_records(body: m::DeleteRecordsRequest) -> m::DeleteRecordsResponse {
    use m::delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult};

    m::DeleteRecordsResponse::default().with_topics(each(body.topics, |topic| {
        let partitions = each(topic.partitions, |partition| {
            DeleteRecordsPartitionResult::default()
                .with_partition_index(partition.partition_index)
                .with_low_watermark(-1)
                .with_error_code(TOPIC)
        });
        DeleteRecordsTopicResult::default()
            .with_name(topic.name)
            .with_partitions(partitions)
    }))
}

/// Fails each named topic. A request for all topics gets an empty list, which reveals no names.
fn metadata(body: m::MetadataRequest) -> m::MetadataResponse {
    use m::metadata_response::MetadataResponseTopic;
    let topics = each(body.topics.unwrap_or_default(), |topic| {
        MetadataResponseTopic::default()
            .with_name(topic.name)
            .with_topic_id(topic.topic_id)
            .with_error_code(TOPIC)
    });
    m::MetadataResponse::default()
        .with_controller_id(m::BrokerId(-1))
        .with_topics(topics)
}

fn describe_topic_partitions(
    body: m::DescribeTopicPartitionsRequest,
) -> m::DescribeTopicPartitionsResponse {
    use m::describe_topic_partitions_response::DescribeTopicPartitionsResponseTopic as Topic;
    let topics = each(body.topics, |topic| {
        Topic::default()
            .with_name(Some(topic.name))
            .with_error_code(TOPIC)
    });
    m::DescribeTopicPartitionsResponse::default().with_topics(topics)
}

fn create_topics(body: m::CreateTopicsRequest) -> m::CreateTopicsResponse {
    use m::create_topics_response::CreatableTopicResult;
    m::CreateTopicsResponse::default().with_topics(each(body.topics, |topic| {
        CreatableTopicResult::default()
            .with_name(topic.name)
            .with_error_code(TOPIC)
            .with_num_partitions(-1)
            .with_replication_factor(-1)
    }))
}

fn delete_topics(version: i16, body: m::DeleteTopicsRequest) -> m::DeleteTopicsResponse {
    use m::delete_topics_response::DeletableTopicResult;

    let refused = DeletableTopicResult::default().with_error_code(TOPIC);
    let responses = if version >= 6 {
        each(body.topics, |topic| {
            refused
                .clone()
                .with_name(topic.name)
                .with_topic_id(topic.topic_id)
        })
    } else {
        each(body.topic_names, |name| {
            refused.clone().with_name(Some(name))
        })
    };

    m::DeleteTopicsResponse::default().with_responses(responses)
}

fn elect_leaders(version: i16, body: m::ElectLeadersRequest) -> m::ElectLeadersResponse {
    use m::elect_leaders_response::{PartitionResult, ReplicaElectionResult};

    let refused = |index| {
        PartitionResult::default()
            .with_partition_id(index)
            .with_error_code(CLUSTER)
    };
    let topics = each(body.topic_partitions.unwrap_or_default(), |topic| {
        let partitions = each(topic.partitions, refused);
        ReplicaElectionResult::default()
            .with_topic(topic.topic)
            .with_partition_result(partitions)
    });

    // Version 0 has no top-level error code.
    let whole = if version >= 1 { CLUSTER } else { 0 };
    m::ElectLeadersResponse::default()
        .with_error_code(whole)
        .with_replica_election_results(topics)
}

fn create_partitions(body: m::CreatePartitionsRequest) -> m::CreatePartitionsResponse {
    use m::create_partitions_response::CreatePartitionsTopicResult;
    m::CreatePartitionsResponse::default().with_results(each(body.topics, |topic| {
        CreatePartitionsTopicResult::default()
            .with_name(topic.name)
            .with_error_code(TOPIC)
    }))
}

/// Returns the authorisation error for a config resource type.
const fn resource_error(resource_type: i8) -> i16 {
    const TOPIC_RESOURCE: i8 = 2;
    if resource_type == TOPIC_RESOURCE {
        TOPIC
    } else {
        CLUSTER
    }
}

fn describe_configs(body: m::DescribeConfigsRequest) -> m::DescribeConfigsResponse {
    use m::describe_configs_response::DescribeConfigsResult;
    m::DescribeConfigsResponse::default().with_results(each(body.resources, |resource| {
        DescribeConfigsResult::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name)
            .with_error_code(resource_error(resource.resource_type))
    }))
}

fn alter_configs(body: m::AlterConfigsRequest) -> m::AlterConfigsResponse {
    use m::alter_configs_response::AlterConfigsResourceResponse;
    m::AlterConfigsResponse::default().with_responses(each(body.resources, |resource| {
        AlterConfigsResourceResponse::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name)
            .with_error_code(resource_error(resource.resource_type))
    }))
}

fn incremental_alter_configs(
    body: m::IncrementalAlterConfigsRequest,
) -> m::IncrementalAlterConfigsResponse {
    use m::incremental_alter_configs_response::AlterConfigsResourceResponse;
    m::IncrementalAlterConfigsResponse::default().with_responses(each(body.resources, |resource| {
        AlterConfigsResourceResponse::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name)
            .with_error_code(resource_error(resource.resource_type))
    }))
}

fn offset_commit(body: m::OffsetCommitRequest) -> m::OffsetCommitResponse {
    use m::offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};

    m::OffsetCommitResponse::default().with_topics(each(body.topics, |topic| {
        let partitions = each(topic.partitions, |partition| {
            OffsetCommitResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(GROUP)
        });
        OffsetCommitResponseTopic::default()
            .with_topic_id(topic.topic_id)
            .with_name(topic.name)
            .with_partitions(partitions)
    }))
}

fn offset_fetch(version: i16, body: m::OffsetFetchRequest) -> m::OffsetFetchResponse {
    use m::offset_fetch_response::{
        OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponseTopic,
    };

    let response = m::OffsetFetchResponse::default();
    match version {
        // These versions have only per-partition error codes.
        ..=1 => response.with_topics(each(body.topics.unwrap_or_default(), |topic| {
            let partitions = each(topic.partition_indexes, |index| {
                OffsetFetchResponsePartition::default()
                    .with_partition_index(index)
                    .with_committed_offset(-1)
                    .with_metadata(Some(StrBytes::new()))
                    .with_error_code(GROUP)
            });
            OffsetFetchResponseTopic::default()
                .with_name(topic.name)
                .with_partitions(partitions)
        })),
        2..=7 => response.with_error_code(GROUP),
        8.. => response.with_groups(each(body.groups, |group| {
            OffsetFetchResponseGroup::default()
                .with_group_id(group.group_id)
                .with_error_code(GROUP)
        })),
    }
}

fn find_coordinator(version: i16, body: m::FindCoordinatorRequest) -> m::FindCoordinatorResponse {
    use m::find_coordinator_response::Coordinator;

    let response = m::FindCoordinatorResponse::default();
    let nobody = m::BrokerId(-1);
    if version < 4 {
        return response
            .with_error_code(GROUP)
            .with_node_id(nobody)
            .with_port(-1);
    }

    response.with_coordinators(each(body.coordinator_keys, |key| {
        Coordinator::default()
            .with_key(key)
            .with_error_code(GROUP)
            .with_node_id(nobody)
            .with_port(-1)
    }))
}

fn join_group(version: i16, body: m::JoinGroupRequest) -> m::JoinGroupResponse {
    m::JoinGroupResponse::default()
        .with_error_code(GROUP)
        .with_generation_id(-1)
        // The protocol name is not nullable before version 7.
        .with_protocol_name((version < 7).then(StrBytes::new))
        .with_member_id(body.member_id)
}

fn describe_groups(body: m::DescribeGroupsRequest) -> m::DescribeGroupsResponse {
    use m::describe_groups_response::DescribedGroup;
    m::DescribeGroupsResponse::default().with_groups(each(body.groups, |group| {
        DescribedGroup::default()
            .with_group_id(group)
            .with_error_code(GROUP)
    }))
}

fn delete_groups(body: m::DeleteGroupsRequest) -> m::DeleteGroupsResponse {
    use m::delete_groups_response::DeletableGroupResult;
    m::DeleteGroupsResponse::default().with_results(each(body.groups_names, |group| {
        DeletableGroupResult::default()
            .with_group_id(group)
            .with_error_code(GROUP)
    }))
}

fn consumer_group_describe(
    body: m::ConsumerGroupDescribeRequest,
) -> m::ConsumerGroupDescribeResponse {
    use m::consumer_group_describe_response::DescribedGroup;
    m::ConsumerGroupDescribeResponse::default().with_groups(each(body.group_ids, |group| {
        DescribedGroup::default()
            .with_group_id(group)
            .with_error_code(GROUP)
    }))
}

fn init_producer_id() -> m::InitProducerIdResponse {
    m::InitProducerIdResponse::default()
        .with_error_code(CLUSTER)
        .with_producer_id(m::ProducerId(-1))
        .with_producer_epoch(-1)
}

fn describe_transactions(body: m::DescribeTransactionsRequest) -> m::DescribeTransactionsResponse {
    let denied =
        m::describe_transactions_response::TransactionState::default().with_error_code(TRANSACTION);
    let states = body
        .transactional_ids
        .into_iter()
        .map(|id| denied.clone().with_transactional_id(id));
    m::DescribeTransactionsResponse::default().with_transaction_states(states.collect())
}

fn create_acls(body: &m::CreateAclsRequest) -> m::CreateAclsResponse {
    let refused = m::create_acls_response::AclCreationResult::default().with_error_code(CLUSTER);
    m::CreateAclsResponse::default().with_results(vec![refused; body.creations.len()])
}

fn delete_acls(body: &m::DeleteAclsRequest) -> m::DeleteAclsResponse {
    let refused =
        m::delete_acls_response::DeleteAclsFilterResult::default().with_error_code(CLUSTER);
    m::DeleteAclsResponse::default().with_filter_results(vec![refused; body.filters.len()])
}

fn alter_client_quotas(body: m::AlterClientQuotasRequest) -> m::AlterClientQuotasResponse {
    m::AlterClientQuotasResponse::default().with_entries(each(body.entries, |entry| {
        quota_result(entry).with_error_code(CLUSTER)
    }))
}

/// Builds a successful result that repeats the requested entity, because clients look up results by entity.
#[must_use]
pub fn quota_result(
    asked: m::alter_client_quotas_request::EntryData,
) -> m::alter_client_quotas_response::EntryData {
    use m::alter_client_quotas_response::{EntityData, EntryData};
    let entity = each(asked.entity, |part| {
        EntityData::default()
            .with_entity_type(part.entity_type)
            .with_entity_name(part.entity_name)
    });
    EntryData::default()
        .with_entity(entity)
        .with_error_message(None)
}

fn alter_credentials(
    body: &m::AlterUserScramCredentialsRequest,
) -> m::AlterUserScramCredentialsResponse {
    use m::alter_user_scram_credentials_response::AlterUserScramCredentialsResult as UserResult;

    let mut users: Vec<_> = body
        .deletions
        .iter()
        .map(|it| &it.name)
        .chain(body.upsertions.iter().map(|it| &it.name))
        .collect();
    users.order();
    users.dedup();

    let results = users.into_iter().map(|user| {
        UserResult::default()
            .with_user(user.clone())
            .with_error_code(CLUSTER)
    });

    m::AlterUserScramCredentialsResponse::default().with_results(results.collect())
}

fn describe_log_dirs(version: i16) -> m::DescribeLogDirsResponse {
    use m::describe_log_dirs_response::DescribeLogDirsResult;
    let response = m::DescribeLogDirsResponse::default();
    if version >= 3 {
        return response.with_error_code(CLUSTER);
    }
    response.with_results(vec![
        DescribeLogDirsResult::default().with_error_code(CLUSTER),
    ])
}
