//! Assembles a partition's log from the intact entries of several corrupt copies, for a restore.
//!
//! Every entry keeps its index and offsets. An entry that no copy has becomes a gap, as after compaction.

mod history;
mod transactions;

use raftline_collections::CollectOrdered;
use raftline_proto::batch::compact::emptied;
use raftline_proto::batch::marker::MARKER_BYTES;
use raftline_proto::batch::{Attributes, BatchHeader};
use raftline_proto::entry::{EntryBody, EntryHeader, EntryInfo, EntryKind, HEADER_BYTES};
use raftline_proto::ids::{EntryId, GroupId, Index, NodeId, Offset, Position, Term};
use raftline_proto::limits::{BATCH_RECORDS_MAX, GAP_OFFSETS_MAX};
use raftline_proto::time::Timestamp;
use raftline_storage::salvage::{Fragment, LogBuilder, Remains};
use raftline_storage::{Disk, GroupState};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::Path;
use transactions::OpenBatches;

/// The plan of a salvaged log. It holds the places of the entries, and reads them again to write the log.
pub struct Salvage {
    /// The broker whose copy reaches furthest.
    pub node: NodeId,
    /// The entry before the first entry, and the first offset.
    pub start: (EntryId, Offset),
    /// The last entry, and the offset after it.
    pub end: (EntryId, Offset),
    /// Whether entries after `end` may be lost.
    pub is_truncated: bool,
    /// The brokers whose copy has lost its end and reaches less far. It may once have been the most complete.
    pub truncated_copies: Vec<NodeId>,
    /// The offsets that no copy has, ascending. Compaction or retention may have removed some of them earlier.
    pub lost: Vec<Range<Offset>>,
    /// The intact batches that are left out, because the marker that may have aborted their transaction is lost.
    undecided: BTreeMap<Index, Range<Offset>>,
    group: GroupId,
    pieces: Vec<Piece>,
    read: Box<PieceReader>,
}

/// One broker's copy of the log.
pub struct LogCopy<D> {
    pub node: NodeId,
    pub disk: D,
    pub remains: Remains,
    /// The replica's stored Raft state, if it is readable.
    pub state: Option<GroupState>,
}

/// Entries that the salvaged log takes from one copy.
struct Piece {
    node: NodeId,
    /// The entries' fragment, with `indexes` narrowed to them.
    fragment: Fragment,
    /// Whether a further compacted copy has removed tombstones or markers that may refer to these entries.
    is_outdated: bool,
}

type EntryVisitor<'a> = dyn FnMut(&EntryHeader, &[u8]) -> io::Result<()> + 'a;
type PieceReader = dyn Fn(&Piece, &mut EntryVisitor<'_>) -> io::Result<()> + Send + Sync;

/// One step through the salvaged log.
enum Step<'a> {
    Entry(&'a EntryInfo, &'a [u8]),
    Hole(Hole),
    /// A transaction marker may be missing after this point.
    PossibleMarker,
}

/// Consecutive entries that no copy has.
struct Hole {
    term: Term,
    indexes: Range<Index>,
    offsets: Range<Offset>,
}

impl Salvage {
    /// Plans the most complete log that the copies allow. Returns `None` if they hold no trace of an entry.
    ///
    /// # Errors
    /// Fails if a copy changes or becomes unreadable meanwhile.
    pub fn plan<D: Disk>(group: GroupId, mut copies: Vec<LogCopy<D>>) -> io::Result<Option<Self>> {
        history::keep_newest(&mut copies);
        let (Some(newest), Some(start)) = (copies.first(), history::start(&copies)) else {
            return Ok(None);
        };

        let end = newest.remains.end;
        let (furthest, shorter): (Vec<_>, Vec<_>) = copies
            .iter()
            .filter(|copy| copy.remains.is_truncated(copy.state.map(|it| it.floor)))
            .partition(|copy| copy.remains.end == end);
        let disks: Vec<(NodeId, D)> = copies.iter().map(|it| (it.node, it.disk.clone())).collect();

        let mut salvage = Self {
            node: newest.node,
            start,
            end,
            is_truncated: !furthest.is_empty(),
            truncated_copies: shorter.iter().map(|copy| copy.node).collect(),
            lost: Vec::new(),
            undecided: BTreeMap::new(),
            group,
            pieces: history::pieces(&copies, start.0.index.next()),
            read: Box::new(move |piece, visit| {
                let source = disks.iter().find(|(node, _)| *node == piece.node);
                let (_, disk) = source.expect("each piece is part of a copy");
                piece.fragment.read(disk, visit)
            }),
        };

        let is_start_known = copies.iter().any(|it| it.remains.start == Some(start));
        let mut lost = Vec::from_iter((!is_start_known).then_some(Offset::ZERO..start.1));
        let mut open = OpenBatches::default();
        let mut undecided = BTreeMap::new();

        let reached = salvage.walk(|step| {
            match step {
                Step::Entry(entry, _) => open.note(entry),
                Step::Hole(hole) => lost.push(hole.offsets),
                Step::PossibleMarker => undecided.extend(open.take()),
            }
            Ok(())
        })?;

        salvage.is_truncated |= reached != end;
        salvage.end = reached;
        salvage.lost = joined(lost);
        salvage.undecided = undecided;
        Ok((reached != start).then_some(salvage))
    }

    /// Returns the brokers whose copies are used.
    #[must_use]
    pub fn sources(&self) -> BTreeSet<NodeId> {
        self.pieces
            .iter()
            .map(|piece| piece.node)
            .chain([self.node])
            .collect_set()
    }

    /// Returns the offsets of the intact records that are left out, because their transaction may have been aborted.
    #[must_use]
    pub fn undecided(&self) -> Vec<Range<Offset>> {
        joined(self.undecided.values().cloned())
    }

    /// Returns whether a less compacted copy supplies records whose tombstones may be gone.
    #[must_use]
    pub fn may_revive_keys(&self) -> bool {
        self.pieces.iter().any(|piece| piece.is_outdated)
    }

    /// Writes the log into the empty directory `dir`, without an fsync. Returns the position of its end.
    ///
    /// # Errors
    /// Fails on an I/O error, in `dir` or in a copy.
    pub fn write(&self, disk: &impl Disk, dir: &Path) -> io::Result<Position> {
        let mut log = LogBuilder::new(disk, dir, self.group, self.start);
        self.for_each_entry(|header, payload| log.append(header, payload))?;
        log.finish()
    }

    /// Calls `visit` with the header and payload of each entry of the salvaged log, including the gaps.
    ///
    /// # Errors
    /// Fails if `visit` fails, or if a copy has changed or become unreadable.
    pub fn for_each_entry(
        &self,
        mut visit: impl FnMut(&EntryHeader, &[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut timestamp = Timestamp(0);

        let reached = self.walk(|step| match step {
            Step::Entry(EntryInfo { header, body }, payload) => {
                if let EntryBody::Data(batch) = body {
                    timestamp = batch.max_timestamp;
                }

                if header.kind == EntryKind::Gap || self.undecided.contains_key(&header.id.index) {
                    self.visit_placeholder(*header, timestamp, &mut visit)
                } else {
                    visit(header, payload)
                }
            }
            Step::Hole(hole) => hole
                .entries(self.group)
                .try_for_each(|header| self.visit_placeholder(header, timestamp, &mut visit)),
            Step::PossibleMarker => Ok(()),
        });
        reached.map(drop)
    }

    /// Replaces an entry with a gap. The log's last offsets get an empty batch instead, so that consumers reach the end.
    fn visit_placeholder(
        &self,
        mut header: EntryHeader,
        timestamp: Timestamp,
        visit: &mut EntryVisitor<'_>,
    ) -> io::Result<()> {
        // A link's gap can have more offsets than a batch.
        let fits_batch = (1..=BATCH_RECORDS_MAX).contains(&header.record_count);
        if !fits_batch || header.next_offset() < self.end.1 {
            header.kind = EntryKind::Gap;
            header.payload_bytes = 0;
            return visit(&header, &[]);
        }

        let batch = emptied(&BatchHeader {
            base_offset: header.base_offset,
            batch_bytes: 0,
            leader_epoch: i32::try_from(header.id.term.0).map_err(io::Error::other)?,
            crc: 0,
            attributes: Attributes::default(),
            offset_count: header.record_count,
            record_count: 0,
            base_timestamp: timestamp,
            max_timestamp: timestamp,
            producer: None,
        });

        header.kind = EntryKind::Data;
        header.payload_bytes = u32::try_from(batch.len()).map_err(io::Error::other)?;
        visit(&header, &batch)
    }

    /// Reads the pieces in order, and skips any entry that a broker would reject. Returns the log's end.
    fn walk(
        &self,
        mut visit: impl FnMut(Step<'_>) -> io::Result<()>,
    ) -> io::Result<(EntryId, Offset)> {
        let mut reached = self.start;
        let mut previous: Option<&Piece> = None;

        for piece in &self.pieces {
            if !piece.is_outdated && previous.is_some_and(|it| it.is_outdated) {
                visit(Step::PossibleMarker)?;
            }

            let mut lost_bytes = previous.and_then(|it| it.distance_to(piece));
            (self.read)(piece, &mut |header, payload| {
                let lost_bytes = lost_bytes.take();
                if let Ok(entry) = EntryInfo::decode(*header, payload)
                    && let Some(hole) = Hole::between(reached, header.id, header.base_offset)
                {
                    hole.report(lost_bytes, &mut visit)?;
                    visit(Step::Entry(&entry, payload))?;
                    reached = (header.id, header.next_offset());
                }
                Ok(())
            })?;

            previous = Some(piece);
        }

        let (last, end_offset) = self.end;
        let Some(hole) = Hole::between(
            reached,
            EntryId::new(last.term, last.index.next()),
            end_offset,
        ) else {
            return Ok(reached);
        };
        hole.report(None, &mut visit)?;
        Ok(self.end)
    }
}

impl Piece {
    /// Returns the number of bytes between two pieces of one file.
    fn distance_to(&self, next: &Self) -> Option<u64> {
        let is_same_file = self.node == next.node && self.fragment.file == next.fragment.file;
        let distance = next
            .fragment
            .bytes
            .start
            .checked_sub(self.fragment.bytes.end);
        distance.filter(|_| is_same_file)
    }
}

impl Hole {
    /// Returns the entries, possibly none, between `last` and `next`. Returns `None` if no log can hold both.
    fn between((last, from): (EntryId, Offset), next: EntryId, up_to: Offset) -> Option<Self> {
        let entries = next.index.0.checked_sub(last.index.next().0)?;
        let offsets = up_to.0.checked_sub(from.0)?;
        let is_possible =
            last.term <= next.term && offsets <= entries.saturating_mul(GAP_OFFSETS_MAX.into());

        is_possible.then_some(Self {
            term: next.term,
            indexes: last.index.next()..next.index,
            offsets: from..up_to,
        })
    }

    /// Visits the hole, unless it is empty. `bytes` is the size of its entries, if that is known.
    fn report(
        self,
        bytes: Option<u64>,
        visit: &mut impl FnMut(Step<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        let offsets = self.offsets.end.0 - self.offsets.start.0;
        let may_hold_marker = match self.indexes.end.0 - self.indexes.start.0 {
            0 => return Ok(()),
            1 => {
                offsets == 1
                    && bytes.is_none_or(|bytes| bytes == (HEADER_BYTES + MARKER_BYTES) as u64)
            }
            _ => offsets > 0,
        };

        if may_hold_marker {
            visit(Step::PossibleMarker)?;
        }
        visit(Step::Hole(self))
    }

    /// Returns one gap per index. The first ones take the offsets, whose real distribution is unknown.
    fn entries(self, group: GroupId) -> impl Iterator<Item = EntryHeader> {
        let mut base_offset = self.offsets.start;

        // Only a linked partition can need large gaps, which older releases cannot read.
        let count = self.indexes.end.0 - self.indexes.start.0;
        let is_wide =
            self.offsets.end.0 - base_offset.0 > count.saturating_mul(BATCH_RECORDS_MAX.into());
        let offsets_max = if is_wide {
            GAP_OFFSETS_MAX
        } else {
            BATCH_RECORDS_MAX
        };

        (self.indexes.start.0..self.indexes.end.0).map(move |index| {
            let remaining = u32::try_from(self.offsets.end.0 - base_offset.0).unwrap_or(u32::MAX);
            let header = EntryHeader {
                group,
                id: EntryId::new(self.term, Index(index)),
                kind: EntryKind::Gap,
                base_offset,
                record_count: remaining.min(offsets_max),
                payload_bytes: 0,
            };

            base_offset = header.next_offset();
            header
        })
    }
}

/// Joins adjacent ranges, and drops empty ones.
fn joined(ascending: impl IntoIterator<Item = Range<Offset>>) -> Vec<Range<Offset>> {
    let mut ranges: Vec<Range<Offset>> = Vec::new();
    for range in ascending.into_iter().filter(|range| !range.is_empty()) {
        match ranges.last_mut() {
            Some(last) if last.end == range.start => last.end = range.end,
            Some(_) | None => ranges.push(range),
        }
    }
    ranges
}
