//! Plans changes, and makes them (docs/internals/admin.md).
//!
//! Applying a change plans it again, so a confirmed plan is only a condition: the state that it saw must still hold.
//! Each module below plans one kind of resource, and `execution` does the work.

pub mod access;
mod config_effects;
mod execution;
mod groups;
pub(crate) mod imports;
mod permissions;
mod records;
mod refusal;
mod selections;
mod topics;
mod transactions;

use crate::api_errors;
use crate::limits::{COUNTING_TIME_MAX, PLANNED_PARTITIONS_MAX};
use crate::table::Call;
use execution::Work;
use raftline_proto::api::ErrorCode;
use raftline_proto::management::change::Kind;
use raftline_proto::management::{
    CHANGES_MAX, Change, ChangesReply, ChangesRequest, Outcome, Plan,
};
use raftline_services::inquiry::json_text;
use raftline_shard::image::{MetadataImage, TopicImage};
use refusal::Refusal;
use std::collections::{BTreeMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The purpose for which changes are planned.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Preview,
    Execution,
}

/// The state that the plans of one request share.
struct Planner<'a> {
    call: Call<'a>,
    mode: Mode,
    /// The metadata, with every change that was acknowledged before the request.
    image: Arc<MetadataImage>,
    is_repeated: bool,
    /// Whether the current change confirms an earlier plan.
    is_confirmed: bool,
    counting_deadline: Instant,
    planned_partitions: usize,
    /// The usage of all topics, once a plan has needed it.
    usage: Option<BTreeMap<String, crate::inspection::usage::TopicUsage>>,
}

/// A planned change.
struct Step {
    plan: Plan,
    /// The summary once the work is done.
    report: String,
    work: Option<Work>,
}

pub(crate) async fn plan(call: Call<'_>, request: ChangesRequest) -> ChangesReply {
    match Box::pin(plan_all(call, Mode::Preview, request)).await {
        Ok(steps) => ChangesReply {
            plans: steps.into_iter().map(|step| step.plan).collect(),
            ..ChangesReply::default()
        },
        Err(refusal) => refusal.into(),
    }
}

pub(crate) async fn apply(call: Call<'_>, request: ChangesRequest) -> ChangesReply {
    match Box::pin(plan_all(call, Mode::Execution, request)).await {
        Ok(steps) => Box::pin(execution::run(call, steps)).await,
        Err(refusal) => refusal.into(),
    }
}

async fn plan_all(
    call: Call<'_>,
    mode: Mode,
    request: ChangesRequest,
) -> Result<Vec<Step>, Refusal> {
    let changes = check_request(call, mode, request.changes)?;
    let mut planner = Planner {
        call,
        mode,
        image: current_image(call, &changes).await?,
        is_repeated: request.is_repeated,
        is_confirmed: false,
        counting_deadline: Instant::now() + COUNTING_TIME_MAX,
        planned_partitions: 0,
        usage: None,
    };

    let mut steps = Vec::new();
    for (index, (kind, seen)) in changes.into_iter().enumerate() {
        let step = planner.plan_change(kind, &seen).await;
        steps.push(step.map_err(|refusal| refusal.of_change(index))?);

        // Placing a large topic takes milliseconds, on a thread that serves clients.
        tokio::task::yield_now().await;
    }

    Ok(steps)
}

/// Makes the checks that need no state, and returns each change with the state that it expects.
fn check_request(
    call: Call<'_>,
    mode: Mode,
    changes: Vec<Change>,
) -> Result<Vec<(Kind, String)>, Refusal> {
    if changes.len() > CHANGES_MAX {
        return Err(Refusal::invalid(format!(
            "one request may have at most {CHANGES_MAX} changes"
        )));
    }

    let mut subjects = HashSet::new();
    let mut checked = Vec::new();

    for (index, Change { kind, state }) in changes.into_iter().enumerate() {
        let Some(kind) = kind else {
            let text = "the change is empty, or needs a later version of Raftline on this broker";
            return Err(Refusal::invalid(text).of_change(index));
        };

        if named_items(&kind) > PLANNED_PARTITIONS_MAX {
            let text = format!(
                "one change may name at most {PLANNED_PARTITIONS_MAX} configs or partitions"
            );
            return Err(Refusal::invalid(text).of_change(index));
        }

        permissions::check(call, mode, &kind)
            .map_err(|denial| Refusal::from(denial).of_change(index))?;

        if let Some(subject) = subject_of(&kind)
            && !subjects.insert((std::mem::discriminant(&kind), subject.to_owned()))
        {
            let subject = api_errors::display_name(subject);
            return Err(Refusal::invalid(format!(
                "the request changes `{subject}` twice: keep one change"
            ))
            .of_change(index));
        }

        checked.push((kind, state));
    }

    Ok(checked)
}

/// Returns the number of configs or partitions that a change names, with repetitions.
fn named_items(kind: &Kind) -> usize {
    let selections = match kind {
        Kind::CreateTopic(it) => return it.configs.len(),
        Kind::AlterTopic(it) | Kind::AlterGroup(it) => return it.set.len() + it.reset.len(),
        Kind::DeleteRecords(it) => &it.selections,
        Kind::ResetOffsets(it) => &it.selections,
        _ => return 0,
    };

    selections
        .iter()
        .map(|it| {
            it.topics
                .len()
                .max(1)
                .saturating_mul(it.partitions.len().max(1))
        })
        .fold(0, usize::saturating_add)
}

/// Returns the resource of a change whose plan would be wrong after another change of the same kind.
fn subject_of(kind: &Kind) -> Option<&str> {
    match kind {
        Kind::CreateTopic(it) => Some(&it.name),
        Kind::AlterTopic(it) | Kind::AlterGroup(it) => Some(&it.name),
        Kind::AddPartitions(it) => Some(&it.name),
        Kind::DeleteTopic(it) => Some(&it.name),
        Kind::ResetOffsets(it) => Some(&it.group),
        Kind::DeleteGroup(it) => Some(&it.group),
        Kind::CreateUser(it) | Kind::SetPassword(it) => Some(&it.name),
        Kind::DeleteUser(name) | Kind::AbortTransaction(name) => Some(name),
        Kind::DeleteRecords(_) | Kind::CreateAcl(_) | Kind::DeleteAcl(_) | Kind::SetQuota(_) => {
            None
        }
    }
}

/// Returns confirmed metadata. Changes that do not need the controller also work without one.
async fn current_image(
    call: Call<'_>,
    changes: &[(Kind, String)],
) -> Result<Arc<MetadataImage>, Refusal> {
    let Call {
        broker, context, ..
    } = call;
    let is_local = |(kind, _): &(Kind, String)| {
        matches!(
            kind,
            Kind::DeleteRecords(_)
                | Kind::ResetOffsets(_)
                | Kind::DeleteGroup(_)
                | Kind::AbortTransaction(_)
        )
    };

    if changes.iter().all(is_local) {
        return Ok(broker.view.image());
    }

    let confirmed = broker.cluster.confirmed_image(context.deadline).await;
    match confirmed.map_err(api_errors::rejection) {
        Ok(Some(image)) => Ok(image),
        Err(error) if error.code() != ErrorCode::TimedOut => Err(error.into()),
        Ok(None) | Err(_) => {
            let text =
                "nothing was changed, because the controller did not answer: try again in a moment";
            Err(api_errors::error(ErrorCode::Busy, text).into())
        }
    }
}

impl Planner<'_> {
    async fn plan_change(&mut self, kind: Kind, seen: &str) -> Result<Step, Refusal> {
        self.is_confirmed = !seen.is_empty();

        let step = match kind {
            Kind::CreateTopic(request) => self.create_topic(request),
            Kind::AlterTopic(request) => self.alter_topic(request).await,
            Kind::AddPartitions(request) => self.add_partitions(request),
            Kind::DeleteTopic(request) => self.delete_topic(request).await,
            Kind::DeleteRecords(request) => self.delete_records(&request).await,
            Kind::ResetOffsets(request) => self.reset_offsets(request).await,
            Kind::DeleteGroup(request) => self.delete_group(request).await,
            Kind::AlterGroup(request) => self.alter_group(request).await,
            Kind::CreateAcl(text) => self.create_acl(&text),
            Kind::DeleteAcl(text) => self.delete_acl(&text),
            Kind::SetQuota(request) => self.set_quota(&request),
            Kind::CreateUser(request) => self.create_user(request),
            Kind::SetPassword(request) => self.set_password(request),
            Kind::DeleteUser(name) => self.delete_user(name),
            Kind::AbortTransaction(id) => self.abort_transaction(id).await,
        }?;

        // A change that is already in effect loses nothing, so a client may repeat a confirmed request.
        let has_effect = step.plan.outcome() != Outcome::NothingToDo;
        let state = step.plan.change.as_ref().map_or("", |change| &change.state);

        if self.is_confirmed && has_effect && state != seen {
            return Err(Refusal::outdated());
        }

        Ok(step)
    }

    fn topic(&self, name: &str) -> Result<Arc<TopicImage>, Refusal> {
        match self.image.topics.named(name) {
            Some(topic) => Ok(Arc::clone(topic)),
            None => Ok(api_errors::find_topic(self.call.broker, name)?),
        }
    }

    /// Returns the time that this request has left for counting records.
    fn counting_time(&self) -> Duration {
        self.counting_deadline
            .saturating_duration_since(Instant::now())
    }
}

impl Step {
    /// Creates a step whose summary is one of the two `verbs`, in the present or the past tense, and then `object`.
    fn new(change: Kind, [present, past]: [&str; 2], object: &str, work: Work) -> Self {
        Self {
            plan: Plan {
                change: Some(change.into()),
                summary: format!("{present} {object}."),
                ..Plan::default()
            },
            report: format!("{past} {object}."),
            work: Some(work),
        }
    }

    /// Creates the step of a change that is already in effect.
    fn unneeded(change: Kind, summary: String) -> Self {
        Self {
            plan: Plan {
                change: Some(change.into()),
                outcome: Outcome::NothingToDo.into(),
                summary: summary.clone(),
                ..Plan::default()
            },
            report: summary,
            work: None,
        }
    }

    /// Records the state on which the plan depends. Brokers of different releases may compute different digests, which
    /// only makes a plan outdated.
    fn seeing(mut self, state: &impl serde::Serialize) -> Self {
        let mut digest = DefaultHasher::new();
        json_text(state).hash(&mut digest);

        if let Some(change) = &mut self.plan.change {
            change.state = format!("{:016x}", digest.finish());
        }

        self
    }
}

const CREATE: [&str; 2] = ["Creates", "Created"];
const DELETE: [&str; 2] = ["Deletes", "Deleted"];
const SET: [&str; 2] = ["Sets", "Set"];
