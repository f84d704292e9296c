//! Everything that a run found. report.json is this, with the bars.

use crate::cases::{Case, Work};
use crate::limits::Limits;
use crate::load::RECORD_BYTES;
use crate::systems::System;
use crate::warm_up::WarmUp;
use hdrhistogram::Histogram;
use serde::Serialize;

/// Grows case by case.
#[derive(Default, Serialize)]
pub struct Results {
    pub command: String,
    pub machine: String,
    pub versions: Vec<String>,
    pub lead_in_seconds: f64,
    pub turn_seconds: f64,
    pub run_seconds: f64,
    pub warm_ups: Vec<WarmUp>,
    /// Measured anew before each case.
    pub limits: Vec<Limits>,
    pub cases: Vec<Comparison>,
    /// What was left out, and why.
    pub notes: Vec<String>,
    pub failures: Vec<String>,
}

/// One case, measured.
#[derive(Serialize)]
pub struct Comparison {
    pub case: Case,
    pub work: Work,
    pub rows: Vec<Row>,
}

/// One system in one case. It has no turns after one that failed.
#[derive(Serialize)]
pub struct Row {
    pub system: System,
    pub acknowledgement: &'static str,
    pub client: String,
    pub turns: Vec<Turn>,
}

/// What happened in the measured time of one turn.
#[derive(Serialize)]
pub struct Turn {
    pub seconds: f64,
    /// Acknowledged, or read.
    pub records: u64,
    /// Due, and given up because the system was too far behind. Latencies are then lower bounds.
    pub unsent: u64,
    pub records_a_batch: Option<f64>,
    pub cores: Cores,
    pub latency: Option<Latency>,
    /// Seconds since the start, and records a second since the point before.
    pub rates: Vec<(f64, f64)>,
}

/// Processor seconds a second.
#[derive(Serialize)]
pub struct Cores {
    pub brokers: f64,
    /// The part of `brokers` that went into a JVM's compilers.
    pub compiling: f64,
    pub load: f64,
    /// Brokers whose turn it was not.
    pub idle_systems: f64,
    /// Kernel threads, other programs, and what the hypervisor took.
    pub rest: f64,
    /// What the hypervisor took. Latencies rise with it.
    pub stolen: f64,
}

/// In milliseconds.
#[derive(Serialize)]
pub struct Latency {
    pub p50: f64,
    pub p99: f64,
    pub p999: f64,
    pub p9999: f64,
    /// At each of [`Self::curve_nines`].
    pub curve: Vec<f64>,
}

impl Results {
    pub fn row(&self, case: Case, system: System) -> Option<&Row> {
        let comparison = self.cases.iter().find(|comparison| comparison.case == case)?;
        comparison.rows.iter().find(|row| row.system == system)
    }

    /// The median of all its measurements in this run.
    pub fn limit(&self, of: fn(&Limits) -> f64) -> Option<f64> {
        median(self.limits.iter().map(of))
    }

    pub fn is_warm(&self, system: System) -> bool {
        self.warm_ups.iter().any(|warm_up| Some(warm_up.cluster) == system.cluster_kind() && warm_up.is_level)
    }
}

impl Row {
    pub fn median(&self, of: impl Fn(&Turn) -> Option<f64>) -> Option<f64> {
        median(self.turns.iter().filter_map(of))
    }
}

impl Turn {
    pub fn records_per_second(&self) -> f64 {
        self.records as f64 / self.seconds
    }

    /// Of values, in millions of bytes.
    pub fn megabytes_per_second(&self) -> f64 {
        self.records_per_second() * RECORD_BYTES as f64 / 1e6
    }

    /// Brokers and load together.
    pub fn records_per_cpu_second(&self) -> Option<f64> {
        quotient(self.records_per_second(), self.cores.brokers + self.cores.load)
    }

    pub fn records_per_broker_second(&self) -> Option<f64> {
        quotient(self.records_per_second(), self.cores.brokers)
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
        let curve = Self::curve_nines().map(|nines| at(1.0 - 0.1_f64.powf(nines))).collect();
        Self { p50: at(0.5), p99: at(0.99), p999: at(0.999), p9999: at(0.9999), curve }
    }

    /// 1 is p90, 2 is p99, and so on.
    pub fn curve_nines() -> impl Iterator<Item = f64> {
        (1..=40).map(|tenths| f64::from(tenths) / 10.0)
    }
}

/// `None` where it would not be a number.
pub fn quotient(dividend: f64, divisor: f64) -> Option<f64> {
    Some(dividend / divisor).filter(|quotient| quotient.is_finite())
}

/// Of an even count, the mean of the two in the middle.
pub fn median(values: impl IntoIterator<Item = f64>) -> Option<f64> {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    Some(values.get(values.len() / 2)?.midpoint(values[(values.len() - 1) / 2]))
}

/// The least and the greatest.
pub fn range(values: impl IntoIterator<Item = f64>) -> Option<(f64, f64)> {
    let ranges = values.into_iter().map(|value| (value, value));
    ranges.reduce(|(least, greatest), (value, _)| (least.min(value), greatest.max(value)))
}
