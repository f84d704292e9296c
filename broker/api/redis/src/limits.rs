//! The sizes and timeouts of the Redis listener.

use raftline_proto::resp::request::COMMAND_BYTES_MAX;
use std::time::Duration;

/// The Redis version that clients see. Some choose commands by it.
pub(crate) const REDIS_VERSION: &str = "7.0.15";

/// The free space that the input buffer has before each read.
pub(crate) const READ_BYTES_MIN: usize = 8 << 10;

/// The most bytes that one read takes from the socket.
pub(crate) const READ_BYTES_MAX: u64 = 128 << 10;

/// The incomplete input, queued transaction and watched keys that a connection may hold without reserving memory.
pub(crate) const UNRESERVED_BYTES_MAX: usize = 128 << 10;

/// The size limit of a transaction. Its messages may take [`COMMAND_BYTES_MAX`], and so may everything else, so that
/// any value can be stored and published together.
pub(crate) const TRANSACTION_BYTES_MAX: usize = 2 * COMMAND_BYTES_MAX;

// The smallest budget for commands must fit the largest transaction.
const _: () = assert!(TRANSACTION_BYTES_MAX == raftline_services::limits::REDIS_INPUT_BYTES_MAX);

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

/// The size limit of the script texts that this broker remembers.
pub(crate) const SCRIPT_TEXTS_BYTES: usize = 32 << 20;

/// The size of the script texts above which a pipeline is executed before it grows.
pub(crate) const PIPELINE_SCRIPT_BYTES: usize = 1 << 20;

/// The memory for the subscriptions of all connections.
pub(crate) const SUBSCRIPTIONS_BYTES: usize = 128 << 20;

/// The part of [`SUBSCRIPTIONS_BYTES`] that one connection may use.
pub(crate) const CONNECTION_SUBSCRIPTIONS_BYTES: usize = 32 << 20;

/// The memory of a subscription beyond its name.
pub(crate) const SUBSCRIPTION_OVERHEAD_BYTES: usize = 256;

/// The size limit of a subscribed channel's name.
pub(crate) const CHANNEL_BYTES_MAX: usize = 4096;

/// The most subscriptions that one request to a table's leader changes.
pub(crate) const SUBSCRIPTION_CHANGES_MAX: usize = 256;

/// The size at which a subscriber's messages are passed to its socket.
pub(crate) const MESSAGE_BATCH_BYTES: usize = 32 << 10;

/// The pause before a blocking command is repeated because the leader did not know its feed.
pub(crate) const FEED_RETRY_PAUSE: Duration = Duration::from_millis(20);

/// A refused `SELECT` of a lower number comes from an application that really expects that database.
pub(crate) const PLAUSIBLE_DATABASES: i64 = 1024;

/// The most options of one `CLIENT KILL`.
pub(crate) const CLIENT_FILTERS_MAX: usize = 16;

/// The number of tables at which the statistics of those without a connection are dropped.
pub(crate) const COUNTED_TABLES_MAX: usize = 256;

/// The most error codes that are counted for one table.
pub(crate) const ERROR_CODES_MAX: usize = 128;

/// The length at which a counted error code is cut.
pub(crate) const ERROR_CODE_BYTES_MAX: usize = 32;

/// The default of `slowlog-log-slower-than`.
pub(crate) const SLOW_LOG_MICROS: i64 = 10_000;

/// The length of a table's slow log.
pub(crate) const SLOW_LOG_ENTRIES_MAX: usize = 128;

/// The length of a table's latency history.
pub(crate) const LATENCY_SAMPLES_MAX: usize = 160;
