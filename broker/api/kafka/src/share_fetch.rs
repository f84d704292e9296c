//! ShareFetch and ShareAcknowledge. A ShareFetch first acknowledges records, and then waits for more.

use super::call::{Call, EncodedResponse};
use super::listener::ListenerState;
use super::metadata;
use super::share_sessions::CLOSE;
use crate::limits::{FETCH_WAIT_MAX, KAFKA_FETCH_BYTES_MAX};
use raftline_kafka::api::Api;
use raftline_kafka::error::ErrorCode;
use raftline_kafka::limits::SHARE_ACKNOWLEDGEMENTS_MAX;
use raftline_kafka::shares::{
    AcknowledgementBatch, AcquiredRecords, RENEWAL_FROM, ShareError, ShareRequest, ShareResponse,
};
use raftline_kafka::uuid::Uuid;
use raftline_proto::access::{Operation, QuotaKind, Resource};
use raftline_proto::ids::{Offset, TopicId};
use raftline_proto::shares::{Failure, Partition};
use raftline_services::shares::{
    Acknowledgement, AcquireLimits, AcquiredRange, ShareSession, Verdict,
};
use std::time::Duration;

/// Handles ShareFetch.
pub(crate) async fn fetch(
    listener: &ListenerState,
    call: &Call,
    request: ShareRequest,
) -> EncodedResponse {
    respond(listener, call, Api::ShareFetch, &request).await
}

/// Handles ShareAcknowledge.
pub(crate) async fn acknowledge(
    listener: &ListenerState,
    call: &Call,
    request: ShareRequest,
) -> EncodedResponse {
    respond(listener, call, Api::ShareAcknowledge, &request).await
}

async fn respond(
    listener: &ListenerState,
    call: &Call,
    api: Api,
    request: &ShareRequest,
) -> EncodedResponse {
    let mut response = handle(listener, call, api, request)
        .await
        .unwrap_or_else(ShareResponse::of_error);
    add_leader_hints(listener, &mut response);

    let admission = &listener.broker.admission;
    let mut call = call.clone();
    let partitions = || {
        response
            .topics
            .values()
            .flat_map(|partitions| partitions.values())
    };

    if response.error.code != 0
        || partitions().any(|it| it.fetch_error.code != 0 || it.acknowledge_error.code != 0)
    {
        admission.count_error(&call.context);
    }

    if api == Api::ShareFetch {
        let bytes = partitions()
            .flat_map(|partition| &partition.records)
            .map(|batch| batch.len())
            .sum();
        call.throttle(admission.charge(&call.context, QuotaKind::Fetch, bytes));
    }

    response.throttle_ms = call.throttle_ms();
    EncodedResponse::now(Ok(response.encode(
        api,
        call.version(),
        call.correlation_id,
    )))
}

async fn handle(
    listener: &ListenerState,
    call: &Call,
    api: Api,
    request: &ShareRequest,
) -> Result<ShareResponse, ShareError> {
    let shares = &listener.broker.shares;
    let (session, partitions) =
        listener
            .share_sessions
            .advance(shares, (api, call.connection), request)?;
    let lock_timeout_ms = shares
        .group_settings(&request.group_id)
        .lock_duration
        .as_millis()
        .try_into()
        .unwrap_or(i32::MAX);

    let mut response = ShareResponse {
        lock_timeout_ms,
        ..ShareResponse::default()
    };

    let mut pending = Vec::new();
    let may_renew = request.is_renewal && call.version() >= RENEWAL_FROM;
    for asked in &request.partitions {
        let result = response.partition(asked.topic_id, asked.index);
        if !asked.acknowledgements.is_empty() {
            match check_read(listener, call, asked.topic_id)
                .and_then(|()| verdicts(&asked.acknowledgements, may_renew))
            {
                Ok(verdicts) => pending.push((
                    asked,
                    session.acknowledge(partition(asked.topic_id, asked.index), &verdicts),
                )),
                Err(error) => result.acknowledge_error = error,
            }
        }
    }

    if request.session_epoch == CLOSE {
        session.release_all();
    } else if api == Api::ShareFetch && !request.is_renewal {
        acquire(
            listener,
            call,
            (&session, &partitions),
            request,
            &mut response,
        )
        .await;
    }

    for (asked, acknowledgement) in pending {
        if let Err(failure) = acknowledgement.durable().await {
            response
                .partition(asked.topic_id, asked.index)
                .acknowledge_error = share_error(failure);
        }
    }

    Ok(response)
}

/// Fetches from a session's partitions, which are sorted, and adds the results to the response.
async fn acquire(
    listener: &ListenerState,
    call: &Call,
    (session, partitions): (&ShareSession, &[(Uuid, i32)]),
    request: &ShareRequest,
    response: &mut ShareResponse,
) {
    let mut readable = Vec::with_capacity(partitions.len());
    for topic in partitions.chunk_by(|one, next| one.0 == next.0) {
        match check_read(listener, call, topic[0].0) {
            Ok(()) => readable.extend(topic.iter().map(|(id, index)| partition(*id, *index))),
            Err(error) => topic.iter().for_each(|(id, index)| {
                response.partition(*id, *index).fetch_error = error.clone()
            }),
        }
    }

    let number = |number: i32| u64::try_from(number).unwrap_or(0);
    let bytes_max = number(request.bytes_max)
        .min(KAFKA_FETCH_BYTES_MAX)
        .min(listener.broker.admission.fetch_bytes_max(&call.context));
    let limits = AcquireLimits {
        // As in Kafka, a size limit of 0 returns no records, although the first batch may exceed any other limit.
        records_max: if request.bytes_max > 0 {
            usize::try_from(request.records_max).unwrap_or(0)
        } else {
            0
        },
        bytes_max: usize::try_from(bytes_max).unwrap_or(usize::MAX),
        is_strict: request.is_strict,
    };

    let wait = Duration::from_millis(number(request.wait_ms_max)).min(FETCH_WAIT_MAX);
    for (fetched, result) in session.fetch(&readable, limits, wait).await {
        let answer = response.partition(metadata::uuid(fetched.topic()), fetched.index);
        match result {
            Ok(acquisition) => {
                answer.records = acquisition.batches;
                answer.acquired = acquisition.ranges.iter().map(acquired).collect();
            }
            Err(failure) => answer.fetch_error = share_error(failure),
        }
    }
}

/// Checks the `Read` permission on a topic. The service reports an unknown topic.
fn check_read(listener: &ListenerState, call: &Call, id: Uuid) -> Result<(), ShareError> {
    let topic = listener
        .broker
        .view
        .with_image(|image| image.topics.get(TopicId(id.as_u128())).cloned());
    let unknown = || {
        (
            listener.missing_partition(ErrorCode::UnknownTopicId),
            "the topic does not exist".to_owned(),
        )
    };

    let allowed = topic
        .ok_or_else(unknown)
        .and_then(|topic| listener.require(call, Operation::Read, Resource::topic(&topic.name)));
    allowed.map_err(|(code, why)| ShareError::new(code, why))
}

/// Converts acknowledgement batches to runs of offsets with the same verdict.
fn verdicts(
    batches: &[AcknowledgementBatch],
    may_renew: bool,
) -> Result<Vec<Acknowledgement>, ShareError> {
    let invalid = |why: &str| ShareError::new(ErrorCode::InvalidRequest, why);
    let mut runs = Vec::new();
    for AcknowledgementBatch {
        first_offset,
        last_offset,
        types,
    } in batches
    {
        let bounds = u64::try_from(*first_offset)
            .ok()
            .zip(u64::try_from(*last_offset).ok());
        let (mut first, last) = bounds
            .filter(|(first, last)| first <= last)
            .ok_or_else(|| {
                invalid(
                    "an acknowledgement batch's first offset must be between 0 and its last offset",
                )
            })?;

        if types.len() != 1 && types.len() as u64 != last - first + 1 {
            return Err(invalid(
                "an acknowledgement batch needs either one acknowledgement type, or one type per offset",
            ));
        }

        for run in types.chunk_by(|one, next| one == next) {
            let verdict = match run[0] {
                0 => Verdict::Gap,
                1 => Verdict::Accept,
                2 => Verdict::Release(None),
                3 => Verdict::Reject,
                4 if may_renew => Verdict::Renew,
                4 => {
                    return Err(invalid(
                        "the client library sent a RENEW acknowledgement without setting the request's \
                         IsRenewAck flag. Upgrade the library, or report this to its maintainers",
                    ));
                }
                _ => {
                    return Err(invalid(
                        "the client library sent an unknown acknowledgement type. The valid types are 0 (gap), \
                     1 (accept), 2 (release), 3 (reject) and 4 (renew)",
                    ));
                }
            };

            if runs.len() >= SHARE_ACKNOWLEDGEMENTS_MAX {
                return Err(invalid(&format!(
                    "the request acknowledges more than {SHARE_ACKNOWLEDGEMENTS_MAX} separate offset ranges in \
                     one partition. Commit acknowledgements more often"
                )));
            }

            let through = if types.len() == 1 {
                last
            } else {
                first + run.len() as u64 - 1
            };
            runs.push(Acknowledgement {
                offsets: first..=through,
                verdict,
            });

            first = through + 1;
        }
    }

    Ok(runs)
}

/// Names the current leader of each partition that this broker does not lead (KIP-951).
fn add_leader_hints(listener: &ListenerState, response: &mut ShareResponse) {
    let own = metadata::node_id(listener.broker.identity.node());
    let mut leaders = Vec::new();
    for (id, partitions) in &mut response.topics {
        for (index, answer) in partitions {
            if [answer.fetch_error.code, answer.acknowledge_error.code]
                .contains(&ErrorCode::NotLeaderOrFollower.code())
            {
                let image = listener.broker.view.image();
                let record = image
                    .topics
                    .get(TopicId(id.as_u128()))
                    .zip(usize::try_from(*index).ok());
                let record = record.and_then(|(topic, index)| topic.partitions.get(index));
                answer.current_leader = record
                    .and_then(|record| metadata::leader_hint(listener, record))
                    .filter(|leader| leader.id != own);
                leaders.extend(answer.current_leader.map(|leader| leader.id));
            }
        }
    }

    if !leaders.is_empty() {
        response.node_endpoints = metadata::endpoints(listener)
            .filter(|endpoint| leaders.contains(&endpoint.id))
            .collect();
    }
}

fn acquired(range: &AcquiredRange) -> AcquiredRecords {
    AcquiredRecords {
        first_offset: Offset(*range.offsets.start()),
        last_offset: Offset(*range.offsets.end()),
        delivery_count: range.deliveries.try_into().unwrap_or(i16::MAX),
    }
}

const fn partition(topic: Uuid, index: i32) -> Partition {
    Partition::new(TopicId(topic.as_u128()), index)
}

pub(crate) fn share_error(failure: Failure) -> ShareError {
    ShareError {
        code: failure.kafka_code(),
        message: Some(failure.message),
    }
}
