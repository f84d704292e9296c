//! `raftline share`: lists, describes, resets and deletes share groups. `configs` shows and changes their configs.

pub(crate) mod configs;
mod creation;

use crate::groups::reset::{GroupKind, ResetArgs};
use crate::support::failure::{Code, require};
use crate::support::global_options::GlobalOptions;
use crate::support::output::{self, table};
use crate::support::plans::{DryRun, Request};
use crate::support::requests::REQUESTS_AT_ONCE;
use crate::support::snapshot::ensure_formed;
use crate::support::timeouts::{self, bounded};
use crate::support::units;
use clap::Subcommand;
use futures_util::{StreamExt, stream};
use raftline_client::descriptions::{ShareGroupDescription, ShareGroupPartition};
use raftline_client::{Admin, ErrorCode};
use raftline_proto::management::DeleteGroup;
use raftline_proto::management::change::Kind;
use serde_json::{Value, json};
use std::time::Duration;

/// The subcommands of `raftline share`.
#[derive(Debug, Subcommand)]
pub enum ShareCommand {
    /// Set up a share group with its retries, back-off and dead-letter topic.
    Create(creation::ShareCreateArgs),
    /// List share groups with their members and backlog.
    #[command(visible_alias = "ls")]
    List,
    /// Show a share group's members, and its backlog in each partition.
    Describe {
        /// The share group id.
        group: String,
    },
    /// Reset the start offsets of a share group that has no members. This discards its delivery counts, its retry
    /// delays, and the records that still wait to be written to its dead-letter topic.
    Reset(ResetArgs),
    /// Delete a share group that has no members, or only its progress in one topic. The group's configs remain.
    Delete {
        /// The share group id.
        group: String,
        /// Delete only the progress in this topic, and keep the group.
        #[arg(long, value_name = "TOPIC")]
        topic: Option<String>,
        #[command(flatten)]
        preview: DryRun,
    },
    /// Show a share group's configs and their meaning. The group need not exist.
    Configs {
        /// The share group id.
        group: String,
    },
    /// Change a share group's configs. The group need not exist.
    Alter(configs::ShareAlterArgs),
}

/// The backlog of one or more partitions.
struct ShareBacklog {
    /// `None` if a partition's leader did not answer.
    records: Option<u64>,
    in_flight: u64,
    delayed: u64,
    pending_dead_letters: u64,
    oldest_age: Option<Duration>,
}

/// Runs a subcommand of `raftline share`.
///
/// # Errors
/// A request fails or times out.
pub async fn run(common: &GlobalOptions, command: ShareCommand) -> anyhow::Result<()> {
    let admin = &bounded(common, common.client()).await?.admin();
    match command {
        ShareCommand::Create(args) => creation::create(common, admin, args).await,
        ShareCommand::List => list(common, admin).await,
        ShareCommand::Describe { group } => bounded(common, describe(common, admin, &group)).await,
        ShareCommand::Reset(args) => args.run(common, admin, GroupKind::Share).await,
        ShareCommand::Delete {
            group,
            topic,
            preview,
        } => delete(common, admin, &group, topic, preview).await,
        ShareCommand::Configs { group } => {
            bounded(common, configs::show(common, admin, &group)).await
        }
        ShareCommand::Alter(args) => configs::alter(common, admin, args).await,
    }
}

async fn list(common: &GlobalOptions, admin: &Admin) -> anyhow::Result<()> {
    let listing = async {
        let groups = admin.share_groups().await?;
        if groups.is_empty() {
            ensure_formed(&admin.cluster(Vec::new()).await?)?;
        }
        Ok(groups)
    };
    let groups = bounded(common, listing).await?;

    // The names are listed even if there are too many groups to describe in time.
    let describe = |group| timeouts::within(common, admin.describe_share_group(group));
    let described = stream::iter(&groups)
        .map(|info| describe(&info.group))
        .buffered(REQUESTS_AT_ONCE);
    let mut rows = Vec::new();
    let mut documents = Vec::new();

    for (info, described) in groups.iter().zip(described.collect::<Vec<_>>().await) {
        let backlog = described
            .and_then(Result::ok)
            .map(|described| ShareBacklog::of(&described.partitions));
        let cells = backlog.as_ref().map_or_else(
            || vec!["?".into(); BACKLOG_HEADINGS.len()],
            ShareBacklog::cells,
        );
        rows.push([vec![info.group.clone(), info.members.to_string()], cells].concat());

        documents.push(with_backlog(
            json!({ "group": info.group, "members": info.members }),
            backlog.as_ref(),
        ));
    }

    common.print(
        &table(
            &[&["GROUP", ">MEMBERS"][..], &BACKLOG_HEADINGS].concat(),
            &rows,
        ),
        &documents.into(),
    )
}

async fn describe(common: &GlobalOptions, admin: &Admin, group: &str) -> anyhow::Result<()> {
    let ShareGroupDescription {
        members,
        partitions,
        ..
    } = match admin.describe_share_group(group).await {
        Err(error) if error.code() == Some(ErrorCode::GroupNotFound) => {
            let configs = admin.group_configs(group).await.unwrap_or_default();
            require!(
                configs.iter().all(|config| config.is_default),
                Code::of(&error),
                "share group {group} has configs, but exists only once a worker joins: see \
                 `raftline share configs {group}`"
            );
            return Err(error.into());
        }
        described => described?,
    };
    let total = ShareBacklog::of(&partitions);

    if total.pending_dead_letters > 0
        && let Some(problem) = configs::dead_letter_problem(admin, group).await
    {
        let warning =
            format!("warning: the group cannot write its dead-letter records, because {problem}");
        output::note(&output::printable(&warning));
    }

    let backlog = total
        .records
        .map_or_else(|| "unknown".to_owned(), output::count);
    let mut text = output::printable(&format!(
        "share group {group}, members: {}, backlog: {backlog}",
        members.len()
    )) + "\n\n";

    let mut document = with_backlog(json!({ "group": group }), Some(&total));

    let described = partitions.iter().map(|found| {
        let topic = &*found.partition.topic;
        let index = found.partition.partition.0;
        let backlog = ShareBacklog::of(std::slice::from_ref(found));
        let place = vec![
            topic.to_owned(),
            index.to_string(),
            found.start_offset.to_string(),
        ];

        let document =
            json!({ "topic": topic, "partition": index, "start_offset": found.start_offset.get() });
        (
            [place, backlog.cells()].concat(),
            with_backlog(document, Some(&backlog)),
        )
    });
    let (rows, documents): (Vec<_>, Vec<_>) = described.unzip();

    document["partitions"] = documents.into();
    text += &match rows.is_empty() {
        true => "The group has not read any topic.\n".to_owned(),
        false => table(
            &[&["TOPIC", ">PARTITION", ">START"][..], &BACKLOG_HEADINGS].concat(),
            &rows,
        ),
    };

    let described = members.iter().map(|member| {
        let id = &member.member_id;
        let client = &member.client_id;
        let host = member.client_host.trim_start_matches('/');
        let document =
            json!({ "member_id": id, "client_id": client, "host": host, "topics": member.topics });

        (
            vec![
                id.clone(),
                client.clone(),
                host.to_owned(),
                member.topics.join(", "),
            ],
            document,
        )
    });
    let (rows, documents): (Vec<_>, Vec<_>) = described.unzip();

    document["members"] = documents.into();
    if !rows.is_empty() {
        text += &format!(
            "\n{}",
            table(&["MEMBER", "CLIENT ID", "HOST", "TOPICS"], &rows)
        );
    }

    common.print(&text, &document)
}

async fn delete(
    common: &GlobalOptions,
    admin: &Admin,
    group: &str,
    topic: Option<String>,
    preview: DryRun,
) -> anyhow::Result<()> {
    let deletion = DeleteGroup {
        group: group.to_owned(),
        is_share: true,
        topic: topic.clone(),
    };
    let request = Request::new(
        format!("delete share group `{group}`"),
        [Kind::DeleteGroup(deletion)],
    );

    if request.run(common, admin, preview).await?.is_none() {
        return Ok(());
    }

    match topic {
        None => common.print(
            &format!("Deleted share group {group}\n"),
            &json!({ "group": group, "deleted": true }),
        ),
        Some(topic) => common.print(
            &format!("Deleted the progress of share group {group} in topic {topic}\n"),
            &json!({ "group": group, "topic": topic, "deleted": true }),
        ),
    }
}

impl ShareBacklog {
    fn of(partitions: &[ShareGroupPartition]) -> Self {
        let sum = |count: fn(&ShareGroupPartition) -> u32| {
            partitions.iter().map(|it| u64::from(count(it))).sum()
        };
        Self {
            records: partitions.iter().map(|found| found.backlog).sum(),
            in_flight: sum(|found| found.in_flight),
            delayed: sum(|found| found.delayed),
            pending_dead_letters: sum(|found| found.pending_dead_letters),
            oldest_age: partitions.iter().filter_map(|found| found.oldest_age).max(),
        }
    }

    /// Returns the cells for [`BACKLOG_HEADINGS`].
    fn cells(&self) -> Vec<String> {
        let age = self
            .oldest_age
            .map(|age| units::format_millis(age.as_secs().saturating_mul(1000)));
        vec![
            self.records
                .map_or_else(|| "?".into(), |records| records.to_string()),
            self.in_flight.to_string(),
            self.delayed.to_string(),
            self.pending_dead_letters.to_string(),
            age.unwrap_or_else(|| if self.records.is_some() { "-" } else { "?" }.into()),
        ]
    }
}

/// Adds the fields of a backlog to a JSON object. They are null if the backlog is unknown.
fn with_backlog(mut document: Value, backlog: Option<&ShareBacklog>) -> Value {
    document["backlog"] = json!(backlog.and_then(|it| it.records));
    document["in_flight"] = json!(backlog.map(|it| it.in_flight));
    document["delayed"] = json!(backlog.map(|it| it.delayed));
    document["pending_dead_letters"] = json!(backlog.map(|it| it.pending_dead_letters));
    document["oldest_age_ms"] =
        json!(backlog.and_then(|it| u64::try_from(it.oldest_age?.as_millis()).ok()));
    document
}

const BACKLOG_HEADINGS: [&str; 5] = [
    ">BACKLOG",
    ">IN FLIGHT",
    ">DELAYED",
    ">AWAITING DLQ",
    ">OLDEST",
];
