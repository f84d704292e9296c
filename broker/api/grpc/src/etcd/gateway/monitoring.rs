//! The paths of the etcd listener that report the version, the broker's health and its metrics.

use super::json_response::{JSON, complete, metered};
use crate::etcd::maintenance::API_VERSION;
use crate::middleware::{admit, etcd_authorization};
use raftline_admin::Admin;
use raftline_admin::metrics::exposition::ExpositionFormat;
use raftline_listener::client_identity::ClientIdentity;
use raftline_proto::access::Operation;
use raftline_services::admission::permissions::RequiredPermission::{OnCluster, Public};
use raftline_services::request::{ANONYMOUS, RequestContext, Work};
use serde_json::json;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::header::USER_AGENT;
use tonic::codegen::http::{HeaderMap, Response, StatusCode};

/// A request for monitoring. Health probes need no login, so their answers give no details.
#[derive(Clone, Copy)]
pub(super) enum Probe {
    Version,
    Health,
    Liveness,
    Readiness,
    Metrics,
}

impl Probe {
    pub fn at(path: &str) -> Option<Self> {
        match path {
            "/version" => Some(Self::Version),
            "/health" => Some(Self::Health),
            "/livez" => Some(Self::Liveness),
            "/readyz" => Some(Self::Readiness),
            "/metrics" => Some(Self::Metrics),
            _ => None,
        }
    }

    pub async fn serve(
        self,
        admin: &Admin,
        identity: &ClientIdentity,
        mut headers: HeaderMap,
    ) -> Result<Response<Body>, Status> {
        let (api, permission) = match self {
            Self::Version => ("EtcdVersion", Public),
            Self::Health | Self::Liveness | Self::Readiness => ("DescribeHealth", Public),
            Self::Metrics => ("DescribeMetrics", OnCluster(Operation::Describe)),
        };
        let agent = headers.get(USER_AGENT).and_then(|name| name.to_str().ok());
        let context = RequestContext {
            client_id: agent.unwrap_or_default().into(),
            api,
            work: Work::Describe,
            ..identity.client.clone()
        };

        let credentials = etcd_authorization(&mut headers, permission);
        let (context, _, _admitted) =
            admit(&admin.broker, identity, (context, permission), credentials).await?;

        match self {
            Self::Version => Ok(version()),
            Self::Health => Ok(health(&admin.health.not_ready())),
            Self::Liveness => Ok(verdict(&admin.health.not_live())),
            Self::Readiness => Ok(verdict(&admin.health.not_ready())),
            Self::Metrics => {
                let mut collecting = Box::pin(metrics(admin, identity, &context));
                admin
                    .broker
                    .admission
                    .serve(&context, collecting.as_mut())
                    .await
            }
        }
    }
}

fn version() -> Response<Body> {
    let body = json!({ "etcdserver": API_VERSION, "etcdcluster": API_VERSION });
    complete(StatusCode::OK, JSON, body.to_string())
}

fn health(problems: &[String]) -> Response<Body> {
    if problems.is_empty() {
        return complete(StatusCode::OK, JSON, r#"{"health":"true","reason":""}"#);
    }

    let body = json!({ "health": "false", "reason": UNHEALTHY });
    complete(StatusCode::SERVICE_UNAVAILABLE, JSON, body.to_string())
}

fn verdict(problems: &[String]) -> Response<Body> {
    if problems.is_empty() {
        complete(StatusCode::OK, TEXT, "ok\n")
    } else {
        complete(StatusCode::SERVICE_UNAVAILABLE, TEXT, UNHEALTHY)
    }
}

async fn metrics(
    admin: &Admin,
    identity: &ClientIdentity,
    context: &RequestContext,
) -> Result<Response<Body>, Status> {
    // An open etcd listener must not reveal the metrics that the HTTP listener protects.
    let http = admin.broker.security.config.http;
    let lacks_login = http.authenticates() && &*context.principal == ANONYMOUS;
    if lacks_login || (http.needs_tls() && !identity.has_tls) {
        return Err(Status::permission_denied(
            "the metrics need the TLS or the login that the --http listener requires: read them there",
        ));
    }

    let text = admin.metrics.text(ExpositionFormat::Prometheus).await;
    let body = metered(&identity.responses, text)?;
    Ok(complete(StatusCode::OK, PROMETHEUS_TEXT, body))
}

const UNHEALTHY: &str = "the broker cannot serve requests: run `raftline cluster health`";
const TEXT: &str = "text/plain; charset=utf-8";
const PROMETHEUS_TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";
