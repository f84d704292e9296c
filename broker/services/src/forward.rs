//! Finds the broker that must handle a request, and keeps a connection to each other broker.

use super::inquiry::{Inquiry, InquiryError, InquiryHandler, decoded, json_text};
use super::local_node::LocalNode;
use crate::limits;
use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use raftline_common::clock::Clock;
use raftline_engine::threads::controller::{Reason, Refused};
use raftline_engine::view::NodeView;
use raftline_identity::Identity;
use raftline_peer::Peers;
use raftline_peer::forwarding::RemoteBroker;
use raftline_proto::ids::{GroupId, NodeId, Term};
use raftline_raft::types::Role;
use raftline_shard::types::ControllerError;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

/// The service that connects to other brokers, on first use, to forward requests.
pub struct Forwarder {
    identity: Arc<Identity>,
    view: Arc<NodeView>,
    peers: Peers,
    clock: Clock,
    /// The open connection to each broker, with the address that was dialled.
    connected: Mutex<HashMap<NodeId, (String, RemoteBroker)>>,
    /// A weak reference, because the handler owns the services.
    inquiry_handler: OnceLock<Weak<dyn InquiryHandler>>,
}

/// The location of a Raft group's leader.
pub(crate) enum LeaderRoute {
    /// This broker is the leader.
    Here,
    /// Another broker is the leader, and is reached through this connection.
    There(NodeId, RemoteBroker),
}

impl Forwarder {
    pub(crate) fn new(node: &LocalNode) -> Self {
        Self {
            identity: Arc::clone(&node.identity),
            view: Arc::clone(&node.view),
            peers: node.peers.clone(),
            clock: node.clock,
            connected: Mutex::default(),
            inquiry_handler: OnceLock::new(),
        }
    }

    /// Returns the location of the Raft group's leader. If there is none, waits for an election for up to `at_most`,
    /// capped by a fixed limit.
    pub(crate) fn leader(
        &self,
        group: GroupId,
        at_most: Duration,
    ) -> BoxFuture<'_, Result<LeaderRoute, Refused>> {
        Box::pin(async move {
            let mut changes = self.view.changes();
            let known = async {
                loop {
                    changes.borrow_and_update();
                    if let Some(leader) = self.view.leader(group).and_then(|known| known.leader) {
                        return Some(leader);
                    }
                    if changes.changed().await.is_err() {
                        return None;
                    }
                }
            };
            let leader =
                tokio::time::timeout(at_most.min(limits::FORWARD_LEADER_WAIT), known).await;

            match leader.ok().flatten() {
                Some(leader) if leader == self.identity.node() => Ok(LeaderRoute::Here),
                Some(leader) => Ok(LeaderRoute::There(leader, self.connection(leader).await?)),
                None => Err(ControllerError::NotLeader { leader: None }.into()),
            }
        })
    }

    /// Returns the broker's registered address, or its configured address if it is not registered.
    ///
    /// The registered addresses in a copied data directory may be those of the original cluster. A copy therefore uses
    /// only an address at which the broker has accepted its handshake.
    fn address(&self, node: NodeId) -> Option<String> {
        let is_copy = self.identity.is_marked_as_copy();
        if !is_copy && let Some(record) = self.view.image().brokers.get(&node) {
            return Some(record.grpc_address.clone());
        }

        let (address, state) = self.peers.states().remove(&node)?;
        if is_copy && !state.connected {
            return None;
        }
        Some(address)
    }

    /// Returns a connection to the broker.
    pub(crate) fn connection(&self, node: NodeId) -> BoxFuture<'_, Result<RemoteBroker, Refused>> {
        Box::pin(async move {
            let Some(address) = self.address(node) else {
                return Err(ControllerError::NotLeader { leader: Some(node) }.into());
            };

            if let Some((known, broker)) = self.connected.lock().get(&node)
                && *known == address
            {
                return Ok(broker.clone());
            }

            let connected = self.peers.connect(&address).await;
            let broker = connected.map_err(|_| Refused {
                reason: Reason::NotLeader,
                text: format!(
                    "broker {node} at {address}, which must handle this request, cannot be reached: try again"
                ),
                leader: None,
            })?;
            self.connected
                .lock()
                .insert(node, (address, broker.clone()));
            Ok(broker)
        })
    }

    /// Awaits `call`. Returns `None` if the broker's heartbeats stop first, so that the caller can try another broker.
    pub(crate) async fn unless_down<T>(
        &self,
        node: NodeId,
        call: impl Future<Output = T>,
    ) -> Option<T> {
        let mut changes = self.view.changes();
        let down = async {
            // A broker that has not sent a heartbeat yet may still be reachable, so it gets the full timeout.
            let mut was_up = false;
            loop {
                let is_up = self.view.is_alive(node);
                if (was_up && !is_up) || changes.changed().await.is_err() {
                    return;
                }
                was_up |= is_up;
            }
        };

        tokio::select! {
            answer = call => Some(answer),
            () = down => None,
        }
    }

    /// Installs the handler of the queries about this broker, which the caller keeps alive.
    pub fn install(&self, handler: Weak<dyn InquiryHandler>) {
        self.inquiry_handler.get_or_init(|| handler);
    }

    /// Sends a JSON query to any broker, including this one. Returns the answer and any record batches.
    pub async fn inquire<T: DeserializeOwned>(
        &self,
        node: NodeId,
        inquiry: Inquiry,
    ) -> Result<(T, Vec<Bytes>), InquiryError> {
        decoded(inquiry.timeout(), self.send_inquiry(node, inquiry)).await
    }

    /// Sends a query to several brokers concurrently.
    pub async fn inquire_all<T: DeserializeOwned>(
        &self,
        nodes: impl IntoIterator<Item = NodeId>,
        inquiry: &Inquiry,
    ) -> BTreeMap<NodeId, Result<T, InquiryError>> {
        let nodes: Vec<NodeId> = nodes.into_iter().collect();

        let mut answers = BTreeMap::new();
        for (node, text) in self.answer_texts(nodes, inquiry).await {
            let answer = text.and_then(|text| {
                serde_json::from_str::<T>(&text).map_err(|_| InquiryError::Unsupported)
            });
            answers.insert(node, answer);
        }

        answers
    }

    /// The part of [`Self::inquire_all`] that does not depend on the type of the answers.
    async fn answer_texts(
        &self,
        nodes: Vec<NodeId>,
        inquiry: &Inquiry,
    ) -> Vec<(NodeId, Result<String, InquiryError>)> {
        let mut requests = Vec::new();
        for node in nodes {
            requests.push(async move {
                let asked = self.send_inquiry(node, inquiry.clone());
                let text = match tokio::time::timeout(inquiry.timeout(), asked).await {
                    Ok(answer) => answer.map(|(text, _)| text),
                    Err(_) => Err(InquiryError::TimedOut),
                };
                (node, text)
            });
        }

        join_all(requests).await
    }

    /// Sends a query whose answer is a `Result` in JSON.
    pub async fn ask_service<T, E>(&self, node: NodeId, inquiry: Inquiry) -> Result<T, E>
    where
        T: DeserializeOwned,
        E: DeserializeOwned + From<InquiryError>,
    {
        let (answer, _) = self.inquire::<Result<T, E>>(node, inquiry).await?;
        answer
    }

    fn send_inquiry(
        &self,
        node: NodeId,
        inquiry: Inquiry,
    ) -> BoxFuture<'_, Result<(String, Vec<Bytes>), InquiryError>> {
        Box::pin(async move {
            if node == self.identity.node() {
                let handler = self.inquiry_handler.get().and_then(Weak::upgrade);
                let handler = handler.ok_or(InquiryError::Down(node))?;
                return Ok(handler.answer(inquiry).await);
            }

            let inquiry = json_text(&inquiry);
            let answer = self.call(node, |other| other.inspect(inquiry)).await?;
            Ok(answer?)
        })
    }

    /// Makes a call to another broker, and gives it up if that broker's heartbeats stop.
    pub async fn call<T>(
        &self,
        node: NodeId,
        call: impl FnOnce(RemoteBroker) -> BoxFuture<'static, T>,
    ) -> Result<T, InquiryError> {
        if !self.view.is_alive(node) {
            return Err(InquiryError::Down(node));
        }

        let other = self.connection(node).await;
        let other = other.map_err(|_| InquiryError::Unreachable(node))?;

        let answer = self.unless_down(node, call(other)).await;
        answer.ok_or(InquiryError::Down(node))
    }

    /// Repeats `attempt` after a transient error, for about as long as an election may take.
    pub async fn retry_briefly<T, E, F>(
        &self,
        attempt: impl Fn() -> F,
        is_transient: fn(&E) -> bool,
    ) -> Result<T, E>
    where
        F: Future<Output = Result<T, E>>,
    {
        let deadline = self.clock.after(limits::FORWARD_LEADER_WAIT);

        loop {
            match attempt().await {
                Err(error) if is_transient(&error) && self.clock.monotonic() < deadline => {}
                result => return result,
            }

            self.wait_for_change().await;
        }
    }

    /// Returns a Raft group's leader, if that broker is up.
    pub fn live_leader(&self, group: GroupId) -> Option<NodeId> {
        self.view
            .leader(group)?
            .leader
            .filter(|node| *node == self.identity.node() || self.view.is_alive(*node))
    }

    /// Returns the term in which this broker is the controller.
    pub fn controller_term(&self) -> Option<Term> {
        let known = self.view.leader(GroupId::METADATA)?;
        (known.role == Role::Leader).then_some(known.term)
    }

    /// Drops a failed connection, so that the next call reconnects.
    pub(crate) fn forget(&self, node: NodeId) {
        self.connected.lock().remove(&node);
    }

    /// Waits until a leader, a peer's liveness or the metadata changes, but at most for a short pause.
    pub async fn wait_for_change(&self) {
        let mut changes = self.view.changes();
        drop(tokio::time::timeout(CHANGE_WAIT, changes.changed()).await);
    }
}

/// The pause before a retry: long enough for a broker to learn that it has won or lost a leadership.
const CHANGE_WAIT: Duration = Duration::from_millis(100);
