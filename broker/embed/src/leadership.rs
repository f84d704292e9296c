//! Watches and transfers the leadership of a group.

use crate::group::GroupLink;
use crate::{Error, Group, StateMachine};
use raftline_proto::access::Operation;
use raftline_proto::ids::NodeId;
use raftline_services::leadership::TransferFailure;
use std::fmt;
use std::sync::Arc;

/// The leader of a group, as one node knows it. A paused or isolated node may not know of a newer leader yet, so two
/// nodes can briefly both believe that they lead.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leadership {
    /// The id of the leader's node, or `None` during an election and after this node has stopped.
    pub leader: Option<u32>,
    /// The Raft term, which has at most one leader.
    pub term: u64,
}

/// A subscription to a group's [`Leadership`]. A slow subscriber sees only the latest value.
pub struct LeadershipWatch {
    link: Arc<GroupLink>,
    seen: Option<Leadership>,
}

impl<M: StateMachine> Group<M> {
    /// Returns the current leader, as far as this node knows.
    #[must_use]
    pub fn leadership(&self) -> Leadership {
        self.link.leadership()
    }

    /// Subscribes to changes of the leader.
    #[must_use]
    pub fn watch_leadership(&self) -> LeadershipWatch {
        LeadershipWatch {
            link: Arc::clone(&self.link),
            seen: None,
        }
    }

    /// Makes a node's replica the leader, and waits until it leads. The cluster later returns the leadership to the
    /// preferred leader, which [`Group::set_replicas`] chooses.
    ///
    /// # Errors
    /// Fails if the node has no replica, or does not become the leader in time.
    pub async fn transfer_leadership(&self, node: u32) -> Result<(), Error> {
        self.link
            .node
            .run(Box::pin(self.link.transfer_leadership(node)))
            .await
    }
}

impl LeadershipWatch {
    /// Waits until the leadership differs from the last one returned. The first call returns at once.
    ///
    /// # Errors
    /// Fails if the node has stopped, or the group was deleted.
    pub async fn changed(&mut self) -> Result<Leadership, Error> {
        let broker = &self.link.node.broker;
        let mut changes = broker.view.changes();

        loop {
            self.link.node.check_running()?;
            self.link.partition()?;

            let current = self.link.leadership();
            if self.seen.replace(current) != Some(current) {
                return Ok(current);
            }

            broker.stop.run_until_cancelled(changes.changed()).await;
        }
    }
}

impl GroupLink {
    fn leadership(&self) -> Leadership {
        let known = self.node.broker.view.leader(self.id);
        let mut leadership = known.map_or_else(Leadership::default, |known| Leadership {
            leader: known.leader.map(|node| node.0),
            term: known.term.0,
        });

        // A stopped node's view is frozen, and may still name the node itself.
        if self.node.check_running().is_err() {
            leadership.leader = None;
        }

        leadership
    }

    async fn transfer_leadership(&self, node: u32) -> Result<(), Error> {
        self.admit(Operation::Alter)?;
        let mut retries = self.node.retries(self.timeout);
        let transfers = &self.node.broker.leadership;

        loop {
            self.partition()?;

            match transfers
                .transfer_and_wait(self.id, Some(NodeId(node)))
                .await
            {
                Ok(Some(_)) | Err(TransferFailure::AlreadyLeader(_)) => return Ok(()),
                Err(TransferFailure::NoReplica(_)) => {
                    return Err(Error::Rejected(format!(
                        "node {node} has no replica of {}. Add one with `set_replicas` first",
                        self.name
                    )));
                }
                Ok(None) | Err(_) => retries.pause().await?,
            }
        }
    }
}

impl fmt::Debug for LeadershipWatch {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_tuple("LeadershipWatch")
            .field(&self.link.name)
            .finish()
    }
}
