//! Reads from the HTTP API of the source's schema registry.

mod pacer;

pub(crate) use pacer::Pacer;

use crate::connection::within;
use crate::credentials::Credentials;
use crate::error::{ClientError, printable};
use crate::limits::{
    CALL_BYTES_MAX, CONNECT_TIMEOUT, REGISTRY_ATTEMPTS_MAX, REGISTRY_BYTES_MAX, REQUEST_TIMEOUT,
};
use crate::wire::{Budget, CLIENT_ID, Result};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http_body_util::{BodyExt, Empty};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{HeaderMap, Request, StatusCode, Uri, header};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use raftline_security::rustls::ClientConfig;
use raftline_security::{Secret, tls};
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// A client of one schema registry. It follows no redirect, which could lead the login to another host.
pub struct RegistryClient {
    address: String,
    authority: String,
    base_path: String,
    tls: Option<Arc<ClientConfig>>,
    login: Option<Secret>,
    idle: Mutex<Option<Channel>>,
    pub(crate) pacer: Arc<Pacer>,
}

struct Channel {
    sender: SendRequest<Empty<Bytes>>,
    /// The task that does the connection's I/O, until the channel is dropped.
    _driver: JoinSet<hyper::Result<()>>,
}

impl RegistryClient {
    /// Checks the URL without connecting. It must hold no login, because it is stored in the cluster's metadata.
    pub fn new(url: &str, credentials: &Credentials) -> Result<Self> {
        let invalid = || ClientError::Config(INVALID_URL.to_owned());
        if url.contains(['@', '?', '#', ',']) {
            return Err(invalid());
        }

        let url: Uri = url.trim().parse().map_err(|_| invalid())?;
        let authority = url.authority().ok_or_else(invalid)?;
        let (tls, default_port) = match url.scheme_str() {
            Some("http") => (None, 80),
            Some("https") => (Some(credentials.registry_tls()?), 443),
            _ => return Err(invalid()),
        };
        let port = if authority.as_str() == authority.host() {
            default_port
        } else {
            authority.port_u16().ok_or_else(invalid)?
        };

        Ok(Self {
            address: format!("{}:{port}", authority.host()),
            authority: authority.to_string(),
            base_path: url.path().trim_end_matches('/').to_owned(),
            tls,
            login: credentials.registry_login.clone(),
            idle: Mutex::default(),
            pacer: Arc::default(),
        })
    }

    /// Returns the JSON at `path`, which is relative to the registry's URL and may have a query. Repeats a request that
    /// the registry refuses as busy, after the pause that it asks for.
    pub async fn get(&self, path: &str) -> Result<Value> {
        for _ in 1..REGISTRY_ATTEMPTS_MAX {
            match self.attempt(path).await {
                Err(ClientError::Http { status, .. }) if is_busy(status) => {}
                outcome => return outcome,
            }
        }

        self.attempt(path).await
    }

    /// Percent-encodes a subject for use in a path or a query.
    #[must_use]
    pub fn escape(segment: &str) -> String {
        let mut escaped = String::new();
        for byte in segment.bytes() {
            if byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) {
                escaped.push(char::from(byte));
            } else {
                escaped.push_str(&format!("%{byte:02X}"));
            }
        }

        escaped
    }

    async fn attempt(&self, path: &str) -> Result<Value> {
        self.pacer.wait().await;

        let idle = self.idle.lock().take();
        if let Some(channel) = idle {
            match within(
                REQUEST_TIMEOUT,
                &self.address,
                Box::pin(self.exchange(channel, path)),
            )
            .await
            {
                // Servers close idle connections.
                Err(ClientError::Unreachable { .. }) => {}
                outcome => return outcome,
            }
        }

        let channel = within(CONNECT_TIMEOUT, &self.address, Box::pin(self.connect())).await?;
        within(
            REQUEST_TIMEOUT,
            &self.address,
            Box::pin(self.exchange(channel, path)),
        )
        .await
    }

    async fn connect(&self) -> Result<Channel> {
        let stream = tls::connect(&self.address, self.tls.clone())
            .await
            .map_err(|error| ClientError::from_io(&self.address, &error))?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream))
            .await
            .map_err(|error| self.failure(error))?;

        let mut driver = JoinSet::new();
        driver.spawn(connection);
        Ok(Channel {
            sender,
            _driver: driver,
        })
    }

    async fn exchange(&self, mut channel: Channel, path: &str) -> Result<Value> {
        let failed = |error| self.failure(error);
        let request = self.request(path)?;
        channel.sender.ready().await.map_err(failed)?;
        let mut response = channel.sender.send_request(request).await.map_err(failed)?;
        if is_busy(response.status().as_u16()) {
            let pause = retry_after(response.headers()).unwrap_or_default();
            if response.status() == StatusCode::TOO_MANY_REQUESTS {
                self.pacer.refused(pause);
            } else {
                self.pacer.pause(pause);
            }
        }

        let budget = Budget::new(REGISTRY_BYTES_MAX);
        let mut body = Vec::new();
        while let Some(frame) = response.frame().await {
            if let Some(data) = frame.map_err(failed)?.data_ref() {
                budget.charge(data.len())?;
                body.extend_from_slice(data);
            }
        }
        *self.idle.lock() = Some(channel);

        let json = parse(&body);
        if response.status() == StatusCode::OK {
            return json;
        }

        let json = json.unwrap_or_default();
        let message = match response.status().as_u16() {
            300..=399 => Some("links follow no redirect. Give the registry's final URL"),
            401 | 403 => Some("check basic.auth.user.info in the link's credentials"),
            // The server's text could quote the login.
            _ => json["message"].as_str().filter(|_| self.login.is_none()),
        };
        Err(ClientError::Http {
            status: response.status().as_u16(),
            code: json["error_code"].as_i64(),
            message: message.map(printable),
        })
    }

    fn request(&self, path: &str) -> Result<Request<Empty<Bytes>>> {
        let mut request = Request::get(format!(
            "{}/{}",
            self.base_path,
            path.trim_start_matches('/')
        ))
        .header(header::HOST, &self.authority)
        .header(header::USER_AGENT, CLIENT_ID)
        .header(
            header::ACCEPT,
            "application/vnd.schemaregistry.v1+json, application/json",
        );
        if let Some(login) = &self.login {
            request = request.header(
                header::AUTHORIZATION,
                format!("Basic {}", STANDARD.encode(login.expose())),
            );
        }

        request.body(Empty::new()).map_err(|_| {
            ClientError::Malformed(format!("`{}` is not a valid path", printable(path)))
        })
    }

    fn failure(&self, error: hyper::Error) -> ClientError {
        ClientError::from_io(&self.address, &std::io::Error::other(error))
    }
}

/// Returns whether an HTTP status asks the client to slow down.
const fn is_busy(status: u16) -> bool {
    matches!(status, 429 | 503)
}

fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(header::RETRY_AFTER)?.to_str().ok()?;
    text.trim().parse().ok().map(Duration::from_secs)
}

/// Parses JSON after estimating its decoded size, because an object of seven bytes takes hundreds in memory.
fn parse(body: &[u8]) -> Result<Value> {
    let mut decoded_bytes = body.len();
    let mut is_in_string = false;
    let mut bytes = body.iter();

    while let Some(byte) = bytes.next() {
        match (byte, is_in_string) {
            (b'"', _) => is_in_string = !is_in_string,
            (b'\\', true) => _ = bytes.next(),
            (b'{', false) => decoded_bytes += OBJECT_BYTES,
            (b'[' | b',', false) => decoded_bytes += ELEMENT_BYTES,
            _ => {}
        }
    }

    Budget::new(CALL_BYTES_MAX).charge(decoded_bytes)?;
    serde_json::from_slice(body).map_err(|error| {
        ClientError::Malformed(format!("the schema registry's JSON is invalid: {error}"))
    })
}

const OBJECT_BYTES: usize = 768;
const ELEMENT_BYTES: usize = 160;

const INVALID_URL: &str = "the schema registry's URL must have the form http[s]://HOST[:PORT][/PATH]. Put a login \
    into the link's credentials file, as basic.auth.user.info";
