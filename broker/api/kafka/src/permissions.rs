//! The permission that each Kafka API needs, and the error codes for denials.

use super::call::Call;
use super::errors::KafkaError;
use super::listener::ListenerState;
use raftline_kafka::error::ErrorCode;
use raftline_kafka::messages::Body;
use raftline_proto::access::Operation::{
    Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write,
};
use raftline_proto::access::{Operation, Resource, ResourceType};
use raftline_services::admission::permissions::Denial;

/// Returns the permission that a whole request needs. It is checked before the handler runs.
pub(crate) fn required_by_request(body: &Body) -> Option<(Operation, Resource<'_>)> {
    Some(match body {
        Body::DescribeAcls(_)
        | Body::DescribeLogDirs(_)
        | Body::DescribeQuorum(_)
        | Body::DescribeUserScramCredentials(_)
        | Body::ListPartitionReassignments(_) => (Describe, Resource::CLUSTER),
        Body::CreateAcls(_)
        | Body::DeleteAcls(_)
        | Body::AlterUserScramCredentials(_)
        | Body::AlterPartitionReassignments(_)
        | Body::ElectLeaders(_)
        | Body::WriteTxnMarkers(_)
        | Body::UpdateFeatures(_)
        | Body::UnregisterBroker(_) => (Alter, Resource::CLUSTER),
        Body::DescribeClientQuotas(_) | Body::ListConfigResources(_) => {
            (DescribeConfigs, Resource::CLUSTER)
        }
        Body::AlterClientQuotas(_) => (AlterConfigs, Resource::CLUSTER),
        Body::JoinGroup(request) => (Read, Resource::group(&request.group_id)),
        Body::SyncGroup(request) => (Read, Resource::group(&request.group_id)),
        Body::Heartbeat(request) => (Read, Resource::group(&request.group_id)),
        Body::LeaveGroup(request) => (Read, Resource::group(&request.group_id)),
        // The handlers of these three also check the topics.
        Body::ConsumerGroupHeartbeat(request) => (Read, Resource::group(&request.group_id)),
        Body::OffsetCommit(request) => (Read, Resource::group(&request.group_id)),
        Body::OffsetDelete(request) => (Delete, Resource::group(&request.group_id)),
        // The handlers of these five also check the topics.
        Body::ShareGroupHeartbeat(request) => (Read, Resource::group(&request.group_id)),
        Body::ShareFetch(request) | Body::ShareAcknowledge(request) => {
            (Read, Resource::group(&request.group_id))
        }
        Body::AlterShareGroupOffsets(request) => (Read, Resource::group(&request.group_id)),
        Body::DeleteShareGroupOffsets(request) => (Delete, Resource::group(&request.group_id)),
        Body::EndTxn(request) => (Write, Resource::transactional_id(&request.transactional_id)),
        // The handlers of these three also check the topics or the group.
        Body::AddPartitionsToTxn(request) => (
            Write,
            Resource::transactional_id(&request.v3_and_below_transactional_id),
        ),
        Body::AddOffsetsToTxn(request) => {
            (Write, Resource::transactional_id(&request.transactional_id))
        }
        Body::TxnOffsetCommit(request) => {
            (Write, Resource::transactional_id(&request.transactional_id))
        }
        // These return a result per resource, so their handlers check each resource.
        Body::Produce(_)
        | Body::InitProducerId(_)
        | Body::DescribeProducers(_)
        | Body::DescribeTransactions(_)
        | Body::ListTransactions(_)
        | Body::Fetch(_)
        | Body::ListOffsets(_)
        | Body::OffsetForLeaderEpoch(_)
        | Body::DeleteRecords(_)
        | Body::Metadata(_)
        | Body::DescribeTopicPartitions(_)
        | Body::CreateTopics(_)
        | Body::DeleteTopics(_)
        | Body::CreatePartitions(_)
        | Body::DescribeConfigs(_)
        | Body::AlterConfigs(_)
        | Body::IncrementalAlterConfigs(_)
        | Body::FindCoordinator(_)
        | Body::OffsetFetch(_)
        | Body::DescribeGroups(_)
        | Body::ConsumerGroupDescribe(_)
        | Body::ShareGroupDescribe(_)
        | Body::DescribeShareGroupOffsets(_)
        | Body::ListGroups(_)
        | Body::DeleteGroups(_) => return None,
        // Every client needs these. DescribeCluster reveals no more than Metadata does.
        Body::ApiVersions(_)
        | Body::SaslHandshake(_)
        | Body::SaslAuthenticate(_)
        | Body::DescribeCluster(_) => return None,
    })
}

impl ListenerState {
    pub(crate) fn require(
        &self,
        call: &Call,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), KafkaError> {
        let code = match resource.resource_type {
            ResourceType::Topic => ErrorCode::TopicAuthorizationFailed,
            ResourceType::Group => ErrorCode::GroupAuthorizationFailed,
            ResourceType::Cluster => ErrorCode::ClusterAuthorizationFailed,
            ResourceType::TransactionalId => ErrorCode::TransactionalIdAuthorizationFailed,
        };
        self.broker
            .admission
            .require(&call.context, operation, resource)
            .map_err(|Denial(why)| (code, why))
    }

    /// Checks a topic permission and returns only the code, for responses that have no message field.
    pub(crate) fn require_topic(
        &self,
        call: &Call,
        operation: Operation,
        name: &str,
    ) -> Result<(), ErrorCode> {
        self.require(call, operation, Resource::topic(name))
            .map_err(|(code, _)| code)
    }

    /// Checks a permission on a consumer group. A denial is returned as a numeric error code, the form that the group
    /// coordinator's errors have.
    pub(crate) fn require_group(
        &self,
        call: &Call,
        operation: Operation,
        name: &str,
    ) -> Result<(), i16> {
        self.require(call, operation, Resource::group(name))
            .map_err(|(code, _)| code.code())
    }
}
