//! Health endpoints for supervisors and orchestrators. They return 200, or 503 with the reasons.

use super::Paths;
use axum::Extension;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use axum::routing::get;
use raftline_proto::access::{Operation, Resource};
use raftline_services::admission::rights::Right;
use raftline_services::broker::Broker;
use raftline_services::health::Health;
use raftline_services::request::Work::Describe;
use raftline_services::request::{ANONYMOUS, RequestContext};
use serde::Serialize;
use std::sync::Arc;

pub(crate) fn paths(paths: Paths) -> Paths {
    let at = |judge: fn(&Health) -> Vec<String>| {
        get(async move |State(broker): State<Arc<Broker>>, client: HealthClient| {
            told(&broker, &client, judge(&broker.health))
        })
    };
    let safe_to_stop = get(async |State(broker): State<Arc<Broker>>, client: HealthClient| {
        told(&broker, &client, broker.health.not_safe_to_stop().await)
    });
    paths
        .serve("/health/live", ("DescribeHealth", Describe, Right::Public), at(Health::not_live))
        .serve("/health/ready", ("DescribeHealth", Describe, Right::Public), at(Health::not_ready))
        .serve(
            "/health/safe-to-stop",
            ("DescribeHealth", Describe, Right::OnCluster(Operation::Describe)),
            safe_to_stop,
        )
}

type HealthClient = Extension<Arc<RequestContext>>;

/// Builds a health response. A client that is not logged in, or may not describe the cluster, gets the status without
/// the reasons.
fn told(broker: &Broker, client: &RequestContext, reasons: Vec<String>) -> impl IntoResponse + use<> {
    #[derive(Serialize)]
    struct HealthBody {
        ok: bool,
        reasons: Vec<String>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        warnings: Vec<String>,
    }
    let ok = reasons.is_empty();
    let status = if ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let is_stranger = broker.security.config.http.authenticates() && &*client.principal == ANONYMOUS;
    let is_told = !is_stranger && broker.admission.may(client, Operation::Describe, Resource::CLUSTER);
    let (reasons, warnings) = if is_told { (reasons, broker.health.warnings()) } else { Default::default() };
    (status, Json(HealthBody { ok, reasons, warnings }))
}
