//! Tests committed offsets whose partitions are set back, deleted or recreated.

use crate::consumer_groups::consumer::{beat, join_beat, say, world};
use crate::consumer_groups::world::*;
use crate::metadata::Metadata;
use raftline_coordinators::consumer_groups::types::{GroupError, GroupRequest};
use raftline_machines::machine::Machine;
use raftline_proto::limits::SETBACKS_MAX;
use raftline_proto::metadata::MetadataRecord;
use raftline_shard::old_formats::SETBACKS_LEVEL;
use std::time::Duration;

impl World {
    fn at_offset(offset: i64) -> (Self, Metadata) {
        let metadata = Metadata::with_topic("t", 1);
        let mut world = world(1);
        world.follow(&metadata);
        world.store(offset);
        (world, metadata)
    }

    fn follow(&mut self, metadata: &Metadata) {
        let mut outputs = Vec::new();
        self.history = metadata.history();
        self.groups
            .history_changed(self.now, &self.history, &mut outputs);
        self.perform(outputs);
    }

    /// Elects a leader that knows `metadata`, but has seen none of its changes happen.
    fn fail_over_to(&mut self, metadata: &Metadata) {
        self.history = metadata.history();
        self.fail_over();
    }

    fn store(&mut self, offset: i64) {
        self.store_in_epoch(offset, -1);
    }

    fn store_in_epoch(&mut self, offset: i64, leader_epoch: i32) {
        let mut request = commit("", -1, 0, offset);
        request.offsets[0].leader_epoch = leader_epoch;
        self.call(GroupRequest::OffsetCommit(request)).unwrap();
    }
}

#[test]
fn an_offset_moves_back_once_even_while_the_log_rejects_appends() {
    let (mut world, mut metadata) = World::at_offset(20);
    metadata.set_back(1, 10);
    world.refuses = true;
    world.follow(&metadata);
    assert_eq!(offsets(&mut world), ["t-0=10"]);

    world.refuses = false;
    world.pass(Duration::from_secs(30));
    assert_eq!(world.log.len(), 2, "the correction is stored");

    world.store(25);
    world.fail_over();
    assert_eq!(offsets(&mut world), ["t-0=25"]);

    metadata.set_back(1, 30);
    world.follow(&metadata);
    assert_eq!(offsets(&mut world), ["t-0=25"]);
}

#[test]
fn an_offset_that_missed_many_setbacks_moves_to_the_lowest() {
    let (mut world, mut metadata) = World::at_offset(500);
    metadata.set_back(1, 400);
    for step in 0..3 * SETBACKS_MAX as u64 {
        metadata.set_back(1, 10 + step);
    }

    world.fail_over_to(&metadata);
    assert_eq!(offsets(&mut world), ["t-0=10"]);
}

#[test]
fn members_must_join_again_after_a_setback() {
    let (mut world, mut metadata) = World::at_offset(5);
    let (member, _, generation) = world.pair();
    metadata.set_back(1, 10);
    world.follow(&metadata);

    let late = GroupRequest::OffsetCommit(commit(&member, generation, 0, 20));
    assert_eq!(world.call(late), Err(GroupError::UnknownMemberId));

    let (mut world, _) = World::at_offset(5);
    assert_eq!(say(&mut world, join_beat("a")), "1 [0]");
    world.fail_over_to(&metadata);
    assert_eq!(
        world.call(GroupRequest::ConsumerHeartbeat(beat("a", 1))),
        Err(GroupError::UnknownMemberId)
    );

    assert_eq!(say(&mut world, join_beat("a")), "3 [0]");
    world.fail_over();
    assert!(
        world
            .call(GroupRequest::ConsumerHeartbeat(beat("a", 3)))
            .is_ok()
    );
}

#[test]
fn a_new_leader_drops_the_offsets_of_a_topic_that_it_did_not_see_go() {
    for is_recreated in [false, true] {
        let (mut world, mut metadata) = World::at_offset(40);
        metadata.delete(1);
        if is_recreated {
            metadata.create("t", 2);
        }

        world.fail_over_to(&metadata);
        assert!(offsets(&mut world).is_empty());
        assert_eq!(world.groups.records().count(), 0);
    }
}

#[test]
fn a_leader_with_old_metadata_keeps_newer_offsets() {
    let (mut world, mut metadata) = World::at_offset(40);
    let with_old_topic = metadata.clone();
    metadata.delete(1);
    let mut without_topic = metadata.clone();
    metadata.create("t", 2);
    world.follow(&metadata);
    world.store(7);

    for old in [&with_old_topic, &without_topic] {
        world.fail_over_to(old);
        assert_eq!(offsets(&mut world), ["t-0=7"]);
    }

    // A recovery of the metadata makes the old state final.
    without_topic.apply(&MetadataRecord::CoordinatorRecovered { epoch: 1 });
    without_topic.create("t", 3);
    world.follow(&without_topic);
    assert!(offsets(&mut world).is_empty());
}

#[test]
fn offsets_get_their_stamps_when_old_data_is_upgraded() {
    let mut metadata = Metadata::with_topic("t", 1);
    metadata.0.feature_level = SETBACKS_LEVEL - 1;
    let mut world = world(1);
    world.follow(&metadata);
    world.store(40);
    assert!(world.groups.encode(&world.log[0]).headers.is_empty());

    metadata.apply(&MetadataRecord::FeatureLevel {
        level: SETBACKS_LEVEL,
    });
    world.follow(&metadata);
    assert_eq!(offsets(&mut world), ["t-0=40"]);

    metadata.delete(1);
    metadata.create("t", 2);
    world.fail_over_to(&metadata);
    assert!(offsets(&mut world).is_empty());
}

#[test]
fn a_late_commit_of_a_lost_position_is_lowered() {
    let (mut world, mut metadata) = World::at_offset(5);
    metadata.set_back(1, 10);
    world.follow(&metadata);

    world.store_in_epoch(20, 3);
    assert_eq!(offsets(&mut world), ["t-0=10"]);

    world.store_in_epoch(20, i32::MAX);
    assert_eq!(offsets(&mut world), ["t-0=20"]);
}
