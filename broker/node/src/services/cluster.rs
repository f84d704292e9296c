//! What the cluster decides: topics made, changed, grown and deleted, and ids for producers. Any broker answers: it asks its
//! own replica if that leads the coordinator group, and else the broker that does.

pub(crate) mod access;
pub(crate) mod configs;
mod producer_ids;

pub(crate) use crate::engine::coordinator::{Reason, Refused};

use super::admission::{Admission, Denied};
use super::audit::{self, changes};
use super::forward::{Forwarder, LeaderRoute};
use super::local_node::LocalNode;
use super::request::RequestContext;
use crate::clock::Clock;
use crate::engine::coordinator::Coordinator;
use crate::engine::view::NodeView;
use crate::identity::Identity;
use crate::limits;
use crate::log_limit::LogLimit;
use producer_ids::ProducerIds;
use raftline_proto::ids::{GroupId, NodeId, TopicId};
use raftline_proto::time::Monotonic;
use raftline_shard::config::TopicDefaults;
use raftline_shard::coordinator::brokers::Quorum;
use raftline_shard::coordinator::internal::InternalTopic;
use raftline_shard::coordinator::placement::check_assignment;
use raftline_shard::coordinator::plan::{Situation, plan};
use raftline_shard::image::{MetadataImage, TopicImage};
use raftline_shard::limits::PRODUCER_IDS_BLOCK;
use raftline_shard::types::{CoordinatorCommand, CoordinatorError, CoordinatorReply};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// What new topics are like where their creators do not say.
#[derive(Clone, Copy, Debug)]
pub struct NewTopics {
    /// Whether topics that clients name are made.
    pub auto_create: bool,
    /// Replicas; `None`: 3, or as many as there are brokers.
    pub replication: Option<u32>,
    pub partitions: u32,
    /// `segment.bytes`, where this is not the built-in default.
    pub segment_bytes: Option<u64>,
    /// Further configs. They do not apply to internal topics.
    pub configs: crate::config::TopicConfigDefaults,
}

/// Why there is no topic to tell a client of.
#[derive(Clone, Debug)]
pub(crate) enum NoTopic {
    /// There is none of this name.
    Unknown,
    /// There may be one that this broker has not heard of yet.
    PerhapsThere,
    /// There is none, and the client may not make it.
    Denied,
    /// It was to be made, and could not be.
    Refused(Refused),
}

/// The cluster, as this broker's clients ask it.
pub struct Cluster {
    pub(super) identity: Arc<Identity>,
    pub(super) view: Arc<NodeView>,
    clock: Clock,
    own: Coordinator,
    forwarder: Arc<Forwarder>,
    new_topics: NewTopics,
    producer_ids: ProducerIds,
    /// For lines about internal topics, which each request tries to make.
    internal_topic_lines: LogLimit,
    stop: CancellationToken,
}

impl Cluster {
    pub(super) fn new(node: &LocalNode, forwarder: &Arc<Forwarder>, new_topics: NewTopics) -> Self {
        let brokers = node.peers.states().len() + 1;
        Self {
            identity: Arc::clone(&node.identity),
            view: Arc::clone(&node.view),
            clock: node.clock,
            own: Coordinator::new(node.shards.clone(), Arc::clone(&node.view), node.clock, brokers),
            forwarder: Arc::clone(forwarder),
            new_topics,
            producer_ids: ProducerIds::default(),
            internal_topic_lines: LogLimit::once_in(limits::REPEATED_LINE_EVERY),
            stop: node.stop.clone(),
        }
    }

    /// What new topics are like.
    pub(crate) const fn new_topics(&self) -> NewTopics {
        self.new_topics
    }

    /// How many replicas a new topic has that does not say.
    pub(crate) fn default_replication(&self) -> u32 {
        let brokers = || self.view.image().brokers_expected(&self.identity.members());
        self.new_topics.replication.unwrap_or_else(|| u32::try_from(brokers().clamp(1, 3)).unwrap_or(1))
    }

    /// Has the command decided. When this returns, a topic that was made is there, and led, as a rule, and replicas that are to
    /// move are known here to do so. Where there is nobody to
    /// decide, it is tried again until the deadline, but not for long.
    ///
    /// # Errors
    /// As the coordinator refuses it, or it has no leader for long.
    pub(crate) async fn execute(
        &self,
        command: CoordinatorCommand,
        deadline: Option<Monotonic>,
    ) -> Result<CoordinatorReply, Refused> {
        audit::recorded(
            || changes::of_command(&command),
            Box::pin(self.decide(command.clone(), deadline)),
            changes::decided,
        )
        .await
    }

    async fn decide(
        &self,
        command: CoordinatorCommand,
        deadline: Option<Monotonic>,
    ) -> Result<CoordinatorReply, Refused> {
        self.check_places(&command)?;
        let awaited = match &command {
            CoordinatorCommand::CreateTopic { .. } | CoordinatorCommand::PlacePartition { .. } => {
                Some(command.clone())
            }
            _ => None,
        };
        let deadline = self.clock.no_later_than(deadline, limits::FORWARD_TIMEOUT);
        let decided = loop {
            let decided = self.attempt(command.clone(), deadline.since(self.clock.monotonic())).await;
            // Nothing was done, or it changes nothing: whoever leads by now is asked.
            let again = |refused: &Refused| match refused.reason {
                Reason::NotLeader | Reason::Busy => true,
                Reason::OutcomeUnknown => command == CoordinatorCommand::ConfirmMetadata,
                _ => false,
            };
            if !decided.as_ref().is_err_and(again)
                || self.clock.monotonic() >= deadline
                || self.stop.is_cancelled()
            {
                break decided;
            }
            self.forwarder.news().await;
        };
        if let (Ok(_), Some(command)) = (&decided, awaited) {
            self.wait_until(|| self.sees(&command)).await;
        }
        decided
    }

    /// Asks whoever leads now, once; waits at most so long for somebody to lead.
    pub(super) async fn attempt(
        &self,
        command: CoordinatorCommand,
        at_most: Duration,
    ) -> Result<CoordinatorReply, Refused> {
        if matches!(command, CoordinatorCommand::RecoverCoordinator { .. }) {
            return self.own.execute(command).await;
        }
        let (node, leader) = match self.forwarder.leader(GroupId::COORDINATOR, at_most).await? {
            LeaderRoute::Here => return self.own.execute(command).await,
            LeaderRoute::There(node, leader) => (node, leader),
        };
        match self.forwarder.unless_down(node, leader.coordinate(command)).await {
            Some(Ok(decided)) => decided,
            failed => {
                self.forwarder.forget(node);
                let status = failed.and_then(Result::err);
                tracing::debug!(%node, ?status, "the coordinator's leader did not answer");
                Err(CoordinatorError::OutcomeUnknown.into())
            }
        }
    }

    /// Whether the brokers that somebody wants replicas on answer. The coordinator would have them wait for one that is down;
    /// those that it does not know are its to refuse.
    fn check_places(&self, command: &CoordinatorCommand) -> Result<(), Refused> {
        let (own, alive, image) = (self.identity.node(), self.view.alive(), self.view.image());
        let coming;
        let assignment = match command {
            CoordinatorCommand::CreateTopic { assignment, .. }
            | CoordinatorCommand::AddPartitions { assignment, .. } => assignment,
            CoordinatorCommand::PlacePartition { name, index, replicas, .. } => {
                let partition =
                    image.topics.named(name).and_then(|topic| topic.partitions.get(index.0 as usize));
                let is_there = |node: &NodeId| partition.is_some_and(|known| known.replicas.contains(node));
                coming =
                    replicas.iter().copied().filter(|node| !is_there(node)).map(|node| vec![node]).collect();
                &coming
            }
            _ => return Ok(()),
        };
        let answers =
            |node: NodeId| !image.brokers.contains_key(&node) || node == own || alive.contains(&node);
        check_assignment(assignment, answers).map_err(|text| Refused {
            reason: Reason::InvalidRequest,
            text,
            leader: None,
        })
    }

    /// The metadata with everything that anybody was told of before this was asked; `None` if this broker does not hear of it in time.
    ///
    /// # Errors
    /// Nobody can say how much that is.
    pub(crate) async fn confirmed_image(
        &self,
        deadline: Option<Monotonic>,
    ) -> Result<Option<Arc<MetadataImage>>, Refused> {
        let deadline = self.clock.no_later_than(deadline, limits::FORWARD_TIMEOUT);
        let mut changes = self.view.changes();
        let CoordinatorReply::Through(through) =
            self.execute(CoordinatorCommand::ConfirmMetadata, Some(deadline)).await?
        else {
            return Ok(None);
        };
        let reached =
            async { while self.view.image().applied < through && changes.changed().await.is_ok() {} };
        let _ = tokio::time::timeout(deadline.since(self.clock.monotonic()), reached).await;
        Ok(Some(self.view.image()).filter(|image| image.applied >= through))
    }

    /// Says what the coordinator would say, as far as this broker knows the cluster; changes nothing.
    ///
    /// # Errors
    /// What it would refuse.
    pub(crate) fn validate(&self, command: &CoordinatorCommand) -> Result<(), Refused> {
        self.check_places(command)?;
        let mut alive = self.view.alive();
        alive.insert(self.identity.node());
        let (partitions, replication) = (self.new_topics.partitions, self.default_replication());
        let defaults = TopicDefaults { partitions, replication };
        let conditions = self.view.conditions();
        let (image, quorum) = (&self.view.image(), Quorum::default());
        let situation = Situation { image, alive: &alive, conditions: &conditions, defaults, quorum };
        plan(situation, command).map(drop).map_err(Refused::from)
    }

    /// The command that makes a topic; zero partitions or replicas mean the cluster's default.
    pub(crate) fn creation(
        &self,
        name: String,
        (partitions, replication): (u32, u32),
        mut configs: BTreeMap<String, String>,
        assignment: Vec<Vec<NodeId>>,
    ) -> CoordinatorCommand {
        if let Some(bytes) = self.new_topics.segment_bytes {
            configs.entry(SEGMENT_BYTES.to_owned()).or_insert_with(|| bytes.to_string());
        }
        if !raftline_shard::coordinator::internal::is_internal(&name) {
            configs = self.new_topics.configs.entries().chain(configs).collect();
        }
        CoordinatorCommand::CreateTopic {
            id: TopicId(rand::random()),
            name,
            partitions: (partitions != 0).then_some(partitions),
            // Said here, so that a default never shrinks to the brokers that happen to be registered by now.
            replication: Some(if replication == 0 { self.default_replication() } else { replication }),
            configs,
            assignment,
        }
    }

    /// The topic of this name, if this broker knows it.
    pub(crate) fn topic(&self, name: &str) -> Option<Arc<TopicImage>> {
        let image = self.view.image();
        image.topics.named(name).cloned()
    }

    /// The topic of this name.
    ///
    /// # Errors
    /// [`NoTopic`] says whether there is none, or whether this broker cannot say.
    pub(crate) fn find(&self, name: &str) -> Result<Arc<TopicImage>, NoTopic> {
        // Asked first: the missing metadata may arrive between the two.
        let may_be_there = self.view.may_lack_topics(self.identity.node());
        self.topic(name).ok_or(if may_be_there { NoTopic::PerhapsThere } else { NoTopic::Unknown })
    }

    /// The topic of this name. If there is none, makes it with the defaults, where the client wants that and may, and this broker's
    /// configuration (`auto-create-topics`) allows it.
    ///
    /// # Errors
    /// [`NoTopic`] says why there is none to tell of.
    pub(crate) async fn find_or_create(
        &self,
        admission: &Admission,
        request: &RequestContext,
        name: &str,
        is_wanted: bool,
    ) -> Result<Arc<TopicImage>, NoTopic> {
        let found = self.find(name);
        if found.is_ok() || !(is_wanted && self.new_topics.auto_create) {
            return found;
        }
        admission.demand_auto_creation(request, name).map_err(|Denied| NoTopic::Denied)?;
        self.make_default_topic(name).await
    }

    /// Makes a topic with the defaults, unless somebody else does.
    async fn make_default_topic(&self, name: &str) -> Result<Arc<TopicImage>, NoTopic> {
        if let Some(topic) = InternalTopic::named(name) {
            self.make_internal_topic(topic).await.map_err(NoTopic::Refused)?;
        } else {
            let creation = self.creation(name.to_owned(), (0, 0), BTreeMap::new(), Vec::new());
            match self.execute(creation, None).await {
                Ok(_) => {}
                // Somebody else made it meanwhile: just as good.
                Err(refused) if refused.reason == Reason::TopicExists => {
                    self.wait_until(|| self.is_led(name)).await;
                }
                Err(refused) => return Err(NoTopic::Refused(refused)),
            }
        }
        self.topic(name).ok_or(NoTopic::PerhapsThere)
    }

    /// Makes an internal topic. That another broker did meanwhile is just as good; any other failure that may pass shows in
    /// that the topic is not there, and the client asks again.
    ///
    /// # Errors
    /// It cannot be made before somebody changes the cluster.
    pub(crate) async fn make_internal_topic(&self, topic: &InternalTopic) -> Result<(), Refused> {
        let numbers = (topic.partitions, 0);
        let creation = self.creation(topic.name.to_owned(), numbers, topic.first_configs(), Vec::new());
        // The brokers' doing, whichever client gave the occasion.
        if let Err(refused) = self.decide(creation, None).await {
            let is_final = matches!(refused.reason, Reason::LimitExceeded | Reason::InvalidRequest);
            if is_final && self.internal_topic_lines.admit(self.clock.monotonic()).is_some() {
                tracing::warn!(
                    why = refused.text,
                    topic = topic.name,
                    "failed to create an internal topic: features that depend on it are unavailable"
                );
            } else {
                tracing::debug!(error = refused.text, topic = topic.name, "an internal topic was not made");
            }
            if is_final {
                return Err(refused);
            }
            self.wait_until(|| self.is_led(topic.name)).await;
        }
        Ok(())
    }

    /// The coordinator has committed something; this broker's image follows. Whoever asked here should find it here.
    async fn wait_until(&self, is_there: impl Fn() -> bool) {
        let mut changes = self.view.changes();
        let ready = async { while !is_there() && changes.changed().await.is_ok() {} };
        // Whatever is there by then has to do.
        drop(tokio::time::timeout(TOPIC_READY_WAIT, ready).await);
    }

    /// Whether this broker knows what that command did.
    fn sees(&self, command: &CoordinatorCommand) -> bool {
        match command {
            CoordinatorCommand::CreateTopic { name, .. } => self.is_led(name),
            // Where they go back to was never said.
            CoordinatorCommand::PlacePartition { replicas, .. } if replicas.is_empty() => true,
            CoordinatorCommand::PlacePartition { name, index, replicas, .. } => {
                let topic = self.topic(name);
                let partition = topic.as_ref().and_then(|topic| topic.partitions.get(index.0 as usize));
                partition.is_some_and(|partition| partition.wanted().eq(replicas.iter().copied()))
            }
            _ => true,
        }
    }

    /// Whether the topic is known here, and who leads it, so that the first produce does not begin with a refusal.
    fn is_led(&self, name: &str) -> bool {
        let has_leader = |group| self.view.leader(group).is_some_and(|known| known.leader.is_some());
        let led = |topic: &TopicImage| topic.partitions.iter().all(|partition| has_leader(partition.group));
        self.topic(name).is_some_and(|topic| led(&topic))
    }

    /// An id that no other producer of the cluster ever has.
    ///
    /// # Errors
    /// There is none in stock, and the coordinator gives none.
    pub(crate) async fn producer_id(self: &Arc<Self>) -> Result<u64, Refused> {
        let id = self.producer_ids.give(limits::FORWARD_TIMEOUT, || self.block_of_ids()).await?;
        if self.producer_ids.is_low() {
            let cluster = Arc::clone(self);
            tokio::spawn(async move { cluster.stock_producer_ids().await });
        }
        Ok(id)
    }

    /// Has a block in reserve. Without a leader there is nothing to be had: the next client that wants an id has it tried
    /// again.
    pub(crate) async fn stock_producer_ids(&self) {
        let _ = self.producer_ids.stock(self.block_of_ids()).await;
    }

    /// [`PRODUCER_IDS_BLOCK`] ids that nobody else gives away.
    async fn block_of_ids(&self) -> Result<Range<u64>, Refused> {
        match self.execute(CoordinatorCommand::AllocateProducerIds, None).await? {
            CoordinatorReply::ProducerId(first) => Ok(first.0..first.0 + PRODUCER_IDS_BLOCK),
            CoordinatorReply::Done
            | CoordinatorReply::Admitted(_)
            | CoordinatorReply::TopicCreated { .. }
            | CoordinatorReply::FeatureLevel(_)
            | CoordinatorReply::SchemaRegistered(_)
            | CoordinatorReply::Through(_) => Err(CoordinatorError::OutcomeUnknown.into()),
        }
    }
}

/// How long a created topic may take to get here and to elect its leaders before the answer goes out anyway.
const TOPIC_READY_WAIT: Duration = Duration::from_secs(3);

const SEGMENT_BYTES: &str = "segment.bytes";

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::engine::handle::Shards;
    use crate::engine::inbox::{InboxBounds, inbox};
    use crate::engine::payload::OutReply;
    use crate::engine::view::GroupLeader;
    use crate::services::testing;
    use raftline_proto::ids::{Index, Term};
    use raftline_raft::types::Role;
    use raftline_shard::types::{Event, Reply};
    use tokio::io::AsyncReadExt;

    /// Node 1, which takes it that `leader` leads the coordinator group; node 2 is at `peer`. Its own coordinator answers
    /// these, one after the other.
    pub(in crate::services) fn cluster(
        directory: &std::path::Path,
        leader: NodeId,
        peer: String,
        answers: Vec<Result<CoordinatorReply, CoordinatorError>>,
    ) -> Cluster {
        let (sender, mut receiver) = inbox(InboxBounds::default());
        let shards = Shards::new(vec![sender]);
        let here = shards.clone();
        let decide = move || {
            let (mut submissions, mut completions) = (Vec::new(), Vec::new());
            for answer in answers {
                while submissions.is_empty() {
                    receiver.take(1, &mut submissions, &mut completions);
                    receiver.park(Duration::from_millis(50));
                }
                let Some(Event::Coordinate { request, .. }) =
                    submissions.pop().map(|submission| submission.event)
                else {
                    panic!("the coordinator is asked for something else")
                };
                let sink = here.sinks().take(0, request).expect("somebody waits");
                sink.send(OutReply::Shard(Reply::Coordinated(answer)));
            }
        };
        std::thread::Builder::new().name("test-coordinator".to_owned()).spawn(decide).unwrap();
        let peers = BTreeMap::from([(NodeId(1), String::new()), (NodeId(2), peer)]);
        let node = testing::node(directory, shards, &peers);
        let role = if leader == NodeId(1) { Role::Leader } else { Role::Follower };
        node.view.set_leader(GroupId::COORDINATOR, GroupLeader { term: Term(1), leader: Some(leader), role });
        Cluster::new(&node, &Arc::new(Forwarder::new(&node)), testing::new_topics())
    }

    fn change() -> CoordinatorCommand {
        CoordinatorCommand::DeleteTopic { name: "t".to_owned(), id: None }
    }

    #[tokio::test]
    async fn who_leads_by_now_is_asked_if_nothing_was_done() {
        let directory = tempfile::tempdir().unwrap();
        let answers = vec![Err(CoordinatorError::NotLeader { leader: None }), Ok(CoordinatorReply::Done)];
        let cluster = cluster(directory.path(), NodeId(1), String::new(), answers);
        assert!(matches!(cluster.execute(change(), None).await, Ok(CoordinatorReply::Done)));
    }

    #[tokio::test]
    async fn a_coordinator_that_is_busy_or_gone_is_asked_again_where_that_does_no_harm() {
        let directory = tempfile::tempdir().unwrap();
        let through = || Ok(CoordinatorReply::Through(Index(7)));
        for (command, refused) in [
            (change(), CoordinatorError::Busy),
            (CoordinatorCommand::ConfirmMetadata, CoordinatorError::OutcomeUnknown),
        ] {
            let cluster = cluster(directory.path(), NodeId(1), String::new(), vec![Err(refused), through()]);
            assert_eq!(cluster.execute(command, None).await.unwrap(), CoordinatorReply::Through(Index(7)));
        }
    }

    #[tokio::test]
    async fn a_change_that_may_be_made_is_told_as_such_and_not_sent_again() {
        let directory = tempfile::tempdir().unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let cluster = cluster(directory.path(), NodeId(2), address, Vec::new());
        let heard = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            // The preface and the first frames, perhaps the question: whoever hangs up then may have heard it.
            stream.read_exact(&mut [0; 64]).await.unwrap();
        });
        let refused = cluster.execute(change(), None).await.map(drop).unwrap_err();
        assert_eq!(refused.reason, Reason::OutcomeUnknown, "{refused:?}");
        heard.await.unwrap();
    }
}
