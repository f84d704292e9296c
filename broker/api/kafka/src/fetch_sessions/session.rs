//! One fetch session: the partitions that its consumer fetches, in the order in which they fill a response.

use super::{ConnectionId, FetchedPartition, Naming, RequestedPartition, TopicKey};
use crate::limits::KAFKA_SESSION_BYTES_MAX;
use raftline_kafka::error::ErrorCode;
use raftline_kafka::fetch::FetchPartition;
use raftline_proto::ids::Offset;
use raftline_proto::time::Monotonic;
use std::collections::{BTreeMap, HashMap};

/// The fetch state that a consumer need not resend with each request (KIP-227).
pub(super) struct Session {
    connection: ConnectionId,
    naming: Naming,
    pub(super) created: Monotonic,
    /// The epoch that the next request must have.
    epoch: i32,
    /// The partitions in fetch order. Invariant: the values of `positions` are exactly the keys of this map.
    partitions: BTreeMap<u64, SessionPartition>,
    positions: HashMap<(TopicKey, i32), u64>,
    next_position: u64,
    bytes: usize,
}

struct SessionPartition {
    topic: TopicKey,
    partition: FetchPartition,
    /// The offsets last sent to the consumer. `None` before the first response and after an error.
    sent_offsets: Option<Offsets>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Offsets {
    high_watermark: Option<Offset>,
    last_stable: Option<Offset>,
    log_start: Option<Offset>,
}

impl Session {
    pub(super) fn new(connection: ConnectionId, naming: Naming, now: Monotonic) -> Self {
        Self {
            connection,
            naming,
            created: now,
            epoch: AFTER_FIRST,
            partitions: BTreeMap::new(),
            positions: HashMap::new(),
            next_position: 0,
            bytes: SESSION_BYTES,
        }
    }

    /// Creates a session at the given epoch.
    #[cfg(test)]
    pub(super) fn at_epoch(epoch: i32) -> Self {
        Self {
            epoch,
            ..Self::new(ConnectionId(1), Naming::Names, Monotonic::ZERO)
        }
    }

    pub(super) const fn connection(&self) -> ConnectionId {
        self.connection
    }

    pub(super) const fn naming(&self) -> Naming {
        self.naming
    }

    /// Returns the epoch that the next request must have.
    pub(super) const fn epoch(&self) -> i32 {
        self.epoch
    }

    /// Returns true if no request has arrived since the one with `epoch`.
    pub(super) const fn is_latest_request(&self, epoch: i32) -> bool {
        self.epoch == next_epoch(epoch)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    /// Returns the session's approximate memory usage.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns true if the session exceeds the size limit for one session.
    pub(super) const fn is_too_large(&self) -> bool {
        self.bytes > KAFKA_SESSION_BYTES_MAX
    }

    /// Advances the expected epoch after a request.
    pub(super) const fn advance(&mut self) {
        self.epoch = next_epoch(self.epoch);
    }

    /// Adds a partition to the session, or updates its fetch position and limits.
    pub(super) fn add_or_update(&mut self, topic: &TopicKey, partition: FetchPartition) {
        let key = (topic.clone(), partition.index);
        if let Some(known) = self
            .positions
            .get(&key)
            .and_then(|place| self.partitions.get_mut(place))
        {
            known.partition = partition;
            return;
        }

        self.bytes += PARTITION_BYTES + topic.bytes();
        let remembered = SessionPartition {
            topic: topic.clone(),
            partition,
            sent_offsets: None,
        };
        self.partitions.insert(self.next_position, remembered);
        self.positions.insert(key, self.next_position);
        self.next_position += 1;
    }

    /// Removes a partition from the session.
    pub(super) fn forget(&mut self, topic: &TopicKey, partition: i32) {
        if let Some(place) = self.positions.remove(&(topic.clone(), partition)) {
            self.partitions.remove(&place);
            self.bytes -= PARTITION_BYTES + topic.bytes();
        }
    }

    /// Returns all partitions of the session, in fetch order.
    pub(super) fn wanted(&self) -> Vec<RequestedPartition> {
        let each = self.partitions.values();
        each.map(|known| RequestedPartition {
            topic: known.topic.clone(),
            partition: known.partition,
        })
        .collect()
    }

    /// Returns true if the response must include this partition, and records its offsets as sent. A partition that
    /// returned records moves to the end of the fetch order, so that other partitions are not starved when responses
    /// are full.
    pub(super) fn record_result(&mut self, found: &FetchedPartition) -> bool {
        let key = (found.topic.clone(), found.answer.index);
        let Some(place) = self.positions.get_mut(&key) else {
            return true;
        };
        let Some(known) = self.partitions.get_mut(place) else {
            return true;
        };

        let answer = &found.answer;
        let offsets = Offsets {
            high_watermark: answer.high_watermark,
            last_stable: answer.last_stable_offset,
            log_start: answer.log_start_offset,
        };

        let is_error = answer.error != ErrorCode::None;
        let has_records = answer.records.iter().any(|records| !records.is_empty());
        let is_sent_on = answer.preferred_read_replica.is_some();
        let must_tell =
            is_error || is_sent_on || has_records || known.sent_offsets != Some(offsets);

        // After an error, the next successful result must be sent.
        known.sent_offsets = (!is_error).then_some(offsets);
        if has_records && let Some(known) = self.partitions.remove(place) {
            *place = self.next_position;
            self.partitions.insert(self.next_position, known);
            self.next_position += 1;
        }

        must_tell
    }
}

/// Returns the next epoch. It wraps around to 1, because 0 would start a new session.
const fn next_epoch(epoch: i32) -> i32 {
    if epoch == i32::MAX {
        AFTER_FIRST
    } else {
        epoch + 1
    }
}

/// The epoch of a session's second request.
const AFTER_FIRST: i32 = 1;
/// The approximate size of an empty session, including its entries in the cache.
const SESSION_BYTES: usize = 512;
/// The approximate memory of one partition in a session's `partitions` and `positions` maps, including their spare
/// capacity but not the topic's name.
const PARTITION_BYTES: usize =
    2 * (size_of::<SessionPartition>() + size_of::<(TopicKey, i32)>() + 3 * size_of::<u64>());
