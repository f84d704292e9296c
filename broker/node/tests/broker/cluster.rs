//! Three brokers in one process, over real sockets. They form a cluster, each of them serves admin requests, and one
//! can stop and rejoin.

use crate::common::cluster::Cluster;
use crate::common::{ProduceStream, batch, connect, create, leaders, values};
use expect_test::expect;
use raftline_proto::api::fetch_request::From;
use raftline_proto::api::produce_reply::Result as ProduceResult;
use raftline_proto::api::{
    AlterTopicRequest, CommitOffsetsRequest, CommittedOffset, CreateTopicRequest,
    DescribeConsumerGroupRequest, ErrorCode, FetchOffsetsRequest, FetchRequest,
    InitProducerRequest, ListConsumerGroupsRequest, MetadataRequest, NodeStatusRequest,
    TransferRequest,
};
use raftline_proto::batch::{BatchHeader, BatchView, Builder, Codec};
use raftline_proto::time::Timestamp;
use raftline_wait::eventually_async;
use std::collections::BTreeSet;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_brokers_form_a_cluster_and_each_serves_admin_requests() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(directory.path()).await;
    let mut clients = [cluster.client(1), cluster.client(2), cluster.client(3)];
    let mut ids = BTreeSet::new();

    for (client, number) in clients.iter_mut().zip(1..) {
        create(client, &format!("topic-{number}"), 3, &[]).await;

        // More ids than a broker reserves in one block.
        for _ in 0..1100 {
            let given = client
                .init_producer(InitProducerRequest::default())
                .await
                .unwrap()
                .into_inner();
            assert!(
                given.error.is_none() && ids.insert(given.producer_id),
                "{given:?}"
            );
        }

        let again = CreateTopicRequest {
            name: "topic-1".to_owned(),
            ..CreateTopicRequest::default()
        };
        let error = client
            .create_topic(again)
            .await
            .unwrap()
            .into_inner()
            .error
            .unwrap();
        assert_eq!(
            error.code(),
            ErrorCode::TopicExists,
            "through node {number}"
        );
    }

    let mut cluster_ids = BTreeSet::new();
    for client in &mut clients {
        let led = leaders(client, "topic-3").await;
        assert_eq!(
            led.iter().collect::<BTreeSet<_>>().len(),
            3,
            "leaders are spread: {led:?}"
        );

        let metadata = client
            .metadata(MetadataRequest::default())
            .await
            .unwrap()
            .into_inner();
        assert_eq!((metadata.brokers.len(), metadata.topics.len()), (3, 3));
        assert!(
            metadata
                .topics
                .iter()
                .flat_map(|topic| &topic.partitions)
                .all(|p| p.replicas.len() == 3)
        );

        cluster_ids.insert(metadata.cluster_id);
    }

    assert_eq!(cluster_ids.len(), 1);

    let led = leaders(&mut clients[0], "topic-1").await;
    let leader = led[0] as usize;
    let other = led[1] as usize;
    let mut producing = ProduceStream::open(&mut clients[leader - 1]).await;
    producing.send(1, "topic-1", 0, batch(0, &["a", "b"])).await;

    match producing.reply().await.result.unwrap() {
        ProduceResult::Produced(produced) => {
            assert_eq!(produced.base_offset, 0);
            assert!(
                produced.durable_on.len() >= 2,
                "the default durability is a majority: {produced:?}"
            );
        }
        ProduceResult::Error(error) => panic!("{}", error.message),
    }

    let mut refused = ProduceStream::open(&mut clients[other - 1]).await;
    let request = raftline_proto::api::ProduceRequest {
        topic: "topic-1".to_owned(),
        batch: batch(0, &["c"]),
        ..raftline_proto::api::ProduceRequest::default()
    };
    let error = refused.produce_error(request).await;
    assert_eq!(
        (error.code(), error.leader_node),
        (ErrorCode::NotLeader, Some(led[0]))
    );

    let transfer = TransferRequest {
        topic: "topic-1".to_owned(),
        partition: 0,
        to_node: Some(led[1]),
    };
    let reply = clients[other - 1]
        .transfer(transfer)
        .await
        .unwrap()
        .into_inner();
    assert_eq!(reply.error, None, "any broker forwards the transfer");

    eventually_async("the transfer", async || {
        leaders(&mut clients[other - 1], "topic-1").await[0] == led[1]
    })
    .await;

    let mut producing = ProduceStream::open(&mut clients[other - 1]).await;
    assert_eq!(producing.produce("topic-1", 0, batch(0, &["c"])).await, 2);
    drop((producing, refused));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_broker_catches_up() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(directory.path()).await;
    let mut first = cluster.client(1);
    create(&mut first, "t", 1, &[]).await;

    let leader = leaders(&mut first, "t").await[0] as usize;
    let mut producing = ProduceStream::open(&mut cluster.client(leader)).await;
    producing.produce("t", 0, batch(0, &["before"])).await;
    drop((producing, first));
    cluster.stop_node(leader).await;

    let survivor = leader % 3 + 1;
    let mut client = cluster.client(survivor);
    let led = eventually_async("another leader", async || {
        let led = leaders(&mut client, "t").await[0] as usize;
        (led != leader).then_some(led)
    })
    .await;

    let mut producing = ProduceStream::open(&mut cluster.client(led)).await;
    assert_eq!(producing.produce("t", 0, batch(0, &["meanwhile"])).await, 1);
    cluster.start_node(leader).await;
    assert_eq!(producing.produce("t", 0, batch(0, &["after"])).await, 2);

    // The restarted broker receives the records that it missed.
    let mut back = connect(&cluster.address(leader)).await;
    let group = client
        .metadata(MetadataRequest::default())
        .await
        .unwrap()
        .into_inner()
        .topics[0]
        .partitions[0]
        .group;

    eventually_async("the broker to catch up", async || {
        let request = NodeStatusRequest {
            groups: vec![group],
            without_safe_to_stop: true,
        };
        let status = back.node_status(request).await.unwrap().into_inner();
        status
            .replicas
            .first()
            .is_some_and(|replica| replica.high_watermark == 3)
    })
    .await;

    let request = FetchRequest {
        topic: "t".to_owned(),
        from: Some(From::Start(true)),
        ..FetchRequest::default()
    };
    let led = leaders(&mut back, "t").await[0] as usize;
    let reply = cluster
        .client(led)
        .fetch(request)
        .await
        .unwrap()
        .into_inner();

    assert_eq!(values(&reply), ["before", "meanwhile", "after"]);
    drop(producing);
    cluster.stop().await;
}

/// Builds a batch with one keyed record.
fn keyed(key: &str, value: Option<&str>) -> bytes::Bytes {
    let mut builder = Builder::new(Codec::None);
    builder
        .push(
            Timestamp(1),
            Some(key.as_bytes()),
            value.map(str::as_bytes),
            &[],
        )
        .unwrap();
    builder.build()
}

/// Reads all records of a topic's only partition, each as its offset, its key and whether it has a value.
async fn records(cluster: &Cluster, topic: &str) -> Vec<(u64, String, bool)> {
    eventually_async("a leader to serve the records", async || {
        records_at_leader(cluster, topic).await
    })
    .await
}

/// Returns `None` if the leader changes meanwhile.
async fn records_at_leader(cluster: &Cluster, topic: &str) -> Option<Vec<(u64, String, bool)>> {
    let mut any = cluster
        .nodes
        .iter()
        .flatten()
        .next()
        .unwrap()
        .client
        .clone();
    let leader = leaders(&mut any, topic).await[0] as usize;
    let mut client = cluster.client(leader);
    let mut found = Vec::new();
    let mut from = From::Start(true);

    loop {
        let request = FetchRequest {
            topic: topic.to_owned(),
            from: Some(from),
            ..FetchRequest::default()
        };
        let reply = client.fetch(request).await.unwrap().into_inner();
        if reply
            .error
            .as_ref()
            .is_some_and(|error| error.code() == ErrorCode::NotLeader)
        {
            return None;
        }
        assert_eq!(reply.error, None);

        let mut rest = reply.batches.clone();
        if rest.is_empty() {
            return Some(found);
        }

        let mut next = 0;
        while !rest.is_empty() {
            let header = BatchHeader::decode(&rest).unwrap();
            let whole = rest.split_to(header.batch_bytes as usize);
            for record in BatchView::open(&whole).unwrap().records() {
                let record = record.unwrap();
                let key = String::from_utf8(record.key.unwrap().to_vec()).unwrap();
                found.push((record.offset.0, key, record.value.is_some()));
            }
            next = header.next_offset().0;
        }

        from = From::Offset(next);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compacted_topic_keeps_the_last_record_of_each_key() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster =
        Cluster::start_with(directory.path(), &["--cleanup-interval-ms", "200"]).await;
    let mut first = cluster.client(1);

    let configs = [
        ("cleanup.policy", "compact"),
        ("segment.bytes", "4096"),
        ("min.cleanable.dirty.ratio", "0.1"),
        ("delete.retention.ms", "0"),
        // Delay compaction until everything is written. After an earlier pass, too little would be dirty to trigger
        // another.
        ("min.compaction.lag.ms", "3600000"),
        // The records' timestamps are old, which would start a compaction for each of them.
        ("segment.ms", "9223372036854775807"),
    ];
    create(&mut first, "state", 1, &configs).await;

    let leader = leaders(&mut first, "state").await[0] as usize;
    let mut producing = ProduceStream::open(&mut cluster.client(leader)).await;
    let refused = producing
        .produce_error(raftline_proto::api::ProduceRequest {
            topic: "state".to_owned(),
            batch: batch(0, &["without a key"]),
            ..raftline_proto::api::ProduceRequest::default()
        })
        .await;
    assert_eq!(refused.code(), ErrorCode::InvalidBatch);
    expect!["the batch for state/0 was rejected: record 0 of the batch is invalid: the record has no key, but a compacted topic requires a key on every record"].assert_eq(&refused.message);

    let value = "x".repeat(300);
    for nth in 0..60 {
        producing
            .produce("state", 0, keyed(["a", "b", "c"][nth % 3], Some(&value)))
            .await;
    }

    producing.produce("state", 0, keyed("b", None)).await;
    producing.produce("state", 0, keyed("d", None)).await;
    let reset = vec!["min.compaction.lag.ms".to_owned()];
    let at_once = AlterTopicRequest {
        name: "state".to_owned(),
        reset,
        ..AlterTopicRequest::default()
    };
    assert_eq!(
        first.alter_topic(at_once).await.unwrap().into_inner().error,
        None
    );

    let compacted = |kept: Vec<(u64, &str, bool)>| {
        let kept: Vec<(u64, String, bool)> = kept
            .into_iter()
            .map(|(offset, key, value)| (offset, key.to_owned(), value))
            .collect();
        let cluster = &cluster;

        async move {
            eventually_async(&format!("compaction to leave {kept:?}"), async || {
                let stored = records(cluster, "state").await;
                (stored == kept).then_some(()).ok_or(stored)
            })
            .await;
        }
    };

    // The next compaction removes the tombstones too, except the partition's last record.
    compacted(vec![(57, "a", true), (59, "c", true), (61, "d", false)]).await;
    drop(producing);

    // Stop the leader: the new leader has compacted too. Then restart it and transfer the leadership back.
    cluster.stop_node(leader).await;
    let mut other = cluster.client(leader % 3 + 1);
    eventually_async("another leader", async || {
        leaders(&mut other, "state").await[0] as usize != leader
    })
    .await;

    assert_eq!(
        records(&cluster, "state").await,
        [
            (57, "a".to_owned(), true),
            (59, "c".to_owned(), true),
            (61, "d".to_owned(), false)
        ]
    );

    let led = leaders(&mut other, "state").await[0] as usize;
    let mut producing = ProduceStream::open(&mut cluster.client(led)).await;
    assert_eq!(
        producing.produce("state", 0, keyed("a", Some("new"))).await,
        62,
        "offsets continue"
    );

    drop(producing);
    cluster.start_node(leader).await;
    let last = [
        (57, "a".to_owned(), true),
        (59, "c".to_owned(), true),
        (62, "a".to_owned(), true),
    ];
    eventually_async("the last tombstone to be removed", async || {
        let stored = records(&cluster, "state").await;
        (stored == last).then_some(()).ok_or(stored)
    })
    .await;

    eventually_async("the broker to lead again", async || {
        let mut client = cluster.client(led);
        let to_node = u32::try_from(leader).ok();
        let transfer = TransferRequest {
            topic: "state".to_owned(),
            partition: 0,
            to_node,
        };
        client.transfer(transfer).await.unwrap();

        leaders(&mut client, "state").await[0] as usize == leader
    })
    .await;
    assert_eq!(records(&cluster, "state").await, last);

    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_broker_serves_every_consumer_group() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(directory.path()).await;
    let mut clients = [cluster.client(1), cluster.client(2), cluster.client(3)];
    create(&mut clients[0], "t", 1, &[]).await;

    let groups: Vec<String> = (0..12).map(|number| format!("group-{number:02}")).collect();
    for (group, number) in groups.iter().zip(0_u64..) {
        let offset = CommittedOffset {
            topic: "t".to_owned(),
            offset: Some(number),
            ..CommittedOffset::default()
        };
        let request = CommitOffsetsRequest {
            group: group.clone(),
            offsets: vec![offset],
            ..CommitOffsetsRequest::default()
        };

        let client = &mut clients[usize::try_from(number).unwrap() % 3];
        eventually_async("the commit", async || {
            let reply = client
                .commit_offsets(request.clone())
                .await
                .unwrap()
                .into_inner();

            match reply.error.map(|error| error.code()) {
                None => return true,
                // The group's coordinator is still starting.
                Some(code) => {
                    assert!(
                        matches!(code, ErrorCode::Busy | ErrorCode::NotCoordinator),
                        "{code:?}"
                    );
                }
            }

            false
        })
        .await;
    }

    let mut coordinators = BTreeSet::new();
    for client in &mut clients {
        let listed = client
            .list_consumer_groups(ListConsumerGroupsRequest::default())
            .await
            .unwrap();
        let listed = listed.into_inner();
        assert_eq!(listed.error, None);
        assert_eq!(
            listed
                .groups
                .iter()
                .map(|group| group.group.clone())
                .collect::<Vec<_>>(),
            groups
        );

        coordinators.extend(listed.groups.iter().map(|group| group.coordinator_node));
        for (group, number) in groups.iter().zip(0..) {
            let request = FetchOffsetsRequest {
                group: group.clone(),
                ..FetchOffsetsRequest::default()
            };
            let fetched = client.fetch_offsets(request).await.unwrap().into_inner();
            assert_eq!(
                (fetched.error, fetched.offsets[0].offset),
                (None, Some(number))
            );

            let request = DescribeConsumerGroupRequest {
                group: group.clone(),
            };
            let described = client
                .describe_consumer_group(request)
                .await
                .unwrap()
                .into_inner();
            assert_eq!(described.error, None);
        }
    }

    assert_eq!(coordinators.len(), 3, "groups are spread: {coordinators:?}");
    cluster.stop().await;
}
