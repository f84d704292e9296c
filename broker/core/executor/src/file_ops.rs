//! Background file operations, such as removing deleted groups and old segments and installing compacted segments. They
//! can block on the file system's journal, so they run on another thread, one job at a time. Freeing a file's disk
//! blocks takes much longer still, so deleted files are only renamed here, and are freed later as [`Trash`].

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

use raftline_proto::ids::GroupId;
use raftline_shard::types::{Event, FailureCause};
use raftline_storage::{
    DeferredRead, Disk, FooterJob, InstallError, JournalJob, JournalJobDone, SegmentInstall,
    StateFile, is_out_of_descriptors,
};

use super::open_logs::OpenLogs;
use super::repair::{RepairJob, RepairJobDone};
use super::shipping::{StagingJob, StagingJobDone};
use super::time_scans::TimeScans;
use super::trash::Trash;
use super::{Environment, Executor};
use crate::limits;
use crate::payload::Payload;

/// A batch of file operations: writes, fsyncs and renames.
pub struct FileWork<D: Disk> {
    disk: D,
    footer: Option<FooterJob<D>>,
    time_scan: Option<(GroupId, Option<DeferredRead<()>>)>,
    journal: Option<JournalJob<D>>,
    repair: Option<RepairJob<D>>,
    staging: Vec<StagingJob<D>>,
    /// A compacted segment file to rename over the original segments that it replaces.
    placement: Option<(GroupId, SegmentInstall<D>)>,
    groups_dir: PathBuf,
    /// For each deleted group: its directory, and the new name that marks the directory for removal.
    groups: Vec<(GroupId, PathBuf, PathBuf)>,
    /// For each obsolete segment: its path, and the new name that marks the file for removal.
    files: Vec<(PathBuf, PathBuf)>,
}

/// The result of a [`FileWork`], to pass to [`Executor::files_done`].
pub struct FileWorkDone<D: Disk> {
    /// The log whose scan of timestamps is complete or has failed.
    ended_time_scan: Option<GroupId>,
    placed: Option<Placed<D>>,
    repaired: Option<RepairJobDone<D>>,
    stored: Vec<StagingJobDone>,
    journal: Option<JournalJobDone<D>>,
    groups: Vec<(GroupId, io::Result<()>)>,
    trash: Vec<PathBuf>,
    pub(crate) synced: io::Result<()>,
}

/// The result of renaming a compacted segment into place.
pub(crate) struct Placed<D: Disk> {
    pub(crate) group: GroupId,
    pub(crate) placement: SegmentInstall<D>,
    pub(crate) result: Result<(), InstallError>,
}

impl<D: Disk> FileWork<D> {
    /// Runs the operations on the calling thread. The rename of a deleted group's directory is made durable before any
    /// of its files is removed, so a crash cannot bring back a half-deleted log.
    #[must_use]
    pub fn run(self) -> FileWorkDone<D> {
        let Self {
            disk,
            footer,
            time_scan,
            journal,
            repair,
            staging,
            placement,
            groups_dir,
            mut groups,
            files,
        } = self;
        let journal = journal.map(JournalJob::run);

        if let Some(Err(error)) = footer.map(|footer| footer.run()) {
            tracing::debug!(%error, "failed to write the index of a closed segment, so the broker must scan \
                the whole segment at its next start");
        }

        let mut ended_time_scan = None;
        if let Some((group, step)) = time_scan
            && step.and_then(DeferredRead::run).is_none()
        {
            ended_time_scan = Some(group);
        }

        let stored = staging.into_iter().filter_map(StagingJob::run).collect();
        let placed = placement.map(|(group, placement)| {
            let result = placement.run();
            Placed {
                group,
                placement,
                result,
            }
        });

        let mut trash = Vec::new();
        let mut outcomes = Vec::new();
        let held = if groups.is_empty() {
            Ok(None)
        } else {
            disk.hold_dir(&groups_dir).map(Some)
        };
        let held = match held {
            Err(error) if is_out_of_descriptors(&error) => {
                let short =
                    |(group, ..): (GroupId, _, _)| (group, Err(io::Error::from(error.kind())));
                outcomes.extend(std::mem::take(&mut groups).into_iter().map(short));
                None
            }
            // If the parent directory is missing, there is nothing to delete, and the renames will find that.
            held => held.ok().flatten(),
        };

        for (group, from, to) in groups {
            let outcome = match disk.rename(&from, &to) {
                Ok(()) => {
                    trash.push(to);
                    Ok(())
                }
                // The log was never opened here, or an earlier process had already renamed it.
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                Err(error) => Err(error),
            };
            outcomes.push((group, outcome));
        }

        let synced = if trash.is_empty() {
            Ok(())
        } else {
            disk.sync_dir(&groups_dir)
        };

        drop(held);
        for (from, to) in files {
            match disk.rename(&from, &to) {
                Ok(()) => trash.push(to),
                // A full disk may have no space for a new directory entry.
                Err(_) => Trash::Named(from).free(&disk),
            }
        }

        FileWorkDone {
            ended_time_scan,
            stored,
            journal,
            placed,
            repaired: repair.map(RepairJob::run),
            groups: outcomes,
            trash,
            synced,
        }
    }
}

/// The scheduling state of a shard's [`FileWork`].
pub(crate) struct FileQueue<D: Disk> {
    /// True while a [`FileWork`] is waiting or running.
    is_busy: bool,
    /// The work that waits for the sync rounds below the given number to end.
    waiting: Option<(Box<FileWork<D>>, u64)>,
    /// The logs that may have a sealed segment whose footer (its index and summary) is not written yet.
    footers_due: BTreeSet<GroupId>,
    footer_from_bytes: u64,
    pub(crate) time_scans: TimeScans,
}

impl<D: Disk> FileQueue<D> {
    pub(crate) fn new() -> Self {
        Self {
            is_busy: false,
            waiting: None,
            footers_due: BTreeSet::new(),
            footer_from_bytes: limits::FOOTER_FROM_BYTES,
            time_scans: TimeScans::new(),
        }
    }

    /// Schedules a check for sealed segments that lack a footer, the index that lets startup skip scanning them. The
    /// metadata log needs no footers, because startup reads all of it anyway.
    pub(crate) fn check_footers(&mut self, group: GroupId) {
        if group != GroupId::METADATA {
            self.footers_due.insert(group);
        }
    }

    fn next_footer(
        &mut self,
        logs: &mut OpenLogs<D>,
        state: &StateFile<D>,
    ) -> Option<FooterJob<D>> {
        loop {
            let group = *self.footers_due.first()?;
            let committed = state.get(group).commit_hint;
            let bytes_min = self.footer_from_bytes;
            let job = logs
                .groups
                .get_mut(&group)
                .and_then(|open| open.log.footer_wanted(committed, bytes_min));
            if job.is_some() {
                return job;
            }

            self.footers_due.pop_first();
        }
    }
}

impl<D: Disk> Executor<D> {
    /// Sets the smallest segment size that gets a footer (a stored index that lets startup skip scanning the segment),
    /// for simulations with tiny segments.
    #[must_use]
    pub fn with_footers_from(mut self, bytes: u64) -> Self {
        self.file_queue.footer_from_bytes = bytes;
        self
    }

    /// Starts the next background file operations, and hands obsolete files to the thread that deletes them.
    ///
    /// The operations first wait for the sync rounds that are running now. They may rename a directory that such a round
    /// still has to find by its old name, or reuse the journal space to which it writes.
    pub(crate) fn start_file_work(
        &mut self,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        if let Some(work) = self.next_file_work() {
            self.file_queue.is_busy = true;
            self.file_queue.waiting = Some((Box::new(work), self.rounds.running.next_number()));
        }

        let running = &self.rounds.running;
        let waiting = &mut self.file_queue.waiting;
        if let Some((work, _)) = waiting.take_if(|(_, number)| running.have_ended_below(*number))
            && let Some(work) = outside.work_on_files(*work)
        {
            self.files_done(work.run(), outside, answers);
        }

        for trash in self.garbage.take_trash() {
            if let Some(trash) = outside.free(trash) {
                trash.free(&self.disk);
            }
        }
    }

    /// Returns the next batch of file operations, or `None` if there is no work or a batch is running.
    pub(crate) fn next_file_work(&mut self) -> Option<FileWork<D>> {
        if self.file_queue.is_busy {
            return None;
        }

        let footer = self.file_queue.next_footer(&mut self.logs, &self.state);
        let time_scan = self.file_queue.time_scans.next_step(&mut self.logs);
        let repair = self.next_repair();

        // A compaction opens files by name, so its group's directory is renamed only after it returns.
        let now = self
            .deletions
            .take_renames(|group| self.compactions.is_compacting(group));
        let journal = self.journal.next_job();
        let has_files = footer.is_some()
            || time_scan.is_some()
            || journal.is_some()
            || repair.is_some()
            || !(self.garbage.old_files.is_empty() && self.shipments.jobs.is_empty());
        let is_idle = now.is_empty() && !has_files;

        if is_idle && !self.compactions.has_placement() {
            return None;
        }

        let placement = self.compactions.take_placement();
        let groups = now.into_iter().map(|group| {
            let dir = self.group_dir(group);
            let trash = self.garbage.name_for(&dir);
            (group, dir, trash)
        });
        let groups = groups.collect();
        let work = FileWork {
            disk: self.disk.clone(),
            repair,
            footer,
            time_scan,
            journal,
            placement,
            groups_dir: self.groups_dir.clone(),
            groups,
            files: self.garbage.take_old_files(),
            staging: std::mem::take(&mut self.shipments.jobs),
        };
        let has_dirs = !work.groups.is_empty();

        (has_dirs || has_files || work.placement.is_some()).then_some(work)
    }

    /// Handles the result of a [`FileWork`].
    pub fn files_done(
        &mut self,
        done: FileWorkDone<D>,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        self.file_queue.is_busy = false;
        for stored in done.stored {
            self.chunk_stored(stored, outside);
        }

        if self.rounds.has_failed() {
            return;
        }
        if let Some(Err(error)) = done.journal.map(|done| self.journal.done(self.now, done)) {
            return self.rounds.fail(&error, outside);
        }

        if let Some(placed) = done.placed {
            self.file_queue.check_footers(placed.group);
            self.placed(placed, outside, answers);
        }

        if let Some(group) = done.ended_time_scan {
            self.file_queue.time_scans.finish(group);
            answers.push(Event::TimesScanned { group });
        }

        if let Some(repaired) = done.repaired {
            self.repair_done(repaired, outside, answers);
        }

        for (group, outcome) in done.groups {
            match outcome {
                Ok(()) => {
                    outside.group_deleted(group);
                    self.deletions.renamed(group);
                }
                Err(error) if is_out_of_descriptors(&error) => self.deletions.rename_again(group),
                Err(error) => {
                    let reason = format!(
                        "the replica was being removed from this broker, but its directory {} could not be \
                         deleted: {error}. Fix the cause, then restart the broker",
                        self.group_dir(group).display()
                    );
                    self.fail(group, FailureCause::Other, reason, outside, answers);
                }
            }
        }

        // This is as fatal as any failed fsync. The kernel may report the error only once, so the next fsync of this
        // directory would succeed without making a new group's name durable.
        if let Err(error) = done.synced {
            return self.rounds.fail(&error, outside);
        }

        self.garbage.renamed.extend(done.trash);
    }
}
