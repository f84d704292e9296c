//! Measures Raft's cost per entry, from the proposal to the commit on all three voters. The baseline only moves the
//! same messages through queues, in the same run. Only the ratio `step / queues` is comparable between machines.
//!
//! `just bench raft`

use criterion::{BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use raftline_proto::ids::{Index, Membership, NodeId};
use raftline_proto::time::Monotonic;
use raftline_raft::types::{
    AckWanted, AppendResult, Entry, Input, Message, Output, Recovered, ReplicateOutcome,
    Replicated, Role, Round,
};
use raftline_raft::{Config, Raft};
use std::collections::VecDeque;
use std::hint::black_box;

/// The size of a small batch. Raft sees only this number, never the bytes.
const ENTRY_BYTES: u64 = 1024;

/// The log length at which the benchmark starts over with a new Raft group. This bounds memory, since the whole log is
/// kept in memory.
const LOG_MAX: usize = 1 << 18;

const LEADER: usize = 0;

/// A message in flight between two replicas.
struct InFlightMessage {
    from: NodeId,
    to: usize,
    message: Message,
    entries: Vec<Entry>,
}

/// Three replicas with instant disks and an instant network.
struct Group {
    replicas: Vec<Raft>,
    /// The leader's log, starting at index 1.
    log: Vec<Entry>,
    in_flight: VecDeque<InFlightMessage>,
    outputs: Vec<Output>,
}

impl Group {
    fn new() -> Self {
        let membership = Membership::of_voters((1..=3).map(NodeId).collect());
        let replica = |node| {
            let config = Config::new(NodeId(node), membership.clone(), u64::from(node));
            Raft::new(config, Recovered::default(), Monotonic::ZERO)
        };
        let replicas = (1..=3).map(replica).collect();

        let mut group = Self {
            replicas,
            log: Vec::new(),
            in_flight: VecDeque::new(),
            outputs: Vec::new(),
        };

        for at in 0..3 {
            for node in (1..=3).map(NodeId).filter(|node| node_at(at) != *node) {
                group.step(at, Input::PeerUp { node });
            }
        }

        let now = group.replicas[LEADER]
            .deadline()
            .expect("it waits for a leader");
        let mut outputs = Vec::new();
        group.replicas[LEADER].step(now, Input::Tick, &mut outputs);
        group.outputs = outputs;
        group.process_outputs(LEADER);
        group.deliver_all();
        assert_eq!(
            group.replicas[LEADER].role(),
            Role::Leader,
            "the bench measures a leader"
        );

        group
    }

    /// Proposes `count` entries, and runs until all three replicas have committed them.
    fn commit(&mut self, count: u64) {
        for _ in 0..count {
            let mut outputs = std::mem::take(&mut self.outputs);
            let result =
                self.replicas[LEADER].propose(Monotonic::ZERO, ENTRY_BYTES, None, &mut outputs);
            result.expect("the leader has room");
            self.outputs = outputs;
            self.process_outputs(LEADER);
        }

        self.end_turn(LEADER);
        self.deliver_all();
        let last = self.replicas[LEADER].last().index;
        assert!(
            self.replicas.iter().all(|replica| replica.commit() == last),
            "not committed everywhere"
        );
    }

    fn deliver_all(&mut self) {
        while let Some(InFlightMessage {
            from,
            to,
            message,
            entries,
        }) = self.in_flight.pop_front()
        {
            let mut outputs = std::mem::take(&mut self.outputs);
            let input = Input::Message {
                from,
                message,
                entries: &entries,
            };
            self.replicas[to].step(Monotonic::ZERO, input, &mut outputs);
            self.outputs = outputs;
            self.process_outputs(to);
            self.end_turn(to);
        }
    }

    fn step(&mut self, at: usize, input: Input<'_>) {
        let mut outputs = std::mem::take(&mut self.outputs);
        self.replicas[at].step(Monotonic::ZERO, input, &mut outputs);
        self.outputs = outputs;
        self.process_outputs(at);
    }

    /// Ends one event-loop iteration of replica `at`. Tells the replica that all its new entries are fsynced, then
    /// makes it send its pending messages.
    fn end_turn(&mut self, at: usize) {
        let last = self.replicas[at].last();
        if self.replicas[at].durable() < last.index {
            self.step(at, Input::LogDurable { last });
        }
        let mut outputs = std::mem::take(&mut self.outputs);
        self.replicas[at].flush(Monotonic::ZERO, &mut outputs);
        self.outputs = outputs;
        self.process_outputs(at);
    }

    fn process_outputs(&mut self, at: usize) {
        let mut outputs = std::mem::take(&mut self.outputs);
        for output in outputs.drain(..) {
            match output {
                Output::SaveHardState(hard_state) => {
                    self.step(at, Input::HardStateDurable { hard_state })
                }
                Output::Append(entry) => self.log.push(entry),
                Output::Send { to, message } | Output::SendUnhurried { to, message } => {
                    self.in_flight.push_back(InFlightMessage {
                        from: node_at(at),
                        to: slot_of(to),
                        message,
                        entries: Vec::new(),
                    });
                }
                Output::Replicate {
                    to,
                    term,
                    previous,
                    from,
                    up_to,
                    commit,
                    ack,
                    round,
                    ..
                } => {
                    let entries = self.log[offset(from)..offset(up_to)].to_vec();
                    let bytes = entries.iter().map(|entry| entry.entry_bytes).sum();
                    let message = Message::Append {
                        term,
                        previous,
                        commit,
                        ack,
                        round,
                    };

                    self.in_flight.push_back(InFlightMessage {
                        from: node_at(at),
                        to: slot_of(to),
                        message,
                        entries,
                    });

                    let outcome = ReplicateOutcome::Sent;
                    self.step(
                        at,
                        Input::Replicated(Replicated {
                            to,
                            term,
                            from,
                            up_to,
                            bytes,
                            outcome,
                        }),
                    );
                }
                Output::Accept { .. }
                | Output::Truncate { .. }
                | Output::Reset { .. }
                | Output::Committed { .. }
                | Output::Received { .. }
                | Output::Confirmed { .. }
                | Output::RoleChanged { .. }
                | Output::MembershipChanged(_) => {}
                Output::Alarm(alarm) => panic!("{alarm:?}"),
            }
        }

        self.outputs = outputs;
    }
}

fn node_at(at: usize) -> NodeId {
    NodeId(u32::try_from(at + 1).expect("three replicas"))
}

fn slot_of(node: NodeId) -> usize {
    usize::try_from(node.get()).expect("three replicas") - 1
}

fn offset(index: Index) -> usize {
    usize::try_from(index.get()).expect("a short log") - 1
}

/// Queues the same messages without Raft: an append, a commit notice and their replies, for each of two followers.
fn queues(wires: &mut VecDeque<InFlightMessage>, count: u64) {
    let term = raftline_proto::ids::Term(1);
    let previous = raftline_proto::ids::EntryId::ZERO;
    let entries: Vec<Entry> = (1..=count)
        .map(|index| Entry {
            id: raftline_proto::ids::EntryId::new(term, Index(index)),
            entry_bytes: ENTRY_BYTES,
            membership: None,
        })
        .collect();

    for to in 1..3 {
        let append = || Message::Append {
            term,
            previous,
            commit: Index(count),
            ack: AckWanted::Durable,
            round: Round(0),
        };

        let result = AppendResult::Matched {
            durable: Index(count),
            received: Index(count),
            commit: Index(count),
            joining: false,
        };
        let reply = || Message::AppendReply {
            term,
            result,
            round: Round(0),
        };

        wires.push_back(InFlightMessage {
            from: node_at(LEADER),
            to,
            message: append(),
            entries: entries.clone(),
        });
        wires.push_back(InFlightMessage {
            from: node_at(to),
            to: LEADER,
            message: reply(),
            entries: Vec::new(),
        });

        wires.push_back(InFlightMessage {
            from: node_at(LEADER),
            to,
            message: append(),
            entries: Vec::new(),
        });

        wires.push_back(InFlightMessage {
            from: node_at(to),
            to: LEADER,
            message: reply(),
            entries: Vec::new(),
        });
    }

    while let Some(wire) = wires.pop_front() {
        black_box((wire.from, wire.to, wire.message, wire.entries.len()));
    }
}

fn raft_step(criterion: &mut Criterion) {
    let mut criterion_group = criterion.benchmark_group("raft");
    for count in [1_u64, 16, 256] {
        criterion_group.throughput(Throughput::Elements(count));
        let mut wires = VecDeque::new();
        criterion_group.bench_function(BenchmarkId::new("queues", count), |bencher| {
            bencher.iter(|| queues(&mut wires, black_box(count)));
        });

        let mut group = Group::new();
        criterion_group.bench_function(BenchmarkId::new("step", count), |bencher| {
            bencher.iter(|| {
                if group.log.len() > LOG_MAX {
                    group = Group::new();
                }
                group.commit(black_box(count));
            });
        });
    }

    criterion_group.finish();
}

criterion_group!(benches, raft_step);
criterion_main!(benches);
