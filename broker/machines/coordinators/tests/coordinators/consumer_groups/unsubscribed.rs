//! Tests the expiry of the offsets of topics that a group with members does not subscribe to.

use crate::consumer_groups::consumer::{describe, join_beat, say};
use crate::consumer_groups::transactional::{end, send};
use crate::consumer_groups::world::*;
use raftline_coordinators::consumer_groups::Groups;
use raftline_coordinators::consumer_groups::limits::{
    EXPIRED_RECORDS_MAX, GroupsConfig, MetadataSource, OFFSET_RETENTION_LEVEL,
};
use raftline_coordinators::consumer_groups::types::{
    ConsumerHeartbeat, GroupRequest, JoinGroup, OffsetCommit, TopicFilter,
};
use raftline_machines::machine::{Machine, State};
use raftline_proto::batch::{BatchView, Builder, Codec, Header};
use raftline_proto::ids::TopicId;
use raftline_proto::links::{CopyPhase, TopicLink};
use raftline_proto::transactions::Outcome;
use raftline_shard::image::{MetadataImage, TopicImage};
use raftline_shard::limits::FEATURE_LEVEL_MIN;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const BOTH: [&str; 2] = ["t-0=5", "u-0=5"];
const ONLY_T: [&str; 1] = ["t-0=5"];

fn minutes(count: u64) -> Duration {
    Duration::from_secs(60 * count)
}

/// Returns a coordinator whose group has offsets for `t` and `u`, and its metadata. Offsets are kept for an hour and
/// checked every minute. Sessions outlast every test.
fn world_with_offsets() -> (World, Arc<Mutex<MetadataImage>>) {
    let image = Arc::new(Mutex::new(MetadataImage {
        feature_level: FEATURE_LEVEL_MIN,
        ..MetadataImage::default()
    }));
    let shared = Arc::clone(&image);
    let metadata = move || Arc::new(shared.lock().unwrap().clone());

    let mut world = World::new(GroupsConfig {
        initial_rebalance_delay: Duration::ZERO,
        offsets_retention: minutes(60),
        offsets_check_interval: minutes(1),
        session_timeout_max: minutes(1_000),
        consumer_session_timeout: minutes(1_000),
        group_configs: Some(MetadataSource(Arc::new(metadata))),
        ..GroupsConfig::default()
    });
    world.topics(&[("t", 2, 1), ("u", 2_500, 2)]);

    for request in [commit("", -1, 0, 5), commit_u("", -1, 0, 5)] {
        world
            .call(GroupRequest::OffsetCommit(request))
            .expect("committed");
    }
    (world, image)
}

fn commit_u(member_id: &str, generation: i32, partition: i32, offset: i64) -> OffsetCommit {
    let mut request = commit(member_id, generation, partition, offset);
    request.offsets[0].topic_partition.topic = "u".into();
    request
}

fn classic_join(member_id: &str, topics: &[&str]) -> JoinGroup {
    JoinGroup {
        session_timeout_ms: 60_000_000,
        rebalance_timeout_ms: 60_000_000,
        protocols: vec![protocol("range", topics)],
        ..join(member_id)
    }
}

/// Takes the only member of a classic group through a whole rebalance.
fn rebalance(world: &mut World, request: JoinGroup) {
    let member = request.member_id.clone();
    let answer = world.call(GroupRequest::Join(request));
    let generation = joined(Some(answer)).generation;
    world
        .call(GroupRequest::Sync(sync(&member, generation, &[])))
        .expect("synced");
}

/// Checks that the offset of `u` stays for one retention period from now, and no longer.
fn assert_u_expires_after_an_hour(world: &mut World) {
    world.pass(minutes(59));
    assert_eq!(offsets(world), BOTH);
    world.pass(minutes(3));
    assert_eq!(offsets(world), ONLY_T);
}

#[test]
fn a_classic_group_loses_the_offsets_of_a_topic_that_it_left() {
    let (mut world, _) = world_with_offsets();
    let member = world.id();
    rebalance(&mut world, classic_join(&member, &["t", "u"]));
    world.pass(minutes(120));

    rebalance(&mut world, classic_join(&member, &["t"]));
    assert_u_expires_after_an_hour(&mut world);
}

#[test]
fn a_consumer_group_loses_the_offsets_of_a_topic_outside_its_subscription() {
    let (mut world, _) = world_with_offsets();
    say(&mut world, join_beat("a"));
    assert_u_expires_after_an_hour(&mut world);
}

#[test]
fn a_regular_expression_keeps_the_offsets_of_its_topics_even_without_permission() {
    let (mut world, _) = world_with_offsets();
    let filter = TopicFilter {
        principal: "User:alice".into(),
        address: None,
        version: 1,
        allows: Arc::new(|_: &str| false),
    };
    let beat = ConsumerHeartbeat {
        subscribed_topics: Some(Vec::new()),
        subscribed_regex: Some("t.*".into()),
        topic_filter: Some(filter),
        ..join_beat("a")
    };

    say(&mut world, beat);
    assert_eq!(describe(&mut world).state, "Stable");
    assert_u_expires_after_an_hour(&mut world);
}

#[test]
fn restarts_and_rebalances_do_not_postpone_the_expiry() {
    let (mut world, _) = world_with_offsets();
    let member = world.id();
    for _ in 0..5 {
        rebalance(&mut world, classic_join(&member, &["t"]));
        world.pass(minutes(11));
        world.fail_over();
    }
    assert_eq!(offsets(&mut world), BOTH);

    world.pass(minutes(11));
    assert_eq!(offsets(&mut world), ONLY_T);
}

#[test]
fn the_mark_and_the_expiry_time_are_loaded_from_the_record_headers() {
    let (mut world, image) = world_with_offsets();
    image.lock().unwrap().feature_level = OFFSET_RETENTION_LEVEL;
    let request = OffsetCommit {
        retention_ms: Some(1_000_000),
        ..commit("", -1, 0, 5)
    };
    world
        .call(GroupRequest::OffsetCommit(request))
        .expect("committed");

    say(&mut world, join_beat("a"));
    world.pass(minutes(2));
    let mark = world.groups.encode(world.log.last().unwrap());
    assert_eq!(mark.headers.len(), 1);

    let mut builder = Builder::new(Codec::None);
    for record in &world.log {
        let encoded = world.groups.encode(record);
        let headers: Vec<Header<'_>> = encoded
            .headers
            .iter()
            .map(|(name, value)| Header {
                name: name.as_bytes(),
                value: Some(value.as_slice()),
            })
            .collect();
        let key = Some(encoded.key.as_slice());
        builder
            .push(world.now.wall, key, encoded.value.as_deref(), &headers)
            .unwrap();
    }

    let batch = BatchView::open(&builder.build()).unwrap();
    let mut loaded = Groups::new(world.config.clone());
    for record in batch.records() {
        State::load(&mut loaded, &record.unwrap()).unwrap();
    }
    assert!(loaded.same_state(&world.groups));
}

#[test]
fn subscribing_again_restarts_the_retention() {
    let (mut world, _) = world_with_offsets();
    let member = world.id();
    rebalance(&mut world, classic_join(&member, &["t"]));
    world.pass(minutes(50));
    rebalance(&mut world, classic_join(&member, &["t", "u"]));
    world.pass(minutes(2));

    rebalance(&mut world, classic_join(&member, &["t"]));
    assert_u_expires_after_an_hour(&mut world);
}

#[test]
fn nothing_expires_during_a_rebalance() {
    let (mut classic, _) = world_with_offsets();
    let member = classic.id();
    rebalance(&mut classic, classic_join(&member, &["t"]));
    classic.pass(minutes(30));
    classic.ask(GroupRequest::Join(classic_join(&member, &["t"])));
    classic.pass(minutes(120));
    assert_eq!(offsets(&mut classic), BOTH);

    let (mut consumer, _) = world_with_offsets();
    say(&mut consumer, join_beat("a"));
    consumer.pass(minutes(30));
    say(&mut consumer, join_beat("b"));
    consumer.pass(minutes(120));
    assert_eq!(offsets(&mut consumer), BOTH);
}

#[test]
fn nothing_expires_if_the_subscription_is_unknown() {
    for (protocol_type, metadata) in [("connect", subscription(&["t"])), ("consumer", vec![0])] {
        let (mut world, _) = world_with_offsets();
        let member = world.id();
        let mut request = classic_join(&member, &[]);
        request.protocol_type = protocol_type.into();
        request.protocols[0].metadata = metadata;

        rebalance(&mut world, request);
        world.pass(minutes(180));
        assert_eq!(offsets(&mut world), BOTH, "{protocol_type}");
    }
}

#[test]
fn an_open_transaction_delays_the_expiry() {
    let (mut world, _) = world_with_offsets();
    say(&mut world, join_beat("a"));
    world.pass(minutes(30));
    assert_eq!(send(&mut world, (7, 1), commit_u("", -1, 0, 9)), 0);
    world.pass(minutes(120));
    assert_eq!(offsets(&mut world), BOTH);

    end(&mut world, (7, 1), Outcome::Abort);
    world.pass(minutes(2));
    assert_eq!(offsets(&mut world), ONLY_T);
}

#[test]
fn a_commit_in_progress_is_not_overwritten() {
    let (mut world, _) = world_with_offsets();
    say(&mut world, join_beat("a"));
    world.commits = false;
    world.ask(GroupRequest::OffsetCommit(commit_u("a", 1, 0, 9)));
    world.pass(minutes(2));

    world.commit_all();
    assert_eq!(offsets(&mut world), ["t-0=5", "u-0=9"]);
}

#[test]
fn the_offsets_of_a_linked_topic_stay() {
    let (mut world, image) = world_with_offsets();
    let mut topic = TopicImage::new(TopicId(2), "u".into(), Vec::new(), BTreeMap::new());
    topic.link = Some(Arc::new(TopicLink {
        phase: CopyPhase::Copying,
        ..TopicLink::default()
    }));
    image.lock().unwrap().topics.insert(Arc::new(topic));

    say(&mut world, join_beat("a"));
    world.pass(minutes(180));
    assert_eq!(offsets(&mut world), BOTH);
}

#[test]
fn many_unsubscribed_offsets_take_several_passes() {
    let (mut world, _) = world_with_offsets();
    let mut request = commit_u("", -1, 0, 5);
    for partition in 1..2_500 {
        request
            .offsets
            .extend(commit_u("", -1, partition, 5).offsets);
    }
    world
        .call(GroupRequest::OffsetCommit(request))
        .expect("committed");
    say(&mut world, join_beat("a"));

    let written = world.log.len();
    world.pass(minutes(1));
    assert_eq!(world.log.len() - written, EXPIRED_RECORDS_MAX);

    world.pass(minutes(63));
    assert_eq!(offsets(&mut world), ONLY_T);
}

#[test]
fn offsets_age_from_the_clusters_restore() {
    let (mut world, image) = world_with_offsets();
    world.pass(minutes(59));
    Arc::make_mut(&mut image.lock().unwrap().backups).restored_at = Some(world.now.wall);

    world.pass(minutes(59));
    assert_eq!(offsets(&mut world), BOTH);
    world.pass(minutes(3));
    assert_eq!(offsets(&mut world), [""; 0]);
}

#[test]
fn a_commits_own_retention_time_replaces_the_brokers() {
    for (level, retention, kept) in [(18, 180, 180), (18, 10, 10), (17, 180, 60)] {
        let (mut world, image) = world_with_offsets();
        image.lock().unwrap().feature_level = level;

        let request = OffsetCommit {
            retention_ms: Some(retention * 60_000),
            ..commit_u("", -1, 0, 5)
        };
        world
            .call(GroupRequest::OffsetCommit(request))
            .expect("committed");
        let has_u = |world: &mut World| offsets(world).contains(&"u-0=5".to_owned());

        world.pass(minutes(kept - 1));
        world.fail_over();
        assert!(has_u(&mut world), "level {level}, {retention} minutes");
        world.pass(minutes(3));
        assert!(!has_u(&mut world), "level {level}, {retention} minutes");
    }
}
