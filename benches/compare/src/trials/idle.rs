//! Measures the CPU that idle partitions cost, and their restart after `kill -9` of all brokers.

use super::Setup;
use crate::clients::{Topic, write_to_every_partition};
use crate::clusters::{BROKERS, Cluster};
use serde::Serialize;
use std::thread;
use std::time::Duration;

/// The result for one system. Each partition holds one record.
#[derive(Serialize)]
pub struct IdleCost {
    pub partitions: u32,
    /// The mean CPU usage of a broker, in percent of a core, in each half of the measured time. The halves differ if
    /// the brokers had not settled.
    pub cpu_percent_halves: [f64; 2],
    /// The time from the start of the processes until every partition has acknowledged a write.
    pub restart_seconds: f64,
}

impl IdleCost {
    pub fn cpu_percent(&self) -> f64 {
        self.cpu_percent_halves[0].midpoint(self.cpu_percent_halves[1])
    }
}

pub(super) fn measure(setup: &Setup) -> anyhow::Result<IdleCost> {
    let partitions = setup.options.idle_partitions();
    let timing = setup.options.idle_timing();
    let mut cluster = Cluster::start(setup.kind, setup.options, setup.folders)?;

    let topic = Topic::new(setup.system, &cluster, setup.runtime, TOPIC, partitions);
    topic.create()?;
    write_to_every_partition(&topic)?;

    thread::sleep(timing.lead_in);
    let first_half = cpu_percent(&cluster, timing.measured / 2)?;
    let second_half = cpu_percent(&cluster, timing.measured / 2)?;

    let start = cluster.restart(1..=BROKERS)?;
    let topic = Topic::new(setup.system, &cluster, setup.runtime, TOPIC, partitions);
    let end = write_to_every_partition(&topic);
    cluster.check_alive()?;

    Ok(IdleCost {
        partitions,
        cpu_percent_halves: [first_half, second_half],
        restart_seconds: (end? - start).as_secs_f64(),
    })
}

fn cpu_percent(cluster: &Cluster, span: Duration) -> anyhow::Result<f64> {
    let before = cluster.cpu_seconds()?;
    thread::sleep(span);

    let cores = (cluster.cpu_seconds()? - before) / span.as_secs_f64();
    Ok(100.0 * cores / BROKERS as f64)
}

const TOPIC: &str = "idle";
