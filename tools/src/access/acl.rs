//! `raftline acl`: creates, lists, deletes and tests ACLs.

use crate::support::failure::{Code, failure};
use crate::support::global_options::GlobalOptions;
use crate::support::output::table;
use crate::support::plans::{DryRun, Request, note_unneeded};
use clap::{Args, Subcommand};
use raftline_admin::changes::access::{acl_text, check_principal, parse_principal, parse_resource};
use raftline_proto::access::Resource;
use raftline_proto::access::{
    Acl, AclFilter, Hosts, Operation, PatternFilter, PatternType, Permission, ResourceType,
};
use raftline_proto::management::change::Kind;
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
        #[arg(long, value_parser = parse_principal)]
        user: Option<String>,
        /// TYPE:NAME or cluster. Matching prefix and wildcard ACLs are listed too.
        #[arg(long, value_parser = parse_resource)]
        resource: Option<NamedResource>,
    },
    /// Delete ACLs. Give the same arguments that you gave to `acl create`.
    Delete(AclArgs),
    /// Check a user's permission and show the deciding rule (exit code 10 if denied).
    Test {
        /// The user name.
        #[arg(value_parser = parse_principal)]
        user: String,
        /// The operation to test, such as read, write or describe.
        operation: Operation,
        /// topic:NAME, group:NAME, transactional-id:NAME or cluster.
        #[arg(value_parser = parse_resource)]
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
    #[arg(value_parser = parse_principal)]
    user: String,
    /// Comma-separated list of: all, read, write, create, delete, alter, describe, describe-configs, alter-configs,
    /// idempotent-write.
    #[arg(value_parser = operations)]
    operations: Box<[Operation]>,
    /// topic:NAME, group:NAME, transactional-id:NAME or cluster; the name '*' matches all names.
    #[arg(required = true, value_parser = parse_resource)]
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
    #[command(flatten)]
    preview: DryRun,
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
    if !listed.enforced && !matches!(command, AclCommand::Test { .. } | AclCommand::Create(_)) {
        let _ = writeln!(
            std::io::stderr(),
            "note: ACLs are not enforced until the brokers run with --acls enforce"
        );
    }

    let mut acls = listed.acls.clone();
    match command {
        AclCommand::Create(ref args) | AclCommand::Delete(ref args) => {
            let kind = if matches!(command, AclCommand::Create(_)) {
                Kind::CreateAcl
            } else {
                Kind::DeleteAcl
            };
            acls = args.acls()?;

            let request = Request::new(
                "change the ACLs",
                acls.iter().map(|acl| kind(acl_text(acl))),
            );
            let Some(plans) = request.run(common, &admin, args.preview).await? else {
                return Ok(ExitCode::SUCCESS);
            };
            note_unneeded(&plans);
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
            check_principal(&user, listed.reads_groups)
                .map_err(|why| failure!(Code::InvalidArgument, "{why}"))?;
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

fn operations(text: &str) -> Result<Box<[Operation]>, String> {
    text.split(',').map(str::parse).collect()
}
