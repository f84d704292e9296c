//! Compares the cost of encoding and verifying a log entry with the unavoidable work: one checksum pass and one
//! `memcpy` over the same bytes, in the same run. Only the ratio is comparable between machines. If `encode / crc32` is
//! close to 1, encoding costs no more than computing the checksum.
//!
//! `just bench codec`

use bytes::Bytes;
use criterion::{BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use raftline_proto::batch::{self, Builder, Codec};
use raftline_proto::entry::{self, EntryBody, EntryInfo};
use raftline_proto::ids::{EntryId, GroupId, Index, Offset, Term};
use raftline_proto::limits::BATCH_DECOMPRESSED_BYTES_MAX;
use raftline_proto::time::Timestamp;
use std::hint::black_box;

/// The size of a record's value, about that of an access-log line.
const VALUE_BYTES: usize = 200;

/// Builds an uncompressed batch of about `bytes`, as a client would send it.
fn client_batch(bytes: usize) -> Bytes {
    let mut builder = Builder::new(Codec::None);
    let mut state = 1_u64;
    while builder.batch_bytes() + VALUE_BYTES <= bytes {
        // Xorshift is random enough to make each value different.
        let value: [u8; VALUE_BYTES] = std::array::from_fn(|_| {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            state.to_le_bytes()[0]
        });
        builder
            .push(Timestamp(1_700_000_000_000), None, Some(&value), &[])
            .expect("the bound is far away");
    }

    builder.build()
}

fn entry_codec(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("entry");
    for (name, bytes) in [("1KiB", 1 << 10), ("16KiB", 16 << 10), ("1MiB", 1 << 20)] {
        let client = client_batch(bytes);
        let info = batch::validate(&client).expect("a built batch is valid");
        let id = EntryId::new(Term(3), Index(4));
        let parts = batch::stamped(&client, Offset(5), id.term);
        let header = EntryInfo::new(GroupId(6), id, Offset(5), EntryBody::Data(info)).header;
        let encoded: Bytes = [&header.encode(&[&parts[0], &parts[1]])[..], &parts.concat()]
            .concat()
            .into();
        let mut target = vec![0; encoded.len()];

        group.throughput(Throughput::Bytes(encoded.len() as u64));
        group.bench_function(BenchmarkId::new("memcpy", name), |bencher| {
            bencher.iter(|| target.copy_from_slice(black_box(&encoded)));
        });
        group.bench_function(BenchmarkId::new("crc32", name), |bencher| {
            bencher.iter(|| crc32fast::hash(black_box(&encoded)));
        });
        group.bench_function(BenchmarkId::new("encode", name), |bencher| {
            bencher.iter(|| {
                let parts = batch::stamped(black_box(&client), Offset(5), id.term);
                header.encode(&[&parts[0], &parts[1]])
            });
        });

        group.bench_function(BenchmarkId::new("decode_run", name), |bencher| {
            bencher.iter(|| {
                entry::decode_run(black_box(&encoded)).expect("an encoded entry is valid")
            });
        });
    }

    group.finish();
}

fn batch_codec(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("batch");
    for (name, bytes) in [("1KiB", 1 << 10), ("16KiB", 16 << 10), ("1MiB", 1 << 20)] {
        let client = client_batch(bytes);
        group.throughput(Throughput::Bytes(client.len() as u64));
        group.bench_function(BenchmarkId::new("crc32c", name), |bencher| {
            bencher.iter(|| crc32c::crc32c(black_box(&client)));
        });
        group.bench_function(BenchmarkId::new("validate", name), |bencher| {
            bencher.iter(|| batch::validate(black_box(&client)).expect("a built batch is valid"));
        });
    }

    group.finish();
}

/// Builds a batch of access-log lines that take about `bytes` before compression.
fn log_batch(codec: Codec, bytes: usize) -> Bytes {
    let mut builder = Builder::new(codec);
    let mut state = 1_u64;
    while builder.batch_bytes() + VALUE_BYTES <= bytes {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);

        let [_, _, status, size, a, b, item, user] = state.to_le_bytes();
        let line = format!(
            "10.0.{a}.{b} - user{user} [14/Nov/2023:22:13:20 +0000] \"GET /shop/items/{item}?session={:08x} HTTP/1.1\" {} {size} \
             \"https://shop.example/\" \"Mozilla/5.0 (X11; Linux x86_64) Gecko/20100101 Firefox/119.0\"",
            state >> 32,
            if status < 16 { 404 } else { 200 },
        );

        builder
            .push(
                Timestamp(1_700_000_000_000),
                None,
                Some(line.as_bytes()),
                &[],
            )
            .expect("the batch has room");
    }

    builder.build()
}

/// Measures a broker's validation of one batch, per codec. Throughput is in uncompressed bytes.
fn validation(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("validation");
    for (name, bytes) in [("1KiB", 1 << 10), ("16KiB", 16 << 10), ("1MiB", 1 << 20)] {
        group.throughput(Throughput::Bytes(log_batch(Codec::None, bytes).len() as u64));
        for codec in [
            Codec::None,
            Codec::Gzip,
            Codec::Snappy,
            Codec::Lz4,
            Codec::Zstd,
        ] {
            let client = log_batch(codec, bytes);
            group.bench_function(BenchmarkId::new(codec.name(), name), |bencher| {
                bencher.iter(|| {
                    let client = black_box(&client);
                    batch::validate(client).expect("a built batch is valid");
                    if batch::is_compressed(client) {
                        let scanned =
                            batch::scan(client, BATCH_DECOMPRESSED_BYTES_MAX, &mut |_, _| Ok(()));
                        scanned.result.expect("its records are valid");
                    }
                });
            });
        }
    }

    group.finish();
}

criterion_group!(benches, entry_codec, batch_codec, validation);
criterion_main!(benches);
