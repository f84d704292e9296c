//! Moves a log's buffered entries into its last segment: into the file, or into the tail in memory.

use crate::disk::{Disk, DiskFile};
use crate::error::AppendError;
use crate::log::{Log, LogOptions};
use crate::roll::grow;
use crate::tail::{Chunk, LogTail, TailLimits};
use crate::write_buffer::Run;
use bytes::Bytes;
use std::io::{self, IoSlice};
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl<D: Disk> Log<D> {
    /// Writes all buffered entries to the segment files, after the tail. They are then readable, survive the end of the
    /// process, and are durable after the next fsync.
    ///
    /// # Errors
    /// Usually a full disk. The error names the last entry that the log holds, and the buffer is cleared.
    pub fn write(&mut self) -> Result<(), AppendError> {
        self.write_within(None)
    }

    /// Appends all buffered entries like [`Log::write`], but keeps them in memory if `limits` allow it. Their disk space
    /// is allocated now. They are lost if the process ends before the next fsync.
    ///
    /// Call [`Log::write_tail`] before closing the log, unless the process is about to end.
    ///
    /// # Errors
    /// As [`Log::write`].
    pub fn write_lazily(&mut self, limits: &TailLimits) -> Result<(), AppendError> {
        self.write_within(Some(limits))
    }

    /// Writes the entries that [`Log::write_lazily`] has kept in memory.
    ///
    /// # Errors
    /// Any I/O error. The entries stay in memory, and the next fsync of their file writes them again.
    pub fn write_tail(&self) -> io::Result<()> {
        self.tail.as_ref().map_or(Ok(()), |tail| tail.write())
    }

    /// Returns the size of the entries that are not in their segment file yet.
    #[must_use]
    pub fn tail_bytes(&self) -> u64 {
        self.tail.as_ref().map_or(0, |tail| tail.bytes())
    }

    fn write_within(&mut self, limits: Option<&TailLimits>) -> Result<(), AppendError> {
        while let Some((bytes, time_max, place)) = self.write_buffer.first() {
            let result = self
                .roll_if_needed(bytes, time_max, place)
                .and_then(|()| self.write_run(limits));
            if let Err(source) = result {
                self.write_buffer.clear();
                return Err(AppendError {
                    last: self.last(),
                    source,
                });
            }
        }

        self.write_buffer.clear();
        Ok(())
    }

    /// Appends as many buffered entries as fit in the last segment, and at least one.
    fn write_run(&mut self, limits: Option<&TailLimits>) -> io::Result<()> {
        let LogOptions {
            segment_bytes,
            segment_ms,
        } = self.options;

        let Some(active) = self.segments.last_mut() else {
            return Ok(());
        };

        let header = active.header;
        let at = active.end;
        let free_bytes = segment_bytes.saturating_sub(at);
        let run = self.write_buffer.run(
            free_bytes,
            active.index.time_first(),
            segment_ms,
            header.base_offset,
        );

        grow(
            &self.files,
            active,
            &mut self.filling,
            at + run.bytes,
            segment_bytes,
        )?;

        let file = self.files.get(header.sequence)?;

        // Small appends are copied, because they would keep much larger socket buffers alive.
        let position = header.position(at + run.bytes);
        let copy = self
            .durability
            .fits_journal(position)
            .then(|| self.write_buffer.copy(&run));
        let chunk = copy.clone().map(|bytes| Chunk { at, bytes });

        let is_in_tail = match limits {
            Some(limits) => self.keep_in_tail(limits, &file, &run, chunk),
            None => false,
        };
        if !is_in_tail {
            self.write_to_file(&file, &run, copy.as_ref())?;
        }
        self.durability.note_appended(&header, at, copy);
        self.note_run(&run);
        self.durability.note_written(&file, position);

        let last = self.last();
        self.durability.marks.push_back((position, last));
        Ok(())
    }

    /// Adds the run to the tail, or returns false if it must be written now. `copy` holds the run if it is small.
    fn keep_in_tail(
        &mut self,
        limits: &TailLimits,
        file: &Arc<D::File>,
        run: &Run,
        copy: Option<Chunk>,
    ) -> bool {
        let Some(active) = self.segments.last() else {
            return false;
        };

        // A leader's consumers, and its followers, are about to read the entries from the page cache.
        let is_direct = self.is_following && !self.has_consumers.load(Ordering::Relaxed);
        let is_allowed = if copy.is_some() {
            self.tail_bytes() + run.bytes <= limits.log_bytes_max
        } else {
            is_direct
        };
        if !is_allowed || !limits.budget.take(run.bytes, copy.is_some()) {
            return false;
        }

        let create = || {
            Arc::new(LogTail::new(
                active.header.sequence,
                Arc::clone(&limits.budget),
            ))
        };
        let tail = self.tail.get_or_insert_with(create);
        let direct_bytes_min = if is_direct {
            limits.direct_bytes_min
        } else {
            u64::MAX
        };

        match copy {
            Some(chunk) => tail.push(file, [chunk].into_iter(), direct_bytes_min),
            None => tail.push(
                file,
                self.write_buffer.chunks(run, active.end),
                direct_bytes_min,
            ),
        }

        true
    }

    fn write_to_file(&mut self, file: &D::File, run: &Run, copy: Option<&Bytes>) -> io::Result<()> {
        self.write_tail()?;
        let Some(active) = self.segments.last_mut() else {
            return Ok(());
        };

        let result = match copy {
            Some(bytes) => file.write_at(&[IoSlice::new(bytes)], active.end),
            None => file.write_at(&self.write_buffer.slices(run), active.end),
        };
        if result.is_err() {
            // Some bytes may have been written. If other entries overwrote part of them, a later scan could mistake the
            // rest for entries, so seal the segment.
            self.sealed = true;
            active.written = active.end + run.bytes;
        }

        result
    }

    /// Removes the run from the buffer, and adds its entries to the last segment's index.
    fn note_run(&mut self, run: &Run) {
        let Some(active) = self.segments.last_mut() else {
            return;
        };

        active.is_snapshot = self.write_buffer.begins_in_snapshot();
        for entry in self.write_buffer.take(run) {
            let header = entry.header;
            let time_max = entry.time_max;
            self.drafts
                .note(active, self.options.segment_bytes, header, entry.payload());
            if let Some(payload) = entry.membership() {
                self.memberships.push(header.id.index, payload);
            }

            active.index.note(&header, active.end, time_max);
            let is_new_term = self
                .terms
                .last()
                .is_none_or(|last| last.term != header.id.term);
            if is_new_term {
                self.terms.reserve_exact(1);
                self.terms.push(header.id);
            }

            active.end += header.entry_bytes();
            active.up_to = header.id.index.next();
            active.next_offset = header.next_offset();
        }

        active.written = active.end;
    }
}
