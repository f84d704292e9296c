//! Writes the leader's snapshots into the log, and then deletes the log before them. Only one part is uncommitted at a
//! time, which bounds both the memory and the delay for commands.

use super::schedule::Schedule;
use super::{Leader, Replica, failure};
use crate::application::Fault;
use crate::limits::{
    CHUNK_BYTES, CHUNK_PAUSE, CHUNK_WARNING_TIME, PART_RETRY_PAUSE, SNAPSHOT_REQUESTS_MAX,
    SNAPSHOT_RETRY_PAUSE, TRIM_ATTEMPTS, TRIM_DELAY,
};
use crate::messages::Answer;
use crate::record::{LogRecord, Part, PartContent};
use alloc::string::String;
use alloc::vec::Vec;
use alloc::{format, vec};
use bytes::Bytes;
use core::sync::atomic::Ordering;
use raftline_machines::machine::{Output, Outputs};
use raftline_machines::progress::Activity;
use raftline_proto::ids::Offset;
use raftline_proto::time::Monotonic;
use raftline_shard::types::RequestId;

#[derive(Default)]
pub(super) struct SnapshotWriter {
    snapshot: Option<OpenSnapshot>,
    /// The requests for a snapshot that has not begun.
    requests: Vec<RequestId>,
    paused_until: Option<Monotonic>,
    trim: Option<PlannedTrim>,
    /// The deletion that the runtime must request now.
    pub due_trim: Option<Offset>,
    /// The reason why snapshots fail, until one succeeds.
    pub warning: Option<String>,
}

struct OpenSnapshot {
    up_to: Offset,
    /// The number of committed parts.
    parts: u64,
    /// The encoded sessions that are in no part yet.
    sessions: Bytes,
    /// The next part, which is kept until it commits because the log may reject it.
    part: Option<Part>,
    is_appending: bool,
    progressed_at: Monotonic,
    /// The requests that arrived before the state was frozen.
    requests: Vec<RequestId>,
}

struct PlannedTrim {
    at: Monotonic,
    below: Offset,
    attempts: u32,
}

impl SnapshotWriter {
    pub fn deadline(&self) -> Option<Monotonic> {
        let trim = self.trim.as_ref().map(|trim| trim.at);
        self.paused_until.into_iter().chain(trim).min()
    }

    /// Plans the deletion for the last snapshot. An earlier plan that has not been attempted stays, because frequent
    /// snapshots would otherwise postpone the deletion forever.
    pub fn plan_trim(&mut self, now: Monotonic, schedule: &Schedule) {
        if let Some(below) = schedule.replaced_below()
            && self
                .trim
                .as_ref()
                .is_none_or(|trim| trim.attempts > 0 && trim.below < below)
        {
            self.trim = Some(PlannedTrim {
                at: now + TRIM_DELAY,
                below,
                attempts: 0,
            });
        }
    }

    pub fn tick(&mut self, now: Monotonic, schedule: &Schedule) {
        self.paused_until.take_if(|until| *until <= now);

        if let Some(trim) = self.trim.as_mut().filter(|trim| trim.at <= now) {
            self.due_trim = Some(trim.below);
            trim.at = now + TRIM_DELAY * (1 << trim.attempts);
            trim.attempts += 1;

            self.plan_trim(now, schedule);
            self.trim.take_if(|trim| trim.attempts >= TRIM_ATTEMPTS);
        }
    }

    /// Forgets the open snapshot, and answers all requests.
    pub fn cancel(&mut self, answer: &Answer, outputs: &mut Outputs<Replica>) {
        self.close(answer, outputs);
        respond(core::mem::take(&mut self.requests), answer, outputs);
    }

    /// Forgets the open snapshot, and answers the requests that wait for it.
    fn close(&mut self, answer: &Answer, outputs: &mut Outputs<Replica>) {
        if let Some(snapshot) = self.snapshot.take() {
            respond(snapshot.requests, answer, outputs);
        }
    }

    /// Plans to append the uncommitted part again. If the first copy commits after all, the runtime ends this
    /// leadership before it appends the second.
    pub fn roll_back(&mut self, now: Monotonic) {
        if let Some(snapshot) = self
            .snapshot
            .as_mut()
            .filter(|snapshot| snapshot.is_appending)
        {
            snapshot.is_appending = false;
            self.paused_until = Some(now + PART_RETRY_PAUSE);
        }
    }
}

impl Replica {
    /// Makes a request wait for the next snapshot. Returns false if it cannot.
    pub(super) fn queue_snapshot_request(&mut self, id: RequestId) -> bool {
        if self.is_serving()
            && let Some(leader) = &mut self.leader
            // The stream of a cancelled snapshot normally ends soon, so it must not fail the request.
            && (leader.writer.snapshot.is_some() || !self.application.is_writing_snapshot())
            && leader.writer.requests.len() < SNAPSHOT_REQUESTS_MAX
        {
            leader.writer.requests.push(id);
            return true;
        }

        false
    }

    /// Starts a snapshot or appends its next part, if either is due.
    pub(super) fn write_snapshot(&mut self, now: Monotonic, outputs: &mut Outputs<Self>) {
        match self.next_part(now) {
            Ok(None) => {}
            Ok(Some(part)) => outputs.push(Output::Append {
                records: vec![LogRecord::Part(part)],
            }),
            Err(fault) if self.application.is_damaged() => {
                self.failure = Some(failure("reading its stored state", &fault));
            }
            // A snapshot only reads the state, and would panic on the next leader too.
            Err(Fault::Error(why) | Fault::Panic(why)) => {
                self.application.end_snapshot();
                let Some(leader) = &mut self.leader else {
                    return;
                };

                let warning = format!(
                    "the state machine failed to write a snapshot, so the log keeps growing: {why}"
                );
                leader.writer.cancel(&Answer::Invalid(why), outputs);
                leader.writer.paused_until = Some(now + SNAPSHOT_RETRY_PAUSE);
                if leader.writer.warning.replace(warning.clone()).is_none() {
                    outputs.push(Output::Notice(warning));
                }
            }
        }
    }

    pub(super) fn part_committed(&mut self, now: Monotonic, outputs: &mut Outputs<Self>) {
        let Some(writer) = self.leader.as_mut().map(|leader| &mut leader.writer) else {
            return;
        };
        let Some(snapshot) = &mut writer.snapshot else {
            return;
        };

        snapshot.parts += 1;
        snapshot.is_appending = false;
        snapshot.progressed_at = now;

        if snapshot.part.take().is_some_and(|part| part.is_last()) {
            writer.close(&Answer::Reply(Bytes::new()), outputs);
            writer.warning = None;
            writer.plan_trim(now, &self.schedule);

            self.application.end_snapshot();
            self.counts.snapshots.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn is_snapshot_due(&self) -> bool {
        self.leader.as_ref().is_some_and(|Leader { writer, .. }| {
            let is_wanted =
                !writer.requests.is_empty() || self.schedule.is_due(self.snapshot_bytes);
            is_wanted && writer.snapshot.is_none() && writer.paused_until.is_none()
        })
    }

    fn next_part(&mut self, now: Monotonic) -> Result<Option<Part>, Fault> {
        // A persistent machine freezes the state of its last commit.
        let is_due = self.is_snapshot_due();
        if is_due {
            self.write_checkpoint();
        }

        let is_serving = self.is_serving();
        let writer = self.leader.as_mut().map(|leader| &mut leader.writer);
        let Some(writer) = writer.filter(|writer| is_serving && writer.paused_until.is_none())
        else {
            return Ok(None);
        };

        if is_due {
            self.progress
                .track(Activity::Snapshot, || self.application.begin_snapshot())?;
            writer.snapshot = Some(OpenSnapshot {
                up_to: self.next,
                parts: 0,
                sessions: self.sessions.encode().into(),
                part: None,
                is_appending: false,
                progressed_at: now,
                requests: core::mem::take(&mut writer.requests),
            });
        }

        let Some(snapshot) = writer
            .snapshot
            .as_mut()
            .filter(|snapshot| !snapshot.is_appending)
        else {
            return Ok(None);
        };

        if snapshot.part.is_none() {
            let content = match snapshot.sessions.len().min(CHUNK_BYTES) {
                0 => self.application.next_chunk()?.map(PartContent::State),
                bytes => Some(PartContent::Sessions(snapshot.sessions.split_to(bytes))),
            };
            snapshot.part = content.map(|content| Part {
                up_to: snapshot.up_to,
                number: snapshot.parts,
                content,
            });
        }

        snapshot.is_appending = snapshot.part.is_some();
        if !snapshot.is_appending {
            let waited = now.since(snapshot.progressed_at);
            writer.paused_until = Some(now + (waited / 4).clamp(CHUNK_PAUSE, PART_RETRY_PAUSE));

            if waited >= CHUNK_WARNING_TIME {
                writer.warning = Some(
                    "the state machine's snapshot is blocked, so the log keeps growing".into(),
                );
            }
        }

        Ok(snapshot.part.clone())
    }
}

fn respond(requests: Vec<RequestId>, answer: &Answer, outputs: &mut Outputs<Replica>) {
    for request in requests {
        outputs.push(Output::Respond {
            request,
            answer: answer.clone(),
        });
    }
}
