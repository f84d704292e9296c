//! Metadata snapshots, which are stored in the metadata log as the payloads of *snapshot* entries. A reader can start
//! at a snapshot, so earlier entries may be deleted (docs/decisions/0014).
//!
//! A snapshot is one or more consecutive entries from the same leader.
//!
//! ```text
//! u16 version (1), u32 part, from 0, u8 1 if it is the last one, and metadata records as in `payload`: u32 count, each ...
//! ```
//!
//! The records describe the current state, not changes. There is one each of `Cluster`, `Groups` and `ProducerIds`, one
//! `Broker` per broker, and one `TopicCreated` per topic with its configs and all its partitions. Schemas follow in
//! this order: `SchemaIds` for each context, each `Schema`, and then each `SubjectVersion` and `SubjectConfigured`.

use crate::cursor::{Reader, Writer};
use crate::metadata::MetadataRecord;
use crate::payload::{PayloadError, get_records, put_records};
use alloc::sync::Arc;
use alloc::vec::Vec;

/// One entry of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotPart {
    /// The entry's number within its snapshot, from 0.
    pub part: u32,
    /// Whether this part completes the snapshot.
    pub is_last: bool,
    /// The records, at most [`METADATA_RECORDS_MAX`](crate::limits::METADATA_RECORDS_MAX).
    pub records: Arc<[MetadataRecord]>,
}

/// The version of the layout described in the module documentation.
pub const VERSION: u16 = 1;

/// The bytes of a payload that [`SnapshotPart::head`] reads.
pub const HEAD_BYTES: usize = 7;

impl SnapshotPart {
    /// Encodes the part.
    ///
    /// # Errors
    /// Rejects anything that [`SnapshotPart::decode`] would reject, so that every committed entry can be read back.
    pub fn encode(&self) -> Result<Vec<u8>, PayloadError> {
        let mut writer = Writer::new();
        writer.u16(VERSION);
        writer.u32(self.part);
        writer.u8(self.is_last.into());
        put_records(&mut writer, &self.records)?;
        Ok(writer.into_bytes())
    }

    /// Decodes a part that fills `bytes` exactly.
    ///
    /// # Errors
    /// Fails if the input is malformed, out of order or over a limit.
    pub fn decode(bytes: &[u8]) -> Result<Self, PayloadError> {
        let mut reader = Reader::new(bytes);
        match reader.u16()? {
            VERSION => {}
            found => return Err(PayloadError::Version { found }),
        }

        let part = reader.u32()?;
        let is_last = match reader.u8()? {
            0 => false,
            1 => true,
            found => return Err(PayloadError::Tag { found }),
        };

        let records = get_records(&mut reader)?.into();
        reader.finish()?;
        Ok(Self {
            part,
            is_last,
            records,
        })
    }

    /// Returns the part's number and whether it is the last one, from the first [`HEAD_BYTES`] of its payload.
    #[must_use]
    pub fn head(payload: &[u8]) -> Option<(u32, bool)> {
        let mut reader = Reader::new(payload);
        let version = reader.u16().ok()?;
        (version == VERSION).then_some((reader.u32().ok()?, reader.u8().ok()? == 1))
    }
}
