//! The setting `notify-keyspace-events`. It is a config of the table's topic, so it holds on every broker and survives
//! restarts. The table's leader publishes the notifications like other messages.

use crate::session::{DENIED_BY_HOST, Refusal, Session};
use raftline_proto::access::Operation;
use raftline_services::cluster::TopicError;
use raftline_services::cluster::configs::{ConfigChange, ConfigOwner};
use raftline_services::request::{RequestContext, Work};
use raftline_shard::topic_configs::notifications::{NOTIFICATIONS, NotificationFlags};
use raftline_tables::redis::commands::Access;
use std::sync::Arc;

/// The setting's name in `CONFIG`.
pub(crate) const KEYSPACE_EVENTS: &str = "notify-keyspace-events";

impl Session {
    pub fn notification_flags(&self) -> NotificationFlags {
        self.existing_table()
            .map(|table| NotificationFlags::of(&table.topic.configs))
            .unwrap_or_default()
    }

    /// Changes the setting. Setting the current value needs no permission, because applications do that at each start.
    pub async fn set_notifications(&mut self, letters: &[u8]) -> Result<(), Refusal> {
        // A local command runs when it is queued, so `DISCARD` could not undo it.
        if self.transaction.is_open() {
            return Err("ERR Command not allowed inside a transaction".into());
        }

        let flags = NotificationFlags::parse(&String::from_utf8_lossy(letters))
            .map_err(|why| format!("ERR CONFIG SET failed, because {why}"))?;
        if flags == self.notification_flags() {
            return Ok(());
        }

        let broker = Arc::clone(&self.listener.broker);
        self.require(Operation::AlterConfigs)?;
        self.authorize(Access::Read).await?;

        let mut request = Arc::new(RequestContext {
            api: "RedisConfigSet",
            work: Work::Alter,
            ..RequestContext::clone(&self.context)
        });
        let admission = &broker.admission;
        let Ok(admitted) = admission.admit_after_throttle(&mut request).await else {
            return Err(DENIED_BY_HOST.into());
        };

        let table = self.table_name();
        let changes = vec![(NOTIFICATIONS.to_owned(), ConfigChange::Set(flags.text()))];
        let altering = broker
            .cluster
            .alter_configs(ConfigOwner::Topic(&table), changes, false);

        let Err(error) = admission.serve(&request, altering).await else {
            return Ok(());
        };
        admitted.count_error();

        Err(match error {
            TopicError::Refused(refused) => format!("ERR CONFIG SET failed: {}", refused.text),
            TopicError::Unknown | TopicError::MetadataStale | TopicError::Denied => {
                format!("ERR CONFIG SET failed, because the table {table} was not found. Try again")
            }
        })
    }
}
