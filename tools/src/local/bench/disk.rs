//! Measures the disk's own fsync latency, as a baseline for the cluster's figures from the same run.

use crate::support::clock;
use crate::support::output::count;
use anyhow::Context as _;
use raftline_collections::Order;
use serde::Serialize;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

/// The speed of sequential small writes from one thread, each followed by an fsync.
#[derive(Clone, Debug, Serialize)]
pub struct DiskRate {
    /// The rate of 4 KiB `pwrite` and `fdatasync` pairs on a zero-filled file.
    pub syncs_per_second: f64,
    /// The median latency in microseconds.
    pub sync_us_p50: u64,
    /// The 99th percentile latency in microseconds.
    pub sync_us_p99: u64,
}

/// Measures the disk that holds `folder`.
///
/// # Errors
/// The folder is not writable.
pub fn measure(folder: &Path) -> anyhow::Result<DiskRate> {
    let file = tempfile::tempfile_in(folder).with_context(|| {
        format!(
            "cannot write to {} (the --disk-dir folder)",
            folder.display()
        )
    })?;
    let mut times = time_syncs(&file).with_context(|| {
        format!(
            "cannot write and fsync a test file in {} (the --disk-dir folder). Check that disk. The system \
             reported",
            folder.display()
        )
    })?;

    times.order();
    let total: Duration = times.iter().sum();
    let at = |per_cent: usize| {
        let place = (times.len() * per_cent / 100).min(times.len() - 1);
        u64::try_from(times[place].as_micros()).unwrap_or(u64::MAX)
    };

    Ok(DiskRate {
        syncs_per_second: times.len() as f64 / total.as_secs_f64(),
        sync_us_p50: at(50),
        sync_us_p99: at(99),
    })
}

fn time_syncs(file: &File) -> std::io::Result<Vec<Duration>> {
    file.write_all_at(&vec![0; FILE_BYTES], 0)?;
    file.sync_all()?;
    let block = vec![0x5a; BLOCK_BYTES];
    let start = clock::monotonic();
    let mut times = Vec::new();
    let mut at = 0;

    while times.is_empty() || start.elapsed() < MEASURED {
        let begun = clock::monotonic();
        file.write_all_at(&block, at)?;
        file.sync_data()?;
        times.push(begun.elapsed());
        at = (at + BLOCK_BYTES as u64) % FILE_BYTES as u64;
    }

    Ok(times)
}

impl DiskRate {
    /// Formats the result as one line of text.
    pub fn line(&self) -> String {
        format!(
            "disk baseline: {} writes per second (sequential, 4 KiB, each with an fsync); latency p50 {:.2} ms, \
             p99 {:.2} ms\n",
            count(super::report::rounded(self.syncs_per_second)),
            self.sync_us_p50 as f64 / 1000.0,
            self.sync_us_p99 as f64 / 1000.0,
        )
    }
}

const BLOCK_BYTES: usize = 4096;
const FILE_BYTES: usize = 16 << 20;
const MEASURED: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_names_a_missing_folder() {
        let error = measure(Path::new("/nowhere/at/all")).expect_err("it is not there");
        assert!(
            format!("{error:#}").contains("/nowhere/at/all"),
            "{error:#}"
        );
    }

    #[test]
    fn syncs_are_counted() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let rate = measure(folder.path()).expect("it can be written to");
        assert!(
            rate.syncs_per_second > 0.0 && rate.sync_us_p50 <= rate.sync_us_p99,
            "{rate:?}"
        );
    }
}
