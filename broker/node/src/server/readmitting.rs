//! A broker whose state file is damaged has lost its votes, and comes back without them (docs/decisions/0024).
//!
//! Whoever got a vote or an acknowledgement from it has that term on stable storage. So it asks the other brokers for their terms, and each of its
//! replicas begins after the highest. It votes again once a leader that was elected without it has committed an entry, and it holds that.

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
use raftline_storage::{RealDisk, StateError, StateFile};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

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
        tracing::warn!(file = %file.display(), "votes are damaged: look at the disk. The other brokers are asked for their terms");
        let mut awaited = None;
        let Ok((image, survey)) = timeout(OTHERS_WAIT, ask_all(identity, peers, &mut awaited)).await else {
            match awaited {
                Some((node, group)) => {
                    tracing::error!(%node, %group, "not readmitted: that broker does not tell its term in a group of both. Start it, or replace it")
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
            survey: &survey,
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
    awaited: &mut Option<(NodeId, GroupId)>,
) -> (MetadataImage, Survey) {
    loop {
        for (leader, (address, _)) in &peers.states() {
            if let Ok(Some(image)) = timeout(ANSWER_WAIT, confirmed_metadata(identity, address)).await
                && let Some(survey) = survey(identity, peers, &image, *leader).await
            {
                *awaited = survey.awaited(&image, identity.node());
                if awaited.is_none() {
                    return (image, survey);
                }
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

/// What those tell who answer in time; `None` if the coordinator's leader is not among them.
async fn survey(identity: &Identity, peers: &Peers, image: &MetadataImage, leader: NodeId) -> Option<Survey> {
    let (known, mut asked) = (peers.states(), JoinSet::new());
    for other in image.brokers.values().filter(|broker| broker.node != identity.node()) {
        let node = other.node;
        let address = known.get(&node).map_or(&other.grpc_address, |(address, _)| address);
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
