//! A broker whose state file is damaged has lost its votes, and comes back without them (docs/decisions/0024).
//!
//! Whoever got a vote or an acknowledgement from it has that term on stable storage. So it asks the other brokers for their terms, and each of its
//! replicas begins after the highest. It counts and votes again once it has caught up with a leader that has committed without it.
//! A replica of which too few others answer stays closed until they do, and holds up nothing else.

use super::ServeError;
use super::joining::Newcomer;
use crate::config::Config;
use crate::engine::EngineError;
use crate::engine::executor::open_journal;
use crate::engine::handle::Shards;
use crate::engine::readmission::{
    Readmission, Readmitted, ReplicaTerms, Survey, Unknown, WaitingLog, floors_of,
};
use crate::engine::view::NodeView;
use crate::identity::{Copies, Identity};
use crate::peer::Peers;
use raftline_proto::ids::{GroupId, Index, NodeId};
use raftline_shard::coordinator::snapshots;
use raftline_shard::image::MetadataImage;
use raftline_shard::limits::RECOVERY_LEVEL;
use raftline_shard::types::CoordinatorCommand;
use raftline_storage::{Disk, FloorsFile, RealDisk, StateError, StateFile, logs_dir};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// What each shard has yet to learn.
pub(super) type Pending = BTreeMap<u32, Unknown>;

/// Replaces the state files that are damaged. That of the first shard has the vote about the metadata: if the others are no majority without
/// it, all stays as it is, and the engine refuses to start.
pub(super) async fn replace_states(
    config: &Config,
    identity: &Identity,
    peers: &Peers,
    disk: &RealDisk,
) -> Result<(), ServeError> {
    let (generations, data_dir) = (identity.shards(), &config.data_dir);
    let shards = u32::try_from(generations.len()).unwrap_or(u32::MAX);
    let may_ask = !peers.states().is_empty() && identity.feature_level() >= RECOVERY_LEVEL;
    for (shard, generation) in (0..).zip(generations) {
        if let Some(file) = lost_file(disk, config, shard).filter(|_| may_ask) {
            tracing::warn!(file = %file.display(), "votes are damaged: check the disk. Requesting terms from the other brokers");
            // Whether its tail was torn does not matter: no replica counts before it is known to hold all that was committed.
            open_journal(disk, data_dir, shard, identity.incarnation()).map_err(EngineError::from)?;
            let readmitted = if shard > 0 {
                Readmitted::nothing()
            } else if let Ok((image, survey)) = timeout(OTHERS_WAIT, ask_all(identity, peers, None)).await {
                let readmission = Readmission { node: config.node, shards, image: &image, survey: &survey };
                let readmitted = readmission.of_shard(shard, &Unknown::Groups, disk, data_dir);
                say_how_far(shard, Unknown::after(&readmitted).as_ref());
                readmitted
            } else {
                tracing::error!(
                    "not readmitted: the other brokers do not form a majority. Start them; if they are \
                     permanently lost, see `raftline cluster restore`"
                );
                break;
            };
            readmitted
                .replace_state(disk, data_dir, shard, (generation, identity.starts()))
                .map_err(EngineError::from)?;
        }
    }
    Ok(())
}

/// Reads the state files of the shards that are about to start. What is wrong with one, the engine says.
pub(super) fn pending(config: &Config, disk: &RealDisk) -> Pending {
    let unknown = |shard| Some((shard, Unknown::on_disk(disk, &config.data_dir, shard).ok()??));
    (0..config.shards).filter_map(unknown).collect()
}

/// Has each replica opened that waits for terms, as soon as enough are told, while the broker serves the others. Returns when none waits.
pub(super) async fn readmit_the_rest(
    mut pending: Pending,
    arrival: Newcomer<'_>,
    to: &Shards,
    disk: &RealDisk,
) {
    let Newcomer { config, identity, peers, addresses, view } = arrival;
    let shards = u32::try_from(identity.shards().len()).unwrap_or(u32::MAX);
    while !pending.is_empty() {
        // This broker may lead the coordinator group itself.
        let mut asking = pin!(ask_all(identity, peers, Some(&addresses.grpc)));
        let (image, survey) = tokio::select! {
            answers = &mut asking => answers,
            () = show_waiting_logs(&pending, shards, view, disk, &config.data_dir) => asking.await,
        };
        let (node, asked) = (config.node, pending.clone());
        let (logs, data_dir) = (disk.clone(), config.data_dir.clone());
        let reading = tokio::task::spawn_blocking(move || {
            let readmission = Readmission { node, shards, image: &image, survey: &survey };
            let of_shard =
                |(shard, unknown)| (shard, readmission.of_shard(shard, &unknown, &logs, &data_dir));
            asked.into_iter().map(of_shard).collect::<Vec<_>>()
        });
        for (shard, readmitted) in reading.await.unwrap_or_default() {
            let unknown = Unknown::after(&readmitted);
            if pending.remove(&shard) != unknown {
                say_how_far(shard, unknown.as_ref());
                view.waiting_logs.write().retain(|group, _| {
                    group.0 % u64::from(shards) != u64::from(shard)
                        || matches!(&unknown, Some(Unknown::Terms(groups)) if groups.contains(group))
                });
                to.readmit(shard, readmitted);
            }
            pending.extend(unknown.map(|unknown| (shard, unknown)));
        }
        show_waiting_logs(&pending, shards, view, disk, &config.data_dir).await;
        tokio::time::sleep(ASK_EVERY).await;
    }
}

/// Publishes what the logs hold that wait. Reading them takes long, so not for a shard that learns its groups soon.
async fn show_waiting_logs(
    pending: &Pending,
    shards: u32,
    view: &NodeView,
    disk: &RealDisk,
    data_dir: &Path,
) {
    for (&shard, unknown) in pending {
        let groups = match unknown {
            Unknown::Terms(groups) => groups.iter().copied().collect(),
            Unknown::Groups => {
                tokio::time::sleep(ASK_EVERY).await;
                groups_on(disk, data_dir)
            }
        };
        let floors = floors_of(disk, data_dir, shard);
        for group in groups.into_iter().filter(|group| group.0 % u64::from(shards) == u64::from(shard)) {
            if view.waiting_logs.read().contains_key(&group) {
                continue;
            }
            let (disk, data_dir, floor) = (disk.clone(), data_dir.to_owned(), floors.get(&group).copied());
            if let Ok(log) =
                tokio::task::spawn_blocking(move || WaitingLog::read(&disk, &data_dir, group, floor)).await
            {
                view.waiting_logs.write().insert(group, log);
            }
        }
    }
}

/// Whose logs are in the directory.
fn groups_on(disk: &RealDisk, data_dir: &Path) -> Vec<GroupId> {
    let names = disk.list(&logs_dir(data_dir)).unwrap_or_default();
    names.iter().filter_map(|name| name.parse().ok()).map(GroupId).collect()
}

fn say_how_far(shard: u32, unknown: Option<&Unknown>) {
    match unknown {
        Some(Unknown::Terms(groups)) => tracing::warn!(
            shard,
            replicas = groups.len(),
            "readmitted, except for replicas with too few responding peers: `raftline cluster health` \
             lists them"
        ),
        Some(Unknown::Groups) => {}
        None => tracing::info!(shard, "readmitted: each replica votes again when it has caught up"),
    }
}

/// The file of a shard's promises that is damaged or missing. Not in a directory that was emptied: that may be the wrong one. Nor beside
/// floors that are a copy: the logs may be as old, and the engine refuses that.
fn lost_file(disk: &RealDisk, config: &Config, shard: u32) -> Option<PathBuf> {
    let data_dir = &config.data_dir;
    let dir = data_dir.join(format!("shard-{shard}"));
    let name = match (StateFile::generation_of(disk, &dir, shard), StateFile::floors_file(disk, &dir)) {
        (_, Ok(FloorsFile::Copied)) if config.copies == Copies::Refused => return None,
        (
            Err(
                StateError::Damaged { file, .. }
                | StateError::Shortened { file, .. }
                | StateError::WrongShard { file, .. },
            ),
            _,
        ) => return Some(file),
        (Ok(None), _) => "state",
        (Ok(Some(_)), Ok(FloorsFile::Damaged | FloorsFile::Missing)) => "floors",
        _ => return None,
    };
    (!groups_on(disk, data_dir).is_empty()).then(|| dir.join(name))
}

/// Waits until a majority confirms the metadata, and asks for all terms. With its `own` address this broker is asked too.
async fn ask_all(identity: &Identity, peers: &Peers, own: Option<&String>) -> (MetadataImage, Survey) {
    let others = peers.states().into_iter().map(|(node, (address, _))| (node, address));
    let mut brokers: BTreeMap<NodeId, String> =
        others.chain(own.map(|own| (identity.node(), own.clone()))).collect();
    loop {
        for (node, address) in brokers.clone() {
            let Ok(Some((image, is_confirmed))) =
                timeout(ANSWER_WAIT, metadata(identity, peers, &address)).await
            else {
                continue;
            };
            // The leader may have joined since this broker ran.
            for other in image.brokers.values().filter(|broker| broker.node != identity.node()) {
                brokers.entry(other.node).or_insert_with(|| other.grpc_address.clone());
            }
            if is_confirmed && let Some(survey) = survey(peers, &brokers, &image, node).await {
                return (image, survey);
            }
        }
        tokio::time::sleep(AGAIN).await;
    }
}

/// The metadata of the broker there, if it is of this cluster, and whether a majority confirms that it leads the coordinator group.
async fn metadata(identity: &Identity, peers: &Peers, address: &str) -> Option<(MetadataImage, bool)> {
    let broker = peers.connect(address).await.ok()?;
    let is_confirmed = broker.clone().coordinate(CoordinatorCommand::ConfirmMetadata).await.ok()?.is_ok();
    let (applied, parts) = broker.read_metadata().await.ok()?;
    let image = MetadataImage { applied, ..snapshots::restored(&MetadataImage::default(), &parts).ok()? };
    (image.cluster.as_ref().map(|(id, _)| *id) == identity.cluster_id()).then_some((image, is_confirmed))
}

/// What those tell who answer in time; `None` if the coordinator's leader is not among them.
async fn survey(
    peers: &Peers,
    brokers: &BTreeMap<NodeId, String>,
    image: &MetadataImage,
    leader: NodeId,
) -> Option<Survey> {
    let mut asked = JoinSet::new();
    for (&node, address) in brokers.iter().filter(|(node, _)| image.brokers.contains_key(node)) {
        let terms = read_terms(address.clone(), peers.clone(), image.applied);
        asked.spawn(async move { Some((node, timeout(ANSWER_WAIT, terms).await.ok()??)) });
    }
    let (mut survey, mut has_leader) = (Survey::default(), false);
    for (node, terms) in asked.join_all().await.into_iter().flatten() {
        has_leader |= node == leader;
        survey.add(node, terms);
    }
    has_leader.then_some(survey)
}

async fn read_terms(address: String, peers: Peers, applied: Index) -> Option<ReplicaTerms> {
    peers.connect(&address).await.ok()?.read_terms(applied).await.ok()
}

/// For one broker, which may hang.
const ANSWER_WAIT: Duration = Duration::from_secs(5);
/// The others may be starting, too, or electing.
const OTHERS_WAIT: Duration = Duration::from_secs(30);
const AGAIN: Duration = Duration::from_millis(300);
/// A survey reads the metadata, and asks every replica.
const ASK_EVERY: Duration = Duration::from_secs(1);
