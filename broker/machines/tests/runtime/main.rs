//! Tests the runtime with a scripted log and a minimal state machine.

use raftline_machines::limits::{CLOCK_JUMP_PAUSE, SETTLE_PAUSE};
use raftline_machines::machine::{
    Expiry, Freshness, KeyValue, Machine, Output, Outputs, RuntimeConfig, StatePart, TopicSummary,
};
use raftline_machines::runtime::{Action, Halt, LoadedPart, LogRequest, LogState, Runtime, RuntimeEvent};
use raftline_proto::ids::{Offset, Term};
use raftline_proto::time::{Monotonic, Now, Timestamp};
use raftline_shard::types::{FetchError, ProduceError, RequestId};
use std::collections::BTreeMap;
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
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reply {
    Committed(u64),
    Loading,
    Resigned,
    Refused,
}

impl Machine for CountingMachine {
    type Request = u8;
    type Answer = Reply;
    type Record = u8;
    type Cursor = u64;

    fn load(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), String> {
        match key {
            b"?" => return Err("a question mark".to_owned()),
            b"old" => self.old.push((b"new".to_vec(), value.map(<[u8]>::to_vec))),
            _ => {}
        }
        self.committed += 1;
        Ok(())
    }

    /// Writes one part for every ten committed records.
    fn snapshot(&self, after: Option<&u64>, _: usize) -> StatePart<u64> {
        let done = after.copied().unwrap_or_default();
        let up_to = self.committed.min(done + 10);
        let state = vec![u8::try_from(up_to - done).expect("few")];
        StatePart { state, records: up_to - done, next: (up_to < self.committed).then_some(up_to) }
    }

    fn restore(&mut self, part: &[u8]) -> Result<u64, String> {
        let [committed] = part else { return Err("a part of another kind".to_owned()) };
        self.committed += u64::from(*committed);
        Ok((*committed).into())
    }

    fn take_rewrites(&mut self) -> Vec<Vec<KeyValue>> {
        std::mem::take(&mut self.old).into_iter().map(|record| vec![record]).collect()
    }

    fn lead(&mut self, now: Now, _: &mut Outputs<Self>) {
        self.due = Some(now.monotonic + Duration::from_secs(1));
    }

    fn resign(&mut self, outputs: &mut Outputs<Self>) {
        self.answer(Reply::Resigned, outputs);
    }

    fn topics_changed(&mut self, _: Now, _: BTreeMap<String, Option<TopicSummary>>, _: &mut Outputs<Self>) {}

    fn handle(&mut self, _: Now, id: RequestId, request: u8, outputs: &mut Outputs<Self>) {
        self.waiting.push(id);
        outputs.push(Output::Append { records: vec![request] });
    }

    fn encode(&self, record: &u8) -> KeyValue {
        (vec![*record], None)
    }

    fn apply(&mut self, _: Now, _: &u8, outputs: &mut Outputs<Self>) {
        self.committed += 1;
        let request = self.waiting.remove(0);
        outputs.push(Output::Respond { request, answer: Reply::Committed(self.committed) });
    }

    fn roll_back(&mut self, _: Now, outputs: &mut Outputs<Self>) {
        self.answer(Reply::Refused, outputs);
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
}

impl CountingMachine {
    fn answer(&mut self, answer: Reply, outputs: &mut Outputs<Self>) {
        outputs.extend(self.waiting.drain(..).map(|request| Output::Respond { request, answer }));
    }
}

const TERM: Term = Term(4);
const PATIENCE: Duration = Duration::from_secs(4);
const PACE: RuntimeConfig = RuntimeConfig { append_timeout: PATIENCE, snapshot_after: 12 };
const SETTLED: LogState = LogState { leads_in: Some(TERM), is_committed: true, end: Offset(2) };

struct World {
    runtime: Runtime<CountingMachine>,
    now: Now,
    actions: Vec<Action<Reply>>,
    asked: u64,
}

impl World {
    /// Starts a runtime, and consumes its first request to the log.
    fn begin() -> Self {
        let now = Now { monotonic: Monotonic(1), wall: Timestamp(1_000_000_000_000) };
        let mut actions = Vec::new();
        let runtime = Runtime::new(CountingMachine::default(), TERM, PACE, now, &mut actions);
        let mut world = Self { runtime, now, actions, asked: 0 };
        assert_eq!(world.take(), [Action::Ask(LogRequest::State)]);
        world
    }

    /// Starts a runtime that has loaded these records and is serving.
    fn leading(records: &[(&[u8], &[u8])]) -> Self {
        let mut world = Self::begin();
        world.state(SETTLED).expect("it leads");
        world.runtime.restored(None, &mut world.actions).expect("there is no snapshot");
        for (key, value) in records {
            world.runtime.record(key, Some(value)).expect("the data is valid");
        }
        world.runtime.read(world.now, None, &mut world.actions);
        world
    }

    fn take(&mut self) -> Vec<Action<Reply>> {
        std::mem::take(&mut self.actions)
    }

    fn state(&mut self, state: LogState) -> Result<(), Halt> {
        self.runtime.state(self.now, state, &mut self.actions)
    }

    fn ask(&mut self, request: u8) {
        self.asked += 1;
        self.runtime.handle_request(
            self.now,
            RequestId(self.asked),
            request,
            Freshness::Local,
            &mut self.actions,
        );
    }

    fn appended(&mut self, outcome: Result<(), ProduceError>) -> Result<(), Halt> {
        self.runtime.appended(self.now, outcome, &mut self.actions)
    }

    /// Advances both clocks by `span`, shifts the wall clock by another `set_by` milliseconds, and ticks.
    fn pass(&mut self, span: Duration, set_by: i64) {
        self.now.monotonic = self.now.monotonic + span;
        self.now.wall.0 += i64::try_from(span.as_millis()).expect("a while") + set_by;
        self.runtime.tick(self.now, false, &mut self.actions);
    }
}

fn append(keys: &[u8]) -> Action<Reply> {
    Action::Ask(LogRequest::Append { records: keys.iter().map(|key| (vec![*key], None)).collect() })
}

fn respond(request: u64, answer: Reply) -> Action<Reply> {
    Action::Respond { request: RequestId(request), answer }
}

#[test]
fn log_is_loaded_only_after_it_is_fully_committed() {
    let mut world = World::begin();
    world.ask(1);
    assert_eq!(world.take(), [respond(1, Reply::Loading)]);
    world.state(LogState { is_committed: false, ..SETTLED }).expect("it leads");
    assert_eq!(world.take(), []);
    world.pass(SETTLE_PAUSE, 0);
    assert_eq!(world.take(), [Action::Ask(LogRequest::State)]);
    world.pass(SETTLE_PAUSE, 0);
    assert_eq!(world.take(), [], "only one log request is in flight");
    world.state(SETTLED).expect("it leads");
    assert_eq!(world.take(), [Action::Ask(LogRequest::Snapshot { part: 0 })]);
    world.runtime.restored(None, &mut world.actions).expect("there is none");
    assert_eq!(world.take(), [Action::Ask(LogRequest::Read { from: Offset(0) })]);

    let gone =
        FetchError::OffsetOutOfRange { asked: Offset(0), start_offset: Offset(1), high_watermark: Offset(2) };
    world.runtime.read_failed(gone, &mut world.actions).expect("the read restarts at the log start");
    assert_eq!(world.take(), [Action::Ask(LogRequest::Read { from: Offset(1) })]);
    world.runtime.record(b"a", None).expect("the data is valid");
    world.runtime.read(world.now, Some(Offset(2)), &mut world.actions);
    let leads = RuntimeEvent::Leads { records: 1, restored: 0, took: Duration::ZERO };
    assert_eq!(world.take(), [Action::Report(leads)]);
}

#[test]
fn runtime_halts_when_deposed_or_the_log_is_unreadable() {
    for leads_in in [None, Some(Term(5))] {
        assert_eq!(World::begin().state(LogState { leads_in, ..SETTLED }), Err(Halt::Deposed));
    }
    let mut world = World::begin();
    world.state(SETTLED).expect("it leads");
    assert!(matches!(world.runtime.record(b"?", None), Err(Halt::Log(_))));
    let broken = FetchError::Storage("rot".to_owned());
    assert_eq!(world.runtime.read_failed(broken, &mut world.actions), Err(Halt::Log("rot".to_owned())));
    assert_eq!(world.runtime.read_failed(FetchError::Busy, &mut world.actions), Err(Halt::Deposed));
}

#[test]
fn records_queued_during_an_append_form_the_next_batch() {
    let mut world = World::leading(&[]);
    world.take();
    for request in 1..=3 {
        world.ask(request);
    }
    assert_eq!(world.take(), [append(&[1])]);
    world.appended(Ok(())).expect("the runtime continues");
    assert_eq!(world.take(), [respond(1, Reply::Committed(1)), append(&[2, 3])]);
    world.ask(4);
    world.runtime.end(&mut world.actions);
    assert_eq!(world.take(), [2, 3, 4].map(|request| respond(request, Reply::Resigned)));
}

#[test]
fn rejected_append_also_drops_the_queued_records() {
    let mut world = World::leading(&[]);
    world.take();
    for request in 1..=2 {
        world.ask(request);
    }
    world.take();
    world.appended(Err(ProduceError::Busy)).expect("the runtime continues");
    let refused = [1, 2].map(|request| respond(request, Reply::Refused));
    let told = world.take();
    assert!(matches!(&told[0], Action::Report(RuntimeEvent::CannotWrite { .. })), "{told:?}");
    assert_eq!(told[1..], refused);
    world.ask(3);
    world.appended(Err(ProduceError::Busy)).expect("the runtime continues");
    assert_eq!(world.take(), [append(&[3]), respond(3, Reply::Refused)], "the failure is reported once");
    world.ask(4);
    world.appended(Ok(())).expect("the runtime continues");
    let again = Action::Report(RuntimeEvent::WritesAgain);
    assert_eq!(world.take(), [append(&[4]), again, respond(4, Reply::Committed(1))]);
    world.ask(5);
    assert!(matches!(world.appended(Err(ProduceError::TimedOut)), Err(Halt::Append(_))));
}

#[test]
fn timed_out_append_is_rolled_back_and_a_late_commit_halts() {
    let mut world = World::leading(&[]);
    world.take();
    world.ask(1);
    world.ask(2);
    world.take();
    world.pass(PATIENCE, 0);
    let told = world.take();
    assert!(matches!(&told[0], Action::Report(RuntimeEvent::CannotWrite { .. })), "{told:?}");
    assert_eq!(told[1..], [1, 2].map(|request| respond(request, Reply::Refused)));
    world.ask(3);
    assert_eq!(world.take(), [respond(3, Reply::Refused)], "the first append is still in flight");
    assert!(matches!(world.appended(Ok(())), Err(Halt::Append(_))), "a late commit halts the runtime");
}

#[test]
fn legacy_records_are_rewritten_before_other_appends() {
    let mut world = World::leading(&[(b"old", b"1"), (b"old", b"2")]);
    let rewrite = |value: &[u8]| {
        Action::Ask(LogRequest::Append { records: vec![(b"new".to_vec(), Some(value.to_vec()))] })
    };
    assert_eq!(world.take()[3..], [Action::Report(RuntimeEvent::Rewrites { batches: 2 }), rewrite(b"1")]);
    world.ask(7);
    world.appended(Err(ProduceError::Busy)).expect("the runtime continues");
    assert!(!world.take().contains(&rewrite(b"1")), "the retry waits for new records");
    world.ask(8);
    assert_eq!(world.take(), [rewrite(b"1")]);
    world.appended(Ok(())).expect("the runtime continues");
    world.appended(Ok(())).expect("the runtime continues");
    assert_eq!(world.take()[1..], [rewrite(b"2"), append(&[8])]);
}

#[test]
fn expiry_pauses_while_the_clock_is_untrusted() {
    let mut world = World::leading(&[]);
    let second = Duration::from_secs(1);
    world.pass(second, 0);
    world.pass(second, 8 * 86_400_000);
    world.pass(second, 0);
    world.pass(CLOCK_JUMP_PAUSE, 0);
    let (held, allowed) = (Expiry::Paused, Expiry::Allowed);
    assert_eq!(
        world.runtime.machine().looks,
        [allowed, held, held, allowed],
        "expiry resumes after the pause"
    );
    world.now.monotonic = world.now.monotonic + second;
    world.runtime.tick(world.now, true, &mut world.actions);
    assert_eq!(world.runtime.machine().looks.last(), Some(&held));
}

fn part(part: u32, state: u8, is_last: bool) -> Action<Reply> {
    Action::Ask(LogRequest::WriteSnapshot { part, is_last, state: vec![state] })
}

#[test]
fn loading_starts_from_the_last_snapshot() {
    let found =
        |state: &'static [u8], offset, is_last| Some(LoadedPart { state, offset: Offset(offset), is_last });
    let mut world = World::begin();
    world.state(SETTLED).expect("it leads");
    world.runtime.restored(found(&[5], 70, false), &mut world.actions).expect("the data is valid");
    world.runtime.restored(found(&[3], 90, true), &mut world.actions).expect("the data is valid");
    let snapshot = |part| Action::Ask(LogRequest::Snapshot { part });
    let read = Action::Ask(LogRequest::Read { from: Offset(70) });
    assert_eq!(world.take(), [snapshot(0), snapshot(1), read], "records between the parts are read too");
    world.runtime.record(b"a", None).expect("the data is valid");
    world.runtime.read(world.now, None, &mut world.actions);
    assert_eq!(
        world.take(),
        [Action::Report(RuntimeEvent::Leads { records: 1, restored: 8, took: Duration::ZERO })]
    );
    assert_eq!(world.runtime.machine().committed, 9);

    let mut world = World::begin();
    world.state(SETTLED).expect("it leads");
    world.runtime.restored(found(&[5], 70, false), &mut world.actions).expect("the data is valid");
    let gone = world.runtime.restored(None, &mut world.actions);
    assert!(matches!(gone, Err(Halt::Append(_))), "an incomplete snapshot is unusable");
    let mut world = World::begin();
    world.state(SETTLED).expect("it leads");
    let strange = world.runtime.restored(found(&[], 70, true), &mut world.actions);
    assert!(matches!(strange, Err(Halt::Log(_))));
}

#[test]
fn snapshots_are_written_between_appends() {
    let mut world = World::leading(&[(&b"a"[..], &b""[..]); 11]);
    world.take();
    world.ask(1);
    assert_eq!(world.take(), [append(&[1])]);
    world.ask(2);
    world.appended(Ok(())).expect("the runtime continues");
    assert_eq!(world.take(), [respond(1, Reply::Committed(12)), part(0, 10, false)]);
    world.ask(3);
    world.appended(Ok(())).expect("the runtime continues");
    assert_eq!(world.take(), [append(&[2, 3])], "queued records go before the next part");
    world.appended(Ok(())).expect("the runtime continues");
    let committed = [2, 3].map(|request| respond(request, Reply::Committed(u64::from(request == 3) + 13)));
    assert_eq!(world.take(), [&committed[..], &[part(1, 4, true)]].concat());
    world.appended(Ok(())).expect("the runtime continues");
    // The snapshot represents 14 records, and two were appended since it started.
    for request in 4..=14 {
        world.ask(request);
        world.appended(Ok(())).expect("the runtime continues");
        assert_eq!(world.take().len(), 2, "request {request}");
    }
    world.ask(15);
    world.appended(Ok(())).expect("the runtime continues");
    assert_eq!(world.take().last(), Some(&part(0, 10, false)));
    world.ask(16);
    world.appended(Err(ProduceError::Busy)).expect("nothing is lost");
    assert_eq!(world.take(), [append(&[16])], "no failure is reported");
}

#[test]
fn no_snapshot_is_written_until_legacy_records_are_rewritten() {
    let mut world = World::leading(&[(&b"old"[..], &b""[..]); 13]);
    for _ in 0..13 {
        let told = world.take();
        assert!(matches!(told.last(), Some(Action::Ask(LogRequest::Append { .. }))), "{told:?}");
        world.appended(Ok(())).expect("the runtime continues");
    }
    assert_eq!(world.take(), [part(0, 10, false)]);
}

#[test]
fn read_waits_for_a_confirmation_requested_after_it_arrived() {
    let mut world = World::leading(&[]);
    world.take();
    let read = |world: &mut World, number: u8| {
        let id = RequestId(number.into());
        world.runtime.handle_request(world.now, id, number, Freshness::Linearizable, &mut world.actions);
    };
    let confirm = || Action::Ask(LogRequest::Confirm);
    (1..=3).for_each(|number| read(&mut world, number));
    assert_eq!(world.take(), [confirm()]);
    world.runtime.confirmed(world.now, &Ok(()), &mut world.actions);
    assert_eq!(world.take(), [append(&[1]), confirm()], "only the first read reaches the machine");
    read(&mut world, 4);
    world.runtime.confirmed(world.now, &Err(FetchError::Busy), &mut world.actions);
    assert_eq!(world.take(), [respond(2, Reply::Loading), respond(3, Reply::Loading), confirm()]);
    world.runtime.end(&mut world.actions);
    assert_eq!(world.take(), [respond(4, Reply::Loading), respond(1, Reply::Resigned)]);
}
