//! Parses and formats the durations and sizes of the broker's options and of the CLI.

use bytesize::{ParseOptions, UnitSystem};
use jiff::fmt::friendly::{Spacing, SpanParser, SpanPrinter};
use jiff::{Span, SpanRelativeTo, SpanRound, Unit};
use raftline_shard::controller::group_configs::known_keys;
use raftline_shard::topic_configs::CONFIG_KEYS;
use std::time::Duration;

/// Parses a duration with units, such as `7d`, `1.5h`, `1h30m` or `2 weeks`, into milliseconds. Returns `None` if a
/// number has no unit, or if the duration is not a whole number of milliseconds.
#[must_use]
pub fn millis(text: &str) -> Option<u64> {
    // Some tools read `M` as months, and others as minutes. The library would read `1,000s` as one second.
    let mut units = text.split(|character: char| !character.is_ascii_alphabetic());
    if units.any(|unit| unit == "M") || text.contains(',') {
        return None;
    }

    let duration = duration(&text.trim().to_ascii_lowercase())?;
    if !duration.subsec_nanos().is_multiple_of(1_000_000) {
        return None;
    }

    duration.as_millis().try_into().ok()
}

/// Formats a duration exactly, in a form that [`millis`] reads, such as `1h30m`.
#[must_use]
pub fn format_millis(ms: u64) -> String {
    let printer = SpanPrinter::new().spacing(Spacing::None);
    let duration = Duration::from_millis(ms);
    let in_days = SpanRound::new().largest(Unit::Day).days_are_24_hours();

    match Span::try_from(duration).and_then(|span| span.round(in_days)) {
        Ok(span) => printer.span_to_string(&span),
        // A span holds less than 20,000 years. Longer durations are shown in hours.
        Err(_) => printer.unsigned_duration_to_string(&duration),
    }
}

/// Parses a number of bytes, or a size with a unit. `KB` to `TB` are powers of 1000. `KiB` to `TiB`, `Ki` to `Ti` and
/// `K` to `T` are powers of 1024.
#[must_use]
pub fn size(text: &str) -> Option<u64> {
    let text = text.trim();
    // The library would read `1.000` as one byte.
    if !text.ends_with(char::is_alphabetic) {
        return text.parse().ok();
    }

    let options = ParseOptions::default().short_units(UnitSystem::Iec);
    let bytes = options.parse(text).ok()?.as_u64();
    // The library saturates on overflow.
    (bytes < u64::MAX).then_some(bytes)
}

/// Converts the value of a topic's or group's config to the plain number that is stored, if the end of its name says
/// that it is a duration or a size.
///
/// # Errors
/// Such a value is neither an integer nor has a valid unit.
pub fn config_value(name: &str, value: &str) -> Result<String, String> {
    let value = value.trim();
    let (number, expected) = match name.rsplit('.').next() {
        _ if value.parse::<i64>().is_ok() || !is_known(name) => return Ok(value.to_owned()),
        Some("ms") => (millis(value), EXPECTED_MILLIS),
        // A duration that is given by mistake, as in `retention.bytes=30m`, would delete records.
        Some("bytes") => (
            size(value).filter(|_| value.ends_with(['b', 'B'])),
            EXPECTED_SIZE,
        ),
        _ => return Ok(value.to_owned()),
    };

    let hint = if name.starts_with("retention.") {
        ". For no limit, use -1"
    } else {
        ""
    };
    match number {
        Some(number) => Ok(number.to_string()),
        None => Err(format!(
            "`{value}` is not a valid value for {name}: {expected}{hint}"
        )),
    }
}

fn is_known(name: &str) -> bool {
    CONFIG_KEYS
        .iter()
        .chain(known_keys())
        .any(|key| key.name == name)
}

/// Rejects a name that is nearly that of a topic config, and suggests the right one.
///
/// # Errors
/// The name is misspelt.
pub fn check_spelling(name: &str) -> Result<(), String> {
    let prefix = format!("{name}.");
    let similar: Vec<&str> = CONFIG_KEYS
        .iter()
        .map(|key| key.name)
        .filter(|known| known.starts_with(&prefix) || strsim::osa_distance(known, name) <= 2)
        .collect();

    if similar.is_empty() || similar.contains(&name) {
        return Ok(());
    }

    Err(format!(
        "unknown topic config `{name}`: did you mean {}?",
        similar.join(" or ")
    ))
}

/// The advice for a number of milliseconds that [`millis`] rejects.
pub const EXPECTED_MILLIS: &str = "expected a number of milliseconds, or a duration such as 500ms, 30s, 15m, 1h30m or 7d (largest unit first, whole days)";

/// The advice for a text that [`size`] rejects.
pub const EXPECTED_SIZE: &str = "expected a number of bytes, or a size such as 64KiB, 1GiB (powers of 1024) or 1GB (powers of 1000)";

/// Parses the value of a numeric option within `min..=max`. The end of the option's name says which units it accepts.
pub(crate) fn option_number<T: TryFrom<u64>>(
    key: &str,
    text: &str,
    min: u64,
    max: u64,
) -> Option<T> {
    let with_unit = || match key.rsplit('-').next() {
        Some("ms") => millis(text),
        Some("bytes") => size(text),
        _ => None,
    };

    text.parse()
        .ok()
        .or_else(with_unit)
        .filter(|number| (min..=max).contains(number))?
        .try_into()
        .ok()
}

fn duration(text: &str) -> Option<Duration> {
    // Only a span has days and weeks, but it cannot hold the 2147483647 hours with which Kafka's users mean "forever".
    let parser = SpanParser::new();
    if let Ok(duration) = parser.parse_unsigned_duration(text) {
        return Some(duration);
    }

    let span = parser.parse_span(text).ok()?;
    let signed = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    signed.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_need_unambiguous_units() {
        for (text, expected) in [
            ("7d", 604_800_000),
            ("1.5h", 5_400_000),
            ("1h 30m", 5_400_000),
            ("2 Weeks", 1_209_600_000),
            ("1w1d1h1m1s1ms", 694_861_001),
            ("2147483647h", 2_147_483_647 * 3_600_000),
        ] {
            assert_eq!(millis(text), Some(expected), "{text}");
        }

        for text in [
            "",
            "7",
            "d",
            "1h30",
            "1M",
            "1mo",
            "1y",
            "1.5d",
            "30m1h",
            "1d ago",
            "1,000ms",
            "0.5ms",
            "-1s",
            "1.2.3s",
            "99999999999999999w",
        ] {
            assert_eq!(millis(text), None, "{text}");
        }
    }

    #[test]
    fn formatted_durations_are_read_back() {
        assert_eq!(
            [0, 1500, 5_400_000, 1_209_600_000].map(format_millis),
            ["0s", "1s500ms", "1h30m", "14d"]
        );
        for ms in [0, 1, 999, 61_001, 604_800_000, u64::MAX] {
            assert_eq!(millis(&format_millis(ms)), Some(ms));
        }
    }

    #[test]
    fn an_option_accepts_the_units_that_its_name_implies() {
        let number = |key, text| option_number::<u64>(key, text, 1, 5_000);
        assert_eq!(
            [
                number("resend-ms", "2s"),
                number("metadata-max-bytes", "2KB")
            ],
            [Some(2_000); 2]
        );
        assert_eq!(
            [
                number("resend-ms", "6s"),
                number("resend-ms", "2KB"),
                number("workers", "2s")
            ],
            [None; 3]
        );
    }
}
