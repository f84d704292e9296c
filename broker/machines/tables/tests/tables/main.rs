//! Tests of the state machines of etcd and Redis tables.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod etcd;
mod redis;

use raftline_machines::history::LogHistory;
use raftline_proto::ids::{GroupId, NodeId, Offset, PartitionIndex, TopicId};
use raftline_proto::links::{CopyPhase, TopicLink};
use raftline_proto::metadata::{HistoryStamp, PartitionRecord, Setback};
use raftline_shard::image::{MetadataImage, TopicImage};

/// Returns the history after a recovery of the metadata, and optionally of the table's own log.
fn recovered_history(own_end: Option<Offset>) -> LogHistory {
    let mut image = MetadataImage::default();
    image.next_group = image.next_era();

    let mut partition = PartitionRecord {
        group: GroupId(1),
        replicas: vec![NodeId(1)],
        changes: None,
    };
    if let Some(end) = own_end {
        let stamp = HistoryStamp(image.next_group.0);
        partition
            .changes
            .get_or_insert_default()
            .add_setback(Setback { stamp, end });
    }

    let topic = TopicImage::new(TopicId(1), "table".into(), vec![partition], <_>::default());
    image.topics.insert(topic.into());
    LogHistory::new(&image, TopicId(1), PartitionIndex(0))
}

/// Returns the history of a linked table, optionally in a cluster that was restored from a backup.
fn linked_history(phase: CopyPhase, is_restored: bool) -> LogHistory {
    let mut image = MetadataImage::default();
    if is_restored {
        image.next_group = image.next_era();
    }

    let mut topic = TopicImage::new(TopicId(1), "table".into(), Vec::new(), <_>::default());
    topic.link = Some(
        TopicLink {
            phase,
            ..TopicLink::default()
        }
        .into(),
    );
    image.topics.insert(topic.into());
    LogHistory::new(&image, TopicId(1), PartitionIndex(0))
}
