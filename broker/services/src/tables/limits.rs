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

/// The memory for one user's subscriptions. It is half of the broker's.
pub(super) const USER_SUBSCRIPTIONS_BYTES: usize = 64 << 20;

/// The size limit of one user's patterns that are more than a prefix. Each `PUBLISH` may have to read all of them.
pub(super) const USER_PATTERNS_BYTES: usize = 1 << 20;

/// The size of one user's unread messages above which its subscribers may have only a small backlog.
pub(super) const USER_BACKLOGS_BYTES: usize = crate::limits::SUBSCRIBER_BACKLOGS_BYTES / 2;

/// The part of the pool for unread replies that one user may hold.
pub(super) const USER_REPLIES_KIBIBYTES: usize = crate::limits::REDIS_REPLIES_KIBIBYTES / 4 * 3;
