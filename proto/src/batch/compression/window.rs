//! The buffer into which a decoder writes.

use std::cell::Cell;
use std::ops::Range;

/// The largest buffer that a thread keeps for its next batch. It fits a few blocks of every Kafka client.
const KEPT_BYTES_MAX: usize = 512 << 10;

/// Decompressed bytes that wait to be parsed. The buffer is zeroed only when it grows, so reusing it costs nothing.
#[derive(Default)]
pub(in crate::batch) struct Window {
    buffer: Vec<u8>,
    unread: Range<usize>,
}

impl Window {
    /// Lends `work` an empty window with this thread's buffer.
    pub(in crate::batch) fn reuse<T>(work: impl FnOnce(&mut Self) -> T) -> T {
        thread_local!(static KEPT: Cell<Vec<u8>> = const { Cell::new(Vec::new()) });

        let mut window = Self {
            buffer: KEPT.take(),
            unread: 0..0,
        };
        let result = work(&mut window);

        if window.buffer.capacity() <= KEPT_BYTES_MAX {
            KEPT.set(window.buffer);
        }
        result
    }

    pub(in crate::batch) fn unread(&self) -> &[u8] {
        &self.buffer[self.unread.clone()]
    }

    /// Discards all but the last `bytes` unread bytes.
    pub(in crate::batch) fn keep_last(&mut self, bytes: usize) {
        assert!(bytes <= self.unread.len());
        self.unread.start = self.unread.end - bytes;
    }

    /// Returns space for `bytes` after the unread bytes. It holds earlier output, which the caller must not read.
    pub(super) fn space(&mut self, bytes: usize) -> &mut [u8] {
        if self.unread.start > 0 {
            self.buffer.copy_within(self.unread.clone(), 0);
            self.unread = 0..self.unread.len();
        }

        let end = self.unread.end + bytes;
        if self.buffer.len() < end {
            self.buffer.resize(end, 0);
        }
        &mut self.buffer[self.unread.end..end]
    }

    /// Adds the first `bytes` of the last [`Window::space`] to the unread bytes.
    pub(super) const fn advance(&mut self, bytes: usize) {
        self.unread.end += bytes;
    }

    pub(super) fn into_unread(mut self) -> Vec<u8> {
        self.buffer.truncate(self.unread.end);
        self.buffer.drain(..self.unread.start);
        self.buffer
    }
}
