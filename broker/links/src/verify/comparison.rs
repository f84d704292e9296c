//! Compares two logs page by page, without I/O.
//!
//! 1. **Merge** walks both logs by offset. Records at the same offset must be equal. A record that only one side has is
//!    a difference, unless the topic is compacted. There it becomes a *suspect*, until its key has a later record.
//! 2. **Search** reads each side for the suspects' keys. A record after the compared offsets explains why compaction
//!    removed a suspect. A missing tombstone matters only if that side still has a value for the key.
//! 3. **Confirm** reports the suspects that still exist, because compaction continues during the comparison.
//!
//! If there are too many suspects, the pass drops the highest key digests, and another pass covers those.

use super::cursor::{Cursor, Step, Suspect};
use super::limits::{DIFFERENCES_MAX, SEARCH_EXTENSIONS_MAX, SUSPECTS_MAX};
use super::page::{Page, RecordDigest, Side};
use raftline_proto::link_api::{Difference, VerifyLinkResponse};

pub(super) struct Comparison {
    pub(super) cursor: Cursor,
    pub(super) suspects_max: usize,
    source: Page,
    target: Page,
    response: VerifyLinkResponse,
}

/// The code and the message of a difference. Neither quotes a record, which the caller may have no permission to read.
type Finding = (&'static str, &'static str);

impl Comparison {
    pub(super) fn new(cursor: Cursor) -> Self {
        Self {
            cursor,
            suspects_max: SUSPECTS_MAX,
            source: Page::default(),
            target: Page::default(),
            response: VerifyLinkResponse::default(),
        }
    }

    /// Returns the side and the first offset of the next page, or `None` at the end.
    pub(super) fn wanted(&self) -> Option<(Side, u64)> {
        let side = match self.cursor.step {
            Step::Merge if self.source.offsets.end <= self.cursor.position => Side::Source,
            Step::Merge => Side::Target,
            Step::Search { side, .. } | Step::Confirm(side) => side,
            Step::Done => return None,
        };

        Some((side, self.cursor.position))
    }

    /// Takes the page that [`Self::wanted`] asked for.
    pub(super) fn accept(&mut self, side: Side, page: Page) {
        match self.cursor.step {
            Step::Merge => self.merge(side, page),
            Step::Search {
                up_to, extensions, ..
            } => {
                self.search(side, &page);
                self.continue_search(side, up_to, extensions, page.last_stable);
            }
            Step::Confirm(_) => self.confirm(side, &page),
            Step::Done => {}
        }
    }

    pub(super) fn report(&mut self, offset: u64, (code, message): Finding) {
        self.response.difference_count += 1;
        if self.response.differences.len() < DIFFERENCES_MAX {
            self.response.differences.push(Difference {
                offset,
                code: code.to_owned(),
                message: message.to_owned(),
            });
        }
    }

    pub(super) fn into_response(self) -> VerifyLinkResponse {
        let cursor = self.cursor;

        VerifyLinkResponse {
            done: cursor.step == Step::Done,
            cursor: cursor.encode().into(),
            start_offset: cursor.offsets.start,
            end_offset: cursor.offsets.end,
            next_offset: cursor.position.min(cursor.offsets.end),
            ..self.response
        }
    }

    fn merge(&mut self, side: Side, page: Page) {
        if page.offsets.start > self.cursor.position {
            // Retention has overtaken the comparison, and may have removed the records that explain the suspects.
            self.cursor.position = page.offsets.start;
            self.cursor.suspects.clear();
        }
        match side {
            Side::Source => self.source = page,
            Side::Target => self.target = page,
        }

        let up_to = self
            .source
            .offsets
            .end
            .min(self.target.offsets.end)
            .min(self.cursor.offsets.end);
        while let Some(offset) = self.next_record().filter(|offset| *offset < up_to) {
            let source = self
                .source
                .records
                .pop_front_if(|record| record.offset == offset);
            let target = self
                .target
                .records
                .pop_front_if(|record| record.offset == offset);
            if offset >= self.cursor.position {
                self.compare(source, target);
            }
        }

        self.cursor.position = self.cursor.position.max(up_to);
        if self.cursor.position >= self.cursor.offsets.end {
            self.source = Page::default();
            self.target = Page::default();
            self.start_search(Side::Source);
        }
    }

    fn next_record(&self) -> Option<u64> {
        let fronts = [self.source.records.front(), self.target.records.front()];
        fronts
            .into_iter()
            .flatten()
            .map(|record| record.offset)
            .min()
    }

    fn compare(&mut self, source: Option<RecordDigest>, target: Option<RecordDigest>) {
        let is_first_pass = self.cursor.keys_from == 0;
        self.response.compared_records += u64::from(is_first_pass);

        match (source, target) {
            (Some(source), Some(target)) => {
                if let Some(finding) = mismatch(&source, &target).filter(|_| is_first_pass) {
                    self.report(source.offset, finding);
                }
                if let Some(key) = source.key {
                    self.cursor.suspects.remove(&key);
                }
            }
            (Some(record), None) => self.note_unmatched(Side::Source, &record),
            (None, Some(record)) => self.note_unmatched(Side::Target, &record),
            (None, None) => {}
        }
    }

    fn note_unmatched(&mut self, holder: Side, record: &RecordDigest) {
        if !self.cursor.is_compacted {
            self.report(record.offset, unmatched(holder, record));
            return;
        }

        // Compaction may remove any record without a key.
        let cursor = &mut self.cursor;
        let is_covered = |key: &u64| {
            *key >= cursor.keys_from && cursor.keys_up_to.is_none_or(|up_to| *key < up_to)
        };
        let Some(key) = record.key.filter(is_covered) else {
            return;
        };

        let suspect = Suspect {
            offset: record.offset,
            holder,
            is_tombstone: record.value.is_none(),
            other_has_value: false,
        };
        cursor.suspects.insert(key, suspect);
        if cursor.suspects.len() > self.suspects_max {
            cursor.keys_up_to = cursor.suspects.pop_last().map(|(key, _)| key);
        }
    }

    fn start_search(&mut self, side: Side) {
        if self.cursor.suspects.is_empty() {
            self.next_confirmation();
            return;
        }

        let cursor = &mut self.cursor;
        let lacks_tombstone = cursor
            .suspects
            .values()
            .any(|suspect| suspect.holder != side && suspect.is_tombstone);
        cursor.position = if lacks_tombstone {
            cursor.offsets.start
        } else {
            cursor.offsets.end
        };
        cursor.step = Step::Search {
            side,
            up_to: cursor.offsets.end,
            extensions: 0,
        };
    }

    fn search(&mut self, side: Side, page: &Page) {
        let cursor = &mut self.cursor;
        if page.offsets.start > cursor.position {
            cursor
                .suspects
                .retain(|_, suspect| suspect.offset >= page.offsets.start);
        }

        for record in &page.records {
            let Some(key) = record.key else { continue };
            let Some(suspect) = cursor.suspects.get_mut(&key) else {
                continue;
            };

            // A later record on the source does not explain why the copy lacks one: the copy has not seen it.
            let is_later = record.offset >= cursor.offsets.end;
            if is_later && (side == Side::Target || suspect.holder == Side::Target) {
                cursor.suspects.remove(&key);
            } else if suspect.holder != side {
                suspect.other_has_value = record.value.is_some();
            }
        }

        cursor.position = page.offsets.end;
    }

    fn continue_search(&mut self, side: Side, up_to: u64, extensions: u8, last_stable: u64) {
        let has_more = self.cursor.position < last_stable && !self.cursor.suspects.is_empty();
        if has_more && self.cursor.position < up_to {
            return;
        }

        if has_more && extensions < SEARCH_EXTENSIONS_MAX {
            // A record that was written during the search may have replaced the one that it looked for.
            self.cursor.step = Step::Search {
                side,
                up_to: last_stable,
                extensions: extensions + 1,
            };
        } else if side == Side::Source {
            self.start_search(Side::Target);
        } else {
            self.cursor
                .suspects
                .retain(|_, suspect| !suspect.is_tombstone || suspect.other_has_value);
            self.next_confirmation();
        }
    }

    fn confirm(&mut self, side: Side, page: &Page) {
        for record in &page.records {
            let suspect = record.key.and_then(|key| self.cursor.suspects.get(&key));
            if suspect
                .is_some_and(|suspect| suspect.holder == side && suspect.offset == record.offset)
            {
                self.report(record.offset, unmatched(side, record));
            }
        }

        self.cursor
            .suspects
            .retain(|_, suspect| suspect.holder != side || suspect.offset >= page.offsets.end);
        self.next_confirmation();
    }

    /// Moves to the first suspect. Without one, ends the pass.
    fn next_confirmation(&mut self) {
        let cursor = &mut self.cursor;

        if let Some(first) = cursor
            .suspects
            .values()
            .min_by_key(|suspect| suspect.offset)
        {
            cursor.step = Step::Confirm(first.holder);
            cursor.position = first.offset;
        } else if let Some(key) = cursor.keys_up_to.take() {
            cursor.keys_from = key;
            cursor.step = Step::Merge;
            cursor.position = cursor.offsets.start;
        } else {
            cursor.step = Step::Done;
            cursor.position = cursor.offsets.end;
        }
    }
}

fn mismatch(source: &RecordDigest, target: &RecordDigest) -> Option<Finding> {
    if source.key != target.key {
        Some(("key", "the keys differ"))
    } else if source.value != target.value {
        Some(("value", "the values differ"))
    } else if source.headers != target.headers {
        Some(("headers", "the headers differ"))
    } else if source.timestamp != target.timestamp {
        Some(("timestamp", "the timestamps differ"))
    } else {
        None
    }
}

const fn unmatched(holder: Side, record: &RecordDigest) -> Finding {
    match (holder, record.is_transactional) {
        (Side::Source, false) => ("missing", "only the source has this record"),
        (Side::Target, false) => ("extra", "only the copy has this record"),
        (Side::Source, true) => (
            "transaction",
            "the record is committed on the source, but aborted or missing in the copy",
        ),
        (Side::Target, true) => (
            "transaction",
            "the record is committed in the copy, but aborted or missing on the source",
        ),
    }
}
