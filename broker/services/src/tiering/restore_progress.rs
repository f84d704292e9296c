//! The progress of this broker's parts of topic restores. Field names are part of the protocol between brokers.

use parking_lot::Mutex;
use raftline_proto::ids::TopicId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The status of each task, by topic id as text and by partition.
#[derive(Default)]
pub struct RestoreProgress(Mutex<BTreeMap<(String, Option<u32>), RestoreStatus>>);

/// The progress of one task.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RestoreStatus {
    /// `None` for the controller's task, which finishes the restore.
    pub partition: Option<u32>,
    pub term: u64,
    pub copied_end: u64,
    /// Whether the end of the copy is committed.
    pub is_closed: bool,
    pub error: Option<String>,
}

impl RestoreProgress {
    pub fn publish(&self, topic: TopicId, status: RestoreStatus) {
        self.0
            .lock()
            .insert((topic.to_string(), status.partition), status);
    }

    pub fn forget(&self, topic: TopicId, partition: Option<u32>) {
        self.0.lock().remove(&(topic.to_string(), partition));
    }

    pub fn of_topic(&self, id: &str) -> Vec<RestoreStatus> {
        let keys = (id.to_owned(), None)..=(id.to_owned(), Some(u32::MAX));
        self.0
            .lock()
            .range(keys)
            .map(|(_, status)| status.clone())
            .collect()
    }

    pub(super) fn first_error(&self) -> Option<String> {
        self.0
            .lock()
            .values()
            .find_map(|status| status.error.clone())
    }
}
