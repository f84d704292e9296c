//! The file system traits that storage uses, implemented by [`crate::RealDisk`] and [`crate::SimDisk`].
//!
//! A directory operation (create, rename, remove) is durable only after [`Disk::sync_dir`] on the containing directory.
//! Written bytes are durable only after [`DiskFile::sync_data`]. The simulated disk enforces both rules.

use bytes::Bytes;
use raftline_proto::time::Timestamp;
use std::any::Any;
use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

/// Keeps a directory's descriptor open: see [`Disk::hold_dir`].
pub type DirHold = Arc<dyn Any + Send + Sync>;

/// The error kind used when no file descriptor is left.
pub(crate) const OUT_OF_DESCRIPTORS: io::ErrorKind = io::ErrorKind::ResourceBusy;

/// Returns whether an open failed for lack of file descriptors. This is neither a failed fsync nor corruption, and may
/// be retried.
#[must_use]
pub fn is_out_of_descriptors(error: &io::Error) -> bool {
    error.kind() == OUT_OF_DESCRIPTORS
}

/// Returns whether the device failed to read or write (`EIO`).
#[must_use]
pub fn is_bad_sector(error: &io::Error) -> bool {
    error.raw_os_error() == Some(libc::EIO)
        || error.get_ref().is_some_and(|inner| inner.is::<BadSector>())
}

/// An error that stands for `EIO`. It is needed because adding a message to an I/O error drops its OS code, and `EIO`
/// has no `ErrorKind` of its own.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct BadSector(pub(crate) String);

/// A file system, or a part of one.
pub trait Disk: Clone + Send + Sync + 'static {
    /// The type of an open file.
    type File: DiskFile;

    /// Creates a directory and any missing parents.
    ///
    /// # Errors
    /// Any file system error.
    fn create_dir_all(&self, dir: &Path) -> io::Result<()>;

    /// Returns the sorted names in a directory.
    ///
    /// # Errors
    /// `NotFound` if there is no such directory.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;

    /// Creates an empty file, open for reading and writing.
    ///
    /// # Errors
    /// `AlreadyExists` if the name is taken.
    fn create(&self, path: &Path) -> io::Result<Arc<Self::File>>;

    /// Opens a file for reading and writing.
    ///
    /// # Errors
    /// `NotFound` if there is none.
    fn open(&self, path: &Path) -> io::Result<Arc<Self::File>>;

    /// Renames a file, replacing any existing file at `to`.
    ///
    /// # Errors
    /// Any file system error.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Unlinks a file. Open handles stay valid.
    ///
    /// # Errors
    /// Any file system error.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Removes a directory with everything in it.
    ///
    /// # Errors
    /// `NotFound` if there is none.
    fn remove_dir_all(&self, dir: &Path) -> io::Result<()>;

    /// Opens a directory descriptor that [`Disk::sync_dir`] uses for as long as the result is kept. Call it before
    /// creating, renaming or removing a file. Otherwise the fsync could fail for lack of a descriptor, and a failed
    /// fsync stops the process.
    ///
    /// # Errors
    /// [`is_out_of_descriptors`] if the process has no descriptor left. Nothing has changed, so retry later.
    fn hold_dir(&self, dir: &Path) -> io::Result<DirHold> {
        let _ = dir;
        Ok(Arc::new(()))
    }

    /// Makes the directory's current names durable.
    ///
    /// # Errors
    /// After an error, the names may or may not be durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;

    /// Returns the free space of the file system that holds `dir`.
    ///
    /// # Errors
    /// Any file system error.
    fn free_bytes(&self, dir: &Path) -> io::Result<u64>;

    /// Makes all files and names on the file system durable in one call. Returns `None` if that is unsupported, or
    /// would also flush other programs' writes.
    fn sync_filesystem(&self) -> Option<io::Result<()>> {
        None
    }

    /// Returns whether [`Disk::sync_filesystem`] is available.
    fn can_sync_filesystem(&self) -> bool {
        false
    }

    /// Reads the clock that sets the files' modification times. A disk without such times stays at 0.
    fn now(&self) -> Timestamp {
        Timestamp(0)
    }

    /// Returns how many bytes from [`DiskFile::read`] are still in memory, for example while they wait for slow
    /// clients.
    fn bytes_held(&self) -> u64 {
        0
    }
}

/// An open file. Methods take `&self`: an fsync may run concurrently with writes, and covers those that finished before
/// it.
pub trait DiskFile: Send + Sync + 'static {
    /// The unit of [`DiskFile::write_direct`]. It divides 4 KiB, the unit in which segment files are preallocated.
    const BLOCK_BYTES: u64 = 4096;

    /// Returns the file's size in bytes.
    ///
    /// # Errors
    /// Any file system error.
    fn len(&self) -> io::Result<u64>;

    /// Returns whether the file's size is zero.
    ///
    /// # Errors
    /// As [`DiskFile::len`].
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Returns true if the file system knows that the file holds only zeros, because its space was reserved and never
    /// written. False says nothing about the contents.
    fn is_unwritten(&self) -> bool {
        false
    }

    /// Writes all parts contiguously, starting at byte `at`.
    ///
    /// # Errors
    /// After an error, any subset of the bytes may be in the file.
    fn write_at(&self, parts: &[IoSlice<'_>], at: u64) -> io::Result<()>;

    /// Writes whole blocks past the page cache: `parts` at `at`, which starts a block, and then zeros up to the end of
    /// the last block. The bytes below `new_from` must equal those in the file. The write is not durable before an fsync.
    ///
    /// Returns false if direct I/O is not possible now. The caller must then use [`DiskFile::write_at`].
    ///
    /// # Errors
    /// As [`DiskFile::write_at`].
    fn write_direct(&self, _parts: &[IoSlice<'_>], _at: u64, _new_from: u64) -> io::Result<bool> {
        Ok(false)
    }

    /// Fills `into` with the bytes starting at `at`.
    ///
    /// # Errors
    /// `UnexpectedEof` if the file is too short.
    fn read_at(&self, into: &mut [u8], at: u64) -> io::Result<()>;

    /// Allocates `[from, up_to)` and fills it with zeros, extending the file if necessary.
    ///
    /// # Errors
    /// `StorageFull` if the disk is full. Part of the range may be allocated.
    fn allocate(&self, from: u64, up_to: u64) -> io::Result<()>;

    /// Reserves `[from, up_to)`, which reads as zeros, extending the file if necessary. Faster than
    /// [`DiskFile::allocate`], but the fsync after the first write is slower. Suits large writes, whose bytes would
    /// otherwise be written twice.
    ///
    /// # Errors
    /// As [`DiskFile::allocate`].
    fn reserve(&self, from: u64, up_to: u64) -> io::Result<()> {
        self.allocate(from, up_to)
    }

    /// Hints that an fsync will follow, so that write-back can start for many files in parallel. Makes nothing durable.
    /// A write-back error is reported by that fsync.
    fn start_write_back(&self) {}

    /// Hints that the bytes below `up_to` will not be read soon, so their clean pages may leave the page cache.
    fn evict_from_cache(&self, _up_to: u64) {}

    /// Makes all writes so far and the file's size durable. After one failure, every later call fails too: the kernel
    /// drops pages that it could not write, so a later success would mean nothing.
    ///
    /// # Errors
    /// Writes since the last success may be lost. Never retry: stop the process.
    fn sync_data(&self) -> io::Result<()>;

    /// Returns a number that distinguishes this file from its copies and from later files with the same name, or 0 if
    /// unavailable.
    ///
    /// # Errors
    /// Any file system error.
    fn birth(&self) -> io::Result<u64> {
        Ok(0)
    }

    /// Returns the time of the last write, by the clock of [`Disk::now`].
    ///
    /// # Errors
    /// Any file system error.
    fn modified(&self) -> io::Result<Timestamp> {
        Ok(Timestamp(0))
    }

    /// Sets the modification time, and includes it in the next fsync. On failure, the time of the last write stays.
    fn set_modified(&self, _time: Timestamp) {}

    /// Returns the bytes `[from, up_to)`. The result may share memory with the file, so the range must never be written
    /// again, unless it starts in the file's header. Use [`DiskFile::read_at`] for bytes that may still change.
    ///
    /// # Errors
    /// `UnexpectedEof` if the file ends before `up_to`.
    fn read(&self, from: u64, up_to: u64) -> io::Result<Bytes>;

    /// Returns the bytes `[from, up_to)`, or `None` if the read might block on the disk.
    ///
    /// # Errors
    /// As [`DiskFile::read`].
    fn read_in_memory(&self, from: u64, up_to: u64) -> io::Result<Option<Bytes>> {
        self.read(from, up_to).map(Some)
    }
}
