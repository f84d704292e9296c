//! The substitutes, which work on both macOS and Linux. The crate root documents each function.
//!
//! Hints are omitted. Optional facilities are reported as unsupported, which callers must handle on Linux too.

use crate::{ProcessLink, ProcessUsage, ffi};
use memmap2::MmapMut;
use rustix::io::Errno;
use rustix::process::Pid;
use std::fs::{self, File};
use std::io;
use std::num::NonZeroU64;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

pub(crate) fn sync_tree(directory: &Path) -> io::Result<()> {
    visit_tree(directory, &mut |path| File::open(path)?.sync_all())
}

pub(crate) fn boot_id() -> Option<String> {
    let name = if cfg!(target_os = "linux") {
        "kernel.random.boot_id"
    } else {
        "kern.bootsessionuuid"
    };
    let output = Command::new("/usr/sbin/sysctl")
        .args(["-n", name])
        .output()
        .ok()?;

    let text = String::from_utf8_lossy(&output.stdout);
    output.status.success().then(|| text.trim().to_owned())
}

pub(crate) fn total_memory() -> u64 {
    ffi::physical_pages().saturating_mul(rustix::param::page_size() as u64)
}

pub(crate) fn descriptor_count() -> io::Result<u64> {
    Ok(fs::read_dir("/dev/fd")?.count() as u64)
}

pub(crate) fn process_usage() -> ProcessUsage {
    let usage = ffi::resource_usage();
    let seconds = |time: libc::timeval| time.tv_sec as f64 + time.tv_usec as f64 / 1e6;
    let unit_bytes = if cfg!(target_os = "macos") { 1 } else { 1024 };

    ProcessUsage {
        cpu_seconds: seconds(usage.ru_utime) + seconds(usage.ru_stime),
        system_seconds: seconds(usage.ru_stime),
        resident_bytes: u64::try_from(usage.ru_maxrss).unwrap_or(0) * unit_bytes,
        ..ProcessUsage::default()
    }
}

pub(crate) fn processes() -> Vec<ProcessLink> {
    list_with_ps().unwrap_or_default()
}

pub(crate) fn is_in_foreground() -> bool {
    File::open("/dev/tty").is_ok_and(|terminal| ffi::is_in_foreground_of(&terminal))
}

pub(crate) fn open_direct(_file: &File) -> rustix::io::Result<OwnedFd> {
    Err(Errno::OPNOTSUPP)
}

pub(crate) fn advise_huge_pages(_map: &MmapMut) {}

pub(crate) fn reserve(_file: &File, _from: u64, _bytes: u64) -> rustix::io::Result<()> {
    Err(Errno::OPNOTSUPP)
}

pub(crate) fn begin_write_back(_file: &File) -> io::Result<()> {
    Ok(())
}

pub(crate) fn evict_from_cache(_file: &File, _bytes: NonZeroU64) {}

pub(crate) fn lease_file(_file: &File) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) fn exchange_files(_first: &Path, _second: &Path) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) fn sync_filesystem(_directory: &File) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) fn mount_table() -> io::Result<Vec<u8>> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) fn mount_id(_directory: &Path) -> io::Result<String> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) fn memory_maps_max() -> Option<u64> {
    None
}

pub(crate) fn memory_limit() -> u64 {
    0
}

pub(crate) fn bytes_read_from_disk() -> u64 {
    0
}

pub(crate) fn lower_thread_priority(_niceness: i32) {}

pub(crate) fn adopt_orphans() -> io::Result<()> {
    Ok(())
}

pub(crate) fn create_timer() -> io::Result<Option<OwnedFd>> {
    Ok(None)
}

pub(crate) fn arm_timer(_timer: BorrowedFd<'_>, _delay: Duration) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Visits every file and directory of a tree, each directory after its contents.
fn visit_tree(directory: &Path, visit: &mut dyn FnMut(&Path) -> io::Result<()>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        if kind.is_dir() {
            visit_tree(&entry.path(), visit)?;
        } else if kind.is_file() {
            visit(&entry.path())?;
        }
    }

    visit(directory)
}

fn list_with_ps() -> io::Result<Vec<ProcessLink>> {
    let ps = Command::new("/bin/ps")
        .args(["-A", "-o", "pid=", "-o", "ppid="])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()?;
    let ps_id = Pid::from_child(&ps);
    let output = ps.wait_with_output()?;

    let listing = String::from_utf8_lossy(&output.stdout);
    let links = listing.lines().filter_map(|line| {
        let mut fields = line.split_whitespace();
        Some(ProcessLink {
            id: Pid::from_raw(fields.next()?.parse().ok()?)?,
            parent: Pid::from_raw(fields.next()?.parse().ok()?)?,
        })
    });

    // `ps` lists itself, so a caller that waits until it has no children would wait forever.
    Ok(links.filter(|link| link.id != ps_id).collect())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use crate::linux;
    use rustix::process::{Signal, getpid};

    #[test]
    fn a_tree_is_synced_from_the_bottom_without_following_links() {
        let root = tempfile::tempdir().unwrap();
        let folder = root.path().join("folder");
        fs::create_dir(&folder).unwrap();
        fs::write(folder.join("file"), "data").unwrap();
        std::os::unix::fs::symlink("..", folder.join("loop")).unwrap();

        let mut visited = Vec::new();
        visit_tree(root.path(), &mut |path| {
            visited.push(path.to_owned());
            Ok(())
        })
        .unwrap();
        assert_eq!(
            visited,
            [folder.join("file"), folder, root.path().to_owned()]
        );

        sync_tree(root.path()).unwrap();
        assert!(sync_tree(&root.path().join("missing")).is_err());
    }

    /// The only test that starts processes, because it compares the list of children.
    #[test]
    fn substitutes_agree_with_linux() {
        assert_eq!(total_memory(), linux::total_memory());
        assert_eq!(boot_id(), linux::boot_id(), "this needs sysctl");
        assert_eq!(is_in_foreground(), linux::is_in_foreground());

        let mut child = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        let expected = ProcessLink {
            id: Pid::from_child(&child),
            parent: getpid(),
        };
        for mut links in [processes(), linux::processes()] {
            links.retain(|link| link.parent == getpid());
            assert_eq!(links, [expected]);
        }
        child.wait().unwrap();
    }

    #[test]
    fn usage_has_the_same_units_as_on_linux() {
        let earlier = linux::process_usage();
        let usage = process_usage();
        assert!(usage.resident_bytes > earlier.resident_bytes / 8);
        assert!(usage.resident_bytes < total_memory());
        assert!(usage.cpu_seconds >= earlier.cpu_seconds / 2.0);

        let files: Vec<File> = (0..50).map(|_| tempfile::tempfile().unwrap()).collect();
        assert!(descriptor_count().unwrap() > files.len() as u64);
    }

    #[test]
    fn missing_guarantees_are_never_reported_as_given() {
        let file = tempfile::tempfile().unwrap();
        assert_eq!(reserve(&file, 0, 1), Err(Errno::OPNOTSUPP));

        for result in [lease_file(&file), sync_filesystem(&file)] {
            assert_eq!(result.unwrap_err().kind(), io::ErrorKind::Unsupported);
        }
    }

    #[test]
    fn ignored_signals_are_recognised() {
        // Rust's runtime ignores SIGPIPE.
        assert!(crate::is_signal_ignored(Signal::PIPE));
        assert!(!crate::is_signal_ignored(Signal::SEGV));
    }
}
