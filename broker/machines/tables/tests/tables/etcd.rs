//! Tests a table's state machine over an in-memory log. `tests/clients/tables/etcd_differential` compares its answers
//! to single requests with etcd's; these tests cover commits, failovers, compaction and limits.

mod budgets;
mod commits;
mod deletions;
mod leases;
mod pages;
mod replay;
mod runtime;
mod setbacks;
mod transfer;
mod watches;

use bytes::Bytes;
use raftline_machines::machine::{
    Abort, EncodedRecord, Expiry, Integrity, LoadError, Machine, Output, Outputs, State,
};
use raftline_proto::batch::{BatchView, Builder, Codec, Header};
use raftline_proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use raftline_proto::etcdserverpb::*;
use raftline_proto::ids::Term;
use raftline_proto::time::{Monotonic, Now, Timestamp};
use raftline_shard::types::RequestId;
use raftline_tables::tables::{
    BoundedOperation, MemoryBudget, Operation, Outcome, Table, TableAnswer, TableError, TableRecord,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const CLUSTER: u128 = 7;

/// A leader, and the log that it has committed.
struct World {
    table: Table,
    now: Now,
    /// The committed records. `None` stands for one that compaction removed.
    log: Vec<Option<EncodedRecord>>,
    planned: Vec<TableRecord>,
    answers: BTreeMap<u64, TableAnswer>,
    /// The answers that wait for a majority to confirm the leader.
    unconfirmed: BTreeMap<u64, TableAnswer>,
    requests: u64,
}

fn empty_table(cluster: u128) -> Table {
    Table::new(cluster, Arc::new(MemoryBudget::new(u64::MAX)))
}

/// Feeds a part of a log to a follower.
fn feed(table: &mut Table, log: &[Option<EncodedRecord>]) -> Result<Outputs<Table>, LoadError> {
    for record in log {
        let Some(EncodedRecord {
            key,
            value,
            headers,
        }) = record
        else {
            table.note_gap();
            continue;
        };

        let headers: Vec<_> = headers
            .iter()
            .map(|(name, value)| Header {
                name: name.as_bytes(),
                value: Some(value),
            })
            .collect();

        let mut batch = Builder::new(Codec::None);
        batch
            .push(Timestamp(0), Some(key), value.as_deref(), &headers)
            .expect("a record");

        let view = BatchView::open(&batch.build()).expect("a batch");
        table.load(
            &view
                .records()
                .next()
                .expect("a record")
                .expect("it is valid"),
        )?;
    }

    let mut outputs = Vec::new();
    table.state_changed(&mut outputs);
    Ok(outputs)
}

impl World {
    fn new() -> Self {
        let now = Now {
            monotonic: Monotonic(1),
            wall: Timestamp(1_800_000_000_000),
        };
        let (log, planned, answers, unconfirmed) = Default::default();
        let mut world = Self {
            table: empty_table(CLUSTER),
            now,
            log,
            planned,
            answers,
            unconfirmed,
            requests: 0,
        };

        world.take_over(CLUSTER, Term(1));
        world
    }

    /// Replaces the leader with one that has loaded the log.
    fn take_over(&mut self, cluster: u128, term: Term) {
        self.abort(Abort::Unknown);
        self.table = empty_table(cluster);
        feed(&mut self.table, &self.log).expect("the log is valid");
        assert_eq!(self.table.caught_up(), Integrity::Exact);
        self.call(|table, now, outputs| table.lead(now, term, outputs));
        self.commit();
    }

    fn fail_over(&mut self) {
        self.take_over(CLUSTER, Term(2));
    }

    fn call(&mut self, call: impl FnOnce(&mut Table, Now, &mut Outputs<Table>)) {
        let mut outputs = Vec::new();
        call(&mut self.table, self.now, &mut outputs);
        for output in outputs {
            match output {
                Output::Respond { request, answer } => {
                    assert_eq!(self.answers.insert(request.0, answer), None)
                }
                Output::Call(..) | Output::Notice(_) | Output::Anomaly(_) => {
                    panic!("tables neither call nor log")
                }
                Output::RespondIfLeader { request, answer } => {
                    drop(self.unconfirmed.insert(request.0, answer))
                }
                Output::Append { records } => self.planned.extend(records),
            }
        }
    }

    fn send(&mut self, operation: impl Into<BoundedOperation>) -> u64 {
        self.requests += 1;
        let id = RequestId(self.requests);
        self.call(|table, now, outputs| table.handle(now, id, operation.into(), outputs));
        id.0
    }

    fn commit(&mut self) {
        for record in std::mem::take(&mut self.planned) {
            self.log.push(Some(self.table.encode(&record)));
            self.call(|table, now, outputs| table.apply(now, &record, outputs));
        }
        self.call(|table, _, outputs| table.state_changed(outputs));
    }

    fn abort(&mut self, abort: Abort) {
        self.planned.clear();
        self.call(|table, now, outputs| table.roll_back(now, abort, outputs));
    }

    /// Sends a request, commits its changes, confirms the leader, and returns the answer.
    fn ask(&mut self, operation: impl Into<BoundedOperation>) -> TableAnswer {
        let id = self.send(operation);
        self.commit();
        self.answers
            .remove(&id)
            .or_else(|| self.unconfirmed.remove(&id))
            .expect("an answer")
    }

    fn run(&mut self, operations: impl IntoIterator<Item = Operation>) {
        for operation in operations {
            drop(self.ask(operation).expect("it succeeds"));
        }
    }

    /// Returns all keys and values as `key=value`, separated by spaces.
    fn contents(&mut self) -> String {
        let id = self.send(range_at(0));
        let Some(Ok(Outcome::Range(found))) = self.answers.remove(&id) else {
            panic!("no range")
        };
        let pair = |kv: &raftline_proto::mvccpb::KeyValue| {
            format!("{}={}", kv.key.escape_ascii(), kv.value.escape_ascii())
        };
        found.kvs.iter().map(pair).collect::<Vec<_>>().join(" ")
    }

    fn revision(&self) -> i64 {
        self.table.usage().revision
    }

    /// Advances the clock, and handles the deadlines without committing anything.
    fn pass(&mut self, seconds: u64) {
        self.now.monotonic = self.now.monotonic + Duration::from_secs(seconds);
        self.call(|table, now, outputs| table.tick(now, Expiry::Allowed, outputs));
    }

    /// Keeps only the last record of each key, and no tombstones.
    fn compact_log(&mut self) {
        let mut seen = std::collections::BTreeSet::new();
        for record in self.log.iter_mut().rev() {
            record.take_if(|record| !seen.insert(record.key.clone()) || record.value.is_none());
        }
    }
}

fn bytes(text: &str) -> Bytes {
    text.to_owned().into()
}

fn reserving(bytes: u64, operation: Operation) -> BoundedOperation {
    BoundedOperation {
        operation,
        reserved_bytes: Some(bytes),
        is_paged: false,
    }
}

fn delete_all() -> Operation {
    Operation::DeleteRange(DeleteRangeRequest {
        key: bytes("\0"),
        range_end: bytes("\0"),
        prev_kv: true,
    })
}

fn put_request(key: &str, value: &str) -> PutRequest {
    PutRequest {
        key: bytes(key),
        value: bytes(value),
        ..PutRequest::default()
    }
}

fn put(key: &str, value: &str) -> Operation {
    Operation::Put(put_request(key, value))
}

fn delete(key: &str) -> Operation {
    Operation::DeleteRange(DeleteRangeRequest {
        key: bytes(key),
        ..DeleteRangeRequest::default()
    })
}

fn range_at(revision: i64) -> Operation {
    Operation::Range(RangeRequest {
        key: bytes("\0"),
        range_end: bytes("\0"),
        revision,
        ..RangeRequest::default()
    })
}

fn compact(revision: i64) -> Operation {
    Operation::Compact(CompactionRequest {
        revision,
        physical: false,
    })
}

/// Builds a transaction that puts `written` if `key` was created at the revision `created`, where 0 means absent.
fn put_if_created(key: &str, created: i64, written: PutRequest) -> Operation {
    let target = CompareTarget::Create.into();
    let target_union = Some(TargetUnion::CreateRevision(created));
    let compare = vec![Compare {
        key: bytes(key),
        target,
        target_union,
        ..Compare::default()
    }];

    let success = vec![RequestOp {
        request: Some(request_op::Request::RequestPut(written)),
    }];
    Operation::Txn(TxnRequest {
        compare,
        success,
        failure: Vec::new(),
    })
}

fn succeeded(answer: &TableAnswer) -> bool {
    let Ok(Outcome::Txn(txn)) = answer else {
        panic!("{answer:?}")
    };
    txn.succeeded
}
