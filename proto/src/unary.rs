//! The part of a unary gRPC call that all generated clients and servers share.
//!
//! tonic's code is generic over the message types, so each method would get its own copy of the framing, the bodies and
//! the streams. These functions box the messages, and tonic then sees the same types in every call.

use std::any::Any;

use prost::Message;
use tonic::body::Body;
use tonic::client::{Grpc, GrpcService};
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::{Body as HttpBody, BoxFuture, GrpcMethod, StdError};
use tonic::server::UnaryService;
use tonic::{Request, Response, Status};
use tonic_prost::{ProstDecoder, ProstEncoder};

/// A decoded message, whose type the [`BoxCodec`] has chosen.
type Incoming = Box<dyn Any + Send + Sync>;

/// A message, as the function that encodes it.
type Outgoing = Box<dyn FnOnce(&mut EncodeBuf<'_>) -> Result<(), Status> + Send + Sync>;

type Reply = BoxFuture<Response<Outgoing>, Status>;

/// The function that gives a response its message type again.
type Unbox<M> = fn(Result<Response<Incoming>, Status>) -> Result<Response<M>, Status>;

/// Boxes a client's request for [`call`]. Also returns its codec, and the function that unboxes its response.
pub(crate) fn prepare<Sent, Received>(
    request: Request<Sent>,
) -> (Request<Outgoing>, BoxCodec, Unbox<Received>)
where
    Sent: Message + 'static,
    Received: Message + Default + 'static,
{
    let unbox: Unbox<Received> = |response| Ok(response?.map(downcast));
    (
        request.map(outgoing),
        BoxCodec::decoding::<Received>(),
        unbox,
    )
}

/// Sends a client's request to the method at `path`, which is `/service/method`, and returns the response.
pub(crate) async fn call<Channel>(
    client: &mut Grpc<Channel>,
    mut request: Request<Outgoing>,
    path: &'static str,
    codec: BoxCodec,
) -> Result<Response<Incoming>, Status>
where
    Channel: GrpcService<Body>,
    Channel::Error: Into<StdError>,
    Channel::ResponseBody: HttpBody + Send + 'static,
    <Channel::ResponseBody as HttpBody>::Error: Into<StdError>,
{
    if let Err(error) = client.ready().await {
        let error: StdError = error.into();
        return Err(Status::unknown(format!("Service was not ready: {error}")));
    }

    if let Some((service, method)) = path[1..].split_once('/') {
        request
            .extensions_mut()
            .insert(GrpcMethod::new(service, method));
    }

    client
        .unary(request, PathAndQuery::from_static(path), codec)
        .await
}

/// Wraps a server's method, and returns it with the codec that it needs.
pub fn boxed<Method, Received>(mut method: Method) -> (BoxCodec, BoxMethod)
where
    Method: UnaryService<Received> + Send + 'static,
    Method::Response: Message + 'static,
    Method::Future: Send + 'static,
    Received: Message + Default + 'static,
{
    let call = move |request: Request<Incoming>| -> Reply {
        let response = method.call(request.map(downcast));
        Box::pin(async move { Ok(response.await?.map(outgoing)) })
    };

    (BoxCodec::decoding::<Received>(), BoxMethod(Box::new(call)))
}

/// A server's method, with boxed messages.
pub struct BoxMethod(Box<dyn FnMut(Request<Incoming>) -> Reply + Send>);

impl UnaryService<Incoming> for BoxMethod {
    type Response = Outgoing;
    type Future = Reply;

    fn call(&mut self, request: Request<Incoming>) -> Reply {
        (self.0)(request)
    }
}

/// A Protobuf codec that encodes any message, and decodes messages of one type.
#[derive(Clone, Copy)]
pub struct BoxCodec {
    decode: fn(&mut DecodeBuf<'_>) -> Result<Option<Incoming>, Status>,
}

impl BoxCodec {
    fn decoding<M: Message + Default + 'static>() -> Self {
        Self {
            decode: |buffer| {
                let message = ProstDecoder::<M>::default().decode(buffer)?;
                Ok(message.map(|message| Box::new(message) as Incoming))
            },
        }
    }
}

impl Codec for BoxCodec {
    type Encode = Outgoing;
    type Decode = Incoming;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        *self
    }

    fn decoder(&mut self) -> Self {
        *self
    }
}

impl Encoder for BoxCodec {
    type Item = Outgoing;
    type Error = Status;

    fn encode(&mut self, message: Outgoing, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message(buffer)
    }
}

impl Decoder for BoxCodec {
    type Item = Incoming;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Incoming>, Status> {
        (self.decode)(buffer)
    }
}

fn outgoing<M: Message + 'static>(message: M) -> Outgoing {
    Box::new(|buffer| ProstEncoder::default().encode(message, buffer))
}

fn downcast<M: 'static>(message: Incoming) -> M {
    *message.downcast().expect("the codec decodes this type")
}
