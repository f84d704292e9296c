//! Parses request headers and checks that the API and version are served.

use crate::api::{Api, NotServed, ServedApis};
use crate::wire::{Encoding, Input, WireError};
use bytes::Bytes;
use core::fmt;
use kafka_protocol::protocol::StrBytes;

/// The fields that precede the body of every request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    pub api: Api,
    /// The version of the body and of the response. Invariant: the listener serves it.
    pub version: i16,
    /// The client's number for the request, which the response repeats.
    pub correlation_id: i32,
    /// The name that the client chose, used for logs and quotas. At most 32,767 bytes.
    pub client_id: Option<StrBytes>,
}

/// A frame with a valid header, for a served API and version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    pub header: Header,
    /// The undecoded bytes after the header, for [`crate::messages::Body::decode`].
    pub body: Bytes,
}

/// Parses the header of a frame. The header has version 2 if the API version is flexible, and version 1 otherwise.
/// Header version 0 was used only between Kafka brokers.
///
/// # Errors
/// [`HeaderError`]. The caller must close the connection, except for [`HeaderError::ApiVersions`].
pub fn open(frame: &Bytes, served: ServedApis) -> Result<Request, HeaderError> {
    let mut input = Input::new(frame, Encoding::Fixed, 0);
    let key = input.i16()?;
    let version = input.i16()?;
    let correlation_id = input.i32()?;
    let api = match served.find(key, version) {
        Ok(api) => api,
        Err(NotServed::Version {
            api: Api::ApiVersions,
            version,
            ..
        }) => {
            return Err(HeaderError::ApiVersions {
                version,
                correlation_id,
            });
        }
        Err(refused) => return Err(HeaderError::NotServed(refused)),
    };

    // The client id has a fixed-width size even in flexible versions, so that any broker can read it.
    let client_id = input.optional_text()?;
    input.set_encoding(api.encoding(version));
    input.skip_tags()?;

    Ok(Request {
        header: Header {
            api,
            version,
            correlation_id,
            client_id,
        },
        body: input.rest(),
    })
}

/// The reason why a request header was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeaderError {
    /// An unsupported version of ApiVersions. Respond with [`crate::api_versions::unsupported`], and the client retries
    /// with an older version.
    ApiVersions {
        /// The version in the request header.
        version: i16,
        /// The id that the response must repeat.
        correlation_id: i32,
    },
    /// The API or its version is not served.
    NotServed(NotServed),
    /// The frame does not start with a valid header.
    Malformed(WireError),
}

impl From<WireError> for HeaderError {
    fn from(error: WireError) -> Self {
        Self::Malformed(error)
    }
}

impl fmt::Display for HeaderError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ApiVersions { version, .. } => {
                write!(formatter, "ApiVersions version {version} is not supported")
            }
            Self::NotServed(refused) => write!(formatter, "{refused}"),
            Self::Malformed(error) => write!(
                formatter,
                "the client sent a malformed Kafka request header. Check that it is a Kafka client, and \
                 that its security.protocol matches this listener. Detail: {error}"
            ),
        }
    }
}

impl core::error::Error for HeaderError {}

#[cfg(test)]
mod tests {
    use super::*;

    const SERVED: ServedApis =
        ServedApis::new(&[Api::Metadata.recommended(), Api::ApiVersions.recommended()]);

    /// Builds a frame from the key, the version, correlation id 7 and `rest`.
    fn frame(key: i16, version: i16, rest: &[u8]) -> Bytes {
        let mut frame = [key.to_be_bytes(), version.to_be_bytes()].concat();
        frame.extend_from_slice(&7_i32.to_be_bytes());
        frame.extend_from_slice(rest);
        frame.into()
    }

    #[test]
    fn header_versions_1_and_2_are_parsed() {
        let old = open(&frame(3, 8, &[0, 2, b'm', b'e', 1, 2]), SERVED).expect("version 1");
        let new = open(&frame(3, 9, &[0, 2, b'm', b'e', 1, 9, 1, 0, 1, 2]), SERVED)
            .expect("version 2 and a tag");
        for request in [&old, &new] {
            assert_eq!(
                (request.header.api, request.header.correlation_id),
                (Api::Metadata, 7)
            );
            assert_eq!(request.header.client_id.as_deref(), Some("me"));
            assert_eq!(request.body, [1, 2][..]);
        }

        let nameless = open(&frame(3, 8, &[0xff, 0xff]), SERVED).expect("null is a client id");
        assert_eq!((nameless.header.client_id, nameless.body.len()), (None, 0));
    }

    #[test]
    fn truncated_header_is_rejected() {
        let whole = frame(3, 9, &[0, 2, b'm', b'e', 1, 9, 1, 0]);
        for bytes in 0..whole.len() {
            let cut = open(&whole.slice(..bytes), SERVED);
            assert!(
                matches!(
                    cut,
                    Err(HeaderError::Malformed(WireError::Truncated { .. }))
                ),
                "{bytes}: {cut:?}"
            );
        }

        assert!(open(&whole, SERVED).is_ok());
    }

    #[test]
    fn tagged_fields_in_a_header_are_limited() {
        let header = |tags: u8| {
            // A null client id, a two-byte varint count, then empty tagged fields.
            let rest = [
                &[0xff, 0xff, tags | 0x80, 2][..],
                &[9, 0].repeat(256 + usize::from(tags)),
            ]
            .concat();
            open(&frame(3, 9, &rest), SERVED)
        };
        assert!(header(0).is_ok());

        let too_many = WireError::TooMany {
            found: 257,
            max: 256,
        };
        assert_eq!(header(1), Err(HeaderError::Malformed(too_many)));
    }

    #[test]
    fn unsupported_requests_are_rejected_and_api_versions_keeps_its_correlation_id() {
        let unknown = open(&frame(999, 0, &[]), SERVED);
        assert_eq!(
            unknown,
            Err(HeaderError::NotServed(NotServed::Api {
                key: 999,
                version: 0
            }))
        );
        assert!(matches!(
            open(&frame(3, 14, &[]), SERVED),
            Err(HeaderError::NotServed(_))
        ));

        for version in [-1, 6, 99] {
            let refused = HeaderError::ApiVersions {
                version,
                correlation_id: 7,
            };
            assert_eq!(open(&frame(18, version, &[]), SERVED), Err(refused));
        }

        let malformed = open(&frame(3, 0, &[0, 1, 0xff]), SERVED);
        assert_eq!(malformed, Err(HeaderError::Malformed(WireError::Text)));
    }
}
