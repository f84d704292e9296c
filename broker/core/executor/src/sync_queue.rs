//! Chooses the logs of the next sync round.
//!
//! When the journal is full, many logs with small appends wait for its checkpoint. If each fsynced its own file instead,
//! those fsyncs would delay the checkpoint, and the next round would find the journal full again.

use std::time::Duration;

use raftline_proto::ids::GroupId;
use raftline_proto::time::Monotonic;
use raftline_storage::{Disk, JournalSpace, SyncPoint, SyncTicket};

use super::Environment;
use super::open_logs::{OpenLog, OpenLogs};
use crate::limits;

/// A log's latest fsync, while that does not count as durable yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RunningSync {
    pub(crate) through: SyncPoint,
    /// Whether it is an fsync of the journal, and not of the log's own files.
    is_journaled: bool,
}

/// The logs with writes for which no fsync has been started. The flags in [`OpenLog`] are authoritative: the lists may
/// also name logs that have been closed since.
pub(crate) struct SyncQueue {
    dirty: Vec<GroupId>,
    /// The logs that wait for space in the journal.
    postponed: Vec<GroupId>,
    /// The end of that wait. `None` exactly if no log waits.
    postponed_until: Option<Monotonic>,
    /// Whether a wait has timed out, and the journal has been full since. No log waits again for the same checkpoint.
    has_timed_out: bool,
    pub(crate) wait_from_logs: usize,
    pub(crate) wait_max: Duration,
}

impl SyncQueue {
    pub(crate) const fn new() -> Self {
        Self {
            dirty: Vec::new(),
            postponed: Vec::new(),
            postponed_until: None,
            has_timed_out: false,
            wait_from_logs: limits::JOURNAL_WAIT_FROM_LOGS,
            wait_max: limits::JOURNAL_WAIT_MAX,
        }
    }

    /// Adds a log to the next round.
    pub(crate) fn push<D: Disk>(&mut self, open: &mut OpenLog<D>) {
        if !std::mem::replace(&mut open.is_dirty, true) {
            self.dirty.push(open.log.group());
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.dirty.len() + self.postponed.len()
    }

    pub(crate) fn has_dirty(&self) -> bool {
        !self.dirty.is_empty()
    }

    pub(crate) fn waits_for_journal(&self) -> bool {
        self.postponed_until.is_some()
    }

    /// Returns when the postponed logs are due, given the journal's `space`.
    pub(crate) fn deadline(&self, space: Option<JournalSpace>) -> Option<Monotonic> {
        let until = self.postponed_until?;
        let is_full = space.is_some_and(|space| space.free_bytes == 0);
        Some(if is_full { until } else { Monotonic::ZERO })
    }
}

impl<D: Disk> OpenLogs<D> {
    /// Collects the fsyncs that each log with unsynced writes needs, and starts any disk space preallocation that those
    /// logs request. May postpone the small appends that exceed the journal's `space`. A log whose own files are being
    /// fsynced stays in the queue.
    pub(crate) fn begin_sync(
        &mut self,
        now: Monotonic,
        mut space: Option<JournalSpace>,
        outside: &mut impl Environment<D>,
    ) -> Vec<(GroupId, SyncTicket<D>)> {
        if self.unsynced.deadline(space).is_some_and(|due| due <= now) {
            self.resume_postponed();
            self.unsynced.has_timed_out = true;
        }

        let queue = &mut self.unsynced;
        queue.has_timed_out &= space.is_some_and(|space| space.free_bytes == 0);
        space = space.filter(|_| !queue.has_timed_out && queue.len() >= queue.wait_from_logs);

        let mut logs = Vec::with_capacity(queue.dirty.len());
        let mut busy = Vec::new();
        for group in queue.dirty.drain(..) {
            let Some(open) = self.groups.get_mut(&group).filter(|open| open.is_dirty) else {
                continue;
            };
            if open.running_sync.is_some_and(|sync| !sync.is_journaled) {
                busy.push(group);
                continue;
            }

            open.is_dirty = false;
            let journaled = open.running_sync.map(|sync| sync.through);
            if space
                .as_mut()
                .is_some_and(|space| !claim_space(space, open, journaled))
            {
                queue.postponed_until.get_or_insert(now + queue.wait_max);
                if !std::mem::replace(&mut open.is_postponed, true) {
                    queue.postponed.push(group);
                }
                continue;
            }

            if let Some(ticket) = open.log.begin_sync_after(journaled) {
                logs.push((group, ticket));
            }

            if !open.allocating
                && let Some(allocation) = open.log.allocation_wanted()
            {
                open.allocating = true;
                open.allocations += 1;
                outside.allocate(group, allocation);
            }
        }

        queue.dirty.append(&mut busy);
        logs
    }

    /// Records the fsyncs that are about to start, once the journal has taken its share of them.
    pub(crate) fn note_tickets(&mut self, tickets: &[(GroupId, SyncTicket<D>)]) {
        for (group, ticket) in tickets {
            if let Some(open) = self.groups.get_mut(group) {
                open.running_sync = Some(RunningSync {
                    through: ticket.through(),
                    is_journaled: ticket.is_journaled(),
                });
            }
        }
    }

    /// Puts the postponed logs at the front of the next round, so that other logs cannot starve them.
    fn resume_postponed(&mut self) {
        let queue = &mut self.unsynced;
        for group in &queue.postponed {
            if let Some(open) = self.groups.get_mut(group) {
                open.is_dirty |= std::mem::take(&mut open.is_postponed);
            }
        }

        queue.dirty.splice(..0, queue.postponed.drain(..));
        queue.postponed_until = None;
    }
}

/// Subtracts the log's journal record, if it has one, from `space`. Returns false if the log must wait for the next
/// lap. The metadata log never waits, because the whole cluster depends on it.
fn claim_space<D: Disk>(
    space: &mut JournalSpace,
    open: &OpenLog<D>,
    journaled: Option<SyncPoint>,
) -> bool {
    let bytes = open.log.journal_bytes(journaled).unwrap_or(0);
    if bytes <= space.free_bytes {
        space.free_bytes -= bytes;
        return true;
    }

    bytes > space.lap_bytes || open.log.group() == GroupId::METADATA
}
