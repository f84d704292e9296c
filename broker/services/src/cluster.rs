//! Metadata changes, such as creating topics and allocating producer ids. Any broker accepts a command, and forwards it
//! unless it is the controller.

pub mod access;
pub mod configs;
mod forwarded_commands;
mod producer_ids;
mod topic_options;

pub use raftline_engine::threads::controller::{Reason, Refused};

use super::admission::{Admission, Denied};
use super::audit::{self, changes};
use super::forward::{Forwarder, LeaderRoute};
use super::local_node::LocalNode;
use super::machines::registry::MachineRegistry;
use super::machines::router::MachineRouter;
use super::request::RequestContext;
use crate::limits;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use producer_ids::ProducerIds;
use raftline_common::clock::Clock;
use raftline_common::log_limit::LogLimit;
use raftline_engine::threads::controller::LocalController;
use raftline_engine::view::NodeView;
use raftline_identity::Identity;
use raftline_peer::machine_stream::CallKind;
use raftline_proto::ids::{GroupId, NodeId, TopicId};
use raftline_proto::time::Monotonic;
use raftline_shard::config::TopicDefaults;
use raftline_shard::controller::brokers::Quorum;
use raftline_shard::controller::default_replication::FAULT_TOLERANT_REPLICATION;
use raftline_shard::controller::internal_topics::InternalTopic;
use raftline_shard::controller::links;
use raftline_shard::controller::placement::check_assignment;
use raftline_shard::controller::plan::{Situation, plan};
use raftline_shard::image::{MetadataImage, TopicImage};
use raftline_shard::limits::{DEFAULT_REPLICATION_LEVEL, PRODUCER_IDS_BLOCK};
use raftline_shard::topic_configs::defaults::DEFAULT_REPLICATION;
use raftline_shard::topic_configs::tiers::needs_bucket;
use raftline_shard::types::{ConfigFault, ControllerCommand, ControllerError, ControllerReply};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The settings that a topic gets when its creator specifies none.
#[derive(Clone, Copy, Debug)]
pub struct NewTopicDefaults {
    /// Whether a metadata request may create a missing topic.
    pub auto_create: bool,
    /// The replication factor. `None` means 3, or the number of brokers if that is lower.
    pub replication: Option<u32>,
    pub partitions: u32,
    /// The `segment.bytes` of new topics, if it differs from the built-in default.
    pub segment_bytes: Option<u64>,
    /// Further default configs for new topics. They do not apply to internal topics.
    pub configs: raftline_config::TopicConfigDefaults,
    /// Whether this broker has a bucket, without which a topic cannot ask for uploads.
    pub has_bucket: bool,
}

/// The reason why a topic lookup or change failed.
#[derive(Clone, Debug)]
pub enum TopicError {
    /// No topic has this name.
    Unknown,
    /// The topic may exist, but this broker's metadata is not current.
    MetadataStale,
    /// The topic does not exist, and the client may not create it.
    Denied,
    /// The controller rejected the creation or change, or could not be reached.
    Refused(Refused),
}

/// The work that precedes the deletion of a topic, given its name and the client's deadline. An error prevents the
/// deletion.
pub type DeletionHook =
    Box<dyn Fn(String, Option<Monotonic>) -> BoxFuture<'static, Result<(), Refused>> + Send + Sync>;

/// The service that looks up topics and sends commands to the controller.
pub struct Cluster {
    pub(crate) identity: Arc<Identity>,
    pub(crate) view: Arc<NodeView>,
    clock: Clock,
    local_controller: LocalController,
    forwarder: Arc<Forwarder>,
    router: Arc<MachineRouter>,
    new_topics: NewTopicDefaults,
    producer_ids: ProducerIds,
    /// A rate limit for warnings about a failure to create an internal topic, because every request that needs the
    /// topic tries again.
    internal_topic_lines: LogLimit,
    pub deletion_hook: OnceLock<DeletionHook>,
    stop: CancellationToken,
}

impl Cluster {
    pub(crate) fn new(
        node: &LocalNode,
        forwarder: &Arc<Forwarder>,
        router: &Arc<MachineRouter>,
        new_topics: NewTopicDefaults,
    ) -> Self {
        topic_options::log_capped_options(&new_topics);

        let brokers = node.peers.states().len() + 1;
        Self {
            identity: Arc::clone(&node.identity),
            view: Arc::clone(&node.view),
            clock: node.clock,
            local_controller: LocalController::new(
                node.shards.clone(),
                Arc::clone(&node.view),
                node.clock,
                brokers,
            ),
            forwarder: Arc::clone(forwarder),
            router: Arc::clone(router),
            new_topics,
            producer_ids: ProducerIds::default(),
            internal_topic_lines: LogLimit::once_in(limits::REPEATED_LOG_INTERVAL),
            deletion_hook: OnceLock::new(),
            stop: node.stop.clone(),
        }
    }

    /// Lets other brokers forward their commands to this service.
    pub(crate) fn routed(self, registry: &mut MachineRegistry) -> Arc<Self> {
        registry.route(CallKind::CONTROLLER, self, Self::answer_forwarded)
    }

    pub const fn new_topics(&self) -> NewTopicDefaults {
        self.new_topics
    }

    /// Returns the replication factor for a new topic that specifies none.
    pub fn default_replication(&self) -> u32 {
        let brokers = || self.view.image().brokers_expected(&self.identity.members());
        self.new_topics
            .replication
            .unwrap_or_else(|| u32::try_from(brokers().clamp(1, 3)).unwrap_or(1))
    }

    /// Executes and audits a controller command. While there is no controller, retries until the deadline, but no
    /// longer than a fixed limit. On success, waits briefly until this broker sees a new topic's leaders, or the start
    /// of a replica move.
    ///
    /// # Errors
    /// Fails if the controller rejects the command or cannot be reached in time.
    pub fn execute(
        &self,
        command: ControllerCommand,
        deadline: Option<Monotonic>,
    ) -> BoxFuture<'_, Result<ControllerReply, Refused>> {
        Box::pin(async move {
            let outcome = audit::recorded(
                || changes::of_command(&command),
                self.execute_with_retries(command.clone(), deadline),
                changes::command_outcome,
            )
            .await;

            if outcome.is_ok() {
                self.log_capped_configs(&command);
            }
            outcome
        })
    }

    async fn execute_with_retries(
        &self,
        command: ControllerCommand,
        deadline: Option<Monotonic>,
    ) -> Result<ControllerReply, Refused> {
        let command = self.with_options(command)?;
        self.check_brokers_are_up(&command)?;
        self.check_bucket(&command)?;
        if let ControllerCommand::Link(command) = &command {
            links::check_command(command)?;
        }

        if let ControllerCommand::DeleteTopic { name, .. } = &command
            && let Some(hook) = self.deletion_hook.get()
        {
            hook(name.clone(), deadline).await?;
        }

        let awaited = match &command {
            ControllerCommand::CreateTopic { .. } | ControllerCommand::PlacePartition { .. } => {
                Some(command.clone())
            }
            _ => None,
        };

        let deadline = self.clock.no_later_than(deadline, limits::FORWARD_TIMEOUT);
        let decided = loop {
            let decided = self
                .attempt(command.clone(), deadline.since(self.clock.monotonic()))
                .await;

            // Retry only if the command was not executed, or is safe to repeat.
            let again = |refused: &Refused| match refused.reason {
                Reason::NotLeader | Reason::Busy => true,
                Reason::OutcomeUnknown => {
                    matches!(
                        command,
                        ControllerCommand::Link(_)
                        | ControllerCommand::ConfirmMetadata
                        // The controller recognises a repetition by the topic's id. A client's retry would have a new
                        // id, and find that the topic exists.
                        | ControllerCommand::CreateTopic { .. }
                        | ControllerCommand::AddPartitions { .. }
                    ) && !self.awaits_deletion(&command)
                }
                _ => false,
            };
            if !decided.as_ref().is_err_and(again)
                || self.clock.monotonic() >= deadline
                || self.stop.is_cancelled()
            {
                break decided;
            }

            self.forwarder.wait_for_change().await;
        };

        if let (Ok(_), Some(command)) = (&decided, awaited) {
            self.wait_until(|| self.is_visible(&command)).await;
        }
        decided
    }

    /// Returns whether the command would create a topic whose name is not free yet, because its deletion is pending.
    fn awaits_deletion(&self, command: &ControllerCommand) -> bool {
        matches!(command, ControllerCommand::CreateTopic { name, .. } if self.view.image().topic_changes.is_deleting(name))
    }

    /// Executes a command only if this broker is the controller, and retries briefly while it is busy. The caller
    /// audits the command.
    pub async fn execute_locally(
        &self,
        command: ControllerCommand,
    ) -> Result<ControllerReply, Refused> {
        let attempt = || self.local_controller.execute(command.clone());
        let is_busy = |refused: &Refused| refused.reason == Reason::Busy;

        self.forwarder.retry_briefly(attempt, is_busy).await
    }

    /// Sends the command to the controller once. Waits up to `at_most` for a controller to be elected.
    pub(crate) async fn attempt(
        &self,
        command: ControllerCommand,
        at_most: Duration,
    ) -> Result<ControllerReply, Refused> {
        if matches!(command, ControllerCommand::RecoverMetadata { .. }) {
            return self.local_controller.execute(command).await;
        }

        let (node, leader) = match self.forwarder.leader(GroupId::METADATA, at_most).await? {
            LeaderRoute::Here => return self.local_controller.execute(command).await,
            LeaderRoute::There(node, _) if self.is_streamed(&command) => {
                return self.stream_command(node, command).await;
            }
            LeaderRoute::There(node, leader) => (node, leader),
        };

        match self
            .forwarder
            .unless_down(node, leader.send_command(command))
            .await
        {
            Some(Ok(decided)) => decided,
            failed => {
                self.forwarder.forget(node);
                let status = failed.and_then(Result::err);
                let status = status
                    .as_ref()
                    .map_or("no response", |status| status.message());
                tracing::debug!(%node, status, "no valid response came from the controller, broker {node}, \
                    so a forwarded metadata change may or may not have taken effect");
                Err(ControllerError::OutcomeUnknown.into())
            }
        }
    }

    /// Rejects a command that turns a topic's uploads on, unless this broker has a bucket.
    fn check_bucket(&self, command: &ControllerCommand) -> Result<(), ControllerError> {
        let enabled = match command {
            _ if self.new_topics.has_bucket => None,
            ControllerCommand::CreateTopic { configs, .. } => {
                configs.iter().find(|(key, value)| needs_bucket(key, value))
            }
            ControllerCommand::AlterTopic { name, configs } => self.topic(name).and_then(|topic| {
                configs
                    .iter()
                    .filter_map(|(key, value)| Some((key, value.as_ref()?)))
                    .find(|&(key, value)| {
                        needs_bucket(key, value) && topic.configs.get(key) != Some(value)
                    })
            }),
            _ => None,
        };
        let Some((name, value)) = enabled else {
            return Ok(());
        };

        let why = "this broker has no bucket. Start every broker with --bucket URL";
        Err(ControllerError::InvalidConfig {
            name: name.clone(),
            value: value.clone(),
            fault: ConfigFault::Value(why.to_owned()),
        })
    }

    /// Rejects a command that assigns replicas to a broker that is down, because the reassignment would wait for that
    /// broker indefinitely. Unknown brokers pass this check, and the controller rejects them.
    fn check_brokers_are_up(&self, command: &ControllerCommand) -> Result<(), Refused> {
        let own = self.identity.node();
        let alive = self.view.alive();
        let image = self.view.image();
        let coming;
        let assignment = match command {
            ControllerCommand::CreateTopic { assignment, .. }
            | ControllerCommand::AddPartitions { assignment, .. } => assignment,
            ControllerCommand::PlacePartition {
                name,
                index,
                replicas,
                ..
            } => {
                let partition = image
                    .topics
                    .named(name)
                    .and_then(|topic| topic.partitions.get(index.0 as usize));
                let is_there =
                    |node: &NodeId| partition.is_some_and(|known| known.replicas.contains(node));
                coming = replicas
                    .iter()
                    .copied()
                    .filter(|node| !is_there(node))
                    .map(|node| vec![node])
                    .collect();

                &coming
            }
            _ => return Ok(()),
        };

        let answers = |node: NodeId| {
            !image.brokers.contains_key(&node) || node == own || alive.contains(&node)
        };
        check_assignment(assignment, answers).map_err(|text| Refused {
            reason: Reason::InvalidRequest,
            text,
            leader: None,
        })
    }

    /// Returns metadata that includes every change acknowledged before this call, or `None` if this broker does not
    /// catch up in time.
    ///
    /// # Errors
    /// Fails if the controller cannot confirm its commit index.
    pub fn confirmed_image(
        &self,
        deadline: Option<Monotonic>,
    ) -> BoxFuture<'_, Result<Option<Arc<MetadataImage>>, Refused>> {
        Box::pin(async move {
            let deadline = self.clock.no_later_than(deadline, limits::FORWARD_TIMEOUT);
            let mut changes = self.view.changes();
            let ControllerReply::Through(through) = self
                .execute(ControllerCommand::ConfirmMetadata, Some(deadline))
                .await?
            else {
                return Ok(None);
            };

            let reached = async {
                while self.view.image().applied < through && changes.changed().await.is_ok() {}
            };
            let _ = tokio::time::timeout(deadline.since(self.clock.monotonic()), reached).await;
            Ok(Some(self.view.image()).filter(|image| image.applied >= through))
        })
    }

    /// Checks a command against this broker's metadata without executing it.
    ///
    /// # Errors
    /// Returns the error with which the controller would reject the command.
    pub fn validate(&self, command: &ControllerCommand) -> Result<(), Refused> {
        self.check_brokers_are_up(command)?;
        Ok(self.dry_run(command)?)
    }

    /// Works like [`Self::validate`], but does not check that the brokers of an explicit assignment are up.
    ///
    /// # Errors
    /// Returns the controller's own error.
    pub fn dry_run(&self, command: &ControllerCommand) -> Result<(), ControllerError> {
        self.check_bucket(command)?;

        let mut alive = self.view.alive();
        alive.insert(self.identity.node());

        let partitions = self.new_topics.partitions;
        let replication = self.default_replication();
        let defaults = TopicDefaults {
            partitions,
            replication,
        };

        let conditions = self.view.conditions();
        let image = &self.view.image();
        let quorum = Quorum::default();
        let situation = Situation {
            image,
            alive: &alive,
            conditions: &conditions,
            defaults,
            quorum,
        };

        let command = self.with_options(command.clone())?;
        plan(situation, &command).map(drop)
    }

    /// Builds the command that creates a topic. Zero partitions or replicas select the default.
    pub fn create_topic_command(
        &self,
        name: String,
        (partitions, replication): (u32, u32),
        configs: BTreeMap<String, String>,
        assignment: Vec<Vec<NodeId>>,
    ) -> ControllerCommand {
        let mut configs = self.new_topic_configs(&name, configs);
        if replication == 0
            && self.default_replication() < FAULT_TOLERANT_REPLICATION
            && self.view.image().feature_level >= DEFAULT_REPLICATION_LEVEL
        {
            configs.insert(DEFAULT_REPLICATION.to_owned(), "true".to_owned());
        }

        ControllerCommand::CreateTopic {
            id: TopicId(rand::random()),
            name,
            partitions: (partitions != 0).then_some(partitions),
            // Always explicit, so that the default does not shrink to the number of brokers registered so far.
            replication: Some(if replication == 0 {
                self.default_replication()
            } else {
                replication
            }),
            configs,
            assignment,
        }
    }

    /// Returns the topic, if this broker's metadata has it.
    pub fn topic(&self, name: &str) -> Option<Arc<TopicImage>> {
        let image = self.view.image();
        image.topics.named(name).cloned()
    }

    /// Looks up a topic by name.
    ///
    /// # Errors
    /// [`TopicError`] says whether the topic does not exist or this broker's metadata is not current.
    pub fn find(&self, name: &str) -> Result<Arc<TopicImage>, TopicError> {
        // Read this first: the missing metadata may arrive between the two reads.
        let may_be_there = self.view.may_lack_topics(self.identity.node());
        self.topic(name).ok_or(if may_be_there {
            TopicError::MetadataStale
        } else {
            TopicError::Unknown
        })
    }

    /// Looks up a topic. Creates a missing one with the defaults if the client asks for that and has permission, and
    /// `auto-create-topics` is on.
    ///
    /// # Errors
    /// [`TopicError`] says why the topic was neither found nor created.
    pub async fn find_or_create(
        &self,
        admission: &Admission,
        request: &RequestContext,
        name: &str,
        is_wanted: bool,
    ) -> Result<Arc<TopicImage>, TopicError> {
        let found = self.find(name);
        if found.is_ok()
            || !(is_wanted && self.new_topics.auto_create)
            || self.view.image().topic_changes.is_deleting(name)
        {
            return found;
        }
        admission
            .require_auto_create(request, name)
            .map_err(|Denied| TopicError::Denied)?;
        self.create_default_topic(name).await
    }

    /// Creates a topic with the defaults. A concurrent creation counts as success.
    async fn create_default_topic(&self, name: &str) -> Result<Arc<TopicImage>, TopicError> {
        if let Some(topic) = InternalTopic::named(name) {
            self.create_internal_topic(topic)
                .await
                .map_err(TopicError::Refused)?;
        } else {
            let creation =
                self.create_topic_command(name.to_owned(), (0, 0), BTreeMap::new(), Vec::new());
            match self.execute(creation, None).await {
                Ok(_) => {}
                // Another client has just created the topic.
                Err(refused) if refused.reason == Reason::TopicExists => {
                    self.wait_until(|| self.has_leaders(name)).await;
                }
                Err(refused) => return Err(TopicError::Refused(refused)),
            }
        }

        self.topic(name).ok_or(TopicError::MetadataStale)
    }

    /// Creates an internal topic. A concurrent creation or a temporary failure is not an error: the caller checks
    /// whether the topic exists, and its client retries.
    ///
    /// # Errors
    /// Fails if the topic cannot be created until an operator changes the cluster.
    pub fn create_internal_topic<'a>(
        &'a self,
        topic: &'a InternalTopic,
    ) -> BoxFuture<'a, Result<(), Refused>> {
        Box::pin(async move {
            let numbers = (topic.partitions, 0);
            let creation = self.create_topic_command(
                topic.name.to_owned(),
                numbers,
                topic.initial_configs(),
                Vec::new(),
            );

            // Not audited: the broker makes this change, even if a client's request triggered it.
            if let Err(refused) = self.execute_with_retries(creation, None).await {
                let is_final = matches!(
                    refused.reason,
                    Reason::LimitExceeded | Reason::InvalidRequest
                );

                if is_final
                    && self
                        .internal_topic_lines
                        .admit(self.clock.monotonic())
                        .is_some()
                {
                    tracing::warn!(
                        why = refused.text,
                        topic = topic.name,
                        "failed to create an internal topic, so requests that need it fail. Fix the cause, and \
                         the next such request creates the topic"
                    );
                } else {
                    tracing::debug!(
                        error = refused.text,
                        topic = topic.name,
                        "an internal topic was not created: the next request that needs it tries again"
                    );
                }

                if is_final {
                    return Err(refused);
                }

                self.wait_until(|| self.has_leaders(topic.name)).await;
            }

            Ok(())
        })
    }

    /// Waits briefly until `is_there` reports that this broker has learned of a committed change, so that the client's
    /// next request to this broker sees it.
    async fn wait_until(&self, is_there: impl Fn() -> bool) {
        let mut changes = self.view.changes();
        let ready = async { while !is_there() && changes.changed().await.is_ok() {} };
        // After the timeout, the caller responds with the view as it is.
        drop(tokio::time::timeout(TOPIC_READY_WAIT, ready).await);
    }

    /// Returns whether this broker's copy of the cluster state already shows the effect of the command.
    fn is_visible(&self, command: &ControllerCommand) -> bool {
        match command {
            ControllerCommand::CreateTopic { name, .. } => self.has_leaders(name),
            // A cancelled move names no target replicas to wait for.
            ControllerCommand::PlacePartition { replicas, .. } if replicas.is_empty() => true,
            ControllerCommand::PlacePartition {
                name,
                index,
                replicas,
                ..
            } => {
                let topic = self.topic(name);
                let partition = topic
                    .as_ref()
                    .and_then(|topic| topic.partitions.get(index.0 as usize));
                partition.is_some_and(|partition| partition.wanted().eq(replicas.iter().copied()))
            }
            _ => true,
        }
    }

    /// Returns whether this broker knows a leader for each partition of the topic, so that the first produce is not
    /// rejected.
    fn has_leaders(&self, name: &str) -> bool {
        let has_leader = |group| {
            self.view
                .leader(group)
                .is_some_and(|known| known.leader.is_some())
        };
        let led = |topic: &TopicImage| {
            topic
                .partitions
                .iter()
                .all(|partition| has_leader(partition.group))
        };

        self.topic(name).is_some_and(|topic| led(&topic))
    }

    /// Returns a producer id that is unique in the cluster.
    ///
    /// # Errors
    /// Fails if this broker has no ids left and the controller allocates none.
    pub fn producer_id(self: &Arc<Self>) -> BoxFuture<'_, Result<u64, Refused>> {
        Box::pin(async move {
            let id = self
                .producer_ids
                .next_id(limits::FORWARD_TIMEOUT, || self.block_of_ids())
                .await?;
            if self.producer_ids.is_low() {
                let cluster = Arc::clone(self);
                tokio::spawn(async move { cluster.stock_producer_ids().await }.boxed());
            }
            Ok(id)
        })
    }

    /// Fetches a spare block of producer ids. A failure is ignored, because the next request for an id tries again.
    pub(crate) async fn stock_producer_ids(&self) {
        let _ = self.producer_ids.stock(self.block_of_ids()).await;
    }

    /// Asks the controller to allocate [`PRODUCER_IDS_BLOCK`] producer ids to this broker.
    async fn block_of_ids(&self) -> Result<Range<u64>, Refused> {
        match self
            .execute(ControllerCommand::AllocateProducerIds, None)
            .await?
        {
            ControllerReply::ProducerId(first) => Ok(first.0..first.0 + PRODUCER_IDS_BLOCK),
            ControllerReply::Done
            | ControllerReply::Admitted(_)
            | ControllerReply::TopicCreated { .. }
            | ControllerReply::FeatureLevel(_)
            | ControllerReply::SchemaRegistered(_)
            | ControllerReply::Through(_) => Err(ControllerError::OutcomeUnknown.into()),
        }
    }
}

/// How long a response waits for a new topic to reach this broker and elect its leaders.
const TOPIC_READY_WAIT: Duration = Duration::from_secs(3);

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::testing;
    use raftline_engine::threads::handle::Shards;
    use raftline_engine::threads::inbox::{InboxBounds, inbox};
    use raftline_engine::view::GroupLeader;
    use raftline_executor::payload::OutReply;
    use raftline_proto::ids::{Index, Term};
    use raftline_raft::types::Role;
    use raftline_shard::types::{Event, Reply};
    use tokio::io::AsyncReadExt;

    /// Returns the service of node 1, which believes that `leader` is the controller. Node 2 is at `peer`. The local
    /// controller returns `answers` in order.
    pub(crate) fn cluster(
        directory: &std::path::Path,
        leader: NodeId,
        peer: String,
        answers: Vec<Result<ControllerReply, ControllerError>>,
    ) -> Cluster {
        let (sender, mut receiver) = inbox(InboxBounds::default());
        let shards = Shards::new(vec![sender]);
        let here = shards.clone();
        let decide = move || {
            let mut submissions = Vec::new();
            let mut completions = Vec::new();
            for answer in answers {
                while submissions.is_empty() {
                    receiver.take(1, &mut submissions, &mut completions);
                    receiver.park(Duration::from_millis(50));
                }

                let Some(Event::ControllerCommand { request, .. }) = submissions
                    .pop()
                    .map(|submission| submission.events()[0].clone())
                else {
                    panic!("the controller received an unexpected event")
                };

                let sink = here
                    .sinks()
                    .take(0, request)
                    .expect("the request has a sink");
                sink.send(OutReply::Shard(Reply::Controller(answer)));
            }
        };

        std::thread::Builder::new()
            .name("test-coordinator".to_owned())
            .spawn(decide)
            .unwrap();

        let peers = BTreeMap::from([(NodeId(1), String::new()), (NodeId(2), peer)]);
        let node = testing::node(directory, shards, &peers);
        let role = if leader == NodeId(1) {
            Role::Leader
        } else {
            Role::Follower
        };

        node.view.set_leader(
            GroupId::METADATA,
            GroupLeader {
                term: Term(1),
                leader: Some(leader),
                role,
            },
        );

        let forwarder = Arc::new(Forwarder::new(&node));
        let router = Arc::new(MachineRouter::new(&node, &forwarder));
        Cluster::new(&node, &forwarder, &router, testing::new_topics())
    }

    fn change() -> ControllerCommand {
        ControllerCommand::DeleteTopic {
            name: "t".to_owned(),
            id: None,
        }
    }

    #[tokio::test]
    async fn a_command_is_retried_after_not_leader() {
        let directory = tempfile::tempdir().unwrap();
        let answers = vec![
            Err(ControllerError::NotLeader { leader: None }),
            Ok(ControllerReply::Done),
        ];
        let cluster = cluster(directory.path(), NodeId(1), String::new(), answers);
        assert!(matches!(
            cluster.execute(change(), None).await,
            Ok(ControllerReply::Done)
        ));
    }

    #[tokio::test]
    async fn busy_and_unknown_outcomes_are_retried_when_that_is_safe() {
        let directory = tempfile::tempdir().unwrap();
        let through = || Ok(ControllerReply::Through(Index(7)));
        for (command, refused) in [
            (change(), ControllerError::Busy),
            (
                ControllerCommand::ConfirmMetadata,
                ControllerError::OutcomeUnknown,
            ),
            (
                ControllerCommand::AddPartitions {
                    name: "t".to_owned(),
                    total: 2,
                    assignment: Vec::new(),
                },
                ControllerError::OutcomeUnknown,
            ),
        ] {
            let cluster = cluster(
                directory.path(),
                NodeId(1),
                String::new(),
                vec![Err(refused), through()],
            );
            assert_eq!(
                cluster.execute(command, None).await.unwrap(),
                ControllerReply::Through(Index(7))
            );
        }
    }

    #[tokio::test]
    async fn a_change_with_an_unknown_outcome_is_reported_and_not_retried() {
        let directory = tempfile::tempdir().unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let cluster = cluster(directory.path(), NodeId(2), address, Vec::new());
        let heard = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            // Read the preface and first frames, then disconnect. The sender cannot know whether the command arrived.
            stream.read_exact(&mut [0; 64]).await.unwrap();
        });

        let refused = cluster.execute(change(), None).await.map(drop).unwrap_err();
        assert_eq!(refused.reason, Reason::OutcomeUnknown, "{refused:?}");
        heard.await.unwrap();
    }
}
