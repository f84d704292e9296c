//! Finds the offsets at which share groups resume.
//!
//! Kafka stores each acknowledgement with the start offset from before it, and reports that stored offset. A group
//! that has finished every record would therefore repeat its last ones. Only its lag of zero shows that it has finished.

use super::{Source, routes};
use crate::messages::groups::{DescribeShareGroupOffsets, ShareStart};
use crate::types::{OffsetKind, Outcomes, TopicPartition};
use crate::wire::Result;
use raftline_collections::CollectOrdered;
use raftline_proto::ids::Offset;
use std::collections::BTreeSet;

impl Source {
    /// Returns, for each share group and partition, an offset below which the group has finished every record.
    pub async fn share_offsets(
        &self,
        groups: &[String],
    ) -> Result<Outcomes<String, Vec<(TopicPartition, Offset)>>> {
        let mut starts = self.share_starts(groups).await?;
        let drained: BTreeSet<_> = starts
            .values()
            .flatten()
            .flatten()
            .filter(|start| start.is_drained)
            .map(|start| start.partition.clone())
            .collect_set();

        let mut ends = Outcomes::new();
        if !drained.is_empty() {
            ends = self
                .list_offsets(&Vec::from_iter(drained), OffsetKind::LastStable)
                .await?;

            // The lags must be newer than the ends. Otherwise a record that arrived in between would be skipped.
            drop(starts);
            starts = self.share_starts(groups).await?;
        }

        let resumed = |start: ShareStart| match ends.get(&start.partition) {
            Some(Ok(end)) if start.is_drained => (start.partition, start.offset.max(*end)),
            Some(_) | None => (start.partition, start.offset),
        };
        Ok(starts
            .into_iter()
            .map(|(group, starts)| {
                (
                    group,
                    starts.map(|starts| starts.into_iter().map(resumed).collect()),
                )
            })
            .collect_map())
    }

    async fn share_starts(&self, groups: &[String]) -> Result<Outcomes<String, Vec<ShareStart>>> {
        routes::ask_owners(&self.pool, &DescribeShareGroupOffsets, groups, |group| {
            group
        })
        .await
    }
}
