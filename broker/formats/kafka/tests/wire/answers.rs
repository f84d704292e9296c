//! Tests the framing of responses that the `kafka-protocol` crate encodes, in every version.

use bytes::{Buf, Bytes};
use kafka_protocol::messages as m;
use kafka_protocol::protocol::{Decodable, Encodable, Message, StrBytes};
use raftline_kafka::api::Api;
use raftline_kafka::messages::{EncodeError, Response, encode};

/// Decodes the response to correlation id 7, as a client of `version` would.
fn read<A: Response + Decodable>(mut frame: Bytes, version: i16) -> A {
    let size = usize::try_from(frame.get_i32()).expect("a size");
    assert_eq!(size, frame.len());

    let api = m::ApiKey::try_from(A::API.key()).expect("a key of Kafka's");
    let header = m::ResponseHeader::decode(&mut frame, api.response_header_version(version))
        .expect("a header");
    assert_eq!(
        (header.correlation_id, header.unknown_tagged_fields.len()),
        (7, 0)
    );

    let answer = A::decode(&mut frame, version).expect("a body");
    assert!(frame.is_empty(), "{} {version}", A::API);
    answer
}

/// Round-trips the default response in every version that can encode it, and returns the number of those versions.
fn check<A: Response + Message + Decodable + Default + PartialEq + core::fmt::Debug>() -> usize {
    let mut written = 0;
    for version in A::API.first_version()..=A::API.last_version() {
        let mut answer = A::default();
        let Ok(frame) = encode(version, 7, &answer) else {
            continue;
        };

        answer.set_throttle_time(5);
        assert!(
            encode(version, 7, &answer).is_ok(),
            "{} {version} cannot be throttled",
            A::API
        );

        // The crate cannot read the layouts that `legacy.rs` tests.
        if version >= A::VERSIONS.min || A::LEGACY_ENCODER.is_none() {
            let known = version.clamp(A::VERSIONS.min, A::VERSIONS.max);
            let read: A = read(frame.clone(), known);
            assert_eq!(encode(version, 7, &read), Ok(frame), "{} {version}", A::API);
        }
        written += 1;
    }

    written
}

#[test]
fn every_response_round_trips_in_every_version() {
    let mut written = 0;
    macro_rules! check {
        ($($answer:ident)+) => {
            $({
                let count = check::<m::$answer>();
                assert!(count > 0, stringify!($answer));
                written += count;
            })+
        };
    }

    check!(
        ListOffsetsResponse MetadataResponse OffsetCommitResponse OffsetFetchResponse FindCoordinatorResponse
        JoinGroupResponse HeartbeatResponse LeaveGroupResponse SyncGroupResponse DescribeGroupsResponse
        ListGroupsResponse
        SaslHandshakeResponse CreateTopicsResponse DeleteTopicsResponse DeleteRecordsResponse
        AddPartitionsToTxnResponse AddOffsetsToTxnResponse EndTxnResponse WriteTxnMarkersResponse
        TxnOffsetCommitResponse DescribeProducersResponse DescribeTransactionsResponse ListTransactionsResponse
        InitProducerIdResponse OffsetForLeaderEpochResponse DescribeAclsResponse
        CreateAclsResponse DeleteAclsResponse DescribeConfigsResponse AlterConfigsResponse
        DescribeLogDirsResponse
        SaslAuthenticateResponse CreatePartitionsResponse DeleteGroupsResponse IncrementalAlterConfigsResponse
        ElectLeadersResponse AlterPartitionReassignmentsResponse ListPartitionReassignmentsResponse
        OffsetDeleteResponse
        DescribeClientQuotasResponse
        AlterClientQuotasResponse
        DescribeUserScramCredentialsResponse
        AlterUserScramCredentialsResponse DescribeClusterResponse UnregisterBrokerResponse ConsumerGroupHeartbeatResponse ConsumerGroupDescribeResponse
        DescribeQuorumResponse UpdateFeaturesResponse ListConfigResourcesResponse DescribeTopicPartitionsResponse
        ShareGroupHeartbeatResponse ShareGroupDescribeResponse
        AlterShareGroupOffsetsResponse DeleteShareGroupOffsetsResponse
    );

    let has_shape = |api: &Api| raftline_kafka::messages::shape(*api).is_some();
    let versions =
        |api: Api| usize::try_from(api.last_version() - api.first_version() + 1).expect("some");
    assert_eq!(
        written,
        Api::all().filter(has_shape).map(versions).sum::<usize>(),
        "in every version of every API"
    );
}

#[test]
fn unencodable_response_returns_a_typed_error() {
    let answer = m::HeartbeatResponse::default().with_throttle_time_ms(5);
    assert!(
        encode(0, 7, &answer).is_ok(),
        "a throttle time may be left out"
    );

    let too_long = "x".repeat(usize::from(u16::MAX));
    let answer = m::FindCoordinatorResponse::default().with_host(StrBytes::from_string(too_long));
    let refused = encode(0, 7, &answer).expect_err("a 64 KiB host does not fit before version 3");
    assert!(
        matches!(
            refused,
            EncodeError {
                api: Api::FindCoordinator,
                version: 0,
                ..
            }
        ),
        "{refused}"
    );
}

/// This crate writes only a response's size prefix and header; `kafka-protocol` encodes the body.
#[test]
fn response_body_is_encoded_by_kafka_protocol() {
    let answer = m::HeartbeatResponse::default().with_error_code(27);
    for (version, header_bytes) in [(3, 4), (4, 5)] {
        let frame = encode(version, 7, &answer).expect("an answer");
        let mut body = Vec::new();
        answer.encode(&mut body, version).expect("an answer");
        assert_eq!(frame[4 + header_bytes..], body);
    }
}
