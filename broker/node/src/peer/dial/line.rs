//! What carries one connection to a peer: frames on TCP or TLS, or a stream of gRPC for a broker that knows no frames.

use super::{Ended, Found, Frames};
use crate::limits;
use crate::peer::outbox::ConnectionClass;
use crate::peer::outflow::Outflow;
use crate::peer::wire::{FrameReader, Outgoing, Watch};
use crate::security::{PeerConnector, PeerProtocol};
use raftline_proto::ids::NodeId;
use raftline_proto::peer::PeerVerdict;
use raftline_proto::peer::peer_client::PeerClient;
use raftline_security::tls::Duplex;
use std::error::Error;
use std::io;
use std::sync::Arc;
use tokio::time::timeout;
use tonic::transport::{Channel, Endpoint};
use tonic::{Status, Streaming};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transport {
    Frames,
    Grpc,
}

/// A connection on which nothing is said yet.
pub(super) enum Socket {
    Frames(Box<dyn Duplex>),
    Grpc(Channel),
}

impl Socket {
    pub(super) async fn connect(
        connector: &PeerConnector,
        transport: Transport,
        (node, address): (NodeId, &str),
        class: ConnectionClass,
    ) -> Result<Self, Ended> {
        let connecting = async {
            Ok::<_, Box<dyn Error + Send + Sync>>(match transport {
                Transport::Frames => {
                    Self::Frames(connector.connect(address, Some(node), PeerProtocol::Frames).await?)
                }
                Transport::Grpc => {
                    Self::Grpc(connector.channel(endpoint(address, class)?, Some(node)).await?)
                }
            })
        };
        match timeout(limits::PEER_HANDSHAKE_TIMEOUT, connecting).await {
            Ok(Ok(socket)) => Ok(socket),
            Ok(Err(error)) => Err(Ended::NotReached { error: chain(&*error), found: found_by(&*error) }),
            Err(_) => Err(Ended::NotReached { error: "no answer in time".to_owned(), found: Found::Nothing }),
        }
    }
}

fn endpoint(address: &str, class: ConnectionClass) -> Result<Endpoint, tonic::transport::Error> {
    Ok(Endpoint::from_shared(format!("http://{address}"))?
        .initial_stream_window_size(limits::HTTP2_STREAM_WINDOW_BYTES)
        .initial_connection_window_size(limits::HTTP2_CONNECTION_WINDOW_BYTES)
        .max_frame_size(limits::HTTP2_FRAME_BYTES)
        .http2_keep_alive_interval(limits::PEER_PING_INTERVAL)
        .keep_alive_timeout(class.ping_timeout())
        .keep_alive_while_idle(true))
}

/// A connection that has been answered. Frames leave only while [`Line::verdict`] is awaited.
pub(super) enum Line {
    Frames { reader: FrameReader, outflow: Arc<Outflow>, watch: Watch },
    Grpc { verdicts: Box<Streaming<PeerVerdict>>, _client: PeerClient<Channel> },
}

impl Line {
    /// Sends `frames`, of which the first is the hello, and waits for the verdict.
    pub(super) async fn call(
        socket: Socket,
        class: ConnectionClass,
        frames: Frames,
    ) -> Result<(Self, PeerVerdict), Ended> {
        let not_reached = |error, found| Ended::NotReached { error, found };
        let mut line = match socket {
            Socket::Frames(stream) => {
                let (from, to) = tokio::io::split(stream);
                let outflow = Outflow::new(Arc::clone(&frames.queue), frames, Outgoing::beginning(class), to);
                let mut reader = FrameReader::new(from);
                let answered = tokio::select! {
                    biased;
                    preface = reader.preface() => preface,
                    failure = outflow.run() => Err(failure),
                };
                answered.map_err(|error| not_reached(error.to_string(), Found::NoFrames))?;
                Self::Frames { watch: reader.watch(class), reader, outflow }
            }
            Socket::Grpc(channel) => {
                let mut client =
                    PeerClient::new(channel).max_decoding_message_size(limits::PEER_HANDSHAKE_BYTES_MAX);
                let response = match class {
                    ConnectionClass::Bulk => client.bulk(frames).await,
                    ConnectionClass::Control => client.control(frames).await,
                };
                let response = response.map_err(|status| not_reached(words(&status), Found::Listener))?;
                Self::Grpc { verdicts: Box::new(response.into_inner()), _client: client }
            }
        };
        let verdict = line.verdict().await.map_err(|why| not_reached(why, Found::Listener))?;
        Ok((line, verdict))
    }

    /// The next verdict, or why none will come.
    pub(super) async fn verdict(&mut self) -> Result<PeerVerdict, String> {
        match self {
            Self::Frames { reader, outflow, watch } => {
                let keeping_alive = async {
                    loop {
                        match watch.tick().await {
                            Ok(()) => outflow.keep_alive(),
                            Err(silent) => return silent,
                        }
                    }
                };
                // A refusal says more than the broken pipe that follows it.
                let verdict = tokio::select! {
                    biased;
                    verdict = reader.verdict() => verdict,
                    silent = keeping_alive => Err(silent),
                    failure = outflow.run() => Err(failure),
                };
                verdict.map_err(|error| error.to_string())
            }
            Self::Grpc { verdicts, .. } => {
                let verdict = verdicts.message().await.map_err(|status| words(&status))?;
                verdict.ok_or_else(|| "closed by the peer".to_owned())
            }
        }
    }
}

/// A status without the debug form of its cause that its own display adds.
fn words(status: &Status) -> String {
    caused(status.message().to_owned(), status.source())
}

/// The message with everything that caused it.
pub(crate) fn chain(error: &(dyn Error + 'static)) -> String {
    caused(error.to_string(), error.source())
}

fn caused(mut text: String, mut source: Option<&(dyn Error + 'static)>) -> String {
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

/// What a connection that failed says of the address.
fn found_by(error: &(dyn Error + 'static)) -> Found {
    let mut causes = std::iter::successors(Some(error), |cause| (*cause).source());
    match causes.find_map(|cause| cause.downcast_ref::<io::Error>()).map(io::Error::kind) {
        Some(io::ErrorKind::ConnectionRefused) => Found::ClosedPort,
        Some(io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe) | None => Found::Listener,
        Some(_) => Found::Nothing,
    }
}
