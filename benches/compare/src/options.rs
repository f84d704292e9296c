//! The command-line options and their defaults.

use crate::cases::Scenario;
use crate::conditions::{ConditionOptions, Conditions};
use crate::load::Timing;
use crate::systems::System;
use clap::{Parser, ValueEnum, value_parser};
use std::path::PathBuf;
use std::time::Duration;

/// Compares Raftline with Kafka, NATS JetStream and RabbitMQ: three brokers each, and the load, on this machine.
#[derive(Debug, Parser)]
#[command(bin_name = "benches/compare/run")]
pub struct Options {
    /// Systems to measure, separated by commas [default: all].
    #[arg(long, value_enum, value_delimiter = ',')]
    systems: Vec<System>,
    /// Scenarios to run, separated by commas [default: all except soak].
    #[arg(long, value_enum, value_delimiter = ',')]
    scenarios: Vec<Scenario>,
    /// Numbers of active partitions to compare with 16, such as 1024,10000.
    #[arg(long, value_name = "N", value_delimiter = ',', default_value = "1024")]
    #[arg(value_parser = value_parser!(u32).range(17..=100_000))]
    pub partitions: Vec<u32>,
    /// Numbers of partitions in the scenario `fixed`.
    #[arg(
        long,
        value_name = "N",
        value_delimiter = ',',
        default_value = "192,1024"
    )]
    #[arg(value_parser = value_parser!(u32).range(1..=100_000))]
    pub fixed_partitions: Vec<u32>,
    /// Records per second in the scenario `sweep`.
    #[arg(
        long,
        value_name = "N",
        value_delimiter = ',',
        default_value = "5000,40000,80000"
    )]
    #[arg(value_parser = value_parser!(u32).range(1..))]
    pub rates: Vec<u32>,
    /// Number of partitions in the scenario `idle` [default: 10000].
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=100_000))]
    idle_partitions: Option<u32>,
    /// Time for which `idle` leaves the brokers alone; it then measures for half as long [default: 120].
    #[arg(long, value_name = "SECONDS", value_parser = value_parser!(u64).range(1..=3600))]
    idle_settle_seconds: Option<u64>,
    /// Number of connections in the scenario `connections` [default: 10000].
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..=25_000))]
    connections: Option<u16>,
    /// Length of the scenario `soak`.
    #[arg(long, value_name = "SECONDS", default_value = "1800")]
    #[arg(value_parser = value_parser!(u64).range(30..))]
    soak_seconds: u64,
    /// Skip the floor, the machine's limits and librdkafka's own maximum.
    #[arg(long)]
    no_limits: bool,
    /// Run one turn of 5 s per case without warm-up, as a smoke test; the figures are not meaningful.
    #[arg(long)]
    pub small: bool,
    /// Measured seconds per turn [default: 10].
    #[arg(long, value_parser = value_parser!(u64).range(1..=3600))]
    seconds: Option<u64>,
    /// Unmeasured load at the start of each turn [default: 2000].
    #[arg(long, value_name = "MS", value_parser = value_parser!(u64).range(..=60_000))]
    lead_in_ms: Option<u64>,
    /// Turns per system and case [default: 3].
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    turns: Option<u32>,
    /// Start no further warm-up round for a cluster after this time; 0 disables warm-up [default: 1200].
    #[arg(long, value_name = "SECONDS")]
    warm_up_max: Option<u64>,
    /// Directory for the reports, the chart and the brokers' logs [default: `results` next to this
    /// program].
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
    /// Directory on the disk to measure; files created there are removed afterwards [default: this program's
    /// directory].
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// The `raftlined` binary [default: a release build of this tree, made now].
    #[arg(long, value_name = "FILE", env = "RAFTLINED")]
    pub raftlined: Option<PathBuf>,
    /// Another `raftlined` binary, which is measured as the system `baseline`.
    #[arg(long, value_name = "FILE")]
    pub baseline: Option<PathBuf>,
    /// A `raftline` binary that runs the brokers if --raftlined is not given.
    #[arg(long, value_name = "FILE", env = "RAFTLINE")]
    pub raftline: Option<PathBuf>,
    /// Any 4.x version on Maven Central.
    #[arg(
        long,
        value_name = "VERSION",
        env = "KAFKA_VERSION",
        default_value = "4.4.0"
    )]
    pub kafka_version: String,
    /// Version of the NATS Go module, 2.11 or later.
    #[arg(long, value_name = "VERSION", default_value = "2.15.4")]
    pub nats_version: String,
    #[command(flatten)]
    conditions: ConditionOptions,
}

impl Options {
    pub fn systems(&self) -> Vec<System> {
        let mut systems = chosen(&self.systems);
        if self.systems.is_empty() && self.baseline.is_none() {
            systems.retain(|system| *system != System::Baseline);
        }
        systems
    }

    pub fn scenarios(&self) -> Vec<Scenario> {
        let mut scenarios = chosen(&self.scenarios);
        if self.scenarios.is_empty() {
            scenarios.retain(|scenario| *scenario != Scenario::Soak);
        }
        scenarios
    }

    /// Returns true if the command line lists the systems.
    pub fn names_systems(&self) -> bool {
        !self.systems.is_empty()
    }

    /// Returns true if the command line lists the scenarios.
    pub fn names_scenarios(&self) -> bool {
        !self.scenarios.is_empty()
    }

    pub fn conditions(&self) -> Conditions {
        self.conditions.conditions()
    }

    /// Returns true if the floor, the machine's limits and the client's maximum are measured. They know no conditions,
    /// so they say nothing about a run that has some.
    pub fn measures_limits(&self) -> bool {
        !self.no_limits && self.conditions() == Conditions::default()
    }

    pub fn idle_partitions(&self) -> u32 {
        self.idle_partitions
            .unwrap_or(if self.small { 200 } else { 10_000 })
    }

    pub fn idle_timing(&self) -> Timing {
        let seconds = self
            .idle_settle_seconds
            .unwrap_or(if self.small { 2 } else { 120 });
        Timing {
            lead_in: Duration::from_secs(seconds),
            measured: Duration::from_secs(seconds) / 2,
        }
    }

    pub fn connections(&self) -> usize {
        self.connections
            .unwrap_or(if self.small { 200 } else { 10_000 })
            .into()
    }

    pub fn soak_length(&self) -> Duration {
        Duration::from_secs(self.soak_seconds)
    }

    pub fn turns(&self) -> u32 {
        self.turns.unwrap_or(if self.small { 1 } else { 3 })
    }

    pub fn warm_up_max(&self) -> Duration {
        Duration::from_secs(
            self.warm_up_max
                .unwrap_or(if self.small { 0 } else { 1200 }),
        )
    }

    pub fn timing(&self) -> Timing {
        let (lead_in_ms, seconds) = if self.small { (250, 5) } else { (2000, 10) };
        Timing {
            lead_in: Duration::from_millis(self.lead_in_ms.unwrap_or(lead_in_ms)),
            measured: Duration::from_secs(self.seconds.unwrap_or(seconds)),
        }
    }
}

/// Returns the selected values once each, in enum order, or all values if none is selected.
fn chosen<T: ValueEnum + PartialEq>(named: &[T]) -> Vec<T> {
    T::value_variants()
        .iter()
        .filter(|one| named.is_empty() || named.contains(one))
        .cloned()
        .collect()
}
