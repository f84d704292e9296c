//! Reads a partition's records from the bucket. A read returns verified batches or an error, and never skips a record.

mod rescan;
mod salvage;
mod searches;

pub use salvage::{Extent, Salvaged};

use crate::bucket::BucketError;
use crate::folder::{ChunkSource, Folder};
use crate::object::{Block, Footer, VERSION};
use bytes::{Buf, Bytes};
use raftline_executor::payload::FetchedBatches;
use raftline_proto::batch::{self, BatchHeader};
use raftline_proto::cursor::Reader;
use raftline_proto::ids::Offset;
use raftline_proto::manifest::{Chunk, Manifest, Row, decode_rows};
use raftline_proto::payload::PayloadError;
use raftline_proto::transactions::{AbortedRange, Isolation};
use raftline_shard::types::Tiers;
use std::ops::Range;

/// The objects of one partition. Every method fails if a chunk that it needs is unavailable, missing or corrupt.
#[derive(Debug)]
pub struct RemoteLog<'a, S> {
    pub source: &'a S,
    pub folder: Folder,
}

impl<S: ChunkSource> RemoteLog<'_, S> {
    /// Answers a fetch below the local start offset with at least one batch, from one block. Returns no batch if there
    /// are only gaps up to the local start offset; the caller then fetches from there.
    pub async fn fetch(
        &self,
        tiers: &Tiers,
        from: Offset,
        bytes_max: u64,
        isolation: Isolation,
    ) -> Result<FetchedBatches, BucketError> {
        let manifest = &tiers.manifest;
        let mut fetched = FetchedBatches {
            batches: Vec::new(),
            aborted: Vec::new(),
            start_offset: tiers.offsets.start_offset,
            high_watermark: tiers.offsets.high_watermark,
            last_stable_offset: tiers.offsets.last_stable_offset,
        };

        let mut bytes = 0;
        let mut up_to = from;
        for (header, batch) in self.batches(manifest, from..tiers.local_start).await? {
            bytes += batch.len() as u64;
            if bytes > bytes_max && !fetched.batches.is_empty() {
                break;
            }
            up_to = header.next_offset();
            fetched.batches.push(batch);
        }

        if isolation == Isolation::ReadCommitted
            && fetched
                .batches
                .iter()
                .any(|batch| batch::is_transactional(batch))
        {
            fetched.aborted = self.aborted(manifest, from..up_to).await?;
        }
        Ok(fetched)
    }

    /// Returns the batches of one block that overlap `offsets`, starting with the first such batch of the log. Returns
    /// none only if the log has none.
    pub async fn batches(
        &self,
        manifest: &Manifest,
        offsets: Range<Offset>,
    ) -> Result<Vec<(BatchHeader, Bytes)>, BucketError> {
        if offsets.is_empty() {
            return Ok(Vec::new());
        }
        if manifest
            .offsets()
            .is_none_or(|uploaded| offsets.start < uploaded.start || offsets.end > uploaded.end)
        {
            let text = format!(
                "no uploaded object holds offsets {} to {}",
                offsets.start, offsets.end
            );
            return Err(BucketError::Unavailable(text));
        }

        let Some(block) = self.blocks(manifest, offsets.clone(), 1).await?.pop() else {
            return Ok(Vec::new());
        };
        let mut batches = self.block(block).await?;
        batches.retain(|(header, _)| {
            header.next_offset() > offsets.start && header.base_offset < offsets.end
        });
        Ok(batches)
    }

    /// Returns up to `count_max` blocks in the order in which a read of `offsets` needs them, without reading them.
    pub async fn blocks(
        &self,
        manifest: &Manifest,
        offsets: Range<Offset>,
        count_max: usize,
    ) -> Result<Vec<Block>, BucketError> {
        let mut blocks = Vec::new();
        let mut from = offsets.start;

        while from < offsets.end
            && blocks.len() < count_max
            && let Some(row) = self.next_row(manifest, from, |_| true).await?
        {
            for block in self.footer(&row).await?.blocks {
                if block.up_to > from && from < offsets.end && blocks.len() < count_max {
                    from = block.up_to;
                    blocks.push(block);
                }
            }
            from = row.up_to;
        }

        Ok(blocks)
    }

    /// Returns the first object of batches that ends after `from` and `matches`. A page is searched only if its own
    /// row matches.
    pub async fn next_row(
        &self,
        manifest: &Manifest,
        from: Offset,
        matches: impl Fn(&Row) -> bool + Send,
    ) -> Result<Option<Row>, BucketError> {
        let first = manifest.rows.partition_point(|row| row.up_to <= from);

        for row in &manifest.rows[first..] {
            if !matches(row) {
                continue;
            }
            if !row.is_page() {
                return Ok(Some(*row));
            }

            let rows = self.page(row).await?;
            if let Some(found) = rows
                .into_iter()
                .find(|row| row.up_to > from && matches(row))
            {
                return Ok(Some(found));
            }
        }

        Ok(None)
    }

    /// Reads all batches of a block.
    pub async fn block(&self, block: Block) -> Result<Vec<(BatchHeader, Bytes)>, BucketError> {
        let mut bytes = self.source.chunk(self.folder, block.chunk).await?;
        let mut batches = Vec::new();

        while let Some(batch) = batch::next(&bytes) {
            let batch = batch.map_err(|_| self.corrupt(block.chunk))?;
            let header = BatchHeader::decode(&batch).map_err(|_| self.corrupt(block.chunk))?;
            bytes.advance(batch.len());
            batches.push((header, batch));
        }

        Ok(batches)
    }

    /// Reads the footer of an object of batches.
    pub async fn footer(&self, row: &Row) -> Result<Footer, BucketError> {
        self.decoded(row.index, |reader| Footer::decode(row.index.object, reader))
            .await
    }

    /// Reads the rows for which a page stands. None of them is a page.
    pub async fn page(&self, row: &Row) -> Result<Vec<Row>, BucketError> {
        self.decoded(row.index, decode_rows).await
    }

    /// Reads a manifest that a backup has stored.
    pub async fn manifest(&self, chunk: Chunk) -> Result<Manifest, BucketError> {
        self.decoded(chunk, Manifest::decode).await
    }

    /// Returns the aborted transactions that overlap `offsets`, which must be stable, by first offset.
    async fn aborted(
        &self,
        manifest: &Manifest,
        offsets: Range<Offset>,
    ) -> Result<Vec<AbortedRange>, BucketError> {
        let Range { start, end } = offsets;
        let mut aborted = Vec::new();
        let mut from = start;

        while let Some(row) = self
            .next_row(manifest, from, |row| row.has_aborts || row.stable >= end)
            .await?
        {
            if row.has_aborts {
                let ranges = self.footer(&row).await?.aborted.into_iter();
                aborted.extend(ranges.filter(|range| range.marker >= start && range.first < end));
            }
            if row.stable >= end {
                break;
            }
            from = row.up_to;
        }

        aborted.sort_unstable_by_key(|range| range.first);
        Ok(aborted)
    }

    async fn decoded<T>(
        &self,
        chunk: Chunk,
        decode: impl FnOnce(&mut Reader<'_>) -> Result<T, PayloadError> + Send,
    ) -> Result<T, BucketError> {
        let bytes = self.source.chunk(self.folder, chunk).await?;
        let mut reader = Reader::new(&bytes);

        if reader.u16() != Ok(VERSION) {
            return Err(BucketError::NewerFormat {
                key: self.folder.key_of(chunk.object),
            });
        }
        decode(&mut reader).map_err(|_| self.corrupt(chunk))
    }

    fn corrupt(&self, chunk: Chunk) -> BucketError {
        BucketError::Corrupt {
            key: self.folder.key_of(chunk.object),
        }
    }
}
