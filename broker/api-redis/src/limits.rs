//! The sizes and timeouts of the Redis listener.

use std::time::Duration;

/// The Redis version that clients see. Some choose commands by it.
pub(crate) const REDIS_VERSION: &str = "7.0.15";

/// The free space that the input buffer has before each read.
pub(crate) const READ_BYTES_MIN: usize = 8 << 10;

/// The most bytes that one read takes from the socket.
pub(crate) const READ_BYTES_MAX: u64 = 128 << 10;

/// The incomplete input, queued transaction and watched keys that a connection may hold without reserving memory.
pub(crate) const UNRESERVED_BYTES_MAX: usize = 128 << 10;

/// The most commands of one connection that are executed together.
pub(crate) const PIPELINE_STEPS_MAX: usize = 1024;

/// The unread replies that a connection may hold without using the shared budget.
pub(crate) const OWN_REPLY_KIBIBYTES: u32 = 256;

/// How long a client may go without reading any of its waiting replies.
pub(crate) const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// The size limit of a connection's name.
pub(crate) const CLIENT_NAME_BYTES_MAX: usize = 1024;

/// How long the Redis addresses of the other brokers are used before they are asked again.
pub(crate) const DIRECTORY_AGE_MAX: Duration = Duration::from_secs(2);

/// How long `INFO` waits for the size of the table.
pub(crate) const INFO_WAIT: Duration = Duration::from_secs(1);

/// How long input is discarded after a protocol error, before the connection is closed.
pub(crate) const DRAIN_TIME: Duration = Duration::from_secs(1);

/// The size limit of the arguments of `CONFIG`, whose patterns are matched on a socket's thread.
pub(crate) const CONFIG_BYTES_MAX: usize = 16 << 10;
