//! The data that a benchmark run collects. report.json contains this data and the verdicts on the performance targets.

use crate::cases::{Case, Work};
use crate::conditions::Conditions;
use crate::limits::Limits;
use crate::systems::{ClusterKind, System};
use crate::trials::TrialResults;
use crate::warm_up::WarmUp;
use hdrhistogram::Histogram;
use serde::Serialize;

/// All measurements of a benchmark run. Each turn adds its results when it finishes.
#[derive(Default, Serialize)]
pub struct Results {
    pub command: String,
    pub machine: String,
    pub versions: Vec<String>,
    pub conditions: Conditions,
    /// The median round trip through the relay while the machine was idle.
    pub measured_round_trip_ms: Option<f64>,
    pub lead_in_seconds: f64,
    pub turn_seconds: f64,
    pub run_seconds: f64,
    pub warm_ups: Vec<WarmUp>,
    /// The machine's raw disk, network and memory performance, which is measured again before each workload.
    pub limits: Vec<Limits>,
    pub cases: Vec<Comparison>,
    pub trials: TrialResults,
    /// The skipped cases, with the reasons.
    pub notes: Vec<String>,
    pub failures: Vec<String>,
}

/// The results of all systems under one workload.
#[derive(Serialize)]
pub struct Comparison {
    pub case: Case,
    pub work: Work,
    pub rows: Vec<Row>,
}

/// The repeated measurements of one system under one workload. A system is not measured again after a failure.
#[derive(Serialize)]
pub struct Row {
    pub system: System,
    pub acknowledgement: &'static str,
    pub client: String,
    pub turns: Vec<Turn>,
    /// The index of the turn that is reported instead of the median. Only Kafka has one, because its JVMs may still be
    /// getting faster.
    pub best_turn: Option<usize>,
}

/// The figures from one measurement of one system.
#[derive(Default, Serialize)]
pub struct Turn {
    pub seconds: f64,
    /// The number of records acknowledged or consumed.
    pub records: u64,
    /// The size of each value before compression.
    pub record_bytes: usize,
    /// The number of scheduled records that were never sent because the system was too far behind. If it is not zero,
    /// the true latencies are higher than the reported ones.
    pub unsent: u64,
    pub records_a_batch: Option<f64>,
    pub cores: Cores,
    pub latency: Option<Latency>,
    pub consumer_costs: Option<ConsumerCosts>,
    pub quiet: Option<QuietProducer>,
    /// The records that the slowest of the conditions' consumers had not received when the producer finished.
    pub consumer_lag: Option<u64>,
    /// The number of delayed fsyncs, on all brokers.
    pub fsyncs: u64,
    /// The number of delayed bytes between brokers.
    pub relayed_bytes: u64,
    /// The throughput over time. Each pair holds the seconds since the start, and the records per second since the
    /// previous sample.
    pub rates: Vec<(f64, f64)>,
}

/// The figures that the scenario `quiet` adds to a turn.
#[derive(Serialize)]
pub struct QuietProducer {
    /// The throughput of the busy producer without the quiet one.
    pub records_per_second_alone: f64,
    pub latency: Latency,
}

/// The brokers' CPU time per produced record, in microseconds, without a consumer and with each kind of consumer.
#[derive(Clone, Copy, Default, Serialize)]
pub struct ConsumerCosts {
    pub no_consumer_us: f64,
    pub librdkafka_us: f64,
    pub java_us: f64,
}

/// CPU usage, in CPU-seconds per second.
#[derive(Default, Serialize)]
pub struct Cores {
    pub brokers: f64,
    /// The CPU usage of the brokers' JIT compilers, which is included in `brokers`.
    pub compiling: f64,
    pub load: f64,
    /// The CPU usage of the programs that delay the measured cluster.
    pub delays: f64,
    /// The CPU usage of the brokers of the systems that were not being measured.
    pub idle_systems: f64,
    /// The CPU usage of kernel threads and other programs, plus steal time.
    pub rest: f64,
    /// Steal time: CPU taken by the hypervisor, which increases latency.
    pub stolen: f64,
}

/// Latency percentiles, in milliseconds.
#[derive(Serialize)]
pub struct Latency {
    pub p50: f64,
    pub p99: f64,
    pub p999: f64,
    pub p9999: f64,
    /// The latency at each percentile in [`Self::curve_nines`].
    pub curve: Vec<f64>,
}

impl Results {
    pub fn row(&self, case: Case, system: System) -> Option<&Row> {
        let comparison = self
            .cases
            .iter()
            .find(|comparison| comparison.case == case)?;
        comparison.rows.iter().find(|row| row.system == system)
    }

    /// Returns the row of Raftline with which `system` is compared. If its usual counterpart was not measured, that is
    /// Raftline through librdkafka.
    pub fn counterpart_row(&self, case: Case, system: System) -> Option<&Row> {
        self.row(case, system.counterpart()?)
            .or_else(|| self.row(case, System::Raftline))
    }

    /// Returns the median of this run's measurements of one figure of the machine's raw performance.
    pub fn limit(&self, of: fn(&Limits) -> f64) -> Option<f64> {
        median(self.limits.iter().map(of))
    }

    pub fn is_warm(&self, system: System) -> bool {
        self.warm_ups
            .iter()
            .any(|warm_up| Some(warm_up.cluster) == system.cluster_kind() && warm_up.is_level)
    }
}

impl Row {
    pub fn push(&mut self, case: Case, turn: Turn) {
        self.turns.push(turn);

        if self.system.cluster_kind() == Some(ClusterKind::Kafka) {
            let score = |index: &usize| case.score(&self.turns[*index]).unwrap_or(f64::MIN);
            self.best_turn =
                (0..self.turns.len()).max_by(|one, other| score(one).total_cmp(&score(other)));
        }
    }

    /// Returns the turns from which figures and ratios are computed. A best turn takes the place of every turn.
    pub fn reported_turns(&self) -> impl Iterator<Item = &Turn> {
        (0..self.turns.len()).map(|index| &self.turns[self.best_turn.unwrap_or(index)])
    }

    /// Returns the median of a figure over the reported turns.
    pub fn figure(&self, of: impl Fn(&Turn) -> Option<f64>) -> Option<f64> {
        median(self.reported_turns().filter_map(of))
    }
}

impl Turn {
    pub fn records_per_second(&self) -> f64 {
        self.records as f64 / self.seconds
    }

    /// Returns the throughput of record values, in millions of bytes per second.
    pub fn megabytes_per_second(&self) -> f64 {
        self.records_per_second() * self.record_bytes as f64 / 1e6
    }

    /// Returns the records per CPU-second of the brokers and the load generator together.
    pub fn records_per_cpu_second(&self) -> Option<f64> {
        quotient(
            self.records_per_second(),
            self.cores.brokers + self.cores.load,
        )
    }

    pub fn records_per_broker_second(&self) -> Option<f64> {
        quotient(self.records_per_second(), self.cores.brokers)
    }

    pub fn broker_us_per_record(&self) -> Option<f64> {
        quotient(1e6, self.records_per_broker_second()?)
    }

    pub fn megabytes_per_broker_second(&self) -> Option<f64> {
        quotient(self.megabytes_per_second(), self.cores.brokers)
    }

    pub fn p50(&self) -> Option<f64> {
        Some(self.latency.as_ref()?.p50)
    }

    pub fn p99(&self) -> Option<f64> {
        Some(self.latency.as_ref()?.p99)
    }
}

impl Latency {
    pub fn of(latencies_us: &Histogram<u64>) -> Self {
        let at = |quantile| latencies_us.value_at_quantile(quantile) as f64 / 1000.0;
        let curve = Self::curve_nines()
            .map(|nines| at(1.0 - 0.1_f64.powf(nines)))
            .collect();

        Self {
            p50: at(0.5),
            p99: at(0.99),
            p999: at(0.999),
            p9999: at(0.9999),
            curve,
        }
    }

    /// Returns the percentiles of the latency curve, each as a number of nines: 1 is p90, 2 is p99, and so on.
    pub fn curve_nines() -> impl Iterator<Item = f64> {
        (1..=40).map(|tenths| f64::from(tenths) / 10.0)
    }
}

/// Divides, or returns `None` if the result is not finite.
pub fn quotient(dividend: f64, divisor: f64) -> Option<f64> {
    Some(dividend / divisor).filter(|quotient| quotient.is_finite())
}

/// Returns the median. For an even count, that is the mean of the two middle values.
pub fn median(values: impl IntoIterator<Item = f64>) -> Option<f64> {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    Some(
        values
            .get(values.len() / 2)?
            .midpoint(values[(values.len() - 1) / 2]),
    )
}

/// Returns the minimum and the maximum.
pub fn range(values: impl IntoIterator<Item = f64>) -> Option<(f64, f64)> {
    let ranges = values.into_iter().map(|value| (value, value));
    ranges.reduce(|(least, greatest), (value, _)| (least.min(value), greatest.max(value)))
}
