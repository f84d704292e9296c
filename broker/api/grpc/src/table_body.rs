//! The response body for the messages of tables, whose large parts several clients share.
//!
//! tonic's own body would copy each message into a buffer that its stream never frees.

use crate::fetch_body::OwnBody;
use crate::limits::{STREAM_QUEUED_BYTES, TABLE_CHUNK_BYTES};
use bytes::Bytes;
use futures_util::stream::unfold;
use http_body_util::StreamBody;
use hyper::body::Frame;
use parking_lot::Mutex;
use raftline_services::admission::response_memory::ResponseAccount;
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tonic::body::Body;
use tonic::codegen::http::HeaderMap;
use tonic::{Request, Response, Status};

/// The sending side of a body, which ends successfully when all its clones are dropped.
#[derive(Clone)]
pub(crate) struct MessageSender {
    queue: mpsc::UnboundedSender<Result<QueuedMessage, Status>>,
    /// The bytes that may still be queued. A large message takes all.
    space: Arc<Semaphore>,
}

#[derive(Default)]
struct QueuedMessage {
    pieces: VecDeque<Bytes>,
    _space: Option<OwnedSemaphorePermit>,
}

/// The receiving side, which hands one chunk at a time to the transport.
struct TableBody {
    queue: mpsc::UnboundedReceiver<Result<QueuedMessage, Status>>,
    /// The message that is being sent, or the status that ends the body.
    current: Result<QueuedMessage, Status>,
    /// A channel that closes when the transport has written the previous chunk.
    written: Option<oneshot::Receiver<()>>,
}

struct Chunk {
    bytes: Bytes,
    _unwritten: oneshot::Sender<()>,
}

/// Returns the account from which the responses to a request reserve memory.
pub(crate) fn account_of<T>(request: &Request<T>) -> Result<Arc<ResponseAccount>, Status> {
    request.extensions().get().cloned().ok_or_else(|| {
        Status::internal("internal error: the request has no connection. Please report it with `raftline debug bundle`")
    })
}

/// Returns the response of a unary call, whose message is the concatenation of `pieces`.
pub(crate) async fn unary<T: Default>(pieces: Vec<Bytes>) -> Result<Response<T>, Status> {
    let (sender, response) = MessageSender::open(T::default());
    sender.send(pieces).await?;
    Ok(response)
}

impl MessageSender {
    /// Creates a response and the sender of its messages. `unsent` only satisfies tonic's signatures.
    pub fn open<T>(unsent: T) -> (Self, Response<T>) {
        let (sender, body) = Self::with_body();
        let mut response = Response::new(unsent);
        response.extensions_mut().insert(body);

        (sender, response)
    }

    fn with_body() -> (Self, OwnBody) {
        let (queue, receiver) = mpsc::unbounded_channel();
        let body = TableBody {
            queue: receiver,
            current: Ok(QueuedMessage::default()),
            written: None,
        };
        let frames = unfold(Some(body), |body| async { Some(body?.next_frame().await) });
        let body = Body::new(StreamBody::new(frames));

        let space = Arc::new(Semaphore::new(STREAM_QUEUED_BYTES as usize));
        (Self { queue, space }, OwnBody(Arc::new(Mutex::new(body))))
    }

    /// Queues the message that is the concatenation of `pieces`, and waits while the client is not reading.
    pub async fn send(&self, pieces: Vec<Bytes>) -> Result<(), Status> {
        self.begin(pieces, 0).await
    }

    /// Queues the start of a message, whose `remaining_bytes` must follow through [`MessageSender::send_part`].
    pub async fn begin(&self, mut pieces: Vec<Bytes>, remaining_bytes: u64) -> Result<(), Status> {
        let bytes: usize = pieces.iter().map(Bytes::len).sum();
        let bytes = u32::try_from(bytes as u64 + remaining_bytes)
            .expect("a table's response is below 4 GiB");
        pieces.insert(0, [&[0][..], &bytes.to_be_bytes()].concat().into());
        self.send_part(pieces).await
    }

    /// Queues further bytes of a message, and waits while the client is not reading.
    pub async fn send_part(&self, pieces: Vec<Bytes>) -> Result<(), Status> {
        let bytes: usize = pieces.iter().map(Bytes::len).sum();
        let bytes = u32::try_from(bytes).expect("a table's response is below 4 GiB");
        let pieces = VecDeque::from(pieces);

        let permits = (bytes + MESSAGE_OVERHEAD_BYTES).min(STREAM_QUEUED_BYTES);
        let _space = Arc::clone(&self.space)
            .acquire_many_owned(permits)
            .await
            .ok();
        self.queue
            .send(Ok(QueuedMessage { pieces, _space }))
            .map_err(|_| Status::cancelled("the client has closed the stream"))
    }

    /// Waits until the transport has taken all queued messages.
    pub async fn drained(&self) {
        drop(self.space.acquire_many(STREAM_QUEUED_BYTES).await);
    }

    /// Waits until the client has closed the stream.
    pub async fn closed(&self) {
        self.queue.closed().await;
    }

    /// Ends the body with an error, after the queued messages.
    pub fn fail(&self, status: Status) {
        drop(self.queue.send(Err(status)));
    }
}

impl TableBody {
    /// Returns the next frame, and the body unless that frame is the last.
    async fn next_frame(mut self) -> (Result<Frame<Bytes>, Status>, Option<Self>) {
        if let Some(written) = self.written.take() {
            let _closed = written.await;
        }
        if self
            .current
            .as_ref()
            .is_ok_and(|message| message.pieces.is_empty())
        {
            self.current = self
                .queue
                .recv()
                .await
                .unwrap_or_else(|| Err(Status::ok("")));
        }

        if let Err(status) = &self.current {
            let mut trailers = HeaderMap::new();
            return (
                status
                    .add_header(&mut trailers)
                    .map(|()| Frame::trailers(trailers)),
                None,
            );
        }

        let (_unwritten, written) = oneshot::channel();
        self.written = Some(written);
        let chunk = Chunk {
            bytes: self.next_chunk(),
            _unwritten,
        };
        (Ok(Frame::data(Bytes::from_owner(chunk))), Some(self))
    }

    /// Returns a slice of a large piece, or a copy of the small pieces that are ready, which then share a socket write.
    fn next_chunk(&mut self) -> Bytes {
        let mut chunk = Vec::new();
        while let Ok(message) = &mut self.current {
            match message.pieces.front_mut() {
                Some(piece) if chunk.len() + piece.len() <= TABLE_CHUNK_BYTES => {
                    chunk.extend_from_slice(piece);
                    message.pieces.pop_front();
                }
                Some(piece) if chunk.is_empty() => return piece.split_to(TABLE_CHUNK_BYTES),
                Some(_) => break,
                None => {
                    // Returns the finished message's space, even if no other message follows.
                    *message = QueuedMessage::default();
                    let Ok(next) = self.queue.try_recv() else {
                        break;
                    };
                    self.current = next;
                }
            }
        }

        chunk.into()
    }
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The memory of a queued message beyond its content.
const MESSAGE_OVERHEAD_BYTES: u32 = 400;
