//! The checks that a broker applies to a client's batch.

use super::record::Records;
use super::{BatchError, BatchHeader, CRC_FROM, Codec, HEADER_BYTES};
use crate::entry::BatchInfo;
use crate::limits::BATCH_BYTES_MAX;
use crate::time::Timestamp;

/// The attribute bits that a producer may set: the codec and the transactional flag.
const CLIENT_ATTRIBUTES: u16 = 0x7 | super::TRANSACTIONAL;

/// Validates a batch that a client wants to append. It must be exactly one batch of format 2, with base offset 0,
/// consecutive offsets, a known codec, no marker, consistent producer fields and a valid checksum. The records of
/// an uncompressed batch are also checked, and give the result its max timestamp; [`super::scan`] checks
/// compressed ones.
///
/// # Errors
/// Returns the first problem found.
pub fn validate(bytes: &[u8]) -> Result<BatchInfo, BatchError> {
    validate_and_find_header(bytes, None).map(|(info, _)| info)
}

/// Works like [`validate`], and also returns whether an uncompressed record has a header with this name.
///
/// # Errors
/// Returns the first problem found.
pub fn validate_and_find_header(
    bytes: &[u8],
    name: Option<&[u8]>,
) -> Result<(BatchInfo, bool), BatchError> {
    let header = check_crc(bytes)?;
    if header.base_offset.0 != 0 {
        return Err(BatchError::BaseOffset {
            found: header.base_offset.0.cast_signed(),
        });
    }

    let signed = |count| i32::try_from(count).expect("counts are bounded");
    if header.record_count == 0 {
        return Err(BatchError::RecordCount { found: 0 });
    }

    // Offsets must be consecutive (ARCHITECTURE.md). A batch with gaps would create offsets that no record ever had.
    // Only compaction may leave gaps.
    if header.record_count != header.offset_count {
        let record_count = signed(header.record_count);
        let last_offset_delta = signed(header.offset_count - 1);
        return Err(BatchError::LastOffsetDelta {
            record_count,
            last_offset_delta,
        });
    }

    let attributes = header.attributes;
    if attributes.is_control() {
        return Err(BatchError::Control);
    }
    if attributes.is_transactional() && header.producer.is_none() {
        return Err(BatchError::Transactional);
    }

    if attributes.get() & !CLIENT_ATTRIBUTES != 0 {
        return Err(BatchError::Attributes {
            found: attributes.get(),
        });
    }

    let mut info = header.info();
    let mut has_header = false;
    if attributes.codec()? == Codec::None {
        info.max_timestamp = Timestamp(i64::MIN);
        for record in Records::new(&header, &bytes[HEADER_BYTES..]) {
            let mut record = record?;
            info.max_timestamp = info.max_timestamp.max(record.timestamp);
            has_header |= name.is_some_and(|name| record.headers.any(|it| it.name == name));
        }
    }

    Ok((info, has_header))
}

/// Checks that `bytes` are exactly one batch with a valid checksum. This is enough for reading a stored batch.
///
/// # Errors
/// [`BatchError::Crc`], a size mismatch, or an error of [`BatchHeader::decode`].
pub fn check_crc(bytes: &[u8]) -> Result<BatchHeader, BatchError> {
    if bytes.len() > BATCH_BYTES_MAX as usize {
        return Err(BatchError::TooLarge {
            found: bytes.len() as u64,
            max: BATCH_BYTES_MAX,
        });
    }

    let header = BatchHeader::decode(bytes)?;
    let available = bytes.len() as u64;
    let needed = u64::from(header.batch_bytes);
    if needed > available {
        return Err(BatchError::Truncated { needed, available });
    }

    if needed < available {
        return Err(BatchError::Trailing {
            batch_bytes: header.batch_bytes,
            available,
        });
    }

    let computed = crc_fast::crc32_iscsi(&bytes[CRC_FROM..]);
    if header.crc != computed {
        return Err(BatchError::Crc {
            stored: header.crc,
            computed,
        });
    }

    Ok(header)
}
