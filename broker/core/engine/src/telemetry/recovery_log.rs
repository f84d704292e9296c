//! Logs a warning for each unsafe recovery, in which an operator restarts a Raft group that has lost its majority.

use raftline_proto::metadata::UnsafeRecovery;
use raftline_shard::image::MetadataImage;

/// Logs the unsafe recoveries that the metadata `image` lists and the earlier metadata `before` does not. A broker that
/// was down during a recovery logs it on catching up. Every startup also logs the latest recovery of each Raft group
/// again.
pub(crate) fn log_recoveries(before: &MetadataImage, image: &MetadataImage) {
    if image.recoveries > before.recoveries {
        tracing::warn!(
            event_type = "unsafe_recovery",
            epoch = image.recoveries,
            "unsafe recovery: the metadata was recovered without a majority of its replicas, so recent \
             metadata changes may be lost. Check that recent changes to topics, configs, users and ACLs \
             are still there"
        );
    }

    for topic in image
        .topics
        .changed_since(&before.topics)
        .into_iter()
        .filter_map(|id| image.topics.get(id))
    {
        for (index, partition) in topic.partitions.iter().enumerate() {
            let Some(UnsafeRecovery { epoch, .. }) = partition.recovery() else {
                continue;
            };

            let known = before
                .topics
                .get(topic.id)
                .and_then(|known| known.partitions.get(index)?.recovery());

            if known.is_none_or(|known| known.epoch < epoch) {
                let partition = format!("{}/{index}", topic.name);
                tracing::warn!(
                    event_type = "unsafe_recovery",
                    partition,
                    epoch,
                    "unsafe recovery: the partition was recovered without a majority of its replicas, so \
                     acknowledged records may be lost. Check whether its latest records need to be \
                     produced again"
                );
            }
        }
    }
}
