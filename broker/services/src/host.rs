//! Reads the resource usage of this process and its disk from the operating system.

use std::io;
use std::path::Path;

/// The size and free space of a file system. All values are zero if they are unavailable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskUsage {
    pub(crate) size_bytes: u64,
    pub(crate) used_bytes: u64,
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
    // Since Linux 6.2, the directory's size is the count. Listing it takes longer than all other metrics together.
    let told = std::fs::metadata("/proc/self/fd").map_or(0, |folder| folder.len());
    if told > 0 {
        return (told, max);
    }
    let listed = std::fs::read_dir("/proc/self/fd").map(|entries| entries.count() as u64);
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

/// The resource usage of this process. All values are zero if they are unavailable.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ProcessUsage {
    /// The CPU time of all threads since the start.
    pub cpu_seconds: f64,
    /// The part of `cpu_seconds` that was spent in the kernel.
    pub system_seconds: f64,
    pub(crate) threads: u64,
    pub(crate) virtual_bytes: u64,
    pub resident_bytes: u64,
}

/// Returns the CPU time of all threads of this process, with nanosecond resolution.
pub fn cpu_time() -> std::time::Duration {
    rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime)
        .try_into()
        .unwrap_or_default()
}

/// Reads the CPU time, threads and memory of this process.
pub fn process() -> ProcessUsage {
    let text = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    read_stat(
        &text,
        rustix::param::clock_ticks_per_second(),
        rustix::param::page_size() as u64,
    )
}

/// Parses `/proc/PID/stat` (proc_pid_stat(5)).
#[allow(clippy::cast_precision_loss, reason = "for people")]
fn read_stat(text: &str, ticks_per_second: u64, page_bytes: u64) -> ProcessUsage {
    // Field 2 is the program's name and can contain anything. Field 3 follows the last closing parenthesis.
    let fields: Vec<&str> = text
        .rsplit_once(')')
        .map(|(_, rest)| rest.split_whitespace().collect())
        .unwrap_or_default();
    let field = |number: usize| {
        fields
            .get(number - 3)
            .and_then(|text| text.parse::<u64>().ok())
            .unwrap_or(0)
    };

    ProcessUsage {
        cpu_seconds: (field(14) + field(15)) as f64 / ticks_per_second.max(1) as f64,
        system_seconds: field(15) as f64 / ticks_per_second.max(1) as f64,
        threads: field(20),
        virtual_bytes: field(23),
        resident_bytes: field(24) * page_bytes,
    }
}

/// Returns the lowest memory limit of this process's cgroup and its ancestors in bytes, or 0 if there is none.
pub(crate) fn memory_limit() -> u64 {
    let memberships = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    cgroup_memory_limit(Path::new("/sys/fs/cgroup"), &memberships).unwrap_or(0)
}

/// Finds the limit below `mount`, given the text of `/proc/PID/cgroup` (cgroups(7)). A container can have its own
/// cgroup mounted as the root, so missing directories are skipped.
fn cgroup_memory_limit(mount: &Path, memberships: &str) -> Option<u64> {
    let mut limits = Vec::new();
    for (controller, file) in [("", "memory.max"), ("memory", "memory.limit_in_bytes")] {
        let own = memberships.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
            controllers
                .split(',')
                .any(|name| name == controller)
                .then_some(path)
        });

        for cgroup in Path::new(own.unwrap_or_default()).ancestors() {
            let text = std::fs::read_to_string(mount.join(controller).join(cgroup).join(file));
            limits.extend(text.unwrap_or_default().trim().parse::<u64>());
        }
    }

    // cgroup v1 reports a huge number when there is no limit.
    limits.into_iter().filter(|bytes| *bytes < 1 << 60).min()
}

/// Returns the machine's memory in bytes, or the cgroup's limit if that is lower.
pub(crate) fn usable_memory() -> u64 {
    let facts = rustix::system::sysinfo();
    let total =
        u64::try_from(u128::from(facts.totalram) * u128::from(facts.mem_unit)).unwrap_or(u64::MAX);
    match memory_limit() {
        0 => total,
        limit => limit.min(total),
    }
}

/// Returns the bytes read from disk since the start, excluding page cache hits, or 0 if unavailable (proc_pid_io(5)).
pub(crate) fn bytes_read_from_disk() -> u64 {
    let text = std::fs::read_to_string("/proc/self/io").unwrap_or_default();
    text.lines()
        .find_map(|line| line.strip_prefix("read_bytes: ")?.parse().ok())
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::File;

    #[test]
    fn the_memory_limit_is_the_lowest_on_the_path_to_the_own_cgroup() {
        let mount = tempfile::tempdir().unwrap();
        let limit = |memberships| cgroup_memory_limit(mount.path(), memberships);
        let write = |path, text| {
            let path = mount.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        };

        write("slice/memory.max", "2000\n");
        write("slice/small/memory.max", "1000\n");
        write("slice/unlimited/memory.max", "max\n");
        write("memory/memory.limit_in_bytes", "9223372036854771712\n");
        write("memory/v1/memory.limit_in_bytes", "3000\n");
        assert_eq!(limit("0::/slice/small\n"), Some(1000));
        assert_eq!(limit("0::/slice/unlimited\n"), Some(2000));
        assert_eq!(limit("5:cpu:/slice\n4:memory:/v1\n0::/\n"), Some(3000));
        assert_eq!(limit("0::/\n"), None);

        write("memory.max", "500\n");
        assert_eq!([limit("0::/path/on/the/host\n"), limit("")], [Some(500); 2]);
    }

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
        let before = descriptors().0;
        let more: Vec<_> = (0..50)
            .map(|_| File::open("/proc/self/stat").unwrap())
            .collect();
        assert!(
            descriptors().0 >= before.saturating_sub(20) + more.len() as u64,
            "the margin allows for other tests that close files"
        );
    }

    #[test]
    fn a_name_with_brackets_does_not_shift_the_fields() {
        let text = "7 (a ) b (c) S 1 7 7 0 -1 4194560 9 0 0 0 250 50 0 0 20 0 12 0 100 4096000 300 18446744073709551615";
        let found = ProcessUsage {
            cpu_seconds: 3.0,
            system_seconds: 0.5,
            threads: 12,
            virtual_bytes: 4_096_000,
            resident_bytes: 1_228_800,
        };
        assert_eq!(read_stat(text, 100, 4096), found);
        assert_eq!(read_stat("", 100, 4096), ProcessUsage::default());
        assert!(process().resident_bytes > 0);
    }
}
