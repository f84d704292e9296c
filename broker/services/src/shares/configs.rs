//! Changes a group's configs, and keeps its dead letters within the permissions of the users who made those changes.
//!
//! A change is checked against the topics that the group reads now. The group may read others later, and ACLs change,
//! so each batch of dead letters is checked again.

use super::ShareGroups;
use super::queues::QueueHandle;
use crate::admission::permissions::Denial;
use crate::cluster::TopicError;
use crate::cluster::configs::{ConfigChange, ConfigOwner};
use crate::limits::SHARE_LOOKUP_WAIT;
use crate::request::RequestContext;
use futures_util::future::BoxFuture;
use raftline_proto::access::{Operation, Resource};
use raftline_shard::controller::group_configs::authors::{
    AUTHOR, Author, DEAD_LETTER_CONFIGS, is_author,
};
use raftline_shard::controller::group_configs::{DEAD_LETTER_TOPIC, ShareSettings};
use std::sync::Arc;
use tokio::time::timeout;

/// The reason why a group's configs were not changed.
#[derive(Debug)]
pub enum GroupConfigError {
    /// The client lacks a permission on a topic.
    Denied(Denial),
    Refused(TopicError),
}

/// The dead letters that a queue may write.
pub(super) struct DeadLetterPermit {
    pub topic: String,
    pub copies_records: bool,
}

impl ShareGroups {
    /// Changes a group's configs atomically, or only validates the changes. The caller checks the permission on the group.
    ///
    /// # Errors
    /// Fails if a change is invalid, or would make the broker read or write a topic that the client may not.
    pub fn alter_configs<'a>(
        self: &'a Arc<Self>,
        context: &'a RequestContext,
        group: &'a str,
        mut changes: Vec<(String, ConfigChange)>,
        validate_only: bool,
    ) -> BoxFuture<'a, Result<(), GroupConfigError>> {
        Box::pin(async move {
            changes.retain(|(name, _)| !is_author(name));
            let affects_letters = changes
                .iter()
                .any(|(name, _)| DEAD_LETTER_CONFIGS.contains(&name.as_str()));
            if affects_letters && let Some(author) = self.admission.author(context) {
                Box::pin(self.require_topics(context, group, &changes))
                    .await
                    .map_err(GroupConfigError::Denied)?;
                changes.push((AUTHOR.into(), ConfigChange::Set(author.encode())));
            }

            self.cluster
                .alter_configs(ConfigOwner::Group(group), changes, validate_only)
                .await
                .map_err(GroupConfigError::Refused)
        })
    }

    /// Checks a queue's dead letters against the current permissions of its configs' authors. Returns the cause if none
    /// may be written.
    pub(super) fn dead_letter_permit(
        &self,
        handle: &QueueHandle,
    ) -> Result<DeadLetterPermit, String> {
        // The queue's own settings may be older than the authors.
        let configs = self.cluster.configs_set(ConfigOwner::Group(&handle.group));
        let settings = ShareSettings::of(&configs);
        let topic = settings
            .dead_letter_topic
            .filter(|topic| *topic != handle.topic)
            .ok_or("the group's dead-letter topic has just been changed")?;
        let lack = |config: &str, operation: Operation, topic: &str| {
            let author = Author::of(&configs, config)?;
            let is_allowed = self
                .admission
                .author_may(&author, operation, Resource::topic(topic));
            (!is_allowed).then(|| format!(
                    "{}, who last changed {config}, lacks the permission `{operation}` on topic {topic}. Grant \
                     it, or set that config again as a user who has it", author.principal))
        };

        if let Some(why) = lack(DEAD_LETTER_TOPIC.name, Operation::Write, &topic) {
            return Err(why);
        }

        let mut copies_records = settings.copies_records;
        if copies_records
            && let Some(why) = DEAD_LETTER_CONFIGS
                .iter()
                .find_map(|config| lack(config, Operation::Read, &handle.topic))
        {
            copies_records = false;
            if self
                .warnings
                .admit(&handle.group, self.links.clock.monotonic())
            {
                tracing::warn!(
                    group = handle.group,
                    why,
                    "dead letters get no copy of their records"
                );
            }
        }

        Ok(DeadLetterPermit {
            topic,
            copies_records,
        })
    }

    /// Requires `write` on a new dead-letter topic, and `read` on the group's topics if their records would be copied.
    async fn require_topics(
        self: &Arc<Self>,
        context: &RequestContext,
        group: &str,
        changes: &[(String, ConfigChange)],
    ) -> Result<(), Denial> {
        let mut configs = self.cluster.configs_set(ConfigOwner::Group(group));
        for (name, change) in changes {
            match change {
                ConfigChange::Set(value) => configs.insert(name.clone(), value.clone()),
                ConfigChange::Reset | ConfigChange::List(..) => configs.remove(name),
            };
        }

        let settings = ShareSettings::of(&configs);
        let Some(topic) = &settings.dead_letter_topic else {
            return Ok(());
        };
        if changes
            .iter()
            .any(|(name, _)| name == DEAD_LETTER_TOPIC.name)
        {
            self.admission
                .require(context, Operation::Write, Resource::topic(topic))?;
        }

        if settings.copies_records
            && let Ok(Ok(description)) = timeout(SHARE_LOOKUP_WAIT, self.describe(group)).await
        {
            let sources = description
                .partitions
                .iter()
                .filter_map(|it| self.locate(it.partition?).ok());
            for (source, _) in sources {
                // The client may not be allowed to learn the topic's name.
                let unnamed = |_| {
                    Denial(format!(
                        "{} lacks the permission `read` on a topic whose records the group would copy to {topic}: \
                         an administrator can grant it with `raftline acl create`",
                        context.principal
                    ))
                };
                self.admission
                    .require(context, Operation::Read, Resource::topic(&source.name))
                    .map_err(unnamed)?;
            }
        }

        Ok(())
    }
}
