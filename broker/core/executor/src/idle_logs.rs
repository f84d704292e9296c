//! Closes the files and memory maps of idle logs, so that an idle partition costs no descriptor and no mapping.
//!
//! There is no timer per group. Logs are marked when they are read or written, and a periodic check closes those that
//! stayed unmarked for a whole interval. When many logs are active at once, as at startup, the older ones are closed
//! early. That leaves descriptors for connections in a process with a low limit.

use raftline_proto::ids::GroupId;
use raftline_proto::time::Monotonic;
use raftline_storage::{Disk, OPEN_FILES_MAX};

use super::open_logs::{OpenLog, OpenLogs};
use crate::limits;

/// The recently used logs, which may have open files.
#[derive(Debug)]
pub(crate) struct IdleTracker {
    /// The maximum number of files that the logs in `active` may keep open. The logs in `previously_active` have a
    /// separate allowance of the same size.
    files_max: usize,
    /// The length of `active` at which the logs may have reached their limit of open files, so that the files must be
    /// counted again.
    active_max: usize,
    /// The logs that were read or written since the last periodic check for idle logs, each listed once.
    active: Vec<GroupId>,
    /// The logs that were read or written in the interval before the last periodic check for idle logs.
    previously_active: Vec<GroupId>,
    /// The time of the last check for idle logs whose files can be closed, or `None` while no file is open.
    checked_at: Option<Monotonic>,
    /// True if too many files are open, but some logs could not be closed because they still had writes to fsync.
    is_crowded: bool,
    /// The time of the last periodic count of open files.
    counted: Option<Monotonic>,
    /// The number of idle logs whose files were closed since `take_became_idle` last returned true.
    closed: usize,
    became_idle: bool,
}

impl IdleTracker {
    /// Creates a tracker that keeps about `files_max` files open at most.
    pub(crate) fn new(files_max: usize) -> Self {
        let files_max = files_max / 2;
        let awake_max = (files_max / OPEN_FILES_MAX).max(1);
        Self {
            files_max,
            active_max: awake_max,
            active: Vec::new(),
            previously_active: Vec::new(),
            checked_at: None,
            is_crowded: false,
            counted: None,
            closed: 0,
            became_idle: false,
        }
    }

    /// Returns the time of the next check for idle logs whose files can be closed.
    pub(crate) fn deadline(&self) -> Option<Monotonic> {
        self.checked_at
            .map(|looked| looked + limits::IDLE_LOG_INTERVAL)
    }
}

impl<D: Disk> OpenLogs<D> {
    /// Returns an open log that is about to be read or written, and marks it as active.
    pub(crate) fn touch(&mut self, group: GroupId) -> Option<&mut OpenLog<D>> {
        if self.idle.active.len() >= self.idle.active_max
            && self.groups.get(&group).is_some_and(|open| !open.is_active)
        {
            self.count_files();
        }
        let open = self.groups.get_mut(&group)?;
        if !open.is_active {
            open.is_active = true;
            self.idle.active.push(group);
        }
        Some(open)
    }

    /// Counts the open files of the recently used logs. If they are at the limit, closes all but one file of each log.
    /// If that is not enough, also closes the files of the least recently used logs.
    fn count_files(&mut self) {
        let files = |logs: &Self| {
            let open = |group: &GroupId| {
                logs.groups
                    .get(group)
                    .map_or(0, |open| open.log.files_open())
            };
            logs.idle.active.iter().map(open).sum::<usize>()
        };
        let mut left = self.idle.files_max.saturating_sub(files(self)) / OPEN_FILES_MAX;

        // Nearly full counts as full, because each of the last few slots would cost another count over thousands of
        // logs.
        let few = self.idle.files_max / 32;
        if left <= few {
            for group in &self.idle.active {
                if let Some(open) = self.groups.get_mut(group) {
                    open.log.keep_one_file();
                }
            }
            left = self.idle.files_max.saturating_sub(files(self)) / OPEN_FILES_MAX;
        }

        if left <= few {
            self.close_unused();
            self.idle.active_max = (self.idle.files_max / OPEN_FILES_MAX).max(1);
        } else {
            self.idle.active_max = self.idle.active.len() + left;
        }
    }

    /// Changes the limit on open files. If more are open, closes those of all logs that await no fsync.
    pub(crate) fn set_files_max(&mut self, files_max: usize) {
        self.idle.files_max = files_max / 2;
        self.idle.active_max = (self.idle.files_max / OPEN_FILES_MAX).max(1);

        let logs = |list: &[GroupId], is_active: bool| -> usize {
            list.iter()
                .filter_map(|group| self.groups.get(group))
                .filter(|open| open.is_active == is_active)
                .map(|open| open.log.files_open())
                .sum()
        };
        let files = logs(&self.idle.active, true) + logs(&self.idle.previously_active, false);

        if files > files_max {
            // The first call only ends the interval of the active logs.
            self.close_unused();
            self.close_unused();
        }
    }

    /// Closes all log files except those that await an fsync, to free descriptors for urgent work.
    pub(crate) fn close_files(&mut self) {
        self.groups.for_each_mut(|open| open.log.close_idle());
    }

    pub(crate) fn take_became_idle(&mut self) -> bool {
        if self.idle.became_idle {
            self.idle.closed = 0;
        }
        std::mem::take(&mut self.idle.became_idle)
    }

    /// Closes the files of logs that were unused for a whole interval.
    pub(crate) fn close_idle_files(&mut self, now: Monotonic) {
        if self.idle.is_crowded {
            self.close_unused();
        }

        // Each active log may have opened more files since the last count.
        if self.idle.active.len().saturating_mul(OPEN_FILES_MAX) > self.idle.files_max
            && self
                .idle
                .counted
                .is_none_or(|counted| now >= counted + limits::FILES_COUNT_INTERVAL)
        {
            self.idle.counted = Some(now);
            self.count_files();
        }

        let Some(looked) = self.idle.checked_at else {
            if !self.idle.active.is_empty() || !self.idle.previously_active.is_empty() {
                self.idle.checked_at = Some(now);
            }
            return;
        };

        if now < looked + limits::IDLE_LOG_INTERVAL {
            return;
        }

        self.close_unused();
        self.idle.is_crowded = false;
        self.idle.became_idle = self.idle.closed
            >= limits::IDLE_LOGS_BEFORE_TRIM.max(self.idle.previously_active.len());
        self.idle.checked_at = (!self.idle.previously_active.is_empty()).then_some(now);
    }

    /// Closes the files of the logs that were not read or written since the last check for idle logs, and starts a new
    /// interval.
    fn close_unused(&mut self) {
        let mut busy = Vec::new();
        for group in std::mem::take(&mut self.idle.previously_active) {
            match self.groups.get_mut(&group).filter(|open| !open.is_active) {
                // Written data must be fsynced through the descriptor that wrote it.
                Some(open) if open.unwritten || open.is_dirty || open.is_postponed => {
                    busy.push(group)
                }
                Some(open) => {
                    open.log.close_idle();
                    self.idle.closed += 1;
                }
                None => {}
            }
        }

        self.idle.previously_active = std::mem::take(&mut self.idle.active);
        for group in &self.idle.previously_active {
            if let Some(open) = self.groups.get_mut(group) {
                open.is_active = false;
            }
        }

        self.idle.is_crowded = !busy.is_empty();
        self.idle.previously_active.append(&mut busy);
    }
}
