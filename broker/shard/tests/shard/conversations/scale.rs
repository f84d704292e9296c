//! Tests with many clients of one group, and with many groups on one node.

use crate::conversations::network_faults::Random;
use crate::conversations::world::{End, N1, N2, N3, World};
use raftline_proto::ids::{GroupId, NodeId, Offset};
use raftline_raft::types::Role;
use raftline_shard::limits::{DRAIN_WINDOW, DRAIN_WINDOW_WAIT};
use raftline_shard::types::{Event, FetchError};
use std::time::Duration;

/// Ten clients write or read concurrently, each on a random node, while the leader is killed periodically.
#[test]
fn ten_clients_of_random_nodes_read_their_own_writes() {
    let (mut world, group) = World::with_topic();
    let mut random = Random::new(1);

    // For each client: the number of writes that it has read back, and the offset of its unread write.
    let mut clients: [(u32, Option<Offset>); 10] = [(0, None); 10];
    for round in 1..=300_u32 {
        let mut asked = Vec::new();
        for (producer, (sequence, unread)) in (1_u64..).zip(clients) {
            let node = random.pick(&[N1, N2, N3]);
            let text = format!("{producer}-{sequence}");
            let request = match unread {
                None => world.send_with(node, group, &text, (producer, 0, sequence)),
                Some(offset) => world.fetch_from(node, group, offset.0, 0, Duration::ZERO),
            };
            asked.push((request, text));
        }

        for ((sequence, unread), (request, text)) in clients.iter_mut().zip(asked) {
            if unread.is_none() {
                *unread = world
                    .produced(request)
                    .ok()
                    .map(|produced| produced.base_offset);
                continue;
            }

            match world.fetched(request) {
                Ok((texts, _)) => {
                    assert_eq!(texts.first(), Some(&text), "round {round}");
                    *sequence += 1;
                    *unread = None;
                }
                Err(why) => assert!(
                    !matches!(why, FetchError::OffsetOutOfRange { .. }),
                    "{text}: {why:?}"
                ),
            }
        }

        if round.is_multiple_of(50) {
            let leader = world.leader(group);
            world.end(leader, End::Killed);
            world.leader(group);
            world.start(leader);
        }
    }

    assert!(clients.iter().all(|(read, _)| *read >= 10), "{clients:?}");
    world.assert_no_alarms();
}

#[test]
fn a_fetch_that_may_not_wait_is_answered_at_once() {
    let (mut world, group) = World::with_topic();
    world.produce(group, "a").expect("acknowledged");
    let leader = world.leader(group);
    let began = world.now;
    for (from, texts) in [(0, vec!["a".to_owned()]), (1, Vec::new())] {
        let fetch = world.fetch_from(leader, group, from, 10_000, Duration::ZERO);
        assert_eq!(world.fetched(fetch), Ok((texts, Offset(1))));
    }
    assert_eq!(world.now, began);
}

#[test]
fn a_thousand_groups_survive_drains_crashes_and_isolation() {
    drain_kill_and_isolate(1);
}

#[test]
fn ten_thousand_groups_survive_drains_crashes_and_isolation() {
    drain_kill_and_isolate(10);
}

#[test]
fn isolated_groups_retry_at_a_bounded_total_rate() {
    let mut world = World::registered();
    world.create_topic("wide", 8000);
    world.run_for(Duration::from_secs(3));
    world.isolate(N1);
    world.run_for(Duration::from_secs(4));

    let before = world.node(N1).effects_done;
    world.run_for(Duration::from_secs(1));

    // Two shards, and two peers for each group.
    let asked = (world.node(N1).effects_done - before) / 4;
    assert!(
        (3000..3300).contains(&asked),
        "{asked} groups of a shard in a second"
    );
}

/// Creates a topic with `3 * count` partitions, and returns those that node 1 leads.
fn led_by_the_first(count: usize) -> (World, Vec<GroupId>) {
    let mut world = World::registered();
    world.create_topic("wide", u32::try_from(count * 3).expect("few"));
    let mut groups: Vec<GroupId> = (0..count * 3)
        .map(|partition| world.group("wide", partition))
        .collect();
    world.run_for(Duration::from_secs(1));
    groups.retain(|group| world.leader(*group) == N1);
    assert_eq!(groups.len(), count);
    (world, groups)
}

fn assert_spread(world: &mut World, groups: &[GroupId]) {
    let led = groups
        .iter()
        .filter(|group| world.leader(**group) == N2)
        .count();
    assert!(
        (35..65).contains(&(led * 100 / groups.len())),
        "one of two successors leads {led} of {}",
        groups.len()
    );
}

#[test]
fn a_drain_transfers_hundreds_of_groups_with_shared_fsyncs() {
    let (mut world, groups) = led_by_the_first(200);
    for node in [N1, N2, N3] {
        world.node(node).sync_us = 10_000;
    }
    world.node(N1).submit(Event::Drain);

    let sent = [groups[0], groups[199]].map(|group| world.send(N1, group, "x"));
    assert_eq!(
        sent.map(|request| world.produced(request).is_ok()),
        [false, false]
    );

    world.run_for(Duration::from_millis(100));
    assert_eq!(world.drained, 2, "no group waits for the syncs of another");
    assert_spread(&mut world, &groups);
}

#[test]
fn a_draining_node_serves_groups_until_the_window_reaches_them() {
    let (mut world, groups) = led_by_the_first(4 * DRAIN_WINDOW);
    let began = world.now;
    world.node(N1).submit(Event::Drain);

    let sent = [groups[0], groups[groups.len() - 1]].map(|group| world.send(N1, group, "x"));
    assert_eq!(
        sent.map(|request| world.produced(request).is_ok()),
        [false, true]
    );

    world.until("both shards are drained", |world| {
        (world.drained == 2).then_some(())
    });
    assert!(
        world.now.since(began) < DRAIN_WINDOW_WAIT,
        "the window advances as transfers complete, not by a timer"
    );
    assert_spread(&mut world, &groups);
}

#[test]
fn unresponsive_successors_do_not_delay_the_drain_of_other_groups() {
    let (mut world, groups) = led_by_the_first(4 * DRAIN_WINDOW);
    let (stuck, others) = groups.split_at(2 * DRAIN_WINDOW);
    world.muted.extend(stuck);
    world.node(N1).submit(Event::Drain);
    world.run_for(DRAIN_WINDOW_WAIT * 2);
    assert_spread(&mut world, others);
    assert!(others.iter().all(|group| world.leader(*group) != N1));

    let again = world.send(N1, stuck[0], "x");
    assert!(
        world.produced(again).is_err(),
        "a group that entered the window stays closed to produces"
    );
}

#[test]
fn slow_fsyncs_cause_no_split_votes_when_a_leader_dies() {
    let (mut world, groups) = led_by_the_first(200);
    for node in [N2, N3] {
        world.node(node).sync_us = 80_000;
    }

    let began = world.now;
    world.end(N1, End::Killed);
    assert_spread(&mut world, &groups);
    assert!(
        world.now.since(began) < Duration::from_millis(900),
        "{:?}",
        world.now.since(began)
    );
}

/// Checks that every Raft group accepts a record after each fault, and holds all those records at the end.
fn drain_kill_and_isolate(thousands: u32) {
    let mut world = World::registered();
    let mut groups: Vec<GroupId> = Vec::new();
    for topic in 0..thousands {
        let name = format!("t{topic}");
        world.create_topic(&name, 1000);
        groups.extend((0..1000).map(|partition| world.group(&name, partition)));
    }

    write_to_all(&mut world, &groups, 0);

    assert!(leads_any(&world, N1));
    world.node(N1).submit(Event::Drain);
    world.until("both shards drained", |world| {
        (world.drained == 2).then_some(())
    });
    assert!(!leads_any(&world, N1));

    world.end(N1, End::Killed);
    write_to_all(&mut world, &groups, 1);
    world.start(N1);
    world.run_for(Duration::from_secs(3));

    world.end(N2, End::Killed);
    write_to_all(&mut world, &groups, 2);
    world.start(N2);
    world.run_for(Duration::from_secs(3));

    world.isolate(N3);
    world.run_for(Duration::from_secs(3));
    write_to_all(&mut world, &groups, 3);
    world.heal();

    for group in groups {
        let texts: Vec<String> = world
            .converged(group)
            .into_iter()
            .map(|(_, text)| text)
            .collect();
        assert_eq!(texts, ["0", "1", "2", "3"], "{group:?}");
    }

    world.assert_no_alarms();
}

fn leads_any(world: &World, node: NodeId) -> bool {
    let process = world.nodes[&node].process.as_ref().expect("runs");
    process
        .leaders
        .values()
        .any(|(role, _)| *role == Role::Leader)
}

/// Writes one record to every group as an idempotent producer, retrying where leadership has moved.
fn write_to_all(world: &mut World, groups: &[GroupId], sequence: u32) {
    let mut left = groups.to_vec();
    for _ in 0..10 {
        let mut asked = Vec::new();
        for group in std::mem::take(&mut left) {
            let leader = world.leader(group);
            asked.push((
                group,
                world.send_with(leader, group, &sequence.to_string(), (1, 0, sequence)),
            ));
        }

        for (group, request) in asked {
            if world.produced(request).is_err() {
                left.push(group);
            }
        }

        if left.is_empty() {
            return;
        }

        world.run_for(Duration::from_millis(500));
    }

    panic!("{} groups do not take record {sequence}", left.len());
}
