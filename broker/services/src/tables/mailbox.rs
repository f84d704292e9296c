//! The messages that wait for one Redis subscriber. A publisher never waits for a subscriber, so one that falls too far
//! behind is disconnected.

use crate::limits::{
    SUBSCRIBER_BACKLOG_BYTES_MAX, SUBSCRIBER_BACKLOG_BYTES_MIN, SUBSCRIBER_BACKLOGS_BYTES,
};
use bytes::Bytes;
use parking_lot::Mutex;
use raftline_proto::redis::SubscriptionKind;
use raftline_tables::redis::limits::EVENT_OVERHEAD_BYTES;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// One subscriber's queue.
pub struct Mailbox {
    /// Cancelled when the queue overflows.
    closing: CancellationToken,
    backlog: Mutex<Backlog>,
    arrival: Notify,
    total_bytes: Arc<AtomicUsize>,
}

#[derive(Default)]
struct Backlog {
    letters: VecDeque<Letter>,
    bytes: usize,
}

/// An item in a subscriber's queue.
pub enum Letter {
    /// A message, with the pattern through which the subscriber receives it.
    Message(Arc<ChannelMessage>, Option<Bytes>),
    /// The subscriber's last change has taken effect.
    Confirmation,
}

/// A published message, which all its subscribers on this broker share.
pub struct ChannelMessage {
    pub kind: SubscriptionKind,
    pub channel: Bytes,
    pub payload: Bytes,
    total_bytes: Arc<AtomicUsize>,
}

impl Mailbox {
    pub(super) fn new(closing: CancellationToken, total_bytes: Arc<AtomicUsize>) -> Self {
        Self {
            closing,
            backlog: Mutex::default(),
            arrival: Notify::new(),
            total_bytes,
        }
    }

    /// Waits until the queue is not empty.
    pub async fn filled(&self) {
        while self.backlog.lock().letters.is_empty() {
            self.arrival.notified().await;
        }
    }

    pub fn pop(&self) -> Option<Letter> {
        let mut backlog = self.backlog.lock();
        let letter = backlog.letters.pop_front()?;

        backlog.bytes -= letter.bytes();
        self.total_bytes.fetch_sub(size_of::<Letter>(), Relaxed);
        if backlog.letters.is_empty() {
            backlog.letters.shrink_to(LETTERS_KEPT);
        }

        Some(letter)
    }

    pub(super) fn push(&self, letter: Letter) {
        if self.closing.is_cancelled() {
            return;
        }

        let total_bytes = self.total_bytes.fetch_add(size_of::<Letter>(), Relaxed);
        let bytes_max = if total_bytes > SUBSCRIBER_BACKLOGS_BYTES {
            SUBSCRIBER_BACKLOG_BYTES_MIN
        } else {
            SUBSCRIBER_BACKLOG_BYTES_MAX
        };

        let mut backlog = self.backlog.lock();
        backlog.bytes += letter.bytes();
        backlog.letters.push_back(letter);
        let unread_bytes = backlog.bytes;
        drop(backlog);

        if unread_bytes > bytes_max {
            tracing::warn!(
                unread_bytes,
                "disconnected a Redis subscriber that reads too slowly. Use a stream for messages that must wait"
            );
            self.closing.cancel();
            self.clear();
        }

        self.arrival.notify_one();
    }

    fn clear(&self) {
        let backlog = std::mem::take(&mut *self.backlog.lock());
        self.total_bytes
            .fetch_sub(backlog.letters.len() * size_of::<Letter>(), Relaxed);
    }
}

impl Drop for Mailbox {
    fn drop(&mut self) {
        self.clear();
    }
}

impl Letter {
    fn bytes(&self) -> usize {
        match self {
            Self::Message(message, pattern) => {
                message.bytes() + pattern.as_ref().map_or(0, Bytes::len)
            }
            Self::Confirmation => 0,
        }
    }
}

impl ChannelMessage {
    pub(super) fn new(
        kind: SubscriptionKind,
        channel: Bytes,
        payload: Bytes,
        total_bytes: Arc<AtomicUsize>,
    ) -> Self {
        let message = Self {
            kind,
            channel,
            payload,
            total_bytes,
        };
        message.total_bytes.fetch_add(message.bytes(), Relaxed);
        message
    }

    fn bytes(&self) -> usize {
        self.channel.len() + self.payload.len() + EVENT_OVERHEAD_BYTES
    }
}

impl Drop for ChannelMessage {
    fn drop(&mut self) {
        self.total_bytes.fetch_sub(self.bytes(), Relaxed);
    }
}

/// The capacity that an empty queue keeps.
const LETTERS_KEPT: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscribers_that_never_read_stay_within_the_shared_budget() {
        let total = Arc::new(AtomicUsize::new(0));
        let payload = Bytes::from(vec![0; 1 << 20]);
        let mailboxes: Vec<_> = (0..50)
            .map(|_| Mailbox::new(CancellationToken::new(), Arc::clone(&total)))
            .collect();

        for _ in 0..33 {
            for mailbox in &mailboxes {
                let message = ChannelMessage::new(
                    SubscriptionKind::Channel,
                    Bytes::new(),
                    payload.clone(),
                    Arc::clone(&total),
                );
                mailbox.push(Letter::Message(Arc::new(message), None));
                assert!(total.load(Relaxed) <= SUBSCRIBER_BACKLOGS_BYTES);
            }
        }

        assert!(
            mailboxes
                .iter()
                .all(|mailbox| mailbox.closing.is_cancelled())
        );
        assert_eq!(total.load(Relaxed), 0);
    }
}
