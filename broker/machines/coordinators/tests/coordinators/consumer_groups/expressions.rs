//! Tests subscriptions by regular expression in KIP-848 groups.

use crate::consumer_groups::consumer::{beat, describe, join_beat, owning};
use crate::consumer_groups::world::*;
use expect_test::expect;
use raftline_coordinators::consumer_groups::limits::{
    ASSIGNMENT_INTERVAL, EXPRESSION_BYTES_MAX, GroupsConfig, MATCHED_TOPICS_MAX,
};
use raftline_coordinators::consumer_groups::types::{
    Answer, ConsumerHeartbeat, GroupError, GroupRequest, GroupResponse, OffsetDelete, TopicFilter,
};
use std::sync::Arc;
use std::time::Duration;

const TOPICS: [(&str, i32, u128); 3] = [("orders", 2, 1), ("orders-v2", 1, 2), ("reorders", 1, 3)];

fn world() -> World {
    let mut world = World::without_delay();
    world.topics(&TOPICS);
    world
}

/// Builds the heartbeat with which a member joins with topic names and a regular expression.
fn joining(member_id: &str, names: &[&str], regex: &str) -> ConsumerHeartbeat {
    let names = names.iter().map(|name| (*name).to_owned()).collect();
    ConsumerHeartbeat {
        subscribed_topics: Some(names),
        subscribed_regex: Some(regex.into()),
        ..join_beat(member_id)
    }
}

fn changing(member_id: &str, epoch: i32, regex: &str) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        subscribed_regex: Some(regex.into()),
        ..beat(member_id, epoch)
    }
}

/// Formats a heartbeat response as its epoch and any assignment by topic, or as its error code.
fn short(answer: Answer) -> String {
    match answer {
        Ok(GroupResponse::ConsumerHeartbeat(answer)) => {
            let mut text = answer.member_epoch.to_string();
            if let Some(assignment) = answer.assignment {
                text += ":";
                for (topic, partitions) in assignment {
                    text += &format!(" {topic}{partitions:?}");
                }
            }
            text
        }
        Ok(other) => panic!("not a heartbeat's answer: {other:?}"),
        Err(error) => format!("error {}", error.code()),
    }
}

fn say(world: &mut World, beat: ConsumerHeartbeat) -> String {
    short(world.call(GroupRequest::ConsumerHeartbeat(beat)))
}

/// Builds a heartbeat that reports the member's whole current assignment as owned.
fn owning_all(world: &mut World, member_id: &str, epoch: i32) -> ConsumerHeartbeat {
    let found = describe(world)
        .members
        .into_iter()
        .find(|member| member.member_id == member_id);

    // The member has revoked the partitions that are not in its target.
    let owned = found.map(|mut member| {
        member.assignment.retain(|topic, partitions| {
            let target = member.target.get(topic);
            partitions.retain(|partition| target.is_some_and(|it| it.contains(partition)));
            !partitions.is_empty()
        });
        member.assignment
    });
    ConsumerHeartbeat {
        owned,
        ..beat(member_id, epoch)
    }
}

#[test]
fn matching_topics_are_assigned() {
    let mut world = world();
    assert_eq!(
        say(&mut world, joining("a", &[], "orders.*")),
        "1: orders{0, 1} orders-v2{0}"
    );

    let described = describe(&mut world);
    assert_eq!(
        described.members[0].subscribed_regex.as_deref(),
        Some("orders.*")
    );
    assert!(
        described.members[0].subscribed_topics.is_empty(),
        "matched topics are not listed as subscribed by name"
    );
    assert_eq!(
        say(&mut world, beat("a", 1)),
        "1",
        "omitted fields are unchanged"
    );

    world.fail_over();
    assert_eq!(
        say(&mut world, beat("a", 1)),
        "1",
        "a failover changes nothing"
    );
    assert_eq!(
        describe(&mut world).members[0].subscribed_regex.as_deref(),
        Some("orders.*")
    );
    assert_eq!(
        say(&mut world, joining("b", &[], "orders.*")),
        "2:",
        "a still owns all partitions"
    );
    assert_eq!(say(&mut world, beat("a", 1)), "1: orders{0, 1}");

    let released = owning_all(&mut world, "a", 1);
    assert_eq!(say(&mut world, released), "2");
    assert_eq!(say(&mut world, beat("b", 2)), "2: orders-v2{0}");
}

#[test]
fn expression_can_be_changed_and_removed() {
    let mut world = world();
    assert_eq!(
        say(&mut world, joining("a", &[], "reorders")),
        "1: reorders{0}"
    );
    assert_eq!(
        say(&mut world, changing("a", 1, "(?:re)?orders")),
        "2: orders{0, 1} reorders{0}"
    );
    assert_eq!(
        say(&mut world, changing("a", 2, "(?:re)?orders")),
        "2",
        "the same again"
    );

    let named = ConsumerHeartbeat {
        subscribed_topics: Some(vec!["orders-v2".into()]),
        ..beat("a", 2)
    };
    assert_eq!(
        say(&mut world, named),
        "3: orders{0, 1} orders-v2{0} reorders{0}",
        "both count"
    );
    assert_eq!(
        say(&mut world, changing("a", 3, "")),
        "3: orders-v2{0}",
        "an empty expression removes the subscription"
    );
    assert_eq!(describe(&mut world).members[0].subscribed_regex, None);

    let released = owning_all(&mut world, "a", 3);
    assert_eq!(say(&mut world, released), "4");
}

#[test]
fn member_can_join_with_only_an_expression() {
    let mut world = world();
    let only = ConsumerHeartbeat {
        subscribed_topics: None,
        subscribed_regex: Some("re.*".into()),
        ..join_beat("a")
    };
    assert_eq!(say(&mut world, only), "1: reorders{0}");

    let neither = ConsumerHeartbeat {
        subscribed_topics: None,
        ..join_beat("b")
    };
    assert_eq!(say(&mut world, neither), "error 42");

    let nothing = ConsumerHeartbeat {
        subscribed_topics: None,
        subscribed_regex: Some("".into()),
        ..join_beat("b")
    };
    assert_eq!(
        say(&mut world, nothing),
        "2:",
        "it is a member and reads nothing"
    );
}

/// Kafka also assigns topics subscribed by name first, and its clients may depend on that order.
#[test]
fn named_topics_are_assigned_before_those_of_a_new_expression() {
    let mut world = world();
    assert_eq!(
        say(&mut world, joining("a", &["reorders"], "orders.*")),
        "1: reorders{0}"
    );
    assert_eq!(
        say(&mut world, beat("a", 1)),
        "2: orders{0, 1} orders-v2{0} reorders{0}"
    );
    assert_eq!(say(&mut world, beat("a", 2)), "2");

    // An expression that the group already uses takes effect immediately.
    assert_eq!(
        say(&mut world, joining("b", &["reorders"], "orders.*")),
        "3:",
        "a still owns all partitions"
    );
    assert_eq!(say(&mut world, beat("a", 2)), "2: orders{0, 1}");
}

/// The old leader stored the regular expression, but crashed before the expression took effect.
#[test]
fn pending_expression_takes_effect_after_failover() {
    let mut world = World::without_delay();
    world.topics(&[("t", 1, 1), ("u", 3, 2)]);
    let named = |member_id: &str, name: &str| joining(member_id, &[name], "");
    assert_eq!(say(&mut world, named("a", "t")), "1: t{0}");
    assert_eq!(say(&mut world, named("b", "u")), "2: u{0, 1, 2}");
    assert_eq!(say(&mut world, beat("a", 1)), "2");

    // The group's set of topics is unchanged, but `a` must still get a share of `u`.
    assert_eq!(say(&mut world, changing("a", 2, "t|u")), "3");
    world.fail_over();
    assert_eq!(say(&mut world, beat("b", 2)), "2: u{0, 1}");

    let released = owning_all(&mut world, "b", 2);
    assert_eq!(say(&mut world, released), "4");
    assert_eq!(say(&mut world, beat("a", 3)), "4: t{0} u{2}");
}

#[test]
fn expression_is_rematched_when_topics_change() {
    let mut world = world();
    assert_eq!(
        say(&mut world, joining("a", &[], "orders.*")),
        "1: orders{0, 1} orders-v2{0}"
    );

    world.topics(&[TOPICS[0], TOPICS[1], TOPICS[2], ("other", 1, 4)]);
    assert_eq!(
        say(&mut world, beat("a", 1)),
        "1",
        "a topic that does not match is ignored"
    );

    world.topics(&[TOPICS[0], TOPICS[1], TOPICS[2], ("orders-v3", 1, 5)]);
    assert_eq!(
        say(&mut world, beat("a", 1)),
        "2: orders{0, 1} orders-v2{0} orders-v3{0}"
    );

    world.topics(&[TOPICS[0], ("orders-v3", 1, 5)]);
    assert_eq!(
        say(&mut world, beat("a", 2)),
        "2: orders{0, 1} orders-v3{0}"
    );

    let released = owning_all(&mut world, "a", 2);
    assert_eq!(say(&mut world, released), "3");

    // A topic is created during a failover, and the next leader notices.
    let grown = [("orders", 1), ("orders-v4", 6)];
    let image = |id| raftline_machines::machine::TopicSummary { partitions: 1, id };
    world.topics = Some(
        grown
            .into_iter()
            .map(|(name, id)| (name.into(), image(id)))
            .collect(),
    );

    world.fail_over();
    assert_eq!(say(&mut world, beat("a", 3)), "3: orders{0}");

    let released = owning_all(&mut world, "a", 3);
    assert_eq!(say(&mut world, released), "4: orders{0} orders-v4{0}");
}

/// Creating many topics causes two rebalances, not one per topic.
#[test]
fn burst_of_new_topics_causes_two_rebalances() {
    let mut world = world();
    let late = [
        ("orders-v3", 1, 5),
        ("orders-v4", 1, 6),
        ("orders-v5", 1, 7),
    ];

    let mut topics = TOPICS.to_vec();
    assert_eq!(
        say(&mut world, joining("a", &[], "orders-v.*")),
        "1: orders-v2{0}"
    );

    for topic in &late[..2] {
        topics.push(*topic);
        world.topics(&topics);
        assert_eq!(describe(&mut world).group_epoch, 2);
    }

    assert_eq!(
        say(&mut world, beat("a", 1)),
        "2: orders-v2{0} orders-v3{0} orders-v4{0}",
        "the target includes all existing topics"
    );

    topics.push(late[2]);
    world.topics(&topics);
    world.pass(Duration::from_millis(9_999));
    assert_eq!(say(&mut world, beat("a", 2)), "2");

    world.pass(Duration::from_millis(1));
    let all = "orders-v2{0} orders-v3{0} orders-v4{0} orders-v5{0}";
    assert_eq!(
        say(&mut world, beat("a", 2)),
        format!("3: {all}"),
        "two heartbeat intervals later"
    );

    // A deletion takes effect immediately, together with any new topics.
    topics.retain(|(name, ..)| *name != "orders-v3");
    topics.push(("orders-v6", 1, 8));
    world.topics(&topics);
    assert_eq!(
        say(&mut world, beat("a", 3)),
        "3: orders-v2{0} orders-v4{0} orders-v5{0}"
    );

    let released = owning_all(&mut world, "a", 3);
    assert_eq!(
        say(&mut world, released),
        "4: orders-v2{0} orders-v4{0} orders-v5{0} orders-v6{0}"
    );

    // The group becomes empty during the cooldown, so the new topic does not bump its epoch.
    topics.push(("orders-v7", 1, 9));
    world.topics(&topics);
    assert_eq!(say(&mut world, beat("a", -1)), "-1");

    let epoch = describe(&mut world).group_epoch;
    world.pass(Duration::from_secs(100));
    assert_eq!(describe(&mut world).group_epoch, epoch);
}

#[test]
fn restarted_static_member_keeps_its_expression() {
    let mut world = world();
    let fixed = |beat: ConsumerHeartbeat| ConsumerHeartbeat {
        instance_id: Some("i".into()),
        ..beat
    };
    assert_eq!(
        say(&mut world, fixed(joining("a", &[], "re.*"))),
        "1: reorders{0}"
    );
    assert_eq!(say(&mut world, fixed(beat("a", -2))), "-2");

    let back = ConsumerHeartbeat {
        subscribed_topics: Some(Vec::new()),
        ..join_beat("b")
    };
    assert_eq!(
        say(&mut world, fixed(back)),
        "1: reorders{0}",
        "the expression is inherited"
    );
    assert_eq!(
        describe(&mut world).members[0].subscribed_regex.as_deref(),
        Some("re.*")
    );
}

/// As in Kafka, only permissions can hide an internal topic from a member.
#[test]
fn internal_topics_are_matched_like_others() {
    let mut world = World::without_delay();
    world.topics(&[("__consumer_offsets", 1, 1), ("t", 1, 2)]);
    assert_eq!(
        say(&mut world, joining("a", &[], ".*")),
        "1: __consumer_offsets{0} t{0}"
    );
    assert_eq!(say(&mut world, joining("b", &[], "[^_].*")), "2:");
}

#[test]
fn invalid_expressions_are_rejected_with_a_reason() {
    let mut world = world();
    let reason = |world: &mut World, regex: &str| match world.call(GroupRequest::ConsumerHeartbeat(
        joining("a", &["orders"], regex),
    )) {
        Err(error @ GroupError::InvalidRegularExpression { .. }) => {
            assert_eq!(error.code(), 128);
            error.message().to_owned()
        }
        other => panic!("not refused: {other:?}"),
    };
    expect!["the regular expression `^.*[0` is not valid: unclosed character class"]
        .assert_eq(&reason(&mut world, "^.*[0"));
    expect!["the regular expression `(a{1000}){1000}` is not valid: the expression is too complex: compiling it would exceed 1048576 bytes. Use smaller repetition counts or fewer alternatives"].assert_eq(&reason(&mut world, "(a{1000}){1000}"));

    let long = "x".repeat(EXPRESSION_BYTES_MAX + 1);
    expect!["the regular expression `xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx` is not valid: the expression is 2049 bytes long, and the limit is 2048"].assert_eq(&reason(&mut world, &long));
    assert!(
        reason(&mut world, &long).len() < 400,
        "the quoted expression is truncated"
    );
    assert_eq!(
        code(&world.call(GroupRequest::ConsumerDescribe { group: G.into() })),
        69,
        "no group was created"
    );
    assert_eq!(say(&mut world, joining("a", &[], "re.*")), "1: reorders{0}");
    assert_eq!(say(&mut world, changing("a", 1, "re(")), "error 128");
    assert_eq!(
        describe(&mut world).members[0].subscribed_regex.as_deref(),
        Some("re.*"),
        "it stays as it was"
    );
    assert_eq!(say(&mut world, owning("a", 1, &[])), "1");
}

#[test]
fn offsets_of_matched_topics_cannot_be_deleted() {
    let mut world = world();
    assert_eq!(say(&mut world, joining("a", &[], "re.*")), "1: reorders{0}");

    let delete = OffsetDelete {
        group: G.into(),
        partitions: vec![at("reorders", 0), at("orders", 0)],
    };
    let Ok(GroupResponse::Partitions(outcomes)) = world.call(GroupRequest::OffsetDelete(delete))
    else {
        panic!("outcomes")
    };

    let codes: Vec<_> = outcomes
        .iter()
        .map(|outcome| outcome.error.as_ref().map(GroupError::code))
        .collect();
    assert_eq!(codes, [Some(86), None]);
}

#[test]
fn an_expression_is_refused_once_it_matches_too_many_topics() {
    let mut world = World::without_delay();
    let names: Vec<String> = (0..MATCHED_TOPICS_MAX + 2)
        .map(|number| format!("t{number:05}"))
        .collect();
    let topics: Vec<(&str, i32, u128)> = names.iter().map(|name| (name.as_str(), 1, 1)).collect();
    world.topics(&topics[..MATCHED_TOPICS_MAX]);

    let answer = world.call(GroupRequest::ConsumerHeartbeat(joining("a", &[], "t.*")));
    let Ok(GroupResponse::ConsumerHeartbeat(answer)) = answer else {
        panic!("joined")
    };

    let assigned = answer.assignment.expect("told");
    assert_eq!(assigned.len(), MATCHED_TOPICS_MAX);

    world.fail_over();
    let owning = ConsumerHeartbeat {
        owned: Some(assigned),
        ..beat("a", 1)
    };
    assert_eq!(
        say(&mut world, owning),
        "1",
        "the assignment survives a failover"
    );

    world.topics(&topics);
    for refused in [beat("a", 1), joining("b", &[], "t.*")] {
        let answer = world.call(GroupRequest::ConsumerHeartbeat(refused));
        assert!(
            matches!(answer, Err(GroupError::InvalidRegularExpression { .. })),
            "{answer:?}"
        );
    }
}

/// Unused expressions are evicted when the cache is full.
#[test]
fn memory_for_expressions_is_limited() {
    let mut world = world();
    let large = |number: usize| format!("{number}|.*[acegikmoqsuwy].{{9}}");
    let mut members = 0;
    loop {
        match say(
            &mut world,
            joining(&format!("m{members}"), &[], &large(members)),
        )
        .as_str()
        {
            "error 81" => break,
            told => assert!(told.starts_with(&format!("{}:", members + 1)), "{told}"),
        }

        members += 1;
        world.pass(ASSIGNMENT_INTERVAL);
    }

    assert!((10..1_000).contains(&members), "{members}");
    assert_eq!(
        say(&mut world, joining("n", &[], &large(0))),
        format!("{}:", members + 1),
        "a cached expression is accepted"
    );
    assert_eq!(say(&mut world, beat("m0", -1)), "-1");
    assert_eq!(
        say(&mut world, joining("o", &[], &large(members))),
        "error 81",
        "n still uses the expression"
    );
    assert_eq!(say(&mut world, beat("n", -1)), "-1");

    let told = say(&mut world, joining("o", &[], &large(members)));
    assert!(
        told.contains(':'),
        "{told}: the unused expression was evicted"
    );

    world.fail_over();
    assert!(
        describe(&mut world).members.len() > members - 2,
        "admitted members survive a failover"
    );
}

/// Adds permissions to the heartbeat that let its member see only `topics`.
fn seeing(version: u64, topics: &'static [&str], beat: ConsumerHeartbeat) -> ConsumerHeartbeat {
    let allows = Arc::new(move |topic: &str| topics.contains(&topic));
    let topic_filter = Some(TopicFilter {
        principal: "User:ann".into(),
        address: None,
        version,
        allows,
    });

    ConsumerHeartbeat {
        topic_filter,
        ..beat
    }
}

fn world_with_acls() -> World {
    let mut world = World::new(GroupsConfig {
        filters_topics: true,
        ..GroupsConfig::default()
    });
    world.topics(&TOPICS);
    world
}

#[test]
fn hidden_topics_do_not_count_towards_the_limit_of_matches() {
    let mut world = world_with_acls();
    let hidden: Vec<String> = (0..MATCHED_TOPICS_MAX)
        .map(|number| format!("a{number}"))
        .collect();
    let mut topics = TOPICS.to_vec();
    topics.extend(hidden.iter().map(|name| (name.as_str(), 1, 9)));
    world.topics(&topics);

    let joins = seeing(1, &["orders"], joining("a", &[], ".*"));
    assert_eq!(say(&mut world, joins), "1: orders{0, 1}");
}

#[test]
fn an_expression_follows_the_members_permissions() {
    let mut world = world_with_acls();
    assert_eq!(
        say(
            &mut world,
            seeing(1, &["orders"], joining("a", &[], "orders.*"))
        ),
        "1: orders{0, 1}"
    );
    assert_eq!(
        say(&mut world, seeing(2, &["orders", "reorders"], beat("a", 1))),
        "1",
        "an unrelated grant"
    );

    world.fail_over();
    assert_eq!(
        say(&mut world, seeing(3, &["orders"], beat("a", 1))),
        "1",
        "a failover causes no rebalance"
    );

    let granted = seeing(4, &["orders", "orders-v2"], beat("a", 1));
    assert_eq!(say(&mut world, granted), "2: orders{0, 1} orders-v2{0}");
    assert_eq!(
        say(&mut world, seeing(5, &["orders-v2"], beat("a", 2))),
        "2: orders-v2{0}"
    );
}

#[test]
fn a_topic_is_assigned_only_to_members_that_may_describe_it() {
    let mut world = world_with_acls();
    assert_eq!(
        say(
            &mut world,
            seeing(1, &["orders-v2"], joining("a", &[], "orders.*"))
        ),
        "1: orders-v2{0}"
    );
    assert_eq!(
        say(
            &mut world,
            seeing(2, &["orders"], joining("b", &[], "orders.*"))
        ),
        "2: orders{0, 1}"
    );
}
