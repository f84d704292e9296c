//! The requests of `balancer.proto`. They serve the CLI, and are not a stable API, because they expose protobuf messages.

use super::Admin;
use super::calls::calls;
use crate::error::AdminError;
use raftline_proto::balancer_api::{self as pb, balancer_client::BalancerClient};
use std::time::Duration;
use tonic::{Code, Status};

/// The methods of the service `Balancer`, with retries.
#[derive(Clone, Debug)]
#[doc(hidden)]
pub struct BalancerCalls(Admin);

/// An error from a request to the balancer.
#[derive(Clone, Debug, thiserror::Error)]
#[doc(hidden)]
pub enum BalancerCallError {
    /// The broker or the topic does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The cluster is not upgraded yet.
    #[error("{0}")]
    Disabled(String),
    #[error(transparent)]
    Request(#[from] AdminError),
}

impl Admin {
    /// Returns the requests for the balancer. This serves the CLI, and is not a stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn balancer_calls(&self) -> BalancerCalls {
        BalancerCalls(self.clone())
    }
}

calls! {
    BalancerCalls: BalancerClient, classify -> BalancerCallError;

    describe(DescribeRequest) -> DescribeResponse: "describe the balancer", false, Duration::ZERO;
    plan(PlanRequest) -> PlanResponse: "plan the moves", false, Duration::ZERO;
    start(StartRequest) -> StartResponse: "start a rebalance", true, Duration::ZERO;
    cancel(CancelRequest) -> CancelResponse: "cancel the rebalance", true, Duration::ZERO;
    configure(ConfigureRequest) -> ConfigureResponse: "configure the balancer", true, Duration::ZERO;
}

/// Turns the statuses that are specific to the balancer into errors, which are not retried.
fn classify(status: Status) -> Result<BalancerCallError, Status> {
    let message = status.message().to_owned();

    match status.code() {
        Code::NotFound => Ok(BalancerCallError::NotFound(message)),
        Code::Unimplemented | Code::FailedPrecondition => Ok(BalancerCallError::Disabled(message)),
        _ => Err(status),
    }
}
