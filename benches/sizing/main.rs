//! Runs the controller and the balancer with 100 simulated brokers, at 10,000 and at 100,000 partitions. Prints the real
//! time of each phase and its growth, where 10 is linear. Fails if the balancer misses a target.
//!
//! `just bench sizing`
#![allow(
    clippy::cast_precision_loss,
    reason = "the figures are printed with two decimals"
)]

mod cluster;
mod controller;

use cluster::Cluster;
use controller::Stopwatch;
use raftline_proto::ids::{NodeId, TopicId};
use raftline_proto::payload::encode_metadata;
use raftline_shard::controller::{leader_balance, snapshots};
use raftline_shard::image::MetadataImage;
use raftline_shard::types::ControllerCommand;
use std::hint::black_box;
use std::mem::take;
use std::process::ExitCode;
use std::time::Duration;

fn main() -> ExitCode {
    // `cargo test --all-targets` also starts this program.
    if !std::env::args().any(|argument| argument == "--bench") {
        return ExitCode::SUCCESS;
    }

    let mut outcome = ExitCode::SUCCESS;
    for topic_size in [10, 10_000] {
        let small = measure(10_000, topic_size);
        let large = measure(100_000, topic_size);

        println!("\n{BROKERS} brokers, 3 replicas, topics of {topic_size} partitions");
        println!(
            "{:<46}{:>12}{:>12}{:>8}",
            "partitions", 10_000, 100_000, "growth"
        );
        for ((name, small), (_, large)) in small.rows.iter().zip(&large.rows) {
            let growth = if *small > 0.0 {
                format!("{:.1}", large / small)
            } else {
                "-".into()
            };
            println!("{name:<46}{small:>12.2}{large:>12.2}{growth:>8}");
        }

        for miss in small.misses.iter().chain(&large.misses) {
            println!("Missed a target: {miss}");
            outcome = ExitCode::FAILURE;
        }
    }

    if let Some(peak) = peak_memory() {
        println!("\nPeak memory, including the simulated brokers: {peak}");
    }
    outcome
}

fn measure(partitions: u32, topic_size: u32) -> Figures {
    let mut figures = Figures::default();
    let mut cluster = Cluster::new(BROKERS);
    assert!(cluster.controller.image.balancer.settings.is_automatic);

    figures.phase = "creation";
    for topic in 1..=partitions / topic_size {
        cluster.controller.command(ControllerCommand::CreateTopic {
            id: TopicId(topic.into()),
            name: format!("topic-{topic}"),
            partitions: Some(topic_size),
            replication: Some(3),
            configs: [].into(),
            assignment: Vec::new(),
        });
    }
    assert_eq!(
        cluster.controller.image.topics.partition_count(),
        partitions as usize
    );
    figures.add_turns(&mut cluster);

    figures.phase = "skewed traffic";
    cluster.skew_traffic();
    figures.add("busiest / mean before", cluster.imbalance());
    balance(&mut cluster, &mut figures);

    figures.phase = "joining broker";
    let total: u64 = (1..=BROKERS)
        .map(|node| cluster.bytes_on(NodeId(node)))
        .sum();
    let share = total / u64::from(BROKERS + 1);
    cluster.controller.join(NodeId(BROKERS + 1));
    let copied = balance(&mut cluster, &mut figures);
    figures.add_at_most("copied / even share", copied / share as f64, COPY_RATIO_MAX);

    figures.phase = "lost broker";
    let lost_bytes = cluster.bytes_on(LOST_BROKER);
    cluster.controller.lose(LOST_BROKER);
    let copied = balance(&mut cluster, &mut figures);
    figures.add_at_most("copied / lost", copied / lost_bytes as f64, COPY_RATIO_MAX);
    figures.add_at_most(
        "bytes not replaced",
        cluster.bytes_on(LOST_BROKER) as f64,
        0.0,
    );

    figures.phase = "metadata";
    measure_metadata(&cluster.controller.image, &mut figures);
    figures
}

/// Runs the automatic mode to its end, and returns the copied bytes.
fn balance(cluster: &mut Cluster, figures: &mut Figures) -> f64 {
    cluster.run_until_quiet(QUIET_TIME);
    let copied = take(&mut cluster.copied_bytes) as f64;

    figures.add_at_most("busiest / mean", cluster.imbalance(), IMBALANCE_MAX);
    figures.add("moves", take(&mut cluster.moves) as f64);
    figures.add("copied, GiB", copied / f64::from(1 << 30));
    figures.add_at_most(
        "longest balancer tick, ms",
        millis(take(&mut cluster.ticks).longest),
        TICK_MILLIS_MAX,
    );
    figures.add_turns(cluster);
    copied
}

fn measure_metadata(image: &MetadataImage, figures: &mut Figures) {
    figures.time("leader balancing pass, ms", || {
        black_box(leader_balance::rebalance(image, |_| false))
    });

    let parts = figures.time("snapshot, ms", || snapshots::parts(image));
    let restored = figures.time("snapshot restore, ms", || {
        snapshots::restored(&MetadataImage::default(), &parts)
    });
    assert!(restored.is_ok_and(|restored| restored.topics == image.topics));

    let bytes: usize = parts
        .iter()
        .map(|part| encode_metadata(&part.records).expect("a valid part").len())
        .sum();
    figures.add("snapshot, MiB", bytes as f64 / f64::from(1 << 20));
}

/// The results for one cluster size.
#[derive(Default)]
struct Figures {
    phase: &'static str,
    rows: Vec<(String, f64)>,
    misses: Vec<String>,
}

impl Figures {
    fn add(&mut self, name: &str, value: f64) {
        self.rows.push((format!("{}: {name}", self.phase), value));
    }

    fn add_at_most(&mut self, name: &str, value: f64, max: f64) {
        self.add(name, value);
        if value > max {
            self.misses
                .push(format!("{}: {name} is {value:.2}, above {max}", self.phase));
        }
    }

    fn add_turns(&mut self, cluster: &mut Cluster) {
        let turns = take(&mut cluster.controller.turns);
        let follower_turns = take(&mut cluster.controller.follower_turns);

        self.add("controller, ms", millis(turns.total));
        self.add("longest controller turn, ms", millis(turns.longest));
        self.add("another shard, ms", millis(follower_turns.total));
    }

    fn time<T>(&mut self, name: &str, work: impl FnOnce() -> T) -> T {
        let mut stopwatch = Stopwatch::default();
        let result = stopwatch.time(work);
        self.add(name, millis(stopwatch.total));
        result
    }
}

fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1000.0
}

/// Returns the peak resident memory with its unit, on Linux.
fn peak_memory() -> Option<String> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let peak = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))?;
    Some(peak.trim().to_owned())
}

const BROKERS: u32 = 100;
const LOST_BROKER: NodeId = NodeId(55);

/// The simulated time without a move that ends a phase. It exceeds the time after which a broker counts as lost.
const QUIET_TIME: Duration = Duration::from_mins(17);

const IMBALANCE_MAX: f64 = 1.15;
const COPY_RATIO_MAX: f64 = 1.3;
const TICK_MILLIS_MAX: f64 = 2000.0;
