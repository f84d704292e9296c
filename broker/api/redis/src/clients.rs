//! The list of this broker's connections. Each connection updates its entry once per pipeline.

use crate::session::Session;
use parking_lot::Mutex;
use raftline_proto::resp::reply::Protocol;
use raftline_proto::time::Monotonic;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

/// The part of a connection that other connections can see and interrupt.
pub(crate) struct ClientEntry {
    pub id: u64,
    pub address: Option<SocketAddr>,
    pub connected_at: Monotonic,
    pub closing: CancellationToken,
    pub status: Mutex<ClientStatus>,
}

/// A connection's state after its last pipeline.
#[derive(Default)]
pub(crate) struct ClientStatus {
    /// `None` until the client has logged in as the listener requires.
    pub principal: Option<Arc<str>>,
    pub name: Arc<str>,
    pub active_at: Monotonic,
    pub command: Option<&'static str>,
    pub database: u8,
    pub is_resp3: bool,
    pub reads_anywhere: bool,
    /// The numbers of channels, patterns and shard channels.
    pub subscriptions: [usize; 3],
    /// The number of commands in the open transaction.
    pub queued: Option<usize>,
    pub transaction_bytes: usize,
    /// `Some` while a command is blocked.
    pub unblock: Option<oneshot::Sender<Interruption>>,
}

/// The reply of a blocking command that ends without data.
pub(crate) enum Interruption {
    Timeout,
    Error,
}

/// A guard that shows a client as blocked until it is dropped.
pub(crate) struct BlockedMark {
    pub interruption: oneshot::Receiver<Interruption>,
    entry: Arc<ClientEntry>,
    _counted: Arc<()>,
}

impl ClientEntry {
    pub fn address_text(&self) -> String {
        self.address
            .map(|address| address.to_string())
            .unwrap_or_default()
    }
}

impl ClientStatus {
    pub fn is_subscriber(&self) -> bool {
        self.subscriptions != [0; 3]
    }

    pub fn user(&self) -> &str {
        let principal = self.principal.as_deref().unwrap_or_default();
        principal.strip_prefix("User:").unwrap_or(principal)
    }
}

impl Drop for BlockedMark {
    fn drop(&mut self) {
        self.entry.status.lock().unblock = None;
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.listener.clients.lock().remove(&self.id);
    }
}

impl Session {
    /// Copies the connection's state to its entry.
    pub fn update_entry(&self, now: Monotonic) {
        let mut status = self.entry.status.lock();

        // Many connections share these strings, so needless clones would contend for their reference counts.
        let has_login = self.login.is_some() || !self.identity.needs_login();
        let principal = has_login.then_some(&self.context.principal);
        if status.principal.as_ref() != principal {
            status.principal = principal.cloned();
        }
        if !Arc::ptr_eq(&status.name, &self.context.client_id) {
            status.name = Arc::clone(&self.context.client_id);
        }

        status.active_at = now;
        status.command = self.meter.last_command();
        status.database = self.pipeline.database;
        status.is_resp3 = self.pipeline.protocol == Protocol::Resp3;
        status.reads_anywhere = self.reads_anywhere;
        status.queued = self.transaction.queued_commands();
        status.transaction_bytes = self.transaction.bytes();
        status.subscriptions = match &self.subscriptions {
            Some(subscriptions) => subscriptions.names.each_ref().map(BTreeSet::len),
            None => [0; 3],
        };
    }

    pub fn mark_blocked(&self) -> BlockedMark {
        let (sender, interruption) = oneshot::channel();
        self.entry.status.lock().unblock = Some(sender);

        BlockedMark {
            interruption,
            entry: Arc::clone(&self.entry),
            _counted: Arc::clone(&self.listener.broker.tables.redis_blocked),
        }
    }
}
