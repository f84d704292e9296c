//! Idle groups let go of their files and maps: an idle partition costs no descriptor and no mapping.
//!
//! There is no timer for each group. Groups that are read or written are noted; once an interval, those that were
//! noted an interval ago and not since are put to rest. Where many are noted at once, as at a start, the earlier ones are put
//! to rest sooner: a process with few descriptors keeps some for its connections.

use raftline_proto::ids::GroupId;
use raftline_proto::time::Monotonic;
use raftline_storage::{Disk, OPEN_FILES_MAX};

use super::open_logs::{Group, OpenLogs};
use crate::limits;

/// Which groups may have files open.
#[derive(Debug)]
pub(super) struct Resting {
    /// How many files those that are noted may have open, and as many again those noted before.
    files_max: usize,
    /// How many groups may be noted before their files are counted again.
    awake_max: usize,
    /// Touched since the last look, once each.
    awake: Vec<GroupId>,
    /// Touched between the look before that and the last one.
    cooling: Vec<GroupId>,
    /// When the last look was. `None` while no file is open.
    looked: Option<Monotonic>,
    /// Some were still to be synced when others needed their place.
    is_crowded: bool,
    /// When files were counted last because those that are awake may open more.
    counted: Option<Monotonic>,
    /// How many were put to rest since the shard was last said to have calmed down.
    rested: usize,
    has_calmed: bool,
}

impl Resting {
    /// For logs that have at most about so many files open.
    pub(super) fn new(files_max: usize) -> Self {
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

    /// When to look again.
    pub(super) fn deadline(&self) -> Option<Monotonic> {
        self.looked.map(|looked| looked + limits::REST_INTERVAL)
    }
}

impl<D: Disk> OpenLogs<D> {
    /// A group that is about to be read or written.
    pub(super) fn touch(&mut self, group: GroupId) -> Option<&mut Group<D>> {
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

    /// Makes room for one more if those that are awake have as many files open as they may: first each keeps one alone.
    fn count_files(&mut self) {
        let files = |logs: &Self| {
            let open = |group: &GroupId| logs.groups.get(group).map_or(0, |open| open.log.files_open());
            logs.resting.awake.iter().map(open).sum::<usize>()
        };
        let mut left = self.resting.files_max.saturating_sub(files(self)) / OPEN_FILES_MAX;
        // Nearly full counts as full: the last few places would each cost another count of thousands.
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

    /// Closes what logs have open, but for what is still to be synced: something has to be opened that cannot wait.
    pub(super) fn close_files(&mut self) {
        for open in self.groups.values_mut() {
            open.log.rest();
        }
    }

    pub(super) fn take_calm(&mut self) -> bool {
        if self.resting.has_calmed {
            self.resting.rested = 0;
        }
        std::mem::take(&mut self.resting.has_calmed)
    }

    /// Puts those to rest that nothing touched for an interval.
    pub(super) fn rest_some(&mut self, now: Monotonic) {
        if self.resting.is_crowded {
            self.rest_cooling();
        }
        // Those that are awake may open more files, each.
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

    /// Puts those to rest that were not touched since the last look, and looks which were.
    fn rest_cooling(&mut self) {
        let mut busy = Vec::new();
        for group in std::mem::take(&mut self.resting.cooling) {
            match self.groups.get_mut(&group).filter(|open| !open.awake) {
                // What was written is synced through the file that it was written to.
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
