//! The records of the metadata log. Each [`MetadataRecord`] is one committed change to the cluster.

use crate::access::AccessRecord;
use crate::backups::BackupState;
use crate::balancer::{BalancerState, MoveMark};
use crate::ids::{
    ClusterId, GroupId, Incarnation, NodeId, Offset, PartitionIndex, ProducerId, SchemaId, Term,
    TopicId,
};
use crate::links::LinkChange;
use crate::table_binding::TableBinding;
use crate::topic_change::TopicChange;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

/// One committed change. The records of an entry are applied in order and atomically. In a snapshot, records describe
/// the current state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MetadataRecord {
    /// The cluster's first record, with its permanent id, its configured name and its initial feature level.
    Cluster {
        /// The id, which the first controller generates.
        id: ClusterId,
        /// The configured name, of at most [`crate::limits::TEXT_BYTES_MAX`].
        name: String,
        /// The level that determines which formats may be written (docs/decisions/0013).
        feature_level: u32,
    },
    /// A broker's registration after its start. A later record for the same node replaces its addresses.
    Broker(BrokerRecord),
    /// A new topic with all its partitions.
    TopicCreated {
        /// The topic's permanent id.
        id: TopicId,
        name: String,
        /// The partitions, in the order of their [`crate::ids::PartitionIndex`].
        partitions: Vec<PartitionRecord>,
        /// The configs that differ from the defaults.
        configs: BTreeMap<String, String>,
    },
    /// Deletes a topic and its data.
    TopicDeleted { id: TopicId },
    /// Replaces all of a topic's configs.
    TopicConfigured {
        id: TopicId,
        /// The configs that differ from the defaults.
        configs: BTreeMap<String, String>,
    },
    /// Appends partitions to a topic.
    PartitionsAdded {
        id: TopicId,
        partitions: Vec<PartitionRecord>,
    },
    /// Starts or completes a change of a partition's replicas.
    PartitionPlaced {
        id: TopicId,
        index: PartitionIndex,
        /// The partition's new record, which replaces the previous one. The Raft group id is unchanged.
        partition: PartitionRecord,
    },
    /// Removes a broker, and permanently bans its data directory from the cluster. Its replicas count as lost, and are
    /// rebuilt when the node returns with an empty disk. In a snapshot, this record lists a directory that was banned
    /// earlier.
    BrokerRemoved {
        node: NodeId,
        incarnation: Incarnation,
    },
    /// Replaces all of a broker's dynamic configs.
    BrokerConfigured {
        node: NodeId,
        configs: BTreeMap<String, String>,
    },
    /// Replaces all of a share group's configs.
    GroupConfigured {
        group: String,
        configs: BTreeMap<String, String>,
    },
    /// Replaces the cluster-wide defaults of topic configs, which have the names of Kafka's broker configs. From level 18, it also holds the brokers' `--default-*` options.
    TopicDefaults { configs: BTreeMap<String, String> },
    /// Starts, advances or ends the tracking of a topic's deletion or config change. Since feature level 18.
    TopicChange(TopicChange),
    /// Changes a user, an ACL or a quota.
    Access(AccessRecord),
    /// Binds a user to a table, or removes a binding.
    TableBound(TableBinding),
    /// Changes a cluster link, or one of its topics, ACLs or quotas.
    Link(LinkChange),
    /// Replaces the identity of the bucket and the settings of backups.
    Backups(Arc<BackupState>),
    /// Replaces the balancer's state.
    Balancer(BalancerState),
    /// Stores the balancer's last change to some partitions of a topic.
    MovesMarked {
        id: TopicId,
        marks: BTreeMap<PartitionIndex, MoveMark>,
    },
    /// Sets the brokers that should be the voters of the metadata group.
    CoordinatorVoters {
        /// At least one voter, in ascending order.
        voters: Vec<NodeId>,
        /// The configured number of voters, or zero if it was never set.
        wanted: u32,
    },
    /// Records an unsafe recovery of the metadata group, after it lost its majority.
    CoordinatorRecovered {
        /// The number of unsafe recoveries of the metadata group so far.
        epoch: u64,
    },
    /// Marks partitions' preferred leaders as chosen by an operator, so that the controller does not change them, or
    /// removes that mark.
    LeadersPinned {
        id: TopicId,
        /// The partitions, in ascending order.
        partitions: Vec<PartitionIndex>,
        is_pinned: bool,
    },
    /// Raises the feature level, which all brokers support. The cluster may then write that level's formats.
    FeatureLevel {
        /// The new level, which is higher than the previous one.
        level: u32,
    },
    /// The state from which Raft group ids are allocated. Only in snapshots.
    Groups {
        /// The next group id to allocate.
        next: GroupId,
        /// The group ids of deleted topics, as half-open ranges. Invariant: ascending, non-empty, not adjacent, and at
        /// most [`crate::limits::GROUP_RANGES_MAX`].
        deleted: Vec<(GroupId, GroupId)>,
    },
    /// Marks all producer ids below `next` as allocated.
    ProducerIds {
        /// The next id to allocate.
        next: ProducerId,
    },
    /// Adds a schema that subject versions can refer to. This and the following records exist since level 5.
    Schema {
        /// The schema registry context (namespace) in which the id is unique, as it appears in subject names. Empty for
        /// the default context.
        context: String,
        /// The schema's id, which is unique within its schema registry context (namespace).
        id: SchemaId,
        schema: Arc<Schema>,
    },
    /// Adds a version of a subject, or soft-deletes it.
    SubjectVersion {
        subject: String,
        /// The version number, from 1.
        version: u32,
        /// The id of the version's schema, within the subject's schema registry context (namespace).
        id: SchemaId,
        is_deleted: bool,
    },
    /// Permanently deletes a version of a subject. A schema is deleted with the last version that uses it.
    SubjectVersionRemoved { subject: String, version: u32 },
    /// Replaces all of a subject's configs.
    SubjectConfigured {
        /// The subject's name. The prefix of a schema registry context (namespace) alone addresses that whole context.
        /// An empty name addresses the global settings.
        subject: String,
        configs: BTreeMap<String, String>,
    },
    /// The state from which schema ids are allocated in one schema registry context (namespace). Only in snapshots.
    SchemaIds {
        context: String,
        /// The next id to allocate.
        next: SchemaId,
    },
}

/// The default name of a Kafka listener, as in Kafka.
pub const PLAINTEXT: &str = "PLAINTEXT";

/// A broker's registration.
#[derive(Clone, PartialEq, Eq)]
pub struct BrokerRecord {
    pub node: NodeId,
    pub incarnation: Incarnation,
    /// The advertised `host:port` of the broker's gRPC listener.
    pub grpc_address: String,
    /// The advertised `host:port` of each Kafka listener, by name. A client receives each broker's address for the
    /// listener name through which it connected.
    pub kafka: BTreeMap<String, String>,
    /// The broker's failure domain, such as a rack or a zone.
    pub rack: Option<String>,
    /// The names of the applications' state machines that the broker can run.
    pub machines: BTreeSet<String>,
}

// Scripts read this form in the JSON output of `raftline log`, so it omits an empty set of machines.
impl fmt::Debug for BrokerRecord {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = formatter.debug_struct("BrokerRecord");
        fields
            .field("node", &self.node)
            .field("incarnation", &self.incarnation)
            .field("grpc_address", &self.grpc_address)
            .field("kafka", &self.kafka)
            .field("rack", &self.rack);

        if !self.machines.is_empty() {
            fields.field("machines", &self.machines);
        }
        fields.finish()
    }
}

/// A partition's group and replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionRecord {
    /// The id of the partition's Raft group, which is never reused.
    pub group: GroupId,
    /// The brokers with a replica. The preferred leader is first, and replicas that are being removed are last.
    pub replicas: Vec<NodeId>,
    /// The reassignment state; `None` if the replicas have never changed.
    pub changes: Option<Box<ReplicaChanges>>,
}

/// The state and history of a partition's reassignments. A reassignment is complete (*settled*) when the Raft group's
/// membership matches the desired replicas. No list has duplicates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaChanges {
    /// The Raft group's initial voters. A replica uses them as the membership until its log holds a membership entry.
    pub first: Vec<NodeId>,
    /// During a reassignment, the replicas that the partition had after the last completed reassignment. Empty if no
    /// reassignment is in progress.
    pub before: Vec<NodeId>,
    /// The replicas that are deleted once the Raft group has committed a membership without them.
    pub leaving: Vec<NodeId>,
    /// The brokers whose replica was lost, for example with a disk. Each stays listed until the Raft group has
    /// committed a membership without it.
    pub lost: Vec<NodeId>,
    /// The replica list to restore once the brokers that lost their replica have returned. Empty if no such broker is
    /// expected to return.
    pub returning: Vec<NodeId>,
    /// The brokers that had a replica in the past and gave it up.
    pub former: Vec<NodeId>,
    /// The Raft group's term when it last completed a reassignment.
    pub settled: Term,
    /// The number of reassignments requested so far (the assignment epoch). The leader includes this number when it
    /// reports a reassignment as complete, to identify that reassignment.
    pub assignment_epoch: u64,
    /// The most recent unsafe recovery.
    pub recovery: Option<UnsafeRecovery>,
    /// The brokers whose current or future replica stores no records, in ascending order.
    pub witnesses: Vec<NodeId>,
    /// The restores and completed unsafe recoveries, oldest first. At most [`crate::limits::SETBACKS_MAX`].
    pub setbacks: Vec<Setback>,
}

/// A point in the history of a cluster's logs (docs/internals/setbacks.md). Its value is the next Raft group id,
/// which rises whenever a partition is created or set back.
///
/// State that refers to another log stores the stamp at which it was written. Comparing that stamp with the metadata
/// shows whether the log has since been set back or recreated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HistoryStamp(pub u64);

/// A restore or an unsafe recovery, in which a partition may have lost the end of its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Setback {
    /// The first stamp after the setback.
    pub stamp: HistoryStamp,
    /// The end of the kept log. The offsets from here on are used again, for other records.
    pub end: Offset,
}

impl ReplicaChanges {
    /// Adds the latest setback. If the list is full, its two oldest items are merged, so that a reader from that time
    /// may repeat records but skips none.
    pub fn add_setback(&mut self, setback: Setback) {
        self.setbacks.retain(|earlier| earlier.end < setback.end);
        self.setbacks.push(setback);

        if self.setbacks.len() > crate::limits::SETBACKS_MAX {
            let oldest = self.setbacks.remove(0);
            self.setbacks[0].end = oldest.end;
        }
    }
}

/// A recovery in which a partition continues from the log of one replica (docs/decisions/0026).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnsafeRecovery {
    /// The number of this recovery among the partition's unsafe recoveries, from 1.
    pub epoch: u32,
    /// The first Raft term after the unsafe recovery, chosen far above all earlier terms. A replica that is still in an
    /// earlier term predates the recovery, and must not be used.
    pub term: Term,
    /// The broker whose replica the partition continues from. Cleared once that broker has reported that it leads.
    pub survivor: Option<NodeId>,
}

impl PartitionRecord {
    /// Returns the brokers whose replicas vote but store no records; see [`ReplicaChanges::witnesses`].
    #[must_use]
    pub fn witnesses(&self) -> &[NodeId] {
        self.changes
            .as_ref()
            .map_or(&[], |changes| &changes.witnesses)
    }

    /// Returns the last unsafe recovery; see [`ReplicaChanges::recovery`].
    #[must_use]
    pub fn recovery(&self) -> Option<UnsafeRecovery> {
        self.changes.as_ref()?.recovery
    }

    /// Returns whether an unsafe recovery has been ordered, but the end of the kept log is not recorded yet.
    #[must_use]
    pub fn is_recovering(&self) -> bool {
        self.recovery()
            .is_some_and(|recovery| recovery.survivor.is_some())
    }

    /// Returns the restores and completed unsafe recoveries; see [`ReplicaChanges::setbacks`].
    #[must_use]
    pub fn setbacks(&self) -> &[Setback] {
        self.changes
            .as_ref()
            .map_or(&[], |changes| &changes.setbacks)
    }

    /// Returns the replicas that the partition should have after the current reassignment, with the preferred leader
    /// first.
    pub fn wanted(&self) -> impl Iterator<Item = NodeId> + '_ {
        let goes = |node: &NodeId| {
            self.changes
                .as_ref()
                .is_some_and(|changes| changes.leaving.contains(node))
        };
        self.replicas
            .iter()
            .copied()
            .filter(move |node| !goes(node))
    }

    /// Returns the replicas that the partition will finally have. This is the value of [`Self::wanted`] once all lost
    /// replicas have been rebuilt.
    #[must_use]
    pub fn destination(&self) -> Vec<NodeId> {
        let rebuilt = self
            .changes
            .as_ref()
            .filter(|changes| !changes.returning.is_empty());
        rebuilt.map_or_else(
            || self.wanted().collect(),
            |changes| changes.returning.clone(),
        )
    }

    /// Returns the brokers that lost their replica, and get a new one when they return.
    pub fn awaited(&self) -> impl Iterator<Item = NodeId> + '_ {
        let returning = self
            .changes
            .as_ref()
            .map_or(&[][..], |changes| &changes.returning);
        returning
            .iter()
            .copied()
            .filter(|node| !self.replicas.contains(node))
    }

    /// Returns the replicas that a reassignment should remove, but that stay because the brokers meant to replace them
    /// are absent.
    pub fn stand_ins(&self) -> impl Iterator<Item = NodeId> + '_ {
        let returning = self
            .changes
            .as_ref()
            .map_or(&[][..], |changes| &changes.returning);
        self.wanted()
            .filter(|node| !returning.is_empty() && !returning.contains(node))
    }

    /// Returns the replicas shown to operators as being added: [`Self::adding`], and the absent brokers that a paused
    /// reassignment waits for.
    pub fn reported_adding(&self) -> impl Iterator<Item = NodeId> + '_ {
        let is_held_up = self.stand_ins().next().is_some();
        self.adding()
            .chain(self.awaited().filter(move |_| is_held_up))
    }

    /// Returns the replicas shown to operators as being removed: [`Self::removing`], and those that stay only until
    /// their replacements have returned.
    pub fn reported_removing(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.removing().iter().copied().chain(self.stand_ins())
    }

    /// Returns whether the Raft group has finished removing the broker's lost replica, so that the broker may get a new
    /// one.
    #[must_use]
    pub fn may_rebuild_on(&self, node: NodeId) -> bool {
        !self.is_moving() && self.awaited().any(|awaited| awaited == node)
    }

    /// Returns the number of reassignments so far; see [`ReplicaChanges::assignment_epoch`].
    #[must_use]
    pub fn assignment_epoch(&self) -> u64 {
        self.changes
            .as_ref()
            .map_or(0, |changes| changes.assignment_epoch)
    }

    /// Returns the group's initial voters.
    #[must_use]
    pub fn first(&self) -> &[NodeId] {
        self.changes
            .as_ref()
            .map_or(&self.replicas, |changes| &changes.first)
    }

    /// Returns the replicas that a reassignment is adding.
    pub fn adding(&self) -> impl Iterator<Item = NodeId> + '_ {
        let before = self
            .changes
            .as_ref()
            .map_or(&[][..], |changes| &changes.before);
        let comes = |node: &NodeId| !before.is_empty() && !before.contains(node);
        self.wanted().filter(comes)
    }

    /// Returns the replicas that are deleted once the Raft group has committed a membership without them.
    #[must_use]
    pub fn removing(&self) -> &[NodeId] {
        self.changes
            .as_ref()
            .map_or(&[], |changes| &changes.leaving)
    }

    /// Returns the sets of brokers in which the Raft group may need a majority to commit. These are the desired
    /// replicas and, during a reassignment, also the previous replicas.
    pub fn quorums(&self) -> impl Iterator<Item = Vec<NodeId>> + use<> {
        let before = self
            .changes
            .as_ref()
            .filter(|_| self.is_moving())
            .map(|changes| changes.before.clone());
        core::iter::once(self.wanted().collect()).chain(before)
    }

    /// Returns whether a reassignment is in progress.
    #[must_use]
    pub fn is_moving(&self) -> bool {
        self.changes
            .as_ref()
            .is_some_and(|changes| !changes.before.is_empty())
    }
}

/// A registered schema, with the digest that identifies it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schema {
    /// The schema type, with Confluent's names: `AVRO`, `JSON` or `PROTOBUF`.
    pub language: String,
    /// The schema's text, of at most [`crate::limits::SCHEMA_BYTES_MAX`].
    pub text: String,
    /// The schemas that this one depends on; at most [`crate::limits::SCHEMA_REFERENCES_MAX`].
    pub references: Vec<SchemaReference>,
    /// The owner's metadata and rules, as JSON of at most [`crate::limits::SCHEMA_DETAILS_BYTES_MAX`].
    pub details: String,
    /// The SHA-256 of the normalized schema. Equivalent schemas have the same digest.
    pub digest: [u8; 32],
}

/// A reference from one schema to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SchemaReference {
    /// The name that the referring schema's text uses.
    pub name: String,
    /// The subject under which the referenced schema is registered.
    pub subject: String,
    pub version: u32,
}
