//! The writing side of a Raft connection between brokers. A thread that has queued only a little data writes it to the
//! socket itself, because waking the connection's task would cost more than the write.

use super::dial::Frames;
use super::outbox::PeerQueue;
use super::wire::SendBuffer;
use crate::limits;
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker, ready};
use tokio::io::AsyncWrite;

/// The writer that moves frames from a send queue to a socket. It acts as the queue's [`Waker`], so a thread that
/// queues a message can write it immediately. If the socket is full, the connection's task continues once the socket is
/// writable.
pub(crate) struct FrameWriter {
    queue: Arc<PeerQueue>,
    writing: Mutex<WriterState>,
    /// The waker of the connection's task.
    task: Mutex<Waker>,
}

struct WriterState {
    frames: Frames,
    outgoing: SendBuffer,
    to: Box<dyn AsyncWrite + Send + Unpin>,
    /// The error of a write made by a queueing thread, kept until the connection's task takes it.
    failure: Option<io::Error>,
}

impl FrameWriter {
    /// Creates a writer that sends the bytes already in `outgoing`, and then `frames`, which come from `queue`.
    pub(crate) fn new(
        queue: Arc<PeerQueue>,
        frames: Frames,
        outgoing: SendBuffer,
        to: impl AsyncWrite + Send + Unpin + 'static,
    ) -> Arc<Self> {
        let writing = WriterState {
            frames,
            outgoing,
            to: Box::new(to),
            failure: None,
        };

        Arc::new(Self {
            queue,
            writing: Mutex::new(writing),
            task: Mutex::new(Waker::noop().clone()),
        })
    }

    /// Writes until a write fails or another connection takes over the queue.
    pub(crate) async fn run(self: &Arc<Self>) -> io::Error {
        let own = Waker::from(Arc::clone(self));
        std::future::poll_fn(|context| {
            self.task.lock().clone_from(context.waker());
            let mut writing = self.writing.lock();
            if let Some(failure) = writing.failure.take() {
                return Poll::Ready(failure);
            }

            loop {
                if let Err(failure) = ready!(writing.poll_step(context.waker(), &own)) {
                    return Poll::Ready(failure);
                }
            }
        })
        .await
    }

    /// Sends a keep-alive, unless other data is already being written.
    pub(crate) fn keep_alive(&self) {
        let mut writing = self.writing.lock();
        if writing.outgoing.is_empty() {
            writing.outgoing.push_keep_alive();
            self.task.lock().wake_by_ref();
        }
    }
}

impl Wake for FrameWriter {
    fn wake(self: Arc<Self>) {
        let task = self.task.lock().clone();
        if self.queue.bytes() <= limits::PEER_INLINE_BYTES_MAX
            && let Some(mut writing) = self.writing.try_lock()
            && writing.failure.is_none()
        {
            // The first step takes a batch, and the second writes it. Messages that arrive meanwhile are left to the
            // task.
            let own = Waker::from(Arc::clone(&self));
            for _ in 0..2 {
                match writing.poll_step(&task, &own) {
                    Poll::Pending => return,
                    Poll::Ready(Ok(())) => {}
                    Poll::Ready(Err(failure)) => {
                        writing.failure = Some(failure);
                        break;
                    }
                }
            }
        }

        task.wake();
    }
}

impl WriterState {
    /// Writes all buffered bytes before it takes the next frame from the send queue. With a slow socket, the backlog
    /// thus stays in that queue, whose size is bounded.
    fn poll_step(&mut self, of_stream: &Waker, of_queue: &Waker) -> Poll<io::Result<()>> {
        ready!(
            self.outgoing
                .poll_write(&mut self.to, &mut Context::from_waker(of_stream))
        )?;

        if !ready!(
            self.frames
                .poll_encode(&mut self.outgoing, &mut Context::from_waker(of_queue))
        ) {
            return Poll::Ready(Err(io::Error::other(
                "the connection was replaced by a newer connection to the same broker",
            )));
        }

        Poll::Ready(Ok(()))
    }
}
