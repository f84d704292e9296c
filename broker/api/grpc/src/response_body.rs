//! Ties the frames of every gRPC response to the budget for responses, until the transport has written them.

use crate::fetch_body::{OwnBody, with_own_body};
use crate::limits::REPLY_CHUNK_BYTES;
use crate::message_reader::PREFIX_BYTES;
use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use prost::Message;
use raftline_services::admission::response_memory::{ResponseAccount, ResponseMemory};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tonic::body::Body;
use tonic::codegen::http;
use tonic::{Response, Status};

/// A response extension that says that the body's frames already hold their memory.
#[derive(Clone, Copy)]
pub(crate) struct ReservedFrames;

/// A body whose data frames hold response memory.
struct MeteredBody {
    body: Body,
    /// A frame that was taken from `body` early, and holds its memory already.
    first: Option<Result<Frame<Bytes>, Status>>,
    account: Arc<ResponseAccount>,
    /// The most bytes of one frame that are on the heap.
    heap_bytes_max: usize,
}

/// Counts each frame of a response as it is produced. The stream fails if a large frame would overdraw the budget too far.
pub(crate) fn metered(
    response: http::Response<Body>,
    account: &Arc<ResponseAccount>,
) -> http::Response<Body> {
    let extensions = response.extensions();
    if extensions.get::<ReservedFrames>().is_some() {
        return with_own_body(response);
    }

    // The larger frames of a fetch are batches, which the storage layer counts or maps from files. A table
    // reserves its messages itself, and only its copy of the current frame is added here.
    let heap_bytes_max = extensions
        .get::<OwnBody>()
        .map_or(usize::MAX, |_| REPLY_CHUNK_BYTES);
    with_own_body(response).map(|body| {
        Body::new(MeteredBody {
            body,
            first: None,
            account: Arc::clone(account),
            heap_bytes_max,
        })
    })
}

/// Ties a unary response to `memory`, without overdrawing the budget.
///
/// # Errors
/// Drops the response and returns its size, if `memory` cannot grow to that size without a wait.
pub(crate) async fn reserved(
    mut response: http::Response<Body>,
    account: &Arc<ResponseAccount>,
    mut memory: ResponseMemory,
) -> Result<http::Response<Body>, usize> {
    if response.extensions().get::<OwnBody>().is_some() {
        return Ok(metered(response, account));
    }

    let mut first = response.body_mut().frame().await;
    if let Some(Ok(frame)) = &mut first
        && let Some(encoded) = frame.data_mut()
    {
        if !memory.try_grow_to(encoded.len()) {
            return Err(encoded.len());
        }
        *encoded = memory.attach(std::mem::take(encoded));
    }

    Ok(response.map(|body| {
        Body::new(MeteredBody {
            body,
            first,
            account: Arc::clone(account),
            heap_bytes_max: usize::MAX,
        })
    }))
}

/// Builds a streaming response that waits for each message's memory before it encodes the message. Unlike tonic's
/// encoder, it keeps no buffer between messages. `unsent` is the placeholder that tonic's signature requires.
pub(crate) fn reserving_stream<M: Message + 'static, T>(
    messages: impl Stream<Item = Result<M, Status>> + Send + Unpin + 'static,
    account: Arc<ResponseAccount>,
    unsent: T,
) -> Response<T> {
    let frames = stream::unfold(Some((messages, account)), |open| async move {
        let (mut messages, account) = open?;
        match messages.next().await.unwrap_or_else(|| Err(Status::ok(""))) {
            Ok(message) => Some((encode(message, &account).await, Some((messages, account)))),
            Err(status) => Some((trailers(&status), None)),
        }
    });

    let mut response = Response::new(unsent);
    response
        .extensions_mut()
        .insert(OwnBody::new(Body::new(StreamBody::new(frames))));
    response.extensions_mut().insert(ReservedFrames);
    response
}

async fn encode(
    message: impl Message,
    account: &Arc<ResponseAccount>,
) -> Result<Frame<Bytes>, Status> {
    let length = message.encoded_len();
    let memory = account
        .reserve(PREFIX_BYTES + length)
        .await
        .map_err(unavailable)?;

    let mut encoded = Vec::with_capacity(PREFIX_BYTES + length);
    encoded.push(0);
    encoded.extend(
        u32::try_from(length)
            .expect("a reply is some MiB at most")
            .to_be_bytes(),
    );
    message.encode(&mut encoded).expect("a vector grows");
    Ok(Frame::data(memory.attach(encoded.into())))
}

fn trailers(status: &Status) -> Result<Frame<Bytes>, Status> {
    let mut trailers = http::HeaderMap::new();
    status.add_header(&mut trailers)?;
    Ok(Frame::trailers(trailers))
}

/// Converts a lack of response memory to a status after which clients retry.
pub(crate) fn unavailable(cause: impl std::error::Error) -> Status {
    Status::unavailable(cause.to_string())
}

impl hyper::body::Body for MeteredBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.first.is_some() {
            return Poll::Ready(self.first.take());
        }

        let mut next = ready!(Pin::new(&mut self.body).poll_frame(context));
        if let Some(Ok(frame)) = &mut next
            && let Some(encoded) = frame.data_mut()
        {
            let mut memory = self.account.empty();
            if let Err(exhausted) = memory.try_overdraw(encoded.len().min(self.heap_bytes_max)) {
                self.body = Body::empty();
                return Poll::Ready(Some(trailers(&unavailable(exhausted))));
            }
            *encoded = memory.attach_unchanged(std::mem::take(encoded));
        }

        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        self.first.is_none() && self.body.is_end_stream()
    }
}
