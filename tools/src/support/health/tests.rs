use super::*;
use raftline_admin::findings::FindingCode;
use raftline_client::AdminError;
use raftline_client::descriptions::{
    AlarmStatus, BrokerInfo, ClusterMetadata, Condition, NodeStatus, PartitionInfo, PeerStatus,
    ReplicaStatus, TopicInfo,
};

/// Builds a healthy cluster of three nodes and three partitions. Each node has all replicas and leads one partition.
fn healthy() -> ClusterSnapshot {
    let partition = |partition: u32| {
        PartitionInfo::default()
            .partition(partition)
            .group(u64::from(partition) + 1)
            .leader_node(Some(partition + 1))
            .replicas(vec![1, 2, 3])
            .in_sync(vec![1, 2, 3])
    };

    let topic = TopicInfo::default()
        .name("t".into())
        .partitions((0..3).map(partition).collect());
    let broker = |node: u32| BrokerInfo::default().node(node).alive(true);
    let metadata = ClusterMetadata::default()
        .cluster_id("1".into())
        .coordinator_node(Some(1))
        .brokers((1..=3).map(broker).collect())
        .topics(vec![topic]);

    let status = |node: u32| {
        NodeStatus::default()
            .node(node)
            .disk_free_bytes(200)
            .disk_reserve_bytes(100)
            .descriptors_open(50)
            .descriptors_max(100)
            .replicas(
                (1..=3)
                    .map(|group: u32| {
                        ReplicaStatus::default()
                            .group(group.into())
                            .topic("t".into())
                            .partition(group - 1)
                            .role(if group == node {
                                "leader".into()
                            } else {
                                "follower".into()
                            })
                            .term(1)
                            .commit_index(5000)
                            .last_index(5000)
                            .voters(vec![1, 2, 3])
                    })
                    .collect(),
            )
    };

    ClusterSnapshot {
        metadata,
        nodes: (1..=3).map(|node| (node, Ok(status(node)))).collect(),
    }
}

fn of(change: impl FnOnce(&mut ClusterSnapshot, &mut NodeStatus)) -> Health {
    let mut sight = healthy();
    let mut status = sight.nodes[&1].clone().expect("up");
    change(&mut sight, &mut status);
    if sight.nodes[&1].is_ok() {
        sight.nodes.insert(1, Ok(status));
    }
    Health::of(&sight)
}

fn check(change: impl FnOnce(&mut ClusterSnapshot, &mut NodeStatus), named: &str) {
    let problems = of(change).problems;
    assert!(
        problems.len() == 1 && problems[0].message.contains(named),
        "{problems:?} should name `{named}`"
    );
}

#[test]
fn metadata_voters_count_once_the_change_is_committed() {
    let change = |voters: &[u32], before: &[u32]| {
        let voters = voters.to_vec();
        let voters_before = before.to_vec();
        move |sight: &mut ClusterSnapshot, status: &mut NodeStatus| {
            let wanted = |node| BrokerInfo::default().node(node).voter(true);
            sight.metadata.brokers = (1..=3).map(wanted).collect();
            status.replicas.push(
                ReplicaStatus::default()
                    .voters(voters)
                    .voters_before(voters_before),
            );
        }
    };

    check(
        change(&[1], &[]),
        "voters are changing from brokers 1 to brokers 1,2,3",
    );
    check(
        change(&[1, 2, 3], &[1]),
        "voters are changing from brokers 1 to brokers 1,2,3",
    );
    assert_eq!(of(change(&[1, 2, 3], &[])), Health::default());
}

#[test]
fn one_voter_among_three_brokers_is_a_warning() {
    let broker = |node| BrokerInfo::default().node(node).voter(node == 3);
    let health = of(|sight, _| sight.metadata.brokers = (1..=3).map(broker).collect());
    assert!(
        health.problems.is_empty()
            && health.warnings[0]
                .message
                .contains("only broker 3 can vote"),
        "{health:?}"
    );
    assert_eq!(
        of(|sight, _| sight.metadata.brokers = (2..=3).map(broker).collect()),
        Health::default()
    );
}

#[test]
fn every_kind_of_problem_is_reported() {
    assert_eq!(Health::of(&healthy()), Health::default());
    check(|sight, _| sight.metadata.cluster_id.clear(), "not formed");
    check(
        |sight, _| sight.metadata.brokers.clear(),
        "no broker has registered",
    );
    check(
        |sight, _| sight.metadata.coordinator_node = None,
        "the metadata group has no leader",
    );
    check(
        |sight, _| sight.metadata.topics[0].partitions[0].leader_node = None,
        "the new leader of t/0 has not been announced yet",
    );
    check(
        |sight, status| {
            sight.metadata.topics[0].partitions[0].leader_node = None;
            status.replicas[0].role = "follower".into();
        },
        "t/0 has no leader",
    );

    let leaderless = |sight: &mut ClusterSnapshot, first: &mut NodeStatus| {
        for status in sight.nodes.values_mut().flatten().chain([first]) {
            for replica in &mut status.replicas {
                replica.role = "follower".into();
            }
        }
        for partition in &mut sight.metadata.topics[0].partitions {
            partition.leader_node = None;
        }
    };
    check(
        leaderless,
        "t/0, t/1, t/2 have no leader: a majority of brokers 1,2,3",
    );

    check(
        |_, status| status.disk_free_bytes = 99,
        "it rejects produce requests",
    );
    check(
        |_, status| status.disk_free_bytes = 149,
        "it will reject produce requests",
    );

    check(
        |_, status| status.replicas[0].failure = "bad sector".into(),
        "replica of t/0 offline: bad sector",
    );
    check(
        |_, status| status.replicas[1].role = "joining".into(),
        "broker 1 cannot vote in leader elections for t/1 until",
    );

    let untold = |role: &str| ReplicaStatus::default().group(2).role(role.into());
    check(
        |_, status| status.replicas[1] = untold("opening"),
        "broker 1 has not loaded its replica of Raft \
        group 2 yet",
    );
    check(
        |_, status| status.descriptors_open = 91,
        "91 of 100 file descriptors",
    );

    let slow = Some(Condition::default().disk_slow(true));
    check(
        |_, status| (status.slow_sync_ms, status.condition) = (3200, slow),
        "took 3 s",
    );

    let once = of(|_, status| status.slow_sync_ms = 3200);
    assert!(
        once.problems.is_empty() && once.warnings[0].message.contains("took 3 s"),
        "{once:?}"
    );

    check(
        |_, status| status.descriptors_short = true,
        "had to wait for a free file descriptor",
    );
    check(
        |_, status| (status.files_free, status.files_max) = (8, 90),
        "its disk has only 8 of 90 inodes free",
    );

    check(
        |_, status| status.connections_refused = true,
        "rejected connections",
    );

    let clock = Condition::default().clock_off(true);
    check(|_, status| status.condition = Some(clock), "wall clock");
    let stuck = Condition::default().stuck_shards(vec![2]);
    check(
        |_, status| (status.condition, status.replicas[1]) = (Some(stuck), untold("stuck")),
        "shard 2 is stalled",
    );
    check(
        |_, status| status.replicas[1].stalled_ms = Some(7000),
        "for 7 s",
    );

    let alarm = AlarmStatus::default()
        .group(2)
        .topic("t".into())
        .partition(1)
        .text("Odd".into());
    check(
        |_, status| (status.alarm_count, status.alarms) = (4, vec![alarm]),
        "4 alarms (failed internal consistency checks) since it started. The latest alarm, in t/1, \
         says: Odd",
    );
    check(
        |_, status| status.alarm_count = 1,
        "This indicates a bug or corrupt data. Please report it with `raftline debug bundle`",
    );

    let alarm = AlarmStatus::default().text("Odd. Report it with `raftline debug bundle`".into());
    check(
        |_, status| (status.alarm_count, status.alarms) = (1, vec![alarm]),
        "since it started. The latest alarm, in the metadata log, says: Odd",
    );

    let peer = PeerStatus::default().node(2).address("b:9".into());
    check(
        |_, status| status.peers = vec![peer.clone()],
        "cannot reach broker 2 at b:9",
    );

    // A broker that nobody can reach yields one line, as long as no replica is out of sync.
    let down = AdminError::NodeSilent {
        node: 2,
        reason: "refused".into(),
    };

    check(
        |sight, status| {
            sight.nodes.insert(2, Err(down));
            status.peers = vec![peer];
        },
        "broker 2 does not answer",
    );
}

#[test]
fn lag_is_measured_from_each_replicas_own_status() {
    check(
        |_, status| status.replicas[1].last_index = 3999,
        "broker 1 is 1001 log entries behind the leader of t/1",
    );
    assert_eq!(
        of(|_, status| status.replicas[1].last_index = 4000).problems,
        []
    );

    // A small but lasting lag: the leader no longer counts the replica as in sync.
    check(
        |sight, _| {
            for partition in &mut sight.metadata.topics[0].partitions {
                partition.in_sync = vec![2, 3];
            }
        },
        "broker 1 is not in sync in t/0, t/1, t/2",
    );

    let closed = of(|sight, status| {
        sight.metadata.topics[0].partitions[0].in_sync = vec![2, 3];
        status.replicas[0].failure = "bad sector".into();
    });
    assert_eq!(
        messages(&closed.problems),
        ["broker 1 took its replica of t/0 offline: bad sector"],
        "said once"
    );
}

#[test]
fn leaders_on_one_node_are_a_warning() {
    let mut sight = healthy();
    for (node, status) in &mut sight.nodes {
        for replica in &mut status.as_mut().expect("up").replicas {
            replica.role = if *node == 1 {
                "leader".into()
            } else {
                "follower".into()
            };
        }
    }

    let health = Health::of(&sight);
    assert_eq!(health.problems, []);
    assert!(
        health.warnings.len() == 1 && health.warnings[0].message.contains("broker 1 leads all 3"),
        "{health:?}"
    );
}

#[test]
fn brokers_without_a_kafka_listener_are_named_if_others_have_one() {
    let warning = |listening: &[u32]| {
        let mut cluster = healthy();
        let address = |node| {
            listening
                .contains(&node)
                .then(|| "localhost:9092".to_owned())
        };
        let broker = |node| {
            BrokerInfo::default()
                .node(node)
                .kafka_address(address(node))
        };

        cluster.metadata.brokers = (1..=3).map(broker).collect();
        Health::of(&cluster)
            .warnings
            .into_iter()
            .find(|warning| warning.code == FindingCode::KafkaListenerMissing)
    };

    assert_eq!((warning(&[]), warning(&[1, 2, 3])), (None, None));
    assert!(
        warning(&[1, 2])
            .is_some_and(|warning| warning.message.contains("no Kafka listener on broker 3,"))
    );
}

#[test]
fn json_has_each_problem_as_a_message_and_with_its_details() {
    let health = of(|sight, _| sight.metadata.topics[0].partitions[2].in_sync = vec![2, 3]);
    let document = health.report().document;

    assert!(document["problems"][0].is_string());
    assert_eq!(
        document["problem_details"],
        serde_json::json!([{
            "code": "out_of_sync",
            "message": document["problems"][0],
            "broker": 1,
            "topic": "t",
            "partition": 2,
            "count": 1,
        }])
    );
}

#[test]
fn a_finding_has_its_next_step_apart_from_its_summary() {
    let health = of(|_, status| (status.files_free, status.files_max) = (8, 90));
    let finding = &health.problems[0];

    assert_eq!(finding.subject.broker, Some(1));
    assert_eq!(
        finding.summary(),
        "broker 1: its disk has only 8 of 90 inodes free"
    );
    assert_eq!(
        finding.next_step,
        "Delete topics or other files on that disk"
    );
    assert!(finding.message.ends_with(&finding.next_step));
}
