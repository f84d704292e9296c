//! Tests the offsets that a cluster link copies.

use crate::consumer_groups::world::*;
use raftline_coordinators::consumer_groups::limits::{GroupsConfig, MetadataSource};
use raftline_coordinators::consumer_groups::types::{GroupError, GroupRequest, OffsetCopy};
use raftline_proto::ids::TopicId;
use raftline_proto::links::{CopyPhase, Cutover, TopicLink};
use raftline_shard::image::{MetadataImage, TopicImage};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Returns a coordinator whose topic `t` is linked, and that topic's phase.
fn linked_world() -> (World, Arc<Mutex<CopyPhase>>) {
    let phase = Arc::new(Mutex::new(CopyPhase::Copying));
    let shared = Arc::clone(&phase);
    let metadata = move || {
        let mut topic = TopicImage::new(TopicId(1), "t".into(), Vec::new(), BTreeMap::new());
        topic.link = Some(Arc::new(TopicLink {
            phase: *shared.lock().unwrap(),
            ..TopicLink::default()
        }));

        let mut image = MetadataImage::default();
        image.topics.insert(Arc::new(topic));
        Arc::new(image)
    };

    let config = GroupsConfig {
        initial_rebalance_delay: Duration::ZERO,
        group_configs: Some(MetadataSource(Arc::new(metadata))),
        ..GroupsConfig::default()
    };
    (World::new(config), phase)
}

fn copy(previous: i64, offset: i64) -> GroupRequest {
    let new = commit("", -1, 0, offset).offsets.remove(0);
    GroupRequest::OffsetCopy(OffsetCopy {
        group: G.into(),
        offsets: vec![(new, previous)],
    })
}

#[test]
fn a_late_copy_replaces_no_newer_offset() {
    let (mut world, _) = linked_world();
    world.commits = false;
    world.ask(copy(-1, 9));
    let late = world.ask(copy(-1, 5));
    world.commit_all();
    assert_eq!(world.take(late), Some(Err(GroupError::RebalanceInProgress)));

    world.commits = true;
    world.fail_over();
    assert_eq!(
        world.call(copy(-1, 5)),
        Err(GroupError::RebalanceInProgress)
    );
    assert_eq!(offsets(&mut world), ["t-0=9"]);

    world
        .call(copy(9, 2))
        .expect("a reset on the source is copied");
    assert_eq!(offsets(&mut world), ["t-0=2"]);
}

#[test]
fn a_copy_is_refused_once_the_cutover_has_begun() {
    let (mut world, phase) = linked_world();
    *phase.lock().unwrap() = CopyPhase::Ending(Cutover::Failover);

    assert_eq!(
        world.call(copy(-1, 5)),
        Err(GroupError::RebalanceInProgress)
    );
}

#[test]
fn a_copy_is_refused_while_the_group_has_members() {
    let (mut world, _) = linked_world();
    world.pair();

    assert_eq!(world.call(copy(-1, 5)), Err(GroupError::UnknownMemberId));
}

#[test]
fn a_copied_offset_expires_only_days_after_the_cutover() {
    let (mut world, phase) = linked_world();
    world.call(copy(-1, 5)).expect("copied");
    world.pass(20 * DAY);

    *phase.lock().unwrap() = CopyPhase::Ended(Cutover::Failover);
    world.pass(5 * DAY);
    assert_eq!(offsets(&mut world), ["t-0=5"]);

    world.pass(3 * DAY);
    assert!(offsets(&mut world).is_empty());
}
