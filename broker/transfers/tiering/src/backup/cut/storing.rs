//! Waits until the leaders have uploaded their cuts, and follows leader changes meanwhile.

use super::{Answer, Attempt, BackupHost, Interruption, NO_LEADER, Parts, Step, parts_of};
use crate::backup::PartitionBackup;
use crate::bucket::BucketError;
use crate::limits::{BACKUP_POLL_PAUSE, OBSTACLE_WAIT, STORE_WAIT};
use raftline_shard::controller::internal_topics::is_internal;
use raftline_shard::image::{MetadataImage, TopicImage};
use raftline_shard::topic_configs::machines::machine_of;
use raftline_shard::topic_configs::tables::is_table;
use std::collections::BTreeMap;

impl<H: BackupHost> Attempt<'_, H> {
    /// Stores the cuts. Returns the unfinished partitions, whose topics the backup leaves out.
    pub(super) async fn store(&mut self, image: &MetadataImage) -> Result<Parts, Interruption> {
        let joining = parts_of(image, |topic| {
            self.may_have_backlog(topic) && !is_internal(&topic.name)
        });
        let machines = parts_of(image, |topic| {
            is_table(&topic.configs) || machine_of(&topic.configs).is_some()
        });

        let mut waiting = self.parts_to_store(image);
        let mut silent_since = BTreeMap::new();
        let mut progress_at = self.host.now().monotonic;

        while !waiting.is_empty()
            && !self.has_failed()
            && (self.is_fallback || self.faults.is_empty())
        {
            let mut answers = self
                .host
                .ask(self.number, Step::Store, waiting.clone())
                .await;
            let now = self.host.now().monotonic;

            for (group, asked) in std::mem::take(&mut waiting) {
                let fault = match answers.remove(&group) {
                    Some(Answer::Done(part))
                        if part.cut != asked.cut && machines.contains_key(&group) =>
                    {
                        Some("the start of its log was deleted before the upload".to_owned())
                    }
                    Some(Answer::Done(part)) => {
                        self.parts.insert(group, part);
                        self.held.remove(&group);
                        progress_at = now;
                        continue;
                    }
                    Some(Answer::Pending) => {
                        silent_since.remove(&group);
                        let is_overdue =
                            now.since(progress_at) >= STORE_WAIT && !joining.contains_key(&group);
                        is_overdue.then(|| "its upload did not finish in time".to_owned())
                    }
                    Some(Answer::Failed(fault)) => Some(fault),
                    Some(Answer::BucketFailed(error)) => {
                        return Err(BucketError::Unavailable(error).into());
                    }
                    None => {
                        let silence = now.since(*silent_since.entry(group).or_insert(now));
                        (silence >= OBSTACLE_WAIT).then(|| NO_LEADER.to_owned())
                    }
                };

                if let Some(fault) = fault {
                    self.faults.insert(group, fault);
                } else {
                    waiting.insert(group, asked);
                }
            }

            let may_leave_out = now.since(progress_at) >= self.order.join_wait;
            if waiting.keys().all(|group| {
                may_leave_out && joining.contains_key(group) && !silent_since.contains_key(group)
            }) {
                break;
            }

            self.host.sleep(BACKUP_POLL_PAUSE).await;
        }

        Ok(waiting)
    }

    /// Returns whether the previous backup lacks the topic's records.
    pub(super) fn is_joining(&self, topic: &TopicImage) -> bool {
        let before = self
            .order
            .previous
            .and_then(|previous| previous.topics.get(&topic.id));
        before.is_none_or(|before| !before.is_restorable())
    }

    /// Returns whether the topic's first upload may take far longer than the interval between backups. A topic that is
    /// newer than the previous backup has no more to upload than any other.
    fn may_have_backlog(&self, topic: &TopicImage) -> bool {
        let previous = self.order.previous;
        let is_new = previous.is_some_and(|previous| !previous.topics.contains_key(&topic.id));

        self.is_joining(topic) && !is_new
    }

    fn parts_to_store(&self, image: &MetadataImage) -> Parts {
        let mut parts = Parts::new();

        for topic in image
            .topics
            .iter()
            .filter(|topic| self.order.uploads(topic))
        {
            for (index, partition) in (0..).zip(&topic.partitions) {
                if let Some(part) = self.parts.get(&partition.group)
                    && !part.cut.is_empty()
                    && !self.faults.contains_key(&partition.group)
                {
                    let previous = self
                        .order
                        .previous_part(topic, index)
                        .filter(|_| self.order.reuses_objects);
                    let manifest = previous.and_then(|previous| previous.manifest);
                    parts.insert(
                        partition.group,
                        PartitionBackup {
                            manifest,
                            ..part.clone()
                        },
                    );
                }
            }
        }

        parts
    }
}
