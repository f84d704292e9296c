//! The state file that takes the place of a damaged one (docs/decisions/0024).

use raftline_proto::ids::{EntryId, GroupId, HardState, Index, Membership, NodeId, Offset, Position, Term};
use raftline_proto::metadata::PartitionRecord;
use raftline_raft::types::Role;
use raftline_shard::image::MetadataImage;
use raftline_shard::types::ReplicaDescription;
use raftline_storage::journal::sync_logs;
use raftline_storage::{
    Disk, GROUPS_UNKNOWN, GroupState, Log, Replacement, SegmentFacts, StateError, StateFile, log_dir,
    logs_dir,
};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;

/// Why a replica is closed until it is readmitted.
pub const VOTES_LOST: &str = "its votes were lost with a state file. It opens by itself once the brokers with the other replicas have \
                              told their terms: start those, or see `raftline partition recover`";

/// A state file has less on record than this many times its generation or its directory's next start, whichever is higher.
pub(super) const RECORDED_STEP: u64 = 1 << 40;

/// What the other brokers have told of their open replicas, since the node stopped.
#[derive(Debug, Default)]
pub struct Survey {
    /// By group, and by who told it.
    terms: BTreeMap<GroupId, BTreeMap<NodeId, Term>>,
    /// Where one of them and one other are the only voters: that other one.
    partners: BTreeMap<(GroupId, NodeId), NodeId>,
    voteless: BTreeSet<(GroupId, NodeId)>,
    ends: BTreeMap<(GroupId, NodeId), EntryId>,
    /// By group, and by the term that somebody leads: who votes there.
    led: BTreeMap<(GroupId, Term), Membership>,
}

/// One broker's part of a [`Survey`].
#[derive(Debug, Default)]
pub struct ReplicaTerms {
    pub terms: Vec<(GroupId, Term)>,
    /// Of the groups in which this broker and one other are the only voters: that other one.
    pub partners: Vec<(GroupId, NodeId)>,
    /// The groups in which it has lost its votes, too.
    pub voteless: Vec<GroupId>,
    /// The last entry of each log that is open.
    pub ends: Vec<(GroupId, EntryId)>,
    /// Who votes in the groups that it leads.
    pub led: Vec<(GroupId, Membership)>,
    /// The groups in which it tells a term, and cannot vote: its replica is closed, or has lost its votes.
    pub abstaining: Vec<GroupId>,
}

impl ReplicaTerms {
    /// The groups in which the broker can vote.
    #[must_use]
    pub fn voting(&self) -> BTreeSet<GroupId> {
        let abstaining: BTreeSet<&GroupId> = self.abstaining.iter().collect();
        self.terms.iter().map(|(group, _)| *group).filter(|group| !abstaining.contains(group)).collect()
    }

    /// Takes in a replica of broker `own`.
    pub fn add(&mut self, own: NodeId, group: GroupId, replica: &ReplicaDescription) {
        if replica.failure.as_deref() == Some(VOTES_LOST) {
            return self.voteless.push(group);
        }
        self.terms.push((group, replica.term));
        // One that is being opened has its term, but no entries yet.
        let abstains = replica.is_joining || replica.failure.is_some() || replica.last.term == Term::ZERO;
        self.abstaining.extend(abstains.then_some(group));
        self.ends.extend(replica.failure.is_none().then_some((group, replica.last)));
        if replica.failure.is_none() && replica.role == Role::Leader {
            self.led.push((group, replica.membership.clone()));
        }
        let Membership { voters, outgoing, .. } = &replica.membership;
        if voters.len() == 2 && outgoing.is_empty() && voters.contains(&own) {
            self.partners.extend(voters.iter().filter(|node| **node != own).map(|node| (group, *node)));
        }
    }
}

impl Survey {
    /// Takes in a broker's answer.
    pub fn add(&mut self, from: NodeId, told: ReplicaTerms) {
        self.partners.extend(told.partners.into_iter().map(|(group, partner)| ((group, from), partner)));
        self.voteless.extend(told.voteless.into_iter().map(|group| (group, from)));
        self.ends.extend(told.ends.into_iter().map(|(group, end)| ((group, from), end)));
        for (group, term) in told.terms {
            self.terms.entry(group).or_default().insert(from, term);
        }
        for (group, membership) in told.led {
            let term = self.terms.get(&group).and_then(|terms| terms.get(&from));
            self.led.extend(term.map(|term| ((group, *term), membership)));
        }
    }

    /// A broker without whose term the replica on `own` cannot be readmitted.
    /// The coordinator group needs its leader's term alone, since a majority has confirmed that.
    #[must_use]
    pub fn awaited(&self, partition: &PartitionRecord, own: NodeId) -> Option<NodeId> {
        let spared = match partition.replicas.len() {
            _ if !partition.replicas.contains(&own) => return None,
            // It is to begin a new epoch, above all terms that there were.
            _ if is_survivor(partition, own) => return None,
            _ if self.has_sound_majority(partition, own) => return None,
            _ if partition.is_moving() || !partition.witnesses().is_empty() => 0,
            ..=2 => 0,
            // Nobody is elected without this node but by all others: that leader's term is above the silent one's, too. And one that
            // was elected before, in a term that nobody has told, is the silent one itself.
            3 | 4 => 1,
            // A majority has told of every term that had a leader.
            voters => voters - 1 - (voters / 2 + 1),
        };
        self.silent(partition, own).nth(spared)
    }

    /// Whether [`Survey::is_led_without`] says that no later term has had a leader. Not after a recovery: it may be the majority that was
    /// given up.
    fn has_sound_majority(&self, partition: &PartitionRecord, own: NodeId) -> bool {
        partition.recovery().is_none() && self.is_led_without(partition.group, own)
    }

    /// Whether a majority without `absent` is in the highest term that was told, by the voters that its leader knows. No later term has had
    /// a leader then, so that one holds all that is committed.
    #[must_use]
    pub fn is_led_without(&self, group: GroupId, absent: NodeId) -> bool {
        let term = self.highest(group);
        let follows =
            |node| node != absent && self.terms.get(&group).and_then(|told| told.get(&node)) == Some(&term);
        self.led.get(&(group, term)).is_some_and(|voters| voters.is_majority(follows))
    }

    /// Whether all other replicas of the partition have told their terms.
    #[must_use]
    pub fn covers(&self, partition: &PartitionRecord, own: NodeId) -> bool {
        self.silent(partition, own).next().is_none()
    }

    /// Whether a log that ends with `last` is known to be as up to date as all others of the partition (Raft §5.4.1). Then it holds whatever
    /// was committed on one of them.
    fn is_up_to_date(&self, partition: &PartitionRecord, own: NodeId, last: EntryId) -> bool {
        let mut others = partition.replicas.iter().filter(|node| **node != own);
        others.all(|node| self.ends.get(&(partition.group, *node)).is_some_and(|end| *end <= last))
    }

    /// Whether nobody is left to wait for: who tells no term has forgotten it.
    fn is_in_vain(&self, partition: &PartitionRecord, own: NodeId) -> bool {
        self.silent(partition, own).all(|node| self.voteless.contains(&(partition.group, node)))
    }

    fn silent(&self, partition: &PartitionRecord, own: NodeId) -> impl Iterator<Item = NodeId> {
        let told = self.terms.get(&partition.group);
        partition
            .replicas
            .iter()
            .copied()
            .filter(move |node| *node != own && !told.is_some_and(|told| told.contains_key(node)))
    }

    fn highest(&self, group: GroupId) -> Term {
        self.terms.get(&group).and_then(|told| told.values().copied().max()).unwrap_or_default()
    }
}

/// What replicas of a shard begin with. One for which too few have answered has [`GroupState::VOTES_UNKNOWN`].
#[derive(Clone, Debug)]
pub struct Readmitted {
    pub groups: BTreeMap<GroupId, GroupState>,
    /// The entry of the coordinator's log by which these are all.
    pub followed: Index,
}

impl Readmitted {
    /// Before anybody has answered: the shard opens nothing. Not for the first one, which has the metadata.
    #[must_use]
    pub const fn nothing() -> Self {
        Self { groups: BTreeMap::new(), followed: GROUPS_UNKNOWN }
    }

    /// Writes a shard's state file anew, durably. The directory's identity has its `generation`, and how many `starts` there were.
    ///
    /// # Errors
    /// As the disk says. It may be done again.
    pub fn replace_state(
        self,
        disk: &impl Disk,
        data_dir: &Path,
        shard: u32,
        (generation, starts): (u64, u64),
    ) -> Result<(), StateError> {
        // Logs may stay closed for long. Without their floors, a tail that a power cut tears meanwhile would look like damage.
        sync_logs(disk, data_dir).map_err(|source| StateError::Io { file: logs_dir(data_dir), source })?;
        let Self { mut groups, followed } = self;
        for (group, floor) in missed_floors(disk, data_dir, shard) {
            if followed == GROUPS_UNKNOWN {
                groups
                    .entry(group)
                    .or_insert(GroupState { hard_state: GroupState::VOTES_UNKNOWN, ..GroupState::default() });
            }
            groups.entry(group).and_modify(|state| state.floor = state.floor.max(floor));
        }
        // More than peers can have heard of, whatever the file held: they would take the directory for an old copy.
        let recorded = starts.max(generation).saturating_mul(RECORDED_STEP).min(u64::MAX >> 8);
        let replacement = Replacement { groups, followed, generation, recorded };
        StateFile::replace(disk.clone(), &data_dir.join(format!("shard-{shard}")), shard, replacement)
    }
}

/// What a shard has yet to learn.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unknown {
    /// In which groups it has voted.
    Groups,
    /// Its terms in these.
    Terms(BTreeSet<GroupId>),
}

impl Unknown {
    /// What is unknown by a shard's state file, while no engine runs; `None` if nothing is.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn on_disk(disk: &impl Disk, data_dir: &Path, shard: u32) -> Result<Option<Self>, StateError> {
        let (groups, followed) =
            StateFile::inspect_all(disk, &data_dir.join(format!("shard-{shard}")), shard)?;
        Ok(Self::after(&Readmitted { groups, followed }))
    }

    /// What is unknown still.
    #[must_use]
    pub fn after(Readmitted { groups, followed }: &Readmitted) -> Option<Self> {
        if *followed == GROUPS_UNKNOWN {
            return Some(Self::Groups);
        }
        let unknown = groups.iter().filter(|(_, state)| state.hard_state == GroupState::VOTES_UNKNOWN);
        Some(unknown.map(|(group, _)| *group).collect::<BTreeSet<_>>())
            .filter(|it| !it.is_empty())
            .map(Self::Terms)
    }
}

/// What a node that has lost its votes has found out.
pub struct Readmission<'a> {
    pub node: NodeId,
    pub shards: u32,
    /// As a majority has confirmed it since the node stopped.
    pub image: &'a MetadataImage,
    pub survey: &'a Survey,
}

impl Readmission<'_> {
    /// What follows from it for a shard. Reads logs, which must not be open.
    #[must_use]
    pub fn of_shard(&self, shard: u32, unknown: &Unknown, disk: &impl Disk, data_dir: &Path) -> Readmitted {
        let Self { node, image, survey, shards } = *self;
        let dir_of = |group: GroupId| log_dir(data_dir, group);
        let is_unknown = |it: &&PartitionRecord| match unknown {
            Unknown::Terms(groups) => groups.contains(&it.group),
            Unknown::Groups if it.group.0 % u64::from(shards) != u64::from(shard) => false,
            // A replica that is to go may be wanted again before the node has deleted it.
            Unknown::Groups => {
                it.replicas.contains(&node)
                    || it.changes.as_ref().is_some_and(|it| it.former.contains(&node))
                        && disk.list(&dir_of(it.group)).is_ok()
            }
        };
        let states = partitions(image)
            .filter(is_unknown)
            .map(|it| (it.group, self.state_of(it, disk, &dir_of(it.group))));
        let mut groups: BTreeMap<GroupId, GroupState> = states.collect();
        if shard == 0 && *unknown == Unknown::Groups {
            let term = survey.highest(GroupId::COORDINATOR).next();
            let hard_state = HardState { term, voted_for: None, joining: true };
            groups.insert(GroupId::COORDINATOR, GroupState { hard_state, ..GroupState::default() });
        }
        Readmitted { groups, followed: image.applied }
    }

    /// What the node's replica of a partition begins with, whose log is in `dir`.
    fn state_of(&self, partition: &PartitionRecord, disk: &impl Disk, dir: &Path) -> GroupState {
        let (own, group, changes) = (self.node, partition.group, partition.changes.as_deref());
        let lacks_terms = self.survey.awaited(partition, own).is_some();
        if lacks_terms && !self.survey.is_in_vain(partition, own) {
            return GroupState { hard_state: GroupState::VOTES_UNKNOWN, ..GroupState::default() };
        }
        let is_held = partition.replicas.contains(&own);
        let is_one_of_two = partition.quorums().any(|voters| voters.len() <= 2 && voters.contains(&own))
            // Beside a witness a copy becomes a learner, of which the metadata say nothing.
            || is_held && !partition.witnesses().is_empty()
                && partition.replicas.iter().any(|other| self.survey.partners.get(&(group, *other)) == Some(&own));
        // Nobody is elected without one of two, so it counts at once. But only with all of its log, which has the members, too:
        // 1. a partition begins on this node alone, and gets a second replica;
        // 2. the log here is lost, cut, or half copied, and says that this node is the only voter;
        // 3. it would elect itself, and give the offsets out again.
        // No floor proves a log whole: it may be an old one, or that of such a copy.
        let may_count = is_one_of_two && !lacks_terms;
        let log = may_count.then(|| Log::inspect(disk.clone(), dir, group, Position::ZERO).ok()).flatten();
        let last = log.as_ref().map_or(EntryId::ZERO, Log::last);
        let is_whole = is_survivor(partition, own) || self.survey.is_up_to_date(partition, own, last);
        // Else it counts for nothing, as where terms are lost for good, and an operator may have to recover the partition.
        let joining = !(may_count && is_whole);
        // An only copy that is gone stays closed: it would give out its offsets again. Nothing here tells it from one that was made
        // a moment ago: the node's own metadata may be lost too, or end before it.
        let is_only_copy = !joining && partition.quorums().any(|voters| voters == [own]);
        let floor = log
            .filter(|_| !joining)
            .and_then(|log| cautious_floor(&log))
            .unwrap_or(Position(is_only_copy.into()));
        let term = self.survey.highest(group).max(changes.map_or(Term::ZERO, |it| it.settled)).next();
        GroupState {
            hard_state: HardState { term, voted_for: None, joining },
            floor,
            ..GroupState::default()
        }
    }
}

/// What the log of a replica holds that waits for terms: an operator may have to recover its partition from it.
#[derive(Clone, Debug)]
pub struct WaitingLog {
    pub last: EntryId,
    pub offsets: Range<Offset>,
}

impl WaitingLog {
    /// Reads all of the log, which must not be open. `None` if it would not open: it ends below its `floor`, or has none and is torn.
    #[must_use]
    pub fn read(disk: &impl Disk, data_dir: &Path, group: GroupId, floor: Option<Position>) -> Option<Self> {
        let log =
            Log::inspect(disk.clone(), &log_dir(data_dir, group), group, floor.unwrap_or_default()).ok()?;
        if floor.is_none() && goes_on(&log) {
            return None;
        }
        Some(Self { last: log.last(), offsets: log.start().1..log.next_offset() })
    }
}

/// How far the logs of a shard were durable, as far as that is still known.
pub fn floors_of(disk: &impl Disk, data_dir: &Path, shard: u32) -> BTreeMap<GroupId, Position> {
    StateFile::floors(disk, &data_dir.join(format!("shard-{shard}")))
}

/// Where only the file of floors is lost, the state file still has some: those that their logs do not reach. The others lag, and would make
/// damage above them look like a torn tail.
fn missed_floors(disk: &impl Disk, data_dir: &Path, shard: u32) -> Vec<(GroupId, Position)> {
    let told = floors_of(disk, data_dir, shard);
    let states =
        StateFile::inspect(disk, &data_dir.join(format!("shard-{shard}")), shard).unwrap_or_default();
    let floors = states.into_iter().map(|(group, state)| (group, state.floor));
    let is_missed = |(group, floor): &(GroupId, Position)| {
        !told.contains_key(group) && Log::ends_below(disk, &log_dir(data_dir, *group), *group, *floor)
    };
    floors.filter(is_missed).collect()
}

fn is_survivor(partition: &PartitionRecord, own: NodeId) -> bool {
    partition.recovery().is_some_and(|recovery| recovery.survivor == Some(own))
}

fn partitions(image: &MetadataImage) -> impl Iterator<Item = &PartitionRecord> {
    image.topics.iter().flat_map(|topic| &topic.partitions)
}

/// The floor of a log that counts at once, should its own be lost too. Damage cannot be told from a torn tail then, so nothing is cut.
/// `None` without a log that holds something.
fn cautious_floor<D: Disk>(log: &Log<D>) -> Option<Position> {
    let is_used = log.recovery().segments.iter().any(|segment| !segment.blank);
    // A sound log gets none: its end may be in the page cache alone, and opening syncs only what is above the floor.
    if goes_on(log) { Some(log.durable_position() + 1) } else { is_used.then_some(Position::ZERO) }
}

/// Whether the files have more than could be read.
fn goes_on<D: Disk>(log: &Log<D>) -> bool {
    let last_used = log.recovery().segments.iter().rfind(|segment| !segment.blank);
    log.recovery().torn || matches!(last_used, Some(SegmentFacts { live: false, .. }))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whom node 1 waits for, with a partition on the first so many nodes.
    fn awaited(replicas: u32, answering: &[u32]) -> Option<u32> {
        let partition = PartitionRecord {
            group: GroupId(1),
            replicas: (1..=replicas).map(NodeId).collect(),
            changes: None,
        };
        let mut survey = Survey::default();
        for node in answering {
            let terms = vec![(GroupId(0), Term(1)), (GroupId(1), Term(1))];
            survey.add(NodeId(*node), ReplicaTerms { terms, ..ReplicaTerms::default() });
        }
        survey.awaited(&partition, NodeId(1)).map(|node| node.0)
    }

    #[test]
    fn a_log_is_whole_only_if_no_other_is_known_to_have_more() {
        let (group, id) = (GroupId(1), |term, index| EntryId::new(Term(term), Index(index)));
        let partition = PartitionRecord { group, replicas: [1, 2, 3].map(NodeId).into(), changes: None };
        let mut survey = Survey::default();
        survey.add(NodeId(2), ReplicaTerms { ends: vec![(group, id(2, 5))], ..ReplicaTerms::default() });
        assert!(!survey.is_up_to_date(&partition, NodeId(1), id(9, 9)), "one has told nothing");
        survey.add(NodeId(3), ReplicaTerms { ends: vec![(group, id(1, 7))], ..ReplicaTerms::default() });
        let judged = [id(2, 5), id(3, 5), id(2, 4), id(1, 9)]
            .map(|last| survey.is_up_to_date(&partition, NodeId(1), last));
        assert_eq!(judged, [true, true, false, false]);
    }

    #[test]
    fn a_majority_that_follows_its_leader_is_enough_whatever_the_metadata_say() {
        use raftline_proto::metadata::ReplicaChanges;
        let group = GroupId(1);
        let changes = ReplicaChanges { witnesses: vec![NodeId(4)], ..ReplicaChanges::default() };
        let partition =
            PartitionRecord { group, replicas: (1..=5).map(NodeId).collect(), changes: Some(changes.into()) };
        let is_enough = |terms: &[u64], outgoing: &[u32]| {
            let mut survey = Survey::default();
            for (node, term) in (2..).zip(terms) {
                let outgoing = outgoing.iter().copied().map(NodeId).collect();
                let voters = Membership { outgoing, ..Membership::of_voters(partition.replicas.clone()) };
                let led = (node == 2).then_some((group, voters)).into_iter().collect();
                survey.add(
                    NodeId(node),
                    ReplicaTerms { terms: vec![(group, Term(*term))], led, ..ReplicaTerms::default() },
                );
            }
            survey.awaited(&partition, NodeId(1)).is_none()
        };
        assert!(is_enough(&[3, 3, 3], &[]));
        assert!(!is_enough(&[3, 3], &[]), "only with the one that has lost its votes");
        assert!(!is_enough(&[3, 3, 4], &[]), "that one may have been elected");
        assert!(!is_enough(&[3, 3, 3], &[1, 2, 5]), "those of before are no majority");
    }

    #[test]
    fn a_broker_votes_where_its_replica_is_open_and_has_its_votes() {
        let open = ReplicaDescription {
            group: GroupId(1),
            partition: None,
            role: Role::Follower,
            is_joining: false,
            term: Term(3),
            leader: None,
            membership: Membership::default(),
            voters_before: Vec::new(),
            last: EntryId::new(Term(2), Index(9)),
            commit: Index(9),
            durable: Index(9),
            start_offset: Offset::ZERO,
            high_watermark: Offset::ZERO,
            end_offset: Offset::ZERO,
            followers: Vec::new(),
            failure: None,
        };
        let joining = ReplicaDescription { is_joining: true, ..open.clone() };
        let closed = ReplicaDescription { failure: Some("bad sector".into()), ..open.clone() };
        let opening = ReplicaDescription { last: EntryId::ZERO, ..open.clone() };
        let mut told = ReplicaTerms::default();
        for (group, replica) in (1..).zip([open, joining, closed, opening]) {
            told.add(NodeId(1), GroupId(group), &replica);
        }
        assert_eq!(told.voting(), BTreeSet::from([GroupId(1)]));
    }

    #[test]
    fn a_silent_broker_is_waited_for_only_where_a_forgotten_vote_could_elect_it_unseen() {
        assert_eq!(awaited(3, &[2, 3]), None, "nothing is shared with 4 and 5");
        assert_eq!(awaited(3, &[2, 4, 5]), None, "one of three");
        assert_eq!(awaited(3, &[4, 5]), Some(3), "two of three");
        assert_eq!(awaited(2, &[3, 4, 5]), Some(2), "one of two");
        assert_eq!(awaited(5, &[3, 4, 5]), None, "one of five");
        assert_eq!(awaited(5, &[4, 5]), Some(3), "two of five");
    }
}
