//! `raftline explain`: diagnoses a problem, and prints its cause in one sentence with the evidence. It changes nothing.

mod bucket;
mod explanation;
mod hot_spots;
mod lag;
mod latency;
mod open_transaction;
mod partition;

use crate::support::failure::{Code, failure};
use crate::support::global_options::GlobalOptions;
use crate::support::health::Health;
use crate::support::output::brokers;
use crate::support::output::printable;
use crate::support::partitions::PartitionArg;
use crate::support::snapshot::{ClusterSnapshot, take_snapshot};
use crate::support::timeouts;
use clap::Subcommand;
use explanation::Explanation;
use raftline_client::Admin;
use std::time::Duration;
use tokio::time::Instant;

/// The subcommands of `raftline explain`.
#[derive(Debug, Subcommand)]
pub enum ExplainCommand {
    /// Explain why a partition is leaderless, rejects writes or is under-replicated.
    Partition {
        /// TOPIC/PARTITION
        partition: PartitionArg,
    },
    /// Explain why a consumer group lags and whether it is catching up.
    Lag {
        /// The consumer group id.
        group: String,
        /// Seconds to observe the group. Must exceed its commit interval.
        #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = crate::support::units::whole_seconds(1..=3600))]
        window: u64,
    },
    /// Explain a topic's produce latency.
    Latency {
        /// The topic whose produce latency to explain.
        topic: String,
        /// Seconds to observe the producers.
        #[arg(long, value_name = "SECONDS", default_value_t = 3, value_parser = crate::support::units::whole_seconds(1..=3600))]
        window: u64,
    },
    /// Explain the problems that `cluster health` reports.
    Unhealthy,
}

/// Runs a diagnosis. Finding a problem is a successful result.
///
/// # Errors
/// No broker responded, or the partition, group or topic does not exist.
pub async fn run(common: &GlobalOptions, command: ExplainCommand) -> anyhow::Result<()> {
    let admin = timeouts::bounded(common, common.client()).await?.admin();
    let found = match command {
        ExplainCommand::Partition { partition } => {
            of_partition(common, &admin, &partition.topic, partition.partition.0).await?
        }
        ExplainCommand::Lag { group, window } => {
            lag::explain(common, &admin, &group, Duration::from_secs(window)).await?
        }
        ExplainCommand::Latency { topic, window } => {
            let mut found =
                latency::explain(common, &admin, &topic, Duration::from_secs(window)).await?;
            hot_spots::add(&admin, &topic, None, &mut found).await;
            found
        }
        ExplainCommand::Unhealthy => {
            let mut found = of_cluster(&take_snapshot(&admin, common.deadline()).await?);
            if found.cause == "none" {
                hot_spots::add(&admin, "", None, &mut found).await;
            }
            found
        }
    };

    let evidence: String = found
        .evidence
        .iter()
        .map(|line| format!("  {}\n", printable(line)))
        .collect();

    common.print(
        &format!("{}.\n{evidence}", printable(&found.sentence)),
        &serde_json::to_value(&found)?,
    )
}

async fn of_partition(
    common: &GlobalOptions,
    admin: &Admin,
    topic: &str,
    index: u32,
) -> anyhow::Result<Explanation> {
    let sight = take_snapshot(admin, Instant::now() + common.time_left()).await?;
    let missing = |code| {
        failure!(
            code,
            "partition {topic}/{index} does not exist: see `raftline partition list`"
        )
    };

    let described = sight
        .metadata
        .topics
        .iter()
        .find(|it| it.name == topic)
        .ok_or_else(|| missing(Code::UnknownTopic))?;
    let found = described
        .partitions
        .get(index as usize)
        .ok_or_else(|| missing(Code::UnknownPartition))?;

    let mut explanation = partition::explain(&sight, topic, found);
    if found.leader_node.is_some() {
        Box::pin(bucket::add_uploads(admin, topic, index, &mut explanation)).await;
        hot_spots::add(admin, topic, Some(index), &mut explanation).await;
    }

    Ok(explanation)
}

fn of_cluster(sight: &ClusterSnapshot) -> Explanation {
    let mut explanation = unhealthy(sight);
    let warnings = Health::of(sight).warnings;

    if explanation.cause == "none"
        && let Some((cause, warning)) = bucket::worst(&warnings)
    {
        explanation.cause = cause;
        explanation.sentence = format!("The brokers and partitions are healthy, but on {warning}");
    }

    explanation
}

fn unhealthy(sight: &ClusterSnapshot) -> Explanation {
    let Health { problems, warnings } = Health::of(sight);
    let problems = raftline_admin::findings::messages(&problems);
    let all: Vec<_> = sight
        .metadata
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|it| (&*topic.name, it)))
        .collect();
    let leaderless: Vec<_> = all
        .iter()
        .filter(|(_, it)| it.leader_node.is_none())
        .collect();

    let down: Vec<u32> = sight
        .nodes
        .iter()
        .filter(|(_, status)| status.is_err())
        .map(|(node, _)| *node)
        .collect();
    let (cause, sentence) = if let Some((topic, first)) = leaderless
        .iter()
        .min_by_key(|(topic, _)| topic.starts_with("__"))
    {
        (
            "no-leader",
            format!(
                "{} of {} partitions are unavailable. {}",
                leaderless.len(),
                all.len(),
                partition::explain(sight, topic, first).sentence
            ),
        )
    } else if !down.is_empty() {
        let lacking = all
            .iter()
            .filter(|(_, it)| it.replicas.iter().any(|node| down.contains(node)))
            .count();
        let who = brokers(&down);
        let verb = if down.len() == 1 { "is" } else { "are" };

        (
            "broker-down",
            format!(
                "The cluster is not healthy because {who} {verb} down. Every partition has a leader, but \
                 {lacking} of {} partitions have a replica on a broker that is down",
                all.len()
            ),
        )
    } else if let Some(first) = problems.first() {
        (
            "broker-unwell",
            format!("Every broker is up and every partition has a leader, but {first}"),
        )
    } else {
        ("none", "The cluster is healthy: every broker is up, and every partition has a leader and all its replicas".to_owned())
    };

    let evidence = problems
        .into_iter()
        .chain(warnings.iter().map(|warning| format!("warning: {warning}")))
        .collect();

    Explanation {
        cause,
        sentence,
        evidence,
    }
}
