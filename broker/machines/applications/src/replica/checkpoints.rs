//! Lets a persistent state survive a restart. A *checkpoint* holds all that a replica knows apart from the
//! application's state, and the application stores both in one transaction.
//!
//! A checkpoint is only a shortcut: the log always suffices to rebuild the state, so any doubt ends in a rebuild.

use super::loader::Phase;
use super::schedule::Schedule;
use super::{Replica, failure, size};
use crate::application::Fault;
use crate::fields::{Fields, encode};
use crate::limits::{CHECKPOINT_BYTES, CHECKPOINT_DELAY};
use crate::record::LogRecord;
use crate::sessions::Sessions;
use alloc::format;
use alloc::vec::Vec;
use core::sync::atomic::Ordering;
use raftline_machines::history::LogHistory;
use raftline_machines::machine::State;
use raftline_machines::progress::Activity;
use raftline_proto::ids::Offset;
use raftline_proto::time::Monotonic;

/// The records that a persistent state has applied since its last checkpoint.
pub(super) struct Changes {
    last: Fingerprint,
    /// The size of the commands.
    bytes: usize,
    /// When the checkpoint is due, or `None` until the next tick has read the clock.
    due_at: Option<Monotonic>,
}

/// The identity of a record. After a setback, the same offset may hold a record with another fingerprint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Fingerprint([u64; 4]);

/// The log's history, according to the metadata.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Origin {
    /// Half of the topic's random id.
    pub topic: u64,
    /// The history stamp of the log's latest setback, or 0.
    pub setback: u64,
}

struct Checkpoint {
    /// The offset of the last applied record.
    offset: Offset,
    last: Fingerprint,
    origin: Origin,
    schedule: Schedule,
    sessions: Sessions,
}

impl Origin {
    pub fn of(history: &LogHistory) -> Self {
        Self {
            topic: history.own_topic_id().map_or(0, |id| (id.0 >> 64) as u64),
            setback: history.own_setback().map_or(0, |setback| setback.stamp.0),
        }
    }

    /// Returns whether a state from `stored` can belong to this log. After a start, the metadata may lack a setback that
    /// the state knows of.
    fn continues(self, stored: Self) -> bool {
        self.topic == stored.topic && self.setback <= stored.setback
    }
}

impl Fingerprint {
    fn of(record: &LogRecord) -> Self {
        Self(match record {
            LogRecord::OpenSession { nonce } => [0, 0, *nonce, 0],
            LogRecord::Command {
                term,
                time,
                command,
                ..
            } => [
                term.0,
                time.0.cast_unsigned(),
                command.session.0,
                command.sequence,
            ],
            LogRecord::Part(part) => {
                let mix =
                    |hash: u64, byte: &u8| hash.wrapping_mul(31).wrapping_add(u64::from(*byte));
                let end = part.bytes().iter().rev().take(FINGERPRINT_BYTES);

                [0, part.up_to.0, part.number, end.fold(1, mix)]
            }
        })
    }
}

impl Checkpoint {
    fn decode(encoded: &[u8]) -> Option<Self> {
        let mut fields = Fields(encoded);
        if fields.byte()? != VERSION {
            return None;
        }

        let offset = Offset(fields.number()?);
        let origin = Origin {
            topic: fields.number()?,
            setback: fields.number()?,
        };
        let mut last = Fingerprint([0; 4]);
        for number in &mut last.0 {
            *number = fields.number()?;
        }

        Some(Self {
            offset,
            last,
            origin,
            schedule: Schedule::read(&mut fields)?,
            sessions: Sessions::decode(fields.0)?,
        })
    }
}

impl Replica {
    /// Notes a record that is being applied.
    pub(super) fn note_change(&mut self, record: &LogRecord) {
        if !self.application.is_persistent() {
            return;
        }

        let last = Fingerprint::of(record);
        let changes = self.changes.get_or_insert(Changes {
            last,
            bytes: 0,
            due_at: None,
        });
        changes.last = last;

        let is_urgent = if let LogRecord::Part(part) = record {
            // The log before this snapshot will be deleted, and an older checkpoint could not be used without it. The
            // last part spares a restart from reading the snapshot.
            part.number == 0 || part.is_last()
        } else {
            changes.bytes += size(record);
            changes.bytes >= CHECKPOINT_BYTES
        };
        if is_urgent {
            changes.due_at = Some(Monotonic::ZERO);
        }
    }

    pub(super) fn checkpoint_deadline(&self) -> Option<Monotonic> {
        let changes = self.changes.as_ref()?;
        Some(changes.due_at.unwrap_or(Monotonic::ZERO))
    }

    pub(super) fn write_checkpoint_if_due(&mut self, now: Monotonic) {
        if let Some(changes) = &mut self.changes
            && *changes.due_at.get_or_insert(now + CHECKPOINT_DELAY) <= now
        {
            self.write_checkpoint();
        }
    }

    /// Commits the application's state, if it has changed. A fault stops the replica.
    pub(super) fn write_checkpoint(&mut self) {
        let Some(changes) = self.changes.take() else {
            return;
        };
        // A failed command may have changed a part of the state.
        if !self.is_serving() {
            return;
        }

        let checkpoint = self.encode_checkpoint(changes.last);
        let committed = self
            .progress
            .track(Activity::Change, || self.application.commit(checkpoint));

        if let Err(fault) = committed {
            self.failure = Some(failure("committing its state", &fault));
        }
    }

    fn encode_checkpoint(&self, last: Fingerprint) -> Vec<u8> {
        let numbers = [
            &[self.next.0 - 1, self.origin.topic, self.origin.setback][..],
            &last.0,
        ]
        .concat();

        let mut encoded = encode(VERSION, &numbers, &[]);
        self.schedule.write(&mut encoded);
        encoded.extend_from_slice(&self.sessions.encode());

        encoded
    }

    /// Opens the stored state. It serves nothing until [`Replica::verify_stored`] has seen its last record.
    pub(super) fn open_stored(&mut self) {
        let encoded = match self.application.resume() {
            Ok(Some(encoded)) => encoded,
            Ok(None) => return,
            Err(fault) if self.application.is_disk_full() => {
                self.may_resume = true;
                self.failure = Some(failure("opening its stored state", &fault));
                return;
            }
            Err(Fault::Error(why) | Fault::Panic(why)) => {
                return self.reject_stored(&format!("cannot be opened ({why})"));
            }
        };

        let Some(checkpoint) = Checkpoint::decode(&encoded) else {
            return self.reject_stored("has a checkpoint in an unknown format");
        };
        if !self.origin.continues(checkpoint.origin) {
            return self.reject_stored(OTHER_HISTORY);
        }

        self.next = checkpoint.offset;
        self.schedule = checkpoint.schedule;
        self.sessions = checkpoint.sessions;
        self.phase = Phase::Stored(checkpoint.origin, checkpoint.last);
    }

    /// Compares the stored state's last record with the one that the log has at its offset.
    pub(super) fn verify_stored(&mut self, origin: Origin, last: Fingerprint, record: &LogRecord) {
        if self.origin.continues(origin) && Fingerprint::of(record) == last {
            self.next = Offset(self.next.0 + 1);
            self.phase = Phase::Ready;
            self.counts.resumes.fetch_add(1, Ordering::Relaxed);
        } else {
            self.reject_stored(OTHER_HISTORY);
            self.phase = Phase::Rejected;
        }
    }

    pub(super) fn reject_stored(&mut self, finding: &str) {
        self.clear();
        self.notice = Some(format!(
            "the state machine's stored state {finding}, so it is rebuilt from the log. No action is needed"
        ));
    }
}

const OTHER_HISTORY: &str = "is from another topic, or from before a restore or an unsafe recovery";

/// The first byte of a checkpoint.
const VERSION: u8 = 1;

/// The number of bytes of a snapshot part that its fingerprint covers.
const FINGERPRINT_BYTES: usize = 256;
