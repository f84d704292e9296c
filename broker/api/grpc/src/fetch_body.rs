//! The response body for fetch replies, which is encoded only as fast as the socket accepts it.
//!
//! tonic's own body copies a whole reply into a buffer that the stream never frees, and hyper queues another 400 KiB
//! per stream. With one stream per partition, that would exhaust the broker's memory. This module's body has one chunk
//! in flight per stream, and does not copy large batches.

use crate::limits::{REPLY_CHUNK_BYTES, REPLY_SLICE_BYTES_MIN};
use bytes::Bytes;
use hyper::body::Frame;
use parking_lot::Mutex;
use prost::Message;
use raftline_proto::api::FetchReply;
use raftline_storage::pages_lost;
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::sync::{mpsc, oneshot};
use tonic::body::Body;
use tonic::codegen::http;
use tonic::{Response, Status};

/// One [`FetchReply`], encoded as a gRPC message and held as a list of byte buffers.
#[derive(Default)]
pub(crate) struct ReplyPieces(VecDeque<Bytes>);

impl ReplyPieces {
    /// Encodes `fields`, with `batches` as the contents of its `batches` field.
    pub(crate) fn new(fields: &FetchReply, batches: Vec<Bytes>) -> Self {
        let bytes = batches.iter().map(Bytes::len).sum::<usize>();
        let mut head = vec![0; PREFIX_BYTES];
        head.extend(fields.encode_to_vec());
        // Protobuf allows fields in any order.
        head.push(BATCHES_KEY);
        prost::encode_length_delimiter(bytes, &mut head).expect("a vector grows");
        let length =
            u32::try_from(head.len() - PREFIX_BYTES + bytes).expect("a fetch is some MiB at most");
        head[1..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
        Self([head.into()].into_iter().chain(batches).collect())
    }

    /// Returns the next chunk of the HTTP body. A large buffer is returned without copying. Small buffers are copied
    /// together, because each chunk costs one socket write.
    fn next_chunk(&mut self) -> Option<Bytes> {
        if self.0.front()?.len() >= REPLY_SLICE_BYTES_MIN {
            return self.0.pop_front();
        }

        let mut count = 0;
        let mut bytes = 0;
        for piece in self
            .0
            .iter()
            .take_while(|piece| piece.len() < REPLY_SLICE_BYTES_MIN)
        {
            if bytes + piece.len() > REPLY_CHUNK_BYTES {
                break;
            }
            count += 1;
            bytes += piece.len();
        }

        let mut chunk = Vec::with_capacity(bytes);
        for piece in self.0.drain(..count) {
            chunk.extend_from_slice(&piece);
        }
        Some(chunk.into())
    }
}

/// Replaces a response's body with the fetch body that [`FetchBody::respond`] stored in its extensions. Other responses
/// are returned unchanged.
pub(crate) fn with_own_body(mut response: http::Response<Body>) -> http::Response<Body> {
    if let Some(OwnBody(body)) = response.extensions_mut().remove() {
        *response.body_mut() = std::mem::take(&mut body.lock());
    }
    response
}

/// The response extension that carries a fetch body. It uses `Arc<Mutex<_>>` only because extensions must be `Clone`
/// and `Sync`.
#[derive(Clone)]
pub(crate) struct OwnBody(pub Arc<Mutex<Body>>);

impl OwnBody {
    pub(crate) fn new(body: Body) -> Self {
        Self(Arc::new(Mutex::new(body)))
    }
}

/// An HTTP body that streams fetch replies. It ends when its sender is dropped.
pub(crate) struct FetchBody {
    /// The replies that are still to be sent. `None` once the gRPC trailers have been sent.
    replies: Option<mpsc::Receiver<ReplyPieces>>,
    reply: ReplyPieces,
    /// A channel that closes when the HTTP/2 transport has finished with the previous body chunk. The next chunk is
    /// produced only then.
    written: Option<oneshot::Receiver<()>>,
    /// The value of [`pages_lost`] before any records were read for this body. That counter grows when a memory-mapped
    /// log page becomes unreadable and is replaced by zeros, so a higher value means that queued records may be
    /// corrupt.
    lost_before: u64,
}

impl FetchBody {
    /// Creates a body and its sender. One reply can be queued behind the reply that is being written.
    pub(crate) fn channel() -> (mpsc::Sender<ReplyPieces>, Self) {
        let (sender, replies) = mpsc::channel(1);
        let reply = ReplyPieces::default();
        (
            sender,
            Self {
                replies: Some(replies),
                reply,
                written: None,
                lost_before: pages_lost(),
            },
        )
    }

    /// Builds the response with which a gRPC handler sends this body. `unsent` is a placeholder for the message or
    /// stream that tonic's generated signature requires; it is discarded.
    pub(crate) fn respond<T>(self, unsent: T) -> Response<T> {
        let mut response = Response::new(unsent);
        response
            .extensions_mut()
            .insert(OwnBody::new(Body::new(self)));
        response
    }
}

impl hyper::body::Body for FetchBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Some(written) = &mut self.written {
            let _closed = ready!(Pin::new(written).poll(context));
            self.written = None;
        }

        loop {
            if let Some(bytes) = self.reply.next_chunk() {
                // Checked after the copy, because the copy itself may have read zeros from a lost page.
                if pages_lost() != self.lost_before {
                    let why = "the fetch failed because part of a log file became unreadable before the \
                         response was sent: try again";
                    return Poll::Ready(Some(Err(Status::unavailable(why))));
                }

                let (_unwritten, written) = oneshot::channel();
                self.written = Some(written);
                return Poll::Ready(Some(Ok(Frame::data(Bytes::from_owner(ReplyChunk {
                    bytes,
                    _unwritten,
                })))));
            }

            // Frees the previous reply's list, so that an idle stream does not keep its capacity.
            self.reply = ReplyPieces::default();
            let Some(replies) = &mut self.replies else {
                return Poll::Ready(None);
            };
            let Some(reply) = ready!(replies.poll_recv(context)) else {
                break;
            };
            self.reply = reply;
        }

        self.replies = None;
        let mut trailers = http::HeaderMap::new();
        Poll::Ready(Some(
            Status::ok("")
                .add_header(&mut trailers)
                .map(|()| Frame::trailers(trailers)),
        ))
    }
}

struct ReplyChunk {
    bytes: Bytes,
    _unwritten: oneshot::Sender<()>,
}

impl AsRef<[u8]> for ReplyChunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The prefix of each gRPC message: a zero byte for "not compressed", then the length.
const PREFIX_BYTES: usize = 5;

/// The Protobuf key of `batches`: field 1, length-delimited.
const BATCHES_KEY: u8 = 1 << 3 | 2;

const _: () = assert!(REPLY_SLICE_BYTES_MIN <= REPLY_CHUNK_BYTES);

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::body::Body as _;
    use std::task::Waker;

    fn poll(body: &mut Body) -> Poll<Option<Frame<Bytes>>> {
        Pin::new(body)
            .poll_frame(&mut Context::from_waker(Waker::noop()))
            .map(|it| it.map(Result::unwrap))
    }

    #[test]
    fn body_fails_once_a_mapped_page_was_lost() {
        let (sender, mut body) = FetchBody::channel();
        sender
            .try_send(ReplyPieces::new(
                &FetchReply::default(),
                vec![vec![0; 70].into()],
            ))
            .unwrap();
        body.lost_before = body.lost_before.wrapping_sub(1);
        let polled = Pin::new(&mut body).poll_frame(&mut Context::from_waker(Waker::noop()));
        assert!(matches!(polled, Poll::Ready(Some(Err(_)))));
    }

    #[test]
    fn stream_has_one_chunk_in_flight_and_copies_are_small() {
        let large = REPLY_SLICE_BYTES_MIN;
        let fields = FetchReply {
            from_offset: 7,
            ..FetchReply::default()
        };

        for sizes in [
            &[][..],
            &[70],
            &[3000; 200],
            &[1 << 20, 70, large - 1, large, large - 1, large - 1],
        ] {
            let batches: Vec<Bytes> = sizes
                .iter()
                .zip(0..)
                .map(|(&size, nth)| vec![nth; size].into())
                .collect();
            let (sender, body) = FetchBody::channel();
            sender
                .try_send(ReplyPieces::new(&fields, batches.clone()))
                .unwrap();
            drop(sender);

            let mut response = http::Response::new(Body::empty());
            *response.extensions_mut() = body.respond(()).into_parts().2;
            let mut body = with_own_body(response).into_body();
            let mut sent = Vec::new();
            let trailers = loop {
                let Poll::Ready(Some(frame)) = poll(&mut body) else {
                    panic!("no trailers: {sizes:?}")
                };
                let Some(chunk) = frame.data_ref() else {
                    break frame.into_trailers().unwrap();
                };

                let is_copy = batches.iter().all(|batch| batch.as_ptr() != chunk.as_ptr());
                assert!(
                    !is_copy || chunk.len() <= REPLY_CHUNK_BYTES,
                    "{} are copied",
                    chunk.len()
                );
                assert!(
                    poll(&mut body).is_pending(),
                    "a chunk before the last one is written"
                );

                sent.extend_from_slice(chunk);
            };

            assert_eq!(trailers["grpc-status"], "0");
            assert!(matches!(poll(&mut body), Poll::Ready(None)));

            let (prefix, message) = sent.split_at(PREFIX_BYTES);
            assert_eq!(prefix, &(message.len() as u64).to_be_bytes()[3..]);

            let whole = FetchReply {
                batches: batches.concat().into(),
                ..fields.clone()
            };
            assert!(FetchReply::decode(message).unwrap() == whole, "{sizes:?}");
        }
    }
}
