//! The standard gRPC health service (`grpc.health.v1`). It reports `SERVING` while the broker is ready for clients,
//! like the HTTP API's `/health/ready`.

use super::ReplyStream;
use futures_util::FutureExt as _;
use raftline_admin::Admin;
use raftline_proto::api::broker_server::SERVICE_NAME;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::Health;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

/// The gRPC health service. tonic clones it for every connection.
#[derive(Clone)]
pub struct HealthService(pub Arc<Admin>);

/// How often the health service's `Watch` stream checks whether the broker's status has changed.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

#[tonic::async_trait]
impl Health for HealthService {
    type WatchStream = ReplyStream<HealthCheckResponse>;

    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        let service = request.into_inner().service;
        if !is_known(&service) {
            let text = format!(
                "unknown service `{service}`: leave the name empty, or use `{SERVICE_NAME}`"
            );
            return Err(Status::not_found(text));
        }
        Ok(Response::new(health_response(status(&self.0))))
    }

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let is_known = is_known(&request.into_inner().service);
        let (sender, replies) = mpsc::channel(1);
        let admin = Arc::clone(&self.0);
        tokio::spawn(
            async move {
                let mut last = None;
                loop {
                    // The protocol requires `KeepAliveTimer` to report an unknown service as a status, not as an error.
                    let now = if is_known {
                        status(&admin)
                    } else {
                        ServingStatus::ServiceUnknown
                    };
                    if last != Some(now) && sender.send(Ok(health_response(now))).await.is_err() {
                        return;
                    }

                    last = Some(now);
                    tokio::select! {
                        () = sleep(WATCH_INTERVAL) => {}
                        () = sender.closed() => return,
                        () = admin.broker.stop.cancelled() => return,
                    }
                }
            }
            .boxed(),
        );

        Ok(Response::new(Box::pin(ReceiverStream::new(replies))))
    }
}

/// Returns true for the empty name, which means the whole server, and for the gRPC API's service name.
fn is_known(service: &str) -> bool {
    service.is_empty() || service == SERVICE_NAME
}

fn status(admin: &Admin) -> ServingStatus {
    if admin.health.not_ready().is_empty() {
        ServingStatus::Serving
    } else {
        ServingStatus::NotServing
    }
}

fn health_response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse {
        status: status.into(),
    }
}
