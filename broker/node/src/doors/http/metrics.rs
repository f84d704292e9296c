//! `/metrics`, as Prometheus reads it (text format 0.0.4).

use super::Paths;
use super::answers::HttpRefusal;
use crate::services::access::rights::Right;
use crate::services::broker::Broker;
use crate::services::gate::Work::Describe;
use crate::services::metrics::table::{MetricKey, MetricKind};
use crate::services::metrics::{Sample, SampleValue};
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet, prometheus_text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use raftline_proto::access::Operation;
use std::fmt;
use std::sync::Arc;

pub(super) fn paths(paths: Paths) -> Paths {
    paths.serve(
        "/metrics",
        ("DescribeMetrics", Describe, Right::OnCluster(Operation::Describe)),
        get(metrics),
    )
}

const MEDIA_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

async fn metrics(State(broker): State<Arc<Broker>>) -> Result<impl IntoResponse, HttpRefusal> {
    let mut registry = Registry::default();
    registry.register_collector(Box::new(Gathering(broker.gather_metrics().await)));
    let mut text = String::new();
    prometheus_text::encode(&mut text, &registry)
        .map_err(|error| HttpRefusal::new(StatusCode::INTERNAL_SERVER_ERROR, 500, error.to_string()))?;
    Ok(([(header::CONTENT_TYPE, MEDIA_TYPE)], text))
}

#[derive(Debug)]
struct Gathering(Vec<(&'static MetricKey, Vec<Sample>)>);

impl Collector for Gathering {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for (key, samples) in &self.0 {
            let kind = match key.kind {
                MetricKind::Counter => MetricType::Counter,
                MetricKind::Gauge => MetricType::Gauge,
                MetricKind::Histogram => MetricType::Histogram,
            };
            let mut metric = encoder.encode_descriptor(key.name, key.help, None, kind)?;
            for Sample { labels, value } in samples {
                let labels: Vec<(&str, &str)> =
                    key.labels.iter().copied().zip(labels.iter().map(String::as_str)).collect();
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
