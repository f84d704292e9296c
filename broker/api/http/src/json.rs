//! JSON request and response bodies, and errors in the format of Confluent's registry: a numeric code and a message.

use crate::limits;
use axum::body::Body;
use axum::extract::{FromRequest, FromRequestParts, Path, Query, Request};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode, Uri, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use raftline_services::admission::permissions::Denial;
use raftline_services::cluster::{Reason, Refused};
use raftline_services::schemas::SchemaRefusal;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize};
use std::borrow::Cow;

/// A JSON response with the schema registry's media type.
pub(crate) struct RegistryJson<T>(pub(super) T);

/// Initial capacity of a response buffer. Most schemas fit in it without a reallocation.
const RESPONSE_BYTES_HINT: usize = 8 << 10;

const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";

/// The supported media types of requests and responses, in order of preference.
const MEDIA_TYPES: [&str; 3] = [
    MEDIA_TYPE,
    "application/vnd.schemaregistry+json",
    "application/json",
];

/// Runs the request and sets the response's media type from the `Accept` header. Returns 406 if the client accepts none
/// of the supported types.
pub(crate) async fn negotiate_media_type(request: Request, next: Next) -> Response {
    let said = request
        .headers()
        .get_all(header::ACCEPT)
        .iter()
        .filter_map(|value| value.to_str().ok());
    let ranges: Vec<String> = said
        .flat_map(|value| value.split(','))
        .map(str::to_ascii_lowercase)
        .collect();
    let wants = |kind: &&str| {
        ranges.iter().any(|range| {
            let (range, weight) = range.split_once(';').unwrap_or((range, ""));
            let is_excluded = weight
                .trim()
                .strip_prefix("q=")
                .is_some_and(|q| q.parse() == Ok(0.0_f32));
            ["*/*", "application/*", kind].contains(&range.trim()) && !is_excluded
        })
    };

    let Some(kind) = MEDIA_TYPES
        .into_iter()
        .find(|kind| ranges.is_empty() || wants(kind))
    else {
        let text = format!(
            "HTTP 406 Not Acceptable: the supported media types are {}",
            MEDIA_TYPES.join(", ")
        );
        return HttpError::new(StatusCode::NOT_ACCEPTABLE, 406, text).into_response();
    };

    let mut response = next.run(request).await;
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}

impl<T: Serialize> IntoResponse for RegistryJson<T> {
    fn into_response(self) -> Response {
        let mut body = Vec::with_capacity(RESPONSE_BYTES_HINT);
        match serde_json::to_writer(&mut body, &self.0) {
            Ok(()) => (
                [(header::CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE))],
                body,
            )
                .into_response(),
            Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
        }
    }
}

/// Streams a JSON array one item at a time, as fast as the client reads, so that the whole array is never in memory.
pub(crate) fn stream_json_array<T: Serialize>(
    all: impl Iterator<Item = T> + Send + 'static,
) -> Response {
    let mut between = "[";
    let item = move |item: T| {
        let mut text = std::mem::replace(&mut between, ",").as_bytes().to_vec();
        serde_json::to_writer(&mut text, &item)?;
        Ok::<_, serde_json::Error>(Bytes::from(text))
    };
    let mut all = all.map(item).peekable();
    let end = if all.peek().is_none() { "[]" } else { "]" };
    let parts = all.chain(std::iter::once(Ok(Bytes::from_static(end.as_bytes()))));

    (
        [(header::CONTENT_TYPE, MEDIA_TYPE)],
        Body::from_stream(tokio_stream::iter(parts)),
    )
        .into_response()
}

/// Parses a boolean query parameter case-insensitively, because Python clients send `True`.
pub(crate) fn flag<'de, D: Deserializer<'de>>(from: D) -> Result<bool, D::Error> {
    let text = <Cow<'de, str>>::deserialize(from)?;
    match () {
        () if text.is_empty() => Ok(false),
        () if text.eq_ignore_ascii_case("true") => Ok(true),
        () if text.eq_ignore_ascii_case("false") => Ok(false),
        () => Err(D::Error::custom(format!(
            "\"{text}\" is neither true nor false"
        ))),
    }
}

/// An HTTP error response, with the registry's numeric error code.
#[derive(Debug)]
pub(crate) struct HttpError {
    status: StatusCode,
    code: u32,
    pub(crate) message: String,
}

impl HttpError {
    pub(crate) fn new(status: StatusCode, code: u32, message: impl Into<String>) -> Self {
        Self {
            status,
            code,
            message: message.into(),
        }
    }

    /// Builds a 400 error, for a request that cannot be parsed.
    pub(crate) fn malformed(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, 400, message)
    }

    /// Builds a 422 error, for a well-formed request that cannot be carried out.
    pub(crate) fn unprocessable(code: u32, message: impl Into<String>) -> Self {
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, code, message)
    }
}

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        #[derive(Serialize)]
        struct ErrorBody {
            error_code: u32,
            message: String,
        }

        (
            self.status,
            RegistryJson(ErrorBody {
                error_code: self.code,
                message: self.message,
            }),
        )
            .into_response()
    }
}

impl From<SchemaRefusal> for HttpError {
    fn from(found: SchemaRefusal) -> Self {
        let (status, code) = match &found {
            SchemaRefusal::SubjectNotFound(_) => (StatusCode::NOT_FOUND, 40401),
            SchemaRefusal::VersionNotFound(_) => (StatusCode::NOT_FOUND, 40402),
            SchemaRefusal::SchemaNotFound(_) => (StatusCode::NOT_FOUND, 40403),
            SchemaRefusal::SubjectDeleted(_) => (StatusCode::NOT_FOUND, 40404),
            SchemaRefusal::SubjectNotDeleted(_) => (StatusCode::NOT_FOUND, 40405),
            SchemaRefusal::VersionDeleted(..) => (StatusCode::NOT_FOUND, 40406),
            SchemaRefusal::VersionNotDeleted(..) => (StatusCode::NOT_FOUND, 40407),
            SchemaRefusal::NoCompatibility(_) => (StatusCode::NOT_FOUND, 40408),
            SchemaRefusal::NoMode(_) => (StatusCode::NOT_FOUND, 40409),
            SchemaRefusal::Incompatible { .. } => (StatusCode::CONFLICT, 409),
            SchemaRefusal::InvalidSchema(_) => (StatusCode::UNPROCESSABLE_ENTITY, 42201),
            SchemaRefusal::NotPermitted(_) => (StatusCode::UNPROCESSABLE_ENTITY, 42205),
            SchemaRefusal::Referenced(_) => (StatusCode::UNPROCESSABLE_ENTITY, 42206),
            SchemaRefusal::InvalidSubject(_) => (StatusCode::UNPROCESSABLE_ENTITY, 42208),
            // Clients retry a 500, and a full registry stays full.
            SchemaRefusal::Undecided(refused) if refused.reason == Reason::LimitExceeded => {
                (StatusCode::UNPROCESSABLE_ENTITY, 42205)
            }
            SchemaRefusal::Undecided(refused) => {
                let code = match refused.reason {
                    Reason::OutcomeUnknown => 50002,
                    Reason::NotLeader => 50003,
                    _ => 50001,
                };
                (StatusCode::INTERNAL_SERVER_ERROR, code)
            }
            SchemaRefusal::UnexpectedReply | SchemaRefusal::Failed(_) => {
                (StatusCode::INTERNAL_SERVER_ERROR, 50001)
            }
        };

        Self::new(status, code, found.to_string())
    }
}

/// Extracts the query string, and reports errors in the registry's format.
pub(crate) struct QueryParams<T>(pub(super) T);

impl<S: Sync, T: DeserializeOwned> FromRequestParts<S> for QueryParams<T> {
    type Rejection = HttpError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, HttpError> {
        let read = Query::try_from_uri(&parts.uri);
        read.map(|Query(params)| Self(params))
            .map_err(|error| HttpError::malformed(error.body_text()))
    }
}

/// Extracts the path parameters, and reports errors in the registry's format.
pub(crate) struct PathParams<T>(pub(super) T);

impl<S: Send + Sync, T: DeserializeOwned + Send> FromRequestParts<S> for PathParams<T> {
    type Rejection = HttpError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, HttpError> {
        let read = Path::<T>::from_request_parts(parts, state).await;
        read.map(|Path(place)| Self(place))
            .map_err(|error| HttpError::malformed(error.body_text()))
    }
}

/// A response that contains only a schema's text.
pub(crate) struct SchemaText(pub(super) String);

impl IntoResponse for SchemaText {
    fn into_response(self) -> Response {
        ([(header::CONTENT_TYPE, MEDIA_TYPE)], self.0).into_response()
    }
}

/// Extracts a request body that must be a JSON object.
pub(crate) struct JsonBody<T>(pub(super) T);

impl<S: Send + Sync, T: DeserializeOwned> FromRequest<S> for JsonBody<T> {
    type Rejection = HttpError;

    async fn from_request(request: Request, _: &S) -> Result<Self, HttpError> {
        let bytes = object_bytes(request).await?;
        let read = serde_json::from_slice(&bytes);
        read.map(Self)
            .map_err(|error| HttpError::malformed(format!("invalid JSON body: {error}")))
    }
}

/// Reads a body that must be a JSON object. It is not generic, so that it is compiled once for all types of body.
async fn object_bytes(request: Request) -> Result<Bytes, HttpError> {
    let kind = request
        .headers()
        .get(header::CONTENT_TYPE)
        .map(|kind| kind.to_str().unwrap_or_default());
    let kind = kind
        .and_then(|kind| kind.split(';').next())
        .map(|kind| kind.trim().to_ascii_lowercase());
    if let Some(kind) = kind
        && !MEDIA_TYPES.contains(&kind.as_str())
        && kind != "application/octet-stream"
    {
        let text = format!(
            "HTTP 415 Unsupported Media Type: send the body with the header Content-Type: {MEDIA_TYPE}"
        );
        return Err(HttpError::new(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            415,
            text,
        ));
    }

    let bytes = Bytes::from_request(request, &())
        .await
        .map_err(|error| match error.status() {
            StatusCode::PAYLOAD_TOO_LARGE => HttpError::new(
                StatusCode::PAYLOAD_TOO_LARGE,
                413,
                format!(
                    "the body exceeds the limit of {} bytes",
                    limits::HTTP_BODY_BYTES_MAX
                ),
            ),
            _ => HttpError::malformed(error.body_text()),
        })?;

    if bytes
        .trim_ascii_start()
        .first()
        .is_some_and(|first| *first != b'{')
    {
        return Err(HttpError::malformed(
            "invalid JSON body: it must be an object",
        ));
    }

    Ok(bytes)
}

pub(crate) async fn no_such_path(uri: Uri) -> HttpError {
    let text = format!(
        "HTTP 404 Not Found: nothing is served at {}; the schema registry begins at /subjects",
        uri.path()
    );
    HttpError::new(StatusCode::NOT_FOUND, 404, text)
}

pub(crate) async fn no_such_method(method: Method, uri: Uri) -> HttpError {
    let text = format!(
        "HTTP 405 Method Not Allowed: {} does not take {method}",
        uri.path()
    );
    HttpError::new(StatusCode::METHOD_NOT_ALLOWED, 405, text)
}

impl From<Refused> for HttpError {
    fn from(refused: Refused) -> Self {
        match refused.reason {
            Reason::NotLeader | Reason::OutcomeUnknown | Reason::Busy => {
                Self::new(StatusCode::SERVICE_UNAVAILABLE, 503, refused.text)
            }
            Reason::UnknownTopic => Self::new(StatusCode::NOT_FOUND, 404, refused.text),
            _ => Self::unprocessable(422, refused.text),
        }
    }
}

impl From<Denial> for HttpError {
    fn from(Denial(why): Denial) -> Self {
        Self::new(StatusCode::FORBIDDEN, 40301, why)
    }
}
