//! Tests that the scrubber reads every byte, and finds corruption in data that is otherwise never read.

use crate::common::{GROUP, fill, fresh, random, retain, segment_files, sync};
use raftline_proto::ids::Index;
use raftline_storage::sim::LiveCorruption;
use raftline_storage::{Disk, Log, Scrub, SimDisk};
use rand::RngExt;

/// Runs one full pass. Returns the bytes read, and whether any suspect location was corrupt.
fn pass(disk: &SimDisk, log: &Log<SimDisk>, bytes_max: u64) -> (u64, bool) {
    let mut scrub = Scrub::new(disk.clone(), "/data/groups".into());
    let mut read = 0;
    let mut found = false;
    for _ in 0..100_000 {
        let seen = scrub.step(bytes_max).unwrap();
        read += seen.bytes;
        if let Some(suspect) = seen.suspect {
            assert_eq!(suspect.group, GROUP);
            found |= log
                .examine(suspect.sequence, suspect.at)
                .is_err_and(|error| error.is_damage());
        }

        if seen.is_end {
            return (read, found);
        }
    }

    panic!("a pass does not end");
}

#[test]
fn intact_log_passes_after_truncation_and_trimming() {
    let (disk, mut log) = fresh(3000);
    fill(&mut log, 1, 100, 100);
    log.truncate(Index(60)).unwrap();
    fill(&mut log, 2, 30, 900);
    sync(&mut log);
    retain(&mut log, None, Some(0), Index(20)).unwrap();

    for bytes_max in [1, 700, 1 << 20] {
        let (read, found) = pass(&disk, &log, bytes_max);
        assert!(
            read >= log.bytes() && !found,
            "{read} of {}, {found}",
            log.bytes()
        );
    }
}

#[test]
fn any_kind_of_corruption_is_found_at_any_location() {
    for seed in 0..300 {
        let mut rng = random(seed);
        let (disk, mut log) = fresh(3000);
        fill(&mut log, 1, 100, 100);
        log.truncate(Index(60)).unwrap();
        fill(&mut log, 2, 30, 200);
        sync(&mut log);

        let files = segment_files(&disk);
        let file = &files[rng.random_range(0..files.len())];
        let used = disk
            .read(file)
            .unwrap()
            .iter()
            .rposition(|byte| *byte != 0)
            .unwrap() as u64;
        let at = rng.random_range(0..used);
        let rot = match seed % 3 {
            0 => LiveCorruption::Flip {
                at,
                bit: rng.random_range(0..8),
            },
            1 => LiveCorruption::Lost { at },
            _ => LiveCorruption::Shortened { len: at },
        };

        let before = log.replay(Index(0)).collect::<Result<Vec<_>, _>>().unwrap();
        assert!(disk.corrupt_live(file, rot).unwrap());

        let again = log.replay(Index(0)).collect::<Result<Vec<_>, _>>();
        let is_hurt = again.is_err() || at < 64;
        assert!(
            is_hurt || again.is_ok_and(|again| again == before),
            "seed {seed}"
        );

        let (_, found) = pass(&disk, &log, 600);
        assert_eq!(found, is_hurt, "seed {seed}: {rot:?} of {}", file.display());
    }
}

#[test]
fn missing_empty_and_deleted_group_directories_are_skipped() {
    let disk = SimDisk::new();
    let mut scrub = Scrub::new(disk.clone(), "/data/groups".into());
    assert!(scrub.step(100).unwrap().is_end, "there is nothing yet");
    disk.create_dir_all(std::path::Path::new("/data/groups/7"))
        .unwrap();
    disk.create_dir_all(std::path::Path::new("/data/groups/8.deleted"))
        .unwrap();
    assert!(scrub.step(100).unwrap().is_end);
}

#[test]
fn a_pass_ends_although_the_log_grows_faster_than_it_is_read() {
    let (disk, mut log) = fresh(3000);
    fill(&mut log, 1, 100, 100);
    sync(&mut log);

    let mut scrub = Scrub::new(disk.clone(), "/data/groups".into());
    let step_count_max = 2 * segment_files(&disk).len();
    for _ in 0..step_count_max {
        if scrub.step(1 << 20).unwrap().is_end {
            return;
        }

        fill(&mut log, 1, 100, 100);
        sync(&mut log);
    }

    panic!("the pass does not end");
}
