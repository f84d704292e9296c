//! Redis' protocol, for the user's table or the one that `--redis-table` names.
//! The listener appears as a standalone server, or as a node
//! of a Redis Cluster if the table is sharded.
//!
//! In reading order: this file (the listener), `connection`, `input`, `input_memory` and `output` (the socket),
//! `session` (a connection's
//! pipeline), `transaction`, `local_commands` (the table of the commands that need no region), `login`, `introspection`
//! and `cluster`; then `databases`, `scripts`, `blocking`, `subscriptions`, `subscription_memory`, `notifications`,
//! `tracking` and `followers`.
//! Monitoring is in `clients`, `client_commands`, `statistics`, `slow_log` and `info`.
//! The data commands are in `raftline_tables::redis::commands`.

mod blocking;
mod client_commands;
mod clients;
mod cluster;
mod connection;
mod databases;
mod followers;
mod info;
mod input;
mod input_memory;
mod introspection;
mod limits;
mod local_commands;
mod login;
mod notifications;
mod output;
mod scripts;
mod session;
mod slow_log;
mod statistics;
mod subscription_memory;
mod subscriptions;
mod tracking;
mod transaction;

use clients::ClientEntry;
use cluster::Directory;
use futures_util::FutureExt as _;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use raftline_config::security::ListenerSecurity;
use raftline_listener::acceptor::Incoming;
use raftline_proto::resp::script::ScriptDigest;
use raftline_proto::time::Monotonic;
use raftline_services::broker::Broker;
use raftline_tables::redis::ScriptCache;
use statistics::SharedStatistics;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

/// The state that all connections share.
struct RedisListener {
    broker: Arc<Broker>,
    policy: ListenerSecurity,
    directory: Directory,
    started: Monotonic,
    /// The number of connections so far, which is also the last client id.
    accepted: AtomicU64,
    /// The open connections, by id.
    clients: Mutex<HashMap<u64, Arc<ClientEntry>>>,
    /// By table name.
    statistics: Mutex<HashMap<Arc<str>, SharedStatistics>>,
    /// The scripts of this broker's clients, by table name and digest.
    scripts: Mutex<ScriptCache<(Arc<str>, ScriptDigest)>>,
    /// One permit for each byte that subscriptions may still use.
    subscription_memory: Arc<Semaphore>,
}

/// Serves Redis clients until the broker stops.
pub fn serve(
    mut incoming: Incoming,
    broker: Arc<Broker>,
    policy: ListenerSecurity,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let stop = broker.stop.clone();
        let started = broker.clock.monotonic();
        let directory = Directory::new(&broker);

        let listener = Arc::new(RedisListener {
            broker,
            policy,
            directory,
            started,
            accepted: AtomicU64::new(0),
            clients: Mutex::default(),
            statistics: Mutex::default(),
            scripts: Mutex::new(ScriptCache::new(limits::SCRIPT_TEXTS_BYTES)),
            subscription_memory: Arc::new(Semaphore::new(limits::SUBSCRIPTIONS_BYTES)),
        });

        // Until the metadata is current, clients wait in the socket's backlog.
        stop.run_until_cancelled(listener.broker.view.current())
            .await;

        let mut tasks = JoinSet::new();
        loop {
            tokio::select! {
                Some(Ok(socket)) = incoming.next() => {
                    let id = listener.accepted.fetch_add(1, Ordering::Relaxed) + 1;
                    tasks.spawn(connection::serve(Arc::clone(&listener), socket, id).boxed());
                }
                Some(_) = tasks.join_next() => {}
                () = stop.cancelled() => break,
            }
        }

        tasks.join_all().await;
    })
}
