//! The methods of `api.proto` that a row of a table cannot describe, because they stream, supply their own body or
//! read headers.

use crate::errors::{self, ErrorReply};
use crate::fetch_body::FetchBody;
use crate::message_reader::ReaderExtension;
use crate::method_rules::CONSUME_QUEUE;
use crate::middleware::{self, ResponseFuture, context};
use crate::operations::server;
use crate::{ReplyStream, fetch, groups, metadata, produce, queues};
use futures_util::FutureExt as _;
use raftline_admin::permissions::RequiresPermissions;
use raftline_proto::api as pb;
use raftline_services::admission::permissions::RequiredPermission::{self, ByName};
use raftline_services::broker::Broker;
use raftline_services::request::{RequestContext, Work};
use std::sync::Arc;
use tonic::body::Body;
use tonic::codegen::http;
use tonic::{Request, Response, Status, Streaming};
use tonic_prost::ProstCodec;
use tower::service_fn;

/// The methods, each with its kind of work and its permission.
pub(crate) const METHODS: [(&str, Work, RequiredPermission); 6] = [
    ("Produce", Work::Produce, ByName),
    ("Fetch", Work::Fetch, ByName),
    ("Subscribe", Work::Fetch, ByName),
    ("Metadata", Work::Describe, ByName),
    ("ListConsumerGroups", Work::Describe, ByName),
    ("ConsumerGroupHeartbeat", Work::Groups, ByName),
];

/// The handlers of [`METHODS`]. `GatedService` attaches a context to each request, and a body to each fetch reply.
#[derive(Clone)]
pub(crate) struct BrokerService(pub(crate) Arc<Broker>);

impl BrokerService {
    /// Serves a request for one of [`METHODS`] or [`queues::METHODS`].
    pub(crate) fn serve(self, method: &str, request: http::Request<Body>) -> ResponseFuture {
        match method {
            "Produce" => Box::pin(async move {
                let handler = service_fn(move |request| self.clone().produce(request));
                Ok(server(ProstCodec::default())
                    .streaming(handler, request)
                    .await)
            }),
            CONSUME_QUEUE => Box::pin(async move {
                let handler =
                    service_fn(move |request| queues::consume(Arc::clone(&self.0), request));
                Ok(server(ProstCodec::default())
                    .streaming(handler, request)
                    .await)
            }),
            "Subscribe" => Box::pin(async move {
                let handler = service_fn(move |request| self.clone().subscribe(request));
                Ok(server(ProstCodec::default())
                    .server_streaming(handler, request)
                    .await)
            }),
            "Fetch" => self.unary(Self::fetch, request),
            "Metadata" => self.unary(Self::metadata, request),
            "ListConsumerGroups" => self.unary(Self::list_consumer_groups, request),
            "ConsumerGroupHeartbeat" => self.unary(Self::consumer_group_heartbeat, request),
            _ => unreachable!("the middleware admits only the listed methods"),
        }
    }

    fn unary<Received, Sent, F>(
        self,
        handler: fn(Self, Request<Received>) -> F,
        request: http::Request<Body>,
    ) -> ResponseFuture
    where
        Received: prost::Message + Default + 'static,
        Sent: prost::Message + 'static,
        F: Future<Output = Result<Response<Sent>, Status>> + Send + 'static,
    {
        let handler = service_fn(move |request| handler(self.clone(), request));
        let (codec, method) = raftline_proto::unary::boxed(handler);

        Box::pin(async move { Ok(server(codec).unary(method, request).await) })
    }

    async fn produce(
        self,
        request: Request<Streaming<pb::ProduceRequest>>,
    ) -> Result<Response<ReplyStream<pb::ProduceReply>>, Status> {
        let context = context(&request)?;
        let replies = produce::serve(
            Arc::clone(&self.0),
            context,
            ReaderExtension::take(&request)?,
        );
        Ok(Response::new(Box::pin(replies)))
    }

    async fn fetch(
        self,
        request: Request<pb::FetchRequest>,
    ) -> Result<Response<pb::FetchReply>, Status> {
        let (sender, body) = FetchBody::channel();
        let context = self.authorize(&request)?;
        drop(sender.try_send(fetch::fetch(&self.0, &context, request.into_inner()).await));
        Ok(body.respond(pb::FetchReply::default()))
    }

    async fn subscribe(
        self,
        request: Request<pb::FetchRequest>,
    ) -> Result<Response<tokio_stream::Empty<Result<pb::FetchReply, Status>>>, Status> {
        let (sender, body) = FetchBody::channel();
        let context = context(&request)?;
        tokio::spawn(
            fetch::subscribe(Arc::clone(&self.0), context, request.into_inner(), sender).boxed(),
        );
        Ok(body.respond(tokio_stream::empty()))
    }

    async fn metadata(
        self,
        request: Request<pb::MetadataRequest>,
    ) -> Result<Response<pb::MetadataReply>, Status> {
        let broker = Arc::clone(&self.0);
        let context = middleware::context(&request)?;

        // The request may auto-create several topics. It runs in its own task, so that all are created even if the
        // client stops waiting.
        let asked = async move {
            broker
                .admission
                .serve(
                    &context,
                    std::pin::pin!(metadata::metadata(&broker, &context, request.into_inner())),
                )
                .await
        };
        let told = tokio::spawn(asked).await;
        let mut response = Response::new(told.map_err(|_| {
            Status::internal(
                "internal error: the broker failed while looking up metadata. Try again. If this \
                     repeats, please report it with `raftline debug bundle`",
            )
        })??);

        // A client asks for an invalid topic name to get only the broker list. That does not count as an error.
        let is_refused = |topic: &pb::TopicInfo| {
            topic.error.is_some()
                && raftline_shard::controller::topic_names::check_topic_name(&topic.name).is_ok()
        };
        if response.get_ref().topics.iter().any(is_refused) {
            response.extensions_mut().insert(errors::HasError);
        }

        Ok(response)
    }

    async fn list_consumer_groups(
        self,
        request: Request<pb::ListConsumerGroupsRequest>,
    ) -> Result<Response<pb::ListConsumerGroupsReply>, Status> {
        let context = context(&request)?;
        Ok(respond(
            groups::list(&self.0, &context, request.into_inner()).await,
        ))
    }

    async fn consumer_group_heartbeat(
        self,
        request: Request<pb::ConsumerGroupHeartbeatRequest>,
    ) -> Result<Response<pb::ConsumerGroupHeartbeatReply>, Status> {
        let context = self.authorize(&request)?;
        let host = context.host();
        let reply = groups::consumer_group_heartbeat(&self.0, &context, request.into_inner(), host);
        Ok(respond(reply.await.unwrap_or_else(ErrorReply::refused)))
    }

    /// Checks that the client has permission for every resource that the request names, and returns the request's
    /// context.
    fn authorize(
        &self,
        request: &Request<impl RequiresPermissions>,
    ) -> Result<Arc<RequestContext>, Status> {
        let context = context(request)?;
        request
            .get_ref()
            .check_permissions(&self.0, &context)
            .map_err(errors::denial_status)?;
        Ok(context)
    }
}

fn respond<R: ErrorReply>(reply: R) -> Response<R> {
    let mut response = Response::new(reply);
    if response.get_ref().is_refusal() {
        response.extensions_mut().insert(errors::HasError);
    }
    response
}
