//! Formats the metrics as Prometheus or OpenMetrics text.

use super::table::{MetricKey, MetricKind};
use super::{Metrics, Sample, SampleValue};
use futures_util::future::BoxFuture;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{
    DescriptorEncoder, MetricEncoder, NoLabelSet, prometheus_text, text,
};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use std::fmt::{self, Write as _};
use std::time::Duration;

/// The text format of a metrics scrape.
#[derive(Clone, Copy, Debug)]
pub enum ExpositionFormat {
    /// The Prometheus text format, version 0.0.4.
    Prometheus,
    /// The OpenMetrics text format, version 1.0.0, with exemplars.
    OpenMetrics,
}

impl Metrics {
    pub fn text(&self, format: ExpositionFormat) -> BoxFuture<'_, String> {
        Box::pin(async move {
            let gathered = Scrape(self.gather_metrics().await);
            let exemplars = gathered.exemplars();
            let mut registry = Registry::default();
            let mut written = String::new();
            registry.register_collector(Box::new(gathered));

            let written = match format {
                ExpositionFormat::Prometheus => {
                    prometheus_text::encode(&mut written, &registry).map(|()| written)
                }
                ExpositionFormat::OpenMetrics => text::encode(&mut written, &registry)
                    .and_then(|()| with_exemplars(&written, exemplars)),
            };
            written.unwrap_or_default()
        })
    }
}

/// Appends exemplars (trace ids) to the lines of histogram buckets. The metrics library could do this only for its own
/// histogram type, which takes a lock for each recorded value.
fn with_exemplars(
    text: &str,
    exemplars: Vec<Option<(u128, Duration)>>,
) -> Result<String, fmt::Error> {
    let mut whole = String::with_capacity(text.len());
    let mut exemplars = exemplars.into_iter();
    for line in text.lines() {
        let is_bucket = line
            .split(['{', ' '])
            .next()
            .is_some_and(|name| name.ends_with("_bucket"));

        match is_bucket.then(|| exemplars.next().flatten()).flatten() {
            Some((id, took)) => writeln!(
                whole,
                "{line} # {{trace_id=\"{id:032x}\"}} {}",
                took.as_secs_f64()
            )?,
            None => writeln!(whole, "{line}")?,
        }
    }

    Ok(whole)
}

#[derive(Debug)]
struct Scrape(Vec<(&'static MetricKey, Vec<Sample>)>);

impl Scrape {
    /// Returns an optional exemplar for each bucket of each histogram, in output order.
    fn exemplars(&self) -> Vec<Option<(u128, Duration)>> {
        let mut exemplars = Vec::new();
        for sample in self.0.iter().flat_map(|(_, samples)| samples) {
            if let SampleValue::Times(times) = &sample.value {
                exemplars.extend(
                    (0..times.buckets.len()).map(|bucket| times.exemplars.get(&bucket).copied()),
                );
            }
        }
        exemplars
    }
}

impl Collector for Scrape {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for (key, samples) in &self.0 {
            let kind = match key.kind {
                MetricKind::Counter => MetricType::Counter,
                MetricKind::Gauge => MetricType::Gauge,
                MetricKind::Histogram => MetricType::Histogram,
            };

            let mut metric = encoder.encode_descriptor(key.name, key.help, None, kind)?;
            for Sample { labels, value } in samples {
                let labels: Vec<(&str, &str)> = key
                    .labels
                    .iter()
                    .copied()
                    .zip(labels.iter().map(String::as_str))
                    .collect();
                write(metric.encode_family(&labels)?, key.kind, value)?;
            }
        }

        Ok(())
    }
}

fn write(mut metric: MetricEncoder<'_>, kind: MetricKind, value: &SampleValue) -> fmt::Result {
    match (kind, value) {
        (MetricKind::Counter, SampleValue::Whole(value)) => {
            metric.encode_counter::<NoLabelSet, _, f64>(value, None)
        }
        (MetricKind::Counter, SampleValue::Fraction(value)) => {
            metric.encode_counter::<NoLabelSet, _, f64>(value, None)
        }
        (_, SampleValue::Whole(value)) => metric.encode_gauge(value),
        (_, SampleValue::Fraction(value)) => metric.encode_gauge(value),
        (_, SampleValue::Times(times)) => {
            metric.encode_histogram::<NoLabelSet>(times.seconds, times.count, &times.buckets, None)
        }
    }
}
