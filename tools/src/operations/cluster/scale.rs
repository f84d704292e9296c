//! `raftline cluster scale`: adapts the cluster to the brokers 1 to N. The Helm chart's hooks run it, so it is idempotent
//! and needs no knowledge of the previous size.

use super::reassign::{drain, fill};
use crate::support::failure::{Code, require};
use crate::support::global_options::{GlobalOptions, is_access_error};
use crate::support::output::{self, brokers, note};
use crate::support::snapshot::ensure_formed;
use clap::Args;
use raftline_client::descriptions::ClusterMetadata;
use raftline_client::{Admin, Removal};
use raftline_proto::ids::NodeId;
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

/// The options of `raftline cluster scale`.
#[derive(Clone, Debug, Args)]
pub struct ScaleArgs {
    /// The number of brokers, which is also the highest node id to keep.
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1000))]
    count: u32,
    /// Only remove brokers. Do not wait for new brokers or move replicas to them.
    #[arg(long)]
    remove_only: bool,
}

pub(super) async fn run(common: &GlobalOptions, args: &ScaleArgs) -> anyhow::Result<()> {
    let awaited = if args.remove_only { 0 } else { args.count };
    let admin = wait_for_brokers(common, awaited).await?;
    let removed = remove_above(&admin, args.count).await?;
    let mut filled = Vec::new();

    for node in 1..=awaited {
        let metadata = admin.overview(Vec::new()).await?;
        if needs_replicas(&metadata, node) {
            note(&format!("moving replicas to broker {node}"));
            if fill(&admin, &metadata, node).await? > 0 {
                filled.push(node);
            }
        }
    }

    let outcome = match (removed.is_empty(), filled.is_empty()) {
        (true, true) => "no broker had to be removed, and no replicas were moved".to_owned(),
        (true, false) => format!("moved replicas to {}", brokers(&filled)),
        (false, true) => format!("removed {}", brokers(&removed)),
        (false, false) => {
            format!(
                "removed {}, then rebalanced replicas onto {}, which had too few",
                brokers(&removed),
                brokers(&filled)
            )
        }
    };

    common.print_outcome(
        &json!({ "removed": removed, "filled": filled }),
        &format!("Finished scaling the cluster: {outcome}"),
    )
}

/// Waits up to `--timeout` until the cluster has formed and the brokers 1 to `count` are up.
async fn wait_for_brokers(common: &GlobalOptions, count: u32) -> anyhow::Result<Admin> {
    // Fail early on a missing credential file.
    common.login.client_config()?;
    let mut reported = String::new();
    loop {
        let timeout = common.timeout.min(ATTEMPT_SECONDS_MAX);
        let attempt = GlobalOptions {
            began: Instant::now(),
            timeout,
            ..common.clone()
        };
        let error = match connect_if_up(&attempt, count).await {
            Ok(admin) => return Ok(admin),
            Err(error) if is_access_error(&error) || Instant::now() >= common.deadline() => {
                return Err(error);
            }
            Err(error) => format!("waiting: {error:#}"),
        };

        if error != reported {
            note(&error);
            reported = error;
        }
        tokio::time::sleep(POLL).await;
    }
}

async fn connect_if_up(common: &GlobalOptions, count: u32) -> anyhow::Result<Admin> {
    let admin = common.client().await?.admin();
    let metadata = admin.overview(Vec::new()).await?;
    ensure_formed(&metadata)?;

    let is_up = |node: &u32| {
        metadata
            .brokers
            .iter()
            .any(|broker| broker.node == *node && broker.alive)
    };
    let missing: Vec<u32> = (1..=count).filter(|node| !is_up(node)).collect();

    require!(
        missing.is_empty(),
        Code::BrokerDown,
        "these brokers are not up: {}. Start them, or check their logs",
        output::nodes(&missing)
    );
    Ok(admin)
}

/// Drains and removes the brokers whose id is above `count`, and returns their ids. No broker is removed until all are
/// drained, so a failed drain leaves the cluster at its old size.
async fn remove_above(admin: &Admin, count: u32) -> anyhow::Result<Vec<u32>> {
    let metadata = admin.overview(Vec::new()).await?;
    let leaving: Vec<_> = metadata
        .brokers
        .iter()
        .filter(|broker| broker.node > count)
        .collect();
    require!(
        leaving.len() < metadata.brokers.len(),
        Code::InvalidState,
        "nothing was removed: `cluster scale {count}` removes the brokers with an id above {count}, and that \
         would be every broker. Use `raftline cluster remove NODE` instead"
    );

    let drained = async {
        // Cordon all first, so that no replica moves to a broker that is about to leave.
        for broker in &leaving {
            admin.set_cordoned(NodeId(broker.node), true).await?;
        }
        for broker in &leaving {
            note(&format!("draining broker {}", broker.node));
            drain(admin, &admin.overview(Vec::new()).await?, broker.node).await?;
        }
        anyhow::Ok(())
    };

    if let Err(error) = drained.await {
        for broker in leaving.iter().filter(|broker| !broker.cordoned) {
            if admin
                .set_cordoned(NodeId(broker.node), false)
                .await
                .is_err()
            {
                note(&format!(
                    "warning: broker {0} may still be cordoned (closed to new replicas) after the error \
                     below. To undo that, run `raftline cluster uncordon {0}`",
                    broker.node
                ));
            }
        }

        return Err(error.context("no broker was removed"));
    }

    for broker in leaving.iter().rev() {
        admin.remove_broker(broker, Removal::Drained).await?;
    }
    Ok(leaving.iter().map(|broker| broker.node).collect())
}

/// Returns true for an uncordoned broker with less than half of the average number of replicas. A new broker may already
/// have replicas of new topics. A smaller imbalance may be intended, and is left alone.
fn needs_replicas(metadata: &ClusterMetadata, node: u32) -> bool {
    let partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
    let replicas = partitions.flat_map(|partition| &partition.replicas);
    let held = replicas.clone().filter(|on| **on == node).count();
    metadata
        .brokers
        .iter()
        .any(|broker| broker.node == node && !broker.cordoned)
        && held * 2 * metadata.brokers.len() < replicas.count()
}

const POLL: Duration = Duration::from_millis(500);

/// The timeout of one attempt to reach the cluster, so that an unresponsive broker cannot use up the whole wait.
const ATTEMPT_SECONDS_MAX: f64 = 10.0;
