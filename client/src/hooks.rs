//! Extension points for applications: partitioners, interceptors and the rebalance hook.

use crate::error::DeliveryError;
use crate::record::{ConsumedRecord, Delivery, Record, TopicPartition};
use raftline_proto::ids::{Offset, PartitionIndex};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

/// A strategy that chooses a record's partition. Closures implement this trait.
pub trait Partitioner: Send + Sync + 'static {
    /// Returns the record's partition, or `None` to use the default partitioning. The send fails unless the returned
    /// index is below `partitions`.
    fn partition(&self, record: &Record, partitions: u32) -> Option<PartitionIndex>;
}

impl<F: Fn(&Record, u32) -> Option<PartitionIndex> + Send + Sync + 'static> Partitioner for F {
    fn partition(&self, record: &Record, partitions: u32) -> Option<PartitionIndex> {
        self(record, partitions)
    }
}

/// A hook that can inspect and modify the records that a producer sends (KIP-42). It runs on the producer's tasks, so
/// it must neither block nor panic.
pub trait ProducerInterceptor: Send + Sync + 'static {
    /// Called once per record, before partitioning and the size check. Retries do not call it again.
    fn on_send(&self, _record: &mut Record) {}

    /// Called once per batch with its result, before the futures of its records resolve. The reported offset is that of
    /// the batch's first record, and the other records follow consecutively.
    fn on_acknowledgement(
        &self,
        _partition: &TopicPartition,
        _records: u32,
        _result: Result<&Delivery, &DeliveryError>,
    ) {
    }
}

/// A hook that can inspect and modify the records that a consumer reads (KIP-42). It must neither block nor panic.
pub trait ConsumerInterceptor: Send + Sync + 'static {
    /// Called before a record is returned. Changes to its topic, partition and offset are ignored.
    fn on_consume(&self, _record: &mut ConsumedRecord) {}

    /// Called after these offsets were committed.
    fn on_commit(&self, _offsets: &BTreeMap<TopicPartition, Offset>) {}
}

/// A change to a group member's assignment.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Rebalance {
    pub kind: RebalanceKind,
    /// The affected partitions. Never empty.
    pub partitions: BTreeSet<TopicPartition>,
    /// The time at which the consumer cancels the hook and continues.
    pub deadline: std::time::Instant,
    pub(crate) positions: tokio::sync::watch::Sender<BTreeMap<TopicPartition, Offset>>,
}

impl Rebalance {
    /// Sets the next offset to read in one of this rebalance's partitions, for applications that store their own
    /// offsets.
    ///
    /// A newly assigned partition is read from that offset. For a revoked partition the offset is committed, even with
    /// unacknowledged records or [`AutoCommit::Never`](crate::AutoCommit::Never). The call does nothing for other
    /// partitions, or after the hook has ended.
    pub fn set_position(&self, partition: &TopicPartition, next: Offset) {
        if self.kind != RebalanceKind::Lost && self.partitions.contains(partition) {
            self.positions.send_modify(|positions| {
                positions.insert(partition.clone(), next);
            });
        }
    }
}

/// What happens to the partitions of a [`Rebalance`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RebalanceKind {
    /// The partitions were assigned. Their first records are returned after the hook ends.
    Assigned,
    /// The partitions are being revoked, or the consumer is closing. The member still owns them but returns no more of their
    /// records. When the hook ends, processed offsets are committed, except with
    /// [`AutoCommit::Never`](crate::AutoCommit::Never).
    Revoking,
    /// The member was removed from the group. Others may already own the partitions, and their offsets are not committed.
    Lost,
}

/// The callback that [`crate::GroupConsumerConfig::on_rebalance`] stores.
pub type RebalanceListener =
    dyn Fn(Rebalance) -> Pin<Box<dyn Future<Output = ()> + Send>> + Send + Sync;

/// An application callback, wrapped so that a config can be cloned and printed.
pub struct Hook<T: ?Sized>(pub(crate) Arc<T>);

impl<T: ?Sized> Clone for Hook<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T: ?Sized> fmt::Debug for Hook<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Hook")
    }
}
