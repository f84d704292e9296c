//! Does the work of planned changes, and reports each outcome.

use super::refusal::Refusal;
use super::selections::Target;
use super::{Step, records, transactions};
use crate::api_errors::groups::{self as group_errors, creation_error, share_error};
use crate::api_errors::{self, rejection};
use crate::blocking::spawn_blocking;
use crate::findings::wording::counted;
use crate::table::Call;
use raftline_coordinators::consumer_groups::types::{GroupError, GroupRequest, GroupResponse};
use raftline_coordinators::transactions::types::TransactionError;
use raftline_proto::access::{AccessRecord, ScramMechanism};
use raftline_proto::api::{Error, ErrorCode};
use raftline_proto::limits::SCRAM_ITERATIONS;
use raftline_proto::management::change::Kind;
use raftline_proto::management::{ChangesReply, Outcome, Plan, UserPassword};
use raftline_proto::shares::Partition;
use raftline_proto::time::Timestamp;
use raftline_security::{Secret, random_bytes, scram};
use raftline_services::audit::{self, changes};
use raftline_services::cluster::configs::ConfigChange;
use raftline_services::groups::router::CoordinatorAnswer;
use raftline_services::shares::GroupConfigError;
use raftline_shard::types::{ControllerCommand, ControllerReply};
use serde_json::json;
use std::collections::BTreeMap;

/// The request that makes a change.
pub(super) enum Work {
    Command(ControllerCommand),
    Access(Vec<AccessRecord>),
    Password(UserPassword),
    /// The partitions of the plan's offsets.
    DeleteRecords(Vec<Target>),
    Group(GroupRequest),
    GroupConfigs {
        group: String,
        configs: BTreeMap<String, Option<String>>,
    },
    ResetShareGroup {
        group: String,
        starts: Vec<(Partition, u64)>,
    },
    DeleteShareGroup {
        group: String,
        topic: Option<String>,
    },
    Abort {
        id: String,
        started: Option<Timestamp>,
    },
}

/// Runs the steps in order, until one fails. Adjacent changes of ACLs, quotas and users are atomic.
pub(super) async fn run(call: Call<'_>, mut steps: Vec<Step>) -> ChangesReply {
    let is_access = |step: &Step| matches!(step.work, Some(Work::Access(_)));
    let mut has_failed = false;
    let mut has_changed = false;
    let mut index = 0;

    for batch in steps.chunk_by_mut(|one, next| is_access(one) && is_access(next)) {
        if has_failed {
            for step in batch
                .iter_mut()
                .filter(|step| step.plan.outcome() == Outcome::Planned)
            {
                step.plan.set_outcome(Outcome::Skipped);
            }
            continue;
        }

        let result = match take_work(batch) {
            Some(work) => perform(call, work, &mut batch[0].plan).await,
            None => Ok(()),
        };

        has_failed = result.is_err();
        has_changed |= batch[0]
            .plan
            .offsets
            .iter()
            .any(|change| change.outcome() == Outcome::Done);

        // The client may repeat such a request as a whole.
        if !has_changed && let Err(error) = result {
            return Refusal::from(error).of_change(index).into();
        }

        for step in &mut *batch {
            step.finish(&result);
            has_changed |= step.plan.outcome() == Outcome::Done;
        }

        index += batch.len();
    }

    ChangesReply {
        plans: steps.into_iter().map(|step| step.plan).collect(),
        ..ChangesReply::default()
    }
}

fn take_work(batch: &mut [Step]) -> Option<Work> {
    let mut works = batch.iter_mut().filter_map(|step| step.work.take());
    let mut first = works.next()?;

    if let Work::Access(records) = &mut first {
        for work in works {
            if let Work::Access(more) = work {
                records.extend(more);
            }
        }
    }

    Some(first)
}

impl Step {
    fn finish(&mut self, result: &Result<(), Error>) {
        let plan = &mut self.plan;

        if let Err(error) = result {
            let is_unknown = error.code() == ErrorCode::TimedOut;
            plan.set_outcome(if is_unknown {
                Outcome::Unknown
            } else {
                Outcome::Failed
            });
            plan.error = Some(error.clone());

            let done = plan
                .offsets
                .iter()
                .filter(|change| change.outcome() == Outcome::Done);
            let records: u64 = done.map(records::deleted_records).sum();
            if records > 0 {
                plan.summary = format!("Deleted only {}.", counted(records, "record"));
            }
        } else if plan.outcome() == Outcome::Planned {
            plan.set_outcome(Outcome::Done);
            plan.summary = std::mem::take(&mut self.report);

            for change in plan
                .offsets
                .iter_mut()
                .filter(|change| change.outcome() == Outcome::Planned)
            {
                change.set_outcome(Outcome::Done);
            }
        }
    }
}

async fn perform(call: Call<'_>, work: Work, plan: &mut Plan) -> Result<(), Error> {
    let Call {
        broker, context, ..
    } = call;

    match work {
        Work::Command(command) => execute(call, command, plan).await,
        Work::Access(records) => broker
            .change_access(context, &records)
            .await
            .map_err(rejection),
        Work::Password(request) => {
            let records = spawn_blocking(move || credentials(request))
                .await
                .map_err(|_| api_errors::stopping())?;
            broker
                .change_access(context, &records)
                .await
                .map_err(rejection)
        }
        Work::DeleteRecords(targets) => records::delete(broker, &targets, &mut plan.offsets).await,
        Work::Group(request) => change_group(call, request).await,
        Work::GroupConfigs { group, configs } => {
            let change = |(name, value): (_, Option<_>)| {
                (name, value.map_or(ConfigChange::Reset, ConfigChange::Set))
            };
            let changes = configs.into_iter().map(change).collect();

            broker
                .shares
                .alter_configs(context, &group, changes, false)
                .await
                .map_err(|error| match error {
                    GroupConfigError::Denied(denial) => api_errors::not_authorized(denial),
                    GroupConfigError::Refused(why) => api_errors::no_topic(&group, why),
                })
        }
        Work::ResetShareGroup { group, starts } => broker
            .shares
            .reset(&group, &starts)
            .await
            .map_err(creation_error),
        Work::DeleteShareGroup { group, topic: None } => {
            broker.shares.delete(&group).await.map_err(share_error)
        }
        Work::DeleteShareGroup {
            group,
            topic: Some(topic),
        } => broker
            .shares
            .delete_offsets(&group, &[topic])
            .await
            .map_err(share_error),
        Work::Abort { id, started } => {
            broker
                .transactions
                .abort(&id, started)
                .await
                .map_err(|error| match error {
                    TransactionError::InvalidState => transactions::not_ongoing(&id),
                    error => api_errors::transaction(&id, error),
                })
        }
    }
}

async fn execute(call: Call<'_>, command: ControllerCommand, plan: &mut Plan) -> Result<(), Error> {
    let reply = call
        .broker
        .cluster
        .execute(command, call.context.deadline)
        .await
        .map_err(rejection);

    // Another client may have made the change since it was planned.
    let (harmless, summary) = match plan.change.as_ref().and_then(|change| change.kind.as_ref()) {
        Some(Kind::CreateTopic(it)) if it.if_not_exists => (
            Some(ErrorCode::TopicExists),
            format!("Topic {} already exists.", it.name),
        ),
        Some(Kind::DeleteTopic(it)) if it.if_exists || !plan.deletes_records => (
            Some(ErrorCode::UnknownTopicOrPartition),
            format!("Topic {} does not exist.", it.name),
        ),
        _ => (None, String::new()),
    };

    match reply {
        Ok(ControllerReply::TopicCreated { partitions, .. }) => plan.partitions = partitions,
        Ok(_) => {}
        Err(error) if harmless == Some(error.code()) => {
            plan.set_outcome(Outcome::NothingToDo);
            plan.summary = summary;
        }
        Err(error) => return Err(error),
    }

    Ok(())
}

/// Sends a request that changes an empty consumer group to its coordinator, and audits it.
async fn change_group(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: GroupRequest,
) -> Result<(), Error> {
    let group = request.group().unwrap_or_default().to_owned();

    let mut events = changes::of_group(&request);
    if let GroupRequest::OffsetCommit(commit) = &request {
        let offsets = commit.offsets.iter().map(|it| {
            (
                &it.topic_partition.topic,
                it.topic_partition.partition,
                it.offset,
            )
        });
        let details = json!({ "offsets": offsets.collect::<Vec<_>>() });
        events = changes::one("reset-offsets", format!("group:{group}"), details);
    }

    let outcome = |asked: &Result<CoordinatorAnswer, _>| match asked {
        Ok(asked) => changes::outcome(&asked.answer),
        Err(_) => changes::command_outcome(asked),
    };

    let asked = broker
        .group_router
        .ask_group_coordinator(request, context.deadline);
    let failure = match audit::recorded(|| events, asked, outcome)
        .await
        .map_err(rejection)?
        .answer
    {
        Ok(GroupResponse::Partitions(outcomes)) => {
            outcomes.into_iter().find_map(|outcome| outcome.error)
        }
        Ok(_) => None,
        Err(error) => Some(error),
    };

    match failure {
        None => Ok(()),
        Some(GroupError::UnknownMemberId) => Err(group_errors::not_empty(&group)),
        Some(error) => Err(group_errors::refusal(&group, &error)),
    }
}

/// Hashes a password for both SCRAM mechanisms, which takes milliseconds.
fn credentials(UserPassword { name, password }: UserPassword) -> Vec<AccessRecord> {
    let password = Secret::new(password);
    let iterations = *SCRAM_ITERATIONS.start();
    let mut records = Vec::new();

    for &mechanism in ScramMechanism::ALL {
        let salt = random_bytes::<24>();
        let salted = scram::salted_password(mechanism, &password, &salt, iterations);

        records.push(AccessRecord::Credential {
            user: name.as_str().into(),
            mechanism,
            credential: Some(scram::credential(mechanism, &salted, &salt, iterations)),
        });
    }

    records
}
