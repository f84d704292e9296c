//! Decides what a link appends to one partition (docs/internals/links.md). It performs no I/O, so the broker and the
//! simulator both run it.
//!
//! Every decision follows from the partition's committed [`CopyPosition`]. Any prefix of the returned steps is a valid
//! log, from which this or the next leader continues.

mod source_batches;
mod stop_cause;
#[cfg(test)]
mod tests;

pub use source_batches::{Defect, SourceBatches};
pub use stop_cause::StopCause;

use crate::limits::SYNC_LOG_INTERVAL_MS;
use crate::payload::Payload;
use raftline_collections::CollectOrdered;
use raftline_proto::batch::foreign::{self, ForeignBatch, ForeignError};
use raftline_proto::batch::marker;
use raftline_proto::ids::{Offset, ProducerId};
use raftline_proto::limits::COPIED_OFFSET_MAX;
use raftline_proto::link_state::{CopyEnd, CopyStage, LinkState};
use raftline_proto::links::CopyPhase;
use raftline_proto::time::Timestamp;
use raftline_proto::transactions::{BatchRole, Marker, Outcome, Serial};
use raftline_shard::limits::OPEN_TRANSACTIONS_MAX;
use raftline_shard::types::{CopyPosition, CopyStep};
use std::collections::BTreeSet;

/// The changes of one request to the partition.
pub type Steps = Vec<CopyStep<Payload>>;

/// The copy of one partition, during one term of its leader.
///
/// The caller repeats [`Copier::next`] and does what it returns. It passes the reply to every append to
/// [`Copier::moved`]. Before the first fetch from each leader of the source, it calls [`Copier::check_epoch`].
#[derive(Debug)]
pub struct Copier {
    policy: CopyPolicy,
    position: CopyPosition,
    source_start: Offset,
    /// The source's last known high watermark.
    latest: Option<Sighting>,
    /// The oldest remembered high watermark that the copy has not reached.
    awaited: Option<Sighting>,
    synced_at: Option<Timestamp>,
    /// The source's own `delete.retention.ms`, if it is known to compact the topic.
    source_tombstone_retention_ms: Option<i64>,
    has_diverged: bool,
}

/// The metadata that governs one partition's copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CopyPolicy {
    pub generation: u32,
    pub phase: CopyPhase,
    pub follows_deletions: bool,
    /// Whether the source deletes only records that their one reader has processed, so that missing them is no fault.
    pub is_purged_by_reader: bool,
    /// The offset at which an operator has allowed a gap to begin.
    pub accepted_gap: Option<Offset>,
    /// The topic's `delete.retention.ms`, if it is compacted.
    pub tombstone_retention_ms: Option<i64>,
    /// For a log that the link has adopted, a time before which the source wrote no record beyond that log.
    pub adopted_synced_at: Option<Timestamp>,
}

/// The next thing that a copy needs.
#[derive(Debug)]
pub enum CopyAction {
    Append(Steps),
    /// Fetch from the source at this offset, and pass the result to [`Copier::fetched`].
    Fetch(Offset),
    Stop(StopCause),
    /// The copy has ended, and needs nothing more.
    Finish(CopyEnd),
}

/// A source's answer to a fetch.
#[derive(Clone, Debug)]
pub struct SourceFetch {
    /// When the fetch was sent.
    pub sent_at: Timestamp,
    pub start_offset: Offset,
    pub high_watermark: Offset,
    pub batches: SourceBatches,
}

/// A high watermark that covers all records that the source had at a time.
#[derive(Clone, Copy, Debug)]
struct Sighting {
    at: Timestamp,
    high_watermark: Offset,
}

impl Copier {
    #[must_use]
    pub const fn new(policy: CopyPolicy, position: CopyPosition) -> Self {
        Self {
            policy,
            position,
            source_start: Offset::ZERO,
            latest: None,
            awaited: None,
            synced_at: None,
            source_tombstone_retention_ms: None,
            has_diverged: false,
        }
    }

    /// Returns the partition's last known position.
    #[must_use]
    pub const fn position(&self) -> &CopyPosition {
        &self.position
    }

    /// Returns the offset after the last copied record.
    #[must_use]
    pub fn copied_end(&self) -> Offset {
        match self.logged_state().map(|state| state.stage) {
            Some(CopyStage::Closing(end) | CopyStage::Closed(end)) => end.offset,
            Some(CopyStage::Copying | CopyStage::Diverged) | None => self.position.end_offset,
        }
    }

    /// Returns the source's last known high watermark.
    #[must_use]
    pub fn source_end(&self) -> Option<Offset> {
        self.latest.map(|sighting| sighting.high_watermark)
    }

    /// Returns the current value for [`LinkState::synced_at`], which the log holds only from time to time. Returns
    /// `None` if no such time is known.
    #[must_use]
    pub fn synced_at(&self) -> Option<Timestamp> {
        let stored = match self.logged_state() {
            Some(state) => Some(state.synced_at),
            None => self.policy.adopted_synced_at,
        };

        self.synced_at
            .max(stored)
            .filter(|time| *time != LinkState::NEVER_SYNCED)
    }

    /// Returns the source's leader epoch at the end of the copy.
    #[must_use]
    pub fn source_epoch(&self) -> Option<u32> {
        self.logged_state()?.source_epoch
    }

    /// Takes the partition's reply to an append.
    pub fn moved(&mut self, position: CopyPosition) {
        self.position = position;
        self.advance_sync();
    }

    /// Returns the next action.
    #[must_use]
    pub fn next(&self, now: Timestamp) -> CopyAction {
        let state = self.state(now);
        let end = self.position.end_offset;

        if self.policy.phase != CopyPhase::Copying {
            return self.close(state, now);
        }

        let is_superseded = self
            .position
            .state
            .is_some_and(|logged| logged.generation > state.generation);
        match state.stage {
            CopyStage::Copying if !is_superseded => {}
            CopyStage::Diverged => return CopyAction::Stop(StopCause::Diverged),
            CopyStage::Copying | CopyStage::Closing(_) | CopyStage::Closed(_) => {
                return CopyAction::Stop(StopCause::AlreadyClosed);
            }
        }

        if self.has_diverged {
            let stage = CopyStage::Diverged;
            return CopyAction::Append(vec![CopyStep::State(LinkState { stage, ..state })]);
        }
        if end < state.skipped_up_to {
            return CopyAction::Append(self.skip(&state, now));
        }

        let start = match self.policy.follows_deletions {
            true => state.first_offset.max(self.source_start),
            false => state.first_offset,
        };
        if self.position.start_offset < start && start <= end {
            return CopyAction::Append(vec![CopyStep::TrimTo(start)]);
        }

        CopyAction::Fetch(self.fetch_offset())
    }

    /// Takes the source's answer to `OffsetForLeaderEpoch` for [`Copier::source_epoch`].
    pub fn check_epoch(&mut self, epoch: u32, end_offset: Offset) {
        self.has_diverged |=
            Some(epoch) < self.source_epoch() || end_offset < self.position.end_offset;
    }

    /// Takes the bounds of the source's log, after a fetch was out of range.
    pub fn out_of_range(&mut self, start_offset: Offset, high_watermark: Offset) {
        self.source_start = start_offset;
        self.has_diverged |= high_watermark < self.position.end_offset;
    }

    /// Returns whether compaction has removed records from a fetch that continues the copied records. The caller then
    /// calls [`Copier::set_source_tombstone_retention`] before [`Copier::fetched`].
    #[must_use]
    pub fn meets_compaction(&self, fetch: &SourceFetch) -> bool {
        let mut end = self.position.end_offset;
        for batch in &fetch.batches.valid {
            if shows_compaction(batch, end) {
                return self.has_records();
            }
            end = batch.next_offset();
        }

        false
    }

    /// Takes the source's `delete.retention.ms`, or `None` if it does not compact the topic. The policy's value may be
    /// overridden on this cluster, or not copied yet after a pause or an adoption.
    pub const fn set_source_tombstone_retention(&mut self, retention_ms: Option<i64>) {
        self.source_tombstone_retention_ms = retention_ms;
    }

    /// Returns the steps, possibly none, that copy a fetch's batches.
    ///
    /// # Errors
    /// Fails if not even the first batch can be copied.
    pub fn fetched(&mut self, fetch: SourceFetch, now: Timestamp) -> Result<Steps, StopCause> {
        let from = self.fetch_offset();
        let end = self.position.end_offset;
        let SourceBatches { mut valid, defect } = fetch.batches;

        self.source_start = self
            .source_start
            .max(fetch.start_offset.min(fetch.high_watermark));
        self.latest = Some(Sighting {
            at: fetch.sent_at,
            high_watermark: fetch.high_watermark,
        });
        self.advance_sync();

        // The response's size limit left no room for this partition.
        if valid.is_empty() && defect.is_none() && from < fetch.high_watermark {
            return Ok(Steps::new());
        }

        let mut state = self.state(fetch.sent_at);
        let is_new = self.logged_state().is_none() && end == Offset::ZERO;
        if is_new {
            state.first_offset = from;
        }

        // The source's log may start in the middle of a batch, which is then copied whole.
        let available = valid
            .first()
            .map_or(from, |batch| batch.base_offset.min(from));
        if available > end {
            if is_new || self.policy.is_purged_by_reader || self.policy.accepted_gap == Some(end) {
                return self.begin_gap(state, available);
            }
            return Err(StopCause::Overtaken { start: from });
        }

        let count = match self.copyable_count(&valid, fetch.high_watermark, now) {
            // The stop is logged first. Otherwise a higher `delete.retention.ms` would end it, although that brings no
            // tombstone back.
            Err(StopCause::CompactionLag) if state.synced_at != LinkState::NEVER_SYNCED => {
                self.synced_at = None;
                state.synced_at = LinkState::NEVER_SYNCED;
                return Ok(vec![CopyStep::State(state)]);
            }
            outcome => outcome?,
        };
        if count == 0 && !valid.is_empty() {
            let text = "its batch overlaps the copied records, or lies beyond its high watermark";
            return self.unreadable(text.to_owned(), now);
        }
        if count == 0
            && let Some(defect) = defect
        {
            return self.pass_defect(defect, state);
        }

        valid.truncate(count);
        Ok(self.batch_steps(valid, state))
    }

    /// Handles a malformed or oversized response to a fetch of only this partition.
    ///
    /// # Errors
    /// Fails unless an operator has accepted a gap here.
    pub fn unreadable(&self, reason: String, now: Timestamp) -> Result<Steps, StopCause> {
        let defect = Defect {
            cause: StopCause::InvalidResponse(reason),
            up_to: None,
        };
        self.pass_defect(defect, self.state(now))
    }

    fn fetch_offset(&self) -> Offset {
        self.position.end_offset.max(self.source_start)
    }

    fn logged_state(&self) -> Option<LinkState> {
        self.position
            .state
            .filter(|state| state.generation == self.policy.generation)
    }

    /// Returns the logged state, or the state of a copy that begins `now`.
    fn state(&self, now: Timestamp) -> LinkState {
        // An adopted log holds keys that the source may have deleted long before `now`.
        let synced_at = if self.position.end_offset == Offset::ZERO {
            now
        } else {
            self.policy
                .adopted_synced_at
                .unwrap_or(LinkState::NEVER_SYNCED)
        };

        self.logged_state().unwrap_or(LinkState {
            generation: self.policy.generation,
            first_offset: Offset::ZERO,
            skipped_up_to: Offset::ZERO,
            synced_at,
            source_epoch: None,
            stage: CopyStage::Copying,
        })
    }

    fn has_records(&self) -> bool {
        self.position.start_offset < self.position.end_offset
    }

    fn advance_sync(&mut self) {
        for sighting in [self.awaited.take(), self.latest].into_iter().flatten() {
            if sighting.high_watermark <= self.position.end_offset {
                self.synced_at = Some(sighting.at);
            } else {
                self.awaited.get_or_insert(sighting);
            }
        }
    }

    /// Returns how many of the batches continue the copy. A problem in a later batch is reported once that batch is
    /// the first of a fetch.
    fn copyable_count(
        &self,
        batches: &[ForeignBatch],
        high_watermark: Offset,
        now: Timestamp,
    ) -> Result<usize, StopCause> {
        let may_miss_tombstones = self.may_miss_tombstones(now);
        let mut open: BTreeSet<_> = self
            .position
            .open
            .iter()
            .map(|producer| producer.id)
            .collect_set();
        let mut end = self.position.end_offset;

        for (count, batch) in batches.iter().enumerate() {
            if batch.base_offset < end || batch.next_offset() > high_watermark {
                return Ok(count);
            }

            let checked = match may_miss_tombstones && shows_compaction(batch, end) {
                true => Err(StopCause::CompactionLag),
                false => track_transactions(&mut open, batch),
            };

            match checked {
                Ok(()) => end = batch.next_offset(),
                Err(cause) if count == 0 => return Err(cause),
                Err(_) => return Ok(count),
            }
        }

        Ok(batches.len())
    }

    /// Returns whether the source may have removed a tombstone or a marker that concerns a copied record.
    fn may_miss_tombstones(&self, now: Timestamp) -> bool {
        if !self.has_records() {
            return false;
        }
        let Some(synced_at) = self.synced_at() else {
            return true;
        };

        let lag_ms = now.get().saturating_sub(synced_at.get());
        let exceeds = |retention_ms: Option<i64>| retention_ms.is_some_and(|ms| lag_ms > ms);
        exceeds(self.policy.tombstone_retention_ms) || exceeds(self.source_tombstone_retention_ms)
    }

    fn batch_steps(&self, batches: Vec<ForeignBatch>, mut state: LinkState) -> Steps {
        // An idle partition logs its time only as often as the next leader's check for missed tombstones needs.
        let interval_ms = match (batches.is_empty(), self.policy.tombstone_retention_ms) {
            (false, _) => SYNC_LOG_INTERVAL_MS,
            (true, Some(retention_ms)) => SYNC_LOG_INTERVAL_MS.max(retention_ms / 4),
            (true, None) => i64::MAX,
        };
        if let Some(synced_at) = self.synced_at
            && (state.synced_at == LinkState::NEVER_SYNCED
                || synced_at.get().saturating_sub(state.synced_at.get()) > interval_ms)
        {
            state.synced_at = synced_at;
        }

        let mut steps = Steps::with_capacity(batches.len());
        let mut logged = self.position.state;
        let mut end = self.position.end_offset;

        for batch in batches {
            state.source_epoch = batch.leader_epoch;
            if logged.replace(state) != Some(state) {
                steps.push(CopyStep::State(state));
            }
            if batch.base_offset > end {
                steps.push(CopyStep::GapUpTo(batch.base_offset));
            }

            end = batch.next_offset();
            steps.push(CopyStep::Batch(batch.info, Payload::Batch(batch.bytes)));
        }

        if logged != Some(state) {
            steps.push(CopyStep::State(state));
        }

        steps
    }

    /// Skips a defect if an operator has accepted a gap there. That gap extends over consecutive invalid batches.
    fn pass_defect(&self, defect: Defect, state: LinkState) -> Result<Steps, StopCause> {
        let end = self.position.end_offset;
        let extends_gap =
            defect.up_to.is_some() && end == state.skipped_up_to && end > state.first_offset;
        if !extends_gap && self.policy.accepted_gap != Some(end) {
            return Err(defect.cause);
        }

        let up_to = defect
            .up_to
            .unwrap_or_default()
            .max(self.fetch_offset() + 1);
        match self
            .source_end()
            .map_or(up_to, |source_end| up_to.min(source_end))
        {
            up_to if up_to > end => self.begin_gap(state, up_to),
            _ => Err(defect.cause),
        }
    }

    /// Logs the decision to skip the offsets below `up_to`, which [`Copier::next`] then carries out.
    fn begin_gap(&self, state: LinkState, up_to: Offset) -> Result<Steps, StopCause> {
        if up_to.0 > COPIED_OFFSET_MAX {
            return Err(StopCause::InvalidBatch(ForeignError::OffsetTooHigh));
        }

        let end = self.position.end_offset;
        if up_to < end + self.position.open.len() as u64 {
            // Transactions whose records are deleted need no markers.
            let may_trim = self.policy.follows_deletions || self.policy.is_purged_by_reader;
            return match may_trim && self.source_start >= end {
                true => Ok(vec![CopyStep::TrimTo(end), CopyStep::ForgetProducers]),
                false => Err(StopCause::GapTooShort),
            };
        }

        Ok(vec![CopyStep::State(LinkState {
            skipped_up_to: up_to,
            source_epoch: None,
            ..state
        })])
    }

    /// Fills the skipped offsets. The open transactions are aborted, because their markers may be among those offsets.
    fn skip(&self, state: &LinkState, now: Timestamp) -> Steps {
        let up_to = state.skipped_up_to;
        if up_to <= state.first_offset {
            return vec![CopyStep::GapUpTo(up_to)];
        }

        let mut steps = self.aborts(now);
        if self.position.end_offset + (steps.len() as u64) < up_to {
            let (bytes, info) = foreign::filler();
            steps.push(CopyStep::GapUpTo(Offset(up_to.0 - 1)));
            steps.push(CopyStep::Batch(info, Payload::Batch(bytes)));
        }

        steps
    }

    fn close(&self, state: LinkState, now: Timestamp) -> CopyAction {
        let offset = self.position.end_offset;

        // This partition was added after the link had ended, or was recovered without any copied record.
        if matches!(self.policy.phase, CopyPhase::Ended(_)) && self.logged_state().is_none() {
            return CopyAction::Finish(CopyEnd {
                offset,
                aborted_transactions: 0,
            });
        }

        let end = match state.stage {
            CopyStage::Closed(end) => return CopyAction::Finish(end),
            CopyStage::Closing(end) => end,
            CopyStage::Copying | CopyStage::Diverged => CopyEnd {
                offset,
                aborted_transactions: u32::try_from(self.position.open.len()).unwrap_or(u32::MAX),
            },
        };

        let enter = |stage| CopyStep::State(LinkState { stage, ..state });
        let mut steps = Steps::new();
        if state.stage != CopyStage::Closing(end) {
            steps.push(enter(CopyStage::Closing(end)));
        }
        steps.extend(self.aborts(now));

        // Both clusters may issue the same producer ids, so a local batch could otherwise pass for a duplicate.
        steps.push(CopyStep::ForgetProducers);
        steps.push(enter(CopyStage::Closed(end)));
        CopyAction::Append(steps)
    }

    fn aborts(&self, now: Timestamp) -> Steps {
        let abort = Marker {
            outcome: Outcome::Abort,
            serial: Serial::NONE,
            coordinator_epoch: 0,
        };

        self.position
            .open
            .iter()
            .map(|producer| marker::build(*producer, abort, now))
            .map(|(bytes, info)| CopyStep::Batch(info, Payload::Batch(bytes)))
            .collect()
    }
}

/// Returns whether records are missing within a batch, or between the offset `end` and that batch.
fn shows_compaction(batch: &ForeignBatch, end: Offset) -> bool {
    batch.is_thinned || batch.base_offset > end
}

/// Applies a batch to the set of producers that have an open transaction.
fn track_transactions(
    open: &mut BTreeSet<ProducerId>,
    batch: &ForeignBatch,
) -> Result<(), StopCause> {
    if batch.emptied_marker_of.is_some_and(|id| open.contains(&id)) {
        return Err(StopCause::LostMarker);
    }

    match (batch.info.role, batch.info.producer) {
        (BatchRole::Transactional, Some(producer)) => open.insert(producer.id),
        (BatchRole::Marker(_), Some(producer)) => open.remove(&producer.id),
        (BatchRole::Plain, _) | (_, None) => return Ok(()),
    };

    if open.len() > OPEN_TRANSACTIONS_MAX {
        return Err(StopCause::TooManyTransactions);
    }

    Ok(())
}
