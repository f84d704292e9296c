//! Ends the cuts of topics with `remote.log.copy.disable=true` at their last uploaded record.

use super::{Attempt, BackupHost, NO_LEADER, without_records};
use crate::limits::INSPECTIONS_AT_ONCE;
use futures_util::future::join_all;
use raftline_shard::image::{MetadataImage, TopicImage};
use raftline_shard::topic_configs::machines::machine_of;
use raftline_shard::topic_configs::tiers::Exclusion;

impl<H: BackupHost> Attempt<'_, H> {
    /// Shortens these cuts, so that storing them uploads no record.
    pub(super) async fn limit_paused_topics(&mut self, image: &MetadataImage) {
        for topic in image.topics.iter() {
            if self.order.selection(topic).exclusion == Some(Exclusion::CopyDisabled) {
                self.limit_topic(topic).await;
            }
        }
    }

    async fn limit_topic(&mut self, topic: &TopicImage) {
        let host = self.host;
        let mut ends = Vec::new();
        for partitions in topic.partitions.chunks(INSPECTIONS_AT_ONCE) {
            let mut queries = Vec::new();
            for partition in partitions {
                queries.push(host.uploaded_up_to(partition.group));
            }
            ends.extend(join_all(queries).await);
        }

        for (partition, end) in topic.partitions.iter().zip(ends) {
            let Some(part) = self.parts.get_mut(&partition.group) else {
                continue;
            };
            let Some(end) = end else {
                self.faults.insert(partition.group, NO_LEADER.to_owned());
                continue;
            };
            if end >= part.cut.end || part.cut.is_empty() {
                continue;
            }

            // The log of a state machine may start after the last snapshot that is uploaded.
            let whole = part.cut.end.since(part.cut.start);
            if end <= part.cut.start || machine_of(&topic.configs).is_some() {
                *part = without_records(part.clone());
            } else {
                part.cut.end = end;
            }

            let kept = part.cut.end.since(part.cut.start);
            *self.missing_offsets.entry(topic.id).or_default() += whole - kept;
        }
    }
}
