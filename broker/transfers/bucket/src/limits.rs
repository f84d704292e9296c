//! The sizes, counts and timeouts of requests to a bucket.
#![cfg_attr(not(feature = "cloud"), allow(dead_code))]

use std::time::Duration;

/// Returns the time in which a transfer of this size ends at 512 KiB per second. An upload may be silent for that long,
/// because the network's buffers hide its progress.
pub(crate) const fn usual_time(bytes: u64) -> Duration {
    Duration::from_secs(10 + (bytes >> 19))
}

/// Returns the timeout of a request to a directory, with the wait for a thread. A file system shows no progress.
pub(crate) fn directory_timeout(bytes: u64) -> Duration {
    usual_time(bytes) * 4
}

/// Returns the timeout of a whole request to a store that is never silent for long. It allows for 8 KiB per second.
pub(crate) fn request_timeout(bytes: u64) -> Duration {
    usual_time(0) * 3 + Duration::from_secs(bytes >> 13)
}

/// The size from which a transfer waits for its turn.
pub(crate) const PACED_BYTES_MIN: u64 = 128 << 10;

/// The size from which a download is kept outside the heap. It keeps a cache of 8 GiB below Linux's limit on maps.
pub(crate) const MAPPED_BYTES_MIN: usize = 256 << 10;

/// The transfers in each direction that run at once, at the start and at most.
pub(crate) const TRANSFERS_FIRST: usize = 4;
pub(crate) const TRANSFERS_MAX: usize = 128;

/// The length at which a store's explanation of an error is cut.
pub(crate) const STORE_MESSAGE_CHARS_MAX: usize = 300;

/// The timeout for resolving a name, connecting and the TLS handshake.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The first and the longest pause between two attempts of a request, before jitter of up to as much again.
pub(crate) const RETRY_PAUSE_MIN: Duration = Duration::from_millis(100);
pub(crate) const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);

/// The time for which a request is retried after a network or server error. Its first retry is made in any case.
pub(crate) const RETRY_TIME: Duration = Duration::from_secs(3);

/// The time for which a request is retried while the store throttles. It is below every [`request_timeout`].
pub(crate) const THROTTLED_RETRY_TIME: Duration = Duration::from_secs(20);

/// The requests that run at once after the store has throttled one, and the time for which that applies.
pub(crate) const THROTTLED_REQUESTS_MAX: usize = 4;
pub(crate) const THROTTLE_TIME: Duration = Duration::from_secs(2);

/// The timeout for all pages of a listing.
pub(crate) const LISTING_TIMEOUT: Duration = Duration::from_secs(300);

/// The children of one folder. As full objects, they hold 30 TiB of one partition.
pub(crate) const LISTING_ENTRIES_MAX: usize = 1_000_000;

/// The size of a response other than a range of an object, such as a page of a listing.
pub(crate) const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// The size of Azure's response to a batch of one deletion.
pub(crate) const BATCH_RESPONSE_BYTES_MAX: usize = 16 << 10;

/// The size of an error response in which its code is looked up.
pub(crate) const ERROR_BYTES_MAX: usize = 64 << 10;

/// The threads for HTTP and TLS.
pub(crate) const NETWORK_THREADS_MAX: usize = 4;

/// The concurrent uploads to a directory. On a hanging share, each keeps its thread and its object.
pub(crate) const DIRECTORY_UPLOADS_MAX: usize = 4;

/// The other concurrent requests to a directory.
pub(crate) const DIRECTORY_REQUESTS_MAX: usize = 8;

/// The attempts to move an object into a folder that deletions remove whenever it is empty.
pub(crate) const RENAME_ATTEMPTS: usize = 8;

/// The age at which a temporary file counts as abandoned, and the interval between searches for such files.
pub(crate) const TEMPORARY_FILE_AGE: Duration = Duration::from_secs(3600);
