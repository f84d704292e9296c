//! The bounds of a client's pool of connections.

use std::time::Duration;

/// The unused connections that stay open.
pub(crate) const IDLE_CONNECTIONS_MAX: usize = 32;

/// The time after which an unused connection is not used again, because a firewall may have dropped it.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
