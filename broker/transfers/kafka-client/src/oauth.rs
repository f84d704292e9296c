//! Gets access tokens from an OAuth token server, with the client credentials grant (RFC 6749, section 4.4).
//!
//! No error is `Malformed` or `Oversized`, because a fetcher blames those on a partition, and stops it.

mod cache;

use crate::connection::within;
use crate::error::ClientError;
use crate::limits::{SESSION_MAX, TOKEN_LIFETIME_DEFAULT, TOKEN_RESPONSE_BYTES_MAX, TOKEN_TIMEOUT};
use crate::url::percent_encode;
use crate::wire::{CLIENT_ID, Result};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cache::{Token, TokenCache};
use hyper::{Request, StatusCode, Uri, header};
use raftline_common::untrusted::excerpt;
use raftline_http_client::{Client, Error as HttpError};
use raftline_security::Secret;
use raftline_security::rustls::ClientConfig;
use serde_json::Value;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// A client of one token server. It follows no redirect, which could lead the client secret to another host.
pub(crate) struct TokenClient {
    url: Uri,
    /// The words by which errors name the server. They omit the URL's path and query.
    server: String,
    /// `ID:SECRET`.
    client_login: Secret,
    form: String,
    http: Client,
    /// The lock is held during a request, so that all connections share that request.
    cache: Mutex<TokenCache>,
}

impl TokenClient {
    /// Creates a client without connecting. `client_login` is `ID:SECRET`.
    pub(crate) fn new(
        url: Uri,
        tls: &ClientConfig,
        client_login: Secret,
        scope: Option<&str>,
    ) -> Self {
        let mut form = "grant_type=client_credentials".to_owned();
        if let Some(scope) = scope {
            form.push_str("&scope=");
            form.push_str(&percent_encode(scope));
        }

        let authority = url.authority().map_or("", |authority| authority.as_str());
        let server = server_name(authority);

        Self {
            url,
            server,
            client_login,
            form,
            http: Client::new(tls, TOKEN_TIMEOUT / 2),
            cache: Mutex::default(),
        }
    }

    /// Returns the cached token, or requests one.
    pub(crate) async fn token(&self) -> Result<Secret> {
        let mut cache = self.cache.lock().await;
        if let Some(outcome) = cache.get(Instant::now()) {
            return outcome;
        }

        let outcome = within(TOKEN_TIMEOUT, &self.server, Box::pin(self.exchange())).await;
        cache.store(outcome, Instant::now())
    }

    /// Replaces the token early, because the source has rejected it.
    pub(crate) fn note_rejection(&self) {
        // A locked cache is being renewed, or learns of the next rejection.
        if let Ok(mut cache) = self.cache.try_lock() {
            cache.note_rejection();
        }
    }

    async fn exchange(&self) -> Result<Token> {
        let requested_at = Instant::now();
        let request = self.request()?;
        let mut response = self
            .http
            .send(request, TOKEN_TIMEOUT)
            .await
            .map_err(|error| self.transport_error(&error))?;

        // An error page may be large, and its status says enough.
        let status = response.head.status;
        let body = response.read(TOKEN_RESPONSE_BYTES_MAX).await;
        if status != StatusCode::OK {
            let json = parse(&body.unwrap_or_default());
            return Err(self.status_error(status.as_u16(), &json));
        }

        let body = body.map_err(|error| self.transport_error(&error))?;
        let json = parse(&body);

        // A control character would end the token's field in the SASL message.
        let value = json["access_token"].as_str().unwrap_or_default();
        if value.is_empty() || !value.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(self.refusal(format!("it returned no valid access_token. {CHECK_URL}")));
        }

        Ok(Token {
            value: Secret::new(value),
            requested_at,
            expiry: requested_at + lifetime(&json["expires_in"]),
        })
    }

    fn request(&self) -> Result<Request<String>> {
        let authorization = format!("Basic {}", STANDARD.encode(self.client_login.expose()));

        Request::post(self.url.clone())
            .header(header::USER_AGENT, CLIENT_ID)
            .header(header::ACCEPT, "application/json")
            .header(header::AUTHORIZATION, authorization)
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(self.form.clone())
            .map_err(|error| self.refusal(error.to_string()))
    }

    fn transport_error(&self, error: &HttpError) -> ClientError {
        match error {
            HttpError::Network { address, cause } => ClientError::Unreachable {
                address: server_name(address),
                cause: excerpt(cause),
            },
            HttpError::Tls { address, cause } => ClientError::Tls {
                address: server_name(address),
                cause: excerpt(cause),
            },
            HttpError::Timeout { address } => ClientError::Timeout {
                address: server_name(address),
            },
            HttpError::Url | HttpError::Oversized { .. } => {
                self.refusal(format!("{error}. {CHECK_URL}"))
            }
        }
    }

    fn status_error(&self, status: u16, json: &Value) -> ClientError {
        // Any other text of the server could quote the client secret.
        let mut cause = format!("it returned HTTP status {status}");
        if let Some(code) = json["error"].as_str()
            && ERROR_CODES.contains(&code)
        {
            cause.push_str(&format!(" ({code})"));
        }

        match status {
            408 | 429 | 500.. => ClientError::Unreachable {
                address: self.server.clone(),
                cause,
            },
            300..=399 => self.refusal(format!(
                "{cause}, and links follow no redirect. Give the final URL"
            )),
            400 | 401 | 403 => self.refusal(format!(
                "{cause}. Check the client id, the client secret and the scope"
            )),
            _ => self.refusal(format!("{cause}. {CHECK_URL}")),
        }
    }

    fn refusal(&self, cause: String) -> ClientError {
        ClientError::Login {
            address: self.server.clone(),
            cause,
        }
    }
}

fn server_name(address: &str) -> String {
    format!("the token server {}", excerpt(address))
}

/// Returns `null` for a body that is not JSON.
fn parse(body: &[u8]) -> Value {
    serde_json::from_slice(body).unwrap_or_default()
}

/// Reads `expires_in`, which is optional. Microsoft Entra's older endpoint sends it as a string.
fn lifetime(expires_in: &Value) -> Duration {
    let seconds: Option<u64> = match expires_in.as_str() {
        Some(text) => text.parse().ok(),
        None => expires_in.as_u64(),
    };

    seconds
        .map_or(TOKEN_LIFETIME_DEFAULT, Duration::from_secs)
        .min(SESSION_MAX)
}

const CHECK_URL: &str = "Check sasl.oauthbearer.token.endpoint.url";

/// The error codes of RFC 6749, section 5.2.
const ERROR_CODES: [&str; 6] = [
    "invalid_request",
    "invalid_client",
    "invalid_grant",
    "unauthorized_client",
    "unsupported_grant_type",
    "invalid_scope",
];
