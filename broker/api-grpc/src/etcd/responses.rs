//! Runs the work of a streaming call in a task of its own.

use super::call::TableCall;
use crate::ReplyStream;
use crate::limits::STREAM_RESPONSES_QUEUED;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status};

/// The sending side of a response stream.
pub(super) struct Responses<T>(mpsc::Sender<Result<T, Status>>);

impl<T: Send + 'static> Responses<T> {
    /// Starts a task that produces a call's responses. The stream ends when that work does, or when the call's table
    /// or login is no longer usable.
    pub fn stream<F>(
        call: TableCall,
        work: impl FnOnce(Arc<TableCall>, Self) -> F,
    ) -> Response<ReplyStream<T>>
    where
        F: Future<Output = Result<(), Status>> + Send + 'static,
    {
        let call = Arc::new(call);
        let (sender, receiver) = mpsc::channel(STREAM_RESPONSES_QUEUED);
        let work = work(Arc::clone(&call), Self(sender.clone()));
        tokio::spawn(async move {
            let ended = tokio::select! {
                ended = call.while_usable(Box::pin(work)) => ended,
                () = sender.closed() => return,
            };
            if let Err(status) = ended {
                drop(sender.send(Err(status)).await);
            }
        });

        Response::new(Box::pin(ReceiverStream::new(receiver)))
    }

    /// Sends a response, and waits while the client is not reading.
    pub async fn send(&self, response: T) -> Result<(), Status> {
        self.0
            .send(Ok(response))
            .await
            .map_err(|_| Status::cancelled("the client has closed the stream"))
    }
}
