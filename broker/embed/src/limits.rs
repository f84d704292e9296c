//! Limits and timeouts of the library.

use std::time::Duration;

/// The largest encoded command, query, reply or answer: 1 MiB.
pub const MESSAGE_BYTES_MAX: usize = raftline_applications::limits::MESSAGE_BYTES_MAX;

/// The default time for one operation on a group, including its retries.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// How long a stopping node waits for its state machines to be dropped. A blocked machine is left behind.
pub(crate) const MACHINES_DROP_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of threads for the few blocking disk calls of a node's network tasks.
pub(crate) const BLOCKING_THREADS_MAX: usize = 8;

/// The most operations of one kind that a node has in flight for one group.
pub(crate) const IN_FLIGHT_MAX: usize = 1024;

/// The pause before the first retry. It doubles with each further one.
pub(crate) const RETRY_PAUSE_MIN: Duration = Duration::from_millis(2);

pub(crate) const RETRY_PAUSE_MAX: Duration = Duration::from_millis(100);

/// The number of chunks of a snapshot that may wait between two threads.
pub(crate) const CHUNKS_QUEUED_MAX: usize = 4;

/// The range of the segment size, which follows a group's snapshot threshold.
pub(crate) const SEGMENT_BYTES_MIN: u64 = 64 << 10;
pub(crate) const SEGMENT_BYTES_MAX: u64 = 16 << 20;

/// How long a move waits for a new replica's node to be up, before it is rejected.
pub(crate) const NEW_NODE_WAIT: Duration = Duration::from_secs(5);

/// How often a node looks for the directories of persistent replicas that it no longer has.
pub(crate) const DIRECTORY_SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// The free disk space below which a persistent machine's fault is blamed on the disk, so that its files are kept.
pub(crate) const FULL_DISK_FREE_BYTES: u64 = 16 << 20;
