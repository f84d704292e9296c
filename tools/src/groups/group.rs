//! `raftline group`: lists, describes and deletes consumer groups. `offsets` has the subcommands that change their
//! offsets.

mod offset_file;
pub(crate) mod offsets;

use crate::support::failure::{Code, fail};
use crate::support::global_options::GlobalOptions;
use crate::support::requests::REQUESTS_AT_ONCE;

use crate::support::output::{self, table};
use crate::support::snapshot::ensure_formed;
use crate::support::timeouts;
use clap::{Args, Subcommand};
use raftline_client::descriptions::{ConsumerGroupInfo, ConsumerGroupMember};
use raftline_proto::ids::{Offset, PartitionIndex};
use tokio::task::JoinSet;
use tokio::time::timeout_at;

use raftline_client::{Admin, ErrorCode, GroupDescription, GroupPartition, TopicPartition};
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
    Reset(offsets::ResetArgs),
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
}

/// Runs a group subcommand.
///
/// # Errors
/// A request fails.
pub async fn run(common: &GlobalOptions, command: GroupCommand) -> anyhow::Result<()> {
    let admin = common.client().await?.admin();
    match command {
        GroupCommand::List(args) => list(common, &admin, args).await,
        GroupCommand::Describe { group } => describe(common, &admin, &group).await,
        GroupCommand::Reset(args) => offsets::reset(common, &admin, args).await,
        GroupCommand::Export { group } => offsets::export(common, &admin, &group).await,
        GroupCommand::Import(args) => Box::pin(offsets::import(common, &admin, args)).await,
        GroupCommand::Delete(args) => delete(common, &admin, args).await,
    }
}

/// Describes the offsets that `group delete` would delete. Returns `None` if there are none.
pub(crate) async fn loss(
    common: &GlobalOptions,
    args: &DeleteArgs,
) -> anyhow::Result<Option<String>> {
    let DeleteArgs { group, topic } = args;
    let admin = timeouts::bounded(common, common.client()).await?.admin();

    let offsets = match admin.committed_offsets(group, &[]).await {
        Ok(mut offsets) => {
            offsets.retain(|offset| topic.as_ref().is_none_or(|topic| offset.topic == *topic));
            if offsets.is_empty() {
                return Ok(None);
            }
            output::counted(offsets.len(), "partition")
        }
        Err(error) if error.code() == Some(ErrorCode::GroupNotFound) => return Ok(None),
        Err(_) => "an unknown number of partitions".to_owned(),
    };

    Ok(Some(format!(
        "Group {group} will lose its committed offsets in {offsets}. `raftline group export` saves them."
    )))
}

async fn list(common: &GlobalOptions, admin: &Admin, args: ListArgs) -> anyhow::Result<()> {
    let groups = admin.groups(args.state, Vec::new()).await?;
    if groups.is_empty() {
        ensure_formed(&admin.cluster(Vec::new()).await?)?;
    }

    let mut described = vec![None; groups.len()];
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
            .map(|described| described.members.len() as u64);

        let lag = described.as_ref().and_then(total_lag);
        let mut document = group_json(group);
        (document["members"], document["lag"]) = (json!(members), json!(lag));
        documents.push(document);

        let [members, lag] =
            [members, lag].map(|count| count.map_or("-".into(), |count| count.to_string()));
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
    described: &mut [Option<GroupDescription>],
) {
    let mut waiting = groups.iter().enumerate();
    let mut asked = JoinSet::new();
    loop {
        for (place, group) in waiting.by_ref().take(REQUESTS_AT_ONCE - asked.len()) {
            let admin = admin.clone();
            let name = group.group.clone();
            asked.spawn(async move { (place, admin.describe_group(&name).await) });
        }
        let Some(Ok((place, answer))) = asked.join_next().await else {
            return;
        };
        described[place] = answer.ok();
    }
}

async fn describe(common: &GlobalOptions, admin: &Admin, group: &str) -> anyhow::Result<()> {
    let described = admin.describe_group(group).await?;
    common.print(&describe_text(&described), &describe_json(&described))
}

async fn delete(common: &GlobalOptions, admin: &Admin, args: DeleteArgs) -> anyhow::Result<()> {
    let DeleteArgs { group, topic } = args;
    let Some(topic) = topic else {
        admin.delete_group(&group).await?;
        let document = json!({ "group": group, "deleted": true });
        return common.print(&format!("Deleted group {group}\n"), &document);
    };

    admin.group_members(&group).await?;
    let committed = admin.committed_offsets(&group, &[]).await?;
    let of_topic: Vec<TopicPartition> = committed
        .into_iter()
        .filter(|offset| offset.topic == topic)
        .map(|offset| TopicPartition::new(offset.topic, PartitionIndex(offset.partition)))
        .collect();
    if of_topic.is_empty() {
        fail!(
            Code::NotFound,
            "group `{group}` has no offsets in topic `{topic}`: see `raftline group describe {group}`"
        );
    }

    admin.delete_offsets(&group, &of_topic).await?;
    let count = of_topic.len();
    common.print(
        &format!("Deleted the offsets of group {group} for topic {topic} (partitions: {count})\n"),
        &json!({ "group": group, "topic": topic, "deleted": true, "partitions": count }),
    )
}

/// Returns the lag summed over all partitions. It is unknown if a partition's end is, or if the group has no offsets.
fn total_lag(described: &GroupDescription) -> Option<u64> {
    if described.partitions.iter().any(|it| it.end.is_none()) {
        return None;
    }

    described
        .partitions
        .iter()
        .filter_map(GroupPartition::lag)
        .reduce(u64::saturating_add)
}

fn describe_text(described: &GroupDescription) -> String {
    let GroupDescription {
        group,
        assignor,
        members,
        partitions,
        ..
    } = described;

    let lag = total_lag(described).map_or_else(|| "unknown".to_owned(), output::count);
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

    if partitions.is_empty() {
        text.push_str("\nThe group has no committed offsets.\n");
    } else {
        let offset = |offset: Option<Offset>, none: &str| {
            offset.map_or_else(|| none.to_owned(), |offset| offset.to_string())
        };
        let row = |found: &GroupPartition| {
            let lag = match (found.lag(), found.committed) {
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
                found.partition.topic.to_string(),
                found.partition.partition.to_string(),
                offset(found.committed, "-"),
                offset(found.end, "?"),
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

fn describe_json(described: &GroupDescription) -> Value {
    let mut document = group_json(&described.group);
    document["assignor"] = json!(described.assignor);
    document["group_epoch"] = json!(described.group_epoch);
    document["lag"] = json!(total_lag(described));
    document["members"] = described.members.iter().map(member_json).collect();
    document["partitions"] = described
        .partitions
        .iter()
        .map(|found| {
            json!({
                "topic": &*found.partition.topic,
                "partition": found.partition.partition.0,
                "committed_offset": found.committed.map(Offset::get),
                "metadata": found.metadata,
                "start_offset": found.start.map(Offset::get),
                "log_end_offset": found.end.map(Offset::get),
                "lag": found.lag(),
                "member_id": found.member_id,
            })
        })
        .collect();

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
