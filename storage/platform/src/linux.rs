//! The Linux implementations. The crate root documents each function.

mod usage;

pub(crate) use crate::ffi::{begin_write_back, lease_file};
pub(crate) use usage::{
    bytes_read_from_disk, descriptor_count, memory_limit, memory_maps_max, process_usage,
    total_memory,
};

use crate::ProcessLink;
use memmap2::MmapMut;
use procfs::process::{Process, all_processes};
use rustix::fs::{Advice, CWD, FallocateFlags, Mode, OFlags, RenameFlags, renameat_with};
use rustix::process::{Pid, getpid, set_child_subreaper};
use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};
use std::fs::{self, File};
use std::io;
use std::num::NonZeroU64;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::path::Path;
use std::time::Duration;

pub(crate) fn open_direct(file: &File) -> rustix::io::Result<OwnedFd> {
    // `O_DIRECT` on the existing descriptor would also apply to concurrent reads. The file's own path may name another
    // file by now.
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    let flags = OFlags::WRONLY | OFlags::DIRECT | OFlags::CLOEXEC;
    rustix::fs::open(path, flags, Mode::empty())
}

pub(crate) fn advise_huge_pages(map: &MmapMut) {
    // A kernel without transparent huge pages rejects the advice.
    let _ = map.advise(memmap2::Advice::HugePage);
}

pub(crate) fn reserve(file: &File, from: u64, bytes: u64) -> rustix::io::Result<()> {
    rustix::fs::fallocate(file, FallocateFlags::empty(), from, bytes)
}

pub(crate) fn evict_from_cache(file: &File, bytes: NonZeroU64) {
    let _ = rustix::fs::fadvise(file, 0, Some(bytes), Advice::DontNeed);
}

pub(crate) fn exchange_files(first: &Path, second: &Path) -> io::Result<()> {
    Ok(renameat_with(
        CWD,
        first,
        CWD,
        second,
        RenameFlags::EXCHANGE,
    )?)
}

pub(crate) fn sync_filesystem(directory: &File) -> io::Result<()> {
    Ok(rustix::fs::syncfs(directory)?)
}

pub(crate) fn sync_tree(directory: &Path) -> io::Result<()> {
    sync_filesystem(&File::open(directory)?)
}

pub(crate) fn mount_table() -> io::Result<Vec<u8>> {
    fs::read("/proc/self/mountinfo")
}

pub(crate) fn mount_id(dir: &Path) -> io::Result<String> {
    let directory = File::open(dir)?;
    let info = fs::read_to_string(format!("/proc/self/fdinfo/{}", directory.as_raw_fd()))?;
    let id = info.lines().find_map(|line| line.strip_prefix("mnt_id:"));
    Ok(id.ok_or(io::ErrorKind::Unsupported)?.trim().to_owned())
}

pub(crate) fn boot_id() -> Option<String> {
    procfs::sys::kernel::random::boot_id().ok()
}

pub(crate) fn lower_thread_priority(niceness: i32) {
    let _ = rustix::process::nice(niceness);
}

pub(crate) fn create_timer() -> io::Result<Option<OwnedFd>> {
    let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
    let timer = rustix::time::timerfd_create(TimerfdClockId::Monotonic, flags)?;
    Ok(Some(timer))
}

pub(crate) fn arm_timer(timer: BorrowedFd<'_>, delay: Duration) -> io::Result<()> {
    // A zero duration would disarm the timer.
    let delay = delay.max(Duration::from_nanos(1));
    let once = Itimerspec {
        it_interval: Timespec::default(),
        it_value: Timespec::try_from(delay).map_err(io::Error::other)?,
    };

    rustix::time::timerfd_settime(timer, TimerfdTimerFlags::empty(), &once)?;
    Ok(())
}

pub(crate) fn adopt_orphans() -> io::Result<()> {
    Ok(set_child_subreaper(Some(getpid()))?)
}

pub(crate) fn is_in_foreground() -> bool {
    let stat = Process::myself().and_then(|process| process.stat());
    stat.is_ok_and(|stat| stat.pgrp == stat.tpgid)
}

pub(crate) fn processes() -> Vec<ProcessLink> {
    let links = all_processes().into_iter().flatten().filter_map(|process| {
        let stat = process.ok()?.stat().ok()?;
        Some(ProcessLink {
            id: Pid::from_raw(stat.pid)?,
            parent: Pid::from_raw(stat.ppid)?,
        })
    });
    links.collect()
}
