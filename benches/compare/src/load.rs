//! The one loop that sends for every system.
//!
//! At a set rate the loop is open: records are due at fixed times, and a record's latency counts from when it was due,
//! however late it could be handed to the client. So every record that was due during a pause feels that pause.

use crate::clock::{self, PATIENCE};
use anyhow::{anyhow, bail};
use bytes::Bytes;
use hdrhistogram::Histogram;
use parking_lot::{Condvar, Mutex};
use rand::RngCore as _;
use serde::Serialize;
use std::fmt::Display;
use std::num::NonZeroU64;
use std::ops::Range;
use std::time::{Duration, Instant};

/// Records go to the partitions in turn, so all of them are active.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Load {
    pub partitions: u32,
    pub pace: Pace,
    /// Only librdkafka lingers.
    pub linger_ms: u32,
}

/// When the next record is due.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Pace {
    /// Records a second.
    Rate(f64),
    /// When the one before it is acknowledged.
    OneAtATime,
    /// Whenever the window has room. Latency is then mostly the wait in that window.
    FlatOut,
}

/// The load runs through both spans without a break.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    pub lead_in: Duration,
    pub measured: Duration,
}

/// A client that tells a [`Tally`] what becomes of each record, once.
pub trait Producer: Send {
    fn send(&mut self, partition: u32, value: Bytes, due: Due) -> anyhow::Result<()>;
}

/// Nanoseconds since the tally was made; the size of a pointer, since librdkafka carries one with each record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Due(pub usize);

/// Counts what is under way and what came back. The sender waits here for room in its window.
pub struct Tally {
    origin: Instant,
    counts: Mutex<Counts>,
    room: Condvar,
}

struct Counts {
    under_way: usize,
    /// The sender is woken when no more than this is under way.
    wake_at: usize,
    acknowledged: u64,
    /// Latencies are kept of the records that are due in here, however late their answer is.
    measured: Range<Due>,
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
            latencies_us: Histogram::new_with_bounds(1, LATENCY_US_MAX, 3).expect("the bounds are in range"),
            failure: None,
        };
        Self { origin: clock::now(), counts: Mutex::new(counts), room: Condvar::new() }
    }

    /// One record has its answer. A failure ends the load: a figure without the failed records would flatter.
    pub fn settle<T>(&self, due: Due, outcome: Result<T, impl Display>) {
        let now = self.due(clock::now());
        let mut counts = self.counts.lock();
        counts.under_way -= 1;
        match outcome {
            Ok(_) => {
                counts.acknowledged += 1;
                counts.note(due, now);
            }
            Err(error) => _ = counts.failure.get_or_insert_with(|| error.to_string()),
        }
        if counts.under_way <= counts.wake_at || counts.failure.is_some() {
            self.room.notify_one();
        }
    }

    pub fn acknowledged(&self) -> u64 {
        self.counts.lock().acknowledged
    }

    pub fn latencies_us(&self) -> Histogram<u64> {
        self.counts.lock().latencies_us.clone()
    }

    fn due(&self, moment: Instant) -> Due {
        Due(usize::try_from((moment - self.origin).as_nanos()).expect("a load is shorter than 500 years"))
    }

    /// Counts one more as under way. A full window empties by a sixteenth first, or each answer would wake the sender.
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
        if self.room.wait_while_for(&mut counts, is_full, PATIENCE).timed_out() {
            bail!("{} records have no answer after {PATIENCE:?}", counts.under_way);
        }
        counts.failure.as_ref().map_or(Ok(()), |failure| Err(anyhow!("a record failed: {failure}")))
    }
}

impl Counts {
    fn note(&mut self, due: Due, now: Due) {
        if self.measured.contains(&due) {
            self.latencies_us.saturating_record((now.0.saturating_sub(due.0) / 1000).max(1) as u64);
        }
    }
}

/// Feeds a producer with random values, which no compression would shrink.
pub struct Sender<'a> {
    producer: &'a mut dyn Producer,
    tally: &'a Tally,
    load: Load,
    /// Records that may be under way at once.
    window: usize,
    pool: Bytes,
    sent: usize,
}

impl<'a> Sender<'a> {
    pub fn new(producer: &'a mut dyn Producer, tally: &'a Tally, load: Load, window: usize) -> Self {
        let mut pool = vec![0; POOL_RECORDS * RECORD_BYTES];
        rand::rng().fill_bytes(&mut pool);
        Self { producer, tally, load, window, pool: pool.into(), sent: 0 }
    }

    /// Sends so many records, unmeasured, and waits for all their answers.
    pub fn fill(&mut self, records: u32) -> anyhow::Result<()> {
        for _ in 0..records {
            self.tally.enter(self.window)?;
            self.send(clock::now())?;
        }
        self.tally.wait_until_under_way(0)
    }

    /// Sends from `start` to the end of `measured`, and waits for all answers. Returns how many records were due and
    /// never sent because the system was too far behind; each of them counts with the time that it had waited by then.
    pub fn run(&mut self, start: Instant, measured: Range<Instant>) -> anyhow::Result<u64> {
        // The kernel's default lets every sleep of this thread end 50 µs late, which would count as latency.
        rustix::thread::set_current_timer_slack(NonZeroU64::new(1))?;
        self.tally.counts.lock().measured = self.tally.due(measured.start)..self.tally.due(measured.end);
        let unsent = match self.load.pace {
            Pace::Rate(rate) => self.run_open(rate, start..measured.end)?,
            Pace::OneAtATime | Pace::FlatOut => self.run_closed(measured.end).map(|()| 0)?,
        };
        self.tally.wait_until_under_way(0)?;
        Ok(unsent)
    }

    fn run_open(&mut self, rate: f64, span: Range<Instant>) -> anyhow::Result<u64> {
        let schedule = (0_u64..).map(|number| span.start + Duration::from_secs_f64(number as f64 / rate));
        let mut unsent = 0;
        for due in schedule.take_while(|due| *due < span.end) {
            let now = clock::now();
            if now > span.end + CATCH_UP {
                self.tally.counts.lock().note(self.tally.due(due), self.tally.due(now));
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
        let position = self.sent % POOL_RECORDS * RECORD_BYTES;
        let partition = u32::try_from(self.sent % self.load.partitions as usize)?;
        self.sent += 1;
        self.producer.send(partition, self.pool.slice(position..position + RECORD_BYTES), self.tally.due(due))
    }
}

/// Of each record's value; there is no key.
pub const RECORD_BYTES: usize = 1024;
const POOL_RECORDS: usize = 4099;
const LATENCY_US_MAX: u64 = 3_600_000_000;
/// How long after the end records that were due before it are still sent.
const CATCH_UP: Duration = Duration::from_secs(2);
/// At high rates a wake for each record would take a core from the brokers. What this delays counts as latency.
const SLEEP_MIN: Duration = Duration::from_micros(200);

#[cfg(test)]
mod tests {
    use super::*;

    /// Answers each record as it is handed over.
    struct AtOnce<'a>(&'a Tally, Result<(), &'static str>);

    impl Producer for AtOnce<'_> {
        fn send(&mut self, _: u32, _: Bytes, due: Due) -> anyhow::Result<()> {
            self.0.settle(due, self.1);
            Ok(())
        }
    }

    const LOAD: Load = Load { partitions: 1, pace: Pace::Rate(1000.0), linger_ms: 0 };

    /// A second of the load that is `late` before its first record can be sent: what is unsent, and the latencies.
    fn behind(late: Duration) -> (u64, Histogram<u64>) {
        let start = clock::now() - late;
        let tally = Tally { origin: start, ..Tally::new() };
        let mut producer = AtOnce(&tally, Ok(()));
        let unsent =
            Sender::new(&mut producer, &tally, LOAD, 1).run(start, start..start + Duration::from_secs(1));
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
    fn a_record_that_fails_fails_the_load() {
        let tally = Tally::new();
        let error = Sender::new(&mut AtOnce(&tally, Err("no room")), &tally, LOAD, 8).fill(3).unwrap_err();
        assert_eq!(error.to_string(), "a record failed: no room");
    }
}
