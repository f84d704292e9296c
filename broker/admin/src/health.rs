//! Decides whether this broker is live, ready and safe to stop. The HTTP API, the gRPC health service and `raftline
//! cluster health` all report these results.

pub use raftline_engine::view::TROUBLE_KEPT;
pub use raftline_services::machines::monitor::MachineProblem;

use crate::balancer::BalancerService;
use crate::findings::wording::abbreviate;
use crate::limits::MACHINE_CHECK_INTERVAL;
use crate::links::{Links, warnings};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use raftline_collections::CollectOrdered;
use raftline_executor::machine_log::stores_records;
use raftline_machines::runtime::LoadProgress;
use raftline_proto::api::{BalancerWarning, LinkWarning};
use raftline_proto::ids::{GroupId, NodeId, Offset};
use raftline_proto::metadata::PartitionRecord;
use raftline_proto::topic_change::ChangeStage;
use raftline_services::broker::Broker;
use raftline_services::machines::monitor::MachineMonitor;
use raftline_services::replicas::ReplicaReport;
use raftline_shard::controller::internal_topics::AUDIT;
use raftline_shard::controller::topic_changes::{blocking_brokers, pending_error};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// The most pending topic changes that a broker's warnings name.
const PENDING_CHANGES_LISTED: usize = 10;

/// How often a broker that has just started checks whether its replicas have caught up.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// The service that reports whether this broker is live, ready and safe to stop.
pub struct Health {
    pub(crate) broker: Arc<Broker>,
    machines: Arc<MachineMonitor>,
    links: Arc<Links>,
    balancer: Arc<BalancerService>,
    /// A token that is cancelled when a graceful shutdown begins. The broker keeps serving while it transfers its
    /// leaderships.
    pub stopping: CancellationToken,
    /// The names of the replicas that have not caught up since the start. `None` before the first check.
    behind: Mutex<Option<BTreeMap<GroupId, String>>>,
    /// The replicas in `behind`, and those that cannot catch up for lack of a leader. `None` before the first check.
    starting: Mutex<Option<BTreeSet<GroupId>>>,
    /// The partitions that had a timestamp more than a century ahead when the logs were last measured.
    far_future_logs: Mutex<BTreeSet<GroupId>>,
}

impl Health {
    pub(crate) fn new(
        broker: &Arc<Broker>,
        balancer: &Arc<BalancerService>,
        links: &Arc<Links>,
        stopping: CancellationToken,
    ) -> Self {
        Self {
            broker: Arc::clone(broker),
            machines: Arc::clone(&broker.machines.threads.monitor),
            links: Arc::clone(links),
            balancer: Arc::clone(balancer),
            stopping,
            behind: Mutex::default(),
            starting: Mutex::default(),
            far_future_logs: Mutex::default(),
        }
    }

    /// Returns the reasons why the process must be restarted, or none if it is live.
    pub fn not_live(&self) -> Vec<String> {
        let own = self.broker.identity.node();
        let stuck = self.broker.view.condition(own).stuck;
        let told = |shard| {
            format!(
                "a broker thread (shard {shard}) is stalled, so its partitions are not served. Check whether \
                 the disk responds, then restart the broker"
            )
        };
        stuck.into_iter().map(told).collect()
    }

    /// Returns the reasons why clients should not be sent to this broker, or none if it is ready.
    pub fn not_ready(&self) -> Vec<String> {
        let mut reasons = self.not_live();
        if self.stopping.is_cancelled() {
            reasons.push(
                "the broker is stopping: other brokers are taking over the partitions that it leads".into(),
            );
        }

        let image = self.broker.view.image();
        if image.cluster.is_none() {
            reasons.push("the cluster has not formed yet: start a majority of the brokers".into());
        } else if !image.brokers.contains_key(&self.broker.identity.node()) {
            reasons.push(
                "the cluster does not know this broker yet: it joins as soon as a controller is elected"
                    .into(),
            );
        }

        let leader = self
            .broker
            .view
            .leader(GroupId::METADATA)
            .and_then(|known| known.leader);

        if image.cluster.is_some()
            && !leader.is_some_and(|leader| self.broker.liveness.snapshot().is_up(leader))
        {
            reasons.push(
                "this broker has no contact with a controller: a majority of the brokers must be up".into(),
            );
        }

        match &*self.behind.lock() {
            None => reasons
                .push("the broker has just started and has not checked its partitions yet".into()),
            Some(behind) if !behind.is_empty() => {
                let places: Vec<&String> = behind.values().collect();
                reasons.push(format!(
                    "these replicas have not caught up since the broker started: {}",
                    abbreviate(&places)
                ));
            }
            Some(_) => {}
        }

        reasons
    }

    /// Returns the problems that need an operator but do not stop the broker from serving.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = self.broker.security.warnings(self.broker.clock.now().wall);
        warnings.extend(self.broker.tables.warnings());
        warnings.extend(self.broker.shares.blocked_groups());
        warnings.extend(self.broker.tiering.option_warnings());
        for (group, warning) in self.machines.warnings() {
            warnings.push(format!("{}: {warning}", self.broker.view.name_of(group)));
        }
        if self.broker.audit.is_stalled() {
            warnings.push(format!(
                "audit events cannot be written to the topic {}, so they are queued in memory. Check that a \
                 majority of the topic's replicas is up",
                AUDIT.name
            ));
        }

        warnings.extend(self.broker.view.alarms().repaired_tail.map(|group| {
            format!(
                "this broker found a damaged log tail in its replica of {}, and copied the affected \
                 records again from the leader. Check the disk, and that it honours fsync",
                self.broker.view.name_of(group)
            )
        }));
        warnings.extend(self.far_future_warning());
        warnings.extend(self.compaction_warning());
        warnings.extend(self.pending_change_warnings());
        warnings
    }

    /// Names the topic changes that wait for an unreachable broker. Only the controller has any.
    fn pending_change_warnings(&self) -> Vec<String> {
        let view = &self.broker.view;
        let own = self.broker.identity.node();
        if view
            .leader(GroupId::METADATA)
            .and_then(|known| known.leader)
            != Some(own)
        {
            return Vec::new();
        }

        let image = view.image();
        let conditions = view.conditions();
        let is_unreachable = |node: NodeId| node != own && !view.is_alive(node);
        let pending = image.topic_changes.iter().filter(|change| {
            change.stage == ChangeStage::Pending
                && blocking_brokers(&image, &conditions, change).any(is_unreachable)
        });

        pending
            .take(PENDING_CHANGES_LISTED)
            .map(|change| pending_error(&image, &conditions, change).to_string())
            .collect()
    }

    fn compaction_warning(&self) -> Option<String> {
        let view = &self.broker.view;
        let image = view.image();
        let own = self.broker.identity.node();
        let has_replica = |group| {
            let mut partitions = image
                .topics
                .iter()
                .flat_map(|topic| topic.partitions.iter());
            partitions
                .any(|partition| partition.group == group && partition.replicas.contains(&own))
        };

        let failures = view.compaction_failures.repeated(has_replica);
        let (_, cause) = failures.first()?;
        let names: Vec<String> = failures
            .iter()
            .map(|(group, _)| view.name_of(*group))
            .collect();

        Some(format!(
            "the compaction of {} fails repeatedly, so old values stay on the disk: {cause}",
            abbreviate(&names)
        ))
    }

    /// Replaces the list of local logs that have a timestamp more than a century ahead, and adds the partitions that
    /// have one in the bucket.
    pub(crate) fn set_far_future_logs(&self, groups: impl Iterator<Item = GroupId>) {
        let uploaded = self
            .broker
            .tiering
            .statuses()
            .into_iter()
            .filter(|status| status.has_far_future_time)
            .map(|status| GroupId(status.group));

        *self.far_future_logs.lock() = groups.chain(uploaded).collect_set();
    }

    /// Names only the partitions that this broker leads, so that the cluster's health names each one once.
    fn far_future_warning(&self) -> Option<String> {
        let mut partitions = Vec::new();
        for group in self.far_future_logs.lock().iter() {
            let leader = self
                .broker
                .view
                .leader(*group)
                .and_then(|known| known.leader);
            if leader == Some(self.broker.identity.node()) {
                partitions.push(self.broker.view.name_of(*group));
            }
        }
        if partitions.is_empty() {
            return None;
        }

        Some(format!(
            "records in {} have timestamps more than a century ahead, so retention counts their age from their \
             arrival. Check that the producers send milliseconds, or reset message.timestamp.after.max.ms to \
             reject such records",
            abbreviate(&partitions)
        ))
    }

    /// Returns the warnings about cluster links, which [`Health::warnings`] does not include.
    pub fn link_warnings(&self) -> Vec<LinkWarning> {
        warnings::of(&self.links.summary(None), self.broker.clock.now().wall)
    }

    /// Returns the balancer's warnings, which [`Health::warnings`] does not include. Only the controller has any.
    pub fn balancer_warnings(&self) -> Vec<BalancerWarning> {
        self.balancer.warnings()
    }

    /// Returns the local replicas whose state machine has failed or is blocked.
    pub fn machine_problems(&self) -> BTreeMap<GroupId, MachineProblem> {
        self.machines.problems(self.broker.clock.monotonic())
    }

    /// Returns the local replicas that serve no requests because their state machine is loading. Each has a clause
    /// with its progress, which can follow "because".
    pub fn loading_machines(&self) -> BTreeMap<GroupId, String> {
        let mut loads = self.first_loads();
        let long_loads = self.machines.long_loads(self.broker.clock.monotonic());
        loads.extend(
            long_loads
                .into_iter()
                .map(|(group, progress)| (group, Some(progress))),
        );

        let mut loading = BTreeMap::new();
        for (group, progress) in loads {
            // An offline or leaderless replica is reported as such, and waiting would not end its load.
            let is_offline = self.broker.view.failure(group).is_some()
                || self.broker.view.waiting_logs.read().contains_key(&group);
            let leader = self
                .broker
                .view
                .leader(group)
                .and_then(|known| known.leader);

            if !is_offline && leader.is_some() {
                let why = match progress {
                    Some(progress) => format!("it is still {}", describe_load(progress)),
                    None => "it has not caught up since the broker started".to_owned(),
                };
                loading.insert(group, why);
            }
        }

        loading
    }

    /// Returns the local state machines that have not caught up since the start, with the progress of those that load.
    fn first_loads(&self) -> BTreeMap<GroupId, Option<LoadProgress>> {
        let loads = self.machines.loads();
        let starting = self.starting.lock();
        let is_starting = |group: &GroupId| starting.as_ref().is_none_or(|all| all.contains(group));

        loads
            .into_iter()
            .filter(|(group, _)| is_starting(group))
            .collect_map()
    }

    /// Returns the local replicas on whose state machine no other broker may rely. Unlike the heartbeats, this includes
    /// the first moments after a start.
    pub fn unready_machines(&self) -> BTreeSet<GroupId> {
        // In this order, a machine that fails meanwhile is not missed.
        let mut unready: BTreeSet<GroupId> = self.first_loads().into_keys().collect_set();
        unready.extend(self.machines.stopped(self.broker.clock.monotonic()));

        unready
    }

    /// Returns whether a listener has recently refused a connection because of its connection limit or a lack of file
    /// descriptors.
    pub fn has_refused_connections(&self) -> bool {
        self.broker
            .slots
            .by_api()
            .iter()
            .any(|(_, slots)| slots.refused_within(TROUBLE_KEPT))
    }

    /// Returns the reasons against stopping this broker: the partitions that would be left with too few replicas, or
    /// with none that can serve.
    pub fn not_safe_to_stop(&self) -> BoxFuture<'_, Vec<String>> {
        Box::pin(async move {
            let peers = self.ask_peers().await;
            let coordinator = self.broker.replicas.report(GroupId::METADATA).await;
            let own = self.broker.identity.node();
            let liveness = self.broker.liveness.snapshot();
            let image = self.broker.view.image();
            let conditions = self.broker.view.conditions();
            let mut last = Vec::new();
            let mut majority = Vec::new();
            let mut unserved = Vec::new();
            let mut unknown = Vec::new();
            let mut judge = |record: &PartitionRecord, name: &dyn Fn() -> String| {
                // A replica that is closed here is already unavailable.
                if self.broker.view.failure(record.group).is_some() {
                    return;
                }
                if record.group != GroupId::METADATA
                    && self.broker.view.in_sync(record.group).is_none()
                {
                    return unknown.push(name());
                }

                let leader = self
                    .broker
                    .view
                    .leader(record.group)
                    .and_then(|known| known.leader);
                let leader = leader.filter(|leader| liveness.is_up(*leader));
                let in_sync = liveness.replicas(&self.broker.view, record, leader).in_sync;
                let can_vote = |node: &NodeId| {
                    peers
                        .get(node)
                        .is_some_and(|peer| peer.votes.contains(&record.group))
                };
                let serves_on = |node: &NodeId| in_sync.contains(node) && can_vote(node);
                let needs_own =
                    |voters: Vec<NodeId>| voters.contains(&own) && !is_majority(&voters, serves_on);

                let is_stopped = |node: &NodeId| {
                    let is_in_heartbeat = conditions.get(node).is_some_and(|condition| {
                        condition.stopped_machines.contains(&record.group)
                    });

                    is_in_heartbeat
                        || peers
                            .get(node)
                            .is_some_and(|peer| peer.unready_machines.contains(&record.group))
                };
                let can_serve = |node: &NodeId| stores_records(record, *node) && !is_stopped(node);
                let is_last_to_serve = can_serve(&own)
                    && in_sync.iter().any(is_stopped)
                    && !in_sync
                        .iter()
                        .any(|node| serves_on(node) && can_serve(node));

                if !in_sync.iter().any(serves_on) {
                    last.push(name());
                } else if in_sync.contains(&own) && record.quorums().any(needs_own) {
                    majority.push(name());
                } else if is_last_to_serve {
                    unserved.push(name());
                }
            };

            // The metadata names the intended voters, which can differ from the actual voters for a long time.
            let wanted = image.metadata_voters.as_ref().map(|now| now.voters.clone());
            let mut quorums = vec![wanted.unwrap_or_else(|| self.broker.identity.members())];
            if let ReplicaReport::Open(replica) = coordinator {
                quorums.extend([replica.membership.voters, replica.voters_before]);
            }

            for replicas in quorums.into_iter().filter(|voters| !voters.is_empty()) {
                let record = PartitionRecord {
                    group: GroupId::METADATA,
                    replicas,
                    changes: None,
                };
                judge(&record, &|| "the metadata log".into());
            }

            for topic in image.topics.iter() {
                for (record, at) in topic.partitions.iter().zip(0..) {
                    if record.replicas.contains(&own) {
                        judge(record, &|| format!("{}/{at}", topic.name));
                    }
                }
            }

            last.dedup();
            majority.dedup();
            let reason = |partitions: &[String], why: &str, advice: &str| {
                (!partitions.is_empty())
                    .then(|| format!("{why}: {}. {advice}", abbreviate(partitions)))
            };
            let last = reason(
                &last,
                "no other broker has an online, in-sync voting replica of these partitions",
                "Stopping this broker makes them unavailable",
            );

            let majority = reason(
                &majority,
                "without this broker there would be no majority of in-sync voting replicas for these partitions",
                "Wait until their other replicas are up and in sync",
            );
            let unserved = reason(
                &unserved,
                "no other broker can serve these partitions, because their state is still loading there or has failed",
                "Run `raftline cluster health` for the progress or the cause",
            );
            let unknown = reason(
                &unknown,
                "no leader has reported its in-sync replicas yet for these partitions",
                "Try again shortly, and run `raftline cluster health` if this persists",
            );

            [last, majority, unserved, unknown]
                .into_iter()
                .flatten()
                .collect()
        })
    }

    /// Asks the other brokers in which Raft groups they can vote and serve now, omitting brokers that hang or do not
    /// respond. The lists of in-sync replicas cannot answer this. A replica can be in sync but barred from voting
    /// because its stored Raft votes were lost, and the metadata group has no in-sync list.
    async fn ask_peers(&self) -> HashMap<NodeId, PeerAbilities> {
        let goes_on = |node: &NodeId| self.broker.view.condition(*node).stuck.is_empty();
        let told = self
            .broker
            .replicas
            .terms_on(self.broker.view.alive().into_iter().filter(goes_on))
            .await;

        let mut peers = HashMap::new();
        for (node, told) in told {
            let Ok(told) = told else { continue };
            let abilities = PeerAbilities {
                votes: told.voting(),
                unready_machines: told.unready_machines.into_iter().collect_set(),
            };
            peers.insert(node, abilities);
        }

        peers
    }

    /// Keeps the stopped state machines in this broker's heartbeats current, so that no broker relies on them.
    pub(crate) async fn publish_stopped_machines(self: Arc<Self>) {
        let mut changes = self.broker.view.changes();
        loop {
            changes.mark_unchanged();
            sleep(MACHINE_CHECK_INTERVAL).await;

            // Checked first, so that the list is empty during the wait below.
            let has_no_machines = self.machines.is_empty();
            let stopped = self.machines.stopped(self.broker.clock.monotonic());
            self.broker.view.set_stopped_machines(&stopped);

            if has_no_machines && changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Tracks this broker's replicas after a start, until each has caught up and loaded its state once, or has failed.
    /// A failed replica is reported in the cluster's health, but does not keep this broker from being ready.
    pub(crate) async fn catch_up(self: Arc<Self>) {
        self.broker.view.current().await;
        let own = self.broker.identity.node();
        let image = self.broker.view.image();
        self.machines.wait_until_followed(image.applied).await;

        let mut behind = Vec::new();
        for topic in image.topics.iter() {
            for (record, at) in topic.partitions.iter().zip(0..) {
                if record.replicas.contains(&own) {
                    behind.push((record.group, topic.id, at, format!("{}/{at}", topic.name)));
                }
            }
        }

        let mut log_ends = HashMap::new();
        let mut changes = self.broker.view.changes();
        loop {
            changes.borrow_and_update();
            let mut left = Vec::new();
            let mut names = BTreeMap::new();
            let image = self.broker.view.image();

            for (group, topic, at, name) in behind {
                // The topic may have been deleted, or the replica moved away.
                let record = image
                    .topics
                    .get(topic)
                    .and_then(|topic| topic.partitions.get::<usize>(at));
                let Some(record) = record.filter(|record| record.replicas.contains(&own)) else {
                    continue;
                };

                let log_end = log_ends.entry(group).or_insert(Offset(u64::MAX));
                match self.progress(record, log_end).await {
                    Progress::CaughtUp => continue,
                    Progress::Behind => drop(names.insert(group, name.clone())),
                    Progress::Loading(progress) => {
                        names.insert(group, format!("{name} ({})", describe_load(progress)));
                    }
                    Progress::Leaderless => {}
                }
                left.push((group, topic, at, name));
            }

            behind = left;

            // A leaderless partition can only get a leader after a change of the view.
            let waits_for_others = names.is_empty();
            *self.starting.lock() = Some(behind.iter().map(|(group, ..)| *group).collect_set());
            *self.behind.lock() = Some(names);

            if behind.is_empty() || (waits_for_others && changes.changed().await.is_err()) {
                return;
            }

            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Checks one replica. `log_end` keeps the lowest end that its log has had, which its state machine must reach.
    async fn progress(&self, record: &PartitionRecord, log_end: &mut Offset) -> Progress {
        let group = record.group;
        let own = self.broker.identity.node();
        if self.broker.view.failure(group).is_some() {
            return Progress::CaughtUp;
        }
        let ReplicaReport::Open(replica) = self.broker.replicas.report(group).await else {
            return Progress::Behind;
        };
        *log_end = replica.end_offset.min(*log_end);

        let liveness = self.broker.liveness.snapshot();
        let leader = self
            .broker
            .view
            .leader(group)
            .and_then(|known| known.leader);
        let is_open =
            |node: &NodeId| liveness.is_up(*node) && !self.broker.view.is_closed_on(*node, group);
        let is_stopped_peer = |node: NodeId| {
            let conditions = self.broker.view.conditions();
            let condition = conditions.get(&node);
            node != own && condition.is_some_and(|it| it.stopped_machines.contains(&group))
        };
        let machine_progress = match self.machines.load_progress(group, *log_end) {
            // If the log yields no correct state, only the leader's machine fails. Its followers would load for ever.
            Some(load) if load.has_reached_end && leader.is_some_and(is_stopped_peer) => {
                Progress::CaughtUp
            }
            Some(load) => Progress::Loading(load),
            None => Progress::CaughtUp,
        };

        match leader.filter(|leader| liveness.is_up(*leader)) {
            Some(leader) if leader == own => machine_progress,
            Some(_)
                if !replica.is_joining
                    && self
                        .broker
                        .view
                        .in_sync(group)
                        .is_some_and(|in_sync| in_sync.contains(&own)) =>
            {
                machine_progress
            }
            // An adding replica is not in sync until the move finishes, which may depend on other brokers.
            Some(_) if record.adding().any(|node| node == own) => Progress::CaughtUp,
            Some(_) => Progress::Behind,
            None if record.quorums().all(|voters| is_majority(&voters, is_open)) => {
                Progress::Behind
            }
            None => Progress::Leaderless,
        }
    }
}

/// Another broker's answer to the safe-to-stop check.
struct PeerAbilities {
    /// The Raft groups in which the broker can vote.
    votes: BTreeSet<GroupId>,
    unready_machines: BTreeSet<GroupId>,
}

/// Whether a replica has caught up since the start.
enum Progress {
    CaughtUp,
    Behind,
    /// The replica has the log, but its state machine has not loaded it yet.
    Loading(LoadProgress),
    /// The partition has too few running replicas to elect a leader. This does not keep the broker from being ready.
    Leaderless,
}

fn describe_load(LoadProgress { next, end, .. }: LoadProgress) -> String {
    format!("loading its state, at offset {} of {}", next.0, end.0)
}

fn is_majority(voters: &[NodeId], counts: impl Fn(&NodeId) -> bool) -> bool {
    voters.iter().filter(|node| counts(node)).count() > voters.len() / 2
}
