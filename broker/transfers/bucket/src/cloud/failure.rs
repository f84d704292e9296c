//! Classifies failed requests. A URL or a response's body can contain secrets, so messages quote only the store's own
//! explanation, and not for wrong credentials.

use crate::CloudLocation;
use crate::limits::STORE_MESSAGE_CHARS_MAX;
use hyper::http::response::Parts;
use raftline_http_client as http_client;
use raftline_tiering::bucket::BucketError;
use std::error::Error;
use std::time::Duration;

/// The cause of a failed request, with the next step.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("the object does not exist")]
    MissingObject,
    #[error("the object does not have the requested range")]
    WrongRange,
    #[error("the bucket does not exist. Create it, or correct --bucket")]
    MissingBucket,
    #[error("the credentials are wrong or have expired ({0}). Check --bucket-credentials")]
    Credentials(String),
    #[error(
        "permission is denied ({0}). Check the credentials, and allow them to read, write, list and delete objects"
    )]
    Permission(String),
    #[error(
        "the store kept the object. Check the permission to delete, and the container's immutability policy"
    )]
    NotDeleted,
    #[error("the bucket is in another region. Set --bucket-region {0}")]
    Region(String),
    #[error("this machine's clock differs too much from the store's. Synchronize it")]
    Clock,
    #[error(
        "the request was rejected ({0}). Check --bucket, --bucket-endpoint and --bucket-region"
    )]
    Rejected(String),
    #[error(
        "the store refused the request ({0}). Check the bucket's settings and the --bucket options"
    )]
    BadRequest(String),
    #[error(
        "TLS failed with {0}. Check the scheme of --bucket-endpoint, and give a private CA with --bucket-ca"
    )]
    Tls(String),
    #[error("no response from {0}. Check that the store is running and reachable")]
    Network(String),
    #[error("the store is failing or overloaded ({0})")]
    Server(String),
    /// The store asks for fewer requests, and perhaps for a pause.
    #[error("the store is failing or overloaded ({0})")]
    Throttled(String, Option<Duration>),
    #[error("the response is too large")]
    Oversized,
    #[error("the request got no valid response. Check --bucket-endpoint and --bucket-credentials")]
    Unexpected,
}

impl Failure {
    /// Classifies an error response by its status and by the error code of the store's API.
    pub(super) fn of_response(address: &str, head: &Parts, body: &[u8]) -> Self {
        let body = String::from_utf8_lossy(body);
        let code = field(head, "x-ms-error-code", &body, "Code").unwrap_or_default();
        let region = field(head, "x-amz-bucket-region", &body, "Region");
        let status = head.status.as_u16();
        let summary = format!("{address} returned HTTP {status} {code}")
            .trim_end()
            .to_owned();
        let explained = match explanation(&body) {
            Some(message) => format!("{summary}: {message}"),
            None => summary.clone(),
        };

        match (status, code) {
            // A 404 without one of these codes may come from any web server, and says nothing about the object.
            (404, "NoSuchKey" | "BlobNotFound") => Self::MissingObject,
            (404, "NoSuchBucket" | "ContainerNotFound") => Self::MissingBucket,
            (416, _) => Self::WrongRange,
            (_, "RequestTimeTooSkewed") => Self::Clock,
            (301 | 307, _) | (_, "AuthorizationHeaderMalformed") => region
                .map_or(Self::Rejected(summary), |region| {
                    Self::Region(region.to_owned())
                }),
            _ if status == 401 || CREDENTIAL_CODES.contains(&code) => Self::Credentials(summary),
            (403, _) => Self::Permission(explained),
            (501, _) => Self::BadRequest(explained),
            (429 | 503, _) => Self::Throttled(explained, http_client::retry_after(&head.headers)),
            (408 | 409 | 500.., _)
            | (_, "RequestTimeout" | "IncompleteBody" | "XAmzContentSHA256Mismatch") => {
                Self::Server(explained)
            }
            (400, _) => Self::BadRequest(explained),
            _ => Self::Rejected(explained),
        }
    }

    pub(super) fn into_error(
        self,
        action: &str,
        location: &CloudLocation,
        key: String,
    ) -> BucketError {
        let message = format!("cannot {action} the bucket {location}: {self}");

        match self {
            Self::MissingObject => BucketError::Missing { key },
            Self::WrongRange => BucketError::Corrupt { key },
            Self::MissingBucket
            | Self::Credentials(_)
            | Self::Permission(_)
            | Self::Region(_)
            | Self::Clock
            | Self::Rejected(_)
            | Self::BadRequest(_)
            | Self::Tls(_) => BucketError::Misconfigured(message),
            Self::NotDeleted
            | Self::Network(_)
            | Self::Server(_)
            | Self::Throttled(..)
            | Self::Oversized
            | Self::Unexpected => BucketError::Unavailable(message),
        }
    }
}

impl From<http_client::Error> for Failure {
    fn from(error: http_client::Error) -> Self {
        match error {
            http_client::Error::Url => Self::Unexpected,
            http_client::Error::Tls { .. } => Self::Tls(error.to_string()),
            http_client::Error::Network { .. } | http_client::Error::Timeout { .. } => {
                Self::Network(error.to_string())
            }
            http_client::Error::Oversized { .. } => Self::Oversized,
        }
    }
}

impl From<object_store::Error> for Failure {
    /// Recovers the transport's failure from the errors that wrap it.
    fn from(error: object_store::Error) -> Self {
        std::iter::successors(error.source(), |&cause| cause.source())
            .find_map(|cause| cause.downcast_ref::<Self>())
            .cloned()
            .unwrap_or(Self::Unexpected)
    }
}

/// Reads an identifier from a header, or else from an element of an XML body.
fn field<'a>(head: &'a Parts, header: &str, body: &'a str, element: &str) -> Option<&'a str> {
    let value = match head.headers.get(header) {
        Some(value) => value.to_str().ok()?,
        None => {
            body.split_once(&format!("<{element}>"))?
                .1
                .split_once('<')?
                .0
        }
    };
    let is_identifier = value
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');

    (is_identifier && (1..=64).contains(&value.len())).then_some(value)
}

/// Returns the first line of an XML body's `Message`, as printable ASCII. Azure's further lines differ each time.
fn explanation(body: &str) -> Option<String> {
    let (_, rest) = body.split_once("<Message>")?;
    let line = rest.split(['<', '\r', '\n']).next()?;
    let line = line.replace("&quot;", "\"").replace("&apos;", "'");

    let printable = line
        .chars()
        .filter(|letter| letter.is_ascii_graphic() || *letter == ' ');
    let message: String = printable.take(STORE_MESSAGE_CHARS_MAX).collect();
    let message = message.trim().trim_end_matches('.');

    (!message.is_empty()).then(|| message.to_owned())
}

const CREDENTIAL_CODES: [&str; 8] = [
    "AuthenticationFailed",
    "ExpiredToken",
    "InvalidAccessKeyId",
    "InvalidAuthenticationInfo",
    "InvalidIdentityToken",
    "InvalidToken",
    "InvalidTokenId",
    "SignatureDoesNotMatch",
];
