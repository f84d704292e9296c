//! The `WrongDisk` fault. A node restarts with a disk that was rolled back to an earlier durable state, or that lacks
//! some directories. The node or its peers must reject that disk. An operator later puts the intact disk back.
//!
//! The fault affects one node at a time. A disk is rolled back only if every peer has durably recorded a later state of
//! it, since the rollback is undetectable otherwise (docs/failures.md).

use std::path::{Path, PathBuf};

use raftline_executor::open_journal;
use raftline_identity::{Rollback, StartStamp};
use raftline_proto::ids::{GroupId, NodeId, Position};
use raftline_storage::{Disk, SimDisk, StateFile};

use super::{Step, World};
use crate::facts::{Fact, Life};
use crate::marks::Mark;
use crate::node::{CrashKind, Node, Snapshot, WrongDisk};
use crate::trace::Place;

impl World {
    /// Prepares the `WrongDisk` fault. The first call only takes snapshots of all disks. Later calls may renew the
    /// snapshots, and kill `victim` so that it restarts with a rolled-back or incomplete disk.
    pub(super) fn swap_disk_soon(&mut self, victim: NodeId) {
        if self
            .nodes
            .values()
            .any(|node| node.wrong.is_some() || node.is_due_a_wrong_disk)
        {
            return;
        }

        let remembered = self.nodes.values().all(|node| node.snapshot.is_some());
        if !remembered || self.rng.coin() {
            for node in self.nodes.values_mut() {
                let disk = node.disk.durable();
                disk.set_capacity(None);
                node.snapshot = Some(Snapshot {
                    disk,
                    identity: node.identity.clone(),
                });
            }

            if !remembered {
                return;
            }
        }

        if self
            .nodes
            .get(&victim)
            .is_some_and(|node| node.process.is_some())
        {
            self.with_node(victim, |node| node.is_due_a_wrong_disk = true);
            self.die(victim, CrashKind::Kill);
        }
    }

    /// Installs a rolled-back or incomplete disk just before a node starts, if that fault is scheduled.
    pub(super) fn swap_disk(&mut self, id: NodeId) {
        let Some(node) = self
            .nodes
            .get_mut(&id)
            .filter(|node| node.is_due_a_wrong_disk)
        else {
            return;
        };

        node.is_due_a_wrong_disk = false;
        let right_image = node.disk.durable();
        let snapshot = node.snapshot.take();
        let older = snapshot.filter(|snapshot| self.all_would_reject(id, snapshot));
        let wrong = match older {
            Some(snapshot) if self.rng.coin() => {
                let Some(node) = self.nodes.get_mut(&id) else {
                    return;
                };
                let right = std::mem::replace(&mut node.disk, snapshot.disk);
                Some(WrongDisk::RolledBack {
                    right,
                    identity: std::mem::replace(&mut node.identity, snapshot.identity),
                })
            }
            Some(_) | None => self.lose_a_part(id).map(WrongDisk::Lost),
        };

        let Some(wrong) = wrong else { return };

        self.trace(Place::on(id), "wrong disk", 0, || format!("{wrong:?}"));
        self.with_node(id, |node| {
            node.wrong = Some(wrong);
            node.right_image = Some(right_image);
        });
        self.durable.forget(id);

        let at = self.heap.now() + self.fault_duration() * 4;
        self.heap.push(at, Step::RestoreDisk(id));
    }

    /// Returns whether every peer would detect that node `id` was rolled back to `snapshot`. Only the peers' durable
    /// records count, since a peer may crash too.
    fn all_would_reject(&self, id: NodeId, snapshot: &Snapshot) -> bool {
        let recorded = |shard| {
            let dir = Node::data_dir().join(format!("shard-{shard}"));
            let state = StateFile::open(snapshot.disk.kill(), &dir, shard);
            state.expect("it can be read after a power cut").recorded()
        };
        let recorded = || (0..self.plan.shards).map(recorded).sum();
        let recorded = snapshot.identity.recorded_at_start.unwrap_or_else(recorded);
        let number = snapshot.identity.starts + 1;

        // This duplicates the production rule on purpose, so that a bug there cannot keep the fault from being
        // injected. The node may start a few times before it meets a peer, and each start counts.
        let is_older =
            |last: &StartStamp| number + UNSEEN_STARTS <= last.number || recorded < last.recorded;
        let knows_better = |node: &Node| node.identity.peers.get(&id).is_some_and(is_older);

        self.nodes
            .values()
            .filter(|node| node.id != id)
            .all(knows_better)
    }

    /// Moves some non-empty directories out of a node's data directory, to simulate their loss. Returns their original
    /// paths.
    fn lose_a_part(&mut self, id: NodeId) -> Option<Vec<PathBuf>> {
        let node = self.nodes.get(&id)?;
        let disk = node.disk.clone();
        let groups = Node::data_dir().join("groups");
        let shard_dirs =
            (0..self.plan.shards).map(|shard| Node::data_dir().join(format!("shard-{shard}")));
        let shard_dirs: Vec<PathBuf> = shard_dirs.collect();

        // A group without a durable floor has acknowledged nothing, so it may legitimately start empty.
        let mut vouched = Vec::new();
        for (shard, dir) in (0..).zip(&shard_dirs) {
            let states = StateFile::inspect(&disk, dir, shard).ok()?;
            vouched.extend(
                states
                    .into_iter()
                    .filter(|(_, state)| state.floor > Position::ZERO),
            );
        }

        let mut vouched: Vec<GroupId> = vouched.into_iter().map(|(group, _)| group).collect();
        vouched.retain(|group| *group == GroupId::METADATA || self.can_lose_replica(*group));
        if !vouched.contains(&GroupId::METADATA) {
            return None;
        }

        let lost = match self.rng.between(0, 3) {
            0 => vec![groups],
            1 => vec![self.rng.pick(&shard_dirs)?.clone()],
            2 => shard_dirs.into_iter().chain([groups]).collect(),
            _ => vec![groups.join(self.rng.pick(&vouched)?.to_string())],
        };
        let lost: Vec<PathBuf> = lost
            .into_iter()
            .filter(|path| disk.list(path).is_ok())
            .collect();

        for shard in 0..self.plan.shards {
            // Replay the journal first, because a start discards its records for a missing log (docs/failures.md).
            if lost
                .iter()
                .any(|path| path.starts_with(Node::data_dir().join("groups")))
            {
                open_journal(&disk, &Node::data_dir(), shard, self.nodes[&id].incarnation).ok()?;
            }
        }

        for path in &lost {
            move_dir(&disk, path, &aside(path)).ok()?;
        }
        (!lost.is_empty()).then_some(lost)
    }

    /// Gives a node its intact disk or its missing directories back, and schedules a restart.
    pub(super) fn restore_disk(&mut self, id: NodeId) {
        let Some(wrong) = self.nodes.get_mut(&id).and_then(|node| node.wrong.take()) else {
            return;
        };

        self.die(id, CrashKind::Kill);
        self.trace(Place::on(id), "right disk", 0, String::new);
        let Some(node) = self.nodes.get_mut(&id) else {
            return;
        };

        match wrong {
            WrongDisk::RolledBack {
                right,
                identity: papers,
            } => {
                node.disk = right;
                node.identity = papers;
                node.disk.set_capacity(None);
                node.is_full = false;
            }
            WrongDisk::Lost(paths) => {
                for path in paths
                    .into_iter()
                    .filter(|path| !was_given_up(&node.disk, path, self.plan.shards))
                {
                    // A directory that was created in its place holds nothing important.
                    drop(node.disk.remove_dir_all(&path));
                    if let Err(error) = move_dir(&node.disk, &aside(&path), &path) {
                        let life = Life {
                            node: id,
                            start: node.starts,
                        };
                        let reason = format!("{} cannot be put back: {error}", path.display());
                        self.judge.fact(&Fact::Failed {
                            life,
                            group: GroupId::METADATA,
                            reason: &reason,
                        });

                        return;
                    }
                }
            }
        }

        drop(node.disk.remove_dir_all(Path::new(ASIDE)));
        node.is_barred = false;
        node.right_image = None;
        self.durable.forget(id);

        let at = self.heap.now() + self.fault_duration();
        self.heap.push(at, Step::Start(id));
    }

    /// Returns whether a rolled-back or incomplete disk explains why a node failed to start. If so, the node stays down
    /// until it has its intact disk back.
    pub(super) fn refuses_wrong_disk(&mut self, id: NodeId, reason: &str) -> bool {
        let Some(node) = self.nodes.get_mut(&id).filter(|node| node.wrong.is_some()) else {
            return false;
        };
        node.is_barred = true;
        self.trace(Place::on(id), "no start", 0, || reason.to_owned());
        self.mark(Mark::LostPartRefused);
        true
    }

    /// Returns whether files that the simulator removed explain why a replica went offline. If it is the replica of the
    /// metadata group, the process exits.
    pub(super) fn closed_by_loss(&mut self, life: Life, group: GroupId) -> bool {
        let dir = Node::data_dir().join("groups").join(group.to_string());
        let Some(node) = self.nodes.get_mut(&life.node) else {
            return false;
        };

        match &node.wrong {
            Some(WrongDisk::Lost(paths)) if paths.iter().any(|path| dir.starts_with(path)) => {}
            Some(WrongDisk::Lost(_) | WrongDisk::RolledBack { .. }) | None => return false,
        }

        if group == GroupId::METADATA {
            node.is_barred = true;
            node.dies_after = Some((0, CrashKind::Kill));
        }
        self.mark(Mark::LostPartRefused);
        true
    }

    /// Performs the handshake between two nodes, in which each checks whether the other's disk was rolled back. As in a
    /// real broker, the accepting node checks first. Returns whether the handshake succeeded.
    pub(super) fn handshake(&mut self, from: NodeId, to: NodeId) -> bool {
        if let Err(outdated) = self.check_peer(to, from) {
            self.on_disk_rejected(from, outdated);
            return false;
        }

        // An accepting node learns that it is rejected only when it dials a peer itself.
        let stands = self.check_peer(from, to).is_ok();
        if stands {
            self.with_node(from, |node| node.identity.recorded_at_start = None);

            // In production, a node that does not know a caller asks its peers for the current brokers.
            for (node, other) in [(from, to), (to, from)] {
                let process = self
                    .nodes
                    .get_mut(&node)
                    .and_then(|node| node.process.as_mut());
                if let Some(process) = process {
                    process.heartbeat.add_peers([other]);
                }
            }
        }

        stands
    }

    /// Makes the node `judge` check whether `other` started on a rolled-back disk. If not, `judge` saves `other`'s
    /// start count for later checks.
    fn check_peer(&mut self, judge: NodeId, other: NodeId) -> Result<(), Rollback> {
        let start = self
            .nodes
            .get(&other)
            .and_then(Node::start_record)
            .expect("it runs");
        let node = self.nodes.get_mut(&judge).expect("one of the nodes");
        node.save_peer_record(other);

        let last = node.identity.peers.entry(other).or_insert(start);
        start.follows(last)?;
        *last = StartStamp {
            recorded: start.recorded.max(last.recorded),
            ..start
        };
        Ok(())
    }

    /// Kills a node whose disk a peer rejected as rolled back, and keeps it from restarting. If the disk was not rolled
    /// back, the run fails.
    fn on_disk_rejected(&mut self, id: NodeId, outdated: Rollback) {
        let Some(node) = self.nodes.get_mut(&id) else {
            return;
        };

        let life = Life {
            node: id,
            start: node.starts - 1,
        };
        if !node.is_rolled_back() {
            let reason =
                format!("its disk is the right one, and was refused as an old copy: {outdated:?}");
            self.judge.fact(&Fact::Failed {
                life,
                group: GroupId::METADATA,
                reason: &reason,
            });
            return;
        }

        node.is_barred = true;
        self.mark(Mark::OldDiskRefused);
        self.die(id, CrashKind::Kill);
    }
}

/// The number of times that a node may restart on a rolled-back disk before a peer sees it. Each restart raises its
/// start count, which brings it closer to the count that the peers remember.
const UNSEEN_STARTS: u64 = 3;

const ASIDE: &str = "/aside";

/// Returns whether a log directory that the simulator removed is obsolete, because its replica has since been copied
/// again from the leader, or is about to be.
fn was_given_up(disk: &SimDisk, path: &Path, shards: u32) -> bool {
    let group = path
        .file_name()
        .and_then(|name| name.to_str()?.parse::<u32>().ok());
    let Some(group) = group.filter(|group| *group > 0) else {
        return false;
    };

    let shard = group % shards;
    let states = StateFile::inspect(
        disk,
        &Node::data_dir().join(format!("shard-{shard}")),
        shard,
    );
    let floor = states
        .ok()
        .and_then(|states| Some(states.get(&GroupId(group.into()))?.floor));
    floor.is_none_or(|floor| floor == Position::ZERO)
        || disk.list(path).is_ok_and(|names| !names.is_empty())
}

/// Returns the path at which the simulator keeps a directory that it removed from a data directory.
fn aside(path: &Path) -> PathBuf {
    let name = path.file_name().expect("a folder of the data directory");
    Path::new(ASIDE).join(name)
}

/// Renames a directory and fsyncs both parents.
fn move_dir(disk: &SimDisk, from: &Path, to: &Path) -> std::io::Result<()> {
    let parents = [from, to].map(|path| path.parent().expect("no root").to_owned());
    disk.create_dir_all(&parents[1])?;
    disk.rename(from, to)?;
    disk.sync_dir(Path::new("/"))?;
    parents.iter().try_for_each(|parent| disk.sync_dir(parent))
}
