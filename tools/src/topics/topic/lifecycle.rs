//! `raftline topic create` and `raftline topic delete`, for one topic or many.

use super::names::{self, TopicPatterns};
use super::usage::{TopicUsage, remote_sizes};
use super::{CreateArgs, DeleteTopicsArgs, cap_warning};
use crate::support::failure::{Code, require};
use crate::support::global_options::GlobalOptions;
use crate::support::last_backup::LastBackup;
use crate::support::output::{OutputFormat, bytes, counted, note, print, print_json};
use crate::support::requests::change_each;
use crate::support::snapshot::ensure_formed;
use crate::support::{input, timeouts, units};
use crate::tables::table::loss::count_all_keys;
use futures_util::{StreamExt as _, stream};
use raftline_client::{Admin, AdminError, Client, ErrorCode, NewTopic, TableKind};
use serde_json::{Value, json};

/// The result for one topic, as a line of text and as JSON.
type TopicOutcome = Result<(String, Value), AdminError>;

pub(super) async fn create(common: &GlobalOptions, args: CreateArgs) -> anyhow::Result<()> {
    let configs = units::topic_configs(args.configs)?;
    let create = async |admin: &Admin, name: &str| -> TopicOutcome {
        let topic = NewTopic::new(name)
            .partitions(args.partitions.unwrap_or(0))
            .replication(args.replication.unwrap_or(0))
            .configs(configs.clone());

        let created = admin.create_topic(&topic).await;
        if created.is_ok() {
            cap_warning::print(admin, name, &configs).await;
            cap_warning::print_for_replication(name, args.replication);
        }

        match created {
            Ok(partitions) => Ok((
                format!("Created topic {name} (partitions: {partitions})\n"),
                json!({ "topic": name, "partitions": partitions, "created": true }),
            )),
            Err(error) if args.if_not_exists && error.code() == Some(ErrorCode::TopicExists) => {
                Ok((
                    format!("Topic {name} already exists\n"),
                    json!({ "topic": name, "created": false }),
                ))
            }
            Err(error) => Err(error),
        }
    };

    if let Some(name) = names::single(&args.names) {
        return change_one(common, name, create).await;
    }

    let names = names::expand(&args.names)?;
    let admin = timeouts::bounded(common, common.client()).await?.admin();
    change_topics(common, &admin, &names, "created", create).await
}

pub(super) async fn delete(common: &GlobalOptions, args: DeleteTopicsArgs) -> anyhow::Result<()> {
    let delete = async |admin: &Admin, name: &str| -> TopicOutcome {
        let (text, deleted) = if args.dry_run {
            (format!("Would delete topic {name}\n"), false)
        } else {
            match admin.delete_topic(name).await {
                Ok(()) => (format!("Deleted topic {name}\n"), true),
                Err(error)
                    if args.if_exists
                        && error.code() == Some(ErrorCode::UnknownTopicOrPartition) =>
                {
                    (format!("Topic {name} does not exist\n"), false)
                }
                Err(error) => return Err(error),
            }
        };

        Ok((text, json!({ "topic": name, "deleted": deleted })))
    };

    if let Some(name) = names::single(&args.names).filter(|_| !args.regex) {
        return change_one(common, name, delete).await;
    }

    let client = timeouts::bounded(common, common.client()).await?;
    let admin = client.admin();
    let names = match args.regex {
        true => timeouts::bounded(common, matching_topics(&admin, &args)).await?,
        false => names::expand(&args.names)?,
    };

    if args.regex && !common.yes && !args.dry_run && !names.is_empty() {
        let summary = Box::pin(loss(common, &client, &names)).await?;
        input::confirm_deletion(&summary.unwrap_or_else(|| names.join("\n"))).await?;
    }

    change_topics(common, &admin, &names, "deleted", delete).await
}

/// Describes the contents of the topics and tables with these names. Returns `None` if none exists.
pub(super) async fn loss(
    common: &GlobalOptions,
    client: &Client,
    names: &[String],
) -> anyhow::Result<Option<String>> {
    let admin = client.admin();
    let mut metadata = admin.overview(Vec::new()).await?;
    metadata.topics.retain(|topic| names.contains(&topic.name));
    if metadata.topics.is_empty() {
        return Ok(None);
    }

    let usage = TopicUsage::fetch(common, &admin, &metadata).await;
    let uploaded = Box::pin(remote_sizes(common, &admin)).await;
    let uploaded = uploaded.unwrap_or_default();
    let backup = LastBackup::fetch(common, &admin).await;

    let mut text = format!(
        "{} will be deleted:",
        counted(metadata.topics.len(), "topic")
    );
    for topic in &metadata.topics {
        let name = &topic.name;
        let contents = if TableKind::of(topic).is_some() {
            match timeouts::within(common, Box::pin(count_all_keys(client, name))).await {
                Some(Ok(keys)) => format!("a table with {}", counted(keys, "key")),
                Some(Err(_)) | None => "a table with an unknown number of keys".to_owned(),
            }
        } else {
            match usage.records(topic) {
                Some(records) => counted(records, "record"),
                None => "an unknown number of records".to_owned(),
            }
        };

        text += &format!("\n  {name}: {contents}");
        if let Some(size) = usage.bytes(topic) {
            text += &format!(", {} on disk", bytes(size));
        }
        if let Some(&size) = uploaded.get(name)
            && size > 0
        {
            text += &format!(", {} in the bucket", bytes(size));
        }
        text += &format!(". {}", backup.remark(&topic.id));
    }

    Ok(Some(text))
}

async fn matching_topics(admin: &Admin, args: &DeleteTopicsArgs) -> anyhow::Result<Vec<String>> {
    let patterns = TopicPatterns::new(&args.names)?;
    let metadata = admin.overview(Vec::new()).await?;
    ensure_formed(&metadata)?;

    let names: Vec<_> = metadata
        .topics
        .into_iter()
        .map(|topic| topic.name)
        .filter(|name| patterns.matches(name))
        .collect();
    require!(
        args.if_exists || !names.is_empty(),
        Code::UnknownTopic,
        "no topic name fully matches `{}`. Write `.*` for any text, and see `raftline topic list`",
        args.names.join(", ")
    );

    Ok(names)
}

async fn change_one(
    common: &GlobalOptions,
    name: &str,
    change: impl AsyncFn(&Admin, &str) -> TopicOutcome,
) -> anyhow::Result<()> {
    let changed = async { Ok(change(&common.client().await?.admin(), name).await?) };
    let (text, document) = timeouts::bounded(common, changed).await?;
    common.print(&text, &document)
}

/// Changes the topics, each within its own timeout. Continues after the cluster rejects a topic, but stops after
/// a timeout, which every remaining topic would run into as well. `done` names the JSON field that reports success.
async fn change_topics(
    common: &GlobalOptions,
    admin: &Admin,
    names: &[String],
    done: &str,
    change: impl AsyncFn(&Admin, &str) -> TopicOutcome,
) -> anyhow::Result<()> {
    let mut documents = Vec::new();
    let mut failed = 0;
    let is_fatal = |outcome: &TopicOutcome| {
        outcome
            .as_ref()
            .is_err_and(|error| !matches!(error, AdminError::Refused(_)))
    };
    let outcomes = change_each(names.iter().map(|name| change(admin, name)), is_fatal);
    let mut outcomes = stream::iter(names).zip(outcomes);

    while let Some((name, outcome)) = outcomes.next().await {
        match outcome {
            Ok((text, document)) => {
                if common.output == OutputFormat::Text {
                    print(&text)?;
                }
                documents.push(document);
            }
            Err(error) => {
                note(&format!("error: {name}: {error}"));
                documents.push(json!({ "topic": name, done: false, "error": error.to_string() }));
                failed += 1;
            }
        }
    }

    if common.output == OutputFormat::Json {
        print_json(&documents)?;
    }

    let skipped = match names.get(documents.len()) {
        Some(next) => {
            format!(
                ", and {} more were not tried, starting with {next}",
                names.len() - documents.len()
            )
        }
        None => String::new(),
    };
    require!(
        failed == 0,
        Code::Incomplete,
        "{failed} of {} topics could not be {done}{skipped}. The errors above say why",
        names.len()
    );

    Ok(())
}
