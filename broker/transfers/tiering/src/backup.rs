//! The description of a backup. Only the bucket lists the backups, so a restore needs nothing else.
//!
//! [`catalog`] finds, loads and stores descriptions, and [`cut`] takes a backup. [`inspection`] looks up a backup's
//! objects, and [`verification`] reads their records.

pub mod catalog;
mod codec;
pub mod cut;
pub mod inspection;
#[cfg(test)]
pub(crate) mod testing;
pub mod verification;

pub use catalog::{choose, list_backups, list_clusters, load, load_metadata};

use crate::folder::Folder;
use raftline_proto::ids::{ClusterId, Index, Offset, PartitionIndex, Term, TopicId};
use raftline_proto::link_state::LinkState;
use raftline_proto::manifest::Chunk;
use raftline_proto::time::Timestamp;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

/// One cut across all partitions and the metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Backup {
    pub cluster: ClusterId,
    pub id: BackupId,
    /// The controller's time at the end of the cut. The backup has no later record.
    pub time: Timestamp,
    /// The reasons why the backup is not consistent, for people. Empty if it is consistent.
    pub inconsistencies: Vec<String>,
    /// An upper bound of the time for which the cut delayed a transaction's commit.
    pub commit_delay: Duration,
    pub metadata: StoredMetadata,
    /// Invariant: exactly the topics of the metadata, each with all its partitions.
    pub topics: BTreeMap<TopicId, TopicBackup>,
}

/// A backup's id within its cluster, written as `TERM-NUMBER`. A later backup has a higher one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BackupId {
    /// The term of the controller that took the backup.
    pub term: Term,
    pub number: u64,
}

/// The facts that a listing of the bucket reveals about a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListedBackup {
    pub cluster: ClusterId,
    pub id: BackupId,
    pub time: Timestamp,
    pub is_consistent: bool,
    /// The size of the description.
    pub bytes: u64,
}

/// The reference to a metadata snapshot, which consecutive backups may share.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoredMetadata {
    /// The backup that uploaded the snapshot.
    pub stored_by: BackupId,
    pub applied: Index,
    pub term: Term,
    pub bytes: u64,
    pub checksum: u32,
}

/// A topic's part of a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicBackup {
    pub name: String,
    /// The reason why the backup lacks the topic's records, or the last of them, for people.
    pub left_out: Option<String>,
    /// In the order of the partition indexes.
    pub partitions: Vec<PartitionBackup>,
}

/// A partition's part of a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionBackup {
    /// The offsets that the backup has. Without records, the range is empty and lies at the log's end.
    pub cut: Range<Offset>,
    /// The leader's term at the cut. Zero if no leader reported a cut.
    pub term: Term,
    pub link: Option<LinkState>,
    /// The stored manifest, whose rows cover `cut` and may exceed it at both ends. `None` only if `cut` is empty.
    pub manifest: Option<Chunk>,
}

impl Backup {
    /// Returns whether the backup splits no transaction, has no group ahead of its logs, and loses no key to a split.
    #[must_use]
    pub const fn is_consistent(&self) -> bool {
        self.inconsistencies.is_empty()
    }

    /// Returns the folders of all partitions.
    pub fn folders(&self) -> impl Iterator<Item = Folder> {
        self.topics.iter().flat_map(|(id, topic)| {
            (0..).zip(&topic.partitions).map(|(index, _)| Folder {
                topic: *id,
                partition: PartitionIndex(index),
            })
        })
    }

    /// Returns the name of a topic of the backup.
    #[must_use]
    pub fn name_of(&self, topic: TopicId) -> Option<String> {
        Some(self.topics.get(&topic)?.name.clone())
    }

    /// Returns a partition's part, if the partition existed.
    #[must_use]
    pub fn partition(&self, folder: Folder) -> Option<&PartitionBackup> {
        self.topics
            .get(&folder.topic)?
            .partitions
            .get(folder.partition.0 as usize)
    }

    /// Returns whether the backup has none of a partition's records from `offset` on.
    #[must_use]
    pub fn ends_before(&self, folder: Folder, offset: Offset) -> bool {
        self.partition(folder)
            .is_none_or(|partition| partition.cut.end <= offset)
    }
}

impl TopicBackup {
    /// Returns whether the backup is complete for this topic, or has at least some of its records.
    #[must_use]
    pub fn is_restorable(&self) -> bool {
        self.left_out.is_none() || self.partitions.iter().any(|part| !part.cut.is_empty())
    }
}

impl BackupId {
    /// Parses an id as it is displayed.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (term, number) = text.split_once('-')?;
        let id = Self {
            term: Term(term.parse().ok()?),
            number: number.parse().ok()?,
        };

        (id.to_string() == text).then_some(id)
    }
}

impl fmt::Display for BackupId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}", self.term, self.number)
    }
}
