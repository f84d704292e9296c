//! Kafka error codes for produced batches that fail validation.

use crate::error::ErrorCode;
use raftline_proto::batch::{BatchError, Codec, RecordError};

/// Maps an error of [`raftline_proto::batch::validate`] to Kafka's error code.
///
/// Clients retry after `CORRUPT_MESSAGE`, and the Java client splits the batch after `MESSAGE_TOO_LARGE`. The other
/// codes are final, so the response should include the error text (Produce v8 and later).
#[must_use]
pub const fn error_code(error: &BatchError) -> ErrorCode {
    match error {
        BatchError::Length { .. } | BatchError::Crc { .. } => ErrorCode::CorruptMessage,
        BatchError::TooLarge { .. } | BatchError::UnpackedTooLarge { .. } => {
            ErrorCode::MessageTooLarge
        }
        BatchError::Codec { .. } => ErrorCode::UnsupportedCompressionType,
        BatchError::Transactional | BatchError::Marker => ErrorCode::InvalidRecord,
        BatchError::Record {
            reason: RecordError::TimestampRefused { .. },
            ..
        } => ErrorCode::InvalidTimestamp,
        // The client built the batch this way (a second batch, an old record format), so a retry cannot help.
        BatchError::Truncated { .. }
        | BatchError::Trailing { .. }
        | BatchError::Magic { .. }
        | BatchError::BaseOffset { .. }
        | BatchError::RecordCount { .. }
        | BatchError::LastOffsetDelta { .. }
        | BatchError::Producer { .. }
        | BatchError::Control
        | BatchError::Attributes { .. }
        | BatchError::Record { .. }
        | BatchError::Unpack { .. } => ErrorCode::InvalidRecord,
    }
}

/// Checks that a Produce request of `version` may use `codec`. Zstandard requires version 7 or later (KIP-110).
#[must_use]
pub const fn check_codec(version: i16, codec: Codec) -> ErrorCode {
    match codec {
        Codec::Zstd if version < ZSTD_FROM => ErrorCode::UnsupportedCompressionType,
        Codec::None | Codec::Gzip | Codec::Snappy | Codec::Lz4 | Codec::Zstd => ErrorCode::None,
    }
}

const ZSTD_FROM: i16 = 7;

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_proto::batch::{Builder, validate};
    use raftline_proto::time::Timestamp;

    fn batch() -> Vec<u8> {
        let mut builder = Builder::new(Codec::None);
        builder
            .push(Timestamp(1), None, Some(b"value"), &[])
            .expect("small");
        builder.build().to_vec()
    }

    /// Returns the error code for a batch whose byte at `at` is replaced by `byte`.
    fn answer(at: usize, byte: u8) -> ErrorCode {
        let mut batch = batch();
        batch[at] = byte;
        error_code(&validate(&batch).expect_err("it was changed"))
    }

    #[test]
    fn zstd_requires_produce_version_7() {
        assert_eq!(
            check_codec(6, Codec::Zstd),
            ErrorCode::UnsupportedCompressionType
        );
        assert_eq!(check_codec(7, Codec::Zstd), ErrorCode::None);
        assert_eq!(check_codec(3, Codec::Lz4), ErrorCode::None);
    }

    #[test]
    fn corruption_is_retriable_and_invalid_batches_are_not() {
        assert_eq!(
            answer(61, 99),
            ErrorCode::CorruptMessage,
            "the bytes under the checksum"
        );
        assert_eq!(answer(16, 1), ErrorCode::InvalidRecord, "magic 1");
        assert_eq!(
            answer(7, 1),
            ErrorCode::InvalidRecord,
            "a base offset from a client"
        );
        assert_eq!(answer(22, 7), ErrorCode::UnsupportedCompressionType);
        assert_eq!(answer(8, 0x7f), ErrorCode::MessageTooLarge);

        let twice = [batch(), batch()].concat();
        assert_eq!(
            error_code(&validate(&twice).expect_err("two batches")),
            ErrorCode::InvalidRecord
        );
    }
}
