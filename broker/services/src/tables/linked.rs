//! Checks that the copy of a table is complete enough to leave its link.

use super::Tables;
use raftline_proto::redis::UsageRequest as RegionUsageRequest;
use raftline_proto::table::UsageRequest;
use raftline_shard::image::TopicImage;
use raftline_shard::topic_configs::tables::TableKind;
use raftline_tables::{redis, tables};
use std::time::Duration;

/// The failure to find a replica whose state matches a linked table's last checksum.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the copy of table {table} could not be confirmed as complete. It is still being copied or loaded, has no \
     leader, or lacks records. Check `raftline cluster health`, and try again when the link has caught up. If \
     this persists and the source is available, delete the copy, so that the link copies it again"
)]
pub struct LinkedTableError {
    pub table: String,
}

impl Tables {
    /// Checks that a linked table matches its last summary at the end of its committed log. Other topics pass.
    ///
    /// # Errors
    /// Fails if no replica confirms that within the timeout of a table request.
    pub async fn check_linked(&self, topic: &TopicImage) -> Result<(), LinkedTableError> {
        let (Some(kind), Some(partition)) =
            (TableKind::of(&topic.configs), topic.partitions.first())
        else {
            return Ok(());
        };

        // A replica answers a linearizable read only from an exact state that has all committed records.
        let group = partition.group;
        let answer = if kind.is_redis() {
            let request = redis::Operation::Usage(RegionUsageRequest { linearizable: true });
            self.regions
                .ask(group, request, None, Duration::ZERO)
                .await
                .map(drop)
        } else {
            let request = tables::Operation::Usage(UsageRequest { linearizable: true }).into();
            self.etcd
                .ask(group, request, None, Duration::ZERO)
                .await
                .map(drop)
        };

        answer.map_err(|_| LinkedTableError {
            table: topic.name.clone(),
        })
    }
}
