//! Writes and restores snapshots of the committed state, in parts. A coordinator may hold a million offsets, so they
//! use a compact format that names the group and topic once for many partitions. All other state is stored as log
//! records.
//!
//! ```text
//! a part is one or more of
//!   u8 1, text group, text topic, u32 count, each: i32 partition, i64 offset, i32 leader epoch, i64 commit time, text metadata
//!   u8 2, bytes key, bytes value
//!   u8 3, as 1, but each offset ends with a u64 history stamp, or 0 for none; since feature level 16
//!   u8 4, as 3, followed in each offset by the i64 time since which it is unsubscribed, or 0; since feature level 17
//!   u8 5, as 4, followed in each offset by the i64 time at which it expires, or 0; since feature level 18
//! text, bytes: u32 size, then the content
//! ```

use super::Groups;
use super::record::{GroupRecord, OffsetValue, PendingKey};
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Bound::{Excluded, Included, Unbounded};
use raftline_machines::machine::{KeyValue, LoadError, StatePart};
use raftline_proto::batch::Headers;
use raftline_proto::cursor::{Reader, Writer};
use raftline_proto::metadata::HistoryStamp;
use raftline_proto::time::Timestamp;

/// The last item of a snapshot part. The next part resumes after it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cursor {
    /// A committed offset.
    Offset {
        group: String,
        topic: String,
        partition: i32,
    },
    /// The record of a classic group.
    Classic { group: String },
    /// A record of a KIP-848 group.
    Consumer {
        group: String,
        /// The record's type, as a number that follows the order in which a snapshot lists a group's records.
        kind: u8,
        /// The member that the record belongs to, or empty for a group-level record.
        member_id: String,
    },
    /// An offset of an open transaction.
    Pending(PendingKey),
}

const OFFSETS: u8 = 1;
const RECORD: u8 = 2;
const STAMPED_OFFSETS: u8 = 3;
const UNSUBSCRIBED_OFFSETS: u8 = 4;
const EXPIRING_OFFSETS: u8 = 5;

/// The encoded size of an offset with empty metadata.
const OFFSET_BYTES: usize = 28;

/// The encoder of one snapshot part.
struct PartEncoder {
    writer: Writer,
    bytes_max: usize,
    records: u64,
}

impl Groups {
    /// Encodes the snapshot part that follows `after`.
    pub(super) fn encode_snapshot_part(
        &self,
        after: Option<&Cursor>,
        bytes_max: usize,
    ) -> StatePart<Cursor> {
        let mut packer = PartEncoder {
            writer: Writer::new(),
            bytes_max,
            records: 0,
        };
        let next = match after {
            Some(Cursor::Pending(key)) => self.fill_pending(Some(key), &mut packer),
            _ => self
                .fill_part(after, &mut packer)
                .or_else(|| self.fill_pending(None, &mut packer)),
        };

        StatePart {
            state: packer.writer.into_bytes(),
            records: packer.records,
            next,
        }
    }

    fn fill_pending(&self, after: Option<&PendingKey>, packer: &mut PartEncoder) -> Option<Cursor> {
        let (last, _) = self.store.transactional.after(after).find(|(key, value)| {
            let record = GroupRecord::PendingOffset {
                key: (*key).clone(),
                value: Some((*value).clone()),
            };
            packer.record(self.key_and_value(&record))
        })?;
        Some(Cursor::Pending(last.clone()))
    }

    /// Fills `packer` with the offsets and groups that follow `after`. Returns the last item written, or `None` after
    /// the last group.
    fn fill_part(&self, after: Option<&Cursor>, packer: &mut PartEncoder) -> Option<Cursor> {
        let place = match after {
            None => self.fill_offsets("", None, packer),
            Some(Cursor::Offset {
                group,
                topic,
                partition,
            }) => self.fill_offsets(group, Some((topic, *partition)), packer),
            Some(Cursor::Classic { .. } | Cursor::Consumer { .. } | Cursor::Pending(_)) => None,
        };
        if place.is_some() {
            return place;
        }

        let classic_from = match after {
            Some(Cursor::Classic { group }) => Some(Excluded(group.as_str())),
            Some(Cursor::Offset { .. }) | None => Some(Unbounded),
            Some(Cursor::Consumer { .. } | Cursor::Pending(_)) => None,
        };

        if let Some(from) = classic_from {
            for (group, value) in self.store.classic.range::<str, _>((from, Unbounded)) {
                let record = GroupRecord::Classic {
                    group: group.clone(),
                    value: Some(value.clone()),
                };
                if packer.record(self.key_and_value(&record)) {
                    return Some(Cursor::Classic {
                        group: group.clone(),
                    });
                }
            }
        }

        let (group_from, done) = match after {
            Some(Cursor::Consumer {
                group,
                kind,
                member_id,
            }) => (group.as_str(), Some((*kind, member_id.as_str()))),
            Some(Cursor::Offset { .. } | Cursor::Classic { .. } | Cursor::Pending(_)) | None => {
                ("", None)
            }
        };

        for (group, state) in self
            .store
            .consumer
            .range::<str, _>((Included(group_from), Unbounded))
        {
            let done = done.filter(|_| group == group_from);
            for record in state.records(group) {
                let (kind, member_id) = rank(&record);
                if done.is_some_and(|done| (kind, member_id) <= done) {
                    continue;
                }

                if packer.record(self.key_and_value(&record)) {
                    return Some(Cursor::Consumer {
                        group: group.clone(),
                        kind,
                        member_id: member_id.into(),
                    });
                }
            }
        }

        None
    }

    fn fill_offsets(
        &self,
        from: &str,
        done: Option<(&str, i32)>,
        packer: &mut PartEncoder,
    ) -> Option<Cursor> {
        for (group, offsets) in self
            .store
            .offsets
            .range::<str, _>((Included(from), Unbounded))
        {
            for (topic, partitions) in offsets.after(done.filter(|_| group == from)) {
                if let Some(partition) = packer.offsets(group, topic, partitions) {
                    return Some(Cursor::Offset {
                        group: group.clone(),
                        topic: topic.clone(),
                        partition,
                    });
                }
            }
        }

        None
    }

    /// Loads a snapshot part, overwriting existing entries. Returns the number of log records that the part stands for.
    pub(super) fn load_snapshot_part(&mut self, part: &[u8]) -> Result<u64, LoadError> {
        let mut reader = Reader::new(part);
        let mut records = 0;

        while reader.remaining() > 0 {
            match reader.u8().map_err(unreadable)? {
                kind @ (OFFSETS | STAMPED_OFFSETS | UNSUBSCRIBED_OFFSETS | EXPIRING_OFFSETS) => {
                    let group = text(&mut reader)?;
                    let topic = text(&mut reader)?;
                    let count = reader.count(usize::MAX, OFFSET_BYTES).map_err(unreadable)?;
                    let mut offsets = Vec::with_capacity(count);
                    for _ in 0..count {
                        let (partition, mut value) = offset(&mut reader)?;
                        if kind != OFFSETS {
                            let stamp = reader.u64().map_err(unreadable)?;
                            value.stamp = (stamp != 0).then_some(HistoryStamp(stamp));
                        }
                        if kind >= UNSUBSCRIBED_OFFSETS {
                            let since = reader.u64().map_err(unreadable)?.cast_signed();
                            value.unsubscribed_since = (since != 0).then_some(Timestamp(since));
                        }
                        if kind == EXPIRING_OFFSETS {
                            let end = reader.u64().map_err(unreadable)?.cast_signed();
                            value.expires_at = (end != 0).then_some(Timestamp(end));
                        }
                        offsets.push((partition, value));
                    }

                    records += count as u64;
                    if !offsets.is_empty() {
                        self.store
                            .offsets
                            .entry(group)
                            .or_default()
                            .insert_all(topic, offsets);
                    }
                }
                RECORD => {
                    let key = bytes(&mut reader)?;
                    let value = bytes(&mut reader)?;
                    records += 1;
                    self.load_encoded(key, Some(value), Headers::default())?;
                }
                found => {
                    return Err(LoadError::unreadable(format_args!(
                        "snapshot item of unknown kind {found}"
                    )));
                }
            }
        }

        Ok(records)
    }
}

impl PartEncoder {
    fn is_full(&self) -> bool {
        self.writer.len() >= self.bytes_max
    }

    /// Writes a record, and returns whether the part is now full.
    fn record(&mut self, (key, value): KeyValue) -> bool {
        self.writer.u8(RECORD);
        self.bytes(&key);
        self.bytes(&value.unwrap_or_default());
        self.records += 1;
        self.is_full()
    }

    /// Writes offsets of one topic. If the part becomes full, stops and returns the last partition written.
    fn offsets<'a>(
        &mut self,
        group: &str,
        topic: &str,
        partitions: impl Iterator<Item = (&'a i32, &'a OffsetValue)>,
    ) -> Option<i32> {
        let mut size = self.writer.len();
        let mut taken = Vec::new();
        for (partition, value) in partitions {
            size += OFFSET_BYTES + value.metadata.len();
            taken.push((*partition, value));
            if size >= self.bytes_max {
                break;
            }
        }

        // The oldest sufficient kind is written, so that a snapshot needs no higher feature level than its records.
        let kind = if taken.iter().any(|(_, value)| value.expires_at.is_some()) {
            EXPIRING_OFFSETS
        } else if taken
            .iter()
            .any(|(_, value)| value.unsubscribed_since.is_some())
        {
            UNSUBSCRIBED_OFFSETS
        } else if taken.iter().any(|(_, value)| value.stamp.is_some()) {
            STAMPED_OFFSETS
        } else {
            OFFSETS
        };
        self.writer.u8(kind);
        self.bytes(group.as_bytes());
        self.bytes(topic.as_bytes());
        self.size(taken.len());

        for (partition, value) in &taken {
            self.writer.u32(partition.cast_unsigned());
            self.writer.u64(value.offset.cast_unsigned());
            self.writer.u32(value.leader_epoch.cast_unsigned());
            self.writer
                .u64(value.commit_timestamp.get().cast_unsigned());
            self.bytes(value.metadata.as_bytes());
            if kind != OFFSETS {
                self.writer.u64(value.stamp.map_or(0, |stamp| stamp.0));
            }
            if kind >= UNSUBSCRIBED_OFFSETS {
                let since = value.unsubscribed_since.unwrap_or_default();
                self.writer.u64(since.get().cast_unsigned());
            }
            if kind == EXPIRING_OFFSETS {
                let end = value.expires_at.unwrap_or_default();
                self.writer.u64(end.get().cast_unsigned());
            }
        }

        self.records += taken.len() as u64;
        taken
            .last()
            .filter(|_| self.is_full())
            .map(|(partition, _)| *partition)
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.size(bytes.len());
        self.writer.bytes(bytes);
    }

    fn size(&mut self, size: usize) {
        self.writer
            .u32(u32::try_from(size).expect("a record's size fits in 32 bits"));
    }
}

/// Returns the sort key of a record within its KIP-848 group.
fn rank(record: &GroupRecord) -> (u8, &str) {
    match record {
        GroupRecord::Offset { .. }
        | GroupRecord::PendingOffset { .. }
        | GroupRecord::Classic { .. }
        | GroupRecord::Consumer { .. } => (0, ""),
        GroupRecord::ConsumerTargetEpoch { .. } => (1, ""),
        GroupRecord::ConsumerMember { member_id, .. } => (2, member_id),
        GroupRecord::ConsumerTarget { member_id, .. } => (3, member_id),
        GroupRecord::ConsumerCurrent { member_id, .. } => (4, member_id),
    }
}

fn unreadable(error: impl core::fmt::Display) -> LoadError {
    LoadError::unreadable(format_args!("in the snapshot, {error}"))
}

fn offset(reader: &mut Reader<'_>) -> Result<(i32, OffsetValue), LoadError> {
    let partition = reader.u32().map_err(unreadable)?.cast_signed();
    let value = OffsetValue {
        offset: reader.u64().map_err(unreadable)?.cast_signed(),
        leader_epoch: reader.u32().map_err(unreadable)?.cast_signed(),
        commit_timestamp: Timestamp(reader.u64().map_err(unreadable)?.cast_signed()),
        metadata: text(reader)?,
        stamp: None,
        unsubscribed_since: None,
        expires_at: None,
    };
    Ok((partition, value))
}

fn bytes<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8], LoadError> {
    let size = reader.u32().map_err(unreadable)?;
    reader.bytes(size as usize).map_err(unreadable)
}

fn text(reader: &mut Reader<'_>) -> Result<String, LoadError> {
    core::str::from_utf8(bytes(reader)?)
        .map(String::from)
        .map_err(unreadable)
}
