//! The APIs that Cargo features can leave out of a build. [`check`] rejects a listener for an API that is left out.
#![cfg_attr(
    not(all(feature = "http", feature = "kafka", feature = "redis")),
    allow(unused_variables)
)]

use super::ServeError;
use raftline_admin::Admin;
use raftline_config::Config;
use raftline_config::security::ListenerSecurity;
use raftline_listener::acceptor::Incoming;
use raftline_listener::kafka_socket::KafkaSocket;
use raftline_listener::protocol_mismatch::ListenerHints;
use raftline_services::broker::Broker;
use std::sync::Arc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Fails if the configuration has a listener that this build cannot serve.
pub(super) fn check(config: &Config) -> Result<(), ServeError> {
    for (feature, is_built, is_configured) in [
        ("http", cfg!(feature = "http"), config.http.is_some()),
        ("kafka", cfg!(feature = "kafka"), !config.kafka.is_empty()),
        (
            "redis",
            cfg!(feature = "redis"),
            config.tables.redis.is_some(),
        ),
    ] {
        if is_configured && !is_built {
            return Err(ServeError::MissingFeature { feature });
        }
    }

    Ok(())
}

/// Runs until the broker stops, even if there is no socket.
pub(super) async fn serve_kafka(
    sockets: Vec<KafkaSocket>,
    broker: Arc<Broker>,
    hints: Arc<ListenerHints>,
) {
    #[cfg(feature = "kafka")]
    raftline_api_kafka::serve(
        (sockets, Arc::clone(&broker.slots.kafka)),
        Arc::clone(&broker),
        Arc::clone(&broker.groups),
        hints,
        broker.stop.clone(),
    )
    .await;

    #[cfg(not(feature = "kafka"))]
    broker.stop.cancelled().await;
}

/// Installs the operations on cluster links, and returns the set of their background tasks.
pub(super) fn start_links(config: &Config, admin: &Admin) -> JoinSet<()> {
    #[cfg(feature = "kafka")]
    let tasks = raftline_links::start(admin, config.link_secrets_dir.clone());
    #[cfg(not(feature = "kafka"))]
    let tasks = JoinSet::new();

    tasks
}

pub(super) async fn serve_http(
    incoming: Incoming,
    admin: Arc<Admin>,
    hints: Arc<ListenerHints>,
    stop: CancellationToken,
) {
    #[cfg(feature = "http")]
    raftline_api_http::serve(incoming, admin, hints, stop).await;
}

pub(super) async fn serve_redis(
    incoming: Incoming,
    broker: Arc<Broker>,
    security: ListenerSecurity,
) {
    #[cfg(feature = "redis")]
    raftline_api_redis::serve(incoming, broker, security).await;
}
