//! Receives gRPC messages into buffers that count against a broker-wide memory limit.
//!
//! This replaces tonic's decoder, which allocates whatever size a message announces and keeps that buffer until the
//! stream ends.

use crate::limits::KAFKA_FRAME_TIMEOUT;
use crate::limits::{GRPC_MEMORY_WAIT, UNCOUNTED_BYTES_MAX};
use bytes::{Buf, Bytes};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use raftline_services::admission::receive_memory::ReceiveMemory;
use raftline_services::broker::Broker;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use tonic::body::Body;
use tonic::{Code, Status};

/// The compression flag and the length that precede every message.
pub(crate) const PREFIX_BYTES: usize = 5;

/// Splits the body of one call into messages.
pub(crate) struct MessageReader {
    broker: Arc<Broker>,
    principal: Arc<str>,
    bytes_max: usize,
    body: Body,
    /// The unread part of the last chunk.
    chunk: Bytes,
}

/// A complete message with its prefix.
pub(crate) struct ReceivedMessage {
    pub(crate) framed: Bytes,
    /// The message's share of the broker's memory limit for incoming gRPC messages. Keep it until the message, and
    /// anything decoded from it, is dropped or counted against another limit.
    pub(crate) memory: Option<ReceiveMemory>,
}

/// Carries a [`MessageReader`] past tonic to a streaming handler, as a request extension.
#[derive(Clone)]
pub(crate) struct ReaderExtension(Arc<Mutex<Option<MessageReader>>>);

impl ReaderExtension {
    pub(crate) fn new(reader: MessageReader) -> Self {
        Self(Arc::new(Mutex::new(Some(reader))))
    }

    pub(crate) fn take<T>(request: &tonic::Request<T>) -> Result<MessageReader, Status> {
        let reader = request
            .extensions()
            .get::<Self>()
            .and_then(|extension| extension.0.lock().take());
        reader.ok_or_else(|| {
            Status::internal(
                "internal error: the broker could not read the request. Please report it with `raftline \
                 debug bundle`",
            )
        })
    }
}

impl MessageReader {
    pub(crate) const fn new(
        broker: Arc<Broker>,
        principal: Arc<str>,
        bytes_max: usize,
        body: Body,
    ) -> Self {
        Self {
            broker,
            principal,
            bytes_max,
            body,
            chunk: Bytes::new(),
        }
    }

    /// Receives and decodes the next message. Returns `None` at the end of the stream.
    pub(crate) async fn decode_next<M: prost::Message + Default>(
        &mut self,
    ) -> Result<Option<(M, Option<ReceiveMemory>)>, Status> {
        let Some(ReceivedMessage { mut framed, memory }) = self.next().await? else {
            return Ok(None);
        };

        if framed[0] != 0 {
            return Err(Status::internal(
                "gRPC compression is not supported: turn it off in the client. Record batches can still be \
                 compressed",
            ));
        }

        framed.advance(PREFIX_BYTES);
        let message = M::decode(framed).map_err(|error| Status::internal(error.to_string()))?;
        Ok(Some((message, memory)))
    }

    /// Receives the request of a unary call, and discards anything that follows it.
    pub(crate) async fn only_message(mut self) -> Result<Option<ReceivedMessage>, Status> {
        let Some(message) = self.next().await? else {
            return Ok(None);
        };

        let drained = async {
            while self.read_chunk().await? {}
            Ok::<_, Status>(())
        };
        timeout(read_timeout(message.memory.as_ref()), drained)
            .await
            .map_err(|_| too_slow())??;
        Ok(Some(message))
    }

    async fn next(&mut self) -> Result<Option<ReceivedMessage>, Status> {
        while self.chunk.is_empty() {
            if !self.read_chunk().await? {
                return Ok(None);
            }
        }

        let mut prefix = [0; PREFIX_BYTES];
        for byte in &mut prefix {
            if self.chunk.is_empty() {
                self.continue_message(None).await?;
            }
            *byte = self.chunk.get_u8();
        }

        let [_, length @ ..] = prefix;
        let size = u32::from_be_bytes(length) as usize;
        let memory = self.reserve(size).await?;
        let mut framed = Vec::with_capacity(PREFIX_BYTES + size);
        framed.extend_from_slice(&prefix);

        loop {
            let missing = PREFIX_BYTES + size - framed.len();
            let taken = missing.min(self.chunk.len());
            framed.extend_from_slice(&self.chunk[..taken]);
            self.chunk.advance(taken);

            if taken == missing {
                return Ok(Some(ReceivedMessage {
                    framed: framed.into(),
                    memory,
                }));
            }

            self.continue_message(memory.as_ref()).await?;
        }
    }

    async fn reserve(&mut self, size: usize) -> Result<Option<ReceiveMemory>, Status> {
        if size > self.bytes_max {
            let limit = self.bytes_max;
            return Err(Status::out_of_range(format!(
                "a message of {size} bytes exceeds the length limit of {limit} bytes"
            )));
        }

        if size <= UNCOUNTED_BYTES_MAX {
            return Ok(None);
        }

        let reserving = self.broker.admission.reserve_memory(
            &self.broker.budgets.grpc_messages,
            &self.principal,
            size,
        );

        timeout(GRPC_MEMORY_WAIT, reserving).await.map(Some).map_err(|_| {
            Status::resource_exhausted(format!(
                "a message of {size} bytes was not read, because other requests have used up the memory for \
                 incoming messages: retry, and send fewer large messages at a time"
            ))
        })
    }

    /// Waits for more bytes of a partly received message.
    async fn continue_message(&mut self, memory: Option<&ReceiveMemory>) -> Result<(), Status> {
        while self.chunk.is_empty() {
            if !timeout(read_timeout(memory), self.read_chunk())
                .await
                .map_err(|_| too_slow())??
            {
                return Err(Status::internal(
                    "the client's stream ended in the middle of a message, so that message was not \
                     processed. Send it again",
                ));
            }
        }

        Ok(())
    }

    /// Reads the next chunk of the HTTP body into `chunk`. Returns false at the end of the stream.
    async fn read_chunk(&mut self) -> Result<bool, Status> {
        // Even an empty slice would keep the transport's buffer allocated while the stream is idle.
        self.chunk = Bytes::new();
        match self.body.frame().await {
            Some(Ok(frame)) => Ok(frame.into_data().map(|data| self.chunk = data).is_ok()),
            Some(Err(status)) if status.code() != Code::Cancelled => Err(status),
            Some(Err(_)) | None => Ok(false),
        }
    }
}

fn read_timeout(memory: Option<&ReceiveMemory>) -> Duration {
    memory.map_or(KAFKA_FRAME_TIMEOUT, ReceiveMemory::read_timeout)
}

pub(crate) fn too_slow() -> Status {
    Status::deadline_exceeded(
        "the request was not processed, because the client sent only part of it and then stalled. Check the \
         network, and send it again",
    )
}
