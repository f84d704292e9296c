//! Finding whoever has to answer in our place, and keeping a connection to each other broker.

use super::inquiry::{Inquiry, decoded, json_text};
use super::local_node::LocalNode;
use crate::engine::coordinator::{Reason, Refused};
use crate::engine::view::NodeView;
use crate::identity::Identity;
use crate::limits;
use crate::peer::Peers;
use crate::peer::forwarding::OtherBroker;
use bytes::Bytes;
use parking_lot::Mutex;
use raftline_proto::ids::{GroupId, NodeId};
use raftline_shard::types::CoordinatorError;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Connections to the other brokers' API, made on first use.
pub(crate) struct Forwarder {
    identity: Arc<Identity>,
    view: Arc<NodeView>,
    peers: Peers,
    /// Each with the address that it is connected to.
    connected: Mutex<BTreeMap<NodeId, (String, OtherBroker)>>,
}

/// Who leads a group.
pub(crate) enum LeaderRoute {
    /// This node.
    Here,
    /// Another one, over this connection.
    There(NodeId, OtherBroker),
}

impl Forwarder {
    pub(super) fn new(node: &LocalNode) -> Self {
        Self {
            identity: Arc::clone(&node.identity),
            view: Arc::clone(&node.view),
            peers: node.peers.clone(),
            connected: Mutex::default(),
        }
    }

    /// Who leads the group; waits a while for somebody to, but not longer than `at_most`.
    pub(crate) async fn leader(&self, group: GroupId, at_most: Duration) -> Result<LeaderRoute, Refused> {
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
        let leader = tokio::time::timeout(at_most.min(limits::FORWARD_LEADER_WAIT), known).await;
        match leader.ok().flatten() {
            Some(leader) if leader == self.identity.node() => Ok(LeaderRoute::Here),
            Some(leader) => Ok(LeaderRoute::There(leader, self.connection(leader).await?)),
            None => Err(CoordinatorError::NotLeader { leader: None }.into()),
        }
    }

    /// A connection to the broker, as it is registered, or else as it is configured.
    pub(crate) async fn connection(&self, node: NodeId) -> Result<OtherBroker, Refused> {
        let address = self.view.image().brokers.get(&node).map(|record| record.grpc_address.clone());
        let address = address.or_else(|| self.peers.states().get(&node).map(|(address, _)| address.clone()));
        let Some(address) = address else {
            return Err(CoordinatorError::NotLeader { leader: Some(node) }.into());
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
                "node {node} at {address}, which must handle this request, cannot be reached: try again"
            ),
            leader: None,
        })?;
        self.connected.lock().insert(node, (address, broker.clone()));
        Ok(broker)
    }

    /// What the other broker answers; `None` if it falls silent meanwhile: somebody else is to be asked then.
    pub(crate) async fn unless_down<T>(&self, node: NodeId, call: impl Future<Output = T>) -> Option<T> {
        let mut changes = self.view.changes();
        let down = async {
            // One that was not heard of before was dialled all the same: it has the whole time.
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

    /// Sends an inquiry to another broker. Returns the answer with any record batches, or a message for operators.
    pub(super) async fn inquire<T: DeserializeOwned>(
        &self,
        node: NodeId,
        inquiry: &Inquiry,
    ) -> Result<(T, Vec<Bytes>), String> {
        let asked = async {
            if !self.view.is_alive(node) {
                return Err("it is down".to_owned());
            }
            let other = self.connection(node).await.map_err(|_| "it cannot be reached")?;
            let answer = self.unless_down(node, other.inspect(json_text(inquiry))).await;
            answer.ok_or("it is down")?.map_err(|status| status.message().to_owned())
        };
        decoded(inquiry.timeout(), asked).await
    }

    /// The connection failed: the next call makes a new one.
    pub(crate) fn forget(&self, node: NodeId) {
        self.connected.lock().remove(&node);
    }

    /// Waits for news of who leads what, or a moment.
    pub(crate) async fn news(&self) {
        let mut changes = self.view.changes();
        drop(tokio::time::timeout(NEWS_WAIT, changes.changed()).await);
    }
}

/// A leader that does not know yet that it leads, or not any more, finds out within this.
const NEWS_WAIT: Duration = Duration::from_millis(100);
