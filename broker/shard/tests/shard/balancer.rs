//! Tests the balancer's commands and metadata, and placement by free capacity.

use raftline_proto::balancer::{BalancerState, MoveMark, MoveReason};
use raftline_proto::ids::{ClusterId, GroupId, Incarnation, NodeId, PartitionIndex, TopicId};
use raftline_proto::metadata::{BrokerRecord, MetadataRecord};
use raftline_proto::payload::{decode_metadata, encode_metadata};
use raftline_shard::config::TopicDefaults;
use raftline_shard::controller::apply::apply;
use raftline_shard::controller::internal_topics::GROUPS;
use raftline_shard::controller::leader_balance::rebalance;
use raftline_shard::controller::plan::{Situation, plan};
use raftline_shard::controller::snapshots::{parts, restored};
use raftline_shard::image::{MetadataImage, TopicImage};
use raftline_shard::limits::FEATURE_LEVEL_MIN;
use raftline_shard::limits::SNAPSHOT_PART_BYTES;
use raftline_shard::types::{
    BalancerCommand, Condition, ControllerCommand, ControllerError, Headroom, PartitionMove,
    Pinning,
};
use std::collections::BTreeMap;
use std::time::Duration;

type Outcome = Result<(), ControllerError>;

const OUTDATED: Outcome = Err(ControllerError::BalancerOutdated);
const FIRST: PartitionIndex = PartitionIndex(0);

#[derive(Default)]
struct Cluster {
    image: MetadataImage,
    conditions: BTreeMap<NodeId, Condition>,
}

impl Cluster {
    fn new(brokers: u32) -> Self {
        let mut cluster = Self::default();
        cluster.apply(&[MetadataRecord::Cluster {
            id: ClusterId(1),
            name: "c".into(),
            feature_level: FEATURE_LEVEL_MIN,
        }]);
        for node in (1..=brokers).map(NodeId) {
            cluster.apply(&[MetadataRecord::Broker(BrokerRecord {
                node,
                incarnation: Incarnation(1),
                grpc_address: "a:1".into(),
                kafka: [].into(),
                rack: None,
                machines: [].into(),
            })]);
        }

        cluster
            .update(|state| state.requested_at = Some(1))
            .unwrap();
        cluster
    }

    /// Creates one broker for each pair of used and total bytes.
    fn with_disks(disks: &[(u64, u64)]) -> Self {
        let mut cluster = Self::new(u32::try_from(disks.len()).unwrap());
        for (node, (used, limit)) in (1..).map(NodeId).zip(disks) {
            cluster.conditions.entry(node).or_default().capacity.disk =
                Headroom::new(*used, *limit);
        }
        cluster
    }

    fn apply(&mut self, records: &[MetadataRecord]) {
        for record in decode_metadata(&encode_metadata(records).unwrap()).unwrap() {
            apply(&mut self.image, &record).unwrap();
        }
    }

    fn execute(&mut self, command: &ControllerCommand) -> Outcome {
        let situation = Situation {
            image: &self.image,
            alive: &self.image.brokers.keys().copied().collect(),
            conditions: &self.conditions,
            defaults: TopicDefaults::default(),
            quorum: <_>::default(),
        };

        let (records, _) = plan(situation, command)?;
        self.apply(&records);
        Ok(())
    }

    fn update(&mut self, change: impl FnOnce(&mut BalancerState)) -> Outcome {
        let expected = (*self.image.balancer).clone();
        let mut state = expected.clone();
        change(&mut state);

        self.execute(&ControllerCommand::Balancer(BalancerCommand::Update {
            expected,
            state,
        }))
    }

    fn create(&mut self, id: u128, partitions: u32, replication: u32) {
        self.execute(&ControllerCommand::CreateTopic {
            id: TopicId(id),
            name: format!("t{id}"),
            partitions: Some(partitions),
            replication: Some(replication),
            configs: [].into(),
            assignment: Vec::new(),
        })
        .unwrap();
    }

    fn topic(&self, id: u128) -> &TopicImage {
        self.image.topics.get(TopicId(id)).unwrap()
    }

    fn move_first(
        &mut self,
        assignment_epoch: u64,
        replicas: &[u32],
        reason: MoveReason,
    ) -> Outcome {
        let order = PartitionMove {
            topic: TopicId(1),
            index: FIRST,
            assignment_epoch,
            replicas: replicas.iter().copied().map(NodeId).collect(),
            witness: None,
            reason,
            at: 5,
        };
        self.execute(&ControllerCommand::Balancer(BalancerCommand::Move(order)))
    }

    fn reassign_first(&mut self, replicas: &[u32], pinning: Pinning) {
        self.execute(&ControllerCommand::PlacePartition {
            name: "t1".into(),
            index: FIRST,
            replicas: replicas.iter().copied().map(NodeId).collect(),
            witness: None,
            pinning,
        })
        .unwrap();
    }

    fn replica_counts(&self) -> Vec<u64> {
        self.image
            .brokers
            .keys()
            .map(|node| self.image.topics.replicas_on(*node))
            .collect()
    }
}

#[test]
fn updates_are_conditional_and_validated() {
    let mut cluster = Cluster::new(1);
    let stale = BalancerCommand::Update {
        expected: BalancerState::default(),
        state: BalancerState::default(),
    };
    assert_eq!(
        cluster.execute(&ControllerCommand::Balancer(stale)),
        OUTDATED
    );

    let error = cluster
        .update(|state| state.settings.usage_percent_max = 91)
        .unwrap_err();
    assert!(error.to_string().contains("from 20 to 90"), "{error}");
    for interval in [
        Duration::ZERO,
        Duration::from_micros(100_001),
        Duration::MAX,
    ] {
        let outcome = cluster.update(|state| state.settings.report_interval = interval);
        assert!(matches!(
            outcome,
            Err(ControllerError::InvalidConfig { .. })
        ));
    }
}

#[test]
fn uncordon_removal_and_recovery_clear_their_instructions() {
    let mut cluster = Cluster::new(3);
    let configured = |value: &str| MetadataRecord::BrokerConfigured {
        node: NodeId(1),
        configs: [("cordoned.log.dirs".into(), value.into())].into(),
    };
    cluster
        .update(|state| state.drained = [NodeId(1), NodeId(2)].into())
        .unwrap();

    cluster.apply(&[configured(""), configured("*")]);
    assert_eq!(cluster.image.balancer.drained.len(), 2);

    cluster.apply(&[
        configured(""),
        MetadataRecord::BrokerRemoved {
            node: NodeId(2),
            incarnation: Incarnation(1),
        },
        MetadataRecord::CoordinatorRecovered { epoch: 1 },
    ]);
    assert_eq!(*cluster.image.balancer, BalancerState::default());
}

#[test]
fn moves_and_cancellations_raise_the_epoch_once() {
    let mut cluster = Cluster::new(3);
    cluster.create(1, 1, 2);
    let published = cluster.image.clone();

    cluster.move_first(0, &[2, 1], MoveReason::Disk).unwrap();
    assert_eq!(cluster.move_first(0, &[2, 1], MoveReason::Disk), OUTDATED);
    cluster.move_first(1, &[2, 1], MoveReason::Disk).unwrap();
    assert_eq!(cluster.replica_counts(), [1, 1, 1]);
    assert_eq!(published.topics.named("t1").unwrap().move_mark(FIRST), None);

    cluster.update(|state| state.requested_at = None).unwrap();
    assert_eq!(cluster.move_first(2, &[1, 2], MoveReason::Disk), OUTDATED);
    cluster.move_first(2, &[], MoveReason::Disk).unwrap();

    let topic = cluster.topic(1);
    assert_eq!(topic.current_move_mark(FIRST).unwrap().assignment_epoch, 3);
    assert_eq!(topic.partitions[0].destination(), [2, 3].map(NodeId));
}

#[test]
fn the_balancer_cannot_override_an_operator() {
    let mut cluster = Cluster::new(3);
    cluster.create(1, 1, 2);
    cluster
        .update(|state| state.drained = [NodeId(1)].into())
        .unwrap();
    assert_eq!(cluster.move_first(0, &[2, 1], MoveReason::Fill), OUTDATED);

    cluster.move_first(0, &[3, 2], MoveReason::Fill).unwrap();
    cluster.reassign_first(&[2, 1], Pinning::Unchanged);
    assert_eq!(cluster.move_first(2, &[], MoveReason::Fill), OUTDATED);

    cluster.reassign_first(&[2, 1], Pinning::Pinned);
    assert_eq!(cluster.move_first(2, &[2, 3], MoveReason::Fill), OUTDATED);
}

#[test]
fn leader_counts_do_not_counteract_a_traffic_move() {
    let mut cluster = Cluster::new(3);
    cluster.create(1, 6, 3);

    cluster
        .move_first(0, &[1, 2, 3], MoveReason::Traffic)
        .unwrap();
    cluster
        .move_first(1, &[3, 2, 1], MoveReason::Traffic)
        .unwrap();
    assert_eq!(
        cluster.topic(1).move_mark(FIRST).unwrap().counted_leader,
        Some(NodeId(2))
    );
    assert_eq!(rebalance(&cluster.image, |_| true), []);

    cluster.reassign_first(&[3, 1, 2], Pinning::Unchanged);
    assert_eq!(rebalance(&cluster.image, |_| true).len(), 1);
}

#[test]
fn coordinators_stay_while_other_leaders_can_move() {
    let mut cluster = Cluster::new(3);
    cluster
        .execute(&ControllerCommand::CreateTopic {
            id: TopicId(1),
            name: GROUPS.name.into(),
            partitions: Some(GROUPS.partitions),
            replication: Some(3),
            configs: GROUPS.initial_configs(),
            assignment: Vec::new(),
        })
        .unwrap();
    let coordinators = cluster.topic(1).partitions.clone();

    for id in 2..14 {
        cluster.create(id, 1, 3);
        cluster
            .execute(&ControllerCommand::PlacePartition {
                name: format!("t{id}"),
                index: FIRST,
                replicas: [1, 2, 3].map(NodeId).into(),
                witness: None,
                pinning: Pinning::Unchanged,
            })
            .unwrap();
    }

    let records = rebalance(&cluster.image, |_| true);
    assert_eq!(records.len(), 7, "broker 1 keeps 10 of the 28 partitions");
    cluster.apply(&records);

    assert_eq!(cluster.topic(1).partitions, coordinators);
    assert_eq!(rebalance(&cluster.image, |_| true), []);
}

#[test]
fn leader_counts_do_not_repeat_a_traffic_move() {
    let mut cluster = Cluster::new(3);
    cluster.create(1, 6, 3);
    cluster.reassign_first(&[3, 1, 2], Pinning::Unchanged);
    assert_eq!(rebalance(&cluster.image, |_| true).len(), 1);

    let epoch = cluster.topic(1).partitions[0].assignment_epoch();
    cluster
        .move_first(epoch, &[2, 3, 1], MoveReason::Traffic)
        .unwrap();
    assert_eq!(rebalance(&cluster.image, |_| true), []);
}

#[test]
fn a_deleted_topic_takes_its_marks_and_groups_along() {
    let mut cluster = Cluster::new(3);
    cluster.create(1, 2, 3);
    cluster.create(2, 2, 3);
    cluster
        .move_first(0, &[1, 2, 3], MoveReason::Traffic)
        .unwrap();

    cluster.apply(&[MetadataRecord::TopicDeleted { id: TopicId(1) }]);
    assert_eq!(cluster.move_first(1, &[], MoveReason::Traffic), OUTDATED);

    cluster.create(1, 1, 3);
    let groups: Vec<u64> = (0..9)
        .filter(|id| cluster.image.topics.has_group(GroupId(*id)))
        .collect();
    assert_eq!(groups, [3, 4, 5]);
    assert_eq!(cluster.topic(1).move_mark(FIRST), None);
}

#[test]
fn a_snapshot_of_100_000_marks_has_bounded_parts() {
    let mut cluster = Cluster::new(1);
    let mark = MoveMark {
        assignment_epoch: 1,
        at: 5,
        reason: MoveReason::Traffic,
        counted_leader: Some(NodeId(1)),
    };
    for id in 0..10 {
        cluster.create(id, 10_000, 1);
        let marks = (0..10_000)
            .map(|index| (PartitionIndex(index), mark))
            .collect();
        cluster.apply(&[MetadataRecord::MovesMarked {
            id: TopicId(id),
            marks,
        }]);
    }

    let parts = parts(&cluster.image);
    for part in &parts {
        assert!(encode_metadata(&part.records).unwrap().len() <= SNAPSHOT_PART_BYTES);
    }
    assert!(restored(&MetadataImage::default(), &parts) == Ok(cluster.image));
}

#[test]
fn reports_about_one_file_system_count_as_equal() {
    let mut unknown = Cluster::new(4);
    let mut shared = Cluster::with_disks(&[(790, 1000), (819, 1000), (805, 1000), (0, 0)]);

    unknown.create(1, 100, 3);
    shared.create(1, 100, 3);
    assert_eq!(shared.topic(1), unknown.topic(1));
}

#[test]
fn replicas_follow_free_space_and_avoid_crowded_disks() {
    let mut cluster = Cluster::with_disks(&[(0, 1000), (500, 1000), (9000, 10_000)]);
    cluster.create(1, 240, 1);
    assert_eq!(cluster.replica_counts(), [160, 80, 0]);

    cluster.create(2, 10, 3);
    assert!(
        cluster
            .topic(2)
            .partitions
            .iter()
            .all(|partition| partition.replicas[2] == NodeId(3))
    );
}

#[test]
fn a_huge_disk_never_gets_a_whole_topic() {
    let mut cluster = Cluster::with_disks(&[(0, 1 << 40), (0, 1000)]);

    for id in 0..20 {
        cluster.create(id, 2, 1);
        let partitions = &cluster.topic(id).partitions;
        assert_ne!(partitions[0].replicas, partitions[1].replicas);
    }
}

#[test]
fn table_memory_does_not_affect_other_topics() {
    let mut cluster = Cluster::new(2);
    for (node, used) in [(1, 0), (2, 95)] {
        cluster
            .conditions
            .entry(NodeId(node))
            .or_default()
            .capacity
            .memory = Headroom::new(used, 100);
    }

    cluster.create(1, 4, 1);
    assert_eq!(cluster.replica_counts(), [2, 2]);
}
