//! `raftline apply`: makes the changes with which a cluster matches the files.
//!
//! The command keeps no state. An interrupted run is resumed by the next one, which plans only the remaining changes.

use super::cluster_state::{ClusterState, TopicState, should_inherit};
use super::desired::Desired;
use super::desired::normal_value;
use super::files::{self, Format};
use super::plan::{Action, Change, Plan};
use crate::support::failure::{Code, fail};
use crate::support::global_options::GlobalOptions;
use crate::support::input;
use crate::support::output::{OutputFormat, counted, note, print, printable};
use crate::support::plans::{self, Request};
use crate::support::requests::change_each;
use crate::topics::schema::incompatibility;
use anyhow::Context as _;
use clap::Args;
use futures_util::{StreamExt as _, stream};
use raftline_client::{Admin, ErrorCode, NewTopic};
use raftline_client::{AdminError, ChangeError};
use raftline_proto::management::{CHANGES_MAX, Fault};
use raftline_shard::limits::ACCESS_CHANGES_MAX;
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

    let planned: Vec<_> = changes
        .iter()
        .filter_map(|change| change.plan.clone())
        .collect();

    if input::must_ask(common) && !args.dry_run {
        let losses = plans::losses(common, &admin, &planned).await;
        if !losses.is_empty() {
            input::confirm(&losses, "nothing was changed").await?;
            plans::check_current(&admin, &planned)
                .await
                .context("nothing was changed")?;
        }
    } else {
        plans::warn(planned.iter().flat_map(|plan| &plan.losses));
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

    let Plan { mut changes } = Plan::new(&desired, &cluster)?;
    let mut warnings = Vec::new();
    check_schemas(&admin, &changes).await?;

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

    add_plans(&admin, &desired, &mut changes).await?;
    for plan in changes.iter().filter_map(|change| change.plan.as_ref()) {
        warnings.extend(plan.warnings.iter().cloned());
    }

    let deleting: Vec<String> = changes
        .iter()
        .filter(|change| change.deletes_records())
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

    for skipped in &desired.skipped {
        note(&format!("note: {skipped}"));
    }

    warnings.dedup();
    for warning in warnings {
        note(&format!("warning: {warning}"));
    }

    Ok((admin, changes))
}

/// Has the broker check the changes, and describe their effects.
async fn add_plans(admin: &Admin, desired: &Desired, changes: &mut [Change]) -> anyhow::Result<()> {
    let mut planned: Vec<_> = changes
        .iter_mut()
        .filter_map(|change| Some((change.action.request()?, change)))
        .collect();

    for some in planned.chunks_mut(CHANGES_MAX) {
        let requests = some
            .iter()
            .map(|(request, _)| request.clone().into())
            .collect();
        let plans = match admin.plan_changes("plan the changes", requests).await {
            Ok(plans) => plans,
            Err(error) => {
                return Err(refusal(
                    desired,
                    some[error.change.min(some.len() - 1)].1,
                    error,
                ));
            }
        };

        for ((_, change), plan) in some.iter_mut().zip(plans) {
            change.plan = Some(plan);
        }
    }

    Ok(())
}

/// Reports a refusal on the line that causes it, with the syntax that avoids it.
fn refusal(desired: &Desired, change: &Change, error: ChangeError) -> anyhow::Error {
    if !matches!(error.cause, AdminError::Refused(_))
        || error.cause.code() == Some(ErrorCode::NotAuthorized)
    {
        return error.cause.into();
    }

    let target = change.action.target();
    let field = &*error.field;

    let (subject, line) = match change.action {
        Action::CreateTopic { .. } | Action::AlterTopic { .. } | Action::AddPartitions { .. } => {
            let topic = &desired.topics[&target];
            let line = match field {
                "partitions" => topic.partitions.as_ref().map(|(_, line)| line),
                "replication" => topic.replicas.as_ref().map(|(_, line)| line),
                config => topic.configs.get(config).map(|(_, line)| line),
            };
            (format!("topic {target}: "), line)
        }
        Action::AlterGroup { .. } => {
            let line = desired.groups[&target]
                .configs
                .get(field)
                .map(|(_, line)| line);
            (format!("group {target}: "), line)
        }
        _ => (String::new(), None),
    };

    let advice = match error.fault {
        Fault::PartialWildcard => " (`pattern: prefixed`)".to_owned(),
        Fault::WildcardEntity => format!(" (`default: [{field}]`)"),
        _ => String::new(),
    };

    line.unwrap_or(&change.place)
        .error(format!("{subject}{}{advice}", error.cause))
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

async fn execute(admin: &Admin, batch: &[Change]) -> anyhow::Result<()> {
    let planned = batch
        .iter()
        .filter_map(|change| change.plan.as_ref()?.change.clone());
    let request = Request {
        question: batch[0].description.clone(),
        changes: planned.collect(),
    };

    match &batch[0].action {
        Action::SetCompatibility(request) => admin.alter_subject(request.clone()).await?,
        Action::RegisterSchema {
            subject, schema, ..
        } => {
            admin
                .register_schema(subject, schema.clone(), false)
                .await?;
        }
        Action::CreateTopic { topic, inherited } => {
            create_topic(admin, &request, topic).await?;
            follow_defaults(admin, &topic.name, inherited).await?;
        }
        _ => {
            request.apply(admin).await?;
        }
    }

    Ok(())
}

/// Creates a topic. It may exist by now, after a retry or an interrupted run. That counts only if it is as requested,
/// because a client may have created it automatically.
async fn create_topic(admin: &Admin, request: &Request, topic: &NewTopic) -> anyhow::Result<()> {
    let Err(error) = request.apply(admin).await else {
        return Ok(());
    };

    if Code::of(error.as_ref()) == ErrorCode::TopicExists.into()
        && let Some(existing) = TopicState::fetch(admin, &topic.name).await?
        && is_as_requested(&existing, topic)
    {
        return Ok(());
    }

    Err(error)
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
    let suffix = if change.deletes_records() {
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
        "deletes_records": change.deletes_records(),
        "plan": change.plan.as_ref().map(plans::document),
    })
}
