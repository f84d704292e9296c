//! Copies one partition from the bucket. A link's [`Copier`] decides what to append, and the log is the only checkpoint.

use super::limits::{
    APPEND_BATCHES_MAX, APPEND_TIMEOUT, CHECKED_BYTES_MAX, READ_ATTEMPTS, TURN_APPENDS,
};
use super::supervisor::Task;
use super::{unavailable, unreadable};
use crate::OperationError;
use bytes::Bytes;
use raftline_executor::link_copy::{
    Copier, CopyAction, CopyPolicy, SourceBatches, SourceFetch, Steps,
};
use raftline_proto::batch::foreign::{self, ForeignBatch};
use raftline_proto::batch::{BatchHeader, marker};
use raftline_proto::entry::BatchInfo;
use raftline_proto::ids::{Offset, PartitionIndex};
use raftline_proto::links::{CopyPhase, Cutover};
use raftline_proto::manifest::{Chunk, Manifest};
use raftline_proto::transactions::Marker;
use raftline_services::tiering::BudgetedChunks;
use raftline_shard::types::{CopyPosition, CopyRequest, ProduceError};
use raftline_tiering::bucket::BucketError;
use raftline_tiering::folder::Folder;
use raftline_tiering::inventory::Loss;
use raftline_tiering::reader::{RemoteLog, Salvaged};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

/// A partition of the backup.
struct Source<'a> {
    log: RemoteLog<'a, BudgetedChunks>,
    manifest: Result<Manifest, Loss>,
    /// The batches of the last downloaded block, which may need several appends.
    block: Vec<(BatchHeader, Bytes)>,
}

impl Task {
    /// Copies for one turn, and breaks once the copy is closed.
    pub(super) async fn copy_some(
        &mut self,
        index: u32,
    ) -> Result<ControlFlow<()>, OperationError> {
        let offsets = self.job.restore.offsets[index as usize].clone();
        let position = self.append(&CopyPosition::default(), Steps::new()).await?;
        if !self.key.is_restoring {
            return self
                .close(position, CopyPhase::Ended(Cutover::Failover))
                .await;
        }

        let mut copier = self.copier(CopyPhase::Copying, position);
        self.status.copied_end = copier.copied_end().0;
        if copier.position().end_offset < offsets.end {
            copier.out_of_range(offsets.start, offsets.end);
            self.copy_batches(copier, index, offsets).await?;
            return Ok(ControlFlow::Continue(()));
        }

        // The log's start may still have to be trimmed.
        if let CopyAction::Append(steps) = copier.next(self.service.broker.clock.now().wall) {
            self.append(copier.position(), steps).await?;
            return Ok(ControlFlow::Continue(()));
        }
        self.close(
            copier.position().clone(),
            CopyPhase::Ending(Cutover::Failover),
        )
        .await
    }

    async fn copy_batches(
        &mut self,
        mut copier: Copier,
        index: u32,
        offsets: Range<Offset>,
    ) -> Result<(), OperationError> {
        let _slot = Arc::clone(&self.copy_slots).acquire_owned().await;
        let chunks = self.service.chunks()?;
        let mut source = self.open(&chunks, index).await?;

        for _ in 0..TURN_APPENDS {
            let now = self.service.broker.clock.now().wall;
            let steps = match copier.next(now) {
                CopyAction::Append(steps) => steps,
                CopyAction::Fetch(from) if copier.position().end_offset < offsets.end => {
                    let valid = match self.read(&mut source, from..offsets.end).await? {
                        Ok(batches) => batches,
                        Err(loss) => {
                            self.skip(source.log.folder, loss, copier.position())
                                .await?
                        }
                    };
                    let fetch = SourceFetch {
                        sent_at: now,
                        start_offset: offsets.start,
                        high_watermark: offsets.end,
                        batches: SourceBatches {
                            valid,
                            defect: None,
                        },
                    };
                    copier.fetched(fetch, now).map_err(unreadable)?
                }
                CopyAction::Fetch(_) | CopyAction::Finish(_) => break,
                CopyAction::Stop(cause) => return Err(unreadable(cause)),
            };

            let position = self.append(copier.position(), steps).await?;
            copier.moved(position);
            self.status.copied_end = copier.copied_end().0;
            self.publish(None);
        }
        Ok(())
    }

    /// Aborts the open transactions, and forgets the producers.
    async fn close(
        &mut self,
        position: CopyPosition,
        phase: CopyPhase,
    ) -> Result<ControlFlow<()>, OperationError> {
        let mut copier = self.copier(phase, position);
        while let CopyAction::Append(steps) = copier.next(self.service.broker.clock.now().wall) {
            let position = self.append(copier.position(), steps).await?;
            copier.moved(position);
        }

        self.status.is_closed = true;
        Ok(ControlFlow::Break(()))
    }

    async fn open<'a>(
        &self,
        chunks: &'a BudgetedChunks,
        index: u32,
    ) -> Result<Source<'a>, OperationError> {
        let restore = &self.job.restore;
        let missing = || unavailable("the backup lacks a partition of the topic");
        let load = || async {
            let mut backup = self.service.load_backup(restore).await?;
            backup.topics.remove(&restore.source).ok_or_else(missing)
        };
        let topic = self.job.source.get_or_try_init(load).await?;
        let partition = topic.partitions.get(index as usize).ok_or_else(missing)?;

        let folder = Folder {
            topic: restore.source,
            partition: PartitionIndex(index),
        };
        let log = RemoteLog {
            source: chunks,
            folder,
        };
        let manifest = match partition.manifest {
            Some(chunk) => match read_manifest(&log, chunk).await {
                Ok(manifest) => Ok(manifest),
                Err(error) => Err(Loss::of(error, chunk, partition.cut.clone())?),
            },
            None => Ok(Manifest::default()),
        };
        Ok(Source {
            log,
            manifest,
            block: Vec::new(),
        })
    }

    /// Returns the first batches within `offsets`, and at least one unless the range is empty. If those batches are
    /// damaged, returns their loss instead.
    async fn read(
        &self,
        source: &mut Source<'_>,
        offsets: Range<Offset>,
    ) -> Result<Result<Vec<ForeignBatch>, Loss>, OperationError> {
        let is_wanted = |(header, _): &(BatchHeader, Bytes)| {
            header.next_offset() > offsets.start && header.base_offset < offsets.end
        };
        source.block.retain(is_wanted);

        if source.block.is_empty() {
            source.block = match source.next_block(offsets.clone()).await? {
                Ok(batches) => batches,
                Err(loss) => return Ok(Err(loss)),
            };
            source.block.retain(is_wanted);
        }

        // An empty batch ends a final gap, so that readers reach the log's end.
        if source.block.is_empty() && !offsets.is_empty() {
            return Ok(Ok(vec![made_batch(
                Offset(offsets.end.0 - 1),
                foreign::filler(),
            )]));
        }

        let batches: Vec<_> = source
            .block
            .iter()
            .take(APPEND_BATCHES_MAX)
            .map(|(_, batch)| batch.clone())
            .collect();
        Ok(Ok(self.service.on_pool(move || convert(&batches)).await?))
    }

    /// Records a loss in the backup's marks, from which the restore's outcome is reported. Returns the batches that take
    /// the place of the lost ones. They abort the open transactions, whose own markers may be lost.
    async fn skip(
        &self,
        folder: Folder,
        loss: Loss,
        position: &CopyPosition,
    ) -> Result<Vec<ForeignBatch>, OperationError> {
        let now = self.service.broker.clock.now().wall;
        let mut offsets = loss.offsets.start.0..loss.offsets.end.0;
        let mut batches = Vec::new();

        for (producer, offset) in position.open.iter().zip(&mut offsets) {
            batches.push(made_batch(
                Offset(offset),
                marker::build(*producer, Marker::ABORT, now),
            ));
        }
        if let Some(last) = offsets.next_back() {
            batches.push(made_batch(Offset(last), foreign::filler()));
        }

        tracing::warn!(
            topic = self.job.topic.name,
            partition = folder.partition.0,
            from = loss.offsets.start.0,
            up_to = loss.offsets.end.0,
            key = folder.key_of(loss.chunk.object),
            "a topic's restore skips records, because their object is damaged"
        );
        self.service
            .mark_loss(&self.job.restore, folder, loss)
            .await?;

        Ok(batches)
    }

    async fn append(
        &self,
        position: &CopyPosition,
        steps: Steps,
    ) -> Result<CopyPosition, OperationError> {
        let topic = self.job.topic.linked_topic();
        let request = |request| CopyRequest {
            request,
            group: self.key.group,
            in_term: self.key.term,
            generation: topic.generation,
            expected_end: position.end_offset,
            expected_state: position.state,
            steps,
            deadline: self.service.broker.clock.after(APPEND_TIMEOUT),
        };

        match self.service.broker.partitions.copy(topic.id, request).await {
            Ok(position) => Ok(position),
            Err(ProduceError::DiskFull { .. }) => {
                Err(unavailable("the disk of a partition's leader is full"))
            }
            Err(_) => Err(unavailable("a partition cannot commit the records")),
        }
    }

    fn copier(&self, phase: CopyPhase, position: CopyPosition) -> Copier {
        let policy = CopyPolicy {
            generation: self.job.topic.linked_topic().generation,
            phase,
            ..CopyPolicy::default()
        };
        Copier::new(policy, position)
    }
}

impl Source<'_> {
    /// Downloads the first block that has batches within `offsets`. A transfer can corrupt bytes, so damage counts only
    /// if it shows repeatedly.
    async fn next_block(&self, offsets: Range<Offset>) -> Result<Salvaged, BucketError> {
        let manifest = match &self.manifest {
            Ok(manifest) => manifest,
            Err(loss) => {
                return Ok(Err(Loss {
                    offsets,
                    ..loss.clone()
                }));
            }
        };

        let mut attempts = 1;
        loop {
            let extents = self.log.extents(manifest, offsets.clone()).await?;
            let Some(extent) = extents.into_iter().next() else {
                return Ok(Ok(Vec::new()));
            };

            let salvaged = self.log.salvage(extent).await?;
            if salvaged.is_ok() || attempts == READ_ATTEMPTS {
                return Ok(salvaged);
            }
            attempts += 1;
        }
    }
}

async fn read_manifest(
    log: &RemoteLog<'_, BudgetedChunks>,
    chunk: Chunk,
) -> Result<Manifest, BucketError> {
    for _ in 1..READ_ATTEMPTS {
        if let Ok(manifest) = log.manifest(chunk).await {
            return Ok(manifest);
        }
    }

    log.manifest(chunk).await
}

/// Places a batch that the backup does not have.
fn made_batch(base_offset: Offset, (bytes, info): (Bytes, BatchInfo)) -> ForeignBatch {
    ForeignBatch {
        base_offset,
        leader_epoch: None,
        bytes,
        is_thinned: info.producer.is_none(),
        info,
        emptied_marker_of: None,
        decompressed_bytes: 0,
    }
}

/// Checks the first batches, and removes the serials from their markers.
fn convert(batches: &[Bytes]) -> Result<Vec<ForeignBatch>, OperationError> {
    let mut converted = Vec::new();
    let mut checked_bytes = 0;

    for batch in batches {
        let batch = foreign::convert(batch).map_err(unreadable)?;
        checked_bytes += batch.decompressed_bytes;

        // A backup cannot diverge, so the log need not record its epochs.
        converted.push(ForeignBatch {
            leader_epoch: None,
            ..batch
        });
        if checked_bytes >= CHECKED_BYTES_MAX {
            break;
        }
    }
    Ok(converted)
}
