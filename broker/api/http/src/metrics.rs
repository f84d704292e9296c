//! `/metrics`, in OpenMetrics format if the client accepts it, and otherwise in the Prometheus text format.

use super::Routes;
use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::IntoResponse;
use axum::routing::get;
use raftline_admin::Admin;
use raftline_admin::metrics::exposition::ExpositionFormat;
use raftline_proto::access::Operation;
use raftline_services::admission::permissions::RequiredPermission;
use raftline_services::request::Work::Describe;
use std::sync::Arc;

pub(crate) fn routes(paths: Routes) -> Routes {
    let admin = Arc::clone(&paths.admin);

    paths.serve(
        "/metrics",
        (
            "DescribeMetrics",
            Describe,
            RequiredPermission::OnCluster(Operation::Describe),
        ),
        get(metrics).with_state(admin),
    )
}

async fn metrics(State(admin): State<Arc<Admin>>, headers: HeaderMap) -> impl IntoResponse {
    let (format, media_type) =
        match super::header_text(&headers, "accept").contains("application/openmetrics-text") {
            true => (
                ExpositionFormat::OpenMetrics,
                "application/openmetrics-text; version=1.0.0; charset=utf-8",
            ),
            false => (
                ExpositionFormat::Prometheus,
                "text/plain; version=0.0.4; charset=utf-8",
            ),
        };

    (
        [(header::CONTENT_TYPE, media_type)],
        admin.metrics.text(format).await,
    )
}
