//! The load generator that all systems share.
//!
//! At a fixed rate it is an open loop: records are due at fixed times, and latency counts from the due time even if the
//! client accepts the record later. A pause therefore affects every record that was due during it.

use crate::clock::{self, PATIENCE};
use crate::values::POOL_RECORDS;
use anyhow::{Context as _, anyhow, bail};
use bytes::Bytes;
use hdrhistogram::Histogram;
use parking_lot::{Condvar, Mutex};
use serde::Serialize;
use std::fmt::Display;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::num::NonZeroU64;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// A produce workload. All partitions are active.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Load {
    pub partitions: u32,
    /// Whether a hash picks each record's partition, as it does for records with keys. Otherwise the partitions alternate.
    pub is_keyed: bool,
    /// Whether a record's latency ends when a consumer receives it. Otherwise it ends with the acknowledgement.
    pub is_end_to_end: bool,
    /// Whether each record is sent in a request of its own, with no limit on the requests in flight.
    pub is_unbatched: bool,
    pub pace: Pace,
    /// The linger time, which only librdkafka and the Java client use.
    pub linger_ms: u32,
}

impl Load {
    /// Returns a load whose partitions alternate, and whose latency ends with the acknowledgement.
    pub const fn plain(partitions: u32, pace: Pace, linger_ms: u32) -> Self {
        Self {
            partitions,
            is_keyed: false,
            is_end_to_end: false,
            is_unbatched: false,
            pace,
            linger_ms,
        }
    }
}

/// The rule that determines when the next record is due.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Pace {
    /// A fixed number of records per second.
    Rate(f64),
    /// The next record is due when the previous one is acknowledged.
    OneAtATime,
    /// Each record is sent as soon as the limit on records in flight allows. Latency is then mostly time spent queueing
    /// in the client.
    FlatOut,
}

/// The durations of the two phases of a measurement: an unmeasured lead-in, and the measured period. The load does not
/// pause between them.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    pub lead_in: Duration,
    pub measured: Duration,
}

/// A client that reports each record's outcome to a [`Tally`] exactly once.
pub trait Producer: Send {
    fn send(&mut self, partition: u32, value: Bytes, due: Due) -> anyhow::Result<()>;
}

/// The time at which a record is scheduled to be sent, in nanoseconds since the `Tally` was created. It is
/// pointer-sized so that librdkafka can carry it as a message's opaque value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Due(pub usize);

/// Counters of in-flight and acknowledged records. The sender blocks on them while the maximum number of records is in
/// flight.
pub struct Tally {
    origin: Instant,
    counts: Mutex<Counts>,
    room: Condvar,
}

struct Counts {
    under_way: usize,
    /// The sender is woken when at most this many records are in flight.
    wake_at: usize,
    acknowledged: u64,
    /// The range of scheduled send times that is measured. A record scheduled in this range has its latency recorded,
    /// however late its acknowledgement arrives.
    measured: Range<Due>,
    is_end_to_end: bool,
    latencies_us: Histogram<u64>,
    failure: Option<String>,
}

impl Tally {
    pub fn new() -> Self {
        let counts = Counts {
            under_way: 0,
            wake_at: 0,
            acknowledged: 0,
            measured: Due(0)..Due(0),
            is_end_to_end: false,
            latencies_us: latency_histogram(),
            failure: None,
        };

        Self {
            origin: clock::now(),
            counts: Mutex::new(counts),
            room: Condvar::new(),
        }
    }

    /// Counts one record as acknowledged or failed. A failure ends the load, because omitting failed records would skew
    /// the result.
    pub fn settle<T>(&self, due: Due, outcome: Result<T, impl Display>) {
        let now = self.due(clock::now());
        let mut counts = self.counts.lock();
        counts.under_way -= 1;

        match outcome {
            Ok(_) => {
                counts.acknowledged += 1;
                if !counts.is_end_to_end {
                    counts.note(due, now);
                }
            }
            Err(error) => _ = counts.failure.get_or_insert_with(|| error.to_string()),
        }

        if counts.under_way <= counts.wake_at || counts.failure.is_some() {
            self.room.notify_one();
        }
    }

    /// Records the end-to-end latency of a consumed record, whose value starts with its due time.
    pub fn note_arrival(&self, value: &[u8]) -> anyhow::Result<()> {
        let now = self.due(clock::now());
        let stamp = value.first_chunk().context("a value is too short")?;

        self.counts
            .lock()
            .note(Due(usize::from_le_bytes(*stamp)), now);
        Ok(())
    }

    pub fn acknowledged(&self) -> u64 {
        self.counts.lock().acknowledged
    }

    pub fn latencies_us(&self) -> Histogram<u64> {
        self.counts.lock().latencies_us.clone()
    }

    /// Returns the latencies so far, and forgets them.
    pub fn take_latencies_us(&self) -> Histogram<u64> {
        std::mem::replace(&mut self.counts.lock().latencies_us, latency_histogram())
    }

    fn due(&self, moment: Instant) -> Due {
        Due(usize::try_from((moment - self.origin).as_nanos())
            .expect("a load is shorter than 500 years"))
    }

    /// Counts one more record in flight. If `window` records are in flight already, first waits until a sixteenth of
    /// them are acknowledged, to avoid a wake-up per record.
    fn enter(&self, window: usize) -> anyhow::Result<()> {
        let mut counts = self.counts.lock();
        if counts.under_way >= window || counts.failure.is_some() {
            drop(counts);
            self.wait_until_under_way(window - window.div_ceil(16))?;
            counts = self.counts.lock();
        }
        counts.under_way += 1;
        Ok(())
    }

    fn wait_until_under_way(&self, at_most: usize) -> anyhow::Result<()> {
        let mut counts = self.counts.lock();
        counts.wake_at = at_most;
        let is_full = |counts: &mut Counts| counts.under_way > at_most && counts.failure.is_none();
        if self
            .room
            .wait_while_for(&mut counts, is_full, PATIENCE)
            .timed_out()
        {
            bail!(
                "{} records have no answer after {PATIENCE:?}",
                counts.under_way
            );
        }

        counts
            .failure
            .as_ref()
            .map_or(Ok(()), |failure| Err(anyhow!("a record failed: {failure}")))
    }
}

impl Counts {
    fn note(&mut self, due: Due, now: Due) {
        if self.measured.contains(&due) {
            self.latencies_us
                .saturating_record((now.0.saturating_sub(due.0) / 1000).max(1) as u64);
        }
    }
}

/// A driver that feeds a producer with values from a [pool](crate::values::pool).
pub struct Sender<'a> {
    producer: &'a mut dyn Producer,
    tally: &'a Tally,
    load: Load,
    /// The maximum number of records in flight.
    window: usize,
    pool: Bytes,
    sent: usize,
}

impl<'a> Sender<'a> {
    pub fn new(
        producer: &'a mut dyn Producer,
        tally: &'a Tally,
        load: Load,
        window: usize,
        pool: Bytes,
    ) -> Self {
        tally.counts.lock().is_end_to_end = load.is_end_to_end;

        Self {
            producer,
            tally,
            load,
            window,
            pool,
            sent: 0,
        }
    }

    /// Sends `records` records without measuring them, and waits for all acknowledgements.
    pub fn fill(&mut self, records: u32) -> anyhow::Result<()> {
        for _ in 0..records {
            self.tally.enter(self.window)?;
            self.send(clock::now())?;
        }
        self.tally.wait_until_under_way(0)
    }

    /// Does the same as [`Self::run`], starting now.
    pub fn run_for(&mut self, timing: Timing) -> anyhow::Result<u64> {
        let start = clock::now();
        let from = start + timing.lead_in;
        self.run(start, from..from + timing.measured)
    }

    /// Sends and measures records until `is_done`. It checks that flag after each `span`, once all records are
    /// acknowledged.
    pub fn run_until(&mut self, is_done: &AtomicBool, span: Duration) -> anyhow::Result<()> {
        let mut start = clock::now();
        while !is_done.load(Ordering::Relaxed) {
            self.run(start, start..start + span)?;
            start += span;
        }
        Ok(())
    }

    /// Sends records from `start` to the end of `measured`, and waits for all acknowledgements. Returns the number of
    /// scheduled records that were never sent because the system was too far behind. For each of those, the time since
    /// it was scheduled counts as its latency.
    pub fn run(&mut self, start: Instant, measured: Range<Instant>) -> anyhow::Result<u64> {
        // With the default timer slack, each sleep ends 50 µs late, which would count as latency.
        rustix::thread::set_current_timer_slack(NonZeroU64::new(1))?;
        self.tally.counts.lock().measured =
            self.tally.due(measured.start)..self.tally.due(measured.end);
        let unsent = match self.load.pace {
            Pace::Rate(rate) => self.run_open(rate, start..measured.end)?,
            Pace::OneAtATime | Pace::FlatOut => self.run_closed(measured.end).map(|()| 0)?,
        };
        self.tally.wait_until_under_way(0)?;
        Ok(unsent)
    }

    fn run_open(&mut self, rate: f64, span: Range<Instant>) -> anyhow::Result<u64> {
        let schedule =
            (0_u64..).map(|number| span.start + Duration::from_secs_f64(number as f64 / rate));
        let mut unsent = 0;
        for due in schedule.take_while(|due| *due < span.end) {
            let now = clock::now();
            if now > span.end + CATCH_UP {
                self.tally
                    .counts
                    .lock()
                    .note(self.tally.due(due), self.tally.due(now));
                unsent += 1;
                continue;
            }

            if due > now {
                std::thread::sleep((due - now).max(SLEEP_MIN));
            }
            self.tally.enter(self.window)?;
            self.send(due)?;
        }

        Ok(unsent)
    }

    fn run_closed(&mut self, end: Instant) -> anyhow::Result<()> {
        loop {
            self.tally.enter(self.window)?;
            let now = clock::now();
            self.send(now)?;
            if now >= end {
                return Ok(());
            }
        }
    }

    fn send(&mut self, due: Instant) -> anyhow::Result<()> {
        let record_bytes = self.pool.len() / POOL_RECORDS;
        let position = self.sent % POOL_RECORDS * record_bytes;
        // The first records alternate, so that each partition gets one before the measurement.
        let partition = match self.load.is_keyed && self.sent >= self.load.partitions as usize {
            true => u32::try_from(
                KEY_HASHER.hash_one(self.sent % KEYS) % u64::from(self.load.partitions),
            )?,
            false => u32::try_from(self.sent % self.load.partitions as usize)?,
        };

        let due = self.tally.due(due);
        let mut value = self.pool.slice(position..position + record_bytes);
        if self.load.is_end_to_end {
            let stamp = due.0.to_le_bytes();
            value = [&stamp[..], &value[stamp.len()..]].concat().into();
        }

        self.sent += 1;
        self.producer.send(partition, value, due)
    }
}

/// Creates an empty histogram for latencies in microseconds.
pub fn latency_histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LATENCY_US_MAX, 3).expect("the bounds are in range")
}

/// The size of each value that is not compressed.
pub const RECORD_BYTES: usize = 1024;
const KEYS: usize = 100_000;
const KEY_HASHER: BuildHasherDefault<DefaultHasher> = BuildHasherDefault::new();
const LATENCY_US_MAX: u64 = 3_600_000_000;
/// The time after the end of the load during which overdue records are still sent.
const CATCH_UP: Duration = Duration::from_secs(2);
/// The shortest time that the sender sleeps. At high rates, waking for each record would take a core from the brokers.
/// The added delay counts as latency.
const SLEEP_MIN: Duration = Duration::from_micros(200);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::pool;

    /// A producer that completes each record immediately.
    struct AtOnce<'a>(&'a Tally, Result<(), &'static str>);

    impl Producer for AtOnce<'_> {
        fn send(&mut self, _: u32, _: Bytes, due: Due) -> anyhow::Result<()> {
            self.0.settle(due, self.1);
            Ok(())
        }
    }

    const LOAD: Load = Load::plain(1, Pace::Rate(1000.0), 0);

    /// Runs one second of load that starts `late` behind schedule. Returns the unsent count and the latencies.
    fn behind(late: Duration) -> (u64, Histogram<u64>) {
        let start = clock::now() - late;
        let tally = Tally {
            origin: start,
            ..Tally::new()
        };
        let mut producer = AtOnce(&tally, Ok(()));
        let unsent = Sender::new(&mut producer, &tally, LOAD, 1, pool(None))
            .run(start, start..start + Duration::from_secs(1));
        (unsent.unwrap(), tally.latencies_us())
    }

    #[test]
    fn latency_counts_from_when_a_record_was_due() {
        let (_, latencies) = behind(Duration::from_secs(1));
        assert_eq!(latencies.len(), 1000);
        assert!(latencies.value_at_percentile(50.0) >= 499_000);
    }

    #[test]
    fn records_that_were_never_sent_count_with_their_wait() {
        let (unsent, latencies) = behind(Duration::from_secs(4));
        assert_eq!((unsent, latencies.len()), (1000, 1000));
        assert!(latencies.min() >= 2_990_000);
    }

    #[test]
    fn end_to_end_latency_ends_at_the_consumer() {
        let start = clock::now() - Duration::from_secs(1);
        let tally = Tally {
            origin: start,
            ..Tally::new()
        };
        let load = Load {
            is_end_to_end: true,
            ..LOAD
        };

        let unsent = Sender::new(&mut AtOnce(&tally, Ok(())), &tally, load, 1, pool(None))
            .run(start, start..start + Duration::from_secs(1))
            .unwrap();
        assert_eq!(tally.latencies_us().len(), unsent);

        tally.note_arrival(&0_usize.to_le_bytes()).unwrap();
        assert_eq!(tally.latencies_us().len(), unsent + 1);
        assert!(tally.latencies_us().min() >= 999_000);
    }

    #[test]
    fn a_record_that_fails_fails_the_load() {
        let tally = Tally::new();
        let error = Sender::new(
            &mut AtOnce(&tally, Err("no room")),
            &tally,
            LOAD,
            8,
            pool(None),
        )
        .fill(3)
        .unwrap_err();
        assert_eq!(error.to_string(), "a record failed: no room");
    }
}
