//! Tests preferred leaders, leader balancing and leader priorities.

use crate::conversations::world::{End, N1, N2, N3, World};
use core::time::Duration;
use raftline_proto::balancer::BalancerState;
use raftline_proto::ids::{GroupId, Incarnation, NodeId, PartitionIndex};
use raftline_shard::controller::internal_topics::GROUPS;
use raftline_shard::types::{BalancerCommand, ControllerCommand, Event, FailureCause, Pinning};
use std::collections::BTreeMap;

/// How long a node must be healthy before leadership returns to it.
const AFTER: Duration = Duration::from_secs(30);

/// Creates a topic of 30 partitions, whose leaders are spread evenly.
fn wide() -> (World, Vec<GroupId>) {
    let mut world = World::registered();
    let command = world.topic("wide", Some(30), &[]);
    world.command(command).expect("created");
    let groups: Vec<GroupId> = (0..30)
        .map(|partition| world.group("wide", partition))
        .collect();
    assert_eq!(led(&mut world, &groups), [10, 10, 10]);
    (world, groups)
}

/// Returns the number of groups that each node leads.
fn led(world: &mut World, groups: &[GroupId]) -> [usize; 3] {
    let mut led: BTreeMap<NodeId, usize> = BTreeMap::new();
    for group in groups {
        *led.entry(world.leader(*group)).or_default() += 1;
    }
    [N1, N2, N3].map(|node| led.get(&node).copied().unwrap_or_default())
}

#[test]
fn leaders_are_spread_again_after_a_rolling_restart() {
    let (mut world, groups) = wide();
    for node in [N1, N2, N3] {
        world.end(node, End::Killed);
        let others = led(&mut world, &groups);
        assert_eq!(others[usize::try_from(node.get()).expect("small") - 1], 0);
        world.start(node);
        world.run_for(Duration::from_secs(5));
    }

    assert_ne!(
        led(&mut world, &groups),
        [10, 10, 10],
        "the last one leads nothing yet"
    );

    world.run_for(AFTER + Duration::from_secs(10));
    assert_eq!(led(&mut world, &groups), [10, 10, 10]);
    world.assert_no_alarms();
}

#[test]
fn a_group_coordinator_returns_only_after_a_lost_member_has_timed_out() {
    let mut world = World::registered();
    let configs = GROUPS.configs();
    let configs: Vec<_> = configs
        .iter()
        .map(|(name, value)| (&**name, &**value))
        .collect();
    let command = world.topic(GROUPS.name, Some(3), &configs);
    world.command(command).expect("created");
    let groups = [0, 1, 2].map(|partition| world.group(GROUPS.name, partition));
    assert_eq!(led(&mut world, &groups), [1, 1, 1]);

    world.end(N3, End::Killed);
    assert_eq!(led(&mut world, &groups)[2], 0);
    world.start(N3);

    let default_session_timeout = Duration::from_secs(45);
    world.run_for(default_session_timeout + Duration::from_secs(5));
    assert_eq!(led(&mut world, &groups)[2], 0);

    world.run_for(AFTER);
    assert_eq!(led(&mut world, &groups), [1, 1, 1]);
}

/// Creates a topic of 90 partitions while node 3 is down, so that node 3 is every partition's last replica.
fn lopsided() -> (World, Vec<GroupId>) {
    let mut world = World::registered();
    world.end(N3, End::Killed);
    world.run_for(Duration::from_secs(5));
    world.create_topic("wide", 90);
    let groups: Vec<GroupId> = (0..90)
        .map(|partition| world.group("wide", partition))
        .collect();
    world.run_for(AFTER * 3);
    assert_eq!(led(&mut world, &groups), [45, 45, 0]);
    (world, groups)
}

#[test]
fn a_broker_that_was_down_at_topic_creation_gets_its_share_of_leaders() {
    let (mut world, groups) = lopsided();
    world.start(N3);
    let mut leaders = groups
        .iter()
        .map(|group| world.leader(*group))
        .collect::<Vec<_>>();

    let mut changes = 0;
    for _ in 0..120 {
        world.run_for(Duration::from_secs(1));
        let now: Vec<NodeId> = groups.iter().map(|group| world.leader(*group)).collect();
        changes += now
            .iter()
            .zip(&leaders)
            .filter(|(now, before)| now != before)
            .count();
        leaders = now;
    }

    assert_eq!(led(&mut world, &groups), [30, 30, 30]);
    assert_eq!(changes, 30, "no leader changes but those that are needed");
    world.assert_no_alarms();
}

#[test]
fn pinned_leaders_are_not_rebalanced_until_they_are_unpinned() {
    let mut world = World::registered();
    let mut command = world.topic("chosen", None, &[]);
    if let ControllerCommand::CreateTopic { assignment, .. } = &mut command {
        *assignment = vec![vec![N1, N2, N3]; 6];
    }
    world.command(command).expect("created");

    let groups: Vec<GroupId> = (0..6)
        .map(|partition| world.group("chosen", partition))
        .collect();

    // The next controller learns of the pins from a snapshot.
    for _ in 0..3 {
        world.until("a snapshot", |world| {
            world.command(ControllerCommand::SnapshotMetadata).ok()
        });
    }

    for node in [N1, N2, N3] {
        world.end(node, End::Killed);
        world.start(node);
        world.run_for(Duration::from_secs(5));
    }
    world.run_for(AFTER * 4);
    assert_eq!(led(&mut world, &groups), [6, 0, 0]);

    for index in (0..6).map(PartitionIndex) {
        let name = "chosen".into();
        let replicas = vec![N1, N2, N3];
        let pinning = Pinning::Unpinned;
        world
            .command(ControllerCommand::PlacePartition {
                name,
                index,
                replicas,
                witness: None,
                pinning,
            })
            .expect("accepted");
    }

    world.run_for(AFTER * 4);
    assert_eq!(led(&mut world, &groups), [2, 2, 2]);
    world.assert_no_alarms();
}

#[test]
fn leaders_move_within_seconds_during_a_requested_rebalance() {
    let (mut world, groups) = wide();
    world.run_for(AFTER * 2);

    let expected = BalancerState::default();
    let state = BalancerState {
        requested_at: Some(1),
        ..expected.clone()
    };
    let request = BalancerCommand::Update { expected, state };
    world
        .command(ControllerCommand::Balancer(request))
        .expect("updated");

    let mut replicas = vec![N1, N2, N3];
    let old_leader = world.leader(groups[0]);
    replicas.sort_by_key(|node| *node == old_leader);
    let new_leader = replicas[0];
    world
        .command(ControllerCommand::PlacePartition {
            name: "wide".into(),
            index: PartitionIndex(0),
            replicas,
            witness: None,
            pinning: Pinning::Unchanged,
        })
        .expect("accepted");

    world.run_for(Duration::from_secs(5));
    assert_eq!(world.leader(groups[0]), new_leader);
    world.assert_no_alarms();
}

#[test]
fn a_flapping_broker_gets_no_leaderships() {
    let (mut world, groups) = wide();
    for _ in 0..4 {
        world.end(N1, End::Killed);
        world.run_for(Duration::from_secs(5));
        world.start(N1);
        world.run_for(AFTER - Duration::from_secs(5));
        assert_eq!(led(&mut world, &groups)[0], 0);
    }

    world.run_for(Duration::from_secs(15));
    assert_eq!(led(&mut world, &groups), [10, 10, 10]);
    world.assert_no_alarms();
}

/// The preferred replica is offline but its node is healthy. If the leader kept trying to transfer leadership to it,
/// each attempt would block produce requests.
#[test]
fn leadership_is_not_offered_to_a_closed_preferred_replica() {
    let (mut world, groups) = wide();
    let group = *groups
        .iter()
        .find(|group| world.leader(**group) == N1)
        .expect("a third of them");
    world.node(N1).submit(Event::Failed {
        group,
        cause: FailureCause::Other,
        reason: "segment 3 is unreadable".to_owned(),
    });

    world.until("another leader", |world| {
        (world.leader(group) != N1).then_some(())
    });

    // Produce often enough to hit any transfer, which takes up to an election timeout.
    for number in 0..300 {
        let asked = world.now;
        world
            .produce(group, &number.to_string())
            .expect("two are a majority");
        assert!(
            world.now.since(asked) < Duration::from_millis(100),
            "record {number} was delayed"
        );
        world.run_for(Duration::from_millis(300));
    }
}

/// Leadership transfers to a node with a slow disk are retried with backoff. That backoff must not delay the transfers
/// of other Raft groups.
#[test]
fn the_backoff_of_one_transfer_does_not_delay_others() {
    let (mut world, groups) = wide();
    let other = *groups
        .iter()
        .find(|group| world.leader(**group) == N2)
        .expect("a third of them");
    let busy = *groups
        .iter()
        .find(|group| world.leader(**group) == N1)
        .expect("a third of them");

    world.end(N1, End::Killed);
    world.start(N1);
    world.node(N1).sync_us = 1_500_000;

    // Keep writing, so that the slow node never catches up.
    for _ in 0..1200 {
        let leader = world.leader(busy);
        world.send(leader, busy, "x");
        world.run_for(Duration::from_millis(300));
    }

    assert_ne!(world.leader(busy), N1);
    let request = world.ask(N2, |request| Event::Transfer {
        request,
        group: Some(other),
        to: Some(N3),
    });
    world.shard_answer(request);
    world.until("the leadership transfer", |world| {
        (world.leader(other) == N3).then_some(())
    });
    world.run_for(AFTER + Duration::from_secs(5));
    assert_eq!(world.leader(other), N2);
}

/// Sets the nodes' leader priorities, waits, and returns the number of groups that each leads.
fn led_with(world: &mut World, groups: &[GroupId], priorities: [u32; 3]) -> [usize; 3] {
    for (node, priority) in [N1, N2, N3].into_iter().zip(priorities) {
        let configs = [("leader.priority".to_owned(), Some(priority.to_string()))].into();
        world
            .command(ControllerCommand::AlterBroker { node, configs })
            .expect("set");
        // The new priority may move the controller.
        world.run_for(Duration::from_secs(1));
    }
    world.run_for(AFTER * 3);
    led(world, groups)
}

#[test]
fn priorities_choose_leaders_and_leave_no_group_without_one() {
    let (mut world, groups) = wide();
    assert_eq!(led_with(&mut world, &groups, [100, 40, 40]), [30, 0, 0]);
    assert_eq!(led_with(&mut world, &groups, [0, 0, 1]), [0, 0, 30]);
    assert_eq!(led_with(&mut world, &groups, [100, 40, 0]), [30, 0, 0]);

    world.end(N1, End::Killed);
    world.run_for(Duration::from_secs(5));
    assert_eq!(led(&mut world, &groups), [0, 30, 0]);
    assert_eq!(
        led_with(&mut world, &groups, [100, 0, 0]),
        [0, 30, 0],
        "nobody else is fit"
    );

    world.assert_no_alarms();
}

#[test]
fn the_next_priority_leads_when_the_highest_is_removed() {
    let (mut world, group) = World::with_topic();
    assert_eq!(led_with(&mut world, &[group], [100, 10, 40]), [1, 0, 0]);
    world.place(&[N2, N3]).expect("possible");
    world.run_for(AFTER * 3);
    assert_eq!(led(&mut world, &[group]), [0, 0, 1]);
    world.assert_no_alarms();
}

#[test]
fn a_node_with_a_slow_disk_sheds_its_leaderships() {
    let (mut world, groups) = wide();
    world.node(N1).slow = true;

    world.run_for(AFTER * 3);
    assert_eq!(led(&mut world, &groups)[0], 0);
}

#[test]
fn a_node_that_does_not_follow_the_metadata_sheds_its_leaderships() {
    let (mut world, groups) = wide();
    world.node(N1).metadata_closed = true;

    world.run_for(AFTER * 3);
    assert_eq!(led(&mut world, &groups)[0], 0);
}

#[test]
fn a_metadata_voter_that_stays_down_is_replaced() {
    let mut world = World::registered();
    let spare = NodeId(4);
    world.add(spare);
    world.register(spare, Incarnation(4)).expect("registered");
    world.end(N2, End::Killed);

    for (seconds, voters) in [(280, [N1, N2, N3]), (40, [N1, N3, spare])] {
        world.run_for(Duration::from_secs(seconds));
        assert_eq!(
            world
                .describe(N1, GroupId::METADATA)
                .expect("there")
                .membership
                .voters,
            voters
        );
    }
}

#[test]
fn the_automatic_mode_shortens_the_wait_for_a_voter_that_is_already_down() {
    let mut world = World::registered();
    let spare = NodeId(4);
    world.add(spare);
    world.register(spare, Incarnation(4)).expect("registered");
    world.end(N2, End::Killed);
    world.run_for(Duration::from_secs(15));

    let expected = BalancerState::default();
    let mut state = expected.clone();
    state.settings.is_automatic = true;
    state.settings.replace_after = Duration::from_secs(10);
    world
        .command(ControllerCommand::Balancer(BalancerCommand::Update {
            expected,
            state,
        }))
        .expect("updated");
    world.run_for(Duration::from_secs(5));

    let description = world.describe(N1, GroupId::METADATA).expect("there");
    assert_eq!(description.membership.voters, [N1, N3, spare]);
}
