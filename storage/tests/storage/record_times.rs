//! Tests retention, searches and rolling for stored batches whose headers are wrong, or whose times are unusable. They
//! use the real disk, because a file's modification time holds the arrival time.

use crate::common::{GROUP, Writer, sync};
use raftline_proto::batch::corrections::with_create_time;
use raftline_proto::batch::{BatchHeader, Builder, Codec, stamped};
use raftline_proto::entry::EntryKind;
use raftline_proto::ids::{Index, Offset, Position, Term};
use raftline_proto::time::Timestamp;
use raftline_storage::{CompactionRule, Disk, DiskFile, Log, LogOptions, RealDisk};
use tempfile::TempDir;

const DAY_MS: i64 = 86_400_000;

/// A segment size that gives each batch its own segment.
const ONE_BATCH: u64 = 100;

struct Fixture {
    root: TempDir,
    disk: RealDisk,
    options: LogOptions,
    log: Log<RealDisk>,
    now: i64,
}

impl Fixture {
    fn new(segment_bytes: u64, segment_ms: i64) -> Self {
        let root = tempfile::tempdir().unwrap();
        let disk = RealDisk::new(root.path()).unwrap();
        let options = LogOptions {
            segment_bytes,
            segment_ms,
        };
        let dir = root.path().join("groups/7");

        Self {
            log: Log::open(disk.clone(), &dir, GROUP, options, Position::ZERO).unwrap(),
            now: disk.now().0,
            root,
            disk,
            options,
        }
    }

    /// Appends one record per time, under a header with the max timestamp `declared`.
    fn append_sized(&mut self, codec: Codec, times: &[i64], declared: i64, value_bytes: usize) {
        let offset = self.log.next_offset();
        let mut builder = Builder::new(codec);
        for (time, key) in times.iter().zip(offset.0..) {
            let value = vec![0; value_bytes];
            builder
                .push(
                    Timestamp(*time),
                    Some(&key.to_be_bytes()),
                    Some(&value),
                    &[],
                )
                .unwrap();
        }

        let batch = builder.build();
        let batch = with_create_time(
            &batch,
            BatchHeader::decode(&batch).unwrap(),
            Timestamp(declared),
        );
        let payload = stamped(&batch, offset, Term(1)).concat().into();
        let count = times.len().try_into().unwrap();

        Writer::of(&self.log).push(&mut self.log, 1, EntryKind::Data, count, payload);
        self.log.write().unwrap();
        sync(&mut self.log);
    }

    fn append(&mut self, times: &[i64], declared: i64) {
        self.append_sized(Codec::Lz4, times, declared, 200);
    }

    /// Writes the footers, opens the log again, and appends a new leader's first entry.
    fn restart(&mut self) {
        while let Some(job) = self.log.footer_wanted(self.log.last().index, 0) {
            job.run().unwrap();
        }
        self.reopen();

        Writer::of(&self.log).no_op(&mut self.log, 1);
        self.log.write().unwrap();
        sync(&mut self.log);
    }

    fn reopen(&mut self) {
        let dir = self.root.path().join("groups/7");
        let floor = self.log.durable_position();
        self.log = Log::open(self.disk.clone(), &dir, GROUP, self.options, floor).unwrap();
    }

    /// Makes all records so far arrive ten days ago.
    fn backdate(&mut self) {
        let dir = self.root.path().join("groups/7");
        for name in self.disk.list(&dir).unwrap() {
            let file = self.disk.open(&dir.join(name)).unwrap();
            file.set_modified(Timestamp(self.now - 10 * DAY_MS));
        }
        self.reopen();
    }

    /// Returns the offset below which the records are more than `days` old.
    fn expired_below(&self, days: i64) -> u64 {
        let limit = Timestamp(self.now - days * DAY_MS);
        let up_to = self.log.last().index.next();
        let below = || {
            let prefix = self.log.expired_prefix(Some(limit), None, up_to);
            prefix.map_or(0, |prefix| prefix.below.0)
        };

        while let Some(step) = self.log.defer_time_scan(limit, up_to) {
            let before = below();
            step.run().unwrap();
            assert!(before <= below(), "an unread segment expired too early");
        }
        below()
    }

    fn offset_at(&self, time: i64) -> Option<u64> {
        let found = self.log.offset_at(Timestamp(time), self.log.next_offset());
        found.unwrap().map(|(offset, _)| offset.0)
    }
}

#[test]
fn records_under_a_wrong_header_expire_by_their_own_times() {
    for codec in [
        Codec::None,
        Codec::Gzip,
        Codec::Snappy,
        Codec::Lz4,
        Codec::Zstd,
    ] {
        for declared in [-1, 0, 1000] {
            let mut fixture = Fixture::new(ONE_BATCH, i64::MAX);
            let now = fixture.now;
            for days in [6, 4, 2] {
                fixture.append_sized(codec, &[1000, now - days * DAY_MS], declared, 200);
            }

            for _ in 0..2 {
                assert_eq!(
                    [7, 5, 3, 1].map(|days| fixture.expired_below(days)),
                    [0, 2, 4, 6]
                );
                fixture.restart();
                assert_eq!(fixture.offset_at(now - 5 * DAY_MS), Some(3));
            }
        }
    }
}

#[test]
fn a_large_segment_is_read_in_steps_and_searched_among_other_producers() {
    for is_plainly_wrong in [true, false] {
        let mut fixture = Fixture::new(16 << 20, i64::MAX);
        let now = fixture.now;
        let old = now - 30 * DAY_MS;
        fixture.log.set_checks_headers(is_plainly_wrong);

        for nth in 0..20 {
            if nth == 12 {
                fixture.append(&[old, now], if is_plainly_wrong { -1 } else { old });
            }
            fixture.append_sized(Codec::None, &[old], old, 1 << 20);
        }

        assert_eq!(fixture.expired_below(7), 0);
        fixture.restart();
        assert_eq!(fixture.offset_at(now), Some(13));

        fixture.restart();
        let newest = fixture.log.newest(fixture.log.next_offset()).unwrap();
        assert_eq!(newest, Some((Offset(13), Timestamp(now))));
    }
}

#[test]
fn a_truncation_forgets_the_times_that_were_read() {
    let mut fixture = Fixture::new(1 << 20, i64::MAX);
    fixture.append(&[1000], -1);
    fixture.append(&[fixture.now], -1);
    assert_eq!(fixture.expired_below(7), 0);

    fixture.log.truncate(Index(2)).unwrap();
    assert_eq!(fixture.expired_below(7), 1);
}

#[test]
fn an_arrival_survives_restarts_footers_trims_and_compaction() {
    for time in [-1, i64::MAX] {
        let mut fixture = Fixture::new(1 << 20, i64::MAX);
        for _ in 0..3 {
            fixture.append(&[time], time);
            fixture.backdate();
        }
        assert_eq!(fixture.log.segment_count(), 3);

        let arrival = Timestamp(fixture.now - 10 * DAY_MS);
        assert_eq!(fixture.log.compaction_extent().dirty_since, Some(arrival));

        let assert_age = |fixture: &mut Fixture| {
            fixture.restart();
            assert_eq!([11, 9].map(|days| fixture.expired_below(days)), [0, 3]);
        };
        assert_age(&mut fixture);
        assert_age(&mut fixture);

        assert!(fixture.log.trim(Offset(1), Index(3)).unwrap());
        sync(&mut fixture.log);
        assert_age(&mut fixture);

        let rule = CompactionRule {
            through: fixture.log.last().index,
            tombstones_before: Offset::ZERO,
            memory_bytes_max: 1 << 20,
        };
        let compacted = fixture
            .log
            .compaction(rule)
            .unwrap()
            .unwrap()
            .run()
            .unwrap();
        fixture.log.install_all(compacted).unwrap();
        sync(&mut fixture.log);
        assert_age(&mut fixture);
    }
}

#[test]
fn a_restart_continues_a_segment_whose_records_have_just_arrived() {
    let mut fixture = Fixture::new(1 << 20, i64::MAX);
    fixture.append(&[-1], -1);
    fixture.restart();
    assert_eq!(fixture.log.segment_count(), 1);

    fixture.backdate();
    fixture.restart();
    assert_eq!(fixture.log.segment_count(), 2);
}

#[test]
fn a_far_future_time_does_not_hide_a_near_one() {
    let mut fixture = Fixture::new(ONE_BATCH, i64::MAX);
    let now = fixture.now;
    fixture.append(&[now * 1000], now * 1000);
    fixture.append(&[now * 1000, now + DAY_MS], now * 1000);
    fixture.backdate();

    assert!(fixture.log.has_far_future_time());
    assert_eq!(
        [11, 0, -2].map(|days| fixture.expired_below(days)),
        [0, 1, 3]
    );
}

#[test]
fn unusable_times_roll_a_segment_by_their_arrival() {
    let mut fixture = Fixture::new(1 << 20, DAY_MS);
    let now = fixture.now;

    for (time, segments) in [
        (now - 2 * DAY_MS, 1),
        (-1, 2),
        (now, 2),
        (now * 1000, 2),
        (now + 2 * DAY_MS, 3),
    ] {
        fixture.append(&[time], time);
        assert_eq!(fixture.log.segment_count(), segments, "{time}");
    }
}
