//! The coordinator's vocabulary: one [`MetadataRecord`] is one committed change of the cluster.

use crate::access::AccessRecord;
use crate::ids::{
    ClusterId, GroupId, Incarnation, NodeId, PartitionIndex, ProducerId, SchemaId, Term, TopicId,
};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// One committed change. Records of one entry are applied in order, all or none. In a snapshot they tell what there is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MetadataRecord {
    /// The cluster's first record: its id for ever, its configured name, and the feature level it may write.
    Cluster {
        /// Made by the first leader.
        id: ClusterId,
        /// As configured; at most [`crate::limits::TEXT_BYTES_MAX`].
        name: String,
        /// What may be written (docs/decisions/0013).
        feature_level: u32,
    },
    /// A broker, as it registered after its start. A later record of the same node replaces its addresses.
    Broker(BrokerRecord),
    /// A new topic with all its partitions.
    TopicCreated {
        /// Its name for ever.
        id: TopicId,
        /// What people call it.
        name: String,
        /// In the order of their [`crate::ids::PartitionIndex`].
        partitions: Vec<PartitionRecord>,
        /// Only what differs from the defaults.
        configs: BTreeMap<String, String>,
    },
    /// A topic and its data are gone.
    TopicDeleted { id: TopicId },
    /// The topic's config entries from now on, replacing the earlier map.
    TopicConfigured {
        id: TopicId,
        /// Only what differs from the defaults.
        configs: BTreeMap<String, String>,
    },
    /// More partitions at the end of the topic's list.
    PartitionsAdded { id: TopicId, partitions: Vec<PartitionRecord> },
    /// A partition's replicas are to be elsewhere, or have got there. Since level 6.
    PartitionPlaced {
        id: TopicId,
        index: PartitionIndex,
        /// In place of what was; the group is the same.
        partition: PartitionRecord,
    },
    /// A broker is no part of the cluster any more, nor is its disk ever again. The replicas that it had are lost, and come back to the node
    /// with its next disk. In snapshots it tells of a disk that went. Since level 6, as the next one.
    BrokerRemoved { node: NodeId, incarnation: Incarnation },
    /// All that is set for a broker while the cluster runs, from here on. Since level 6, as the next one.
    BrokerConfigured { node: NodeId, configs: BTreeMap<String, String> },
    /// A user, an ACL or a quota has changed. Since feature level 10.
    Access(AccessRecord),
    /// Who is to vote in the coordinator group from here on.
    CoordinatorVoters {
        /// Ascending; one at least.
        voters: Vec<NodeId>,
        /// How many there shall be; zero if that was never said.
        wanted: u32,
    },
    /// The coordinator group has gone on without a majority. Since level 7.
    CoordinatorRecovered {
        /// How often by now.
        epoch: u64,
    },
    /// An operator has chosen the preferred leaders of these partitions, or leaves them to the coordinator again. Since level 8.
    LeadersPinned {
        id: TopicId,
        /// Ascending.
        partitions: Vec<PartitionIndex>,
        is_pinned: bool,
    },
    /// All brokers know this feature level, and from here on the cluster may write what belongs to it. Since level 2.
    FeatureLevel {
        /// Higher than the last one.
        level: u32,
    },
    /// Which groups there may be, all told: in snapshots only. Since level 3.
    Groups {
        /// The next one to give out.
        next: GroupId,
        /// Those of deleted topics, as half-open ranges. Invariant: ascending, none empty, none touching another; at most
        /// [`crate::limits::GROUP_RANGES_MAX`].
        deleted: Vec<(GroupId, GroupId)>,
    },
    /// Producer ids below this one have been given out.
    ProducerIds {
        /// The next id to give out.
        next: ProducerId,
    },
    /// A schema, which versions of subjects may be from here on. Since level 5, as all that follows.
    Schema {
        /// What its id counts in: the part of a subject's name that says it, and empty for the default one.
        context: String,
        /// Not that of another schema of the context.
        id: SchemaId,
        schema: Arc<Schema>,
    },
    /// A version of a subject is there, or is marked as deleted.
    SubjectVersion {
        subject: String,
        /// From 1.
        version: u32,
        /// Of the subject's context.
        id: SchemaId,
        is_deleted: bool,
    },
    /// A version of a subject is gone for good. A schema goes with the last version that is of it.
    SubjectVersionRemoved { subject: String, version: u32 },
    /// What is set for a subject from now on, in place of what was.
    SubjectConfigured {
        /// For a context it is what its subjects' names begin with, for all of them the empty name.
        subject: String,
        configs: BTreeMap<String, String>,
    },
    /// Which ids of a context may have been given out: in snapshots only.
    SchemaIds {
        context: String,
        /// The next one to give out.
        next: SchemaId,
    },
}

/// The name of a Kafka listener that was given none, as in Kafka.
pub const PLAINTEXT: &str = "PLAINTEXT";

/// A broker's registration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerRecord {
    pub node: NodeId,
    pub incarnation: Incarnation,
    /// `host:port` of its gRPC listener, as clients should dial it.
    pub grpc_address: String,
    /// Its Kafka listeners by their names: `host:port` of each, as clients should dial it. Clients that came in by one are
    /// told of the brokers' addresses of the same name.
    pub kafka: BTreeMap<String, String>,
    /// What it may fail together with: a rack, a zone. Since level 6.
    pub rack: Option<String>,
}

/// A partition's group and replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionRecord {
    /// Its Raft group, never used before.
    pub group: GroupId,
    /// Where it has replicas, the preferred leader first; those that are to go come last.
    pub replicas: Vec<NodeId>,
    /// What has to be known if they were ever others.
    pub changes: Option<Box<ReplicaChanges>>,
}

/// How the replicas of a partition came to be where they are. All lists are without repeats.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaChanges {
    /// Who voted when the group began: whoever has a log that says nothing later goes by it.
    pub first: Vec<NodeId>,
    /// Where the replicas were when the group settled last, if they are on their way now; else none.
    pub before: Vec<NodeId>,
    /// Of the replicas, those that go as soon as the group has settled without them.
    pub leaving: Vec<NodeId>,
    /// Brokers that have lost their replica, and that the group has yet to settle without.
    pub lost: Vec<NodeId>,
    /// Where the replicas are to be again, in that order, once brokers that lost theirs are back; none if there is nothing to wait for.
    pub returning: Vec<NodeId>,
    /// Brokers that ever had a replica and had to let it go.
    pub former: Vec<NodeId>,
    /// The group's term when it settled last.
    pub settled: Term,
    /// How often they were asked to be elsewhere: who says that the group has settled says by which of these.
    pub wish: u64,
    /// The last time that the group went on without a majority. Since level 7.
    pub recovery: Option<UnsafeRecovery>,
    /// Brokers whose replica keeps no records, now or whenever they have one again. Ascending. Since level 7.
    pub witnesses: Vec<NodeId>,
}

/// A partition goes on with the log of one replica (docs/decisions/0026).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnsafeRecovery {
    /// Counts the partition's recoveries, from 1.
    pub epoch: u32,
    /// The first term of the epoch, far above all before. A replica in an earlier one is void.
    pub term: Term,
    /// Whose replica, until it has reported that it leads.
    pub survivor: Option<NodeId>,
}

impl PartitionRecord {
    /// See [`ReplicaChanges::witnesses`].
    #[must_use]
    pub fn witnesses(&self) -> &[NodeId] {
        self.changes.as_ref().map_or(&[], |changes| &changes.witnesses)
    }

    /// See [`ReplicaChanges::recovery`].
    #[must_use]
    pub fn recovery(&self) -> Option<UnsafeRecovery> {
        self.changes.as_ref()?.recovery
    }

    /// Where its replicas are to be, the preferred leader first.
    pub fn wanted(&self) -> impl Iterator<Item = NodeId> + '_ {
        let goes =
            |node: &NodeId| self.changes.as_ref().is_some_and(|changes| changes.leaving.contains(node));
        self.replicas.iter().copied().filter(move |node| !goes(node))
    }

    /// Where its replicas are to be in the end: as [`Self::wanted`], once all are back that are lost or being rebuilt.
    #[must_use]
    pub fn destination(&self) -> Vec<NodeId> {
        let rebuilt = self.changes.as_ref().filter(|changes| !changes.returning.is_empty());
        rebuilt.map_or_else(|| self.wanted().collect(), |changes| changes.returning.clone())
    }

    /// Brokers that have lost their replica, and get another one once they are back.
    pub fn awaited(&self) -> impl Iterator<Item = NodeId> + '_ {
        let returning = self.changes.as_ref().map_or(&[][..], |changes| &changes.returning);
        returning.iter().copied().filter(|node| !self.replicas.contains(node))
    }

    /// Replicas that were to go, and stay until those have come that are awaited in their place.
    pub fn stand_ins(&self) -> impl Iterator<Item = NodeId> + '_ {
        let returning = self.changes.as_ref().map_or(&[][..], |changes| &changes.returning);
        self.wanted().filter(|node| !returning.is_empty() && !returning.contains(node))
    }

    /// Who comes, as an operator is told: [`Self::adding`], and whom a move waits for that is held up.
    pub fn told_as_adding(&self) -> impl Iterator<Item = NodeId> + '_ {
        let is_held_up = self.stand_ins().next().is_some();
        self.adding().chain(self.awaited().filter(move |_| is_held_up))
    }

    /// Who goes, as an operator is told: [`Self::removing`], and the stand-ins.
    pub fn told_as_removing(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.removing().iter().copied().chain(self.stand_ins())
    }

    /// Whether the group has settled without the replica that the broker has lost, so that it may have a new one.
    #[must_use]
    pub fn takes_back(&self, node: NodeId) -> bool {
        !self.is_moving() && self.awaited().any(|awaited| awaited == node)
    }

    /// Who voted when its group began.
    #[must_use]
    pub fn first(&self) -> &[NodeId] {
        self.changes.as_ref().map_or(&self.replicas, |changes| &changes.first)
    }

    /// Of the replicas, those that come.
    pub fn adding(&self) -> impl Iterator<Item = NodeId> + '_ {
        let before = self.changes.as_ref().map_or(&[][..], |changes| &changes.before);
        let comes = |node: &NodeId| !before.is_empty() && !before.contains(node);
        self.wanted().filter(comes)
    }

    /// Of the replicas, those that go once the group has settled without them.
    #[must_use]
    pub fn removing(&self) -> &[NodeId] {
        self.changes.as_ref().map_or(&[], |changes| &changes.leaving)
    }

    /// The sets of brokers of which the group may need a majority each: where its replicas are wanted, and where they were while they move.
    pub fn quorums(&self) -> impl Iterator<Item = Vec<NodeId>> + use<> {
        let before = self.changes.as_ref().filter(|_| self.is_moving()).map(|changes| changes.before.clone());
        core::iter::once(self.wanted().collect()).chain(before)
    }

    /// Whether its replicas are on their way.
    #[must_use]
    pub fn is_moving(&self) -> bool {
        self.changes.as_ref().is_some_and(|changes| !changes.before.is_empty())
    }
}

/// What a schema says, and what it is known by.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schema {
    /// The language that it is written in, as Confluent's registry calls it: `AVRO`, `JSON`, `PROTOBUF`.
    pub language: String,
    /// At most [`crate::limits::SCHEMA_BYTES_MAX`].
    pub text: String,
    /// The schemas that it is incomplete without; at most [`crate::limits::SCHEMA_REFERENCES_MAX`].
    pub references: Vec<SchemaReference>,
    /// What its owner keeps with it (metadata, rules), in JSON; at most [`crate::limits::SCHEMA_DETAILS_BYTES_MAX`].
    pub details: String,
    /// The SHA-256 of its normal form: schemas that mean the same have the same.
    pub digest: [u8; 32],
}

/// A schema names another one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SchemaReference {
    /// As the schema's text calls it.
    pub name: String,
    /// Where it is registered.
    pub subject: String,
    pub version: u32,
}
