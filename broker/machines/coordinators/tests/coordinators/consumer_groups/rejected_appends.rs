//! Tests rejected appends, as on a full disk. Waiting requests fail with a retriable error, and groups keep working.

use crate::consumer_groups::consumer::{beat, describe, join_beat, owning, say, world};
use crate::consumer_groups::world::*;
use raftline_coordinators::consumer_groups::types::{
    GroupProtocol, GroupRequest, GroupResponse, JoinGroup, Joined, MemberIdRule, OffsetCommit,
};
use std::time::Duration;

const COORDINATOR_LOAD_IN_PROGRESS: i16 = 14;
const COORDINATOR_NOT_AVAILABLE: i16 = 15;

/// Builds the JoinGroup of a classic consumer of `t` that can also join a KIP-848 group.
fn classic() -> JoinGroup {
    let metadata = [&[0, 3, 0, 0, 0, 1, 0, 1, b't'][..], &[255; 4], &[0; 4]].concat();
    let protocols = vec![GroupProtocol {
        name: "range".into(),
        metadata,
    }];
    JoinGroup {
        protocols,
        member_id_rule: MemberIdRule::NotRequired,
        ..join("")
    }
}

fn describe_classic(world: &mut World) -> (String, usize) {
    match world.call(GroupRequest::Describe { group: G.into() }) {
        Ok(GroupResponse::Described(described)) => (described.state, described.members.len()),
        other => panic!("not a description: {other:?}"),
    }
}

#[test]
fn member_stays_in_the_group_while_its_commits_fail() {
    let mut world = World::without_delay();
    let (first, second, generation) = world.pair();
    assert!(
        world
            .call(GroupRequest::OffsetCommit(commit(&first, generation, 0, 5)))
            .is_ok()
    );

    world.refuses = true;
    for round in 0..20 {
        let refused = world.call(GroupRequest::OffsetCommit(commit(
            &first,
            generation,
            0,
            6 + round,
        )));
        assert_eq!(code(&refused), COORDINATOR_LOAD_IN_PROGRESS);

        for member in [&first, &second] {
            assert_eq!(code(&world.call(heartbeat(member, generation))), 0);
        }

        assert_eq!(
            offsets(&mut world),
            ["t-0=5"],
            "committed offsets are still returned"
        );

        world.pass(Duration::from_secs(3));
    }

    world.refuses = false;
    assert!(
        world
            .call(GroupRequest::OffsetCommit(commit(&first, generation, 0, 9)))
            .is_ok()
    );
    assert_eq!(offsets(&mut world), ["t-0=9"]);

    world.fail_over();
    assert_eq!(
        offsets(&mut world),
        ["t-0=9"],
        "and nothing else is in the log"
    );
}

#[test]
fn all_pending_appends_fail_together() {
    let mut world = World::without_delay();
    let (first, _, generation) = world.pair();
    world.commits = false;

    let commits: Vec<_> = (0..3)
        .map(|number| {
            world.ask(GroupRequest::OffsetCommit(commit(
                &first, generation, number, 5,
            )))
        })
        .collect();

    let elsewhere = OffsetCommit {
        group: "other".into(),
        ..commit("", -1, 0, 7)
    };
    let elsewhere = world.ask(GroupRequest::OffsetCommit(elsewhere));

    world.refuse();
    for request in commits.into_iter().chain([elsewhere]) {
        assert_eq!(
            code(&world.take(request).expect("answered")),
            COORDINATOR_LOAD_IN_PROGRESS
        );
    }

    assert_eq!(world.unanswered, 0);
    let gone = world.call(GroupRequest::DeleteGroup {
        group: "other".into(),
    });
    assert_eq!(
        code(&gone),
        69,
        "nothing is left of a group that was never written"
    );
}

/// A response waits for all earlier records, but must not fail when only another group's records are discarded.
#[test]
fn response_that_waits_for_another_groups_records_succeeds() {
    let mut world = world(4);
    assert_eq!(say(&mut world, join_beat("a")), "1 [0, 1, 2, 3]");
    world.commits = false;

    let refused = world.ask(GroupRequest::OffsetCommit(OffsetCommit {
        group: "other".into(),
        ..commit("", -1, 0, 7)
    }));
    let beating = world.ask(GroupRequest::ConsumerHeartbeat(beat("a", 1)));
    assert!(world.take(beating).is_none(), "it waits");

    world.refuse();
    assert_eq!(code(&world.take(beating).expect("answered")), 0);
    assert_eq!(
        code(&world.take(refused).expect("answered")),
        COORDINATOR_LOAD_IN_PROGRESS
    );
}

#[test]
fn rejected_assignment_starts_a_new_rebalance() {
    let mut world = World::without_delay();
    let member = world.id();
    world.refuses = true;

    let mut before = 0;
    for _ in 0..3 {
        let request = world.ask(GroupRequest::Join(join(&member)));
        let generation = joined(world.take(request)).generation;
        assert!(generation > before, "a generation of its own each time");

        before = generation;
        let request = GroupRequest::Sync(sync(&member, generation, &[(&member, "all")]));

        // This is the only SyncGroup error for a failed write that the Java client retries.
        assert_eq!(code(&world.call(request)), COORDINATOR_NOT_AVAILABLE);
        assert_eq!(
            describe_classic(&mut world),
            ("PreparingRebalance".to_owned(), 1)
        );
    }

    world.refuses = false;
    let request = world.ask(GroupRequest::Join(join(&member)));
    let generation = joined(world.take(request)).generation;
    let request = world.ask(GroupRequest::Sync(sync(
        &member,
        generation,
        &[(&member, "all")],
    )));
    assert_eq!(synced(world.take(request)).assignment, b"all");
}

/// The rollback must not leave a partition with two owners.
#[test]
fn consumer_group_reverts_to_its_committed_state() {
    let mut world = world(4);
    assert_eq!(say(&mut world, join_beat("a")), "1 [0, 1, 2, 3]");

    let before = describe(&mut world);
    world.refuses = true;
    for _ in 0..3 {
        assert_eq!(say(&mut world, join_beat("b")), "error 14");
        assert_eq!(describe(&mut world), before);
        assert_eq!(
            say(&mut world, beat("a", 1)),
            "1",
            "a heartbeat that changes nothing is answered"
        );
    }

    assert_eq!(
        say(&mut world, beat("b", 1)),
        "error 25",
        "it has not joined"
    );

    world.refuses = false;
    assert_eq!(say(&mut world, join_beat("b")), "2 []");
    assert_eq!(say(&mut world, owning("a", 1, &[0, 1, 2, 3])), "1 [0, 1]");

    world.refuses = true;
    assert_eq!(
        say(&mut world, owning("a", 1, &[0, 1])),
        "error 14",
        "the revocation is rolled back"
    );
    assert_eq!(
        say(&mut world, beat("b", 2)),
        "2",
        "b does not receive a's partitions"
    );

    world.refuses = false;
    assert_eq!(say(&mut world, owning("a", 1, &[0, 1])), "2");
    assert_eq!(say(&mut world, beat("b", 2)), "2 [2, 3]");
}

/// While appends fail, the coordinator must keep retrying to remove the expired member, with a pause between attempts.
#[test]
fn expired_member_is_removed_once_appends_succeed() {
    let mut world = world(4);
    assert_eq!(say(&mut world, join_beat("a")), "1 [0, 1, 2, 3]");
    world.refuses = true;
    world.pass(Duration::from_secs(300));
    assert_eq!(describe(&mut world).members.len(), 1);
    world.refuses = false;
    world.pass(Duration::from_secs(2));
    assert_eq!(describe(&mut world).members.len(), 0);
}

#[test]
fn topic_change_is_applied_once_appends_succeed() {
    let mut world = world(2);
    assert_eq!(say(&mut world, join_beat("a")), "1 [0, 1]");
    world.refuses = true;
    world.topics(&[("t", 4, 1)]);
    world.pass(Duration::from_secs(10));
    assert_eq!(say(&mut world, beat("a", 1)), "1");
    world.refuses = false;
    world.pass(Duration::from_secs(2));
    assert_eq!(say(&mut world, beat("a", 1)), "2 [0, 1, 2, 3]");
}

#[test]
fn rejected_upgrade_leaves_the_group_classic() {
    let mut world = world(4);
    let request = world.ask(GroupRequest::Join(classic()));
    let Joined {
        member_id,
        generation,
        ..
    } = joined(world.take(request));
    let request = world.ask(GroupRequest::Sync(sync(&member_id, generation, &[])));
    synced(world.take(request));
    world.refuses = true;
    assert_eq!(say(&mut world, join_beat("new")), "error 14");
    assert_eq!(describe_classic(&mut world), ("Stable".to_owned(), 1));
    assert_eq!(
        code(&world.call(heartbeat(&member_id, generation))),
        0,
        "the classic member is unaffected"
    );

    world.refuses = false;
    assert!(!say(&mut world, join_beat("new")).starts_with("error"));
    assert_eq!(describe(&mut world).members.len(), 2);
}

/// The last KIP-848 member leaves, but the log rejects the records that convert the group to the classic protocol.
#[test]
fn rejected_downgrade_leaves_the_group_unchanged() {
    let mut world = world(4);
    assert!(!say(&mut world, join_beat("new")).starts_with("error"));

    let request = world.ask(GroupRequest::Join(classic()));
    let id = joined(world.take(request)).member_id;
    world.refuses = true;
    assert_eq!(say(&mut world, beat("new", -1)), "error 14");
    assert_eq!(
        describe(&mut world).members.len(),
        2,
        "both are still there"
    );

    world.refuses = false;
    assert_eq!(say(&mut world, beat("new", -1)), "-1");
    assert_eq!(
        describe_classic(&mut world),
        ("PreparingRebalance".to_owned(), 1)
    );
    assert_eq!(
        code(&world.call(heartbeat(&id, 2))),
        27,
        "the member must rejoin, and keeps its partitions until then"
    );
}

#[test]
fn rejected_deletion_keeps_the_group() {
    let mut world = World::without_delay();
    assert!(
        world
            .call(GroupRequest::OffsetCommit(commit("", -1, 0, 5)))
            .is_ok()
    );

    let member = world.id();
    let request = world.ask(GroupRequest::Join(join(&member)));
    let generation = joined(world.take(request)).generation;
    let request = world.ask(GroupRequest::Sync(sync(&member, generation, &[])));
    synced(world.take(request));
    assert!(world.call(leave(&member)).is_ok());

    world.refuses = true;
    let gone = world.call(GroupRequest::DeleteGroup { group: G.into() });
    assert_eq!(code(&gone), COORDINATOR_LOAD_IN_PROGRESS);
    assert_eq!(describe_classic(&mut world), ("Empty".to_owned(), 0));
    assert_eq!(offsets(&mut world), ["t-0=5"]);

    world.refuses = false;
    assert!(
        world
            .call(GroupRequest::DeleteGroup { group: G.into() })
            .is_ok()
    );
    assert_eq!(
        code(&world.call(GroupRequest::Describe { group: G.into() })),
        69
    );
}

#[test]
fn rejected_expiry_is_retried() {
    let mut world = World::without_delay();
    assert!(
        world
            .call(GroupRequest::OffsetCommit(commit("", -1, 0, 5)))
            .is_ok()
    );

    world.refuses = true;
    world.pass(Duration::from_secs(9 * 24 * 3_600));
    assert_eq!(offsets(&mut world), ["t-0=5"]);

    world.refuses = false;
    world.pass(Duration::from_secs(3_600));
    assert_eq!(offsets(&mut world), Vec::<String>::new());
}
