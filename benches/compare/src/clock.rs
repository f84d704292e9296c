//! Time and polling helpers. No other module of this crate reads the clock.

use anyhow::Context as _;
use std::time::{Duration, Instant, UNIX_EPOCH};

/// Reads the monotonic clock.
#[allow(
    clippy::disallowed_methods,
    reason = "a tool is an edge: nobody hands it the time"
)]
pub fn now() -> Instant {
    Instant::now()
}

/// Reads the wall clock, in milliseconds since 1970.
pub fn unix_ms() -> anyhow::Result<i64> {
    Ok(UNIX_EPOCH.elapsed()?.as_millis().try_into()?)
}

/// Sleeps until `moment`. Returns at once if that time has passed.
pub fn sleep_until(moment: Instant) {
    std::thread::sleep(moment.saturating_duration_since(now()));
}

/// Retries `attempt` until it succeeds. Returns its last error after [`PATIENCE`].
pub fn wait_for<T>(
    what: &str,
    mut attempt: impl FnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let deadline = now() + PATIENCE;
    loop {
        match attempt() {
            Err(_) if now() < deadline => std::thread::sleep(RETRY_AFTER),
            last => {
                return last.with_context(|| format!("waited {PATIENCE:?} in vain until {what}"));
            }
        }
    }
}

/// The timeout of any broker operation. Creating thousands of partitions on two cores takes minutes.
pub const PATIENCE: Duration = Duration::from_secs(240);
/// The interval between two polls of a condition.
pub const RETRY_AFTER: Duration = Duration::from_millis(100);
