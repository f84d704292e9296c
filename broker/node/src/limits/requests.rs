//! Limits on the CPU time and memory that clients' requests may use.

use std::ops::RangeInclusive;
use std::time::Duration;

/// The number of threads that validate compressed batches: half of the cores, within this range.
pub const VALIDATION_THREADS: RangeInclusive<usize> = 2..=8;

/// The decompressed bytes after which a produce request's remaining compressed batches get a retriable error.
pub const DECOMPRESSED_BYTES_BASE: usize = 64 << 20;

/// Every compressed byte of a request raises that budget by this many bytes, so ordinary compression ratios never exhaust it.
pub const DECOMPRESSED_BYTES_PER_BYTE: usize = 16;

/// The decompressed bytes of one request that may be validated on a socket thread, which saves two thread switches.
pub const INLINE_DECOMPRESSED_BYTES: usize = 64 << 10;

/// Larger compressed batches are always validated on the pool.
pub const INLINE_BATCH_BYTES_MAX: usize = 8 << 10;

/// The least that an inline batch is charged, to account for setting up its decompressor.
pub const INLINE_SETUP_BYTES: usize = 4 << 10;

/// One principal's share of the memory for Kafka requests: one request of the maximum size.
pub const KAFKA_FRAMES_SHARE_BYTES: usize = raftline_kafka::limits::FRAME_BYTES_MAX as usize;

/// The memory for gRPC messages that are arriving or waiting to be served, over all connections.
pub const GRPC_MESSAGES_BYTES: usize = 256 << 20;

/// One principal's share of that memory: two messages of the maximum size.
pub const GRPC_MESSAGES_SHARE_BYTES: usize = 2 * raftline_proto::limits::MESSAGE_BYTES_MAX;

/// gRPC messages and HTTP bodies up to this size are not counted against a budget.
pub const UNCOUNTED_BYTES_MAX: usize = 8 << 10;

/// How long a gRPC message waits for memory before its stream fails.
///
/// A waiting stream's data fills the HTTP/2 connection window, which can starve the streams that hold the memory. Failing it frees both.
pub const GRPC_MEMORY_WAIT: Duration = Duration::from_secs(10);

/// The bytes that a gRPC connection may always read ahead of its request handlers.
pub const READ_AHEAD_STEP_BYTES: usize = 1 << 20;

/// The memory for reading further ahead, over all gRPC connections.
pub const READ_AHEAD_BYTES: usize = 128 << 20;

/// The memory for the bodies of HTTP requests, over all connections.
pub const HTTP_BODIES_BYTES: usize = 64 << 20;

/// One principal's share of that memory: four bodies of the maximum size.
pub const HTTP_BODIES_SHARE_BYTES: usize = 4 * super::HTTP_BODY_BYTES_MAX;

/// After a larger Kafka request the connection replaces its receive buffer, which would otherwise keep that size.
pub const KAFKA_BUFFER_KEPT_BYTES_MAX: usize = 2 << 20;

/// Connections of one API that have not authenticated yet get a pool of a quarter of its slots, within this range.
pub const PENDING_CONNECTIONS: RangeInclusive<usize> = 16..=1024;

/// When that pool is full, a new connection replaces the oldest one if it has had this long to authenticate.
pub const PENDING_AGE_MIN: Duration = Duration::from_secs(1);
