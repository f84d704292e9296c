//! Limits on Kafka requests. A request over a limit is never truncated: it is rejected with the value and the limit.

use raftline_proto::limits::BATCH_BYTES_MAX;

/// The largest request or response, excluding its size prefix: 100 MiB, like Kafka's `socket.request.max.bytes`.
pub const FRAME_BYTES_MAX: u32 = 100 << 20;

/// The smallest amount of buffer space reserved for the rest of an incomplete frame: 64 KiB.
pub const FRAME_RESERVE_BYTES_MIN: usize = 64 << 10;

/// The largest body of any request except Produce: 16 MiB.
pub const BODY_BYTES_MAX: usize = 16 << 20;

/// The longest string in a request or response: the range of a 16-bit size. Kafka applies it to varint sizes too.
pub const TEXT_BYTES_MAX: usize = i16::MAX as usize;

/// The most array elements in one request, summed over all arrays, including nested ones.
pub const REQUEST_ELEMENTS_MAX: usize = 1 << 18;

/// The most unknown tagged fields in one request. Current clients send none.
pub const REQUEST_TAGS_MAX: usize = 256;

/// The most memory that the arrays of one request may use once decoded: 16 MiB.
pub const DECODED_BYTES_MAX: usize = 16 << 20;

/// The most memory that decoding may use per byte of the body, excluding tagged fields. See [`crate::precheck`].
pub const DECODED_FACTOR_MAX: usize = 64;

/// The memory that one unknown tagged field is assumed to use once decoded: the field, plus the first node of the map
/// that stores it.
pub const TAG_DECODED_BYTES: usize = 512;

/// The deepest nesting of structures in a request.
pub const NESTING_MAX: usize = 6;

const _: () = assert!(
    BATCH_BYTES_MAX < FRAME_BYTES_MAX,
    "the largest batch must fit in a request"
);
const _: () = assert!(BODY_BYTES_MAX < FRAME_BYTES_MAX as usize);
const _: () = assert!(
    REQUEST_TAGS_MAX * TAG_DECODED_BYTES < DECODED_BYTES_MAX,
    "tagged fields alone must not exceed the memory limit"
);

/// The most acknowledgement batches, topics and partitions in one ShareFetch or ShareAcknowledge request. A consumer may
/// acknowledge each record that it holds separately.
pub const SHARE_ACKNOWLEDGEMENTS_MAX: usize = 250_000;
