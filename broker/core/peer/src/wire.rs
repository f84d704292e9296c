//! The framing of peer connections (docs/decisions/0029). A frame is a batch in the layout of `fixed_layout.rs`, or
//! a handshake message of `peer.proto`. Works on any byte stream.

use super::outbox::ConnectionClass;
use crate::limits;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message;
use raftline_proto::limits::MESSAGE_BYTES_MAX;
use raftline_proto::peer::group_message::Message as Body;
use raftline_proto::peer::{GroupMessage, Hello, PeerFrame, PeerVerdict};
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::time::{Instant, Interval, MissedTickBehavior};

/// The first byte of a Raft connection between brokers. No gRPC, HTTP, TLS or Kafka client starts with it.
pub const FIRST_BYTE: u8 = 0xb7;

/// Returns the bytes that both sides send first.
const fn preface(class: ConnectionClass) -> [u8; 8] {
    let mut bytes = *b"\xb7RAFTL1?";
    bytes[7] = match class {
        ConnectionClass::Bulk(0) => b'B',
        ConnectionClass::Bulk(number) => b'0' + number,
        ConnectionClass::Control => b'C',
    };
    bytes
}

/// The encoded bytes that wait to be written.
#[derive(Debug, Default)]
pub(crate) struct SendBuffer {
    parts: VecDeque<Bytes>,
}

impl SendBuffer {
    /// Creates a buffer that holds the connection's preface.
    pub(crate) fn with_preface(class: ConnectionClass) -> Self {
        Self {
            parts: [Bytes::copy_from_slice(&preface(class))].into(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Queues an empty frame, which shows that the sender is alive.
    pub(crate) fn push_keep_alive(&mut self) {
        self.parts.push_back(Bytes::from_static(&[0; SIZE_BYTES]));
    }

    /// Queues bytes of a frame.
    pub(crate) fn push_part(&mut self, part: Bytes) {
        if !part.is_empty() {
            self.parts.push_back(part);
        }
    }

    pub(crate) fn into_bytes(mut self) -> Bytes {
        self.parts.make_contiguous().concat().into()
    }

    pub(crate) fn push_verdict(&mut self, verdict: &PeerVerdict) {
        self.push(verdict);
    }

    pub(crate) fn push_hello(&mut self, hello: Hello) {
        self.push(&PeerFrame { hello: Some(hello) });
    }

    fn push(&mut self, message: &impl Message) {
        let encoded = message.encode_to_vec();
        let mut frame = BytesMut::with_capacity(2 * SIZE_BYTES + encoded.len());
        put_size(&mut frame, SIZE_BYTES + encoded.len());
        put_size(&mut frame, encoded.len());
        frame.extend_from_slice(&encoded);

        self.push_part(frame.freeze());
    }

    /// Writes and flushes all buffered bytes, in as few calls as the stream allows.
    pub(crate) fn poll_write(
        &mut self,
        to: &mut (impl AsyncWrite + Unpin),
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        while !self.parts.is_empty() {
            let slices: SmallVec<IoSlice<'_>, 8> = self
                .parts
                .iter()
                .take(SLICES_MAX)
                .map(|it| IoSlice::new(it))
                .collect();
            let mut written = ready!(Pin::new(&mut *to).poll_write_vectored(context, &slices))?;
            drop(slices);
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }

            while let Some(first) = self.parts.pop_front_if(|first| first.len() <= written) {
                written -= first.len();
            }
            if let Some(first) = self.parts.front_mut() {
                first.advance(written);
            }
        }

        Pin::new(to).poll_flush(context)
    }
}

/// The reading side of a connection. An invalid frame is an `InvalidData` error, and the end of the stream is an
/// `UnexpectedEof` error.
pub(crate) struct FrameReader {
    from: Box<dyn AsyncRead + Send + Unpin>,
    buffer: BytesMut,
    /// The maximum frame size. It is small until the first frame has arrived, so that an unidentified caller cannot
    /// claim memory.
    bytes_max: usize,
    /// Whether the last frame had a buffer of its own. The next one then probably does too, and any bytes of it that
    /// were read with its size must be copied there.
    was_large: bool,
    silence: Arc<Silence>,
}

impl FrameReader {
    pub(crate) fn new(from: impl AsyncRead + Send + Unpin + 'static) -> Self {
        let buffer = BytesMut::new();
        let silence = Arc::default();
        Self {
            from: Box::new(from),
            buffer,
            bytes_max: limits::PEER_HANDSHAKE_BYTES_MAX,
            was_large: false,
            silence,
        }
    }

    /// Creates the keep-alive timer for this reader, with the timeout of `class`.
    pub(crate) fn keep_alive_timer(&self, class: ConnectionClass) -> KeepAliveTimer {
        let every = limits::PEER_PING_INTERVAL;
        let mut ticks = tokio::time::interval_at(Instant::now() + every, every);
        // A pause of this process counts as one tick, so that it is not mistaken for the peer's silence.
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        KeepAliveTimer {
            ticks,
            class,
            silence: Arc::clone(&self.silence),
        }
    }

    pub(crate) async fn preface(&mut self) -> io::Result<ConnectionClass> {
        let bytes = preface(ConnectionClass::Control).len();
        self.fill(bytes).await?;
        let found = self.buffer.split_to(bytes);
        (0..limits::PEER_BULK_CONNECTIONS_MAX)
            .map(ConnectionClass::Bulk)
            .chain([ConnectionClass::Control])
            .find(|class| found == preface(*class)[..])
            .ok_or_else(|| {
                invalid("the other side does not speak Raftline's protocol between brokers")
            })
    }

    pub(crate) async fn verdict(&mut self) -> io::Result<PeerVerdict> {
        take_head(&mut self.next().await?)
    }

    /// Reads the handshake request. Returns `None` if the frame holds another message. Later frames may have the full
    /// size.
    pub(crate) async fn hello(&mut self) -> io::Result<Option<Hello>> {
        let frame: PeerFrame = take_head(&mut self.next().await?)?;
        self.bytes_max = MESSAGE_BYTES_MAX;
        Ok(frame.hello)
    }

    /// Returns the next non-empty frame, without its size prefix.
    pub(crate) async fn next(&mut self) -> io::Result<Bytes> {
        let mut size = 0;
        while size == 0 {
            self.fill(SIZE_BYTES).await?;
            size = self.buffer.get_u32_le() as usize;
        }

        if size > self.bytes_max {
            return Err(invalid(format!(
                "a message of {size} bytes exceeds the limit of {}",
                self.bytes_max
            )));
        }

        self.was_large = size > BUFFER_BYTES.max(self.buffer.len());
        if !self.was_large {
            self.fill(size).await?;
            return Ok(self.buffer.split_to(size).freeze());
        }

        // A large frame gets its own buffer, which is freed with it.
        let mut own = BytesMut::with_capacity(size);
        own.extend_from_slice(&self.buffer);
        self.buffer.clear();
        while let lacks @ 1.. = size - own.len() {
            read_some(&mut self.from, &mut (&mut own).limit(lacks), &self.silence).await?;
        }

        Ok(own.freeze())
    }

    async fn fill(&mut self, bytes: usize) -> io::Result<()> {
        while let lacks @ 1.. = bytes.saturating_sub(self.buffer.len()) {
            if self.buffer.capacity() - self.buffer.len() < lacks.max(BUFFER_BYTES / 8) {
                self.buffer.reserve(BUFFER_BYTES);
            }

            let bytes_max = if self.was_large {
                COPIED_BYTES_MAX
            } else {
                usize::MAX
            };
            read_some(
                &mut self.from,
                &mut (&mut self.buffer).limit(bytes_max),
                &self.silence,
            )
            .await?;
        }
        Ok(())
    }
}

async fn read_some(
    from: &mut (impl AsyncRead + Unpin),
    into: &mut impl BufMut,
    silence: &Silence,
) -> io::Result<()> {
    silence.0.store(1, Ordering::Relaxed);
    let read = from.read_buf(into).await;
    silence.0.store(0, Ordering::Relaxed);

    // TLS reports a close without `close_notify` as an error. Treat it like a normal close.
    match read.or_else(|error| {
        if error.kind() == io::ErrorKind::UnexpectedEof {
            Ok(0)
        } else {
            Err(error)
        }
    })? {
        0 => Err(io::Error::new(
            io::ErrorKind::UnexpectedEof,
            "the other broker closed the connection",
        )),
        _ => Ok(()),
    }
}

/// A counter of how long the peer has been silent. It is 0 while the reader is not waiting for bytes, and otherwise 1
/// plus the timer ticks since the wait began. Time in which a full inbox blocks the reader thus does not count toward
/// the peer's timeout.
#[derive(Debug, Default)]
struct Silence(AtomicU32);

/// A timer that signals when a keep-alive is due, and fails when the peer has been silent for too long. The network may
/// have dropped such a connection.
pub(crate) struct KeepAliveTimer {
    ticks: Interval,
    class: ConnectionClass,
    silence: Arc<Silence>,
}

impl KeepAliveTimer {
    /// Waits until the next keep-alive is due. Fails if the peer has timed out.
    pub(crate) async fn tick(&mut self) -> io::Result<()> {
        self.ticks.tick().await;
        self.count_tick()
    }

    fn count_tick(&self) -> io::Result<()> {
        let more = |ticks| (ticks > 0).then(|| ticks + 1);
        let ticks = self
            .silence
            .0
            .try_update(Ordering::Relaxed, Ordering::Relaxed, more)
            .unwrap_or(0);

        match limits::PEER_PING_INTERVAL * ticks.saturating_sub(1) > self.class.ping_timeout() {
            true => Err(io::Error::new(
                io::ErrorKind::TimedOut,
                "timed out waiting for data from the other broker",
            )),
            false => Ok(()),
        }
    }
}

pub(crate) fn entries_of(message: &mut GroupMessage) -> Option<&mut Bytes> {
    match message.message.as_mut()? {
        Body::Append(append) => Some(&mut append.entries),
        Body::Side(side) => Some(&mut side.entries),
        _ => None,
    }
}

/// Writes a 32-bit size field. A larger size is written as the maximum value, which every reader rejects.
pub(crate) fn put_size(into: &mut impl BufMut, size: usize) {
    into.put_u32_le(u32::try_from(size).unwrap_or(u32::MAX));
}

fn take_size(from: &mut Bytes) -> io::Result<usize> {
    from.try_get_u32_le()
        .map(|size| size as usize)
        .map_err(|_| invalid("a message is truncated in the middle of a size field"))
}

fn take_sized(from: &mut Bytes) -> io::Result<Bytes> {
    let size = take_size(from)?;
    (size <= from.len())
        .then(|| from.split_to(size))
        .ok_or_else(|| invalid("a part of a message claims to be larger than the whole message"))
}

fn take_head<M: Message + Default>(from: &mut Bytes) -> io::Result<M> {
    M::decode(take_sized(from)?).map_err(|error| invalid(error.to_string()))
}

fn invalid(what: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.into())
}

pub(crate) const SIZE_BYTES: usize = 4;
/// Entries up to this size are copied into the frame's buffer, because writing them as a separate slice would cost as
/// much as the copy.
pub(crate) const COPIED_BYTES_MAX: usize = 2048;
/// The maximum slices in one vectored write on Linux.
const SLICES_MAX: usize = 1024;
/// Frames up to this size share a buffer, so that one read can receive many.
const BUFFER_BYTES: usize = 32 << 10;

#[cfg(test)]
mod tests;
