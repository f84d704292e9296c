//! The state file of a shard: hard states, commit hints and durable floors of all its groups, so that an election
//! storm over thousands of groups costs one sync.
//!
//! A journal of records that is written on in place, and written anew (aside, synced, renamed) when it has grown to
//! several times its content, and at every start. Each record says through which record the file was known synced
//! when it was written. So damage among synced records is told from a torn tail: the one is refused by name, since a
//! forgotten vote elects two leaders; the other was never acted on, and is cut.

mod floors;
mod journal;
mod record;
mod rewrite;

pub use floors::FloorsFile;
pub use record::SlotError;

use crate::disk::{Disk, DiskFile};
use floors::Floors;
use journal::{Journal, Written};
use raftline_proto::ids::{GroupId, HardState, Index, Position, Term};
use record::StateChange;
pub(crate) use rewrite::Rewrite;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// What is kept for a group beside its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupState {
    /// Must be durable before the replica speaks.
    pub hard_state: HardState,
    /// An index known to be committed. May lag behind.
    pub commit_hint: Index,
    /// A log position known to be durable. May lag behind.
    pub floor: Position,
}

impl GroupState {
    /// Of a replica whose votes are lost, until others have told their terms. No other state is joining in term 0.
    pub const VOTES_UNKNOWN: HardState = HardState { term: Term::ZERO, voted_for: None, joining: true };
}

/// In place of [`StateFile::followed`]: not even the groups are known in which this shard has voted. The next entry that is followed
/// replaces it.
pub const GROUPS_UNKNOWN: Index = Index(u64::MAX);

/// How far deletions are followed, once they are through that entry too.
fn followed_after(before: Index, through: Index) -> Index {
    if before == GROUPS_UNKNOWN { through } else { before.max(through) }
}

/// All that a state file is to say that was not read from one.
#[derive(Clone, Debug, Default)]
pub struct Replacement {
    /// No term may be below one in which this node has voted or acknowledged.
    pub groups: BTreeMap<GroupId, GroupState>,
    /// See [`StateFile::followed`].
    pub followed: Index,
    /// That of the file before.
    pub generation: u64,
    /// See [`StateFile::recorded`].
    pub recorded: u64,
}

/// Whether hints and floors are worth a write of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lazy {
    /// Not now: they go along with the group's next hard state, or with a later flush.
    Hold,
    /// Write them. About once a second while there is traffic, and when the shard goes idle or stops.
    Flush,
}

/// The state file of one shard.
pub struct StateFile<D: Disk> {
    journal: Journal<D>,
    floors: Floors<D>,
    groups: BTreeMap<GroupId, GroupState>,
    /// Groups whose hard state changed, or that are gone, since they were last written.
    due: BTreeSet<GroupId>,
    /// Groups whose hint or floor changed.
    lazily_due: BTreeSet<GroupId>,
    /// The coordinator's entry through which deletions were followed, and whether that is written.
    followed: Index,
    followed_due: bool,
    /// The last record that holds a hard state or a removal.
    last_vital: u64,
    recovery: StateRecovery,
}

/// What opening found, for logging.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StateRecovery {
    /// Whether there was no file: a new shard, or one that lost its votes. Whoever knows whether this directory is
    /// new must refuse the second.
    pub created: bool,
    /// Records read.
    pub records: u64,
    /// Records lost or torn at the end, which nobody had acted on.
    pub records_cut: u64,
}

/// Why a state file was not opened. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    /// The disk failed.
    #[error("{}: {source}", file.display())]
    Io {
        file: PathBuf,
        /// What it said.
        source: io::Error,
    },
    /// A record that was synced is not as it was written. It may hold a vote: this node must not take part under its
    /// old identity.
    #[error(
        "{}: damaged at byte {at}, in a record that was synced: {reason}. It may hold a vote, so this node \
         must not vote without it: start it while the other brokers are a majority, and it is readmitted; \
         or put the file back as it was. If neither is possible, run `raftline cluster replace NODE`, and \
         empty the data directory only if that succeeds",
        file.display()
    )]
    Damaged {
        file: PathBuf,
        at: u64,
        /// What is wrong.
        reason: SlotError,
    },
    /// The file is not as long as it was: the votes at its end are gone.
    #[error(
        "{}: the file was shortened, to {bytes} bytes: votes at its end are gone, and this node must not \
         vote without them: start it while the other brokers are a majority, and it is readmitted; or put \
         the file back as it was. If neither is possible, run `raftline cluster replace NODE`, and empty \
         the data directory only if that succeeds",
        file.display()
    )]
    Shortened {
        file: PathBuf,
        /// How long it is.
        bytes: u64,
    },
    /// Written by a newer Raftline.
    #[error("{}: state file version {found} is newer than version {known} known here: run a newer Raftline", file.display())]
    NewerVersion {
        file: PathBuf,
        found: u16,
        /// The newest known here.
        known: u16,
    },
    /// The file of another shard: directories were mixed up.
    #[error("{}: this is the state of shard {found}, not of shard {expected}: the directories were mixed up", file.display())]
    WrongShard {
        file: PathBuf,
        /// The shard that was asked for.
        expected: u32,
        /// The shard that it names.
        found: u32,
    },
}

/// What has to be synced for hard states to be durable. May be run on any thread; give it back to
/// [`StateFile::done`] after success.
pub struct StateTicket<D: Disk> {
    pub(crate) work: StateWork<D>,
    written: Written,
    hard_states: Vec<(GroupId, HardState)>,
}

/// What makes a state file durable.
pub(crate) enum StateWork<D: Disk> {
    /// A sync.
    Sync(Arc<D::File>),
    /// Writing it anew, the sync included.
    Rewrite(Arc<Rewrite<D>>),
}

impl<D: Disk> StateTicket<D> {
    /// Does it on this thread.
    ///
    /// # Errors
    /// The first failed sync. Never try again: stop the process.
    pub fn run(&self) -> io::Result<()> {
        match &self.work {
            StateWork::Sync(file) => file.sync_data(),
            StateWork::Rewrite(rewrite) => rewrite.run(),
        }
    }

    /// The hard states that are durable when this is.
    #[must_use]
    pub fn hard_states(&self) -> &[(GroupId, HardState)] {
        &self.hard_states
    }
}

impl<D: Disk> StateFile<D> {
    /// Opens or creates the state file `state` in `dir`. When this returns, all that it holds is durable.
    ///
    /// # Errors
    /// See [`StateError`].
    pub fn open(disk: D, dir: &Path, shard: u32) -> Result<Self, StateError> {
        let content = journal::read(&disk, dir, shard)?;
        Self::begin(disk, dir, shard, content)
    }

    fn begin(disk: D, dir: &Path, shard: u32, content: journal::Content) -> Result<Self, StateError> {
        let failed = |source| StateError::Io { file: journal::path(dir), source };
        if content.recovery.created {
            disk.create_dir_all(dir).map_err(failed)?;
        }
        let mut journal = Journal::after(&content, disk.clone(), dir.to_path_buf(), shard);
        let journal::Content { groups, stale, followed, recovery, .. } = content;
        let states = groups.iter().map(|(group, state)| StateChange::State(*group, *state));
        let states = states.chain(stale.iter().copied().map(StateChange::Removed));
        let states: Vec<StateChange> = states.chain(followed_body(followed)).collect();
        // What was read may have come from the page cache, not synced, or marked clean by a failed sync. Written anew
        // and synced, it may be acted on.
        journal.begin_rewrite(states).run().map_err(failed)?;
        journal.end_rewrite();
        for dir in dir.ancestors().skip(1).take(if recovery.created { 2 } else { 0 }) {
            disk.sync_dir(dir).map_err(failed)?;
        }
        let last_vital = journal.last_sequence();
        let known = groups.iter().filter(|(_, state)| state.floor > Position::ZERO);
        let known = known.map(|(group, state)| (*group, state.floor));
        let floors = Floors::begin(disk, dir, journal.known_synced(), known, stale).map_err(failed)?;
        Ok(Self {
            journal,
            floors,
            groups,
            due: BTreeSet::new(),
            lazily_due: BTreeSet::new(),
            followed,
            followed_due: false,
            last_vital,
            recovery,
        })
    }

    /// Puts a file with this content in the place of whatever is there, durably. A floor that the file `floors` still tells goes first.
    ///
    /// # Errors
    /// As the disk says.
    pub fn replace(disk: D, dir: &Path, shard: u32, replacement: Replacement) -> Result<(), StateError> {
        let Replacement { mut groups, followed, generation, recorded } = replacement;
        let found =
            floors::read(&disk, dir).map_err(|source| StateError::Io { file: dir.to_path_buf(), source })?;
        let mut stale = BTreeSet::new();
        for (group, floor) in found.floors {
            match groups.get_mut(&group) {
                Some(state) => state.floor = floor,
                None if followed == GROUPS_UNKNOWN => {
                    let hard_state = GroupState::VOTES_UNKNOWN;
                    groups.insert(group, GroupState { hard_state, floor, ..GroupState::default() });
                }
                None => drop(stale.insert(group)),
            }
        }
        let generation = found.journal.map_or(generation, |(last, _)| last.max(generation));
        let recovery = StateRecovery { created: true, ..StateRecovery::default() };
        Self::begin(
            disk,
            dir,
            shard,
            journal::Content { groups, stale, followed, recovery, generation, recorded },
        )
        .map(drop)
    }

    /// The file is written anew from so many records on, if they are four times as many as there are groups: for worlds that
    /// do not last until it has grown by itself.
    #[must_use]
    pub fn rewritten_from(mut self, records: u64) -> Self {
        self.journal.slots_min = records;
        self
    }

    /// Reads the file and changes nothing: for offline tools, and for checkers that look into a disk's durable image.
    ///
    /// # Errors
    /// See [`StateError`].
    pub fn inspect(disk: &D, dir: &Path, shard: u32) -> Result<BTreeMap<GroupId, GroupState>, StateError> {
        Self::inspect_all(disk, dir, shard).map(|(groups, _)| groups)
    }

    /// The same, with [`StateFile::followed`].
    ///
    /// # Errors
    /// See [`StateError`].
    pub fn inspect_all(
        disk: &D,
        dir: &Path,
        shard: u32,
    ) -> Result<(BTreeMap<GroupId, GroupState>, Index), StateError> {
        journal::read(disk, dir, shard).map(|content| (content.groups, content.followed))
    }

    /// Which of the files that were ever opened in this directory it is, counted from 1.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.journal.known_synced().0
    }

    /// How many records were ever put on record in this directory and are known synced. It never falls, over restarts
    /// either, and starts alone do not raise it: a directory that has less than it had is an older one.
    #[must_use]
    pub fn recorded(&self) -> u64 {
        self.journal.records_synced()
    }

    /// The generation of the file that is there; `None` if there is none.
    ///
    /// # Errors
    /// See [`StateError`].
    pub fn generation_of(disk: &D, dir: &Path, shard: u32) -> Result<Option<u64>, StateError> {
        let content = journal::read(disk, dir, shard)?;
        Ok((!content.recovery.created).then_some(content.generation))
    }

    /// What is there of the floors that the last process left beside the state file.
    ///
    /// # Errors
    /// As the disk says.
    pub fn floors_file(disk: &D, dir: &Path) -> io::Result<FloorsFile> {
        floors::look(disk, dir)
    }

    /// The floors that this file tells, whatever has become of the state file. None of a file that is missing or damaged.
    #[must_use]
    pub fn floors(disk: &D, dir: &Path) -> BTreeMap<GroupId, Position> {
        floors::read(disk, dir).map(|found| found.floors).unwrap_or_default()
    }

    /// What opening found.
    #[must_use]
    pub fn recovery(&self) -> StateRecovery {
        self.recovery
    }

    /// The state of a group; the default, if nothing was ever kept.
    #[must_use]
    pub fn get(&self, group: GroupId) -> GroupState {
        self.groups.get(&group).copied().unwrap_or_default()
    }

    /// All groups that something is kept for.
    pub fn groups(&self) -> impl Iterator<Item = (GroupId, GroupState)> + '_ {
        self.groups.iter().map(|(group, state)| (*group, *state))
    }

    /// Keeps a hard state: written with the next [`StateFile::begin_sync`].
    ///
    /// # Panics
    /// If the term falls, or the vote changes within a term: bugs of the caller that would elect two leaders.
    pub fn set_hard_state(&mut self, group: GroupId, hard_state: HardState) {
        let state = self.groups.entry(group).or_default();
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
            "group {group}: the vote in term {} changes",
            before.term
        );
        state.hard_state = hard_state;
        self.due.insert(group);
    }

    /// Keeps a commit hint: written when it is convenient. Hints never fall.
    pub fn note_commit(&mut self, group: GroupId, commit: Index) {
        let state = self.groups.entry(group).or_default();
        if commit > state.commit_hint {
            state.commit_hint = commit;
            self.lazily_due.insert(group);
        }
    }

    /// Keeps a durable floor: written when it is convenient. Floors never fall.
    pub fn note_floor(&mut self, group: GroupId, floor: Position) {
        let state = self.groups.entry(group).or_default();
        if floor > state.floor {
            state.floor = floor;
            self.lazily_due.insert(group);
            self.floors.note(group, floor);
        }
    }

    /// Leaves the floors, and how far this file is synced, for the next process on this machine. Before anything is
    /// acknowledged for the sync that was confirmed: else what was acknowledged and went bad would look like a torn tail.
    ///
    /// # Errors
    /// As the disk says. The floors of the last flush count then.
    pub fn write_floors(&mut self) -> io::Result<()> {
        self.floors.write(self.journal.known_synced())
    }

    /// Forgets a group, with the next [`StateFile::begin_sync`]: the coordinator's log says through entry `followed` that it
    /// is deleted. Once both are durable its directory may go, and no sooner.
    pub fn remove(&mut self, group: GroupId, followed: Index) {
        if self.groups.remove(&group).is_some() {
            self.lazily_due.remove(&group);
            self.floors.forget(group);
            self.due.insert(group);
        }
        self.follow(followed);
    }

    /// A group that was removed is about to begin anew, by this entry of the coordinator's log: what that says before is out of date, and so is what
    /// the floors say of the group, from the next [`StateFile::write_floors`] on.
    pub fn begin_anew(&mut self, through: Index) {
        self.follow(through);
        self.floors.outdate();
    }

    /// No metadata before this entry of the coordinator's log count from now on. Written after the states that are due.
    pub fn follow(&mut self, through: Index) {
        let followed = followed_after(self.followed, through);
        self.followed_due |= std::mem::replace(&mut self.followed, followed) != followed;
    }

    /// The coordinator's entry through which this shard has followed deletions. What the log says before that is no reason
    /// to open a group: it may have been deleted since, and its files be gone.
    #[must_use]
    pub fn followed(&self) -> Index {
        self.followed
    }

    /// Whether the group's hard state has changed since it was written.
    #[must_use]
    pub fn is_due_for(&self, group: GroupId) -> bool {
        self.due.contains(&group)
    }

    /// Whether [`StateFile::begin_sync`] with [`Lazy::Flush`] would write something.
    #[must_use]
    pub fn is_due(&self, lazy: Lazy) -> bool {
        let flush = lazy == Lazy::Flush;
        !self.due.is_empty()
            || self.followed_due
            || (flush && (!self.lazily_due.is_empty() || self.mark_wanted()))
    }

    /// Writes what is due, and says what has to be synced; `None` if nothing is due. Several tickets may be under way. One
    /// that writes the file anew, as happens now and then, is the last of them until it is done: what is due waits for it.
    ///
    /// # Errors
    /// No room, or no descriptor: everything stays due, and may be tried again.
    pub fn begin_sync(&mut self, lazy: Lazy) -> io::Result<Option<StateTicket<D>>> {
        self.journal.end_rewrite();
        if self.journal.is_being_rewritten() || !self.is_due(lazy) {
            return Ok(None);
        }
        let mut writing = self.due.clone();
        if lazy == Lazy::Flush {
            writing.extend(&self.lazily_due);
        }
        let mut bodies = self.bodies(&writing);
        bodies.extend(followed_body(self.followed).filter(|_| self.followed_due));
        if bodies.is_empty() {
            bodies.push(StateChange::Mark);
        }
        let file = self.journal.append(&bodies)?;
        let hard_states = self.due.iter().map(|group| (*group, self.get(*group).hard_state)).collect();
        if !self.due.is_empty() || self.followed_due {
            self.last_vital = self.journal.last_sequence();
        }
        self.due.clear();
        self.followed_due = false;
        self.lazily_due.retain(|group| !writing.contains(group));
        let written = self.journal.written();
        let work = if self.journal.wants_rewrite(self.groups.len() + self.floors.stale.len()) {
            let mut everything =
                self.bodies(&self.groups.keys().chain(&self.floors.stale).copied().collect());
            everything.extend(followed_body(self.followed));
            StateWork::Rewrite(self.journal.begin_rewrite(everything))
        } else {
            StateWork::Sync(file)
        };
        Ok(Some(StateTicket { work, written, hard_states }))
    }

    /// The ticket was run with success. Returns a file that another has taken the place of: closing it frees its room, which
    /// waits for the disk.
    pub fn done(&mut self, ticket: StateTicket<D>) -> Option<Arc<D::File>> {
        self.journal.synced(ticket.written);
        self.journal.end_rewrite()
    }

    /// Whether the last hard states are synced, but no record says so yet. Until one does, damage to them would look
    /// like a torn tail. A hint or floor written later says it as well; a record for this alone is written only when
    /// the shard has nothing else to flush.
    fn mark_wanted(&self) -> bool {
        self.journal.is_synced(self.last_vital) && !self.journal.is_vouched_for(self.last_vital)
    }

    fn bodies(&self, groups: &BTreeSet<GroupId>) -> Vec<StateChange> {
        let body = |group: &GroupId| match self.groups.get(group) {
            Some(state) => StateChange::State(*group, *state),
            None => StateChange::Removed(*group),
        };
        groups.iter().map(body).collect()
    }
}

/// What to write of it: nothing, if no deletion was ever followed.
fn followed_body(followed: Index) -> Option<StateChange> {
    (followed > Index::ZERO).then_some(StateChange::Followed(followed))
}

#[cfg(test)]
mod corruption_tests;
#[cfg(test)]
mod tests;
