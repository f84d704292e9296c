//! Health, for whoever starts and stops the process: 200, or 503 and the reasons.

use super::Paths;
use crate::services::broker::Broker;
use crate::services::gate::Work::Describe;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use axum::routing::get;
use serde::Serialize;
use std::sync::Arc;

pub(super) fn paths(paths: Paths) -> Paths {
    let at = |judge: fn(&Broker) -> Vec<String>| {
        get(async move |State(broker): State<Arc<Broker>>| told(judge(&broker)))
    };
    let safe_to_stop = get(async |State(broker): State<Arc<Broker>>| told(broker.not_safe_to_stop().await));
    paths
        .serve("/health/live", ("DescribeHealth", Describe), at(Broker::not_live))
        .serve("/health/ready", ("DescribeHealth", Describe), at(Broker::not_ready))
        .serve("/health/safe-to-stop", ("DescribeHealth", Describe), safe_to_stop)
}

fn told(reasons: Vec<String>) -> impl IntoResponse {
    #[derive(Serialize)]
    struct HealthBody {
        ok: bool,
        reasons: Vec<String>,
    }
    let ok = reasons.is_empty();
    let status = if ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, Json(HealthBody { ok, reasons }))
}
