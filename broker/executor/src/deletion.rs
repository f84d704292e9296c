//! Deletion of replicas. A group is first removed from the state file, and its directory is renamed to trash only when
//! that removal is durable.

use std::collections::BTreeMap;

use raftline_proto::ids::{GroupId, Index};
use raftline_shard::types::{Event, LogConfig};
use raftline_storage::Disk;

use super::{Environment, Executor};
use crate::payload::Payload;

/// The deleted groups of a shard, by stage of their deletion.
#[derive(Default)]
pub(crate) struct Deletions {
    /// Groups whose deletion has not been written to the state file.
    unrecorded: Vec<GroupId>,
    /// Groups whose deletion the round in flight makes durable.
    syncing: Vec<GroupId>,
    /// Groups whose directories may be renamed now.
    to_rename: Vec<GroupId>,
    /// Every unfinished deletion: the groups above, and those whose directories are being renamed.
    unfinished: BTreeMap<GroupId, DeletionProgress>,
}

/// The progress of one deletion, which ends when only trash remains of the group.
#[derive(Clone, Copy, Debug, Default)]
struct DeletionProgress {
    /// True once the directory has been renamed to trash.
    is_renamed: bool,
    /// The number of background jobs that are still running for the group.
    jobs: usize,
    /// The configuration of the group's next replica on this broker, if one is already waiting to be opened.
    opens_again: Option<LogConfig>,
}

impl Deletions {
    pub(crate) fn waiting(&self) -> usize {
        self.unrecorded.len() + self.unfinished.len()
    }

    /// Returns true if the directory still belongs to the group's previous replica. The new log is then opened once
    /// that directory is gone.
    pub(crate) fn postpones_open(&mut self, group: GroupId, config: LogConfig) -> bool {
        let Some(departure) = self.unfinished.get_mut(&group) else { return false };
        departure.opens_again = Some(config);
        true
    }

    pub(crate) fn configure(&mut self, group: GroupId, config: LogConfig) {
        if let Some(DeletionProgress { opens_again: Some(latest), .. }) = self.unfinished.get_mut(&group) {
            *latest = config;
        }
    }

    /// Notes that the round that is starting covers every deletion so far.
    pub(crate) fn round_begun(&mut self) {
        self.syncing.append(&mut self.unrecorded);
    }

    /// Notes that the deletions covered by the last round are durable.
    pub(crate) fn round_done(&mut self) {
        self.to_rename.append(&mut self.syncing);
    }

    /// Lets the directories be renamed without waiting for the state file.
    pub(crate) fn skip_round(&mut self) {
        self.to_rename.append(&mut self.unrecorded);
    }

    /// Takes the groups whose directories may be renamed now, except those for which `is_in_use` is true.
    pub(crate) fn take_renames(&mut self, is_in_use: impl Fn(GroupId) -> bool) -> Vec<GroupId> {
        self.to_rename.extract_if(.., |group| !is_in_use(*group)).collect()
    }

    pub(crate) fn rename_again(&mut self, group: GroupId) {
        self.to_rename.push(group);
    }

    pub(crate) fn renamed(&mut self, group: GroupId) {
        if let Some(departure) = self.unfinished.get_mut(&group) {
            departure.is_renamed = true;
        }
    }

    /// Counts a finished preallocation of a deleted group. Returns false if the group is not being deleted.
    pub(crate) fn absorb_allocation(&mut self, group: GroupId) -> bool {
        let Some(departure) = self.unfinished.get_mut(&group) else { return false };
        departure.jobs = departure.jobs.saturating_sub(1);
        true
    }

    /// Counts a finished open job of a deleted group. Returns false if the group is not being deleted. The job may have
    /// created the directory after its rename, so the rename is repeated.
    pub(crate) fn absorb_open(&mut self, group: GroupId) -> bool {
        let Some(departure) = self.unfinished.get_mut(&group) else { return false };
        departure.jobs = departure.jobs.saturating_sub(1);
        if std::mem::take(&mut departure.is_renamed) {
            self.to_rename.push(group);
        }
        true
    }
}

impl<D: Disk> Executor<D> {
    /// Closes a deleted group. [`Executor::start_file_work`] renames its directory only after the state file has recorded the
    /// deletion. Otherwise a restart in between would expect a log with durable data, and find none.
    pub(crate) fn delete(&mut self, group: GroupId, followed: Index) {
        self.state.remove(group, followed);
        self.vote_recovery.groups.remove(&group);
        self.openings.forget_faults(group);
        if let Some(departure) = self.deletions.unfinished.get_mut(&group) {
            // The next replica is deleted before it was ever opened.
            departure.opens_again = None;
            return;
        }
        let is_being_opened = self.openings.cancel(group);
        let allocations = self.logs.close(group);
        self.logs.needing_segment.remove(&group);
        self.logs.dirty.remove(&group);
        self.shipments.forget(group);
        let jobs = allocations + self.repairs.forget(group) + usize::from(is_being_opened);
        self.deletions.unfinished.insert(group, DeletionProgress { jobs, ..DeletionProgress::default() });
        self.deletions.unrecorded.push(group);
    }

    /// Finishes the deletions of which nothing remains, and opens the new replicas that waited for them.
    pub(crate) fn finish_deletions(
        &mut self,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        let is_over = |group: &GroupId, departure: &mut DeletionProgress| {
            departure.is_renamed && departure.jobs == 0 && self.journal.release(*group)
        };
        for (group, departure) in self.deletions.unfinished.extract_if(.., is_over).collect::<Vec<_>>() {
            if let Some(config) = departure.opens_again {
                self.open(group, config, outside, answers);
            }
        }
    }
}
