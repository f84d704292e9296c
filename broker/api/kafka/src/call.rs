//! A Kafka request handler's input, apart from the request body, and its output.

use super::fetch_sessions::ConnectionId;
use super::response_meter::ResponseMeter;
use super::sequence_gaps::SequenceGaps;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use raftline_kafka::kafka_protocol::protocol::Encodable;
use raftline_kafka::messages;
use raftline_proto::time::Monotonic;
use raftline_services::admission::Admission;
use raftline_services::admission::response_memory::Evicted;
use raftline_services::admission::trace::Trace;
use raftline_services::limits::DESCRIPTIONS_AT_ONCE;
use raftline_services::lists::{ListItem, ListSlots};
use raftline_services::partitions::Permits;
use raftline_services::request::RequestContext;
use std::fmt;
use std::future::ready;
use std::io;
use std::pin::Pin;
use std::sync::Arc;

/// The context of one request, without its body.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(crate) context: Arc<RequestContext>,
    /// The client's id for the request, which the response repeats.
    pub(crate) correlation_id: i32,
    /// When the request arrived.
    pub(crate) arrived: Monotonic,
    pub(crate) trace: Option<Arc<Trace>>,
    /// The connection that the request arrived on.
    pub(crate) connection: ConnectionId,
    /// The partitions whose last batch on this connection failed with a transient error. Each such failure leaves a gap
    /// in the producer's sequence numbers.
    pub(crate) gaps: Arc<Mutex<SequenceGaps>>,
    /// The memory that a produce request has reserved within the broker-wide limits on in-flight data. It is held until
    /// the request's last batch completes.
    pub(crate) permits: Option<Permits>,
    pub(crate) meter: Arc<ResponseMeter>,
}

impl Call {
    /// Adds a result to a list of the response, and reserves its memory. A handler that looks up each name of a request
    /// uses this, so that it stops as soon as the response is too large. See [`ResponseMeter::add`].
    pub(crate) async fn push<T: Encodable>(&self, results: &mut Vec<T>, result: T) {
        results.push(self.metered(result).await);
    }

    async fn metered<T: Encodable>(&self, result: T) -> T {
        // Encoding the whole response reports any error.
        let bytes = result.compute_size(self.version()).unwrap_or(0);
        self.meter.add(bytes).await;
        result
    }

    /// Runs the items of a list concurrently, and returns their results in order. Each is added as by [`Call::push`].
    pub(crate) fn push_all<'a, T: Encodable + Send + 'a>(
        &'a self,
        slots: &'a ListSlots,
        items: impl Iterator<Item = ListItem<'a, T>> + Send + 'a,
    ) -> BoxFuture<'a, Vec<T>> {
        let items = items.map(|item| item.then(|result| self.metered(result)));
        Box::pin(slots.run(items).collect())
    }

    /// Works like [`Call::push_all`] for descriptions, of which a broker builds only a few at a time. More items would
    /// only queue ahead of other requests.
    pub(crate) fn push_descriptions<'a, T: Encodable + Send + 'a>(
        &'a self,
        slots: &'a ListSlots,
        items: impl Iterator<Item = ListItem<'a, T>> + Send + 'a,
    ) -> BoxFuture<'a, Vec<T>> {
        let items = items.map(|item| item.then(|result| self.metered(result)));
        Box::pin(slots.run(items).at_most(DESCRIPTIONS_AT_ONCE).collect())
    }

    /// Reserves a response's memory, counts its errors and sets its throttle time.
    fn prepare(
        &self,
        admission: &Admission,
        response: &mut impl messages::Response,
    ) -> Result<(), CloseReason> {
        let bytes = response.compute_size(self.version()).unwrap_or(0);
        self.account(admission, bytes, response.has_error())?;

        response.set_throttle_time(self.throttle_ms());
        Ok(())
    }

    /// The part of [`Call::prepare`] that is compiled once for all responses.
    fn account(
        &self,
        admission: &Admission,
        bytes: usize,
        has_error: bool,
    ) -> Result<(), CloseReason> {
        self.meter.reserve(bytes).map_err(CloseReason::refused)?;

        if has_error {
            admission.count_error(&self.context);
        }

        Ok(())
    }

    /// Returns the API version of the request and its response.
    pub(crate) fn version(&self) -> i16 {
        self.context.version
    }

    /// Returns the throttle time to report in the response.
    pub(crate) fn throttle_ms(&self) -> i32 {
        i32::try_from(self.context.throttled.as_millis()).unwrap_or(i32::MAX)
    }

    /// Throttles the client for at least `time` after this request.
    pub(crate) fn throttle(&mut self, time: std::time::Duration) {
        if time > self.context.throttled {
            Arc::make_mut(&mut self.context).throttled = time;
        }
    }
}

/// The byte buffers that make up one response frame, including its size prefix. Empty if there is no response.
pub(crate) type ResponseFrames = Vec<Bytes>;

/// A response that completes later.
pub(crate) type PendingResponse =
    Pin<Box<dyn Future<Output = Result<ResponseFrames, CloseReason>> + Send>>;

/// The return value of a handler.
pub(crate) trait HandlerOutput {
    /// Converts the value into the future of its encoded response.
    fn into_pending(
        self,
        call: &Call,
        admission: &Admission,
    ) -> Result<PendingResponse, CloseReason>;
}

impl<A: messages::Response> HandlerOutput for A {
    fn into_pending(
        mut self,
        call: &Call,
        admission: &Admission,
    ) -> Result<PendingResponse, CloseReason> {
        call.prepare(admission, &mut self)?;

        ready_response(messages::encode(call.version(), call.correlation_id, &self))
    }
}

fn ready_response(frame: Result<Bytes, impl fmt::Display>) -> Result<PendingResponse, CloseReason> {
    let frame = frame.map_err(CloseReason::refused)?;
    Ok(Box::pin(ready(Ok(vec![frame]))))
}

/// A response that its handler has already encoded. If the response reports an error, the handler has also counted that
/// error in the metrics.
pub(crate) struct EncodedResponse(pub(super) PendingResponse);

impl EncodedResponse {
    pub(crate) fn now(answer: Result<ResponseFrames, CloseReason>) -> Self {
        Self(Box::pin(ready(answer)))
    }
}

impl HandlerOutput for EncodedResponse {
    fn into_pending(self, _: &Call, _: &Admission) -> Result<PendingResponse, CloseReason> {
        Ok(self.0)
    }
}

/// The reason for closing a connection. Kafka clients respond to a closed connection by trying another broker.
#[derive(Debug)]
pub(crate) enum CloseReason {
    /// The client disconnected, or the network failed.
    Gone(io::Error),
    /// The client sent something unacceptable, which the text describes.
    Refused(String),
    /// The client does not speak Kafka's protocol. This has already been logged.
    WrongProtocol,
    /// The client failed to authenticate. The failure has already been counted and audited.
    Unauthenticated,
    /// A produce with `acks=0` failed. Closing the connection is the only way to notify the client.
    Unacknowledged(String),
    /// The process is stopping.
    Stopping,
}

impl CloseReason {
    pub(crate) fn refused(why: impl fmt::Display) -> Self {
        Self::Refused(why.to_string())
    }
}

impl From<Evicted> for CloseReason {
    fn from(evicted: Evicted) -> Self {
        Self::Gone(evicted.into())
    }
}
