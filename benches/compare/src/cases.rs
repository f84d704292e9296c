//! The workloads. A scenario consists of one or more cases, and a case is one load applied to several systems.

use crate::floor::BUSY_RATE;
use crate::load::{Load, Pace};
use crate::results::Results;
use crate::systems::System;
use clap::ValueEnum;
use serde::Serialize;

/// A set of cases that can be selected on the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    /// 2,000 records a second over 16 partitions, no linger.
    Paced,
    /// One record at a time.
    Single,
    /// Maximum throughput over 16 partitions.
    Flat,
    /// Half of each Kafka configuration's maximum throughput; implies `flat`.
    Half,
    /// Raftline at a fixed and at the maximum rate over many partitions; implies `paced` and `flat`.
    Partitions,
    /// 15,000 keyed records a second over 16 and over many partitions, no linger.
    Keyed,
    /// Reading from the page cache, batches of 64 KiB and of 4 KiB.
    Consume,
}

/// One workload applied to several systems, which becomes one table of the report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum Case {
    Paced { partitions: u32 },
    Keyed { partitions: u32 },
    Single,
    Flat { partitions: u32 },
    Half { of: System },
    Consume { batch_records: u32 },
}

/// The load that one measurement applies to one system.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Work {
    Produce(Load),
    Consume { batch_records: u32 },
}

impl Case {
    /// Returns the cases of `scenarios` in measurement order. A case that needs another case's result comes after that
    /// case.
    pub fn all_of(scenarios: &[Scenario], many_partitions: &[u32]) -> Vec<Self> {
        let has = |wanted: &[Scenario]| wanted.iter().any(|scenario| scenarios.contains(scenario));
        let mut cases = Vec::new();
        if has(&[Scenario::Paced, Scenario::Partitions]) {
            cases.push(PACED);
        }
        if has(&[Scenario::Single]) {
            cases.push(Self::Single);
        }
        if has(&[Scenario::Flat, Scenario::Half, Scenario::Partitions]) {
            cases.push(FLAT);
        }

        if has(&[Scenario::Half]) {
            cases.extend([System::Kafka, System::KafkaFlush].map(|of| Self::Half { of }));
        }

        if has(&[Scenario::Partitions]) {
            for &partitions in many_partitions {
                cases.extend([Self::Paced { partitions }, Self::Flat { partitions }]);
            }
        }

        if has(&[Scenario::Keyed]) {
            cases.push(KEYED);
            cases.extend(
                many_partitions
                    .iter()
                    .map(|&partitions| Self::Keyed { partitions }),
            );
        }

        if has(&[Scenario::Consume]) {
            cases.extend([CONSUME_LARGE, CONSUME_SMALL]);
        }
        cases
    }

    /// Returns the systems in `chosen` that run this case, in the order of measurement. For throughput cases, the last
    /// system is librdkafka against fake brokers, which shows the client's own maximum throughput.
    pub fn systems(self, chosen: &[System]) -> Vec<System> {
        let takes_part = |system: &System| {
            let is_raftline = matches!(system, System::Raftline | System::RaftlineNative);
            match self {
                Self::Paced { partitions }
                | Self::Keyed { partitions }
                | Self::Flat { partitions }
                    if partitions > PARTITIONS =>
                {
                    // These bars compare Raftline with itself, and Kafka needs minutes for each such turn.
                    is_raftline
                }
                Self::Paced { .. } | Self::Keyed { .. } | Self::Flat { .. } | Self::Single => true,
                Self::Half { of } => [System::Raftline, of].contains(system),
                Self::Consume { .. } => is_raftline || *system == System::Kafka,
            }
        };

        let mut systems: Vec<System> = chosen.iter().copied().filter(takes_part).collect();
        if matches!(self, Self::Flat { .. })
            && systems.iter().any(|system| system.uses_librdkafka())
        {
            systems.push(System::ClientAlone);
        }

        systems
    }

    /// Returns the case's workload. Returns `None` if the workload's rate derives from a maximum throughput that was
    /// not measured.
    pub fn work(self, so_far: &Results) -> Option<Work> {
        let is_keyed = matches!(self, Self::Keyed { .. });
        let produce = |partitions, pace, linger_ms| {
            Work::Produce(Load {
                partitions,
                is_keyed,
                pace,
                linger_ms,
            })
        };

        Some(match self {
            Self::Paced { partitions } => produce(partitions, Pace::Rate(PACED_RATE), 0),
            Self::Keyed { partitions } => produce(partitions, Pace::Rate(BUSY_RATE.into()), 0),
            Self::Single => produce(1, Pace::OneAtATime, 0),
            Self::Flat { partitions } => produce(partitions, Pace::FlatOut, LINGER_MS_DEFAULT),
            Self::Half { of } => {
                let maximum = so_far
                    .row(FLAT, of)?
                    .median(|turn| Some(turn.records_per_second()))?;
                produce(
                    PARTITIONS,
                    Pace::Rate((maximum / 2.0).ceil()),
                    LINGER_MS_DEFAULT,
                )
            }
            Self::Consume { batch_records } => Work::Consume { batch_records },
        })
    }

    pub fn title(self) -> String {
        match self {
            Self::Paced { partitions } => {
                format!("{PACED_RATE} records/s over {partitions} partitions")
            }
            Self::Keyed { partitions } => {
                format!("{BUSY_RATE} keyed records/s over {partitions} partitions")
            }
            Self::Single => "One record at a time".into(),
            Self::Flat { partitions } => format!("Flat out over {partitions} partitions"),
            Self::Half { of } => format!("Half of the maximum of {}", of.label()),
            Self::Consume { batch_records } => {
                format!("Consume, warm, batches of {batch_records} KiB")
            }
        }
    }
}

/// The default partition count. NATS uses this many streams, and RabbitMQ this many queues.
pub const PARTITIONS: u32 = 16;
/// The fixed-rate case with the default partition count. Latencies with many partitions are compared with it.
pub const PACED: Case = Case::Paced {
    partitions: PARTITIONS,
};
/// The keyed case with the default partition count.
pub const KEYED: Case = Case::Keyed {
    partitions: PARTITIONS,
};
/// The maximum-throughput case with the default partition count. Throughput with many partitions is compared with it.
pub const FLAT: Case = Case::Flat {
    partitions: PARTITIONS,
};
/// Consumption of 64 KiB batches, at 1 KiB per record.
pub const CONSUME_LARGE: Case = Case::Consume { batch_records: 64 };
/// Consumption of 4 KiB batches.
pub const CONSUME_SMALL: Case = Case::Consume { batch_records: 4 };
const PACED_RATE: f64 = 2000.0;
/// The default `linger.ms` of librdkafka.
const LINGER_MS_DEFAULT: u32 = 5;
