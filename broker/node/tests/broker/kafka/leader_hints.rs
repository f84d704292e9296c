//! Leader hints in `NOT_LEADER_OR_FOLLOWER` and `FENCED_LEADER_EPOCH` errors (KIP-951), on three brokers.

use crate::common::cluster::Cluster;
use crate::common::{batch, create};
use crate::kafka::client::{fetch, fetch_by_id, only_produced, produce, produce_by_id, text};
use kafka_protocol::messages::{BrokerId, FetchRequest, OffsetFetchRequest, ProduceRequest};
use raftline_kafka::uuid::Uuid;
use raftline_proto::api::{CommitOffsetsRequest, CommittedOffset, TransferRequest};
use raftline_wait::eventually_async;

impl Cluster {
    /// Waits until all brokers agree on the leader of partition 0 of `t`. Returns the leader, its epoch and the topic's
    /// id.
    pub async fn leader(&self) -> (i32, i32, Uuid) {
        eventually_async("agreement on a leader", async || {
            let mut seen = Vec::new();
            for node in 1..=self.nodes.len() {
                let topic = self.connect(node).await.described("t").await;
                let partition = topic.partitions.first();
                seen.push(partition.map(|led| (led.leader_id.0, led.leader_epoch, topic.topic_id)));
            }

            if let Some(leader) = seen[0]
                && leader.0 > 0
                && seen.iter().all(|other| *other == Some(leader))
            {
                return Some(leader);
            }

            None
        })
        .await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_names_the_leader_and_its_endpoint() {
    let directory = tempfile::tempdir().unwrap();
    let three = Cluster::start_kafka(directory.path(), 3, &[]).await;
    let mut client = three.client(1);
    create(&mut client, "t", 1, &[]).await;

    let (leader, epoch, id) = three.leader().await;
    let led = (BrokerId(leader), epoch);
    for node in (1..=3).filter(|node| *node != leader) {
        let mut connection = three.connect(node).await;
        for version in [9, 10, 12, 13] {
            let request = produce_by_id(produce(-1, "t", 0, batch(0, &["a"])), id);
            let answer = connection.ask::<ProduceRequest>(version, &request).await;
            let told: Vec<String> = answer
                .node_endpoints
                .iter()
                .map(|node| format!("{}={}:{}", node.node_id.0, &*node.host, node.port))
                .collect();

            let refused = only_produced(answer);
            assert_eq!(refused.error_code, 6, "version {version}");

            let said = (
                refused.current_leader.leader_id,
                refused.current_leader.leader_epoch,
            );
            let is_told = version >= 10;
            assert_eq!(
                said,
                if is_told { led } else { (BrokerId(-1), -1) },
                "version {version}"
            );
            assert_eq!(told, expected(&three, leader, is_told), "version {version}");
        }

        for version in [11, 12, 13, 15, 16, 18] {
            let request = fetch_by_id(fetch("t", &[(0, 0, i32::MAX)]), id);
            let answer = connection.ask::<FetchRequest>(version, &request).await;
            assert_refused(&three, version, &answer, 6, led);
        }
    }

    // This consumer keeps a wait on the leader during the transfer.
    let mut consumer = three.connect(leader).await;
    let waiting = fetch("t", &[(0, 0, i32::MAX)]);
    consumer
        .ask(12, &waiting.clone().with_max_wait_ms(20))
        .await;

    // A client with an old leader epoch gets the current epoch from the new leader.
    let to = leader % 3 + 1;
    let transfer = TransferRequest {
        topic: "t".to_owned(),
        partition: 0,
        to_node: Some(u32::try_from(to).unwrap()),
    };
    assert_eq!(
        client.transfer(transfer).await.unwrap().into_inner().error,
        None
    );

    let later = eventually_async("the transfer", async || {
        let (leader, later, _) = three.leader().await;
        (leader == to).then_some(later)
    })
    .await;
    assert!(later > epoch);

    let answer = consumer.ask(12, &waiting).await;
    assert_eq!(answer.responses[0].partitions[0].error_code, 6);

    let mut connection = three.connect(to).await;
    for version in [12, 16, 18] {
        let mut request = fetch_by_id(fetch("t", &[(0, 0, i32::MAX)]), id);
        request.topics[0].partitions[0].current_leader_epoch = epoch;
        let answer = connection.ask::<FetchRequest>(version, &request).await;
        assert_refused(&three, version, &answer, 74, (BrokerId(to), later));
    }

    three.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partition_without_a_majority_has_no_leader() {
    let directory = tempfile::tempdir().unwrap();
    let mut three = Cluster::start_kafka(directory.path(), 3, &[]).await;
    create(&mut three.client(1), "t", 1, &[]).await;

    let (_, epoch, id) = three.leader().await;
    for node in [3, 2] {
        three.stop_node(node).await;
    }

    let mut connection = three.connect(1).await;
    let partition = eventually_async("the partition to lose its leader", async || {
        let partition = connection.described("t").await.partitions.remove(0);
        // The broker may remain leader for a while. The epoch never decreases.
        assert!(partition.leader_epoch >= epoch);
        (partition.leader_id.0 == -1).then_some(partition)
    })
    .await;

    assert_eq!(
        (partition.error_code, partition.replica_nodes.len()),
        (5, 3)
    );

    for version in [9, 13] {
        let request = produce_by_id(produce(-1, "t", 0, batch(0, &["a"])), id);
        let refused = only_produced(connection.ask::<ProduceRequest>(version, &request).await);
        assert_eq!(
            (refused.error_code, refused.current_leader.leader_id.0),
            (6, -1),
            "version {version}"
        );
    }

    for version in [11, 18] {
        let request = fetch_by_id(fetch("t", &[(0, 0, i32::MAX)]), id);
        let answer = connection.ask::<FetchRequest>(version, &request).await;
        let refused = &answer.responses[0].partitions[0];
        assert_eq!(
            (refused.error_code, refused.current_leader.leader_id.0),
            (6, -1),
            "version {version}"
        );
    }

    three.stop().await;
}

fn expected(three: &Cluster, leader: i32, is_told: bool) -> Vec<String> {
    let address = &three.kafka(leader);
    if is_told {
        vec![format!("{leader}={address}")]
    } else {
        Vec::new()
    }
}

fn assert_refused(
    three: &Cluster,
    version: i16,
    answer: &kafka_protocol::messages::FetchResponse,
    error: i16,
    led: (BrokerId, i32),
) {
    let told: Vec<String> = answer
        .node_endpoints
        .iter()
        .map(|node| format!("{}={}:{}", node.node_id.0, &*node.host, node.port))
        .collect();
    assert_eq!(
        told,
        expected(three, led.0.0, version >= 16),
        "version {version}"
    );

    let refused = &answer.responses[0].partitions[0];
    assert_eq!(refused.error_code, error, "version {version}");

    let said = (
        refused.current_leader.leader_id,
        refused.current_leader.leader_epoch,
    );
    assert_eq!(
        said,
        if version >= 12 {
            led
        } else {
            (BrokerId(-1), -1)
        },
        "version {version}"
    );
}

/// The leader reports an out-of-range offset only after a majority has confirmed its leadership. The other partition's
/// records are therefore ready first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn out_of_range_error_is_returned_together_with_available_records() {
    let directory = tempfile::tempdir().unwrap();
    let three = Cluster::start_kafka(directory.path(), 3, &[]).await;
    create(&mut three.client(1), "t", 1, &[]).await;

    let mut connection = three.connect(three.leader().await.0).await;
    assert_eq!(
        connection
            .produce(9, "t", 0, batch(0, &["a"]))
            .await
            .error_code,
        0
    );

    for _ in 0..20 {
        let answer = connection
            .ask(4, &fetch("t", &[(0, 0, i32::MAX), (0, 99, i32::MAX)]))
            .await;
        let codes: Vec<_> = answer.responses[0]
            .partitions
            .iter()
            .map(|found| found.error_code)
            .collect();
        assert_eq!(codes, [0, 1]);
    }

    three.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_broker_serves_offset_fetch() {
    let directory = tempfile::tempdir().unwrap();
    let three = Cluster::start_kafka(directory.path(), 3, &[]).await;
    create(&mut three.client(1), "t", 1, &[]).await;
    three.leader().await;

    let offsets = vec![CommittedOffset {
        topic: "t".into(),
        offset: Some(7),
        ..<_>::default()
    }];
    let commit = CommitOffsetsRequest {
        group: "g".into(),
        offsets,
        ..<_>::default()
    };

    let fetch = OffsetFetchRequest::default()
        .with_group_id(text("g").into())
        .with_topics(None);
    eventually_async("the commit", async || {
        three
            .client(1)
            .commit_offsets(commit.clone())
            .await
            .unwrap()
            .into_inner()
            .error
            .is_none()
    })
    .await;

    for node in 1..=3 {
        let mut connection = three.connect(node).await;
        // The coordinator is loading, or this broker does not know the offsets topic yet.
        let answer = eventually_async("the coordinator", async || {
            let answer = connection.ask(7, &fetch).await;
            (![14, 15].contains(&answer.error_code)).then_some(answer)
        })
        .await;
        assert_eq!(answer.error_code, 0, "node {node}");
        assert_eq!(answer.topics[0].partitions[0].committed_offset, 7);
    }

    three.stop().await;
}
