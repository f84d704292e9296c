//! The sizes, counts and timeouts that this crate enforces.

pub(crate) use raftline_listener::limits::{PROTOCOL_MISMATCH_WAIT, UNCOUNTED_BYTES_MAX};
pub(crate) use raftline_services::limits::{HTTP_BODY_BYTES_MAX, ROWS_MAX, STREAMS_MAX};
use std::time::Duration;

/// The maximum size of an HTTP request's headers.
pub const HTTP_HEADER_BYTES_MAX: usize = 64 << 10;

/// The timeout for receiving a request's headers, and for a connection without a request.
pub const HTTP_HEADER_TIMEOUT: Duration = Duration::from_secs(60);

/// The timeout for receiving a request's body and answering it.
pub const HTTP_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// An HTTP connection is closed if its client reads nothing of a response for this long.
pub const HTTP_WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum number of console pages with live updates that one login may have open.
pub const STREAMS_PER_USER_MAX: usize = 16;

/// How often the data of a console page with live updates is rebuilt. The data is sent only if it has changed.
pub const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// The maximum partitions that the message browser reads for one response.
pub const BROWSED_PARTITIONS_MAX: usize = 32;

/// The message browser scans uncompressed batches up to this total size on the request's own thread, because a thread
/// switch would cost more than the scan.
pub const SCANNED_IN_PLACE_BYTES_MAX: usize = 16 << 10;

/// How long the message browser pauses after each read, so that a search leaves the leader time for clients.
pub const BROWSING_PAUSE: Duration = Duration::from_millis(5);

/// The maximum bytes of a record's value that the console displays. The limit for a key, and for each header, is 1/64
/// of this.
pub const VALUE_BYTES_MAX: usize = 64 << 10;

/// A search request starts no further read after this time, and reports its progress.
pub const SEARCH_SLICE_TIME: Duration = Duration::from_millis(500);

/// How long one search decodes records before other requests get their turn.
pub const SEARCH_TURN_TIME: Duration = Duration::from_millis(200);

/// The maximum bytes of a key, value or header that are decoded, and of a record that is returned whole.
pub const DECODED_PART_BYTES_MAX: usize = 4 << 20;

/// The maximum headers of a record that are decoded.
pub const DECODED_HEADERS_MAX: usize = 10_000;

/// The maximum cached codecs.
pub const CODECS_MAX: usize = 128;

/// The maximum bytes of schema text behind all cached codecs.
pub const CODEC_SOURCE_BYTES_MAX: usize = 4 << 20;

/// A scan releases its codecs once it holds more than this many.
pub const CODECS_PER_SCAN_MAX: usize = 8;

/// The maximum records that one request parses or produces.
pub const IMPORTED_RECORDS_MAX: usize = 1000;

/// The maximum displayed headers of a record.
pub const HEADERS_MAX: usize = 32;

/// The maximum bytes of keys, values and headers in one response of the message browser. One record per partition is
/// returned even beyond this limit.
pub const PAGE_BYTES_MAX: usize = 1 << 20;

/// How long a console login lasts, unless the session limit or the token's lifetime is shorter.
pub const SESSION_LIFETIME: Duration = Duration::from_secs(8 * 3600);

/// The maximum sessions per user. A further login ends that user's oldest session.
pub const SESSIONS_PER_USER_MAX: usize = 16;

/// The maximum sessions of all users. A further login ends the oldest session.
pub const SESSIONS_MAX: usize = 1024;

/// How long the measured sizes and record counts of all topics are reused.
pub const USAGE_AGE_MAX: Duration = Duration::from_secs(3);

/// How long one request to drain a broker keeps starting reassignments.
pub const DRAIN_STEP_TIME: Duration = Duration::from_secs(3);

/// The number of groups whose lag is measured concurrently. A list of at most this many is measured for each request.
pub const LAG_GROUPS_AT_ONCE: usize = 32;

/// The maximum groups in one survey of lag.
pub const LAG_GROUPS_MAX: usize = 5000;

/// A survey of lag ends once it has seen this many offsets.
pub const LAG_OFFSETS_MAX: usize = 200_000;

/// The maximum partitions whose end offsets are looked up for one survey of share groups.
pub const LAG_PARTITIONS_MAX: usize = 20_000;

/// The timeout of a survey of lag.
pub const LAG_SURVEY_TIMEOUT: Duration = Duration::from_secs(5);

/// How long all viewers share a survey of lag, from its start.
pub const LAG_AGE_MAX: Duration = Duration::from_secs(10);

/// The maximum bytes of decoded records for one redrive, or one page of dead letters.
pub const REDRIVE_READ_BYTES_MAX: usize = 128 << 20;

/// A page of dead letters ends once this many bytes were read for it.
pub const LETTER_PAGE_READ_BYTES: usize = 16 << 20;

/// The maximum size of a redriven batch that has several records.
pub const REDRIVE_BATCH_BYTES: usize = 16 << 10;

/// The timeout of a redrive's transaction, which ends it if the browser disconnects.
pub const REDRIVE_TIMEOUT_MS: i32 = 30_000;

/// How often a redrive repeats a request while it waits for a leader or an earlier transaction.
pub const REDRIVE_RETRIES_MAX: usize = 100;

/// The pause before a redrive repeats a request.
pub const REDRIVE_RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The maximum displayed fields of an entry in a Redis stream.
pub const STREAM_FIELDS_MAX: usize = 16;

/// The largest value of a table that the console opens for editing.
pub const EDITED_VALUE_BYTES_MAX: usize = 256 << 10;

/// The maximum keys of a table that are examined to find its locks.
pub const LOCK_KEYS_MAX: i64 = 10_000;

/// The maximum displayed bytes of a table's key or value.
pub const TABLE_VALUE_BYTES_MAX: usize = 4 << 10;

/// The number of unsolved problems that the balancer page of the console lists. The rest are only counted.
pub(crate) const OBSTACLES_SHOWN_MAX: usize = 10;
