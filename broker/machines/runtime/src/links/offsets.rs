//! Decides when a link may commit the group offsets that it has read from its source.
//!
//! An application's offset in its input promises that its output is written. The link therefore reads the offsets, then
//! the high watermarks of all partitions, and commits the offsets once the copies are stable up to those watermarks.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use raftline_proto::ids::{GroupId, Offset};

/// The source's high watermarks, read after its groups' offsets, by the Raft group of each copy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Barrier {
    /// `None` if the source did not report the partition.
    pub watermarks: BTreeMap<GroupId, Option<Offset>>,
}

/// The progress of one partition's copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyPosition {
    pub copied_end: Offset,
    /// The last stable offset. A failover aborts the transactions that are open above it.
    pub stable_end: Offset,
    pub is_stopped: bool,
}

/// The state of a [`Barrier`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The offsets may be committed.
    Passed {
        /// The stopped partitions, which were not awaited.
        skipped: Vec<GroupId>,
    },
    /// This partition has not reached its watermark, or its leader has not reported.
    Waiting(GroupId),
    /// This partition has no watermark, so the source must be read again.
    Unknown(GroupId),
}

impl Barrier {
    /// Compares the watermarks with the positions that the partitions' leaders report.
    pub fn verdict(&self, position_of: impl Fn(GroupId) -> Option<CopyPosition>) -> Verdict {
        let mut skipped = Vec::new();
        let mut awaited = None;
        for (&group, &watermark) in &self.watermarks {
            match (position_of(group), watermark) {
                (Some(position), _) if position.is_stopped => skipped.push(group),
                (_, None) => return Verdict::Unknown(group),
                (Some(position), Some(end)) if position.stable_end >= end => {}
                (_, Some(_)) => awaited = awaited.or(Some(group)),
            }
        }

        awaited.map_or(Verdict::Passed { skipped }, Verdict::Waiting)
    }
}

impl CopyPosition {
    /// Limits a source's offset to the copy. A higher one would skip the first records written after a failover.
    #[must_use]
    pub fn limit(self, offset: Offset) -> Offset {
        offset.min(self.copied_end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INPUT: GroupId = GroupId(1);
    const OUTPUT: GroupId = GroupId(2);

    fn position(stable_end: u64, copied_end: u64) -> CopyPosition {
        CopyPosition {
            copied_end: Offset(copied_end),
            stable_end: Offset(stable_end),
            is_stopped: false,
        }
    }

    /// Returns the verdict while the input is fully copied.
    fn verdict(watermark: Option<u64>, output: Option<CopyPosition>) -> Verdict {
        let watermarks = [(INPUT, Some(Offset(5))), (OUTPUT, watermark.map(Offset))].into();
        Barrier { watermarks }.verdict(|group| {
            if group == INPUT {
                Some(position(5, 5))
            } else {
                output
            }
        })
    }

    #[test]
    fn offsets_wait_until_the_output_is_stable() {
        for output in [None, Some(position(8, 8)), Some(position(8, 20))] {
            assert_eq!(verdict(Some(9), output), Verdict::Waiting(OUTPUT));
        }

        assert_eq!(
            verdict(Some(9), Some(position(9, 9))),
            Verdict::Passed {
                skipped: Vec::new()
            }
        );
    }

    #[test]
    fn only_a_stopped_partition_needs_no_watermark() {
        let running = position(3, 3);
        let stopped = CopyPosition {
            is_stopped: true,
            ..running
        };

        assert_eq!(verdict(None, Some(running)), Verdict::Unknown(OUTPUT));
        assert_eq!(
            verdict(None, Some(stopped)),
            Verdict::Passed {
                skipped: [OUTPUT].into()
            }
        );
    }

    #[test]
    fn an_offset_never_exceeds_the_copy() {
        assert_eq!(position(3, 7).limit(Offset(9)), Offset(7));
        assert_eq!(position(3, 7).limit(Offset(6)), Offset(6));
    }
}
