//! Tracks the journal writes whose fsyncs are running (docs/decisions/0054).
//!
//! Several may run at once, under three rules:
//!
//! - Each fsync uses an `open` of its own, made before its write. Linux reports a write error once per open file
//!   description, so one of two fsyncs that shared it would appear to succeed.
//! - A write starts only after the previous one has reached the file. A direct write ends with zeros, which would
//!   otherwise overwrite later records.
//! - A write counts as durable only once all earlier ones do.

use crate::disk::{Disk, DiskFile};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;

/// The most fsyncs of one journal that run at once.
const RUNNING_MAX: usize = 6;

/// How far a journal write has got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteStage {
    Queued,
    Written,
    /// The write failed, so the logs' own files are fsynced instead.
    Refused,
    Durable,
}

/// The journal writes that do not count as durable yet, oldest first, and the descriptors for further ones.
pub(super) struct RunningWrites<F> {
    running: VecDeque<RunningWrite<F>>,
    spare_files: Vec<Arc<F>>,
}

struct RunningWrite<F> {
    half: usize,
    at: u64,
    file: Arc<F>,
    stage: Arc<Mutex<WriteStage>>,
}

/// One write's place among the running writes.
pub(super) struct WriteTurn<F> {
    /// The descriptor for its fsync.
    pub(super) file: Arc<F>,
    /// The offset below which its half is durable.
    pub(super) synced: u64,
    pub(super) stage: Arc<Mutex<WriteStage>>,
}

impl<F: DiskFile> RunningWrites<F> {
    /// Starts with the journal's own descriptor, if the file exists.
    pub(super) fn new(file: Option<Arc<F>>) -> Self {
        Self {
            running: VecDeque::new(),
            spare_files: file.into_iter().collect(),
        }
    }

    /// Returns whether another write may start now. Opens the journal in `dir` once more if that is necessary.
    pub(super) fn prepare(&mut self, disk: &impl Disk<File = F>, dir: &Path) -> bool {
        let is_durable = |write: &mut RunningWrite<F>| *write.stage.lock() == WriteStage::Durable;
        while let Some(write) = self.running.pop_front_if(is_durable) {
            self.spare_files.push(write.file);
        }

        let Some(last) = self.running.back() else {
            return true;
        };
        if *last.stage.lock() == WriteStage::Queued {
            return false;
        }

        if self.spare_files.is_empty() && self.running.len() < RUNNING_MAX {
            // The name belongs to another file if someone has replaced the journal.
            let is_journal = |file: &Arc<F>| matches!((file.birth(), last.file.birth()), (Ok(found), Ok(own)) if found == own);
            self.spare_files
                .extend(disk.open(&super::path(dir)).ok().filter(is_journal));
        }
        !self.spare_files.is_empty()
    }

    /// Registers a write at offset `at` of a half. [`RunningWrites::prepare`] must have allowed it.
    pub(super) fn begin(&mut self, half: usize, at: u64) -> WriteTurn<F> {
        let file = self.spare_files.pop().expect("the write was prepared");
        let oldest = self.running.iter().find(|write| write.half == half);
        let synced = oldest.map_or(at, |write| write.at);
        let stage = Arc::new(Mutex::new(WriteStage::Queued));

        self.running.push_back(RunningWrite {
            half,
            at,
            file: Arc::clone(&file),
            stage: Arc::clone(&stage),
        });
        WriteTurn {
            file,
            synced,
            stage,
        }
    }
}
