//! `raftline group`: lists, describes and deletes consumer groups. `offsets` exports and imports their offsets.

mod offset_file;
pub(crate) mod offsets;

use crate::groups::reset::{GroupKind, ResetArgs};
use crate::support::global_options::GlobalOptions;
use crate::support::plans::{DryRun, Request};
use crate::support::requests::REQUESTS_AT_ONCE;
use raftline_client::AdminError;
use raftline_client::descriptions::GroupMembers;
use raftline_proto::management::change::Kind;
use raftline_proto::management::{DeleteGroup, DescribeLagReply, PartitionLag};

use crate::support::output::{self, table};
use crate::support::snapshot::ensure_formed;
use crate::support::timeouts;
use clap::{Args, Subcommand};
use raftline_client::descriptions::{ConsumerGroupInfo, ConsumerGroupMember};
use tokio::task::JoinSet;
use tokio::time::timeout_at;

use raftline_client::Admin;
use serde_json::{Value, json};

/// The subcommands of `raftline group`.
#[derive(Debug, Subcommand)]
pub enum GroupCommand {
    /// List consumer groups with their members and lag.
    #[command(visible_alias = "ls")]
    List(ListArgs),
    /// Show a group's members, offsets and lag.
    Describe {
        /// The consumer group id.
        group: String,
    },
    /// Reset the offsets of a group that has no members.
    Reset(ResetArgs),
    /// Print a group's offsets as lines of TOPIC,PARTITION,OFFSET, as kafka-consumer-groups does.
    Export {
        /// The consumer group id.
        group: String,
    },
    /// Import exported offsets into a group that has no members.
    Import(offsets::ImportArgs),
    /// Delete an empty group and its offsets, or only its offsets for one topic.
    Delete(DeleteArgs),
}

/// The options of `raftline group list`.
#[derive(Debug, Args)]
pub struct ListArgs {
    /// Only groups in this state. May be repeated.
    #[arg(long, value_name = "STATE", ignore_case = true, value_parser = STATES)]
    state: Vec<String>,
    /// Omit members and lag, which need extra requests for each group.
    #[arg(long)]
    no_lag: bool,
}

/// The states that a group can be in.
const STATES: [&str; 7] = [
    "Stable",
    "Empty",
    "Assigning",
    "Reconciling",
    "PreparingRebalance",
    "CompletingRebalance",
    "Dead",
];

/// The options of `raftline group delete`.
#[derive(Debug, Args)]
pub struct DeleteArgs {
    /// The consumer group id.
    group: String,
    /// Delete only the offsets for this topic, and keep the group.
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    #[command(flatten)]
    preview: DryRun,
}

/// Runs a group subcommand.
///
/// # Errors
/// A request fails.
pub async fn run(common: &GlobalOptions, command: GroupCommand) -> anyhow::Result<()> {
    let admin = timeouts::bounded(common, common.client()).await?.admin();
    match command {
        GroupCommand::List(args) => list(common, &admin, args).await,
        GroupCommand::Describe { group } => describe(common, &admin, &group).await,
        GroupCommand::Reset(args) => args.run(common, &admin, GroupKind::Consumer).await,
        GroupCommand::Export { group } => offsets::export(common, &admin, &group).await,
        GroupCommand::Import(args) => Box::pin(offsets::import(common, &admin, args)).await,
        GroupCommand::Delete(args) => delete(common, &admin, args).await,
    }
}

/// A group's members, and the broker's report of its lag.
struct Description {
    group: GroupMembers,
    lag: DescribeLagReply,
}

async fn fetch(admin: &Admin, name: &str, with_verdict: bool) -> Result<Description, AdminError> {
    Ok(Description {
        group: admin.group_members(name).await?,
        lag: Box::pin(admin.describe_lag(name, with_verdict)).await?,
    })
}

/// Returns the total lag, unless a partition was not measured. A script would take a lower bound for the whole lag.
fn total_lag(report: &DescribeLagReply) -> Option<u64> {
    report.lag.filter(|_| {
        report
            .partitions
            .iter()
            .all(|partition| partition.end_offset.is_some())
    })
}

async fn list(common: &GlobalOptions, admin: &Admin, args: ListArgs) -> anyhow::Result<()> {
    let groups = admin.groups(args.state, Vec::new()).await?;
    if groups.is_empty() {
        ensure_formed(&admin.cluster(Vec::new()).await?)?;
    }

    let mut described: Vec<Option<Description>> = groups.iter().map(|_| None).collect();
    if !args.no_lag {
        // List the names even if there are too many groups to describe in time, or a coordinator is down.
        let until = common.deadline() - common.time_left() / 4;
        let _ = timeout_at(until, describe_each(admin, &groups, &mut described)).await;
    }

    let mut rows = Vec::new();
    let mut documents = Vec::new();
    for (group, described) in groups.iter().zip(&described) {
        let members = described
            .as_ref()
            .map(|described| described.group.members.len() as u64);

        let lag = described
            .as_ref()
            .and_then(|described| total_lag(&described.lag));
        let mut document = group_json(group);
        (document["members"], document["lag"]) = (json!(members), json!(lag));
        documents.push(document);

        let is_partial = lag.is_some()
            && described
                .as_ref()
                .is_some_and(|it| it.lag.lag_gap.is_some());
        let [members, mut lag] =
            [members, lag].map(|count| count.map_or("-".into(), |count| count.to_string()));
        if is_partial {
            lag.insert(0, '≥');
        }

        rows.push(vec![
            group.group.clone(),
            group.state.clone(),
            group.r#type.clone(),
            group.coordinator_node.to_string(),
            members,
            lag,
        ]);
    }

    common.print(
        &table(
            &["GROUP", "STATE", "TYPE", ">COORDINATOR", ">MEMBERS", ">LAG"],
            &rows,
        ),
        &documents.into(),
    )
}

/// Describes the groups concurrently, and stores each result as it arrives.
async fn describe_each(
    admin: &Admin,
    groups: &[ConsumerGroupInfo],
    described: &mut [Option<Description>],
) {
    let mut waiting = groups.iter().enumerate();
    let mut asked = JoinSet::new();
    loop {
        for (place, group) in waiting.by_ref().take(REQUESTS_AT_ONCE - asked.len()) {
            let admin = admin.clone();
            let name = group.group.clone();
            asked.spawn(async move { (place, fetch(&admin, &name, false).await) });
        }
        let Some(Ok((place, answer))) = asked.join_next().await else {
            return;
        };
        described[place] = answer.ok();
    }
}

async fn describe(common: &GlobalOptions, admin: &Admin, group: &str) -> anyhow::Result<()> {
    let described = fetch(admin, group, true).await?;
    common.print(&describe_text(&described), &describe_json(&described))
}

async fn delete(common: &GlobalOptions, admin: &Admin, args: DeleteArgs) -> anyhow::Result<()> {
    let DeleteArgs {
        group,
        topic,
        preview,
    } = args;
    let deletion = DeleteGroup {
        group: group.clone(),
        is_share: false,
        topic: topic.clone(),
    };
    let request = Request::new(
        format!("delete group `{group}`"),
        [Kind::DeleteGroup(deletion)],
    );

    let Some(plans) = request.run(common, admin, preview).await? else {
        return Ok(());
    };

    let Some(topic) = topic else {
        return common.print(
            &format!("Deleted group {group}\n"),
            &json!({ "group": group, "deleted": true }),
        );
    };

    let count: u32 = plans.iter().map(|plan| plan.partitions).sum();
    common.print(
        &format!("Deleted the offsets of group {group} for topic {topic} (partitions: {count})\n"),
        &json!({ "group": group, "topic": topic, "deleted": true, "partitions": count }),
    )
}

fn describe_text(described: &Description) -> String {
    let GroupMembers {
        group,
        assignor,
        members,
        ..
    } = &described.group;
    let group = group.clone().unwrap_or_default();
    let report = &described.lag;
    let partitions = &report.partitions;

    let lag = total_lag(report).map_or_else(|| "unknown".to_owned(), output::count);
    let assignor = if assignor.is_empty() {
        String::new()
    } else {
        format!(", assignor {assignor}")
    };

    let mut text = output::printable(&format!(
        "group {} ({}): {}, members: {}, lag: {lag}, coordinator: broker {}{assignor}",
        group.group,
        group.r#type,
        group.state,
        members.len(),
        group.coordinator_node
    )) + "\n";

    if let Some(verdict) = &report.verdict {
        text += &(output::printable(&format!("{} {}", verdict.title, verdict.detail)) + "\n");
    }

    if let Some(millis) = report.lag_ms {
        let bound = if report.is_lag_ms_partial {
            "at least "
        } else {
            ""
        };
        text += &format!(
            "The oldest unread record is {bound}{} old.\n",
            output::duration(millis / 1000)
        );
    }

    if partitions.is_empty() {
        text.push_str("\nThe group has no committed offsets.\n");
    } else {
        let offset = |offset: Option<u64>, none: &str| {
            offset.map_or_else(|| none.to_owned(), |offset| offset.to_string())
        };
        let row = |found: &PartitionLag| {
            let lag = match (found.lag, found.committed_offset) {
                (Some(lag), _) => lag.to_string(),
                (None, Some(_)) => "?".to_owned(),
                (None, None) => "-".to_owned(),
            };
            let member = found.member_id.as_deref();
            let host = members
                .iter()
                .find(|one| Some(one.member_id.as_str()) == member)
                .map(host);

            vec![
                found.topic.clone(),
                found.partition.to_string(),
                offset(found.committed_offset, "-"),
                offset(found.end_offset, "?"),
                lag,
                member.unwrap_or("-").to_owned(),
                host.unwrap_or_default(),
            ]
        };
        let rows: Vec<Vec<String>> = partitions.iter().map(row).collect();

        let headings = [
            "TOPIC",
            ">PARTITION",
            ">COMMITTED",
            ">LOG END",
            ">LAG",
            "MEMBER",
            "HOST",
        ];

        text.push('\n');
        text.push_str(&table(&headings, &rows));
    }

    let idle: Vec<String> = members
        .iter()
        .filter(|member| {
            member
                .assignment
                .iter()
                .all(|topic| topic.partitions.is_empty())
        })
        .map(|member| {
            format!(
                "  {} {}\n",
                output::printable(&member.member_id),
                host(member)
            )
        })
        .collect();

    if !idle.is_empty() {
        text.push_str("\nmembers without partitions:\n");
        text.extend(idle);
    }
    text
}

/// Returns the member's host without Kafka's leading slash.
fn host(member: &ConsumerGroupMember) -> String {
    member.client_host.trim_start_matches('/').to_owned()
}

fn group_json(group: &ConsumerGroupInfo) -> Value {
    json!({
        "group": group.group,
        "state": group.state,
        "type": group.r#type,
        "protocol_type": group.protocol_type,
        "coordinator": group.coordinator_node,
    })
}

fn describe_json(Description { group, lag: report }: &Description) -> Value {
    let mut document = group_json(&group.group.clone().unwrap_or_default());
    document["assignor"] = json!(group.assignor);
    document["group_epoch"] = json!(group.group_epoch);
    document["lag"] = json!(total_lag(report));
    document["lag_ms"] = json!(report.lag_ms);
    document["uncommitted_records"] = json!(report.uncommitted_records);
    document["deleted_unread_records"] = json!(report.deleted_records);
    document["verdict"] = json!(report.verdict.as_ref().map(|verdict| &verdict.title));
    document["members"] = group.members.iter().map(member_json).collect();

    let partition_json = |found: &PartitionLag| {
        json!({
            "topic": found.topic,
            "partition": found.partition,
            "committed_offset": found.committed_offset,
            "metadata": found.metadata,
            "start_offset": found.start_offset,
            "log_end_offset": found.end_offset,
            "lag": found.lag,
            "member_id": found.member_id,
        })
    };
    document["partitions"] = report.partitions.iter().map(partition_json).collect();

    document
}

fn member_json(member: &ConsumerGroupMember) -> Value {
    json!({
        "member_id": member.member_id,
        "instance_id": member.instance_id,
        "client_id": member.client_id,
        "host": host(member),
        "member_epoch": member.member_epoch,
        "subscribed_topics": member.subscribed_topics,
        "subscribed_regex": member.subscribed_regex,
        "assignment": member.assignment,
        "target": member.target,
    })
}
