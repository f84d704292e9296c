//! Tests fencing. A broker that is down disappears from clients' metadata after the session timeout, and reappears as
//! soon as it is back. Also, a waiting fetch fails when the partition's leader epoch changes.

use crate::common::cluster::Cluster;
use crate::common::{batch, create};
use crate::kafka::client::{Connection, fetch, only_fetched, text};
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{
    CreateTopicsRequest, DescribeClusterRequest, FetchRequest, FindCoordinatorRequest,
    MetadataRequest, MetadataResponse,
};
use raftline_proto::api;
use raftline_wait::eventually_async;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

/// Starts three brokers, each in a rack that is named after its id.
async fn start_in_racks(directory: &Path, session_timeout_ms: &str) -> Cluster {
    Cluster::unstarted(directory, 3, &[])
        .with_kafka()
        .with_args(|node| {
            vec![
                format!("--broker-session-timeout-ms={session_timeout_ms}"),
                format!("--rack={node}"),
            ]
        })
        .start_all()
        .await
}

impl Cluster {
    /// Polls broker `by` until its Metadata lists exactly the brokers `wanted`, at their current addresses.
    async fn listed(&self, by: usize, wanted: &[usize]) -> MetadataResponse {
        let wanted: BTreeSet<String> = wanted
            .iter()
            .map(|node| format!("{node}={}", self.kafka(*node)))
            .collect();
        let mut connection = self.connect(by).await;
        eventually_async(&format!("broker {by} to list {wanted:?}"), async || {
            let answer = metadata(&mut connection).await;
            (advertised(&answer) == wanted).then_some(answer)
        })
        .await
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
    let mut three = start_in_racks(directory.path(), "2000").await;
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

    eventually_async("each broker to lead a partition", async || {
        let topic = connection.described("alone").await;
        let leaders: BTreeSet<i32> = topic.partitions.iter().map(|led| led.leader_id.0).collect();
        leaders == BTreeSet::from([1, 2, 3])
    })
    .await;

    let groups: Vec<_> = (0..50)
        .map(|group| text(&format!("group-{group}")))
        .collect();
    let coordinators = FindCoordinatorRequest::default().with_coordinator_keys(groups);
    eventually_async("all coordinators", async || {
        connection
            .ask(4, &coordinators)
            .await
            .coordinators
            .iter()
            .all(|found| found.error_code == 0)
    })
    .await;

    three.stop_node(3).await;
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
    three.start_node(3).await;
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
    let mut three = start_in_racks(directory.path(), "2000").await;
    let all = advertised(&three.listed(1, &[1, 2, 3]).await);
    three.stop_node(3).await;
    three.listed(1, &[1, 2]).await;
    three.stop_node(2).await;

    // Broker 2 may still return within its session. After that, broker 1 cannot know whether the others are down or it
    // is cut off itself.
    let mut connection = three.connect(1).await;
    let answer = eventually_async("broker 1 to advertise all brokers", async || {
        let answer = metadata(&mut connection).await;
        (advertised(&answer) == all).then_some(answer)
    })
    .await;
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
    let mut three = start_in_racks(directory.path(), "600000").await;
    let all = advertised(&three.listed(1, &[1, 2, 3]).await);
    for node in 1..=3 {
        three.stop_node(node).await;
    }
    for node in 1..=2 {
        three.start_node(node).await;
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
    let mut three = start_in_racks(directory.path(), "9000").await;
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
    eventually_async("the follower to serve its rack", async || {
        only_fetched(consumer.ask(12, &request.clone().with_max_wait_ms(0)).await).error_code == 0
    })
    .await;

    let waiting = consumer
        .send(12, &request.with_min_bytes(1).with_max_wait_ms(30_000))
        .await;
    assert!(consumer.is_silent_for(Duration::from_millis(50)).await);

    three.stop_node(leader).await;
    eventually_async("another leader", async || {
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
            return true;
        }

        false
    })
    .await;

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
    let mut three = start_in_racks(directory.path(), "9000").await;
    three.listed(1, &[1, 2, 3]).await;
    for node in 1..=3 {
        three.stop_node(node).await;
    }

    three.start_node(1).await;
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
