//! Tests that every broker returns accurate Metadata: a broker without a replica, a broker whose replica is offline, a
//! broker that has just started, and the brokers on either side of a network partition.

use crate::common::batch;
use crate::common::cluster::Cluster;
use crate::common::cluster::node_id;
use crate::kafka::client::{name, only_produced, produce, text};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::metadata_response::MetadataResponsePartition;
use kafka_protocol::messages::{
    BrokerId, CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest,
    DescribeConfigsRequest, IncrementalAlterConfigsRequest, InitProducerIdRequest, MetadataRequest,
    ProduceRequest,
};
use raftline_proto::api;
use raftline_wait::eventually_async;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::timeout;

/// A proxy for the link from one broker to another. Once the link is cut, it drops all traffic without closing
/// connections.
struct LinkProxy {
    from: usize,
    to: usize,
    address: SocketAddr,
    is_cut: Arc<watch::Sender<bool>>,
}

impl LinkProxy {
    async fn new(from: usize, to: usize, target: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let is_cut = Arc::new(watch::Sender::new(false));
        let cut = is_cut.subscribe();

        // This task ends with the test's runtime.
        tokio::spawn(async move {
            loop {
                let Ok((mut stream, _)) = listener.accept().await else {
                    return;
                };

                let target = target.clone();
                let mut cut = cut.clone();
                tokio::spawn(async move {
                    let pass_on = async {
                        if let Ok(mut target) = TcpStream::connect(&target).await {
                            drop(copy_bidirectional(&mut stream, &mut target).await);
                        }
                    };
                    let ended = async { cut.wait_for(|cut| *cut).await.map(drop) };

                    tokio::select! {
                        biased;
                        _ = ended => {}
                        () = pass_on => return,
                    }

                    // Keep the connection open, but forward nothing.
                    std::future::pending::<()>().await;
                    drop(stream);
                });
            }
        });

        Self {
            from,
            to,
            address,
            is_cut,
        }
    }
}

/// The proxies for all links between a cluster's brokers.
struct Network(Vec<LinkProxy>);

impl Network {
    /// Routes the links of a cluster through proxies. The cluster must not have started yet.
    async fn interpose(cluster: &mut Cluster) -> Self {
        let size = cluster.nodes.len();
        let mut proxies = Vec::new();

        for from in 1..=size {
            for to in (1..=size).filter(|to| *to != from) {
                let proxy = LinkProxy::new(from, to, cluster.address(to)).await;
                cluster
                    .fixture
                    .route(node_id(from), node_id(to), proxy.address.to_string());
                proxies.push(proxy);
            }
        }

        Self(proxies)
    }

    /// Cuts every link between `side` and the other brokers.
    fn cut(&self, side: &BTreeSet<usize>) {
        for proxy in &self.0 {
            if side.contains(&proxy.from) != side.contains(&proxy.to) {
                proxy.is_cut.send_replace(true);
            }
        }
    }
}

impl Cluster {
    /// Creates a topic. Returns its partitions once all brokers agree on each leader and report all replicas as in
    /// sync.
    async fn create(
        &self,
        topic: &str,
        partitions: i32,
        replicas: i16,
    ) -> Vec<MetadataResponsePartition> {
        let size = i32::try_from(self.nodes.len()).unwrap();
        let placed = |partition: i32| {
            let replicas =
                (0..i32::from(replicas)).map(|nth| BrokerId((partition + nth) % size + 1));
            let assigned = CreatableReplicaAssignment::default().with_partition_index(partition);
            assigned.with_broker_ids(replicas.collect())
        };
        let wanted = CreatableTopic::default()
            .with_name(name(topic))
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_assignments((0..partitions).map(placed).collect());

        let request = CreateTopicsRequest::default()
            .with_topics(vec![wanted])
            .with_timeout_ms(10_000);
        let made = eventually_async("all brokers to be known", async || {
            let made = self
                .connect(1)
                .await
                .ask(7, &request)
                .await
                .topics
                .remove(0);

            // `INVALID_REPLICA_ASSIGNMENT`: a broker has just started, and is not known everywhere yet.
            (made.error_code != 39).then_some(made)
        })
        .await;
        assert_eq!(made.error_code, 0, "{made:?}");

        self.agreed(topic, |partition| {
            partition.leader_id.0 > 0 && partition.isr_nodes.len() == partition.replica_nodes.len()
        })
        .await
    }

    /// Waits until all running brokers report the same partitions and `holds` is true for each, and returns them.
    async fn agreed(
        &self,
        topic: &str,
        holds: impl Fn(&MetadataResponsePartition) -> bool,
    ) -> Vec<MetadataResponsePartition> {
        eventually_async("the brokers to agree", async || {
            let mut seen = Vec::new();
            for node in (1..=self.nodes.len()).filter(|node| self.nodes[*node - 1].is_some()) {
                seen.push(self.connect(node).await.described(topic).await.partitions);
            }

            let first = &seen[0];
            if !first.is_empty()
                && seen.iter().all(|other| other == first)
                && first.iter().all(&holds)
            {
                return Ok(first.clone());
            }

            Err(seen)
        })
        .await
    }
}

fn ids(nodes: &[BrokerId]) -> Vec<usize> {
    let mut ids: Vec<usize> = nodes
        .iter()
        .map(|node| usize::try_from(node.0).unwrap())
        .collect();
    ids.sort_unstable();
    ids
}

/// Overwrites the segment that contains the record `needle` with a segment of the metadata log.
fn misplace_segment(directory: &Path) {
    let mut found = Vec::new();
    let mut open = vec![directory.join("groups")];
    while let Some(folder) = open.pop() {
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                open.push(path);
            } else if std::fs::read(&path)
                .unwrap()
                .windows(6)
                .any(|bytes| bytes == b"needle")
            {
                found.push(path);
            }
        }
    }

    let [path] = &found[..] else {
        panic!("the record is in one file: {found:?}")
    };

    // Another group's file is not corruption that a repair can fix, so the replica stays closed.
    std::fs::copy(directory.join("groups/0/0000000000000001.segment"), path).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn closed_replica_is_reported_offline_and_its_broker_still_knows_the_leader() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_kafka(directory.path(), 3, &[]).await;
    let led = cluster.create("t", 1, 3).await.remove(0);
    let leader = usize::try_from(led.leader_id.0).unwrap();

    let mut connection = cluster.connect(leader).await;
    for value in ["needle", "hay", "hay"] {
        assert_eq!(
            connection
                .produce(9, "t", 0, batch(0, &[value]))
                .await
                .error_code,
            0
        );
    }

    let damaged = leader % 3 + 1;
    cluster.stop_node(damaged).await;
    misplace_segment(cluster.data_dir(damaged));
    cluster.start_node(damaged).await;

    let others: Vec<usize> = (1..=3).filter(|node| *node != damaged).collect();
    let told = cluster
        .agreed("t", |partition| {
            ids(&partition.isr_nodes) == others && ids(&partition.offline_replicas) == [damaged]
        })
        .await
        .remove(0);
    assert_eq!(
        (told.error_code, told.leader_id, told.leader_epoch),
        (0, led.leader_id, led.leader_epoch)
    );

    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_broker_reports_no_guessed_leader_and_no_older_epoch() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_kafka(directory.path(), 3, &[]).await;
    let led = cluster.create("alone", 3, 1).await;
    for node in [3, 2, 1] {
        cluster.stop_node(node).await;
    }
    for node in [1, 2] {
        cluster.start_node(node).await;
    }

    let mut connection = cluster.connect(1).await;
    // The very first response must be right, so ask only once.
    for told in connection.described("alone").await.partitions {
        let before = led
            .iter()
            .find(|led| led.partition_index == told.partition_index)
            .unwrap();

        if ids(&told.replica_nodes) == [3] {
            // No running broker knows this partition's epoch. Clients would treat an epoch of -1 as an update.
            assert_eq!(
                (told.leader_id.0, told.leader_epoch, told.error_code),
                (-1, 0, 5),
                "{told:?}"
            );
        } else {
            assert_eq!(
                (told.leader_id, told.error_code),
                (before.leader_id, 0),
                "{told:?}"
            );
            assert!(
                told.leader_epoch > before.leader_epoch,
                "{told:?} after {before:?}"
            );
        }
    }

    cluster.stop().await;
}

/// The isolated broker knows no leader and cannot elect one. It must tell each client so immediately, instead of making
/// every client wait for a leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn isolated_broker_answers_metadata_without_waiting_for_leaders() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_kafka(directory.path(), 3, &[]).await;
    cluster.create("t", 1, 3).await;
    for node in [3, 2, 1] {
        cluster.stop_node(node).await;
    }

    cluster.start_node(1).await;
    cluster.connect(1).await.described("t").await;

    // Five seconds is kcat's default timeout.
    let all = async {
        for _ in 0..3 {
            let told = cluster.connect(1).await.described("t").await;
            assert_eq!(
                (told.error_code, told.partitions[0].leader_id.0),
                (0, -1),
                "{told:?}"
            );
        }
    };

    timeout(Duration::from_secs(5), all)
        .await
        .expect("it does not wait any more");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_broker_learns_leader_epochs_from_its_peers() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_kafka(directory.path(), 3, &[]).await;
    cluster.create("alone", 3, 1).await;
    cluster.stop_node(3).await;
    cluster.start_node(3).await;

    let led = cluster
        .agreed("alone", |partition| partition.leader_id.0 > 0)
        .await;
    let on_third = led
        .iter()
        .find(|led| ids(&led.replica_nodes) == [3])
        .expect("broker 3 has one");

    cluster.stop_node(3).await;
    cluster.stop_node(1).await;
    cluster.start_node(1).await;

    // Broker 2 stayed up, and passes the epochs that it knows to broker 1.
    let told = cluster.agreed("alone", |partition| {
        partition.partition_index != on_third.partition_index
            || partition.leader_epoch == on_third.leader_epoch
    });
    let told = told.await;

    for told in told
        .iter()
        .filter(|told| told.partition_index == on_third.partition_index)
    {
        assert_eq!(
            (told.leader_id.0, told.error_code, told.isr_nodes.len()),
            (-1, 5, 0),
            "{told:?}"
        );
    }

    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_are_directed_to_a_majority_that_is_cut_off_from_the_other_brokers() {
    let directory = tempfile::tempdir().unwrap();
    let more = &["--broker-session-timeout-ms", "2000"];
    let mut cluster = Cluster::unstarted(directory.path(), 5, more).with_kafka();
    let network = Network::interpose(&mut cluster).await;
    let cluster = cluster.start_all().await;
    let all = cluster.create("t", 5, 3).await;

    // Cut off the two followers. They form a majority, so the old leader has to step down.
    let led = &all[0];
    let leader = usize::try_from(led.leader_id.0).unwrap();
    let side: BTreeSet<usize> = ids(&led.replica_nodes)
        .into_iter()
        .filter(|node| *node != leader)
        .collect();
    assert_eq!(side.len(), 2, "{led:?}");

    network.cut(&side);
    let others: Vec<usize> = (1..=5).filter(|node| !side.contains(node)).collect();
    let mut epochs = BTreeMap::new();

    // Act as a client that gets metadata only from the larger side, and follows it.
    eventually_async("the client to reach the majority", async || {
        for by in &others {
            let told = cluster
                .connect(*by)
                .await
                .described("t")
                .await
                .partitions
                .remove(0);
            let before = epochs
                .insert(*by, told.leader_epoch)
                .unwrap_or(led.leader_epoch);
            assert!(
                told.leader_epoch >= before,
                "broker {by} reported epoch {before}, then {told:?}"
            );

            let Ok(leader) = usize::try_from(told.leader_id.0) else {
                continue;
            };

            let mut connection = cluster.connect(leader).await;
            let request =
                produce(-1, "t", led.partition_index, batch(0, &["a"])).with_timeout_ms(500);
            let answer = only_produced(connection.ask::<ProduceRequest>(10, &request).await);
            if answer.error_code == 0 {
                assert!(side.contains(&leader), "{leader} has a majority");
                assert_eq!(
                    ids(&told.isr_nodes),
                    [leader],
                    "the larger side cannot know the leader's followers"
                );
                return true;
            }
        }

        false
    })
    .await;

    // Idempotent producers can start on both sides, although only one side can reach the controller.
    let mut given = BTreeSet::new();
    for node in 1..=5 {
        let request = InitProducerIdRequest::default().with_transactional_id(None);
        let mut connection = cluster.connect(node).await;
        let answer = timeout(Duration::from_secs(2), connection.ask(4, &request))
            .await
            .expect("at once");
        assert_eq!(answer.error_code, 0, "at broker {node}");
        assert!(given.insert(answer.producer_id.0), "an id is given once");
    }

    // The cut-off brokers stay advertised for the whole network partition, even beyond the session timeout.
    let told_of = async {
        let mut pace = tokio::time::interval(Duration::from_millis(50));
        loop {
            pace.tick().await;

            for by in &others {
                let mut connection = cluster.connect(*by).await;
                let answer = connection
                    .ask(12, &MetadataRequest::default().with_topics(None))
                    .await;
                let told: Vec<BrokerId> =
                    answer.brokers.iter().map(|broker| broker.node_id).collect();
                let told = ids(&told);
                assert!(
                    side.iter().all(|node| told.contains(node)),
                    "broker {by} advertises {told:?}"
                );
            }
        }
    };
    let ended: Result<(), _> = timeout(Duration::from_secs(4), told_of).await;

    assert!(ended.is_err());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_admin_change_is_visible_on_every_broker() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::start_kafka(directory.path(), 3, &[]).await;
    cluster.create("t", 1, 3).await;

    let mut connections = Vec::new();
    for node in 1..=3 {
        connections.push(cluster.connect(node).await);
    }

    let mut partitions = 1;
    for round in 0..60 {
        let at = round % 3;
        let next = (round + 1 + round / 3 % 2) % 3;
        let retention = (100_000 + round).to_string();
        let change = AlterableConfig::default()
            .with_name(text("retention.ms"))
            .with_value(Some(text(&retention)))
            .with_config_operation(0);
        let topic = AlterConfigsResource::default()
            .with_resource_type(2)
            .with_resource_name(text("t"))
            .with_configs(vec![change]);
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![topic]);
        let altered = connections[at].ask(1, &request).await.responses.remove(0);

        assert_eq!(altered.error_code, 0, "{altered:?}");
        let topic = DescribeConfigsResource::default()
            .with_resource_type(2)
            .with_resource_name(text("t"))
            .with_configuration_keys(Some(vec![text("retention.ms")]));
        let request = DescribeConfigsRequest::default().with_resources(vec![topic]);
        let told = connections[next]
            .ask(4, &request)
            .await
            .results
            .remove(0)
            .configs
            .remove(0);

        assert_eq!(told.value, Some(text(&retention)), "round {round}");

        let made = CreatableTopic::default()
            .with_name(name("gone"))
            .with_num_partitions(1)
            .with_replication_factor(1);
        let request = CreateTopicsRequest::default()
            .with_topics(vec![made])
            .with_timeout_ms(10_000);
        assert_eq!(
            connections[at].ask(7, &request).await.topics[0].error_code,
            0
        );
        assert_eq!(
            connections[next].described("gone").await.error_code,
            0,
            "round {round}: created"
        );

        let request = DeleteTopicsRequest::default()
            .with_topic_names(vec![name("gone")])
            .with_timeout_ms(10_000);
        assert_eq!(
            connections[at].ask(5, &request).await.responses[0].error_code,
            0
        );
        assert_eq!(
            connections[next].described("gone").await.error_code,
            3,
            "round {round}: deleted"
        );

        if round % 10 == 0 {
            partitions += 1;
            let more = CreatePartitionsTopic::default()
                .with_name(name("t"))
                .with_count(partitions)
                .with_assignments(None);
            let request = CreatePartitionsRequest::default()
                .with_topics(vec![more])
                .with_timeout_ms(10_000);
            assert_eq!(
                connections[at].ask(3, &request).await.results[0].error_code,
                0
            );

            let told = connections[next].described("t").await.partitions.len();
            assert_eq!(i32::try_from(told), Ok(partitions), "round {round}: grown");
        }
    }

    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_broker_knows_the_topics_created_while_it_was_down() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_kafka(directory.path(), 3, &[]).await;
    cluster.create("t", 1, 3).await;

    for round in 0..6 {
        let away = round % 3 + 1;
        cluster.stop_node(away).await;
        let topic = format!("made-{round}");
        let wanted = CreatableTopic::default()
            .with_name(name(&topic))
            .with_num_partitions(1)
            .with_replication_factor(-1);
        let request = CreateTopicsRequest::default()
            .with_topics(vec![wanted])
            .with_timeout_ms(10_000);

        let made = cluster
            .connect(away % 3 + 1)
            .await
            .ask(7, &request)
            .await
            .topics
            .remove(0);
        assert_eq!(made.error_code, 0, "{made:?}");

        cluster.start_node(away).await;

        // Ask immediately after the start. Rounds alternate between describing the topic and committing an offset for
        // it.
        if round % 2 == 0 {
            let told = cluster.connect(away).await.described(&topic).await;
            assert_ne!(
                told.error_code, 3,
                "round {round}: unknown to broker {away}"
            );

            let request = api::MetadataRequest {
                topics: vec![topic],
                auto_create: false,
                consistency: 0,
            };
            let broker = cluster.nodes[away - 1].as_mut().unwrap();
            let told = broker
                .client
                .metadata(request)
                .await
                .unwrap()
                .into_inner()
                .topics
                .remove(0);

            assert_eq!(told.error, None, "round {round}");
            continue;
        }

        let offset = api::CommittedOffset {
            topic,
            offset: Some(1),
            ..<_>::default()
        };
        let group = "g".to_owned();
        let offsets = vec![offset];
        let request = api::CommitOffsetsRequest {
            group,
            offsets,
            ..api::CommitOffsetsRequest::default()
        };

        let client = &mut cluster.nodes[away - 1].as_mut().unwrap().client;
        eventually_async("the commit", async || {
            let committed = client
                .commit_offsets(request.clone())
                .await
                .unwrap()
                .into_inner();
            assert_eq!(
                committed.failures,
                [],
                "round {round}: unknown to broker {away}"
            );

            // The group's coordinator may still be starting.
            match committed.error.map(|error| error.code()) {
                None => return true,
                Some(code) => assert_eq!(code, api::ErrorCode::Busy, "round {round}"),
            }

            false
        })
        .await;
    }

    cluster.stop().await;
}
