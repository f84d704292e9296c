//! Measures how clients are affected by other activity: the deletion of a large topic, and competition for the CPUs.

use std::fs::OpenOptions;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use raftline_client::{Client, NewTopic, ProducerConfig, Record};
use raftline_proto::ids::PartitionIndex;

use crate::cluster::Cluster;

/// Options for deleting a large topic during a fixed-rate load.
#[derive(Clone, Copy, Debug)]
pub struct DeletionOptions {
    /// The topic's partition count. Each partition has a replica on all three brokers.
    pub partitions: u32,
    /// The topic's size on each broker's disk, in MiB.
    pub mib: u64,
    /// The duration of each measurement.
    pub watch: Duration,
    /// The number of pairs of measurements, without and with a deletion.
    pub rounds: u32,
}

/// Measures how deleting a large topic delays writes to another topic. Prints the longest gap between acknowledgements,
/// both without and with a deletion.
///
/// # Errors
/// Fails if a request fails, or if the longest gap with a deletion is more than twice the longest without.
pub async fn measure_deletion(program: &str, deleting: DeletionOptions) -> anyhow::Result<()> {
    let mut cluster = Cluster::start(program, "deleting", 3);
    let client = cluster.client().await;
    cluster.wait_until_ready(&client, &[]).await;
    create(&cluster, &client, PACED, 16).await?;

    let mut quiet = Vec::new();
    let mut beside = Vec::new();
    for round in 0..deleting.rounds {
        let doomed = format!("doomed-{round}");
        create(&cluster, &client, &doomed, deleting.partitions).await?;
        let bytes = (deleting.mib << 20) / u64::from(deleting.partitions);
        let extents = allocate_segments(&cluster, &client, &doomed, bytes).await?;
        quiet.push(longest_gap(&client, deleting.watch, async { Ok(()) }).await?);

        let delete = async {
            tokio::time::sleep(deleting.watch / 4).await;
            client
                .admin()
                .delete_topic(&doomed)
                .await
                .context("the topic is deleted")
        };
        beside.push(longest_gap(&client, deleting.watch, delete).await?);

        let without = quiet[quiet.len() - 1];
        let with = beside[beside.len() - 1];
        println!(
            "round {round}: {extents} segments of {} MiB; longest gap {without:.1?} without, {with:.1?} with the deletion",
            bytes >> 20
        );
    }

    let without = quiet.iter().max().copied();
    let with = beside.iter().max().copied();
    let without = without.unwrap_or_default();
    let with = with.unwrap_or_default();
    let ratio = with.as_secs_f64() / without.as_secs_f64();
    println!("longest gaps: {without:.1?} without, {with:.1?} with: {ratio:.2} times");

    for node in cluster.nodes() {
        cluster.stop(node);
    }

    ensure!(
        ratio <= 2.0,
        "the longest gap is {ratio:.2} times as long beside deletions"
    );

    Ok(())
}

/// Options for loading the brokers while other processes compete for the CPUs.
#[derive(Clone, Copy, Debug)]
pub struct StarvationOptions {
    /// The number of busy loops, which run at the same priority as the brokers and the load.
    pub loops: u32,
    /// The duration of the load.
    pub watch: Duration,
}

/// Prints the number of leader changes under CPU starvation.
///
/// # Errors
/// Fails if a request fails or a leader changed.
pub async fn measure_starvation(program: &str, starved: StarvationOptions) -> anyhow::Result<()> {
    let mut cluster = Cluster::start(program, "starved", 3);
    let client = cluster.client().await;
    cluster.wait_until_ready(&client, &[]).await;
    create(&cluster, &client, PACED, 16).await?;

    let before = terms(&client).await?;
    let loops = (0..starved.loops)
        .map(|_| BusyLoop::start())
        .collect::<Result<Vec<_>, _>>()?;
    let acknowledged = produce_at_full_speed(&client, starved.watch).await?;

    drop(loops);
    let after = terms(&client).await?;
    let changed: u64 = before
        .iter()
        .zip(&after)
        .map(|(before, after)| after - before)
        .sum();

    println!(
        "{} busy loops, {} s: {changed} leader changes over {} partitions, {:.0} records of 1 KiB acknowledged a second",
        starved.loops,
        starved.watch.as_secs(),
        before.len(),
        acknowledged / starved.watch.as_secs_f64()
    );

    for node in cluster.nodes() {
        cluster.stop(node);
    }
    ensure!(changed == 0, "{changed} leaders changed");

    Ok(())
}

const PACED: &str = "paced";
const RECORD_BYTES: usize = 1024;

/// The interval between records of the fixed-rate load.
const PACE: Duration = Duration::from_millis(2);

/// The maximum number of unacknowledged records in the full-speed load.
const IN_FLIGHT: usize = 20_000;

async fn create(
    cluster: &Cluster,
    client: &Client,
    name: &str,
    partitions: u32,
) -> anyhow::Result<()> {
    let topic = NewTopic::new(name).partitions(partitions).replication(3);
    client.admin().create_topic(&topic).await?;
    cluster.wait_until_ready(client, &[name]).await;
    Ok(())
}

/// Allocates `bytes` of disk space to each of a topic's segments on every broker. Returns the number of segments.
async fn allocate_segments(
    cluster: &Cluster,
    client: &Client,
    topic: &str,
    bytes: u64,
) -> anyhow::Result<u32> {
    let metadata = client.admin().cluster(vec![topic.to_owned()]).await?;
    let mut count = 0;
    for partition in metadata.topics.iter().flat_map(|topic| &topic.partitions) {
        for node in cluster.nodes() {
            let folder = cluster
                .data_dir(node)
                .join("groups")
                .join(partition.group.to_string());

            for entry in std::fs::read_dir(&folder)? {
                let path = entry?.path();
                if path
                    .extension()
                    .is_some_and(|extension| extension == "segment")
                {
                    reserve(&path, bytes)?;
                    count += 1;
                }
            }
        }
    }

    Ok(count)
}

fn reserve(path: &Path, bytes: u64) -> anyhow::Result<()> {
    let file = OpenOptions::new().write(true).open(path)?;
    rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, bytes)
        .with_context(|| format!("{}: failed to allocate {bytes} bytes", path.display()))
}

/// Runs the future `beside` while producing at a fixed rate, and returns the longest time between two acknowledgements.
async fn longest_gap(
    client: &Client,
    watch: Duration,
    beside: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<Duration> {
    let producer = client.producer(ProducerConfig::default().linger(Duration::ZERO));
    let value = vec![b'x'; RECORD_BYTES];
    let begun = wall_clock();
    let last = Arc::new(AtomicU64::new(0));
    let longest = Arc::new(AtomicU64::new(0));
    let load = async {
        let mut pace = tokio::time::interval(PACE);
        for partition in (0..16).cycle().map(PartitionIndex) {
            pace.tick().await;
            if begun.elapsed() >= watch {
                break;
            }

            let ticket = producer
                .send(Record::to(PACED).partition(partition).value(value.clone()))
                .await?;
            let last = Arc::clone(&last);
            let longest = Arc::clone(&longest);

            tokio::spawn(async move {
                if ticket.await.is_ok() {
                    let now = u64::try_from(begun.elapsed().as_micros()).unwrap_or(u64::MAX);
                    let before = last.fetch_max(now, Ordering::Relaxed);
                    longest.fetch_max(now.saturating_sub(before), Ordering::Relaxed);
                }
            });
        }

        anyhow::Ok(())
    };
    let (loaded, done) = tokio::join!(load, beside);

    loaded?;
    done?;
    producer.close().await?;
    Ok(Duration::from_micros(longest.load(Ordering::Relaxed)))
}

/// Produces at full speed for `watch`, and returns the number of acknowledged records.
async fn produce_at_full_speed(client: &Client, watch: Duration) -> anyhow::Result<f64> {
    let producer = client.producer(ProducerConfig::default());
    let value = vec![b'x'; RECORD_BYTES];
    let begun = wall_clock();
    let slots = Arc::new(tokio::sync::Semaphore::new(IN_FLIGHT));
    let acknowledged = Arc::new(AtomicU64::new(0));
    let refused = Arc::new(AtomicBool::new(false));

    for partition in (0..16).cycle().map(PartitionIndex) {
        if begun.elapsed() >= watch {
            break;
        }

        let slot = Arc::clone(&slots).acquire_owned().await?;
        let ticket = producer
            .send(Record::to(PACED).partition(partition).value(value.clone()))
            .await?;
        let acknowledged = Arc::clone(&acknowledged);
        let refused = Arc::clone(&refused);

        tokio::spawn(async move {
            match ticket.await {
                Ok(_) => drop(acknowledged.fetch_add(1, Ordering::Relaxed)),
                Err(_) => refused.store(true, Ordering::Relaxed),
            }
            drop(slot);
        });
    }

    producer.close().await?;
    ensure!(
        !refused.load(Ordering::Relaxed),
        "a record was permanently rejected"
    );

    let count = acknowledged.load(Ordering::Relaxed);
    Ok(f64::from(u32::try_from(count).unwrap_or(u32::MAX)))
}

/// Returns the Raft term of each partition of the topic that the load writes to.
async fn terms(client: &Client) -> anyhow::Result<Vec<u64>> {
    let metadata = client.admin().cluster(vec![PACED.to_owned()]).await?;
    Ok(metadata
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .map(|partition| partition.term)
        .collect())
}

/// A process that spins on a CPU until this value is dropped.
struct BusyLoop(Child);

impl BusyLoop {
    fn start() -> std::io::Result<Self> {
        let mut command = Command::new("sh");
        command.args(["-c", "while :; do :; done"]);
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        command.spawn().map(Self)
    }
}

impl Drop for BusyLoop {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

#[allow(clippy::disallowed_methods, reason = "it measures a real cluster")]
fn wall_clock() -> Instant {
    Instant::now()
}
