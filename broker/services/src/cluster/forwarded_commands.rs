//! Forwards the commands that come in long lists to the controller. They share the messages of one stream, so they
//! reach the controller together, and commit with one fsync and one round trip. Separate gRPC calls would wait for the
//! connection's limit on streams.

use super::{Cluster, Refused};
use crate::limits::{FORWARD_TIMEOUT, STREAMED_COMMANDS_LEVEL};
use bytes::Bytes;
use raftline_peer::controller_requests::{decode_answer, decode_call, encode_answer, encode_call};
use raftline_peer::machine_stream::{CallKind, Unanswered};
use raftline_proto::ids::{GroupId, NodeId};
use raftline_shard::types::{ControllerCommand, ControllerError, ControllerReply};
use std::sync::Arc;

impl Cluster {
    /// Returns whether the command is forwarded on the stream.
    pub(super) fn is_streamed(&self, command: &ControllerCommand) -> bool {
        let comes_in_lists = matches!(
            command,
            ControllerCommand::CreateTopic { .. }
                | ControllerCommand::DeleteTopic { .. }
                | ControllerCommand::AlterTopic { .. }
                | ControllerCommand::AddPartitions { .. }
                | ControllerCommand::PlacePartition { .. }
                | ControllerCommand::AlterGroup { .. }
                | ControllerCommand::ChangeAccess(_)
        );

        comes_in_lists && self.view.image().feature_level >= STREAMED_COMMANDS_LEVEL
    }

    pub(super) async fn stream_command(
        &self,
        controller: NodeId,
        command: ControllerCommand,
    ) -> Result<ControllerReply, Refused> {
        let call = (CallKind::CONTROLLER, encode_call(command));
        let forwarding = self.router.forward(controller, GroupId::METADATA, call);

        let decided = match tokio::time::timeout(FORWARD_TIMEOUT, forwarding).await {
            Ok(Ok(answer)) => decode_answer(answer),
            Ok(Err(Unanswered::NotDelivered)) => {
                return Err(ControllerError::NotLeader { leader: None }.into());
            }
            Ok(Err(Unanswered::OutcomeUnknown)) | Err(_) => None,
        };
        decided.unwrap_or_else(|| Err(ControllerError::OutcomeUnknown.into()))
    }

    pub(super) async fn answer_forwarded(
        self: Arc<Self>,
        _: GroupId,
        call: Bytes,
    ) -> Option<Bytes> {
        let command = decode_call(call)?;
        Some(encode_answer(self.local_controller.execute(command).await))
    }
}
