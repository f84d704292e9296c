//! Reads the resource usage and limits of this process on Linux.

use crate::ProcessUsage;
use std::io;
use std::path::Path;

pub(crate) fn descriptor_count() -> io::Result<u64> {
    // Since Linux 6.2, the directory's size is the count. Listing it takes longer than all other metrics together.
    match std::fs::metadata("/proc/self/fd").map_or(0, |folder| folder.len()) {
        0 => Ok(std::fs::read_dir("/proc/self/fd")?.count() as u64),
        count => Ok(count),
    }
}

pub(crate) fn memory_maps_max() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/sys/vm/max_map_count").ok()?;
    text.trim().parse().ok()
}

pub(crate) fn total_memory() -> u64 {
    let facts = rustix::system::sysinfo();
    u64::try_from(u128::from(facts.totalram) * u128::from(facts.mem_unit)).unwrap_or(u64::MAX)
}

pub(crate) fn process_usage() -> ProcessUsage {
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

pub(crate) fn bytes_read_from_disk() -> u64 {
    let text = std::fs::read_to_string("/proc/self/io").unwrap_or_default();
    text.lines()
        .find_map(|line| line.strip_prefix("read_bytes: ")?.parse().ok())
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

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
        assert!(process_usage().resident_bytes > 0);
    }
}
