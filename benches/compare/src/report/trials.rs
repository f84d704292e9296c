//! Builds the report's sections for the scenarios that are measured once.

use super::Block;
use super::tables::{cell, table};
use crate::results::quotient;
use crate::systems::ClusterKind;
use crate::trials::connections::ConnectionCost;
use crate::trials::idle::IdleCost;
use crate::trials::soak::{Soak, Trend};
use crate::trials::{Trial, TrialResults};

/// A figure's label, and the function that reads it from a result.
type Figure<T> = (&'static str, fn(&T) -> Option<f64>);

pub(super) fn blocks(results: &TrialResults) -> Vec<Block> {
    let mut blocks = Vec::new();
    if let Some((_, cost)) = results.idle.first() {
        blocks.extend([
            Block::Heading(Trial::Idle.title().into()),
            Block::Text(format!(
                "{} partitions with one record each. The restart follows kill -9 of all brokers, and ends when \
                 every partition has acknowledged a write.",
                cost.partitions
            )),
            figures(&results.idle, &IDLE),
        ]);
    }

    if let Some((_, cost)) = results.connections.first() {
        blocks.extend([
            Block::Heading(Trial::Connections.title().into()),
            Block::Text(format!(
                "{} Kafka connections to one broker, which has its default options and {} descriptors.",
                cost.wanted, cost.descriptors_max
            )),
            figures(&results.connections, &CONNECTIONS),
        ]);
    }

    for (kind, soak) in &results.soak {
        blocks.push(Block::Heading(format!(
            "{}: {}",
            Trial::Soak.title(),
            kind.name()
        )));
        blocks.push(trends(soak));
    }
    blocks
}

/// Builds a table with a row for each figure, a column for each system, and the ratio if there are two systems.
fn figures<T>(results: &[(ClusterKind, T)], figures: &[Figure<T>]) -> Block {
    let mut head = vec!["figure"];
    head.extend(results.iter().map(|(kind, _)| kind.name()));
    if results.len() == 2 {
        head.push("raftline ÷ baseline");
    }

    let line = |(name, of): &Figure<T>| {
        let values: Vec<Option<f64>> = results.iter().map(|(_, result)| of(result)).collect();
        let mut line = vec![(*name).to_owned()];
        line.extend(values.iter().copied().map(cell));
        if let [ours, baseline] = values[..] {
            line.push(cell(
                ours.zip(baseline)
                    .and_then(|(ours, baseline)| quotient(ours, baseline)),
            ));
        }
        line
    };
    table(&head, figures.iter().map(line))
}

fn trends(soak: &Soak) -> Block {
    let line = |trend: &Trend| {
        let mut line = vec![trend.figure.clone()];
        line.extend([trend.early, trend.late, trend.late_max].map(|value| cell(Some(value))));
        line
    };
    table(
        &["median", "early", "late", "allowed"],
        soak.trends.iter().map(line),
    )
}

const IDLE: [Figure<IdleCost>; 4] = [
    ("CPU of a broker, % of a core", |cost| {
        Some(cost.cpu_percent())
    }),
    ("in the first half", |cost| Some(cost.cpu_percent_halves[0])),
    ("in the second half", |cost| {
        Some(cost.cpu_percent_halves[1])
    }),
    ("restart, s", |cost| Some(cost.restart_seconds)),
];
const CONNECTIONS: [Figure<ConnectionCost>; 3] = [
    ("answered when opened", |cost| Some(cost.answered as f64)),
    ("served with all open", |cost| Some(cost.served as f64)),
    ("resident KiB for each", |cost| cost.resident_kib_each),
];
