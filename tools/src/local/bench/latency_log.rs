//! Writes each record's latency to a CSV file, for correlation with other events.

use crate::support::clock;
use crate::support::failure::{Code, failure};
use anyhow::Context as _;
use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// A CSV file shared by all tasks of a benchmark. The default value has no file and discards everything.
#[derive(Clone, Debug, Default)]
pub struct LatencyLog(Option<Arc<LatencyFile>>);

#[derive(Debug)]
struct LatencyFile {
    path: PathBuf,
    /// The writer, or the first write error. The error is reported at the end, since the results are valid without the
    /// file.
    lines: Mutex<io::Result<BufWriter<File>>>,
}

impl LatencyLog {
    /// Creates the file and writes its header, if there is a path.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn create(path: Option<&Path>) -> anyhow::Result<Self> {
        let Some(path) = path else {
            return Ok(Self::default());
        };
        let lines = Mutex::new(File::create(path).map(BufWriter::new));
        let log = Self(Some(Arc::new(LatencyFile {
            path: path.to_owned(),
            lines,
        })));
        log.write(|lines| writeln!(lines, "due_unix_us,until,latency_us"));
        log.flush().map(|()| log)
    }

    /// Writes a line with the scheduled time and latency of a record. `until` names the event that ended the
    /// measurement: `acknowledged` or `consumed`.
    pub fn note(&self, until: &str, latency: Duration) {
        self.write(|lines| {
            let due = clock::wall().saturating_sub(latency);
            writeln!(lines, "{},{until},{}", due.as_micros(), latency.as_micros())
        });
    }

    /// Writes the buffered lines.
    ///
    /// # Errors
    /// This or any earlier write failed.
    pub fn flush(&self) -> anyhow::Result<()> {
        self.write(BufWriter::flush);
        let Some(file) = &self.0 else { return Ok(()) };

        let lines = file.lines.lock().unwrap_or_else(PoisonError::into_inner);
        lines
            .as_ref()
            .map(drop)
            .map_err(|error| failure!(Code::Io, "{error}"))
            .with_context(|| {
                format!(
                    "cannot write {} (the --latency-log file)",
                    file.path.display()
                )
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
