//! Keeps retention from deleting the records and the offsets of an old backup as soon as the new cluster starts.

use super::Restore;
use raftline_proto::ids::GroupId;
use raftline_proto::time::Timestamp;
use raftline_shard::controller::internal_topics::is_internal;
use raftline_shard::image::TopicImage;
use raftline_shard::topic_configs::Settings;
use std::collections::BTreeMap;
use std::sync::Arc;

impl Restore {
    /// Returns the highest timestamp before `now` in the copied data directories, which estimates their time.
    #[must_use]
    pub fn newest_record(&self, now: Timestamp) -> Option<Timestamp> {
        self.partitions
            .iter()
            .filter_map(|partition| partition.source.as_ref()?.newest)
            .filter(|time| (Timestamp(0)..=now).contains(time))
            .max()
    }

    /// Starts the retention of committed offsets again at `now`. Also sets `retention.ms=-1` for each topic that has
    /// records, if the backup is older than its retention. Returns those topics with their former `retention.ms`.
    pub fn lift_retention(
        &mut self,
        backup_time: Timestamp,
        now: Timestamp,
        has_records: impl Fn(GroupId) -> bool,
    ) -> BTreeMap<String, i64> {
        Arc::make_mut(&mut self.image.backups).restored_at = Some(now);

        let age_ms = now.0.saturating_sub(backup_time.0);
        let mut lifted = BTreeMap::new();

        for topic in self.image.topics.clone().iter() {
            let Some(retention_ms) = Settings::of(&topic.configs).retention_ms else {
                continue;
            };
            let is_empty = !topic
                .partitions
                .iter()
                .any(|partition| has_records(partition.group));
            if retention_ms > age_ms || is_empty || is_internal(&topic.name) {
                continue;
            }

            let mut changed = TopicImage::clone(topic);
            changed
                .configs
                .insert(RETENTION_MS.to_owned(), "-1".to_owned());
            changed.inherited.remove(RETENTION_MS);

            self.image.topics.insert(Arc::new(changed));
            lifted.insert(topic.name.clone(), retention_ms);
        }

        lifted
    }
}

const RETENTION_MS: &str = "retention.ms";
