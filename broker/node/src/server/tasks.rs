//! Starts and supervises the API servers and the background tasks that run until the broker stops.

use super::listeners::Listeners;
use super::{ServeError, StartupContext, io, optional_apis};
use crate::limits;
use futures_util::FutureExt as _;
use raftline_admin::Admin;
use raftline_api_grpc::etcd;
use raftline_api_grpc::peer_frames::GrpcConnections;
use raftline_common::clock::Clock;
use raftline_config::Config;
use raftline_engine::Engine;
use raftline_engine::view::leader_broadcast;
use raftline_identity::ballast;
use raftline_listener::acceptor::Incoming;
use raftline_listener::protocol_mismatch::ListenerHints;
use raftline_peer::Peers;
use std::sync::Arc;
use tokio::task::{JoinError, JoinHandle, JoinSet};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::transport::Server;

/// The tasks of a running broker.
pub(super) struct ServerTasks {
    grpc: JoinHandle<Result<(), tonic::transport::Error>>,
    kafka: JoinHandle<()>,
    http: JoinHandle<()>,
    /// A token that makes the HTTP server stop accepting requests. Stopping the broker also cancels it.
    http_closes: CancellationToken,
    /// The background tasks. They may finish, but must not panic.
    pub(super) tasks: JoinSet<()>,
}

impl ServerTasks {
    /// Waits until a server ends or a background task panics, and returns the error.
    pub(super) async fn failed(&mut self) -> ServeError {
        let unasked = || bug("the listener ended unexpectedly");
        tokio::select! {
            served = &mut self.grpc => match served {
                Ok(Err(error)) => error.into(),
                Ok(Ok(())) => io("failed to serve gRPC clients", unasked()),
                Err(error) => io("failed to serve gRPC clients", bug(error)),
            },
            served = &mut self.kafka => {
                io("failed to serve Kafka clients", served.map_or_else(bug, |()| unasked()))
            }
            served = &mut self.http => {
                io("failed to serve HTTP clients", served.map_or_else(bug, |()| unasked()))
            }
            error = failure(&mut self.tasks) => io("a background task failed", bug(error)),
        }
    }

    /// Closes the HTTP listener, and waits until its requests in progress are answered.
    pub(super) async fn finish_http(&mut self) {
        self.http_closes.cancel();
        if !self.http.is_finished() {
            // A panic no longer matters during shutdown.
            let _ = (&mut self.http).await;
        }
    }

    /// Gives the connections, which have been signalled to stop, a limited time to finish. Then aborts all tasks.
    pub(super) async fn close(mut self) {
        if !self.grpc.is_finished()
            && timeout(limits::CLOSE_TIMEOUT, &mut self.grpc)
                .await
                .is_err()
        {
            // Wait for the task to release its socket, because this process may bind the port again at once.
            self.grpc.abort();
            drop((&mut self.grpc).await);
        }

        for listener in [&mut self.kafka, &mut self.http] {
            if !listener.is_finished()
                && timeout(limits::CLOSE_TIMEOUT, &mut *listener)
                    .await
                    .is_err()
            {
                listener.abort();
                drop(listener.await);
            }
        }
        self.tasks.shutdown().await;
    }
}

/// Adds the next step to a failure that only a bug can cause.
fn bug(cause: impl std::fmt::Display) -> std::io::Error {
    std::io::Error::other(format!(
        "{cause}. This is a bug in Raftline. Start the broker again, and report it with `raftline debug \
         bundle`"
    ))
}

/// Waits until a task panics. Tasks that finish normally are ignored.
async fn failure(tasks: &mut JoinSet<()>) -> JoinError {
    loop {
        match tasks.join_next().await {
            Some(Err(error)) => return error,
            Some(Ok(())) => {}
            None => std::future::pending().await,
        }
    }
}

/// Starts the API servers and the background tasks, and then connects to the peers.
pub(super) fn start(
    config: &Config,
    StartupContext {
        identity, clock, ..
    }: StartupContext<'_>,
    peers: &Peers,
    engine: &Engine,
    admin: &Arc<Admin>,
    listeners: Listeners,
) -> ServerTasks {
    let broker = &admin.broker;
    let view = engine.view();
    let node = identity.node();
    let stop = &broker.stop;
    let mut tasks = optional_apis::start_links(config, admin);
    let told = listeners.advertised_addresses();
    let hints = Arc::new(ListenerHints::new(clock, told.grpc, &told.kafka, told.http));
    let incoming = Incoming::new(
        listeners.grpc,
        Arc::clone(&broker.slots.grpc),
        config.security.grpc,
    )
    .for_grpc_only(Arc::clone(&hints));
    let native = grpc(incoming, admin, peers, engine, clock, stop);

    let etcd = listeners
        .etcd
        .zip(config.tables.etcd.as_ref())
        .map(|((socket, _), listener)| {
            enable_tcp_keepalive(&socket);
            let incoming = Incoming::new(socket, Arc::clone(&broker.slots.grpc), listener.security);
            let connections = etcd::connections(incoming, Arc::clone(broker), listener.security);
            let gateway = etcd::gateway::Gateway::new(admin);
            http2_server()
                .max_concurrent_streams(limits::ETCD_STREAMS_PER_CONNECTION_MAX)
                .http2_keepalive_interval(Some(limits::ETCD_PING_INTERVAL))
                .accept_http1(true)
                .serve_with_incoming_shutdown(gateway, connections, stop.clone().cancelled_owned())
        });

    let grpc_server = tokio::spawn(async {
        match etcd {
            Some(etcd) => tokio::try_join!(native, etcd).map(drop),
            None => native.await,
        }
    });

    let kafka_server = tokio::spawn(
        optional_apis::serve_kafka(listeners.kafka, Arc::clone(broker), Arc::clone(&hints)).boxed(),
    );

    let http_closes = stop.child_token();
    let http_server = match listeners.http {
        Some((socket, _)) => {
            let incoming =
                Incoming::new(socket, Arc::clone(&broker.slots.http), config.security.http);
            tokio::spawn(
                optional_apis::serve_http(incoming, Arc::clone(admin), hints, http_closes.clone())
                    .boxed(),
            )
        }
        None => tokio::spawn(http_closes.clone().cancelled_owned().boxed()),
    };

    if let Some(((socket, _), listener)) = listeners.redis.zip(config.tables.redis.as_ref()) {
        enable_tcp_keepalive(&socket);
        let incoming = Incoming::new(socket, Arc::clone(&broker.slots.kafka), listener.security);
        tasks.spawn(
            optional_apis::serve_redis(incoming, Arc::clone(broker), listener.security).boxed(),
        );
    }

    broker.spawn_tasks(&mut tasks);
    admin.spawn_tasks(&mut tasks);
    tasks.spawn(leader_broadcast::broadcast(Arc::clone(view), node, peers.outbox()).boxed());

    // Reserve the ballast before peers rely on this node, so that it can restart even if the disk fills up.
    if let Err(error) = ballast::reserve(&config.data_dir) {
        tracing::warn!(%error, "failed to reserve disk space for the next start, so this broker will be \
            unable to restart if the disk fills up. Free some disk space");
    }

    // Dial last, because a peer that sees this node connects back immediately.
    peers.dial(engine.heartbeat(), view, clock, stop, &mut tasks);
    ServerTasks {
        grpc: grpc_server,
        kafka: kafka_server,
        http: http_server,
        http_closes,
        tasks,
    }
}

fn grpc(
    incoming: Incoming,
    admin: &Arc<Admin>,
    peers: &Peers,
    engine: &Engine,
    clock: Clock,
    stop: &CancellationToken,
) -> impl Future<Output = Result<(), tonic::transport::Error>> + use<> {
    let peers = peers.service(
        engine.shards().clone(),
        engine.heartbeat().clone(),
        Arc::clone(engine.view()),
        clock,
        stop.clone(),
    );
    let incoming = GrpcConnections::new(incoming, Arc::clone(&admin.broker), peers.clone());

    http2_server()
        .add_routes(raftline_api_grpc::routes(admin, peers))
        .serve_with_incoming_shutdown(incoming, stop.clone().cancelled_owned())
}

/// Turns on TCP keepalive for the connections that a listener accepts, which inherit the option.
fn enable_tcp_keepalive(listener: &tokio::net::TcpListener) {
    let keepalive = socket2::TcpKeepalive::new()
        .with_time(limits::TCP_KEEPALIVE)
        .with_interval(limits::TCP_KEEPALIVE);
    if let Err(error) = socket2::SockRef::from(listener).set_tcp_keepalive(&keepalive) {
        tracing::warn!(%error, "TCP keepalive could not be turned on, so the connection of a vanished \
            client stays open for up to two hours");
    }
}

fn http2_server() -> Server {
    Server::builder()
        .initial_stream_window_size(limits::HTTP2_STREAM_WINDOW_BYTES)
        .initial_connection_window_size(limits::HTTP2_CONNECTION_WINDOW_BYTES)
        .max_frame_size(limits::HTTP2_FRAME_BYTES)
        .max_concurrent_streams(limits::STREAMS_PER_CONNECTION_MAX)
        // A client may cancel all its calls at once. By default, more than 20 would close its connection.
        .http2_max_pending_accept_reset_streams(Some(limits::STREAMS_PER_CONNECTION_MAX as usize))
        .http2_keepalive_interval(Some(limits::SERVER_PING_INTERVAL))
        .http2_keepalive_timeout(Some(limits::SERVER_PING_TIMEOUT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_listener_that_ends_unexpectedly_is_an_error() {
        let mut serving = ServerTasks {
            grpc: tokio::spawn(std::future::pending()),
            kafka: tokio::spawn(async {}),
            http: tokio::spawn(std::future::pending()),
            http_closes: CancellationToken::new(),
            tasks: JoinSet::new(),
        };
        let error = serving.failed().await;
        assert!(error.to_string().contains("serve Kafka clients"), "{error}");

        serving.grpc.abort();
        serving.http.abort();
    }

    #[tokio::test]
    async fn a_task_that_panics_is_an_error_but_one_that_finishes_is_not() {
        let mut tasks = JoinSet::new();
        tasks.spawn(async {});
        tasks.spawn(async { panic!("a deliberate panic") });
        tasks.spawn(std::future::pending());
        let error = failure(&mut tasks).await;
        assert!(error.to_string().contains("a deliberate panic"), "{error}");
        assert_eq!(tasks.len(), 1);
    }
}
