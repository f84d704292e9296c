use super::*;
use crate::sim::{LiveCorruption, Rng, SimDisk};
use raftline_proto::ids::{NodeId, Term};

pub(super) const SHARD: u32 = 3;

pub(super) fn dir() -> PathBuf {
    PathBuf::from("/data/shard-3")
}

pub(super) fn disk() -> SimDisk {
    let disk = SimDisk::new();
    disk.create_dir_all(Path::new("/data")).unwrap();
    disk.sync_dir(Path::new("/")).unwrap();
    disk
}

pub(super) fn open(disk: &SimDisk) -> StateFile<SimDisk> {
    StateFile::open(disk.clone(), &dir(), SHARD).unwrap()
}

pub(super) fn vote(term: u64, node: u32) -> HardState {
    HardState {
        term: Term(term),
        voted_for: Some(NodeId(node)),
        ..HardState::default()
    }
}

pub(super) fn flush(state: &mut StateFile<SimDisk>, lazy: LazyWrites) -> bool {
    let Some(ticket) = state.begin_sync(lazy).unwrap() else {
        return false;
    };
    ticket.run().unwrap();
    state.done(ticket);
    true
}

fn groups(state: &StateFile<SimDisk>) -> Vec<(GroupId, GroupState)> {
    state.groups().collect()
}

#[test]
fn an_election_storm_costs_one_sync() {
    let disk = disk();
    let mut state = open(&disk);
    assert!(state.recovery().created);

    let before = disk.counters();
    for group in 0..1000 {
        state.set_hard_state(GroupId(group), vote(5, 2));
    }

    let ticket = state.begin_sync(LazyWrites::Hold).unwrap().unwrap();
    assert_eq!(ticket.hard_states().len(), 1000);
    assert_eq!(
        StateFile::inspect(&disk.durable(), &dir(), SHARD)
            .unwrap()
            .len(),
        0
    );

    ticket.run().unwrap();
    state.done(ticket);
    let after = disk.counters();
    assert_eq!(
        (
            after.file_syncs - before.file_syncs,
            after.writes - before.writes
        ),
        (1, 1)
    );

    let kept = StateFile::inspect(&disk.durable(), &dir(), SHARD).unwrap();
    assert!(kept.len() == 1000 && kept.values().all(|kept| kept.hard_state == vote(5, 2)));

    let state = open(&disk.durable());
    assert_eq!(state.get(GroupId(999)).hard_state, vote(5, 2));
    assert!(!state.recovery().created);
}

#[test]
fn hints_and_floors_are_written_with_a_hard_state_or_a_flush() {
    let disk = disk();
    let mut state = open(&disk);
    state.note_commit(GroupId(1), Index(10));
    state.note_floor(GroupId(1), Position(500));
    state.note_floor(GroupId(2), Position(700));
    assert!(!flush(&mut state, LazyWrites::Hold));

    state.set_hard_state(GroupId(1), vote(1, 1));
    assert!(flush(&mut state, LazyWrites::Hold));

    let kept = open(&disk.durable());
    assert_eq!(
        kept.get(GroupId(1)),
        GroupState {
            hard_state: vote(1, 1),
            commit_hint: Index(10),
            floor: Position(500)
        }
    );
    assert_eq!(kept.get(GroupId(2)), GroupState::default());
    assert!(flush(&mut state, LazyWrites::Flush));
    assert_eq!(open(&disk.durable()).get(GroupId(2)).floor, Position(700));

    // Floors and hints never decrease.
    state.note_floor(GroupId(2), Position(600));
    state.note_commit(GroupId(1), Index(9));
    assert!(!flush(&mut state, LazyWrites::Flush));
}

#[test]
fn floors_in_adjacent_and_distant_slots_are_all_written() {
    let disk = disk();
    let raised = [1, 2, 66, 131, 400];
    let mut state = open(&disk);
    for group in 1..=400 {
        state.note_floor(GroupId(group), Position(1));
    }

    flush(&mut state, LazyWrites::Flush);
    state.write_floors().unwrap();
    for group in raised.iter() {
        state.note_floor(GroupId(*group), Position(2));
    }
    state.write_floors().unwrap();

    let next = open(&disk);
    assert!(
        (1..=400)
            .filter(|group| next.get(GroupId(*group)).floor == Position(2))
            .eq(raised)
    );
}

#[test]
fn idle_shard_stops_writing() {
    let disk = disk();
    let mut state = open(&disk);
    assert!(
        !flush(&mut state, LazyWrites::Flush),
        "a new file needs nothing"
    );

    state.set_hard_state(GroupId(1), vote(1, 1));
    assert!(flush(&mut state, LazyWrites::Hold));

    // One more record marks the vote as fsynced, and then writes stop.
    assert!(flush(&mut state, LazyWrites::Flush));
    assert!(!flush(&mut state, LazyWrites::Flush) && !state.is_due(LazyWrites::Flush));

    // A floor written after the vote's fsync serves as that mark too.
    state.set_hard_state(GroupId(1), vote(2, 1));
    assert!(flush(&mut state, LazyWrites::Hold));

    state.note_floor(GroupId(1), Position(5));
    assert!(flush(&mut state, LazyWrites::Flush));
    assert!(!flush(&mut state, LazyWrites::Flush));
}

#[test]
fn corruption_of_a_synced_record_is_rejected_with_its_location() {
    let disk = disk();
    let mut state = open(&disk);
    for term in 1..=5 {
        state.set_hard_state(GroupId(7), vote(term, 1));
        assert!(flush(&mut state, LazyWrites::Hold));
    }

    assert!(flush(&mut state, LazyWrites::Flush));

    // Slot 0 is the header, slots 1 to 5 are the votes, and slot 6 marks the last vote as fsynced.
    for slot in 0..6 {
        for damage in [&[0xff; 8][..], &[0; 64]] {
            let disk = disk.kill();
            disk.damage(
                &dir().join("state"),
                slot * 64 + if damage.len() == 8 { 30 } else { 0 },
                damage,
            )
            .unwrap();

            let Err(error) = StateFile::open(disk.clone(), &dir(), SHARD) else {
                panic!("slot {slot} was opened")
            };
            let StateError::Damaged { file, at, .. } = &error else {
                panic!("{error}")
            };

            assert_eq!((file, *at), (&dir().join("state"), slot * 64));
            assert!(
                error.to_string().contains("stores the broker's votes"),
                "{error}"
            );
        }
    }

    // The mark itself was never acted on.
    disk.damage(&dir().join("state"), 6 * 64, &[0xff; 64])
        .unwrap();

    let state = open(&disk);
    assert_eq!(
        (
            state.get(GroupId(7)).hard_state,
            state.recovery().records_cut
        ),
        (vote(5, 1), 1)
    );
}

#[test]
fn torn_tail_is_truncated() {
    for seed in 0..200 {
        let disk = disk();
        let mut state = open(&disk);
        let mut rng = Rng::new(seed);
        state.set_hard_state(GroupId(1), vote(1, 1));
        assert!(flush(&mut state, LazyWrites::Hold));

        let durable = groups(&state);
        // These records are not fsynced, so each may or may not survive.
        for term in 2..2 + rng.below(20) {
            state.set_hard_state(GroupId(rng.below(9)), vote(term, 2));
            drop(state.begin_sync(LazyWrites::Hold).unwrap());
        }

        let disk = disk.crash(seed);
        let found = open(&disk);
        assert!(
            found.get(GroupId(1)).hard_state.term >= durable[0].1.hard_state.term,
            "seed {seed}"
        );

        // The recovered state is durable and survives another crash.
        let again = open(&disk.crash(seed));
        assert_eq!(groups(&again), groups(&found), "seed {seed}");
    }
}

#[test]
fn random_operations_and_crashes_lose_no_synced_state() {
    for seed in 0..150 {
        let passed = std::panic::catch_unwind(|| random_life(seed));
        assert!(passed.is_ok(), "seed {seed}");
    }
}

/// Runs random operations, and checks that each restart finds every group between its confirmed and its latest state.
fn random_life(seed: u64) {
    let mut rng = Rng::new(seed);
    let mut disk = disk();
    let mut state = open(&disk);
    let mut confirmed: BTreeMap<GroupId, GroupState> = BTreeMap::new();

    for _ in 0..400 {
        let group = GroupId(rng.below(6));
        let term = state.get(group).hard_state.term;
        match rng.below(40) {
            0..16 => state.set_hard_state(group, vote(term.0 + 1, 1)),
            16..20 => state.note_floor(group, Position(rng.below(10_000))),
            20..22 => {
                // Change many groups at once, to trigger occasional rewrites.
                for group in 0..500 {
                    state.note_commit(GroupId(1000 + group), Index(rng.below(1000)));
                }
            }
            22..36 => {
                let lazy = if rng.coin() {
                    LazyWrites::Flush
                } else {
                    LazyWrites::Hold
                };

                if flush(&mut state, lazy) {
                    for (group, now) in state.groups() {
                        let kept = confirmed.entry(group).or_default();
                        kept.hard_state = now.hard_state;
                        if lazy == LazyWrites::Flush {
                            *kept = now;
                        }
                    }
                }
            }
            36 => {
                // The ticket is never confirmed.
                let ticket = state.begin_sync(LazyWrites::Flush).unwrap();
                if rng.coin() {
                    drop(ticket.map(|ticket| ticket.run()));
                }
            }
            fate => {
                let now: BTreeMap<GroupId, GroupState> = state.groups().collect();
                if fate == 37 {
                    disk.fail_next_sync();
                    drop(
                        state
                            .begin_sync(LazyWrites::Flush)
                            .ok()
                            .flatten()
                            .map(|ticket| ticket.run()),
                    );
                }

                disk = if fate == 39 {
                    disk.crash(seed)
                } else {
                    disk.kill()
                };
                state = open(&disk);

                for (group, now) in &now {
                    let found = state.get(*group);
                    let before = confirmed.get(group).copied().unwrap_or_default();
                    let terms = before.hard_state.term..=now.hard_state.term;
                    assert!(
                        terms.contains(&found.hard_state.term),
                        "{group}: {found:?} of {before:?} to {now:?}"
                    );
                    assert!((before.floor..=now.floor).contains(&found.floor));
                    assert!((before.commit_hint..=now.commit_hint).contains(&found.commit_hint));
                }

                // All state that a restart finds is durable.
                confirmed = state.groups().collect();
                assert_eq!(
                    StateFile::inspect(&disk.durable(), &dir(), SHARD).unwrap(),
                    confirmed
                );
            }
        }
    }
}

#[test]
fn file_is_rewritten_when_most_records_are_obsolete() {
    let disk = disk();
    let mut state = open(&disk);
    let mut largest = 0;
    for term in 1..=5000 {
        state.set_hard_state(GroupId(term % 3), vote(term, 1));
        assert!(flush(&mut state, LazyWrites::Hold));
        largest = largest.max(disk.read(&dir().join("state")).unwrap().len());
    }

    assert!(largest <= 160 << 10, "{largest} bytes for three groups");
    assert_eq!(disk.list(&dir()).unwrap(), ["floors", "state"]);
    assert_eq!(groups(&open(&disk.durable())), groups(&state));
}

#[test]
fn writing_votes_never_fsyncs_on_the_calling_thread() {
    let disk = disk();
    let mut state = open(&disk);
    let mut written_anew = 0;
    let mut term = 0;

    while written_anew < 3 {
        term += 1;
        state.set_hard_state(GroupId(term % 3), vote(term, 1));
        let before = disk.counters();
        let ticket = state
            .begin_sync(LazyWrites::Hold)
            .unwrap()
            .expect("a vote is due");

        let after = disk.counters();
        assert_eq!(
            (after.file_syncs, after.dir_syncs),
            (before.file_syncs, before.dir_syncs)
        );
        assert_eq!(disk.list(&dir()).unwrap(), ["floors", "state"]);

        if matches!(ticket.work, StateWork::Rewrite(_)) {
            written_anew += 1;
            state.set_hard_state(GroupId(0), vote(term + 1, 2));
            assert!(
                state.begin_sync(LazyWrites::Hold).unwrap().is_none(),
                "a write to the old file would be lost"
            );

            ticket.run().unwrap();
            assert_eq!(
                open(&disk.durable()).get(GroupId(term % 3)).hard_state,
                vote(term, 1)
            );
            assert!(state.done(ticket).is_some(), "the old file is to be closed");

            term += 1;
            assert!(flush(&mut state, LazyWrites::Hold), "the vote that waited");
        } else {
            ticket.run().unwrap();
            assert!(state.done(ticket).is_none());
        }

        let group = GroupId(term % 3);
        assert_eq!(
            open(&disk.durable()).get(group).hard_state,
            state.get(group).hard_state
        );
    }
}

#[test]
fn a_removed_group_is_forgotten() {
    let disk = disk();
    let mut state = open(&disk);
    state.set_hard_state(GroupId(1), vote(1, 1));
    state.note_floor(GroupId(2), Position(5));
    assert!(flush(&mut state, LazyWrites::Flush));

    state.remove(GroupId(1), Index(7));
    state.remove(GroupId(9), Index(6));
    assert!(flush(&mut state, LazyWrites::Hold));

    let disk = disk.durable();
    let mut next = open(&disk);
    assert_eq!(
        (groups(&next).len(), next.deletions_through()),
        (1, Index(7))
    );

    // A known removal is not written again. Removing an unknown group still records the metadata index.
    next.remove(GroupId(1), Index(7));
    assert!(!next.is_due(LazyWrites::Hold));

    next.remove(GroupId(5), Index(8));
    assert!(flush(&mut next, LazyWrites::Hold));
    assert_eq!(open(&disk.durable()).deletions_through(), Index(8));
}

/// Regression test for simulator seed 712316: a recreated replica's log was expected to reach the fsynced position of
/// the deleted one.
#[test]
fn recreated_group_does_not_inherit_the_old_floor() {
    for is_told in [true, false] {
        let disk = disk();
        let mut state = open(&disk);
        state.set_hard_state(GroupId(1), vote(1, 1));
        state.note_floor(GroupId(1), Position(500));
        assert!(flush(&mut state, LazyWrites::Flush));

        // Reopening makes the known floors durable in the floors file.
        let mut state = open(&disk);
        state.remove(GroupId(1), Index(7));
        assert!(flush(&mut state, LazyWrites::Hold));

        if is_told {
            state.prepare_recreate(Index(8));
        }
        state.write_floors().unwrap();
        state.set_hard_state(GroupId(1), vote(2, 1));
        assert!(flush(&mut state, LazyWrites::Hold));

        let floor = open(&disk.durable()).get(GroupId(1)).floor;
        assert_eq!(floor == Position::ZERO, is_told, "{floor:?}");
    }
}

#[test]
fn old_floor_is_erased_even_if_no_file_can_be_created() {
    let shortages: [fn(&SimDisk); 2] = [
        |disk| disk.set_descriptors_max(Some(0)),
        |disk| disk.set_capacity(Some(disk.used_bytes())),
    ];

    for shortage in shortages {
        let disk = disk();
        let group = GroupId(1);
        let mut state = open(&disk);
        state.note_floor(group, Position(500));
        flush(&mut state, LazyWrites::Flush);

        let mut state = open(&disk);
        state.remove(group, Index(7));
        flush(&mut state, LazyWrites::Hold);
        shortage(&disk);
        state.prepare_recreate(Index(8));

        // The broker continues whatever the result.
        drop(state.write_floors());
        state.set_hard_state(group, vote(2, 1));
        flush(&mut state, LazyWrites::Hold);

        let after = disk.durable();
        after.set_capacity(None);
        assert_eq!(
            StateFile::floors_file(&disk.kill(), &dir()).unwrap(),
            FloorsFile::Own
        );
        assert_eq!(open(&after).get(group).floor, Position::ZERO);
    }
}

#[test]
fn full_disk_keeps_all_records_pending() {
    let disk = disk();
    let mut state = open(&disk);
    disk.set_capacity(Some(disk.used_bytes()));

    let mut term = 0;
    let error = loop {
        term += 1;
        state.set_hard_state(GroupId(1), vote(term, 1));
        match state.begin_sync(LazyWrites::Hold) {
            Ok(ticket) => drop(state.done(ticket.inspect(|ticket| ticket.run().unwrap()).unwrap())),
            Err(error) => break error,
        }
    };
    assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    assert!(term > 500, "space for votes is preallocated");

    disk.set_capacity(None);
    assert!(flush(&mut state, LazyWrites::Hold));
    assert_eq!(
        open(&disk.durable()).get(GroupId(1)).hard_state,
        vote(term, 1)
    );
}

#[test]
fn files_of_another_shard_or_a_newer_version_are_rejected() {
    let disk = disk();
    drop(open(&disk));
    let error = StateFile::open(disk.clone(), &dir(), 4).err().unwrap();
    assert!(matches!(
        error,
        StateError::WrongShard {
            expected: 4,
            found: 3,
            ..
        }
    ));
    assert!(error.to_string().contains("mixed up"));

    let mut header = disk.read(&dir().join("state")).unwrap()[..64].to_vec();
    header[8] = 2;
    let crc = crc32fast::hash(&header[4..]);
    header[..4].copy_from_slice(&crc.to_le_bytes());
    disk.damage(&dir().join("state"), 0, &header).unwrap();

    let error = StateFile::open(disk, &dir(), SHARD).err().unwrap();
    assert!(matches!(
        error,
        StateError::NewerVersion {
            found: 2,
            known: 1,
            ..
        }
    ));
    assert!(error.to_string().contains("run a newer Raftline"));
}

#[test]
#[should_panic(expected = "the vote in term 4 changes")]
fn second_vote_in_a_term_panics() {
    let mut state = open(&disk());
    state.set_hard_state(GroupId(1), vote(4, 1));
    state.set_hard_state(GroupId(1), vote(4, 2));
}

#[test]
#[should_panic(expected = "the term falls from 4 to 3")]
fn decreasing_term_panics() {
    let mut state = open(&disk());
    state.set_hard_state(GroupId(1), vote(4, 1));
    state.set_hard_state(GroupId(1), vote(3, 1));
}

#[test]
fn leftovers_of_a_failed_write_never_override_a_later_vote() {
    let disk = disk();
    let mut state = open(&disk);
    let first = GroupId(1);
    let second = GroupId(2);
    state.note_commit(first, Index(7));
    state.set_hard_state(second, vote(5, 2));

    // The write fails before its last byte, which is zero, so both records are complete. The second holds term 5.
    disk.fail_next_write(2 * 64 - 1);
    assert!(state.begin_sync(LazyWrites::Flush).is_err());

    // The retry holds one record, with a newer vote.
    state.set_hard_state(second, vote(6, 3));
    assert!(flush(&mut state, LazyWrites::Hold));

    let kept = StateFile::inspect(&disk.durable(), &dir(), SHARD).unwrap();
    assert_eq!(kept[&second].hard_state, vote(6, 3));
}

/// Returns a disk whose state file has fsynced votes in terms 1 to `count`, but no later record that marks them as
/// fsynced.
fn voted(count: u64) -> SimDisk {
    let disk = disk();
    let mut state = open(&disk);
    for term in 1..=count {
        state.set_hard_state(GroupId(7), vote(term, 1));
        assert!(flush(&mut state, LazyWrites::Hold));
        state.write_floors().unwrap();
    }
    disk
}

#[test]
fn loss_of_the_last_records_is_detected_without_a_mark() {
    let disk = voted(20);
    for at in 1..=20 {
        let disk = disk.kill();
        disk.damage(
            &dir().join("state"),
            at * 64,
            &[0; 20 * 64][..usize::try_from(21 - at).unwrap() * 64],
        )
        .unwrap();

        let error = StateFile::open(disk.clone(), &dir(), SHARD).err();
        assert!(
            matches!(&error, Some(StateError::Damaged { at: found, .. }) if *found == at * 64),
            "{error:?}"
        );
    }

    for used in [1, 2, 3] {
        let disk = disk.kill();
        assert!(
            disk.corrupt_live(
                &dir().join("state"),
                LiveCorruption::Shortened {
                    len: 21 * 64 * used / 4
                }
            )
            .unwrap()
        );

        let error = StateFile::open(disk, &dir(), SHARD)
            .err()
            .expect("votes are gone");
        assert!(matches!(error, StateError::Shortened { .. }), "{error}");
    }

    assert_eq!(open(&disk.kill()).get(GroupId(7)).hard_state, vote(20, 1));
}

#[test]
fn record_from_an_older_generation_is_rejected() {
    let disk = voted(5);
    let old = disk.read(&dir().join("state")).unwrap();
    let mut state = open(&disk);
    state.set_hard_state(GroupId(7), vote(6, 2));
    assert!(flush(&mut state, LazyWrites::Hold));

    state.write_floors().unwrap();

    // Simulate a lost write of the last vote, with the sector still holding record 2 of the previous file.
    disk.damage(&dir().join("state"), 128, &old[128..192])
        .unwrap();

    let error = StateFile::open(disk.kill(), &dir(), SHARD)
        .err()
        .expect("a vote is gone");
    assert!(
        matches!(
            error,
            StateError::Damaged {
                at: 128,
                reason: SlotError::Generation { found: 1, .. },
                ..
            }
        ),
        "{error:?}"
    );
}

#[test]
fn latest_floors_survive_a_kill_and_are_never_too_high_after_a_power_cut() {
    let disk = disk();
    let mut state = open(&disk);
    for group in 0..50 {
        state.set_hard_state(GroupId(group), vote(1, 1));
    }
    assert!(flush(&mut state, LazyWrites::Hold));

    for round in 1..20 {
        for group in 0..50 {
            state.note_floor(GroupId(group), Position(round * 1000 + group));
        }
        state.remove(GroupId(round), Index::ZERO);
        state.write_floors().unwrap();
    }

    let next = open(&disk.kill());
    for group in 20..50 {
        assert_eq!(next.get(GroupId(group)).floor, Position(19_000 + group));
    }

    for seed in 0..50 {
        let next = open(&disk.crash(seed));
        for (group, state) in groups(&next) {
            assert!(
                state.floor <= Position(19_000 + group.0),
                "seed {seed}: {state:?}"
            );
        }
    }
}

#[test]
fn record_count_never_decreases_and_restarts_do_not_raise_it() {
    for seed in 0..50 {
        let mut rng = Rng::new(seed);
        let mut disk = disk();
        let mut told = 0;
        let mut term = 0;

        for _ in 0..12 {
            let mut state = open(&disk);
            assert!(
                state.recorded() >= told,
                "seed {seed}: {} after {told}",
                state.recorded()
            );

            for _ in 0..rng.below(2500) {
                term += 1;
                state.set_hard_state(GroupId(rng.below(9)), vote(term, 1));
                let before = state.recorded();
                let ticket = state
                    .begin_sync(LazyWrites::Hold)
                    .unwrap()
                    .expect("a vote is due");
                assert_eq!(state.recorded(), before, "only what is synced counts");

                ticket.run().unwrap();
                state.done(ticket);
                assert!(state.recorded() > before);
            }

            told = state.recorded();
            drop(state.begin_sync(LazyWrites::Flush).unwrap());
            disk = if rng.coin() {
                disk.crash(seed)
            } else {
                disk.kill()
            };
        }

        // An old copy of a directory must not catch up through repeated restarts.
        let found = open(&disk).recorded();
        for _ in 0..20 {
            disk = disk.kill();
            assert_eq!(open(&disk).recorded(), found);
        }
    }
}

#[test]
fn power_cut_does_not_restore_the_floor_of_a_removed_group() {
    let gone = GroupId(1);
    let other = GroupId(2);
    let disk = disk();
    let mut state = open(&disk);
    state.note_floor(gone, Position(1562));
    flush(&mut state, LazyWrites::Flush);

    // Opening the state file fsyncs the floors.
    let disk = disk.kill();
    let mut state = open(&disk).rewritten_from(4);
    state.remove(gone, Index(24));

    for term in 1..40 {
        state.set_hard_state(other, vote(term, 1));
        flush(&mut state, LazyWrites::Hold);
        state.write_floors().unwrap();
        assert_eq!(
            open(&disk.durable()).get(gone),
            GroupState::default(),
            "after term {term}"
        );
    }
}
