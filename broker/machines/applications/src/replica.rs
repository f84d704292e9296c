//! One replica of a group. Its leader appends commands without executing them, and every replica applies them once they
//! are committed, so nothing is ever rolled back.
//!
//! `loader` builds the state from the log, `schedule` decides when a snapshot is due, and `snapshot_writer` writes it.
//! `checkpoints` lets a persistent state continue after a restart.

mod checkpoints;
mod loader;
mod schedule;
mod snapshot_writer;
#[cfg(test)]
mod tests;

use crate::application::{Application, Counts, Fault, Position};
use crate::limits::{MESSAGE_BYTES_MAX, OVERHEAD_BYTES, WAITING_BYTES_MAX};
use crate::messages::{Answer, Request};
use crate::record::{Eviction, LogRecord};
use crate::sessions::Sessions;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use alloc::{format, vec};
use bytes::Bytes;
use checkpoints::{Changes, Origin};
use core::sync::atomic::Ordering;
use loader::Phase;
use raftline_machines::history::LogHistory;
use raftline_machines::machine::{
    Abort, EncodedRecord, Expiry, LoadError, Machine, Output, Outputs,
};
use raftline_machines::progress::{Activity, Progress};
use raftline_proto::ids::{Offset, Term};
use raftline_proto::time::{Monotonic, Now};
use raftline_shard::topic_configs::machines::snapshot_bytes;
use raftline_shard::types::RequestId;
use schedule::Schedule;
use snapshot_writer::SnapshotWriter;

/// An application's state on one broker, with the group's sessions.
pub struct Replica {
    application: Box<dyn Application>,
    counts: Arc<Counts>,
    progress: Arc<Progress>,
    phase: Phase,
    /// The offset of the next record to apply.
    next: Offset,
    sessions: Sessions,
    schedule: Schedule,
    /// The least size of the commands between two snapshots.
    snapshot_bytes: u64,
    leader: Option<Leader>,
    /// A failure that the runtime has not taken yet.
    failure: Option<LoadError>,
    /// True until the replica has looked for a stored state, and again after a fault on a full disk.
    may_resume: bool,
    changes: Option<Changes>,
    origin: Origin,
    /// A sentence for the operator that is not logged yet.
    notice: Option<String>,
}

/// The state that exists only while a replica leads.
struct Leader {
    term: Term,
    /// The requests whose records are not committed yet, in the order of the log.
    waiting: VecDeque<RequestId>,
    waiting_bytes: usize,
    writer: SnapshotWriter,
}

impl Replica {
    /// Creates a replica, without calling the application yet.
    #[must_use]
    pub fn new(application: Box<dyn Application>, counts: Arc<Counts>) -> Self {
        Self {
            may_resume: application.is_persistent(),
            application,
            counts,
            progress: Arc::default(),
            phase: Phase::Empty,
            next: Offset::ZERO,
            sessions: Sessions::default(),
            schedule: Schedule::default(),
            snapshot_bytes: u64::MAX,
            leader: None,
            failure: None,
            changes: None,
            origin: Origin::default(),
            notice: None,
        }
    }

    /// Applies the next committed record. Returns the answer for its sender, unless it is a part of a snapshot.
    fn execute(&mut self, record: &LogRecord) -> Result<Option<Answer>, LoadError> {
        let offset = self.next;
        self.next = Offset(offset.0 + 1);
        self.schedule.count(record);
        self.note_change(record);

        match record {
            LogRecord::Part(_) => Ok(None),
            LogRecord::OpenSession { nonce } => {
                Ok(Some(Answer::Session(self.sessions.open(offset, *nonce))))
            }
            LogRecord::Command {
                term,
                time,
                command,
                eviction,
            } => {
                self.sessions.adopt(*eviction);

                let position = Position {
                    offset,
                    term: *term,
                    time: *time,
                };
                let answer = self.sessions.apply_once(offset, command, || {
                    self.counts.commands.fetch_add(1, Ordering::Relaxed);
                    let reply = self.progress.track(Activity::Change, || {
                        self.application.apply(position, &command.bytes)
                    })?;
                    Ok(reply.map_or(Answer::ReplyInvalid, bounded))
                });

                answer.map(Some).map_err(|fault| {
                    failure(&format!("applying the command at offset {offset}"), &fault)
                })
            }
        }
    }

    /// Returns the record that a request appends, or its answer if it appends none.
    fn accept(&mut self, now: Now, id: RequestId, request: Request) -> Result<LogRecord, Answer> {
        if !self.is_serving() {
            return Err(Answer::Unavailable);
        }

        let record = match request {
            Request::Query(_, query) => return Err(self.query(&query)),
            Request::AppliedOffset => {
                return Err(Answer::Reply(self.next.0.to_be_bytes().to_vec().into()));
            }
            // `handle` has queued the request if it could.
            Request::Snapshot => return Err(Answer::Unavailable),
            Request::OpenSession { nonce } => LogRecord::OpenSession { nonce },
            Request::Command(command) => {
                let term = self.leader.as_ref().ok_or(Answer::Unavailable)?.term;
                let checked = self.application.check(&command.bytes);
                checked.map_err(|(Fault::Error(why) | Fault::Panic(why))| Answer::Invalid(why))?;

                LogRecord::Command {
                    term,
                    time: now.wall,
                    command,
                    eviction: Eviction::RepliesOnly,
                }
            }
        };

        let leader = self
            .leader
            .as_mut()
            .filter(|leader| leader.waiting_bytes < WAITING_BYTES_MAX)
            .ok_or(Answer::Unavailable)?;
        leader.waiting.push_back(id);
        leader.waiting_bytes += size(&record);

        Ok(record)
    }

    fn query(&mut self, query: &[u8]) -> Answer {
        self.counts.queries.fetch_add(1, Ordering::Relaxed);

        match self
            .progress
            .track(Activity::Query, || self.application.query(query))
        {
            Ok(answer) => bounded(answer),
            Err(fault) if self.application.is_damaged() => {
                self.failure = Some(failure("reading its stored state", &fault));
                Answer::Unavailable
            }
            Err(Fault::Error(why)) => Answer::Invalid(why),
            // The answer is final, because a retry would stop the next replica too.
            Err(Fault::Panic(why)) => {
                let answer = Answer::Invalid(format!("the query panicked: {why}"));
                self.failure = Some(failure("answering a query", &Fault::Panic(why)));
                answer
            }
        }
    }

    fn is_serving(&self) -> bool {
        matches!(self.phase, Phase::Ready) && self.failure.is_none()
    }

    fn fail_waiting(&mut self, abort: Abort, outputs: &mut Outputs<Self>) {
        let Some(leader) = &mut self.leader else {
            return;
        };
        let answer = match abort {
            // A failed replica leaves the senders of committed commands waiting too.
            _ if self.failure.is_some() => Answer::Unknown,
            Abort::Rejected => Answer::Unavailable,
            Abort::DiskFull => Answer::DiskFull,
            Abort::Unknown => Answer::Unknown,
        };

        leader.waiting_bytes = 0;
        for request in leader.waiting.drain(..) {
            outputs.push(Output::Respond {
                request,
                answer: answer.clone(),
            });
        }
    }
}

impl Machine for Replica {
    type Request = Request;
    type Answer = Answer;
    type Record = LogRecord;
    type Cursor = ();

    const FOLLOWERS_ANSWER: bool = true;
    const ANSWERS_EACH_RECORD: bool = true;

    fn lead(&mut self, now: Now, term: Term, outputs: &mut Outputs<Self>) {
        // The previous leader may have failed between its snapshot and the deletion of the log.
        let mut writer = SnapshotWriter::default();
        writer.plan_trim(now.monotonic, &self.schedule);

        self.leader = Some(Leader {
            term,
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            writer,
        });
        self.write_snapshot(now.monotonic, outputs);
    }

    fn resign(&mut self, abort: Abort, outputs: &mut Outputs<Self>) {
        self.fail_waiting(abort, outputs);
        if let Some(mut leader) = self.leader.take() {
            leader.writer.cancel(&Answer::Unavailable, outputs);
        }
        self.application.end_snapshot();
    }

    fn handle(&mut self, now: Now, id: RequestId, request: Request, outputs: &mut Outputs<Self>) {
        if matches!(request, Request::Snapshot) && self.queue_snapshot_request(id) {
            return self.write_snapshot(now.monotonic, outputs);
        }

        outputs.push(match self.accept(now, id, request) {
            Ok(record) => Output::Append {
                records: vec![record],
            },
            Err(answer) => Output::Respond {
                request: id,
                answer,
            },
        });
    }

    fn encode(&self, record: &LogRecord) -> EncodedRecord {
        (Vec::new(), Some(record.encode())).into()
    }

    fn apply(&mut self, now: Now, record: &LogRecord, outputs: &mut Outputs<Self>) {
        if !self.is_serving() {
            return;
        }

        match self.execute(record) {
            Ok(Some(answer)) => {
                if let Some(leader) = &mut self.leader
                    && let Some(request) = leader.waiting.pop_front()
                {
                    leader.waiting_bytes -= size(record);
                    outputs.push(Output::Respond { request, answer });
                }
            }
            Ok(None) => self.part_committed(now.monotonic, outputs),
            Err(error) => self.failure = Some(error),
        }

        self.write_snapshot(now.monotonic, outputs);
    }

    fn roll_back(&mut self, now: Now, abort: Abort, outputs: &mut Outputs<Self>) {
        self.fail_waiting(abort, outputs);

        if let Some(leader) = &mut self.leader {
            leader.writer.roll_back(now.monotonic);
        }
    }

    fn state_changed(&mut self, outputs: &mut Outputs<Self>) {
        outputs.extend(self.notice.take().map(Output::Notice));
    }

    fn tick(&mut self, now: Now, _: Expiry, outputs: &mut Outputs<Self>) {
        self.write_checkpoint_if_due(now.monotonic);

        if let Some(leader) = &mut self.leader {
            leader.writer.tick(now.monotonic, &self.schedule);
        }

        self.write_snapshot(now.monotonic, outputs);
    }

    fn next_deadline(&self) -> Option<Monotonic> {
        if self.failure.is_some() {
            return Some(Monotonic::ZERO);
        }

        let writer = self.leader.as_ref().map(|leader| &leader.writer);
        let snapshot = writer.and_then(SnapshotWriter::deadline);

        snapshot.into_iter().chain(self.checkpoint_deadline()).min()
    }

    fn take_trim(&mut self) -> Option<Offset> {
        self.leader.as_mut()?.writer.due_trim.take()
    }

    /// Corrects nothing: a group refers to no other log, and its sessions are set back with its state.
    fn history_changed(&mut self, _: Now, history: &LogHistory, _: &mut Outputs<Self>) {
        self.origin = Origin::of(history);
    }

    fn configure(&mut self, configs: &BTreeMap<String, String>) {
        self.snapshot_bytes = snapshot_bytes(configs);
    }

    fn progress(&self) -> Arc<Progress> {
        Arc::clone(&self.progress)
    }

    fn warning(&self) -> Option<&str> {
        self.leader.as_ref()?.writer.warning.as_deref()
    }

    fn loading_answer() -> Answer {
        Answer::Unavailable
    }

    fn not_leader_answer() -> Answer {
        Answer::Unavailable
    }
}

fn bounded(reply: Bytes) -> Answer {
    match reply.len() {
        0..=MESSAGE_BYTES_MAX => Answer::Reply(reply),
        bytes => Answer::ReplyTooLarge(bytes as u64),
    }
}

/// Returns the approximate size of a record in the log.
fn size(record: &LogRecord) -> usize {
    let content = match record {
        LogRecord::OpenSession { .. } => 0,
        LogRecord::Command { command, .. } => command.bytes.len(),
        LogRecord::Part(part) => part.bytes().len(),
    };

    OVERHEAD_BYTES + content
}

fn failure(activity: &str, fault: &Fault) -> LoadError {
    let cause = match fault {
        Fault::Error(why) => format!("failed while {activity}: {why}"),
        Fault::Panic(why) => format!("panicked while {activity}: {why}"),
    };

    LoadError::Application {
        detail: format!(
            "its state machine {cause}. The replica is loaded again shortly. If this persists, check the \
             free disk space, or restart the node with a corrected program"
        ),
    }
}
