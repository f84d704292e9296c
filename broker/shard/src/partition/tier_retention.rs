//! Retention for a tiered partition. Local retention leaves uploaded records to the bucket, and total retention counts
//! each byte once across both tiers. Total retention decides from the manifest alone, so it continues while the bucket
//! is down.

use super::Partition;
use super::retention::propose_trim;
use super::tiers::propose_change;
use crate::group::context::Context;
use crate::group::tail::Tail;
use crate::types::{Effect, ExpiredPrefix, LocalExtent};
use raftline_proto::command::TrimReason;
use raftline_proto::ids::Offset;
use raftline_proto::manifest::{Manifest, ManifestChange};
use raftline_proto::time::Timestamp;

impl Partition {
    /// Returns whether local retention can remove uploaded records as time passes.
    pub fn has_ageing_uploads(&self, tail: &Tail) -> bool {
        self.settings.local_retention_ms.is_some()
            && self
                .uploads
                .last()
                .is_some_and(|last| last.manifest.stable() > tail.local_start())
    }

    /// Starts the leader's check of a tiered partition, which [`Partition::local_measured`] completes.
    pub fn measure_local<P>(&self, context: &mut Context<'_, '_, P>) {
        let settings = &self.settings;
        let has_limits =
            settings.local_retention_ms.is_some() || settings.local_retention_bytes.is_some();
        if self.uploads.last().is_none() || !(has_limits || context.tail().has_remote_records()) {
            return;
        }

        context.effect(Effect::MeasureLocal {
            group: context.id(),
            older_than: age_limit(settings.local_retention_ms, context),
            bytes_max: settings.local_retention_bytes,
            up_to: context.tail().applied().next(),
        });
    }

    /// Returns the age limit for deleting local segments with their records. That also deletes all remote records, so
    /// there is none while one of those is younger.
    pub fn segment_age_limit<P>(&self, context: &Context<'_, '_, P>) -> Option<Timestamp> {
        let limit = age_limit(self.settings.retention_ms, context)?;
        let Some(last) = self.uploads.last() else {
            return Some(limit);
        };

        let tail = context.tail();
        let mut remote = last
            .manifest
            .rows
            .iter()
            .filter(|row| row.up_to > tail.start_offset() && row.from < tail.local_start());
        let keeps_remote = tail.has_remote_records() && remote.any(|row| row.age_origin() >= limit);

        (context.has_applied_commit() && !keeps_remote).then_some(limit)
    }

    /// Proposes to delete expired remote records, and to leave more records to the bucket.
    pub fn local_measured<P>(&mut self, extent: LocalExtent, context: &mut Context<'_, '_, P>) {
        let Some(last) = self.uploads.last() else {
            return;
        };
        if !context.has_applied_commit() || context.admission().draining {
            return self.schedule_recheck(context);
        }

        let expired = self.expired_rows(&last.manifest, extent, context);
        let wanted = self.next_local_start(&last.manifest, extent, context);
        let current = last.manifest.local_start.max(context.tail().local_start());
        let local_start = self
            .uploads
            .confirmed_part(wanted, context.now().monotonic)
            .filter(|offset| *offset > current);

        // If a proposal fails as busy or during a leadership transfer, the next check retries it.
        if let Some(offset) = local_start {
            // The snapshot is for this offset or the expired rows, whichever needs the later one.
            let kept = expired.map_or(offset, |expired| expired.below.max(offset));
            let _ = self
                .producer_snapshot_above_offset(kept, context)
                .and_then(|()| propose_change(ManifestChange::LocalStart(offset), context))
                .and_then(|()| expired.map_or(Ok(()), |expired| propose_trim(expired, context)));
            self.schedule_recheck(context);
        } else {
            self.appraised(expired, context);
        }
    }

    fn expired_rows<P>(
        &self,
        manifest: &Manifest,
        extent: LocalExtent,
        context: &Context<'_, '_, P>,
    ) -> Option<ExpiredPrefix> {
        let tail = context.tail();
        if !tail.has_remote_records() {
            return None;
        }

        // The uploader cannot do this by dropping all rows if the topic is still uploaded for backups.
        if self.settings.discards_remote {
            return Some(ExpiredPrefix {
                below: manifest.local_start.max(tail.local_start()),
                reason: TrimReason::Asked,
            });
        }

        let older_than = age_limit(self.settings.retention_ms, context);
        let start_offset = tail.start_offset();

        // Only whole rows count, because an estimate for a part of one could leave less than `retention.bytes`.
        let bytes_after = |offset: Offset| -> u64 {
            let rows = manifest.rows.iter().filter(|row| row.up_to > offset);
            rows.map(|row| row.batch_bytes).sum()
        };
        let local_only_bytes = extent.bytes.saturating_sub(bytes_after(extent.from));
        let mut uploaded_bytes = bytes_after(start_offset);
        let mut expired: Option<ExpiredPrefix> = None;

        for row in manifest
            .rows
            .iter()
            .filter(|row| row.up_to > start_offset && row.from < tail.local_start())
        {
            uploaded_bytes -= row.batch_bytes;
            let bytes_left = if row.up_to <= extent.from {
                uploaded_bytes + local_only_bytes
            } else {
                uploaded_bytes
            };

            let exceeds_size = self
                .settings
                .retention_bytes
                .is_some_and(|max| bytes_left >= max);
            let earlier = expired.map(|prefix| prefix.reason);

            match row_expiry(row.age_origin(), older_than, exceeds_size, earlier) {
                RowExpiry::Expired(reason) => {
                    let below = row.up_to;
                    expired = Some(ExpiredPrefix { below, reason });
                }
                RowExpiry::WithNextRow => {}
                RowExpiry::Kept => break,
            }
        }

        expired
    }

    fn next_local_start<P>(
        &self,
        manifest: &Manifest,
        extent: LocalExtent,
        context: &Context<'_, '_, P>,
    ) -> Option<Offset> {
        // The upload's time also counts, or a record from the future would stay on disk.
        let older_than = age_limit(self.settings.local_retention_ms, context);
        let old_rows = manifest
            .rows
            .iter()
            .take_while(|row| Some(row.uploaded_at) < older_than);
        let expired_below = extent
            .expired_below
            .max(old_rows.last().map(|row| row.up_to))?;

        // A reader of the bucket must find the outcome of every transaction there.
        // The manifest does not know an open transaction whose records were deleted before their upload.
        let tail = context.tail();
        let offset = expired_below
            .min(manifest.stable())
            .min(self.last_stable_offset(tail));
        let is_covered = manifest.offsets()?.start <= tail.start_offset();

        (is_covered && offset > manifest.local_start.max(tail.local_start())).then_some(offset)
    }
}

#[derive(Debug, PartialEq, Eq)]
enum RowExpiry {
    /// The reason holds for this row and all earlier ones.
    Expired(TrimReason),
    /// The row has no record, and so no age. A consumer positioned there must not go out of range early.
    WithNextRow,
    Kept,
}

/// Judges a row by the rules for a local segment. `earlier` is the reason why the rows before it expire.
fn row_expiry(
    age_origin: Timestamp,
    older_than: Option<Timestamp>,
    exceeds_size: bool,
    earlier: Option<TrimReason>,
) -> RowExpiry {
    let has_records = age_origin != Timestamp(i64::MIN);
    let is_old = has_records && Some(age_origin) < older_than;

    // An old row after younger ones waits for the next check, so that each deletion reports its true reason.
    if is_old && earlier != Some(TrimReason::Size) {
        RowExpiry::Expired(TrimReason::Age)
    } else if exceeds_size {
        RowExpiry::Expired(TrimReason::Size)
    } else if has_records {
        RowExpiry::Kept
    } else {
        RowExpiry::WithNextRow
    }
}

/// Returns the time before which records have this age. There is none while the clock is distrusted, because a clock
/// that is days ahead would delete everything.
fn age_limit<P>(age_ms: Option<i64>, context: &Context<'_, '_, P>) -> Option<Timestamp> {
    let now = context.now();
    let limit = Timestamp(now.wall.get().saturating_sub(age_ms?));

    context
        .peers()
        .is_clock_trusted(context.node(), now, &context.config().timings)
        .then_some(limit)
}

#[cfg(test)]
mod tests {
    use super::RowExpiry::{Expired, Kept, WithNextRow};
    use super::TrimReason::{Age, Size};
    use super::{Timestamp, row_expiry};

    const LIMIT: Option<Timestamp> = Some(Timestamp(100));
    const OLD: Timestamp = Timestamp(99);
    const EMPTY: Timestamp = Timestamp(i64::MIN);

    #[test]
    fn young_rows_are_never_reported_as_too_old() {
        assert_eq!(row_expiry(OLD, LIMIT, true, None), Expired(Age));
        assert_eq!(row_expiry(OLD, LIMIT, true, Some(Size)), Expired(Size));
        assert_eq!(row_expiry(OLD, LIMIT, false, Some(Size)), Kept);
        assert_eq!(row_expiry(Timestamp(100), LIMIT, false, Some(Age)), Kept);
    }

    #[test]
    fn row_without_records_has_no_age() {
        assert_eq!(row_expiry(EMPTY, LIMIT, false, None), WithNextRow);
        assert_eq!(row_expiry(EMPTY, LIMIT, true, None), Expired(Size));
    }
}
