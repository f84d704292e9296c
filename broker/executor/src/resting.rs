//! Closes the files and memory maps of idle logs, so that an idle partition costs no descriptor and no mapping.
//!
//! There is no timer per group. Logs are marked when they are read or written, and a periodic check closes those that
//! stayed unmarked for a whole interval. When many logs are active at once, as at startup, the older ones are closed
//! early. That leaves descriptors for connections in a process with a low limit.

use raftline_proto::ids::GroupId;
use raftline_proto::time::Monotonic;
use raftline_storage::{Disk, OPEN_FILES_MAX};

use super::open_logs::{Group, OpenLogs};
use crate::limits;

/// The recently used logs, which may have open files.
#[derive(Debug)]
pub(crate) struct Resting {
    /// The limit on open files of the logs in `awake`. The logs in `cooling` may have as many again.
    files_max: usize,
    /// The length of `awake` at which open files are counted again.
    awake_max: usize,
    /// Logs used since the last check, each listed once.
    awake: Vec<GroupId>,
    /// Logs used in the interval before the last check.
    cooling: Vec<GroupId>,
    /// The time of the last check, or `None` while no file is open.
    looked: Option<Monotonic>,
    /// True if logs should have been closed early but still had writes to fsync.
    is_crowded: bool,
    /// The time of the last periodic count of open files.
    counted: Option<Monotonic>,
    /// The number of logs closed since `take_calm` last returned true.
    rested: usize,
    has_calmed: bool,
}

impl Resting {
    /// Creates a tracker that keeps about `files_max` files open at most.
    pub(crate) fn new(files_max: usize) -> Self {
        let files_max = files_max / 2;
        let awake_max = (files_max / OPEN_FILES_MAX).max(1);
        Self {
            files_max,
            awake_max,
            awake: Vec::new(),
            cooling: Vec::new(),
            looked: None,
            is_crowded: false,
            counted: None,
            rested: 0,
            has_calmed: false,
        }
    }

    /// Returns the time of the next check.
    pub(crate) fn deadline(&self) -> Option<Monotonic> {
        self.looked.map(|looked| looked + limits::REST_INTERVAL)
    }
}

impl<D: Disk> OpenLogs<D> {
    /// Returns an open log that is about to be read or written, and marks it as active.
    pub(crate) fn touch(&mut self, group: GroupId) -> Option<&mut Group<D>> {
        let is_asleep = self.groups.get(&group).is_some_and(|open| !open.awake);
        if is_asleep && self.resting.awake.len() >= self.resting.awake_max {
            self.count_files();
        }
        let open = self.groups.get_mut(&group)?;
        if !open.awake {
            open.awake = true;
            self.resting.awake.push(group);
        }
        Some(open)
    }

    /// Counts the open files of the active logs. At the limit, first reduces each active log to one file, and then
    /// closes the least recently used logs.
    fn count_files(&mut self) {
        let files = |logs: &Self| {
            let open = |group: &GroupId| logs.groups.get(group).map_or(0, |open| open.log.files_open());
            logs.resting.awake.iter().map(open).sum::<usize>()
        };
        let mut left = self.resting.files_max.saturating_sub(files(self)) / OPEN_FILES_MAX;
        // Nearly full counts as full, because each of the last few slots would cost another count over thousands of
        // logs.
        let few = self.resting.files_max / 32;
        if left <= few {
            for group in &self.resting.awake {
                if let Some(open) = self.groups.get_mut(group) {
                    open.log.keep_one_file();
                }
            }
            left = self.resting.files_max.saturating_sub(files(self)) / OPEN_FILES_MAX;
        }
        if left <= few {
            self.rest_cooling();
            self.resting.awake_max = (self.resting.files_max / OPEN_FILES_MAX).max(1);
        } else {
            self.resting.awake_max = self.resting.awake.len() + left;
        }
    }

    /// Closes all log files except those that await an fsync, to free descriptors for urgent work.
    pub(crate) fn close_files(&mut self) {
        for open in self.groups.values_mut() {
            open.log.rest();
        }
    }

    pub(crate) fn take_calm(&mut self) -> bool {
        if self.resting.has_calmed {
            self.resting.rested = 0;
        }
        std::mem::take(&mut self.resting.has_calmed)
    }

    /// Closes the files of logs that were unused for a whole interval.
    pub(crate) fn rest_some(&mut self, now: Monotonic) {
        if self.resting.is_crowded {
            self.rest_cooling();
        }
        // Each active log may have opened more files since the last count.
        if self.resting.awake.len().saturating_mul(OPEN_FILES_MAX) > self.resting.files_max
            && self.resting.counted.is_none_or(|counted| now >= counted + limits::FILES_COUNT_INTERVAL)
        {
            self.resting.counted = Some(now);
            self.count_files();
        }
        let Some(looked) = self.resting.looked else {
            if !self.resting.awake.is_empty() || !self.resting.cooling.is_empty() {
                self.resting.looked = Some(now);
            }
            return;
        };
        if now < looked + limits::REST_INTERVAL {
            return;
        }
        self.rest_cooling();
        self.resting.is_crowded = false;
        self.resting.has_calmed =
            self.resting.rested >= limits::RESTED_BEFORE_TRIM.max(self.resting.cooling.len());
        self.resting.looked = (!self.resting.cooling.is_empty()).then_some(now);
    }

    /// Closes the files of the logs that were not used since the last check, and starts a new interval.
    fn rest_cooling(&mut self) {
        let mut busy = Vec::new();
        for group in std::mem::take(&mut self.resting.cooling) {
            match self.groups.get_mut(&group).filter(|open| !open.awake) {
                // Written data must be fsynced through the descriptor that wrote it.
                Some(open) if open.unwritten || self.dirty.contains(&group) => busy.push(group),
                Some(open) => {
                    open.log.rest();
                    self.resting.rested += 1;
                }
                None => {}
            }
        }
        self.resting.cooling = std::mem::take(&mut self.resting.awake);
        for group in &self.resting.cooling {
            if let Some(open) = self.groups.get_mut(group) {
                open.awake = false;
            }
        }
        self.resting.is_crowded = !busy.is_empty();
        self.resting.cooling.append(&mut busy);
    }
}
