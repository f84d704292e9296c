//! Validates and plans changes to users, ACLs, quotas and table bindings.

use super::situation::{Plan, at_most};
use crate::image::MetadataImage;
use crate::limits::{ACCESS_CHANGES_MAX, ACCESS_RECORDS_MAX};
use crate::topic_configs::tables::TableKind;
use crate::types::{ControllerError, ControllerReply, DisplayName};
use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;
use core::fmt;
use raftline_proto::access::{
    AccessRecord, QuotaEntity, QuotaKind, ScramCredential, ScramMechanism,
};
use raftline_proto::limits::SCRAM_ITERATIONS;
use raftline_proto::metadata::MetadataRecord;
use raftline_proto::payload::{PayloadError, encode_metadata};
use raftline_proto::table_binding::TableBinding;

/// Validates the changes to users, ACLs and quotas, and returns their records as one entry. One invalid change rejects
/// them all.
pub(super) fn plan(image: &MetadataImage, changes: &[AccessRecord]) -> Plan {
    at_most(
        "number of users, ACLs and quotas changed in one request",
        changes.len(),
        ACCESS_CHANGES_MAX,
        "Split the request",
    )?;

    let mut after = image.access.clone();
    for change in changes {
        check(change).map_err(|error| ControllerError::InvalidAccess {
            why: error.to_string(),
        })?;
        after.apply(change);
    }

    at_most(
        "number of users, ACLs and quotas in the cluster",
        after.count(),
        ACCESS_RECORDS_MAX,
        "Delete unused ones first",
    )?;

    let records: Vec<_> = changes
        .iter()
        .cloned()
        .map(MetadataRecord::Access)
        .collect();
    Ok((records, ControllerReply::Done))
}

/// Validates a table binding. The user need not exist, because tokens and certificates name users too.
pub(super) fn plan_binding(image: &MetadataImage, binding: &TableBinding) -> Plan {
    check_binding(binding).map_err(|error| ControllerError::InvalidAccess {
        why: error.to_string(),
    })?;

    if let Some(table) = binding.table.as_deref() {
        let topic = image.topics.named(table);
        let kind = topic.and_then(|topic| TableKind::of(&topic.configs));
        if kind.map(TableKind::api) != Some(binding.api) {
            let why = format!(
                "there is no {} table `{}`: see `raftline table list`",
                binding.api.name(),
                DisplayName(table)
            );
            return Err(ControllerError::InvalidAccess { why });
        }
    }

    let mut after = image.access.clone();
    after.bind(binding);
    at_most(
        "number of users, ACLs, quotas and table bindings in the cluster",
        after.count(),
        ACCESS_RECORDS_MAX,
        "Delete unused ones first",
    )?;

    let record = MetadataRecord::TableBound(binding.clone());
    Ok((Vec::from([record]), ControllerReply::Done))
}

/// The reason why a change to a user, an ACL or a quota is invalid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InvalidAccess {
    UserName,
    Iterations(u32),
    SaltLength(usize),
    SaltedPasswordLength {
        mechanism: ScramMechanism,
        bytes: usize,
    },
    QuotaEntity,
    QuotaOnlyForAddresses(QuotaKind),
    QuotaOnlyForClients(QuotaKind),
    Encoding(PayloadError),
}

impl fmt::Display for InvalidAccess {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UserName => write!(
                formatter,
                "a user's name cannot be empty, * or ANONYMOUS, or contain control characters"
            ),
            Self::Iterations(count) => write!(
                formatter,
                "the SCRAM credential has {count} iterations: the number must be from {} to {}",
                SCRAM_ITERATIONS.start(),
                SCRAM_ITERATIONS.end()
            ),
            Self::SaltLength(bytes) => write!(
                formatter,
                "the SCRAM credential has a salt of {bytes} bytes: the length must be from 1 to 255"
            ),
            Self::SaltedPasswordLength { mechanism, bytes } => write!(
                formatter,
                "a salted password for {mechanism} must have {} bytes, but this one has {bytes}",
                mechanism.key_bytes()
            ),
            Self::QuotaEntity => write!(
                formatter,
                "a quota must name a user, a client id or an ip address. A user and a client id \
                 can be combined, but an ip address must stand alone"
            ),
            Self::QuotaOnlyForAddresses(kind) => write!(
                formatter,
                "the quota {kind} is for an ip, not for a user or a client id"
            ),
            Self::QuotaOnlyForClients(kind) => write!(
                formatter,
                "the quota {kind} is for a user or a client id, not for an ip"
            ),
            Self::Encoding(error) => write!(formatter, "{error}"),
        }
    }
}

impl core::error::Error for InvalidAccess {}

/// Validates one change, independently of the cluster's state.
///
/// # Errors
/// Returns the reason why the change is invalid.
pub fn check(change: &AccessRecord) -> Result<(), InvalidAccess> {
    match change {
        AccessRecord::Credential {
            user,
            credential: Some(credential),
            ..
        } => check_credential(user, credential)?,
        AccessRecord::Quota { entity, kind, .. } => check_quota(entity, *kind)?,
        AccessRecord::AclCreated(_)
        | AccessRecord::AclDeleted(_)
        | AccessRecord::Credential { .. } => {}
    }

    encode_metadata(&[MetadataRecord::Access(change.clone())])
        .map(drop)
        .map_err(InvalidAccess::Encoding)
}

/// Validates a table binding, independently of the cluster's state.
///
/// # Errors
/// The user's name is invalid, or a name is too long.
pub fn check_binding(binding: &TableBinding) -> Result<(), InvalidAccess> {
    check_user(&binding.user)?;

    encode_metadata(&[MetadataRecord::TableBound(binding.clone())])
        .map(drop)
        .map_err(InvalidAccess::Encoding)
}

fn check_user(user: &str) -> Result<(), InvalidAccess> {
    if ["", "*", "ANONYMOUS"].contains(&user) || user.contains(char::is_control) {
        return Err(InvalidAccess::UserName);
    }

    Ok(())
}

fn check_credential(
    user: &str,
    ScramCredential {
        iterations, salt, ..
    }: &ScramCredential,
) -> Result<(), InvalidAccess> {
    check_user(user)?;

    if !SCRAM_ITERATIONS.contains(iterations) {
        return Err(InvalidAccess::Iterations(*iterations));
    }

    if !(1..=255).contains(&salt.len()) {
        return Err(InvalidAccess::SaltLength(salt.len()));
    }

    Ok(())
}

fn check_quota(entity: &QuotaEntity, kind: QuotaKind) -> Result<(), InvalidAccess> {
    let is_client = entity.user.is_some() || entity.client_id.is_some();
    if is_client == entity.ip.is_some() {
        return Err(InvalidAccess::QuotaEntity);
    }

    match (kind, is_client) {
        (QuotaKind::Connections, true) => Err(InvalidAccess::QuotaOnlyForAddresses(kind)),
        (QuotaKind::Connections, false) | (_, true) => Ok(()),
        (_, false) => Err(InvalidAccess::QuotaOnlyForClients(kind)),
    }
}
