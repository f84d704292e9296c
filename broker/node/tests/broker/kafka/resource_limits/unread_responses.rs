//! Clients that ask for large responses and do not read them.

use super::stored_data::{self, Consumer, LARGE_BYTES, PEAK_MIB};
use super::{Capped, MIB, grpc_lists};
use crate::common::http::HttpClient;
use crate::common::{TEST_TIMEOUT, batch};
use crate::kafka::client::{frame, text};
use kafka_protocol::messages::DescribeGroupsRequest;
use prost::Message;
use raftline_broker::server::HTTP_ADDRESS_FILE;
use raftline_proto::{api, etcdserverpb};
use raftline_services::admission::response_memory::ResponseBudget;
use raftline_wait::eventually_async;
use std::ops::RangeBounds;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Waits until the bytes in use of the budget for responses are within `range`.
async fn await_used(http: &HttpClient, range: impl RangeBounds<usize>) {
    eventually_async("the memory of responses", async || {
        let metrics = http.get("/metrics").await.body;
        let used = metrics.lines().find_map(|line| {
            line.strip_prefix(r#"raftline_memory_budget_used_bytes{budget="responses"} "#)
        })?;
        range
            .contains(&used.trim_end_matches(".0").parse::<usize>().unwrap())
            .then_some(())
    })
    .await;
}

fn describe() -> DescribeGroupsRequest {
    DescribeGroupsRequest::default().with_groups(vec![text("g").into()])
}

/// Asserts that a client that reads gets small and large responses.
async fn assert_served(broker: &Capped, http: &HttpClient) {
    let mut kafka = broker.kafka().await;
    assert_eq!(
        kafka.produce(9, "t", 1, batch(0, &["v"])).await.error_code,
        0
    );

    let described = kafka.ask(5, &describe()).await;
    assert_eq!(
        described.groups[0].members[0].member_metadata.len(),
        LARGE_BYTES
    );
    assert!(http.get("/schemas/ids/1/schema").await.body.len() > LARGE_BYTES);
    broker.assert_peak_below(PEAK_MIB).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_that_do_not_read_are_bounded_and_others_are_served() {
    let broker = stored_data::broker("enforce").await;
    let http = HttpClient(broker.address(HTTP_ADDRESS_FILE).await);
    let consumer = Consumer::start(&broker).await;

    // Kafka's and gRPC's clients each ask for 2.5 GiB.
    let mut connections = Vec::new();
    for _ in 0..40 {
        let mut kafka = broker.kafka().await;
        kafka.send_bytes(&frame(5, 0, &describe()).repeat(64)).await;
        connections.push(kafka);
    }
    // A scrape could miss the full budget, because it waits for an eviction.
    eventually_async("a full budget", async || {
        (broker.peak_mib() > 256).then_some(())
    })
    .await;
    assert_served(&broker, &http).await;
    drop(connections);
    await_used(&http, ..=0).await;

    let schema = api::GetSchemaRequest {
        id: 1,
        ..<_>::default()
    };
    let range = etcdserverpb::RangeRequest {
        key: "k".into(),
        ..<_>::default()
    };
    for (path, request, connections, answered) in [
        (
            "/raftline.api.v1.Broker/GetSchema",
            schema.encode_to_vec(),
            10,
            300,
        ),
        ("/etcdserverpb.KV/Range", range.encode_to_vec(), 1, 50),
    ] {
        let mut unread = JoinSet::new();
        for _ in 0..connections {
            let channel = grpc_lists::channel(&broker).await;
            for (channel, request) in std::iter::repeat_n((channel, request.clone()), 250) {
                unread.spawn(async move { grpc_lists::call(channel, path, &[request]).await });
            }
        }

        // 300 schemas exceed the budget, so some of these calls end only after an eviction.
        let mut responses = Vec::new();
        for _ in 0..answered {
            responses.push(timeout(TEST_TIMEOUT, unread.join_next()).await.unwrap());
        }
        if connections == 1 {
            await_used(&http, MIB..).await;
        }

        assert_served(&broker, &http).await;
        drop((unread, responses));
        await_used(&http, ..=0).await;
    }

    let mut socket = TcpStream::connect(&http.0).await.unwrap();
    let request = format!(
        "GET /schemas/ids/1/schema HTTP/1.1\r\nHost: {}\r\n\r\n",
        http.0
    );
    socket
        .write_all(request.repeat(64).as_bytes())
        .await
        .unwrap();
    await_used(&http, LARGE_BYTES..).await;
    drop(socket);
    await_used(&http, ..=0).await;

    consumer.assert_kept_its_partitions().await;
}

#[tokio::test]
async fn only_a_holder_that_does_not_read_is_evicted_and_small_responses_do_not_wait() {
    let budget = ResponseBudget::new(4 * MIB, 2 * MIB);
    let [stalled, building, waiting] = [None; 3].map(|address| budget.account(address));
    let unread = stalled.empty().attach(vec![0; 2 * MIB].into());
    let unbuilt = building.try_reserve(2 * MIB).unwrap();
    assert!(waiting.try_reserve(1024).is_some());
    assert!(waiting.empty().try_overdraw(MIB).is_ok());
    assert!(waiting.empty().try_overdraw(3 * MIB).is_err());

    let waiter = tokio::spawn(async move { waiting.reserve(MIB).await });
    eventually_async("the eviction", async || stalled.check().err()).await;
    assert!(building.check().is_ok() && !waiter.is_finished());

    drop(unread);
    let granted = timeout(TEST_TIMEOUT, waiter)
        .await
        .unwrap()
        .unwrap()
        .unwrap();
    assert_eq!(budget.used(), 3 * MIB);
    drop((granted, unbuilt));
    assert_eq!(budget.used(), 0);
}

#[tokio::test]
async fn a_connection_over_its_share_delays_only_itself_and_a_cancelled_wait_holds_nothing() {
    let budget = ResponseBudget::new(8 * MIB, 2 * MIB);
    let greedy = budget.account(None);
    let held = greedy.try_reserve(2 * MIB).unwrap();
    let mut waits = [
        Box::pin(greedy.reserve(2 * MIB)),
        Box::pin(greedy.reserve(2 * MIB)),
    ];
    for wait in &mut waits {
        assert!(timeout(Duration::ZERO, wait).await.is_err());
    }
    assert!(budget.account(None).try_reserve(6 * MIB).is_some());

    drop(held);
    assert_eq!(budget.used(), 2 * MIB, "one wait was granted");
    waits.reverse();
    drop(waits);
    assert_eq!(budget.used(), 0);
}
