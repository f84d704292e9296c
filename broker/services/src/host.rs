//! Reads the resource usage of this process and its disk from the operating system.

use std::io;
use std::path::Path;

pub use raftline_platform::{ProcessUsage, process_usage as process};
pub use raftline_platform::{bytes_read_from_disk, memory_limit};

/// The size and free space of a file system. All values are zero if they are unavailable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskUsage {
    pub size_bytes: u64,
    pub used_bytes: u64,
    pub free_bytes: u64,
    /// The number of free inodes.
    pub files_free: u64,
    /// The total number of inodes.
    pub files_max: u64,
}

/// Returns the space on the file system that holds `directory`.
pub fn disk(directory: &Path) -> DiskUsage {
    let Ok(facts) = rustix::fs::statvfs(directory) else {
        return DiskUsage::default();
    };
    DiskUsage {
        size_bytes: facts.f_blocks.saturating_mul(facts.f_frsize),
        used_bytes: facts
            .f_blocks
            .saturating_sub(facts.f_bfree)
            .saturating_mul(facts.f_frsize),
        free_bytes: facts.f_bavail.saturating_mul(facts.f_frsize),
        files_free: facts.f_favail,
        files_max: facts.f_files,
    }
}

/// Returns the number of open file descriptors and their limit, or zeros if they are unavailable.
pub fn descriptors() -> (u64, u64) {
    let max = rustix::process::getrlimit(rustix::process::Resource::Nofile)
        .current
        .unwrap_or(0);
    let listed = raftline_platform::descriptor_count();
    (open_descriptors(listed, max), max)
}

fn open_descriptors(listed: io::Result<u64>, max: u64) -> u64 {
    match listed {
        Ok(count) => count,
        Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
        // Listing the directory needs a descriptor, so assume that none is left.
        Err(_) => max,
    }
}

/// Returns the CPU time of all threads of this process, with nanosecond resolution.
pub fn cpu_time() -> std::time::Duration {
    rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime)
        .try_into()
        .unwrap_or_default()
}

/// Returns the machine's memory in bytes, or the cgroup's limit if that is lower.
pub fn usable_memory() -> u64 {
    let total = raftline_platform::total_memory();
    match memory_limit() {
        0 => total,
        limit => limit.min(total),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::File;
    use std::process::Command;

    #[test]
    fn a_failure_to_list_descriptors_counts_as_all_in_use() {
        assert_eq!(open_descriptors(Ok(7), 100), 7);
        assert_eq!(
            open_descriptors(Err(io::Error::from_raw_os_error(24)), 100),
            100
        );
        assert_eq!(
            open_descriptors(Err(io::ErrorKind::NotFound.into()), 100),
            0,
            "the system has no /proc"
        );
    }

    #[test]
    fn descriptors_are_counted() {
        const CHILD: &str = "RAFTLINE_TEST_COUNTS_DESCRIPTORS";

        // Other tests open and close descriptors, so this test needs its own process.
        if std::env::var_os(CHILD).is_none() {
            let output = Command::new(std::env::current_exe().unwrap())
                .args(["--exact", "host::tests::descriptors_are_counted"])
                .env(CHILD, "1")
                .output()
                .unwrap();
            let report = String::from_utf8_lossy(&output.stdout);
            assert!(report.contains(" 1 passed"), "{output:?}");
            return;
        }

        let before = descriptors().0;
        let more: Vec<_> = (0..50).map(|_| File::open("/dev/null").unwrap()).collect();
        assert_eq!(descriptors().0, before + more.len() as u64);
    }
}
