//! What the machine says of this process and its disk.

use std::io;
use std::path::Path;

/// How much room a disk has; zeros where the system does not say.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DiskRoom {
    pub(crate) size_bytes: u64,
    pub(crate) free_bytes: u64,
    /// Files that can be made yet.
    pub(crate) files_free: u64,
    /// As many as there can be.
    pub(crate) files_max: u64,
}

/// The room on the disk of a directory.
pub(crate) fn disk(directory: &Path) -> DiskRoom {
    let Ok(facts) = rustix::fs::statvfs(directory) else { return DiskRoom::default() };
    DiskRoom {
        size_bytes: facts.f_blocks.saturating_mul(facts.f_frsize),
        free_bytes: facts.f_bavail.saturating_mul(facts.f_frsize),
        files_free: facts.f_favail,
        files_max: facts.f_files,
    }
}

/// How many descriptors this process has open, and how many it may have; zeros where the system does not say.
pub(crate) fn descriptors() -> (u64, u64) {
    let max = rustix::process::getrlimit(rustix::process::Resource::Nofile).current.unwrap_or(0);
    // Linux 6.2 and newer say it as the folder's size. To count them takes longer than all other metrics together.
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
        // Counting them takes one, and there is none.
        Err(_) => max,
    }
}

/// What this process uses; zeros where the system does not say.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct ProcessUse {
    /// Since it began, of all its threads.
    pub(crate) cpu_seconds: f64,
    pub(crate) threads: u64,
    pub(crate) virtual_bytes: u64,
    pub(crate) resident_bytes: u64,
}

/// Of all threads of this process, to the nanosecond.
pub(crate) fn cpu_time() -> std::time::Duration {
    rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime).try_into().unwrap_or_default()
}

pub(crate) fn process() -> ProcessUse {
    let text = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    read_stat(&text, rustix::param::clock_ticks_per_second(), rustix::param::page_size() as u64)
}

/// Reads `/proc/PID/stat` (proc_pid_stat(5)).
#[allow(clippy::cast_precision_loss, reason = "for people")]
fn read_stat(text: &str, ticks_per_second: u64, page_bytes: u64) -> ProcessUse {
    // The second field is the program's name, with whatever is in it; the third one follows its last bracket.
    let fields: Vec<&str> =
        text.rsplit_once(')').map(|(_, rest)| rest.split_whitespace().collect()).unwrap_or_default();
    let field = |number: usize| fields.get(number - 3).and_then(|text| text.parse::<u64>().ok()).unwrap_or(0);
    ProcessUse {
        cpu_seconds: (field(14) + field(15)) as f64 / ticks_per_second.max(1) as f64,
        threads: field(20),
        virtual_bytes: field(23),
        resident_bytes: field(24) * page_bytes,
    }
}

/// How much memory this process and those beside it in its control group may use, in bytes; 0 if there is no limit.
pub(crate) fn memory_limit() -> u64 {
    let limit = |path| std::fs::read_to_string(path).ok()?.trim().parse::<u64>().ok();
    let found =
        limit("/sys/fs/cgroup/memory.max").or_else(|| limit("/sys/fs/cgroup/memory/memory.limit_in_bytes"));
    // The older kind says a number that no machine has where there is none.
    found.filter(|bytes| *bytes < 1 << 60).unwrap_or(0)
}

/// What the page cache did not have, since the start; 0 where the system does not say (proc_pid_io(5)).
pub(crate) fn bytes_read_from_disk() -> u64 {
    let text = std::fs::read_to_string("/proc/self/io").unwrap_or_default();
    text.lines().find_map(|line| line.strip_prefix("read_bytes: ")?.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::File;

    #[test]
    fn whoever_cannot_count_them_has_none_left() {
        assert_eq!(open_descriptors(Ok(7), 100), 7);
        assert_eq!(open_descriptors(Err(io::Error::from_raw_os_error(24)), 100), 100);
        assert_eq!(open_descriptors(Err(io::ErrorKind::NotFound.into()), 100), 0, "no such system");
    }

    #[test]
    fn descriptors_are_counted() {
        let before = descriptors().0;
        let more: Vec<_> = (0..50).map(|_| File::open("/proc/self/stat").unwrap()).collect();
        assert!(
            descriptors().0 >= before.saturating_sub(20) + more.len() as u64,
            "others close theirs meanwhile"
        );
    }

    #[test]
    fn a_name_with_brackets_does_not_shift_the_fields() {
        let text = "7 (a ) b (c) S 1 7 7 0 -1 4194560 9 0 0 0 250 50 0 0 20 0 12 0 100 4096000 300 18446744073709551615";
        let found =
            ProcessUse { cpu_seconds: 3.0, threads: 12, virtual_bytes: 4_096_000, resident_bytes: 1_228_800 };
        assert_eq!(read_stat(text, 100, 4096), found);
        assert_eq!(read_stat("", 100, 4096), ProcessUse::default());
        assert!(process().resident_bytes > 0);
    }
}
