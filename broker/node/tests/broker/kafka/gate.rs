//! Tests that every request of every API passes `Gate`, the hook with which an embedding program can deny requests. A
//! hook that denies all requests blocks everything, and each client gets an error in its own protocol.

use crate::common::{ProduceStream, RunningBroker, batch, create, single_broker_config, values};
use crate::kafka::client::{Connection, fetch, kafka_address, name, produce};
use crate::kafka::samples::samples;
use expect_test::expect;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{ApiVersionsRequest, MetadataRequest};
use raftline_broker::gate::{ANONYMOUS, BROKERS, Denied, GRPC, Gate, RequestContext, Work};
use raftline_kafka::api::Api;
use raftline_kafka::uuid::Uuid;
use raftline_proto::api;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic::codegen::{Service, http};

/// A request hook that denies every request and records it.
#[derive(Default)]
struct DenyAll {
    asked: Mutex<BTreeSet<(String, &'static str)>>,
    heard: Mutex<usize>,
}

impl Gate for DenyAll {
    fn authorize(&self, request: &RequestContext) -> Result<(), Denied> {
        assert_eq!(&*request.principal, ANONYMOUS);
        assert!(
            request
                .address
                .is_some_and(|address| address.ip().is_loopback())
        );

        self.asked
            .lock()
            .unwrap()
            .insert((request.listener.to_string(), request.api));
        Err(Denied)
    }

    fn audit(&self, _: &RequestContext, verdict: Result<(), Denied>) {
        assert_eq!(verdict, Err(Denied));
        *self.heard.lock().unwrap() += 1;
    }

    fn throttle(&self, _: &RequestContext) -> Duration {
        panic!("no request should have been admitted")
    }

    fn measure(&self, _: &RequestContext, _: Duration) {
        panic!("no request should have been admitted")
    }
}

impl DenyAll {
    fn asked_by(&self, listener: &str) -> BTreeSet<&'static str> {
        let asked = self.asked.lock().unwrap();
        asked
            .iter()
            .filter(|(by, _)| by == listener)
            .map(|(_, api)| *api)
            .collect()
    }
}

async fn start_denying_all(directory: &std::path::Path) -> (Arc<DenyAll>, RunningBroker) {
    let config = single_broker_config(directory, &[]);

    let gate = Arc::new(DenyAll::default());
    let running = RunningBroker::start_with_gate(Arc::<DenyAll>::clone(&gate), config).await;
    (gate, running)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_kafka_api_passes_the_gate() {
    let directory = tempfile::tempdir().unwrap();
    let (gate, running) = start_denying_all(directory.path()).await;
    let mut connection = Connection::open(&kafka_address(directory.path())).await;
    let connection = &mut connection;

    for sample in samples(Uuid::from_u128(7)) {
        let said = sample.ask(connection).await.unwrap();
        let is_denied = [29, 30, 31, 53]
            .iter()
            .any(|code| said.contains(&format!("error_code: {code}")));
        assert!(
            is_denied,
            "{} version {}: {said}",
            sample.api, sample.version
        );
    }

    let asked = gate.asked_by("PLAINTEXT");
    for api in Api::all() {
        assert!(
            asked.contains(&*api.to_string()),
            "{api} did not pass the gate"
        );
    }

    // With `acks=0` there is no response, so the connection is closed.
    connection
        .send(9, &produce(0, "t", 0, batch(0, &["a"])))
        .await;
    connection.assert_closed().await;
    assert!(*gate.heard.lock().unwrap() > Api::all().count());

    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_grpc_method_passes_the_gate() {
    let directory = tempfile::tempdir().unwrap();
    let (gate, running) = start_denying_all(directory.path()).await;
    let endpoint =
        tonic::transport::Endpoint::from_shared(format!("http://{}", running.address)).unwrap();
    let mut channel = endpoint.connect().await.unwrap();
    let clients = include_str!("../../../../../proto/proto/api.proto");
    let brokers = include_str!("../../../../../proto/proto/peer.proto");
    let mut clients = methods(clients);
    let brokers = methods(brokers);

    clients.extend(methods(include_str!(
        "../../../../../proto/proto/queues.proto"
    )));
    clients.extend(methods(include_str!(
        "../../../../../proto/proto/links.proto"
    )));
    clients.extend(methods(include_str!(
        "../../../../../proto/proto/backups.proto"
    )));
    clients.extend(methods(include_str!(
        "../../../../../proto/proto/balancer.proto"
    )));
    clients.extend(methods(include_str!(
        "../../../../../proto/proto/management.proto"
    )));
    clients.extend(["Check", "Watch"].map(|method| format!("grpc.health.v1.Health/{method}")));
    assert!(
        clients.len() > 20 && brokers.len() > 6,
        "{clients:?} {brokers:?}"
    );

    for method in clients.iter().chain(&brokers) {
        let uri = format!("http://{}/{method}", running.address);
        let request = http::Request::post(uri).header("content-type", "application/grpc");
        std::future::poll_fn(|context| channel.poll_ready(context))
            .await
            .unwrap();

        let answer = channel
            .call(request.body(tonic::body::Body::empty()).unwrap())
            .await
            .unwrap();
        let status = answer
            .headers()
            .get("grpc-status")
            .map(|status| status.to_str().unwrap().to_owned());
        assert_eq!(status.as_deref(), Some("7"), "{method}: permission denied");
    }

    let names = |methods: &[String]| -> BTreeSet<String> {
        methods
            .iter()
            .filter_map(|method| Some(method.split('/').nth(1)?.to_owned()))
            .collect()
    };

    let asked = |listener| -> BTreeSet<String> {
        gate.asked_by(listener)
            .into_iter()
            .map(str::to_owned)
            .collect()
    };
    assert_eq!(asked(GRPC), names(&clients));
    assert_eq!(asked(BROKERS), names(&brokers));

    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cross_origin_changes_are_rejected() {
    let directory = tempfile::tempdir().unwrap();
    let running = crate::common::start_single_broker(directory.path(), &[]).await;
    let http = running.http.as_ref().unwrap();
    for (headers, status) in [
        ("Host: localhost\r\nSec-Fetch-Site: cross-site", "403"),
        ("Host: localhost\r\nSec-Fetch-Site: same-site", "403"),
        ("Host: 127.0.0.1:1\r\nOrigin: http://127.0.0.1:2", "403"),
        ("Host: localhost\r\nOrigin: null", "403"),
        (
            "Host: rebound.example\r\nOrigin: http://rebound.example",
            "403",
        ),
        ("Host: localhost:1\r\nOrigin: http://localhost:1", "200"),
        ("Host: registry", "200"),
    ] {
        let body = r#"{"schema":"\"long\""}"#;
        let request = format!(
            "POST /subjects/s/versions HTTP/1.0\r\n{headers}\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let answer = http.raw(request.as_bytes()).await;
        assert_eq!(
            answer.split(' ').nth(1),
            Some(status),
            "{headers}: {answer}"
        );
    }

    let counted = http.get("/metrics").await.body;
    assert!(
        counted.contains("raftline_api_errors_total{door=\"http\",api=\"RegisterSchema\"} 5\n"),
        "{counted}"
    );

    let address = format!("http://{}", running.address);
    let request = http::Request::post(format!("{address}/raftline.api.v1.Broker/DeleteTopic"));
    let mut channel = tonic::transport::Endpoint::from_shared(address)
        .unwrap()
        .connect()
        .await
        .unwrap();
    std::future::poll_fn(|context| channel.poll_ready(context))
        .await
        .unwrap();
    assert_eq!(
        channel
            .call(request.body(tonic::body::Body::empty()).unwrap())
            .await
            .unwrap()
            .status(),
        415
    );

    running.stop().await.unwrap();
}

/// Returns every method of a .proto file, as `package.Service/Method`.
pub fn methods(proto: &str) -> Vec<String> {
    let mut package = "";
    let mut service = "";
    let mut methods = Vec::new();
    for line in proto.lines().map(str::trim) {
        let word = |after: &str| line.strip_prefix(after)?.split([';', ' ', '(']).next();
        package = word("package ").unwrap_or(package);
        service = word("service ").unwrap_or(service);
        methods.extend(word("rpc ").map(|method| format!("{package}.{service}/{method}")));
    }
    methods
}

/// A request hook that denies all produce requests after the first few, and counts the requests whose duration is
/// reported to it.
#[derive(Default)]
struct Revoking {
    produced: Mutex<usize>,
    measured: Mutex<BTreeMap<&'static str, usize>>,
}

impl Gate for Revoking {
    fn authorize(&self, request: &RequestContext) -> Result<(), Denied> {
        if request.api != "Produce" {
            return Ok(());
        }
        let mut produced = self.produced.lock().unwrap();
        *produced += 1;
        if *produced > 1 + ALLOWED {
            Err(Denied)
        } else {
            Ok(())
        }
    }

    fn measure(&self, request: &RequestContext, _: Duration) {
        *self
            .measured
            .lock()
            .unwrap()
            .entry(request.api)
            .or_default() += 1;
    }
}

/// The number of allowed requests in a produce stream, not counting the call that opens it.
const ALLOWED: usize = 3;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_message_of_a_stream_passes_the_gate() {
    let directory = tempfile::tempdir().unwrap();
    let config = single_broker_config(directory.path(), &[]);

    let gate = Arc::new(Revoking::default());
    let mut running = RunningBroker::start_with_gate(Arc::<Revoking>::clone(&gate), config).await;
    let client = &mut running.client;
    create(client, "t", 1, &[]).await;

    let from = Some(api::fetch_request::From::Start(true));
    let request = api::FetchRequest {
        topic: "t".to_owned(),
        from,
        ..api::FetchRequest::default()
    };
    let mut subscription = client.subscribe(request).await.unwrap().into_inner();
    assert!(
        subscription
            .message()
            .await
            .unwrap()
            .unwrap()
            .batches
            .is_empty()
    );

    let mut producing = ProduceStream::open(client).await;
    for offset in 0..ALLOWED as u64 {
        assert_eq!(producing.produce("t", 0, batch(0, &["a"])).await, offset);
        assert_eq!(
            values(&subscription.message().await.unwrap().unwrap()),
            ["a"]
        );
    }

    let request = api::ProduceRequest {
        topic: "t".to_owned(),
        ..api::ProduceRequest::default()
    };
    let denied = producing.produce_error(request).await;
    assert_eq!(denied.code(), api::ErrorCode::NotAuthorized, "{denied:?}");

    drop((subscription, producing));
    running.stop().await.unwrap();
    let measured = gate.measured.lock().unwrap();
    assert_eq!(measured["Produce"], ALLOWED);
    assert_eq!(measured["Subscribe"], 1 + ALLOWED);
}

/// A request hook that throttles every request by 3 ms.
struct Slow;

impl Gate for Slow {
    fn throttle(&self, _: &RequestContext) -> Duration {
        Duration::from_millis(3)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn responses_report_the_gates_throttle_time() {
    let directory = tempfile::tempdir().unwrap();
    let config = single_broker_config(directory.path(), &[]);
    let running = RunningBroker::start_with_gate(Arc::new(Slow), config).await;
    let mut connection = Connection::open(&kafka_address(directory.path())).await;
    let told = [
        connection
            .ask(3, &ApiVersionsRequest::default())
            .await
            .throttle_time_ms,
        connection
            .ask(9, &MetadataRequest::default())
            .await
            .throttle_time_ms,
        connection
            .ask(9, &produce(-1, "t", 0, batch(0, &["a"])))
            .await
            .throttle_time_ms,
        connection
            .ask(12, &fetch("t", &[(0, 0, 100)]))
            .await
            .throttle_time_ms,
    ];

    assert_eq!(told, [3; 4]);
    running.stop().await.unwrap();
}

/// A request hook that denies changes to the cluster and allows all other requests.
struct ReadOnly;

impl Gate for ReadOnly {
    fn authorize(&self, request: &RequestContext) -> Result<(), Denied> {
        if request.work == Work::Alter {
            Err(Denied)
        } else {
            Ok(())
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_only_client_cannot_auto_create_a_topic() {
    let directory = tempfile::tempdir().unwrap();
    let config = single_broker_config(directory.path(), &[]);
    let mut running = RunningBroker::start_with_gate(Arc::new(ReadOnly), config).await;
    let mut connection = Connection::open(&kafka_address(directory.path())).await;
    let topic = MetadataRequestTopic::default().with_name(Some(name("t")));
    let request = MetadataRequest::default().with_topics(Some(vec![topic]));

    assert_eq!(connection.ask(9, &request).await.topics[0].error_code, 29);
    let request = api::MetadataRequest {
        topics: vec!["t".to_owned()],
        auto_create: true,
        consistency: 0,
    };
    let told = running.client.metadata(request).await.unwrap().into_inner();
    expect!["there is no topic `t`, and you lack permission to create it"]
        .assert_eq(&told.topics[0].error.as_ref().unwrap().message);

    let all = MetadataRequest::default().with_topics(None);
    assert_eq!(connection.ask(9, &all).await.topics, []);
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peer_frame_connections_pass_the_gate() {
    let directory = tempfile::tempdir().unwrap();
    let (gate, running) = start_denying_all(directory.path()).await;
    for preface in [b"\xb7RAFTL1B", b"\xb7RAFTL1C"] {
        let mut stream = tokio::net::TcpStream::connect(running.address.to_string())
            .await
            .unwrap();
        stream.write_all(preface).await.unwrap();
        assert_eq!(
            stream.read(&mut [0]).await.unwrap(),
            0,
            "the connection is closed without a reply"
        );
    }

    assert!(gate.asked_by(BROKERS).into_iter().eq(["Bulk", "Control"]));
    running.stop().await.unwrap();
}
