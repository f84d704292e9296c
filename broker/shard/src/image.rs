//! The cluster's state as the committed metadata records make it. Immutable once published.

pub mod access;
pub mod schemas;
mod topics;

pub use schemas::Schemas;
pub use topics::Topics;

use crate::group_ranges::GroupRanges;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use raftline_proto::ids::{
    ClusterId, GroupId, Incarnation, Index, NodeId, PartitionIndex, ProducerId, Term, TopicId,
};
use raftline_proto::metadata::{BrokerRecord, PartitionRecord};

/// The cluster after applying every metadata record through `applied`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MetadataImage {
    /// The coordinator entry applied last.
    pub applied: Index,
    pub term: Term,
    /// The cluster's id and name, once its first record is committed.
    pub cluster: Option<(ClusterId, String)>,
    /// What may be written.
    pub feature_level: u32,
    /// Every broker that has registered and is part of the cluster still.
    pub brokers: Arc<BTreeMap<NodeId, BrokerRecord>>,
    /// What is set for them while the cluster runs; no entry where nothing is.
    pub broker_configs: Arc<BTreeMap<NodeId, BTreeMap<String, String>>>,
    /// The disks of those that are not any more.
    pub removed: Arc<BTreeSet<(NodeId, Incarnation)>>,
    /// Who is to vote in the coordinator group, if that is not those that the cluster began with.
    pub coordinators: Option<CoordinatorVoters>,
    /// How often the coordinator group has gone on without a majority.
    pub recoveries: u64,
    /// Every topic.
    pub topics: Topics,
    /// The next group id to give out. Invariant: above every group ever used.
    pub next_group: GroupId,
    /// The groups of all topics ever deleted: what is found of them on a disk may go. Never trusted to be complete.
    pub deleted_groups: GroupRanges,
    /// The next producer id to give out.
    pub next_producer: ProducerId,
    /// Every schema, and the subjects whose versions they are.
    pub schemas: Schemas,
    /// Users, ACLs and quotas.
    pub access: access::Access,
}

/// Who is to vote in the coordinator group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CoordinatorVoters {
    /// Ascending.
    pub voters: Vec<NodeId>,
    /// How many there shall be; zero if that was never said.
    pub wanted: u32,
}

impl MetadataImage {
    /// How many brokers there are. Those that the cluster begins with count though they have not registered yet: a topic made while they start is
    /// refused for the moment, rather than left with too few replicas for good.
    #[must_use]
    pub fn brokers_expected(&self, founders: &[NodeId]) -> usize {
        let is_expected = |node: &&NodeId| !self.brokers.contains_key(node) && !self.was_removed(**node);
        self.brokers.len() + founders.iter().filter(is_expected).count()
    }

    /// `None` for a broker that has named none, or is not registered.
    #[must_use]
    pub fn rack(&self, node: NodeId) -> Option<&str> {
        self.brokers.get(&node)?.rack.as_deref()
    }

    /// Whether the node was a broker and is none now.
    #[must_use]
    pub fn was_removed(&self, node: NodeId) -> bool {
        let first = (node, Incarnation::default());
        !self.brokers.contains_key(&node)
            && self.removed.range(first..).next().is_some_and(|(removed, _)| *removed == node)
    }
}

/// A topic as the coordinator group has decided it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicImage {
    /// Its name for ever.
    pub id: TopicId,
    /// What people call it.
    pub name: String,
    /// By partition index.
    pub partitions: Vec<PartitionRecord>,
    /// Only what differs from the defaults.
    pub configs: BTreeMap<String, String>,
    /// The partitions whose preferred leaders an operator has chosen: the coordinator leaves them as they are.
    pub pinned: BTreeSet<PartitionIndex>,
}

impl TopicImage {
    /// A topic as it is made.
    #[must_use]
    pub const fn new(
        id: TopicId,
        name: String,
        partitions: Vec<PartitionRecord>,
        configs: BTreeMap<String, String>,
    ) -> Self {
        Self { id, name, partitions, configs, pinned: BTreeSet::new() }
    }

    /// How many replicas its partitions have.
    #[must_use]
    pub fn replication(&self) -> usize {
        self.partitions.first().map_or(1, |partition| {
            // Those that are being rebuilt count.
            let returning = partition.changes.as_ref().map_or(0, |changes| changes.returning.len());
            partition.wanted().count().max(returning)
        })
    }
}
