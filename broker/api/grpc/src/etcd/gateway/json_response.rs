//! The HTTP responses of the JSON gateway: converted gRPC responses, and etcd's error bodies.

use super::json_writer::JsonWriter;
use crate::etcd::errors::unexpected;
use crate::limits::{JSON_MESSAGE_CHUNK_BYTES_MAX, TABLE_CHUNK_BYTES};
use crate::response_body::unavailable;
use bytes::{Buf, Bytes};
use futures_util::{StreamExt, TryStreamExt, stream};
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Frame;
use prost_reflect::MethodDescriptor;
use raftline_services::admission::response_memory::{ResponseAccount, ResponseMemory};
use serde_json::json;
use std::sync::Arc;
use tonic::body::Body;
use tonic::codegen::http::header::{ALLOW, CONTENT_TYPE};
use tonic::codegen::http::{HeaderMap, HeaderValue, Response, StatusCode, Version};
use tonic::{Code, Status};

/// A gRPC body that is read as chunks of JSON.
///
/// Clients such as etcd3gw parse each HTTP/1.1 chunk of a stream alone. A chunk therefore never spans two messages, and
/// a stream's message is divided only if it is too large to be held.
struct JsonChunks {
    body: Body,
    /// The received bytes that are not converted yet.
    input: Bytes,
    writer: JsonWriter,
    is_stream: bool,
    /// The size up to which a stream's message stays in one chunk.
    message_bytes_max: usize,
    account: Arc<ResponseAccount>,
}

/// Converts the response of a gRPC call. Waits for the first message, so that an early error sets the HTTP status.
/// Patroni would take a failed lease renewal with status 200 for an expired lease.
pub(super) async fn convert(
    response: Response<Body>,
    method: &MethodDescriptor,
    version: Version,
    account: &Arc<ResponseAccount>,
) -> Response<Body> {
    let (head, body) = response.into_parts();
    let is_stream = method.is_server_streaming();

    // HTTP/2 has no chunks, and divides a body into small frames anyway.
    let message_bytes_max = if version == Version::HTTP_2 {
        TABLE_CHUNK_BYTES
    } else {
        JSON_MESSAGE_CHUNK_BYTES_MAX
    };
    let mut chunks = JsonChunks {
        body,
        input: Bytes::new(),
        writer: JsonWriter::new(method.output()),
        is_stream,
        message_bytes_max,
        account: Arc::clone(account),
    };

    let first = match check_status(&head.headers) {
        Ok(()) => chunks.next().await,
        Err(status) => Err(status),
    };

    match first {
        Err(status) if is_stream => complete(http_status(&status), JSON, stream_error(&status)),
        Err(status) => error(&status),
        Ok(Some(first)) if is_stream || chunks.writer.is_inside_message() => {
            let rest = stream::try_unfold(chunks, JsonChunks::next_or_error);
            let frames = stream::iter([Ok(first)]).chain(rest).map_ok(Frame::data);
            with_body(StatusCode::OK, JSON, Body::new(StreamBody::new(frames)))
        }
        Ok(only) => complete(StatusCode::OK, JSON, only.unwrap_or_default()),
    }
}

/// Returns the response for a failed call. Clients of etcd 3.5 read `error`, and those of 3.6 read `message`.
pub(super) fn error(status: &Status) -> Response<Body> {
    let text = status.message();
    let body = json!({ "error": text, "code": i32::from(status.code()), "message": text });
    complete(http_status(status), JSON, body.to_string())
}

pub(super) fn wrong_method(allowed: &'static str) -> Response<Body> {
    let mut response = error(&Status::unimplemented("Method Not Allowed"));
    *response.status_mut() = StatusCode::METHOD_NOT_ALLOWED;
    response
        .headers_mut()
        .insert(ALLOW, HeaderValue::from_static(allowed));
    response
}

/// Returns a response whose whole body is known.
pub(super) fn complete(
    status: StatusCode,
    media_type: &'static str,
    body: impl Into<Bytes>,
) -> Response<Body> {
    with_body(status, media_type, Body::new(Full::new(body.into())))
}

/// Counts `bytes` against the budget for responses, until they are dropped.
pub(super) fn metered(
    account: &Arc<ResponseAccount>,
    bytes: impl Into<Bytes>,
) -> Result<Bytes, Status> {
    let bytes = bytes.into();
    let mut memory = account.empty();
    memory.try_overdraw(bytes.len()).map_err(unavailable)?;
    Ok(memory.attach_unchanged(bytes))
}

impl JsonChunks {
    /// Returns the next chunk. An error between messages becomes the last chunk, and any other aborts the response.
    async fn next_or_error(mut self) -> Result<Option<(Bytes, Self)>, Status> {
        // The chunks of a large response are always ready, and must not keep other connections from this thread.
        tokio::task::yield_now().await;

        let is_between_messages = self.is_stream && !self.writer.is_inside_message();
        match self.next().await {
            Err(status) if is_between_messages && !self.writer.is_inside_message() => {
                self.body = Body::empty();
                self.input = Bytes::new();
                Ok(Some((stream_error(&status), self)))
            }
            next => Ok(next?.map(|chunk| (chunk, self))),
        }
    }

    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        let mut json = String::new();
        let mut memory = self.account.empty();
        let mut bytes_max = TABLE_CHUNK_BYTES;
        if self.is_stream && !self.writer.is_inside_message() {
            json.push_str("{\"result\":");
            bytes_max = self.message_bytes_max;
        }

        while json.len() < bytes_max {
            let is_large = json.len() >= TABLE_CHUNK_BYTES;
            if is_large && !try_hold(&mut memory, json.capacity()) {
                break;
            }

            let Some(consumed) = self.writer.advance(&self.input, &mut json)? else {
                if is_large {
                    tokio::task::yield_now().await;
                }
                if self.read_frame().await? {
                    continue;
                }
                return Ok(None);
            };

            self.input.advance(consumed);
            if !self.writer.is_inside_message() {
                if self.is_stream {
                    json.push_str("}\n");
                }
                break;
            }
        }

        json.shrink_to_fit();
        memory.try_overdraw(json.len()).map_err(unavailable)?;
        Ok(Some(memory.attach_unchanged(json.into())))
    }

    /// Appends the next frame to the input. Returns false at the end of the body.
    async fn read_frame(&mut self) -> Result<bool, Status> {
        // A table's body yields its next frame only after the previous one is dropped, so no slice of it may remain.
        let rest = std::mem::take(&mut self.input).to_vec();

        let frame = self.body.frame().await.transpose()?;
        match frame.map(Frame::into_data) {
            Some(Ok(data)) => {
                self.input = if rest.is_empty() {
                    data
                } else {
                    metered(&self.account, [&rest, &data[..]].concat())?
                };
                return Ok(true);
            }
            Some(Err(last)) => last.trailers_ref().map_or(Ok(()), check_status)?,
            None => {}
        }

        if self.writer.is_inside_message() {
            return Err(unexpected());
        }
        Ok(false)
    }
}

/// Reserves the memory of an unfinished chunk, if that needs no wait.
///
/// The rest of the message may have to wait for memory. If unfinished chunks held all of it, none would ever finish, so
/// their connections must be open to eviction.
fn try_hold(memory: &mut ResponseMemory, bytes: usize) -> bool {
    let is_reserved = memory.try_grow_to(bytes);
    memory.mark_unread();
    is_reserved
}

fn with_body(status: StatusCode, media_type: &'static str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    response
}

fn check_status(headers: &HeaderMap) -> Result<(), Status> {
    match Status::from_header_map(headers) {
        Some(status) if status.code() != Code::Ok => Err(status),
        _ => Ok(()),
    }
}

/// Returns the line that ends a failed stream, with the fields of both etcd 3.5 and 3.6.
fn stream_error(status: &Status) -> Bytes {
    let code = i32::from(status.code());
    let http = http_status(status);
    let error = json!({
        "code": code,
        "grpc_code": code,
        "http_code": http.as_u16(),
        "http_status": http.canonical_reason(),
        "message": status.message(),
    });

    format!("{}\n", json!({ "error": error })).into()
}

fn http_status(status: &Status) -> StatusCode {
    match status.code() {
        Code::Ok => StatusCode::OK,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
            StatusCode::BAD_REQUEST
        }
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::Cancelled => StatusCode::REQUEST_TIMEOUT,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
    }
}

pub(super) const JSON: &str = "application/json";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::etcd::gateway::{paths, protobuf_writer};
    use raftline_services::admission::response_memory::ResponseBudget;

    /// Converts a watch stream of two events, whose values have `length` characters in base64. Returns the size of each
    /// chunk, and the part of the budget that it holds.
    async fn chunks_of(length: usize, version: Version, capacity: usize) -> Vec<(usize, usize)> {
        let method = paths::find("/v3/watch").unwrap().1;
        let message = json!({ "events": [{ "kv": { "value": "A".repeat(length) } }] });
        let framed =
            protobuf_writer::framed(&method.output(), message.to_string().as_bytes()).unwrap();

        let mut frames = Vec::new();
        for piece in framed.repeat(2).chunks(TABLE_CHUNK_BYTES) {
            frames.push(Ok::<_, Status>(Frame::data(Bytes::copy_from_slice(piece))));
        }
        let response = Response::new(Body::new(StreamBody::new(stream::iter(frames))));

        let budget = ResponseBudget::new(capacity, capacity);
        let account = budget.account(None);
        let converted = convert(response, &method, version, &account).await;
        let mut body = converted.into_body();

        let mut chunks = Vec::new();
        let mut text = Vec::new();
        while let Some(frame) = body.frame().await {
            let chunk = frame.unwrap().into_data().unwrap();
            chunks.push((chunk.len(), budget.used()));
            text.extend_from_slice(&chunk);
        }

        let line = format!("{}\n", json!({ "result": message }));
        assert!(text == line.repeat(2).as_bytes());
        chunks
    }

    #[tokio::test]
    async fn each_message_of_a_stream_is_one_charged_chunk() {
        for length in [70_000, 2_000_000] {
            let chunks = chunks_of(length, Version::HTTP_11, 64 << 20).await;

            assert_eq!(chunks.len(), 2, "{length}");
            assert!(chunks.iter().all(|(bytes, charged)| charged >= bytes));
        }
    }

    #[tokio::test]
    async fn a_message_that_cannot_be_held_arrives_in_pieces() {
        for (length, version, capacity) in [
            (4_000_000, Version::HTTP_11, 1 << 20),
            (18_000_000, Version::HTTP_11, 256 << 20),
            (1_000_000, Version::HTTP_2, 256 << 20),
        ] {
            let chunks = chunks_of(length, version, capacity).await;

            assert!(chunks.iter().all(|(bytes, _)| *bytes < length), "{length}");
        }
    }
}
