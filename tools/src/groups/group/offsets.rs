//! `raftline group export` and `import`.

use super::offset_file;
use crate::groups::reset::{GroupChange, GroupKind};
use crate::support::global_options::GlobalOptions;
use crate::support::input;
use crate::support::plans;
use anyhow::Context as _;
use clap::Args;
use raftline_client::Admin;
use raftline_proto::management::selection::Position;
use serde_json::{Value, json};
use std::path::PathBuf;

/// The options of `raftline group import`.
#[derive(Debug, Args)]
pub struct ImportArgs {
    #[command(flatten)]
    change: GroupChange,
    /// CSV with the columns TOPIC,PARTITION,OFFSET and an optional header, or an export in JSON; `-` is stdin.
    file: PathBuf,
}

pub(super) async fn export(
    common: &GlobalOptions,
    admin: &Admin,
    group: &str,
) -> anyhow::Result<()> {
    admin.group_members(group).await?;
    let committed = admin.committed_offsets(group, &[]).await?;
    let told = committed.iter().filter_map(|found| {
        let topic = &found.topic;
        let partition = found.partition;
        let offset = found.offset?;
        Some((
            format!("{topic},{partition},{offset}\n"),
            json!({ "topic": topic, "partition": partition, "offset": offset }),
        ))
    });
    let (text, documents): (String, Vec<Value>) = told.unzip();

    common.print(&text, &documents.into())
}

pub(super) async fn import(
    common: &GlobalOptions,
    admin: &Admin,
    ImportArgs { change, file }: ImportArgs,
) -> anyhow::Result<()> {
    let name = input::name(&file);
    let text = tokio::task::spawn_blocking(move || input::read_text(&file)).await??;
    let offsets = offset_file::parse(&text).with_context(|| format!("cannot import {name}"))?;
    let common = &GlobalOptions {
        began: tokio::time::Instant::now(),
        ..common.clone()
    };
    let selections = offsets
        .iter()
        .map(|(partition, offset)| plans::selection(partition, Position::Offset(offset.get())));
    change
        .run(common, admin, GroupKind::Consumer, selections.collect())
        .await
}
