//! Users, ACLs and quotas.

use raftline_proto::access::{Acl, QuotaEntity, QuotaKind, QuotaRate};
use std::collections::BTreeMap;

received! {
    /// Somebody who logs in with a password.
    UserInfo = UserInfo {
        name: String,
        /// By mechanism.
        iterations: BTreeMap<String, u32>,
    }
}

/// All rules of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AclListing {
    pub acls: Vec<Acl>,
    /// Whether the broker that answers refuses what they do not allow.
    pub enforced: bool,
}

/// What a broker would decide if it enforced ACLs.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AclVerdict {
    pub allowed: bool,
    /// For people.
    pub reason: String,
    /// The rule that decides, if one does.
    pub acl: Option<Acl>,
    /// As in [`AclListing`].
    pub enforced: bool,
}

/// How much somebody may ask of each broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quota {
    pub entity: QuotaEntity,
    pub kind: QuotaKind,
    /// `None` takes it away.
    pub rate: Option<QuotaRate>,
}
