//! Reads a topic's committed offsets from the backup of `__consumer_offsets`, and commits them for the new topic.

use super::{TopicRestores, unavailable, unreadable};
use crate::OperationError;
use bytes::Bytes;
use raftline_coordinators::consumer_groups::codec::old_formats;
use raftline_coordinators::consumer_groups::record::{GroupRecord, OffsetValue};
use raftline_coordinators::consumer_groups::types::{
    CommitOffset, GroupError, GroupRequest, GroupResponse, OffsetCopy, OffsetFetch, TopicPartition,
};
use raftline_proto::batch::{self, BatchHeader};
use raftline_proto::ids::PartitionIndex;
use raftline_proto::limits::BATCH_DECOMPRESSED_BYTES_MAX;
use raftline_proto::links::TopicRestore;
use raftline_shard::controller::internal_topics::GROUPS;
use raftline_tiering::backup::PartitionBackup;
use raftline_tiering::folder::Folder;
use raftline_tiering::reader::RemoteLog;
use std::collections::BTreeMap;

/// One topic's offsets by group and partition. A coordinator once held all of them in memory.
type GroupOffsets = BTreeMap<String, BTreeMap<i32, OffsetValue>>;

impl TopicRestores {
    pub(super) async fn restore_groups(
        &self,
        name: &str,
        restore: &TopicRestore,
    ) -> Result<(), OperationError> {
        let backup = self.load_backup(restore).await?;
        let logs = backup
            .topics
            .iter()
            .find(|(_, topic)| topic.name == GROUPS.name);
        let Some(((id, logs), source)) = logs.zip(backup.topics.get(&restore.source)) else {
            return Ok(());
        };

        for (index, partition) in (0..).zip(&logs.partitions) {
            let folder = Folder {
                topic: *id,
                partition: PartitionIndex(index),
            };
            for (group, offsets) in self.read_offsets(folder, partition, &source.name).await? {
                self.commit_offsets(&group, offsets, name, restore).await?;
            }
        }
        Ok(())
    }

    async fn read_offsets(
        &self,
        folder: Folder,
        partition: &PartitionBackup,
        topic: &str,
    ) -> Result<GroupOffsets, OperationError> {
        let mut offsets = GroupOffsets::new();
        let Some(chunk) = partition.manifest else {
            return Ok(offsets);
        };

        let chunks = self.chunks()?;
        let log = RemoteLog {
            source: &chunks,
            folder,
        };
        let manifest = log.manifest(chunk).await?;

        let mut from = partition.cut.start;
        loop {
            let batches = log.batches(&manifest, from..partition.cut.end).await?;
            let Some((last, _)) = batches.last() else {
                return Ok(offsets);
            };
            from = last.next_offset();

            let topic = topic.to_owned();
            offsets = self
                .on_pool(move || replay(offsets, &batches, &topic))
                .await?;
        }
    }

    /// Skips a group that has members, and the partitions for which the group already has an offset.
    async fn commit_offsets(
        &self,
        group: &str,
        mut offsets: BTreeMap<i32, OffsetValue>,
        topic: &str,
        restore: &TopicRestore,
    ) -> Result<(), OperationError> {
        let failure = |cause: GroupError| {
            OperationError::Unavailable(format!("group {group} rejects its offsets: {cause}"))
        };
        let fetch = OffsetFetch {
            group: group.to_owned(),
            member_id: None,
            member_epoch: -1,
            partitions: None,
            require_stable: false,
        };
        let answer = self.ask(GroupRequest::OffsetFetch(fetch)).await?;
        if let Ok(GroupResponse::Offsets(existing)) = answer {
            for fetched in existing {
                if fetched.topic_partition.topic == topic && fetched.offset >= 0 {
                    offsets.remove(&fetched.topic_partition.partition);
                }
            }
        }

        let mut copy = OffsetCopy {
            group: group.to_owned(),
            offsets: Vec::new(),
        };
        for (partition, restored) in (0..).zip(&restore.offsets) {
            if let Some(value) = offsets.remove(&partition)
                && value.offset >= 0
            {
                let commit = CommitOffset {
                    topic_partition: TopicPartition {
                        topic: topic.to_owned(),
                        partition,
                    },
                    offset: value.offset.min(restored.end.0.cast_signed()),
                    leader_epoch: -1,
                    metadata: value.metadata,
                };
                copy.offsets.push((commit, -1));
            }
        }
        if copy.offsets.is_empty() || self.broker.shares.exists(group).await {
            return Ok(());
        }

        match self.ask(GroupRequest::OffsetCopy(copy)).await? {
            Ok(GroupResponse::Partitions(outcomes)) => {
                let error = outcomes.into_iter().find_map(|outcome| outcome.error);
                error.map(failure).map_or(Ok(()), Err)
            }
            Ok(_) => Err(unavailable(
                "a group's coordinator sent an unexpected response",
            )),
            Err(GroupError::UnknownMemberId) => {
                tracing::warn!(
                    topic,
                    group,
                    "a group's offsets were not restored, because it has members"
                );
                Ok(())
            }
            Err(cause) => Err(failure(cause)),
        }
    }

    async fn ask(
        &self,
        request: GroupRequest,
    ) -> Result<Result<GroupResponse, GroupError>, OperationError> {
        let router = &self.broker.group_router;
        let reply = Box::pin(router.ask_group_coordinator(request, None)).await?;
        Ok(reply.answer)
    }
}

fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Vec<GroupRecord>, OperationError> {
    if old_formats::is_old(key) {
        old_formats::decode(key, value).map_err(unreadable)
    } else {
        Ok(vec![GroupRecord::decode(key, value).map_err(unreadable)?])
    }
}

/// Applies the records that concern the topic `name`. The offsets of open transactions do not count.
fn replay(
    mut offsets: GroupOffsets,
    batches: &[(BatchHeader, Bytes)],
    name: &str,
) -> Result<GroupOffsets, OperationError> {
    for (header, bytes) in batches {
        if header.attributes.is_control() {
            continue;
        }

        let mut records = Vec::new();
        let mut outcome = Ok(());
        let scanned = batch::scan(bytes, BATCH_DECOMPRESSED_BYTES_MAX, &mut |_, record| {
            match decode(record.key.unwrap_or_default(), record.value) {
                Ok(decoded) => records.extend(decoded),
                Err(error) => outcome = Err(error),
            }
            Ok(())
        });
        scanned.result.map_err(unreadable)?;
        outcome?;

        for record in records {
            if let GroupRecord::Offset {
                group,
                topic,
                partition,
                value,
            } = record
                && topic == name
            {
                let partitions = offsets.entry(group).or_default();
                match value {
                    Some(value) => partitions.insert(partition, value),
                    None => partitions.remove(&partition),
                };
            }
        }
    }

    offsets.retain(|_, partitions| !partitions.is_empty());
    Ok(offsets)
}
