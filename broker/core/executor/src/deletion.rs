//! Deletes replicas. The Raft group is first removed from the state file, which holds terms and votes. Only once that
//! removal is durable is the group's directory renamed, to mark it for background deletion.

use raftline_collections::GroupMap;
use raftline_proto::ids::{GroupId, Index};
use raftline_shard::types::{Event, LogConfig};
use raftline_storage::Disk;

use super::{Environment, Executor};
use crate::payload::Payload;

/// The replicas that are being deleted from this broker, grouped by how far their deletion has progressed.
#[derive(Default)]
pub(crate) struct Deletions {
    /// The Raft groups whose replica is being deleted, but whose saved term and vote have not been removed from disk
    /// yet.
    unrecorded: Vec<GroupId>,
    /// The Raft groups whose removal is written to the file of terms and votes, and becomes durable when the running
    /// fsync completes.
    syncing: Vec<GroupId>,
    /// Groups whose deletion is durable, so that their directories may be renamed for background removal.
    to_rename: Vec<GroupId>,
    /// The progress of every replica deletion that has not finished, at whatever stage.
    unfinished: GroupMap<DeletionProgress>,
}

/// The progress of deleting one replica. It is finished once the directory is renamed for background removal and no job
/// uses it.
#[derive(Clone, Copy, Debug, Default)]
struct DeletionProgress {
    /// True once the replica's directory has been renamed for background removal.
    is_renamed: bool,
    /// The number of background jobs that are still running for the replica that is being deleted.
    jobs: usize,
    /// The log configuration of a new replica of the same Raft group, if one must be created as soon as this deletion
    /// finishes.
    opens_again: Option<LogConfig>,
}

impl Deletions {
    pub(crate) fn waiting(&self) -> usize {
        self.unrecorded.len() + self.unfinished.len()
    }

    /// Returns true if the group's directory still belongs to an earlier replica that is being deleted. In that case,
    /// opening the new log is postponed until the directory is gone.
    pub(crate) fn postpones_open(&mut self, group: GroupId, config: LogConfig) -> bool {
        let Some(departure) = self.unfinished.get_mut(&group) else {
            return false;
        };
        departure.opens_again = Some(config);
        true
    }

    pub(crate) fn configure(&mut self, group: GroupId, config: LogConfig) {
        if let Some(DeletionProgress {
            opens_again: Some(latest),
            ..
        }) = self.unfinished.get_mut(&group)
        {
            *latest = config;
        }
    }

    /// Returns whether a deletion waits for the next batch of fsyncs.
    pub(crate) fn has_unrecorded(&self) -> bool {
        !self.unrecorded.is_empty()
    }

    /// Records that a batch of fsyncs is starting, which will make all replica deletions so far durable.
    pub(crate) fn round_begun(&mut self) {
        self.syncing.append(&mut self.unrecorded);
    }

    /// Records that the batch of fsyncs has completed, so the deletions that it covered are durable.
    pub(crate) fn round_done(&mut self) {
        self.to_rename.append(&mut self.syncing);
    }

    /// Lets the directories of deleted replicas be renamed for removal immediately, without waiting until the deletions
    /// are fsynced.
    pub(crate) fn skip_round(&mut self) {
        self.to_rename.append(&mut self.unrecorded);
    }

    /// Takes the groups whose directories may be renamed now, except those for which `is_in_use` is true.
    pub(crate) fn take_renames(&mut self, is_in_use: impl Fn(GroupId) -> bool) -> Vec<GroupId> {
        self.to_rename
            .extract_if(.., |group| !is_in_use(*group))
            .collect()
    }

    pub(crate) fn rename_again(&mut self, group: GroupId) {
        self.to_rename.push(group);
    }

    pub(crate) fn renamed(&mut self, group: GroupId) {
        if let Some(departure) = self.unfinished.get_mut(&group) {
            departure.is_renamed = true;
        }
    }

    /// Accounts for a finished disk space preallocation if its replica is being deleted. Returns false if the replica
    /// is not being deleted.
    pub(crate) fn absorb_allocation(&mut self, group: GroupId) -> bool {
        let Some(departure) = self.unfinished.get_mut(&group) else {
            return false;
        };
        departure.jobs = departure.jobs.saturating_sub(1);
        true
    }

    /// Accounts for a finished job that opened a log, if its replica is being deleted. Returns false if the replica is
    /// not being deleted. The job may have recreated the log's directory, so the directory is scheduled for removal
    /// again.
    pub(crate) fn absorb_open(&mut self, group: GroupId) -> bool {
        let Some(departure) = self.unfinished.get_mut(&group) else {
            return false;
        };
        departure.jobs = departure.jobs.saturating_sub(1);
        if std::mem::take(&mut departure.is_renamed) {
            self.to_rename.push(group);
        }
        true
    }
}

impl<D: Disk> Executor<D> {
    /// Starts deleting a replica, and closes its log. [`Executor::start_file_work`] removes the log's directory only
    /// after the deletion is durable in the file of Raft state. Otherwise a broker that restarted in between would
    /// expect a log with fsynced data, and find none.
    pub(crate) fn delete(&mut self, group: GroupId, followed: Index) {
        self.state.remove(group, followed);
        self.vote_recovery.groups.remove(&group);
        self.openings.forget_failure(group);
        self.torn_tails.remove(group);

        if let Some(departure) = self.deletions.unfinished.get_mut(&group) {
            // The next replica is deleted before it was ever opened.
            departure.opens_again = None;
            return;
        }

        let is_being_opened = self.openings.cancel(group);
        let allocations = self.logs.close(group);
        self.logs.needing_segment.remove(&group);
        self.shipments.forget(group);

        let jobs = allocations + self.repairs.forget(group) + usize::from(is_being_opened);
        self.deletions.unfinished.insert(
            group,
            DeletionProgress {
                jobs,
                ..DeletionProgress::default()
            },
        );

        self.deletions.unrecorded.push(group);
    }

    /// Finishes each replica deletion whose directory is gone and whose background jobs have ended. If a new replica of
    /// the same Raft group was waiting for the deletion, opens its log.
    pub(crate) fn finish_deletions(
        &mut self,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        let is_over = |group: GroupId, departure: &DeletionProgress| {
            departure.is_renamed && departure.jobs == 0 && self.journal.release(group)
        };
        for (group, departure) in self.deletions.unfinished.remove_if(is_over) {
            if let Some(config) = departure.opens_again {
                self.open(group, config, outside, answers);
            }
        }
    }
}
