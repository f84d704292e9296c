//! Tests of the executor on a simulated disk: its writes, its answers, and the data that survives a crash.

use super::*;
use crate::limits;
use crate::payload::{PeerBody, PeerMessage};
use raftline_proto::batch::{self, Builder, Codec};
use raftline_proto::entry::{EntryBody, EntryHeader, EntryInfo, decode_run};
use raftline_proto::ids::{EntryId, HardState, Membership, NodeId, Offset, Term};
use raftline_proto::time::Timestamp;
use raftline_raft::types::{
    AckWanted, AppendResult, LogStart, Message, ReplicateOutcome, Round, Urgency,
};
use raftline_shard::types::{FetchError, FindBy, OpenedGroup, Reply, RequestId};
use raftline_storage::SimDisk;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

mod background_reads;
mod compaction;
mod corruption;
mod deletion;
mod descriptors;
mod fetches;
mod journal;
mod lazy_writes;
mod overlap;
mod reads;
mod resharding;
mod space_wait;
mod state_file;
mod torn_tails;
mod world;

use world::{GROUP, Machine, PEER};

#[test]
fn appended_entries_are_durable_after_the_sync_and_survive_a_crash() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.append(1, &[3, 1]);

    let answers = machine.turn();
    assert!(
        answers.is_empty(),
        "nothing is durable before the sync: {answers:?}"
    );

    let answers = machine.finish_sync();
    assert!(
        matches!(answers[..], [Event::LogDurable { group: GROUP, last }] if last == id(1, 2)),
        "{answers:?}"
    );

    machine.append(1, &[5]);
    machine.turn();

    // The third entry was never fsynced and may be lost. The others must survive.
    for seed in 0..20 {
        let mut after = machine.after_power_cut(seed);
        let (entries, recovered) = after.open(GROUP);
        assert!(
            entries.len() == 2 || entries.len() == 3,
            "seed {seed}: {} entries",
            entries.len()
        );
        assert_eq!(recovered.last, id(1, entries.len() as u64), "seed {seed}");
        assert_eq!(recovered.term_starts, [id(1, 1)], "seed {seed}");

        let offsets: Vec<_> = entries
            .iter()
            .map(|entry| entry.header.base_offset.0)
            .collect();
        assert_eq!(offsets, [0, 3, 4][..entries.len()], "seed {seed}");
    }
}

#[test]
fn writes_during_a_round_are_collected_into_the_next_round() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.open(GroupId(9));
    machine.append(1, &[1]);
    machine.turn();
    assert!(machine.executor.is_syncing());

    machine.append(1, &[1]);
    machine.append_to(GroupId(9), 1, &[1]);
    machine.turn();
    machine.append(1, &[1]);
    machine.turn();
    assert_eq!(machine.world.rounds.len(), 1);

    let answers = machine.finish_sync();
    assert!(
        matches!(answers[..], [Event::LogDurable { group: GROUP, last }] if last == id(1, 1)),
        "{answers:?}"
    );

    machine.turn();
    let groups: Vec<_> = machine.world.rounds[0].groups().collect();
    assert_eq!(groups, [GROUP, GroupId(9)]);

    let answers = machine.finish_sync();
    assert!(
        matches!(answers[..], [Event::LogDurable { last: first, .. }, Event::LogDurable { last: second, .. }]
            if first == id(1, 3) && second == id(1, 1)),
        "{answers:?}"
    );
}

#[test]
fn a_client_batch_is_stamped_and_otherwise_untouched() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.append(7, &[2, 3]);
    machine.turn();

    let (_, entries, bytes) = machine.replicate(1, 3, u64::MAX, 7);
    let run = decode_run(&bytes).unwrap();
    assert_eq!(run.len(), 2);
    assert_eq!(entries, 3);

    let second = bytes.slice(usize::try_from(run[0].header.entry_bytes()).unwrap() + 48..);
    let header = batch::check_crc(&second).unwrap();
    assert_eq!((header.base_offset, header.leader_epoch), (Offset(2), 7));

    let sent = world::batch_of(3);
    assert_eq!(
        second.slice(batch::STAMP_BYTES..),
        sent.slice(batch::STAMP_BYTES..)
    );
}

#[test]
fn replication_sends_entries_of_the_same_turn_within_the_byte_limit() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.append(1, &[1, 1, 1, 1]);

    // The entries are still buffered, so `Replicate` must write them first.
    let one = u64::from(u32::try_from(world::batch_of(1).len()).unwrap()) + 48;
    let (outcome, up_to, bytes) = machine.replicate(1, 5, 2 * one + 1, 1);
    assert_eq!((outcome, up_to), (ReplicateOutcome::Sent, 3));
    assert_eq!(bytes.len() as u64, 2 * one);

    // At least one entry is sent, however small the limit is.
    let (outcome, up_to, _) = machine.replicate(3, 5, 1, 1);
    assert_eq!((outcome, up_to), (ReplicateOutcome::Sent, 4));

    // An empty range sends an append without entries.
    let (outcome, up_to, bytes) = machine.replicate(5, 5, 1, 1);
    assert_eq!(
        (outcome, up_to, bytes.len()),
        (ReplicateOutcome::Sent, 5, 0)
    );

    machine.world.peers_are_busy = true;
    let (outcome, up_to, _) = machine.replicate(1, 5, u64::MAX, 1);
    assert_eq!((outcome, up_to), (ReplicateOutcome::Busy, 1));
}

#[test]
fn follower_stores_the_same_bytes_as_the_leader() {
    let mut leader = Machine::new();
    leader.open(GROUP);
    leader.append(2, &[1, 2, 3]);
    leader.turn();

    let (_, _, bytes) = leader.replicate(1, 4, u64::MAX, 2);
    let run = decode_run(&bytes).unwrap();
    let mut follower = Machine::new();
    follower.open(GROUP);
    follower.accept(&run, 0, &bytes);
    follower.turn();
    follower.accept_again(&run, 3, &bytes);

    let (_, _, copy) = follower.replicate(1, 4, u64::MAX, 2);
    assert_eq!(copy, bytes);

    // A new leader replaces the last two entries.
    leader.effects.push(Effect::Truncate {
        group: GROUP,
        from: Index(2),
    });
    leader.append_from(2, Offset(1), 5, &[4]);
    leader.turn();

    let (_, _, newer) = leader.replicate(2, 3, u64::MAX, 5);
    let run = decode_run(&newer).unwrap();
    follower.effects.push(Effect::Truncate {
        group: GROUP,
        from: Index(2),
    });
    follower.accept(&run, 0, &newer);
    follower.turn();
    follower.finish_sync();
    follower.turn();
    follower.finish_sync();

    let mut follower = follower.after_power_cut(1);
    let (entries, recovered) = follower.open(GROUP);
    assert_eq!(
        entries
            .iter()
            .map(|entry| entry.header.id)
            .collect::<Vec<_>>(),
        [id(2, 1), id(5, 2)]
    );
    assert_eq!(recovered.term_starts, [id(2, 1), id(5, 2)]);
}

#[test]
fn follower_does_not_acknowledge_entries_that_it_failed_to_write() {
    let mut leader = Machine::new();
    leader.open(GROUP);
    leader.append(2, &[100, 100]);
    leader.turn();

    let (_, _, bytes) = leader.replicate(1, 3, u64::MAX, 2);
    let run = decode_run(&bytes).unwrap();
    let matched = |received: u64| Effect::Send {
        urgency: Urgency::Now,
        group: GROUP,
        to: PEER,
        message: Message::AppendReply {
            term: Term(2),
            result: AppendResult::Matched {
                durable: Index(0),
                received: Index(received),
                commit: Index(0),
                joining: false,
            },
            round: Round(0),
        },
    };

    let mut follower = Machine::new();
    follower.open(GROUP);
    follower.disk.set_capacity(Some(follower.disk.used_bytes()));
    follower.accept(&run, 0, &bytes);
    follower.effects.push(matched(2));

    let vote = Message::VoteReply {
        term: Term(2),
        granted: true,
    };
    follower.effects.push(Effect::Send {
        urgency: Urgency::Now,
        group: GROUP,
        to: PEER,
        message: vote.clone(),
    });

    let answers = follower.turn();
    assert!(
        matches!(
            answers[..],
            [Event::AppendFailed {
                last: EntryId::ZERO,
                ..
            }]
        ),
        "{answers:?}"
    );

    let sent: Vec<_> = std::mem::take(&mut follower.world.sent);
    assert!(
        matches!(&sent[..], [PeerMessage { body: PeerBody::Raft { message, .. }, .. }] if *message == vote),
        "votes do not depend on the log: {sent:?}"
    );

    // With free space, the follower acknowledges in the same turn, before the fsync.
    follower.disk.set_capacity(None);
    follower.accept(&run, 0, &bytes);
    follower.effects.push(matched(2));
    assert!(follower.turn().is_empty());
    assert_eq!(
        (
            follower.world.sent.len(),
            follower.executor.log(GROUP).unwrap().last()
        ),
        (1, id(2, 2))
    );
}

#[test]
fn truncate_and_reset_succeed_on_a_full_disk() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.append(1, &[1, 1, 1]);
    machine.turn();
    machine.finish_sync();
    machine.turn();
    machine.disk.set_capacity(Some(machine.disk.used_bytes()));
    machine.effects.push(Effect::Truncate {
        group: GROUP,
        from: Index(2),
    });

    machine.append_from(2, Offset(1), 2, &[1]);
    let answers = machine.turn();
    assert!(
        matches!(answers[..], [Event::AppendFailed { last, .. }] if last == id(1, 1)),
        "{answers:?}"
    );

    let start = LogStart {
        previous: id(2, 50),
        offset: Offset(60),
    };
    machine.effects.push(Effect::Reset {
        group: GROUP,
        start,
        membership: None,
    });
    assert!(machine.turn().is_empty(), "it is not closed");
    assert_eq!(machine.executor.log(GROUP).unwrap().last(), id(2, 50));

    // Once there is space, the reset becomes durable without another effect.
    machine.disk.set_capacity(None);
    let mut waits = 0;
    while machine.world.rounds.is_empty() {
        machine.wait_for_deadline();
        machine.turn();
        waits += 1;
        assert!(waits < 10, "it tries again");
    }

    let answers = machine.finish_sync();
    assert!(
        matches!(answers[..], [Event::LogDurable { last, .. }] if last == id(2, 50)),
        "{answers:?}"
    );
}

#[test]
fn round_in_flight_does_not_report_replaced_entries_as_durable() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.append(1, &[1, 1, 1]);
    machine.turn();
    machine.effects.push(Effect::Truncate {
        group: GROUP,
        from: Index(2),
    });

    machine.append_from(2, Offset(1), 2, &[1, 1, 1]);
    machine.turn();
    let answers = machine.finish_sync();
    assert!(
        matches!(answers[..], [Event::LogDurable { last, .. }] if last == id(1, 1)),
        "{answers:?}"
    );

    machine.turn();
    let answers = machine.finish_sync();
    assert!(
        matches!(answers[..], [Event::LogDurable { last, .. }] if last == id(2, 4)),
        "{answers:?}"
    );
}

#[test]
fn full_disk_is_reported_once_with_the_actual_log_end() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.append(1, &[1]);
    machine.turn();
    machine.finish_sync();
    machine.turn();

    let used = machine.disk.used_bytes();
    machine.disk.set_capacity(Some(used));
    machine.append(1, &[200]);
    machine.append(1, &[200]);

    // Entries that failed to append are not replicated.
    let (outcome, up_to, _) = machine.replicate(2, 4, u64::MAX, 1);
    assert_eq!((outcome, up_to), (ReplicateOutcome::Busy, 2));

    machine.append(1, &[1]);
    let answers = machine.turn();
    assert!(
        matches!(answers[..], [Event::AppendFailed { group: GROUP, last, next_offset }]
            if last == id(1, 1) && next_offset == Offset(1)),
        "{answers:?}"
    );

    // Reads still work.
    let (batches, short) = machine.read(0, 1, 1, u64::MAX);
    assert_eq!((batches.len(), short), (1, false));

    // Writes resume once there is space.
    machine.disk.set_capacity(None);
    machine.next = (Index(2), Offset(1));
    machine.append(1, &[1]);
    assert!(machine.turn().is_empty());

    let answers = machine.finish_sync();
    assert!(
        matches!(answers[..], [Event::LogDurable { last, .. }] if last == id(1, 2)),
        "{answers:?}"
    );
}

#[test]
fn failed_append_is_reported_before_dependent_answers() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.append(1, &[1]);
    machine.turn();
    machine.disk.set_capacity(Some(machine.disk.used_bytes()));
    machine.append(1, &[200]);
    machine.effects.push(world::replicate_effect(
        (Index(2), Index(3)),
        u64::MAX,
        Term(1),
    ));

    let answers = machine.turn();
    let busy = ReplicateOutcome::Busy;
    assert!(
        matches!(answers[..], [Event::AppendFailed { .. }, Event::Replicated { replicated, .. }] if replicated.outcome == busy),
        "{answers:?}"
    );
}

#[test]
fn truncation_applies_in_a_turn_whose_append_failed() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.append(1, &[1, 1, 1]);
    machine.turn();
    machine.finish_sync();
    machine.turn();
    machine.disk.fail_next_write(10);
    machine.append(1, &[1]);
    machine.effects.push(Effect::Truncate {
        group: GROUP,
        from: Index(2),
    });

    machine.append_from(2, Offset(1), 2, &[1]);
    let answers = machine.turn();
    assert!(
        matches!(answers[..], [Event::AppendFailed { last, .. }] if last == id(1, 1)),
        "{answers:?}"
    );
}

#[test]
fn failed_fsync_stops_all_effects() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.append(1, &[1]);
    machine.turn();
    machine.disk.fail_next_sync();
    assert!(machine.finish_sync().is_empty());
    assert_eq!(machine.world.syncs_failed, 1);

    machine.append(1, &[1]);
    machine.effects.push(Effect::Send {
        urgency: Urgency::Now,
        group: GROUP,
        to: PEER,
        message: Message::VoteReply {
            term: Term(1),
            granted: true,
        },
    });
    assert!(machine.turn().is_empty());
    assert!(machine.world.sent.is_empty() && machine.world.rounds.is_empty());
    assert_eq!(machine.executor.deadline(), None);
}

#[test]
fn log_opened_in_the_background_is_replayed_when_its_job_returns() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.append(1, &[1]);
    machine.turn();
    machine.finish_sync();

    let mut after = machine.after_power_cut(1);
    assert_eq!(after.executor.groups_found().unwrap(), [GROUP]);
    after.world.opens_elsewhere = true;
    after.effects.push(world::open_effect(GROUP));
    assert!(after.turn().is_empty());

    after.effects.push(Effect::Configure {
        group: GROUP,
        config: LogConfig {
            segment_bytes: 4096,
            segment_ms: i64::MAX,
            checks_headers: true,
        },
    });
    assert!(after.turn().is_empty());

    let job = after.world.opens.pop().unwrap();
    let mut answers = Vec::new();
    after
        .executor
        .log_opened(job.run(), &mut after.world, &mut answers);
    assert!(answers.is_empty());

    let answers = after.turn();
    assert!(
        matches!(&answers[..], [Event::Replay { .. }, Event::Opened { .. }]),
        "{answers:?}"
    );

    // A group that was deleted meanwhile stays deleted.
    after.effects.push(world::open_effect(GroupId(9)));
    after.effects.push(Effect::Delete {
        group: GroupId(9),
        followed: Index(5),
    });
    after.turn();

    let job = after.world.opens.pop().unwrap();
    after
        .executor
        .log_opened(job.run(), &mut after.world, &mut Vec::new());
    assert!(after.turn().is_empty());
}

#[test]
fn a_graceful_stop_leaves_nothing_to_repair() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.append(1, &[1]);
    machine.effects.push(Effect::NoteCommit {
        group: GROUP,
        commit: Index(1),
    });
    machine.turn();
    machine.finish_sync();
    machine.executor.shutdown(&mut machine.world).unwrap();

    let disk = machine.disk.durable();
    let states = StateFile::inspect(&disk, Path::new("/data/shard-0"), 0).unwrap();
    assert_eq!(states[&GROUP].commit_hint, Index(1));
    assert!(states[&GROUP].floor > raftline_proto::ids::Position::ZERO);
}

fn id(term: u64, index: u64) -> EntryId {
    EntryId::new(Term(term), Index(index))
}

/// The shard's thread must not create or rename files, because those calls can block for seconds while the file system
/// processes large deletions.
#[test]
fn growing_log_creates_and_renames_no_files_on_the_shard_thread() {
    let mut machine = Machine::new();
    let config = LogConfig {
        segment_bytes: 200_000,
        segment_ms: i64::MAX,
        checks_headers: true,
    };
    machine.effects.push(Effect::Open {
        group: GROUP,
        config,
    });

    machine.turn();
    machine.turn();
    while machine.executor.log(GROUP).unwrap().segment_count() < 5 {
        machine.append(1, &[50; 3]);
        let names = machine.disk.counters().names;
        machine.turn();
        machine.finish_sync();
        assert_eq!(machine.disk.counters().names, names);

        for (group, allocation) in std::mem::take(&mut machine.world.allocations) {
            let result = allocation.run();
            machine
                .executor
                .allocated(group, allocation, result, &mut machine.world);
        }
    }

    let mut after = machine.after_power_cut(3);
    assert_eq!(after.open(GROUP).0.len() as u64, machine.next.0.0 - 1);
}

/// Renaming or unlinking a file can block in the file system, so the shard's thread must do neither.
#[test]
fn deleted_group_is_removed_off_the_shard_thread() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.append(1, &[1; 3]);
    machine.turn();
    machine.finish_sync();
    machine.world.removes_elsewhere = true;

    let names = machine.disk.counters().names;
    machine.effects.push(Effect::Delete {
        group: GROUP,
        followed: Index(5),
    });
    machine.turn();
    machine.finish_sync();
    machine.turn();
    assert_eq!(
        (machine.disk.counters().names, &machine.world.deleted[..]),
        (names, &[][..])
    );

    let work = machine
        .world
        .removals
        .pop()
        .expect("there is something to remove");
    machine
        .executor
        .files_done(work.run(), &mut machine.world, &mut Vec::new());
    assert_eq!(machine.world.deleted, [GROUP]);
    assert!(machine.disk.counters().names > names);
}

#[test]
fn group_deleted_while_opening_leaves_no_directory() {
    let mut machine = Machine::new();
    machine.world.opens_elsewhere = true;
    machine.effects.push(world::open_effect(GROUP));
    machine.turn();

    let opening = machine.world.opens.pop().unwrap();
    machine.effects.push(Effect::Delete {
        group: GROUP,
        followed: Index(5),
    });
    machine.turn();
    machine.finish_sync();
    machine.turn();
    assert_eq!(machine.world.deleted, [GROUP]);

    let mut answers = Vec::new();
    machine
        .executor
        .log_opened(opening.run(), &mut machine.world, &mut answers);
    assert_eq!(machine.executor.groups_found().unwrap(), [GROUP]);

    machine.turn();
    assert_eq!(
        (machine.executor.groups_found().unwrap(), answers.len()),
        (Vec::new(), 0)
    );
}
