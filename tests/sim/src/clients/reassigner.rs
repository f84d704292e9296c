//! A client that keeps reassigning partitions, without waiting for earlier reassignments to finish. With five or more
//! nodes it also switches the metadata group between three and five voters.

use crate::random::Odds;
use raftline_shard::controller::internal_topics::{GROUPS, TRANSACTIONS};
use raftline_shard::types::Pinning;
use std::time::Duration;

use raftline_executor::payload::OutReply;
use raftline_proto::ids::{NodeId, PartitionIndex};
use raftline_shard::types::{ControllerCommand, ControllerError, Reply};

use super::{Call, ClientEnv, ClientOutput, Request};
use crate::counter::COUNTER;
use crate::plan::{Fault, Plan};

/// A client that sends random reassignments for the workload's topics.
#[derive(Debug)]
pub struct Reassigner {
    /// The name and partition count of each topic to move. Runs with transactions also move both coordinators.
    topics: Vec<(String, u32)>,
    /// The mean pause between two reassignments.
    pause: Duration,
    /// The smallest replica count to request.
    replicas_min: usize,
    /// Whether to make the last node a witness (a voter that stores no records) when possible.
    wants_witnesses: bool,
    leader: Option<NodeId>,
    next_tag: u64,
}

impl Reassigner {
    #[must_use]
    pub fn new(plan: &Plan, pause: Duration) -> Self {
        // With fewer than three replicas, a corrupt or lost one may hold the only copy of a record.
        let replicas_min = if plan.has(Fault::Rot) { 3 } else { 1 };
        let topics = plan
            .topics
            .iter()
            .zip(1..)
            .map(|(count, number)| (format!("topic-{number}"), *count));

        let coordinators = plan
            .transactions
            .into_iter()
            .flat_map(|_| [GROUPS.name, TRANSACTIONS.name]);
        let topics = topics
            .chain(coordinators.map(|name| (name.to_owned(), 1)))
            .chain(plan.upkeep.counter.map(|_| (COUNTER.to_owned(), 1)))
            .collect();
        let wants_witnesses = ![Fault::Rot, Fault::LostDisk, Fault::LostVotes]
            .into_iter()
            .any(|fault| plan.has(fault));

        Self {
            topics,
            pause,
            replicas_min,
            wants_witnesses,
            leader: None,
            next_tag: 0,
        }
    }

    pub(super) fn wake(&mut self, around: &mut ClientEnv<'_>, output: &mut ClientOutput) {
        if around.faults_ended {
            return;
        }

        let recounts = around.nodes.len() >= 5 && around.rng.hit(Odds::percent(20));
        let voters = recounts.then(|| ControllerCommand::SetVoterCount {
            wanted: if around.rng.coin() { 3 } else { 5 },
        });
        let to = around.node_or_any(self.leader);

        for command in voters.into_iter().chain([self.draw_move(around)]) {
            self.next_tag += 1;
            output.calls.push(Call {
                tag: self.next_tag,
                to,
                ask: Request::Controller(command),
            });
        }

        output.wake_at(around.now + around.rng.around(self.pause));
    }

    fn draw_move(&self, around: &mut ClientEnv<'_>) -> ControllerCommand {
        let (name, partitions) = &self.topics[around.rng.index_through(self.topics.len() - 1)];
        let partitions = u64::from(*partitions);
        let index =
            PartitionIndex(u32::try_from(around.rng.between(0, partitions - 1)).expect("few"));
        let mut replicas = around.nodes.to_vec();
        around.rng.shuffle(&mut replicas);

        // A count of zero cancels the reassignment.
        let count = around.rng.index_through(replicas.len().min(4));

        // With more than three nodes, reserve the last one as the witness of all partitions, if the faults allow it.
        let spare = around
            .nodes
            .last()
            .copied()
            .filter(|_| self.wants_witnesses && around.nodes.len() > 3);
        let witness = spare.filter(|_| count >= 2);

        replicas.retain(|node| Some(*node) != spare);
        let with_records = if witness.is_some() {
            count.max(3) - 1
        } else {
            count.max(self.replicas_min)
        };
        replicas.truncate(if count == 0 { 0 } else { with_records });
        replicas.extend(witness);

        ControllerCommand::PlacePartition {
            name: name.clone(),
            index,
            replicas,
            witness,
            pinning: if around.rng.coin() {
                Pinning::Pinned
            } else {
                Pinning::Unpinned
            },
        }
    }

    pub(super) fn on_response(
        &mut self,
        reply: Option<OutReply>,
        around: &ClientEnv<'_>,
        output: &mut ClientOutput,
    ) {
        // The full pause applies only after an accepted command.
        if !matches!(reply, Some(OutReply::Shard(Reply::Controller(Ok(_))))) {
            output.wake_at(around.now + self.pause / 32);
        }

        self.leader = match reply {
            Some(OutReply::Shard(Reply::Controller(Err(ControllerError::NotLeader {
                leader,
            })))) => leader,
            Some(_) => self.leader,
            None => None,
        };
    }
}
