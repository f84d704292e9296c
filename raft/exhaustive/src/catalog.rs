//! Interns every message and single-replica state that the search has seen.
//!
//! Millions of group states are built from far fewer replica states. The engine is a pure function, so it runs once per
//! pair of state and step, and the result is cached. An engine is never cloned: it is rebuilt by replaying its steps.

use crate::network::Network;
use crate::node::{Node, Step, has_unsynced, place};
use crate::scenarios::{Scenario, Situation};
use crate::support::disk::Log;
use crate::support::replica::Wire;
use foldhash::HashMap;
use raftline_proto::ids::{Index, NodeId, Term};
use raftline_raft::types::{Output, Role};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

/// The parts of a replica's state that the search inspects.
pub struct NodeState {
    /// A hash of the replica's complete Raft state and disk, including state that this struct does not expose.
    pub fingerprint: u64,
    pub id: NodeId,
    pub role: Role,
    pub term: Term,
    pub leader: Option<NodeId>,
    pub commit: Index,
    pub has_timer: bool,
    /// The log, including unsynced writes.
    pub log: Log,
    pub unsynced_count: usize,
    pub unsaved_count: usize,
    /// One sequence of steps that leads from an empty disk to this state.
    steps: Vec<Step>,
}

/// The result of one step on one replica.
pub struct Transition {
    pub after: Arc<NodeState>,
    pub sent: Network,
    /// A bit set of the noteworthy events that the step caused, with one [`Situation::bit`] for each.
    pub situations: u8,
    /// The text of an alarm or of a failed assertion.
    pub failure: Option<Arc<str>>,
}

/// The interned messages, states and transitions of one scenario.
#[derive(Default)]
pub struct Catalog {
    /// All messages, in the order in which they were first sent.
    pub wires: Vec<Wire>,
    /// For each replica, the set of all messages sent to it so far.
    pub addressed_to: [Network; 3],
    states: HashMap<u64, Arc<NodeState>>,
    transitions: HashMap<(u64, Step), Transition>,
}

impl Catalog {
    pub fn state_count(&self) -> usize {
        self.states.len()
    }

    /// Returns the interned state of `node`, which it reached through `steps`.
    pub fn state(&mut self, node: &Node, steps: Vec<Step>) -> Arc<NodeState> {
        let fingerprint = node.fingerprint();
        let raft = &node.replica.raft;
        let disk = &node.replica.disk;
        let state = self.states.entry(fingerprint).or_insert_with(|| {
            Arc::new(NodeState {
                fingerprint,
                id: node.replica.config.node,
                role: raft.role(),
                term: raft.term(),
                leader: raft.leader(),
                commit: raft.commit(),
                has_timer: raft.deadline().is_some(),
                log: disk.live.clone(),
                unsynced_count: disk.unsynced(),
                unsaved_count: disk.saving.len(),
                steps,
            })
        });

        Arc::clone(state)
    }

    /// Returns the result of `step` in state `before`. Runs the engine only on a cache miss.
    pub fn transition(
        &mut self,
        before: &Arc<NodeState>,
        step: Step,
        scenario: &Scenario,
    ) -> &Transition {
        let key = (before.fingerprint, step);
        if !self.transitions.contains_key(&key) {
            let transition = self.run(before, step, scenario);
            self.transitions.insert(key, transition);
        }
        &self.transitions[&key]
    }

    fn run(&mut self, before: &Arc<NodeState>, step: Step, scenario: &Scenario) -> Transition {
        let mut node = Node::new(before.id, scenario);
        for earlier in &before.steps {
            node.take(*earlier, scenario, &self.wires);
        }

        let loses = step == Step::Crash && has_unsynced(&node.replica.disk);
        if let Err(panic) =
            catch_unwind(AssertUnwindSafe(|| node.take(step, scenario, &self.wires)))
        {
            let text = panic
                .downcast_ref::<String>()
                .map(String::as_str)
                .or(panic.downcast_ref().copied());
            let failure = Some(text.unwrap_or("a panic without a message").into());

            return Transition {
                after: Arc::clone(before),
                sent: Network::default(),
                situations: 0,
                failure,
            };
        }

        let after = self.state(&node, [&before.steps[..], &[step]].concat());
        let mut situations = if loses {
            Situation::LossInCrash.bit()
        } else {
            0
        };

        let mut failure = None;
        for output in &node.done.outputs {
            situations |= situations_of(output, &after);
            if let Output::Alarm(alarm) = output {
                failure = Some(format!("{alarm:?}").into());
            }
        }

        let mut sent = Network::default();
        for wire in node.done.wires {
            sent.insert(self.number(wire));
        }

        Transition {
            after,
            sent,
            situations,
            failure,
        }
    }

    fn number(&mut self, wire: Wire) -> usize {
        self.wires
            .iter()
            .position(|known| *known == wire)
            .unwrap_or_else(|| {
                self.addressed_to[place(wire.to)].insert(self.wires.len());
                self.wires.push(wire);
                self.wires.len() - 1
            })
    }
}

fn situations_of(output: &Output, after: &NodeState) -> u8 {
    match output {
        Output::RoleChanged {
            role: Role::Leader, ..
        } => Situation::NextLeader.bit(),
        Output::Truncate { .. } => Situation::Truncation.bit(),
        Output::Reset { .. } => Situation::Reset.bit(),
        Output::Committed { through } if after.role == Role::Leader => {
            let change = match after
                .log
                .get(*through)
                .and_then(|stored| stored.entry.membership.as_ref())
            {
                Some(membership) if membership.is_joint() => Situation::Joint.bit(),
                // The group starts without learners, so a learner proves that the change completed.
                Some(membership) if !membership.learners.is_empty() => Situation::Settled.bit(),
                _ => 0,
            };

            Situation::Commit.bit() | change
        }
        _ => 0,
    }
}
