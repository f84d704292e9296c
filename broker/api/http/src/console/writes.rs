//! Produces and deletes records. This broker authorises, validates and audits a request, and the leader executes it.

use super::codecs::in_turn;
use super::offsets::by_leader;
use super::records::explain;
use super::{Action, Body, Done, Viewer, done, not_found, unavailable};
use crate::json::{HttpError, JsonBody};
use crate::limits::{IMPORTED_RECORDS_MAX, ROWS_MAX};
use axum::Json;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use raftline_admin::inspection::writes::{WriteFailure, WriteOutcome};
use raftline_proto::access::{Operation, QuotaKind};
use raftline_proto::batch::{Builder, Codec, Header};
use raftline_proto::ids::NodeId;
use raftline_proto::metadata::PartitionRecord;
use raftline_proto::time::Timestamp;
use raftline_services::audit::{self, Outcome, changes};
use raftline_services::batches::scan::ScanBudget;
use raftline_services::batches::{BatchRefusal, OVER_BUDGET, SCHEMAS_UNDECIDED};
use raftline_services::inquiry::{Inquiry, InquiryError};
use raftline_services::partitions::Writable;
use raftline_shard::image::TopicImage;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

/// A record to produce. Its key, value and header values are in base64.
#[derive(Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(deny_unknown_fields)]
pub(super) struct NewRecord {
    partition: usize,
    key: Option<String>,
    value: Option<String>,
    #[serde(default)]
    headers: Vec<(String, Option<String>)>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(deny_unknown_fields)]
pub(super) struct RecordDeletion {
    /// Pairs of a partition and the first offset to keep in it.
    up_to: Vec<(usize, u64)>,
}

/// Records to produce to one partition, all or none.
#[derive(Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(deny_unknown_fields)]
pub(super) struct NewBatch {
    partition: usize,
    records: Vec<RecordContent>,
}

/// A record of a batch. Its key, value and header values are in base64.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(deny_unknown_fields)]
pub(super) struct RecordContent {
    /// The default is the broker's time.
    pub(super) timestamp: Option<i64>,
    pub(super) key: Option<String>,
    pub(super) value: Option<String>,
    pub(super) headers: Vec<(String, Option<String>)>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct ProducedAt {
    partition: usize,
    offset: u64,
}

pub(super) async fn produce(action: Action, body: Body<NewRecord>) -> Done<ProducedAt> {
    let batch = body.map(|JsonBody(record)| {
        JsonBody(NewBatch {
            partition: record.partition,
            records: vec![RecordContent {
                timestamp: None,
                key: record.key,
                value: record.value,
                headers: record.headers,
            }],
        })
    });

    produce_batch(action, batch).await
}

pub(super) async fn produce_batch(
    Action(viewer, query): Action,
    body: Body<NewBatch>,
) -> Done<ProducedAt> {
    let Viewer {
        broker, context, ..
    } = &viewer;
    let topic = viewer.topic(Operation::Write, &query.name)?;
    let NewBatch {
        partition: index,
        records,
    } = body?.0;
    let writable = Writable::of(&topic).map_err(|error| invalid(error.to_string()))?;
    let partition = find_partition(&topic, index)?;

    let now = broker.clock.now().wall;
    let batch = in_turn(&viewer, move |_| build_batch(&records, now)).await??;
    broker
        .admission
        .throttle(
            broker
                .admission
                .charge(context, QuotaKind::Produce, batch.len()),
        )
        .await;

    broker
        .batches
        .check(writable, &batch, &mut ScanBudget::new(context))
        .await
        .map_err(|why| match why {
            BatchRefusal::Invalid(why) => rejected(&why),
            BatchRefusal::Undecided => unavailable(SCHEMAS_UNDECIDED),
            BatchRefusal::OverBudget => unavailable(OVER_BUDGET),
        })?;

    let leader = by_leader(&viewer, [partition]).into_keys().next();
    let leader = leader.ok_or_else(|| {
        unavailable(
            "the record was not produced: the partition has no leader. Try again shortly. If this persists, \
             run `raftline cluster health`",
        )
    })?;

    let append = Inquiry::Append {
        topic: query.name,
        group: partition.group.0,
        batch: STANDARD.encode(&batch),
    };

    match forward::<WriteOutcome>(&viewer, leader, append)
        .await
        .flatten()
    {
        Ok(offset) => Ok(Json(ProducedAt {
            partition: index,
            offset,
        })),
        Err(WriteFailure::Rejected(why)) => Err(rejected(&why)),
        Err(WriteFailure::Unknown) => Err(unavailable(
            "the record may or may not have been produced, because its commit was not confirmed: look for it before you \
             try again",
        )),
    }
}

/// Deletes the oldest records of up to `ROWS_MAX` partitions. Stops at the first leader that reports a failure.
pub(super) async fn delete_records(
    Action(viewer, query): Action,
    body: Body<RecordDeletion>,
) -> Done {
    let topic = viewer.topic(Operation::Delete, &query.name)?;
    let id = query.topic_id()?;
    let wanted = body?.0.up_to;
    Writable::of(&topic).map_err(|error| invalid(error.to_string()))?;

    if id.is_some_and(|id| id != topic.id) {
        return Err(invalid(
            "nothing was deleted, because the topic was recreated: load the page again",
        ));
    } else if wanted.len() > ROWS_MAX {
        return Err(invalid(format!(
            "nothing was deleted: one request may name at most {ROWS_MAX} partitions"
        )));
    }

    let records = wanted
        .iter()
        .map(|(index, _)| find_partition(&topic, *index))
        .collect::<Result<Vec<_>, _>>()?;
    let led = by_leader(&viewer, records.iter().copied());
    if led.values().map(Vec::len).sum::<usize>() < wanted.len() {
        return Err(unavailable(
            "nothing was deleted, because a partition has no leader: try again",
        ));
    }

    for (leader, indexes) in led {
        let ends = indexes
            .iter()
            .map(|nth| (records[*nth].group.0, wanted[*nth].1))
            .collect();
        let deletion = forward::<Vec<WriteOutcome>>(
            &viewer,
            leader,
            Inquiry::DeleteRecords {
                topic: topic.name.clone(),
                ends,
            },
        );

        let change = |nth: &usize| {
            let details = json!({ "partition": wanted[*nth].0, "below": wanted[*nth].1 });
            changes::one("delete-records", format!("topic:{}", topic.name), details)
        };
        let outcomes = audit::recorded(
            || indexes.iter().flat_map(change).collect(),
            deletion,
            audited_outcome,
        )
        .await;
        let outcomes = outcomes.unwrap_or_else(|failure| vec![Err(failure)]);

        for (nth, outcome) in indexes.iter().zip(outcomes) {
            let partition = wanted[*nth].0;
            outcome.map_err(|failure| match failure {
                WriteFailure::Rejected(why) => invalid(format!(
                    "the records of partition {partition} were not deleted: {why}"
                )),
                WriteFailure::Unknown => unavailable(format!(
                    "the deletion in partition {partition} was not confirmed: try again"
                )),
            })?;
        }
    }

    Ok(done(()))
}

/// Returns one outcome for the deletions of one leader, which is unknown if only some of them succeeded.
fn audited_outcome(outcomes: &Result<Vec<WriteOutcome>, WriteFailure>) -> Outcome {
    match outcomes {
        Ok(all) if all.iter().all(Result::is_ok) => Outcome::Done,
        Ok(all)
            if all
                .iter()
                .all(|it| matches!(it, Err(WriteFailure::Rejected(_)))) =>
        {
            Outcome::Failed
        }
        Err(WriteFailure::Rejected(_)) => Outcome::Failed,
        Ok(_) | Err(WriteFailure::Unknown) => Outcome::Unknown,
    }
}

async fn forward<T: DeserializeOwned>(
    viewer: &Viewer,
    leader: NodeId,
    write: Inquiry,
) -> Result<T, WriteFailure> {
    let answer = viewer.broker.forwarder.inquire(leader, write).await;
    answer
        .map(|(outcome, _)| outcome)
        .map_err(|error| match error {
            InquiryError::Unsupported => WriteFailure::Rejected(explain(&error, leader)),
            InquiryError::Down(_)
            | InquiryError::Unreachable(_)
            | InquiryError::TimedOut
            | InquiryError::Failed { .. } => WriteFailure::Unknown,
        })
}

fn find_partition(topic: &TopicImage, index: usize) -> Result<&PartitionRecord, HttpError> {
    let name = &topic.name;
    let count = topic.partitions.len();
    topic.partitions.get(index).ok_or_else(|| {
        not_found(format!(
            "topic `{name}` has no partition {index}: it has {count}, numbered from 0"
        ))
    })
}

fn build_batch(records: &[RecordContent], now: Timestamp) -> Result<Bytes, HttpError> {
    if !(1..=IMPORTED_RECORDS_MAX).contains(&records.len()) {
        return Err(invalid(format!(
            "nothing was produced: one request must have 1 to {IMPORTED_RECORDS_MAX} records"
        )));
    }

    let mut builder = Builder::new(Codec::None);
    for record in records {
        let key = decode(record.key.as_ref())?;
        let value = decode(record.value.as_ref())?;
        let values = record
            .headers
            .iter()
            .map(|(_, value)| decode(value.as_ref()))
            .collect::<Result<Vec<_>, _>>()?;
        let headers: Vec<_> = record
            .headers
            .iter()
            .zip(&values)
            .map(|((name, _), value)| Header {
                name: name.as_bytes(),
                value: value.as_deref(),
            })
            .collect();

        builder
            .push(
                record.timestamp.map_or(now, Timestamp),
                key.as_deref(),
                value.as_deref(),
                &headers,
            )
            .map_err(|why| rejected(&why))?;
    }

    Ok(builder.build())
}

fn rejected(why: &dyn std::fmt::Display) -> HttpError {
    invalid(format!("the record was not produced: {why}"))
}

fn decode(text: Option<&String>) -> Result<Option<Vec<u8>>, HttpError> {
    let decoded = text.map(|text| STANDARD.decode(text)).transpose();
    decoded.map_err(|_| HttpError::malformed("keys, values and header values must be in base64"))
}

pub(super) fn invalid(why: impl Into<String>) -> HttpError {
    HttpError::unprocessable(422, why)
}

#[cfg(test)]
pub(super) fn declare(types: &mut super::typescript::Declarations) {
    types.add::<NewRecord>();
    types.add::<NewBatch>();
    types.add::<ProducedAt>();
    types.add::<RecordDeletion>();
}
