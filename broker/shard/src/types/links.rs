//! The controller's commands for cluster links.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use raftline_proto::access::AccessRecord;
use raftline_proto::ids::{Offset, TopicId};
use raftline_proto::links::{Cutover, LinkRecord, TopicRestore};
use raftline_proto::time::Timestamp;

/// A change to a link or to its topics. Each one is atomic, and may be retried after an unknown outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkCommand {
    /// The link's name.
    pub link: String,
    /// The source's cluster id. It keeps a late command from changing a newer link of the same name.
    pub source_cluster: String,
    pub action: LinkAction,
}

impl LinkCommand {
    /// Creates a command for a topic whose source is a backup.
    #[must_use]
    pub const fn for_restore(action: LinkAction) -> Self {
        Self {
            link: String::new(),
            source_cluster: String::new(),
            action,
        }
    }

    /// Creates a command for `link`.
    #[must_use]
    pub fn new(link: &LinkRecord, action: LinkAction) -> Self {
        Self {
            link: link.name.clone(),
            source_cluster: link.source_cluster.clone(),
            action,
        }
    }
}

/// The change that a [`LinkCommand`] makes. A list names at most [`crate::limits::LINK_COMMAND_TOPICS_MAX`] topics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinkAction {
    /// Creates the link. An identical link counts as success.
    Create {
        record: Box<LinkRecord>,
        /// The existing topics that the link continues (`link reverse`). Each must have `raftline.read.only`, which
        /// the command clears.
        adopted: Vec<Adoption>,
    },
    /// Replaces the link's settings, unless they differ from `previous`. The link keeps its phase.
    Update {
        previous: Box<LinkRecord>,
        record: Box<LinkRecord>,
    },
    /// Stops copying.
    Pause,
    /// Activates a paused link, and makes the listed topics' stopped partitions try again.
    Resume { topics: Vec<Resumption> },
    /// Deletes a link that has no read-only topics. Its ACLs and quotas become local ones. A missing link counts as
    /// success.
    Delete,
    /// Creates a read-only topic for an active link. The reply is `TopicCreated`.
    CreateTopic {
        id: TopicId,
        name: String,
        source_id: Option<TopicId>,
        partitions: u32,
        replication: u32,
        configs: BTreeMap<String, String>,
    },
    /// Creates a read-only topic that the brokers fill from a backup. `FinishCutover` makes it writable.
    RestoreTopic {
        id: TopicId,
        name: String,
        replication: u32,
        configs: BTreeMap<String, String>,
        restore: Arc<TopicRestore>,
    },
    /// Raises a topic's partition count to at least `total`.
    AddPartitions { topic: LinkedTopic, total: u32 },
    /// Sets configs of a topic, except those that an operator overrides. See
    /// [`crate::topic_configs::links::outdated_configs`].
    Configure {
        topic: LinkedTopic,
        configs: BTreeMap<String, String>,
    },
    /// Moves topics from `Copying` to `Ending`. Topics in a later phase are skipped.
    BeginCutover {
        cutover: Cutover,
        topics: Vec<LinkedTopic>,
        /// Whether the link ends too. Rejected if a topic that is not listed would still be `Copying`, because the
        /// sender has not checked that topic.
        ends_link: bool,
    },
    /// Moves topics from `Ending` to `Ended`, with one end offset per partition. Other topics are skipped.
    FinishCutover {
        topics: Vec<(LinkedTopic, Vec<Offset>)>,
    },
    /// Changes at most [`crate::limits::ACCESS_CHANGES_MAX`] ACLs and quotas. Those that exist but were not created
    /// by the link are skipped. See [`crate::image::links::access_changes`].
    ChangeAccess(Vec<AccessRecord>),
}

/// A topic during one of the times that it is linked; see [`crate::image::TopicImage::linked_topic`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkedTopic {
    pub id: TopicId,
    /// The generation that the sender saw. Zero for a topic that was never linked.
    pub generation: u32,
}

/// An existing topic that a new link continues, in its next generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Adoption {
    pub topic: LinkedTopic,
    pub source_id: Option<TopicId>,
    /// See [`raftline_proto::links::TopicLink::adopted_synced_at`].
    pub synced_at: Option<Timestamp>,
}

/// An operator's order to retry a topic's stopped partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resumption {
    pub topic: LinkedTopic,
    /// The topic's number of resumptions before this one.
    pub resumptions: u32,
    /// The partitions that may skip records, each with the offset at which it stopped. Replaces the earlier list.
    pub accepted_gaps: Vec<(u32, Offset)>,
}
