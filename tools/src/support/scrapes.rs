//! Scrapes the metrics of all brokers, and computes rates and means between two scrapes.

use raftline_client::descriptions::ClusterMetadata;
use raftline_client::{Admin, ErrorCode, NodeId};
use raftline_collections::CollectOrdered;
use regex::Regex;
use std::collections::{BTreeMap, HashMap};
use std::sync::LazyLock;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// One broker's metrics at one moment, without histogram buckets.
#[derive(Clone, Debug)]
pub(crate) struct Scrape {
    at: Instant,
    /// The metric values, keyed by metric name and then by the value of the metric's first label. The second key is
    /// empty for a metric without labels.
    values: HashMap<String, BTreeMap<String, f64>>,
}

/// The scrapes of the brokers that responded, by node id.
pub(crate) type Scrapes = BTreeMap<u32, Scrape>;

/// Two readings of the same broker process's metrics, from which rates and means are computed.
#[derive(Clone, Copy)]
pub(crate) struct ScrapeInterval<'a> {
    before: &'a Scrape,
    pub(crate) after: &'a Scrape,
}

/// Scrapes all live brokers, and omits those that fail. Returns an error only if permission is denied.
pub(crate) async fn scrape_all(
    admin: &Admin,
    cluster: &ClusterMetadata,
) -> anyhow::Result<Scrapes> {
    let asked = cluster
        .brokers
        .iter()
        .filter(|broker| broker.alive)
        .map(|broker| {
            let admin = admin.clone();
            let node = broker.node;
            async move {
                (
                    node,
                    admin
                        .node_metrics(NodeId(node))
                        .await
                        .map(|text| Scrape::parse(&text)),
                )
            }
        });

    let mut readings = Scrapes::new();
    for (node, reading) in asked.collect::<JoinSet<_>>().join_all().await {
        match reading {
            Err(denied) if denied.code() == Some(ErrorCode::NotAuthorized) => {
                return Err(denied.into());
            }
            reading => readings.extend(reading.map(|reading| (node, reading))),
        }
    }

    Ok(readings)
}

/// Pairs each broker's two scrapes. Omits brokers that restarted in between.
pub(crate) fn intervals<'a>(
    before: &'a Scrapes,
    after: &'a Scrapes,
) -> BTreeMap<u32, ScrapeInterval<'a>> {
    let both = after.iter().filter_map(|(node, after)| {
        Some((
            *node,
            ScrapeInterval {
                before: before.get(node)?,
                after,
            },
        ))
    });
    both.filter(|(_, interval)| interval.increase("process_start_time_seconds", None) == 0.0)
        .collect_map()
}

impl Scrape {
    fn parse(text: &str) -> Self {
        static SAMPLE: LazyLock<Regex> = LazyLock::new(|| {
            Regex::new(r#"^([a-z_]+)(?:\{(?:[a-z_]+="((?:[^"\\]|\\.)*)".*)?\})? (\S+)$"#)
                .expect("it is a pattern")
        });

        let mut values: HashMap<String, BTreeMap<String, f64>> = HashMap::new();
        for found in text
            .lines()
            .filter(|line| !line.contains("_bucket{"))
            .filter_map(|line| SAMPLE.captures(line))
        {
            let label = found.get(2).map_or("", |label| label.as_str());
            *values
                .entry(found[1].to_owned())
                .or_default()
                .entry(label.to_owned())
                .or_default() += found[3].parse().unwrap_or(0.0);
        }

        Self {
            at: Instant::now(),
            values,
        }
    }

    /// Returns a metric's value for the series with this label value, or the sum of all its series if `label` is
    /// `None`.
    pub(crate) fn value(&self, name: &str, label: Option<&str>) -> f64 {
        let all = self.values.get(name).into_iter().flatten();
        all.filter(|(own, _)| label.is_none_or(|label| label == *own))
            .fold(0.0, |sum, (_, value)| sum + value)
    }

    pub(crate) fn labels(&self, name: &str) -> impl Iterator<Item = &str> {
        self.values
            .get(name)
            .into_iter()
            .flat_map(BTreeMap::keys)
            .map(String::as_str)
    }
}

impl ScrapeInterval<'_> {
    pub(crate) fn increase(self, name: &str, label: Option<&str>) -> f64 {
        (self.after.value(name, label) - self.before.value(name, label)).max(0.0)
    }

    /// Returns a counter's increase per second between the two scrapes.
    pub(crate) fn rate(self, name: &str, label: Option<&str>) -> f64 {
        self.increase(name, label) / (self.after.at - self.before.at).as_secs_f64()
    }

    /// Returns a histogram's mean in seconds over the interval, or `None` if it has no new samples.
    pub(crate) fn mean(self, name: &str, label: Option<&str>) -> Option<f64> {
        let [sum, count] =
            ["sum", "count"].map(|part| self.increase(&format!("{name}_{part}"), label));
        (count > 0.0).then(|| sum / count)
    }
}

/// Formats seconds as milliseconds, or a dash for `None`.
pub(crate) fn milliseconds(seconds: impl Into<Option<f64>>) -> String {
    seconds.into().map_or_else(
        || "-".to_owned(),
        |seconds| {
            format!(
                "{:.*} ms",
                if seconds < 0.01 { 2 } else { 0 },
                seconds * 1e3
            )
        },
    )
}
