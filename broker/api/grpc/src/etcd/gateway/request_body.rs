//! Converts a body of JSON objects to a body of gRPC messages, within limits of size, memory and time.

use super::protobuf_writer;
use crate::limits::{
    GRPC_MEMORY_WAIT, JSON_ELEMENTS_MAX, JSON_REQUEST_BYTES_MAX, JSON_REQUEST_TIMEOUT,
    LOGIN_BYTES_MAX, UNCOUNTED_BYTES_MAX,
};
use crate::message_reader::too_slow;
use bytes::{Buf, Bytes};
use futures_util::stream::try_unfold;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use prost_reflect::MethodDescriptor;
use raftline_services::admission::permissions::RequiredPermission;
use raftline_services::admission::receive_memory::ReceiveMemory;
use raftline_services::broker::Broker;
use std::sync::Arc;
use tokio::time::timeout;
use tonic::Status;
use tonic::body::Body;

/// A request extension that marks the body as JSON. The middleware converts the body once it knows the principal.
#[derive(Clone)]
pub(crate) struct JsonRequest {
    pub(super) method: MethodDescriptor,
    /// The `Content-Length`, if the client sent one.
    pub(super) body_bytes: Option<u64>,
}

struct ObjectReader {
    broker: Arc<Broker>,
    principal: Arc<str>,
    method: MethodDescriptor,
    bytes_max: usize,
    /// `None` after the end of the body.
    body: Option<Body>,
    /// The unread part of the last chunk.
    chunk: Bytes,
    /// The memory of the current object, and then of its message until the next one is requested.
    memory: Option<ReceiveMemory>,
}

/// Finds the end of a JSON object that arrives in pieces.
#[derive(Default)]
struct ObjectScanner {
    depth: usize,
    elements: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl JsonRequest {
    /// Returns the gRPC form of `body`, which is read only as the result is read.
    pub(crate) fn convert(
        self,
        broker: &Arc<Broker>,
        principal: &Arc<str>,
        permission: RequiredPermission,
        body: Body,
    ) -> Body {
        let limit = if permission == RequiredPermission::Public {
            LOGIN_BYTES_MAX
        } else {
            JSON_REQUEST_BYTES_MAX
        };
        let announced = self
            .body_bytes
            .and_then(|bytes| usize::try_from(bytes).ok());
        let reader = ObjectReader {
            broker: Arc::clone(broker),
            principal: Arc::clone(principal),
            method: self.method,
            bytes_max: announced.unwrap_or(limit).min(limit),
            body: Some(body),
            chunk: Bytes::new(),
            memory: None,
        };

        Body::new(StreamBody::new(try_unfold(
            reader,
            ObjectReader::next_frame,
        )))
    }
}

impl ObjectReader {
    async fn next_frame(mut self) -> Result<Option<(Frame<Bytes>, Self)>, Status> {
        self.memory = None;

        // A stream may be idle between its messages.
        let is_stream = self.method.is_client_streaming();
        if self.body.is_none() || (is_stream && !self.skip_whitespace().await?) {
            return Ok(None);
        }

        let reading = async {
            if is_stream {
                self.read_object().await
            } else {
                self.read_only_object().await
            }
        };
        let text = timeout(JSON_REQUEST_TIMEOUT, reading)
            .await
            .map_err(|_| too_slow())??;

        let message = protobuf_writer::framed(&self.method.input(), &text)?;
        Ok(Some((Frame::data(message), self)))
    }

    /// Reads the whole body of a unary call. An empty body is an empty message.
    async fn read_only_object(&mut self) -> Result<Vec<u8>, Status> {
        if !self.skip_whitespace().await? {
            return Ok(b"{}".to_vec());
        }

        let text = self.read_object().await?;
        if self.skip_whitespace().await? {
            return Err(Status::invalid_argument(
                "the request continues after its JSON object",
            ));
        }

        Ok(text)
    }

    async fn read_object(&mut self) -> Result<Vec<u8>, Status> {
        if !self.chunk.starts_with(b"{") {
            return Err(Status::invalid_argument(
                "the request must be a JSON object",
            ));
        }

        let mut scanner = ObjectScanner::default();
        let mut text = Vec::new();
        loop {
            let last = self.chunk.iter().position(|byte| scanner.ends_with(*byte));
            let taken = last.map_or(self.chunk.len(), |position| position + 1);
            let size = text.len() + taken;
            if size > self.bytes_max || scanner.elements > JSON_ELEMENTS_MAX {
                return Err(Status::out_of_range("the JSON request is too large"));
            }

            if size > UNCOUNTED_BYTES_MAX && self.memory.is_none() {
                self.reserve().await?;
                text.reserve_exact(self.bytes_max - text.len());
            }

            text.extend_from_slice(&self.chunk.split_to(taken));
            if last.is_some() {
                return Ok(text);
            }

            if !self.read_chunk().await? {
                return Err(Status::invalid_argument(
                    "the request ends inside a JSON object",
                ));
            }
        }
    }

    async fn reserve(&mut self) -> Result<(), Status> {
        let budget = &self.broker.budgets.http_bodies;
        let reserving =
            self.broker
                .admission
                .reserve_memory(budget, &self.principal, self.bytes_max);
        let memory = timeout(GRPC_MEMORY_WAIT, reserving).await.map_err(|_| {
            Status::resource_exhausted(
                "other requests have used up the memory for HTTP bodies: retry",
            )
        })?;

        self.memory = Some(memory);
        Ok(())
    }

    /// Advances to the next byte that is not whitespace. Returns false at the end of the body.
    async fn skip_whitespace(&mut self) -> Result<bool, Status> {
        loop {
            if let Some(start) = self
                .chunk
                .iter()
                .position(|byte| !byte.is_ascii_whitespace())
            {
                self.chunk.advance(start);
                return Ok(true);
            }

            if !self.read_chunk().await? {
                return Ok(false);
            }
        }
    }

    async fn read_chunk(&mut self) -> Result<bool, Status> {
        self.chunk = Bytes::new();
        if let Some(body) = &mut self.body {
            match body.frame().await.transpose()? {
                Some(frame) => self.chunk = frame.into_data().unwrap_or_default(),
                None => self.body = None,
            }
        }

        Ok(self.body.is_some())
    }
}

impl ObjectScanner {
    /// Takes the object's next byte, and returns whether it is the last. The first byte must be `{`.
    fn ends_with(&mut self, byte: u8) -> bool {
        match byte {
            _ if self.is_escaped => self.is_escaped = false,
            b'"' => self.is_in_string = !self.is_in_string,
            _ if self.is_in_string => self.is_escaped = byte == b'\\',
            b'{' | b'[' => {
                self.depth += 1;
                self.elements += 1;
            }
            b'}' | b']' => self.depth -= 1,
            b',' => self.elements += 1,
            _ => {}
        }

        self.depth == 0
    }
}
