//! The command line.

use crate::cases::Scenario;
use crate::load::Timing;
use crate::systems::System;
use clap::{Parser, ValueEnum, value_parser};
use std::path::PathBuf;
use std::time::Duration;

/// Compares Raftline with Kafka, NATS JetStream and RabbitMQ: three brokers each, and the load, on this machine.
#[derive(Debug, Parser)]
#[command(bin_name = "benches/compare/run")]
pub struct Options {
    /// Who takes part, with commas between [default: all].
    #[arg(long, value_enum, value_delimiter = ',')]
    systems: Vec<System>,
    /// What is measured, with commas between [default: all].
    #[arg(long, value_enum, value_delimiter = ',')]
    scenarios: Vec<Scenario>,
    /// Numbers of active partitions that are held against 16, such as 1024,10000.
    #[arg(long, value_name = "N", value_delimiter = ',', default_value = "1024")]
    #[arg(value_parser = value_parser!(u32).range(17..=100_000))]
    pub partitions: Vec<u32>,
    /// One turn of 5 s each and no warm-up: shows that all works, and gives no figure worth quoting.
    #[arg(long)]
    pub small: bool,
    /// How long one turn is measured [default: 10].
    #[arg(long, value_parser = value_parser!(u64).range(1..=3600))]
    seconds: Option<u64>,
    /// How often each system has its turn in each case [default: 3].
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    turns: Option<u32>,
    /// After so many seconds no cluster begins another round of warm-up, level or not; 0: no warm-up [default: 1200].
    #[arg(long, value_name = "SECONDS")]
    warm_up_max: Option<u64>,
    /// Where report.md, report.json, report.html and the brokers' logs go [default: `results` beside this program].
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
    /// A folder on the disk to be measured; what is put there is removed [default: the one of this program].
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// The `raftline` binary [default: a release build of this tree, made now].
    #[arg(long, value_name = "FILE", env = "RAFTLINE")]
    pub raftline: Option<PathBuf>,
    /// Any 4.x of Maven Central.
    #[arg(long, value_name = "VERSION", env = "KAFKA_VERSION", default_value = "4.1.0")]
    pub kafka_version: String,
    /// Of the Go module, 2.11 or later.
    #[arg(long, value_name = "VERSION", default_value = "2.15.3")]
    pub nats_version: String,
}

impl Options {
    pub fn systems(&self) -> Vec<System> {
        chosen(&self.systems)
    }

    pub fn scenarios(&self) -> Vec<Scenario> {
        chosen(&self.scenarios)
    }

    pub fn turns(&self) -> u32 {
        self.turns.unwrap_or(if self.small { 1 } else { 3 })
    }

    pub fn warm_up_max(&self) -> Duration {
        Duration::from_secs(self.warm_up_max.unwrap_or(if self.small { 0 } else { 1200 }))
    }

    pub fn timing(&self) -> Timing {
        let (lead_in_ms, seconds) = if self.small { (250, 5) } else { (2000, 10) };
        Timing {
            lead_in: Duration::from_millis(lead_in_ms),
            measured: Duration::from_secs(self.seconds.unwrap_or(seconds)),
        }
    }
}

/// Each once and in the order of its enum; all of them if none is named.
fn chosen<T: ValueEnum + PartialEq>(named: &[T]) -> Vec<T> {
    T::value_variants().iter().filter(|one| named.is_empty() || named.contains(one)).cloned().collect()
}
