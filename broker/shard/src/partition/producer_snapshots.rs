//! Decides when the leader writes a snapshot of the idempotent producers' state, and how much of the log is kept for
//! that snapshot (docs/decisions/0008). `producers.rs` builds and reads the snapshots.
//!
//! The leader writes a snapshot before each command that removes entries. No replica removes entries at or above its
//! last committed snapshot. If a segment is kept only for that reason, the executor reports it, and the leader writes a
//! new snapshot so that the segment can be removed.
//!
//! A snapshot also repeats the link's state and the manifest, if the partition has them, in further entries.

use super::Partition;
use super::copies::LoggedState;
use super::producers::SnapshotPosition;
use super::retention::PendingTrim;
use super::tiers::LoggedManifest;
use crate::group::context::Context;
use crate::group::tail::{Tail, TailEntry};
use alloc::sync::Arc;
use raftline_proto::command::Command;
use raftline_proto::entry::EntryBody;
use raftline_proto::ids::{Index, Offset};
use raftline_proto::producers::ProducerState;
use raftline_raft::types::ProposeError;

impl Partition {
    /// Ensures that the log has a snapshot of the idempotent producers' state above `through`, before a compaction
    /// through that index is proposed.
    ///
    /// If an earlier snapshot exists, a new one is written even when all producers have expired. Otherwise a restart
    /// would restore expired producers from their remaining batches, with outdated sequence numbers.
    pub fn producer_snapshot_above<P>(
        &mut self,
        through: Index,
        context: &mut Context<'_, '_, P>,
    ) -> Result<(), ProposeError> {
        let wanted = match self.last_snapshot() {
            Some(place) => place.index <= through,
            None => self.needs_snapshots(),
        };
        if wanted {
            self.propose_producer_snapshot(context)
        } else {
            Ok(())
        }
    }

    /// Ensures that the log has a snapshot of the idempotent producers' state at or above `offset`, before the deletion
    /// of the records below it is proposed. Their segments are kept until such a snapshot exists.
    pub fn producer_snapshot_above_offset<P>(
        &mut self,
        offset: Offset,
        context: &mut Context<'_, '_, P>,
    ) -> Result<(), ProposeError> {
        let stands = self
            .last_snapshot()
            .is_some_and(|place| place.offset >= offset);
        if !self.needs_snapshots() || stands {
            Ok(())
        } else {
            self.propose_producer_snapshot(context)
        }
    }

    /// Handles the executor's report that segments below `up_to` could not be removed, only because the log must be
    /// kept from the last snapshot of the idempotent producers' state.
    pub fn trim_held<P>(&mut self, up_to: Index, context: &mut Context<'_, '_, P>) {
        if !context.is_open() {
            return;
        }

        if self
            .committed_snapshot()
            .is_some_and(|place| place.index >= up_to)
        {
            // A newer snapshot was committed while the report was on its way.
            self.resume_retention(context);
            return;
        }

        let under_way = self
            .last_snapshot()
            .is_some_and(|place| place.index >= up_to);
        self.retention.held = PendingTrim::ForSnapshot;

        if context.leads() && !context.admission().draining && !under_way {
            // If the proposal fails as busy or during a leadership transfer, the next check retries it.
            let _ = self.propose_producer_snapshot(context);
        }
    }

    /// Applies a committed snapshot of the idempotent producers' state, and resumes any retention that waited for it.
    pub fn producer_snapshot_committed<P>(
        &mut self,
        place: SnapshotPosition,
        producers: &[ProducerState],
        context: &mut Context<'_, '_, P>,
    ) {
        self.producers.producer_snapshot_committed(place, producers);
        self.transactions
            .restore(producers, context.now().monotonic);
        self.resume_held_retention(context);
    }

    /// Resumes the retention that waited for a snapshot.
    pub fn resume_held_retention<P>(&mut self, context: &mut Context<'_, '_, P>) {
        if self.retention.held == PendingTrim::ForSnapshot {
            self.resume_retention(context);
        }
    }

    /// Returns the first entry that retention must keep so that a restart can rebuild the idempotent producers' state,
    /// if any.
    pub fn kept_from(&self, tail: &Tail) -> Option<Index> {
        let first = tail.start().previous.index.next();
        let has_state = self.producers.has_committed()
            || self.copies.last_committed().is_some()
            || self.uploads.last_committed().is_some();

        has_state.then(|| self.committed_snapshot().map_or(first, |place| place.index))
    }

    fn propose_producer_snapshot<P>(
        &mut self,
        context: &mut Context<'_, '_, P>,
    ) -> Result<(), ProposeError> {
        let expired = self.expired_through(context.now().monotonic);
        let producers = self.producers.to_snapshot(Some(expired));
        context.propose(EntryBody::Command(Command::Producers { producers }), None)?;

        if let Some(logged) = self.copies.last() {
            let state = Command::LinkState(Arc::new(logged.state));
            context.propose(EntryBody::Command(state), None)?;
        }

        self.propose_manifest_snapshot(context)
    }

    fn needs_snapshots(&self) -> bool {
        !self.producers.is_empty() || self.copies.last().is_some() || self.uploads.last().is_some()
    }

    /// Returns the position from which the log holds the whole state, committed or not.
    fn last_snapshot(&self) -> Option<SnapshotPosition> {
        Some(first_part(
            self.producers.last_snapshot()?,
            self.copies.last(),
            self.uploads.last(),
        ))
    }

    /// Returns the position from which the committed log holds the whole state.
    fn committed_snapshot(&self) -> Option<SnapshotPosition> {
        Some(first_part(
            self.producers.committed_snapshot()?,
            self.copies.last_committed(),
            self.uploads.last_committed(),
        ))
    }

    /// Tracks an appended log entry, if it holds a valid snapshot of the idempotent producers' state.
    pub fn producer_snapshot_appended(&mut self, entry: &TailEntry, command: &Command) {
        let place = SnapshotPosition {
            index: entry.id.index,
            offset: entry.base_offset,
        };

        match command {
            Command::Producers { producers }
                if refers_only_to_earlier_entries(producers, place.index) =>
            {
                self.producers.producer_snapshot_appended(place, producers);
            }
            Command::ForgetProducers { through } => {
                self.producers.sweep_appended(place.index, *through);
            }
            Command::Manifest(change) => self.uploads.appended(place, change),
            Command::LinkState(state) => self.copies.appended(place, **state),
            Command::Producers { .. }
            | Command::Compact { .. }
            | Command::TrimTo { .. }
            | Command::MachineSnapshot { .. } => {}
        }
    }
}

/// Returns whether a snapshot of the idempotent producers' state, stored at `index`, refers only to earlier entries.
pub(crate) fn refers_only_to_earlier_entries(
    producers: &Arc<[ProducerState]>,
    index: Index,
) -> bool {
    producers
        .iter()
        .all(|producer| producer.last_write().0.index < index)
}

fn first_part(
    snapshot: SnapshotPosition,
    link: Option<&LoggedState>,
    manifest: Option<&LoggedManifest>,
) -> SnapshotPosition {
    let others = [
        link.map(|logged| logged.place),
        manifest.map(|logged| logged.snapshot),
    ];

    others.into_iter().flatten().fold(snapshot, |one, other| {
        core::cmp::min_by_key(one, other, |place| place.index)
    })
}
