//! The formats of the objects that belong to no partition. Integers are little-endian.
//!
//! ```text
//! object       u16 version (1), body, u32 CRC-32 of both
//! description  u128 cluster, id, i64 time, list of texts (inconsistencies), u64 commit delay in µs,
//!              id, u64 index, u64 term, u64 bytes, u32 CRC-32 (the snapshot), list of topics
//! topic        u128 id, text name, optional text (why it is left out), list of partitions
//! partition    u64 from, u64 up to, u64 term, optional link state, optional chunk
//! snapshot     list of parts, each a u32 size and a payload of proto/src/snapshot.rs
//! roster       id, list of ids, list of recoveries: u64 Raft group, u64 epoch, i64 time
//! mark         list of partitions with a list of losses each, optional unreadable object, list of partitions that inherit;
//!              a partition is u128 topic, u32 index;  an unreadable object is text key, u8 1 if corrupt
//! loss         u64 from, u64 up to, chunk, u8 1 if corrupt
//! id           u64 term, u64 number
//! list         u32 count, items;  optional: a list of at most one item;  text: u32 size, UTF-8
//! ```

use super::catalog::Roster;
use super::inspection::{Findings, UnreadableObject};
use super::{Backup, BackupId, PartitionBackup, StoredMetadata, TopicBackup};
use crate::bucket::BucketError;
use crate::folder::Folder;
use crate::inventory::Loss;
use crate::object::VERSION;
use bytes::Bytes;
use raftline_proto::cursor::{CursorError, Reader, Writer};
use raftline_proto::ids::{ClusterId, GroupId, Index, Offset, PartitionIndex, Term, TopicId};
use raftline_proto::link_state::LinkState;
use raftline_proto::manifest::Chunk;
use raftline_proto::payload::PayloadError;
use raftline_proto::time::Timestamp;
use std::time::Duration;

type Decoded<T> = Result<T, PayloadError>;

impl Backup {
    pub(super) fn encode(&self, writer: &mut Writer) {
        writer.u128(self.cluster.0);
        put_id(writer, &self.id);
        writer.u64(self.time.0.cast_unsigned());
        put_list(writer, self.inconsistencies.iter(), put_bytes);
        writer.u64(u64::try_from(self.commit_delay.as_micros()).unwrap_or(u64::MAX));

        put_id(writer, &self.metadata.stored_by);
        writer.u64(self.metadata.applied.0);
        writer.u64(self.metadata.term.0);
        writer.u64(self.metadata.bytes);
        writer.u32(self.metadata.checksum);

        put_list(writer, self.topics.iter(), |writer, (id, topic)| {
            writer.u128(id.0);
            put_bytes(writer, &topic.name);
            put_list(writer, topic.left_out.iter(), put_bytes);
            put_list(writer, topic.partitions.iter(), |writer, partition| {
                partition.encode(writer)
            });
        });
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Decoded<Self> {
        Ok(Self {
            cluster: ClusterId(reader.u128()?),
            id: get_id(reader)?,
            time: Timestamp(reader.u64()?.cast_signed()),
            inconsistencies: get_list(reader, get_text)?,
            commit_delay: Duration::from_micros(reader.u64()?),
            metadata: StoredMetadata {
                stored_by: get_id(reader)?,
                applied: Index(reader.u64()?),
                term: Term(reader.u64()?),
                bytes: reader.u64()?,
                checksum: reader.u32()?,
            },
            topics: get_list(reader, get_topic)?,
        })
    }
}

impl PartitionBackup {
    /// Writes the partition's part, for a description or for another broker.
    pub fn encode(&self, writer: &mut Writer) {
        writer.u64(self.cut.start.0);
        writer.u64(self.cut.end.0);
        writer.u64(self.term.0);
        put_list(writer, self.link.iter(), |writer, link| link.encode(writer));
        put_list(writer, self.manifest.iter(), |writer, chunk| {
            chunk.encode(writer)
        });
    }

    /// Reads a partition's part.
    ///
    /// # Errors
    /// Fails if the input is malformed.
    pub fn decode(reader: &mut Reader<'_>) -> Result<Self, PayloadError> {
        Ok(Self {
            cut: Offset(reader.u64()?)..Offset(reader.u64()?),
            term: Term(reader.u64()?),
            link: get_optional(reader, LinkState::decode)?,
            manifest: get_optional(reader, Chunk::decode)?,
        })
    }
}

impl Roster {
    pub(super) fn encode(&self, writer: &mut Writer) {
        put_id(writer, &self.id);
        put_list(writer, self.kept.iter(), put_id);
        put_list(
            writer,
            self.recoveries.iter(),
            |writer, ((group, epoch), time)| {
                writer.u64(group.0);
                writer.u64(*epoch);
                writer.u64(time.0.cast_unsigned());
            },
        );
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Decoded<Self> {
        Ok(Self {
            id: get_id(reader)?,
            kept: get_list(reader, get_id)?,
            recoveries: get_list(reader, |reader| {
                let recovery = (GroupId(reader.u64()?), reader.u64()?);
                Ok((recovery, Timestamp(reader.u64()?.cast_signed())))
            })?,
        })
    }
}

impl Findings {
    pub(super) fn encode(&self, writer: &mut Writer) {
        put_list(writer, self.losses.iter(), |writer, (folder, losses)| {
            put_folder(writer, folder);
            put_list(writer, losses.iter(), put_loss);
        });
        put_list(writer, self.unreadable.iter(), |writer, object| {
            put_bytes(writer, &object.key);
            writer.u8(object.is_corrupt.into());
        });
        put_list(writer, self.inheriting.iter(), put_folder);
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Decoded<Self> {
        Ok(Self {
            losses: get_list(reader, |reader| {
                Ok((get_folder(reader)?, get_list(reader, get_loss)?))
            })?,
            unreadable: get_optional(reader, |reader| {
                Ok(UnreadableObject {
                    key: get_text(reader)?,
                    is_corrupt: reader.u8()? == 1,
                })
            })?,
            inheriting: get_list(reader, get_folder)?,
        })
    }
}

/// Returns a whole object, and its checksum.
pub(super) fn seal(encode: impl FnOnce(&mut Writer)) -> (Bytes, u32) {
    let mut writer = Writer::new();
    writer.u16(VERSION);
    encode(&mut writer);

    let mut bytes = writer.into_bytes();
    let checksum = crc32fast::hash(&bytes);
    bytes.extend(checksum.to_le_bytes());

    (bytes.into(), checksum)
}

/// Verifies and decodes a whole object. Also returns its checksum.
pub(super) fn unseal<T>(
    key: &str,
    bytes: &[u8],
    decode: impl FnOnce(&mut Reader<'_>) -> Decoded<T>,
) -> Result<(T, u32), BucketError> {
    let corrupt = || BucketError::Corrupt {
        key: key.to_owned(),
    };
    let (body, trailer) = bytes.split_last_chunk::<4>().ok_or_else(corrupt)?;
    let checksum = u32::from_le_bytes(*trailer);
    if crc32fast::hash(body) != checksum {
        return Err(corrupt());
    }

    let mut reader = Reader::new(body);
    if reader.u16().map_err(|_| corrupt())? != VERSION {
        return Err(BucketError::NewerFormat {
            key: key.to_owned(),
        });
    }

    let value = decode(&mut reader).map_err(|_| corrupt())?;
    reader.finish().map_err(|_| corrupt())?;

    Ok((value, checksum))
}

pub(super) fn put_list<T>(
    writer: &mut Writer,
    items: impl ExactSizeIterator<Item = T>,
    put: impl Fn(&mut Writer, T),
) {
    put_count(writer, items.len());
    for item in items {
        put(writer, item);
    }
}

pub(super) fn get_list<T, C: Default + Extend<T>>(
    reader: &mut Reader<'_>,
    get: impl Fn(&mut Reader<'_>) -> Decoded<T>,
) -> Decoded<C> {
    let count = reader.count(usize::MAX, 1)?;

    // Collecting into a map or a set would compile a sort for each.
    let mut list = C::default();
    for _ in 0..count {
        list.extend([get(reader)?]);
    }

    Ok(list)
}

pub(super) fn put_bytes(writer: &mut Writer, bytes: impl AsRef<[u8]>) {
    put_count(writer, bytes.as_ref().len());
    writer.bytes(bytes.as_ref());
}

pub(super) fn get_bytes<'a>(reader: &mut Reader<'a>) -> Decoded<&'a [u8]> {
    let size = reader.count(usize::MAX, 1)?;
    Ok(reader.bytes(size)?)
}

fn put_count(writer: &mut Writer, count: usize) {
    writer.u32(u32::try_from(count).expect("the metadata's lists are bounded"));
}

fn get_optional<T>(
    reader: &mut Reader<'_>,
    get: impl Fn(&mut Reader<'_>) -> Decoded<T>,
) -> Decoded<Option<T>> {
    let is_present = reader.count(1, 1)? == 1;
    is_present.then(|| get(reader)).transpose()
}

fn get_text(reader: &mut Reader<'_>) -> Decoded<String> {
    let text = std::str::from_utf8(get_bytes(reader)?).map_err(|_| CursorError::Text)?;
    Ok(text.to_owned())
}

fn get_topic(reader: &mut Reader<'_>) -> Decoded<(TopicId, TopicBackup)> {
    let id = TopicId(reader.u128()?);
    let topic = TopicBackup {
        name: get_text(reader)?,
        left_out: get_optional(reader, get_text)?,
        partitions: get_list(reader, PartitionBackup::decode)?,
    };

    Ok((id, topic))
}

fn put_folder(writer: &mut Writer, folder: &Folder) {
    writer.u128(folder.topic.0);
    writer.u32(folder.partition.0);
}

fn get_folder(reader: &mut Reader<'_>) -> Decoded<Folder> {
    Ok(Folder {
        topic: TopicId(reader.u128()?),
        partition: PartitionIndex(reader.u32()?),
    })
}

fn put_loss(writer: &mut Writer, loss: &Loss) {
    writer.u64(loss.offsets.start.0);
    writer.u64(loss.offsets.end.0);
    loss.chunk.encode(writer);
    writer.u8(loss.is_corrupt.into());
}

fn get_loss(reader: &mut Reader<'_>) -> Decoded<Loss> {
    Ok(Loss {
        offsets: Offset(reader.u64()?)..Offset(reader.u64()?),
        chunk: Chunk::decode(reader)?,
        is_corrupt: reader.u8()? == 1,
    })
}

fn put_id(writer: &mut Writer, id: &BackupId) {
    writer.u64(id.term.0);
    writer.u64(id.number);
}

fn get_id(reader: &mut Reader<'_>) -> Decoded<BackupId> {
    Ok(BackupId {
        term: Term(reader.u64()?),
        number: reader.u64()?,
    })
}
