//! Readmission: lets a broker vote again after its state file of Raft terms and votes was lost or corrupted. The file
//! is rebuilt from the terms that other brokers report (docs/decisions/0024).

use raftline_collections::CollectOrdered;
use raftline_proto::ids::{
    EntryId, GroupId, HardState, Index, Membership, NodeId, Offset, Position, Term,
};
use raftline_proto::metadata::PartitionRecord;
use raftline_raft::types::Role;
use raftline_shard::image::MetadataImage;
use raftline_shard::types::ReplicaDescription;
use raftline_storage::journal::sync_logs;
use raftline_storage::{
    Disk, GROUPS_UNKNOWN, GroupState, Log, SegmentReport, StateError, StateFile, StateReplacement,
    log_dir, logs_dir,
};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;

/// The reason shown for a replica that stays offline because its saved term and vote were lost.
pub const VOTES_LOST: &str = "the file that records this replica's votes in Raft elections was damaged or \
    deleted. The replica comes back online once the partition's other replicas answer, so start their \
    brokers. If those brokers are permanently lost, see `raftline partition recover`";

/// The multiplier for the record count of a rebuilt file of Raft terms and votes. Peers treat a lower count than they
/// have seen as a disk rollback, so the rebuilt file needs a count above any real one. It gets this value times the
/// broker's start count or the file's open count, whichever is higher.
pub(crate) const RECORDED_STEP: u64 = 1 << 40;

/// The Raft terms and last log entries that other brokers have reported to a broker that lost its saved terms and
/// votes. That broker derives safe terms from them. All reports are from after it stopped.
#[derive(Debug, Default)]
pub struct Survey {
    /// The reported terms, by group and broker.
    terms: BTreeMap<GroupId, BTreeMap<NodeId, Term>>,
    /// For each replica that another broker has described, and whose Raft group has exactly two voters: the other
    /// voter.
    partners: BTreeMap<(GroupId, NodeId), NodeId>,
    voteless: BTreeSet<(GroupId, NodeId)>,
    ends: BTreeMap<(GroupId, NodeId), EntryId>,
    /// The Raft membership that each leader among the other brokers has reported, keyed by Raft group and that leader's
    /// term.
    led: BTreeMap<(GroupId, Term), Membership>,
}

/// One broker's contribution to a [`Survey`]: the Raft terms and last log entries of its replicas, for a peer that lost
/// its saved terms and votes.
#[derive(Debug, Default)]
pub struct ReplicaTerms {
    pub terms: Vec<(GroupId, Term)>,
    /// The Raft groups in which the reporting broker is one of only two voters, each with the other voter.
    pub partners: Vec<(GroupId, NodeId)>,
    /// The Raft groups in which the broker that answers has lost its saved term and vote, like the broker that asks.
    pub voteless: Vec<GroupId>,
    /// The last entry of each open log.
    pub ends: Vec<(GroupId, EntryId)>,
    /// The voters of each group that this broker leads.
    pub led: Vec<(GroupId, Membership)>,
    /// The Raft groups for which the reporting broker knows a term but cannot vote, because its replica is offline or
    /// has lost its saved vote.
    pub abstaining: Vec<GroupId>,
    /// The Raft groups whose state machine cannot serve on the reporting broker. Only the safe-to-stop check reads it.
    pub unready_machines: Vec<GroupId>,
}

impl ReplicaTerms {
    /// Returns the Raft groups in which the broker that sent these terms can vote.
    #[must_use]
    pub fn voting(&self) -> BTreeSet<GroupId> {
        let abstaining: BTreeSet<&GroupId> = self.abstaining.iter().collect_set();
        self.terms
            .iter()
            .map(|(group, _)| *group)
            .filter(|group| !abstaining.contains(group))
            .collect_set()
    }

    /// Adds one replica's term and log end to the answer that broker `own` sends to a peer that has lost its saved
    /// terms and votes.
    pub fn add(&mut self, own: NodeId, group: GroupId, replica: &ReplicaDescription) {
        if replica.has_lost_votes {
            return self.voteless.push(group);
        }

        self.terms.push((group, replica.term));

        // A replica that is being opened has its term, but no entries yet.
        let abstains =
            replica.is_joining || replica.failure.is_some() || replica.last.term == Term::ZERO;
        self.abstaining.extend(abstains.then_some(group));
        self.ends
            .extend(replica.failure.is_none().then_some((group, replica.last)));

        if replica.failure.is_none() && replica.role == Role::Leader {
            self.led.push((group, replica.membership.clone()));
        }

        let Membership {
            voters, outgoing, ..
        } = &replica.membership;
        if voters.len() == 2 && outgoing.is_empty() && voters.contains(&own) {
            self.partners.extend(
                voters
                    .iter()
                    .filter(|node| **node != own)
                    .map(|node| (group, *node)),
            );
        }
    }
}

impl Survey {
    /// Adds the terms and log ends that broker `from` has reported.
    pub fn add(&mut self, from: NodeId, told: ReplicaTerms) {
        self.partners.extend(
            told.partners
                .into_iter()
                .map(|(group, partner)| ((group, from), partner)),
        );
        self.voteless
            .extend(told.voteless.into_iter().map(|group| (group, from)));
        self.ends.extend(
            told.ends
                .into_iter()
                .map(|(group, end)| ((group, from), end)),
        );

        for (group, term) in told.terms {
            self.terms.entry(group).or_default().insert(from, term);
        }

        for (group, membership) in told.led {
            let term = self.terms.get(&group).and_then(|terms| terms.get(&from));
            self.led
                .extend(term.map(|term| ((group, *term), membership)));
        }
    }

    /// Returns a broker that must still report its Raft term before the replica on `own`, which lost its saved term and
    /// vote, may rejoin the partition. Returns `None` if enough brokers have reported. For the metadata group the
    /// leader's term is enough, because a majority has confirmed it.
    #[must_use]
    pub fn awaited(&self, partition: &PartitionRecord, own: NodeId) -> Option<NodeId> {
        let spared = match partition.replicas.len() {
            _ if !partition.replicas.contains(&own) => return None,
            // A survivor starts a new epoch, above all earlier terms.
            _ if is_survivor(partition, own) => return None,
            _ if self.has_sound_majority(partition, own) => return None,
            _ if partition.is_moving() || !partition.witnesses().is_empty() => 0,
            ..=2 => 0,
            // Without this broker, an election needs all the others, so the winner's term also exceeds the silent
            // broker's. A leader elected earlier, in an unreported term, can only be the silent broker itself.
            3 | 4 => 1,
            // Reports from a majority cover every term that had a leader.
            voters => voters - 1 - (voters / 2 + 1),
        };

        self.silent(partition, own).nth(spared)
    }

    /// Returns true if the terms that other brokers reported prove that no higher term has had a leader; see
    /// [`Survey::is_led_without`]. Always false after an unsafe recovery, because the reports may come from replicas
    /// that the recovery abandoned.
    fn has_sound_majority(&self, partition: &PartitionRecord, own: NodeId) -> bool {
        partition.recovery().is_none() && self.is_led_without(partition.group, own)
    }

    /// Returns true if the highest term that other brokers reported has a leader, and a majority of that leader's
    /// voters is in the same term without counting `absent`. No later term can then have had a leader, so this leader
    /// holds all committed entries.
    #[must_use]
    pub fn is_led_without(&self, group: GroupId, absent: NodeId) -> bool {
        let term = self.highest(group);
        let follows = |node| {
            node != absent && self.terms.get(&group).and_then(|told| told.get(&node)) == Some(&term)
        };
        self.led
            .get(&(group, term))
            .is_some_and(|voters| voters.is_majority(follows))
    }

    /// Returns true if the broker `own`, which lost its saved terms and votes, has learned the Raft terms of all other
    /// replicas of the partition.
    #[must_use]
    pub fn covers(&self, partition: &PartitionRecord, own: NodeId) -> bool {
        self.silent(partition, own).next().is_none()
    }

    /// Returns true if a log that ends with `last` is known to be at least as up to date as all other replicas (Raft
    /// §5.4.1). It then holds every entry committed on any of them.
    fn is_up_to_date(&self, partition: &PartitionRecord, own: NodeId, last: EntryId) -> bool {
        let mut others = partition.replicas.iter().filter(|node| **node != own);
        others.all(|node| {
            self.ends
                .get(&(partition.group, *node))
                .is_some_and(|end| *end <= last)
        })
    }

    /// Returns true if no more Raft terms will be reported for the partition, because every replica that has not
    /// reported one has lost its saved term and vote too.
    fn is_wait_hopeless(&self, partition: &PartitionRecord, own: NodeId) -> bool {
        self.silent(partition, own)
            .all(|node| self.voteless.contains(&(partition.group, node)))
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
        self.terms
            .get(&group)
            .and_then(|told| told.values().copied().max())
            .unwrap_or_default()
    }
}

/// The rebuilt Raft state of a shard's replicas, after their saved terms and votes were lost. A replica gets the
/// placeholder [`GroupState::VOTES_UNKNOWN`] if too few other brokers have reported their terms to derive a safe one.
#[derive(Clone, Debug)]
pub struct Readmitted {
    pub groups: BTreeMap<GroupId, GroupState>,
    /// The index of the metadata version that says which Raft groups this shard has replicas of, and so which ones
    /// `groups` lists.
    pub followed: Index,
}

impl Readmitted {
    /// Returns a rebuilt Raft state without any replicas. A broker that lost its saved terms and votes starts with it,
    /// until other brokers have reported their terms. Not valid for shard 0, which must run the metadata group.
    #[must_use]
    pub const fn nothing() -> Self {
        Self {
            groups: BTreeMap::new(),
            followed: GROUPS_UNKNOWN,
        }
    }

    /// Durably replaces a shard's file of Raft terms and votes with the rebuilt state. `generation` (how often that
    /// file was opened) and `starts` (how often the broker has started) come from the data directory's identity file.
    ///
    /// # Errors
    /// Returns the disk's I/O error. The call may be repeated.
    pub fn replace_state(
        self,
        disk: &impl Disk,
        data_dir: &Path,
        shard: u32,
        (generation, starts): (u64, u64),
    ) -> Result<(), StateError> {
        // The logs may stay closed for a long time. Without their floors, a tail torn by a power cut meanwhile would
        // look like corruption.
        sync_logs(disk, data_dir).map_err(|source| StateError::Io {
            file: logs_dir(data_dir),
            source,
        })?;

        let Self {
            mut groups,
            followed,
        } = self;

        for (group, floor) in missed_floors(disk, data_dir, shard) {
            if followed == GROUPS_UNKNOWN {
                groups.entry(group).or_insert(GroupState {
                    hard_state: GroupState::VOTES_UNKNOWN,
                    ..GroupState::default()
                });
            }
            groups
                .entry(group)
                .and_modify(|state| state.floor = state.floor.max(floor));
        }

        // Exceed any count that peers may have seen, or they would reject the directory as an old copy.
        let recorded = starts
            .max(generation)
            .saturating_mul(RECORDED_STEP)
            .min(u64::MAX >> 8);
        let replacement = StateReplacement {
            groups,
            deletions_through: followed,
            generation,
            recorded,
        };

        StateFile::replace(
            disk.clone(),
            &data_dir.join(format!("shard-{shard}")),
            shard,
            replacement,
        )
    }
}

/// The information that a shard must still recover from other brokers after losing its file of Raft terms and votes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unknown {
    /// The shard does not even know in which Raft groups it has voted.
    Groups,
    /// The shard knows which Raft groups it has replicas of, but does not know its term in the listed groups.
    Terms(BTreeSet<GroupId>),
}

impl Unknown {
    /// Reads a shard's file of Raft terms and votes, and returns the information that is still missing from it after an
    /// earlier loss. Returns `None` if the file is complete. The shard must not be running.
    ///
    /// # Errors
    /// Fails if the file cannot be read.
    pub fn on_disk(
        disk: &impl Disk,
        data_dir: &Path,
        shard: u32,
    ) -> Result<Option<Self>, StateError> {
        let (groups, followed) =
            StateFile::inspect_all(disk, &data_dir.join(format!("shard-{shard}")), shard)?;
        Ok(Self::after(&Readmitted { groups, followed }))
    }

    /// Returns the lost Raft state (the list of groups, or their terms) that is still unknown after this attempt to
    /// rebuild it, or `None` if nothing is.
    #[must_use]
    pub fn after(Readmitted { groups, followed }: &Readmitted) -> Option<Self> {
        if *followed == GROUPS_UNKNOWN {
            return Some(Self::Groups);
        }
        let unknown = groups
            .iter()
            .filter(|(_, state)| state.hard_state == GroupState::VOTES_UNKNOWN);
        Some(unknown.map(|(group, _)| *group).collect_set())
            .filter(|it| !it.is_empty())
            .map(Self::Terms)
    }
}

/// The inputs from which a broker rebuilds its Raft terms and votes after losing their file: the cluster metadata, and
/// the terms that its peers have reported.
pub struct Readmission<'a> {
    pub node: NodeId,
    pub shards: u32,
    /// A version of the cluster metadata that a majority has confirmed after this broker lost its saved terms and votes
    /// and stopped.
    pub image: &'a MetadataImage,
    pub survey: &'a Survey,
}

impl Readmission<'_> {
    /// Computes a safe Raft state for each of a shard's replicas, to replace the lost terms and votes. Reads the
    /// replicas' logs, which must not be in use.
    #[must_use]
    pub fn of_shard(
        &self,
        shard: u32,
        unknown: &Unknown,
        disk: &impl Disk,
        data_dir: &Path,
    ) -> Readmitted {
        let Self {
            node,
            image,
            survey,
            shards,
        } = *self;

        let dir_of = |group: GroupId| log_dir(data_dir, group);
        let is_unknown = |it: &&PartitionRecord| match unknown {
            Unknown::Terms(groups) => groups.contains(&it.group),
            Unknown::Groups if it.group.0 % u64::from(shards) != u64::from(shard) => false,
            // A replica that is being removed may be assigned again before this broker has deleted it.
            Unknown::Groups => {
                it.replicas.contains(&node)
                    || it
                        .changes
                        .as_ref()
                        .is_some_and(|it| it.former.contains(&node))
                        && disk.list(&dir_of(it.group)).is_ok()
            }
        };

        let states = partitions(image)
            .filter(is_unknown)
            .map(|it| (it.group, self.state_of(it, disk, &dir_of(it.group))));
        let mut groups: BTreeMap<GroupId, GroupState> = states.collect_map();

        if shard == 0 && *unknown == Unknown::Groups {
            let term = survey.highest(GroupId::METADATA).next();
            let hard_state = HardState {
                term,
                voted_for: None,
                joining: true,
            };

            groups.insert(
                GroupId::METADATA,
                GroupState {
                    hard_state,
                    ..GroupState::default()
                },
            );
        }

        Readmitted {
            groups,
            followed: image.applied,
        }
    }

    /// Computes a safe Raft state for this broker's replica of a partition, to replace its lost term and vote. The
    /// replica's log is in `dir`.
    fn state_of(&self, partition: &PartitionRecord, disk: &impl Disk, dir: &Path) -> GroupState {
        let own = self.node;
        let group = partition.group;
        let changes = partition.changes.as_deref();
        let lacks_terms = self.survey.awaited(partition, own).is_some();
        if lacks_terms && !self.survey.is_wait_hopeless(partition, own) {
            return GroupState {
                hard_state: GroupState::VOTES_UNKNOWN,
                ..GroupState::default()
            };
        }

        let is_held = partition.replicas.contains(&own);
        let is_one_of_two = partition.quorums().any(|voters| voters.len() <= 2 && voters.contains(&own))
            // With a witness, a full replica can become a learner, which the metadata does not show.
            || is_held && !partition.witnesses().is_empty()
                && partition.replicas.iter().any(|other| self.survey.partners.get(&(group, *other)) == Some(&own));

        // With two voters no election can succeed without this replica, so it votes at once. That requires its complete
        // log, which also holds the membership:
        // 1. A partition starts on this broker alone, and later gets a second replica.
        // 2. The log here is lost, truncated or half copied, and lists this broker as the only voter.
        // 3. The replica would elect itself and assign the same offsets again.
        // A floor cannot prove that a log is complete, because the floor may be old or belong to such a copy.
        let may_count = is_one_of_two && !lacks_terms;
        let log = may_count
            .then(|| Log::inspect(disk.clone(), dir, group, Position::ZERO).ok())
            .flatten();
        let last = log.as_ref().map_or(EntryId::ZERO, Log::last);
        let is_whole =
            is_survivor(partition, own) || self.survey.is_up_to_date(partition, own, last);

        // Otherwise the replica does not vote, as when terms are lost permanently, and an operator may have to recover
        // the partition.
        let joining = !(may_count && is_whole);

        // A sole replica whose log is missing stays closed, or it would assign its offsets again. It cannot be
        // distinguished from a new replica here, because this broker's metadata may be lost too, or too old.
        let is_only_copy = !joining && partition.quorums().any(|voters| voters == [own]);
        let floor = log
            .filter(|_| !joining)
            .and_then(|log| cautious_floor(&log))
            .unwrap_or(Position(is_only_copy.into()));

        let term = self
            .survey
            .highest(group)
            .max(changes.map_or(Term::ZERO, |it| it.settled))
            .next();

        GroupState {
            hard_state: HardState {
                term,
                voted_for: None,
                joining,
            },
            floor,
            ..GroupState::default()
        }
    }
}

/// The bounds of a log whose replica is offline because its saved term and vote were lost. They are reported because an
/// operator may have to recover the partition from this log.
#[derive(Clone, Debug)]
pub struct WaitingLog {
    pub last: EntryId,
    pub offsets: Range<Offset>,
}

impl WaitingLog {
    /// Scans a log that is not in use, and returns its bounds. `floor` is the position up to which the log was known to
    /// be fsynced. Returns `None` if the log cannot be trusted: it ends below `floor`, or it ends in invalid data and
    /// `floor` is unknown.
    #[must_use]
    pub fn read(
        disk: &impl Disk,
        data_dir: &Path,
        group: GroupId,
        floor: Option<Position>,
    ) -> Option<Self> {
        let log = Log::inspect(
            disk.clone(),
            &log_dir(data_dir, group),
            group,
            floor.unwrap_or_default(),
        )
        .ok()?;
        if floor.is_none() && has_unreadable_tail(&log) {
            return None;
        }

        Some(Self {
            last: log.last(),
            offsets: log.start().1..log.next_offset(),
        })
    }
}

/// Returns the position up to which each of a shard's logs was fsynced (its durable floor), where that is still known.
pub fn floors_of(disk: &impl Disk, data_dir: &Path, shard: u32) -> BTreeMap<GroupId, Position> {
    StateFile::floors(disk, &data_dir.join(format!("shard-{shard}")))
}

/// Returns the logs that have lost data, because they end before the fsynced position saved in the shard's file of Raft
/// state. That saved position lags; the latest one is in a separate `floors` file, and this check is for the case that
/// that file is lost. Positions of other logs are not returned: they may be too low, so that corruption above them
/// would be mistaken for an incomplete write.
fn missed_floors(disk: &impl Disk, data_dir: &Path, shard: u32) -> Vec<(GroupId, Position)> {
    let told = floors_of(disk, data_dir, shard);
    let states = StateFile::inspect(disk, &data_dir.join(format!("shard-{shard}")), shard)
        .unwrap_or_default();
    let floors = states
        .into_iter()
        .map(|(group, state)| (group, state.floor));
    let is_missed = |(group, floor): &(GroupId, Position)| {
        !told.contains_key(group)
            && Log::ends_below(disk, &log_dir(data_dir, *group), *group, *floor)
    };

    floors.filter(is_missed).collect()
}

fn is_survivor(partition: &PartitionRecord, own: NodeId) -> bool {
    partition
        .recovery()
        .is_some_and(|recovery| recovery.survivor == Some(own))
}

fn partitions(image: &MetadataImage) -> impl Iterator<Item = &PartitionRecord> {
    image.topics.iter().flat_map(|topic| &topic.partitions)
}

/// Returns the position up to which a log is assumed to be fsynced when the real position is lost and the replica will
/// vote immediately. The result keeps recovery from truncating anything, because an unreadable end could be corrupt
/// acknowledged data. Returns `None` for an empty log.
fn cautious_floor<D: Disk>(log: &Log<D>) -> Option<Position> {
    let is_used = log.recovery().segments.iter().any(|segment| !segment.blank);
    // An intact log gets a zero floor: its end may be only in the page cache, and opening fsyncs only the data above
    // the floor.
    if has_unreadable_tail(log) {
        Some(log.durable_position() + 1)
    } else {
        is_used.then_some(Position::ZERO)
    }
}

/// Returns true if the log's files contain data beyond the last readable entry.
fn has_unreadable_tail<D: Disk>(log: &Log<D>) -> bool {
    let last_used = log
        .recovery()
        .segments
        .iter()
        .rfind(|segment| !segment.blank);
    log.recovery().torn || matches!(last_used, Some(SegmentReport { live: false, .. }))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the broker whose Raft term node 1 must still learn after losing its saved votes. The partition has
    /// replicas on nodes 1 to `replicas`, and the nodes in `answering` have reported their terms.
    fn awaited(replicas: u32, answering: &[u32]) -> Option<u32> {
        let partition = PartitionRecord {
            group: GroupId(1),
            replicas: (1..=replicas).map(NodeId).collect(),
            changes: None,
        };

        let mut survey = Survey::default();
        for node in answering {
            let terms = vec![(GroupId(0), Term(1)), (GroupId(1), Term(1))];
            survey.add(
                NodeId(*node),
                ReplicaTerms {
                    terms,
                    ..ReplicaTerms::default()
                },
            );
        }

        survey.awaited(&partition, NodeId(1)).map(|node| node.0)
    }

    #[test]
    fn log_is_up_to_date_only_if_all_others_report_no_later_end() {
        let group = GroupId(1);
        let id = |term, index| EntryId::new(Term(term), Index(index));
        let partition = PartitionRecord {
            group,
            replicas: [1, 2, 3].map(NodeId).into(),
            changes: None,
        };

        let mut survey = Survey::default();
        survey.add(
            NodeId(2),
            ReplicaTerms {
                ends: vec![(group, id(2, 5))],
                ..ReplicaTerms::default()
            },
        );
        assert!(
            !survey.is_up_to_date(&partition, NodeId(1), id(9, 9)),
            "node 3 has not reported"
        );

        survey.add(
            NodeId(3),
            ReplicaTerms {
                ends: vec![(group, id(1, 7))],
                ..ReplicaTerms::default()
            },
        );

        let judged = [id(2, 5), id(3, 5), id(2, 4), id(1, 9)]
            .map(|last| survey.is_up_to_date(&partition, NodeId(1), last));
        assert_eq!(judged, [true, true, false, false]);
    }

    #[test]
    fn majority_in_its_leaders_term_suffices_regardless_of_the_metadata() {
        use raftline_proto::metadata::ReplicaChanges;

        let group = GroupId(1);
        let changes = ReplicaChanges {
            witnesses: vec![NodeId(4)],
            ..ReplicaChanges::default()
        };
        let partition = PartitionRecord {
            group,
            replicas: (1..=5).map(NodeId).collect(),
            changes: Some(changes.into()),
        };

        let is_enough = |terms: &[u64], outgoing: &[u32]| {
            let mut survey = Survey::default();
            for (node, term) in (2..).zip(terms) {
                let outgoing = outgoing.iter().copied().map(NodeId).collect();
                let voters = Membership {
                    outgoing,
                    ..Membership::of_voters(partition.replicas.clone())
                };
                let led = (node == 2).then_some((group, voters)).into_iter().collect();

                survey.add(
                    NodeId(node),
                    ReplicaTerms {
                        terms: vec![(group, Term(*term))],
                        led,
                        ..ReplicaTerms::default()
                    },
                );
            }

            survey.awaited(&partition, NodeId(1)).is_none()
        };

        assert!(is_enough(&[3, 3, 3], &[]));
        assert!(
            !is_enough(&[3, 3], &[]),
            "a majority would need the broker that lost its votes"
        );
        assert!(
            !is_enough(&[3, 3, 4], &[]),
            "the broker in term 4 may have been elected"
        );
        assert!(
            !is_enough(&[3, 3, 3], &[1, 2, 5]),
            "the outgoing voters have no majority"
        );
    }

    #[test]
    fn broker_votes_only_where_its_replica_is_open_and_has_its_votes() {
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
            has_lost_votes: false,
            is_read_only: false,
            compacted_below: Offset::ZERO,
            oldest_transaction: None,
        };

        let joining = ReplicaDescription {
            is_joining: true,
            ..open.clone()
        };
        let closed = ReplicaDescription {
            failure: Some("bad sector".into()),
            ..open.clone()
        };

        let opening = ReplicaDescription {
            last: EntryId::ZERO,
            ..open.clone()
        };

        let mut told = ReplicaTerms::default();
        for (group, replica) in (1..).zip([open, joining, closed, opening]) {
            told.add(NodeId(1), GroupId(group), &replica);
        }
        assert_eq!(told.voting(), BTreeSet::from([GroupId(1)]));
    }

    #[test]
    fn silent_broker_is_awaited_only_if_a_lost_vote_could_have_elected_it() {
        assert_eq!(awaited(3, &[2, 3]), None, "nothing is shared with 4 and 5");
        assert_eq!(awaited(3, &[2, 4, 5]), None, "one of three");
        assert_eq!(awaited(3, &[4, 5]), Some(3), "two of three");
        assert_eq!(awaited(2, &[3, 4, 5]), Some(2), "one of two");
        assert_eq!(awaited(5, &[3, 4, 5]), None, "one of five");
        assert_eq!(awaited(5, &[4, 5]), Some(3), "two of five");
    }
}
