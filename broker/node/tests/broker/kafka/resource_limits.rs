//! Large and numerous requests against a broker process that runs under a memory cap.

mod grpc_lists;
mod kafka_lists;
mod long_lists;
mod stored_data;
mod unread_responses;

use crate::common::http::HttpClient;
use crate::common::{ANY, Fixture, ProduceStream, TEST_TIMEOUT, connect, create};
use crate::kafka::client::{Connection, kafka_address, produce};
use bytes::Bytes;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use raftline_broker::server::{ADDRESS_FILE, HTTP_ADDRESS_FILE};
use raftline_proto::api;
use raftline_proto::batch::{Builder, Codec};
use raftline_proto::ids::NodeId;
use raftline_proto::time::Timestamp;
use raftline_wait::eventually_async;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_stream::StreamExt;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};
use tower::ServiceExt;

const MIB: usize = 1 << 20;

/// The limit on the broker's heap and stacks. An allocation beyond it aborts the broker.
const CAP_MIB: usize = 640;

static ZEROS: [u8; MIB] = [0; MIB];

const NODE: NodeId = NodeId(1);

/// A preset of the fixture: one broker process under a memory cap.
struct Capped {
    cluster: Fixture,
    grpc: String,
}

impl Capped {
    async fn start(flags: &[&str]) -> Self {
        Self::with_cap(CAP_MIB, flags).await
    }

    async fn with_cap(cap_mib: usize, flags: &[&str]) -> Self {
        let mut cluster = Fixture::unstarted(env!("CARGO_BIN_EXE_raftlined"), "capped", 1);
        cluster.limit_memory(cap_mib);

        let mut command = cluster.broker_command();
        command
            .args(["--dev", "--log-level", "error"])
            .args(["--grpc", ANY, "--kafka", ANY, "--http", ANY, "--data-dir"])
            .arg(cluster.data_dir(NODE))
            .args(flags);
        cluster.launch(NODE, &mut command);

        let mut broker = Self {
            cluster,
            grpc: String::new(),
        };
        broker.grpc = broker.address(ADDRESS_FILE).await;
        broker
    }

    async fn address(&self, file: &str) -> String {
        eventually_async("the address file", async || {
            std::fs::read_to_string(self.cluster.data_dir(NODE).join(file)).ok()
        })
        .await
        .trim()
        .to_owned()
    }

    async fn kafka(&self) -> Connection {
        Connection::open(&kafka_address(self.cluster.data_dir(NODE))).await
    }

    fn peak_mib(&self) -> usize {
        let process = self.cluster.process_id(NODE).unwrap();
        let status = std::fs::read_to_string(format!("/proc/{process}/status")).unwrap();
        let line = status
            .lines()
            .find_map(|line| line.strip_prefix("VmHWM:"))
            .unwrap();
        line.trim_end_matches("kB").trim().parse::<usize>().unwrap() >> 10
    }

    /// Asserts that the broker still serves, and that its resident memory has never exceeded `mib`.
    async fn assert_peak_below(&self, mib: usize) {
        assert!(self.kafka().await.is_served().await);
        let peak = self.peak_mib();
        println!("peak resident memory: {peak} MiB");
        assert!(peak < mib, "the broker used {peak} MiB");
    }
}

/// Announces a message of `mib` MiB, sends all but the last MiB, and returns the status with which the call fails.
async fn stall(channel: Channel, method: &str, mib: usize) -> Code {
    let prefix = [&[0][..], &u32::try_from(mib * MIB).unwrap().to_be_bytes()].concat();
    let chunks = std::iter::once(prefix.into())
        .chain(std::iter::repeat_n(Bytes::from_static(&ZEROS), mib - 1));
    let frames = tokio_stream::iter(chunks).chain(tokio_stream::pending());
    let body = StreamBody::new(frames.map(|chunk| Ok::<_, Status>(Frame::data(chunk))));
    let request = hyper::Request::post(format!("/raftline.api.v1.Broker/{method}"))
        .header("content-type", "application/grpc")
        .body(tonic::body::Body::new(body));
    let (head, body) = channel
        .oneshot(request.unwrap())
        .await
        .unwrap()
        .into_parts();

    match Status::from_header_map(&head.headers) {
        Some(status) => status.code(),
        None => Status::from_header_map(body.collect().await.unwrap().trailers().unwrap())
            .unwrap()
            .code(),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unfinished_grpc_messages_share_a_budget() {
    let broker = Capped::start(&["--acls", "enforce"]).await;
    let mut calls = JoinSet::new();
    for connection in 0..12 {
        let channel = Endpoint::from_shared(format!("http://{}", broker.grpc))
            .unwrap()
            .connect()
            .await
            .unwrap();
        let (method, mib) = if connection % 2 == 0 {
            ("Produce", 31)
        } else {
            ("Metadata", 4)
        };

        for _ in 0..32 {
            calls.spawn(stall(channel.clone(), method, mib));
        }
    }

    // One principal's share holds at most 16 of these messages. Failed waiters may pass their turn to a few more.
    for _ in 0..100 {
        let failed = timeout(TEST_TIMEOUT, calls.join_next())
            .await
            .unwrap()
            .unwrap();
        assert_eq!(failed.unwrap(), Code::ResourceExhausted);
    }

    broker.assert_peak_below(400).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_streams_and_connections_do_not_keep_their_largest_request() {
    let broker = Capped::start(&["--acls", "enforce"]).await;
    let mut client = connect(&broker.grpc).await;
    let batch = Bytes::from(vec![1; 24 * MIB]);
    let mut idle = Vec::new();

    for _ in 0..16 {
        let mut stream = ProduceStream::open(&mut client).await;
        let mut kafka = broker.kafka().await;
        let request = api::ProduceRequest {
            topic: "t".into(),
            batch: batch.clone(),
            ..<_>::default()
        };
        assert_eq!(
            stream.produce_error(request).await.code(),
            api::ErrorCode::NotAuthorized
        );
        assert_eq!(kafka.produce(9, "t", 0, batch.clone()).await.error_code, 29);

        idle.push((stream, kafka));
    }

    broker.assert_peak_below(250).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unfinished_http_bodies_share_a_budget() {
    let broker = Capped::start(&[]).await;
    let http = HttpClient(broker.address(HTTP_ADDRESS_FILE).await);
    let mut uploads = JoinSet::new();
    let head = format!(
        "POST /subjects/s/versions HTTP/1.1\r\nHost: {}\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n",
        http.0,
        4 * MIB
    );

    for _ in 0..24 {
        let mut socket = TcpStream::connect(&http.0).await.unwrap();
        socket.write_all(head.as_bytes()).await.unwrap();
        uploads.spawn(async move {
            for _ in 0..3 {
                socket.write_all(&ZEROS).await.unwrap();
            }
            socket
        });
    }

    let await_used = async |bytes: usize| {
        let line = format!("raftline_memory_budget_used_bytes{{budget=\"http_bodies\"}} {bytes}");
        let scrape = b"GET /metrics HTTP/1.1\r\nConnection: close\r\n\r\n";
        eventually_async("the metric", async || {
            http.raw(scrape)
                .await
                .lines()
                .any(|found| found.trim_end_matches(".0") == line)
                .then_some(())
        })
        .await;
    };

    await_used(64 * MIB).await;
    drop(uploads);
    await_used(0).await;
    broker.assert_peak_below(200).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_connections_decompress_only_a_few_batches_at_a_time() {
    let broker = Capped::start(&[]).await;
    create(&mut connect(&broker.grpc).await, "t", 1, &[]).await;
    let mut builder = Builder::new(Codec::Zstd);
    builder
        .push(Timestamp(0), None, Some(&vec![0; 15 * MIB]), &[])
        .unwrap();

    let request = produce(-1, "t", 0, builder.build());
    let mut producers = JoinSet::new();
    for _ in 0..64 {
        let mut kafka = broker.kafka().await;
        let request = request.clone();
        producers.spawn(async move {
            kafka.ask(9, &request).await.responses[0].partition_responses[0].error_code
        });
    }

    assert_eq!(producers.join_all().await, [0; 64]);
    broker.assert_peak_below(300).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn max_connections_can_exceed_the_default() {
    crate::common::raise_descriptor_limit();

    let broker = Capped::start(&["--max-connections", "2200"]).await;
    let mut open = Vec::new();
    for number in 0..2200 {
        open.push(broker.kafka().await);
        assert!(open[number].is_served().await, "connection {number}");
    }

    assert!(!broker.kafka().await.is_served().await);
    assert!(
        open[0].is_served().await,
        "the oldest connection was not evicted"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scaled_budgets_fit_the_memory_and_admit_the_largest_kafka_request() {
    let broker = Capped::start(&["--memory", "1200MiB"]).await;
    create(&mut connect(&broker.grpc).await, "t", 1, &[]).await;

    let http = HttpClient(broker.address(HTTP_ADDRESS_FILE).await);
    let metrics = http.get("/metrics").await.body;
    let budget_bytes: f64 = metrics
        .lines()
        .filter(|line| line.starts_with("raftline_memory_budget_max_bytes{"))
        .map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap())
        .sum();
    assert!((8e8..12e8).contains(&budget_bytes), "{budget_bytes}");

    // The batch is invalid, but the request must pass the budgets before the broker can say so.
    let largest = Bytes::from(vec![1; 100 * MIB - 512]);
    let produced = broker.kafka().await.produce(9, "t", 0, largest).await;
    assert_ne!(produced.error_code, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_default_limit_admits_thousands_of_small_idle_connections() {
    const CONNECTIONS: usize = 3000;

    crate::common::raise_descriptor_limit();
    let broker = Capped::start(&[]).await;
    assert!(broker.kafka().await.is_served().await);
    let before_mib = broker.peak_mib();

    let mut open = Vec::new();
    for number in 0..CONNECTIONS {
        open.push(broker.kafka().await);
        assert!(open[number].is_served().await, "connection {number}");
    }

    broker
        .assert_peak_below(before_mib + CONNECTIONS * 32 / 1024)
        .await;
    assert!(
        open[0].is_served().await,
        "the oldest connection was not evicted"
    );
}
