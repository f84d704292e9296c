//! The tables of `raftline top`, in which each column is a metric.

use crate::output;
use crate::scrapes::{Scrapes, intervals, milliseconds};
use TopMeasure::{ByteRate, Bytes, Count, Mean, Rate, Share};
use raftline_client::descriptions::ClusterMetadata;
use serde_json::{Value, json};
use std::collections::BTreeSet;

pub(super) struct TopSnapshot {
    pub(super) is_healthy: bool,
    pub(super) headline: String,
    pub(super) tables: [TopTable; 3],
}

pub(super) struct TopTable {
    pub(super) title: &'static str,
    /// The heading of the table's first column, which names each row.
    heading: &'static str,
    columns: &'static [TopColumn],
    pub(super) rows: Vec<(String, Vec<Option<f64>>)>,
}

/// A column's heading, JSON name, kind of measure and metric.
type TopColumn = (&'static str, &'static str, TopMeasure, &'static str);

#[derive(Clone, Copy)]
enum TopMeasure {
    Count,
    Bytes,
    Rate,
    ByteRate,
    /// The metric is a counter of seconds, and is shown as a fraction of the elapsed time.
    Share,
    /// The metric is a histogram, and its mean is shown. If several brokers report it, the highest mean is shown.
    Mean,
}

const IN: TopColumn = (">IN/s", "received_bytes_per_second", ByteRate, "raftline_received_bytes_total");
const OUT: TopColumn = (">OUT/s", "sent_bytes_per_second", ByteRate, "raftline_sent_bytes_total");
const SIZE: TopColumn = (">SIZE", "size_bytes", Bytes, "raftline_topic_size_bytes");
const BROKERS: &[TopColumn] = &[
    (">LEADS", "leads", Count, "raftline_partitions_led"),
    IN,
    OUT,
    (">SYNC", "sync_seconds", Mean, "raftline_sync_duration_seconds"),
    (">CPU", "cores", Share, "process_cpu_seconds_total"),
    (">DISK FREE", "disk_free_bytes", Bytes, "raftline_disk_free_bytes"),
];
const TOPICS: &[TopColumn] = &[
    IN,
    OUT,
    (">RECORDS/s", "received_records_per_second", Rate, "raftline_received_records_total"),
    (">COMMIT", "commit_seconds", Mean, "raftline_topic_commit_latency_seconds"),
    SIZE,
];
const GROUPS: &[TopColumn] = &[
    (">LAG", "lag", Count, "raftline_group_lag_records"),
    (">MEMBERS", "members", Count, "raftline_group_members"),
];

impl TopSnapshot {
    pub(super) fn of(cluster: &ClusterMetadata, before: &Scrapes, after: &Scrapes) -> Self {
        let seen = intervals(before, after);
        let measure = |columns: &[TopColumn], node: Option<u32>, label: Option<&str>| -> Vec<Option<f64>> {
            let of_column = |&(_, _, measure, name): &TopColumn| {
                let readings = after.iter().filter(|(own, _)| node.is_none_or(|node| node == **own));
                let spans = readings.clone().filter_map(|(node, _)| seen.get(node));
                match measure {
                    Count | Bytes => readings
                        .filter(|(_, it)| it.labels(name).any(|own| label.is_none_or(|label| label == own)))
                        .map(|(_, it)| it.value(name, label))
                        .reduce(|sum, more| sum + more),
                    Rate | ByteRate | Share => {
                        spans.map(|it| it.rate(name, label)).reduce(|sum, more| sum + more)
                    }
                    Mean => spans.filter_map(|it| it.mean(name, label)).reduce(f64::max),
                }
            };
            columns.iter().map(of_column).collect()
        };
        let largest_first = |title, heading, columns: &'static [TopColumn]| {
            let names: BTreeSet<&str> =
                after.values().flat_map(|it| columns.iter().flat_map(|column| it.labels(column.3))).collect();
            let mut rows: Vec<_> =
                names.into_iter().map(|name| (name.to_owned(), measure(columns, None, Some(name)))).collect();
            rows.retain(|(name, values)| name != "(others)" || values.iter().any(|value| *value > Some(0.0)));
            rows.sort_by(|one, other| other.1.partial_cmp(&one.1).unwrap_or(std::cmp::Ordering::Equal));
            TopTable { title, heading, columns, rows }
        };
        let rows = cluster.brokers.iter().map(|it| {
            (
                format!("{}{}", it.node, if it.alive { "" } else { " (down)" }),
                measure(BROKERS, Some(it.node), None),
            )
        });
        let brokers =
            TopTable { title: "brokers", heading: "BROKER", columns: BROKERS, rows: rows.collect() };
        let (is_well, headline) = headline(cluster);
        Self {
            is_healthy: is_well,
            headline,
            tables: [
                brokers,
                largest_first("topics", "TOPIC", TOPICS),
                largest_first("groups", "GROUP", GROUPS),
            ],
        }
    }
}

fn headline(cluster: &ClusterMetadata) -> (bool, String) {
    let partitions = || cluster.topics.iter().flat_map(|topic| &topic.partitions);
    let (up, all) = (cluster.brokers.iter().filter(|broker| broker.alive).count(), cluster.brokers.len());
    let leaderless = partitions().filter(|it| it.leader_node.is_none()).count();
    let lacking = partitions().filter(|it| it.in_sync.len() < it.replicas.len()).count();
    let text = format!(
        "{}: {up}/{all} brokers up, {} partitions, {leaderless} leaderless, {lacking} under-replicated",
        cluster.cluster_name,
        partitions().count()
    );
    (up == all && leaderless + lacking == 0, text)
}

impl TopTable {
    pub(super) fn headings(&self) -> Vec<&'static str> {
        [self.heading].into_iter().chain(self.columns.iter().map(|column| column.0)).collect()
    }

    #[expect(clippy::cast_possible_truncation, reason = "for people")]
    pub(super) fn cells(&self) -> Vec<Vec<String>> {
        let cell = |(value, column): (&Option<f64>, &TopColumn)| match (*value, column.2) {
            (None, _) | (_, Mean) => milliseconds(*value),
            (Some(value), Count | Rate) => output::count(value.round() as u64),
            (Some(value), Bytes | ByteRate) => output::bytes(value as u64),
            (Some(value), Share) => format!("{:.0} %", value * 100.0),
        };
        // Clients choose group names, so remove terminal control characters.
        let row = |(name, values): &(String, Vec<_>)| {
            [crate::output::printable(&name.replace("\\\"", "\"").replace(r"\\", r"\"))]
                .into_iter()
                .chain(values.iter().zip(self.columns).map(cell))
                .collect()
        };
        self.rows.iter().map(row).collect()
    }

    pub(super) fn document(&self) -> Value {
        let row = |(name, values): &(String, Vec<_>)| {
            self.columns
                .iter()
                .zip(values)
                .map(|(column, value)| (column.1, json!(value)))
                .chain([("name", json!(name))])
                .collect::<Value>()
        };
        self.rows.iter().map(row).collect()
    }
}
