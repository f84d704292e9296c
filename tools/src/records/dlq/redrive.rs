//! `raftline dlq redrive`: its options and messages.

use super::cluster::{ClientCluster, explain};
use super::progress;
use crate::support::failure::{Code, failure};
use crate::support::global_options::GlobalOptions;
use crate::support::output::{count, note};
use anyhow::Context as _;
use clap::Args;
use raftline_client::{
    Client, Offset, PartitionIndex, ProducerConfig, TransactionConfig, TransactionError,
};
use raftline_redrive::{Obstacle, Redrive, RedriveError, RedriveOptions, Totals, transactional_id};
use serde_json::json;

/// The options of `raftline dlq redrive`.
#[derive(Debug, Args)]
pub struct RedriveArgs {
    /// Dead-letter topic whose records to resend.
    topic: String,
    /// Resend only this dead-letter record, as `dlq list` names it. May be repeated.
    #[arg(long, value_name = "PARTITION@OFFSET", value_delimiter = ',', value_parser = parse_letter)]
    letter: Vec<(PartitionIndex, Offset)>,
    /// Resend only to this source topic, and trust the dead-letter records that name it. May be repeated.
    #[arg(long, value_name = "TOPIC")]
    to: Vec<String>,
    /// Stop after this many records.
    #[arg(long, short = 'n', value_name = "COUNT")]
    number: Option<u64>,
    /// Skip dead-letter records that cannot be resent, instead of stopping: for example, one that only points to a
    /// record that has since been deleted. Later redrives skip them too.
    #[arg(long)]
    skip_missing: bool,
    /// Show what would be redriven, and change nothing.
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn run(
    common: &GlobalOptions,
    client: &Client,
    args: RedriveArgs,
) -> anyhow::Result<()> {
    progress::check_name(&args.topic)?;
    client.admin().describe_topic(&args.topic).await?;

    let mut cluster = ClientCluster {
        common,
        client,
        producer: None,
        skips_missing: args.skip_missing,
    };
    if !args.dry_run {
        progress::create_topic(client).await?;
        let sending = ProducerConfig::default().delivery_timeout(common.timeout());
        let config = TransactionConfig::default().producer(sending);
        cluster.producer = Some(
            client
                .transactional_producer(transactional_id(&args.topic), config)
                .await?,
        );
    }

    let options = RedriveOptions {
        topic: args.topic.clone(),
        chosen: args.letter.iter().copied().collect(),
        trusted: args.to.clone(),
        records_max: args.number,
    };
    let mut redrive = Redrive::new(cluster, options);
    let result = Box::pin(async {
        let progress = if args.dry_run {
            progress::read(common, client).await?
        } else {
            progress::read_existing(common, client).await?
        };
        let partitions = progress::partitions(&progress, client, &args.topic).await?;

        redrive
            .run(partitions)
            .await
            .map_err(|error| failure_of(error, &args.topic))
    })
    .await;

    let committed = redrive.committed;
    if let Some(producer) = redrive.cluster.producer {
        // This only aborts a failed transaction, which the next redrive would do too.
        drop(producer.close().await);
    }

    let done = if args.dry_run {
        "would be redriven"
    } else {
        "were redriven"
    };
    result.with_context(|| format!("stopped after {} records {done}", count(committed.total())))?;
    print(&committed, common, &args)
}

fn failure_of(error: RedriveError<anyhow::Error>, topic: &str) -> anyhow::Error {
    match error {
        RedriveError::Request(error) => match error.downcast_ref() {
            Some(TransactionError::Fenced { .. }) => failure!(
                Code::of(error.as_ref()),
                "another `dlq redrive` of {topic} was started, and has taken over from this one"
            ),
            _ => error,
        },
        RedriveError::NoLetter(partition, offset) => failure!(
            Code::NotFound,
            "{partition} has no dead-letter record at offset {offset}: see `raftline dlq list {topic}`"
        ),
        RedriveError::Blocked(partition, offset, obstacle) => {
            let code = match obstacle {
                Obstacle::Missing(_) | Obstacle::Stale(_) => Code::InvalidInput,
                Obstacle::Unverified { .. } => Code::NotAuthorized,
            };

            failure!(
                code,
                "the dead-letter record at offset {offset} of {partition} cannot be redriven, because {}. \
                 To skip it, add --skip-missing",
                explain(&obstacle)
            )
        }
    }
}

fn parse_letter(text: &str) -> Result<(PartitionIndex, Offset), &'static str> {
    text.split_once('@')
        .and_then(|(partition, offset)| {
            Some((
                PartitionIndex(partition.parse().ok()?),
                Offset(offset.parse().ok()?),
            ))
        })
        .ok_or("expected a partition and an offset, such as 0@17")
}

fn print(totals: &Totals, common: &GlobalOptions, args: &RedriveArgs) -> anyhow::Result<()> {
    let (verb, skip) = if args.dry_run {
        ("Would redrive", "Would skip")
    } else {
        ("Redrove", "Skipped")
    };

    let counted = |number, noun| {
        format!(
            "{} {noun}{}",
            count(number),
            if number == 1 { "" } else { "s" }
        )
    };

    let mut lines = Vec::new();
    for (topic, records) in &totals.records {
        lines.push(format!("{verb} {} to {topic}", counted(*records, "record")));
    }

    for (number, why) in [
        (
            totals.duplicates,
            "that duplicated records already redriven",
        ),
        (
            totals.missing,
            "that cannot be redriven: the warnings above say why",
        ),
    ] {
        lines.extend(
            (number > 0).then(|| format!("{skip} {} {why}", counted(number, "dead-letter record"))),
        );
    }

    if lines.is_empty() {
        let why = if args.number == Some(0) {
            ""
        } else {
            ", because none are waiting"
        };
        lines.push(format!("No records were redriven from {}{why}", args.topic));
    }

    let topics: Vec<_> = totals
        .records
        .iter()
        .map(|(topic, records)| json!({ "topic": &**topic, "records": records }))
        .collect();
    let document = json!({
        "topic": args.topic, "redriven": !args.dry_run, "records": totals.total(), "destinations": topics,
        "duplicates": totals.duplicates, "missing": totals.missing,
    });
    common.print(&(lines.join("\n") + "\n"), &document)?;

    if !totals.records.is_empty() {
        note(
            "note: a redriven record is a new record in its topic. Every share group and consumer group of that \
                 topic receives it again, not only the group that gave up on it",
        );
    }

    Ok(())
}
