//! Limits on the work that the web console may cause in a broker.

use std::time::Duration;

/// The maximum pages with live updates. The last quarter is reserved for users who may describe the cluster.
pub const STREAMS_MAX: usize = 64;

/// The maximum pages with live updates for one login.
pub const STREAMS_PER_USER_MAX: usize = 16;

/// How often a live page is rebuilt. It is sent only if it has changed.
pub const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// How long other brokers' answers are shared between pages. It is below the refresh interval, so no page sees one
/// twice.
pub const SHARED_AGE_MAX: Duration = Duration::from_millis(900);

/// The maximum rows of a list in one response.
pub const ROWS_MAX: usize = 100;

/// The timeout for another broker's answer. A hung broker must show as down within three seconds.
pub const INQUIRY_WAIT: Duration = Duration::from_millis(800);

/// How long the verdict on whether a broker is safe to stop is cached, unless a leader, replica or broker changes.
/// Computing it examines every replica of the cluster.
pub const VERDICT_AGE_MAX: Duration = Duration::from_secs(30);

/// The maximum partitions that the message browser reads for one response.
pub const BROWSED_PARTITIONS_MAX: usize = 32;

/// The maximum partitions that one leader reads for one request of the message browser.
pub const EXCERPTS_MAX: usize = 8;

/// The initial estimate of the bytes to read per displayed record.
pub const RECORD_BYTES_GUESS: u64 = 2 << 10;

/// The bytes after which the browser reads no further batch of a partition, and no further partition for a request.
pub const BROWSED_BYTES: u64 = 256 << 10;

/// Uncompressed batches up to this total size are scanned inline, because a thread switch would cost more.
pub const SCANNED_IN_PLACE_BYTES_MAX: usize = 16 << 10;

/// The pause per non-empty partition, about ten times the longest read, so that a search cannot occupy a whole core.
pub const BROWSING_PAUSE: Duration = Duration::from_millis(5);

/// The maximum displayed bytes of a value. A key and each header get a sixty-fourth of this.
pub const VALUE_BYTES_MAX: usize = 64 << 10;

/// The maximum displayed headers of a record.
pub const HEADERS_MAX: usize = 32;

/// The maximum bytes of keys, values and headers in one response, beyond one record per partition.
pub const PAGE_BYTES_MAX: usize = 1 << 20;

/// How long a console login lasts, unless the session limit or the token's lifetime is shorter.
pub const SESSION_LIFETIME: Duration = Duration::from_secs(8 * 3600);

/// The maximum sessions per user. A further login ends that user's oldest session.
pub const SESSIONS_PER_USER_MAX: usize = 16;

/// The maximum sessions of all users. A further login ends the oldest session.
pub const SESSIONS_MAX: usize = 1024;
