//! A broker whose state file is damaged has lost its votes, and comes back without them (docs/decisions/0024).
//!
//! Whoever got a vote or an acknowledgement from it has that term on stable storage. So it asks *all* other brokers for their terms, and each of its
//! replicas begins after the highest. It votes again once a leader that was elected without it has committed an entry, and it holds that.

use super::ServeError;
use crate::config::Config;
use crate::engine::EngineError;
use crate::engine::readmission::Readmission;
use crate::identity::Identity;
use crate::peer::Peers;
use crate::peer::forwarding::OtherBroker;
use raftline_proto::ids::{GroupId, NodeId, Term};
use raftline_shard::coordinator::snapshots;
use raftline_shard::image::MetadataImage;
use raftline_shard::limits::RECOVERY_LEVEL;
use raftline_shard::types::CoordinatorCommand;
use raftline_storage::{RealDisk, StateError, StateFile};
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
    for shard in (0..).take(generations.len()) {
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
        let readmission = Readmission {
            node: config.node,
            image: &image,
            terms: &terms,
            generations: &generations,
            starts: identity.starts(),
        };
        readmission.replace_state(disk, &config.data_dir, shard).map_err(EngineError::from)?;
        tracing::info!(shard, "readmitted: each replica votes again when it has caught up");
    }
    Ok(())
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
