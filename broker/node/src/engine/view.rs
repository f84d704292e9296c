//! What the shards publish about the node, for the doors to read without asking a shard.

mod catching_up;

use crate::engine::readmission::WaitingLog;
use raftline_raft::types::Alarm;
use raftline_shard::types::ShardAlarm;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use crate::engine::drops::Drops;
use crate::engine::engine_counts::EngineCounts;
use crate::engine::leader_lines::{self, LeaderLines};
pub use crate::engine::leaderships::GroupLeader;
use crate::engine::leaderships::Leaderships;
use crate::engine::payload::LeaderNews;
use crate::engine::reports::Reports;
use crate::engine::window::ProduceWindow;
use arc_swap::ArcSwap;
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use raftline_proto::ids::{GroupId, Index, NodeId, Term};
use raftline_proto::time::Monotonic;
use raftline_shard::ClockDoubt;
use raftline_shard::image::{MetadataImage, TopicImage};
use raftline_shard::types::{Condition, CoordinatorCommand, CopyCheck, LivenessChange};
use tokio::sync::watch;

/// The node as its shards last described it. May lag a little behind them; never decides anything.
#[derive(Debug)]
pub struct NodeView {
    image: ArcSwap<MetadataImage>,
    changes: watch::Sender<u64>,
    /// Whether the image is one to answer clients from: set once, soon after the start.
    is_current: watch::Sender<bool>,
    /// See [`NodeView::may_lack_topics`].
    has_all_topics: AtomicBool,
    /// Whether any image since the start had one.
    has_quotas: AtomicBool,
    /// Whether the coordinator's log was found damaged since the start.
    pub(crate) were_metadata_damaged: AtomicBool,
    leaderships: RwLock<Leaderships>,
    failures: RwLock<HashMap<GroupId, String>>,
    /// Of the replicas that are closed until others have told their terms; `None` of a damaged one.
    pub(crate) waiting_logs: RwLock<BTreeMap<GroupId, Option<WaitingLog>>>,
    /// The closed replicas of each peer, as it said last.
    closed_elsewhere: RwLock<BTreeMap<NodeId, BTreeSet<GroupId>>>,
    /// Through which entry each peer's doors know the metadata, as it said last.
    applied_elsewhere: RwLock<BTreeMap<NodeId, Index>>,
    /// The peers that were heard of since the start.
    peers: RwLock<BTreeMap<NodeId, Reachability>>,
    visit: AtomicU64,
    /// What the log is to say of leaders.
    leader_lines: LeaderLines,
    /// How each node said it is, this one too.
    conditions: RwLock<BTreeMap<NodeId, Condition>>,
    /// What cannot be, and was: the last of it.
    alarms: RwLock<Alarms>,
    /// What the shards count.
    pub(crate) counts: EngineCounts,
    /// How much the doors let in, by how long the shards' syncs take.
    pub(crate) window: Arc<ProduceWindow>,
    /// What was dropped without an answer.
    pub(crate) drops: Drops,
    /// What the coordinator is to decide for partitions here.
    pub(crate) reports: Reports<CoordinatorCommand>,
    /// The verifications that partitions led here wait for.
    pub(crate) copy_checks: Reports<CopyCheck>,
    /// Whether this node's own wall clock cannot be trusted.
    clock_doubt: Mutex<Option<ClockDoubt>>,
    /// The longest sync that was too long, of late.
    slow_sync: RwLock<Option<(Duration, Monotonic)>>,
    /// When a log had to wait for a descriptor last.
    short_of_descriptors: RwLock<Option<Monotonic>>,
}

/// Alarms since the start.
#[derive(Clone, Debug, Default)]
pub struct Alarms {
    /// How many there were.
    pub count: u64,
    /// The last of them, oldest first.
    pub last: VecDeque<(GroupId, String)>,
    /// How many of each kind.
    pub kinds: BTreeMap<&'static str, u64>,
    /// The last group whose damaged log tail was replicated again. This counts in `kinds` only, because it needs no operator.
    pub repaired_tail: Option<GroupId>,
}

/// So many alarms are kept.
const ALARMS_KEPT: usize = 16;

/// What is known of a peer's node.
#[derive(Clone, Copy, Debug)]
enum Reachability {
    /// It answers; a number that changes when it was away.
    Up { visit: u64 },
    /// It does not.
    Down { since: Monotonic },
}

impl Default for NodeView {
    fn default() -> Self {
        Self {
            image: ArcSwap::default(),
            changes: watch::Sender::new(0),
            is_current: watch::Sender::new(false),
            has_all_topics: AtomicBool::new(false),
            has_quotas: AtomicBool::new(false),
            were_metadata_damaged: AtomicBool::new(false),
            leaderships: RwLock::default(),
            failures: RwLock::default(),
            waiting_logs: RwLock::default(),
            closed_elsewhere: RwLock::default(),
            applied_elsewhere: RwLock::default(),
            peers: RwLock::default(),
            visit: AtomicU64::new(1),
            leader_lines: LeaderLines::default(),
            conditions: RwLock::default(),
            alarms: RwLock::default(),
            counts: EngineCounts::default(),
            window: Arc::default(),
            drops: Drops::default(),
            reports: Reports::default(),
            copy_checks: Reports::default(),
            clock_doubt: Mutex::default(),
            slow_sync: RwLock::default(),
            short_of_descriptors: RwLock::default(),
        }
    }
}

impl NodeView {
    /// The cluster's metadata through some committed entry.
    #[must_use]
    pub fn image(&self) -> Arc<MetadataImage> {
        self.image.load_full()
    }

    /// For a moment, and without counting a reference that all threads share.
    pub(crate) fn with_image<T>(&self, look: impl FnOnce(&MetadataImage) -> T) -> T {
        look(&self.image.load())
    }

    /// Cheaper than a look at the image: every request asks.
    pub(crate) fn has_quotas(&self) -> bool {
        self.has_quotas.load(Ordering::Relaxed)
    }

    /// A receiver that wakes whenever the image, a leader or a peer's liveness changed. The value counts changes
    /// and means nothing else.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// What is known of a group's leader; `None` if this node has not heard of any since its start.
    #[must_use]
    pub fn leader(&self, group: GroupId) -> Option<GroupLeader> {
        self.leaderships.read().leader(group)
    }

    /// The last one that told this node that it leads the group, though it may be silent now.
    pub(crate) fn last_leader(&self, group: GroupId) -> Option<NodeId> {
        self.leaderships.read().last_leader(group)
    }

    /// The replicas in sync, as the last leader that this node knows of saw them; `None` if none has said so yet.
    #[must_use]
    pub fn in_sync(&self, group: GroupId) -> Option<Vec<NodeId>> {
        self.leaderships.read().in_sync(group).map(<[NodeId]>::to_vec)
    }

    /// Whether the peer's replica of the group is closed, as that peer said.
    #[must_use]
    pub fn is_closed_on(&self, node: NodeId, group: GroupId) -> bool {
        self.closed_elsewhere.read().get(&node).is_some_and(|groups| groups.contains(&group))
    }

    /// Waits until the doors of every broker that answers know the metadata through `index`; those whose copy of it is closed
    /// hear of it from others. Not longer than `wait`.
    pub(crate) async fn applied_everywhere(&self, index: Index, wait: Duration) {
        let mut changes = self.changes();
        let lacks =
            |node: &NodeId| self.applied_elsewhere.read().get(node).is_none_or(|applied| *applied < index);
        let known = async { while self.alive().iter().any(lacks) && changes.changed().await.is_ok() {} };
        if tokio::time::timeout(wait, known).await.is_err() {
            let late: Vec<NodeId> = self.alive().into_iter().filter(lacks).collect();
            tracing::info!(?late, "a metadata change was acknowledged before these brokers applied it");
        }
    }

    /// Waits until a peer says that it knows more of the metadata than this node does. Not longer than `at_most`.
    pub(crate) async fn until_behind(&self, at_most: Duration) {
        let mut changes = self.changes();
        let is_behind = || {
            let own = self.image().applied;
            self.applied_elsewhere.read().values().any(|applied| *applied > own)
        };
        let told = async { while !is_behind() && changes.changed().await.is_ok() {} };
        let _ = tokio::time::timeout(at_most, told).await;
    }

    /// A peer says through which entry its doors know the metadata.
    pub(crate) fn heard_of_applied(&self, node: NodeId, index: Index) {
        self.applied_elsewhere.write().insert(node, index);
        self.changed();
    }

    /// Whether this node's copy of the cluster's metadata is closed: then it hears of no change any more.
    pub(crate) fn is_metadata_frozen(&self) -> bool {
        self.failures.read().contains_key(&GroupId::COORDINATOR)
    }

    /// Every replica here that is closed.
    pub(crate) fn closed(&self) -> Vec<GroupId> {
        self.failures.read().keys().copied().collect()
    }

    /// What peers are to be told of who leads what.
    pub(crate) fn leaderships(&self) -> RwLockReadGuard<'_, Leaderships> {
        self.leaderships.read()
    }

    /// Waits until each partition of these topics has had a leader that was heard of here, or its topic is gone. Not longer
    /// than a moment, and only once: one that has none by then may have none for long.
    pub(crate) async fn first_leaders(&self, topics: &[Arc<TopicImage>]) {
        let groups = |topic: &TopicImage| -> Vec<GroupId> {
            topic.partitions.iter().map(|partition| partition.group).collect()
        };
        let mut changes = self.changes();
        let waits = || {
            let (leaderships, image) = (self.leaderships.read(), self.image());
            let there = topics.iter().filter(|topic| image.topics.get(topic.id).is_some());
            there.flat_map(|topic| groups(topic)).any(|group| leaderships.may_get_first(group))
        };
        let led = async { while waits() && changes.changed().await.is_ok() {} };
        if tokio::time::timeout(FIRST_LEADER_WAIT, led).await.is_err() {
            let mut leaderships = self.leaderships.write();
            topics.iter().flat_map(|topic| groups(topic)).for_each(|group| leaderships.waited_for(group));
        }
    }

    /// Counts what [`NodeView::changes`] wakes for.
    pub(crate) fn change_count(&self) -> u64 {
        *self.changes.borrow()
    }

    /// A peer says what it knows of who leads a group. Says whether that is news, for the next [`NodeView::changed`]: a batch may bring thousands.
    pub(crate) fn heard_of_leader(&self, group: GroupId, news: LeaderNews, from: NodeId) -> bool {
        let mut leaderships = self.leaderships.write();
        if !leaderships.hear(group, news, from) {
            return false;
        }
        // Deleted groups are forgotten when they are the most of it.
        let image = self.image();
        if leaderships.heard_count() > 2 * image.topics.partition_count() + ELSEWHERE_MIN {
            let partitions = image.topics.iter().flat_map(|topic| &topic.partitions);
            leaderships.retain_heard(&partitions.map(|partition| partition.group).collect());
        }
        true
    }

    /// A peer says that this node leads a group.
    pub(crate) fn heard_of_itself(&self, group: GroupId, news: LeaderNews) {
        self.leaderships.write().hear_of_itself(group, news);
        self.changed();
    }

    /// A peer says which of its replicas are closed: these, and no others.
    pub(crate) fn heard_of_closed(&self, node: NodeId, groups: Vec<GroupId>) {
        self.closed_elsewhere.write().insert(node, groups.into_iter().collect());
        self.changed();
    }

    /// The peers that answer, each with a number that changes when it was away.
    pub(crate) fn visits(&self) -> BTreeMap<NodeId, u64> {
        let peers = self.peers.read();
        let up = peers.iter().filter_map(|(node, state)| match state {
            Reachability::Up { visit } => Some((*node, *visit)),
            Reachability::Down { .. } => None,
        });
        up.collect()
    }

    /// What people call a group: topic and partition. For logs: it looks through all topics.
    #[must_use]
    pub fn place_of(&self, group: GroupId) -> String {
        let image = self.image();
        let found = image.topics.iter().find_map(|topic| {
            // Groups are numbered as they are made.
            let at = topic.partitions.binary_search_by_key(&group, |partition| partition.group).ok()?;
            Some(format!("{}/{at}", topic.name))
        });
        found.unwrap_or_else(|| unnamed(group))
    }

    /// Another leader leads the group: for the log, which tells it a moment later together with others.
    pub(crate) fn note_new_leader(&self, group: GroupId, leader: NodeId, now: Monotonic) {
        self.leader_lines.note(group, leader, now);
    }

    /// Tells what leaders have changed, if it is time to.
    pub(crate) fn say_new_leaders(&self, now: Monotonic) {
        let Some(leaders) = self.leader_lines.due(now) else { return };
        let image = self.image();
        let mut names = HashMap::from([(GroupId::COORDINATOR, unnamed(GroupId::COORDINATOR))]);
        for topic in image.topics.iter() {
            for (partition, at) in topic.partitions.iter().zip(0..) {
                if leaders.contains_key(&partition.group) {
                    names.insert(partition.group, format!("{}/{at}", topic.name));
                }
            }
        }
        tracing::info!("leaders changed: {}", leader_lines::line(&leaders, &names));
    }

    /// How the node said it is; as if all were well, if it never said.
    #[must_use]
    pub fn condition(&self, node: NodeId) -> Condition {
        self.conditions.read().get(&node).cloned().unwrap_or_default()
    }

    /// Whether this node's own wall clock cannot be trusted: nothing may go by age.
    pub(crate) fn is_clock_doubted(&self) -> bool {
        self.clock_doubt().is_some()
    }

    /// What is wrong with this node's own wall clock, if it cannot be trusted.
    pub(crate) fn clock_doubt(&self) -> Option<ClockDoubt> {
        *self.clock_doubt.lock()
    }

    pub(crate) fn set_clock_doubt(&self, doubt: Option<ClockDoubt>) {
        *self.clock_doubt.lock() = doubt;
    }

    /// How each node said that it is.
    #[must_use]
    pub fn conditions(&self) -> BTreeMap<NodeId, Condition> {
        self.conditions.read().clone()
    }

    /// What could not be, and was.
    #[must_use]
    pub fn alarms(&self) -> Alarms {
        self.alarms.read().clone()
    }

    pub(crate) fn note_alarm(&self, group: GroupId, alarm: &ShardAlarm) {
        let mut alarms = self.alarms.write();
        *alarms.kinds.entry(alarm.kind()).or_default() += 1;
        if matches!(alarm, ShardAlarm::Raft(Alarm::Torn { .. })) {
            alarms.repaired_tail = Some(group);
            return;
        }
        alarms.count += 1;
        alarms.last.push_back((group, alarm.to_string()));
        if alarms.last.len() > ALARMS_KEPT {
            alarms.last.pop_front();
        }
    }

    /// The longest of the syncs that took too long `within` the last moments; `None` if none did.
    #[must_use]
    pub fn slow_sync(&self, now: Monotonic, within: Duration) -> Option<Duration> {
        self.slow_sync.read().filter(|(_, at)| now.since(*at) < within).map(|(took, _)| took)
    }

    /// Whether a log had to wait for a descriptor, no longer ago than `within`.
    #[must_use]
    pub fn was_short_of_descriptors(&self, now: Monotonic, within: Duration) -> bool {
        self.short_of_descriptors.read().is_some_and(|at| now.since(at) < within)
    }

    pub(crate) fn note_short_of_descriptors(&self, now: Monotonic) {
        *self.short_of_descriptors.write() = Some(now);
    }

    pub(crate) fn note_slow_sync(&self, took: Duration, now: Monotonic) {
        let mut slowest = self.slow_sync.write();
        let is_worse = |(known, at): (Duration, Monotonic)| took >= known || now.since(at) >= TROUBLE_KEPT;
        if slowest.is_none_or(is_worse) {
            *slowest = Some((took, now));
        }
    }

    /// Why a group's replica is closed, if its storage failed.
    #[must_use]
    pub fn failure(&self, group: GroupId) -> Option<String> {
        self.failures.read().get(&group).cloned()
    }

    /// Whether the peer's node answers.
    #[must_use]
    pub fn is_alive(&self, node: NodeId) -> bool {
        matches!(self.peers.read().get(&node), Some(Reachability::Up { .. }))
    }

    /// All peers that answer.
    #[must_use]
    pub fn alive(&self) -> BTreeSet<NodeId> {
        self.visits().into_keys().collect()
    }

    /// For how long the peer's node has not answered; zero if it does. One that was never heard of counts from
    /// `started`, and so does one that went before.
    pub(crate) fn silence(&self, node: NodeId, started: Monotonic, now: Monotonic) -> Duration {
        match self.peers.read().get(&node) {
            Some(Reachability::Up { .. }) => Duration::ZERO,
            Some(Reachability::Down { since }) => now.since(started.max(*since)),
            None => now.since(started),
        }
    }

    /// Who leads, and the latest term that is known to have had a leader: Kafka's leader epoch.
    pub(crate) fn leader_and_epoch(&self, group: GroupId) -> Option<(Option<NodeId>, Term)> {
        let leaderships = self.leaderships.read();
        Some((leaderships.leader(group)?.leader, leaderships.led_term(group)))
    }

    pub(crate) fn set_image(&self, image: Arc<MetadataImage>) {
        self.has_quotas.fetch_or(!image.access.quotas.is_empty(), Ordering::Relaxed);
        let before = self.image.swap(Arc::clone(&image));
        if !Arc::ptr_eq(&before.removed, &image.removed) {
            for gone in before
                .brokers
                .values()
                .filter(|broker| image.removed.contains(&(broker.node, broker.incarnation)))
            {
                self.leaderships.write().forget_node(gone.node);
            }
        }
        self.changed();
    }

    /// Those who wait hear of it with the next [`NodeView::changed`]: a turn may bring thousands.
    pub(crate) fn set_leader(&self, group: GroupId, leader: GroupLeader) {
        self.leaderships.write().set_own(group, leader);
    }

    /// As [`NodeView::set_leader`].
    pub(crate) fn set_in_sync(&self, group: GroupId, term: Term, nodes: Vec<NodeId>) {
        self.leaderships.write().set_in_sync(group, term, nodes);
    }

    pub(crate) fn set_failed(&self, group: GroupId, reason: String) {
        self.failures.write().entry(group).or_insert(reason);
        self.changed();
    }

    /// The shard has closed its replica, of which it says nothing any more.
    pub(crate) fn set_closed(&self, group: GroupId, reason: String) {
        self.leaderships.write().close_own(group);
        self.set_failed(group, reason);
    }

    pub(crate) fn remove_group(&self, group: GroupId) {
        self.leaderships.write().remove(group);
        self.set_repaired(group);
    }

    pub(crate) fn set_repaired(&self, group: GroupId) {
        self.failures.write().remove(&group);
        self.changed();
    }

    pub(crate) fn set_liveness(&self, node: NodeId, change: &LivenessChange, now: Monotonic) {
        let state = match change {
            LivenessChange::Up | LivenessChange::Reset => {
                Reachability::Up { visit: self.visit.fetch_add(1, Ordering::Relaxed) }
            }
            LivenessChange::Down => Reachability::Down { since: now },
            LivenessChange::Condition(condition) => {
                self.conditions.write().insert(node, condition.clone());
                return;
            }
        };
        self.peers.write().insert(node, state);
        self.changed();
    }

    /// Wakes those who wait for a change.
    pub(crate) fn changed(&self) {
        self.changes.send_modify(|count| *count = count.wrapping_add(1));
    }
}

/// What a group is called that is no partition, or none any more.
fn unnamed(group: GroupId) -> String {
    match group {
        GroupId::COORDINATOR => "the coordinator's log".to_owned(),
        group => format!("group {group}"),
    }
}

/// A sync that took too long, and connections that were refused, are told of for so long.
pub(crate) const TROUBLE_KEPT: Duration = Duration::from_secs(60);

/// How long a group that has just come about may take to elect its first leader before it counts as one without.
const FIRST_LEADER_WAIT: Duration = Duration::from_secs(2);

/// So many leaders elsewhere are kept, however few partitions the cluster has.
const ELSEWHERE_MIN: usize = 1024;

#[cfg(test)]
mod tests;
