//! Copies one partition from the bucket. A link's [`Copier`] decides what to append, and the log is the only checkpoint.

use super::limits::{APPEND_BATCHES_MAX, APPEND_TIMEOUT, CHECKED_BYTES_MAX, TURN_APPENDS};
use super::supervisor::Task;
use super::{unavailable, unreadable};
use crate::backups::BackupError;
use crate::tiering::BudgetedChunks;
use bytes::Bytes;
use raftline_executor::link_copy::{
    Copier, CopyAction, CopyPolicy, SourceBatches, SourceFetch, Steps,
};
use raftline_proto::batch::BatchHeader;
use raftline_proto::batch::foreign::{self, ForeignBatch};
use raftline_proto::ids::{Offset, PartitionIndex};
use raftline_proto::links::{CopyPhase, Cutover};
use raftline_proto::manifest::Manifest;
use raftline_shard::types::{CopyPosition, CopyRequest, ProduceError};
use raftline_tiering::folder::Folder;
use raftline_tiering::reader::RemoteLog;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

/// A partition of the backup.
struct Source<'a> {
    log: RemoteLog<'a, BudgetedChunks>,
    manifest: Manifest,
    /// The batches of the last downloaded block, which may need several appends.
    block: Vec<(BatchHeader, Bytes)>,
}

impl Task {
    /// Copies for one turn, and breaks once the copy is closed.
    pub(super) async fn copy_some(&mut self, index: u32) -> Result<ControlFlow<()>, BackupError> {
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
        if let CopyAction::Append(steps) = copier.next(self.service.clock.now().wall) {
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
    ) -> Result<(), BackupError> {
        let _slot = Arc::clone(&self.copy_slots).acquire_owned().await;
        let chunks = self.service.chunks()?;
        let mut source = self.open(&chunks, index).await?;

        for _ in 0..TURN_APPENDS {
            let now = self.service.clock.now().wall;
            let steps = match copier.next(now) {
                CopyAction::Append(steps) => steps,
                CopyAction::Fetch(from) if copier.position().end_offset < offsets.end => {
                    let valid = self.read(&mut source, from..offsets.end).await?;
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
    ) -> Result<ControlFlow<()>, BackupError> {
        let mut copier = self.copier(phase, position);
        while let CopyAction::Append(steps) = copier.next(self.service.clock.now().wall) {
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
    ) -> Result<Source<'a>, BackupError> {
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
            Some(chunk) => log.manifest(chunk).await?,
            None => Manifest::default(),
        };
        Ok(Source {
            log,
            manifest,
            block: Vec::new(),
        })
    }

    /// Returns the first batches within `offsets`, and at least one unless the range is empty.
    async fn read(
        &self,
        source: &mut Source<'_>,
        offsets: Range<Offset>,
    ) -> Result<Vec<ForeignBatch>, BackupError> {
        source
            .block
            .retain(|(header, _)| header.next_offset() > offsets.start);
        if source.block.is_empty() {
            source.block = source
                .log
                .batches(&source.manifest, offsets.clone())
                .await?;
        }

        // An empty batch ends a final gap, so that readers reach the log's end.
        if source.block.is_empty() && !offsets.is_empty() {
            let (bytes, info) = foreign::filler();
            return Ok(vec![ForeignBatch {
                base_offset: Offset(offsets.end.0 - 1),
                leader_epoch: None,
                bytes,
                info,
                is_thinned: true,
                emptied_marker_of: None,
                decompressed_bytes: 0,
            }]);
        }

        let batches: Vec<_> = source
            .block
            .iter()
            .take(APPEND_BATCHES_MAX)
            .map(|(_, batch)| batch.clone())
            .collect();
        self.service.on_pool(move || convert(&batches)).await
    }

    async fn append(
        &self,
        position: &CopyPosition,
        steps: Steps,
    ) -> Result<CopyPosition, BackupError> {
        let topic = self.job.topic.linked_topic();
        let request = |request| CopyRequest {
            request,
            group: self.key.group,
            in_term: self.key.term,
            generation: topic.generation,
            expected_end: position.end_offset,
            expected_state: position.state,
            steps,
            deadline: self.service.clock.after(APPEND_TIMEOUT),
        };

        match self.service.partitions.copy(topic.id, request).await {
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

/// Checks the first batches, and removes the serials from their markers.
fn convert(batches: &[Bytes]) -> Result<Vec<ForeignBatch>, BackupError> {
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
