//! What the console may cost a broker.

use std::time::Duration;

/// Pages that are kept up to date at once. The last quarter is for those who may describe the cluster.
pub const STREAMS_MAX: usize = 64;

/// So many of them may have the same login.
pub const STREAMS_PER_USER_MAX: usize = 16;

/// How often such a page is made anew. It is sent if it has changed.
pub const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// What one page has asked of other brokers serves other pages for so long: less than an interval, so none sees it twice.
pub const SHARED_AGE_MAX: Duration = Duration::from_millis(900);

/// Rows of a list in one answer.
pub const ROWS_MAX: usize = 100;

/// For another broker's answer: one that hangs is to show as down within three seconds.
pub const INQUIRY_WAIT: Duration = Duration::from_millis(800);

/// Whether a broker is safe to stop takes a look at every replica of the cluster. While no leader, replica or broker comes or goes,
/// the verdict is kept for so long.
pub const VERDICT_AGE_MAX: Duration = Duration::from_secs(30);

/// The message browser reads so many partitions for one answer.
pub const BROWSED_PARTITIONS_MAX: usize = 32;

/// A leader answers for so many of them at once.
pub const EXCERPTS_MAX: usize = 8;

/// What is read at first for each record that is to be shown.
pub const RECORD_BYTES_GUESS: u64 = 2 << 10;

/// Once so much is read, no further batch of that partition is, and no further partition for that question.
pub const BROWSED_BYTES: u64 = 256 << 10;

/// Uncompressed batches up to this size together are read in place: a change of threads would cost more.
pub const SCANNED_IN_PLACE_BYTES_MAX: usize = 16 << 10;

/// The pause for each partition that has records, about ten times what the longest reading takes: a search does not get a whole processor.
pub const BROWSING_PAUSE: Duration = Duration::from_millis(5);

/// Shown of a value; of a key and of each header a sixty-fourth.
pub const VALUE_BYTES_MAX: usize = 64 << 10;

/// Later ones of a record are not shown.
pub const HEADERS_MAX: usize = 32;

/// Of keys, values and headers in one answer, beyond one record of each partition.
pub const PAGE_BYTES_MAX: usize = 1 << 20;

/// From a login to the next one, unless sessions or the token are shorter.
pub const SESSION_LIFETIME: Duration = Duration::from_secs(8 * 3600);

/// One more ends that user's oldest.
pub const SESSIONS_PER_USER_MAX: usize = 16;

/// One more ends the oldest, whoever has it.
pub const SESSIONS_MAX: usize = 1024;
