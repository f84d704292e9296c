//! `raftline apply`: makes the changes with which a cluster matches the files.
//!
//! The command keeps no state. An interrupted run is resumed by the next one, which plans only the remaining changes.

use super::cluster_state::{ClusterState, TopicState, should_inherit};
use super::desired::normal_value;
use super::files::{self, Format};
use super::plan::{Action, Change, Plan};
use crate::support::failure::{Code, fail};
use crate::support::global_options::GlobalOptions;
use crate::support::input;
use crate::support::output::{OutputFormat, counted, note, print, printable};
use crate::support::requests::change_each;
use crate::topics::schema::incompatibility;
use crate::topics::topic::deletion_warning;
use anyhow::Context as _;
use clap::Args;
use futures_util::{StreamExt as _, stream};
use raftline_client::{Admin, BackupCallError, ErrorCode, NewTopic};
use raftline_proto::backup_api::DescribeBucketRequest;
use raftline_shard::limits::ACCESS_CHANGES_MAX;
use raftline_shard::topic_configs::tiers::needs_bucket;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;
use std::path::PathBuf;
use std::time::Duration;

/// The options of `raftline apply`.
#[derive(Debug, Args)]
pub struct ApplyArgs {
    /// A YAML, TOML or JSON file, a folder of them, or `-` for stdin. May be repeated.
    #[arg(long = "file", short, value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// The format of stdin, and of files with another extension [default: guessed from the text].
    #[arg(long, value_enum)]
    format: Option<Format>,
    /// Check the files and print the plan, without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// Remove the ACLs that the files do not list, for the principals that they name.
    #[arg(long)]
    remove_acls: bool,
    /// Allow config changes that can delete records, such as a shorter retention or a new cleanup.policy.
    #[arg(long)]
    allow_record_deletion: bool,
}

/// Checks all files, and then makes or prints the changes. `--timeout` applies to each request.
///
/// # Errors
/// A file is invalid, a change needs a flag, or a request fails.
pub async fn run(common: &GlobalOptions, args: ApplyArgs) -> anyhow::Result<()> {
    let (admin, changes) = prepare(common, &args)
        .await
        .context("nothing was changed")?;

    if input::must_ask(common) && !args.dry_run {
        Box::pin(confirm_losses(common, &admin, &changes)).await?;
    }

    let mut done: usize = 0;
    let runs = changes.chunk_by(are_independent);
    for run in runs.flat_map(|run| run.chunks(ACCESS_CHANGES_MAX)) {
        // ACLs change in one request, which is atomic.
        let batches = run.chunks(if is_acl(&run[0]) { run.len() } else { 1 });
        let requests = batches.clone().map(async |batch| {
            if args.dry_run {
                return Ok(());
            }
            execute(&admin, batch).await
        });

        let mut failure = None;
        let mut results = stream::iter(batches).zip(change_each(requests, Result::is_err));
        while let Some((batch, result)) = results.next().await {
            if let Err(error) = result {
                failure = failure.or(Some((&batch[0], error)));
                continue;
            }

            done += batch.len();
            if common.output == OutputFormat::Text {
                print(&batch.iter().map(line).collect::<String>())?;
            }
        }

        if let Some((change, error)) = failure {
            return Err(error.context(format!(
                "stopped after {done} of {}; the same command resumes. {}: cannot {}",
                counted(changes.len(), "change"),
                change.place,
                printable(&change.description)
            )));
        }
    }

    let summary = if changes.is_empty() {
        "Nothing to change".to_owned()
    } else if args.dry_run {
        format!("Would make {}", counted(done, "change"))
    } else {
        format!("Made {}", counted(done, "change"))
    };

    let documents: Vec<Value> = changes.iter().map(document).collect();
    common.print_outcome(
        &json!({ "dry_run": args.dry_run, "changes": documents }),
        &summary,
    )
}

/// Waits until a cluster that has just started has registered a broker. After `patience`, the plan reports the problem.
async fn wait_for_a_broker(admin: &Admin, patience: Duration) -> anyhow::Result<()> {
    let waiting = async {
        while admin.cluster(Vec::new()).await?.brokers.is_empty() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    };

    tokio::time::timeout(patience, waiting)
        .await
        .unwrap_or(Ok(()))
}

/// Reads the files, and returns the changes that have passed every check and that the flags allow.
async fn prepare(common: &GlobalOptions, args: &ApplyArgs) -> anyhow::Result<(Admin, Vec<Change>)> {
    let desired = files::read(&args.files, args.format)?;
    let admin = common.client().await?.admin();
    wait_for_a_broker(&admin, common.timeout()).await?;
    let cluster = ClusterState::fetch(&admin, &desired).await?;

    let Plan {
        mut changes,
        mut warnings,
    } = Plan::new(&desired, &cluster)?;
    check_schemas(&admin, &changes).await?;
    check_bucket(&admin, &changes).await?;

    if !args.remove_acls {
        let planned = changes.len();
        changes.retain(|change| !matches!(change.action, Action::RemoveAcl(_)));
        if changes.len() < planned {
            warnings.push(format!(
                "the files' principals keep {} that the files do not list: see --dry-run --remove-acls",
                counted(planned - changes.len(), "ACL")
            ));
        }
    }

    let deleting: Vec<String> = changes
        .iter()
        .filter(|change| change.action.deletes_records())
        .map(|change| format!("\n  {}: {}", change.place, printable(&change.description)))
        .collect();
    if !deleting.is_empty() && !args.allow_record_deletion {
        let message = format!(
            "these changes can delete records, and need --allow-record-deletion:{}",
            deleting.concat()
        );
        if !args.dry_run {
            fail!(Code::NotConfirmed, "{message}");
        }
        warnings.push(message);
    }

    for warning in warnings {
        note(&format!("warning: {warning}"));
    }

    Ok((admin, changes))
}

/// Shows the records that the new configs can delete, if any, and fails unless the user agrees.
async fn confirm_losses(
    common: &GlobalOptions,
    admin: &Admin,
    changes: &[Change],
) -> anyhow::Result<()> {
    let mut losses = Vec::new();
    for change in changes {
        if let Action::AlterTopic { name, configs, .. } = &change.action {
            losses.extend(deletion_warning::loss(common, admin, name, configs, &[]).await?);
        }
    }

    if losses.is_empty() {
        return Ok(());
    }

    input::confirm(&losses.join("\n"), "nothing was changed").await
}

/// Asks the registry whether it would accept the schemas. The plan has checked those that the registry cannot.
async fn check_schemas(admin: &Admin, changes: &[Change]) -> anyhow::Result<()> {
    for Change { place, action, .. } in changes {
        let Action::RegisterSchema {
            subject,
            schema,
            can_registry_check: true,
        } = action
        else {
            continue;
        };

        let misfits = admin
            .check_schema(subject, schema.clone(), None)
            .await
            .with_context(|| format!("{place}: subject {subject}"))?;
        if !misfits.is_empty() {
            return Err(place.error(incompatibility::describe(subject, &misfits.join(", "))));
        }
    }

    Ok(())
}

/// Rejects tiered storage and backups in a cluster that is known to have no bucket.
async fn check_bucket(admin: &Admin, changes: &[Change]) -> anyhow::Result<()> {
    let Some(change) = changes
        .iter()
        .find(|change| enables_uploads(&change.action))
    else {
        return Ok(());
    };

    let request = DescribeBucketRequest {
        topic: String::new(),
    };
    let described = admin.backup_calls().describe_bucket(&request).await;
    if let Err(BackupCallError::Disabled(cause)) = described {
        let topic = change.action.target();
        return Err(change
            .place
            .error(format!("topic {topic} needs a bucket: {cause}")));
    }

    Ok(())
}

fn enables_uploads(action: &Action) -> bool {
    let (Action::CreateTopic {
        topic: NewTopic { configs, .. },
        ..
    }
    | Action::AlterTopic { configs, .. }) = action
    else {
        return false;
    };

    configs
        .iter()
        .any(|(name, value)| needs_bucket(name, value))
}

async fn execute(admin: &Admin, batch: &[Change]) -> anyhow::Result<()> {
    let mut created_acls = Vec::new();
    let mut removed_acls = Vec::new();
    for change in batch {
        match &change.action {
            Action::SetCompatibility(request) => admin.alter_subject(request.clone()).await?,
            Action::RegisterSchema {
                subject, schema, ..
            } => {
                admin
                    .register_schema(subject, schema.clone(), false)
                    .await?;
            }
            Action::CreateTopic { topic, inherited } => {
                create_topic(admin, topic).await?;
                follow_defaults(admin, &topic.name, inherited).await?;
            }
            Action::AlterTopic {
                name,
                configs,
                reset,
                ..
            } => {
                admin
                    .alter_topic(name, configs.clone(), reset.clone())
                    .await?
            }
            Action::AddPartitions { name, total } => admin.add_partitions(name, *total).await?,
            Action::AlterGroup { name, configs } => {
                admin
                    .alter_group_configs(name, configs.clone(), Vec::new())
                    .await?
            }
            Action::SetQuota(quota) => admin.alter_quotas(std::slice::from_ref(quota)).await?,
            Action::CreateAcl(acl) => created_acls.push(acl.clone()),
            Action::RemoveAcl(acl) => removed_acls.push(acl.clone()),
        }
    }

    if !created_acls.is_empty() || !removed_acls.is_empty() {
        admin.alter_acls(&created_acls, &removed_acls).await?;
    }

    Ok(())
}

/// Creates a topic. It may exist by now, after a retry or an interrupted run. That counts only if it is as requested,
/// because a client may have created it automatically.
async fn create_topic(admin: &Admin, topic: &NewTopic) -> anyhow::Result<()> {
    let Err(error) = admin.create_topic(topic).await else {
        return Ok(());
    };

    if error.code() == Some(ErrorCode::TopicExists)
        && let Some(existing) = TopicState::fetch(admin, &topic.name).await?
        && is_as_requested(&existing, topic)
    {
        return Ok(());
    }

    Err(error.into())
}

/// Resets the inherited configs of a new topic that equal the cluster's defaults, so that the topic follows later
/// changes of them, as its original does. Only an existing topic shows those defaults.
async fn follow_defaults(
    admin: &Admin,
    name: &str,
    inherited: &BTreeSet<String>,
) -> anyhow::Result<()> {
    if inherited.is_empty() {
        return Ok(());
    }

    let mut reset = Vec::new();
    for config in admin.describe_topic(name).await?.configs {
        if should_inherit(&config, inherited) {
            reset.push(config.name);
        }
    }
    if reset.is_empty() {
        return Ok(());
    }

    match admin.alter_topic(name, BTreeMap::new(), reset).await {
        // The topic then keeps the same values as its own.
        Err(error) if error.code() == Some(ErrorCode::NotAuthorized) => Ok(()),
        result => Ok(result?),
    }
}

fn is_as_requested(existing: &TopicState, topic: &NewTopic) -> bool {
    let has_configs = topic.configs.iter().all(|(name, value)| {
        let own = existing
            .configs
            .iter()
            .find(|it| it.name == *name && !it.is_default);
        own.is_some_and(|own| normal_value(name, &own.value) == *value)
    });

    has_configs
        && [0, existing.partitions].contains(&topic.partitions)
        && [0, existing.replicas].contains(&topic.replication)
}

/// Returns whether two adjacent changes can be made at the same time.
fn are_independent(one: &Change, next: &Change) -> bool {
    match (&one.action, &next.action) {
        _ if is_acl(one) && is_acl(next) => true,
        // A schema may refer to an earlier one.
        (Action::RegisterSchema { .. }, _) => false,
        (one, next) => discriminant(one) == discriminant(next),
    }
}

const fn is_acl(change: &Change) -> bool {
    matches!(change.action, Action::CreateAcl(_) | Action::RemoveAcl(_))
}

fn line(change: &Change) -> String {
    let suffix = if change.action.deletes_records() {
        " (can delete records)"
    } else {
        ""
    };

    format!("{}{suffix}\n", printable(&change.description))
}

fn document(change: &Change) -> Value {
    json!({
        "action": change.action.name(),
        "target": change.action.target(),
        "description": change.description,
        "deletes_records": change.action.deletes_records(),
    })
}
