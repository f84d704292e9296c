//! The one place of this crate that reads the clock.

use anyhow::Context as _;
use std::time::{Duration, Instant};

/// Monotonic.
#[allow(clippy::disallowed_methods, reason = "a tool is an edge: nobody hands it the time")]
pub fn now() -> Instant {
    Instant::now()
}

/// Returns at once if `moment` is past.
pub fn sleep_until(moment: Instant) {
    std::thread::sleep(moment.saturating_duration_since(now()));
}

/// Asks again and again until `attempt` succeeds. After [`PATIENCE`] its last error is the result.
pub fn wait_for<T>(what: &str, mut attempt: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let deadline = now() + PATIENCE;
    loop {
        match attempt() {
            Err(_) if now() < deadline => std::thread::sleep(RETRY_AFTER),
            last => return last.with_context(|| format!("waited {PATIENCE:?} in vain until {what}")),
        }
    }
}

/// For whatever a broker has to do. Thousands of new partitions on two cores take minutes.
pub const PATIENCE: Duration = Duration::from_secs(240);
/// Between two looks at something that cannot tell when it is ready.
pub const RETRY_AFTER: Duration = Duration::from_millis(100);
