//! What is durable: tickets out, confirmations in.
//!
//! A file stays on the list of those to sync until a sync through its last written position is *confirmed*. So a
//! ticket that was dropped unrun, or that overtook another, can never make bytes count that were not synced.
//!
//! A confirmation names a position, and positions only grow. It is looked up in the log as it is *now*:
//! 1. entries 1 to 5 are written, a sync begins through the position after 5;
//! 2. a new leader has 4 and 5 truncated and others appended: those lie at higher positions;
//! 3. the sync completes: the last entry at or below its position is now 3, and only 3 counts as durable.

use crate::disk::{DirHold, Disk};
use crate::journal::{REDO_BYTES_MAX, Redo};
use crate::log::{Durability, Log};
use crate::segment::SegmentHeader;
use crate::sync::{SyncPoint, SyncTicket, Unread};
use crate::trim::Beginning;
use raftline_proto::ids::{EntryId, Position};
use std::io::IoSlice;
use std::path::PathBuf;
use std::sync::Arc;

/// A follower keeps at least so much of its log's end in the page cache, for consumers in its rack and for when it takes over.
const CACHED_BYTES: u64 = 1 << 20;

impl<D: Disk> Log<D> {
    /// What has to be synced for all that is written to be durable; `None` if it is. Several may be under way.
    pub fn begin_sync(&mut self) -> Option<SyncTicket<D>> {
        let (through, unread) = (self.end_position(), self.unread());
        let durability = &mut self.durability;
        if durability.files.is_empty() && durability.dirs.is_empty() && self.beginning.is_none() {
            return None;
        }
        durability.note_ticket(through);
        let mut files: Vec<Arc<D::File>> =
            durability.files.iter().map(|(file, _)| Arc::clone(file)).collect();
        if let Some(Beginning { file, .. }) = &self.beginning
            && !files.iter().any(|other| Arc::ptr_eq(other, file))
        {
            files.push(Arc::clone(file));
        }
        // It has to begin where a sync is confirmed: the ticket before may have been dropped.
        let is_all = |redo: &Redo| {
            (redo.base_position + redo.at, redo.base_position + redo.end()) == (durability.through, through)
        };
        let is_one_append = files.len() == 1 && durability.dirs.is_empty() && self.beginning.is_none();
        Some(SyncTicket {
            redo: durability.redo.take().filter(|redo| is_one_append && is_all(redo)),
            disk: self.files.disk.clone(),
            files,
            unread,
            _holds: durability.dirs.iter().map(|(_, _, hold)| Arc::clone(hold)).collect(),
            dirs: durability.dirs.iter().map(|(dir, ..)| dir.clone()).collect(),
            through: SyncPoint { position: through, ticket: durability.tickets, is_for_journal: false },
        })
    }

    /// What a follower has no more use for in memory, each time that its last segment has grown by [`CACHED_BYTES`]. Consumers read at the leader.
    fn unread(&self) -> Option<Unread<D>> {
        let (active, (file, _)) = (self.segments.last()?, self.durability.files.last()?);
        let steps_before = self.durability.ticketed.since(active.header.base_position) / CACHED_BYTES;
        let is_due = self.is_following && steps_before > 1 && active.end / CACHED_BYTES > steps_before;
        is_due.then(|| Unread { file: Arc::clone(file), up_to: (steps_before - 1) * CACHED_BYTES })
    }

    /// A ticket was run with success: says through which entry the log, as it is now, is durable. Removes segments that
    /// have been waiting for the durability of those in their place, and of the log's new beginning.
    pub fn durable_through(&mut self, SyncPoint { position, ticket, is_for_journal }: SyncPoint) -> EntryId {
        let written = self.written_position();
        assert!(position <= written, "a sync through {position}, but nothing was written above {written}");
        let durability = &mut self.durability;
        durability.through = durability.through.max(position);
        durability.is_for_journal = is_for_journal;
        durability.files.retain(|(_, through)| *through > position);
        durability.dirs.retain(|(_, through, _)| *through > position);
        while let Some((end, id)) = durability.marks.front().copied()
            && end <= position
        {
            durability.last = id;
            durability.marks.pop_front();
        }
        if durability.marks.is_empty() {
            // Most logs are idle from here on.
            durability.marks.shrink_to_fit();
            durability.files.shrink_to_fit();
            durability.dirs.shrink_to_fit();
        }
        // A dead segment that cannot be removed now is tried again at the next confirmation, or at the next start.
        let files = &self.files;
        durability.dead.retain(|(sequence, after)| *after > position || files.remove(*sequence).is_err());
        let last = durability.last;
        if let Some(beginning) = self.beginning.take_if(|beginning| beginning.after < ticket) {
            self.begin_with(beginning.sequence);
        }
        last
    }
}

impl<D: Disk> Durability<D> {
    /// A ticket goes out.
    fn note_ticket(&mut self, through: Position) {
        let bytes = through.since(self.ticketed);
        self.ticketed = through;
        self.tickets += 1;
        self.sync_bytes_mean = self.sync_bytes_mean - self.sync_bytes_mean / 8 + bytes / 8;
    }

    /// Entries were written into a segment, from `at` on.
    pub(crate) fn note_appended(&mut self, header: &SegmentHeader, at: u64, parts: &[IoSlice<'_>]) {
        let SegmentHeader { group, sequence, base_position, .. } = *header;
        let before = self.redo.take().filter(|redo| (redo.sequence, redo.end()) == (sequence, at));
        let bytes: usize = parts.iter().map(|part| part.len()).sum();
        if (before.as_ref().map_or(0, |redo| redo.bytes.len()) + bytes) as u64 <= REDO_BYTES_MAX {
            let mut redo = before
                .unwrap_or_else(|| Box::new(Redo { group, sequence, base_position, at, bytes: Vec::new() }));
            redo.bytes.reserve(bytes);
            parts.iter().for_each(|part| redo.bytes.extend_from_slice(part));
            self.redo = Some(redo);
        }
    }

    /// A file was written up to a position.
    pub(crate) fn note_written(&mut self, file: &Arc<D::File>, up_to: Position) {
        match self.files.iter_mut().find(|(held, _)| Arc::ptr_eq(held, file)) {
            Some((_, through)) => *through = up_to,
            None => self.files.push((Arc::clone(file), up_to)),
        }
    }

    /// Names in these directories changed, and must be durable with the position.
    pub(crate) fn note_names(&mut self, dirs: Vec<(PathBuf, DirHold)>, position: Position) {
        for (dir, hold) in dirs {
            match self.dirs.iter_mut().find(|(held, ..)| *held == dir) {
                Some((_, through, _)) => *through = position,
                None => self.dirs.push((dir, position, hold)),
            }
        }
    }

    /// Entries after `last`, which ends at `end`, are gone from the log.
    pub(crate) fn truncate(&mut self, last: EntryId, end: Position) {
        while self.marks.back().is_some_and(|(_, id)| id.index > last.index) {
            self.marks.pop_back();
        }
        if self.last.index > last.index {
            self.last = last;
        }
        // The cut may fall between two marks: the entry before it is vouched for by a sync that reaches its end.
        let marked = self.marks.back().map_or(self.last.index, |(_, id)| id.index);
        if marked < last.index {
            self.marks.push_back((end, last));
        }
    }
}
