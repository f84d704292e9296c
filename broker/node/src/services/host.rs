//! What the machine says of this process and its disk.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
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

/// The threads of the whole machine that run, or wait for a processor, at this instant (proc_loadavg(5)).
pub(crate) struct RunQueue {
    loadavg: Option<File>,
    /// Of the whole machine too, however few of them a container may use.
    processors: usize,
}

impl Default for RunQueue {
    fn default() -> Self {
        let online = std::fs::read_to_string("/sys/devices/system/cpu/online").unwrap_or_default();
        let processors = count_processors(&online).unwrap_or(usize::MAX);
        Self { loadavg: File::open("/proc/loadavg").ok(), processors }
    }
}

impl RunQueue {
    /// Whether others run, and no processor is free beside theirs and the caller's. `false` where the system does not say.
    pub(crate) fn is_crowded(&self) -> bool {
        self.length().is_some_and(|threads| threads >= self.processors.max(2))
    }

    fn length(&self) -> Option<usize> {
        let mut line = [0; 128];
        let read = self.loadavg.as_ref()?.read_at(&mut line, 0).ok()?;
        str::from_utf8(&line[..read]).ok()?.split([' ', '/']).nth(3)?.parse().ok()
    }
}

/// In a list such as `0-3,8` (cpuset(7)).
fn count_processors(list: &str) -> Option<usize> {
    let ranges = list.trim().split(',').map(|range| range.split_once('-').unwrap_or((range, range)));
    ranges.map(|(first, last)| Some((first.parse::<u16>().ok()?..=last.parse().ok()?).count())).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whoever_cannot_count_them_has_none_left() {
        assert_eq!(open_descriptors(Ok(7), 100), 7);
        assert_eq!(open_descriptors(Err(io::Error::from_raw_os_error(24)), 100), 100);
        assert_eq!(open_descriptors(Err(io::ErrorKind::NotFound.into()), 100), 0, "no such system");
    }

    #[test]
    fn a_machine_is_crowded_when_no_processor_is_left_for_a_client() {
        let is_crowded = |threads: &str, processors| {
            let file = tempfile::tempfile().unwrap();
            file.write_all_at(format!("9.00 9.00 9.00 {threads}/300 4711\n").as_bytes(), 0).unwrap();
            RunQueue { loadavg: Some(file), processors }.is_crowded()
        };
        assert!(is_crowded("2", 1) && is_crowded("2", 2) && is_crowded("16", 16));
        assert!(!is_crowded("1", 1) && !is_crowded("1", 2) && !is_crowded("15", 16) && !is_crowded("?", 1));
        assert!(!RunQueue { loadavg: None, processors: 1 }.is_crowded());
        assert!(RunQueue::default().length().is_some());
        assert_eq!(["0\n", "0-3,8,10-11\n", ""].map(count_processors), [Some(1), Some(7), None]);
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
