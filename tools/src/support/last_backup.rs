//! Tells whether the last backup has a topic, for the question before a deletion.

use crate::support::global_options::GlobalOptions;
use crate::support::time::format_time;
use raftline_client::{Admin, BackupCallError};
use raftline_proto::backup_api::{BackupDescription, DescribeBackupRequest};
use tokio::time::timeout;

/// What the CLI could learn about the cluster's last backup.
pub(crate) enum LastBackup {
    Found(BackupDescription),
    /// The cluster has no bucket, or no backup yet.
    Missing,
    /// The request failed with this message: the user lacks `describe` on the cluster, or the bucket is failing.
    Failed(String),
    /// The answer is late, or the topic is unknown.
    Unknown,
}

impl LastBackup {
    /// Works like [`Self::remark`], for the topic that has this name now.
    pub(crate) async fn remark_on(&self, admin: &Admin, name: &str) -> String {
        match admin.describe_topic(name).await.map(|reply| reply.topic) {
            Ok(Some(topic)) => self.remark(&topic.id),
            Ok(None) | Err(_) => Self::Unknown.remark(""),
        }
    }

    /// Spends at most a quarter of `--timeout`.
    pub(crate) async fn fetch(common: &GlobalOptions, admin: &Admin) -> Self {
        let calls = admin.backup_calls();
        let request = DescribeBackupRequest::default();

        match timeout(common.timeout() / 4, calls.describe_backup(&request)).await {
            Ok(Ok(response)) => response.backup.map_or(Self::Unknown, Self::Found),
            Ok(Err(BackupCallError::Disabled(_) | BackupCallError::NotFound(_))) => Self::Missing,
            Ok(Err(error)) => Self::Failed(error.to_string()),
            Err(_) => Self::Unknown,
        }
    }

    /// Returns a sentence about the topic with this id. A name would also match a deleted topic's records.
    pub(crate) fn remark(&self, topic_id: &str) -> String {
        let backup = match self {
            Self::Found(backup) => backup,
            Self::Missing => return "The cluster has no backup.".to_owned(),
            Self::Failed(cause) => return format!("The backups could not be checked: {cause}."),
            Self::Unknown => return "The backups could not be checked.".to_owned(),
        };

        let topic = backup.topics.iter().find(|topic| topic.id == topic_id);
        let Some(topic) = topic.filter(|topic| topic.left_out.is_empty() || topic.offset_count > 0)
        else {
            return "The last backup does not have it.".to_owned();
        };
        let time = format_time(backup.time_ms);

        if !topic.left_out.is_empty() {
            format!("The last backup has only a part of it: {}.", topic.left_out)
        } else if backup.consistent {
            format!("The last backup has it as of {time}.")
        } else {
            format!("The last backup has it as of {time}, but is not consistent.")
        }
    }
}

/// Describes what the last backup has of one topic.
pub(crate) async fn remark_on(common: &GlobalOptions, admin: &Admin, name: &str) -> String {
    LastBackup::fetch(common, admin)
        .await
        .remark_on(admin, name)
        .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_proto::backup_api::BackupTopic;

    #[test]
    fn only_a_topic_with_its_records_counts_as_backed_up() {
        let topic = |id: &str, left_out: &str| BackupTopic {
            id: id.to_owned(),
            left_out: left_out.to_owned(),
            ..BackupTopic::default()
        };
        let backup = |consistent| {
            LastBackup::Found(BackupDescription {
                consistent,
                topics: vec![topic("a", ""), topic("b", "not uploaded")],
                ..BackupDescription::default()
            })
        };

        assert_eq!(
            backup(true).remark("a"),
            "The last backup has it as of 1970-01-01T00:00:00Z."
        );
        assert!(backup(false).remark("a").contains("not consistent"));

        for id in ["b", "c"] {
            assert_eq!(backup(true).remark(id), "The last backup does not have it.");
        }
    }
}
