//! Implements the disk traits on the operating system's file system.

use crate::bytes_in_memory::BytesInMemory;
use crate::direct::{self, DirectWrite};
use crate::disk::{BadSector, DirHold, Disk, DiskFile, OUT_OF_DESCRIPTORS, is_bad_sector};
use crate::map::Map;
use crate::mounts;
use crate::segment::SEGMENT_HEADER_BYTES;
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use raftline_collections::Order;
use raftline_proto::time::Timestamp;
use rustix::buffer::spare_capacity;
use smallvec::SmallVec;
use std::cell::Cell;
use std::collections::HashMap;
use std::fs::{File, OpenOptions};
use std::io::{self, IoSlice};
use std::num::NonZeroU64;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The real file system.
#[derive(Clone, Debug)]
pub struct RealDisk {
    /// The open data directory, if it has a dedicated file system. It stays open for the life of the process, because
    /// `syncfs` reports a past error only to descriptors that were open at the time.
    own_filesystem: Option<Arc<File>>,
    /// Whether a `syncfs` has failed. Locked during each call, because the kernel reports an error once and a
    /// concurrent call would appear to succeed.
    syncfs_failed: Arc<Mutex<bool>>,
    /// True if the file system is dedicated but this kernel's `syncfs` is unreliable.
    kernel_is_too_old: bool,
    uses_direct_io: bool,
    held: BytesInMemory,
    /// The directories whose descriptors are currently held.
    dirs: Arc<Mutex<HashMap<PathBuf, Weak<OpenDir>>>>,
}

/// A directory's descriptor, which several threads may fsync at once.
#[derive(Debug)]
struct OpenDir {
    file: File,
    /// Set permanently by the first failed fsync. Every running fsync holds a read lock.
    has_failed: RwLock<AtomicBool>,
}

impl OpenDir {
    fn open(dir: &Path) -> io::Result<Arc<Self>> {
        Ok(Arc::new(Self {
            file: File::open(dir)?,
            has_failed: RwLock::default(),
        }))
    }

    fn sync(&self) -> io::Result<()> {
        let has_failed = self.has_failed.read();
        self.file
            .sync_all()
            .inspect_err(|_| has_failed.store(true, Ordering::Relaxed))?;
        drop(has_failed);

        // The kernel reports an error to only one of the concurrent fsyncs, so wait for their results.
        if *self.has_failed.write().get_mut() {
            return Err(io::Error::other("an earlier sync of this directory failed"));
        }
        Ok(())
    }
}

impl RealDisk {
    /// Opens the disk that holds `data_dir`, which must exist.
    ///
    /// # Errors
    /// Fails if the directory cannot be opened.
    pub fn new(data_dir: &Path) -> io::Result<Self> {
        let directory = File::open(data_dir).map_err(|error| named(data_dir, &error))?;
        // On older kernels `syncfs` does not report past errors, so its success proves nothing.
        let is_dedicated = mounts::is_dedicated(data_dir);
        let reports_errors = syncfs_reports_errors();
        let own_filesystem = (is_dedicated && reports_errors).then(|| Arc::new(directory));

        Ok(Self {
            own_filesystem,
            syncfs_failed: Arc::default(),
            kernel_is_too_old: is_dedicated && !reports_errors,
            uses_direct_io: true,
            held: BytesInMemory::default(),
            dirs: Arc::default(),
        })
    }

    /// Returns a disk whose files write only through the page cache.
    #[must_use]
    pub fn without_direct_io(self) -> Self {
        Self {
            uses_direct_io: false,
            ..self
        }
    }

    /// Returns whether an old kernel keeps the broker from fsyncing many files with one `syncfs`, although the data
    /// directory has its own file system. Before Linux 5.8, `syncfs` does not report earlier write errors, so each file
    /// is fsynced separately.
    #[must_use]
    pub fn kernel_is_too_old(&self) -> bool {
        self.kernel_is_too_old
    }

    fn open_with(&self, path: &Path, options: &OpenOptions) -> io::Result<Arc<RealFile>> {
        let file = options.open(path).map_err(|error| named(path, &error))?;
        Ok(Arc::new(RealFile {
            file,
            path: path.to_path_buf(),
            map: Mutex::new(None),
            sliced_from: AtomicU64::new(u64::MAX),
            sliced_up_to: AtomicU64::new(0),
            held: self.held.clone(),
            sync_failed: AtomicBool::new(false),
            has_unsynced_time: AtomicBool::new(false),
            lacks_direct_io: AtomicBool::new(!self.uses_direct_io),
            syncing: Mutex::new(()),
        }))
    }
}

impl Disk for RealDisk {
    type File = RealFile;

    #[expect(clippy::disallowed_methods, reason = "the file system uses this clock")]
    fn now(&self) -> Timestamp {
        timestamp_of(SystemTime::now())
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        std::fs::create_dir_all(dir).map_err(|error| named(dir, &error))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in std::fs::read_dir(dir).map_err(|error| named(dir, &error))? {
            // A name that is not UTF-8 is not one of ours.
            let file_name = entry.map_err(|error| named(dir, &error))?.file_name();
            if let Ok(name) = file_name.into_string() {
                names.push(name);
            }
        }

        names.order();
        Ok(names)
    }

    fn create(&self, path: &Path) -> io::Result<Arc<RealFile>> {
        self.open_with(
            path,
            OpenOptions::new().read(true).write(true).create_new(true),
        )
    }

    fn open(&self, path: &Path) -> io::Result<Arc<RealFile>> {
        self.open_with(path, OpenOptions::new().read(true).write(true))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        std::fs::rename(from, to).map_err(|error| named(from, &error))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        std::fs::remove_file(path).map_err(|error| named(path, &error))
    }

    fn remove_dir_all(&self, dir: &Path) -> io::Result<()> {
        std::fs::remove_dir_all(dir).map_err(|error| named(dir, &error))
    }

    fn hold_dir(&self, dir: &Path) -> io::Result<DirHold> {
        let mut dirs = self.dirs.lock();
        if let Some(directory) = dirs.get(dir).and_then(Weak::upgrade) {
            return Ok(directory);
        }
        let directory = OpenDir::open(dir).map_err(|error| named(dir, &error))?;
        dirs.retain(|_, handle| handle.strong_count() > 0);
        dirs.insert(dir.to_path_buf(), Arc::downgrade(&directory));
        Ok(directory)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let open_dir = self.dirs.lock().get(dir).and_then(Weak::upgrade);
        let directory = open_dir.map_or_else(|| OpenDir::open(dir), Ok);
        directory
            .and_then(|directory| directory.sync())
            .map_err(|error| named(dir, &error))
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        let stats = rustix::fs::statvfs(dir).map_err(|error| named(dir, &error.into()))?;
        Ok(stats.f_bavail.saturating_mul(stats.f_frsize))
    }

    fn sync_filesystem(&self) -> Option<io::Result<()>> {
        let directory = self.own_filesystem.as_ref()?;
        let mut failed = self.syncfs_failed.lock();
        if *failed {
            return Some(Err(io::Error::other(
                "an earlier sync of the file system failed",
            )));
        }

        // Without a journal, ext4 writes inodes and extents after the flush in `syncfs`. The directory fsync flushes
        // again.
        let result =
            raftline_platform::sync_filesystem(directory).and_then(|()| directory.sync_all());
        if result.is_err() {
            *failed = true;
        }
        Some(result)
    }

    fn can_sync_filesystem(&self) -> bool {
        self.own_filesystem.is_some()
    }

    fn bytes_held(&self) -> u64 {
        self.held.bytes()
    }
}

/// An open file of a [`RealDisk`].
///
/// Cached data is read through a memory map, without a copy. Other data is read with `pread`, so that a bad sector or a
/// shortened file gives an error instead of zeros.
pub struct RealFile {
    file: File,
    path: PathBuf,
    /// A map of the file at its last known length. Recreated when a read extends beyond it.
    map: Mutex<Option<Arc<Map>>>,
    /// The start of the byte range that readers have ever received as slices of the memory map. That range must never
    /// be written again.
    sliced_from: AtomicU64,
    sliced_up_to: AtomicU64,
    held: BytesInMemory,
    /// Set permanently by the first failed fsync.
    sync_failed: AtomicBool,
    /// Set while the next fsync must include the modification time.
    has_unsynced_time: AtomicBool,
    /// Set if direct I/O is turned off, or once the file system has refused a direct write.
    lacks_direct_io: AtomicBool,
    /// Serialises fsyncs, because the kernel reports an error once and a concurrent fsync would appear to succeed.
    syncing: Mutex<()>,
}

impl RealFile {
    /// Panics if the range overlaps bytes handed out from the map. The soundness of `map.rs` depends on this check.
    fn assert_not_sliced(&self, from: u64, up_to: u64) {
        let sliced_from = self.sliced_from.load(Ordering::Acquire);
        let sliced_up_to = self.sliced_up_to.load(Ordering::Acquire);
        assert!(
            up_to <= sliced_from || from >= sliced_up_to,
            "{}: a write to {from}..{up_to} would change bytes handed out from {sliced_from}..{sliced_up_to}",
            self.path.display()
        );
    }

    /// Returns the bytes from the map, if they are all resident and do not include the file's header.
    fn mapped(&self, from: u64, up_to: u64) -> io::Result<Option<Bytes>> {
        // A header is the only part of a segment that is rewritten, so its readers always get a copy.
        if from < SEGMENT_HEADER_BYTES {
            return Ok(None);
        }

        let mut map = self.map.lock();
        if map.as_ref().is_none_or(|map| map.len() < up_to) {
            let len = self.len()?;
            if len < up_to {
                // The file was shortened. The fallback read reports that.
                return Ok(None);
            }
            *map = Some(Map::new(&self.file, len).map_err(|error| self.named(&error))?);
        }

        let Some(map) = map.as_ref() else {
            return Ok(None);
        };
        let Ok(first) = usize::try_from(from) else {
            return Ok(None);
        };
        let Ok(end) = usize::try_from(up_to) else {
            return Ok(None);
        };

        let bytes = map.resident(first, end);
        if bytes.is_some() {
            self.sliced_from.fetch_min(from, Ordering::AcqRel);
            self.sliced_up_to.fetch_max(up_to, Ordering::AcqRel);
        }
        Ok(bytes)
    }

    fn named(&self, error: &io::Error) -> io::Error {
        named(&self.path, error)
    }

    /// Reserves a never-written range as unwritten extents, which read as zeros.
    fn fallocate(&self, from: u64, up_to: u64) -> io::Result<Reservation> {
        if from >= up_to {
            return Ok(Reservation::Taken);
        }
        self.assert_not_sliced(from, up_to);
        match raftline_platform::reserve(&self.file, from, up_to - from) {
            Ok(()) => Ok(Reservation::Taken),
            Err(rustix::io::Errno::OPNOTSUPP) => Ok(Reservation::NotSupported),
            Err(error) => Err(self.named(&error.into())),
        }
    }

    fn fill_zeros(&self, from: u64, up_to: u64) -> io::Result<()> {
        let mut at = from;
        while at < up_to {
            let step = (up_to - at).min(ZEROS.len() as u64);
            let zeros = usize::try_from(step).map_or(&ZEROS[..], |step| &ZEROS[..step]);
            self.file
                .write_all_at(zeros, at)
                .map_err(|error| self.named(&error))?;
            at += step;
        }
        Ok(())
    }

    fn write_some(&self, parts: &[IoSlice<'_>], mut at: u64) -> io::Result<()> {
        let mut rest = SmallVec::<IoSlice<'_>, 8>::from(parts);
        let mut rest: &mut [IoSlice<'_>] = &mut rest;

        // Drop leading empty parts, so that an empty write is not mistaken for a failure.
        IoSlice::advance_slices(&mut rest, 0);
        while !rest.is_empty() {
            match rustix::io::pwritev(&self.file, rest, at) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => {
                    at += written as u64;
                    IoSlice::advance_slices(&mut rest, written);
                }
                Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }

        Ok(())
    }
}

fn timestamp_of(time: SystemTime) -> Timestamp {
    let since_epoch = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(since_epoch.as_millis().try_into().unwrap_or(i64::MAX))
}

impl DiskFile for RealFile {
    const BLOCK_BYTES: u64 = direct::BLOCK_BYTES as u64;

    fn len(&self) -> io::Result<u64> {
        Ok(self
            .file
            .metadata()
            .map_err(|error| self.named(&error))?
            .len())
    }

    fn is_unwritten(&self) -> bool {
        // Reads and writes name their position, so the seek disturbs none.
        rustix::fs::seek(&self.file, rustix::fs::SeekFrom::Data(0)) == Err(rustix::io::Errno::NXIO)
    }

    fn modified(&self) -> io::Result<Timestamp> {
        let metadata = self.file.metadata().map_err(|error| self.named(&error))?;
        metadata.modified().map(timestamp_of)
    }

    fn set_modified(&self, time: Timestamp) {
        let since_epoch = Duration::from_millis(time.0.try_into().unwrap_or(0));
        drop(self.file.set_modified(UNIX_EPOCH + since_epoch));
        self.has_unsynced_time.store(true, Ordering::Release);
    }

    fn birth(&self) -> io::Result<u64> {
        let metadata = self.file.metadata().map_err(|error| self.named(&error))?;
        let since_epoch = metadata
            .created()
            .ok()
            .and_then(|created| created.duration_since(UNIX_EPOCH).ok());
        // Inode numbers are reused, but not with the same birth time.
        let created = since_epoch.map_or(0, |since_epoch| {
            since_epoch.as_secs() << 30 | u64::from(since_epoch.subsec_nanos())
        });
        Ok(metadata.ino().rotate_left(32) ^ created)
    }

    fn write_at(&self, parts: &[IoSlice<'_>], mut at: u64) -> io::Result<()> {
        self.assert_not_sliced(
            at,
            at + parts.iter().map(|part| part.len() as u64).sum::<u64>(),
        );
        for parts in parts.chunks(PARTS_MAX) {
            self.write_some(parts, at)
                .map_err(|error| self.named(&error))?;
            at += parts.iter().map(|part| part.len() as u64).sum::<u64>();
        }
        Ok(())
    }

    fn write_direct(&self, parts: &[IoSlice<'_>], at: u64, new_from: u64) -> io::Result<bool> {
        if self.lacks_direct_io.load(Ordering::Relaxed) {
            return Ok(false);
        }
        let end = at + parts.iter().map(|part| part.len() as u64).sum::<u64>();
        self.assert_not_sliced(new_from, end.next_multiple_of(Self::BLOCK_BYTES));
        let outcome = direct::write(&self.file, parts, at).map_err(|error| self.named(&error))?;
        self.lacks_direct_io
            .store(outcome == DirectWrite::Unsupported, Ordering::Relaxed);
        Ok(outcome == DirectWrite::Done)
    }

    fn read_at(&self, into: &mut [u8], at: u64) -> io::Result<()> {
        self.file
            .read_exact_at(into, at)
            .map_err(|error| self.named(&error))
    }

    fn allocate(&self, from: u64, up_to: u64) -> io::Result<()> {
        // Reserve first, for few extents and a clear disk-full error. Then write zeros, because the first write to an
        // unwritten extent adds a metadata update to the next fsync.
        self.fallocate(from, up_to)?;
        self.fill_zeros(from, up_to)
    }

    fn reserve(&self, from: u64, up_to: u64) -> io::Result<()> {
        match self.fallocate(from, up_to)? {
            Reservation::Taken => Ok(()),
            Reservation::NotSupported => self.fill_zeros(from, up_to),
        }
    }

    fn start_write_back(&self) {
        // A sandbox may forbid the call, which is harmless.
        let is_write_failure = |error: io::Error| {
            !matches!(
                error.raw_os_error(),
                Some(libc::ENOSYS | libc::EPERM | libc::EINVAL | libc::EOPNOTSUPP)
            )
        };

        let Some(_one_at_a_time) = self.syncing.try_lock() else {
            return;
        };

        if raftline_platform::begin_write_back(&self.file).is_err_and(is_write_failure) {
            self.sync_failed.store(true, Ordering::Release);
        }
    }

    fn evict_from_cache(&self, up_to: u64) {
        // A length of zero would apply the advice to the whole file.
        if let Some(bytes) = NonZeroU64::new(up_to) {
            raftline_platform::evict_from_cache(&self.file, bytes);
        }
    }

    fn sync_data(&self) -> io::Result<()> {
        let _one_at_a_time = self.syncing.lock();
        if self.sync_failed.load(Ordering::Acquire) {
            return Err(self.named(&io::Error::other("an earlier sync of this file failed")));
        }

        let synced = if self.has_unsynced_time.swap(false, Ordering::AcqRel) {
            self.file.sync_all()
        } else {
            self.file.sync_data()
        };

        if let Err(error) = synced {
            self.sync_failed.store(true, Ordering::Release);
            return Err(self.named(&error));
        }
        Ok(())
    }

    fn read_in_memory(&self, from: u64, up_to: u64) -> io::Result<Option<Bytes>> {
        self.mapped(from, up_to)
    }

    fn read(&self, from: u64, up_to: u64) -> io::Result<Bytes> {
        if from >= up_to {
            return Ok(Bytes::new());
        }

        let is_worth_a_map = up_to - from >= MAPPED_BYTES_MIN || self.map.lock().is_some();
        if is_worth_a_map && let Some(bytes) = self.mapped(from, up_to)? {
            return Ok(bytes);
        }

        let count = usize::try_from(up_to.saturating_sub(from)).map_err(io::Error::other)?;
        UNCACHED_BYTES.set(UNCACHED_BYTES.get() + (up_to - from));
        let mut bytes = Vec::new();
        bytes.try_reserve_exact(count).map_err(io::Error::other)?;

        while bytes.len() < count {
            // The buffer's capacity may exceed `count`.
            let at = from + bytes.len() as u64;
            match rustix::io::pread(&self.file, spare_capacity(&mut bytes), at) {
                Ok(0) => {
                    let error = format!(
                        "the file has only {} bytes, but at least {up_to} were written",
                        self.len()?
                    );
                    return Err(self.named(&io::Error::new(io::ErrorKind::UnexpectedEof, error)));
                }
                Ok(_) | Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(self.named(&error.into())),
            }
        }

        if self.held.bytes() >= COPIED_BYTES_MAX
            && let Some(cached) = self.mapped(from, up_to)?
        {
            return Ok(cached);
        }

        bytes.truncate(count);
        Ok(self.held.hold(bytes))
    }
}

thread_local!(static UNCACHED_BYTES: Cell<u64> = const { Cell::new(0) });

/// Returns how many bytes this thread has read with [`DiskFile::read`] that were not entirely in the page cache, since the
/// last call.
#[must_use]
pub fn take_uncached_bytes() -> u64 {
    UNCACHED_BYTES.take()
}

/// The outcome of an `fallocate` call.
enum Reservation {
    Taken,
    /// The file system cannot reserve space without writing.
    NotSupported,
}

/// The limit on the bytes that readers hold in heap copies of file data. Above it, reads return memory-mapped pages,
/// which the kernel can reclaim. That keeps the process from running out of memory, although touching a reclaimed page
/// blocks on the disk.
const COPIED_BYTES_MAX: u64 = 64 << 20;

/// The smallest read for which a file is mapped. Mapping costs several times as much as one small `pread`, and startup
/// reads each idle log only once.
const MAPPED_BYTES_MIN: u64 = 16 << 10;

/// Linux takes at most this many parts in one `pwritev`.
const PARTS_MAX: usize = 1024;

/// The buffer for filling files with zeros. It is small because Linux caches a larger write in a larger group of pages
/// (a folio). That would slow down every later small write and fsync, which must process the whole folio.
static ZEROS: [u8; 16 << 10] = [0; 16 << 10];

/// Returns whether `syncfs` reports write-back errors, which it does since Linux 5.8.
fn syncfs_reports_errors() -> bool {
    let release = rustix::system::uname()
        .release()
        .to_string_lossy()
        .into_owned();
    is_since_5_8(&release)
}

fn is_since_5_8(release: &str) -> bool {
    let mut numbers = release
        .split(|c: char| !c.is_ascii_digit())
        .map(|number| number.parse::<u32>().ok());
    match (numbers.next().flatten(), numbers.next().flatten()) {
        (Some(major), Some(minor)) => (major, minor) >= (5, 8),
        _ => false,
    }
}

/// Prefixes the error with the path. Keeps its kind, except that `EMFILE` and `ENFILE` share one kind.
fn named(path: &Path, error: &io::Error) -> io::Error {
    let descriptor_codes =
        [rustix::io::Errno::MFILE, rustix::io::Errno::NFILE].map(rustix::io::Errno::raw_os_error);
    let lacks_descriptors = error
        .raw_os_error()
        .is_some_and(|code| descriptor_codes.contains(&code));
    let kind = if lacks_descriptors {
        OUT_OF_DESCRIPTORS
    } else {
        error.kind()
    };

    let text = format!("{}: {error}", path.display());
    if is_bad_sector(error) {
        io::Error::new(kind, BadSector(text))
    } else {
        io::Error::new(kind, text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bad_sector_is_still_recognised_after_adding_the_path() {
        for (errno, is_bad) in [
            (rustix::io::Errno::IO, true),
            (rustix::io::Errno::ACCESS, false),
        ] {
            let error = named(Path::new("1.segment"), &errno.into());
            assert_eq!(is_bad_sector(&error), is_bad);
            assert!(error.to_string().starts_with("1.segment: "), "{error}");
        }
    }

    #[test]
    fn slow_readers_of_cold_bytes_hold_a_bounded_amount_of_copies() {
        let directory = tempfile::tempdir().unwrap();
        let disk = RealDisk::new(directory.path()).unwrap();
        let file = disk.create(&directory.path().join("cold")).unwrap();
        let written = vec![7; 1 << 20];
        file.write_at(&[IoSlice::new(&written)], 1 << 20).unwrap();
        file.sync_data().unwrap();

        let read_cold = |_| {
            file.evict_from_cache(2 << 20);
            file.read(1 << 20, 2 << 20).unwrap()
        };
        let held: Vec<_> = (0..(COPIED_BYTES_MAX >> 20) + 8).map(read_cold).collect();
        assert!(
            disk.bytes_held() <= COPIED_BYTES_MAX,
            "{}",
            disk.bytes_held()
        );
        assert!(held.iter().all(|bytes| *bytes == written));
    }

    #[test]
    fn a_directory_fails_every_fsync_after_another_thread_has_received_its_error() {
        let directory = tempfile::tempdir().unwrap();
        let open = OpenDir::open(directory.path()).unwrap();
        open.sync().unwrap();

        std::thread::scope(|scope| {
            let failing_sync = open.has_failed.read();
            let concurrent = std::thread::Builder::new().spawn_scoped(scope, || open.sync());
            failing_sync.store(true, Ordering::Relaxed);
            drop(failing_sync);

            assert!(concurrent.unwrap().join().unwrap().is_err());
        });
        assert!(open.sync().is_err());
    }

    #[test]
    fn a_file_with_any_written_byte_is_never_reported_as_unwritten() {
        let directory = tempfile::tempdir().unwrap();
        let disk = RealDisk::new(directory.path()).unwrap();
        let file = disk.create(&directory.path().join("blank")).unwrap();
        file.reserve(0, 1 << 20).unwrap();

        file.write_at(&[IoSlice::new(&[1])], (1 << 20) - 1).unwrap();
        assert!(!file.is_unwritten(), "the byte is only in the page cache");

        file.sync_data().unwrap();
        file.evict_from_cache(1 << 20);
        assert!(!file.is_unwritten(), "the byte is only on the disk");
    }

    #[test]
    fn syncfs_is_trusted_from_linux_5_8() {
        for (release, believed) in [
            ("5.8.0", true),
            ("5.7.19-generic", false),
            ("4.19", false),
            ("6.1.0-13-amd64", true),
            ("x", false),
        ] {
            assert_eq!(is_since_5_8(release), believed, "{release}");
        }
    }
}
