//! Plans and runs the deletion of a topic's oldest records.

use super::execution::Work;
use super::refusal::Refusal;
use super::selections::{self, Target};
use super::topics::topic_state;
use super::{DELETE, Planner, Step};
use crate::api_errors;
use crate::findings::wording::{abbreviate, counted};
use crate::inspection::writes::{WriteFailure, WriteOutcome};
use crate::limits::OFFSETS_WAIT;
use crate::offsets;
use futures_util::future::join_all;
use raftline_proto::api::{Error, ErrorCode};
use raftline_proto::ids::NodeId;
use raftline_proto::management::change::Kind;
use raftline_proto::management::selection::Position;
use raftline_proto::management::{DeleteRecords, Fault, OffsetChange, Outcome};
use raftline_services::audit::{self, changes};
use raftline_services::broker::Broker;
use raftline_services::inquiry::Inquiry;
use raftline_services::limits::ROWS_MAX;
use raftline_services::partitions::Writable;
use raftline_shard::controller::internal_topics::is_internal;
use raftline_shard::image::TopicImage;
use raftline_shard::topic_configs::Cleanup;
use raftline_shard::topic_configs::machines::machine_of;
use raftline_shard::topic_configs::tables::is_table;
use serde_json::json;
use std::time::Duration;

impl Planner<'_> {
    pub(super) async fn delete_records(
        &mut self,
        request: &DeleteRecords,
    ) -> Result<Step, Refusal> {
        let mut targets = self.select(&request.selections)?;
        if targets.is_empty() {
            return Err(Refusal::invalid("the request names no topic"));
        }

        selections::topics_of(&targets)
            .into_iter()
            .try_for_each(check_deletable)?;
        self.locate(&mut targets).await?;

        let mut offsets = Vec::new();
        for target in &targets {
            offsets.push(self.truncation(target)?);
        }

        let topics = selections::topics_of(&targets);
        let state: Vec<_> = topics.iter().map(|topic| topic_state(topic)).collect();
        let names: Vec<&str> = topics.iter().map(|topic| &*topic.name).collect();
        let names = abbreviate(&names);
        let change = Kind::DeleteRecords(DeleteRecords {
            selections: selections::normalized(&offsets),
        });

        let records: u64 = offsets.iter().map(deleted_records).sum();
        let amount = counted(records, "record");

        let mut step = if records == 0 {
            Step::unneeded(
                change,
                format!("Nothing to delete: {names} has no records before that position."),
            )
        } else {
            let work = Work::DeleteRecords(targets.clone());
            Step::new(change, DELETE, &format!("{amount} of {names}"), work)
        };

        if records > 0 {
            step.plan
                .losses
                .push(format!("{amount} of {names} will be deleted permanently."));
            step.plan.deletes_records = true;
        }

        step.plan.records = Some(records);
        step.plan.offsets = offsets;
        Ok(step.seeing(&state))
    }

    fn truncation(&self, target: &Target) -> Result<OffsetChange, Refusal> {
        let end = target.log.end;

        match target.position {
            Position::Shift(_) => return Err(Refusal::invalid("only a reset can shift offsets")),
            Position::Offset(offset) if offset > end && self.is_confirmed => {
                return Err(Refusal::outdated());
            }
            Position::Offset(offset) if offset > end => {
                let text = format!(
                    "nothing was deleted, because {target} ends at offset {end}: choose that offset or a lower one, \
                     or select only the other partitions"
                );
                return Err(
                    Refusal::from(api_errors::error(ErrorCode::OffsetOutOfRange, text))
                        .of_field("position"),
                );
            }
            _ => {}
        }

        let mut change = target.change(Some(target.log.start), target.offset(0));
        if deleted_records(&change) == 0 {
            change.set_outcome(Outcome::NothingToDo);
        }

        Ok(change)
    }
}

fn check_deletable(topic: &TopicImage) -> Result<(), Refusal> {
    let name = &topic.name;

    // The first three come first, because their cleanup.policy cannot be changed.
    let cause = if is_internal(name) {
        "is an internal topic, which only brokers change".to_owned()
    } else if is_table(&topic.configs) {
        format!("is a table. Delete its keys with `raftline table delete {name} KEY`")
    } else if machine_of(&topic.configs).is_some() {
        "is the log of a state machine, which deletes them after each snapshot".to_owned()
    } else if !Cleanup::of(&topic.configs).deletes() {
        "has cleanup.policy=compact. Add `delete` to its cleanup.policy first".to_owned()
    } else {
        return Ok(Writable::of(topic)
            .map(drop)
            .map_err(api_errors::read_only)?);
    };

    Err(Refusal::new(
        Fault::InvalidState,
        format!("records cannot be deleted, because {name} {cause}"),
    ))
}

pub(super) fn deleted_records(change: &OffsetChange) -> u64 {
    change.to.saturating_sub(change.from.unwrap_or(0))
}

/// Deletes the records, and notes each partition's outcome. Repeats the failed ones for as long as an election may take.
pub(super) async fn delete(
    broker: &Broker,
    targets: &[Target],
    offsets: &mut [OffsetChange],
) -> Result<(), Error> {
    let deadline = broker.clock.after(OFFSETS_WAIT);

    loop {
        let result = attempt(broker, targets, offsets).await;
        if result.is_ok() || broker.clock.monotonic() >= deadline {
            return result;
        }

        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// The pause between attempts, each of which is audited.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

const fn is_pending(outcome: Outcome) -> bool {
    !matches!(outcome, Outcome::Done | Outcome::NothingToDo)
}

async fn attempt(
    broker: &Broker,
    targets: &[Target],
    offsets: &mut [OffsetChange],
) -> Result<(), Error> {
    let leaders = offsets::by_leader(broker, targets.iter().map(Target::record));
    let mut requests = Vec::new();

    for (leader, mut indexes) in leaders {
        indexes.retain(|nth| is_pending(offsets[*nth].outcome()));
        let offsets = &*offsets;

        requests.push(async move {
            let mut outcomes = Vec::new();
            let of_one_topic =
                indexes.chunk_by(|one, other| targets[*one].topic.id == targets[*other].topic.id);

            for some in of_one_topic.flat_map(|run| run.chunks(ROWS_MAX)) {
                let ends: Vec<_> = some
                    .iter()
                    .map(|nth| (&targets[*nth], offsets[*nth].to))
                    .collect();
                outcomes.extend(
                    some.iter()
                        .copied()
                        .zip(delete_at(broker, leader, &ends).await),
                );
            }

            outcomes
        });
    }

    let mut results = vec![
        Err(WriteFailure::Rejected(
            "it has no leader. Try again".to_owned()
        ));
        targets.len()
    ];
    for (nth, result) in join_all(requests).await.into_iter().flatten() {
        results[nth] = result;
    }

    let mut failure = None;
    for ((target, change), result) in targets.iter().zip(offsets).zip(results) {
        let (outcome, code, cause) = match result {
            _ if !is_pending(change.outcome()) => continue,
            Ok(_) => {
                change.set_outcome(Outcome::Done);
                continue;
            }
            Err(WriteFailure::Rejected(why)) => (
                Outcome::Failed,
                ErrorCode::Busy,
                format!("were not deleted: {why}"),
            ),
            Err(WriteFailure::Unknown) => (
                Outcome::Unknown,
                ErrorCode::TimedOut,
                "may or may not be deleted: try again".to_owned(),
            ),
        };

        change.set_outcome(outcome);
        failure.get_or_insert_with(|| {
            api_errors::error(code, format!("the records of {target} {cause}"))
        });
    }

    failure.map_or(Ok(()), Err)
}

/// Asks a leader to delete the records below an offset in some partitions of one topic, and audits that.
async fn delete_at(broker: &Broker, leader: NodeId, ends: &[(&Target, u64)]) -> Vec<WriteOutcome> {
    let topic = &ends[0].0.topic.name;
    let inquiry = Inquiry::DeleteRecords {
        topic: topic.clone(),
        ends: ends
            .iter()
            .map(|(target, end)| (target.record().group.0, *end))
            .collect(),
    };

    let deletion = async {
        match broker
            .forwarder
            .inquire::<Vec<WriteOutcome>>(leader, inquiry)
            .await
        {
            Ok((outcomes, _)) => outcomes,
            Err(_) => vec![Err(WriteFailure::Unknown); ends.len()],
        }
    };

    let event = |(target, end): &(&Target, u64)| {
        let details = json!({ "partition": target.partition, "below": end });
        changes::one("delete-records", format!("topic:{topic}"), details)
    };

    audit::recorded(
        || ends.iter().flat_map(event).collect(),
        deletion,
        |all| audited_outcome(all),
    )
    .await
}

/// Returns one outcome for the deletions of one leader, which is unknown if only some of them succeeded.
fn audited_outcome(outcomes: &[WriteOutcome]) -> audit::Outcome {
    if outcomes.iter().all(Result::is_ok) {
        audit::Outcome::Done
    } else if outcomes
        .iter()
        .all(|it| matches!(it, Err(WriteFailure::Rejected(_))))
    {
        audit::Outcome::Failed
    } else {
        audit::Outcome::Unknown
    }
}
