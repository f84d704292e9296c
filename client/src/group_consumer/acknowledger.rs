//! Tracks the records that the application is still processing, so that no committed offset skips one of them.

use crate::record::{ConsumedRecord, TopicPartition};
use raftline_proto::ids::Offset;
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::watch;

/// A handle that marks records of a [`GroupConsumer`](crate::GroupConsumer) as processed, from any task or thread. Cheap to
/// clone.
#[derive(Clone, Debug, Default)]
pub struct Acknowledger(watch::Sender<Unacknowledged>);

#[derive(Debug, Default)]
struct Unacknowledged {
    /// The unacknowledged offsets of each partition. They are stored individually rather than as ranges, because
    /// compaction leaves gaps.
    offsets: BTreeMap<TopicPartition, BTreeSet<Offset>>,
    /// Invariant: the total number of offsets in `offsets`.
    count: usize,
}

impl Acknowledger {
    /// Marks a record as processed. Its offset can be committed once all earlier records are processed too. Does
    /// nothing if the record is already acknowledged, or if its partition was revoked. If a record was returned twice,
    /// for example after a seek, acknowledging either copy is enough.
    pub fn acknowledge(&self, record: &ConsumedRecord) {
        self.0.send_if_modified(|open| {
            let offsets = open.offsets.get_mut(&record.topic_partition());
            let was_open = offsets.is_some_and(|offsets| offsets.remove(&record.offset));
            open.count -= usize::from(was_open);
            was_open
        });
    }

    pub(super) fn track(&self, record: &ConsumedRecord) {
        self.0.send_modify(|open| {
            open.count += usize::from(
                open.offsets
                    .entry(record.topic_partition())
                    .or_default()
                    .insert(record.offset),
            );
        });
    }

    pub(super) fn forget(&self, partition: &TopicPartition) {
        self.0.send_modify(|open| {
            open.count -= open
                .offsets
                .remove(partition)
                .map_or(0, |offsets| offsets.len())
        });
    }

    pub(super) fn first_unacknowledged(&self, partition: &TopicPartition) -> Option<Offset> {
        self.0.borrow().offsets.get(partition)?.first().copied()
    }

    pub(super) fn count(&self) -> usize {
        self.0.borrow().count
    }

    pub(super) async fn fewer_than(&self, count: usize) {
        // Cannot fail, because `self` holds the sender.
        let _ = self.0.subscribe().wait_for(|open| open.count < count).await;
    }

    pub(super) async fn all_acknowledged(&self, partition: &TopicPartition) {
        let _ = self
            .0
            .subscribe()
            .wait_for(|open| open.offsets.get(partition).is_none_or(BTreeSet::is_empty))
            .await;
    }
}
