//! The two ends of a split's copy: the source exports pages, and the target imports them.
//!
//! A page has the *current* values of the cells that changed after its cursor, and of the next cells of a scan. After
//! importing it, the target has the right value of every scanned cell that has not changed since the new cursor. That
//! holds whoever built the page and whenever it arrives, so requests may be repeated and delayed.

use super::cell::{Cell, CollectionId, first_position};
use super::limits::{COPY_BACKLOG_BYTES_MAX, COPY_IDLE};
use super::record::{Cause, CellChange};
use super::{Region, slots_message};
use crate::tables::TableError;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;
use raftline_proto::redis::progress::Phase;
use raftline_proto::redis::{Cursor, Export, Page, Progress, page};
use raftline_proto::time::Now;

/// The `collection` of a cursor whose scan has ended.
pub const SCAN_ENDED: u64 = u64::MAX;

impl Region {
    /// Builds the page after a cursor. Once the copy has caught up, the source stops serving the slots (the *fence*).
    /// The next page that catches up is then the last.
    pub(super) fn export(&mut self, now: Now, request: &Export) -> Result<Page, TableError> {
        let owned = self.db.store.owned();
        let summary = &self.db.store.summary;
        let slots = self
            .changes
            .slots()
            .filter(|slots| Some(slots_message(slots)) == request.slots)
            .cloned();
        let slots = slots
            .filter(|it| owned.end == it.end || owned.end == it.start)
            .ok_or(TableError::Unavailable)?;
        let epoch = summary.epoch;
        let collections = summary.collections;
        let mut page = Page {
            slots: request.slots,
            after: request.after,
            epoch,
            collections,
            ..Page::default()
        };

        let start = Cursor {
            sequence: self.changes.sequence(),
            collection: 0,
            position: first_position(slots.start),
        };
        let mut cursor = request.after.unwrap_or(start);
        if !self.changes.covers(cursor.sequence) {
            return Ok(page);
        }

        if self.add_changes(&mut page, &mut cursor) {
            self.add_scan(&slots, &mut page, &mut cursor);
        }

        let leader = self.leader.as_mut().ok_or(TableError::Unavailable)?;
        leader.exported = Some((now.monotonic, cursor.sequence));

        // The target must have accepted a page before the fence, and little must be left to copy after it.
        let had_scan = request
            .after
            .is_some_and(|after| after.collection == SCAN_ENDED);

        if had_scan && cursor.sequence == self.changes.sequence() {
            if leader.committed().slots == Some(owned.start..slots.start) {
                page.digest = Some(self.db.store.digest_of(slots.clone()));
            }
            self.db.store.summary.slots = Some(owned.start..slots.start);
        }

        Ok(Page {
            next: Some(cursor),
            ..page
        })
    }

    /// Applies a page if it follows this target's cursor, and returns the progress.
    pub(super) fn import(&mut self, page: Option<Page>) -> Result<Progress, TableError> {
        let progress = self.progress();
        if let Some(page) =
            page.filter(|page| progress.phase() == Phase::Copying && page.after == progress.cursor)
        {
            // Once the scan has ended, the source may be fenced, and only finishing the copy ends that pause.
            let is_scanning = page
                .after
                .is_none_or(|after| after.collection != SCAN_ENDED);
            if is_scanning && !self.memory.allows(self.db.store.bytes() + self.page_bytes) {
                return Err(TableError::MemoryFull);
            }
            self.apply_page(page).ok_or(TableError::Unavailable)?;
        }

        Ok(self.progress())
    }

    /// Returns whether clients write faster than a running copy can follow.
    pub(super) fn delays_writes_for_copy(&self, now: Now) -> bool {
        self.leader
            .as_ref()
            .and_then(|leader| leader.exported)
            .is_some_and(|(at, sequence)| {
                now.monotonic < at + COPY_IDLE
                    && self.changes.bytes_after(sequence) > COPY_BACKLOG_BYTES_MAX
            })
    }

    /// Adds the cells that changed after the cursor. Returns false if the page became full first.
    fn add_changes(&self, page: &mut Page, cursor: &mut Cursor) -> bool {
        let mut added = BTreeSet::new();
        let mut bytes = 0;
        for change in self.changes.after(cursor.sequence) {
            let id = change.collection;
            let name = change.cell.name();
            if added.insert((id, name)) {
                let current = self.db.store.cells(id).get(change.cell.position, name);
                bytes += current.unwrap_or(&change.cell).cost();
                page.cells.push(message(id, name, current));
            }

            if bytes >= 4 * self.page_bytes {
                cursor.sequence = change.sequence;
                return false;
            }
        }

        cursor.sequence = self.changes.sequence();
        true
    }

    /// Adds the next cells of the scan. A page never ends between two cells with the same position.
    fn add_scan(&self, slots: &Range<u16>, page: &mut Page, cursor: &mut Cursor) {
        let mut place = (CollectionId(cursor.collection), cursor.position);
        let mut bytes = 0;
        cursor.collection = SCAN_ENDED;
        cursor.position = 0;

        for (id, cell) in self.db.store.cells_of(slots, place) {
            if bytes >= self.page_bytes && (id, cell.position) != place {
                cursor.collection = id.0;
                cursor.position = cell.position;
                break;
            }
            place = (id, cell.position);
            bytes += cell.cost();
            page.cells.push(message(id, cell.name(), Some(cell)));
        }
    }

    /// Returns `None`, and changes nothing, if the page is malformed.
    fn apply_page(&mut self, page: Page) -> Option<()> {
        let slots = u16::try_from(page.slots?.from).ok()?..u16::try_from(page.slots?.up_to).ok()?;
        let change = |cell: &page::Cell| {
            let collection = CollectionId(cell.collection);
            let payload = cell.payload.as_deref();
            let cell = Cell::checked(collection, &cell.name, payload)?;
            Some(CellChange {
                collection,
                cell,
                is_deletion: payload.is_none(),
                cause: Cause::Split,
            })
        };

        for change in page.cells.iter().map(change).collect::<Option<Vec<_>>>()? {
            self.db.change(change);
        }

        let is_verified = page.digest.map(|digest| digest == self.digest());
        let summary = &mut self.db.store.summary;
        summary.epoch = page.epoch;
        summary.collections = page.collections;
        summary.cursor = page.next.filter(|_| is_verified.is_none());
        summary.slots = (is_verified == Some(true)).then_some(slots);

        if summary.cursor.is_none() && summary.slots.is_none() {
            self.db.split_restart = Some(match is_verified {
                Some(_) => SplitRestart::CopyMismatch,
                None => SplitRestart::TooSlow,
            });
        }

        Some(())
    }

    fn progress(&self) -> Progress {
        let store = &self.db.store;
        let cursor = self.db.store.summary.cursor;
        let phase = match store.summary.slots {
            Some(_) => Phase::Complete,
            None if cursor.is_none() && store.bytes() > 0 => Phase::Clearing,
            None => Phase::Copying,
        };

        Progress {
            phase: phase.into(),
            cursor,
        }
    }
}

fn message(id: CollectionId, name: &[u8], current: Option<&Cell>) -> page::Cell {
    let payload = current.map(|cell| Bytes::copy_from_slice(cell.payload()));
    page::Cell {
        collection: id.0,
        name: Bytes::copy_from_slice(name),
        payload,
    }
}

/// The reason why a split starts over.
#[derive(Clone, Copy, Debug)]
pub(super) enum SplitRestart {
    CopyMismatch,
    TooSlow,
}

impl SplitRestart {
    pub(super) fn notice(self) -> alloc::string::String {
        let cause = match self {
            Self::CopyMismatch => "the copied keys did not match the original",
            Self::TooSlow => "copying could not keep up with new writes",
        };
        alloc::format!(
            "the split of a partition with Redis keys is starting over, because {cause}. No data \
             is lost, and no action is needed unless this repeats"
        )
    }
}
