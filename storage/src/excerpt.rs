//! Reads that would hold the log's thread up, since they are large or wait for the disk: another thread does them from an excerpt.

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

/// So much is read and checked in about the time that waking another thread takes, and being woken by it.
const AT_ONCE_BYTES_MAX: u64 = 128 << 10;

/// What became of [`Log::begin_read`].
pub enum BegunRead<D: Disk> {
    /// It was little, and in memory.
    Done(BatchesRead),
    /// It is to be done on another thread.
    Elsewhere(Box<Excerpt<D>>),
}

/// What one read needs to know of a log, as it was when the read began. Holds one file open until it is read.
pub struct Excerpt<D: Disk> {
    log: Log<D>,
    point: Option<Point>,
    offsets: (Offset, Offset),
    bytes_max: u64,
}

impl<D: Disk> Excerpt<D> {
    /// As [`Log::read_batches`], but `None` unless there are batches and nothing was amiss: files may have been removed or replaced
    /// meanwhile, so only the log itself can tell what is damage. What is given has passed the same checks of place and checksum.
    #[must_use]
    pub fn read(self) -> Option<BatchesRead> {
        let cursor = self.log.cursor_from(0, self.point);
        let read = cursor.read_batches(self.offsets, self.bytes_max).ok()?;
        (read.failed.is_none() && !read.batches.is_empty()).then_some(read)
    }
}

impl<D: Disk> Log<D> {
    /// As [`Log::read_batches`], where that is quickly done. It may open a file, and waits for none of its bytes.
    ///
    /// # Errors
    /// As [`Log::read_batches`].
    pub fn begin_read(&self, from: Offset, up_to: Offset, bytes_max: u64) -> Result<BegunRead<D>, ReadError> {
        let Some((nth, point)) = self.place_of(from)? else {
            return Ok(BegunRead::Done(BatchesRead::default()));
        };
        let last = self.segments.len() - 1;
        let first = &self.segments[nth];
        let ahead =
            self.segments[last].end_position().since(first.position(point.map_or(0, |point| point.at)));
        if ahead.min(bytes_max) <= AT_ONCE_BYTES_MAX {
            match self.cursor_from(nth, point).within(Source::Memory).read_batches((from, up_to), bytes_max) {
                Err(error) | Ok(BatchesRead { failed: Some(error), .. }) if would_wait(&error) => {}
                read => return read.map(BegunRead::Done),
            }
        }
        let log = self.excerpt_from(nth, bytes_max.saturating_add(PASSED_OVER_BYTES_MAX));
        Ok(BegunRead::Elsewhere(Box::new(Excerpt { log, point, offsets: (from, up_to), bytes_max })))
    }

    /// A log of segment `nth` and of those that hold the `bytes` after it, without their indexes.
    pub(crate) fn excerpt_from(&self, nth: usize, bytes: u64) -> Self {
        let first = &self.segments[nth];
        let files = OpenFiles::new(self.files.disk.clone(), self.files.dir.clone());
        // With its map. If it cannot be opened, the excerpt gives nothing, and the log's own read says why.
        if let Ok(file) = self.files.get(first.header.sequence) {
            files.created(first.header.sequence, &file);
        }
        let mut lacks = first.end.saturating_add(bytes);
        let wanted = self.segments[nth..].iter().take_while(|segment| {
            let is_wanted = lacks > 0;
            lacks = lacks.saturating_sub(segment.end);
            is_wanted
        });
        let unindexed = |segment: &Segment| Segment { index: SparseIndex::default(), ..*segment };
        self.with_only(files, wanted.map(unindexed).collect())
    }
}

pub(crate) fn would_wait(error: &ReadError) -> bool {
    matches!(error, ReadError::Io { source, .. } if source.kind() == io::ErrorKind::WouldBlock)
}
