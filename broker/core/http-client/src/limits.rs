//! The bounds of a client's connections.

use std::time::Duration;

/// The unused connections to one server that stay open.
pub(crate) const IDLE_CONNECTIONS_MAX: usize = 32;

/// The time after which an unused connection is closed, because a firewall may have dropped it. It is shorter than a
/// request's timeout, so the retry after a timeout does not get another dropped connection.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(9);

/// The size of the parts in which a request's body is sent. Each part counts as progress.
pub(crate) const UPLOAD_PART_BYTES: usize = 64 << 10;
