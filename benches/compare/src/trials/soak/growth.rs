//! Decides whether the figures of a soak grow.

use crate::clusters::BROKERS;
use crate::results::median;
use serde::Serialize;
use std::fmt;

/// The brokers' state at one time, and the produce latency since the previous sample.
#[derive(Serialize)]
pub struct Sample {
    pub seconds: f64,
    /// The anonymous resident memory of each broker.
    pub memory_mib: [f64; BROKERS],
    pub descriptors: [f64; BROKERS],
    pub p50_ms: f64,
    pub p99_ms: f64,
}

/// The medians of one figure over the first and the last third of the judged samples.
#[derive(Serialize)]
pub struct Trend {
    pub figure: String,
    pub early: f64,
    pub late: f64,
    /// The highest value of `late` that counts as noise.
    pub late_max: f64,
}

/// The growth that counts as noise: a share of the early value, plus an amount in the figure's unit.
struct Tolerance {
    share: f64,
    amount: f64,
}

pub(super) fn trends(samples: &[Sample]) -> Vec<Trend> {
    let third = samples.len() / 3;
    let trend = |figure: String, tolerance: Tolerance, of: &dyn Fn(&Sample) -> f64| {
        let early = median(samples[..third].iter().map(of)).unwrap_or_default();
        let late = median(samples[samples.len() - third..].iter().map(of)).unwrap_or_default();
        Trend {
            figure,
            early,
            late,
            late_max: early * (1.0 + tolerance.share) + tolerance.amount,
        }
    };

    let mut trends = vec![
        trend("p50, ms".into(), P50_MS, &|sample| sample.p50_ms),
        trend("p99, ms".into(), P99_MS, &|sample| sample.p99_ms),
    ];
    for index in 0..BROKERS {
        let memory = format!("memory of broker {}, MiB", index + 1);
        trends.push(trend(memory, MEMORY_MIB, &|sample| {
            sample.memory_mib[index]
        }));

        let descriptors = format!("descriptors of broker {}", index + 1);
        trends.push(trend(descriptors, DESCRIPTORS, &|sample| {
            sample.descriptors[index]
        }));
    }
    trends
}

impl Trend {
    pub(super) fn fault(&self) -> Option<String> {
        let Self {
            figure,
            early,
            late,
            ..
        } = self;
        (self.late > self.late_max).then(|| format!("{figure} grew from {early:.1} to {late:.1}"))
    }
}

impl fmt::Display for Sample {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        write!(
            formatter,
            "{:.0} s: {:.0?} MiB, {:.0?} descriptors, p50 {} ms, p99 {} ms",
            self.seconds, self.memory_mib, self.descriptors, self.p50_ms, self.p99_ms
        )
    }
}

const MEMORY_MIB: Tolerance = Tolerance {
    share: 0.1,
    amount: 8.0,
};
const DESCRIPTORS: Tolerance = Tolerance {
    share: 0.05,
    amount: 5.0,
};
const P50_MS: Tolerance = Tolerance {
    share: 0.25,
    amount: 1.0,
};
const P99_MS: Tolerance = Tolerance {
    share: 0.5,
    amount: 5.0,
};

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the faults of 36 constant samples, after `change` has been applied to each with its number.
    fn faults(change: impl Fn(&mut Sample, f64)) -> Vec<String> {
        let mut samples = Vec::new();
        for number in 0..36 {
            let mut sample = Sample {
                seconds: 0.0,
                memory_mib: [100.0; BROKERS],
                descriptors: [50.0; BROKERS],
                p50_ms: 8.0,
                p99_ms: 20.0,
            };
            change(&mut sample, number.into());
            samples.push(sample);
        }

        trends(&samples).iter().filter_map(Trend::fault).collect()
    }

    #[test]
    fn steady_growth_is_a_fault() {
        assert_eq!(
            faults(|sample, number| sample.memory_mib[1] += number),
            ["memory of broker 2, MiB grew from 105.5 to 129.5"]
        );
        assert_eq!(
            faults(|sample, number| sample.descriptors[2] += number / 2.0).len(),
            1
        );
        assert_eq!(
            faults(|sample, number| sample.p50_ms += number / 4.0).len(),
            1
        );
        assert_eq!(faults(|sample, number| sample.p99_ms += number).len(), 1);
    }

    #[test]
    fn a_spike_is_no_fault() {
        let spike = |sample: &mut Sample, number| {
            if number > 32.0 {
                sample.memory_mib[0] = 900.0;
                sample.p99_ms = 900.0;
            }
        };
        assert_eq!(faults(spike), [""; 0]);
    }
}
