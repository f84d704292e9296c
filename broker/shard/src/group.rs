//! One Raft group on this shard: its Raft instance and the uncommitted end of its log. The partition or controller
//! logic is in `kind`, and `replica` connects the two.
//!
//! A group is *opening* (the executor replays its log), *open*, or *closed* (quarantined after a storage error or a
//! broken invariant, while the broker keeps running). Messages to a group that is not open are dropped, and its peers
//! resend them.

pub(crate) mod commit_notices;
pub(crate) mod context;
mod copy_check;
pub(crate) mod outputs;
pub(crate) mod parked_requests;
mod reads;
mod recovery_epochs;
mod repair;
pub(crate) mod resends;
mod shipments;
pub(crate) mod status;
pub(crate) mod tail;

use crate::config::ShardConfig;
use crate::deadlines::earliest;
use crate::image::MetadataImage;
use crate::limits::RECOVERY_TERMS;
use crate::pacer::Pacer;
use crate::peers::Peers;
use crate::types::{
    DiskSpace, Effect, FailureCause, FollowerDescription, LogConfig, OpenedGroup,
    ReplicaDescription, ShardAlarm,
};
use alloc::borrow::ToOwned;
use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use commit_notices::CommitNotices;
use copy_check::PendingCopyCheck;
use core::time::Duration;
use raftline_proto::entry::{EntryBody, EntryInfo};
use raftline_proto::ids::{
    EntryId, GroupId, Index, Membership, NodeId, Offset, PartitionIndex, Term, TopicId,
};
use raftline_proto::metadata::{PartitionRecord, UnsafeRecovery};
use raftline_proto::time::{Monotonic, Now};
use raftline_raft::Raft;
use raftline_raft::config::{Config, FirstCampaign};
use raftline_raft::types::{LogStart, Message, Output, Recovered, Role, Urgency};
use reads::Barrier;
use repair::RepairProgress;
use shipments::Shipment;
use status::RaftStatus;
use tail::Tail;

/// The state that every Raft group has on this broker, whether it is a partition or the metadata group.
#[derive(Debug)]
pub(crate) struct Group {
    pub id: GroupId,
    pub node: NodeId,
    pub log_config: LogConfig,
    pub stage: Stage,
    pub tail: Tail,
    /// The term in which this replica leads, as Raft last reported. Invariant: requests wait for a commit only while
    /// this is `Some`.
    pub leading: Option<Term>,
    /// The time for which this Raft group's timer is currently set in the shard.
    pub armed: Option<Monotonic>,
    /// Whether a replica with an outdated log has asked for a pre-vote since this group's Raft timer last expired.
    pub has_outdated_rival: bool,
    /// The commit index last saved to disk, so that a restart knows which entries were committed.
    pub saved_commit: Index,
    /// Whether the log was opened with a torn tail, and [`Effect::CaughtUp`] is still due.
    is_torn: bool,
    /// Whether the shard's timer for saving commit indexes includes this group.
    pub is_commit_save_due: bool,
    /// Whether the shard's timer for in-sync checks includes this group.
    pub is_in_sync_check_due: bool,
    /// Whether the shard's list of groups to flush at the end of this turn includes this group.
    pub is_dirty: bool,
    /// The widest change since the group was last flushed.
    pub change: Change,
    pub commit_notices: CommitNotices,
    /// An error from proposing an entry that does not continue the log. The replica is taken offline with this error as
    /// soon as the proposing code returns.
    failure: Option<Box<ShardAlarm>>,
    /// The group's initial voters.
    first: Vec<NodeId>,
    /// The partition's replicas according to the metadata.
    replicas: Vec<NodeId>,
    /// The time at which to tell the other replicas that this replica is back online after a repair. The message is not
    /// sent if a leader contacts this replica first.
    pub reopened: Option<Monotonic>,
    /// The preferred leader, if there is one.
    preferred: Option<NodeId>,
    /// The term in which the Raft group last completed a membership change. Set only if this broker had an earlier
    /// replica of the group, which was removed.
    pub rejoin_term: Option<Term>,
    /// The desired Raft membership, if a reassignment ever set one. It stays set after the reassignment completes. A
    /// leader with outdated metadata may still start a change for an earlier reassignment, and that change must then be
    /// reverted.
    wanted: Option<Box<Membership>>,
    /// The reassignment whose completion must be reported to the controller, identified by its assignment epoch: see
    /// [`ReplicaChanges::assignment_epoch`](raftline_proto::metadata::ReplicaChanges::assignment_epoch).
    pending_assignment: Option<u64>,
    recovery: Option<UnsafeRecovery>,
    /// The term in which the last reassignment, recovery or restore completed, according to the metadata.
    settled_term: Term,
    /// When this replica stops waiting for the metadata to show a recovery that its log contains. `None` if the
    /// metadata cannot have lost that record.
    recovery_wait_end: Option<Monotonic>,
    /// The end of the log that the last restore or unsafe recovery kept, if there was one.
    pub kept_end: Option<Offset>,
    /// Set while the replicas that a reassignment relies on still have to be checked. Until then, the leader removes no
    /// replica.
    copy_check: Option<Box<PendingCopyCheck>>,
    /// The term in which this replica, as the leader, told the controller that the partition's reassignment is
    /// complete.
    reported: Option<Term>,
    /// The waiting linearizable reads, oldest first. Invariant: empty unless the replica is running.
    barriers: Vec<Barrier>,
    shipments: Vec<Shipment>,
}

/// The extent of a group's changes in one turn, which selects the checks at the end of that turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Change {
    /// Entries were appended, sent, fsynced or acknowledged.
    Progress,
    /// Entries were committed, so retention or compaction may have work.
    Commit,
    /// The role, the members, their liveness or the configuration may have changed too.
    Any,
}

/// The lifecycle stage of a replica: starting, running, or offline after a failure.
#[derive(Debug)]
pub(crate) enum Stage {
    /// The replica is starting, and its log is being replayed.
    Opening(Replayed),
    /// The replica takes part in Raft.
    Open(Box<Raft>),
    /// The replica is offline after a storage error or a broken invariant.
    Closed(Box<Closed>),
}

impl Stage {
    fn closed_mut(&mut self) -> Option<&mut Closed> {
        if let Self::Closed(closed) = self {
            Some(closed)
        } else {
            None
        }
    }
}

/// The information collected so far while a replica's log is replayed at startup: its membership entries and its last
/// entry.
#[derive(Debug, Default)]
pub(crate) struct Replayed {
    memberships: Vec<(Index, Membership)>,
    last: Option<EntryId>,
}

/// The state of a replica that is offline after a storage error or a broken invariant.
#[derive(Debug)]
pub(crate) struct Closed {
    cause: FailureCause,
    /// The progress of the replica's repair. `None` unless the replica went offline because of corruption.
    repair: Option<Box<RepairProgress>>,
    /// The value of the partition's reassignment counter (assignment epoch) when this replica last told the controller
    /// that its log is corrupt.
    reported: Option<u64>,
    pub reason: String,
    pub term: Term,
    pub membership: Membership,
    /// The term in which this replica led when a failure took it offline. Its followers must be told that it stepped
    /// down.
    pub led: Option<Term>,
    /// When this failed leader next tells its followers that it has stepped down, and the retry interval, which doubles
    /// each time.
    pub again: (Monotonic, Duration),
}

/// The broker-wide conditions, such as shutdown and free disk space, that determine whether writes are accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WriteAdmission {
    pub disk: DiskSpace,
    pub draining: bool,
    /// True until the shard has the metadata that was committed before the broker's start.
    pub has_stale_metadata: bool,
    /// False while a topic's configs may be outdated, so that retention and compaction must wait.
    pub may_clean_up: bool,
    /// Whether the partitions that this shard leads have [`ShardConfig::producers_max`] idempotent producers.
    pub has_too_many_producers: bool,
    pub feature_level: u32,
}

/// The reason why a replica cannot start after its log was replayed.
pub(crate) enum ReplayError {
    /// The replica is already offline, because an error occurred while its log was being read at startup.
    Closed,
    /// The replica is already running, so its log was replayed twice.
    Twice,
    /// The entries that were read at startup do not match the start and end that storage reported for the log.
    Wrong(&'static str),
}

/// The shard state that a Raft group needs while it handles an event.
pub(crate) struct Turn<'a, P> {
    pub now: Now,
    pub config: &'a ShardConfig,
    pub admission: WriteAdmission,
    pub peers: &'a Peers,
    pub pacer: &'a mut Pacer,
    /// A reusable buffer for Raft's outputs.
    pub outputs: &'a mut Vec<Output>,
    pub effects: &'a mut Vec<Effect<P>>,
}

impl Group {
    /// Creates a group with these initial replicas, the preferred leader first.
    pub fn new(id: GroupId, node: NodeId, replicas: Vec<NodeId>, log_config: LogConfig) -> Self {
        Self {
            preferred: replicas.first().copied(),
            first: replicas,
            replicas: Vec::new(),
            reopened: None,
            rejoin_term: None,
            wanted: None,
            pending_assignment: None,
            recovery: None,
            settled_term: Term::ZERO,
            recovery_wait_end: None,
            kept_end: None,
            copy_check: None,
            barriers: Vec::new(),
            reported: None,
            id,
            node,
            log_config,
            stage: Stage::Opening(Replayed::default()),
            tail: Tail::default(),
            leading: None,
            armed: None,
            has_outdated_rival: false,
            saved_commit: Index::ZERO,
            is_torn: false,
            is_commit_save_due: false,
            is_in_sync_check_due: false,
            is_dirty: false,
            change: Change::Progress,
            commit_notices: CommitNotices::default(),
            failure: None,
            shipments: Vec::new(),
        }
    }

    /// Creates a partition's group. The partition may have been reassigned since its creation.
    pub fn of(
        partition: &PartitionRecord,
        preferred: Option<NodeId>,
        node: NodeId,
        log_config: LogConfig,
    ) -> Self {
        let mut group = Self::new(
            partition.group,
            node,
            partition.first().to_vec(),
            log_config,
        );

        let changes = partition.changes.as_deref();
        group.rejoin_term = changes
            .filter(|changes| changes.former.contains(&node))
            .map(|changes| changes.settled);

        // After an unsafe recovery, every new replica starts in the current recovery epoch.
        group.rejoin_term = group.rejoin_term.or(changes
            .map(|changes| changes.settled)
            .filter(|term| term.0 >= RECOVERY_TERMS / 2));
        group.place(partition, preferred);
        group
    }

    /// Updates the desired replicas and the preferred leader from the metadata. Returns whether either changed.
    pub fn place(&mut self, partition: &PartitionRecord, preferred: Option<NodeId>) -> bool {
        self.replicas.clone_from(&partition.replicas);
        self.recovery = partition.recovery();
        self.kept_end = partition.setbacks().last().map(|setback| setback.end);
        let is_another = core::mem::replace(&mut self.preferred, preferred) != preferred;
        let changes = partition.changes.as_deref();
        self.settled_term = changes.map_or(Term::ZERO, |changes| changes.settled);
        let wanted = changes
            .map(|changes| Membership {
                assignment_epoch: changes.assignment_epoch,
                witnesses: changes.witnesses.clone(),
                ..Membership::of_voters(partition.wanted().collect())
            })
            .map(Box::new);

        let assignment_epoch = changes
            .filter(|_| partition.is_moving())
            .map(|changes| changes.assignment_epoch);
        let is_news = (&self.wanted, self.pending_assignment) != (&wanted, assignment_epoch);

        if is_news {
            self.wanted = wanted;
            self.pending_assignment = assignment_epoch;
            self.reported = None;
            self.copy_check = PendingCopyCheck::of(partition);
        }

        is_news || is_another
    }

    /// Records the next entry that is replayed at startup. Returns false if the replica is not starting, in which case
    /// the caller must ignore the entry.
    pub fn replaying(&mut self, entry: &EntryInfo) -> bool {
        let Stage::Opening(replayed) = &mut self.stage else {
            return false;
        };

        if replayed.last.is_none() {
            // The log may start at any index. The term before its first entry is known only once it is open.
            let index = entry.header.id.index.previous().unwrap_or_default();
            let previous = EntryId::new(Term::ZERO, index);
            self.tail.begin(LogStart {
                previous,
                offset: entry.header.base_offset,
            });
        }

        replayed.last = Some(entry.header.id);
        if let EntryBody::Membership(membership) = &entry.body {
            replayed
                .memberships
                .push((entry.header.id.index, membership.clone()));
        }

        true
    }

    /// Checks that the replayed entries match the log bounds in `found`, and returns the log's membership entries.
    pub fn replayed(
        &mut self,
        found: &OpenedGroup,
    ) -> Result<Vec<(Index, Membership)>, ReplayError> {
        let replayed = match &mut self.stage {
            Stage::Opening(replayed) => replayed,
            Stage::Closed(_) => return Err(ReplayError::Closed),
            Stage::Open(_) => return Err(ReplayError::Twice),
        };
        let memberships = core::mem::take(&mut replayed.memberships);
        let expected = replayed.last.unwrap_or(found.start.previous);
        if expected != found.last {
            return Err(ReplayError::Wrong(
                "internal error while loading the log (the last entry read was not the log's last entry). \
                 Restart the broker. If this repeats, report it with `raftline debug bundle`",
            ));
        }

        if replayed.last.is_none() {
            self.tail.begin(found.start);
        } else if (self.tail.start().previous.index, self.tail.start().offset)
            != (found.start.previous.index, found.start.offset)
        {
            return Err(ReplayError::Wrong(
                "internal error while loading the log (the first entry read was not the log's first \
                 entry). Restart the broker. If this repeats, report it with `raftline debug bundle`",
            ));
        }

        self.tail.trimmed(found.start);
        Ok(memberships)
    }

    /// Starts the replica's Raft instance once its log has been read. The entries up to and including `through` have
    /// been applied.
    pub fn open<P>(
        &mut self,
        found: OpenedGroup,
        memberships: Vec<(Index, Membership)>,
        through: Index,
        turn: &mut Turn<'_, P>,
    ) {
        self.saved_commit = through;
        self.is_torn = found.torn;
        let recovered = Recovered {
            hard_state: found.hard_state,
            left: self.rejoin_term,
            start: found.start,
            start_membership: found.start_membership,
            term_starts: found.term_starts,
            last: found.last,
            torn: found.torn,
            commit_hint: self.tail.applied().min(found.last.index),
            memberships,
        };
        let raft = Raft::new(self.raft_config(turn.config), recovered, turn.now.monotonic);

        // Always report the opening, so that the broker's view lists the group even without a leader.
        let group = self.id;
        let term = raft.term();
        let role = raft.role();
        self.stage = Stage::Open(Box::new(raft));

        turn.effects.push(Effect::LeaderChanged {
            group,
            term,
            leader: None,
            role,
        });
    }

    /// Records a change for the end of this turn.
    pub fn note(&mut self, change: Change) {
        self.change = self.change.max(change);
    }

    /// Returns the group's initial membership.
    pub fn bootstrap(&self) -> Membership {
        Membership::of_voters(self.first.clone())
    }

    fn raft_config(&self, config: &ShardConfig) -> Config {
        let timings = &config.timings;
        // Give each group and each replica different election timeouts.
        let seed = config.seed
            ^ self.id.get().wrapping_mul(0x9e37_79b9_7f4a_7c15)
            ^ u64::from(config.node.get());
        let first_campaign = if self.first.first() == Some(&config.node) {
            FirstCampaign::AtOnce
        } else {
            FirstCampaign::AfterTimeout
        };

        Config {
            election_timeout_min: timings.election_min,
            election_timeout_max: timings.election_max,
            resend: timings.resend,
            in_flight_bytes_max: config.in_flight_bytes_max,
            first_campaign,
            // Hash the id, because the ids of one leader's or one shard's groups follow a regular pattern.
            rotation: self.id.get().wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32,
            ..Config::new(config.node, self.bootstrap(), seed)
        }
    }

    /// Updates the metadata group's desired membership: the chosen voters, and all other brokers as learners. Returns
    /// whether it changed. A membership from an unsafe recovery has a higher `assignment_epoch` (change counter) than the metadata,
    /// so it stays in force until `image` records that recovery.
    pub fn follow_brokers(&mut self, image: &MetadataImage) -> bool {
        let wanted = Some(Box::new(self.metadata_membership(image)));
        let is_news = self.wanted != wanted;

        self.wanted = wanted;
        is_news
    }

    /// Returns whether the metadata group's desired members are not yet those of `image`.
    pub fn wants_outdated_members(&self, image: &MetadataImage) -> bool {
        self.wanted.as_ref().is_some_and(|wanted| {
            let current = self.metadata_membership(image);
            wanted.voters != current.voters || wanted.learners != current.learners
        })
    }

    fn metadata_membership(&self, image: &MetadataImage) -> Membership {
        let voters = image
            .metadata_voters
            .as_ref()
            .map_or_else(|| self.bootstrap().voters, |now| now.voters.clone());
        let learners = image
            .brokers
            .keys()
            .copied()
            .filter(|node| !voters.contains(node))
            .collect();

        Membership {
            voters,
            learners,
            assignment_epoch: image.recoveries,
            ..Membership::default()
        }
    }

    /// Returns whether the replica on `node` is a witness, which votes but stores no records. A witness is marked as
    /// such from its creation, both in the metadata and in every Raft membership that contains it.
    pub fn is_witness(&self, node: NodeId) -> bool {
        let is_by_log =
            matches!(&self.stage, Stage::Open(raft) if raft.membership().witnesses.contains(&node));
        is_by_log
            || self
                .wanted
                .as_ref()
                .is_some_and(|wanted| wanted.witnesses.contains(&node))
    }

    /// Returns whether a reassignment is in progress. Checks the cluster metadata, and also this log's latest
    /// membership entry if that is newer than the metadata.
    pub fn is_moving(&self) -> bool {
        let known = self
            .wanted
            .as_ref()
            .map_or(0, |wanted| wanted.assignment_epoch);
        self.pending_assignment.is_some()
            || matches!(&self.stage, Stage::Open(raft) if raft.membership().assignment_epoch > known)
    }

    /// Returns whether this replica is running and its Raft membership includes `node`.
    pub fn has_member(&self, node: NodeId) -> bool {
        match &self.stage {
            Stage::Open(raft) => raft.membership().contains(node),
            Stage::Opening(_) | Stage::Closed(_) => false,
        }
    }

    /// Returns whether Raft considers `node` to be up. This also covers brokers outside the membership: a leader that
    /// is removing itself is not a member, but Raft must still learn when it goes down.
    pub fn counts_as_up(&self, node: NodeId) -> bool {
        matches!(&self.stage, Stage::Open(raft) if raft.is_up(node))
    }

    /// Returns the preferred leader, if this replica is the leader but another replica is the preferred one.
    pub fn displaced_leader(&self) -> Option<NodeId> {
        self.preferred
            .filter(|preferred| self.leading.is_some() && *preferred != self.node)
    }

    /// Returns whether this replica is the preferred leader, but does not lead.
    pub fn awaits_leadership(&self) -> bool {
        self.preferred == Some(self.node) && self.leading.is_none()
    }

    /// Returns whether this replica campaigns, and enough voters are up to elect it.
    pub fn awaits_votes(&self) -> bool {
        let Stage::Open(raft) = &self.stage else {
            return false;
        };

        matches!(raft.role(), Role::PreCandidate | Role::Candidate)
            && raft
                .membership()
                .is_majority(|node| node == self.node || raft.is_up(node))
    }

    /// Records a pre-vote request from a replica whose log ends with `last`, unless this replica has a live leader.
    pub fn observe_rival(&mut self, last: EntryId) {
        if let Stage::Open(raft) = &self.stage
            && self.leading.is_none()
            && raft.deadline().is_some()
        {
            self.has_outdated_rival |= last < raft.last();
        }
    }

    /// Returns the Raft status, or `None` if the replica is still starting or is offline.
    pub fn status(&self) -> Option<RaftStatus<'_>> {
        match &self.stage {
            Stage::Open(raft) => Some(RaftStatus::of(raft, self.leading, self.node)),
            Stage::Opening(_) | Stage::Closed(_) => None,
        }
    }

    /// Records the term of an incoming message, and returns whether the replica is running.
    pub fn observe_term(&mut self, term: Term) -> bool {
        if let Stage::Closed(closed) = &mut self.stage {
            // A higher term means that another replica campaigns or leads, so the followers no longer wait for this
            // one.
            closed.led = closed.led.filter(|led| *led >= term);
        }
        matches!(self.stage, Stage::Open(_))
    }

    /// Returns whether a leadership transfer is in progress.
    pub fn is_transferring(&self) -> bool {
        matches!(&self.stage, Stage::Open(raft) if raft.transferring().is_some())
    }

    /// Returns whether the partition or controller that uses this Raft group has not yet been told of some appended
    /// entries, or of a failure.
    pub fn has_unprocessed(&self) -> bool {
        self.failure.is_some() || self.tail.has_unseen()
    }

    pub fn is_closed(&self) -> bool {
        matches!(self.stage, Stage::Closed(_))
    }

    /// Takes the replica offline after a storage error or a broken invariant. The partition or controller must already
    /// have failed all waiting requests. `led` is the term in which this replica led until now.
    pub fn close<P>(
        &mut self,
        cause: FailureCause,
        reason: &str,
        led: Option<Term>,
        turn: &mut Turn<'_, P>,
    ) {
        let (term, membership) = match &self.stage {
            Stage::Open(raft) => (raft.term(), raft.membership().clone()),
            Stage::Opening(_) => (Term::ZERO, self.bootstrap()),
            Stage::Closed(_) => return,
        };

        self.refuse_reads(turn);
        let again = (turn.now.monotonic, turn.config.timings.election_min);
        self.stage = Stage::Closed(Box::new(Closed {
            repair: (cause == FailureCause::Damage)
                .then(|| Box::new(RepairProgress::begin(self.id, turn))),
            reported: None,
            cause,
            reason: reason.to_owned(),
            term,
            membership,
            led,
            again,
        }));

        self.announce_step_down(turn);
        let group = self.id;
        let role = Role::Follower;
        turn.effects.push(Effect::LeaderChanged {
            group,
            term,
            leader: None,
            role,
        });

        turn.effects.push(Effect::Closed {
            group,
            reason: reason.to_owned(),
        });
    }

    /// Decides whether to report this replica to the controller as corrupt. Returns the partition's current assignment
    /// epoch (its reassignment counter) if so, at most once per epoch. A replica that is being removed is reported too,
    /// because its removal may take a long time.
    pub fn take_corruption_report(&mut self) -> Option<u64> {
        let Some(Closed {
            repair: Some(healing),
            reported,
            ..
        }) = self.stage.closed_mut()
        else {
            return None;
        };
        let assignment_epoch = self
            .wanted
            .as_ref()
            .map_or(0, |wanted| wanted.assignment_epoch);
        (healing.is_exhausted() && reported.replace(assignment_epoch) != Some(assignment_epoch))
            .then_some(assignment_epoch)
    }

    /// Tells the followers that this leader stepped down because its replica failed. They still receive heartbeats from
    /// this broker, so they would otherwise never start an election. The message may be lost, so it is repeated:
    /// quickly at first, because the Raft group has no leader, and then with backoff.
    pub fn announce_step_down<P>(&mut self, turn: &mut Turn<'_, P>) {
        let Some(Closed {
            led: Some(term),
            membership,
            again,
            ..
        }) = self.stage.closed_mut()
        else {
            return;
        };

        let (at, wait) = *again;
        if turn.now.monotonic < at {
            return;
        }

        *again = (
            turn.now.monotonic + wait,
            (wait * 2).min(turn.config.timings.retention_interval),
        );

        for to in membership.all().filter(|node| *node != self.node) {
            let message = Message::SteppedDown { term: *term };
            turn.effects.push(Effect::Send {
                group: self.id,
                to,
                message,
                urgency: Urgency::Now,
            });
        }
    }

    /// Returns when Raft will next start an election or probe a follower, unless a message arrives first. Applies only
    /// to partitions with several replicas.
    pub fn raft_request_deadline(&self) -> Option<Monotonic> {
        let Stage::Open(raft) = &self.stage else {
            return None;
        };
        raft.deadline()
            .filter(|_| self.id != GroupId::METADATA && self.replicas.len() > 1)
    }

    /// Returns when the group next needs a tick.
    pub fn deadline(&self) -> Option<Monotonic> {
        match &self.stage {
            Stage::Open(raft) => earliest([
                raft.deadline(),
                self.reopened,
                self.shipments.iter().filter_map(Shipment::deadline).min(),
                self.barriers.first().map(|first| first.deadline),
            ]),
            Stage::Closed(closed) => {
                let healing = closed.repair.as_ref().and_then(|healing| healing.due);
                closed
                    .led
                    .map(|_| closed.again.0)
                    .into_iter()
                    .chain(healing)
                    .min()
            }
            Stage::Opening(_) => None,
        }
    }

    /// Returns the commit index that is safe to save for use after a restart: the highest index that is both committed
    /// and fsynced in this log. A higher index could mark stale entries as committed after a crash:
    ///
    /// 1. A deposed leader's entries 9 and 10 are truncated, and 9' and 10' arrive and commit.
    /// 2. "Committed through 10" reaches the disk, but the truncation and the new entries do not. Power fails.
    /// 3. The log comes back with the old 9 and 10, which the saved index would mark as committed.
    pub fn commit_hint(&self) -> Index {
        match &self.stage {
            Stage::Open(raft) => raft.commit().min(raft.durable()),
            Stage::Opening(_) | Stage::Closed(_) => self.saved_commit,
        }
    }

    /// Describes the replica for operators. `partition` is `None` for the metadata group.
    pub fn describe(&self, partition: Option<(TopicId, PartitionIndex)>) -> ReplicaDescription {
        let start_offset = self.tail.start_offset();
        let high_watermark = self.tail.high_watermark();
        let end_offset = self.tail.end_offset();
        let has_lost_votes =
            matches!(&self.stage, Stage::Closed(closed) if closed.cause == FailureCause::VotesLost);
        let unopened = |term, membership, failure| ReplicaDescription {
            group: self.id,
            partition,
            role: Role::Follower,
            is_joining: false,
            term,
            leader: None,
            membership,
            voters_before: Vec::new(),
            last: EntryId::new(term, self.tail.last_index()),
            commit: self.tail.applied(),
            durable: Index::ZERO,
            start_offset,
            high_watermark,
            end_offset,
            oldest_transaction: None,
            followers: Vec::new(),
            failure,
            has_lost_votes,
            is_read_only: false,
            compacted_below: Offset::ZERO,
        };

        match &self.stage {
            Stage::Opening(_) => unopened(Term::ZERO, self.bootstrap(), None),
            Stage::Closed(closed) => unopened(
                closed.term,
                closed.membership.clone(),
                Some(closed.reason.clone()),
            ),
            Stage::Open(raft) => ReplicaDescription {
                group: self.id,
                partition,
                role: raft.role(),
                is_joining: raft.hard_state().joining,
                term: raft.term(),
                leader: raft.leader(),
                membership: raft.membership().clone(),
                voters_before: raft.voters_before().to_vec(),
                last: raft.last(),
                commit: raft.commit(),
                durable: raft.durable(),
                start_offset,
                high_watermark,
                end_offset,
                oldest_transaction: None,
                followers: RaftStatus::of(raft, self.leading, self.node)
                    .followers()
                    .into_iter()
                    .map(|seen| FollowerDescription {
                        bytes_shipped: self.bytes_shipped(seen.node),
                        ..seen
                    })
                    .collect(),
                failure: None,
                has_lost_votes,
                is_read_only: false,
                compacted_below: Offset::ZERO,
            },
        }
    }
}
