//! The applied position of this node's replica.

use crate::context::Retries;
use crate::group::GroupLink;
use crate::{Error, Group, StateMachine};
use raftline_applications::messages::{Answer, Request};
use raftline_proto::access::Operation;

impl<M: StateMachine> Group<M> {
    /// Returns the offset below which this node's replica has applied all commands. It waits while the replica loads.
    ///
    /// A restore or an unsafe recovery reuses offsets, so do not compare offsets across one.
    ///
    /// # Errors
    /// [`Error::NoReplica`] if this node has none, and [`Error::Timeout`] if its replica is stopped.
    pub async fn applied_offset(&self) -> Result<u64, Error> {
        let waiting = Box::pin(self.link.wait_for_offset(0));
        self.link.node.run(waiting).await
    }

    /// Waits until this node's replica has applied the command at `offset`, an [`EntryInfo::offset`](crate::EntryInfo)
    /// from any node. Later [`Local`](crate::Consistency::Local) queries to that replica include the command.
    ///
    /// # Errors
    /// The same as [`Group::applied_offset`].
    pub async fn wait_until_applied(&self, offset: u64) -> Result<(), Error> {
        let waiting = Box::pin(self.link.wait_for_offset(offset.saturating_add(1)));
        self.link.node.run(waiting).await.map(drop)
    }
}

impl GroupLink {
    /// Returns the replica's next offset, once it is at least `least`.
    async fn wait_for_offset(&self, least: u64) -> Result<u64, Error> {
        self.admit(Operation::Read)?;
        let mut retries = self.node.retries(self.timeout);

        loop {
            match self.next_offset(&retries).await? {
                Some(offset) if offset >= least => return Ok(offset),
                _ => self.pause(&mut retries).await?,
            }
        }
    }

    async fn next_offset(&self, retries: &Retries<'_>) -> Result<Option<u64>, Error> {
        let broker = &self.node.broker;
        let own = broker.identity.node();
        let partition = self.partition()?;
        if !partition.replicas.contains(&own) || partition.witnesses().contains(&own) {
            return Err(Error::NoReplica(self.name.clone()));
        }

        let asking =
            broker
                .applications
                .ask_here(self.id, Request::AppliedOffset, retries.deadline);
        let Answer::Reply(reply) = asking.await else {
            return Ok(None);
        };

        Ok(reply.first_chunk().copied().map(u64::from_be_bytes))
    }
}
