//! Streaming validation of compressed batches.

use bytes::Bytes;
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
use proptest::prelude::*;
use raftline_proto::batch::{
    self, BatchError, BatchView, Builder, Codec, HEADER_BYTES, RecordError,
};
use raftline_proto::limits::BATCH_DECOMPRESSED_BYTES_MAX;
use raftline_proto::time::Timestamp;
use std::io::Write;

const CODECS: [Codec; 4] = [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];

/// Builds a batch with one compressible value of each size.
fn build(codec: Codec, sizes: &[usize]) -> Bytes {
    let mut builder = Builder::new(codec);
    for (size, time) in sizes.iter().zip(0..) {
        let value: Vec<u8> = b"0123456789".iter().copied().cycle().take(*size).collect();
        builder
            .push(Timestamp(time), None, Some(&value), &[])
            .unwrap();
    }
    builder.build()
}

/// Replaces the codec and the body of a batch, and corrects its length and checksum.
fn with_body(batch: &[u8], codec: Codec, body: &[u8]) -> Bytes {
    let mut bytes = [&batch[..HEADER_BYTES], body].concat();
    let length = i32::try_from(bytes.len() - 12).unwrap();
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    bytes[22] = codec as u8;
    let crc = crc32c::crc32c(&bytes[batch::CRC_FROM..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    bytes.into()
}

fn lz4(info: FrameInfo, records: &[u8]) -> Vec<u8> {
    let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
    encoder.write_all(records).unwrap();
    encoder.finish().unwrap()
}

fn value_sizes(batch: &[u8]) -> Result<Vec<usize>, BatchError> {
    let mut sizes = Vec::new();
    let scanned = batch::scan(batch, BATCH_DECOMPRESSED_BYTES_MAX, &mut |at, record| {
        assert_eq!(at as usize, sizes.len());
        sizes.push(record.value.map_or(0, <[u8]>::len));
        Ok(())
    });
    scanned.result.map(|()| sizes)
}

#[test]
fn a_failed_scan_leaves_nothing_for_the_next_one() {
    for codec in CODECS {
        let rejected = build(codec, &[1000; 50]);
        let scanned = batch::scan(&rejected, usize::MAX, &mut |_, _| Err(RecordError::NoKey));
        assert!(scanned.result.is_err(), "{codec}");

        assert_eq!(value_sizes(&build(codec, &[7])), Ok(vec![7]), "{codec}");
    }
}

#[test]
fn records_are_read_across_buffer_boundaries() {
    let small: Vec<usize> = (0..3000).map(|n| n % 131).collect();
    for sizes in [
        &small[..],
        &[300_000, 0, 70_000, 1],
        &[32_757, 32_757],
        &[0],
    ] {
        for codec in CODECS.into_iter().chain([Codec::None]) {
            assert_eq!(
                value_sizes(&build(codec, sizes)).as_deref(),
                Ok(sizes),
                "{codec}"
            );
        }
    }
}

#[test]
fn a_body_that_is_not_in_the_named_codec_is_rejected() {
    for codec in CODECS {
        let good = build(codec, &[5000]);
        let body = &good[HEADER_BYTES..];
        let trailing = [body, b"trailing"].concat();
        for bad in [
            b"this is not gzip",
            &body[..body.len() - 1],
            &body[..body.len() - 4],
            &trailing,
        ] {
            assert_eq!(
                value_sizes(&with_body(&good, codec, bad)),
                Err(BatchError::Unpack { codec })
            );
        }

        assert!(
            value_sizes(&with_body(&good, codec, b"")).is_err(),
            "{codec}"
        );
    }
}

#[test]
fn the_record_count_must_match_the_header() {
    for codec in CODECS {
        let one = build(codec, &[900]);
        let three = build(codec, &[900; 3]);
        let extra = value_sizes(&with_body(&one, codec, &three[HEADER_BYTES..]));
        assert!(matches!(
            extra,
            Err(BatchError::Record {
                at: 1,
                reason: RecordError::AfterLast { .. }
            })
        ));

        let missing = value_sizes(&with_body(&three, codec, &one[HEADER_BYTES..]));
        assert!(matches!(
            missing,
            Err(BatchError::Record {
                at: 1,
                reason: RecordError::Malformed(_)
            })
        ));
    }
}

#[test]
fn decompression_stops_at_the_limit() {
    let size = build(Codec::None, &[200_000; 5]).len() - HEADER_BYTES;
    for codec in CODECS {
        let batch = build(codec, &[200_000; 5]);
        let scan = |bytes_max| batch::scan(&batch, bytes_max, &mut |_, _| Ok(()));
        assert_eq!(
            scan(size),
            batch::Scanned {
                decompressed_bytes: size,
                result: Ok(())
            },
            "{codec}"
        );

        for bytes_max in [0, 1000, size - 1] {
            let scanned = scan(bytes_max);
            assert_eq!(
                scanned.result,
                Err(BatchError::UnpackedTooLarge {
                    codec,
                    max: bytes_max as u64
                })
            );
            assert!(
                scanned.decompressed_bytes <= bytes_max + 1,
                "{codec}: {scanned:?}"
            );
        }
    }
}

#[test]
fn an_early_error_skips_the_rest_of_the_batch() {
    for codec in CODECS {
        let batch = build(codec, &[1000; 2000]);
        let scanned = batch::scan(&batch, usize::MAX, &mut |_, _| Err(RecordError::NoKey));
        assert_eq!(
            scanned.result,
            Err(BatchError::Record {
                at: 0,
                reason: RecordError::NoKey
            })
        );
        assert!(
            scanned.decompressed_bytes <= 64 << 10,
            "{codec}: {scanned:?}"
        );
    }
}

#[test]
fn lz4_frames_are_accepted_with_every_option_that_kafka_supports() {
    let sizes = [100_000, 7, 100_000];
    let plain = build(Codec::None, &sizes);
    let records = &plain[HEADER_BYTES..];
    for block_size in [
        BlockSize::Max64KB,
        BlockSize::Max256KB,
        BlockSize::Max1MB,
        BlockSize::Max4MB,
    ] {
        for options in 0..8 {
            let info = FrameInfo::new()
                .block_size(block_size)
                .block_checksums(options & 1 != 0)
                .content_checksum(options & 2 != 0)
                .content_size((options & 4 != 0).then_some(records.len() as u64));
            let batch = with_body(&plain, Codec::Lz4, &lz4(info, records));
            assert_eq!(
                value_sizes(&batch).as_deref(),
                Ok(&sizes[..]),
                "{block_size:?}, options {options}"
            );
        }
    }

    let incompressible = build(Codec::None, &[3]);
    let stored = lz4(FrameInfo::new(), &incompressible[HEADER_BYTES..]);
    assert_eq!(
        value_sizes(&with_body(&incompressible, Codec::Lz4, &stored)),
        Ok(vec![3])
    );
}

#[test]
fn lz4_frames_that_kafka_clients_cannot_read_are_rejected() {
    let plain = build(Codec::None, &[5000]);
    let records = &plain[HEADER_BYTES..];
    let rejected = Err(BatchError::Unpack { codec: Codec::Lz4 });
    let linked = lz4(FrameInfo::new().block_mode(BlockMode::Linked), records);
    assert_eq!(
        value_sizes(&with_body(&plain, Codec::Lz4, &linked)),
        rejected
    );

    let checked = lz4(
        FrameInfo::new()
            .block_checksums(true)
            .content_checksum(true),
        records,
    );

    for at in 0..checked.len() {
        let mut corrupt = checked.clone();
        corrupt[at] ^= 1;
        assert_eq!(
            value_sizes(&with_body(&plain, Codec::Lz4, &corrupt)),
            rejected,
            "byte {at}"
        );
    }
}

#[test]
fn snappy_is_accepted_without_framing_but_not_with_version_zero() {
    let plain = build(Codec::None, &[5000]);
    let raw = snap::raw::Encoder::new()
        .compress_vec(&plain[HEADER_BYTES..])
        .unwrap();
    assert_eq!(
        value_sizes(&with_body(&plain, Codec::Snappy, &raw)),
        Ok(vec![5000])
    );

    let mut framed = build(Codec::Snappy, &[5000])[HEADER_BYTES..].to_vec();
    framed[11] = 0;
    let rejected = Err(BatchError::Unpack {
        codec: Codec::Snappy,
    });
    assert_eq!(
        value_sizes(&with_body(&plain, Codec::Snappy, &framed)),
        rejected
    );
}

proptest! {
    #[test]
    fn readers_can_read_every_batch_that_the_scan_accepts(
        codec in prop::sample::select(&CODECS[..]),
        sizes in prop::collection::vec(200..2000_usize, 1..6),
        (at, flipped) in (any::<prop::sample::Index>(), any::<u8>()),
    ) {
        let good = build(codec, &sizes);
        let mut body = good[HEADER_BYTES..].to_vec();
        *at.get_mut(&mut body) ^= flipped;
        let batch = with_body(&good, codec, &body);
        if let Ok(scanned) = value_sizes(&batch) {
            let view = BatchView::open(&batch).unwrap();
            let read = view.records().map(|record| record.unwrap().value.map_or(0, <[u8]>::len));
            prop_assert_eq!(read.collect::<Vec<_>>(), scanned);
        }
    }
}
