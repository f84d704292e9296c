//! Who a client is, what it may do, and how much of it.
//!
//! In reading order: `logins` with `backoff`, `rights` with `subjects`, `quotas`, `connections`; and here, how users, ACLs and
//! quotas are read and changed.

mod backoff;
pub(crate) mod connections;
pub(crate) mod logins;
pub(crate) mod quotas;
pub(crate) mod rights;
pub(crate) mod subjects;

use super::broker::Broker;
use super::gate::RequestContext;
use crate::engine::coordinator::{Reason, Refused};
use raftline_proto::access::{AccessRecord, ScramCredential, ScramMechanism};
use raftline_security::scram;
use raftline_shard::coordinator::access::check;
use raftline_shard::image::access::Access;
use raftline_shard::limits::{ACCESS_CHANGES_MAX, ACCESS_LEVEL};
use raftline_shard::types::{CoordinatorCommand, CoordinatorError};

/// What a broker remembers from one request to the next.
#[derive(Default)]
pub(crate) struct AccessState {
    pub(super) logins: logins::Logins,
    decisions: rights::Decisions,
    pub(super) quotas: quotas::Quotas,
    pub(super) connections: std::sync::Arc<connections::ConnectionCounts>,
}

impl Broker {
    /// Users, ACLs and quotas with every change that anybody was told of before.
    pub(crate) async fn confirmed_access(&self, request: &RequestContext) -> Result<Access, Refused> {
        if (1..ACCESS_LEVEL).contains(&self.view.image().feature_level) {
            return Ok(Access::default());
        }
        let image = self.cluster.confirmed_image(request.deadline).await?;
        Ok(image.ok_or(CoordinatorError::Busy)?.access.clone())
    }

    /// Each [`ACCESS_CHANGES_MAX`] of them hold together or not at all. Brokers that answer go by them when this returns.
    pub(crate) async fn change_access(
        &self,
        request: &RequestContext,
        changes: &[AccessRecord],
    ) -> Result<(), Refused> {
        changes.iter().try_for_each(check).map_err(|text| Refused {
            reason: Reason::InvalidRequest,
            text,
            leader: None,
        })?;
        for part in changes.chunks(ACCESS_CHANGES_MAX) {
            let command = CoordinatorCommand::ChangeAccess(part.to_vec());
            if (1..ACCESS_LEVEL).contains(&self.view.image().feature_level) {
                // An older leader could not say what is wrong.
                self.cluster.validate(&command)?;
            }
            self.cluster.execute(command, request.deadline).await?;
        }
        Ok(())
    }
}

/// From what a client has made of a password (KIP-554), which costs the broker no PBKDF2.
pub(crate) fn credential(
    mechanism: ScramMechanism,
    salted: &[u8],
    salt: &[u8],
    iterations: u32,
) -> Result<ScramCredential, String> {
    if salted.len() != mechanism.key_bytes() {
        return Err(format!(
            "a salted password of {mechanism} has {} bytes, not {}",
            mechanism.key_bytes(),
            salted.len()
        ));
    }
    Ok(scram::credential(mechanism, salted, salt, iterations))
}
