//! `raftline cluster restore`: creates the data directories of a new cluster from backups.

use super::membership::print_outcome;
use crate::failure::{Code, failure};
use crate::global_options::GlobalOptions;
use crate::log::disk::ReadOnlyDisk;
use clap::Args;
use raftline_broker::restore::{BestLog, Restore, RestoreError, RestoredPartition};
use raftline_proto::ids::NodeId;
use serde_json::{Value, json};
use std::path::PathBuf;

/// The options of `raftline cluster restore`.
#[derive(Clone, Debug, Args)]
pub struct RestoreArgs {
    /// Backups of the old data directories, one per new broker. They are not modified.
    #[arg(required = true, value_name = "DIR")]
    copies: Vec<PathBuf>,
    /// Directory in which to create node-1, node-2 and so on.
    #[arg(long, value_name = "DIR", required_unless_present = "dry_run")]
    to: Option<PathBuf>,
    /// Show what each partition would contain, without writing anything.
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn run(common: &GlobalOptions, args: &RestoreArgs) -> anyhow::Result<()> {
    let restore = Restore::plan(&ReadOnlyDisk, &args.copies)?;
    let mut lines: Vec<String> = restore.partitions.iter().map(line).collect();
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
        lines.push(
            "The restored cluster has fewer than three brokers, so partitions have fewer than three replicas. \
             After more brokers have joined, add replicas with `raftline topic alter TOPIC --replication 3`. Do \
             this for each topic and table. Internal topics gain replicas automatically"
                .to_owned(),
        );
    }

    match args
        .to
        .as_ref()
        .filter(|_| !args.dry_run)
        .map(std::path::absolute)
        .transpose()?
    {
        None => lines.push("Dry run: nothing was written".to_owned()),
        Some(to) => {
            restore.write(&to).map_err(|error| match error {
                RestoreError::Exists(_) => failure!(Code::AlreadyExists, "{error}"),
                RestoreError::Io { .. } => failure!(Code::Io, "{error}"),
                other => other.into(),
            })?;

            lines.push(
                "The new cluster has a new id. Start the brokers as follows, with each HOST:PORT replaced \
                 by that broker's gRPC address:"
                    .to_owned(),
            );

            let peers: Vec<String> = restore
                .nodes
                .keys()
                .map(|node| format!("--peer {node}=HOST:PORT"))
                .collect();
            let name = &restore.cluster_name;
            let peers = peers.join(" ");

            lines.extend(restore.nodes.iter().map(|(node, shards)| {
                let directory = Restore::data_dir(&to, *node);
                format!(
                    "  raftlined --node-id {node} --cluster {name} --shards {shards} --data-dir {} {peers}",
                    directory.display()
                )
            }));
            lines.push(
                "If you move one of these directories to another disk, its broker refuses to start on the \
                 copy, and prints a token. Confirm the move with --adopt-copy-token TOKEN"
                    .to_owned(),
            );

            if restore.has_access_records() {
                lines.push(
                    "Add the old cluster's TLS, authentication and ACL flags to the `raftlined` commands \
                     above. Users, ACLs and quotas come from the backup, so anything revoked since then is \
                     valid again"
                        .to_owned(),
                );
            }
        }
    }

    let partitions: Vec<Value> = restore.partitions.iter().map(document).collect();
    print_outcome(
        common,
        &json!({ "partitions": partitions, "metadata_cut": restore.is_metadata_truncated,
            "metadata_passed_over": numbers(&restore.corrupt_metadata_copies), "done": !args.dry_run }),
        &lines.join("\n"),
    )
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

    format!(
        "{name}: offsets {} up to {} from broker {node}'s backup, replication factor {}{cut}{}",
        offsets.start,
        offsets.end,
        record.replicas.len(),
        damaged(passed_over)
    )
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
    let source = source.as_ref().map(|BestLog { node, offsets, is_truncated: is_cut, corrupt_copies: passed_over, .. }| {
        json!({ "node": node.0, "start_offset": offsets.start.0, "end_offset": offsets.end.0, "cut": is_cut,
            "passed_over": numbers(passed_over) })
    });
    json!({ "partition": name, "replication": record.replicas.len(), "source": source })
}
