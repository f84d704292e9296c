//! Leader hints in `NOT_LEADER_OR_FOLLOWER` and `FENCED_LEADER_EPOCH` errors (KIP-951), on three brokers.

use crate::common::{RunningBroker, TEST_TIMEOUT, batch, configured, create};
use crate::kafka::client::{
    Connection, fetch, fetch_by_id, kafka_address, only_produced, produce, produce_by_id, text,
};
use kafka_protocol::messages::{BrokerId, FetchRequest, OffsetFetchRequest, ProduceRequest};
use raftline_broker::free_addresses::free_addresses;
use raftline_kafka::uuid::Uuid;
use raftline_proto::api::{CommitOffsetsRequest, CommittedOffset, TransferRequest};
use std::path::{Path, PathBuf};
use tokio::time::timeout;

/// Three brokers with Kafka listeners.
pub struct ThreeBrokers {
    pub brokers: Vec<RunningBroker>,
    /// Each broker's Kafka address.
    kafka: Vec<String>,
}

impl ThreeBrokers {
    pub async fn start(directory: &Path) -> Self {
        let addresses = free_addresses(3).unwrap();
        let peers: Vec<String> = addresses
            .iter()
            .zip(1..)
            .map(|(address, node)| format!("--peer={node}={address}"))
            .collect();

        let directories: Vec<PathBuf> = (1..=3)
            .map(|node| directory.join(format!("n{node}")))
            .collect();
        let mut brokers = Vec::new();
        let mut kafka = Vec::new();

        for (data_dir, node) in directories.iter().zip(1..) {
            let id = i32::to_string(&node);
            let mut args = vec!["--cluster", "test", "--node-id", &id, "--workers", "1"];
            args.extend([
                "--kafka",
                "127.0.0.1:0",
                "--data-dir",
                data_dir.to_str().unwrap(),
            ]);

            args.extend(peers.iter().map(String::as_str));
            brokers.push(RunningBroker::start(configured(&args)).await);
            kafka.push(kafka_address(data_dir));
        }

        Self { brokers, kafka }
    }

    /// Waits until all brokers agree on the leader of partition 0 of `t`. Returns the leader, its epoch and the topic's
    /// id.
    pub async fn leader(&self) -> (i32, i32, Uuid) {
        let agreed = async {
            loop {
                let mut seen = Vec::new();
                for address in &self.kafka {
                    let topic = Connection::open(address).await.described("t").await;
                    let partition = topic.partitions.first();
                    seen.push(
                        partition.map(|led| (led.leader_id.0, led.leader_epoch, topic.topic_id)),
                    );
                }

                if let Some(leader) = seen[0]
                    && leader.0 > 0
                    && seen.iter().all(|other| *other == Some(leader))
                {
                    return leader;
                }
            }
        };

        timeout(TEST_TIMEOUT, agreed)
            .await
            .expect("all agree on a leader")
    }

    /// Opens a Kafka connection to a broker.
    pub async fn connect(&self, node: i32) -> Connection {
        Connection::open(&self.kafka[usize::try_from(node).unwrap() - 1]).await
    }

    pub async fn stop(self) {
        for broker in self.brokers {
            broker.stop().await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_names_the_leader_and_its_endpoint() {
    let directory = tempfile::tempdir().unwrap();
    let three = ThreeBrokers::start(directory.path()).await;
    let mut client = three.brokers[0].client.clone();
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

    let moved = async {
        loop {
            let (leader, later, _) = three.leader().await;
            if leader == to {
                return later;
            }
        }
    };

    let later = timeout(TEST_TIMEOUT, moved)
        .await
        .expect("it is handed over");
    assert!(later > epoch);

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
    let mut three = ThreeBrokers::start(directory.path()).await;
    create(&mut three.brokers[0].client.clone(), "t", 1, &[]).await;

    let (_, epoch, id) = three.leader().await;
    for _ in 0..2 {
        three.brokers.pop().unwrap().stop().await.unwrap();
    }

    let mut connection = three.connect(1).await;
    let unled = async {
        loop {
            let partition = connection.described("t").await.partitions.remove(0);
            // The broker may remain leader for a while. The epoch never decreases.
            assert!(partition.leader_epoch >= epoch);
            if partition.leader_id.0 == -1 {
                return partition;
            }
        }
    };
    let partition = timeout(TEST_TIMEOUT, unled).await.expect("it notices");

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

fn expected(three: &ThreeBrokers, leader: i32, is_told: bool) -> Vec<String> {
    let address = &three.kafka[usize::try_from(leader).unwrap() - 1];
    if is_told {
        vec![format!("{leader}={address}")]
    } else {
        Vec::new()
    }
}

fn assert_refused(
    three: &ThreeBrokers,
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
    let three = ThreeBrokers::start(directory.path()).await;
    create(&mut three.brokers[0].client.clone(), "t", 1, &[]).await;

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
    let mut three = ThreeBrokers::start(directory.path()).await;
    create(&mut three.brokers[0].client, "t", 1, &[]).await;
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
    let told = async {
        while three.brokers[0]
            .client
            .commit_offsets(commit.clone())
            .await
            .unwrap()
            .into_inner()
            .error
            .is_some()
        {}

        for node in 1..=3 {
            let mut connection = three.connect(node).await;
            let mut answer = connection.ask(7, &fetch).await;
            // The coordinator is loading, or this broker does not know the offsets topic yet.
            while [14, 15].contains(&answer.error_code) {
                answer = connection.ask(7, &fetch).await;
            }
            assert_eq!(answer.error_code, 0, "node {node}");
            assert_eq!(answer.topics[0].partitions[0].committed_offset, 7);
        }
    };

    timeout(TEST_TIMEOUT, told).await.unwrap();
    for broker in three.brokers {
        broker.stop().await.unwrap();
    }
}
