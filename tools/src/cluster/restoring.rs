//! `raftline cluster restore`: the way back from a backup.

use super::removing::tell;
use crate::cli::Common;
use crate::log::disk::ReadOnlyDisk;
use clap::Args;
use raftline_broker::restore::{BestLog, Restore, RestoredPartition};
use raftline_proto::ids::NodeId;
use serde_json::{Value, json};
use std::path::PathBuf;

/// From where, and where to.
#[derive(Clone, Debug, Args)]
pub struct RestoreArgs {
    /// Copies of the old cluster's data directories, one for each broker of the new one. They are only read.
    #[arg(required = true, value_name = "DIR")]
    copies: Vec<PathBuf>,
    /// Where the new data directories are made, as node-1, node-2 and so on.
    #[arg(long, value_name = "DIR", required_unless_present = "dry_run")]
    to: Option<PathBuf>,
    /// Only say what each partition would hold.
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn run(common: &Common, args: &RestoreArgs) -> anyhow::Result<()> {
    let restore = Restore::plan(&ReadOnlyDisk, &args.copies)?;
    let mut lines: Vec<String> = restore.partitions.iter().map(line).collect();
    if restore.are_metadata_cut {
        lines.push(
            "THE METADATA ARE CUT, since each copy is damaged: later topics, configs, schemas, users and ACLs are missing"
                .to_owned(),
        );
    }
    if !restore.metadata_passed_over.is_empty() {
        lines.push(format!("the metadata are restored{}", damaged(&restore.metadata_passed_over)));
    }
    if restore.nodes.len() < 3 {
        lines.push("Once more brokers have joined, `raftline topic alter TOPIC --replication 3` makes more copies: of __consumer_offsets, too".to_owned());
    }
    match args.to.as_ref().filter(|_| !args.dry_run).map(std::path::absolute).transpose()? {
        None => lines.push("nothing is written: this was a dry run".to_owned()),
        Some(to) => {
            restore.write(&to)?;
            lines.push("The new cluster has another id. Start its brokers. One whose directory was moved to another disk prints an --adopt-copy-token to add:".to_owned());
            let peers: Vec<String> =
                restore.nodes.keys().map(|node| format!("--peer {node}=HOST:PORT")).collect();
            let (name, peers) = (&restore.cluster_name, peers.join(" "));
            lines.extend(restore.nodes.iter().map(|(node, shards)| {
                let directory = Restore::data_dir(&to, *node);
                format!(
                    "  raftlined --node-id {node} --cluster {name} --shards {shards} --data-dir {} {peers}",
                    directory.display()
                )
            }));
            if restore.has_access_records() {
                lines.push("Add the flags for TLS, logins and ACLs that they had. Users, ACLs and quotas are as in the copies: what was taken away since holds again".to_owned());
            }
        }
    }
    let partitions: Vec<Value> = restore.partitions.iter().map(document).collect();
    tell(
        common,
        &json!({ "partitions": partitions, "metadata_cut": restore.are_metadata_cut,
            "metadata_passed_over": numbers(&restore.metadata_passed_over), "done": !args.dry_run }),
        &lines.join("\n"),
    )
}

fn line(RestoredPartition { name, record, source }: &RestoredPartition) -> String {
    let Some(BestLog { node, offsets, is_cut, passed_over, .. }) = source else {
        return format!("{name}: EMPTY, since no directory has a log of it that can be read");
    };
    let cut =
        if *is_cut { "; CUT THERE, since the copy is damaged or was made while it was written" } else { "" };
    format!(
        "{name}: the offsets from {} up to {}, from node {node}; replicas: {}{cut}{}",
        offsets.start,
        offsets.end,
        record.replicas.len(),
        damaged(passed_over)
    )
}

fn damaged(nodes: &[NodeId]) -> String {
    let remark = |node| format!("; THE COPY OF NODE {node} IS DAMAGED, and may have held more");
    nodes.iter().map(remark).collect()
}

fn numbers(nodes: &[NodeId]) -> Vec<u32> {
    nodes.iter().map(|node| node.0).collect()
}

fn document(RestoredPartition { name, record, source }: &RestoredPartition) -> Value {
    let source = source.as_ref().map(|BestLog { node, offsets, is_cut, passed_over, .. }| {
        json!({ "node": node.0, "start_offset": offsets.start.0, "end_offset": offsets.end.0, "cut": is_cut,
            "passed_over": numbers(passed_over) })
    });
    json!({ "partition": name, "replication": record.replicas.len(), "source": source })
}
