//! `raftline cluster restore`: creates the data directories of a new cluster from backups.

mod bucket;
mod bucket_args;
mod regions;

use crate::operations::log::disk::ReadOnlyDisk;
use crate::support::failure::{Code, failure};
use crate::support::global_options::GlobalOptions;
use crate::support::output;
use clap::Args;
use raftline_broker::restore::{Backup, BestLog, Restore, RestoreError, RestoredPartition};
use raftline_executor::salvage::Salvage;
use raftline_proto::ids::{ClusterId, NodeId, Offset};
use raftline_proto::time::Timestamp;
use raftline_shard::controller::internal_topics::TRANSACTIONS;
use raftline_shard::topic_configs::tiers::may_leave_disk;
use regions::MissingSlots;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

/// The options of `raftline cluster restore`.
#[derive(Clone, Debug, Args)]
pub struct RestoreArgs {
    /// Backups of the old data directories, one per new broker. They are not modified.
    #[arg(required_unless_present = "from_bucket", value_name = "DIR")]
    copies: Vec<PathBuf>,
    /// Directory in which to create node-1, node-2 and so on.
    #[arg(long, value_name = "DIR", required_unless_present = "dry_run")]
    to: Option<PathBuf>,
    /// Show what each partition would contain, without writing anything.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    bucket: bucket_args::BucketArgs,
}

pub(super) async fn run(common: &GlobalOptions, args: &RestoreArgs) -> anyhow::Result<()> {
    let to = args
        .to
        .as_ref()
        .filter(|_| !args.dry_run)
        .map(std::path::absolute)
        .transpose()?;

    match &args.bucket.from_bucket {
        Some(url) => Box::pin(bucket::run(common, &args.bucket, url, to.as_deref())).await,
        None => restore_copies(common, args, to.as_deref()),
    }
}

fn restore_copies(
    common: &GlobalOptions,
    args: &RestoreArgs,
    to: Option<&Path>,
) -> anyhow::Result<()> {
    let backups = Backup::open_all(&ReadOnlyDisk, &args.copies)?;
    let mut restore = Restore::of_backups(&backups, ClusterId(rand::random()))?;
    let now = Timestamp(crate::support::clock::wall_ms());
    let missing = regions::complete(&mut restore, &backups, now).map_err(RestoreError::Unstable)?;

    let lifted = lift_retention(&mut restore, now);

    let mut lines: Vec<String> = restore.partitions.iter().map(line).collect();
    lines.extend(retention_lines(&lifted));
    lines.extend(missing.iter().map(MissingSlots::line));
    if restore.topics().named(TRANSACTIONS.name).is_some() {
        lines.push(TRANSACTIONS_NOTE.to_owned());
    }
    if restore
        .topics()
        .iter()
        .any(|topic| may_leave_disk(&topic.configs))
    {
        lines.push(TIERED_TOPICS_NOTE.to_owned());
    }

    warn_of_salvaged_manifests(&restore);

    if restore.is_metadata_truncated {
        lines.push(
            "THE METADATA IS TRUNCATED because every copy is damaged. The latest changes to topics, configs, \
             schemas, users and ACLs may be missing, so check them in the new cluster"
                .to_owned(),
        );
    }

    if !restore.corrupt_metadata_copies.is_empty() {
        lines.push(format!(
            "Restored the metadata{}",
            damaged(&restore.corrupt_metadata_copies)
        ));
    }

    if restore.nodes.len() < 3 {
        lines.push(FEW_BROKERS_NOTE.to_owned());
    }

    match to {
        None => lines.push("Dry run: nothing was written".to_owned()),
        Some(to) => {
            restore.write(to).map_err(write_failure)?;
            lines.extend(start_lines(&restore, to, |shards| {
                format!("--shards {shards}")
            }));
        }
    }

    let partitions: Vec<Value> = restore.partitions.iter().map(document).collect();
    common.print_outcome(
        &json!({ "partitions": partitions, "metadata_cut": restore.is_metadata_truncated,
            "metadata_passed_over": numbers(&restore.corrupt_metadata_copies), "done": !args.dry_run,
            "lifted_retention": lifted,
            "missing_slots": missing.iter().map(MissingSlots::document).collect::<Value>() }),
        &lines.join("\n"),
    )
}

/// Keeps the records of old copies from expiring at once. Their newest record stands for the time of the copies.
fn lift_retention(restore: &mut Restore, now: Timestamp) -> BTreeMap<String, i64> {
    let mut filled = BTreeSet::new();
    for partition in &restore.partitions {
        if partition
            .source
            .as_ref()
            .is_some_and(|log| !log.offsets.is_empty())
        {
            filled.insert(partition.record.group);
        }
    }

    let copied_at = restore.newest_record(now).unwrap_or(now);
    restore.lift_retention(copied_at, now, |group| filled.contains(&group))
}

fn retention_lines(lifted: &BTreeMap<String, i64>) -> impl Iterator<Item = String> {
    lifted.iter().map(|(topic, retention_ms)| {
        format!(
            "{topic} gets retention.ms=-1, because {retention_ms} would delete all its records at once. To undo that, \
             run `raftline topic alter {topic} -c retention.ms={retention_ms}`"
        )
    })
}

fn write_failure(error: RestoreError) -> anyhow::Error {
    match error {
        RestoreError::Exists(_) => failure!(Code::AlreadyExists, "{error}"),
        RestoreError::Io { .. } => failure!(Code::Io, "{error}"),
        other => other.into(),
    }
}

/// Explains how to start the new cluster. `flags` returns a broker's further flags, given its number of shards.
fn start_lines(restore: &Restore, to: &Path, flags: impl Fn(u32) -> String) -> Vec<String> {
    let mut lines = vec![
        "The new cluster has a new id. Start the brokers as follows, with each HOST:PORT replaced \
         by that broker's gRPC address:"
            .to_owned(),
    ];

    let peers: Vec<String> = restore
        .nodes
        .keys()
        .map(|node| format!("--peer {node}=HOST:PORT"))
        .collect();
    let name = &restore.cluster_name;
    let peers = peers.join(" ");

    lines.extend(restore.nodes.iter().map(|(node, shards)| {
        let directory = Restore::data_dir(to, *node);
        format!(
            "  raftline broker --node-id {node} --cluster {name} {} --data-dir {} {peers}",
            flags(*shards),
            directory.display()
        )
    }));
    lines.push(
        "If you move one of these directories to another disk, its broker refuses to start on the \
         copy, and prints a token. Confirm the move with --adopt-copy-token TOKEN"
            .to_owned(),
    );

    for link in restore.paused_links() {
        lines.push(format!(
            "Link {link} is paused. To continue copying, run `raftline link resume {link}`"
        ));
    }

    if restore.has_access_records() {
        lines.push(
            "Add the old cluster's TLS, authentication and ACL flags to the `raftline broker` commands \
             above. Users, ACLs and quotas come from the backup, so anything revoked since then is \
             valid again"
                .to_owned(),
        );
    }

    lines
}

fn line(
    RestoredPartition {
        name,
        record,
        source,
    }: &RestoredPartition,
) -> String {
    let Some(BestLog {
        node,
        offsets,
        is_truncated: is_cut,
        corrupt_copies: passed_over,
        salvage,
        ..
    }) = source
    else {
        return format!(
            "{name}: EMPTY, because none of the given directories has a readable log for this partition"
        );
    };

    let cut = if *is_cut {
        format!(
            ". TRUNCATED: the backup is unreadable from offset {} on, so any later records are missing",
            offsets.end
        )
    } else {
        String::new()
    };

    let salvaged = salvage.as_ref().map(salvage_remarks).unwrap_or_default();
    format!(
        "{name}: offsets {} up to {} from broker {node}'s backup, replication factor {}{salvaged}{cut}{}",
        offsets.start,
        offsets.end,
        record.replicas.len(),
        damaged(passed_over)
    )
}

/// Names the tiered partitions whose damage may cover their list of objects, which is part of the log.
fn warn_of_salvaged_manifests(restore: &Restore) {
    for topic in restore.topics().iter() {
        if !may_leave_disk(&topic.configs) {
            continue;
        }

        for partition in &restore.partitions {
            let source = partition.source.as_ref();
            let is_at_risk =
                source.is_some_and(|log| log.salvage.is_some() && log.offsets.start > Offset::ZERO);

            if is_at_risk
                && topic
                    .partitions
                    .iter()
                    .any(|it| it.group == partition.record.group)
            {
                output::note(&format!(
                    "warning: {} may lack its records in the bucket, because the damage may cover its list of \
                     objects. To get them, restore with --from-bucket",
                    partition.name
                ));
            }
        }
    }
}

fn salvage_remarks(salvage: &Salvage) -> String {
    let mut text = format!(
        ". That backup is corrupt, so the intact entries of {} were salvaged",
        output::brokers(&sources(salvage))
    );

    if !salvage.lost.is_empty() {
        text += &format!(". LOST: any records at offsets {}", listed(&salvage.lost));
    }

    let undecided = salvage.undecided();
    if !undecided.is_empty() {
        text += &format!(
            ". LEFT OUT: offsets {}, because the outcome of their transaction may be lost",
            listed(&undecided)
        );
    }

    if salvage.may_revive_keys() {
        text +=
            ". DELETED KEYS MAY REAPPEAR, because some entries come from a less compacted backup";
    }
    text
}

fn listed(ranges: &[Range<Offset>]) -> String {
    let shown = ranges.iter().take(RANGES_SHOWN_MAX);
    let mut parts: Vec<String> = shown
        .map(|range| format!("{} up to {}", range.start, range.end))
        .collect();

    if ranges.len() > RANGES_SHOWN_MAX {
        parts.push("and more (see `-o json`)".to_owned());
    }
    parts.join(", ")
}

fn sources(salvage: &Salvage) -> Vec<u32> {
    salvage.sources().iter().map(|node| node.0).collect()
}

fn salvage_document(salvage: &Salvage) -> Value {
    let range = |range: &Range<Offset>| json!({ "from": range.start.0, "up_to": range.end.0 });

    json!({
        "nodes": sources(salvage),
        "lost": salvage.lost.iter().map(range).collect::<Value>(),
        "left_out": salvage.undecided().iter().map(range).collect::<Value>(),
        "may_revive_keys": salvage.may_revive_keys(),
    })
}

fn damaged(nodes: &[NodeId]) -> String {
    let remark = |node| {
        format!(
            ". THE COPY OF BROKER {node} IS DAMAGED and was not used, so any newer data in it is missing"
        )
    };
    nodes.iter().map(remark).collect()
}

fn numbers(nodes: &[NodeId]) -> Vec<u32> {
    nodes.iter().map(|node| node.0).collect()
}

fn document(
    RestoredPartition {
        name,
        record,
        source,
    }: &RestoredPartition,
) -> Value {
    let source = source.as_ref().map(|BestLog { node, offsets, is_truncated: is_cut, corrupt_copies: passed_over, salvage, .. }| {
        json!({ "node": node.0, "start_offset": offsets.start.0, "end_offset": offsets.end.0, "cut": is_cut,
            "passed_over": numbers(passed_over), "salvage": salvage.as_ref().map(salvage_document) })
    });
    json!({ "partition": name, "replication": record.replicas.len(), "source": source })
}

/// The most ranges of offsets that one remark lists.
const RANGES_SHOWN_MAX: usize = 10;

/// The advice for data directories that refer to records in a bucket.
const TIERED_TOPICS_NOTE: &str = "The older records of tiered topics are only in the bucket, and are not listed above. \
    Start the brokers with the old cluster's --bucket flags. Keep that cluster's folder in the bucket until \
    `raftline cluster health` stops warning about it";

/// The advice for a cluster of one or two brokers.
const FEW_BROKERS_NOTE: &str = "The restored cluster has fewer than three brokers, so partitions have fewer than \
    three replicas. They regain replicas when more brokers join. If the backup is older than feature level 18, run \
    `raftline topic alter TOPIC --replication 3` for each topic and table then";

/// The effect of a restore or an unsafe recovery on transactions.
pub(super) const TRANSACTIONS_NOTE: &str = "A transaction may be visible in only some of its partitions, because their \
    copies can end at different times. Unfinished transactions are resolved automatically. Restart the transactional \
    producers";
