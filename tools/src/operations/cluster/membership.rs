//! The subcommands that change a broker's membership: cordon, priority, remove, replace and voters.

use super::balancer::unmark_drained;
use super::reassign::{drain, find_broker};
use super::recovery::confirm;
use crate::support::backlog::{Backlogs, backlog_suffix};
use crate::support::global_options::GlobalOptions;
use crate::support::snapshot::ensure_formed;
use raftline_client::descriptions::{ClusterMetadata, PartitionInfo};
use raftline_client::{AdminError, Removal};
use raftline_proto::ids::NodeId;
use raftline_proto::released_texts;
use serde_json::json;
use std::io::{self, Write as _};
use std::time::Duration;
use tokio::time::Instant;

/// Cordons or uncordons a broker.
///
/// # Errors
/// The request fails.
pub async fn set_cordoned(common: &GlobalOptions, node: u32, cordoned: bool) -> anyhow::Result<()> {
    let admin = common.client().await?.admin();
    admin.set_cordoned(NodeId(node), cordoned).await?;
    if !cordoned {
        // The controller clears the mark only if the broker was cordoned.
        unmark_drained(&admin, node).await;
    }

    let state = if cordoned {
        "cordoned: no new replicas will be placed on it"
    } else {
        "uncordoned: new replicas can be placed on it"
    };

    common.print_outcome(
        &json!({ "node": node, "cordoned": cordoned }),
        &format!("broker {node} is {state}"),
    )
}

/// Sets a broker's leader priority.
///
/// # Errors
/// The request fails.
pub async fn set_priority(common: &GlobalOptions, node: u32, priority: u32) -> anyhow::Result<()> {
    common
        .client()
        .await?
        .admin()
        .set_leader_priority(NodeId(node), priority)
        .await?;

    let follows = if priority == 0 {
        "it gives up the leadership of every partition that has another available replica"
    } else {
        "brokers with a higher priority are preferred as partition leaders, and the default priority is 100"
    };

    common.print_outcome(
        &json!({ "node": node, "priority": priority }),
        &format!("broker {node} now has leader priority {priority}: {follows}"),
    )
}

/// Drains a broker, and then removes it from the cluster.
///
/// # Errors
/// A request fails, or no other broker can take some partitions.
pub async fn remove(common: &GlobalOptions, node: u32) -> anyhow::Result<()> {
    let admin = common.client().await?.admin();
    let metadata = admin.overview(Vec::new()).await?;
    ensure_formed(&metadata)?;

    let broker = find_broker(&metadata, node)?;
    let moved = drain(&admin, &metadata, node).await?;
    admin.remove_broker(broker, Removal::Drained).await?;

    let said = format!(
        "Removed broker {node} from the cluster (partitions moved: {moved}). Its process exits by itself. You can \
         then delete its data directory"
    );

    common.print_outcome(
        &json!({ "node": node, "removed": true, "moved": moved }),
        &said,
    )
}

/// Tells the cluster that a broker's data directory is lost, and waits until the broker's replicas have been copied
/// again.
///
/// # Errors
/// A request fails.
pub async fn replace(
    common: &GlobalOptions,
    node: u32,
    removal: Removal,
    no_wait: bool,
) -> anyhow::Result<()> {
    let admin = common.client().await?.admin();
    let metadata = admin.overview(Vec::new()).await?;
    ensure_formed(&metadata)?;

    let alone = only_copies(&metadata, node);
    match find_broker(&metadata, node) {
        // The directory was abandoned earlier and the broker is back, so only the wait remains.
        Ok(broker)
            if broker.alive && partitions(&metadata).any(|found| found.adding.contains(&node)) => {}
        // Ask for confirmation only if accepting the loss is the last unmet condition.
        Ok(broker) => match admin.remove_broker(broker, Removal::Lost).await {
            Err(AdminError::Refused(refusal))
                if removal == Removal::LostWithRecords
                    && released_texts::requires_accepting_loss(&refusal.message) =>
            {
                let alone = alone.join(", ");
                confirm(&format!(
                    "ALL records of {alone} will be lost, because broker {node} had the only copy\n"
                ))
                .await?;
                admin.remove_broker(broker, removal).await?;
            }
            answer => answer?,
        },
        // The directory was abandoned earlier, and the broker is not back yet.
        Err(_) if partitions(&metadata).any(|found| found.replicas.contains(&node)) => {}
        Err(unknown) => return Err(unknown),
    }

    let rest = match alone.len() {
        0 => String::new(),
        count => format!(
            ". The only copy of {count} partition(s) was lost with the broker's old data. To recreate \
             those partitions without records, run `raftline partition recover --all`"
        ),
    };
    if no_wait {
        let said = format!(
            "The cluster will never again use the old data of broker {node}. To rebuild its replicas, start \
             broker {node} with an empty data directory. {JOIN}{rest}"
        );
        return common.print_outcome(&json!({ "node": node, "done": false }), &said);
    }

    let mut said = Instant::now();
    let mut asked = false;
    loop {
        let metadata = admin.overview(Vec::new()).await?;
        let is_up = metadata
            .brokers
            .iter()
            .any(|broker| broker.node == node && broker.alive);
        let left = partitions(&metadata)
            .filter(|found| is_rebuilding(found, node))
            .count();
        if is_up && left == 0 {
            break;
        }

        if !is_up && !asked {
            asked = true;
            let _ = writeln!(
                io::stderr(),
                "waiting for broker {node}: start it with an empty data directory. {JOIN}"
            );
        } else if is_up && said.elapsed() >= PROGRESS_INTERVAL {
            said = Instant::now();
            let held = partitions(&metadata)
                .filter(|found| found.replicas.contains(&node))
                .count();
            let backlog = backlog_suffix(Backlogs::fetch(&admin, &metadata).await.of_node(node));
            let _ = writeln!(
                io::stderr(),
                "broker {node} has rebuilt {} of {held} replicas{backlog}",
                held - left
            );
        }

        tokio::time::sleep(POLL).await;
    }

    common.print_outcome(
        &json!({ "node": node, "done": true }),
        &match alone.is_empty() {
            true => format!("broker {node} has all its replicas again"),
            false => {
                format!(
                    "broker {node} has rebuilt every replica that had a copy on another broker{rest}"
                )
            }
        },
    )
}

/// Sets the number of voters in the metadata group.
///
/// # Errors
/// The request fails.
pub async fn count_voters(common: &GlobalOptions, count: u32) -> anyhow::Result<()> {
    common.client().await?.admin().count_voters(count).await?;
    common.print_outcome(
        &json!({ "voters": count }),
        &format!(
            "{count} broker(s) will vote on metadata changes. This takes effect once that many \
             brokers are up and not cordoned"
        ),
    )
}

fn partitions(metadata: &ClusterMetadata) -> impl Iterator<Item = &PartitionInfo> {
    metadata.topics.iter().flat_map(|topic| &topic.partitions)
}

/// Returns the partitions whose only replica is on this node.
fn only_copies(metadata: &ClusterMetadata, node: u32) -> Vec<String> {
    let is_alone = |found: &&PartitionInfo| {
        found
            .replicas
            .iter()
            .filter(|on| !found.awaited.contains(on))
            .eq([&node])
    };

    let mut names = Vec::new();
    for topic in &metadata.topics {
        let alone = topic.partitions.iter().filter(is_alone);
        names.extend(alone.map(|found| format!("{}/{}", topic.name, found.partition)));
    }
    names
}

/// Returns true if the node is still getting a new copy of this partition, so that its replica is not yet an in-sync
/// voter.
fn is_rebuilding(partition: &PartitionInfo, node: u32) -> bool {
    let counts = partition.in_sync.contains(&node) && !partition.adding.contains(&node);
    partition.replicas.contains(&node) && partition.replicas.len() > 1 && !counts
}

/// The part of a message that tells the operator how to start a replacement broker. It insists on `--join`, because a
/// broker without that flag starts a new cluster if it reaches no known peer.
const JOIN: &str = "Pass --join HOST:PORT with the address of a running broker, and omit --peer";

/// The interval for polling the replicas that are being copied.
const POLL: Duration = Duration::from_millis(200);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
