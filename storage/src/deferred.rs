//! Entry reads, searches and chunk reads that run on another thread, using a read-only view of the log.
//!
//! As with [`crate::Excerpt`], files may be removed or replaced meanwhile. Such a read therefore returns `None` instead
//! of reporting corruption.

use crate::disk::Disk;
use crate::error::ReadError;
use crate::files::OpenFiles;
use crate::log::Log;
use crate::read::EntriesRead;
use crate::segment::Segment;
use raftline_proto::ids::{Index, Offset, Term};
use raftline_proto::time::Timestamp;

/// A read of the log as it was when this value was created. Holds at most one file open until it runs.
pub struct DeferredRead<T>(pub(crate) Box<dyn FnOnce() -> Option<T> + Send>);

/// The value that a log search on another thread looks for. It determines which parts of the segments' indexes are
/// copied to that thread.
#[derive(Clone, Copy, Debug)]
pub enum SearchKey {
    /// A search for the first record at or after a timestamp, by [`Log::offset_at_from`].
    Time(Timestamp),
    /// A search for the record with the highest timestamp, by [`Log::newest_from`].
    Newest,
    /// A search for the end offset of a term, by [`Log::end_of_term_from`].
    EndOfTerm(Term),
}

impl<T: 'static> DeferredRead<T> {
    /// Performs the read, blocking on the disk. Returns `None` on any failure; a direct read of the log reports the
    /// cause.
    #[must_use]
    pub fn run(self) -> Option<T> {
        self.0()
    }

    /// Returns the same read with `wrap` applied to its result.
    #[must_use]
    pub fn map<U: 'static>(self, wrap: fn(T) -> U) -> DeferredRead<U> {
        DeferredRead(Box::new(move || self.run().map(wrap)))
    }
}

impl<D: Disk> Log<D> {
    /// Prepares [`Log::read_entries`] for another thread. Returns `None` if the log does not hold `from`.
    #[must_use]
    pub fn defer_entries(
        &self,
        from: Index,
        up_to: Index,
        bytes_max: u64,
    ) -> Option<DeferredRead<EntriesRead>> {
        let nth = self.segment_of(from)?;
        let mut view = self.read_view_from(nth, bytes_max);
        let index = &self.segments[nth].index;
        view.segments[0].index = index.thinned(&[index.by_index(from)]);
        Some(DeferredRead(Box::new(move || {
            let read = view.read_entries(from, up_to, bytes_max).ok()?;
            (read.failed.is_none() && read.bytes > 0).then_some(read)
        })))
    }

    /// Prepares a search of the records from `from` onwards, to run on another thread. `key` only selects the index
    /// entries that speed up the search, so a wrong `key` makes the search slower but not incorrect.
    #[must_use]
    pub fn defer_search<T>(
        &self,
        key: SearchKey,
        from: Offset,
        search: impl FnOnce(&Self) -> Result<T, ReadError> + Send + 'static,
    ) -> DeferredRead<T> {
        let thinned = |segment: &Segment| {
            let index = &segment.index;
            let point = match key {
                SearchKey::Time(time) => index.by_time(time),
                SearchKey::Newest => index.time_max().and_then(|time| index.by_time(time)),
                SearchKey::EndOfTerm(term) => {
                    let next = self
                        .terms
                        .get(self.terms.partition_point(|start| start.term <= term));
                    next.and_then(|next| index.by_index(next.index))
                }
            };

            let mut points = vec![point, index.by_offset(from)];
            points.push(index.by_offset(segment.times.scan().up_to));
            if let SearchKey::Time(time) = key {
                points.push(index.by_offset(segment.times.older_below(time)));
            }

            Segment {
                index: index.thinned(&points),
                times: segment.times.clone(),
                ..*segment
            }
        };

        let files = OpenFiles::new(self.files.disk.clone(), self.files.dir.clone());
        let view = self.with_only(files, self.segments.iter().map(thinned).collect());
        DeferredRead(Box::new(move || search(&view).ok()))
    }
}
