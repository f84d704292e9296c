//! The requests about topics and partitions.

use super::Request;
use crate::error::{ClientError, KafkaCode};
use crate::limits::{BROKERS_MAX, HOST_BYTES_MAX};
use crate::types::{
    EpochEnd, EpochQuery, Metadata, OffsetKind, PartitionMetadata, TimedOffset, TopicMetadata,
    TopicPartition,
};
use crate::wire::{CONSUMER, Decoder, Encoder, NO_EPOCH, Result};
use raftline_collections::{CollectOrdered, Order};
use raftline_kafka::api::Api;
use raftline_kafka::error::ErrorCode;
use raftline_kafka::uuid::Uuid;
use raftline_proto::ids::{Offset, TopicId};
use raftline_proto::time::Timestamp;
use std::ops::RangeInclusive;

/// A request for the named topics, or for all topics.
pub(crate) struct GetMetadata<'a>(pub(crate) Option<&'a [String]>);

impl Request for GetMetadata<'_> {
    type Item = ();
    type Answer = Metadata;

    const API: Api = Api::Metadata;
    const NAME: &'static str = "Metadata";
    const VERSIONS: RangeInclusive<i16> = 7..=10;

    fn encode(&self, _: &[Self::Item], output: &mut Encoder) {
        match self.0 {
            None => output.size(None),
            Some(topics) => output.list(topics, |output, topic| {
                if output.version >= 10 {
                    output.uuid(Uuid::nil());
                }
                output.text(topic);
            }),
        }

        // A link must never create a topic on its source.
        output.i8(0);

        if output.version >= 8 {
            // The authorized operations: not the cluster's, but the topics'.
            output.i8(0);
            output.i8(1);
        }
    }

    fn decode(_: &[Self::Item], input: &mut Decoder<'_>) -> Result<Vec<Self::Answer>> {
        let _throttle = input.i32()?;
        let brokers = input.list(|input| {
            let id = input.i32()?;
            let address = address(input)?;
            let _rack = input.optional_text()?;
            Ok((id, address))
        })?;
        if brokers.len() > BROKERS_MAX {
            return Err(ClientError::Malformed(format!(
                "it lists more than {BROKERS_MAX} brokers"
            )));
        }

        let cluster_id = input.string()?;
        let _controller = input.i32()?;
        let topics = input.list(topic)?;
        if input.version >= 8 {
            let _cluster_operations = input.i32()?;
        }

        Ok(vec![Metadata {
            cluster_id,
            brokers: brokers.into_iter().collect_map(),
            topics,
        }])
    }
}

/// A request for one end of each partition.
pub(crate) struct ListOffsets(pub(crate) OffsetKind);

impl Request for ListOffsets {
    type Item = TopicPartition;
    type Answer = (TopicPartition, Result<Offset>);

    const API: Api = Api::ListOffsets;
    const NAME: &'static str = "ListOffsets";
    const VERSIONS: RangeInclusive<i16> = 4..=5;

    fn encode(&self, items: &[Self::Item], output: &mut Encoder) {
        let timestamp = match self.0 {
            OffsetKind::Earliest => -2,
            OffsetKind::HighWatermark | OffsetKind::LastStable => -1,
        };

        output.i32(CONSUMER);
        output.i8((self.0 == OffsetKind::LastStable).into());
        output.partitions(
            items,
            |partition| partition,
            |output, _| {
                output.i32(NO_EPOCH);
                output.i64(timestamp);
            },
        );
    }

    fn decode(_: &[Self::Item], input: &mut Decoder<'_>) -> Result<Vec<Self::Answer>> {
        let _throttle = input.i32()?;
        input.partitions(|input, topic| {
            let partition = input.partition(topic)?;
            let status = input.status()?;
            let _timestamp = input.i64()?;
            let offset = input.offset()?;
            let _epoch = input.epoch()?;

            let offset = offset.ok_or_else(|| ClientError::malformed("an offset is negative"));
            Ok((partition, status.and(offset)))
        })
    }
}

/// A request for the first offset that each partition's leader has on its own disk.
pub(crate) struct ListLocalStarts;

impl Request for ListLocalStarts {
    type Item = TopicPartition;
    type Answer = (TopicPartition, Result<Offset>);

    const API: Api = Api::ListOffsets;
    const NAME: &'static str = "ListOffsets";
    const VERSIONS: RangeInclusive<i16> = 8..=8;

    fn encode(&self, items: &[Self::Item], output: &mut Encoder) {
        output.i32(CONSUMER);
        output.i8(0);
        output.partitions(
            items,
            |partition| partition,
            |output, _| {
                output.i32(NO_EPOCH);
                output.i64(EARLIEST_LOCAL);
            },
        );
    }

    fn decode(items: &[Self::Item], input: &mut Decoder<'_>) -> Result<Vec<Self::Answer>> {
        ListOffsets::decode(items, input)
    }
}

/// A request for each partition's first record at or after a time.
pub(crate) struct SearchByTime;

impl Request for SearchByTime {
    type Item = (TopicPartition, Timestamp);
    type Answer = (TopicPartition, Result<Option<TimedOffset>>);

    const API: Api = Api::ListOffsets;
    const NAME: &'static str = "ListOffsets";
    const VERSIONS: RangeInclusive<i16> = 4..=5;

    fn encode(&self, items: &[Self::Item], output: &mut Encoder) {
        output.i32(CONSUMER);
        output.i8(0);
        output.partitions(
            items,
            |item| &item.0,
            |output, item| {
                output.i32(NO_EPOCH);
                // Negative values would ask for the log's ends.
                output.i64(item.1.get().max(0));
            },
        );
    }

    fn decode(_: &[Self::Item], input: &mut Decoder<'_>) -> Result<Vec<Self::Answer>> {
        let _throttle = input.i32()?;
        input.partitions(|input, topic| {
            let partition = input.partition(topic)?;
            let status = input.status()?;
            let timestamp = Timestamp(input.i64()?);
            let found = input
                .offset()?
                .map(|offset| TimedOffset { offset, timestamp });
            let _epoch = input.epoch()?;

            Ok((partition, status.map(|()| found)))
        })
    }
}

/// A request for the ends of leader epochs.
pub(crate) struct OffsetForLeaderEpoch;

impl Request for OffsetForLeaderEpoch {
    type Item = EpochQuery;
    type Answer = (TopicPartition, Result<Option<EpochEnd>>);

    const API: Api = Api::OffsetForLeaderEpoch;
    const NAME: &'static str = "OffsetForLeaderEpoch";
    const VERSIONS: RangeInclusive<i16> = 2..=3;

    fn encode(&self, items: &[Self::Item], output: &mut Encoder) {
        if output.version >= 3 {
            output.i32(CONSUMER);
        }

        output.partitions(
            items,
            |query| &query.partition,
            |output, query| {
                output.i32(query.current_leader_epoch.unwrap_or(NO_EPOCH));
                output.i32(query.epoch);
            },
        );
    }

    fn decode(_: &[Self::Item], input: &mut Decoder<'_>) -> Result<Vec<Self::Answer>> {
        let _throttle = input.i32()?;
        input.partitions(|input, topic| {
            let status = input.status()?;
            let partition = input.partition(topic)?;
            let epoch = input.i32()?;
            let end = input
                .offset()?
                .map(|end_offset| EpochEnd { epoch, end_offset });
            Ok((partition, status.map(|()| end)))
        })
    }
}

/// A request for the size of each of a broker's replicas.
pub(crate) struct DescribeLogDirs;

impl Request for DescribeLogDirs {
    type Item = ();
    type Answer = (TopicPartition, u64);

    const API: Api = Api::DescribeLogDirs;
    const NAME: &'static str = "DescribeLogDirs";
    const VERSIONS: RangeInclusive<i16> = 1..=3;

    fn encode(&self, _: &[Self::Item], output: &mut Encoder) {
        output.size(None);
    }

    fn decode(_: &[Self::Item], input: &mut Decoder<'_>) -> Result<Vec<Self::Answer>> {
        let _throttle = input.i32()?;
        if input.version >= 3 {
            input.status()??;
        }

        input.flat_list(|input| {
            // An offline directory has an error and no partitions.
            input.code()?;
            let _path = input.text()?;

            input.partitions(|input, topic| {
                let partition = input.partition(topic)?;
                let bytes = u64::try_from(input.i64()?).unwrap_or(0);
                let _lag = input.i64()?;
                let _is_future = input.i8()?;
                Ok((partition, bytes))
            })
        })
    }
}

/// Reads a host and a port as `host:port`.
pub(super) fn address(input: &mut Decoder<'_>) -> Result<String> {
    let host = input.string()?;
    let port = input.i32()?;
    if host.len() > HOST_BYTES_MAX || !host.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(ClientError::malformed("a broker's host name is invalid"));
    }

    if host.contains(':') && !host.starts_with('[') {
        Ok(format!("[{host}]:{port}"))
    } else {
        Ok(format!("{host}:{port}"))
    }
}

fn topic(input: &mut Decoder<'_>) -> Result<TopicMetadata> {
    let error = input.code()?;
    let name = input.string()?;
    let id = if input.version >= 10 {
        input.uuid()?.as_u128()
    } else {
        0
    };
    let is_internal = input.i8()? != 0;
    let mut partitions = input.list(partition)?;
    let authorized_operations = if input.version >= 8 {
        u32::try_from(input.i32()?).ok()
    } else {
        None
    };

    // A broker that is still receiving a new topic's metadata may know only some of the partitions.
    partitions.order_by_key(|partition| partition.index);
    let has_hole = partitions
        .iter()
        .zip(0..)
        .any(|(partition, index)| partition.index != index);
    if has_hole {
        partitions.clear();
    }
    let error = error.or(has_hole.then_some(KafkaCode(ErrorCode::LeaderNotAvailable.code())));

    Ok(TopicMetadata {
        name,
        id: (id != 0).then_some(TopicId(id)),
        error,
        is_internal,
        partitions,
        authorized_operations,
    })
}

fn partition(input: &mut Decoder<'_>) -> Result<PartitionMetadata> {
    // The only error that matters here is a missing leader, which the leader's id shows too.
    input.code()?;
    let index = input.index()?;
    let leader = Some(input.i32()?).filter(|leader| *leader >= 0);
    let leader_epoch = input.epoch()?;

    let mut count_brokers = || {
        input
            .values(|input| Ok(input.i32().map(drop)?))
            .map(|brokers| brokers.len())
    };
    let replica_count = count_brokers()?;
    let _in_sync = count_brokers()?;
    let _offline = count_brokers()?;

    Ok(PartitionMetadata {
        index,
        leader,
        leader_epoch,
        replica_count,
    })
}

/// The timestamp that asks for the local log start offset (KIP-405).
const EARLIEST_LOCAL: i64 = -4;
