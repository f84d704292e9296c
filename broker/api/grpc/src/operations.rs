//! Serves the rows of a table of operations as unary gRPC methods. The messages stay encoded, so that tonic is compiled
//! once for all of them.

use crate::errors::HasError;
use crate::middleware::{ResponseFuture, context};
use bytes::{Buf as _, BufMut as _, Bytes};
use raftline_admin::Admin;
use raftline_admin::table::Row;
use raftline_proto::limits::MESSAGE_BYTES_MAX;
use std::sync::Arc;
use tonic::body::Body;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http;
use tonic::server::Grpc;
use tonic::{Request, Response, Status};

/// Runs the operation of `row` for a gRPC request.
pub(crate) fn serve(
    admin: Arc<Admin>,
    row: &'static Row,
    request: http::Request<Body>,
) -> ResponseFuture {
    let method = tower::service_fn(move |request| run(Arc::clone(&admin), row, request));

    Box::pin(async move { Ok(server(EncodedMessages).unary(method, request).await) })
}

/// Returns tonic's server for one call, with the API's limit on messages.
pub(crate) fn server<C: Codec>(codec: C) -> Grpc<C> {
    Grpc::new(codec)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

async fn run(
    admin: Arc<Admin>,
    row: &'static Row,
    request: Request<Bytes>,
) -> Result<Response<Bytes>, Status> {
    let client = context(&request)?;
    let operation = (row.decode)(request.into_inner())?;
    let reply = admin.dispatch(&client, operation).await?;

    let mut response = Response::new(reply.message);
    if reply.is_refusal {
        response.extensions_mut().insert(HasError);
    }
    Ok(response)
}

/// A codec that passes messages on as bytes.
struct EncodedMessages;

impl Codec for EncodedMessages {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for EncodedMessages {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for EncodedMessages {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
