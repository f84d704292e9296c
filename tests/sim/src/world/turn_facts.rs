//! Derives observations for the checkers from each batch of events that a shard processes: truncations, appends,
//! commits and elections.

use std::collections::BTreeSet;

use raftline_executor::payload::Payload;
use raftline_proto::ids::{EntryId, EntryRange, GroupId, Index, Membership, NodeId, Term};
use raftline_proto::transactions::BatchRole;
use raftline_raft::types::Role;
use raftline_shard::types::{Effect, Event, RepairOrder, ReplicaDescription};

use super::World;
use super::disks::DurableLog;
use super::log_view::View;
use crate::facts::{Digest, Fact, Life};
use crate::marks::Mark;
use crate::node::Node;
use crate::trace::Place;

impl World {
    /// Inspects a batch of events before the shard processes it. Reports reopened logs to the checkers, and adds the
    /// Raft groups that the events concern to `touched`.
    pub(super) fn before_events(
        &mut self,
        life: Life,
        shard: usize,
        events: &[Event<Payload>],
        touched: &mut BTreeSet<GroupId>,
    ) {
        for event in events {
            let group = match event {
                Event::Opened { group, recovered } => {
                    self.reopened(life, shard, *group, recovered.last, recovered.hard_state);
                    group
                }
                Event::Peer { group, .. }
                | Event::LogDurable { group, .. }
                | Event::AppendFailed { group, .. }
                | Event::Trimmed { group, .. }
                | Event::HardStateDurable { group, .. } => group,
                _ => continue,
            };

            touched.insert(*group);
        }
    }

    fn reopened(
        &mut self,
        life: Life,
        shard: usize,
        group: GroupId,
        last: raftline_proto::ids::EntryId,
        hard_state: raftline_proto::ids::HardState,
    ) {
        if self.users.is_deleted(group) || self.is_witness(life.node, group) {
            return;
        }

        self.trace(Place::at(life.node, group), "opened", last.index.0, || {
            format!("through {last}, {hard_state:?}")
        });

        // A rolled-back disk holds less than the node acknowledged. Its peers must detect that before it sends
        // anything.
        let is_older = self.nodes.get(&life.node).is_some_and(Node::is_rolled_back);
        if !is_older {
            self.judge.fact(&Fact::Reopened {
                life,
                group,
                last,
                hard_state,
            });
            self.report_log_start(life, shard, group);
        }

        let Some(unit) = self
            .nodes
            .get_mut(&life.node)
            .and_then(|node| node.unit(life, shard))
        else {
            return;
        };

        let Some(log) = unit.executor.log(group) else {
            return;
        };

        let torn = log.recovery().bytes_cut > 0;
        unit.groups.insert(group, ());
        let start = log.start().0;
        self.views
            .insert((life.node, group), View::new(life, start));

        if torn {
            self.mark(Mark::TornTailCut);
        }
        if group == GroupId::METADATA && start.index > Index::ZERO {
            self.mark(Mark::SnapshotFirst);
        }

        self.refresh(life, shard, group);
        if !is_older {
            self.report_contents(life, shard, group);
        }
    }

    /// Returns whether a replica is a witness. Its votes and acknowledgements are checked, but not its log, because it
    /// stores no records.
    pub(super) fn is_witness(&self, node: NodeId, group: GroupId) -> bool {
        let mut partitions = self
            .users
            .image()
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions);
        partitions
            .any(|partition| partition.group == group && partition.witnesses().contains(&node))
    }

    /// Reports to the checkers each truncation, discarded log and deleted replica in the shard's I/O requests
    /// `effects`. Each report has the replica's commit index from before this batch of events.
    pub(super) fn report_truncations(&mut self, life: Life, effects: &[Effect<Payload>]) {
        for effect in effects {
            match effect {
                Effect::Truncate { group, from } => {
                    let Some(view) = self.views.get_mut(&(life.node, *group)) else {
                        continue;
                    };

                    let commit = view.commit;
                    let removed = view.range(*from, view.last().index.next());
                    if removed
                        .iter()
                        .any(|entry| matches!(entry.role, BatchRole::Marker(_)))
                    {
                        self.judge.marks.hit(Mark::MarkerTruncated);
                    }

                    view.truncate(*from);
                    self.trace(Place::at(life.node, *group), "truncate", from.0, || {
                        format!("from {from}")
                    });
                    self.judge.fact(&Fact::Truncated {
                        life,
                        group: *group,
                        from: *from,
                        commit,
                    });

                    self.mark(Mark::FollowerTruncates);
                }
                Effect::Reset { group, .. }
                    if self.users.is_deleted(*group) || self.is_witness(life.node, *group) => {}
                Effect::Delete { group, .. } if !self.users.is_deleted(*group) => {
                    self.views.remove(&(life.node, *group));
                    self.judge.fact(&Fact::Left {
                        node: life.node,
                        group: *group,
                    });
                    self.mark(Mark::ReplicaLeft);
                }
                Effect::Repair {
                    group,
                    order: RepairOrder::Install { range, .. },
                } => self.report_install(life, *group, *range),
                Effect::Repair {
                    group,
                    order: RepairOrder::Discard,
                } => self.judge.fact(&Fact::Left {
                    node: life.node,
                    group: *group,
                }),
                Effect::Reset { group, start, .. } => {
                    self.views
                        .insert((life.node, *group), View::new(life, start.previous));
                    let start = start.previous;
                    self.judge.fact(&Fact::Reset {
                        life,
                        group: *group,
                        start,
                    });

                    self.mark(if *group == GroupId::METADATA {
                        Mark::MetadataBegunAnew
                    } else {
                        Mark::BegunAnew
                    });
                }
                _ => {}
            }
        }
    }

    /// Reports that the leader's segment files with the entries in `range` replace a replica's log.
    fn report_install(&mut self, life: Life, group: GroupId, range: EntryRange) {
        let Some(view) = self.views.remove(&(life.node, group)) else {
            return;
        };

        if view.last().index > range.previous.index {
            self.mark(Mark::ShippedOverLog);
        }

        // The log may get shorter only if it conflicts with the files. After a matching entry, acknowledged entries
        // must stay.
        let conflicts = view
            .get(range.last.index)
            .is_some_and(|entry| entry.id() != range.last);
        if conflicts {
            self.judge.fact(&Fact::Truncated {
                life,
                group,
                from: range.last.index,
                commit: view.commit,
            });
        }
    }

    /// Reports to the checkers the new entries, elections and commits of the Raft groups in `touched`, after a shard
    /// has processed a batch of events.
    pub(super) fn report_turn(&mut self, life: Life, shard: usize, touched: &BTreeSet<GroupId>) {
        for group in touched {
            self.refresh(life, shard, *group);
            self.report_commit(life, shard, *group);
        }
    }

    /// Reports elections and commits to the checkers. A commit is reported only as far as the simulator has already
    /// read the replica's log.
    pub(super) fn report_commits(&mut self, life: Life, shard: usize, touched: &BTreeSet<GroupId>) {
        for group in touched {
            self.report_commit(life, shard, *group);
        }
    }

    /// Reads a log's new entries, and reports them as appended.
    pub(super) fn refresh(&mut self, life: Life, shard: usize, group: GroupId) {
        let Some(node) = self.nodes.get_mut(&life.node) else {
            return;
        };

        let Some(log) = node
            .unit(life, shard)
            .and_then(|unit| unit.executor.log(group))
        else {
            return;
        };

        let Some(view) = self.views.get_mut(&(life.node, group)) else {
            return;
        };

        let added = match view.refresh(log) {
            Ok(added) => added,
            Err(reason) => {
                self.unreadable(life, group, &reason);
                return;
            }
        };
        let first = view.entries.len() - added;

        let mut previous = first
            .checked_sub(1)
            .map_or(view.start, |before| view.entries[before].id());
        for entry in &view.entries[first..] {
            self.judge.fact(&Fact::Appended {
                life,
                group,
                previous,
                entry,
            });
            previous = entry.id();
        }
    }

    /// Reports to the checkers the state that a replica had just before it went offline, and stops tracking the
    /// replica.
    pub(super) fn report_closed_replica(
        &mut self,
        life: Life,
        shard: usize,
        group: GroupId,
        described: Option<ReplicaDescription>,
    ) {
        if let Some(described) = described {
            self.report_described(life, shard, group, &described);
        }
        self.views.remove(&(life.node, group));
    }

    fn report_commit(&mut self, life: Life, shard: usize, group: GroupId) {
        if let Some(described) = self.describe(life, shard, group) {
            self.report_described(life, shard, group, &described);
        }
    }

    fn report_described(
        &mut self,
        life: Life,
        shard: usize,
        group: GroupId,
        described: &ReplicaDescription,
    ) {
        let Some(view) = self.views.get_mut(&(life.node, group)) else {
            return;
        };

        let [now, _] = std::mem::take(&mut view.memberships);
        view.memberships = [described.membership.clone(), now];
        if described.role == Role::Leader && described.term > view.elected {
            self.elected(life, group, described.term);
            self.report_producers(life, shard, group, described.term);
        }

        self.committed(
            life,
            group,
            (described.role, described.term),
            described.commit,
        );

        let high_watermark = described.high_watermark;
        if self
            .views
            .get(&(life.node, group))
            .is_some_and(|view| view.commit == described.commit)
        {
            self.judge.fact(&Fact::Watermark {
                life,
                group,
                high_watermark,
            });
        }
    }

    fn elected(&mut self, life: Life, group: GroupId, term: Term) {
        let Some(view) = self.views.get_mut(&(life.node, group)) else {
            return;
        };

        view.elected = term;
        view.leads = true;
        let own = view.entries.partition_point(|entry| entry.id().term < term);
        let log = &view.entries[..own];
        let memberships = &view.memberships;
        self.judge.fact(&Fact::Elected {
            life,
            group,
            term,
            log,
            log_start: view.start,
            memberships,
        });

        let committed = self.judge.checks.ledger().last(group);
        if log.last().is_some_and(|last| last.id().index > committed) {
            self.judge.marks.hit(Mark::OldTermPendingAtElection);
        }
        self.counts.elections += 1;
        self.maybe_fail_leader(life, group);
        self.trace(Place::at(life.node, group), "elected", term.0, || {
            format!("leads in term {term}")
        });
    }

    /// Reports a replica's producer state to the checkers.
    pub(super) fn report_producers(
        &mut self,
        life: Life,
        shard: usize,
        group: GroupId,
        term: Term,
    ) {
        let Some(unit) = self
            .nodes
            .get_mut(&life.node)
            .and_then(|node| node.unit(life, shard))
        else {
            return;
        };

        let next = unit.shard.producers(group);
        self.judge.fact(&Fact::Producers {
            life,
            group,
            term,
            next: &next,
        });
    }

    fn committed(&mut self, life: Life, group: GroupId, (role, term): (Role, Term), commit: Index) {
        let Some(view) = self.views.get(&(life.node, group)) else {
            return;
        };

        let through = commit.min(view.last().index);
        if through <= view.commit {
            return;
        }

        let from = view.commit.next();
        let known = self.judge.checks.ledger().last(group);
        let fresh: Vec<Digest> = view.range(known.next(), through.next()).to_vec();
        let entries: Vec<Digest> = view.range(from, through.next()).to_vec();
        let memberships = view.memberships.clone();

        if !fresh.is_empty() {
            let holders = self.holders(group, &memberships, &fresh);
            let without_leader = holders.iter().any(|held_by| !held_by.contains(&life.node));
            if without_leader {
                self.mark(Mark::CommitBeforeLeaderSync);
            }

            let is_commit_index = role == Role::Leader && through == commit;
            let entries = &fresh[..];
            let memberships = &memberships[..];
            let holders = &holders[..];

            self.judge.fact(&Fact::FirstCommitted {
                group,
                term,
                is_commit_index,
                entries,
                memberships,
                holders,
            });
        }

        self.judge.fact(&Fact::Committed {
            life,
            group,
            term,
            entries: &entries,
        });

        if let Some(view) = self.views.get_mut(&(life.node, group)) {
            view.commit = through;
        }

        self.trace(Place::at(life.node, group), "commit", through.0, || {
            format!("through {through}")
        });
    }

    /// Returns, for each entry, the voters whose disks would still hold it after a power cut now.
    fn holders(
        &mut self,
        group: GroupId,
        memberships: &[Membership],
        entries: &[Digest],
    ) -> Vec<Vec<NodeId>> {
        let mut holders = vec![Vec::new(); entries.len()];
        let rolls = self.durable.rolls();
        let voters: BTreeSet<NodeId> = memberships.iter().flat_map(Membership::electors).collect();
        for voter in voters {
            let is_witness = memberships
                .iter()
                .any(|membership| membership.witnesses.contains(&voter));
            if is_witness {
                self.judge.marks.hit(Mark::Witnessed);
            }

            let Some(node) = self.nodes.get(&voter) else {
                continue;
            };

            // If the node has a wrong disk, its acknowledged entries are on the correct one, which it will get back.
            let right = node
                .right_image
                .as_ref()
                .map(|image| DurableLog::of(image, group));
            let log = self.durable.log(node, group);

            // Acknowledgements from a lost disk count until the group has removed that replica. No new replica exists
            // before then.
            let former = node
                .former_image
                .as_ref()
                .filter(|_| log.last() == EntryId::ZERO);
            let right = right.or_else(|| former.map(|image| DurableLog::of(image, group)));

            // This entry was durable when acknowledged, and was corrupted before the leader had counted a majority.
            let rotted = self.torn.get(&(voter, group)).copied();
            for (entry, held_by) in entries.iter().zip(&mut holders) {
                if log.holds(entry)
                    || rotted == Some(entry.id())
                    || is_witness && log.has(entry.id())
                    || right.as_ref().is_some_and(|log| log.holds(entry))
                {
                    held_by.push(voter);
                }
            }
        }

        if self.durable.rolls() > rolls {
            self.judge.marks.hit(Mark::SegmentRolled);
        }
        holders
    }

    /// Returns a replica's state as its shard reports it.
    pub(super) fn describe(
        &mut self,
        life: Life,
        shard: usize,
        group: GroupId,
    ) -> Option<ReplicaDescription> {
        self.nodes
            .get_mut(&life.node)?
            .unit(life, shard)?
            .shard
            .describe(group)
    }
}
