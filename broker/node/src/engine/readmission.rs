//! The state file that takes the place of a damaged one (docs/decisions/0024).

use raftline_proto::ids::{GroupId, HardState, NodeId, Position, Term};
use raftline_shard::image::MetadataImage;
use raftline_storage::{Disk, GroupState, Log, Replacement, SegmentFacts, StateError, StateFile};
use std::collections::BTreeMap;
use std::path::Path;

/// What a node that has lost its votes has found out.
pub struct Readmission<'a> {
    pub node: NodeId,
    /// As a majority has confirmed it since the node stopped.
    pub image: &'a MetadataImage,
    /// The highest of each group among *all* other brokers.
    pub terms: &'a BTreeMap<GroupId, Term>,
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
        let Self { node, image, terms, generations, starts } = *self;
        let (dir, generation) = (data_dir.join(format!("shard-{shard}")), generations[shard as usize]);
        let mut groups = states_after(image, terms, node);
        groups.retain(|group, _| group.0 % generations.len() as u64 == u64::from(shard));
        for (group, state) in groups.iter_mut().filter(|(_, state)| !state.hard_state.joining) {
            state.floor = cautious_floor(disk, data_dir, *group);
        }
        // More than peers can have heard of, whatever the file held: they would take the directory for an old copy.
        let recorded = starts.saturating_mul(1 << 40).min(u64::MAX >> 8);
        let replacement = Replacement { groups, followed: image.applied, generation, recorded };
        StateFile::replace(disk.clone(), &dir, shard, replacement)
    }
}

/// What the node's replicas begin with, where the others are in these terms.
fn states_after(
    image: &MetadataImage,
    terms: &BTreeMap<GroupId, Term>,
    own: NodeId,
) -> BTreeMap<GroupId, GroupState> {
    let here = image
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .filter(|partition| partition.replicas.contains(&own));
    // Nobody is elected without one of two. But the other one holds all that is committed, and votes for no shorter log.
    let partitions =
        here.map(|it| (it.group, it.quorums().all(|voters| voters.len() > 2 || !voters.contains(&own))));
    let state = |(group, joining)| {
        let term = terms.get(&group).copied().unwrap_or_default().next();
        (
            group,
            GroupState { hard_state: HardState { term, voted_for: None, joining }, ..GroupState::default() },
        )
    };
    partitions.chain([(GroupId::COORDINATOR, true)]).map(state).collect()
}

/// The floor of a log that counts at once, should its own be lost too. Damage cannot be told from a torn tail then, so nothing is cut.
fn cautious_floor(disk: &impl Disk, data_dir: &Path, group: GroupId) -> Position {
    let dir = data_dir.join("groups").join(group.to_string());
    let Ok(log) = Log::inspect(disk.clone(), &dir, group, Position::ZERO) else { return Position::ZERO };
    let last_used = log.recovery().segments.iter().rfind(|segment| !segment.blank);
    let goes_on = log.recovery().torn || matches!(last_used, Some(SegmentFacts { live: false, .. }));
    // A sound log gets none: its end may be in the page cache alone, and opening syncs only what is above the floor.
    if goes_on { log.durable_position() + 1 } else { Position::ZERO }
}
