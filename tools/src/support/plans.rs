//! Shows the broker's plans for changes, asks for confirmation, and has the broker make them.

use super::failure::{Code, failure};
use super::global_options::GlobalOptions;
use super::output::{note, printable};
use super::{input, last_backup, timeouts};
use raftline_client::TopicPartition;
use raftline_client::{Admin, ChangeError, ErrorCode};
use raftline_proto::management::change::Kind;
use raftline_proto::management::{CHANGES_MAX, Change, Fault, Outcome, Plan};
use raftline_proto::management::{Selection, selection::Position};
use serde_json::{Value, json};
use tokio::time::Instant;

/// The flag that previews a change.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct DryRun {
    /// Show the plan, and change nothing.
    #[arg(long)]
    pub dry_run: bool,
}

/// Some changes, with the words that name them in an error, such as "alter topic `orders`".
pub(crate) struct Request {
    pub question: String,
    pub changes: Vec<Change>,
}

impl Request {
    pub(crate) fn new(
        question: impl Into<String>,
        changes: impl IntoIterator<Item = Kind>,
    ) -> Self {
        Self {
            question: question.into(),
            changes: changes.into_iter().map(Change::from).collect(),
        }
    }

    pub(crate) async fn plan(&self, admin: &Admin) -> anyhow::Result<Vec<Plan>> {
        Box::pin(admin.plan_changes(&self.question, self.changes.clone()))
            .await
            .map_err(|error| self.refusal(error))
    }

    /// Converts a refusal, and adds the command that shows or avoids its cause.
    fn refusal(&self, error: ChangeError) -> anyhow::Error {
        let change = self
            .changes
            .get(error.change)
            .and_then(|change| change.kind.as_ref());
        let advice = match (error.fault, change) {
            (Fault::NotFound, Some(Kind::DeleteAcl(_))) => ": see `raftline acl list`".to_owned(),
            (Fault::NotFound, Some(Kind::DeleteGroup(it))) => {
                let command = if it.is_share { "share" } else { "group" };
                format!(": see `raftline {command} describe {}`", it.group)
            }
            (Fault::AlreadyExists, Some(Kind::CreateUser(_))) => {
                ", with `raftline user set-password`".to_owned()
            }
            _ => return refusal(error),
        };

        failure!(code(&error), "{}{advice}", error.cause)
    }

    /// Replaces the changes with those of their plans, which the broker refuses once they are outdated.
    pub(crate) fn confirm(&mut self, plans: &[Plan]) {
        self.changes = plans
            .iter()
            .filter_map(|plan| plan.change.clone())
            .collect();
    }

    /// Makes the changes. A plan may report a failure, which [`check`] turns into an error.
    pub(crate) async fn send(&self, admin: &Admin) -> anyhow::Result<Vec<Plan>> {
        Box::pin(admin.apply_changes(&self.question, self.changes.clone()))
            .await
            .map_err(|error| self.refusal(error))
    }

    /// Makes the changes, and fails unless all are made.
    pub(crate) async fn apply(&self, admin: &Admin) -> anyhow::Result<Vec<Plan>> {
        let plans = self.send(admin).await?;
        check(&plans)?;
        Ok(plans)
    }

    /// Prints the plans for a dry run, and returns `None`. Otherwise makes the changes, after a question on a terminal
    /// if they lose data. `--timeout` applies to the plan, and again to the changes.
    pub(crate) async fn run(
        mut self,
        common: &GlobalOptions,
        admin: &Admin,
        DryRun { dry_run }: DryRun,
    ) -> anyhow::Result<Option<Vec<Plan>>> {
        if !dry_run && !input::must_ask(common) {
            let plans = timeouts::bounded(common, self.apply(admin)).await?;
            warn(plans.iter().flat_map(|plan| {
                plan.losses
                    .iter()
                    .filter(|_| has_later_effect(plan))
                    .chain(&plan.warnings)
            }));
            return Ok(Some(plans));
        }

        let plans = timeouts::bounded(common, self.plan(admin)).await?;
        warn(plans.iter().flat_map(|plan| &plan.warnings));

        if dry_run {
            print(common, &plans)?;
            return Ok(None);
        }

        let common = ask(common, admin, &plans).await?;
        self.confirm(&plans);
        Ok(Some(timeouts::bounded(&common, self.apply(admin)).await?))
    }
}

/// Returns whether a change's losses follow later, so that a script's user may still prevent them.
fn has_later_effect(plan: &Plan) -> bool {
    matches!(kind(plan), Some(Kind::AlterTopic(_) | Kind::AlterGroup(_)))
}

fn kind(plan: &Plan) -> Option<&Kind> {
    plan.change.as_ref()?.kind.as_ref()
}

/// Fails with the error of the first change that was not made.
pub(crate) fn check(plans: &[Plan]) -> anyhow::Result<()> {
    let Some(error) = plans.iter().find_map(|plan| plan.error.as_ref()) else {
        return Ok(());
    };

    let mut text = String::new();
    for plan in plans.iter().filter(|plan| plan.outcome() == Outcome::Done) {
        text += &format!("{} ", plan.summary);
    }

    let code = if error.code() == raftline_proto::api::ErrorCode::TimedOut {
        Code::OutcomeUnknown
    } else {
        Code::Incomplete
    };
    Err(failure!(
        code,
        "the command stopped part way. {text}Run it again to continue.\nCause: {}",
        error.message
    ))
}

/// Shows the plans' losses, if any, and fails unless the user agrees. Returns the options with a new `--timeout`.
pub(crate) async fn ask(
    common: &GlobalOptions,
    admin: &Admin,
    plans: &[Plan],
) -> anyhow::Result<GlobalOptions> {
    let losses = losses(common, admin, plans).await;
    if !losses.is_empty() {
        input::confirm_deletion(&losses).await?;
    }

    Ok(GlobalOptions {
        began: Instant::now(),
        ..common.clone()
    })
}

/// Fails if any plan is outdated. A command that makes its changes in several requests calls this before the first.
pub(crate) async fn check_current(admin: &Admin, plans: &[Plan]) -> anyhow::Result<()> {
    for some in plans.chunks(CHANGES_MAX) {
        let mut request = Request::new("check the plan", []);
        request.confirm(some);
        request.plan(admin).await?;
    }

    Ok(())
}

/// Prints the summary of each change that was not needed to stderr.
pub(crate) fn note_unneeded(plans: &[Plan]) {
    for plan in plans
        .iter()
        .filter(|plan| plan.outcome() == Outcome::NothingToDo)
    {
        note(&format!("note: {}", printable(&plan.summary)));
    }
}

/// Returns the plans' losses, one on each line. A topic's losses end with what the last backup has of it.
pub(crate) async fn losses(common: &GlobalOptions, admin: &Admin, plans: &[Plan]) -> String {
    let mut backup = None;
    let mut lines = Vec::new();

    for plan in plans.iter().filter(|plan| !plan.losses.is_empty()) {
        let mut line = printable(&plan.losses.join(" "));
        let topic = match kind(plan) {
            Some(Kind::AlterTopic(it)) => Some(&it.name),
            Some(Kind::DeleteTopic(it)) => Some(&it.name),
            Some(Kind::DeleteRecords(_)) => {
                let first = plan.offsets.first().map(|change| &change.topic);
                first.filter(|first| plan.offsets.iter().all(|change| change.topic == **first))
            }
            _ => None,
        };

        if let Some(topic) = topic.filter(|_| input::has_terminal()) {
            let known = match &backup {
                Some(known) => known,
                None => backup.insert(last_backup::LastBackup::fetch(common, admin).await),
            };
            line += &format!(" {}", known.remark_on(admin, topic).await);
        }

        lines.push(line);
    }

    lines.join("\n")
}

/// Prints each distinct warning to stderr.
pub(crate) fn warn<'a>(warnings: impl IntoIterator<Item = &'a String>) {
    let mut shown = std::collections::BTreeSet::new();
    for warning in warnings {
        if shown.insert(warning) {
            note(&format!("warning: {}", printable(warning)));
        }
    }
}

fn print(common: &GlobalOptions, plans: &[Plan]) -> anyhow::Result<()> {
    let mut text = "Dry run, nothing was changed.\n".to_owned();
    for line in plans
        .iter()
        .flat_map(|plan| std::iter::once(&plan.summary).chain(&plan.losses))
    {
        text += &format!("{}\n", printable(line));
    }

    let documents: Vec<Value> = plans.iter().map(document).collect();
    common.print(&text, &json!({ "dry_run": true, "plans": documents }))
}

pub(crate) fn document(plan: &Plan) -> Value {
    json!({
        "summary": plan.summary,
        "losses": plan.losses,
        "warnings": plan.warnings,
        "deletes_records": plan.deletes_records,
        "records": plan.records,
    })
}

/// Converts a refusal, and adds the flag that avoids it.
pub(crate) fn refusal(error: ChangeError) -> anyhow::Error {
    let advice = match error.fault {
        Fault::PartialWildcard => " (--prefixed)".to_owned(),
        Fault::WildcardEntity => format!(" (--default {})", error.field),
        Fault::UnknownGroup => ". To create the group with these offsets, add --new".to_owned(),
        _ if error.cause.code() == Some(ErrorCode::OffsetOutOfRange)
            && error.field == "position" =>
        {
            " with --partition. If you meant a timestamp, write it as @TIME".to_owned()
        }
        Fault::Unspecified => return error.cause.into(),
        _ => String::new(),
    };

    failure!(code(&error), "{}{advice}", error.cause)
}

pub(crate) fn code(error: &ChangeError) -> Code {
    match error.fault {
        Fault::Outdated => Code::ConditionFailed,
        Fault::InvalidArgument | Fault::PartialWildcard | Fault::WildcardEntity => {
            Code::InvalidArgument
        }
        Fault::InvalidState => Code::InvalidState,
        Fault::NotFound => Code::NotFound,
        Fault::AlreadyExists => Code::AlreadyExists,
        Fault::UnknownPartition => Code::UnknownPartition,
        Fault::Unspecified | Fault::UnknownGroup => Code::of(&error.cause),
    }
}

/// Selects a position in one partition.
pub(crate) fn selection(partition: &TopicPartition, position: Position) -> Selection {
    Selection {
        topics: vec![partition.topic.to_string()],
        partitions: vec![partition.partition.0],
        position: Some(position),
    }
}
