//! Sends HTTP requests with a timeout on silence, one retry and a bounded response. It follows no redirect, so a store cannot
//! send the broker to another host.

use super::activity::{Activity, WatchedStream};
use super::failure::Failure;
use crate::buffer::DownloadBuffer;
use crate::limits::{
    BATCH_RESPONSE_BYTES_MAX, CONNECT_TIMEOUT, ERROR_BYTES_MAX, IDLE_CONNECTIONS_MAX, IDLE_TIMEOUT,
    RESPONSE_BYTES_MAX, RETRY_PAUSE, usual_time,
};
use bytes::{BufMut, Bytes};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{CONTENT_RANGE, HOST, HeaderValue, RANGE};
use hyper::http::response::Parts;
use hyper::{StatusCode, Uri};
use hyper_util::rt::TokioIo;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpService,
};
use parking_lot::Mutex;
use raftline_security::files::FileError;
use raftline_security::rustls::ClientConfig;
use raftline_security::tls;
use std::fmt::Display;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// An HTTP/1.1 client. Its clones share their connections.
#[derive(Clone, Debug)]
pub(super) struct Transport {
    tls: Arc<ClientConfig>,
    idle: Arc<Mutex<Vec<(Instant, Connection)>>>,
}

#[derive(Debug)]
struct Connection {
    server: Server,
    sender: SendRequest<HttpRequestBody>,
    activity: Activity,
    /// Dropping this closes the socket, which frees the object of a stalled upload.
    _driver: JoinSet<hyper::Result<()>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Server {
    /// The server's `HOST:PORT`.
    address: String,
    is_plain: bool,
}

impl Transport {
    pub(super) fn new(ca_file: Option<&Path>) -> Result<Self, FileError> {
        Ok(Self {
            tls: Arc::new(tls::client_config(ca_file, None)?),
            idle: Arc::default(),
        })
    }

    async fn send(&self, mut request: HttpRequest) -> Result<HttpResponse, Failure> {
        let server = take_server(&mut request).ok_or(Failure::Unexpected)?;

        // Every request is safe to repeat, because a key is never reused for other bytes.
        match self
            .attempt(&server, self.take_idle(&server), request.clone())
            .await
        {
            Err(Failure::Network(_) | Failure::Server(_)) => {}
            outcome => return outcome,
        }

        sleep(RETRY_PAUSE).await;
        self.attempt(&server, None, request).await
    }

    #[expect(clippy::disallowed_methods, reason = "a bucket has no broker's clock")]
    async fn attempt(
        &self,
        server: &Server,
        idle: Option<Connection>,
        request: HttpRequest,
    ) -> Result<HttpResponse, Failure> {
        let mut connection = match idle {
            Some(connection) => connection,
            None => timeout(CONNECT_TIMEOUT, self.dial(server))
                .await
                .map_err(|_| server.failure("connecting timed out"))??,
        };

        let activity = connection.activity.clone();
        let silence_max = usual_time(request.body().content_length() as u64);
        let response = tokio::select! {
            response = connection.exchange(request) => response?,
            () = activity.silence(silence_max) => return Err(server.failure("the request timed out")),
        };

        let mut idle = self.idle.lock();
        if idle.len() < IDLE_CONNECTIONS_MAX {
            idle.push((Instant::now(), connection));
        }
        Ok(response)
    }

    fn take_idle(&self, server: &Server) -> Option<Connection> {
        let mut idle = self.idle.lock();
        idle.retain(|(since, connection)| {
            since.elapsed() < IDLE_TIMEOUT && !connection.sender.is_closed()
        });

        let newest = idle
            .iter()
            .rposition(|(_, connection)| connection.server == *server)?;
        Some(idle.remove(newest).1)
    }

    async fn dial(&self, server: &Server) -> Result<Connection, Failure> {
        let config = (!server.is_plain).then(|| Arc::clone(&self.tls));
        let stream = tls::connect(&server.address, config)
            .await
            .map_err(|error| match error.kind() {
                ErrorKind::InvalidData => Failure::Tls(format!("{}: {error}", server.address)),
                _ => server.failure(error),
            })?;

        let activity = Activity::new();
        let stream = WatchedStream {
            stream,
            activity: activity.clone(),
        };

        let (sender, connection) = http1::handshake(TokioIo::new(stream))
            .await
            .map_err(|error| server.failure(error))?;
        let mut driver = JoinSet::new();
        driver.spawn(connection);

        Ok(Connection {
            server: server.clone(),
            sender,
            activity,
            _driver: driver,
        })
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        // `object_store` adds no retries of its own to this kind of error.
        self.send(request)
            .await
            .map_err(|failure| HttpError::new(HttpErrorKind::Unknown, failure))
    }
}

impl Connection {
    async fn exchange(&mut self, request: HttpRequest) -> Result<HttpResponse, Failure> {
        let server = &self.server;
        let range = requested_range(&request);
        let is_batch = request
            .uri()
            .query()
            .is_some_and(|query| query.split('&').any(|pair| pair == "comp=batch"));

        self.sender
            .ready()
            .await
            .map_err(|error| server.failure(error))?;
        let response = self
            .sender
            .send_request(request)
            .await
            .map_err(|error| server.failure(error))?;
        let (head, body) = response.into_parts();

        if !head.status.is_success() {
            let body = read_body(server, body, ERROR_BYTES_MAX)
                .await
                .unwrap_or_default();
            return Err(Failure::of_response(&server.address, &head, &body));
        }

        let body = match range {
            Some(range) => {
                check_range(&head, &range)?;
                read_range(server, body, range.len()).await?
            }
            None => read_body(server, body, RESPONSE_BYTES_MAX).await?,
        };
        if is_batch && !is_safe_batch_response(&body) {
            return Err(Failure::Unexpected);
        }

        Ok(HttpResponse::from_parts(head, body.into()))
    }
}

impl Server {
    fn failure(&self, cause: impl Display) -> Failure {
        Failure::Network(format!("{}: {cause}", self.address))
    }
}

/// Moves the server from a request's URL into its `Host` header, in the form that S3's signature covers.
fn take_server(request: &mut HttpRequest) -> Option<Server> {
    let url = request.uri().clone();
    let is_plain = url.scheme_str() == Some("http");
    let default_port = if is_plain { 80 } else { 443 };
    let port = url.port_u16().unwrap_or(default_port);
    let host = url.host()?.to_ascii_lowercase();
    let address = format!("{host}:{port}");

    let header = HeaderValue::from_str(if port == default_port {
        &host
    } else {
        &address
    })
    .ok()?;
    request.headers_mut().entry(HOST).or_insert(header);
    *request.uri_mut() = Uri::from(url.path_and_query()?.clone());

    Some(Server { address, is_plain })
}

fn requested_range(request: &HttpRequest) -> Option<Range<usize>> {
    let header = request.headers().get(RANGE)?.to_str().ok()?;
    let (first, last) = header.strip_prefix("bytes=")?.split_once('-')?;

    Some(first.parse().ok()?..last.parse::<usize>().ok()?.checked_add(1)?)
}

fn check_range(head: &Parts, range: &Range<usize>) -> Result<(), Failure> {
    let expected = format!("bytes {}-{}/", range.start, range.end - 1);
    let header = head
        .headers
        .get(CONTENT_RANGE)
        .filter(|_| head.status == StatusCode::PARTIAL_CONTENT);

    match header {
        Some(returned) if returned.as_bytes().starts_with(expected.as_bytes()) => Ok(()),
        Some(_) => Err(Failure::WrongRange),
        None => Err(Failure::Unexpected),
    }
}

/// Checks Azure's response to a batch of one deletion. `object_store` panics on a part whose id is not in the batch,
/// and on a header name of 64 KiB.
pub(super) fn is_safe_batch_response(body: &[u8]) -> bool {
    body.len() <= BATCH_RESPONSE_BYTES_MAX
        && String::from_utf8_lossy(body)
            .lines()
            .filter_map(|line| line.split_once(':'))
            .all(|(name, id)| !name.eq_ignore_ascii_case("content-id") || id.trim() == "0")
}

async fn read_range(server: &Server, body: Incoming, length: usize) -> Result<Bytes, Failure> {
    let mut buffer = DownloadBuffer::zeroed(length);
    let mut unfilled = buffer.as_mut_slice();
    read_into(server, body, &mut unfilled).await?;

    if !unfilled.is_empty() {
        return Err(server.failure("the download ended early"));
    }
    Ok(buffer.freeze())
}

async fn read_body(server: &Server, body: Incoming, bytes_max: usize) -> Result<Bytes, Failure> {
    let mut bytes = Vec::new().limit(bytes_max);
    read_into(server, body, &mut bytes).await?;

    Ok(bytes.into_inner().into())
}

async fn read_into(
    server: &Server,
    mut body: Incoming,
    buffer: &mut impl BufMut,
) -> Result<(), Failure> {
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| server.failure(error))?;
        let data = frame.into_data().unwrap_or_default();
        if data.len() > buffer.remaining_mut() {
            return Err(Failure::Oversized);
        }
        buffer.put_slice(&data);
    }

    Ok(())
}
