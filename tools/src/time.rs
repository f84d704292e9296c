//! Points in time as people write them.

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp, ZonedDateTime};

/// Reads `@TIME` without the `@`: seconds or milliseconds since 1970 (told apart by size), `2026-11-22`,
/// `2026-11-22T08:30`, with seconds and fractions, in UTC or with an offset or a zone's name, `now`, `-15m` or `2 hours ago`.
/// The result is in milliseconds since 1970.
///
/// # Errors
/// Says what would have been understood.
pub fn parse(text: &str, now_ms: i64) -> Result<i64, String> {
    let parsed = match text {
        "now" => Some(now_ms),
        _ if text.starts_with('-') || text.ends_with(" ago") => parse_ago(text, now_ms),
        _ if text.bytes().all(|byte| byte.is_ascii_digit()) => parse_number(text),
        _ => parse_date(text),
    };
    parsed.ok_or_else(|| {
        format!(
            "`{text}` is not a valid time: use @2026-11-22, @2026-11-22T08:30 (UTC, or with \
                +02:00, or with [Europe/Berlin] where the system knows that zone), @-15m, '@2 hours ago', \
                or seconds or milliseconds since 1970"
        )
    })
}

/// [`parse`] for a flag, with or without the `@`.
///
/// # Errors
/// As that.
pub fn parse_flag(text: &str) -> Result<i64, String> {
    parse(text.strip_prefix('@').unwrap_or(text), crate::clock::wall_ms())
}

/// As seconds this is the year 5138, and as milliseconds 1973.
pub(crate) const MILLISECONDS_FROM: i64 = 100_000_000_000;

/// Ten digits are seconds, thirteen are milliseconds.
fn parse_number(text: &str) -> Option<i64> {
    let number: i64 = text.parse().ok()?;
    if number < MILLISECONDS_FROM { number.checked_mul(1000) } else { Some(number) }
}

/// Days and months are those of UTC's calendar.
fn parse_ago(text: &str, now_ms: i64) -> Option<i64> {
    let now = Timestamp::from_millisecond(now_ms).ok()?.to_zoned_datetime(TimeZone::UTC);
    Some(now.checked_add(text.parse::<Span>().ok()?).ok()?.timestamp().as_millisecond())
}

/// A date, or a date and time, in UTC unless it names an offset or a zone.
fn parse_date(text: &str) -> Option<i64> {
    if let Ok(instant) = text.parse::<Timestamp>() {
        return Some(instant.as_millisecond());
    }
    if text.contains('[') {
        return Some(text.parse::<ZonedDateTime>().ok()?.timestamp().as_millisecond());
    }
    let plain = text.strip_suffix('Z').unwrap_or(text).parse::<DateTime>().ok()?;
    Some(TimeZone::UTC.to_timestamp(plain).ok()?.as_millisecond())
}

/// A point in time for people.
pub fn shown(ms: i64) -> String {
    Timestamp::from_millisecond(ms)
        .map_or_else(|_| format!("{ms} ms since 1970"), |time| format!("{time:.0}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_understood() {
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
    fn times_are_shown_to_the_second() {
        assert_eq!(shown(1_795_324_400_500), "2026-11-22T05:13:20Z");
        assert!(shown(i64::MAX).contains("ms since 1970"));
    }

    #[test]
    fn other_texts_are_refused_with_examples() {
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
