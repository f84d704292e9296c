//! A minimal client of the HTTP API, which opens one connection per request.

use serde_json::Value;
use std::fmt::Display;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// A client for the HTTP listener at this address.
#[derive(Clone, Debug)]
pub struct HttpClient(pub String);

/// An HTTP response. The headers are in lower case.
#[derive(Clone, Debug, PartialEq)]
pub struct HttpResponse {
    pub status: u16,
    pub headers: String,
    pub body: String,
}

impl HttpResponse {
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// Returns the HTTP status and the registry's error code.
    pub fn code(&self) -> (u16, u64) {
        (
            self.status,
            self.json()["error_code"].as_u64().unwrap_or_default(),
        )
    }
}

impl HttpClient {
    /// Sends raw bytes, and reads until the connection is closed.
    pub async fn raw(&self, bytes: &[u8]) -> String {
        let mut stream = TcpStream::connect(&self.0).await.unwrap();
        // The broker may answer an oversized request, and close the connection, before all of it is sent.
        let _ = stream.write_all(bytes).await;

        let mut answer = Vec::new();
        // The broker may reset the connection after a malformed request.
        let _ = stream.read_to_end(&mut answer).await;
        String::from_utf8_lossy(&answer).into_owned()
    }

    pub async fn ask(&self, method: &str, path: impl Display, body: &str) -> HttpResponse {
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: {}\r\nConnection: close\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            self.0,
            body.len()
        );
        let answer = self.raw(request.as_bytes()).await;
        let (headers, body) = answer
            .split_once("\r\n\r\n")
            .unwrap_or_else(|| panic!("no answer: {answer}"));
        let status = headers
            .split(' ')
            .nth(1)
            .and_then(|status| status.parse().ok())
            .unwrap();

        HttpResponse {
            status,
            headers: headers.to_lowercase(),
            body: body.to_owned(),
        }
    }

    pub async fn get(&self, path: impl Display) -> HttpResponse {
        self.ask("GET", path, "").await
    }

    /// Posts a schema.
    pub async fn send(&self, path: impl Display, schema: &Value) -> HttpResponse {
        self.ask("POST", path, &schema.to_string()).await
    }
}
