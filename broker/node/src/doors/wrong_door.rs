//! Clients that came to the wrong port: they are told so where their protocol can say it, and the operator in any case.

use crate::clock::Clock;
use crate::limits;
use crate::log_limit::LogLimit;
use raftline_proto::WRONG_DOOR;
use std::net::SocketAddr;

/// Which door is where, for whoever took the wrong one.
#[derive(Debug)]
pub struct Signposts {
    clock: Clock,
    /// Where gRPC is spoken, as clients should dial it.
    grpc: String,
    /// Where Kafka's protocol is: `NAME host:port` of each listener; empty if it is spoken nowhere.
    kafka: String,
    /// Where HTTP is; `None`: nowhere.
    http: Option<String>,
    /// For lines that clients cause at the gRPC port.
    grpc_lines: LogLimit,
    /// The same at the Kafka ports,
    kafka_lines: LogLimit,
    /// and at that of HTTP.
    http_lines: LogLimit,
}

/// Who came, going by the first bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Caller {
    /// It opens HTTP/2: `raftline`, or another client of the native API.
    Grpc,
    /// It sends the size of a Kafka request.
    Kafka,
    /// It wants TLS.
    Tls,
    /// It speaks HTTP/1: a browser, curl.
    Http,
    /// None of these.
    Unknown,
}

/// How an HTTP/2 connection begins, and so a gRPC one.
pub const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

impl Caller {
    /// Who begins so. Four bytes are enough, and fewer may be.
    #[must_use]
    pub fn of(first: &[u8]) -> Self {
        match first {
            [b'P', b'R', b'I', ..] => Self::Grpc,
            // No request of Kafka's is over 16 MiB when a client opens a connection.
            [0, ..] => Self::Kafka,
            [0x16, 0x03, ..] => Self::Tls,
            [b'G', b'E', b'T', ..] | [b'P', b'O', b'S', ..] | [b'H', b'E', b'A', ..] => Self::Http,
            _ => Self::Unknown,
        }
    }
}

impl Signposts {
    /// The doors of a broker.
    #[must_use]
    pub fn new(clock: Clock, grpc: String, kafka: &[(String, String)], http: Option<String>) -> Self {
        let kafka: Vec<String> = kafka.iter().map(|(name, address)| format!("{address} ({name})")).collect();
        let lines = || LogLimit::once_in(limits::WRONG_DOOR_LINE_EVERY);
        let kafka = kafka.join(", ");
        Self { clock, grpc, kafka, http, grpc_lines: lines(), kafka_lines: lines(), http_lines: lines() }
    }

    /// What is wrong with calling the gRPC port so.
    #[must_use]
    pub fn at_grpc(&self, caller: Caller) -> String {
        let Self { grpc, kafka, .. } = self;
        match caller {
            Caller::Kafka if kafka.is_empty() => format!(
                "a Kafka client connected to the gRPC port {grpc}, but there is no Kafka listener: start the broker with --kafka"
            ),
            Caller::Kafka => format!("a Kafka client connected to the gRPC port {grpc}: Kafka's is {kafka}"),
            Caller::Tls => {
                format!(
                    "a client wants TLS at the gRPC port {grpc}: it has none (see --grpc and --peer-tls), use plain text"
                )
            }
            Caller::Http => {
                format!(
                    "a client speaks HTTP/1 at the gRPC port {grpc}, which serves only gRPC: {}",
                    self.http()
                )
            }
            Caller::Grpc | Caller::Unknown => format!("a client does not speak gRPC at the gRPC port {grpc}"),
        }
    }

    /// What is wrong with calling a Kafka port so; `None` if nobody can tell.
    #[must_use]
    pub fn at_kafka(&self, caller: Caller) -> Option<String> {
        let Self { grpc, kafka, .. } = self;
        match caller {
            Caller::Grpc => Some(format!("{WRONG_DOOR} {kafka}: gRPC's is {grpc}")),
            Caller::Tls => Some(format!(
                "a client wants TLS at Kafka's port {kafka}: that listener has none, use PLAINTEXT or give it a scheme such as tls://"
            )),
            Caller::Http => Some(format!(
                "a client speaks HTTP at Kafka's port {kafka}, which serves only the Kafka protocol: {}",
                self.http()
            )),
            Caller::Kafka | Caller::Unknown => None,
        }
    }

    /// What is wrong with calling the HTTP port so; `None` if nothing is.
    #[must_use]
    pub fn at_http(&self, caller: Caller) -> Option<String> {
        let Self { grpc, kafka, .. } = self;
        let http = self.http.as_deref().unwrap_or_default();
        match caller {
            Caller::Grpc => {
                Some(format!("a gRPC client connected to the HTTP port {http}: gRPC's is {grpc}"))
            }
            Caller::Kafka if kafka.is_empty() => Some(format!(
                "a Kafka client connected to the HTTP port {http}, but there is no Kafka listener: start the broker with --kafka"
            )),
            Caller::Kafka => {
                Some(format!("a Kafka client connected to the HTTP port {http}: Kafka's is {kafka}"))
            }
            Caller::Tls => Some(format!(
                "a client wants TLS at the HTTP port {http}: it has none, use http:// or give it a scheme such as tls://"
            )),
            // Whoever speaks something else is told in HTTP.
            Caller::Http | Caller::Unknown => None,
        }
    }

    /// Where HTTP is, as the end of a sentence.
    fn http(&self) -> String {
        match &self.http {
            Some(http) => format!("HTTP's is {http}"),
            None => "there is no HTTP listener: start the broker with --http".to_owned(),
        }
    }

    /// Tells the operator who came to the gRPC port, but not of each of many.
    pub fn warn_at_grpc(&self, from: Option<SocketAddr>, why: &str) {
        self.warn(&self.grpc_lines, from, why);
    }

    /// The same of a Kafka port.
    pub fn warn_at_kafka(&self, from: Option<SocketAddr>, why: &str) {
        self.warn(&self.kafka_lines, from, why);
    }

    /// The same of the HTTP port.
    pub fn warn_at_http(&self, from: Option<SocketAddr>, why: &str) {
        self.warn(&self.http_lines, from, why);
    }

    fn warn(&self, lines: &LogLimit, from: Option<SocketAddr>, why: &str) {
        if let Some(left_out) = lines.admit(self.clock.monotonic()) {
            let left_out = (left_out > 0).then_some(left_out);
            tracing::warn!(peer = from.map(tracing::field::display), left_out, "{why}");
        }
    }
}

/// The last words to a gRPC client at another protocol's port, in its own: settings, and that the connection goes away
/// because of this.
#[must_use]
pub fn go_away(why: &str) -> Vec<u8> {
    const SETTINGS: u8 = 4;
    const GO_AWAY: u8 = 7;
    const PROTOCOL_ERROR: u32 = 1;
    let why = why.as_bytes();
    let mut bytes = frame_header(0, SETTINGS);
    bytes.extend(frame_header(8 + why.len(), GO_AWAY));
    // No stream was looked at.
    bytes.extend(0_u32.to_be_bytes());
    bytes.extend(PROTOCOL_ERROR.to_be_bytes());
    bytes.extend(why);
    bytes
}

/// RFC 9113, 4.1: a size of three bytes, a kind, no flags, no stream.
fn frame_header(size: usize, kind: u8) -> Vec<u8> {
    let [_, size @ ..] = u32::try_from(size).unwrap_or(0).to_be_bytes();
    [&size[..], &[kind, 0], &[0; 4]].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callers_are_known_by_their_first_bytes() {
        assert_eq!(Caller::of(HTTP2_PREFACE), Caller::Grpc);
        assert_eq!(Caller::of(&[0, 0, 0, 38, 0, 18]), Caller::Kafka);
        assert_eq!(Caller::of(&[0x16, 0x03, 0x01, 0x02]), Caller::Tls);
        assert_eq!(Caller::of(b"GET / HTTP/1.1"), Caller::Http);
        assert_eq!(Caller::of(b"SSH-2.0"), Caller::Unknown);
    }

    #[test]
    fn all_ports_are_named() {
        let kafka = [("PLAINTEXT".to_owned(), "b:9092".to_owned())];
        let http = Some("c:9292".to_owned());
        let posts = Signposts::new(Clock::start(), "a:9192".to_owned(), &kafka, http);
        for (text, ports) in [
            (Some(posts.at_grpc(Caller::Kafka)), ["a:9192", "b:9092"]),
            (posts.at_kafka(Caller::Grpc), ["a:9192", "b:9092"]),
            (Some(posts.at_grpc(Caller::Http)), ["a:9192", "c:9292"]),
            (posts.at_kafka(Caller::Http), ["b:9092", "c:9292"]),
            (posts.at_http(Caller::Grpc), ["c:9292", "a:9192"]),
            (posts.at_http(Caller::Kafka), ["c:9292", "b:9092"]),
        ] {
            let text = text.expect("wrong");
            assert!(ports.iter().all(|port| text.contains(port)), "{text}");
        }
        let posts = Signposts::new(Clock::start(), "a:9192".to_owned(), &[], None);
        assert!(posts.at_grpc(Caller::Kafka).contains("--kafka"));
        assert!(posts.at_grpc(Caller::Http).contains("--http"));
        assert_eq!(posts.at_kafka(Caller::Unknown), None);
    }
}
