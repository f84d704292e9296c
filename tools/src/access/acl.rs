//! `raftline acl`: creates, lists, deletes and tests ACLs.

use super::acl_mistakes::{PrincipalMistake, has_partial_wildcard, principal_mistake};
use crate::support::failure::{Code, failure, require};
use crate::support::global_options::GlobalOptions;
use crate::support::output::table;
use clap::{Args, Subcommand};
use raftline_proto::access::Resource;
use raftline_proto::access::{
    Acl, AclFilter, CLUSTER_NAME, Hosts, Operation, PatternFilter, PatternType, Permission,
    ResourceType,
};
use serde_json::{Value, json};
use std::io::Write;
use std::net::IpAddr;
use std::process::ExitCode;

/// The subcommands of `raftline acl`.
#[derive(Debug, Subcommand)]
pub enum AclCommand {
    /// Create ACLs that allow or deny operations.
    Create(AclArgs),
    /// List ACLs, optionally for one user or resource.
    #[command(visible_alias = "ls")]
    List {
        /// Show only the ACLs of this user, or of Group:NAME.
        #[arg(long, value_parser = principal)]
        user: Option<String>,
        /// TYPE:NAME or cluster. Matching prefix and wildcard ACLs are listed too.
        #[arg(long, value_parser = resource)]
        resource: Option<NamedResource>,
    },
    /// Delete ACLs. Give the same arguments that you gave to `acl create`.
    Delete(AclArgs),
    /// Check a user's permission and show the deciding rule (exit code 10 if denied).
    Test {
        /// The user name.
        #[arg(value_parser = principal)]
        user: String,
        /// The operation to test, such as read, write or describe.
        operation: Operation,
        /// topic:NAME, group:NAME, transactional-id:NAME or cluster.
        #[arg(value_parser = resource)]
        resource: NamedResource,
        /// The client's IP address [default: consider only ACLs that apply to every host].
        #[arg(long)]
        host: Option<IpAddr>,
        /// A group that the user's OAuth token lists (not a consumer group). Repeat it for each group.
        #[arg(long = "group", value_name = "NAME")]
        groups: Vec<String>,
    },
}

type NamedResource = (ResourceType, String);

/// Arguments that describe one ACL per combination of operation, resource and host.
#[derive(Debug, Args)]
pub struct AclArgs {
    /// NAME, User:NAME or Group:NAME; '*' matches all users.
    #[arg(value_parser = principal)]
    user: String,
    /// Comma-separated list of: all, read, write, create, delete, alter, describe, describe-configs, alter-configs,
    /// idempotent-write.
    #[arg(value_parser = operations)]
    operations: Box<[Operation]>,
    /// topic:NAME, group:NAME, transactional-id:NAME or cluster; the name '*' matches all names.
    #[arg(required = true, value_parser = resource)]
    resources: Vec<NamedResource>,
    /// Treat the resource names as prefixes.
    #[arg(long)]
    prefixed: bool,
    /// Deny the operations. A deny rule overrides allow rules.
    #[arg(long)]
    deny: bool,
    /// Apply only to these client addresses or ranges, such as 10.0.0.0/8.
    #[arg(long, value_delimiter = ',', default_value = "*")]
    host: Vec<Hosts>,
}

/// The exit code of `acl test` when access is denied.
const DENIED: u8 = 10;

/// Runs an ACL subcommand, and prints the affected or matching ACLs.
///
/// # Errors
/// An ACL is malformed, an ACL to delete does not exist, or the request fails.
pub async fn run(common: &GlobalOptions, command: AclCommand) -> anyhow::Result<ExitCode> {
    let admin = common.client().await?.admin();
    let listed = admin.acls().await?;
    if !listed.enforced && !matches!(command, AclCommand::Test { .. }) {
        let _ = writeln!(
            std::io::stderr(),
            "note: ACLs are not enforced until the brokers run with --acls enforce"
        );
    }

    let mut acls = listed.acls.clone();
    match command {
        AclCommand::Create(args) => {
            check_principal(&args.user, listed.reads_groups)?;
            acls = args.acls()?;
            acls.iter().try_for_each(check_wildcard)?;
            admin.alter_acls(&acls, &[]).await?;
        }
        AclCommand::Delete(args) => {
            let there = std::mem::replace(&mut acls, args.acls()?);
            for acl in &acls {
                require!(
                    there.contains(acl),
                    Code::NotFound,
                    "ACL `{acl}` does not exist, so nothing was deleted: see `raftline acl list`"
                );
            }
            admin.alter_acls(&[], &acls).await?;
        }
        AclCommand::List { user, resource } => {
            let (resource_type, name) = resource.unzip();
            let filter = AclFilter {
                resource_type,
                name,
                pattern: PatternFilter::Match,
                principal: user,
                ..AclFilter::default()
            };
            acls.retain(|acl| filter.matches(acl));
        }
        AclCommand::Test {
            user,
            operation,
            resource: (resource_type, resource_name),
            host,
            groups,
        } => {
            check_principal(&user, listed.reads_groups)?;
            let groups: Vec<String> = groups
                .iter()
                .map(|name| name.strip_prefix("Group:").unwrap_or(name).to_owned())
                .collect();
            if let Some(note) = groups_note(&user, &groups, &listed.acls) {
                let _ = writeln!(std::io::stderr(), "note: {note}");
            }

            let found = admin
                .test_acl_with_groups(
                    &user,
                    &groups,
                    host,
                    operation,
                    Resource {
                        resource_type,
                        name: &resource_name,
                    },
                )
                .await?;
            let acl = found.acl.as_ref().map(document);
            let text = format!(
                "{}: {}\n",
                if found.allowed { "allowed" } else { "denied" },
                found.reason
            );

            common.print(&text, &json!({ "allowed": found.allowed, "reason": found.reason, "acl": acl, "enforced": found.enforced }))?;
            return Ok(if found.allowed {
                ExitCode::SUCCESS
            } else {
                ExitCode::from(DENIED)
            });
        }
    }

    common.print(
        &table(&COLUMNS, &acls.iter().map(row).collect::<Vec<_>>()),
        &acls.iter().map(document).collect(),
    )?;
    Ok(ExitCode::SUCCESS)
}

/// Explains why a test with these groups may not show what happens to the real client.
fn groups_note(user: &str, groups: &[String], acls: &[Acl]) -> Option<&'static str> {
    let is_named = |group: &str| {
        acls.iter()
            .any(|acl| acl.principal.strip_prefix("Group:") == Some(group))
    };

    // The name of an LDAP group has commas, so they separate nothing.
    if groups
        .iter()
        .any(|group| group.contains(',') && !is_named(group))
    {
        return Some("a comma is part of a group's name. For several groups, repeat --group");
    }

    let has_group_acls = acls.iter().any(|acl| acl.principal.starts_with("Group:"));
    if has_group_acls && groups.is_empty() && !user.starts_with("Group:") {
        return Some(
            "the ACLs of groups were not considered. Add --group for each group in the user's token",
        );
    }

    None
}

impl AclArgs {
    fn acls(&self) -> anyhow::Result<Vec<Acl>> {
        let pattern_type = if self.prefixed {
            PatternType::Prefixed
        } else {
            PatternType::Literal
        };
        let permission = if self.deny {
            Permission::Deny
        } else {
            Permission::Allow
        };

        let mut acls = Vec::new();
        for (resource_type, name) in &self.resources {
            for operation in &self.operations {
                let codes = [
                    resource_type.code(),
                    pattern_type.code(),
                    operation.code(),
                    permission.code(),
                ]
                .map(i32::from);

                acls.extend(
                    self.host
                        .iter()
                        .map(|hosts| Acl::from_parts(codes, [name, &self.user, hosts.as_str()])),
                );
            }
        }

        acls.into_iter()
            .collect::<Result<_, _>>()
            .map_err(|why| failure!(Code::InvalidArgument, "{why}"))
    }
}

/// Rejects a resource name with a partial wildcard, such as `topic:orders*`.
fn check_wildcard(acl: &Acl) -> anyhow::Result<()> {
    require!(
        !has_partial_wildcard(acl),
        Code::InvalidArgument,
        "`{}` would be matched literally, because * is a wildcard only on its own. To match all names, use * \
         alone. To match a prefix, leave out the * and add --prefixed",
        acl.pattern.name
    );
    Ok(())
}

/// Rejects a principal that no client of this cluster can have, because its ACLs would have no effect.
fn check_principal(principal: &str, reads_groups: bool) -> anyhow::Result<()> {
    let message = match principal_mistake(principal, reads_groups) {
        None => return Ok(()),
        Some(PrincipalMistake::GroupWildcard) => {
            "`Group:*` would match only a group that is named *. To match all users, use * alone"
                .to_owned()
        }
        Some(PrincipalMistake::UnknownType) => format!(
            "`{principal}` would match no client. Write NAME or User:NAME for a user, and Group:NAME for a group or \
             role from OAuth tokens. If this is a user's name, write User:{principal}"
        ),
        Some(PrincipalMistake::GroupsNotRead) => format!(
            "`{principal}` would match no client, because the brokers do not read groups from OAuth tokens. Start \
             them with --oauth-groups-claim"
        ),
    };

    Err(failure!(Code::InvalidArgument, "{message}"))
}

const COLUMNS: [&str; 7] = [
    "PERMISSION",
    "PRINCIPAL",
    "OPERATION",
    "TYPE",
    "NAME",
    "PATTERN",
    "HOST",
];

fn row(acl: &Acl) -> Vec<String> {
    let Acl {
        pattern,
        principal,
        hosts,
        operation,
        permission,
    } = acl;

    [
        permission.name(),
        principal,
        operation.name(),
        pattern.resource_type.name(),
        &pattern.name,
        pattern.pattern_type.name(),
        hosts.as_str(),
    ]
    .map(str::to_owned)
    .into()
}

fn document(acl: &Acl) -> Value {
    let mut fields = serde_json::Map::new();
    for (column, value) in COLUMNS.into_iter().zip(row(acl)) {
        fields.insert(column.to_lowercase(), value.into());
    }

    Value::Object(fields)
}

/// Parses a user's name or a principal. A name may contain colons, so only the common principal types count as types.
/// Kafka's tools and cluster links can store ACLs of those types, which must be possible to list and to delete.
fn principal(text: &str) -> Result<String, &'static str> {
    let prefix = text.split_once(':').map_or("", |(prefix, _)| prefix);
    if ["group", "role", "user"].contains(&prefix.to_ascii_lowercase().as_str()) && prefix != "User"
    {
        return Ok(text.to_owned());
    }

    match text.strip_prefix("User:").unwrap_or(text) {
        "" => Err("expected the name of a user"),
        name => Ok(format!("User:{name}")),
    }
}

fn operations(text: &str) -> Result<Box<[Operation]>, String> {
    text.split(',').map(str::parse).collect()
}

fn resource(text: &str) -> Result<NamedResource, &'static str> {
    let (resource_type, name) = text.split_once(':').unwrap_or((text, ""));
    match resource_type.parse() {
        Ok(ResourceType::Cluster) => Ok((ResourceType::Cluster, CLUSTER_NAME.to_owned())),
        Ok(resource_type) if !name.is_empty() => Ok((resource_type, name.to_owned())),
        _ => Err("expected topic:NAME, group:NAME, transactional-id:NAME or cluster"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_type_of_principal_never_becomes_a_user() {
        for text in ["Group:*", "group:eng", "Role:admin", "user:ann"] {
            assert_eq!(principal(text).unwrap(), text);
            assert!(check_principal(text, true).is_err(), "{text}");
        }
    }

    #[test]
    fn a_name_may_contain_colons() {
        for (text, expected) in [
            ("ann", "User:ann"),
            ("group", "User:group"),
            ("Group:eng:on-call", "Group:eng:on-call"),
            ("User:Group:eng", "User:Group:eng"),
            ("system:serviceaccount:a", "User:system:serviceaccount:a"),
        ] {
            assert_eq!(principal(text).unwrap(), expected);
            assert!(check_principal(expected, true).is_ok(), "{text}");
        }
    }
}
