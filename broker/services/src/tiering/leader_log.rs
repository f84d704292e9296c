//! Connects an archiver to its partition's shard.

use super::limits::COMMIT_WAIT;
use super::store::Store;
use bytes::Bytes;
use raftline_common::clock::Clock;
use raftline_engine::threads::handle::{Busy, Shards};
use raftline_executor::payload::{FetchedBatches, OutReply};
use raftline_proto::ids::{GroupId, Offset, Term};
use raftline_proto::time::Now;
use raftline_proto::transactions::Isolation;
use raftline_shard::types::{
    Event, FetchError, FetchRequest, ProduceError, Reply, ServedBy, TierAction, TierRequest,
    TierStatus,
};
use raftline_storage::pages_lost;
use raftline_tiering::archiver::LeaderLog;
use raftline_tiering::bucket::BucketError;
use raftline_tiering::limits::{BLOCK_BYTES, READ_BYTES};
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;

/// A partition that this broker leads in one term.
pub(super) struct LeaderHandle {
    pub(super) shards: Arc<Shards>,
    pub(super) clock: Clock,
    pub(super) group: GroupId,
    pub(super) term: Term,
}

/// A leader's log, with the broker's memory for uploads.
pub(super) struct BudgetedLog {
    pub(super) leader: LeaderHandle,
    pub(super) store: Arc<Store>,
    pub(super) batch_bytes_max: u64,
}

impl LeaderHandle {
    pub(super) async fn request(&self, action: TierAction) -> Result<TierStatus, ProduceError> {
        let deadline = self.clock.after(COMMIT_WAIT);
        let event = |request| {
            Event::Tier(Box::new(TierRequest {
                request,
                group: self.group,
                in_term: self.term,
                action,
                deadline,
            }))
        };

        match self.shards.ask(event).await {
            Ok(OutReply::Shard(Reply::TierStatus(outcome))) => outcome.map(|status| *status),
            Ok(_) => Err(ProduceError::LeadershipLost { leader: None }),
            Err(Busy) => Err(ProduceError::Busy),
        }
    }

    pub(super) async fn read(
        &self,
        from: Offset,
        bytes_max: u64,
    ) -> Result<FetchedBatches, FetchError> {
        let event = |request| {
            Event::Fetch(FetchRequest {
                request,
                group: self.group,
                from,
                bytes_min: 0,
                bytes_max,
                deadline: self.clock.monotonic(),
                served_by: ServedBy::Leader,
                isolation: Isolation::ReadUncommitted,
                known_term: Some(self.term),
                known_offsets: None,
            })
        };

        let lost_before = pages_lost();
        match self.shards.ask(event).await {
            Ok(OutReply::Fetched(mut found)) => {
                // A mapped page that becomes unreadable turns to zeros, which an object's checksum would vouch for.
                let mut copy = Bytes::from(found.batches.concat());
                for batch in &mut found.batches {
                    *batch = copy.split_to(batch.len());
                }
                (pages_lost() == lost_before)
                    .then_some(found)
                    .ok_or(FetchError::Busy)
            }
            Ok(OutReply::Shard(Reply::Fetched(outcome))) => outcome.map(|offsets| FetchedBatches {
                batches: Vec::new(),
                aborted: Vec::new(),
                start_offset: offsets.start_offset,
                high_watermark: offsets.high_watermark,
                last_stable_offset: offsets.last_stable_offset,
            }),
            Ok(OutReply::Shard(Reply::Remote(tiers))) => Err(FetchError::OffsetOutOfRange {
                asked: from,
                start_offset: tiers.local_start,
                high_watermark: tiers.offsets.high_watermark,
            }),
            Ok(_) | Err(Busy) => Err(FetchError::Busy),
        }
    }
}

impl LeaderLog for BudgetedLog {
    type Reservation = OwnedSemaphorePermit;

    async fn request(&self, action: TierAction) -> Result<TierStatus, ProduceError> {
        self.leader.request(action).await
    }

    async fn read(&self, from: Offset, bytes_max: u64) -> Result<FetchedBatches, FetchError> {
        self.leader.read(from, bytes_max).await
    }

    async fn reserve(&self, bytes: u64) -> OwnedSemaphorePermit {
        // An upload also holds one read, its last block's spare capacity, and a last batch that exceeds the object.
        let extra = bytes.min(READ_BYTES + BLOCK_BYTES as u64) + self.batch_bytes_max;
        self.store
            .upload_memory
            .reserve(bytes.saturating_add(extra))
            .await
    }

    async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let permit = Arc::clone(&self.store.upload_scans)
            .acquire_owned()
            .await
            .ok()?;
        let job = move || {
            let _permit = permit;
            work()
        };
        tokio::task::spawn_blocking(job).await.ok()
    }

    async fn confirm_bucket(&self) -> Result<bool, BucketError> {
        self.store.guard.confirm().await
    }

    fn now(&self) -> Now {
        self.leader.clock.now()
    }
}
