//! The `Queues` service (`queues.proto`). `groups` serves heartbeats and operators, and `stream` serves consumers.

mod groups;
mod stream;

use crate::message_reader::ReaderExtension;
use crate::method_rules::CONSUME_QUEUE;
use crate::middleware::{Method, context};
use crate::response_body::reserving_stream;
use crate::table_body::account_of;
use crate::{ReplyStream, limits};
use futures_util::FutureExt as _;
use raftline_admin::api_errors::groups::share_error;
use raftline_services::admission::permissions::RequiredPermission::ByName;
use raftline_services::broker::Broker;
use raftline_services::request::Work;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

/// The messages of the service, which borrows one reply from `api.proto`.
mod pb {
    pub(super) use raftline_proto::api::AdminReply;
    pub(super) use raftline_proto::queues::*;
}

raftline_admin::operations! {
    service pb::queues_server::SERVICE_NAME;

    ShareGroupHeartbeat(ShareGroupHeartbeatRequest) -> ShareGroupHeartbeatReply:
        Groups, ByName, AnyBroker, groups::heartbeat;
    ListShareGroups(ListShareGroupsRequest) -> ListShareGroupsReply: Describe, InFunction, AnyBroker, groups::list;
    DescribeShareGroup(DescribeShareGroupRequest) -> DescribeShareGroupReply:
        Describe, ByName, AnyBroker, groups::describe;
    ResetShareGroup(ResetShareGroupRequest) -> AdminReply: Alter, ByName, AnyBroker, groups::reset;
    DeleteShareGroupOffsets(DeleteShareGroupOffsetsRequest) -> AdminReply:
        Alter, ByName, AnyBroker, groups::delete_offsets;
    DeleteShareGroup(DeleteShareGroupRequest) -> AdminReply: Alter, ByName, AnyBroker, groups::delete;
    DescribeGroupConfigs(DescribeGroupConfigsRequest) -> DescribeGroupConfigsReply:
        Describe, ByName, AnyBroker, groups::describe_configs;
    AlterGroupConfigs(AlterGroupConfigsRequest) -> AdminReply: Alter, ByName, AnyBroker, groups::alter_configs;
}

/// The method that a row cannot describe, because it streams.
pub(crate) const METHODS: [Method; 1] = [(CONSUME_QUEUE, Work::Fetch, ByName)];

/// Opens a `ConsumeQueue` stream.
pub(crate) async fn consume(
    broker: Arc<Broker>,
    request: Request<Streaming<pb::QueueRequest>>,
) -> Result<Response<ReplyStream<pb::QueueReply>>, Status> {
    let context = context(&request)?;
    let requests = ReaderExtension::take(&request)?;
    let member_id = request.metadata().get(pb::MEMBER_ID_HEADER);
    let member_id = member_id.and_then(|id| id.to_str().ok());
    let member_id = member_id.unwrap_or_default().to_owned();

    let (replies, receiver) = mpsc::channel(limits::QUEUE_REPLIES_QUEUED);
    tokio::spawn(stream::serve(broker, context, member_id, requests, replies).boxed());

    let unsent: ReplyStream<pb::QueueReply> = Box::pin(tokio_stream::empty());
    Ok(reserving_stream(
        ReceiverStream::new(receiver),
        account_of(&request)?,
        unsent,
    ))
}
