//! `raftline cluster`: shows the cluster's status and brokers, and dispatches the other subcommands. The submodules
//! implement health checks, [`upgrade`], replica placement and reassignment, broker removal, recovery and restore.

mod balancer;
mod broker_health;
mod diagnostics;
mod health_command;
mod membership;
mod placement;
mod plans;
pub mod reassign;
pub mod recovery;
mod restore;
mod scale;
pub mod upgrade;

use crate::support::global_options::GlobalOptions;
use crate::support::health::Health;
use crate::support::output::{self, OutputFormat, print, print_json, table};
use crate::support::snapshot::{ClusterSnapshot, take_snapshot};
use crate::support::{time, timeouts, units};
use clap::Subcommand;
use raftline_admin::findings::messages;
use raftline_client::Removal;
use raftline_client::descriptions::{ClusterMetadata, Dropped, NodeStatus};
use raftline_proto::ids::NodeId;
use reassign::Reassignment;
use serde_json::{Value, json};
use std::process::ExitCode;
use upgrade::UpgradeCommand;

/// The subcommands of `raftline cluster`.
#[derive(Clone, Debug, Subcommand)]
pub enum ClusterCommand {
    /// Show a summary of the cluster.
    Status,
    /// Check the cluster's health (exit code 0 if healthy, even with warnings; 10 if not).
    Health(health_command::HealthArgs),
    /// List brokers with their address, version, disk space and leader count.
    Nodes,
    /// List the connected clients, starting with the busiest.
    #[command(visible_alias = "connections")]
    Clients(diagnostics::ClientsArgs),
    /// Show the brokers' log levels, or change them without a restart.
    LogLevel(diagnostics::LogLevelArgs),
    /// Even out the brokers' traffic, relieve full disks and restore lost replicas.
    Rebalance(balancer::RebalanceArgs),
    /// Show the balancer's state, turn automatic balancing on or off, or change its settings.
    Balancer(balancer::BalancerArgs),
    /// Move a fair share of the replicas to a newly joined broker.
    Add {
        /// The broker's node id.
        node: u32,
        /// Do not wait for the replicas to move.
        #[arg(long)]
        no_wait: bool,
    },
    /// Move all partition replicas off a broker.
    Drain {
        /// The broker's node id.
        node: u32,
        /// Do not wait for the replicas to move.
        #[arg(long)]
        no_wait: bool,
    },
    /// Stop placing new replicas on a broker. Existing replicas stay.
    Cordon {
        /// The broker's node id.
        node: u32,
    },
    /// Allow new replicas on a cordoned broker.
    Uncordon {
        /// The broker's node id.
        node: u32,
    },
    /// Set a broker's leader priority. Brokers with a higher priority are preferred as partition leaders.
    Priority {
        /// The broker's node id.
        node: u32,
        /// 0 to 1000; brokers start at 100. At 0, the broker leads only when no other replica can.
        priority: u32,
    },
    /// Drain a broker, remove it permanently and stop its process.
    Remove {
        /// The broker's node id.
        node: u32,
    },
    /// Resize the cluster so that it consists of brokers 1 to COUNT.
    ///
    /// Start any new brokers yourself; the command waits up to --timeout for them to join. It drains and removes the
    /// brokers with higher ids. Then it moves replicas to brokers that have less than half of an even share.
    Scale(scale::ScaleArgs),
    /// Rebuild a broker's replicas after the loss of its data directory.
    ///
    /// Start the broker with an empty data directory, before or after this command.
    Replace {
        /// The broker's node id.
        node: u32,
        /// Do not wait for the replicas to be rebuilt.
        #[arg(long)]
        no_wait: bool,
        /// NOT SAFE: continue even if the broker had the only copy of some partitions. Lists them and asks for
        /// confirmation.
        #[arg(long)]
        accept_loss: bool,
    },
    /// NOT SAFE: recover the cluster metadata from one broker, after most brokers that store it are permanently lost.
    Recover(recovery::RecoverArgs),
    /// Create data directories for a new cluster from a backup. Needs no running broker.
    Restore(Box<restore::RestoreArgs>),
    /// Take a snapshot of the cluster metadata. Brokers keep the last two snapshots, and delete older entries of the
    /// metadata log.
    Snapshot,
    /// Set how many brokers vote on changes to the cluster metadata (initially 3).
    Voters {
        /// An odd number, at most the number of brokers.
        count: u32,
    },
    /// Cancel replica moves to or from a broker.
    Cancel {
        /// The broker's node id.
        node: u32,
    },
    /// Confirm that a broker's clock is correct, so that time-based retention resumes.
    ///
    /// A broker pauses time-based retention when its clock jumps or differs from the other brokers' clocks. Correct the
    /// clock first. This command is needed only with fewer than three running brokers, or if all clocks jumped
    /// together.
    TrustClock {
        /// The broker's node id.
        node: u32,
    },
    /// Show or finalize an upgrade. The cluster's feature level decides which features the brokers may use.
    #[command(subcommand)]
    Upgrade(UpgradeCommand),
}

/// Runs a cluster subcommand.
///
/// # Errors
/// No broker responded, or the subcommand failed.
pub async fn run(common: &GlobalOptions, command: ClusterCommand) -> anyhow::Result<ExitCode> {
    let done = match command {
        ClusterCommand::Health(args) => return health_command::run(common, &args).await,
        ClusterCommand::Add { node, no_wait } => {
            reassign::run(common, Reassignment::Add, node, no_wait).await
        }
        ClusterCommand::Drain { node, no_wait } => {
            reassign::run(common, Reassignment::Drain, node, no_wait).await
        }
        ClusterCommand::Cancel { node } => {
            reassign::run(common, Reassignment::Cancel, node, false).await
        }
        ClusterCommand::Cordon { node } => membership::set_cordoned(common, node, true).await,
        ClusterCommand::Uncordon { node } => membership::set_cordoned(common, node, false).await,
        ClusterCommand::Priority { node, priority } => {
            membership::set_priority(common, node, priority).await
        }
        ClusterCommand::Remove { node } => membership::remove(common, node).await,
        ClusterCommand::Replace {
            node,
            no_wait,
            accept_loss,
        } => {
            let removal = if accept_loss {
                Removal::LostWithRecords
            } else {
                Removal::Lost
            };
            membership::replace(common, node, removal, no_wait).await
        }
        ClusterCommand::Rebalance(args) => balancer::rebalance(common, args).await,
        ClusterCommand::Balancer(args) => balancer::configure(common, args).await,
        ClusterCommand::Scale(args) => scale::run(common, &args).await,
        ClusterCommand::Clients(args) => diagnostics::clients(common, args).await,
        ClusterCommand::LogLevel(args) => diagnostics::log_level(common, args).await,
        ClusterCommand::Snapshot => snapshot_metadata(common).await,
        ClusterCommand::Voters { count } => membership::count_voters(common, count).await,
        ClusterCommand::Recover(args) => recovery::metadata(common, args).await,
        ClusterCommand::Restore(args) => restore::run(common, &args).await,
        _ => return run_bounded(common, command).await,
    };

    done.map(|()| ExitCode::SUCCESS)
}

/// Runs a subcommand that moves no replicas and ends within the timeout.
async fn run_bounded(common: &GlobalOptions, command: ClusterCommand) -> anyhow::Result<ExitCode> {
    if let ClusterCommand::TrustClock { node } = command {
        return trust_clock(common, NodeId(node)).await;
    }
    if let ClusterCommand::Upgrade(UpgradeCommand::Finalize { to }) = command {
        return upgrade::finalize(common, to).await;
    }

    let until = common.deadline();
    let sight = timeouts::bounded(common, async {
        take_snapshot(&common.client().await?.admin(), until).await
    })
    .await?;

    match (command, common.output) {
        (ClusterCommand::Upgrade(_), _) => upgrade::show(common, &sight).await?,
        (ClusterCommand::Nodes, OutputFormat::Json) => print_json(&nodes_json(&sight))?,
        (ClusterCommand::Nodes, OutputFormat::Text) => print(&nodes_text(&sight))?,
        (_, OutputFormat::Json) => print_json(&status_json(&sight))?,
        (_, OutputFormat::Text) => print(&status_text(&sight))?,
    }

    Ok(ExitCode::SUCCESS)
}

async fn trust_clock(common: &GlobalOptions, node: NodeId) -> anyhow::Result<ExitCode> {
    let told = async { anyhow::Ok(common.client().await?.admin().trust_clock(node).await?) };
    let says = timeouts::bounded(common, told).await?;
    let text = format!(
        "Confirmed the clock of broker {node}, which reads {}. Time-based retention resumes on that \
         broker, as long as its clock agrees with the other brokers' clocks\n",
        time::format_time(says.0)
    );
    let document = json!({ "node": node.get(), "told": true, "wall_time_ms": says.0 });
    common.print(&text, &document)?;

    Ok(ExitCode::SUCCESS)
}

async fn snapshot_metadata(common: &GlobalOptions) -> anyhow::Result<()> {
    common.client().await?.admin().snapshot_metadata().await?;
    common.print_outcome(
        &json!({ "done": true }),
        "Took a snapshot of the cluster metadata, so that the brokers can delete old entries of its Raft \
         log. The snapshot is not a backup",
    )
}

fn leader_count(status: &NodeStatus) -> usize {
    status
        .replicas
        .iter()
        .filter(|replica| replica.group != 0 && replica.role == "leader")
        .count()
}

fn replica_count(status: &NodeStatus) -> usize {
    status
        .replicas
        .iter()
        .filter(|replica| replica.group != 0)
        .count()
}

fn nodes_json(sight: &ClusterSnapshot) -> Value {
    let voters = sight.state().voters();
    let nodes = sight.metadata.brokers.iter().map(|broker| {
        let status = &sight.nodes[&broker.node];
        let answer = status.as_ref().ok();
        json!({
            "node": broker.node,
            "grpc_address": broker.grpc_address,
            "kafka_address": broker.kafka_address,
            "kafka_listeners": broker.kafka_listeners,
            "rack": broker.rack,
            "cordoned": broker.cordoned,
            "voter": voters.contains(&broker.node),
            "leader_priority": broker.leader_priority,
            "incarnation": broker.incarnation,
            "alive": answer.is_some(),
            "error": status.as_ref().err().map(ToString::to_string),
            "version": answer.map(|status| &status.version),
            "uptime_ms": answer.map(|status| status.uptime_ms),
            "disk_free_bytes": answer.map(|status| status.disk_free_bytes),
            "disk_reserve_bytes": answer.map(|status| status.disk_reserve_bytes),
            "partitions_led": answer.map(leader_count),
            "partitions_held": answer.map(replica_count),
            "coordinator": sight.metadata.coordinator_node == Some(broker.node),
            "messages_dropped": answer.and_then(|status| status.dropped.as_ref()).map(dropped_json),
        })
    });

    nodes.collect()
}

fn dropped_json(dropped: &Dropped) -> Value {
    json!({
        "to_unknown_groups": dropped.to_unknown_groups,
        "to_closed_groups": dropped.to_closed_groups,
        "to_busy_peers": dropped.to_busy_peers,
        "damaged": dropped.damaged,
    })
}

fn nodes_text(sight: &ClusterSnapshot) -> String {
    let brokers = &sight.metadata.brokers;
    let voters = sight.state().voters();
    let all_vote = brokers.iter().all(|broker| voters.contains(&broker.node));
    let are_alike = brokers
        .windows(2)
        .all(|pair| pair[0].leader_priority == pair[1].leader_priority);
    let rows: Vec<Vec<String>> = brokers
        .iter()
        .map(|broker| {
            let notes = [
                (sight.metadata.coordinator_node == Some(broker.node))
                    .then(|| "controller".to_owned()),
                (voters.contains(&broker.node) && !all_vote).then(|| "voter".to_owned()),
                (broker.voter && !voters.contains(&broker.node))
                    .then(|| "becoming a voter".to_owned()),
                broker
                    .leader_priority
                    .filter(|_| !are_alike)
                    .map(|priority| format!("priority {priority}")),
                broker.rack.as_ref().map(|rack| format!("rack {rack}")),
                broker.cordoned.then(|| "cordoned".to_owned()),
            ];

            let mut row = vec![broker.node.to_string(), broker.grpc_address.clone()];
            row.extend(match &sight.nodes[&broker.node] {
                Ok(status) => [
                    "up".into(),
                    units::format_millis(status.uptime_ms / 1000 * 1000),
                    leader_count(status).to_string(),
                    replica_count(status).to_string(),
                    output::bytes(status.disk_free_bytes),
                    status.version.clone(),
                ],
                Err(_) => [
                    "DOWN".into(),
                    "-".into(),
                    "-".into(),
                    "-".into(),
                    "-".into(),
                    "-".into(),
                ],
            });

            row.push(notes.into_iter().flatten().collect::<Vec<_>>().join(", "));
            row
        })
        .collect();

    let headings = [
        ">NODE",
        "GRPC",
        "STATE",
        ">UP FOR",
        ">LEADERS",
        ">REPLICAS",
        ">DISK FREE",
        "VERSION",
        "",
    ];

    table(&headings, &rows)
}

/// Returns the numbers of topics, partitions and leaderless partitions.
fn totals(metadata: &ClusterMetadata) -> (usize, usize, usize) {
    let partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
    let leaderless = partitions
        .clone()
        .filter(|partition| partition.leader_node.is_none())
        .count();
    (metadata.topics.len(), partitions.count(), leaderless)
}

fn status_json(sight: &ClusterSnapshot) -> Value {
    let Health { problems, warnings } = Health::of(sight);
    let (topics, partitions, leaderless) = totals(&sight.metadata);
    json!({
        "cluster": sight.metadata.cluster_name,
        "cluster_id": sight.metadata.cluster_id,
        "coordinator": sight.metadata.coordinator_node,
        "topics": topics,
        "partitions": partitions,
        "partitions_without_leader": leaderless,
        "nodes": nodes_json(sight),
        "healthy": problems.is_empty(),
        "problems": messages(&problems),
        "problem_details": problems,
        "warnings": messages(&warnings),
        "warning_details": warnings,
    })
}

fn status_text(sight: &ClusterSnapshot) -> String {
    let metadata = &sight.metadata;
    let (topics, partitions, leaderless) = totals(metadata);
    let Health { problems, .. } = Health::of(sight);
    let health = match problems.len() {
        0 => "healthy".to_owned(),
        1 => format!("not healthy: {}", problems[0]),
        count => format!("not healthy: {count} problems, see `raftline cluster health`"),
    };

    let leaderless = if leaderless == 0 {
        String::new()
    } else {
        format!(", {leaderless} of them without a leader")
    };
    let id = if metadata.cluster_id.is_empty() {
        "not formed yet"
    } else {
        &metadata.cluster_id
    };

    format!(
        "cluster {} ({id}), {health}\n{topics} topics with {partitions} partitions{leaderless}\n\n{}",
        metadata.cluster_name,
        nodes_text(sight)
    )
}
