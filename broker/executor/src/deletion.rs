//! Deletes replicas. The Raft group is first removed from the state file, which holds terms and votes. Only once that
//! removal is durable is the group's directory renamed, to mark it for background deletion.

use std::collections::BTreeMap;

use raftline_proto::ids::{GroupId, Index};
use raftline_shard::types::{Event, LogConfig};
use raftline_storage::Disk;

use super::{Environment, Executor};
use crate::payload::Payload;

/// The Raft groups that are being deleted from this broker, sorted into the stages of deletion.
#[derive(Default)]
pub(crate) struct Deletions {
    /// Groups whose deletion has not been written to the state file.
    unrecorded: Vec<GroupId>,
    /// Groups whose deletion is written to the state file, and becomes durable when the running batch of fsyncs
    /// completes.
    syncing: Vec<GroupId>,
    /// Groups whose deletion is durable, so that their directories may be renamed for background removal.
    to_rename: Vec<GroupId>,
    /// Every unfinished deletion: the groups above, and those whose directories are being renamed.
    unfinished: BTreeMap<GroupId, DeletionProgress>,
}

/// The progress of deleting one replica. It is finished once the directory is renamed for background removal and no job
/// uses it.
#[derive(Clone, Copy, Debug, Default)]
struct DeletionProgress {
    /// True once the replica's directory has been renamed for background removal.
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

    /// Records that the batch of fsyncs that is now starting will make every deletion so far durable.
    pub(crate) fn round_begun(&mut self) {
        self.syncing.append(&mut self.unrecorded);
    }

    /// Records that the batch of fsyncs has completed, so the deletions that it covered are durable.
    pub(crate) fn round_done(&mut self) {
        self.to_rename.append(&mut self.syncing);
    }

    /// Allows the deleted groups' directories to be renamed without waiting for an fsync of the state file.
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

    /// Records that a disk space preallocation has finished for a group that is being deleted. Returns false if the
    /// group is not being deleted.
    pub(crate) fn absorb_allocation(&mut self, group: GroupId) -> bool {
        let Some(departure) = self.unfinished.get_mut(&group) else { return false };
        departure.jobs = departure.jobs.saturating_sub(1);
        true
    }

    /// Records that a job that opens the log has finished for a group that is being deleted. Returns false if the group
    /// is not being deleted. The job may have recreated the directory after it was renamed away, so the rename is
    /// repeated.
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

    /// Finishes each deletion whose directory is gone and whose jobs have ended, and opens any new replica of the same
    /// group that waited for it.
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
