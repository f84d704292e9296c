//! Reads from the HTTP API of the source's schema registry.

mod pacer;

pub(crate) use pacer::Pacer;

use crate::connection::within;
use crate::credentials::{Credentials, tls};
use crate::error::ClientError;
use crate::limits::{
    CALL_BYTES_MAX, CONNECT_TIMEOUT, REGISTRY_ATTEMPTS_MAX, REGISTRY_BYTES_MAX, REQUEST_TIMEOUT,
};
use crate::wire::{Budget, CLIENT_ID, Result};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::{Request, StatusCode, Uri, header};
use raftline_common::untrusted::excerpt;
use raftline_http_client::Client;
use raftline_security::Secret;
use serde_json::Value;
use std::sync::Arc;

/// A client of one schema registry. It follows no redirect, which could lead the login to another host.
pub struct RegistryClient {
    base_url: String,
    login: Option<Secret>,
    http: Client,
    pub(crate) pacer: Arc<Pacer>,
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
        let tls = match url.scheme_str() {
            Some("http") => tls::system_config(),
            Some("https") => credentials.registry_tls()?,
            _ => return Err(invalid()),
        };
        if authority.as_str() != authority.host() && authority.port_u16().is_none() {
            return Err(invalid());
        }

        Ok(Self {
            base_url: url.to_string().trim_end_matches('/').to_owned(),
            login: credentials.registry_login.clone(),
            http: Client::new(&tls, CONNECT_TIMEOUT),
            pacer: Arc::default(),
        })
    }

    /// Returns the JSON at `path`, which is relative to the registry's URL and may have a query. Repeats a request that
    /// the registry refuses as busy, after the pause that it asks for.
    pub async fn get(&self, path: &str) -> Result<Value> {
        for attempt in 1..REGISTRY_ATTEMPTS_MAX {
            match self.attempt(path).await {
                // Servers close idle connections.
                Err(ClientError::Unreachable { .. }) if attempt == 1 => {}
                Err(ClientError::Http { status, .. }) if is_busy(status) => {}
                outcome => return outcome,
            }
        }

        self.attempt(path).await
    }

    async fn attempt(&self, path: &str) -> Result<Value> {
        self.pacer.wait().await;

        let exchange = Box::pin(self.exchange(path));
        within(CONNECT_TIMEOUT + REQUEST_TIMEOUT, &self.base_url, exchange).await
    }

    async fn exchange(&self, path: &str) -> Result<Value> {
        let request = self.request(path)?;
        let mut response = self.http.send(request, REQUEST_TIMEOUT).await?;
        let status = response.head.status;
        if is_busy(status.as_u16()) {
            let pause =
                raftline_http_client::retry_after(&response.head.headers).unwrap_or_default();
            if status == StatusCode::TOO_MANY_REQUESTS {
                self.pacer.refused(pause);
            } else {
                self.pacer.pause(pause);
            }
        }

        let body = response.read(REGISTRY_BYTES_MAX).await?;

        let json = parse(&body);
        if status == StatusCode::OK {
            return json;
        }

        let json = json.unwrap_or_default();
        let message = match status.as_u16() {
            300..=399 => Some("links follow no redirect. Give the registry's final URL"),
            401 | 403 => Some("check basic.auth.user.info in the link's credentials"),
            // The server's text could quote the login.
            _ => json["message"].as_str().filter(|_| self.login.is_none()),
        };
        Err(ClientError::Http {
            status: status.as_u16(),
            code: json["error_code"].as_i64(),
            message: message.map(excerpt),
        })
    }

    fn request(&self, path: &str) -> Result<Request<String>> {
        let url = format!("{}/{}", self.base_url, path.trim_start_matches('/'));
        let mut request = Request::get(url)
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

        request
            .body(String::new())
            .map_err(|_| ClientError::Malformed(format!("`{}` is not a valid path", excerpt(path))))
    }
}

/// Returns whether an HTTP status asks the client to slow down.
const fn is_busy(status: u16) -> bool {
    matches!(status, 429 | 503)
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
