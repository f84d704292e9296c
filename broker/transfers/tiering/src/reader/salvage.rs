//! Reads the intact records of a damaged log, for restores. Unlike all other reads, these skip records, and say so.

use super::RemoteLog;
use crate::bucket::BucketError;
use crate::folder::ChunkSource;
use crate::inventory::Loss;
use crate::object::Block;
use bytes::Bytes;
use raftline_proto::batch::BatchHeader;
use raftline_proto::ids::Offset;
use raftline_proto::manifest::Manifest;
use std::ops::Range;

/// The offsets of one block, or of one object or page whose index is unreadable.
#[derive(Clone, Debug)]
pub struct Extent {
    pub offsets: Range<Offset>,
    block: Result<Block, Loss>,
}

/// The batches of an [`Extent`], which may exceed it at both ends, or their loss.
pub type Salvaged = Result<Vec<(BatchHeader, Bytes)>, Loss>;

impl<S: ChunkSource> RemoteLog<'_, S> {
    /// Returns the extents of the first object that has batches within `offsets`. Returns none only if no object has.
    pub async fn extents(
        &self,
        manifest: &Manifest,
        offsets: Range<Offset>,
    ) -> Result<Vec<Extent>, BucketError> {
        let first = manifest
            .rows
            .partition_point(|row| row.up_to <= offsets.start);
        let mut remaining: Vec<_> = manifest.rows[first..].iter().rev().copied().collect();
        let mut extents = Vec::new();

        while extents.is_empty()
            && let Some(row) = remaining.pop()
        {
            let within = row.from.max(offsets.start)..row.up_to.min(offsets.end);
            if within.is_empty() {
                continue;
            }

            let read = if row.is_page() {
                let rows = self.page(&row).await;
                rows.map(|rows| remaining.extend(rows.into_iter().rev()))
            } else {
                let footer = self.footer(&row).await;
                footer.map(|footer| extents = extents_of(footer.blocks, &within))
            };

            if let Err(error) = read {
                extents.push(Extent {
                    block: Err(Loss::of(error, row.index, within.clone())?),
                    offsets: within,
                });
            }
        }

        Ok(extents)
    }

    /// Reads an extent.
    pub async fn salvage(&self, extent: Extent) -> Result<Salvaged, BucketError> {
        let block = match extent.block {
            Ok(block) => block,
            Err(loss) => return Ok(Err(loss)),
        };

        match self.block(block).await {
            Ok(batches) => Ok(Ok(batches)),
            Err(error) => Ok(Err(Loss::of(error, block.chunk, extent.offsets)?)),
        }
    }
}

fn extents_of(blocks: Vec<Block>, within: &Range<Offset>) -> Vec<Extent> {
    let mut extents = Vec::new();
    let mut from = within.start;

    for block in blocks {
        let offsets = from..block.up_to.min(within.end);
        if !offsets.is_empty() {
            from = offsets.end;
            extents.push(Extent {
                offsets,
                block: Ok(block),
            });
        }
    }

    extents
}
