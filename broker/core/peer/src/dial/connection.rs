//! One outgoing connection to a peer, over TCP or TLS.

use super::{AddressState, Frames, LinkFailure};
use crate::frame_writer::FrameWriter;
use crate::limits;
use crate::outbox::ConnectionClass;
use crate::wire::{FrameReader, KeepAliveTimer, SendBuffer};
use raftline_config::security::{NoTlsAnswer, PeerConnector, PeerProtocol};
use raftline_proto::ids::NodeId;
use raftline_proto::peer::peer_client::PeerClient;
use raftline_proto::peer::{CoordinateRequest, PeerVerdict};
use raftline_security::tls::{self, Duplex};
use std::error::Error;
use std::io;
use std::sync::Arc;
use tokio::time::timeout;
use tonic::transport::Endpoint;

/// Opens the socket for a Raft connection to a peer.
pub(super) async fn connect(
    connector: &PeerConnector,
    node: NodeId,
    address: &str,
) -> Result<Box<dyn Duplex>, LinkFailure> {
    let connecting = connector.connect(address, Some(node), PeerProtocol::Frames);
    match timeout(limits::PEER_HANDSHAKE_TIMEOUT, connecting).await {
        Ok(connected) => connected.map_err(|error| not_reached(&error)),
        Err(_) => Err(LinkFailure::NotReached {
            error: "the connection attempt timed out".to_owned(),
            found: AddressState::Nothing,
        }),
    }
}

/// Finds out why a peer closed a Raft connection without a reply, by sending it an empty gRPC request.
///
/// Returns `None` if that request shows nothing wrong, or times out.
pub(super) async fn diagnose(
    connector: &PeerConnector,
    node: NodeId,
    address: &str,
) -> Option<LinkFailure> {
    let asking = async {
        let endpoint = Endpoint::from_shared(format!("http://{address}")).ok()?;
        let channel = match connector.channel(endpoint, Some(node)).await {
            Ok(channel) => channel,
            Err(error) => return Some(not_reached(&error)),
        };
        let status = PeerClient::new(channel)
            .coordinate(CoordinateRequest::default())
            .await
            .err()?;

        Some(LinkFailure::NotReached {
            // The status's own `Display` would add the debug form of its cause.
            error: with_causes(status.message().to_owned(), status.source()),
            found: AddressState::Listener,
        })
    };

    timeout(limits::PEER_HANDSHAKE_TIMEOUT, asking).await.ok()?
}

fn not_reached(error: &(dyn Error + 'static)) -> LinkFailure {
    // rustls puts this prefix before the reason why a certificate was rejected.
    let text = error_chain(error).replace("unexpected error: ", "");
    LinkFailure::NotReached {
        error: text,
        found: address_state(error),
    }
}

/// A connection whose handshake the peer has answered. Frames are written only while [`OutboundConnection::verdict`] is
/// awaited.
pub(super) struct OutboundConnection {
    reader: FrameReader,
    writer: Arc<FrameWriter>,
    watch: KeepAliveTimer,
}

impl OutboundConnection {
    /// Starts sending `frames`, of which the first is the handshake request, and waits for the peer to accept or refuse
    /// it.
    pub(super) async fn handshake(
        socket: Box<dyn Duplex>,
        class: ConnectionClass,
        frames: Frames,
    ) -> Result<(Self, PeerVerdict), LinkFailure> {
        let (from, to) = tokio::io::split(socket);
        let outflow = FrameWriter::new(
            Arc::clone(&frames.queue),
            frames,
            SendBuffer::with_preface(class),
            to,
        );

        let mut reader = FrameReader::new(from);
        let answered = tokio::select! {
            biased;
            preface = reader.preface() => preface,
            failure = outflow.run() => Err(failure),
        };
        answered.map_err(|error| LinkFailure::NotReached {
            error: error.to_string(),
            found: if tls::is_alert(&error) {
                AddressState::CertificateRejected
            } else {
                AddressState::NoFrames
            },
        })?;

        let mut line = Self {
            watch: reader.keep_alive_timer(class),
            reader,
            writer: outflow,
        };
        let verdict = line
            .verdict()
            .await
            .map_err(|error| LinkFailure::NotReached {
                error,
                found: AddressState::Listener,
            })?;

        Ok((line, verdict))
    }

    /// Keeps sending frames, and returns the peer's next acceptance or refusal, or the reason why the connection ended.
    pub(super) async fn verdict(&mut self) -> Result<PeerVerdict, String> {
        let Self {
            reader,
            writer: outflow,
            watch,
        } = self;
        let keeping_alive = async {
            loop {
                match watch.tick().await {
                    Ok(()) => outflow.keep_alive(),
                    Err(silent) => return silent,
                }
            }
        };

        // Read first: a refusal is more informative than the broken pipe that follows it.
        let verdict = tokio::select! {
            biased;
            verdict = reader.verdict() => verdict,
            silent = keeping_alive => Err(silent),
            failure = outflow.run() => Err(failure),
        };
        verdict.map_err(|error| error.to_string())
    }
}

/// Returns the error's message followed by those of all its causes.
pub fn error_chain(error: &(dyn Error + 'static)) -> String {
    with_causes(error.to_string(), error.source())
}

fn with_causes(mut text: String, mut source: Option<&(dyn Error + 'static)>) -> String {
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) {
            text.push_str(": ");
            text.push_str(&cause_text);
        }
        source = cause.source();
    }
    text
}

/// Classifies the address from the error of a failed connection attempt.
fn address_state(error: &(dyn Error + 'static)) -> AddressState {
    let mut causes = std::iter::successors(Some(error), |cause| (*cause).source());
    let Some(cause) = causes.find_map(|cause| cause.downcast_ref::<io::Error>()) else {
        return AddressState::Listener;
    };
    if matches!(cause.get_ref(), Some(inner) if inner.is::<NoTlsAnswer>()) {
        return AddressState::NoTls;
    }

    match cause.kind() {
        io::ErrorKind::ConnectionRefused => AddressState::ClosedPort,
        io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => AddressState::Listener,
        io::ErrorKind::InvalidData => AddressState::TlsFailure,
        _ => AddressState::Nothing,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use io::ErrorKind::{ConnectionRefused, ConnectionReset, InvalidData, TimedOut};

    #[test]
    fn a_failed_connection_is_classified_by_type_and_not_by_text() {
        for (kind, expected) in [
            (ConnectionRefused, AddressState::ClosedPort),
            (ConnectionReset, AddressState::Listener),
            (InvalidData, AddressState::TlsFailure),
            (TimedOut, AddressState::Nothing),
        ] {
            let error = io::Error::new(kind, "certificate, TLS handshake");
            assert_eq!(address_state(&error), expected);
        }

        let plaintext = io::Error::new(ConnectionReset, NoTlsAnswer);
        assert_eq!(address_state(&plaintext), AddressState::NoTls);
    }
}
