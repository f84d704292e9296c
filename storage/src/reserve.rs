//! Reserves disk space before entries are accepted. Allocation may block on the file system's journal, which the
//! writing thread must avoid because it serves other logs too.

use crate::allocate::{
    Allocation, AllocationMode, AllocationWork, FillProgress, next_length, whole_pages,
};
use crate::disk::Disk;
use crate::log::{Log, LogOptions};
use crate::roll::exceeds_segment_ms;
use raftline_proto::entry::{EntryBody, EntryInfo, HEADER_BYTES};
use raftline_proto::record_time::{age_origin, is_usable};
use raftline_proto::time::Timestamp;
use std::sync::Arc;

/// The disk space needs of entries that are about to be appended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpaceDemand {
    bytes: u64,
    /// The size of the largest entry.
    largest: u64,
    /// The lowest and highest of the batches' maximum timestamps.
    times: Option<(Timestamp, Timestamp)>,
    /// Whether one of the entries may have to start a new segment.
    may_start_segment: bool,
}

impl SpaceDemand {
    /// Returns the disk space needs of a batch with this size and maximum timestamp.
    #[must_use]
    pub fn batch(bytes: u32, time_max: Timestamp) -> Self {
        let bytes = HEADER_BYTES as u64 + u64::from(bytes);
        Self {
            bytes,
            largest: bytes,
            times: Some((time_max, time_max)),
            may_start_segment: false,
        }
    }

    /// Returns the disk space needs of an existing entry.
    #[must_use]
    pub fn entry(entry: &EntryInfo) -> Self {
        let time_max = match &entry.body {
            EntryBody::Data(batch) => Some(batch.max_timestamp),
            _ => None,
        };
        let bytes = entry.header.entry_bytes();

        Self {
            bytes,
            largest: bytes,
            times: time_max.map(|time| (time, time)),
            may_start_segment: matches!(entry.body, EntryBody::Command(_)),
        }
    }

    /// Returns the total size of the entries.
    #[must_use]
    pub const fn bytes(self) -> u64 {
        self.bytes
    }

    /// Returns whether there are no entries to reserve disk space for.
    #[must_use]
    pub const fn is_empty(self) -> bool {
        self.bytes == 0
    }

    /// Returns the disk space needs of both sets of entries together.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        let times = match (self.times, other.times) {
            (Some(one), Some(other)) => Some((one.0.min(other.0), one.1.max(other.1))),
            (one, other) => one.or(other),
        };
        Self {
            bytes: self.bytes + other.bytes,
            largest: self.largest.max(other.largest),
            times,
            may_start_segment: self.may_start_segment || other.may_start_segment,
        }
    }

    /// Returns the file length that a segment needs for the new entries that will go into it, given that its entries
    /// now end at `end`. An entry larger than `segment_bytes` gets a segment of its own.
    fn needs(self, end: u64, is_empty: bool, segment_bytes: u64) -> u64 {
        let cap = if is_empty {
            segment_bytes.max(end + self.largest + SLACK_BYTES)
        } else {
            segment_bytes.max(end)
        };
        (end + self.bytes + SLACK_BYTES).min(cap)
    }
}

/// Whether disk space is available for a [`SpaceDemand`].
pub enum SpaceStatus<D: Disk> {
    /// The space is allocated.
    Available,
    /// An allocation is already in progress.
    Allocating,
    /// The caller must run this allocation on a thread that may block.
    NeedsAllocation(Allocation<D>),
    /// No preallocation can be started now. The caller should write anyway, and the write reports the cause if it
    /// fails.
    Unknown,
}

impl<D: Disk> Log<D> {
    /// Checks for space without blocking, and returns an allocation job if one is needed.
    pub fn request_space(&mut self, demand: SpaceDemand) -> SpaceStatus<D> {
        if self.pending_segment.is_some() {
            return SpaceStatus::Unknown;
        }
        let Some(shortfall) = self.shortfall(demand) else {
            return SpaceStatus::Available;
        };
        if shortfall != Shortfall::ActiveTooShort && self.creating_blank {
            return SpaceStatus::Allocating;
        }

        self.begin_allocation(shortfall, demand)
            .map_or(SpaceStatus::Unknown, |work| {
                SpaceStatus::NeedsAllocation(Allocation::new(work))
            })
    }

    /// Returns whether all entries in `demand` fit into disk space that the log has already preallocated.
    #[must_use]
    pub fn has_space(&self, demand: SpaceDemand) -> bool {
        self.needs_one_file_at_most(demand) && self.shortfall(demand).is_none()
    }

    /// Returns whether the entries need at most one new segment. Only one segment file is preallocated in advance.
    fn needs_one_file_at_most(&self, demand: SpaceDemand) -> bool {
        let LogOptions {
            segment_bytes,
            segment_ms,
        } = self.options;
        let is_spread = self
            .age_origins(demand)
            .is_some_and(|(first, last)| exceeds_segment_ms(Some(first), Some(last), segment_ms));
        let fits_one = !is_spread
            && !demand.may_start_segment
            && self.next_entries_at() + demand.bytes <= segment_bytes;

        fits_one || !self.may_roll(demand)
    }

    fn begin_allocation(
        &mut self,
        shortfall: Shortfall,
        demand: SpaceDemand,
    ) -> Option<AllocationWork<D>> {
        let segment_bytes = self.options.segment_bytes;
        let step = self.first_step();
        let next_file_bytes = whole_pages(
            demand
                .needs(self.next_entries_at(), true, segment_bytes)
                .max(step),
        );

        Some(match shortfall {
            Shortfall::ActiveTooShort => {
                let active = self.segments.last()?;
                let sequence = active.header.sequence;
                let allocated = active.allocated;
                let needed = demand.needs(active.end, active.is_empty(), segment_bytes);
                let up_to = next_length(allocated, needed, segment_bytes);
                let file = self.files.get(sequence).ok()?;
                let idle = || FillProgress::new(sequence, allocated, allocated);
                let progress = Arc::clone(self.filling.get_or_insert_with(idle));

                AllocationWork::Reserve {
                    file,
                    progress,
                    up_to,
                }
            }
            Shortfall::BlankTooShort => {
                let file = self.files.get(self.blank?.sequence).ok()?;
                let blank = self.blank.take()?;
                self.creating_blank = true;
                AllocationWork::GrowBlank {
                    file,
                    blank,
                    bytes: next_file_bytes,
                }
            }
            Shortfall::NoBlankFile => self.begin_blank(next_file_bytes, AllocationMode::Reserved),
        })
    }

    /// Returns which file lacks the disk space for these entries, the active segment's or the next one's, or `None` if
    /// they fit.
    fn shortfall(&self, demand: SpaceDemand) -> Option<Shortfall> {
        let segment_bytes = self.options.segment_bytes;
        if let Some(active) = self.segments.last().filter(|_| !self.sealed) {
            let filled = self
                .filling
                .as_ref()
                .map_or(0, |progress| progress.filled_hint());
            let needed = demand.needs(active.end, active.is_empty(), segment_bytes);
            if needed > active.allocated.max(filled) {
                return Some(Shortfall::ActiveTooShort);
            }
        }

        match self.blank {
            _ if !self.may_roll(demand) => None,
            None => Some(Shortfall::NoBlankFile),
            Some(blank)
                if blank.bytes < demand.needs(self.next_entries_at(), true, segment_bytes) =>
            {
                Some(Shortfall::BlankTooShort)
            }
            Some(_) => None,
        }
    }

    /// Returns the lowest and highest of the times by which the batches can start a new segment.
    fn age_origins(&self, demand: SpaceDemand) -> Option<(Timestamp, Timestamp)> {
        let (lowest, highest) = demand.times?;

        // Ordinary timestamps are usable at any arrival time, which saves reading the clock.
        if is_usable(lowest, Timestamp(0)) && is_usable(highest, Timestamp(0)) {
            return demand.times;
        }

        let now = self.files.disk.now();
        let one = age_origin(lowest, now);
        let other = age_origin(highest, now);
        Some((one.min(other), one.max(other)))
    }

    /// Returns whether some of the entries may go into a new segment.
    fn may_roll(&self, demand: SpaceDemand) -> bool {
        let Some(active) = self.segments.last().filter(|_| !self.sealed) else {
            return true;
        };

        let is_late = self.age_origins(demand).is_some_and(|(first, last)| {
            exceeds_segment_ms(
                active.first_age_origin().or(Some(first)),
                Some(last),
                self.options.segment_ms,
            )
        });
        is_late
            || demand.may_start_segment
            || active.end + demand.bytes > self.options.segment_bytes
    }
}

/// The place where disk space is missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shortfall {
    /// The active segment's file is too short.
    ActiveTooShort,
    /// The preallocated file for the next segment is too short.
    BlankTooShort,
    /// The next segment has no file yet.
    NoBlankFile,
}

/// Extra space for entries that the shard appends on its own, such as a leader's first entry or a trim command.
const SLACK_BYTES: u64 = 1 << 10;
