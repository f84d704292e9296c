//! The metadata of cluster links (docs/internals/links.md).

use crate::access::AccessRecord;
use crate::ids::{ClusterId, Offset, TopicId};
use crate::time::Timestamp;
use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;

/// A metadata record that concerns a link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinkChange {
    /// Creates a link, or replaces its record.
    Set(Arc<LinkRecord>),
    /// Deletes a link. Its topics, ACLs and quotas stay.
    Deleted { name: String },
    /// Sets a topic's part in a link.
    Topic { id: TopicId, link: Arc<TopicLink> },
    /// Changes an ACL or a quota, which then belongs to the link until an operator changes it.
    Access {
        link: String,
        change: Box<AccessRecord>,
    },
}

/// A link, which copies topics from another cluster with their offsets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkRecord {
    pub name: String,
    /// The `host:port` of some of the source's brokers.
    pub source: Vec<String>,
    /// The source's cluster id when the link was created.
    pub source_cluster: String,
    /// The name of a `client.properties` file in each broker's `link-secrets-dir`.
    pub credentials: Option<String>,
    /// The URL of the source's schema registry.
    pub registry: Option<String>,
    /// Regular expressions, one of which must match the whole name of a copied topic.
    pub topics: Vec<String>,
    /// Regular expressions for the topics that are not copied although `topics` matches them.
    pub excluded_topics: Vec<String>,
    /// Regular expressions for the groups whose offsets are copied.
    pub groups: Vec<String>,
    /// The rate limit of the whole link.
    pub bytes_per_second: Option<u64>,
    /// Whether the copies' log start offsets follow the source's.
    pub follows_deletions: bool,
    pub copies_acls: bool,
    pub copies_quotas: bool,
    pub phase: LinkPhase,
}

/// The phase of a whole link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LinkPhase {
    #[default]
    Active,
    /// Nothing is copied until an operator resumes the link.
    Paused,
    /// The whole link was promoted or failed over, so it adopts no more topics and copies no more metadata.
    Ended,
}

/// A topic's part in a link. It stays with the topic after the link has ended or was deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicLink {
    /// The link's name. Empty if the source is a backup, or if a later link has taken the name.
    pub link: String,
    /// The topic's id on the source, if the source has topic ids.
    pub source_id: Option<TopicId>,
    /// The number of times that the topic has been linked, from 1. Only `link reverse` links a topic again.
    pub generation: u32,
    pub phase: CopyPhase,
    /// The number of times that an operator resumed the topic. A change makes its stopped partitions try again.
    pub resumptions: u32,
    /// The partitions that may skip records, each with the offset at which it stopped. Ascending by partition.
    pub accepted_gaps: Vec<(u32, Offset)>,
    /// Each partition's offset after its last copied record. Empty until the phase is [`CopyPhase::Ended`].
    pub end_offsets: Vec<Offset>,
    /// The backup that takes the place of a link. Such a topic skips the phase [`CopyPhase::Ending`].
    pub restore: Option<Arc<TopicRestore>>,
    /// For a topic that `link reverse` adopted, a time before which the source wrote no record of its own.
    pub adopted_synced_at: Option<Timestamp>,
}

/// The part of a backup that `raftline topic restore` copies into a new topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicRestore {
    /// The cluster that took the backup.
    pub cluster: ClusterId,
    /// The backup's id, as it is displayed.
    pub backup: String,
    /// The topic's id in the backup.
    pub source: TopicId,
    /// Whether the offsets of consumer groups are restored too.
    pub with_groups: bool,
    /// The offsets to copy, in the order of the partition indexes.
    pub offsets: Vec<Range<Offset>>,
}

/// The phase of one linked topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CopyPhase {
    #[default]
    Copying,
    /// The partitions' leaders are closing their copies. The topic is still read-only.
    Ending(Cutover),
    /// The topic is writable.
    Ended(Cutover),
}

/// The way in which a topic leaves its link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cutover {
    Promotion,
    Failover,
}

impl TopicLink {
    /// Returns the first state of a restored topic.
    #[must_use]
    pub fn restoring(restore: Arc<TopicRestore>) -> Self {
        Self {
            generation: 1,
            restore: Some(restore),
            ..Self::default()
        }
    }

    /// Returns whether only the link may write to the topic.
    #[must_use]
    pub const fn is_read_only(&self) -> bool {
        !matches!(self.phase, CopyPhase::Ended(_))
    }
}
