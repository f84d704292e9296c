//! The messages that wait for one Redis subscriber. A publisher never waits for a subscriber, so one that falls too far
//! behind is disconnected.

use super::limits::USER_BACKLOGS_BYTES;
use super::users::UserShares;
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
    /// Cancelled when messages are lost.
    closing: CancellationToken,
    backlog: Mutex<Backlog>,
    arrival: Notify,
    total_bytes: Arc<AtomicUsize>,
    pub(super) user: Option<Arc<UserShares>>,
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
    /// The unread bytes of the broker, or of one user if this is that user's reference to another message.
    total_bytes: Arc<AtomicUsize>,
    _original: Option<Arc<ChannelMessage>>,
}

impl Mailbox {
    pub(super) fn new(
        closing: CancellationToken,
        total_bytes: Arc<AtomicUsize>,
        user: Option<Arc<UserShares>>,
    ) -> Self {
        Self {
            closing,
            backlog: Mutex::default(),
            arrival: Notify::new(),
            total_bytes,
            user,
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
        self.release_letters(1);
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
        let user_bytes = match &self.user {
            Some(user) => user.backlog_bytes.fetch_add(size_of::<Letter>(), Relaxed),
            None => 0,
        };
        let bytes_max =
            if total_bytes > SUBSCRIBER_BACKLOGS_BYTES || user_bytes > USER_BACKLOGS_BYTES {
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
            self.close();
        }

        self.arrival.notify_one();
    }

    /// Closes the connection at once, and drops its unread messages.
    pub(super) fn close(&self) {
        self.closing.cancel();
        self.clear();
    }

    fn clear(&self) {
        let backlog = std::mem::take(&mut *self.backlog.lock());
        self.release_letters(backlog.letters.len());
    }

    fn release_letters(&self, count: usize) {
        let bytes = count * size_of::<Letter>();
        self.total_bytes.fetch_sub(bytes, Relaxed);
        if let Some(user) = &self.user {
            user.backlog_bytes.fetch_sub(bytes, Relaxed);
        }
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
            _original: None,
        };
        message.total_bytes.fetch_add(message.bytes(), Relaxed);
        message
    }

    /// Returns a reference for all subscribers of one user. It counts against that user until they have read it.
    pub(super) fn for_user(self: &Arc<Self>, user: &UserShares) -> Arc<Self> {
        user.backlog_bytes.fetch_add(self.bytes(), Relaxed);

        Arc::new(Self {
            kind: self.kind,
            channel: self.channel.clone(),
            payload: self.payload.clone(),
            total_bytes: Arc::clone(&user.backlog_bytes),
            _original: Some(Arc::clone(self)),
        })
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
            .map(|_| Mailbox::new(CancellationToken::new(), Arc::clone(&total), None))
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

    #[test]
    fn one_users_unread_messages_do_not_disconnect_anothers_subscriber() {
        let total = Arc::new(AtomicUsize::new(0));
        let [idle_user, other_user] = ["idle", "other"].map(|name| Arc::new(UserShares::new(name)));
        let open = |user: &Arc<UserShares>| {
            Mailbox::new(
                CancellationToken::new(),
                Arc::clone(&total),
                Some(Arc::clone(user)),
            )
        };

        let payload = Bytes::from(vec![0; 8 << 20]);
        let send = |mailbox: &Mailbox, user: &UserShares| {
            let message = Arc::new(ChannelMessage::new(
                SubscriptionKind::Channel,
                Bytes::new(),
                payload.clone(),
                Arc::clone(&total),
            ));
            mailbox.push(Letter::Message(message.for_user(user), None));
        };

        // Without a share, these would hold 120 of the broker's 128 MiB.
        let idle = [(); 5].map(|()| open(&idle_user));
        for mailbox in idle.iter().cycle().take(15) {
            send(mailbox, &idle_user);
        }

        let other = open(&other_user);
        send(&other, &other_user);
        assert!(!other.closing.is_cancelled());

        drop((idle, other));
        assert_eq!(idle_user.backlog_bytes.load(Relaxed), 0);
        assert_eq!(total.load(Relaxed), 0);
    }
}
