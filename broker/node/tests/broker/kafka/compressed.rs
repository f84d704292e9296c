//! Validation and correction of compressed batches on the Kafka and gRPC APIs, and the limits on its cost.

use crate::common::{ProduceStream, create};
use crate::kafka::client::{SingleBroker, only_produced, produce};
use bytes::Bytes;
use raftline_kafka::error::ErrorCode;
use raftline_proto::api;
use raftline_proto::batch::{BatchView, Builder, CRC_FROM, Codec, HEADER_BYTES};
use raftline_proto::time::Timestamp;

const CODECS: [Codec; 4] = [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];

/// A record without a key or a value.
const OFFSET_DELTA_1000: [u8; 8] = [14, 0, 0, 0xd0, 0x0f, 1, 1, 0];

/// Builds a batch of `count` keyed records with values of `size` zeros.
fn zeros(codec: Codec, count: usize, size: usize) -> Bytes {
    let mut builder = Builder::new(codec);
    for _ in 0..count {
        builder
            .push(Timestamp(0), Some(b"k"), Some(&vec![0; size]), &[])
            .unwrap();
    }
    builder.build()
}

/// Builds a batch from the header of `batch` and a different body, with a correct length and checksum.
fn with_body(batch: &[u8], body: &[u8]) -> Bytes {
    let mut bytes = [&batch[..HEADER_BYTES], body].concat();
    let length = i32::try_from(bytes.len() - 12).unwrap();
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    let crc = crc32c::crc32c(&bytes[CRC_FROM..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    bytes.into()
}

/// Encodes a zstd frame: `prefix` as a raw block, then `runs` blocks of 128 KiB of zeros.
fn zstd_frame(prefix: &[u8], runs: u32) -> Vec<u8> {
    let block_header = |size: u32, kind: u32, is_last: bool| {
        (size << 3 | kind << 1 | u32::from(is_last)).to_le_bytes()
    };
    let mut frame = vec![0x28, 0xb5, 0x2f, 0xfd, 0, 0x38];
    frame.extend(&block_header(u32::try_from(prefix.len()).unwrap(), 0, runs == 0)[..3]);
    frame.extend(prefix);

    for run in 1..=runs {
        frame.extend(&block_header(128 << 10, 1, run == runs)[..3]);
        frame.push(0);
    }
    frame
}

/// A zstd batch of 2 KB whose only record announces 128 MiB and decompresses to 65 MiB.
fn bomb() -> Bytes {
    with_body(
        &zeros(Codec::Zstd, 1, 500),
        &zstd_frame(&[0x80, 0x80, 0x80, 0x80, 1], 65 * 8),
    )
}

fn malformed_batches() -> Vec<(String, Bytes)> {
    let mut batches = Vec::new();
    for codec in CODECS {
        // The first size is validated inline, the second on the pool.
        for size in [200, 200_000] {
            let one = zeros(codec, 1, size);
            let three = zeros(codec, 3, size);
            batches.push((
                format!("{codec}: extra records"),
                with_body(&one, &three[HEADER_BYTES..]),
            ));

            batches.push((
                format!("{codec}: missing records"),
                with_body(&three, &one[HEADER_BYTES..]),
            ));
        }

        batches.push((
            format!("{codec}: garbage"),
            with_body(&zeros(codec, 1, 200), b"this is not gzip"),
        ));
    }

    let two_misnumbered = with_body(
        &zeros(Codec::Zstd, 1, 200),
        &zstd_frame(&OFFSET_DELTA_1000.repeat(2), 0),
    );
    batches.push(("misnumbered extra records".to_owned(), two_misnumbered));
    batches
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn malformed_compressed_batches_are_rejected_on_both_apis() {
    let mut lone = SingleBroker::with_topic("t", 1).await;
    let mut kafka = lone.connect().await;
    let mut grpc = ProduceStream::open(&mut lone.broker.client).await;
    for (case, batch) in malformed_batches() {
        let answer = kafka.produce(7, "t", 0, batch.clone()).await;
        assert_eq!(answer.error_code, ErrorCode::InvalidRecord.code(), "{case}");

        let error = grpc
            .produce_error(api::ProduceRequest {
                topic: "t".into(),
                batch,
                ..<_>::default()
            })
            .await;
        assert_eq!(error.code(), api::ErrorCode::InvalidBatch, "{case}");
    }

    assert_eq!(
        kafka
            .produce(7, "t", 0, zeros(Codec::Gzip, 1, 200))
            .await
            .base_offset,
        0
    );

    drop(grpc);
    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compressed_validation_can_be_disabled_except_on_compacted_topics() {
    let mut lone = SingleBroker::start().await;
    let trusting = ("raftline.validate.compressed", "false");
    create(&mut lone.broker.client, "trusting", 1, &[trusting]).await;
    create(
        &mut lone.broker.client,
        "compacted",
        1,
        &[trusting, ("cleanup.policy", "compact")],
    )
    .await;

    let mut kafka = lone.connect().await;
    let garbage = |codec| with_body(&zeros(codec, 1, 200), b"this is not gzip");
    assert_eq!(
        kafka
            .produce(7, "trusting", 0, garbage(Codec::Gzip))
            .await
            .error_code,
        0
    );

    for (topic, codec) in [("trusting", Codec::None), ("compacted", Codec::Gzip)] {
        assert_eq!(
            kafka.produce(7, topic, 0, garbage(codec)).await.error_code,
            ErrorCode::InvalidRecord.code()
        );
    }

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_request_decompresses_a_bounded_amount() {
    let mut lone = SingleBroker::start().await;
    create(
        &mut lone.broker.client,
        "t",
        10,
        &[("cleanup.policy", "compact")],
    )
    .await;

    let mut kafka = lone.connect().await;
    let mut errors = async |partitions: Vec<i32>| {
        let mut request = produce(-1, "t", 0, bomb());
        let entry = request.topic_data[0].partition_data.remove(0);
        request.topic_data[0].partition_data = partitions
            .iter()
            .map(|index| entry.clone().with_index(*index))
            .collect();

        let answers = kafka
            .ask(9, &request)
            .await
            .responses
            .remove(0)
            .partition_responses;

        answers
            .iter()
            .map(|answer| answer.error_code)
            .collect::<Vec<_>>()
    };

    let too_large = ErrorCode::MessageTooLarge.code();
    let repeated = [vec![too_large], vec![ErrorCode::InvalidRequest.code(); 99]].concat();
    assert_eq!(errors(vec![0; 100]).await, repeated);

    let retriable = [
        vec![too_large; 2],
        vec![ErrorCode::NotEnoughReplicas.code(); 8],
    ]
    .concat();
    assert_eq!(errors((0..10).collect()).await, retriable);
    assert_eq!(
        kafka
            .produce(9, "t", 9, zeros(Codec::Zstd, 3, 1 << 20))
            .await
            .error_code,
        0
    );

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pipelined_batches_keep_their_order_wherever_they_are_validated() {
    let mut lone = SingleBroker::with_topic("t", 2).await;
    let batches = [
        zeros(Codec::Zstd, 1, 4 << 20),
        zeros(Codec::None, 1, 10),
        zeros(Codec::Lz4, 1, 200),
    ];
    let batches = || (0..12).zip(batches.iter().cycle().cloned());
    let mut kafka = lone.connect().await;
    let mut grpc = ProduceStream::open(&mut lone.broker.client).await;
    let mut sent = Vec::new();

    for (number, batch) in batches() {
        sent.push(kafka.send(9, &produce(-1, "t", 0, batch.clone())).await);
        grpc.send(number, "t", 1, batch).await;
    }

    for (offset, id) in (0..).zip(sent) {
        let answer = kafka
            .answer::<kafka_protocol::messages::ProduceRequest>(9, id)
            .await;
        assert_eq!(only_produced(answer).base_offset, offset);
        let reply = grpc.reply().await;
        let Some(api::produce_reply::Result::Produced(produced)) = reply.result else {
            panic!("{reply:?}")
        };
        assert_eq!(produced.base_offset, reply.correlation_id);
    }

    drop(grpc);
    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compressed_records_are_renumbered() {
    let lone = SingleBroker::with_topic("t", 1).await;
    let mut kafka = lone.connect().await;
    let misnumbered = with_body(
        &zeros(Codec::Zstd, 3, 200),
        &zstd_frame(&OFFSET_DELTA_1000.repeat(3), 0),
    );
    assert_eq!(kafka.produce(7, "t", 0, misnumbered).await.error_code, 0);

    let stored = kafka.fetch(11, "t", 0, 0).await.records.unwrap();
    let view = BatchView::open(&stored).unwrap();
    let offsets: Vec<_> = view.records().map(|it| it.unwrap().offset.0).collect();
    assert_eq!(offsets, [0, 1, 2]);

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_max_timestamp_and_its_type_are_corrected_for_every_codec() {
    const LOG_APPEND_TIME: u8 = 0x8;

    let mut lone = SingleBroker::start().await;
    let for_ever = ("retention.ms", "-1");
    let trusting = ("raftline.validate.compressed", "false");
    create(&mut lone.broker.client, "t", 1, &[for_ever]).await;
    create(
        &mut lone.broker.client,
        "trusting",
        1,
        &[for_ever, trusting],
    )
    .await;
    let mut kafka = lone.connect().await;

    for codec in [Codec::None].into_iter().chain(CODECS) {
        let mut builder = Builder::new(codec);
        for time in [20, 30, 10] {
            builder
                .push(Timestamp(time), None, Some(&[0; 200]), &[])
                .unwrap();
        }
        let right = builder.build();

        for (topic, declared, flag) in [
            ("t", -1, 0),
            ("t", 20, 0),
            ("t", i64::MAX, 0),
            ("t", 5, LOG_APPEND_TIME),
            ("trusting", -1, 0),
        ] {
            let mut header = right[..HEADER_BYTES].to_vec();
            header[22] |= flag;
            header[35..43].copy_from_slice(&declared.to_be_bytes());

            // A correction must not give a damaged batch a valid checksum.
            let damaged = [&header, &right[HEADER_BYTES..]].concat();
            let refused = kafka.produce(7, topic, 0, damaged.into()).await;
            assert_eq!(refused.error_code, ErrorCode::CorruptMessage.code());

            let wrong = with_body(&header, &right[HEADER_BYTES..]);
            let offset = kafka.produce(7, topic, 0, wrong).await.base_offset;
            let stored = kafka.fetch(11, topic, 0, offset).await.records.unwrap();
            assert_eq!(stored[16..], right[16..], "{codec}, {topic}, {declared}");
        }
    }

    lone.stop().await;
}
