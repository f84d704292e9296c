//! Fuzzes the request path: frame splitting, header parsing, the precheck and the decoders. The input is also decoded
//! directly as the body of one API, because random headers would rarely reach every API key.
#![no_main]

use bytes::{Bytes, BytesMut};
use libfuzzer_sys::fuzz_target;
use raftline_kafka::api::{Api, ServedApis};
use raftline_kafka::frame::Splitter;
use raftline_kafka::limits::FRAME_BYTES_MAX;
use raftline_kafka::messages::{self, Body, DecodeError};
use raftline_kafka::request::{self, Header, Request};

const SERVED: ServedApis = ServedApis::new(&[
    Api::Produce.up_to(13),
    Api::Fetch.up_to(18),
    Api::Metadata.recommended(),
    Api::JoinGroup.recommended(),
    Api::ApiVersions.recommended(),
    Api::CreateTopics.recommended(),
    Api::ConsumerGroupHeartbeat.recommended(),
]);

fuzz_target!(|bytes: &[u8]| {
    connection(bytes);
    let Some((&[choice, version], body)) = bytes.split_first_chunk() else {
        return;
    };
    let api = Api::all()
        .nth(usize::from(choice) % Api::all().count())
        .expect("within the table");
    let versions = api.last_version() - api.first_version() + 1;
    let version = api.first_version() + i16::from(version) % versions;
    decode(api, version, Bytes::copy_from_slice(body));
});

fn connection(bytes: &[u8]) {
    let mut received = BytesMut::new();
    for piece in bytes.chunks(7) {
        received.extend_from_slice(piece);
        while let Ok(Some(frame)) = Splitter::new(FRAME_BYTES_MAX).next(&mut received) {
            if let Ok(request) = request::open(&frame, SERVED) {
                decode(request.header.api, request.header.version, request.body);
            }
        }
    }
}

/// Checks that a request body decodes if and only if it passes the precheck, which validates its sizes.
fn decode(api: Api, version: i16, body: Bytes) {
    let cost = messages::cost(api, version, &body);
    let header = Header {
        api,
        version,
        correlation_id: 0,
        client_id: None,
    };
    let decoded = Body::decode(&Request { header, body });
    assert!(
        !matches!(decoded, Err(DecodeError::Refused { .. })),
        "{decoded:?}"
    );

    if messages::shape(api).is_some() {
        assert_eq!(cost.is_ok(), decoded.is_ok());
    }
}
