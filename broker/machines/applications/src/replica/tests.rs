//! Tests of one replica, without a runtime. The simulator's counter covers whole clusters.

extern crate std;

mod checkpoints;

use super::*;
use crate::application::Chunk;
use crate::limits::{PART_RETRY_PAUSE, TRIM_DELAY};
use crate::messages::{Command, ReadMode, SessionId};
use crate::record::{Part, PartContent};
use core::time::Duration;
use raftline_machines::machine::{Integrity, State};
use raftline_proto::batch::{Headers, Record};
use raftline_proto::time::Timestamp;

/// An application whose state is the concatenation of its commands.
#[derive(Default)]
struct Text {
    state: Vec<u8>,
    frozen: Option<Bytes>,
    /// The state and the checkpoint of the last commit, if the application is persistent.
    file: Option<File>,
}

type File = Arc<std::sync::Mutex<Option<(Vec<u8>, Vec<u8>)>>>;

impl Application for Text {
    fn start(&mut self) -> Result<(), Fault> {
        Ok(())
    }

    fn stop(&mut self) {
        self.state.clear();
        self.frozen = None;
    }

    fn check(&self, _: &[u8]) -> Result<(), Fault> {
        Ok(())
    }

    fn apply(&mut self, _: Position, command: &[u8]) -> Result<Option<Bytes>, Fault> {
        self.state.extend_from_slice(command);
        Ok(Some(Bytes::new()))
    }

    fn query(&self, _: &[u8]) -> Result<Bytes, Fault> {
        Ok(self.state.clone().into())
    }

    fn begin_snapshot(&mut self) -> Result<(), Fault> {
        self.frozen = Some(self.state.clone().into());
        Ok(())
    }

    fn next_chunk(&mut self) -> Result<Option<Chunk>, Fault> {
        Ok(self.frozen.take().map(|bytes| Chunk {
            bytes,
            is_last: true,
        }))
    }

    fn end_snapshot(&mut self) {
        self.frozen = None;
    }

    fn restore(&mut self, chunk: Chunk) -> Result<(), Fault> {
        self.state.extend_from_slice(&chunk.bytes);
        Ok(())
    }

    fn is_persistent(&self) -> bool {
        self.file.is_some()
    }

    fn resume(&mut self) -> Result<Option<Vec<u8>>, Fault> {
        let stored = self.file.as_ref().unwrap().lock().unwrap().clone();
        let (state, checkpoint) = stored.unzip();
        self.state = state.unwrap_or_default();

        Ok(checkpoint)
    }

    fn commit(&mut self, checkpoint: Vec<u8>) -> Result<(), Fault> {
        *self.file.as_ref().unwrap().lock().unwrap() = Some((self.state.clone(), checkpoint));
        Ok(())
    }
}

const SESSION: SessionId = SessionId(7);

fn follower() -> Replica {
    Replica::new(Box::<Text>::default(), Arc::default())
}

/// Returns a leader whose log holds the record that opens [`SESSION`].
fn leader(snapshot_bytes: u64) -> Replica {
    let mut replica = follower();
    replica.snapshot_bytes = snapshot_bytes;
    load(
        &mut replica,
        0,
        &LogRecord::OpenSession { nonce: SESSION.0 },
    );
    replica.lead(Now::default(), Term(1), &mut Vec::new());

    replica
}

fn load(replica: &mut Replica, offset: u64, record: &LogRecord) {
    let value = record.encode();
    let record = Record {
        offset: Offset(offset),
        timestamp: Timestamp(0),
        key: None,
        value: Some(&value),
        headers: Headers::default(),
    };

    replica.load(&record).unwrap();
}

fn command(sequence: u64, bytes: &[u8]) -> Command {
    Command {
        session: SESSION,
        sequence,
        floor: 0,
        bytes: Bytes::copy_from_slice(bytes),
    }
}

fn logged(command: Command) -> LogRecord {
    LogRecord::Command {
        term: Term(1),
        time: Timestamp(258),
        command,
        eviction: Eviction::RepliesAndSequences,
    }
}

fn part(up_to: u64, number: u64, content: PartContent) -> LogRecord {
    LogRecord::Part(Part {
        up_to: Offset(up_to),
        number,
        content,
    })
}

fn chunk(text: &'static str) -> PartContent {
    PartContent::State(Chunk {
        bytes: text.into(),
        is_last: false,
    })
}

fn last_chunk(text: &'static str) -> PartContent {
    PartContent::State(Chunk {
        bytes: text.into(),
        is_last: true,
    })
}

fn propose(replica: &mut Replica, sequence: u64, bytes: &[u8]) -> Result<LogRecord, Answer> {
    replica.accept(
        Now::default(),
        RequestId(sequence),
        Request::Command(command(sequence, bytes)),
    )
}

fn read(replica: &mut Replica) -> Answer {
    let query = Request::Query(ReadMode::Local, Bytes::new());
    replica
        .accept(Now::default(), RequestId(0), query)
        .unwrap_err()
}

/// Commits a record, and returns the part that the leader appends next.
fn commit(replica: &mut Replica, record: &LogRecord) -> Option<LogRecord> {
    let mut outputs = Vec::new();
    replica.apply(Now::default(), record, &mut outputs);

    appended(outputs)
}

/// Proposes and commits a command, and returns the part that the leader appends next.
fn write(replica: &mut Replica, sequence: u64, bytes: &[u8]) -> Option<LogRecord> {
    let record = propose(replica, sequence, bytes).unwrap();
    commit(replica, &record)
}

fn tick(replica: &mut Replica, elapsed: Duration) -> Option<LogRecord> {
    let now = Now {
        monotonic: Monotonic::ZERO + elapsed,
        ..Now::default()
    };
    let mut outputs = Vec::new();
    replica.tick(now, Expiry::Allowed, &mut outputs);

    appended(outputs)
}

fn appended(mut outputs: Outputs<Replica>) -> Option<LogRecord> {
    let Output::Append { mut records } = outputs.pop()? else {
        return None;
    };

    records.pop()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn stored_records_keep_their_bytes() {
    let sessions = write(&mut leader(50), 3, b"a").unwrap();
    let golden = [
        (LogRecord::OpenSession { nonce: 7 }, "01 0000000000000007"),
        (
            logged(command(3, b"a")),
            "02 0000000000000001 0000000000000102 0000000000000007 0000000000000003 0000000000000000 61",
        ),
        (
            sessions,
            "03 0000000000000002 0000000000000000 \
             0000000000000007 0000000000000001 0000000000000000 0000000000000001 \
             0000000000000003 0000000000000001 02 01",
        ),
        (
            part(9, 1, chunk("b")),
            "04 0000000000000009 0000000000000001 62",
        ),
        (
            part(9, 2, last_chunk("c")),
            "05 0000000000000009 0000000000000002 63",
        ),
    ];

    for (record, expected) in golden {
        let encoded = record.encode();
        assert_eq!(hex(&encoded), expected.replace(' ', ""));
        assert_eq!(LogRecord::decode(&encoded), Some(record));
    }
}

#[test]
fn the_first_new_command_in_an_old_log_changes_the_eviction_for_good() {
    // The sessions end with an empty reply, which is a 2, or with the mark of the later rule.
    let last_byte = |replica: &Replica| replica.sessions.encode().pop();

    let mut following = follower();
    load(
        &mut following,
        0,
        &LogRecord::OpenSession { nonce: SESSION.0 },
    );
    load(&mut following, 1, &logged(command(1, b"a")));
    assert_eq!(last_byte(&following), Some(2));

    let record = propose(&mut leader(u64::MAX), 2, b"a").unwrap();
    assert_eq!(record.encode()[0], 6);
    load(&mut following, 2, &record);
    assert_eq!(last_byte(&following), Some(1));

    load(&mut following, 3, &logged(command(3, b"a")));
    assert_eq!(last_byte(&following), Some(1));
}

#[test]
fn an_abandoned_snapshot_before_a_complete_one_leaves_no_trace() {
    let mut sessions = Sessions::default();
    sessions.open(Offset(0), SESSION.0);
    let sessions = PartContent::Sessions(sessions.encode().into());
    let log = [
        part(10, 0, sessions.clone()),
        part(10, 1, chunk("abandoned")),
        part(12, 0, sessions),
        part(12, 1, chunk("a")),
        logged(command(0, b"c")),
        part(12, 2, last_chunk("b")),
    ];

    let mut replica = follower();
    replica.note_gap();
    for (offset, record) in (10..).zip(&log) {
        assert_eq!(replica.take_rewind(), None);
        assert_eq!(replica.caught_up(), Integrity::Incomplete);
        load(&mut replica, offset, record);
    }

    assert_eq!(replica.take_rewind(), Some(Offset(12)));
    for (offset, record) in (12..).zip(&log[2..]) {
        load(&mut replica, offset, record);
    }

    assert_eq!(replica.caught_up(), Integrity::Exact);
    assert_eq!(read(&mut replica), Answer::Reply("abc".into()));
}

#[test]
fn a_rejected_part_is_appended_again_before_the_log_is_trimmed() {
    let mut replica = leader(50);
    let first = write(&mut replica, 0, b"a").unwrap();
    let last = commit(&mut replica, &first).unwrap();
    assert_eq!(last, part(2, 1, last_chunk("a")));

    replica.roll_back(Now::default(), Abort::Rejected, &mut Vec::new());
    assert_eq!(write(&mut replica, 1, b"b"), None);
    assert_eq!(tick(&mut replica, PART_RETRY_PAUSE), Some(last.clone()));
    assert_eq!(replica.next_deadline(), None);

    commit(&mut replica, &last);
    tick(&mut replica, TRIM_DELAY);
    assert_eq!(replica.take_trim(), Some(Offset(2)));
}

#[test]
fn a_snapshot_waits_until_the_log_has_outgrown_the_last() {
    let mut replica = leader(50);
    let first = write(&mut replica, 0, &[0; 10_000]).unwrap();
    let last = commit(&mut replica, &first).unwrap();
    assert_eq!(commit(&mut replica, &last), None);

    for sequence in 1..10 {
        assert_eq!(write(&mut replica, sequence, &[0; 1000]), None);
    }
    assert!(write(&mut replica, 10, &[0; 1000]).is_some());
}

#[test]
fn waiting_commands_are_bounded_until_one_commits() {
    let mut replica = leader(u64::MAX);
    let bytes = vec![0; MESSAGE_BYTES_MAX];
    let capacity = (WAITING_BYTES_MAX / MESSAGE_BYTES_MAX) as u64;

    let first = propose(&mut replica, 0, &bytes).unwrap();
    for sequence in 1..capacity {
        assert!(propose(&mut replica, sequence, &bytes).is_ok());
    }
    assert_eq!(
        propose(&mut replica, capacity, b"a"),
        Err(Answer::Unavailable)
    );

    commit(&mut replica, &first);
    assert!(propose(&mut replica, capacity, b"a").is_ok());
}

#[test]
fn a_log_without_a_complete_snapshot_is_not_salvaged() {
    let mut replica = follower();
    replica.note_gap();
    load(&mut replica, 10, &part(10, 0, chunk("a")));

    replica.salvage();
    assert!(matches!(
        replica.take_failure(),
        Some(LoadError::Application { .. })
    ));
    assert_eq!(read(&mut replica), Answer::Unavailable);
}
