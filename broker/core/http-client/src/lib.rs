//! The HTTP/1.1 client with which a broker reaches token issuers, object stores and schema registries. It follows no
//! redirect, and honours `HTTP_PROXY`, `HTTPS_PROXY`, `ALL_PROXY` and `NO_PROXY`.
#![forbid(unsafe_code)]

mod error;
mod limits;

pub use error::Error;
pub use reqwest::Url;

use crate::limits::{IDLE_CONNECTIONS_MAX, IDLE_TIMEOUT, UPLOAD_PART_BYTES};
use bytes::{Buf, BufMut, Bytes};
use futures_util::future::BoxFuture;
use futures_util::stream;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Body, Frame};
use hyper::header::{CONTENT_LENGTH, HeaderMap, RETRY_AFTER};
use hyper::http::response::Parts;
use hyper::{Request, Uri};
use hyper_util::client::proxy::matcher::Matcher;
use raftline_security::resolver::Resolver;
use raftline_security::rustls::ClientConfig;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::timeout;

/// An HTTP/1.1 client, with a pool of idle connections.
#[derive(Debug)]
pub struct Client {
    direct: reqwest::Client,
    proxied: reqwest::Client,
    /// The rules by which `proxied` chooses its proxy. reqwest does not report its choice.
    proxies: Matcher,
}

/// A response with an unread body.
pub struct Response {
    pub head: Parts,
    /// The server's `HOST:PORT`, followed by the proxy's if there is one.
    pub address: String,
    body: reqwest::Body,
    silence_max: Duration,
}

impl Client {
    /// Creates a client. `connect_timeout` covers DNS, TCP and TLS.
    #[must_use]
    pub fn new(tls: &ClientConfig, connect_timeout: Duration) -> Self {
        let build = |builder: reqwest::ClientBuilder| {
            builder
                .tls_backend_preconfigured(tls.clone())
                .dns_resolver(BoundedResolver)
                .redirect(reqwest::redirect::Policy::none())
                .connect_timeout(connect_timeout)
                .pool_idle_timeout(IDLE_TIMEOUT)
                .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX)
                .build()
                .expect("reqwest uses the same version of rustls")
        };

        Self {
            direct: build(reqwest::Client::builder().no_proxy()),
            proxied: build(reqwest::Client::builder()),
            proxies: Matcher::from_env(),
        }
    }

    /// Sends a request with an absolute URL and a body in memory, and waits for the head of the response. The request,
    /// and later the reading of the body, time out once no byte has been transferred for `silence_max`.
    pub async fn send(
        &self,
        request: Request<impl Body<Data = Bytes>>,
        silence_max: Duration,
    ) -> Result<Response, Error> {
        let (head, body) = request.into_parts();
        let mut body = body
            .collect()
            .await
            .ok()
            .expect("the body is in memory")
            .aggregate();

        let mut parts = Vec::new();
        while body.has_remaining() {
            parts.push(body.copy_to_bytes(body.chunk().len().min(UPLOAD_PART_BYTES)));
        }

        self.send_parts(Request::from_parts(head, parts), silence_max)
            .await
    }

    fn send_parts(
        &self,
        mut request: Request<Vec<Bytes>>,
        silence_max: Duration,
    ) -> BoxFuture<'_, Result<Response, Error>> {
        Box::pin(async move {
            let length: usize = request.body().iter().map(Bytes::len).sum();
            if length > 0 {
                request.headers_mut().insert(CONTENT_LENGTH, length.into());
            }

            let proxy = self.proxy_for(request.uri());
            let progress = Arc::new(Notify::new());
            let request = request.map(|parts| upload(parts, Arc::clone(&progress)));
            let request = reqwest::Request::try_from(request).map_err(|_| Error::Url)?;

            let url = request.url();
            let host = url.host_str().ok_or(Error::Url)?;
            let port = url.port_or_known_default().ok_or(Error::Url)?;
            let (client, address) = match proxy {
                None => (&self.direct, format!("{host}:{port}")),
                Some(proxy) => (
                    &self.proxied,
                    format!("{host}:{port} through the proxy {proxy}"),
                ),
            };

            let response = tokio::select! {
                response = client.execute(request) => response.map_err(|error| Error::of(&address, error))?,
                () = silence(&progress, silence_max) => return Err(Error::Timeout { address }),
            };

            let (head, body) = hyper::Response::from(response).into_parts();
            Ok(Response {
                head,
                address,
                body,
                silence_max,
            })
        })
    }

    /// Returns the address of a URL's proxy, without its login. To a proxy, a loopback or link-local address would mean
    /// another machine.
    fn proxy_for(&self, url: &Uri) -> Option<String> {
        let host = url.host()?.to_ascii_lowercase();
        if is_loopback(&host) || is_link_local(&host) {
            return None;
        }

        Some(self.proxies.intercept(url)?.uri().authority()?.to_string())
    }
}

impl Response {
    /// Reads the whole body. Fails with [`Error::Oversized`] beyond `bytes_max`.
    pub async fn read(&mut self, bytes_max: usize) -> Result<Bytes, Error> {
        let mut body = Vec::new().limit(bytes_max);
        self.read_into(&mut body).await?;

        Ok(body.into_inner().into())
    }

    /// Appends the whole body to `buffer`. Fails with [`Error::Oversized`] if the buffer is too small.
    pub async fn read_into(&mut self, buffer: &mut impl BufMut) -> Result<(), Error> {
        let bytes_max = buffer.remaining_mut();
        let mut bytes = 0;

        loop {
            let frame = match timeout(self.silence_max, self.body.frame()).await {
                Ok(Some(frame)) => frame.map_err(|error| Error::of(&self.address, error))?,
                Ok(None) => return Ok(()),
                Err(_) => {
                    return Err(Error::Timeout {
                        address: self.address.clone(),
                    });
                }
            };

            let data = frame.into_data().unwrap_or_default();
            bytes += data.len();
            if bytes > bytes_max {
                return Err(Error::Oversized { bytes, bytes_max });
            }
            buffer.put_slice(&data);
        }
    }
}

/// Returns the pause that a response's `Retry-After` header asks for, unless it is missing or is a date.
#[must_use]
pub fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?;
    text.trim().parse().ok().map(Duration::from_secs)
}

/// Returns true if a URL's host is `localhost` or a loopback address. Resolves no name.
#[must_use]
pub fn is_loopback(host: &str) -> bool {
    host == "localhost" || ip_of(host).is_some_and(|ip| ip.is_loopback())
}

/// Returns true for the addresses at which a cloud gives a machine its credentials.
fn is_link_local(host: &str) -> bool {
    match ip_of(host) {
        Some(IpAddr::V4(ip)) => ip.is_link_local(),
        Some(IpAddr::V6(ip)) => ip.is_unicast_link_local(),
        // Google Cloud's library uses this name for a link-local address.
        None => host == "metadata.google.internal",
    }
}

fn ip_of(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

/// Returns a body that notifies `progress` whenever the connection takes one of its parts.
fn upload(parts: Vec<Bytes>, progress: Arc<Notify>) -> reqwest::Body {
    if parts.is_empty() {
        return reqwest::Body::default();
    }

    let frames = parts.into_iter().map(move |part| {
        progress.notify_one();
        Ok::<_, Infallible>(Frame::data(part))
    });
    reqwest::Body::wrap(StreamBody::new(stream::iter(frames)))
}

/// Returns once there has been no progress for `duration`.
async fn silence(progress: &Notify, duration: Duration) {
    while timeout(duration, progress.notified()).await.is_ok() {}
}

/// The process's [`Resolver`]. reqwest's own would lose a blocking thread to each look-up that hangs.
struct BoundedResolver;

impl Resolve for BoundedResolver {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            // reqwest replaces port 0 with the URL's.
            let address = format!("{}:0", name.as_str());
            let targets = Resolver::system().resolve(&address).await?;
            Ok(Box::new(targets.into_iter()) as Addrs)
        })
    }
}

#[cfg(test)]
mod tests;
