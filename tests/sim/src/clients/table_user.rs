//! A client of a table. It sends one request at a time, to the node that last accepted a write or to a random one. The
//! checker verifies the answers.

use std::time::Duration;

use bytes::Bytes;
use raftline_proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use raftline_proto::etcdserverpb::{
    CompactionRequest, Compare, DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest,
    PutRequest, RangeRequest, RequestOp, TxnRequest, request_op,
};
use raftline_proto::ids::NodeId;
use raftline_proto::table::WatchPoll;
use raftline_proto::time::Monotonic;
use raftline_tables::tables::{Operation, Outcome, TableAnswer, TableError, is_write};

use super::{Call, ClientEnv, ClientOutput, Request};
use crate::plan::TableLoad;
use crate::random::Odds;

/// The kind of requests that a [`TableUser`] sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UserRole {
    /// Puts, deletes, compares and swaps, and compacts.
    Writer,
    /// Reads all keys, also at older revisions.
    Reader,
    /// Follows all changes, and moves between nodes.
    Watcher,
    /// Grants leases, attaches keys, and renews each lease for a while.
    LeaseHolder,
}

/// A simulated application that uses a table.
#[derive(Debug)]
pub struct TableUser {
    role: UserRole,
    /// A number that makes this client's values and lease ids unique.
    name: i64,
    load: TableLoad,
    tag: u64,
    /// The node and the time of the request in flight.
    in_flight: Option<(NodeId, Monotonic)>,
    leader: Option<NodeId>,
    /// The latest revision seen; for a watcher, the revision through which it has all events.
    revision: i64,
    /// The key that this client last wrote, and the revision of that write.
    written: (Bytes, i64),
    lease: Option<i64>,
    /// True once a request has succeeded after the faults stopped.
    is_done: bool,
}

impl TableUser {
    #[must_use]
    pub fn new(role: UserRole, name: i64, load: TableLoad) -> Self {
        let in_flight = None;
        let leader = None;
        let lease = None;
        let written = (Bytes::from_static(b"k0"), 0);

        Self {
            role,
            name,
            load,
            tag: 0,
            in_flight,
            leader,
            revision: 0,
            written,
            lease,
            is_done: false,
        }
    }

    /// Describes this client if the table has not served it since the faults stopped.
    #[must_use]
    pub fn unserved(&self) -> Option<String> {
        (!self.is_done).then(|| format!("a {:?} of the table has not been served", self.role))
    }

    pub(super) fn wake(&mut self, around: &mut ClientEnv<'_>, output: &mut ClientOutput) {
        if self.is_done {
            return;
        }

        if self
            .in_flight
            .is_none_or(|(_, since)| since + around.timeout <= around.now)
        {
            self.tag += 1;
            let operation = self.next_operation(around);
            let leader = self
                .leader
                .take()
                .filter(|_| is_write(&operation) && around.rng.hit(Odds::percent(90)));
            let to = around.node_or_any(leader);
            self.in_flight = Some((to, around.now));

            output.calls.push(Call {
                tag: self.tag,
                to,
                ask: Request::Table(Box::new(operation)),
            });
        }

        output.wake_at(around.now + around.timeout);
    }

    fn next_operation(&mut self, around: &mut ClientEnv<'_>) -> Operation {
        let key = Bytes::from(format!("k{}", around.rng.between(0, self.load.keys)));
        let unique = self.name << 32 | self.tag.cast_signed();
        let put = PutRequest {
            key: key.clone(),
            value: unique.to_string().into(),
            ..PutRequest::default()
        };

        let all_from = Bytes::from_static(b"k");
        let all_end = Bytes::from_static(b"l");
        match (self.role, around.rng.between(0, 19), self.lease) {
            (UserRole::Writer, 0, _) => Operation::Compact(CompactionRequest {
                revision: self.revision - 3,
                physical: false,
            }),
            (UserRole::Writer, 1..=5, _) => Operation::DeleteRange(DeleteRangeRequest {
                key,
                ..DeleteRangeRequest::default()
            }),
            (UserRole::Writer, 6..=11, _) => {
                let (key, revision) = self.written.clone();
                let target = CompareTarget::Mod.into();
                let target_union = Some(TargetUnion::ModRevision(revision));
                let compare = vec![Compare {
                    key: key.clone(),
                    target,
                    target_union,
                    ..Compare::default()
                }];

                let swap = RequestOp {
                    request: Some(request_op::Request::RequestPut(PutRequest { key, ..put })),
                };
                Operation::Txn(TxnRequest {
                    compare,
                    success: vec![swap],
                    failure: Vec::new(),
                })
            }
            (UserRole::Writer, ..) => {
                self.written.0 = key;
                Operation::Put(put)
            }
            (UserRole::Reader, roll, _) => Operation::Range(RangeRequest {
                key: all_from,
                range_end: all_end,
                serializable: roll < 4,
                revision: if roll % 5 == 0 { self.revision - 2 } else { 0 },
                ..RangeRequest::default()
            }),
            (UserRole::Watcher, ..) => Operation::Poll(WatchPoll {
                key: all_from,
                range_end: all_end,
                from: self.revision + 1,
                wait_ms: 100,
                ..WatchPoll::default()
            }),
            (UserRole::LeaseHolder, _, None) => {
                Operation::Grant(LeaseGrantRequest { ttl: 2, id: unique })
            }
            (UserRole::LeaseHolder, 0..=4, Some(lease)) => {
                Operation::Put(PutRequest { lease, ..put })
            }
            (UserRole::LeaseHolder, _, Some(id)) => {
                Operation::KeepAlive(LeaseKeepAliveRequest { id })
            }
        }
    }

    pub(super) fn on_response(
        &mut self,
        tag: u64,
        answer: Option<TableAnswer>,
        around: &mut ClientEnv<'_>,
        output: &mut ClientOutput,
    ) {
        let Some((node, _)) = self.in_flight.take_if(|_| tag == self.tag) else {
            return;
        };

        let mut pause = around.rng.around(self.load.pause);
        match answer {
            Some(Ok(outcome)) => {
                self.leader = Some(node);
                self.learn(outcome);
                self.is_done = around.faults_ended;
                // Sometimes the holder of a lease pauses for about as long as the lease lasts.
                if self.role == UserRole::LeaseHolder && around.rng.hit(Odds::percent(4)) {
                    pause = around
                        .rng
                        .span(Duration::from_millis(1500), Duration::from_secs(3));
                }
            }
            Some(Err(TableError::LeaseNotFound)) => self.lease = None,
            Some(Err(_)) | None => pause /= 4,
        }

        // An earlier wake-up for the request's timeout would shorten a long pause.
        self.in_flight =
            (pause > around.timeout).then(|| (node, around.now + (pause - around.timeout)));
        self.tag += 1;
        output.wake_at(around.now + pause);
    }

    fn learn(&mut self, outcome: Outcome) {
        let header = match outcome {
            Outcome::Put(put) => put
                .header
                .inspect(|header| self.written.1 = header.revision),
            Outcome::Txn(txn) if txn.succeeded => txn
                .header
                .inspect(|header| self.written.1 = header.revision),
            Outcome::Range(range) => range.header,
            Outcome::Poll(found) => {
                self.revision = self
                    .revision
                    .max(found.through)
                    .max(found.compact_revision - 1);
                None
            }
            Outcome::Grant(grant) => grant.header.inspect(|_| self.lease = Some(grant.id)),
            Outcome::KeepAlive(renewal) if renewal.ttl == 0 => {
                renewal.header.inspect(|_| self.lease = None)
            }
            _ => None,
        };

        self.revision = self
            .revision
            .max(header.map_or(0, |header| header.revision));
    }
}
