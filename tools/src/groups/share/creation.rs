//! `raftline share create`: creates a share group with its configs and its dead-letter topic in one step.

use super::configs::{self, ShareAlterArgs};
use crate::support::configs::parse_config;
use crate::support::failure::{Code, fail, require};
use crate::support::global_options::GlobalOptions;
use crate::support::output::note;
use crate::support::timeouts::bounded;
use crate::support::units;
use anyhow::Context as _;
use clap::Args;
use raftline_client::{Admin, ErrorCode};
use raftline_shard::controller::group_configs::DEAD_LETTER_TOPIC;
use serde_json::json;
use std::collections::BTreeMap;

/// The options of `raftline share create`.
#[derive(Debug, Args)]
pub struct ShareCreateArgs {
    /// The share group id.
    group: String,
    /// Where the group begins to read each topic.
    #[arg(long, default_value = "start", value_parser = ["start", "end"])]
    from: String,
    /// How often a record is delivered again after its first delivery fails [default: 4].
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(0..1000))]
    retries: Option<u64>,
    /// Delay before a retry, such as 30s [default: none].
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    backoff: Option<u64>,
    /// Double the delay after each retry, up to this duration.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, requires = "backoff")]
    backoff_max: Option<u64>,
    /// How long a worker may hold a record [default: 30s].
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    lock: Option<u64>,
    /// Copy the records that the group gives up on to this topic, which is created if needed. Its name must start with
    /// `dlq.`.
    #[arg(long, value_name = "TOPIC")]
    dlq: Option<String>,
    /// Set any config, overriding the flags above. May be repeated. See `raftline share configs`.
    #[arg(long = "config", short, value_name = "NAME=VALUE", value_parser = parse_config)]
    configs: Vec<(String, String)>,
}

pub(super) async fn create(
    common: &GlobalOptions,
    admin: &Admin,
    args: ShareCreateArgs,
) -> anyhow::Result<()> {
    let group = &args.group;
    require!(
        args.backoff_max.is_none() || args.backoff_max >= args.backoff,
        Code::InvalidArgument,
        "--backoff-max must be at least as long as --backoff"
    );
    bounded(common, ensure_new(admin, group)).await?;

    let change = ShareAlterArgs {
        group: group.clone(),
        configs: args.all_configs(),
        reset: Vec::new(),
        create_dlq: args.dlq.is_some(),
    };
    let created = configs::apply(common, admin, change).await?;

    // This comes last, so that the command can be repeated after a failure.
    Box::pin(bounded(common, register(admin, group))).await?;

    common.print(
        &format!(
            "Set up share group {group}\n{}",
            configs::created_text(created.as_deref())
        ),
        &json!({ "group": group, "created_topic": created }),
    )
}

impl ShareCreateArgs {
    fn all_configs(&self) -> Vec<(String, String)> {
        let start = if self.from == "start" {
            "earliest"
        } else {
            "latest"
        };
        let text = |number: Option<u64>| number.map(|number| number.to_string());
        let flags = [
            (configs::START, Some(start.to_owned())),
            (
                "share.delivery.count.limit",
                text(self.retries.map(|retries| retries + 1)),
            ),
            ("raftline.retry.backoff.ms", text(self.backoff)),
            ("raftline.retry.backoff.max.ms", text(self.backoff_max)),
            ("share.record.lock.duration.ms", text(self.lock)),
            (DEAD_LETTER_TOPIC.name, self.dlq.clone()),
            (
                "errors.deadletterqueue.copy.record.enable",
                self.dlq.as_ref().map(|_| "true".to_owned()),
            ),
        ];

        flags
            .into_iter()
            .filter_map(|(name, value)| Some((name.to_owned(), value?)))
            .chain(self.configs.iter().cloned())
            .collect()
    }
}

async fn ensure_new(admin: &Admin, group: &str) -> anyhow::Result<()> {
    require!(
        admin.describe_group(group).await.is_err(),
        Code::from(ErrorCode::GroupTypeMismatch),
        "`{group}` is a consumer group: choose another id for the share group"
    );

    match admin.describe_share_group(group).await {
        Ok(_) => fail!(
            Code::AlreadyExists,
            "share group `{group}` already exists: change it with `raftline share alter`"
        ),
        Err(error) if error.code() == Some(ErrorCode::GroupNotFound) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Creates the group in its coordinator, with a reset that names no partition.
async fn register(admin: &Admin, group: &str) -> anyhow::Result<()> {
    let Err(error) = admin.reset_share_group(group, &BTreeMap::new()).await else {
        return Ok(());
    };

    match error.code() {
        // A worker has created the group meanwhile.
        Some(ErrorCode::GroupNotEmpty) => {}
        Some(ErrorCode::NotAuthorized) => note(&format!(
            "note: share group {group} is listed only once its first worker joins, because you lack the `read` permission on it"
        )),
        _ => return Err(error).context("the configs are set, but creating the group failed"),
    }

    Ok(())
}

/// Returns milliseconds. The unit is required, because the flag's name does not imply one.
fn parse_duration(text: &str) -> Result<u64, &'static str> {
    units::millis(text)
        .ok()
        .filter(|millis| *millis == 0 || text.trim().parse::<u64>().is_err())
        .ok_or("expected a duration with a unit, such as 500ms, 30s or 5m")
}
