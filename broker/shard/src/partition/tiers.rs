//! Keeps a partition's manifest, and handles the requests of the task that uploads (docs/internals/tiering.md).

use super::Partition;
use super::marks::Mark;
use super::produce::not_proposed;
use super::producers::SnapshotPosition;
use crate::group::context::Context;
use crate::group::parked_requests::Parking;
use crate::group::tail::{Tail, TailBody};
use crate::limits::{
    PARKED_TIER_REQUESTS_MAX, UPLOAD_CONFIRMATION_TIME, UPLOAD_WAIT_MAX, URGENT_UPLOAD_WAIT_MAX,
};
use crate::types::{
    DiskSpace, Effect, Hold, ProduceError, Reply, RequestId, TierAction, TierRequest, TierStatus,
    Tiers,
};
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use core::time::Duration;
use raftline_proto::command::Command;
use raftline_proto::entry::EntryBody;
use raftline_proto::ids::{Index, Offset};
use raftline_proto::manifest::{Manifest, ManifestChange, Revision, Splice};
use raftline_proto::time::Monotonic;
use raftline_raft::types::ProposeError;

/// The manifests in a partition's log, and the waiting requests. It allocates nothing without a bucket.
#[derive(Debug, Default)]
pub(crate) struct Uploads {
    state: Option<Box<UploadState>>,
    pub requests: Parking<()>,
}

#[derive(Debug, Default)]
struct UploadState {
    committed: Option<LoggedManifest>,
    /// The manifest after each uncommitted change, oldest first.
    pending: VecDeque<LoggedManifest>,
    cut_hold_until: Monotonic,
    base_hold_until: Monotonic,
    /// The position through which the leader compacts once it is uploaded.
    awaited: Option<Mark>,
    /// Since when a compaction that `max.compaction.lag.ms` demands has been waiting.
    urgent_since: Option<Monotonic>,
    /// The offset below which local retention waits for the uploader to find the objects in the bucket.
    unconfirmed_below: Option<Offset>,
    /// The offset below which the uploader has found them, and the time until which that counts.
    confirmation: Option<(Offset, Monotonic)>,
}

/// A manifest, as of one entry of the log.
#[derive(Clone, Debug)]
pub(crate) struct LoggedManifest {
    index: Index,
    /// The last snapshot, from which a restart rebuilds this manifest.
    pub snapshot: SnapshotPosition,
    pub manifest: Arc<Manifest>,
}

impl Uploads {
    /// Returns the manifest at the end of the log.
    pub fn last(&self) -> Option<&LoggedManifest> {
        let state = self.state.as_ref()?;
        state.pending.back().or(state.committed.as_ref())
    }

    pub fn last_committed(&self) -> Option<&LoggedManifest> {
        self.state.as_ref()?.committed.as_ref()
    }

    /// Tracks an appended change. A change whose predecessors have left the log is ignored, because a snapshot follows.
    pub fn appended(&mut self, place: SnapshotPosition, change: &ManifestChange) {
        let changed = match (change, self.last()) {
            (ManifestChange::Snapshot(manifest), _) => Some((place, Arc::clone(manifest))),
            (ManifestChange::Splice(splice), Some(last)) => last
                .manifest
                .spliced(splice)
                .map(|manifest| (last.snapshot, Arc::new(manifest))),
            (&ManifestChange::LocalStart(offset), Some(last)) => {
                // A salvaged log can lack the splices that covered this offset.
                let local_start = offset
                    .min(last.manifest.stable())
                    .max(last.manifest.local_start);
                let manifest = Manifest {
                    local_start,
                    ..Manifest::clone(&last.manifest)
                };
                Some((last.snapshot, Arc::new(manifest)))
            }
            (ManifestChange::Splice(_) | ManifestChange::LocalStart(_), None) => None,
        };

        if let Some((snapshot, manifest)) = changed {
            let state = self.state.get_or_insert_default();
            state.pending.push_back(LoggedManifest {
                index: place.index,
                snapshot,
                manifest,
            });
        }
    }

    /// Forgets the changes at `index` and later, which were truncated from the log.
    pub fn dropped(&mut self, index: Index) {
        if let Some(state) = &mut self.state {
            state.pending.retain(|logged| logged.index < index);
        }
    }

    /// Forgets the manifest, because the log was discarded.
    pub fn reset(&mut self) {
        self.state = None;
    }

    /// Returns whether a backup needs records below `offset` that are not uploaded yet.
    pub fn holds_records<P>(&self, offset: Offset, context: &Context<'_, '_, P>) -> bool {
        self.has_cut(context.now().monotonic)
            && self.uploaded_up_to() < Some(offset)
            && context.admission().disk == DiskSpace::Enough
    }

    /// Returns the age at which a compaction becomes urgent, given `max.compaction.lag.ms`. It is earlier than that
    /// deadline by twice the wait for an upload, which leaves time for the periodic checks before and after the wait.
    pub fn urgent_age_ms(&self, lag_max_ms: i64) -> i64 {
        let wait = self.urgent_wait(lag_max_ms);
        lag_max_ms - i64::try_from(2 * wait.as_millis()).unwrap_or(0)
    }

    /// Returns how far the leader may compact if it wants to compact through `wanted` now, or `None` if it must wait.
    /// Compaction stays within the uploaded records, so that the bucket receives every change without a new base.
    /// `urgent_lag_ms` is `max.compaction.lag.ms`, if that demands this compaction.
    pub fn compactable(
        &mut self,
        wanted: Mark,
        compacted_up_to: Offset,
        urgent_lag_ms: Option<i64>,
        disk: DiskSpace,
    ) -> Option<Mark> {
        let now = wanted.at;
        let urgent_wait = urgent_lag_ms.map(|lag_ms| self.urgent_wait(lag_ms));

        // If compaction has already passed the uploads, the next upload is a base anyway.
        let uploaded = self.uploaded_up_to().filter(|end| *end >= compacted_up_to);
        let Some(state) = self.state.as_mut().filter(|_| disk == DiskSpace::Enough) else {
            return Some(wanted);
        };

        state.urgent_since = urgent_wait.and(state.urgent_since.or(Some(now)));
        let urgent_for = state.urgent_since.map(|since| now.since(since));
        if state.is_held(now) && urgent_for < Some(URGENT_UPLOAD_WAIT_MAX) {
            return None;
        }

        // A busy log always has newer records than its last upload, so the leader keeps waiting for the same ones.
        state
            .awaited
            .take_if(|mark| mark.end_offset <= compacted_up_to);
        let awaited = *state.awaited.get_or_insert(wanted);
        let is_late = now >= awaited.at + UPLOAD_WAIT_MAX
            || urgent_wait.is_some() && urgent_for >= urgent_wait;

        let allowed = if uploaded.is_none_or(|end| end >= wanted.end_offset) {
            wanted
        } else if uploaded >= Some(awaited.end_offset) {
            awaited
        } else if is_late {
            wanted
        } else {
            return None;
        };

        state.awaited = None;
        state.urgent_since = None;
        Some(allowed)
    }

    /// Returns whether [`Uploads::compactable`] has made the leader wait, or would.
    pub fn delays_compaction(&self, now: Monotonic) -> bool {
        self.state
            .as_ref()
            .is_some_and(|state| state.awaited.is_some() || state.is_held(now))
    }

    /// Returns how far local retention may delete now, if it wants to delete below `wanted`. The log's record of an
    /// upload does not prove that the object still exists, so the uploader is asked to confirm the rest.
    pub fn confirmed_part(&mut self, wanted: Option<Offset>, now: Monotonic) -> Option<Offset> {
        let state = self.state.as_mut()?;
        let confirmation = state.confirmation.filter(|(_, until)| now < *until);
        let confirmed = wanted.min(confirmation.map(|(offset, _)| offset));

        state.unconfirmed_below = if confirmed < wanted { wanted } else { None };
        confirmed
    }

    fn uploaded_up_to(&self) -> Option<Offset> {
        Some(self.last_committed()?.manifest.offsets()?.end)
    }

    /// Returns how long an urgent compaction waits for an upload. A short deadline leaves no time for that.
    fn urgent_wait(&self, lag_max_ms: i64) -> Duration {
        let lag_max = Duration::from_millis(u64::try_from(lag_max_ms).unwrap_or(0));
        if self.uploaded_up_to().is_some() && lag_max >= 4 * URGENT_UPLOAD_WAIT_MAX {
            return URGENT_UPLOAD_WAIT_MAX;
        }

        Duration::ZERO
    }

    fn is_upload_awaited(&self) -> bool {
        let awaited = self.state.as_ref().and_then(|state| state.awaited);
        awaited.map(|mark| mark.end_offset) > self.uploaded_up_to()
    }

    fn has_cut(&self, now: Monotonic) -> bool {
        self.state
            .as_ref()
            .is_some_and(|state| now < state.cut_hold_until)
    }
}

impl UploadState {
    fn is_held(&self, now: Monotonic) -> bool {
        now < self.cut_hold_until.max(self.base_hold_until)
    }
}

impl Partition {
    /// Handles a request about the manifest.
    pub fn tier_request<P>(&mut self, tier: TierRequest, context: &mut Context<'_, '_, P>) {
        let TierRequest {
            request, deadline, ..
        } = tier;
        if let Err(why) = self.apply_tier_action(tier, context) {
            context.effect(answer(request, Err(why)));
            return;
        }

        let last = context.tail().pending().next_back().map(|entry| entry.id);
        match last {
            Some(entry) => self.uploads.requests.park(request, entry, deadline, ()),
            None => self.report_tiers(request, context),
        }
    }

    /// Answers the requests that waited for the entries through `index`, which are applied.
    pub fn acknowledge_tier_requests<P>(&mut self, index: Index, context: &mut Context<'_, '_, P>) {
        while let Some(parked) = self.uploads.requests.take_through(index) {
            self.report_tiers(parked.request, context);
        }
    }

    /// Applies the committed change of the manifest at `index`.
    pub fn manifest_committed<P>(&mut self, index: Index, context: &mut Context<'_, '_, P>) {
        let Some(state) = &mut self.uploads.state else {
            return;
        };
        let Some(logged) = state.pending.pop_front_if(|logged| logged.index <= index) else {
            return;
        };

        let local_start = context.tail().local_start();
        context.trim_to(logged.manifest.start_offset);
        context.trim_local(logged.manifest.local_start);
        state.committed = Some(logged);

        if context.is_open() && context.tail().local_start() > local_start {
            self.trim_files(index, context);
            self.schedule_recheck(context);
        }

        self.resume_held_retention(context);
        self.retention.check_soon();
    }

    /// Repeats the manifest, if there is one, so that the entries before it may be removed.
    pub fn propose_manifest_snapshot<P>(
        &self,
        context: &mut Context<'_, '_, P>,
    ) -> Result<(), ProposeError> {
        match self.uploads.last() {
            Some(last) => propose_snapshot(Manifest::clone(&last.manifest), context),
            None => Ok(()),
        }
    }

    /// Returns the reply that sends a reader to the bucket.
    pub fn remote_reply<P>(&self, request: RequestId, tail: &Tail) -> Effect<P> {
        Effect::Reply {
            request,
            reply: Reply::Remote(Box::new(self.tiers(tail))),
        }
    }

    fn tiers(&self, tail: &Tail) -> Tiers {
        let committed = self.uploads.last_committed();

        Tiers {
            offsets: self.offsets(tail),
            local_start: tail.local_start(),
            manifest: committed
                .map(|logged| Arc::clone(&logged.manifest))
                .unwrap_or_default(),
        }
    }

    fn report_tiers<P>(&self, request: RequestId, context: &mut Context<'_, '_, P>) {
        let status = TierStatus {
            tiers: self.tiers(context.tail()),
            term: context.term(),
            committed_bytes: self.committed_bytes,
            compacted_up_to: self.compaction.end_offset(),
            tombstones_before: self.compaction.rule().tombstones_before,
            is_compacting: self.compaction.outstanding().is_some(),
            is_upload_awaited: self.uploads.is_upload_awaited(),
            has_cut: self.uploads.has_cut(context.now().monotonic),
            unconfirmed_below: self
                .uploads
                .state
                .as_ref()
                .and_then(|state| state.unconfirmed_below),
            link: self.copies.last_committed().map(|logged| logged.state),
        };

        context.effect(answer(request, Ok(Box::new(status))));
    }

    fn apply_tier_action<P>(
        &mut self,
        tier: TierRequest,
        context: &mut Context<'_, '_, P>,
    ) -> Result<(), ProduceError> {
        let term = context.term();
        if !context.leads() || term != tier.in_term || context.read_access().is_err() {
            return Err(ProduceError::NotLeader {
                leader: context.leader(),
                term,
            });
        }
        if context.admission().draining {
            return Err(ProduceError::Stopping);
        }
        if context.is_recovering() || self.uploads.requests.len() >= PARKED_TIER_REQUESTS_MAX {
            return Err(ProduceError::Busy);
        }

        let proposed = match tier.action {
            TierAction::Query => Ok(()),
            TierAction::Splice(splice) => self.propose_splice(splice, context),
            TierAction::Clear => self.propose_empty_manifest(context),
            TierAction::Hold(hold, duration) => {
                let until = context.now().monotonic + duration;
                let state = self.uploads.state.get_or_insert_default();
                match hold {
                    Hold::Cut => state.cut_hold_until = until,
                    Hold::Base => state.base_hold_until = until,
                }
                Ok(())
            }
            TierAction::ConfirmUploads(offset) => {
                let until = context.now().monotonic + UPLOAD_CONFIRMATION_TIME;
                let state = self.uploads.state.get_or_insert_default();
                state.confirmation = Some((offset, until));
                state.unconfirmed_below = None;

                // The next periodic check may come after the confirmation has expired.
                self.measure_local(context);
                Ok(())
            }
        };

        proposed.map_err(|error| not_proposed(error, term))
    }

    fn propose_splice<P>(
        &self,
        splice: Splice,
        context: &mut Context<'_, '_, P>,
    ) -> Result<(), ProposeError> {
        let Some(last) = self.uploads.last() else {
            let first = Manifest::default()
                .spliced(&splice)
                .ok_or(ProposeError::Busy)?;
            return propose_snapshot(first, context);
        };

        let spliced = last.manifest.spliced(&splice).ok_or(ProposeError::Busy)?;
        let start_offset = context.tail().start_offset();
        let covers_remote_records = spliced.local_start <= start_offset
            || spliced.offsets().is_some_and(|offsets| {
                offsets.start <= start_offset && offsets.end >= spliced.local_start
            });
        if !covers_remote_records {
            return Err(ProposeError::Busy);
        }

        propose_change(ManifestChange::Splice(splice), context)
    }

    fn propose_empty_manifest<P>(
        &self,
        context: &mut Context<'_, '_, P>,
    ) -> Result<(), ProposeError> {
        let Some(LoggedManifest { manifest, .. }) = self.uploads.last() else {
            return Ok(());
        };

        let empty = Manifest {
            revision: Revision {
                term: context.term(),
                number: manifest.revision.number + 1,
            },
            start_offset: manifest.start_offset.max(manifest.local_start),
            ..Manifest::default()
        };
        propose_snapshot(empty, context)
    }
}

/// Returns the effect that replies to a request about the manifest.
pub(crate) fn answer<P>(
    request: RequestId,
    outcome: Result<Box<TierStatus>, ProduceError>,
) -> Effect<P> {
    Effect::Reply {
        request,
        reply: Reply::TierStatus(outcome),
    }
}

pub(super) fn propose_change<P>(
    change: ManifestChange,
    context: &mut Context<'_, '_, P>,
) -> Result<(), ProposeError> {
    context
        .propose(
            EntryBody::Command(Command::Manifest(Arc::new(change))),
            None,
        )
        .map(drop)
}

/// Proposes the whole manifest with the log start offset, which the first segment of a tiered log no longer shows.
fn propose_snapshot<P>(
    mut manifest: Manifest,
    context: &mut Context<'_, '_, P>,
) -> Result<(), ProposeError> {
    // Until a new leader has applied its log, it may take its first segment for the start of the log.
    if !context.has_applied_commit() {
        return Err(ProposeError::Busy);
    }

    let tail = context.tail();
    manifest.start_offset = manifest.start_offset.max(tail.start_offset());
    for entry in tail.pending() {
        if let TailBody::Command(Command::TrimTo { offset, .. }) = entry.body {
            manifest.start_offset = manifest.start_offset.max(offset);
        }
    }

    propose_change(ManifestChange::Snapshot(Arc::new(manifest)), context)
}
