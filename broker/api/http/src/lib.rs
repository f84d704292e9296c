//! The HTTP API: a Confluent-compatible schema registry, health checks, metrics and the web console.
//!
//! In reading order: this file (connections and request admission), `json` (JSON and errors), `schemas` (the registry's
//! routes), `path_aliases`, `health`, `metrics`, `console`, `cross_origin` (cross-site checks), `write_timeout`.

mod console;
mod cross_origin;
mod health;
mod json;
mod limits;
mod metrics;
mod path_aliases;
mod response_body;
mod schemas;
mod write_timeout;

use axum::RequestExt;
use axum::Router;
use axum::body::HttpBody;
use axum::extract::{DefaultBodyLimit, RawPathParams, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::MethodRouter;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use json::HttpError;
use raftline_admin::Admin;
use raftline_config::security::TlsMode;
use raftline_listener::acceptor::{Connection, Incoming};
use raftline_listener::client_identity::ClientIdentity;
use raftline_listener::connection_security::ConnectionSetup;
use raftline_listener::protocol_mismatch::{ClientProtocol, ListenerHints, go_away};
use raftline_services::admission::logins::LoginError;
use raftline_services::admission::permissions::RequiredPermission;
use raftline_services::broker::Broker;
use raftline_services::request::{HTTP, RequestContext, Work};
use std::sync::Arc;
use tokio::io::AsyncWriteExt;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_stream::StreamExt;
use tokio_util::sync::CancellationToken;
use write_timeout::WriteTimeout;

/// Serves the listener's connections until `closes` is cancelled, and then finishes the requests in progress.
pub fn serve(
    mut incoming: Incoming,
    admin: Arc<Admin>,
    hints: Arc<ListenerHints>,
    closes: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let router = router(&admin);
        let mut connections = JoinSet::new();
        loop {
            let accepted = tokio::select! {
                accepted = incoming.next() => accepted,
                Some(_) = connections.join_next() => continue,
                () = closes.cancelled() => break,
            };

            // A failed connection does not affect the listener.
            let Some(Ok(connection)) = accepted else {
                continue;
            };

            connections.spawn(
                serve_connection(
                    Arc::clone(&admin.broker),
                    connection,
                    router.clone(),
                    Arc::clone(&hints),
                    closes.clone(),
                )
                .boxed(),
            );
        }

        // Close the socket, so that new clients are refused instead of waiting in the backlog.
        drop(incoming);
        if !connections.is_empty() {
            tracing::info!(
                connections = connections.len(),
                "shutting down: finishing HTTP requests in progress"
            );
        }

        let all = async { while connections.join_next().await.is_some() {} };
        // No request may take longer than this. A client that does not read its response by then is disconnected.
        drop(timeout(limits::HTTP_REQUEST_TIMEOUT, all).await);
    })
}

async fn serve_connection(
    broker: Arc<Broker>,
    mut connection: Connection,
    router: Router,
    hints: Arc<ListenerHints>,
    closes: CancellationToken,
) {
    let from = connection.peer();

    let Some(reception) = ConnectionSetup::begin(
        &broker,
        HTTP.into(),
        broker.security.config.http,
        &mut connection,
    )
    .await
    else {
        return;
    };

    let caller = tokio::select! {
        // Prefer reading: a request that was sent before the listener closed is still served.
        biased;
        said = timeout(limits::HTTP_HEADER_TIMEOUT, connection.detect_protocol()) => said,
        () = closes.cancelled() => return,
    };

    // The client sent nothing in time, or disconnected.
    let Ok(Ok(caller)) = caller else { return };

    if let Some(why) = hints.at_http(caller)
        && (caller != ClientProtocol::Tls || broker.security.config.http.tls == TlsMode::Off)
    {
        hints.warn_at_http(from, &why);
        if caller == ClientProtocol::Grpc {
            let explain = async {
                connection.write_all(&go_away(&why)).await?;
                // Closing first, with unread bytes, would reset the connection and could discard the explanation.
                tokio::io::copy(&mut connection, &mut tokio::io::sink()).await
            };
            drop(timeout(limits::PROTOCOL_MISMATCH_WAIT, explain).await);
        }

        return;
    }

    let Some(connection) = reception.finish(connection).await else {
        return;
    };

    let visitor = Arc::clone(&connection.identity);
    let service = TowerToHyperService::new(router);
    let service = service_fn(move |mut request: hyper::Request<hyper::body::Incoming>| {
        path_aliases::canonicalize(request.uri_mut());
        console::reroute_browser(&mut request);
        request.extensions_mut().insert(Arc::clone(&visitor));
        service.call(request)
    });

    let mut server = http1::Builder::new();
    server
        .timer(TokioTimer::new())
        .header_read_timeout(limits::HTTP_HEADER_TIMEOUT)
        .max_buf_size(limits::HTTP_HEADER_BYTES_MAX);

    let patient = WriteTimeout::new(connection, limits::HTTP_WRITE_TIMEOUT);
    let mut serving = std::pin::pin!(server.serve_connection(TokioIo::new(patient), service));
    let served = tokio::select! {
        biased;
        served = serving.as_mut() => served,
        () = closes.cancelled() => {
            serving.as_mut().graceful_shutdown();
            serving.await
        }
    };

    if let Err(error) = served {
        tracing::debug!(peer = from.map(tracing::field::display), %error, "an HTTP connection ended");
    }
}

fn router(admin: &Arc<Admin>) -> Router {
    let paths = Routes {
        admin: Arc::clone(admin),
        router: Router::new(),
        audience: Audience::Programs,
    };
    let paths = schemas::routes(Routes {
        audience: Audience::RegistryClients,
        ..metrics::routes(health::routes(paths))
    });
    let paths = console::routes(Routes {
        audience: Audience::Browsers(Arc::default()),
        ..paths
    });
    let paths = schemas::console_routes(paths);
    let router = paths.router.with_state(Arc::clone(&admin.broker));

    router
        .method_not_allowed_fallback(json::no_such_method)
        .fallback(json::no_such_path)
}

/// A builder for the HTTP router. It wraps every route in the checks for authentication, ACLs and quotas, so no route
/// can bypass them.
struct Routes {
    admin: Arc<Admin>,
    router: Router<Arc<Broker>>,
    /// The kind of client that the routes added next are meant for.
    audience: Audience,
}

#[derive(Clone)]
enum Audience {
    Programs,
    /// Schema registry clients. Their responses use the registry media type that the `Accept` header names.
    RegistryClients,
    /// Browsers, which may authenticate with a session cookie. No other routes accept that cookie.
    Browsers(Arc<console::Console>),
}

impl Audience {
    fn browser_session(
        &self,
        broker: &Broker,
        identity: &ClientIdentity,
        request: &Request,
    ) -> Result<Option<Arc<console::BrowserSession>>, HttpError> {
        cross_origin::check(broker, identity, request, matches!(self, Self::Browsers(_)))?;
        match self {
            Self::Browsers(console) => console.find_session(broker, request),
            Self::Programs | Self::RegistryClients => Ok(None),
        }
    }
}

impl Routes {
    /// Adds a route for `methods` of `path`, with the API name, request category and required permission that
    /// authentication, ACLs and quotas need.
    fn serve(
        mut self,
        path: &str,
        (api, work, right): (&'static str, Work, RequiredPermission),
        methods: MethodRouter<Arc<Broker>>,
    ) -> Self {
        let asked = Endpoint {
            admin: Arc::clone(&self.admin),
            api,
            work,
            right,
            audience: self.audience.clone(),
        };
        self.router = self
            .router
            .route(path, methods.layer(from_fn_with_state(asked, admit)));
        self
    }
}

/// The fixed properties of a route that the admission checks (authentication, ACLs and quotas) need.
#[derive(Clone)]
struct Endpoint {
    admin: Arc<Admin>,
    api: &'static str,
    work: Work,
    right: RequiredPermission,
    audience: Audience,
}

/// The middleware that authenticates and authorises the requests of every route. All checks are in one Tower layer,
/// because each further layer would clone all the layers below it on every request.
async fn admit(State(asked): State<Endpoint>, request: Request, next: Next) -> Response {
    let is_for_browsers = matches!(asked.audience, Audience::Browsers(_));
    let mut response = handle_request(asked, request, next).await;
    if is_for_browsers {
        console::add_security_headers(response.headers_mut());
    }
    response
}

async fn handle_request(asked: Endpoint, mut request: Request, next: Next) -> Response {
    let Endpoint {
        admin,
        api,
        work,
        right,
        audience,
    } = asked;
    let broker = Arc::clone(&admin.broker);

    let visitor: Arc<ClientIdentity> = request
        .extensions_mut()
        .remove()
        .expect("its connection has put it there");
    let deadline = Some(broker.clock.after(limits::HTTP_REQUEST_TIMEOUT));
    let mut context = RequestContext {
        client_id: header_text(request.headers(), "user-agent").into(),
        api,
        work,
        deadline,
        ..visitor.client.clone()
    };

    let authorization = request.headers_mut().remove(header::AUTHORIZATION);
    let session = match audience.browser_session(&broker, &visitor, &request) {
        Ok(session) => session.filter(|_| authorization.is_none()),
        Err(refusal) => {
            broker.admission.count_unadmitted(&context);
            return refusal.into_response();
        }
    };
    let needed = if session.is_some() {
        RequiredPermission::Public
    } else {
        right
    };

    if let Err(error) = visitor
        .identify(
            &broker,
            &mut context,
            needed,
            authorization.as_ref().map(|value| value.as_bytes()),
        )
        .await
    {
        broker.admission.count_unadmitted(&context);
        return not_logged_in(&visitor, error);
    }

    if let Some(session) = &session {
        session.login.apply_to(&mut context);
        visitor.trusted.cancel();
        visitor.activity.note_request(&context);
    }

    let mut context = Arc::new(context);
    let Ok(admitted) = broker.admission.admit_after_throttle(&mut context).await else {
        let text = format!(
            "{} is not authorized for this request ({api})",
            context.principal
        );
        return HttpError::new(StatusCode::FORBIDDEN, 40301, text).into_response();
    };

    let named = request.extract_parts::<RawPathParams>().await;
    let subject = named.iter().flatten().find(|(name, _)| *name == "subject");
    if let Err(denial) =
        broker
            .admission
            .require_declared(&context, right, subject.map(|(_, subject)| subject))
    {
        admitted.count_error();
        return HttpError::from(denial).into_response();
    }

    request.extensions_mut().insert(Arc::clone(&context));
    let account = Arc::clone(&visitor.responses);
    let negotiates = matches!(audience, Audience::RegistryClients);
    if let Audience::Browsers(console) = audience {
        let broker = Arc::clone(&broker);
        let context = Arc::clone(&context);
        let login = authorization.and_then(|_| visitor.last_login());
        request.extensions_mut().insert(console::Viewer {
            admin,
            broker,
            context,
            console,
            identity: visitor,
            right,
            session,
            login,
        });
    }

    DefaultBodyLimit::max(limits::HTTP_BODY_BYTES_MAX).apply(&mut request);
    let answer = async {
        let _memory = match body_bytes_max(&request) {
            0..=limits::UNCOUNTED_BYTES_MAX => None,
            bytes => Some(
                broker
                    .admission
                    .reserve_memory(&broker.budgets.http_bodies, &context.principal, bytes)
                    .await,
            ),
        };

        let handler = |request| {
            let next = next.clone();
            async move {
                if negotiates {
                    json::negotiate_media_type(request, next).await
                } else {
                    next.run(request).await
                }
            }
        };
        response_body::respond(&account, request, handler)
            .await
            .into_response()
    };

    match timeout(
        limits::HTTP_REQUEST_TIMEOUT,
        broker.admission.serve(&context, std::pin::pin!(answer)),
    )
    .await
    {
        Ok(response) if response.status() < StatusCode::BAD_REQUEST => response,
        Ok(refusal) => {
            admitted.count_error();
            refusal
        }
        Err(_) => {
            admitted.count_error();
            let text = "the request timed out and may or may not have taken effect: check whether it did \
                 before you try again";
            HttpError::new(StatusCode::INTERNAL_SERVER_ERROR, 50002, text).into_response()
        }
    }
}

/// Returns an upper bound on the memory that a request's body needs. A chunked body does not state its size, so the
/// largest size is assumed.
fn body_bytes_max(request: &Request) -> usize {
    let announced = request
        .body()
        .size_hint()
        .upper()
        .and_then(|bytes| usize::try_from(bytes).ok());
    announced
        .unwrap_or(usize::MAX)
        .min(limits::HTTP_BODY_BYTES_MAX)
}

fn not_logged_in(visitor: &ClientIdentity, error: LoginError) -> Response {
    match error {
        LoginError::Unavailable => {
            HttpError::new(StatusCode::SERVICE_UNAVAILABLE, 503, error.to_string()).into_response()
        }
        // Sends no password challenge: the password would travel in plain text and be rejected anyway.
        LoginError::WrongPassword | LoginError::Refused(_) if visitor.refusal.is_some() => {
            HttpError::new(StatusCode::FORBIDDEN, 40301, error.to_string()).into_response()
        }
        LoginError::WrongPassword | LoginError::Refused(_) => (
            [(
                header::WWW_AUTHENTICATE,
                r#"Basic realm="raftline", charset="UTF-8""#,
            )],
            HttpError::new(StatusCode::UNAUTHORIZED, 401, error.to_string()),
        )
            .into_response(),
    }
}

/// Returns a header's value, or an empty string if the header is missing or is not text.
fn header_text<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers
        .get(name)
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default()
}
