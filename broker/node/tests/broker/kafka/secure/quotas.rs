//! Quotas throttle the right clients, and connection limits apply.

use super::SecuredBroker;
use super::admin_apis::quota;
use crate::common::{TEST_TIMEOUT, batch};
use crate::kafka::client::{Connection, fetch, produce};
use kafka_protocol::messages::MetadataRequest;
use raftline_proto::api;
use raftline_wait::eventually_async;
use std::time::Duration;
use tokio::time::timeout;

const A_WHILE: Duration = Duration::from_millis(200);

const KAFKA_REFUSALS: &str = r#"connections_refused_total{door="kafka"}"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_over_a_quota_is_throttled_on_every_connection() {
    let secured = SecuredBroker::start("--acls=off").await;
    let mut root = secured.connect("root").await;
    root.ask(1, &quota("user=writer", "producer_byte_rate", 100.0))
        .await;
    root.ask(
        1,
        &quota("user=reader,client-id", "consumer_byte_rate", 100.0),
    )
    .await;

    root.ask(1, &quota("user=asker", "request_percentage", 1e-7))
        .await;
    let records = batch(0, &[&"a".repeat(10_000)]);
    let write = produce(-1, "t", 0, records.clone());
    let read = fetch("t", &[(0, 0, 1 << 20)]);
    let ask = MetadataRequest::default();
    let mut writer = secured.connect("writer").await;
    let mut reader = secured.connect("reader").await;
    let mut asker = secured.connect("asker").await;
    assert!((89_000..93_000).contains(&writer.ask(9, &write).await.throttle_time_ms));
    assert_eq!(
        (
            root.ask(9, &write).await.throttle_time_ms,
            reader.ask(9, &write).await.throttle_time_ms
        ),
        (0, 0)
    );
    assert!(
        (89_000..93_000).contains(&reader.ask(12, &read).await.throttle_time_ms),
        "for one batch of the three"
    );

    asker.ask(9, &ask).await;
    assert!(asker.ask(9, &ask).await.throttle_time_ms > 60_000);

    let mut again = secured.connect("writer").await;
    again.ask(12, &read).await;
    for mut muted in [writer, reader, asker, again, secured.connect("asker").await] {
        muted.send(9, &write).await;
        assert!(muted.is_silent_for(A_WHILE).await);
    }

    let request = api::ProduceRequest {
        topic: "t".into(),
        batch: records,
        ..<_>::default()
    };
    let mut replies = secured
        .grpc()
        .produce(secured.request_as("writer", tokio_stream::once(request)))
        .await
        .unwrap()
        .into_inner();
    assert!(timeout(A_WHILE, replies.message()).await.is_err());

    let request = api::FetchRequest {
        topic: "t".into(),
        from: Some(api::fetch_request::From::Start(true)),
        ..<_>::default()
    };
    assert!(
        timeout(
            A_WHILE,
            secured
                .grpc()
                .fetch(secured.request_as("reader", request.clone()))
        )
        .await
        .is_err()
    );
    assert!(
        timeout(
            A_WHILE,
            secured
                .grpc()
                .subscribe(secured.request_as("reader", request))
                .await
                .unwrap()
                .get_mut()
                .message()
        )
        .await
        .is_err()
    );
    assert!(
        timeout(
            A_WHILE,
            secured.http(&secured.bearer("asker"), "GET /subjects", "")
        )
        .await
        .is_err()
    );

    drop(replies);
    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_are_limited_per_listener_and_address() {
    let secured =
        SecuredBroker::start("--max-connections=open=2 --max-connections-per-address=open=1").await;
    let served = async |ip, listener| {
        let mut connection = Connection::open_from(ip, &secured.kafka(listener)).await;
        connection.is_served().await.then_some(connection)
    };
    let first = served("127.0.0.2", "open").await.unwrap();
    assert!(served("127.0.0.2", "open").await.is_none());

    let _second = served("127.0.0.3", "open").await.unwrap();
    assert!(
        served("127.0.0.4", "open").await.is_none()
            && served("127.0.0.2", "optional").await.is_some()
    );
    assert_eq!(secured.metric("quota_connections_closed_total").await, 2.0);
    assert_eq!(
        secured.metric(KAFKA_REFUSALS).await,
        1.0,
        "only the listener's limit raises the alert"
    );

    drop(first);
    eventually_async("a free connection slot", async || {
        served("127.0.0.2", "open").await
    })
    .await;

    secured
        .connect("root")
        .await
        .ask(1, &quota("ip", "connection_creation_rate", 0.001))
        .await;

    for (ip, is_served) in [
        ("127.0.0.5", true),
        ("127.0.0.5", false),
        ("127.0.0.6", true),
    ] {
        assert_eq!(served(ip, "optional").await.is_some(), is_served, "{ip}");
    }

    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_address_that_never_logs_in_cannot_take_the_reserve() {
    crate::common::raise_descriptor_limit();
    let secured = SecuredBroker::start("").await;
    let slots = secured.metric(r#"connections_max{door="grpc"}"#).await;

    let mut silent = Vec::new();
    while f64::from(u32::try_from(silent.len()).unwrap()) < slots + 10.0 {
        silent.push(Connection::open_from("127.0.0.9", &secured.broker.address).await);
    }

    eventually_async("the surplus connections to be closed", async || {
        secured.metric("quota_connections_closed_total").await >= 10.0
    })
    .await;
    secured.create("reachable").await;

    drop(silent);
    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_slow_logins_than_the_reserve_all_finish() {
    crate::common::raise_descriptor_limit();
    let secured = SecuredBroker::start("--login-timeout-ms=60000").await;

    // Every login starts before the first one finishes, all from one address.
    let mut clients = Vec::new();
    for _ in 0..1500 {
        let mut client = Connection::open(&secured.kafka("sasl")).await;
        assert_eq!(client.handshake(1, "PLAIN").await, 0);
        clients.push(client);
    }

    for client in &mut clients {
        assert_eq!(client.authenticate(2, "\0ann\0pencil").await.error_code, 0);
        assert!(client.is_served().await);
    }

    drop(clients);
    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn anonymous_probes_use_no_quota_and_unauthorized_requests_little_memory() {
    let secured = SecuredBroker::start("").await;
    let request = api::MetadataRequest {
        topics: vec!["a".repeat(5 << 20)],
        ..<_>::default()
    };
    let refusal = secured
        .grpc()
        .metadata(secured.request_as("ann", request))
        .await
        .map(drop)
        .unwrap_err();
    assert!(refusal.message().contains("limit"), "{refusal}");

    secured
        .connect("root")
        .await
        .ask(1, &quota("user", "request_percentage", 1e-7))
        .await;

    for _ in 0..3 {
        assert!(
            timeout(TEST_TIMEOUT, secured.http("", "GET /health/live", ""))
                .await
                .unwrap()
                .contains("200 OK")
        );
    }

    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sockets_that_never_log_in_do_not_use_up_max_connections() {
    let secured = SecuredBroker::start("--max-connections=sasl=2").await;
    let mut first = secured.connect("ann").await;
    let mut silent = Vec::new();
    for number in 0..20 {
        silent.push(Connection::open(&secured.kafka("sasl")).await);
        let versions = kafka_protocol::messages::ApiVersionsRequest::default();
        assert_eq!(silent[number].ask(0, &versions).await.error_code, 0);
    }

    let mut second = secured.connect("ann").await;
    assert!(first.is_served().await && second.is_served().await);
    silent[0].log_in_with_token(&secured.bearer("ann")).await;
    assert!(
        !silent[0].is_served().await,
        "the limit applies once a connection has logged in"
    );
    assert_eq!(secured.metric(KAFKA_REFUSALS).await, 1.0);

    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_split_across_frames_is_reassembled() {
    use http_body_util::{BodyExt, StreamBody};
    use prost::Message;
    use tower::ServiceExt;

    let secured = SecuredBroker::start("").await;
    let batch = crate::common::batch(0, &["a"]);
    let message = api::ProduceRequest {
        topic: "t".into(),
        batch,
        ..<_>::default()
    }
    .encode_to_vec();
    let framed = [
        &[0][..],
        &u32::try_from(message.len()).unwrap().to_be_bytes(),
        &message,
    ]
    .concat()
    .repeat(3);

    let endpoint =
        tonic::transport::Endpoint::from_shared(format!("http://{}", secured.broker.address))
            .unwrap();
    for size in [1, 7, framed.len()] {
        let frames = framed.chunks(size).map(|chunk| {
            Ok(hyper::body::Frame::data(bytes::Bytes::copy_from_slice(
                chunk,
            )))
        });
        let body = StreamBody::new(tokio_stream::iter(
            frames.collect::<Vec<Result<_, tonic::Status>>>(),
        ));
        let request = hyper::Request::post("/raftline.api.v1.Broker/Produce")
            .header("content-type", "application/grpc")
            .header("authorization", secured.bearer("root"))
            .body(tonic::body::Body::new(body));

        let response = endpoint
            .connect()
            .await
            .unwrap()
            .oneshot(request.unwrap())
            .await
            .unwrap();
        let replies = response.into_body().collect().await.unwrap();
        assert_eq!(
            replies.trailers().unwrap()["grpc-status"],
            "0",
            "frames of {size} bytes"
        );
    }

    assert_eq!(
        secured
            .connect("root")
            .await
            .fetch(11, "t", 0, 0)
            .await
            .high_watermark,
        9
    );

    secured.stop().await;
}
