//! The `LostVotes` fault. A stopped node's file of Raft terms and votes is corrupted. The node then goes through
//! readmission: it learns the current terms from its peers, after which it may vote again. Only one node is affected at
//! a time.

use std::time::Duration;

use raftline_executor::open_journal;
use raftline_executor::readmission::{Readmission, Readmitted, ReplicaTerms, Survey, Unknown};
use raftline_proto::ids::{GroupId, NodeId};
use raftline_storage::{Disk, GroupState, log_dir, logs_dir};

use super::{Step, World};
use crate::facts::Fact;
use crate::marks::Mark;
use crate::node::{CrashKind, Node};
use crate::random::Odds;
use crate::trace::Place;

/// The data that a node loses in the `LostVotes` fault.
#[derive(Clone, Copy)]
pub(super) enum Loss {
    /// The node loses the stored Raft terms and votes of a random shard. It may also lose those of the shard's logs
    /// that have enough copies on other nodes.
    Any,
    /// The node loses the stored Raft terms and votes of this shard. It has the only remaining replicas, so no peer can
    /// tell it the terms.
    OfSurvivor(u32),
    /// The node loses this Raft group's log. It also loses the shard's stored terms and votes, and the record of how
    /// far each log was fsynced.
    Log(GroupId),
}

impl World {
    /// Kills the node `victim` and destroys stored Raft terms and votes on it. Does nothing if another node has lost
    /// its own and not yet recovered them.
    pub(super) fn lose_votes(&mut self, victim: NodeId) {
        if self.all_have_votes() && self.has_majorities_without(victim) {
            self.voteless = Some((victim, Loss::Any));
            self.die(victim, CrashKind::Kill);
        }
    }

    /// Sometimes destroys one shard's stored Raft terms and votes on `survivor`, the node from which lost partitions
    /// are about to be recovered. The shard with the metadata group is spared. Returns whether it destroyed them.
    pub(super) fn survivor_loses_votes(&mut self, survivor: NodeId, shard: usize) -> bool {
        let loses = shard > 0 && self.all_have_votes() && self.rng.hit(Odds::percent(70));
        if loses {
            self.voteless = Some((
                survivor,
                Loss::OfSurvivor(u32::try_from(shard).expect("few shards")),
            ));
            self.die(survivor, CrashKind::Kill);
            self.mark(Mark::SurvivorWithoutVotes);
        }
        loses
    }

    pub(super) fn all_have_votes(&mut self) -> bool {
        let all_run = self.nodes.values().all(|node| node.process.is_some());
        let all_vote = self.views.keys().all(|(node, group)| {
            self.durable
                .on_disk(&self.nodes[node], *group, self.plan.shards)
                .is_ok_and(|found| !found.hard_state.joining)
        });

        all_run
            && self.awaiting_terms.is_none()
            && all_vote
            && self
                .nodes
                .values()
                .all(|node| self.terms_of(node).is_some())
    }

    /// Lets a node that lost its stored Raft terms and votes learn the current terms from its peers. Returns whether
    /// enough peers answered for the node to start.
    pub(super) fn readmit(&mut self, id: NodeId) -> bool {
        let Some((_, loss)) = self.voteless.filter(|(node, _)| *node == id) else {
            return true;
        };

        if matches!(loss, Loss::Any) && self.needs_vote_of(id) {
            // A partition has since begun to move to two voters. Without this node's votes it would have no intact
            // majority and would need an unsafe recovery (docs/decisions/0024), so cancel the fault.
            self.voteless = None;
            return true;
        }

        let out_of_reach = self.rng.pick(&self.ids()).copied();
        let survey = match loss {
            Loss::OfSurvivor(_) => Some(Survey::default()),
            Loss::Any | Loss::Log(_) => self.survey(id, out_of_reach),
        };
        let node = &self.nodes[&id];
        let Some(survey) = survey
            .filter(|_| !node.is_full && (!node.sync_fails || self.faults_ended_at.is_some()))
        else {
            self.heap
                .push(self.heap.now() + Duration::from_millis(10), Step::Start(id));
            return false;
        };

        let shard = self.apply_loss(id, loss);
        open_journal(
            &self.nodes[&id].disk,
            &Node::data_dir(),
            shard,
            self.nodes[&id].incarnation,
        )
        .expect("the disk is well");

        let readmitted = match shard {
            0 => self.readmitted(id, shard, &Unknown::Groups, &survey),
            _ => Readmitted::nothing(),
        };
        self.note_readmitted(id, shard, &readmitted, &survey);

        let node = &self.nodes[&id];
        let papers = (
            node.identity.promised[shard as usize],
            node.identity.starts + 1,
        );
        readmitted
            .replace_state(&node.disk, &Node::data_dir(), shard, papers)
            .expect("the disk is well");
        self.voteless = None;
        self.awaiting_terms = Some((id, shard));
        self.heap
            .push(self.heap.now() + SURVEY_INTERVAL, Step::Readmit);
        self.mark(Mark::Readmitted);
        true
    }

    /// Destroys the data that `loss` describes on a node's disk, and returns the affected shard.
    fn apply_loss(&mut self, id: NodeId, loss: Loss) -> u32 {
        let any = self.rng.index_through(self.shards() - 1);
        let shard = if let Loss::Log(group) = loss {
            self.shard_of(group)
        } else {
            any
        };
        let shard = u32::try_from(shard).expect("few shards");

        match loss {
            Loss::OfSurvivor(shard) => {
                // The replicas that knew these terms are gone.
                for it in self
                    .users
                    .image()
                    .topics
                    .iter()
                    .flat_map(|topic| &topic.partitions)
                {
                    if self.shard_of(it.group) == shard as usize {
                        self.judge.fact(&Fact::TermForgotten {
                            node: id,
                            group: it.group,
                        });
                    }
                }

                return shard;
            }
            Loss::Log(group) => self.lose_logs(id, shard, Some(group)),
            Loss::Any if self.rng.coin() => self.lose_logs(id, shard, None),
            Loss::Any => {}
        }

        shard
    }

    /// Asks the peers for the Raft terms that a running node has not yet recovered. Repeats until the node has stored
    /// the terms of all its replicas.
    pub(super) fn readmit_remaining(&mut self) {
        let Some((id, shard)) = self.awaiting_terms else {
            return;
        };

        let node = &self.nodes[&id];
        let life = node.life();
        let disk = node.disk.durable();
        let Ok(Some(unknown)) = Unknown::on_disk(&disk, &Node::data_dir(), shard) else {
            return self.awaiting_terms = None;
        };

        self.heap
            .push(self.heap.now() + SURVEY_INTERVAL, Step::Readmit);
        let out_of_reach = self.rng.pick(&self.ids()).copied();
        let (Some(life), Some(survey)) = (life, self.survey(id, out_of_reach)) else {
            return;
        };

        let readmitted = self.readmitted(id, shard, &unknown, &survey);
        self.note_readmitted(id, shard, &readmitted, &survey);
        self.with_port(life, shard as usize, |unit, _, _| {
            unit.executor.readmit(readmitted)
        });
        self.schedule_turn(life, shard as usize);
        self.mark(Mark::ReadmittedLater);
    }

    fn readmitted(
        &self,
        node: NodeId,
        shard: u32,
        unknown: &Unknown,
        survey: &Survey,
    ) -> Readmitted {
        let image = self.users.image();
        let readmission = Readmission {
            node,
            shards: self.plan.shards,
            image,
            survey,
        };
        readmission.of_shard(shard, unknown, &self.nodes[&node].disk, &Node::data_dir())
    }

    fn note_readmitted(
        &mut self,
        id: NodeId,
        shard: u32,
        readmitted: &Readmitted,
        survey: &Survey,
    ) {
        for partition in self
            .users
            .image()
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
        {
            let Some(state) = readmitted.groups.get(&partition.group) else {
                continue;
            };

            if state.hard_state != GroupState::VOTES_UNKNOWN && !survey.covers(partition, id) {
                self.judge.fact(&Fact::TermForgotten {
                    node: id,
                    group: partition.group,
                });
                self.judge.marks.hit(Mark::ReadmittedByFewer);
            }
        }

        self.trace(Place::on(id), "readmitted", shard.into(), || {
            format!("shard {shard}: {readmitted:?} after {survey:?}")
        });
    }

    /// Deletes part of a shard's data: its Raft terms and votes, and its record of how far each log was fsynced. Also
    /// deletes these logs if the shard owns them: the metadata log, the logs that have two other copies, and the log of
    /// the Raft group `more`.
    fn lose_logs(&mut self, id: NodeId, shard: u32, more: Option<GroupId>) {
        let disk = self.nodes[&id].disk.clone();
        let dir = Node::data_dir();
        self.with_node(id, |node| node.former_image = Some(disk.durable()));
        for file in ["floors", "state"] {
            disk.remove(&dir.join(format!("shard-{shard}/{file}")))
                .expect("it has run");
        }

        let partitions = self
            .users
            .image()
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions);
        let have_more = partitions
            .filter(|it| it.replicas.len() > 2 && !it.is_moving() && it.witnesses().is_empty());

        for group in have_more
            .map(|it| it.group)
            .chain([GroupId::METADATA])
            .chain(more)
        {
            if self.shard_of(group) == shard as usize
                && disk.remove_dir_all(&log_dir(&dir, group)).is_ok()
            {
                disk.sync_dir(&logs_dir(&dir)).expect("the disk is well");
                self.judge.fact(&Fact::Left { node: id, group });
            }
        }
    }

    /// Collects the Raft terms of the other nodes' replicas. Returns `None` unless a majority of the metadata voters
    /// confirms the controller's term.
    fn survey(&self, own: NodeId, out_of_reach: Option<NodeId>) -> Option<Survey> {
        let mut survey = Survey::default();
        let mut answering = Vec::new();
        for node in self
            .nodes
            .values()
            .filter(|node| node.id != own && Some(node.id) != out_of_reach)
        {
            if let Some(told) = self.terms_of(node) {
                answering.push((node.id, told.terms[0].1));
                survey.add(node.id, told);
            }
        }

        // If the node itself is running, it already has its vote in the metadata group and may be the controller.
        let of_own = self.nodes[&own]
            .process
            .as_ref()
            .and_then(|it| it.shards[0].shard.describe(GroupId::METADATA));
        answering.extend(
            of_own
                .filter(|_| self.views.contains_key(&(own, GroupId::METADATA)))
                .map(|it| (own, it.term)),
        );

        let is_confirmed = answering.iter().any(|(node, term)| {
            let view = &self.views[&(*node, GroupId::METADATA)];
            view.leads
                && view.memberships[0].is_majority(|voter| answering.contains(&(voter, *term)))
        });
        is_confirmed.then_some(survey)
    }

    /// Returns the Raft terms of a node's replicas, starting with the metadata group's. Returns `None` if the node's
    /// metadata is outdated or one of its replicas is not running.
    fn terms_of(&self, node: &Node) -> Option<ReplicaTerms> {
        let image = self.users.image();
        let mut told = ReplicaTerms::default();
        let here = image
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .filter(|it| it.replicas.contains(&node.id));

        for group in [GroupId::METADATA]
            .into_iter()
            .chain(here.map(|partition| partition.group))
        {
            let shard = &node.process.as_ref()?.shards[self.shard_of(group)].shard;
            self.views
                .get(&(node.id, group))
                .filter(|_| shard.image().applied >= image.applied)?;
            told.add(node.id, group, &shard.describe(group)?);
        }

        Some(told)
    }
}

/// The interval at which a running node asks its peers for the Raft terms that it lacks.
const SURVEY_INTERVAL: Duration = Duration::from_millis(200);
