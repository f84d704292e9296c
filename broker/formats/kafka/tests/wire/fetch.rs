//! Compares the hand-written Fetch codec with the `kafka-protocol` crate, in both directions and all versions.

use crate::support::{Random, messages, mutate};
use bytes::{Buf, Bytes, BytesMut};
use kafka_protocol::messages as m;
use kafka_protocol::messages::fetch_response as theirs;
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
use proptest::prelude::*;
use raftline_kafka::error::ErrorCode;
use raftline_kafka::fetch::{
    AbortedTransaction, EpochEnd, FetchPartitionResponse, FetchRequest, FetchResponse,
    FetchTopicResponse, Isolation,
};
use raftline_kafka::leader::{Leader, NodeEndpoint};
use raftline_kafka::limits::REQUEST_ELEMENTS_MAX;
use raftline_kafka::wire::WireError;
use raftline_proto::ids::Offset;
use uuid::Uuid;

const VERSIONS: core::ops::RangeInclusive<i16> = 4..=18;

fn encode(message: &impl Encodable, version: i16) -> Bytes {
    let mut output = BytesMut::new();
    message
        .encode(&mut output, version)
        .expect("a message of its version");
    output.freeze()
}

fn known(epoch: i32) -> Option<i32> {
    (epoch >= 0).then_some(epoch)
}

fn assert_same(ours: &FetchRequest, theirs: &m::FetchRequest) {
    assert_eq!(
        (ours.wait_ms_max, ours.bytes_min, ours.bytes_max),
        (theirs.max_wait_ms, theirs.min_bytes, theirs.max_bytes)
    );
    assert_eq!(
        ours.isolation == Isolation::ReadCommitted,
        theirs.isolation_level == 1
    );
    assert_eq!(
        (ours.session_id, ours.session_epoch),
        (theirs.session_id, theirs.session_epoch)
    );
    assert_eq!(ours.rack_id, theirs.rack_id);
    assert_eq!(ours.topics.len(), theirs.topics.len());

    for (ours, theirs) in ours.topics.iter().zip(&theirs.topics) {
        assert_eq!((&ours.name, ours.id), (&theirs.topic.0, theirs.topic_id));
        assert_eq!(ours.partitions.len(), theirs.partitions.len());

        for (ours, theirs) in ours.partitions.iter().zip(&theirs.partitions) {
            assert_eq!(
                (ours.index, ours.bytes_max),
                (theirs.partition, theirs.partition_max_bytes)
            );
            assert_eq!(
                ours.current_leader_epoch,
                known(theirs.current_leader_epoch)
            );
            assert_eq!(ours.last_fetched_epoch, known(theirs.last_fetched_epoch));
            assert_eq!(
                ours.fetch_offset,
                u64::try_from(theirs.fetch_offset).ok().map(Offset)
            );
        }
    }

    assert_eq!(ours.forgotten.len(), theirs.forgotten_topics_data.len());
    for (ours, theirs) in ours.forgotten.iter().zip(&theirs.forgotten_topics_data) {
        assert_eq!(
            (&ours.name, ours.id, &ours.partitions),
            (&theirs.topic.0, theirs.topic_id, &theirs.partitions)
        );
    }
}

fn offset(rng: &mut Random) -> Offset {
    Offset(rng.next() >> 1)
}

fn optional<T>(rng: &mut Random, some: impl FnOnce(&mut Random) -> T) -> Option<T> {
    (!rng.one_in(3)).then(|| some(rng))
}

/// Generates a random response that uses every field of `version`.
fn answer(rng: &mut Random, version: i16) -> FetchResponse {
    let topics = rng.many(|rng| FetchTopicResponse {
        name: if version < 13 {
            rng.str_bytes()
        } else {
            StrBytes::new()
        },
        id: if version < 13 {
            Uuid::nil()
        } else {
            Uuid::from_bytes(rng.bytes())
        },
        partitions: rng.many(|rng| partition(rng, version)),
    });

    let endpoint = |rng: &mut Random| NodeEndpoint {
        id: rng.i32(),
        host: rng.str_bytes(),
        port: rng.i32(),
        rack: rng.optional_str_bytes(),
    };

    FetchResponse {
        throttle_ms: rng.i32(),
        error: if version >= 7 {
            ErrorCode::InvalidFetchSessionEpoch
        } else {
            ErrorCode::None
        },
        session_id: if version >= 7 { rng.i32() } else { 0 },
        topics,
        node_endpoints: if version >= 16 {
            rng.many(endpoint)
        } else {
            Vec::new()
        },
    }
}

fn partition(rng: &mut Random, version: i16) -> FetchPartitionResponse {
    let errors: Vec<ErrorCode> = ErrorCode::ALL
        .iter()
        .copied()
        .filter(|error| error.fetch_allowed())
        .collect();
    let mut answer = FetchPartitionResponse::of_error(rng.i32(), errors[rng.below(errors.len())]);
    answer.high_watermark = optional(rng, offset);
    answer.last_stable_offset = optional(rng, offset);

    if version >= 5 {
        answer.log_start_offset = optional(rng, offset);
    }

    answer.aborted_transactions = optional(rng, |rng| {
        rng.many(|rng| AbortedTransaction {
            producer_id: rng.i64(),
            first_offset: offset(rng),
        })
    });

    if version >= 11 {
        answer.preferred_read_replica = optional(rng, |rng| rng.i32() & 0xffff);
    }
    answer.records = rng.many(|rng| Bytes::from(rng.blob()));

    if version >= 12 {
        answer.diverging_epoch = optional(rng, |rng| EpochEnd {
            epoch: rng.i32() & 0xffff,
            end_offset: offset(rng),
        });
        answer.current_leader = optional(rng, |rng| Leader {
            id: rng.i32() & 0xffff,
            epoch: rng.i32() & 0xffff,
        });
    }

    answer
}

fn wire(offset: Option<Offset>) -> i64 {
    offset.map_or(-1, |offset| i64::try_from(offset.get()).expect("63 bits"))
}

/// Converts a response to the type of the `kafka-protocol` crate.
fn as_theirs(answer: &FetchResponse) -> m::FetchResponse {
    let topics = answer.topics.iter().map(|topic| {
        theirs::FetchableTopicResponse::default()
            .with_topic(m::TopicName(topic.name.clone()))
            .with_topic_id(topic.id)
            .with_partitions(topic.partitions.iter().map(partition_as_theirs).collect())
    });

    let endpoints = answer.node_endpoints.iter().map(|endpoint| {
        theirs::NodeEndpoint::default()
            .with_node_id(m::BrokerId(endpoint.id))
            .with_host(endpoint.host.clone())
            .with_port(endpoint.port)
            .with_rack(endpoint.rack.clone())
    });

    m::FetchResponse::default()
        .with_throttle_time_ms(answer.throttle_ms)
        .with_error_code(answer.error.code())
        .with_session_id(answer.session_id)
        .with_responses(topics.collect())
        .with_node_endpoints(endpoints.collect())
}

fn partition_as_theirs(partition: &FetchPartitionResponse) -> theirs::PartitionData {
    let aborted = partition.aborted_transactions.as_ref().map(|aborted| {
        let one = |transaction: &AbortedTransaction| {
            theirs::AbortedTransaction::default()
                .with_producer_id(m::ProducerId(transaction.producer_id))
                .with_first_offset(wire(Some(transaction.first_offset)))
        };
        aborted.iter().map(one).collect()
    });

    let mut data = theirs::PartitionData::default()
        .with_partition_index(partition.index)
        .with_error_code(partition.error.code())
        .with_high_watermark(wire(partition.high_watermark))
        .with_last_stable_offset(wire(partition.last_stable_offset))
        .with_log_start_offset(wire(partition.log_start_offset))
        .with_aborted_transactions(aborted)
        .with_preferred_read_replica(m::BrokerId(partition.preferred_read_replica.unwrap_or(-1)))
        .with_records(Some(partition.records.concat().into()));

    if let Some(end) = partition.diverging_epoch {
        data.diverging_epoch = theirs::EpochEndOffset::default()
            .with_epoch(end.epoch)
            .with_end_offset(wire(Some(end.end_offset)));
    }

    if let Some(leader) = partition.current_leader {
        data.current_leader = theirs::LeaderIdAndEpoch::default()
            .with_leader_id(m::BrokerId(leader.id))
            .with_leader_epoch(leader.epoch);
    }
    data
}

/// Checks the size, correlation id 7 and the header's tagged fields, and returns the response body.
fn body(pieces: &[Bytes], version: i16) -> Bytes {
    assert!(
        pieces.iter().all(|piece| !piece.is_empty()),
        "sockets are not given empty pieces"
    );

    let mut frame = Bytes::from(pieces.concat());
    let size = usize::try_from(frame.get_i32()).expect("a size");
    assert_eq!(size, frame.len());

    let header_version = if version >= 12 { 1 } else { 0 };
    let header = m::ResponseHeader::decode(&mut frame, header_version).expect("a header");
    assert_eq!(
        (header.correlation_id, header.unknown_tagged_fields.len()),
        (7, 0)
    );

    frame
}

proptest! {
    #[test]
    fn fetch_requests_encoded_by_kafka_protocol_are_decoded(seed in any::<u64>()) {
        let mut rng = Random(seed);
        for version in VERSIONS {
            let request = messages::fetch(&mut rng, version);
            let body = encode(&request, version);
            let decoded = FetchRequest::decode(version, &body).expect("a request");
            assert_same(&decoded, &request);
            for bytes in 0..body.len() {
                prop_assert!(FetchRequest::decode(version, &body.slice(..bytes)).is_err(), "{}", bytes);
            }
            let longer = Bytes::from([&body[..], &[0]].concat());
            prop_assert!(FetchRequest::decode(version, &longer).is_err());
        }
    }

    #[test]
    fn corrupt_fetch_requests_decode_as_in_kafka_protocol(seed in any::<u64>()) {
        let mut rng = Random(seed);
        for version in VERSIONS {
            // We skip the tagged fields meant for replicas, while the crate parses them.
            let mut request = messages::fetch(&mut rng, version);
            request.cluster_id = None;
            request.replica_state = Default::default();
            let body = mutate(&encode(&request, version), &mut rng);
            if let Ok(decoded) = FetchRequest::decode(version, &body)
                && let Ok(theirs) = m::FetchRequest::decode(&mut body.clone(), version)
            {
                assert_same(&decoded, &theirs);
            }
        }
    }

    #[test]
    fn fetch_responses_match_kafka_protocol_byte_for_byte(seed in any::<u64>()) {
        let mut rng = Random(seed);
        for version in VERSIONS {
            let answer = answer(&mut rng, version);
            let theirs = as_theirs(&answer);
            let body = body(&answer.encode(version, 7), version);
            prop_assert_eq!(&body, &encode(&theirs, version), "version {}", version);
            prop_assert_eq!(m::FetchResponse::decode(&mut body.clone(), version).ok(), Some(theirs));
        }
    }

    /// The encoder must omit fields that the version lacks, because the caller may set every field regardless of the
    /// version.
    #[test]
    fn fetch_response_omits_fields_of_newer_versions(seed in any::<u64>()) {
        let mut rng = Random(seed);
        let mut answer = answer(&mut rng, 18);
        for version in VERSIONS {
            for topic in &mut answer.topics {
                topic.name = StrBytes::from_static_str("topic");
            }
            let body = body(&answer.clone().encode(version, 7), version);
            let read = m::FetchResponse::decode(&mut body.clone(), version).expect("an answer");
            prop_assert_eq!(read.responses.len(), answer.topics.len());
            prop_assert!(version >= 16 || read.node_endpoints.is_empty());
        }
    }
}

#[test]
fn fetch_with_too_many_topics_is_rejected() {
    let request = |topics: usize| {
        // Replica id -1, three limits and the isolation level, then topics with no name and no partitions.
        let before = [
            &[0xff; 4][..],
            &[0; 13],
            &i32::try_from(topics).expect("few").to_be_bytes(),
        ];
        FetchRequest::decode(4, &[before.concat(), vec![0; 6 * topics]].concat().into())
    };
    assert!(request(REQUEST_ELEMENTS_MAX).is_ok());

    let max = REQUEST_ELEMENTS_MAX as u64;
    assert_eq!(
        request(REQUEST_ELEMENTS_MAX + 1),
        Err(WireError::TooMany {
            found: max + 1,
            max
        })
    );
}

#[test]
fn fetched_records_are_not_copied() {
    let records = [Bytes::from_static(b"first"), Bytes::from_static(b"second")];
    let mut partition = FetchPartitionResponse::of_error(0, ErrorCode::None);
    partition.records = records.to_vec();

    let empty = FetchPartitionResponse::of_error(1, ErrorCode::None);
    let topic = FetchTopicResponse {
        partitions: vec![partition, empty],
        ..FetchTopicResponse::default()
    };
    let answer = FetchResponse {
        throttle_ms: 0,
        error: ErrorCode::None,
        session_id: 0,
        topics: vec![topic],
        node_endpoints: Vec::new(),
    };
    let pieces = answer.encode(12, 7);

    assert_eq!(pieces.len(), 4, "a prefix, two record buffers and a suffix");
    for (piece, slice) in pieces[1..3].iter().zip(&records) {
        assert_eq!(piece.as_ptr(), slice.as_ptr(), "not copied");
    }
}
