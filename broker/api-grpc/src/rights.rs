//! The permissions that each request needs on the resources it names. They match those of the equivalent Kafka request.
//! Cluster permissions are in the method table in `gated`.
//!
//! A request is denied as a whole. The exceptions are Metadata, Produce and Subscribe, which check each topic, request
//! or reply separately.

use super::Broker;
use raftline_proto::access::Operation::{
    Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write,
};
use raftline_proto::access::Resource;
use raftline_proto::api as pb;
use raftline_services::admission::rights::Denial;
use raftline_services::admission::subjects::of_subject;
use raftline_services::request::RequestContext;

pub(crate) trait NeedsRights {
    fn demand(&self, broker: &Broker, context: &RequestContext) -> Result<(), Denial>;
}

/// Implements `NeedsRights` from one row per request. A row lists operations, each followed by the resources that it is
/// needed on.
macro_rules! needs {
    ($($type:ident($request:ident): $($operation:ident $resources:expr),+;)+) => {
        $(impl NeedsRights for pb::$type {
            fn demand(&self, broker: &Broker, context: &RequestContext) -> Result<(), Denial> {
                let $request = self;
                $($resources.into_iter().try_for_each(|resource| broker.admission.demand(context, $operation, resource))?;)+
                Ok(())
            }
        })+
    };
}

needs! {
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
    RegisterSchemaRequest(it): Write [of_subject(&it.subject)], Describe references(it.schema.as_ref());
    CheckSchemaRequest(it): Describe [of_subject(&it.subject)], Describe references(it.schema.as_ref());
    // A lookup by id is authorised after the schema has been found.
    GetSchemaRequest(it): Describe (it.id == 0).then(|| of_subject(&it.subject));
    DeleteSchemaRequest(it): Delete [of_subject(&it.subject)];
    DescribeSubjectRequest(it): DescribeConfigs [of_subject(&it.subject)];
    AlterSubjectRequest(it): AlterConfigs [of_subject(&it.subject)];
}

impl NeedsRights for pb::CreateTopicRequest {
    fn demand(&self, broker: &Broker, context: &RequestContext) -> Result<(), Denial> {
        broker.admission.demand_creation(context, &self.name)
    }
}

impl NeedsRights for pb::DeleteTopicRequest {
    fn demand(&self, broker: &Broker, context: &RequestContext) -> Result<(), Denial> {
        broker.admission.demand_deletion(context, &self.name)
    }
}

impl NeedsRights for pb::InitProducerRequest {
    fn demand(&self, broker: &Broker, context: &RequestContext) -> Result<(), Denial> {
        broker.admission.demand_producer_id(context)
    }
}

fn topics(named: &[pb::TopicPartitions]) -> impl Iterator<Item = Resource<'_>> {
    named.iter().map(|partitions| Resource::topic(&partitions.topic))
}

fn references(schema: Option<&pb::SchemaText>) -> impl Iterator<Item = Resource<'_>> {
    schema.into_iter().flat_map(|schema| &schema.references).map(|named| of_subject(&named.subject))
}
