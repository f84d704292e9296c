//! A shard's state file. For each of the shard's Raft groups it holds the term and vote, a known commit index, and how
//! far the log is fsynced. Simultaneous elections in thousands of groups therefore cost one fsync.
//!
//! Records are appended in place. The file is rewritten (temporary file, fsync, rename) at every startup, and when it
//! has grown to several times its live content. Each record stores the last record known to be fsynced at the time,
//! which distinguishes corruption from an incomplete write. Corruption is rejected with an error, because a forgotten
//! vote can elect two leaders. An incomplete write was never acted on, and is truncated.

mod floors;
mod record;
mod rewrite;
mod slot_file;

pub use floors::FloorsFile;
pub use record::SlotError;

use crate::disk::{Disk, DiskFile};
use floors::Floors;
use raftline_collections::{CollectOrdered, GroupMap};
use raftline_proto::ids::{GroupId, HardState, Index, Position, Term};
use record::StateChange;
pub(crate) use rewrite::Rewrite;
use slot_file::{SlotFile, Written};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The Raft state that is stored for a group outside its log: its term and vote, a known commit index, and how far its
/// log is fsynced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupState {
    /// The term and vote, which must be durable before the replica sends messages that depend on them.
    pub hard_state: HardState,
    /// An index known to be committed. It may be lower than the real commit index.
    pub commit_hint: Index,
    /// A byte position up to which the group's log is known to be fsynced. More of the log may be fsynced by now.
    pub floor: Position,
}

impl GroupState {
    /// The term and vote that are stored for a replica whose real ones were lost, until a safe term is derived from its
    /// peers. The value cannot be mistaken for a real state, because a replica never rejoins a group in term 0.
    pub const VOTES_UNKNOWN: HardState = HardState {
        term: Term::ZERO,
        voted_for: None,
        joining: true,
    };
}

/// A placeholder value of [`StateFile::deletions_through`], which is normally a metadata index. It means that the shard
/// lost its file of Raft terms and votes, and does not know yet which Raft groups that file covered. The next metadata
/// index that the shard applies replaces it.
pub const GROUPS_UNKNOWN: Index = Index(u64::MAX);

/// Returns the new metadata index through which replica deletions have been applied. That is the higher of `before` and
/// `through`, or `through` if `before` is the placeholder for a lost state file.
fn deletions_after(before: Index, through: Index) -> Index {
    if before == GROUPS_UNKNOWN {
        through
    } else {
        before.max(through)
    }
}

/// The contents for a state file that is built from scratch instead of being read.
#[derive(Clone, Debug, Default)]
pub struct StateReplacement {
    /// The state of each Raft group. No group's term may be lower than a term in which this node has voted or
    /// acknowledged entries in that group.
    pub groups: BTreeMap<GroupId, GroupState>,
    /// The index of the last metadata entry whose replica deletions this shard has applied. See
    /// [`StateFile::deletions_through`].
    pub deletions_through: Index,
    /// How often the file of Raft terms and votes that is being replaced had been opened.
    pub generation: u64,
    /// The total number of records that the new file should report as ever written. Peers treat a decrease of this
    /// number as a disk rollback. See [`StateFile::recorded`].
    pub recorded: u64,
}

/// Whether the state file is written when only commit indexes and fsynced log positions have changed, and no term or
/// vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LazyWrites {
    /// Changed commit indexes and fsynced positions are not written now. They wait for the group's next change of term
    /// or vote, or for a later write with `Flush`.
    Hold,
    /// Changed commit indexes and fsynced positions are written now. Used about once a second under traffic, and when
    /// the shard becomes idle or stops.
    Flush,
}

/// The file that durably stores the terms, votes, commit indexes and fsynced log positions of all Raft groups of one
/// shard.
pub struct StateFile<D: Disk> {
    slot_file: SlotFile<D>,
    floors: Floors<D>,
    groups: GroupMap<TrackedState>,
    /// The groups whose hard state changed, or that were removed, since the last write.
    due: BTreeSet<GroupId>,
    /// The groups whose known commit index or fsynced log position changed since the last write.
    lazily_due: Vec<GroupId>,
    /// The index of the last metadata entry whose replica deletions this shard has applied.
    deletions_through: Index,
    /// Whether `deletions_through`, the metadata index through which replica deletions are applied, still has to be
    /// written to the file.
    deletions_due: bool,
    /// The sequence number of the last record that holds a term and vote, or a group's removal.
    last_critical_record: u64,
    recovery: StateRecovery,
}

#[derive(Default)]
struct TrackedState {
    state: GroupState,
    /// Whether the group is listed in `StateFile::lazily_due`.
    is_lazily_due: bool,
}

/// The findings of opening a state file, for logging.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StateRecovery {
    /// Whether the file was missing. Either the data directory is new, or the saved Raft votes are lost. The caller
    /// must tell these cases apart, and refuse to start if the votes are lost.
    pub created: bool,
    /// The number of valid records read.
    pub records: u64,
    /// The number of incomplete records that were dropped from the end of the file. They were never confirmed as
    /// fsynced, so no vote or acknowledgement depended on them.
    pub records_cut: u64,
}

/// The operator advice that is appended to messages about a corrupt or missing file of Raft state.
pub const STATE_REBUILD_ADVICE: &str = "The broker cannot rebuild the file while too many other brokers \
    are down. Start them, then restart this broker. In a single-broker cluster, restore the file if you \
    have a current copy. See \"A corrupt state file\" in docs/recovery.md";

/// The reason why a state file could not be opened. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    /// A file system operation failed.
    #[error("{}: {source}", file.display())]
    Io { file: PathBuf, source: io::Error },
    /// An fsynced record is corrupt. It may hold a Raft vote, so this broker could vote twice in one term if it ignored
    /// the record.
    #[error(
        "{}, which stores the broker's votes in Raft elections, is damaged at byte {at}. \
         {STATE_REBUILD_ADVICE}",
        file.display()
    )]
    Damaged {
        file: PathBuf,
        at: u64,
        reason: SlotError,
    },
    /// The file was shortened, so the votes at its end are lost.
    #[error(
        "{}: the file was shortened to {bytes} bytes, so this broker's Raft votes are lost. \
         {STATE_REBUILD_ADVICE}",
        file.display()
    )]
    Shortened {
        file: PathBuf,
        /// The file's current length.
        bytes: u64,
    },
    /// Written by a newer Raftline.
    #[error("{}: state file version {found} is newer than version {known}, the newest that this program supports: run a \
     newer Raftline", file.display())]
    NewerVersion {
        file: PathBuf,
        found: u16,
        /// The newest version that this build supports.
        known: u16,
    },
    /// The file belongs to another shard, so directories were mixed up.
    #[error("{}: this file belongs in the directory `shard-{found}`, not in `shard-{expected}`. The \
        `shard-N` directories were mixed up. Give each of them its original name", file.display())]
    WrongShard {
        file: PathBuf,
        /// The shard that was being opened.
        expected: u32,
        /// The shard in the file's header.
        found: u32,
    },
}

/// The fsync that makes the Raft terms and votes written so far durable. Run it on any thread, and return it to
/// [`StateFile::done`] on success.
pub struct StateTicket<D: Disk> {
    pub(crate) work: StateWork<D>,
    written: Written,
    hard_states: Vec<(GroupId, HardState)>,
}

/// The operation that makes a state file durable.
pub(crate) enum StateWork<D: Disk> {
    /// An fsync of the current file.
    Sync(Arc<D::File>),
    /// A rewrite of the file, including its fsync.
    Rewrite(Arc<Rewrite<D>>),
}

impl<D: Disk> StateTicket<D> {
    /// Performs the fsync or rewrite on this thread.
    ///
    /// # Errors
    /// An fsync failed. Never retry: stop the process.
    pub fn run(&self) -> io::Result<()> {
        match &self.work {
            StateWork::Sync(file) => file.sync_data(),
            StateWork::Rewrite(rewrite) => rewrite.run(),
        }
    }

    /// Returns the terms and votes that this fsync makes durable.
    #[must_use]
    pub fn hard_states(&self) -> &[(GroupId, HardState)] {
        &self.hard_states
    }
}

impl<D: Disk> StateFile<D> {
    /// Opens or creates the file `state` in `dir`. On return, all its contents are durable.
    ///
    /// # Errors
    /// See [`StateError`].
    pub fn open(disk: D, dir: &Path, shard: u32) -> Result<Self, StateError> {
        let content = slot_file::read(&disk, dir, shard)?;
        Self::begin(disk, dir, shard, content)
    }

    fn begin(
        disk: D,
        dir: &Path,
        shard: u32,
        content: slot_file::Content,
    ) -> Result<Self, StateError> {
        let failed = |source| StateError::Io {
            file: slot_file::path(dir),
            source,
        };
        if content.recovery.created {
            disk.create_dir_all(dir).map_err(failed)?;
        }

        let mut file = SlotFile::after(&content, disk.clone(), dir.to_path_buf(), shard);
        let slot_file::Content {
            groups,
            stale,
            deletions_through,
            recovery,
            ..
        } = content;
        let states = groups
            .iter()
            .map(|(group, state)| StateChange::State(*group, *state));
        let states = states.chain(stale.iter().copied().map(StateChange::Removed));
        let states: Vec<StateChange> = states.chain(deletions_record(deletions_through)).collect();

        // The data may have come from the page cache, either unsynced or marked clean by a failed fsync. Rewrite and
        // fsync it before it is acted on.
        file.begin_rewrite(states).run().map_err(failed)?;
        file.end_rewrite();

        let new_dirs = if recovery.created { 2 } else { 0 };
        for dir in dir.ancestors().skip(1).take(new_dirs) {
            disk.sync_dir(dir).map_err(failed)?;
        }

        let last_critical_record = file.last_sequence();
        let known_floors = groups
            .iter()
            .filter(|(_, state)| state.floor > Position::ZERO);
        let known_floors = known_floors.map(|(group, state)| (*group, state.floor));
        let floors =
            Floors::begin(disk, dir, file.known_synced(), known_floors, stale).map_err(failed)?;

        let mut tracked = GroupMap::default();
        for (group, state) in groups {
            tracked.insert(
                group,
                TrackedState {
                    state,
                    is_lazily_due: false,
                },
            );
        }

        Ok(Self {
            slot_file: file,
            floors,
            groups: tracked,
            due: BTreeSet::new(),
            lazily_due: Vec::new(),
            deletions_through,
            deletions_due: false,
            last_critical_record,
            recovery,
        })
    }

    /// Durably replaces any existing state file with `replacement`. The separate `floors` file, which records how far
    /// each log was fsynced, overrides those positions in `replacement`.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn replace(
        disk: D,
        dir: &Path,
        shard: u32,
        replacement: StateReplacement,
    ) -> Result<(), StateError> {
        let StateReplacement {
            mut groups,
            deletions_through,
            generation,
            recorded,
        } = replacement;

        let floors_read = floors::read(&disk, dir).map_err(|source| StateError::Io {
            file: dir.to_path_buf(),
            source,
        })?;

        let mut stale = BTreeSet::new();
        for (group, floor) in floors_read.floors {
            match groups.get_mut(&group) {
                Some(state) => state.floor = floor,
                None if deletions_through == GROUPS_UNKNOWN => {
                    let hard_state = GroupState::VOTES_UNKNOWN;
                    groups.insert(
                        group,
                        GroupState {
                            hard_state,
                            floor,
                            ..GroupState::default()
                        },
                    );
                }
                None => drop(stale.insert(group)),
            }
        }

        let generation = floors_read
            .state_synced
            .map_or(generation, |(last, _)| last.max(generation));
        let recovery = StateRecovery {
            created: true,
            ..StateRecovery::default()
        };

        Self::begin(
            disk,
            dir,
            shard,
            slot_file::Content {
                groups,
                stale,
                deletions_through,
                recovery,
                generation,
                recorded,
            },
        )
        .map(drop)
    }

    /// Sets the minimum number of records at which the file is rewritten to drop outdated records. The file must also
    /// have four records per Raft group. Simulations lower the minimum, because they are too short to reach the
    /// default.
    #[must_use]
    pub fn rewritten_from(mut self, records: u64) -> Self {
        self.slot_file.slots_min = records;
        self
    }

    /// Reads the file without changing it. For offline tools, and for checkers that inspect a disk's durable image.
    ///
    /// # Errors
    /// See [`StateError`].
    pub fn inspect(
        disk: &D,
        dir: &Path,
        shard: u32,
    ) -> Result<BTreeMap<GroupId, GroupState>, StateError> {
        Self::inspect_all(disk, dir, shard).map(|(groups, _)| groups)
    }

    /// Reads the state of every Raft group without changing the file. Also returns [`StateFile::deletions_through`],
    /// the metadata index through which replica deletions are applied.
    ///
    /// # Errors
    /// See [`StateError`].
    pub fn inspect_all(
        disk: &D,
        dir: &Path,
        shard: u32,
    ) -> Result<(BTreeMap<GroupId, GroupState>, Index), StateError> {
        slot_file::read(disk, dir, shard).map(|content| (content.groups, content.deletions_through))
    }

    /// Returns how many times this shard's file of Raft terms and votes has been opened, including this time.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.slot_file.known_synced().0
    }

    /// Returns the number of Raft state records that were ever written and fsynced in this shard's directory. It never
    /// decreases, and a restart alone does not raise it, so a lower value reveals an older copy of the directory.
    #[must_use]
    pub fn recorded(&self) -> u64 {
        self.slot_file.records_synced()
    }

    /// Returns how often the existing state file has been opened, or `None` if there is no file.
    ///
    /// # Errors
    /// See [`StateError`].
    pub fn generation_of(disk: &D, dir: &Path, shard: u32) -> Result<Option<u64>, StateError> {
        let content = slot_file::read(disk, dir, shard)?;
        Ok((!content.recovery.created).then_some(content.generation))
    }

    /// Returns whether the floors file, which records how far each log was fsynced, is intact, missing, corrupt or a
    /// copy.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn floors_file(disk: &D, dir: &Path) -> io::Result<FloorsFile> {
        floors::inspect(disk, dir)
    }

    /// Returns how far each log was fsynced according to the `floors` file alone, ignoring the older positions in the
    /// file of Raft state. The result is empty if the `floors` file is missing or corrupt.
    #[must_use]
    pub fn floors(disk: &D, dir: &Path) -> BTreeMap<GroupId, Position> {
        floors::read(disk, dir)
            .map(|floors_read| floors_read.floors)
            .unwrap_or_default()
    }

    /// Returns the findings of opening the file.
    #[must_use]
    pub fn recovery(&self) -> StateRecovery {
        self.recovery
    }

    /// Returns a group's state, or the default if none is stored.
    #[must_use]
    pub fn get(&self, group: GroupId) -> GroupState {
        self.groups
            .get(&group)
            .map(|tracked| tracked.state)
            .unwrap_or_default()
    }

    /// Returns all groups that have stored state.
    pub fn groups(&self) -> impl Iterator<Item = (GroupId, GroupState)> + '_ {
        self.groups
            .iter()
            .map(|(group, tracked)| (*group, tracked.state))
    }

    /// Sets a hard state, which the next [`StateFile::begin_sync`] writes.
    ///
    /// # Panics
    /// If the term decreases or the vote changes within a term. Either bug could elect two leaders.
    pub fn set_hard_state(&mut self, group: GroupId, hard_state: HardState) {
        let state = &mut self
            .groups
            .get_or_insert_with(group, TrackedState::default)
            .state;
        let before = state.hard_state;
        assert!(
            hard_state.term >= before.term,
            "group {group}: the term falls from {} to {}",
            before.term,
            hard_state.term
        );
        assert!(
            hard_state.term > before.term
                || before.voted_for.is_none()
                || before.voted_for == hard_state.voted_for,
            "internal error in Raft group {group}: the vote in term {} changes, but a broker may vote only \
             once per term",
            before.term
        );

        state.hard_state = hard_state;
        self.due.insert(group);
    }

    /// Raises the index known to be committed in a Raft group. The value is not urgent, and is written to the file
    /// later. Ignores a lower value.
    pub fn note_commit(&mut self, group: GroupId, commit: Index) {
        let TrackedState {
            state,
            is_lazily_due,
        } = self.groups.get_or_insert_with(group, TrackedState::default);
        if commit > state.commit_hint {
            state.commit_hint = commit;
            if !std::mem::replace(is_lazily_due, true) {
                self.lazily_due.push(group);
            }
        }
    }

    /// Raises the position up to which a Raft group's log is known to be fsynced. The value is not urgent, and is
    /// written to the file later. Ignores a lower value.
    pub fn note_floor(&mut self, group: GroupId, floor: Position) {
        let TrackedState {
            state,
            is_lazily_due,
        } = self.groups.get_or_insert_with(group, TrackedState::default);
        if floor > state.floor {
            state.floor = floor;
            if !std::mem::replace(is_lazily_due, true) {
                self.lazily_due.push(group);
            }
            self.floors.note(group, floor);
        }
    }

    /// Records how far each log and this file of Raft state are fsynced, in a separate file named `floors`. Call it
    /// after a confirmed fsync and before acknowledging the data. Otherwise recovery could mistake corruption of
    /// acknowledged data for an incomplete write.
    ///
    /// # Errors
    /// Any I/O error. The older positions in the file of Raft state then apply.
    pub fn write_floors(&mut self) -> io::Result<()> {
        self.floors.write(self.slot_file.known_synced())
    }

    /// Schedules the removal of a Raft group's state for the next [`StateFile::begin_sync`]. `deletions_through` is the
    /// index of a metadata version that includes the deletion; it is saved too, so that older metadata cannot recreate
    /// the replica. The log's directory may be removed only after both are durable.
    pub fn remove(&mut self, group: GroupId, deletions_through: Index) {
        if self.groups.remove(&group).is_some() {
            self.floors.forget(group);
            self.due.insert(group);
        }
        self.advance_deletions(deletions_through);
    }

    /// Prepares for metadata entry `through` to create a new replica of a Raft group that was removed from this shard.
    /// Older metadata is ignored from now on. The next [`StateFile::write_floors`] erases the old log's fsynced
    /// position, which the new log would not reach.
    pub fn prepare_recreate(&mut self, through: Index) {
        self.advance_deletions(through);
        self.floors.outdate();
    }

    /// Records that metadata older than entry `through` must no longer create replicas on this shard. The index is
    /// written to the file after the pending group states.
    pub fn advance_deletions(&mut self, through: Index) {
        let deletions_through = deletions_after(self.deletions_through, through);
        self.deletions_due |= self.deletions_through != deletions_through;
        self.deletions_through = deletions_through;
    }

    /// Returns the index of the last metadata entry whose replica deletions this shard has applied. Older metadata must
    /// not be used to start a replica, because that replica and its files may since have been deleted.
    #[must_use]
    pub fn deletions_through(&self) -> Index {
        self.deletions_through
    }

    /// Returns whether the group's hard state has changed since it was last written.
    #[must_use]
    pub fn is_due_for(&self, group: GroupId) -> bool {
        self.due.contains(&group)
    }

    /// Returns whether [`StateFile::begin_sync`] would write anything. With [`LazyWrites::Flush`], changed commit
    /// indexes and fsynced log positions count too.
    #[must_use]
    pub fn is_due(&self, lazy: LazyWrites) -> bool {
        let flush = lazy == LazyWrites::Flush;
        !self.due.is_empty()
            || self.deletions_due
            || (flush && (!self.lazily_due.is_empty() || self.mark_wanted()))
    }

    /// Writes the pending records and returns a ticket, the job that fsyncs them. Returns `None` if no record is
    /// pending. Several tickets may be in flight. Occasionally a ticket rewrites the whole file, and new records then
    /// wait until it is done.
    ///
    /// # Errors
    /// Fails without disk space or descriptors. All records stay pending, and the call may be retried.
    pub fn begin_sync(&mut self, lazy: LazyWrites) -> io::Result<Option<StateTicket<D>>> {
        self.slot_file.end_rewrite();
        if self.slot_file.is_being_rewritten() || !self.is_due(lazy) {
            return Ok(None);
        }

        let flushed = match lazy {
            LazyWrites::Flush => &self.lazily_due[..],
            LazyWrites::Hold => &[],
        };
        let due_groups: BTreeSet<GroupId> = self.due.iter().chain(flushed).copied().collect_set();

        let mut bodies = self.bodies(&due_groups);
        if self.deletions_due {
            bodies.extend(deletions_record(self.deletions_through));
        }
        if bodies.is_empty() {
            bodies.push(StateChange::Mark);
        }

        let file = self.slot_file.append(&bodies)?;
        let hard_states = self
            .due
            .iter()
            .map(|group| (*group, self.get(*group).hard_state))
            .collect();
        if !self.due.is_empty() || self.deletions_due {
            self.last_critical_record = self.slot_file.last_sequence();
        }

        self.due.clear();
        self.deletions_due = false;
        for group in &due_groups {
            if let Some(tracked) = self.groups.get_mut(group) {
                tracked.is_lazily_due = false;
            }
        }
        self.lazily_due.retain(|group| {
            self.groups
                .get(group)
                .is_some_and(|tracked| tracked.is_lazily_due)
        });

        let written = self.slot_file.written();
        let group_count = self.groups.len() + self.floors.stale.len();
        let work = if self.slot_file.wants_rewrite(group_count) {
            let mut all_bodies = self.bodies(
                &self
                    .groups
                    .keys()
                    .chain(&self.floors.stale)
                    .copied()
                    .collect_set(),
            );
            all_bodies.extend(deletions_record(self.deletions_through));
            StateWork::Rewrite(self.slot_file.begin_rewrite(all_bodies))
        } else {
            StateWork::Sync(file)
        };

        Ok(Some(StateTicket {
            work,
            written,
            hard_states,
        }))
    }

    /// Records that an fsync from [`StateFile::begin_sync`] succeeded. After a rewrite, returns the old file. Closing
    /// that file frees its disk space, which may block.
    pub fn done(&mut self, ticket: StateTicket<D>) -> Option<Arc<D::File>> {
        self.slot_file.synced(ticket.written);
        self.slot_file.end_rewrite()
    }

    /// Returns whether the file needs another record to show that its latest terms and votes are fsynced. Each record
    /// stores how far the file was fsynced when it was written. Without a later record, recovery would mistake a
    /// corrupt vote for an incomplete write. Any record serves this purpose, so an empty one is written only if nothing
    /// else is pending.
    fn mark_wanted(&self) -> bool {
        self.slot_file.is_synced(self.last_critical_record)
            && !self.slot_file.is_marked_synced(self.last_critical_record)
    }

    fn bodies(&self, groups: &BTreeSet<GroupId>) -> Vec<StateChange> {
        let body = |group: &GroupId| match self.groups.get(group) {
            Some(tracked) => StateChange::State(*group, tracked.state),
            None => StateChange::Removed(*group),
        };
        groups.iter().map(body).collect()
    }
}

/// Returns the record which says that replica deletions are applied through the metadata index `through`. Returns
/// `None` if no deletion was ever applied.
fn deletions_record(through: Index) -> Option<StateChange> {
    (through > Index::ZERO).then_some(StateChange::DeletionsThrough(through))
}

#[cfg(test)]
mod corruption_tests;
#[cfg(test)]
mod tests;
