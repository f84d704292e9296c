//! Corrupts logs while their node is running. The node must take only the affected replica offline and repair it. It
//! must never serve the corrupt bytes, and other partitions must be unaffected.
//!
//! The simulator keeps an intact copy of the disk's durable state, from which the checkers can still read what each
//! node holds. Usually only one replica of a Raft group is corrupt at a time, since more could lose acknowledged
//! records beyond repair. When several replicas are corrupted, each is damaged in a different entry, so that they can
//! repair each other.

use raftline_proto::entry::{EntryHeader, EntryKind, HEADER_BYTES};
use raftline_proto::ids::{EntryId, GroupId, Index, NodeId, Position};
use raftline_raft::types::Alarm;
use raftline_shard::topic_configs::tables::is_table;
use raftline_shard::types::ShardAlarm;
use raftline_storage::segment::sequence_of;
use raftline_storage::sim::LiveCorruption;
use raftline_storage::{Disk, Scrub, SimDisk, StateFile};
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::client_traffic::REPORTER;
use super::disks::{DurableLog, Tail, with_journals};
use super::log_view::View;
use super::{Step, World};
use crate::clients::Client;
use crate::counter::COUNTER;
use crate::facts::{Fact, Life};
use crate::marks::Mark;
use crate::node::{Node, WrongDisk};
use crate::plan::{Fault, Upkeep};
use crate::trace::Place;

impl World {
    /// Corrupts one of the logs on the node `victim`.
    pub(super) fn corrupt_log(&mut self, victim: NodeId) {
        let of_victim =
            |((node, group), _): (&(NodeId, GroupId), _)| (*node == victim).then_some(*group);
        let mut groups: Vec<GroupId> = self.views.iter().filter_map(of_victim).collect();
        groups.retain(|group| {
            self.can_lose_replica(*group)
                && (*group != GroupId::METADATA || self.can_lose_metadata())
        });

        let Some(group) = self.rng.pick(&groups).copied() else {
            return;
        };
        if self.corrupt_several(group) {
            return;
        }
        let Some(node) = self.nodes.get(&victim).filter(|node| node.wrong.is_none()) else {
            return;
        };

        let disk = node.disk.clone();
        let life = node.life();

        // Read the log for the checkers while it is still intact.
        if let Some(life) = life {
            self.refresh(life, self.shard_of(group), group);
        }

        let dir = Node::data_dir().join("groups").join(group.to_string());
        let files = segments(&disk, &dir);
        let Some(file) = self.rng.pick(&files).cloned() else {
            return;
        };
        let Ok(bytes) = disk.read(&file) else { return };

        // Spare the last sector, which appends rewrite, and the first, which trims rewrite. Also spare the footer,
        // whose corruption would go unnoticed.
        let entries = &bytes[..bytes.len() / PAGE * PAGE];
        let bytes = if entries.is_empty() {
            &bytes[..]
        } else {
            entries
        };
        let used = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0) as u64 / SECTOR * SECTOR;
        if used <= SECTOR {
            return;
        }

        let at = self.rng.between(SECTOR, used - 1);
        // Aim at an entry header half of the time, since headers are small but matter most.
        let at = if self.rng.coin() {
            at
        } else {
            self.header_near(bytes, at, used)
        };

        let is_last = files.last() == Some(&file);
        let meant = self.rng.between(0, used - 1);
        let rot = match self.rng.between(0, 3) {
            0 if !is_last => LiveCorruption::Shortened { len: at },
            1 => LiveCorruption::Lost { at },
            2 if meant / SECTOR != at / SECTOR => LiveCorruption::Misdirected { at, meant },
            _ => LiveCorruption::Flip {
                at,
                bit: u32::try_from(self.rng.between(0, 7)).expect("a bit"),
            },
        };

        if disk.corrupt_live(&file, rot).is_ok_and(|done| done) {
            self.trace(Place::at(victim, group), "rots", at, || {
                format!("{rot:?} of {}", file.display())
            });
            self.corrupt.insert((group, victim));
        }
    }

    /// Sometimes corrupts most or all replicas of a partition, by flipping one bit in each. Each replica is hit in a
    /// different entry, chosen among the entries that all replicas hold. Returns whether it corrupted them.
    fn corrupt_several(&mut self, group: GroupId) -> bool {
        let Some(replicas) = self.stable_replicas(group) else {
            return false;
        };

        let shard = self.shard_of(group);
        let mut settled = Vec::new();
        for id in &replicas {
            let Some(node) = self.nodes.get(id).filter(|node| node.wrong.is_none()) else {
                return false;
            };
            let Some(floor) = self.floor_of(&node.disk, group) else {
                return false;
            };

            settled.push(
                DurableLog::of(&node.disk.durable(), group)
                    .entry_ranges_below(&node.disk, group, floor),
            );
        }

        let commit = self.judge.checks.ledger().last(group);
        let is_everywhere =
            |id: &EntryId| id.index <= commit && settled.iter().all(|it| it.contains_key(id));
        let shared: Vec<EntryId> = settled[0].keys().copied().filter(is_everywhere).collect();

        // A repair also copies the entry after the corrupt one, so that entry must be intact on the other replicas.
        let mut apart: Vec<EntryId> = shared.windows(3).step_by(3).map(|three| three[1]).collect();
        if apart.len() < replicas.len() || !self.rng.coin() {
            return false;
        }

        let spared = self.rng.between(0, replicas.len() as u64);
        for ((id, places), _) in replicas
            .into_iter()
            .zip(&settled)
            .zip(0..)
            .filter(|(_, nth)| *nth != spared)
        {
            let entry = *self.rng.pick(&apart).expect("as many as replicas");
            apart.retain(|other| *other != entry);
            if let Some(life) = self.nodes[&id].life() {
                self.refresh(life, shard, group);
            }

            let (file, bytes) = &places[&entry];
            let at = self.rng.between(bytes.start, bytes.end - 1);
            let rot = LiveCorruption::Flip {
                at,
                bit: u32::try_from(self.rng.between(0, 7)).expect("a bit"),
            };

            // Spare the last sector, because a later write to it would make the corruption durable.
            let disk = &self.nodes[&id].disk;
            let last = disk
                .read(file)
                .ok()
                .and_then(|bytes| bytes.iter().rposition(|byte| *byte != 0));
            let is_full = last.is_some_and(|last| at / SECTOR < last as u64 / SECTOR);

            if is_full && disk.corrupt_live(file, rot).is_ok_and(|done| done) {
                self.trace(Place::at(id, group), "rots", at, || {
                    format!("{rot:?} of {}", file.display())
                });
                self.corrupt.insert((group, id));
            }
        }

        true
    }

    /// Returns the nodes that hold a partition's replicas. Returns `None` if there is only one replica, or if this run
    /// may reassign partitions or remove entries.
    fn stable_replicas(&self, group: GroupId) -> Option<Vec<NodeId>> {
        let Upkeep {
            configs,
            erasures,
            meddling,
            moving,
            ..
        } = &self.plan.upkeep;
        let lasts = configs.iter().all(Vec::is_empty)
            && erasures.is_none()
            && meddling.is_none()
            && moving.is_none();

        // A table is always compacted, and a compacted segment cannot be repaired by range.
        // The counter's log and a linked one are always trimmed.
        let topics = self.users.image().topics.iter().filter(|topic| {
            !is_table(&topic.configs) && topic.name != COUNTER && topic.link.is_none()
        });
        let partition = topics
            .flat_map(|topic| &topic.partitions)
            .find(|partition| partition.group == group)?;

        // An internal topic is compacted once it has grown enough.
        let is_compacted = self.judge.checks.ledger().rule(group).through > Index::ZERO;

        (lasts && !is_compacted && partition.replicas.len() > 1).then(|| partition.replicas.clone())
    }

    fn floor_of(&self, disk: &SimDisk, group: GroupId) -> Option<Position> {
        let shard = u32::try_from(self.shard_of(group)).expect("few shards");
        let dir = Node::data_dir().join(format!("shard-{shard}"));
        Some(
            StateFile::inspect(disk, &dir, shard)
                .ok()?
                .get(&group)?
                .floor,
        )
    }

    fn has_corruption(&self, group: GroupId) -> bool {
        self.corrupt.iter().any(|(rotten, _)| *rotten == group)
    }

    /// Returns whether a Raft group can tolerate the loss of one replica. That requires that none of its replicas is
    /// corrupt, is being copied again, or is about to be.
    pub(super) fn can_lose_replica(&self, group: GroupId) -> bool {
        let mut partitions = self
            .users
            .image()
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions);
        let is_rebuilt = partitions
            .any(|it| it.group == group && (it.is_moving() || it.awaited().next().is_some()));
        let has_reports =
            matches!(&self.users.clients()[REPORTER], Client::Admin(it) if !it.is_done());
        let lacks_files = self
            .nodes
            .values()
            .any(|node| matches!(node.wrong, Some(WrongDisk::Lost(_))));

        !(self.has_corruption(group) || is_rebuilt || has_reports || lacks_files)
    }

    /// Returns whether one replica of the metadata log may be corrupted safely. That requires every node to be a voter
    /// of the metadata group with an intact disk.
    fn can_lose_metadata(&mut self) -> bool {
        let votes = |node: &Node| {
            let on_disk = self
                .durable
                .on_disk(node, GroupId::METADATA, self.plan.shards);
            node.wrong.is_none() && on_disk.is_ok_and(|found| !found.hard_state.joining)
        };
        self.plan.founders == self.plan.nodes && self.nodes.values().all(votes)
    }

    /// Records that a repair has replaced a log's corrupt files.
    pub(super) fn replica_repaired(&mut self, id: NodeId, group: GroupId) {
        self.trace(Place::at(id, group), "repaired", 0, String::new);
        self.durable.forget_log(id, group);
        if self.corrupt.remove(&(group, id)) && self.has_corruption(group) {
            self.mark(Mark::RepairedBesideRot);
        }

        self.mark(if group == GroupId::METADATA {
            Mark::MetadataHealed
        } else {
            Mark::RangeRepaired
        });
        self.replica_reopened(id, group);
    }

    /// Records that an offline replica has started again.
    pub(super) fn replica_reopened(&mut self, id: NodeId, group: GroupId) {
        if let Some(process) = self
            .nodes
            .get_mut(&id)
            .and_then(|node| node.process.as_mut())
        {
            process.metadata_closed &= group != GroupId::METADATA;
        }
    }

    /// Notes that a replica's files were deleted, and forgets any corruption in them, because a new log may reuse the
    /// same file names.
    pub(super) fn replica_deleted(&mut self, id: NodeId, group: GroupId) {
        self.durable.forget_log(id, group);
        if self.corrupt.remove(&(group, id)) {
            self.mark(Mark::RotReplaced);
        }
    }

    /// Returns the file position of a random byte in the first entry header between `at` and `end`. Returns `at` if no
    /// header lies there.
    fn header_near(&mut self, bytes: &[u8], at: u64, end: u64) -> u64 {
        let is_header = |place: &u64| {
            let place = usize::try_from(*place).expect("a small file");
            bytes
                .get(place..)
                .is_some_and(|bytes| EntryHeader::decode(bytes).is_ok())
        };
        let found = (at..end.saturating_sub(HEADER_BYTES as u64)).find(is_header);

        // Favour the record count and payload size, which no other entry repeats.
        let (first, last) = if self.rng.coin() {
            (32, 39)
        } else {
            (0, HEADER_BYTES as u64 - 1)
        };
        found.map_or(at, |header| header + self.rng.between(first, last))
    }

    /// Corrupts the last fsynced entry of the logs on `victim` during a power cut. The damage looks like a torn write,
    /// so recovery removes the entry and the leader resends it. A log qualifies only if all other voters have that
    /// entry, since it could otherwise be lost (docs/failures.md).
    pub(super) fn corrupt_tails(&mut self, victim: NodeId) {
        if !self.plan.has(Fault::Rot) || self.faults_ended_at.is_some() {
            return;
        }

        let of_victim = |((node, group), view): (&(NodeId, GroupId), &View)| {
            let voters: Vec<NodeId> = view.memberships[0].electors().collect();
            // After a crash within a turn, the newest membership may not have reached the log.
            let was_only_voter = view.memberships[1].electors().count() == 1;

            (*node == victim && voters.len() > 2 && !was_only_voter).then_some((*group, voters))
        };
        let groups: Vec<(GroupId, Vec<NodeId>)> = self.views.iter().filter_map(of_victim).collect();

        for (group, voters) in groups {
            // Few logs qualify, so corrupt all that do.
            let tail = self.replaceable_tail(victim, group, &voters);
            if let Some((disk, tail)) =
                tail.filter(|(_, tail)| !self.loses_membership(victim, group, tail.id))
            {
                let at = usize::try_from(tail.last_byte).expect("a small file");
                let byte = disk.read(&tail.file).expect("it was just read")[at];
                let flipped = byte ^ 1 << self.rng.between(0, 7);
                disk.damage(&tail.file, tail.last_byte, &[flipped])
                    .expect("it is there");
                self.trace(
                    Place::at(victim, group),
                    "tail rots",
                    tail.last_byte,
                    || tail.id.to_string(),
                );

                self.torn.insert((victim, group), tail.id);
                self.judge.fact(&Fact::TailCorrupted {
                    node: victim,
                    group,
                    last: tail.id.index,
                });
            }
        }
    }

    /// Returns whether the log on `victim` has a membership change at or after entry `id`. The simulator must not
    /// destroy such a change, because the victim would fall back to the previous membership, in which it may be the
    /// only voter.
    fn loses_membership(&self, victim: NodeId, group: GroupId, id: EntryId) -> bool {
        let entries = self.views.get(&(victim, group)).map_or(&[][..], |view| {
            view.range(id.index, view.last().index.next())
        });
        entries
            .iter()
            .any(|entry| entry.header.kind == EntryKind::Membership)
    }

    /// Returns the last fsynced entry on `victim` if it can be corrupted safely. All other voters must have the entry.
    /// The node must also not yet have recorded that the entry was fsynced, so that recovery treats the damage as a
    /// torn write.
    fn replaceable_tail(
        &mut self,
        victim: NodeId,
        group: GroupId,
        voters: &[NodeId],
    ) -> Option<(SimDisk, Tail)> {
        let disk = self
            .nodes
            .get(&victim)
            .filter(|node| node.wrong.is_none())?
            .disk
            .clone();
        let tail = DurableLog::of(&disk, group).tail(group)?;
        if with_journals(&disk)
            .records_of(&tail.file)
            .iter()
            .any(|redo| redo.end() > tail.last_byte)
        {
            // Journal replay would restore the entry at the next start.
            return None;
        }

        let floor = self.floor_of(&disk, group)?;
        let others = voters.iter().filter(|voter| **voter != victim);
        let mut others = others.filter_map(|voter| self.nodes.get(voter));
        let all_have = others.all(|other| self.durable.log(other, group).has(tail.id));
        (tail.begins >= floor && all_have).then_some((disk, tail))
    }

    /// Returns whether a node's report of a broken invariant is expected, because the simulator deliberately corrupted
    /// the last entry of that log.
    pub(super) fn is_of_torn_tail(
        &mut self,
        life: Life,
        group: GroupId,
        alarm: &ShardAlarm,
    ) -> bool {
        let is_it = matches!(alarm, ShardAlarm::Raft(Alarm::Torn { .. }))
            && self.torn.contains_key(&(life.node, group));
        if is_it {
            self.mark(Mark::TornTailTold);
        }
        is_it
    }

    /// Makes a node verify the checksums of all its logs (a scrub), and schedules the next scrub.
    pub(super) fn scrub(&mut self, id: NodeId) {
        let again = self.heap.now() + self.rng.around(SCRUB_MEAN);
        self.heap.push(again, Step::Scrub(id));
        self.scrub_all(id);
    }

    fn scrub_all(&mut self, id: NodeId) {
        let Some(node) = self.nodes.get(&id) else {
            return;
        };
        let Some(life) = node.life() else { return };

        let mut scrub = Scrub::new(node.disk.clone(), Node::data_dir().join("groups"));
        let bytes_max = self.rng.between(1, 4096);
        while let Ok(seen) = scrub.step(bytes_max)
            && !seen.is_end
        {
            if let Some(suspect) = seen.suspect {
                let shard = self.shard_of(suspect.group);
                self.with_port(life, shard, |unit, port, answers| {
                    unit.executor.examine(suspect, port, answers);
                });
                self.schedule_turn(life, shard);
            }
        }
    }

    /// Returns a description of injected corruption that no node has detected, if any. All corruption must be detected
    /// by the end of a run, except in bytes that are not part of a log.
    pub(super) fn undetected_corruption(&mut self) -> Option<String> {
        for (group, id) in self.corrupt.clone() {
            let shard = self.shard_of(group);
            let node = self.nodes.get_mut(&id)?;
            let unit = node.life().and_then(|life| node.unit(life, shard));
            let Some(log) = unit.and_then(|unit| unit.executor.log(group)) else {
                continue;
            };

            if log.replay(Index::ZERO).any(|entry| entry.is_err()) {
                return Some(format!(
                    "node {id} has not found the rot in its log of group {group}"
                ));
            }
        }

        None
    }

    /// Handles a log that the simulator cannot read. If the log was corrupted on purpose, its node is made to verify
    /// its checksums and find the damage now, because the checkers cannot observe an unreadable replica. Otherwise the
    /// run fails.
    pub(super) fn unreadable(&mut self, life: Life, group: GroupId, reason: &str) {
        if self.corrupt.contains(&(group, life.node)) {
            self.scrub_all(life.node);
        } else {
            self.judge.fact(&Fact::Failed {
                life,
                group,
                reason,
            });
        }
    }

    /// Returns whether injected corruption explains why a replica went offline.
    pub(super) fn closed_by_corruption(&mut self, life: Life, group: GroupId) -> bool {
        if !self.corrupt.contains(&(group, life.node)) {
            return false;
        }
        self.mark(Mark::RotFound);
        true
    }

    /// Forgets the corruption injected on a node after a power cut, since the simulated disk then reverts to its intact
    /// durable bytes. If the node is running on a rolled-back disk, the corruption is on the original disk and is still
    /// remembered.
    pub(super) fn forget_corruption(&mut self, id: NodeId) {
        let wrong = self.nodes.get(&id).and_then(|node| node.wrong.as_ref());
        if !matches!(wrong, Some(WrongDisk::RolledBack { .. })) {
            self.corrupt.retain(|(_, rotten)| *rotten != id);
        }
    }
}

/// Returns the segment files that hold data. A preallocated file that is still empty is skipped.
fn segments(disk: &SimDisk, dir: &Path) -> Vec<PathBuf> {
    let names = disk.list(dir).unwrap_or_default();
    let files = names
        .into_iter()
        .filter(|name| sequence_of(name).is_some())
        .map(|name| dir.join(name));
    let is_used = |file: &PathBuf| {
        disk.read(file)
            .is_ok_and(|bytes| bytes.iter().any(|byte| *byte != 0))
    };
    files.filter(is_used).collect()
}

const SECTOR: u64 = 512;
const PAGE: usize = 4096;

/// The mean interval between two passes in which a node verifies all its checksums.
const SCRUB_MEAN: Duration = Duration::from_millis(1500);
