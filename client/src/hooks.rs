//! Where a program has a say: partitioners, interceptors, and news of a rebalance.

use crate::error::DeliveryError;
use crate::record::{ConsumedRecord, Delivery, Record, TopicPartition};
use raftline_proto::ids::{Offset, PartitionIndex};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

/// Chooses where records go. A closure is one.
pub trait Partitioner: Send + Sync + 'static {
    /// One below `partitions`, else sending fails. `None` leaves it to the producer: by Kafka's hash of the key, or in turns.
    fn partition(&self, record: &Record, partitions: u32) -> Option<PartitionIndex>;
}

impl<F: Fn(&Record, u32) -> Option<PartitionIndex> + Send + Sync + 'static> Partitioner for F {
    fn partition(&self, record: &Record, partitions: u32) -> Option<PartitionIndex> {
        self(record, partitions)
    }
}

/// Sees what a producer sends (KIP-42). It runs on the producer's tasks, so it must neither block nor panic.
pub trait ProducerInterceptor: Send + Sync + 'static {
    /// Before the record's partition is chosen and its size is checked. Not again for a retry.
    fn on_send(&self, _record: &mut Record) {}

    /// Once for each batch of `records`, before their tickets are ready. A delivery is that of the first; the others follow it.
    fn on_acknowledgement(
        &self,
        _partition: &TopicPartition,
        _records: u32,
        _result: Result<&Delivery, &DeliveryError>,
    ) {
    }
}

/// Sees what a consumer reads (KIP-42). It must neither block nor panic.
pub trait ConsumerInterceptor: Send + Sync + 'static {
    /// As a record is handed out. Its topic, partition and offset stay what they are.
    fn on_consume(&self, _record: &mut ConsumedRecord) {}

    /// After a group has taken these as the next offsets to read.
    fn on_commit(&self, _offsets: &BTreeMap<TopicPartition, Offset>) {}
}

/// Partitions come to a member of a group, or go.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Rebalance {
    pub kind: RebalanceKind,
    /// Only those that move; never none.
    pub partitions: BTreeSet<TopicPartition>,
    /// When the consumer goes on without the hook.
    pub deadline: std::time::Instant,
    pub(crate) positions: tokio::sync::watch::Sender<BTreeMap<TopicPartition, Offset>>,
}

impl Rebalance {
    /// Says which offset comes next in one of these partitions, for programs that keep their own. One that is assigned is read from
    /// there. For one that is being revoked it is committed, whatever is unacknowledged, and even with
    /// [`AutoCommit::Never`](crate::AutoCommit::Never). Does nothing for any other partition, nor once the consumer has gone on.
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
    /// Their first records come after the hook.
    Assigned,
    /// They are still this member's, and no more of their records come. What is processed by the end of the hook is committed,
    /// unless that is [`AutoCommit::Never`](crate::AutoCommit::Never); then another member gets them. Also when the consumer is closed.
    Revoking,
    /// The group has put this member out. Others may have them already, and nothing of them is committed any more.
    Lost,
}

/// The callback that [`crate::GroupConsumerConfig::on_rebalance`] stores.
pub type RebalanceListener = dyn Fn(Rebalance) -> Pin<Box<dyn Future<Output = ()> + Send>> + Send + Sync;

/// A program's code in a config, which can be cloned and printed.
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
