//! Keeps the watch polls that have no events yet until a matching key changes.

use super::events::{ChangeBatch, EventQuery};
use super::limits::{
    ANNOUNCED_EVENTS_TIME, POLL_KEY_BYTES_MAX, POLLS_MAX, SHORT_POLL_KEY_BYTES, WOKEN_EVENTS_BYTES,
};
use super::pages::PagedAnswers;
use super::range_index::RangeIndex;
use super::store::TableStore;
use super::{Outcome, TableError, TableOutputs};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;
use raftline_machines::machine::{Integrity, Output};
use raftline_proto::table::{WatchEvents, WatchPoll};
use raftline_proto::time::{Monotonic, Now};
use raftline_shard::types::RequestId;

/// The polls that wait for a change.
///
/// Invariants: no waiting poll matches a change from its first revision through `seen`. Each waiting poll is either in
/// `by_range` or in `by_revision`.
#[derive(Debug, Default)]
pub(super) struct Polls {
    waiting: BTreeMap<RequestId, WaitingPoll>,
    by_deadline: BTreeSet<(Monotonic, RequestId)>,
    by_range: RangeIndex,
    /// The polls that start at a later revision than the next one.
    by_revision: BTreeSet<(i64, RequestId)>,
    long_key_bytes: usize,
    /// The batches with announced events, oldest first, each with the time at which it is dropped. Without them, a
    /// watch that is up to date would lose a revision that is larger than the history, or is compacted at once.
    announced: VecDeque<(ChangeBatch, Monotonic)>,
    announced_bytes: u64,
    seen: i64,
    /// True if the state was cleared since the last wake-up.
    is_interrupted: bool,
}

#[derive(Debug)]
struct WaitingPoll {
    poll: WatchPoll,
    reserved_bytes: Option<u64>,
    deadline: Monotonic,
}

impl Polls {
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    pub fn deadline(&self) -> Option<Monotonic> {
        let of_polls = self.by_deadline.first().map(|(deadline, _)| *deadline);
        let of_batches = self.announced.front().map(|(_, deadline)| *deadline);
        of_polls.into_iter().chain(of_batches).min()
    }

    /// Makes the next [`Polls::wake`] fail all polls, so that they are repeated at another replica.
    pub const fn interrupt(&mut self) {
        self.is_interrupted = true;
    }

    pub fn handle(
        &mut self,
        now: Now,
        (id, poll): (RequestId, WatchPoll),
        reserved_bytes: Option<u64>,
        store: &TableStore,
        pages: &mut PagedAnswers,
        outputs: &mut TableOutputs,
    ) {
        let mut query = EventQuery {
            store,
            poll: &poll,
            from: poll.from,
            reserved_bytes,
            pieces: Vec::new(),
        };
        let found = match self.announced_batch(now.monotonic, &poll) {
            Some(batch) => query.in_batch(batch),
            None => query.in_history(),
        };

        if !query.pieces.is_empty() {
            let paged = pages.open(now, query.pieces, found.through, store).ok();
            return respond(id, paged.map(|_| WatchEvents { paged, ..found }), outputs);
        }

        let is_idle = found.events.is_empty()
            && found.compact_revision == 0
            && found.through == found.revision;
        if !is_idle || poll.wait_ms == 0 {
            return respond(id, Some(found), outputs);
        }

        let long_key_bytes = self.long_key_bytes + long_key_bytes(&poll);
        if self.waiting.len() >= POLLS_MAX || long_key_bytes > POLL_KEY_BYTES_MAX {
            return respond(id, None, outputs);
        }

        if poll.from > store.committed.revision + 1 {
            self.by_revision.insert((poll.from, id));
        } else {
            self.by_range.insert(id, &poll);
        }

        let deadline = now.monotonic + Duration::from_millis(poll.wait_ms.into());
        self.long_key_bytes = long_key_bytes;
        self.by_deadline.insert((deadline, id));
        self.waiting.insert(
            id,
            WaitingPoll {
                poll,
                reserved_bytes,
                deadline,
            },
        );
    }

    /// Answers the polls that match a change since the last call.
    pub fn wake(&mut self, store: &TableStore, outputs: &mut TableOutputs) {
        let is_usable =
            !core::mem::take(&mut self.is_interrupted) && store.integrity() == Integrity::Exact;
        if is_usable && store.history_from() <= self.seen + 1 {
            self.wake_matching(store, outputs);
        } else {
            self.announced.clear();
            self.announced_bytes = 0;
            while let Some(id) = self.waiting.keys().next().copied() {
                self.finish(id, is_usable.then_some(store), outputs);
            }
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

        while let Some((batch, _)) = self
            .announced
            .pop_front_if(|(_, deadline)| *deadline <= now)
        {
            self.announced_bytes -= batch.bytes;
        }
    }

    /// Drops each announced batch that more than `bytes_max` of later ones follow.
    pub fn trim_announced(&mut self, bytes_max: u64) {
        while let Some((batch, _)) = self
            .announced
            .pop_front_if(|(batch, _)| self.announced_bytes - batch.bytes > bytes_max)
        {
            self.announced_bytes -= batch.bytes;
        }
    }

    /// Returns the batch whose events a poll fetches, and keeps the batch for the other watches.
    fn announced_batch(&mut self, now: Monotonic, poll: &WatchPoll) -> Option<&ChangeBatch> {
        let index = self
            .announced
            .partition_point(|(batch, _)| batch.through < poll.from);
        let (batch, deadline) = self
            .announced
            .get_mut(index)
            .filter(|(batch, _)| poll.is_announced && batch.first <= poll.from)?;
        *deadline = now + ANNOUNCED_EVENTS_TIME;
        Some(batch)
    }

    fn wake_matching(&mut self, store: &TableStore, outputs: &mut TableOutputs) {
        let woken = self.take_matching(store);
        if woken.is_empty() {
            return;
        }

        let batch = ChangeBatch::new(store, self.seen + 1);
        let mut kept_until = None;

        // The senders' limits are not enough, because a poll stays here after its watch has gone.
        let share = WOKEN_EVENTS_BYTES / woken.len() as u64;
        for (id, mut waiting) in woken {
            waiting.reserved_bytes = waiting.reserved_bytes.map(|bytes| bytes.min(share));
            let found = waiting.query(store, self.seen).in_batch(&batch);
            if found.needed_bytes > 0 {
                kept_until = kept_until.max(Some(waiting.deadline + ANNOUNCED_EVENTS_TIME));
            }
            respond(id, Some(found), outputs);
        }

        if let Some(deadline) = kept_until {
            self.announced_bytes += batch.bytes;
            self.announced.push_back((batch, deadline));
        }
    }

    /// Removes each poll at its first matching change, so that later changes do not find it again.
    fn take_matching(&mut self, store: &TableStore) -> Vec<(RequestId, WaitingPoll)> {
        let mut woken = Vec::new();
        let mut ids = Vec::new();
        for change in store.changes_from(self.seen + 1) {
            if self.waiting.is_empty() {
                break;
            }

            while let Some((_, id)) = self
                .by_revision
                .first()
                .copied()
                .filter(|(from, _)| *from <= change.new.revision())
            {
                self.by_revision.pop_first();
                self.by_range.insert(id, &self.waiting[&id].poll);
            }

            self.by_range.find(change.new.key(), &store.work, &mut ids);
            for id in ids.drain(..) {
                woken.push((id, self.take(id)));
            }
        }

        woken
    }

    /// Answers a waiting poll from `store`, or fails it if there is no usable store.
    fn finish(&mut self, id: RequestId, store: Option<&TableStore>, outputs: &mut TableOutputs) {
        let waiting = self.take(id);
        let found = store.map(|store| waiting.query(store, self.seen).in_history());
        respond(id, found, outputs);
    }

    fn take(&mut self, id: RequestId) -> WaitingPoll {
        let waiting = self
            .waiting
            .remove(&id)
            .expect("the indexes hold only waiting polls");
        self.long_key_bytes -= long_key_bytes(&waiting.poll);
        self.by_deadline.remove(&(waiting.deadline, id));
        if !self.by_revision.remove(&(waiting.poll.from, id)) {
            self.by_range.remove(id, &waiting.poll);
        }
        waiting
    }
}

impl WaitingPoll {
    fn query<'a>(&'a self, store: &'a TableStore, seen: i64) -> EventQuery<'a> {
        EventQuery {
            store,
            poll: &self.poll,
            from: self.poll.from.max(seen + 1),
            reserved_bytes: self.reserved_bytes,
            pieces: Vec::new(),
        }
    }
}

fn long_key_bytes(poll: &WatchPoll) -> usize {
    (poll.key.len() + poll.range_end.len()).saturating_sub(SHORT_POLL_KEY_BYTES)
}

/// Answers a poll. Without events, the poll fails and is repeated.
fn respond(request: RequestId, found: Option<WatchEvents>, outputs: &mut TableOutputs) {
    let answer = found.map(Outcome::Poll).ok_or(TableError::Unavailable);
    outputs.push(Output::Respond { request, answer });
}
