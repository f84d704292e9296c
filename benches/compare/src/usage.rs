//! Reads the resource usage of processes from Linux. CPU times are in seconds.

use anyhow::Context as _;
use rustix::time::{ClockId, clock_gettime};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;

/// The CPU time of each running thread, by thread id. It has nanosecond resolution, whereas [`of_process`] counts in
/// steps of 10 ms.
pub struct ThreadTimes(BTreeMap<OsString, f64>);

impl ThreadTimes {
    pub fn read(processes: impl Iterator<Item = u32>) -> anyhow::Result<Self> {
        let mut times = BTreeMap::new();
        for id in processes {
            for thread in fs::read_dir(format!("/proc/{id}/task"))?.flatten() {
                // The thread may have exited since it was listed.
                let stat = fs::read_to_string(thread.path().join("schedstat")).unwrap_or_default();
                if let Some((nanoseconds, _)) = stat.split_once(' ') {
                    times.insert(thread.file_name(), nanoseconds.parse::<f64>()? / 1e9);
                }
            }
        }

        anyhow::ensure!(!times.is_empty(), "this kernel has no /proc/PID/schedstat");
        Ok(Self(times))
    }

    /// Returns the CPU time used since `earlier`, without the threads that have exited.
    pub fn seconds_since(&self, earlier: &Self) -> f64 {
        self.0
            .iter()
            .map(|(id, seconds)| seconds - earlier.0.get(id).unwrap_or(&0.0))
            .sum()
    }
}

/// Returns the user and system CPU time of a process, including threads that have exited.
pub fn of_process(id: u32) -> anyhow::Result<f64> {
    let stat = fs::read_to_string(format!("/proc/{id}/stat"))
        .with_context(|| format!("process {id} is gone"))?;
    Ok(name_and_seconds(&stat)
        .with_context(|| format!("/proc/{id}/stat cannot be understood"))?
        .1)
}

/// Returns the CPU time of a JVM's JIT compiler threads, or zero if the process is not a JVM.
pub fn of_compilers(id: u32) -> f64 {
    let threads = fs::read_dir(format!("/proc/{id}/task"))
        .into_iter()
        .flatten()
        .flatten();
    let stats = threads.filter_map(|thread| fs::read_to_string(thread.path().join("stat")).ok());
    let compiling = |stat: String| {
        name_and_seconds(&stat)
            .filter(|(name, _)| name.contains("CompilerThre"))
            .map(|(_, seconds)| seconds)
    };

    stats
        .filter_map(compiling)
        .fold(0.0, |sum, seconds| sum + seconds)
}

/// Returns a memory figure of `/proc/PID/status`, such as `VmRSS`.
pub fn memory_kib(id: u32, field: &str) -> anyhow::Result<f64> {
    let status = fs::read_to_string(format!("/proc/{id}/status"))?;
    let value = status
        .lines()
        .find_map(|line| line.strip_prefix(field)?.split_whitespace().nth(1));
    Ok(value
        .with_context(|| format!("process {id} has no {field}"))?
        .parse()?)
}

/// Returns the number of a process's open descriptors.
pub fn descriptors(id: u32) -> anyhow::Result<usize> {
    Ok(fs::read_dir(format!("/proc/{id}/fd"))?.count())
}

/// Returns the CPU time of this process, which contains the load generator and the client libraries.
pub fn of_kit() -> f64 {
    read(ClockId::ProcessCPUTime)
}

/// Returns the CPU time of the calling thread, with nanosecond resolution.
pub fn of_thread() -> f64 {
    read(ClockId::ThreadCPUTime)
}

/// Returns the number of CPUs and their total idle time.
pub fn processors_and_idle() -> anyhow::Result<(usize, f64)> {
    let stat = fs::read_to_string("/proc/stat").context("the kit needs Linux's /proc")?;
    let processors = stat
        .lines()
        .skip(1)
        .filter(|line| line.starts_with("cpu"))
        .count();
    // The fourth number is idle time, and the fifth is iowait.
    let idle =
        two_ticks(stat.split_whitespace().skip(4)).context("/proc/stat cannot be understood")?;
    Ok((processors, idle))
}

/// Returns the steal time, during which this virtual machine had work but the hypervisor ran others.
pub fn stolen() -> anyhow::Result<f64> {
    let stat = fs::read_to_string("/proc/stat")?;
    let ticks: f64 = stat
        .split_whitespace()
        .nth(8)
        .context("/proc/stat cannot be understood")?
        .parse()?;
    Ok(ticks / rustix::param::clock_ticks_per_second() as f64)
}

fn name_and_seconds(stat: &str) -> Option<(&str, f64)> {
    // The name is in parentheses, and may itself contain spaces and parentheses.
    let (name, fields) = stat.split_once('(')?.1.rsplit_once(')')?;
    Some((name, two_ticks(fields.split_whitespace().skip(11))?))
}

fn two_ticks<'a>(mut fields: impl Iterator<Item = &'a str>) -> Option<f64> {
    let ticks = fields.next()?.parse::<f64>().ok()? + fields.next()?.parse::<f64>().ok()?;
    Some(ticks / rustix::param::clock_ticks_per_second() as f64)
}

fn read(clock: ClockId) -> f64 {
    let time = clock_gettime(clock);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}
