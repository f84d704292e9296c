//! A log's *tail*: its newest entries, which are readable in memory but not yet written to their segment file
//! (docs/decisions/0042).
//!
//! The shared journal makes small appends durable, so their segment can be written later and in one piece. A follower's
//! large appends wait here only for their fsync, whose thread writes them with direct I/O.
//!
//! Every fsync of a segment writes its tail first. Only the last segment has a tail, and the tail is written in order,
//! so the file always holds a prefix of the segment's entries.

use crate::disk::DiskFile;
use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use raftline_proto::entry::EntryHeader;
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The limit on the memory of all tails that share it, usually those of one broker.
#[derive(Debug)]
pub struct TailBudget {
    held: AtomicU64,
    bytes_max: u64,
}

impl TailBudget {
    #[must_use]
    pub fn new(bytes_max: u64) -> Arc<Self> {
        Arc::new(Self {
            held: AtomicU64::new(0),
            bytes_max,
        })
    }

    /// Returns the memory of all tails, including the unused ends of their buffers.
    #[must_use]
    pub fn held(&self) -> u64 {
        self.held.load(Ordering::Relaxed)
    }

    /// Takes `bytes` from the budget, and returns false if they are not available. Small appends stay for seconds, so
    /// they may use only half. The rest remains available for large appends, which stay for one fsync.
    fn take(&self, bytes: u64, is_small: bool) -> bool {
        let limit = if is_small {
            self.bytes_max / 2
        } else {
            self.bytes_max
        };
        let add = |total| Some(total + bytes).filter(|total| *total <= limit);
        self.held
            .try_update(Ordering::Relaxed, Ordering::Relaxed, add)
            .is_ok()
    }

    fn release(&self, bytes: u64) {
        self.held.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// The conditions under which [`crate::Log::write_lazily`] keeps entries in memory.
#[derive(Clone, Debug)]
pub struct TailLimits {
    pub budget: Arc<TailBudget>,
    /// The size up to which small appends may extend one log's tail.
    pub log_bytes_max: u64,
    /// The size from which a follower's tail is written with direct I/O.
    pub direct_bytes_min: u64,
}

/// One or more complete entries, and their offset in the segment file.
#[derive(Clone)]
pub(crate) struct Chunk {
    pub(crate) at: u64,
    pub(crate) bytes: Bytes,
}

impl Chunk {
    pub(crate) fn end(&self) -> u64 {
        self.at + self.bytes.len() as u64
    }
}

/// The place from which a byte of the last segment must be read.
pub(crate) enum TailLookup {
    Memory(Chunk),
    /// The byte is in the file. Bytes from this offset on must not be read from the file, because they may be missing.
    File {
        up_to: u64,
    },
}

/// The unwritten entries of one segment. The log's thread appends, and any thread may read or write them.
pub(crate) struct LogTail<F> {
    pub(crate) sequence: u64,
    budget: Arc<TailBudget>,
    /// Never locked during I/O, so that the log's thread does not wait for a write.
    unwritten: Mutex<Unwritten<F>>,
    /// The incomplete last block of the latest direct write, which the next one must write again. Locked during every
    /// write, so two writes to one file never run at once, and never share a block.
    last_block: Mutex<Option<Chunk>>,
}

struct Unwritten<F> {
    /// `None` exactly if there are no chunks, so that an empty tail keeps no file open.
    file: Option<Arc<F>>,
    /// Invariant: contiguous.
    chunks: VecDeque<Chunk>,
    /// The unused end of the buffer that holds the latest small appends.
    spare: BytesMut,
    /// The bytes taken from the budget for the buffers of `chunks` and `spare`.
    charged: u64,
    direct_bytes_min: u64,
}

impl<F> Unwritten<F> {
    fn push(&mut self, file: &Arc<F>, chunk: Chunk) {
        let is_same_file = self
            .file
            .as_ref()
            .is_some_and(|current| Arc::ptr_eq(current, file));
        if !is_same_file {
            self.file = Some(Arc::clone(file));
        }

        assert!(
            self.chunks.back().is_none_or(|last| last.end() == chunk.at),
            "a tail has no holes"
        );
        self.chunks.push_back(chunk);
    }

    fn bytes(&self) -> u64 {
        self.chunks
            .front()
            .zip(self.chunks.back())
            .map_or(0, |(first, last)| last.end() - first.at)
    }
}

impl<F: DiskFile> LogTail<F> {
    pub(crate) fn new(sequence: u64, budget: Arc<TailBudget>) -> Self {
        let unwritten = Unwritten {
            file: None,
            chunks: VecDeque::new(),
            spare: BytesMut::new(),
            charged: 0,
            direct_bytes_min: u64::MAX,
        };

        Self {
            sequence,
            budget,
            unwritten: Mutex::new(unwritten),
            last_block: Mutex::new(None),
        }
    }

    /// Appends large chunks of `bytes` in total without a copy, or returns false if the budget does not allow it.
    /// `direct_bytes_min` is the size from which the tail may now be written with direct I/O.
    pub(crate) fn push(
        &self,
        file: &Arc<F>,
        chunks: impl Iterator<Item = Chunk>,
        bytes: u64,
        direct_bytes_min: u64,
    ) -> bool {
        if !self.budget.take(bytes, false) {
            return false;
        }

        let mut unwritten = self.unwritten.lock();
        unwritten.charged += bytes;
        unwritten.direct_bytes_min = direct_bytes_min;
        for chunk in chunks {
            unwritten.push(file, chunk);
        }
        true
    }

    /// Appends the small, non-empty `range` of the file, whose bytes `fill` provides, and returns the tail's copy.
    /// Returns `None` if the tail would exceed `bytes_max` or the budget.
    pub(crate) fn push_copy(
        &self,
        file: &Arc<F>,
        range: Range<u64>,
        bytes_max: u64,
        direct_bytes_min: u64,
        fill: impl FnOnce(&mut BytesMut),
    ) -> Option<Bytes> {
        let bytes = range.end - range.start;
        let mut unwritten = self.unwritten.lock();
        if (unwritten.spare.capacity() as u64) < bytes {
            let buffer_bytes = next_buffer_bytes(unwritten.bytes(), bytes, bytes_max)?;
            let capacity = usize::try_from(buffer_bytes).ok()?;
            if !self.budget.take(buffer_bytes, true) {
                return None;
            }

            unwritten.charged += buffer_bytes;
            unwritten.spare = BytesMut::with_capacity(capacity);
        }

        fill(&mut unwritten.spare);
        let copy = unwritten.spare.split().freeze();
        unwritten.direct_bytes_min = direct_bytes_min;
        unwritten.push(
            file,
            Chunk {
                at: range.start,
                bytes: copy.clone(),
            },
        );
        Some(copy)
    }

    /// Returns the size of the unwritten entries.
    pub(crate) fn bytes(&self) -> u64 {
        self.unwritten.lock().bytes()
    }

    /// Finds the byte at file offset `at`, which must belong to an entry of the segment.
    pub(crate) fn lookup(&self, at: u64) -> TailLookup {
        let chunks = &self.unwritten.lock().chunks;
        let count = chunks.partition_point(|chunk| chunk.at <= at);
        match count.checked_sub(1) {
            Some(nth) => TailLookup::Memory(chunks[nth].clone()),
            None => TailLookup::File {
                up_to: chunks.front().map_or(u64::MAX, |first| first.at),
            },
        }
    }

    /// Returns the file offset and header of the last chunk's first entry that satisfies `is_early`. That condition
    /// must hold for a prefix of the entries.
    pub(crate) fn last_chunk_where(
        &self,
        is_early: impl Fn(&EntryHeader) -> bool,
    ) -> Option<(u64, EntryHeader)> {
        let chunks = &self.unwritten.lock().chunks;
        let header = |chunk: &Chunk| EntryHeader::decode(&chunk.bytes).ok();
        let count =
            chunks.partition_point(|chunk| header(chunk).is_some_and(|header| is_early(&header)));
        let chunk = &chunks[count.checked_sub(1)?];
        Some((chunk.at, header(chunk)?))
    }

    /// Writes the entries through the page cache. On failure they stay in memory.
    pub(crate) fn write(&self) -> io::Result<()> {
        self.write_with(false)
    }

    /// Writes the entries like [`LogTail::write`], but may block on the disk, because an fsync follows anyway.
    pub(crate) fn write_for_sync(&self) -> io::Result<()> {
        self.write_with(true)
    }

    fn write_with(&self, may_block: bool) -> io::Result<()> {
        let mut last_block = self.last_block.lock();
        let mut unwritten = self.unwritten.lock();
        let Some(file) = unwritten.file.clone() else {
            return Ok(());
        };
        let Some(first) = unwritten.chunks.front() else {
            return Ok(());
        };

        let at = first.at;
        let bytes = unwritten.bytes();
        let is_direct = may_block && bytes >= unwritten.direct_bytes_min;
        let chunks: SmallVec<Bytes, 4> = unwritten
            .chunks
            .iter()
            .map(|chunk| chunk.bytes.clone())
            .collect();

        // Appends during the write start a new buffer, so that the write frees all the current ones.
        unwritten.spare = BytesMut::new();
        let charged = unwritten.charged;
        drop(unwritten);

        let previous_block = last_block.take().filter(|block| block.end() == at);
        if is_direct {
            *last_block = write_direct(&*file, previous_block, &chunks, at)?;
        }
        if last_block.is_none() {
            file.write_at(&slices(&chunks), at)?;
        }

        let mut unwritten = self.unwritten.lock();
        unwritten.chunks.drain(..chunks.len());
        if unwritten.chunks.is_empty() {
            unwritten.file = None;
        }
        unwritten.charged -= charged;
        self.budget.release(charged);
        Ok(())
    }
}

impl<F> Drop for LogTail<F> {
    fn drop(&mut self) {
        self.budget.release(self.unwritten.get_mut().charged);
    }
}

/// Returns the size of a tail's next buffer, or `None` if the append would extend the tail beyond `tail_bytes_max`.
/// Buffers grow with the tail, so a busy log seldom allocates and a quiet one wastes little.
fn next_buffer_bytes(tail_bytes: u64, append_bytes: u64, tail_bytes_max: u64) -> Option<u64> {
    let spare_bytes_max = tail_bytes_max.checked_sub(tail_bytes + append_bytes)?;
    let spare_bytes = (tail_bytes / 2)
        .max(SPARE_APPENDS * append_bytes)
        .min(SPARE_BYTES_MAX)
        .min(spare_bytes_max);

    Some(append_bytes + spare_bytes - spare_bytes % append_bytes)
}

/// The number of further appends of the same size for which a tail's first buffer has space.
const SPARE_APPENDS: u64 = 3;

/// The most space for further appends in a tail's buffer.
const SPARE_BYTES_MAX: u64 = 16 << 10;

/// Writes `chunks` at `at` with direct I/O, and returns their incomplete last block. Returns `None` if direct I/O is not
/// possible, in which case the caller must write them all.
///
/// `previous_block` holds the bytes between the start of the block and `at`, if they are known. Otherwise that block is
/// completed through the page cache. A direct write therefore never covers the segment's header, which retention may
/// change.
fn write_direct<F: DiskFile>(
    file: &F,
    previous_block: Option<Chunk>,
    chunks: &[Bytes],
    at: u64,
) -> io::Result<Option<Chunk>> {
    let end = at + chunks.iter().map(|chunk| chunk.len() as u64).sum::<u64>();
    let start = previous_block
        .as_ref()
        .map_or(at.next_multiple_of(F::BLOCK_BYTES), |block| block.at);
    if start >= end {
        return Ok(None);
    }

    let mut parts = slices(
        previous_block
            .iter()
            .map(|block| &block.bytes)
            .chain(chunks),
    );
    let mut parts = &mut parts[..];
    if start > at {
        let head = leading_bytes(parts, start - at);
        file.write_at(&[IoSlice::new(&head)], at)?;
        IoSlice::advance_slices(&mut parts, head.len());
    }

    if !file.write_direct(parts, start, at.max(start))? {
        return Ok(None);
    }

    let last = end - end % F::BLOCK_BYTES;
    IoSlice::advance_slices(
        &mut parts,
        usize::try_from(last - start).map_err(io::Error::other)?,
    );

    Ok(Some(Chunk {
        at: last,
        bytes: leading_bytes(parts, end - last).into(),
    }))
}

fn slices<'a>(chunks: impl IntoIterator<Item = &'a Bytes>) -> SmallVec<IoSlice<'a>, 4> {
    chunks
        .into_iter()
        .map(|chunk| IoSlice::new(chunk))
        .collect()
}

/// Copies the first `count` bytes of `parts`.
fn leading_bytes(parts: &[IoSlice<'_>], count: u64) -> Vec<u8> {
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    let mut bytes = Vec::with_capacity(count);
    for part in parts {
        bytes.extend_from_slice(&part[..part.len().min(count - bytes.len())]);
    }
    bytes
}

/// A file that needs an fsync, with the tail that must be written first.
pub(crate) struct UnsyncedFile<F> {
    pub(crate) file: Arc<F>,
    pub(crate) tail: Option<Arc<LogTail<F>>>,
}

impl<F> Clone for UnsyncedFile<F> {
    fn clone(&self) -> Self {
        Self {
            file: Arc::clone(&self.file),
            tail: self.tail.clone(),
        }
    }
}

impl<F: DiskFile> UnsyncedFile<F> {
    /// Returns whether [`UnsyncedFile::write_tail`] would try direct I/O.
    pub(crate) fn is_direct(&self) -> bool {
        let unwritten = self.tail.as_ref().map(|tail| tail.unwritten.lock());
        unwritten.is_some_and(|unwritten| unwritten.bytes() >= unwritten.direct_bytes_min)
    }

    /// Writes the file's tail, if it has one, for an fsync that follows on this thread.
    pub(crate) fn write_tail(&self) -> io::Result<()> {
        self.tail
            .as_ref()
            .map_or(Ok(()), |tail| tail.write_for_sync())
    }
}
