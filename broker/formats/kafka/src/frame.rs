//! Splits a connection's byte stream into size-prefixed frames.

use crate::limits::FRAME_RESERVE_BYTES_MIN;
use crate::wire::SIZE_BYTES;
use bytes::{Buf, Bytes, BytesMut};
use core::fmt;

/// A parser that removes complete frames from the front of a receive buffer.
///
/// Memory use depends on the bytes received, not on the size that a frame announces. While a frame is incomplete, each
/// call reserves as many further bytes as have arrived, and at least [`FRAME_RESERVE_BYTES_MIN`]. A client that
/// announces 100 MiB and sends nothing costs 64 KiB.
#[derive(Clone, Copy, Debug)]
pub struct Splitter {
    bytes_max: u32,
}

impl Splitter {
    /// Creates a splitter for frames of at most `bytes_max` bytes, excluding the size prefix. The limit is
    /// [`crate::limits::FRAME_BYTES_MAX`] unless it is configured lower.
    #[must_use]
    pub const fn new(bytes_max: u32) -> Self {
        Self { bytes_max }
    }

    /// Returns the next frame without its size prefix, sharing the buffer's memory. If the frame is incomplete, returns
    /// `None` and reserves spare capacity in `received`.
    ///
    /// # Errors
    /// [`FrameError`] if the size is negative or too large. The stream cannot be parsed further, so the caller must
    /// close the connection.
    pub fn next(self, received: &mut BytesMut) -> Result<Option<Bytes>, FrameError> {
        let Some(size) = received.first_chunk::<SIZE_BYTES>() else {
            received.reserve(FRAME_RESERVE_BYTES_MIN);
            return Ok(None);
        };

        let found = i32::from_be_bytes(*size);
        let size = u32::try_from(found)
            .ok()
            .filter(|size| *size <= self.bytes_max);
        let size = size.ok_or(FrameError {
            found,
            max: self.bytes_max,
        })? as usize;

        let arrived = received.len() - SIZE_BYTES;
        if arrived < size {
            received.reserve((size - arrived).min(arrived.max(FRAME_RESERVE_BYTES_MIN)));
            return Ok(None);
        }

        received.advance(SIZE_BYTES);
        Ok(Some(received.split_to(size).freeze()))
    }
}

/// A frame size that is negative or above the limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameError {
    /// The announced size, in bytes.
    pub found: i32,
    pub max: u32,
}

impl fmt::Display for FrameError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { found, max } = self;
        write!(
            formatter,
            "invalid request size of {found} bytes: the limit is {max} (is this a Kafka client?)"
        )
    }
}

impl core::error::Error for FrameError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_reassembled_from_chunks_of_any_size() {
        let sent: &[u8] = &[0, 0, 0, 3, b'a', b'b', b'c', 0, 0, 0, 0, 0, 0, 0, 1, b'd'];
        for piece_bytes in 1..=sent.len() {
            let mut received = BytesMut::new();
            let mut frames = Vec::new();
            for piece in sent.chunks(piece_bytes) {
                received.extend_from_slice(piece);
                while let Some(frame) = Splitter::new(3)
                    .next(&mut received)
                    .expect("sizes are right")
                {
                    frames.push(frame);
                }
            }

            assert_eq!(
                frames,
                [&b"abc"[..], b"", b"d"],
                "in pieces of {piece_bytes}"
            );
            assert!(received.is_empty());
        }
    }

    #[test]
    fn invalid_size_is_rejected_with_the_size_and_the_limit() {
        for found in [-1, i32::MIN, 101, i32::MAX] {
            let mut received = BytesMut::from(&found.to_be_bytes()[..]);
            assert_eq!(
                Splitter::new(100).next(&mut received),
                Err(FrameError { found, max: 100 })
            );
        }
    }

    #[test]
    fn buffer_grows_with_received_bytes_not_the_announced_size() {
        let mut received = BytesMut::from(&(100_i32 << 20).to_be_bytes()[..]);
        for arrived in [0, 1 << 10, 1 << 18, 1 << 20] {
            received.resize(SIZE_BYTES + arrived, 0);
            assert_eq!(Splitter::new(100 << 20).next(&mut received), Ok(None));

            // `BytesMut` doubles its capacity when it grows.
            let bound = 2 * (2 * arrived.max(FRAME_RESERVE_BYTES_MIN) + SIZE_BYTES);
            assert!(
                received.capacity() <= bound,
                "{} for {arrived}",
                received.capacity()
            );
            assert!(received.capacity() > received.len());
        }
    }
}
