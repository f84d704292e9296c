//! ApiVersions at the byte level: the response that a client must parse before it knows the broker's versions (KIP-35,
//! KIP-511).

use crate::kafka::client::{Connection, SingleBroker, sized, text};
use bytes::{Buf, Bytes};
use kafka_protocol::messages::{ApiVersionsRequest, MetadataRequest};

/// Sends a hand-encoded request (API key 18, correlation id 7, client id `me`), and returns the response body.
async fn ask(connection: &mut Connection, version: i16, body: &[u8]) -> Bytes {
    let mut request = [18_i16.to_be_bytes(), version.to_be_bytes()].concat();
    request.extend_from_slice(&[0, 0, 0, 7, 0, 2, b'm', b'e']);
    request.extend_from_slice(body);
    connection.send_bytes(&sized(&request)).await;
    let mut answer = connection.frame().await.expect("an answer");
    assert_eq!(answer.get_i32(), 7);
    answer
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_supported_version_has_its_own_response_format() {
    let lone = SingleBroker::start().await;
    let mut connection = lone.connect().await;
    let mut plain = ask(&mut connection, 0, &[]).await;
    assert_eq!(plain.get_i16(), 0);

    let count = usize::try_from(plain.get_i32()).unwrap();
    let lines = plain.clone();
    assert_eq!(
        plain.len(),
        count * 6,
        "version 0 has the lines and nothing else"
    );
    assert!(plain.chunks(6).any(|line| line == [0, 18, 0, 0, 0, 5]));

    for version in [1, 2] {
        let mut answer = ask(&mut connection, version, &[]).await;
        assert_eq!(
            (answer.get_i16(), answer.get_i32()),
            (0, i32::try_from(count).unwrap())
        );
        assert_eq!(answer.split_to(count * 6), lines);
        assert_eq!(
            answer[..],
            [0; 4],
            "version {version} adds the throttle time"
        );
    }

    // Versions 3 and 4 have a flexible request header and body, but a response header without tags. Only version 4 has
    // feature tags.
    for version in [3, 4] {
        let mut answer = ask(&mut connection, version, b"\0\x05test\x041.0\0").await;
        assert_eq!(
            (answer.get_i16(), usize::from(answer.get_u8())),
            (0, count + 1),
            "version {version}"
        );

        for line in lines.chunks(6) {
            assert_eq!((&answer.split_to(6)[..], answer.get_u8()), (line, 0));
        }
        assert_eq!(answer.get_i32(), 0, "the throttle time");
        assert_eq!(
            answer[..] == [0],
            version == 3,
            "old librdkafka cannot skip tags"
        );
    }

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unsupported_version_gets_the_supported_range() {
    let lone = SingleBroker::start().await;
    let mut connection = lone.connect().await;
    for version in [6, 99, i16::MAX, -1] {
        let answer = ask(&mut connection, version, b"\0\x05test\x041.0\0").await;
        let expected = [0, 35, 0, 0, 0, 1, 0, 18, 0, 0, 0, 5];
        assert_eq!(
            answer[..],
            expected,
            "version {version}: version 0, error 35, one line"
        );
    }

    let answer = ask(&mut connection, 0, &[]).await;
    assert_eq!(answer[..2], [0, 0], "the connection stays open");
    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_client_software_name_gets_an_error_and_keeps_the_connection() {
    let lone = SingleBroker::start().await;
    let mut connection = lone.connect().await;
    for named in ["", "a client", "-client", "client_"] {
        let request = ApiVersionsRequest::default()
            .with_client_software_name(text(named))
            .with_client_software_version(text("1.0"));
        let answer = connection.ask(3, &request).await;
        assert_eq!(
            (answer.error_code, answer.api_keys.len()),
            (42, 0),
            "{named:?}"
        );
    }

    assert_eq!(
        connection
            .ask(0, &ApiVersionsRequest::default())
            .await
            .error_code,
        0
    );

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn version_5_detects_a_connection_to_the_wrong_broker() {
    let lone = SingleBroker::with_topic("t", 1).await;
    let mut connection = lone.connect().await;
    let own = connection
        .ask(12, &MetadataRequest::default())
        .await
        .cluster_id
        .unwrap();
    let own = Some(&*own);
    let cases = [
        (None, -1, 0),
        (own, 1, 0),
        (own, 2, 129),
        (Some("other"), 1, 129),
        (own, -1, 42),
        (None, 1, 42),
    ];

    let version_4 = ask(&mut connection, 4, b"\0\x05test\x041.0\0").await;
    for (cluster, node, code) in cases {
        let size = cluster.map_or(0, |id| u8::try_from(id.len() + 1).unwrap());
        let id = cluster.unwrap_or_default().as_bytes();
        let body = [
            &b"\0\x05test\x041.0"[..],
            &[size],
            id,
            &i32::to_be_bytes(node),
            &[0],
        ]
        .concat();
        let answer = ask(&mut connection, 5, &body).await;
        assert_eq!(answer.clone().get_i16(), code, "{cluster:?}, node {node}");
        assert_eq!(answer == version_4, code == 0);
    }

    lone.stop().await;
}
