//! Builds the tables of the report.

use super::{Block, number};
use crate::bars::{Bar, Bound, Verdict};
use crate::cases::{Case, FLAT, KEYED, PACED, PARTITIONS, Work};
use crate::clusters::BROKERS;
use crate::conditions::Conditions;
use crate::limits::Limits;
use crate::load::{Load, Pace};
use crate::results::{Comparison, Results, Row, Turn, median, quotient, range};
use crate::warm_up::{Round, WarmUp};

pub(super) fn bars(bars: &[Bar]) -> Block {
    let line = |bar: &Bar| {
        let bound = match bar.bound {
            Bound::AtMost(limit) => format!("≤ {limit}"),
            Bound::AtLeast(limit) => format!("≥ {limit}"),
            Bound::Stated => NOTHING.into(),
        };
        let verdict = match bar.verdict {
            Verdict::Met => "met",
            Verdict::Missed => "MISSED",
            Verdict::Stated => "stated",
            Verdict::NotMeasured => "not measured",
        };

        let caveat = if bar.is_warm || bar.value.is_none() {
            ""
        } else {
            " (not warm)"
        };

        vec![
            bar.measure.clone(),
            cell(bar.value),
            span(bar.range),
            bound,
            format!("{verdict}{caveat}"),
        ]
    };

    table(
        &["measure", "ratio", "of single turns", "bar", "verdict"],
        bars.iter().map(line),
    )
}

/// Builds the tables for one workload: each system's figures and settings, then its ratios to Raftline and to the
/// machine's raw performance.
pub(super) fn comparison(comparison: &Comparison, results: &Results) -> Vec<Block> {
    let mut blocks = Vec::new();
    if let Work::Produce(Load {
        pace: Pace::Rate(rate),
        ..
    }) = comparison.work
    {
        blocks.push(Block::Text(format!("{rate} records/s are offered.")));
        for row in &comparison.rows {
            let unsent: u64 = row.turns.iter().map(|turn| turn.unsent).sum();
            blocks.extend((unsent > 0).then(|| {
                let label = row.system.label();
                Block::Text(format!(
                    "{label} fell behind: {unsent} records were never sent; its latencies are lower bounds."
                ))
            }));
        }
    }

    let mut figures = figures(comparison.case, results.conditions);
    figures.push((
        "acknowledged means".into(),
        Box::new(|row| row.acknowledgement.into()),
    ));
    figures.push(("client".into(), Box::new(|row| row.client.clone())));

    for columns in [figures, ratios(comparison.case, results)] {
        let head: Vec<&str> = ["system"]
            .into_iter()
            .chain(columns.iter().map(|(name, _)| name.as_str()))
            .collect();
        let line = |row: &Row| {
            [row.system.label().into()]
                .into_iter()
                .chain(columns.iter().map(|(_, of)| of(row)))
                .collect()
        };

        blocks.push(table(&head, comparison.rows.iter().map(line)));
    }

    blocks
}

/// A table column: its header, and the function that formats its cell for each row.
type Column<'a> = (String, Box<dyn Fn(&Row) -> String + 'a>);
/// A figure's label, and the function that reads its value from one measurement.
type Figure = (&'static str, fn(&Turn) -> Option<f64>);

fn column<'a>(name: &str, of: impl Fn(&Turn) -> Option<f64> + 'a) -> Column<'a> {
    (name.into(), Box::new(move |row| cell(row.figure(&of))))
}

fn figures<'a>(case: Case, conditions: Conditions) -> Vec<Column<'a>> {
    let own: &[Figure] = match case {
        Case::Fixed { .. } => &[BATCH_COST, P50, P99],
        Case::ConsumerCost { .. } => &[
            JAVA_COST,
            LIBRDKAFKA_COST,
            ("µs a record, no consumer", |turn| {
                Some(turn.consumer_costs?.no_consumer_us)
            }),
        ],
        Case::Consume { .. } => &[
            ("MB/s", |turn| Some(turn.megabytes_per_second())),
            READ_EFFICIENCY,
        ],
        Case::Requests => &[P50, P99, REQUEST_COST],
        Case::Quiet => &[
            SHARE_OF_ALONE,
            ("records/s alone", |turn| {
                Some(turn.quiet.as_ref()?.records_per_second_alone)
            }),
            QUIET_P50,
            QUIET_P99,
        ],
        Case::Flat { .. } => &[EFFICIENCY, BROKER_EFFICIENCY, P50, P99],
        Case::EndToEnd { .. } => &[P50, P99, BROKER_EFFICIENCY],
        Case::Paced { .. }
        | Case::Keyed { .. }
        | Case::Single
        | Case::Half { .. }
        | Case::Sweep { .. } => &[
            P50,
            P99,
            ("p99.9 ms", |turn| Some(turn.latency.as_ref()?.p999)),
            ("p99.99 ms", |turn| Some(turn.latency.as_ref()?.p9999)),
        ],
    };

    let common: [Figure; 7] = [
        ("records a batch", |turn| turn.records_a_batch),
        BROKER_CORES,
        ("of it JIT", |turn| Some(turn.cores.compiling)),
        ("load", |turn| Some(turn.cores.load)),
        ("idle", |turn| Some(turn.cores.idle_systems)),
        ("rest", |turn| Some(turn.cores.rest)),
        ("stolen", |turn| Some(turn.cores.stolen)),
    ];

    let mut columns: Vec<Column> = [&[RATE], own, &common]
        .concat()
        .into_iter()
        .map(|(name, of)| column(name, of))
        .collect();

    columns.extend(condition_columns(conditions));

    let (name, of) = own[0];
    columns.push((
        format!("{name}, all turns"),
        Box::new(move |row| span(range(row.turns.iter().filter_map(of)))),
    ));
    columns
}

/// Returns the columns that show the effect and the cost of the conditions.
fn condition_columns<'a>(conditions: Conditions) -> Vec<Column<'a>> {
    let mut columns = Vec::new();
    if conditions.minimum_latency_ms().is_some() {
        columns.push(column("delays' cores", |turn| Some(turn.cores.delays)));
    }
    if conditions.fsync_ms.is_some() {
        columns.push(column("fsyncs/s", |turn| {
            quotient(turn.fsyncs as f64, turn.seconds)
        }));
    }
    if conditions.round_trip_ms.is_some() {
        columns.push(column("relayed B a record", |turn| {
            quotient(turn.relayed_bytes as f64, turn.records as f64)
        }));
    }
    if conditions.consumers > 0 {
        columns.push(column("consumer lag", |turn| {
            Some(turn.consumer_lag? as f64)
        }));
    }
    columns
}

fn ratios<'a>(case: Case, results: &'a Results) -> Vec<Column<'a>> {
    let (compared, few): (&[Figure], _) = match case {
        Case::Consume { .. } => (&[READ_EFFICIENCY], None),
        Case::Fixed { .. } => (&[BATCH_COST], None),
        Case::Requests => (&[P50, P99, REQUEST_COST], None),
        Case::Quiet => (&[RATE, SHARE_OF_ALONE, QUIET_P50, QUIET_P99], None),
        Case::ConsumerCost { .. } => (&[JAVA_COST, LIBRDKAFKA_COST], None),
        Case::Flat { partitions } => (
            &[RATE, EFFICIENCY, BROKER_EFFICIENCY],
            (partitions != PARTITIONS).then_some((FLAT, RATE)),
        ),
        Case::Paced { partitions } => (
            &[P50, P99, BROKER_CORES],
            (partitions != PARTITIONS).then_some((PACED, P50)),
        ),
        Case::Keyed { partitions } => (
            &[P50, P99, BROKER_CORES],
            (partitions != PARTITIONS).then_some((KEYED, P50)),
        ),
        Case::EndToEnd { .. } => (&[P50, P99, BROKER_EFFICIENCY], None),
        Case::Single | Case::Half { .. } | Case::Sweep { .. } => (&[P50, P99, BROKER_CORES], None),
    };

    let mut columns: Vec<Column> = Vec::new();
    for &(name, of) in compared {
        let ours = move |row: &Row| ratio(results.counterpart_row(case, row.system)?, row, of);
        columns.push((
            format!("{name}: Raftline ÷ this"),
            Box::new(move |row| cell(ours(row))),
        ));
    }

    if let Some((few, (name, of))) = few {
        let own = move |row: &Row| ratio(row, results.row(few, row.system)?, of);
        columns.push((
            format!("{name} ÷ that over {PARTITIONS}"),
            Box::new(move |row| cell(own(row))),
        ));
    }

    if matches!(case, Case::ConsumerCost { partitions } if partitions != PARTITIONS) {
        let few = Case::ConsumerCost {
            partitions: PARTITIONS,
        };
        for (name, of) in [JAVA_COST, LIBRDKAFKA_COST] {
            // Divide the medians, because one turn's difference can be close to zero.
            let own = move |row: &Row| {
                quotient(row.figure(of)?, results.row(few, row.system)?.figure(of)?)
            };
            columns.push((
                format!("{name} ÷ that over {PARTITIONS}"),
                Box::new(move |row| cell(own(row))),
            ));
        }
    }

    columns.extend(against_minimum(case, results.conditions));
    if !results.limits.is_empty() {
        columns.extend(shares(case, results));
    }
    columns
}

/// Returns the column that divides the case's median latency by the minimum latency, if both mean something.
fn against_minimum<'a>(case: Case, conditions: Conditions) -> Option<Column<'a>> {
    let minimum_ms = conditions.minimum_latency_ms()?;
    let (name, of) = match case {
        Case::Quiet => ("quiet p50 ÷ minimum", QUIET_P50.1),
        Case::Paced { .. }
        | Case::Keyed { .. }
        | Case::Requests
        | Case::Single
        | Case::Half { .. }
        | Case::Sweep { .. }
        | Case::EndToEnd { .. } => ("p50 ÷ minimum", P50.1),
        Case::Flat { .. }
        | Case::Fixed { .. }
        | Case::ConsumerCost { .. }
        | Case::Consume { .. } => return None,
    };

    Some(column(name, move |turn| quotient(of(turn)?, minimum_ms)))
}

fn shares(case: Case, results: &Results) -> Vec<Column<'_>> {
    let share = |name: &str, of: fn(&Turn) -> Option<f64>, limit: fn(&Limits) -> f64| {
        column(name, move |turn| quotient(of(turn)?, results.limit(limit)?))
    };

    // The client-only measurement has no brokers, and so stores no replicas.
    let stored = |turn: &Turn| {
        (turn.cores.brokers > 0.0).then(|| BROKERS as f64 * turn.megabytes_per_second())
    };

    match case {
        Case::Paced { .. }
        | Case::Requests
        | Case::Half { .. }
        | Case::Sweep { .. }
        | Case::EndToEnd { .. } => vec![
            share("p50 in syncs", Turn::p50, |limits| limits.sync_ms_p50),
            share("p99 in syncs", Turn::p99, |limits| limits.sync_ms_p50),
        ],
        Case::Quiet | Case::Fixed { .. } | Case::ConsumerCost { .. } => Vec::new(),
        Case::Keyed { .. } => vec![share("p50 ÷ floor", Turn::p50, |limits| {
            limits.floor.busy_ms
        })],
        Case::Single => vec![
            share("p50 ÷ floor", Turn::p50, |limits| {
                limits.floor.one_record_ms
            }),
            share("records/s ÷ syncs/s", RATE.1, |limits| {
                limits.syncs_per_second
            }),
        ],
        Case::Flat { .. } => vec![
            share(
                "a broker CPU-s ÷ floor",
                Turn::records_per_broker_second,
                |limits| limits.floor.records_per_cpu_second,
            ),
            share("3 copies ÷ disk", stored, |limits| {
                limits.disk_mb_per_second
            }),
            share("÷ loopback", stored, |limits| {
                limits.loopback_mb_per_second
            }),
            share("÷ memcpy", stored, |limits| limits.memcpy_mb_per_second),
            share("÷ CRC-32C", stored, |limits| limits.crc32c_mb_per_second),
        ],
        Case::Consume { .. } => vec![
            share("÷ sendfile of 64 KiB", READ_EFFICIENCY.1, |limits| {
                limits.sendfile_mb_per_cpu_second
            }),
            share("÷ sendfile of 1 MiB", READ_EFFICIENCY.1, |limits| {
                limits.sendfile_large_mb_per_cpu_second
            }),
            share(
                "MB/s ÷ loopback",
                |turn| Some(turn.megabytes_per_second()),
                |limits| limits.loopback_mb_per_second,
            ),
        ],
    }
}

/// Divides one system's figure by another system's for each repeated measurement, and returns the median of those
/// ratios. The performance targets are computed in the same way.
fn ratio(dividend: &Row, divisor: &Row, of: fn(&Turn) -> Option<f64>) -> Option<f64> {
    median(
        dividend
            .reported_turns()
            .zip(divisor.reported_turns())
            .filter_map(|(one, other)| quotient(of(one)?, of(other)?)),
    )
}

pub(super) fn limits(results: &Results) -> Block {
    let line = |name: &str, of: fn(&Limits) -> f64| {
        vec![
            name.into(),
            cell(results.limit(of)),
            span(range(results.limits.iter().map(of))),
        ]
    };
    let lines = [
        line(
            "floor (three replicas that only checksum, write and fsync): one record at a time, p50 ms",
            |limits| limits.floor.one_record_ms,
        ),
        line("floor: CPU µs for such a record", |limits| {
            limits.floor.one_record_cpu_us
        }),
        line("floor: 15,000 records/s, p50 ms", |limits| {
            limits.floor.busy_ms
        }),
        line("floor: flat out, records a CPU-second", |limits| {
            limits.floor.records_per_cpu_second
        }),
        line("write and sync of 4 KiB, p50 ms", |limits| {
            limits.sync_ms_p50
        }),
        line("such syncs a second", |limits| limits.syncs_per_second),
        line("write and sync of 8 MiB, MB/s", |limits| {
            limits.disk_mb_per_second
        }),
        line("loopback round trip, p50 ms", |limits| {
            limits.round_trip_ms_p50
        }),
        line("loopback, MB/s", |limits| limits.loopback_mb_per_second),
        line(
            "sendfile of 64 KiB, MB a CPU-second of the sender",
            |limits| limits.sendfile_mb_per_cpu_second,
        ),
        line("sendfile of 1 MiB, the same", |limits| {
            limits.sendfile_large_mb_per_cpu_second
        }),
        line("memcpy from memory, MB/s", |limits| {
            limits.memcpy_mb_per_second
        }),
        line("CRC-32C in cache, MB/s", |limits| {
            limits.crc32c_mb_per_second
        }),
    ];

    table(
        &["limit", "median", "measured before each case"],
        lines.into_iter(),
    )
}

pub(super) fn warm_ups(results: &Results) -> Block {
    let line = |warm_up: &WarmUp| {
        let ends = warm_up.rounds.first().zip(warm_up.rounds.last());
        let course = |of: fn(&Round) -> f64| {
            ends.map_or(NOTHING.into(), |(first, last)| {
                format!("{} → {}", number(of(first)), number(of(last)))
            })
        };

        let state = match ends {
            None => "NO WARM-UP",
            Some(_) if warm_up.is_level => "level",
            Some(_) => "NOT LEVEL: cut short by --warm-up-max",
        };

        vec![
            warm_up.cluster.name().into(),
            cell(ends.map(|(_, last)| last.seconds)),
            warm_up.rounds.len().to_string(),
            course(|round| round.paced_efficiency),
            course(|round| round.flat_efficiency),
            course(|round| 100.0 * round.compiling_share),
            state.into(),
        ]
    };

    let head = [
        "cluster",
        "seconds",
        "rounds",
        "records a broker CPU-s, paced",
        "flat out",
        "JIT %",
        "state",
    ];
    table(&head, results.warm_ups.iter().map(line))
}

pub(super) fn table(head: &[&str], lines: impl Iterator<Item = Vec<String>>) -> Block {
    Block::Table(
        [head.iter().map(|&name| name.into()).collect()]
            .into_iter()
            .chain(lines)
            .collect(),
    )
}

pub(super) fn cell(value: Option<f64>) -> String {
    value.map_or(NOTHING.into(), number)
}

fn span(range: Option<(f64, f64)>) -> String {
    let range = range.filter(|(least, greatest)| least < greatest);
    range.map_or(NOTHING.into(), |(least, greatest)| {
        format!("{} to {}", number(least), number(greatest))
    })
}

const NOTHING: &str = "–";
const RATE: Figure = ("records/s", |turn| Some(turn.records_per_second()));
const EFFICIENCY: Figure = ("records a CPU-s", Turn::records_per_cpu_second);
const BROKER_EFFICIENCY: Figure = ("a broker CPU-s", Turn::records_per_broker_second);
const BATCH_COST: Figure = ("broker CPU µs a batch", Turn::broker_us_per_record);
const REQUEST_COST: Figure = ("broker CPU µs a request", Turn::broker_us_per_record);
const SHARE_OF_ALONE: Figure = ("records/s ÷ alone", |turn| {
    quotient(
        turn.records_per_second(),
        turn.quiet.as_ref()?.records_per_second_alone,
    )
});
const QUIET_P50: Figure = ("quiet p50 ms", |turn| {
    Some(turn.quiet.as_ref()?.latency.p50)
});
const QUIET_P99: Figure = ("quiet p99 ms", |turn| {
    Some(turn.quiet.as_ref()?.latency.p99)
});
const JAVA_COST: Figure = ("µs added by Java", |turn| {
    turn.consumer_costs
        .map(|costs| costs.java_us - costs.no_consumer_us)
});
const LIBRDKAFKA_COST: Figure = ("µs added by librdkafka", |turn| {
    turn.consumer_costs
        .map(|costs| costs.librdkafka_us - costs.no_consumer_us)
});
const READ_EFFICIENCY: Figure = ("MB a broker CPU-s", Turn::megabytes_per_broker_second);
const P50: Figure = ("p50 ms", Turn::p50);
const P99: Figure = ("p99 ms", Turn::p99);
const BROKER_CORES: Figure = ("brokers' cores", |turn| Some(turn.cores.brokers));
