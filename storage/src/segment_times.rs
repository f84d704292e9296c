//! A segment's arrival times, and the real timestamps of its records (docs/decisions/0052-record-times.md).
//!
//! The sparse index holds the timestamps that batch headers declare. The records are read only when a deletion or a
//! search depends on them, on another thread, and at most once per process.

use crate::deferred::DeferredRead;
use crate::disk::Disk;
use crate::error::ReadError;
use crate::index::field_at;
use crate::log::Log;
use crate::segment::Segment;
use parking_lot::Mutex;
use raftline_proto::batch::{BatchHeader, HEADER_BYTES, RecordTimes};
use raftline_proto::ids::{Index, Offset};
use raftline_proto::record_time::{HeaderAccuracy, age_origin, is_far_future};
use raftline_proto::time::Timestamp;
use std::ops::ControlFlow;
use std::sync::Arc;

/// The times of a segment that its index does not hold.
#[derive(Clone, Default)]
pub(crate) struct SegmentTimes {
    /// When the first batch reached this replica. After a restart, it equals `last_arrival`.
    pub(crate) first_arrival: Timestamp,
    /// When the last batch reached this replica. The file's modification time keeps it across restarts.
    pub(crate) last_arrival: Timestamp,
    pub(crate) accuracy: HeaderAccuracy,
    /// Whether a batch starts with a record that has no timestamp. A footer does not store this.
    has_missing_time: bool,
    /// The result of reading the records, after each step and as of now. The log's read-only views extend it.
    scans: Arc<Mutex<Vec<TimeScan>>>,
}

/// The timestamps of a segment's records below an offset.
#[derive(Clone, Copy, Default)]
pub(crate) struct TimeScan {
    pub(crate) up_to: Offset,
    pub(crate) times: RecordTimes,
}

/// A segment's age, compared with a retention time.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Age {
    /// Every record has expired, or there is none.
    Old,
    Young,
    /// The headers cannot decide, and the records have not been read yet.
    Unread,
}

impl SegmentTimes {
    /// Returns the times of a segment that is created `now`.
    pub(crate) fn new(now: Timestamp) -> Self {
        let mut times = Self::default();
        times.set_arrival(now);
        times
    }

    /// Checks the header of a new batch, whose payload is in two parts and whose max timestamp is `declared`.
    pub(crate) fn note_header(&mut self, payload: [&[u8]; 2], declared: Timestamp) {
        let base = i64::from_be_bytes(field_at(payload, BASE_TIMESTAMP_AT));
        if (0..=declared.0).contains(&base) {
            return;
        }

        if let Ok(header) = BatchHeader::decode(&field_at::<HEADER_BYTES>(payload, 0)) {
            self.has_missing_time |= base < 0;
            if header.understates_max_timestamp() {
                self.accuracy = HeaderAccuracy::Wrong;
            }
        }
    }

    /// Sets both arrival times to the modification time of the segment's file.
    pub(crate) const fn set_arrival(&mut self, modified: Timestamp) {
        self.first_arrival = modified;
        self.last_arrival = modified;
    }

    /// Adds the times of a later segment that compaction merges into this one.
    pub(crate) fn merge(&mut self, later: &Self) {
        self.last_arrival = self.last_arrival.max(later.last_arrival);
        self.accuracy = self.accuracy.max(later.accuracy);
    }

    /// Forgets the timestamps that were read, because records were removed. A running scan keeps the old value.
    pub(crate) fn forget_scan(&mut self) {
        self.scans = Arc::default();
    }

    pub(crate) fn scan(&self) -> TimeScan {
        self.scans.lock().last().copied().unwrap_or_default()
    }

    /// Returns an offset below which all records are known to be older than `time`.
    pub(crate) fn older_below(&self, time: Timestamp) -> Offset {
        let scans = self.scans.lock();
        let older = scans.iter().rfind(|scan| scan.times.max < Some(time));
        older.map_or(Offset::ZERO, |scan| scan.up_to)
    }

    fn publish(&self, scan: TimeScan) {
        let step_of = |scan: &TimeScan| scan.times.work_bytes / SCAN_STEP_BYTES;
        let mut scans = self.scans.lock();
        let is_full = scans.len() == SCAN_STEPS_KEPT;

        match scans.last_mut() {
            Some(last) if scan.up_to <= last.up_to => {}
            Some(last) if is_full || step_of(last) == step_of(&scan) => *last = scan,
            Some(_) | None => scans.push(scan),
        }
    }
}

impl Segment {
    /// Returns the time from which the age of the first batch is counted.
    pub(crate) fn first_age_origin(&self) -> Option<Timestamp> {
        Some(age_origin(
            self.index.time_first()?,
            self.times.first_arrival,
        ))
    }

    /// Returns whether an append at `now` would noticeably delay the expiry of records that age from their arrival.
    pub(crate) fn must_keep_arrival(&self, now: Timestamp) -> bool {
        self.depends_on_arrival() && now.0.abs_diff(self.times.last_arrival.0) > ARRIVAL_SLACK_MS
    }

    /// Returns whether the headers show a record that ages from its arrival.
    pub(crate) fn depends_on_arrival(&self) -> bool {
        let rolls_by_arrival = self.index.time_first().is_some_and(|time| time.0 < 0);
        rolls_by_arrival || self.times.has_missing_time || self.has_far_future_time()
    }

    /// Compares the youngest record's age with `limit`.
    pub(crate) fn age(&self, limit: Timestamp) -> Age {
        let Some(declared) = self.index.time_max() else {
            return Age::Old;
        };
        let arrival = self.times.last_arrival;

        let scan = self.times.scan();
        if scan.times.age_origin(arrival) >= Some(limit) {
            return Age::Young;
        }
        if scan.up_to >= self.next_offset {
            return Age::Old;
        }

        // The maximum hides the other records' times, which may lie in the near future.
        if self.has_far_future_time() {
            return Age::Unread;
        }
        if declared >= limit {
            return Age::Young;
        }

        // A header alone never deletes a record that arrived within the retention time.
        let is_doubtful = match self.times.accuracy {
            HeaderAccuracy::Plausible => arrival >= limit,
            HeaderAccuracy::Unknown => arrival.0 >= limit.0.saturating_sub(SCAN_PATIENCE_MS),
            HeaderAccuracy::Wrong => true,
        };

        if is_doubtful { Age::Unread } else { Age::Old }
    }

    fn has_far_future_time(&self) -> bool {
        self.index
            .time_max()
            .is_some_and(|time| is_far_future(time, self.times.last_arrival))
    }
}

impl<D: Disk> Log<D> {
    /// Sets whether the broker compares each new batch's header with its records. It does by default.
    pub const fn set_checks_headers(&mut self, checks_headers: bool) {
        self.accuracy = if checks_headers {
            HeaderAccuracy::Plausible
        } else {
            HeaderAccuracy::Unknown
        };
    }

    /// Returns whether a segment has a timestamp more than a century ahead.
    #[must_use]
    pub fn has_far_future_time(&self) -> bool {
        self.segments.iter().any(Segment::has_far_future_time)
    }

    /// Returns whether a search by time may have to read whole segments.
    #[must_use]
    pub fn has_doubtful_headers(&self) -> bool {
        self.segments
            .iter()
            .any(|segment| self.accuracy_of(segment) != HeaderAccuracy::Plausible)
    }

    /// Returns whether [`Log::expired_prefix`] stops at a segment only because its timestamps have not been read.
    #[must_use]
    pub fn needs_time_scan(&self, older_than: Timestamp, up_to: Index) -> bool {
        self.next_unread(older_than, up_to).is_some()
    }

    /// Prepares a short read of the next timestamps that [`Log::expired_prefix`] needs in order to pass a segment.
    /// Returns `None` if it needs none. The log sees the result as soon as the read has run.
    #[must_use]
    pub fn defer_time_scan(&self, older_than: Timestamp, up_to: Index) -> Option<DeferredRead<()>> {
        let nth = self.next_unread(older_than, up_to)?;
        let segment = &self.segments[nth];

        let resume_point = segment.index.by_offset(segment.times.scan().up_to);
        let mut view = self.read_view_from(nth, 0);
        view.segments[0].index = segment.index.thinned(&[resume_point]);

        Some(DeferredRead(Box::new(move || {
            view.scan_times(0, SCAN_STEP_BYTES, None).ok().map(drop)
        })))
    }

    /// Continues to read the timestamps of segment `nth`, until it has read and decompressed `bytes_max`, or has found
    /// a record at or after `wanted`.
    pub(crate) fn scan_times(
        &self,
        nth: usize,
        bytes_max: u64,
        wanted: Option<Timestamp>,
    ) -> Result<TimeScan, ReadError> {
        let segment = &self.segments[nth];
        let arrival = segment.times.last_arrival;
        let mut scan = segment.times.scan();
        let work_limit = scan.times.work_bytes.saturating_add(bytes_max);

        let point = segment.index.by_offset(scan.up_to);
        let unread = scan.up_to..segment.next_offset;
        let stopped = self.visit_batches(nth, point, &unread, |batch| {
            scan.up_to = batch.base_offset;
            segment.times.publish(scan);

            let is_found = wanted.is_some() && scan.times.max >= wanted;
            if is_found || scan.times.work_bytes >= work_limit {
                return ControlFlow::Break(());
            }

            scan.times
                .merge(RecordTimes::of(&batch.bytes, batch.declared, arrival));
            ControlFlow::Continue(())
        })?;

        if stopped.is_none() {
            scan.up_to = segment.next_offset;
            segment.times.publish(scan);
        }
        Ok(scan)
    }

    /// Returns the worst that is known about a segment's headers.
    pub(crate) fn accuracy_of(&self, segment: &Segment) -> HeaderAccuracy {
        let found = segment.times.scan().times.accuracy;
        self.accuracy.max(segment.times.accuracy).max(found)
    }

    fn next_unread(&self, older_than: Timestamp, up_to: Index) -> Option<usize> {
        for (nth, segment) in self.segments.iter().enumerate() {
            match segment.age(older_than) {
                Age::Old => {}
                Age::Unread if segment.up_to <= up_to => return Some(nth),
                Age::Unread | Age::Young => break,
            }
        }

        None
    }
}

/// The bytes that one step of a scan reads and decompresses. Other background work waits for that long.
pub(crate) const SCAN_STEP_BYTES: u64 = 8 << 20;

/// The steps of a segment's scan from which a search can start.
const SCAN_STEPS_KEPT: usize = 256;

/// How long retention waits for the scan of a segment whose headers were never checked. It then trusts them, so that a
/// slow scan cannot fill the disk.
const SCAN_PATIENCE_MS: i64 = 3_600_000;

/// How far a restart may move a segment's arrival time. Sealing the segment instead costs two fsyncs and a new file.
const ARRIVAL_SLACK_MS: u64 = 60_000;

const BASE_TIMESTAMP_AT: usize = 27;
