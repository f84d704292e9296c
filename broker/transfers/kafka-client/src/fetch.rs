//! Fetch requests and responses within an incremental fetch session (KIP-227).

use crate::error::ClientError;
use crate::limits::{FETCH_HEADER_BYTES, FETCH_PARTITION_BYTES, THROTTLE_MAX};
use crate::types::{
    AbortedTransaction, FetchPartition, FetchRequest, FetchedPartition, Isolation, TopicPartition,
};
use crate::wire::{CONSUMER, Decoder, Encoder, NO_EPOCH, Result};
use raftline_collections::Order;
use raftline_kafka::error::ErrorCode;
use raftline_kafka::uuid::Uuid;
use raftline_proto::ids::TopicId;
use raftline_proto::limits::BATCH_BYTES_MAX;
use std::collections::{BTreeMap, HashMap};
use std::mem;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

/// The partitions that the broker remembers from earlier fetches.
#[derive(Default)]
pub(crate) struct FetchSession {
    /// On the wire, 0 means that the broker keeps no session.
    id: i32,
    /// The next request's epoch. A request with epoch 0 lists all partitions, and replaces the session.
    epoch: i32,
    version: i16,
    pub(crate) is_disabled: bool,
    /// The number of the current fetch, from 1.
    round: u64,
    members: HashMap<TopicPartition, Member>,
    names: BTreeMap<TopicId, Arc<str>>,
    /// The time for which the broker ignores the connection because of a quota.
    pub(crate) throttle: Duration,
}

/// A partition, with the last rounds in which it was requested, was in the response, and had records.
struct Member {
    sent: FetchPartition,
    wanted_in: u64,
    answered_in: u64,
    served_in: u64,
}

impl FetchSession {
    /// Returns the versions that can express the request. Version 10 is the first that returns Zstandard batches.
    pub(crate) fn versions(request: &FetchRequest) -> RangeInclusive<i16> {
        let has_ids = request
            .partitions
            .iter()
            .all(|wanted| wanted.topic_id.is_some());
        10..=if has_ids { IDS_FROM } else { IDS_FROM - 1 }
    }

    pub(crate) const fn restart(&mut self) {
        self.epoch = 0;
    }

    pub(crate) fn header_bytes_max(&self) -> usize {
        FETCH_HEADER_BYTES + self.members.len() * FETCH_PARTITION_BYTES
    }

    pub(crate) fn frame_bytes_max(&self, request: &FetchRequest) -> usize {
        request.bytes_max.max(BATCH_BYTES_MAX) as usize + self.header_bytes_max()
    }

    pub(crate) fn encode(&mut self, request: &FetchRequest, output: &mut Encoder) {
        if mem::replace(&mut self.version, output.version) != output.version {
            self.restart();
        }
        let (changed, forgotten) = self.update(request);

        let bytes_min = 1;
        output.i32(CONSUMER);
        output.number(request.wait.as_millis());
        output.i32(bytes_min);
        output.number(request.bytes_max);
        output.i8((request.isolation == Isolation::ReadCommitted).into());
        output.i32(self.id);
        output.i32(if self.is_disabled { -1 } else { self.epoch });

        encode_topics(output, &changed, encode_partition);
        encode_topics(output, &forgotten, |output, wanted| {
            output.number(wanted.partition.index)
        });

        if output.version >= 11 {
            // Without a rack, the leader does not redirect to a follower.
            output.text("");
        }
    }

    pub(crate) fn decode(&mut self, input: &mut Decoder<'_>) -> Result<Vec<FetchedPartition>> {
        let throttle_ms = u64::try_from(input.i32()?).unwrap_or(0);
        self.throttle = Duration::from_millis(throttle_ms).min(THROTTLE_MAX);
        let error = input.code()?;
        let id = input.i32()?;
        let partitions = input.flat_list(|input| self.decode_topic(input))?;

        if let Some(code) = error {
            // A request without a session cannot lose one. Hiding that error would make the caller spin.
            let had_session = mem::take(&mut self.id) != 0;
            self.restart();

            let is_lost = had_session && SESSION_ERRORS.iter().any(|lost| code == *lost);
            return if is_lost {
                Ok(Vec::new())
            } else {
                Err(code.into())
            };
        }

        self.id = id;
        self.epoch = if id == 0 || self.is_disabled {
            0
        } else {
            self.epoch.checked_add(1).unwrap_or(1)
        };
        Ok(partitions)
    }

    /// Records the wanted partitions. Returns those to send, and those that the broker must forget.
    fn update(&mut self, request: &FetchRequest) -> (Vec<FetchPartition>, Vec<FetchPartition>) {
        self.round += 1;

        let mut changed = Vec::new();
        for wanted in &request.partitions {
            let member = self
                .members
                .entry(wanted.partition.clone())
                .or_insert_with(|| {
                    changed.push(wanted.clone());
                    Member {
                        sent: wanted.clone(),
                        wanted_in: 0,
                        answered_in: 0,
                        served_in: 0,
                    }
                });
            member.wanted_in = self.round;

            if member.sent.topic_id != wanted.topic_id {
                self.epoch = 0;
            }
            if member.sent != *wanted {
                member.sent = wanted.clone();
                changed.push(wanted.clone());
            }
        }

        let unwanted = self
            .members
            .extract_if(|_, member| member.wanted_in != self.round);
        let mut forgotten: Vec<_> = unwanted.map(|(_, member)| member.sent).collect();
        forgotten.order_by(|left, right| left.partition.cmp(&right.partition));

        self.names.clear();
        for wanted in &request.partitions {
            if let Some(id) = wanted.topic_id {
                self.names
                    .entry(id)
                    .or_insert_with(|| Arc::clone(&wanted.partition.topic));
            }
        }

        if self.epoch != 0 {
            return (changed, forgotten);
        }

        // A broker without a session fills its response in request order. A fixed order would starve the last partitions.
        let mut all: Vec<_> = request
            .partitions
            .iter()
            .map(|wanted| (self.members[&wanted.partition].served_in, wanted))
            .collect();
        all.order_by_key(|(served_in, _)| *served_in);

        let all = all.into_iter().map(|(_, wanted)| wanted.clone()).collect();
        (all, Vec::new())
    }

    fn decode_topic(&mut self, input: &mut Decoder<'_>) -> Result<Vec<FetchedPartition>> {
        let unrequested =
            || ClientError::malformed("a fetched partition is repeated, or was not requested");
        let topic = if input.version >= IDS_FROM {
            let id = TopicId(input.uuid()?.as_u128());
            Arc::clone(self.names.get(&id).ok_or_else(unrequested)?)
        } else {
            input.string()?.into()
        };

        input.list(|input| {
            let fetched = decode_partition(input, &topic)?;
            let member = self
                .members
                .get_mut(&fetched.partition)
                .ok_or_else(unrequested)?;
            if mem::replace(&mut member.answered_in, self.round) == self.round {
                return Err(unrequested());
            }

            if has_whole_batch(&fetched.records) {
                member.served_in = self.round;
            }
            Ok(fetched)
        })
    }
}

fn has_whole_batch(records: &bytes::Bytes) -> bool {
    matches!(raftline_proto::batch::next(records), Some(Ok(_)))
}

fn encode_topics(
    output: &mut Encoder,
    partitions: &[FetchPartition],
    write: fn(&mut Encoder, &FetchPartition),
) {
    let topics: Vec<_> = partitions
        .chunk_by(|left, right| {
            left.partition.topic == right.partition.topic && left.topic_id == right.topic_id
        })
        .collect();

    output.list(&topics, |output, partitions| {
        match partitions[0].topic_id {
            Some(id) if output.version >= IDS_FROM => output.uuid(Uuid::from_u128(id.0)),
            _ => output.text(&partitions[0].partition.topic),
        }

        output.size(Some(partitions.len()));
        for wanted in *partitions {
            write(output, wanted);
        }
    });
}

fn encode_partition(output: &mut Encoder, wanted: &FetchPartition) {
    output.number(wanted.partition.index);
    output.i32(wanted.current_leader_epoch.unwrap_or(NO_EPOCH));
    output.i64(i64::try_from(wanted.offset.0).unwrap_or(i64::MAX));

    // Only followers send their last fetched epoch and their log start offset.
    if output.version >= 12 {
        output.i32(NO_EPOCH);
    }
    output.i64(-1);

    output.number(wanted.bytes_max);
    output.no_tags();
}

fn decode_partition(input: &mut Decoder<'_>, topic: &Arc<str>) -> Result<FetchedPartition> {
    let partition = input.partition(topic)?;
    let error = input.code()?;
    let high_watermark = input.offset()?;
    let last_stable = input.offset()?;
    let log_start = input.offset()?;

    let aborted = input.list(|input| {
        let producer_id = input.i64()?;
        let first_offset = input
            .offset()?
            .ok_or_else(|| ClientError::malformed("an offset is negative"))?;
        Ok(AbortedTransaction {
            producer_id,
            first_offset,
        })
    })?;
    if input.version >= 11 {
        let _preferred_replica = input.i32()?;
    }

    let records = input.optional_bytes()?.unwrap_or_default();
    Ok(FetchedPartition {
        partition,
        error,
        high_watermark,
        last_stable,
        log_start,
        aborted,
        records,
    })
}

/// The first version that names topics by id.
const IDS_FROM: i16 = 13;

const SESSION_ERRORS: [ErrorCode; 3] = [
    ErrorCode::FetchSessionIdNotFound,
    ErrorCode::InvalidFetchSessionEpoch,
    ErrorCode::FetchSessionTopicIdError,
];
