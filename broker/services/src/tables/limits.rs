//! Each user's shares of the resources of Redis tables on one broker. They apply while ACLs are enforced.

use std::time::Duration;

/// While other users are active, a user's costly steps may take one part in this many of a thread's time.
pub(super) const TIME_SHARE_DIVISOR: u32 = 4;

/// How far a user may be ahead of its share of time before its costly steps wait.
pub(super) const TIME_SHARE_BURST: Duration = Duration::from_secs(1);

/// How long a user counts as active after a request.
pub(super) const ACTIVE_USER_TIME: Duration = Duration::from_secs(60);

/// How long a request waits for its user's share of time.
pub(super) const TIME_SHARE_WAIT_MAX: Duration = Duration::from_secs(60);
