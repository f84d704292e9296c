//! The state file that takes the place of a damaged one (docs/decisions/0024).

use raftline_proto::ids::{GroupId, HardState, Membership, NodeId, Position, Term};
use raftline_proto::metadata::PartitionRecord;
use raftline_shard::image::MetadataImage;
use raftline_shard::types::ReplicaDescription;
use raftline_storage::{Disk, GroupState, Log, Replacement, SegmentFacts, StateError, StateFile};
use std::collections::BTreeMap;
use std::path::Path;

/// What the other brokers have told of their open replicas, since the node stopped.
#[derive(Debug, Default)]
pub struct Survey {
    /// By group, and by who told it.
    terms: BTreeMap<GroupId, BTreeMap<NodeId, Term>>,
    /// Where one of them and one other are the only voters: that other one.
    partners: BTreeMap<(GroupId, NodeId), NodeId>,
}

/// One broker's part of a [`Survey`].
#[derive(Debug, Default)]
pub struct ReplicaTerms {
    pub terms: Vec<(GroupId, Term)>,
    /// Of the groups in which this broker and one other are the only voters: that other one.
    pub partners: Vec<(GroupId, NodeId)>,
}

impl ReplicaTerms {
    /// Takes in an open replica of broker `own`.
    pub fn add(&mut self, own: NodeId, group: GroupId, replica: &ReplicaDescription) {
        self.terms.push((group, replica.term));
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
        for (group, term) in told.terms {
            self.terms.entry(group).or_default().insert(from, term);
        }
    }

    /// A broker without whose term in that group `own` cannot be readmitted.
    /// The coordinator group needs its leader's term alone, since a majority has confirmed that.
    #[must_use]
    pub fn awaited(&self, image: &MetadataImage, own: NodeId) -> Option<(NodeId, GroupId)> {
        partitions(image).filter(|it| it.replicas.contains(&own)).find_map(|it| {
            let spared = match it.replicas.len() {
                _ if it.is_moving() || !it.witnesses().is_empty() => 0,
                ..=2 => 0,
                // Nobody is elected without this node but by all others: that leader's term is above the silent one's, too. And one that
                // was elected before, in a term that nobody has told, is the silent one itself.
                3 | 4 => 1,
                // A majority has told of every term that had a leader.
                voters => voters - 1 - (voters / 2 + 1),
            };
            Some((self.silent(it, own).nth(spared)?, it.group))
        })
    }

    /// Whether all other replicas of the partition have told their terms.
    #[must_use]
    pub fn covers(&self, partition: &PartitionRecord, own: NodeId) -> bool {
        self.silent(partition, own).next().is_none()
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

/// What a node that has lost its votes has found out.
pub struct Readmission<'a> {
    pub node: NodeId,
    /// As a majority has confirmed it since the node stopped.
    pub image: &'a MetadataImage,
    /// Invariant: [`Survey::awaited`] names nobody.
    pub survey: &'a Survey,
    /// Of each shard's state file, as the directory's identity has them.
    pub generations: &'a [u64],
    /// How often the directory was started.
    pub starts: u64,
}

impl Readmission<'_> {
    /// Writes a shard's state file anew, durably.
    ///
    /// # Errors
    /// As the disk says. It may be done again.
    pub fn replace_state(&self, disk: &impl Disk, data_dir: &Path, shard: u32) -> Result<(), StateError> {
        let Self { image, survey, generations, starts, .. } = *self;
        let (dir, generation) = (data_dir.join(format!("shard-{shard}")), generations[shard as usize]);
        let here = partitions(image).filter(|it| it.group.0 % generations.len() as u64 == u64::from(shard));
        let mut groups: BTreeMap<GroupId, GroupState> =
            here.filter_map(|it| Some((it.group, self.state_of(it, disk, data_dir)?))).collect();
        if shard == 0 {
            let hard_state = HardState {
                term: survey.highest(GroupId::COORDINATOR).next(),
                voted_for: None,
                joining: true,
            };
            groups.insert(GroupId::COORDINATOR, GroupState { hard_state, ..GroupState::default() });
        }
        // More than peers can have heard of, whatever the file held: they would take the directory for an old copy.
        let recorded = starts.saturating_mul(1 << 40).min(u64::MAX >> 8);
        let replacement = Replacement { groups, followed: image.applied, generation, recorded };
        StateFile::replace(disk.clone(), &dir, shard, replacement)
    }

    /// What the node's replica of a partition begins with, if it has one.
    fn state_of(&self, partition: &PartitionRecord, disk: &impl Disk, data_dir: &Path) -> Option<GroupState> {
        let (own, group, changes) = (self.node, partition.group, partition.changes.as_deref());
        let dir = data_dir.join("groups").join(group.to_string());
        let is_held = partition.replicas.contains(&own);
        // A replica that is to go may be wanted again before the node has deleted it.
        let is_left_over = || changes.is_some_and(|it| it.former.contains(&own)) && disk.list(&dir).is_ok();
        if !is_held && !is_left_over() {
            return None;
        }
        // Nobody is elected without one of two. But the other one holds all that is committed, and votes for no shorter log.
        let is_one_of_two = partition.quorums().any(|voters| voters.len() <= 2 && voters.contains(&own))
            // Beside a witness a copy becomes a learner, of which the metadata say nothing.
            || is_held && !partition.witnesses().is_empty()
                && partition.replicas.iter().any(|other| self.survey.partners.get(&(group, *other)) == Some(&own));
        let joining = !is_one_of_two;
        let floor = match joining {
            true => Position::ZERO,
            // An only copy that is gone stays closed: it would give out its offsets again.
            false => {
                cautious_floor(disk, &dir, group).unwrap_or(Position((partition.replicas == [own]).into()))
            }
        };
        let term = self.survey.highest(group).max(changes.map_or(Term::ZERO, |it| it.settled)).next();
        Some(GroupState {
            hard_state: HardState { term, voted_for: None, joining },
            floor,
            ..GroupState::default()
        })
    }
}

fn partitions(image: &MetadataImage) -> impl Iterator<Item = &PartitionRecord> {
    image.topics.iter().flat_map(|topic| &topic.partitions)
}

/// The floor of a log that counts at once, should its own be lost too. Damage cannot be told from a torn tail then, so nothing is cut.
/// `None` without a log that holds something.
fn cautious_floor(disk: &impl Disk, dir: &Path, group: GroupId) -> Option<Position> {
    let log = Log::inspect(disk.clone(), dir, group, Position::ZERO).ok()?;
    let last_used = log.recovery().segments.iter().rfind(|segment| !segment.blank);
    let goes_on = log.recovery().torn || matches!(last_used, Some(SegmentFacts { live: false, .. }));
    // A sound log gets none: its end may be in the page cache alone, and opening syncs only what is above the floor.
    if goes_on { Some(log.durable_position() + 1) } else { last_used.map(|_| Position::ZERO) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_proto::ids::TopicId;
    use raftline_shard::image::TopicImage;

    /// Whom node 1 waits for, with a partition on the first so many nodes.
    fn awaited(replicas: u32, answering: &[u32]) -> Option<u32> {
        let partition = PartitionRecord {
            group: GroupId(1),
            replicas: (1..=replicas).map(NodeId).collect(),
            changes: None,
        };
        let (mut image, mut survey) = (MetadataImage::default(), Survey::default());
        let topic = TopicImage::new(TopicId(1), "t".into(), vec![partition], BTreeMap::new());
        image.topics.insert(topic.into());
        for node in answering {
            let terms = vec![(GroupId(0), Term(1)), (GroupId(1), Term(1))];
            survey.add(NodeId(*node), ReplicaTerms { terms, partners: Vec::new() });
        }
        survey.awaited(&image, NodeId(1)).map(|(node, _)| node.0)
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
