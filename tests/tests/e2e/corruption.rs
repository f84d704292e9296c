//! Corrupts the files of real brokers. Checks that the corrupt bytes are never served, that only the affected replica
//! goes offline and is copied again, and that other partitions are unaffected.

use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use raftline_client::{Client, ConsumerConfig, NewTopic, ProducerConfig, Record, StartAt};
use raftline_proto::api::MetadataRequest;
use raftline_proto::api::broker_client::BrokerClient;
use raftline_proto::ids::{GroupId, NodeId, Offset, PartitionIndex};
use raftline_proto::time::Timestamp;
use raftline_tests::cluster::{Cluster, TEST_TIMEOUT};
use raftline_tests::event;
use raftline_wait::eventually_async;
use tonic::transport::Endpoint;

use crate::PROGRAM;

const TOPIC: &str = "rotten";
const RECORDS: usize = 2000;

struct Fixture {
    cluster: Cluster,
    client: Client,
    group: GroupId,
    leader: NodeId,
}

impl Fixture {
    /// Starts three brokers, produces [`RECORDS`] records to one partition, and finds its leader.
    async fn begin(name: &str) -> Self {
        let cluster = Cluster::start(PROGRAM, name, 3);
        let client = cluster.client().await;
        cluster.wait_until_ready(&client, &[]).await;

        for topic in [TOPIC, "bystander"] {
            let topic = NewTopic::new(topic).partitions(1).replication(3);
            client
                .admin()
                .create_topic(&topic)
                .await
                .expect("a topic is created");
        }

        let metadata = cluster
            .wait_until_ready(&client, &[TOPIC, "bystander"])
            .await;
        let topic = metadata
            .topics
            .iter()
            .find(|topic| topic.name == TOPIC)
            .expect("it was asked for");
        let group = GroupId(topic.partitions[0].group);
        let leader = cluster.wait_for_leader(&client, TOPIC, 0, |_| true).await;
        let story = Self {
            cluster,
            client,
            group,
            leader,
        };

        story.produce(TOPIC, RECORDS).await;
        story
    }

    async fn produce(&self, topic: &'static str, count: usize) {
        let producer = self
            .client
            .producer(ProducerConfig::default().batch_bytes(4096));
        let mut tickets = Vec::new();

        for number in 0..count {
            let value = format!("{number} {}", "-".repeat(100));
            tickets.push(
                producer
                    .send(Record::to(topic).value(value))
                    .await
                    .expect("the record is taken"),
            );
        }

        for ticket in tickets {
            ticket.await.expect("acknowledged");
        }
        producer.close().await.expect("nothing is left");
    }

    /// Asserts that all records are read back unchanged.
    async fn read_back(&self) {
        let mut consumer = self.client.consumer(ConsumerConfig::default());
        consumer
            .assign_topic(TOPIC, StartAt::Start)
            .await
            .expect("the topic is there");

        for number in 0..RECORDS {
            let record = match tokio::time::timeout(TEST_TIMEOUT, consumer.next()).await {
                Ok(record) => record.expect("a record"),
                Err(_) => panic!("no record {number}: {}", self.cluster.log(self.leader)),
            };
            let value = record.value.expect("it has one");
            let expected = format!("{number} {}", "-".repeat(100));
            assert_eq!(
                std::str::from_utf8(&value),
                Ok(&*expected),
                "record {number}"
            );
        }
    }

    fn segment(&self) -> PathBuf {
        let dir = self
            .cluster
            .data_dir(self.leader)
            .join("groups")
            .join(self.group.to_string());
        dir.join("0000000000000001.segment")
    }

    /// Waits until the leader has written all records to its segment. Before that, it may serve them from memory, and
    /// its later write would undo any damage to the file.
    async fn wait_for_segment(&self) {
        let last = format!("{} ---", RECORDS - 1);

        eventually_async("the last record to reach the segment", async || {
            let bytes = std::fs::read(self.segment()).expect("it is there");
            bytes
                .windows(last.len())
                .any(|window| window == last.as_bytes())
        })
        .await;
    }

    /// Asserts that the broker takes the corrupt replica offline, logs the damaged file's path, and keeps running. The
    /// replica must then be restored, and form a majority with one other replica.
    async fn assert_recovers(mut self) {
        let damaged = self.leader;
        let heals = |log: String| {
            log.contains(&event("replica_repaired")) || log.contains(&event("replica_rebuilding"))
        };
        eventually_async("a repair or a new copy", async || {
            heals(self.cluster.log(damaged)).then_some(())
        })
        .await;

        eventually_async("the new copy to vote", async || {
            let status = self.client.admin().node_status(damaged).await.ok()?;
            let replica = status
                .replicas
                .into_iter()
                .find(|replica| replica.group == self.group.0)?;
            let told = self
                .client
                .admin()
                .cluster(vec![TOPIC.to_owned()])
                .await
                .ok()?;
            let partition = told.topics.first()?.partitions.first()?;
            let is_whole = partition.in_sync.len() == 3 && partition.adding.is_empty();

            (is_whole && replica.failure.is_empty() && replica.end_offset == RECORDS as u64)
                .then_some(())
        })
        .await;

        let other = self
            .cluster
            .nodes()
            .into_iter()
            .find(|node| *node != damaged)
            .expect("there are three");
        self.cluster.kill(other);
        self.produce("bystander", 50).await;
        self.produce(TOPIC, 50).await;
        self.read_back().await;

        let log = self.cluster.log(damaged);
        assert!(
            log.contains(&event("replica_closed"))
                && log.contains(&format!("groups/{}", self.group)),
            "{log}"
        );
        assert!(
            self.cluster.process_id(damaged).is_some(),
            "the broker keeps running:\n{log}"
        );
    }

    /// Applies `damage` to a segment while its broker is down. Then asserts that the restarted broker detects the
    /// damage and restores the replica.
    async fn assert_recovers_after(mut self, damage: impl FnOnce(PathBuf) -> std::io::Result<()>) {
        self.cluster.kill(self.leader);
        damage(self.segment()).expect("it is there");
        self.cluster.start_broker(self.leader);
        self.assert_recovers().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_with_a_corrupt_segment_header_is_rebuilt() {
    let damage = |segment| {
        std::fs::OpenOptions::new()
            .write(true)
            .open(segment)?
            .write_all_at(b"bad", 20)
    };
    Fixture::begin("header")
        .await
        .assert_recovers_after(damage)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_with_a_missing_directory_is_rebuilt() {
    let damage = |segment: PathBuf| std::fs::remove_dir_all(segment.with_file_name(""));
    Fixture::begin("folder")
        .await
        .assert_recovers_after(damage)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_bit_on_a_running_leader_is_never_served() {
    let story = Fixture::begin("flipped").await;
    story.wait_for_segment().await;

    let file = std::fs::OpenOptions::new()
        .read(true)
        .write(true)
        .open(story.segment())
        .expect("it is there");

    let mut byte = [0];
    file.read_exact_at(&mut byte, 100_000)
        .expect("it is as long");
    file.write_all_at(&[byte[0] ^ 0x04], 100_000)
        .expect("it can be written");
    story.read_back().await;
    story.assert_recovers().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_truncated_segment_does_not_crash_a_running_leader() {
    let story = Fixture::begin("shortened").await;
    story.wait_for_segment().await;

    let file = std::fs::OpenOptions::new()
        .write(true)
        .open(story.segment())
        .expect("it is there");
    file.set_len(4096).expect("it can be shortened");

    // The two intact replicas can still answer this lookup.
    let first = StartAt::Timestamp(Timestamp(1));
    let found = story
        .client
        .admin()
        .offset(TOPIC, PartitionIndex(0), first)
        .await;
    assert_eq!(found, Ok(Offset(0)), "{}", story.cluster.log(story.leader));

    story.read_back().await;
    story.assert_recovers().await;
}

/// A follower's last acknowledged entry is corrupted. A power cut also loses the follower's note that this entry was
/// fsynced, so the damage looks like a torn write.
#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_last_entry_is_resent_after_a_power_cut() {
    let mut story = Fixture::begin("torn").await;
    let leader = story.leader;
    let follower = story
        .cluster
        .nodes()
        .into_iter()
        .find(|node| *node != leader)
        .expect("there are three");
    let data_dir = story.cluster.data_dir(follower).to_path_buf();
    let shards = || {
        (0..)
            .map(|shard| data_dir.join(format!("shard-{shard}")))
            .take_while(|dir| dir.exists())
    };

    let read = |name: &str| -> Vec<Vec<u8>> {
        shards()
            .map(|dir| std::fs::read(dir.join(name)).expect("it is there"))
            .collect()
    };

    // The state file is flushed about once a second. Retry until no flush falls between the record and the kill.
    let (floors, segment) = loop {
        let before = read("state");
        story.produce(TOPIC, 1).await;
        eventually_async("the follower's notes", async || read("state") != before).await;

        let state = read("state");
        let floors = read("floors");

        // A smaller entry may also go into the journal, whose replay would repair the damage.
        let producer = story.client.producer(ProducerConfig::default());
        let large = Record::to(TOPIC).value("-".repeat(200 << 10));
        producer.send(large).await.unwrap().await.unwrap();

        eventually_async("the follower's disk to have it", async || {
            read("floors") != floors
        })
        .await;

        // Otherwise the acknowledgement could be lost with the follower, and no acknowledged entry would be missing.
        eventually_async("the leader to have heard so", async || {
            let status = story.client.admin().node_status(leader).await.ok()?;
            let replica = status
                .replicas
                .into_iter()
                .find(|replica| replica.group == story.group.0)?;
            let told = replica
                .followers
                .iter()
                .find(|told| told.node == follower.0)?;
            (told.matched_index == replica.last_index).then_some(())
        })
        .await;

        story.cluster.kill(follower);
        let dir = data_dir.join("groups").join(story.group.to_string());
        if read("state") == state {
            break (floors, dir.join("0000000000000001.segment"));
        }

        story.cluster.start_broker(follower);
    };

    for (dir, bytes) in shards().zip(&floors) {
        let file = std::fs::OpenOptions::new()
            .write(true)
            .open(dir.join("floors"))
            .expect("it is there");
        file.write_all_at(bytes, 0).expect("it can be written");
    }

    let bytes = std::fs::read(&segment).expect("it is there");
    let last = bytes
        .windows(9)
        .rposition(|window| window == b"---------")
        .expect("a record");
    let file = std::fs::OpenOptions::new()
        .write(true)
        .open(&segment)
        .expect("it is there");
    file.write_all_at(b"+", last as u64)
        .expect("it can be written");

    story.cluster.start_broker(follower);
    let end = async |node: NodeId| {
        let status = story.client.admin().node_status(node).await.ok()?;
        let replica = status
            .replicas
            .into_iter()
            .find(|replica| replica.group == story.group.0)?;
        assert_eq!(replica.failure, "", "{}", story.cluster.log(node));
        Some((replica.durable_index, replica.end_offset))
    };

    eventually_async("the follower to have it again", async || {
        let held = end(follower).await?;
        let wanted = end(leader).await?;
        (held == wanted).then_some(())
    })
    .await;

    let log = story.cluster.log(follower);
    assert!(log.contains(&event("log_tail_lost")), "{log}");
}

/// The controller's metadata log is corrupt. A restarted follower needs the corrupt part, so the controller finds the
/// damage and takes its metadata replica offline.
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_with_a_corrupt_metadata_replica_reports_new_topics() {
    let mut cluster = Cluster::start(PROGRAM, "metadata", 3);
    let client = cluster.client().await;
    let metadata = cluster.wait_until_ready(&client, &[]).await;
    let coordinator = NodeId(metadata.coordinator_node.expect("somebody decides"));
    let absent = cluster
        .nodes()
        .into_iter()
        .find(|node| *node != coordinator)
        .expect("there are three");
    cluster.kill(absent);
    client
        .admin()
        .create_topic(&topic("while-it-was-away"))
        .await
        .expect("two are a majority");

    let segment = cluster
        .data_dir(coordinator)
        .join("groups/0/0000000000000001.segment");
    let name = eventually_async("the entry to leave the journal", async || {
        let bytes = std::fs::read(&segment).expect("it is there");
        bytes
            .windows(17)
            .rposition(|window| window == b"while-it-was-away")
    })
    .await;

    let file = std::fs::OpenOptions::new()
        .write(true)
        .open(&segment)
        .expect("it is there");
    file.write_all_at(b"W", name as u64)
        .expect("it can be written");
    cluster.start_broker(absent);
    eventually_async("the closed copy", async || {
        cluster
            .log(coordinator)
            .contains(&event("replica_closed"))
            .then_some(())
    })
    .await;
    assert_reports_new_topics(&cluster, &client, coordinator).await;
}

/// The broker's metadata replica is corrupt and stays offline. The damaged range cannot be fetched from a peer, and the
/// broker requests a full copy only after an election timeout, which this test sets to two minutes.
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_whose_metadata_replica_stays_closed_reports_new_topics() {
    let mut cluster = Cluster::start(PROGRAM, "closed", 3);
    let client = cluster.client().await;
    cluster.wait_until_ready(&client, &[]).await;

    let closed = NodeId(3);
    eventually_async("a copy to lose", async || {
        cluster
            .log(closed)
            .contains(&event("cluster_joined"))
            .then_some(())
    })
    .await;

    cluster.stop(closed);
    std::fs::remove_dir_all(cluster.data_dir(closed).join("groups/0")).expect("it is there");
    cluster.start_with(closed, &["--election-timeout-max-ms=120000"]);
    eventually_async("the closed copy", async || {
        cluster
            .log(closed)
            .contains(&event("replica_closed"))
            .then_some(())
    })
    .await;
    assert_reports_new_topics(&cluster, &client, closed).await;
    assert!(
        !cluster.log(closed).contains(&event("replica_repaired")),
        "the replica must stay closed"
    );
}

fn topic(name: &str) -> NewTopic {
    NewTopic::new(name).partitions(2).replication(1)
}

/// Asserts that the broker `closed`, whose metadata replica is offline, still reports current topics to its clients.
async fn assert_reports_new_topics(cluster: &Cluster, client: &Client, closed: NodeId) {
    // The controller avoids a broker that cannot open partitions once it learns of that. A repair may finish sooner.
    let mut made = 0;
    let later = eventually_async("a topic that is placed elsewhere", async || {
        // A creation that fails may still take effect, so each attempt needs a new name.
        let name = format!("later-{made}");
        made += 1;

        client
            .admin()
            .create_topic(&topic(&name).partitions(6))
            .await
            .ok()?;

        let told = client.admin().cluster(vec![name.clone()]).await.ok()?;
        let partitions = &told.topics.first()?.partitions;
        let is_elsewhere = partitions
            .iter()
            .all(|partition| !partition.replicas.contains(&closed.0));
        let is_repaired = cluster.log(closed).contains(&event("replica_repaired"));
        (partitions.len() == 6 && (is_elsewhere || is_repaired)).then_some(name)
    })
    .await;

    let address = format!("http://{}", cluster.address(closed));
    let there = async |name: &str| {
        let channel = Endpoint::from_shared(address.clone())
            .ok()?
            .connect()
            .await
            .ok()?;
        let mut broker = BrokerClient::new(channel);
        let request = MetadataRequest {
            topics: vec![name.to_owned()],
            ..MetadataRequest::default()
        };
        let told = broker.metadata(request).await.ok()?.into_inner();

        Some(told.topics[0].partitions.len())
    };

    eventually_async("the topic at the broker without a copy", async || {
        (there(&later).await? == 6).then_some(())
    })
    .await;

    // Every acknowledged change must be visible on that broker immediately.
    for round in 0..5 {
        client
            .admin()
            .create_topic(&topic("now"))
            .await
            .expect("a majority agrees");
        assert_eq!(there("now").await, Some(2), "round {round}");

        client
            .admin()
            .delete_topic("now")
            .await
            .expect("it is there");
        assert_eq!(there("now").await, Some(0), "round {round}");
    }

    assert!(
        cluster.process_id(closed).is_some(),
        "the broker keeps running"
    );
}
