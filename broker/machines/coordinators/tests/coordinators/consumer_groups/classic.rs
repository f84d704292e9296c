//! Tests the classic group protocol, one rule at a time.

use crate::consumer_groups::world::*;
use raftline_coordinators::consumer_groups::limits::GroupsConfig;
use raftline_coordinators::consumer_groups::types::{
    GroupRequest, GroupResponse, JoinGroup, LeaveGroup, LeavingMember, MemberIdRule, SyncGroup,
};
use raftline_machines::machine::Machine;
use std::time::Duration;

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn static_join(instance: &str, member_id: &str, fresh_id: u128) -> JoinGroup {
    JoinGroup {
        instance_id: Some(instance.into()),
        fresh_id,
        ..join(member_id)
    }
}

#[test]
fn a_new_member_gets_an_id_and_then_a_generation() {
    let mut world = World::without_delay();
    let id = world.id();
    assert!(id.starts_with("client-0000"), "{id}");

    let request = world.ask(GroupRequest::Join(join(&id)));
    let joined = joined(world.take(request));
    assert_eq!(
        (joined.generation, joined.leader, joined.members.len()),
        (1, id.clone(), 1)
    );
    assert_eq!(joined.protocol, "range");
    assert_eq!(code(&world.call(GroupRequest::Join(join("nobody")))), 25);
}

#[test]
fn old_client_joins_without_requesting_an_id() {
    let mut world = World::without_delay();
    let old = JoinGroup {
        member_id_rule: MemberIdRule::NotRequired,
        ..join("")
    };
    let request = world.ask(GroupRequest::Join(old));
    assert_eq!(joined(world.take(request)).generation, 1);
}

#[test]
fn initial_rebalance_delay_waits_for_more_members() {
    let mut world = World::new(GroupsConfig::default());
    let first = world.id();
    let request_first = world.ask(GroupRequest::Join(join(&first)));
    world.pass(seconds(2));
    assert!(world.take(request_first).is_none(), "the delay is 3 s");

    let second = world.id();
    let request_second = world.ask(GroupRequest::Join(join(&second)));
    world.pass(seconds(2));
    assert!(
        world.take(request_first).is_none(),
        "a second member extends the delay by 3 s"
    );

    world.pass(seconds(2));
    assert_eq!(joined(world.take(request_first)).members.len(), 2);
    assert_eq!(
        joined(world.take(request_second)).members.len(),
        0,
        "only the leader receives the member list"
    );
}

#[test]
fn invalid_joins_are_rejected() {
    let mut world = World::without_delay();
    let short = JoinGroup {
        session_timeout_ms: 5_999,
        ..join("")
    };
    let long = JoinGroup {
        session_timeout_ms: 30 * 60_000 + 1,
        ..join("")
    };

    let negative = JoinGroup {
        session_timeout_ms: -1,
        ..join("")
    };
    for bad in [short, long, negative] {
        assert_eq!(code(&world.call(GroupRequest::Join(bad))), 26);
    }

    assert_eq!(
        code(&world.call(GroupRequest::Join(JoinGroup {
            group: String::new(),
            ..join("")
        }))),
        24
    );
    assert_eq!(
        code(&world.call(GroupRequest::Join(JoinGroup {
            protocols: vec![],
            ..join("")
        }))),
        23
    );

    let untyped = JoinGroup {
        protocol_type: String::new(),
        ..join("")
    };
    assert_eq!(code(&world.call(GroupRequest::Join(untyped))), 23);

    let huge = JoinGroup {
        client_id: "x".repeat(1025),
        ..join("")
    };
    assert_eq!(code(&world.call(GroupRequest::Join(huge))), 42);

    world.pair();
    let other_type = JoinGroup {
        protocol_type: "connect".into(),
        ..join("")
    };
    assert_eq!(code(&world.call(GroupRequest::Join(other_type))), 23);

    let other_protocol = JoinGroup {
        protocols: vec![protocol("sticky", &["t"])],
        ..join("")
    };
    assert_eq!(code(&world.call(GroupRequest::Join(other_protocol))), 23);
}

#[test]
fn full_classic_group_rejects_new_members() {
    let mut world = World::without_delay();
    world.config.members_max = 2;
    world.fail_over();
    world.pair();
    assert_eq!(code(&world.call(GroupRequest::Join(join("")))), 81);
}

#[test]
fn most_preferred_common_protocol_is_selected() {
    let mut world = World::new(GroupsConfig::default());
    let offers: [&[&str]; 3] = [
        &["range", "sticky"],
        &["sticky", "range"],
        &["other", "sticky", "range"],
    ];

    let mut requests = Vec::new();
    for names in offers {
        let id = world.id();
        let protocols = names.iter().map(|name| protocol(name, &["t"])).collect();
        requests.push(world.ask(GroupRequest::Join(JoinGroup {
            protocols,
            ..join(&id)
        })));
    }

    world.pass(seconds(9));
    for request in requests {
        assert_eq!(joined(world.take(request)).protocol, "sticky");
    }
}

#[test]
fn sync_group_waits_for_the_assignment_to_commit() {
    let mut world = World::without_delay();
    let id = world.id();
    let request = world.ask(GroupRequest::Join(join(&id)));
    let generation = joined(world.take(request)).generation;
    world.commits = false;

    let request = world.ask(GroupRequest::Sync(sync(&id, generation, &[(&id, "all")])));
    assert!(world.take(request).is_none());
    assert_eq!(
        code(&world.call(heartbeat(&id, generation))),
        0,
        "it is not rebalancing"
    );

    world.commit_all();
    assert_eq!(synced(world.take(request)).assignment, b"all");

    let again = world.call(GroupRequest::Sync(sync(&id, generation, &[])));
    assert_eq!(
        synced(Some(again)).assignment,
        b"all",
        "a stable group repeats the assignment"
    );
}

#[test]
fn assignment_commit_timeout_fails_sync_and_rebalances() {
    let mut world = World::without_delay();
    let id = world.id();
    let request = world.ask(GroupRequest::Join(join(&id)));
    let generation = joined(world.take(request)).generation;
    world.commits = false;

    let request = world.ask(GroupRequest::Sync(sync(&id, generation, &[(&id, "all")])));
    world.pass(seconds(5));
    assert_eq!(world.take(request).map(|answer| code(&answer)), Some(15));
    assert_eq!(
        code(&world.call(heartbeat(&id, generation))),
        27,
        "the member must rejoin"
    );

    world.commit_all();
    assert_eq!(
        code(&world.call(heartbeat(&id, generation))),
        27,
        "even if the assignment commits late"
    );
}

#[test]
fn invalid_syncs_and_heartbeats_are_rejected() {
    let mut world = World::without_delay();
    assert_eq!(
        code(&world.call(GroupRequest::Sync(sync("nobody", 1, &[])))),
        25
    );
    assert_eq!(code(&world.call(heartbeat("nobody", 1))), 25);

    let (first, _, generation) = world.pair();
    assert_eq!(
        code(&world.call(GroupRequest::Sync(sync("nobody", generation, &[])))),
        25
    );
    assert_eq!(
        code(&world.call(GroupRequest::Sync(sync(&first, generation - 1, &[])))),
        22
    );

    let other = SyncGroup {
        protocol: Some("sticky".into()),
        ..sync(&first, generation, &[])
    };
    assert_eq!(code(&world.call(GroupRequest::Sync(other))), 23);

    let other = SyncGroup {
        protocol_type: Some("connect".into()),
        ..sync(&first, generation, &[])
    };
    assert_eq!(code(&world.call(GroupRequest::Sync(other))), 23);
    assert_eq!(code(&world.call(heartbeat("nobody", generation))), 25);
    assert_eq!(code(&world.call(heartbeat(&first, generation + 1))), 22);
    assert_eq!(code(&world.call(heartbeat(&first, generation))), 0);
}

#[test]
fn follower_rejoin_rebalances_only_if_its_metadata_changed() {
    let mut world = World::without_delay();
    let (first, second, generation) = world.pair();
    let again = world.call(GroupRequest::Join(join(&second)));
    let again = joined(Some(again));
    assert_eq!(
        (again.generation, again.leader, again.members.len()),
        (generation, first.clone(), 0)
    );
    assert_eq!(code(&world.call(heartbeat(&first, generation))), 0);

    let changed = JoinGroup {
        protocols: vec![protocol("range", &["u"])],
        ..join(&second)
    };
    let request = world.ask(GroupRequest::Join(changed));
    assert!(
        world.take(request).is_none(),
        "changed metadata starts a rebalance"
    );
    assert_eq!(code(&world.call(heartbeat(&first, generation))), 27);

    let request_first = world.ask(GroupRequest::Join(join(&first)));
    assert_eq!(joined(world.take(request)).generation, generation + 1);

    let next = joined(world.take(request_first));
    assert_eq!(next.generation, generation + 1);

    let lost = joined(Some(world.call(GroupRequest::Join(join(&first)))));
    assert_eq!(lost, next, "a retry gets the same response");
}

#[test]
fn leader_rejoin_starts_a_rebalance() {
    let mut world = World::without_delay();
    let (first, second, generation) = world.pair();
    let request = world.ask(GroupRequest::Join(join(&first)));
    assert!(world.take(request).is_none());
    assert_eq!(code(&world.call(heartbeat(&second, generation))), 27);
    assert_eq!(
        code(&world.call(GroupRequest::Sync(sync(&second, generation, &[])))),
        27
    );
}

#[test]
fn classic_member_is_removed_after_its_session_timeout() {
    let mut world = World::without_delay();
    let (first, second, generation) = world.pair();
    for _ in 0..3 {
        world.pass(seconds(5));
        assert_ne!(code(&world.call(heartbeat(&first, generation))), 25);
    }
    assert_eq!(code(&world.call(heartbeat(&second, generation))), 25);
    let request = world.ask(GroupRequest::Join(join(&first)));
    assert_eq!(joined(world.take(request)).members.len(), 1);
}

#[test]
fn member_that_misses_the_rebalance_timeout_is_removed() {
    let mut world = World::without_delay();
    let (first, second, generation) = world.pair();
    let request = world.ask(GroupRequest::Join(join(&first)));
    for _ in 0..11 {
        assert_eq!(
            code(&world.call(heartbeat(&second, generation))),
            27,
            "alive, and not joining"
        );
        world.pass(Duration::from_millis(5_900));
    }

    assert_eq!(joined(world.take(request)).members.len(), 1);
    assert_eq!(code(&world.call(heartbeat(&second, generation))), 25);
}

#[test]
fn leader_that_never_syncs_is_removed() {
    let mut world = World::without_delay();
    let (first, second, _) = world.pair();
    let one = world.ask(GroupRequest::Join(join(&first)));
    let two = world.ask(GroupRequest::Join(join(&second)));
    let generation = joined(world.take(one)).generation;
    assert_eq!(joined(world.take(two)).leader, first);

    let waiting = world.ask(GroupRequest::Sync(sync(&second, generation, &[])));
    for _ in 0..13 {
        if world.answers.contains_key(&waiting) {
            break;
        }
        assert_eq!(
            code(&world.call(heartbeat(&first, generation))),
            0,
            "alive, and not assigning"
        );
        world.pass(seconds(5));
    }

    assert_eq!(world.take(waiting).map(|answer| code(&answer)), Some(27));
    let request = world.ask(GroupRequest::Join(join(&second)));
    assert_eq!(joined(world.take(request)).leader, second);
}

#[test]
fn leaving_starts_a_rebalance_and_the_last_one_empties_the_group() {
    let mut world = World::without_delay();
    let (first, second, generation) = world.pair();
    assert_eq!(code(&world.call(leave("nobody"))), 0);
    assert_eq!(code(&world.call(leave(&second))), 0);
    assert_eq!(code(&world.call(heartbeat(&first, generation))), 27);

    world.commits = false;
    let request = world.ask(leave(&first));
    assert!(
        world.take(request).is_none(),
        "the response waits for the empty group's record"
    );

    world.commit_all();
    assert!(world.take(request).is_some());

    let described = world.call(GroupRequest::Describe { group: G.into() });
    assert!(matches!(described, Ok(GroupResponse::Described(group)) if group.state == "Empty"));
}

#[test]
fn unused_member_id_delays_a_rebalance_only_until_it_expires() {
    let mut world = World::without_delay();
    let (first, _, generation) = world.pair();
    let pending = world.id();
    assert_eq!(
        code(&world.call(heartbeat(&first, generation))),
        0,
        "a pending id does not start a rebalance"
    );

    let second = world.ask(GroupRequest::Join(join(&first)));
    assert_eq!(code(&world.call(heartbeat(&pending, generation))), 25);
    world.pass(seconds(10));

    let described = world.call(GroupRequest::Describe { group: G.into() });
    assert!(world.take(second).is_some(), "{described:?}");
}

#[test]
fn superseded_join_fails_with_rebalance_in_progress() {
    let mut world = World::without_delay();
    let (first, _, _) = world.pair();
    let earlier = world.ask(GroupRequest::Join(join(&first)));
    let later = world.ask(GroupRequest::Join(join(&first)));
    assert_eq!(world.take(earlier).map(|answer| code(&answer)), Some(27));
    assert!(world.take(later).is_none());
}

/// Creates a stable group of two static members. Returns their ids and the generation.
fn static_pair(world: &mut World) -> (String, String, i32) {
    let one = world.ask(GroupRequest::Join(static_join("i1", "", 11)));
    let one = joined(world.take(one)).member_id;
    let two = world.ask(GroupRequest::Join(static_join("i2", "", 12)));
    let again = world.ask(GroupRequest::Join(static_join("i1", &one, 13)));
    let generation = joined(world.take(again)).generation;
    let two = joined(world.take(two)).member_id;
    let parts = [(one.as_str(), "one"), (two.as_str(), "two")];
    let request = world.ask(GroupRequest::Sync(sync(&one, generation, &parts)));
    assert_eq!(synced(world.take(request)).assignment, b"one");

    let request = world.ask(GroupRequest::Sync(sync(&two, generation, &[])));
    assert_eq!(synced(world.take(request)).assignment, b"two");
    (one, two, generation)
}

#[test]
fn static_member_restarts_without_a_rebalance() {
    let mut world = World::without_delay();
    let (one, two, generation) = static_pair(&mut world);
    assert!(one.starts_with("i1-"), "{one}");

    let request = world.ask(GroupRequest::Join(static_join("i2", "", 21)));
    let back = joined(world.take(request));
    assert_eq!(
        (back.generation, back.leader.as_str()),
        (generation, one.as_str())
    );
    assert_ne!(back.member_id, two);

    let request = world.ask(GroupRequest::Sync(sync(&back.member_id, generation, &[])));
    assert_eq!(synced(world.take(request)).assignment, b"two");

    let mut old = sync(&two, generation, &[]);
    old.instance_id = Some("i2".into());
    assert_eq!(
        code(&world.call(GroupRequest::Sync(old))),
        82,
        "the old one is fenced"
    );
    assert_eq!(code(&world.call(heartbeat(&two, generation))), 25);
    assert_eq!(
        code(&world.call(GroupRequest::Join(static_join("i9", &two, 22)))),
        25
    );

    // The new member id survives a failover.
    world.fail_over();
    assert_eq!(code(&world.call(heartbeat(&back.member_id, generation))), 0);
}

#[test]
fn restarted_static_leader_skips_the_assignment() {
    let mut world = World::without_delay();
    let (one, _, generation) = static_pair(&mut world);
    let request = world.ask(GroupRequest::Join(static_join("i1", "", 21)));
    let back = joined(world.take(request));
    assert!(back.skip_assignment && back.leader == back.member_id && back.members.len() == 2);
    assert_eq!(back.generation, generation);

    let old = JoinGroup {
        can_skip_assignment: false,
        ..static_join("i1", "", 22)
    };
    let request = world.ask(GroupRequest::Join(old));
    let again = joined(world.take(request));
    assert!(!again.skip_assignment && again.members.is_empty());
    assert_eq!(
        again.leader, back.member_id,
        "an old client sees the previous leader id"
    );
    assert_ne!(again.member_id, one);
}

#[test]
fn waiting_static_member_is_fenced_by_its_successor() {
    let mut world = World::without_delay();
    let (one, _, _) = static_pair(&mut world);
    let earlier = world.ask(GroupRequest::Join(static_join("i1", &one, 30)));
    let later = world.ask(GroupRequest::Join(static_join("i1", "", 31)));
    assert_eq!(world.take(earlier).map(|answer| code(&answer)), Some(82));
    assert!(world.take(later).is_none());

    // The other static member sends nothing, and stays in the group until its session expires.
    world.pass(seconds(9));
    assert!(world.take(later).is_none());

    world.pass(seconds(2));
    assert_eq!(joined(world.take(later)).members.len(), 1);
}

#[test]
fn static_members_leave_by_instance_id() {
    let mut world = World::without_delay();
    let (_, two, _) = static_pair(&mut world);
    let leaving = |member_id: &str, instance: &str| LeavingMember {
        member_id: member_id.into(),
        instance_id: Some(instance.into()),
    };
    let members = vec![
        leaving("", "i1"),
        leaving("other", "i2"),
        leaving(&two, "i3"),
    ];

    let request = world.ask(GroupRequest::Leave(LeaveGroup {
        group: G.into(),
        members,
    }));
    let Some(Ok(GroupResponse::Left(left))) = world.take(request) else {
        panic!("left")
    };

    let codes: Vec<i16> = left
        .iter()
        .map(|left| left.error.as_ref().map_or(0, |error| error.code()))
        .collect();
    assert_eq!(codes, [0, 82, 25]);
}

#[test]
fn classic_group_survives_failover_with_new_sessions() {
    let mut world = World::without_delay();
    let (first, second, generation) = world.pair();
    let before = world.call(GroupRequest::Describe { group: G.into() });
    world.fail_over();
    assert_eq!(
        world.call(GroupRequest::Describe { group: G.into() }),
        before
    );
    assert_eq!(code(&world.call(heartbeat(&first, generation))), 0);

    world.pass(seconds(9));
    assert_eq!(
        code(&world.call(heartbeat(&second, generation))),
        0,
        "sessions restart on failover"
    );

    world.pass(seconds(2));
    assert_eq!(code(&world.call(heartbeat(&first, generation))), 25);
}

#[test]
fn resigning_fails_waiting_requests_with_not_coordinator() {
    let mut world = World::without_delay();
    let (first, second, generation) = world.pair();
    let join_waits = world.ask(GroupRequest::Join(join(&first)));
    world.commits = false;

    let commit_waits = world.ask(GroupRequest::OffsetCommit(commit(
        &second, generation, 0, 5,
    )));
    let mut outputs = Vec::new();
    world
        .groups
        .resign(raftline_machines::machine::Abort::Unknown, &mut outputs);
    world.perform(outputs);

    for request in [join_waits, commit_waits] {
        assert_eq!(world.take(request).map(|answer| code(&answer)), Some(16));
    }
    assert_eq!(code(&world.call(heartbeat(&first, generation))), 16);
    assert_eq!(world.groups.next_deadline(), None);
}

#[test]
fn list_groups_filters_by_state_and_type() {
    use raftline_coordinators::consumer_groups::types::ListGroups;

    let mut world = World::without_delay();
    world.pair();
    let list = |world: &mut World, states: &[&str], types: &[&str]| {
        let own = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let list = ListGroups {
            states: own(states),
            types: own(types),
        };
        match world.call(GroupRequest::List(list)) {
            Ok(GroupResponse::Listed(listed)) => listed.len(),
            other => panic!("not a list: {other:?}"),
        }
    };

    assert_eq!(list(&mut world, &[], &[]), 1);
    assert_eq!(list(&mut world, &["stable"], &["Classic"]), 1);
    assert_eq!(list(&mut world, &["Empty"], &[]), 0);
    assert_eq!(list(&mut world, &[], &["consumer"]), 0);
}
