//! Builds a replica's state from the committed log.
//!
//! A log is deleted only below a complete snapshot. A replica that finds records missing therefore reads the rest twice:
//! first for the parts of a snapshot, and then, from the offset at which that snapshot was frozen, for the commands.

use super::checkpoints::{Fingerprint, Origin};
use super::schedule::Schedule;
use super::{Replica, failure};
use crate::record::{LogRecord, Part, PartContent};
use crate::sessions::Sessions;
use alloc::format;
use alloc::vec::Vec;
use core::sync::atomic::Ordering;
use raftline_machines::machine::{Integrity, LoadError, State};
use raftline_machines::progress::Activity;
use raftline_proto::batch::Record;
use raftline_proto::ids::Offset;

pub(super) enum Phase {
    /// Nothing is loaded, and the application has not been started.
    Empty,
    /// A stored state is open, and the log must show that its last record has this fingerprint.
    Stored(Origin, Fingerprint),
    /// The stored state was dropped, and the runtime must go back to the start of the log.
    Rejected,
    /// Records are missing, so the replica looks for a snapshot.
    Searching {
        /// The first offset after the missing records, once it has been read.
        from: Option<Offset>,
        restore: Option<Restore>,
    },
    /// A snapshot is restored, and the runtime must go back to the first command after it.
    Restored,
    Ready,
}

/// The progress of restoring a snapshot, which may turn out to be incomplete.
pub(super) struct Restore {
    up_to: Offset,
    parts: u64,
    sessions: Vec<u8>,
}

impl State for Replica {
    fn load(&mut self, record: &Record<'_>) -> Result<(), LoadError> {
        self.start_if_empty();
        if let Some(error) = self.failure.take() {
            return Err(error);
        }

        let offset = record.offset;
        let decoded = record
            .value
            .and_then(LogRecord::decode)
            .ok_or_else(|| LoadError::unreadable(format!("the record at offset {offset}")))?;

        if let Phase::Stored(origin, last) = self.phase {
            self.verify_stored(origin, last, &decoded);
            return Ok(());
        }

        let Phase::Searching { from, .. } = &mut self.phase else {
            return self.execute(&decoded).map(drop);
        };

        // A snapshot is of no use without all the commands that follow it.
        let from = *from.get_or_insert(offset);
        if let LogRecord::Part(part) = decoded
            && part.up_to >= from
        {
            self.restore_part(part)?;
        }

        Ok(())
    }

    fn restore(&mut self, _: &[u8]) -> Result<u64, LoadError> {
        Err(LoadError::newer_format("a snapshot outside the records"))
    }

    fn resume(&mut self) -> Option<Offset> {
        if core::mem::take(&mut self.may_resume) {
            self.open_stored();
        }

        if matches!(self.phase, Phase::Stored(..)) {
            Some(self.next)
        } else {
            None
        }
    }

    fn note_gap(&mut self) {
        if matches!(self.phase, Phase::Stored(..)) {
            self.reject_stored("is older than the start of the log");
        }

        self.clear();
        self.phase = Phase::Searching {
            from: None,
            restore: None,
        };
    }

    fn caught_up(&mut self) -> Integrity {
        self.start_if_empty();

        if self.is_serving() {
            Integrity::Exact
        } else {
            Integrity::Incomplete
        }
    }

    /// Refuses, because an application must not mistake an empty state for its data.
    fn salvage(&mut self) {
        let detail = "the part of its log that was recovered holds no complete snapshot. Restore the cluster from a \
                      backup, or delete the group";
        self.failure = Some(LoadError::Application {
            detail: detail.into(),
        });
    }

    fn clear(&mut self) {
        // The last checkpoint is intact, and a rebuild would need even more space.
        self.may_resume |= matches!(self.phase, Phase::Ready) && self.application.is_disk_full();

        self.application.stop();
        self.phase = Phase::Empty;
        self.next = Offset::ZERO;
        self.sessions = Sessions::default();
        self.schedule = Schedule::default();
        self.changes = None;
    }

    fn take_rewind(&mut self) -> Option<Offset> {
        self.phase = match self.phase {
            Phase::Restored => Phase::Ready,
            Phase::Rejected => Phase::Empty,
            Phase::Empty | Phase::Stored(..) | Phase::Searching { .. } | Phase::Ready => {
                return None;
            }
        };

        Some(self.next)
    }

    fn take_failure(&mut self) -> Option<LoadError> {
        self.failure.take()
    }
}

impl Replica {
    fn start_if_empty(&mut self) {
        if matches!(self.phase, Phase::Empty) && self.failure.is_none() {
            self.may_resume = false;
            match self.application.start() {
                Ok(()) => self.phase = Phase::Ready,
                Err(fault) => self.failure = Some(failure("starting", &fault)),
            }
        }
    }

    fn restore_part(&mut self, part: Part) -> Result<(), LoadError> {
        let Phase::Searching { restore, .. } = &mut self.phase else {
            return Ok(());
        };

        // A first part also means that the snapshot before it will never be completed.
        if part.number == 0 {
            self.may_resume = false;
            self.application.stop();
            self.application
                .start()
                .map_err(|fault| failure("starting", &fault))?;
            *restore = Some(Restore {
                up_to: part.up_to,
                parts: 0,
                sessions: Vec::new(),
            });
        }

        restore.take_if(|restore| (restore.up_to, restore.parts) != (part.up_to, part.number));
        let Some(restore) = restore else {
            return Ok(());
        };
        restore.parts += 1;

        let is_last = part.is_last();
        match part.content {
            PartContent::Sessions(bytes) => restore.sessions.extend_from_slice(&bytes),
            PartContent::State(chunk) => self
                .progress
                .track(Activity::Change, || self.application.restore(chunk))
                .map_err(|fault| failure("restoring a snapshot", &fault))?,
        }

        if is_last {
            self.sessions = Sessions::decode(&restore.sessions)
                .ok_or_else(|| LoadError::unreadable("the sessions in a snapshot"))?;
            self.next = part.up_to;
            self.phase = Phase::Restored;
            self.counts.restores.fetch_add(1, Ordering::Relaxed);
        }

        Ok(())
    }
}
