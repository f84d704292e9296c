//! ACLs, and the filters that select them (KIP-11, KIP-140, KIP-290).

use super::Hosts;
use crate::TEXT_BYTES_MAX;
use alloc::format;
use alloc::string::String;
use core::fmt;
use core::net::IpAddr;

/// A rule that allows or denies a principal an operation on some resources, from some hosts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Acl {
    pub pattern: ResourcePattern,
    /// The principal, as `TYPE:NAME` or [`EVERYBODY`].
    pub principal: String,
    pub hosts: Hosts,
    pub operation: Operation,
    pub permission: Permission,
}

/// The resources that an ACL applies to: one name, a name prefix, or all resources of a type.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ResourcePattern {
    pub resource_type: ResourceType,
    pub pattern_type: PatternType,
    pub name: String,
}

/// The resource that a request accesses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Resource<'a> {
    pub resource_type: ResourceType,
    pub name: &'a str,
}

/// The literal resource name that matches every name.
pub const WILDCARD: &str = "*";
/// The principal that matches every user, including the anonymous one.
pub const EVERYBODY: &str = "User:*";
/// The name of the cluster resource in Kafka's ACLs.
pub const CLUSTER_NAME: &str = "kafka-cluster";

coded! {
    /// Kafka's resource types, except the two for delegation tokens.
    ResourceType {
        Topic = 2, "topic";
        Group = 3, "group";
        Cluster = 4, "cluster";
        TransactionalId = 5, "transactional-id";
    }
}

coded! {
    /// The way in which a pattern's name is matched.
    PatternType {
        Literal = 3, "literal";
        Prefixed = 4, "prefixed";
    }
}

coded! {
    /// An operation on a resource.
    Operation {
        All = 2, "all";
        Read = 3, "read";
        Write = 4, "write";
        Create = 5, "create";
        Delete = 6, "delete";
        Alter = 7, "alter";
        Describe = 8, "describe";
        ClusterAction = 9, "cluster-action";
        DescribeConfigs = 10, "describe-configs";
        AlterConfigs = 11, "alter-configs";
        IdempotentWrite = 12, "idempotent-write";
    }
}

coded! {
    /// Whether an ACL allows or denies. A denial takes precedence.
    Permission {
        Deny = 2, "deny";
        Allow = 3, "allow";
    }
}

impl Acl {
    /// Builds an ACL from the codes of its resource type, pattern type, operation and permission, and from its name,
    /// principal and host.
    ///
    /// # Errors
    /// A part is invalid. The message names it.
    pub fn from_parts(
        [resource_type, pattern_type, operation, permission]: [i32; 4],
        [name, principal, host]: [&str; 3],
    ) -> Result<Self, String> {
        if matches!(resource_type, 6 | 7) || matches!(operation, 13 | 14) {
            return Err(
                "delegation tokens are not supported, so an ACL cannot use the resource types \
                 DelegationToken and User, or the operations CreateTokens and DescribeTokens"
                    .into(),
            );
        }

        let none = |what: &str, code: i32| match code {
            1 => format!("an ACL needs a specific {what}: ANY is valid only in filters"),
            _ => format!("an ACL needs a specific {what}: code {code} is unknown"),
        };
        let no_pattern_type = || {
            let what = "pattern type (LITERAL or PREFIXED)";
            match pattern_type {
                2 => format!("an ACL needs a specific {what}: MATCH is valid only in filters"),
                code => none(what, code),
            }
        };

        let pattern = ResourcePattern {
            resource_type: ResourceType::from_code(resource_type)
                .ok_or_else(|| none("resource type", resource_type))?,
            pattern_type: PatternType::from_code(pattern_type).ok_or_else(no_pattern_type)?,
            name: name.into(),
        };

        if name.is_empty() || name.len().max(principal.len()) > TEXT_BYTES_MAX {
            return Err(format!(
                "an ACL's resource name and principal must each have 1 to {TEXT_BYTES_MAX} bytes"
            ));
        }

        if pattern.resource_type == ResourceType::Cluster && name != CLUSTER_NAME {
            return Err(format!(
                "the cluster's name in ACLs is {CLUSTER_NAME}, not `{name}`"
            ));
        }

        if principal
            .split_once(':')
            .is_none_or(|(kind, name)| kind.is_empty() || name.is_empty())
        {
            return Err(format!(
                "`{principal}` is not a valid principal: write User:NAME"
            ));
        }

        Ok(Self {
            pattern,
            principal: principal.into(),
            hosts: host.parse()?,
            operation: Operation::from_code(operation)
                .ok_or_else(|| none("operation", operation))?,
            permission: Permission::from_code(permission)
                .ok_or_else(|| none("permission", permission))?,
        })
    }

    /// Returns the four codes, in the order of [`Acl::from_parts`].
    #[must_use]
    pub const fn codes(&self) -> [i8; 4] {
        [
            self.pattern.resource_type.code(),
            self.pattern.pattern_type.code(),
            self.operation.code(),
            self.permission.code(),
        ]
    }

    /// Returns whether the ACL applies to this client and operation. An ACL that allows reading or changing a resource
    /// also allows describing it. An ACL that denies an operation denies only that operation.
    #[must_use]
    pub fn applies(&self, principal: &str, address: Option<IpAddr>, operation: Operation) -> bool {
        use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
        let is_implied = self.permission == Permission::Allow
            && matches!(
                (self.operation, operation),
                (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs)
            );
        (self.operation == operation || self.operation == All || is_implied)
            && (self.principal == principal || self.principal == EVERYBODY)
            && self.hosts.contain(address)
    }
}

impl ResourcePattern {
    /// Returns whether the pattern matches this resource name.
    #[must_use]
    pub fn covers(&self, name: &str) -> bool {
        match self.pattern_type {
            PatternType::Literal => self.name == name || self.name == WILDCARD,
            PatternType::Prefixed => name.starts_with(&self.name),
        }
    }
}

impl<'a> Resource<'a> {
    pub const CLUSTER: Self = Self {
        resource_type: ResourceType::Cluster,
        name: CLUSTER_NAME,
    };

    #[must_use]
    pub const fn topic(name: &'a str) -> Self {
        Self {
            resource_type: ResourceType::Topic,
            name,
        }
    }

    #[must_use]
    pub const fn group(name: &'a str) -> Self {
        Self {
            resource_type: ResourceType::Group,
            name,
        }
    }

    #[must_use]
    pub const fn transactional_id(name: &'a str) -> Self {
        Self {
            resource_type: ResourceType::TransactionalId,
            name,
        }
    }
}

impl ResourceType {
    /// Returns the operations that apply to this resource type (KIP-430).
    #[must_use]
    pub const fn operations(self) -> &'static [Operation] {
        use Operation::{
            Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs,
            IdempotentWrite, Read, Write,
        };

        match self {
            Self::Topic => &[
                Read,
                Write,
                Create,
                Delete,
                Alter,
                Describe,
                DescribeConfigs,
                AlterConfigs,
            ],
            Self::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            Self::Cluster => &[
                Create,
                Alter,
                Describe,
                ClusterAction,
                DescribeConfigs,
                AlterConfigs,
                IdempotentWrite,
            ],
            Self::TransactionalId => &[Write, Describe],
        }
    }
}

/// A filter for listing or deleting ACLs. A field of `None` matches anything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclFilter {
    pub resource_type: Option<ResourceType>,
    pub name: Option<String>,
    pub pattern: PatternFilter,
    pub principal: Option<String>,
    /// The host, which is compared as text without parsing.
    pub host: Option<String>,
    pub operation: Option<Operation>,
    pub permission: Option<Permission>,
}

/// The way in which the name of an [`AclFilter`] is matched.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PatternFilter {
    /// Matches literal and prefixed patterns that have exactly this name.
    #[default]
    Any,
    /// All patterns that cover a resource of this name.
    Match,
    Only(PatternType),
}

impl AclFilter {
    #[must_use]
    pub fn matches(&self, acl: &Acl) -> bool {
        let is_named = self
            .name
            .as_ref()
            .is_none_or(|name| *name == acl.pattern.name);
        let has_pattern = match self.pattern {
            PatternFilter::Any => is_named,
            PatternFilter::Match => self
                .name
                .as_ref()
                .is_none_or(|name| acl.pattern.covers(name)),
            PatternFilter::Only(pattern_type) => {
                is_named && pattern_type == acl.pattern.pattern_type
            }
        };

        has_pattern
            && self
                .resource_type
                .is_none_or(|wanted| wanted == acl.pattern.resource_type)
            && self
                .principal
                .as_ref()
                .is_none_or(|wanted| *wanted == acl.principal)
            && self
                .host
                .as_ref()
                .is_none_or(|wanted| wanted == acl.hosts.as_str())
            && self.operation.is_none_or(|wanted| wanted == acl.operation)
            && self
                .permission
                .is_none_or(|wanted| wanted == acl.permission)
    }
}

impl fmt::Display for Acl {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            pattern,
            principal,
            hosts,
            operation,
            permission,
        } = self;
        let ResourcePattern {
            resource_type,
            pattern_type,
            name,
        } = pattern;

        write!(
            formatter,
            "{permission} {principal} {operation} on {resource_type}:{name} ({pattern_type}) from {hosts}"
        )
    }
}

/// Shows at most 255 characters of the name, because a client chooses it.
impl fmt::Display for Resource<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.resource_type {
            ResourceType::Cluster => formatter.write_str("cluster"),
            resource_type => write!(formatter, "{resource_type}:{:.255}", self.name),
        }
    }
}
