//! Decides where `dlq redrive` may append records. Any writer of the dead-letter topic can forge a letter's headers, so
//! they must not steer the operator's permissions to a topic that this writer cannot reach.

use raftline_client::access::{Acl, EVERYBODY, Operation, Permission, Resource, ResourceType};
use raftline_client::{Admin, AdminError, ErrorCode};
use raftline_shard::controller::group_configs::{DEAD_LETTER_PREFIX, DEAD_LETTER_TOPIC};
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
    pub async fn trust(
        &self,
        admin: &Admin,
        dead_letter_topic: &str,
        chosen: &[String],
    ) -> Result<Trust, AdminError> {
        if chosen.contains(&self.source) {
            return Ok(Trust::Copies);
        } else if !chosen.is_empty() {
            return Ok(Trust::Nothing("--to does not name that topic".into()));
        }

        let listing = unless_denied(admin.acls().await)?;
        let is_open = listing.as_ref().is_some_and(|listing| !listing.enforced);
        let is_namesake =
            dead_letter_topic.strip_prefix(DEAD_LETTER_PREFIX) == Some(self.source.as_str());
        if !is_namesake
            && !self
                .is_configured(admin, dead_letter_topic)
                .await?
                .unwrap_or(is_open)
        {
            return Ok(Trust::Nothing(
                "its share group is not known to send that topic's dead letters here".into(),
            ));
        }

        match listing {
            _ if is_open => Ok(Trust::Copies),
            Some(listing) => {
                self.trust_in_writers(admin, dead_letter_topic, &listing.acls)
                    .await
            }
            None => Ok(Trust::Originals(format!(
                "you may not list who can write to {dead_letter_topic}"
            ))),
        }
    }

    /// Returns whether the group reads the source and has this dead-letter topic. Returns `None` for a deleted group that
    /// had this dead-letter topic.
    async fn is_configured(
        &self,
        admin: &Admin,
        dead_letter_topic: &str,
    ) -> Result<Option<bool>, AdminError> {
        let configs = unless_denied(admin.group_configs(&self.group).await)?.unwrap_or_default();
        if !configs
            .iter()
            .any(|it| it.name == DEAD_LETTER_TOPIC.name && it.value.trim() == dead_letter_topic)
        {
            return Ok(Some(false));
        }

        match admin.describe_share_group(&self.group).await {
            Err(error) if error.code() == Some(ErrorCode::GroupNotFound) => Ok(None),
            described => {
                let partitions = unless_denied(described)?.unwrap_or_default().partitions;
                Ok(Some(
                    partitions
                        .iter()
                        .any(|it| *it.partition.topic == *self.source),
                ))
            }
        }
    }

    /// Returns the trust that the least privileged writer of the dead-letter topic deserves.
    async fn trust_in_writers(
        &self,
        admin: &Admin,
        dead_letter_topic: &str,
        acls: &[Acl],
    ) -> Result<Trust, AdminError> {
        // `EVERYBODY` stands for the users whom no ACL names. A denial on the source can single out one of the writers.
        let mut clients = BTreeSet::from([(EVERYBODY, None)]);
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
        let source = Resource::topic(&self.source);
        for (principal, host) in clients {
            let test = |operation, topic| admin.test_acl(principal, host, operation, topic);
            if !test(Operation::Write, Resource::topic(dead_letter_topic))
                .await?
                .allowed
                || test(Operation::Write, source).await?.allowed
            {
                continue;
            }

            let why = format!("{principal} may write to {dead_letter_topic} but not to that topic");
            if !test(Operation::Read, source).await?.allowed {
                return Ok(Trust::Nothing(why));
            }
            trust = Trust::Originals(why);
        }

        Ok(trust)
    }
}

fn unless_denied<T>(result: Result<T, AdminError>) -> Result<Option<T>, AdminError> {
    match result {
        Err(error) if error.code() == Some(ErrorCode::NotAuthorized) => Ok(None),
        result => result.map(Some),
    }
}
