//! What is asked of the coordinator, and what it answers.

use crate::config::Joined;
use crate::image::schemas::SubjectImage;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt::{self, Write as _};
use raftline_proto::access::AccessRecord;
use raftline_proto::ids::{Incarnation, Index, NodeId, PartitionIndex, ProducerId, SchemaId, Term, TopicId};
use raftline_proto::metadata::{BrokerRecord, Schema};

/// What the coordinator is asked to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CoordinatorCommand {
    /// A broker tells where it is. Refused if its incarnation is not the one known.
    RegisterBroker(BrokerRecord),
    /// A broker is to be no part of the cluster any more.
    RemoveBroker {
        node: NodeId,
        /// By this disk alone: it may be back with another one when this is heard a second time.
        incarnation: Incarnation,
        removal: Removal,
    },
    /// A broker that knows nothing of the cluster yet is about to register.
    AdmitBroker { node: NodeId },
    /// Sets (`Some`) or resets (`None`) configs of a broker.
    AlterBroker { node: NodeId, configs: BTreeMap<String, Option<String>> },
    /// Sets and removes users, ACLs and quotas: all of these, or none.
    ChangeAccess(Vec<AccessRecord>),
    /// Others are to vote in the coordinator group.
    CountVoters {
        /// How many; odd.
        wanted: u32,
    },
    /// A new topic.
    CreateTopic {
        /// Its name for ever, drawn at the edge (the shard has no chance).
        id: TopicId,
        /// What people call it.
        name: String,
        /// How many partitions; `None`: the default.
        partitions: Option<u32>,
        /// How many replicas; `None`: the default.
        replication: Option<u32>,
        /// Kafka's names.
        configs: BTreeMap<String, String>,
        /// Where each partition's replicas are, instead of both numbers; empty: the coordinator places them.
        assignment: Vec<Vec<NodeId>>,
    },
    /// A topic and its data go.
    DeleteTopic {
        name: String,
        /// Only the topic of this id, not another one that has its name by now; `None`: whichever there is.
        id: Option<TopicId>,
    },
    /// Set (`Some`) or reset to default (`None`) config entries.
    AlterTopic {
        name: String,
        /// The entries to change.
        configs: BTreeMap<String, Option<String>>,
    },
    /// More partitions.
    AddPartitions {
        name: String,
        /// How many there shall be.
        total: u32,
        /// Where the replicas of each new one are; empty: the coordinator places them.
        assignment: Vec<Vec<NodeId>>,
    },
    /// A partition's replicas move.
    PlacePartition {
        name: String,
        index: PartitionIndex,
        /// Where they are to be, the preferred leader first; none: where they were before what is under way.
        replicas: Vec<NodeId>,
        /// One of them that is to keep no records.
        witness: Option<NodeId>,
        pinning: Pinning,
    },
    /// Who leads a partition reports that its replicas are where they were wanted.
    SettlePartition {
        id: TopicId,
        index: PartitionIndex,
        /// Who alone votes and has a copy, ascending.
        voters: Vec<NodeId>,
        /// That in which one of them leads.
        term: Term,
        /// See [`raftline_proto::metadata::ReplicaChanges::wish`].
        wish: u64,
    },
    /// A broker reports what has become of its own replica of a partition.
    ReportReplica(RebuildStep),
    /// A partition goes on with the log of one replica, whatever the others hold.
    RecoverPartition {
        name: String,
        index: PartitionIndex,
        survivor: NodeId,
        /// That replica's term. With zero the broker need not have one: the partition then begins again there, empty.
        term: Term,
        /// The last wish for the replicas that the operator has seen: so this is not done twice.
        wish: u64,
    },
    /// The coordinator group goes on with the log of the replica that is asked. Refused as busy until that leads.
    RecoverCoordinator {
        /// The disks of all brokers that do not answer. They are struck off.
        lost: Vec<(NodeId, Incarnation)>,
    },
    /// The metadata are written into their log now, however little has changed. Answered when that is committed.
    SnapshotMetadata,
    /// A block of producer ids that nobody else gets ([`crate::limits::PRODUCER_IDS_BLOCK`]): for a broker to give away.
    AllocateProducerIds,
    /// The cluster may write what is newer, if all brokers know it.
    RaiseFeatureLevel {
        /// Zero: the highest that all brokers know.
        level: u32,
    },
    /// Schemas change, if those subjects are still as they were when that was decided.
    ChangeSchemas {
        /// By name. One of which nothing is known is [`SubjectImage::default`].
        judged: BTreeMap<String, SubjectImage>,
        change: SchemaChange,
    },
    /// Changes nothing, and tells through which entry everything is committed by now.
    ConfirmMetadata,
}

/// A step in rebuilding a replica (docs/decisions/0021). The broker reports again whenever the partition's record changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RebuildStep {
    pub id: TopicId,
    pub index: PartitionIndex,
    pub node: NodeId,
    /// The last wish for the replicas that the broker knows. A report under any other than the present one changes nothing.
    pub wish: u64,
    pub fate: ReplicaFate,
}

/// Why a broker is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    /// It is not needed. It must have no replicas.
    Drained,
    /// Its disk is lost: the replicas on it are given up, and it may come back with another one.
    Lost,
    /// The same, and the records are given up, too, of which it had the only copy.
    LostWithRecords,
}

impl Removal {
    /// As both protocols say it.
    #[must_use]
    pub const fn from_flags(is_lost: bool, accepts_loss: bool) -> Self {
        match (is_lost, accepts_loss) {
            (false, _) => Self::Drained,
            (true, false) => Self::Lost,
            (true, true) => Self::LostWithRecords,
        }
    }
}

/// Whether the coordinator may give a partition another preferred leader, to spread leaders over the brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pinning {
    /// It may not: an operator has chosen the first replica.
    Pinned,
    /// It may.
    Unpinned,
    /// As before.
    Unchanged,
}

/// Why a broker has no replica that takes part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaFate {
    /// It is closed, since bytes of it are lost: the group is to go on without it.
    Damaged,
    /// Its leader says that it comes with an old log, which may hold values whose tombstones are gone. Since feature level 8.
    Outdated,
    /// The group has settled without it, and the broker has let go of whatever it had: it is to get a new one.
    Gone,
}

/// What happens to schemas and subjects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SchemaChange {
    /// A subject gets a version.
    Register {
        subject: String,
        version: u32,
        /// `None`: that which it has in the subject's context, or the next one.
        id: Option<SchemaId>,
        schema: Arc<Schema>,
    },
    /// Versions are marked as deleted.
    Delete { subject: String, versions: Vec<u32> },
    /// Versions go for good, and what is set for the subject with the last of them.
    Remove { subject: String, versions: Vec<u32> },
    /// What is set for a subject from now on.
    Configure { subject: String, configs: BTreeMap<String, String> },
}

/// What the coordinator did.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CoordinatorReply {
    /// Committed.
    Done,
    /// It may begin, after this if the node was part of the cluster before.
    Admitted(Option<Joined>),
    /// A topic was made.
    TopicCreated {
        id: TopicId,
        /// How many partitions it has.
        partitions: u32,
    },
    /// A producer id.
    ProducerId(ProducerId),
    /// What the cluster may write.
    FeatureLevel(u32),
    /// A version of a subject is of the schema with this id.
    SchemaRegistered(SchemaId),
    /// Everything is committed through here, by all that was asked for before.
    Through(Index),
}

/// Why the coordinator did not do it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CoordinatorError {
    /// No user, ACL or quota can be like that.
    InvalidAccess { why: String },
    /// Another node leads the coordinator group, or none.
    NotLeader {
        /// Who leads, if known.
        leader: Option<NodeId>,
    },
    /// Leadership was lost or time ran out before the commit: the outcome is unknown.
    OutcomeUnknown,
    /// Too much is waiting.
    Busy,
    /// There is one of that name.
    TopicExists { name: String },
    /// There is none of that name.
    UnknownTopic { name: String },
    /// The topic has fewer partitions.
    UnknownPartition {
        name: String,
        index: PartitionIndex,
        /// How many it has.
        partitions: u32,
    },
    /// No replica of the partition is on its way: there is nothing to take back.
    NothingMoves { name: String, index: PartitionIndex },
    /// Not a legal topic name; says why.
    InvalidTopicName {
        name: String,
        /// What is wrong with it.
        reason: &'static str,
    },
    /// The brokers keep it for themselves.
    InternalTopic {
        name: String,
        /// Why it is not to be touched.
        reason: &'static str,
    },
    /// Out of range.
    InvalidPartitions {
        asked: u32,
        /// The least that is possible.
        min: u32,
        /// The most that is possible.
        max: u32,
    },
    /// More replicas than brokers, or zero.
    InvalidReplication {
        asked: u32,
        /// How many brokers are registered and not cordoned.
        brokers: u32,
    },
    /// The replicas cannot be where they are wanted.
    InvalidAssignment {
        /// What is wrong.
        why: String,
    },
    /// The feature level cannot be raised, or is too low for what is wanted.
    InvalidFeatureLevel {
        /// Why not, and what to do.
        why: String,
    },
    /// Not a config that can be set so.
    InvalidConfig {
        /// The config's name.
        name: String,
        value: String,
        /// What is wrong with it.
        fault: ConfigFault,
    },
    /// A broker would have more replicas than it can hold.
    BrokerFull {
        node: NodeId,
        /// How many it has.
        held: u64,
        /// How many it would get.
        asked: u64,
        /// How many are kept for the topic of the consumer groups, which is not there yet.
        kept: u64,
        /// How many it can hold.
        max: u64,
    },
    /// Some of what a change of schemas was judged by is not as it was: to be judged anew.
    SchemasChanged,
    /// A version of a subject cannot go, since other schemas name it.
    SchemaReferenced { subject: String, version: u32 },
    /// A schema names a version of a subject that there is not (any more).
    UnknownReference { subject: String, version: u32 },
    /// Another schema has the id.
    SchemaIdTaken { id: SchemaId },
    /// The node is registered with another disk: it was emptied or swapped.
    IncarnationMismatch {
        node: NodeId,
        /// The disk known.
        known: Incarnation,
        /// The disk that asked.
        found: Incarnation,
    },
    /// No broker of this number is registered.
    UnknownBroker { node: NodeId },
    /// The node had this disk and was removed with it.
    DiskRemoved { node: NodeId, incarnation: Incarnation },
    /// A broker cannot be removed.
    InvalidRemoval {
        node: NodeId,
        /// Why not, and what to do.
        why: String,
    },
    /// A group cannot be recovered so, or need not be.
    InvalidRecovery {
        /// Why not, and what to do.
        why: String,
    },
    /// So many cannot vote in the coordinator group.
    InvalidVoters {
        asked: u32,
        /// Why not, and what would do.
        why: String,
    },
    /// A text is too long or the cluster has too many of something.
    LimitExceeded {
        what: &'static str,
        /// How much was asked.
        asked: u64,
        max: u64,
    },
}

/// What is wrong with a config entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigFault {
    /// There is no config of that name.
    Unknown {
        /// The names that there are.
        names: String,
    },
    /// There is, but not with this value: says why, and what would be right.
    Value(String),
}

/// For people: what was asked, what was found and what to do next.
impl fmt::Display for CoordinatorError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotLeader { leader: Some(leader) } => {
                write!(formatter, "the controller is node {leader}, not this one: send the request there")
            }
            Self::NotLeader { leader: None } => formatter.write_str(
                "the cluster has no controller at the moment (no majority of its brokers is up, or an \
                 election is under way): try again in a moment",
            ),
            Self::OutcomeUnknown => formatter.write_str(
                "the controller did not answer; whether the change was made is unknown: check, then try \
                 again",
            ),
            Self::Busy => {
                formatter.write_str("the broker is overloaded; nothing was done: try again in a moment")
            }
            Self::TopicExists { name } => write!(formatter, "there is a topic `{}` already", Shown(name)),
            Self::UnknownTopic { name } => write!(
                formatter,
                "there is no topic `{}`: create it, or check its spelling with `raftline topic list`",
                Shown(name)
            ),
            Self::UnknownPartition { name, index, partitions } => write!(
                formatter,
                "there is no partition {}/{index}: the topic has {partitions}, counted from 0",
                Shown(name)
            ),
            Self::NothingMoves { name, index } => write!(
                formatter,
                "no reassignment of {}/{index} is in progress: there is nothing to cancel",
                Shown(name)
            ),
            Self::InvalidTopicName { name, reason } => {
                write!(formatter, "`{}` is not a valid topic name: {reason}", Shown(name))
            }
            Self::InternalTopic { name, reason } => {
                write!(formatter, "`{}` is an internal topic: {reason}", Shown(name))
            }
            Self::InvalidPartitions { asked, min, max } => {
                write!(formatter, "{asked} partitions are not possible here: ask for {min} to {max}")
            }
            Self::InvalidAssignment { why } => {
                write!(formatter, "invalid replica assignment: {why}")
            }
            Self::InvalidFeatureLevel { why } => formatter.write_str(why),
            Self::InvalidReplication { asked, brokers } => write!(
                formatter,
                "{asked} replicas are not possible: {brokers} brokers are registered and not cordoned; ask for 1 to {brokers}"
            ),
            // Kafka's own words: people look them up.
            Self::InvalidConfig { name, fault: ConfigFault::Unknown { names }, .. } => {
                write!(formatter, "Unknown topic config name: {}. There are {names}", Shown(name))
            }
            Self::InvalidConfig { name, value, fault: ConfigFault::Value(why) } => {
                write!(formatter, "Invalid value {} for configuration {}: {why}", Shown(value), Shown(name))
            }
            Self::IncarnationMismatch { node, known, found } => write!(
                formatter,
                "node {node} is registered with the disk {known}, but comes with the disk {found}: its data directory was \
                 emptied or swapped. Put the right one back; if that is lost, run `raftline cluster replace {node}` and start it again"
            ),
            Self::DiskRemoved { node, incarnation } => write!(
                formatter,
                "node {node} was removed from the cluster, and its disk {incarnation} with it: give it an \
                 empty data directory, and have it join again"
            ),
            Self::UnknownBroker { node } => {
                write!(formatter, "there is no broker {node}: `raftline cluster nodes` lists them")
            }
            Self::InvalidRemoval { node, why } => {
                write!(formatter, "broker {node} cannot be given up: {why}")
            }
            Self::InvalidRecovery { why } => write!(formatter, "the recovery is refused: {why}"),
            Self::InvalidAccess { why } => formatter.write_str(why),
            Self::InvalidVoters { asked, why } => {
                write!(formatter, "the metadata group cannot have {asked} voters: {why}")
            }
            Self::BrokerFull { node, held, asked, kept, max } => {
                write!(formatter, "broker {node} can hold {max} replicas, has {held}")?;
                if *kept > 0 {
                    write!(formatter, ", keeps {kept} for consumer groups")?;
                }
                write!(
                    formatter,
                    ", and would get {asked}: ask for fewer partitions or replicas, or raise its limit \
                     (its startup log names the limit: file descriptors, memory maps or disk)"
                )
            }
            Self::SchemasChanged => formatter.write_str(
                "the subject was changed by another request at the same time, and nothing was done: try \
                 again",
            ),
            Self::SchemaReferenced { subject, version } => write!(
                formatter,
                "other schemas reference version {version} of the subject `{}`: delete those first",
                Shown(subject)
            ),
            Self::UnknownReference { subject, version } => write!(
                formatter,
                "the schema references version {version} of the subject `{}`, which does not exist: \
                 register that first",
                Shown(subject)
            ),
            Self::SchemaIdTaken { id } => write!(formatter, "another schema has the id {id}"),
            Self::LimitExceeded { what, asked, max } => {
                write!(formatter, "{what}: {asked} requested, but the limit is {max}")
            }
        }
    }
}

/// A name as a client sent it, fit for a message: without control characters, and not longer than 80 characters.
#[derive(Clone, Copy, Debug)]
pub struct Shown<'a>(pub &'a str);

impl fmt::Display for Shown<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        const CHARACTERS_MAX: usize = 80;
        let mut characters = self.0.chars();
        for character in characters.by_ref().take(CHARACTERS_MAX) {
            write!(formatter, "{}", character.escape_default())?;
        }
        if characters.next().is_some() { formatter.write_char('…') } else { Ok(()) }
    }
}
