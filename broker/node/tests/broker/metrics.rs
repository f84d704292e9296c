//! `/metrics`: every documented metric is exported, and has the expected value.

use crate::common::cluster::Cluster;
use crate::common::{ANY, ProduceStream, batch, create, leaders, start_single_broker};
use raftline_proto::api::{
    self, CommitOffsetsRequest, CommittedOffset, CreateTopicRequest, Replicas,
};
use raftline_shard::limits::GROUP_PARTITIONS;
use raftline_wait::eventually_async;
use std::collections::BTreeMap;

/// Parses an exposition. Returns the samples by name and labels, and the names that have a `# TYPE` line.
fn read(text: &str) -> (BTreeMap<&str, f64>, Vec<&str>) {
    let samples = text
        .lines()
        .filter(|line| !line.starts_with('#'))
        .map(|line| {
            let (name, value) = line.rsplit_once(' ').unwrap();
            (name, value.parse().unwrap())
        });

    let described = text
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next());
    (samples.collect(), described.collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn documented_metrics_are_exported_and_count_activity() {
    let directory = tempfile::tempdir().unwrap();
    let mut broker = start_single_broker(directory.path(), &["--metrics-series-max", "1"]).await;
    let http = broker.http.clone().unwrap();
    create(&mut broker.client, "busy", 2, &[]).await;
    create(&mut broker.client, "quiet", 1, &[]).await;

    let mut producing = ProduceStream::open(&mut broker.client).await;
    producing
        .produce("busy", 0, batch(0, &["one", "two", "three"]))
        .await;
    producing.produce("busy", 1, batch(0, &["four"])).await;
    producing.produce("quiet", 0, batch(0, &["x"])).await;

    // With a limit of one series, only the group that commits more often gets its own label.
    for (group, times) in [("often", 2), ("once", 1)] {
        for _ in 0..times {
            let offset = CommittedOffset {
                topic: "busy".to_owned(),
                offset: Some(1),
                ..CommittedOffset::default()
            };
            let commit = CommitOffsetsRequest {
                group: group.to_owned(),
                offsets: vec![offset],
                ..CommitOffsetsRequest::default()
            };

            let client = &mut broker.client;
            eventually_async("the coordinator", async || {
                client
                    .commit_offsets(commit.clone())
                    .await
                    .unwrap()
                    .into_inner()
                    .error
                    .is_none()
            })
            .await;
        }
    }

    let from = Some(api::fetch_request::From::Start(true));
    for topic in ["busy", "busy", "none"] {
        broker
            .client
            .fetch(api::FetchRequest {
                topic: topic.into(),
                from,
                ..<_>::default()
            })
            .await
            .unwrap();
    }

    broker
        .client
        .create_topic(CreateTopicRequest {
            name: "busy".into(),
            ..<_>::default()
        })
        .await
        .unwrap();

    http.get("/schemas/ids/7").await;
    let answer = http.get("/metrics").await;
    assert!(
        answer
            .headers
            .contains("content-type: text/plain; version=0.0.4"),
        "{}",
        answer.headers
    );

    let (samples, described) = read(&answer.body);
    let page = include_str!("../../../../docs/metrics.md");
    let listed = page
        .lines()
        .filter_map(|line| line.strip_prefix("| `")?.split('`').next());
    let mut missing: Vec<&str> = listed.filter(|name| !described.contains(name)).collect();
    missing.retain(|name| !name.contains(['/', '(']));
    assert_eq!(missing, Vec::<&str>::new(), "{}", answer.body);

    for (name, value) in [
        (r#"raftline_received_records_total{topic="busy"}"#, 4.0),
        (r#"raftline_received_records_total{topic="(others)"}"#, 1.0),
        (
            r#"raftline_request_duration_seconds_count{door="grpc",work="produce"}"#,
            3.0,
        ),
        (r#"raftline_group_lag_records{group="often"}"#, 2.0),
        (r#"raftline_group_lag_records{group="(others)"}"#, 2.0),
        (r#"raftline_brokers{state="up"}"#, 1.0),
        ("raftline_partitions_led", 3.0 + f64::from(GROUP_PARTITIONS)),
        ("raftline_partitions_leaderless", 0.0),
        (
            r#"raftline_api_duration_seconds_count{door="grpc",api="Fetch"}"#,
            3.0,
        ),
        (r#"raftline_api_errors_total{door="grpc",api="Fetch"}"#, 1.0),
        (
            r#"raftline_api_errors_total{door="grpc",api="Produce"}"#,
            0.0,
        ),
        (
            r#"raftline_api_errors_total{door="http",api="GetSchema"}"#,
            1.0,
        ),
        (
            r#"raftline_topic_commit_latency_seconds_count{topic="busy"}"#,
            2.0,
        ),
        (
            r#"raftline_topic_end_to_end_latency_seconds_count{topic="busy"}"#,
            1.0,
        ),
        (r#"raftline_topic_partitions_led{topic="(others)"}"#, 3.0),
        (
            r#"raftline_memory_budget_used_bytes{budget="produce"}"#,
            0.0,
        ),
        ("raftline_coordinator_leader", 1.0),
        (r#"raftline_connections{door="grpc"}"#, 1.0),
    ] {
        assert_eq!(samples.get(name), Some(&value), "{name}: {}", answer.body);
    }

    for name in [
        "raftline_log_appended_bytes_total",
        "raftline_synced_files_total",
        "raftline_sync_duration_seconds_count",
        "raftline_leaderships_won_total",
        "process_resident_memory_bytes",
        "process_start_time_seconds",
        "raftline_disk_free_bytes",
        r#"raftline_api_errors_total{door="grpc",api="CreateTopic"}"#,
        r#"raftline_topic_size_bytes{topic="(others)"}"#,
    ] {
        assert!(
            samples.get(name).is_some_and(|value| *value > 0.0),
            "{name}: {}",
            answer.body
        );
    }

    broker.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_traced_record_is_the_exemplar_of_its_bucket() {
    let directory = tempfile::tempdir().unwrap();
    let mut broker = start_single_broker(directory.path(), &[]).await;
    create(&mut broker.client, "t", 1, &[]).await;

    let request = api::ProduceRequest {
        topic: "t".into(),
        batch: batch(0, &["one"]),
        ..<_>::default()
    };
    let trace = broker
        .client
        .trace_produce(request)
        .await
        .unwrap()
        .into_inner();

    let ended: Vec<&str> = trace
        .stages
        .iter()
        .filter(|it| it.up_to_us >= Some(it.from_us))
        .map(|it| &*it.name)
        .collect();
    assert_eq!(
        ended,
        [
            "door",
            "queue",
            "turn",
            "append",
            "sync here",
            "commit",
            "reply"
        ],
        "{trace:?}"
    );
    assert!(
        trace.stages[4].up_to_us <= trace.stages[5].up_to_us,
        "{trace:?}"
    );

    let asked = b"GET /metrics HTTP/1.0\r\nAccept: application/openmetrics-text\r\n\r\n";
    let text = broker.http.as_ref().unwrap().raw(asked).await;
    let mut buckets = text
        .lines()
        .filter(|line| line.starts_with("raftline_topic_commit_latency_seconds_bucket"));
    let first = buckets.find(|line| !line.ends_with("} 0")).unwrap();
    assert!(
        first.contains(&format!("}} 1 # {{trace_id=\"{}\"}} ", trace.trace_id))
            && text.ends_with("# EOF\n"),
        "{text}"
    );

    broker.stop().await.unwrap();
}

/// Scrapes the given brokers until `is_so` holds for their samples.
async fn wait_for_samples(
    cluster: &Cluster,
    nodes: &[usize],
    what: &str,
    is_so: impl Fn(&[BTreeMap<&str, f64>]) -> bool,
) {
    eventually_async(&format!("metrics to show that {what}"), async || {
        let mut bodies = Vec::new();
        for node in nodes {
            let http = cluster.nodes[node - 1]
                .as_ref()
                .unwrap()
                .http
                .as_ref()
                .unwrap();
            bodies.push(http.get("/metrics").await.body);
        }

        let told: Vec<_> = bodies.iter().map(|body| read(body).0).collect();
        is_so(&told)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_and_replica_lag_are_reported_across_brokers() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_with(directory.path(), &["--http", ANY]).await;
    let mut client = cluster.client(1);

    // Each partition is on a different broker, so the group coordinator cannot have all of them locally.
    let assignment = [1, 2, 3]
        .map(|node| Replicas { nodes: vec![node] })
        .to_vec();
    let request = CreateTopicRequest {
        name: "t".to_owned(),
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

    leaders(&mut client, "t").await;
    for node in 1..=3_u32 {
        let mut producing = ProduceStream::open(&mut cluster.client(node as usize)).await;
        producing
            .produce("t", node - 1, batch(0, &["one", "two"]))
            .await;
    }

    let offsets = (0..3).map(|partition| CommittedOffset {
        topic: "t".to_owned(),
        partition,
        offset: Some(u64::from(partition.min(1))),
        ..CommittedOffset::default()
    });
    let commit = CommitOffsetsRequest {
        group: "g".to_owned(),
        offsets: offsets.collect(),
        ..CommitOffsetsRequest::default()
    };

    eventually_async("the coordinator", async || {
        client
            .commit_offsets(commit.clone())
            .await
            .unwrap()
            .into_inner()
            .error
            .is_none()
    })
    .await;

    let lag = r#"raftline_group_lag_records{group="g"}"#;
    wait_for_samples(&cluster, &[1, 2, 3], "one broker reports the lag", |told| {
        told.iter().filter_map(|of_one| of_one.get(lag)).eq([&4.0])
    })
    .await;
    wait_for_samples(
        &cluster,
        &[1, 2, 3],
        "each peer's round trip is measured",
        |told| {
            let count = |of_one: &BTreeMap<&str, f64>, peer| {
                let name = format!(r#"raftline_peer_round_trip_seconds_count{{peer="{peer}"}}"#);
                of_one.get(&*name).is_some_and(|count| *count > 0.0)
            };
            (1..)
                .zip(told)
                .all(|(node, of_one)| (1..=3).all(|peer| (peer != node) == count(of_one, peer)))
        },
    )
    .await;

    create(&mut client, "r", 1, &[]).await;
    let leader = leaders(&mut client, "r").await[0] as usize;
    let away = leader % 3 + 1;
    cluster.stop_node(away).await;

    let still_up: Vec<usize> = (1..=3).filter(|node| *node != away).collect();
    // Leaders may have changed when the broker stopped.
    let mut client = cluster.client(still_up[0]);

    for value in ["one", "two", "three"] {
        eventually_async("two of three brokers to accept a record", async || {
            let leader = leaders(&mut client, "r").await[0] as usize;
            let mut producing = ProduceStream::open(&mut cluster.client(leader)).await;
            producing.send(1, "r", 0, batch(0, &[value])).await;
            matches!(
                producing.reply().await.result,
                Some(api::produce_reply::Result::Produced(_))
            )
        })
        .await;
    }

    let lacks = format!(r#"raftline_peer_lag_entries{{peer="{away}"}}"#);
    let lacks = |told: &[BTreeMap<&str, f64>]| {
        told.iter()
            .filter_map(|of_one| of_one.get(&*lacks))
            .sum::<f64>()
    };
    wait_for_samples(&cluster, &still_up, "the stopped broker lags", |told| {
        lacks(told) >= 3.0
    })
    .await;

    let in_r = format!(r#"raftline_follower_lag_entries{{partition="r/0",peer="{away}"}}"#);
    wait_for_samples(&cluster, &still_up, "the partition is named", |told| {
        told.iter().any(|of_one| of_one.get(&*in_r) >= Some(&3.0))
    })
    .await;
    cluster.start_node(away).await;
    wait_for_samples(&cluster, &still_up, "it has caught up", |told| {
        lacks(told) == 0.0
    })
    .await;

    cluster.stop().await;
}
