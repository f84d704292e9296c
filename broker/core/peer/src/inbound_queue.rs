//! The queue in which Raft votes and replies from a peer wait while a shard's inbox is full.
//!
//! Heartbeats arrive on the same control connection, so it must still be read. Otherwise a shard that is merely behind
//! would make this node consider all peers down, and the resulting elections would put the shard further behind.

use super::outbox::ConnectionClass;
use crate::limits;
use raftline_engine::threads::handle::{Busy, ShardFrame, Shards};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

/// The path from one incoming connection to the shards.
pub(crate) struct InboundQueue<'a> {
    shards: &'a Shards,
    class: ConnectionClass,
    /// The queue's capacity. A message holds a permit until it has entered its shard's inbox.
    permits: Arc<Semaphore>,
    waiting: mpsc::UnboundedSender<(ShardFrame, OwnedSemaphorePermit)>,
}

impl<'a> InboundQueue<'a> {
    /// Returns the queue and a future that delivers its messages. The future ends when the queue is dropped and empty,
    /// or when the process stops.
    pub(crate) fn new(
        shards: &'a Shards,
        class: ConnectionClass,
    ) -> (Self, impl Future<Output = ()>) {
        let (waiting, mut queued) = mpsc::unbounded_channel();
        let handing_over = async move {
            while let Some((frame, _place)) = queued.recv().await {
                if shards.submit_frame(frame).await.is_err() {
                    return;
                }
            }
        };

        let places = Arc::new(Semaphore::new(limits::PEER_CONTROL_WAITING_MAX));
        (
            Self {
                shards,
                class,
                permits: places,
                waiting,
            },
            handing_over,
        )
    }

    /// Delivers a peer's messages to their shard. If the shard's inbox is full, votes and replies wait in this queue in
    /// order, and the caller blocks only once this queue is full too. Log entries bypass this queue and block the
    /// caller, which slows down their sender.
    ///
    /// # Errors
    /// [`Busy`] if the process is stopping.
    pub(crate) async fn submit(&self, mut frame: ShardFrame) -> Result<(), Busy> {
        if frame.payload_bytes > 0 || self.class != ConnectionClass::Control {
            return self.shards.submit_frame(frame).await;
        }

        if self.permits.available_permits() == limits::PEER_CONTROL_WAITING_MAX {
            let Some(refused) = self.shards.offer_frame(frame) else {
                return Ok(());
            };
            frame = refused;
        }

        let count = frame.events.len().min(limits::PEER_CONTROL_WAITING_MAX);
        let count = u32::try_from(count).expect("the limit is small");
        let places = Arc::clone(&self.permits)
            .acquire_many_owned(count)
            .await
            .map_err(|_| Busy)?;
        self.waiting.send((frame, places)).map_err(|_| Busy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_engine::threads::inbox::{InboxBounds, inbox};
    use raftline_proto::ids::GroupId;
    use raftline_shard::types::Event;
    use std::pin::pin;
    use std::task::{Context, Waker};

    fn is_ready(future: impl Future) -> bool {
        pin!(future)
            .poll(&mut Context::from_waker(Waker::noop()))
            .is_ready()
    }

    #[test]
    fn queue_is_bounded_keeps_order_and_drains_after_its_connection_ends() {
        let (sender, mut shard) = inbox(InboxBounds::default());
        let shards = Shards::new(vec![sender]);
        let (queue, handing_over) = InboundQueue::new(&shards, ConnectionClass::Control);
        let numbered = |number: usize| ShardFrame {
            events: vec![Event::CompactionFailed {
                group: GroupId(number as u64),
            }],
            ..ShardFrame::default()
        };
        let room = raftline_engine::limits::INBOX_QUEUED_MAX + limits::PEER_CONTROL_WAITING_MAX;
        assert!((0..room - 1).all(|number| is_ready(queue.submit(numbered(number)))));
        assert!(!is_ready(
            InboundQueue::new(&shards, ConnectionClass::FIRST_BULK)
                .0
                .submit(numbered(0))
        ));

        let mut taken = Vec::new();
        shard.take(1, &mut taken, &mut Vec::new());
        assert!(is_ready(queue.submit(numbered(room - 1))));
        assert!(!is_ready(queue.submit(numbered(room))));

        drop(queue);
        let mut handing_over = pin!(handing_over);
        let mut is_over = false;
        while !is_over {
            is_over = is_ready(&mut handing_over);
            shard.take(usize::MAX, &mut taken, &mut Vec::new());
        }

        assert_eq!(taken.len(), room);
        for (number, it) in (0..).zip(taken) {
            assert!(
                matches!(it.events(), [Event::CompactionFailed { group }] if group.0 == number),
                "{number}"
            );
        }
    }
}
