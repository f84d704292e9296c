//! Brokers send their frames to the port of the native API. Here they are told from those who speak gRPC, and pass the gate.

use super::incoming::{Connection, Incoming};
use super::securing::{SecuredConnection, secure};
use crate::peer::{PeerProof, PeerService};
use crate::security::PeerProtocol;
use crate::services::broker::Broker;
use crate::services::request::{GRPC, RequestContext, Work};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::task::JoinSet;
use tokio_stream::Stream;

/// The connections that are for gRPC. Those of frames are served meanwhile, until this is dropped.
pub(crate) struct ForGrpc {
    incoming: Incoming,
    broker: Arc<Broker>,
    peers: PeerService,
    /// Bounded by the listener's places.
    sorting: JoinSet<Option<SecuredConnection>>,
}

impl ForGrpc {
    pub(crate) fn new(incoming: Incoming, broker: Arc<Broker>, peers: PeerService) -> Self {
        Self { incoming, broker, peers, sorting: JoinSet::new() }
    }
}

impl Stream for ForGrpc {
    type Item = io::Result<SecuredConnection>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        while let Poll::Ready(Some(connection)) = Pin::new(&mut self.incoming).poll_next(context) {
            let sorted = sort(connection?, Arc::clone(&self.broker), self.peers.clone());
            self.sorting.spawn(sorted);
        }
        while let Poll::Ready(Some(sorted)) = self.sorting.poll_join_next(context) {
            if let Some(connection) = sorted? {
                return Poll::Ready(Some(Ok(connection)));
            }
        }
        Poll::Pending
    }
}

/// Gives the connection back if it is for gRPC.
async fn sort(connection: Connection, broker: Arc<Broker>, peers: PeerService) -> Option<SecuredConnection> {
    let connection = secure(&broker, GRPC.into(), broker.security.config.grpc, connection).await?;
    if connection.visitor.peer_protocol != Some(PeerProtocol::Frames) {
        return Some(connection);
    }
    let (caller, proof) = (connection.visitor.as_broker(), connection.visitor.peer);
    if proof == PeerProof::Missing {
        // Its hello is read all the same, so that it is refused by name.
        broker.admission.turn_away(&caller, PeerProof::MISSING);
    }
    let address = caller.address;
    let is_allowed = |api| {
        let request = RequestContext { api, work: Work::Alter, ..caller };
        broker.admission.ask_gate(&request).is_ok()
    };
    if let Err(error) = peers.serve_frames(connection, (address, proof), is_allowed).await {
        tracing::debug!(?address, %error, "a connection of frames has ended");
    }
    None
}
