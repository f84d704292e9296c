//! The memory that a download is read into.
//!
//! Large downloads stay in a cache, and are freed in any order by other threads. In the heap, they would leave holes
//! in the arena of every downloading thread, and the process would grow to a multiple of the cache's limit. Each
//! therefore has an anonymous map, which returns to the kernel when the download is dropped.

use crate::limits::MAPPED_BYTES_MIN;
use bytes::Bytes;
use memmap2::{MmapMut, MmapOptions};

/// A buffer of a fixed length.
pub(crate) enum DownloadBuffer {
    Heap(Vec<u8>),
    Mapped(MmapMut),
}

impl DownloadBuffer {
    /// Returns `length` zero bytes. Uses the heap if the kernel refuses another map.
    pub(crate) fn zeroed(length: usize) -> Self {
        if length >= MAPPED_BYTES_MIN
            && let Ok(map) = MmapOptions::new().len(length).populate().map_anon()
        {
            return Self::Mapped(map);
        }

        Self::Heap(vec![0; length])
    }

    pub(crate) fn as_mut_slice(&mut self) -> &mut [u8] {
        match self {
            Self::Heap(bytes) => bytes,
            Self::Mapped(map) => map,
        }
    }

    pub(crate) fn freeze(self) -> Bytes {
        match self {
            Self::Heap(bytes) => bytes.into(),
            Self::Mapped(map) => Bytes::from_owner(map),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_large_buffers_are_mapped_and_all_keep_their_exact_length() {
        for (length, is_mapped) in [
            (0, false),
            (MAPPED_BYTES_MIN - 1, false),
            (MAPPED_BYTES_MIN + 1, true),
        ] {
            let mut buffer = DownloadBuffer::zeroed(length);
            assert_eq!(matches!(buffer, DownloadBuffer::Mapped(_)), is_mapped);

            buffer.as_mut_slice().fill(7);
            assert_eq!(buffer.freeze(), vec![7; length]);
        }
    }
}
