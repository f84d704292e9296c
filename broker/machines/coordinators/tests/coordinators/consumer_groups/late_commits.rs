//! Tests offset commits whose epoch was superseded by a concurrent heartbeat (KIP-1251).

use crate::consumer_groups::consumer::{beat, instance, join_beat, owning, pair, say, world};
use crate::consumer_groups::world::*;
use raftline_coordinators::consumer_groups::record::{CurrentValue, GroupRecord, PartitionEpochs};
use raftline_coordinators::consumer_groups::types::{GroupRequest, OffsetCommit};

/// Commits partitions of `t` with the given epoch, and returns the error code.
fn committing(world: &mut World, member_id: &str, epoch: i32, partitions: &[i32]) -> i16 {
    let one = |partition: &i32| commit(member_id, epoch, *partition, 1).offsets;
    let offsets = partitions.iter().flat_map(one).collect();
    let request = OffsetCommit {
        offsets,
        ..commit(member_id, epoch, 0, 1)
    };
    code(&world.call(GroupRequest::OffsetCommit(request)))
}

#[test]
fn older_epoch_can_commit_partitions_owned_since_then() {
    let mut world = world(4);
    pair(&mut world);
    for _ in 0..2 {
        assert_eq!(
            committing(&mut world, "a", 1, &[0, 1]),
            0,
            "it had them in 1, and has them in 2"
        );
        assert_eq!(
            committing(&mut world, "a", 1, &[2]),
            113,
            "it gave that one up"
        );
        assert_eq!(
            committing(&mut world, "a", 1, &[0, 2]),
            113,
            "all of them, or none"
        );
        assert_eq!(
            committing(&mut world, "a", 1, &[9]),
            113,
            "it never had that one"
        );
        assert_eq!(committing(&mut world, "a", 0, &[0]), 113);
        assert_eq!(
            committing(&mut world, "a", 3, &[0]),
            113,
            "there is no such epoch yet"
        );
        assert_eq!(
            committing(&mut world, "b", 1, &[2]),
            113,
            "b has owned it only since epoch 2"
        );
        assert_eq!(
            committing(&mut world, "b", 1, &[0]),
            113,
            "that is not its own"
        );
        assert_eq!(committing(&mut world, "b", 2, &[2]), 0);

        world.fail_over();
    }

    // `a` regains partitions that `b` owned in between.
    assert_eq!(say(&mut world, beat("b", -1)), "-1");
    assert_eq!(say(&mut world, beat("a", 2)), "3 [0, 1, 2, 3]");
    assert_eq!(committing(&mut world, "a", 1, &[0, 1]), 0);
    assert_eq!(committing(&mut world, "a", 1, &[2]), 113);
    assert_eq!(committing(&mut world, "a", 2, &[2]), 113);
    assert_eq!(committing(&mut world, "a", 3, &[2]), 0);

    // A member still owns the partitions that it must revoke.
    assert_eq!(say(&mut world, join_beat("c")), "4 []");
    assert_eq!(say(&mut world, owning("a", 3, &[0, 1, 2, 3])), "3 [0, 1]");
    assert_eq!(committing(&mut world, "a", 1, &[0, 1]), 0);
    assert_eq!(committing(&mut world, "a", 2, &[2, 3]), 113);
    assert_eq!(committing(&mut world, "a", 3, &[2, 3]), 0);
}

#[test]
fn partition_being_revoked_keeps_its_assignment_epoch() {
    let mut world = world(4);
    assert_eq!(say(&mut world, join_beat("a")), "1 [0, 1, 2, 3]");
    world.topics(&[("t", 6, 1)]);
    assert_eq!(say(&mut world, beat("a", 1)), "2 [0, 1, 2, 3, 4, 5]");
    assert_eq!(say(&mut world, join_beat("b")), "3 []");
    assert_eq!(say(&mut world, beat("a", 2)), "2 [0, 1, 2]");

    for _ in 0..2 {
        assert_eq!(
            committing(&mut world, "a", 1, &[0, 3]),
            0,
            "partition 3 is not revoked yet"
        );
        assert_eq!(committing(&mut world, "a", 1, &[4]), 113);
        world.fail_over();
    }

    assert_eq!(say(&mut world, owning("a", 2, &[0, 1, 2])), "3");
    assert_eq!(committing(&mut world, "a", 1, &[0]), 0);
    assert_eq!(committing(&mut world, "a", 2, &[3]), 113);
}

/// Records from older Raftline versions do not say in which epoch the member received each partition.
#[test]
fn record_without_assignment_epochs_uses_the_member_epoch() {
    let mut world = world(4);
    pair(&mut world);
    let as_before = |record: &GroupRecord| match record.clone() {
        GroupRecord::ConsumerCurrent {
            group,
            member_id,
            value: Some(value),
        } => {
            let value = CurrentValue {
                earlier_epochs: PartitionEpochs::new(),
                ..value
            };
            Some(GroupRecord::ConsumerCurrent {
                group,
                member_id,
                value: Some(value),
            })
        }
        _ => None,
    };

    world.uncommitted = world.log.iter().filter_map(as_before).collect();
    world.commit_all();
    world.fail_over();
    assert_eq!(
        committing(&mut world, "a", 1, &[0]),
        113,
        "it may have got it in 2"
    );
    assert_eq!(committing(&mut world, "a", 2, &[0]), 0);
    assert_eq!(say(&mut world, join_beat("c")), "3 []");
    assert_eq!(say(&mut world, beat("a", 2)), "3");
    assert_eq!(committing(&mut world, "a", 1, &[0]), 113);
    assert_eq!(committing(&mut world, "a", 2, &[0]), 0);
}

#[test]
fn static_member_with_a_new_id_cannot_commit_with_older_epochs() {
    let mut world = world(2);
    let entering = |id: &str| instance("i", join_beat(id));
    assert_eq!(say(&mut world, entering("a")), "1 [0, 1]");

    world.topics(&[("t", 3, 1)]);
    assert_eq!(say(&mut world, instance("i", beat("a", 1))), "2 [0, 1, 2]");
    assert_eq!(committing(&mut world, "a", 1, &[0, 1]), 0);
    assert_eq!(say(&mut world, instance("i", beat("a", -2))), "-2");
    assert_eq!(committing(&mut world, "a", 1, &[0]), 113, "it is away");

    world.fail_over();
    assert_eq!(
        say(&mut world, entering("a")),
        "2 [0, 1, 2]",
        "under the same id"
    );
    assert_eq!(
        committing(&mut world, "a", 1, &[0, 1]),
        0,
        "nobody else has had them"
    );
    assert_eq!(committing(&mut world, "a", 1, &[2]), 113);
    assert_eq!(say(&mut world, instance("i", beat("a", -2))), "-2");
    assert_eq!(
        say(&mut world, entering("b")),
        "2 [0, 1, 2]",
        "under another"
    );
    assert_eq!(committing(&mut world, "b", 1, &[0]), 113);
    assert_eq!(committing(&mut world, "b", 2, &[0]), 0);
    assert_eq!(committing(&mut world, "a", 2, &[0]), 25);
}
