//! Brokers send their frames to the port of the native API. Here they are told from those who speak gRPC, and pass the gate.

use super::incoming::{Connection, Incoming};
use crate::peer::PeerService;
use crate::services::broker::Broker;
use crate::services::gate::{ANONYMOUS, BROKERS, RequestContext, Work};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio_stream::Stream;

/// The connections that are for gRPC. Those of frames are served meanwhile, until this is dropped.
pub(crate) struct ForGrpc {
    incoming: Incoming,
    broker: Arc<Broker>,
    peers: PeerService,
    /// Bounded by the listener's places.
    sorting: JoinSet<Option<Connection>>,
}

impl ForGrpc {
    pub(crate) fn new(incoming: Incoming, broker: Arc<Broker>, peers: PeerService) -> Self {
        Self { incoming, broker, peers, sorting: JoinSet::new() }
    }
}

impl Stream for ForGrpc {
    type Item = io::Result<Connection>;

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
async fn sort(mut connection: Connection, broker: Arc<Broker>, peers: PeerService) -> Option<Connection> {
    if !connection.is_of_frames().await.ok()? {
        return Some(connection);
    }
    let address = connection.peer();
    let is_allowed = |api| {
        let request = RequestContext {
            principal: ANONYMOUS.into(),
            client_id: "".into(),
            address,
            listener: BROKERS.into(),
            api,
            version: 1,
            work: Work::Alter,
            deadline: None,
            throttled: Duration::ZERO,
        };
        broker.authorize(&request).is_ok()
    };
    if let Err(error) = peers.serve_frames(connection, address, is_allowed).await {
        tracing::debug!(?address, %error, "a connection of frames has ended");
    }
    None
}
