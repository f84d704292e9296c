//! The end of a run. The faults stop and all nodes restart. The cluster must then recover fully and become idle.

use raftline_shard::controller::broker_configs::is_cordoned;
use raftline_shard::controller::leader_balance;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use raftline_applications::limits::TRIM_DELAY;
use raftline_proto::ids::{GroupId, Index, NodeId, Offset};
use raftline_proto::time::Monotonic;
use raftline_proto::transactions::Isolation;
use raftline_raft::limits::TORN_WAIT;
use raftline_raft::types::Role;
use raftline_storage::Disk;
use raftline_tiering::limits::BASE_HOLD;

use super::log_view::View;
use super::{Step, World};
use crate::clients::Client;
use crate::facts::{Fact, Life};
use crate::trace::Place;

/// The directory that holds a node's logs.
const GROUPS: &str = "/data/groups";

/// The interval between two checks of whether the cluster has recovered.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

impl World {
    /// Ends all faults: heals network partitions, frees full disks, and schedules restarts of dead nodes.
    pub fn stop_faults(&mut self) {
        self.try_restore();
        let now = self.heap.now();
        self.faults_ended_at = Some(now);
        self.trace(Place::WORLD, "calm", 0, || "no more faults".to_owned());
        self.network.set_rules(self.plan.network.quiet());
        self.network.heal_all();
        self.end_outage();

        for id in self.ids() {
            self.with_node(id, |node| node.is_due_a_wrong_disk = false);
            self.restore_disk(id);
            self.free_disk(id);
            self.resume(id);
            self.with_node(id, |node| {
                node.disk.fail_no_sync();
                node.slow_until = now;
                node.hangs_until = now;
                node.dies_after = None;
                node.descriptors_max = None;
                // With a skewed clock, time-based work could fall due long after the run ends.
                node.wall_skew = 0;
            });

            if self
                .nodes
                .get(&id)
                .is_some_and(|node| node.process.is_none())
            {
                let at = now + self.rng.span(Duration::ZERO, Duration::from_millis(100));
                self.heap.push(at, Step::Start(id));
            }
        }

        // A partition may have dropped messages without breaking the connection, which a real transport cannot do.
        for (from, to) in self.network.pairs() {
            self.break_connection(from, to);
        }
    }

    /// Resumes a paused node and its shards now. Their next events were scheduled for the end of the pause, and are
    /// moved forward.
    fn resume(&mut self, id: NodeId) {
        let now = self.heap.now();
        let Some(node) = self.nodes.get_mut(&id) else {
            return;
        };

        let all = std::mem::replace(&mut node.paused_until, now) > now;
        let Some(process) = &mut node.process else {
            return;
        };

        if all {
            self.heap.bring_forward(
                |step| matches!(step, Step::HeartbeatTick(life, _) | Step::HeartbeatInput(life, _) if life.node == id),
            );
        }

        for (shard, unit) in process.shards.iter_mut().enumerate() {
            let paused = std::mem::replace(&mut unit.paused_until, now) > now;
            if unit.turn_due && (all || paused) {
                self.heap.push(now, Step::Turn(process.life, shard));
            }
        }
    }

    /// Runs until the cluster has recovered, then checks that it becomes idle. Returns the recovery time, and reports a
    /// violation if it exceeds `limit`.
    pub fn await_recovery(&mut self, limit: Duration) -> Duration {
        let begun = self.heap.now();
        // A leadership transfer that failed during the faults is retried only after a back-off.
        let limit = limit + self.plan.timings.preferred_after.unwrap_or_default() * 12;

        // A replica with a torn tail waits `TORN_WAIT` for a node that is lost, barred or not yet readmitted.
        let is_one_away =
            self.replacing.is_some() || self.voteless.is_some() || self.recovering.is_some();
        let limit = if is_one_away && self.power_lost.is_some() {
            limit + TORN_WAIT
        } else {
            limit
        };

        // An operator who is draining a node finishes and then kills it, so the cluster needs a second recovery period.
        // The same applies to two empty brokers, which receive their replicas one after the other.
        let is_regrown = self.survivor.is_some() || self.former_survivor.is_some();
        let limit = if self.retiring.is_some() || is_regrown {
            limit * 2
        } else {
            limit
        };
        let end = begun + limit;

        let mut complaint = self.recovery_blocker();
        while let Some(what) = complaint.take() {
            if self.judge.violation.is_some() {
                return self.heap.now().since(begun);
            }

            if self.heap.now() >= end {
                self.trace_stuck_state();
                let what = format!("{limit:?} after the last fault: {what}");
                self.judge.fact(&Fact::NotLive { what: &what });
                return limit;
            }

            self.advance(CHECK_INTERVAL);
            complaint = self.recovery_blocker();
        }

        let took = self.heap.now().since(begun);

        if self.plan.upkeep.balancer.is_some() {
            self.await_balance();
            self.await_no_complaint(limit, Self::recovery_blocker);
        }

        self.has_recovered = true;
        self.read_every_replica();
        self.check_idle();
        self.check_final_cleanup();
        self.judge.fact(&Fact::Settled);
        self.final_facts();
        self.report_tables();
        took
    }

    /// Adds each replica's state and each partition's desired replicas to the trace, to help diagnose a run that failed
    /// to recover.
    fn trace_stuck_state(&mut self) {
        for ((node, group), view) in self.views.clone() {
            self.trace(Place::at(node, group), "stands", 0, || {
                format!(
                    "at {}, leads: {}, {:?}",
                    view.last(),
                    view.leads,
                    view.memberships[0]
                )
            });
        }

        let image = self.users.image().clone();
        self.trace(Place::WORLD, "wanted", 0, || {
            format!("{:?}", image.metadata_voters)
        });
        for partition in image.topics.iter().flat_map(|topic| &topic.partitions) {
            self.trace(Place::WORLD, "wanted", 0, || format!("{partition:?}"));
        }
    }

    pub(super) fn advance(&mut self, span: Duration) {
        let until = self.heap.now() + span;
        // Schedule a dummy event, so that the clock advances even if nothing else happens.
        self.heap.push(
            until,
            Step::Client {
                client: usize::MAX,
                at: until,
            },
        );
        self.run(until);
    }

    /// Returns the reason why the cluster has not recovered yet, or `None` if it has.
    fn recovery_blocker(&mut self) -> Option<String> {
        if let Some(node) = self.nodes.values().find(|node| node.process.is_none()) {
            return Some(format!("node {} is down", node.id));
        }
        if let Some(node) = self.replacing.or(self.retiring) {
            return Some(format!("node {node} has no new disk yet"));
        }

        let hangs = |unit: &crate::node::ShardRunner| {
            unit.running
                .values()
                .any(|round| Some(round.since) <= self.faults_ended_at)
        };
        let units = self.nodes.values().filter_map(|node| node.process.as_ref());
        if units.flat_map(|process| &process.shards).any(hangs) {
            // The sync round started before the faults stopped.
            return Some("a sync hangs still".to_owned());
        }

        let partitions = self.plan.topics.iter().sum::<u32>() as usize;
        if !self.users.is_complete(partitions) {
            return Some("not all topics were created".to_owned());
        }

        if self.is_changing_topic {
            return Some("a topic's change is not in force yet".to_owned());
        }
        if let Some(complaint) = self.unfinished_link() {
            return Some(complaint);
        }

        for client in self.clients() {
            match client {
                Client::Producer(producer) if !producer.is_satisfied() => {
                    return Some(producer.describe());
                }
                Client::Consumer(consumer) => {
                    let ledger = self.judge.checks.ledger();
                    let committed = match consumer.isolation() {
                        Isolation::ReadUncommitted => ledger.next_offset(consumer.group()),
                        Isolation::ReadCommitted => {
                            ledger.stable_offset(consumer.group(), Offset::ZERO)
                        }
                    };
                    if consumer.next() < committed {
                        return Some(format!(
                            "a consumer of group {} has come to offset {} of {committed}",
                            consumer.group(),
                            consumer.next()
                        ));
                    }
                }
                Client::Admin(admin) if !admin.is_done() => {
                    return Some("the operator is not done".to_owned());
                }
                Client::Member(member) if !member.is_done() => return Some(member.describe()),
                Client::TableUser(user) if user.unserved().is_some() => return user.unserved(),
                Client::CounterUser(user) if !user.is_done() => {
                    return Some(format!("{user:?} has not been served"));
                }
                Client::RedisUser(user) if !user.is_done() => {
                    return Some(format!("{user:?} has not been served"));
                }
                Client::TransactionalApp(app) if app.unfinished().is_some() => {
                    return app.unfinished();
                }
                Client::Registrar(registrar) => {
                    if let Some(missing) = registrar.missing(&self.users.image().schemas) {
                        return Some(missing);
                    }
                }
                Client::Producer(_)
                | Client::Member(_)
                | Client::TableUser(_)
                | Client::CounterUser(_)
                | Client::RedisUser(_)
                | Client::ShareConsumer(_)
                | Client::TransactionalApp(_)
                | Client::Admin(_)
                | Client::RecordDeleter(_)
                | Client::OffsetProber(_)
                | Client::Reassigner(_)
                | Client::Operator(_)
                | Client::TopicAdmin(_) => {}
            }
        }

        let partitions = self
            .users
            .image()
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions);
        if let Some(partition) = partitions
            .into_iter()
            .find(|partition| partition.is_moving() || partition.awaited().next().is_some())
        {
            return Some(format!(
                "the replicas of group {} are on their way: {partition:?}",
                partition.group
            ));
        }

        let complaint = self
            .lagging_replica()
            .or_else(|| self.unpreferred_leader())
            .or_else(|| self.log_mismatch());

        complaint
            .or_else(|| self.undetected_corruption())
            .or_else(|| self.uncompacted())
            .or_else(|| self.unfinished_upload())
            .or_else(|| self.unsettled_table())
            .or_else(|| self.unsettled_region())
            .or_else(|| self.unsettled_counter())
            .or_else(|| self.incomplete_transaction())
            .or_else(|| self.unfinished_share_records())
    }

    fn lagging_replica(&mut self) -> Option<String> {
        let groups = self.judge.checks.ledger().groups();
        for group in groups
            .filter(|group| !self.users.is_deleted(*group))
            .collect::<Vec<_>>()
        {
            let committed = self.judge.checks.ledger().last(group);
            for (life, view) in self.replicas(group) {
                if view.last().index != committed || view.commit != committed {
                    return Some(format!(
                        "{life}'s replica of group {group} ends at {} with commit {}, committed is {committed}",
                        view.last(),
                        view.commit
                    ));
                }
            }

            if !self.replicas(group).iter().any(|(_, view)| view.leads) {
                return Some(format!("group {group} has no leader"));
            }
        }

        None
    }

    /// Returns a description of a partition that its preferred replica does not lead, if there is one. Applies only to
    /// runs in which leadership should return to preferred replicas.
    fn unpreferred_leader(&self) -> Option<String> {
        self.plan.timings.preferred_after?;
        let is_slow = |node: &&crate::node::Node| {
            node.process
                .as_ref()
                .is_some_and(|it| it.heartbeat.condition().slow)
        };
        if let Some(node) = self.nodes.values().find(is_slow) {
            return Some(format!(
                "node {} still counts as slow, and hands over what it leads",
                node.id
            ));
        }

        let image = self.users.image();
        if let Some(record) =
            leader_balance::rebalance(image, |node| !is_cordoned(image, node)).first()
        {
            return Some(format!("preferred leaders are not spread: {record:?}"));
        }

        for partition in image.topics.iter().flat_map(|topic| &topic.partitions) {
            let preferred = partition.wanted().next()?;
            let replicas = self.replicas(partition.group);
            let (leader, _) = replicas.iter().find(|(_, view)| view.leads)?;

            // A closed replica cannot lead. One with undetected corruption leads until the corruption is found.
            let can_lead = replicas.iter().any(|(life, _)| life.node == preferred);
            if leader.node != preferred && can_lead {
                return Some(format!(
                    "{leader} leads group {}, not node {preferred}",
                    partition.group
                ));
            }
        }

        None
    }

    /// Returns a description of a node that has not opened one of its logs, or that still has the files of a deleted
    /// topic.
    fn log_mismatch(&mut self) -> Option<String> {
        let image = self.users.image().clone();
        let partitions: Vec<_> = image
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .collect();

        for id in self.ids() {
            let wanted = partitions
                .iter()
                .filter(|partition| partition.replicas.contains(&id));
            let wanted: BTreeSet<GroupId> = wanted
                .map(|partition| partition.group)
                .chain([GroupId::METADATA])
                .collect();

            let shards = self.shards();
            let node = self.nodes.get_mut(&id)?;
            let names = node.disk.list(Path::new(GROUPS)).unwrap_or_default();
            let is_wanted = |name: &&String| {
                name.parse()
                    .is_ok_and(|group| wanted.contains(&GroupId(group)))
            };
            if let Some(name) = names.iter().find(|name| !is_wanted(name)) {
                return Some(format!(
                    "node {id} still has {GROUPS}/{name}, of a topic that was deleted"
                ));
            }

            let life = node.life()?;
            for group in wanted {
                let shard = usize::try_from(group.0).expect("few groups") % shards;
                let open = node
                    .unit(life, shard)
                    .is_some_and(|unit| unit.executor.log(group).is_some());
                if !open {
                    return Some(format!("node {id} has not opened its log of group {group}"));
                }
            }
        }

        None
    }

    fn replicas(&self, group: GroupId) -> Vec<(Life, &View)> {
        let of = |((_, other), view): (&(NodeId, GroupId), _)| (*other == group).then_some(view);
        self.views
            .iter()
            .filter_map(of)
            .map(|view: &View| (view.life, view))
            .collect()
    }

    /// Checks that an idle cluster exchanges only heartbeats. It first waits for two delayed writes of each shard's
    /// Raft state file, so that they do not count as activity. The first write stores the last commit indexes and
    /// possibly a vote, and the second records that the vote was fsynced.
    fn check_idle(&mut self) {
        self.advance(self.plan.timings.commit_hint_interval * 2 + Duration::from_millis(2500));
        if self.plan.upkeep.removes_records() || self.plan.transactions.is_some() {
            // Wait for cleanup of tombstones that have just expired and segments that were just sealed.
            // The leader also waits, up to twice, until the replicas have recorded that they hold the tombstones.
            let timings = self.plan.timings;
            let recording = timings.commit_hint_interval * 2 + timings.heartbeat_timeout;
            let cleanup = timings.retention_interval * 4 + recording * 2;

            // The entry that orders the cleanup can fill a segment, whose compaction finds the last tombstones.
            self.advance(cleanup * 2 + Duration::from_secs(2));
        }

        if self.plan.upkeep.counter.is_some() {
            // Wait for the trim that follows the last snapshot.
            self.advance(TRIM_DELAY * 4);
        }

        if self.plan.upkeep.bucket.is_some() {
            // An abandoned upload of a base delays compaction until its hold expires.
            self.advance(BASE_HOLD);

            // Wait for local retention, and for the base that follows the last compaction.
            self.advance(Duration::from_secs(2));
        }

        if let Some(ms) = self.plan.upkeep.retention_ms_max() {
            self.advance(Duration::from_millis(ms) + self.plan.timings.clock_settle);
        }

        if let Some(grouping) = self.plan.grouping {
            // Wait until vanished members have expired and the coordinator has recorded that.
            self.advance(grouping.session * 3);
        }

        let before = self.counts;
        let rounds = self.sync_rounds();
        self.advance(Duration::from_secs(2));

        let messages = self.counts.messages - before.messages;
        let rounds = self.sync_rounds() - rounds;

        // A replica that stays closed is probed indefinitely.
        let messages = if self.corrupt.is_empty() { messages } else { 0 };
        if self.counts.elections > before.elections || messages > 0 || rounds > 0 {
            let what = format!(
                "idle for 2 s, the cluster sent {messages} messages beside signs of life, ran {rounds} sync rounds and \
                 held {} elections",
                self.counts.elections - before.elections
            );
            self.judge.fact(&Fact::NotLive { what: &what });
        }

        let fullest = self.network.max_bytes_in_flight();
        let life = Life {
            node: NodeId(0),
            start: 0,
        };

        self.judge.fact(&Fact::QueueLevel {
            life,
            what: "a connection at rest",
            level: fullest,
            bound: 1 << 10,
        });
    }

    fn sync_rounds(&self) -> u64 {
        self.nodes
            .values()
            .filter_map(|node| node.process.as_ref())
            .flat_map(|process| process.shards.iter().map(|unit| unit.rounds))
            .sum()
    }

    /// Rereads every replica's log from its start, and reports the final state to the checkers.
    fn final_facts(&mut self) {
        for ((node, group), view) in self.views.clone() {
            let shard = self.shard_of(group);
            let Some(described) = self.describe(view.life, shard, group) else {
                continue;
            };

            let mut again = View::new(view.life, view.start);
            let read = match self
                .nodes
                .get_mut(&node)
                .and_then(|node| node.unit(view.life, shard))
            {
                Some(unit) => unit
                    .executor
                    .log(group)
                    .map_or(Ok(0), |log| again.refresh(log)),
                None => Ok(0),
            };

            if let Err(reason) = read {
                self.unreadable(view.life, group, &reason);
            }

            let start_offset = described.start_offset;
            self.judge.fact(&Fact::FinalStart {
                life: view.life,
                group,
                start_offset,
            });

            if self.users.served.contains(&group) {
                let last_stable_offset = described.last_stable_offset();
                self.judge.fact(&Fact::FinalStable {
                    life: view.life,
                    group,
                    last_stable_offset,
                });
            }

            self.report_final_size(view.life, shard, group);
            self.report_contents(view.life, shard, group);
            self.report_producers(view.life, shard, group, described.term);

            let leader = if described.role == Role::Leader {
                Some(node)
            } else {
                described.leader
            };

            self.judge.fact(&Fact::Final {
                life: view.life,
                group,
                leader,
                term: described.term,
                commit: described.commit.max(Index::ZERO),
                log: &again.entries,
                log_start: again.start,
            });
        }
    }

    /// Returns the virtual time since the start of the run.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.heap.now().since(Monotonic::ZERO)
    }
}
