//! Lets a broker vote again ("readmits" it) after its stored Raft terms and votes were lost because the file that holds
//! them is corrupt (docs/decisions/0024).
//!
//! Every broker that received a vote or an acknowledgement from the damaged broker has stored that term durably. The
//! damaged broker therefore asks the other brokers for their terms, and each of its replicas restarts at a higher term.
//! A replica votes and counts toward majorities again once it has caught up with a leader that has committed an entry
//! without its help. If too few of a replica's peers answer, that replica stays offline until they do. Other replicas
//! do not wait for it.

use super::ServeError;
use super::join::Registrant;
use futures_util::future::join_all;
use raftline_admin::blocking::spawn_blocking;
use raftline_collections::CollectOrdered;
use raftline_config::Config;
use raftline_engine::EngineError;
use raftline_engine::threads::handle::Shards;
use raftline_engine::view::NodeView;
use raftline_executor::open_journal;
use raftline_executor::readmission::{
    Readmission, Readmitted, ReplicaTerms, Survey, Unknown, WaitingLog, floors_of,
};
use raftline_identity::{CopyPolicy, Identity};
use raftline_peer::Peers;
use raftline_proto::ids::{GroupId, Index, NodeId};
use raftline_shard::controller::snapshots;
use raftline_shard::image::MetadataImage;
use raftline_shard::types::ControllerCommand;
use raftline_storage::{Disk, FloorsFile, RealDisk, StateError, StateFile, logs_dir};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;
use tokio::time::timeout;

/// For each shard whose stored Raft terms and votes were lost: the Raft groups or terms that it must still learn from
/// other brokers.
pub(super) type Pending = BTreeMap<u32, Unknown>;

/// Replaces the corrupt files of Raft terms and votes (state files). The first shard's file holds this broker's vote in
/// the metadata group, so it can be replaced only after a majority of the other brokers has answered. Otherwise nothing
/// is changed, and the broker refuses to start.
pub(super) async fn replace_states(
    config: &Config,
    identity: &Identity,
    peers: &Peers,
    disk: &RealDisk,
) -> Result<(), ServeError> {
    let generations = identity.shards();
    let data_dir = &config.data_dir;
    let shards = u32::try_from(generations.len()).unwrap_or(u32::MAX);
    let may_ask = !peers.states().is_empty();

    for (shard, generation) in (0..).zip(generations) {
        if let Some(file) = lost_file(disk, config, shard).filter(|_| may_ask) {
            tracing::warn!(
                event_type = "raft_state_rebuilding",
                file = %file.display(),
                "a file with this broker's Raft state is missing or damaged. Rebuilding the file \
                 with information from the other brokers. Check the disk"
            );

            // A torn tail does not matter here: no replica counts until it is known to hold all committed entries.
            open_journal(disk, data_dir, shard, identity.incarnation())
                .map_err(EngineError::from)?;

            let readmitted = if shard > 0 {
                Readmitted::nothing()
            } else if let Ok((image, survey)) =
                timeout(MAJORITY_WAIT, ask_all(identity, peers, None)).await
            {
                let readmission = Readmission {
                    node: config.node,
                    shards,
                    image: &image,
                    survey: &survey,
                };
                let readmitted = readmission.of_shard(shard, &Unknown::Groups, disk, data_dir);
                log_progress(shard, Unknown::after(&readmitted).as_ref());
                readmitted
            } else {
                tracing::error!(
                    "this broker lost a Raft state file and cannot start, because too few other brokers \
                     answered to rebuild it. Start the brokers that are down, then start this one again. \
                     If they cannot start either, keep all data directories, and see \"Rebuilding a cluster from \
                     its data directories\" in docs/recovery.md"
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

/// Returns the shards whose stored Raft terms and votes were lost, and that still need the other brokers' terms to
/// replace them. Errors in reading the state files are ignored here, because the engine reports them when it starts.
pub(super) fn pending(config: &Config, disk: &RealDisk) -> Pending {
    let unknown = |shard| {
        Some((
            shard,
            Unknown::on_disk(disk, &config.data_dir, shard).ok()??,
        ))
    };
    (0..config.shards).filter_map(unknown).collect_map()
}

/// Starts each replica whose stored Raft term and vote were lost, as soon as enough other brokers have reported their
/// terms. The broker serves its other replicas meanwhile. Returns when no replica is waiting.
pub(super) async fn readmit_the_rest(
    mut pending: Pending,
    arrival: Registrant<'_>,
    to: &Shards,
    disk: &RealDisk,
) {
    let Registrant {
        config,
        identity,
        peers,
        addresses,
        view,
    } = arrival;
    let shards = u32::try_from(identity.shards().len()).unwrap_or(u32::MAX);

    while !pending.is_empty() {
        // Ask this broker too, since it may be the controller.
        let mut asking = pin!(ask_all(identity, peers, Some(&addresses.grpc)));
        let (image, survey) = tokio::select! {
            answers = &mut asking => answers,
            () = show_waiting_logs(&pending, shards, view, disk, &config.data_dir) => asking.await,
        };

        let node = config.node;
        let asked = pending.clone();
        let logs = disk.clone();
        let data_dir = config.data_dir.clone();
        let reading = spawn_blocking(move || {
            let readmission = Readmission {
                node,
                shards,
                image: &image,
                survey: &survey,
            };
            let of_shard = |(shard, unknown)| {
                (
                    shard,
                    readmission.of_shard(shard, &unknown, &logs, &data_dir),
                )
            };

            asked.into_iter().map(of_shard).collect::<Vec<_>>()
        });

        for (shard, readmitted) in reading.await.unwrap_or_default() {
            let unknown = Unknown::after(&readmitted);
            if pending.remove(&shard) != unknown {
                log_progress(shard, unknown.as_ref());
                view.waiting_logs.write().retain(|group, _| {
                    group.0 % u64::from(shards) != u64::from(shard)
                        || matches!(&unknown, Some(Unknown::Terms(groups)) if groups.contains(group))
                });
                to.readmit(shard, readmitted);
            }

            pending.extend(unknown.map(|unknown| (shard, unknown)));
        }

        show_waiting_logs(&pending, shards, view, disk, &config.data_dir).await;
        tokio::time::sleep(SURVEY_INTERVAL).await;
    }
}

/// Publishes a summary of the log of each replica that cannot start until other brokers report their Raft terms.
/// Reading the logs is slow, so this first waits briefly in case a shard is about to learn which Raft groups it hosts.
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
                tokio::time::sleep(SURVEY_INTERVAL).await;
                groups_on(disk, data_dir)
            }
        };

        let floors = floors_of(disk, data_dir, shard);
        for group in groups
            .into_iter()
            .filter(|group| group.0 % u64::from(shards) == u64::from(shard))
        {
            if view.waiting_logs.read().contains_key(&group) {
                continue;
            }

            let disk = disk.clone();
            let data_dir = data_dir.to_owned();
            let floor = floors.get(&group).copied();
            if let Ok(log) =
                spawn_blocking(move || WaitingLog::read(&disk, &data_dir, group, floor)).await
            {
                view.waiting_logs.write().insert(group, log);
            }
        }
    }
}

/// Returns the Raft groups that have a log in the data directory.
fn groups_on(disk: &RealDisk, data_dir: &Path) -> Vec<GroupId> {
    let names = disk.list(&logs_dir(data_dir)).unwrap_or_default();
    names
        .iter()
        .filter_map(|name| name.parse().ok())
        .map(GroupId)
        .collect()
}

fn log_progress(shard: u32, unknown: Option<&Unknown>) {
    match unknown {
        Some(Unknown::Terms(groups)) => tracing::warn!(
            event_type = "raft_state_incomplete",
            shard,
            replicas = groups.len(),
            "this broker rebuilt a lost Raft state file in its data directory, under shard-{shard}/. Some \
             replicas stay offline until it can reach the other brokers that host those partitions. Start \
             any broker that is down. `raftline cluster health` lists the offline replicas"
        ),
        Some(Unknown::Groups) => {}
        None => tracing::info!(
            event_type = "raft_state_rebuilt",
            shard,
            "this broker rebuilt a lost Raft state file in its data directory, under shard-{shard}/. The \
             affected replicas vote in leader elections again once they have caught up. No action is \
             needed"
        ),
    }
}

/// Returns the path of a shard's `state` file (Raft terms and votes) or `floors` file (each log's fsynced position), if
/// that file is corrupt or missing. Returns `None` if the directory has no logs, because it may be the wrong directory.
/// Also returns `None` if the `floors` file was restored from a copy: the logs may be just as old, and the engine
/// refuses to start on them.
fn lost_file(disk: &RealDisk, config: &Config, shard: u32) -> Option<PathBuf> {
    let data_dir = &config.data_dir;
    let dir = data_dir.join(format!("shard-{shard}"));
    let name = match (
        StateFile::generation_of(disk, &dir, shard),
        StateFile::floors_file(disk, &dir),
    ) {
        (_, Ok(FloorsFile::Copied)) if config.copies == CopyPolicy::Refused => return None,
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

/// Waits for metadata that a majority of the metadata group confirms as current, and then collects all brokers' Raft
/// terms. If `own` holds this broker's address, this broker is asked too.
async fn ask_all(
    identity: &Identity,
    peers: &Peers,
    own: Option<&String>,
) -> (MetadataImage, Survey) {
    let others = peers
        .states()
        .into_iter()
        .map(|(node, (address, _))| (node, address));

    let mut brokers: BTreeMap<NodeId, String> = others
        .chain(own.map(|own| (identity.node(), own.clone())))
        .collect_map();
    loop {
        for (node, address) in brokers.clone() {
            let Ok(Some((image, is_confirmed))) =
                timeout(ANSWER_WAIT, metadata(identity, peers, &address)).await
            else {
                continue;
            };

            // The controller may have joined since this broker last ran.
            for other in image
                .brokers
                .values()
                .filter(|broker| broker.node != identity.node())
            {
                brokers
                    .entry(other.node)
                    .or_insert_with(|| other.grpc_address.clone());
            }

            if is_confirmed && let Some(survey) = survey(peers, &brokers, &image, node).await {
                return (image, survey);
            }
        }

        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Fetches the metadata from the broker at `address`. The returned flag says whether a majority confirms that broker as
/// the controller. Returns `None` if the broker does not belong to this cluster.
async fn metadata(
    identity: &Identity,
    peers: &Peers,
    address: &str,
) -> Option<(MetadataImage, bool)> {
    let broker = peers.connect(address).await.ok()?;
    let is_confirmed = broker
        .clone()
        .send_command(ControllerCommand::ConfirmMetadata)
        .await
        .ok()?
        .is_ok();

    let (applied, parts) = broker.read_metadata().await.ok()?;
    let image = MetadataImage {
        applied,
        ..snapshots::restored(&MetadataImage::default(), &parts).ok()?
    };
    (image.cluster.as_ref().map(|(id, _)| *id) == identity.cluster_id())
        .then_some((image, is_confirmed))
}

/// Collects the Raft terms of the brokers that answer in time. Returns `None` if the controller is not among them.
async fn survey(
    peers: &Peers,
    brokers: &BTreeMap<NodeId, String>,
    image: &MetadataImage,
    leader: NodeId,
) -> Option<Survey> {
    let mut asked = Vec::new();
    for (&node, address) in brokers
        .iter()
        .filter(|(node, _)| image.brokers.contains_key(node))
    {
        let terms = read_terms(address.clone(), peers.clone(), image.applied);
        asked.push(async move { Some((node, timeout(ANSWER_WAIT, terms).await.ok()??)) });
    }

    let mut survey = Survey::default();
    let mut has_leader = false;
    for (node, terms) in join_all(asked).await.into_iter().flatten() {
        has_leader |= node == leader;
        survey.add(node, terms);
    }

    has_leader.then_some(survey)
}

async fn read_terms(address: String, peers: Peers, applied: Index) -> Option<ReplicaTerms> {
    peers
        .connect(&address)
        .await
        .ok()?
        .read_terms(applied)
        .await
        .ok()
}

/// How long to wait for the answer of one broker, which may be hung.
const ANSWER_WAIT: Duration = Duration::from_secs(5);
/// How long a broker whose stored Raft votes were lost waits at startup for a majority of brokers to answer. The other
/// brokers may also be starting, or holding an election.
const MAJORITY_WAIT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(300);
/// The pause between attempts to collect the other brokers' terms. Each attempt reads the metadata and queries every
/// replica.
const SURVEY_INTERVAL: Duration = Duration::from_secs(1);
