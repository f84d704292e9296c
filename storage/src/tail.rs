//! A log's *tail*: its newest entries, which are readable in memory but not yet written to their segment file
//! (docs/decisions/0042).
//!
//! The shared journal makes small appends durable, so their segment can be written later and in one piece. A follower's
//! large appends wait here only for their fsync, whose thread writes them with direct I/O.
//!
//! Every fsync of a segment writes its tail first. Only the last segment has a tail, and the tail is written in order,
//! so the file always holds a prefix of the segment's entries.

use crate::disk::DiskFile;
use bytes::Bytes;
use parking_lot::Mutex;
use raftline_proto::entry::EntryHeader;
use std::collections::VecDeque;
use std::io::{self, IoSlice};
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

    /// Returns the total size of the entries in all tails.
    #[must_use]
    pub fn held(&self) -> u64 {
        self.held.load(Ordering::Relaxed)
    }

    /// Takes `bytes` from the budget, and returns false if they are not available. Small appends stay for seconds, so
    /// they may use only half. The rest remains available for large appends, which stay for one fsync.
    pub(crate) fn take(&self, bytes: u64, is_small: bool) -> bool {
        let limit = if is_small {
            self.bytes_max / 2
        } else {
            self.bytes_max
        };
        let add = |total| Some(total + bytes).filter(|total| *total <= limit);
        self.held
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, add)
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
    /// Invariant: contiguous, and charged to the budget.
    chunks: VecDeque<Chunk>,
    direct_bytes_min: u64,
}

impl<F> Unwritten<F> {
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
            direct_bytes_min: u64::MAX,
        };

        Self {
            sequence,
            budget,
            unwritten: Mutex::new(unwritten),
            last_block: Mutex::new(None),
        }
    }

    /// Appends chunks whose size the caller has taken from the budget. `direct_bytes_min` is the size from which the
    /// tail may now be written with direct I/O.
    pub(crate) fn push(
        &self,
        file: &Arc<F>,
        chunks: impl Iterator<Item = Chunk>,
        direct_bytes_min: u64,
    ) {
        let mut unwritten = self.unwritten.lock();
        let is_same_file = unwritten
            .file
            .as_ref()
            .is_some_and(|current| Arc::ptr_eq(current, file));
        if !is_same_file {
            unwritten.file = Some(Arc::clone(file));
        }

        unwritten.direct_bytes_min = direct_bytes_min;
        for chunk in chunks {
            assert!(
                unwritten
                    .chunks
                    .back()
                    .is_none_or(|last| last.end() == chunk.at),
                "a tail has no holes"
            );
            unwritten.chunks.push_back(chunk);
        }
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
        let unwritten = self.unwritten.lock();
        let Some(file) = unwritten.file.clone() else {
            return Ok(());
        };
        let Some(first) = unwritten.chunks.front() else {
            return Ok(());
        };

        let at = first.at;
        let bytes = unwritten.bytes();
        let is_direct = may_block && bytes >= unwritten.direct_bytes_min;
        let chunks: Vec<Bytes> = unwritten
            .chunks
            .iter()
            .map(|chunk| chunk.bytes.clone())
            .collect();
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
        self.budget.release(bytes);
        Ok(())
    }
}

impl<F> Drop for LogTail<F> {
    fn drop(&mut self) {
        self.budget.release(self.unwritten.get_mut().bytes());
    }
}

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

fn slices<'a>(chunks: impl IntoIterator<Item = &'a Bytes>) -> Vec<IoSlice<'a>> {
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
