//! The latency of each record, for who wants to lay it beside something else that happened.

use crate::clock;
use anyhow::Context as _;
use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// A CSV file that all tasks of a bench write to. By default there is none, and nothing is done.
#[derive(Clone, Debug, Default)]
pub struct LatencyLog(Option<Arc<LatencyFile>>);

#[derive(Debug)]
struct LatencyFile {
    path: PathBuf,
    /// Or the first failure, which waits for the end: the figures are good without the file.
    lines: Mutex<io::Result<BufWriter<File>>>,
}

impl LatencyLog {
    /// # Errors
    /// The file cannot be written.
    pub fn create(path: Option<&Path>) -> anyhow::Result<Self> {
        let Some(path) = path else { return Ok(Self::default()) };
        let lines = Mutex::new(File::create(path).map(BufWriter::new));
        let log = Self(Some(Arc::new(LatencyFile { path: path.to_owned(), lines })));
        log.write(|lines| writeln!(lines, "due_unix_us,until,latency_us"));
        log.flush().map(|()| log)
    }

    /// Adds a record that has been `acknowledged` or `consumed` just now.
    pub fn note(&self, until: &str, latency: Duration) {
        self.write(|lines| {
            let due = clock::wall().saturating_sub(latency);
            writeln!(lines, "{},{until},{}", due.as_micros(), latency.as_micros())
        });
    }

    /// # Errors
    /// Some line so far was not written.
    pub fn flush(&self) -> anyhow::Result<()> {
        self.write(BufWriter::flush);
        let Some(file) = &self.0 else { return Ok(()) };
        let lines = file.lines.lock().unwrap_or_else(PoisonError::into_inner);
        lines.as_ref().map(drop).map_err(|error| anyhow::anyhow!("{error}")).with_context(|| {
            format!("cannot write {}: name another file with --latency-log", file.path.display())
        })
    }

    fn write(&self, write: impl FnOnce(&mut BufWriter<File>) -> io::Result<()>) {
        let Some(file) = &self.0 else { return };
        let mut lines = file.lines.lock().unwrap_or_else(PoisonError::into_inner);
        if let Ok(Err(error)) = lines.as_mut().map(write) {
            *lines = Err(error);
        }
    }
}
