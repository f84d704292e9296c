//! Warms up a cluster by applying load in rounds. Kafka gets rounds until its records per CPU-second stop improving.
//! The other systems do not recompile while they run, and get one short round.

use crate::cases::{BUSY_END_TO_END, CONSUME_SMALL, Case, END_TO_END, FLAT, PACED, PARTITIONS};
use crate::clock;
use crate::load::Timing;
use crate::results::{Results, median, quotient};
use crate::systems::{ClusterKind, System};
use crate::turn::Testbed;
use anyhow::Context as _;
use serde::Serialize;
use std::time::Duration;

/// The history of one cluster's warm-up.
#[derive(Serialize)]
pub struct WarmUp {
    pub cluster: ClusterKind,
    pub rounds: Vec<Round>,
    /// True if the warm-up ended because the cluster met the criterion in [`RULE`]. False if the warm-up was cut short
    /// or disabled.
    pub is_level: bool,
}

/// The figures of one warm-up round. Efficiency is the records per CPU-second of the brokers, over all client and topic
/// setups that use the cluster.
#[derive(Clone, Copy, Serialize)]
pub struct Round {
    /// The time from the start of the warm-up to the end of this round.
    pub seconds: f64,
    pub paced_efficiency: f64,
    pub flat_efficiency: f64,
    /// The fraction of the brokers' CPU time spent on JIT compilation.
    pub compiling_share: f64,
}

impl WarmUp {
    /// Warms up `cluster` for the workloads in `cases`, using the client of each of the `systems` that run on it.
    pub fn run(
        testbed: &Testbed,
        cluster: ClusterKind,
        systems: &[System],
        cases: &[Case],
        time_max: Duration,
    ) -> anyhow::Result<Self> {
        let is_jvm = cluster == ClusterKind::Kafka;
        let loads = if is_jvm {
            jvm_loads(cases)
        } else {
            vec![(PACED, 1), (FLAT, 1)]
        };
        let is_warm = |rounds: &[Round]| {
            if is_jvm {
                is_level(rounds)
            } else {
                !rounds.is_empty()
            }
        };

        let start = clock::now();
        let mut rounds = Vec::new();
        while !is_warm(&rounds) && clock::now() - start < time_max {
            let mut turns = Vec::new();
            for &(case, seconds) in &loads {
                let work = case
                    .work(&Results::default())
                    .context("a warm-up has no derived load")?;
                let timing = Timing {
                    lead_in: LEAD_IN,
                    measured: Duration::from_secs(seconds),
                };

                for system in case
                    .systems(systems)
                    .into_iter()
                    .filter(|system| systems.contains(system))
                {
                    turns.push((
                        case,
                        testbed.measure(system, case.partitions(), work, timing)?,
                    ));
                }
            }

            let efficiency = |of: Case| {
                let turns = turns.iter().filter(|(case, _)| *case == of);
                median(turns.filter_map(|(_, turn)| turn.records_per_broker_second()))
                    .unwrap_or_default()
            };
            let compiling = turns
                .iter()
                .map(|(_, turn)| turn.cores.compiling * turn.seconds)
                .sum();

            let used = turns
                .iter()
                .map(|(_, turn)| turn.cores.brokers * turn.seconds)
                .sum();
            let round = Round {
                seconds: (clock::now() - start).as_secs_f64(),
                paced_efficiency: efficiency(PACED),
                flat_efficiency: efficiency(FLAT),
                compiling_share: quotient(compiling, used).unwrap_or_default(),
            };

            eprintln!(
                "warming {}: {:.0} s; records a broker CPU-second: {:.0} paced, {:.0} flat out; compiling {:.1} %",
                cluster.name(),
                round.seconds,
                round.paced_efficiency,
                round.flat_efficiency,
                100.0 * round.compiling_share,
            );

            rounds.push(round);
        }

        Ok(Self {
            cluster,
            is_level: is_warm(&rounds),
            rounds,
        })
    }
}

/// Warms up the Java client against Raftline. A cold consumer fetches less often, and so seems cheaper for the brokers.
pub fn warm_java_client(testbed: &Testbed) -> anyhow::Result<()> {
    let work = END_TO_END
        .work(&Results::default())
        .context("a warm-up has no derived load")?;
    let timing = Timing {
        lead_in: LEAD_IN,
        measured: JAVA_CLIENT_WARM_UP,
    };

    testbed.measure(System::RaftlineJava, PARTITIONS, work, timing)?;
    Ok(())
}

/// Returns the cases of one warm-up round, each with its seconds. Most of the time goes to small requests, because a JVM
/// compiles the code that it runs most often.
fn jvm_loads(cases: &[Case]) -> Vec<(Case, u64)> {
    let mut loads = vec![(PACED, 12), (Case::Single, 4), (FLAT, 2)];
    for case in [END_TO_END, BUSY_END_TO_END, CONSUME_SMALL] {
        if cases.contains(&case) {
            loads.push((case, 4));
        }
    }

    if cases.iter().any(|case| matches!(case, Case::Fixed { .. })) {
        loads.push((
            Case::Fixed {
                partitions: PARTITIONS,
            },
            4,
        ));
    }
    loads
}

fn is_level(rounds: &[Round]) -> bool {
    let Some(recent) = rounds.last_chunk::<{ 2 * ROUNDS_COMPARED }>() else {
        return false;
    };
    let (before, last) = recent.split_at(ROUNDS_COMPARED);
    let middle =
        |rounds: &[Round], of: fn(&Round) -> f64| median(rounds.iter().map(of)).unwrap_or_default();
    let still_gains = |of| middle(last, of) > middle(before, of) * (1.0 + GAIN_MAX);
    !still_gains(|round| round.paced_efficiency)
        && !still_gains(|round| round.flat_efficiency)
        && middle(last, |round| round.compiling_share) <= COMPILING_SHARE_MAX
}

/// The warm-up criterion as worded in the report. Its numbers must match the constants below.
pub const RULE: &str = "Kafka is loaded in rounds (paced, one at a time, flat out, and with consumers and the fixed load if those are measured). \
It is level once the median of its last three rounds is at most 5 % more efficient than that of the three before, paced and flat out, \
and its compilers take at most 5 % of the brokers' processor time. The other systems get one round.";
const ROUNDS_COMPARED: usize = 3;
const GAIN_MAX: f64 = 0.05;
/// The largest fraction of its CPU time that a warm JVM spends on JIT compilation.
pub const COMPILING_SHARE_MAX: f64 = 0.05;
const JAVA_CLIENT_WARM_UP: Duration = Duration::from_secs(30);
const LEAD_IN: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;

    fn check(paced: &[f64], compiling_share: f64) -> bool {
        let round = |&paced_efficiency| Round {
            seconds: 0.0,
            paced_efficiency,
            flat_efficiency: 1.0,
            compiling_share,
        };
        is_level(&paced.iter().map(round).collect::<Vec<_>>())
    }

    #[test]
    fn level_is_who_neither_gains_nor_compiles() {
        assert!(check(
            &[10.0, 99.0, 100.0, 101.0, 100.0, 140.0, 102.0],
            0.01
        ));
        assert!(!check(&[100.0; 5], 0.0), "too few rounds tell nothing");
        assert!(!check(&[100.0, 103.0, 106.0, 109.0, 112.0, 115.0], 0.0));
        assert!(!check(&[100.0; 6], 0.2));
    }
}
