//! Reassigns many partitions, a few at a time, for `cluster add`, `drain` and `cancel` and for replication changes.

use super::balancer::{mark_drained, unmark_drained, warn_of_overfilling};
use super::placement::Assignment;
use super::plans::{MovePlan, is_limited_by_pins};
use crate::support::backlog::{Backlogs, backlog_suffix};
use crate::support::failure::{Code, fail, failure, require};
use crate::support::global_options::GlobalOptions;
use crate::support::output::{self, OutputFormat, print, print_json};
use crate::support::partitions::{check_destination, has_arrived};
use crate::support::requests::change_all;
use crate::support::snapshot::ensure_formed;
use crate::support::stalled_moves::StalledMoves;
use raftline_balancer::plan::Task;
use raftline_client::ErrorCode;
use raftline_client::Pinning;
use raftline_client::descriptions::{BrokerInfo, ClusterMetadata, PartitionInfo, TopicInfo};
use raftline_client::{Admin, MoveOptions};
use raftline_collections::CollectOrdered;
use raftline_proto::ids::{NodeId, PartitionIndex};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::time::Duration;
use tokio::time::Instant;

/// The kind of reassignment for a broker.
#[derive(Clone, Copy, Debug)]
pub enum Reassignment {
    /// Give the broker its share of the replicas.
    Add,
    /// Move all replicas off the broker.
    Drain,
    /// Cancel the moves to and from the broker.
    Cancel,
}

/// Moves replicas to or from a broker.
///
/// # Errors
/// A request fails, or no other broker can take some partitions.
pub async fn run(
    common: &GlobalOptions,
    shift: Reassignment,
    node: u32,
    no_wait: bool,
) -> anyhow::Result<()> {
    let admin = common.client().await?.admin();
    let metadata = admin.overview(Vec::new()).await?;
    ensure_formed(&metadata)?;

    // A broker whose disk was abandoned is no longer registered, but partitions may still list it.
    let mut partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
    if !partitions.any(|found| found.replicas.contains(&node)) {
        find_broker(&metadata, node)?;
    }

    let mut about = json!({ "node": node });
    let (moves, said) = match shift {
        Reassignment::Add if !find_broker(&metadata, node)?.alive => {
            fail!(
                Code::BrokerDown,
                "broker {node} does not answer: start it first, with --join if it is new"
            )
        }
        Reassignment::Add if is_limited_by_pins(&metadata, node) => {
            about["limited_by_pins"] = Value::from(true);
            output::note(&format!(
                "warning: broker {node} gets less than its fair share, because partitions whose replicas were \
                 assigned by hand are pinned. To unpin one, run `raftline partition move TOPIC/PARTITION \
                 --unpinned`. `raftline partition list --pinned` lists them"
            ));

            (
                prepare_add(&admin, &metadata, node).await,
                format!("broker {node} has all the replicas that it can get"),
            )
        }
        Reassignment::Add => (
            prepare_add(&admin, &metadata, node).await,
            format!("broker {node} has its fair share of the replicas"),
        ),
        Reassignment::Drain => (
            prepare_drain(&admin, &metadata, node).await?,
            format!("broker {node} has no partition replicas"),
        ),
        Reassignment::Cancel => return cancel(common, &admin, &metadata, node).await,
    };

    let mut moved = perform_moves(&admin, moves, no_wait).await?;
    if matches!(shift, Reassignment::Drain) {
        moved.extend(Assignment::leaving(&metadata, node));
        if !no_wait {
            until_empty(&admin, node).await?;
        }
    }

    print_moves(common, about, &moved, no_wait, &said)
}

/// Returns the broker with this node id.
///
/// # Errors
/// There is no such broker. The message lists the existing ones.
pub fn find_broker(metadata: &ClusterMetadata, node: u32) -> anyhow::Result<&BrokerInfo> {
    metadata
        .brokers
        .iter()
        .find(|broker| broker.node == node)
        .ok_or_else(|| {
            let known: Vec<u32> = metadata.brokers.iter().map(|broker| broker.node).collect();
            failure!(
                Code::UnknownBroker,
                "the cluster has no broker {node}: its brokers are {}",
                output::nodes(&known)
            )
        })
}

/// Moves a fair share of the replicas to a broker, and returns the number of partitions moved.
pub(super) async fn fill(
    admin: &Admin,
    metadata: &ClusterMetadata,
    node: u32,
) -> anyhow::Result<usize> {
    let moves = prepare_add(admin, metadata, node).await;
    Ok(perform_moves(admin, moves, false).await?.len())
}

/// Moves all replicas off a broker, and returns the number of partitions moved.
///
/// # Errors
/// A request fails, or no other broker can take some partitions.
pub async fn drain(admin: &Admin, metadata: &ClusterMetadata, node: u32) -> anyhow::Result<usize> {
    let moves = prepare_drain(admin, metadata, node).await?;
    let moved = perform_moves(admin, moves, false).await?;
    until_empty(admin, node).await?;
    Ok(moved.len() + Assignment::leaving(metadata, node).count())
}

/// Waits until the broker has no replicas. This can take longer than the drain's own moves: an earlier move may still
/// be running, or a replica may have to stay because its replacement was lost.
async fn until_empty(admin: &Admin, node: u32) -> anyhow::Result<()> {
    let mut said = Instant::now();
    loop {
        let metadata = admin.overview(Vec::new()).await?;
        let mut leaving = Assignment::leaving(&metadata, node);
        let Some(Assignment {
            topic,
            partition,
            replicas,
        }) = leaving.next()
        else {
            let mut partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
            require!(
                !partitions.any(|found| found.replicas.contains(&node)),
                Code::Incomplete,
                "broker {node} received new replicas while it was being drained. To prevent that, run `raftline \
                 cluster cordon {node}`, then retry"
            );
            return Ok(());
        };

        if said.elapsed() >= PROGRESS_INTERVAL {
            said = Instant::now();
            let left = 1 + leaving.count();
            let to = output::nodes(&replicas);
            let _ = writeln!(
                io::stderr(),
                "{left} replica(s) left on broker {node}; waiting for {topic}/{partition} to be copied to brokers {to}"
            );
        }

        tokio::time::sleep(POLL).await;
    }
}

/// Opens a drained broker again, and plans the moves that fill it.
async fn prepare_add(admin: &Admin, metadata: &ClusterMetadata, node: u32) -> Vec<Assignment> {
    unmark_drained(admin, node).await;

    let task = Task::Add(NodeId(node));
    MovePlan::fetch(admin, metadata, &task).await.moves
}

/// Plans the moves that empty a broker. If all are possible, marks the broker so that the balancer does not refill it.
async fn prepare_drain(
    admin: &Admin,
    metadata: &ClusterMetadata,
    node: u32,
) -> anyhow::Result<Vec<Assignment>> {
    let stuck = without_majority(metadata, node);
    require!(
        stuck.is_empty(),
        Code::BrokerDown,
        "nothing was moved, because too few replicas of {} are reachable. Start the brokers that are down, \
         then retry. If broker {node}'s disk is lost, run `raftline partition recover` for those partitions, \
         then `raftline cluster replace {node}`",
        abbreviate(&stuck)
    );

    let plan = MovePlan::fetch(admin, metadata, &Task::Drain(NodeId(node))).await;
    require!(
        plan.stuck.is_empty(),
        Code::NotEnoughBrokers,
        "broker {node} cannot be drained, because no other reachable, uncordoned broker can take its \
         replicas of {}. Nothing was moved. Add a broker (raftline broker --join), free disk space, or lower the replication \
         factor (raftline topic alter TOPIC --replication N)",
        abbreviate(&plan.stuck)
    );

    warn_of_overfilling(admin, &plan.forecasts).await;
    mark_drained(admin, node).await;
    Ok(plan.moves)
}

/// Returns the partitions on this broker that cannot be moved. Such a partition has no leader and cannot elect one,
/// because a majority of its replicas is down or no in-sync replica stores records.
fn without_majority(metadata: &ClusterMetadata, node: u32) -> Vec<String> {
    let answers = |node: &u32| {
        metadata
            .brokers
            .iter()
            .any(|broker| broker.node == *node && broker.alive)
    };
    let is_stuck = |found: &&PartitionInfo| {
        let voters = found
            .replicas
            .iter()
            .filter(|node| !found.adding.contains(node));
        let is_led = found.leader_node.as_ref().is_some_and(answers);
        let has_no_copy = found
            .in_sync
            .iter()
            .all(|node| found.witnesses.contains(node));

        let are_too_few = voters.clone().filter(|node| answers(node)).count() * 2 <= voters.count();
        found.replicas.contains(&node) && !is_led && (are_too_few || has_no_copy)
    };

    let of_topic = |topic: &TopicInfo| {
        let stuck = topic.partitions.iter().filter(is_stuck);
        stuck
            .map(|found| format!("{}/{}", topic.name, found.partition))
            .collect::<Vec<_>>()
    };
    metadata.topics.iter().flat_map(of_topic).collect()
}

fn abbreviate(names: &[String]) -> String {
    match names.split_at_checked(PARTITIONS_NAMED_MAX) {
        Some((first, more @ [_, ..])) => format!("{} and {} more", first.join(", "), more.len()),
        _ => names.join(", "),
    }
}

/// Changes a topic's replication factor to `count`.
///
/// # Errors
/// A request fails, or there are too few brokers.
pub async fn replicate(
    common: &GlobalOptions,
    admin: &Admin,
    topic: &str,
    count: u32,
    no_wait: bool,
) -> anyhow::Result<()> {
    let moves = plan_replication(admin, topic, count).await?;
    let moved = perform_moves(admin, moves, no_wait).await?;
    let said = format!(
        "each partition of {topic} has {}",
        crate::support::output::counted(count, "replica")
    );
    print_moves(
        common,
        json!({ "topic": topic, "replication": count }),
        &moved,
        no_wait,
        &said,
    )
}

/// Returns the moves that give each partition of a topic `count` replicas.
pub(crate) async fn plan_replication(
    admin: &Admin,
    topic: &str,
    count: u32,
) -> anyhow::Result<Vec<Assignment>> {
    let metadata = admin.overview(Vec::new()).await?;
    ensure_formed(&metadata)?;
    if metadata.topics.iter().all(|known| known.name != topic) {
        fail!(
            Code::UnknownTopic,
            "topic `{topic}` does not exist: see `raftline topic list`"
        );
    }

    let task = Task::Replicate {
        topic: topic.to_owned(),
        count: count as usize,
    };
    let plan = MovePlan::fetch(admin, &metadata, &task).await;
    if let Some(most) = plan.possible_replicas {
        fail!(
            Code::NotEnoughBrokers,
            "a replication factor of {count} needs {count} reachable brokers, but there are only {most}"
        );
    }

    // The plan counts an unfinished move as done. A repeated command has to wait for it.
    let mut moves = plan.moves;
    let planned: BTreeSet<u32> = moves.iter().map(|placed| placed.partition).collect_set();
    moves.extend(
        Assignment::unfinished(&metadata, topic)
            .filter(|placed| !planned.contains(&placed.partition)),
    );

    Ok(moves)
}

async fn cancel(
    common: &GlobalOptions,
    admin: &Admin,
    metadata: &ClusterMetadata,
    node: u32,
) -> anyhow::Result<()> {
    let mut moving = Vec::new();
    for topic in &metadata.topics {
        let of_node = |found: &&PartitionInfo| {
            [&found.adding, &found.removing, &found.awaited]
                .iter()
                .any(|nodes| nodes.contains(&node))
        };
        moving.extend(
            topic
                .partitions
                .iter()
                .filter(of_node)
                .map(|found| (&topic.name, found.partition)),
        );
    }

    let cancellations = moving.iter().map(async |(topic, partition)| {
        match admin
            .move_partition(topic, PartitionIndex(*partition), &[])
            .await
        {
            Err(error) if error.code() == Some(ErrorCode::InvalidRequest) => {
                Ok(Err(error.to_string()))
            }
            result => result.map(|()| Ok(format!("{topic}/{partition}"))),
        }
    });

    let mut taken_back = Vec::new();
    let mut refused = Vec::new();
    for result in change_all(cancellations, Result::is_err).await {
        match result? {
            Ok(partition) => taken_back.push(partition),
            Err(refusal) => refused.push(refusal),
        }
    }

    unmark_drained(admin, node).await;

    match common.output {
        OutputFormat::Json => print_json(&json!({ "node": node, "taken_back": taken_back }))?,
        OutputFormat::Text if taken_back.is_empty() && !refused.is_empty() => {}
        OutputFormat::Text if taken_back.is_empty() => {
            print(&format!(
                "Nothing to cancel: no replicas are moving to or from broker {node}\n"
            ))?;
        }
        OutputFormat::Text => print(&format!("Cancelled moves: {}\n", taken_back.join(", ")))?,
    }

    require!(
        refused.is_empty(),
        Code::Incomplete,
        "{}",
        refused.join("\n")
    );
    Ok(())
}

/// Performs the partition moves, waits until they are complete, and returns the list of moves. With `no_wait`, returns
/// as soon as all have started.
async fn perform_moves(
    admin: &Admin,
    moves: Vec<Assignment>,
    no_wait: bool,
) -> anyhow::Result<Vec<Assignment>> {
    let mut waiting = moves.iter();
    let mut under_way: Vec<&Assignment> = Vec::new();
    let mut done: usize = 0;
    let mut said = Instant::now();
    let mut stalled = StalledMoves::default();

    loop {
        while no_wait || under_way.len() < CONCURRENT_MOVES_MAX {
            let Some(next) = waiting.next() else { break };

            let Assignment {
                topic,
                partition,
                replicas,
            } = next;
            let replicas: Vec<NodeId> = replicas.iter().copied().map(NodeId).collect();
            let options = MoveOptions::default()
                .witness(None)
                .pinning(Pinning::Unchanged);

            let asked = admin
                .move_with(topic, PartitionIndex(*partition), &replicas, options)
                .await;
            asked.map_err(|error| {
                failure!(
                    Code::of(&error),
                    "failed to move {topic}/{partition}: {error}\n{done} of {} partitions are moved and {} are in \
                     progress. Once the cause is fixed, run the command again to move the rest",
                    moves.len(),
                    under_way.len()
                )
            })?;

            under_way.push(next);
        }

        if no_wait || under_way.is_empty() {
            return Ok(moves);
        }

        tokio::time::sleep(POLL).await;
        let mut topics: Vec<String> = under_way
            .iter()
            .map(|placed| placed.topic.clone())
            .collect();
        topics.dedup();

        let metadata = admin.overview(topics).await?;
        let find = |placed: &Assignment| {
            let topic = metadata
                .topics
                .iter()
                .find(|topic| topic.name == placed.topic)?;
            topic
                .partitions
                .iter()
                .find(|found| found.partition == placed.partition)
        };

        for placed in &under_way {
            find(placed).map_or(Ok(()), |found| {
                check_destination(&placed.topic, found, &placed.replicas)
            })?;
        }

        let before = under_way.len();
        // A partition that was deleted meanwhile counts as done.
        under_way.retain(|placed| find(placed).is_some_and(|found| !has_arrived(found)));
        done += before - under_way.len();

        if said.elapsed() >= PROGRESS_INTERVAL && !under_way.is_empty() {
            for (placed, found) in under_way
                .iter()
                .filter_map(|placed| Some((placed, find(placed)?)))
            {
                stalled.check(admin, &placed.topic, found).await?;
            }

            let backlog = backlog_suffix(
                Backlogs::fetch(admin, &metadata)
                    .await
                    .of_partitions(metadata.topics.iter().flat_map(|topic| &topic.partitions)),
            );

            said = Instant::now();
            let _ = writeln!(
                io::stderr(),
                "{done} of {} partitions are moved, {} in progress{backlog}",
                moves.len(),
                under_way.len()
            );
        }
    }
}

fn print_moves(
    common: &GlobalOptions,
    mut about: Value,
    moved: &[Assignment],
    no_wait: bool,
    said: &str,
) -> anyhow::Result<()> {
    match common.output {
        OutputFormat::Json => {
            let moves = moved.iter().map(|placed| {
                json!({ "topic": placed.topic, "partition": placed.partition, "replicas": placed.replicas })
            });
            about["moved"] = moves.collect();
            about["done"] = Value::from(!no_wait || moved.is_empty());
            print_json(&about)?;
        }
        OutputFormat::Text if moved.is_empty() => print(&format!("Nothing to move: {said}\n"))?,
        OutputFormat::Text if no_wait => print(&format!(
            "Moving {} partitions: follow the progress with `raftline partition list`\n",
            moved.len()
        ))?,
        OutputFormat::Text => print(&format!("{said} now; partitions moved: {}\n", moved.len()))?,
    }

    Ok(())
}

/// The number of concurrent partition moves.
const CONCURRENT_MOVES_MAX: usize = 8;

/// The maximum number of stuck partitions named in an error.
const PARTITIONS_NAMED_MAX: usize = 5;

/// The interval for polling the progress of the moves.
const POLL: Duration = Duration::from_millis(200);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
