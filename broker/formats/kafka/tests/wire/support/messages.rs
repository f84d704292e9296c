//! Generates random Produce and Fetch requests with the types of the `kafka-protocol` crate.

use super::Random;
use bytes::Bytes;
use kafka_protocol::messages::fetch_request::{
    FetchPartition, FetchTopic, ForgottenTopic, ReplicaState,
};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{FetchRequest, ProduceRequest, TopicName, TransactionalId};
use kafka_protocol::protocol::StrBytes;
use raftline_kafka::uuid::Uuid;
use std::collections::BTreeMap;

impl Random {
    pub fn i16(&mut self) -> i16 {
        i16::from_be_bytes(self.bytes())
    }

    pub fn i32(&mut self) -> i32 {
        i32::from_be_bytes(self.bytes())
    }

    pub fn i64(&mut self) -> i64 {
        i64::from_be_bytes(self.bytes())
    }

    pub fn str_bytes(&mut self) -> StrBytes {
        StrBytes::from_string(self.text())
    }

    pub fn optional_str_bytes(&mut self) -> Option<StrBytes> {
        if self.one_in(3) {
            None
        } else {
            Some(self.str_bytes())
        }
    }

    pub fn many<T>(&mut self, mut one: impl FnMut(&mut Self) -> T) -> Vec<T> {
        (0..self.below(4)).map(|_| one(self)).collect()
    }

    /// Occasionally generates an unknown tagged field, if the version is flexible.
    pub fn tags(&mut self, is_flexible: bool) -> BTreeMap<i32, Bytes> {
        if is_flexible && self.one_in(4) {
            BTreeMap::from([(99, self.blob().into())])
        } else {
            BTreeMap::new()
        }
    }
}

fn topic(rng: &mut Random, has_id: bool) -> (TopicName, Uuid) {
    if has_id {
        (TopicName::default(), Uuid::from_bytes(rng.bytes()))
    } else {
        (TopicName(rng.str_bytes()), Uuid::nil())
    }
}

pub fn produce(rng: &mut Random, version: i16) -> ProduceRequest {
    let flexible = version >= 9;
    let partition = |rng: &mut Random| {
        let records = if rng.one_in(5) {
            None
        } else {
            Some(rng.blob().into())
        };
        PartitionProduceData::default()
            .with_index(rng.i32())
            .with_records(records)
            .with_unknown_tagged_fields(rng.tags(flexible))
    };

    let topics = rng.many(|rng| {
        let (name, id) = topic(rng, version >= 13);
        TopicProduceData::default()
            .with_name(name)
            .with_topic_id(id)
            .with_partition_data(rng.many(partition))
            .with_unknown_tagged_fields(rng.tags(flexible))
    });

    ProduceRequest::default()
        .with_transactional_id(rng.optional_str_bytes().map(TransactionalId))
        .with_acks([-1, 0, 1, 7][rng.below(4)])
        .with_timeout_ms(rng.i32())
        .with_topic_data(topics)
        .with_unknown_tagged_fields(rng.tags(flexible))
}

pub fn fetch(rng: &mut Random, version: i16) -> FetchRequest {
    let flexible = version >= 12;
    let topics = rng.many(|rng| {
        let (name, id) = topic(rng, version >= 13);
        FetchTopic::default()
            .with_topic(name)
            .with_topic_id(id)
            .with_partitions(rng.many(|rng| fetch_partition(rng, version)))
            .with_unknown_tagged_fields(rng.tags(flexible))
    });

    let mut request = FetchRequest::default()
        .with_max_wait_ms(rng.i32())
        .with_min_bytes(rng.i32())
        .with_max_bytes(rng.i32())
        .with_isolation_level([0, 1][rng.below(2)])
        .with_topics(topics)
        .with_unknown_tagged_fields(rng.tags(flexible));

    if version >= 7 {
        request.session_id = rng.i32();
        request.session_epoch = rng.i32();
        request.forgotten_topics_data = rng.many(|rng| {
            let (name, id) = topic(rng, version >= 13);
            ForgottenTopic::default()
                .with_topic(name)
                .with_topic_id(id)
                .with_partitions(rng.many(Random::i32))
                .with_unknown_tagged_fields(rng.tags(flexible))
        });
    }

    if version >= 11 {
        request.rack_id = rng.str_bytes();
    }
    if version >= 12 {
        request.cluster_id = rng.optional_str_bytes();
    }
    if version >= 15 && rng.one_in(2) {
        request.replica_state = ReplicaState::default().with_replica_epoch(rng.i64());
    }

    request
}

fn fetch_partition(rng: &mut Random, version: i16) -> FetchPartition {
    let mut partition = FetchPartition::default()
        .with_partition(rng.i32())
        .with_fetch_offset(rng.i64())
        .with_log_start_offset(if version >= 5 { rng.i64() } else { -1 })
        .with_partition_max_bytes(rng.i32())
        .with_unknown_tagged_fields(rng.tags(version >= 12));
    if version >= 9 {
        partition.current_leader_epoch = rng.i32();
    }

    if version >= 12 {
        partition.last_fetched_epoch = rng.i32();
    }
    if version >= 17 {
        partition.replica_directory_id = Uuid::from_bytes(rng.bytes());
    }
    if version >= 18 {
        partition.high_watermark = rng.i64();
    }

    partition
}

/// Encodes a valid body for one of the APIs of share groups that have no shape. The crate lacks their latest versions.
pub fn share_request(rng: &mut Random, api: raftline_kafka::api::Api, version: i16) -> Bytes {
    use raftline_kafka::api::Api;

    let group = &b"\x02g"[..];
    let member = &b"\x02m"[..];
    if api == Api::DescribeShareGroupOffsets {
        return [
            b"\x02",
            group,
            b"\x02\x02t\x02",
            &rng.bytes::<4>(),
            b"\0\0\0",
        ]
        .concat()
        .into();
    }

    let is_fetch = api == Api::ShareFetch;
    let mut body = [group, member, &[0, 0, 0, rng.bytes::<1>()[0] % 3]].concat();
    if is_fetch {
        // A fetch must not wait, so its first field is 0.
        body.extend([&[0; 4][..], &rng.bytes::<16>()].concat());
    }

    if version >= 2 {
        body.extend(
            rng.bytes::<2>()
                .iter()
                .take(1 + usize::from(is_fetch))
                .map(|flag| flag % 2),
        );
    }

    // One topic with one partition, which has one batch of two acknowledgement types.
    body.extend(
        [
            &[2][..],
            &rng.bytes::<16>(),
            &[2],
            &rng.bytes::<4>(),
            &[2],
            &rng.bytes::<16>(),
            &[3, 1, 2, 0, 0, 0],
        ]
        .concat(),
    );

    body.extend(if is_fetch { &[1, 0][..] } else { &[0] });
    body.into()
}
