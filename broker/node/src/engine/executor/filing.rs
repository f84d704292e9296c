//! What changes names on the disk beside the appends: directories of deleted groups and files of old segments go, compacted
//! segments take the places of others. That waits for the file system's journal, so it is done on another thread, one job
//! at a time. Freeing extents takes far longer: what goes is only renamed here, and becomes [`Trash`].

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

use raftline_proto::ids::{GroupId, Index};
use raftline_shard::types::{Event, FailureCause, LogConfig};
use raftline_storage::{AdoptError, Disk, FooterJob, JournalJob, JournalJobDone, Placement, is_shortage};

use super::repairing::{RepairJob, RepairJobDone};
use super::shipping::{StagingJob, StagingJobDone};
use super::trash::Trash;
use super::{Executor, Outside, SyncState};
use crate::engine::payload::Payload;
use crate::limits;

/// Files and directories to be written, synced and renamed.
pub struct FileWork<D: Disk> {
    disk: D,
    footer: Option<FooterJob<D>>,
    journal: Option<JournalJob<D>>,
    repair: Option<RepairJob<D>>,
    staging: Vec<StagingJob<D>>,
    /// A compacted segment that is to take its place.
    placement: Option<(GroupId, Placement<D>)>,
    groups_dir: PathBuf,
    /// Deleted groups: their directories, and the names that these get until they are gone.
    groups: Vec<(GroupId, PathBuf, PathBuf)>,
    /// Old segments, and the names that these get.
    files: Vec<(PathBuf, PathBuf)>,
}

/// What became of a [`FileWork`]; for [`Executor::files_done`].
pub struct FileWorkDone<D: Disk> {
    placed: Option<Placed<D>>,
    repaired: Option<RepairJobDone<D>>,
    stored: Vec<StagingJobDone>,
    journal: Option<JournalJobDone<D>>,
    groups: Vec<(GroupId, io::Result<()>)>,
    trash: Vec<PathBuf>,
    pub(super) synced: io::Result<()>,
}

/// What became of a compacted segment.
pub(super) struct Placed<D: Disk> {
    pub(super) group: GroupId,
    pub(super) placement: Placement<D>,
    pub(super) result: Result<(), AdoptError>,
}

impl<D: Disk> FileWork<D> {
    /// Does it. The groups' new names are durable before anything of them goes: no crash brings them back half empty.
    #[must_use]
    pub fn run(self) -> FileWorkDone<D> {
        let Self { disk, footer, journal, repair, staging, placement, groups_dir, mut groups, files } = self;
        let journal = journal.map(JournalJob::run);
        if let Some(Err(error)) = footer.map(|footer| footer.run()) {
            tracing::debug!(%error, "a segment got no footer: the next start reads it");
        }
        let stored = staging.into_iter().filter_map(StagingJob::run).collect();
        let placed = placement.map(|(group, placement)| {
            let result = placement.run();
            Placed { group, placement, result }
        });
        let mut trash = Vec::new();
        let mut outcomes = Vec::new();
        let held = if groups.is_empty() { Ok(None) } else { disk.hold_dir(&groups_dir).map(Some) };
        let held = match held {
            Err(error) if is_shortage(&error) => {
                let short = |(group, ..): (GroupId, _, _)| (group, Err(io::Error::from(error.kind())));
                outcomes.extend(std::mem::take(&mut groups).into_iter().map(short));
                None
            }
            // There is no such directory, so there is nothing to delete; the renames say so.
            held => held.ok().flatten(),
        };
        for (group, from, to) in groups {
            let outcome = match disk.rename(&from, &to) {
                Ok(()) => {
                    trash.push(to);
                    Ok(())
                }
                // It was never opened here, or its deletion was under way when the process stopped.
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                Err(error) => Err(error),
            };
            outcomes.push((group, outcome));
        }
        let synced = if trash.is_empty() { Ok(()) } else { disk.sync_dir(&groups_dir) };
        drop(held);
        for (from, to) in files {
            match disk.rename(&from, &to) {
                Ok(()) => trash.push(to),
                // A full disk may have no room for a name.
                Err(_) => Trash::Named(from).free(&disk),
            }
        }
        FileWorkDone {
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

/// Logs that may have a sealed segment without a footer.
pub(super) struct FootersDue {
    groups: BTreeSet<GroupId>,
    segment_bytes_min: u64,
}

impl Default for FootersDue {
    fn default() -> Self {
        Self { groups: BTreeSet::new(), segment_bytes_min: limits::FOOTER_FROM_BYTES }
    }
}

impl FootersDue {
    /// A start needs all of the coordinator's log anyway.
    pub(super) fn look_at(&mut self, group: GroupId) {
        if group != GroupId::COORDINATOR {
            self.groups.insert(group);
        }
    }
}

/// A deleted group, until nothing of it is left but files under another name.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Departure {
    /// Its directory has got that name.
    is_renamed: bool,
    /// So much is being done for it elsewhere still.
    jobs: usize,
    /// Its next replica on this node has come already.
    pub(super) opens_again: Option<LogConfig>,
}

impl<D: Disk> Executor<D> {
    /// Segments get footers from this size on: for worlds whose segments are tiny.
    #[must_use]
    pub fn with_footers_from(mut self, bytes: u64) -> Self {
        self.footers.segment_bytes_min = bytes;
        self
    }

    fn next_footer(&mut self) -> Option<FooterJob<D>> {
        loop {
            let group = *self.footers.groups.first()?;
            let (committed, bytes_min) = (self.state.get(group).commit_hint, self.footers.segment_bytes_min);
            let job =
                self.groups.get_mut(&group).and_then(|open| open.log.footer_wanted(committed, bytes_min));
            if job.is_some() {
                return job;
            }
            self.footers.groups.pop_first();
        }
    }

    /// Closes a group. Its directory is put away by [`Executor::put_away`], once the state file says that it is gone: else a
    /// start in between would look for a log that had something durable, and find none.
    pub(super) fn delete(&mut self, group: GroupId, followed: Index) {
        self.state.remove(group, followed);
        self.voteless.groups.remove(&group);
        self.torn.remove(&group);
        self.unopened.remove(&group);
        if let Some(departure) = self.departures.get_mut(&group) {
            // It has come back, and goes again before it was there.
            departure.opens_again = None;
            return;
        }
        let waits = self.short.contains(&group);
        let is_being_opened = self.being_opened.remove(&group).is_some() && !waits;
        let allocations = self.groups.remove(&group).map_or(0, |open| open.allocations);
        self.short.retain(|short| *short != group);
        self.opening.retain(|(opening, _)| *opening != group);
        self.owing.remove(&group);
        self.arrivals.forget(group);
        self.dirty.remove(&group);
        let of_damaged = self.damaged.remove(&group).map_or(0, |damaged| damaged.allocations);
        let jobs = allocations + of_damaged + usize::from(is_being_opened);
        self.departures.insert(group, Departure { jobs, ..Departure::default() });
        self.doomed.push(group);
    }

    /// An allocation came back. Says whether it was for a log that is gone.
    pub(super) fn allocated_in_vain(&mut self, group: GroupId) -> bool {
        let Some(departure) = self.departures.get_mut(&group) else { return false };
        departure.jobs = departure.jobs.saturating_sub(1);
        true
    }

    /// A log was opened. Says whether that is of a group that was deleted meanwhile: its directory was made only after that, perhaps.
    pub(super) fn opened_in_vain(&mut self, group: GroupId) -> bool {
        let Some(departure) = self.departures.get_mut(&group) else { return false };
        departure.jobs = departure.jobs.saturating_sub(1);
        if std::mem::take(&mut departure.is_renamed) {
            self.forgotten.push(group);
        }
        true
    }

    /// Opens what has come back since it was deleted, where nothing is left of what was there before.
    pub(super) fn open_again(&mut self, outside: &mut impl Outside<D>, answers: &mut Vec<Event<Payload>>) {
        let is_over = |group: &GroupId, departure: &mut Departure| {
            departure.is_renamed && departure.jobs == 0 && self.journal.release(*group)
        };
        for (group, departure) in self.departures.extract_if(.., is_over).collect::<Vec<_>>() {
            if let Some(config) = departure.opens_again {
                self.open(group, config, outside, answers);
            }
        }
    }

    /// Takes over what a log wants removed.
    pub(super) fn gather(&mut self, group: GroupId) {
        if let Some(open) = self.groups.get_mut(&group) {
            self.old_files.extend(open.log.take_removed());
            self.nameless.extend(open.log.take_nameless());
        }
    }

    /// Has removed what has gone. Directories get other names only between two sync rounds: one in flight may have to sync
    /// a directory by its name.
    pub(super) fn put_away(&mut self, outside: &mut impl Outside<D>, answers: &mut Vec<Event<Payload>>) {
        if let Some(work) = self.next_file_work() {
            match outside.work_on_files(work) {
                Some(work) => self.files_done(work.run(), outside, answers),
                None => self.filing = true,
            }
        }
        let named = std::mem::take(&mut self.trash).into_iter().map(Trash::Named);
        for trash in named.chain(self.nameless.drain(..).map(Trash::Nameless)) {
            if let Some(trash) = outside.free(trash) {
                trash.free(&self.disk);
            }
        }
    }

    /// The next job, if there is any and none is under way.
    pub(super) fn next_file_work(&mut self) -> Option<FileWork<D>> {
        if self.filing {
            return None;
        }
        let (footer, repair) = (self.next_footer(), self.next_repair());
        // The files of a log that is being compacted are read by their names. It comes back, and then they go.
        let (now, later): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.forgotten).into_iter().partition(|group| !self.is_compacting(*group));
        self.forgotten = later;
        let journal = self.journal.next_job();
        let has_files = footer.is_some()
            || journal.is_some()
            || repair.is_some()
            || !(self.old_files.is_empty() && self.arrivals.jobs.is_empty());
        let is_idle = now.is_empty() && !has_files;
        if is_idle && !self.compactions.places() {
            return None;
        }
        let placement = self.compactions.take_placement();
        let groups = now.into_iter().map(|group| {
            let dir = self.group_dir(group);
            let trash = self.trash_names.next(&dir);
            (group, dir, trash)
        });
        let groups = groups.collect();
        let files = std::mem::take(&mut self.old_files).into_iter().map(|file| {
            let trash = self.trash_names.next(file.parent().expect("it lies in a log's directory"));
            (file, trash)
        });
        let work = FileWork {
            disk: self.disk.clone(),
            repair,
            footer,
            journal,
            placement,
            groups_dir: self.groups_dir.clone(),
            groups,
            files: files.collect(),
            staging: std::mem::take(&mut self.arrivals.jobs),
        };
        let has_dirs = !work.groups.is_empty();
        (has_dirs || has_files || work.placement.is_some()).then_some(work)
    }

    /// A [`FileWork`] came back.
    pub fn files_done(
        &mut self,
        done: FileWorkDone<D>,
        outside: &mut impl Outside<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        self.filing = false;
        for stored in done.stored {
            self.chunk_stored(stored, outside);
        }
        if self.sync == SyncState::Failed {
            return;
        }
        if let Some(Err(error)) = done.journal.map(|done| self.journal.done(self.now, done)) {
            self.sync = SyncState::Failed;
            return outside.sync_failed(&error);
        }
        if let Some(placed) = done.placed {
            self.footers.look_at(placed.group);
            self.placed(placed, outside, answers);
        }
        if let Some(repaired) = done.repaired {
            self.repair_done(repaired, outside, answers);
        }
        for (group, outcome) in done.groups {
            match outcome {
                Ok(()) => {
                    outside.group_deleted(group);
                    if let Some(departure) = self.departures.get_mut(&group) {
                        departure.is_renamed = true;
                    }
                }
                Err(error) if is_shortage(&error) => self.forgotten.push(group),
                Err(error) => {
                    let reason = format!("{} could not be deleted: {error}", self.group_dir(group).display());
                    self.fail(group, FailureCause::Other, reason, outside, answers);
                }
            }
        }
        // Like any other failed sync: the kernel may report it once only, and the next sync of the same directory, which
        // makes a new group's name durable, would succeed without having done so.
        if let Err(error) = done.synced {
            self.sync = SyncState::Failed;
            return outside.sync_failed(&error);
        }
        self.trash.extend(done.trash);
    }
}
