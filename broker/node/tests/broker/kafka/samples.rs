//! A sample request for every API and version, about topic `t` and group `g`. Requests that delete a topic or group use
//! the name `gone`, so that `t` and `g` remain.

use crate::common::batch;
use crate::kafka::client::{
    Connection, decode, fetch, fetch_by_id, frame, name, produce, produce_by_id, text,
};
use crate::kafka::shares;
use bytes::Bytes;
use kafka_protocol::messages::alter_configs_request::AlterConfigsResource;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::incremental_alter_configs_request::AlterConfigsResource as IncrementalResource;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic,
};
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::Request;
use raftline_kafka::api::Api;
use raftline_kafka::uuid::Uuid;
use std::fmt::Debug;

pub struct Sample {
    pub api: Api,
    pub version: i16,
    frame: Bytes,
    read: fn(i16, Bytes) -> String,
}

impl Sample {
    /// Sends the request and returns the response's debug text, or `None` if the connection is closed instead.
    pub async fn ask(&self, connection: &mut Connection) -> Option<String> {
        connection.send_bytes(&self.frame).await;
        Some((self.read)(self.version, connection.frame().await?))
    }
}

fn sample<R: Request<Response: Debug>>(request: impl Fn(i16) -> R) -> Vec<Sample> {
    let api = Api::from_key(R::KEY).unwrap();
    let read = |version, answer| format!("{:?}", decode::<R>(version, 0, answer).unwrap());

    // The crate cannot encode the versions that `legacy_versions.rs` sends by hand.
    (api.first_version().max(R::VERSIONS.min)..=api.last_version().min(R::VERSIONS.max))
        .map(|version| Sample {
            api,
            version,
            frame: frame(version, 0, &request(version)),
            read,
        })
        .collect()
}

/// Builds all samples. `id` is the id of topic `t`.
pub fn samples(id: Uuid) -> Vec<Sample> {
    let topic = || name("t");
    let group = || GroupId(text("g"));
    let all = [
        sample(|_| ApiVersionsRequest::default()),
        sample(|_| produce_by_id(produce(-1, "t", 0, batch(0, &["a"])), id)),
        sample(|_| fetch_by_id(fetch("t", &[(0, 0, 100)]).with_max_wait_ms(0), id)),
        sample(|_| {
            let topic = ListOffsetsTopic::default().with_name(topic());
            let topic = topic.with_partitions(vec![ListOffsetsPartition::default()]);
            ListOffsetsRequest::default().with_topics(vec![topic])
        }),
        sample(|_| {
            let topic = OffsetForLeaderTopic::default().with_topic(topic());
            let topic = topic.with_partitions(vec![OffsetForLeaderPartition::default()]);
            OffsetForLeaderEpochRequest::default().with_topics(vec![topic])
        }),
        sample(|_| {
            let topic = DeleteRecordsTopic::default().with_name(topic());
            let topic = topic.with_partitions(vec![DeleteRecordsPartition::default()]);
            DeleteRecordsRequest::default().with_topics(vec![topic])
        }),
        sample(|_| {
            let topic = MetadataRequestTopic::default().with_name(Some(topic()));
            MetadataRequest::default().with_topics(Some(vec![topic]))
        }),
        sample(|_| {
            CreateTopicsRequest::default()
                .with_topics(vec![CreatableTopic::default().with_name(topic())])
        }),
        sample(|version| match version {
            ..6 => DeleteTopicsRequest::default().with_topic_names(vec![name("gone")]),
            6.. => {
                let topic = DeleteTopicState::default().with_name(Some(name("gone")));
                DeleteTopicsRequest::default().with_topics(vec![topic])
            }
        }),
        sample(|_| {
            let topic = CreatePartitionsTopic::default().with_name(topic());
            CreatePartitionsRequest::default().with_topics(vec![topic])
        }),
        sample(|_| {
            DescribeConfigsRequest::default().with_resources(vec![
                DescribeConfigsResource::default()
                    .with_resource_type(2)
                    .with_resource_name(text("t")),
            ])
        }),
        sample(|_| {
            AlterConfigsRequest::default().with_resources(vec![
                AlterConfigsResource::default()
                    .with_resource_type(2)
                    .with_resource_name(text("t")),
            ])
        }),
        sample(|_| {
            IncrementalAlterConfigsRequest::default().with_resources(vec![
                IncrementalResource::default()
                    .with_resource_type(2)
                    .with_resource_name(text("t")),
            ])
        }),
        sample(|_| DescribeLogDirsRequest::default()),
        sample(|_| DescribeClusterRequest::default()),
        sample(|_| UnregisterBrokerRequest::default()),
        sample(|_| {
            let topic = TopicPartitions::default()
                .with_topic(topic())
                .with_partitions(vec![0]);
            ElectLeadersRequest::default().with_topic_partitions(Some(vec![topic]))
        }),
        sample(|_| AlterPartitionReassignmentsRequest::default()),
        sample(|_| ListPartitionReassignmentsRequest::default()),
        sample(|_| {
            let topic =
                describe_topic_partitions_request::TopicRequest::default().with_name(topic());
            DescribeTopicPartitionsRequest::default().with_topics(vec![topic])
        }),
        sample(|_| InitProducerIdRequest::default().with_transactional_id(None)),
        sample(|_| crate::kafka::transactions::add_request("x", (0, 0), &["t"])),
        sample(|_| {
            AddOffsetsToTxnRequest::default()
                .with_transactional_id(text("x").into())
                .with_group_id(group())
        }),
        sample(|_| EndTxnRequest::default().with_transactional_id(text("x").into())),
        sample(|_| crate::kafka::transactions::marker_request((0, 0), false)),
        sample(|_| {
            let mut request = crate::kafka::transactions::offsets_request("x", (0, 0), 0);
            request.topics[0].topic_id = id;
            request
        }),
        sample(|_| crate::kafka::transactions::producers_request()),
        sample(|_| {
            DescribeTransactionsRequest::default().with_transactional_ids(vec![text("x").into()])
        }),
        sample(|_| ListTransactionsRequest::default()),
        sample(|_| DescribeAclsRequest::default()),
        sample(|_| CreateAclsRequest::default().with_creations(vec![AclCreation::default()])),
        sample(|_| DeleteAclsRequest::default().with_filters(vec![DeleteAclsFilter::default()])),
        sample(|_| {
            let topic = OffsetCommitRequestTopic::default()
                .with_name(topic())
                .with_topic_id(id);
            let topic = topic.with_partitions(vec![OffsetCommitRequestPartition::default()]);
            OffsetCommitRequest::default()
                .with_group_id(group())
                .with_topics(vec![topic])
        }),
        sample(|version| match version {
            ..8 => {
                let topic = OffsetFetchRequestTopic::default()
                    .with_name(topic())
                    .with_partition_indexes(vec![0]);
                OffsetFetchRequest::default()
                    .with_group_id(group())
                    .with_topics(Some(vec![topic]))
            }
            8.. => {
                let topic = offset_fetch_request::OffsetFetchRequestTopics::default()
                    .with_name(topic())
                    .with_topic_id(id)
                    .with_partition_indexes(vec![0]);
                let group = OffsetFetchRequestGroup::default()
                    .with_group_id(group())
                    .with_topics(Some(vec![topic]));
                OffsetFetchRequest::default().with_groups(vec![group])
            }
        }),
        sample(|version| match version {
            ..4 => FindCoordinatorRequest::default().with_key(text("g")),
            4.. => FindCoordinatorRequest::default().with_coordinator_keys(vec![text("g")]),
        }),
        sample(|_| JoinGroupRequest::default().with_group_id(group())),
        sample(|_| SyncGroupRequest::default().with_group_id(group())),
        sample(|_| HeartbeatRequest::default().with_group_id(group())),
        sample(|_| LeaveGroupRequest::default().with_group_id(group())),
        sample(|_| DescribeGroupsRequest::default().with_groups(vec![group()])),
        sample(|_| ListGroupsRequest::default()),
        sample(|_| DeleteGroupsRequest::default().with_groups_names(vec![GroupId(text("gone"))])),
        sample(|_| {
            let topic =
                offset_delete_request::OffsetDeleteRequestTopic::default().with_name(topic());
            OffsetDeleteRequest::default()
                .with_group_id(group())
                .with_topics(vec![topic.with_partitions(vec![<_>::default()])])
        }),
        sample(|_| {
            ConsumerGroupHeartbeatRequest::default()
                .with_group_id(group())
                .with_subscribed_topic_names(Some(vec![topic()]))
        }),
        sample(|_| ConsumerGroupDescribeRequest::default().with_group_ids(vec![group()])),
        sample(|_| shares::heartbeat("", 0, "t").with_group_id(group())),
        sample(|_| ShareGroupDescribeRequest::default().with_group_ids(vec![group()])),
        sample(|_| shares::fetch("m", id, 0).with_group_id(Some(group()))),
        sample(|_| ShareAcknowledgeRequest::default().with_group_id(Some(group()))),
        sample(|_| shares::offsets(group())),
        sample(|_| shares::reset(0).with_group_id(group())),
        sample(|_| shares::forget().with_group_id(group())),
        sample(|_| DescribeQuorumRequest::default()),
        sample(|_| UpdateFeaturesRequest::default()),
        sample(|_| ListConfigResourcesRequest::default()),
        sample(|_| SaslHandshakeRequest::default()),
        sample(|_| SaslAuthenticateRequest::default()),
        sample(|_| DescribeClientQuotasRequest::default()),
        sample(|_| AlterClientQuotasRequest::default().with_entries(vec![<_>::default()])),
        sample(|_| DescribeUserScramCredentialsRequest::default()),
        sample(|_| {
            AlterUserScramCredentialsRequest::default().with_deletions(vec![<_>::default()])
        }),
    ];
    let all: Vec<_> = all.into_iter().flatten().collect();

    for api in Api::all() {
        assert!(
            all.iter().any(|sample| sample.api == api),
            "there is no sample of {api}"
        )
    }

    all
}
