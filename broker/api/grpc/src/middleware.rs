//! The middleware in front of every gRPC method, for clients and for peers. It authenticates and admits the request,
//! checks the permission that the method requires, and reserves memory for the request and its response.

use crate::etcd::errors::{of_admission, of_receiving};
use crate::etcd::gateway::request_body::JsonRequest;
use crate::etcd::unserved::of_grpc_path;
use crate::limits::{AUTHORIZED_REQUEST_BYTES_MAX, REDIS_REQUEST_BYTES_MAX};
use crate::message_reader::{MessageReader, PREFIX_BYTES, ReaderExtension, ReceivedMessage};
use crate::method_rules::{
    CONSUME_QUEUE, ETCD_IMPORT, ETCD_PREFIX, EXECUTE_COMMANDS, REQUEST_STREAMS, SMALL_MESSAGES,
    STREAMS,
};
use crate::{errors, request_lists, response_body};
use futures_util::future::BoxFuture;
use http_body_util::Full;
use raftline_config::security::AclMode;
use raftline_listener::client_identity::ClientIdentity;
use raftline_listener::connection_security::ConnectionInfo;
use raftline_proto::CLIENT_ID_HEADER;
use raftline_proto::access::Operation::Describe;
use raftline_proto::limits::MESSAGE_BYTES_MAX;
use raftline_services::admission::logins::Login;
use raftline_services::admission::permissions::RequiredPermission::{
    self, ByName, OnCluster, Public,
};
use raftline_services::admission::response_memory::ResponseAccount;
use raftline_services::admission::{Admitted, Denied};
use raftline_services::broker::Broker;
use raftline_services::request::{BROKERS, ETCD, RequestContext, Work};
use raftline_tables::tables::limits::{IMPORT_BYTES_MAX, REQUEST_BYTES_MAX};
use std::convert::Infallible;
use std::marker::PhantomData;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::server::NamedService;
use tonic::{Request, Status};

/// A wrapper around the gRPC service `S` that authenticates and authorises each request before the service sees it.
///
/// `S` only supplies the name of the route. The checks are not generic, so that they are compiled once for all services.
pub(crate) struct GatedService<S> {
    checks: RequestChecks,
    service: PhantomData<fn() -> S>,
}

/// A server that tonic has generated. Such a server is always ready for a call.
pub(crate) trait GeneratedServer:
    Service<http::Request<Body>, Future = ResponseFuture> + Clone + Send + Sync + 'static
{
}

impl<S> GeneratedServer for S where
    S: Service<http::Request<Body>, Future = ResponseFuture> + Clone + Send + Sync + 'static
{
}

/// A method's name, its kind of work and its required permission.
pub(crate) type Method = (&'static str, Work, RequiredPermission);

pub(crate) type ResponseFuture = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;
pub(crate) type Handler = dyn Fn(http::Request<Body>) -> ResponseFuture + Send + Sync;

#[derive(Clone)]
struct RequestChecks {
    handler: Arc<Handler>,
    broker: Arc<Broker>,
    methods: Arc<[Method]>,
    /// A function that builds a request's initial context from the connection's identity. It differs between services
    /// for clients and services for brokers.
    caller: fn(&ClientIdentity) -> RequestContext,
}

impl<S> GatedService<S> {
    /// Wraps the handler of the methods that clients call. Any other method is rejected.
    pub(crate) fn new(handler: Arc<Handler>, broker: &Arc<Broker>, methods: &[Method]) -> Self {
        let checks = RequestChecks {
            handler,
            broker: Arc::clone(broker),
            methods: methods.into(),
            caller: |visitor| visitor.client.clone(),
        };

        Self {
            checks,
            service: PhantomData,
        }
    }
}

impl<S: GeneratedServer> GatedService<S> {
    /// Wraps a service that clients call.
    pub(crate) fn for_clients(service: S, broker: &Arc<Broker>, methods: &[Method]) -> Self {
        let handler = move |request| service.clone().call(request);
        Self::new(Arc::new(handler), broker, methods)
    }

    /// Wraps a service that other brokers call.
    pub(crate) fn for_brokers(service: S, broker: &Arc<Broker>) -> Self {
        let mut gated = Self::for_clients(service, broker, &PEER_METHODS);
        gated.checks.caller = ClientIdentity::as_broker;
        gated
    }
}

impl<S> Clone for GatedService<S> {
    fn clone(&self) -> Self {
        Self {
            checks: self.checks.clone(),
            service: PhantomData,
        }
    }
}

impl<S: NamedService> NamedService for GatedService<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<http::Request<Body>> for GatedService<S> {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        self.checks.call(request)
    }
}

impl RequestChecks {
    fn context(
        &self,
        request: &http::Request<Body>,
    ) -> Option<(ConnectionInfo, RequestContext, RequiredPermission)> {
        let method = request.uri().path().rsplit('/').next()?;
        let (api, work, right) = self
            .methods
            .iter()
            .copied()
            .find(|(name, ..)| name.trim_start_matches(ETCD_PREFIX) == method)?;

        let header = |name| request.headers().get(name)?.to_str().ok();
        let patience = header("grpc-timeout").and_then(parse_timeout);
        let connection = request.extensions().get::<ConnectionInfo>()?;
        let context = RequestContext {
            client_id: header(CLIENT_ID_HEADER)
                .or_else(|| header("user-agent"))
                .unwrap_or_default()
                .into(),
            api,
            work,
            // The transport cancels the request at the client's timeout, so an error that explains the delay must be
            // sent earlier.
            deadline: patience.map(|patience| self.broker.clock.after(patience.mul_f64(0.9))),
            ..(self.caller)(&connection.identity)
        };

        Some((connection.clone(), context, right))
    }

    fn call(&self, mut request: http::Request<Body>) -> ResponseFuture {
        let Some((
            ConnectionInfo {
                identity: visitor,
                read_ahead,
            },
            context,
            right,
        )) = self.context(&request)
        else {
            if let Some(replaced) = of_grpc_path(request.uri().path()) {
                return Box::pin(std::future::ready(Ok(replaced.into_http())));
            }

            let unknown = Status::unimplemented(format!(
                "this broker does not implement the method {}. Check its name, and whether it needs a newer \
                 broker",
                errors::display_name(request.uri().path())
            ));
            return Box::pin(std::future::ready(Ok(unknown.into_http())));
        };

        if !is_grpc(&request) {
            self.broker.admission.count_unadmitted(&context);
            let mut refusal = Status::invalid_argument(
                "unsupported content type: send the request with content-type: application/grpc",
            )
            .into_http();
            *refusal.status_mut() = http::StatusCode::UNSUPPORTED_MEDIA_TYPE;
            return Box::pin(std::future::ready(Ok(refusal)));
        }

        let handler = Arc::clone(&self.handler);
        let broker = Arc::clone(&self.broker);
        let authorization = match &*context.listener {
            ETCD => etcd_authorization(request.headers_mut(), right),
            _ => request.headers_mut().remove(http::header::AUTHORIZATION),
        };

        let is_from_client = &*context.listener != BROKERS;
        if let Some(read_ahead) = read_ahead.filter(|_| is_from_client) {
            request = request.map(|body| Body::new(read_ahead.track(body)));
        }

        Box::pin(async move {
            let is_of_etcd = &*context.listener == ETCD;
            let has_token = authorization.is_some();
            let (context, login, _admitted) =
                match admit(&broker, &visitor, (context, right), authorization).await {
                    Ok(admitted) => admitted,
                    Err(refusal) if is_of_etcd => {
                        return Ok(of_admission(&refusal, has_token).into_http());
                    }
                    Err(refusal) => return Ok(refusal.into_http()),
                };

            if let Some(login) = login {
                request.extensions_mut().insert(login);
            }

            if let Some(json) = request.extensions_mut().remove::<JsonRequest>() {
                request =
                    request.map(|body| json.convert(&broker, &context.principal, right, body));
            }

            let budgeted = match is_from_client {
                true => budget_body(&broker, (&context, right), &mut request).await,
                false => Ok(None),
            };
            let message = match budgeted {
                Ok(message) => message,
                Err(refusal) => {
                    broker.admission.count_error(&context);
                    return Ok(refusal.into_http());
                }
            };

            request.extensions_mut().insert(Arc::clone(&context));
            request
                .extensions_mut()
                .insert(Arc::clone(&visitor.responses));
            request
                .extensions_mut()
                .insert((context.address, visitor.peer));

            let responding = respond(
                &*handler,
                &broker,
                (&context, &visitor.responses),
                request,
                message,
            );
            let response = broker
                .admission
                .serve(&context, std::pin::pin!(responding))
                .await
                .unwrap_or_else(Status::into_http);
            if response.headers().contains_key(Status::GRPC_STATUS)
                || response.extensions().get::<errors::HasError>().is_some()
            {
                broker.admission.count_error(&context);
            }

            Ok(response)
        })
    }
}

/// Calls the service, and ties its response to the budget for responses. `message` is the request of a unary call.
///
/// A request that only reads does not overdraw the budget. If its response does not fit, the response is dropped, and
/// the request runs again once the memory is reserved.
async fn respond(
    handler: &Handler,
    broker: &Broker,
    (context, account): (&RequestContext, &Arc<ResponseAccount>),
    request: http::Request<Body>,
    message: Option<ReceivedMessage>,
) -> Result<http::Response<Body>, Status> {
    let Some(ReceivedMessage {
        framed,
        memory: _received,
    }) = message
    else {
        let Ok(response) = handler(request).await;
        // This stream carries the requests of many clients, whose own broker reserves the memory and always reads.
        return Ok(match context.api {
            "AskMachines" => response,
            _ => response_body::metered(response, account),
        });
    };

    let lists = request_lists::measure(request.uri().path(), &framed[PREFIX_BYTES..]);
    let mut list_memory = None;
    if lists.is_counted() {
        let reserved = broker
            .admission
            .reserve_lists(&broker.budgets, context, lists)
            .await;
        list_memory = Some(reserved.map_err(|error| Status::out_of_range(error.to_string()))?);
    }

    // A native fetch has no lists. Its unknown fields are counted, but take no memory while it waits.
    list_memory.take_if(|_| context.work == Work::Fetch);

    let request = request.map(|_| Full::new(framed));
    if !is_repeatable(context) {
        let Ok(response) = handler(request.map(Body::new)).await;
        return Ok(response_body::metered(response, account));
    }

    let mut memory = account.empty();
    loop {
        let Ok(response) = handler(request.clone().map(Body::new)).await;
        let needed = match response_body::reserved(response, account, memory).await {
            Ok(response) => return Ok(response),
            Err(needed) => needed,
        };

        // The wait may be for this client, so it must hold no memory that other clients need.
        drop(list_memory.take());
        // Twice the size covers both the message and its encoding.
        let reserving = account.reserve((2 * needed).max(lists.bytes()));
        memory = reserving.await.map_err(response_body::unavailable)?;
    }
}

/// Returns whether running a unary request twice is harmless.
fn is_repeatable(context: &RequestContext) -> bool {
    match context.work {
        Work::Describe => true,
        Work::Groups => context.api == "FetchOffsets",
        Work::Produce | Work::Fetch | Work::Alter => false,
    }
}

/// Counts the messages of a client's call against the broker's memory limit for incoming gRPC messages. For a unary
/// call, takes the body and returns its message.
async fn budget_body(
    broker: &Arc<Broker>,
    (context, right): (&RequestContext, RequiredPermission),
    request: &mut http::Request<Body>,
) -> Result<Option<ReceivedMessage>, Status> {
    if SMALL_MESSAGES.contains(&context.api) {
        return Ok(None);
    }

    let is_of_tables = context.api.starts_with(ETCD_PREFIX);
    let is_stream = REQUEST_STREAMS.contains(&context.api);
    let needs_decoding_to_authorize =
        broker.security.config.acls == AclMode::Enforce && right == ByName;
    let bytes_max = if context.api == ETCD_IMPORT {
        IMPORT_BYTES_MAX
    } else if is_of_tables {
        REQUEST_BYTES_MAX
    } else if context.api == EXECUTE_COMMANDS {
        REDIS_REQUEST_BYTES_MAX
    } else if context.api == CONSUME_QUEUE || needs_decoding_to_authorize && !is_stream {
        AUTHORIZED_REQUEST_BYTES_MAX
    } else {
        MESSAGE_BYTES_MAX
    };

    let body = std::mem::take(request.body_mut());
    let reader = MessageReader::new(
        Arc::clone(broker),
        Arc::clone(&context.principal),
        bytes_max,
        body,
    );
    if is_stream {
        request
            .extensions_mut()
            .insert(ReaderExtension::new(reader));
        return Ok(None);
    }

    let received = reader.only_message().await;
    if is_of_tables {
        received.map_err(of_receiving)
    } else {
        received
    }
}

/// Checks that the content type is gRPC's, which tonic does not check. This prevents cross-site requests: any website
/// can make a browser send certain other content types, together with the user's client certificate.
pub(crate) fn is_grpc(request: &http::Request<Body>) -> bool {
    request
        .headers()
        .get(http::header::CONTENT_TYPE)
        .is_some_and(|it| it.as_bytes().starts_with(b"application/grpc"))
}

/// Returns the credentials of a request on the etcd listener as an `Authorization` header. etcd's clients send them as
/// `token`, and also send an outdated token with their next login.
pub(crate) fn etcd_authorization(
    headers: &mut http::HeaderMap,
    permission: RequiredPermission,
) -> Option<http::HeaderValue> {
    let token = headers
        .remove("token")
        .or_else(|| headers.remove(http::header::AUTHORIZATION));
    let token = token.filter(|token| permission != Public && !token.is_empty())?;
    if token.as_bytes().contains(&b' ') {
        return Some(token);
    }
    http::HeaderValue::from_bytes(&[b"Bearer ", token.as_bytes()].concat()).ok()
}

/// Authenticates a request and applies the client's quotas using only the headers, so that a rejected client's body is
/// never decoded.
pub(crate) async fn admit(
    broker: &Broker,
    visitor: &ClientIdentity,
    (mut context, right): (RequestContext, RequiredPermission),
    authorization: Option<http::HeaderValue>,
) -> Result<(Arc<RequestContext>, Option<Login>, Option<Admitted>), Status> {
    let login = visitor
        .identify(
            broker,
            &mut context,
            right,
            authorization.as_ref().map(http::HeaderValue::as_bytes),
        )
        .await
        .inspect_err(|_| broker.admission.count_unadmitted(&context))
        .map_err(errors::login_status)?;

    let mut context = Arc::new(context);
    let admitted = match STREAMS.contains(&context.api) {
        true => broker.admission.ask_gate(&context).map(|()| None),
        false => broker
            .admission
            .admit_after_throttle(&mut context)
            .await
            .map(Some),
    };

    let admitted =
        admitted.map_err(|Denied| Status::permission_denied(errors::denied(&context).message))?;
    broker
        .admission
        .require_declared(&context, right, None)
        .inspect_err(|_| broker.admission.count_error(&context))
        .map_err(errors::denial_status)?;
    Ok((context, login, admitted))
}

/// Returns the request context (the caller's identity and deadline) that `GatedService` attached after accepting the
/// request.
pub(crate) fn context<T>(request: &Request<T>) -> Result<Arc<RequestContext>, Status> {
    let context = request.extensions().get::<Arc<RequestContext>>();
    context.cloned().ok_or_else(|| {
        Status::internal(
            "internal error: the request was rejected, because the broker failed to run its access checks. \
             Please report it with `raftline debug bundle`",
        )
    })
}

/// Parses a `grpc-timeout` header: up to 8 digits and a unit.
fn parse_timeout(value: &str) -> Option<Duration> {
    let unit = value.chars().last()?;
    let count: u32 = value[..value.len() - unit.len_utf8()].parse().ok()?;
    let unit = match unit {
        'H' => Duration::from_secs(3600),
        'M' => Duration::from_secs(60),
        'S' => Duration::from_secs(1),
        'm' => Duration::from_millis(1),
        'u' => Duration::from_micros(1),
        'n' => Duration::from_nanos(1),
        _ => return None,
    };

    Some(unit * count)
}

/// The methods of the login service and of gRPC's health and reflection services.
pub(crate) const STANDARD_METHODS: [Method; 4] = [
    ("Authenticate", Work::Describe, Public),
    ("Check", Work::Describe, Public),
    ("Watch", Work::Describe, Public),
    ("ServerReflectionInfo", Work::Describe, OnCluster(Describe)),
];

/// The methods of `peer.proto`. ACLs do not apply to them: only brokers can call them, and brokers may access any
/// resource.
const PEER_METHODS: [Method; 12] = [
    ("Coordinate", Work::Alter, ByName),
    ("AskConsumerGroup", Work::Groups, ByName),
    ("ListConsumerGroups", Work::Describe, ByName),
    ("TransferLeadership", Work::Alter, ByName),
    ("ReadMetadata", Work::Describe, ByName),
    ("ReadEnds", Work::Describe, ByName),
    ("ReadTerms", Work::Describe, ByName),
    ("DescribeMembers", Work::Describe, ByName),
    ("AppendAudit", Work::Produce, ByName),
    ("Inspect", Work::Describe, ByName),
    ("RunOperation", Work::Alter, ByName),
    ("AskMachines", Work::Produce, ByName),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_of_peer_methods_matches_the_proto_file() {
        let described = include_str!("../../../../proto/proto/peer.proto")
            .lines()
            .filter_map(|line| line.trim().strip_prefix("rpc ")?.split('(').next());

        assert!(described.eq(PEER_METHODS.iter().map(|(name, ..)| *name)));
    }

    #[test]
    fn grpc_timeout_is_parsed_in_every_unit() {
        let found = ["2H", "3M", "99999999S", "15m", "7u", "1n"].map(parse_timeout);
        let seconds = [7200, 180, 99_999_999].map(Duration::from_secs);
        let short = [
            Duration::from_millis(15),
            Duration::from_micros(7),
            Duration::from_nanos(1),
        ];
        assert!(
            found
                .into_iter()
                .flatten()
                .eq(seconds.into_iter().chain(short))
        );

        for none in ["", "S", "5", "5s", "-1S", "1.5S", "é", "99999999999S"] {
            assert_eq!(parse_timeout(none), None, "{none}");
        }
    }
}
