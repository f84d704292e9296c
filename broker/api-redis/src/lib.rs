//! Redis' protocol, for the table that `--redis-table` names. The listener appears as a standalone server, or as a node
//! of a Redis Cluster if the table is sharded.
//!
//! In reading order: this file (the listener), `connection`, `input_memory` and `output` (the socket),
//! `session` (a connection's
//! pipeline), `transaction`, `local_commands` (the table of the commands that need no region), `login`, `introspection`
//! and `cluster`. The data commands are in `raftline_tables::redis::commands`.

mod cluster;
mod connection;
mod input_memory;
mod introspection;
mod limits;
mod local_commands;
mod login;
mod output;
mod session;
mod transaction;

use cluster::Directory;
use futures_util::StreamExt;
use raftline_config::security::ListenerSecurity;
use raftline_listener::acceptor::Incoming;
use raftline_proto::time::Monotonic;
use raftline_services::broker::Broker;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::task::JoinSet;

/// The state that all connections share.
struct RedisListener {
    broker: Arc<Broker>,
    policy: ListenerSecurity,
    directory: Directory,
    started: Monotonic,
    connections: AtomicUsize,
}

/// Serves Redis clients until the broker stops.
pub async fn serve(mut incoming: Incoming, broker: Arc<Broker>, policy: ListenerSecurity) {
    let stop = broker.stop.clone();
    let started = broker.clock.monotonic();
    let directory = Directory::new(&broker);
    let connections = AtomicUsize::new(0);
    let listener = Arc::new(RedisListener {
        broker,
        policy,
        directory,
        started,
        connections,
    });

    // Until the metadata is current, clients wait in the socket's backlog.
    stop.run_until_cancelled(listener.broker.view.current())
        .await;

    let mut tasks = JoinSet::new();
    let mut last_id = 0;
    loop {
        listener.connections.store(tasks.len(), Ordering::Relaxed);
        tokio::select! {
            Some(Ok(socket)) = incoming.next() => {
                last_id += 1;
                tasks.spawn(connection::serve(Arc::clone(&listener), socket, last_id));
            }
            Some(_) = tasks.join_next() => {}
            () = stop.cancelled() => break,
        }
    }

    tasks.join_all().await;
}

impl RedisListener {
    fn table_name(&self) -> &str {
        &self.broker.tables.options.redis_table
    }
}
