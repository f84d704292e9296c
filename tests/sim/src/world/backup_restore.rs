//! Checks backup and restore. All disks are backed up while faults are active, and restored into data directories for a
//! new cluster. Those directories must hold every committed entry. The new cluster is not started, and the original
//! cluster keeps running.

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::path::Path;

use anyhow::{Context, ensure};
use raftline_executor::restore::{Backup, Restore};
use raftline_proto::ids::{ClusterId, GroupId, NodeId};
use raftline_storage::{Disk, DiskFile, SimDisk};

use super::World;
use super::disks::DurableLog;
use crate::clients::topic_admin::FIRST_EXTRA_TOPIC;
use crate::facts::{Fact, Life};
use crate::marks::Mark;
use crate::node::Node;

impl World {
    /// Takes a backup of all disks as a power cut would leave them now, restores it, and checks the result. Does
    /// nothing while a node has a rolled-back or incomplete disk.
    pub(super) fn try_restore(&mut self) {
        if self.users.image().topics.is_empty()
            || self.nodes.values().any(|node| node.wrong.is_some())
        {
            return;
        }

        match self.restore() {
            Ok(()) => self.mark(Mark::Restored),
            Err(error) => {
                let life = Life {
                    node: NodeId(0),
                    start: 0,
                };
                let reason = format!("a restore: {error:#}");

                self.judge.fact(&Fact::Failed {
                    life,
                    group: GroupId::METADATA,
                    reason: &reason,
                });
            }
        }
    }

    fn restore(&self) -> anyhow::Result<()> {
        let dir = Node::data_dir();
        let copies: BTreeMap<NodeId, SimDisk> = self
            .nodes
            .iter()
            .map(|(id, node)| (*id, node.disk.crash(self.plan.seed)))
            .collect();
        let backups = copies.iter().map(|(id, disk)| {
            Ok((
                *id,
                Backup::new(disk.clone(), &dir, self.plan.shards, None)?,
            ))
        });
        let restore = Restore::of_backups(&backups.collect::<anyhow::Result<_>>()?, ClusterId(1))?;

        let mut restored = BTreeMap::new();
        for node in restore.nodes.keys() {
            let disk = SimDisk::new();
            let copy = |source, from: &Path, to: &Path| {
                disk.create(to)?
                    .write_at(&[IoSlice::new(&copies[&source].read(from)?)], 0)
            };
            restore.write_groups(&disk, &dir, *node, copy)?;
            restored.insert(*node, disk);
        }

        let used = self
            .users
            .image()
            .topics
            .iter()
            .filter(|topic| topic.id < FIRST_EXTRA_TOPIC);

        for group in used
            .flat_map(|topic| &topic.partitions)
            .map(|partition| partition.group)
        {
            let partition = restore
                .partitions
                .iter()
                .find(|it| it.record.group == group);

            for node in &partition
                .with_context(|| format!("group {group} is missing"))?
                .record
                .replicas
            {
                let log = DurableLog::of(&restored[node], group);
                for entry in self.judge.checks.ledger().entries(group) {
                    let id = entry.digest.id();
                    let rule = self.judge.checks.ledger().rule(group);
                    let is_kept =
                        log.holds(&entry.digest) || id.index <= rule.through && log.has(id);
                    ensure!(is_kept, "node {node} lacks entry {id} of group {group}");
                }
            }
        }

        Ok(())
    }
}
