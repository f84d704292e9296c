//! Entries on their way into the log: encoded, in order, not written yet.

use crate::index::batch_time_max;
use crate::roll::is_too_late;
use bytes::Bytes;
use raftline_proto::command::Command;
use raftline_proto::entry::{EntryHeader, EntryKind, HEADER_BYTES};
use raftline_proto::ids::{EntryId, Index, Offset};
use raftline_proto::snapshot::SnapshotPart;
use raftline_proto::time::Timestamp;
use std::collections::VecDeque;
use std::io::IoSlice;

/// The entries buffered since the last write.
#[derive(Default)]
pub(crate) struct WriteBuffer {
    entries: VecDeque<BufferedEntry>,
}

pub(crate) struct BufferedEntry {
    pub(crate) header: EntryHeader,
    pub(crate) time_max: Option<Timestamp>,
    place: EntryPlace,
    /// The header's encoding, where it does not stand in front of the payload already.
    encoded_header: Option<[u8; HEADER_BYTES]>,
    parts: [Bytes; 2],
}

/// Where in a segment an entry may stand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EntryPlace {
    /// Anywhere.
    Anywhere,
    /// Before the segment's records: all that are below it may go because of it.
    BeforeRecords,
    /// In a segment that holds nothing but a snapshot: what is below may go because of it, and it may be damaged without harm.
    Snapshot {
        /// Whether the segment begins with it.
        begins: bool,
    },
}

/// The first buffered entries, to be written in one call.
pub(crate) struct Run {
    pub(crate) count: usize,
    pub(crate) bytes: u64,
}

impl BufferedEntry {
    /// In two parts that stand back to back.
    pub(crate) fn payload(&self) -> [&[u8]; 2] {
        let [first, second] = &self.parts;
        let first = if self.encoded_header.is_some() { &first[..] } else { &first[HEADER_BYTES..] };
        [first, second]
    }

    /// A copy of the payload of a membership: the bytes may belong to a larger buffer.
    pub(crate) fn membership(&self) -> Option<Bytes> {
        (self.header.kind == EntryKind::Membership).then(|| self.payload().concat().into())
    }
}

impl EntryPlace {
    /// `payload` is the entry's, or the first part of it.
    fn of(header: &EntryHeader, payload: &[u8]) -> Self {
        match header.kind {
            EntryKind::Command if Command::stands_before_records(payload, header.base_offset) => {
                Self::BeforeRecords
            }
            EntryKind::Snapshot => {
                Self::Snapshot { begins: matches!(SnapshotPart::head(payload), Some((0, _))) }
            }
            _ => Self::Anywhere,
        }
    }

    /// Whether the entry may stand where offsets are at `offset`, in a segment whose first record has `base_offset`, and which has
    /// entries: those of a snapshot, or others.
    pub(crate) fn allows(self, base_offset: Offset, offset: Offset, in_snapshot: bool) -> bool {
        match self {
            Self::Anywhere => !in_snapshot,
            Self::BeforeRecords => !in_snapshot && offset == base_offset,
            Self::Snapshot { begins } => in_snapshot && !begins,
        }
    }
}

impl WriteBuffer {
    pub(crate) fn push(&mut self, header: EntryHeader, payload: [Bytes; 2]) {
        let encoded_header = Some(header.encode(&[&payload[0], &payload[1]]));
        let time_max = batch_time_max(header.kind, [&payload[0], &payload[1]]);
        let place = EntryPlace::of(&header, &payload[0]);
        self.entries.push_back(BufferedEntry { header, time_max, place, encoded_header, parts: payload });
    }

    /// `frame` is header and payload.
    pub(crate) fn push_encoded(&mut self, header: EntryHeader, frame: Bytes) {
        let time_max = batch_time_max(header.kind, [&frame[HEADER_BYTES..], &[]]);
        let place = EntryPlace::of(&header, &frame[HEADER_BYTES..]);
        let parts = [frame, Bytes::new()];
        self.entries.push_back(BufferedEntry { header, time_max, place, encoded_header: None, parts });
    }

    /// The last buffered entry, and the offset after it.
    pub(crate) fn end(&self) -> Option<(EntryId, Offset)> {
        self.entries.back().map(|entry| (entry.header.id, entry.header.next_offset()))
    }

    /// The size of the first buffered entry, its greatest timestamp, and where it may stand.
    pub(crate) fn first(&self) -> Option<(u64, Option<Timestamp>, EntryPlace)> {
        self.entries.front().map(|entry| (entry.header.entry_bytes(), entry.time_max, entry.place))
    }

    /// As many of the first entries as fit into `bytes_max`, are not too late in a segment whose first time is
    /// `time_first`, and may stand in one whose records begin at `base_offset`; at least one.
    pub(crate) fn run(
        &self,
        bytes_max: u64,
        time_first: Option<Timestamp>,
        segment_ms: i64,
        base_offset: Offset,
    ) -> Run {
        let mut run = Run { count: 0, bytes: 0 };
        let mut time_first = time_first;
        let in_snapshot = self.begins_in_snapshot();
        for entry in &self.entries {
            let bytes = run.bytes + entry.header.entry_bytes();
            let fits = bytes <= bytes_max
                && !is_too_late(time_first, entry.time_max, segment_ms)
                && entry.place.allows(base_offset, entry.header.base_offset, in_snapshot);
            if run.count > 0 && !fits {
                break;
            }
            time_first = time_first.or(entry.time_max);
            run = Run { count: run.count + 1, bytes };
        }
        run
    }

    /// Whether the first buffered entry is one of a snapshot.
    pub(crate) fn begins_in_snapshot(&self) -> bool {
        matches!(self.entries.front().map(|entry| entry.place), Some(EntryPlace::Snapshot { .. }))
    }

    /// The bytes of a run.
    pub(crate) fn slices(&self, run: &Run) -> Vec<IoSlice<'_>> {
        let mut slices = Vec::with_capacity(run.count * 3);
        for entry in self.entries.iter().take(run.count) {
            let head = entry.encoded_header.as_ref().map_or(&[][..], |head| &head[..]);
            for part in [head, &entry.parts[0], &entry.parts[1]] {
                if !part.is_empty() {
                    slices.push(IoSlice::new(part));
                }
            }
        }
        slices
    }

    pub(crate) fn take(&mut self, run: &Run) -> impl Iterator<Item = BufferedEntry> + '_ {
        self.entries.drain(..run.count)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Drops the entries from `from` on.
    pub(crate) fn truncate(&mut self, from: Index) {
        while self.entries.back().is_some_and(|entry| entry.header.id.index >= from) {
            self.entries.pop_back();
        }
    }

    /// Gives its memory back, too: most logs are idle.
    pub(crate) fn clear(&mut self) {
        self.entries = VecDeque::new();
    }
}
