//! Produces records. This broker authorises and validates a request, and the leader executes it.

use super::codecs::in_turn;
use super::records::explain;
use super::{Action, Body, Done, Viewer, not_found, unavailable};
use super::{ViewQuery, ViewResult, protobuf_json, refuse};
use crate::json::{HttpError, JsonBody};
use crate::limits::IMPORTED_RECORDS_MAX;
use axum::Json;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use raftline_admin::inspection::writes::{WriteFailure, WriteOutcome};
use raftline_admin::offsets::by_leader;
use raftline_admin::operations::management::CheckTimestamp;
use raftline_proto::access::{Operation, QuotaKind};
use raftline_proto::batch::{Builder, Codec, Header};
use raftline_proto::ids::NodeId;
use raftline_proto::management::CheckTimestampRequest;
use raftline_proto::metadata::PartitionRecord;
use raftline_proto::time::Timestamp;
use raftline_services::batches::scan::ScanBudget;
use raftline_services::batches::{BatchRefusal, OVER_BUDGET, SCHEMAS_UNDECIDED};
use raftline_services::inquiry::{Inquiry, InquiryError};
use raftline_services::partitions::Writable;
use raftline_shard::image::TopicImage;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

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

    let leader = by_leader(broker, [partition]).into_keys().next();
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

/// Tells whether retention would delete a record with the timestamp `number` at once.
pub(super) async fn check_timestamp(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let request = CheckTimestampRequest {
        topic: query.name.clone(),
        time_ms: query
            .number
            .and_then(|time| time.try_into().ok())
            .unwrap_or(i64::MAX),
    };

    let mut reply = viewer.call(CheckTimestamp(request)).await?;
    refuse(reply.error.take())?;
    Ok(protobuf_json::render("CheckTimestampReply", &reply))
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
}
