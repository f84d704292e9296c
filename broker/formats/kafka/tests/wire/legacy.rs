//! Checks the bytes of the admin APIs' versions that the `kafka-protocol` crate lacks, against Kafka 3's layouts.

use crate::support::{EVERYTHING, frame};
use kafka_protocol::messages as m;
use kafka_protocol::protocol::Decodable;
use raftline_kafka::api::Api;
use raftline_kafka::legacy::base_version;
use raftline_kafka::messages::{Body, Response, encode};
use raftline_kafka::request;

/// A part of a message, with its bytes in a legacy version and in the base version.
type Part = (&'static [u8], &'static [u8]);

const NULL: Part = both(b"\xff\xff");
const ONE: Part = both(b"\0\0\0\x01");
const THROTTLE: &[u8] = b"\0\0\0\x05";
const ERROR_CODE: Part = both(b"\0\x24");
const ERROR_MESSAGE: &[u8] = b"\0\x03why";
const TOPIC_RESOURCE: Part = both(b"\x02\0\x01t");
const LITERAL: Part = added(b"\x03");
/// The principal, host, operation and permission of an ACL.
const ACCESS: Part = both(b"\0\x06User:a\0\x01*\x04\x02");

const fn both(bytes: &'static [u8]) -> Part {
    (bytes, bytes)
}

const fn added(bytes: &'static [u8]) -> Part {
    (b"", bytes)
}

fn join(parts: &[Part]) -> (Vec<u8>, Vec<u8>) {
    let mut legacy = Vec::new();
    let mut base = Vec::new();
    for (in_legacy, in_base) in parts {
        legacy.extend_from_slice(in_legacy);
        base.extend_from_slice(in_base);
    }

    (legacy, base)
}

fn decode(api: Api, version: i16, body: &[u8]) -> Body {
    let request = request::open(&frame(api, version, body), EVERYTHING).expect("a served version");
    Body::decode(&request).expect("a valid body")
}

fn check_request(api: Api, version: i16, parts: &[Part]) {
    let (legacy, base) = join(parts);

    assert_eq!(
        decode(api, version, &legacy),
        decode(api, base_version(api, version), &base)
    );
}

fn check_response<A: Response + Decodable>(version: i16, parts: &[Part]) {
    let (legacy, base) = join(parts);
    let mut base = bytes::Bytes::from(base);
    let response = A::decode(&mut base, base_version(A::API, version)).expect("a valid body");
    assert!(base.is_empty(), "{}", A::API);

    let encoded = encode(version, 7, &response).expect("a served version");
    assert_eq!(encoded[4..8], 7_i32.to_be_bytes());
    assert_eq!(encoded[8..], legacy, "{} {version}", A::API);
}

#[test]
fn legacy_requests_get_the_defaults_of_their_missing_fields() {
    let topic = both(b"\0\x01t\0\0\0\x03\0\x02");
    let assignment = both(b"\0\0\0\0\0\0\0\x02\0\0\0\x04\0\0\0\x05");
    let config = both(b"\0\x01k\0\x01v");
    let timeout = both(b"\0\0\x27\x10");
    for (version, validate_only) in [(0, added(b"\0")), (1, both(b"\x01"))] {
        let parts = [
            ONE,
            topic,
            ONE,
            assignment,
            ONE,
            config,
            timeout,
            validate_only,
        ];
        check_request(Api::CreateTopics, version, &parts);
    }
    check_request(Api::DeleteTopics, 0, &[ONE, both(b"\0\x01t"), timeout]);

    check_request(Api::DescribeAcls, 0, &[TOPIC_RESOURCE, LITERAL, ACCESS]);
    for api in [Api::CreateAcls, Api::DeleteAcls] {
        check_request(api, 0, &[ONE, TOPIC_RESOURCE, LITERAL, ACCESS]);
    }

    for keys in [both(b"\xff\xff\xff\xff"), both(b"\0\0\0\x01\0\x01k")] {
        let parts = [ONE, TOPIC_RESOURCE, keys, added(b"\0")];
        check_request(Api::DescribeConfigs, 0, &parts);
    }
}

#[test]
fn legacy_responses_leave_out_the_later_fields() {
    let name = both(b"\0\x01t");
    for (version, message) in [(0, added(ERROR_MESSAGE)), (1, both(ERROR_MESSAGE))] {
        let parts = [added(THROTTLE), ONE, name, ERROR_CODE, message];
        check_response::<m::CreateTopicsResponse>(version, &parts);
    }
    check_response::<m::DeleteTopicsResponse>(0, &[added(THROTTLE), ONE, name, ERROR_CODE]);

    let throttle = both(THROTTLE);
    let message = both(ERROR_MESSAGE);
    let head = [throttle, ERROR_CODE, message];
    let resources = [ONE, TOPIC_RESOURCE, LITERAL, ONE, ACCESS];
    check_response::<m::DescribeAclsResponse>(0, &[&head[..], &resources[..]].concat());

    let result = [throttle, ONE, ERROR_CODE, message];
    let matches = [ONE, ERROR_CODE, NULL, TOPIC_RESOURCE, LITERAL, ACCESS];
    check_response::<m::DeleteAclsResponse>(0, &[&result[..], &matches[..]].concat());

    // Version 0 says only whether the source is the built-in default.
    let sources: [Part; 2] = [(b"\x01", b"\x05"), (b"\0", b"\x01")];
    for source in sources {
        let read_only_config = both(b"\0\x01k\0\x01v\x01");
        let is_sensitive = both(b"\0");
        let synonyms = added(b"\0\0\0\0");
        let configs = [
            TOPIC_RESOURCE,
            ONE,
            read_only_config,
            source,
            is_sensitive,
            synonyms,
        ];
        check_response::<m::DescribeConfigsResponse>(0, &[&result[..], &configs[..]].concat());
    }
}
