//! Moves a log's buffered entries into its last segment: into the file, or into the tail in memory.

use crate::disk::{Disk, DiskFile};
use crate::error::AppendError;
use crate::log::{Log, LogOptions};
use crate::roll::grow;
use crate::tail::{LogTail, TailLimits};
use crate::write_buffer::Run;
use bytes::{Bytes, BytesMut};
use raftline_proto::time::Timestamp;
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
        let now = self.files.disk.now();
        while let Some((bytes, age_origin, place)) = self.write_buffer.first(now) {
            let result = self
                .roll_if_needed(bytes, age_origin, place)
                .and_then(|()| self.write_run(limits, now));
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
    fn write_run(&mut self, limits: Option<&TailLimits>, now: Timestamp) -> io::Result<()> {
        let LogOptions {
            segment_bytes,
            segment_ms,
        } = self.options;

        let Some(active) = self.segments.last_mut() else {
            return Ok(());
        };

        let sequence = active.header.sequence;
        let at = active.end;
        let free_bytes = segment_bytes.saturating_sub(at);
        let run = self.write_buffer.run(
            free_bytes,
            active.first_age_origin(),
            segment_ms,
            active.header.base_offset,
            now,
        );

        grow(
            &self.files,
            active,
            &mut self.filling,
            at + run.bytes,
            segment_bytes,
        )?;

        let position = active.position(at + run.bytes);
        let file = self.files.get(sequence)?;
        if let Some(limits) = limits {
            self.tail.get_or_insert_with(|| {
                Arc::new(LogTail::new(sequence, Arc::clone(&limits.budget)))
            });
        }

        let copy = if self.durability.fits_journal(position) {
            Some(self.store_small(limits, &file, &run, at)?)
        } else {
            self.store_large(limits, &file, &run, at)?;
            None
        };
        self.note_run(&run, copy, &file, now);
        self.durability.note_written(&file, position);

        let last = self.last();
        self.durability.marks.push_back((position, last));
        Ok(())
    }

    /// Puts a small run into the tail or the file at offset `at`, and returns a copy for the journal. The run is copied
    /// because it would keep much larger socket buffers alive.
    fn store_small(
        &mut self,
        limits: Option<&TailLimits>,
        file: &Arc<D::File>,
        run: &Run,
        at: u64,
    ) -> io::Result<Bytes> {
        let fill = |buffer: &mut BytesMut| self.write_buffer.copy_into(run, buffer);
        if let Some((limits, tail)) = limits.zip(self.tail.as_ref()) {
            let direct_bytes_min = if self.may_bypass_cache() {
                limits.direct_bytes_min
            } else {
                u64::MAX
            };
            let push = || {
                tail.push_copy(
                    file,
                    at..at + run.bytes,
                    limits.log_bytes_max,
                    direct_bytes_min,
                    fill,
                )
            };
            if let Some(copy) = push() {
                return Ok(copy);
            }

            // Writing the tail frees its memory, so the run usually needs no write of its own.
            tail.write()?;
            if let Some(copy) = push() {
                return Ok(copy);
            }
        }

        let mut buffer = BytesMut::with_capacity(usize::try_from(run.bytes).unwrap_or_default());
        fill(&mut buffer);
        let copy = buffer.freeze();
        self.write_to_file(file, run, Some(&copy))?;
        Ok(copy)
    }

    /// Puts a large run into the tail, if it may be written with direct I/O, and otherwise into the file.
    fn store_large(
        &mut self,
        limits: Option<&TailLimits>,
        file: &Arc<D::File>,
        run: &Run,
        at: u64,
    ) -> io::Result<()> {
        if let Some((limits, tail)) = limits.zip(self.tail.as_ref())
            && self.may_bypass_cache()
            && tail.push(
                file,
                self.write_buffer.chunks(run, at),
                run.bytes,
                limits.direct_bytes_min,
            )
        {
            return Ok(());
        }

        self.write_to_file(file, run, None)
    }

    /// Returns false if consumers or followers are about to read new entries from the page cache.
    fn may_bypass_cache(&self) -> bool {
        self.is_following && !self.has_consumers.load(Ordering::Relaxed)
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

    /// Removes the run from the buffer, and adds its entries to the last segment's index. Keeps `copy` for the journal.
    fn note_run(&mut self, run: &Run, copy: Option<Bytes>, file: &D::File, now: Timestamp) {
        let Some(active) = self.segments.last_mut() else {
            return;
        };

        let previous_arrival = active.times.last_arrival;
        self.durability.redo.note(&active.header, active.end, copy);
        active.is_snapshot = self.write_buffer.begins_in_snapshot();
        for entry in self.write_buffer.entries(run) {
            let header = entry.header;
            let time_max = entry.time_max;
            self.drafts
                .note(active, self.options.segment_bytes, header, entry.payload());
            if let Some(payload) = entry.membership() {
                self.memberships.push(header.id.index, payload);
            }

            if let Some(declared) = time_max {
                let times = &mut active.times;
                if active.index.time_first().is_none() {
                    times.first_arrival = now;
                }
                times.last_arrival = times.last_arrival.max(now);
                times.accuracy = times.accuracy.max(self.accuracy);
                times.note_header(entry.payload(), declared);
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

        // An ordinary fsync omits the modification time. A power cut could restore the time from before the pause, and
        // the new records would expire early.
        let pause_ms = active.times.last_arrival.0 - previous_arrival.0;
        if pause_ms > ARRIVAL_PAUSE_MS && active.depends_on_arrival() {
            file.set_modified(active.times.last_arrival);
        }

        active.written = active.end;
        self.write_buffer.advance(run);
    }
}

/// The pause between two batches after which the new arrival time is fsynced. The kernel writes it about this often.
const ARRIVAL_PAUSE_MS: i64 = 30_000;
