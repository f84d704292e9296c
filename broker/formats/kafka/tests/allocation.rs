//! Checks that decoding allocates in proportion to the bytes received, whatever sizes they announce. This test has its
//! own process, because the allocator counts all threads.

#[path = "wire/support.rs"]
mod support;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::protocol::Encodable;
use peak_alloc::PeakAlloc;
use raftline_kafka::api::Api;
use raftline_kafka::limits::{DECODED_FACTOR_MAX, REQUEST_TAGS_MAX, TAG_DECODED_BYTES};
use raftline_kafka::messages::{Body, cost, shape};
use raftline_kafka::request;
use support::{EVERYTHING, Random, frame, messages, mutate, sample};

#[global_allocator]
static MEMORY: PeakAlloc = PeakAlloc;

/// The extra allocation that the test allows, for an error message, the decoded structure on the heap, and rounding.
const SLACK_BYTES: usize = 1 << 10;

/// Parses and decodes a frame. Returns the peak allocation in bytes, and whether decoding succeeded.
fn peak(frame: &Bytes) -> (usize, bool) {
    MEMORY.reset_peak_usage();
    let before = MEMORY.current_usage();
    let decoded = request::open(frame, EVERYTHING).map(|request| Body::decode(&request));
    let peak = MEMORY.peak_usage().saturating_sub(before);
    (peak, matches!(decoded, Ok(Ok(_))))
}

fn body(api: Api, version: i16, rng: &mut Random) -> Bytes {
    let mut encoded = BytesMut::new();
    match (api, shape(api)) {
        (_, Some(shape)) => return sample(shape, api, version, rng),
        (Api::Produce, None) => messages::produce(rng, version).encode(&mut encoded, version),
        (Api::ApiVersions, None) => {
            return Bytes::from_static(match version {
                ..3 => b"",
                3 | 4 => b"\x05test\x041.0\0",
                5.. => b"\x05test\x041.0\x03id\0\0\0\x01\0",
            });
        }
        (Api::Fetch, None) => messages::fetch(rng, version).encode(&mut encoded, version),
        (_, None) => return messages::share_request(rng, api, version),
    }
    .expect("a message of its version");

    encoded.freeze()
}

fn every_version() -> impl Iterator<Item = (Api, i16)> {
    Api::all().flat_map(|api| {
        (api.first_version()..=api.last_version()).map(move |version| (api, version))
    })
}

/// Runs all checks in one test, so that no other thread allocates concurrently.
#[test]
fn decoding_allocates_in_proportion_to_the_request_size() {
    let mut passed = 0;
    for seed in 0..150 {
        let mut rng = Random(seed);
        for (api, version) in every_version() {
            let whole = body(api, version, &mut rng);
            for body in [mutate(&whole, &mut rng), mutate(&whole, &mut rng), whole] {
                // The allocation must stay within the precheck's estimate, and the estimate within the documented
                // limit.
                let bound = match cost(api, version, &body) {
                    Ok(cost) if shape(api).is_some() => cost.decoded_bytes,
                    Ok(_) => DECODED_FACTOR_MAX * body.len(),
                    Err(_) => 0,
                };

                let promised =
                    DECODED_FACTOR_MAX * body.len() + REQUEST_TAGS_MAX * TAG_DECODED_BYTES;
                assert!(
                    bound <= promised,
                    "seed {seed}: {api} {version}: {bound} for {} bytes",
                    body.len()
                );

                let (peak, is_decoded) = peak(&frame(api, version, &body));
                assert!(
                    peak <= bound + SLACK_BYTES,
                    "seed {seed}: {api} {version}: {peak} bytes, {bound} allowed, for {body:02x?}"
                );

                passed += usize::from(is_decoded);
            }
        }
    }

    assert!(passed > 10_000, "only {passed} bodies were decoded");
    check_huge_counts();
    check_random_frames();
    check_densest_requests();
}

/// Inserts huge counts at every position of a body, and checks that the allocation stays within the limit.
fn check_huge_counts() {
    let mut rng = Random(1);
    for (api, version) in every_version() {
        let whole = body(api, version, &mut rng);
        for at in 0..=whole.len() {
            for count in [
                &[0x7f, 0xff, 0xff, 0xff][..],
                &[0x00, 0xff, 0xff, 0xff],
                &[0xff, 0xff, 0xff, 0x7f],
            ] {
                let body = Bytes::from([&whole[..at], count, &[0; 8]].concat());
                let bound = DECODED_FACTOR_MAX * body.len() + REQUEST_TAGS_MAX * TAG_DECODED_BYTES;
                let (peak, _) = peak(&frame(api, version, &body));
                assert!(
                    peak <= bound + SLACK_BYTES,
                    "{api} {version} at {at}: {peak} bytes"
                );
            }
        }
    }
}

/// Checks the allocation for frames of random bytes.
fn check_random_frames() {
    for seed in 0..20_000 {
        let mut rng = Random(seed);
        let noise = Bytes::from(rng.blob());
        let (peak, _) = peak(&noise);
        assert!(
            peak <= DECODED_FACTOR_MAX * noise.len() + SLACK_BYTES,
            "seed {seed}: {peak} bytes"
        );
    }
}

/// Checks requests that consist of very many elements of the smallest encoded size.
fn check_densest_requests() {
    let elements: u32 = 130_000;
    // A three-byte varint of the count plus one.
    let count = elements + 1;
    let [one, two, three, _] = [
        count & 0x7f | 0x80,
        count >> 7 & 0x7f | 0x80,
        count >> 14,
        0,
    ];
    let count = [one, two, three].map(|byte| u8::try_from(byte).expect("a byte"));
    let dense: [(Api, i16, &[u8], &[u8]); 3] = [
        (Api::LeaveGroup, 4, &[1], &[1, 0, 0]),
        (Api::Produce, 9, &[0, 0, 1, 0, 0, 0, 0], &[1, 1, 0]),
        (Api::ConsumerGroupDescribe, 0, &[], &[1]),
    ];

    for (api, version, before, element) in dense {
        let mut body = BytesMut::from(before);
        body.put_slice(&count);
        for _ in 0..elements {
            body.put_slice(element);
        }

        body.put_slice(if api == Api::ConsumerGroupDescribe {
            &[0, 0]
        } else {
            &[0]
        });

        let body = body.freeze();
        let (peak, is_decoded) = peak(&frame(api, version, &body));
        assert!(is_decoded, "{api}");
        assert!(
            peak <= DECODED_FACTOR_MAX * body.len() + SLACK_BYTES,
            "{api}: {peak} for {}",
            body.len()
        );
    }
}
