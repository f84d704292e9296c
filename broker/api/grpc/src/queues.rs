//! The `Queues` service (`queues.proto`). `groups` serves heartbeats and operators, and `stream` serves consumers.

mod groups;
mod stream;

use crate::errors::{self, ErrorReply};
use crate::message_reader::ReaderExtension;
use crate::method_rules::CONSUME_QUEUE;
use crate::middleware::{GatedService, context};
use crate::response_body::reserving_stream;
use crate::service::respond_with_result;
use crate::table_body::account_of;
use crate::{ReplyStream, limits};
use futures_util::FutureExt as _;
use raftline_admin::permissions::RequiresPermissions;
use raftline_proto::api::{AdminReply, Error, ErrorCode};
use raftline_proto::limits::MESSAGE_BYTES_MAX;
use raftline_proto::queues as pb;
use raftline_proto::queues::queues_server::{Queues, QueuesServer};
use raftline_proto::shares::{Code, Failure};
use raftline_services::admission::permissions::RequiredPermission::{self, ByName};
use raftline_services::broker::Broker;
use raftline_services::request::{RequestContext, Work};
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

/// The implementation of the service.
#[derive(Clone)]
pub struct QueueService(Arc<Broker>);

/// Returns the service, behind the checks that every gRPC request passes.
pub(crate) fn service(broker: &Arc<Broker>) -> GatedService<QueuesServer<QueueService>> {
    let server = QueuesServer::new(QueueService(Arc::clone(broker)))
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    GatedService::for_clients(server, broker, &METHODS)
}

impl Queues for QueueService {
    type ConsumeQueueStream = ReplyStream<pb::QueueReply>;

    async fn share_group_heartbeat(
        &self,
        request: Request<pb::ShareGroupHeartbeatRequest>,
    ) -> Result<Response<pb::ShareGroupHeartbeatReply>, Status> {
        let context = self.authorize(&request)?;
        Ok(respond_with_result(
            groups::heartbeat(&self.0, &context, request.into_inner()).await,
        ))
    }

    async fn consume_queue(
        &self,
        request: Request<Streaming<pb::QueueRequest>>,
    ) -> Result<Response<Self::ConsumeQueueStream>, Status> {
        let context = context(&request)?;
        let requests = ReaderExtension::take(&request)?;
        let member_id = request
            .metadata()
            .get(pb::MEMBER_ID_HEADER)
            .and_then(|id| id.to_str().ok());

        let (replies, receiver) = mpsc::channel(limits::QUEUE_REPLIES_QUEUED);
        tokio::spawn(
            stream::serve(
                Arc::clone(&self.0),
                context,
                member_id.unwrap_or_default().to_owned(),
                requests,
                replies,
            )
            .boxed(),
        );
        let unsent: Self::ConsumeQueueStream = Box::pin(tokio_stream::empty());
        Ok(reserving_stream(
            ReceiverStream::new(receiver),
            account_of(&request)?,
            unsent,
        ))
    }

    async fn list_share_groups(
        &self,
        request: Request<pb::ListShareGroupsRequest>,
    ) -> Result<Response<pb::ListShareGroupsReply>, Status> {
        Ok(respond_with_result(
            groups::list(&self.0, &*context(&request)?).await,
        ))
    }

    async fn describe_share_group(
        &self,
        request: Request<pb::DescribeShareGroupRequest>,
    ) -> Result<Response<pb::DescribeShareGroupReply>, Status> {
        let context = self.authorize(&request)?;
        Ok(respond_with_result(
            groups::describe(&self.0, &context, &request.get_ref().group).await,
        ))
    }

    async fn reset_share_group(
        &self,
        request: Request<pb::ResetShareGroupRequest>,
    ) -> Result<Response<AdminReply>, Status> {
        self.authorize(&request)?;
        Ok(done(groups::reset(&self.0, request.into_inner()).await))
    }

    async fn delete_share_group_offsets(
        &self,
        request: Request<pb::DeleteShareGroupOffsetsRequest>,
    ) -> Result<Response<AdminReply>, Status> {
        self.authorize(&request)?;
        Ok(done(
            groups::delete_offsets(&self.0, request.into_inner()).await,
        ))
    }

    async fn delete_share_group(
        &self,
        request: Request<pb::DeleteShareGroupRequest>,
    ) -> Result<Response<AdminReply>, Status> {
        self.authorize(&request)?;
        Ok(done(
            self.0
                .shares
                .delete(&request.get_ref().group)
                .await
                .map_err(share_error),
        ))
    }

    async fn describe_group_configs(
        &self,
        request: Request<pb::DescribeGroupConfigsRequest>,
    ) -> Result<Response<pb::DescribeGroupConfigsReply>, Status> {
        self.authorize(&request)?;
        Ok(Response::new(groups::describe_configs(
            &self.0,
            &request.get_ref().group,
        )))
    }

    async fn alter_group_configs(
        &self,
        request: Request<pb::AlterGroupConfigsRequest>,
    ) -> Result<Response<AdminReply>, Status> {
        let context = self.authorize(&request)?;
        Ok(done(
            groups::alter_configs(&self.0, &context, request.into_inner()).await,
        ))
    }
}

impl QueueService {
    /// Checks the permissions on every resource that the request names, and returns the request's context.
    fn authorize(
        &self,
        request: &Request<impl RequiresPermissions>,
    ) -> Result<Arc<RequestContext>, Status> {
        let context = context(request)?;
        request
            .get_ref()
            .check_permissions(&self.0, &context)
            .map_err(errors::denial_status)?;
        Ok(context)
    }
}

fn done(result: Result<(), Error>) -> Response<AdminReply> {
    respond_with_result(result.map(|()| AdminReply::default()))
}

/// Converts an error of a share coordinator or a queue.
fn share_error(failure: Failure) -> Error {
    let code = match failure.code() {
        Code::UnknownTopicOrPartition | Code::UnknownTopicId => ErrorCode::UnknownTopicOrPartition,
        Code::NotLeaderOrFollower | Code::FencedStateEpoch => ErrorCode::NotLeader,
        // The coordinator may have appended the request's record before it lost its leadership.
        Code::RequestTimedOut | Code::CoordinatorNotAvailable | Code::NotCoordinator => {
            ErrorCode::TimedOut
        }
        Code::CoordinatorLoadInProgress => ErrorCode::Busy,
        Code::InvalidGroupId
        | Code::InvalidRequest
        | Code::UnsupportedVersion
        | Code::Unspecified => ErrorCode::InvalidRequest,
        Code::UnknownMemberId => ErrorCode::UnknownMember,
        Code::FencedMemberEpoch => ErrorCode::FencedMemberEpoch,
        Code::NonEmptyGroup => ErrorCode::GroupNotEmpty,
        Code::GroupIdNotFound => ErrorCode::GroupNotFound,
        Code::GroupMaxSizeReached => ErrorCode::LimitExceeded,
        Code::InvalidRecordState => ErrorCode::RecordNotLocked,
    };

    errors::error(code, failure.message)
}

macro_rules! error_replies {
    ($($reply:ident)+) => {
        $(impl ErrorReply for pb::$reply {
            fn refused(error: Error) -> Self {
                Self { error: Some(error), ..Self::default() }
            }

            fn is_refusal(&self) -> bool {
                self.error.is_some()
            }
        })+
    };
}

error_replies!(ShareGroupHeartbeatReply ListShareGroupsReply DescribeShareGroupReply);

/// The methods, each with its kind of work. Their permissions are in `permissions`.
pub(crate) const METHODS: [(&str, Work, RequiredPermission); 9] = [
    ("ShareGroupHeartbeat", Work::Groups, ByName),
    (CONSUME_QUEUE, Work::Fetch, ByName),
    ("ListShareGroups", Work::Describe, ByName),
    ("DescribeShareGroup", Work::Describe, ByName),
    ("ResetShareGroup", Work::Alter, ByName),
    ("DeleteShareGroupOffsets", Work::Alter, ByName),
    ("DeleteShareGroup", Work::Alter, ByName),
    ("DescribeGroupConfigs", Work::Describe, ByName),
    ("AlterGroupConfigs", Work::Alter, ByName),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn method_table_matches_the_proto_file() {
        let lines = include_str!("../../../../proto/proto/queues.proto").lines();
        let described =
            lines.filter_map(|line| line.trim().strip_prefix("rpc ")?.split('(').next());
        assert!(described.eq(METHODS.iter().map(|(name, ..)| *name)));
    }
}
