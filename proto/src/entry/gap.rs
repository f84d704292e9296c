//! Gaps: the placeholders for entries that compaction removed (docs/decisions/0007).
//!
//! On disk, one frame of kind [`EntryKind::Gap`] represents a run of entries from one term. Its header has the first
//! entry's index and base offset, and the total number of offsets. The payload gives their distribution as pairs of
//! varints: a number of entries, and the offsets of each. A gap of one entry has no payload. Readers and other replicas
//! see each entry of a longer gap in that form.
//!
//! Each entry keeps its own offsets. If one entry took the offsets of the whole run, a replica that holds uncompacted
//! entries up to the middle of the run could not continue:
//! 1. A follower holds entries 1 to 15 uncompacted, with offsets 0 to 14. The leader has entries 10 to 20 in a gap.
//! 2. The leader sends entry 16 with base offset 9, but the follower's next offset is 15.

use super::{EntryError, EntryHeader, EntryKind};
use crate::cursor::{Reader, Writer};
use crate::ids::{EntryId, GroupId, Index, Offset};
use crate::limits::GAP_OFFSETS_MAX;
use crate::payload::PayloadError;
use alloc::vec::Vec;

/// A placeholder for consecutive entries from one term that compaction removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    group: GroupId,
    first: EntryId,
    base_offset: Offset,
    /// The total number of offsets. Invariant: fits the header's 32 bits.
    offsets: u32,
    /// The total number of entries.
    entry_count: u64,
    /// The removed entries in log order, with neighbours that occupy the same number of offsets combined. Invariant:
    /// not empty, and the last entry's index fits 64 bits.
    runs: Vec<Run>,
}

/// Consecutive entries that each occupy the same number of offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Run {
    /// The number of entries. Invariant: 1 to `i32::MAX`.
    entries: u32,
    /// The offsets per entry. Invariant: at most [`GAP_OFFSETS_MAX`].
    offsets: u32,
}

/// The maximum number of runs (consecutive entries with the same offset count) in one placeholder for compacted
/// entries. It bounds the placeholder's payload to 10 KiB. More runs need several placeholders.
pub const RUNS_MAX: usize = 1024;

impl Gap {
    /// Creates the placeholder that replaces one entry, of any kind, when compaction removes it.
    #[must_use]
    pub fn of(entry: &EntryHeader) -> Self {
        Self {
            group: entry.group,
            first: entry.id,
            base_offset: entry.base_offset,
            offsets: entry.record_count,
            entry_count: 1,
            runs: Vec::from([Run {
                entries: 1,
                offsets: entry.record_count,
            }]),
        }
    }

    /// Extends the gap by the next entry, if it has the same term and fits. Returns whether it was added.
    ///
    /// # Panics
    /// Panics if `entry` does not directly follow the gap.
    pub fn try_extend(&mut self, entry: &EntryHeader) -> bool {
        self.assert_precedes(entry.id.index, entry.base_offset);

        let run = Run {
            entries: 1,
            offsets: entry.record_count,
        };
        entry.id.term == self.first.term && self.extend(run) == 1
    }

    /// Moves the leading entries of `next` into this gap, as far as they have the same term and fit. Returns the rest of
    /// `next`, if any. The time depends on the number of runs, not on the number of entries.
    ///
    /// # Panics
    /// Panics if `next` does not directly follow the gap.
    #[must_use]
    pub fn merge(&mut self, mut next: Self) -> Option<Self> {
        self.assert_precedes(next.first.index, next.base_offset);
        if next.first.term != self.first.term {
            return Some(next);
        }

        for nth in 0..next.runs.len() {
            let run = &mut next.runs[nth];
            let moved = self.extend(*run);
            run.entries -= moved;
            next.entry_count -= u64::from(moved);
            next.offsets -= moved * run.offsets;

            if run.entries > 0 {
                next.runs.drain(..nth);
                next.first.index = self.up_to();
                next.base_offset = self.next_offset();
                return Some(next);
            }
        }

        None
    }

    /// Returns the id of the first entry.
    #[must_use]
    pub fn first(&self) -> EntryId {
        self.first
    }

    /// Returns the number of entries.
    #[must_use]
    pub fn entry_count(&self) -> u64 {
        self.entry_count
    }

    /// Returns the index after the last entry.
    #[must_use]
    pub fn up_to(&self) -> Index {
        self.first.index + self.entry_count()
    }

    /// Returns the offset after the gap's last offset.
    #[must_use]
    pub fn next_offset(&self) -> Offset {
        self.base_offset + u64::from(self.offsets)
    }

    /// Returns the gap's header and its encoded frame, as it is written to disk.
    #[must_use]
    pub fn frame(&self) -> (EntryHeader, Vec<u8>) {
        let mut writer = Writer::new();
        if self.entry_count() > 1 {
            for run in &self.runs {
                writer.varint(bounded(run.entries));
                writer.varint(bounded(run.offsets));
            }
        }

        let payload = writer.into_bytes();
        let header = EntryHeader {
            payload_bytes: u32::try_from(payload.len())
                .expect("the bound on runs bounds the payload"),
            ..self.header(self.first.index, self.base_offset, self.offsets)
        };
        let mut bytes = header.encode(&[&payload]).to_vec();
        bytes.extend_from_slice(&payload);
        (header, bytes)
    }

    /// Decodes a gap from its header and payload.
    ///
    /// # Errors
    /// [`EntryError::Payload`] if the payload does not match the header.
    ///
    /// # Panics
    /// Panics if the entry is of another kind.
    pub fn decode(header: &EntryHeader, payload: &[u8]) -> Result<Self, EntryError> {
        assert_eq!(header.kind, EntryKind::Gap, "entry {}", header.id);
        if payload.is_empty() {
            return Ok(Self::of(header));
        }

        let runs = decode_runs(header, payload).map_err(|reason| EntryError::Payload {
            kind: EntryKind::Gap,
            reason,
        })?;

        Ok(Self {
            group: header.group,
            first: header.id,
            base_offset: header.base_offset,
            offsets: header.record_count,
            entry_count: runs.iter().map(|run| u64::from(run.entries)).sum(),
            runs,
        })
    }

    /// Returns the headers of the individual entries from the index `from`, as readers see them.
    pub fn entries(&self, from: Index) -> impl Iterator<Item = EntryHeader> + '_ {
        let mut index = self.first.index;
        let mut offset = self.base_offset;
        self.runs.iter().flat_map(move |run| {
            let each = u64::from(run.offsets);
            let skipped = from.since(index).min(u64::from(run.entries));
            let first = index + skipped;
            let base = offset + skipped * each;
            index += u64::from(run.entries);
            offset += u64::from(run.entries) * each;
            let count = u64::from(run.entries) - skipped;
            (0..count).map(move |nth| self.header(first + nth, base + nth * each, run.offsets))
        })
    }

    fn assert_precedes(&self, index: Index, offset: Offset) {
        assert_eq!(index, self.up_to(), "the entry's index must follow the gap");
        assert_eq!(
            offset,
            self.next_offset(),
            "the entry's offset must follow the gap"
        );
    }

    /// Appends as many entries of `run` as fit, and returns their number.
    fn extend(&mut self, run: Run) -> u32 {
        let free_offsets = u32::MAX - self.offsets;
        let fitting = free_offsets.checked_div(run.offsets).unwrap_or(u32::MAX);
        let entries = run.entries.min(fitting);
        if entries == 0 {
            return 0;
        }

        if let Some(last) = self.runs.last_mut()
            && last.offsets == run.offsets
            && entries <= ENTRIES_MAX - last.entries
        {
            last.entries += entries;
        } else if self.runs.len() < RUNS_MAX {
            self.runs.push(Run { entries, ..run });
        } else {
            return 0;
        }

        self.offsets += entries * run.offsets;
        self.entry_count += u64::from(entries);
        entries
    }

    fn header(&self, index: Index, base_offset: Offset, record_count: u32) -> EntryHeader {
        EntryHeader {
            group: self.group,
            id: EntryId::new(self.first.term, index),
            kind: EntryKind::Gap,
            base_offset,
            record_count,
            payload_bytes: 0,
        }
    }
}

fn decode_runs(header: &EntryHeader, payload: &[u8]) -> Result<Vec<Run>, PayloadError> {
    let mut reader = Reader::new(payload);
    let mut runs = Vec::new();
    let mut entries = 0_u64;
    let mut offsets = 0_u64;

    while !reader.is_empty() {
        let run = Run {
            entries: bound("entries in one range", reader.varint()?, ENTRIES_MAX)?,
            offsets: bound("records in one entry", reader.varint()?, GAP_OFFSETS_MAX)?,
        };

        if runs.len() == RUNS_MAX {
            return Err(PayloadError::Limit {
                what: "ranges",
                found: RUNS_MAX as u64 + 1,
                max: RUNS_MAX as u64,
            });
        }

        entries += u64::from(run.entries);
        offsets = offsets.saturating_add(u64::from(run.entries) * u64::from(run.offsets));
        runs.push(run);
    }

    let fits = entries > 0 && header.id.index.checked_add(entries).is_some();
    let expected = u64::from(header.record_count);
    if fits && offsets == expected {
        Ok(runs)
    } else {
        Err(PayloadError::Gap {
            expected,
            found: offsets,
        })
    }
}

fn bound(what: &'static str, found: i32, max: u32) -> Result<u32, PayloadError> {
    let over = || PayloadError::Limit {
        what,
        found: u64::from(found.unsigned_abs()),
        max: u64::from(max),
    };
    u32::try_from(found)
        .ok()
        .filter(|found| *found <= max)
        .ok_or_else(over)
}

fn bounded(count: u32) -> i32 {
    i32::try_from(count).expect("runs are bounded by 31 bits")
}

const ENTRIES_MAX: u32 = i32::MAX.cast_unsigned();

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::Term;
    use crate::limits::BATCH_RECORDS_MAX;

    fn dropped(index: u64, base_offset: u64, record_count: u32) -> EntryHeader {
        EntryHeader {
            group: GroupId(3),
            id: EntryId::new(Term(2), Index(index)),
            kind: EntryKind::Data,
            base_offset: Offset(base_offset),
            record_count,
            payload_bytes: 100,
        }
    }

    /// Returns the removed entries as readers see them in a gap.
    fn seen(entries: &[EntryHeader]) -> Vec<EntryHeader> {
        let gap = |entry: &EntryHeader| EntryHeader {
            kind: EntryKind::Gap,
            payload_bytes: 0,
            ..*entry
        };
        entries.iter().map(gap).collect()
    }

    #[test]
    fn a_gap_round_trips_with_each_entrys_offsets() {
        let mut entries = Vec::new();
        let mut offset = 70;
        for (nth, count) in [0, 3, 3, 3, 1, BATCH_RECORDS_MAX, 0, 0]
            .into_iter()
            .enumerate()
        {
            entries.push(dropped(5 + nth as u64, offset, count));
            offset += u64::from(count);
        }

        for some in 1..=entries.len() {
            let mut gap = Gap::of(&entries[0]);
            assert!(entries[1..some].iter().all(|entry| gap.try_extend(entry)));

            let (header, bytes) = gap.frame();
            assert_eq!(EntryHeader::verify(&bytes), Ok(header));
            assert_eq!(
                (header.id, header.next_offset()),
                (entries[0].id, gap.next_offset())
            );
            assert_eq!(header.payload_bytes == 0, some == 1);

            let back = Gap::decode(&header, &bytes[super::super::HEADER_BYTES..]).unwrap();
            assert_eq!(back, gap);

            for from in 0..=some {
                let read: Vec<_> = back.entries(Index(5 + from as u64)).collect();
                assert_eq!(
                    read,
                    seen(&entries[from..some]),
                    "{some} entries from {from}"
                );
            }
        }
    }

    #[test]
    fn a_gap_is_limited_to_one_term_and_a_maximum_of_runs() {
        let mut gap = Gap::of(&dropped(1, 0, 1));
        let other = EntryHeader {
            id: EntryId::new(Term(3), Index(2)),
            ..dropped(2, 1, 1)
        };
        assert!(!gap.try_extend(&other));

        let mut index = 2;
        let mut offset = 1;
        let mut push = |gap: &mut Gap, count| {
            let took = gap.try_extend(&dropped(index, offset, count));
            if took {
                index += 1;
                offset += u64::from(count);
            }
            took
        };

        for nth in 1..RUNS_MAX {
            assert!(push(&mut gap, 1 + u32::try_from(nth % 2).unwrap()));
        }
        assert!(!push(&mut gap, 1));
        assert!(push(&mut gap, 2), "the last run can still be extended");

        let (header, bytes) = gap.frame();
        assert_eq!(
            Gap::decode(&header, &bytes[super::super::HEADER_BYTES..]),
            Ok(gap)
        );

        let mut wide = Gap::of(&dropped(1, 0, BATCH_RECORDS_MAX));
        let took = (1..5000).take_while(|nth| {
            let base = nth * u64::from(BATCH_RECORDS_MAX);
            wide.try_extend(&dropped(1 + nth, base, BATCH_RECORDS_MAX))
        });
        assert_eq!(took.count(), 4094, "offsets fit 32 bits");
    }

    /// Returns the gaps that result from adding `entries` one by one.
    fn gaps_of(entries: &[EntryHeader]) -> Vec<Gap> {
        let mut gaps: Vec<Gap> = Vec::new();
        for entry in entries {
            if !gaps.last_mut().is_some_and(|gap| gap.try_extend(entry)) {
                gaps.push(Gap::of(entry));
            }
        }
        gaps
    }

    #[test]
    fn merging_gaps_equals_adding_their_entries() {
        // The three parts end gaps by the number of runs, by the number of offsets, and by the term.
        let mut entries = Vec::new();
        let mut offset = 0;
        for index in 1..14_000_u32 {
            let count = match index {
                ..4000 => index / 3 % 3,
                4000..13_000 => BATCH_RECORDS_MAX,
                13_000.. => 1,
            };
            let mut entry = dropped(index.into(), offset, count);
            entry.id.term = Term(2 + u64::from(index > 13_500));
            entries.push(entry);
            offset += u64::from(count);
        }

        for part_entries in [1, 7, 1000, 5000] {
            let mut merged: Vec<Gap> = Vec::new();
            for gap in entries.chunks(part_entries).flat_map(gaps_of) {
                let rest = match merged.last_mut() {
                    Some(last) => last.merge(gap),
                    None => Some(gap),
                };
                merged.extend(rest);
            }

            assert!(merged == gaps_of(&entries), "parts of {part_entries}");
        }
    }

    #[test]
    fn payloads_that_do_not_match_the_header_are_rejected() {
        let header = |record_count| EntryHeader {
            kind: EntryKind::Gap,
            ..dropped(1, 0, record_count)
        };

        let runs = |pairs: &[(i32, i32)]| {
            let mut writer = Writer::new();
            for (entries, offsets) in pairs {
                writer.varint(*entries);
                writer.varint(*offsets);
            }
            writer.into_bytes()
        };

        let refused =
            |record_count, payload: &[u8]| match Gap::decode(&header(record_count), payload) {
                Err(EntryError::Payload {
                    kind: EntryKind::Gap,
                    reason,
                }) => reason,
                other => panic!("{other:?}"),
            };
        assert_eq!(
            refused(7, &runs(&[(2, 3)])),
            PayloadError::Gap {
                expected: 7,
                found: 6
            }
        );
        assert_eq!(
            refused(0, &runs(&[(0, 3)])),
            PayloadError::Gap {
                expected: 0,
                found: 0
            }
        );
        assert!(matches!(
            refused(7, &runs(&[(-1, 3)])),
            PayloadError::Limit { .. }
        ));
        assert!(matches!(
            refused(7, &runs(&[(1, i32::MAX)])),
            PayloadError::Gap { .. }
        ));
        assert!(matches!(
            refused(7, &runs(&[(1, i32::MIN)])),
            PayloadError::Limit { .. }
        ));
        assert!(matches!(
            refused(7, &runs(&[(7, 1)])[..1]),
            PayloadError::Malformed(_)
        ));
        assert!(matches!(
            refused(2000, &runs(&[(1, 1); RUNS_MAX + 1])),
            PayloadError::Limit { .. }
        ));

        let far = EntryHeader {
            id: EntryId::new(Term(1), Index(u64::MAX)),
            ..header(1)
        };
        assert!(Gap::decode(&far, &runs(&[(1, 1)])).is_err());
    }
}
