//! Room for entries that are about to come, made before they are taken: taking room may wait for the file system's
//! journal, and the thread that writes serves other logs as well.

use crate::allocate::{Allocation, Made, Progress, Work, next_length, whole_pages};
use crate::disk::Disk;
use crate::log::{Log, LogOptions};
use crate::roll::is_too_late;
use raftline_proto::entry::{EntryBody, EntryInfo, HEADER_BYTES};
use raftline_proto::time::Timestamp;
use std::sync::Arc;

/// Entries that are about to be appended to a log, as far as room for them goes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Demand {
    bytes: u64,
    /// The size of the largest entry.
    largest: u64,
    /// The first and the last of the batches' greatest timestamps.
    times: Option<(Timestamp, Timestamp)>,
    /// One of them may have to begin a segment.
    begins: bool,
}

impl Demand {
    /// A batch of so many bytes, with this greatest timestamp.
    #[must_use]
    pub fn batch(bytes: u32, time_max: Timestamp) -> Self {
        let bytes = HEADER_BYTES as u64 + u64::from(bytes);
        Self { bytes, largest: bytes, times: Some((time_max, time_max)), begins: false }
    }

    /// An entry as it is.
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
            begins: matches!(entry.body, EntryBody::Command(_)),
        }
    }

    /// How many bytes the entries take.
    #[must_use]
    pub const fn bytes(self) -> u64 {
        self.bytes
    }

    /// Whether there are none.
    #[must_use]
    pub const fn is_empty(self) -> bool {
        self.bytes == 0
    }

    /// Both.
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
            begins: self.begins || other.begins,
        }
    }

    /// How long the file of a segment has to be that holds `end` bytes, for what it takes of this. A single larger entry
    /// gets a segment of its own.
    fn needs(self, end: u64, is_empty: bool, segment_bytes: u64) -> u64 {
        let cap = if is_empty {
            segment_bytes.max(end + self.largest + SLACK_BYTES)
        } else {
            segment_bytes.max(end)
        };
        (end + self.bytes + SLACK_BYTES).min(cap)
    }
}

/// Whether there is room for a [`Demand`].
pub enum Room<D: Disk> {
    /// There is.
    Here,
    /// There is not yet, and it is being made.
    BeingMade,
    /// There is not: run this, on a thread that may wait.
    ToBeMade(Allocation<D>),
    /// It cannot be made now. The write finds out why.
    Unknown,
}

impl<D: Disk> Log<D> {
    /// Looks for room, and waits for nothing.
    pub fn room_for(&mut self, demand: Demand) -> Room<D> {
        if self.owed.is_some() {
            return Room::Unknown;
        }
        let Some(lacking) = self.lacking(demand) else { return Room::Here };
        if lacking != Lacking::AtTheEnd && self.making_blank {
            return Room::BeingMade;
        }
        self.begin_room(lacking, demand).map_or(Room::Unknown, |work| Room::ToBeMade(Allocation::new(work)))
    }

    /// Whether all of it can be written into room that is there.
    #[must_use]
    pub fn has_room(&self, demand: Demand) -> bool {
        self.needs_one_file_at_most(demand) && self.lacking(demand).is_none()
    }

    /// There is one ready at a time.
    fn needs_one_file_at_most(&self, demand: Demand) -> bool {
        let LogOptions { segment_bytes, segment_ms } = self.options;
        let is_spread =
            demand.times.is_some_and(|(first, last)| is_too_late(Some(first), Some(last), segment_ms));
        let fits_one = !is_spread && !demand.begins && self.next_entries_at() + demand.bytes <= segment_bytes;
        fits_one || !self.may_go_on_in_the_next(demand)
    }

    fn begin_room(&mut self, lacking: Lacking, demand: Demand) -> Option<Work<D>> {
        let segment_bytes = self.options.segment_bytes;
        let step = self.first_step();
        let in_next_file = whole_pages(demand.needs(self.next_entries_at(), true, segment_bytes).max(step));
        Some(match lacking {
            Lacking::AtTheEnd => {
                let active = self.segments.last()?;
                let (sequence, allocated) = (active.header.sequence, active.allocated);
                let needed = demand.needs(active.end, active.is_empty(), segment_bytes);
                let up_to = next_length(allocated, needed, segment_bytes);
                let file = self.files.get(sequence).ok()?;
                let idle = || Progress::new(sequence, allocated, allocated);
                let progress = Arc::clone(self.filling.get_or_insert_with(idle));
                Work::Reserve { file, progress, up_to }
            }
            Lacking::InTheNextFile => {
                let file = self.files.get(self.blank?.sequence).ok()?;
                let blank = self.blank.take()?;
                self.making_blank = true;
                Work::Widen { file, blank, bytes: in_next_file }
            }
            Lacking::AFile => self.begin_blank(in_next_file, Made::Reserved),
        })
    }

    /// What is lacking first.
    fn lacking(&self, demand: Demand) -> Option<Lacking> {
        let segment_bytes = self.options.segment_bytes;
        if let Some(active) = self.segments.last().filter(|_| !self.sealed) {
            let filled = self.filling.as_ref().map_or(0, |progress| progress.seen());
            if demand.needs(active.end, active.is_empty(), segment_bytes) > active.allocated.max(filled) {
                return Some(Lacking::AtTheEnd);
            }
        }
        match self.blank {
            _ if !self.may_go_on_in_the_next(demand) => None,
            None => Some(Lacking::AFile),
            Some(blank) if blank.bytes < demand.needs(self.next_entries_at(), true, segment_bytes) => {
                Some(Lacking::InTheNextFile)
            }
            Some(_) => None,
        }
    }

    /// Whether some of it may have to stand in another segment.
    fn may_go_on_in_the_next(&self, demand: Demand) -> bool {
        let Some(active) = self.segments.last().filter(|_| !self.sealed) else { return true };
        let is_late = demand.times.is_some_and(|(first, last)| {
            is_too_late(active.index.time_first().or(Some(first)), Some(last), self.options.segment_ms)
        });
        is_late || demand.begins || active.end + demand.bytes > self.options.segment_bytes
    }
}

/// What room there is none of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lacking {
    /// In the last segment.
    AtTheEnd,
    /// In the file that was made for the next one.
    InTheNextFile,
    /// There is no such file.
    AFile,
}

/// For what the shard appends of itself: a leader's first entry, where the log starts.
const SLACK_BYTES: u64 = 1 << 10;
