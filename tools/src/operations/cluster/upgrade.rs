//! `raftline cluster upgrade`: shows and raises the cluster's feature level.
//!
//! During a rolling upgrade, new brokers write only formats that the old ones can read. Finalizing the upgrade enables
//! the new formats, and rules out a rollback.

use crate::support::failure::{Code, fail};
use crate::support::global_options::GlobalOptions;
use crate::support::output::{OutputFormat, print, print_json, table};
use crate::support::snapshot::ClusterSnapshot;
use crate::support::timeouts;
use crate::transfers::backup::first_upload::FirstUpload;
use clap::Subcommand;
use raftline_shard::limits::BACKUP_ALL_TOPICS_LEVEL;
use serde_json::json;
use std::process::ExitCode;

/// The subcommands of `raftline cluster upgrade`.
#[derive(Clone, Copy, Debug, Subcommand)]
pub enum UpgradeCommand {
    /// Show the cluster's feature level and the highest level that each broker supports.
    Status,
    /// Enable the features of a new version by raising the feature level. Upgrade all brokers first.
    ///
    /// Afterwards, older versions can neither join the cluster nor read its data directories.
    Finalize {
        /// Target feature level [default: the highest that all brokers support].
        #[arg(long, value_name = "LEVEL", value_parser = clap::value_parser!(u32).range(1..))]
        to: Option<u32>,
    },
}

pub(super) async fn finalize(common: &GlobalOptions, to: Option<u32>) -> anyhow::Result<ExitCode> {
    let admin = timeouts::bounded(common, common.client()).await?.admin();
    let mut upload = Box::pin(FirstUpload::measure(common, &admin)).await;

    let raised = async { anyhow::Ok(admin.finalize_upgrade(to).await?) };
    let level = timeouts::bounded(common, raised).await?;
    if upload.is_some() && !FirstUpload::has_begun(common, &admin).await {
        upload = None;
    }

    let highest = if to.is_none() {
        ", the highest that all its brokers support"
    } else {
        ""
    };
    let mut text = format!("the cluster is at feature level {level}{highest}\n");
    text.extend(upload.as_ref().map(FirstUpload::announcement));
    common.print(
        &text,
        &json!({ "feature_level": level, "first_upload": upload }),
    )?;

    Ok(ExitCode::SUCCESS)
}

pub(super) async fn show(common: &GlobalOptions, sight: &ClusterSnapshot) -> anyhow::Result<()> {
    let levels = sight.state().levels();
    let mut upload = None;
    if let Some(levels) = levels
        && levels.now < BACKUP_ALL_TOPICS_LEVEL
        && levels.next() >= Some(BACKUP_ALL_TOPICS_LEVEL)
    {
        let admin = timeouts::bounded(common, common.client()).await?.admin();
        upload = Box::pin(FirstUpload::measure(common, &admin)).await;
    }

    if common.output == OutputFormat::Json {
        let brokers = sight.nodes.iter().map(|(node, status)| {
            let status = status.as_ref().ok();
            json!({
                "node": node,
                "version": status.map(|status| &status.version),
                "feature_level_max": status.map(|status| status.feature_level_max),
            })
        });
        let brokers: Vec<_> = brokers.collect();

        print_json(&json!({
            "feature_level": levels.map(|levels| levels.now),
            "known_by_all": levels.and_then(|levels| levels.known_by_all),
            "brokers": brokers,
            "first_upload": upload,
        }))?;
        return Ok(());
    }

    let Some(levels) = levels else {
        fail!(
            Code::BrokerDown,
            "the feature level is unknown, because no broker answered the status request. Run `raftline \
             cluster health` to see why"
        )
    };

    let hint = match (levels.next(), levels.known_by_all) {
        (Some(next), _) => format!(
            "all brokers support level {next}: run `raftline cluster upgrade finalize` once you no longer need to \
             roll back"
        ),
        (None, None) => "the level cannot be raised, because not all brokers answer".to_owned(),
        (None, Some(_)) => "this is the highest level that all brokers support".to_owned(),
    };

    let rows = sight.nodes.iter().map(|(node, status)| match status {
        Ok(status) => vec![
            node.to_string(),
            status.version.clone(),
            status.feature_level_max.to_string(),
        ],
        Err(_) => vec![node.to_string(), "-".into(), "DOWN".into()],
    });
    let rows: Vec<Vec<String>> = rows.collect();
    let brokers = table(&[">NODE", "VERSION", ">MAX LEVEL"], &rows);

    let preview = upload
        .as_ref()
        .map(FirstUpload::preview)
        .unwrap_or_default();

    Ok(print(&format!(
        "the cluster is at feature level {}; {hint}\n{preview}\n{brokers}",
        levels.now
    ))?)
}
