//! Raftline's performance targets, which this crate calls bars. Each target is a limit on the ratio between two figures
//! of one benchmark run. The run measures each system several times, and the median of the ratios is compared with the
//! limit.

use crate::cases::{CONSUME_LARGE, CONSUME_SMALL, Case, FLAT, KEYED, PACED};
use crate::conditions::Conditions;
use crate::limits::Limits;
use crate::results::{Results, Turn, median, quotient, range};
use crate::systems::System::{
    self, Kafka, KafkaFlush, Nats, NatsSync, Rabbitmq, Raftline, RaftlineNative,
};
use crate::warm_up::COMPILING_SHARE_MAX;
use Bound::{AtLeast, AtMost, Stated};
use serde::Serialize;

/// A performance target and its result: one row of the report's first table.
#[derive(Serialize)]
pub struct Bar {
    pub measure: String,
    pub bound: Bound,
    pub value: Option<f64>,
    /// The smallest and largest ratio among the repeated measurements.
    pub range: Option<(f64, f64)>,
    pub verdict: Verdict,
    /// True if every cluster involved finished warming up, and no JVM resumed heavy JIT compilation during the
    /// measurement. Otherwise the verdict is not reliable.
    pub is_warm: bool,
}

/// The limit that a measured ratio must meet to reach a performance target. A ratio equal to the limit passes.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Bound {
    AtMost(f64),
    AtLeast(f64),
    /// The ratio is reported, but has no limit.
    Stated,
}

/// The outcome of a performance target. It is `NotMeasured` if a system or workload that the target needs was not
/// selected, or if its measurement failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    Met,
    Missed,
    Stated,
    NotMeasured,
}

/// Evaluates all performance targets. The list and its order do not depend on which workloads were measured. The
/// list is empty under any conditions, because the targets were set without them.
pub fn bars(results: &Results) -> Vec<Bar> {
    if results.conditions != Conditions::default() {
        return Vec::new();
    }

    let mut judge = Judge {
        results,
        bars: Vec::new(),
    };
    judge.small_loads();
    judge.large_loads();
    judge.partitions();
    judge.consuming();
    judge.bars
}

struct Judge<'a> {
    results: &'a Results,
    bars: Vec<Bar>,
}

/// A figure's label, and the function that reads its value from one measurement.
type Figure = (&'static str, fn(&Turn) -> Option<f64>);
/// The label of one of the machine's raw performance figures, and the function that reads that figure.
type Limit = (&'static str, fn(&Limits) -> f64);

impl Judge<'_> {
    fn small_loads(&mut self) {
        let sync: Limit = ("a sync's p50", |limits| limits.sync_ms_p50);
        self.against_limit(PACED, Raftline, P50, sync, AtMost(10.0));
        self.against_limit(PACED, Raftline, P99, sync, AtMost(40.0));
        self.against_system(PACED, Kafka, P50, AtMost(0.25));
        self.against_system(PACED, Kafka, P99, AtMost(0.25));
        self.against_system(PACED, Kafka, BROKER_CORES, AtMost(0.3));
        self.against_limit(PACED, RaftlineNative, P50, sync, AtMost(6.0));
        self.against_limit(PACED, RaftlineNative, P99, sync, AtMost(30.0));
        self.against_limit(
            PACED,
            RaftlineNative,
            BROKER_CORES,
            ("one core", |_| 1.0),
            AtMost(0.35),
        );

        for system in [Raftline, RaftlineNative] {
            self.against_limit(
                Case::Single,
                system,
                P50,
                ("the floor", |it| it.floor.one_record_ms),
                AtMost(1.4),
            );

            let cpu: Figure = ("brokers' CPU", Turn::broker_us_per_record);
            self.against_limit(
                Case::Single,
                system,
                cpu,
                ("the floor", |it| it.floor.one_record_cpu_us),
                AtMost(1.8),
            );
        }

        self.against_limit(
            KEYED,
            Raftline,
            P50,
            ("the floor", |it| it.floor.busy_ms),
            AtMost(4.0),
        );
        self.against_system(Case::Single, Kafka, P50, AtMost(0.8));
    }

    fn large_loads(&mut self) {
        let efficiency: Figure = ("records a CPU-second", Turn::records_per_cpu_second);
        let of_brokers: Figure = (
            "records a broker CPU-second",
            Turn::records_per_broker_second,
        );
        let floor: Limit = ("the floor", |limits| limits.floor.records_per_cpu_second);
        self.against_limit(FLAT, Raftline, of_brokers, floor, AtLeast(0.65));
        self.against_system(FLAT, Kafka, efficiency, AtLeast(1.5));
        self.against_system(FLAT, KafkaFlush, efficiency, AtLeast(3.5));
        self.against_system(FLAT, Nats, efficiency, AtLeast(5.0));
        self.against_system(FLAT, NatsSync, efficiency, Stated);
        self.against_system(FLAT, Rabbitmq, efficiency, AtLeast(12.0));
        self.against_system(Case::Half { of: Kafka }, Kafka, P99, AtMost(0.5));

        self.against_system(
            Case::Half { of: KafkaFlush },
            KafkaFlush,
            P99,
            AtMost(0.125),
        );
    }

    fn partitions(&mut self) {
        let rate: Figure = ("records/s", |turn| Some(turn.records_per_second()));
        for (case, few, figure, bound) in [
            (Case::Paced { partitions: 1024 }, PACED, P50, AtMost(2.0)),
            (Case::Keyed { partitions: 1024 }, KEYED, P50, AtMost(3.0)),
            (Case::Flat { partitions: 1024 }, FLAT, rate, AtLeast(0.7)),
            (Case::Flat { partitions: 10_000 }, FLAT, rate, AtLeast(0.3)),
        ] {
            for system in [Raftline, RaftlineNative] {
                let divisors = self.values(few, system, figure);
                self.push(
                    (case, system, figure),
                    "that over 16",
                    divisors,
                    system,
                    bound,
                );
            }
        }
    }

    fn consuming(&mut self) {
        let figure: Figure = ("MB a broker CPU-second", Turn::megabytes_per_broker_second);
        let sendfile: Limit = ("sendfile of 64 KiB", |limits| {
            limits.sendfile_mb_per_cpu_second
        });
        self.against_limit(CONSUME_LARGE, Raftline, figure, sendfile, AtLeast(0.6));
        let large: Limit = ("sendfile of 1 MiB", |limits| {
            limits.sendfile_large_mb_per_cpu_second
        });
        self.against_limit(CONSUME_LARGE, Raftline, figure, large, Stated);
        self.against_limit(CONSUME_SMALL, Raftline, figure, sendfile, Stated);
    }

    fn against_limit(
        &mut self,
        case: Case,
        system: System,
        figure: Figure,
        limit: Limit,
        bound: Bound,
    ) {
        let divisors = self.results.limit(limit.1).into_iter().cycle();
        self.push((case, system, figure), limit.0, divisors, system, bound);
    }

    fn against_system(&mut self, case: Case, other: System, figure: Figure, bound: Bound) {
        let ours = other
            .counterpart()
            .expect("Raftline is not held against itself");
        let divisors = self.values(case, other, figure);
        self.push((case, ours, figure), other.label(), divisors, other, bound);
    }

    fn values(&self, case: Case, system: System, figure: Figure) -> Vec<f64> {
        self.results
            .row(case, system)
            .iter()
            .flat_map(|row| row.reported_turns())
            .filter_map(figure.1)
            .collect()
    }

    fn is_warm(&self, case: Case, system: System) -> bool {
        let share = |turn: &Turn| quotient(turn.cores.compiling, turn.cores.brokers);
        let compiling = self
            .results
            .row(case, system)
            .and_then(|row| row.figure(share));
        self.results.is_warm(system) && compiling.is_none_or(|share| share <= COMPILING_SHARE_MAX)
    }

    fn push(
        &mut self,
        (case, system, figure): (Case, System, Figure),
        against: &str,
        divisors: impl IntoIterator<Item = f64>,
        other: System,
        bound: Bound,
    ) {
        let pairs = self.values(case, system, figure).into_iter().zip(divisors);
        let ratios: Vec<f64> = pairs
            .filter_map(|(ours, divisor)| quotient(ours, divisor))
            .collect();
        let value = median(ratios.iter().copied());

        self.bars.push(Bar {
            measure: format!(
                "{}: {} of {} ÷ {against}",
                case.title(),
                figure.0,
                system.label()
            ),
            bound,
            value,
            range: range(ratios),
            verdict: bound.judge(value),
            is_warm: self.is_warm(case, system) && self.is_warm(case, other),
        });
    }
}

impl Bound {
    fn judge(self, value: Option<f64>) -> Verdict {
        match (self, value) {
            (_, None) => Verdict::NotMeasured,
            (Stated, Some(_)) => Verdict::Stated,
            (AtMost(limit), Some(value)) if value <= limit => Verdict::Met,
            (AtLeast(limit), Some(value)) if value >= limit => Verdict::Met,
            (AtMost(_) | AtLeast(_), Some(_)) => Verdict::Missed,
        }
    }
}

const P50: Figure = ("p50", Turn::p50);
const P99: Figure = ("p99", Turn::p99);
const BROKER_CORES: Figure = ("brokers' CPU", |turn| Some(turn.cores.brokers));

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::{Comparison, Cores, Row};
    use crate::warm_up::WarmUp;

    fn row(system: System, records: &[u64]) -> Row {
        let turn = |&records| Turn {
            seconds: 1.0,
            records,
            cores: Cores {
                brokers: 1.5,
                load: 0.5,
                ..Cores::default()
            },
            ..Turn::default()
        };

        Row {
            system,
            acknowledgement: "",
            client: String::new(),
            best_turn: None,
            turns: records.iter().map(turn).collect(),
        }
    }

    #[test]
    fn kafka_is_reported_by_its_best_turn_and_raftline_by_its_median() {
        for (system, expected) in [(Kafka, 900.0), (KafkaFlush, 900.0), (Raftline, 200.0)] {
            let mut reported = row(system, &[]);
            for turn in row(system, &[100, 900, 200]).turns {
                reported.push(FLAT, turn);
            }

            assert_eq!(
                reported.figure(|turn| Some(turn.records_per_second())),
                Some(expected)
            );
        }
    }

    #[test]
    fn a_jvm_that_compiles_again_is_not_warm() {
        for (compiling, is_warm) in [(0.01, true), (0.25, false)] {
            let mut results = Results::default();
            let mut row = row(Kafka, &[100]);
            row.turns[0].cores.compiling = compiling;

            let cluster = Kafka.cluster_kind().unwrap();
            let work = FLAT.work(&results).unwrap();
            results.warm_ups.push(WarmUp {
                cluster,
                rounds: Vec::new(),
                is_level: true,
            });
            results.cases.push(Comparison {
                case: FLAT,
                work,
                rows: vec![row],
            });
            assert_eq!(
                Judge {
                    results: &results,
                    bars: Vec::new()
                }
                .is_warm(FLAT, Kafka),
                is_warm
            );
        }
    }

    #[test]
    fn a_bar_is_the_median_of_the_turns_ratios() {
        let rows = vec![
            row(Raftline, &[300, 100, 800]),
            row(Kafka, &[200, 100, 200]),
            row(KafkaFlush, &[100]),
        ];
        let work = FLAT.work(&Results::default()).unwrap();
        let results = Results {
            cases: vec![Comparison {
                case: FLAT,
                work,
                rows,
            }],
            ..Results::default()
        };

        let measured = bars(&results)
            .into_iter()
            .filter(|bar| bar.verdict != Verdict::NotMeasured);
        let found: Vec<_> = measured
            .map(|bar| (bar.value, bar.range, bar.verdict, bar.is_warm))
            .collect();
        let kafka = (Some(1.5), Some((1.0, 4.0)), Verdict::Met, false);
        assert_eq!(
            found,
            [kafka, (Some(3.0), Some((3.0, 3.0)), Verdict::Missed, false)]
        );
    }
}
