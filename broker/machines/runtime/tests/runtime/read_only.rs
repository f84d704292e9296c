//! A state machine whose log is linked or read-only.

use super::*;
use raftline_proto::ids::{PartitionIndex, TopicId};
use raftline_proto::links::{CopyPhase, Cutover, TopicLink};
use raftline_shard::image::{MetadataImage, TopicImage};
use std::sync::Arc;

impl World {
    /// Reports the topic's link and `raftline.read.only`.
    fn set_topic(&mut self, phase: Option<CopyPhase>, is_read_only: bool) {
        let configs = [("raftline.read.only".to_owned(), is_read_only.to_string())];
        let mut topic = TopicImage::new(TopicId(1), "table".into(), Vec::new(), configs.into());
        topic.link = phase.map(|phase| {
            Arc::new(TopicLink {
                phase,
                ..TopicLink::default()
            })
        });

        let mut image = MetadataImage::default();
        image.topics.insert(topic.into());
        let history = LogHistory::new(&image, TopicId(1), PartitionIndex(0));
        self.runtime
            .history_changed(self.now, history, &mut self.actions);
    }
}

#[test]
fn a_machine_stops_leading_while_read_only_and_linked_and_then_leads_in_the_same_term() {
    let mut world = World::leading(&[A]);
    world.set_topic(None, true);
    world.state(true);
    world.ask(1);
    assert_eq!(
        world.take(),
        [
            Ask(LogRequest::State),
            read(1),
            Respond(1, Reply::NotLeader)
        ]
    );

    world.set_topic(Some(CopyPhase::Copying), false);
    world.records(1, &[A, A]);
    world.set_topic(Some(CopyPhase::Ending(Cutover::Promotion)), false);
    assert_eq!(world.take(), [read(3)]);

    world.set_topic(Some(CopyPhase::Ended(Cutover::Promotion)), false);
    world.state(true);
    assert_eq!(world.runtime.leads_in(), Some(TERM));
    assert_eq!(world.runtime.machine().committed, 3);
}

#[test]
fn a_partial_copy_on_an_elected_replica_raises_no_alarm_and_answers_no_read() {
    let mut world = World::following(&[A]);
    world.set_topic(Some(CopyPhase::Copying), false);
    world.elect(Some(TERM));
    world.state(true);
    world.take();

    world.records(5, &[A]);
    world.ask_with(READ, Freshness::ReplicaLinearizable);
    assert_eq!(world.take(), [Respond(1, Reply::Loading)]);
    assert_eq!(world.runtime.leads_in(), None);
}

#[test]
fn a_partial_copy_is_no_load_to_wait_for() {
    let mut world = World::following(&[A]);
    world.set_topic(Some(CopyPhase::Copying), false);
    world.state(false);

    world.records(5, &[A]);
    assert!(world.runtime.is_loading());
    assert_eq!(world.runtime.load_progress(), None);
}
