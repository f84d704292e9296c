//! A broker whose state file is damaged has lost its votes, and comes back without them (docs/decisions/0024).
//!
//! Whoever got a vote or an acknowledgement from it has that term on stable storage. So it asks *all* other brokers for their terms, and each of its
//! replicas begins after the highest. It votes again once a leader that was elected without it has committed an entry, and it holds that.

use super::ServeError;
use crate::config::Config;
use crate::engine::EngineError;
use crate::identity::Identity;
use crate::peer::Peers;
use crate::peer::forwarding::OtherBroker;
use raftline_proto::ids::{GroupId, HardState, NodeId, Position, Term};
use raftline_shard::coordinator::snapshots;
use raftline_shard::image::MetadataImage;
use raftline_shard::limits::RECOVERY_LEVEL;
use raftline_shard::types::CoordinatorCommand;
use raftline_storage::{GroupState, Log, RealDisk, Replacement, SegmentFacts, StateError, StateFile};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

/// Replaces the state files that are damaged. If the others do not help in time, all stays as it is, and the engine refuses to start.
pub(super) async fn readmit(
    config: &Config,
    identity: &Identity,
    peers: &Peers,
    disk: &RealDisk,
) -> Result<(), ServeError> {
    let generations = identity.shards();
    if peers.states().is_empty() || identity.feature_level() < RECOVERY_LEVEL {
        return Ok(());
    }
    for (shard, generation) in (0..).zip(generations.iter().copied()) {
        let dir = config.data_dir.join(format!("shard-{shard}"));
        let Err(StateError::Damaged { file, .. } | StateError::Shortened { file, .. }) =
            StateFile::inspect(disk, &dir, shard)
        else {
            continue;
        };
        tracing::warn!(file = %file.display(), "votes are damaged: look at the disk. All other brokers are asked for their terms");
        let mut awaited = None;
        let Ok((image, terms)) =
            tokio::time::timeout(OTHERS_WAIT, ask_all(identity, peers, &mut awaited)).await
        else {
            match awaited {
                Some(node) => {
                    tracing::error!(%node, "not readmitted: that broker does not tell its terms. Start it, or replace it")
                }
                None => tracing::error!(
                    "not readmitted: the other brokers are no majority. Start them, or see `raftline cluster recover`"
                ),
            }
            return Ok(());
        };
        let mut groups = states_after(&image, &terms, config.node);
        groups.retain(|group, _| group.0 % generations.len() as u64 == u64::from(shard));
        for (group, state) in groups.iter_mut().filter(|(_, state)| !state.hard_state.joining) {
            state.floor = cautious_floor(disk, &config.data_dir, *group);
        }
        // More than peers can have heard of, whatever the file held: they would take the directory for an old copy.
        let recorded = identity.starts().saturating_mul(1 << 40).min(u64::MAX >> 8);
        let replacement = Replacement { groups, followed: image.applied, generation, recorded };
        StateFile::replace(disk.clone(), &dir, shard, replacement).map_err(EngineError::from)?;
        tracing::info!(shard, "readmitted: each replica votes again when it has caught up");
    }
    Ok(())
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
fn cautious_floor(disk: &RealDisk, data_dir: &Path, group: GroupId) -> Position {
    let dir = data_dir.join("groups").join(group.to_string());
    let Ok(log) = Log::inspect(disk.clone(), &dir, group, Position::ZERO) else { return Position::ZERO };
    let last_used = log.recovery().segments.iter().rfind(|segment| !segment.blank);
    let goes_on = log.recovery().torn || matches!(last_used, Some(SegmentFacts { live: false, .. }));
    log.durable_position() + u64::from(goes_on)
}

async fn ask_all(
    identity: &Identity,
    peers: &Peers,
    awaited: &mut Option<NodeId>,
) -> (MetadataImage, BTreeMap<GroupId, Term>) {
    loop {
        for (address, _) in peers.states().values() {
            if let Some(image) = confirmed_metadata(identity, address).await
                && let Some(terms) = highest_terms(identity, peers, &image, awaited).await
            {
                return (image, terms);
            }
        }
        tokio::time::sleep(AGAIN).await;
    }
}

/// The metadata, if the broker there leads the coordinator group of this cluster.
async fn confirmed_metadata(identity: &Identity, address: &str) -> Option<MetadataImage> {
    let broker = OtherBroker::connect(address, identity.cluster_name()).await.ok()?;
    broker.clone().coordinate(CoordinatorCommand::ConfirmMetadata).await.ok()?.ok()?;
    let (applied, parts) = broker.read_metadata().await.ok()?;
    let image = MetadataImage { applied, ..snapshots::restored(&MetadataImage::default(), &parts).ok()? };
    (image.cluster.as_ref().map(|(id, _)| *id) == identity.cluster_id()).then_some(image)
}

async fn highest_terms(
    identity: &Identity,
    peers: &Peers,
    image: &MetadataImage,
    awaited: &mut Option<NodeId>,
) -> Option<BTreeMap<GroupId, Term>> {
    let (known, mut highest) = (peers.states(), BTreeMap::new());
    for other in image.brokers.values().filter(|broker| broker.node != identity.node()) {
        *awaited = Some(other.node);
        let address = known.get(&other.node).map_or(&other.grpc_address, |(address, _)| address);
        let broker = OtherBroker::connect(address, identity.cluster_name()).await.ok()?;
        for (group, term) in broker.read_terms(image.applied).await.ok()? {
            highest.entry(group).and_modify(|highest| *highest = term.max(*highest)).or_insert(term);
        }
    }
    Some(highest)
}

/// The others may be starting, too, or electing.
const OTHERS_WAIT: Duration = Duration::from_secs(30);
const AGAIN: Duration = Duration::from_millis(300);
