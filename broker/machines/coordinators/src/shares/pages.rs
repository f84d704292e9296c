//! Divides a queue's unfinished records into pages, so that a write costs only as much as what has changed.
//!
//! A page covers the offsets from its first record to the first record of the next page. Page ids are reused, which
//! bounds the number of keys and tombstones in the coordinator's compacted log.

use super::limits::{PAGE_RECORDS_MAX, PAGE_RECORDS_MIN};
use super::unfinished::{Slot, Status};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;
use raftline_collections::CollectOrdered;
use raftline_proto::shares::page::Run;
use raftline_proto::shares::{Cause, Message, Page, StoredPage};
use raftline_proto::time::Timestamp;

#[derive(Debug, Default)]
pub(super) struct Pages {
    /// The id and record count of each stored page, by its first offset.
    stored: BTreeMap<u64, (u32, usize)>,
    /// The unused ids below `ids`.
    free: BTreeSet<u32>,
    ids: u32,
    /// The first offsets of the changed pages. 0 stands for the offsets before the first page.
    changed: BTreeSet<u64>,
    /// The offsets of the page that was last added to `changed`. Most changes fall into it.
    last_changed: Range<u64>,
}

impl Pages {
    /// Restores the layout from each page's id, first offset and record count.
    pub fn of(layout: &[(u32, u64, usize)]) -> Self {
        let used: BTreeSet<u32> = layout.iter().map(|(id, ..)| *id).collect_set();
        let ids = used.last().map_or(0, |last| last + 1);
        Self {
            stored: layout
                .iter()
                .map(|(id, first, count)| (*first, (*id, *count)))
                .collect_map(),
            free: (0..ids).filter(|id| !used.contains(id)).collect_set(),
            ids,
            ..Self::default()
        }
    }

    /// Notes that the record at `offset` has changed.
    pub fn touch(&mut self, offset: u64) {
        if !self.last_changed.contains(&offset) {
            let from = self
                .stored
                .range(..=offset)
                .next_back()
                .map_or(0, |(first, _)| *first);
            self.changed.insert(from);
            self.last_changed = from..self.page_after(offset);
        }
    }

    pub fn has_changes(&self) -> bool {
        !self.changed.is_empty()
    }

    /// Encodes the changed pages. Splits those that have grown, and merges them with small neighbours.
    pub fn take_changes(&mut self, slots: &BTreeMap<u64, Slot>) -> Vec<StoredPage> {
        let mut contents = BTreeMap::new();
        self.last_changed = 0..0;
        while let Some(mut from) = self.changed.pop_first() {
            let mut up_to = self.page_after(from);
            let is_small = |(_, count): &(u32, usize)| *count < PAGE_RECORDS_MIN;
            if let Some((first, _)) = self
                .stored
                .range(..from)
                .next_back()
                .filter(|(_, page)| is_small(page))
            {
                from = *first;
            }

            if self.stored.get(&up_to).is_some_and(is_small) {
                self.changed.remove(&up_to);
                up_to = self.page_after(up_to);
            }

            for (_, (id, _)) in self.stored.extract_if(from..up_to, |_, _| true) {
                self.free.insert(id);
                contents.insert(id, Bytes::new());
            }

            let records: Vec<_> = slots
                .range(from..up_to)
                .map(|(offset, slot)| (*offset, *slot))
                .collect();

            for page in records.chunks(PAGE_RECORDS_MAX) {
                let id = self.free.pop_first().unwrap_or(self.ids);
                self.ids = self.ids.max(id + 1);
                self.stored.insert(page[0].0, (id, page.len()));
                contents.insert(id, encode(page));
            }
        }

        contents
            .into_iter()
            .map(|(id, content)| StoredPage { id, content })
            .collect()
    }

    /// Returns the first offset of the next page after `offset`, or the highest offset if there is none.
    fn page_after(&self, offset: u64) -> u64 {
        self.stored
            .range(offset + 1..)
            .next()
            .map_or(u64::MAX, |(first, _)| *first)
    }
}

/// Encodes records as runs. Locks are not stored, so an acquired record is available to the next leader.
fn encode(records: &[(u64, Slot)]) -> Bytes {
    let mut runs: Vec<Run> = Vec::new();
    let mut next = 0;
    for (
        offset,
        Slot {
            deliveries, status, ..
        },
    ) in records
    {
        let (due, cause) = match *status {
            Status::Available | Status::Acquired(_) => (None, None),
            Status::Delayed(due) => (Some(due.0), None),
            Status::Archiving { cause, .. } => (None, Some(cause.into())),
        };
        let run = Run {
            gap: offset - next,
            count: 1,
            deliveries: (*deliveries).into(),
            due,
            cause,
        };

        match runs.last_mut().filter(|last| {
            Run {
                gap: 0,
                count: 1,
                ..**last
            } == run
        }) {
            Some(last) => last.count += 1,
            None => runs.push(run),
        }

        next = offset + 1;
    }

    Page { runs }.encode_to_vec().into()
}

/// Decodes a page into its records. Returns `None` if it is malformed.
pub(super) fn decode(content: &[u8]) -> Option<Vec<(u64, Slot)>> {
    let mut records = Vec::new();
    let mut next = 0_u64;
    for Run {
        gap,
        count,
        deliveries,
        due,
        cause,
    } in Page::decode(content).ok()?.runs
    {
        let status = match (cause, due) {
            (Some(cause), _) => Status::Archiving {
                cause: Cause::try_from(cause).ok()?,
                write: 0,
            },
            (None, Some(due)) => Status::Delayed(Timestamp(due)),
            (None, None) => Status::Available,
        };

        let first = next.checked_add(gap)?;
        let slot = Slot {
            deliveries: deliveries.try_into().ok()?,
            // The page does not say how the last delivery ended.
            suspicion: (deliveries > 0).into(),
            status,
        };

        next = first
            .checked_add(count.into())
            .filter(|_| records.len() + count as usize <= PAGE_RECORDS_MAX)?;
        records.extend((first..next).map(|offset| (offset, slot)));
    }

    Some(records)
}
