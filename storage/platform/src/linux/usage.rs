//! Reads the resource usage and limits of this process on Linux.

use crate::ProcessUsage;
use procfs::process::Process;
use procfs::{ProcessCGroup, WithCurrentSystemInfo as _};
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
    procfs::sys::vm::max_map_count().ok()
}

pub(crate) fn total_memory() -> u64 {
    let facts = rustix::system::sysinfo();
    u64::try_from(u128::from(facts.totalram) * u128::from(facts.mem_unit)).unwrap_or(u64::MAX)
}

#[allow(clippy::cast_precision_loss, reason = "for people")]
pub(crate) fn process_usage() -> ProcessUsage {
    let Ok(stat) = Process::myself().and_then(|process| process.stat()) else {
        return ProcessUsage::default();
    };
    let seconds = |ticks: u64| ticks as f64 / procfs::ticks_per_second() as f64;

    ProcessUsage {
        cpu_seconds: seconds(stat.utime + stat.stime),
        system_seconds: seconds(stat.stime),
        threads: stat.num_threads.unsigned_abs(),
        virtual_bytes: stat.vsize,
        resident_bytes: stat.rss_bytes().get(),
    }
}

pub(crate) fn memory_limit() -> u64 {
    let cgroups = Process::myself().and_then(|process| process.cgroups());
    let memberships = cgroups.map(|cgroups| cgroups.0).unwrap_or_default();
    cgroup_memory_limit(Path::new("/sys/fs/cgroup"), &memberships).unwrap_or(0)
}

/// Finds the limit below `mount`. A container can have its own cgroup mounted as the root, so missing directories are
/// skipped.
fn cgroup_memory_limit(mount: &Path, memberships: &[ProcessCGroup]) -> Option<u64> {
    let mut limits = Vec::new();
    for (controller, file) in [("", "memory.max"), ("memory", "memory.limit_in_bytes")] {
        // The one hierarchy of cgroup v2 lists no controller.
        let own = memberships.iter().find(|cgroup| match controller {
            "" => cgroup.controllers.is_empty(),
            _ => cgroup.controllers.iter().any(|name| name == controller),
        });
        let own = own.and_then(|cgroup| cgroup.pathname.strip_prefix('/'));

        for cgroup in Path::new(own.unwrap_or_default()).ancestors() {
            let text = std::fs::read_to_string(mount.join(controller).join(cgroup).join(file));
            limits.extend(text.unwrap_or_default().trim().parse::<u64>());
        }
    }

    // cgroup v1 reports a huge number when there is no limit.
    limits.into_iter().filter(|bytes| *bytes < 1 << 60).min()
}

pub(crate) fn bytes_read_from_disk() -> u64 {
    let io = Process::myself().and_then(|process| process.io());
    io.map_or(0, |io| io.read_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use procfs::{FromBufRead as _, ProcessCGroups};

    #[test]
    fn the_memory_limit_is_the_lowest_on_the_path_to_the_own_cgroup() {
        let mount = tempfile::tempdir().unwrap();
        let limit = |text: &str| {
            let memberships = ProcessCGroups::from_buf_read(text.as_bytes()).unwrap();
            cgroup_memory_limit(mount.path(), &memberships.0)
        };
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
        std::fs::write("/proc/self/comm", b"a ) b (\xff").unwrap();

        let usage = process_usage();
        assert!(usage.threads > 0, "{usage:?}");
        assert!(
            (1..usage.virtual_bytes).contains(&usage.resident_bytes),
            "{usage:?}"
        );
    }
}
