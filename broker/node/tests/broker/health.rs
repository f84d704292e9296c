//! The health checks over HTTP and gRPC that orchestrators and rolling restarts rely on.

use crate::common::cluster::Cluster;
use crate::common::http::{HttpClient, HttpResponse};
use crate::common::{
    ANY, RunningBroker, configured, create, single_broker_config, start_single_broker,
};
use expect_test::expect;
use raftline_broker::gate::{Denied, Gate, RequestContext};
use raftline_broker::shutdown::Stop;
use raftline_proto::api::{CreateTopicRequest, MovePartitionRequest, NodeStatusRequest};
use raftline_wait::eventually_async;
use serde_json::{Value, json};
use std::sync::{Arc, OnceLock};
use tokio::net::TcpStream;
use tonic::transport::Endpoint;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

/// Polls a path until it returns `status`, and returns the body.
async fn wait_for_status(http: &HttpClient, path: &str, status: u16) -> Value {
    until_body_contains(http, path, status, "").await.json()
}

async fn until_body_contains(
    http: &HttpClient,
    path: &str,
    status: u16,
    words: &str,
) -> HttpResponse {
    eventually_async(
        &format!("status {status} with {words:?} at {path}"),
        async || {
            let answer = http.get(path).await;
            if answer.status == status && answer.body.contains(words) {
                Ok(answer)
            } else {
                Err(answer)
            }
        },
    )
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_checks_follow_brokers_that_stop_and_restart() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_with(directory.path(), &["--http", ANY]).await;
    let mut client = cluster.client(1);
    create(&mut client, "t", 2, &[]).await;

    let well = json!({ "ok": true, "reasons": [] });
    for node in &cluster.nodes {
        let http = node.as_ref().unwrap().http.clone().unwrap();
        for path in ["/health/live", "/health/ready", "/health/safe-to-stop"] {
            assert_eq!(wait_for_status(&http, path, 200).await, well);
        }
    }

    let http = cluster.nodes[0].as_ref().unwrap().http.clone().unwrap();
    cluster.stop_node(3).await;

    // One leader may report the missing replica before this broker notices that the node is down.
    let partitions = "the metadata log, t/0, t/1";
    until_body_contains(&http, "/health/safe-to-stop", 503, partitions).await;
    assert_eq!(
        wait_for_status(&http, "/health/ready", 200).await,
        well,
        "it serves all the same"
    );

    // `raftline cluster health` gets the same reasons. They change until all new leaders have reported.
    eventually_async("equal health over gRPC and HTTP", async || {
        let answer = http.get("/health/safe-to-stop").await;
        let status = client.node_status(NodeStatusRequest::default()).await;
        let health = status.unwrap().into_inner().health.unwrap();

        let is_ready = health.not_live.is_empty() && health.not_ready.is_empty();
        let is_equal = json!(health.not_safe_to_stop) == answer.json()["reasons"];
        if is_ready && is_equal && answer.body.contains(partitions) {
            Ok(())
        } else {
            Err((answer, health))
        }
    })
    .await;

    // With two of three brokers down, there is no controller.
    cluster.stop_node(2).await;
    until_body_contains(&http, "/health/ready", 503, "no contact with a controller").await;

    // Each group detects separately that it has lost its majority.
    until_body_contains(
        &http,
        "/metrics",
        200,
        "\nraftline_partitions_leaderless 2\n",
    )
    .await;

    cluster.start_node(2).await;
    cluster.start_node(3).await;
    let back = cluster.nodes[2].as_ref().unwrap().http.clone().unwrap();
    wait_for_status(&back, "/health/ready", 200).await;
    wait_for_status(&http, "/health/safe-to-stop", 200).await;
    cluster.stop().await;
}

/// A broker with the only replica of a partition is never safe to stop. A broker whose cluster has no majority is not
/// ready.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_health_checks_give_their_reasons() {
    let directory = tempfile::tempdir().unwrap();
    let broker = start_single_broker(directory.path(), &[]).await;
    let http = broker.http.clone().unwrap();
    wait_for_status(&http, "/health/ready", 200).await;

    let told = http.get("/health/safe-to-stop").await;
    assert_eq!(told.status, 503);
    expect!["no other broker has an online, in-sync voting replica of these partitions: the metadata log. Stopping this broker makes them unavailable"].assert_eq(told.json()["reasons"][0].as_str().unwrap());

    broker.stop().await.unwrap();

    let directory = tempfile::tempdir().unwrap();
    let [own, away] =
        <[String; 2]>::try_from(raftline_broker::free_addresses::free_addresses(2).unwrap())
            .unwrap();
    let peers = [format!("--peer=1={own}"), format!("--peer=2={away}")];
    let data_dir = directory.path().to_str().unwrap();
    let args = [
        "--cluster",
        "c",
        "--node-id",
        "1",
        "--data-dir",
        data_dir,
        "--http",
        ANY,
        &peers[0],
        &peers[1],
    ];
    let alone = RunningBroker::start(configured(&args)).await;
    let http = alone.http.clone().unwrap();
    let told = http.get("/health/ready").await;

    assert_eq!(told.status, 503);
    expect!["the cluster has not formed yet: start a majority of the brokers"]
        .assert_eq(told.json()["reasons"][0].as_str().unwrap());
    assert_eq!(
        http.get("/health/live").await.status,
        200,
        "starting it again would not help"
    );

    alone.stop().await.unwrap();
}

/// An admission hook that stops the broker when a health request arrives.
#[derive(Default)]
struct StopOnHealthCheck(OnceLock<Stop>);

impl Gate for StopOnHealthCheck {
    fn audit(&self, request: &RequestContext, _: Result<(), Denied>) {
        if request.api == "DescribeHealth" {
            self.0.wait().graceful.cancel();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopping_broker_is_not_ready() {
    let directory = tempfile::tempdir().unwrap();
    let gate = Arc::new(StopOnHealthCheck::default());
    let config = single_broker_config(directory.path(), &[]);
    let broker = RunningBroker::start_with_gate(Arc::clone(&gate) as Arc<dyn Gate>, config).await;

    gate.0.set(broker.server.stop.clone()).unwrap();
    let told = broker.http.as_ref().unwrap().get("/health/ready").await;
    assert_eq!(told.status, 503, "{told:?}");
    expect!["the broker is stopping: other brokers are taking over the partitions that it leads"]
        .assert_eq(told.json()["reasons"][0].as_str().unwrap());

    broker.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grpc_health_service_reports_serving_and_unknown_services() {
    let directory = tempfile::tempdir().unwrap();
    let broker = start_single_broker(directory.path(), &[]).await;
    wait_for_status(broker.http.as_ref().unwrap(), "/health/ready", 200).await;

    let channel = Endpoint::from_shared(format!("http://{}", broker.address))
        .unwrap()
        .connect()
        .await
        .unwrap();
    let mut client = HealthClient::new(channel);
    let of = |service: &str| HealthCheckRequest {
        service: service.to_owned(),
    };

    for service in ["", "raftline.api.v1.Broker"] {
        let status = client
            .check(of(service))
            .await
            .unwrap()
            .into_inner()
            .status();
        assert_eq!(status, ServingStatus::Serving, "{service}");
    }

    let unknown = client.check(of("none")).await.unwrap_err();
    assert_eq!(unknown.code(), tonic::Code::NotFound);

    let mut watched = client.watch(of("none")).await.unwrap().into_inner();
    assert_eq!(
        watched.message().await.unwrap().unwrap().status(),
        ServingStatus::ServiceUnknown
    );

    let mut watched = client.watch(of("")).await.unwrap().into_inner();
    assert_eq!(
        watched.message().await.unwrap().unwrap().status(),
        ServingStatus::Serving
    );

    broker.stop().await.unwrap();
}

/// Health probes must be able to connect, because a supervisor kills a broker whose liveness probe fails.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_connections_do_not_block_health_probes() {
    let directory = tempfile::tempdir().unwrap();
    let broker = start_single_broker(directory.path(), &[]).await;
    let http = broker.http.clone().unwrap();
    wait_for_status(&http, "/health/live", 200).await;

    let mut silent = Vec::new();
    let metric = |text: &str, name: &str| -> usize {
        let value = text
            .lines()
            .find_map(|line| line.strip_prefix(name))
            .unwrap();
        value.trim().parse().unwrap()
    };
    let places = metric(
        &http.get("/metrics").await.body,
        "raftline_connections_max{door=\"http\"}",
    );

    for _ in 0..places {
        silent.push(TcpStream::connect(&http.0).await.unwrap());
    }

    eventually_async("the eviction of an idle connection", async || {
        http.raw(b"GET /health/live HTTP/1.1\r\nConnection: close\r\nHost: x\r\n\r\n")
            .await
            .contains(" 200 ")
    })
    .await;
    assert_eq!(
        http.get("/health/live").await.status,
        200,
        "the next probe succeeds too"
    );

    drop(silent);
    broker.stop().await.unwrap();
}

/// The partition has two replicas, so its reassignment cannot finish while the broker that is being removed from it is
/// down.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reassignment_does_not_keep_a_restarted_broker_from_being_ready() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_with(directory.path(), &["--http", ANY]).await;
    let mut client = cluster.client(1);
    create(&mut client, "on-all", 1, &[]).await;

    let assignment = vec![raftline_proto::api::Replicas { nodes: vec![1, 3] }];
    let request = CreateTopicRequest {
        name: "t".into(),
        assignment,
        ..CreateTopicRequest::default()
    };
    assert_eq!(
        client
            .create_topic(request)
            .await
            .unwrap()
            .into_inner()
            .error,
        None
    );

    cluster.stop_node(3).await;
    let request = MovePartitionRequest {
        topic: "t".into(),
        partition: 0,
        replicas: vec![1, 2],
        ..<_>::default()
    };
    assert_eq!(
        client
            .move_partition(request)
            .await
            .unwrap()
            .into_inner()
            .error,
        None
    );

    cluster.stop_node(2).await;
    for node in [2, 3] {
        cluster.start_node(node).await;
        wait_for_status(
            cluster.nodes[node - 1]
                .as_ref()
                .unwrap()
                .http
                .as_ref()
                .unwrap(),
            "/health/ready",
            200,
        )
        .await;
    }

    cluster.stop().await;
}
