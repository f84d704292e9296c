//! The encoding of manifests, in the log and in the bucket. Integers are little-endian.
//!
//! ```text
//! change    u8 tag and 1: manifest; 2: revision, u32 from, u32 up to, rows, frontier; 3: u64 local start
//! manifest  revision, u64 start offset, u64 local start, rows, frontier
//! revision  u64 term, u64 number
//! frontier  u64 compacted up to, u32 count, and for each open transaction u64 producer, u64 first offset
//! rows      u32 count, and for each: chunk, u64 from, u64 up to, u64 stable, u64 last term,
//!           i64 max timestamp, i64 upload time, u64 bytes, u8 flags, and with flag 2 an i64 age origin
//! flags     1 has aborts; since feature level 17: 2 has an age origin, 4 has a wrong batch header
//! chunk     u128 cluster, revision, u64 nonce, u8 kind (0 batches, 1 page, 2 manifest),
//!           u32 position, u32 bytes, u32 checksum
//! ```

use super::{
    Chunk, Frontier, Manifest, ManifestChange, ObjectId, ObjectKind, Revision, Row, RowTimes,
    Splice, are_consecutive,
};
use crate::cursor::{Reader, Writer};
use crate::ids::{ClusterId, Offset, ProducerId, Term};
use crate::limits::{MANIFEST_ROWS_MAX, PRODUCERS_KEPT};
use crate::payload::PayloadError;
use crate::time::Timestamp;
use alloc::sync::Arc;
use alloc::vec::Vec;

impl ManifestChange {
    pub(crate) fn encode(&self, writer: &mut Writer) {
        match self {
            Self::Snapshot(manifest) => {
                writer.u8(TAG_SNAPSHOT);
                manifest.encode(writer);
            }
            Self::Splice(splice) => {
                writer.u8(TAG_SPLICE);
                splice.revision.encode(writer);
                put_count(writer, splice.replaced.start);
                put_count(writer, splice.replaced.end);
                encode_rows(writer, &splice.rows);
                splice.frontier.encode(writer);
            }
            Self::LocalStart(offset) => {
                writer.u8(TAG_LOCAL_START);
                writer.u64(offset.0);
            }
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, PayloadError> {
        Ok(match reader.u8()? {
            TAG_SNAPSHOT => Self::Snapshot(Arc::new(Manifest::decode(reader)?)),
            TAG_SPLICE => Self::Splice(Splice {
                revision: Revision::decode(reader)?,
                replaced: reader.u32()? as usize..reader.u32()? as usize,
                rows: decode_rows(reader)?,
                frontier: Frontier::decode(reader)?,
            }),
            TAG_LOCAL_START => Self::LocalStart(Offset(reader.u64()?)),
            found => return Err(PayloadError::Tag { found }),
        })
    }
}

impl Manifest {
    /// Writes the manifest.
    pub fn encode(&self, writer: &mut Writer) {
        self.revision.encode(writer);
        writer.u64(self.start_offset.0);
        writer.u64(self.local_start.0);
        encode_rows(writer, &self.rows);
        self.frontier.encode(writer);
    }

    /// Reads a manifest.
    ///
    /// # Errors
    /// Fails if the input is malformed or over a limit.
    pub fn decode(reader: &mut Reader<'_>) -> Result<Self, PayloadError> {
        Ok(Self {
            revision: Revision::decode(reader)?,
            start_offset: Offset(reader.u64()?),
            local_start: Offset(reader.u64()?),
            rows: decode_rows(reader)?,
            frontier: Frontier::decode(reader)?,
        })
    }
}

impl Chunk {
    /// Writes the reference to the chunk.
    pub fn encode(&self, writer: &mut Writer) {
        writer.u128(self.object.cluster.0);
        self.object.revision.encode(writer);
        writer.u64(self.object.nonce);
        writer.u8(match self.object.kind {
            ObjectKind::Batches => 0,
            ObjectKind::Page => 1,
            ObjectKind::Manifest => 2,
        });

        writer.u32(self.position);
        writer.u32(self.bytes);
        writer.u32(self.checksum);
    }

    /// Reads the reference to a chunk.
    ///
    /// # Errors
    /// Fails if the input is malformed.
    pub fn decode(reader: &mut Reader<'_>) -> Result<Self, PayloadError> {
        let object = ObjectId {
            cluster: ClusterId(reader.u128()?),
            revision: Revision::decode(reader)?,
            nonce: reader.u64()?,
            kind: match reader.u8()? {
                0 => ObjectKind::Batches,
                1 => ObjectKind::Page,
                2 => ObjectKind::Manifest,
                found => return Err(PayloadError::Tag { found }),
            },
        };

        Ok(Self {
            object,
            position: reader.u32()?,
            bytes: reader.u32()?,
            checksum: reader.u32()?,
        })
    }
}

/// Writes a list of rows.
pub fn encode_rows(writer: &mut Writer, rows: &[Row]) {
    put_count(writer, rows.len());

    for row in rows {
        row.index.encode(writer);
        writer.u64(row.from.0);
        writer.u64(row.up_to.0);
        writer.u64(row.stable.0);
        writer.u64(row.last_term.0);
        writer.u64(row.max_timestamp.0.cast_unsigned());
        writer.u64(row.uploaded_at.0.cast_unsigned());
        writer.u64(row.batch_bytes);

        let aborts = if row.has_aborts { HAS_ABORTS } else { 0 };
        match row.times {
            Some(times) => {
                let wrong_header = if times.has_wrong_header {
                    HAS_WRONG_HEADER
                } else {
                    0
                };
                writer.u8(aborts | HAS_TIMES | wrong_header);
                writer.u64(times.age_origin.0.cast_unsigned());
            }
            None => writer.u8(aborts),
        }
    }
}

/// Reads a list of rows.
///
/// # Errors
/// Fails if the input is malformed or over the limit, or if the rows are not consecutive.
pub fn decode_rows(reader: &mut Reader<'_>) -> Result<Vec<Row>, PayloadError> {
    let count = reader.count(MANIFEST_ROWS_MAX, ROW_BYTES)?;
    let mut rows = Vec::with_capacity(count);

    for _ in 0..count {
        let mut row = Row {
            index: Chunk::decode(reader)?,
            from: Offset(reader.u64()?),
            up_to: Offset(reader.u64()?),
            stable: Offset(reader.u64()?),
            last_term: Term(reader.u64()?),
            max_timestamp: Timestamp(reader.u64()?.cast_signed()),
            uploaded_at: Timestamp(reader.u64()?.cast_signed()),
            batch_bytes: reader.u64()?,
            has_aborts: false,
            times: None,
        };

        let flags = reader.u8()?;
        row.has_aborts = flags & HAS_ABORTS != 0;
        if flags & !(HAS_ABORTS | HAS_WRONG_HEADER) == HAS_TIMES {
            row.times = Some(RowTimes {
                age_origin: Timestamp(reader.u64()?.cast_signed()),
                has_wrong_header: flags & HAS_WRONG_HEADER != 0,
            });
        } else if flags & !HAS_ABORTS != 0 {
            return Err(PayloadError::Tag { found: flags });
        }

        rows.push(row);
    }

    if !are_consecutive(&rows) {
        return Err(PayloadError::Order {
            what: "uploaded objects",
        });
    }
    Ok(rows)
}

impl Revision {
    fn encode(self, writer: &mut Writer) {
        writer.u64(self.term.0);
        writer.u64(self.number);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, PayloadError> {
        Ok(Self {
            term: Term(reader.u64()?),
            number: reader.u64()?,
        })
    }
}

impl Frontier {
    fn encode(&self, writer: &mut Writer) {
        writer.u64(self.compacted_up_to.0);

        put_count(writer, self.open.len());
        for (producer, first) in &self.open {
            writer.u64(producer.0);
            writer.u64(first.0);
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, PayloadError> {
        let compacted_up_to = Offset(reader.u64()?);

        let mut open = Vec::new();
        for _ in 0..reader.count(PRODUCERS_KEPT, 2 * size_of::<u64>())? {
            open.push((ProducerId(reader.u64()?), Offset(reader.u64()?)));
        }

        Ok(Self {
            open,
            compacted_up_to,
        })
    }
}

fn put_count(writer: &mut Writer, count: usize) {
    writer.u32(u32::try_from(count).expect("a manifest's lists are bounded"));
}

/// The size of a row without its optional fields.
const ROW_BYTES: usize = 110;

const HAS_ABORTS: u8 = 1;
const HAS_TIMES: u8 = 2;
const HAS_WRONG_HEADER: u8 = 4;

const TAG_SNAPSHOT: u8 = 1;
const TAG_SPLICE: u8 = 2;
const TAG_LOCAL_START: u8 = 3;
