//! Tests the client crate against a real broker: its examples, unmodified, and the guarantees that they rely on.

#[allow(dead_code, reason = "each has a main")]
#[path = "../../../client/examples"]
mod examples {
    pub mod blocking;
    pub mod fan_out;
    pub mod group_member;
    pub mod hooks;
    pub mod idempotent_writes;
    pub mod job_queue;
    pub mod replay;
    pub mod secured;
    pub mod worker_pool;
}

use crate::common::Broker;
use crate::wording::assert_wording;
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use raftline_client::*;
use raftline_wait::eventually_async;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::timeout;

const TEST_TIMEOUT: Duration = Duration::from_secs(40);

/// Creates topic `t` with `records` records in each partition, and returns a client.
async fn filled(broker: &Broker, partitions: u32, records: u32) -> Client {
    let client = Client::connect([&broker.address], ClientConfig::default())
        .await
        .unwrap();
    client
        .admin()
        .create_topic(&NewTopic::new("t").partitions(partitions))
        .await
        .unwrap();

    let producer = client.producer(ProducerConfig::default());
    for number in 0..partitions * records {
        drop(
            producer
                .send(
                    Record::to("t")
                        .partition(PartitionIndex(number % partitions))
                        .value("v"),
                )
                .await
                .unwrap(),
        );
    }

    producer.close().await.unwrap();
    client
}

#[tokio::test]
async fn examples_run() {
    let broker = Broker::start();
    let client = filled(&broker, 1, 0).await;
    timeout(TEST_TIMEOUT, Box::pin(examples::worker_pool::run(&client)))
        .await
        .unwrap()
        .unwrap();
    timeout(
        TEST_TIMEOUT,
        Box::pin(examples::idempotent_writes::run(&client)),
    )
    .await
    .unwrap()
    .unwrap();

    timeout(TEST_TIMEOUT, Box::pin(examples::job_queue::run(&client)))
        .await
        .unwrap()
        .unwrap();
    timeout(TEST_TIMEOUT, Box::pin(examples::fan_out::run(&client)))
        .await
        .unwrap()
        .unwrap();

    timeout(TEST_TIMEOUT, Box::pin(examples::replay::run(&client)))
        .await
        .unwrap()
        .unwrap();
    timeout(TEST_TIMEOUT, Box::pin(examples::group_member::run(&client)))
        .await
        .unwrap()
        .unwrap();

    timeout(TEST_TIMEOUT, Box::pin(examples::hooks::run(&client)))
        .await
        .unwrap()
        .unwrap();

    tokio::task::spawn_blocking(move || {
        let broker = broker;
        examples::blocking::run(&broker.address).unwrap()
    })
    .await
    .unwrap();
}

#[tokio::test]
async fn readme_example_runs() -> anyhow::Result<()> {
    let broker = Broker::start();
    broker.ok(&["topic", "create", "events"], b"");
    let client = Client::connect([&broker.address], ClientConfig::default()).await?;
    let producer = client.producer(ProducerConfig::default());
    let ticket = producer
        .send(Record::to("events").key("user-7").value("clicked"))
        .await?;
    println!("durable on a majority at offset {}", ticket.await?.offset);

    let shown = include_str!("../../../README.md")
        .split("```")
        .find_map(|block| block.strip_prefix("rust"));
    let shown = shown
        .unwrap()
        .replace("\"127.0.0.1:9192\"", "&broker.address");
    assert!(
        include_str!("client.rs").contains(&shown.trim().replace('\n', "\n    ")),
        "{shown}"
    );

    Ok(())
}

#[test]
fn restarted_static_member_waits_for_the_crashed_ones_session() {
    let broker = Broker::start_with(&[
        "--group-consumer-heartbeat-interval-ms=500",
        "--group-consumer-session-timeout-ms=4000",
    ]);
    broker.ok(&["produce", "t"], b"v\n");

    for _ in 0..2 {
        // The member outlives its runtime, so it never sends a leave request.
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        let _member = runtime.block_on(async {
            let client = Client::connect([&broker.address], ClientConfig::default())
                .await
                .unwrap();
            let mut member = client.group_consumer(
                "g",
                ["t"],
                GroupConsumerConfig::default().instance_id("one"),
            );
            assert_eq!(
                timeout(TEST_TIMEOUT, member.next())
                    .await
                    .unwrap()
                    .unwrap()
                    .offset,
                Offset(0)
            );

            member
        });

        drop(runtime);
    }
}

#[tokio::test]
async fn secured_example_runs() {
    let mut broker = Broker::start();
    let folder = tempfile::tempdir().unwrap();
    let out = folder.path().to_str().unwrap();
    broker.ok(&["cert", "dev", "--out", out], b"");
    broker.kill();

    let address = broker.address.clone();
    broker.address = format!("sasl+tls://{address}");
    let files = [
        ("cert", "node-1.pem"),
        ("key", "node-1.key"),
        ("ca", "ca.pem"),
    ]
    .map(|(key, name)| format!("--tls-{key}={out}/{name}"));
    broker.start_no_wait(&files.each_ref().map(String::as_str));

    eventually_async("the example to connect", async || {
        examples::secured::run(&address, folder.path())
            .await
            .inspect_err(|error| assert!(error.is::<ConnectError>(), "{error}"))
    })
    .await;
}

#[tokio::test]
async fn commit_never_passes_an_unacknowledged_record() {
    let broker = Broker::start();
    let client = filled(&broker, 1, 5).await;
    let config = GroupConsumerConfig::default()
        .processed(Processed::WhenAcknowledged)
        .unacknowledged_max(4);
    let mut consumer = client.group_consumer("g", ["t"], config);
    let mut records = Vec::new();

    while records.len() < 4 {
        records.extend(consumer.next_batch(100).await.unwrap());
    }

    assert_eq!(
        (
            records.len(),
            consumer.next_within(Duration::from_millis(100)).await
        ),
        (4, Ok(None))
    );

    for (done, committed) in [(2, 0), (0, 1), (0, 1), (3, 1), (1, 4)] {
        consumer.acknowledger().acknowledge(&records[done]);
        consumer.commit().await.unwrap();
        assert_eq!(
            client.admin().committed_offsets("g", &[]).await.unwrap()[0].offset,
            Some(committed)
        );
    }

    assert_eq!(consumer.next().await.unwrap().offset, Offset(4));
}

/// The heartbeat interval is longer than this test. The members can therefore learn of the new assignment only by
/// long-polling the coordinator.
#[tokio::test]
async fn partition_moves_between_heartbeats_after_the_revoke_wait() {
    let broker = Broker::start_with(&[
        "--group-consumer-heartbeat-interval-ms=60000",
        "--group-consumer-session-timeout-ms=400000",
    ]);

    let client = filled(&broker, 2, 2).await;
    let (tell, mut told) = mpsc::unbounded_channel();
    let config = GroupConsumerConfig::default().heartbeat_interval_max(Duration::from_secs(100));
    let never_ends = config
        .clone()
        .processed(Processed::WhenAcknowledged)
        .revoke_timeout(Duration::from_secs(1))
        .on_rebalance(move |news| {
            drop(tell.send(news));
            std::future::pending()
        });
    let mut first = client.group_consumer("g", ["t"], never_ends);
    let mut records = Vec::new();

    while records.len() < 4 {
        records.push(first.next().await.unwrap());
    }
    assert_eq!(told.try_recv().unwrap().kind, RebalanceKind::Assigned);

    let done = first.acknowledger();
    // Cancelled calls neither skip the hook nor run it again.
    tokio::spawn(async move {
        while timeout(Duration::from_millis(100), first.next())
            .await
            .is_err()
        {}
    });

    let mut second = client.group_consumer("g", ["t"], config);
    let news = timeout(TEST_TIMEOUT, told.recv()).await.unwrap().unwrap();
    assert_eq!(
        (news.kind, news.partitions.len()),
        (RebalanceKind::Revoking, 1)
    );

    for record in records.iter().filter(|record| record.offset == Offset(0)) {
        done.acknowledge(record);
    }

    let record = timeout(TEST_TIMEOUT, second.next()).await.unwrap().unwrap();
    assert!(
        tokio::time::Instant::now().into_std() >= news.deadline,
        "the hook had its time"
    );
    assert!(news.partitions.contains(&record.topic_partition()) && told.is_empty());
    assert_eq!(record.offset, Offset(1));
}

#[tokio::test]
async fn offsets_of_a_deleted_topic_do_not_apply_to_the_recreated_one() {
    let broker = Broker::start();
    let client = filled(&broker, 1, 1).await;
    let config = GroupConsumerConfig::default().auto_commit(AutoCommit::AtRelease);
    let mut member = client.group_consumer("g", ["t"], config);
    let mut alone = client.consumer(ConsumerConfig::default());
    alone.assign("t", PartitionIndex(0), StartAt::Start);
    assert_eq!(member.next().await.unwrap(), alone.next().await.unwrap());

    alone.pause("t", PartitionIndex(0)).unwrap();
    client.admin().delete_topic("t").await.unwrap();
    filled(&broker, 1, 3).await;

    alone.resume("t", PartitionIndex(0)).unwrap();
    assert!(matches!(
        alone.next().await,
        Err(ConsumeError::TopicReplaced { .. })
    ));
    let error = member.commit().await.unwrap_err();
    assert!(
        matches!(error, raftline_client::CommitError::Failed(_)),
        "{error:?}"
    );
    assert_wording("commit to a recreated topic", &error.to_string());
    assert_eq!(
        timeout(TEST_TIMEOUT, member.next())
            .await
            .unwrap()
            .unwrap()
            .offset,
        Offset(0)
    );

    member.close().await.unwrap();
}

#[tokio::test]
async fn rebalance_hook_sets_positions_and_does_not_block_next_within() {
    let broker = Broker::start();
    let client = filled(&broker, 1, 5).await;
    let gate = Arc::new(tokio::sync::Mutex::new(()));
    let closed = gate.clone().lock_owned().await;

    let config = GroupConsumerConfig::default()
        .auto_commit(AutoCommit::Never)
        .on_rebalance(move |news| {
            let gate = gate.clone();
            async move {
                let _open = gate.lock().await;
                let next = if news.kind == RebalanceKind::Assigned {
                    3
                } else {
                    2
                };
                news.set_position(news.partitions.first().unwrap(), Offset(next));
            }
        });

    let mut member = client.group_consumer("g", ["t"], config);
    eventually_async("an assignment", async || {
        assert_eq!(
            member.next_within(Duration::from_millis(10)).await,
            Ok(None)
        );
        member
            .assignment()
            .is_some_and(|partitions| !partitions.is_empty())
    })
    .await;

    drop(closed);
    assert_eq!(member.next().await.unwrap().offset, Offset(3));
    assert!(
        member
            .seek("t", PartitionIndex(0), StartAt::Offset(Offset(6)))
            .await
            .is_err()
    );

    member.close().await.unwrap();
    assert_eq!(
        client.admin().committed_offsets("g", &[]).await.unwrap()[0].offset,
        Some(2)
    );
}

/// Named counters, usable as a metrics recorder and as an interceptor.
#[derive(Clone, Default)]
struct Tally(Arc<Mutex<BTreeMap<String, Arc<AtomicU64>>>>);

impl Tally {
    fn of(&self, name: &str) -> Arc<AtomicU64> {
        self.0
            .lock()
            .unwrap()
            .entry(name.to_owned())
            .or_default()
            .clone()
    }
}

impl Recorder for Tally {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(self.of(key.name()))
    }
    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(self.of(key.name()))
    }
    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        self.of(key.name());
        Histogram::noop()
    }
}

impl ProducerInterceptor for Tally {
    fn on_acknowledgement(
        &self,
        _: &TopicPartition,
        records: u32,
        result: Result<&Delivery, &DeliveryError>,
    ) {
        self.of("acknowledged").store(
            result.unwrap().offset.0 + u64::from(records),
            Ordering::Relaxed,
        );
    }
}

impl ConsumerInterceptor for Tally {
    fn on_consume(&self, record: &mut ConsumedRecord) {
        record.value = None;
        record.offset = Offset(99);
    }
    fn on_commit(&self, offsets: &BTreeMap<TopicPartition, Offset>) {
        self.of("committed").store(
            offsets.values().map(|offset| offset.0).sum(),
            Ordering::Relaxed,
        );
    }
}

#[tokio::test]
async fn interceptors_and_metrics_observe_records_and_commits() {
    let broker = Broker::start();
    let tally = Tally::default();
    let _recording = metrics::set_default_local_recorder(&tally);
    let client = filled(&broker, 1, 0).await;
    let config = GroupConsumerConfig::default()
        .consumer(ConsumerConfig::default().interceptor(tally.clone()));
    let mut consumer = client.group_consumer("g", ["t"], config);
    let mut sizes = Vec::new();

    for level in [-5, 19] {
        let config = ProducerConfig::default()
            .interceptor(tally.clone())
            .compression(Compression::Zstd)
            .compression_level(level);
        client
            .producer(config)
            .send(Record::to("t").value(include_str!("client.rs")))
            .await
            .unwrap()
            .await
            .unwrap();
        assert_eq!(consumer.next().await.unwrap().value, None);

        sizes.push(
            tally
                .of("raftline_client_consumed_bytes_total")
                .swap(0, Ordering::Relaxed),
        );
    }

    assert!(sizes[1] < sizes[0], "{sizes:?}");
    consumer.close().await.unwrap();
    for name in [
        "acknowledged",
        "committed",
        "raftline_client_produced_records_total",
        "raftline_client_consumed_records_total",
    ] {
        assert_eq!(tally.of(name).load(Ordering::Relaxed), 2, "{name}");
    }

    for listed in include_str!("../../../docs/client.md")
        .split('`')
        .filter(|name| name.starts_with("raftline_client_"))
    {
        assert!(tally.0.lock().unwrap().contains_key(listed), "{listed}");
    }

    let astray = client.producer(
        ProducerConfig::default().partitioner(|_: &Record, count| Some(PartitionIndex(count))),
    );
    assert!(matches!(
        astray.send(Record::to("t")).await,
        Err(SendError::NoSuchPartition { .. })
    ));
}
