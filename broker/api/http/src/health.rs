//! Health endpoints for supervisors and orchestrators. They return 200, or 503 with the reasons.

use super::Routes;
use axum::Extension;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use axum::routing::get;
use raftline_admin::health::Health;
use raftline_admin::{Admin, findings};
use raftline_proto::access::{Operation, Resource};
use raftline_services::admission::permissions::RequiredPermission;
use raftline_services::request::Work::Describe;
use raftline_services::request::{ANONYMOUS, RequestContext};
use serde::Serialize;
use std::sync::Arc;

pub(crate) fn routes(paths: Routes) -> Routes {
    let admin = Arc::clone(&paths.admin);
    let at = |judge: fn(&Health) -> Vec<String>| {
        get(
            async move |State(admin): State<Arc<Admin>>, client: HealthClient| {
                health_response(&admin, &client, judge(&admin.health))
            },
        )
        .with_state(Arc::clone(&admin))
    };

    let safe_to_stop = get(
        async |State(admin): State<Arc<Admin>>, client: HealthClient| {
            health_response(&admin, &client, admin.health.not_safe_to_stop().await)
        },
    )
    .with_state(Arc::clone(&admin));

    paths
        .serve(
            "/health/live",
            ("DescribeHealth", Describe, RequiredPermission::Public),
            at(Health::not_live),
        )
        .serve(
            "/health/ready",
            ("DescribeHealth", Describe, RequiredPermission::Public),
            at(Health::not_ready),
        )
        .serve(
            "/health/safe-to-stop",
            (
                "DescribeHealth",
                Describe,
                RequiredPermission::OnCluster(Operation::Describe),
            ),
            safe_to_stop,
        )
}

type HealthClient = Extension<Arc<RequestContext>>;

/// Builds a health response. A client that is not logged in, or may not describe the cluster, gets the status without
/// the reasons.
fn health_response(
    admin: &Admin,
    client: &RequestContext,
    reasons: Vec<String>,
) -> impl IntoResponse + use<> {
    #[derive(Serialize)]
    struct HealthBody {
        ok: bool,
        reasons: Vec<String>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        warnings: Vec<String>,
    }

    let broker = &admin.broker;
    let ok = reasons.is_empty();
    let status = if ok {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };

    let is_stranger =
        broker.security.config.http.authenticates() && &*client.principal == ANONYMOUS;
    let is_told = !is_stranger
        && broker
            .admission
            .may(client, Operation::Describe, Resource::CLUSTER);
    let (reasons, warnings) = if is_told {
        let own = admin.health.quick_status();
        let found = findings::of_broker(&own);
        let all = [found.warnings, found.problems, findings::of_balancer(&own)];
        (reasons, findings::messages(&all.concat()))
    } else {
        Default::default()
    };

    (
        status,
        Json(HealthBody {
            ok,
            reasons,
            warnings,
        }),
    )
}
