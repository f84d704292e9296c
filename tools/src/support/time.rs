//! Parses and formats points in time for the command line.

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp, ZonedDateTime};

/// Parses `@TIME`, without the `@`, into milliseconds since 1970. Accepts seconds or milliseconds since 1970
/// (distinguished by size), `now`, `-15m`, `2 hours ago`, `2026-11-22`, and `2026-11-22T08:30` with optional seconds,
/// fraction, and offset or zone name. The default zone is UTC.
///
/// # Errors
/// The text has none of these forms. The message gives examples.
pub fn parse(text: &str, now_ms: i64) -> Result<i64, String> {
    let parsed = match text {
        "now" => Some(now_ms),
        _ if text.starts_with('-') || text.ends_with(" ago") => parse_ago(text, now_ms),
        _ if text.bytes().all(|byte| byte.is_ascii_digit()) => parse_number(text),
        _ => parse_date(text),
    };

    parsed.ok_or_else(|| {
        format!(
            "`{text}` is not a valid time. Examples:\n  @2026-11-22 or @2026-11-22T08:30 (UTC)\n  \
             @2026-11-22T08:30+02:00 or '@2026-11-22T08:30[Europe/Berlin]'\n  @-15m or '@2 hours ago'\n  \
             @1795336200 (seconds or milliseconds since 1970)"
        )
    })
}

/// Parses a time as [`parse`] does, but allows a leading `@`. Relative times count from the current time.
///
/// # Errors
/// The text is not a valid time. The message gives examples.
pub fn parse_flag(text: &str) -> Result<i64, String> {
    parse(
        text.strip_prefix('@').unwrap_or(text),
        crate::support::clock::wall_ms(),
    )
}

/// The smallest number that is read as a Unix time in milliseconds rather than seconds. Read as seconds it would be in
/// the year 5138, and read as milliseconds it is in 1973.
pub(crate) const MILLISECONDS_FROM: i64 = 100_000_000_000;

/// Parses a Unix time, treating ten digits as seconds and thirteen as milliseconds.
fn parse_number(text: &str) -> Option<i64> {
    let number: i64 = text.parse().ok()?;
    if number < MILLISECONDS_FROM {
        number.checked_mul(1000)
    } else {
        Some(number)
    }
}

/// Parses a relative time. Days and months follow the UTC calendar.
fn parse_ago(text: &str, now_ms: i64) -> Option<i64> {
    let now = Timestamp::from_millisecond(now_ms)
        .ok()?
        .to_zoned_datetime(TimeZone::UTC);
    Some(
        now.checked_add(text.parse::<Span>().ok()?)
            .ok()?
            .timestamp()
            .as_millisecond(),
    )
}

/// Parses a date with an optional time, in UTC unless it names an offset or a zone.
fn parse_date(text: &str) -> Option<i64> {
    if let Ok(instant) = text.parse::<Timestamp>() {
        return Some(instant.as_millisecond());
    }

    if text.contains('[') {
        return Some(
            text.parse::<ZonedDateTime>()
                .ok()?
                .timestamp()
                .as_millisecond(),
        );
    }

    let plain = text
        .strip_suffix('Z')
        .unwrap_or(text)
        .parse::<DateTime>()
        .ok()?;
    Some(TimeZone::UTC.to_timestamp(plain).ok()?.as_millisecond())
}

/// Formats a time as RFC 3339 in UTC, to the second.
pub fn format_time(ms: i64) -> String {
    Timestamp::from_millisecond(ms).map_or_else(
        |_| format!("{ms} ms since 1970"),
        |time| format!("{time:.0}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_absolute_and_relative_times() {
        let now = 1_000_000_000_000;
        for (text, expected) in [
            ("1970-01-01", 0),
            ("2000-02-29T00:00:00Z", 951_782_400_000),
            ("2026-11-22T05:13:20.5Z", 1_795_324_400_500),
            ("2026-11-22 05:13", 1_795_324_380_000),
            ("2026-11-22T06:13+01:00", 1_795_324_380_000),
            ("1795324400", 1_795_324_400_000),
            ("1795324400500", 1_795_324_400_500),
            ("2 hours ago", now - 7_200_000),
            ("1h 30m ago", now - 5_400_000),
            ("now", now),
            ("2026-11-22T07:13[+02:00]", 1_795_324_380_000),
            ("-90s", now - 90_000),
            ("-2d", now - 172_800_000),
        ] {
            assert_eq!(parse(text, now), Ok(expected), "{text}");
        }
    }

    #[test]
    fn formats_times_to_the_second() {
        assert_eq!(format_time(1_795_324_400_500), "2026-11-22T05:13:20Z");
        assert!(format_time(i64::MAX).contains("ms since 1970"));
    }

    #[test]
    fn invalid_times_are_rejected_with_examples() {
        for text in [
            "",
            "tomorrow",
            "2026-13-01",
            "2026-02-29",
            "2026-1",
            "-5x",
            "2 hours",
            "-2h ago",
            "2026-11-22T25:00",
            "-",
            "-é",
            "2026-11-22T05:13[Europe/Nowhere]",
        ] {
            let error = parse(text, 0).expect_err(text);
            assert!(error.contains("@2026-11-22"), "{error}");
        }
    }
}
