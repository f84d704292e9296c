//! Reads one partition from its leaders in both clusters, as a `read_committed` consumer.

use super::limits::{FETCH_BYTES, FETCH_WAIT, PAGE_RECORDS_MAX, READ_ATTEMPTS_MAX};
use super::page::{Fetched, Side};
use crate::context::LinkContext;
use crate::missing::log_starts::{CopyStart, missing_offsets};
use raftline_admin::inspection::excerpts::Excerpt;
use raftline_admin::links::LinkError;
use raftline_kafka_client::{
    ClientError, Connection, ErrorCode, FetchPartition, FetchRequest, Isolation, OffsetKind,
    Source, TopicPartition,
};
use raftline_proto::ids::{GroupId, Offset, TopicId};
use raftline_proto::links::LinkRecord;
use raftline_proto::time::Timestamp;
use raftline_services::broker::Broker;
use raftline_services::inquiry::{BrowseFrom, Inquiry};
use raftline_shard::image::TopicImage;
use std::collections::BTreeMap;
use std::ops::Range;
use std::slice;
use std::sync::Arc;

pub(super) struct Logs<'a> {
    broker: &'a Broker,
    topic: &'a TopicImage,
    group: GroupId,
    source: Arc<Source>,
    source_id: Option<TopicId>,
    partition: TopicPartition,
    /// Missing if the source has no such partition, or no leader for it.
    connection: Option<Connection>,
}

impl<'a> Logs<'a> {
    pub(super) async fn open(
        context: &'a LinkContext,
        link: &LinkRecord,
        topic: &'a TopicImage,
        index: u32,
        group: GroupId,
    ) -> Result<Self, LinkError> {
        let source = context.source(link).map_err(source_failure)?;
        let mut metadata = source
            .metadata(Some(slice::from_ref(&topic.name)))
            .await
            .map_err(source_failure)?;
        let described = metadata.topics.pop().unwrap_or_default();
        if let Some(code) = described.error {
            return Err(source_failure(code));
        }

        let source_id = topic.link.as_ref().and_then(|link| link.source_id);
        if source_id
            .zip(described.id)
            .is_some_and(|(linked, current)| linked != current)
        {
            return Err(LinkError::Source(format!(
                "cannot compare topic {}: it was deleted and created again on the source",
                topic.name
            )));
        }

        let leader = described
            .partitions
            .get(index as usize)
            .and_then(|partition| partition.leader);
        let connection = match leader {
            Some(leader) => Some(
                source
                    .connect(leader)
                    .await
                    .map_err(source_failure)?
                    .without_fetch_session(),
            ),
            None => None,
        };

        let partition = TopicPartition::new(topic.name.as_str(), index);
        Ok(Self {
            broker: &context.broker,
            topic,
            group,
            source,
            source_id,
            partition,
            connection,
        })
    }

    /// Returns whether either side compacts the topic.
    pub(super) async fn is_compacted(&self) -> Result<bool, LinkError> {
        let compacts = |policy: &String| policy.contains("compact");
        if self.topic.configs.get(POLICY).is_some_and(compacts) {
            return Ok(true);
        }

        let configs = self
            .source
            .topic_configs(slice::from_ref(&self.topic.name))
            .await
            .map_err(source_failure)?;
        let entries = configs
            .into_values()
            .next()
            .transpose()
            .map_err(source_failure)?;
        Ok(entries
            .iter()
            .flatten()
            .any(|entry| entry.name == POLICY && entry.value.as_ref().is_some_and(compacts)))
    }

    /// Returns the copy's offsets from its log start to its last stable offset.
    pub(super) async fn target_offsets(&self) -> Result<Range<u64>, LinkError> {
        Ok(self.read_target(0, 1).await?.offsets)
    }

    /// Returns the source's first record below the copy's start that the copy should have.
    pub(super) async fn first_missing(
        &self,
        start: CopyStart,
        now: Timestamp,
    ) -> Result<Option<Offset>, LinkError> {
        let mut starts = BTreeMap::new();
        starts.insert(self.partition.clone(), start);

        let mut missing = missing_offsets(&self.source, &starts, now)
            .await
            .map_err(source_failure)?;

        let offsets = missing.remove(&self.partition).transpose();
        Ok(offsets.map_err(source_failure)?.map(|range| range.start))
    }

    pub(super) async fn source_offset(&mut self, kind: OffsetKind) -> Result<u64, LinkError> {
        let connection = self.connection.as_mut().ok_or_else(no_source_leader)?;
        let mut offsets = connection
            .list_offsets(slice::from_ref(&self.partition), kind)
            .await
            .map_err(source_failure)?;
        let offset = offsets
            .remove(&self.partition)
            .ok_or_else(no_source_leader)?;
        Ok(offset.map_err(source_failure)?.0)
    }

    /// Returns batches, a later log start, or nothing at the end of the log. The log must reach `required_end`.
    pub(super) async fn read(
        &mut self,
        side: Side,
        from: u64,
        required_end: u64,
    ) -> Result<Fetched, LinkError> {
        for _ in 0..READ_ATTEMPTS_MAX {
            let fetched = match side {
                Side::Source => self.read_source(from, required_end).await?,
                Side::Target => self.read_target(from, PAGE_RECORDS_MAX as u64).await?,
            };

            // Any other empty response says nothing about the records, so it must not count as their absence.
            let is_at_end = fetched.offsets == (from..from) && from >= required_end;
            if !fetched.buffers.is_empty() || fetched.offsets.start > from || is_at_end {
                return Ok(fetched);
            }
        }

        let log = match side {
            Side::Source => "source",
            Side::Target => "copy",
        };
        Err(LinkError::Unavailable(format!(
            "the {log} returned no records at offset {from}: try again"
        )))
    }

    async fn read_source(&mut self, from: u64, required_end: u64) -> Result<Fetched, LinkError> {
        // A fetch at the log's end would wait for new records.
        if from >= required_end && self.source_offset(OffsetKind::LastStable).await? == from {
            return Ok(Fetched {
                offsets: from..from,
                ..Fetched::default()
            });
        }

        let wanted = FetchPartition {
            partition: self.partition.clone(),
            topic_id: self.source_id,
            offset: Offset(from),
            current_leader_epoch: None,
            bytes_max: FETCH_BYTES,
        };
        let request = FetchRequest {
            partitions: vec![wanted],
            wait: FETCH_WAIT,
            bytes_max: FETCH_BYTES,
            isolation: Isolation::ReadCommitted,
        };
        let connection = self.connection.as_mut().ok_or_else(no_source_leader)?;
        let Some(fetched) = connection
            .fetch(&request)
            .await
            .map_err(source_failure)?
            .pop()
        else {
            return Ok(Fetched::default());
        };

        if let Some(code) = fetched.error {
            let start = self.source_offset(OffsetKind::Earliest).await?;
            if code != ErrorCode::OffsetOutOfRange || start <= from {
                return Err(source_failure(code));
            }

            let last_stable = self.source_offset(OffsetKind::LastStable).await?;
            return Ok(Fetched {
                offsets: start..last_stable,
                ..Fetched::default()
            });
        }

        let last_stable = fetched
            .last_stable
            .ok_or_else(|| source_failure(ErrorCode::OffsetNotAvailable))?;
        let records = Some(fetched.records).filter(|records| !records.is_empty());
        Ok(Fetched {
            offsets: from..last_stable.0,
            buffers: records.into_iter().collect(),
            aborted: fetched.aborted,
        })
    }

    /// Reads through the leader, which replaces markers and aborted batches with empty batches.
    async fn read_target(&self, from: u64, records_max: u64) -> Result<Fetched, LinkError> {
        let leader = self
            .broker
            .view
            .leader(self.group)
            .and_then(|known| known.leader)
            .ok_or_else(|| target_failure("the partition has no leader"))?;
        let inquiry = Inquiry::Excerpts {
            places: vec![(self.group.0, BrowseFrom::Offset(from))],
            records_max,
            only_committed: true,
        };
        let (mut excerpts, buffers): (Vec<Result<Excerpt, String>>, _) = self
            .broker
            .forwarder
            .inquire(leader, inquiry)
            .await
            .map_err(target_failure)?;

        let excerpt = excerpts
            .pop()
            .ok_or_else(|| target_failure("the leader's response is empty"))?;
        Ok(Fetched {
            offsets: excerpt.map_err(target_failure)?.offsets,
            buffers,
            aborted: Vec::new(),
        })
    }
}

fn source_failure(error: impl Into<ClientError>) -> LinkError {
    let error: ClientError = error.into();
    let message = format!("cannot read the source: {error}");

    // The caller can repeat the request with the same cursor after a leader change.
    if error.is_retriable() && error.code() != Some(ErrorCode::UnknownTopicOrPartition) {
        LinkError::Unavailable(message)
    } else {
        LinkError::Source(message)
    }
}

fn no_source_leader() -> LinkError {
    source_failure(ErrorCode::LeaderNotAvailable)
}

fn target_failure(cause: impl std::fmt::Display) -> LinkError {
    LinkError::Unavailable(format!("cannot read the copy: {cause}"))
}

const POLICY: &str = "cleanup.policy";
