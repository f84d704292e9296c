//! Tests the KIP-848 consumer protocol, one rule at a time.

use crate::consumer_groups::world::*;
use raftline_coordinators::consumer_groups::limits::{
    ASSIGNMENT_INTERVAL, GroupsConfig, LARGE_GROUP_MEMBERS, LONG_SUBSCRIPTIONS_LEVEL,
    MetadataSource,
};
use raftline_coordinators::consumer_groups::record::Assignment;
use raftline_coordinators::consumer_groups::types::{
    Answer, ConsumerDescription, ConsumerHeartbeat, GroupError, GroupRequest, GroupResponse,
    OffsetDelete, OffsetFetch,
};
use raftline_machines::machine::Machine;
use raftline_shard::image::MetadataImage;
use std::sync::Arc;
use std::time::Duration;

/// Creates a coordinator that knows one topic, `t`, with this many partitions.
pub fn world(partitions: i32) -> World {
    let mut world = World::without_delay();
    world.topics(&[("t", partitions, 1)]);
    world
}

pub fn owns(partitions: &[i32]) -> Option<Assignment> {
    let set: std::collections::BTreeSet<i32> = partitions.iter().copied().collect();
    Some(if set.is_empty() {
        Assignment::new()
    } else {
        [("t".to_owned(), set)].into()
    })
}

pub fn beat(member_id: &str, member_epoch: i32) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        group: G.into(),
        member_id: member_id.into(),
        member_epoch,
        instance_id: None,
        rack_id: None,
        rebalance_timeout_ms: -1,
        subscribed_topics: None,
        subscribed_regex: None,
        topic_filter: None,
        server_assignor: None,
        owned: None,
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        fresh_id: 5,
    }
}

pub fn join_beat(member_id: &str) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        rebalance_timeout_ms: 60_000,
        subscribed_topics: Some(vec!["t".into()]),
        owned: owns(&[]),
        ..beat(member_id, 0)
    }
}

pub fn owning(member_id: &str, epoch: i32, partitions: &[i32]) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        owned: owns(partitions),
        ..beat(member_id, epoch)
    }
}

pub fn instance(instance: &str, beat: ConsumerHeartbeat) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        instance_id: Some(instance.into()),
        ..beat
    }
}

/// Formats a heartbeat response as its epoch and any assignment, or as its error code.
fn short(answer: Answer) -> String {
    match answer {
        Ok(GroupResponse::ConsumerHeartbeat(answer)) => match answer.assignment {
            Some(assignment) => {
                let partitions: Vec<i32> = assignment.into_values().flatten().collect();
                format!("{} {partitions:?}", answer.member_epoch)
            }
            None => format!("{}", answer.member_epoch),
        },
        Ok(other) => panic!("not a heartbeat's answer: {other:?}"),
        Err(error) => format!("error {}", error.code()),
    }
}

pub fn say(world: &mut World, beat: ConsumerHeartbeat) -> String {
    short(world.call(GroupRequest::ConsumerHeartbeat(beat)))
}

pub fn describe(world: &mut World) -> ConsumerDescription {
    match world.call(GroupRequest::ConsumerDescribe { group: G.into() }) {
        Ok(GroupResponse::ConsumerDescribed(description)) => description,
        other => panic!("not a description: {other:?}"),
    }
}

/// Creates a stable group in which members `a` and `b` own two partitions each.
pub fn pair(world: &mut World) {
    assert_eq!(say(world, join_beat("a")), "1 [0, 1, 2, 3]");
    assert_eq!(
        say(world, join_beat("b")),
        "2 []",
        "a still owns all partitions"
    );
    assert_eq!(
        say(world, beat("a", 1)),
        "1 [0, 1]",
        "a must revoke two partitions"
    );
    assert_eq!(say(world, beat("b", 2)), "2");
    assert_eq!(say(world, owning("a", 1, &[0, 1])), "2", "a revoked them");
    assert_eq!(say(world, beat("b", 2)), "2 [2, 3]");
    assert_eq!(describe(world).state, "Stable");
}

#[test]
fn partitions_move_only_after_they_are_revoked() {
    let mut world = world(4);
    pair(&mut world);
    assert_eq!(
        say(&mut world, beat("a", 2)),
        "2",
        "an unchanged assignment is not resent"
    );

    world.fail_over();
    assert_eq!(say(&mut world, beat("a", 2)), "2");
    assert_eq!(
        say(&mut world, join_beat("b")),
        "2 [2, 3]",
        "a rejoining member gets its full assignment"
    );
}

#[test]
fn unrevoked_partitions_stay_until_the_rebalance_timeout() {
    let mut world = world(4);
    assert_eq!(say(&mut world, join_beat("a")), "1 [0, 1, 2, 3]");
    assert_eq!(say(&mut world, join_beat("b")), "2 []");
    assert_eq!(say(&mut world, beat("a", 1)), "1 [0, 1]");
    assert_eq!(
        say(&mut world, owning("a", 1, &[0, 1, 2, 3])),
        "1",
        "not yet"
    );
    assert_eq!(describe(&mut world).state, "Reconciling");
    assert_eq!(say(&mut world, owning("a", 1, &[0, 1, 2])), "1", "not all");
    assert_eq!(say(&mut world, beat("b", 2)), "2");

    // `a` never revokes them, so it is removed and its partitions become free.
    for _ in 0..2 {
        world.pass(Duration::from_secs(29));
        assert_eq!(say(&mut world, beat("a", 1)), "1");
        assert_eq!(say(&mut world, beat("b", 2)), "2");
    }

    world.pass(Duration::from_secs(3));
    assert_eq!(say(&mut world, beat("a", 1)), "error 25");
    assert_eq!(say(&mut world, beat("b", 2)), "3 [0, 1, 2, 3]");
}

#[test]
fn heartbeat_response_waits_for_its_records_to_commit() {
    let mut world = world(4);
    world.commits = false;
    let joins = world.ask(GroupRequest::ConsumerHeartbeat(join_beat("a")));
    let retries = world.ask(GroupRequest::ConsumerHeartbeat(join_beat("a")));
    assert!(world.take(joins).is_none() && world.take(retries).is_none());

    world.commit_all();
    assert_eq!(
        world.take(joins).map(short).as_deref(),
        Some("1 [0, 1, 2, 3]")
    );
    assert_eq!(
        world.take(retries).map(short).as_deref(),
        Some("1 [0, 1, 2, 3]")
    );

    let late = world.ask(GroupRequest::ConsumerHeartbeat(join_beat("b")));
    world.fail_over();
    assert_eq!(world.take(late).map(short).as_deref(), Some("error 16"));
    assert_eq!(describe(&mut world).members.len(), 1);
}

#[test]
fn previous_epoch_is_accepted_after_a_lost_response() {
    let mut world = world(4);
    pair(&mut world);
    assert_eq!(say(&mut world, beat("b", -1)), "-1");
    assert_eq!(say(&mut world, beat("a", 2)), "3 [0, 1, 2, 3]");
    assert_eq!(
        say(&mut world, owning("a", 2, &[0, 1])),
        "3 [0, 1, 2, 3]",
        "from the epoch before"
    );
    assert_eq!(
        say(&mut world, beat("a", 2)),
        "error 110",
        "the previous epoch requires the owned partitions"
    );
    assert_eq!(
        say(&mut world, owning("a", 2, &[0, 1, 7])),
        "error 110",
        "the owned partitions must all be assigned"
    );
    assert_eq!(say(&mut world, beat("a", 1)), "error 110");
    assert_eq!(say(&mut world, beat("a", 4)), "error 110");
    assert_eq!(
        say(&mut world, join_beat("a")),
        "3 [0, 1, 2, 3]",
        "a fenced member joins again"
    );
}

#[test]
fn incremental_join_is_told_to_join_again() {
    let mut world = world(4);
    let incremental = ConsumerHeartbeat {
        subscribed_topics: Some(vec!["t".into()]),
        ..beat("a", 0)
    };

    assert_eq!(say(&mut world, incremental), "error 25");
    assert_eq!(say(&mut world, beat("", 0)), "error 42");
    assert!(say(&mut world, join_beat("a")).ends_with("[0, 1, 2, 3]"));
}

#[test]
fn invalid_heartbeats_are_rejected() {
    let mut world = World::without_delay();
    assert_eq!(
        say(&mut world, join_beat("a")),
        "error 14",
        "topics are not known yet"
    );

    world.topics(&[("t", 4, 1)]);
    assert_eq!(say(&mut world, beat("a", 1)), "error 69");
    assert_eq!(say(&mut world, beat("a", -1)), "error 69");

    let bad = [
        (
            ConsumerHeartbeat {
                group: String::new(),
                ..join_beat("a")
            },
            42,
        ),
        (
            ConsumerHeartbeat {
                rebalance_timeout_ms: -1,
                ..join_beat("a")
            },
            42,
        ),
        (
            ConsumerHeartbeat {
                subscribed_topics: None,
                ..join_beat("a")
            },
            42,
        ),
        (
            ConsumerHeartbeat {
                owned: None,
                ..join_beat("a")
            },
            42,
        ),
        (
            ConsumerHeartbeat {
                owned: owns(&[1]),
                ..join_beat("a")
            },
            42,
        ),
        (
            ConsumerHeartbeat {
                server_assignor: Some("none".into()),
                ..join_beat("a")
            },
            112,
        ),
        (
            ConsumerHeartbeat {
                subscribed_regex: Some("t.*(".into()),
                ..join_beat("a")
            },
            128,
        ),
        (beat("a", -2), 42),
        (beat("a", -3), 42),
        (beat("", 1), 42),
    ];

    for (beat, error) in bad {
        assert_eq!(
            say(&mut world, beat.clone()),
            format!("error {error}"),
            "{beat:?}"
        );
    }

    assert_eq!(
        code(&world.call(GroupRequest::ConsumerDescribe { group: G.into() })),
        69,
        "no group was created"
    );
    assert_eq!(say(&mut world, join_beat("a")), "1 [0, 1, 2, 3]");
    assert_eq!(say(&mut world, beat("b", 1)), "error 25");
    assert_eq!(say(&mut world, beat("b", -1)), "error 25");
}

#[test]
fn coordinator_generates_the_member_id_for_v0_clients() {
    let mut world = world(1);
    let Ok(GroupResponse::ConsumerHeartbeat(answer)) =
        world.call(GroupRequest::ConsumerHeartbeat(join_beat("")))
    else {
        panic!("joined")
    };
    assert_eq!(answer.member_id, "00000000-0000-0000-0000-000000000005");
    assert_eq!(say(&mut world, beat(&answer.member_id, 1)), "1");
}

#[test]
fn full_consumer_group_rejects_new_members() {
    let mut world = World::new(GroupsConfig {
        members_max: 1,
        ..GroupsConfig::default()
    });
    world.topics(&[("t", 4, 1)]);
    assert_eq!(say(&mut world, join_beat("a")), "1 [0, 1, 2, 3]");
    assert_eq!(say(&mut world, join_beat("b")), "error 81");
    assert_eq!(say(&mut world, join_beat("a")), "1 [0, 1, 2, 3]");
}

#[test]
fn consumer_is_removed_after_its_session_timeout() {
    let mut world = world(4);
    pair(&mut world);
    world.pass(Duration::from_secs(30));
    assert_eq!(say(&mut world, beat("a", 2)), "2");
    world.pass(Duration::from_secs(16));
    assert_eq!(describe(&mut world).state, "Assigning");
    assert_eq!(say(&mut world, beat("b", 2)), "error 25");
    assert_eq!(say(&mut world, beat("a", 2)), "3 [0, 1, 2, 3]");
    world.pass(Duration::from_secs(50));
    assert_eq!(describe(&mut world).state, "Empty");
}

#[test]
fn static_member_keeps_its_partitions_after_a_temporary_leave() {
    let mut world = world(4);
    assert_eq!(
        say(&mut world, instance("i1", join_beat("a"))),
        "1 [0, 1, 2, 3]"
    );
    assert_eq!(say(&mut world, instance("i2", join_beat("b"))), "2 []");
    assert_eq!(say(&mut world, instance("i1", beat("a", 1))), "1 [0, 1]");
    assert_eq!(
        say(&mut world, instance("i1", owning("a", 1, &[0, 1]))),
        "2"
    );
    assert_eq!(say(&mut world, instance("i2", beat("b", 2))), "2 [2, 3]");
    assert_eq!(
        say(&mut world, instance("i2", join_beat("c"))),
        "error 111",
        "b has not left"
    );
    assert_eq!(say(&mut world, instance("i2", beat("c", 2))), "error 82");
    assert_eq!(say(&mut world, instance("i2", beat("c", -1))), "error 82");
    assert_eq!(say(&mut world, instance("i3", beat("b", -2))), "error 25");
    assert_eq!(say(&mut world, instance("i2", beat("b", -2))), "-2");
    assert_eq!(
        say(&mut world, instance("i1", beat("a", 2))),
        "2",
        "other members do not rebalance"
    );

    world.fail_over();
    assert_eq!(
        say(&mut world, instance("i2", join_beat("c"))),
        "2 [2, 3]",
        "it is back under another id"
    );
    assert_eq!(say(&mut world, instance("i2", beat("b", 2))), "error 82");
    assert_eq!(say(&mut world, instance("i2", beat("c", -2))), "-2");

    world.pass(Duration::from_secs(44));
    assert_eq!(say(&mut world, instance("i1", beat("a", 2))), "2");
    world.pass(Duration::from_secs(2));
    assert_eq!(
        say(&mut world, instance("i1", beat("a", 2))),
        "3 [0, 1, 2, 3]",
        "it stayed away too long"
    );
}

#[test]
fn changes_to_subscribed_topics_bump_the_epoch() {
    let mut world = world(1);
    assert_eq!(say(&mut world, join_beat("a")), "1 [0]");
    world.topics(&[("t", 2, 1), ("u", 9, 2)]);
    assert_eq!(say(&mut world, beat("a", 1)), "2 [0, 1]");

    world.topics(&[("t", 2, 1)]);
    assert_eq!(say(&mut world, beat("a", 2)), "2", "it did not read u");

    // A topic gains partitions during a failover, and the next leader notices.
    world.topics = Some(
        [(
            "t".into(),
            raftline_machines::machine::TopicSummary {
                partitions: 3,
                id: 1,
            },
        )]
        .into(),
    );

    world.fail_over();
    assert_eq!(say(&mut world, beat("a", 2)), "3 [0, 1, 2]");
    world.topics(&[]);
    assert_eq!(say(&mut world, beat("a", 3)), "3 []");
    assert_eq!(say(&mut world, owning("a", 3, &[])), "4");
}

#[test]
fn recreated_topic_has_no_committed_offsets() {
    let mut world = world(1);
    assert_eq!(say(&mut world, join_beat("a")), "1 [0]");
    world
        .call(GroupRequest::OffsetCommit(commit("a", 1, 0, 5)))
        .expect("committed");
    world.topics(&[("t", 1, 2)]);
    assert!(offsets(&mut world).is_empty());
    assert_eq!(describe(&mut world).group_epoch, 2);

    // The member commits once more before it learns that the topic was deleted.
    world.topics(&[]);
    let outcome = |answer: Answer| match answer {
        Ok(GroupResponse::Partitions(outcomes)) => outcomes[0].error.clone(),
        other => panic!("{other:?}"),
    };
    let late = outcome(world.call(GroupRequest::OffsetCommit(commit("a", 1, 0, 5))));
    assert_eq!(late, Some(GroupError::UnknownTopicOrPartition));

    world.topics(&[("t", 1, 3)]);
    assert!(offsets(&mut world).is_empty());
}

#[test]
fn range_assignor_is_used_if_most_members_request_it() {
    let mut world = World::without_delay();
    world.topics(&[("t", 3, 1)]);
    let range = |id: &str| ConsumerHeartbeat {
        server_assignor: Some("range".into()),
        ..join_beat(id)
    };
    assert_eq!(say(&mut world, range("a")), "1 [0, 1, 2]");
    assert_eq!(say(&mut world, range("b")), "2 []");
    assert_eq!(say(&mut world, beat("a", 1)), "1 [0, 1]");
    assert_eq!(describe(&mut world).assignor, "range");
}

#[test]
fn offset_requests_check_the_member_and_its_epoch() {
    let mut world = world(4);
    assert_eq!(say(&mut world, join_beat("a")), "1 [0, 1, 2, 3]");

    let from =
        |member_id: &str, epoch: i32| GroupRequest::OffsetCommit(commit(member_id, epoch, 0, 1));
    assert_eq!(code(&world.call(from("a", 1))), 0);
    assert_eq!(code(&world.call(from("a", 0))), 113);
    assert_eq!(code(&world.call(from("a", 2))), 113);
    assert_eq!(code(&world.call(from("b", 1))), 25);
    assert_eq!(code(&world.call(from("", -1))), 25);

    let fetch = |member_id: Option<&str>, member_epoch: i32| {
        let member_id = member_id.map(String::from);
        GroupRequest::OffsetFetch(OffsetFetch {
            group: G.into(),
            member_id,
            member_epoch,
            partitions: None,
            require_stable: false,
        })
    };
    assert_eq!(code(&world.call(fetch(Some("a"), 1))), 0);
    assert_eq!(code(&world.call(fetch(Some("a"), 2))), 113);
    assert_eq!(code(&world.call(fetch(Some("b"), 1))), 25);
    assert_eq!(code(&world.call(fetch(None, -1))), 0);

    let delete = OffsetDelete {
        group: G.into(),
        partitions: vec![at("t", 0), at("u", 0)],
    };
    let Ok(GroupResponse::Partitions(outcomes)) = world.call(GroupRequest::OffsetDelete(delete))
    else {
        panic!("outcomes")
    };

    assert_eq!(
        outcomes[0].error.as_ref().map(|error| error.code()),
        Some(86)
    );
    assert_eq!(
        outcomes[1].error,
        Some(GroupError::UnknownTopicOrPartition),
        "there is neither topic nor offset"
    );
    assert_eq!(
        code(&world.call(GroupRequest::DeleteGroup { group: G.into() })),
        68
    );
    assert_eq!(say(&mut world, beat("a", -1)), "-1");
    assert_eq!(code(&world.call(from("", -1))), 0, "the group is empty");
    assert_eq!(
        code(&world.call(GroupRequest::DeleteGroup { group: G.into() })),
        0
    );
    assert_eq!(
        code(&world.call(GroupRequest::ConsumerDescribe { group: G.into() })),
        69
    );

    world.fail_over();
    assert!(offsets(&mut world).is_empty());
}

#[test]
fn empty_group_can_change_protocol_and_keeps_its_offsets() {
    let mut world = world(4);
    let (first, second, _) = world.pair();
    assert_eq!(
        say(&mut world, join_beat("a")),
        "error 69",
        "it has classic members"
    );

    for member in [&first, &second] {
        world.call(leave(member)).expect("left");
    }

    world
        .call(GroupRequest::OffsetCommit(commit("", -1, 0, 5)))
        .expect("committed");
    assert_eq!(say(&mut world, join_beat("a")), "1 [0, 1, 2, 3]");
    assert_eq!(code(&world.call(GroupRequest::Join(join("")))), 23);
    assert_eq!(
        code(&world.call(GroupRequest::Describe { group: G.into() })),
        69
    );

    world.fail_over();
    assert_eq!(say(&mut world, beat("a", 1)), "1");
    assert_eq!(say(&mut world, beat("a", -1)), "-1");

    world.pair();
    assert_eq!(
        offsets(&mut world),
        ["t-0=5"],
        "offsets belong to the group whatever its type"
    );

    world.fail_over();
    assert_eq!(say(&mut world, join_beat("a")), "error 69");
}

#[test]
fn empty_consumer_group_expires_after_the_retention() {
    let mut world = world(4);
    assert_eq!(say(&mut world, join_beat("a")), "1 [0, 1, 2, 3]");
    world
        .call(GroupRequest::OffsetCommit(commit("a", 1, 0, 5)))
        .expect("committed");

    let day = Duration::from_secs(24 * 60 * 60);
    for _ in 0..(8 * 24 * 90) {
        world.pass(Duration::from_secs(40));
        assert_eq!(say(&mut world, beat("a", 1)), "1");
    }
    assert_eq!(say(&mut world, beat("a", -1)), "-1");

    world.pass(6 * day);
    assert_eq!(
        offsets(&mut world),
        ["t-0=5"],
        "retention starts when the last member leaves"
    );

    world.pass(2 * day);
    assert!(offsets(&mut world).is_empty());
    assert_eq!(world.groups.next_deadline(), None);
}

#[test]
fn a_large_group_assigns_once_for_a_crowd_of_new_members() {
    let mut world = world(200);
    for number in 0..200 {
        say(&mut world, join_beat(&format!("member-{number}")));
    }

    let crowded = describe(&mut world);
    assert_eq!(crowded.state, "Assigning");
    assert_eq!(
        usize::try_from(crowded.assignment_epoch),
        Ok(LARGE_GROUP_MEMBERS - 1)
    );

    // The last member is told to come back soon, and its heartbeat then assigns for all.
    let last = || beat("member-199", crowded.assignment_epoch);
    let Ok(GroupResponse::ConsumerHeartbeat(answer)) =
        world.call(GroupRequest::ConsumerHeartbeat(last()))
    else {
        panic!("the heartbeat failed")
    };
    assert_eq!(
        u128::try_from(answer.heartbeat_interval_ms),
        Ok(ASSIGNMENT_INTERVAL.as_millis())
    );

    world.pass(ASSIGNMENT_INTERVAL);
    say(&mut world, last());

    let assigned = describe(&mut world);
    assert_eq!(assigned.assignment_epoch, 200);
    assert!(
        assigned
            .members
            .iter()
            .all(|member| member.target["t"].len() == 1)
    );
}

#[test]
fn a_subscription_is_limited_by_its_size_once_all_brokers_can_load_it() {
    let subscribing = |count: usize, name_bytes: usize| ConsumerHeartbeat {
        subscribed_topics: Some(
            (0..count)
                .map(|number| format!("{number:0name_bytes$}"))
                .collect(),
        ),
        ..join_beat("a")
    };
    let world_at = |feature_level| {
        let image = Arc::new(MetadataImage {
            feature_level,
            ..MetadataImage::default()
        });
        let mut world = World::new(GroupsConfig {
            group_configs: Some(MetadataSource(Arc::new(move || Arc::clone(&image)))),
            ..GroupsConfig::default()
        });
        world.topics(&[("t", 1, 1)]);
        world
    };

    let mut world = world_at(LONG_SUBSCRIPTIONS_LEVEL - 1);
    assert_eq!(say(&mut world, subscribing(2001, 5)), "error 42");
    assert_eq!(say(&mut world, subscribing(2000, 5)), "1 []");

    let mut world = world_at(LONG_SUBSCRIPTIONS_LEVEL);
    assert_eq!(say(&mut world, subscribing(12_000, 249)), "error 42");
    assert_eq!(say(&mut world, subscribing(25_000, 20)), "1 []");

    world.fail_over();
    assert_eq!(
        describe(&mut world).members[0].subscribed_topics.len(),
        25_000
    );
}
