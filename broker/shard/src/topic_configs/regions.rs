//! The assignment of hash slots to the partitions of a Redis table. It is stored in a read-only topic config, as the
//! first slot of each partition: `0,8192,4096+` describes two regions, and a split that is filling a third.

use super::table::RAFTLINE_TABLE_REGIONS;
use alloc::borrow::ToOwned;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;
use raftline_collections::CollectOrdered;
use raftline_proto::ids::PartitionIndex;
use raftline_proto::resp::slots::SLOTS;

/// The regions of a table. A table that is not sharded has one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegionMap {
    /// In slot order. Together they cover all slots.
    regions: Vec<RegionSlots>,
    /// At most one for each region.
    splits: Vec<Split>,
}

/// A partition with the slots that it owns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegionSlots {
    pub partition: PartitionIndex,
    pub slots: Range<u16>,
}

/// A running split, which moves the upper slots of a region to a new partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Split {
    pub source: PartitionIndex,
    pub target: PartitionIndex,
    pub slots: Range<u16>,
}

impl RegionMap {
    /// Reads the map from a table's configs.
    #[must_use]
    pub fn of(configs: &BTreeMap<String, String>) -> Self {
        let start = |text: &str| {
            Some((
                text.trim_end_matches('+').parse().ok()?,
                text.ends_with('+'),
            ))
        };

        let text = configs.get(RAFTLINE_TABLE_REGIONS.name);
        let starts: Option<Vec<_>> = text.and_then(|text| text.split(',').map(start).collect());
        starts
            .filter(|it| it.contains(&(0, false)))
            .map_or_else(|| Self::even(1), |it| Self::of_starts(&it))
    }

    /// Divides the slots evenly among `count` regions.
    #[must_use]
    pub fn even(count: u16) -> Self {
        let first = |nth| u16::try_from(nth * u32::from(SLOTS) / u32::from(count)).unwrap_or(SLOTS);
        Self::of_starts(
            &(0..count.into())
                .map(|nth| (first(nth), false))
                .collect::<Vec<_>>(),
        )
    }

    /// Writes the map into a table's configs.
    pub fn store(&self, configs: &mut BTreeMap<String, String>) {
        let owners = self
            .regions
            .iter()
            .map(|it| (it.partition, format!("{}", it.slots.start)));
        let targets = self
            .splits
            .iter()
            .map(|it| (it.target, format!("{}+", it.slots.start)));
        let starts: Vec<_> = owners.chain(targets).collect_map().into_values().collect();

        configs.insert(RAFTLINE_TABLE_REGIONS.name.to_owned(), starts.join(","));
    }

    pub fn regions(&self) -> &[RegionSlots] {
        &self.regions
    }

    pub fn splits(&self) -> &[Split] {
        &self.splits
    }

    /// Returns the region that owns a slot.
    #[must_use]
    pub fn owner(&self, slot: u16) -> &RegionSlots {
        &self.regions[self
            .regions
            .partition_point(|region| region.slots.start <= slot)
            - 1]
    }

    /// Returns a partition's slots, or `None` while a split is filling it.
    #[must_use]
    pub fn slots_of(&self, partition: PartitionIndex) -> Option<Range<u16>> {
        self.regions
            .iter()
            .find(|region| region.partition == partition)
            .map(|region| region.slots.clone())
    }

    /// Returns the running split of a region.
    #[must_use]
    pub fn split_of(&self, source: PartitionIndex) -> Option<&Split> {
        self.splits.iter().find(|split| split.source == source)
    }

    /// Adds a split at `slot`, whose target is the next partition.
    pub(crate) fn begin_split(&mut self, slot: u16) {
        let target = PartitionIndex(
            u32::try_from(self.regions.len() + self.splits.len()).unwrap_or(u32::MAX),
        );
        self.add_split(target, slot);
    }

    /// Makes the target of the split at `slot` the owner of its slots.
    pub(crate) fn commit_split(&mut self, slot: u16) {
        let Some(at) = self
            .splits
            .iter()
            .position(|split| split.slots.start == slot)
        else {
            return;
        };

        let Split { target, slots, .. } = self.splits.remove(at);
        let next = self
            .regions
            .partition_point(|region| region.slots.start < slot);
        self.regions[next - 1].slots.end = slot;

        self.regions.insert(
            next,
            RegionSlots {
                partition: target,
                slots,
            },
        );
    }

    fn add_split(&mut self, target: PartitionIndex, slot: u16) {
        let owner = self.owner(slot);
        self.splits.push(Split {
            source: owner.partition,
            target,
            slots: slot..owner.slots.end,
        });
    }

    /// Builds the map from each partition's first slot, and whether a split is filling that partition.
    fn of_starts(starts: &[(u16, bool)]) -> Self {
        let numbered = |is_filling| {
            (0..)
                .map(PartitionIndex)
                .zip(starts)
                .filter(move |(_, (_, flag))| *flag == is_filling)
        };
        let owners: BTreeMap<_, _> = numbered(false)
            .map(|(partition, (slot, _))| (*slot, partition))
            .collect_map();
        let ends = owners.keys().copied().skip(1).chain([SLOTS]);
        let regions = owners
            .iter()
            .zip(ends)
            .map(|((from, it), end)| RegionSlots {
                partition: *it,
                slots: *from..end,
            });

        let mut map = Self {
            regions: regions.collect(),
            splits: Vec::new(),
        };
        for (target, (slot, _)) in numbered(true) {
            map.add_split(target, *slot);
        }

        map
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::REGIONS_MAX;
    use raftline_proto::limits::TEXT_BYTES_MAX;

    fn stored(map: &RegionMap) -> String {
        let mut configs = BTreeMap::new();
        map.store(&mut configs);
        assert_eq!(RegionMap::of(&configs), *map);
        configs.into_values().collect()
    }

    #[test]
    fn slots_change_owner_only_when_the_split_commits() {
        let mut map = RegionMap::even(2);
        map.begin_split(4096);
        assert_eq!(
            (&*stored(&map), map.owner(5000).partition),
            ("0,8192,4096+", PartitionIndex(0))
        );
        assert_eq!(
            map.split_of(PartitionIndex(0))
                .map(|split| split.slots.clone()),
            Some(4096..8192)
        );

        map.commit_split(4096);
        assert_eq!(
            (&*stored(&map), map.owner(5000).partition),
            ("0,8192,4096", PartitionIndex(2))
        );
        assert_eq!(map.slots_of(PartitionIndex(0)), Some(0..4096));
    }

    #[test]
    fn the_largest_map_fits_a_config_value() {
        assert!(usize::from(REGIONS_MAX) * "16383+,".len() <= TEXT_BYTES_MAX);
        assert_eq!(
            stored(&RegionMap::even(REGIONS_MAX)).split(',').count(),
            usize::from(REGIONS_MAX)
        );
    }
}
