//! The gRPC API of a single broker, over a real socket. Valid requests succeed; invalid ones get a clear error and
//! leave the broker running.

use crate::common::{
    Client, ProduceStream, RunningBroker, TEST_TIMEOUT, batch, configured, create,
    start_single_broker, values,
};
use bytes::Bytes;
use expect_test::expect;
use raftline_broker::server::ServeError;
use raftline_identity::{ClusterMismatch, IdentityError};
use raftline_proto::api::fetch_request::From;
use raftline_proto::api::list_offset_request::At;
use raftline_proto::api::produce_reply::Result as ReplyResult;
use raftline_proto::api::{
    AddPartitionsRequest, AlterTopicRequest, CreateTopicRequest, DeleteTopicRequest,
    DescribeTopicRequest, Durability, ErrorCode, FetchReply, FetchRequest, InitProducerRequest,
    ListOffsetRequest, MetadataRequest, NodeStatusRequest, ProduceRequest, TransferRequest,
    TrustClockRequest,
};
use raftline_proto::batch::{Builder, Codec};
use raftline_proto::entry::ProducerBatch;
use raftline_proto::ids::ProducerId;
use raftline_proto::peer;
use raftline_proto::peer::forwarding_client::ForwardingClient;
use raftline_proto::time::Timestamp;
use raftline_wait::eventually_async;
use std::collections::BTreeMap;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic::transport::Endpoint;

fn fetch_from(topic: &str, from: From) -> FetchRequest {
    FetchRequest {
        topic: topic.to_owned(),
        from: Some(from),
        ..FetchRequest::default()
    }
}

async fn fetch(client: &mut Client, topic: &str, from: From) -> FetchReply {
    client
        .fetch(fetch_from(topic, from))
        .await
        .unwrap()
        .into_inner()
}

async fn list_offset(client: &mut Client, topic: &str, at: At) -> u64 {
    let request = ListOffsetRequest {
        topic: topic.to_owned(),
        partition: 0,
        at: Some(at),
        ..<_>::default()
    };
    let reply = client.list_offset(request).await.unwrap().into_inner();
    assert_eq!(reply.error, None);
    reply.offset
}

/// Asserts that the broker can still produce and fetch.
async fn assert_alive(client: &mut Client) {
    let mut producing = ProduceStream::open(client).await;
    let offset = producing.produce("t", 0, batch(0, &["alive"])).await;
    let reply = fetch(client, "t", From::Offset(offset)).await;
    assert_eq!(
        (reply.error.as_ref(), values(&reply)),
        (None, vec!["alive".to_owned()])
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_are_fetched_in_order_and_survive_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let mut broker = start_single_broker(directory.path(), &[]).await;
    create(&mut broker.client, "t", 1, &[]).await;

    let mut producing = ProduceStream::open(&mut broker.client).await;
    for number in 0..200_u64 {
        let first = format!("{number}a");
        let second = format!("{number}b");
        producing
            .send(
                number,
                "t",
                0,
                batch(1_000 + 10 * number.cast_signed(), &[&first, &second]),
            )
            .await;
    }

    for number in 0..200_u64 {
        let reply = producing.reply().await;
        let Some(ReplyResult::Produced(produced)) = reply.result else {
            panic!("{reply:?}")
        };
        assert_eq!(
            (reply.correlation_id, produced.base_offset),
            (number, number * 2)
        );
        assert_eq!((produced.durable_on, produced.duplicate), (vec![1], false));
    }

    let client = &mut broker.client;
    assert_eq!(list_offset(client, "t", At::Start(true)).await, 0);
    assert_eq!(list_offset(client, "t", At::End(true)).await, 400);
    assert_eq!(list_offset(client, "t", At::TimestampMs(1_015)).await, 4);
    assert_eq!(
        list_offset(client, "t", At::TimestampMs(i64::MAX)).await,
        400
    );

    let reply = fetch(client, "t", From::Offset(397)).await;
    assert_eq!((reply.from_offset, reply.high_watermark), (397, 400));
    assert_eq!(values(&reply), ["198b", "199a", "199b"]);

    let reply = fetch(client, "t", From::TimestampMs(1_020)).await;
    assert_eq!(values(&reply)[0], "2a");
    drop(producing);
    broker.stop().await.unwrap();

    let mut broker = start_single_broker(directory.path(), &[]).await;
    crate::common::leaders(&mut broker.client, "t").await;
    let all = FetchRequest {
        max_bytes: 8 << 20,
        ..fetch_from("t", From::Start(true))
    };
    let reply = broker.client.fetch(all).await.unwrap().into_inner();
    assert_eq!(values(&reply).len(), 400);

    broker.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn subscription_replies_shrink_as_subscriptions_multiply() {
    let directory = tempfile::tempdir().unwrap();
    let mut broker = start_single_broker(directory.path(), &[]).await;
    create(&mut broker.client, "t", 1, &[]).await;

    let client = &mut broker.client;
    let mut producing = ProduceStream::open(client).await;
    let value = "x".repeat(100_000);
    for _ in 0..8 {
        producing.produce("t", 0, batch(0, &[&value])).await;
    }

    let mut held = Vec::new();
    let mut batches = Vec::new();
    for others in [0, 126] {
        for _ in 0..others {
            let mut idle = client
                .subscribe(fetch_from("t", From::End(true)))
                .await
                .unwrap()
                .into_inner();
            idle.message().await.unwrap().unwrap();
            held.push(idle);
        }

        let mut reading = client
            .subscribe(fetch_from("t", From::Start(true)))
            .await
            .unwrap()
            .into_inner();
        let mut counts = Vec::new();
        while counts.iter().sum::<usize>() < 8 {
            counts.push(values(&reading.message().await.unwrap().unwrap()).len());
        }

        batches.push(counts);
        held.push(reading);
    }

    assert_eq!(
        batches,
        [vec![8], vec![2; 4]],
        "128 of them have 256 KiB each"
    );

    drop((held, producing));
    broker.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_poll_and_subscription_receive_new_records() {
    let directory = tempfile::tempdir().unwrap();
    let mut broker = start_single_broker(directory.path(), &[]).await;
    create(&mut broker.client, "t", 1, &[]).await;

    let client = &mut broker.client;

    let waiting = FetchRequest {
        max_wait_ms: 60_000,
        ..fetch_from("t", From::End(true))
    };
    let mut other = client.clone();
    let waiting = tokio::spawn(async move { other.fetch(waiting).await.unwrap().into_inner() });
    let mut subscription = client
        .subscribe(fetch_from("t", From::End(true)))
        .await
        .unwrap()
        .into_inner();
    let first = subscription.message().await.unwrap().unwrap();

    assert_eq!(
        (
            first.error.as_ref(),
            first.from_offset,
            values(&first).len()
        ),
        (None, 0, 0),
        "the offset that it resolved to comes at once"
    );

    let mut producing = ProduceStream::open(client).await;
    producing.produce("t", 0, batch(0, &["one", "two"])).await;
    let reply = subscription.message().await.unwrap().unwrap();
    assert_eq!(values(&reply), ["one", "two"]);

    producing.produce("t", 0, batch(0, &["three"])).await;

    // The poll may have started after the first produce. It then resolved to a later end offset, and waited for the
    // next record.
    let reply = tokio::time::timeout(TEST_TIMEOUT, waiting)
        .await
        .unwrap()
        .unwrap();
    let got = values(&reply);
    assert!(got == ["one", "two"] || got == ["three"], "{got:?}");

    let reply = subscription.message().await.unwrap().unwrap();
    assert_eq!(
        (reply.from_offset, values(&reply)),
        (2, vec!["three".to_owned()])
    );

    let short = FetchRequest {
        max_wait_ms: 1,
        ..fetch_from("t", From::Offset(3))
    };
    let reply = client.fetch(short).await.unwrap().into_inner();
    assert_eq!(
        (reply.error, reply.high_watermark, reply.batches.len()),
        (None, 3, 0)
    );

    broker.stop().await.unwrap();
    let last = subscription.message().await;
    let stopping = matches!(&last, Ok(Some(reply)) if reply.error.as_ref().unwrap().code() == ErrorCode::Stopping);
    assert!(stopping || matches!(last, Ok(None) | Err(_)), "{last:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topics_are_created_altered_described_and_deleted() {
    let directory = tempfile::tempdir().unwrap();
    let mut broker = start_single_broker(directory.path(), &[]).await;
    let client = &mut broker.client;
    create(client, "orders", 2, &[("retention.ms", "60000")]).await;

    let describe = || DescribeTopicRequest {
        name: "orders".to_owned(),
    };
    let described = client
        .describe_topic(describe())
        .await
        .unwrap()
        .into_inner();
    let retention = described
        .configs
        .iter()
        .find(|config| config.name == "retention.ms")
        .unwrap();

    assert_eq!(
        (retention.value.as_str(), retention.is_default),
        ("60000", false)
    );
    assert!(!retention.documentation.is_empty() && retention.default_value == "604800000");

    let set = BTreeMap::from([("max.message.bytes".to_owned(), "5000".to_owned())]);
    let alter = AlterTopicRequest {
        name: "orders".to_owned(),
        set,
        reset: vec!["retention.ms".to_owned()],
    };
    assert_eq!(
        client.alter_topic(alter).await.unwrap().into_inner().error,
        None
    );

    let more = AddPartitionsRequest {
        name: "orders".to_owned(),
        total: 4,
        assignment: Vec::new(),
    };
    assert_eq!(
        client
            .add_partitions(more)
            .await
            .unwrap()
            .into_inner()
            .error,
        None
    );
    assert_eq!(crate::common::leaders(client, "orders").await, [1, 1, 1, 1]);

    let described = client
        .describe_topic(describe())
        .await
        .unwrap()
        .into_inner();
    let value = |name: &str| {
        &described
            .configs
            .iter()
            .find(|config| config.name == name)
            .unwrap()
            .value
    };

    assert_eq!(
        (
            value("max.message.bytes").as_str(),
            value("retention.ms").as_str()
        ),
        ("5000", "604800000")
    );

    let status = client
        .node_status(NodeStatusRequest::default())
        .await
        .unwrap()
        .into_inner();
    assert_eq!((status.node, status.replicas.len()), (1, 5));
    assert!(
        status
            .replicas
            .iter()
            .all(|replica| replica.role == "leader" && replica.failure.is_empty())
    );
    assert!(status.disk_free_bytes > 0);

    let mut ids = Vec::new();
    for _ in 0..3 {
        ids.push(
            client
                .init_producer(InitProducerRequest::default())
                .await
                .unwrap()
                .into_inner()
                .producer_id,
        );
    }

    ids.sort_unstable();
    ids.dedup();
    assert_eq!(ids.len(), 3, "ids are unique");

    let delete = || DeleteTopicRequest {
        name: "orders".to_owned(),
        id: String::new(),
    };
    assert_eq!(
        client
            .delete_topic(delete())
            .await
            .unwrap()
            .into_inner()
            .error,
        None
    );

    let again = client
        .delete_topic(delete())
        .await
        .unwrap()
        .into_inner()
        .error
        .unwrap();
    assert_eq!(again.code(), ErrorCode::UnknownTopicOrPartition);

    let wanted = MetadataRequest {
        topics: vec!["made.on.use".to_owned()],
        auto_create: true,
        consistency: 0,
    };
    let metadata = client.metadata(wanted).await.unwrap().into_inner();
    assert_eq!(metadata.topics[0].error, None);
    assert!(
        metadata.topics[0]
            .partitions
            .iter()
            .all(|partition| partition.leader_node == Some(1))
    );
    assert_eq!(metadata.brokers[0].grpc_address, broker.address);
    assert_eq!(
        (metadata.coordinator_node, metadata.cluster_id.len()),
        (Some(1), 32)
    );

    broker.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_batches_get_a_specific_error() {
    let directory = tempfile::tempdir().unwrap();
    let mut broker = start_single_broker(directory.path(), &[]).await;
    create(&mut broker.client, "t", 1, &[("max.message.bytes", "4000")]).await;

    let mut producing = ProduceStream::open(&mut broker.client).await;
    let good = || batch(0, &["value"]).to_vec();
    let changed = |at: usize, byte: u8| {
        let mut bytes = good();
        bytes[at] = byte;
        Bytes::from(bytes)
    };
    let cases: Vec<(&str, Bytes, ErrorCode)> = vec![
        (
            "flipped record byte",
            changed(good().len() - 2, 0xff),
            ErrorCode::CorruptBatch,
        ),
        (
            "wrong stored checksum",
            changed(17, 0),
            ErrorCode::CorruptBatch,
        ),
        ("another magic", changed(16, 1), ErrorCode::InvalidBatch),
        ("absurd length", changed(8, 0x7f), ErrorCode::BatchTooLarge),
        ("negative length", changed(8, 0xff), ErrorCode::InvalidBatch),
        ("absurd count", changed(57, 0x7f), ErrorCode::InvalidBatch),
        ("empty", Bytes::new(), ErrorCode::InvalidBatch),
        (
            "cut short",
            Bytes::from(good()[..70].to_vec()),
            ErrorCode::InvalidBatch,
        ),
        (
            "two batches",
            Bytes::from([good(), good()].concat()),
            ErrorCode::InvalidBatch,
        ),
        (
            "garbage",
            Bytes::from(vec![0xaa; 200]),
            ErrorCode::InvalidBatch,
        ),
        (
            "over the topic's bound",
            batch(0, &[&"x".repeat(5000)]),
            ErrorCode::BatchTooLarge,
        ),
    ];

    for (what, bytes, code) in cases {
        let topic = "t".to_owned();
        let refusal = producing
            .produce_error(ProduceRequest {
                correlation_id: 7,
                topic,
                batch: bytes,
                ..ProduceRequest::default()
            })
            .await;

        let range = [ErrorCode::InvalidBatch, ErrorCode::BatchTooLarge];
        let alike =
            refusal.code() == code || (range.contains(&code) && range.contains(&refusal.code()));
        assert!(alike, "{what}: {refusal:?}");
        assert!(
            refusal.message.contains("t/0"),
            "{what}: {}",
            refusal.message
        );
    }

    assert_alive(&mut broker.client).await;
    broker.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_requests_get_a_specific_error() {
    let directory = tempfile::tempdir().unwrap();
    let mut broker = start_single_broker(directory.path(), &[]).await;
    let client = &mut broker.client;
    create(client, "t", 1, &[]).await;

    let mut producing = ProduceStream::open(client).await;
    let request = |topic: &str, partition, durability| ProduceRequest {
        topic: topic.to_owned(),
        partition,
        durability,
        batch: batch(0, &["v"]),
        ..ProduceRequest::default()
    };
    let refusal = producing.produce_error(request("nowhere", 0, 0)).await;
    assert_eq!(refusal.code(), ErrorCode::UnknownTopicOrPartition);
    assert!(refusal.message.contains("`nowhere`"), "{}", refusal.message);

    let refusal = producing
        .produce_error(request("__consumer_offsets", 0, 0))
        .await;
    assert_eq!(
        refusal.code(),
        ErrorCode::InternalTopic,
        "whether or not the topic exists"
    );

    let refusal = producing.produce_error(request("t", 9, 0)).await;
    assert_eq!(refusal.code(), ErrorCode::UnknownTopicOrPartition);
    expect!["topic `t` has no partition 9: it has 1, numbered from 0"].assert_eq(&refusal.message);

    let refusal = producing.produce_error(request("t", 0, 17)).await;
    assert_eq!(refusal.code(), ErrorCode::InvalidRequest);
    expect!["unknown durability 17: use 0 (quorum), 1 (memory), 2 (leader) or 3 (none)"]
        .assert_eq(&refusal.message);

    for name in [
        "",
        ".",
        "..",
        "a/b",
        "../etc/passwd",
        "a b",
        "ä",
        &"x".repeat(300),
        "new\nline",
        "nul\0",
    ] {
        let create = CreateTopicRequest {
            name: name.to_owned(),
            ..CreateTopicRequest::default()
        };
        let error = client
            .create_topic(create)
            .await
            .unwrap()
            .into_inner()
            .error
            .unwrap();
        assert_eq!(
            error.code(),
            ErrorCode::InvalidTopicName,
            "{name:?}: {}",
            error.message
        );

        let wanted = MetadataRequest {
            topics: vec![name.to_owned()],
            auto_create: true,
            consistency: 0,
        };
        let topic = client
            .metadata(wanted)
            .await
            .unwrap()
            .into_inner()
            .topics
            .pop()
            .unwrap();

        assert_eq!(
            topic.error.unwrap().code(),
            ErrorCode::InvalidTopicName,
            "{name:?}"
        );
    }

    let config = |name: &str, value: &str| CreateTopicRequest {
        name: "c".to_owned(),
        configs: BTreeMap::from([(name.to_owned(), value.to_owned())]),
        ..CreateTopicRequest::default()
    };

    for (name, value) in [
        ("retention.ms", "-5"),
        ("segment.bytes", "many"),
        ("no.such.thing", "1"),
        ("", ""),
    ] {
        let error = client
            .create_topic(config(name, value))
            .await
            .unwrap()
            .into_inner()
            .error
            .unwrap();
        assert_eq!(error.code(), ErrorCode::InvalidConfig, "{name}={value}");
        assert!(
            error.message.contains(&format!(" {name}")),
            "{}",
            error.message
        );
    }

    let sized = |partitions, replication| CreateTopicRequest {
        name: "c".to_owned(),
        partitions,
        replication,
        configs: BTreeMap::new(),
        assignment: Vec::new(),
    };
    let error = client
        .create_topic(sized(1_000_000, 1))
        .await
        .unwrap()
        .into_inner()
        .error
        .unwrap();

    assert_eq!(error.code(), ErrorCode::InvalidPartitions);
    let error = client
        .create_topic(sized(1, 3))
        .await
        .unwrap()
        .into_inner()
        .error
        .unwrap();
    assert_eq!(error.code(), ErrorCode::InvalidReplication);

    let error = client
        .create_topic(CreateTopicRequest {
            name: "t".into(),
            ..sized(1, 1)
        })
        .await;
    assert_eq!(
        error.unwrap().into_inner().error.unwrap().code(),
        ErrorCode::TopicExists
    );

    let reply = fetch(client, "t", From::Offset(5)).await;
    let error = reply.error.unwrap();
    assert_eq!(
        (error.code(), error.high_watermark),
        (ErrorCode::OffsetOutOfRange, Some(0))
    );

    let reply = fetch(client, "t", From::Offset(u64::MAX)).await;
    assert_eq!(reply.error.unwrap().code(), ErrorCode::OffsetOutOfRange);

    let no_from = FetchRequest {
        topic: "t".to_owned(),
        ..FetchRequest::default()
    };
    let error = client
        .fetch(no_from)
        .await
        .unwrap()
        .into_inner()
        .error
        .unwrap();
    assert!(error.code() == ErrorCode::InvalidRequest && error.message.contains("`from`"));

    let transfer = TransferRequest {
        topic: "t".to_owned(),
        partition: 0,
        to_node: Some(9),
    };
    let error = client
        .transfer(transfer)
        .await
        .unwrap()
        .into_inner()
        .error
        .unwrap();

    expect!["broker 9 has no replica of t/0: choose one of the brokers 1"]
        .assert_eq(&error.message);

    let huge = ProduceRequest {
        batch: Bytes::from(vec![0; 33 << 20]),
        ..request("t", 0, 0)
    };
    producing.requests.send(huge).await.unwrap();

    let status = producing.replies.message().await.unwrap_err();
    assert_eq!(status.code(), tonic::Code::OutOfRange, "{status}");
    assert_alive(&mut broker.client).await;

    broker.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn garbage_closes_only_its_own_connection() {
    let directory = tempfile::tempdir().unwrap();
    let mut broker = start_single_broker(directory.path(), &[]).await;
    create(&mut broker.client, "t", 1, &[]).await;

    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    let huge_frame = [preface.as_slice(), &[0xff, 0xff, 0xff, 0, 0, 0, 0, 0, 1]].concat();
    let garbage = [
        b"GET / HTTP/1.1\r\n\r\n".to_vec(),
        vec![0xff; 4096],
        huge_frame,
    ];

    for bytes in garbage {
        let mut socket = tokio::net::TcpStream::connect(&broker.address)
            .await
            .unwrap();
        socket.write_all(&bytes).await.unwrap();
        socket.shutdown().await.unwrap();
        let mut answer = Vec::new();
        // The reply does not matter, only that the connection ends and the broker keeps running.
        let ended = tokio::time::timeout(TEST_TIMEOUT, socket.read_to_end(&mut answer)).await;
        drop(ended.expect("the broker ends the connection"));
    }

    assert_alive(&mut broker.client).await;
    broker.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn produce_accepts_every_durability_level() {
    let directory = tempfile::tempdir().unwrap();
    let mut broker = start_single_broker(directory.path(), &[]).await;
    create(&mut broker.client, "t", 1, &[]).await;

    let mut producing = ProduceStream::open(&mut broker.client).await;
    let levels = [
        Durability::Quorum,
        Durability::Memory,
        Durability::Leader,
        Durability::None,
    ];

    for (durability, offset) in levels.into_iter().zip(0..) {
        let request = ProduceRequest {
            correlation_id: offset,
            topic: "t".to_owned(),
            batch: batch(0, &["v"]),
            durability: durability.into(),
            ..ProduceRequest::default()
        };
        producing.requests.send(request).await.unwrap();

        let reply = producing.reply().await;
        let Some(ReplyResult::Produced(produced)) = reply.result else {
            panic!("{reply:?}")
        };

        assert_eq!(
            (reply.correlation_id, produced.base_offset),
            (offset, offset)
        );
    }

    broker.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_directory_may_be_a_relative_path() {
    // A path with a single component, whose parent is the empty path.
    let directory = tempfile::Builder::new()
        .prefix(".test-data-")
        .tempdir_in(".")
        .unwrap();
    let relative = std::path::Path::new(directory.path().file_name().unwrap());
    assert!(relative.is_relative() && relative.is_dir());

    for run in 0..2 {
        let mut broker = start_single_broker(relative, &[]).await;
        match run {
            0 => create(&mut broker.client, "t", 1, &[]).await,
            _ => drop(crate::common::leaders(&mut broker.client, "t").await),
        }
        let mut producing = ProduceStream::open(&mut broker.client).await;
        assert_eq!(producing.produce("t", 0, batch(0, &["a"])).await, run);
        drop(producing);
        broker.stop().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn startup_failures_name_their_cause() {
    let directory = tempfile::tempdir().unwrap();
    let broker = start_single_broker(directory.path(), &[]).await;
    let data_dir = directory.path().to_str().unwrap();
    let serve = |args: Vec<String>| {
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        raftline_broker::server::serve(
            configured(&args),
            raftline_broker::shutdown::Stop::default(),
        )
    };

    let args = |data_dir: &str, grpc: &str| {
        [
            "--dev",
            "--data-dir",
            data_dir,
            "--grpc",
            grpc,
            "--kafka",
            "127.0.0.1:0",
            "--http",
            "127.0.0.1:0",
        ]
        .map(str::to_owned)
        .to_vec()
    };
    let error = serve(args(data_dir, "127.0.0.1:0")).await.unwrap_err();

    let ServeError::Identity(IdentityError::Locked { holder, .. }) = &error else {
        panic!("{error}")
    };
    assert!(holder.contains(&std::process::id().to_string()), "{error}");

    let elsewhere = tempfile::tempdir().unwrap();
    // The second attempt shows that the first one released the directory.
    for _ in 0..2 {
        let error = serve(args(elsewhere.path().to_str().unwrap(), &broker.address))
            .await
            .unwrap_err();
        assert!(matches!(error, ServeError::Listen { .. }), "{error}");
        assert!(error.to_string().contains(&broker.address), "{error}");
    }

    broker.stop().await.unwrap();

    let mut other = args(data_dir, "127.0.0.1:0");
    other.extend(["--cluster".to_owned(), "other".to_owned()]);
    let error = serve(other).await.unwrap_err();
    let ServeError::Identity(IdentityError::OtherClusterName { found, .. }) = &error else {
        panic!("{error}")
    };
    assert_eq!(found, "dev");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idempotent_retry_is_detected_as_a_duplicate() {
    let directory = tempfile::tempdir().unwrap();
    let mut broker = start_single_broker(directory.path(), &[]).await;
    create(&mut broker.client, "t", 1, &[]).await;

    let id = broker
        .client
        .init_producer(InitProducerRequest::default())
        .await
        .unwrap()
        .into_inner();
    let stamped = |epoch: u32, base_sequence| {
        let mut builder = Builder::new(Codec::None);
        let epoch = u16::try_from(epoch).unwrap();
        builder.set_producer(ProducerBatch {
            id: ProducerId(id.producer_id),
            epoch,
            base_sequence,
        });
        builder.push(Timestamp(0), None, Some(b"v"), &[]).unwrap();

        ProduceRequest {
            topic: "t".to_owned(),
            batch: builder.build(),
            ..ProduceRequest::default()
        }
    };

    let mut producing = ProduceStream::open(&mut broker.client).await;
    for (sequence, duplicate, offset) in [
        (0, false, 0),
        (1, false, 1),
        (1, true, 1),
        (0, true, 0),
        (2, false, 2),
    ] {
        producing.requests.send(stamped(1, sequence)).await.unwrap();
        let reply = producing.reply().await;
        let Some(ReplyResult::Produced(produced)) = reply.result else {
            panic!("{reply:?}")
        };

        assert_eq!(
            (produced.base_offset, produced.duplicate),
            (offset, duplicate),
            "sequence {sequence}"
        );
    }

    let refusal = producing.produce_error(stamped(1, 9)).await;
    assert_eq!(refusal.code(), ErrorCode::OutOfOrderSequence);
    expect!["the batch is out of order: t/0 expected sequence 3 of this producer and got 9. Send the missing batches first, or continue with a new producer id"].assert_eq(&refusal.message);

    let refusal = producing.produce_error(stamped(0, 3)).await;
    assert_eq!(refusal.code(), ErrorCode::ProducerFenced);
    broker.stop().await.unwrap();
}

#[tokio::test]
async fn clock_jump_while_stopped_is_flagged_until_the_operator_trusts_the_clock() {
    let directory = tempfile::tempdir().unwrap();
    let note = directory.path().join("clock");
    let doubted = async |broker: &mut RunningBroker| {
        let status = broker
            .client
            .node_status(NodeStatusRequest::default())
            .await
            .unwrap()
            .into_inner();
        status.condition.unwrap_or_default().clock_off
    };

    let mut broker = start_single_broker(directory.path(), &[]).await;
    eventually_async("the clock file", async || note.exists()).await;
    assert!(!doubted(&mut broker).await);

    broker.stop().await.unwrap();

    // Simulate a clock that was set eight days ahead while the broker was stopped.
    let text = std::fs::read_to_string(&note).unwrap();
    let [start, ahead, ..] = text.split_whitespace().collect::<Vec<_>>()[..] else {
        panic!("{text}")
    };

    let then = ahead.parse::<i64>().unwrap() - 8 * 24 * 3_600_000;
    std::fs::write(&note, format!("{start} {then}\n")).unwrap();
    for _ in 0..2 {
        let mut broker = start_single_broker(directory.path(), &[]).await;
        assert!(
            doubted(&mut broker).await,
            "a restart does not clear the flag"
        );
        broker.stop().await.unwrap();
    }

    let mut broker = start_single_broker(directory.path(), &[]).await;
    broker
        .client
        .trust_clock(TrustClockRequest::default())
        .await
        .unwrap();

    eventually_async("TrustClock to clear the flag", async || {
        !doubted(&mut broker).await
    })
    .await;
    broker.stop().await.unwrap();
}

#[tokio::test]
async fn forwarding_service_rejects_brokers_of_other_clusters() {
    let directory = tempfile::tempdir().unwrap();
    let mut broker = start_single_broker(directory.path(), &["--cluster", "ours"]).await;
    create(&mut broker.client, "t", 1, &[]).await;

    let endpoint = Endpoint::from_shared(format!("http://{}", broker.address)).unwrap();
    let mut asked = ForwardingClient::new(endpoint.connect().await.unwrap());
    let mut ask = async |cluster: &str| {
        let cluster_name = cluster.to_owned();
        let group = peer::ConsumerGroupRequest {
            cluster_name: cluster_name.clone(),
            request: Some(peer::consumer_group_request::Request::DescribeClassic(
                "g".to_owned(),
            )),
        };

        let list = peer::ListConsumerGroupsRequest {
            cluster_name: cluster_name.clone(),
            ..Default::default()
        };
        let transfer = peer::TransferLeadershipRequest {
            cluster_name: cluster_name.clone(),
            group: 1,
            to: None,
        };

        [
            asked.ask_consumer_group(group).await.map(drop),
            asked.list_consumer_groups(list).await.map(drop),
            asked.transfer_leadership(transfer).await.map(drop),
            asked
                .read_metadata(peer::ReadMetadataRequest { cluster_name })
                .await
                .map(drop),
        ]
    };

    let mismatch = ClusterMismatch {
        ours: "ours".into(),
        theirs: "theirs".into(),
    };
    for refused in ask("theirs").await {
        let refused = refused.unwrap_err();
        assert_eq!(refused.code(), tonic::Code::FailedPrecondition, "{refused}");
        assert!(
            refused.message().contains(&mismatch.to_string()),
            "{refused}"
        );
    }

    for answered in ask("ours").await {
        answered.unwrap();
    }
    broker.stop().await.unwrap();
}

#[tokio::test]
async fn a_broker_runs_only_the_operations_that_brokers_forward() {
    use tonic::Code::{FailedPrecondition, Internal, Ok as Done, Unimplemented};

    let directory = tempfile::tempdir().unwrap();
    let broker = start_single_broker(directory.path(), &["--cluster", "ours"]).await;
    let endpoint = Endpoint::from_shared(format!("http://{}", broker.address)).unwrap();
    let mut forwarding = ForwardingClient::new(endpoint.connect().await.unwrap());

    let mut run = async |cluster: &str, method: &str, request: &'static [u8]| {
        let request = peer::OperationRequest {
            cluster_name: cluster.to_owned(),
            service: raftline_proto::api::broker_server::SERVICE_NAME.to_owned(),
            method: method.to_owned(),
            request: request.into(),
        };

        match forwarding.run_operation(request).await {
            Ok(reply) => Ok(tonic::Code::from_i32(reply.get_ref().error_code)),
            Err(status) => Err(status.code()),
        }
    };

    assert_eq!(run("ours", "NodeStatus", b"").await, Ok(Done));
    assert_eq!(run("ours", "NodeStatus", b"\xff").await, Ok(Internal));
    assert_eq!(
        run("theirs", "NodeStatus", b"").await,
        Err(FailedPrecondition)
    );

    // The status of the call itself stays OK, because UNIMPLEMENTED there means an older release.
    assert_eq!(
        run("ours", "SnapshotMetadata", b"").await,
        Ok(Unimplemented)
    );
    assert_eq!(run("ours", "OfALaterRelease", b"").await, Ok(Unimplemented));
}
