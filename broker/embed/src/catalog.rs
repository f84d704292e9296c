//! Creates, opens, lists and deletes groups.

use crate::context::{NodeContext, Retries};
use crate::group::GroupLink;
use crate::limits::{SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN, TIMEOUT};
use crate::{Error, Group, Node, StateMachine};
use raftline_proto::access::Operation;
use raftline_services::cluster::Reason;
use raftline_shard::image::{MetadataImage, TopicImage};
use raftline_shard::topic_configs::machines::{self, machine_of};
use raftline_shard::types::ControllerCommand;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// The settings of a new group.
#[derive(Clone, Debug, Default)]
pub struct GroupOptions {
    replicas: Option<u32>,
    snapshot_bytes: Option<u64>,
}

/// A node's access to the cluster's groups, for tasks that cannot borrow the [`Node`]. Clones are cheap, and do not keep
/// the node running.
#[derive(Clone)]
pub struct Catalog {
    context: Arc<NodeContext>,
}

impl GroupOptions {
    /// Sets the number of replicas. The default is 3, or the number of nodes if that is lower. It grows to 3
    /// when enough nodes have the machine.
    #[must_use]
    pub const fn replicas(mut self, count: u32) -> Self {
        self.replicas = Some(count);
        self
    }

    /// Sets the size of the commands after which a snapshot is taken, instead of 16 MiB. A larger state is saved only
    /// when the commands have outgrown its last snapshot.
    #[must_use]
    pub const fn snapshot_bytes(mut self, bytes: u64) -> Self {
        self.snapshot_bytes = Some(bytes);
        self
    }

    fn configs(&self, machine: &str) -> BTreeMap<String, String> {
        let mut configs = machines::configs(machine, self.snapshot_bytes);

        // The log is deleted in whole segments, so frequent snapshots save space only if the segments are small.
        if let Some(bytes) = self.snapshot_bytes {
            let segment_bytes = bytes.clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX);
            configs.insert("segment.bytes".to_owned(), segment_bytes.to_string());
        }

        configs
    }
}

impl Node {
    /// Returns a handle with this node's methods for opening and listing groups.
    #[must_use]
    pub fn catalog(&self) -> Catalog {
        Catalog {
            context: Arc::clone(&self.context),
        }
    }

    /// Opens an existing group.
    ///
    /// # Errors
    /// Fails if the group does not exist, or belongs to another machine.
    pub async fn open<M: StateMachine>(&self, name: &str) -> Result<Group<M>, Error> {
        self.catalog().open(name).await
    }

    /// Opens a group, and creates it with the default options if it does not exist. All nodes may call this at once.
    ///
    /// # Errors
    /// The same as [`Node::open_or_create_with`].
    pub async fn open_or_create<M: StateMachine>(&self, name: &str) -> Result<Group<M>, Error> {
        self.catalog().open_or_create(name).await
    }

    /// Opens a group, and creates it if it does not exist. An existing group keeps its options.
    ///
    /// After a restart, this waits up to 30 seconds for a majority of the nodes, because the group may have been
    /// deleted meanwhile. Without one, it then opens the group that this node remembers.
    ///
    /// # Errors
    /// Fails if the name is not a valid topic name or is in other use, or if too few nodes have registered the machine
    /// within 30 seconds.
    pub async fn open_or_create_with<M: StateMachine>(
        &self,
        name: &str,
        options: GroupOptions,
    ) -> Result<Group<M>, Error> {
        self.catalog().open_or_create_with(name, options).await
    }

    /// Returns the groups of type `M` in this node's metadata, sorted by name. A node that reaches no controller returns
    /// those that it remembers, unlike [`Catalog::current_groups`].
    #[must_use]
    pub fn groups<M: StateMachine>(&self) -> Vec<Group<M>> {
        self.catalog().groups()
    }
}

impl Catalog {
    /// Returns the id of the node.
    #[must_use]
    pub fn node_id(&self) -> u32 {
        self.context.broker.identity.node().0
    }

    /// Returns whether the node has stopped.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.context.check_running().is_err()
    }

    /// Opens an existing group.
    ///
    /// # Errors
    /// The same as [`Node::open`].
    pub async fn open<M: StateMachine>(&self, name: &str) -> Result<Group<M>, Error> {
        let topic = self.context.run(Box::pin(self.context.find(name))).await?;
        self.handle(&topic)
    }

    /// Opens a group, and creates it with the default options if it does not exist.
    ///
    /// # Errors
    /// The same as [`Node::open_or_create_with`].
    pub async fn open_or_create<M: StateMachine>(&self, name: &str) -> Result<Group<M>, Error> {
        self.open_or_create_with(name, GroupOptions::default())
            .await
    }

    /// Opens a group, and creates it if it does not exist.
    ///
    /// # Errors
    /// The same as [`Node::open_or_create_with`].
    pub async fn open_or_create_with<M: StateMachine>(
        &self,
        name: &str,
        options: GroupOptions,
    ) -> Result<Group<M>, Error> {
        let creating = Box::pin(self.context.find_or_create(name, M::NAME, options));
        let topic = self.context.run(creating).await?;

        self.handle(&topic)
    }

    /// Returns the groups of type `M` in this node's metadata, sorted by name.
    #[must_use]
    pub fn groups<M: StateMachine>(&self) -> Vec<Group<M>> {
        self.groups_in(&self.context.broker.view.image())
    }

    /// Returns the groups of type `M`, after every creation and deletion that was complete before this call.
    ///
    /// # Errors
    /// Fails if the controller does not answer within 30 seconds.
    pub async fn current_groups<M: StateMachine>(&self) -> Result<Vec<Group<M>>, Error> {
        let mut retries = self.context.retries(TIMEOUT);
        let asking = Box::pin(self.context.current_metadata(&mut retries));
        let image = self.context.run(asking).await?;

        Ok(self.groups_in(&image))
    }

    fn groups_in<M: StateMachine>(&self, image: &MetadataImage) -> Vec<Group<M>> {
        let mut groups: Vec<Group<M>> = image
            .topics
            .iter()
            .filter_map(|topic| self.handle(topic).ok())
            .collect();

        groups.sort_by(|left, right| left.name().cmp(right.name()));
        groups
    }

    fn handle<M: StateMachine>(&self, topic: &TopicImage) -> Result<Group<M>, Error> {
        if machine_of(&topic.configs) != Some(M::NAME) {
            return Err(Error::WrongMachine(topic.name.clone()));
        }

        Ok(Group::new(&self.context, topic))
    }
}

impl fmt::Debug for Catalog {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_tuple("Catalog")
            .field(&self.node_id())
            .finish()
    }
}

impl<M: StateMachine> Group<M> {
    /// Deletes the group and its data from all nodes. Succeeds if it is deleted already.
    ///
    /// # Errors
    /// After [`Error::Timeout`], the group may or may not be deleted.
    pub async fn delete(self) -> Result<(), Error> {
        self.link.node.run(Box::pin(self.link.delete())).await
    }
}

impl GroupLink {
    async fn delete(&self) -> Result<(), Error> {
        self.admit(Operation::Delete)?;
        let mut retries = self.node.retries(self.timeout);
        let command = ControllerCommand::DeleteTopic {
            name: self.name.clone(),
            id: Some(self.topic),
        };

        // The loop ends only when this node knows of the deletion, so that the caller can reuse the name.
        let is_deleting = || {
            self.node
                .broker
                .view
                .image()
                .topic_changes
                .is_deleting(&self.name)
        };
        while self.partition().is_ok() || is_deleting() {
            let deleted = self
                .node
                .broker
                .cluster
                .execute(command.clone(), Some(retries.deadline))
                .await;
            if let Err(refused) = deleted
                && !refused.is_retriable()
                && refused.reason != Reason::UnknownTopic
            {
                return Err(Error::Rejected(refused.text));
            }

            retries.pause().await?;
        }

        Ok(())
    }
}

impl NodeContext {
    /// Returns metadata that includes every change that was complete before this call.
    pub async fn current_metadata(
        &self,
        retries: &mut Retries<'_>,
    ) -> Result<Arc<MetadataImage>, Error> {
        loop {
            match self
                .broker
                .cluster
                .confirmed_image(Some(retries.deadline))
                .await
            {
                Ok(Some(image)) => return Ok(image),
                Ok(None) | Err(_) => retries.pause().await?,
            }
        }
    }

    /// Waits for the controller's metadata after a start. The other nodes may start much later than this one.
    async fn wait_for_controller(&self, retries: &mut Retries<'_>) -> Result<(), Error> {
        let own = self.broker.identity.node();
        while self.broker.view.may_lack_topics(own) {
            if retries.pause().await.is_err() {
                break;
            }
        }

        self.check_running()
    }

    async fn find(&self, name: &str) -> Result<Arc<TopicImage>, Error> {
        self.check_running()?;
        if let Some(topic) = self.broker.cluster.topic(name) {
            return Ok(topic);
        }

        let image = self.current_metadata(&mut self.retries(TIMEOUT)).await?;
        image
            .topics
            .named(name)
            .cloned()
            .ok_or_else(|| Error::UnknownGroup(name.to_owned()))
    }

    async fn find_or_create(
        &self,
        name: &str,
        machine: &str,
        options: GroupOptions,
    ) -> Result<Arc<TopicImage>, Error> {
        if options.replicas == Some(0) {
            return Err(Error::Rejected(
                "a group needs at least one replica".to_owned(),
            ));
        }

        let cluster = &self.broker.cluster;
        let mut retries = self.retries(TIMEOUT);
        self.wait_for_controller(&mut retries).await?;

        loop {
            if let Some(topic) = cluster.topic(name) {
                return Ok(topic);
            }

            let configs = options.configs(machine);
            let command = cluster.create_topic_command(
                name.to_owned(),
                (1, options.replicas.unwrap_or(0)),
                configs,
                Vec::new(),
            );
            let Err(refused) = cluster.execute(command, Some(retries.deadline)).await else {
                if cluster.topic(name).is_none() {
                    retries.pause().await?;
                }
                continue;
            };

            match refused.reason {
                // The other nodes may still be starting.
                Reason::InvalidReplication => match retries.pause().await {
                    Err(Error::Timeout) => return Err(Error::Rejected(refused.text)),
                    paused => paused?,
                },
                reason if reason == Reason::TopicExists || refused.is_retriable() => {
                    retries.pause().await?
                }
                _ => return Err(Error::Rejected(refused.text)),
            }
        }
    }
}
