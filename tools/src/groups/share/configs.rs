//! `raftline share configs` and `raftline share alter`.

use crate::support::configs::{config_json, configs_text, parse_config};
use crate::support::failure::{Code, fail, failure, require};
use crate::support::global_options::GlobalOptions;
use crate::support::input;
use crate::support::output::note;
use crate::support::plans::{DryRun, Request};
use crate::support::timeouts::{bounded, within};
use clap::Args;
use raftline_client::descriptions::ConfigEntry;
use raftline_client::{Admin, ErrorCode, NewTopic};
use raftline_collections::CollectOrdered;
use raftline_proto::management::ChangeConfigs;
use raftline_proto::management::change::Kind;
use raftline_shard::controller::group_configs::DEAD_LETTER_TOPIC;
use serde_json::json;
use std::collections::BTreeMap;
use std::io::IsTerminal as _;

/// The options of `raftline share alter`.
#[derive(Debug, Args)]
pub struct ShareAlterArgs {
    /// The share group id.
    pub(super) group: String,
    /// Set a config; durations accept units, such as 30s. May be repeated. See `raftline share configs`.
    #[arg(long = "config", short, value_name = "NAME=VALUE", value_parser = parse_config)]
    pub(super) configs: Vec<(String, String)>,
    /// Reset a config to its default. May be repeated.
    #[arg(long, value_name = "NAME")]
    pub(super) reset: Vec<String>,
    /// Create the group's dead-letter topic if it is missing, without asking.
    #[arg(long)]
    pub(super) create_dlq: bool,
}

pub(super) async fn show(common: &GlobalOptions, admin: &Admin, group: &str) -> anyhow::Result<()> {
    let configs = admin.group_configs(group).await?;
    common.print(
        &configs_text(&configs),
        &configs.iter().map(config_json).collect(),
    )
}

pub(super) async fn alter(
    common: &GlobalOptions,
    admin: &Admin,
    args: ShareAlterArgs,
) -> anyhow::Result<()> {
    let group = args.group.clone();
    let is_configured = !args.configs.is_empty() || !args.reset.is_empty();
    let is_for_consumers = args
        .configs
        .iter()
        .map(|(name, _)| name)
        .chain(&args.reset)
        .any(|name| name.starts_with("consumer."));
    let created = apply(common, admin, args).await?;

    if !is_for_consumers
        && let Some(Err(error)) = within(common, admin.describe_share_group(&group)).await
        && error.code() == Some(ErrorCode::GroupNotFound)
    {
        note(&format!(
            "note: share group {group} does not exist yet. The configs apply when its first worker joins"
        ));
    }

    common.print(
        &format!(
            "Updated share group {group}\n{}",
            created_text(created.as_deref())
        ),
        &json!({ "group": group, "altered": is_configured, "created_topic": created }),
    )
}

/// Changes the configs. Returns the name of the dead-letter topic if it was created.
pub(super) async fn apply(
    common: &GlobalOptions,
    admin: &Admin,
    args: ShareAlterArgs,
) -> anyhow::Result<Option<String>> {
    let ShareAlterArgs {
        group,
        configs,
        reset,
        create_dlq,
    } = args;
    let is_configured = !configs.is_empty() || !reset.is_empty();
    require!(
        is_configured || create_dlq,
        Code::NothingToDo,
        "nothing to change: give --config NAME=VALUE or --reset NAME"
    );

    let set: BTreeMap<String, String> = configs.into_iter().collect_map();
    let lookup = async {
        let mut topic = set.get(DEAD_LETTER_TOPIC.name).cloned();
        if topic.is_none() && create_dlq && !reset.iter().any(|name| name == DEAD_LETTER_TOPIC.name)
        {
            let mut current = admin.group_configs(&group).await?.into_iter();
            topic = current
                .find(|config| config.name == DEAD_LETTER_TOPIC.name)
                .map(|config| config.value);
        }

        let topic = topic
            .map(|topic| topic.trim().to_owned())
            .filter(|topic| !topic.is_empty());
        require!(
            topic.is_some() || !create_dlq,
            Code::InvalidArgument,
            "nothing was changed, because the group has no dead-letter topic to create: add --config {}=dlq.NAME",
            DEAD_LETTER_TOPIC.name
        );

        // The controller checks a topic only when it is named. Naming it again would put this user's permissions behind
        // another user's choice.
        if let Some(topic) = topic
            .as_ref()
            .filter(|_| !set.contains_key(DEAD_LETTER_TOPIC.name))
            && admin.describe_topic(topic).await.is_ok()
            && let Some(problem) = dead_letter_problem(admin, &group).await
        {
            fail!(
                Code::from(ErrorCode::InvalidConfig),
                "nothing was changed: the group cannot write dead-letter records, because {problem}"
            );
        }

        Ok(topic)
    };

    let topic = bounded(common, lookup).await?;
    let change = Kind::AlterGroup(ChangeConfigs {
        name: group.clone(),
        set,
        reset,
    });
    let request = Request::new(format!("alter the configs of group `{group}`"), [change]);
    request
        .run(common, admin, DryRun { dry_run: false })
        .await?;

    let mut created = None;
    if let Some(topic) = topic
        && let Err(error) = admin.describe_topic(&topic).await
        && error.code() == Some(ErrorCode::UnknownTopicOrPartition)
    {
        if create_dlq || wants_topic(&topic).await? {
            let creating = admin
                .create_topic(&NewTopic::new(&topic).config(ACCEPTS_DEAD_LETTERS, "true"))
                .await;
            creating.map_err(|error| {
                failure!(
                    Code::of(&error),
                    "the group's configs are set, but the request to create its dead-letter topic failed. To \
                     finish, run `raftline share alter {group} --create-dlq`.\nCause: {error}"
                )
            })?;

            created = Some(topic);
        } else {
            note(&format!(
                "warning: the group's configs are set, but topic {topic} does not exist, so the group cannot \
                 write its dead-letter records yet. Add --create-dlq, or run `raftline topic create {topic} \
                 --config {ACCEPTS_DEAD_LETTERS}=true`"
            ));
        }
    }

    Ok(created)
}

pub(super) fn created_text(topic: Option<&str>) -> String {
    topic
        .map(|topic| format!("Created dead-letter topic {topic}\n"))
        .unwrap_or_default()
}

/// Explains why a group cannot write its dead-letter records. Returns `None` if the topic's settings are not the cause, or
/// cannot be read.
pub(super) async fn dead_letter_problem(admin: &Admin, group: &str) -> Option<String> {
    let value = |configs: &[ConfigEntry], name: &str| {
        configs
            .iter()
            .find(|config| config.name == name)
            .map(|config| config.value.trim().to_owned())
    };
    let topic = value(
        &admin.group_configs(group).await.ok()?,
        DEAD_LETTER_TOPIC.name,
    )?;

    let configs = match admin.describe_topic(&topic).await {
        Ok(described) => described.configs,
        Err(error)
            if error.code() == Some(ErrorCode::UnknownTopicOrPartition) && !topic.is_empty() =>
        {
            return Some(format!(
                "topic {topic} does not exist. Run `raftline share alter {group} --create-dlq`"
            ));
        }
        Err(_) => return None,
    };

    let (cause, setting) = if !value(&configs, ACCEPTS_DEAD_LETTERS)?.eq_ignore_ascii_case("true") {
        (
            "does not accept them",
            format!("{ACCEPTS_DEAD_LETTERS}=true"),
        )
    } else if value(&configs, "cleanup.policy")?.contains("compact") {
        ("is compacted", "cleanup.policy=delete".to_owned())
    } else {
        return None;
    };

    Some(format!(
        "topic {topic} {cause}. Run `raftline topic alter {topic} --config {setting}`"
    ))
}

/// Asks whether to create a missing dead-letter topic. Returns false if there is no terminal.
async fn wants_topic(topic: &str) -> anyhow::Result<bool> {
    if !input::has_terminal() || !std::io::stderr().is_terminal() {
        return Ok(false);
    }
    note(&format!(
        "The dead-letter topic {topic} does not exist. Create it? [y/N]"
    ));
    input::read_yes_or_no().await
}

pub(super) const START: &str = "share.auto.offset.reset";
const ACCEPTS_DEAD_LETTERS: &str = "errors.deadletterqueue.group.enable";
