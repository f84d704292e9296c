//! Finds the states and changes of the metadata with which a cut is not consistent.

use super::{Attempt, BackupHost, BackupOrder, NO_LEADER, has_groups};
use raftline_shard::controller::internal_topics::TRANSACTIONS;
use raftline_shard::image::{MetadataImage, TopicImage};
use raftline_shard::topic_configs::regions::RegionMap;

/// Returns a reason why a cut would fail now.
pub(super) fn find(
    host: &impl BackupHost,
    order: &BackupOrder<'_>,
    image: &MetadataImage,
) -> Option<String> {
    for topic in image.topics.iter() {
        if order.uploads(topic) && !RegionMap::of(&topic.configs).splits().is_empty() {
            return Some(split_cause(topic));
        }

        // The transaction coordinators are left out of backups, but must pause their commits.
        if !order.uploads(topic) && topic.name != TRANSACTIONS.name {
            continue;
        }

        let mut partitions = topic.partitions.iter();
        if let Some(index) = partitions
            .position(|partition| partition.is_recovering() || !host.has_leader(partition.group))
        {
            return Some(format!("partition {}-{index}: {NO_LEADER}", topic.name));
        }
    }

    None
}

impl<H: BackupHost> Attempt<'_, H> {
    /// Compares the metadata from before the groups' cuts, from before the other cuts, and from after all cuts.
    pub(super) fn check_overlaps(
        &mut self,
        first: &MetadataImage,
        middle: &MetadataImage,
        last: &MetadataImage,
    ) {
        for topic in last.topics.iter() {
            let name = &topic.name;
            let is_coordinator = has_groups(topic) || name == TRANSACTIONS.name;
            let earlier = if is_coordinator { first } else { middle };
            let regions = RegionMap::of(&topic.configs);

            let Some(before) = earlier.topics.get(topic.id) else {
                if is_coordinator || regions != RegionMap::even(1) {
                    self.add_cause(format!("topic {name} was created during the cut"));
                }
                continue;
            };

            if !self.order.uploads(topic) {
                continue;
            }

            if !self.order.uploads(before) || before.link != topic.link {
                self.add_cause(format!(
                    "the uploads or the link of topic {name} changed during the cut"
                ));
            }

            let has_changed = regions != RegionMap::of(&before.configs);
            if has_changed || !regions.splits().is_empty() {
                self.add_cause(split_cause(topic));
            }

            // The cut may have the target from before the keys arrived, and the source from after it deleted them.
            if has_changed && !self.is_joining(topic) {
                for partition in &topic.partitions {
                    self.faults.insert(
                        partition.group,
                        "the table's previous cut is used".to_owned(),
                    );
                }
            }
        }
    }

    /// Rejects the cuts whose offsets may have held other records by the time of their upload.
    pub(super) fn check_recoveries(&mut self, first: &MetadataImage, last: &MetadataImage) {
        let order = self.order;

        for topic in last.topics.iter().filter(|topic| order.uploads(topic)) {
            let before = first.topics.get(topic.id);

            for (index, partition) in topic.partitions.iter().enumerate() {
                let known = before.and_then(|before| before.partitions.get(index)?.recovery());
                if partition.recovery() != known {
                    self.faults.insert(
                        partition.group,
                        "an unsafe recovery overlapped the backup".to_owned(),
                    );
                }
            }
        }
    }
}

fn split_cause(topic: &TopicImage) -> String {
    format!("a region of table {} was being split", topic.name)
}
