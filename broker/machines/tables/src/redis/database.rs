//! The operations on keys and collections that commands are built from. Each change takes effect in the store at once,
//! and is collected with its inverse until it is logged or undone.

use super::cell::{Cell, CollectionId, KeyInfo, Kind, database_of, hash};
use super::notifications::KeyEvent;
use super::record::{Cause, CellChange, RegionSummary};
use super::removals::{RemovalId, RemovalStep};
use super::store::{Collection, RegionStore};
use super::transfer::SplitRestart;
use super::watches::Watches;
use crate::tables::limits::{CHANGE_BYTES_MAX, ENTRY_OVERHEAD_BYTES};
use crate::tables::work::{WorkExceeded, WorkMeter};
use alloc::borrow::Cow;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem;
use raftline_collections::CollectOrdered;
use raftline_shard::topic_configs::notifications::NotificationFlags;

/// The reason why a command gets an error reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// The command wrote too much. This also fails the transaction that contains it.
    ChangeTooLarge,
    /// The command, or the transaction up to it, examined too much data. This also fails the transaction.
    TooMuchWork,
    /// The command met another limit, which this text describes. This also fails the transaction.
    Limit(Cow<'static, str>),
    /// Only this command fails, with this text.
    Command(Cow<'static, str>),
}

impl Failure {
    pub(super) const fn fixed(text: &'static str) -> Self {
        Self::Command(Cow::Borrowed(text))
    }

    /// Returns whether the whole step fails, and not only one of its commands.
    pub(super) const fn is_fatal(&self) -> bool {
        !matches!(self, Self::Command(_))
    }

    /// Returns the text of the error reply.
    pub(super) fn text(&self) -> &str {
        match self {
            Self::ChangeTooLarge => {
                "ERR nothing was changed, because one command or transaction may write at most 10 \
                 MiB. Each key or element counts as its size plus 100 bytes. Change fewer elements \
                 at a time"
            }
            Self::TooMuchWork => {
                "ERR nothing was changed, because the command or transaction would examine too much data \
                 and delay other clients. Split it, or use the SCAN commands"
            }
            Self::Limit(text) | Self::Command(text) => text,
        }
    }
}

impl From<&'static str> for Failure {
    fn from(text: &'static str) -> Self {
        Self::fixed(text)
    }
}

impl From<WorkExceeded> for Failure {
    fn from(WorkExceeded: WorkExceeded) -> Self {
        Self::TooMuchWork
    }
}

impl From<String> for Failure {
    fn from(text: String) -> Self {
        Self::Command(text.into())
    }
}

pub(super) const WRONG_TYPE: Failure =
    Failure::fixed("WRONGTYPE Operation against a key holding the wrong kind of value");

/// A store with its changes that have not been logged yet.
#[derive(Debug, Default)]
pub(super) struct Database {
    pub store: RegionStore,
    pub watches: Watches,
    /// Arguments, replies and changes are counted for every command. A command that examines more data than it returns
    /// or changes must count that itself.
    pub work: WorkMeter,
    /// The wall time of the current request or tick, in milliseconds since 1970. Keys expire up to this time.
    pub now: i64,
    /// The user of the current request, or 0 if no shares apply.
    pub user: u64,
    /// Whether the table can have several regions. It then has only database 0.
    pub is_sharded: bool,
    /// `None` while the table sends no keyspace notifications.
    pub notifications: Option<NotificationFlags>,
    /// A restart of a split that has not been reported yet.
    pub split_restart: Option<SplitRestart>,
    random: u64,
    pending: ChangeSet,
    /// The summary before the pending changes.
    sealed: RegionSummary,
    /// The cost of the pending changes before the current step.
    step_start: u64,
    /// The cost of the current step's deletions that do not count against its limit.
    exempt_cost: u64,
}

/// Changes that are logged in one batch.
#[derive(Debug, Default)]
pub(super) struct ChangeSet {
    pub changes: Vec<CellChange>,
    /// The inverse of each change.
    pub inverses: Vec<CellChange>,
    pub cost: u64,
    /// The summary after the changes.
    pub summary: RegionSummary,
    /// Whether the changes affect keys without naming them, as a flush does.
    pub affects_all_keys: bool,
    /// Set if the deletions must be logged as a large removal: its id, and the summary before the changes.
    pub large_removal: Option<(RemovalId, RegionSummary)>,
    /// The records of large removals that follow the changes.
    pub removal_steps: Vec<(RemovalId, RemovalStep)>,
    /// The memory that a large removal holds until it commits. Other sets are too small to be counted.
    pub retained_bytes: u64,
    /// The keyspace notifications to publish when the changes commit.
    pub events: Vec<KeyEvent>,
    /// The number of changes that the trackers of their keys have already seen.
    pub reported_changes: usize,
}

/// A state to which the pending changes can be undone.
pub(super) struct Savepoint {
    changes: usize,
    events: usize,
    cost: u64,
    exempt_cost: u64,
    summary: RegionSummary,
}

/// A collection that a command changes. Its key is created with the first element, and deleted with the last
/// unless it is a stream.
pub(super) struct OpenCollection<'a> {
    name: &'a [u8],
    kind: Kind,
    key: Option<(Cell, CollectionId)>,
}

impl ChangeSet {
    /// Returns the changes that no earlier call has returned.
    pub fn take_unreported(&mut self) -> &[CellChange] {
        let first = mem::replace(&mut self.reported_changes, self.changes.len());

        // The end of a large removal drops changes that were reported.
        self.changes.get(first..).unwrap_or_default()
    }
}

impl Database {
    /// Returns a string's cell, or `None` if the key does not exist.
    pub fn string_key(&self, name: &[u8]) -> Result<Option<&Cell>, Failure> {
        match self.store.key(name) {
            Some(key) if key.info().collection.is_some() => Err(WRONG_TYPE),
            key => Ok(key),
        }
    }

    pub fn string(&self, name: &[u8]) -> Result<Option<&[u8]>, Failure> {
        Ok(self.string_key(name)?.map(Cell::value))
    }

    /// Returns a key's collection, which is empty if the key does not exist.
    pub fn read(&self, name: &[u8], kind: Kind) -> Result<&Collection, Failure> {
        Ok(self.content(&self.open(name, kind)?))
    }

    /// Does the same as [`Database::read`], for a command that finds elements by rank.
    pub fn read_ranked(&self, name: &[u8], kind: Kind) -> Result<&Collection, Failure> {
        Ok(self.content(&self.open_ranked(name, kind)?))
    }

    /// Does the same as [`Database::open`], for a command that finds elements by rank.
    pub fn open_ranked<'a>(
        &self,
        name: &'a [u8],
        kind: Kind,
    ) -> Result<OpenCollection<'a>, Failure> {
        let open = self.open(name, kind)?;
        self.work.add(self.content(&open).elements.rank_units());
        Ok(open)
    }

    pub fn open<'a>(&self, name: &'a [u8], kind: Kind) -> Result<OpenCollection<'a>, Failure> {
        let with_id = |key: &Cell| {
            Some((
                key.clone(),
                key.info().collection.filter(|id| id.kind() == Some(kind))?,
            ))
        };
        let key = self
            .store
            .key(name)
            .map(|key| with_id(key).ok_or(WRONG_TYPE))
            .transpose()?;

        Ok(OpenCollection { name, kind, key })
    }

    /// Deletes a key of any type, and opens a new collection under its name.
    pub fn replace<'a>(
        &mut self,
        name: &'a [u8],
        kind: Kind,
    ) -> Result<OpenCollection<'a>, Failure> {
        self.delete(name)?;
        Ok(OpenCollection {
            name,
            kind,
            key: None,
        })
    }

    pub fn content(&self, open: &OpenCollection<'_>) -> &Collection {
        self.store.collection(open.key.as_ref().map(|(_, id)| *id))
    }

    /// Writes an element, and returns true if it is new.
    pub fn put(
        &mut self,
        open: &mut OpenCollection<'_>,
        name: &[u8],
        payload: &[u8],
    ) -> Result<bool, Failure> {
        let (key, id) = match &open.key {
            Some(key) => key.clone(),
            None => open
                .key
                .insert(self.create_collection(open.name, open.kind)?)
                .clone(),
        };
        let cell = Cell::new(
            id.position_of(name)
                .expect("list items are named by position"),
            name,
            [payload, &[]],
        );

        Ok(!self.change_within_limit(CellChange::write(id, cell, Cause::ElementOf(key)))?)
    }

    /// Deletes an element, and returns true if it existed.
    pub fn remove(&mut self, open: &mut OpenCollection<'_>, name: &[u8]) -> Result<bool, Failure> {
        let Some((key, id)) = open.key.clone() else {
            return Ok(false);
        };

        let cells = self.store.cells(id);
        let Some(cell) = id
            .position_of(name)
            .and_then(|position| cells.get(position, name))
        else {
            return Ok(false);
        };

        let is_last = cells.len() == 1 && open.kind != Kind::Stream;
        self.change_within_limit(CellChange::deletion(
            id,
            cell.clone(),
            Cause::ElementOf(key),
        ))?;

        if is_last {
            open.key = None;
            self.delete(open.name)?;
        }
        Ok(true)
    }

    /// Deletes distinct elements that exist. If they are the whole collection, only its key is deleted now.
    pub fn remove_all(
        &mut self,
        open: &mut OpenCollection<'_>,
        cells: &[Cell],
    ) -> Result<(), Failure> {
        if cells.len() == self.content(open).len() {
            open.key = None;
            return self.delete(open.name).map(drop);
        }
        cells
            .iter()
            .try_for_each(|cell| self.remove(open, cell.name()).map(drop))
    }

    /// Replaces a key of any type with a set or sorted set of these distinct members.
    pub fn store_members(
        &mut self,
        name: &[u8],
        kind: Kind,
        members: &[Cell],
    ) -> Result<(), Failure> {
        let cost: u64 = members
            .iter()
            .map(|member| member.cost() + name.len() as u64)
            .sum();

        // `SDIFFSTORE set set other` is a removal, however large its result.
        if cost > CHANGE_BYTES_MAX
            && let Ok(target) = self.open(name, kind)
        {
            return self.store_difference(target, members);
        }

        let mut target = self.replace(name, kind)?;
        for member in members {
            self.put(&mut target, member.name(), member.payload())?;
        }
        Ok(())
    }

    pub fn set_string(
        &mut self,
        name: &[u8],
        value: &[u8],
        expires_at: Option<i64>,
    ) -> Result<(), Failure> {
        self.set_key(
            name,
            KeyInfo {
                collection: None,
                expires_at,
                epoch: self.store.epoch(),
            },
            value,
        )
    }

    /// Replaces a string's value, and keeps its time to live.
    pub fn update_string(&mut self, name: &[u8], value: &[u8]) -> Result<(), Failure> {
        self.set_string(
            name,
            value,
            self.store.key(name).and_then(|key| key.info().expires_at),
        )
    }

    /// Writes a key, or deletes it if it gets an expiry time that has passed.
    pub fn set_key(&mut self, name: &[u8], info: KeyInfo, value: &[u8]) -> Result<(), Failure> {
        let is_new_time = || {
            self.store
                .key(name)
                .is_none_or(|key| key.info().expires_at != info.expires_at)
        };
        if info.expires_at.is_some_and(|at| at <= self.now.max(0)) && is_new_time() {
            return self.delete_because(name, Cause::Expiry).map(drop);
        }

        self.change_within_limit(CellChange::write(
            CollectionId::KEYS,
            Cell::key(name, info, value).in_database(self.store.selected()),
            Cause::Key,
        ))
        .map(drop)
    }

    /// Deletes a key, and returns true if it existed.
    pub fn delete(&mut self, name: &[u8]) -> Result<bool, Failure> {
        self.delete_because(name, Cause::Key)
    }

    /// Deletes a key if it has expired. A command must call this before it uses a key that it did not declare, and must
    /// then run on the leader.
    pub fn expire_if_due(&mut self, name: &[u8]) -> Result<(), Failure> {
        let expires_at = self.store.key(name).and_then(|key| key.info().expires_at);
        if expires_at.is_some_and(|at| at <= self.now) {
            self.delete_because(name, Cause::Expiry)?;
        }
        Ok(())
    }

    /// Runs an operation with another database selected.
    pub fn within<T>(&mut self, database: u8, operation: impl FnOnce(&mut Self) -> T) -> T {
        let selected = self.store.selected();
        self.store.select(database);
        let result = operation(self);
        self.store.select(selected);
        result
    }

    /// Applies a change, and returns true if its cell existed.
    pub fn change(&mut self, change: CellChange) -> bool {
        let old = self.store.apply(&change);
        let existed = old.is_some();

        // A deletion counts once, so that removing all of a region's cells stays within the limit of work.
        if let Some(old) = &old {
            self.count_indexing(old);
        }
        if !change.is_deletion {
            self.count_indexing(&change.cell);
        }

        // A step that names an expired key twice also deletes it twice.
        if existed && matches!(change.cause, Cause::Expiry) {
            self.notify(KeyEvent::expired(change.cell.clone()));
        }

        self.pending.inverses.push(match old {
            Some(old) => CellChange::write(change.collection, old, Cause::Garbage),
            None => CellChange::deletion(change.collection, change.cell.clone(), Cause::Garbage),
        });
        self.pending.cost += change.cost();
        self.pending.changes.push(change);
        existed
    }

    /// Adds a keyspace notification to the pending changes, if its class is selected.
    pub fn notify(&mut self, event: KeyEvent) {
        let is_selected = |flags: NotificationFlags| flags.has(event.class);
        if self.notifications.is_some_and(is_selected) {
            self.pending.events.push(event);
        }
    }

    pub const fn change_count(&self) -> usize {
        self.pending.changes.len()
    }

    /// Returns the pending changes from an index on, each with its inverse.
    pub fn changes_from(&self, first: usize) -> impl Iterator<Item = (&CellChange, &CellChange)> {
        let ChangeSet {
            changes, inverses, ..
        } = &self.pending;
        changes[first..].iter().zip(&inverses[first..])
    }

    /// Does the same as [`ChangeSet::take_unreported`] for the pending changes.
    pub fn take_unreported(&mut self) -> &[CellChange] {
        self.pending.take_unreported()
    }

    /// Adds a record that follows the pending changes. It cannot be undone before it is planned.
    pub fn log_removal_step(&mut self, id: RemovalId, step: RemovalStep) {
        self.pending.removal_steps.push((id, step));
    }

    /// Returns a pseudo-random number below `bound`, which must not be 0.
    pub fn random_below(&mut self, bound: usize) -> usize {
        self.random = self.random.wrapping_add(1);
        usize::try_from(hash(self.random, &self.now.to_le_bytes()) % bound as u64).unwrap_or(0)
    }

    /// Makes the random numbers and the stamps of watches unique to one leadership.
    pub fn reseed(&mut self, numbers: &[u64]) {
        self.random = numbers
            .iter()
            .fold(0, |seed, number| hash(seed, &number.to_le_bytes()));
        self.watches = Watches::new(self.random);
    }

    /// Starts a command or transaction, which may write [`CHANGE_BYTES_MAX`].
    pub fn begin_step(&mut self) {
        self.work.begin(self.store.bytes());
        self.step_start = self.pending.cost;
        self.exempt_cost = 0;
    }

    /// Completes a step that will not be undone. After a large removal, no step may follow before [`Database::seal`].
    pub fn end_step(&mut self) {
        if self.exempt_cost == 0 || self.pending.cost - self.step_start <= CHANGE_BYTES_MAX {
            return;
        }

        // Replicas apply the deletions after all writes, so a cell that was written again must not be listed.
        let store = &self.store;
        self.pending.changes.retain(|change| {
            let cells = store.cells(change.collection);
            !change.is_deletion
                || cells
                    .get(change.cell.position, change.cell.name())
                    .is_none()
        });

        let id = RemovalId(self.random_below(usize::MAX) as u64);
        self.pending.large_removal = Some((id, self.sealed.clone()));
    }

    pub const fn pending_cost(&self) -> u64 {
        self.pending.cost
    }

    /// Returns the size of the names and values in the pending changes.
    pub const fn pending_bytes(&self) -> u64 {
        self.pending.cost - self.pending.changes.len() as u64 * ENTRY_OVERHEAD_BYTES
    }

    pub fn savepoint(&self) -> Savepoint {
        Savepoint {
            changes: self.pending.changes.len(),
            events: self.pending.events.len(),
            cost: self.pending.cost,
            exempt_cost: self.exempt_cost,
            summary: self.store.summary.clone(),
        }
    }

    pub fn undo(
        &mut self,
        Savepoint {
            changes,
            events,
            cost,
            exempt_cost,
            summary,
        }: Savepoint,
    ) {
        for inverse in self.pending.inverses.drain(changes..).rev() {
            drop(self.store.apply(&inverse));
        }
        self.pending.changes.truncate(changes);
        self.pending.events.truncate(events);
        self.pending.reported_changes = self.pending.reported_changes.min(changes);
        self.pending.cost = cost;
        self.exempt_cost = exempt_cost;
        self.store.summary = summary;
    }

    /// Fails the transactions that watch a key which has changed since the savepoint.
    pub fn notify_watches(&mut self, since: &Savepoint) {
        let keys = self.pending.changes[since.changes..]
            .iter()
            .filter_map(CellChange::key);
        for key in keys {
            self.watches.touch(key.position);
        }

        let summary = &self.store.summary;
        if summary.has_flush_since(&since.summary) {
            self.work.add(self.watches.len());
            self.watches.touch_existing(|position| {
                let database = database_of(position);
                summary.epoch_of(database) != since.summary.epoch_of(database)
            });
        }
    }

    /// Takes the pending changes for the log. Returns `None` if nothing has changed.
    pub fn seal(&mut self) -> Option<ChangeSet> {
        let digest = self.store.digest();
        let summary = &mut self.store.summary;
        let has_records =
            !self.pending.changes.is_empty() || !self.pending.removal_steps.is_empty();
        if !has_records && *summary == self.sealed {
            return None;
        }

        summary.sequence += self.pending.changes.len() as u64;
        summary.digest = digest;
        let before = mem::replace(&mut self.sealed, summary.clone());
        let affects_all_keys = summary.has_flush_since(&before) || before.slots != summary.slots;
        self.step_start = 0;

        Some(ChangeSet {
            summary: summary.clone(),
            affects_all_keys,
            ..mem::take(&mut self.pending)
        })
    }

    /// Sets the summary to one from the log.
    pub fn set_summary(&mut self, summary: RegionSummary) {
        self.store.summary = summary.clone();
        self.sealed = summary;
    }

    fn delete_because(&mut self, name: &[u8], cause: Cause) -> Result<bool, Failure> {
        let Some(key) = self.store.key(name).cloned() else {
            return Ok(false);
        };
        self.change_within_limit(CellChange::deletion(CollectionId::KEYS, key, cause))
    }

    fn change_within_limit(&mut self, change: CellChange) -> Result<bool, Failure> {
        let counted_cost = self.pending.cost - self.step_start - self.exempt_cost;

        if change.is_deletion {
            self.exempt_cost += change.cost();
        } else if counted_cost + change.cost() > CHANGE_BYTES_MAX {
            return Err(Failure::ChangeTooLarge);
        }

        Ok(self.change(change))
    }

    fn count_indexing(&self, cell: &Cell) {
        self.work.add(CELL_CHANGE_UNITS);
        self.work
            .add_bytes(cell.name().len() + cell.payload().len());
    }

    /// Does the same as [`Database::store_members`] for at least one member, but logs only the members that differ.
    fn store_difference(
        &mut self,
        mut target: OpenCollection<'_>,
        members: &[Cell],
    ) -> Result<(), Failure> {
        self.work.spend(members.len())?;
        for member in members {
            let stored = self.content(&target).get(member.name());
            if stored.map(Cell::payload) != Some(member.payload()) {
                self.put(&mut target, member.name(), member.payload())?;
            }
        }

        let kept: BTreeSet<&[u8]> = members.iter().map(Cell::name).collect_set();
        let stored = self.content(&target).elements.iter();
        let removed: Vec<Cell> = stored
            .filter(|cell| !kept.contains(cell.name()))
            .cloned()
            .collect();
        self.remove_all(&mut target, &removed)?;

        let info = KeyInfo {
            collection: target.key.as_ref().map(|(_, id)| *id),
            expires_at: None,
            epoch: self.store.epoch(),
        };
        self.set_key(target.name, info, &[])
    }

    fn create_collection(
        &mut self,
        name: &[u8],
        kind: Kind,
    ) -> Result<(Cell, CollectionId), Failure> {
        self.store.summary.collections += 1;
        let id = CollectionId::new(name, self.store.summary.collections, kind);
        let key = Cell::key(
            name,
            KeyInfo {
                collection: Some(id),
                expires_at: None,
                epoch: self.store.epoch(),
            },
            &[],
        )
        .in_database(self.store.selected());

        self.change_within_limit(CellChange::write(
            CollectionId::KEYS,
            key.clone(),
            Cause::Key,
        ))?;
        Ok((key, id))
    }
}

/// The work of adding a cell to the store's indexes, or of removing it.
const CELL_CHANGE_UNITS: usize = 8;
