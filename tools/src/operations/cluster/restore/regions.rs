//! Completes the regions of sharded Redis tables whose backups were taken at different steps of a split.
//!
//! The metadata decides which region owns a hash slot. If that region's log does not own the slot, its keys are copied
//! from the newest backup of any region that does.

use raftline_executor::restore::{Backup, Restore, RestoredPartition};
use raftline_machines::machine::{Integrity, State};
use raftline_proto::ids::{EntryId, GroupId, NodeId, PartitionIndex};
use raftline_proto::time::Timestamp;
use raftline_shard::image::TopicImage;
use raftline_shard::topic_configs::regions::{RegionMap, RegionSlots};
use raftline_shard::topic_configs::tables::TableKind;
use raftline_storage::Disk;
use raftline_tables::redis::Region;
use raftline_tables::tables::MemoryBudget;
use serde_json::{Value, json};
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// Hash slots that their region's log lacks.
pub(super) struct MissingSlots {
    table: String,
    slots: Range<u16>,
    /// The broker whose backup supplies the keys, or `None` if no backup has them.
    source: Option<NodeId>,
}

/// The backups of one table.
struct TableBackups<'a, D> {
    topic: &'a TopicImage,
    backups: &'a BTreeMap<NodeId, Backup<'a, D>>,
    /// All intact copies of all regions. They are read only if some slots are missing.
    donors: OnceCell<Vec<Donor>>,
}

/// One broker's copy of one region.
struct Donor {
    node: NodeId,
    group: GroupId,
    owned: Range<u16>,
    last: EntryId,
}

/// Adds the missing keys of all sharded tables to the plan, and returns the affected slots.
pub(super) fn complete<D: Disk>(
    restore: &mut Restore,
    backups: &BTreeMap<NodeId, Backup<'_, D>>,
    now: Timestamp,
) -> io::Result<Vec<MissingSlots>> {
    let mut missing = Vec::new();
    let topics = restore.topics().clone();

    for topic in topics.iter() {
        if TableKind::of(&topic.configs) == Some(TableKind::ShardedRedis) {
            let table = TableBackups {
                topic,
                backups,
                donors: OnceCell::new(),
            };
            for region in table.holders(restore)? {
                missing.extend(table.complete(restore, &region, now)?);
            }
        }
    }

    Ok(missing)
}

impl MissingSlots {
    pub(super) fn line(&self) -> String {
        let slots = format!("hash slots {} to {}", self.slots.start, self.slots.end - 1);
        match self.source {
            Some(node) => format!(
                "{}: {slots} come from broker {node}'s backup, which was taken before a split moved them. Their keys \
                 are added to the partition that owns them, even if it is listed as empty",
                self.table
            ),
            None => format!(
                "{}: THE KEYS OF {slots} MAY BE LOST, because no backup has a complete copy of them",
                self.table
            ),
        }
    }

    /// Returns the line for a restore from a bucket, which has only one copy of each region.
    pub(super) fn bucket_line(&self) -> String {
        if self.source.is_none() {
            return self.line();
        }

        format!(
            "{}: hash slots {} to {} come from the region that had them at another step of a split",
            self.table,
            self.slots.start,
            self.slots.end - 1
        )
    }

    pub(super) fn document(&self) -> Value {
        json!({
            "table": self.table,
            "from": self.slots.start,
            "up_to": self.slots.end,
            "node": self.source.map(|node| node.0),
        })
    }
}

impl<D: Disk> TableBackups<'_, D> {
    /// Returns the slots whose keys each region must hold. Those of a running split belong to its source, until its
    /// target has the whole copy.
    fn holders(&self, restore: &Restore) -> io::Result<Vec<RegionSlots>> {
        let map = RegionMap::of(&self.topic.configs);
        let mut holders = Vec::new();

        for mut region in map.regions().iter().cloned() {
            if let Some(split) = map.split_of(region.partition) {
                if self
                    .restored(restore, split.target)?
                    .owned_slots()
                    .is_some()
                {
                    region.slots.end = split.slots.start;
                    holders.push(RegionSlots {
                        partition: split.target,
                        slots: split.slots.clone(),
                    });
                } else if self.is_handing_over(restore, &region, &split.slots)? {
                    continue;
                }
            }

            holders.push(region);
        }

        Ok(holders)
    }

    /// Returns whether a split's source has stopped serving the moving slots, but still has their keys.
    fn is_handing_over(
        &self,
        restore: &Restore,
        source: &RegionSlots,
        moving: &Range<u16>,
    ) -> io::Result<bool> {
        let region = self.restored(restore, source.partition)?;
        Ok(
            region.owned_slots() == Some(source.slots.start..moving.start)
                && region.has_cells_in(moving),
        )
    }

    fn complete(
        &self,
        restore: &mut Restore,
        wanted: &RegionSlots,
        now: Timestamp,
    ) -> io::Result<Vec<MissingSlots>> {
        let planned = self.planned(restore, wanted.partition)?;
        let group = planned.record.group;
        let mut region = self.restored(restore, wanted.partition)?;

        // A salvaged log may have lost only its summary. Its keys are newer than those of any other copy.
        let is_salvaged = planned
            .source
            .as_ref()
            .is_some_and(|source| source.salvage.is_some());
        if is_salvaged && region.owned_slots().is_none() && region.has_cells_in(&wanted.slots) {
            return Ok(Vec::new());
        }
        region.salvage();

        let mut missing = Vec::new();
        let mut from = region
            .owned_slots()
            .map_or(wanted.slots.start, |owned| owned.end);
        while from < wanted.slots.end {
            let (donor, end) = self.newest_owner(from);
            let slots = from..end.min(wanted.slots.end);
            if let Some(donor) = donor {
                let mut copy = empty_region();
                self.backups[&donor.node].load(donor.group, &mut copy)?;
                restore.amend(group, &region.copy_slots(&copy, &slots), now)?;
            }

            from = slots.end;
            missing.push(MissingSlots {
                table: self.topic.name.clone(),
                slots,
                source: donor.map(|donor| donor.node),
            });
        }

        Ok(missing)
    }

    /// Returns the newest copy that owns a slot, and the first later slot for which the answer may differ.
    fn newest_owner(&self, slot: u16) -> (Option<&Donor>, u16) {
        let donors = self.donors.get_or_init(|| self.read_donors());

        // Slots only ever move to a region that starts at a higher slot.
        let owners = donors.iter().filter(|donor| donor.owned.contains(&slot));
        let newest = owners.max_by_key(|donor| (donor.owned.start, donor.last));

        let starts = donors
            .iter()
            .map(|donor| donor.owned.start)
            .filter(|start| *start > slot);
        let end = starts.chain(newest.map(|donor| donor.owned.end)).min();
        (newest, end.unwrap_or(u16::MAX))
    }

    fn read_donors(&self) -> Vec<Donor> {
        let mut donors = Vec::new();
        for partition in &self.topic.partitions {
            for (node, backup) in self.backups {
                let mut region = empty_region();
                if let Ok(last) = backup.load(partition.group, &mut region)
                    && region.caught_up() == Integrity::Exact
                    && let Some(owned) = region.owned_slots()
                {
                    donors.push(Donor {
                        node: *node,
                        group: partition.group,
                        owned,
                        last,
                    });
                }
            }
        }

        donors
    }

    /// Loads the state that a region has in the plan.
    fn restored(&self, restore: &Restore, index: PartitionIndex) -> io::Result<Region> {
        let mut region = empty_region();
        self.planned(restore, index)?
            .load(self.backups, &mut region)?;
        Ok(region)
    }

    fn planned<'r>(
        &self,
        restore: &'r Restore,
        index: PartitionIndex,
    ) -> io::Result<&'r RestoredPartition> {
        let name = format!("{}/{index}", self.topic.name);
        let found = restore
            .partitions
            .iter()
            .find(|partition| partition.name == name);
        found.ok_or_else(|| io::Error::other(format!("the metadata lacks the partition {name}")))
    }
}

fn empty_region() -> Region {
    Region::new(PartitionIndex(0), Arc::new(MemoryBudget::new(u64::MAX)))
}
