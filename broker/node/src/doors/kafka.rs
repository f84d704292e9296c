//! The Kafka listener: the same partitions as the native API, for clients that speak Kafka's protocol.
//!
//! In reading order: this file (the listener), `connection` (frames in, answers out, in order), `dispatch` (the table of what is
//! served, and by whom), `call` (what handlers are given, and give back), `listener` (and know), `errors`, `metadata`, `topic_pages`, `produce`, `sessions`, `fetch`,
//! `offsets`, `deletion`, `topics`, `reassignments`, `elections`, `configs`, `log_dirs`, `groups`, `consumers`, `commits`,
//! `acls`, `users`, `quotas`. Before any of these a connection passes `sasl`, and a request `rights`.
//!
//! Bytes are validated once, at the listener, and never re-encoded: a batch goes from the frame to the log, and from the
//! log's map to the socket.

mod acls;
mod broker_configs;
mod call;
mod commits;
mod config_resources;
mod configs;
mod connection;
mod consumers;
mod deletion;
mod dispatch;
mod elections;
mod errors;
mod fetch;
mod gaps;
mod groups;
mod listener;
mod log_dirs;
mod metadata;
mod offsets;
mod produce;
mod quorum;
mod quotas;
mod reassignments;
mod registrations;
mod rights;
mod sasl;
mod sessions;
mod topic_pages;
mod topics;
mod users;

use crate::doors::incoming::{Connection, Incoming};
use crate::doors::wrong_door::Signposts;
use crate::limits;
use crate::log_limit::{LogLimit, OnceEach};
use crate::security::ListenerSecurity;
use crate::services::broker::Broker;
use crate::services::connection_slots::ConnectionSlots;
use crate::services::groups::GroupCoordinators;
use listener::ListenerState;
use sessions::Sessions;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_stream::StreamExt;
use tokio_util::sync::CancellationToken;

/// A bound listener.
pub(crate) struct Listener {
    /// What it is called.
    pub(crate) name: String,
    /// Where clients come in.
    pub(crate) socket: TcpListener,
    /// Where they are told to do so.
    pub(crate) advertised: String,
    pub(crate) security: ListenerSecurity,
}

/// Serves Kafka clients until the process stops; then connections end once their answers are out. Returns before that if a
/// listener ends by itself.
///
/// # Panics
/// If what takes a listener's connections did.
pub(crate) async fn serve(
    (listeners, places): (Vec<Listener>, Arc<ConnectionSlots>),
    broker: Arc<Broker>,
    groups: Arc<GroupCoordinators>,
    signposts: Arc<Signposts>,
    stop: CancellationToken,
) {
    let (sessions, connections) = (Arc::new(Sessions::default()), Arc::default());
    let closes = Arc::new(LogLimit::new(limits::KAFKA_CLOSE_LINES_PER_SECOND));
    let transactional = Arc::new(OnceEach::new(limits::REPEATED_LINE_EVERY));
    let bound = listeners
        .iter()
        .filter_map(|listener| Some(format!("{}://{}", listener.name, listener.socket.local_addr().ok()?)));
    let bound: Arc<str> = bound.collect::<Vec<_>>().join(",").into();
    let mut listening = JoinSet::new();
    for Listener { name, socket, security, .. } in listeners {
        let listener = Arc::new(ListenerState {
            name: name.into(),
            security,
            bound: Arc::clone(&bound),
            registered: AtomicBool::new(false),
            broker: Arc::clone(&broker),
            groups: Arc::clone(&groups),
            sessions: Arc::clone(&sessions),
            connections: Arc::clone(&connections),
            closes: Arc::clone(&closes),
            transactional: Arc::clone(&transactional),
            signposts: Arc::clone(&signposts),
            stop: stop.clone(),
        });
        listening.spawn(admit(listener, Incoming::new(socket, Arc::clone(&places), security)));
    }
    while let Some(ended) = listening.join_next().await {
        if let Err(error) = ended
            && let Ok(panic) = error.try_into_panic()
        {
            std::panic::resume_unwind(panic);
        }
        if !stop.is_cancelled() {
            // Nobody asked for it: the broker is not whole without this listener.
            return;
        }
    }
    stop.cancelled().await;
}

/// Takes the connections of one listener.
async fn admit(listener: Arc<ListenerState>, mut incoming: Incoming) {
    tokio::select! {
        // They wait at the socket meanwhile.
        () = listener.broker.view.current() => {}
        () = listener.stop.cancelled() => return,
    }
    let mut connections = JoinSet::new();
    loop {
        let connection: Connection = tokio::select! {
            next = incoming.next() => match next {
                Some(Ok(connection)) => connection,
                Some(Err(_)) | None => break,
            },
            Some(_) = connections.join_next(), if !connections.is_empty() => continue,
            () = listener.stop.cancelled() => break,
        };
        connections.spawn(connection::serve(Arc::clone(&listener), connection));
    }
    // Without a stop the broker is not whole any more, and ends: then nobody is waited for.
    while listener.stop.is_cancelled() && connections.join_next().await.is_some() {}
}
