//! Truncates the end of a log, or resets it to a new start. `trim` removes entries at the front.

use crate::disk::{Disk, is_out_of_descriptors};
use crate::error::AppendError;
use crate::log::Log;
use crate::memberships::Memberships;
use crate::recover;
use bytes::Bytes;
use raftline_proto::ids::{EntryId, Index, Offset, Position};
use std::io;

/// A segment that a truncation or reset could not create, for lack of disk space or descriptors.
pub(crate) struct PendingSegment {
    /// The numbers of the segment files that a truncation or reset made obsolete. They stay until the segment that
    /// replaces them has been created.
    pub(crate) dead: Vec<u64>,
    /// The log position after all bytes written to the segments that will be replaced.
    pub(crate) written: Position,
    /// The log position after the last entry of the segments that will be replaced.
    pub(crate) end: Position,
    /// Whether the segment starts a new log, after a reset.
    pub(crate) is_reset: bool,
}

/// Returns whether the error is a lack of disk space or descriptors, and so may be retried.
fn is_out_of_resources(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::StorageFull || is_out_of_descriptors(error)
}

impl<D: Disk> Log<D> {
    /// Removes the entries from `from` onwards by sealing the last segment and opening a new one that supersedes its
    /// tail. Written bytes do not change. Without disk space, the new segment stays pending, and a restart meanwhile
    /// finds the old log.
    ///
    /// # Errors
    /// Fails if the new segment cannot be created for another reason. The log is unchanged, except that buffered
    /// entries are lost.
    ///
    /// # Panics
    /// If `from` was trimmed or compacted. Only committed entries are, so this is a bug in the caller.
    pub fn truncate(&mut self, from: Index) -> Result<(), AppendError> {
        assert!(
            from > self.start.0.index,
            "truncation from {from}, but the log starts after {}",
            self.start.0
        );

        let clean_through = self.clean().0;
        assert!(
            from > clean_through,
            "truncation from {from}, but the log is compacted through {clean_through}"
        );

        if let Some(pending) = &self.pending_start {
            assert!(
                from > pending.first,
                "truncation from {from}, but the log is to begin with entry {}",
                pending.first
            );
        }

        self.write_buffer.truncate(from);
        self.write()?;
        if from > self.last().index {
            return Ok(());
        }

        self.truncate_written(from).map_err(|source| AppendError {
            last: self.last(),
            source,
        })
    }

    fn truncate_written(&mut self, from: Index) -> io::Result<()> {
        let Some(nth) = self.segment_of(from) else {
            return Ok(());
        };

        let previous_index = Index(from.0 - 1);
        let term = self.term_at(previous_index).unwrap_or_default();
        let previous = EntryId::new(term, previous_index);
        self.write_tail()?;

        // Compute the shortened view on a copy. The log changes only once the new segment exists.
        let mut shortened = self.segments[nth].clone();
        let file = self.files.get(shortened.header.sequence)?;
        recover::truncate(&mut shortened, &*file, from)?;

        // If the truncation is at the segment's first entry, the segment is replaced entirely.
        let keep_count = if shortened.is_empty() { nth } else { nth + 1 };
        let end = shortened.end_position();
        match self.open_segment(keep_count, previous, shortened.next_offset) {
            Ok(()) => {}
            Err(error) if is_out_of_resources(&error) => self.defer_segment(keep_count, false),
            Err(error) => return Err(error),
        }

        if keep_count > nth {
            self.segments[nth] = shortened;
        }
        self.terms.retain(|start| start.index < from);
        self.memberships.truncate(from);
        self.durability.truncate(previous, end);
        Ok(())
    }

    /// Discards all entries and restarts the log after `previous`, with `offset` as the next record's offset.
    /// `membership` is the encoded membership in force there, or `None` for the group's initial one. Without disk
    /// space, the new segment stays pending, and a restart meanwhile finds the old log.
    ///
    /// # Errors
    /// Fails if the new segment cannot be created for another reason. The log is unchanged, except that buffered
    /// entries are lost.
    ///
    /// # Panics
    /// If the membership exceeds the largest possible one.
    pub fn reset(
        &mut self,
        previous: EntryId,
        offset: Offset,
        membership: Option<Bytes>,
    ) -> Result<(), AppendError> {
        self.write_buffer.clear();
        let old_memberships = std::mem::replace(
            &mut self.memberships,
            Memberships::starting_with(membership),
        );
        let is_deferred = match self.open_segment(0, previous, offset) {
            Ok(()) => false,
            Err(error) if is_out_of_resources(&error) => {
                self.defer_segment(0, true);
                true
            }
            Err(source) => {
                self.memberships = old_memberships;
                return Err(AppendError {
                    last: self.last(),
                    source,
                });
            }
        };

        self.pending_start = None;
        self.start = (previous, offset);
        self.terms.clear();

        // Until the new segment is durable, a power cut restores the old log. So no entry counts as durable, not even
        // `previous`.
        self.durability.last = EntryId::ZERO;
        self.durability.marks.clear();
        if !is_deferred {
            self.durability
                .marks
                .push_back((self.end_position(), previous));
        }
        Ok(())
    }

    /// Truncates the log in memory to its first `keep_count` segments, when the segment that should follow them cannot
    /// be created yet. The other files stay until it is, so a restart meanwhile undoes the truncation. That is safe,
    /// because no entry has been acknowledged since.
    fn defer_segment(&mut self, keep_count: usize, is_reset: bool) {
        self.stop_filling();
        let written = self.written_position();
        let end = self.end_position();
        let pending = self.pending_segment.get_or_insert_with(|| {
            Box::new(PendingSegment {
                dead: Vec::new(),
                written,
                end,
                is_reset,
            })
        });

        pending.written = written;
        pending.end = end;
        pending.is_reset |= is_reset;
        pending.dead.extend(
            self.segments
                .drain(keep_count..)
                .map(|segment| segment.header.sequence),
        );

        self.sealed = true;
    }

    /// Returns whether a truncation or reset is still waiting for disk space for its new segment.
    #[must_use]
    pub fn has_pending_segment(&self) -> bool {
        self.pending_segment.is_some()
    }

    /// Creates the new segment that an earlier truncation or reset could not create, if there is one. The next write
    /// would also do so.
    ///
    /// # Errors
    /// Fails if the segment still cannot be created.
    pub fn create_pending_segment(&mut self) -> io::Result<()> {
        match self.pending_segment {
            Some(_) => self.open_segment(self.segments.len(), self.last(), self.next_offset()),
            None => Ok(()),
        }
    }

    /// Updates the list of terms after old segments were deleted. Drops the terms that have no entries left, and makes
    /// the first remaining term start at the log's first entry.
    pub(crate) fn move_first_term(&mut self) {
        let first_index = self.start.0.index.next();
        let trimmed_count = self
            .terms
            .partition_point(|start| start.index <= first_index)
            .saturating_sub(1);
        self.terms.drain(..trimmed_count);
        if let Some(start) = self.terms.first_mut() {
            start.index = start.index.max(first_index);
        }
    }

    /// Returns the position in `segments` of the segment that holds the entry, if any.
    pub(crate) fn segment_of(&self, index: Index) -> Option<usize> {
        let nth = self
            .segments
            .partition_point(|segment| segment.base_index() <= index)
            .checked_sub(1)?;
        (index < self.segments[nth].up_to).then_some(nth)
    }
}
