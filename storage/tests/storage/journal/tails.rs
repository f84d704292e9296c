//! Tests of lazy segment writes: entries that wait in memory, their budget, direct I/O, and a journal that grows.

use super::SEGMENT_BYTES;
use super::rig::{LIMITS, LOGS, Rig, dir, file};
use crate::common::{GROUP, contents, options, random, sync};
use raftline_proto::entry::{EntryHeader, EntryKind};
use raftline_proto::ids::{EntryId, GroupId, Index, Offset, Position, Term};
use raftline_storage::{Disk, DiskFile, LapLimits, Log, RealDisk, TailBudget, TailLimits};
use rand::RngExt;

/// Returns limits under which small appends may hold `small_bytes` in total.
pub fn limits(small_bytes: u64, direct_bytes_min: u64) -> TailLimits {
    TailLimits {
        budget: TailBudget::new(2 * small_bytes),
        log_bytes_max: 4000,
        direct_bytes_min,
    }
}

fn lazy_rig(limits: &TailLimits) -> Rig {
    let mut rig = Rig::new(SEGMENT_BYTES);
    rig.tails = Some(limits.clone());
    rig
}

#[test]
fn segments_are_written_once_and_before_their_journal_space_is_reused() {
    let limits = limits(1 << 20, u64::MAX);
    let mut rig = lazy_rig(&limits);
    let before = rig.disk.counters().writes;
    for _ in 0..5 {
        rig.append_to_all(100);
        assert_eq!(rig.sync(), LOGS);
    }

    assert_eq!(
        rig.disk.counters().writes - before,
        5,
        "only the journal is written"
    );
    assert!(
        rig.durable.iter().all(|entries| entries.len() == 6),
        "the entries are readable"
    );

    rig.restart(rig.disk.durable());

    rig.checkpoint();
    assert_eq!(
        rig.disk.counters().writes - before,
        5 + LOGS as u64 + 1,
        "each segment, and the journal's header"
    );
    assert_eq!(limits.budget.held(), 0);

    let cut = rig.disk.durable();
    cut.remove(&file()).unwrap();
    rig.restart(cut);
}

#[test]
fn reads_cross_from_the_file_into_memory_also_on_another_thread() {
    let mut rig = lazy_rig(&limits(1 << 20, u64::MAX));
    for _ in 0..5 {
        assert!(rig.append(0, 1, 100));
    }

    let log = &rig.logs[0];
    assert!(log.tail_bytes() > 500);

    for from in 0..6 {
        let batches = log
            .read_batches(Offset(from), Offset(6), u64::MAX)
            .unwrap()
            .batches;
        assert!(
            batches.iter().eq(contents(log)
                .iter()
                .skip(from.try_into().unwrap())
                .map(|(_, it)| it))
        );
    }

    let deferred = log.defer_entries(Index(1), Index(7), u64::MAX).unwrap();
    assert_eq!(deferred.run().unwrap().up_to, Index(7));
}

#[test]
fn the_budget_and_the_limit_per_log_bound_the_memory() {
    for small_bytes in [3000, 1 << 20] {
        let limits = limits(small_bytes, u64::MAX);
        let mut rig = lazy_rig(&limits);
        for _ in 0..50 {
            rig.append_to_all(300);

            // Each tail is also charged for the space that its buffer has for up to three more entries.
            let spare = limits.budget.held() - rig.logs.iter().map(Log::tail_bytes).sum::<u64>();
            assert!(spare <= LOGS as u64 * 3 * 348, "{spare}");
            assert!(
                limits.budget.held() <= small_bytes
                    && rig.logs[0].tail_bytes() <= limits.log_bytes_max
            );
        }

        rig.sync();
        rig.restart(rig.disk.durable());
        rig.append_to_all(300);
        drop(rig);
        assert_eq!(limits.budget.held(), 0);
    }
}

#[test]
fn an_exhausted_budget_still_writes_several_appends_at_once() {
    let mut rig = lazy_rig(&limits(LOGS as u64 * 4 * 148, u64::MAX));
    let before = rig.disk.counters().writes;
    for _ in 0..41 {
        rig.append_to_all(100);
    }

    assert_eq!(rig.disk.counters().writes - before, LOGS as u64 * 10);
}

#[test]
fn without_a_journal_the_fsync_writes_the_tail() {
    let mut rig = Rig::without_journal(SEGMENT_BYTES);
    rig.tails = Some(limits(1 << 20, u64::MAX));
    rig.append_to_all(100);
    assert_eq!((rig.sync(), rig.logs[0].tail_bytes()), (0, 0));
    rig.restart(rig.disk.durable());
}

#[test]
fn a_failed_write_of_a_tail_fails_the_checkpoint_and_loses_nothing() {
    let mut rig = lazy_rig(&limits(1 << 20, u64::MAX));
    rig.append_to_all(100);
    assert_eq!(rig.sync(), LOGS);
    rig.journal.end_lap();
    rig.disk.fail_next_write(10);
    assert!(rig.work().is_err());
    rig.restart(rig.disk.crash(1));
}

#[test]
fn only_followers_without_consumers_use_direct_writes() {
    let mut rig = lazy_rig(&limits(1 << 20, 128 << 10));
    assert!(rig.logs[3].begin_read(Offset(0), Offset(1), 100).is_ok());
    rig.append_to_all(200 << 10);
    assert_eq!((rig.sync(), rig.disk.counters().direct_writes), (0, 1));
    let found = Log::inspect(rig.disk.durable(), &dir(1), GroupId(1), rig.floors[1]).unwrap();
    assert!(contents(&found) == rig.durable[1]);
}

#[test]
fn a_journal_that_many_logs_use_is_enlarged_without_losing_entries() {
    let mut rig = Rig::of(
        LOGS,
        LapLimits {
            large_bytes: 4 * LIMITS.bytes,
            ..LIMITS
        },
        SEGMENT_BYTES,
    );
    rig.tails = Some(limits(1 << 20, u64::MAX));
    rig.work().unwrap();

    let journaled = [(); 3].map(|()| {
        rig.append_to_all(300);
        let journaled = rig.sync();
        if let Some(job) = rig.journal.next_job() {
            rig.journal.done(rig.now, job.run()).unwrap();
        }
        for seed in 0..10 {
            drop(rig.restart(rig.disk.crash(seed)));
        }
        journaled
    });
    assert_eq!(
        journaled,
        [LOGS, 0, LOGS],
        "the logs fsync their own files while the journal is replaced"
    );
    assert!(rig.disk.open(&file()).unwrap().len().unwrap() > 8 * LIMITS.bytes);
}

/// Returns a rig whose `logs` have enlarged the journal as far as `free_bytes` of disk space allow.
fn enlarged(logs: usize, lap_bytes: u64, free_bytes: u64) -> Rig {
    let limits = LapLimits {
        bytes: lap_bytes,
        large_bytes: 8 * lap_bytes,
        ..LIMITS
    };
    let mut rig = Rig::of(logs, limits, SEGMENT_BYTES);
    rig.work().unwrap();
    rig.append_to_all(usize::try_from(lap_bytes).unwrap() / 8 / logs);
    assert_eq!(rig.sync(), logs);

    rig.disk
        .set_capacity(Some(rig.disk.used_bytes() + free_bytes));
    rig.work().unwrap();
    rig
}

#[test]
fn the_journal_grows_with_its_logs_up_to_its_limit_and_the_free_space() {
    let lap_kib = |logs, free_bytes| {
        enlarged(logs, 8192, free_bytes)
            .journal
            .space()
            .unwrap()
            .free_bytes
            >> 10
    };

    assert_eq!(
        [2, 4, 8, 32].map(|logs| lap_kib(logs, 1 << 30)),
        [16, 32, 64, 64]
    );
    assert_eq!(
        [2 << 20, 1 << 20, 0].map(|free_bytes| lap_kib(8, free_bytes)),
        [32, 16, 8]
    );
}

#[test]
fn direct_writes_to_an_enlarged_journal_keep_the_records_in_a_shared_block() {
    let mut rig = enlarged(12, 512 << 10, 1 << 30);
    for bytes in [1, 100_001, 333] {
        rig.append_to_all(bytes);
        assert_eq!(rig.sync(), 12);
    }

    assert_eq!(
        rig.disk.counters().direct_writes,
        4,
        "the large round takes two"
    );
    rig.restart(rig.disk.durable());
}

/// Several threads fsync at once, so that two of their direct writes would share a block if they could overlap.
#[test]
fn concurrent_direct_writes_to_a_real_file_keep_every_byte() {
    let root = tempfile::tempdir().unwrap();
    let seed = 59;
    println!("seed {seed}");

    let open = || {
        let disk = RealDisk::new(root.path()).unwrap();
        Log::open(
            disk,
            &root.path().join("groups/7"),
            GROUP,
            options(16 << 20),
            Position::ZERO,
        )
        .unwrap()
    };
    let mut log = open();
    let mut rng = random(seed);
    let limits = limits(64 << 20, 1);
    let mut written = Vec::new();

    std::thread::scope(|scope| {
        for index in 1..=120 {
            let mut payload =
                vec![0; [1, 4096, 5000, 150_000, 2_500_000][rng.random_range(0..30) % 25 / 6]];
            rng.fill(&mut payload[..]);

            let header = EntryHeader {
                group: GROUP,
                id: EntryId::new(Term(1), Index(index)),
                kind: EntryKind::Data,
                base_offset: log.next_offset(),
                record_count: 1,
                payload_bytes: payload.len().try_into().unwrap(),
            };

            log.append_encoded(
                &[header],
                [&header.encode(&[&payload])[..], &payload].concat().into(),
            );
            log.write_lazily(&limits).unwrap();
            assert_eq!(
                log.read_entries(Index(index), Index(index + 1), 1)
                    .unwrap()
                    .bytes,
                header.entry_bytes()
            );

            written.push((header, payload.into()));
            let ticket = log.begin_sync().unwrap();
            scope.spawn(move || ticket.run().unwrap());
        }
    });

    sync(&mut log);
    assert!(contents(&log) == written && contents(&open()) == written);
}
