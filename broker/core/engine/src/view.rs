//! The state that shards publish about this broker, which the APIs read without asking a shard.

mod catch_up;
pub mod compaction_failures;
pub mod leader_broadcast;
pub(crate) mod leader_change_log;
pub(crate) mod leaderships;
pub(crate) mod overlap;
pub(crate) mod reports;
pub mod window;

use raftline_collections::CollectOrdered;
use raftline_executor::readmission::WaitingLog;
use raftline_raft::types::Alarm;
use raftline_shard::types::ShardAlarm;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use crate::telemetry::drops::Drops;
use crate::telemetry::metrics::EngineMetrics;
use crate::view::leader_change_log::LeaderChangeLog;
pub use crate::view::leaderships::GroupLeader;
use crate::view::leaderships::Leaderships;
use crate::view::overlap::SyncOverlap;
use crate::view::reports::Reports;
use crate::view::window::ProduceWindow;
use arc_swap::ArcSwap;
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use raftline_executor::payload::LeaderAnnouncement;
use raftline_proto::ids::{GroupId, Index, NodeId, Term};
use raftline_proto::time::Monotonic;
use raftline_shard::ClockDoubt;
use raftline_shard::image::{MetadataImage, TopicImage};
use raftline_shard::types::{
    Condition, ControllerCommand, CopyCheck, FreeCapacity, LivenessChange,
};
use tokio::sync::watch;

/// The broker's state, such as metadata, leaders and peer liveness, as its shards last published it. It may be slightly
/// out of date, and is only used to inform the rest of the broker.
#[derive(Debug)]
pub struct NodeView {
    image: ArcSwap<MetadataImage>,
    changes: watch::Sender<u64>,
    /// True once this broker's metadata is recent enough to serve clients. Set once, soon after startup.
    is_current: watch::Sender<bool>,
    /// True once this broker has applied all metadata that was committed before its start. See
    /// [`NodeView::may_lack_topics`].
    has_all_topics: AtomicBool,
    /// True if the metadata has contained a client quota at any time since startup.
    has_quotas: AtomicBool,
    /// True if corruption was found in the metadata log since startup.
    pub were_metadata_damaged: AtomicBool,
    leaderships: RwLock<Leaderships>,
    failures: RwLock<HashMap<GroupId, String>>,
    /// The log bounds of each replica that is offline because its saved term and vote were lost. `None` means that the
    /// log is corrupt.
    pub waiting_logs: RwLock<BTreeMap<GroupId, Option<WaitingLog>>>,
    /// For each peer, the Raft groups whose replica it last reported as offline.
    closed_elsewhere: RwLock<BTreeMap<NodeId, BTreeSet<GroupId>>>,
    /// The applied metadata index that each peer last reported.
    applied_elsewhere: RwLock<BTreeMap<NodeId, Index>>,
    /// The reachability of each peer seen since startup.
    peers: RwLock<BTreeMap<NodeId, Reachability>>,
    epoch: AtomicU64,
    /// The leader changes that are still to be logged.
    leader_changes: LeaderChangeLog,
    /// The health (stalled shards, disk and clock) that each broker last reported, including this one.
    conditions: RwLock<BTreeMap<NodeId, Condition>>,
    /// The local replicas whose state machine serves no requests.
    pub(crate) stopped_machines: RwLock<BTreeSet<GroupId>>,
    /// This broker's free disk space and table memory, as last measured.
    pub(crate) capacity: RwLock<FreeCapacity>,
    /// The violated invariants that shards have reported.
    alarms: RwLock<Alarms>,
    pub compaction_failures: compaction_failures::CompactionFailures,
    /// The metrics of the shards.
    pub counts: EngineMetrics,
    /// The limit on produced bytes that wait for a majority. It shrinks while fsyncs are slow.
    pub window: Arc<ProduceWindow>,
    /// Decides when sync rounds may overlap.
    pub(crate) overlap: Mutex<SyncOverlap>,
    /// The counters of dropped peer messages.
    pub drops: Drops,
    /// The queue of commands that this broker's partitions need to send to the controller.
    pub reports: Reports<ControllerCommand>,
    /// The queue of requests to verify the checksums of a partition's remaining replicas. A partition's leader makes
    /// such a request before the replication factor is lowered.
    pub copy_checks: Reports<CopyCheck>,
    /// The reason to distrust this broker's wall clock, while there is one.
    clock_doubt: Mutex<Option<ClockDoubt>>,
    /// The duration and time of the slowest recent slow fsync.
    slow_sync: RwLock<Option<(Duration, Monotonic)>>,
    /// The last time that a log could not get a file descriptor.
    short_of_descriptors: RwLock<Option<Monotonic>>,
}

/// The alarms (reports of violated invariants) that shards have raised since startup.
#[derive(Clone, Debug, Default)]
pub struct Alarms {
    /// The total number of alarms.
    pub count: u64,
    /// The most recent alarms, oldest first.
    pub last: VecDeque<(GroupId, String)>,
    /// The number of alarms of each kind.
    pub kinds: BTreeMap<&'static str, u64>,
    /// The last Raft group whose log had a corrupt end that was fetched again from the leader. Such a repair needs no
    /// operator, so it is counted in `kinds` but not in the total number of alarms.
    pub repaired_tail: Option<GroupId>,
}

/// The number of recent alarms that are kept.
const ALARMS_KEPT: usize = 16;

/// Whether a peer's heartbeats are arriving.
#[derive(Clone, Copy, Debug)]
enum Reachability {
    /// The peer is up. The number is a connection epoch, which changes whenever the peer returns or restarts.
    Up { epoch: u64 },
    /// The peer is down.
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
            epoch: AtomicU64::new(1),
            leader_changes: LeaderChangeLog::default(),
            conditions: RwLock::default(),
            stopped_machines: RwLock::default(),
            capacity: RwLock::default(),
            alarms: RwLock::default(),
            compaction_failures: compaction_failures::CompactionFailures::default(),
            counts: EngineMetrics::default(),
            window: Arc::default(),
            overlap: Mutex::default(),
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
    /// Returns the cluster's metadata as of some committed entry.
    #[must_use]
    pub fn image(&self) -> Arc<MetadataImage> {
        self.image.load_full()
    }

    /// Lends the current metadata to `look`, which must be brief. This avoids cloning an `Arc` whose reference count
    /// all threads contend for.
    pub fn with_image<T>(&self, look: impl FnOnce(&MetadataImage) -> T) -> T {
        look(&self.image.load())
    }

    /// Returns true if the metadata has contained a client quota at any time since startup. Every request checks this
    /// flag, which is cheaper than loading the metadata.
    pub fn has_quotas(&self) -> bool {
        self.has_quotas.load(Ordering::Relaxed)
    }

    /// Returns a receiver that wakes whenever the metadata, a leader or a peer's liveness changes. Its value only
    /// counts the changes.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Returns the leader of a Raft group as far as this broker knows, or `None` if no information has arrived since
    /// startup.
    #[must_use]
    pub fn leader(&self, group: GroupId) -> Option<GroupLeader> {
        self.leaderships.read().leader(group)
    }

    /// Returns the broker that peers last named as the group's leader, which may be unreachable now.
    pub fn last_leader(&self, group: GroupId) -> Option<NodeId> {
        self.leaderships.read().last_leader(group)
    }

    /// Returns the in-sync replicas according to the latest known leader, or `None` if no leader has reported them.
    #[must_use]
    pub fn in_sync(&self, group: GroupId) -> Option<Vec<NodeId>> {
        self.leaderships
            .read()
            .in_sync(group)
            .map(<[NodeId]>::to_vec)
    }

    /// Returns true if the peer has reported that its replica of the Raft group is offline.
    #[must_use]
    pub fn is_closed_on(&self, node: NodeId, group: GroupId) -> bool {
        self.closed_elsewhere
            .read()
            .get(&node)
            .is_some_and(|groups| groups.contains(&group))
    }

    /// Waits at most `wait` until every reachable broker serves the metadata through `index` to its clients. It also
    /// waits for a broker whose own metadata replica is offline, because that broker fetches the metadata from its
    /// peers.
    pub(crate) async fn applied_everywhere(&self, index: Index, wait: Duration) {
        let mut changes = self.changes();
        let lacks = |node: &NodeId| {
            self.applied_elsewhere
                .read()
                .get(node)
                .is_none_or(|applied| *applied < index)
        };
        let known =
            async { while self.alive().iter().any(lacks) && changes.changed().await.is_ok() {} };

        if tokio::time::timeout(wait, known).await.is_err() {
            let late: Vec<NodeId> = self.alive().into_iter().filter(lacks).collect();
            tracing::info!(
                late = %late.iter().map(NodeId::to_string).collect::<Vec<_>>().join(","),
                "some brokers are slow to apply a metadata change, so they may briefly return outdated \
                 metadata. `late` lists their ids"
            );
        }
    }

    /// Waits at most `at_most` until a peer reports a higher metadata index than this broker's.
    pub async fn until_behind(&self, at_most: Duration) {
        let mut changes = self.changes();
        let is_behind = || {
            let own = self.image().applied;
            self.applied_elsewhere
                .read()
                .values()
                .any(|applied| *applied > own)
        };
        let told = async { while !is_behind() && changes.changed().await.is_ok() {} };
        let _ = tokio::time::timeout(at_most, told).await;
    }

    /// Records the applied metadata index that a peer has reported.
    pub fn set_peer_applied(&self, node: NodeId, index: Index) {
        self.applied_elsewhere.write().insert(node, index);
        self.changed();
    }

    /// Returns true if this broker's replica of the metadata is offline, so that it receives no more changes through
    /// Raft.
    pub fn is_metadata_frozen(&self) -> bool {
        self.failures.read().contains_key(&GroupId::METADATA)
    }

    /// Returns the Raft groups whose replica on this broker is offline after a failure.
    pub fn closed(&self) -> Vec<GroupId> {
        self.failures.read().keys().copied().collect()
    }

    /// Locks the known leaderships for reading.
    pub fn leaderships(&self) -> RwLockReadGuard<'_, Leaderships> {
        self.leaderships.read()
    }

    /// Waits briefly until each partition of these topics has had a known leader, or its topic is deleted. If the wait
    /// times out for a partition, later calls skip that partition, because it may stay leaderless for a long time.
    pub async fn first_leaders(&self, topics: &[Arc<TopicImage>]) {
        let mut changes = self.changes();
        let mut awaited = Vec::new();
        {
            let leaderships = self.leaderships.read();
            for topic in topics {
                for partition in &topic.partitions {
                    if leaderships.awaits_first_leader(partition.group) {
                        awaited.push((topic.id, partition.group));
                    }
                }
            }
        }

        // Thousands of elections cause as many changes, so each partition is checked only until it has had a leader.
        let mut waits = || {
            let leaderships = self.leaderships.read();
            let image = self.image();
            while let Some(&(topic, group)) = awaited.last() {
                if image.topics.get(topic).is_some() && leaderships.awaits_first_leader(group) {
                    return true;
                }
                awaited.pop();
            }
            false
        };
        let led = async { while waits() && changes.changed().await.is_ok() {} };

        if tokio::time::timeout(FIRST_LEADER_WAIT, led).await.is_err() {
            let mut leaderships = self.leaderships.write();
            for (_, group) in awaited {
                leaderships.stop_awaiting(group);
            }
        }
    }

    /// Returns the number of changes that [`NodeView::changes`] has signalled.
    pub fn change_count(&self) -> u64 {
        *self.changes.borrow()
    }

    /// Records the leader that a peer reports for a Raft group, and returns true if the information is new. Wakes no
    /// waiting task: a peer may send thousands of reports at once, so the caller calls [`NodeView::changed`] once after
    /// all of them.
    pub fn record_announcement(
        &self,
        group: GroupId,
        news: LeaderAnnouncement,
        from: NodeId,
    ) -> bool {
        let mut leaderships = self.leaderships.write();
        if !leaderships.record_announcement(group, news, from) {
            return false;
        }

        // Forget deleted groups once they make up most of the map.
        let image = self.image();
        if leaderships.heard_count() > 2 * image.topics.partition_count() + ANNOUNCED_KEPT_MIN {
            let partitions = image.topics.iter().flat_map(|topic| &topic.partitions);
            leaderships.retain_heard(&partitions.map(|partition| partition.group).collect_set());
        }

        true
    }

    /// Handles a peer's message that names this broker as the leader of a Raft group. If this broker no longer leads
    /// the group, it tells all peers so.
    pub fn deny_stale_leadership(&self, group: GroupId, news: LeaderAnnouncement) {
        self.leaderships.write().deny_stale_leadership(group, news);
        self.changed();
    }

    /// Records the complete list of the replicas that are offline on a peer.
    pub fn set_peer_closed(&self, node: NodeId, groups: Vec<GroupId>) {
        self.closed_elsewhere
            .write()
            .insert(node, groups.into_iter().collect());
        self.changed();
    }

    /// Returns the reachable peers, each with a number that changes whenever that peer reconnects or restarts.
    pub(crate) fn peer_epochs(&self) -> BTreeMap<NodeId, u64> {
        let peers = self.peers.read();
        let up = peers.iter().filter_map(|(node, state)| match state {
            Reachability::Up { epoch: visit } => Some((*node, *visit)),
            Reachability::Down { .. } => None,
        });
        up.collect_map()
    }

    /// Returns a group's name as `topic/partition`. This searches all topics, so use it only for log lines.
    #[must_use]
    pub fn name_of(&self, group: GroupId) -> String {
        let image = self.image();
        let found = image.topics.iter().find_map(|topic| {
            // Group ids are assigned in ascending order.
            let at = topic
                .partitions
                .binary_search_by_key(&group, |partition| partition.group)
                .ok()?;
            Some(format!("{}/{at}", topic.name))
        });
        found.unwrap_or_else(|| unnamed(group))
    }

    /// Records a new leader, to be logged shortly together with other leader changes.
    pub(crate) fn note_new_leader(&self, group: GroupId, leader: NodeId, now: Monotonic) {
        self.leader_changes.note(group, leader, now);
    }

    /// Logs the collected leader changes if they are due.
    pub(crate) fn log_new_leaders(&self, now: Monotonic) {
        let Some(leaders) = self.leader_changes.due(now) else {
            return;
        };

        let image = self.image();
        let mut names = HashMap::from([(GroupId::METADATA, unnamed(GroupId::METADATA))]);
        for topic in image.topics.iter() {
            for (partition, at) in topic.partitions.iter().zip(0..) {
                if leaders.contains_key(&partition.group) {
                    names.insert(partition.group, format!("{}/{at}", topic.name));
                }
            }
        }

        tracing::info!(
            event_type = "leaders_changed",
            "leaders changed: {}",
            leader_change_log::line(&leaders, &names)
        );
    }

    /// Returns the health (stalled shards, disk and clock) that a broker last reported. A broker that has reported
    /// nothing counts as healthy.
    #[must_use]
    pub fn condition(&self, node: NodeId) -> Condition {
        self.conditions
            .read()
            .get(&node)
            .cloned()
            .unwrap_or_default()
    }

    /// Sets the free capacity that heartbeats report, by which the controller places new partitions.
    pub fn set_capacity(&self, capacity: FreeCapacity) {
        *self.capacity.write() = capacity;
    }

    /// Sets the local replicas whose state machine has failed, is blocked or is loading. From the next heartbeat on,
    /// their leadership moves to replicas whose machine runs.
    pub fn set_stopped_machines(&self, groups: &BTreeSet<GroupId>) {
        self.stopped_machines.write().clone_from(groups);
    }

    /// Returns true if this broker's wall clock cannot be trusted, so that nothing may expire by age.
    pub fn is_clock_doubted(&self) -> bool {
        self.clock_doubt().is_some()
    }

    /// Returns the reason to distrust this broker's wall clock, if there is one.
    pub(crate) fn clock_doubt(&self) -> Option<ClockDoubt> {
        *self.clock_doubt.lock()
    }

    pub(crate) fn set_clock_doubt(&self, doubt: Option<ClockDoubt>) {
        *self.clock_doubt.lock() = doubt;
    }

    /// Returns the health (stalled shards, disk and clock) that each broker last reported.
    #[must_use]
    pub fn conditions(&self) -> BTreeMap<NodeId, Condition> {
        self.conditions.read().clone()
    }

    /// Returns the alarms raised since startup.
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

    /// Returns the duration of the slowest fsync during the last `within`, if any fsync was slow enough to be logged.
    #[must_use]
    pub fn slow_sync(&self, now: Monotonic, within: Duration) -> Option<Duration> {
        self.slow_sync
            .read()
            .filter(|(_, at)| now.since(*at) < within)
            .map(|(took, _)| took)
    }

    /// Returns true if a log could not get a file descriptor during the last `within`.
    #[must_use]
    pub fn was_short_of_descriptors(&self, now: Monotonic, within: Duration) -> bool {
        self.short_of_descriptors
            .read()
            .is_some_and(|at| now.since(at) < within)
    }

    pub(crate) fn note_short_of_descriptors(&self, now: Monotonic) {
        *self.short_of_descriptors.write() = Some(now);
    }

    pub(crate) fn note_slow_sync(&self, took: Duration, now: Monotonic) {
        let mut slowest = self.slow_sync.write();
        let is_worse =
            |(known, at): (Duration, Monotonic)| took >= known || now.since(at) >= TROUBLE_KEPT;
        if slowest.is_none_or(is_worse) {
            *slowest = Some((took, now));
        }
    }

    /// Returns the reason why this broker's replica of the Raft group is offline, or `None` if it has not failed.
    #[must_use]
    pub fn failure(&self, group: GroupId) -> Option<String> {
        self.failures.read().get(&group).cloned()
    }

    /// Returns true if the peer's heartbeats are arriving.
    #[must_use]
    pub fn is_alive(&self, node: NodeId) -> bool {
        matches!(self.peers.read().get(&node), Some(Reachability::Up { .. }))
    }

    /// Returns all reachable peers.
    #[must_use]
    pub fn alive(&self) -> BTreeSet<NodeId> {
        self.peer_epochs().into_keys().collect_set()
    }

    /// Returns how long the peer has been unreachable, or zero if it is up. Time before `started` is not counted, so a
    /// peer that was never seen has been unreachable since `started`.
    pub fn silence(&self, node: NodeId, started: Monotonic, now: Monotonic) -> Duration {
        match self.peers.read().get(&node) {
            Some(Reachability::Up { .. }) => Duration::ZERO,
            Some(Reachability::Down { since }) => now.since(started.max(*since)),
            None => now.since(started),
        }
    }

    /// Returns the leader and Kafka's leader epoch, which is the latest term known to have had a leader.
    pub fn leader_and_epoch(&self, group: GroupId) -> Option<(Option<NodeId>, Term)> {
        let leaderships = self.leaderships.read();
        Some((
            leaderships.leader(group)?.leader,
            leaderships.led_term(group),
        ))
    }

    pub fn set_image(&self, image: Arc<MetadataImage>) {
        self.has_quotas
            .fetch_or(!image.access.quotas.is_empty(), Ordering::Relaxed);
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

    /// Records the leader that a local replica knows. Waiters wake only at the next [`NodeView::changed`], because a
    /// shard may record thousands of changes at once.
    pub fn set_leader(&self, group: GroupId, leader: GroupLeader) {
        self.leaderships.write().set_own(group, leader);
    }

    /// Records a group's in-sync replicas. Like [`NodeView::set_leader`], it wakes no waiter.
    pub fn set_in_sync(&self, group: GroupId, term: Term, nodes: Vec<NodeId>) {
        self.leaderships.write().set_in_sync(group, term, nodes);
    }

    pub fn set_failed(&self, group: GroupId, reason: String) {
        self.failures.write().entry(group).or_insert(reason);
        self.changed();
    }

    /// Records that this broker's replica of the Raft group has gone offline, and why. No further updates arrive for
    /// that replica.
    pub fn set_closed(&self, group: GroupId, reason: String) {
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
            LivenessChange::Up | LivenessChange::Reset => Reachability::Up {
                epoch: self.epoch.fetch_add(1, Ordering::Relaxed),
            },
            LivenessChange::Down => Reachability::Down { since: now },
            LivenessChange::Condition(condition) => {
                self.conditions.write().insert(node, condition.clone());
                return;
            }
        };

        self.peers.write().insert(node, state);
        self.changed();
    }

    /// Wakes the tasks that wait for a change.
    pub fn changed(&self) {
        self.changes
            .send_modify(|count| *count = count.wrapping_add(1));
    }
}

/// Returns the name of a group that is not a partition of any current topic.
fn unnamed(group: GroupId) -> String {
    match group {
        GroupId::METADATA => "the metadata log".to_owned(),
        group => format!("Raft group {group}"),
    }
}

/// How long the broker's status keeps reporting a slow fsync or rejected connections after they happened.
pub const TROUBLE_KEPT: Duration = Duration::from_secs(60);

/// How long a new group may take to elect its first leader before it counts as leaderless.
const FIRST_LEADER_WAIT: Duration = Duration::from_secs(2);

/// The minimum number of Raft groups for which this broker remembers the leader that peers have reported, however few
/// partitions the cluster has.
const ANNOUNCED_KEPT_MIN: usize = 1024;

#[cfg(test)]
mod tests;
