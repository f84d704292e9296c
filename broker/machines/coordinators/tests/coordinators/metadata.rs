//! Metadata in which tests create, delete and set back topics of one partition each.

use raftline_machines::history::LogHistory;
use raftline_proto::ids::{GroupId, NodeId, Offset, PartitionIndex, Term, TopicId};
use raftline_proto::metadata::{
    HistoryStamp, MetadataRecord, PartitionRecord, Setback, UnsafeRecovery,
};
use raftline_shard::controller::apply::apply;
use raftline_shard::image::MetadataImage;
use raftline_shard::limits::FEATURE_LEVEL_MIN;
use raftline_shard::limits::RECOVERY_TERMS;

/// The id of the topic that stores the coordinator.
pub const OWN: u128 = 100;

#[derive(Clone)]
pub struct Metadata(pub MetadataImage);

impl Metadata {
    /// Creates the coordinator's topic, and then the given one, whose Raft group is 9.
    pub fn with_topic(name: &str, id: u128) -> Self {
        let mut metadata = Self(MetadataImage {
            feature_level: FEATURE_LEVEL_MIN,
            next_group: GroupId(8),
            ..MetadataImage::default()
        });
        metadata.create("own", OWN);
        metadata.create(name, id);
        metadata
    }

    pub fn create(&mut self, name: &str, id: u128) {
        let partition = PartitionRecord {
            group: self.0.next_group,
            replicas: vec![NodeId(1)],
            changes: None,
        };
        self.apply(&MetadataRecord::TopicCreated {
            id: TopicId(id),
            name: name.into(),
            partitions: vec![partition],
            configs: <_>::default(),
        });
    }

    pub fn delete(&mut self, id: u128) {
        self.apply(&MetadataRecord::TopicDeleted { id: TopicId(id) });
    }

    pub fn set_back(&mut self, id: u128, end: u64) {
        let id = TopicId(id);
        let mut partition = self.0.topics.get(id).unwrap().partitions[0].clone();
        let setback = Setback {
            stamp: HistoryStamp(self.0.next_group.0 + 1),
            end: Offset(end),
        };

        let changes = partition.changes.get_or_insert_default();
        changes.add_setback(setback);
        changes.recovery = Some(UnsafeRecovery {
            epoch: 1,
            term: Term(RECOVERY_TERMS),
            survivor: None,
        });
        self.apply(&MetadataRecord::PartitionPlaced {
            id,
            index: PartitionIndex(0),
            partition,
        });
    }

    pub fn history(&self) -> LogHistory {
        LogHistory::new(&self.0, TopicId(OWN), PartitionIndex(0))
    }

    pub fn apply(&mut self, record: &MetadataRecord) {
        apply(&mut self.0, record).unwrap();
    }
}
