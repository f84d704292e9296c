//! The progress of the linked partitions that this broker leads. Field names are part of the protocol between brokers.

use parking_lot::Mutex;
use raftline_collections::Order;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};

/// The progress that this broker's fetchers publish.
#[derive(Debug, Default)]
pub struct LinkProgress {
    /// The partitions by Raft group id.
    partitions: Mutex<HashMap<u64, PartitionStatus>>,
    /// The bytes that each link has copied on this broker since the process started.
    copied_bytes: Mutex<BTreeMap<String, u64>>,
}

/// The progress of one partition, as its leader knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionStatus {
    pub link: String,
    pub topic: String,
    pub partition: u32,
    /// The Raft group's id, which identifies the partition even if its topic is recreated.
    pub group: u64,
    /// The leader's term. Of two reports about one partition, the one with the higher term counts.
    pub term: u64,
    /// The topic's [`generation`](raftline_proto::links::TopicLink::generation).
    pub generation: u32,
    pub state: CopyState,
    /// The offset after the last copied and committed record.
    pub copied_end: u64,
    /// The copy's last stable offset.
    pub stable_end: u64,
    /// The source's high watermark when it was last seen.
    pub source_end: Option<u64>,
    /// The latest time, in milliseconds since 1970, at which the source had nothing that is not copied by now. Until
    /// the copy first catches up, it is the time at which copying began. A closed copy keeps its last value.
    pub synced_at_ms: Option<i64>,
    /// The source's leader epoch at the end of the copy.
    pub source_epoch: Option<u32>,
}

/// The activity of a linked partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyState {
    Copying,
    Paused,
    /// A failure that may pass, such as an unreachable source. The partition keeps trying.
    Retrying {
        message: String,
    },
    /// The partition waits for an operator.
    Stopped(Stop),
    /// The end of copying is committed.
    Closed {
        aborted_transactions: u32,
    },
}

/// The reason why a partition stopped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stop {
    /// A stable name for scripts, such as `diverged`.
    pub code: String,
    pub cause: String,
    pub next_step: String,
    /// Whether `link resume --accept-gap` lets the partition continue.
    pub can_accept_gap: bool,
}

impl LinkProgress {
    /// Replaces a partition's status. The last known lag is kept if the new status has none.
    pub fn publish(&self, mut status: PartitionStatus) {
        let mut partitions = self.partitions.lock();
        if let Some(earlier) = partitions.get(&status.group)
            && earlier.generation == status.generation
        {
            status.source_end = status.source_end.or(earlier.source_end);
            status.synced_at_ms = status.synced_at_ms.max(earlier.synced_at_ms);
        }

        partitions.insert(status.group, status);
    }

    /// Forgets a partition that this broker no longer leads.
    pub fn forget_partition(&self, group: u64) {
        self.partitions.lock().remove(&group);
    }

    /// Forgets the byte counts of deleted links.
    pub fn retain_links(&self, exists: impl Fn(&str) -> bool) {
        self.copied_bytes.lock().retain(|name, _| exists(name));
    }

    /// Counts the bytes of committed batches.
    pub fn count_copied(&self, link: &str, bytes: u64) {
        *self.copied_bytes.lock().entry(link.to_owned()).or_default() += bytes;
    }

    /// Returns the partitions of one link, or of all links.
    pub fn partitions(&self, link: Option<&str>) -> Vec<PartitionStatus> {
        let mut found: Vec<PartitionStatus> = self
            .partitions
            .lock()
            .values()
            .filter(|status| link.is_none_or(|name| status.link == name))
            .cloned()
            .collect();

        found.order_by_key(|status| status.group);
        found
    }

    /// Returns the bytes that each link has copied on this broker.
    pub fn copied_bytes(&self) -> BTreeMap<String, u64> {
        self.copied_bytes.lock().clone()
    }
}
