//! A readable view of a batch's records, which copies nothing if they are uncompressed.

use super::record::Records;
use super::{BatchError, BatchHeader, Codec, HEADER_BYTES, check_crc, compression};
use crate::limits::BATCH_DECOMPRESSED_BYTES_MAX;
use bytes::Bytes;

/// A verified and decompressed batch. Its records are borrowed views, and [`BatchView::share`] turns a part of one into
/// `Bytes` that keep the batch alive.
#[derive(Clone, Debug)]
pub struct BatchView {
    header: BatchHeader,
    /// The decompressed bytes after the header.
    decompressed: Bytes,
}

impl BatchView {
    /// Verifies the checksum of `batch`, which must hold exactly one batch, and decompresses it to at most
    /// [`BATCH_DECOMPRESSED_BYTES_MAX`]. The records are validated as they are read.
    ///
    /// # Errors
    /// Fails like [`check_crc`], or if the records cannot be decompressed.
    pub fn open(batch: &Bytes) -> Result<Self, BatchError> {
        let header = check_crc(batch)?;
        let packed = batch.slice(HEADER_BYTES..);
        let unpacked = match header.attributes.codec()? {
            Codec::None => packed,
            // A compacted batch may have no records, and then nothing to decompress.
            _ if header.record_count == 0 && packed.is_empty() => packed,
            codec => compression::decompress(codec, &packed, BATCH_DECOMPRESSED_BYTES_MAX)?.into(),
        };

        Ok(Self {
            header,
            decompressed: unpacked,
        })
    }

    /// Returns the decoded header.
    #[must_use]
    pub const fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// Returns the size of the records after decompression.
    #[must_use]
    pub fn decompressed_bytes(&self) -> usize {
        self.decompressed.len()
    }

    /// Returns the decompressed bytes after the header.
    pub(super) fn decompressed(&self) -> &[u8] {
        &self.decompressed
    }

    /// Returns an iterator over the records, which ends after the first error.
    #[must_use]
    pub fn records(&self) -> Records<'_> {
        Records::new(&self.header, &self.decompressed)
    }

    /// Returns a key, value or header value of one of this batch's records as shared bytes, without a copy.
    ///
    /// # Panics
    /// Panics if `part` does not point into this batch's records.
    #[must_use]
    pub fn share(&self, part: &[u8]) -> Bytes {
        self.decompressed.slice_ref(part)
    }
}
