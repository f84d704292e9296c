//! Separates Raft connections from gRPC connections. Brokers send Raft messages in their own framing to the gRPC API's
//! port, and this module authorises and serves those connections.

use futures_util::FutureExt as _;
use raftline_config::security::PeerProtocol;
use raftline_listener::acceptor::{Connection, Incoming};
use raftline_listener::connection_security::{SecuredConnection, secure};
use raftline_peer::{PeerProof, PeerService};
use raftline_services::broker::Broker;
use raftline_services::request::{GRPC, RequestContext, Work};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::task::JoinSet;
use tokio_stream::Stream;

/// A stream of the accepted connections that speak gRPC. Raft connections from other brokers are served in background
/// tasks, which end when this stream is dropped.
pub struct GrpcConnections {
    incoming: Incoming,
    broker: Arc<Broker>,
    peers: PeerService,
    /// One task per connection, so the listener's connection limit bounds this set.
    tasks: JoinSet<Option<SecuredConnection>>,
}

impl GrpcConnections {
    pub fn new(incoming: Incoming, broker: Arc<Broker>, peers: PeerService) -> Self {
        Self {
            incoming,
            broker,
            peers,
            tasks: JoinSet::new(),
        }
    }
}

impl Stream for GrpcConnections {
    type Item = io::Result<SecuredConnection>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        while let Poll::Ready(Some(connection)) = Pin::new(&mut self.incoming).poll_next(context) {
            let sorted = classify(connection?, Arc::clone(&self.broker), self.peers.clone());
            self.tasks.spawn(sorted.boxed());
        }
        while let Poll::Ready(Some(sorted)) = self.tasks.poll_join_next(context) {
            if let Some(connection) = sorted? {
                return Poll::Ready(Some(Ok(connection)));
            }
        }
        Poll::Pending
    }
}

/// Performs a new connection's TLS handshake, if any, and returns the connection if it speaks gRPC. A Raft connection
/// from another broker is instead served here until it ends, and the result is `None`.
async fn classify(
    connection: Connection,
    broker: Arc<Broker>,
    peers: PeerService,
) -> Option<SecuredConnection> {
    let connection = secure(
        &broker,
        GRPC.into(),
        broker.security.config.grpc,
        connection,
    )
    .await?;
    if connection.identity.peer_protocol != Some(PeerProtocol::Frames) {
        return Some(connection);
    }

    let caller = connection.identity.as_broker();
    let proof = connection.identity.peer;
    if proof == PeerProof::Missing {
        // The peer's hello is still read, so that it receives an error that names the cause.
        broker
            .admission
            .reject_unauthenticated(&caller, PeerProof::MISSING);
    }

    let address = caller.address;
    let is_allowed = |api| {
        let request = RequestContext {
            api,
            work: Work::Alter,
            ..caller
        };
        broker.admission.ask_gate(&request).is_ok()
    };

    if let Err(error) = peers
        .serve_frames(connection, (address, proof), is_allowed)
        .await
    {
        tracing::debug!(address = address.map(tracing::field::display), %error, "a Raft connection from \
            another broker ended");
    }

    None
}
