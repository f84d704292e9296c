//! Tests regions after restores and unsafe recoveries. The keys `a` and `b` have the slots 15495 and 3300.

use super::*;
use crate::{linked_history, recovered_history};
use raftline_proto::ids::Offset;
use raftline_proto::links::{CopyPhase, Cutover};

impl Leader {
    fn recover(&mut self, own_end: Option<Offset>) {
        let history = recovered_history(own_end);
        self.call(|region, now, outputs| region.history_changed(now, &history, outputs));
        self.settle();
    }
}

#[test]
fn a_source_takes_back_its_slots_only_if_the_metadata_has_lost_the_split() {
    let mut source = Leader::new(0, "0,8192");
    source.configure(REGIONS, "0");
    source.settle();
    assert_eq!(
        source.run("set a 1"),
        "skipped",
        "the metadata may only be old"
    );

    source.recover(None);
    assert_eq!(source.run("set a 1"), "OK");

    source.configure(REGIONS, "0,8192");
    source.settle();
    source.configure(REGIONS, "0");
    source.fail_over(true);
    source.recover(None);
    assert_eq!(
        source.run("set a 2"),
        "skipped",
        "this split followed the recovery"
    );
}

#[test]
fn a_recovered_source_does_not_serve_the_slots_that_its_target_may_own() {
    let mut source = Leader::new(0, "0,8192+");
    assert_eq!(source.run("set a 1"), "OK");

    source.recover(Some(Offset(3)));
    assert_eq!(source.run("set a 2"), "skipped");
    assert_eq!(source.run("set b 2"), "OK");
    assert!(source.region.has_cells_in(&(8192..SLOTS)));
}

#[test]
fn a_salvaged_region_reuses_no_collection_and_has_no_empty_one() {
    let mut leader = Leader::new(0, "0");
    for line in [
        "set flushed 1",
        "flushall",
        "sadd {a}kept x",
        "sadd hollow lost",
        "set b 1",
    ] {
        leader.run(line);
    }

    leader
        .log
        .retain(|record| !record.key.ends_with(b"/summary") && !record.key.ends_with(b"/lost"));
    leader.load(false);
    leader.region.salvage();
    leader.lead();

    leader.run("sadd {a}new y");
    leader.fail_over(true);
    assert_eq!(leader.run("smembers {a}kept"), "x");
    assert_eq!(leader.run("get b"), "1");
    assert_eq!(leader.run("exists hollow"), "0");
    assert_eq!(leader.run("exists flushed"), "0");
}

#[test]
fn copied_slots_replace_a_partial_copy() {
    let mut donor = Leader::new(0, "0");
    for line in ["set {a}flushed 1", "flushall", "rpush a x y", "set b 1"] {
        donor.run(line);
    }

    let mut target = Leader::new(1, "0,8192");
    target.run("set {a}partial 1");
    target.load(false);
    target
        .log
        .extend(target.region.copy_slots(&donor.region, &(8192..SLOTS)));
    target.fail_over(true);

    target.run("rpush {a}new z");
    assert_eq!(target.run("lrange a 0 -1"), "x y");
    assert_eq!(target.region.usage().keys, 2);
}

#[test]
fn a_linked_region_in_a_restored_cluster_can_be_checked_before_its_repair() {
    let mut replica = Leader::new(0, "0");
    replica.run("set a 1");
    replica.load(true);

    for (phase, is_served) in [
        (CopyPhase::Copying, true),
        (CopyPhase::Ended(Cutover::Promotion), false),
    ] {
        replica.call(|region, now, outputs| {
            region.history_changed(now, &linked_history(phase, true), outputs);
            region.handle(now, RequestId(1), Operation::Usage(<_>::default()), outputs);
        });

        let (answer, _) = replica.answers.pop().unwrap();
        assert_eq!(answer.is_ok(), is_served);
        assert!(replica.planned.is_empty());
    }

    replica.lead();
    assert_eq!(replica.run("get a"), "1");
}
