//! Safe wrappers for the calls that are made through `libc`.
#![allow(unsafe_code)]

use rustix::process::Signal;
use std::fs::File;
use std::os::fd::AsRawFd;

/// Returns true if this process ignores `signal`, as it ignores SIGHUP under `nohup`.
pub fn is_signal_ignored(signal: Signal) -> bool {
    // SAFETY: all zeros are a valid `sigaction`.
    let mut action: libc::sigaction = unsafe { std::mem::zeroed() };
    // SAFETY: without a new action, the call only writes the current one to `action`.
    let status = unsafe { libc::sigaction(signal.as_raw(), std::ptr::null(), &raw mut action) };

    status == 0 && action.sa_sigaction == libc::SIG_IGN
}

/// Returns this process's counters, or zeros if the call fails.
pub(crate) fn resource_usage() -> libc::rusage {
    // SAFETY: `rusage` holds only numbers.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: the call writes only to `usage`.
    unsafe { libc::getrusage(libc::RUSAGE_SELF, &raw mut usage) };

    usage
}

pub(crate) fn physical_pages() -> u64 {
    // SAFETY: no memory is passed.
    let pages = unsafe { libc::sysconf(libc::_SC_PHYS_PAGES) };
    u64::try_from(pages).unwrap_or(0)
}

pub(crate) fn is_in_foreground_of(terminal: &File) -> bool {
    // SAFETY: the descriptor is open while `terminal` is borrowed, and no memory is passed.
    unsafe { libc::tcgetpgrp(terminal.as_raw_fd()) == libc::getpgrp() }
}

#[cfg(target_os = "linux")]
pub(crate) fn begin_write_back(file: &File) -> std::io::Result<()> {
    // SAFETY: the descriptor is open while `file` is borrowed, and no memory is passed.
    match unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, libc::SYNC_FILE_RANGE_WRITE) } {
        0 => Ok(()),
        _ => Err(std::io::Error::last_os_error()),
    }
}

#[cfg(target_os = "linux")]
pub(crate) fn lease_file(file: &File) -> std::io::Result<()> {
    /// The Linux constant, which `libc` lacks.
    const F_SETSIG: libc::c_int = 10;
    // The kernel signals a lease break. The default, SIGIO, would end the process, whereas SIGURG is ignored.
    for (command, argument) in [(F_SETSIG, libc::SIGURG), (libc::F_SETLEASE, libc::F_WRLCK)] {
        // SAFETY: the descriptor is open while `file` is borrowed, and both commands take a number.
        if unsafe { libc::fcntl(file.as_raw_fd(), command, argument) } != 0 {
            return Err(std::io::Error::last_os_error());
        }
    }
    Ok(())
}
