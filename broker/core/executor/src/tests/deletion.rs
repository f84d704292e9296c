//! Tests of replica deletion, including crashes in the middle of it.

use super::world::{GROUP, Machine};
use super::*;

#[test]
fn a_deleted_group_is_gone_even_after_a_power_cut() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.append(1, &[1]);
    machine.turn();
    machine.effects.push(Effect::Delete {
        group: GROUP,
        followed: Index(5),
    });

    machine.turn();

    // The round in flight still fsyncs the directory, but reports nothing for the deleted group.
    assert!(machine.finish_sync().is_empty());
    assert_eq!(machine.world.syncs_failed, 0);

    machine.turn();
    assert_eq!(
        machine.world.deleted,
        [],
        "the state file does not say so yet"
    );

    machine.finish_sync();
    machine.turn();
    assert_eq!(machine.world.deleted, [GROUP]);
    assert_eq!(
        machine.disk.list(Path::new("/data/groups")).unwrap(),
        Vec::<String>::new()
    );

    for seed in 0..10 {
        let mut after = machine.after_power_cut(seed);
        after.turn();
        let left = after
            .disk
            .list(Path::new("/data/groups"))
            .unwrap_or_default();
        assert_eq!(left, Vec::<String>::new(), "seed {seed}");
    }

    assert_eq!(machine.executor.groups_found().unwrap(), []);

    // Deleting a missing group succeeds, because a restart may replay the deletion after the removal.
    machine.effects.push(Effect::Delete {
        group: GROUP,
        followed: Index(5),
    });
    assert!(machine.turn().is_empty());
}

#[test]
fn unfreed_trash_blocks_nothing_and_is_freed_after_a_restart() {
    let mut machine = Machine::new();
    for nth in 1..=4 {
        machine.world.never_frees = true;
        assert_eq!(machine.open(GROUP).1, OpenedGroup::default());
        machine.effects.push(Effect::Delete {
            group: GROUP,
            followed: Index(nth),
        });
        machine.turn();
        machine.finish_sync();
        machine.turn();
        assert_eq!(
            machine.disk.list(Path::new("/data/groups")).unwrap().len() as u64,
            nth
        );

        if nth % 2 == 0 {
            machine = machine.after_kill();
        }
    }

    machine.turn();
    assert_eq!(
        machine.disk.list(Path::new("/data/groups")).unwrap(),
        Vec::<String>::new()
    );
}

/// The replica moves away and back, possibly while background jobs for the old log are still running.
#[test]
fn recreated_replica_starts_empty() {
    for elsewhere in [false, true] {
        let mut machine = Machine::new();
        machine.world.opens_elsewhere = elsewhere;
        machine.world.removes_elsewhere = elsewhere;

        let open = |machine: &mut Machine| {
            machine.effects.push(world::open_effect(GROUP));
            machine.turn();
        };
        open(&mut machine);

        // The first open job finishes only after its group was deleted and created again.
        let late = machine.world.opens.pop();
        if !elsewhere {
            machine.append(1, &[1, 1]);
            machine.turn();
            machine.finish_sync();
            assert!(!machine.world.allocations.is_empty());
        }

        for _ in 0..2 {
            machine.effects.push(Effect::Delete {
                group: GROUP,
                followed: Index(5),
            });
            open(&mut machine);
        }

        if let Some(job) = late {
            machine
                .executor
                .log_opened(job.run(), &mut machine.world, &mut Vec::new());
        }

        let mut found = None;
        for _ in 0..20 {
            let mut answers = machine.turn();
            if !machine.world.rounds.is_empty() {
                answers.extend(machine.finish_sync());
            }

            for (group, allocation) in std::mem::take(&mut machine.world.allocations) {
                let result = allocation.run();
                machine
                    .executor
                    .allocated(group, allocation, result, &mut machine.world);
            }

            for work in std::mem::take(&mut machine.world.removals) {
                machine
                    .executor
                    .files_done(work.run(), &mut machine.world, &mut answers);
            }

            for job in std::mem::take(&mut machine.world.opens) {
                machine
                    .executor
                    .log_opened(job.run(), &mut machine.world, &mut answers);
            }

            for answer in answers {
                match answer {
                    Event::Opened { recovered, .. } => {
                        assert!(found.replace(recovered).is_none(), "twice")
                    }
                    other => panic!("{other:?}"),
                }
            }
        }

        assert_eq!(
            found,
            Some(Box::<OpenedGroup>::default()),
            "elsewhere: {elsewhere}"
        );
        assert_eq!(machine.executor.waiting(), 0);

        machine.next = (Index(1), Offset(0));
        machine.append(9, &[1]);
        assert!(machine.turn().is_empty());
    }
}

#[test]
fn crash_during_deletion_leaves_no_group_that_looks_corrupt() {
    // Each case is the number of steps before the crash, and the seed of a power cut or `None` for a kill.
    let deaths = [0, 1, 2, 3, 4].into_iter().flat_map(|steps| {
        [(steps, None)]
            .into_iter()
            .chain((0..20).map(move |seed| (steps, Some(seed))))
    });

    for (steps, power_cut) in deaths {
        let mut machine = Machine::new();
        machine.open(GROUP);
        machine.append(1, &[1]);
        machine.turn();
        machine.finish_sync();
        machine.turn();
        machine.effects.push(Effect::Delete {
            group: GROUP,
            followed: Index(5),
        });

        for step in 0..steps {
            if step % 2 == 0 {
                machine.turn();
            } else if !machine.world.rounds.is_empty() {
                machine.finish_sync();
            }
        }

        let mut after = power_cut.map_or_else(
            || machine.after_kill(),
            |seed| machine.after_power_cut(seed),
        );

        // A restart opens the group unless the state file has recorded the index of its deletion.
        if after.executor.followed() < Index(5) {
            after.open(GROUP);
            assert_eq!(
                after.world.failed,
                [],
                "{steps} steps, power cut: {power_cut:?}"
            );
        } else {
            assert!(steps > 0, "nothing was written yet");
        }
    }
}

#[test]
fn deletion_frees_space_on_a_full_disk() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.append(1, &[1]);
    machine.turn();
    machine.finish_sync();
    machine.disk.set_capacity(Some(0));

    let mut deleted = 0;
    // Delete groups until the state file is full too.
    for group in 100..10_000 {
        machine.effects.push(Effect::Delete {
            group: GroupId(group),
            followed: Index(group),
        });
        machine.turn();

        if machine.world.rounds.is_empty() {
            break;
        }

        machine.finish_sync();
        deleted += 1;
    }

    assert!(deleted < 9_000, "the disk never was full");
    machine.effects.push(Effect::Delete {
        group: GROUP,
        followed: Index(10_000),
    });
    machine.turn();
    machine.turn();
    assert!(machine.world.deleted.contains(&GROUP));
    assert_eq!(
        machine.disk.list(Path::new("/data/groups")).unwrap(),
        Vec::<String>::new()
    );
}

#[test]
fn failed_fsync_of_the_groups_directory_stops_all_effects() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.append(1, &[1]);
    machine.turn();
    machine.finish_sync();
    machine.executor.deletions.rename_again(GroupId(9));

    let mut done = machine.executor.next_file_work().unwrap().run();
    done.synced = Err(io::Error::other("the sync failed"));
    machine
        .executor
        .files_done(done, &mut machine.world, &mut Vec::new());
    machine.append(1, &[1]);
    machine.turn();
    assert_eq!(machine.world.syncs_failed, 1);
    assert!(machine.world.rounds.is_empty());

    let message = Message::SteppedDown { term: Term(1) };
    machine.effects.push(Effect::Send {
        urgency: Urgency::Now,
        group: GROUP,
        to: PEER,
        message,
    });
    assert!(machine.turn().is_empty());
    assert!(
        machine.world.sent.is_empty(),
        "nothing is performed any more"
    );

    machine.executor.shutdown(&mut machine.world).unwrap();
}
