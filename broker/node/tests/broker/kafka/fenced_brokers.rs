//! Tests fencing. A broker that is down disappears from clients' metadata after the session timeout, and reappears as
//! soon as it is back. Also, a waiting fetch fails when the partition's leader epoch changes.

use crate::common::{RunningBroker, TEST_TIMEOUT, batch, configured, create};
use crate::kafka::client::{Connection, fetch, kafka_address, only_fetched, text};
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{
    CreateTopicsRequest, DescribeClusterRequest, FetchRequest, FindCoordinatorRequest,
    MetadataRequest, MetadataResponse,
};
use raftline_broker::free_addresses::free_addresses;
use raftline_proto::api;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::timeout;

/// Three brokers that can be stopped and restarted.
struct RestartableCluster {
    peers: Vec<String>,
    directories: Vec<PathBuf>,
    session_timeout_ms: &'static str,
    brokers: Vec<Option<RunningBroker>>,
}

impl RestartableCluster {
    async fn start(directory: &Path, session_timeout_ms: &'static str) -> Self {
        let addresses = free_addresses(3).unwrap();
        let peers = addresses
            .iter()
            .zip(1..)
            .map(|(address, node)| format!("--peer={node}={address}"))
            .collect();

        let directories = (1..=3)
            .map(|node| directory.join(format!("n{node}")))
            .collect();
        let brokers = vec![None, None, None];

        let mut three = Self {
            peers,
            directories,
            session_timeout_ms,
            brokers,
        };
        for node in 1..=3 {
            three.start_one(node).await;
        }

        three
    }

    async fn start_one(&mut self, node: usize) {
        let id = node.to_string();
        let mut args = vec!["--cluster", "test", "--node-id", &id, "--workers", "1"];
        args.extend([
            "--kafka",
            "127.0.0.1:0",
            "--data-dir",
            self.directories[node - 1].to_str().unwrap(),
        ]);

        args.extend([
            "--broker-session-timeout-ms",
            self.session_timeout_ms,
            "--rack",
            &id,
        ]);
        args.extend(self.peers.iter().map(String::as_str));
        self.brokers[node - 1] = Some(RunningBroker::start(configured(&args)).await);
    }

    async fn stop_one(&mut self, node: usize) {
        self.brokers[node - 1].take().unwrap().stop().await.unwrap();
    }

    async fn stop(mut self) {
        for broker in self.brokers.iter_mut().filter_map(Option::take) {
            broker.stop().await.unwrap();
        }
    }

    /// Returns a broker's Kafka address.
    fn kafka(&self, node: usize) -> String {
        kafka_address(&self.directories[node - 1])
    }

    async fn connect(&self, node: usize) -> Connection {
        Connection::open(&self.kafka(node)).await
    }

    fn client(&self, node: usize) -> api::broker_client::BrokerClient<tonic::transport::Channel> {
        self.brokers[node - 1].as_ref().unwrap().client.clone()
    }

    /// Polls broker `by` until its Metadata lists exactly the brokers `wanted`, at their current addresses.
    async fn listed(&self, by: usize, wanted: &[usize]) -> MetadataResponse {
        let wanted: BTreeSet<String> = wanted
            .iter()
            .map(|node| format!("{node}={}", self.kafka(*node)))
            .collect();
        let mut connection = self.connect(by).await;
        let listed = async {
            loop {
                let answer = metadata(&mut connection).await;
                if advertised(&answer) == wanted {
                    return answer;
                }
            }
        };

        timeout(TEST_TIMEOUT, listed)
            .await
            .unwrap_or_else(|_| panic!("broker {by} never lists {wanted:?}"))
    }
}

async fn metadata(connection: &mut Connection) -> MetadataResponse {
    connection
        .ask(12, &MetadataRequest::default().with_topics(None))
        .await
}

/// Returns the brokers in a response, each as `id=host:port`.
fn advertised(answer: &MetadataResponse) -> BTreeSet<String> {
    let brokers = answer.brokers.iter();
    brokers
        .map(|broker| format!("{}={}:{}", broker.node_id.0, &*broker.host, broker.port))
        .collect()
}

/// Returns the brokers that DescribeCluster lists, and whether each is fenced.
async fn described(
    connection: &mut Connection,
    version: i16,
    include_fenced: bool,
) -> Vec<(i32, bool)> {
    let request = DescribeClusterRequest::default().with_include_fenced_brokers(include_fenced);
    let answer = connection.ask(version, &request).await;
    let mut brokers: Vec<_> = answer
        .brokers
        .iter()
        .map(|broker| (broker.broker_id.0, broker.is_fenced))
        .collect();
    assert!(
        brokers.contains(&(answer.controller_id.0, false)),
        "controller {}",
        answer.controller_id.0
    );

    brokers.sort_unstable();
    brokers
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_that_is_down_is_not_advertised_until_it_returns() {
    let directory = tempfile::tempdir().unwrap();
    let mut three = RestartableCluster::start(directory.path(), "2000").await;
    three.listed(1, &[1, 2, 3]).await;
    create(&mut three.client(1), "t", 3, &[]).await;

    let mut connection = three.connect(1).await;
    // These partitions have one replica each, so no other broker can take over.
    let alone = CreatableTopic::default()
        .with_name(crate::kafka::client::name("alone"))
        .with_num_partitions(3)
        .with_replication_factor(1);
    let request = CreateTopicsRequest::default()
        .with_topics(vec![alone])
        .with_timeout_ms(10_000);
    assert_eq!(connection.ask(7, &request).await.topics[0].error_code, 0);

    let led = async {
        loop {
            let topic = connection.described("alone").await;
            let leaders: BTreeSet<i32> =
                topic.partitions.iter().map(|led| led.leader_id.0).collect();
            if leaders == BTreeSet::from([1, 2, 3]) {
                return;
            }
        }
    };

    timeout(TEST_TIMEOUT, led)
        .await
        .expect("each broker leads one");

    let groups: Vec<_> = (0..50)
        .map(|group| text(&format!("group-{group}")))
        .collect();
    let coordinators = FindCoordinatorRequest::default().with_coordinator_keys(groups);
    let found = async {
        while connection
            .ask(4, &coordinators)
            .await
            .coordinators
            .iter()
            .any(|found| found.error_code != 0)
        {}
    };

    timeout(TEST_TIMEOUT, found)
        .await
        .expect("all groups have coordinators");

    three.stop_one(3).await;
    for by in [1, 2] {
        let answer = three.listed(by, &[1, 2]).await;
        assert!(
            [1, 2].contains(&answer.controller_id.0),
            "controller {}",
            answer.controller_id.0
        );

        for topic in &answer.topics {
            let alone = topic.name.as_ref().is_some_and(|name| &***name == "alone");
            for partition in &topic.partitions {
                let ids = |ids: &[kafka_protocol::messages::BrokerId]| {
                    ids.iter().map(|id| id.0).collect::<Vec<_>>()
                };
                let replicas = ids(&partition.replica_nodes);
                let in_sync = ids(&partition.isr_nodes);
                let up: Vec<i32> = replicas.iter().copied().filter(|node| *node != 3).collect();
                assert_eq!(in_sync, up, "{partition:?}");
                assert_eq!(
                    ids(&partition.offline_replicas).contains(&3),
                    replicas.contains(&3),
                    "{partition:?}"
                );
                assert_ne!(partition.leader_id.0, 3, "{partition:?}");
                assert_eq!(
                    replicas.len(),
                    if alone { 1 } else { 3 },
                    "the replica list is unchanged"
                );

                if replicas == [3] {
                    assert_eq!(
                        (partition.leader_id.0, partition.error_code),
                        (-1, 5),
                        "{partition:?}"
                    );
                }
            }
        }

        let mut connection = three.connect(by).await;
        for version in 0..=2 {
            let brokers = described(&mut connection, version, false).await;
            assert_eq!(brokers, [(1, false), (2, false)], "version {version}");
        }

        assert_eq!(
            described(&mut connection, 2, true).await,
            [(1, false), (2, false), (3, true)]
        );

        for found in connection.ask(4, &coordinators).await.coordinators {
            assert_ne!(found.node_id.0, 3, "{found:?}");
        }

        // The gRPC API still lists the broker, as down.
        let native = three
            .client(by)
            .metadata(api::MetadataRequest::default())
            .await
            .unwrap()
            .into_inner();
        let alive: Vec<(u32, bool)> = native
            .brokers
            .iter()
            .map(|known| (known.node, known.alive))
            .collect();

        assert_eq!(alive, [(1, true), (2, true), (3, false)]);
    }

    // The broker returns on a different port.
    three.start_one(3).await;
    for by in 1..=3 {
        three.listed(by, &[1, 2, 3]).await;
        let brokers = described(&mut three.connect(by).await, 2, true).await;
        assert_eq!(brokers, [(1, false), (2, false), (3, false)]);
    }

    three.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_without_a_majority_advertises_all_known_brokers() {
    let directory = tempfile::tempdir().unwrap();
    let mut three = RestartableCluster::start(directory.path(), "2000").await;
    let all = advertised(&three.listed(1, &[1, 2, 3]).await);
    three.stop_one(3).await;
    three.listed(1, &[1, 2]).await;
    three.stop_one(2).await;

    // Broker 2 may still return within its session. After that, broker 1 cannot know whether the others are down or it
    // is cut off itself.
    let mut connection = three.connect(1).await;
    let cut_off = async {
        loop {
            let answer = metadata(&mut connection).await;
            if advertised(&answer) == all {
                return answer;
            }
        }
    };

    let answer = timeout(TEST_TIMEOUT, cut_off)
        .await
        .expect("broker 1 advertises all brokers again");
    assert_eq!(
        answer.controller_id.0, 1,
        "without a controller, broker 1 names itself"
    );

    three.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_broker_advertises_peers_that_it_has_not_heard_from_yet() {
    let directory = tempfile::tempdir().unwrap();
    // The session timeout is longer than any test, so a peer that has been silent since startup is not fenced.
    let mut three = RestartableCluster::start(directory.path(), "600000").await;
    let all = advertised(&three.listed(1, &[1, 2, 3]).await);
    for node in 1..=3 {
        three.stop_one(node).await;
    }
    for node in 1..=2 {
        three.start_one(node).await;
    }

    let mut connection = three.connect(1).await;
    let answer = metadata(&mut connection).await;
    let of_third =
        |told: BTreeSet<String>| told.into_iter().find(|broker| broker.starts_with("3="));
    assert_eq!(
        of_third(advertised(&answer)),
        of_third(all),
        "at its last address"
    );
    assert_eq!(answer.brokers.len(), 3);

    three.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fetch_that_waits_on_a_follower_is_fenced_when_the_leader_changes() {
    const FENCED_LEADER_EPOCH: i16 = 74;

    let directory = tempfile::tempdir().unwrap();
    let mut three = RestartableCluster::start(directory.path(), "9000").await;
    three.listed(1, &[1, 2, 3]).await;
    create(&mut three.client(1), "t", 1, &[]).await;

    let led = three
        .connect(1)
        .await
        .described("t")
        .await
        .partitions
        .remove(0);
    let leader = usize::try_from(led.leader_id.0).unwrap();
    let follower = leader % 3 + 1;
    let mut consumer = three.connect(follower).await;
    let mut producer = three.connect(follower).await;
    let mut request = fetch("t", &[(0, 0, i32::MAX)]).with_rack_id(text(&follower.to_string()));

    request.topics[0].partitions[0].current_leader_epoch = led.leader_epoch;
    let serves = async {
        while only_fetched(consumer.ask(12, &request.clone().with_max_wait_ms(0)).await).error_code
            != 0
        {}
    };
    timeout(TEST_TIMEOUT, serves)
        .await
        .expect("the follower serves its rack");

    let waiting = consumer
        .send(12, &request.with_min_bytes(1).with_max_wait_ms(30_000))
        .await;
    assert!(consumer.is_silent_for(Duration::from_millis(50)).await);

    three.stop_one(leader).await;
    let written = async {
        loop {
            let now = usize::try_from(producer.described("t").await.partitions[0].leader_id.0);
            if let Some(now) = now.ok().filter(|now| *now != leader)
                && three
                    .connect(now)
                    .await
                    .produce(9, "t", 0, batch(0, &["a"]))
                    .await
                    .error_code
                    == 0
            {
                break;
            }
        }
    };

    timeout(TEST_TIMEOUT, written)
        .await
        .expect("another broker leads");

    let answer = only_fetched(consumer.answer::<FetchRequest>(12, waiting).await);
    assert_eq!(answer.error_code, FENCED_LEADER_EPOCH, "{answer:?}");
    assert!(answer.records.is_none_or(|records| records.is_empty()));
    assert!(answer.current_leader.leader_epoch > led.leader_epoch);

    three.stop().await;
}

/// Tests one broker out of three that cannot learn which metadata is committed. A single-broker cluster with a slow or
/// full disk has the same problem.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_with_stale_metadata_does_not_report_topics_as_unknown() {
    const NOT_LEADER_OR_FOLLOWER: i16 = 6;

    let directory = tempfile::tempdir().unwrap();
    let mut three = RestartableCluster::start(directory.path(), "9000").await;
    three.listed(1, &[1, 2, 3]).await;
    for node in 1..=3 {
        three.stop_one(node).await;
    }

    three.start_one(1).await;
    let mut connection = three.connect(1).await;
    assert_eq!(
        connection
            .produce(9, "young", 0, batch(0, &["a"]))
            .await
            .error_code,
        NOT_LEADER_OR_FOLLOWER
    );
    assert_eq!(
        connection.fetch(11, "young", 0, 0).await.error_code,
        NOT_LEADER_OR_FOLLOWER
    );

    three.stop().await;
}
