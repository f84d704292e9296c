//! The Kafka API. It serves the same partitions as the gRPC API to clients that speak Kafka's protocol.
//!
//! In reading order: this file (the listeners), `connection` (reading requests and writing responses in order),
//! `dispatch` (the table of APIs and handlers), `call` (a handler's input and output), `listener` (the state that
//! handlers share), `errors`, `metadata`, `topic_pages`, `produce`, `fetch_sessions`, `fetch`, `offsets`, `deletion`,
//! `topics`, `reassignments`, `elections`, `configs`, `log_dirs`, `groups`, `consumer_protocol`, `committed_offsets`,
//! `share_groups`, `share_sessions`, `share_fetch`,
//! `transactions`, `transaction_admin`, `acls`, `users`, `quotas`. Before any handler runs, a connection passes `sasl`
//! and a request passes `permissions`. `request_lists` and `response_meter` bound the memory of a request and its
//! response.
//!
//! Batches are validated once, on arrival, and never re-encoded. A batch is written from the request frame to the log,
//! and from the log's memory map to the socket.

mod acls;
mod broker_configs;
mod call;
mod committed_offsets;
mod config_resources;
mod configs;
mod connection;
mod consumer_protocol;
mod deletion;
mod dispatch;
mod elections;
mod errors;
mod features;
mod fetch;
mod fetch_sessions;
mod groups;
pub mod limits;
mod listener;
mod log_dirs;
mod loggers;
mod metadata;
mod offsets;
mod permissions;
mod produce;
mod quorum;
mod quotas;
mod reassignments;
mod request_lists;
mod response_meter;
mod response_writer;
mod sasl;
mod sequence_gaps;
mod share_fetch;
mod share_groups;
mod share_sessions;
mod topic_pages;
mod topics;
mod transaction_admin;
mod transactions;
mod unregister_broker;
mod users;

use fetch_sessions::Sessions;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use listener::ListenerState;
use raftline_common::log_limit::{KeyedLogLimit, LogLimit};
use raftline_listener::acceptor::{Connection, Incoming};
use raftline_listener::kafka_socket::KafkaSocket;
use raftline_listener::protocol_mismatch::ListenerHints;
use raftline_services::broker::Broker;
use raftline_services::connection_slots::ConnectionSlots;
use raftline_services::groups::GroupCoordinators;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_stream::StreamExt;
use tokio_util::sync::CancellationToken;

/// Serves Kafka clients until `stop` is cancelled, then lets connections finish writing their responses. Returns early
/// if a listener ends unexpectedly.
///
/// # Panics
/// Panics if a listener's accept task panicked.
pub fn serve(
    (listeners, places): (Vec<KafkaSocket>, Arc<ConnectionSlots>),
    broker: Arc<Broker>,
    groups: Arc<GroupCoordinators>,
    hints: Arc<ListenerHints>,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let sessions = Arc::new(Sessions::default());
        let connections = Arc::default();
        let consumers = Arc::default();
        let share_sessions = Arc::default();
        let pattern_compiler = Arc::new(Semaphore::new(1));
        let closes = Arc::new(LogLimit::new(limits::KAFKA_CLOSE_LINES_PER_SECOND));
        let transactional = Arc::new(KeyedLogLimit::new(limits::REPEATED_LOG_INTERVAL));

        let bound = listeners.iter().filter_map(|listener| {
            Some(format!(
                "{}://{}",
                listener.name,
                listener.socket.local_addr().ok()?
            ))
        });
        let bound: Arc<str> = bound.collect::<Vec<_>>().join(",").into();

        let mut listening = JoinSet::new();
        for KafkaSocket {
            name,
            socket,
            security,
            ..
        } in listeners
        {
            let listener = Arc::new(ListenerState {
                name: name.into(),
                security,
                bound: Arc::clone(&bound),
                registered: AtomicBool::new(false),
                broker: Arc::clone(&broker),
                groups: Arc::clone(&groups),
                sessions: Arc::clone(&sessions),
                consumers: Arc::clone(&consumers),
                share_sessions: Arc::clone(&share_sessions),
                connections: Arc::clone(&connections),
                log_limit: Arc::clone(&closes),
                transactional: Arc::clone(&transactional),
                hints: Arc::clone(&hints),
                pattern_compiler: Arc::clone(&pattern_compiler),
                stop: stop.clone(),
            });

            listening.spawn(
                accept_connections(
                    listener,
                    Incoming::new(socket, Arc::clone(&places), security),
                )
                .boxed(),
            );
        }

        while let Some(ended) = listening.join_next().await {
            if let Err(error) = ended
                && let Ok(panic) = error.try_into_panic()
            {
                std::panic::resume_unwind(panic);
            }
            if !stop.is_cancelled() {
                // A listener ended although no stop was requested. The broker must not run without it.
                return;
            }
        }

        stop.cancelled().await;
    })
}

/// Accepts and serves the connections of one listener.
async fn accept_connections(listener: Arc<ListenerState>, mut incoming: Incoming) {
    tokio::select! {
        // Until the metadata is current, clients wait in the socket's backlog.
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
        connections.spawn(connection::serve(Arc::clone(&listener), connection).boxed());
    }

    // Without a requested stop, the listener has failed and the broker is about to exit, so do not wait for
    // connections.
    while listener.stop.is_cancelled() && connections.join_next().await.is_some() {}
}
