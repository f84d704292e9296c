//! Answers watch polls from the history, and keeps those that have no events yet until a matching key changes.

use super::limits::{POLL_BYTES, POLL_CHANGES_MAX, POLLS_MAX, RESPONSE_BYTES_MAX};
use super::ranges::KeyRange;
use super::store::{Change, TableStore};
use super::{Outcome, TableAnswer, TableError, TableOutputs};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use bytes::Bytes;
use core::time::Duration;
use raftline_machines::machine::{Integrity, Output};
use raftline_proto::mvccpb::Event;
use raftline_proto::mvccpb::event::EventType;
use raftline_proto::table::{WatchEvents, WatchPoll};
use raftline_proto::time::Monotonic;
use raftline_shard::types::RequestId;

/// The polls that wait for a change.
///
/// Invariant: no waiting poll matches a change from its first revision through `seen`.
#[derive(Debug, Default)]
pub(super) struct Polls {
    waiting: BTreeMap<RequestId, (WatchPoll, Monotonic)>,
    by_deadline: BTreeSet<(Monotonic, RequestId)>,
    /// The polls of single keys.
    by_key: BTreeMap<Bytes, BTreeSet<RequestId>>,
    /// The polls of ranges, by the start and the end of the range.
    by_range: BTreeMap<(Bytes, Bytes), BTreeSet<RequestId>>,
    seen: i64,
    /// True if the state was cleared since the last wake-up.
    is_interrupted: bool,
}

impl Polls {
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    pub fn deadline(&self) -> Option<Monotonic> {
        self.by_deadline.first().map(|(deadline, _)| *deadline)
    }

    /// Makes the next [`Polls::wake`] fail all polls, so that they are repeated at another replica.
    pub const fn interrupt(&mut self) {
        self.is_interrupted = true;
    }

    pub fn handle(
        &mut self,
        now: Monotonic,
        (id, poll): (RequestId, WatchPoll),
        store: &TableStore,
        outputs: &mut TableOutputs,
    ) {
        let found = events(store, &poll, poll.from);
        let is_idle = found.events.is_empty()
            && found.compact_revision == 0
            && found.through == found.revision;

        if !is_idle || poll.wait_ms == 0 {
            outputs.push(Output::Respond {
                request: id,
                answer: Ok(Outcome::Poll(found)),
            });
        } else if self.waiting.len() >= POLLS_MAX {
            outputs.push(Output::Respond {
                request: id,
                answer: Err(TableError::Unavailable),
            });
        } else {
            let deadline = now + Duration::from_millis(poll.wait_ms.into());
            self.by_deadline.insert((deadline, id));
            match poll.range_end.is_empty() {
                true => self.by_key.entry(poll.key.clone()).or_default().insert(id),
                false => self
                    .by_range
                    .entry((poll.key.clone(), poll.range_end.clone()))
                    .or_default()
                    .insert(id),
            };

            self.waiting.insert(id, (poll, deadline));
        }
    }

    /// Answers the polls that match a change since the last call.
    pub fn wake(&mut self, store: &TableStore, outputs: &mut TableOutputs) {
        let is_usable =
            !core::mem::take(&mut self.is_interrupted) && store.integrity() == Integrity::Exact;
        let woken = if is_usable && store.history_from() <= self.seen + 1 {
            self.matching(store)
        } else {
            self.waiting.keys().copied().collect()
        };

        for id in woken {
            self.finish(id, is_usable.then_some(store), outputs);
        }
        self.seen = store.committed.revision;
    }

    /// Answers the polls whose wait has ended, which tells their watchers the current revision.
    pub fn time_out(&mut self, now: Monotonic, store: &TableStore, outputs: &mut TableOutputs) {
        while let Some((_, id)) = self
            .by_deadline
            .first()
            .copied()
            .filter(|(deadline, _)| *deadline <= now)
        {
            self.finish(id, Some(store), outputs);
        }
    }

    fn matching(&self, store: &TableStore) -> BTreeSet<RequestId> {
        if self.waiting.is_empty() {
            return BTreeSet::new();
        }

        let changed: BTreeSet<&[u8]> = store
            .changes_from(self.seen + 1)
            .map(|change| change.new.key())
            .collect();
        let of_keys = changed.iter().filter_map(|key| self.by_key.get(*key));
        let of_ranges = self.by_range.iter().filter(|((key, end), _)| {
            changed
                .range::<[u8], _>(KeyRange { key, end }.bounds())
                .next()
                .is_some()
        });

        let is_due = |id: &RequestId| self.waiting[id].0.from <= store.committed.revision;
        of_keys
            .chain(of_ranges.map(|(_, ids)| ids))
            .flatten()
            .copied()
            .filter(is_due)
            .collect()
    }

    /// Answers a waiting poll from `store`, or fails it if there is no usable store.
    fn finish(&mut self, id: RequestId, store: Option<&TableStore>, outputs: &mut TableOutputs) {
        let Some((poll, deadline)) = self.waiting.remove(&id) else {
            return;
        };

        self.by_deadline.remove(&(deadline, id));
        match poll.range_end.is_empty() {
            true => unlist(&mut self.by_key, &poll.key, id),
            false => unlist(
                &mut self.by_range,
                &(poll.key.clone(), poll.range_end.clone()),
                id,
            ),
        }

        let found = store.map(|store| events(store, &poll, poll.from.max(self.seen + 1)));
        let answer: TableAnswer = found.map(Outcome::Poll).ok_or(TableError::Unavailable);
        outputs.push(Output::Respond {
            request: id,
            answer,
        });
    }
}

fn unlist<K: Ord>(index: &mut BTreeMap<K, BTreeSet<RequestId>>, key: &K, id: RequestId) {
    if index
        .get_mut(key)
        .is_some_and(|ids| ids.remove(&id) && ids.is_empty())
    {
        index.remove(key);
    }
}

/// Collects a poll's events from revision `from` on. The answer always ends with a whole revision.
fn events(store: &TableStore, poll: &WatchPoll, from: i64) -> WatchEvents {
    let revision = store.committed.revision;
    let compacted = |compact_revision| WatchEvents {
        events: Vec::new(),
        through: 0,
        revision,
        compact_revision,
    };
    if from < store.history_from() {
        return compacted(store.history_from());
    }

    let range = KeyRange {
        key: &poll.key,
        end: &poll.range_end,
    };
    let mut through = if poll.through > 0 {
        poll.through.min(revision)
    } else {
        revision
    };

    let mut events = Vec::new();
    let mut bytes = 0;
    let mut replaced = BTreeMap::new();
    for (Change { new, old }, scanned) in store.changes_from(from).zip(1..) {
        if new.revision() > through {
            break;
        }

        if range.contains(new.key()) {
            // As in etcd, the version before the compacted revision is no longer returned.
            let has_old = poll.prev_kv
                && new.revision() > store.history_from().min(store.committed.compacted);

            // A transaction can change a key twice. Its events carry the version from before the transaction,
            // unless they create the key.
            let first_old = || {
                *replaced
                    .entry((new.revision(), new.key()))
                    .or_insert(old.as_ref())
            };
            let old = has_old
                .then(first_old)
                .flatten()
                .filter(|_| new.stamps().version != 1);

            bytes += new.cost() + old.map_or(0, |old| old.cost());
            if bytes > RESPONSE_BYTES_MAX {
                return compacted(new.revision() + 1);
            }

            let kind = if new.is_deletion() {
                EventType::Delete
            } else {
                EventType::Put
            };
            let kv = Some(new.to_message());
            let prev_kv = old.map(|old| old.to_message());

            events.push(Event {
                r#type: kind.into(),
                kv,
                prev_kv,
            });
        }

        if bytes >= POLL_BYTES || scanned >= POLL_CHANGES_MAX {
            through = new.revision();
        }
    }

    WatchEvents {
        events,
        through,
        revision,
        compact_revision: 0,
    }
}
