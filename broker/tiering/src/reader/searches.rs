//! Offset queries over the records below a partition's local start offset.

use super::RemoteLog;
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
        let matches = |row: &Row| row.max_timestamp >= time && row.from < offsets.end;

        while let Some(row) = self.next_row(&tiers.manifest, from, matches).await? {
            for block in self.footer(&row).await?.blocks {
                if block.max_timestamp >= time && block.up_to > from && from < offsets.end {
                    let batches = self.block(block).await?;
                    let found = batches
                        .iter()
                        .filter(|(header, _)| {
                            header.max_timestamp >= time
                                && header.next_offset() > from
                                && header.base_offset < offsets.end
                        })
                        .find_map(|(header, batch)| first_record_at(header, batch, &offsets, time));
                    if found.is_some() {
                        return Ok(found);
                    }
                }
                from = from.max(block.up_to);
            }
            from = row.up_to;
        }

        Ok(None)
    }

    /// Returns the log's first record with the greatest timestamp, given that of the `local` records.
    pub async fn newest(
        &self,
        tiers: &Tiers,
        local: Option<(Offset, Timestamp)>,
    ) -> Result<Option<(Offset, Timestamp)>, BucketError> {
        let start = tiers.offsets.start_offset;
        let mut greatest = local.map_or(NO_TIMESTAMP, |record| record.1);

        // Only the first page, object, block and batch can hold deleted records, whose timestamps do not count.
        let mut rows: Vec<Row> = tiers
            .manifest
            .rows
            .iter()
            .filter(|row| row.up_to > start)
            .copied()
            .collect();
        while let Some(row) = rows.pop() {
            if row.max_timestamp <= greatest || row.up_to <= start {
                continue;
            }

            if row.from >= start {
                greatest = row.max_timestamp;
            } else if row.is_page() {
                rows = self.page(&row).await?;
            } else {
                greatest = greatest.max(self.greatest_from(&row, start).await?);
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

    /// Returns the greatest timestamp of an object's records from `start` on.
    async fn greatest_from(&self, row: &Row, start: Offset) -> Result<Timestamp, BucketError> {
        let mut blocks = self.footer(row).await?.blocks;
        blocks.retain(|block| block.up_to > start);
        let Some((first, later)) = blocks.split_first() else {
            return Ok(NO_TIMESTAMP);
        };

        let mut times: Vec<_> = later.iter().map(|block| block.max_timestamp).collect();
        for (header, batch) in self.block(*first).await? {
            if header.base_offset >= start && header.record_count > 0 {
                times.push(header.max_timestamp);
            } else if header.next_offset() > start {
                times.extend(
                    records_of(&batch, &(start..row.up_to))
                        .iter()
                        .map(|record| record.1),
                );
            }
        }

        Ok(times.into_iter().max().unwrap_or(NO_TIMESTAMP))
    }
}

/// Returns a batch's first record at or after `time`. If the header's timestamp is wrong, returns the batch's first
/// offset, as a local search does. A search thus decompresses at most two batches.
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
