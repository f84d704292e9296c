//! Tests when compaction is ordered, its result on each replica, and the conditions that delay tombstone removal.
//!
//! A batch with the text `k=v` is one record with key `k`, and `k=` is a tombstone.

use crate::conversations::node::{Answer, Node};
use crate::conversations::world::{End, N1, N2, N3, World};
use raftline_proto::command::Command;
use raftline_proto::entry::EntryBody;
use raftline_proto::ids::{GroupId, NodeId, Offset, PartitionIndex};
use raftline_shard::types::{
    CompactionRule, ControllerCommand, Event, Pinning, Reply, SnapshotWrite,
};
use std::time::Duration;

/// Returns a record large enough that twenty of them trigger a compaction.
fn large(key: &str, nth: usize) -> String {
    format!("{key}={nth}{}", "x".repeat(300))
}

const DIRTY: [(&str, &str); 3] = [
    ("cleanup.policy", "compact"),
    ("segment.bytes", "4096"),
    ("delete.retention.ms", "60000"),
];

fn compacted_topic(configs: &[(&str, &str)]) -> (World, GroupId) {
    let mut world = World::registered();
    let command = world.topic("state", Some(1), &[&DIRTY, configs].concat());
    world.command(command).expect("created");
    let group = world.group("state", 0);
    world.leader(group);
    (world, group)
}

/// Produces twenty updates of two keys.
fn update(world: &mut World, group: GroupId) {
    for nth in 0..20 {
        world
            .produce(group, &large(["a", "b"][nth % 2], nth))
            .expect("acknowledged");
    }
}

/// Returns the offset and unpadded text of every remaining record.
fn left(world: &mut World, group: GroupId) -> Vec<(u64, String)> {
    let short = |text: String| text.chars().take_while(|char| *char != 'x').collect();
    world
        .converged(group)
        .into_iter()
        .map(|(offset, text)| (offset.get(), short(text)))
        .collect()
}

fn commands(node: &Node, group: GroupId) -> Vec<Command> {
    let command = |body: &EntryBody| match body {
        EntryBody::Command(command) => Some(command.clone()),
        _ => None,
    };
    node.disk.live[&group]
        .log
        .entries
        .iter()
        .filter_map(|stored| command(&stored.info.body))
        .collect()
}

fn orders(world: &World, node: NodeId, group: GroupId) -> Vec<CompactionRule> {
    let mine = world.nodes[&node]
        .compactions
        .iter()
        .filter(|(of, _)| *of == group);
    mine.map(|(_, rule)| *rule).collect()
}

/// A wait that is long enough for one retention check, and shorter than the tombstone retention.
const ONE_CHECK: Duration = Duration::from_secs(31);

#[test]
fn every_replica_keeps_each_keys_last_record() {
    let (mut world, group) = compacted_topic(&[]);
    update(&mut world, group);
    world.produce(group, "b=").expect("acknowledged");
    world.run_for(ONE_CHECK);
    world.run_for(ONE_CHECK);
    assert_eq!(
        left(&mut world, group),
        [(18, "a=18".to_owned()), (20, "b=".to_owned())]
    );

    for node in [N1, N2, N3] {
        assert_eq!(orders(&world, node, group).len(), 1, "one command, one job");
    }
    world.produce(group, "c=1").expect("offsets continue");
    assert_eq!(
        left(&mut world, group).last(),
        Some(&(21, "c=1".to_owned()))
    );

    world.assert_no_alarms();
}

#[test]
fn small_logs_and_delete_only_topics_are_not_compacted() {
    let (mut world, group) = compacted_topic(&[]);
    for nth in 0..5 {
        world
            .produce(group, &large("a", nth))
            .expect("acknowledged");
    }

    world.run_for(Duration::from_secs(600));
    assert_eq!(left(&mut world, group).len(), 5, "less than a segment");

    let (mut world, group) = compacted_topic(&[("cleanup.policy", "delete")]);
    update(&mut world, group);
    world.run_for(Duration::from_secs(600));
    assert_eq!(left(&mut world, group).len(), 20);
    assert_eq!(orders(&world, N1, group), []);
}

#[test]
fn compaction_starts_at_the_dirty_ratio() {
    let (mut world, group) = compacted_topic(&[
        ("min.cleanable.dirty.ratio", "0.8"),
        ("delete.retention.ms", "86400000"),
    ]);
    for nth in 0..60 {
        world
            .produce(group, &large(&format!("key-{nth}"), nth))
            .expect("acknowledged");
    }

    world.run_for(ONE_CHECK);
    assert_eq!(orders(&world, N1, group).len(), 1);
    update(&mut world, group);
    world.run_for(Duration::from_secs(300));
    assert_eq!(
        orders(&world, N1, group).len(),
        1,
        "a quarter of it is uncompacted"
    );

    for _ in 0..12 {
        update(&mut world, group);
    }
    world.run_for(ONE_CHECK);
    assert_eq!(orders(&world, N1, group).len(), 2);
    assert_eq!(left(&mut world, group).len(), 62);
}

#[test]
fn a_lower_dirty_ratio_takes_effect_without_new_writes() {
    let (mut world, group) = compacted_topic(&[
        ("min.cleanable.dirty.ratio", "0.8"),
        ("delete.retention.ms", "86400000"),
    ]);
    for nth in 0..60 {
        world
            .produce(group, &large(&format!("key-{nth}"), nth))
            .expect("acknowledged");
    }

    world.run_for(ONE_CHECK);
    update(&mut world, group);
    world.run_for(Duration::from_secs(300));
    assert_eq!(left(&mut world, group).len(), 80);

    world.configure("state", "min.cleanable.dirty.ratio", "0.1");
    world.run_for(ONE_CHECK);
    assert_eq!(left(&mut world, group).len(), 62);
}

#[test]
fn records_are_not_compacted_before_the_min_lag() {
    let (mut world, group) = compacted_topic(&[("min.compaction.lag.ms", "200000")]);
    update(&mut world, group);
    world.run_for(Duration::from_secs(150));
    assert_eq!(orders(&world, N1, group), []);

    world.produce(group, "late=1").expect("acknowledged");
    world.run_for(Duration::from_secs(120));
    assert_eq!(orders(&world, N1, group).len(), 1);

    let last: Vec<u64> = left(&mut world, group)
        .iter()
        .map(|(offset, _)| *offset)
        .collect();
    assert_eq!(last, [18, 19, 20]);
}

#[test]
fn the_min_lag_survives_restarts() {
    let (mut world, group) = compacted_topic(&[("min.compaction.lag.ms", "200000")]);
    update(&mut world, group);

    for restarts in 1..=4 {
        world.run_for(Duration::from_secs(70));
        let expected = if restarts <= 2 { 20 } else { 2 };
        if restarts != 3 {
            assert_eq!(left(&mut world, group).len(), expected, "{restarts}");
        }

        for node in [N1, N2, N3] {
            world.end(node, End::Killed);
        }
        for node in [N1, N2, N3] {
            world.start(node);
        }
    }
}

#[test]
fn the_min_lag_survives_an_election() {
    let (mut world, group) = compacted_topic(&[("min.compaction.lag.ms", "200000")]);
    update(&mut world, group);
    world.run_for(Duration::from_secs(150));

    let leader = world.leader(group);
    world.end(leader, End::Killed);
    world.run_for(Duration::from_secs(110));

    for node in world.running() {
        assert_eq!(orders(&world, node, group).len(), 1);
    }
}

#[test]
fn a_quiet_log_loses_its_deleted_values_after_segment_ms() {
    let (mut world, group) = compacted_topic(&[("segment.ms", "600000")]);
    for text in ["a=secret", "a=", "b=1"] {
        world.produce(group, text).expect("acknowledged");
    }

    world.run_for(Duration::from_secs(550));
    assert_eq!(left(&mut world, group).len(), 3);
    world.run_for(Duration::from_secs(300));
    assert_eq!(left(&mut world, group), [(2, "b=1".to_owned())]);
}

#[test]
fn the_max_lag_forces_compaction_of_a_small_log() {
    let (mut world, group) = compacted_topic(&[("max.compaction.lag.ms", "200000")]);
    for nth in 0..3 {
        world
            .produce(group, &format!("a={nth}"))
            .expect("acknowledged");
    }

    world.run_for(Duration::from_secs(150));
    assert_eq!(left(&mut world, group).len(), 3);
    world.run_for(Duration::from_secs(120));
    assert_eq!(left(&mut world, group), [(2, "a=2".to_owned())]);

    world.run_for(Duration::from_secs(3600));
    assert_eq!(
        orders(&world, N1, group).len(),
        2,
        "one more compaction for expired tombstones, and then none"
    );
}

#[test]
fn tombstones_are_removed_once_they_are_old_and_on_every_replica() {
    let (mut world, group) = compacted_topic(&[]);
    update(&mut world, group);
    world.produce(group, "b=").expect("acknowledged");
    world.produce(group, "c=1").expect("acknowledged");

    let away = [N1, N2, N3]
        .into_iter()
        .find(|node| *node != world.leader(group))
        .expect("one of two");
    world.run_for(ONE_CHECK);
    assert_eq!(
        left(&mut world, group).len(),
        3,
        "compacted, the tombstone stays"
    );

    world.run_for(Duration::from_secs(120));
    assert_eq!(
        left(&mut world, group),
        [(18, "a=18".to_owned()), (21, "c=1".to_owned())],
        "an idle log drops the tombstone"
    );

    world.end(away, End::PowerCut);
    update(&mut world, group);
    world.produce(group, "a=").expect("acknowledged");
    world.produce(group, "c=1").expect("acknowledged");
    world.run_for(Duration::from_secs(1800));

    let tombstone = (42, "a=".to_owned());
    assert!(
        left(&mut world, group).contains(&tombstone),
        "a replica may still hold the deleted value"
    );

    world.start(away);
    world.run_for(Duration::from_secs(900));
    assert_eq!(
        left(&mut world, group),
        [(41, "b=19".to_owned()), (43, "c=1".to_owned())]
    );

    world.assert_no_alarms();
}

#[test]
fn tombstones_expire_although_the_brokers_keep_restarting() {
    // Later compactions remove the command that first covered the tombstone.
    for keeps_writing in [false, true] {
        let (mut world, group) = compacted_topic(&[("delete.retention.ms", "600000")]);
        update(&mut world, group);
        world.produce(group, "gone=").expect("acknowledged");
        world.produce(group, "c=1").expect("acknowledged");

        let mut kept = Vec::new();
        for _ in 0..4 {
            if keeps_writing {
                update(&mut world, group);
            }
            world.run_for(Duration::from_secs(240));
            kept.push(left(&mut world, group).contains(&(20, "gone=".to_owned())));

            for node in [N1, N2, N3] {
                world.end(node, End::PowerCut);
            }
            for node in [N1, N2, N3] {
                world.start(node);
            }
        }

        assert_eq!(kept, [true, true, false, false]);
        world.assert_no_alarms();
    }
}

#[test]
fn a_tombstone_is_kept_for_a_replica_that_lost_power_just_after_acknowledging_it() {
    let (mut world, group) = compacted_topic(&[]);
    update(&mut world, group);
    world.produce(group, "b=").expect("acknowledged");
    world.produce(group, "c=1").expect("acknowledged");

    let away = [N1, N2, N3]
        .into_iter()
        .find(|node| *node != world.leader(group))
        .expect("one of two");
    world.converged(group);
    world.end(away, End::PowerCut);
    world.run_for(Duration::from_secs(1800));
    assert!(
        left(&mut world, group).contains(&(20, "b=".to_owned())),
        "the replica may need it again"
    );

    world.start(away);
    world.run_for(Duration::from_secs(900));
    assert_eq!(
        left(&mut world, group),
        [(18, "a=18".to_owned()), (21, "c=1".to_owned())]
    );

    world.assert_no_alarms();
}

#[test]
fn an_expired_tombstone_stays_while_it_is_the_last_record() {
    let (mut world, group) = compacted_topic(&[]);
    update(&mut world, group);
    world.produce(group, "a=").expect("acknowledged");
    world.produce(group, "b=").expect("acknowledged");

    world.run_for(Duration::from_secs(900));
    assert_eq!(left(&mut world, group), [(21, "b=".to_owned())]);
    assert_eq!(orders(&world, N1, group).len(), 2, "and then it is idle");

    world.produce(group, "c=1").expect("acknowledged");
    world.run_for(Duration::from_secs(120));
    assert_eq!(left(&mut world, group), [(22, "c=1".to_owned())]);

    world.assert_no_alarms();
}

/// Reassigns the partition to these nodes.
fn place(world: &mut World, replicas: &[NodeId]) {
    let name = "state".into();
    let index = PartitionIndex(0);
    let replicas = replicas.to_vec();
    let pinning = Pinning::Pinned;
    let command = ControllerCommand::PlacePartition {
        name,
        index,
        replicas,
        witness: None,
        pinning,
    };

    world.until("a decision", |world| world.command(command.clone()).ok());
}

/// Returns a cluster in which a key was deleted while node 3, which holds its value, was down.
fn deleted_without_node_3() -> (World, GroupId) {
    let (mut world, group) = compacted_topic(&[]);
    world.produce(group, "gone=1").expect("acknowledged");
    world.converged(group);
    world.end(N3, End::Killed);
    world.run_for(ONE_CHECK);
    world.produce(group, "gone=").expect("acknowledged");
    update(&mut world, group);
    (world, group)
}

/// Reassigns the partition to node 3 again, before that node has learned of its removal. Checks that it ends up with
/// the same records as the others.
fn ends_alike(world: &mut World, group: GroupId) {
    place(world, &[N1, N2, N3]);
    world.holds_reports = false;

    // Snapshots trim the metadata log, so node 3 sees only the final assignment.
    for _ in 0..3 {
        world
            .command(ControllerCommand::SnapshotMetadata)
            .expect("accepted");
    }

    world.start(N3);
    world.run_for(Duration::from_secs(900));
    assert_eq!(
        left(world, group),
        [(20, "a=18".to_owned()), (21, "b=19".to_owned())]
    );
    assert!(
        world
            .describe(N1, group)
            .is_some_and(|replica| replica.membership.is_voter(N3))
    );

    world.assert_no_alarms();
}

#[test]
fn a_replica_that_missed_its_removal_keeps_no_deleted_values() {
    let (mut world, group) = deleted_without_node_3();
    place(&mut world, &[N1, N2]);
    world.run_for(Duration::from_secs(900));
    assert_eq!(left(&mut world, group).len(), 2, "the tombstone is gone");
    ends_alike(&mut world, group);
}

#[test]
fn tombstones_are_kept_during_a_reassignment() {
    let (mut world, group) = deleted_without_node_3();
    // The group removes node 3, but its report does not reach the controller.
    world.holds_reports = true;
    place(&mut world, &[N1, N2]);
    world.run_for(Duration::from_secs(900));
    assert!(left(&mut world, group).contains(&(1, "gone=".to_owned())));
    ends_alike(&mut world, group);
}

#[test]
fn a_replica_that_was_down_ends_with_the_same_log() {
    let (mut world, group) = compacted_topic(&[("delete.retention.ms", "0")]);
    update(&mut world, group);
    let away = [N1, N2, N3]
        .into_iter()
        .find(|node| *node != world.leader(group))
        .expect("one of two");
    world.end(away, End::Killed);
    update(&mut world, group);
    world.produce(group, "a=").expect("acknowledged");
    world.run_for(ONE_CHECK);
    update(&mut world, group);
    world.produce(group, "b=").expect("acknowledged");
    world.produce(group, "c=1").expect("acknowledged");
    world.run_for(ONE_CHECK);
    world.start(away);
    world.run_for(Duration::from_secs(300));

    let left: Vec<u64> = left(&mut world, group)
        .iter()
        .map(|(offset, _)| *offset)
        .collect();
    assert_eq!(left, [59, 62], "the tombstones waited for the replica");

    world.assert_no_alarms();
}

#[test]
fn a_new_leader_continues_from_the_last_compaction_point() {
    let (mut world, group) = compacted_topic(&[]);
    for round in 1..4 {
        update(&mut world, group);
        // The preferred leader returns meanwhile, and checks on its own timer.
        world.run_for(ONE_CHECK * 2);
        let leader = world.leader(group);
        assert_eq!(left(&mut world, group).len(), 2, "round {round}");
        world.end(leader, End::PowerCut);
        world.start(leader);
        world.run_for(Duration::from_secs(5));
    }

    let leader = world.leader(group);
    let points: Vec<Offset> = commands(&world.nodes[&leader], group)
        .iter()
        .map(|command| match command {
            Command::Compact { end_offset, .. } => *end_offset,
            Command::TrimTo { .. }
            | Command::Producers { .. }
            | Command::ForgetProducers { .. }
            | Command::LinkState(_)
            | Command::Manifest(_)
            | Command::MachineSnapshot { .. } => {
                panic!("{command:?}")
            }
        })
        .collect();

    assert_eq!(
        points,
        [Offset(60)],
        "the last command is there, earlier ones are compacted"
    );

    world.assert_no_alarms();
}

#[test]
fn a_failed_compaction_is_retried_with_backoff() {
    let (mut world, group) = compacted_topic(&[]);
    let other = [N1, N2, N3]
        .into_iter()
        .find(|node| *node != world.leader(group))
        .expect("one of two");
    world.node(other).cannot_compact = true;
    update(&mut world, group);
    world.run_for(Duration::from_secs(1800));

    let tried = orders(&world, other, group).len();
    assert!((4..10).contains(&tried), "tried {tried} times");
    world.node(other).cannot_compact = false;
    world.run_for(Duration::from_secs(600));
    assert_eq!(left(&mut world, group).len(), 2);
    assert_eq!(orders(&world, other, group).len(), tried + 1);
}

#[test]
fn a_replica_compacts_only_durable_entries() {
    let (mut world, group) = compacted_topic(&[]);
    let other = [N1, N2, N3]
        .into_iter()
        .find(|node| *node != world.leader(group))
        .expect("one of two");
    world.node(other).sync_us = 40_000_000;
    update(&mut world, group);

    // The test executor also asserts that the compacted entries are durable.
    world.run_for(Duration::from_secs(35));
    assert_eq!(orders(&world, other, group), []);

    world.run_for(Duration::from_secs(120));
    assert_eq!(left(&mut world, group).len(), 2);
}

#[test]
fn a_retry_is_recognised_after_its_batch_was_compacted() {
    let (mut world, group) = compacted_topic(&[]);
    world
        .produce_with(group, "a=1", (7, 0, 0))
        .expect("acknowledged");
    update(&mut world, group);
    world.run_for(ONE_CHECK);
    let again = world
        .produce_with(group, "a=1", (7, 0, 0))
        .expect("recognised");
    assert!(again.duplicate);
}

#[test]
fn a_state_machine_snapshot_is_readable_until_the_log_is_compacted() {
    let (mut world, group) = compacted_topic(&[]);
    let write = |world: &mut World, part: u32, is_last: bool| {
        let leader = world.leader(group);
        let in_term = world.describe(leader, group).expect("it is open").term;
        let state = [7, u8::try_from(part).unwrap()].into();
        let deadline = world.deadline(Duration::from_secs(5));
        let asked = world.ask(leader, |request| {
            Event::WriteSnapshot(SnapshotWrite {
                request,
                group,
                in_term,
                part,
                is_last,
                state,
                deadline,
            })
        });
        let answer = world.shard_answer(asked);

        assert!(
            matches!(answer, Reply::Produced(Ok(_))),
            "part {part}: {answer:?}"
        );
    };

    let read = |world: &mut World, part: u32| {
        let leader = world.leader(group);
        let asked = world.ask(leader, |request| Event::ReadSnapshot {
            request,
            group,
            part,
        });

        match world.answer(asked) {
            Answer::Snapshot(Command::MachineSnapshot {
                part: found,
                is_last,
                state,
            }) => {
                assert_eq!(
                    (found, &state[..]),
                    (part, &[7, u8::try_from(part).unwrap()][..])
                );
                Some(is_last)
            }
            Answer::Shard(reply) if *reply == Reply::NoSnapshot => None,
            other => panic!("{other:?}"),
        }
    };

    write(&mut world, 0, false);
    world.produce(group, "a=1").expect("accepted");
    assert_eq!(read(&mut world, 0), None, "the snapshot is incomplete");

    write(&mut world, 1, true);
    let leader = world.leader(group);
    world.end(leader, End::Killed);
    world.start(leader);
    world.leader(group);
    assert_eq!(
        [0, 1, 2].map(|part| read(&mut world, part)),
        [Some(false), Some(true), None]
    );

    update(&mut world, group);
    world.run_for(ONE_CHECK * 2);
    assert!(
        commands(&world.nodes[&leader], group)
            .iter()
            .any(|command| matches!(command, Command::Compact { .. }))
    );
    assert_eq!(read(&mut world, 0), None, "compaction removed the snapshot");

    world.assert_no_alarms();
}
