//! `raftline dlq`: lists the dead letters of share groups, and sends their records back. The logic of a redrive is in
//! the crate `raftline-redrive`, which the console shares.

mod cluster;
mod conversions;
mod progress;
pub(super) mod reader;
mod redrive;

use crate::support::format::put_bytes;
use crate::support::global_options::GlobalOptions;
use crate::support::output::{self, note, table};
use crate::support::time::format_time;
use clap::{Args, Subcommand};
use raftline_client::{Client, Isolation};
use raftline_collections::Order;
use raftline_redrive::ConsumedRecord;
use raftline_redrive::letter::{self, Origin};
use raftline_shard::controller::group_configs::DEAD_LETTER_PREFIX;
use reader::RangeReader;
use serde_json::{Value, json};

/// The subcommands of `raftline dlq`.
#[derive(Debug, Subcommand)]
pub enum DlqCommand {
    /// List the dead-letter topics, or one topic's dead-letter records that have not been redriven (resent) yet.
    #[command(visible_alias = "ls")]
    List(LetterListArgs),
    /// Resend dead-letter records to their source topics. Every group that reads those topics receives them again.
    Redrive(redrive::RedriveArgs),
}

/// The options of `raftline dlq list`.
#[derive(Debug, Args)]
pub struct LetterListArgs {
    /// Dead-letter topic whose records to list.
    topic: Option<String>,
    /// Only the dead-letter records of this share group.
    #[arg(long, short, value_name = "GROUP", requires = "topic")]
    group: Option<String>,
    /// Also list the records that `dlq redrive` has already handled.
    #[arg(long, requires = "topic")]
    all: bool,
    /// List at most this many records.
    #[arg(long, short = 'n', value_name = "COUNT", default_value_t = 1000)]
    number: usize,
}

/// Runs a subcommand of `raftline dlq`. `--timeout` applies to each request, and to each wait for a record.
///
/// # Errors
/// A request fails, or a letter cannot be redriven.
pub async fn run(common: &GlobalOptions, command: DlqCommand) -> anyhow::Result<()> {
    let client = &common.client().await?;
    match command {
        DlqCommand::List(args) => match &args.topic {
            Some(topic) => list_letters(common, client, topic, &args).await,
            None => list_topics(common, client).await,
        },
        DlqCommand::Redrive(args) => Box::pin(redrive::run(common, client, args)).await,
    }
}

async fn list_topics(common: &GlobalOptions, client: &Client) -> anyhow::Result<()> {
    let progress = progress::read(common, client).await?;
    let mut topics = client.admin().cluster(Vec::new()).await?.topics;
    topics.retain(|topic| topic.name.starts_with(DEAD_LETTER_PREFIX));
    topics.order_by(|one, other| one.name.cmp(&other.name));

    let mut rows = Vec::new();
    let mut documents = Vec::new();
    for topic in topics {
        let partitions = progress::partitions(&progress, client, &topic.name).await?;
        let letters: u64 = partitions.iter().map(|it| it.end.since(it.start)).sum();
        let waiting: u64 = partitions.iter().map(|it| it.waiting()).sum();
        documents.push(json!({ "topic": topic.name, "letters": letters, "not_redriven": waiting }));
        rows.push(vec![topic.name, letters.to_string(), waiting.to_string()]);
    }

    common.print(
        &table(&["TOPIC", ">LETTERS", ">NOT REDRIVEN"], &rows),
        &documents.into(),
    )
}

async fn list_letters(
    common: &GlobalOptions,
    client: &Client,
    topic: &str,
    args: &LetterListArgs,
) -> anyhow::Result<()> {
    let mut rows = Vec::new();
    let mut documents = Vec::new();
    let progress = progress::read(common, client).await?;

    'partitions: for found in progress::partitions(&progress, client, topic).await? {
        let offsets = if args.all { found.start } else { found.next }..found.end;
        let mut reader = RangeReader::new(
            common,
            client,
            &found.partition,
            offsets,
            Isolation::ReadUncommitted,
        );

        while let Some(letter) = reader.next().await? {
            let is_redriven = found.is_handled(&letter);
            if is_redriven && !args.all {
                continue;
            }

            if args.group.is_some() && letter::header(&letter, "group") != args.group.as_deref() {
                continue;
            }

            if rows.len() == args.number {
                note(&format!(
                    "note: only the first {} dead-letter records are listed. Raise --number to see more",
                    args.number
                ));
                break 'partitions;
            }

            rows.push(letter_row(&letter, is_redriven));
            documents.push(letter_json(&letter, is_redriven));
        }
    }

    let headings = [
        "LETTER",
        "TIME",
        "GROUP",
        "SOURCE",
        ">DELIVERIES",
        "REDRIVEN",
        "CAUSE",
    ];
    common.print(&table(&headings, &rows), &documents.into())
}

fn letter_row(letter: &ConsumedRecord, is_redriven: bool) -> Vec<String> {
    let header = |name| output::printable(letter::header(letter, name).unwrap_or("?"));
    vec![
        format!("{}@{}", letter.partition, letter.offset),
        format_time(letter.timestamp.get()),
        header("group"),
        Origin::of(letter).map_or_else(|| "?".into(), |origin| origin.to_string()),
        header("delivery.count"),
        if is_redriven { "yes" } else { "no" }.into(),
        header("message"),
    ]
}

fn letter_json(letter: &ConsumedRecord, is_redriven: bool) -> Value {
    let source = Origin::of(letter).map(|Origin { partition, offset }| {
        json!({ "topic": &*partition.topic, "partition": partition.partition.0, "offset": offset.get() })
    });
    let mut document = json!({
        "partition": letter.partition.0,
        "offset": letter.offset.get(),
        "timestamp": letter.timestamp.get(),
        "group": letter::header(letter, "group"),
        "source": source,
        "delivery_count": letter::header(letter, "delivery.count").and_then(|count| count.parse::<u32>().ok()),
        "cause": letter::header(letter, "message"),
        "redriven": is_redriven,
        "has_copy": letter::has_copy(letter),
    });

    put_bytes(&mut document, "key", letter.key.as_deref());
    put_bytes(&mut document, "value", letter.value.as_deref());
    document
}
