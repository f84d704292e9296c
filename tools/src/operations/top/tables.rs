//! The tables of `raftline top`, in which each column is a metric.

use crate::support::health::Health;
use crate::support::output;
use crate::support::scrapes::{Scrapes, intervals, milliseconds};
use TopMeasure::{ByteRate, Bytes, Count, Mean, Rate, Share};
use raftline_client::descriptions::ClusterMetadata;
use raftline_collections::{CollectOrdered, Order};
use serde_json::{Value, json};
use std::cmp::Ordering;
use std::collections::{BTreeSet, HashMap, VecDeque};

pub(super) struct TopSnapshot {
    pub(super) is_healthy: bool,
    pub(super) headline: String,
    pub(super) health: Health,
    pub(super) tables: [TopTable; 3],
    pub(super) cluster: ClusterMetadata,
    /// The name and the text of the group whose detail view was open at the last refresh.
    pub(super) group_detail: Option<(String, String)>,
}

pub(super) struct TopTable {
    pub(super) title: &'static str,
    /// The heading of the table's first column, which names each row.
    pub(super) heading: &'static str,
    columns: &'static [TopColumn],
    pub(super) rows: Vec<TopRow>,
}

/// A broker, topic or group with its figures.
pub(super) struct TopRow {
    pub(super) name: String,
    is_down: bool,
    values: Vec<Option<f64>>,
    /// The size of all replicas of a topic, which only the JSON output has.
    total_bytes: Option<f64>,
    /// The values of earlier refreshes, oldest first.
    history: VecDeque<Vec<Option<f64>>>,
}

/// The order of a table's rows.
#[derive(Clone, Copy)]
pub(super) struct TopOrder {
    /// The index of the sorted column. Column 0 holds the names.
    pub(super) column: usize,
    pub(super) is_descending: bool,
}

/// The values of `--sort`: `name`, and each heading as [`sort_key`] spells it.
pub(super) const SORT_KEYS: [&str; 12] = [
    "name",
    "in",
    "out",
    "records",
    "commit",
    "size",
    "leads",
    "sync",
    "cpu",
    "disk-free",
    "lag",
    "members",
];

/// The number of refreshes that a row remembers.
const HISTORY_MAX: usize = 150;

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

const IN: TopColumn = (
    ">IN/s",
    "received_bytes_per_second",
    ByteRate,
    "raftline_received_bytes_total",
);
const OUT: TopColumn = (
    ">OUT/s",
    "sent_bytes_per_second",
    ByteRate,
    "raftline_sent_bytes_total",
);
/// The metric counts all replicas, so [`TopSnapshot::with_replica_sizes`] replaces its values.
const SIZE: TopColumn = (
    ">SIZE",
    "replica_size_bytes",
    Bytes,
    "raftline_topic_size_bytes",
);
const BROKERS: &[TopColumn] = &[
    (">LEADS", "leads", Count, "raftline_partitions_led"),
    IN,
    OUT,
    (
        ">SYNC",
        "sync_seconds",
        Mean,
        "raftline_sync_duration_seconds",
    ),
    (">CPU", "cores", Share, "process_cpu_seconds_total"),
    (
        ">DISK FREE",
        "disk_free_bytes",
        Bytes,
        "raftline_disk_free_bytes",
    ),
];
const TOPICS: &[TopColumn] = &[
    IN,
    OUT,
    (
        ">RECORDS/s",
        "received_records_per_second",
        Rate,
        "raftline_received_records_total",
    ),
    (
        ">COMMIT",
        "commit_seconds",
        Mean,
        "raftline_topic_commit_latency_seconds",
    ),
    SIZE,
];
const GROUPS: &[TopColumn] = &[
    (">LAG", "lag", Count, "raftline_group_lag_records"),
    (">MEMBERS", "members", Count, "raftline_group_members"),
];

impl TopSnapshot {
    pub(super) fn of(
        cluster: ClusterMetadata,
        health: Health,
        before: &Scrapes,
        after: &Scrapes,
    ) -> Self {
        let seen = intervals(before, after);
        let measure =
            |columns: &[TopColumn], node: Option<u32>, label: Option<&str>| -> Vec<Option<f64>> {
                let of_column = |&(_, _, measure, name): &TopColumn| {
                    let readings = after
                        .iter()
                        .filter(|(own, _)| node.is_none_or(|node| node == **own));
                    let spans = readings.clone().filter_map(|(node, _)| seen.get(node));

                    match measure {
                        Count | Bytes => readings
                            .filter(|(_, it)| {
                                it.labels(name)
                                    .any(|own| label.is_none_or(|label| label == own))
                            })
                            .map(|(_, it)| it.value(name, label))
                            .reduce(|sum, more| sum + more),
                        Rate | ByteRate | Share => spans
                            .map(|it| it.rate(name, label))
                            .reduce(|sum, more| sum + more),
                        Mean => spans.filter_map(|it| it.mean(name, label)).reduce(f64::max),
                    }
                };

                columns.iter().map(of_column).collect()
            };

        let by_label = |title, heading, columns: &'static [TopColumn]| {
            let labels: BTreeSet<&str> = after
                .values()
                .flat_map(|it| columns.iter().flat_map(|column| it.labels(column.3)))
                .collect_set();
            let row =
                |label: &str| TopRow::new(unescape(label), measure(columns, None, Some(label)));
            let mut rows: Vec<_> = labels.into_iter().map(row).collect();
            rows.retain(|row| {
                row.name != "(others)" || row.values.iter().any(|value| *value > Some(0.0))
            });

            TopTable {
                title,
                heading,
                columns,
                rows,
            }
        };

        let rows = cluster.brokers.iter().map(|it| TopRow {
            is_down: !it.alive,
            ..TopRow::new(it.node.to_string(), measure(BROKERS, Some(it.node), None))
        });
        let brokers = TopTable {
            title: "brokers",
            heading: "BROKER",
            columns: BROKERS,
            rows: rows.collect(),
        };

        let tables = [
            brokers,
            by_label("topics", "TOPIC", TOPICS),
            by_label("groups", "GROUP", GROUPS),
        ];

        Self {
            is_healthy: health.problems.is_empty(),
            headline: headline(&cluster),
            health,
            tables,
            cluster,
            group_detail: None,
        }
    }

    /// Sets each topic's SIZE, which is its last column, to the size of one replica, as `topic list` shows it.
    pub(super) fn with_replica_sizes(mut self, sizes: &HashMap<String, u64>) -> Self {
        let [_, topics, _] = &mut self.tables;
        for row in &mut topics.rows {
            let size = sizes.get(&row.name).map(|bytes| *bytes as f64);
            row.total_bytes = row.values.pop().flatten();
            row.values.push(size);
        }

        self
    }

    /// Replaces this snapshot with a later one, whose rows inherit their history.
    pub(super) fn advance(&mut self, later: Self) {
        let earlier = std::mem::replace(self, later);
        for (table, earlier) in self.tables.iter_mut().zip(earlier.tables) {
            let mut earlier: HashMap<_, _> = earlier
                .rows
                .into_iter()
                .map(|row| (row.name, (row.history, row.values)))
                .collect();

            for row in &mut table.rows {
                let Some((history, values)) = earlier.remove(&row.name) else {
                    continue;
                };
                row.history = history;
                if row.history.len() == HISTORY_MAX {
                    row.history.pop_front();
                }
                row.history.push_back(values);
            }
        }
    }
}

/// Removes the escapes of Prometheus' text format from a label's value.
fn unescape(label: &str) -> String {
    let parts = label
        .split(r"\\")
        .map(|part| part.replace("\\\"", "\"").replace(r"\n", "\n"));
    parts.collect::<Vec<_>>().join(r"\")
}

fn sort_key(heading: &str) -> String {
    heading
        .trim_start_matches('>')
        .trim_end_matches("/s")
        .to_lowercase()
        .replace(' ', "-")
}

fn headline(cluster: &ClusterMetadata) -> String {
    let partitions = || cluster.topics.iter().flat_map(|topic| &topic.partitions);
    let up = cluster.brokers.iter().filter(|broker| broker.alive).count();
    let all = cluster.brokers.len();
    let leaderless = partitions().filter(|it| it.leader_node.is_none()).count();
    let lacking = partitions()
        .filter(|it| it.in_sync.len() < it.replicas.len())
        .count();

    format!(
        "{}: {up}/{all} brokers up, {} partitions, {leaderless} leaderless, {lacking} under-replicated",
        cluster.cluster_name,
        partitions().count()
    )
}

impl TopTable {
    pub(super) fn headings(&self) -> Vec<&'static str> {
        [self.heading]
            .into_iter()
            .chain(self.columns.iter().map(|column| column.0))
            .collect()
    }

    /// Returns the order by the column with this key, or the table's default order if it has no such column.
    pub(super) fn order(&self, key: Option<&str>) -> TopOrder {
        let named = self
            .columns
            .iter()
            .position(|column| Some(&*sort_key(column.0)) == key);
        let is_by_name = key == Some("name") || self.title == "brokers";
        TopOrder::by(named.map_or(usize::from(!is_by_name), |index| index + 1))
    }

    /// Returns the column whose history is shown while the table is sorted by name.
    pub(super) fn traffic_column(&self) -> usize {
        self.columns
            .iter()
            .position(|column| column.0 == IN.0)
            .unwrap_or(0)
            + 1
    }

    /// Returns the rows whose names contain `filter`, ignoring case. The columns to the right break ties.
    pub(super) fn arranged(&self, order: TopOrder, filter: &str) -> Vec<&TopRow> {
        let filter = filter.to_lowercase();
        let mut rows: Vec<_> = self
            .rows
            .iter()
            .filter(|row| row.name.to_lowercase().contains(&filter))
            .collect();
        rows.order_by(|one, other| {
            let ascending = match order.column.checked_sub(1) {
                Some(from) => one.values[from..]
                    .partial_cmp(&other.values[from..])
                    .unwrap_or(Ordering::Equal),
                // Node ids sort as numbers.
                None => (one.name.parse::<u32>().ok(), &one.name)
                    .cmp(&(other.name.parse().ok(), &other.name)),
            };

            if order.is_descending {
                ascending.reverse()
            } else {
                ascending
            }
        });

        rows
    }

    pub(super) fn cells(&self, row: &TopRow) -> Vec<String> {
        let values = (1..)
            .zip(&row.values)
            .map(|(column, value)| self.format(column, *value));
        // Clients choose group names, so remove terminal control characters.
        [output::printable(&row.label())]
            .into_iter()
            .chain(values)
            .collect()
    }

    /// Formats a value of a column other than the names.
    #[expect(clippy::cast_possible_truncation, reason = "for people")]
    pub(super) fn format(&self, column: usize, value: Option<f64>) -> String {
        match (value, self.columns[column - 1].2) {
            (None, _) | (_, Mean) => milliseconds(value),
            (Some(value), Count | Rate) => output::count(value.round() as u64),
            (Some(value), Bytes | ByteRate) => output::bytes(value as u64),
            (Some(value), Share) => format!("{:.0} %", value * 100.0),
        }
    }

    /// Converts a row to JSON. Its name keeps the escapes that it has as a metric label.
    pub(super) fn document(&self, row: &TopRow) -> Value {
        let name = row
            .label()
            .replace('\\', r"\\")
            .replace('"', "\\\"")
            .replace('\n', r"\n");
        let values = self
            .columns
            .iter()
            .zip(&row.values)
            .map(|(column, value)| (column.1, json!(value)));

        let mut document = output::json_object(values.chain([("name", json!(name))]));
        if self.title == "topics" {
            document["size_bytes"] = json!(row.total_bytes);
        }

        document
    }
}

impl TopRow {
    pub(super) const fn new(name: String, values: Vec<Option<f64>>) -> Self {
        Self {
            name,
            is_down: false,
            values,
            total_bytes: None,
            history: VecDeque::new(),
        }
    }

    /// Returns the history and the current value of a column other than the names.
    pub(super) fn series(&self, column: usize) -> Vec<Option<f64>> {
        self.history
            .iter()
            .chain([&self.values])
            .map(|values| values[column - 1])
            .collect()
    }

    fn label(&self) -> String {
        format!("{}{}", self.name, if self.is_down { " (down)" } else { "" })
    }
}

impl TopOrder {
    /// Sorts names in ascending order, and figures with the largest first.
    pub(super) const fn by(column: usize) -> Self {
        Self {
            column,
            is_descending: column > 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_column_has_a_sort_key() {
        let columns = [BROKERS, TOPICS, GROUPS].concat();
        let keys: BTreeSet<_> = columns
            .iter()
            .map(|column| sort_key(column.0))
            .chain(["name".to_owned()])
            .collect();
        assert_eq!(keys, SORT_KEYS.map(String::from).into());
    }

    #[test]
    fn label_escapes_are_removed() {
        assert_eq!(unescape(r#"a\"b\\n\n"#), "a\"b\\n\n");
    }
}
