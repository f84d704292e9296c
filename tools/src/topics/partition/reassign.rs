//! `raftline partition move` and `partition change`: reassign one partition's replicas, and report the progress.

use super::lookup;
use crate::support::backlog::{Backlogs, backlog_suffix};
use crate::support::failure::{Code, require};
use crate::support::global_options::GlobalOptions;
use crate::support::output::{self, OutputFormat, print, print_json};
use crate::support::partitions::{PartitionArg, check_destination, destination, has_arrived};
use crate::support::stalled_moves::StalledMoves;
use clap::Args;
use raftline_client::Pinning;
use raftline_client::{Admin, MoveOptions};
use raftline_proto::ids::NodeId;
use serde_json::json;
use std::io::{self, Write as _};
use std::time::Duration;
use tokio::time::Instant;

/// The options of `raftline partition move`.
#[derive(Debug, Args)]
pub struct MoveArgs {
    /// TOPIC/PARTITION.
    partition: PartitionArg,
    /// Target brokers, preferred leader first, for example 4,1,2. This pins the partition: the balancer leaves it
    /// alone, even on a lost broker.
    #[arg(
        long,
        value_name = "NODE,...",
        value_delimiter = ',',
        required_unless_present_any = ["cancel", "unpinned"]
    )]
    replicas: Vec<u32>,
    /// Add this broker as a witness, which votes but stores no records and never leads. A broker cannot switch between
    /// being a witness and a normal replica of the same partition.
    #[arg(
        long,
        value_name = "NODE",
        conflicts_with = "cancel",
        requires = "replicas"
    )]
    witness: Option<u32>,
    /// Let the cluster move the replicas and change the preferred leader later. Without --replicas, unpin the partition
    /// where it is.
    #[arg(long, conflicts_with = "cancel")]
    unpinned: bool,
    /// Cancel the move in progress.
    #[arg(long, conflicts_with = "replicas")]
    cancel: bool,
    /// Do not wait for the replicas to move.
    #[arg(long)]
    no_wait: bool,
}

pub(super) async fn run(
    common: &GlobalOptions,
    admin: &Admin,
    args: &MoveArgs,
) -> anyhow::Result<()> {
    let PartitionArg { topic, partition } = &args.partition;
    if args.unpinned && args.replicas.is_empty() {
        return unpin(common, admin, &args.partition).await;
    }

    let replicas: Vec<NodeId> = args.replicas.iter().copied().map(NodeId).collect();
    let pinning = if args.unpinned {
        Pinning::Unpinned
    } else {
        Pinning::Pinned
    };

    admin
        .move_with(
            topic,
            *partition,
            &replicas,
            MoveOptions::default()
                .witness(args.witness.map(NodeId))
                .pinning(pinning),
        )
        .await?;

    let mut say_at = Instant::now();
    let mut stalled = StalledMoves::default();
    let mut info = lookup(admin, &args.partition).await?;
    let change = info.change;

    while !has_arrived(&info) && !args.no_wait {
        if Instant::now() >= say_at {
            say_at = Instant::now() + PROGRESS_INTERVAL;
            stalled.check(admin, topic, &info).await?;
            let backlog = backlog_suffix(
                Backlogs::fetch(admin, &admin.overview(vec![topic.clone()]).await?)
                    .await
                    .of_partitions([&info]),
            );

            let adding = if info.adding.is_empty() {
                &info.awaited
            } else {
                &info.adding
            };
            let adding = output::brokers(adding);
            let removing = output::brokers(&info.removing);
            let _ = writeln!(
                io::stderr(),
                "{topic}/{partition}: adding {adding}, removing {removing}{backlog}"
            );
        }

        tokio::time::sleep(POLL).await;
        info = lookup(admin, &args.partition).await?;
    }

    if !args.replicas.is_empty() {
        let asked: Vec<u32> = args.replicas.iter().copied().chain(args.witness).collect();
        check_destination(topic, &info, &asked)?;
    }

    let is_there = has_arrived(&info);
    let wanted = destination(&info);
    match common.output {
        OutputFormat::Json => print_json(&json!({
            "topic": topic, "partition": partition.get(), "replicas": wanted, "adding": info.adding,
            "removing": info.removing, "done": is_there, "change": change,
        }))?,
        OutputFormat::Text if is_there => {
            print(&format!(
                "the replicas of {topic}/{partition} are on {} now\n",
                output::nodes(&wanted)
            ))?;
        }
        OutputFormat::Text => print(&format!(
            "Moving the replicas of {topic}/{partition} to {} (change id {change}). To see the progress, run \
             `raftline partition change {topic}/{partition} {change}`\n",
            output::brokers(&wanted)
        ))?,
    }

    if info.pinned && !args.cancel && matches!(common.output, OutputFormat::Text) {
        output::note(&format!(
            "{topic}/{partition} is pinned: the balancer leaves it alone, even on a lost broker. To unpin it, run \
             `raftline partition move {topic}/{partition} --unpinned`"
        ));
    }

    Ok(())
}

/// Unpins a partition without changing its destination.
async fn unpin(common: &GlobalOptions, admin: &Admin, wanted: &PartitionArg) -> anyhow::Result<()> {
    let PartitionArg { topic, partition } = wanted;
    let info = lookup(admin, wanted).await?;

    if info.pinned {
        let replicas: Vec<NodeId> = destination(&info).into_iter().map(NodeId).collect();
        let options = MoveOptions::default().pinning(Pinning::Unpinned);
        admin
            .move_with(topic, *partition, &replicas, options)
            .await?;
    }

    common.print(
        &format!("{topic}/{partition} is unpinned, so the balancer may move it\n"),
        &json!({ "topic": topic, "partition": partition.get(), "pinned": false }),
    )
}

pub(super) async fn outcome(
    common: &GlobalOptions,
    admin: &Admin,
    wanted: &PartitionArg,
    id: u64,
) -> anyhow::Result<()> {
    let PartitionArg { topic, partition } = wanted;
    let info = lookup(admin, wanted).await?;
    let last = info.change;
    require!(
        (1..=last).contains(&id),
        Code::NotFound,
        "{topic}/{partition} has no change with id {id}. Use the id that `partition move` printed. The latest \
         id is {last}"
    );

    let outcome = match (id < last, has_arrived(&info)) {
        (true, _) => "superseded",
        (false, false) => "under way",
        (false, true) => "done",
    };

    let target = if has_arrived(&info) {
        String::new()
    } else {
        format!("; target replicas: {}", output::nodes(&destination(&info)))
    };

    common.print(
        &format!(
            "the move of {topic}/{partition} with change id {id} is {outcome}; current replicas: {}{target}\n",
            output::nodes(&info.replicas)
        ),
        &json!({ "change": id, "outcome": outcome, "last": last, "replicas": info.replicas }),
    )
}

/// The interval for polling the progress of the move.
const POLL: Duration = Duration::from_millis(200);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
