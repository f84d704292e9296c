//! The sizes, counts and timeouts of requests to a bucket.
#![cfg_attr(not(feature = "cloud"), allow(dead_code))]

use std::time::Duration;

/// Returns the timeout of one attempt to transfer this many bytes. It allows for 512 KiB per second.
pub(crate) const fn attempt_timeout(bytes: u64) -> Duration {
    Duration::from_secs(10 + (bytes >> 19))
}

/// Returns the timeout of a whole request, with its retry and the wait for credentials or a thread.
pub(crate) fn request_timeout(bytes: u64) -> Duration {
    attempt_timeout(bytes) * 2 + attempt_timeout(0)
}

/// The timeout for resolving a name, connecting and the TLS handshake.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause before a request's only retry.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(100);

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

/// The unused connections that stay open.
pub(crate) const IDLE_CONNECTIONS_MAX: usize = 32;

/// The time after which an unused connection is not used again, because a firewall may have dropped it.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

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
