//! Tests tables against real brokers, through the client crate and the CLI.

#[allow(dead_code, reason = "each has a main")]
#[path = "../../../client/examples"]
mod examples {
    pub mod fenced_lock;
    pub mod leader_election;
    pub mod service_registry;
}
mod bindings;
mod clock_steps;
mod commands;
mod etcd_listener;
mod failover;
mod keys;
mod large;
mod lock_command;
mod locks;
pub mod redis;
mod redis_limits;
mod redis_monitoring;
mod redis_notifications;
mod redis_tracking;
mod redis_workers;
mod transfer;

use crate::common::Broker;
use raftline_client::{
    Client, ClientConfig, KeyRange, KeyValue, NewTable, Revision, Table, Watch, WatchEvent,
};
use raftline_wait::TEST_TIMEOUT;
use std::time::Duration;

/// A time to live that outlasts any test, so that a lock can pass on only by being released.
const LONG_TTL: Duration = Duration::from_secs(600);

/// Fails the test if `future` does not complete in time.
fn in_time<T>(future: impl Future<Output = T>) -> impl Future<Output = T> {
    let future = Box::pin(future);
    async {
        tokio::time::timeout(TEST_TIMEOUT, future)
            .await
            .expect("done in time")
    }
}

/// Starts a broker with the empty table `kv`.
async fn start() -> (Broker, Client, Table) {
    let broker = Broker::start();
    let client = Client::connect([&broker.address], ClientConfig::default())
        .await
        .unwrap();
    client
        .admin()
        .create_table(&NewTable::new("kv"))
        .await
        .unwrap();

    let table = client.table("kv");
    (broker, client, table)
}

/// Watches the whole history of a lock's queue.
fn queue_of(table: &Table, name: &str) -> Watch {
    table.watch_from(KeyRange::prefix(format!("{name}/")), Revision(1))
}

/// Waits for the next put, and skips deletes.
async fn next_put(watch: &mut Watch) -> KeyValue {
    loop {
        if let WatchEvent::Put(entry) = in_time(watch.next()).await.unwrap() {
            return entry;
        }
    }
}

#[tokio::test]
async fn examples_run() {
    let (_broker, client, _) = start().await;
    in_time(examples::fenced_lock::run(&client)).await.unwrap();
    in_time(examples::leader_election::run(&client))
        .await
        .unwrap();
    in_time(examples::service_registry::run(&client))
        .await
        .unwrap();
}
