//! One Kafka connection: reads request frames, and writes the responses in request order.
//!
//! Kafka brokers process one request per connection at a time, and clients rely on that. Raftline lets produce requests
//! overlap: their batches are still appended in order, and they only wait for their commits concurrently. Any other
//! request starts after all earlier ones have completed. The table of APIs gives each API's [`Overlap`]. While a
//! request is being handled, at most one small buffer is read from the socket. That read also detects a disconnect.

use super::call::{Call, CloseReason, ResponseFrames};
use super::dispatch::{ApiProperties, Overlap};
use super::fetch_sessions::ConnectionId;
use super::listener::ListenerState;
use super::response_meter::ResponseMeter;
use super::response_writer::{QueuedResponse, ResponseContent, write_responses};
use super::sasl::SaslSession;
use super::sequence_gaps::SequenceGaps;
use super::{dispatch, metadata, permissions, request_lists};
use crate::limits;
use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use raftline_kafka::api::Api;
use raftline_kafka::error::ErrorCode;
use raftline_kafka::frame::Splitter;
use raftline_kafka::limits::FRAME_RESERVE_BYTES_MIN;
use raftline_kafka::messages::Body;
use raftline_kafka::request::{self, Header, HeaderError, Request};
use raftline_kafka::{api_versions, unauthorized};
use raftline_listener::acceptor::Connection;
use raftline_listener::connection_security::{SecuredConnection, secure};
use raftline_listener::protocol_mismatch::{ClientProtocol, go_away};
use raftline_proto::access::QuotaKind;
use raftline_services::admission::list_memory::ListSize;
use raftline_services::admission::receive_memory::ReceiveMemory;
use raftline_services::admission::{Admitted, Denied};
use raftline_services::inline_waker::poll_inline;
use raftline_services::partitions::{ProduceFlow, with_batched_wakes};
use raftline_services::request::RequestContext;
use raftline_storage::pages_lost;
use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, ReadHalf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Sleep, sleep, timeout};

/// Serves a connection until it ends.
pub(crate) async fn serve(listener: Arc<ListenerState>, connection: Connection) {
    let number = ConnectionId(listener.connections.fetch_add(1, Ordering::Relaxed));
    let address = connection.peer();
    let Some(connection) = secure(
        &listener.broker,
        Arc::clone(&listener.name),
        listener.security,
        connection,
    )
    .await
    else {
        return;
    };

    let visitor = Arc::clone(&connection.identity);
    if let Some(why) = visitor.refusal {
        return listener
            .broker
            .admission
            .reject_unauthenticated(&visitor.client, why);
    }

    let (reader, writer) = tokio::io::split(connection);
    let (answers, queue) = mpsc::channel(limits::KAFKA_PIPELINE_MAX);
    let inbound = ConnectionReader {
        listener: Arc::clone(&listener),
        number,
        address,
        client_id: Arc::default(),
        meter: Arc::new(ResponseMeter::new(Arc::clone(&visitor.responses))),
        session: SaslSession::new(Arc::clone(&listener.broker), visitor),
        settled: Vec::new(),
        reader,
        received: BytesMut::new(),
        buffer_expiry: None,
        answers,
        undecided: Arc::new(Semaphore::new(limits::KAFKA_PIPELINE_MAX)),
        flow: listener.broker.partitions.produce_flow(),
        muted: Duration::ZERO,
        gaps: Arc::default(),
    };

    let written = tokio::spawn(poll_inline(write_responses(writer, queue)));
    let ended = tokio::select! {
        ended = with_batched_wakes(inbound.run()) => ended,
        () = listener.stop.cancelled() => Err(CloseReason::Stopping),
    };

    drop(listener.consumers.take(number));
    listener.share_sessions.close_all(number);
    let ended = match written.await {
        Ok(Err(close)) => Err(close),
        Ok(Ok(())) | Err(_) => ended,
    };

    match ended {
        Ok(())
        | Err(CloseReason::Stopping | CloseReason::WrongProtocol | CloseReason::Unauthenticated) => {
        }
        Err(CloseReason::Gone(error)) => {
            tracing::debug!(peer = address.map(tracing::field::display), %error, "Kafka connection lost")
        }
        Err(CloseReason::Refused(why)) => {
            if let Some(left_out) = listener.log_limit.admit(listener.broker.clock.monotonic()) {
                let left_out = (left_out > 0).then_some(left_out);
                tracing::warn!(
                    event_type = "kafka_connection_closed",
                    peer = address.map(tracing::field::display),
                    %why,
                    left_out,
                    "Kafka connection closed"
                );
            }
        }
        Err(CloseReason::Unacknowledged(why)) => {
            if let Some(left_out) = listener.log_limit.admit(listener.broker.clock.monotonic()) {
                let left_out = (left_out > 0).then_some(left_out);
                let failed = "Kafka connection closed, because a produce with acks=0 failed. Such requests get \
                     no response, so the disconnect is how the client learns of the failure";
                tracing::info!(
                    event_type = "kafka_connection_closed",
                    peer = address.map(tracing::field::display),
                    %why,
                    left_out,
                    "{failed}"
                );
            }
        }
    }
}

/// The task that reads a connection's requests and dispatches them to their handlers.
struct ConnectionReader {
    listener: Arc<ListenerState>,
    number: ConnectionId,
    address: Option<SocketAddr>,
    /// The client id of the last request. It rarely changes, so it is reused.
    client_id: Arc<str>,
    meter: Arc<ResponseMeter>,
    session: SaslSession,
    /// The kinds of quota for which this connection has already waited out the throttle time that its client still owed
    /// from earlier connections.
    settled: Vec<QuotaKind>,
    reader: ReadHalf<SecuredConnection>,
    received: BytesMut,
    /// The timer after which [`read_next_request`] frees `received`.
    buffer_expiry: Option<Pin<Box<Sleep>>>,
    answers: mpsc::Sender<QueuedResponse>,
    /// The limit on requests in flight. Each request whose response has not completed holds one permit.
    undecided: Arc<Semaphore>,
    flow: ProduceFlow,
    /// How long to pause reading, because the client exceeded a quota. The response reported this throttle time.
    muted: Duration,
    gaps: Arc<Mutex<SequenceGaps>>,
}

impl ConnectionReader {
    async fn run(mut self) -> Result<(), CloseReason> {
        metadata::wait_until_registered(&self.listener).await;

        let answers = self.answers.clone();
        loop {
            let muted = std::mem::take(&mut self.muted);
            if !muted.is_zero() {
                tokio::select! {
                    heard = mute(&self.listener, muted) => heard?,
                    () = answers.closed() => return Ok(()),
                }
            }

            self.meter.account.wait_for_backlog().await?;

            let splitter = Splitter::new(self.session.bytes_max());
            let frame = tokio::select! {
                frame = self.frame(splitter) => frame?,
                // The writer has ended, so further requests could not be answered.
                () = answers.closed() => return Ok(()),
            };
            let Some((frame, permit)) = frame else {
                return Ok(());
            };
            self.handle_frame(&frame, permit).await?;
        }
    }

    /// Reads the next frame, and returns it with the memory reserved for it. Returns `None` when the client closes the
    /// connection.
    async fn frame(
        &mut self,
        splitter: Splitter,
    ) -> Result<Option<(Bytes, Option<ReceiveMemory>)>, CloseReason> {
        if let Some(frame) = self.split(splitter).await? {
            return Ok(Some((frame, None)));
        }

        let mut permit = None;
        loop {
            let expected = announced(&self.received);
            let arrived = self.received.len();
            if permit.is_none()
                && expected > FRAME_RESERVE_BYTES_MIN
                && arrived >= FRAME_RESERVE_BYTES_MIN
            {
                // Reserve before reading more than a small buffer, so that large requests queue instead of exhausting
                // memory. Do not reserve earlier: a client that announces a large frame and sends nothing must not
                // block others.
                let broker = &self.listener.broker;
                let principal = &self.session.client.principal;
                permit = Some(
                    broker
                        .admission
                        .reserve_memory(&broker.budgets.kafka_frames, principal, expected)
                        .await,
                );

                // The frame's memory is now accounted for. Growing the buffer in steps would copy it again.
                self.received
                    .reserve((size_of::<i32>() + expected).saturating_sub(arrived));
            }

            let begun = !self.received.is_empty();
            let read = if begun {
                timeout(
                    permit
                        .as_ref()
                        .map_or(limits::KAFKA_FRAME_TIMEOUT, ReceiveMemory::read_timeout),
                    self.reader.read_buf(&mut self.received),
                )
                .await
                .unwrap_or_else(|_| {
                    Err(io::Error::new(
                        io::ErrorKind::TimedOut,
                        "the client stopped sending in the middle of a request",
                    ))
                })
            } else {
                read_next_request(
                    &mut self.reader,
                    &mut self.received,
                    &mut self.buffer_expiry,
                )
                .await
            };

            match read {
                Ok(0) if begun => {
                    return Err(CloseReason::Gone(io::ErrorKind::UnexpectedEof.into()));
                }
                Ok(0) => return Ok(None),
                Ok(_) => {}
                Err(error) => return Err(CloseReason::Gone(error)),
            }

            if let Some(frame) = self.split(splitter).await? {
                if frame.len() > limits::KAFKA_BUFFER_KEPT_BYTES_MAX {
                    self.received = BytesMut::from(&self.received[..]);
                }
                return Ok(Some((frame, permit)));
            }
        }
    }

    /// Removes the first complete frame from the receive buffer. If the frame size is invalid, checks whether the
    /// client speaks another protocol.
    async fn split(&mut self, splitter: Splitter) -> Result<Option<Bytes>, CloseReason> {
        let first = self
            .received
            .first_chunk::<4>()
            .copied()
            .unwrap_or_default();

        match splitter.next(&mut self.received) {
            Ok(frame) => Ok(frame),
            Err(error) => Err(self
                .report_wrong_protocol(ClientProtocol::of(&first))
                .await
                .unwrap_or_else(|| CloseReason::refused(error))),
        }
    }

    /// Logs that the client speaks another protocol than Kafka's. A gRPC client is also sent an explanation.
    async fn report_wrong_protocol(&mut self, caller: ClientProtocol) -> Option<CloseReason> {
        let why = self.listener.hints.at_kafka(caller)?;
        self.listener.hints.warn_at_kafka(self.address, &why);
        if caller == ClientProtocol::Grpc
            && self.respond_now(vec![go_away(&why).into()]).await.is_ok()
        {
            // Wait for the client to close after reading that. Closing first, with unread bytes, would reset the
            // connection and could discard the explanation.
            self.received.clear();
            drop(
                timeout(
                    limits::PROTOCOL_MISMATCH_WAIT,
                    wait_for_disconnect(&mut self.reader, &mut self.received),
                )
                .await,
            );
        }

        Some(CloseReason::WrongProtocol)
    }

    /// Handles one request frame.
    async fn handle_frame(
        &mut self,
        frame: &Bytes,
        memory: Option<ReceiveMemory>,
    ) -> Result<(), CloseReason> {
        if self.session.is_bare()? {
            let answer = Box::pin(self.session.handle_bare_frame(frame)).await?;
            return self.respond_now(answer).await;
        }

        let request = match request::open(frame, dispatch::SERVED) {
            Ok(request) => request,
            Err(HeaderError::ApiVersions { correlation_id, .. }) => {
                let answer = api_versions::unsupported(correlation_id, dispatch::SERVED);
                return self.respond_now(vec![answer]).await;
            }
            Err(error) => return Err(CloseReason::refused(error)),
        };
        if self.session.intercepts(request.header.api)? {
            let (answer, goes_on) = Box::pin(self.session.handle_request(&request)).await?;
            return self.respond_now(answer).await.and(goes_on);
        }

        let body = Body::decode(&request).map_err(CloseReason::refused)?;
        let lost_before = pages_lost();
        let properties = dispatch::properties(request.header.api);
        let mut call = self.call(&request.header, properties, body.client_timeout());
        self.wait_out_earlier_throttle(request.header.api, &call.context)
            .await?;

        let admitted = match self.admit(&mut call, &body, frame.len()) {
            Ok(admitted) => admitted,
            Err(Denied) => {
                self.listener.broker.admission.count_error(&call.context);
                let refusal =
                    unauthorized::deny(body, call.version(), call.correlation_id, dispatch::SERVED);
                let refusal = refusal.map_err(CloseReason::refused)?;
                if refusal.is_empty() {
                    return Err(CloseReason::Unacknowledged(
                        ErrorCode::TopicAuthorizationFailed.name().to_owned(),
                    ));
                }

                return self.respond_now(refusal).await;
            }
        };

        // While it waits, a request with long lists keeps only its frame, which is far smaller and has its own budget.
        let lists = request_lists::measure(&request, &body);
        let kept = (!lists.is_counted()).then_some(body);
        let place = self.wait_for_turn(properties.overlap).await?;
        let (body, list_memory) = match kept {
            Some(body) => (body, None),
            None => {
                let broker = &self.listener.broker;
                let reserving =
                    broker
                        .admission
                        .reserve_lists(&broker.budgets, &call.context, lists);
                let reserved = Box::pin(reserving).await.map_err(CloseReason::refused)?;
                (
                    Body::decode(&request).map_err(CloseReason::refused)?,
                    Some(reserved),
                )
            }
        };

        if properties.overlap == Overlap::Overlaps {
            let mut results = self.meter.account.empty();
            results
                .try_overdraw(lists.response_bytes())
                .map_err(CloseReason::refused)?;

            let share = self.flow.take(call.arrived, frame.len() as u64).await;

            // All batches that await a majority share one budget, including those of the gRPC API.
            let kibibytes = u32::try_from(frame.len().div_ceil(1024))
                .unwrap_or(u32::MAX)
                .max(1);
            let bytes = Arc::clone(&self.listener.broker.budgets.produce)
                .acquire_many_owned(kibibytes)
                .await;
            let bytes = bytes.map_err(|_| CloseReason::Stopping)?;
            call.permits = Some(Arc::new((share, bytes, memory)));

            let decided = self
                .listener
                .broker
                .admission
                .metered(
                    &call.context,
                    pin!(dispatch::handle(&self.listener, &call, body)),
                )
                .await?;

            drop((call, list_memory));
            let later = async move {
                let answer = decided.await;
                drop((place, admitted));
                answer
            };

            return self
                .queue(QueuedResponse {
                    content: ResponseContent::Pending(Box::pin(later)),
                    memory: results,
                    lost_before,
                })
                .await;
        }

        let context = Arc::clone(&call.context);
        let frames = self
            .serve(
                properties.overlap,
                call,
                (&request, body),
                (lists, list_memory),
            )
            .await?;
        if matches!(request.header.api, Api::Fetch | Api::ShareFetch) {
            // The handler has already charged the response to the quota and reported the throttle time.
            self.muted = self.muted.max(self.listener.broker.admission.charge(
                &context,
                QuotaKind::Fetch,
                0,
            ));
        }

        drop((memory, admitted));
        self.queue_encoded(frames, lost_before).await
    }

    /// Waits until a request may start, and returns its permits among the connection's requests in flight.
    async fn wait_for_turn(
        &mut self,
        overlap: Overlap,
    ) -> Result<OwnedSemaphorePermit, CloseReason> {
        let permits = match overlap {
            Overlap::Overlaps => 1,
            // Once every permit has been returned, all earlier requests have completed.
            Overlap::EndsWithClient | Overlap::RunsToCompletion => {
                u32::try_from(limits::KAFKA_PIPELINE_MAX).unwrap_or(u32::MAX)
            }
        };

        let acquired = Arc::clone(&self.undecided)
            .acquire_many_owned(permits)
            .await;
        acquired.map_err(|_| CloseReason::Stopping)
    }

    /// Sleeps for any throttle time that the client still owes from earlier connections. A client is throttled only
    /// after its response, so it could otherwise evade its quotas by reconnecting for each request.
    async fn wait_out_earlier_throttle(
        &mut self,
        api: Api,
        client: &RequestContext,
    ) -> Result<(), CloseReason> {
        let kinds: &[_] = match api {
            Api::ApiVersions => &[],
            Api::Produce => &[QuotaKind::Produce, QuotaKind::RequestTime],
            Api::Fetch | Api::ShareFetch => &[QuotaKind::Fetch, QuotaKind::RequestTime],
            _ => &[QuotaKind::RequestTime],
        };

        for kind in kinds {
            if !self.settled.contains(kind) {
                self.settled.push(*kind);
                Box::pin(mute(
                    &self.listener,
                    self.listener.broker.admission.charge(client, *kind, 0),
                ))
                .await?;
            }
        }

        Ok(())
    }

    /// Applies quotas to a request, and checks the permission that the request as a whole requires. A produce request's
    /// bytes are also charged to the client's quota.
    fn admit(
        &mut self,
        call: &mut Call,
        body: &Body,
        frame_bytes: usize,
    ) -> Result<Admitted, Denied> {
        let broker = &self.listener.broker;
        let admitted = broker.admission.admit(&mut call.context, call.arrived)?;
        call.trace.clone_from(&admitted.arrival.trace);

        if let Body::Produce(_) = body {
            call.throttle(
                broker
                    .admission
                    .charge(&call.context, QuotaKind::Produce, frame_bytes),
            );
        }

        self.muted = call.context.throttled;
        if let Some((operation, resource)) = permissions::required_by_request(body) {
            broker
                .admission
                .require(&call.context, operation, resource)
                .or(Err(Denied))?;
        }

        Ok(admitted)
    }

    /// Builds the context that the handler receives from the request's header.
    fn call(
        &mut self,
        header: &Header,
        ApiProperties { name, work, .. }: ApiProperties,
        client_timeout: Option<Duration>,
    ) -> Call {
        let client_id = header.client_id.as_deref().unwrap_or_default();
        if *self.client_id != *client_id {
            self.settled.clear();
            self.client_id = client_id.into();
        }

        let arrived = self.listener.broker.clock.monotonic();
        let context = RequestContext {
            principal: Arc::clone(&self.session.client.principal),
            groups: self.session.client.groups.clone(),
            expires: self.session.client.expires,
            client_id: Arc::clone(&self.client_id),
            address: self.address,
            listener: Arc::clone(&self.listener.name),
            api: name,
            version: header.version,
            work,
            // A client whose timeout is shorter than an election usually waits longer than it says.
            deadline: client_timeout
                .map(|client_timeout| arrived + client_timeout.max(limits::LEADER_WAIT_MIN)),
            throttled: Duration::ZERO,
        };

        self.session.identity.activity.note_request(&context);
        tracing::trace!(
            ?context,
            correlation_id = header.correlation_id,
            "Kafka request"
        );

        let correlation_id = header.correlation_id;
        Call {
            context: Arc::new(context),
            correlation_id,
            arrived,
            connection: self.number,
            gaps: Arc::clone(&self.gaps),
            permits: None,
            meter: Arc::clone(&self.meter),
            trace: None,
        }
    }

    /// Handles a request that cannot overlap with others on its connection.
    async fn serve(
        &mut self,
        overlap: Overlap,
        call: Call,
        request: (&Request, Body),
        lists: (ListSize, Option<ReceiveMemory>),
    ) -> Result<ResponseFrames, CloseReason> {
        let handled = pin!(dispatch::respond(&self.listener, &call, request, lists));
        let deciding = self.listener.broker.admission.serve(&call.context, handled);
        if overlap == Overlap::RunsToCompletion {
            return deciding.await;
        }
        tokio::select! {
            decided = deciding => decided,
            gone = wait_for_disconnect(&mut self.reader, &mut self.received) => Err(CloseReason::Gone(gone)),
            () = self.answers.closed() => Err(CloseReason::Gone(io::ErrorKind::BrokenPipe.into())),
        }
    }

    async fn respond_now(&mut self, answer: ResponseFrames) -> Result<(), CloseReason> {
        self.queue_encoded(answer, pages_lost()).await
    }

    async fn queue_encoded(
        &mut self,
        frames: ResponseFrames,
        lost_before: u64,
    ) -> Result<(), CloseReason> {
        let memory = self.meter.finish(&frames).map_err(CloseReason::refused)?;
        self.queue(QueuedResponse {
            content: ResponseContent::Encoded(frames),
            memory,
            lost_before,
        })
        .await
    }

    async fn queue(&mut self, mut answer: QueuedResponse) -> Result<(), CloseReason> {
        // A pending response waits for replication, not for the client.
        if matches!(answer.content, ResponseContent::Encoded(_)) {
            answer.memory.mark_unread();
        }

        let gone = |_| CloseReason::Gone(io::ErrorKind::BrokenPipe.into());
        self.answers.send(answer).await.map_err(gone)
    }
}

/// Stops reading the connection for a throttle time. A disconnect goes unnoticed while nothing is read, so the pause
/// lasts at most `MUTE_MAX`. If the throttle time is longer, the connection is then closed.
async fn mute(listener: &ListenerState, time: Duration) -> Result<(), CloseReason> {
    listener
        .broker
        .admission
        .throttle(time.min(limits::MUTE_MAX))
        .await;

    if time > limits::MUTE_MAX {
        Err(CloseReason::refused(format!(
            "the client exceeded a quota by so much that it would be throttled for more than {}s. Slow the \
             client down, or raise its quota (`raftline quota list` shows the quotas)",
            limits::MUTE_MAX.as_secs()
        )))
    } else {
        Ok(())
    }
}

/// Returns the size prefix of the frame at the start of `received`, or 0 if the prefix is incomplete or negative.
fn announced(received: &BytesMut) -> usize {
    let size = received
        .first_chunk::<4>()
        .map_or(0, |size| i32::from_be_bytes(*size));
    usize::try_from(size).unwrap_or(0)
}

/// Reads the first bytes of a request into `received`, which must be empty. If `expiry` passes first, replaces the
/// buffer with a small one, so that an idle connection does not keep the memory of its largest request.
async fn read_next_request(
    reader: &mut (impl AsyncRead + Unpin),
    received: &mut BytesMut,
    expiry: &mut Option<Pin<Box<Sleep>>>,
) -> io::Result<usize> {
    let timer = expiry.get_or_insert_with(|| Box::pin(sleep(limits::KAFKA_BUFFER_KEPT_TIME)));
    tokio::select! {
        biased;
        read = reader.read_buf(received) => return read,
        () = timer.as_mut() => {}
    }

    *expiry = None;
    *received = BytesMut::with_capacity(limits::KAFKA_IDLE_BUFFER_BYTES);
    reader.read_buf(received).await
}

/// Reads ahead by a small amount to detect a disconnect. Returns only when the client is gone.
async fn wait_for_disconnect(
    reader: &mut ReadHalf<SecuredConnection>,
    received: &mut BytesMut,
) -> io::Error {
    while received.len() < FRAME_RESERVE_BYTES_MIN {
        received.reserve(FRAME_RESERVE_BYTES_MIN - received.len());
        match reader.read_buf(received).await {
            Ok(0) => return io::ErrorKind::UnexpectedEof.into(),
            Ok(_) => {}
            Err(error) => return error,
        }
    }
    pending().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt;

    #[tokio::test]
    async fn only_a_waiting_connection_frees_its_receive_buffer() {
        let (mut client, mut socket) = tokio::io::duplex(64);
        let mut received = BytesMut::with_capacity(1 << 20);
        let mut expiry = Some(Box::pin(sleep(Duration::ZERO)));

        client.write_all(b"busy").await.unwrap();
        let read = read_next_request(&mut socket, &mut received, &mut expiry).await;
        assert_eq!(read.unwrap(), 4);
        assert!(received.capacity() >= 1 << 20);

        received.clear();
        while expiry.is_some() {
            let reading = read_next_request(&mut socket, &mut received, &mut expiry);
            assert!(timeout(Duration::from_millis(1), reading).await.is_err());
        }
        assert_eq!(received.capacity(), limits::KAFKA_IDLE_BUFFER_BYTES);

        client.write_all(b"next").await.unwrap();
        let read = read_next_request(&mut socket, &mut received, &mut expiry).await;
        assert_eq!(read.unwrap(), 4);
        assert_eq!(&received[..], b"next");
    }
}
