//! A broker whose state file is damaged has lost its votes, and comes back without them (docs/decisions/0024).
//!
//! Whoever got a vote or an acknowledgement from it has that term on stable storage. So it asks the other brokers for their terms, and each of its
//! replicas begins after the highest. It counts and votes again once it has caught up with a leader that has committed without it.

use super::ServeError;
use crate::config::Config;
use crate::engine::EngineError;
use crate::engine::readmission::{Readmission, ReplicaTerms, Survey};
use crate::identity::Identity;
use crate::peer::Peers;
use crate::peer::forwarding::OtherBroker;
use raftline_proto::ids::{GroupId, Index, NodeId};
use raftline_shard::coordinator::snapshots;
use raftline_shard::image::MetadataImage;
use raftline_shard::limits::RECOVERY_LEVEL;
use raftline_shard::types::CoordinatorCommand;
use raftline_storage::{Disk, FloorsFile, RealDisk, StateError, StateFile};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Replaces the state files that are damaged. If the others are no majority, all stays as it is, and the engine refuses to start.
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
        let Some(file) = lost_file(disk, &config.data_dir, shard) else { continue };
        tracing::warn!(file = %file.display(), "votes are damaged: look at the disk. The other brokers are asked for their terms");
        let Some((image, survey)) = await_survey(identity, peers).await else { return Ok(()) };
        let readmission = Readmission {
            node: config.node,
            image: &image,
            survey: &survey,
            generations: &generations,
            starts: identity.starts(),
        };
        readmission.replace_state(disk, &config.data_dir, shard).map_err(EngineError::from)?;
        tracing::info!(shard, "readmitted: each replica votes again when it has caught up");
    }
    Ok(())
}

/// The file of a shard's promises that is damaged or missing. Not in a directory that was emptied: that may be the wrong one.
fn lost_file(disk: &RealDisk, data_dir: &Path, shard: u32) -> Option<PathBuf> {
    let dir = data_dir.join(format!("shard-{shard}"));
    let name = match (StateFile::generation_of(disk, &dir, shard), StateFile::floors_file(disk, &dir)) {
        (Err(StateError::Damaged { file, .. } | StateError::Shortened { file, .. }), _) => return Some(file),
        (Ok(None), _) => "state",
        (Ok(Some(_)), Ok(FloorsFile::Damaged | FloorsFile::Missing)) => "floors",
        _ => return None,
    };
    let groups = disk.list(&data_dir.join("groups")).unwrap_or_default();
    groups.iter().any(|name| name.parse::<u64>().is_ok()).then(|| dir.join(name))
}

/// Waits for as long as the others are a majority.
async fn await_survey(identity: &Identity, peers: &Peers) -> Option<(MetadataImage, Survey)> {
    loop {
        let mut awaited = None;
        if let Ok(found) = timeout(OTHERS_WAIT, ask_all(identity, peers, &mut awaited)).await {
            return Some(found);
        }
        let Some((node, group)) = awaited else {
            tracing::error!(
                "not readmitted: the other brokers are no majority. Start them, or see `raftline cluster recover`"
            );
            return None;
        };
        tracing::warn!(%node, %group, "waiting for that broker's term in a group of both: start it. If it is damaged too, replace one of the two");
    }
}

async fn ask_all(
    identity: &Identity,
    peers: &Peers,
    awaited: &mut Option<(NodeId, GroupId)>,
) -> (MetadataImage, Survey) {
    let mut brokers: BTreeMap<NodeId, String> =
        peers.states().into_iter().map(|(node, (address, _))| (node, address)).collect();
    loop {
        for (node, address) in brokers.clone() {
            let Ok(Some((image, is_confirmed))) = timeout(ANSWER_WAIT, metadata(identity, &address)).await
            else {
                continue;
            };
            // The leader may have joined since this broker ran.
            for other in image.brokers.values().filter(|broker| broker.node != identity.node()) {
                brokers.entry(other.node).or_insert_with(|| other.grpc_address.clone());
            }
            if is_confirmed && let Some(survey) = survey(identity, &brokers, &image, node).await {
                *awaited = survey.awaited(&image, identity.node());
                if awaited.is_none() {
                    return (image, survey);
                }
            }
        }
        tokio::time::sleep(AGAIN).await;
    }
}

/// The metadata of the broker there, if it is of this cluster, and whether a majority confirms that it leads the coordinator group.
async fn metadata(identity: &Identity, address: &str) -> Option<(MetadataImage, bool)> {
    let broker = OtherBroker::connect(address, identity.cluster_name()).await.ok()?;
    let is_confirmed = broker.clone().coordinate(CoordinatorCommand::ConfirmMetadata).await.ok()?.is_ok();
    let (applied, parts) = broker.read_metadata().await.ok()?;
    let image = MetadataImage { applied, ..snapshots::restored(&MetadataImage::default(), &parts).ok()? };
    (image.cluster.as_ref().map(|(id, _)| *id) == identity.cluster_id()).then_some((image, is_confirmed))
}

/// What those tell who answer in time; `None` if the coordinator's leader is not among them.
async fn survey(
    identity: &Identity,
    brokers: &BTreeMap<NodeId, String>,
    image: &MetadataImage,
    leader: NodeId,
) -> Option<Survey> {
    let mut asked = JoinSet::new();
    for (&node, address) in brokers.iter().filter(|(node, _)| image.brokers.contains_key(node)) {
        let terms = read_terms(address.clone(), identity.cluster_name(), image.applied);
        asked.spawn(async move { Some((node, timeout(ANSWER_WAIT, terms).await.ok()??)) });
    }
    let (mut survey, mut has_leader) = (Survey::default(), false);
    for (node, terms) in asked.join_all().await.into_iter().flatten() {
        has_leader |= node == leader;
        survey.add(node, terms);
    }
    has_leader.then_some(survey)
}

async fn read_terms(address: String, cluster_name: String, applied: Index) -> Option<ReplicaTerms> {
    OtherBroker::connect(&address, cluster_name).await.ok()?.read_terms(applied).await.ok()
}

/// For one broker, which may hang.
const ANSWER_WAIT: Duration = Duration::from_secs(5);
/// The others may be starting, too, or electing.
const OTHERS_WAIT: Duration = Duration::from_secs(30);
const AGAIN: Duration = Duration::from_millis(300);
