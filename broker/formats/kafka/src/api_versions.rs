//! The ApiVersions handshake, which tells a client the supported APIs and versions (KIP-35, KIP-511).

use crate::api::{AdvertisedApi, Api, ServedApis};
use crate::error::ErrorCode;
use crate::wire::{Encoding, FrameWriter, Input, WireError};
use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;

/// The Kafka release whose client protocol the broker serves, as `inter.broker.protocol.version` spells it.
pub const KAFKA_VERSION: &str = "4.1-IV1";

/// The Kafka features that ApiVersions reports, and their levels. `metadata.version` 27 corresponds to
/// [`KAFKA_VERSION`].
pub const FEATURES: [(&str, i16); 4] = [
    ("group.version", 1),
    ("metadata.version", 27),
    ("transaction.version", 2),
    ("share.version", 2),
];

/// The epoch of [`FEATURES`]. Clients ignore a list with a lower epoch, so it must rise with every change.
const FEATURES_EPOCH: i64 = 2;

/// An ApiVersions request. It is decoded by hand because the `kafka-protocol` crate lacks version 5.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ApiVersionsRequest {
    version: i16,
    software_name: StrBytes,
    software_version: StrBytes,
    /// The cluster and the broker that the client meant to reach (KIP-1242).
    cluster_id: Option<StrBytes>,
    node_id: Option<i32>,
}

impl ApiVersionsRequest {
    /// Decodes a request body of a served version. Trailing bytes are ignored, as in Kafka.
    ///
    /// # Errors
    /// [`WireError`] if the body is malformed. The caller must close the connection.
    pub fn decode(version: i16, body: &Bytes) -> Result<Self, WireError> {
        let mut input = Input::new(body, Api::ApiVersions.encoding(version), 0);
        let mut request = Self {
            version,
            ..Self::default()
        };
        if version >= SOFTWARE_FROM {
            (request.software_name, request.software_version) = (input.text()?, input.text()?);
        }

        if version >= TARGET_FROM {
            request.cluster_id = input.optional_text()?;
            request.node_id = Some(input.i32()?).filter(|id| *id != -1);
        }
        input.skip_tags()?;
        Ok(request)
    }

    /// Validates the request for the broker `node_id`. `cluster_id` is empty while the broker does not know its cluster.
    ///
    /// Returns `REBOOTSTRAP_REQUIRED` if the client meant another broker or cluster.
    #[must_use]
    pub fn check(&self, cluster_id: &str, node_id: i32) -> ErrorCode {
        let is_named = [&self.software_name, &self.software_version]
            .iter()
            .all(|name| is_software_name(name));
        if self.version >= SOFTWARE_FROM && !is_named {
            return ErrorCode::InvalidRequest;
        }

        match (self.cluster_id.as_deref(), self.node_id) {
            (None, None) => ErrorCode::None,
            (Some(cluster), Some(node))
                if node == node_id && (cluster == cluster_id || cluster_id.is_empty()) =>
            {
                ErrorCode::None
            }
            (Some(_), Some(_)) => ErrorCode::RebootstrapRequired,
            (Some(_), None) | (None, Some(_)) => ErrorCode::InvalidRequest,
        }
    }

    /// Encodes the response frame. A response with an error lists no APIs.
    #[must_use]
    pub fn encode_response(
        &self,
        correlation_id: i32,
        error: ErrorCode,
        throttle_ms: i32,
        served: ServedApis,
    ) -> Bytes {
        let is_ok = error == ErrorCode::None;
        let lines = served.advertised().take(if is_ok { usize::MAX } else { 0 });
        let mut output = encode(self.version, correlation_id, error, throttle_ms, lines);
        if is_ok && self.reads_features() {
            encode_features(&mut output);
        } else {
            output.no_tags();
        }
        output.finish(0)
    }

    /// Returns whether the client can parse the feature lists in an ApiVersions response. They are tagged fields, which
    /// librdkafka before 2.2 fails to skip. That library sends ApiVersions version 3 under many different software
    /// names, so in that version only the Java client gets the lists.
    fn reads_features(&self) -> bool {
        self.version > SOFTWARE_FROM || &*self.software_name == "apache-kafka-java"
    }
}

/// Builds the response frame for an unsupported ApiVersions version. It uses version 0, which every client can read,
/// and lists only the versions of ApiVersions itself, so that the client can retry.
#[must_use]
pub fn unsupported(correlation_id: i32, served: ServedApis) -> Bytes {
    let own = served
        .advertised()
        .find(|line| line.key == Api::ApiVersions.key());
    encode(
        0,
        correlation_id,
        ErrorCode::UnsupportedVersion,
        0,
        own.into_iter(),
    )
    .finish(0)
}

/// Writes the tagged fields with the supported and the finalized features.
fn encode_features(output: &mut FrameWriter) {
    let features = || {
        FrameWriter::tag(|list| {
            list.size(Some(FEATURES.len()));
            for (name, level) in FEATURES {
                list.text(name);
                // The minimum and the maximum level.
                list.i16(level);
                list.i16(level);
                list.no_tags();
            }
        })
    };

    let epoch = FrameWriter::tag(|field| field.i64(FEATURES_EPOCH));
    output.tags(&[
        Some((0, features())),
        Some((1, epoch)),
        Some((2, features())),
    ]);
}

/// Writes the header and body of an ApiVersions response, except for the body's tagged fields. The header never has
/// tagged fields.
fn encode(
    version: i16,
    correlation_id: i32,
    error: ErrorCode,
    throttle_ms: i32,
    lines: impl ExactSizeIterator<Item = AdvertisedApi>,
) -> FrameWriter {
    let mut output = FrameWriter::frame(Encoding::Fixed, BYTES_HINT);
    output.i32(correlation_id);
    output.set_encoding(Api::ApiVersions.encoding(version));
    output.i16(error.code());
    output.size(Some(lines.len()));

    for AdvertisedApi { key, min, max } in lines {
        output.i16(key);
        output.i16(min);
        output.i16(max);
        output.no_tags();
    }

    if version >= THROTTLE_FROM {
        output.i32(throttle_ms);
    }
    output
}

/// Checks Kafka's pattern: letters, digits, `-` and `.`, with a letter or digit at both ends.
fn is_software_name(name: &str) -> bool {
    let ends = [name.bytes().next(), name.bytes().next_back()];
    ends.iter()
        .all(|end| end.is_some_and(|byte| byte.is_ascii_alphanumeric()))
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'.')
}

const THROTTLE_FROM: i16 = 1;
const SOFTWARE_FROM: i16 = 3;
const TARGET_FROM: i16 = 5;
/// The initial size of the response buffer: enough for about thirty APIs at seven bytes each.
const BYTES_HINT: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Buf;
    use kafka_protocol::messages::{ApiVersionsResponse, ResponseHeader};
    use kafka_protocol::protocol::Decodable;

    const SERVED: ServedApis = ServedApis::new(&[
        Api::Produce.recommended(),
        Api::Fetch.up_to(11),
        Api::ApiVersions.recommended(),
    ]);

    /// Decodes the response to correlation id 7, as a client would.
    fn read(mut answer: Bytes, version: i16) -> ApiVersionsResponse {
        let size = answer.get_i32();
        assert_eq!(size, i32::try_from(answer.len()).expect("small"));
        assert_eq!(
            ResponseHeader::decode(&mut answer, 0)
                .expect("header 0")
                .correlation_id,
            7
        );

        let response = ApiVersionsResponse::decode(&mut answer, version).expect("a body");
        assert!(answer.is_empty());
        response
    }

    fn lines(response: &ApiVersionsResponse) -> Vec<(i16, i16, i16)> {
        response
            .api_keys
            .iter()
            .map(|line| (line.api_key, line.min_version, line.max_version))
            .collect()
    }

    #[test]
    fn response_decodes_in_every_version() {
        for version in 0..=4 {
            let response = read(
                request(version, "librdkafka").encode_response(7, ErrorCode::None, 0, SERVED),
                version,
            );
            assert_eq!(response.error_code, 0);
            assert_eq!(lines(&response), [(0, 0, 13), (1, 4, 11), (18, 0, 5)]);
            assert_eq!(response.supported_features.is_empty(), version < 4);
            assert!(response.unknown_tagged_fields.is_empty());
        }
    }

    fn request(version: i16, name: &'static str) -> ApiVersionsRequest {
        ApiVersionsRequest {
            version,
            software_name: name.into(),
            software_version: "3.0.1".into(),
            ..<_>::default()
        }
    }

    #[test]
    fn java_clients_receive_the_metadata_version() {
        for version in [3, 4] {
            let response = read(
                request(version, "apache-kafka-java").encode_response(
                    7,
                    ErrorCode::None,
                    0,
                    SERVED,
                ),
                version,
            );

            let finalized = response
                .finalized_features
                .iter()
                .map(|feature| (&*feature.name, feature.max_version_level));
            assert!(
                finalized.eq(FEATURES) && response.finalized_features_epoch >= 0,
                "{response:?}"
            );
        }
    }

    #[test]
    fn unsupported_version_gets_a_version_0_response() {
        let response = read(unsupported(7, SERVED), 0);
        assert_eq!(
            (response.error_code, lines(&response)),
            (35, vec![(18, 0, 5)])
        );
        assert_eq!(
            unsupported(7, SERVED)[..],
            [
                0, 0, 0, 16, 0, 0, 0, 7, 0, 35, 0, 0, 0, 1, 0, 18, 0, 0, 0, 5
            ]
        );
    }

    #[test]
    fn software_name_is_validated_from_version_3() {
        for name in ["librdkafka", "apache-kafka.java", "x"] {
            assert_eq!(request(3, name).check("", 1), ErrorCode::None, "{name}");
        }

        for name in ["", "-x", "x.", "a b", "ö"] {
            assert_eq!(
                request(3, name).check("", 1),
                ErrorCode::InvalidRequest,
                "{name}"
            );
            assert_eq!(request(2, name).check("", 1), ErrorCode::None, "{name}");
        }

        let refused = read(
            request(3, "").encode_response(7, ErrorCode::InvalidRequest, 0, SERVED),
            3,
        );
        assert_eq!((refused.error_code, lines(&refused).len()), (42, 0));
    }
}
