//! Decides where a redrive may append records. Any writer of the dead-letter topic can forge a letter's headers, so
//! they must not steer the operator's permissions to a topic that this writer cannot reach.

use crate::{AclListing, Cluster};
use raftline_proto::access::{Acl, EVERYBODY, Operation, Permission, ResourceType};
use raftline_shard::controller::group_configs::DEAD_LETTER_PREFIX;
use std::collections::BTreeSet;

/// The records that may be appended to the topic that a letter names. A restriction holds its reason.
#[derive(Clone, Debug)]
pub(super) enum Trust {
    /// Any record, including a letter's copy.
    Copies,
    /// Only a record that the topic already holds. A reader could have those redriven anyway, by rejecting them.
    Originals(String),
    Nothing(String),
}

/// The path that a letter claims to have taken.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Route {
    pub source: String,
    pub group: String,
}

impl Route {
    /// Judges the letters of `dead_letter_topic` that claim this route. `chosen` holds the values of `--to`.
    pub async fn trust<C: Cluster>(
        &self,
        cluster: &C,
        dead_letter_topic: &str,
        chosen: &[String],
    ) -> Result<Trust, C::Error> {
        if chosen.contains(&self.source) {
            return Ok(Trust::Copies);
        } else if !chosen.is_empty() {
            return Ok(Trust::Nothing("--to does not name that topic".into()));
        }

        let listing = cluster.acls().await?;
        let is_open = matches!(listing, AclListing::NotEnforced);
        let is_namesake =
            dead_letter_topic.strip_prefix(DEAD_LETTER_PREFIX) == Some(self.source.as_str());
        if !is_namesake
            && !self
                .is_configured(cluster, dead_letter_topic)
                .await?
                .unwrap_or(is_open)
        {
            return Ok(Trust::Nothing(
                "its share group is not known to send that topic's dead letters here".into(),
            ));
        }

        match listing {
            AclListing::NotEnforced => Ok(Trust::Copies),
            AclListing::Enforced(acls) => {
                self.trust_in_writers(cluster, dead_letter_topic, &acls)
                    .await
            }
            AclListing::Denied => Ok(Trust::Originals(format!(
                "you may not list who can write to {dead_letter_topic}"
            ))),
        }
    }

    /// Returns whether the group reads the source and has this dead-letter topic. Returns `None` for a deleted group that
    /// had this dead-letter topic.
    async fn is_configured<C: Cluster>(
        &self,
        cluster: &C,
        dead_letter_topic: &str,
    ) -> Result<Option<bool>, C::Error> {
        let configured = cluster.dead_letter_topic(&self.group).await?;
        if configured.as_deref().map(str::trim) != Some(dead_letter_topic) {
            return Ok(Some(false));
        }

        cluster.reads(&self.group, &self.source).await
    }

    /// Returns the trust that the least privileged writer of the dead-letter topic deserves.
    async fn trust_in_writers<C: Cluster>(
        &self,
        cluster: &C,
        dead_letter_topic: &str,
        acls: &[Acl],
    ) -> Result<Trust, C::Error> {
        // `EVERYBODY` stands for the users whom no ACL names. A denial on the source can single out one of the writers.
        let mut clients = BTreeSet::new();
        clients.insert((EVERYBODY, None));
        for acl in acls {
            let topic = match acl.permission {
                Permission::Allow => dead_letter_topic,
                Permission::Deny => self.source.as_str(),
            };
            if acl.pattern.resource_type == ResourceType::Topic && acl.pattern.covers(topic) {
                clients.insert((
                    acl.principal.as_str(),
                    acl.hosts.range().map(|(address, _)| address),
                ));
            }
        }

        let mut trust = Trust::Copies;
        for client @ (principal, _) in clients {
            if !cluster
                .allows(client, Operation::Write, dead_letter_topic)
                .await?
                || cluster
                    .allows(client, Operation::Write, &self.source)
                    .await?
            {
                continue;
            }

            let why = format!("{principal} may write to {dead_letter_topic} but not to that topic");
            if !cluster
                .allows(client, Operation::Read, &self.source)
                .await?
            {
                return Ok(Trust::Nothing(why));
            }
            trust = Trust::Originals(why);
        }

        let denial =
            |operation| denial_across_groups(acls, dead_letter_topic, &self.source, operation);
        let mut found = denial(Operation::Write);
        if found.is_none() && matches!(trust, Trust::Originals(_)) {
            found = denial(Operation::Read);
        }
        if let Some(acl) = found {
            return Ok(Trust::Nothing(format!(
                "the ACL `{acl}` may apply to a writer of {dead_letter_topic}"
            )));
        }

        Ok(trust)
    }
}

/// Returns a denial on the source that a user can have together with another principal's permission to write dead
/// letters. The cluster does not know the members of groups, so any user may be in any group.
fn denial_across_groups<'a>(
    acls: &'a [Acl],
    dead_letter_topic: &str,
    source: &str,
    operation: Operation,
) -> Option<&'a Acl> {
    let is_of_group = |acl: &Acl| acl.principal.starts_with("Group:");
    let rules = |acl: &Acl, permission: Permission, operation: Operation, topic: &str| {
        acl.permission == permission
            && [operation, Operation::All].contains(&acl.operation)
            && acl.pattern.resource_type == ResourceType::Topic
            && acl.pattern.covers(topic)
    };
    let groups_write_letters = acls.iter().any(|acl| {
        is_of_group(acl) && rules(acl, Permission::Allow, Operation::Write, dead_letter_topic)
    });

    acls.iter().find(|acl| {
        (groups_write_letters || is_of_group(acl))
            && rules(acl, Permission::Deny, operation, source)
            && !rules(acl, Permission::Deny, Operation::Write, dead_letter_topic)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn on_writing(permission: Permission, principal: &str, topic: &str) -> Acl {
        let codes = [2, 3, Operation::Write.code(), permission.code()].map(i32::from);
        Acl::from_parts(codes, [topic, principal, "*"]).unwrap()
    }

    #[test]
    fn a_writer_of_dead_letters_may_be_in_any_group() {
        for (writer, denied, topic, expected) in [
            ("User:ann", "Group:guests", "t", true),
            ("Group:eng", "Group:guests", "t", true),
            ("Group:eng", "User:bob", "t", true),
            ("User:ann", "User:bob", "t", false),
            ("Group:eng", "Group:guests", "other", false),
            ("Group:eng", "Group:guests", "*", false),
        ] {
            let acls = [
                on_writing(Permission::Allow, writer, "*"),
                on_writing(Permission::Deny, denied, topic),
            ];
            let found = denial_across_groups(&acls, "dlq.t", "t", Operation::Write);
            assert_eq!(found.is_some(), expected, "{acls:?}");
        }
    }
}
