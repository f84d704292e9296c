//! Runs the work of a streaming call in a task of its own.

use super::call::TableCall;
use super::pages;
use crate::ReplyStream;
use crate::table_body::MessageSender;
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use prost::Message;
use raftline_services::tables::pages::PageReader;
use std::marker::PhantomData;
use std::sync::Arc;
use tonic::{Response, Status};

/// The sending side of a response stream.
pub(super) struct Responses<T> {
    call: Arc<TableCall>,
    sender: MessageSender,
    message: PhantomData<fn(T)>,
}

impl<T: Message + 'static> Responses<T> {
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
        let (sender, response) =
            MessageSender::open::<ReplyStream<T>>(Box::pin(tokio_stream::empty()));
        let responses = Self {
            call: Arc::clone(&call),
            sender: sender.clone(),
            message: PhantomData,
        };

        let work = work(Arc::clone(&call), responses).boxed();
        spawn_work(call, sender, work);

        response
    }

    /// Sends a small response, and waits while the client is not reading.
    pub async fn send(&self, response: T) -> Result<(), Status> {
        self.send_with(response, Bytes::new()).await
    }

    /// Sends a small response together with further fields from [`TableCall::encode`].
    pub async fn send_with(&self, response: T, fields: Bytes) -> Result<(), Status> {
        let head = self.call.encode(response, self.call.account.empty());
        self.sender.send(vec![head, fields]).await
    }

    /// Sends a small response together with the fields in all of a reader's pages.
    pub async fn send_paged(&self, response: T, reader: PageReader) -> Result<(), Status> {
        let head = self.call.encode(response, self.call.account.empty());
        pages::send_message(&self.call, &self.sender, head, reader).await
    }

    /// Waits until the earlier responses are on their way. Call it before building a large response.
    pub async fn drained(&self) {
        self.sender.drained().await;
    }
}

/// Runs a stream's work until it ends or the client closes the stream. It is compiled once for all streams.
fn spawn_work(
    call: Arc<TableCall>,
    sender: MessageSender,
    work: BoxFuture<'static, Result<(), Status>>,
) {
    tokio::spawn(
        async move {
            let ended = tokio::select! {
                ended = call.while_usable(work) => ended,
                () = sender.closed() => return,
            };
            if let Err(status) = ended {
                sender.fail(status);
            }
        }
        .boxed(),
    );
}
