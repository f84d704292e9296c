//! The permissions that each gRPC request needs on the resources that it names. They match those of the equivalent
//! Kafka request. Permissions on the cluster are in the tables of operations.
//!
//! If one permission is missing, the whole request is denied. There are three exceptions: Metadata checks each topic
//! separately, Produce and ConsumeQueue each request of their streams, and Subscribe each reply.

use raftline_proto::access::Operation::{
    Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write,
};
use raftline_proto::access::Resource;
use raftline_proto::{api as pb, queues};
use raftline_services::admission::permissions::Denial;
use raftline_services::admission::subjects::subject_resource;
use raftline_services::broker::Broker;
use raftline_services::request::RequestContext;
use raftline_shard::controller::group_configs::DEAD_LETTER_TOPIC;

/// A request that names the resources on which it needs permissions.
pub trait RequiresPermissions {
    fn check_permissions(&self, broker: &Broker, context: &RequestContext) -> Result<(), Denial>;
}

/// Implements `RequiresPermissions` from a table with one row per request type. A row lists ACL operations, each
/// followed by the resources on which the client needs that operation.
macro_rules! needs {
    ($package:ident => $($type:ident($request:ident): $($operation:ident $resources:expr),+;)+) => {
        $(impl RequiresPermissions for $package::$type {
            fn check_permissions(&self, broker: &Broker, context: &RequestContext) -> Result<(), Denial> {
                let $request = self;
                $($resources.into_iter().try_for_each(|resource| broker.admission.require(context, $operation, resource))?;)+
                Ok(())
            }
        })+
    };
}

needs! {
    pb =>
    FetchRequest(it): Read [Resource::topic(&it.topic)];
    ListOffsetRequest(it): Describe [Resource::topic(&it.topic)];
    DeleteRecordsRequest(it): Delete [Resource::topic(&it.topic)];
    AlterTopicRequest(it): AlterConfigs [Resource::topic(&it.name)];
    AddPartitionsRequest(it): Alter [Resource::topic(&it.name)];
    DescribeTopicRequest(it): Describe [Resource::topic(&it.name)];
    DescribeConsumerGroupRequest(it): Describe [Resource::group(&it.group)];
    ConsumerGroupHeartbeatRequest(it):
        Read [Resource::group(&it.group)], Describe it.subscribed_topics.iter().map(|name| Resource::topic(name));
    HoldHeartbeatRequest(it): Read [Resource::group(&it.group)];
    CommitOffsetsRequest(it):
        Read [Resource::group(&it.group)], Read it.offsets.iter().map(|offset| Resource::topic(&offset.topic));
    FetchOffsetsRequest(it): Describe [Resource::group(&it.group)], Describe topics(&it.partitions);
    DeleteOffsetsRequest(it): Delete [Resource::group(&it.group)], Read topics(&it.partitions);
    DeleteConsumerGroupRequest(it): Delete [Resource::group(&it.group)];
    InitTransactionsRequest(it): Write [Resource::transactional_id(&it.transactional_id)];
    CommitTransactionOffsetsRequest(it):
        Write [Resource::transactional_id(&it.transactional_id)],
        Read it.commit.iter().map(|commit| Resource::group(&commit.group)),
        Read it.commit.iter().flat_map(|commit| &commit.offsets).map(|offset| Resource::topic(&offset.topic));
    EndTransactionRequest(it): Write [Resource::transactional_id(&it.transactional_id)];
    DescribeTransactionRequest(it): Describe [Resource::transactional_id(&it.transactional_id)];
    AbortTransactionRequest(it): Write [Resource::transactional_id(&it.transactional_id)];
    DescribeProducersRequest(it): Read [Resource::topic(&it.topic)];
    RegisterSchemaRequest(it): Write [subject_resource(&it.subject)], Describe references(it.schema.as_ref());
    CheckSchemaRequest(it): Describe [subject_resource(&it.subject)], Describe references(it.schema.as_ref());
    // A lookup by id is authorised after the schema has been found.
    GetSchemaRequest(it): Describe (it.id == 0).then(|| subject_resource(&it.subject));
    DeleteSchemaRequest(it): Delete [subject_resource(&it.subject)];
    DescribeSubjectRequest(it): DescribeConfigs [subject_resource(&it.subject)];
    AlterSubjectRequest(it): AlterConfigs [subject_resource(&it.subject)];
}

needs! {
    queues =>
    ShareGroupHeartbeatRequest(it):
        Read [Resource::group(&it.group)], Describe it.topics.iter().map(|name| Resource::topic(name));
    DescribeShareGroupRequest(it): Describe [Resource::group(&it.group)];
    ResetShareGroupRequest(it):
        Read [Resource::group(&it.group)], Read it.offsets.iter().map(|start| Resource::topic(&start.topic));
    DeleteShareGroupOffsetsRequest(it):
        Delete [Resource::group(&it.group)], Read it.topics.iter().map(|name| Resource::topic(name));
    DeleteShareGroupRequest(it): Delete [Resource::group(&it.group)];
    DescribeGroupConfigsRequest(it): DescribeConfigs [Resource::group(&it.group)];
    // The broker writes dead letters on behalf of the client that chose their topic.
    AlterGroupConfigsRequest(it):
        AlterConfigs [Resource::group(&it.group)],
        Write it.set.get(DEAD_LETTER_TOPIC.name).map(|name| name.trim()).filter(|name| !name.is_empty()).map(Resource::topic);
}

impl RequiresPermissions for pb::CreateTopicRequest {
    fn check_permissions(&self, broker: &Broker, context: &RequestContext) -> Result<(), Denial> {
        broker.admission.require_create(context, &self.name)
    }
}

impl RequiresPermissions for pb::DeleteTopicRequest {
    fn check_permissions(&self, broker: &Broker, context: &RequestContext) -> Result<(), Denial> {
        broker.admission.require_delete(context, &self.name)
    }
}

impl RequiresPermissions for pb::InitProducerRequest {
    fn check_permissions(&self, broker: &Broker, context: &RequestContext) -> Result<(), Denial> {
        broker.admission.require_producer_id(context)
    }
}

fn topics(named: &[pb::TopicPartitions]) -> impl Iterator<Item = Resource<'_>> {
    named
        .iter()
        .map(|partitions| Resource::topic(&partitions.topic))
}

fn references(schema: Option<&pb::SchemaText>) -> impl Iterator<Item = Resource<'_>> {
    schema
        .into_iter()
        .flat_map(|schema| &schema.references)
        .map(|named| subject_resource(&named.subject))
}
