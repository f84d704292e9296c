//! Exports spans to an OpenTelemetry collector, in batches from a bounded queue. If the collector is down, only spans
//! are lost.

use crate::Config;
use hyper_util::rt::TokioIo;
use opentelemetry::KeyValue;
use opentelemetry::trace::{TraceContextExt as _, TracerProvider as _};
use opentelemetry_otlp::{SpanExporter, WithTonicConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::SdkTracerProvider;
use raftline_security::tls;
use std::time::Duration;
use tonic::transport::{Channel, Endpoint, Uri};
use tracing::{Span, Subscriber};
use tracing_opentelemetry::OpenTelemetrySpanExt as _;
use tracing_subscriber::Layer;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::registry::LookupSpan;

pub(super) fn layer<S: Subscriber + for<'a> LookupSpan<'a>>(
    config: &Config,
) -> Option<impl Layer<S> + use<S>> {
    let exporter = channel(config.otlp_endpoint.clone()?).and_then(|channel| {
        Ok(SpanExporter::builder()
            .with_tonic()
            .with_channel(channel)
            .build()?)
    });
    let exporter = exporter
        .inspect_err(|error| {
            eprintln!(
                "raftlined: traces will not be exported, because the --otlp-endpoint URL cannot be \
                used ({error:#}). Correct the URL and restart the broker"
            )
        })
        .ok()?;

    let names = [
        KeyValue::new("service.namespace", config.cluster_name.clone()),
        KeyValue::new("service.instance.id", config.node.to_string()),
    ];
    let resource = Resource::builder()
        .with_service_name("raftlined")
        .with_attributes(names)
        .build();
    let provider = SdkTracerProvider::builder()
        .with_batch_exporter(exporter)
        .with_resource(resource)
        .build();

    let layer = tracing_opentelemetry::layer()
        .with_tracer(provider.tracer("raftline"))
        .with_tracked_inactivity(false);

    // Export only request spans. Exporting the exporter's own spans would create a loop.
    Some(layer.with_filter(Targets::new().with_target(super::SPAN_TARGET, LevelFilter::INFO)))
}

/// Opens a gRPC channel to the collector, using the broker's own DNS resolver. tonic's connector would resolve the name
/// on tokio's blocking pool.
fn channel(url: String) -> anyhow::Result<Channel> {
    const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
    let connector = tower::service_fn(|uri: Uri| async move {
        let address = uri.authority().map(ToString::to_string).unwrap_or_default();
        tls::connect(&address, None).await.map(TokioIo::new)
    });
    Ok(Endpoint::from_shared(url)?
        .timeout(EXPORT_TIMEOUT)
        .connect_with_connector_lazy(connector))
}

pub(super) fn trace_id(span: &Span) -> Option<u128> {
    Some(u128::from_be_bytes(
        span.context().span().span_context().trace_id().to_bytes(),
    ))
    .filter(|id| *id != 0)
}
