//! A balancer with the real controller logic, and brokers that only report and finish moves.

use crate::report::{LoadReport, ReplicaLoad, Reports, SlotLoad, Traffic, Usage};
use crate::{Action, Balancer, Observation};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;
use raftline_proto::balancer::BalancerState;
use raftline_proto::ids::{ClusterId, Incarnation, NodeId, Offset, PartitionIndex, Term, TopicId};
use raftline_proto::metadata::{BrokerRecord, MetadataRecord, PartitionRecord};
use raftline_proto::time::Now;
use raftline_shard::config::TopicDefaults;
use raftline_shard::controller::apply::apply;
use raftline_shard::controller::plan::plan;
use raftline_shard::controller::situation::{Quorum, Situation};
use raftline_shard::image::MetadataImage;
use raftline_shard::limits::FEATURE_LEVEL_MIN;
use raftline_shard::types::{BalancerCommand, ControllerCommand};

const TICK_SECONDS: u32 = 5;

#[derive(Default)]
pub struct Cluster {
    pub balancer: Balancer,
    pub image: MetadataImage,
    pub now: Now,
    pub alive: BTreeSet<NodeId>,
    /// Brokers that are up, but send no reports.
    pub silent: BTreeSet<NodeId>,
    /// Brokers that all but the controller can reach.
    pub hidden: BTreeSet<NodeId>,
    pub versions: BTreeMap<NodeId, String>,
    /// The value that changes with each start of a broker.
    pub processes: BTreeMap<NodeId, u64>,
    pub disks: BTreeMap<NodeId, Usage>,
    /// The bytes read per second, by partition index.
    pub reads: BTreeMap<usize, u64>,
    pub slots: Option<SlotLoad>,
    pub holds_moves: bool,
    /// The leaders that do not hand over to the preferred leader, by partition index.
    pub held_leaders: BTreeMap<usize, NodeId>,
    reports: Reports,
}

impl Cluster {
    /// Creates a cluster in the automatic mode, without topics.
    pub fn empty(brokers: u32) -> Self {
        let mut cluster = Self::default();
        let first = MetadataRecord::Cluster {
            id: ClusterId(1),
            name: "test".into(),
            feature_level: FEATURE_LEVEL_MIN,
        };
        apply(&mut cluster.image, &first).unwrap();

        for node in 1..=brokers {
            cluster.join(node);
        }
        cluster.update(|state| state.settings.is_automatic = true);
        cluster.tick();

        cluster
    }

    pub fn new(brokers: u32) -> Self {
        let mut cluster = Self::empty(brokers);
        cluster.create_topic(TopicId(1), brokers * 4, BTreeMap::new());

        cluster
    }

    pub fn create_topic(
        &mut self,
        id: TopicId,
        partitions: u32,
        configs: BTreeMap<String, String>,
    ) {
        self.execute(&ControllerCommand::CreateTopic {
            id,
            name: "t".into(),
            partitions: Some(partitions),
            replication: Some(3),
            configs,
            assignment: Vec::new(),
        });
    }

    pub fn join(&mut self, node: u32) {
        self.alive.insert(NodeId(node));
        self.execute(&ControllerCommand::RegisterBroker(BrokerRecord {
            node: NodeId(node),
            incarnation: Incarnation::default(),
            grpc_address: String::new(),
            kafka: BTreeMap::new(),
            rack: None,
            machines: BTreeSet::new(),
        }));
    }

    pub fn update(&mut self, change: impl FnOnce(&mut BalancerState)) {
        let expected = (*self.image.balancer).clone();
        let mut state = expected.clone();
        change(&mut state);

        self.execute(&ControllerCommand::Balancer(BalancerCommand::Update {
            expected,
            state,
        }));
    }

    pub fn execute(&mut self, command: &ControllerCommand) {
        let situation = Situation {
            image: &self.image,
            alive: &self.alive,
            conditions: &BTreeMap::new(),
            defaults: TopicDefaults::default(),
            quorum: Quorum::default(),
        };
        let (records, _) = plan(situation, command).unwrap();

        for record in &records {
            apply(&mut self.image, record).unwrap();
        }
        self.image.applied = self.image.applied.next();
    }

    pub fn replicas_on(&self, node: u32) -> u64 {
        self.image.topics.replicas_on(NodeId(node))
    }

    pub fn partitions(&self) -> &[PartitionRecord] {
        &self.image.topics.named("t").unwrap().partitions
    }

    /// Lets time pass, and returns the balancer's actions.
    pub fn run_minutes(&mut self, minutes: u32) -> Vec<Action> {
        let mut all = Vec::new();

        for _ in 0..minutes * 60 / TICK_SECONDS {
            self.now.monotonic = self.now.monotonic + Duration::from_secs(TICK_SECONDS.into());
            self.now.wall.0 += i64::from(TICK_SECONDS) * 1000;

            if !self.holds_moves {
                self.finish_moves();
            }
            for node in &self.alive - &self.silent {
                self.reports
                    .insert(node, (self.now.monotonic, Arc::new(self.report(node))));
            }

            for action in self.tick() {
                self.execute(&action.command(self.now));
                all.push(action);
            }
        }

        all
    }

    fn tick(&mut self) -> Vec<Action> {
        self.balancer.tick(&Observation {
            now: self.now,
            image: &self.image,
            alive: &self.alive,
            conditions: &BTreeMap::new(),
            reports: &self.reports,
        })
    }

    fn finish_moves(&mut self) {
        let topic = Arc::clone(self.image.topics.named("t").unwrap());

        for (index, record) in (0..).zip(&topic.partitions) {
            if record.is_moving() && record.adding().all(|node| self.alive.contains(&node)) {
                let voters: BTreeSet<NodeId> = record.wanted().collect();
                self.execute(&ControllerCommand::SettlePartition {
                    id: topic.id,
                    index: PartitionIndex(index),
                    voters: voters.into_iter().collect(),
                    term: Term(1),
                    end: Offset::ZERO,
                    assignment_epoch: record.changes.as_ref().unwrap().assignment_epoch,
                });
            }
        }
    }

    fn report(&self, node: NodeId) -> LoadReport {
        let mut report = LoadReport {
            version: self.versions.get(&node).cloned().unwrap_or_default(),
            process: self.processes.get(&node).copied().unwrap_or_default(),
            alive: &self.alive | &self.hidden,
            disk: self.disks.get(&node).copied().unwrap_or_default(),
            ..LoadReport::default()
        };

        for (index, record) in self.partitions().iter().enumerate() {
            let group = record.group;
            let preferred = record
                .replicas
                .iter()
                .find(|other| self.alive.contains(other));
            let is_leader = self.held_leaders.get(&index).or(preferred) == Some(&node);

            if record.replicas.contains(&node) {
                report.replicas.push(ReplicaLoad {
                    group,
                    is_leader,
                    disk_bytes: 1000,
                    memory_bytes: 0,
                    slots: self.slots,
                });
            }
            if is_leader && let Some(read) = self.reads.get(&index) {
                report.traffic.push((
                    group,
                    Traffic {
                        written: 0,
                        read: *read,
                    },
                ));
            }
        }

        report
    }
}
