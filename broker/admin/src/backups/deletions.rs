//! Takes a backup before an uploaded topic is deleted, so that `topic restore` can undo the deletion.

use super::Backups;
use super::limits::{DELETION_BACKOFF, DELETION_WAIT, POLL_WAIT};
use raftline_proto::time::Monotonic;
use raftline_services::cluster::DeletionHook;
use raftline_services::inquiry::backups::Purpose;
use raftline_shard::controller::internal_topics::is_internal;
use raftline_shard::topic_configs::tiers::topic_uploads;
use std::sync::Arc;
use tokio::time::timeout;

impl Backups {
    pub(super) fn intercept_deletions(self: &Arc<Self>) {
        // The reference is weak, because this service owns the cluster service.
        let service = Arc::downgrade(self);
        let hook: DeletionHook = Box::new(move |name, deadline| {
            let service = service.upgrade();
            Box::pin(async move {
                if let Some(service) = service {
                    service.before_deletion(&name, deadline).await;
                }
            })
        });

        self.cluster.deletion_hook.get_or_init(|| hook);
    }

    async fn before_deletion(&self, name: &str, deadline: Option<Monotonic>) {
        if self.destination().is_err() {
            return;
        }
        let Some(topic) = self.cluster.topic(name) else {
            return;
        };
        let uploads = topic_uploads(
            name,
            &topic.configs,
            self.tiering.backup_settings().all_topics,
        );
        if uploads.exclusion.is_some() || is_internal(name) {
            return;
        }

        // The deletion itself needs a part of the client's time.
        let now = self.clock.monotonic();
        let is_backing_off = now < *self.deletion_backoff_until.lock();
        let wait_max = if is_backing_off {
            POLL_WAIT
        } else {
            DELETION_WAIT
        };
        let wait = deadline.map_or(wait_max, |deadline| wait_max.min(deadline.since(now) / 2));

        let why = match timeout(wait, self.create_and_wait(Purpose::Routine)).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(_) => {
                if wait == DELETION_WAIT {
                    *self.deletion_backoff_until.lock() = self.clock.after(DELETION_BACKOFF);
                }
                "the backup did not finish in time".to_owned()
            }
        };

        tracing::warn!(
            topic = name,
            why,
            "deleting a topic without a final backup, so its newest records cannot be restored"
        );
    }
}
