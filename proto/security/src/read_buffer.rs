//! Buffers a socket beneath TLS. rustls reads 4 KiB at a time, which would otherwise cost one system call each.

use std::cell::Cell;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const BUFFER_BYTES: usize = 64 << 10;

thread_local!(static SPARE_BUFFER: Cell<Option<Box<[u8]>>> = const { Cell::new(None) });

/// A socket that is read in large steps. It holds a buffer only while that has unread bytes, so an idle connection
/// needs none.
#[derive(Debug)]
pub struct BufferedSocket<S> {
    socket: S,
    buffer: Option<Box<[u8]>>,
    unread: Range<usize>,
}

impl<S> BufferedSocket<S> {
    pub(crate) const fn new(socket: S) -> Self {
        Self {
            socket,
            buffer: None,
            unread: 0..0,
        }
    }
}

impl<S: AsyncRead + Unpin> BufferedSocket<S> {
    fn poll_copy(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut [u8],
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.unread.is_empty() {
            let mut received = ReadBuf::new(buffer);
            ready!(Pin::new(&mut self.socket).poll_read(context, &mut received))?;
            self.unread = 0..received.filled().len();
        }

        let count = self.unread.len().min(into.remaining());
        into.put_slice(&buffer[self.unread.start..][..count]);
        self.unread.start += count;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for BufferedSocket<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut buffer = self
            .buffer
            .take()
            .or_else(|| SPARE_BUFFER.take())
            .unwrap_or_else(|| vec![0; BUFFER_BYTES].into());
        let copied = self.poll_copy(context, &mut buffer, into);

        if self.unread.is_empty() {
            SPARE_BUFFER.set(Some(buffer));
        } else {
            self.buffer = Some(buffer);
        }
        copied
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for BufferedSocket<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::Waker;

    fn read_two(socket: &mut BufferedSocket<&[u8]>) -> Vec<u8> {
        let mut bytes = [0; 2];
        let mut into = ReadBuf::new(&mut bytes);
        let read = Pin::new(socket).poll_read(&mut Context::from_waker(Waker::noop()), &mut into);

        assert!(matches!(read, Poll::Ready(Ok(()))));
        into.filled().to_vec()
    }

    #[test]
    fn sockets_keep_their_own_bytes_and_no_buffer_once_those_are_read() {
        let mut one = BufferedSocket::new(&b"abc"[..]);
        let mut other = BufferedSocket::new(&b"wxyz"[..]);

        assert_eq!(read_two(&mut one), b"ab");
        assert_eq!(read_two(&mut other), b"wx");
        assert_eq!(read_two(&mut one), b"c");
        assert!(one.buffer.is_none() && other.buffer.is_some());

        assert_eq!(read_two(&mut one), b"");
        assert_eq!(read_two(&mut other), b"yz");
        assert!(one.buffer.is_none() && other.buffer.is_none());
    }
}
