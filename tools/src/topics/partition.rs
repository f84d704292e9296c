//! `raftline partition`: lists and describes partitions, transfers their leadership, and dispatches moves and
//! recoveries.

mod reassign;

use crate::operations::cluster::recovery;
use crate::support::backlog::{Backlog, Backlogs, backlog_suffix};
use crate::support::failure::{Code, fail};
use crate::support::global_options::GlobalOptions;
use crate::support::output::{self, OutputFormat, print, print_json, table};
use crate::support::partitions::{PartitionArg, is_moving, is_under_replicated};
use crate::support::snapshot::{ensure_formed, group_name, replica, take_snapshot};
use clap::{Args, Subcommand};
use raftline_client::Admin;
use raftline_client::descriptions::{ClusterMetadata, PartitionInfo, ReplicaStatus};
use raftline_proto::ids::NodeId;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::Instant;

/// The subcommands of `raftline partition`.
#[derive(Debug, Subcommand)]
pub enum PartitionCommand {
    /// List partitions with their leaders and replicas.
    #[command(visible_alias = "ls")]
    List {
        /// Only partitions of this topic.
        #[arg(long)]
        topic: Option<String>,
        /// Only pinned partitions, which the balancer does not move.
        #[arg(long)]
        pinned: bool,
    },
    /// Show the state of each replica of a partition.
    Describe {
        /// TOPIC/PARTITION.
        partition: PartitionArg,
    },
    /// Transfer a partition's leadership to another replica.
    Transfer(TransferArgs),
    /// Move a partition's replicas to other brokers.
    Move(reassign::MoveArgs),
    /// NOT SAFE: recover a partition from one replica, after a majority of its replicas is permanently lost.
    ///
    /// Records that only the other replicas hold are lost.
    Recover {
        /// TOPIC/PARTITION.
        #[arg(required_unless_present = "all")]
        partition: Option<PartitionArg>,
        /// Recover every leaderless partition.
        #[arg(long, conflicts_with = "partition")]
        all: bool,
        /// If no replica is reachable and readable, recreate the partition empty on another broker.
        #[arg(long)]
        empty: bool,
        #[command(flatten)]
        args: recovery::RecoverArgs,
    },
    /// Show whether a replica move is in progress, done, or superseded by a later move.
    Change {
        /// TOPIC/PARTITION.
        partition: PartitionArg,
        /// Change id printed by `partition move`.
        id: u64,
    },
}

/// The options of `raftline partition transfer`.
#[derive(Debug, Args)]
pub struct TransferArgs {
    /// TOPIC/PARTITION.
    partition: PartitionArg,
    /// Node id of the new leader [default: the most up-to-date follower].
    #[arg(long, value_name = "NODE")]
    to: Option<u32>,
}

/// Runs a partition subcommand.
///
/// # Errors
/// A request fails.
pub async fn run(common: &GlobalOptions, command: PartitionCommand) -> anyhow::Result<()> {
    let admin = common.client().await?.admin();
    match command {
        PartitionCommand::List { topic, pinned } => list(common, &admin, topic, pinned).await,
        PartitionCommand::Describe { partition } => describe(common, &admin, &partition).await,
        PartitionCommand::Transfer(args) => transfer(common, &admin, &args).await,
        PartitionCommand::Change { partition, id } => {
            reassign::outcome(common, &admin, &partition, id).await
        }
        PartitionCommand::Recover {
            partition: None,
            args,
            empty,
            ..
        } => recovery::partitions(common, None, args, empty).await,
        PartitionCommand::Recover {
            partition: Some(one),
            args,
            empty,
            ..
        } => {
            recovery::partitions(common, Some(lookup(&admin, &one).await?.group), args, empty).await
        }
        PartitionCommand::Move(args) => reassign::run(common, &admin, &args).await,
    }
}

async fn list(
    common: &GlobalOptions,
    admin: &Admin,
    topic: Option<String>,
    only_pinned: bool,
) -> anyhow::Result<()> {
    let metadata = admin.overview(topic.into_iter().collect()).await?;
    ensure_formed(&metadata)?;
    if let Some(error) = metadata
        .topics
        .iter()
        .find_map(|topic| topic.error.as_ref())
    {
        return Err(error.clone().into());
    }

    let backlogs = Backlogs::fetch(admin, &metadata).await;
    let topics = metadata.topics.iter();
    let all = topics.flat_map(|topic| {
        topic
            .partitions
            .iter()
            .filter(move |partition| partition.pinned || !only_pinned)
            .map(move |partition| (&topic.name, partition))
    });

    match common.output {
        OutputFormat::Json => {
            let documents: Vec<Value> = all.map(|(topic, partition)| json!({
                "topic": topic, "partition": partition.partition, "group": partition.group,
                "leader": partition.leader_node, "term": partition.term, "replicas": partition.replicas,
                "in_sync": partition.in_sync, "under_replicated": is_under_replicated(partition),
                "adding": partition.adding, "removing": partition.removing,
                    "change": partition.change,
                    "witnesses": partition.witnesses,
                    "pinned": partition.pinned,
                    "catching_up": backlogs.of_partitions([partition]).map(Backlog::json),
            })).collect();
            Ok(print_json(&documents)?)
        }
        OutputFormat::Text => {
            let rows: Vec<Vec<String>> = all
                .map(|(topic, partition)| {
                    vec![
                        format!("{topic}/{}", partition.partition),
                        output::node(partition.leader_node),
                        partition.term.to_string(),
                        replicas(partition),
                        output::nodes(&partition.in_sync),
                        format!(
                            "{}{}",
                            state(partition),
                            backlog_suffix(backlogs.of_partitions([partition]))
                        ),
                        partition.group.to_string(),
                    ]
                })
                .collect();

            Ok(print(&table(
                &[
                    "PARTITION",
                    ">LEADER",
                    ">TERM",
                    "REPLICAS",
                    "IN SYNC",
                    "STATE",
                    ">RAFT GROUP",
                ],
                &rows,
            ))?)
        }
    }
}

/// Formats a partition's list of replicas. A witness (a voter that stores no records) is listed last.
fn replicas(partition: &PartitionInfo) -> String {
    let (witnesses, others): (Vec<u32>, Vec<u32>) = partition
        .replicas
        .iter()
        .partition(|node| partition.witnesses.contains(node));

    if witnesses.is_empty() {
        output::nodes(&others)
    } else {
        format!(
            "{}, witness {}",
            output::nodes(&others),
            output::nodes(&witnesses)
        )
    }
}

fn state(partition: &PartitionInfo) -> &'static str {
    match partition.leader_node {
        None => "no leader",
        Some(_) if is_under_replicated(partition) => "under-replicated",
        Some(_) if is_moving(partition) => "moving",
        Some(_) => "ok",
    }
}

fn find(metadata: &ClusterMetadata, wanted: &PartitionArg) -> anyhow::Result<PartitionInfo> {
    let topic = metadata
        .topics
        .iter()
        .find(|topic| topic.name == wanted.topic);
    let Some(topic) = topic else {
        fail!(
            Code::UnknownTopic,
            "topic `{}` does not exist: see `raftline topic list`",
            wanted.topic
        );
    };

    match topic
        .partitions
        .iter()
        .find(|partition| partition.partition == wanted.partition.get())
    {
        Some(partition) => Ok(partition.clone()),
        None => fail!(
            Code::UnknownPartition,
            "topic `{}` has no partition {}: it has {}, numbered from 0",
            wanted.topic,
            wanted.partition,
            topic.partitions.len()
        ),
    }
}

async fn describe(
    common: &GlobalOptions,
    admin: &Admin,
    wanted: &PartitionArg,
) -> anyhow::Result<()> {
    let sight = take_snapshot(admin, common.deadline()).await?;
    let partition = find(&sight.metadata, wanted)?;
    let replicas: Vec<(u32, Option<&ReplicaStatus>)> = partition
        .replicas
        .iter()
        .map(|node| (*node, replica(&sight, *node, partition.group)))
        .collect();

    match common.output {
        OutputFormat::Json => {
            let documents: Vec<Value> = replicas
                .iter()
                .map(|(node, replica)| replica_json(*node, *replica))
                .collect();
            Ok(print_json(&json!({
                "topic": wanted.topic, "partition": wanted.partition.get(), "group": partition.group,
                "leader": partition.leader_node, "term": partition.term, "replicas": documents,
            }))?)
        }
        OutputFormat::Text => {
            let row = |(node, replica): &(u32, Option<&ReplicaStatus>)| {
                let mut row = replica_row(*node, *replica);
                if row[1] == "follower" && partition.witnesses.contains(node) {
                    "witness".clone_into(&mut row[1]);
                }
                row
            };
            let rows: Vec<Vec<String>> = replicas.iter().map(row).collect();

            let headings = [
                ">NODE",
                "ROLE",
                ">TERM",
                ">LAST INDEX",
                ">COMMIT INDEX",
                ">FSYNCED INDEX",
                ">START OFFSET",
                ">HIGH WATERMARK",
                "FAILURE",
            ];

            let leader = output::node(partition.leader_node);
            let text = table(&headings, &rows);
            Ok(print(&format!(
                "{}/{}, Raft group {}, leader {leader}\n\n{text}",
                wanted.topic, wanted.partition, partition.group
            ))?)
        }
    }
}

fn replica_json(node: u32, replica: Option<&ReplicaStatus>) -> Value {
    let Some(replica) = replica else {
        return json!({ "node": node, "role": null });
    };

    json!({
        "node": node,
        "role": replica.role,
        "term": replica.term,
        "leader": replica.leader_node,
        "last_index": replica.last_index,
        "commit_index": replica.commit_index,
        "durable_index": replica.durable_index,
        "start_offset": replica.start_offset,
        "high_watermark": replica.high_watermark,
        "last_stable_offset": replica.last_stable_offset,
        "end_offset": replica.end_offset,
        "failure": if replica.failure.is_empty() { None } else { Some(&replica.failure) },
    })
}

fn replica_row(node: u32, replica: Option<&ReplicaStatus>) -> Vec<String> {
    let Some(replica) = replica else {
        let mut row = vec![node.to_string(), "no answer".into()];
        row.extend((0..7).map(|_| String::new()));
        return row;
    };

    vec![
        node.to_string(),
        replica.role.clone(),
        replica.term.to_string(),
        replica.last_index.to_string(),
        replica.commit_index.to_string(),
        replica.durable_index.to_string(),
        replica.start_offset.to_string(),
        replica.high_watermark.to_string(),
        if replica.failure.is_empty() {
            String::new()
        } else {
            format!("{} is offline: {}", group_name(replica), replica.failure)
        },
    ]
}

async fn transfer(
    common: &GlobalOptions,
    admin: &Admin,
    args: &TransferArgs,
) -> anyhow::Result<()> {
    let PartitionArg { topic, partition } = &args.partition;
    let PartitionInfo {
        leader_node: before,
        term: term_before,
        ..
    } = lookup(admin, &args.partition).await?;

    // No transfer is needed if the target already leads.
    if args.to.is_none() || args.to != before {
        admin
            .transfer(topic, *partition, args.to.map(NodeId))
            .await?;
    }

    let begun = Instant::now();
    loop {
        let PartitionInfo {
            leader_node: now,
            term,
            replicas,
            ..
        } = lookup(admin, &args.partition).await?;
        let preferred = replicas.first().copied();
        let arrived = match args.to {
            Some(to) => now == Some(to),
            None => now.is_some() && now != before,
        };

        if arrived {
            let to = output::node(now);
            match common.output {
                OutputFormat::Json => print_json(&json!({
                    "topic": topic, "partition": partition.get(), "from": before, "to": now,
                }))?,
                OutputFormat::Text => {
                    let preferred = preferred.filter(|preferred| Some(*preferred) != now);
                    let hint = preferred.map_or_else(String::new, |preferred| {
                        format!(
                            ". The preferred leader is broker {preferred}, which may take over again. To \
                             prevent that, run `raftline partition move {topic}/{partition} --replicas \
                             NODE,...` and put broker {to} at the start of the list"
                        )
                    });
                    print(&format!(
                        "{topic}/{partition} is led by broker {to} now{hint}\n"
                    ))?;
                }
            }

            return Ok(());
        }

        if let (Some(to), Some(now)) = (args.to, now)
            && term > term_before
            && begun.elapsed() >= TRANSFER_WAIT
        {
            fail!(
                Code::Incomplete,
                "leadership of {topic}/{partition} moved to broker {now} instead of broker {to}. Try again \
                 once `raftline partition describe {topic}/{partition}` shows the replica on broker {to} \
                 online and caught up"
            );
        }

        if Instant::now() >= common.deadline() {
            fail!(
                Code::TimedOut,
                "the leadership transfer of {topic}/{partition} began, but after {} s broker {} still \
                 leads: try again, or see `raftline partition describe {topic}/{partition}`",
                common.timeout,
                output::node(now)
            );
        }

        tokio::time::sleep(POLL).await;
    }
}

/// How long a leadership transfer is given to reach its target. If another broker leads in a later term after this
/// time, the transfer has failed. An earlier sighting proves nothing, since that broker may have won an election from
/// before the transfer.
const TRANSFER_WAIT: Duration = Duration::from_secs(2);

/// The interval for polling the partition's leader.
const POLL: Duration = Duration::from_millis(50);

async fn lookup(admin: &Admin, wanted: &PartitionArg) -> anyhow::Result<PartitionInfo> {
    let metadata = admin.overview(vec![wanted.topic.clone()]).await?;
    if let Some(error) = metadata
        .topics
        .iter()
        .find_map(|topic| topic.error.as_ref())
    {
        return Err(error.clone().into());
    }

    find(&metadata, wanted)
}
