//! Seeded generators of request bodies and frames for the decoder tests.

#![allow(dead_code, reason = "each test takes what it needs")]

use bytes::{BufMut, Bytes, BytesMut};
use raftline_kafka::api::{Api, ServedApis};
use raftline_kafka::precheck::{Element, Field, Kind, Null, Shape};
use raftline_kafka::wire::Encoding;

#[path = "support/messages.rs"]
pub mod messages;

/// Every supported API, in all versions.
pub const EVERYTHING: ServedApis = ServedApis::new(&[
    Api::Produce.up_to(13),
    Api::Fetch.up_to(18),
    Api::ListOffsets.recommended(),
    Api::Metadata.recommended(),
    Api::OffsetCommit.recommended(),
    Api::OffsetFetch.recommended(),
    Api::FindCoordinator.recommended(),
    Api::JoinGroup.recommended(),
    Api::Heartbeat.recommended(),
    Api::LeaveGroup.recommended(),
    Api::SyncGroup.recommended(),
    Api::DescribeGroups.recommended(),
    Api::ListGroups.recommended(),
    Api::SaslHandshake.recommended(),
    Api::ApiVersions.recommended(),
    Api::CreateTopics.recommended(),
    Api::DeleteTopics.recommended(),
    Api::DeleteRecords.recommended(),
    Api::InitProducerId.recommended(),
    Api::OffsetForLeaderEpoch.recommended(),
    Api::AddPartitionsToTxn.recommended(),
    Api::AddOffsetsToTxn.recommended(),
    Api::EndTxn.recommended(),
    Api::WriteTxnMarkers.recommended(),
    Api::TxnOffsetCommit.recommended(),
    Api::DescribeAcls.recommended(),
    Api::CreateAcls.recommended(),
    Api::DeleteAcls.recommended(),
    Api::DescribeConfigs.recommended(),
    Api::AlterConfigs.recommended(),
    Api::DescribeLogDirs.recommended(),
    Api::SaslAuthenticate.recommended(),
    Api::CreatePartitions.recommended(),
    Api::DeleteGroups.recommended(),
    Api::ElectLeaders.recommended(),
    Api::IncrementalAlterConfigs.recommended(),
    Api::AlterPartitionReassignments.recommended(),
    Api::ListPartitionReassignments.recommended(),
    Api::OffsetDelete.recommended(),
    Api::DescribeClientQuotas.recommended(),
    Api::AlterClientQuotas.recommended(),
    Api::DescribeUserScramCredentials.recommended(),
    Api::AlterUserScramCredentials.recommended(),
    Api::DescribeQuorum.recommended(),
    Api::UpdateFeatures.recommended(),
    Api::DescribeCluster.recommended(),
    Api::DescribeProducers.recommended(),
    Api::UnregisterBroker.recommended(),
    Api::DescribeTransactions.recommended(),
    Api::ListTransactions.recommended(),
    Api::ConsumerGroupHeartbeat.recommended(),
    Api::ConsumerGroupDescribe.recommended(),
    Api::ListConfigResources.recommended(),
    Api::DescribeTopicPartitions.recommended(),
    Api::ShareGroupHeartbeat.recommended(),
    Api::ShareGroupDescribe.recommended(),
    Api::ShareFetch.recommended(),
    Api::ShareAcknowledge.recommended(),
    Api::DescribeShareGroupOffsets.recommended(),
    Api::AlterShareGroupOffsets.recommended(),
    Api::DeleteShareGroupOffsets.recommended(),
]);

/// A seeded pseudo-random generator (SplitMix64).
pub struct Random(pub u64);

impl Random {
    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Returns a number from 0 to `count - 1`.
    pub fn below(&mut self, count: usize) -> usize {
        usize::try_from(self.next() % count as u64).expect("below a size")
    }

    pub fn one_in(&mut self, count: usize) -> bool {
        self.below(count) == 0
    }

    pub fn bytes<const N: usize>(&mut self) -> [u8; N] {
        core::array::from_fn(|_| self.byte())
    }

    pub fn byte(&mut self) -> u8 {
        self.next().to_le_bytes()[0]
    }

    pub fn text(&mut self) -> String {
        (0..self.below(9))
            .map(|_| ['a', 'B', '3', '.', '-', 'é', '字'][self.below(7)])
            .collect()
    }

    pub fn blob(&mut self) -> Vec<u8> {
        (0..self.below(40)).map(|_| self.byte()).collect()
    }
}

/// Returns each supported version of every API whose request layout is described for the precheck.
pub fn shaped() -> impl Iterator<Item = (Api, i16, &'static Shape)> {
    Api::all()
        .filter_map(|api| raftline_kafka::messages::shape(api).map(|shape| (api, shape)))
        .flat_map(|(api, shape)| {
            (api.first_version()..=api.last_version()).map(move |version| (api, version, shape))
        })
}

/// A generator of random request bodies for a given layout. It uses the canonical encoding: shortest varints, true as
/// 1, and sorted tags.
pub struct Sampler<'a> {
    pub rng: &'a mut Random,
    pub version: i16,
    pub encoding: Encoding,
    pub output: BytesMut,
    /// The position of a field to write as null although it is not nullable. Only non-nullable fields of variable size
    /// are counted. Becomes `None` once that field is written.
    pub null_at: Option<usize>,
}

impl<'a> Sampler<'a> {
    pub fn new(rng: &'a mut Random, api: Api, version: i16) -> Self {
        Self {
            rng,
            version,
            encoding: api.encoding(version),
            output: BytesMut::new(),
            null_at: None,
        }
    }

    pub fn structure(&mut self, shape: &Shape) {
        for field in shape.fields(self.version) {
            self.field(field);
        }
        if self.encoding == Encoding::Flexible {
            self.tags();
        }
    }

    fn field(&mut self, field: &Field) {
        let is_null = match field.null() {
            Null::Allowed => self.rng.one_in(4),
            Null::Refused if matches!(field.kind(), Kind::Fixed(_)) => false,
            Null::Refused => self.wrongly_null(),
        };

        match field.kind() {
            Kind::Fixed(1) => self.output.put_u8(self.rng.byte() & 1),
            Kind::Fixed(bytes) => self.integer(bytes),
            Kind::Optional(_) if is_null => self.output.put_i8(-1),
            Kind::Optional(shape) => {
                self.output.put_i8(1);
                self.structure(shape);
            }
            Kind::Text if is_null => self.text_size(None),
            Kind::Bytes | Kind::Array(_) if is_null => self.long_size(None),
            Kind::Text => self.text(),
            Kind::Bytes => {
                let blob = self.rng.blob();
                self.long_size(Some(blob.len()));
                self.output.put_slice(&blob);
            }
            Kind::Array(element) => {
                let count = self.rng.below(4);
                self.long_size(Some(count));
                for _ in 0..count {
                    match element {
                        Element::Fixed(bytes) => self.integer(bytes),
                        Element::Text if self.wrongly_null() => self.text_size(None),
                        Element::Text => self.text(),
                        Element::Structure(shape) => self.structure(shape),
                    }
                }
            }
        }
    }

    fn wrongly_null(&mut self) -> bool {
        let now = self.null_at == Some(0);
        self.null_at = self.null_at.and_then(|left| left.checked_sub(1));
        now
    }

    fn integer(&mut self, bytes: usize) {
        for _ in 0..bytes {
            self.output.put_u8(self.rng.byte());
        }
    }

    fn text(&mut self) {
        let text = self.rng.text();
        self.text_size(Some(text.len()));
        self.output.put_slice(text.as_bytes());
    }

    fn text_size(&mut self, size: Option<usize>) {
        match self.encoding {
            Encoding::Flexible => self.long_size(size),
            Encoding::Fixed => {
                self.output
                    .put_i16(size.map_or(-1, |size| i16::try_from(size).expect("a short text")));
            }
        }
    }

    fn long_size(&mut self, size: Option<usize>) {
        match self.encoding {
            Encoding::Flexible => self.varint(size.map_or(0, |size| size + 1)),
            Encoding::Fixed => self
                .output
                .put_i32(size.map_or(-1, |size| i32::try_from(size).expect("few"))),
        }
    }

    fn varint(&mut self, mut value: usize) {
        while value >= 0x80 {
            self.output
                .put_u8(u8::try_from(value & 0x7f).expect("seven bits") | 0x80);
            value >>= 7;
        }
        self.output.put_u8(u8::try_from(value).expect("seven bits"));
    }

    fn tags(&mut self) {
        let count = if self.rng.one_in(6) {
            self.rng.below(3)
        } else {
            0
        };
        self.varint(count);

        for tag in 0..count {
            self.varint(tag * 100);
            let blob = self.rng.blob();
            self.varint(blob.len());
            self.output.put_slice(&blob);
        }
    }
}

/// Generates a random valid body.
pub fn sample(shape: &Shape, api: Api, version: i16, rng: &mut Random) -> Bytes {
    let mut sampler = Sampler::new(rng, api, version);
    sampler.structure(shape);
    sampler.output.freeze()
}

/// Corrupts a few bytes, preferring values that parse as large counts.
pub fn mutate(body: &[u8], rng: &mut Random) -> Bytes {
    let mut body = body.to_vec();
    for _ in 0..=rng.below(3) {
        if body.is_empty() {
            body.push(rng.byte());
            continue;
        }

        let at = rng.below(body.len());
        match rng.below(6) {
            0 => body[at] = rng.byte(),
            1 => body[at] ^= 1 << rng.below(8),
            2 => body.truncate(at),
            3 => body.insert(at, rng.byte()),
            4 => splice(&mut body, at, &[0x7f, 0xff, 0xff, 0xff]),
            _ => splice(&mut body, at, &[0xff, 0xff, 0xff, 0xff, 0x0f]),
        }
    }

    body.into()
}

fn splice(body: &mut Vec<u8>, at: usize, value: &[u8]) {
    let up_to = (at + value.len()).min(body.len());
    body.splice(at..up_to, value.iter().copied());
}

/// Builds a request from a header and `body`, without the size prefix.
pub fn frame(api: Api, version: i16, body: &[u8]) -> Bytes {
    let mut frame = BytesMut::new();
    frame.put_i16(api.key());
    frame.put_i16(version);
    frame.put_i32(7);
    frame.put_i16(4);
    frame.put_slice(b"test");

    if api.encoding(version) == Encoding::Flexible {
        frame.put_u8(0);
    }
    frame.put_slice(body);
    frame.freeze()
}
