//! Each user's shares of what the Redis clients of a broker have in common.

use super::limits::{USER_PATTERNS_BYTES, USER_REPLIES_KIBIBYTES, USER_SUBSCRIPTIONS_BYTES};
use parking_lot::Mutex;
use raftline_tables::redis::user_id;
use std::collections::HashMap;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Weak};
use tokio::sync::Semaphore;

/// The shares that all connections of one user draw from.
pub struct UserShares {
    /// The number by which regions know the user.
    pub(super) id: u64,
    /// The memory of the messages that the user's subscribers have not read.
    pub(super) backlog_bytes: Arc<AtomicUsize>,
    /// One permit for each byte that further subscriptions may use.
    pub subscriptions: Arc<Semaphore>,
    /// One permit for each byte of further patterns that are more than a prefix.
    pub patterns: Arc<Semaphore>,
    /// One permit for each KiB that the user may still take from the pool for unread replies.
    pub replies: Arc<Semaphore>,
}

/// The shares of the users who have a connection, by principal.
#[derive(Default)]
pub(crate) struct Users(Mutex<HashMap<Arc<str>, Weak<UserShares>>>);

impl Users {
    /// Returns a principal's shares, which last as long as one of its connections holds them.
    pub(crate) fn shares(&self, principal: &Arc<str>) -> Arc<UserShares> {
        let mut users = self.0.lock();
        if let Some(shares) = users.get(principal).and_then(Weak::upgrade) {
            return shares;
        }

        let shares = Arc::new(UserShares::new(principal));
        users.retain(|_, other| other.strong_count() > 0);
        users.insert(Arc::clone(principal), Arc::downgrade(&shares));
        shares
    }
}

impl UserShares {
    pub(super) fn new(principal: &str) -> Self {
        Self {
            id: user_id(principal),
            backlog_bytes: Arc::default(),
            subscriptions: Arc::new(Semaphore::new(USER_SUBSCRIPTIONS_BYTES)),
            patterns: Arc::new(Semaphore::new(USER_PATTERNS_BYTES)),
            replies: Arc::new(Semaphore::new(USER_REPLIES_KIBIBYTES)),
        }
    }
}
