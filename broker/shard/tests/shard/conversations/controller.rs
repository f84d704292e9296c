//! Tests the controller: broker registration, topics, configs and metadata snapshots.

use crate::conversations::log::Stored;
use crate::conversations::world::{End, N1, N2, N3, World};
use raftline_proto::entry::{EntryBody, EntryInfo};
use raftline_proto::ids::{
    EntryId, GroupId, Incarnation, NodeId, PartitionIndex, ProducerId, TopicId,
};
use raftline_proto::metadata::{BrokerRecord, MetadataRecord, PartitionRecord};
use raftline_shard::controller::internal_topics::GROUPS;
use raftline_shard::limits::{FEATURE_LEVEL_MAX, PRODUCER_IDS_BLOCK};
use raftline_shard::types::{
    ConfigFault, ControllerCommand, ControllerError, ControllerReply, Event, FetchError, LogConfig,
    Pinning, ProduceError, Reply, ShardAlarm,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

fn image_everywhere(
    world: &mut World,
    look: impl Fn(&raftline_shard::image::MetadataImage) -> bool,
) {
    world.until("the image on every shard", |world| {
        let processes = world
            .nodes
            .values()
            .filter_map(|node| node.process.as_ref());
        processes
            .flat_map(|process| &process.shards)
            .all(|shard| look(shard.image()))
            .then_some(())
    });
}

#[test]
fn the_first_controller_sets_the_cluster_id() {
    let mut world = World::new();
    image_everywhere(&mut world, |image| image.cluster.is_some());
    let clusters: BTreeSet<_> = world
        .nodes
        .values()
        .filter_map(|node| node.process.as_ref())
        .map(|process| process.shards[1].image().cluster.clone())
        .collect();
    assert_eq!(clusters.len(), 1, "{clusters:?}");
}

#[test]
fn registration_is_idempotent_and_updates_addresses() {
    let mut world = World::new();
    assert_eq!(
        world.register(N1, Incarnation(1)),
        Ok(ControllerReply::Done)
    );
    assert_eq!(
        world.register(N1, Incarnation(1)),
        Ok(ControllerReply::Done),
        "nothing changes"
    );

    let before = world.nodes[&N1].last(GroupId::METADATA);
    assert_eq!(
        world.register(N1, Incarnation(1)),
        Ok(ControllerReply::Done)
    );
    assert_eq!(
        world.nodes[&N1].last(GroupId::METADATA),
        before,
        "and nothing is written"
    );

    let moved = BrokerRecord {
        node: N1,
        incarnation: Incarnation(1),
        grpc_address: "elsewhere:1".to_owned(),
        rack: None,
        machines: [].into(),
        kafka: [("INSIDE".to_owned(), "elsewhere:2".to_owned())].into(),
    };
    let command = ControllerCommand::RegisterBroker(moved.clone());
    assert_eq!(world.command(command), Ok(ControllerReply::Done));

    image_everywhere(&mut world, |image| image.brokers.get(&N1) == Some(&moved));
}

#[test]
fn a_wiped_node_is_rejected_with_an_incarnation_mismatch() {
    let mut world = World::registered();
    assert_eq!(
        world.register(N2, Incarnation(99)),
        Err(ControllerError::IncarnationMismatch {
            node: N2,
            known: Incarnation(2),
            found: Incarnation(99)
        })
    );
}

#[test]
fn followers_redirect_commands_to_the_controller() {
    let mut world = World::registered();
    let leader = world.leader(GroupId::METADATA);
    let follower = [N1, N2, N3]
        .into_iter()
        .find(|node| *node != leader)
        .expect("two of them");
    let outcome = world.command_on(follower, ControllerCommand::AllocateProducerIds);
    assert_eq!(
        outcome,
        Err(ControllerError::NotLeader {
            leader: Some(leader)
        })
    );
}

#[test]
fn producer_ids_are_unique_across_leaders() {
    let mut world = World::registered();
    let mut ids = BTreeSet::new();
    for round in 0..3 {
        for _ in 0..3 {
            match world.command(ControllerCommand::AllocateProducerIds) {
                Ok(ControllerReply::ProducerId(ProducerId(id))) => {
                    assert!(ids.insert(id), "{id} twice")
                }
                other => panic!("round {round}: {other:?}"),
            }
        }

        let leader = world.leader(GroupId::METADATA);
        world.end(leader, End::Killed);
        world.leader(GroupId::METADATA);
        world.start(leader);
    }
}

#[test]
fn each_block_of_producer_ids_costs_one_entry() {
    let mut world = World::registered();
    let leader = world.leader(GroupId::METADATA);
    let last = |world: &mut World| {
        world.node(leader).disk.live[&GroupId::METADATA]
            .log
            .last()
            .index
    };
    let before = last(&mut world);
    let deadline = world.deadline(Duration::from_secs(5));

    let mut asked = Vec::new();
    for _ in 0..7 {
        let command = ControllerCommand::AllocateProducerIds;
        asked.push(world.ask(leader, |request| Event::ControllerCommand {
            request,
            command: Box::new(command),
            deadline,
        }));
    }

    let mut blocks: Vec<u64> = Vec::new();
    for request in asked {
        match world.shard_answer(request) {
            Reply::Controller(Ok(ControllerReply::ProducerId(first))) => blocks.push(first.get()),
            other => panic!("{other:?}"),
        }
    }

    assert!(
        blocks.is_sorted_by(|one, next| next - one == PRODUCER_IDS_BLOCK),
        "they overlap: {blocks:?}"
    );
    assert_eq!(last(&mut world).since(before), 7);
}

#[test]
fn topic_names_partitions_and_configs_are_checked() {
    let mut world = World::registered();
    for name in ["", ".", "..", "a/b", "../x", "a b", "ü", &"x".repeat(250)] {
        let command = world.topic(name, None, &[]);
        let outcome = world.command(command);
        assert!(
            matches!(outcome, Err(ControllerError::InvalidTopicName { .. })),
            "{name:?}: {outcome:?}"
        );
    }

    for count in [0, 10_001] {
        let command = world.topic("t", Some(count), &[]);
        let expected = ControllerError::InvalidPartitions {
            asked: count,
            min: 1,
            max: 10_000,
        };
        assert_eq!(world.command(command), Err(expected));
    }

    let command = world.topic("t", None, &[("segment.bytes", "1")]);
    assert_eq!(
        world.command(command),
        Err(ControllerError::InvalidConfig {
            name: "segment.bytes".to_owned(),
            value: "1".to_owned(),
            fault: ConfigFault::Value(
                "out of range; it must be from 4096 to 1073741824".to_owned()
            ),
        })
    );

    let mut command = world.topic("t", None, &[]);
    if let ControllerCommand::CreateTopic { replication, .. } = &mut command {
        *replication = Some(4);
    }

    assert_eq!(
        world.command(command),
        Err(ControllerError::InvalidReplication {
            asked: 4,
            brokers: 3,
            machine: None,
        })
    );

    for command in [
        ControllerCommand::DeleteTopic {
            name: "none".to_owned(),
            id: None,
        },
        ControllerCommand::AddPartitions {
            name: "none".to_owned(),
            total: 3,
            assignment: Vec::new(),
        },
        ControllerCommand::AlterTopic {
            name: "none".to_owned(),
            configs: BTreeMap::new(),
        },
    ] {
        assert_eq!(
            world.command(command),
            Err(ControllerError::UnknownTopic {
                name: "none".to_owned()
            })
        );
    }
}

#[test]
fn the_consumer_offsets_topic_keeps_its_required_configs_and_partitions() {
    let mut world = World::registered();
    let internal = |outcome: &Result<ControllerReply, ControllerError>| {
        matches!(outcome, Err(ControllerError::InternalTopic { .. }))
    };
    let right = GROUPS.configs();
    let right: Vec<(&str, &str)> = right
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_str()))
        .collect();

    for configs in [
        &[][..],
        &right[..1],
        &right[1..],
        &[("cleanup.policy", "compact,delete"), right[1]],
    ] {
        let command = world.topic(GROUPS.name, Some(3), configs);
        let outcome = world.command(command);
        assert!(internal(&outcome), "{configs:?}: {outcome:?}");
    }

    let command = world.topic(GROUPS.name, Some(3), &right);
    world
        .command(command)
        .expect("created with the required configs");

    let again = world.topic(GROUPS.name, Some(3), &right);
    let exists = ControllerError::TopicExists {
        name: GROUPS.name.to_owned(),
    };
    assert_eq!(
        world.command(again),
        Err(exists),
        "another broker created it meanwhile"
    );

    let name = || GROUPS.name.to_owned();
    let outcome = world.command(ControllerCommand::DeleteTopic {
        name: name(),
        id: None,
    });
    assert!(internal(&outcome), "{outcome:?}");

    let outcome = world.command(ControllerCommand::AddPartitions {
        name: name(),
        total: 4,
        assignment: Vec::new(),
    });
    assert!(internal(&outcome), "{outcome:?}");

    let mut alter = |config: &str, value: Option<&str>| {
        let configs = [(config.to_owned(), value.map(str::to_owned))].into();
        world.command(ControllerCommand::AlterTopic {
            name: name(),
            configs,
        })
    };

    for (config, value) in [
        ("cleanup.policy", Some("delete")),
        ("cleanup.policy", None),
        ("max.message.bytes", Some("1000")),
    ] {
        let outcome = alter(config, value);
        let refused = |found: &ControllerError| match found {
            ControllerError::InvalidConfig {
                name,
                fault: ConfigFault::Value(why),
                ..
            } => name == config && why.contains(GROUPS.name),
            _ => false,
        };
        assert!(
            outcome.as_ref().is_err_and(refused),
            "{config} {value:?}: {outcome:?}"
        );
    }

    assert_eq!(
        alter("segment.bytes", Some("1048576")),
        Ok(ControllerReply::Done)
    );

    world.assert_no_alarms();
}

#[test]
fn a_replication_factor_above_the_voter_limit_is_rejected() {
    let mut world = World::registered();
    for node in (4..=16).map(NodeId) {
        world
            .register(node, Incarnation(u64::from(node.get())))
            .expect("registers");
    }

    let leader = world.leader(GroupId::METADATA);
    let before = world.nodes[&leader].last(GroupId::METADATA);
    for asked in [10, 16, u32::MAX] {
        let mut command = world.topic("wide", Some(1), &[]);
        if let ControllerCommand::CreateTopic { replication, .. } = &mut command {
            *replication = Some(asked);
        }

        let what = "number of replicas of one partition".to_owned();
        let max = 9;
        let expected = ControllerError::LimitExceeded {
            what,
            unit: raftline_shard::types::LimitUnit::Items,
            asked: u64::from(asked),
            max,
            advice: "Ask for fewer replicas",
        };
        assert_eq!(world.command(command), Err(expected));
    }

    assert_eq!(
        world.nodes[&leader].last(GroupId::METADATA),
        before,
        "nothing is appended"
    );

    let mut command = world.topic("nine", Some(1), &[]);
    if let ControllerCommand::CreateTopic { replication, .. } = &mut command {
        *replication = Some(9);
    }
    world.command(command).expect("within the voter limit");
    world.group("nine", 0);
    world.assert_no_alarms();
}

#[test]
fn every_replica_skips_an_invalid_metadata_record() {
    let mut world = World::registered();
    let kept = world.create_topic("kept", 1);
    world.produce(kept, "a").expect("acknowledged");
    world.converged(GroupId::METADATA);
    for node in [N1, N2, N3] {
        world.end(node, End::Killed);
    }

    // Simulate a record that an older version accepted: ten replicas, although Raft allows nine voters.
    let partitions = vec![PartitionRecord {
        group: GroupId(100),
        replicas: (1..=10).map(NodeId).collect(),
        changes: None,
    }];

    let id = TopicId(77);
    let name = "poison".to_owned();
    let record = MetadataRecord::TopicCreated {
        id,
        name,
        partitions,
        configs: BTreeMap::new(),
    };

    for node in [N1, N2, N3] {
        let log = &mut world
            .node(node)
            .disk
            .live
            .get_mut(&GroupId::METADATA)
            .expect("is here")
            .log;
        let last = log.last();
        let entry = EntryId::new(last.term, last.index.next());
        let body = EntryBody::Metadata(vec![record.clone()]);
        let info = EntryInfo::new(GroupId::METADATA, entry, log.next_offset(), body);

        log.push(Stored { info, text: None });
    }

    for node in [N1, N2, N3] {
        world.start(node);
    }

    let after = world.create_topic("after", 1);
    world.produce(after, "b").expect("acknowledged");
    world.produce(kept, "b").expect("acknowledged");
    image_everywhere(&mut world, |image| {
        let names: BTreeSet<_> = image
            .topics
            .iter()
            .map(|topic| topic.name.as_str())
            .collect();
        names == ["after", "kept"].into() && image.next_group < GroupId(100)
    });

    let ignored =
        |(_, alarm): &(GroupId, ShardAlarm)| matches!(alarm, ShardAlarm::RecordIgnored { .. });
    assert!(
        world.alarms.len() == 3 && world.alarms.iter().all(ignored),
        "{:?}",
        world.alarms
    );
}

#[test]
fn a_retried_topic_creation_succeeds_and_a_second_one_fails() {
    let mut world = World::registered();
    let command = world.topic("orders", Some(2), &[]);
    let made = world.command(command.clone()).expect("created");
    assert_eq!(
        world.command(command),
        Ok(made),
        "the same request again: its answer was lost"
    );

    let command = world.topic("orders", Some(2), &[]);
    assert_eq!(
        world.command(command),
        Err(ControllerError::TopicExists {
            name: "orders".to_owned()
        })
    );
}

#[test]
fn two_commands_in_flight_do_not_contradict_each_other() {
    let mut world = World::registered();
    let leader = world.leader(GroupId::METADATA);
    let deadline = world.deadline(Duration::from_secs(5));
    let mut asked = Vec::new();

    for _ in 0..2 {
        let command = world.topic("orders", Some(1), &[]);
        asked.push(world.ask(leader, |request| Event::ControllerCommand {
            request,
            command: Box::new(command),
            deadline,
        }));
    }

    let outcomes: Vec<Reply> = asked
        .into_iter()
        .map(|request| world.shard_answer(request))
        .collect();
    assert!(
        matches!(&outcomes[0], Reply::Controller(Ok(_))),
        "{outcomes:?}"
    );

    let exists = ControllerError::TopicExists {
        name: "orders".to_owned(),
    };
    assert_eq!(outcomes[1], Reply::Controller(Err(exists)));

    world.assert_no_alarms();
}

#[test]
fn a_command_without_a_majority_has_an_unknown_outcome() {
    let mut world = World::registered();
    let leader = world.leader(GroupId::METADATA);
    world.isolate(leader);
    let command = world.topic("orders", Some(1), &[]);
    assert_eq!(
        world.command_on(leader, command),
        Err(ControllerError::OutcomeUnknown)
    );
}

#[test]
fn topic_configs_can_be_changed_and_partitions_added() {
    let mut world = World::registered();
    world.create_topic("orders", 1);
    let configs = [
        ("max.message.bytes".to_owned(), Some("70".to_owned())),
        ("retention.ms".to_owned(), None),
    ];
    let alter = ControllerCommand::AlterTopic {
        name: "orders".to_owned(),
        configs: configs.into_iter().collect(),
    };
    assert_eq!(world.command(alter), Ok(ControllerReply::Done));

    let add = ControllerCommand::AddPartitions {
        name: "orders".to_owned(),
        total: 3,
        assignment: Vec::new(),
    };
    assert_eq!(world.command(add), Ok(ControllerReply::Done));

    let fewer = ControllerCommand::AddPartitions {
        name: "orders".to_owned(),
        total: 2,
        assignment: Vec::new(),
    };
    assert_eq!(
        world.command(fewer),
        Err(ControllerError::InvalidPartitions {
            asked: 2,
            min: 3,
            max: 10_000
        })
    );

    for partition in 0..3 {
        let group = world.group("orders", partition);
        world.produce(group, "fits").expect("acknowledged");
        let outcome = world.produce(group, "does-not-fit");
        assert!(
            matches!(outcome, Err(ProduceError::TooLarge { .. })),
            "{outcome:?}"
        );
    }
}

#[test]
fn inconsistent_configs_are_rejected_and_change_nothing() {
    let mut world = World::registered();
    let wanted = |value: &str| ControllerError::InvalidConfig {
        name: "min.insync.replicas".to_owned(),
        value: value.to_owned(),
        fault: ConfigFault::Value(String::new()),
    };

    // The unit tests of the config table check the reasons' texts.
    let plain = |outcome: Result<ControllerReply, ControllerError>| {
        outcome.map_err(|error| match error {
            ControllerError::InvalidConfig { name, value, .. } => ControllerError::InvalidConfig {
                name,
                value,
                fault: ConfigFault::Value(String::new()),
            },
            other => other,
        })
    };

    let command = world.topic("t", Some(1), &[("min.insync.replicas", "3")]);
    assert_eq!(plain(world.command(command)), Err(wanted("3")));

    // As in Kafka, the replication factor caps the value.
    let mut command = world.topic("lone", Some(1), &[("min.insync.replicas", "3")]);
    if let ControllerCommand::CreateTopic { replication, .. } = &mut command {
        *replication = Some(1);
    }
    world
        .command(command)
        .expect("acks=all waits for every replica");

    let growth = ControllerCommand::PlacePartition {
        name: "lone".to_owned(),
        index: PartitionIndex(0),
        replicas: vec![N1, N2, N3],
        witness: None,
        pinning: Pinning::Unchanged,
    };
    assert_eq!(plain(world.command(growth)), Err(wanted("3")));

    let command = world.topic("t", Some(1), &[("min.insync.replicas", "2")]);
    world.command(command).expect("two of three are a majority");
    let set = |name: &str, value: Option<&str>| ControllerCommand::AlterTopic {
        name: "t".to_owned(),
        configs: [(name.to_owned(), value.map(str::to_owned))]
            .into_iter()
            .collect(),
    };
    let unsure = set("raftline.durability", Some("leader"));
    assert_eq!(
        plain(world.command(unsure.clone())),
        Err(wanted("2")),
        "min.insync.replicas could not be met"
    );
    assert_eq!(
        world.command(set("min.insync.replicas", None)),
        Ok(ControllerReply::Done)
    );
    assert_eq!(world.command(unsure), Ok(ControllerReply::Done));

    image_everywhere(&mut world, |image| {
        let configs = &image.topics.named("t").expect("the topic exists").configs;
        image.topics.len() == 2 && configs.len() == 1 && configs["raftline.durability"] == "leader"
    });
}

#[test]
fn segment_configs_reach_every_replica() {
    let mut world = World::registered();
    let command = world.topic(
        "t",
        Some(1),
        &[("segment.ms", "60000"), ("segment.bytes", "4096")],
    );
    world.command(command).expect("created");

    let group = world.group("t", 0);
    let stored = |world: &mut World, segment_bytes: u64, segment_ms: i64| {
        let config = LogConfig {
            segment_bytes,
            segment_ms,
            checks_headers: true,
        };

        world.until("the config on every node", |world| {
            let mut processes = world
                .nodes
                .values()
                .filter_map(|node| node.process.as_ref());
            processes
                .all(|process| process.log_configs.get(&group) == Some(&config))
                .then_some(())
        });
    };

    stored(&mut world, 4096, 60_000);
    let configs = [
        ("segment.ms".to_owned(), None),
        ("segment.bytes".to_owned(), Some("8192".to_owned())),
    ];
    let alter = ControllerCommand::AlterTopic {
        name: "t".to_owned(),
        configs: configs.into_iter().collect(),
    };
    assert_eq!(world.command(alter), Ok(ControllerReply::Done));

    stored(&mut world, 8192, 604_800_000);
    world.end(N2, End::Killed);
    world.start(N2);
    stored(&mut world, 8192, 604_800_000);
}

#[test]
fn deleting_a_topic_fails_waiting_requests_and_removes_its_files() {
    let (mut world, group) = World::with_topic();
    world.produce(group, "a").expect("acknowledged");
    let leader = world.leader(group);
    let fetch = world.fetch_from(leader, group, 1, 1, Duration::from_secs(60));
    world.muted.insert(group);

    let produce = world.send(leader, group, "b");
    let other = ControllerCommand::DeleteTopic {
        name: "orders".to_owned(),
        id: Some(TopicId(u128::MAX)),
    };
    let unknown = ControllerError::UnknownTopic {
        name: "orders".to_owned(),
    };
    assert_eq!(
        world.command(other),
        Err(unknown),
        "that is another topic of this name"
    );

    let delete = ControllerCommand::DeleteTopic {
        name: "orders".to_owned(),
        id: None,
    };
    assert_eq!(world.command(delete), Ok(ControllerReply::Done));
    assert_eq!(world.fetched(fetch), Err(FetchError::UnknownGroup));
    assert_eq!(world.produced(produce), Err(ProduceError::UnknownGroup));

    image_everywhere(&mut world, |image| image.topics.is_empty());
    world.run_for(Duration::from_secs(1));
    for node in world.nodes.values() {
        assert!(
            !node.disk.live.contains_key(&group),
            "its files are gone on node {}",
            node.id
        );
    }

    let again = world.create_topic("orders", 1);
    assert_ne!(again, group, "a group's number is never used again");
    assert!(world.read_all(again).is_empty());

    world.assert_no_alarms();
}

#[test]
fn topics_open_from_the_commit_hint_without_an_election() {
    let (mut world, group) = World::with_topic();
    world.produce(group, "a").expect("acknowledged");
    world.run_for(Duration::from_secs(3));
    world.produce(group, "b").expect("acknowledged");
    world.run_for(Duration::from_secs(3));

    for node in [N1, N2, N3] {
        world.end(node, End::Killed);
    }
    world.start(N1);
    world.run_for(Duration::from_millis(1));

    let description = world
        .describe(N1, group)
        .expect("the group is open on a single node");
    assert_eq!(description.high_watermark.get(), 2);
}

#[test]
fn startup_removes_only_the_leftover_files_of_deleted_topics() {
    let (mut world, group) = World::with_topic();
    let kept = world.create_topic("kept", 1);
    for group in [group, kept] {
        world.produce(group, "a").expect("acknowledged");
        world.converged(group);
    }

    let files = world.node(N3).disk.live[&group].clone();
    let delete = ControllerCommand::DeleteTopic {
        name: "orders".to_owned(),
        id: None,
    };
    assert_eq!(world.command(delete), Ok(ControllerReply::Done));

    world.until("the files are gone", |world| {
        (!world.nodes[&N3].disk.live.contains_key(&group)).then_some(())
    });
    world.run_for(Duration::from_secs(2));
    world.end(N3, End::Killed);

    // Simulate a crash between the commit and the file deletion, and add a directory of unknown origin.
    let stranger = GroupId(4711);
    world.node(N3).disk.live.insert(group, files.clone());
    world.node(N3).disk.live.insert(stranger, files);
    world.start(N3);
    world.run_for(Duration::from_secs(1));

    let live = &world.nodes[&N3].disk.live;
    assert!(!live.contains_key(&group), "the deletion was committed");
    assert!(
        live.contains_key(&stranger) && live.contains_key(&kept),
        "nobody decided to delete these"
    );
}

#[test]
fn a_node_that_lost_a_deletion_record_does_not_reopen_the_group() {
    let (mut world, group) = World::with_topic();
    world.produce(group, "a").expect("acknowledged");
    world.converged(group);

    let before = world.node(N3).disk.live[&GroupId::METADATA].clone();
    let delete = ControllerCommand::DeleteTopic {
        name: "orders".to_owned(),
        id: None,
    };
    assert_eq!(world.command(delete), Ok(ControllerReply::Done));

    world.until("the files are gone", |world| {
        (!world.nodes[&N3].disk.live.contains_key(&group)).then_some(())
    });
    world.end(N3, End::Killed);

    // Simulate a power loss with the metadata log on a slower shard: that log's end is lost, but the group's files are
    // already deleted.
    let whole = world
        .node(N3)
        .disk
        .live
        .insert(GroupId::METADATA, before)
        .expect("it has one");

    world.isolate(N3);
    world.start(N3);
    world.run_for(Duration::from_secs(3));
    assert!(
        world.describe(N3, group).is_none(),
        "it would vote with an empty log"
    );
    assert!(!world.nodes[&N3].disk.live.contains_key(&group));

    // Once the lost entries are back, the node continues.
    world.end(N3, End::Killed);
    world.node(N3).disk.live.insert(GroupId::METADATA, whole);
    world.heal();
    world.start(N3);
    image_everywhere(&mut world, |image| image.topics.is_empty());
    assert!(!world.nodes[&N3].disk.live.contains_key(&group));

    let next = world.create_topic("others", 1);
    world.produce(next, "b").expect("acknowledged");
    world.converged(next);
    world.assert_no_alarms();
}

#[test]
fn recreating_a_topic_with_the_same_id_removes_the_old_groups() {
    let (mut world, group) = World::with_topic();
    world.produce(group, "a").expect("acknowledged");
    world.converged(group);

    let image = world.nodes[&N1].process.as_ref().expect("runs").shards[0]
        .image()
        .clone();
    let id = image.topics.named("orders").expect("the topic exists").id;

    let mut create = world.topic("orders", Some(1), &[]);
    if let ControllerCommand::CreateTopic { id: drawn, .. } = &mut create {
        *drawn = id;
    }

    // One node learns of the deletion and the creation at once.
    let away = [N1, N2, N3]
        .into_iter()
        .find(|node| *node != world.leader(GroupId::METADATA))
        .expect("two");
    world.isolate(away);

    let delete = ControllerCommand::DeleteTopic {
        name: "orders".to_owned(),
        id: Some(id),
    };
    assert_eq!(world.command(delete), Ok(ControllerReply::Done));

    world.command(create).expect("recreated");
    world.heal();
    world.run_for(Duration::from_secs(5));
    assert_ne!(world.group("orders", 0), group);
    assert!(
        world.describe(away, group).is_none(),
        "it would campaign for ever"
    );
    assert!(!world.nodes[&away].disk.live.contains_key(&group));

    world.assert_no_alarms();
}

/// Makes enough metadata changes for the metadata log to be trimmed.
fn change_much(world: &mut World) {
    for round in 0..30 {
        let topic = format!("t-{}", round % 4);
        let create = world.topic(&topic, Some(2), &[]);
        match world.command(create) {
            Ok(_) => {}
            Err(ControllerError::TopicExists { .. }) => {
                let command = ControllerCommand::DeleteTopic {
                    name: topic,
                    id: None,
                };
                world.command(command).expect("deleted");
            }
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn the_metadata_log_is_trimmed_and_a_restart_restores_a_snapshot() {
    let mut world = World::registered();
    change_much(&mut world);
    world.run_for(Duration::from_secs(1));

    for node in [N1, N2, N3] {
        let log = &world.node(node).disk.live[&GroupId::METADATA].log;
        let start = log.start.previous.index.get();
        let last = log.last().index.get();
        assert!(start > 10 && last - start < 60, "{start} to {last}");

        let snapshots = |stored: &&Stored| matches!(stored.info.body, EntryBody::Snapshot(_));
        assert!(matches!(log.entries[0].info.body, EntryBody::Snapshot(_)));
        assert_eq!(
            log.entries.iter().filter(snapshots).count(),
            2,
            "node {node}"
        );
    }

    let image = world.node(N2).process.as_ref().expect("runs").shards[0]
        .image()
        .clone();
    world.end(N2, End::Killed);
    world.start(N2);
    image_everywhere(&mut world, |known| {
        known.topics == image.topics && known.brokers == image.brokers
    });
    world.assert_no_alarms();
}

#[test]
fn a_broker_behind_the_metadata_log_start_catches_up_from_a_snapshot() {
    let mut world = World::registered();
    world.create_topic("gone", 3);
    world.create_topic("kept", 1);
    world.run_for(Duration::from_secs(1));

    let leader = world.leader(GroupId::METADATA);
    let away = [N1, N2, N3]
        .into_iter()
        .find(|node| *node != leader)
        .expect("two of them");
    world.isolate(away);
    world
        .command(ControllerCommand::DeleteTopic {
            name: "gone".to_owned(),
            id: None,
        })
        .expect("deleted");

    change_much(&mut world);
    world.heal();
    let kept = world.create_topic("last", 1);
    image_everywhere(&mut world, |image| {
        image.topics.named("last").is_some() && image.topics.named("gone").is_none()
    });

    let start = world.node(away).disk.live[&GroupId::METADATA]
        .log
        .start
        .previous
        .index;
    assert!(start.get() > 10, "{start}");
    assert!(world.describe(away, kept).is_some());

    world.produce(kept, "as ever").expect("accepted");
    world.assert_no_alarms();
}

#[test]
fn an_upgrade_is_not_finalized_at_the_level_of_a_process_that_has_been_replaced() {
    let mut world = World::registered();
    let controller = world.leader(GroupId::METADATA);
    let restarted = if controller == N1 { N2 } else { N1 };
    let finalize = ControllerCommand::RaiseFeatureLevel { level: 0 };

    world.isolate(restarted);
    let now = world.now;
    world
        .node(controller)
        .with_heartbeats(|monitor, actions| monitor.connected(restarted, now, actions));
    assert_eq!(world.command(finalize.clone()), Err(ControllerError::Busy));

    world.heal();
    world.run_for(Duration::from_secs(1));
    assert_eq!(
        world.command(finalize),
        Ok(ControllerReply::FeatureLevel(FEATURE_LEVEL_MAX))
    );
}
