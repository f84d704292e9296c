//! Tests the client's queue consumer and conditional appends against real brokers.

use crate::common::Broker;
use crate::common::three::ThreeBrokers;
use crate::wording::{assert_wording, masked};
use futures_util::future::join_all;
use raftline_client::descriptions::ShareGroupDescription;
use raftline_client::*;
use raftline_proto::queues::{self as pb, queue_request::Request, queues_client::QueuesClient};
use raftline_tools::support::clock::{monotonic, wall_ms};
use raftline_wait::TEST_TIMEOUT;
use raftline_wait::eventually_async;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;
use tokio::time::timeout;
use tonic::transport::Channel;

/// Connects, creates topic `t` with one partition unless it exists, and configures group `g`.
async fn connect(addresses: &[String], configs: &[(&str, &str)]) -> Client {
    let client = Client::connect(
        addresses,
        ClientConfig::default().request_timeout(TEST_TIMEOUT),
    )
    .await
    .unwrap();
    drop(
        client
            .admin()
            .create_topic(&NewTopic::new("t").partitions(1))
            .await,
    );

    let configs = configs
        .iter()
        .map(|(name, value)| ((*name).into(), (*value).into()));
    client
        .admin()
        .alter_group_configs("g", configs.collect(), Vec::new())
        .await
        .unwrap();

    client
}

async fn start(configs: &[(&str, &str)]) -> (Broker, Client) {
    let broker = Broker::start();
    let client = connect(std::slice::from_ref(&broker.address), configs).await;
    (broker, client)
}

async fn channel(broker: &Broker) -> Channel {
    Channel::from_shared(format!("http://{}", broker.address))
        .unwrap()
        .connect()
        .await
        .unwrap()
}

async fn join(client: &Client, in_flight_max: usize) -> QueueConsumer {
    client
        .queue_consumer(
            "g",
            ["t"],
            QueueConsumerConfig::default().in_flight_max(in_flight_max),
        )
        .await
        .unwrap()
}

async fn send(client: &Client, numbers: Range<u32>) {
    let producer = client.producer(ProducerConfig::default().delivery_timeout(TEST_TIMEOUT));
    for number in numbers {
        drop(
            producer
                .send(
                    Record::to("t")
                        .key(number.to_string())
                        .value(number.to_string()),
                )
                .await
                .unwrap(),
        );
    }

    producer.close().await.unwrap();
}

async fn next(consumer: &mut QueueConsumer) -> QueueDelivery {
    timeout(TEST_TIMEOUT, consumer.next())
        .await
        .unwrap()
        .unwrap()
}

async fn take(consumer: &mut QueueConsumer, count: usize) -> Vec<QueueDelivery> {
    let mut deliveries = Vec::new();
    while deliveries.len() < count {
        deliveries.push(next(consumer).await);
    }
    deliveries
}

fn seen(delivery: &QueueDelivery) -> (u32, u32) {
    (
        std::str::from_utf8(delivery.value.as_ref().unwrap())
            .unwrap()
            .parse()
            .unwrap(),
        delivery.delivery_count(),
    )
}

async fn wait_for_group(client: &Client, is_reached: impl Fn(&ShareGroupDescription) -> bool) {
    eventually_async("the share group's state", async || {
        let group = client.admin().describe_share_group("g").await.unwrap();
        is_reached(&group).then_some(()).ok_or(group)
    })
    .await;
}

fn is_drained(described: &ShareGroupDescription) -> bool {
    described.backlog() == Some(0)
}

#[tokio::test]
async fn each_verdict_has_its_effect() {
    let (_broker, client) = start(&[("share.delivery.count.limit", "2")]).await;
    let mut consumer = join(&client, 10).await;
    send(&client, 0..4).await;

    let [accepted, rejected, dropped, delayed] = take(&mut consumer, 4).await.try_into().unwrap();
    assert_eq!(
        [&accepted, &rejected, &dropped, &delayed].map(seen),
        [(0, 1), (1, 1), (2, 1), (3, 1)]
    );

    wait_for_group(&client, |group| {
        group.members.len() == 1 && group.partitions[0].in_flight == 4
    })
    .await;
    accepted.ack().await.unwrap();
    rejected.reject().await.unwrap();
    drop(dropped);

    let again = next(&mut consumer).await;
    assert_eq!(seen(&again), (2, 2));

    // This reaches the delivery limit.
    again.nack(None).await.unwrap();

    let began = monotonic();
    let delay = Duration::from_millis(700);
    delayed.nack(Some(delay)).await.unwrap();

    let again = next(&mut consumer).await;
    assert!(seen(&again) == (3, 2) && began.elapsed() >= delay);
    drop(again.ack());
    consumer.close().await.unwrap();

    let group = client.admin().describe_share_group("g").await.unwrap();
    assert!(is_drained(&group) && group.members.is_empty(), "{group:?}");
}

#[tokio::test]
async fn record_is_not_delivered_before_its_due_time() {
    let (_broker, client) = start(&[]).await;
    let mut consumer = join(&client, 10).await;
    let producer = client.producer(ProducerConfig::default());
    for (value, millis) in [("0", 3_600_000), ("1", 600)] {
        let record = Record::to("t")
            .value(value)
            .delay(Duration::from_millis(millis));
        producer.send(record).await.unwrap().await.unwrap();
    }

    let due = next(&mut consumer).await;
    assert!(seen(&due) == (1, 1) && wall_ms() >= due.due_time().unwrap().get());
    wait_for_group(&client, |group| group.partitions[0].delayed == 1).await;
}

#[tokio::test]
async fn acknowledgements_are_batched_and_prefetching_is_bounded() {
    let (_broker, client) = start(&[]).await;
    let mut consumer = join(&client, 500).await;
    send(&client, 0..600).await;

    let held = take(&mut consumer, 500).await;
    let mut other = join(&client, 500).await;
    assert_eq!(
        seen(&next(&mut other).await),
        (500, 1),
        "the first member has stopped at its limit"
    );

    for result in join_all(held.into_iter().map(QueueDelivery::ack)).await {
        result.unwrap();
    }

    let metrics = client.admin().node_metrics(NodeId(1)).await.unwrap();
    let counted = metrics.lines().find(|line| {
        line.starts_with("raftline_api_duration_seconds_count") && line.contains("ConsumeQueue")
    });
    let requests: u32 = counted
        .expect(&metrics)
        .rsplit(' ')
        .next()
        .unwrap()
        .parse()
        .unwrap();
    assert!((1..100).contains(&requests), "{requests} requests");
}

#[tokio::test]
async fn prefetched_records_keep_their_delivery_count() {
    let (_broker, client) = start(&[]).await;
    let mut first = join(&client, 10).await;
    send(&client, 0..3).await;

    let held = next(&mut first).await;
    wait_for_group(&client, |group| group.partitions[0].in_flight == 3).await;
    first.close().await.unwrap();
    assert!(matches!(
        held.ack().await,
        Err(AcknowledgeError::LockLost { .. })
    ));

    let again: BTreeSet<_> = take(&mut join(&client, 10).await, 3)
        .await
        .iter()
        .map(seen)
        .collect();
    assert_eq!(again, [(0, 2), (1, 1), (2, 1)].into());
}

#[tokio::test]
async fn stalled_member_gives_its_prefetched_records_back() {
    let (_broker, client) = start(&[("share.record.lock.duration.ms", "4000")]).await;
    let mut stalled = join(&client, 10).await;
    send(&client, 0..2).await;
    next(&mut stalled).await.ack().await.unwrap();
    wait_for_group(&client, |group| group.partitions[0].in_flight == 1).await;
    assert_eq!(seen(&next(&mut join(&client, 10).await).await), (1, 1));
    assert_eq!(stalled.prefetched(), 0);
}

#[tokio::test]
async fn extended_lock_outlasts_one_that_expires() {
    let configs = [
        ("share.record.lock.duration.ms", "3000"),
        ("raftline.retry.backoff.ms", "3600000"),
    ];
    let (_broker, client) = start(&configs).await;
    let mut consumer = join(&client, 2).await;

    send(&client, 0..2).await;
    let [extended, expired] = take(&mut consumer, 2).await.try_into().unwrap();
    let renewing = async {
        let mut pace = tokio::time::interval(Duration::from_millis(20));
        loop {
            pace.tick().await;
            extended.extend().await.unwrap();
        }
    };

    tokio::select! {
        () = wait_for_group(&client, |group| group.partitions[0].delayed == 1) => {}
        () = renewing => {}
    }
    assert!(extended.lock_time_left() > expired.lock_time_left());

    // Both travel in one request, and only one of them fails.
    let (kept, lost) = tokio::join!(extended.ack(), expired.ack());
    assert!(
        kept.is_ok() && matches!(lost, Err(AcknowledgeError::LockLost { .. })),
        "{kept:?} {lost:?}"
    );
}

#[tokio::test]
async fn broken_connection_releases_its_records() {
    let (broker, client) = start(&[("share.record.lock.duration.ms", "3600000")]).await;
    let mut survivor = join(&client, 10).await;
    send(&client, 0..1).await;
    // The consumer blocks while it prints a record that exceeds the pipe's buffer.
    let format = "%s".repeat(100) + &"x".repeat(100_000);
    let mut child = broker.spawn(&["consume", "t", "--share", "g", "-f", &format]);
    wait_for_group(&client, |group| group.partitions[0].in_flight == 1).await;
    child.kill().unwrap();
    child.wait().unwrap();
    assert_eq!(seen(&next(&mut survivor).await), (0, 2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consumer_survives_a_transfer_and_a_killed_leader() {
    let mut three = ThreeBrokers::start(2);
    let client = connect(&three.addresses, &[]).await;
    let admin = client.admin();
    let mut consumer = join(&client, 20).await;
    send(&client, 0..300).await;

    let mut delivered = BTreeSet::new();
    let mut confirmed = BTreeSet::new();
    let working = async {
        for step in 0.. {
            let delivery = next(&mut consumer).await;
            let number = seen(&delivery).0;
            assert!(
                !confirmed.contains(&number),
                "{number} was delivered after its confirmation"
            );

            delivered.insert(number);
            if step == 50 {
                admin.transfer("t", delivery.partition, None).await.unwrap();
            } else if step == 150 {
                let partitions = admin
                    .describe_topic("t")
                    .await
                    .unwrap()
                    .topic
                    .unwrap()
                    .partitions;

                three.kill(
                    partitions[delivery.partition.0 as usize]
                        .leader_node
                        .unwrap_or(1) as usize,
                );
            }

            match delivery.ack().await {
                Ok(()) => confirmed.extend([number]),
                Err(error) => assert!(!matches!(error, AcknowledgeError::Refused(_)), "{error}"),
            }
        }
    };

    let drained = eventually_async("an empty backlog", async || {
        is_drained(&admin.describe_share_group("g").await.unwrap())
    });
    tokio::select! {
        () = working => {}
        () = drained => {}
    }

    assert_eq!(delivered.len(), 300);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn crashing_jobs_take_no_job_of_any_broker_with_them() {
    let three = ThreeBrokers::start(3);
    let configs = [
        ("share.delivery.count.limit", "2"),
        ("share.auto.offset.reset", "earliest"),
    ];
    let client = connect(&three.addresses, &configs).await;
    send(&client, 0..30).await;

    let mut consumer = join(&client, 100).await;
    let held = take(&mut consumer, 30).await;
    consumer.close().await.unwrap();
    drop(held);

    let is_bad = |number: &u32| number % 10 == 3;
    let mut finished = BTreeSet::new();
    let working = async {
        let mut consumer = join(&client, 100).await;
        loop {
            let job = next(&mut consumer).await;
            if !is_bad(&seen(&job).0) {
                finished.insert(seen(&job).0);
                job.ack().await.unwrap();
                continue;
            }

            // As in a crash, the worker loses every record that it can get.
            let mut lost = Vec::new();
            while let Ok(other) = timeout(Duration::from_millis(200), consumer.next()).await {
                lost.push(other);
            }
            consumer.close().await.unwrap();
            consumer = join(&client, 100).await;
        }
    };

    tokio::select! {
        () = working => {}
        () = wait_for_group(&client, is_drained) => {}
    }
    assert_eq!(finished, (0..30).filter(|number| !is_bad(number)).collect());
}

#[tokio::test]
async fn suspect_does_not_wait_forever_behind_a_long_job() {
    let configs = [
        ("share.delivery.count.limit", "2"),
        ("share.record.lock.duration.ms", "3000"),
    ];
    let (_broker, client) = start(&configs).await;
    let mut consumer = join(&client, 10).await;
    send(&client, 0..2).await;

    let [long, _expiring] = take(&mut consumer, 2).await.try_into().unwrap();
    let again = eventually_async("the second delivery", async || {
        long.extend().await.unwrap();
        consumer.prefetched() > 0
    });
    again.await;

    assert_eq!(seen(&next(&mut consumer).await), (1, 2));
    long.ack().await.unwrap();
}

#[tokio::test]
async fn consumer_reads_a_topic_that_is_created_again() {
    let (_broker, client) = start(&[("share.heartbeat.interval.ms", "200")]).await;
    let mut consumer = join(&client, 10).await;
    send(&client, 0..1).await;

    let old = next(&mut consumer).await;
    client.admin().delete_topic("t").await.unwrap();
    client
        .admin()
        .create_topic(&NewTopic::new("t").partitions(1))
        .await
        .unwrap();
    send(&client, 7..8).await;

    let new = next(&mut consumer).await;
    assert_eq!((seen(&new), new.offset), ((7, 1), old.offset));
    assert!(matches!(
        old.ack().await,
        Err(AcknowledgeError::LockLost { .. })
    ));

    new.ack().await.unwrap();
}

#[tokio::test]
async fn fetch_quota_delays_later_fetches() {
    let (broker, client) = start(&[]).await;
    broker.ok(
        &[
            "quota",
            "create",
            "--user",
            "ANONYMOUS",
            "consumer_byte_rate=5000",
        ],
        b"",
    );

    let mut consumer = join(&client, 1).await;
    let producer = client.producer(ProducerConfig::default());
    for _ in 0..8 {
        producer
            .send(Record::to("t").value(vec![0; 10_000]))
            .await
            .unwrap()
            .await
            .unwrap();
    }

    let began = monotonic();
    for _ in 0..8 {
        next(&mut consumer).await.ack().await.unwrap();
    }

    // The first seven records take 14 s at this rate, less the allowed burst of 10 s.
    assert!(
        began.elapsed() >= Duration::from_secs(2),
        "{:?}",
        began.elapsed()
    );
}

#[tokio::test]
async fn group_id_names_one_kind_of_group() {
    let (_broker, client) = start(&[]).await;
    let admin = client.admin();
    let _member = join(&client, 1).await;
    let offsets = BTreeMap::from([(TopicPartition::new("t", PartitionIndex(0)), Offset(0))]);
    let mismatch = Some(ErrorCode::GroupTypeMismatch);
    assert_eq!(
        admin
            .commit_offsets("g", &offsets)
            .await
            .unwrap_err()
            .code(),
        mismatch
    );

    let error = client
        .group_consumer("g", ["t"], GroupConsumerConfig::default())
        .next()
        .await
        .unwrap_err();
    assert!(
        matches!(&error, raftline_client::GroupConsumeError::Refused { refusal, .. } if Some(refusal.code) == mismatch),
        "{error}"
    );
    assert_wording(
        "consumer in a share group",
        &masked(&error.to_string(), "`[^` ]+`"),
    );
    assert!(
        admin
            .groups(Vec::new(), Vec::new())
            .await
            .unwrap()
            .is_empty()
    );

    admin.commit_offsets("classic", &offsets).await.unwrap();
    assert_eq!(
        client
            .queue_consumer("classic", ["t"], <_>::default())
            .await
            .unwrap_err()
            .code(),
        mismatch
    );
    assert_eq!(
        admin
            .reset_share_group("classic", &offsets)
            .await
            .unwrap_err()
            .code(),
        mismatch
    );
    assert_eq!(
        admin
            .reset_share_group("g", &offsets)
            .await
            .unwrap_err()
            .code(),
        Some(ErrorCode::GroupNotEmpty)
    );
}

#[tokio::test]
async fn malformed_stream_requests_are_rejected() {
    let (broker, _client) = start(&[]).await;
    let stub = QueuesClient::new(channel(&broker).await);
    let partition = |topic_id: &str| pb::QueuePartition {
        topic_id: topic_id.into(),
        partition: 0,
    };

    let fetch = |max_records, partitions| {
        Request::Fetch(pb::Fetch {
            partitions,
            max_records,
            max_bytes: 0,
            max_wait_ms: 30_000,
        })
    };

    let acknowledge = |r#type, offsets| {
        let one = pb::Acknowledgement {
            partition: Some(partition("1")),
            offsets,
            r#type,
            delay_ms: None,
        };

        Request::Acknowledge(pb::Acknowledge {
            correlation_id: 1,
            acknowledgements: vec![one],
        })
    };

    let group = || Request::Group("g".into());
    for requests in [
        vec![fetch(1, Vec::new())],
        vec![group(), group()],
        vec![group(), fetch(0, Vec::new())],
        vec![group(), fetch(1, vec![partition("not hex")])],
        vec![group(), fetch(1, Vec::new()), fetch(1, Vec::new())],
        vec![group(), acknowledge(99, vec![0])],
        vec![group(), acknowledge(1, vec![0; 10_001])],
    ] {
        let messages = requests
            .clone()
            .into_iter()
            .map(|request| pb::QueueRequest {
                request: Some(request),
            });
        let mut replies = stub
            .clone()
            .consume_queue(futures_util::stream::iter(messages))
            .await
            .unwrap();
        let status = replies.get_mut().message().await.unwrap_err();

        assert_eq!(status.code(), tonic::Code::InvalidArgument, "{requests:?}");
    }
}

#[tokio::test]
async fn only_one_of_several_conditional_appends_succeeds() {
    let (_broker, client) = start(&[]).await;
    let partition = &TopicPartition::new("t", PartitionIndex(0));
    let producers: Vec<_> = (0..4)
        .map(|_| client.producer(ProducerConfig::default()))
        .collect();

    for expected in (0..10).step_by(2).map(Offset) {
        let events = || [Record::to("t").value("a"), Record::to("t").value("b")];
        let results = join_all(
            producers
                .iter()
                .map(|it| it.append_at(partition, expected, events())),
        )
        .await;
        let (won, lost): (Vec<_>, Vec<_>) = results.into_iter().partition(Result::is_ok);
        assert_eq!(
            won.into_iter()
                .map(|it| it.unwrap().offset)
                .collect::<Vec<_>>(),
            [expected]
        );

        let actual = Offset(expected.0 + 2);
        let conflict = AppendError::UnexpectedOffset {
            partition: partition.clone(),
            expected,
            actual,
        };
        assert_eq!(lost, vec![Err(conflict); 3]);
    }

    assert_eq!(
        client
            .admin()
            .offset("t", PartitionIndex(0), StartAt::End)
            .await
            .unwrap(),
        Offset(10)
    );
}

#[tokio::test]
async fn broker_recognises_the_retry_of_a_conditional_append() {
    use raftline_proto::api::{self, broker_client::BrokerClient};
    use raftline_proto::batch::{Builder, Codec};

    let (broker, _client) = start(&[]).await;
    let mut stub = BrokerClient::new(channel(&broker).await);
    let id = stub
        .init_producer(api::InitProducerRequest::default())
        .await
        .unwrap()
        .into_inner()
        .producer_id;

    let mut builder = Builder::new(Codec::None);
    builder
        .push(Timestamp(wall_ms()), None, Some(b"v"), &[])
        .unwrap();

    let id = raftline_proto::ids::ProducerId(id);
    builder.set_producer(raftline_proto::entry::ProducerBatch {
        id,
        epoch: 0,
        base_sequence: 0,
    });

    let produce = api::ProduceRequest {
        topic: "t".into(),
        batch: builder.build(),
        ..<_>::default()
    };
    let request = api::ProduceAtRequest {
        produce: Some(produce),
        expected_offset: 0,
    };

    for duplicate in [false, true] {
        let produced = stub
            .produce_at(request.clone())
            .await
            .unwrap()
            .into_inner()
            .produced
            .unwrap();
        assert_eq!((produced.base_offset, produced.duplicate), (0, duplicate));
    }
}
