//! `raftline topic`: creates, lists, describes, alters, deletes and restores topics, and deletes records.

mod delete_records;
mod lifecycle;
pub(crate) mod names;
mod restore;
pub(crate) mod usage;

use crate::operations::cluster::reassign;
use crate::support::backlog::{Backlogs, backlog_suffix};
use crate::support::configs::{config_json, configs_text, parse_config};
use crate::support::failure::{Code, fail};
use crate::support::global_options::GlobalOptions;
use crate::support::output::{self, OutputFormat, print, print_json, table};
use crate::support::partitions::{destination, is_moving, is_under_replicated};
use crate::support::plans::{DryRun, Request};
use crate::support::requests::REQUESTS_AT_ONCE;
use crate::support::snapshot::ensure_formed;
use crate::support::{timeouts, units};
use crate::transfers::bucket;
use anyhow::bail;
use clap::{Args, Subcommand};
use raftline_client::descriptions::{ConfigEntry, TopicInfo};
use raftline_client::{Admin, StartAt};
use raftline_collections::CollectOrdered;
use raftline_proto::ids::PartitionIndex;
use raftline_proto::management::change::Kind;
use raftline_proto::management::{AddPartitions, ChangeConfigs, Outcome};
use raftline_shard::topic_configs::CONFIG_KEYS;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use usage::TopicUsage;

/// The subcommands of `raftline topic`.
#[derive(Debug, Subcommand)]
pub enum TopicCommand {
    /// Create topics.
    Create(CreateArgs),
    /// List topics with their sizes and record counts.
    #[command(visible_alias = "ls")]
    List,
    /// Show a topic's partitions and non-default configs.
    Describe {
        /// Topic name.
        name: String,
        /// Also show the configs that have their default value. JSON output always has them.
        #[arg(long, short)]
        all: bool,
    },
    /// List topic configs with their defaults and meanings.
    Configs {
        /// Show this topic's effective values. Without a topic, no cluster is needed.
        name: Option<String>,
    },
    /// Change a topic's configs or replication factor, or add partitions.
    Alter(AlterArgs),
    /// Delete topics and all their records.
    Delete(DeleteTopicsArgs),
    /// Delete a topic's oldest records. Needs --yes if there is no terminal.
    #[command(after_help = "Examples:\n  \
        raftline topic delete-records orders --before '7 days ago' --dry-run\n  \
        raftline topic delete-records orders --partition 0 --before 1500 --yes")]
    DeleteRecords(delete_records::DeleteRecordsArgs),
    /// Restore a topic or a table from a backup, with its offsets. Never overwrites a topic.
    #[command(after_help = "Examples:\n  \
        raftline topic restore orders --with-groups\n  \
        raftline topic restore orders --at '2 hours ago' --as orders-old")]
    Restore(restore::RestoreTopicArgs),
}

/// The options of `raftline topic delete`.
#[derive(Debug, Args)]
pub struct DeleteTopicsArgs {
    /// Topic names, or patterns such as 'orders-{eu,us}' and 'test-{1..3}'.
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Treat the names as regular expressions that match whole names. Skips internal topics (names starting with `__`).
    /// Needs --yes if there is no terminal.
    #[arg(long, short)]
    regex: bool,
    /// List the topics and their contents without deleting them.
    #[arg(long)]
    dry_run: bool,
    /// Succeed if a topic does not exist, or if nothing matches.
    #[arg(long)]
    if_exists: bool,
}

/// The options of `raftline topic create`.
#[derive(Debug, Args)]
pub struct CreateArgs {
    /// Topic names: up to 249 letters, digits, `.`, `_` and `-` each. Patterns such as 'orders-{eu,us}' and
    /// 'test-{1..3}' stand for several names.
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Number of partitions [default: the cluster's].
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(u32).range(1..), default_value = None)]
    partitions: Option<u32>,
    /// Replication factor [default: the cluster's].
    #[arg(long, short, value_name = "R", value_parser = clap::value_parser!(u32).range(1..))]
    replication: Option<u32>,
    /// Set a config, such as retention.ms=7d or retention.bytes=1GB (see `raftline topic configs`). May be repeated.
    #[arg(long = "config", short, value_name = "NAME=VALUE", value_parser = parse_config)]
    configs: Vec<(String, String)>,
    /// Succeed if the topic already exists.
    #[arg(long)]
    if_not_exists: bool,
    #[command(flatten)]
    preview: DryRun,
}

impl TopicCommand {
    /// Returns true if `--timeout` applies to the command's steps and not to the whole command.
    pub(crate) const fn has_own_timeouts(&self) -> bool {
        matches!(
            self,
            Self::Alter(_)
                | Self::Create(_)
                | Self::Delete(_)
                | Self::DeleteRecords(_)
                | Self::Restore(_)
        )
    }
}

/// The options of `raftline topic alter`.
#[derive(Debug, Args)]
pub struct AlterArgs {
    /// Topic name.
    name: String,
    /// Set a config, such as retention.ms=7d or retention.bytes=1GB. May be repeated.
    #[arg(long = "config", short, value_name = "NAME=VALUE", value_parser = parse_config)]
    configs: Vec<(String, String)>,
    /// Reset a config to its default. May be repeated.
    #[arg(long, value_name = "NAME")]
    reset: Vec<String>,
    /// Increase the partition count to this number. This changes the mapping of keys to partitions.
    #[arg(long, short, value_name = "N")]
    partitions: Option<u32>,
    /// Change the replication factor, and wait for the change to complete.
    #[arg(long, value_name = "R", value_parser = clap::value_parser!(u32).range(1..))]
    replication: Option<u32>,
    /// With --replication: return without waiting for the change to complete.
    #[arg(long, requires = "replication")]
    no_wait: bool,
    /// Show the plan, and change nothing.
    #[arg(long, conflicts_with = "replication")]
    dry_run: bool,
}

/// Runs a topic subcommand.
///
/// # Errors
/// A request fails.
pub async fn run(common: &GlobalOptions, command: TopicCommand) -> anyhow::Result<()> {
    let admin = async { anyhow::Ok(common.client().await?.admin()) };
    match command {
        TopicCommand::Configs { name: None } => list_config_keys(common),
        TopicCommand::Configs { name: Some(name) } => {
            let configs = admin.await?.describe_topic(&name).await?.configs;
            common.print(
                &configs_text(&configs),
                &configs.iter().map(config_json).collect(),
            )
        }
        TopicCommand::Create(args) => lifecycle::create(common, args).await,
        TopicCommand::List => list(common, &admin.await?).await,
        TopicCommand::Describe { name, all } => {
            let shown = if all {
                ConfigSelection::All
            } else {
                ConfigSelection::Changed
            };
            describe(common, &admin.await?, &name, shown).await
        }
        TopicCommand::Alter(args) => {
            alter(common, &timeouts::bounded(common, admin).await?, args).await
        }
        TopicCommand::Delete(args) => lifecycle::delete(common, args).await,
        TopicCommand::DeleteRecords(args) => delete_records::run(common, args).await,
        TopicCommand::Restore(args) => restore::run(common, args).await,
    }
}

async fn list(common: &GlobalOptions, admin: &Admin) -> anyhow::Result<()> {
    let metadata = admin.overview(Vec::new()).await?;
    ensure_formed(&metadata)?;
    let (backlogs, usage, remote_sizes) = tokio::join!(
        Backlogs::fetch(admin, &metadata),
        TopicUsage::fetch(common, admin, &metadata),
        Box::pin(usage::remote_sizes(common, admin))
    );
    let remote_bytes = |topic: &TopicInfo| remote_sizes.as_ref()?.get(&topic.name).copied();

    if common.output == OutputFormat::Json {
        let with_usage = |topic| {
            let mut document = topic_json(topic);
            document["size_bytes"] = json!(usage.bytes(topic));
            document["remote_bytes"] = json!(remote_bytes(topic));
            document["records"] = json!(usage.records(topic));
            document
        };
        let topics: Vec<_> = metadata.topics.iter().map(with_usage).collect();
        return Ok(print_json(&topics)?);
    }

    let rows: Vec<Vec<String>> = metadata
        .topics
        .iter()
        .map(|topic| {
            let replication = topic
                .partitions
                .iter()
                .map(|partition| destination(partition).len())
                .max()
                .unwrap_or(0);

            let leaderless = topic
                .partitions
                .iter()
                .filter(|partition| partition.leader_node.is_none())
                .count();
            let led = topic
                .partitions
                .iter()
                .filter(|partition| partition.leader_node.is_some());
            let under_replicated = led
                .filter(|partition| is_under_replicated(partition))
                .count();

            let mut ills = Vec::new();
            if leaderless > 0 {
                ills.push(format!("{leaderless} without a leader"));
            }

            if under_replicated > 0 {
                ills.push(format!(
                    "{under_replicated} under-replicated{}",
                    backlog_suffix(backlogs.of_partitions(&topic.partitions))
                ));
            }

            let moving = topic
                .partitions
                .iter()
                .filter(|partition| is_moving(partition))
                .count();

            if moving > 0 {
                // Print the backlog only once per topic.
                let backlog = backlogs
                    .of_partitions(&topic.partitions)
                    .filter(|_| under_replicated == 0);
                ills.push(format!("{moving} moving{}", backlog_suffix(backlog)));
            }

            let mut row = vec![
                topic.name.clone(),
                topic.partitions.len().to_string(),
                replication.to_string(),
                usage
                    .records(topic)
                    .map_or_else(|| "?".into(), output::count),
                usage.bytes(topic).map_or_else(|| "?".into(), output::bytes),
            ];
            if remote_sizes.is_some() {
                row.push(remote_bytes(topic).map_or_else(|| "?".into(), output::bytes));
            }

            row.push(if ills.is_empty() {
                "ok".into()
            } else {
                ills.join(", ")
            });
            row
        })
        .collect();

    let mut headings = vec!["TOPIC", ">PARTITIONS", ">REPLICAS", ">RECORDS", ">SIZE"];
    if remote_sizes.is_some() {
        headings.push(">REMOTE SIZE");
    }
    headings.push("STATE");

    Ok(print(&table(&headings, &rows))?)
}

/// The configs that `topic describe` prints as text.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ConfigSelection {
    Changed,
    All,
}

async fn describe(
    common: &GlobalOptions,
    admin: &Admin,
    name: &str,
    shown: ConfigSelection,
) -> anyhow::Result<()> {
    let reply = admin.describe_topic(name).await?;
    let Some(mut topic) = reply.topic else {
        bail!(
            "internal error: the broker's reply has no topic description. Check that this CLI and the \
             brokers run the same Raftline version"
        )
    };

    // Take the leaders from the overview, which asks the leaders themselves.
    let told = admin.overview(vec![name.to_owned()]).await?.topics;
    if let Some(told) = told.into_iter().find(|told| told.id == topic.id) {
        topic.partitions = told.partitions;
    }

    let (ranges, uploads, restoring) = tokio::join!(
        ranges(common, admin, &topic),
        bucket::status::uploads_of(admin, name, common.timeout() / 4),
        Box::pin(restore::running(admin, name, common.timeout() / 4))
    );

    match common.output {
        OutputFormat::Json => {
            let mut document = topic_json(&topic);
            for (partition, range) in ranges.iter().enumerate() {
                document["partitions"][partition]["start_offset"] =
                    json!(range.map(|range| range.0));
                document["partitions"][partition]["high_watermark"] =
                    json!(range.map(|range| range.1));
            }
            document["configs"] = reply.configs.iter().map(config_json).collect();
            document["link"] = json!(reply.link);
            document["restore"] = json!(restoring.as_ref().map(restore::progress_document));
            document["uploads"] = uploads
                .iter()
                .map(bucket::status::partition_document)
                .collect();
            Ok(print_json(&document)?)
        }
        OutputFormat::Text => {
            let configs = match shown {
                ConfigSelection::Changed => changed_configs_text(&reply.configs),
                ConfigSelection::All => configs_text(&reply.configs),
            };
            let link = reply.link.map_or_else(String::new, |link| {
                format!("Link {link} copies this topic, so it is read-only. See `raftline link describe {link}`.\n\n")
            });

            let restoring = restoring
                .as_ref()
                .map_or_else(String::new, restore::progress_text);

            let uploads = if uploads.is_empty() {
                String::new()
            } else {
                bucket::status::partitions_table(&uploads) + "\n"
            };

            Ok(print(&format!(
                "{}\n{uploads}{link}{restoring}{configs}",
                partitions_text(&topic, &ranges)
            ))?)
        }
    }
}

/// Returns each partition's start and end offsets, or `None` if it has no leader or the leader responds too slowly.
async fn ranges(
    common: &GlobalOptions,
    admin: &Admin,
    topic: &TopicInfo,
) -> Vec<Option<(u64, u64)>> {
    let permits = Arc::new(Semaphore::new(REQUESTS_AT_ONCE));
    let mut asked = JoinSet::new();
    for (place, partition) in topic.partitions.iter().enumerate() {
        let admin = admin.clone();
        let name = topic.name.clone();
        let of = PartitionIndex(partition.partition);
        if partition.leader_node.is_some() {
            let permits = permits.clone();
            asked.spawn(async move {
                let _permit = permits.acquire().await.ok()?;
                let start = admin.offset(&name, of, StartAt::Start).await.ok()?;
                let end = admin.offset(&name, of, StartAt::End).await.ok()?;
                Some((place, (start.get(), end.get())))
            });
        }
    }

    let mut ranges = vec![None; topic.partitions.len()];
    let gather = async {
        while let Some(found) = asked.join_next().await {
            if let Ok(Some((place, range))) = found {
                ranges[place] = Some(range);
            }
        }
    };
    let _ = tokio::time::timeout(common.timeout() / 2, gather).await;

    ranges
}

fn partitions_text(topic: &TopicInfo, ranges: &[Option<(u64, u64)>]) -> String {
    let rows: Vec<Vec<String>> = topic
        .partitions
        .iter()
        .zip(ranges)
        .map(|(partition, range)| {
            let offset = |pick: fn(&(u64, u64)) -> u64| {
                range
                    .as_ref()
                    .map_or("?".into(), |range| pick(range).to_string())
            };

            vec![
                partition.partition.to_string(),
                output::node(partition.leader_node),
                partition.term.to_string(),
                output::nodes(&partition.replicas),
                output::nodes(&partition.in_sync),
                offset(|range| range.0),
                offset(|range| range.1),
                partition.group.to_string(),
            ]
        })
        .collect();

    let headings = [
        ">PARTITION",
        ">LEADER",
        ">TERM",
        "REPLICAS",
        "IN SYNC",
        ">LOG START",
        ">HIGH WATERMARK",
        ">RAFT GROUP",
    ];

    format!(
        "topic {} ({})\n\n{}",
        topic.name,
        topic.id,
        table(&headings, &rows)
    )
}

fn changed_configs_text(configs: &[ConfigEntry]) -> String {
    let row = |config: &ConfigEntry| {
        let [value, default] =
            [&config.value, &config.default_value].map(|it| units::config_text(&config.name, it));
        vec![config.name.clone(), value, default]
    };
    let rows: Vec<_> = configs
        .iter()
        .filter(|config| !config.is_default)
        .map(row)
        .collect();

    if rows.is_empty() {
        return "All configs have their default values. --all shows them.\n".to_owned();
    }

    format!(
        "{}\n--all also shows the configs that have their default values.\n",
        table(&["CONFIG", "VALUE", "DEFAULT"], &rows)
    )
}

/// Prints the topic config keys that this version of the CLI knows. The defaults shown are those of a topic with three
/// replicas.
fn list_config_keys(common: &GlobalOptions) -> anyhow::Result<()> {
    let told = CONFIG_KEYS.iter().map(|key| {
        let default = key.default_for(&BTreeMap::new(), 3);
        let values = key.values.text();
        let meaning = key.documentation;
        let document =
            json!({ "name": key.name, "default": default, "values": values, "documentation": meaning });
        (vec![key.name.to_owned(), default, format!("{meaning} Valid values: {values}.")], document)
    });
    let (rows, documents): (Vec<_>, Vec<_>) = told.unzip();

    common.print(
        &table(&["CONFIG", "DEFAULT", "MEANING"], &rows),
        &documents.into(),
    )
}

async fn alter(common: &GlobalOptions, admin: &Admin, args: AlterArgs) -> anyhow::Result<()> {
    let AlterArgs {
        name,
        configs,
        reset,
        partitions,
        replication,
        no_wait,
        dry_run,
    } = args;
    if configs.is_empty() && reset.is_empty() && partitions.is_none() && replication.is_none() {
        fail!(
            Code::NothingToDo,
            "nothing to change: give --config NAME=VALUE, --reset NAME, --partitions N or --replication R"
        );
    }

    let is_configured = !configs.is_empty() || !reset.is_empty();
    let mut changes = Vec::new();

    if is_configured {
        let set = configs.into_iter().collect_map();
        changes.push(Kind::AlterTopic(ChangeConfigs {
            name: name.clone(),
            set,
            reset,
        }));
    }

    if let Some(total) = partitions {
        changes.push(Kind::AddPartitions(AddPartitions {
            name: name.clone(),
            total,
        }));
    }

    let has_other_changes = !changes.is_empty();
    if has_other_changes {
        if let Some(count) = replication {
            timeouts::bounded(common, reassign::plan_replication(admin, &name, count)).await?;
        }

        let request = Request::new(format!("alter topic `{name}`"), changes);
        let Some(plans) = request.run(common, admin, DryRun { dry_run }).await? else {
            return Ok(());
        };

        if replication.is_none()
            && plans
                .iter()
                .all(|plan| plan.outcome() == Outcome::NothingToDo)
        {
            let summaries: Vec<&str> = plans.iter().map(|plan| &*plan.summary).collect();
            let text = format!("{} Nothing was changed.", summaries.join(" "));
            return done(
                common,
                json!({ "topic": name, "altered": is_configured }),
                &text,
            );
        }
    }

    if let Some(count) = replication {
        let common = &GlobalOptions {
            began: tokio::time::Instant::now(),
            ..common.clone()
        };
        let outcome = reassign::replicate(common, admin, &name, count, no_wait).await;
        if outcome.is_err() && has_other_changes {
            output::note("note: the topic's other changes were made");
        }
        return outcome;
    }

    done(
        common,
        json!({ "topic": name, "altered": true }),
        &format!("Updated topic {name}"),
    )
}

fn done(common: &GlobalOptions, document: serde_json::Value, text: &str) -> anyhow::Result<()> {
    common.print(&format!("{text}\n"), &document)
}

/// Returns the JSON form of a topic that all commands use.
pub fn topic_json(topic: &TopicInfo) -> serde_json::Value {
    let partitions: Vec<_> = topic
        .partitions
        .iter()
        .map(|partition| {
            json!({
                "partition": partition.partition,
                "group": partition.group,
                "leader": partition.leader_node,
                "term": partition.term,
                "replicas": partition.replicas,
                "in_sync": partition.in_sync,
                "pinned": partition.pinned,
                "under_replicated": is_under_replicated(partition),
            })
        })
        .collect();

    json!({ "topic": topic.name, "id": topic.id, "partitions": partitions, "configs": topic.configs })
}
