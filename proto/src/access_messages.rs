//! Converts ACLs and quotas to and from the messages of the native API.

use crate::access::{Acl, QuotaEntity};
use crate::api;

impl From<&Acl> for api::Acl {
    fn from(acl: &Acl) -> Self {
        let [resource_type, pattern_type, operation, permission] = acl.codes().map(i32::from);
        let resource_name = acl.pattern.name.clone();
        let principal = acl.principal.clone();
        let host = acl.hosts.to_string();

        Self {
            resource_type,
            resource_name,
            pattern_type,
            principal,
            host,
            operation,
            permission,
        }
    }
}

impl TryFrom<&api::Acl> for Acl {
    type Error = String;

    fn try_from(acl: &api::Acl) -> Result<Self, String> {
        let codes = [
            acl.resource_type,
            acl.pattern_type,
            acl.operation,
            acl.permission,
        ];
        Self::from_parts(codes, [&acl.resource_name, &acl.principal, &acl.host])
    }
}

impl api::QuotaEntityPart {
    #[must_use]
    pub fn split(entity: &QuotaEntity) -> Vec<Self> {
        let parts = entity.parts().map(|(entity_type, name)| Self {
            entity_type: entity_type.to_owned(),
            name: name.name().map(str::to_owned),
        });
        parts.collect()
    }

    /// Builds a quota entity from its parts.
    ///
    /// # Errors
    /// See [`QuotaEntity::from_parts`].
    pub fn join(parts: &[Self]) -> Result<QuotaEntity, &'static str> {
        QuotaEntity::from_parts(
            parts
                .iter()
                .map(|part| (part.entity_type.as_str(), part.name.as_deref())),
        )
    }
}
