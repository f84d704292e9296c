//! Tests of transactional ids after restores and unsafe recoveries, and at the limit of ids.

use super::*;
use crate::metadata::{Metadata, OWN};
use raftline_coordinators::transactions::limits::IDS_MAX;

impl World {
    fn with_metadata() -> (Self, Metadata) {
        let metadata = Metadata::with_topic("t", 1);
        let mut world = Self::new();
        world.follow(&metadata);
        (world, metadata)
    }

    fn follow(&mut self, metadata: &Metadata) {
        self.history = metadata.history();
        self.act(|machine, now, outputs| {
            machine.history_changed(now, &metadata.history(), outputs)
        });
    }

    fn list_open(&mut self, metadata: &Metadata) -> u64 {
        self.requests += 1;
        let id = RequestId(self.requests);
        let request = TransactionRequest::ListOpen(metadata.0.stamp().unwrap());

        self.act(|machine, now, outputs| machine.handle(now, id, request, outputs));
        id.0
    }
}

#[test]
fn any_prefix_of_the_log_leads_to_a_new_producer_id() {
    for end in [end_v1, end_v2] {
        for kept in 1..=8 {
            let (mut world, mut metadata) = World::with_metadata();
            let mut issued = Vec::new();
            for outcome in [COMMIT, ABORT] {
                let producer = world.begin();
                issued.extend([producer, world.owner(end(producer, outcome)).unwrap()]);
            }

            world.log.truncate(kept);
            metadata.set_back(OWN, kept as u64);
            world.history = metadata.history();
            world.fail_over();
            world.settle();
            assert!(!world.state().is_open());

            for old in &issued {
                assert_eq!(world.ask(add(*old)), Err(Fenced));
                assert_eq!(world.ask(end(*old, COMMIT)), Err(Fenced));
            }

            let new = world.begin();
            assert_ne!(new.id, issued[0].id);
            assert_eq!(world.ask(end(issued[0], COMMIT)), Err(Fenced));

            world.fail_over();
            assert_eq!(world.owner(end(new, COMMIT)).unwrap().id, new.id);
        }
    }
}

#[test]
fn a_transaction_cannot_commit_after_one_of_its_partitions_was_set_back() {
    for end in [end_v1, end_v2] {
        let (mut world, mut metadata) = World::with_metadata();
        let producer = world.begin();
        metadata.set_back(1, 0);
        world.follow(&metadata);

        // The log rejects the first abort.
        world.uncommitted.clear();
        world.act(|machine, now, outputs| machine.roll_back(now, Abort::Rejected, outputs));
        assert_eq!(world.ask(end(producer, COMMIT)), Err(Fenced));
        assert_eq!(world.state(), TransactionState::Complete(ABORT));

        let producer = world.begin();
        metadata.create("unrelated", 2);
        metadata.set_back(2, 0);
        world.follow(&metadata);
        assert!(world.ask(end(producer, COMMIT)).is_ok());
    }
}

#[test]
fn open_transactions_are_listed_only_after_the_setback_is_handled() {
    let (mut world, mut metadata) = World::with_metadata();
    let producer = world.begin();
    metadata.set_back(1, 0);

    let early = world.list_open(&metadata);
    assert_eq!(world.error(early), Some(TransactionError::Loading));

    world.follow(&metadata);
    let request = world.list_open(&metadata);
    assert!(!world.answers.contains_key(&request));

    world.commit();
    let (Ok(TransactionResponse::Listed(open)), false) = &world.answers[&request] else {
        panic!("no confirmed list")
    };
    assert_eq!(open[0].state, TransactionState::Prepare(ABORT));
    assert_eq!(open[0].producer, producer);
}

#[test]
fn a_full_coordinator_forgets_its_oldest_finished_ids() {
    let mut world = World::new();
    world.begin();

    for number in 0..IDS_MAX + 1500 {
        world.now.wall.0 += 1;
        let request = world.send_for(&number.to_string(), init(None));
        world.commit();
        assert!(
            world.answers.remove(&request).unwrap().0.is_ok(),
            "{number}"
        );
    }

    let ids = world.machine.committed();
    assert!(ids.len() <= IDS_MAX);
    assert!(!ids.contains_key("1999") && ids.contains_key("2000"));
    assert_eq!(world.state(), TransactionState::Ongoing);
}
