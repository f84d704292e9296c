//! The cluster's users, ACLs and quotas, and what the ACLs say about a request.

mod pattern_acls;

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::IpAddr;
use core::ops::Bound::{Excluded, Included, Unbounded};
use pattern_acls::PatternAcls;
use raftline_proto::access::{
    AccessRecord, Acl, Operation, PatternType, Permission, QuotaEntity, QuotaKind, QuotaRate, Resource,
    ResourcePattern, ResourceType, ScramCredential, ScramMechanism, WILDCARD,
};
use rpds::RedBlackTreeMapSync;

/// Copies share what they have in common.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Access {
    /// Another pointer whenever an ACL has changed: what was decided by this one holds until then.
    pub acls: Arc<Acls>,
    pub credentials: RedBlackTreeMapSync<(Arc<str>, ScramMechanism), ScramCredential>,
    pub quotas: RedBlackTreeMapSync<(QuotaEntity, QuotaKind), QuotaRate>,
}

/// By their patterns. Invariant: no pattern is without an ACL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acls {
    by_pattern: RedBlackTreeMapSync<ResourcePattern, PatternAcls>,
    count: usize,
    /// The number of ACLs whose hosts are not `*`.
    host_specific: usize,
}

/// What the ACLs say about one operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ruling<'a> {
    /// This one decides, by its permission.
    By(&'a Acl),
    /// Some cover the resource, and none of them applies.
    NoneApplies,
    /// None covers the resource.
    NoAcl,
}

impl Access {
    pub fn apply(&mut self, record: &AccessRecord) {
        match record.clone() {
            AccessRecord::AclCreated(acl) => {
                Arc::make_mut(&mut self.acls).change(&acl, PatternAcls::insert);
            }
            AccessRecord::AclDeleted(acl) => {
                Arc::make_mut(&mut self.acls).change(&acl, PatternAcls::remove);
            }
            AccessRecord::Credential { user, mechanism, credential } => {
                put(&mut self.credentials, (user, mechanism), credential)
            }
            AccessRecord::Quota { entity, kind, rate } => put(&mut self.quotas, (entity, kind), rate),
        }
    }

    /// Those that make all of this out of nothing.
    pub fn records(&self) -> impl Iterator<Item = AccessRecord> {
        let credentials =
            self.credentials.iter().map(|((user, mechanism), credential)| AccessRecord::Credential {
                user: Arc::clone(user),
                mechanism: *mechanism,
                credential: Some(credential.clone()),
            });
        let quotas = self.quotas.iter().map(|((entity, kind), rate)| AccessRecord::Quota {
            entity: entity.clone(),
            kind: *kind,
            rate: Some(*rate),
        });
        self.acls.iter().cloned().map(AccessRecord::AclCreated).chain(credentials).chain(quotas)
    }

    /// ACLs, credentials and quotas together.
    #[must_use]
    pub fn count(&self) -> usize {
        self.acls.count + self.credentials.size() + self.quotas.size()
    }
}

fn put<K: Ord, V>(map: &mut RedBlackTreeMapSync<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert_mut(key, value),
        None => _ = map.remove_mut(&key),
    }
}

impl Acls {
    /// Ascending, so those of one pattern stand together.
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.by_pattern.values().flat_map(PatternAcls::iter)
    }

    /// Returns whether any decision can depend on the client's address.
    #[must_use]
    pub const fn names_hosts(&self) -> bool {
        self.host_specific > 0
    }

    /// Any denial that applies comes first, however exact an allowance is. Looks only at ACLs that cover the resource and name the client.
    #[must_use]
    pub fn rule(
        &self,
        principal: &str,
        address: Option<IpAddr>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Ruling<'_> {
        let covering = self.covering(resource);
        let applying = covering
            .iter()
            .flat_map(|acls| acls.naming(principal, address))
            .filter(|acl| acl.applies(principal, address, operation));
        match applying.min_by_key(|acl| acl.permission == Permission::Allow) {
            Some(acl) => Ruling::By(acl),
            None if covering.is_empty() => Ruling::NoAcl,
            None => Ruling::NoneApplies,
        }
    }

    /// Whether an ACL allows the operation on some resource of the type, and no denial takes that back (KIP-679).
    #[must_use]
    pub fn allow_some(
        &self,
        principal: &str,
        address: Option<IpAddr>,
        operation: Operation,
        resource_type: ResourceType,
    ) -> bool {
        let allows =
            |acl: &Acl| acl.permission == Permission::Allow && acl.applies(principal, address, operation);
        self.iter().filter(|acl| acl.pattern.resource_type == resource_type && allows(acl)).any(|acl| {
            let mut name = acl.pattern.name.clone();
            if acl.pattern.pattern_type == PatternType::Prefixed {
                // Stands for the longer names, which a literal denial leaves allowed.
                name.push('\0');
            }
            let ruling = self.rule(principal, address, operation, Resource { resource_type, name: &name });
            matches!(ruling, Ruling::By(acl) if allows(acl))
        })
    }

    fn covering(&self, Resource { resource_type, name }: Resource<'_>) -> Vec<&PatternAcls> {
        let pattern =
            |pattern_type, name: &str| ResourcePattern { resource_type, pattern_type, name: name.into() };
        let literal = |name| self.by_pattern.get(&pattern(PatternType::Literal, name));
        let mut found: Vec<_> = [name, WILDCARD].into_iter().filter_map(literal).collect();
        // The prefixes of a name sort below it. From a pattern that is none, go on at what the two have in common.
        let mut below = Included(pattern(PatternType::Prefixed, name));
        while let Some((next, acls)) = self.by_pattern.range((Unbounded, below)).next_back()
            && (next.resource_type, next.pattern_type) == (resource_type, PatternType::Prefixed)
        {
            below = if next.covers(name) {
                found.push(acls);
                Excluded(next.clone())
            } else {
                let common =
                    name.bytes().zip(next.name.bytes()).take_while(|(one, other)| one == other).count();
                Included(pattern(PatternType::Prefixed, &name[..name.floor_char_boundary(common)]))
            };
        }
        found
    }

    fn change(&mut self, acl: &Acl, change: fn(&mut PatternAcls, &Acl)) {
        let mut acls = self.by_pattern.get(&acl.pattern).cloned().unwrap_or_default();
        let before = acls.count();
        change(&mut acls, acl);
        self.count = self.count + acls.count() - before;
        if acl.hosts.range().is_some() {
            self.host_specific = self.host_specific + acls.count() - before;
        }
        put(&mut self.by_pattern, acl.pattern.clone(), Some(acls).filter(|acls| acls.count() > 0));
    }
}
