//! The `Balancer` service (`balancer.proto`). Its errors are gRPC statuses. The service behind it audits its changes.

use crate::errors;
use crate::middleware::{GatedService, context};
use raftline_proto::access::Operation::{Alter, Describe};
use raftline_proto::balancer_api as pb;
use raftline_proto::balancer_api::balancer_server::{Balancer, BalancerServer};
use raftline_proto::limits::MESSAGE_BYTES_MAX;
use raftline_services::admission::permissions::RequiredPermission::{self, OnCluster};
use raftline_services::balancer::BalancerError;
use raftline_services::broker::Broker;
use raftline_services::request::Work;
use std::sync::Arc;
use tonic::{Code, Request, Response, Status};

/// The implementation of the service.
#[derive(Clone)]
pub struct BalancerApi(Arc<Broker>);

type Reply<T> = Result<Response<T>, Status>;

/// Returns the service, behind the checks that every gRPC request passes.
pub(crate) fn service(broker: &Arc<Broker>) -> GatedService<BalancerServer<BalancerApi>> {
    let server = BalancerServer::new(BalancerApi(Arc::clone(broker)))
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);

    GatedService::for_clients(server, broker, &METHODS)
}

impl Balancer for BalancerApi {
    async fn describe(&self, request: Request<pb::DescribeRequest>) -> Reply<pb::DescribeResponse> {
        let client = context(&request)?;
        respond(
            self.0
                .balancer
                .describe(&client, request.into_inner())
                .await,
        )
    }

    async fn plan(&self, request: Request<pb::PlanRequest>) -> Reply<pb::PlanResponse> {
        let client = context(&request)?;
        respond(self.0.balancer.plan(&client, request.into_inner()).await)
    }

    async fn start(&self, request: Request<pb::StartRequest>) -> Reply<pb::StartResponse> {
        respond(self.0.balancer.start(request.into_inner()).await)
    }

    async fn cancel(&self, request: Request<pb::CancelRequest>) -> Reply<pb::CancelResponse> {
        respond(self.0.balancer.cancel(request.into_inner()).await)
    }

    async fn configure(
        &self,
        request: Request<pb::ConfigureRequest>,
    ) -> Reply<pb::ConfigureResponse> {
        respond(self.0.balancer.configure(request.into_inner()).await)
    }
}

fn respond<T>(result: Result<T, BalancerError>) -> Reply<T> {
    result
        .map(Response::new)
        .map_err(|error| errors::bounded_status(code(&error), error.to_string()))
}

const fn code(error: &BalancerError) -> Code {
    match error {
        BalancerError::Disabled(_) => Code::Unimplemented,
        BalancerError::NotFound(_) => Code::NotFound,
        BalancerError::Denied(_) => Code::PermissionDenied,
        BalancerError::Invalid(_) => Code::InvalidArgument,
        BalancerError::Unavailable(_) => Code::Unavailable,
    }
}

/// The methods, each with its kind of work and its permission.
pub(crate) const METHODS: [(&str, Work, RequiredPermission); 5] = [
    ("Describe", Work::Describe, OnCluster(Describe)),
    ("Plan", Work::Describe, OnCluster(Describe)),
    ("Start", Work::Alter, OnCluster(Alter)),
    ("Cancel", Work::Alter, OnCluster(Alter)),
    ("Configure", Work::Alter, OnCluster(Alter)),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn method_table_matches_the_proto_file() {
        let lines = include_str!("../../../../proto/proto/balancer.proto").lines();
        let described =
            lines.filter_map(|line| line.trim().strip_prefix("rpc ")?.split('(').next());

        assert!(described.eq(METHODS.iter().map(|(name, ..)| *name)));
    }
}
