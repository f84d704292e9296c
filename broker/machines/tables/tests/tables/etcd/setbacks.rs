//! Tests a table that has lost a part of its log.

use super::*;
use crate::{linked_history, recovered_history};
use raftline_proto::links::{CopyPhase, Cutover};
use raftline_tables::tables::limits::LOST_LEASE_TTL;

impl World {
    /// Leads `log` in a new cluster, a millisecond later.
    fn restore(&mut self, log: &[Option<EncodedRecord>]) {
        self.begin_restore(log);
        self.commit();
    }

    /// Like [`World::restore`], but leaves the leader's first records uncommitted.
    fn begin_restore(&mut self, log: &[Option<EncodedRecord>]) {
        self.now.wall.0 += 1;
        self.log = log.to_vec();
        self.table = empty_table(self.now.wall.0.unsigned_abs().into());
        feed(&mut self.table, log).unwrap();
        if self.table.caught_up() != Integrity::Exact {
            self.table.salvage();
        }

        self.call(|table, now, outputs| {
            table.history_changed(now, &recovered_history(None), outputs);
            table.lead(now, Term(1), outputs);
        });
    }
}

#[test]
fn revisions_rise_through_any_series_of_restores() {
    let mut world = World::new();
    world.run([put("a", "1")]);
    let mut backups = vec![Vec::new(), world.log.clone()];

    for chosen in [1, 2, 2, 0, 3, 1, 0] {
        let issued = world.revision();
        world.restore(&backups[chosen]);
        assert!(world.revision() > issued, "backup {chosen}");

        world.run([put("a", "2")]);
        backups.push(world.log.clone());
    }
}

#[test]
fn a_watch_from_the_start_sees_a_put_that_was_planned_before_the_leap_committed() {
    let mut world = World::new();
    world.begin_restore(&[]);
    world.run([put("a", "1")]);

    let found = watches::found(world.ask(watches::poll("a", "", 1)));
    assert_eq!((found.compact_revision, found.events.len()), (0, 1));
}

#[test]
fn two_restores_differ_although_the_clock_is_behind() {
    let mut world = World::new();
    world.restore(&[]);
    let backup = world.log.clone();
    world.now.wall.0 -= 60_000;

    for _ in 0..2 {
        world.run([put("a", "1")]);
        let issued = world.revision();
        world.restore(&backup);
        assert!(world.revision() > issued);
    }
}

#[test]
fn a_part_of_a_compacted_log_is_served_and_its_locks_still_expire() {
    let mut world = World::new();
    world.run([
        Operation::Grant(LeaseGrantRequest { ttl: 5, id: 1 }),
        Operation::Put(PutRequest {
            lease: 1,
            ..put_request("lock", "1")
        }),
        put("kept", "2"),
    ]);

    let mut log = world.log.clone();
    for record in &mut log {
        record.take_if(|record| record.key.starts_with(b"__raftline/"));
    }
    world.restore(&log);
    assert_eq!(world.contents(), "kept=2 lock=1");

    world.fail_over();
    world.pass(2 * LOST_LEASE_TTL.unsigned_abs());
    world.commit();
    assert_eq!(world.contents(), "kept=2");
}

#[test]
fn a_restored_table_repeats_its_first_records_although_no_client_writes() {
    let mut world = World::new();
    world.run([
        Operation::Grant(LeaseGrantRequest { ttl: 5, id: 1 }),
        Operation::Put(PutRequest {
            lease: 1,
            ..put_request("lock", "1")
        }),
    ]);
    let issued = world.revision();

    let mut log = world.log.clone();
    for record in &mut log {
        record.take_if(|record| record.key.starts_with(b"__raftline/"));
    }
    world.begin_restore(&log);
    for _ in 0..2 {
        world.abort(Abort::Rejected);
        assert!(world.table.next_deadline() < Some(world.now.monotonic + Duration::from_secs(1)));
        world.pass(1);
    }
    world.commit();
    assert!(world.revision() > issued);

    let mut follower = empty_table(CLUSTER);
    feed(&mut follower, &world.log).unwrap();
    assert_eq!(follower.caught_up(), Integrity::Exact);

    world.pass(2 * LOST_LEASE_TTL.unsigned_abs());
    world.commit();
    assert_eq!(world.contents(), "");
}

#[test]
fn the_revision_leaps_at_each_failover_of_a_link_even_if_nothing_was_copied() {
    let history = linked_history(CopyPhase::Ended(Cutover::Failover), false);
    let mut world = World::new();

    for (cluster, is_copied) in [(CLUSTER + 1, true), (CLUSTER, true), (CLUSTER + 1, false)] {
        world.compact_log();
        let copied = if is_copied { world.log.len() } else { 0 };
        world.run([put("lost", "1")]);
        let issued = world.revision();

        world.now.wall.0 += 1;
        world.log.truncate(copied);
        world.table = empty_table(cluster);
        feed(&mut world.table, &world.log).unwrap();
        assert_eq!(world.table.caught_up(), Integrity::Exact);

        world.call(|table, now, outputs| {
            table.history_changed(now, &history, outputs);
            table.lead(now, Term(1), outputs);
        });
        world.commit();
        assert!(world.revision() > issued);
    }
}
