//! Detects clients that connect to another protocol's port. The mistake is always logged, and is reported to the client
//! if its protocol allows that.

use crate::limits;
use raftline_common::clock::Clock;
use raftline_common::log_limit::LogLimit;
use raftline_proto::released_texts::{KAFKA_PORT_PREFIX, WrongPort, wrong_port_message};
use std::net::SocketAddr;

/// The addresses of a broker's listeners, used to explain a connection to the wrong one.
#[derive(Debug)]
pub struct ListenerHints {
    clock: Clock,
    /// The advertised gRPC address.
    grpc: String,
    /// The Kafka listeners, each as `host:port (NAME)`. Empty if there are none.
    kafka: String,
    /// The HTTP address, if there is an HTTP listener.
    http: Option<String>,
    /// Rate limit for warnings about the gRPC port.
    grpc_lines: LogLimit,
    /// Rate limit for warnings about the Kafka ports.
    kafka_lines: LogLimit,
    /// Rate limit for warnings about the HTTP port.
    http_lines: LogLimit,
}

/// A client's protocol, as detected from its first bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientProtocol {
    /// The HTTP/2 preface: `raftline`, or another gRPC client.
    Grpc,
    /// The size prefix of a Kafka request.
    Kafka,
    /// A TLS handshake.
    Tls,
    /// An HTTP/1 request, for example from a browser or curl.
    Http,
    /// Any other protocol.
    Unknown,
}

/// The first bytes of every HTTP/2 connection, including gRPC.
pub const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

impl ClientProtocol {
    /// Detects the protocol from a connection's first bytes. Four bytes are always enough.
    #[must_use]
    pub fn of(first: &[u8]) -> Self {
        match first {
            [b'P', b'R', b'I', ..] => Self::Grpc,
            // A Kafka client's first request is always smaller than 16 MiB.
            [0, ..] => Self::Kafka,
            [0x16, 0x03, ..] => Self::Tls,
            [b'G', b'E', b'T', ..] | [b'P', b'O', b'S', ..] | [b'H', b'E', b'A', ..] => Self::Http,
            _ => Self::Unknown,
        }
    }
}

impl ListenerHints {
    /// Records the addresses of a broker's listeners.
    #[must_use]
    pub fn new(
        clock: Clock,
        grpc: String,
        kafka: &[(String, String)],
        http: Option<String>,
    ) -> Self {
        let kafka: Vec<String> = kafka
            .iter()
            .map(|(name, address)| format!("{address} ({name})"))
            .collect();
        let lines = || LogLimit::once_in(limits::PROTOCOL_MISMATCH_LOG_INTERVAL);
        let kafka = kafka.join(", ");

        Self {
            clock,
            grpc,
            kafka,
            http,
            grpc_lines: lines(),
            kafka_lines: lines(),
            http_lines: lines(),
        }
    }

    /// Explains why `caller` cannot use the gRPC port.
    #[must_use]
    pub fn at_grpc(&self, caller: ClientProtocol) -> String {
        let Self { grpc, kafka, .. } = self;
        match caller {
            ClientProtocol::Kafka if kafka.is_empty() => format!(
                "a Kafka client connected to the gRPC port {grpc}, but there is no Kafka listener: start the broker with --kafka"
            ),
            ClientProtocol::Kafka => {
                format!(
                    "a Kafka client connected to the gRPC port {grpc}: use the Kafka port {kafka}"
                )
            }
            ClientProtocol::Tls => {
                format!(
                    "a client requested TLS at the gRPC port {grpc}, which has no TLS. Connect without \
                     TLS, or enable TLS with --grpc tls://ADDRESS (for clients) or --peer-tls (for brokers)"
                )
            }
            ClientProtocol::Http => {
                format!(
                    "a client speaks HTTP/1 at the gRPC port {grpc}, which serves only gRPC: {}",
                    self.http()
                )
            }
            ClientProtocol::Grpc | ClientProtocol::Unknown => {
                format!(
                    "a client at the gRPC port {grpc} does not speak gRPC. Check which protocol and \
                     port it is configured to use"
                )
            }
        }
    }

    /// Explains why `caller` cannot use a Kafka port. Returns `None` for Kafka or an unknown protocol.
    #[must_use]
    pub fn at_kafka(&self, caller: ClientProtocol) -> Option<String> {
        let Self { grpc, kafka, .. } = self;
        match caller {
            ClientProtocol::Grpc => Some(wrong_port_message(WrongPort::Kafka, kafka, grpc)),
            ClientProtocol::Tls => Some(format!(
                "a client requested TLS at Kafka's port {kafka}, which has no TLS: set the client's \
                 security.protocol to PLAINTEXT, or prefix the --kafka address with tls://"
            )),
            ClientProtocol::Http => Some(format!(
                "a client speaks HTTP at Kafka's port {kafka}, which serves only the Kafka protocol: {}",
                self.http()
            )),
            ClientProtocol::Kafka | ClientProtocol::Unknown => None,
        }
    }

    /// Explains why `caller` cannot use the HTTP port. Returns `None` for HTTP or an unknown protocol.
    #[must_use]
    pub fn at_http(&self, caller: ClientProtocol) -> Option<String> {
        let Self { grpc, kafka, .. } = self;
        let http = self.http.as_deref().unwrap_or_default();
        match caller {
            ClientProtocol::Grpc => Some(wrong_port_message(WrongPort::Http, http, grpc)),
            ClientProtocol::Kafka if kafka.is_empty() => Some(format!(
                "a Kafka client connected to the HTTP port {http}, but there is no Kafka listener: start the broker with --kafka"
            )),
            ClientProtocol::Kafka => Some(format!(
                "a Kafka client connected to the HTTP port {http}: use the Kafka port {kafka}"
            )),
            ClientProtocol::Tls => Some(format!(
                "a client requested TLS at the HTTP port {http}, which has no TLS: use an http:// URL, or \
                 prefix the --http address with tls://"
            )),
            // The HTTP server answers an unknown protocol with an HTTP error.
            ClientProtocol::Http | ClientProtocol::Unknown => None,
        }
    }

    /// Returns the end of a message that points to the HTTP listener.
    fn http(&self) -> String {
        match &self.http {
            Some(http) => format!("use the HTTP port {http}"),
            None => "start the broker with --http, and point the client at that port".to_owned(),
        }
    }

    /// Logs a rate-limited warning about a client at the gRPC port.
    pub fn warn_at_grpc(&self, from: Option<SocketAddr>, why: &str) {
        self.warn(&self.grpc_lines, from, why);
    }

    /// Logs a rate-limited warning about a client at a Kafka port.
    pub fn warn_at_kafka(&self, from: Option<SocketAddr>, why: &str) {
        // Clients match on the prefix, so it is reworded only for the log.
        let why = why.replace(
            KAFKA_PORT_PREFIX,
            "a gRPC client connected to the Kafka port",
        );
        self.warn(&self.kafka_lines, from, &why);
    }

    /// Logs a rate-limited warning about a client at the HTTP port.
    pub fn warn_at_http(&self, from: Option<SocketAddr>, why: &str) {
        self.warn(&self.http_lines, from, why);
    }

    fn warn(&self, lines: &LogLimit, from: Option<SocketAddr>, why: &str) {
        if let Some(left_out) = lines.admit(self.clock.monotonic()) {
            let left_out = (left_out > 0).then_some(left_out);
            tracing::warn!(
                event_type = "wrong_protocol",
                peer = from.map(tracing::field::display),
                left_out,
                why,
                "wrong protocol for this port"
            );
        }
    }
}

/// Builds the reply to a gRPC client at another protocol's port: an HTTP/2 SETTINGS frame, then a GOAWAY frame that
/// carries `why`.
#[must_use]
pub fn go_away(why: &str) -> Vec<u8> {
    const SETTINGS: u8 = 4;
    const GO_AWAY: u8 = 7;
    const PROTOCOL_ERROR: u32 = 1;

    let why = why.as_bytes();
    let mut bytes = frame_header(0, SETTINGS);
    bytes.extend(frame_header(8 + why.len(), GO_AWAY));

    // The last stream id: no stream was processed.
    bytes.extend(0_u32.to_be_bytes());
    bytes.extend(PROTOCOL_ERROR.to_be_bytes());
    bytes.extend(why);
    bytes
}

/// Encodes a frame header (RFC 9113, 4.1): a three-byte length and the type, with no flags and stream 0.
fn frame_header(size: usize, kind: u8) -> Vec<u8> {
    let [_, size @ ..] = u32::try_from(size).unwrap_or(0).to_be_bytes();
    [&size[..], &[kind, 0], &[0; 4]].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn protocol_is_detected_from_the_first_bytes() {
        assert_eq!(ClientProtocol::of(HTTP2_PREFACE), ClientProtocol::Grpc);
        assert_eq!(
            ClientProtocol::of(&[0, 0, 0, 38, 0, 18]),
            ClientProtocol::Kafka
        );
        assert_eq!(
            ClientProtocol::of(&[0x16, 0x03, 0x01, 0x02]),
            ClientProtocol::Tls
        );
        assert_eq!(ClientProtocol::of(b"GET / HTTP/1.1"), ClientProtocol::Http);
        assert_eq!(ClientProtocol::of(b"SSH-2.0"), ClientProtocol::Unknown);
    }

    #[test]
    fn explanations_name_the_wrong_port_and_the_right_one() {
        let kafka = [("PLAINTEXT".to_owned(), "b:9092".to_owned())];
        let http = Some("c:9292".to_owned());
        let posts = ListenerHints::new(Clock::start(), "a:9192".to_owned(), &kafka, http);
        for (text, ports) in [
            (
                Some(posts.at_grpc(ClientProtocol::Kafka)),
                ["a:9192", "b:9092"],
            ),
            (posts.at_kafka(ClientProtocol::Grpc), ["a:9192", "b:9092"]),
            (
                Some(posts.at_grpc(ClientProtocol::Http)),
                ["a:9192", "c:9292"],
            ),
            (posts.at_kafka(ClientProtocol::Http), ["b:9092", "c:9292"]),
            (posts.at_http(ClientProtocol::Grpc), ["c:9292", "a:9192"]),
            (posts.at_http(ClientProtocol::Kafka), ["c:9292", "b:9092"]),
        ] {
            let text = text.expect("wrong");
            assert!(ports.iter().all(|port| text.contains(port)), "{text}");
        }

        let posts = ListenerHints::new(Clock::start(), "a:9192".to_owned(), &[], None);
        assert!(posts.at_grpc(ClientProtocol::Kafka).contains("--kafka"));
        assert!(posts.at_grpc(ClientProtocol::Http).contains("--http"));
        assert_eq!(posts.at_kafka(ClientProtocol::Unknown), None);
    }
}
