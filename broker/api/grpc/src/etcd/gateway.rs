//! The service of the etcd listener: gRPC, etcd's JSON gateway, and the paths for monitoring.
//!
//! A JSON request becomes a call of the gated gRPC service, so it is authenticated, admitted and counted once. `paths`
//! finds its method. `request_body` and `protobuf_writer` convert the request, and `json_response` and `json_writer`
//! the response. `monitoring` serves the version, the health and the metrics.

mod json_response;
mod json_writer;
mod monitoring;
mod paths;
mod protobuf_writer;
pub(crate) mod request_body;

use crate::limits::JSON_REQUEST_TIMEOUT;
use crate::message_reader::too_slow;
use crate::middleware::is_grpc;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use hyper::body::Body as _;
use monitoring::Probe;
use raftline_admin::Admin;
use raftline_config::security::AllowedHosts;
use raftline_listener::connection_security::ConnectionInfo;
use request_body::JsonRequest;
use std::convert::Infallible;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::time::timeout;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::header::{CONTENT_TYPE, HOST, ORIGIN};
use tonic::codegen::http::{HeaderValue, Method, Request, Response, Version};
use tonic::service::Routes;

/// The HTTP service of the etcd listener.
#[derive(Clone)]
pub struct Gateway {
    admin: Arc<Admin>,
    grpc: Routes,
}

impl Gateway {
    /// Creates the service. Its server must accept HTTP/1.1 as well as HTTP/2.
    pub fn new(admin: &Arc<Admin>) -> Self {
        Self {
            admin: Arc::clone(admin),
            grpc: super::routes(&admin.broker).prepare(),
        }
    }

    async fn serve_http(mut self, request: Request<Body>) -> Result<Response<Body>, Status> {
        // Browsers send `Origin` with every POST. This listener serves no page, so even its own origin belongs to
        // another site, which has pointed its DNS name at the broker.
        if request.headers().contains_key(ORIGIN) {
            return Err(Status::permission_denied(
                "the request was rejected, because it has an Origin header: web pages cannot use the etcd port",
            ));
        }

        let connection = request.extensions().get::<ConnectionInfo>();
        let identity = Arc::clone(&connection.ok_or_else(super::errors::unexpected)?.identity);

        if let Some(probe) = Probe::at(request.uri().path()) {
            if ![Method::GET, Method::HEAD].contains(request.method()) {
                return Ok(json_response::wrong_method("GET"));
            }

            // A page's GET to its own origin has no `Origin`.
            let hosts = &self.admin.broker.security.config.hosts;
            let named = request.headers().get(HOST);
            if identity.needs_host_check()
                && named.is_some_and(|host| !hosts.allows(host.as_bytes()))
            {
                return Err(Status::permission_denied(AllowedHosts::REFUSAL));
            }

            let headers = request.into_parts().0.headers;
            return probe.serve(&self.admin, &identity, headers).await;
        }

        let (uri, method) = paths::find(request.uri().path())?;
        if request.method() != Method::POST {
            return Ok(json_response::wrong_method("POST"));
        }

        let (mut head, mut body) = request.into_parts();
        head.uri = uri;
        head.headers
            .insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        if let Some(value) = head.headers.remove("grpc-metadata-hasleader") {
            head.headers.insert("hasleader", value);
        }
        head.extensions.insert(JsonRequest {
            method: method.clone(),
            body_bytes: body.size_hint().upper(),
        });

        let version = head.version;
        if version != Version::HTTP_2 {
            body = with_first_frame(body).await?;
        }

        let Ok(()) = poll_fn(|context| self.poll_ready(context)).await;
        let Ok(response) = self.grpc.call(Request::from_parts(head, body)).await;
        Ok(json_response::convert(response, &method, version, &identity.responses).await)
    }
}

impl Service<Request<Body>> for Gateway {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Service::<Request<Body>>::poll_ready(&mut self.grpc, context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        // Browsers speak only HTTP/1.1 without TLS, so gRPC over that version would bypass the check of `Origin`.
        if request.version() == Version::HTTP_2 && is_grpc(&request) {
            return Box::pin(self.grpc.call(request));
        }

        let gateway = self.clone();
        Box::pin(async move {
            let served = gateway.serve_http(request).await;
            Ok(served.unwrap_or_else(|status| json_response::error(&status)))
        })
    }
}

/// Waits for the start of an HTTP/1.1 body. A rejection that overtakes the body resets the connection, and the client
/// may then miss the error that makes it log in again.
async fn with_first_frame(mut body: Body) -> Result<Body, Status> {
    let first = timeout(JSON_REQUEST_TIMEOUT, body.frame())
        .await
        .map_err(|_| too_slow())?;
    if first.is_none() {
        return Ok(Body::empty());
    }

    let frames = stream::iter(first).chain(BodyStream::new(body));
    Ok(Body::new(StreamBody::new(frames)))
}
