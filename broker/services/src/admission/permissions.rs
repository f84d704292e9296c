//! Authorisation: decides whether a principal may perform an operation on a resource. The APIs only name the resources.

use super::subjects::subject_resource;
use super::{Admission, Denied};
use crate::audit::Outcome;
use crate::limits::{DECISION_GROUP_SETS_MAX, DECISIONS_MAX};
use crate::request::{RequestContext, Work};
use parking_lot::RwLock;
use raftline_config::security::{AclMode, SecurityConfig};
use raftline_coordinators::consumer_groups::types::TopicFilter;
use raftline_proto::access::{Acl, Operation, Permission, Resource, ResourceType};
use raftline_proto::limits::TOPIC_NAME_BYTES_MAX;
use raftline_shard::controller::group_configs::authors::Author;
use raftline_shard::controller::internal_topics::AUDIT;
use raftline_shard::image::access::{Acls, Ruling, UserGroups};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;
use std::sync::Arc;

/// A message that names the principal and the permission that it lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denial(pub String);

/// The permission that a gRPC method or an HTTP path needs before its body is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequiredPermission {
    /// No login is needed. This is for the login itself and for health probes.
    Public,
    /// No permission is checked in advance. The handler checks each resource that the request names or that the
    /// response would show.
    ByName,
    OnCluster(Operation),
    /// The client needs this operation on the schema subject in the path, or on the cluster if the path has no subject.
    OnSubject(Operation),
}

/// A client as the ACLs see it: its principal, its groups and its address.
pub type AclClient<'a> = (&'a str, &'a UserGroups, Option<IpAddr>);

/// The reason why an operation is allowed or denied.
#[derive(Clone, Copy, Debug)]
pub enum AclDecision<'a> {
    SuperUser,
    Acl(&'a Acl),
    /// No ACL covers the resource, and the broker is configured to allow access in that case.
    Uncovered,
    NothingAllows,
}

impl AclDecision<'_> {
    pub fn allows(self) -> bool {
        match self {
            Self::SuperUser | Self::Uncovered => true,
            Self::Acl(acl) => acl.permission == Permission::Allow,
            Self::NothingAllows => false,
        }
    }
}

/// A cache of authorisation results for the current ACLs.
#[derive(Default)]
pub(super) struct DecisionCache(RwLock<CachedDecisions>);

#[derive(Default)]
struct CachedDecisions {
    acls: Arc<Acls>,
    /// The cached authorisation results, keyed by a hash of the query so that a lookup allocates nothing.
    known: foldhash::HashMap<u64, KnownDecision>,
    /// One copy of each set of groups in `known`. Otherwise every decision could keep another login's copy allocated.
    group_sets: foldhash::HashSet<UserGroups>,
}

struct KnownDecision {
    principal: Arc<str>,
    /// Two tokens of one user can list different groups.
    groups: UserGroups,
    address: Option<IpAddr>,
    operation: Operation,
    resource: Option<(ResourceType, Box<str>)>,
    is_allowed: bool,
}

impl Admission {
    /// Requires a permission on a resource that the request names. A denial is counted and audited. With `--acls log`,
    /// the request is then allowed anyway.
    pub fn require(
        &self,
        request: &RequestContext,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), Denial> {
        if self.has_permission(request, operation, Some(resource)) {
            Ok(())
        } else {
            self.deny(request, operation, resource)
        }
    }

    /// Checks the permission that a gRPC method or an HTTP path declares. `subject` is the schema subject in the path, if any.
    pub fn require_declared(
        &self,
        request: &RequestContext,
        right: RequiredPermission,
        subject: Option<&str>,
    ) -> Result<(), Denial> {
        match (right, subject) {
            (RequiredPermission::OnSubject(operation), Some(subject)) => {
                self.require(request, operation, subject_resource(subject))
            }
            (
                RequiredPermission::OnSubject(operation) | RequiredPermission::OnCluster(operation),
                _,
            ) => self.require(request, operation, Resource::CLUSTER),
            (RequiredPermission::Public | RequiredPermission::ByName, _) => Ok(()),
        }
    }

    /// Returns whether a response may include a resource that the request did not name. A denial is not counted or
    /// audited.
    pub fn may(
        &self,
        request: &RequestContext,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        self.security.config.acls != AclMode::Enforce
            || self.has_permission(request, operation, Some(resource))
    }

    /// Returns the client as the author of a config, or `None` if ACLs are off, so that the name means nothing.
    pub(crate) fn author<'a>(&self, request: &'a RequestContext) -> Option<Author<'a>> {
        (self.security.config.acls != AclMode::Off).then(|| Author {
            principal: &request.principal,
            groups: request.groups.clone(),
            address: request.ip(),
        })
    }

    /// Returns whether the current ACLs let the broker perform an operation on behalf of a config's author.
    pub(crate) fn author_may(
        &self,
        author: &Author<'_>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        let client = (author.principal, &author.groups, author.address);
        self.security.config.acls != AclMode::Enforce
            || self.view.with_image(|image| {
                self.evaluate_acls(&image.access.acls, client, operation, resource)
                    .allows()
            })
    }

    pub fn may_see_topic(&self, request: &RequestContext, name: &str) -> bool {
        self.may(request, Operation::Describe, Resource::topic(name))
    }

    /// Returns a snapshot of the topics that a client may describe, or `None` if ACLs are not enforced.
    ///
    /// The filter's `principal` also holds the groups, so that they reach the coordinator of a forwarded heartbeat.
    pub fn topic_filter(
        &self,
        principal: &str,
        groups: &UserGroups,
        address: Option<IpAddr>,
    ) -> Option<TopicFilter> {
        if self.security.config.acls != AclMode::Enforce {
            return None;
        }

        let acls = self.view.with_image(|image| Arc::clone(&image.access.acls));
        // The filter keeps `acls` allocated, so no other set of ACLs can have the same address.
        let inputs = (
            Arc::as_ptr(&acls),
            principal,
            groups,
            address.filter(|_| acls.names_hosts()),
        );
        let version = BuildHasherDefault::<DefaultHasher>::default().hash_one(inputs);
        let security = Arc::clone(&self.security);
        let own_principal = principal.to_owned();
        let own_groups = groups.clone();
        let allows = move |topic: &str| {
            evaluate_acls(
                &security.config,
                &acls,
                (own_principal.as_str(), &own_groups, address),
                Operation::Describe,
                Resource::topic(topic),
            )
            .allows()
        };

        Some(TopicFilter {
            principal: groups.prepend_to(principal).into(),
            address,
            version,
            allows: Arc::new(allows),
        })
    }

    /// Returns whether a client may see the group. Permission to describe the cluster covers all groups.
    pub fn may_see_group(&self, request: &RequestContext, name: &str) -> bool {
        [Resource::CLUSTER, Resource::group(name)]
            .into_iter()
            .any(|resource| self.may(request, Operation::Describe, resource))
    }

    /// Requires permission to create this topic, or `create` on the cluster (KIP-277).
    pub fn require_create(&self, request: &RequestContext, topic: &str) -> Result<(), Denial> {
        if self.has_permission(request, Operation::Create, Some(Resource::CLUSTER)) {
            return Ok(());
        }
        self.require(request, Operation::Create, Resource::topic(topic))
    }

    /// Requires permission to delete this topic, or `delete` on the cluster, which covers every topic as in Kafka.
    pub fn require_delete(&self, request: &RequestContext, topic: &str) -> Result<(), Denial> {
        if self.has_permission(request, Operation::Delete, Some(Resource::CLUSTER)) {
            return Ok(());
        }
        self.require(request, Operation::Delete, Resource::topic(topic))
    }

    /// Checks whether a Metadata request may create a missing topic. If an embedding program installed a request hook,
    /// the hook has so far approved only a read, so it is asked again about the change.
    pub(crate) fn require_auto_create(
        &self,
        request: &RequestContext,
        topic: &str,
    ) -> Result<(), Denied> {
        self.ask_gate(&RequestContext {
            work: Work::Alter,
            ..request.clone()
        })?;
        self.require_create(request, topic).map_err(|_| Denied)
    }

    /// Requires permission to write to some topic (KIP-679), or the older `idempotent-write` on the cluster.
    pub fn require_producer_id(&self, request: &RequestContext) -> Result<(), Denial> {
        if self.has_permission(request, Operation::Write, None) {
            return Ok(());
        }
        self.require(request, Operation::IdempotentWrite, Resource::CLUSTER)
    }

    /// Checks that only a super user changes a super user's password. Otherwise anyone with permission to change
    /// passwords could log in as a super user.
    pub fn require_credential_change(
        &self,
        request: &RequestContext,
        user: &str,
    ) -> Result<(), Denial> {
        if self.security.config.acls == AclMode::Off
            || !self.is_super_user(&format!("User:{user}"))
            || self.is_super_user(&request.principal)
        {
            return Ok(());
        }

        self.record_denial(
            request,
            ("set-credential", &format!("user:{user}")),
            format!("{user} is a super user: only a super user can change a super user's password"),
        )
    }

    /// Returns the allowed operations as a bit set, indexed by operation code (KIP-430).
    pub fn allowed_operations(&self, request: &RequestContext, resource: Resource<'_>) -> i32 {
        let allowed = resource
            .resource_type
            .operations()
            .iter()
            .filter(|operation| self.may(request, **operation, resource));
        allowed.map(|operation| 1 << operation.code()).sum()
    }

    /// Returns the decision that the ACLs would give if they were enforced, regardless of the `--acls` mode.
    pub fn evaluate_acls<'a>(
        &self,
        acls: &'a Acls,
        client: AclClient<'_>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> AclDecision<'a> {
        evaluate_acls(&self.security.config, acls, client, operation, resource)
    }

    fn is_super_user(&self, principal: &str) -> bool {
        is_super_user(&self.security.config, principal)
    }

    /// Returns whether the ACLs allow the operation, using cached results. If no resource is given, returns whether
    /// they allow it on at least one topic.
    pub(super) fn has_permission(
        &self,
        request: &RequestContext,
        operation: Operation,
        resource: Option<Resource<'_>>,
    ) -> bool {
        if self.security.config.acls == AclMode::Off {
            return true;
        }

        self.view.with_image(|image| {
            if image.cluster.is_none() {
                // The metadata is not loaded yet, so there may be ACLs that this broker does not know.
                return self.is_super_user(&request.principal);
            }

            let acls = &image.access.acls;
            let client = (&*request.principal, &request.groups, request.ip());
            self.decisions
                .get_or_decide(acls, request, operation, resource, || match resource {
                    Some(resource) => self
                        .evaluate_acls(acls, client, operation, resource)
                        .allows(),
                    // No ACL has an empty name, so that name stands for the topics that no ACL names.
                    None => {
                        self.evaluate_acls(acls, client, operation, Resource::topic(""))
                            .allows()
                            || acls.allow_some(
                                client.0,
                                client.1,
                                client.2,
                                operation,
                                ResourceType::Topic,
                            )
                    }
                })
        })
    }

    #[cold]
    fn deny(
        &self,
        request: &RequestContext,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), Denial> {
        let principal = &request.principal;
        let mut why = if can_erase_audit(operation, resource) {
            format!(
                "{principal} needs two permissions, and lacks at least one: `{operation}` on {resource}, \
                 and `alter` on the cluster. An administrator can grant them with `raftline acl create`"
            )
        } else {
            format!(
                "{principal} lacks the permission `{operation}` on {resource}: an administrator can grant \
                 it with `raftline acl create`"
            )
        };

        if request.groups != UserGroups::default() {
            why.push_str(
                ", unless an ACL denies it to one of the token's groups. `raftline acl test --group` names the \
                 deciding ACL",
            );
        }

        self.record_denial(request, (operation.name(), &resource.to_string()), why)
    }

    fn record_denial(
        &self,
        request: &RequestContext,
        asked: (&'static str, &str),
        why: String,
    ) -> Result<(), Denial> {
        let is_enforced = self.security.config.acls == AclMode::Enforce;
        self.metrics.count_denied(request);
        let outcome = if is_enforced {
            Outcome::Denied
        } else {
            Outcome::WouldBeDenied
        };
        self.audit.record_refusal(request, asked, outcome, "");

        if is_enforced {
            Err(Denial(why))
        } else {
            Ok(())
        }
    }
}

fn evaluate_acls<'a>(
    config: &SecurityConfig,
    acls: &'a Acls,
    (principal, groups, address): AclClient<'_>,
    operation: Operation,
    resource: Resource<'_>,
) -> AclDecision<'a> {
    if is_super_user(config, principal) {
        return AclDecision::SuperUser;
    }

    if can_erase_audit(operation, resource) {
        let on_cluster = evaluate_acls(
            config,
            acls,
            (principal, groups, address),
            Operation::Alter,
            Resource::CLUSTER,
        );
        if !on_cluster.allows() {
            return on_cluster;
        }
    }

    match acls.evaluate(principal, groups, address, operation, resource) {
        Ruling::By(acl) => AclDecision::Acl(acl),
        Ruling::NoAcl if config.allows_without_acl && resource != Resource::topic(AUDIT.name) => {
            AclDecision::Uncovered
        }
        Ruling::NoAcl | Ruling::NoneApplies => AclDecision::NothingAllows,
    }
}

fn is_super_user(config: &SecurityConfig, principal: &str) -> bool {
    config.super_users.iter().any(|known| known == principal)
}

/// Returns whether the operation could erase the audit topic's records by lowering its retention. Such an operation
/// also needs `alter` on the cluster, so that a permission on all topics is not enough.
fn can_erase_audit(operation: Operation, resource: Resource<'_>) -> bool {
    (operation, resource) == (Operation::AlterConfigs, Resource::topic(AUDIT.name))
}

impl DecisionCache {
    fn get_or_decide(
        &self,
        acls: &Arc<Acls>,
        request: &RequestContext,
        operation: Operation,
        resource: Option<Resource<'_>>,
        decide: impl FnOnce() -> bool,
    ) -> bool {
        let principal = &request.principal;
        let groups = &request.groups;
        let address = request.ip();
        let remembered = self.0.read();
        let hash = remembered
            .known
            .hasher()
            .hash_one((principal, groups, address, operation, resource));
        if Arc::ptr_eq(&remembered.acls, acls)
            && let Some(known) = remembered.known.get(&hash)
            && (&known.principal, known.address, known.operation) == (principal, address, operation)
            && known.groups == *groups
            && known
                .resource
                .as_ref()
                .map(|(resource_type, name)| Resource {
                    resource_type: *resource_type,
                    name,
                })
                == resource
        {
            return known.is_allowed;
        }

        drop(remembered);
        let is_allowed = decide();
        if resource.is_none_or(|resource| resource.name.len() <= TOPIC_NAME_BYTES_MAX) {
            let mut remembered = self.0.write();
            let is_full = remembered.known.len() >= DECISIONS_MAX
                || remembered.group_sets.len() >= DECISION_GROUP_SETS_MAX;
            if !Arc::ptr_eq(&remembered.acls, acls) || is_full {
                remembered.acls = Arc::clone(acls);
                remembered.known.clear();
                remembered.group_sets.clear();
            }

            let groups = remembered.group_sets.get(groups).unwrap_or(groups).clone();
            remembered.group_sets.insert(groups.clone());

            let resource = resource.map(|resource| (resource.resource_type, resource.name.into()));
            remembered.known.insert(
                hash,
                KnownDecision {
                    principal: Arc::clone(principal),
                    groups,
                    address,
                    operation,
                    resource,
                    is_allowed,
                },
            );
        }

        is_allowed
    }
}
