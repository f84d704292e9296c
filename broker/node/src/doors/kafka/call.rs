//! What a handler is given beside the body of a request, and what it gives back.

use super::gaps::OwnGaps;
use super::sessions::ConnectionId;
use crate::services::admission::Admission;
use crate::services::admission::trace::Trace;
use crate::services::partitions::Permits;
use crate::services::request::RequestContext;
use bytes::Bytes;
use parking_lot::Mutex;
use raftline_kafka::messages;
use raftline_proto::time::Monotonic;
use std::fmt;
use std::future::ready;
use std::io;
use std::pin::Pin;
use std::sync::Arc;

/// One request, without its body.
#[derive(Clone, Debug)]
pub(super) struct Call {
    pub(super) context: Arc<RequestContext>,
    /// The client's number of the request, which the answer repeats.
    pub(super) correlation_id: i32,
    /// When it came.
    pub(super) arrived: Monotonic,
    pub(super) trace: Option<Arc<Trace>>,
    /// Which of this process's connections it came by.
    pub(super) connection: ConnectionId,
    /// Of that connection.
    pub(super) gaps: Arc<Mutex<OwnGaps>>,
    /// What a produce has taken until its last batch is decided.
    pub(super) permits: Option<Permits>,
}

impl Call {
    /// In which version the request is written, and the answer is to be.
    pub(super) fn version(&self) -> i16 {
        self.context.version
    }

    /// As the answer tells it.
    pub(super) fn throttle_ms(&self) -> i32 {
        i32::try_from(self.context.throttled.as_millis()).unwrap_or(i32::MAX)
    }

    /// Holds the client up for at least so long after this request.
    pub(super) fn throttle(&mut self, time: std::time::Duration) {
        if time > self.context.throttled {
            Arc::make_mut(&mut self.context).throttled = time;
        }
    }
}

/// What goes out: the pieces of one or no frame, sizes included.
pub(super) type ResponseFrames = Vec<Bytes>;

/// An answer that is decided later.
pub(super) type Later = Pin<Box<dyn Future<Output = Result<ResponseFrames, Close>> + Send>>;

/// What a handler gives back.
pub(super) trait Decision {
    /// As it goes out.
    fn later(self, call: &Call, admission: &Admission) -> Result<Later, Close>;
}

impl<A: messages::Response> Decision for A {
    fn later(mut self, call: &Call, admission: &Admission) -> Result<Later, Close> {
        if self.has_error() {
            admission.count_error(&call.context);
        }
        self.tell_throttle(call.throttle_ms());
        let frame = messages::encode(call.version(), call.correlation_id, &self).map_err(Close::refused)?;
        Ok(Box::pin(ready(Ok(vec![frame]))))
    }
}

/// An answer that its handler has written itself, and counted if it is an error.
pub(super) struct Written(pub(super) Later);

impl Written {
    pub(super) fn now(answer: Result<ResponseFrames, Close>) -> Self {
        Self(Box::pin(ready(answer)))
    }
}

impl Decision for Written {
    fn later(self, _: &Call, _: &Admission) -> Result<Later, Close> {
        Ok(self.0)
    }
}

/// Why a connection has to end. The client sees it closed, which Kafka's clients take for "try another broker".
#[derive(Debug)]
pub(super) enum Close {
    /// The client ended it, or the network did.
    Gone(io::Error),
    /// What it sent cannot be taken; the text says what.
    Refused(String),
    /// It does not speak Kafka's protocol, and that much was said.
    WrongDoor,
    /// It has not proved who it is, and that is written down.
    TurnedAway,
    /// A produce without acknowledgement failed: this is how its client hears of it.
    Unacknowledged(String),
    /// The process is stopping.
    Stopping,
}

impl Close {
    pub(super) fn refused(why: impl fmt::Display) -> Self {
        Self::Refused(why.to_string())
    }
}
