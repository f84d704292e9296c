//! The controller's commands, replies and errors.

use super::{BalancerCommand, InvalidTopicName, LinkCommand};
use crate::config::Joined;
use crate::image::schemas::SubjectImage;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt::{self, Write as _};
use raftline_proto::access::AccessRecord;
use raftline_proto::backups::BackupState;
use raftline_proto::ids::{
    Incarnation, Index, NodeId, Offset, PartitionIndex, ProducerId, SchemaId, Term, TopicId,
};
use raftline_proto::metadata::{BrokerRecord, Schema};
use raftline_proto::released_texts::removal_clause;
use raftline_proto::table_binding::TableBinding;
use raftline_proto::topic_change::ALL_TOPICS;

/// A request for the controller to change or confirm the metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ControllerCommand {
    /// Registers a broker's addresses. Rejected if the broker is registered with a different data directory id.
    RegisterBroker(BrokerRecord),
    /// Removes a broker from the cluster.
    RemoveBroker {
        node: NodeId,
        /// The id of the broker's data directory. It ensures that a delayed duplicate of this command cannot remove the
        /// broker after it has returned with a new disk.
        incarnation: Incarnation,
        removal: Removal,
    },
    /// Asks whether a broker with an empty disk may start and register.
    AdmitBroker { node: NodeId },
    /// Sets (`Some`) or resets (`None`) configs of a broker.
    AlterBroker {
        node: NodeId,
        configs: BTreeMap<String, Option<String>>,
    },
    /// Sets (`Some`) or deletes (`None`) cluster-wide defaults of topic configs, by their broker config names.
    AlterTopicDefaults {
        configs: BTreeMap<String, Option<String>>,
    },
    /// Sets configs of a share group, or resets those that are `None`.
    AlterGroup {
        group: String,
        configs: BTreeMap<String, Option<String>>,
    },
    /// Sets and removes users, ACLs and quotas, atomically.
    ChangeAccess(Vec<AccessRecord>),
    /// Binds a user to a table, or removes a binding.
    BindTable(TableBinding),
    /// Changes a cluster link or its topics.
    Link(LinkCommand),
    /// Changes the balancer's state, or moves a partition for it.
    Balancer(BalancerCommand),
    /// Replaces the identity of the bucket and the settings of backups. Fails as busy unless they are still `expected`.
    UpdateBackups {
        expected: Arc<BackupState>,
        state: Arc<BackupState>,
    },
    /// Changes the number of brokers that are voters of the metadata group.
    SetVoterCount {
        /// The new number of voters, which must be odd.
        wanted: u32,
    },
    /// Creates a new topic.
    CreateTopic {
        /// The topic's permanent id. The caller generates it, because the shard has no source of randomness.
        id: TopicId,
        name: String,
        /// The number of partitions, or `None` for the default.
        partitions: Option<u32>,
        /// The replication factor, or `None` for the default.
        replication: Option<u32>,
        /// The topic's configs, under Kafka's names.
        configs: BTreeMap<String, String>,
        /// Each partition's replicas. If set, they override the partition count and the replication factor. If empty,
        /// the controller chooses the replicas.
        assignment: Vec<Vec<NodeId>>,
    },
    /// Deletes a topic and its data.
    DeleteTopic {
        name: String,
        /// If set, the topic is deleted only if it has this id. Another topic may have taken the name since.
        id: Option<TopicId>,
    },
    /// Sets (`Some`) or resets (`None`) configs of a topic.
    AlterTopic {
        name: String,
        configs: BTreeMap<String, Option<String>>,
    },
    /// Adds partitions to a topic.
    AddPartitions {
        name: String,
        /// The number of partitions after the change.
        total: u32,
        /// Each new partition's replicas. If empty, the controller places them.
        assignment: Vec<Vec<NodeId>>,
    },
    /// Begins or commits the split of a sharded table's region.
    SplitRegion {
        name: String,
        id: TopicId,
        /// The first slot of the new region.
        slot: u16,
        phase: SplitPhase,
    },
    /// Reassigns a partition's replicas.
    PlacePartition {
        name: String,
        index: PartitionIndex,
        /// The desired replicas, with the preferred leader first. An empty list cancels the current reassignment.
        replicas: Vec<NodeId>,
        /// The replica, among the desired ones, that votes but stores no records.
        witness: Option<NodeId>,
        pinning: Pinning,
    },
    /// A partition leader's report that a reassignment is complete.
    SettlePartition {
        id: TopicId,
        index: PartitionIndex,
        /// The voters, in ascending order. The group has no other members.
        voters: Vec<NodeId>,
        /// The reporting leader's term.
        term: Term,
        /// The end of the leader's log, which is recorded if the report completes an unsafe recovery.
        end: Offset,
        /// The assignment epoch (the partition's reassignment counter) of the completed reassignment: see
        /// [`raftline_proto::metadata::ReplicaChanges::assignment_epoch`].
        assignment_epoch: u64,
    },
    /// A broker's notice that a replica must be rebuilt, or that the old replica is deleted and a new one can be added.
    ReportReplica(RebuildStep),
    /// Forces a partition to continue from one replica's log (unsafe recovery). Entries that only other replicas hold
    /// are lost.
    RecoverPartition {
        name: String,
        index: PartitionIndex,
        survivor: NodeId,
        /// The Raft term of the surviving replica. If zero, the chosen broker need not have a replica, and the
        /// partition restarts there empty.
        term: Term,
        /// The partition's assignment epoch (its reassignment counter) when the operator inspected it. The recovery
        /// advances that counter, so a duplicate of this command is rejected.
        assignment_epoch: u64,
    },
    /// Forces the metadata group to continue from the log of the broker that receives this command (unsafe recovery).
    /// Returns a busy error until that broker is the leader.
    RecoverMetadata {
        /// The node id and data directory id of every broker that is down. These brokers are removed from the cluster.
        lost: Vec<(NodeId, Incarnation)>,
    },
    /// Writes a metadata snapshot now, however little has changed. The reply follows its commit.
    SnapshotMetadata,
    /// Allocates a unique block of [`crate::limits::PRODUCER_IDS_BLOCK`] producer ids, which the requesting broker
    /// gives to its clients.
    AllocateProducerIds,
    /// Raises the feature level, if all brokers support the new one.
    RaiseFeatureLevel {
        /// The new feature level. Zero means the highest level that all brokers support.
        level: u32,
    },
    /// Changes schemas, if the subjects that the change was validated against are unchanged.
    ChangeSchemas {
        /// The state of each subject that the change was validated against, by name. A subject that did not exist is
        /// [`SubjectImage::default`].
        expected_subjects: BTreeMap<String, SubjectImage>,
        change: SchemaChange,
    },
    /// Changes nothing, and returns the index through which the metadata is committed.
    ConfirmMetadata,
}

/// A broker's report to the controller about a replica that must be rebuilt (docs/decisions/0021). The broker reports
/// again whenever the partition's metadata changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RebuildStep {
    pub id: TopicId,
    pub index: PartitionIndex,
    pub node: NodeId,
    /// The latest value of the partition's reassignment counter (assignment epoch) that the reporting broker knows. The
    /// controller ignores the report unless this is the current value.
    pub assignment_epoch: u64,
    pub fate: ReplicaFate,
}

/// Why a broker is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    /// The broker is no longer needed. It must have no replicas.
    Drained,
    /// The broker's disk is lost. Its replicas are given up, and it may return with a new disk.
    Lost,
    /// The broker's disk is lost, and the operator accepts losing the records of which that disk had the only copy. The
    /// broker may return with a new disk.
    LostWithRecords,
}

impl Removal {
    /// Builds the reason for a broker's removal from the two flags that encode it in requests.
    #[must_use]
    pub const fn from_flags(is_lost: bool, accepts_loss: bool) -> Self {
        match (is_lost, accepts_loss) {
            (false, _) => Self::Drained,
            (true, false) => Self::Lost,
            (true, true) => Self::LostWithRecords,
        }
    }
}

/// Whether the controller may change a partition's preferred leader to balance leaders.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pinning {
    /// An operator chose the first replica, so the controller must keep it.
    Pinned,
    /// The controller may choose another preferred leader.
    Unpinned,
    /// The partition keeps its current setting.
    Unchanged,
}

/// The reason why a broker has no working replica of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaFate {
    /// The replica is offline because of corruption, and its Raft group should remove it.
    Damaged,
    /// The leader reports that the replica joined with an old log, which may hold deleted keys whose tombstones
    /// compaction has already removed.
    Outdated,
    /// The Raft group has removed the replica, and the broker has deleted its files. The broker should get a new
    /// replica.
    Gone,
}

/// A change to the schema registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SchemaChange {
    /// Adds a version to a subject.
    Register {
        subject: String,
        version: u32,
        /// The id to give the schema. With `None`, the schema keeps any id that it already has in the subject's schema
        /// context (namespace), and otherwise gets the next free id.
        id: Option<SchemaId>,
        schema: Arc<Schema>,
    },
    /// Soft-deletes versions of a subject.
    Delete { subject: String, versions: Vec<u32> },
    /// Deletes versions permanently. Deleting the last one also deletes the subject's settings.
    Remove { subject: String, versions: Vec<u32> },
    /// Replaces a subject's settings.
    Configure {
        subject: String,
        configs: BTreeMap<String, String>,
    },
}

/// The result of a successful controller command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ControllerReply {
    /// The change is committed.
    Done,
    /// The broker with an empty disk may start. If it was a member before, it ignores metadata older than the given
    /// position.
    Admitted(Option<Joined>),
    /// The topic was created.
    TopicCreated {
        id: TopicId,
        /// The topic's number of partitions.
        partitions: u32,
    },
    /// The first id in the allocated block of producer ids.
    ProducerId(ProducerId),
    /// The cluster's feature level after the command.
    FeatureLevel(u32),
    /// The version was registered with this schema id.
    SchemaRegistered(SchemaId),
    /// The metadata is committed through this index, which includes the changes of all earlier commands.
    Through(Index),
}

/// One of the two metadata changes of a split.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SplitPhase {
    /// Adds the new partition, which owns no slots yet.
    Begin,
    /// Routes the slots to the new partition, which must have all their data.
    Commit,
}

/// The unit of a quantity that has a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LimitUnit {
    Items,
    Bytes,
}

/// Why a controller command failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ControllerError {
    /// A user, ACL or quota is invalid.
    InvalidAccess { why: String },
    /// This broker is not the controller.
    NotLeader {
        /// The current controller, if known.
        leader: Option<NodeId>,
    },
    /// Leadership was lost or the deadline passed before the commit, so the outcome is unknown.
    OutcomeUnknown,
    /// The controller cannot accept the command now, and it can be retried.
    Busy,
    /// A deletion or config change is stored, but some partition can still act without it.
    ChangePending {
        /// The topic's name, or an empty one for the cluster-wide defaults.
        topic: String,
        is_deletion: bool,
        /// The brokers that have not applied the change, and that a partition needs.
        brokers: Vec<NodeId>,
    },
    /// A topic with this name already exists.
    TopicExists { name: String },
    /// No topic with this name exists.
    UnknownTopic { name: String },
    /// The topic has no partition with this index.
    UnknownPartition {
        name: String,
        index: PartitionIndex,
        /// The topic's number of partitions.
        partitions: u32,
    },
    /// The partition has no reassignment to cancel.
    NoReassignment { name: String, index: PartitionIndex },
    /// The name is not a legal topic name.
    InvalidTopicName {
        name: String,
        /// The rule that the name violates.
        reason: InvalidTopicName,
    },
    /// The operation is not allowed on an internal topic.
    InternalTopic {
        name: String,
        /// Why the operation is not allowed.
        reason: &'static str,
    },
    /// The number of partitions is out of range.
    InvalidPartitions {
        asked: u32,
        /// The smallest allowed number.
        min: u32,
        /// The largest allowed number.
        max: u32,
    },
    /// The replication factor is zero, or exceeds the number of brokers.
    InvalidReplication {
        asked: u32,
        /// The number of registered brokers that may receive new replicas. Brokers that an operator has cordoned are
        /// not counted.
        brokers: u32,
        /// The topic's state machine, if only the brokers that have it were counted.
        machine: Option<String>,
    },
    /// The condition of a [`BalancerCommand`] no longer holds.
    BalancerOutdated,
    /// A region cannot be split.
    InvalidSplit { why: String },
    /// A link's command is invalid or outdated, or a link forbids the change.
    InvalidLink { why: String },
    /// The requested replica assignment is not possible.
    InvalidAssignment {
        /// A description of the problem.
        why: String,
    },
    /// The feature level cannot be changed.
    InvalidFeatureLevel {
        /// A message with the cause of the error and the next step.
        why: String,
    },
    /// A config's name or value is invalid.
    InvalidConfig {
        name: String,
        value: String,
        fault: ConfigFault,
    },
    /// A broker would exceed its replica limit.
    BrokerFull {
        node: NodeId,
        /// The number of replicas that the broker has.
        held: u64,
        /// The number of replicas that would be added.
        asked: u64,
        /// The number of replicas reserved on the broker for `__consumer_offsets`, because that topic does not exist
        /// yet.
        kept: u64,
        /// The broker's replica limit.
        max: u64,
    },
    /// A subject changed after the schema change was validated, so it must be validated again.
    SchemasChanged,
    /// A subject version cannot be deleted, because other schemas reference it.
    SchemaReferenced { subject: String, version: u32 },
    /// A schema references a subject version that does not exist.
    UnknownReference { subject: String, version: u32 },
    /// Another schema already has this id.
    SchemaIdTaken { id: SchemaId },
    /// The broker is registered with a different data directory id, so its data directory was emptied or swapped.
    IncarnationMismatch {
        node: NodeId,
        /// The data directory id with which the broker is registered.
        known: Incarnation,
        /// The data directory id in the request.
        found: Incarnation,
    },
    /// No broker with this id is registered.
    UnknownBroker { node: NodeId },
    /// The broker was removed from the cluster while it had this data directory, so it cannot register with that
    /// directory again.
    DiskRemoved {
        node: NodeId,
        incarnation: Incarnation,
    },
    /// A broker cannot be removed.
    InvalidRemoval {
        node: NodeId,
        /// A message with the cause of the error and the next step.
        why: String,
    },
    /// The requested recovery is impossible or unnecessary.
    InvalidRecovery {
        /// A message with the cause of the error and the next step.
        why: String,
    },
    /// The metadata group cannot have this number of voters.
    InvalidVoters {
        asked: u32,
        /// A message with the cause of the error and the valid numbers of voters.
        why: String,
    },
    /// A length or a count exceeds its limit.
    LimitExceeded {
        /// The quantity, as a noun phrase.
        what: String,
        unit: LimitUnit,
        /// The length or count that the request would lead to.
        asked: u64,
        max: u64,
        /// The user's next step, as a sentence.
        advice: &'static str,
    },
}

/// The problem with a config entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigFault {
    /// No config with this name exists.
    Unknown {
        /// The valid config names, separated by commas.
        names: String,
    },
    /// No group config with this name exists.
    UnknownForGroup {
        /// The valid config names, separated by commas.
        names: String,
    },
    /// The value is invalid. The text gives the reason and the valid values.
    Value(String),
    /// The config cannot be set to any value. The text gives the reason.
    NotSettable(String),
}

/// Formats the error for users, with its cause and the next step.
impl fmt::Display for ControllerError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotLeader { leader: Some(leader) } => {
                write!(
                    formatter,
                    "the controller is broker {leader}, not this broker: send the request there"
                )
            }
            Self::NotLeader { leader: None } => formatter.write_str(
                "the cluster has no controller at the moment (no majority of its brokers is up, or an \
                 election is under way): try again in a moment",
            ),
            Self::OutcomeUnknown => formatter.write_str(
                "the controller did not answer, so whether the change was made is unknown. Check whether it \
                 took effect before you try again",
            ),
            Self::Busy => formatter.write_str(
                "nothing was done, because the broker is busy or another change is \
                    still in progress: try again in a moment",
            ),
            Self::ChangePending { topic, is_deletion, brokers } => {
                let name = DisplayName(topic);
                match (topic.as_str(), is_deletion) {
                    (ALL_TOPICS, _) => formatter.write_str("the change of the cluster-wide defaults")?,
                    (_, true) => write!(formatter, "the deletion of topic `{name}`")?,
                    (_, false) => write!(formatter, "the config change of topic `{name}`")?,
                }

                let ids: Vec<String> = brokers.iter().map(|node| alloc::format!("{node}")).collect();
                let (subject, verb) = if ids.len() == 1 { ("broker", "has") } else { ("brokers", "have") };
                write!(
                    formatter,
                    " is pending, because {subject} {} {verb} not applied it. It finishes by itself when a \
                     majority of each partition's replicas reaches the controller. If a broker is gone for \
                     good, run `raftline cluster replace` for it",
                    ids.join(", ")
                )
            }
            Self::TopicExists { name } => write!(formatter, "topic `{}` already exists", DisplayName(name)),
            Self::UnknownTopic { name } => write!(
                formatter,
                "topic `{}` does not exist: check the name with `raftline topic list`",
                DisplayName(name)
            ),
            Self::UnknownPartition { name, index, partitions } => write!(
                formatter,
                "partition {}/{index} does not exist: the topic has {partitions} partitions, numbered from 0",
                DisplayName(name)
            ),
            Self::NoReassignment { name, index } => write!(
                formatter,
                "no reassignment of {}/{index} is in progress: there is nothing to cancel",
                DisplayName(name)
            ),
            Self::InvalidTopicName { name, reason } => {
                write!(formatter, "`{}` is not a valid topic name: {reason}", DisplayName(name))
            }
            Self::InternalTopic { name, reason } => {
                write!(formatter, "`{}` is an internal topic: {reason}", DisplayName(name))
            }
            Self::InvalidPartitions { asked, min, .. } if *min > 1 && asked < min => {
                write!(
                    formatter,
                    "the topic has {min} partitions, and the number cannot be reduced to {asked}"
                )
            }
            Self::InvalidPartitions { asked, min, max } => {
                write!(
                    formatter,
                    "the topic cannot have {asked} partitions: the number must be from {min} to {max}"
                )
            }
            Self::InvalidAssignment { why } => formatter.write_str(why),
            Self::InvalidSplit { why } => write!(formatter, "cannot split the table: {why}"),
            Self::InvalidFeatureLevel { why } => formatter.write_str(why),
            Self::InvalidReplication { asked, brokers, machine: Some(machine) } => write!(
                formatter,
                "the group cannot have {asked} replicas, because the state machine {machine} is registered on \
                 only {brokers} of the uncordoned brokers. Start more brokers with that machine, or ask for \
                 fewer replicas"
            ),
            Self::InvalidReplication { brokers: 0, .. } => formatter.write_str(
                "no broker can take new replicas. Add a broker, or run `raftline cluster uncordon`",
            ),
            Self::InvalidReplication { asked: 0, brokers, .. } => {
                write!(formatter, "the topic cannot have 0 replicas: the number must be from 1 to {brokers}")
            }
            Self::InvalidReplication { asked, brokers, .. } => write!(
                formatter,
                "the topic cannot have {asked} replicas, because each needs its own broker and only \
                 {brokers} can take new replicas. Ask for at most {brokers}, add a broker, or uncordon one \
                 with `raftline cluster uncordon`"
            ),
            // These three match Kafka's wording, which users search for.
            Self::InvalidConfig { name, fault: ConfigFault::Unknown { names }, .. } => {
                write!(
                    formatter,
                    "Unknown topic config name: {}. The valid names are {names}",
                    DisplayName(name)
                )
            }
            Self::InvalidConfig { name, fault: ConfigFault::UnknownForGroup { names }, .. } => {
                write!(
                    formatter,
                    "Unknown group config name: {}. The valid names are {names}",
                    DisplayName(name)
                )
            }
            Self::InvalidConfig { name, value, fault: ConfigFault::Value(why) } => {
                write!(
                    formatter,
                    "Invalid value {} for configuration {}: {why}",
                    DisplayName(value),
                    DisplayName(name)
                )
            }
            Self::InvalidConfig { name, fault: ConfigFault::NotSettable(why), .. } => {
                write!(formatter, "Cannot set {}: {why}", DisplayName(name))
            }
            Self::IncarnationMismatch { node, known, found } => write!(
                formatter,
                "the data directory of broker {node} was emptied or swapped (its id is {found} instead of \
                 {known}). Put the original directory back. If that directory is lost, run `raftline cluster \
                 replace {node}` and start the broker again"
            ),
            Self::DiskRemoved { node, incarnation } => write!(
                formatter,
                "{} together with its data directory (id {incarnation}): start it with an empty \
                 data directory to join again",
                removal_clause(*node)
            ),
            Self::UnknownBroker { node } => {
                write!(formatter, "there is no broker {node}: `raftline cluster nodes` lists the brokers")
            }
            Self::InvalidRemoval { node, why } => {
                write!(formatter, "broker {node} cannot be removed or replaced: {why}")
            }
            Self::InvalidRecovery { why } => write!(formatter, "the recovery was rejected: {why}"),
            Self::InvalidAccess { why } | Self::InvalidLink { why } => formatter.write_str(why),
            Self::InvalidVoters { asked, why } => {
                write!(formatter, "the cluster's metadata cannot have {asked} voters: {why}")
            }
            Self::BrokerFull { node, held, asked, kept, max } => {
                let room = max.saturating_sub(*held).saturating_sub(*kept);
                write!(
                    formatter,
                    "this request needs {asked} replicas on broker {node}, which has room for only {room} \
                     more (its limit is {max}). Ask for fewer partitions or replicas, or add brokers. That \
                     broker's startup log says how to raise the limit, usually with `ulimit -n`: search for \
                     `can hold at most`"
                )
            }
            Self::BalancerOutdated => formatter.write_str(
                "nothing was done, because another request changed the balancer or the partition at the \
                 same time: try again",
            ),
            Self::SchemasChanged => formatter.write_str(
                "nothing was done, because another request changed the schema registry subject at the same \
                 time: try again",
            ),
            Self::SchemaReferenced { subject, version } => write!(
                formatter,
                "other schemas reference version {version} of the subject `{}`: delete those first",
                DisplayName(subject)
            ),
            Self::UnknownReference { subject, version } => write!(
                formatter,
                "the schema references version {version} of the subject `{}`, which does not exist: \
                 register that first",
                DisplayName(subject)
            ),
            Self::SchemaIdTaken { id } => {
                write!(formatter, "another schema has the id {id}. Choose an unused id, or omit the id")
            }
            Self::LimitExceeded { what, unit, asked, max, advice } => {
                let unit = match unit {
                    LimitUnit::Items => "",
                    LimitUnit::Bytes => " bytes",
                };
                write!(formatter, "the {what} would be {asked}{unit}, but the limit is {max}. {advice}")
            }
        }
    }
}

/// Displays a client-supplied name safely in a message: escaped, and truncated to 80 characters.
#[derive(Clone, Copy, Debug)]
pub struct DisplayName<'a>(pub &'a str);

impl fmt::Display for DisplayName<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        const CHARACTERS_MAX: usize = 80;
        let mut characters = self.0.chars();
        for character in characters.by_ref().take(CHARACTERS_MAX) {
            write!(formatter, "{}", character.escape_default())?;
        }
        if characters.next().is_some() {
            formatter.write_char('…')
        } else {
            Ok(())
        }
    }
}
