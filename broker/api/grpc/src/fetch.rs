//! Fetch, subscribe and offset queries.

use super::consistency::await_consistency;
use super::errors::{self, PartitionName};
use super::fetch_body::ReplyPieces;
use super::{Broker, find_group, find_topic, hosted_group};
use crate::limits;
use raftline_admin::table::Call;
use raftline_proto::access::{Operation, QuotaKind, Resource};
use raftline_proto::api::fetch_request::From as FetchFrom;
use raftline_proto::api::list_offset_request::At;
use raftline_proto::api::{
    self, Consistency, Error, ErrorCode, FetchReply, FetchRequest, ListOffsetReply,
    ListOffsetRequest,
};
use raftline_proto::batch::BatchHeader;
use raftline_proto::ids::{GroupId, Offset};
use raftline_proto::time::Timestamp;
use raftline_proto::transactions::Isolation;
use raftline_services::admission::{Admitted, Denied};
use raftline_services::partitions::{Fetch, FetchedBatches, FoundOffset};
use raftline_services::request::RequestContext;
use raftline_shard::types::{OffsetQuery, ServedBy};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// A fetch request whose start position has been resolved to an offset.
#[derive(Clone, Copy, Debug)]
struct ResolvedFetch {
    group: GroupId,
    from: Offset,
    setback_stamp: u64,
    bytes_min: u64,
    bytes_max: u64,
    wait: Duration,
    freshness: Consistency,
    isolation: Isolation,
}

impl ResolvedFetch {
    fn within(self, bytes_max: u64) -> Self {
        Self {
            bytes_max: self.bytes_max.min(bytes_max),
            bytes_min: self.bytes_min.min(bytes_max),
            ..self
        }
    }
}

/// Serves a Fetch call, which returns one reply instead of a stream.
pub(crate) async fn fetch(
    broker: &Broker,
    context: &RequestContext,
    request: FetchRequest,
) -> ReplyPieces {
    let place = PartitionName {
        topic: &request.topic,
        partition: request.partition,
    };

    match resolve(broker, place, &request).await {
        Ok(resolved) => {
            match read(
                broker,
                place,
                resolved.within(broker.admission.fetch_bytes_max(context)),
            )
            .await
            {
                Ok(batches) => {
                    charge_quota(broker, context, &batches).await;
                    reply(resolved, batches)
                }
                Err(error) => failed(broker, context, error),
            }
        }
        Err(error) => failed(broker, context, error),
    }
}

/// Streams replies until the client disconnects or an error occurs. The first reply is sent at once, even if it is
/// empty, and reports the offset that the request resolved to.
pub(crate) async fn subscribe(
    broker: Arc<Broker>,
    mut context: Arc<RequestContext>,
    request: FetchRequest,
    replies: mpsc::Sender<ReplyPieces>,
) {
    let place = PartitionName {
        topic: &request.topic,
        partition: request.partition,
    };

    // The first reply is admitted before any lookup. Each later reply is admitted once it has records.
    let mut first = match admit(&broker, &mut context, place).await {
        Ok(first) => Some(first),
        Err(error) => return drop(replies.send(failed(&broker, &context, error)).await),
    };
    let share = broker.budgets.subscribe();

    let mut resolved = match resolve(&broker, place, &request).await {
        Ok(resolved) => ResolvedFetch {
            wait: Duration::ZERO,
            ..resolved
        },
        Err(error) => return drop(replies.send(failed(&broker, &context, error)).await),
    };

    // The channel holds one reply, so a slow client pauses the reads here.
    while let Ok(room) = replies.reserve().await {
        let shared = resolved.within(
            share
                .bytes()
                .min(broker.admission.fetch_bytes_max(&context)),
        );
        let found = tokio::select! {
            found = read(&broker, place, shared) => found,
            () = replies.closed() => return,
        };
        let batches = match found {
            Ok(batches) => batches,
            Err(error) => {
                broker.admission.count_error(&context);
                // The group id lets the client detect that an out-of-range offset belongs to a deleted topic of the
                // same name.
                let fields = FetchReply {
                    error: Some(error),
                    raft_group: resolved.group.0,
                    ..FetchReply::default()
                };
                return room.send(ReplyPieces::new(&fields, Vec::new()));
            }
        };

        let next = match next_offset(place, &batches) {
            Ok(next) => next.unwrap_or(resolved.from),
            Err(error) => return room.send(failed(&broker, &context, error)),
        };

        if first.is_some() || next > resolved.from {
            let _admitted = match first.take() {
                Some(admitted) => admitted,
                None => {
                    let admitted = tokio::select! {
                        admitted = admit(&broker, &mut context, place) => admitted,
                        () = replies.closed() => return,
                    };
                    match admitted {
                        Ok(admitted) => admitted,
                        Err(error) => return room.send(failed(&broker, &context, error)),
                    }
                }
            };

            tokio::select! {
                () = charge_quota(&broker, &context, &batches) => room.send(reply(resolved, batches)),
                () = replies.closed() => return,
            }
        }

        resolved.from = next;
        resolved.wait = limits::SUBSCRIBE_WAIT;
    }
}

/// Checks a subscription's login and permissions again before each reply. The login may have expired, or the permission
/// may have been revoked, since the previous reply.
async fn admit(
    broker: &Broker,
    context: &mut Arc<RequestContext>,
    place: PartitionName<'_>,
) -> Result<Admitted, Error> {
    if context.has_expired(&broker.clock) {
        return Err(errors::login_expired());
    }

    broker
        .admission
        .require(context, Operation::Read, Resource::topic(place.topic))
        .map_err(errors::not_authorized)?;

    broker
        .admission
        .admit_after_throttle(context)
        .await
        .map_err(|Denied| errors::denied(context))
}

/// Charges the fetched records to the client's quota. If the client is over its quota, sleeps for the throttle time.
async fn charge_quota(broker: &Broker, context: &RequestContext, found: &FetchedBatches) {
    let bytes = found.batches.iter().map(|batch| batch.len()).sum();
    if bytes > 0 {
        broker
            .admission
            .throttle(broker.admission.charge(context, QuotaKind::Fetch, bytes))
            .await;
    }
}

/// Serves a `ListOffset` request.
pub(crate) async fn list_offset(
    Call { broker, .. }: Call<'_>,
    request: ListOffsetRequest,
) -> ListOffsetReply {
    let place = PartitionName {
        topic: &request.topic,
        partition: request.partition,
    };
    let found = async {
        let group = find_group(broker, place)?;
        let freshness = await_consistency(broker, group, request.consistency)
            .await
            .map_err(|why| errors::fetch(place, &why))?;
        let query = match request.at {
            Some(At::Start(_)) => OffsetQuery::Earliest,
            Some(At::End(_)) => OffsetQuery::Latest,
            Some(At::TimestampMs(ms)) => OffsetQuery::AtOrAfter(Timestamp(ms)),
            None => return Err(missing("at", "start, end or timestamp_ms")),
        };

        offset(
            broker,
            place,
            group,
            (freshness, isolation(request.isolation)?),
            query,
        )
        .await
        .map(|offset| (offset, freshness))
    };

    match found.await {
        Ok((offset, freshness)) => ListOffsetReply {
            offset: offset.0,
            freshness: freshness.into(),
            error: None,
        },
        Err(error) => ListOffsetReply {
            offset: 0,
            error: Some(error),
            freshness: 0,
        },
    }
}

async fn resolve(
    broker: &Broker,
    place: PartitionName<'_>,
    request: &FetchRequest,
) -> Result<ResolvedFetch, Error> {
    let topic = find_topic(broker, place.topic)?;
    let group = hosted_group(broker, &topic, place)?;
    let record = &topic.partitions[place.partition as usize];
    if record.is_recovering() {
        return Err(errors::busy());
    }

    let setbacks = record.setbacks();
    let missed = setbacks.iter().filter(|setback| {
        request
            .setback_stamp
            .is_some_and(|known| setback.stamp.0 > known)
    });

    let freshness = await_consistency(broker, group, request.consistency)
        .await
        .map_err(|why| errors::fetch(place, &why))?;
    let isolation = isolation(request.isolation)?;
    let look_up = |query| offset(broker, place, group, (freshness, isolation), query);
    let from = match request.from {
        Some(FetchFrom::Offset(offset)) => missed
            .map(|setback| setback.end)
            .fold(Offset(offset), Ord::min),
        Some(FetchFrom::TimestampMs(ms)) => look_up(OffsetQuery::AtOrAfter(Timestamp(ms))).await?,
        Some(FetchFrom::Start(_)) => look_up(OffsetQuery::Earliest).await?,
        Some(FetchFrom::End(_)) => look_up(OffsetQuery::Latest).await?,
        None => return Err(missing("from", "offset, timestamp_ms, start or end")),
    };

    let bytes_max = match request.max_bytes {
        0 => limits::FETCH_BYTES,
        asked => u64::from(asked).min(limits::FETCH_BYTES_MAX),
    };
    let bytes_min = u64::from(request.min_bytes).clamp(1, bytes_max);
    let wait = Duration::from_millis(u64::from(request.max_wait_ms)).min(limits::FETCH_WAIT_MAX);

    Ok(ResolvedFetch {
        group,
        from,
        setback_stamp: setbacks.last().map_or(0, |setback| setback.stamp.0),
        bytes_min,
        bytes_max,
        wait,
        freshness,
        isolation,
    })
}

async fn read(
    broker: &Broker,
    place: PartitionName<'_>,
    resolved: ResolvedFetch,
) -> Result<FetchedBatches, Error> {
    let ResolvedFetch {
        group,
        from,
        bytes_min,
        bytes_max,
        wait,
        freshness,
        isolation,
        ..
    } = resolved;

    let fetch = Fetch {
        group,
        from,
        bytes_min,
        bytes_max,
        deadline: broker.clock.after(wait),
        served_by: if freshness == Consistency::Default {
            ServedBy::Leader
        } else {
            ServedBy::AnyReplica
        },
        known_term: None,
        isolation,
    };

    let found = tokio::select! {
        found = broker.partitions.fetch(fetch) => found,
        // Otherwise a long poll would delay the shutdown.
        () = broker.stop.cancelled() => return Err(errors::stopping()),
    };
    found.map_err(|found| errors::fetch(place, &found))
}

fn isolation(wanted: i32) -> Result<Isolation, Error> {
    match api::Isolation::try_from(wanted) {
        Ok(api::Isolation::ReadUncommitted) => Ok(Isolation::ReadUncommitted),
        Ok(api::Isolation::ReadCommitted) => Ok(Isolation::ReadCommitted),
        Err(_) => Err(errors::error(
            ErrorCode::InvalidRequest,
            format!(
                "unknown isolation level {wanted}: use 0 (read uncommitted) or 1 (read committed)"
            ),
        )),
    }
}

/// Looks up an offset. For a `read_committed` reader, the result is at most the last stable offset.
async fn offset(
    broker: &Broker,
    place: PartitionName<'_>,
    group: GroupId,
    (freshness, isolation): (Consistency, Isolation),
    query: OffsetQuery,
) -> Result<Offset, Error> {
    let ask = |query| query_offset(broker, place, group, freshness, query);
    match (isolation, query) {
        (Isolation::ReadCommitted, OffsetQuery::Latest) => ask(OffsetQuery::LastStable).await,
        (Isolation::ReadCommitted, OffsetQuery::AtOrAfter(_)) => {
            Ok(ask(query).await?.min(ask(OffsetQuery::LastStable).await?))
        }
        _ => ask(query).await,
    }
}

async fn query_offset(
    broker: &Broker,
    place: PartitionName<'_>,
    group: GroupId,
    freshness: Consistency,
    query: OffsetQuery,
) -> Result<Offset, Error> {
    let found = match freshness {
        Consistency::Default => broker.partitions.settled_offset(group, query).await,
        _ => broker.partitions.peek_offset(group, query).await,
    };
    match found {
        Ok(FoundOffset::End(offset) | FoundOffset::Record(offset, _)) => Ok(offset),
        // Every record is older than the timestamp, so the next record to be written is the first that can match.
        Ok(FoundOffset::None { next }) => Ok(next),
        Err(found) => Err(errors::fetch(place, &found)),
    }
}

/// Returns the offset after the last batch, or `None` if there are no batches.
fn next_offset(
    place: PartitionName<'_>,
    batches: &FetchedBatches,
) -> Result<Option<Offset>, Error> {
    let Some(last) = batches.batches.last() else {
        return Ok(None);
    };

    let header = BatchHeader::decode(last).map_err(|found| {
        errors::error(
            ErrorCode::StorageError,
            format!(
                "the last batch that this fetch read from {place} is corrupt on this broker. Check the \
                 broker's disk, and run `raftline cluster health`. Detail: {found:#}"
            ),
        )
    })?;
    Ok(Some(header.next_offset()))
}

fn reply(resolved: ResolvedFetch, found: FetchedBatches) -> ReplyPieces {
    let fields = FetchReply {
        start_offset: found.start_offset.0,
        high_watermark: found.high_watermark.0,
        last_stable_offset: Some(found.last_stable_offset.0),
        from_offset: resolved.from.0,
        setback_stamp: resolved.setback_stamp,
        freshness: resolved.freshness.into(),
        raft_group: resolved.group.0,
        ..FetchReply::default()
    };
    ReplyPieces::new(&fields, found.batches)
}

fn failed(broker: &Broker, context: &RequestContext, error: Error) -> ReplyPieces {
    broker.admission.count_error(context);
    ReplyPieces::new(
        &FetchReply {
            error: Some(error),
            ..FetchReply::default()
        },
        Vec::new(),
    )
}

fn missing(field: &str, choices: &str) -> Error {
    errors::error(
        ErrorCode::InvalidRequest,
        format!("the request has no `{field}`: set one of {choices}"),
    )
}
