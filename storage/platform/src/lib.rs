//! The platform layer: every Linux-only system call, and every use of `/proc` and `/sys`.
//!
//! Each has a portable substitute, which is meant for development on other systems. The substitutes are compiled on
//! Linux too, where `RAFTLINE_PORTABLE=true` selects them for a whole process.
//!
//! There is no fsync here. Use [`File::sync_all`] and [`File::sync_data`], which issue `F_FULLFSYNC` on macOS. A plain
//! `fsync` does not flush the drive's cache there.

#[cfg(not(unix))]
compile_error!(
    "Raftline's broker and CLI need Linux or macOS. On Windows, use WSL or a container."
);

mod ffi;
#[cfg(target_os = "linux")]
mod linux;
mod portable;

pub use ffi::is_signal_ignored;

use memmap2::MmapMut;
use rustix::process::Pid;
use rustix::time::{ClockId, Timespec, clock_gettime};
use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::Path;
use std::sync::LazyLock;
use std::time::Duration;

/// The resource usage of this process. A value is zero if it is unavailable.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ProcessUsage {
    /// The CPU time of all threads since the start.
    pub cpu_seconds: f64,
    /// The part of `cpu_seconds` that was spent in the kernel.
    pub system_seconds: f64,
    pub threads: u64,
    pub virtual_bytes: u64,
    /// The substitute reports the peak instead of the current size.
    pub resident_bytes: u64,
}

/// A process and its parent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProcessLink {
    pub id: Pid,
    pub parent: Pid,
}

/// The environment variable that selects the substitutes on Linux, if it is `true` or `1`.
pub const PORTABLE_VARIABLE: &str = "RAFTLINE_PORTABLE";

/// Returns true if this process uses the substitutes.
pub fn is_portable() -> bool {
    static IS_SELECTED: LazyLock<bool> = LazyLock::new(|| {
        std::env::var_os(PORTABLE_VARIABLE).is_some_and(|value| value == "true" || value == "1")
    });

    !cfg!(target_os = "linux") || *IS_SELECTED
}

/// Returns the time since boot, including time spent suspended.
///
/// Every request reads this clock several times, so it is chosen at compile time and ignores [`is_portable`].
#[inline]
pub fn time_since_boot() -> Timespec {
    #[cfg(target_os = "linux")]
    const CLOCK: ClockId = ClockId::Boottime;
    // On macOS, this clock keeps running during sleep.
    #[cfg(not(target_os = "linux"))]
    const CLOCK: ClockId = ClockId::Monotonic;

    clock_gettime(CLOCK)
}

/// Returns the machine's host name, if it has one.
pub fn hostname() -> Option<String> {
    let system = rustix::system::uname();
    let name = system.nodename().to_str().ok()?.trim();
    (!name.is_empty()).then(|| name.to_owned())
}

/// Defines functions that call their namesake in `linux` or in `portable`.
macro_rules! with_substitutes {
    ($($(#[$doc:meta])* pub fn $name:ident($($argument:ident: $kind:ty),*) $(-> $result:ty)?;)*) => {$(
        $(#[$doc])*
        pub fn $name($($argument: $kind),*) $(-> $result)? {
            #[cfg(target_os = "linux")]
            if !is_portable() {
                return linux::$name($($argument),*);
            }
            portable::$name($($argument),*)
        }
    )*};
}

with_substitutes! {
    /// Opens a second descriptor of `file`, for writes that bypass the page cache. The substitute fails.
    pub fn open_direct(file: &File) -> rustix::io::Result<OwnedFd>;

    /// Asks for huge pages behind `map`, if the system has them.
    pub fn advise_huge_pages(map: &MmapMut);

    /// Reserves disk space that reads as zeros. After `OPNOTSUPP`, the caller must write the zeros itself.
    pub fn reserve(file: &File, from: u64, bytes: u64) -> rustix::io::Result<()>;

    /// Starts write-back of the file's dirty pages. Does not wait, so it never consumes an error that a later fsync
    /// must see. The substitute leaves all work to that fsync.
    pub fn begin_write_back(file: &File) -> io::Result<()>;

    /// Advises the system to drop the file's first `bytes` from the page cache.
    pub fn evict_from_cache(file: &File, bytes: NonZeroU64);

    /// Takes a write lease, which proves that no other descriptor or map of the file exists in any process. Later
    /// opens block until `file` is closed.
    ///
    /// # Errors
    /// `WouldBlock` if the file is in use, or another kind if leases are not supported.
    pub fn lease_file(file: &File) -> io::Result<()>;

    /// Swaps two files atomically. Fails if either is missing, or if swapping is not supported.
    pub fn exchange_files(first: &Path, second: &Path) -> io::Result<()>;

    /// Flushes the whole file system that holds `directory`. The substitute fails.
    pub fn sync_filesystem(directory: &File) -> io::Result<()>;

    /// Makes `directory` and everything below it durable. Does not follow symbolic links inside it.
    pub fn sync_tree(directory: &Path) -> io::Result<()>;

    /// Returns the mounts in the format of proc_pid_mountinfo(5). The substitute fails.
    pub fn mount_table() -> io::Result<Vec<u8>>;

    /// Returns the id in [`mount_table`] of the mount that holds `directory`. The substitute fails.
    pub fn mount_id(directory: &Path) -> io::Result<String>;

    /// Returns a text that changes at every boot, if the system has one.
    pub fn boot_id() -> Option<String>;

    /// Returns the limit on a process's memory maps, if one is known.
    pub fn memory_maps_max() -> Option<u64>;

    /// Returns the machine's memory in bytes.
    pub fn total_memory() -> u64;

    /// Returns the lowest memory limit of this process's cgroup and its ancestors in bytes, or 0 if there is none.
    pub fn memory_limit() -> u64;

    /// Counts the open file descriptors. This can itself need a descriptor.
    pub fn descriptor_count() -> io::Result<u64>;

    /// Reads the CPU time, threads and memory of this process.
    pub fn process_usage() -> ProcessUsage;

    /// Returns the bytes read from disk since the start, excluding page cache hits, or 0 if unavailable.
    pub fn bytes_read_from_disk() -> u64;

    /// Raises the calling thread's niceness, on a system where that leaves other threads alone.
    pub fn lower_thread_priority(niceness: i32);

    /// Makes this process the parent of its orphaned descendants. The substitute does nothing.
    pub fn adopt_orphans() -> io::Result<()>;

    /// Lists the visible processes that have a parent.
    pub fn processes() -> Vec<ProcessLink>;

    /// Returns true if this process is in its terminal's foreground process group.
    pub fn is_in_foreground() -> bool;

    /// Creates a non-blocking timer, from which 8 bytes can be read when it fires. The substitute returns `None`.
    pub fn create_timer() -> io::Result<Option<OwnedFd>>;

    /// Makes a timer from [`create_timer`] fire once, after `delay`.
    pub fn arm_timer(timer: BorrowedFd<'_>, delay: Duration) -> io::Result<()>;
}
