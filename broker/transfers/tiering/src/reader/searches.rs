//! Offset queries over the records below a partition's local start offset.

use super::RemoteLog;
use super::rescan::Rescan;
use crate::bucket::BucketError;
use crate::folder::ChunkSource;
use crate::object::NO_TIMESTAMP;
use raftline_proto::batch::{self, BatchHeader};
use raftline_proto::ids::{Offset, Term};
use raftline_proto::limits::BATCH_DECOMPRESSED_BYTES_MAX;
use raftline_proto::manifest::Row;
use raftline_proto::time::Timestamp;
use raftline_shard::types::Tiers;
use std::ops::Range;

impl<S: ChunkSource> RemoteLog<'_, S> {
    /// Returns the first remote record with this timestamp or a later one.
    pub async fn offset_at(
        &self,
        tiers: &Tiers,
        time: Timestamp,
    ) -> Result<Option<(Offset, Timestamp)>, BucketError> {
        let offsets = tiers.offsets.start_offset..tiers.local_start;
        let mut from = offsets.start;
        let mut rescan = Rescan::default();

        loop {
            let matches = |row: &Row| {
                (row.max_timestamp >= time || rescan.doubts_row(row, time))
                    && row.from < offsets.end
            };
            let Some(row) = self.next_row(&tiers.manifest, from, matches).await? else {
                return Ok(None);
            };

            for block in self.footer(&row).await?.blocks {
                let may_match =
                    block.max_timestamp >= time || rescan.doubts_block(&row, &block, time);
                if may_match && block.up_to > from && from < offsets.end {
                    for (header, batch) in self.block(block).await? {
                        if header.next_offset() > from
                            && header.base_offset < offsets.end
                            && rescan.max_timestamp(&row, &header, &batch) >= time
                            && let Some(found) = first_record_at(&header, &batch, &offsets, time)
                        {
                            return Ok(Some(found));
                        }
                    }
                }
                from = from.max(block.up_to);
            }
            from = row.up_to;
        }
    }

    /// Returns the log's first record with the greatest timestamp, given that of the `local` records.
    pub async fn newest(
        &self,
        tiers: &Tiers,
        local: Option<(Offset, Timestamp)>,
    ) -> Result<Option<(Offset, Timestamp)>, BucketError> {
        let start = tiers.offsets.start_offset;
        let mut greatest = local.map_or(NO_TIMESTAMP, |record| record.1);
        let mut rescan = Rescan::default();

        // Only the first page, object, block and batch can hold deleted records, whose timestamps do not count.
        let mut rows: Vec<Row> = tiers
            .manifest
            .rows
            .iter()
            .filter(|row| row.up_to > start)
            .copied()
            .collect();
        while let Some(row) = rows.pop() {
            let is_doubtful = row.from < tiers.local_start && rescan.doubts_row(&row, greatest);
            if (row.max_timestamp <= greatest && !is_doubtful) || row.up_to <= start {
                continue;
            }

            if row.from >= start && !is_doubtful {
                greatest = row.max_timestamp;
            } else if row.is_page() {
                rows.extend(self.page(&row).await?);
            } else {
                greatest = self
                    .greatest_from(&row, start, greatest, &mut rescan)
                    .await?;
            }
        }

        Ok(self.offset_at(tiers, greatest).await?.or(local))
    }

    /// Returns the latest term up to `term` and its end, for a partition whose local records are all from later terms.
    /// Returns `None` if the remote records are too.
    pub async fn end_of_term(
        &self,
        tiers: &Tiers,
        term: Term,
    ) -> Result<Option<(Term, Offset)>, BucketError> {
        let manifest = &tiers.manifest;
        let start = tiers.offsets.start_offset;

        let mut end = tiers.local_start;
        if let Some(row) = self
            .next_row(manifest, start, |row| row.last_term > term)
            .await?
        {
            let later = self
                .footer(&row)
                .await?
                .terms
                .into_iter()
                .find(|first| first.0 > term);
            end = later.map_or(end, |first| first.1.min(end));
        }
        if end <= start {
            return Ok(None);
        }

        let Some(row) = self.next_row(manifest, Offset(end.0 - 1), |_| true).await? else {
            return Ok(Some((term, end)));
        };
        let latest = self
            .footer(&row)
            .await?
            .terms
            .into_iter()
            .rfind(|first| first.0 <= term);
        Ok(Some((latest.map_or(term, |first| first.0), end)))
    }

    /// Returns the greatest timestamp of an object's records from `start` on, or `greatest` if that is greater.
    async fn greatest_from(
        &self,
        row: &Row,
        start: Offset,
        mut greatest: Timestamp,
        rescan: &mut Rescan,
    ) -> Result<Timestamp, BucketError> {
        let mut blocks = self.footer(row).await?.blocks;
        blocks.retain(|block| block.up_to > start);

        while let Some(block) = blocks.pop() {
            let has_deleted_records = blocks.is_empty() && row.from < start;
            if !has_deleted_records && !rescan.doubts_block(row, &block, greatest) {
                greatest = greatest.max(block.max_timestamp);
                continue;
            }

            for (header, batch) in self.block(block).await? {
                if header.base_offset >= start {
                    greatest = greatest.max(rescan.max_timestamp(row, &header, &batch));
                } else if header.next_offset() > start {
                    for (_, time) in records_of(&batch, &(start..row.up_to)) {
                        greatest = greatest.max(time);
                    }
                }
            }
        }

        Ok(greatest)
    }
}

/// Returns a batch's first record at or after `time`. If the records are unreadable or older than declared, returns the
/// batch's first offset, as a local search does.
fn first_record_at(
    header: &BatchHeader,
    batch: &[u8],
    offsets: &Range<Offset>,
    time: Timestamp,
) -> Option<(Offset, Timestamp)> {
    let found = records_of(batch, offsets)
        .into_iter()
        .find(|record| record.1 >= time);
    let is_whole = header.base_offset >= offsets.start && header.record_count > 0;

    found.or(is_whole.then_some((header.base_offset, time)))
}

/// Returns the offset and timestamp of a batch's readable records within `offsets`.
fn records_of(batch: &[u8], offsets: &Range<Offset>) -> Vec<(Offset, Timestamp)> {
    let mut records = Vec::new();
    let _ = batch::scan(batch, BATCH_DECOMPRESSED_BYTES_MAX, &mut |_, record| {
        if offsets.contains(&record.offset) {
            records.push((record.offset, record.timestamp));
        }
        Ok(())
    });

    records
}
