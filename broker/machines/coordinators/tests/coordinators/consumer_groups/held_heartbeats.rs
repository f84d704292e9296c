//! Tests that members learn of assignment changes without waiting for the heartbeat interval.

use crate::consumer_groups::consumer::{join_beat, owning, say, world};
use crate::consumer_groups::world::*;
use raftline_coordinators::consumer_groups::types::{
    ConsumerHeartbeat, GroupRequest, GroupResponse,
};
use raftline_shard::types::RequestId;

fn hold(world: &mut World, member_id: &str, member_epoch: i32) -> RequestId {
    world.ask(GroupRequest::HoldHeartbeat {
        group: G.into(),
        member_id: member_id.into(),
        member_epoch,
    })
}

#[test]
fn held_heartbeat_completes_when_its_member_has_a_change() {
    let mut world = world(2);
    assert_eq!(say(&mut world, join_beat("a")), "1 [0, 1]");

    let of_a = hold(&mut world, "a", 1);
    assert_eq!(world.take(of_a), None);
    assert_eq!(say(&mut world, join_beat("b")), "2 []");
    assert_eq!(world.take(of_a), Some(Ok(GroupResponse::Done)));

    let of_b = hold(&mut world, "b", 2);
    assert_eq!(say(&mut world, owning("a", 1, &[0, 1])), "1 [0]");

    let of_a = hold(&mut world, "a", 1);
    assert_eq!(
        (world.take(of_a), world.take(of_b)),
        (None, None),
        "a has not given it up yet"
    );

    say(&mut world, owning("a", 1, &[0]));
    assert!(world.take(of_b).is_some());
    assert_eq!(say(&mut world, owning("b", 2, &[])), "2 [1]");

    let of_b = hold(&mut world, "b", 2);
    world.topics(&[("t", 4, 1)]);
    assert!(world.take(of_b).is_some());
}

#[test]
fn every_held_heartbeat_is_eventually_answered() {
    let mut world = world(1);
    say(&mut world, join_beat("a"));
    let [stranger, first, second] =
        ["nobody", "a", "a"].map(|member_id| hold(&mut world, member_id, 1));
    assert_eq!(
        [stranger, first, second].map(|held| world.take(held).is_some()),
        [true, true, false]
    );
    world.fail_over();
    assert!(world.take(second).is_some_and(|answer| answer.is_err()));
}

#[test]
fn members_heartbeat_twice_a_second_while_their_group_reconciles() {
    let mut world = world(2);
    let interval = |beat: ConsumerHeartbeat| match world.call(GroupRequest::ConsumerHeartbeat(beat))
    {
        Ok(GroupResponse::ConsumerHeartbeat(answer)) => answer.heartbeat_interval_ms,
        other => panic!("{other:?}"),
    };

    let beats = [
        join_beat("a"),
        join_beat("b"),
        owning("a", 1, &[0, 1]),
        owning("a", 1, &[0]),
        owning("b", 2, &[]),
    ];
    assert_eq!(beats.map(interval), [5000, 500, 500, 500, 5000]);
}
