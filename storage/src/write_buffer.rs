//! Buffers appended entries, in order, until the log writes them.

use crate::index::batch_time_max;
use crate::roll::exceeds_segment_ms;
use crate::tail::Chunk;
use bytes::{Bytes, BytesMut};
use raftline_proto::batch::STAMP_BYTES;
use raftline_proto::command::Command;
use raftline_proto::entry::{EntryHeader, EntryKind, HEADER_BYTES};
use raftline_proto::ids::{EntryId, Index, Offset};
use raftline_proto::record_time::age_origin;
use raftline_proto::snapshot::SnapshotPart;
use raftline_proto::time::Timestamp;
use std::io::IoSlice;

/// The entries buffered since the last write.
#[derive(Default)]
pub(crate) struct WriteBuffer {
    entries: Vec<BufferedEntry>,
    /// The number of leading entries that are written. Invariant: zero, except during a write of the log.
    written: usize,
}

pub(crate) struct BufferedEntry {
    pub(crate) header: EntryHeader,
    pub(crate) time_max: Option<Timestamp>,
    place: EntryPlace,
    /// The start of the entry's encoding: nothing, the header, or the header and a batch's stamp.
    head: [u8; HEAD_BYTES_MAX],
    head_bytes: usize,
    /// The rest of the entry's encoding.
    body: Bytes,
}

/// A constraint on an entry's position within a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EntryPlace {
    /// The entry may go into any segment, except one that is reserved for a snapshot.
    Anywhere,
    /// The entry must precede all records of its segment. It is a command that may allow all earlier records to be
    /// deleted, and only whole segments can be deleted.
    BeforeRecords,
    /// The entry is part of a snapshot, and must be in a segment that holds nothing else. That allows deleting all
    /// segments before the snapshot, and replacing the snapshot if it becomes corrupt.
    Snapshot {
        /// Whether this is the snapshot's first part, which starts a new segment.
        begins: bool,
    },
}

/// A prefix of the buffered entries that is written in one call.
pub(crate) struct Run {
    pub(crate) count: usize,
    pub(crate) bytes: u64,
}

impl BufferedEntry {
    /// Returns the time from which the age of a batch that arrives `now` is counted.
    fn age_origin(&self, now: Timestamp) -> Option<Timestamp> {
        Some(age_origin(self.time_max?, now))
    }

    /// Returns the payload as two consecutive parts.
    pub(crate) fn payload(&self) -> [&[u8]; 2] {
        match self.head_bytes {
            0 => [&self.body[HEADER_BYTES..], &[]],
            HEADER_BYTES => [&self.body, &[]],
            end => [&self.head[HEADER_BYTES..end], &self.body],
        }
    }

    /// Returns the entry's encoding in two consecutive parts, of which one may be empty.
    fn encoded(&self) -> [&[u8]; 2] {
        [&self.head[..self.head_bytes], &self.body]
    }

    /// Returns a copy of a membership entry's payload, so that it does not keep a larger buffer alive.
    pub(crate) fn membership(&self) -> Option<Bytes> {
        (self.header.kind == EntryKind::Membership).then(|| self.payload().concat().into())
    }
}

impl EntryPlace {
    /// Returns the constraint on where in a segment this entry may be written. `payload` need only be the start of the
    /// entry's payload.
    fn of(header: &EntryHeader, payload: &[u8]) -> Self {
        match header.kind {
            EntryKind::Command if Command::stands_before_records(payload, header.base_offset) => {
                Self::BeforeRecords
            }
            EntryKind::Snapshot => Self::Snapshot {
                begins: matches!(SnapshotPart::head(payload), Some((0, _))),
            },
            _ => Self::Anywhere,
        }
    }

    /// Returns whether the entry may be appended at record offset `offset` to a non-empty segment that starts at
    /// `base_offset`. `in_snapshot` says whether that segment holds a snapshot.
    pub(crate) fn allows(self, base_offset: Offset, offset: Offset, in_snapshot: bool) -> bool {
        match self {
            Self::Anywhere => !in_snapshot,
            Self::BeforeRecords => !in_snapshot && offset == base_offset,
            Self::Snapshot { begins } => in_snapshot && !begins,
        }
    }
}

impl WriteBuffer {
    /// Buffers an entry whose payload is `body`, preceded by `stamp` if it is a batch that the leader has stamped.
    pub(crate) fn push(
        &mut self,
        header: EntryHeader,
        stamp: Option<[u8; STAMP_BYTES]>,
        body: Bytes,
    ) {
        let payload = [stamp.as_ref().map_or(&[][..], |stamp| stamp), &body];
        let mut head = [0; HEAD_BYTES_MAX];
        head[..HEADER_BYTES].copy_from_slice(&header.encode(&payload));
        head[HEADER_BYTES..].copy_from_slice(&stamp.unwrap_or_default());

        self.entries.push(BufferedEntry {
            header,
            time_max: batch_time_max(header.kind, payload),
            place: EntryPlace::of(&header, &body),
            head,
            head_bytes: HEADER_BYTES + payload[0].len(),
            body,
        });
    }

    /// Buffers an entry that is already encoded. `frame` holds its header and payload.
    pub(crate) fn push_encoded(&mut self, header: EntryHeader, frame: Bytes) {
        let time_max = batch_time_max(header.kind, [&frame[HEADER_BYTES..], &[]]);
        let place = EntryPlace::of(&header, &frame[HEADER_BYTES..]);
        self.entries.push(BufferedEntry {
            header,
            time_max,
            place,
            head: [0; HEAD_BYTES_MAX],
            head_bytes: 0,
            body: frame,
        });
    }

    /// Returns the last buffered entry and the offset after it.
    pub(crate) fn end(&self) -> Option<(EntryId, Offset)> {
        self.entries
            .last()
            .map(|entry| (entry.header.id, entry.header.next_offset()))
    }

    /// Returns the first buffered entry's size, age origin and placement constraint.
    pub(crate) fn first(&self, now: Timestamp) -> Option<(u64, Option<Timestamp>, EntryPlace)> {
        self.entries.get(self.written).map(|entry| {
            (
                entry.header.entry_bytes(),
                entry.age_origin(now),
                entry.place,
            )
        })
    }

    /// Returns the longest prefix of the buffered entries that can be written to one segment, and at least one entry.
    /// The prefix fits in `bytes_max`, its timestamps are within `segment_ms` of `time_first`, and its entries may be
    /// placed in a segment that starts at `base_offset`.
    pub(crate) fn run(
        &self,
        bytes_max: u64,
        time_first: Option<Timestamp>,
        segment_ms: i64,
        base_offset: Offset,
        now: Timestamp,
    ) -> Run {
        let mut run = Run { count: 0, bytes: 0 };
        let mut time_first = time_first;
        let in_snapshot = self.begins_in_snapshot();
        for entry in &self.entries[self.written..] {
            let bytes = run.bytes + entry.header.entry_bytes();
            let fits = bytes <= bytes_max
                && !exceeds_segment_ms(time_first, entry.age_origin(now), segment_ms)
                && entry
                    .place
                    .allows(base_offset, entry.header.base_offset, in_snapshot);
            if run.count > 0 && !fits {
                break;
            }

            time_first = time_first.or(entry.age_origin(now));
            run = Run {
                count: run.count + 1,
                bytes,
            };
        }

        run
    }

    /// Returns whether the first buffered entry is part of a snapshot.
    pub(crate) fn begins_in_snapshot(&self) -> bool {
        matches!(
            self.entries.get(self.written).map(|entry| entry.place),
            Some(EntryPlace::Snapshot { .. })
        )
    }

    /// Returns the bytes of the first buffered entries, as selected in `run`, for a vectored write.
    pub(crate) fn slices(&self, run: &Run) -> Vec<IoSlice<'_>> {
        self.entries(run)
            .flat_map(BufferedEntry::encoded)
            .filter(|part| !part.is_empty())
            .map(IoSlice::new)
            .collect()
    }

    /// Appends the encoded entries of `run` to `buffer`.
    pub(crate) fn copy_into(&self, run: &Run, buffer: &mut BytesMut) {
        for entry in self.entries(run) {
            let [head, body] = entry.encoded();
            if !head.is_empty() {
                buffer.extend_from_slice(head);
            }
            buffer.extend_from_slice(body);
        }
    }

    /// Returns each entry of `run` with its file offset, given that the run starts at `at`. Entries from another replica
    /// are not copied.
    pub(crate) fn chunks(&self, run: &Run, mut at: u64) -> impl Iterator<Item = Chunk> {
        self.entries(run).map(move |entry| {
            let bytes = match entry.head_bytes {
                0 => entry.body.clone(),
                _ => entry.encoded().concat().into(),
            };
            let chunk = Chunk { at, bytes };
            at = chunk.end();
            chunk
        })
    }

    pub(crate) fn entries(&self, run: &Run) -> impl Iterator<Item = &BufferedEntry> + use<'_> {
        self.entries[self.written..][..run.count].iter()
    }

    /// Moves past the entries of `run`. [`WriteBuffer::clear`] frees them.
    pub(crate) fn advance(&mut self, run: &Run) {
        self.written += run.count;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Removes the buffered entries from `from` onwards.
    pub(crate) fn truncate(&mut self, from: Index) {
        while self
            .entries
            .last()
            .is_some_and(|entry| entry.header.id.index >= from)
        {
            self.entries.pop();
        }
    }

    /// Removes all entries. Keeps the memory for a few, so that a busy log does not allocate for each append.
    pub(crate) fn clear(&mut self) {
        self.written = 0;
        self.entries.clear();
        self.entries.shrink_to(ENTRIES_KEPT);
    }

    /// Frees the unused memory of an idle log.
    pub(crate) fn shrink(&mut self) {
        self.entries.shrink_to_fit();
    }
}

/// The number of entries for which an empty buffer keeps memory.
const ENTRIES_KEPT: usize = 4;

const HEAD_BYTES_MAX: usize = HEADER_BYTES + STAMP_BYTES;
