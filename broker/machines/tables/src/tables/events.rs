//! Builds the answer to a poll, from the history or from the changes that woke the poll.
//!
//! One change can wake thousands of polls. Events that exceed a poll's reserved memory are therefore only *announced*.
//! The watch fetches them with another poll, once its client reads and memory is reserved.

use super::entry::Entry;
use super::limits::{EVENT_OVERHEAD_BYTES, POLL_BYTES, POLL_CHANGES_MAX, RESPONSE_BYTES_MAX};
use super::pieces::Piece;
use super::ranges::KeyRange;
use super::store::{Change, TableStore};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use raftline_proto::mvccpb::Event;
use raftline_proto::mvccpb::event::EventType;
use raftline_proto::table::{EventPaging, WatchEvents, WatchPoll};

/// The changes that committed together, sorted by key. All polls that they wake share this one copy, and each finds its
/// own changes with a binary search.
#[derive(Debug)]
pub(super) struct ChangeBatch {
    pub first: i64,
    pub through: i64,
    /// The cost of the entries that the batch keeps allocated.
    pub bytes: u64,
    /// The value of [`compacted_revision`] when the changes committed.
    previous_after: i64,
    /// Each change, with its rank in the log.
    changes: Vec<(usize, Change)>,
}

/// The search for one poll's events.
pub(super) struct EventQuery<'a> {
    pub store: &'a TableStore,
    pub poll: &'a WatchPoll,
    /// The first revision that can have events.
    pub from: i64,
    pub reserved_bytes: Option<u64>,
    /// After the search, the events that must be paged. The answer then lacks them.
    pub pieces: Vec<Piece>,
}

impl ChangeBatch {
    /// Collects the committed changes from the revision `first` on.
    pub fn new(store: &TableStore, first: i64) -> Self {
        let mut changes: Vec<_> = store.changes_from(first).cloned().enumerate().collect();
        changes.sort_unstable_by(|(_, left), (_, right)| left.new.cmp(&right.new));

        let entries = changes
            .iter()
            .flat_map(|(_, change)| change.old.iter().chain([&change.new]));
        Self {
            first,
            through: store.committed.revision,
            bytes: entries.map(Entry::cost).sum(),
            previous_after: compacted_revision(store),
            changes,
        }
    }

    fn within(&self, range: KeyRange<'_>) -> &[(usize, Change)] {
        let start = self
            .changes
            .partition_point(|(_, change)| change.new.key() < range.key);
        let rest = &self.changes[start..];
        &rest[..rest.partition_point(|(_, change)| range.contains(change.new.key()))]
    }
}

impl EventQuery<'_> {
    pub fn in_history(&mut self) -> WatchEvents {
        let store = self.store;

        // A watch from revision 1 has seen nothing of an earlier table with this name, so it can miss no change.
        if self.from == 1 && store.has_whole_history() {
            self.from = store.history_from();
        }
        if self.from < store.history_from() {
            return self.compacted(store.history_from());
        }

        self.collect(
            store.changes_from(self.from),
            store.committed.revision,
            compacted_revision(store),
        )
    }

    /// Finds the events in a batch, which must contain the revision `from`.
    pub fn in_batch(&mut self, batch: &ChangeBatch) -> WatchEvents {
        let within = batch.within(self.range());
        let bytes_min = within.len() as u64 * EVENT_OVERHEAD_BYTES;
        if !self.poll.is_announced && self.exceeds(bytes_min) {
            // Measuring exactly would cost the number of changes times the number of woken polls.
            return self.announcement(self.from, bytes_min * 2);
        }

        let mut ranked: Vec<_> = within
            .iter()
            .filter(|(_, change)| change.new.revision() >= self.from)
            .collect();
        ranked.sort_unstable_by_key(|(rank, _)| *rank);
        self.collect(
            ranked.into_iter().map(|(_, change)| change),
            batch.through,
            batch.previous_after,
        )
    }

    /// Converts changes, which are complete through the revision `through`. The answer ends with a whole revision.
    fn collect<'a>(
        &mut self,
        changes: impl Iterator<Item = &'a Change>,
        mut through: i64,
        previous_after: i64,
    ) -> WatchEvents {
        if self.poll.through > 0 {
            through = through.min(self.poll.through);
        }

        let mut selected = Vec::new();
        let mut bytes = 0;
        let mut replaced = BTreeMap::new();
        for (Change { new, old }, scanned) in changes.zip(1..) {
            if new.revision() > through {
                break;
            }

            self.store.work.add(1);
            if self.range().contains(new.key()) {
                // A transaction can change a key twice. Its events carry the version from before the transaction,
                // unless they create the key.
                let first_old = || {
                    *replaced
                        .entry((new.revision(), new.key()))
                        .or_insert(old.as_ref())
                };
                let has_old = self.poll.prev_kv && new.revision() > previous_after;
                let old = has_old
                    .then(first_old)
                    .flatten()
                    .filter(|_| new.version() != 1);

                bytes += new.cost() + old.map_or(0, Entry::cost);
                if bytes > RESPONSE_BYTES_MAX && self.poll.paging.is_none() {
                    return self.compacted(new.revision() + 1);
                }
                selected.push((new, old));
            }

            if bytes >= POLL_BYTES || scanned >= POLL_CHANGES_MAX {
                through = new.revision();
            }
        }

        bytes += selected.len() as u64 * EVENT_OVERHEAD_BYTES;
        if let Some(paging) = self.poll.paging
            && self.poll.is_announced
            && bytes > RESPONSE_BYTES_MAX
        {
            self.pieces = filtered_pieces(selected, paging);
            return self.no_events(through);
        }

        match selected.first() {
            Some((first, _)) if self.exceeds(bytes) => self.announcement(first.revision(), bytes),
            _ => WatchEvents {
                events: selected.into_iter().map(event).collect(),
                ..self.no_events(through)
            },
        }
    }

    fn range(&self) -> KeyRange<'_> {
        KeyRange {
            key: &self.poll.key,
            end: &self.poll.range_end,
        }
    }

    fn exceeds(&self, bytes: u64) -> bool {
        self.reserved_bytes.is_some_and(|reserved| bytes > reserved)
    }

    fn announcement(&self, first: i64, needed_bytes: u64) -> WatchEvents {
        WatchEvents {
            needed_bytes,
            ..self.no_events(first - 1)
        }
    }

    fn compacted(&self, compact_revision: i64) -> WatchEvents {
        WatchEvents {
            compact_revision,
            ..self.no_events(0)
        }
    }

    fn no_events(&self, through: i64) -> WatchEvents {
        WatchEvents {
            through,
            revision: self.store.committed.revision,
            ..WatchEvents::default()
        }
    }
}

/// Returns the compacted revision. As in etcd, its events no longer carry the previous versions of their keys.
fn compacted_revision(store: &TableStore) -> i64 {
    store.history_from().min(store.committed.compacted)
}

fn filtered_pieces(changes: Vec<(&Entry, Option<&Entry>)>, paging: EventPaging) -> Vec<Piece> {
    let is_omitted = |new: &Entry| match new.is_deletion() {
        true => paging.omits_deletes,
        false => paging.omits_puts,
    };

    changes
        .into_iter()
        .filter(|(new, _)| !is_omitted(new))
        .map(|(new, old)| Piece::Event(new.clone(), old.cloned()))
        .collect()
}

pub(super) fn event((new, old): (&Entry, Option<&Entry>)) -> Event {
    let kind = if new.is_deletion() {
        EventType::Delete
    } else {
        EventType::Put
    };
    Event {
        r#type: kind.into(),
        kv: Some(new.to_message()),
        prev_kv: old.map(Entry::to_message),
    }
}
