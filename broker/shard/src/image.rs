//! The metadata image: the cluster state that results from the committed metadata records. It is immutable once
//! published.

pub mod access;
pub mod links;
pub mod schemas;
mod topic_changes;
mod topics;

pub use schemas::Schemas;
pub use topic_changes::TopicChanges;
pub use topics::Topics;

use crate::group_ranges::GroupRanges;
use crate::limits::ERA_GROUPS;
use crate::old_formats::SETBACKS_LEVEL;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use raftline_proto::backups::BackupState;
use raftline_proto::balancer::{BalancerState, MoveMark};
use raftline_proto::ids::{
    ClusterId, GroupId, Incarnation, Index, NodeId, PartitionIndex, ProducerId, Term, TopicId,
};
use raftline_proto::links::TopicLink;
use raftline_proto::metadata::{BrokerRecord, HistoryStamp, PartitionRecord};

/// The cluster's state after applying every metadata record through `applied`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MetadataImage {
    /// The index of the last applied metadata entry.
    pub applied: Index,
    pub term: Term,
    /// The cluster's id and name, once its first record is committed.
    pub cluster: Option<(ClusterId, String)>,
    /// The level that determines which data formats may be written.
    pub feature_level: u32,
    /// The registered brokers that have not been removed.
    pub brokers: Arc<BTreeMap<NodeId, BrokerRecord>>,
    /// The runtime configs of each broker that has any.
    pub broker_configs: Arc<BTreeMap<NodeId, BTreeMap<String, String>>>,
    /// The configs of each share group that has any.
    pub group_configs: Arc<BTreeMap<String, BTreeMap<String, String>>>,
    /// The cluster-wide defaults of topic configs, by their broker config names, and the brokers' `--default-*`
    /// options, by the names of their fallbacks.
    pub topic_defaults: Arc<BTreeMap<String, String>>,
    pub topic_changes: TopicChanges,
    /// The node id and data directory id of each removed broker.
    pub removed: Arc<BTreeSet<(NodeId, Incarnation)>>,
    /// The brokers that should be the metadata group's voters. `None` means the founding brokers.
    pub metadata_voters: Option<MetadataVoters>,
    /// The number of unsafe recoveries of the metadata group.
    pub recoveries: u64,
    pub topics: Topics,
    /// The next Raft group id to allocate. Invariant: above every group id ever used.
    pub next_group: GroupId,
    /// The Raft groups of deleted topics, whose files may be removed. Some deleted groups may be missing from the set.
    pub deleted_groups: GroupRanges,
    /// The next producer id to allocate.
    pub next_producer: ProducerId,
    /// The schema registry's schemas and subjects.
    pub schemas: Schemas,
    /// Users, ACLs and quotas.
    pub access: access::Access,
    /// The links that copy topics from other clusters.
    pub links: links::Links,
    /// The instructions that operators have given the balancer.
    pub balancer: Arc<BalancerState>,
    /// The identity of the bucket, and the settings of backups.
    pub backups: Arc<BackupState>,
}

/// The brokers that should be the metadata group's voters, once any membership change is complete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetadataVoters {
    /// The voters' ids, in ascending order.
    pub voters: Vec<NodeId>,
    /// The number of voters that an operator requested, or zero if none did.
    pub wanted: u32,
}

impl MetadataImage {
    /// Returns the number of brokers, including the cluster's initial brokers that have not registered yet. While those
    /// are starting, a topic creation then fails temporarily. Without them in the count, it would succeed and leave the
    /// topic with too few replicas permanently.
    #[must_use]
    pub fn brokers_expected(&self, founders: &[NodeId]) -> usize {
        let is_expected =
            |node: &&NodeId| !self.brokers.contains_key(node) && !self.was_removed(**node);
        self.brokers.len() + founders.iter().filter(is_expected).count()
    }

    /// Returns whether a Raft group is certain not to exist any more. False for a group that this image is too old to
    /// know.
    #[must_use]
    pub fn is_deleted(&self, group: GroupId) -> bool {
        // A restore or an unsafe recovery of the metadata can lose topics without deleting them.
        let may_lack_topics = self.recoveries > 0 || self.era_start().is_some();
        self.deleted_groups.contains(group)
            || (may_lack_topics && group < self.next_group && !self.topics.has_group(group))
    }

    /// Returns the current history stamp, or `None` while old metadata is replayed.
    #[must_use]
    pub fn stamp(&self) -> Option<HistoryStamp> {
        (self.feature_level >= SETBACKS_LEVEL).then_some(HistoryStamp(self.next_group.0))
    }

    /// Returns the first stamp after the last restore or unsafe recovery of the metadata, if there was one.
    #[must_use]
    pub fn era_start(&self) -> Option<HistoryStamp> {
        let era = self.next_group.0 / ERA_GROUPS;
        (era > 0).then_some(HistoryStamp(era * ERA_GROUPS))
    }

    /// Returns the first Raft group id of the next era; see [`ERA_GROUPS`].
    #[must_use]
    pub const fn next_era(&self) -> GroupId {
        GroupId((self.next_group.0 / ERA_GROUPS + 1).saturating_mul(ERA_GROUPS))
    }

    /// Returns whether the broker has registered the state machine that a topic needs. `None` needs no machine.
    #[must_use]
    pub fn can_run(&self, node: NodeId, machine: Option<&str>) -> bool {
        machine.is_none_or(|name| {
            self.brokers
                .get(&node)
                .is_some_and(|broker| broker.machines.contains(name))
        })
    }

    /// Returns whether the broker is known not to reach the cluster's bucket, although other brokers do.
    #[must_use]
    pub fn lacks_bucket(&self, node: NodeId) -> bool {
        self.backups.excluded.contains(&node)
    }

    /// Returns the broker's rack, or `None` if it has none or is not registered.
    #[must_use]
    pub fn rack(&self, node: NodeId) -> Option<&str> {
        self.brokers.get(&node)?.rack.as_deref()
    }

    /// Returns whether the broker was removed and has not registered again.
    #[must_use]
    pub fn was_removed(&self, node: NodeId) -> bool {
        let first = (node, Incarnation::default());
        !self.brokers.contains_key(&node)
            && self
                .removed
                .range(first..)
                .next()
                .is_some_and(|(removed, _)| *removed == node)
    }
}

/// A topic's committed metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicImage {
    /// The topic's permanent id.
    pub id: TopicId,
    pub name: String,
    /// The partitions, ordered by partition index.
    pub partitions: Vec<PartitionRecord>,
    /// The configs that were set for the topic, and the cluster-wide defaults and fallbacks that apply.
    pub configs: BTreeMap<String, String>,
    /// The names in `configs` whose values are cluster-wide defaults or fallbacks.
    pub inherited: BTreeSet<&'static str>,
    /// The lowest values that the brokers' options can give to the topic's configs.
    pub fallbacks: BTreeMap<&'static str, String>,
    /// Whether nobody chose the replication factor, so that it grows with the cluster.
    pub has_default_replication: bool,
    /// The partitions whose preferred leader an operator chose. The controller does not rebalance them.
    pub pinned: BTreeSet<PartitionIndex>,
    /// The balancer's last change to each partition that it has moved.
    pub move_marks: BTreeMap<PartitionIndex, MoveMark>,
    /// The topic's part in its current or last link.
    pub link: Option<Arc<TopicLink>>,
}

impl TopicImage {
    /// Creates a topic in which no partition has a preferred leader that an operator chose.
    #[must_use]
    pub const fn new(
        id: TopicId,
        name: String,
        partitions: Vec<PartitionRecord>,
        configs: BTreeMap<String, String>,
    ) -> Self {
        Self {
            id,
            name,
            partitions,
            configs,
            inherited: BTreeSet::new(),
            fallbacks: BTreeMap::new(),
            has_default_replication: false,
            pinned: BTreeSet::new(),
            move_marks: BTreeMap::new(),
            link: None,
        }
    }

    /// Returns the balancer's last change to a partition, even if the partition has been reassigned since.
    #[must_use]
    pub fn move_mark(&self, index: PartitionIndex) -> Option<MoveMark> {
        self.move_marks.get(&index).copied()
    }

    /// Returns the balancer's last change to a partition, unless the partition has been reassigned since.
    #[must_use]
    pub fn current_move_mark(&self, index: PartitionIndex) -> Option<MoveMark> {
        let mark = self.move_mark(index)?;
        let partition = self.partitions.get(index.0 as usize)?;
        (mark.assignment_epoch == partition.assignment_epoch()).then_some(mark)
    }

    /// Returns the topic's replication factor, as given by its first partition.
    #[must_use]
    pub fn replication(&self) -> usize {
        self.partitions.first().map_or(1, |partition| {
            // Replicas that are being rebuilt count too.
            let returning = partition
                .changes
                .as_ref()
                .map_or(0, |changes| changes.returning.len());
            partition.wanted().count().max(returning)
        })
    }
}
