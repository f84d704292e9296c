//! `raftline partition move` and `partition change`: reassign one partition's replicas, and report the progress.

use super::{PartitionArg, lookup};
use crate::operations::cluster::backlog::{Backlogs, backlog_suffix};
use crate::support::failure::{Code, require};
use crate::support::global_options::GlobalOptions;
use crate::support::output::{self, OutputFormat, print, print_json};
use clap::Args;
use raftline_client::Pinning;
use raftline_client::descriptions::PartitionInfo;
use raftline_client::{Admin, MoveOptions};
use raftline_proto::ids::NodeId;
use serde_json::json;
use std::collections::BTreeSet;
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
    let mut stalled = super::StalledMoves::default();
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

/// Returns the replicas that the partition should have once any move is complete.
pub(crate) fn destination(partition: &PartitionInfo) -> Vec<u32> {
    match &partition.destination[..] {
        [] => partition
            .replicas
            .iter()
            .copied()
            .filter(|node| !partition.removing.contains(node))
            .collect(),
        told => told.to_vec(),
    }
}

/// Checks that a partition is still moving to the `asked` replicas, or has reached them.
///
/// # Errors
/// Another request replaced the move, or the cluster cancelled it in order to restore a lost or corrupt replica.
pub(crate) fn check_destination(
    topic: &str,
    partition: &PartitionInfo,
    asked: &[u32],
) -> anyhow::Result<()> {
    let aim = destination(partition);
    let is_there = aim.iter().collect::<BTreeSet<_>>() == asked.iter().collect();
    require!(
        is_there || is_moving(partition),
        Code::Cancelled,
        "the move of {topic}/{} was cancelled, by an operator or to rebuild a damaged replica. Its replicas \
         are on {}. Run the command again once `raftline cluster health` prints `healthy`",
        partition.partition,
        output::brokers(&aim)
    );
    Ok(())
}

/// Returns true if exactly the desired brokers have replicas of the partition.
pub(crate) fn has_arrived(partition: &PartitionInfo) -> bool {
    !is_moving(partition) && partition.awaited.is_empty()
}

/// Returns true if replicas are being added or removed.
pub(crate) fn is_moving(partition: &PartitionInfo) -> bool {
    !(partition.adding.is_empty() && partition.removing.is_empty())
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

    Ok(match common.output {
        OutputFormat::Json => print_json(
            &json!({ "change": id, "outcome": outcome, "last": last, "replicas": info.replicas }),
        ),
        OutputFormat::Text => {
            let target = if has_arrived(&info) {
                String::new()
            } else {
                format!("; target replicas: {}", output::nodes(&destination(&info)))
            };
            print(&format!(
                "the move of {topic}/{partition} with change id {id} is {outcome}; current replicas: {}{target}\n",
                output::nodes(&info.replicas)
            ))
        }
    }?)
}

/// The interval for polling the progress of the move.
const POLL: Duration = Duration::from_millis(200);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn move_is_not_done_while_a_broker_is_awaited_or_if_it_ended_elsewhere() {
        let there = PartitionInfo::default()
            .replicas(vec![1, 2])
            .destination(vec![1, 2]);
        assert!(has_arrived(&there) && check_destination("t", &there, &[2, 1]).is_ok());
        assert!(check_destination("t", &there, &[1, 3]).is_err());
        assert!(!has_arrived(&there.awaited(vec![2])));
    }
}
