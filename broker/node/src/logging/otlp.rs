//! Spans go to a collector of OpenTelemetry, in batches from a bounded queue: one that is down costs spans, and nothing else.

use crate::config::Config;
use opentelemetry::KeyValue;
use opentelemetry::trace::{TraceContextExt as _, TracerProvider as _};
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::SdkTracerProvider;
use tracing::{Span, Subscriber};
use tracing_opentelemetry::OpenTelemetrySpanExt as _;
use tracing_subscriber::Layer;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::registry::LookupSpan;

pub(super) fn layer<S: Subscriber + for<'a> LookupSpan<'a>>(
    config: &Config,
) -> Option<impl Layer<S> + use<S>> {
    let exporter = SpanExporter::builder().with_tonic().with_endpoint(config.otlp_endpoint.clone()?).build();
    let exporter =
        exporter.inspect_err(|error| eprintln!("raftlined: no traces are exported: {error}")).ok()?;
    let names = [
        KeyValue::new("service.namespace", config.cluster_name.clone()),
        KeyValue::new("service.instance.id", config.node.to_string()),
    ];
    let resource = Resource::builder().with_service_name("raftlined").with_attributes(names).build();
    let provider = SdkTracerProvider::builder().with_batch_exporter(exporter).with_resource(resource).build();
    let layer = tracing_opentelemetry::layer()
        .with_tracer(provider.tracer("raftline"))
        .with_tracked_inactivity(false);
    // The exporter's own spans would be exported, and so on.
    Some(layer.with_filter(Targets::new().with_target(super::SPAN_TARGET, LevelFilter::INFO)))
}

pub(super) fn trace_id(span: &Span) -> Option<u128> {
    Some(u128::from_be_bytes(span.context().span().span_context().trace_id().to_bytes()))
        .filter(|id| *id != 0)
}
