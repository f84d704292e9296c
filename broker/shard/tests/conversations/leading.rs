//! Who leads: each partition its preferred replica, once that can.

use crate::world::{End, N1, N2, N3, World};
use core::time::Duration;
use raftline_proto::ids::{GroupId, NodeId};
use raftline_shard::types::{Event, FailureCause};
use std::collections::BTreeMap;

/// How long a node has to be well before it leads again.
const AFTER: Duration = Duration::from_secs(30);

/// A topic of 30 partitions, whose leaders are spread over the nodes.
fn wide() -> (World, Vec<GroupId>) {
    let mut world = World::registered();
    let command = world.topic("wide", Some(30), &[]);
    world.command(command).expect("created");
    let groups: Vec<GroupId> = (0..30).map(|partition| world.group("wide", partition)).collect();
    assert_eq!(led(&mut world, &groups), [10, 10, 10]);
    (world, groups)
}

/// How many each node leads.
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
    assert_ne!(led(&mut world, &groups), [10, 10, 10], "the last one leads nothing yet");
    world.run_for(AFTER + Duration::from_secs(10));
    assert_eq!(led(&mut world, &groups), [10, 10, 10]);
    world.assert_no_alarms();
}

#[test]
fn who_comes_and_goes_has_no_leaders_to_lose() {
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

/// Its node is well, so it would be offered the leadership again and again, and records would wait each time.
#[test]
fn nobody_waits_for_a_preferred_replica_that_is_closed() {
    let (mut world, groups) = wide();
    let group = *groups.iter().find(|group| world.leader(**group) == N1).expect("a third of them");
    world.node(N1).submit(Event::Failed {
        group,
        cause: FailureCause::Other,
        reason: "segment 3 is unreadable".to_owned(),
    });
    world.until("another leader", |world| (world.leader(group) != N1).then_some(()));
    // Often enough to meet a hand-over, which takes up to an election timeout.
    for number in 0..300 {
        let asked = world.now;
        world.produce(group, &number.to_string()).expect("two are a majority");
        assert!(world.now.since(asked) < Duration::from_millis(100), "something holds record {number} up");
        world.run_for(Duration::from_millis(300));
    }
}

/// Hand-overs to a node whose disk is too slow to keep up are tried less and less often. That is no reason for others to wait.
#[test]
fn who_is_tried_in_vain_holds_up_nobody_else() {
    let (mut world, groups) = wide();
    let other = *groups.iter().find(|group| world.leader(**group) == N2).expect("a third of them");
    let busy = *groups.iter().find(|group| world.leader(**group) == N1).expect("a third of them");
    world.end(N1, End::Killed);
    world.start(N1);
    world.node(N1).sync_us = 1_500_000;
    // It never holds all that there is.
    for _ in 0..1200 {
        let leader = world.leader(busy);
        world.send(leader, busy, "x");
        world.run_for(Duration::from_millis(300));
    }
    assert_ne!(world.leader(busy), N1);
    let request = world.ask(N2, |request| Event::Transfer { request, group: Some(other), to: Some(N3) });
    world.shard_answer(request);
    world.until("it is handed over", |world| (world.leader(other) == N3).then_some(()));
    world.run_for(AFTER + Duration::from_secs(5));
    assert_eq!(world.leader(other), N2);
}
