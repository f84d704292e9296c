//! Reads and changes the cluster's users, ACLs and quotas.

use super::Cluster;
use crate::broker::Broker;
use crate::request::RequestContext;
use futures_util::future::BoxFuture;
use raftline_config::security::AclMode;
use raftline_engine::threads::controller::{Reason, Refused};
use raftline_proto::access::{AccessRecord, ScramCredential, ScramMechanism};
use raftline_proto::table_binding::TableBinding;
use raftline_security::scram;
use raftline_shard::controller::access::{InvalidAccess, check, check_binding};
use raftline_shard::image::access::Access;
use raftline_shard::limits::ACCESS_CHANGES_MAX;
use raftline_shard::types::{ControllerCommand, ControllerError};

impl Broker {
    /// Works like [`Cluster::change_access`], but refuses new ACLs if this broker would ignore them.
    pub async fn change_access(
        &self,
        request: &RequestContext,
        changes: &[AccessRecord],
    ) -> Result<(), Refused> {
        let creates_acl = changes
            .iter()
            .any(|change| matches!(change, AccessRecord::AclCreated(_)));
        if creates_acl && self.security.config.acls == AclMode::Off {
            return Err(Refused {
                reason: Reason::InvalidRequest,
                text: "ACLs are off, so a new one would have no effect: start the brokers with `--acls enforce` or \
                       `--acls log`"
                    .into(),
                leader: None,
            });
        }

        self.cluster.change_access(request, changes).await
    }
}

impl Cluster {
    /// Returns the users, ACLs and quotas, including every change acknowledged before this call.
    pub async fn confirmed_access(&self, request: &RequestContext) -> Result<Access, Refused> {
        let image = self.confirmed_image(request.deadline).await?;
        Ok(image.ok_or(ControllerError::Busy)?.access.clone())
    }

    /// Applies changes to users, ACLs and quotas. They are sent to the controller in batches of up to
    /// [`ACCESS_CHANGES_MAX`]. Each batch is atomic, but earlier batches stay applied if a later one fails. On success,
    /// all reachable brokers enforce the changes.
    pub fn change_access<'a>(
        &'a self,
        request: &'a RequestContext,
        changes: &'a [AccessRecord],
    ) -> BoxFuture<'a, Result<(), Refused>> {
        Box::pin(async move {
            changes
                .iter()
                .try_for_each(check)
                .map_err(|error| Refused {
                    reason: Reason::InvalidRequest,
                    text: error.to_string(),
                    leader: None,
                })?;

            for part in changes.chunks(ACCESS_CHANGES_MAX) {
                let command = ControllerCommand::ChangeAccess(part.to_vec());
                self.execute(command, request.deadline).await?;
            }

            Ok(())
        })
    }

    /// Binds a user to a table, or removes a binding. On success, all reachable brokers apply the change.
    pub async fn bind_table(
        &self,
        request: &RequestContext,
        binding: TableBinding,
    ) -> Result<(), Refused> {
        check_binding(&binding).map_err(|error| ControllerError::InvalidAccess {
            why: error.to_string(),
        })?;

        let command = ControllerCommand::BindTable(binding);

        self.execute(command, request.deadline).await.map(drop)
    }
}

/// Builds a credential from a password that the client has already salted (KIP-554), so the broker runs no PBKDF2.
pub fn credential(
    mechanism: ScramMechanism,
    salted: &[u8],
    salt: &[u8],
    iterations: u32,
) -> Result<ScramCredential, InvalidAccess> {
    if salted.len() != mechanism.key_bytes() {
        return Err(InvalidAccess::SaltedPasswordLength {
            mechanism,
            bytes: salted.len(),
        });
    }
    Ok(scram::credential(mechanism, salted, salt, iterations))
}
