//! `raftline explain latency`: finds the broker with the highest commit latency among a topic's leaders. It compares
//! that latency with the fsync times, network round trips and thread utilisation of the same period.

use super::explanation::Explanation;
use super::of_partition;
use crate::support::global_options::GlobalOptions;
use crate::support::output::brokers;
use crate::support::scrapes::{ScrapeInterval, intervals, milliseconds, scrape_all};
use anyhow::Context as _;
use raftline_client::Admin;
use raftline_collections::Order;
use std::collections::BTreeMap;
use std::time::Duration;

const COMMIT: &str = "raftline_topic_commit_latency_seconds";
const END_TO_END: &str = "raftline_topic_end_to_end_latency_seconds";
const SYNC: &str = "raftline_sync_duration_seconds";
const TURN: &str = "raftline_shard_turn_duration_seconds";
const BUSY: &str = "raftline_shard_busy_seconds_total";
const ROUND_TRIP: &str = "raftline_peer_round_trip_seconds";
const THROTTLED: &str = "raftline_quota_throttled_seconds_total";

/// The smallest fraction of the commit latency that one step, such as an fsync, must take to be reported as the cause.
/// It is low because a batch often waits for a step more than once: for the fsync in progress, and then for its own.
const CAUSE_SHARE_MIN: f64 = 0.125;

/// The utilisation above which a broker's partition-processing thread is reported as the cause of the latency.
const BUSY_SHARE_MIN: f64 = 0.7;
const SLOW_SECONDS: f64 = 0.05;

pub(super) async fn explain(
    common: &GlobalOptions,
    admin: &Admin,
    topic: &str,
    window: Duration,
) -> anyhow::Result<Explanation> {
    let cluster = admin.overview(vec![topic.to_owned()]).await?;
    let info = cluster.topics.first().context(
        "internal error: the broker's reply has neither metadata nor an error for the topic. Check that \
         this CLI and the brokers run the same Raftline version",
    )?;
    if let Some(refusal) = &info.error {
        return Err(refusal.clone().into());
    }

    if let Some(partition) = info.partitions.iter().find(|it| it.leader_node.is_none()) {
        let found = of_partition(common, admin, topic, partition.partition).await?;
        return Ok(Explanation {
            sentence: format!(
                "Producers of {topic} are waiting, because a partition has no leader. {}",
                found.sentence
            ),
            ..found
        });
    }

    let before = scrape_all(admin, &cluster).await?;
    tokio::time::sleep(window).await;
    let after = scrape_all(admin, &cluster).await?;
    let seen = intervals(&before, &after);
    let evidence = seen.iter().map(|(node, it)| {
        let averages: Vec<String> = [
            ("produce to commit", COMMIT, Some(topic)),
            ("produce to first consumer fetch", END_TO_END, Some(topic)),
            ("fsync", SYNC, None),
            ("event loop iteration", TURN, None),
            ("round trip to other brokers", ROUND_TRIP, None),
        ]
        .into_iter()
        .filter_map(|(what, name, label)| {
            Some(format!("{what} {}", milliseconds(it.mean(name, label)?)))
        })
        .collect();

        if averages.is_empty() {
            format!("broker {node} measured nothing")
        } else {
            format!("broker {node} averages: {}", averages.join("; "))
        }
    });

    let slowest = seen
        .iter()
        .filter_map(|(node, it)| Some((it.mean(COMMIT, Some(topic))?, *node)))
        .max_by(|one, other| one.0.total_cmp(&other.0));
    let (cause, sentence) = match slowest {
        None => (
            "no-traffic",
            format!(
                "The latency of {topic} is unknown, because no write to it was measured in {} s. Run the \
                 command again while producers are writing. If it still measures none, the topic may be \
                 beyond the broker's limit on topics with metrics (--metrics-series-max)",
                window.as_secs()
            ),
        ),
        Some((took, leader)) => {
            let replicas = info
                .partitions
                .iter()
                .find(|it| it.leader_node == Some(leader))
                .map_or(vec![leader], |it| it.replicas.clone());
            let (cause, why) = cause(&seen, leader, &replicas, took);

            (
                cause,
                format!(
                    "A write to topic {topic} takes {} to commit on broker {leader}, the slowest of the topic's \
                     leaders: {why}",
                    milliseconds(took)
                ),
            )
        }
    };

    Ok(Explanation {
        cause,
        sentence,
        evidence: evidence.collect(),
    })
}

fn cause(
    seen: &BTreeMap<u32, ScrapeInterval<'_>>,
    leader: u32,
    replicas: &[u32],
    took: f64,
) -> (&'static str, String) {
    let own = seen[&leader];
    // A commit waits for the slowest member of the fastest majority. Returns that time, and the brokers that are about
    // as slow.
    let of_majority = |time: &dyn Fn(u32) -> Option<f64>| {
        let mut times: Vec<(f64, u32)> = replicas
            .iter()
            .filter_map(|node| Some((time(*node)?, *node)))
            .collect();
        times.order_by(|one, other| one.0.total_cmp(&other.0));

        let decisive = times
            .get(replicas.len() / 2)
            .or(times.last())
            .map_or(0.0, |it| it.0);
        let mut slow: Vec<u32> = times
            .iter()
            .filter(|it| it.0 >= decisive / 2.0)
            .map(|it| it.1)
            .collect();
        slow.order();
        (decisive, brokers(&slow))
    };
    let (sync, disks) = of_majority(&|node| seen.get(&node)?.mean(SYNC, None));

    let (trip, far) = of_majority(&|node| {
        if node == leader {
            Some(0.0)
        } else {
            own.mean(ROUND_TRIP, Some(&node.to_string()))
        }
    });

    // Use the busiest shard: a partition runs on one shard, and idle ones do not help it.
    let busiest = |node| {
        let it = seen.get(&node)?;
        it.after
            .labels(BUSY)
            .map(|shard| it.rate(BUSY, Some(shard)))
            .reduce(f64::max)
    };
    let (busy, threads) = match busiest(leader) {
        Some(share) if share > BUSY_SHARE_MIN => (share, brokers(&[leader])),
        _ => of_majority(&busiest),
    };

    let throttled = own.rate(THROTTLED, None);
    // The throttling may concern other topics, so it must not hide a slow disk or link.
    if throttled > CAUSE_SHARE_MIN && sync.max(trip) < SLOW_SECONDS {
        (
            "quota",
            format!(
                "quotas throttle clients of that broker. Summed over all those clients, the delays are \
                 {throttled:.1} s per second. Check with `raftline quota list` whether a quota applies to \
                 this topic's producers"
            ),
        )
    } else if busy > BUSY_SHARE_MIN {
        (
            "busy",
            format!(
                "a thread that processes partitions on {threads} is busy {:.0} % of the time, so writes are \
                 queued. Spread the load over more partitions or brokers",
                busy.min(1.0) * 100.0
            ),
        )
    } else if sync.max(trip) < took * CAUSE_SHARE_MIN {
        (
            "unknown",
            "fsync, network and CPU load do not explain the delay. To see where one record waits, run \
             `raftline trace produce SCRATCH_TOPIC`. That command writes a real record, so use a scratch topic"
                .to_owned(),
        )
    } else if sync >= trip {
        (
            "disk",
            format!(
                "the write mostly waits for disks. An fsync takes {} on {disks}",
                milliseconds(sync)
            ),
        )
    } else {
        (
            "network",
            format!(
                "the write mostly waits for the network. A round trip to {far} takes {}",
                milliseconds(trip)
            ),
        )
    }
}
