//! The list of the clients that are connected to this broker.

use super::Admission;
use super::request_metrics::{API_LABELS, api_index};
use crate::request::{BROKERS, RequestContext};
use parking_lot::Mutex;
use raftline_proto::time::Monotonic;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The open connections, by the address in memory of their [`ClientActivity`]. The connection limits bound its size.
#[derive(Default)]
pub(crate) struct ClientList(Mutex<HashMap<usize, ListedConnection>>);

struct ListedConnection {
    /// The connection's context before its first request.
    client: RequestContext,
    has_tls: bool,
    since: Monotonic,
    activity: Arc<ClientActivity>,
}

/// The facts about a connection that change while it is open.
#[derive(Default)]
pub struct ClientActivity {
    caller: Mutex<LastCaller>,
    received_bytes: AtomicU64,
    sent_bytes: AtomicU64,
}

#[derive(Clone, Default)]
enum LastCaller {
    #[default]
    Unknown,
    /// Only requests between brokers have arrived. Without TLS, nothing else distinguishes a broker from a client.
    Broker,
    Client {
        principal: Arc<str>,
        client_id: Arc<str>,
    },
}

/// A guard that keeps a connection in the list until it is dropped.
pub struct ClientListing {
    list: Arc<ClientList>,
    key: usize,
}

/// One client connection at one moment. The principal and the client id are those of its latest request.
#[derive(Clone, Debug)]
pub struct ConnectedClient {
    pub address: Option<SocketAddr>,
    pub listener: Arc<str>,
    /// `kafka`, `grpc`, `http`, `etcd` or `redis`.
    pub protocol: &'static str,
    pub has_tls: bool,
    pub principal: Arc<str>,
    pub client_id: Arc<str>,
    pub age: Duration,
    pub received_bytes: u64,
    pub sent_bytes: u64,
}

impl Admission {
    /// Adds a connection to the list that [`Admission::connected_clients`] returns.
    pub fn list_client(
        &self,
        client: &RequestContext,
        has_tls: bool,
        activity: &Arc<ClientActivity>,
    ) -> ClientListing {
        let key = Arc::as_ptr(activity).addr();
        let since = self.clock.monotonic();
        let listed = ListedConnection {
            client: client.clone(),
            has_tls,
            since,
            activity: Arc::clone(activity),
        };
        self.clients.0.lock().insert(key, listed);

        ClientListing {
            list: Arc::clone(&self.clients),
            key,
        }
    }

    /// Returns the open client connections of all listeners, in no particular order.
    pub fn connected_clients(&self) -> Vec<ConnectedClient> {
        let now = self.clock.monotonic();
        self.clients
            .0
            .lock()
            .values()
            .filter_map(|connection| connection.describe(now))
            .collect()
    }
}

impl ListedConnection {
    fn describe(&self, now: Monotonic) -> Option<ConnectedClient> {
        let Self {
            client, activity, ..
        } = self;
        let (principal, client_id) = match activity.caller.lock().clone() {
            LastCaller::Unknown => (Arc::clone(&client.principal), Arc::default()),
            LastCaller::Broker => return None,
            LastCaller::Client {
                principal,
                client_id,
            } => (principal, client_id),
        };

        Some(ConnectedClient {
            address: client.address,
            listener: Arc::clone(&client.listener),
            protocol: API_LABELS[api_index(client)],
            has_tls: self.has_tls,
            principal,
            client_id,
            age: now.since(self.since.min(now)),
            received_bytes: activity.received_bytes.load(Relaxed),
            sent_bytes: activity.sent_bytes.load(Relaxed),
        })
    }
}

impl ClientActivity {
    /// Stores the principal and the client id of a request on this connection.
    pub fn note_request(&self, request: &RequestContext) {
        let mut caller = self.caller.lock();
        match (&*caller, &*request.listener == BROKERS) {
            (LastCaller::Client { .. }, true) => {}
            (LastCaller::Unknown | LastCaller::Broker, true) => *caller = LastCaller::Broker,
            (
                LastCaller::Client {
                    principal,
                    client_id,
                },
                false,
            ) if Arc::ptr_eq(principal, &request.principal)
                && Arc::ptr_eq(client_id, &request.client_id) => {}
            (_, false) => {
                let RequestContext {
                    principal,
                    client_id,
                    ..
                } = request;
                *caller = LastCaller::Client {
                    principal: Arc::clone(principal),
                    client_id: Arc::clone(client_id),
                };
            }
        }
    }

    pub fn count_received(&self, bytes: usize) {
        self.received_bytes.fetch_add(bytes as u64, Relaxed);
    }

    pub fn count_sent(&self, bytes: usize) {
        self.sent_bytes.fetch_add(bytes as u64, Relaxed);
    }
}

impl Drop for ClientListing {
    fn drop(&mut self) {
        self.list.0.lock().remove(&self.key);
    }
}
