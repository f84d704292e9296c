//! On a full disk, writes are rejected with a clear error and reads continue. Writes resume once space is freed.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use raftline_client::descriptions::ConsumerGroupMember;
use raftline_client::{
    AutoCommit, Client, ConsumerConfig, GroupConsumer, GroupConsumerConfig, NewTopic,
    ProducerConfig, Record, StartAt, TopicPartition,
};
use raftline_proto::ids::{Offset, PartitionIndex};
use raftline_tests::cluster::{Cluster, TEST_TIMEOUT};
use raftline_tests::{event, skipped};
use raftline_wait::{eventually, eventually_async};
use tempfile::TempDir;

use crate::PROGRAM;

const TOPIC: &str = "filled";

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_rejects_writes_but_serves_reads() {
    let dir = TempDir::with_prefix("raftline-full-disk-").expect("a temporary directory");
    let Some(disk) = SmallDisk::mount(dir.path(), 96) else {
        skipped("this user may not mount a tmpfs; the simulator fills its disks in any case");
        return;
    };

    let (_cluster, client) = cluster_on(&disk, "full-disk", "16MiB").await;
    write(&client, "before", TEST_TIMEOUT)
        .await
        .expect("there is room");

    let filler = disk.fill();
    let refusal = write_until_rejected(&client).await;
    assert!(
        refusal.to_lowercase().contains("disk"),
        "the refusal says why: {refusal}"
    );
    assert_eq!(
        read(&client).await.first().map(String::as_str),
        Some("before"),
        "reads go on"
    );

    std::fs::remove_file(&filler).expect("the filler goes");
    write(&client, "after", TEST_TIMEOUT)
        .await
        .expect("there is room again");

    let found = read(&client).await;
    assert_eq!(found.last().map(String::as_str), Some("after"));
    assert_eq!(found.iter().filter(|value| *value == "before").count(), 1);
}

/// Every segment keeps half of its records, and those halves together exceed the free space.
#[tokio::test(flavor = "multi_thread")]
async fn compaction_frees_a_disk_that_its_topic_has_filled() {
    let dir = TempDir::with_prefix("raftline-compacted-").expect("a temporary directory");
    let Some(disk) = SmallDisk::mount(dir.path(), 160) else {
        skipped("this user may not mount a tmpfs");
        return;
    };

    let extra = ["--disk-reserve", "16MiB", "--cleanup-interval-ms", "100"];
    let mut cluster = Cluster::prepare(PROGRAM, "compacted", 1, disk.path(), &extra);
    cluster.start_all();
    let client = cluster.client().await;
    cluster.wait_until_ready(&client, &[]).await;

    let topic = NewTopic::new(TOPIC)
        .partitions(1)
        .config("segment.bytes", "1048576");
    client
        .admin()
        .create_topic(&topic)
        .await
        .expect("a topic is created");
    cluster.wait_until_ready(&client, &[TOPIC]).await;

    let producer = client.producer(ProducerConfig::default());
    for nth in 0..600 {
        let key = if nth % 2 == 0 { nth } else { 1 };
        let record = Record::to(TOPIC)
            .key(key.to_string())
            .value(vec![b'x'; 100_000]);
        producer
            .send(record)
            .await
            .expect("queued")
            .await
            .expect("there is room");
    }

    let filler = disk.path().join("filler");
    let free_bytes = usize::try_from(disk.free_bytes()).expect("a small disk");
    std::fs::write(&filler, vec![1; free_bytes - (14 << 20)]).expect("room for the filler");
    write_until_rejected(&client).await;

    let set = BTreeMap::from([("cleanup.policy".to_owned(), "compact".to_owned())]);
    client
        .admin()
        .alter_topic(TOPIC, set, Vec::new())
        .await
        .expect("altered");

    eventually("the compaction to free the old values", || {
        disk.free_bytes() > 38 << 20
    });
    let record = Record::to(TOPIC).key("after").value("x");
    producer
        .send(record)
        .await
        .expect("queued")
        .await
        .expect("there is room again");
}

#[tokio::test(flavor = "multi_thread")]
async fn health_names_a_compaction_that_keeps_failing() {
    let dir = TempDir::with_prefix("raftline-uncompacted-").expect("a temporary directory");
    let Some(disk) = SmallDisk::mount(dir.path(), 160) else {
        skipped("this user may not mount a tmpfs");
        return;
    };

    let extra = ["--disk-reserve", "16MiB", "--cleanup-interval-ms", "100"];
    let mut cluster = Cluster::prepare(PROGRAM, "uncompacted", 1, disk.path(), &extra);
    cluster.start_all();
    let client = cluster.client().await;
    cluster.wait_until_ready(&client, &[]).await;
    client
        .admin()
        .create_topic(&NewTopic::new(TOPIC).partitions(1))
        .await
        .expect("a topic is created");
    cluster.wait_until_ready(&client, &[TOPIC]).await;

    // One segment, whose records all stay.
    let producer = client.producer(ProducerConfig::default());
    for nth in 0..200 {
        let record = Record::to(TOPIC)
            .key(nth.to_string())
            .value(vec![b'x'; 100_000]);
        producer
            .send(record)
            .await
            .expect("queued")
            .await
            .expect("there is room");
    }

    let filler = disk.path().join("filler");
    let free_bytes = usize::try_from(disk.free_bytes()).expect("a small disk");
    std::fs::write(&filler, vec![1; free_bytes - (30 << 20)]).expect("room for the filler");
    let set = BTreeMap::from([("cleanup.policy".to_owned(), "compact".to_owned())]);
    client
        .admin()
        .alter_topic(TOPIC, set, Vec::new())
        .await
        .expect("altered");

    let is_named = async || {
        let status = client
            .admin()
            .node_status(cluster.nodes()[0])
            .await
            .expect("a status");
        let mut warnings = status.health.into_iter().flat_map(|health| health.warnings);
        warnings.any(|warning| warning.contains("compaction of filled/0"))
    };
    eventually_async("the warning", async || is_named().await).await;

    std::fs::remove_file(&filler).expect("the filler goes");
    eventually_async("the warning to end", async || !is_named().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_start_on_a_completely_full_disk() {
    let dir = TempDir::with_prefix("raftline-no-room-").expect("a temporary directory");
    let Some(disk) = SmallDisk::mount(dir.path(), 96) else {
        skipped("this user may not mount a tmpfs");
        return;
    };
    restart_on_full_disk(&disk, "no-room", Starts::Together).await;
}

/// On a file system with reserved blocks, root can still write after the file system reports that no space is
/// available.
#[tokio::test(flavor = "multi_thread")]
async fn brokers_start_on_a_full_disk_with_blocks_reserved_for_root() {
    let dir = TempDir::with_prefix("raftline-last-part-").expect("a temporary directory");
    let Some(disk) = SmallDisk::mount_with_root_reserve(dir.path(), 160) else {
        skipped("this user may not mount a file system");
        return;
    };
    // A broker briefly allocates all reserved blocks to measure them. These three share a disk, so start them in turn.
    restart_on_full_disk(&disk, "last-part", Starts::InTurn).await;
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Starts {
    Together,
    InTurn,
}

async fn restart_on_full_disk(disk: &SmallDisk, name: &str, starts: Starts) {
    let (mut cluster, client) = cluster_on(disk, name, "8MiB").await;
    write(&client, "before", TEST_TIMEOUT)
        .await
        .expect("there is room");

    // Repeat, to check that the spare space used by one start is reserved again for the next.
    let filler = disk.path().join("filler");
    for _ in 0..3 {
        fill_completely(&filler);

        // Brokers may free some space in the meantime.
        eventually("the disk to be full", || {
            fill_completely(&filler);
            disk.free_bytes() == 0
        });
        cluster.kill_all();

        for node in cluster.nodes() {
            let started =
                |cluster: &Cluster| cluster.log(node).matches(&event("broker_started")).count();
            let before = started(&cluster);
            cluster.start_broker(node);
            if starts == Starts::InTurn {
                eventually_async("the broker to start", async || started(&cluster) > before).await;
            }
        }

        let client = cluster.client().await;
        cluster.wait_until_ready(&client, &[TOPIC]).await;
        assert_eq!(read(&client).await, ["before"]);
    }

    std::fs::remove_file(&filler).expect("the filler goes");
    write(&client, "after", TEST_TIMEOUT)
        .await
        .expect("there is room again");
    assert_eq!(
        read(&client).await.last().map(String::as_str),
        Some("after")
    );
}

/// A broker's diagnostic log may be on the full disk. Writes to it then fail just when the broker has the most to
/// report.
#[tokio::test(flavor = "multi_thread")]
async fn brokers_keep_running_when_their_log_file_cannot_be_written() {
    let dir = TempDir::with_prefix("raftline-unheard-").expect("a temporary directory");
    let mut cluster = Cluster::prepare(PROGRAM, "unheard", 3, dir.path(), &[]);
    for node in cluster.nodes() {
        cluster.log_to(node, Path::new("/dev/full"));
    }
    cluster.start_all();

    let client = cluster.client().await;
    let topic = NewTopic::new(TOPIC).partitions(1).replication(3);
    client
        .admin()
        .create_topic(&topic)
        .await
        .expect("a topic is created");
    write(&client, "unheard", TEST_TIMEOUT)
        .await
        .expect("it is taken");
    assert_eq!(read(&client).await, ["unheard"]);

    for node in cluster.nodes() {
        assert!(cluster.stop(node).success(), "a clean stop of node {node}");
    }
}

/// One broker has a full disk, a second broker restarts, and the third is killed. The first two must still form a
/// majority.
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_with_a_full_disk_accepts_a_restarted_peer() {
    let dir = TempDir::with_prefix("raftline-one-full-").expect("a temporary directory");
    let mut cluster = Cluster::prepare(
        PROGRAM,
        "one-full",
        3,
        dir.path(),
        &["--disk-reserve", "8MiB"],
    );
    let [first, second, third] = cluster.nodes()[..] else {
        panic!("three brokers")
    };

    std::fs::create_dir_all(cluster.data_dir(third)).expect("made");
    let Some(disk) = SmallDisk::mount(cluster.data_dir(third), 64) else {
        skipped("this user may not mount a tmpfs");
        return;
    };

    cluster.start_all();
    let client = cluster.client().await;
    cluster.wait_until_ready(&client, &[]).await;

    let topic = NewTopic::new(TOPIC).partitions(1).replication(3);
    client
        .admin()
        .create_topic(&topic)
        .await
        .expect("a topic is created");
    write(&client, "before", TEST_TIMEOUT)
        .await
        .expect("there is room");

    // The write needed only two brokers, and a replica cannot create its log on a full disk.
    eventually_async("the third broker to have the record", async || {
        let replicas = client.admin().node_status(third).await.ok()?.replicas;
        replicas
            .iter()
            .find(|replica| replica.topic == TOPIC && replica.high_watermark == 1)
            .map(drop)
    })
    .await;

    eventually("the disk to be full", || {
        fill_completely(&disk.path().join("filler"));
        disk.free_bytes() == 0
    });
    cluster.kill(second);
    cluster.start_broker(second);
    eventually_async("the two to be connected again", async || {
        let peers = client.admin().node_status(third).await.ok()?.peers;
        peers
            .iter()
            .find(|peer| peer.node == second.0 && peer.connected)
            .map(drop)
    })
    .await;

    cluster.kill(first);
    assert_eq!(read(&client).await, ["before"]);
    cluster.kill_all();
}

/// Another program fills the disk while the brokers run. The operator must still be able to free space.
#[tokio::test(flavor = "multi_thread")]
async fn topics_can_be_altered_and_deleted_on_a_completely_full_disk() {
    let dir = TempDir::with_prefix("raftline-last-byte-").expect("a temporary directory");
    let Some(disk) = SmallDisk::mount(dir.path(), 96) else {
        skipped("this user may not mount a tmpfs");
        return;
    };

    let (mut cluster, client) = cluster_on(&disk, "last-byte", "8MiB").await;
    write(&client, "before", TEST_TIMEOUT)
        .await
        .expect("there is room");

    let filler = disk.path().join("filler");
    eventually("the disk to be full", || {
        fill_completely(&filler);
        disk.free_bytes() == 0
    });

    // Make more changes than fit into the metadata log's preallocated space.
    for change in 0..400 {
        let set = BTreeMap::from([(
            "retention.ms".to_owned(),
            (1_000_000_000 + change).to_string(),
        )]);
        let altered = client.admin().alter_topic(TOPIC, set, Vec::new()).await;
        altered.unwrap_or_else(|error| panic!("change {change}: {error}"));
    }

    for node in cluster.nodes() {
        cluster.kill(node);
        cluster.start_broker(node);
        cluster.wait_until_ready(&client, &[TOPIC]).await;
        assert_eq!(read(&client).await, ["before"]);
    }

    client
        .admin()
        .delete_topic(TOPIC)
        .await
        .expect("that makes room");
}

/// Starts a cluster on `disk`, and creates the topic.
async fn cluster_on(disk: &SmallDisk, name: &str, reserve: &str) -> (Cluster, Client) {
    let extra = ["--disk-reserve", reserve, "--default-segment-bytes", "1MiB"];
    let mut cluster = Cluster::prepare(PROGRAM, name, 3, disk.path(), &extra);
    cluster.start_all();

    let client = cluster.client().await;
    cluster.wait_until_ready(&client, &[]).await;
    let topic = NewTopic::new(TOPIC).partitions(1).replication(3);
    client
        .admin()
        .create_topic(&topic)
        .await
        .expect("a topic is created");

    cluster.wait_until_ready(&client, &[TOPIC]).await;
    (cluster, client)
}

/// Appends to `path` until the disk has no free byte.
fn fill_completely(path: &Path) {
    use std::io::Write;
    let mut file = std::fs::OpenOptions::new()
        .create(true)
        .append(true)
        .open(path)
        .expect("a file");
    for bytes in [1 << 20, 4096, 1] {
        while file.write_all(&vec![1; bytes]).is_ok() {}
    }
}

/// While the group coordinator cannot write, a member keeps consuming and keeps its assignment. It commits later.
#[tokio::test(flavor = "multi_thread")]
async fn a_group_keeps_consuming_on_a_full_disk() {
    let dir = TempDir::with_prefix("raftline-full-disk-").expect("a temporary directory");
    let Some(disk) = SmallDisk::mount(dir.path(), 128) else {
        skipped("this user may not mount a tmpfs; the simulator fills its disks in any case");
        return;
    };

    let (cluster, client) = cluster_on(&disk, "full-disk-group", "16MiB").await;
    for number in 0..RECORDS {
        write(&client, &number.to_string(), TEST_TIMEOUT)
            .await
            .expect("there is room");
    }

    let config = GroupConsumerConfig::default()
        .auto_commit(AutoCommit::Every(Duration::from_millis(500)))
        .heartbeat_interval_max(Duration::from_millis(500));
    let mut consumer = client.group_consumer("readers", [TOPIC], config);
    let first = RECORDS / 4;
    assert_reads(&mut consumer, 0..first).await;

    consumer.commit().await.expect("there is room");
    let before = members_now(&client).await;

    let filler = disk.fill();
    write_until_rejected(&client).await;

    // Each broker checks its free space once a second, and the coordinator's broker may be the last to notice.
    for node in cluster.nodes() {
        eventually_async("the broker to see that its disk is full", async || {
            let condition = client.admin().node_status(node).await.ok()?.condition?;
            condition.disk_full.then_some(())
        })
        .await;
    }

    assert_reads(&mut consumer, first..2 * first).await;
    consumer
        .commit()
        .await
        .expect_err("the coordinator cannot write");
    assert_reads(&mut consumer, 2 * first..3 * first).await;
    assert_eq!(
        committed(&client).await,
        Some(Offset(first)),
        "the last successful commit is returned"
    );
    assert_eq!(
        members_now(&client).await,
        before,
        "the members and assignments are unchanged"
    );

    for node in cluster.nodes() {
        assert!(
            !cluster.log(node).contains(&event("state_reloading")),
            "node {node}: {}",
            cluster.log(node)
        );
    }

    std::fs::remove_file(&filler).expect("the filler goes");
    assert_reads(&mut consumer, 3 * first..RECORDS).await;

    eventually_async("a commit to succeed", async || consumer.commit().await).await;
    assert_eq!(committed(&client).await, Some(Offset(RECORDS)));
    assert_eq!(
        members_now(&client).await,
        before,
        "it is still the same member"
    );
}

/// Asserts that the next records are exactly `numbers`.
async fn assert_reads(consumer: &mut GroupConsumer, numbers: std::ops::Range<u64>) {
    for number in numbers {
        let next = tokio::time::timeout(TEST_TIMEOUT, consumer.next());
        let record = next.await.expect("it reads on").expect("a record");
        assert_eq!(record.value.as_deref(), Some(number.to_string().as_bytes()));
    }
}

/// Returns the consumer group's members with their epochs and assignments. The coordinator's id is left out, because it
/// may change as brokers notice the full disk at different times.
async fn members_now(client: &Client) -> Vec<ConsumerGroupMember> {
    client
        .admin()
        .group_members("readers")
        .await
        .expect("a group")
        .members
}

/// Returns the group's committed offset.
async fn committed(client: &Client) -> Option<Offset> {
    let partition = TopicPartition::new(TOPIC, PartitionIndex(0));
    let found = client
        .admin()
        .committed_offsets("readers", &[partition])
        .await
        .expect("offsets are told");
    found[0].offset.map(Offset)
}

const RECORDS: u64 = 40;

/// The free space that the test leaves on a filled disk. It is a quarter of the free space that brokers reserve.
/// Produce requests stop at the reserve and group coordinators stop writing at half of it, so both are affected.
const LEFT_BYTES: u64 = 4 << 20;

/// Produces until a write is rejected, and returns the error. Brokers check their free space about once a second. A
/// timeout on a busy machine does not count as a rejection.
async fn write_until_rejected(client: &Client) -> String {
    eventually_async("the full disk to reject a write", async || {
        let result = write(client, "meanwhile", Duration::from_secs(2)).await;
        result
            .err()
            .filter(|refusal| !refusal.contains("the broker did not answer"))
    })
    .await
}

async fn write(client: &Client, value: &str, patience: Duration) -> Result<(), String> {
    let config = ProducerConfig::default().delivery_timeout(patience);
    let producer = client.producer(config);
    let record = Record::to(TOPIC)
        .partition(PartitionIndex(0))
        .value(value.to_owned());
    let ticket = producer
        .send(record)
        .await
        .map_err(|error| error.to_string())?;
    let settled = ticket.await.map(drop).map_err(|error| error.to_string());

    // The ticket has already reported any failure.
    let _ = producer.close().await;
    settled
}

/// Returns the values of all committed records.
async fn read(client: &Client) -> Vec<String> {
    let end = client
        .admin()
        .offset(TOPIC, PartitionIndex(0), StartAt::End)
        .await
        .expect("reads go on");
    let mut consumer = client.consumer(ConsumerConfig::default());
    consumer.assign(TOPIC, PartitionIndex(0), StartAt::Start);

    let mut values = Vec::new();
    while (values.len() as u64) < end.0 {
        let record = tokio::time::timeout(TEST_TIMEOUT, consumer.next())
            .await
            .expect("reads go on")
            .expect("a record");
        values.push(String::from_utf8(record.value.expect("a value").to_vec()).expect("text"));
    }

    values
}

/// A small file system that is unmounted on drop, after the brokers have exited.
struct SmallDisk {
    path: PathBuf,
}

impl SmallDisk {
    /// Mounts a tmpfs, or returns `None` if this user may not mount.
    fn mount(path: &Path, mebibytes: u32) -> Option<Self> {
        let options = format!("size={mebibytes}m");
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &options, "tmpfs"])
            .arg(path)
            .output();
        let mounted = mounted.is_ok_and(|output| output.status.success());
        mounted.then(|| Self {
            path: path.to_owned(),
        })
    }

    /// Mounts an ext4 image in which a tenth of the blocks is reserved for root.
    fn mount_with_root_reserve(root: &Path, mebibytes: u64) -> Option<Self> {
        let image = root.join("image");
        let path = root.join("disk");
        std::fs::create_dir(&path).expect("a mount point");

        let file = std::fs::File::create(&image).expect("an image");
        file.set_len(mebibytes << 20).expect("a sparse file");
        let run = |program: &str, options: &[&str], paths: &[&Path]| {
            let output = Command::new(program).args(options).args(paths).output();
            output.is_ok_and(|output| output.status.success())
        };
        let mounted = run("mkfs.ext4", &["-q", "-F", "-m", "10"], &[&image])
            && run("mount", &["-o", "loop"], &[&image, &path]);
        mounted.then_some(Self { path })
    }

    fn path(&self) -> &Path {
        &self.path
    }

    /// Fills the disk until its free space is below the amount that brokers reserve. Returns the path of the filler
    /// file.
    fn fill(&self) -> PathBuf {
        let filler = self.path.join("filler");
        let room = self.free_bytes().saturating_sub(LEFT_BYTES);
        std::fs::write(
            &filler,
            vec![1; usize::try_from(room).expect("a small disk")],
        )
        .expect("room for the filler");
        filler
    }

    fn free_bytes(&self) -> u64 {
        let facts = rustix::fs::statvfs(&self.path).expect("a mounted file system");
        facts.f_bavail * facts.f_frsize
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg(&self.path).output();
    }
}
