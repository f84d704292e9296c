//! Tests the runtime with a scripted log and a minimal state machine.

mod following;
mod leading;
mod read_only;

use raftline_machines::history::LogHistory;
use raftline_machines::limits::{CLOCK_JUMP_PAUSE, FAILURE_PAUSE, RETRY_PAUSE_MAX, SETTLE_PAUSE};
use raftline_machines::machine::{
    Abort, EncodedRecord, Expiry, Freshness, Integrity, KeyValue, LoadError, Machine, Output,
    Outputs, RuntimeConfig, State, StatePart,
};
use raftline_machines::runtime::{
    Action, LoadedPart, LogReply, LogRequest, LogState, Runtime, RuntimeEvent, Ticket,
};
use raftline_proto::batch::{Headers, Record};
use raftline_proto::ids::{Offset, Term};
use raftline_proto::time::{Monotonic, Now, Timestamp};
use raftline_shard::limits::RECOVERY_TERMS;
use raftline_shard::types::{ProduceError, RequestId};
use std::time::Duration;

/// A state machine that appends one record per request, and responds with the number of committed records. Its timer
/// fires once a second.
#[derive(Debug, Default)]
struct CountingMachine {
    committed: u64,
    waiting: Vec<RequestId>,
    looks: Vec<Expiry>,
    due: Option<Monotonic>,
    /// Legacy records that must be rewritten.
    old: Vec<KeyValue>,
    /// True after a gap that followed a record.
    is_broken: bool,
    /// The last record of a stored state.
    stored: Option<Offset>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reply {
    Committed(u64),
    Loading,
    NotLeader,
    Resigned(Abort),
    Refused(Abort),
}

impl State for CountingMachine {
    fn load(&mut self, record: &Record<'_>) -> Result<(), LoadError> {
        match record.key.unwrap_or_default() {
            b"?" => return Err(LoadError::unreadable("a question mark")),
            b"old" => self
                .old
                .push((b"new".to_vec(), record.value.map(<[u8]>::to_vec))),
            _ => {}
        }
        self.committed += 1;
        Ok(())
    }

    fn restore(&mut self, part: &[u8]) -> Result<u64, LoadError> {
        let [committed] = part else {
            return Err(LoadError::unreadable("a part of another kind"));
        };
        self.committed += u64::from(*committed);
        Ok((*committed).into())
    }

    fn resume(&mut self) -> Option<Offset> {
        self.stored
    }

    fn note_gap(&mut self) {
        self.is_broken |= self.committed > 0;
    }

    fn caught_up(&mut self) -> Integrity {
        if self.is_broken {
            Integrity::Broken
        } else {
            Integrity::Exact
        }
    }

    fn salvage(&mut self) {
        self.is_broken = false;
    }

    fn clear(&mut self) {
        *self = Self::default();
    }
}

impl Machine for CountingMachine {
    type Request = u8;
    type Answer = Reply;
    type Record = u8;
    type Cursor = u64;

    /// Writes one part for every ten committed records.
    fn snapshot(&self, after: Option<&u64>, _: usize) -> Option<StatePart<u64>> {
        let done = after.copied().unwrap_or_default();
        let up_to = self.committed.min(done + 10);
        let state = vec![u8::try_from(up_to - done).expect("few")];
        Some(StatePart {
            state,
            records: up_to - done,
            next: (up_to < self.committed).then_some(up_to),
        })
    }

    fn history_changed(&mut self, _: Now, _: &LogHistory, _: &mut Outputs<Self>) {}

    fn take_rewrites(&mut self) -> Vec<Vec<KeyValue>> {
        std::mem::take(&mut self.old)
            .into_iter()
            .map(|record| vec![record])
            .collect()
    }

    fn lead(&mut self, now: Now, _: Term, _: &mut Outputs<Self>) {
        self.due = Some(now.monotonic + Duration::from_secs(1));
    }

    fn resign(&mut self, abort: Abort, outputs: &mut Outputs<Self>) {
        self.answer(Reply::Resigned(abort), outputs);
    }

    fn handle(&mut self, _: Now, id: RequestId, request: u8, outputs: &mut Outputs<Self>) {
        if request == READ {
            return outputs.push(Output::Respond {
                request: id,
                answer: Reply::Committed(self.committed),
            });
        }
        self.waiting.push(id);
        outputs.push(Output::Append {
            records: vec![request],
        });
    }

    fn encode(&self, record: &u8) -> EncodedRecord {
        (vec![*record], None).into()
    }

    fn apply(&mut self, _: Now, _: &u8, outputs: &mut Outputs<Self>) {
        self.committed += 1;
        let request = self.waiting.remove(0);
        outputs.push(Output::Respond {
            request,
            answer: Reply::Committed(self.committed),
        });
    }

    fn roll_back(&mut self, _: Now, abort: Abort, outputs: &mut Outputs<Self>) {
        self.answer(Reply::Refused(abort), outputs);
    }

    fn tick(&mut self, now: Now, expiry: Expiry, _: &mut Outputs<Self>) {
        self.looks.push(expiry);
        self.due = Some(now.monotonic + Duration::from_secs(1));
    }

    fn next_deadline(&self) -> Option<Monotonic> {
        self.due
    }

    fn loading_answer() -> Reply {
        Reply::Loading
    }

    fn not_leader_answer() -> Reply {
        Reply::NotLeader
    }
}

impl CountingMachine {
    fn answer(&mut self, answer: Reply, outputs: &mut Outputs<Self>) {
        outputs.extend(
            self.waiting
                .drain(..)
                .map(|request| Output::Respond { request, answer }),
        );
    }
}

const TERM: Term = Term(4);
const PATIENCE: Duration = Duration::from_secs(4);
const PACE: RuntimeConfig = RuntimeConfig {
    append_timeout: PATIENCE,
    snapshot_after: 12,
};
/// The request that reads the count without appending.
const READ: u8 = 0;

/// An action without its ticket.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Seen {
    Ask(LogRequest),
    Respond(u64, Reply),
    Report(RuntimeEvent),
}
use Seen::{Ask, Report, Respond};

struct World {
    runtime: Runtime<CountingMachine>,
    now: Now,
    actions: Vec<Action<Reply>>,
    /// The actions that the test has not looked at yet.
    seen: Vec<Seen>,
    /// The log requests that have no reply yet.
    open: Vec<(Ticket, LogRequest)>,
    /// The offset after the last committed record.
    end: u64,
    asked: u64,
}

impl World {
    /// Starts a follower of a log that ends at `end`.
    fn begin(end: u64) -> Self {
        Self::begin_with(CountingMachine::default(), end)
    }

    fn begin_with(machine: CountingMachine, end: u64) -> Self {
        let now = Now {
            monotonic: Monotonic(1),
            wall: Timestamp(1_000_000_000_000),
        };
        let mut actions = Vec::new();
        let runtime = Runtime::new(machine, PACE, now, &mut actions);
        let mut world = Self {
            runtime,
            now,
            actions,
            seen: Vec::new(),
            open: Vec::new(),
            end,
            asked: 0,
        };

        assert_eq!(world.take(), [Ask(LogRequest::State)]);
        world
    }

    /// Starts a follower that has loaded records with these keys and values.
    fn following(records: &[(&[u8], &[u8])]) -> Self {
        let mut world = Self::begin(records.len() as u64);
        world.state(false);
        world.snapshot(None);
        world.state(false);
        if !records.is_empty() {
            world.records(0, records);
        }
        world.take();
        world
    }

    fn leading(records: &[(&[u8], &[u8])]) -> Self {
        let mut world = Self::following(records);
        world.elect(Some(TERM));
        world.state(true);

        let told = world.take();
        assert!(
            matches!(
                told[..2],
                [Ask(LogRequest::State), Report(RuntimeEvent::Leads { .. })]
            ),
            "{told:?}"
        );

        world.seen = told[2..].to_vec();
        world
    }

    fn collect(&mut self) {
        for action in self.actions.drain(..) {
            self.seen.push(match action {
                Action::Ask(ticket, request) => {
                    self.open.push((ticket, request.clone()));
                    Ask(request)
                }
                Action::Call(..) => panic!("this machine calls no other partition"),
                Action::Respond { request, answer } => Respond(request.0, answer),
                Action::Report(event) => Report(event),
            });
        }
    }

    fn take(&mut self) -> Vec<Seen> {
        self.collect();
        std::mem::take(&mut self.seen)
    }

    /// Replies to the latest open log request that `is_it` selects.
    fn reply(
        &mut self,
        is_it: fn(&LogRequest) -> bool,
        reply: impl FnOnce(LogRequest) -> LogReply<'static>,
    ) {
        let (ticket, request) = self.take_open(is_it);
        self.runtime
            .answered(self.now, ticket, reply(request), &mut self.actions);
    }

    fn take_open(&mut self, is_it: fn(&LogRequest) -> bool) -> (Ticket, LogRequest) {
        self.collect();
        self.open.remove(
            self.open
                .iter()
                .rposition(|(_, request)| is_it(request))
                .expect("an open request"),
        )
    }

    fn log_state(&self, is_leader: bool) -> LogState {
        LogState {
            term: TERM,
            is_leader,
            is_committed: true,
            start: Offset(0),
            end: Offset(self.end),
        }
    }

    fn state(&mut self, is_leader: bool) {
        self.describe(self.log_state(is_leader));
    }

    fn describe(&mut self, state: LogState) {
        self.reply(
            |request| *request == LogRequest::State,
            |_| LogReply::State(state),
        );
    }

    fn snapshot(&mut self, part: Option<LoadedPart<'static>>) {
        self.reply(
            |request| matches!(request, LogRequest::Snapshot { .. }),
            |_| LogReply::Snapshot(part),
        );
    }

    /// Answers the open read with records that start at the offset `from`.
    fn records(&mut self, from: u64, records: &[(&[u8], &[u8])]) {
        let timestamp = Timestamp(0);
        let headers = Headers::default();
        let records: Vec<_> = (from..)
            .zip(records)
            .map(|(at, (key, value))| Record {
                offset: Offset(at),
                timestamp,
                key: Some(key),
                value: Some(value),
                headers,
            })
            .collect();
        let next = from + records.len() as u64;

        self.end = self.end.max(next);
        let reply = LogReply::Records {
            records: &records,
            next: Some(Offset(next)),
            high_watermark: Offset(self.end),
        };

        let (ticket, _) = self.take_open(|request| matches!(request, LogRequest::Read { .. }));
        self.runtime
            .answered(self.now, ticket, reply, &mut self.actions);
    }

    fn elect(&mut self, term: Option<Term>) {
        self.runtime
            .leadership_changed(self.now, term, &mut self.actions);
    }

    fn ask(&mut self, request: u8) {
        self.ask_with(request, Freshness::Local);
    }

    fn ask_with(&mut self, request: u8, freshness: Freshness) {
        self.asked += 1;
        self.runtime.handle_request(
            self.now,
            RequestId(self.asked),
            request,
            freshness,
            &mut self.actions,
        );
    }

    fn appended(&mut self, outcome: Result<(), ProduceError>) {
        let (ticket, request) = self.take_open(|request| {
            matches!(
                request,
                LogRequest::Append { .. } | LogRequest::WriteSnapshot { .. }
            )
        });

        let outcome = outcome.map(|()| Offset(self.end));
        if let (Ok(_), LogRequest::Append { records, .. }) = (&outcome, request) {
            self.end += records.len() as u64;
        }

        self.runtime.answered(
            self.now,
            ticket,
            LogReply::Appended(outcome),
            &mut self.actions,
        );
    }

    /// Answers the open confirmation or barrier with a high watermark, or fails it.
    fn confirm(&mut self, end: Option<u64>) {
        self.reply(
            |request| matches!(request, LogRequest::Confirm(TERM) | LogRequest::Barrier),
            |_| end.map_or(LogReply::Failed, |end| LogReply::Confirmed(Offset(end))),
        );
    }

    /// Advances both clocks by `span`, shifts the wall clock by another `set_by` milliseconds, and ticks.
    fn pass(&mut self, span: Duration, set_by: i64) {
        self.now.monotonic = self.now.monotonic + span;
        self.now.wall.0 += i64::try_from(span.as_millis()).expect("a while") + set_by;
        self.runtime.tick(self.now, false, &mut self.actions);
    }
}

const A: (&[u8], &[u8]) = (b"a", b"");

fn append(keys: &[u8]) -> Seen {
    Ask(LogRequest::Append {
        term: TERM,
        records: keys.iter().map(|key| (vec![*key], None).into()).collect(),
    })
}

fn read(from: u64) -> Seen {
    Ask(LogRequest::Read {
        from: Offset(from),
        term: TERM,
    })
}

fn part(part: u32, state: u8, is_last: bool) -> Seen {
    Ask(LogRequest::WriteSnapshot {
        term: TERM,
        part,
        is_last,
        state: vec![state],
    })
}
