//! Sends HTTP requests with a timeout on silence, a back-off and a bounded response. It follows no redirect, so a store
//! cannot send the broker to another host.

use super::failure::Failure;
use super::throttle::Throttle;
use crate::buffer::DownloadBuffer;
use crate::limits::{
    BATCH_RESPONSE_BYTES_MAX, CONNECT_TIMEOUT, ERROR_BYTES_MAX, RESPONSE_BYTES_MAX,
    RETRY_PAUSE_MAX, RETRY_PAUSE_MIN, RETRY_TIME, THROTTLED_RETRY_TIME, usual_time,
};
use backon::{ExponentialBuilder, Retryable};
use bytes::Bytes;
use hyper::StatusCode;
use hyper::header::{CONTENT_RANGE, RANGE};
use hyper::http::response::Parts;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use raftline_http_client::{Client, Error, Response};
use raftline_security::files::FileError;
use raftline_security::tls;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The HTTP client of `object_store`. Its clones share their connections.
#[derive(Clone, Debug)]
pub(super) struct Transport {
    client: Arc<Client>,
    throttle: Arc<Throttle>,
}

impl Transport {
    pub(super) fn new(ca_file: Option<&Path>) -> Result<Self, FileError> {
        let tls = tls::client_config(ca_file, None)?;
        Ok(Self {
            client: Arc::new(Client::new(&tls, CONNECT_TIMEOUT)),
            throttle: Arc::new(Throttle::new()),
        })
    }

    /// Sends a request, and repeats it after a failure that may pass. Every request is safe to repeat, because a key is
    /// never reused for other bytes.
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, Failure> {
        let backoff = ExponentialBuilder::new()
            .with_min_delay(RETRY_PAUSE_MIN)
            .with_max_delay(RETRY_PAUSE_MAX)
            .with_jitter()
            .without_max_times();

        let attempt = || self.throttled_attempt(request.clone());
        let began = Instant::now();
        let mut has_retried = false;
        let pause_after = move |failure: &Failure, pause: Option<Duration>| {
            let is_first = !std::mem::replace(&mut has_retried, true);
            let (pause, time) = match failure {
                Failure::Throttled(_, asked) => (pause.max(*asked)?, THROTTLED_RETRY_TIME),
                // A timeout has used up the time by itself.
                Failure::Network(_) | Failure::Server(_) if is_first => return pause,
                Failure::Network(_) | Failure::Server(_) => (pause?, RETRY_TIME),
                _ => return None,
            };

            (began.elapsed().saturating_add(pause) <= time).then_some(pause)
        };

        attempt.retry(backoff).adjust(pause_after).await
    }

    async fn throttled_attempt(&self, request: HttpRequest) -> Result<HttpResponse, Failure> {
        let _slot = self.throttle.admit().await;
        let outcome = self.attempt(request).await;

        if matches!(outcome, Err(Failure::Throttled(..))) {
            self.throttle.engage();
        }
        outcome
    }

    async fn attempt(&self, request: HttpRequest) -> Result<HttpResponse, Failure> {
        let silence_max = usual_time(request.body().content_length() as u64);
        let range = requested_range(&request);
        let is_batch = request
            .uri()
            .query()
            .is_some_and(|query| query.split('&').any(|pair| pair == "comp=batch"));

        let mut response = self.client.send(request, silence_max).await?;
        if !response.head.status.is_success() {
            let body = match response.read(ERROR_BYTES_MAX).await {
                Err(error @ Error::Timeout { .. }) => return Err(error.into()),
                body => body.unwrap_or_default(),
            };
            return Err(Failure::of_response(
                &response.address,
                &response.head,
                &body,
            ));
        }

        let body = match range {
            Some(range) => read_range(&mut response, range).await?,
            None => response.read(RESPONSE_BYTES_MAX).await?,
        };
        if is_batch && !is_safe_batch_response(&body) {
            return Err(Failure::Unexpected);
        }

        Ok(HttpResponse::from_parts(response.head, body.into()))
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

async fn read_range(response: &mut Response, range: Range<usize>) -> Result<Bytes, Failure> {
    check_range(&response.head, &range)?;

    let mut buffer = DownloadBuffer::zeroed(range.len());
    let mut unfilled = buffer.as_mut_slice();
    response.read_into(&mut unfilled).await?;

    if !unfilled.is_empty() {
        let cause = format!("{}: the download ended early", response.address);
        return Err(Failure::Network(cause));
    }
    Ok(buffer.freeze())
}
