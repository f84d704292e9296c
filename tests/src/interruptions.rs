//! Measures how long clients wait when a broker fails: the longest time for which any partition acknowledges nothing
//! (docs/failures.md).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context;
use raftline_client::{Client, NewTopic, ProducerConfig, Record};
use raftline_proto::ids::{NodeId, PartitionIndex};

use crate::cluster::Cluster;

/// A failure that is injected into the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Interruption {
    Nothing,
    /// One broker shuts down gracefully, as in a rolling restart.
    Stop,
    Kill,
    /// One broker is suspended for [`PAUSE`].
    Pause,
    /// All brokers are killed and restarted immediately.
    KillAll,
}

const FAULTS: [Interruption; 5] = [
    Interruption::Nothing,
    Interruption::Stop,
    Interruption::Kill,
    Interruption::Pause,
    Interruption::KillAll,
];

const TOPIC: &str = "interrupted";
const PARTITIONS: u32 = 8;

/// The interval between two records of the load. With it, each partition gets a record every 16 ms.
const PACE: Duration = Duration::from_millis(2);

const PAUSE: Duration = Duration::from_secs(8);

/// The duration of the load around one failure.
const WATCH: Duration = Duration::from_secs(12);

/// Injects each kind of failure `rounds` times, and prints the shortest and longest interruption.
///
/// # Errors
/// Fails if a request fails or a record is permanently rejected.
pub async fn measure(program: &str, rounds: u32) -> anyhow::Result<()> {
    let mut cluster = Cluster::start(program, "interrupted", 3);
    let client = cluster.client().await;
    cluster.wait_until_ready(&client, &[]).await;

    let topic = NewTopic::new(TOPIC).partitions(PARTITIONS).replication(3);
    client.admin().create_topic(&topic).await?;
    for fault in FAULTS {
        let mut gaps = Vec::new();
        for _ in 0..rounds {
            cluster.wait_until_ready(&client, &[TOPIC]).await;
            gaps.push(longest_gap(&mut cluster, &client, fault).await?);
        }

        let least = gaps.iter().min();
        let most = gaps.iter().max();
        println!(
            "{fault:?}: partitions go without acknowledgements for {:.2?} to {:.2?}",
            least.context("no rounds")?,
            most.context("no rounds")?
        );
    }

    for node in cluster.nodes() {
        cluster.stop(node);
    }
    Ok(())
}

async fn longest_gap(
    cluster: &mut Cluster,
    client: &Client,
    fault: Interruption,
) -> anyhow::Result<Duration> {
    let producer = client.producer(ProducerConfig::default().linger(Duration::ZERO));
    let begun = wall_clock();
    let last: Arc<Vec<AtomicU64>> = Arc::new((0..PARTITIONS).map(|_| AtomicU64::new(0)).collect());
    let longest = Arc::new(AtomicU64::new(0));
    let found = Arc::clone(&longest);

    // The load needs its own task, because waiting for a broker process blocks this thread.
    let load = tokio::spawn(async move {
        let mut pace = tokio::time::interval(PACE);
        let mut tickets = Vec::new();
        for partition in (0..PARTITIONS).cycle() {
            pace.tick().await;
            if begun.elapsed() >= WATCH {
                break;
            }

            let record = Record::to(TOPIC)
                .partition(PartitionIndex(partition))
                .value("a record");
            let ticket = producer.send(record).await?;
            let last = Arc::clone(&last);
            let longest = Arc::clone(&longest);

            tickets.push(tokio::spawn(async move {
                ticket.await?;
                let now = u64::try_from(begun.elapsed().as_micros()).unwrap_or(u64::MAX);
                let before = last[partition as usize].fetch_max(now, Ordering::Relaxed);
                longest.fetch_max(now.saturating_sub(before), Ordering::Relaxed);
                anyhow::Ok(())
            }));
        }

        for ticket in tickets {
            ticket.await?.context("a record was permanently rejected")?;
        }
        producer.close().await?;
        anyhow::Ok(())
    });

    inject(cluster, client, fault).await?;
    load.await??;
    Ok(Duration::from_micros(found.load(Ordering::Relaxed)))
}

/// Injects `fault` into the leader of partition 0, then brings all brokers back.
async fn inject(cluster: &mut Cluster, client: &Client, fault: Interruption) -> anyhow::Result<()> {
    tokio::time::sleep(WATCH / 12).await;
    let victim = leader(client).await?;
    match fault {
        Interruption::Nothing => {}
        Interruption::Stop => {
            cluster.stop(victim);
            cluster.start_broker(victim);
        }
        Interruption::Kill => {
            cluster.kill(victim);
            tokio::time::sleep(WATCH / 3).await;
            cluster.start_broker(victim);
        }
        Interruption::Pause => {
            cluster.pause(victim);
            tokio::time::sleep(PAUSE).await;
            cluster.resume(victim);
        }
        Interruption::KillAll => {
            cluster.kill_all();
            cluster.start_all();
        }
    }

    Ok(())
}

async fn leader(client: &Client) -> anyhow::Result<NodeId> {
    let metadata = client.admin().cluster(vec![TOPIC.to_owned()]).await?;
    let partition = metadata
        .topics
        .first()
        .and_then(|topic| topic.partitions.first());
    partition
        .and_then(|partition| partition.leader_node)
        .map(NodeId)
        .context("partition 0 has no leader")
}

#[allow(clippy::disallowed_methods, reason = "it measures a real cluster")]
fn wall_clock() -> Instant {
    Instant::now()
}
