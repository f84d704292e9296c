//! Moves large or uncached reads to another thread, using a read-only view of the log, so that they do not block the
//! log's thread.

use crate::cursor::Source;
use crate::disk::Disk;
use crate::error::ReadError;
use crate::files::OpenFiles;
use crate::index::{Point, SparseIndex};
use crate::log::Log;
use crate::read::{BatchesRead, PASSED_OVER_BYTES_MAX};
use crate::segment::Segment;
use raftline_proto::ids::Offset;
use std::io;
use std::sync::atomic::Ordering;

/// The largest read that runs on the log's own thread. Reading and verifying this much takes about as long as a round
/// trip to another thread.
const INLINE_READ_BYTES_MAX: u64 = 128 << 10;

/// The result of [`Log::begin_read`].
pub enum BegunRead<D: Disk> {
    /// The read was small and cached, and is complete.
    Done(BatchesRead),
    /// The read must run on another thread.
    Deferred(Box<ReadView<D>>),
}

/// The part of a log that one read needs, as it was when the read began. Holds one file open until the read runs.
pub struct ReadView<D: Disk> {
    log: Log<D>,
    point: Option<Point>,
    from: Offset,
    up_to: Offset,
    bytes_max: u64,
}

impl<D: Disk> ReadView<D> {
    /// Reads the batches with the same checks as [`Log::read_batches`], but returns `None` if there are none or
    /// anything fails. A failure here does not prove corruption, because files may have been removed or replaced
    /// meanwhile. Only a read of the log itself can tell.
    #[must_use]
    pub fn read(self) -> Option<BatchesRead> {
        let cursor = self.log.cursor_from(0, self.point);
        let read = cursor
            .read_batches(self.from, self.up_to, self.bytes_max)
            .ok()?;
        (read.failed.is_none() && !read.batches.is_empty()).then_some(read)
    }
}

impl<D: Disk> Log<D> {
    /// Performs [`Log::read_batches`] if it is small and cached, and otherwise prepares it for another thread. May open
    /// a file, but never blocks on file data.
    ///
    /// # Errors
    /// As [`Log::read_batches`].
    pub fn begin_read(
        &self,
        from: Offset,
        up_to: Offset,
        bytes_max: u64,
    ) -> Result<BegunRead<D>, ReadError> {
        let Some((nth, point)) = self.locate_offset(from)? else {
            return Ok(BegunRead::Done(BatchesRead::default()));
        };

        self.has_consumers.store(true, Ordering::Relaxed);
        let last = self.segments.len() - 1;
        let first = &self.segments[nth];
        let bytes_ahead = self.segments[last]
            .end_position()
            .since(first.position(point.map_or(0, |point| point.at)));

        if bytes_ahead.min(bytes_max) <= INLINE_READ_BYTES_MAX {
            let cursor = self.cursor_from(nth, point).within(Source::Memory);
            match cursor.read_batches(from, up_to, bytes_max) {
                Err(error)
                | Ok(BatchesRead {
                    failed: Some(error),
                    ..
                }) if would_wait(&error) => {}
                read => return read.map(BegunRead::Done),
            }
        }

        let log = self.read_view_from(nth, bytes_max.saturating_add(PASSED_OVER_BYTES_MAX));
        Ok(BegunRead::Deferred(Box::new(ReadView {
            log,
            point,
            from,
            up_to,
            bytes_max,
        })))
    }

    /// Returns a read-only log of segment `nth` and the segments that hold the next `bytes`, without their indexes.
    pub(crate) fn read_view_from(&self, nth: usize, bytes: u64) -> Self {
        let first = &self.segments[nth];
        let files = OpenFiles::new(self.files.disk.clone(), self.files.dir.clone());

        // Share the open file and its map. If it cannot be opened, the view returns nothing and a direct read reports
        // why.
        if let Ok(file) = self.files.get(first.header.sequence) {
            files.created(first.header.sequence, &file);
        }

        let mut bytes_left = first.end.saturating_add(bytes);
        let mut segments = Vec::new();
        for segment in &self.segments[nth..] {
            if bytes_left == 0 {
                break;
            }
            bytes_left = bytes_left.saturating_sub(segment.end);
            segments.push(Segment {
                index: SparseIndex::default(),
                times: segment.times.clone(),
                ..*segment
            });
        }

        self.with_only(files, segments)
    }
}

pub(crate) fn would_wait(error: &ReadError) -> bool {
    matches!(error, ReadError::Io { source, .. } if source.kind() == io::ErrorKind::WouldBlock)
}
