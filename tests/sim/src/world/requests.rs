//! Tracks the requests that nodes have received but not yet answered.

use std::time::Duration;

use bytes::Bytes;
use raftline_coordinators::consumer_groups::types::GroupRequest;
use raftline_executor::payload::{FetchedBatches, OutReply};
use raftline_machines::runtime::Ticket;
use raftline_proto::entry::BatchInfo;
use raftline_proto::ids::{GroupId, NodeId, Offset};
use raftline_proto::time::Monotonic;
use raftline_proto::transactions::Isolation;
use raftline_shard::types::{Durability, OffsetQuery, RequestId, ServedBy};

use super::client_traffic::Direction;
use super::log_view::{content_of, records, served};
use super::share_relay::ShareRelay;
use super::tasks::Promise;
use super::transaction_relay::Relay;
use super::{Step, World};
use crate::clients::Response;
use crate::facts::{Fact, Life, RecordFact, ServedBatch};
use crate::marks::Mark;
use crate::trace::{Place, mix};

/// A request that a node has not yet answered.
pub(super) struct Pending {
    pub(super) asker: Requester,
    pub(super) life: Life,
    pub(super) since: Monotonic,
    pub(super) asked: RequestInfo,
}

/// The sender that waits for a reply.
pub(super) enum Requester {
    /// A simulated client: its index, its correlation tag for the request, and the offset that the request commits, if
    /// any.
    Client {
        number: usize,
        tag: u64,
        commits: Option<GroupCommit>,
    },
    /// A state machine. `number` is its instance id, and `group` is the Raft group of its partition.
    Machine {
        group: GroupId,
        number: u64,
        ticket: Ticket,
    },
    /// A broker's service that handles a transactional request or a marker.
    Relay(Box<Relay>),
    /// A broker's service that works for a share group's queue.
    Share(Box<ShareRelay>),
    /// The simulator, which reads this Raft group's replica at the end of the run.
    FinalRead(GroupId),
    /// A leader's task that copies the linked partition.
    Link,
    /// An async task.
    Task(Promise<OutReply>),
}

/// The details of a request that the checkers need when it is answered.
pub(super) enum RequestInfo {
    Produce {
        group: GroupId,
        content: u64,
        info: BatchInfo,
        durability: Durability,
    },
    Fetch(FetchInfo),
    Delete {
        group: GroupId,
    },
    Offset {
        group: GroupId,
        query: OffsetQuery,
    },
    Other,
}

/// The details of a fetch.
#[derive(Clone, Copy)]
pub(super) struct FetchInfo {
    pub(super) group: GroupId,
    pub(super) from: Offset,
    pub(super) served_by: ServedBy,
    pub(super) isolation: Isolation,
}

impl World {
    /// Allocates an unused request id.
    pub(super) fn next_request(&mut self) -> RequestId {
        self.users.next_request += 1;
        RequestId(self.users.next_request)
    }

    /// Records a request as pending.
    pub(super) fn add_pending(
        &mut self,
        request: RequestId,
        asker: Requester,
        life: Life,
        asked: RequestInfo,
    ) {
        let since = self.heap.now();
        self.users.pending.insert(
            request,
            Pending {
                asker,
                life,
                since,
                asked,
            },
        );
    }

    /// Removes a pending request, and returns its sender.
    pub(super) fn take_pending(&mut self, request: RequestId) -> Option<Requester> {
        self.users
            .pending
            .remove(&request)
            .map(|pending| pending.asker)
    }

    /// Reports a batch's records to the checkers the first time that it is sent. Returns the batch's hash.
    pub(super) fn report_batch(&mut self, to: NodeId, batch: &Bytes) -> u64 {
        let content = content_of(batch);
        if !self.users.first_asked.contains_key(&content) {
            let said = records(batch).expect("a batch just built");
            let said: Vec<RecordFact> = said.into_iter().map(|(_, record)| record).collect();
            self.judge.fact(&Fact::Batch {
                content,
                records: &said,
            });
        }

        self.users.first_asked.entry(content).or_insert(to);
        content
    }

    pub(super) fn report_fetch(
        &mut self,
        life: Life,
        asked: FetchInfo,
        fetched: &FetchedBatches,
        since: Monotonic,
    ) {
        let FetchInfo { group, from, .. } = asked;
        let batches = match served(fetched) {
            Ok(batches) => batches,
            Err(reason) => {
                self.judge.fact(&Fact::Failed {
                    life,
                    group,
                    reason: &reason,
                });
                return;
            }
        };

        let records: u64 = batches
            .iter()
            .map(|batch| u64::from(batch.record_count))
            .sum();
        self.counts.served += records;

        if self.heap.now().since(since) > Duration::from_millis(2) {
            self.mark(Mark::FetchParked);
        }

        if self
            .views
            .get(&(life.node, group))
            .is_some_and(|view| !view.leads)
        {
            self.mark(Mark::FollowerServed);
        }

        let high_watermark = fetched.high_watermark;
        self.trace(
            Place::at(life.node, group),
            "served",
            mix(from.0) ^ records,
            || format!("{records} records from {from}, high watermark {high_watermark}"),
        );
        self.report_served(life, asked, fetched, &batches);
    }

    /// Reports a fetch's response to the checkers. `batches` summarises its batches.
    pub(super) fn report_served(
        &mut self,
        life: Life,
        asked: FetchInfo,
        fetched: &FetchedBatches,
        batches: &[ServedBatch],
    ) {
        let FetchInfo {
            group,
            from,
            served_by,
            isolation,
        } = asked;
        if isolation == Isolation::ReadCommitted {
            self.report_committed_read(life, asked, fetched);
        }

        let high_watermark = fetched.high_watermark;
        let readable_end = fetched.readable_end(isolation);
        self.judge.fact(&Fact::Served {
            life,
            group,
            from,
            high_watermark,
            readable_end,
            batches,
            served_by,
        });
    }

    /// Breaks the connection on which a request reached `node`.
    pub(super) fn disconnect(&mut self, asker: Requester, node: NodeId) {
        match asker {
            Requester::Client { number, tag, .. } => self.send_back(number, node, tag, None),
            Requester::Relay(relay) => self.fail_relay(*relay),
            Requester::Machine { .. }
            | Requester::Share(_)
            | Requester::FinalRead(_)
            | Requester::Task(_)
            | Requester::Link => {}
        }
    }

    /// Sends a response, in order with earlier ones on that connection. `None` means that the connection broke.
    pub(super) fn send_back(
        &mut self,
        client: usize,
        from: NodeId,
        tag: u64,
        reply: Option<Response>,
    ) {
        let delay = self.users.delay();
        let now = self.heap.now();
        let at = self
            .users
            .arrival(now, client, from, Direction::ToClient, delay);

        self.heap.push(
            at,
            Step::Response {
                client,
                tag,
                reply: reply.map(Box::new),
            },
        );
    }

    /// Drops a dead process's pending requests. If `told` is true, the clients see their connections break. Otherwise
    /// they get no signal and time out.
    pub(super) fn drop_requests(&mut self, life: Life, told: bool) {
        let held: Vec<RequestId> = self
            .users
            .pending
            .iter()
            .filter(|(_, it)| it.life == life)
            .map(|(request, _)| *request)
            .collect();

        for request in held {
            let Some(pending) = self.users.pending.remove(&request) else {
                continue;
            };
            if told {
                self.disconnect(pending.asker, life.node);
            }
        }
    }
}

/// One offset that a group member commits.
#[derive(Clone, Debug)]
pub(super) struct GroupCommit {
    pub(super) group: String,
    /// The member's generation or epoch.
    pub(super) generation: i32,
    pub(super) partition: i32,
    pub(super) offset: i64,
}

/// Returns the first offset that `request` commits, or `None` if it is not a commit.
pub(super) fn committed_by(request: &GroupRequest) -> Option<GroupCommit> {
    let GroupRequest::OffsetCommit(commit) = request else {
        return None;
    };
    let first = commit.offsets.first()?;
    Some(GroupCommit {
        group: commit.group.clone(),
        generation: commit.generation,
        partition: first.topic_partition.partition,
        offset: first.offset,
    })
}
