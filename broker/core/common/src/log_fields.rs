//! Formats for log fields whose types have no `Display`.

use std::fmt::Display;
use std::time::Duration;

/// Formats a duration, such as `12.345ms`.
#[must_use]
pub fn milliseconds(duration: Duration) -> String {
    format!("{:.3}ms", duration.as_secs_f64() * 1000.0)
}

/// Formats a list, such as `1,2,3`.
pub fn comma_separated(items: impl IntoIterator<Item = impl Display>) -> String {
    let texts: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    texts.join(",")
}
