//! Submits a link's appends to this broker's partitions.

use super::{Busy, OutReply, Partitions, ReplySink, unexpected};
use raftline_executor::payload::Payload;
use raftline_proto::ids::TopicId;
use raftline_shard::types::{CopyPosition, CopyRequest, Event, ProduceError, Reply, RequestId};
use tokio::sync::oneshot;

impl Partitions {
    /// Sends the request that `make` builds from its id, and waits for the partition's committed position.
    ///
    /// # Errors
    /// Returns the partition's error. Some of the steps may still commit.
    pub async fn copy(
        &self,
        topic: TopicId,
        make: impl FnOnce(RequestId) -> CopyRequest<Payload>,
    ) -> Result<CopyPosition, ProduceError> {
        let event = |request| {
            let copy = make(request);
            for batch in copy.batches() {
                self.traffic.received(
                    (topic, copy.group),
                    batch.record_count.into(),
                    batch.batch_bytes.into(),
                    self.clock,
                );
            }
            Event::Copy(Box::new(copy))
        };

        let (sender, reply) = oneshot::channel();
        self.shards
            .request_when_room(ReplySink::One(sender), event)
            .await
            .map_err(|Busy| ProduceError::Stopping)?;

        match reply.await {
            Ok(OutReply::Shard(Reply::Copied(outcome))) => outcome.map(|position| *position),
            Ok(other) => {
                unexpected(&other);
                Err(ProduceError::LeadershipLost { leader: None })
            }
            Err(_) => Err(ProduceError::Stopping),
        }
    }
}
