//! The wall-clock times of compactions, which the log stores so that tombstones expire in spite of restarts.
//!
//! A replica also times the compactions on its monotonic clock. A tombstone expires by whichever time passes first, and
//! the stored one counts only while the wall clock is trusted.

use alloc::sync::Arc;
use alloc::vec::Vec;
use raftline_proto::command::CompactionPoint;
use raftline_proto::ids::{Index, Offset};
use raftline_proto::limits::COMPACTION_POINTS_MAX;
use raftline_proto::time::Timestamp;

/// The points of the last committed compaction command, ascending in offset and time.
#[derive(Clone, Debug, Default)]
pub(crate) struct TombstoneTimes(pub Arc<[CompactionPoint]>);

impl TombstoneTimes {
    /// Returns the offset below which tombstones at or below the entry `held` are `age_ms` old.
    pub fn expired_below(&self, age_ms: i64, now: Timestamp, held: Index) -> Offset {
        let is_expired = |point: &&CompactionPoint| {
            point.through <= held && point.at.get().saturating_add(age_ms) <= now.get()
        };

        self.0
            .iter()
            .rfind(is_expired)
            .map_or(Offset::ZERO, |point| point.end_offset)
    }

    /// Returns whether the tombstones below `end_offset` have a time.
    pub fn covers(&self, end_offset: Offset) -> bool {
        self.0
            .last()
            .is_some_and(|last| last.end_offset >= end_offset)
    }

    /// Returns the points for the next command, which removes the tombstones below `tombstones_before`. To keep the list
    /// short, `new` replaces the last point if it is less than an eighth of `age_ms` after the second to last one.
    pub fn next(
        &self,
        new: Option<CompactionPoint>,
        tombstones_before: Offset,
        age_ms: i64,
    ) -> Arc<[CompactionPoint]> {
        let mut points: Vec<CompactionPoint> = self.0.to_vec();
        points.retain(|point| point.end_offset > tombstones_before);

        if let Some(mut new) = new {
            new.at = points.last().map_or(new.at, |last| last.at.max(new.at));
            let is_close = match points.as_slice() {
                [.., before, _] => new.at.get().saturating_sub(before.at.get()) < age_ms / 8,
                _ => false,
            };

            if is_close || points.len() == COMPACTION_POINTS_MAX {
                points.pop();
            }
            points.push(new);
        }

        points.into()
    }
}
