//! The reason why a request of changes is refused.

use crate::api_errors;
use raftline_proto::api::{Error, ErrorCode};
use raftline_proto::management::{ChangesReply, Fault};
use raftline_services::admission::permissions::Denial;
use raftline_shard::types::ControllerError;

/// An error, with the change and the part of it that cause the error.
pub(super) struct Refusal(Box<ChangesReply>);

impl Refusal {
    pub fn new(fault: Fault, message: impl Into<String>) -> Self {
        let mut refusal = Self::from(api_errors::error(ErrorCode::InvalidRequest, message));
        refusal.0.set_fault(fault);
        refusal
    }

    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(Fault::InvalidArgument, message)
    }

    pub fn outdated() -> Self {
        Self::new(
            Fault::Outdated,
            "the cluster has changed since the plan was made, so that plan was not applied",
        )
    }

    pub fn with_fault(mut self, fault: Fault) -> Self {
        self.0.set_fault(fault);
        self
    }

    pub fn of_field(mut self, field: &str) -> Self {
        field.clone_into(&mut self.0.refused_field);
        self
    }

    pub fn of_change(mut self, index: usize) -> Self {
        self.0.refused_change = index.try_into().unwrap_or(u32::MAX);
        self
    }
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        Self(Box::new(ChangesReply {
            error: Some(error),
            ..ChangesReply::default()
        }))
    }
}

impl From<Denial> for Refusal {
    fn from(denial: Denial) -> Self {
        api_errors::not_authorized(denial).into()
    }
}

impl From<ControllerError> for Refusal {
    fn from(error: ControllerError) -> Self {
        let field = match &error {
            ControllerError::InvalidConfig { name, .. } => name.clone(),
            ControllerError::InvalidPartitions { .. } => "partitions".to_owned(),
            ControllerError::InvalidReplication { .. } => "replication".to_owned(),
            _ => String::new(),
        };

        Self::from(api_errors::rejection(error.into())).of_field(&field)
    }
}

impl From<Refusal> for ChangesReply {
    fn from(refusal: Refusal) -> Self {
        *refusal.0
    }
}
