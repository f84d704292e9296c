//! Builds objects from the leader's log.

use super::{Archiver, LeaderLog, UploadError, has_remote_records, next_offset, next_revision};
use crate::limits::{BASE_HOLD, READ_BYTES, SCAN_BYTES_MAX};
use crate::object::{ObjectBuilder, OpenTransactions};
use bytes::Bytes;
use raftline_collections::CollectOrdered;
use raftline_proto::batch::{BatchHeader, RecordTimes};
use raftline_proto::ids::Offset;
use raftline_proto::manifest::{Frontier, ObjectKind, Row};
use raftline_shard::types::{FetchError, Hold, TierAction, TierStatus};
use std::ops::Range;
use std::time::Duration;

impl<L: LeaderLog> Archiver<L> {
    /// Replaces the object that holds `offset`, or its page if that is unreadable, by new uploads from the replica.
    ///
    /// # Errors
    /// [`UploadError::Removed`] if the replica no longer has those records.
    pub async fn repair(&mut self, offset: Offset) -> Result<(), UploadError> {
        let (status, at) = self.expose_row(offset).await?;
        let tiers = &status.tiers;
        let row = tiers.manifest.rows[at];
        if row.from < status.compacted_up_to && !has_remote_records(&status) {
            return self.upload_base().await;
        }

        // The transactions that are open at the row's start began at the previous row's last stable offset, or later.
        let start = tiers.offsets.start_offset;
        let mut from = tiers.manifest.rows[..at]
            .last()
            .map_or(row.from, |previous| previous.stable)
            .max(start);
        if from < tiers.local_start {
            return Err(UploadError::Removed);
        }

        let mut open = OpenTransactions::default();
        while from < row.from {
            let batches = self.read(from..row.from).await?;
            from = batches
                .last()
                .map_or(row.from, |(header, _)| header.next_offset());
            for (header, batch) in &batches {
                open.apply(header, batch)?;
            }
        }

        let mut rows = Vec::new();
        while from < row.up_to {
            let (replacement, _) = self
                .put_object(&status, from..row.up_to, &mut open, None)
                .await?;
            from = replacement.up_to;
            rows.push(replacement);
        }

        self.check_uncompacted(row.from).await?;
        let first = if row.from < start { 0 } else { at };
        self.replace_rows(&status, first..at + 1, rows).await
    }

    /// Uploads the next object, or a base if compaction has passed the uploads.
    pub(super) async fn upload(&mut self, status: &TierStatus) -> Result<(), UploadError> {
        let manifest = &status.tiers.manifest;
        let from = next_offset(status);
        if status.compacted_up_to > from {
            return self.upload_base().await;
        }

        // If retention has overtaken the uploads, all rows hold only deleted records.
        let count = manifest.rows.len();
        let (replaced, frontier) = match manifest.offsets() {
            Some(uploaded) if uploaded.end == from => (count..count, manifest.frontier.clone()),
            Some(_) | None => (0..count, Frontier::default()),
        };

        let mut open = OpenTransactions(frontier.open.into_iter().collect_map());
        let offsets = from..status.tiers.offsets.high_watermark;
        let (row, _) = self
            .put_object(status, offsets, &mut open, self.waiting_bytes(status))
            .await?;

        self.check_uncompacted(from).await?;
        self.splice(
            status,
            replaced,
            vec![row],
            frontier_of(open, frontier.compacted_up_to),
        )
        .await?;

        self.uploaded_bytes = match row.up_to == status.tiers.offsets.high_watermark {
            true => Some(status.committed_bytes),
            false => self.uploaded_bytes.map(|bytes| bytes + row.batch_bytes),
        };
        if self
            .waiting_bytes(status)
            .is_some_and(|bytes| bytes < self.policy.object_bytes)
        {
            self.waiting_since = None;
        }
        Ok(())
    }

    /// Replaces all rows by one version of the compacted log.
    pub(super) async fn upload_base(&mut self) -> Result<(), UploadError> {
        let outcome = self.upload_held_base().await;

        // The hold stays while a compaction finishes, or a busy log would always have begun the next one.
        if outcome != Err(UploadError::Compacting) {
            self.request(TierAction::Hold(Hold::Base, Duration::ZERO))
                .await?;
        }
        outcome
    }

    async fn upload_held_base(&mut self) -> Result<(), UploadError> {
        let hold = TierAction::Hold(Hold::Base, BASE_HOLD);
        let status = self.request(hold.clone()).await?;
        if status.is_compacting {
            return Err(UploadError::Compacting);
        }

        let offsets = status.tiers.offsets;
        let mut from = offsets.start_offset;
        let mut compacted_up_to = status.compacted_up_to;
        let mut open = OpenTransactions::default();
        let mut rows = Vec::new();

        while from < offsets.high_watermark {
            let (row, decided_up_to) = self
                .put_object(&status, from..offsets.high_watermark, &mut open, None)
                .await?;
            compacted_up_to = compacted_up_to.max(decided_up_to);
            from = row.up_to;
            rows.push(row);

            // A later compaction could remove the tombstone of a value that an earlier object holds.
            let later = self.request(hold.clone()).await?;
            if later.compacted_up_to != status.compacted_up_to
                || later.tombstones_before != status.tombstones_before
            {
                return Err(UploadError::Compacting);
            }
        }

        let all = 0..status.tiers.manifest.rows.len();
        self.splice(&status, all, rows, frontier_of(open, compacted_up_to))
            .await?;

        self.uploaded_bytes = Some(status.committed_bytes);
        self.waiting_since = None;
        Ok(())
    }

    /// Uploads one object with the first of these offsets. `known_bytes` is the size of all their batches.
    ///
    /// Also returns the offset after its last marker of a transaction with compacted records. A cut before that marker
    /// would abort the transaction, although compaction has removed the values that it replaced.
    async fn put_object(
        &mut self,
        status: &TierStatus,
        offsets: Range<Offset>,
        open: &mut OpenTransactions,
        known_bytes: Option<u64>,
    ) -> Result<(Row, Offset), UploadError> {
        let bytes_max = known_bytes
            .unwrap_or(u64::MAX)
            .clamp(1, self.policy.object_bytes);
        let _reservation = self.log.reserve(bytes_max).await;

        let id = self.new_id(next_revision(status), ObjectKind::Batches);
        let mut builder = ObjectBuilder::new(id);
        let mut up_to = offsets.start;
        let mut decided_up_to = Offset::ZERO;

        while up_to < offsets.end && builder.batch_bytes() < bytes_max {
            let space = bytes_max - builder.batch_bytes();
            let batches = self.read_with_times(up_to..offsets.end, space).await?;
            if batches.is_empty() {
                up_to = offsets.end;
            }

            for (header, batch, times) in batches {
                let first = header
                    .producer
                    .and_then(|producer| open.0.get(&producer.id));
                if header.attributes.is_control()
                    && first.is_some_and(|first| *first < status.compacted_up_to)
                {
                    decided_up_to = header.next_offset();
                }

                builder.push(&header, &batch, times, open.apply(&header, &batch)?);
                up_to = header.next_offset();
            }
        }

        // The partition forgets a transaction without a marker if a link or a salvage has dropped its records.
        let log = status.tiers.offsets;
        if up_to == log.high_watermark {
            open.0
                .retain(|_, first| log.start_offset.max(*first) >= log.last_stable_offset);
        }

        let (row, parts) = builder.finish(offsets.start..up_to, open, self.log.now().wall);

        self.bucket.put(&self.folder.key_of(id), parts).await?;
        Ok((row, decided_up_to))
    }

    /// Reads the first batches within `offsets`. Returns none only if there are only gaps.
    async fn read(&self, offsets: Range<Offset>) -> Result<Vec<(BatchHeader, Bytes)>, UploadError> {
        let fetched = self
            .log
            .read(offsets.start, READ_BYTES)
            .await
            .map_err(UploadError::Read)?;
        let mut batches = Vec::new();

        for batch in fetched.batches {
            let header = BatchHeader::decode(&batch)?;
            if header.base_offset < offsets.end {
                batches.push((header, batch));
            }
        }

        Ok(batches)
    }

    /// Reads the first batches within `offsets`, until they reach `bytes_max`, with their records' timestamps. A header
    /// can be wrong, and retention later decides without reading the object.
    async fn read_with_times(
        &self,
        offsets: Range<Offset>,
        bytes_max: u64,
    ) -> Result<Vec<(BatchHeader, Bytes, RecordTimes)>, UploadError> {
        let batches = self.read(offsets).await?;
        let now = self.log.now().wall;

        let scan = move || {
            let mut scanned = Vec::new();
            let mut bytes = 0;
            let mut work_bytes = 0;

            for (header, batch) in batches {
                let times = match header.record_count {
                    0 => RecordTimes::default(),
                    _ => RecordTimes::of(&batch, header.max_timestamp, now),
                };
                bytes += batch.len() as u64;
                work_bytes += times.work_bytes;
                scanned.push((header, batch, times));

                if bytes >= bytes_max || work_bytes >= SCAN_BYTES_MAX {
                    break;
                }
            }

            scanned
        };

        let scanned = self.log.compute(scan).await;
        scanned.ok_or(UploadError::Read(FetchError::Busy))
    }

    /// Confirms that compaction has not touched the records from `from` on, which were just read.
    async fn check_uncompacted(&self, from: Offset) -> Result<(), UploadError> {
        if self.status().await?.compacted_up_to > from {
            return Err(UploadError::Compacting);
        }

        Ok(())
    }
}

fn frontier_of(open: OpenTransactions, compacted_up_to: Offset) -> Frontier {
    Frontier {
        open: open.0.into_iter().collect(),
        compacted_up_to,
    }
}
