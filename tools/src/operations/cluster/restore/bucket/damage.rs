//! Collects the records that a restore cannot read. They never stop it: the intact rest may be all that is left.

use raftline_collections::Order;
use raftline_proto::ids::{GroupId, Offset};
use raftline_tiering::inventory::Loss;
use std::collections::HashMap;
use std::ops::Range;

/// The losses of each damaged partition.
#[derive(Default)]
pub(super) struct Damage(HashMap<GroupId, Vec<LostRange>>);

/// Consecutive offsets that are not restored.
pub(super) struct LostRange {
    pub offsets: Range<Offset>,
    /// The first object that they need, and whether it is corrupt instead of missing.
    pub loss: Loss,
}

impl Damage {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn of(&self, group: GroupId) -> &[LostRange] {
        self.0.get(&group).map_or(&[], Vec::as_slice)
    }

    /// Adds losses, and merges the ranges that touch or overlap.
    pub(super) fn add(&mut self, group: GroupId, losses: Vec<Loss>) {
        if losses.is_empty() {
            return;
        }

        let mut ranges = self.0.remove(&group).unwrap_or_default();
        ranges.extend(losses.into_iter().map(|loss| LostRange {
            offsets: loss.offsets.clone(),
            loss,
        }));
        ranges.order_by_key(|range| range.offsets.start);

        let mut merged: Vec<LostRange> = Vec::new();
        for range in ranges {
            match merged.last_mut() {
                Some(last) if range.offsets.start <= last.offsets.end => {
                    last.offsets.end = last.offsets.end.max(range.offsets.end);
                }
                Some(_) | None => merged.push(range),
            }
        }

        self.0.insert(group, merged);
    }
}
