//! Registers this broker's addresses with the controller, and keeps them registered.

use super::cluster::Cluster;
use crate::limits;
use raftline_common::log_fields::comma_separated;
use raftline_identity::Identity;
use raftline_proto::metadata::BrokerRecord;
use raftline_shard::types::ControllerCommand;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The advertised addresses, the rack and the state machines of this broker.
#[derive(Clone, Debug, Default)]
pub struct Addresses {
    /// The gRPC listener, as `host:port`.
    pub grpc: String,
    /// The address of each Kafka listener, by listener name.
    pub kafka: BTreeMap<String, String>,
    /// The value of `--rack`.
    pub rack: Option<String>,
    /// The names of the applications' state machines that the broker can run.
    pub machines: BTreeSet<String>,
}

impl Addresses {
    /// Builds the metadata record that registers this broker.
    pub fn record(&self, identity: &Identity) -> BrokerRecord {
        let Self {
            grpc: grpc_address,
            kafka,
            rack,
            machines,
        } = self.clone();

        BrokerRecord {
            node: identity.node(),
            incarnation: identity.incarnation(),
            grpc_address,
            kafka,
            rack,
            machines,
        }
    }
}

/// Registers this broker's addresses with the controller, and registers them again whenever the metadata shows
/// different ones. Returns only if the controller rejects the broker permanently, with the error message.
pub async fn register(cluster: &Cluster, addresses: &Addresses) -> String {
    let mut changes = cluster.view.changes();
    loop {
        changes.borrow_and_update();
        if is_registered(cluster, addresses) {
            // The channel closes only when the engine has stopped, so the process is ending.
            if changes.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
            continue;
        }

        let record = addresses.record(&cluster.identity);
        match cluster
            .attempt(
                ControllerCommand::RegisterBroker(record),
                limits::FORWARD_LEADER_WAIT,
            )
            .await
        {
            Ok(_) => tracing::info!(
                grpc = addresses.grpc,
                kafka = %kafka_listeners(addresses),
                "registered with the controller"
            ),
            Err(refused) if refused.is_retriable() => {
                tracing::debug!(
                    why = refused.text,
                    "this broker is not registered yet: retrying"
                )
            }
            Err(refused) => return refused.text,
        }

        // Wait for the commit to reach the image, or pause before retrying a rejection.
        drop(tokio::time::timeout(RETRY_WAIT, wait_until(cluster, addresses)).await);
    }
}

/// Waits until the metadata has this broker at these addresses. Never returns if the process stops first.
pub async fn registered(cluster: &Cluster, addresses: &Addresses) {
    wait_until(cluster, addresses).await;
    if !is_registered(cluster, addresses) {
        std::future::pending::<()>().await;
    }
}

async fn wait_until(cluster: &Cluster, addresses: &Addresses) {
    let mut changes = cluster.view.changes();
    while !is_registered(cluster, addresses) && changes.changed().await.is_ok() {}
}

fn kafka_listeners(addresses: &Addresses) -> String {
    let listeners = addresses.kafka.iter();
    comma_separated(listeners.map(|(name, address)| format!("{name}={address}")))
}

fn is_registered(cluster: &Cluster, addresses: &Addresses) -> bool {
    let image = cluster.view.image();
    image
        .brokers
        .get(&cluster.identity.node())
        .is_some_and(|record| {
            record.incarnation == cluster.identity.incarnation()
                && record.grpc_address == addresses.grpc
                && record.kafka == addresses.kafka
                && record.rack == addresses.rack
                && record.machines == addresses.machines
        })
}

const RETRY_WAIT: Duration = Duration::from_millis(300);
