//! An operator who wants partitions on other nodes, again and again, whether they have come to where he wanted them last or not.
//! Where there are five nodes he also has three of them decide about the metadata, or all.

use crate::random::Odds;
use raftline_shard::types::Pinning;
use std::time::Duration;

use raftline_executor::payload::OutReply;
use raftline_proto::ids::{NodeId, PartitionIndex};
use raftline_shard::types::{CoordinatorCommand, CoordinatorError, Reply};

use super::{Around, Ask, Call, Wishes};
use crate::plan::{Fault, Plan};

/// Moves the partitions of these topics.
#[derive(Debug)]
pub struct Mover {
    /// How many partitions each topic has.
    topics: Vec<u32>,
    /// Mean pause between two of his wishes.
    pause: Duration,
    /// So many replicas at least.
    replicas_min: usize,
    /// Whether he tries to make the last one a witness.
    wants_witnesses: bool,
    leader: Option<NodeId>,
    next_tag: u64,
}

impl Mover {
    #[must_use]
    pub fn new(plan: &Plan, pause: Duration) -> Self {
        // With fewer than three copies, a damaged or lost one may be the only one that has a record.
        let replicas_min = if plan.has(Fault::Rot) { 3 } else { 1 };
        let (topics, wants_witnesses) = (
            plan.topics.clone(),
            ![Fault::Rot, Fault::LostDisk, Fault::LostVotes].into_iter().any(|fault| plan.has(fault)),
        );
        Self { topics, pause, replicas_min, wants_witnesses, leader: None, next_tag: 0 }
    }

    pub(super) fn wake(&mut self, around: &mut Around<'_>, wishes: &mut Wishes) {
        if around.calm {
            return;
        }
        let recounts = around.nodes.len() >= 5 && around.rng.hit(Odds::percent(20));
        let voters = recounts
            .then(|| CoordinatorCommand::CountVoters { wanted: if around.rng.coin() { 3 } else { 5 } });
        let to = around.node_or_any(self.leader);
        for command in voters.into_iter().chain([self.draw_move(around)]) {
            self.next_tag += 1;
            wishes.calls.push(Call { tag: self.next_tag, to, ask: Ask::Coordinate(command) });
        }
        wishes.wake_at(around.now + around.rng.around(self.pause));
    }

    fn draw_move(&self, around: &mut Around<'_>) -> CoordinatorCommand {
        let topic = around.rng.index_through(self.topics.len() - 1);
        let partitions = u64::from(self.topics[topic]);
        let index = PartitionIndex(u32::try_from(around.rng.between(0, partitions - 1)).expect("few"));
        let mut replicas = around.nodes.to_vec();
        around.rng.shuffle(&mut replicas);
        // None: he has changed his mind.
        let count = around.rng.index_through(replicas.len().min(4));
        // Of more nodes than a topic begins with, the last one is everybody's witness, if it can be.
        let spare = around.nodes.last().copied().filter(|_| self.wants_witnesses && around.nodes.len() > 3);
        let witness = spare.filter(|_| count >= 2);
        replicas.retain(|node| Some(*node) != spare);
        let with_records = if witness.is_some() { count.max(3) - 1 } else { count.max(self.replicas_min) };
        replicas.truncate(if count == 0 { 0 } else { with_records });
        replicas.extend(witness);
        CoordinatorCommand::PlacePartition {
            name: format!("topic-{}", topic + 1),
            index,
            replicas,
            witness,
            pinning: if around.rng.coin() { Pinning::Pinned } else { Pinning::Unpinned },
        }
    }

    pub(super) fn answered(&mut self, reply: Option<OutReply>, around: &Around<'_>, wishes: &mut Wishes) {
        // The pause is between wishes that are granted.
        if !matches!(reply, Some(OutReply::Shard(Reply::Coordinated(Ok(_))))) {
            wishes.wake_at(around.now + self.pause / 32);
        }
        self.leader = match reply {
            Some(OutReply::Shard(Reply::Coordinated(Err(CoordinatorError::NotLeader { leader })))) => leader,
            Some(_) => self.leader,
            None => None,
        };
    }
}
