//! The handle of a group, and its queries. Commands are in `proposal`, and operations in `leadership` and `membership`.

use crate::context::{NodeContext, Retries};
use crate::limits::TIMEOUT;
use crate::session::Session;
use crate::{Codec, Error, MESSAGE_BYTES_MAX, StateMachine};
use bytes::Bytes;
use raftline_applications::messages::{Answer, ReadMode, Request};
use raftline_proto::access::Operation;
use raftline_proto::ids::{GroupId, TopicId};
use raftline_proto::metadata::PartitionRecord;
use raftline_shard::image::TopicImage;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

/// A handle to one replicated state machine. It works on any node, even one without a replica. Clones are cheap.
pub struct Group<M> {
    pub(crate) link: Arc<GroupLink>,
    machine: PhantomData<fn() -> M>,
}

/// The guarantee about the state that a query sees.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Consistency {
    /// The state includes every command that completed before the query began. Any replica can answer, after a round
    /// trip to a majority that concurrent queries share.
    #[default]
    Linearizable,
    /// The same, but a leader that holds a lease skips the round trip. This trusts the nodes' clocks to run at similar
    /// rates, and needs [`NodeBuilder::leader_leases`](crate::NodeBuilder::leader_leases).
    Lease,
    /// The state may be outdated. A replica that has caught up once since its start answers even without a majority.
    Local,
}

/// The part of a [`Group`] that does not depend on the type of its machine.
#[derive(Clone)]
pub(crate) struct GroupLink {
    pub node: Arc<NodeContext>,
    pub name: String,
    pub topic: TopicId,
    pub id: GroupId,
    pub session: Arc<Session>,
    pub timeout: Duration,
    principal: Option<String>,
}

impl<M: StateMachine> Group<M> {
    pub(crate) fn new(node: &Arc<NodeContext>, topic: &TopicImage) -> Self {
        Self::of(GroupLink {
            node: Arc::clone(node),
            name: topic.name.clone(),
            topic: topic.id,
            id: topic.partitions[0].group,
            session: node.session(topic.id),
            timeout: TIMEOUT,
            principal: None,
        })
    }

    /// Returns the group's name, which is also the name of the topic that holds its log.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.link.name
    }

    /// Returns a handle whose operations give up after this time, instead of 30 seconds.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self::of(GroupLink {
            timeout,
            ..GroupLink::clone(&self.link)
        })
    }

    /// Returns a handle that has only the permissions of a principal, such as `User:alice`, if the node enforces ACLs.
    /// On the group's topic, commands need `write`, queries `read`, deletion `delete`, and other changes `alter`. The
    /// program itself must authenticate the user.
    #[must_use]
    pub fn on_behalf_of(&self, principal: impl Into<String>) -> Self {
        Self::of(GroupLink {
            principal: Some(principal.into()),
            ..GroupLink::clone(&self.link)
        })
    }

    /// Asks the state machine a question. This node's replica answers if it can, and otherwise the leader.
    ///
    /// # Errors
    /// Fails if no replica answers in time, or if the query or its answer is too large.
    pub async fn query(
        &self,
        query: M::Query,
        consistency: Consistency,
    ) -> Result<M::Answer, Error> {
        let mode = match consistency {
            Consistency::Linearizable => ReadMode::ReadIndex,
            Consistency::Lease => ReadMode::Lease,
            Consistency::Local => ReadMode::Local,
        };
        let request = Request::Query(mode, encode(&query)?);

        decode(&self.link.node.run(self.link.query(&request)).await?)
    }

    /// Takes a snapshot now, and waits until it is committed. It includes every command that completed before this call,
    /// and the older log is deleted a second later.
    ///
    /// # Errors
    /// [`Error::Machine`] if the machine's snapshot fails. After [`Error::Timeout`], the snapshot may still complete, so
    /// give a large state more time with [`Group::with_timeout`].
    pub async fn snapshot(&self) -> Result<(), Error> {
        self.link.node.run(Box::pin(self.link.snapshot())).await
    }

    fn of(link: GroupLink) -> Self {
        Self {
            link: Arc::new(link),
            machine: PhantomData,
        }
    }
}

impl GroupLink {
    /// Checks that the node runs, and that the handle's principal may perform an operation.
    pub fn admit(&self, operation: Operation) -> Result<(), Error> {
        self.node.check_running()?;

        match &self.principal {
            Some(principal)
                if !self
                    .node
                    .broker
                    .applications
                    .is_allowed(principal, operation, &self.name) =>
            {
                Err(Error::Denied(format!(
                    "{principal:?} lacks the permission `{operation}` on the topic {}. An administrator can grant it \
                     with `raftline acl create`",
                    self.name
                )))
            }
            _ => Ok(()),
        }
    }

    /// Returns the group's replicas, as this node knows them.
    pub fn partition(&self) -> Result<PartitionRecord, Error> {
        let found = self
            .node
            .broker
            .view
            .with_image(|image| image.topics.get(self.topic)?.partitions.first().cloned());
        found.ok_or_else(|| Error::UnknownGroup(self.name.clone()))
    }

    pub async fn attempt(&self, request: &Request, retries: &Retries<'_>) -> Answer {
        self.node
            .broker
            .applications
            .attempt(self.id, request, retries.deadline)
            .await
    }

    /// Waits before the next attempt. Fails if there must be none.
    pub async fn pause(&self, retries: &mut Retries<'_>) -> Result<(), Error> {
        self.partition()?;
        retries.pause().await
    }

    async fn snapshot(&self) -> Result<(), Error> {
        self.admit(Operation::Alter)?;
        let mut retries = self.node.retries(self.timeout);

        loop {
            match self.attempt(&Request::Snapshot, &retries).await {
                Answer::Reply(_) => return Ok(()),
                Answer::Invalid(why) => return Err(Error::Machine(why)),
                _ => self.pause(&mut retries).await?,
            }
        }
    }

    async fn query(&self, request: &Request) -> Result<Bytes, Error> {
        self.admit(Operation::Read)?;
        let mut retries = self.node.retries(self.timeout);

        let window = if matches!(request, Request::Query(ReadMode::Local, _)) {
            &self.session.windows.local_queries
        } else {
            &self.session.windows.linearizable_queries
        };
        let _permit = window.enter(&retries).await?;

        loop {
            match self.attempt(request, &retries).await {
                Answer::Reply(answer) => return Ok(answer),
                Answer::ReplyTooLarge(bytes) => return Err(Error::TooLarge(bytes)),
                Answer::Invalid(why) => return Err(Error::Machine(why)),
                _ => self.pause(&mut retries).await?,
            }
        }
    }
}

impl<M> Clone for Group<M> {
    fn clone(&self) -> Self {
        Self {
            link: Arc::clone(&self.link),
            machine: PhantomData,
        }
    }
}

impl<M> fmt::Debug for Group<M> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_tuple("Group")
            .field(&self.link.name)
            .finish()
    }
}

pub(crate) fn encode(value: &impl Codec) -> Result<Bytes, Error> {
    let bytes = value
        .encode()
        .map_err(|error| Error::Codec(error.to_string()))?;
    if bytes.len() > MESSAGE_BYTES_MAX {
        return Err(Error::TooLarge(bytes.len() as u64));
    }

    Ok(bytes.into())
}

pub(crate) fn decode<T: Codec>(bytes: &[u8]) -> Result<T, Error> {
    T::decode(bytes).map_err(|error| Error::Codec(error.to_string()))
}
