//! A deterministic in-memory disk for tests and the simulator. It tracks two states separately: the live state that a
//! process sees, and the durable state that survives a power cut.
//!
//! It models the worst legal behaviour. Any subset of unsynced 512-byte sectors may survive a crash, each in any of its
//! intermediate versions. Unsynced names survive in any combination. A failed fsync discards its dirty data and lets
//! the next one succeed.

mod file;
mod tree;

use crate::bytes_in_memory::BytesInMemory;
use crate::disk::{DirHold, Disk, DiskFile, OUT_OF_DESCRIPTORS};
use bytes::Bytes;
use file::FileBytes;
pub use file::LiveCorruption;
use parking_lot::Mutex;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use tree::{Node, Survival, Tree};

/// A simulated disk. Clones share it.
#[derive(Clone)]
pub struct SimDisk {
    tree: Arc<Mutex<Tree>>,
    shared: Arc<Mutex<Shared>>,
    held: BytesInMemory,
}

/// Counts of the operations on a simulated disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SimCounters {
    /// Calls to fsync a file.
    pub file_syncs: u64,
    /// Calls to fsync a directory.
    pub dir_syncs: u64,
    /// Successful write calls.
    pub writes: u64,
    /// The number of `writes` that used direct I/O.
    pub direct_writes: u64,
    /// Bytes written, excluding zero-filling.
    pub bytes_written: u64,
    /// Files opened or created.
    pub opens: u64,
    /// Creations, renames and removals of files and directories.
    pub names: u64,
    /// Calls to allocate space.
    pub allocations: u64,
    /// Calls that failed for lack of descriptors.
    pub shortages: u64,
}

#[derive(Default)]
struct Shared {
    capacity: Option<u64>,
    used: u64,
    counters: SimCounters,
    syncs_to_fail: u32,
    /// The number of bytes that the next write stores before it fails.
    next_write_keeps: Option<u64>,
    /// How many files and directories may be open at once.
    descriptors_max: Option<usize>,
    /// The number of open files.
    open: usize,
    /// Directories whose descriptors are held.
    holds: Vec<(PathBuf, Weak<()>)>,
}

impl Shared {
    fn descriptors(&self) -> usize {
        self.open
            + self
                .holds
                .iter()
                .filter(|(_, hold)| hold.strong_count() > 0)
                .count()
    }
}

impl Default for SimDisk {
    fn default() -> Self {
        Self::new()
    }
}

impl SimDisk {
    /// Creates an empty disk of unlimited capacity.
    #[must_use]
    pub fn new() -> Self {
        Self::with(Tree::default(), None)
    }

    fn with(tree: Tree, capacity: Option<u64>) -> Self {
        let shared = Shared {
            capacity,
            used: tree.bytes(),
            ..Shared::default()
        };
        Self {
            tree: Arc::new(Mutex::new(tree)),
            shared: Arc::new(Mutex::new(shared)),
            held: BytesInMemory::default(),
        }
    }

    /// Returns the disk after a power cut: all fsynced data, and a part of the rest chosen by `seed`. Old handles do
    /// not affect the new disk.
    #[must_use]
    pub fn crash(&self, seed: u64) -> Self {
        self.rebuilt(&mut Survival::Random(Rng::new(seed)))
    }

    /// Returns the disk after the process is killed: nothing is lost, and nothing becomes durable. Old handles do not
    /// affect the new disk.
    #[must_use]
    pub fn kill(&self) -> Self {
        self.rebuilt(&mut Survival::Live)
    }

    /// Returns the disk after a power cut that only fsynced data survives.
    #[must_use]
    pub fn durable(&self) -> Self {
        self.rebuilt(&mut Survival::Durable)
    }

    fn rebuilt(&self, survival: &mut Survival) -> Self {
        let tree = self.tree.lock().rebuilt(survival);
        let disk = Self::with(tree, self.shared.lock().capacity);
        disk.shared.lock().counters = self.counters();
        disk
    }

    /// Limits the total size of all files, beyond which the disk is full.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.shared.lock().capacity = bytes;
    }

    /// Returns the number of files.
    #[must_use]
    pub fn files(&self) -> usize {
        self.tree.lock().files()
    }

    /// Returns the total size of all files.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        self.shared.lock().used
    }

    /// Makes the next file fsync fail. As in a real kernel, its dirty data is discarded, and a later fsync succeeds
    /// without it.
    pub fn fail_next_sync(&self) {
        self.shared.lock().syncs_to_fail += 1;
    }

    /// Cancels all scheduled fsync failures.
    pub fn fail_no_sync(&self) {
        self.shared.lock().syncs_to_fail = 0;
    }

    /// Makes the next write fail after `bytes_kept` bytes, or at its end if it is shorter.
    pub fn fail_next_write(&self, bytes_kept: u64) {
        self.shared.lock().next_write_keeps = Some(bytes_kept);
    }

    /// Limits the number of open files and directories. At the limit, open, create and list fail, but existing handles
    /// keep working. The limit does not survive a crash or kill.
    pub fn set_descriptors_max(&self, count: Option<usize>) {
        self.shared.lock().descriptors_max = count;
    }

    /// Returns the number of open files and directories.
    #[must_use]
    pub fn descriptors(&self) -> usize {
        self.shared.lock().descriptors()
    }

    fn take_descriptor(&self, path: &Path) -> io::Result<()> {
        let mut shared = self.shared.lock();
        let is_at_limit = shared
            .descriptors_max
            .is_some_and(|limit| shared.descriptors() >= limit);
        if is_at_limit {
            shared.counters.shortages += 1;
            let error = format!("{}: too many open files", path.display());
            return Err(io::Error::new(OUT_OF_DESCRIPTORS, error));
        }
        Ok(())
    }

    fn count_name(&self) {
        self.shared.lock().counters.names += 1;
    }

    /// Returns the operation counts, accumulated across crashes.
    #[must_use]
    pub fn counters(&self) -> SimCounters {
        self.shared.lock().counters
    }

    /// Corrupts a file by overwriting both its live and its durable bytes.
    ///
    /// # Errors
    /// Fails if the file is missing or too short.
    pub fn damage(&self, path: &Path, at: u64, bytes: &[u8]) -> io::Result<()> {
        self.tree.lock().file(path)?.lock().damage(at, bytes)
    }

    /// Corrupts the bytes that reads of a file see, but not the durable bytes, so that a power cut undoes the
    /// corruption. Sectors that are not fsynced yet are never corrupted. Returns whether the corruption was applied.
    ///
    /// # Errors
    /// Fails if the file is missing.
    pub fn corrupt_live(&self, path: &Path, corruption: LiveCorruption) -> io::Result<bool> {
        Ok(self.tree.lock().file(path)?.lock().corrupt_live(corruption))
    }

    /// Returns a file's whole live content.
    ///
    /// # Errors
    /// Fails if the file is missing.
    pub fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        Ok(self.tree.lock().file(path)?.lock().live().to_vec())
    }

    fn handle(&self, path: &Path, bytes: Arc<Mutex<FileBytes>>) -> Arc<SimFile> {
        {
            let mut shared = self.shared.lock();
            shared.counters.opens += 1;
            shared.open += 1;
        }

        let failures_at_open = bytes.lock().failures;
        Arc::new(SimFile {
            path: path.to_path_buf(),
            bytes,
            shared: Arc::clone(&self.shared),
            held: self.held.clone(),
            failures_at_open,
        })
    }

    fn release_space(&self, removed_node: Option<Node>) {
        let bytes = removed_node.map_or(0, |node| node.bytes());
        let mut shared = self.shared.lock();
        shared.used = shared.used.saturating_sub(bytes);
    }
}

impl Disk for SimDisk {
    type File = SimFile;

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.count_name();
        self.tree.lock().create_dir_all(dir)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.take_descriptor(dir)?;
        self.tree.lock().list(dir)
    }

    fn create(&self, path: &Path) -> io::Result<Arc<SimFile>> {
        self.take_descriptor(path)?;
        self.count_name();
        let bytes = self.tree.lock().create(path)?;
        Ok(self.handle(path, bytes))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<SimFile>> {
        self.take_descriptor(path)?;
        let bytes = self.tree.lock().file(path)?;
        Ok(self.handle(path, bytes))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.count_name();
        let replaced = self.tree.lock().rename(from, to)?;
        self.release_space(replaced);
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.count_name();
        let node = self.tree.lock().remove_file(path)?;
        self.release_space(Some(node));
        Ok(())
    }

    fn remove_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.count_name();
        let node = self.tree.lock().remove_dir(dir)?;
        self.release_space(Some(node));
        Ok(())
    }

    fn hold_dir(&self, dir: &Path) -> io::Result<DirHold> {
        self.take_descriptor(dir)?;
        self.tree.lock().list(dir)?;
        self.shared
            .lock()
            .holds
            .retain(|(_, hold)| hold.strong_count() > 0);

        let hold = Arc::new(());
        self.shared
            .lock()
            .holds
            .push((dir.to_path_buf(), Arc::downgrade(&hold)));
        Ok(hold)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let is_held = |(path, hold): &(PathBuf, Weak<()>)| path == dir && hold.strong_count() > 0;
        if !self.shared.lock().holds.iter().any(is_held) {
            self.take_descriptor(dir)?;
        }
        self.shared.lock().counters.dir_syncs += 1;
        self.tree.lock().sync_dir(dir)
    }

    fn free_bytes(&self, _dir: &Path) -> io::Result<u64> {
        let shared = self.shared.lock();
        Ok(shared.capacity.map_or(u64::MAX / 2, |capacity| {
            capacity.saturating_sub(shared.used)
        }))
    }

    fn bytes_held(&self) -> u64 {
        self.held.bytes()
    }
}

/// An open file of a [`SimDisk`].
pub struct SimFile {
    path: PathBuf,
    bytes: Arc<Mutex<FileBytes>>,
    shared: Arc<Mutex<Shared>>,
    held: BytesInMemory,
    /// The file's failed fsyncs when it was opened. As on Linux, a later failure is reported to every open file.
    failures_at_open: u64,
}

impl Drop for SimFile {
    fn drop(&mut self) {
        self.shared.lock().open -= 1;
    }
}

impl SimFile {
    /// Accounts for the disk space of a file that grows to `up_to`, or fails if the disk is full.
    fn charge_space(&self, bytes: &FileBytes, up_to: u64) -> io::Result<()> {
        let extra_bytes = up_to.saturating_sub(bytes.len());
        let mut shared = self.shared.lock();
        if extra_bytes > 0
            && shared
                .capacity
                .is_some_and(|capacity| shared.used + extra_bytes > capacity)
        {
            return Err(self.error(io::ErrorKind::StorageFull, "no space left"));
        }

        shared.used += extra_bytes;
        Ok(())
    }

    fn error(&self, kind: io::ErrorKind, text: &str) -> io::Error {
        io::Error::new(kind, format!("{}: {text}", self.path.display()))
    }
}

impl DiskFile for SimFile {
    const BLOCK_BYTES: u64 = 512;

    fn len(&self) -> io::Result<u64> {
        Ok(self.bytes.lock().len())
    }

    fn write_at(&self, parts: &[IoSlice<'_>], at: u64) -> io::Result<()> {
        let total: u64 = parts.iter().map(|part| part.len() as u64).sum();
        let mut bytes_left = self.shared.lock().next_write_keeps.take();
        let mut bytes = self.bytes.lock();
        self.charge_space(&bytes, at + total)?;

        let mut at = at;
        for part in parts {
            let count = bytes_left.map_or(part.len(), |bytes_left| {
                part.len()
                    .min(usize::try_from(bytes_left).unwrap_or(usize::MAX))
            });
            bytes.write(at, &part[..count]);
            at += count as u64;
            bytes_left = bytes_left.map(|bytes_left| bytes_left - count as u64);
            if count < part.len() {
                break;
            }
        }

        if bytes_left.is_some() {
            return Err(self.error(io::ErrorKind::Other, "the write failed half-way"));
        }

        let mut shared = self.shared.lock();
        shared.counters.writes += 1;
        shared.counters.bytes_written += total;
        Ok(())
    }

    fn write_direct(&self, parts: &[IoSlice<'_>], at: u64, new_from: u64) -> io::Result<bool> {
        assert!(
            at.is_multiple_of(Self::BLOCK_BYTES),
            "a direct write starts at a block"
        );
        assert!(
            (at..at + Self::BLOCK_BYTES).contains(&new_from),
            "a direct write repeats less than a block"
        );

        let mut blocks: Vec<u8> = parts.iter().flat_map(|part| part.iter().copied()).collect();
        let block_bytes = usize::try_from(Self::BLOCK_BYTES).map_err(io::Error::other)?;
        blocks.resize(blocks.len().next_multiple_of(block_bytes), 0);
        self.write_at(&[IoSlice::new(&blocks)], at)?;
        self.shared.lock().counters.direct_writes += 1;
        Ok(true)
    }

    fn read_at(&self, into: &mut [u8], at: u64) -> io::Result<()> {
        let bytes = self.bytes.lock();
        let up_to = at + into.len() as u64;
        let content = bytes
            .range(at, up_to)
            .ok_or_else(|| self.error(io::ErrorKind::UnexpectedEof, "too short"))?;
        into.copy_from_slice(content);
        Ok(())
    }

    fn allocate(&self, from: u64, up_to: u64) -> io::Result<()> {
        self.shared.lock().counters.allocations += 1;
        let mut bytes = self.bytes.lock();
        self.charge_space(&bytes, up_to)?;
        bytes.zero(from, up_to);
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        // Take the locks in the same order as writes do.
        let mut bytes = self.bytes.lock();
        let mut shared = self.shared.lock();
        shared.counters.file_syncs += 1;

        if bytes.failures > self.failures_at_open {
            return Err(self.error(io::ErrorKind::Other, "an earlier sync of this file failed"));
        }

        if shared.syncs_to_fail > 0 {
            shared.syncs_to_fail -= 1;
            bytes.forget_unsynced();
            return Err(self.error(io::ErrorKind::Other, "the sync failed"));
        }

        bytes.sync();
        Ok(())
    }

    /// Reads like a cached file, except that a fixed quarter of all ranges count as uncached and return `None`.
    fn read_in_memory(&self, from: u64, up_to: u64) -> io::Result<Option<Bytes>> {
        let is_cold = Rng::new(from.rotate_left(32) ^ up_to)
            .next()
            .is_multiple_of(4);
        (!is_cold).then(|| self.read(from, up_to)).transpose()
    }

    fn read(&self, from: u64, up_to: u64) -> io::Result<Bytes> {
        let bytes = self.bytes.lock();
        let content = bytes
            .range(from, up_to)
            .ok_or_else(|| self.error(io::ErrorKind::UnexpectedEof, "too short"))?;
        Ok(self.held.hold(content.to_vec()))
    }
}

/// The SplitMix64 generator. It must never change, so that a seed gives the same crash in every version.
pub(crate) struct Rng(u64);

impl Rng {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Returns a number below `bound`, which must not be zero.
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }

    pub(crate) fn coin(&mut self) -> bool {
        self.next() & 1 == 1
    }
}

#[cfg(test)]
mod tests;
