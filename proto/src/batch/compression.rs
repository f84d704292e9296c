//! Compresses and decompresses the records of a batch, in the framings that Kafka's clients use.
//!
//! Decompression is bounded in three ways: it allocates nothing for a length that the input merely claims, its output
//! stops at a limit, and so does its work. It runs in clients and tools, and never in a shard.

pub(super) mod decoder;
mod lz4;
pub(super) mod window;

use super::{BatchError, Codec};
use crate::cursor::Reader;
use std::io::{Read, Write};
use window::Window;

/// Compresses `records` at the default level. It cannot fail, because the codecs write to memory.
pub(super) fn compress(codec: Codec, records: &[u8]) -> Vec<u8> {
    compress_at(codec, None, records)
}

/// Compresses `records` at `level`, or at the nearest level that the codec supports.
pub(super) fn compress_at(codec: Codec, level: Option<i32>, records: &[u8]) -> Vec<u8> {
    let packed = match codec {
        Codec::None => Ok(records.to_vec()),
        Codec::Gzip => compress_gzip(records, level),
        Codec::Snappy => compress_snappy(records),
        Codec::Lz4 => compress_lz4(records),
        Codec::Zstd => {
            zstd::bulk::compress(records, level.unwrap_or(zstd::DEFAULT_COMPRESSION_LEVEL))
        }
    };
    packed.expect("packing into memory cannot fail")
}

/// Decompresses the output of [`compress`] or of another Kafka client, to at most `bytes_max`.
///
/// # Errors
/// [`BatchError::Unpack`] if the input is not in `codec`'s format, or [`BatchError::UnpackedTooLarge`] beyond the
/// limit.
pub(super) fn decompress(
    codec: Codec,
    packed: &[u8],
    bytes_max: usize,
) -> Result<Vec<u8>, BatchError> {
    let unpacked = match codec {
        Codec::None => packed.to_vec(),
        Codec::Gzip => read_capped(
            codec,
            flate2::read::MultiGzDecoder::new(packed),
            packed,
            bytes_max,
        )?,
        Codec::Snappy => decompress_snappy(packed, bytes_max)?,
        Codec::Lz4 => read_capped(
            codec,
            lz4_flex::frame::FrameDecoder::new(packed),
            packed,
            bytes_max,
        )?,
        Codec::Zstd => {
            // The decoder reserves address space for the frame's window (at most 128 MiB). Actual memory use grows with
            // the output.
            let decoder = zstd::stream::read::Decoder::with_buffer(packed)
                .map_err(|_| BatchError::Unpack { codec })?;
            read_capped(codec, decoder, packed, bytes_max)?
        }
    };

    if unpacked.len() > bytes_max {
        Err(too_large(codec, bytes_max))
    } else {
        Ok(unpacked)
    }
}

fn read_capped(
    codec: Codec,
    decoder: impl Read,
    packed: &[u8],
    bytes_max: usize,
) -> Result<Vec<u8>, BatchError> {
    let guess = packed.len().saturating_mul(RATIO_GUESS).min(bytes_max);
    let mut unpacked = Vec::with_capacity(guess);

    // Read one byte beyond the limit, to distinguish output that is too large from output that just fits.
    let cap = (bytes_max as u64).saturating_add(1);
    decoder
        .take(cap)
        .read_to_end(&mut unpacked)
        .map_err(|_| BatchError::Unpack { codec })?;

    if unpacked.len() > bytes_max {
        Err(too_large(codec, bytes_max))
    } else {
        Ok(unpacked)
    }
}

fn too_large(codec: Codec, bytes_max: usize) -> BatchError {
    BatchError::UnpackedTooLarge {
        codec,
        max: bytes_max as u64,
    }
}

fn compress_gzip(records: &[u8], level: Option<i32>) -> std::io::Result<Vec<u8>> {
    let level = level.map(|level| flate2::Compression::new(level.clamp(1, 9).unsigned_abs()));
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), level.unwrap_or_default());
    encoder.write_all(records)?;
    encoder.finish()
}

fn compress_lz4(records: &[u8]) -> std::io::Result<Vec<u8>> {
    // Kafka's Java client reads only independent blocks.
    let info = lz4_flex::frame::FrameInfo::new()
        .block_mode(lz4_flex::frame::BlockMode::Independent)
        .block_size(lz4_flex::frame::BlockSize::Max64KB);
    let mut encoder = lz4_flex::frame::FrameEncoder::with_frame_info(info, Vec::new());
    encoder.write_all(records)?;
    encoder.finish().map_err(std::io::Error::from)
}

fn compress_snappy(records: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut packed = Vec::with_capacity(records.len() / 2);
    packed.extend_from_slice(&XERIAL_MAGIC);
    packed.extend_from_slice(&XERIAL_VERSION.to_be_bytes());
    packed.extend_from_slice(&XERIAL_VERSION.to_be_bytes());

    for block in records.chunks(XERIAL_BLOCK_BYTES) {
        let block = snap::raw::Encoder::new().compress_vec(block)?;
        let size = u32::try_from(block.len()).expect("a block is small");
        packed.extend_from_slice(&size.to_be_bytes());
        packed.extend_from_slice(&block);
    }

    Ok(packed)
}

/// Decompresses snappy in xerial's framing, as Java and librdkafka write it, or as one raw block, as some other clients
/// do.
fn decompress_snappy(packed: &[u8], bytes_max: usize) -> Result<Vec<u8>, BatchError> {
    let mut unpacked = Window::default();
    let Some(framed) = packed.strip_prefix(&XERIAL_MAGIC) else {
        decompress_snappy_block(packed, bytes_max, &mut unpacked)?;
        return Ok(unpacked.into_unread());
    };

    let malformed = |_| BatchError::Unpack {
        codec: Codec::Snappy,
    };
    let mut reader = Reader::new(framed);

    // Skip the version and the oldest compatible version. Only version 1 of the framing exists.
    reader.array::<8>().map_err(malformed)?;
    while !reader.is_empty() {
        let size = u32::from_be_bytes(reader.array().map_err(malformed)?);
        let block = reader.bytes(size as usize).map_err(malformed)?;
        decompress_snappy_block(block, bytes_max, &mut unpacked)?;
    }

    Ok(unpacked.into_unread())
}

/// Appends one raw block's content to `unpacked`.
fn decompress_snappy_block(
    block: &[u8],
    bytes_max: usize,
    unpacked: &mut Window,
) -> Result<(), BatchError> {
    let malformed = BatchError::Unpack {
        codec: Codec::Snappy,
    };
    let size = snap::raw::decompress_len(block).map_err(|_| malformed)?;

    // Trust the block's declared size only if its bytes could expand that far.
    if size > block.len().saturating_mul(SNAPPY_EXPANSION_MAX) {
        return Err(malformed);
    }

    if unpacked.unread().len().saturating_add(size) > bytes_max {
        return Err(too_large(Codec::Snappy, bytes_max));
    }

    match snap::raw::Decoder::new().decompress(block, unpacked.space(size)) {
        Ok(written) if written == size => {
            unpacked.advance(size);
            Ok(())
        }
        _ => Err(malformed),
    }
}

/// The magic bytes of the framing of xerial's snappy-java.
const XERIAL_MAGIC: [u8; 8] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
const XERIAL_VERSION: u32 = 1;
/// The default block size of snappy-java.
const XERIAL_BLOCK_BYTES: usize = 32 << 10;
/// An upper bound on the ratio of snappy's output to its input. The densest snappy instruction produces 64 bytes
/// from 3.
const SNAPPY_EXPANSION_MAX: usize = 32;
/// The first output allocation, as a multiple of the input size. It is a typical compression ratio for text.
const RATIO_GUESS: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;

    const CODECS: [Codec; 5] = [
        Codec::None,
        Codec::Gzip,
        Codec::Snappy,
        Codec::Lz4,
        Codec::Zstd,
    ];

    fn text(lines: usize) -> Vec<u8> {
        (0..lines)
            .flat_map(|line| format!("GET /path/{} 200\n", line * 7919 % 1000).into_bytes())
            .collect()
    }

    #[test]
    fn compressed_records_round_trip() {
        for codec in CODECS {
            for records in [Vec::new(), b"a".to_vec(), text(10), text(20_000)] {
                let packed = compress(codec, &records);
                assert_eq!(
                    decompress(codec, &packed, records.len()),
                    Ok(records),
                    "{codec}"
                );
            }
        }
    }

    #[test]
    fn framings_match_those_of_kafka_clients() {
        // RFC 1952; RFC 8878; LZ4 frame version 1, independent blocks, no checksums, blocks of 64 KiB.
        let starts: [(Codec, &[u8]); 3] = [
            (Codec::Gzip, &[0x1f, 0x8b, 8]),
            (Codec::Zstd, &[0x28, 0xb5, 0x2f, 0xfd]),
            (Codec::Lz4, &[0x04, 0x22, 0x4d, 0x18, 0b0110_0000, 0x40]),
        ];
        for (codec, start) in starts {
            assert!(compress(codec, &text(100)).starts_with(start), "{codec}");
        }

        // Xerial: the magic, version 1, compatible version 1, and then the size and one block of 4 literal bytes.
        let xerial = b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01\0\0\0\x06\x04\x0cabcd";
        assert_eq!(compress(Codec::Snappy, b"abcd"), xerial);
        assert_eq!(decompress(Codec::Snappy, xerial, 4), Ok(b"abcd".to_vec()));
    }

    /// Releases have accepted these frames, so logs may contain them.
    #[test]
    fn an_lz4_frame_may_end_with_an_empty_block_or_without_its_end_mark() {
        const EMPTY_BLOCK: &[u8] = &[0, 0, 0, 0x80];
        const END_MARK: &[u8] = &[0; 4];

        let records = text(10);
        let packed = compress(Codec::Lz4, &records);
        let blocks = packed.strip_suffix(END_MARK).unwrap();

        for frame in [[blocks, EMPTY_BLOCK, END_MARK].concat(), blocks.to_vec()] {
            let unpacked = decompress(Codec::Lz4, &frame, records.len());
            assert_eq!(unpacked.as_ref(), Ok(&records));
        }
    }

    #[test]
    fn output_stops_at_the_limit() {
        // 8 MiB of zeros compress to a few kilobytes.
        let bomb = vec![0; 8 << 20];
        for codec in CODECS {
            let packed = compress(codec, &bomb);
            let max = bomb.len() as u64 - 1;
            assert_eq!(
                decompress(codec, &packed, bomb.len() - 1),
                Err(BatchError::UnpackedTooLarge { codec, max }),
                "{codec}"
            );
            assert!(decompress(codec, &packed, bomb.len()).is_ok(), "{codec}");
        }
    }

    #[test]
    fn an_endless_stream_stops_at_the_limit() {
        // Only the limit can end this stream.
        let error = read_capped(Codec::Gzip, std::io::repeat(0), b"", 1000);
        assert_eq!(
            error,
            Err(BatchError::UnpackedTooLarge {
                codec: Codec::Gzip,
                max: 1000
            })
        );
    }

    #[test]
    fn a_snappy_block_without_framing_is_read() {
        let packed = snap::raw::Encoder::new()
            .compress_vec(b"hello hello hello")
            .unwrap();
        assert_eq!(
            decompress(Codec::Snappy, &packed, 100),
            Ok(b"hello hello hello".to_vec())
        );
    }

    #[test]
    fn a_snappy_block_with_an_impossible_size_is_rejected() {
        // The block declares 2^32 - 1 bytes in a varint, and has no content.
        let claim = [0xff, 0xff, 0xff, 0xff, 0x0f];
        assert_eq!(
            decompress(Codec::Snappy, &claim, 64 << 20),
            Err(BatchError::Unpack {
                codec: Codec::Snappy
            })
        );
    }

    #[test]
    fn a_truncated_stream_is_rejected() {
        let records = text(1000);
        for codec in [Codec::Gzip, Codec::Snappy, Codec::Zstd] {
            let packed = compress(codec, &records);
            let cut = &packed[..packed.len() - 1];
            assert_eq!(
                decompress(codec, cut, 1 << 20),
                Err(BatchError::Unpack { codec }),
                "{codec}"
            );
        }
    }
}
