//! Queues a connection's replies while they are written. Many clients send a whole pipeline before they read anything,
//! so the broker must keep reading while replies wait.

use crate::limits::{OWN_REPLY_KIBIBYTES, WRITE_TIMEOUT};
use bytes::Bytes;
use raftline_services::limits::SHARED_RESPONSE_BYTES_MIN;
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::timeout;

/// The connection has ended, or must end.
pub(crate) struct Closed;

/// The sending side of the queue.
pub(crate) struct ReplyQueue {
    sender: mpsc::UnboundedSender<(Bytes, QueuedMemory)>,
    /// The connection's own allowance, which keeps it working when other clients have used up the shared budget.
    own: Arc<Semaphore>,
    shared: Arc<Semaphore>,
    /// The part of `shared` that the connection's user may take, if shares apply.
    pub user_share: Option<Arc<Semaphore>>,
}

/// The permits of the connection's allowance, or those of the shared budget and of the user's share.
type QueuedMemory = (OwnedSemaphorePermit, Option<OwnedSemaphorePermit>);

/// Returns a queue, and the future that writes its content until the queue is dropped.
pub(crate) fn output(
    mut socket: impl AsyncWrite + Unpin,
    shared: Arc<Semaphore>,
) -> (ReplyQueue, impl Future<Output = io::Result<()>>) {
    let (sender, mut queued) = mpsc::unbounded_channel::<(Bytes, _)>();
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
            user_share: None,
        },
        writing,
    )
}

impl ReplyQueue {
    /// Waits for memory, and queues encoded replies. Small ones are copied together. One of
    /// [`SHARED_RESPONSE_BYTES_MIN`] or more is not copied, and must hold its own reservation.
    pub async fn send(&self, replies: Vec<Bytes>) -> Result<(), Closed> {
        let mut rest = &replies[..];
        while let Some(first) = rest.first() {
            let mut bytes = 0;
            let fits = |reply: &&Bytes| {
                bytes += reply.len();
                bytes < SHARED_RESPONSE_BYTES_MIN
            };

            let count = rest.iter().take_while(fits).count();
            let piece = if count == 0 {
                first.clone()
            } else {
                rest[..count].concat().into()
            };
            self.enqueue(piece).await?;
            rest = &rest[count.max(1)..];
        }

        Ok(())
    }

    /// Queues published messages, within the connection's own allowance. A backlog thus stays in the subscriber's
    /// mailbox, which has a limit.
    pub async fn send_messages(&self, mut encoded: Bytes) -> Result<(), Closed> {
        while !encoded.is_empty() {
            let piece = encoded.split_to(encoded.len().min(SHARED_RESPONSE_BYTES_MIN));
            let kibibytes = u32::try_from(piece.len().div_ceil(1024)).unwrap_or(u32::MAX);
            let memory = Arc::clone(&self.own)
                .acquire_many_owned(kibibytes)
                .await
                .or(Err(Closed))?;

            self.sender.send((piece, (memory, None))).or(Err(Closed))?;
        }

        Ok(())
    }

    async fn enqueue(&self, replies: Bytes) -> Result<(), Closed> {
        let counted = replies.len().min(SHARED_RESPONSE_BYTES_MIN);
        let kibibytes = u32::try_from(counted.div_ceil(1024)).unwrap_or(u32::MAX);
        let memory = tokio::select! {
            biased;
            memory = Arc::clone(&self.own).acquire_many_owned(kibibytes) => memory.map(|own| (own, None)),
            memory = self.reserve_shared(kibibytes) => memory,
        };
        self.sender
            .send((replies, memory.or(Err(Closed))?))
            .or(Err(Closed))
    }

    async fn reserve_shared(&self, kibibytes: u32) -> Result<QueuedMemory, AcquireError> {
        // The share comes first, so that a user who has used it up does not queue ahead of others.
        let share = match &self.user_share {
            Some(share) => Some(Arc::clone(share).acquire_many_owned(kibibytes).await?),
            None => None,
        };

        let shared = Arc::clone(&self.shared)
            .acquire_many_owned(kibibytes)
            .await?;
        Ok((shared, share))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[test]
    fn unread_replies_wait_once_they_have_taken_their_users_share() {
        let shared = Arc::new(Semaphore::new(1000));
        let (mut queue, _unwritten) = output(tokio::io::sink(), Arc::clone(&shared));
        queue.user_share = Some(Arc::new(Semaphore::new(100)));

        let reply = Bytes::from(vec![0; 1024]);
        let mut queued = 0;
        while queue.send(vec![reply.clone()]).now_or_never().is_some() {
            queued += 1;
        }

        assert_eq!(queued, OWN_REPLY_KIBIBYTES + 100);
        assert_eq!(shared.available_permits(), 900);
    }
}
