//! Announces the upload that begins when a finalized upgrade adds all topics to the backups.

use crate::support::global_options::GlobalOptions;
use crate::support::output::{bytes, counted};
use crate::topics::topic::usage::TopicUsage;
use raftline_client::Admin;
use raftline_proto::backup_api::{BackupSettings, DescribeBackupSettingsRequest};
use raftline_shard::topic_configs::tiers::{Exclusion, topic_uploads};
use serde::Serialize;
use tokio::time::timeout;

/// The topics that backups leave out only because nobody has selected them.
#[derive(Serialize)]
pub(crate) struct FirstUpload {
    topics: usize,
    /// The size of one replica of each topic. `None` if a leader did not report one.
    bytes: Option<u64>,
}

impl FirstUpload {
    /// Returns `None` without a bucket, without such topics, and if the cluster's choice of topics is stored.
    pub(crate) async fn measure(common: &GlobalOptions, admin: &Admin) -> Option<Self> {
        let settings = settings(common, admin).await?;
        if settings.all_topics || settings.all_topics_stored {
            return None;
        }

        let mut metadata = admin.overview(Vec::new()).await.ok()?;
        metadata.topics.retain(|topic| {
            topic_uploads(&topic.name, &topic.configs, false).exclusion
                == Some(Exclusion::NotSelected)
        });
        if metadata.topics.is_empty() {
            return None;
        }

        let usage = TopicUsage::fetch(common, admin, &metadata).await;
        Some(Self {
            topics: metadata.topics.len(),
            bytes: metadata.topics.iter().map(|topic| usage.bytes(topic)).sum(),
        })
    }

    /// Returns false if the cluster still leaves the topics out, because its brokers' options say so.
    pub(crate) async fn has_begun(common: &GlobalOptions, admin: &Admin) -> bool {
        let settings = settings(common, admin).await;
        settings.is_none_or(|settings| settings.all_topics)
    }

    /// Describes the upload before the upgrade is finalized.
    pub(crate) fn preview(&self) -> String {
        format!(
            "Finalizing adds {} to the backups, and uploads {} to the bucket, unless the brokers set \
             backup-all-topics to false.\n{OPT_OUT}\n",
            counted(self.topics, "topic"),
            self.size()
        )
    }

    /// Describes the upload once it has begun.
    pub(crate) fn announcement(&self) -> String {
        format!(
            "Backups now include {} more. The brokers upload {} to the bucket; see `raftline bucket status`.\n\
             {OPT_OUT}\n",
            counted(self.topics, "topic"),
            self.size()
        )
    }

    fn size(&self) -> String {
        match self.bytes {
            Some(size) => format!("about {}", bytes(size)),
            None => "all their records".to_owned(),
        }
    }
}

async fn settings(common: &GlobalOptions, admin: &Admin) -> Option<BackupSettings> {
    let calls = admin.backup_calls();
    let request = DescribeBackupSettingsRequest {};

    timeout(
        common.timeout() / 4,
        calls.describe_backup_settings(&request),
    )
    .await
    .ok()?
    .ok()
}

const OPT_OUT: &str = "To leave a topic out, set its config raftline.backup=false. To leave all these out, run \
    `raftline backup configure --all-topics false`.";
