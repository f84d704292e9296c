//! Tests graceful shutdowns, offline replicas, lagging followers, idle clusters and disks that lose data.

use crate::conversations::log::GroupFiles;
use crate::conversations::world::{End, N1, N2, N3, World};
use raftline_proto::ids::{GroupId, NodeId};
use raftline_raft::types::{Alarm, Role};
use raftline_shard::types::{Event, FailureCause, FetchError, ProduceError, ShardAlarm};
use std::time::Duration;

fn led_by(world: &World, node: NodeId) -> usize {
    let process = world.nodes[&node].process.as_ref().expect("runs");
    process
        .leaders
        .values()
        .filter(|(role, _)| *role == Role::Leader)
        .count()
}

#[test]
fn a_drain_transfers_every_leadership() {
    let mut world = World::registered();
    let command = world.topic("wide", Some(6), &[]);
    world.command(command).expect("created");

    let groups: Vec<GroupId> = (0..6)
        .map(|partition| world.group("wide", partition))
        .collect();
    for group in &groups {
        world.produce(*group, "a").expect("acknowledged");
    }

    let leader = world.leader(groups[0]);
    assert!(led_by(&world, leader) > 0);
    world.node(leader).submit(Event::Drain);

    let began = world.now;
    world.until("both shards drained", |world| {
        (world.drained == 2).then_some(())
    });
    assert!(
        world.now.since(began) < Duration::from_millis(300),
        "took {:?}",
        world.now.since(began)
    );
    assert_eq!(led_by(&world, leader), 0);

    let request = world.send(leader, groups[0], "x");
    let outcome = world.produced(request);
    assert!(
        matches!(outcome, Err(ProduceError::NotLeader { .. })),
        "{outcome:?}"
    );

    world.end(leader, End::Killed);
    for group in groups {
        world.produce(group, "b").expect("acknowledged");
    }
    world.assert_no_alarms();
}

#[test]
fn a_drain_without_successors_ends_at_once() {
    let mut world = World::registered();
    world.end(N2, End::Killed);
    world.end(N3, End::Killed);
    world.run_for(Duration::from_secs(2));
    world.node(N1).submit(Event::Drain);
    world.run_for(Duration::from_millis(1));
    assert_eq!(world.drained, 2);
}

#[test]
fn a_failed_log_closes_its_replica_and_another_leads() {
    let (mut world, group) = World::with_topic();
    world.produce(group, "a").expect("acknowledged");
    let leader = world.leader(group);
    world.node(leader).submit(Event::Failed {
        group,
        cause: FailureCause::Other,
        reason: "segment 3 is unreadable".to_owned(),
    });

    let next = world.until("another leader", |world| {
        Some(world.leader(group)).filter(|next| *next != leader)
    });
    let request = world.send(next, group, "b");
    world.produced(request).expect("acknowledged");

    let fetch = world.fetch_from(leader, group, 0, 1, Duration::ZERO);
    assert_eq!(
        world.fetched(fetch),
        Err(FetchError::Storage("segment 3 is unreadable".to_owned()))
    );

    let description = world.describe(leader, group).expect("is here");
    assert_eq!(
        description.failure.as_deref(),
        Some("segment 3 is unreadable")
    );
}

#[test]
fn a_closed_leader_repeats_its_step_down_until_it_is_heard() {
    let (mut world, group) = World::with_topic();
    world.produce(group, "a").expect("acknowledged");
    world.run_for(Duration::from_secs(1));

    let leader = world.leader(group);
    // The node stays up, so no follower starts an election. The group's messages are lost for a second.
    world.muted.insert(group);
    world.node(leader).submit(Event::Failed {
        group,
        cause: FailureCause::Other,
        reason: "segment 3 is unreadable".to_owned(),
    });

    world.run_for(Duration::from_secs(1));
    world.muted.clear();
    let began = world.now;
    let next = world.until("another leader", |world| {
        Some(world.leader(group)).filter(|next| *next != leader)
    });
    assert!(
        world.now.since(began) < Duration::from_secs(4),
        "took {:?}",
        world.now.since(began)
    );

    let request = world.send(next, group, "b");
    world.produced(request).expect("acknowledged");

    // Once a new leader is known, the closed replica stops sending.
    world.run_for(Duration::from_secs(40));
    let before = world.nodes[&leader].effects_done;
    world.run_for(Duration::from_secs(10));

    let effects = world.nodes[&leader].effects_done - before;
    assert!(
        effects <= 2 * 101,
        "{effects} effects in ten seconds: more than heartbeats"
    );
}

#[test]
fn an_idle_cluster_sends_only_heartbeats() {
    let (mut world, group) = World::with_topic();
    world.produce(group, "a").expect("acknowledged");
    world.run_for(Duration::from_secs(3));

    let before: usize = world.nodes.values().map(|node| node.effects_done).sum();
    world.run_for(Duration::from_secs(10));
    let after: usize = world.nodes.values().map(|node| node.effects_done).sum();

    // Three nodes each send heartbeats to two peers ten times a second, and nothing else.
    assert!(
        after - before <= 3 * 2 * 101,
        "{} effects in ten idle seconds",
        after - before
    );
}

#[test]
fn a_follower_that_was_down_catches_up() {
    let (mut world, group) = World::with_topic();
    let leader = world.leader(group);
    let away = [N1, N2, N3]
        .into_iter()
        .find(|node| *node != leader)
        .expect("two of them");
    world.end(away, End::PowerCut);

    for round in 0..50 {
        world
            .produce(group, &format!("r{round}"))
            .expect("acknowledged");
    }
    world.start(away);
    assert_eq!(world.converged(group).len(), 50);

    world.assert_no_alarms();
}

#[test]
fn a_follower_behind_the_log_start_is_reset() {
    let mut world = World::registered();
    let command = world.topic("short", Some(1), &[("retention.ms", "1000")]);
    world.command(command).expect("created");

    let group = world.group("short", 0);
    world.produce(group, "a").expect("acknowledged");
    let leader = world.leader(group);
    let away = [N1, N2, N3]
        .into_iter()
        .find(|node| *node != leader)
        .expect("two of them");
    world.end(away, End::Killed);

    for text in ["b", "c", "d"] {
        world.produce(group, text).expect("acknowledged");
    }
    world.run_for(Duration::from_secs(31));
    world.start(away);
    world.produce(group, "e").expect("acknowledged");
    world.until("the follower at the end", |world| {
        (world.nodes[&away].last(group) == world.nodes[&leader].last(group)).then_some(())
    });
    world.end(leader, End::Killed);
    world.produce(group, "f").expect("acknowledged");
    world.assert_no_alarms();
}

#[test]
fn runs_are_deterministic() {
    let trace = || {
        let (mut world, group) = World::with_topic();
        for text in ["a", "b", "c"] {
            world.produce(group, text).expect("acknowledged");
        }
        let leader = world.leader(group);
        world.end(leader, End::PowerCut);
        world.produce(group, "d").expect("acknowledged");
        let effects: Vec<usize> = world.nodes.values().map(|node| node.effects_done).collect();
        (world.now, effects, world.read_all(group))
    };
    assert_eq!(trace(), trace());
}

/// Starts a node with an older copy of a Raft group's files, and checks that its replica goes offline because it has
/// lost entries.
fn closes_with(world: &mut World, node: NodeId, group: GroupId, copy: GroupFiles) {
    world.node(node).disk.live.insert(group, copy.clone());
    world.node(node).disk.durable.insert(group, copy);
    world.start(node);

    let failure = world.until("the replica closes", |world| {
        world
            .describe(node, group)
            .and_then(|description| description.failure)
    });
    assert!(
        failure.contains("the disk lost acknowledged entries"),
        "{failure}"
    );
}

/// The leader loses its majority. Meanwhile, a follower loses entries. The same leader is then elected again.
#[test]
fn entries_lost_while_the_group_had_no_leader_are_detected() {
    let (mut world, group) = World::with_topic();
    let leader = world.leader(group);
    let others: Vec<_> = [N1, N2, N3]
        .into_iter()
        .filter(|node| *node != leader)
        .collect();
    let victim = others[0];
    let third = others[1];
    world.end(third, End::Killed);
    world.produce(group, "a").expect("acknowledged");
    world.run_for(Duration::from_secs(1));

    let copy = world.node(victim).disk.live[&group].clone();
    world.produce(group, "b").expect("acknowledged");
    world.run_for(Duration::from_secs(1));
    world.end(victim, End::Killed);
    world.until("the leader has no majority", |world| {
        let role = world.describe(leader, group)?.role;
        (role != Role::Leader).then_some(())
    });

    closes_with(&mut world, victim, group, copy);
    world.alarms.clear();
    world.start(third);
    assert_eq!(world.read_all(group), ["a", "b"]);
}

#[test]
fn a_follower_that_lost_acknowledged_entries_is_closed_and_does_not_vote() {
    let (mut world, group) = World::with_topic();
    let leader = world.leader(group);
    let victim = [N1, N2, N3]
        .into_iter()
        .find(|node| *node != leader)
        .expect("two of them");

    world.produce(group, "a").expect("acknowledged");
    world.run_for(Duration::from_secs(1));
    let copy = world.node(victim).disk.live[&group].clone();
    for text in ["b", "c", "d"] {
        world.produce(group, text).expect("acknowledged");
    }

    world.run_for(Duration::from_secs(1));
    world.end(victim, End::Killed);

    // The follower returns in the same term, with a shorter log than it acknowledged.
    closes_with(&mut world, victim, group, copy);
    let alarms: Vec<_> = std::mem::take(&mut world.alarms);
    let lost = |alarm: &ShardAlarm| matches!(alarm, ShardAlarm::Raft(Alarm::Lost { .. }));
    assert!(
        alarms.iter().all(|(of, alarm)| *of == group && lost(alarm)),
        "{alarms:?}"
    );

    // If the closed replica voted, it or the third node would be elected. Without it there is no majority.
    world.end(leader, End::Killed);
    world.run_for(Duration::from_secs(5));

    for node in world.running() {
        let role = world
            .describe(node, group)
            .map(|description| description.role);
        assert_ne!(role, Some(Role::Leader), "node {node}");
    }

    world.start(leader);
    assert_eq!(world.read_all(group), ["a", "b", "c", "d"]);
}
