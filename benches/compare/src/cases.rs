//! The workloads. A scenario consists of one or more cases, and a case is one load applied to several systems.

use crate::floor::BUSY_RATE;
use crate::load::{Load, Pace};
use crate::options::Options;
use crate::results::{Results, Turn};
use crate::systems::{ClusterKind, System};
use crate::turn::QUIET_RATE;
use clap::ValueEnum;
use serde::Serialize;

/// A set of cases that can be selected on the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    /// 2,000 records a second over 16 partitions, no linger.
    Paced,
    /// 2,000 single-record requests a second, with no limit on the requests in flight.
    Requests,
    /// One record at a time.
    Single,
    /// Maximum throughput over 16 partitions.
    Flat,
    /// Maximum throughput beside a producer of 50 records a second, against that alone.
    Quiet,
    /// Half of each Kafka configuration's maximum throughput; implies `flat`.
    Half,
    /// Raftline at a fixed and at the maximum rate over many partitions; implies `paced` and `flat`.
    Partitions,
    /// 15,000 keyed records a second over 16 and over many partitions, no linger.
    Keyed,
    /// Reading from the page cache, batches of 64 and of 4 records.
    Consume,
    /// Keyed records at each of --rates over 16 partitions, for the chart of latency against throughput.
    Sweep,
    /// Latency from a producer to a consumer, at 500 records a second over 16 partitions.
    EndToEnd,
    /// The same at 10,000 records a second, with a linger of 1 ms.
    BusyEndToEnd,
    /// Batches of one record to each of --fixed-partitions, which shows the cost of a batch.
    Fixed,
    /// The broker CPU that a consumer adds per record, at 200 records a second over 16 and over many partitions.
    ConsumerCost,
    /// The CPU of --idle-partitions, and their restart after kill -9 of all brokers; measured once.
    Idle,
    /// How many of --connections one broker serves, and their memory; measured once.
    Connections,
    /// Mixed load for --soak-seconds, which fails if memory, descriptors or latency grow.
    Soak,
}

/// One workload applied to several systems, which becomes one table of the report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum Case {
    Paced { partitions: u32 },
    Keyed { partitions: u32 },
    Requests,
    Quiet,
    Single,
    Flat { partitions: u32 },
    Half { of: System },
    Sweep { rate: u32 },
    EndToEnd { rate: u32, linger_ms: u32 },
    Fixed { partitions: u32 },
    ConsumerCost { partitions: u32 },
    Consume { batch_records: u32 },
}

/// The load that one measurement applies to one system.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Work {
    Produce(Load),
    /// The load alone, and then beside a quiet producer.
    Quiet(Load),
    Fixed {
        partitions: u32,
    },
    ConsumerCost(Load),
    Consume {
        batch_records: u32,
    },
}

impl Case {
    /// Returns the selected cases in measurement order. A case that needs another case's result comes after that
    /// case.
    pub fn all_of(options: &Options) -> Vec<Self> {
        let scenarios = options.scenarios();
        let many_partitions = &options.partitions;
        let has = |wanted: &[Scenario]| wanted.iter().any(|scenario| scenarios.contains(scenario));
        let mut cases = Vec::new();
        if has(&[Scenario::Paced, Scenario::Partitions]) {
            cases.push(PACED);
        }
        if has(&[Scenario::Requests]) {
            cases.push(Self::Requests);
        }
        if has(&[Scenario::Single]) {
            cases.push(Self::Single);
        }
        if has(&[Scenario::Flat, Scenario::Half, Scenario::Partitions]) {
            cases.push(FLAT);
        }
        if has(&[Scenario::Quiet]) {
            cases.push(Self::Quiet);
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
        if has(&[Scenario::EndToEnd]) {
            cases.push(END_TO_END);
        }
        if has(&[Scenario::BusyEndToEnd]) {
            cases.push(BUSY_END_TO_END);
        }
        if has(&[Scenario::Sweep]) {
            cases.extend(options.rates.iter().map(|&rate| Self::Sweep { rate }));
        }

        if has(&[Scenario::Fixed]) {
            for &partitions in &options.fixed_partitions {
                cases.push(Self::Fixed { partitions });
            }
        }

        if has(&[Scenario::ConsumerCost]) {
            for &partitions in [PARTITIONS].iter().chain(many_partitions) {
                cases.push(Self::ConsumerCost { partitions });
            }
        }

        // A large topic slows down Kafka's small cases, and new JVMs would be cold. So large topics come last.
        cases.sort_by_key(|case| case.partitions().max(PARTITIONS));
        cases
    }

    pub fn partitions(self) -> u32 {
        match self {
            Self::Paced { partitions }
            | Self::Keyed { partitions }
            | Self::Flat { partitions }
            | Self::Fixed { partitions }
            | Self::ConsumerCost { partitions } => partitions,
            Self::Single => 1,
            Self::Requests
            | Self::Quiet
            | Self::Half { .. }
            | Self::Sweep { .. }
            | Self::EndToEnd { .. }
            | Self::Consume { .. } => PARTITIONS,
        }
    }

    /// Returns true if Raftline runs this case on a new cluster, so that earlier topics cannot affect it.
    pub fn needs_new_cluster(self) -> bool {
        self.partitions() > PARTITIONS || matches!(self, Self::ConsumerCost { .. })
    }

    /// Returns true if all turns of a system use one topic. These cases have one system per cluster, so a cluster still
    /// holds only the measured topic.
    pub fn keeps_topic(self) -> bool {
        matches!(self, Self::Fixed { .. } | Self::ConsumerCost { .. })
    }

    /// Rates a turn by the case's main figure. Higher is better.
    pub fn score(self, turn: &Turn) -> Option<f64> {
        match self {
            Self::Flat { .. } | Self::Quiet => Some(turn.records_per_second()),
            Self::Consume { .. } | Self::Fixed { .. } | Self::ConsumerCost { .. } => {
                turn.records_per_broker_second()
            }
            Self::Paced { .. }
            | Self::Keyed { .. }
            | Self::Single
            | Self::Half { .. }
            | Self::Sweep { .. }
            | Self::Requests
            | Self::EndToEnd { .. } => Some(-turn.p50()?),
        }
    }

    /// Returns true if this case would offer `system` more than the throughput of its fastest turn.
    pub fn overloads(self, system: System, so_far: &Results) -> bool {
        let Self::Sweep { rate } = self else {
            return false;
        };
        so_far.row(FLAT, system).is_some_and(|row| {
            row.turns
                .iter()
                .all(|turn| turn.records_per_second() < f64::from(rate))
        })
    }

    /// Returns the systems in `chosen` that run this case, in the order of measurement. For throughput cases, the last
    /// system is librdkafka against fake brokers, which shows the client's own maximum throughput.
    pub fn systems(self, chosen: &[System]) -> Vec<System> {
        let takes_part = |system: &System| {
            let is_raftline = system.cluster_kind().is_some_and(ClusterKind::is_raftline);
            match self {
                Self::Paced { partitions }
                | Self::Keyed { partitions }
                | Self::Flat { partitions }
                    if partitions > PARTITIONS =>
                {
                    // These bars compare Raftline with itself, and Kafka needs minutes for each such turn.
                    is_raftline
                }
                Self::Paced { .. }
                | Self::Keyed { .. }
                | Self::Flat { .. }
                | Self::Single
                | Self::Sweep { .. } => true,
                Self::Requests => {
                    system.uses_librdkafka() || matches!(system, System::Nats | System::NatsSync)
                }
                Self::Quiet => !system.uses_java(),
                Self::EndToEnd { .. } => *system != System::Rabbitmq,
                Self::Fixed { .. } => {
                    matches!(system, System::Raftline | System::Baseline | System::Kafka)
                }
                Self::ConsumerCost { .. } => matches!(system, System::Raftline | System::Baseline),
                Self::Half { of } => [System::Raftline, of].contains(system),
                Self::Consume { .. } => {
                    (is_raftline && !system.uses_java()) || *system == System::Kafka
                }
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
        let load = |pace, linger_ms| Load {
            partitions: self.partitions(),
            is_keyed: matches!(self, Self::Keyed { .. } | Self::Sweep { .. }),
            is_end_to_end: matches!(self, Self::EndToEnd { .. }),
            is_unbatched: self == Self::Requests,
            pace,
            linger_ms,
        };
        let produce = |pace, linger_ms| Work::Produce(load(pace, linger_ms));

        Some(match self {
            Self::Paced { .. } | Self::Requests => produce(Pace::Rate(PACED_RATE), 0),
            Self::Keyed { .. } => produce(Pace::Rate(BUSY_RATE.into()), 0),
            Self::Sweep { rate } => produce(Pace::Rate(rate.into()), 0),
            Self::EndToEnd { rate, linger_ms } => produce(Pace::Rate(rate.into()), linger_ms),
            Self::Single => produce(Pace::OneAtATime, 0),
            Self::Flat { .. } => produce(Pace::FlatOut, LINGER_MS_DEFAULT),
            Self::Quiet => Work::Quiet(load(Pace::FlatOut, LINGER_MS_DEFAULT)),
            Self::Fixed { partitions } => Work::Fixed { partitions },
            Self::ConsumerCost { .. } => {
                Work::ConsumerCost(load(Pace::Rate(CONSUMER_COST_RATE), 0))
            }
            Self::Half { of } => {
                let maximum = so_far
                    .row(FLAT, of)?
                    .figure(|turn| Some(turn.records_per_second()))?;
                produce(Pace::Rate((maximum / 2.0).ceil()), LINGER_MS_DEFAULT)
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
            Self::Sweep { rate } => format!("{rate} keyed records/s over {PARTITIONS} partitions"),
            Self::EndToEnd { rate, .. } => format!("Producer to consumer at {rate} records/s"),
            Self::Fixed { partitions } => format!("Fixed load over {partitions} partitions"),
            Self::ConsumerCost { partitions } => {
                format!("Cost of a consumer over {partitions} partitions")
            }
            Self::Requests => format!("{PACED_RATE} single-record requests/s"),
            Self::Quiet => format!("Flat out beside a producer of {QUIET_RATE} records/s"),
            Self::Single => "One record at a time".into(),
            Self::Flat { partitions } => format!("Flat out over {partitions} partitions"),
            Self::Half { of } => format!("Half of the maximum of {}", of.label()),
            Self::Consume { batch_records } => {
                format!("Consume, warm, batches of {batch_records} records")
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
/// A light load from a producer to a consumer.
pub const END_TO_END: Case = Case::EndToEnd {
    rate: 500,
    linger_ms: 0,
};
/// A load of small batches from a producer to a consumer.
pub const BUSY_END_TO_END: Case = Case::EndToEnd {
    rate: 10_000,
    linger_ms: 1,
};
const PACED_RATE: f64 = 2000.0;
const CONSUMER_COST_RATE: f64 = 200.0;
/// The default `linger.ms` of librdkafka and of the Java client.
const LINGER_MS_DEFAULT: u32 = 5;
