//! The HTTP/1.1 client with which a broker reaches token issuers, object stores and schema registries. It follows no
//! redirect, and uses a proxy only if the caller passes one.
#![forbid(unsafe_code)]

mod connection;
mod limits;
mod proxy;

pub use connection::{Error, Response};
pub use proxy::{Proxy, is_loopback};

use crate::connection::{Connection, Server};
use crate::limits::{IDLE_CONNECTIONS_MAX, IDLE_TIMEOUT};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::BodyExt;
use hyper::body::Body;
use hyper::header::{HOST, HeaderMap, HeaderValue, RETRY_AFTER};
use hyper::http::{request, response};
use hyper::{Request, Uri};
use parking_lot::Mutex;
use raftline_security::{rustls::ClientConfig, tls};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// An HTTP/1.1 client, with a pool of idle connections.
#[derive(Debug)]
pub struct Client {
    tls: Option<Arc<ClientConfig>>,
    proxy: Option<Proxy>,
    connect_timeout: Duration,
    idle: Mutex<Vec<(Instant, Connection)>>,
}

/// Whether a request may use an idle connection.
#[derive(Clone, Copy)]
pub enum Reuse {
    /// The request must be safe to repeat: it is sent again on a new connection if the idle one breaks.
    Allowed,
    Forbidden,
}

impl Client {
    /// Creates a client. Without `tls`, it accepts only `http://` URLs. `connect_timeout` covers DNS, TCP and TLS.
    #[must_use]
    pub fn new(
        tls: Option<Arc<ClientConfig>>,
        proxy: Option<Proxy>,
        connect_timeout: Duration,
    ) -> Self {
        Self {
            tls,
            proxy,
            connect_timeout,
            idle: Mutex::default(),
        }
    }

    /// Sends a request with an absolute URL, and waits for the head of the response. The request, and later the reading
    /// of the body, time out once no byte has been transferred for `silence_max`.
    pub async fn send<B>(
        &self,
        request: Request<B>,
        reuse: Reuse,
        silence_max: Duration,
    ) -> Result<Response, Error>
    where
        B: Body<Data = Bytes> + Clone + Send + Sync + 'static,
        B::Error: std::error::Error + Send + Sync + 'static,
    {
        let (mut head, body) = request.into_parts();
        let url = head.uri.clone();
        let server = take_server(&mut head).ok_or(Error::Url)?;
        let request =
            || Request::from_parts(head.clone(), body.clone().map_err(io::Error::other).boxed());

        if matches!(reuse, Reuse::Allowed)
            && let Some(connection) = self.take_idle(&server)
        {
            match connection.send(request(), silence_max).await {
                // Servers close idle connections.
                Err(Error::Network { .. }) => {}
                outcome => return outcome,
            }
        }

        let connection = self.connect(url, server).await?;
        connection.send(request(), silence_max).await
    }

    /// Keeps the connection of a fully read response for later requests, and returns the response's head.
    pub fn release(&self, response: Response) -> response::Parts {
        let mut idle = self.idle.lock();
        if idle.len() < IDLE_CONNECTIONS_MAX {
            idle.push((Instant::now(), response.connection));
        }

        response.head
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

    fn connect(&self, url: Uri, server: Server) -> BoxFuture<'_, Result<Connection, Error>> {
        Box::pin(async move {
            let tls = match server.is_plain {
                true => None,
                false => Some(self.tls.clone().ok_or(Error::Url)?),
            };
            let dialing: BoxFuture<'_, _> = match (&self.proxy, tls) {
                (Some(proxy), Some(tls)) if proxy.serves(&url) => {
                    Box::pin(proxy.connect(&server.address, tls, self.connect_timeout / 2))
                }
                (_, tls) => tls::connect(&server.address, tls),
            };
            let stream = timeout(self.connect_timeout, dialing)
                .await
                .map_err(|_| server.timeout("connecting"))?
                .map_err(|cause| server.unreachable(cause))?;

            Connection::start(server, stream).await
        })
    }
}

/// Returns the pause that a response's `Retry-After` header asks for, unless it is missing or is a date.
#[must_use]
pub fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?;
    text.trim().parse().ok().map(Duration::from_secs)
}

/// Moves the server from a request's URL into its `Host` header, in the form that S3's signature covers.
fn take_server(head: &mut request::Parts) -> Option<Server> {
    let is_plain = head.uri.scheme_str() == Some("http");
    let default_port = if is_plain { 80 } else { 443 };
    let port = head.uri.port_u16().unwrap_or(default_port);
    let host = head.uri.host()?.to_ascii_lowercase();
    let address = format!("{host}:{port}");

    let authority = if port == default_port {
        &host
    } else {
        &address
    };
    let header = HeaderValue::from_str(authority).ok()?;
    head.headers.entry(HOST).or_insert(header);
    // The text form turns an empty path into `/`.
    head.uri = head.uri.path_and_query()?.to_string().parse().ok()?;

    Some(Server { address, is_plain })
}

#[cfg(test)]
mod tests;
