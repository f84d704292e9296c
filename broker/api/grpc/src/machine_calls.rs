//! Serves the stream on which another broker forwards requests to this broker's state machines.

use crate::ReplyStream;
use futures_util::stream::{FuturesUnordered, poll_fn};
use futures_util::{FutureExt, StreamExt};
use raftline_peer::limits::MACHINE_BATCH_BYTES;
use raftline_peer::machine_stream::CallKind;
use raftline_proto::ids::GroupId;
use raftline_proto::peer::machine_replies::Reply;
use raftline_proto::peer::{MachineCalls, MachineReplies};
use raftline_services::broker::Broker;
use std::sync::Arc;
use std::task::Poll;
use tonic::{Status, Streaming};

/// Returns the replies to `calls`, batched as they become ready. The stream ends with the calls, or when the broker
/// stops.
pub(crate) fn replies(
    broker: Arc<Broker>,
    mut calls: Streaming<MachineCalls>,
) -> ReplyStream<MachineReplies> {
    let stopped = broker.stop.clone().cancelled_owned();
    let mut pending = FuturesUnordered::new();
    let batches = poll_fn(move |context| {
        while let Poll::Ready(batch) = calls.poll_next_unpin(context) {
            let Some(Ok(batch)) = batch else {
                return Poll::Ready(None);
            };
            if let Err(why) = broker.identity.check_cluster(&batch.cluster_name) {
                return Poll::Ready(Some(Err(Status::failed_precondition(why.to_string()))));
            }

            for call in batch.calls {
                let id = call.id;
                let answering = broker.machines.answer_forwarded(
                    CallKind::of(&call),
                    GroupId(call.group),
                    call.request,
                );
                pending.push(answering.map(move |answer| Reply { id, answer }));
            }
        }

        let mut replies = Vec::new();
        let mut bytes = 0;
        while bytes < MACHINE_BATCH_BYTES
            && let Poll::Ready(Some(reply)) = pending.poll_next_unpin(context)
        {
            bytes += reply.answer.as_ref().map_or(0, bytes::Bytes::len);
            replies.push(reply);
        }

        if replies.is_empty() {
            Poll::Pending
        } else {
            Poll::Ready(Some(Ok(MachineReplies { replies })))
        }
    });

    Box::pin(batches.take_until(stopped))
}
