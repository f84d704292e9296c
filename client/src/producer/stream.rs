//! The task that runs one produce stream to a broker, and turns its responses into events for the sender.

use super::lane::StreamId;
use super::sender::Event;
use crate::connection::{BROKER_DISCONNECTED, Stub, describe_status};
use raftline_proto::api::ProduceRequest;
use raftline_proto::ids::NodeId;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;

/// Opens a produce stream and reads responses until it ends. The sender task submits requests only after
/// [`Event::StreamUp`]. If the stream never opens, it is therefore certain that the broker received no batch.
///
/// The request channel is unbounded, because the producer's limit on in-flight bytes already bounds its contents.
pub(crate) async fn run(
    mut stub: Stub,
    node: NodeId,
    id: StreamId,
    requests: mpsc::UnboundedReceiver<ProduceRequest>,
    events: mpsc::UnboundedSender<Event>,
) {
    let reason = match stub.produce(UnboundedReceiverStream::new(requests)).await {
        Err(status) => describe_status(&status),
        Ok(response) => {
            // The sender task may have ended already.
            let _ = events.send(Event::StreamUp { node, id });
            let mut replies = response.into_inner();
            loop {
                match replies.message().await {
                    Ok(Some(reply)) => {
                        if events.send(Event::Reply(reply)).is_err() {
                            return;
                        }
                    }
                    Ok(None) => break BROKER_DISCONNECTED.to_owned(),
                    Err(status) => break describe_status(&status),
                }
            }
        }
    };
    let _ = events.send(Event::StreamDown { node, id, reason });
}
