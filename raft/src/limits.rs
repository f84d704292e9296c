//! The engine's limits and default timeouts.

use core::time::Duration;
use raftline_proto::limits::{REPLICAS_MAX, VOTERS_MAX};

/// The default limit on unacknowledged bytes sent to one follower (the byte window).
pub const IN_FLIGHT_BYTES_MAX: u64 = 8 << 20;

/// The default limit on unacknowledged messages with entries sent to one follower (the message window).
pub const IN_FLIGHT_MESSAGES_MAX: usize = 64;

/// The default limit on uncommitted bytes. A proposal may exceed it if no other entry is uncommitted.
pub const UNCOMMITTED_BYTES_MAX: u64 = 64 << 20;

/// The default limit on proposed entries that are not committed yet.
pub const UNCOMMITTED_ENTRIES_MAX: usize = 1 << 16;

/// The size limit of the entries in a probe, an append with which the leader tests where a follower's log matches its
/// own. The limit is low, because the follower may reject the probe.
pub const PROBE_BYTES_MAX: u64 = 64 << 10;

/// The default lower bound of the election timeout.
pub const ELECTION_TIMEOUT_MIN: Duration = Duration::from_millis(300);

/// The default upper bound of the election timeout.
pub const ELECTION_TIMEOUT_MAX: Duration = Duration::from_millis(900);

/// The default time that a leader waits for progress before it probes a follower again.
pub const RESEND: Duration = Duration::from_millis(200);

/// The delay before the preferred leader of a new group first retries its campaign. It doubles up to the resend
/// interval. It is short because the other brokers create their replicas from the same metadata entry, only a few
/// milliseconds later.
pub const FIRST_WAIT: Duration = Duration::from_millis(10);

/// How long a replica delays voting and campaigning while other voters are down, if startup truncated an invalid end of
/// its log. Those voters may hold committed entries that it lost. The wait is long, because machines that lost power
/// together do not restart at the same moment.
pub const TORN_WAIT: Duration = Duration::from_secs(10);

/// How long a replica delays voting and campaigning for a voter that is up but has not reported its log end, if startup
/// truncated an invalid end of the replica's own log. A working voter reports its log end within this time by
/// campaigning, so a silent one must be offline.
pub const SILENT_WAIT: Duration = Duration::from_secs(3);

/// If a leader cannot send an append because the transport's queue is full, it first retries after `Config::resend`
/// divided by this value. The delay doubles with each further retry.
pub const BUSY_RETRY_FRACTION: u32 = 8;

/// The longest delay before a full transport queue is retried.
pub const BUSY_RETRY_MAX: Duration = Duration::from_secs(1);

/// The number of maximum election timeouts after which a follower that does not reply counts as dead for check-quorum,
/// even if its node is up.
pub const SILENCE_TIMEOUTS: u32 = 2;

const _: () = assert!(ELECTION_TIMEOUT_MIN.as_micros() < ELECTION_TIMEOUT_MAX.as_micros());
const _: () = assert!(
    RESEND.as_micros() < ELECTION_TIMEOUT_MIN.as_micros(),
    "resend before elections"
);
const _: () =
    assert!(RESEND.as_micros() / (BUSY_RETRY_FRACTION as u128) < BUSY_RETRY_MAX.as_micros());
const _: () = assert!(PROBE_BYTES_MAX <= IN_FLIGHT_BYTES_MAX);
const _: () = assert!(VOTERS_MAX <= REPLICAS_MAX);

/// The number of unacknowledged messages for which a leader keeps memory while a peer is idle.
pub(crate) const IN_FLIGHT_SLOTS_KEPT: usize = 4;
