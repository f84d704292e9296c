//! Accepts a listener's TCP connections, and enforces the connection limit.

use crate::connection_security::{Probation, starts_unauthenticated};
use crate::limits;
use crate::protocol_mismatch::{ClientProtocol, HTTP2_PREFACE, ListenerHints};
use raftline_config::security::ListenerSecurity;
use raftline_services::connection_slots::{ConnectionSlot, ConnectionSlots};
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Sleep;
use tokio_stream::Stream;

/// A stream of accepted connections that never ends and never fails. It skips a connection that fails, and pauses when
/// file descriptors run out.
#[derive(Debug)]
pub struct Incoming {
    listener: TcpListener,
    slots: Arc<ConnectionSlots>,
    /// Whether new connections start out unauthenticated, because the listener requires TLS or a login.
    starts_pending: bool,
    /// A delay after an accept error that would recur on an immediate retry, or while few descriptors or no slots are
    /// left.
    pause: Option<Pin<Box<Sleep>>>,
    /// A connection that waits for other logins to finish. Later ones wait in the socket's backlog.
    waiting: Option<TcpStream>,
    /// True if the last accept failed for lack of resources.
    starved: bool,
    /// The number of connections refused since one was last accepted.
    refused: u64,
    /// Set on a listener that serves only gRPC, to explain the mistake when a client speaks another protocol.
    grpc_only: Option<Arc<ListenerHints>>,
}

impl Incoming {
    /// Wraps a listener. Its connections count against the connection limit `places`, which other listeners may share.
    #[must_use]
    pub fn new(
        listener: TcpListener,
        places: Arc<ConnectionSlots>,
        policy: ListenerSecurity,
    ) -> Self {
        let starts_pending = starts_unauthenticated(policy);
        Self {
            listener,
            slots: places,
            starts_pending,
            pause: None,
            waiting: None,
            starved: false,
            refused: 0,
            grpc_only: None,
        }
    }

    /// Closes connections that do not start with the HTTP/2 preface, and logs which protocol they spoke.
    #[must_use]
    pub fn for_grpc_only(self, hints: Arc<ListenerHints>) -> Self {
        Self {
            grpc_only: Some(hints),
            ..self
        }
    }

    /// Counts a connection against the connection limit. A connection over the limit is closed at once, so that the
    /// client notices instead of waiting. A later connection may still be accepted by evicting an idle one. If logins
    /// in progress take the slots, the connection waits, because those end within the login timeout.
    fn admit(&mut self, stream: TcpStream) -> Option<Connection> {
        let place = if self.starts_pending {
            self.slots.take_pending()
        } else {
            self.slots.take()
        };
        let Some(place) = place else {
            if self.starts_pending {
                self.waiting = Some(stream);
                self.pause = Some(Box::pin(tokio::time::sleep(limits::ACCEPT_PAUSE)));
                return None;
            }

            if self.refused.is_multiple_of(LOG_EVERY) {
                let from = stream
                    .peer_addr()
                    .map(|address| address.to_string())
                    .unwrap_or_default();

                tracing::warn!(
                    event_type = "connection_limit_reached",
                    from,
                    refused = self.refused + 1,
                    "this broker has too many connections, so it closes new ones. Raise --max-connections, \
                     or close idle clients."
                );
            }

            self.refused += 1;
            return None;
        };

        self.refused = 0;

        // Replies are written whole, so delaying their last packet would only add latency.
        if let Err(error) = stream.set_nodelay(true) {
            tracing::debug!(%error, "TCP_NODELAY could not be set, so this connection may be slower. No \
                action is needed.");
        }

        let preface = self
            .grpc_only
            .clone()
            .map(|hints| Preface { hints, seen: 0 });

        Some(Connection {
            stream,
            slot: place,
            preface,
            probation: None,
        })
    }
}

impl Stream for Incoming {
    type Item = io::Result<Connection>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if let Some(pause) = &mut self.pause {
                ready!(pause.as_mut().poll(context));
                self.pause = None;
            }

            let accepted = match self.waiting.take() {
                Some(stream) => Ok(stream),
                None => ready!(self.listener.poll_accept(context)).map(|(stream, _)| stream),
            };

            match accepted {
                Ok(stream) => {
                    if std::mem::take(&mut self.starved) {
                        tracing::info!(
                            "this broker accepts new connections again: the earlier failure to \
                            accept them is over"
                        );
                    }

                    // The logs need time to close files, so a burst of clients could take the last descriptors.
                    if self.slots.is_short_of_descriptors(stream.as_raw_fd()) {
                        self.pause = Some(Box::pin(tokio::time::sleep(limits::ACCEPT_PAUSE)));
                    }
                    if let Some(connection) = self.admit(stream) {
                        return Poll::Ready(Some(Ok(connection)));
                    }
                }
                Err(error) if is_connection_error(&error) => {}
                Err(error) => {
                    self.slots.record_refusal();
                    // Log once, not ten times a second while the shortage lasts.
                    if !std::mem::replace(&mut self.starved, true) {
                        tracing::warn!(%error, "this broker cannot accept connections at the moment. If it \
                            ran out of file descriptors, raise the limit (ulimit -n)");
                    }
                    self.pause = Some(Box::pin(tokio::time::sleep(limits::ACCEPT_PAUSE)));
                }
            }
        }
    }
}

/// Returns true if an accept error concerns only the incoming connection, and not this process.
fn is_connection_error(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::ConnectionRefused
            | io::ErrorKind::Interrupted
            | io::ErrorKind::TimedOut
    )
}

/// A TCP connection that counts against its listener's connection limit until it is closed.
pub struct Connection {
    stream: TcpStream,
    pub(crate) slot: ConnectionSlot,
    /// The state of the check that the connection starts with the HTTP/2 preface. `None` if there is no check, or the
    /// whole preface has arrived.
    preface: Option<Preface>,
    pub(crate) probation: Option<Probation>,
}

/// Checks the HTTP/2 preface of a gRPC connection as it arrives.
#[derive(Debug)]
struct Preface {
    hints: Arc<ListenerHints>,
    /// The number of preface bytes received so far.
    seen: usize,
}

impl Preface {
    /// Checks newly arrived bytes. Returns true once the preface is complete.
    fn check(&mut self, arrived: &[u8], stream: &TcpStream) -> io::Result<bool> {
        let rest = &HTTP2_PREFACE[self.seen..];
        let expected = &rest[..rest.len().min(arrived.len())];
        let found = &arrived[..rest.len().min(arrived.len())];
        if expected != found {
            // No other known protocol starts like the preface, so only the first bytes can identify the client.
            let caller = if self.seen == 0 {
                ClientProtocol::of(arrived)
            } else {
                ClientProtocol::Unknown
            };
            let why = self.hints.at_grpc(caller);
            self.hints.warn_at_grpc(stream.peer_addr().ok(), &why);
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }

        self.seen += found.len();
        Ok(self.seen == HTTP2_PREFACE.len())
    }
}

impl Connection {
    /// Returns the client's address.
    pub fn peer(&self) -> Option<SocketAddr> {
        self.stream.peer_addr().ok()
    }

    /// Identifies the client's protocol from its first bytes, without consuming them.
    ///
    /// # Errors
    /// Fails if the connection is closed, or is evicted in favour of another one.
    pub async fn detect_protocol(&mut self) -> io::Result<ClientProtocol> {
        self.peek(ClientProtocol::of).await
    }

    /// Returns true if the connection's first byte is `byte`. Callers use this to recognise TLS, or a Raft connection
    /// from another broker. After a match, the connection no longer has to start with the HTTP/2 preface.
    ///
    /// # Errors
    /// The same as [`Connection::detect_protocol`].
    pub(crate) async fn begins_with(&mut self, byte: u8) -> io::Result<bool> {
        let begins_so = self.peek(|first| first[0] == byte).await?;
        self.preface.take_if(|_| begins_so);
        Ok(begins_so)
    }

    /// Enforces the limits on an unauthenticated connection, and returns `Ready` when more may be read. Once the client
    /// has authenticated, moves the connection to the pool of established connections.
    fn poll_probation(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.probation.is_none() {
            return Poll::Ready(Ok(()));
        }

        let polled = Probation::poll(&mut self.probation, context);
        let has_slot = match self.probation {
            Some(_) => !self.slot.check_evicted(context),
            None => self.slot.promote(),
        };

        if has_slot {
            polled
        } else {
            Poll::Ready(Err(io::Error::new(
                io::ErrorKind::QuotaExceeded,
                "too many connections",
            )))
        }
    }

    async fn peek<T>(&mut self, judge: impl FnOnce(&[u8]) -> T) -> io::Result<T> {
        let mut first = [0; 4];
        let mut first = ReadBuf::new(&mut first);
        let peeked = poll_fn(|context| {
            ready!(self.poll_probation(context))?;
            match self.stream.poll_peek(context, &mut first) {
                Poll::Pending if self.slot.check_evicted(context) => Poll::Ready(Ok(0)),
                peeked => peeked,
            }
        });

        match peeked.await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(judge(first.filled())),
        }
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_probation(context))?;
        let before = into.filled().len();
        match Pin::new(&mut self.stream).poll_read(context, into) {
            Poll::Ready(read) => read?,
            // An evicted connection reads as if the client had closed it.
            Poll::Pending if self.slot.check_evicted(context) => return Poll::Ready(Ok(())),
            Poll::Pending => return Poll::Pending,
        }

        self.slot.mark_active();
        let Connection {
            stream,
            preface,
            probation,
            ..
        } = &mut *self;

        if let Some(Probation { bytes_left, .. }) = probation {
            *bytes_left = bytes_left.saturating_sub(into.filled().len() - before);
        }

        if let Some(expected) = preface
            && expected.check(&into.filled()[before..], stream)?
        {
            *preface = None;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(context, bytes));
        self.slot.mark_active();
        Poll::Ready(written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write_vectored(context, parts));
        self.slot.mark_active();
        Poll::Ready(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

/// One warning is logged per this many refused connections.
const LOG_EVERY: u64 = 100;

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncReadExt;
    use tokio_stream::StreamExt;

    #[tokio::test]
    async fn a_connection_waits_for_a_login_to_end() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let slots = Arc::new(ConnectionSlots::new(1));
        let mut incoming = Incoming::new(listener, Arc::clone(&slots), <_>::default());
        incoming.starts_pending = true;
        let mut logins: Vec<_> = std::iter::from_fn(|| slots.take_pending()).collect();

        let client = TcpStream::connect(address).await.unwrap();
        let early = tokio::time::timeout(2 * limits::ACCEPT_PAUSE, incoming.next()).await;
        assert!(early.is_err());

        logins.pop();
        let admitted = incoming.next().await.unwrap().unwrap();
        assert_eq!(admitted.peer(), client.local_addr().ok());
    }

    #[tokio::test]
    async fn connection_over_the_limit_is_closed_and_a_freed_slot_is_reused() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut incoming =
            Incoming::new(listener, Arc::new(ConnectionSlots::new(1)), <_>::default());
        let _first = TcpStream::connect(address).await.unwrap();
        let taken = incoming.next().await.unwrap().unwrap();
        let mut second = TcpStream::connect(address).await.unwrap();
        let mut byte = [0];
        let closed = tokio::select! {
            closed = second.read(&mut byte) => closed,
            _ = incoming.next() => panic!("a connection was accepted although no slot was free"),
        };

        assert!(matches!(closed, Ok(0) | Err(_)), "{closed:?}");
        drop(taken);
        let _third = TcpStream::connect(address).await.unwrap();
        incoming.next().await.unwrap().unwrap();
    }
}
