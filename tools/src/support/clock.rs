//! Clock reads for the CLI: monotonic time for measurements, and wall-clock time for timestamps.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Returns the monotonic time, for measurements and deadlines.
#[allow(
    clippy::disallowed_methods,
    reason = "a CLI has no caller that supplies the time"
)]
pub fn monotonic() -> Instant {
    Instant::now()
}

/// Returns the time since the Unix epoch.
#[allow(
    clippy::disallowed_methods,
    reason = "a CLI has no caller that supplies the time"
)]
pub fn wall() -> Duration {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
}

/// Returns the milliseconds since the Unix epoch.
pub fn wall_ms() -> i64 {
    i64::try_from(wall().as_millis()).unwrap_or(i64::MAX)
}
