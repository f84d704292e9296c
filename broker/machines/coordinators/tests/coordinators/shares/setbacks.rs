//! Tests a share group whose partition is set back or deleted.

use super::*;
use crate::metadata::{Metadata, OWN};

impl World {
    fn follow(&mut self, metadata: &Metadata) {
        self.coordinator.with(|machine, now, outputs| {
            machine.history_changed(now, &metadata.history(), outputs)
        });
    }

    fn reopen(&mut self) {
        self.owners += 1;
        self.queue = open(&mut self.coordinator, self.owners, &self.settings);
    }
}

#[test]
fn the_records_that_replace_a_lost_part_are_delivered_once() {
    for is_first_rewind_rejected in [false, true] {
        let mut metadata = Metadata::with_topic("jobs", 7);
        let mut world = World::new(20, &[]);
        assert_eq!(world.fetch(1, 100).len(), 20);
        world
            .acknowledge(1, &[(0..=8, Verdict::Accept), (10..=18, Verdict::Accept)])
            .unwrap();

        metadata.set_back(7, 10);
        world.coordinator.is_full = is_first_rewind_rejected;
        world.follow(&metadata);
        world.coordinator.is_full = false;
        world.reopen();

        let mut delivered = BTreeMap::new();
        for _ in 0..3 {
            for (offset, deliveries) in world.fetch(2, 100) {
                world
                    .acknowledge(2, &[(offset..=offset, Verdict::Accept)])
                    .unwrap();
                delivered.insert(offset, deliveries);
            }
        }
        assert!(delivered.keys().copied().eq(9..20), "{delivered:?}");
        assert_eq!(delivered[&19], 1);

        world.fail_over();
        world.follow(&metadata);
        world.reopen();
        assert_eq!(world.fetch(3, 100), []);
    }
}

#[test]
fn a_queue_waits_until_its_coordinator_knows_of_the_setback() {
    let metadata = Metadata::with_topic("jobs", 7);
    let mut world = World::new(1, &[]);
    world.follow(&metadata);

    let open = Open {
        partition: Some(PARTITION),
        setback_stamp: Some(metadata.0.next_group.0 + 1),
        ..Open::default()
    };
    assert_eq!(
        world.coordinator.ask(Operation::Open(open)),
        Err(Code::CoordinatorLoadInProgress)
    );
}

#[test]
fn a_new_leader_drops_the_progress_in_a_topic_that_it_did_not_see_go() {
    let mut metadata = Metadata::with_topic("jobs", 7);
    let mut world = World::new(1, &[]);
    world.follow(&metadata);
    world.reopen();

    metadata.delete(7);
    world.fail_over();
    world.follow(&metadata);
    assert_eq!(
        world.coordinator.machine.head("workers", TopicId(7), 0),
        None
    );
}

#[test]
fn a_group_whose_progress_was_lost_does_not_start_at_the_latest_offset() {
    let mut before = Coordinator::start(BTreeMap::new(), 1000);
    before.heartbeat(0).unwrap();
    let mut metadata = Metadata::with_topic("jobs", 7);
    metadata.set_back(OWN, 10);

    let mut coordinator = Coordinator::start(before.log, 1000);
    coordinator.with(|machine, now, outputs| {
        machine.resign(Abort::Rejected, outputs);
        machine.history_changed(now, &metadata.history(), outputs);
        machine.lead(now, Term(2), outputs);
    });

    let open = Open {
        partition: Some(PARTITION),
        owner: 1,
        start: Some(50),
        setback_stamp: None,
    };
    coordinator.ask(Operation::Open(open)).unwrap();
    assert_eq!(
        coordinator
            .machine
            .head("workers", TopicId(7), 0)
            .unwrap()
            .end,
        0
    );
}
