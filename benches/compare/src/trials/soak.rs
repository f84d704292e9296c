//! The soak: a long mixed load with retention, compaction, tiering and one `kill -9`. It fails if the brokers' memory,
//! their descriptors or the latency grow.

mod growth;
mod workloads;

pub use growth::{Sample, Trend};

use super::Setup;
use crate::clock;
use crate::clusters::{BROKERS, Cluster};
use crate::load::latency_histogram;
use crate::results::Latency;
use crate::usage;
use anyhow::{anyhow, ensure};
use serde::Serialize;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;
use workloads::{Traffic, WORKLOADS};

/// The result for one system.
#[derive(Serialize)]
pub struct Soak {
    pub samples: Vec<Sample>,
    pub trends: Vec<Trend>,
    /// The figures that grew, and the background work that never happened.
    pub faults: Vec<String>,
}

pub(super) fn run(setup: &Setup) -> anyhow::Result<Soak> {
    let bucket = tempfile::tempdir_in(&setup.folders.data)?;
    let bucket_flag = format!("--bucket={}", bucket.path().display());
    let flags = [&[bucket_flag.as_str()][..], &BROKER_FLAGS].concat();
    let mut cluster = Cluster::start_with_flags(setup.kind, setup.options, setup.folders, &flags)?;

    let mut traffic = Vec::new();
    let mut producers = Vec::new();
    for workload in &WORKLOADS {
        let (one, producer) = Traffic::start(workload, setup, &cluster)?;
        traffic.push(one);
        producers.push(producer);
    }

    let is_done = &AtomicBool::new(false);
    let samples = thread::scope(|scope| {
        let mut senders = Vec::new();
        for (one, producer) in traffic.iter().zip(&mut producers) {
            let mut sender = one.sender(&mut **producer);
            let builder = thread::Builder::new().name("sender".into());
            senders
                .push(builder.spawn_scoped(scope, move || sender.run_until(is_done, SEND_SPAN))?);
        }

        let samples = observe(setup, &mut cluster, &traffic);
        is_done.store(true, Ordering::Relaxed);
        for sender in senders {
            sender.join().map_err(|_| anyhow!("a sender panicked"))??;
        }
        samples
    })?;

    let trends = growth::trends(&samples[SETTLED_FROM..]);
    let mut faults: Vec<String> = trends.iter().filter_map(Trend::fault).collect();
    for one in &traffic {
        if let Err(error) = one.verify(setup, &cluster) {
            faults.push(format!("{error:#}"));
        }
    }

    Ok(Soak {
        samples,
        trends,
        faults,
    })
}

/// Takes the samples, restarts one broker, and lets a new consumer read old records between samples.
fn observe(
    setup: &Setup,
    cluster: &mut Cluster,
    traffic: &[Traffic],
) -> anyhow::Result<Vec<Sample>> {
    let start = clock::now();
    let interval = setup.options.soak_length().div_f64(SAMPLES as f64);

    let mut samples = Vec::new();
    for number in 0..SAMPLES {
        if number == RESTART_AT {
            eprintln!("soak: killing and restarting broker {RESTARTED_BROKER}");
            cluster.restart(RESTARTED_BROKER..=RESTARTED_BROKER)?;
        }

        traffic[number % traffic.len()].replay(setup, cluster)?;
        clock::sleep_until(start + interval.mul_f64((number + 1) as f64));
        cluster.check_alive()?;

        let mut latencies_us = latency_histogram();
        for one in traffic {
            latencies_us.add(one.tally().take_latencies_us())?;
        }
        ensure!(
            !latencies_us.is_empty() || number < SETTLED_FROM,
            "no record was acknowledged for {interval:?}"
        );

        let latency = Latency::of(&latencies_us);
        let mut sample = Sample {
            seconds: (clock::now() - start).as_secs_f64(),
            memory_mib: [0.0; BROKERS],
            descriptors: [0.0; BROKERS],
            p50_ms: latency.p50,
            p99_ms: latency.p99,
        };
        for index in 0..BROKERS {
            let broker = cluster.process_id(index + 1);
            // Mapped segments are left out, because the kernel reclaims them.
            sample.memory_mib[index] = usage::memory_kib(broker, "RssAnon")? / 1024.0;
            sample.descriptors[index] = usage::descriptors(broker)? as f64;
        }

        eprintln!("soak: {sample}");
        samples.push(sample);
    }
    Ok(samples)
}

/// Cleanup runs often and the bucket's cache has its smallest size, so that the brokers reach a steady state early.
const BROKER_FLAGS: [&str; 2] = ["--cleanup-interval-ms=5000", "--bucket-memory-bytes=128MiB"];
/// The interval at which the senders check whether the soak has ended.
const SEND_SPAN: Duration = Duration::from_secs(2);
const SAMPLES: usize = 60;
/// The number of samples before the restart.
const RESTART_AT: usize = SAMPLES / 6;
const RESTARTED_BROKER: usize = 2;
/// The first sample that is judged. Caches fill before it, also those of the restarted broker.
const SETTLED_FROM: usize = SAMPLES * 2 / 5;
