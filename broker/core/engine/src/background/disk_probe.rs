//! Probes the disk while no shard is writing. Otherwise a disk that hangs under an idle broker would go unnoticed until
//! a client writes.
//!
//! The probe costs two small fsynced writes a second to its own file. It runs only while another broker could take over
//! this broker's leaderships.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::Builder;

use crate::limits;
use crate::threads::heartbeat::ShardActivity;
use crate::view::NodeView;
use raftline_common::clock::Clock;

/// The handle of the thread that detects a hung disk with small test writes. The thread exits when this is dropped. It
/// is never joined, so a hung disk blocks no other thread.
pub(crate) struct DiskProbe {
    _stop: mpsc::Sender<()>,
}

impl DiskProbe {
    /// Starts the probe thread.
    ///
    /// # Errors
    /// Fails if the thread cannot be spawned.
    pub(crate) fn start(
        data_dir: &Path,
        busy: Arc<ShardActivity>,
        clock: Clock,
        view: Arc<NodeView>,
    ) -> io::Result<Self> {
        let (stop, stopped) = mpsc::channel();
        let path = data_dir.join(NAME);
        let builder = Builder::new()
            .name("disk-probe".into())
            .stack_size(limits::SMALL_STACK_BYTES);
        builder.spawn(move || {
            let mut file = None;
            let mut last = clock.monotonic();
            while stopped.recv_timeout(limits::DISK_PROBE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let now = clock.monotonic();
                // Without a live peer, no broker could take over.
                if !view.alive().is_empty() && !busy.is_disk_known(last) {
                    busy.begin_probe(now);
                    // An error also shows that the disk responds.
                    if let Err(error) = probe(&path, &mut file) {
                        tracing::debug!(file = %path.display(), %error,
                            "a periodic test write to the data directory failed. No records are affected. \
                             Check the disk if this repeats");
                    }
                    busy.end_probe(clock.monotonic());
                }

                last = now;
            }
        })?;

        Ok(Self { _stop: stop })
    }
}

/// Overwrites one byte and fsyncs it. Once the file exists, this changes only one block of the file system.
fn probe(path: &PathBuf, file: &mut Option<File>) -> io::Result<()> {
    let file = match file {
        Some(file) => file,
        None => file.insert(
            OpenOptions::new()
                .create(true)
                .truncate(false)
                .write(true)
                .open(path)?,
        ),
    };

    file.write_all_at(b"?", 0)?;
    file.sync_data()
}

/// The name of the probe file, whose content is irrelevant.
const NAME: &str = "probe";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probes_overwrite_one_byte_of_one_file() {
        let dir = tempfile::tempdir().expect("a folder");
        let path = dir.path().join(NAME);
        let mut file = None;
        for _ in 0..3 {
            probe(&path, &mut file).expect("the disk works");
        }
        assert_eq!(std::fs::read(&path).expect("it is there"), b"?");
        assert!(probe(&dir.path().join("nowhere/probe"), &mut None).is_err());
    }
}
