//! Tracks which entries are durable. The log hands out a *ticket* that lists the fsyncs it needs, and the caller runs
//! them and confirms the ticket.
//!
//! A file stays on the list to fsync until an fsync through its last written position is *confirmed*. A dropped or
//! reordered ticket can therefore never make unsynced bytes count as durable.
//!
//! A confirmation carries a byte position, and positions only grow. It is resolved against the log's *current*
//! contents:
//! 1. Entries 1 to 5 are written, and an fsync starts through the position after 5.
//! 2. A new leader truncates 4 and 5 and appends other entries, which get higher positions.
//! 3. The fsync completes. The last entry at or below its position is now 3, so only 3 counts as durable.

use crate::disk::{DirHold, Disk};
use crate::journal::REDO_BYTES_MAX;
use crate::log::{Durability, Log};
use crate::sync::{Evictable, SyncPoint, SyncTicket, UnsyncedDirs};
use crate::trim::PendingStart;
use raftline_proto::ids::{EntryId, Position};
use smallvec::SmallVec;
use std::path::PathBuf;
use std::sync::Arc;

/// A follower keeps at least this much of its log's tail in the page cache, for consumers in its rack and for a
/// failover.
const CACHED_BYTES: u64 = 1 << 20;

impl<D: Disk> Log<D> {
    /// Returns a ticket: the list of fsyncs that make all written entries durable. Returns `None` if they already are.
    /// Several tickets may be in flight.
    pub fn begin_sync(&mut self) -> Option<SyncTicket<D>> {
        self.begin_sync_after(None)
    }

    /// Returns a ticket like [`Log::begin_sync`], while the journal may still be fsyncing the log up to `journaled`. The
    /// journal then needs only the later appends. If it takes them, confirm this ticket only after the earlier one.
    pub fn begin_sync_after(&mut self, journaled: Option<SyncPoint>) -> Option<SyncTicket<D>> {
        let through = self.end_position();
        let evictable = self.evictable();
        let is_one_append = self.journal_bytes(journaled).is_some();
        let durability = &mut self.durability;
        if durability.files.is_empty() && durability.dirs.is_empty() && self.pending_start.is_none()
        {
            return None;
        }

        let bytes = durability.note_ticket(through);
        let mut files = SmallVec::new();
        for (file, _) in &durability.files {
            files.push(Arc::clone(file));
        }

        if let Some(PendingStart { file, .. }) = &self.pending_start
            && !files.iter().any(|other| Arc::ptr_eq(other, file))
        {
            files.push(Arc::clone(file));
        }

        let dirs = (!durability.dirs.is_empty()).then(|| {
            let (paths, _holds) = durability
                .dirs
                .iter()
                .map(|(dir, _, hold)| (dir.clone(), Arc::clone(hold)))
                .unzip();
            Box::new(UnsyncedDirs {
                disk: self.files.disk.clone(),
                paths,
                _holds,
            })
        });

        Some(SyncTicket {
            redo: durability.redo.take().filter(|_| is_one_append),
            bytes,
            files,
            tail: self.tail.clone(),
            evictable,
            dirs,
            through: SyncPoint {
                position: through,
                ticket: durability.tickets,
                is_for_journal: false,
            },
        })
    }

    /// Returns the size of the journal record that could replace the log's next fsync, or `None` if no record can.
    /// `journaled` is as in [`Log::begin_sync_after`].
    #[must_use]
    pub fn journal_bytes(&self, journaled: Option<SyncPoint>) -> Option<u64> {
        let durability = &self.durability;
        let redo = durability.redo.get()?;

        // The redo bytes start where the previous ticket ended, but that ticket may have been dropped.
        let covered = journaled.map_or(durability.through, |point| point.position);
        let covers_unsynced = redo.base_position + redo.at == covered
            && redo.base_position + redo.end == self.end_position();
        let is_one_append = durability.files.len() == 1
            && durability.dirs.is_empty()
            && self.pending_start.is_none();

        (covers_unsynced && is_one_append).then(|| redo.record_bytes())
    }

    /// Returns the part of the active segment that a follower can evict from the page cache, each time the segment
    /// grows by [`CACHED_BYTES`]. A follower rarely reads that data again, because consumers usually read from the
    /// leader.
    fn evictable(&self) -> Option<Evictable<D>> {
        let active = self.segments.last()?;
        let (file, _) = self.durability.files.last()?;
        let steps_before =
            self.durability.ticketed.since(active.header.base_position) / CACHED_BYTES;
        let is_due =
            self.is_following && steps_before > 1 && active.end / CACHED_BYTES > steps_before;
        is_due.then(|| Evictable {
            file: Arc::clone(file),
            up_to: (steps_before - 1) * CACHED_BYTES,
        })
    }

    /// Records that the fsyncs from [`Log::begin_sync`] succeeded, and returns the last durable entry of the current
    /// log. Also deletes the segment files that a truncation or trim made obsolete, which had to stay until that change
    /// was durable.
    pub fn durable_through(&mut self, point: SyncPoint) -> EntryId {
        let SyncPoint {
            position,
            ticket,
            is_for_journal,
        } = point;
        let written = self.written_position();
        assert!(
            position <= written,
            "a sync through {position}, but nothing was written above {written}"
        );

        let durability = &mut self.durability;
        durability.through = durability.through.max(position);
        durability.is_for_journal = is_for_journal;
        durability.files.retain(|(_, through)| *through > position);
        durability
            .dirs
            .retain(|(_, through, _)| *through > position);

        while let Some((end, id)) = durability.marks.front().copied()
            && end <= position
        {
            durability.last = id;
            durability.marks.pop_front();
        }

        durability.dirs.shrink_to_fit();

        // If a dead segment cannot be removed now, retry at the next confirmation or startup.
        let files = &self.files;
        durability
            .dead
            .retain(|(sequence, after)| *after > position || files.remove(*sequence).is_err());

        let last = durability.last;
        let completed_start = self.pending_start.take_if(|pending| pending.after < ticket);
        if let Some(pending) = completed_start {
            self.complete_trim(pending.sequence);
        }

        last
    }
}

impl<D: Disk> Durability<D> {
    /// Records that an fsync through the position `through` was requested, and updates the mean number of bytes per
    /// fsync. Returns the bytes written since the previous request.
    fn note_ticket(&mut self, through: Position) -> u64 {
        let bytes = through.since(self.ticketed);
        self.ticketed = through;
        self.tickets += 1;
        self.sync_bytes_mean = self.sync_bytes_mean - self.sync_bytes_mean / 8 + bytes / 8;
        bytes
    }

    /// Returns whether the appends since the last requested fsync are small enough for the shared journal, if they end
    /// at `through`.
    pub(crate) fn fits_journal(&self, through: Position) -> bool {
        through.since(self.ticketed) <= REDO_BYTES_MAX
    }

    /// Records that `file` needs an fsync for the log to be durable through `up_to`.
    pub(crate) fn note_written(&mut self, file: &Arc<D::File>, up_to: Position) {
        match self
            .files
            .iter_mut()
            .find(|(listed_file, _)| Arc::ptr_eq(listed_file, file))
        {
            Some((_, through)) => *through = up_to,
            None => self.files.push((Arc::clone(file), up_to)),
        }
    }

    /// Records that these directories need an fsync for the log to be durable through `position`.
    pub(crate) fn note_names(&mut self, dirs: Vec<(PathBuf, DirHold)>, position: Position) {
        for (dir, hold) in dirs {
            match self
                .dirs
                .iter_mut()
                .find(|(listed_dir, ..)| *listed_dir == dir)
            {
                Some((_, through, _)) => *through = position,
                None => self.dirs.push((dir, position, hold)),
            }
        }
    }

    /// Forgets the entries after `last`, which ends at position `end`.
    pub(crate) fn truncate(&mut self, last: EntryId, end: Position) {
        while self
            .marks
            .back()
            .is_some_and(|(_, id)| id.index > last.index)
        {
            self.marks.pop_back();
        }

        if self.last.index > last.index {
            self.last = last;
        }

        // The truncation may fall between two marks. An fsync that reaches the end of `last` makes it durable.
        let marked = self
            .marks
            .back()
            .map_or(self.last.index, |(_, id)| id.index);
        if marked < last.index {
            self.marks.push_back((end, last));
        }
    }
}
