//! Tests of data that is corrupted or lost while the process runs. It is never served, and only the affected replica
//! goes offline.

use super::*;
use crate::payload::OutReply;
use raftline_proto::ids::ProducerId;
use raftline_proto::metadata::MetadataRecord;
use raftline_proto::snapshot::SnapshotPart;
use raftline_storage::DiskFile;

const OTHER: GroupId = GroupId(9);

/// Returns a machine with two groups of twenty entries.
fn machine() -> Machine {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.open(OTHER);
    machine.append(1, &[1; 20]);
    machine.append_to(OTHER, 1, &[1; 20]);
    machine.turn();
    machine.finish_sync();
    machine
}

fn segment(group: GroupId) -> std::path::PathBuf {
    format!("/data/groups/{group}/0000000000000001.segment").into()
}

/// Flips one bit in the payload of the given entry of [`GROUP`].
fn flip(machine: &Machine, entry: u64) {
    let bytes = machine.disk.read(&segment(GROUP)).unwrap();
    let size = 48 + world::batch_of(1).len();
    let at = 64 + usize::try_from(entry - 1).unwrap() * size + size - 3;
    machine
        .disk
        .damage(&segment(GROUP), at as u64, &[bytes[at] ^ 0x10])
        .unwrap();
}

fn failed(answers: &[Event<Payload>]) -> Vec<GroupId> {
    let group = |answer: &Event<Payload>| match answer {
        Event::Failed { group, .. } => Some(*group),
        _ => None,
    };
    answers.iter().filter_map(group).collect()
}

fn fetch(machine: &mut Machine, from: u64) -> (OutReply, Vec<Event<Payload>>) {
    machine
        .effects
        .push(world::read_effect(from, 20, 1, u64::MAX));
    let answers = machine.turn();
    let (_, reply) = machine.world.replies.pop().expect("an answer");
    (reply, answers)
}

/// Asserts that the other group is still open and accepts appends.
fn assert_other_group_works(machine: &mut Machine) {
    assert_eq!(machine.executor.log(OTHER).unwrap().last().index, Index(20));
    machine.append_to_at(OTHER, 21, 1);
    machine.turn();
    machine.finish_sync();
    assert_eq!(
        machine.executor.log(OTHER).unwrap().durable().index,
        Index(21)
    );
}

#[test]
fn fetch_returns_the_intact_prefix_and_closes_the_replica() {
    let mut machine = machine();
    flip(&machine, 10);
    let (reply, answers) = fetch(&mut machine, 0);
    let OutReply::Fetched(fetched) = reply else {
        panic!("{reply:?}")
    };

    assert_eq!(fetched.batches.len(), 9);
    assert_eq!(
        (failed(&answers), &machine.world.failed[..]),
        (vec![GROUP], &[GROUP][..])
    );
    assert!(machine.executor.log(GROUP).is_none());
    assert_other_group_works(&mut machine);
}

#[test]
fn fetch_of_a_corrupt_entry_fails_and_closes_the_replica() {
    let mut machine = machine();
    flip(&machine, 10);
    let (reply, answers) = fetch(&mut machine, 9);
    let OutReply::Shard(Reply::Fetched(Err(FetchError::Storage(reason)))) = reply else {
        panic!("{reply:?}")
    };

    assert!(reason.contains("damaged at byte"), "{reason}");
    assert_eq!(failed(&answers), [GROUP]);

    let (reply, answers) = fetch(&mut machine, 0);
    assert!(
        format!("{reply:?}").contains("the replica is not online"),
        "{reply:?}"
    );
    assert!(failed(&answers).is_empty());
    assert_other_group_works(&mut machine);
}

#[test]
fn replication_sends_the_intact_prefix_and_closes_the_replica() {
    let mut machine = machine();
    flip(&machine, 10);
    let (outcome, up_to, bytes) = machine.replicate(1, 21, u64::MAX, 1);
    assert_eq!((outcome, up_to), (ReplicateOutcome::Sent, 10));
    assert_eq!(raftline_proto::entry::decode_run(&bytes).unwrap().len(), 9);
    assert_eq!(machine.world.failed, [GROUP]);
    assert_other_group_works(&mut machine);
}

#[test]
fn fetches_return_one_batch_while_slow_clients_hold_too_much_data() {
    let mut machine = machine();
    let dir = Path::new("/data/much");
    let file = machine.disk.create(dir).unwrap();
    file.allocate(0, 1 << 20).unwrap();

    let held: Vec<_> = (0..limits::READ_BYTES_HELD_MAX >> 20)
        .map(|_| file.read(0, 1 << 20).unwrap())
        .collect();
    let (reply, _) = fetch(&mut machine, 0);
    let OutReply::Fetched(fetched) = reply else {
        panic!("{reply:?}")
    };

    assert_eq!(fetched.batches.len(), 1);
    drop(held);
    drop(fetched);

    let (reply, _) = fetch(&mut machine, 0);
    assert!(matches!(reply, OutReply::Fetched(fetched) if fetched.batches.len() == 20));
}

#[test]
fn scrub_finds_corruption_in_unread_data() {
    let mut machine = machine();
    flip(&machine, 10);
    let mut scrub = raftline_storage::Scrub::new(machine.disk.clone(), "/data/groups".into());
    let mut answers = Vec::new();

    loop {
        let seen = scrub.step(500).unwrap();
        if seen.is_end {
            break;
        }
        if let Some(suspect) = seen.suspect {
            machine
                .executor
                .examine(suspect, &mut machine.world, &mut answers);
        }
    }

    assert_eq!(
        (failed(&answers), &machine.world.failed[..]),
        (vec![GROUP], &[GROUP][..])
    );
    assert_other_group_works(&mut machine);
}

/// An entry that was acknowledged just before the process was killed must not be truncated as an incomplete write.
#[test]
fn fsynced_entries_are_not_truncated_after_a_kill() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.append(1, &[1; 3]);
    machine.turn();
    machine.finish_sync();
    machine.append(1, &[1]);
    machine.turn();

    for (entry, kept) in [(3, false), (4, true)] {
        let mut after = machine.after_kill();
        flip(&after, entry);
        after.effects.push(world::open_effect(GROUP));

        let answers = after.turn();
        let opened = answers
            .iter()
            .any(|answer| matches!(answer, Event::Opened { .. }));
        assert_eq!(
            (opened, failed(&answers).len()),
            (kept, usize::from(!kept)),
            "entry {entry}: {answers:?}"
        );
    }
}

/// A flipped bit in the metadata log must not prevent a start if a snapshot holds the same state.
#[test]
fn metadata_log_drops_corrupt_parts_that_a_snapshot_covers() {
    let mut machine = Machine::new();
    machine.open(GroupId::METADATA);
    let part = || {
        let records = [MetadataRecord::ProducerIds {
            next: ProducerId(9),
        }]
        .into();
        EntryBody::Snapshot(SnapshotPart {
            part: 0,
            is_last: true,
            records,
        })
    };

    let bodies = [
        EntryBody::NoOp,
        part(),
        EntryBody::NoOp,
        part(),
        EntryBody::NoOp,
    ];

    for (index, body) in (1..).zip(bodies) {
        let entry = EntryInfo::new(
            GroupId::METADATA,
            EntryId::new(Term(1), Index(index)),
            Offset::ZERO,
            body,
        );

        machine.effects.push(Effect::Append {
            entry,
            payload: None,
        });
    }

    machine.effects.push(Effect::NoteCommit {
        group: GroupId::METADATA,
        commit: Index(5),
    });
    machine.turn();
    machine.finish_sync();
    machine.executor.shutdown(&mut machine.world).unwrap();

    for (segment, first, gaps) in [(1, 2, 0), (2, 1, 1), (3, 4, 0), (4, 1, 1)] {
        let mut after = machine.after_kill();
        let file = format!("/data/groups/0/{segment:016x}.segment");
        after.disk.damage(Path::new(&file), 90, &[0xff; 8]).unwrap();

        let (found, opened) = after.open(GroupId::METADATA);
        let is_gap = |entry: &&EntryInfo| entry.body == EntryBody::Gap { offsets: 0 };
        let seen = (
            found[0].header.id.index,
            found.iter().filter(is_gap).count(),
            opened.last.index,
        );
        assert_eq!(seen, (Index(first), gaps, Index(5)), "segment {segment}");
    }

    let mut after = machine.after_kill();
    after
        .disk
        .damage(
            Path::new("/data/groups/0/0000000000000005.segment"),
            90,
            &[0xff; 8],
        )
        .unwrap();

    after.effects.push(world::open_effect(GroupId::METADATA));
    assert_eq!(
        failed(&after.turn()),
        [GroupId::METADATA],
        "no snapshot covers the last segment"
    );
}
