//! All of this crate's clock reads, and the formatting of durations for messages.

use raftline_proto::time::Timestamp;
use std::time::Duration;
use tokio::time::Instant;

/// Returns the time for deadlines and backoff. Uses Tokio's clock, which tests can pause.
pub(crate) fn monotonic() -> Instant {
    Instant::now()
}

/// Returns the wall-clock time, for records without a timestamp.
#[allow(
    clippy::disallowed_methods,
    reason = "a client has no caller that supplies the time"
)]
pub(crate) fn wall() -> Timestamp {
    let since = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap_or_default();
    Timestamp(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// Formats a duration, rounded to a tenth of a second, or to a millisecond if it is below one second.
pub(crate) fn format_duration(span: Duration) -> String {
    let unit = if span < Duration::from_secs(1) {
        1
    } else {
        100
    };
    let units = (span.as_millis() + unit / 2) / unit;
    format!(
        "{:?}",
        Duration::from_millis(u64::try_from(units * unit).unwrap_or(u64::MAX))
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_rounded() {
        let spans =
            [0.0, 0.0004, 0.2713, 2.792_813_3, 4.998_4, 15.0, 30.26].map(Duration::from_secs_f64);
        assert_eq!(
            spans.map(format_duration),
            ["0ns", "0ns", "271ms", "2.8s", "5s", "15s", "30.3s"]
        );
    }
}
