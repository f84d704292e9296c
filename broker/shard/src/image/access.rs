//! The cluster's users, ACLs and quotas, and the evaluation of ACLs for a request.

mod pattern_acls;
mod user_groups;

pub use user_groups::UserGroups;

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::IpAddr;
use core::ops::Bound::{Excluded, Included, Unbounded};
use pattern_acls::PatternAcls;
use raftline_collections::Order;
use raftline_proto::access::{
    AccessRecord, Acl, AclFilter, Operation, PatternFilter, PatternType, Permission, QuotaEntity,
    QuotaKind, QuotaRate, Resource, ResourcePattern, ResourceType, ScramCredential, ScramMechanism,
    WILDCARD,
};
use raftline_proto::table_binding::{TableApi, TableBinding};
use rpds::RedBlackTreeMapSync;

/// All ACLs, SCRAM credentials, quotas and table bindings. Clones share their common structure.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Access {
    /// All ACLs. The `Arc` is replaced whenever an ACL changes, so a cached authorisation decision is valid while the
    /// pointer is the same.
    pub acls: Arc<Acls>,
    pub credentials: RedBlackTreeMapSync<(Arc<str>, ScramMechanism), ScramCredential>,
    pub quotas: RedBlackTreeMapSync<(QuotaEntity, QuotaKind), QuotaRate>,
    /// For each [`TableApi`], the table of each bound user. A binding outlives its user and its table.
    bound_tables: [RedBlackTreeMapSync<Arc<str>, Arc<str>>; 2],
}

/// All ACLs, indexed by resource pattern. Invariant: every stored pattern has at least one ACL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acls {
    by_pattern: RedBlackTreeMapSync<ResourcePattern, PatternAcls>,
    count: usize,
    /// The number of ACLs whose hosts are not `*`.
    host_specific: usize,
}

/// The result of evaluating the ACLs for one operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ruling<'a> {
    /// This ACL determines the result: it either allows or denies the operation.
    By(&'a Acl),
    /// Some ACLs cover the resource, but none applies to this client and operation.
    NoneApplies,
    /// No ACL covers the resource.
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
            AccessRecord::Credential {
                user,
                mechanism,
                credential,
            } => put(&mut self.credentials, (user, mechanism), credential),
            AccessRecord::Quota { entity, kind, rate } => {
                put(&mut self.quotas, (entity, kind), rate)
            }
        }
    }

    /// Returns the records that rebuild the ACLs, credentials and quotas.
    pub fn records(&self) -> impl Iterator<Item = AccessRecord> {
        let credentials = self
            .credentials
            .iter()
            .map(|((user, mechanism), credential)| AccessRecord::Credential {
                user: Arc::clone(user),
                mechanism: *mechanism,
                credential: Some(credential.clone()),
            });

        let quotas = self
            .quotas
            .iter()
            .map(|((entity, kind), rate)| AccessRecord::Quota {
                entity: entity.clone(),
                kind: *kind,
                rate: Some(*rate),
            });

        self.acls
            .iter()
            .cloned()
            .map(AccessRecord::AclCreated)
            .chain(credentials)
            .chain(quotas)
    }

    /// Sets or removes a table binding.
    pub fn bind(&mut self, binding: &TableBinding) {
        let TableBinding { user, api, table } = binding.clone();
        put(&mut self.bound_tables[api as usize], user, table);
    }

    /// Returns the name of the table that a principal, such as `User:ann`, is bound to. The table may not exist.
    #[must_use]
    pub fn bound_table(&self, principal: &str, api: TableApi) -> Option<&Arc<str>> {
        self.bound_tables[api as usize].get(principal.strip_prefix("User:")?)
    }

    /// Returns all table bindings, sorted by API and then by user.
    pub fn bindings(&self) -> impl Iterator<Item = TableBinding> {
        TableApi::ALL.into_iter().flat_map(move |api| {
            let tables = self.bound_tables[api as usize].iter();
            tables.map(move |(user, table)| TableBinding {
                user: Arc::clone(user),
                api,
                table: Some(Arc::clone(table)),
            })
        })
    }

    /// Returns the total number of ACLs, credentials, quotas and table bindings.
    #[must_use]
    pub fn count(&self) -> usize {
        let [etcd, redis] = &self.bound_tables;
        self.acls.count + self.credentials.size() + self.quotas.size() + etcd.size() + redis.size()
    }
}

fn put<K: Ord, V>(map: &mut RedBlackTreeMapSync<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert_mut(key, value),
        None => _ = map.remove_mut(&key),
    }
}

/// Returns whether an ACL applies to a user's operation, directly or through one of the user's groups.
fn applies(
    acl: &Acl,
    principal: &str,
    groups: &UserGroups,
    address: Option<IpAddr>,
    operation: Operation,
) -> bool {
    acl.applies(principal, address, operation)
        || (acl.applies(&acl.principal, address, operation) && groups.contains(&acl.principal))
}

impl Acls {
    pub fn contains(&self, acl: &Acl) -> bool {
        self.by_pattern
            .get(&acl.pattern)
            .is_some_and(|acls| acls.contains(acl))
    }

    /// Returns the ACLs in ascending order, which groups them by pattern.
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.by_pattern.values().flat_map(PatternAcls::iter)
    }

    /// Returns the ACLs that match the filter, in ascending order. A filter that names one pattern examines only that
    /// pattern's ACLs, and only those of its principal if it names one too.
    #[must_use]
    pub fn matching(&self, filter: &AclFilter) -> Vec<Acl> {
        let matches = |acl: &&Acl| filter.matches(acl);
        let (Some(resource_type), PatternFilter::Only(pattern_type), Some(name)) =
            (filter.resource_type, filter.pattern, filter.name.clone())
        else {
            return self.iter().filter(matches).cloned().collect();
        };

        let pattern = ResourcePattern {
            resource_type,
            pattern_type,
            name,
        };
        let Some(acls) = self.by_pattern.get(&pattern) else {
            return Vec::new();
        };
        let Some(principal) = &filter.principal else {
            return acls.iter().filter(matches).cloned().collect();
        };

        let mut found: Vec<Acl> = acls
            .of_principal(principal)
            .filter(matches)
            .cloned()
            .collect();
        found.order();
        found
    }

    /// Returns whether any ACL names a specific host, so that a decision can depend on the client's address.
    #[must_use]
    pub const fn names_hosts(&self) -> bool {
        self.host_specific > 0
    }

    /// Evaluates the ACLs for an operation. A matching DENY wins over any ALLOW, however specific the ALLOW is. Only
    /// the ACLs that cover the resource and name the client or one of its groups are examined.
    #[must_use]
    pub fn evaluate(
        &self,
        principal: &str,
        groups: &UserGroups,
        address: Option<IpAddr>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Ruling<'_> {
        let covering = self.covering(resource);
        let applying = covering
            .iter()
            .flat_map(|acls| acls.naming(principal, groups, address))
            .filter(|acl| applies(acl, principal, groups, address, operation));
        match applying.min_by_key(|acl| acl.permission == Permission::Allow) {
            Some(acl) => Ruling::By(acl),
            None if covering.is_empty() => Ruling::NoAcl,
            None => Ruling::NoneApplies,
        }
    }

    /// Returns whether an ACL allows the operation on at least one resource of the type, and no DENY overrides it
    /// (KIP-679).
    #[must_use]
    pub fn allow_some(
        &self,
        principal: &str,
        groups: &UserGroups,
        address: Option<IpAddr>,
        operation: Operation,
        resource_type: ResourceType,
    ) -> bool {
        let allows = |acl: &Acl| {
            acl.permission == Permission::Allow
                && applies(acl, principal, groups, address, operation)
        };
        self.iter()
            .filter(|acl| acl.pattern.resource_type == resource_type && allows(acl))
            .any(|acl| {
                let mut name = acl.pattern.name.clone();
                if acl.pattern.pattern_type == PatternType::Prefixed {
                    // This name represents the longer names under the prefix, which a literal denial does not affect.
                    name.push('\0');
                }

                let ruling = self.evaluate(
                    principal,
                    groups,
                    address,
                    operation,
                    Resource {
                        resource_type,
                        name: &name,
                    },
                );
                matches!(ruling, Ruling::By(acl) if allows(acl))
            })
    }

    fn covering(
        &self,
        Resource {
            resource_type,
            name,
        }: Resource<'_>,
    ) -> Vec<&PatternAcls> {
        let pattern = |pattern_type, name: &str| ResourcePattern {
            resource_type,
            pattern_type,
            name: name.into(),
        };
        let literal = |name| self.by_pattern.get(&pattern(PatternType::Literal, name));
        let mut found: Vec<_> = [name, WILDCARD].into_iter().filter_map(literal).collect();

        // A name's prefixes sort before it. After a pattern that is not a prefix, continue at the prefix that the two
        // share.
        let mut below = Included(pattern(PatternType::Prefixed, name));
        while let Some((next, acls)) = self.by_pattern.range((Unbounded, below)).next_back()
            && (next.resource_type, next.pattern_type) == (resource_type, PatternType::Prefixed)
        {
            below = if next.covers(name) {
                found.push(acls);
                Excluded(next.clone())
            } else {
                let common = name
                    .bytes()
                    .zip(next.name.bytes())
                    .take_while(|(one, other)| one == other)
                    .count();
                Included(pattern(
                    PatternType::Prefixed,
                    &name[..name.floor_char_boundary(common)],
                ))
            };
        }

        found
    }

    fn change(&mut self, acl: &Acl, change: fn(&mut PatternAcls, &Acl)) {
        let mut acls = self
            .by_pattern
            .get(&acl.pattern)
            .cloned()
            .unwrap_or_default();
        let before = acls.count();

        change(&mut acls, acl);
        self.count = self.count + acls.count() - before;
        if acl.hosts.range().is_some() {
            self.host_specific = self.host_specific + acls.count() - before;
        }

        put(
            &mut self.by_pattern,
            acl.pattern.clone(),
            Some(acls).filter(|acls| acls.count() > 0),
        );
    }
}
