//! A test driver that connects the engine to a simulated disk, and checks the invariants between the two.

use super::disk::{Disk, Stored};
use raftline_proto::ids::{EntryId, Index, Membership, NodeId, Term};
use raftline_proto::time::Monotonic;
use raftline_raft::types::{
    AppendResult, Entry, Input, LogStart, Message, Output, ProposeError, Recovered,
    ReplicateOutcome, Replicated,
};
use raftline_raft::{Config, Pursuit, Raft};
use std::collections::VecDeque;

/// A message in flight, with its entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wire {
    pub from: NodeId,
    pub to: NodeId,
    pub message: Message,
    pub entries: Vec<Stored>,
}

/// The results of a batch of inputs.
#[derive(Clone, Debug, Default)]
pub struct Done {
    pub outputs: Vec<Output>,
    pub wires: Vec<Wire>,
    /// The membership in force before the batch.
    pub before: Membership,
}

/// An input for a replica. Unlike `Input`, it owns its data.
#[derive(Clone, Debug)]
pub enum Event {
    Tick,
    Wire(Wire),
    /// The given number of pending writes became durable, oldest first.
    Synced(usize),
    Saved,
    PeerUp(NodeId),
    PeerDown(NodeId),
    PeerReset(NodeId),
    Transfer(Option<NodeId>),
    /// Retention trims the log through this index.
    Trim(Index),
}

pub struct Replica {
    pub config: Config,
    pub raft: Raft,
    pub disk: Disk,
    /// The outcomes to report for the next `Replicate` outputs. An empty queue means `Sent`.
    pub outcomes: VecDeque<ReplicateOutcome>,
    /// The maximum number of entries in one message.
    pub batch_max: usize,
}

impl Replica {
    pub fn new(config: Config, disk: Disk, now: Monotonic) -> Self {
        let raft = Raft::new(config.clone(), disk.recover(), now);
        Self {
            config,
            raft,
            disk,
            outcomes: VecDeque::new(),
            batch_max: usize::MAX,
        }
    }

    /// Restarts from the state that survived a crash.
    pub fn restart(&mut self, now: Monotonic) {
        self.restart_after(now, None);
    }

    /// Restarts the replica after a crash. `left` is passed to the engine as `Recovered::left`, and is set if this node
    /// had an earlier replica that was removed.
    pub fn restart_after(&mut self, now: Monotonic, left: Option<Term>) {
        self.outcomes.clear();
        let recovered = Recovered {
            left,
            ..self.disk.recover()
        };
        self.raft = Raft::new(self.config.clone(), recovered, now);
    }

    pub fn propose(
        &mut self,
        now: Monotonic,
        value: u64,
        entry_bytes: u64,
        membership: Option<Membership>,
    ) -> (Result<EntryId, ProposeError>, Done) {
        let mut outputs = Vec::new();
        let before = self.raft.membership().clone();
        let result = self
            .raft
            .propose(now, entry_bytes, membership, &mut outputs);
        let mut done = Done {
            before,
            ..Done::default()
        };
        self.finish(now, outputs, &[], value, &mut done);
        (result, done)
    }

    /// Takes the next step towards the membership `target`.
    pub fn pursue(&mut self, now: Monotonic, target: &Membership) -> (Pursuit, Done) {
        let mut outputs = Vec::new();
        let before = self.raft.membership().clone();
        let pursuit = self.raft.pursue(now, target, &mut outputs);
        let mut done = Done {
            before,
            ..Done::default()
        };
        self.finish(now, outputs, &[], 0, &mut done);
        (pursuit, done)
    }

    /// Processes one event as a whole batch.
    pub fn handle(&mut self, now: Monotonic, event: &Event) -> Done {
        let mut outputs = Vec::new();
        let before = self.raft.membership().clone();
        let mut beside: &[Stored] = &[];
        match event {
            Event::Tick => self.raft.step(now, Input::Tick, &mut outputs),
            Event::Wire(wire) => {
                beside = &wire.entries;
                let entries: Vec<Entry> = wire
                    .entries
                    .iter()
                    .map(|stored| stored.entry.clone())
                    .collect();

                let message = wire.message.clone();
                let input = Input::Message {
                    from: wire.from,
                    message,
                    entries: &entries,
                };
                self.raft.step(now, input, &mut outputs);
            }
            Event::Synced(count) => {
                let last = self.disk.synced(*count);
                self.raft
                    .step(now, Input::LogDurable { last }, &mut outputs);
            }
            Event::Saved => {
                if let Some(hard_state) = self.disk.saved() {
                    self.raft
                        .step(now, Input::HardStateDurable { hard_state }, &mut outputs);
                }
            }
            Event::PeerUp(node) => self
                .raft
                .step(now, Input::PeerUp { node: *node }, &mut outputs),
            Event::PeerDown(node) => {
                self.raft
                    .step(now, Input::PeerDown { node: *node }, &mut outputs)
            }
            Event::PeerReset(node) => {
                self.raft
                    .step(now, Input::PeerReset { node: *node }, &mut outputs)
            }
            Event::Transfer(to) => self
                .raft
                .step(now, Input::Transfer { to: *to }, &mut outputs),
            Event::Trim(through) => {
                if let Some(start) = self.disk.trim(*through) {
                    self.raft.step(now, Input::Trimmed { start }, &mut outputs);
                }
            }
        }

        let mut done = Done {
            before,
            ..Done::default()
        };
        self.finish(now, outputs, beside, 0, &mut done);
        done
    }

    /// Performs a step's outputs, flushes, and feeds the driver's immediate replies back into the engine.
    fn finish(
        &mut self,
        now: Monotonic,
        outputs: Vec<Output>,
        beside: &[Stored],
        value: u64,
        done: &mut Done,
    ) {
        let mut outputs = outputs;
        let mut beside = beside;
        loop {
            let mut answers = Vec::new();
            self.carry_out(&outputs, beside, value, &mut answers, done);
            done.outputs.append(&mut outputs);
            beside = &[];

            let mut flushed = Vec::new();
            self.raft.flush(now, &mut flushed);
            self.carry_out(&flushed, &[], value, &mut answers, done);
            done.outputs.append(&mut flushed);

            if answers.is_empty() {
                break;
            }

            for answer in answers {
                self.raft.step(now, answer, &mut outputs);
            }
        }

        let durable = self.raft.durable();
        assert!(
            durable <= self.disk.last_durable().index,
            "PERSIST: {durable} is not durable on disk"
        );
        assert_eq!(
            self.raft.last(),
            self.disk.live.last(),
            "engine and log disagree on the last entry"
        );
        assert_eq!(
            self.raft.start(),
            self.disk.live.start,
            "engine and log disagree on the start"
        );
    }

    fn carry_out(
        &mut self,
        outputs: &[Output],
        beside: &[Stored],
        value: u64,
        answers: &mut Vec<Input<'static>>,
        done: &mut Done,
    ) {
        let mut failed = None;
        for output in outputs {
            match output {
                Output::SaveHardState(hard_state) => self.disk.saving.push_back(*hard_state),
                Output::Append(entry) => {
                    self.append(
                        Stored {
                            entry: entry.clone(),
                            value,
                        },
                        &mut failed,
                    );
                }
                Output::Accept { skip } => {
                    for stored in &beside[*skip..] {
                        self.append(stored.clone(), &mut failed);
                    }
                }
                Output::Truncate { from } => {
                    assert!(
                        *from > self.raft.commit(),
                        "COMMIT-TRUNC: cutting committed {from}"
                    );
                    self.disk.truncate(*from);
                }
                Output::Reset { start, membership } => {
                    self.disk.reset(*start, membership.as_deref())
                }
                Output::Replicate { .. } => answers.push(self.replicate(output, done)),
                Output::Send { to, message } | Output::SendUnhurried { to, message } => {
                    self.check_promise(*to, message);
                    done.wires.push(Wire {
                        from: self.config.node,
                        to: *to,
                        message: message.clone(),
                        entries: Vec::new(),
                    });
                }
                Output::Committed { .. }
                | Output::Received { .. }
                | Output::Confirmed { .. }
                | Output::RoleChanged { .. }
                | Output::MembershipChanged(_)
                | Output::Alarm(_) => {}
            }
        }

        if let Some(last) = failed {
            // Report the failure first, because a real turn writes before it processes any new input.
            answers.insert(0, Input::AppendFailed { last });
        }
    }

    fn append(&mut self, stored: Stored, failed: &mut Option<EntryId>) {
        if self.disk.full {
            failed.get_or_insert(self.disk.live.last());
        } else {
            self.disk.append(stored);
        }
    }

    /// Builds an append from the log, as storage would.
    fn replicate(&mut self, order: &Output, done: &mut Done) -> Input<'static> {
        let &Output::Replicate {
            to,
            term,
            previous,
            from,
            up_to,
            bytes_max,
            commit,
            ack,
            round,
            ..
        } = order
        else {
            unreachable!("only called for orders to replicate");
        };

        let mut outcome = self.outcomes.pop_front().unwrap_or(ReplicateOutcome::Sent);
        let start: LogStart = self.disk.live.start;
        if previous.index < start.previous.index {
            outcome = ReplicateOutcome::Trimmed;
        }

        let mut left = from;
        let mut bytes = 0;
        if outcome == ReplicateOutcome::Sent {
            let mut entries = Vec::new();
            // On a full disk, the log is shorter than the engine assumes until `AppendFailed` arrives.
            while left < up_to {
                let Some(stored) = self.disk.live.get(left) else {
                    break;
                };

                let fits =
                    bytes + stored.entry.entry_bytes <= bytes_max && entries.len() < self.batch_max;
                if !entries.is_empty() && !fits {
                    break;
                }

                bytes += stored.entry.entry_bytes;
                entries.push(stored.clone());
                left = left.next();
            }

            let message = Message::Append {
                term,
                previous,
                commit,
                ack,
                round,
            };

            done.wires.push(Wire {
                from: self.config.node,
                to,
                message,
                entries,
            });
        }

        Input::Replicated(Replicated {
            to,
            term,
            from,
            up_to: left,
            bytes,
            outcome,
        })
    }

    /// Checks VOTE-DUR and ACK: a vote or acknowledgement is sent only after the state that it promises is durable.
    fn check_promise(&self, to: NodeId, message: &Message) {
        let saved = self.disk.hard_state;
        match message {
            Message::Vote { term, .. } => {
                assert_eq!(
                    (saved.term, saved.voted_for),
                    (*term, Some(self.config.node)),
                    "VOTE-DUR: request"
                );
            }
            Message::VoteReply {
                term,
                granted: true,
            } => {
                assert_eq!(
                    (saved.term, saved.voted_for),
                    (*term, Some(to)),
                    "VOTE-DUR: grant"
                );
            }
            Message::AppendReply {
                term,
                result: AppendResult::Matched { durable, .. },
                ..
            } => {
                assert_eq!(saved.term, *term, "ACK: in a term that is not durable");
                let held = self.disk.last_durable().index;
                assert!(*durable <= held, "ACK: of {durable}, durable is {held}");
            }
            Message::PreVote { .. }
            | Message::PreVoteReply { .. }
            | Message::VoteReply { granted: false, .. }
            | Message::Append { .. }
            | Message::AppendReply {
                result: AppendResult::Rejected { .. } | AppendResult::Torn { .. },
                ..
            }
            | Message::TimeoutNow { .. }
            | Message::SteppedDown { .. }
            | Message::Vouched { .. }
            | Message::Reset { .. } => {}
        }
    }
}
