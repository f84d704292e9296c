//! Tests a rolling upgrade under load. Brokers are upgraded one by one, rolled back, and upgraded again. The cluster's
//! feature level is then raised, after which an older version that does not support that level must refuse to start. No
//! acknowledged record may be lost, duplicated or reordered.

mod admin_calls;
mod mixed_cluster;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, ensure};
use raftline_client::{
    Client, ConsumerConfig, NewTopic, ProducerConfig, Record, StartAt, TopicPartition,
};
use raftline_proto::ids::{NodeId, Offset, PartitionIndex};
use raftline_shard::limits::FEATURE_LEVEL_MAX;
use raftline_wait::eventually_async;

use crate::cluster::{Cluster, TEST_TIMEOUT};

const TOPIC: &str = "upgraded";

/// The interval between two records.
const PACE: Duration = Duration::from_millis(2);

/// The number of consumer groups, enough for each broker to coordinate some.
const GROUPS: u32 = 12;

/// The number of records written between two broker restarts.
const RECORDS_PER_STEP: u64 = 500;

/// Upgrades a cluster from the `raftline` binary `before` to `program`, and checks a cluster of both.
///
/// # Errors
/// Fails if a request fails, or a record is lost, duplicated or reordered.
pub async fn run(program: &Path, before: &Path) -> anyhow::Result<()> {
    mixed_cluster::run(program, before).await?;
    upgrade_under_load(program, before).await
}

async fn upgrade_under_load(program: &Path, before: &Path) -> anyhow::Result<()> {
    let mut cluster = Cluster::start(
        before.to_str().context("a path that is not text")?,
        "versions",
        3,
    );
    let client = cluster.client().await;
    cluster.wait_until_ready(&client, &[]).await;

    let topic = NewTopic::new(TOPIC).partitions(1).replication(3);
    client.admin().create_topic(&topic).await?;
    cluster.wait_until_ready(&client, &[TOPIC]).await;

    let raises_level = client
        .admin()
        .node_status(NodeId(1))
        .await?
        .feature_level_max
        < FEATURE_LEVEL_MAX;

    let stop = Arc::new(AtomicBool::new(false));
    let written = Arc::new(AtomicU64::new(0));
    let load = tokio::spawn(produce_until_stopped(
        client.clone(),
        Arc::clone(&stop),
        Arc::clone(&written),
    ));

    // Upgrade, roll back and upgrade again, starting with a different broker each time.
    for (next, order) in [
        (program, [1, 2, 3]),
        (before, [3, 1, 2]),
        (program, [2, 3, 1]),
    ] {
        for node in order.map(NodeId) {
            cluster.stop(node);
            cluster.set_program(next);
            cluster.start_broker(node);
            wait_until_in_sync(&cluster, &client, node).await;

            let enough = written.load(Ordering::Relaxed) + RECORDS_PER_STEP;
            eventually_async("the load", async || {
                (written.load(Ordering::Relaxed) >= enough).then_some(())
            })
            .await;
            check_groups(&client, written.load(Ordering::Relaxed)).await?;
            println!("broker {node} runs {}", next.display());

            if raises_level && (next == before || node.0 != order[2]) {
                let finalized = client
                    .admin()
                    .finalize_upgrade(Some(FEATURE_LEVEL_MAX))
                    .await;
                ensure!(
                    finalized.is_err(),
                    "finalized with an older broker in the cluster"
                );
            }
        }
    }

    // Finalizing has no effect until the last broker has reported its supported level.
    let finalize = async || {
        client
            .admin()
            .finalize_upgrade(None)
            .await
            .ok()
            .filter(|level| *level == FEATURE_LEVEL_MAX)
    };
    let level = eventually_async("the upgrade to be finalized", finalize).await;

    println!("finalized: feature level {level}");

    if raises_level {
        check_old_version_refuses(&mut cluster, NodeId(3), before).await?;
        cluster.set_program(program);
    } else {
        println!("both versions have this feature level, so a broker can still go back");
        cluster.stop(NodeId(3));
        cluster.set_program(before);
    }

    cluster.start_all();
    wait_until_in_sync(&cluster, &client, NodeId(3)).await;
    stop.store(true, Ordering::Relaxed);
    load.await??;

    let written = written.load(Ordering::Relaxed);
    check(&client, written).await?;
    println!("{written} records were acknowledged: each is there once, and in order");
    Ok(())
}

/// Commits and fetches offsets for all consumer groups, which exercises every broker as a group coordinator.
async fn check_groups(client: &Client, offset: u64) -> anyhow::Result<()> {
    let partition = TopicPartition {
        topic: TOPIC.into(),
        partition: PartitionIndex(0),
    };

    for group in 0..GROUPS {
        let group = format!("group-{group}");
        client
            .admin()
            .commit_offsets(
                &group,
                &BTreeMap::from([(partition.clone(), Offset(offset))]),
            )
            .await?;

        let found = client.admin().committed_offsets(&group, &[]).await?;
        let found: Vec<_> = found.iter().map(|found| found.offset).collect();
        ensure!(
            found == [Some(offset)],
            "{offset} was committed for {group}, found {found:?}"
        );
    }

    let listed = client.admin().groups(Vec::new(), Vec::new()).await?;
    ensure!(
        listed.len() == GROUPS as usize,
        "{GROUPS} groups have offsets, listed are {listed:?}"
    );

    Ok(())
}

/// Waits until the restarted broker is in sync again, as an operator would before stopping the next one.
async fn wait_until_in_sync(cluster: &Cluster, client: &Client, started: NodeId) {
    eventually_async("the broker to catch up", async || {
        client.admin().node_status(started).await.ok()?;
        let metadata = cluster.wait_until_ready(client, &[TOPIC]).await;
        let mut partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
        partitions
            .all(|partition| partition.in_sync.len() == partition.replicas.len())
            .then_some(())
    })
    .await;
}

/// Produces consecutive numbers until `stop` is set, and counts them in `written`. Fails unless all are acknowledged.
async fn produce_until_stopped(
    client: Client,
    stop: Arc<AtomicBool>,
    written: Arc<AtomicU64>,
) -> anyhow::Result<()> {
    let producer = client.producer(ProducerConfig::default().delivery_timeout(TEST_TIMEOUT));
    let mut pace = tokio::time::interval(PACE);
    let mut tickets = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        pace.tick().await;
        let record = Record::to(TOPIC)
            .partition(PartitionIndex(0))
            .value(tickets.len().to_string());
        tickets.push(producer.send(record).await?);
        written.fetch_add(1, Ordering::Relaxed);
    }

    for ticket in tickets {
        ticket.await.context("a record was permanently rejected")?;
    }
    producer.close().await?;
    Ok(())
}

async fn check(client: &Client, written: u64) -> anyhow::Result<()> {
    let mut consumer = client.consumer(ConsumerConfig::default());
    consumer.assign(TOPIC, PartitionIndex(0), StartAt::Start);
    for number in 0..written {
        let record = tokio::time::timeout(TEST_TIMEOUT, consumer.next())
            .await
            .context("records are missing")??;
        let value = record.value.unwrap_or_default();
        ensure!(
            value == number.to_string().as_bytes(),
            "{value:?} is where {number} was written"
        );
    }

    let end = client
        .admin()
        .offset(TOPIC, PartitionIndex(0), StartAt::End)
        .await?;
    ensure!(
        end.get() == written,
        "{written} records were acknowledged, and there are {end}"
    );

    Ok(())
}

/// Checks that the older version refuses to start on a data directory whose feature level was raised, and that it logs
/// the reason.
async fn check_old_version_refuses(
    cluster: &mut Cluster,
    node: NodeId,
    before: &Path,
) -> anyhow::Result<()> {
    cluster.stop(node);
    cluster.set_program(before);
    let told = cluster.log(node).len();
    cluster.start_broker(node);

    let status = eventually_async("the older broker to end", async || {
        cluster.exit_status(node)
    })
    .await;
    let log = cluster.log(node).split_off(told);
    let line = log
        .lines()
        .find(|line| line.contains("run a newer"))
        .context("no reason was logged")?;
    ensure!(!status.success(), "the older broker exited successfully");

    println!("the older version says: {line}");
    cluster.kill(node);
    Ok(())
}
