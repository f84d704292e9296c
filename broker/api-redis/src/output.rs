//! Queues a connection's replies while they are written. Many clients send a whole pipeline before they read anything,
//! so the broker must keep reading while replies wait.

use crate::limits::{OWN_REPLY_KIBIBYTES, WRITE_TIMEOUT};
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::timeout;

/// The connection has ended, or must end.
pub(crate) struct Closed;

/// The sending side of the queue.
pub(crate) struct ReplyQueue {
    sender: mpsc::UnboundedSender<(Vec<u8>, OwnedSemaphorePermit)>,
    /// The connection's own allowance, which keeps it working when other clients have used up the shared budget.
    own: Arc<Semaphore>,
    shared: Arc<Semaphore>,
}

/// Returns a queue, and the future that writes its content until the queue is dropped.
pub(crate) fn output(
    mut socket: impl AsyncWrite + Unpin,
    shared: Arc<Semaphore>,
) -> (ReplyQueue, impl Future<Output = io::Result<()>>) {
    let (sender, mut queued) = mpsc::unbounded_channel::<(Vec<u8>, _)>();
    let writing = async move {
        while let Some((replies, _memory)) = queued.recv().await {
            for piece in replies.chunks(1 << 20) {
                timeout(WRITE_TIMEOUT, socket.write_all(piece)).await??;
            }
            timeout(WRITE_TIMEOUT, socket.flush()).await??;
        }
        timeout(WRITE_TIMEOUT, socket.shutdown()).await?
    };

    (
        ReplyQueue {
            sender,
            own: Arc::new(Semaphore::new(OWN_REPLY_KIBIBYTES as usize)),
            shared,
        },
        writing,
    )
}

impl ReplyQueue {
    /// Waits for memory, and queues encoded replies.
    pub async fn send(&self, replies: Vec<u8>) -> Result<(), Closed> {
        let kibibytes = u32::try_from(replies.len().div_ceil(1024)).unwrap_or(u32::MAX);
        let memory = tokio::select! {
            biased;
            memory = Arc::clone(&self.own).acquire_many_owned(kibibytes.min(OWN_REPLY_KIBIBYTES)) => memory,
            memory = Arc::clone(&self.shared).acquire_many_owned(kibibytes) => memory,
        };
        self.sender
            .send((replies, memory.or(Err(Closed))?))
            .or(Err(Closed))
    }
}
