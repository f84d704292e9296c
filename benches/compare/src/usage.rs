//! Processor time, as Linux accounts it. All in seconds.

use anyhow::Context as _;
use rustix::time::{ClockId, clock_gettime};
use std::fs;

/// User and system time of all threads that a process has or had.
pub fn of_process(id: u32) -> anyhow::Result<f64> {
    let stat =
        fs::read_to_string(format!("/proc/{id}/stat")).with_context(|| format!("process {id} is gone"))?;
    Ok(name_and_seconds(&stat).with_context(|| format!("/proc/{id}/stat cannot be understood"))?.1)
}

/// What the JIT compilers of a JVM have used; nothing for any other process.
pub fn of_compilers(id: u32) -> f64 {
    let threads = fs::read_dir(format!("/proc/{id}/task")).into_iter().flatten().flatten();
    let stats = threads.filter_map(|thread| fs::read_to_string(thread.path().join("stat")).ok());
    let compiling = |stat: String| {
        name_and_seconds(&stat).filter(|(name, _)| name.contains("CompilerThre")).map(|(_, seconds)| seconds)
    };
    stats.filter_map(compiling).fold(0.0, |sum, seconds| sum + seconds)
}

/// The load and its client libraries are threads of this process.
pub fn of_kit() -> f64 {
    read(ClockId::ProcessCPUTime)
}

/// Of the caller alone, to the nanosecond.
pub fn of_thread() -> f64 {
    read(ClockId::ThreadCPUTime)
}

/// How many processors the machine has, and how long they have been idle together.
pub fn processors_and_idle() -> anyhow::Result<(usize, f64)> {
    let stat = fs::read_to_string("/proc/stat").context("the kit needs Linux's /proc")?;
    let processors = stat.lines().skip(1).filter(|line| line.starts_with("cpu")).count();
    // The fourth number is idle, the fifth idle while a disk is waited for.
    let idle = two_ticks(stat.split_whitespace().skip(4)).context("/proc/stat cannot be understood")?;
    Ok((processors, idle))
}

/// How long the processors of a virtual machine had work, and the hypervisor ran others.
pub fn stolen() -> anyhow::Result<f64> {
    let stat = fs::read_to_string("/proc/stat")?;
    let ticks: f64 = stat.split_whitespace().nth(8).context("/proc/stat cannot be understood")?.parse()?;
    Ok(ticks / rustix::param::clock_ticks_per_second() as f64)
}

fn name_and_seconds(stat: &str) -> Option<(&str, f64)> {
    // The name stands in brackets, and may have spaces and brackets in it.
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
