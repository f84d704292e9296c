//! One consumer's `ConsumeQueue` stream. It owns a share session, so its records are released when it ends for any
//! reason. Acknowledgements are applied in the order of their requests, also while a fetch waits.

use super::share_error;
use crate::errors;
use crate::limits::{self, QUEUE_ACKNOWLEDGEMENTS_WAITING_MAX, QUEUE_FETCH_PARTITIONS_MAX};
use crate::message_reader::MessageReader;
use futures_util::future::{BoxFuture, OptionFuture};
use futures_util::stream::{self, FuturesUnordered};
use futures_util::{FutureExt, StreamExt};
use raftline_proto::access::{Operation, QuotaKind, Resource};
use raftline_proto::api::{Error, ErrorCode};
use raftline_proto::ids::TopicId;
use raftline_proto::queues::queue_reply::Reply;
use raftline_proto::queues::queue_request::Request;
use raftline_proto::queues::{self as pb, ACKNOWLEDGED_OFFSETS_MAX, AcknowledgementType};
use raftline_proto::shares::{Code, Partition};
use raftline_services::admission::{Admitted, Denied};
use raftline_services::broker::Broker;
use raftline_services::request::RequestContext;
use raftline_services::shares::{
    Acknowledgement, AcquireLimits, Acquisition, PendingAcknowledgement, ShareSession, Verdict,
    WorkStyle,
};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tonic::Status;

type ReplySender = mpsc::Sender<Result<pb::QueueReply, Status>>;

/// Serves a stream until the client ends it, its connection breaks, or the broker stops.
pub(super) async fn serve(
    broker: Arc<Broker>,
    context: Arc<RequestContext>,
    member_id: String,
    requests: MessageReader,
    replies: ReplySender,
) {
    let served = tokio::select! {
        served = run(&broker, Arc::clone(&context), &member_id, requests, &replies) => served,
        () = replies.closed() => return,
        () = broker.stop.cancelled() => {
            return drop(replies.try_send(Err(Status::unavailable(errors::stopping().message))));
        }
    };

    if let Err(status) = served {
        broker.admission.count_error(&context);
        drop(replies.send(Err(status)).await);
    }
}

async fn run(
    broker: &Broker,
    mut context: Arc<RequestContext>,
    member_id: &str,
    requests: MessageReader,
    replies: &ReplySender,
) -> Result<(), Status> {
    // Receiving a message is not cancel safe, but polling this stream is.
    let mut requests = pin!(stream::unfold(requests, |mut reader| async move {
        Some((
            reader.decode_next::<pb::QueueRequest>().await.transpose()?,
            reader,
        ))
    }));
    let group = match requests
        .next()
        .await
        .transpose()?
        .map(|(message, _)| message.request)
    {
        Some(Some(Request::Group(group))) => group,
        Some(_) => {
            return Err(Status::invalid_argument(
                "the stream's first request must name the share group",
            ));
        }
        None => return Ok(()),
    };
    let session = broker
        .shares
        .open_session(&group, member_id, WorkStyle::Stream);
    let consumer = Consumer {
        broker,
        group: &group,
        session: &session,
    };

    drop(consumer.admit(&mut context).await?);
    let mut fetch = None::<BoxFuture<'_, pb::Fetched>>;
    let mut waiting = FuturesUnordered::new();
    let send = async |reply| {
        drop(
            replies
                .send(Ok(pb::QueueReply { reply: Some(reply) }))
                .await,
        )
    };

    loop {
        tokio::select! {
            Some(fetched) = OptionFuture::from(fetch.as_mut()) => {
                fetch = None;
                send(Reply::Fetched(fetched)).await;
            }
            Some(acknowledged) = waiting.next() => send(Reply::Acknowledged(acknowledged)).await,
            received = requests.next(), if waiting.len() < QUEUE_ACKNOWLEDGEMENTS_WAITING_MAX => {
                let Some((message, _memory)) = received.transpose()? else { break };
                let admitted = consumer.admit(&mut context).await?;
                match message.request {
                    Some(Request::Fetch(request)) if fetch.is_none() => {
                        fetch = Some(consumer.fetch(Arc::clone(&context), &request, admitted)?);
                    }
                    Some(Request::CancelFetch(_)) => {
                        if fetch.take().is_some() {
                            send(Reply::Fetched(pb::Fetched::default())).await;
                        }
                    }
                    Some(Request::Acknowledge(request)) => {
                        let applying = pin!(async { consumer.acknowledge(&context, request, admitted) });
                        waiting.push(broker.admission.metered(&context, applying).await?);
                    }
                    Some(Request::Fetch(_)) => {
                        let why = "a stream can run only one fetch at a time: wait for the previous fetch's \
                                   reply, or cancel that fetch";
                        return Err(Status::invalid_argument(why));
                    }
                    Some(Request::Group(_)) => {
                        let why = "only the stream's first request may name the share group: open a new \
                                   stream for another group";
                        return Err(Status::invalid_argument(why));
                    }
                    None => {
                        let why = "the request is empty: set `fetch`, `cancel_fetch` or `acknowledge`";
                        return Err(Status::invalid_argument(why));
                    }
                }
            }
        }
    }

    drop(fetch);
    session.release_all();
    while let Some(acknowledged) = waiting.next().await {
        send(Reply::Acknowledged(acknowledged)).await;
    }
    Ok(())
}

/// The parts of a stream that do not change.
#[derive(Clone, Copy)]
struct Consumer<'a> {
    broker: &'a Broker,
    group: &'a str,
    session: &'a ShareSession,
}

impl<'a> Consumer<'a> {
    /// Checks the login, the request quota and the permission on the group, all of which may change under a stream.
    async fn admit(self, context: &mut Arc<RequestContext>) -> Result<Admitted, Status> {
        let admission = &self.broker.admission;
        if context.has_expired(&self.broker.clock) {
            return Err(Status::unavailable(errors::LOGIN_EXPIRED));
        }
        admission
            .require(context, Operation::Read, Resource::group(self.group))
            .map_err(errors::denial_status)?;
        let admitted = admission.admit_after_throttle(context).await;
        admitted.map_err(|Denied| Status::permission_denied(errors::denied(context).message))
    }

    /// Validates a fetch, and returns the future that performs it. Dropping the future undoes its deliveries.
    fn fetch(
        self,
        context: Arc<RequestContext>,
        request: &pb::Fetch,
        admitted: Admitted,
    ) -> Result<BoxFuture<'a, pb::Fetched>, Status> {
        if request.max_records == 0 {
            return Err(Status::invalid_argument(
                "the fetch's max_records is 0, but must be at least 1",
            ));
        }

        if request.partitions.len() > QUEUE_FETCH_PARTITIONS_MAX {
            return Err(Status::invalid_argument(format!(
                "the fetch names {} partitions, but the limit is {QUEUE_FETCH_PARTITIONS_MAX}",
                request.partitions.len()
            )));
        }

        let mut partitions = request
            .partitions
            .iter()
            .map(decode_partition)
            .collect::<Result<Vec<_>, _>>()?;
        partitions.sort_unstable_by_key(|partition| (partition.topic(), partition.index));
        partitions.dedup();

        let admission = &self.broker.admission;
        let asked = if request.max_bytes == 0 {
            limits::FETCH_BYTES
        } else {
            request.max_bytes.into()
        };
        let bytes_max = asked
            .min(limits::FETCH_BYTES_MAX)
            .min(admission.fetch_bytes_max(&context));
        let acquire_limits = AcquireLimits {
            records_max: request.max_records as usize,
            bytes_max: usize::try_from(bytes_max).unwrap_or(usize::MAX),
            is_strict: true,
        };

        let wait = Duration::from_millis(request.max_wait_ms.into()).min(limits::FETCH_WAIT_MAX);
        let fetching = async move {
            // The earlier replies are paid for first, so that no lock runs during the throttle time.
            admission
                .throttle(admission.charge(&context, QuotaKind::Fetch, 0))
                .await;

            let mut readable = Vec::with_capacity(partitions.len());
            let mut results = Vec::new();
            for topic in partitions.chunk_by(|one, next| one.topic() == next.topic()) {
                match self.check_read(&context, topic[0].topic()) {
                    Ok(()) => readable.extend_from_slice(topic),
                    Err(error) => {
                        results.extend(topic.iter().map(|it| fetched(*it, Err(error.clone()))))
                    }
                }
            }

            let acquiring = pin!(self.session.fetch(&readable, acquire_limits, wait));
            let acquired = admission.metered(&context, acquiring).await.into_iter();
            results.extend(
                acquired.map(|(partition, result)| fetched(partition, result.map_err(share_error))),
            );

            let bytes = results
                .iter()
                .flat_map(|result| &result.batches)
                .map(|batch| batch.len())
                .sum();
            admission.charge(&context, QuotaKind::Fetch, bytes);

            if results.iter().any(|result| result.error.is_some()) {
                admitted.count_error();
            }

            let lock_duration = self.broker.shares.group_settings(self.group).lock_duration;
            let lock_duration_ms = lock_duration.as_millis().try_into().unwrap_or(u32::MAX);
            pb::Fetched {
                partitions: results,
                lock_duration_ms,
            }
        };

        Ok(fetching.boxed())
    }

    /// Applies acknowledgements, and returns a future that waits for their commit.
    fn acknowledge(
        self,
        context: &RequestContext,
        pb::Acknowledge {
            correlation_id,
            acknowledgements,
        }: pb::Acknowledge,
        admitted: Admitted,
    ) -> Result<impl Future<Output = pb::Acknowledged> + use<>, Status> {
        if acknowledgements
            .iter()
            .map(|it| it.offsets.len().max(1))
            .sum::<usize>()
            > ACKNOWLEDGED_OFFSETS_MAX
        {
            let why =
                format!("a request may acknowledge at most {ACKNOWLEDGED_OFFSETS_MAX} offsets");
            return Err(Status::invalid_argument(why));
        }

        let mut failures = Vec::new();
        let mut pending = Vec::new();
        for acknowledgement in acknowledgements {
            let partition =
                decode_partition(&acknowledgement.partition.clone().unwrap_or_default())?;
            let verdict = decode_verdict(&acknowledgement)?;
            let mut offsets = acknowledgement.offsets;
            offsets.sort_unstable();
            offsets.dedup();

            if let Err(error) = self.check_read(context, partition.topic()) {
                failures.push(failure(partition, offsets, error));
                continue;
            }

            let applied = self.apply(partition, &offsets, verdict);
            if applied
                .rejection()
                .is_none_or(|why| why.code() != Code::InvalidRecordState)
            {
                pending.push((partition, offsets, applied));
                continue;
            }

            // The queue applies all or none, but one expired lock must not fail the other records.
            let singly = |offset| {
                (
                    partition,
                    vec![offset],
                    self.apply(partition, &[offset], verdict),
                )
            };
            pending.extend(offsets.into_iter().map(singly));
        }

        Ok(async move {
            for (partition, offsets, applied) in pending {
                let was_applied = applied.rejection().is_none();
                let Err(why) = applied.durable().await else {
                    continue;
                };

                let mut error = share_error(why);
                if was_applied && error.code() != ErrorCode::TimedOut {
                    let why = format!(
                        "the partition's leader changed before the acknowledgement was confirmed. {}: the \
                         records may be delivered again",
                        errors::OUTCOME_UNKNOWN
                    );
                    error = errors::error(ErrorCode::LeadershipLost, why);
                }

                failures.push(failure(partition, offsets, error));
            }

            if !failures.is_empty() {
                admitted.count_error();
            }

            pb::Acknowledged {
                correlation_id,
                failures,
            }
        })
    }

    /// Applies one verdict to ascending offsets.
    fn apply(
        self,
        partition: Partition,
        offsets: &[u64],
        verdict: Verdict,
    ) -> PendingAcknowledgement {
        let runs = offsets.chunk_by(|one, next| one + 1 == *next);
        let runs = runs.map(|run| Acknowledgement {
            offsets: run[0]..=run[run.len() - 1],
            verdict,
        });
        self.session
            .acknowledge(partition, &runs.collect::<Vec<_>>())
    }

    fn check_read(self, context: &RequestContext, id: TopicId) -> Result<(), Error> {
        let topic = self.broker.view.with_image(|image| image.topics.get(id).cloned()).ok_or_else(|| {
            errors::error(
                ErrorCode::UnknownTopicOrPartition,
                format!("the topic was deleted, or is too new for this broker to know. Its id is {id}"),
            )
        })?;
        let allowed =
            self.broker
                .admission
                .require(context, Operation::Read, Resource::topic(&topic.name));

        allowed.map_err(errors::not_authorized)
    }
}

fn decode_partition(named: &pb::QueuePartition) -> Result<Partition, Status> {
    let id = u128::from_str_radix(&named.topic_id, 16).map_err(|_| {
        Status::invalid_argument(
            "the topic_id is missing or invalid: expected 32 hexadecimal digits",
        )
    })?;
    let index = i32::try_from(named.partition).map_err(|_| {
        Status::invalid_argument("the partition number exceeds the maximum of 2^31 - 1")
    })?;
    Ok(Partition::new(TopicId(id), index))
}

fn decode_verdict(acknowledgement: &pb::Acknowledgement) -> Result<Verdict, Status> {
    Ok(match acknowledgement.r#type() {
        AcknowledgementType::Accept => Verdict::Accept,
        AcknowledgementType::Release => {
            Verdict::Release(acknowledgement.delay_ms.map(Duration::from_millis))
        }
        AcknowledgementType::Reject => Verdict::Reject,
        AcknowledgementType::Renew => Verdict::Renew,
        AcknowledgementType::Return => Verdict::Return,
        AcknowledgementType::Unspecified => {
            return Err(Status::invalid_argument(
                "the acknowledgement's type is missing or unknown",
            ));
        }
    })
}

fn encode_partition(partition: Partition) -> pb::QueuePartition {
    pb::QueuePartition {
        topic_id: partition.topic().to_string(),
        partition: partition.index.cast_unsigned(),
    }
}

fn fetched(partition: Partition, result: Result<Acquisition, Error>) -> pb::FetchedPartition {
    let error = result.as_ref().err().cloned();
    let Acquisition {
        batches, ranges, ..
    } = result.unwrap_or_default();
    let locked = ranges.into_iter().map(|range| pb::LockedRange {
        first_offset: *range.offsets.start(),
        last_offset: *range.offsets.end(),
        delivery_count: range.deliveries.into(),
    });

    pb::FetchedPartition {
        partition: Some(encode_partition(partition)),
        error,
        batches,
        locked: locked.collect(),
    }
}

fn failure(partition: Partition, offsets: Vec<u64>, error: Error) -> pb::AcknowledgementFailure {
    pb::AcknowledgementFailure {
        partition: Some(encode_partition(partition)),
        offsets,
        error: Some(error),
    }
}
