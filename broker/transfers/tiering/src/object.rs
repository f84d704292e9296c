//! The formats of objects. Each reference to a chunk holds that chunk's checksum, so the log vouches for every byte.
//!
//! ```text
//! batches   blocks of record batches as consumers receive them, then the footer
//! footer    u16 version (1),
//!           u32 count, and for each block: u32 bytes, u32 CRC-32, u64 end offset, i64 max timestamp
//!           u32 count, and for each term: u64 term, u64 first offset
//!           u32 count, and for each abort: u64 producer, u64 first offset, u64 marker offset
//! page      u16 version (1), rows (proto/src/manifest/codec.rs)
//! manifest  u16 version (1), manifest
//! ```

use crate::limits::BLOCK_BYTES;
use bytes::Bytes;
use raftline_proto::batch::{BatchError, BatchHeader, RecordTimes, marker};
use raftline_proto::cursor::{Reader, Writer};
use raftline_proto::ids::{Offset, ProducerId, Term};
use raftline_proto::manifest::{Chunk, ObjectId, Row, RowTimes};
use raftline_proto::payload::PayloadError;
use raftline_proto::record_time::HeaderAccuracy;
use raftline_proto::time::Timestamp;
use raftline_proto::transactions::{AbortedRange, Outcome};
use std::collections::BTreeMap;
use std::ops::Range;

/// The index at the end of an object of batches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Footer {
    pub blocks: Vec<Block>,
    /// The first offset of each term within the object.
    pub terms: Vec<(Term, Offset)>,
    /// The transactions whose abort markers are in the object.
    pub aborted: Vec<AbortedRange>,
}

/// Consecutive whole batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Block {
    pub chunk: Chunk,
    /// The offset after the last batch.
    pub up_to: Offset,
    /// As [`Row::max_timestamp`].
    pub max_timestamp: Timestamp,
}

/// The first offset of each open transaction, at one place in a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OpenTransactions(pub BTreeMap<ProducerId, Offset>);

/// An object of batches that is being filled.
#[derive(Debug)]
pub(crate) struct ObjectBuilder {
    id: ObjectId,
    footer: Footer,
    parts: Vec<Bytes>,
    /// The size of `parts`.
    position: u32,
    block: Vec<u8>,
    block_up_to: Offset,
    block_max_timestamp: Timestamp,
    times: RecordTimes,
}

/// The value of [`Row::max_timestamp`] without any record.
pub const NO_TIMESTAMP: Timestamp = Timestamp(i64::MIN);

pub(crate) const VERSION: u16 = 1;

impl OpenTransactions {
    /// Applies the log's next batch, and returns the transaction that it aborts.
    ///
    /// # Errors
    /// Fails on an invalid marker.
    pub fn apply(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
    ) -> Result<Option<AbortedRange>, BatchError> {
        let Some(producer) = header
            .producer
            .filter(|_| header.attributes.is_transactional())
        else {
            return Ok(None);
        };
        if !header.attributes.is_control() {
            self.0.entry(producer.id).or_insert(header.base_offset);
            return Ok(None);
        }

        let is_abort = marker::decode(header, batch)?.outcome == Outcome::Abort;
        let first = self.0.remove(&producer.id).filter(|_| is_abort);
        Ok(first.map(|first| AbortedRange {
            producer: producer.id,
            first,
            marker: header.base_offset,
        }))
    }
}

impl ObjectBuilder {
    pub fn new(id: ObjectId) -> Self {
        Self {
            id,
            footer: Footer::default(),
            parts: Vec::new(),
            position: 0,
            block: Vec::new(),
            block_up_to: Offset::ZERO,
            block_max_timestamp: NO_TIMESTAMP,
            times: RecordTimes::default(),
        }
    }

    pub fn batch_bytes(&self) -> u64 {
        u64::from(self.position) + self.block.len() as u64
    }

    /// Copies the next batch, so that a slow upload keeps no segment mapped.
    pub fn push(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
        times: RecordTimes,
        aborted: Option<AbortedRange>,
    ) {
        if self.block.len() + batch.len() > BLOCK_BYTES {
            self.end_block();
            self.block.reserve_exact(BLOCK_BYTES.max(batch.len()));
        }

        let term = Term(header.leader_epoch.unsigned_abs().into());
        if self.footer.terms.last().is_none_or(|last| last.0 != term) {
            self.footer.terms.push((term, header.base_offset));
        }
        self.footer.aborted.extend(aborted);

        self.block.extend_from_slice(batch);
        self.block_up_to = header.next_offset();
        self.block_max_timestamp = self
            .block_max_timestamp
            .max(times.max.unwrap_or(NO_TIMESTAMP));
        self.times.merge(times);
    }

    /// Returns the object's row and its bytes.
    pub fn finish(
        mut self,
        offsets: Range<Offset>,
        open: &OpenTransactions,
        now: Timestamp,
    ) -> (Row, Vec<Bytes>) {
        self.end_block();
        let footer = versioned(|writer| self.footer.encode(writer));

        let row = Row {
            index: chunk_of(self.id, self.position, &footer),
            from: offsets.start,
            up_to: offsets.end,
            stable: open.0.values().copied().min().unwrap_or(offsets.end),
            last_term: self.footer.terms.last().map_or(Term::ZERO, |last| last.0),
            max_timestamp: self.times.max.unwrap_or(NO_TIMESTAMP),
            uploaded_at: now,
            batch_bytes: self.position.into(),
            has_aborts: !self.footer.aborted.is_empty(),
            times: Some(RowTimes {
                age_origin: self.times.age_origin(now).unwrap_or(NO_TIMESTAMP),
                has_wrong_header: self.times.accuracy == HeaderAccuracy::Wrong,
            }),
        };

        self.parts.push(footer);
        (row, self.parts)
    }

    fn end_block(&mut self) {
        if self.block.is_empty() {
            return;
        }

        let chunk = chunk_of(self.id, self.position, &self.block);
        let max_timestamp = std::mem::replace(&mut self.block_max_timestamp, NO_TIMESTAMP);
        self.footer.blocks.push(Block {
            chunk,
            up_to: self.block_up_to,
            max_timestamp,
        });

        self.position += chunk.bytes;
        self.parts
            .push(std::mem::take(&mut self.block).into_boxed_slice().into());
    }
}

impl Footer {
    fn encode(&self, writer: &mut Writer) {
        writer.u32(length_of(&self.blocks));
        for block in &self.blocks {
            writer.u32(block.chunk.bytes);
            writer.u32(block.chunk.checksum);
            writer.u64(block.up_to.0);
            writer.u64(block.max_timestamp.0.cast_unsigned());
        }

        writer.u32(length_of(&self.terms));
        for (term, first) in &self.terms {
            writer.u64(term.0);
            writer.u64(first.0);
        }

        writer.u32(length_of(&self.aborted));
        for range in &self.aborted {
            writer.u64(range.producer.0);
            writer.u64(range.first.0);
            writer.u64(range.marker.0);
        }
    }

    pub(crate) fn decode(object: ObjectId, reader: &mut Reader<'_>) -> Result<Self, PayloadError> {
        let mut footer = Self::default();

        let mut position = 0_u32;
        for _ in 0..reader.u32()? {
            let chunk = Chunk {
                object,
                position,
                bytes: reader.u32()?,
                checksum: reader.u32()?,
            };
            position = position.saturating_add(chunk.bytes);
            footer.blocks.push(Block {
                chunk,
                up_to: Offset(reader.u64()?),
                max_timestamp: Timestamp(reader.u64()?.cast_signed()),
            });
        }

        for _ in 0..reader.u32()? {
            footer
                .terms
                .push((Term(reader.u64()?), Offset(reader.u64()?)));
        }

        for _ in 0..reader.u32()? {
            footer.aborted.push(AbortedRange {
                producer: ProducerId(reader.u64()?),
                first: Offset(reader.u64()?),
                marker: Offset(reader.u64()?),
            });
        }

        Ok(footer)
    }
}

/// Encodes a footer, a page or a manifest after the format's version.
pub(crate) fn versioned(encode: impl FnOnce(&mut Writer)) -> Bytes {
    let mut writer = Writer::new();
    writer.u16(VERSION);
    encode(&mut writer);
    writer.into_bytes().into()
}

pub(crate) fn chunk_of(object: ObjectId, position: u32, bytes: &[u8]) -> Chunk {
    Chunk {
        object,
        position,
        bytes: length_of(bytes),
        checksum: crc32fast::hash(bytes),
    }
}

fn length_of<T>(items: &[T]) -> u32 {
    u32::try_from(items.len()).expect("an object's size is bounded")
}
