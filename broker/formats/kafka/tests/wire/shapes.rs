//! Checks that the precheck's shapes match the decoders of the `kafka-protocol` crate, in every version.

use crate::support::{EVERYTHING, Random, Sampler, frame, mutate, sample};
use bytes::{Bytes, BytesMut};
use expect_test::expect;
use kafka_protocol::protocol::Encodable;
use proptest::prelude::*;
use raftline_kafka::api::Api;
use raftline_kafka::legacy::base_version;
use raftline_kafka::limits::{BODY_BYTES_MAX, DECODED_BYTES_MAX, REQUEST_TAGS_MAX};
use raftline_kafka::messages::{Body, DecodeError, cost};
use raftline_kafka::precheck::{PrecheckError, Shape};
use raftline_kafka::request::{self, Request};
use raftline_kafka::wire::WireError;

/// Returns the shaped versions that the `kafka-protocol` crate has too.
fn shaped() -> impl Iterator<Item = (Api, i16, &'static Shape)> {
    crate::support::shaped().filter(|(api, version, _)| base_version(*api, *version) == *version)
}

fn open(api: Api, version: i16, body: &[u8]) -> Request {
    request::open(&frame(api, version, body), EVERYTHING).expect("a header that is right")
}

fn decode(api: Api, version: i16, body: &[u8]) -> Result<Body, DecodeError> {
    Body::decode(&open(api, version, body))
}

/// Encodes a decoded body again with the `kafka-protocol` crate.
fn encode(body: &Body, version: i16) -> Bytes {
    let mut output = BytesMut::new();
    macro_rules! encode {
        ($($api:ident)+) => {
            match body {
                $(Body::$api(message) => message.encode(&mut output, version),)+
                other => panic!("{other:?} has no shape, or is missing in this list"),
            }
        };
    }

    let encoded = encode!(
        ListOffsets Metadata OffsetCommit OffsetFetch FindCoordinator JoinGroup Heartbeat LeaveGroup SyncGroup
        DescribeGroups ListGroups
        SaslHandshake CreateTopics DeleteTopics DeleteRecords InitProducerId TxnOffsetCommit
        AddPartitionsToTxn AddOffsetsToTxn EndTxn WriteTxnMarkers DescribeProducers DescribeTransactions ListTransactions
        OffsetForLeaderEpoch DescribeAcls CreateAcls DeleteAcls DescribeConfigs AlterConfigs DescribeLogDirs
        SaslAuthenticate CreatePartitions DeleteGroups
        ElectLeaders IncrementalAlterConfigs AlterPartitionReassignments ListPartitionReassignments OffsetDelete
        DescribeClientQuotas
        AlterClientQuotas
        DescribeUserScramCredentials
        AlterUserScramCredentials DescribeCluster UnregisterBroker ConsumerGroupHeartbeat ConsumerGroupDescribe
        DescribeQuorum UpdateFeatures ListConfigResources DescribeTopicPartitions
        ShareGroupHeartbeat ShareGroupDescribe AlterShareGroupOffsets DeleteShareGroupOffsets
    );

    encoded.expect("what was decoded can be encoded");
    output.freeze()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, ..ProptestConfig::default() })]

    /// A missing, extra or mistyped field in a request's layout would shift all later bytes, and break the round trip.
    #[test]
    fn body_generated_from_a_shape_round_trips(seed in any::<u64>()) {
        let mut rng = Random(seed);
        for (api, version, shape) in shaped() {
            let body = sample(shape, api, version, &mut rng);
            let decoded = decode(api, version, &body);
            let decoded = decoded.map_err(|error| TestCaseError::fail(format!("{api} {version}: {error}")))?;
            prop_assert_eq!(encode(&decoded, version), body, "{} {}", api, version);
        }
    }

    #[test]
    fn truncated_bodies_are_rejected_and_trailing_bytes_ignored(seed in any::<u64>()) {
        let mut rng = Random(seed);
        for (api, version, shape) in shaped() {
            let body = sample(shape, api, version, &mut rng);
            for bytes in 0..body.len() {
                prop_assert!(cost(api, version, &body.slice(..bytes)).is_err(), "{} {}: {}", api, version, bytes);
            }
            let longer = [&body[..], &[0]].concat();
            // Compares bytes, because a quota may be NaN, which does not equal itself.
            let again = decode(api, version, &longer).map(|decoded| encode(&decoded, version));
            prop_assert_eq!(again, Ok(body), "{} {}", api, version);
        }
    }

    /// If the precheck rejected a null that the decoder accepts, valid requests would fail.
    #[test]
    fn null_rejected_by_the_precheck_is_also_rejected_by_the_decoder(seed in any::<u64>()) {
        let mut rng = Random(seed);
        for (api, version, shape) in shaped() {
            let at = rng.below(8);
            let mut sampler = Sampler::new(&mut rng, api, version);
            sampler.null_at = Some(at);
            sampler.structure(shape);
            let body = sampler.output.freeze();
            let was_written = sampler.null_at.is_none();
            let screened = cost(api, version, &body);
            prop_assert_eq!(screened.is_err(), was_written, "{} {}: {:?}", api, version, screened);
            if was_written {
                prop_assert!(undecodable(api, version, &body), "{} {} takes null", api, version);
            }
        }
    }

    #[test]
    fn legacy_versions_decode_exactly_what_passes_the_precheck(seed in any::<u64>()) {
        let mut rng = Random(seed);
        let by_hand = crate::support::shaped().filter(|(api, version, _)| base_version(*api, *version) != *version);

        for (api, version, shape) in by_hand {
            let body = sample(shape, api, version, &mut rng);
            prop_assert_eq!(decode(api, version, &body).err(), None, "{} {}", api, version);

            let body = mutate(&body, &mut rng);
            prop_assert_eq!(decode(api, version, &body).err(), cost(api, version, &body).err(), "{} {}", api, version);
        }
    }

    /// The precheck must not accept a body that the decoder rejects.
    #[test]
    fn body_that_passes_the_precheck_always_decodes(seed in any::<u64>()) {
        let mut rng = Random(seed);
        for (api, version, shape) in shaped() {
            let body = mutate(&sample(shape, api, version, &mut rng), &mut rng);
            match decode(api, version, &body) {
                // Re-encoding can shrink the body: it uses the shortest varints and one field per tag.
                Ok(decoded) => prop_assert!(encode(&decoded, version).len() <= body.len()),
                Err(DecodeError::Precheck(_)) => {}
                Err(error) => prop_assert!(false, "{} {}: {}", api, version, error),
            }
        }
    }
}

/// Returns whether the crate's decoder rejects the body without the precheck. The body's counts must be valid.
fn undecodable(api: Api, version: i16, body: &Bytes) -> bool {
    use kafka_protocol::messages as m;
    use kafka_protocol::protocol::Decodable;

    let mut body = body.clone();
    macro_rules! decode {
        ($($api:ident: $request:ident)+) => {
            match api {
                Api::Produce | Api::Fetch | Api::ApiVersions | Api::ShareFetch | Api::ShareAcknowledge
                | Api::DescribeShareGroupOffsets => panic!("written by hand, and without a shape"),
                $(Api::$api => m::$request::decode(&mut body, version).is_err(),)+
            }
        };
    }

    decode! {
        ListOffsets: ListOffsetsRequest Metadata: MetadataRequest OffsetCommit: OffsetCommitRequest
        OffsetFetch: OffsetFetchRequest FindCoordinator: FindCoordinatorRequest JoinGroup: JoinGroupRequest
        Heartbeat: HeartbeatRequest LeaveGroup: LeaveGroupRequest SyncGroup: SyncGroupRequest
        DescribeGroups: DescribeGroupsRequest ListGroups: ListGroupsRequest
        SaslHandshake: SaslHandshakeRequest
        CreateTopics: CreateTopicsRequest DeleteTopics: DeleteTopicsRequest DeleteRecords: DeleteRecordsRequest
        AddPartitionsToTxn: AddPartitionsToTxnRequest AddOffsetsToTxn: AddOffsetsToTxnRequest
        EndTxn: EndTxnRequest WriteTxnMarkers: WriteTxnMarkersRequest
        TxnOffsetCommit: TxnOffsetCommitRequest DescribeProducers: DescribeProducersRequest
        DescribeTransactions: DescribeTransactionsRequest ListTransactions: ListTransactionsRequest
        InitProducerId: InitProducerIdRequest OffsetForLeaderEpoch: OffsetForLeaderEpochRequest
        DescribeAcls: DescribeAclsRequest CreateAcls: CreateAclsRequest DeleteAcls: DeleteAclsRequest
        DescribeConfigs: DescribeConfigsRequest AlterConfigs: AlterConfigsRequest
        DescribeLogDirs: DescribeLogDirsRequest
        SaslAuthenticate: SaslAuthenticateRequest CreatePartitions: CreatePartitionsRequest
        DeleteGroups: DeleteGroupsRequest IncrementalAlterConfigs: IncrementalAlterConfigsRequest
        ElectLeaders: ElectLeadersRequest
        AlterPartitionReassignments: AlterPartitionReassignmentsRequest
        ListPartitionReassignments: ListPartitionReassignmentsRequest
        OffsetDelete: OffsetDeleteRequest
        DescribeClientQuotas: DescribeClientQuotasRequest
        AlterClientQuotas: AlterClientQuotasRequest
        DescribeUserScramCredentials: DescribeUserScramCredentialsRequest
        AlterUserScramCredentials: AlterUserScramCredentialsRequest DescribeCluster: DescribeClusterRequest UnregisterBroker: UnregisterBrokerRequest
        ConsumerGroupHeartbeat: ConsumerGroupHeartbeatRequest ConsumerGroupDescribe: ConsumerGroupDescribeRequest
        UpdateFeatures: UpdateFeaturesRequest
        DescribeQuorum: DescribeQuorumRequest ListConfigResources: ListConfigResourcesRequest
        DescribeTopicPartitions: DescribeTopicPartitionsRequest
        ShareGroupHeartbeat: ShareGroupHeartbeatRequest
        ShareGroupDescribe: ShareGroupDescribeRequest
        AlterShareGroupOffsets: AlterShareGroupOffsetsRequest
        DeleteShareGroupOffsets: DeleteShareGroupOffsetsRequest
    }
}

#[test]
fn huge_count_in_a_tiny_body_is_rejected_with_both_sizes() {
    let body = [&[0x7f, 0xff, 0xff, 0xff][..], &[0; 8]].concat();
    let refused = decode(Api::Metadata, 0, &body).expect_err("the topic count exceeds the body");
    let reason = WireError::Truncated {
        needed: u64::from(u32::MAX >> 1) * 2,
        available: 8,
    };
    assert_eq!(
        refused,
        DecodeError::Precheck(PrecheckError {
            structure: "Metadata",
            field: "topics",
            at: 4,
            reason
        })
    );
    expect!["the client sent a malformed request. Check or upgrade its Kafka library. Detail: the message is truncated: 4294967294 bytes needed, 8 available (in field `topics` of Metadata, at byte 4)"].assert_eq(&refused.to_string());
}

/// Returns the reason why the precheck rejects a body.
fn refusal(api: Api, version: i16, body: Vec<u8>) -> WireError {
    match cost(api, version, &body.into()) {
        Err(DecodeError::Precheck(error)) => error.reason,
        other => panic!("not rejected by the precheck: {other:?}"),
    }
}

#[test]
fn limit_errors_report_the_value_and_the_limit() {
    // A million topics without a name, two bytes each.
    let count: i32 = 1 << 20;
    let refused = refusal(
        Api::Metadata,
        0,
        [&count.to_be_bytes()[..], &vec![0; 2 << 20]].concat(),
    );
    assert_eq!(
        refused,
        WireError::TooMany {
            found: 1_048_576,
            max: 262_144
        }
    );
    expect!["a size or item count of 1048576 exceeds the limit of 262144"]
        .assert_eq(&refused.to_string());

    // Fewer elements than the limit, but each three-byte member decodes to more than 100 bytes.
    let refused = refusal(
        Api::LeaveGroup,
        4,
        [&[1, 0x81, 0x80, 0x0f][..], &[1, 0, 0].repeat(0x3c000)].concat(),
    );
    assert!(
        matches!(refused, WireError::TooMany { max, .. } if max == DECODED_BYTES_MAX as u64),
        "{refused}"
    );

    let refused = refusal(Api::Metadata, 0, vec![0; BODY_BYTES_MAX + 1]);
    assert_eq!(
        refused,
        WireError::TooMany {
            found: 16_777_217,
            max: 16_777_216
        }
    );
}

/// A response may repeat a string from a flexible request in an encoding with 16-bit sizes, so the string must fit that
/// limit.
#[test]
fn strings_are_limited_to_32767_bytes_in_flexible_versions() {
    let group = |bytes: usize| {
        let size = bytes + 1;
        let size = [size & 0x7f | 0x80, size >> 7 & 0x7f | 0x80, size >> 14];
        let size = size.map(|byte| u8::try_from(byte).expect("a byte"));
        [&[2][..], &size, &vec![b'g'; bytes], &[0, 0]].concat()
    };
    assert!(cost(Api::ConsumerGroupDescribe, 0, &group(32_767).into()).is_ok());

    let refused = refusal(Api::ConsumerGroupDescribe, 0, group(32_768));
    assert_eq!(
        refused,
        WireError::TooMany {
            found: 32_768,
            max: 32_767
        }
    );
}

#[test]
fn tagged_fields_are_limited_per_structure_and_per_request() {
    // One boolean, then empty tagged fields.
    let tagged = |count: usize| {
        let mut body = vec![0, u8::try_from(count & 0x7f).expect("seven bits") | 0x80];
        body.push(u8::try_from(count >> 7).expect("few"));
        body.extend((0..count).flat_map(|_| [5, 0]));
        body
    };
    let body = tagged(REQUEST_TAGS_MAX).into();
    assert_eq!(
        cost(Api::DescribeCluster, 0, &body)
            .expect("just fits")
            .tags,
        REQUEST_TAGS_MAX
    );

    let refused = refusal(Api::DescribeCluster, 0, tagged(REQUEST_TAGS_MAX + 1));
    assert_eq!(
        refused,
        WireError::TooMany {
            found: 257,
            max: 256
        }
    );

    // Two members with 200 tagged fields each.
    let member = [&[1, 0, 0xc8, 1][..], &[5, 0].repeat(200)].concat();
    let refused = refusal(
        Api::LeaveGroup,
        4,
        [&[1, 3][..], &member, &member, &[0]].concat(),
    );
    assert_eq!(
        refused,
        WireError::TooMany {
            found: 400,
            max: 256
        }
    );
}

#[test]
fn varint_over_32_bits_is_rejected() {
    // The crate's decoder would drop the high bits and read a size of 0.
    let refused = refusal(
        Api::ConsumerGroupDescribe,
        0,
        vec![0x81, 0x80, 0x80, 0x80, 0x10, 0, 0],
    );
    assert_eq!(refused, WireError::Varint);
    expect!["a variable-length integer does not fit in 32 bits"].assert_eq(&refused.to_string());

    let longer = refusal(
        Api::ConsumerGroupDescribe,
        0,
        vec![0x81, 0x80, 0x80, 0x80, 0x80, 0, 0, 0],
    );
    assert_eq!(longer, WireError::Varint);
    assert!(
        cost(
            Api::ConsumerGroupDescribe,
            0,
            &Bytes::from_static(&[0x81, 0x80, 0, 0, 0])
        )
        .is_ok()
    );
}
