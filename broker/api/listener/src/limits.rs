//! The sizes, counts and timeouts that this crate enforces.

pub(crate) use raftline_services::limits::READ_AHEAD_STEP_BYTES;
use std::time::Duration;

/// The maximum size of one authentication message. An OAuth token that lists many user groups has about 10 KiB.
pub const LOGIN_MESSAGE_BYTES_MAX: u32 = 48 << 10;

/// The longest timeout that a produce may request.
pub const PRODUCE_TIMEOUT_MAX: Duration = Duration::from_secs(600);

/// The longest wait that a fetch may request.
pub const FETCH_WAIT_MAX: Duration = Duration::from_secs(60);

/// How long a gRPC client that connected to a Kafka port gets to read the error.
pub const PROTOCOL_MISMATCH_WAIT: Duration = Duration::from_secs(1);

/// The minimum time between log lines about clients with the wrong protocol, per port. Such clients retry constantly.
pub const PROTOCOL_MISMATCH_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// How long a listener pauses when `accept` fails, for example for lack of descriptors, or when logins take all slots.
pub const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// gRPC messages and HTTP bodies up to this size are not counted against a memory budget.
pub const UNCOUNTED_BYTES_MAX: usize = 8 << 10;

/// The maximum bytes read from a connection before it has authenticated.
pub const UNPROVEN_BYTES_MAX: usize = 128 << 10;
