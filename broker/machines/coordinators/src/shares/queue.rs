//! One share group's view of one partition, at that partition's leader.
//!
//! Records below the queue's *end* are finished, except for a bounded number of unfinished ones. The bound is on their
//! number and not on their distance, so one slow record does not stall the queue. Records that wait for their first due
//! time have a separate and much higher bound, so that they do not hold back the records that are due.
//!
//! ```text
//!  log ──► Acquired ──accept──► finished
//!   │       ▲  │ └────reject, or last delivery failed──► Archiving ──dead letter──► finished
//!   │       │  └─release, lock timeout─┐
//!   ▼       │                          │
//!  Delayed ─┴─ Available ◄─────────────┘ (through Delayed, if there is a back-off)
//! ```
//!
//! After every call, the caller performs the tasks that [`Queue::next_task`] returns.

mod acknowledge;
mod acquire;
mod isolation;
mod types;

pub use isolation::{Company, Workload};
pub use types::{
    Acknowledgement, AcquireLimits, AcquiredRange, Acquisition, Batch, DeadLetter, Holder,
    QueueCounts, QueueRead, ReadResult, ReadTarget, RecordInfo, Task, Verdict, WriteNumber,
};

use super::cache::Cache;
use super::limits::{
    CLOCK_CHECK_INTERVAL, DEAD_LETTERS_AT_ONCE, OWNER_CHECK_INTERVAL, READ_AHEAD_TIME,
};
use super::unfinished::{Slot, Status, Unfinished};
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::sync::atomic::Ordering::Relaxed;
use core::time::Duration;
use raftline_proto::shares::{Head, Partition, Progress, Write};
use raftline_proto::time::{Monotonic, Now};
use raftline_shard::controller::group_configs::ShareSettings;

/// The delivery state of one group in one partition.
#[derive(Debug)]
pub struct Queue {
    partition: Partition,
    /// The token with which the coordinator recognises this queue's writes.
    owner: u64,
    settings: Arc<ShareSettings>,
    counts: Arc<QueueCounts>,
    /// The most records that may wait for their first due time without counting as unfinished.
    scheduled_max: usize,
    /// The offset of the first record that the queue has not taken from the log.
    end: u64,
    records: Unfinished,
    cache: Cache,
    /// The time until which batches are read and kept for consumers.
    wanted_until: Option<Monotonic>,
    /// When to search for expired locks.
    locks_checked_at: Option<Monotonic>,
    /// The serial of the latest delivery.
    serial: u64,
    /// The sessions that have let a lock expire, and have acknowledged nothing since.
    stalled: BTreeSet<Holder>,
    /// The last write that was started. It is in flight while it is above `committed`.
    started: WriteNumber,
    committed: WriteNumber,
    started_at: Monotonic,
    /// Whether a write is needed even if no record has changed.
    needs_write: bool,
    is_writing_dead_letters: bool,
}

impl Queue {
    /// Creates a queue from the coordinator's response to `Open`. Returns `None` if the progress is malformed.
    #[must_use]
    pub fn open(
        now: Now,
        partition: Partition,
        progress: &Progress,
        settings: Arc<ShareSettings>,
        counts: Arc<QueueCounts>,
    ) -> Option<Self> {
        let head = progress.head?;
        Some(Self {
            partition,
            owner: head.owner,
            settings,
            counts,
            scheduled_max: usize::MAX,
            end: head.end,
            records: Unfinished::load(&progress.pages)?,
            cache: Cache::default(),
            wanted_until: None,
            locks_checked_at: None,
            serial: 0,
            stalled: BTreeSet::new(),
            started: WriteNumber(head.sequence),
            committed: WriteNumber(head.sequence),
            started_at: now.monotonic,
            needs_write: false,
            is_writing_dead_letters: false,
        })
    }

    #[must_use]
    pub const fn settings(&self) -> &Arc<ShareSettings> {
        &self.settings
    }

    pub fn configure(&mut self, settings: ShareSettings) {
        if *self.settings != settings {
            self.settings = Arc::new(settings);
            // The batches were filtered by the old settings.
            self.cache.clear(&mut self.records);
        }
    }

    /// Notes that a fetch waits for records until `deadline`. Returns whether that may have created a task.
    pub fn want(&mut self, now: Now, deadline: Monotonic) -> bool {
        let was_wanted = self.wanted_until.is_some();
        self.wanted_until = self.wanted_until.max(Some(deadline + READ_AHEAD_TIME));
        self.needs_write |= now.monotonic.since(self.started_at) >= OWNER_CHECK_INTERVAL;
        !was_wanted || self.needs_write
    }

    /// Makes the next write happen even without changes. It fails if the group was reset, so call this for each new
    /// consumer, which would otherwise wait at the old position.
    pub const fn check_owner(&mut self) {
        self.needs_write = true;
    }

    /// Returns the write that holds all changes so far.
    #[must_use]
    pub fn pending_write(&self) -> WriteNumber {
        WriteNumber(self.started.0 + u64::from(self.has_changes()))
    }

    #[must_use]
    pub const fn committed(&self) -> WriteNumber {
        self.committed
    }

    /// Returns the next task to start. `cache_bytes` is the size of one read, and about half of the cache's limit.
    pub fn next_task(&mut self, now: Now, cache_bytes: usize) -> Option<Task> {
        if let Some(letters) = self.next_dead_letters() {
            return Some(Task::DeadLetters(letters));
        }

        if self.started == self.committed && self.has_changes() {
            self.started.0 += 1;
            self.started_at = now.monotonic;
            self.needs_write = false;
            let pages = self.records.take_changes();
            return Some(Task::Write(Write {
                partition: Some(self.partition),
                head: Some(self.head()),
                pages,
            }));
        }

        self.wanted_until?;
        self.cache
            .next_read(&self.records, self.end, cache_bytes)
            .map(Task::Read)
    }

    pub const fn write_committed(&mut self) {
        self.committed = self.started;
    }

    pub fn read_finished(&mut self, read: &QueueRead, result: ReadResult) {
        if !self.cache.end_read(read) || self.wanted_until.is_none() {
            return;
        }

        match (result, &read.target) {
            (ReadResult::Batches(batches), ReadTarget::Ahead) => self.cache.ahead.extend(batches),
            (ReadResult::Batches(batches), ReadTarget::Records(wanted)) => {
                self.cache
                    .reload(read.number, wanted, batches, &mut self.records);
            }
            // The queue may have passed the reported end since, by another read.
            (ReadResult::OutOfRange { start, .. }, _) if read.from < start => {
                self.confine(start, u64::MAX)
            }
            (ReadResult::OutOfRange { start, end }, _) => self.confine(start, end),
        }
    }

    /// Ends a [`Task::DeadLetters`], of which `written` have committed. The others are tried again.
    pub fn dead_letters_written(&mut self, written: &[DeadLetter]) {
        self.is_writing_dead_letters = false;
        self.counts
            .dead_lettered
            .fetch_add(written.len() as u64, Relaxed);
        for letter in written {
            if self.records.archiving.contains(&letter.offset) {
                self.records.set(letter.offset, None);
            }
        }
    }

    /// Sets this queue's share of the broker's memory for records that wait for their first due time, in records.
    pub const fn limit_scheduled(&mut self, records_max: usize) {
        self.scheduled_max = records_max;
    }

    /// Handles the deadlines that have passed. It is cheap if none has, and must be called before the first fetch.
    pub fn tick(&mut self, now: Now) {
        if self.locks_checked_at.is_some_and(|at| at <= now.monotonic) {
            self.expire_locks(now);
        }

        while let Some(&(due, offset)) = self.records.delayed.first()
            && due <= now.wall
        {
            let slot = Slot {
                status: Status::Available,
                ..self.records.slots()[&offset]
            };
            self.records.set(offset, Some(slot));
        }

        if self
            .wanted_until
            .take_if(|until| *until <= now.monotonic)
            .is_some()
            && !self.cache.is_empty()
        {
            self.cache.clear(&mut self.records);
        }
    }

    /// Returns the time at which [`Queue::tick`] must be called, or `None` if no deadline is pending.
    #[must_use]
    pub fn next_deadline(&self, now: Now) -> Option<Monotonic> {
        let due = self.records.delayed.first().map(|(due, _)| {
            let wait =
                Duration::from_millis(due.0.saturating_sub(now.wall.0).try_into().unwrap_or(0));
            now.monotonic + wait.min(CLOCK_CHECK_INTERVAL)
        });

        [due, self.locks_checked_at, self.wanted_until]
            .into_iter()
            .flatten()
            .min()
    }

    /// Returns whether dropping the queue would lose no lock and delay no work.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        let is_working = self.records.acquired > 0 || !self.records.archiving.is_empty();
        self.wanted_until.is_none() && !is_working && self.pending_write() == self.committed
    }

    /// Returns the summary of the current state.
    #[must_use]
    pub fn head(&self) -> Head {
        let records = &self.records;
        let count = |count| u32::try_from(count).unwrap_or(u32::MAX);
        Head {
            owner: self.owner,
            sequence: self.started.0,
            start: records
                .slots()
                .keys()
                .next()
                .map_or(self.end, |first| *first),
            end: self.end,
            unfinished: count(records.slots().len()),
            acquired: count(records.acquired),
            delayed: count(records.delayed.len()),
            archiving: count(records.archiving.len()),
            stamp: None,
        }
    }

    fn has_changes(&self) -> bool {
        self.needs_write || self.records.has_changes()
    }

    const fn advance_end(&mut self, end: u64) {
        if end > self.end {
            self.end = end;
            self.needs_write = true;
        }
    }

    /// Adapts to the bounds of the log. Retention raises its start. Its end is below the queue's only after a reset to
    /// a future offset, or after the partition has lost records.
    fn confine(&mut self, start: u64, end: u64) {
        self.cache.clear(&mut self.records);
        let is_waiting = |status| matches!(status, Status::Available | Status::Delayed(_));
        for (offset, _) in self
            .records
            .select(|offset, status| offset >= end || (offset < start && is_waiting(status)))
        {
            self.records.set(offset, None);
        }
        self.end = self.end.max(start).min(end);
        self.needs_write = true;
    }

    /// Selects records whose state `Archiving` has committed, so that no later leader delivers them again.
    fn next_dead_letters(&mut self) -> Option<Vec<DeadLetter>> {
        if self.settings.dead_letter_topic.is_none() {
            while let Some(&offset) = self.records.archiving.first() {
                self.counts.skipped.fetch_add(1, Relaxed);
                self.records.set(offset, None);
            }
        }

        if self.is_writing_dead_letters {
            return None;
        }

        let letters = self.records.archiving.iter().filter_map(|offset| {
            let Slot {
                deliveries,
                status: Status::Archiving { cause, write },
                ..
            } = self.records.slots()[offset]
            else {
                return None;
            };

            (write <= self.committed.0).then_some(DeadLetter {
                offset: *offset,
                deliveries,
                cause,
            })
        });
        let letters: Vec<_> = letters.take(DEAD_LETTERS_AT_ONCE).collect();

        self.is_writing_dead_letters = !letters.is_empty();
        self.is_writing_dead_letters.then_some(letters)
    }
}
