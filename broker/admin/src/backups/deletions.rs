//! Lets a topic be deleted only once a backup has its records, so that `topic restore` can undo the deletion.

use super::Backups;
use super::limits::{DELETION_SERIES_GAP, DELETION_WAIT, DELETION_WAIT_MIN, REQUESTS_AT_ONCE};
use crate::OperationError;
use futures_util::future::join_all;
use raftline_proto::ids::{GroupId, Offset};
use raftline_proto::time::Monotonic;
use raftline_services::cluster::{DeletionHook, Reason, Refused};
use raftline_services::inquiry::backups::{BackupInquiry, Packed, Purpose, StepAnswer};
use raftline_shard::controller::internal_topics::is_internal;
use raftline_shard::image::TopicImage;
use raftline_shard::limits::DELETION_BACKUP_LEVEL;
use raftline_shard::topic_configs::tiers::{TopicUploads, UploadMode, topic_uploads};
use raftline_tiering::backup::cut::{Answer, Step};
use raftline_tiering::backup::{PartitionBackup, catalog};
use raftline_tiering::limits::CUT_RETRY_PAUSE;
use std::ops::Range;
use std::sync::Arc;
use tokio::time::{sleep, timeout};

impl Backups {
    pub(super) fn intercept_deletions(self: &Arc<Self>) {
        // The reference is weak, because this service owns the cluster service.
        let service = Arc::downgrade(self);
        let hook: DeletionHook = Box::new(move |name, deadline| {
            let service = service.upgrade();
            Box::pin(async move {
                match service {
                    Some(service) => service.before_deletion(&name, deadline).await,
                    None => Err(refusal(&name, "the broker is shutting down")),
                }
            })
        });

        self.cluster.deletion_hook.get_or_init(|| hook);
    }

    async fn before_deletion(
        &self,
        name: &str,
        deadline: Option<Monotonic>,
    ) -> Result<(), Refused> {
        // A cluster keeps its bucket while its brokers run without the option by mistake.
        let state = self.tiering.backup_state();
        let has_bucket = state.bucket.is_some() || !state.options.is_empty();
        if !has_bucket || is_internal(name) {
            return Ok(());
        }

        // The controller would delete a topic that this broker has not heard of yet.
        if self.cluster.topic(name).is_none() {
            Box::pin(self.cluster.confirmed_image(deadline)).await?;
        }
        let Some(topic) = self.cluster.topic(name) else {
            return Ok(());
        };

        // Deleting an unfinished topic cancels its restore, and the backup still has its records.
        if !self.uploads_of(&topic).is_backed_up() || topic.running_restore().is_some() {
            return Ok(());
        }

        // The deletion itself needs a part of the client's time.
        let now = self.clock.monotonic();
        let wait = deadline.map_or(DELETION_WAIT, |deadline| deadline.since(now) * 3 / 4);

        let mut cause = "the backup is still running. Try again, with a longer timeout".to_owned();
        let attempts = async {
            loop {
                match Box::pin(self.back_up(&topic)).await {
                    Err(error) if error.is_temporary() => cause = error.to_string(),
                    outcome => return outcome,
                }
                sleep(CUT_RETRY_PAUSE).await;
            }
        };

        let outcome = timeout(wait.max(DELETION_WAIT_MIN), attempts).await;
        match outcome {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => Err(refusal(name, &error.to_string())),
            Err(_) => Err(refusal(name, &cause)),
        }
    }

    /// Succeeds once a backup has the records that the topic had at the call.
    async fn back_up(&self, topic: &TopicImage) -> Result<(), OperationError> {
        let logs = self.measure(topic).await?;
        if logs.iter().all(Range::is_empty) {
            return Ok(());
        }

        let purpose = if self.view.image().feature_level < DELETION_BACKUP_LEVEL {
            Purpose::Routine
        } else {
            Purpose::Deletion
        };

        // The operator has chosen not to upload the newest records.
        if self.uploads_of(topic).mode == UploadMode::Paused {
            return self.create_and_wait(purpose).await;
        }

        // A backup covers the whole cluster, so it also serves a retry, and the other topics of a long list.
        let now = self.clock.monotonic();
        let earlier = self.last_deletion_at.lock().replace(now);
        let is_in_series = earlier.is_some_and(|earlier| now.since(earlier) < DELETION_SERIES_GAP);
        if is_in_series && self.is_in_last_backup(topic, &logs).await? {
            return Ok(());
        }

        self.create_and_wait(purpose).await?;
        if self.is_in_last_backup(topic, &logs).await? {
            return Ok(());
        }

        Err(OperationError::Unavailable(
            "its upload has not finished. See `raftline bucket status`, and try again".to_owned(),
        ))
    }

    /// Returns the committed offsets of each partition.
    async fn measure(&self, topic: &TopicImage) -> Result<Vec<Range<Offset>>, OperationError> {
        let mut logs = Vec::new();

        for partitions in topic.partitions.chunks(REQUESTS_AT_ONCE) {
            let mut queries = Vec::new();
            for partition in partitions {
                queries.push(self.measure_partition(partition.group));
            }

            for offsets in join_all(queries).await {
                logs.push(offsets?);
            }
        }

        Ok(logs)
    }

    async fn measure_partition(&self, group: GroupId) -> Result<Range<Offset>, OperationError> {
        let part = Packed::new(|writer| PartitionBackup::default().encode(writer));
        let inquiry = BackupInquiry::Step {
            attempt: 0,
            step: Step::Measure,
            parts: vec![(group.0, part)],
        };

        let mut answers: Vec<(u64, StepAnswer)> = Box::pin(self.ask_leader(group, inquiry)).await?;
        match answers.pop().and_then(|(_, answer)| answer.decode()) {
            Some(Answer::Done(part)) => Ok(part.cut),
            Some(_) | None => Err(self.no_leader(group)),
        }
    }

    async fn is_in_last_backup(
        &self,
        topic: &TopicImage,
        logs: &[Range<Offset>],
    ) -> Result<bool, OperationError> {
        let (bucket, listing) = self.read_catalog().await?;
        let Some(last) = listing.backups().pop() else {
            return Ok(false);
        };

        let backup = catalog::load(&bucket, &last).await?;
        let Some(stored) = backup.topics.get(&topic.id) else {
            return Ok(false);
        };

        // A partition whose upload failed has no manifest, or that of an earlier backup.
        let mut parts = stored.partitions.iter();
        let is_complete = logs.iter().all(|log| {
            let part = parts.next();
            log.is_empty()
                || part.is_some_and(|part| part.manifest.is_some() && part.cut.end >= log.end)
        });
        Ok(is_complete)
    }

    fn uploads_of(&self, topic: &TopicImage) -> TopicUploads {
        let all_topics = self.tiering.backup_settings().all_topics;
        topic_uploads(&topic.name, &topic.configs, all_topics)
    }
}

fn refusal(name: &str, cause: &str) -> Refused {
    Refused {
        reason: Reason::InvalidRequest,
        text: format!(
            "topic {name} was not deleted, because no backup has all its records: {cause}. To delete it without a \
             backup, first run `raftline topic alter {name} -c raftline.backup=false`"
        ),
        leader: None,
    }
}
