//! Incremental decompression, for validating the batches that producers send.

use super::lz4::Lz4Frame;
use super::window::Window;
use super::{XERIAL_MAGIC, decompress_snappy_block};
use crate::batch::{BatchError, Codec};
use crate::cursor::Reader;
use flate2::bufread::MultiGzDecoder;
use std::io::Read;

/// The output of one gzip or zstd step. It is small enough to be parsed while it is still in the CPU cache.
const STEP_BYTES: usize = 32 << 10;

/// A decompressor over the body of one batch.
pub(in crate::batch) enum Decoder<'a> {
    Stream(Codec, Box<dyn Read + 'a>),
    /// One snappy block without framing; `None` once it has been read.
    RawSnappy(Option<&'a [u8]>),
    /// The remaining blocks in the framing of snappy-java.
    FramedSnappy(Reader<'a>),
    Lz4(Lz4Frame<'a>),
}

impl<'a> Decoder<'a> {
    /// Reads the codec's header. Returns `None` for [`Codec::None`].
    pub(in crate::batch) fn new(codec: Codec, body: &'a [u8]) -> Result<Option<Self>, BatchError> {
        let decoder = match codec {
            Codec::None => return Ok(None),
            Codec::Gzip => Some(Self::Stream(codec, Box::new(MultiGzDecoder::new(body)))),
            // A reused context would keep a longer history than the frame's window, and accept references into it.
            Codec::Zstd => {
                let stream = zstd::stream::read::Decoder::with_buffer(body).ok();
                stream.map(|stream| Self::Stream(codec, Box::new(stream)))
            }
            Codec::Snappy => Self::snappy(body),
            Codec::Lz4 => Lz4Frame::open(body).map(Self::Lz4),
        };

        decoder.map(Some).ok_or(BatchError::Unpack { codec })
    }

    fn snappy(body: &'a [u8]) -> Option<Self> {
        let Some(framed) = body.strip_prefix(&XERIAL_MAGIC) else {
            return Some(Self::RawSnappy(Some(body)));
        };
        let mut blocks = Reader::new(framed);
        let version = i32::from_be_bytes(blocks.array().ok()?);
        let _oldest_compatible_version = blocks.array::<4>().ok()?;
        // snappy-java refuses versions below 1.
        (version >= 1).then_some(Self::FramedSnappy(blocks))
    }

    /// Appends the next piece of output. Returns false at the end of the stream.
    ///
    /// If more than `bytes_left` bytes remain, the call that reaches that limit appends one byte too many or fails with
    /// [`BatchError::UnpackedTooLarge`].
    pub(in crate::batch) fn append(
        &mut self,
        output: &mut Window,
        bytes_left: usize,
    ) -> Result<bool, BatchError> {
        let block = match self {
            Self::Stream(codec, stream) => {
                let step = STEP_BYTES.min(bytes_left.saturating_add(1));
                let read = stream.read(output.space(step));
                let bytes = read.map_err(|_| BatchError::Unpack { codec: *codec })?;
                output.advance(bytes);
                return Ok(bytes > 0);
            }
            Self::Lz4(frame) => return frame.append_block(output, bytes_left),
            Self::RawSnappy(block) => block.take(),
            Self::FramedSnappy(blocks) if blocks.is_empty() => None,
            Self::FramedSnappy(blocks) => {
                let block = blocks
                    .array()
                    .and_then(|size| blocks.bytes(u32::from_be_bytes(size) as usize));
                Some(block.map_err(|_| BatchError::Unpack {
                    codec: Codec::Snappy,
                })?)
            }
        };

        let Some(block) = block else { return Ok(false) };

        let bytes_max = output.unread().len().saturating_add(bytes_left);
        decompress_snappy_block(block, bytes_max, output).map(|()| true)
    }
}
