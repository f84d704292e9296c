//! A strict reader of the LZ4 frame format.
//!
//! `lz4_flex`'s frame decoder is unsuitable for validation. It accepts linked blocks, legacy frames, a missing end mark and trailing
//! bytes, each of which stops Kafka's Java client or librdkafka. It also zeroes a whole block (up to 4 MiB) for every batch.

use super::window::Window;
use crate::batch::{BatchError, Codec};
use crate::cursor::Reader;
use lz4_flex::block::{DecompressError, decompress_into};
use std::hash::Hasher;
use twox_hash::XxHash32;

const MAGIC: u32 = 0x184d_2204;

/// The flags that every frame must have: version 1, independent blocks, no dictionary.
const REQUIRED_FLAGS: u8 = 0b0110_0000;
const BLOCK_CHECKSUMS: u8 = 0b0001_0000;
const CONTENT_SIZE: u8 = 0b0000_1000;
const CONTENT_CHECKSUM: u8 = 0b0000_0100;

/// The bit of a block's size field that marks it as uncompressed.
const STORED: u32 = 1 << 31;

/// The factor by which the output buffer is sized, since an LZ4 block does not state its decompressed size. The buffer
/// starts at this multiple of the input, and grows by the same factor.
const GROWTH: usize = 8;

/// The block size of Kafka's clients, and the least space into which a block is decompressed.
const USUAL_BLOCK_BYTES: usize = 64 << 10;

const MALFORMED: BatchError = BatchError::Unpack { codec: Codec::Lz4 };

/// One frame that fills the body of a batch.
pub(in crate::batch) struct Lz4Frame<'a> {
    input: Reader<'a>,
    has_block_checksums: bool,
    block_bytes_max: usize,
    declared_bytes: Option<u64>,
    content_bytes: u64,
    content_hash: Option<XxHash32>,
}

impl<'a> Lz4Frame<'a> {
    /// Parses the frame header. Returns `None` if it is invalid or uses a feature that Kafka does not support.
    pub(super) fn open(body: &'a [u8]) -> Option<Self> {
        let mut input = Reader::new(body);
        input.u32().ok().filter(|magic| *magic == MAGIC)?;
        let descriptor = input.rest();
        let [flags, block_size] = input.array().ok()?;
        if flags & !(BLOCK_CHECKSUMS | CONTENT_SIZE | CONTENT_CHECKSUM) != REQUIRED_FLAGS {
            return None;
        }

        let block_bytes_max = match block_size {
            0x40 => 64 << 10,
            0x50 => 256 << 10,
            0x60 => 1 << 20,
            0x70 => 4 << 20,
            _ => return None,
        };

        let declared_bytes = if flags & CONTENT_SIZE == 0 {
            None
        } else {
            Some(input.u64().ok()?)
        };
        let descriptor = &descriptor[..descriptor.len() - input.remaining()];
        let [_, checksum, ..] = XxHash32::oneshot(0, descriptor).to_le_bytes();

        (input.u8().ok()? == checksum).then(|| Self {
            input,
            has_block_checksums: flags & BLOCK_CHECKSUMS != 0,
            block_bytes_max,
            declared_bytes,
            content_bytes: 0,
            content_hash: (flags & CONTENT_CHECKSUM != 0).then(|| XxHash32::with_seed(0)),
        })
    }

    /// Appends the content of the next block, at most `bytes_left` bytes. Returns false at the end mark.
    pub(super) fn append_block(
        &mut self,
        output: &mut Window,
        bytes_left: usize,
    ) -> Result<bool, BatchError> {
        let size = self.input.u32().map_err(|_| MALFORMED)?;
        if size == 0 {
            return if self.is_complete() {
                Ok(false)
            } else {
                Err(MALFORMED)
            };
        }

        let block = self
            .read_block((size & !STORED) as usize)
            .ok_or(MALFORMED)?;
        let from = output.unread().len();

        if size & STORED == 0 {
            self.decompress(block, output, bytes_left)?;
        } else if block.len() <= bytes_left {
            output.space(block.len()).copy_from_slice(block);
            output.advance(block.len());
        } else {
            return Err(too_large(bytes_left));
        }

        let content = &output.unread()[from..];
        self.content_bytes += content.len() as u64;
        if let Some(hash) = &mut self.content_hash {
            hash.write(content);
        }

        // Some readers treat an empty block as the end of the frame.
        if content.is_empty() {
            Err(MALFORMED)
        } else {
            Ok(true)
        }
    }

    fn read_block(&mut self, size: usize) -> Option<&'a [u8]> {
        let block = self
            .input
            .bytes(size)
            .ok()
            .filter(|_| size <= self.block_bytes_max)?;
        (!self.has_block_checksums || self.input.u32() == Ok(XxHash32::oneshot(0, block)))
            .then_some(block)
    }

    fn decompress(
        &self,
        block: &[u8],
        output: &mut Window,
        bytes_left: usize,
    ) -> Result<(), BatchError> {
        let limit = self.block_bytes_max.min(bytes_left);
        let mut capacity = block.len().max(USUAL_BLOCK_BYTES / GROWTH);
        loop {
            capacity = (capacity * GROWTH).min(limit);
            match decompress_into(block, output.space(capacity)) {
                Ok(written) => {
                    output.advance(written);
                    return Ok(());
                }
                Err(DecompressError::OutputTooSmall { .. }) if capacity < limit => {}
                Err(DecompressError::OutputTooSmall { .. }) if limit < self.block_bytes_max => {
                    return Err(too_large(bytes_left));
                }
                Err(_) => return Err(MALFORMED),
            }
        }
    }

    /// Checks the declared size, the content checksum, and that nothing follows the frame.
    fn is_complete(&mut self) -> bool {
        self.declared_bytes
            .is_none_or(|declared| declared == self.content_bytes)
            && self
                .content_hash
                .as_ref()
                .is_none_or(|hash| self.input.u32() == Ok(hash.finish_32()))
            && self.input.is_empty()
    }
}

const fn too_large(bytes_max: usize) -> BatchError {
    BatchError::UnpackedTooLarge {
        codec: Codec::Lz4,
        max: bytes_max as u64,
    }
}
