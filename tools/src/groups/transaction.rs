//! `raftline transaction`: lists, describes and aborts transactions. `hanging` finds those that no coordinator will end.

mod hanging;

use crate::support::failure::{Code, fail};
use crate::support::global_options::GlobalOptions;
use crate::support::output::{self, printable, table};
use crate::support::plans::Request;
use crate::support::time::format_time;
use clap::{Args, Subcommand};
use raftline_client::descriptions::TransactionInfo;
use raftline_client::{Admin, PartitionIndex};
use raftline_proto::management::change::Kind;
use serde_json::json;

/// The subcommands of `raftline transaction`.
#[derive(Debug, Subcommand)]
pub enum TransactionCommand {
    /// List transactional ids with the state of their current or last transaction.
    #[command(visible_alias = "ls")]
    List {
        /// Only transactions in this state. May be repeated.
        #[arg(long, value_name = "STATE", ignore_case = true, value_parser = STATES)]
        state: Vec<String>,
        /// Only transactions of this producer id. May be repeated.
        #[arg(long, value_name = "ID")]
        producer_id: Vec<u64>,
    },
    /// Show a transactional id's state, timeout and partitions.
    Describe {
        /// The transactional id.
        id: String,
    },
    /// Abort a transactional id's ongoing transaction, or a hanging transaction in one partition.
    Abort(AbortArgs),
    /// Find open transactions that no coordinator will end.
    FindHanging {
        /// Only partitions of this topic [default: all, including __consumer_offsets].
        #[arg(long)]
        topic: Option<String>,
    },
}

/// The options of `raftline transaction abort`.
#[derive(Debug, Args)]
pub struct AbortArgs {
    /// The transactional id. Its coordinator aborts the transaction in all partitions.
    #[arg(required_unless_present = "topic", conflicts_with_all = ["topic", "partition", "producer_id", "force"])]
    id: Option<String>,
    /// The topic of a hanging transaction.
    #[arg(long, requires_all = ["partition", "producer_id"])]
    topic: Option<String>,
    /// The partition of a hanging transaction.
    #[arg(long, value_name = "P", requires = "topic")]
    partition: Option<u32>,
    /// The producer id of a hanging transaction.
    #[arg(long, value_name = "ID", requires = "topic")]
    producer_id: Option<u64>,
    /// NOT SAFE: abort in the partition even if the transaction coordinator still tracks the transaction or cannot be
    /// queried. The transaction may then still commit in its other partitions.
    #[arg(long, requires = "topic")]
    force: bool,
}

/// The states that a transaction can be in.
const STATES: [&str; 6] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
];

/// Runs a transaction subcommand.
///
/// # Errors
/// A request fails.
pub async fn run(common: &GlobalOptions, command: TransactionCommand) -> anyhow::Result<()> {
    let admin = common.client().await?.admin();
    match command {
        TransactionCommand::List { state, producer_id } => {
            list(common, &admin, state, producer_id).await
        }
        TransactionCommand::Describe { id } => describe(common, &admin, &id).await,
        TransactionCommand::Abort(args) => abort(common, &admin, args).await,
        TransactionCommand::FindHanging { topic } => {
            Box::pin(hanging::run(common, &admin, topic)).await
        }
    }
}

async fn list(
    common: &GlobalOptions,
    admin: &Admin,
    states: Vec<String>,
    producer_ids: Vec<u64>,
) -> anyhow::Result<()> {
    let listed = admin.transactions(states, producer_ids).await?;
    if listed.is_incomplete {
        output::note(
            "warning: some transactional ids are omitted, because you lack permission to describe them",
        );
    }

    let row = |it: &TransactionInfo| {
        let producer = it.producer_id.to_string();
        let epoch = it.producer_epoch.to_string();
        vec![
            it.transactional_id.clone(),
            it.state.clone(),
            producer,
            epoch,
            started(it),
        ]
    };
    let rows: Vec<_> = listed.transactions.iter().map(row).collect();

    common.print(
        &table(
            &[
                "TRANSACTIONAL ID",
                "STATE",
                ">PRODUCER ID",
                ">EPOCH",
                "STARTED",
            ],
            &rows,
        ),
        &json!(listed.transactions),
    )
}

async fn describe(common: &GlobalOptions, admin: &Admin, id: &str) -> anyhow::Result<()> {
    let described = admin.describe_transaction(id).await?;
    let info = described.transaction.unwrap_or_default();
    let partitions: Vec<(&str, u32)> = described
        .partitions
        .iter()
        .flat_map(|it| {
            it.partitions
                .iter()
                .map(|partition| (&*it.topic, *partition))
        })
        .collect();

    let names: Vec<String> = partitions
        .iter()
        .map(|(topic, partition)| format!("{topic}/{partition}"))
        .collect();
    let lines = [
        ("Transactional id", printable(id)),
        ("State", info.state.clone()),
        (
            "Producer",
            format!("id {}, epoch {}", info.producer_id, info.producer_epoch),
        ),
        ("Started", started(&info)),
        ("Timeout", format!("{} ms", described.timeout_ms)),
        ("Coordinator", output::node(described.coordinator_node)),
        (
            "Partitions",
            if names.is_empty() {
                "-".to_owned()
            } else {
                names.join(", ")
            },
        ),
    ];

    let mut document = json!(info);
    document["timeout_ms"] = described.timeout_ms.into();
    document["coordinator"] = described.coordinator_node.into();
    document["partitions"] = partitions
        .iter()
        .map(|(topic, partition)| json!({ "topic": topic, "partition": partition }))
        .collect();

    common.print(
        &lines
            .map(|(name, value)| format!("{name:18}{value}\n"))
            .concat(),
        &document,
    )
}

async fn abort(common: &GlobalOptions, admin: &Admin, args: AbortArgs) -> anyhow::Result<()> {
    match args {
        AbortArgs { id: Some(id), .. } => {
            // The plan keeps a repeated request from aborting the producer's next transaction.
            let mut request = Request::new(
                format!("abort the transaction of `{id}`"),
                [Kind::AbortTransaction(id.clone())],
            );
            let plans = request.plan(admin).await?;
            request.confirm(&plans);
            request.apply(admin).await?;

            let text = format!("Aborted the transaction of {}\n", printable(&id));
            common.print(&text, &json!({ "transactional_id": id, "aborted": true }))
        }
        AbortArgs {
            topic: Some(topic),
            partition: Some(partition),
            producer_id: Some(producer),
            force,
            ..
        } => {
            match force {
                true => {
                    admin
                        .force_abort_transaction(&topic, PartitionIndex(partition), producer)
                        .await?
                }
                false => {
                    admin
                        .abort_hanging_transaction(&topic, PartitionIndex(partition), producer)
                        .await?
                }
            }

            common.print(
                &format!("Aborted the transaction of producer {producer} in {topic}/{partition}\n"),
                &json!({ "topic": topic, "partition": partition, "producer_id": producer, "aborted": true }),
            )
        }
        AbortArgs { .. } => {
            fail!(
                Code::InvalidArgument,
                "name a transactional id, or give --topic, --partition and --producer-id"
            )
        }
    }
}

fn started(info: &TransactionInfo) -> String {
    info.started_ms.map_or_else(|| "-".to_owned(), format_time)
}
