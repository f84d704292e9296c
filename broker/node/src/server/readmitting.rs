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
use raftline_proto::ids::{GroupId, HardState, NodeId, Term};
use raftline_shard::coordinator::snapshots;
use raftline_shard::image::MetadataImage;
use raftline_shard::limits::RECOVERY_LEVEL;
use raftline_shard::types::CoordinatorCommand;
use raftline_storage::{GroupState, RealDisk, Replacement, StateError, StateFile};
use std::collections::BTreeMap;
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
        let Ok((image, terms)) = tokio::time::timeout(OTHERS_WAIT, ask_all(identity, peers)).await else {
            return Ok(());
        };
        let mut groups = states_after(&image, &terms, config.node);
        groups.retain(|group, _| group.0 % generations.len() as u64 == u64::from(shard));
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

async fn ask_all(identity: &Identity, peers: &Peers) -> (MetadataImage, BTreeMap<GroupId, Term>) {
    loop {
        for (address, _) in peers.states().values() {
            if let Some(image) = confirmed_metadata(identity, address).await
                && let Some(terms) = highest_terms(identity, peers, &image).await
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
) -> Option<BTreeMap<GroupId, Term>> {
    let (known, mut highest) = (peers.states(), BTreeMap::new());
    for other in image.brokers.values().filter(|broker| broker.node != identity.node()) {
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
