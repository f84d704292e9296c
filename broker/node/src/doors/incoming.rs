//! The listener's connections: bounded, counted, and refused in words where there is no room.

use crate::doors::securing::{Probation, needs_proof};
use crate::doors::wrong_door::{Caller, HTTP2_PREFACE, Signposts};
use crate::limits;
use crate::security::ListenerSecurity;
use crate::services::connection_slots::{ConnectionSlot, ConnectionSlots};
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Sleep;
use tokio_stream::Stream;

/// Accepts connections for as long as it is asked to. Never ends and never fails: what goes wrong with one
/// connection, or for lack of descriptors, is waited out.
#[derive(Debug)]
pub struct Incoming {
    listener: TcpListener,
    places: Arc<ConnectionSlots>,
    /// Whether new connections have yet to authenticate.
    starts_pending: bool,
    /// After a failure that comes back at once if one tries at once.
    pause: Option<Pin<Box<Sleep>>>,
    /// No connection could be accepted when that was tried last.
    starved: bool,
    /// Connections refused since one was last taken.
    refused: u64,
    /// Where gRPC alone is spoken: for those that speak something else.
    grpc_only: Option<Arc<Signposts>>,
}

impl Incoming {
    /// Connections of this listener, as many at a time as there are places, which other listeners may share.
    #[must_use]
    pub(crate) fn new(listener: TcpListener, places: Arc<ConnectionSlots>, policy: ListenerSecurity) -> Self {
        let starts_pending = needs_proof(policy);
        Self { listener, places, starts_pending, pause: None, starved: false, refused: 0, grpc_only: None }
    }

    /// Ends connections that do not begin as gRPC's do, and tells the operator who came.
    #[must_use]
    pub fn for_grpc_only(self, signposts: Arc<Signposts>) -> Self {
        Self { grpc_only: Some(signposts), ..self }
    }

    /// A connection beyond the bound is closed at once: whoever dials it sees that, instead of waiting unheard. The next one
    /// may get the place of one that is idle.
    fn admit(&mut self, stream: TcpStream) -> Option<Connection> {
        let place = if self.starts_pending { self.places.take_pending() } else { self.places.take() };
        let Some(place) = place else {
            if self.refused.is_multiple_of(LOG_EVERY) {
                let from = stream.peer_addr().map(|address| address.to_string()).unwrap_or_default();
                tracing::warn!(from, refused = self.refused + 1, "too many connections: new ones are closed");
            }
            self.refused += 1;
            return None;
        };
        self.refused = 0;
        // Replies are written whole; holding back their last packet would only add latency.
        if let Err(error) = stream.set_nodelay(true) {
            tracing::debug!(%error, "TCP_NODELAY could not be set");
        }
        let preface = self.grpc_only.clone().map(|signposts| Preface { signposts, seen: 0 });
        Some(Connection { stream, place, preface, probation: None })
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
            match ready!(self.listener.poll_accept(context)) {
                Ok((stream, _)) => {
                    if std::mem::take(&mut self.starved) {
                        tracing::info!("connections are accepted again");
                    }
                    if let Some(connection) = self.admit(stream) {
                        return Poll::Ready(Some(Ok(connection)));
                    }
                }
                Err(error) if is_of_one_connection(&error) => {}
                Err(error) => {
                    self.places.note_short();
                    // Once, not ten times a second for as long as it lasts.
                    if !std::mem::replace(&mut self.starved, true) {
                        tracing::warn!(%error, "no connection can be accepted for now: raise the descriptor limit (ulimit -n)");
                    }
                    self.pause = Some(Box::pin(tokio::time::sleep(limits::ACCEPT_PAUSE)));
                }
            }
        }
    }
}

/// Whether the error tells of the connection that was to be accepted, and not of this process.
fn is_of_one_connection(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::ConnectionRefused
            | io::ErrorKind::Interrupted
            | io::ErrorKind::TimedOut
    )
}

/// A connection that holds its place until it is closed.
pub struct Connection {
    stream: TcpStream,
    place: ConnectionSlot,
    /// What is still to be seen of how a gRPC connection begins.
    preface: Option<Preface>,
    pub(super) probation: Option<Probation>,
}

/// The beginning of a gRPC connection, as it arrives.
#[derive(Debug)]
struct Preface {
    signposts: Arc<Signposts>,
    /// How many of its bytes have arrived.
    seen: usize,
}

impl Preface {
    /// Looks at what has arrived; whether the preface is complete.
    fn check(&mut self, arrived: &[u8], stream: &TcpStream) -> io::Result<bool> {
        let rest = &HTTP2_PREFACE[self.seen..];
        let (expected, found) =
            (&rest[..rest.len().min(arrived.len())], &arrived[..rest.len().min(arrived.len())]);
        if expected != found {
            // Nothing else begins with the preface's first bytes, so that those at hand tell who it is.
            let caller = if self.seen == 0 { Caller::of(arrived) } else { Caller::Unknown };
            let why = self.signposts.at_grpc(caller);
            self.signposts.warn_at_grpc(stream.peer_addr().ok(), &why);
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        self.seen += found.len();
        Ok(self.seen == HTTP2_PREFACE.len())
    }
}

impl Connection {
    /// Where it comes from.
    pub(crate) fn peer(&self) -> Option<SocketAddr> {
        self.stream.peer_addr().ok()
    }

    /// Who it is, going by the first bytes, which are still to be read.
    ///
    /// # Errors
    /// It is closed, or has to make room for another one.
    pub(crate) async fn caller(&mut self) -> io::Result<Caller> {
        self.peek(Caller::of).await
    }

    /// Whether it is TLS, or another broker that sends frames, going by the first byte. Then it need not begin as gRPC does.
    ///
    /// # Errors
    /// As [`Connection::caller`].
    pub(crate) async fn begins_with(&mut self, byte: u8) -> io::Result<bool> {
        let begins_so = self.peek(|first| first[0] == byte).await?;
        self.preface.take_if(|_| begins_so);
        Ok(begins_so)
    }

    /// Is ready when more may be read. Moves the connection to an established slot once it has authenticated.
    fn poll_probation(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.probation.is_none() {
            return Poll::Ready(Ok(()));
        }
        let polled = Probation::poll(&mut self.probation, context);
        let has_slot = match self.probation {
            Some(_) => !self.place.is_given_up(context),
            None => self.place.promote(),
        };
        if has_slot {
            polled
        } else {
            Poll::Ready(Err(io::Error::new(io::ErrorKind::QuotaExceeded, "too many connections")))
        }
    }

    async fn peek<T>(&mut self, judge: impl FnOnce(&[u8]) -> T) -> io::Result<T> {
        let mut first = [0; 4];
        let mut first = ReadBuf::new(&mut first);
        let peeked = poll_fn(|context| {
            ready!(self.poll_probation(context))?;
            match self.stream.poll_peek(context, &mut first) {
                Poll::Pending if self.place.is_given_up(context) => Poll::Ready(Ok(0)),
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
            // As if the client had closed it.
            Poll::Pending if self.place.is_given_up(context) => return Poll::Ready(Ok(())),
            Poll::Pending => return Poll::Pending,
        }
        self.place.is_busy();
        let Connection { stream, preface, probation, .. } = &mut *self;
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
        self.place.is_busy();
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
        self.place.is_busy();
        Poll::Ready(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

/// One line for this many refusals.
const LOG_EVERY: u64 = 100;

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncReadExt;
    use tokio_stream::StreamExt;

    #[tokio::test]
    async fn a_connection_too_many_is_closed_and_a_place_is_given_back() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut incoming = Incoming::new(listener, Arc::new(ConnectionSlots::new(1)), <_>::default());
        let _first = TcpStream::connect(address).await.unwrap();
        let taken = incoming.next().await.unwrap().unwrap();
        let mut second = TcpStream::connect(address).await.unwrap();
        let mut byte = [0];
        let closed = tokio::select! {
            closed = second.read(&mut byte) => closed,
            _ = incoming.next() => panic!("no place was free"),
        };
        assert!(matches!(closed, Ok(0) | Err(_)), "{closed:?}");
        drop(taken);
        let _third = TcpStream::connect(address).await.unwrap();
        incoming.next().await.unwrap().unwrap();
    }
}
