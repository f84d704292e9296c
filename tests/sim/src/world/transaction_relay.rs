//! Simulates the broker's services between transactional producers, partitions and coordinators.
//!
//! - A write is verified as in `broker/services/src/transactions/verification.rs`: the partition's leader reports the
//!   end of its log, the coordinator adds or verifies the partition, and the write is appended with that precondition.
//! - A marker travels as in `broker/services/src/transactions/markers.rs`.
//!
//! Every hop may be slow or lost, so that a marker can land between the steps. Requests and markers are also repeated
//! long after their first copy.

use std::time::Duration;

use raftline_coordinators::consumer_groups::types::{
    Answer, GroupError, GroupRequest, VerifiedTransaction,
};
use raftline_coordinators::transactions::record::Participant;
use raftline_coordinators::transactions::types::{
    Operation, TransactionAnswer, TransactionError, TransactionRequest, TransactionResponse,
};
use raftline_executor::machine_log::marker_event;
use raftline_executor::payload::OutReply;
use raftline_machines::machine::{Call, CallRequest, MarkerWrite};
use raftline_machines::runtime::Ticket;
use raftline_proto::batch::BatchHeader;
use raftline_proto::ids::{EntryId, GroupId, NodeId};
use raftline_proto::time::Monotonic;
use raftline_proto::transactions::{Producer, Serial};
use raftline_shard::controller::internal_topics::TRANSACTIONS;
use raftline_shard::types::{Durability, Event, Precondition, Reply};

use super::machines::MachineInput;
use super::requests::{RequestInfo, Requester};
use super::{Step, World};
use crate::clients::transactional_app::{Content, TransactionalBody, TransactionalRequest};
use crate::clients::{self, Request, Response};
use crate::facts::transactions::{TransactionFact, TransactionVersion};
use crate::facts::{Fact, Life};
use crate::marks::Mark;
use crate::random::Odds;
use crate::trace::Place;

/// The part of a broker that waits for the reply of a shard or state machine.
pub(super) enum Relay {
    /// A producer's request is at its coordinator.
    Operation(Sender),
    /// A write waits for its partition or for the transaction coordinator.
    Write(RelayedWrite),
    /// An admitted offset commit is at the group coordinator.
    Offsets(Sender),
    /// A marker is at its partition.
    Marker(Caller, MarkerWrite, GroupId),
}

/// A message between brokers, or between the tasks of one broker.
pub enum Hop {
    /// A write's verification reaches the presumed transaction coordinator.
    Verification(RelayedWrite),
    /// A verified write is appended. The serial is `None` if its transaction was already open in the partition.
    Append(RelayedWrite, Option<Serial>),
    /// A marker reaches the presumed leader of its partition.
    Marker(Caller, Call),
}

/// The client and transaction that a request belongs to, and the process that received it.
#[derive(Clone, Copy)]
pub(super) struct Sender {
    client: usize,
    tag: u64,
    transaction: u64,
    life: Life,
}

/// A transactional batch or offset commit that is being verified.
pub struct RelayedWrite {
    sender: Sender,
    id: String,
    version: TransactionVersion,
    producer: Producer,
    partition: Participant,
    content: Content,
    /// For a batch, the end of its partition's log before the coordinator was asked.
    since: Option<EntryId>,
    /// The receiving process's time before the coordinator was asked.
    asked_at: Monotonic,
}

/// The state machine instance that waits for the result of a call.
#[derive(Clone, Copy)]
pub struct Caller {
    pub(super) life: Life,
    pub(super) group: GroupId,
    pub(super) number: u64,
    pub(super) ticket: Ticket,
}

impl World {
    /// Handles a transactional producer's request, which has reached a running process.
    pub(super) fn on_transactional_request(
        &mut self,
        life: Life,
        (client, tag): (usize, u64),
        request: Box<TransactionalRequest>,
    ) {
        if let Some(at) = self.repeat_at() {
            let ask = Request::Transactional(request.clone());
            let call = Box::new(clients::Call {
                tag,
                to: life.node,
                ask,
            });

            self.heap.push(
                at,
                Step::Request {
                    client,
                    call,
                    straggles: true,
                },
            );
        }

        let TransactionalRequest {
            id,
            transaction,
            version,
            body,
        } = *request;
        let sender = Sender {
            client,
            tag,
            transaction,
            life,
        };

        match body {
            TransactionalBody::Coordinator(operation, spare) => {
                if matches!(operation, Operation::End { .. }) {
                    self.judge
                        .fact(&Fact::Transaction(transaction, TransactionFact::EndArrived));
                }

                let request = TransactionRequest::One {
                    id,
                    operation,
                    spare,
                };
                self.ask_transaction_coordinator(life, Relay::Operation(sender), request);
            }
            TransactionalBody::Write(producer, partition, content) => {
                let Some(now) = self.clocks(life) else { return };

                let group = partition.group;
                let asked_at = now.monotonic;
                let write = RelayedWrite {
                    sender,
                    id,
                    version,
                    producer,
                    partition,
                    content,
                    since: None,
                    asked_at,
                };

                if matches!(write.content, Content::Batch(_)) {
                    let request = self.next_request();
                    let relay = Requester::Relay(Box::new(Relay::Write(write)));
                    self.add_pending(request, relay, life, RequestInfo::Other);
                    self.deliver(
                        life.node,
                        self.shard_of(group),
                        Event::CheckTransaction {
                            request,
                            group,
                            producer,
                        },
                    );
                } else if self.known_leader(life, group) == Some(life.node) {
                    self.verify(write);
                } else {
                    self.answer_sender(
                        sender,
                        Some(Response::Group(Err(GroupError::NotCoordinator))),
                    );
                }
            }
        }
    }

    /// Sends a state machine's call to the leader of its target, and sometimes a late duplicate.
    pub(super) fn send_call(&mut self, caller: Caller, call: Call) {
        let (CallRequest::Marker(write) | CallRequest::OffsetsMarker(write)) = call.request;
        self.mark_decision(caller.life, caller.group, write);
        let Some(to) = self.route(caller.life, call.target) else {
            return self.return_call(caller, false);
        };

        if let Some(at) = self.repeat_at() {
            self.heap.push(
                at,
                Step::Hop {
                    to,
                    hop: Box::new(Hop::Marker(caller, call)),
                    straggles: true,
                },
            );
        }

        if !self.is_lost() {
            self.send_hop(to, Hop::Marker(caller, call));
        }
    }

    pub(super) fn on_hop(&mut self, to: NodeId, hop: Box<Hop>) {
        let Some(node) = self.nodes.get(&to) else {
            return;
        };

        if let Some(at) = self.resumes_at(to) {
            return self.heap.push(
                at,
                Step::Hop {
                    to,
                    hop,
                    straggles: false,
                },
            );
        }

        match (*hop, node.life()) {
            (Hop::Verification(write), Some(life)) => {
                let producer = write.producer;
                let participants = vec![write.partition.clone()];
                let operation = match write.version {
                    TransactionVersion::One => Operation::Verify {
                        producer,
                        participants,
                    },
                    TransactionVersion::Two => Operation::Add {
                        producer,
                        participants,
                    },
                };

                let request = TransactionRequest::One {
                    id: write.id.clone(),
                    operation,
                    spare: None,
                };
                self.ask_transaction_coordinator(life, Relay::Write(write), request);
            }
            (Hop::Append(write, serial), life) if life == Some(write.sender.life) => {
                self.append(write, serial)
            }
            (Hop::Verification(write) | Hop::Append(write, _), _) => {
                self.answer_sender(write.sender, None)
            }
            (Hop::Marker(caller, call), Some(life)) => self.write_marker(life, caller, call),
            (Hop::Marker(caller, _), None) => self.return_call(caller, false),
        }
    }

    pub(super) fn relay_shard_reply(&mut self, relay: Relay, reply: OutReply) {
        match (relay, reply) {
            (Relay::Write(write), OutReply::Shard(Reply::TransactionChecked(checked))) => {
                match checked {
                    Ok(None) => self.send_hop(write.sender.life.node, Hop::Append(write, None)),
                    Ok(since) => self.verify(RelayedWrite { since, ..write }),
                    Err(error) => {
                        let refusal = Response::Shard(OutReply::Shard(Reply::Produced(Err(error))));
                        self.answer_sender(write.sender, Some(refusal));
                    }
                }
            }
            (
                Relay::Marker(caller, write, group),
                OutReply::Shard(Reply::Produced(Ok(produced))),
            ) => {
                if produced.duplicate {
                    self.mark(Mark::DuplicateMarkerIgnored);
                    if self
                        .judge
                        .checks
                        .ledger()
                        .transactions(group)
                        .is_open(write.producer.id)
                    {
                        self.mark(Mark::MarkerLateForNextTransaction);
                    }
                }

                self.return_call(caller, true);
            }
            (relay, _) => self.fail_relay(relay),
        }
    }

    pub(super) fn relay_coordinator_answer(
        &mut self,
        life: Life,
        relay: Relay,
        answer: TransactionAnswer,
    ) {
        let (Relay::Operation(sender) | Relay::Write(RelayedWrite { sender, .. })) = relay else {
            return;
        };

        let joined = match &answer {
            Ok(TransactionResponse::Joined { serial, missing }) if missing.is_empty() => {
                Some(*serial)
            }
            Ok(_) | Err(_) => None,
        };

        if let Some(serial) = joined {
            self.judge.fact(&Fact::Transaction(
                sender.transaction,
                TransactionFact::Joined(serial),
            ));
        }

        if answer == Err(TransactionError::Fenced) {
            self.mark(Mark::ZombieFenced);
        }

        match relay {
            Relay::Write(_) if life != sender.life && self.is_lost() => {}
            Relay::Write(write) if joined.is_some() => {
                self.send_hop(sender.life.node, Hop::Append(write, joined))
            }
            Relay::Write(_) => {
                let refusal = answer.and(Err(TransactionError::InvalidState));
                self.answer_sender(sender, Some(Response::Transaction(refusal)));
            }
            Relay::Operation(_) | Relay::Offsets(_) | Relay::Marker(..) => {
                self.answer_sender(sender, Some(Response::Transaction(answer)));
            }
        }
    }

    pub(super) fn relay_group_answer(&mut self, relay: Relay, answer: Answer) {
        match relay {
            Relay::Offsets(sender) => {
                if answer == Err(GroupError::InvalidTxnState) {
                    self.mark(Mark::MarkerOvertookOffsets);
                }
                self.answer_sender(sender, Some(Response::Group(answer)));
            }
            Relay::Marker(caller, ..) => self.return_call(caller, answer.is_ok()),
            Relay::Operation(_) | Relay::Write(_) => self.fail_relay(relay),
        }
    }

    /// Reports to the origin of a request that its outcome is unknown.
    pub(super) fn fail_relay(&mut self, relay: Relay) {
        match relay {
            Relay::Operation(sender)
            | Relay::Offsets(sender)
            | Relay::Write(RelayedWrite { sender, .. }) => {
                self.answer_sender(sender, None);
            }
            Relay::Marker(caller, ..) => self.return_call(caller, false),
        }
    }

    fn verify(&mut self, write: RelayedWrite) {
        let coordinator = self.internal_group(TRANSACTIONS.name);
        match coordinator.and_then(|group| self.route(write.sender.life, group)) {
            Some(to) => self.send_hop(to, Hop::Verification(write)),
            None => self.answer_sender(
                write.sender,
                Some(Response::Transaction(Err(TransactionError::Unavailable))),
            ),
        }
    }

    fn append(&mut self, write: RelayedWrite, serial: Option<Serial>) {
        let RelayedWrite {
            sender,
            version,
            producer,
            partition,
            content,
            since,
            asked_at,
            ..
        } = write;

        match (content, serial) {
            (Content::Batch(batch), _) => {
                let last_marker = self
                    .judge
                    .checks
                    .ledger()
                    .transactions(partition.group)
                    .last_marker(producer.id);

                if since.is_some_and(|since| last_marker > Some(since.index))
                    && version == TransactionVersion::One
                {
                    self.mark(Mark::MarkerOvertookBatch);
                }

                let starts_at_zero = version == TransactionVersion::Two;
                let precondition = match since.zip(serial) {
                    Some((since, serial)) => Precondition::Verified {
                        since,
                        serial,
                        starts_at_zero,
                    },
                    None => Precondition::None,
                };

                let info = BatchHeader::decode(&batch)
                    .expect("a batch just built")
                    .info();
                let client = (sender.client, sender.tag);

                // The shard must wait for a quorum's disks, whatever the request asks for.
                self.produce(
                    sender.life,
                    client,
                    (partition.group, batch, info),
                    Durability::Memory,
                    precondition,
                );
            }
            (Content::Offsets(commit), Some(serial)) => {
                let verified = VerifiedTransaction {
                    producer,
                    serial,
                    asked_at,
                };
                let request = GroupRequest::TransactionalCommit(commit, verified);
                self.ask_group_coordinator(sender.life, Relay::Offsets(sender), request);
            }
            (Content::Offsets(_), None) => unreachable!("offsets are always verified"),
        }
    }

    fn write_marker(&mut self, life: Life, caller: Caller, Call { target, request }: Call) {
        let Some(now) = self.clocks(life) else { return };

        self.trace(
            Place::at(life.node, target),
            "marker",
            caller.ticket.0,
            || format!("{request:?}"),
        );

        match request {
            CallRequest::Marker(write) => {
                let request = self.next_request();
                let event = marker_event(write, target, now)(request);
                if let Event::Produce { payload, .. } = &event {
                    self.report_batch(life.node, payload.bytes());
                }
                let relay = Requester::Relay(Box::new(Relay::Marker(caller, write, target)));
                self.add_pending(request, relay, life, RequestInfo::Other);
                self.deliver(life.node, self.shard_of(target), event);
            }
            CallRequest::OffsetsMarker(write) => {
                self.ask_group_coordinator(
                    life,
                    Relay::Marker(caller, write, target),
                    GroupRequest::Marker(write),
                );
            }
        }
    }

    fn ask_group_coordinator(&mut self, life: Life, relay: Relay, request: GroupRequest) {
        let id = self.next_request();
        self.add_pending(
            id,
            Requester::Relay(Box::new(relay)),
            life,
            RequestInfo::Other,
        );
        self.ask_coordinator(life, id, request);
    }

    /// Sends a call's result to its state machine. A success sometimes arrives as a failure, or not at all.
    fn return_call(
        &mut self,
        Caller {
            life,
            group,
            number,
            ticket,
        }: Caller,
        succeeded: bool,
    ) {
        if self.is_lost() {
            return;
        }

        let is_broken = self.faults_ended_at.is_none() && self.rng.hit(Odds::percent(3));
        let input = MachineInput::CallReturned(ticket, succeeded && !is_broken);
        let at = self.heap.now() + self.hop_delay();
        self.heap.push(
            at,
            Step::MachineInput {
                life,
                group,
                number,
                input,
            },
        );
    }

    fn answer_sender(&mut self, sender: Sender, response: Option<Response>) {
        self.send_back(sender.client, sender.life.node, sender.tag, response);
    }

    /// Returns a node that claims to lead `group` and that `from` can reach, or else the leader that `from` knows.
    pub(super) fn route(&mut self, from: Life, group: GroupId) -> Option<NodeId> {
        let claimed = self
            .leader_of(&[group])
            .or_else(|| self.known_leader(from, group));
        claimed.filter(|to| *to == from.node || !self.network.is_cut(from.node, *to))
    }

    fn send_hop(&mut self, to: NodeId, hop: Hop) {
        let at = self.heap.now() + self.hop_delay();
        self.heap.push(
            at,
            Step::Hop {
                to,
                hop: Box::new(hop),
                straggles: false,
            },
        );
    }

    pub(super) fn hop_delay(&mut self) -> Duration {
        let is_slow = self.faults_ended_at.is_none() && self.rng.hit(Odds::percent(12));
        self.rng.span(
            Duration::from_micros(20),
            Duration::from_millis(if is_slow { 150 } else { 2 }),
        )
    }

    /// Decides whether a message vanishes. That is rare, because only a long timeout reveals it.
    fn is_lost(&mut self) -> bool {
        self.faults_ended_at.is_none() && self.rng.hit(Odds::per_mille(2))
    }

    /// Decides whether a message arrives once more, and returns when.
    fn repeat_at(&mut self) -> Option<Monotonic> {
        let repeats = self
            .plan
            .transactions
            .filter(|_| self.faults_ended_at.is_none())?
            .repeats;
        let delay = self.rng.span(Duration::ZERO, Duration::from_millis(600));
        self.rng.hit(repeats).then(|| self.heap.now() + delay)
    }
}
