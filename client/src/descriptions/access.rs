//! The descriptions of users, ACLs and quotas.

use raftline_proto::access::{Acl, QuotaEntity, QuotaKind, QuotaRate};
use std::collections::BTreeMap;

received! {
    /// A SCRAM user.
    UserInfo = UserInfo {
        name: String,
        /// The PBKDF2 iteration count of the user's password, by SCRAM mechanism.
        iterations: BTreeMap<String, u32>,
    }
}

/// All ACLs of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AclListing {
    pub acls: Vec<Acl>,
    /// Whether the responding broker enforces ACLs.
    pub enforced: bool,
    /// Whether the responding broker reads users' groups from OAuth tokens, so that `Group:NAME` ACLs can match.
    pub reads_groups: bool,
    /// Whether the responding broker runs with `--acls off`, and therefore refuses new ACLs.
    pub disabled: bool,
}

/// The result of testing an operation against the ACLs. A broker that does not enforce them allows everything.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AclVerdict {
    pub allowed: bool,
    /// A human-readable explanation.
    pub reason: String,
    /// The ACL that allows or denies the operation, if any.
    pub acl: Option<Acl>,
    /// Whether the responding broker enforces ACLs.
    pub enforced: bool,
}

/// A client quota: a rate limit that each broker applies separately.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quota {
    pub entity: QuotaEntity,
    pub kind: QuotaKind,
    /// The limit. `None` removes the quota.
    pub rate: Option<QuotaRate>,
}
