//! Adds and removes the replicas of a group.

use crate::group::GroupLink;
use crate::limits::NEW_NODE_WAIT;
use crate::{Error, Group, StateMachine};
use raftline_proto::access::Operation;
use raftline_proto::ids::{NodeId, PartitionIndex};
use raftline_shard::types::{ControllerCommand, Pinning};

impl<M: StateMachine> Group<M> {
    /// Returns the ids of the nodes that have a replica. During a move, these are both the old and the new ones.
    ///
    /// # Errors
    /// Fails if the group was deleted.
    pub fn replicas(&self) -> Result<Vec<u32>, Error> {
        Ok(self
            .link
            .partition()?
            .replicas
            .iter()
            .map(|node| node.0)
            .collect())
    }

    /// Moves the group to exactly these nodes, while it keeps serving. The first is the preferred leader. Returns once the
    /// new replicas have copied the log and the old ones are removed.
    ///
    /// This pins the group: the balancer no longer moves it, and does not replace a replica on a lost node.
    ///
    /// # Errors
    /// Fails if a new node is down or lacks the machine. After [`Error::Timeout`] the move may continue, and the same call
    /// waits for it again.
    pub async fn set_replicas(&self, nodes: impl IntoIterator<Item = u32>) -> Result<(), Error> {
        let nodes = nodes.into_iter().map(NodeId).collect();
        self.link
            .node
            .run(Box::pin(self.link.set_replicas(nodes)))
            .await
    }
}

impl GroupLink {
    async fn set_replicas(&self, nodes: Vec<NodeId>) -> Result<(), Error> {
        self.admit(Operation::Alter)?;
        if nodes.is_empty() {
            return Err(Error::Rejected(
                "a group needs at least one replica".to_owned(),
            ));
        }

        let mut retries = self.node.retries(self.timeout);
        self.wait_for_heartbeats(&nodes).await?;

        let command = ControllerCommand::PlacePartition {
            name: self.name.clone(),
            index: PartitionIndex(0),
            replicas: nodes.clone(),
            witness: None,
            pinning: Pinning::Pinned,
        };

        loop {
            // The command names the group, so it must not reach a later group of that name.
            self.node.current_metadata(&mut retries).await?;
            self.partition()?;

            match self
                .node
                .broker
                .cluster
                .execute(command.clone(), Some(retries.deadline))
                .await
            {
                Ok(_) => break,
                Err(refused) if refused.is_retriable() => retries.pause().await?,
                Err(refused) => return Err(Error::Rejected(refused.text)),
            }
        }

        loop {
            let partition = self.partition()?;
            let is_placed = partition.replicas.len() == nodes.len()
                && nodes.iter().all(|node| partition.replicas.contains(node));
            if is_placed && partition.adding().next().is_none() {
                return Ok(());
            }

            retries.pause().await?;
        }
    }

    /// Waits briefly for the first heartbeats of nodes that have just joined, which count as down until then.
    async fn wait_for_heartbeats(&self, nodes: &[NodeId]) -> Result<(), Error> {
        let broker = &self.node.broker;
        let current = self.partition()?.replicas;
        let is_usable = |node: &NodeId| {
            current.contains(node) || *node == broker.identity.node() || broker.view.is_alive(*node)
        };

        let mut retries = self.node.retries(NEW_NODE_WAIT.min(self.timeout));
        while !nodes.iter().all(is_usable) && retries.pause().await.is_ok() {}

        Ok(())
    }
}
