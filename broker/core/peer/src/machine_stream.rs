//! One gRPC stream that carries all requests for another broker's state machines. Requests that are ready together
//! share a message. Each has an id, so that a reply can never reach another request, and none is ever sent twice.

use crate::limits::{MACHINE_BATCH_BYTES, MACHINE_CALLS_QUEUED_MAX, MACHINE_REPLY_BYTES_MAX};
use bytes::Bytes;
use parking_lot::Mutex;
use raftline_proto::ids::GroupId;
use raftline_proto::peer::MachineCalls;
use raftline_proto::peer::forwarding_client::ForwardingClient;
use raftline_proto::peer::machine_calls::Call;
use raftline_proto::peer::machine_replies::Reply;
use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::Stream;
use tonic::Status;
use tonic::transport::Channel;

/// A handle to an open stream.
#[derive(Clone)]
pub struct MachineStream(Arc<SharedStream>);

/// The encoding and receiver of a request. Its number is sent to other brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallKind(u32);

impl CallKind {
    pub const TABLE: Self = Self(0);
    /// See [`crate::transaction_calls`].
    pub const TRANSACTION: Self = Self(1);
    pub const REDIS: Self = Self(2);
    pub const SHARE: Self = Self(3);
    pub const APPLICATION: Self = Self(4);
    /// A command to the controller, from feature level 18. See [`crate::controller_requests::encode_call`].
    pub const CONTROLLER: Self = Self(5);

    /// Returns the kind of a received call.
    pub const fn of(call: &Call) -> Self {
        Self(call.kind)
    }
}

/// The reason why a state machine gave no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unanswered {
    /// The request did not reach a state machine, so it can be sent again.
    NotDelivered,
    /// The request may have been executed.
    OutcomeUnknown,
}

type ReplySender = oneshot::Sender<Option<Bytes>>;

struct SharedStream {
    queue: mpsc::Sender<(Call, ReplySender)>,
    /// `None` once the stream has ended.
    state: Mutex<Option<OpenStream>>,
}

struct OpenStream {
    queued: mpsc::Receiver<(Call, ReplySender)>,
    /// The requests that were sent, by id.
    sent: HashMap<u64, ReplySender>,
    last_id: u64,
}

impl MachineStream {
    fn new() -> Self {
        let (queue, queued) = mpsc::channel(MACHINE_CALLS_QUEUED_MAX);
        let state = Mutex::new(Some(OpenStream {
            queued,
            sent: HashMap::new(),
            last_id: 0,
        }));
        Self(Arc::new(SharedStream { queue, state }))
    }

    pub fn is_closed(&self) -> bool {
        self.0.queue.is_closed()
    }

    /// Sends a request to the state machine of `group`, and returns its answer.
    ///
    /// # Errors
    /// [`Unanswered`] says whether the request may have been executed.
    pub async fn ask(
        &self,
        group: GroupId,
        (kind, request): (CallKind, Bytes),
    ) -> Result<Bytes, Unanswered> {
        let (sender, reply) = oneshot::channel();
        let call = Call {
            id: 0,
            group: group.0,
            request,
            kind: kind.0,
        };

        self.0
            .queue
            .try_send((call, sender))
            .or(Err(Unanswered::NotDelivered))?;

        reply
            .await
            .or(Err(Unanswered::OutcomeUnknown))?
            .ok_or(Unanswered::NotDelivered)
    }
}

/// Opens the stream, and returns it with the future that receives its replies. Dropping that future ends the stream.
pub(crate) async fn open(
    client: ForwardingClient<Channel>,
    cluster_name: String,
) -> Result<(MachineStream, impl Future<Output = ()>), Status> {
    let stream = MachineStream::new();
    let closer = Closer(stream.clone());
    let calls = CallBatches {
        stream: stream.clone(),
        cluster_name,
    };

    let mut client = client.max_decoding_message_size(MACHINE_REPLY_BYTES_MAX);
    let mut replies = client.ask_machines(calls).await?.into_inner();
    let receiving = async move {
        while let Ok(Some(batch)) = replies.message().await {
            closer.deliver(batch.replies);
        }
    };
    Ok((stream, receiving))
}

/// The receiving side of a stream. Dropping it ends the stream, and fails the waiting requests.
struct Closer(MachineStream);

impl Closer {
    fn deliver(&self, replies: Vec<Reply>) {
        let mut state = self.0.0.state.lock();
        for Reply { id, answer } in replies {
            if let Some(sender) = state.as_mut().and_then(|open| open.sent.remove(&id)) {
                drop(sender.send(answer));
            }
        }
    }
}

impl Drop for Closer {
    fn drop(&mut self) {
        let Some(mut open) = self.0.0.state.lock().take() else {
            return;
        };
        open.queued.close();
        while let Ok((_, unsent)) = open.queued.try_recv() {
            drop(unsent.send(None));
        }
    }
}

/// The request body of the stream.
struct CallBatches {
    stream: MachineStream,
    cluster_name: String,
}

impl Stream for CallBatches {
    type Item = MachineCalls;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<MachineCalls>> {
        let mut state = self.stream.0.state.lock();
        let Some(open) = state.as_mut() else {
            return Poll::Ready(None);
        };

        let mut calls = Vec::new();
        let mut bytes = 0;
        while bytes < MACHINE_BATCH_BYTES
            && let Poll::Ready(Some((call, sender))) = open.queued.poll_recv(context)
        {
            // The caller may have stopped waiting.
            if !sender.is_closed() {
                open.last_id += 1;
                open.sent.insert(open.last_id, sender);
                bytes += call.request.len();
                calls.push(Call {
                    id: open.last_id,
                    ..call
                });
            }
        }

        match calls.is_empty() {
            true => Poll::Pending,
            false => Poll::Ready(Some(MachineCalls {
                cluster_name: self.cluster_name.clone(),
                calls,
            })),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::Waker;

    fn poll<F: Future>(future: &mut Pin<Box<F>>) -> Poll<F::Output> {
        future
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()))
    }

    /// Returns the ids of the calls that the stream sends next.
    fn send(stream: &MachineStream) -> Vec<u64> {
        let mut batches = CallBatches {
            stream: stream.clone(),
            cluster_name: String::new(),
        };
        match Pin::new(&mut batches).poll_next(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(Some(batch)) => batch.calls.iter().map(|call| call.id).collect(),
            Poll::Ready(None) | Poll::Pending => Vec::new(),
        }
    }

    #[test]
    fn a_late_reply_reaches_no_other_request() {
        let stream = MachineStream::new();
        let closer = Closer(stream.clone());
        let ask = || Box::pin(stream.ask(GroupId(1), (CallKind::TABLE, Bytes::new())));
        let mut timed_out = ask();
        assert!(poll(&mut timed_out).is_pending());
        assert_eq!(send(&stream), [1]);

        drop(timed_out);
        let mut next = ask();
        assert!(poll(&mut next).is_pending());
        assert_eq!(send(&stream), [2], "the first request is not sent again");

        closer.deliver(vec![Reply {
            id: 1,
            answer: Some("late".into()),
        }]);
        assert!(poll(&mut next).is_pending());

        closer.deliver(vec![Reply {
            id: 2,
            answer: Some("own".into()),
        }]);
        assert_eq!(poll(&mut next), Poll::Ready(Ok("own".into())));
    }

    #[test]
    fn only_an_unsent_request_may_be_repeated_after_the_stream_breaks() {
        let stream = MachineStream::new();
        let ask = || Box::pin(stream.ask(GroupId(1), (CallKind::TABLE, Bytes::new())));
        let mut sent = ask();
        let mut unsent = ask();
        assert!(poll(&mut sent).is_pending());
        assert_eq!(send(&stream), [1]);
        assert!(poll(&mut unsent).is_pending());

        drop(Closer(stream.clone()));
        assert_eq!(
            poll(&mut sent),
            Poll::Ready(Err(Unanswered::OutcomeUnknown))
        );
        assert_eq!(
            poll(&mut unsent),
            Poll::Ready(Err(Unanswered::NotDelivered))
        );
        assert!(stream.is_closed());
    }
}
