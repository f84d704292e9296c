//! The gRPC produce stream. Requests are validated and submitted to their partitions in order, and replies are sent in
//! the order in which the requests complete.

mod transactional;

use super::errors::{self, PartitionName};
use super::message_reader::MessageReader;
use super::{Broker, find_topic, hosted_group};
use crate::limits;
use parking_lot::Mutex;
use raftline_proto::access::{Operation, QuotaKind, Resource};
use raftline_proto::api::produce_reply::Result as ReplyResult;
use raftline_proto::api::{self, ErrorCode, ProduceReply, ProduceRequest};
use raftline_proto::ids::Offset;
use raftline_services::admission::receive_memory::ReceiveMemory;
use raftline_services::admission::trace::{Trace, TraceStage};
use raftline_services::admission::{Admitted, Denied};
use raftline_services::batches::scan::ScanBudget;
use raftline_services::batches::{BatchRefusal, OVER_BUDGET, SCHEMAS_UNDECIDED};
use raftline_services::partitions::{
    Append, OutReply, ProduceFlow, ReplySink, Writable, produced, with_batched_wakes,
};
use raftline_services::request::RequestContext;
use raftline_shard::controller::internal_topics::is_internal;
use raftline_shard::types::Durability;
use raftline_shard::types::Precondition;
use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio_stream::{Stream, StreamExt};
use tonic::Status;
use transactional::{Admissions, TransactionalAppend};

/// Spawns the task that reads one produce stream, and returns the stream of replies.
pub(crate) fn serve(
    broker: Arc<Broker>,
    context: Arc<RequestContext>,
    requests: MessageReader,
) -> Replies {
    let (reader, replies) = new_stream(broker, context);
    tokio::spawn(with_batched_wakes(reader.run(requests)));
    replies
}

/// Serves one produce request and traces it, regardless of the sampling rate.
pub(crate) async fn trace(
    broker: Arc<Broker>,
    context: Arc<RequestContext>,
    request: ProduceRequest,
) -> Result<api::TraceProduceReply, api::Error> {
    let (listener, traced) = oneshot::channel();
    let leader_node = broker.identity.node().0;
    let trace = Some(Trace::begin(
        ("grpc", context.api),
        broker.clock.monotonic(),
        Some(listener),
    ));

    let (reader, mut replies) = new_stream(broker, context);
    Box::pin(ProduceReader { trace, ..reader }.run_one(request)).await;
    let base_offset = match replies
        .next()
        .await
        .and_then(|reply| reply.ok()?.result)
        .ok_or_else(errors::stopping)?
    {
        ReplyResult::Produced(produced) => produced.base_offset,
        ReplyResult::Error(error) => return Err(error),
    };

    let (id, stages) = traced.await.map_err(|_| errors::stopping())?;
    let micros = |time: Duration| time.as_micros().try_into().unwrap_or(u64::MAX);
    let stages = stages.into_iter().map(
        |TraceStage {
             name,
             node,
             from,
             up_to,
         }| api::TraceStage {
            name: name.to_owned(),
            node: node.map(|node| node.0),
            from_us: micros(from),
            up_to_us: up_to.map(micros),
        },
    );

    Ok(api::TraceProduceReply {
        error: None,
        trace_id: format!("{id:032x}"),
        leader_node,
        base_offset,
        stages: stages.collect(),
    })
}

/// Serves a conditional append. It is admitted and counted like one request of a produce stream.
pub(crate) async fn at(
    broker: Arc<Broker>,
    context: Arc<RequestContext>,
    request: api::ProduceAtRequest,
) -> Result<api::ProduceAtReply, api::Error> {
    let precondition = Precondition::NextOffset(Offset(request.expected_offset));
    let (reader, mut replies) = new_stream(broker, context);
    Box::pin(
        ProduceReader {
            precondition,
            ..reader
        }
        .run_one(request.produce.unwrap_or_default()),
    )
    .await;

    match replies
        .next()
        .await
        .and_then(|reply| reply.ok()?.result)
        .ok_or_else(errors::stopping)?
    {
        ReplyResult::Produced(produced) => Ok(api::ProduceAtReply {
            error: None,
            produced: Some(produced),
        }),
        ReplyResult::Error(error) => Err(error),
    }
}

fn new_stream(broker: Arc<Broker>, context: Arc<RequestContext>) -> (ProduceReader, Replies) {
    let (decided, decided_here) = mpsc::unbounded_channel();
    let (refused, refused_here) = mpsc::channel(limits::PRODUCE_IN_FLIGHT_MAX);
    let flight = Arc::new(Mutex::new(HashMap::new()));
    let places = Arc::new(Semaphore::new(limits::PRODUCE_IN_FLIGHT_MAX));
    let reader = ProduceReader {
        flow: broker.partitions.produce_flow(),
        broker,
        context,
        decided,
        refused,
        in_flight_requests: Arc::clone(&flight),
        in_flight_permits: places,
        admissions: Admissions::default(),
        next_tag: 0,
        trace: None,
        precondition: Precondition::None,
    };

    (
        reader,
        Replies {
            decided: decided_here,
            refused: refused_here,
            in_flight_requests: flight,
        },
    )
}

/// The state of a request that awaits its reply.
struct InFlight {
    correlation_id: u64,
    topic: String,
    partition: u32,
    /// Time for which quotas delayed the request.
    throttled: Duration,
    /// The permits that the request holds until its reply is sent.
    held: RequestPermits,
}

/// The resources that a produce request holds until its reply is sent: a permit that counts it against its stream's
/// limit on requests in flight, and a guard that records its duration in the metrics.
type RequestPermits = (OwnedSemaphorePermit, Admitted);

type InFlightRequests = Arc<Mutex<HashMap<u64, InFlight>>>;

/// The task that reads the requests of one produce stream and submits them to the shards.
struct ProduceReader {
    broker: Arc<Broker>,
    /// The stream's context, shared by all of its requests.
    context: Arc<RequestContext>,
    decided: mpsc::UnboundedSender<(u64, OutReply)>,
    refused: mpsc::Sender<Result<ProduceReply, Status>>,
    in_flight_requests: InFlightRequests,
    in_flight_permits: Arc<Semaphore>,
    flow: ProduceFlow,
    admissions: Admissions,
    next_tag: u64,
    /// The trace to attach to the next request.
    trace: Option<Arc<Trace>>,
    /// The condition of a conditional append, which has a reader of its own.
    precondition: Precondition,
}

impl ProduceReader {
    /// Reads requests until the client ends its stream or disconnects.
    ///
    /// A disconnect must cancel the reading, or this task could hang forever. The task may be waiting for a permit that
    /// an earlier request holds. After a disconnect, that permit is released only when the last reference to
    /// `in_flight_requests` is dropped, and this task holds such a reference.
    async fn run(mut self, requests: MessageReader) {
        let replies = self.refused.clone();
        tokio::select! {
            () = replies.closed() => {}
            () = self.read(requests) => {}
        }
    }

    /// Serves a stream that consists of one request.
    async fn run_one(mut self, request: ProduceRequest) {
        if let Ok(place) = Arc::clone(&self.in_flight_permits).acquire_owned().await {
            self.handle_request(request, place, None).await;
        }
    }

    /// Reads and submits requests. Stops reading while too many are in flight, so that HTTP/2 flow control applies
    /// backpressure to the client.
    async fn read(&mut self, mut requests: MessageReader) {
        let stop = self.broker.stop.clone();
        loop {
            let Ok(place) = Arc::clone(&self.in_flight_permits).acquire_owned().await else {
                return;
            };

            let request = tokio::select! {
                request = requests.decode_next::<ProduceRequest>() => request,
                () = stop.cancelled() => return,
            };

            match request {
                Ok(Some((request, memory))) if self.context.has_expired(&self.broker.clock) => {
                    let correlation_id = request.correlation_id;
                    drop((request, memory));
                    return self.refuse(correlation_id, errors::login_expired()).await;
                }
                Ok(Some((request, memory))) => self.handle_request(request, place, memory).await,
                Ok(None) => return,
                Err(status) => {
                    // A malformed or oversized message ends the stream, and so does a lost connection.
                    drop(self.refused.send(Err(status)).await);
                    return;
                }
            }
        }
    }

    /// Submits a request to its shard, or sends an error reply.
    async fn handle_request(
        &mut self,
        request: ProduceRequest,
        place: OwnedSemaphorePermit,
        memory: Option<ReceiveMemory>,
    ) {
        let correlation_id = request.correlation_id;
        let taken = self.admit_and_submit(request, place).await;
        // The batch is now freed or counted by the produce budget. Sending an error reply can block on the client.
        drop(memory);
        if let Err(error) = taken {
            self.refuse(correlation_id, error).await;
        }
    }

    async fn admit_and_submit(
        &mut self,
        request: ProduceRequest,
        place: OwnedSemaphorePermit,
    ) -> Result<(), api::Error> {
        let mut admitted = self
            .broker
            .admission
            .admit_after_throttle(&mut self.context)
            .await
            .map_err(|Denied| errors::denied(&self.context))?;
        if self.trace.is_some() {
            admitted.arrival.trace = self.trace.take();
        }

        let broker = Arc::clone(&self.broker);
        let context = Arc::clone(&self.context);
        let for_bytes = broker
            .admission
            .charge(&context, QuotaKind::Produce, request.batch.len());
        broker.admission.throttle(for_bytes).await;
        broker
            .admission
            .require(&context, Operation::Write, Resource::topic(&request.topic))
            .map_err(errors::not_authorized)?;

        if !request.transactional_id.is_empty() {
            let id = Resource::transactional_id(&request.transactional_id);
            broker
                .admission
                .require(&context, Operation::Write, id)
                .map_err(errors::not_authorized)?;
        }

        broker
            .admission
            .metered(
                &context,
                std::pin::pin!(self.submit(
                    request,
                    (place, admitted),
                    context.throttled + for_bytes
                )),
            )
            .await
    }

    /// Sends an error reply. Waits if the client has too many unread error replies.
    async fn refuse(&self, correlation_id: u64, error: api::Error) {
        self.broker.admission.count_error(&self.context);
        drop(
            self.refused
                .send(Ok(ProduceReply {
                    correlation_id,
                    result: Some(ReplyResult::Error(error)),
                }))
                .await,
        );
    }

    async fn submit(
        &mut self,
        request: ProduceRequest,
        held: RequestPermits,
        throttled: Duration,
    ) -> Result<(), api::Error> {
        let durability = durability(request.durability)?;
        let ProduceRequest {
            correlation_id,
            topic,
            partition,
            batch: bytes,
            timeout_ms,
            transactional_id,
            ..
        } = request;

        let named = PartitionName {
            topic: &topic,
            partition,
        };
        let internal = || errors::internal_topic(named.topic, "only brokers can write to it");
        let missing = |missing| {
            if is_internal(named.topic) {
                internal()
            } else {
                missing
            }
        };
        let image = find_topic(&self.broker, named.topic).map_err(missing)?;
        let writable = Writable::of(&image).map_err(errors::read_only)?;
        let group = hosted_group(&self.broker, &image, named)?;
        let partitions = &self.broker.partitions;
        let mut budget = ScanBudget::new(&self.context);
        let (bytes, info) = self
            .broker
            .batches
            .check(writable, &bytes, &mut budget)
            .await
            .map_err(|why| match why {
                BatchRefusal::Invalid(found) => errors::batch(named, &found),
                BatchRefusal::Undecided => errors::error(ErrorCode::Busy, SCHEMAS_UNDECIDED),
                BatchRefusal::OverBudget => errors::error(ErrorCode::Busy, OVER_BUDGET),
            })?;
        let transactional = transactional::producer(named, &info, &transactional_id)?;

        if transactional.is_some() && self.precondition != Precondition::None {
            let why = "a transactional batch cannot have an expected offset: append it outside the transaction";
            return Err(errors::error(ErrorCode::InvalidRequest, why));
        }

        let share = self
            .flow
            .take(self.broker.clock.monotonic(), bytes.len() as u64)
            .await;
        let kilobytes = u32::try_from(bytes.len().div_ceil(1024))
            .unwrap_or(u32::MAX)
            .max(1);
        let permit = Arc::clone(&self.broker.budgets.produce)
            .acquire_many_owned(kilobytes)
            .await;
        let permit = permit.map_err(|_| errors::stopping())?;
        let deadline = self.broker.clock.after(match timeout_ms {
            0 => limits::PRODUCE_TIMEOUT,
            ms => Duration::from_millis(u64::from(ms)).min(limits::PRODUCE_TIMEOUT_MAX),
        });

        let tag = self.next_tag;
        let arrival = held.1.arrival.clone();
        self.next_tag += 1;

        let in_flight = InFlight {
            correlation_id,
            topic,
            partition,
            throttled,
            held,
        };
        self.in_flight_requests.lock().insert(tag, in_flight);

        let sink = ReplySink::Stream {
            replies: self.decided.clone(),
            tag,
        };
        let sink = ReplySink::Holding(Box::new(sink), Arc::new((permit, share)));

        let append = Append {
            group,
            bytes,
            info,
            durability,
            deadline,
            arrival,
            precondition: self.precondition,
        };
        if let Some(producer) = transactional {
            let batch = TransactionalAppend {
                id: transactional_id,
                producer,
                topic: image,
                partition,
                append,
                sink,
            };
            self.spawn_admission(tag, batch);
            return Ok(());
        }

        self.admissions.wait_for(group).await;
        partitions
            .append(writable, append, sink)
            .await
            .map_err(|_| {
                self.in_flight_requests.lock().remove(&tag);
                errors::stopping()
            })
    }
}

fn durability(wanted: i32) -> Result<Durability, api::Error> {
    match api::Durability::try_from(wanted) {
        Ok(api::Durability::Quorum) => Ok(Durability::Quorum),
        Ok(api::Durability::Memory) => Ok(Durability::Memory),
        Ok(api::Durability::Leader) => Ok(Durability::Leader),
        Ok(api::Durability::None) => Ok(Durability::None),
        Err(_) => Err(errors::error(
            ErrorCode::InvalidRequest,
            format!(
                "unknown durability {wanted}: use 0 (quorum), 1 (memory), 2 (leader) or 3 (none)"
            ),
        )),
    }
}

/// The stream of replies to a client's produce stream. It ends once the client has stopped sending and every request is
/// answered.
pub(crate) struct Replies {
    decided: mpsc::UnboundedReceiver<(u64, OutReply)>,
    refused: mpsc::Receiver<Result<ProduceReply, Status>>,
    in_flight_requests: InFlightRequests,
}

impl Replies {
    fn reply(&self, tag: u64, answer: OutReply) -> Option<ProduceReply> {
        let in_flight = self.in_flight_requests.lock().remove(&tag)?;
        let place = PartitionName {
            topic: &in_flight.topic,
            partition: in_flight.partition,
        };
        let result = match produced(answer) {
            Ok(produced) => ReplyResult::Produced(api::Produced {
                base_offset: produced.base_offset.0,
                term: produced.term.0,
                durable_on: produced.durable_on.iter().map(|node| node.0).collect(),
                duplicate: produced.duplicate,
                throttle_ms: in_flight
                    .throttled
                    .as_micros()
                    .div_ceil(1000)
                    .try_into()
                    .unwrap_or(u32::MAX),
            }),
            Err(found) => {
                in_flight.held.1.count_error();
                ReplyResult::Error(errors::produce(place, &found))
            }
        };

        Some(ProduceReply {
            correlation_id: in_flight.correlation_id,
            result: Some(result),
        })
    }
}

impl Stream for Replies {
    type Item = Result<ProduceReply, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let refused = self.refused.poll_recv(context);
        if let Poll::Ready(Some(reply)) = refused {
            return Poll::Ready(Some(reply));
        }

        loop {
            match self.decided.poll_recv(context) {
                Poll::Ready(Some((tag, answer))) => {
                    if let Some(reply) = self.reply(tag, answer) {
                        return Poll::Ready(Some(Ok(reply)));
                    }
                }
                Poll::Ready(None) if refused.is_ready() => return Poll::Ready(None),
                Poll::Ready(None) | Poll::Pending => return Poll::Pending,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_services::request::{GRPC, Work};
    use raftline_services::testing::broker;

    #[test]
    fn default_durability_is_quorum() {
        let unsaid = api::ProduceRequest::default().durability;
        assert_eq!(durability(unsaid), Ok(Durability::Quorum));
        assert_eq!(
            durability(api::Durability::Leader.into()),
            Ok(Durability::Leader)
        );
        assert!(durability(9).is_err());
    }

    fn context() -> RequestContext {
        RequestContext {
            api: "Produce",
            work: Work::Produce,
            ..RequestContext::anonymous(GRPC.into(), None)
        }
    }

    #[tokio::test]
    async fn disconnect_releases_the_permits_that_the_reader_waits_for() {
        let directory = tempfile::tempdir().unwrap();
        let broker = broker(directory.path());
        let mut context = Arc::new(context());
        let admitted = broker
            .admission
            .admit(&mut context, broker.clock.monotonic())
            .unwrap();

        let (decided, decided_here) = mpsc::unbounded_channel();
        let (refused, refused_here) = mpsc::channel(limits::PRODUCE_IN_FLIGHT_MAX);

        // One request holds the stream's only permit, and is never answered.
        let places = Arc::new(Semaphore::new(1));
        let in_flight = InFlight {
            throttled: Duration::ZERO,
            correlation_id: 1,
            topic: "t".to_owned(),
            partition: 0,
            held: (Arc::clone(&places).try_acquire_owned().unwrap(), admitted),
        };
        let flight: InFlightRequests = Arc::new(Mutex::new(HashMap::from([(0, in_flight)])));
        let requests = MessageReader::new(Arc::clone(&broker), "User:a".into(), 0, <_>::default());

        let reader = ProduceReader {
            flow: broker.partitions.produce_flow(),
            broker,
            context,
            decided,
            refused,
            in_flight_requests: Arc::clone(&flight),
            in_flight_permits: Arc::clone(&places),
            admissions: Admissions::default(),
            next_tag: 1,
            trace: None,
            precondition: Precondition::None,
        };

        let replies = Replies {
            decided: decided_here,
            refused: refused_here,
            in_flight_requests: flight,
        };
        let mut reading = stepped(reader.run(requests));
        assert!(reading.poll().is_pending(), "the reader waits for a permit");
        assert_eq!(places.available_permits(), 0);

        drop(replies);
        assert!(
            reading.poll().is_ready(),
            "the reader still waits after the client disconnected"
        );

        drop(reading);
        assert_eq!(places.available_permits(), 1);
    }

    /// A wrapper around a future that the test polls manually.
    struct Stepped<F>(Pin<Box<F>>);

    fn stepped<F: Future<Output = ()>>(future: F) -> Stepped<F> {
        Stepped(Box::pin(future))
    }

    impl<F: Future<Output = ()>> Stepped<F> {
        fn poll(&mut self) -> Poll<()> {
            self.0
                .as_mut()
                .poll(&mut Context::from_waker(std::task::Waker::noop()))
        }
    }
}
