//! Tests of offsets that are committed within transactions.

use crate::consumer_groups::consumer::{beat, join_beat, say, world as consumer_world};
use crate::consumer_groups::world::{G, World, at, code, commit, offsets};
use raftline_coordinators::consumer_groups::record::GroupRecord;
use raftline_coordinators::consumer_groups::types::{
    GroupRequest, GroupResponse, OffsetCommit, OffsetFetch, VerifiedTransaction,
};
use raftline_machines::machine::{Machine, MarkerWrite};
use raftline_proto::ids::ProducerId;
use raftline_proto::transactions::Outcome::{self, Abort, Commit};
use raftline_proto::transactions::{Marker, Producer, Serial};
use std::time::Duration;

fn verified(world: &mut World, producer: u64, serial: u32) -> VerifiedTransaction {
    world.pass(Duration::from_millis(1));
    let producer = Producer {
        id: ProducerId(producer),
        epoch: 0,
    };
    VerifiedTransaction {
        producer,
        serial: Serial(serial),
        asked_at: world.now.monotonic,
    }
}

pub fn send(world: &mut World, (producer, serial): (u64, u32), commit: OffsetCommit) -> i16 {
    let request = GroupRequest::TransactionalCommit(commit, verified(world, producer, serial));
    code(&world.call(request))
}

fn marker((producer, serial): (u64, u32), outcome: Outcome) -> GroupRequest {
    let marker = Marker {
        outcome,
        serial: Serial(serial),
        coordinator_epoch: 1,
    };
    let producer = Producer {
        id: ProducerId(producer),
        epoch: 0,
    };

    GroupRequest::Marker(MarkerWrite {
        producer,
        marker,
        raises_epoch: false,
    })
}

pub fn end(world: &mut World, transaction: (u64, u32), outcome: Outcome) {
    assert_eq!(code(&world.call(marker(transaction, outcome))), 0);
}

/// Returns the offset of partition 0, or `None` if it is unstable.
fn stable(world: &mut World) -> Option<i64> {
    let partitions = Some(vec![at("t", 0)]);
    let fetch = OffsetFetch {
        group: G.into(),
        member_id: None,
        member_epoch: -1,
        partitions,
        require_stable: true,
    };
    let Ok(GroupResponse::Offsets(found)) = world.call(GroupRequest::OffsetFetch(fetch)) else {
        panic!()
    };
    (!found[0].is_unstable).then_some(found[0].offset)
}

#[test]
fn pending_offsets_take_effect_only_with_a_commit_marker() {
    let mut world = World::without_delay();
    for (serial, outcome, expected) in [(1, Abort, -1), (2, Commit, 20), (3, Abort, 20)] {
        let before = offsets(&mut world);
        assert_eq!(
            send(
                &mut world,
                (7, serial),
                commit("", -1, 0, i64::from(serial) * 10)
            ),
            0
        );

        world.fail_over();
        assert_eq!((stable(&mut world), offsets(&mut world)), (None, before));
        end(&mut world, (7, serial), outcome);
        assert_eq!(stable(&mut world), Some(expected));
    }

    for record in &world.log {
        let (key, value) = record.encode(&|_| None);
        assert_eq!(
            GroupRecord::decode(&key, value.as_deref()).as_ref(),
            Ok(record)
        );
    }
}

#[test]
fn a_late_duplicate_of_a_marker_leaves_the_next_transaction_pending() {
    let mut world = World::without_delay();
    send(&mut world, (7, 1), commit("", -1, 0, 10));
    end(&mut world, (7, 1), Commit);
    send(&mut world, (7, 2), commit("", -1, 0, 20));
    world.fail_over();
    end(&mut world, (7, 1), Commit);
    assert_eq!(
        (stable(&mut world), offsets(&mut world)),
        (None, vec!["t-0=10".into()])
    );

    // An operator's marker has no serial, and ends whatever is pending.
    end(&mut world, (7, 0), Abort);
    assert_eq!(
        (stable(&mut world), code(&world.call(marker((7, 0), Abort)))),
        (Some(10), 48)
    );
}

#[test]
fn a_commit_is_rejected_if_a_marker_or_an_election_came_after_its_verification() {
    let mut world = World::without_delay();
    let late = GroupRequest::TransactionalCommit(commit("", -1, 0, 10), verified(&mut world, 7, 1));
    end(&mut world, (7, 1), Abort);
    assert_eq!(code(&world.call(late.clone())), 48);
    world.fail_over();
    assert_eq!(
        (code(&world.call(late)), stable(&mut world)),
        (14, Some(-1))
    );
}

#[test]
fn the_offset_that_was_written_last_wins() {
    let mut world = World::without_delay();
    send(&mut world, (7, 1), commit("", -1, 0, 10));
    world
        .call(GroupRequest::OffsetCommit(commit("", -1, 0, 5)))
        .expect("committed");
    end(&mut world, (7, 1), Commit);
    assert_eq!(stable(&mut world), Some(5));

    for (serial, order) in [(2, [7, 8]), (3, [8, 7])] {
        send(&mut world, (8, serial), commit("", -1, 0, 30));
        send(
            &mut world,
            (7, serial),
            commit("", -1, 0, 20 + i64::from(serial)),
        );

        for producer in order {
            end(&mut world, (producer, serial), Commit);
        }
        assert_eq!(stable(&mut world), Some(20 + i64::from(serial)));
    }
}

#[test]
fn a_marker_whose_records_are_rejected_fails_and_can_be_repeated() {
    let mut world = World::without_delay();
    send(&mut world, (7, 1), commit("", -1, 0, 10));
    world.commits = false;

    let copies = [
        world.ask(marker((7, 1), Commit)),
        world.ask(marker((7, 1), Commit)),
    ];
    assert_eq!(stable(&mut world), None);

    world.refuse();
    assert_eq!(
        copies.map(|copy| code(&world.take(copy).expect("answered"))),
        [14, 14]
    );

    world.commits = true;
    end(&mut world, (7, 1), Commit);
    assert_eq!(stable(&mut world), Some(10));
}

#[test]
fn a_marker_is_not_acknowledged_while_offsets_of_unknown_outcome_may_still_commit() {
    let mut world = World::without_delay();
    world.commits = false;
    let request =
        GroupRequest::TransactionalCommit(commit("", -1, 0, 10), verified(&mut world, 7, 1));
    world.ask(request);
    world.groups.roll_back(
        world.now,
        raftline_machines::machine::Abort::Unknown,
        &mut Vec::new(),
    );

    let ending = world.ask(marker((7, 1), Abort));
    assert_eq!(
        world.take(ending),
        None,
        "the marker waits behind the earlier append"
    );
}

#[test]
fn a_zombie_of_a_classic_group_is_fenced() {
    let mut world = World::without_delay();
    let (member, _, generation) = world.pair();
    assert_eq!(
        send(&mut world, (7, 1), commit(&member, generation - 1, 0, 10)),
        22
    );
    assert_eq!(
        send(&mut world, (7, 1), commit("gone", generation, 0, 10)),
        25
    );
    assert_eq!(stable(&mut world), Some(-1));
    assert_eq!(
        send(&mut world, (7, 1), commit(&member, generation, 0, 10)),
        0
    );
    assert_eq!(
        send(&mut world, (8, 1), commit("", -1, 0, 10)),
        0,
        "an old producer names no member"
    );
}

#[test]
fn a_zombie_of_a_consumer_group_is_fenced() {
    let mut world = consumer_world(4);
    crate::consumer_groups::consumer::pair(&mut world);
    assert_eq!(
        send(&mut world, (7, 1), commit("a", 1, 2, 10)),
        113,
        "partition 2 has moved to b"
    );
    assert_eq!(send(&mut world, (7, 1), commit("a", 2, 0, 10)), 0);

    say(&mut world, beat("a", -1));
    say(&mut world, join_beat("c"));
    assert_eq!(send(&mut world, (7, 1), commit("a", 2, 0, 20)), 25);
    assert_eq!(
        stable(&mut world),
        None,
        "the partition's next owner waits for the transaction"
    );
}
