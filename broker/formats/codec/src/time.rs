//! Reads dates and times from text: ISO 8601, and the forms that databases print. CSV cells, JSON values and filters
//! all use this module.

use jiff::SignedDuration;
use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::temporal::{DateTimeParser, Pieces};
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use raftline_schemas::avro::LogicalType;
use std::ops::Range;

/// A date or time that is stored as a number. The times hold the length of their unit in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeType {
    /// Days since 1970.
    Date,
    /// Units since midnight.
    TimeOfDay(u32),
    /// Units since 1970 in UTC.
    Timestamp(u32),
    /// Units since 1970, without a time zone.
    LocalTimestamp(u32),
}

/// The reason why a text cannot be stored as a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TimeError {
    #[error("expected a date such as 2026-11-22")]
    NotADate,
    #[error("expected a time such as 08:30:00")]
    NotATimeOfDay,
    #[error("expected a time such as 2026-11-22 08:30:00")]
    NotATimestamp,
    #[error("expected a time with its offset, such as 2026-11-22T08:30+01:00")]
    NoOffset,
    #[error("the zone's clocks skip or repeat this time, so it needs an offset")]
    Ambiguous,
    #[error(
        "the zone's abbreviation can mean several offsets. Replace it with an offset such as +01:00"
    )]
    Abbreviation,
    #[error("the seconds have more decimal places than the schema stores")]
    TooPrecise,
    #[error("the time is outside the range that the schema stores")]
    OutOfRange,
    #[error(
        "the number does not look like a count of the field's unit since 1970. Convert it to that unit, or write a time such as 2026-11-22T08:30Z"
    )]
    DoubtfulCount,
}

/// The origin from which a time counts. Only times of the same scale can be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scale {
    Instant,
    TimeOfDay,
    Duration,
}

/// A date and time as a clock shows it, with its offset or zone if the text has one.
struct WrittenTime {
    civil: DateTime,
    zone: Option<TimeZone>,
    /// A name such as `CEST`, which has a meaning only within a known zone.
    abbreviation: Option<String>,
}

impl TimeType {
    pub(crate) const fn of_avro(logical: LogicalType) -> Option<Self> {
        Some(match logical {
            LogicalType::Date => Self::Date,
            LogicalType::TimeMillis => Self::TimeOfDay(MILLISECOND),
            LogicalType::TimeMicros => Self::TimeOfDay(MICROSECOND),
            LogicalType::TimestampMillis => Self::Timestamp(MILLISECOND),
            LogicalType::TimestampMicros => Self::Timestamp(MICROSECOND),
            LogicalType::TimestampNanos => Self::Timestamp(1),
            LogicalType::LocalTimestampMillis => Self::LocalTimestamp(MILLISECOND),
            LogicalType::LocalTimestampMicros => Self::LocalTimestamp(MICROSECOND),
            LogicalType::LocalTimestampNanos => Self::LocalTimestamp(1),
            LogicalType::Decimal { .. }
            | LogicalType::BigDecimal
            | LogicalType::Uuid
            | LogicalType::Duration => return None,
        })
    }

    /// Converts text to the number that is stored. `zone` applies to a timestamp that has no offset or zone.
    ///
    /// # Errors
    /// The text is not a time of this type, or cannot be stored exactly.
    pub fn count(self, text: &str, zone: Option<&TimeZone>) -> Result<i64, TimeError> {
        let time = match self {
            Self::Date => parse_date(text)?.duration_since(EPOCH.date()),
            Self::TimeOfDay(_) => since_midnight(text).ok_or(TimeError::NotATimeOfDay)?,
            Self::Timestamp(_) => WrittenTime::parse(text)?.since_epoch(zone)?,
            Self::LocalTimestamp(_) => WrittenTime::parse(text)?.civil.duration_since(EPOCH),
        };

        if time.as_nanos() % self.unit_nanos() != 0 {
            return Err(TimeError::TooPrecise);
        }
        i64::try_from(time.as_nanos() / self.unit_nanos()).map_err(|_| TimeError::OutOfRange)
    }

    /// Converts text as [`Self::count`] does, but also accepts a timestamp's stored number.
    ///
    /// # Errors
    /// As for [`Self::count`], or the number probably has another unit.
    pub fn count_or_number(self, text: &str, zone: Option<&TimeZone>) -> Result<i64, TimeError> {
        let outcome = self.count(text, zone);
        let (Err(TimeError::NotATimestamp), Ok(number)) = (outcome, text.parse::<i64>()) else {
            return outcome;
        };

        // Seconds that are read as milliseconds fall in 1970, and microseconds fall after 9999.
        let seconds = i128::from(number) * self.unit_nanos() / 1_000_000_000;
        let is_plausible = number == 0 || PLAUSIBLE_SECONDS.contains(&seconds.abs());
        let is_compact_time = text.len() == 14 && DateTime::strptime("%Y%m%d%H%M%S", text).is_ok();
        if !is_plausible || is_compact_time {
            return Err(TimeError::DoubtfulCount);
        }
        Ok(number)
    }

    /// Formats a stored number as ISO 8601 text. Returns `None` outside the years 0 to 9999, or outside a day.
    pub(crate) fn text(self, count: i64) -> Option<String> {
        let nanos = i128::from(count) * self.unit_nanos();
        let seconds = i64::try_from(nanos / 1_000_000_000).ok()?;
        let fraction = i32::try_from(nanos % 1_000_000_000).ok()?;

        let time = EPOCH
            .checked_add(SignedDuration::new(seconds, fraction))
            .ok()?;
        if time.year() < 0 {
            return None;
        }

        match self {
            Self::Date => Some(time.date().to_string()),
            Self::TimeOfDay(_) if time.date() == EPOCH.date() => Some(time.time().to_string()),
            Self::TimeOfDay(_) => None,
            Self::Timestamp(_) => Some(format!("{time}Z")),
            Self::LocalTimestamp(_) => Some(time.to_string()),
        }
    }

    /// Converts a stored number to its scale and nanoseconds.
    pub(crate) fn time(self, count: i64) -> (Scale, i128) {
        let scale = match self {
            Self::TimeOfDay(_) => Scale::TimeOfDay,
            Self::Date | Self::Timestamp(_) | Self::LocalTimestamp(_) => Scale::Instant,
        };
        (scale, i128::from(count) * self.unit_nanos())
    }

    fn unit_nanos(self) -> i128 {
        match self {
            Self::Date => 86_400_000_000_000,
            Self::TimeOfDay(unit) | Self::Timestamp(unit) | Self::LocalTimestamp(unit) => {
                unit.into()
            }
        }
    }
}

impl Scale {
    /// Converts text to nanoseconds on this scale. The default zone is UTC.
    pub(crate) fn parse(self, text: &str) -> Option<i128> {
        self.parse_in_zone(text, Some(&TimeZone::UTC))
    }

    /// Works like [`Self::parse`], with another default zone or none.
    pub(crate) fn parse_in_zone(self, text: &str, zone: Option<&TimeZone>) -> Option<i128> {
        let time = match self {
            Self::Instant => WrittenTime::parse(text).ok()?.since_epoch(zone).ok()?,
            Self::TimeOfDay => since_midnight(text)?,
            Self::Duration => text.parse::<SignedDuration>().ok()?,
        };
        Some(time.as_nanos())
    }
}

/// Parses a date. It may be followed by midnight, as Oracle and pandas print dates.
///
/// # Errors
/// The text is not a date, or has another time of day.
pub fn parse_date(text: &str) -> Result<Date, TimeError> {
    match WrittenTime::parse(text) {
        Ok(WrittenTime { civil, .. }) if civil.time() == Time::midnight() => Ok(civil.date()),
        _ => Err(TimeError::NotADate),
    }
}

/// Parses `UTC`, an offset such as `+01:00`, or a name such as `Europe/Berlin`. Abbreviations such as `CST` are refused,
/// because they can mean several offsets.
#[must_use]
pub fn parse_zone(text: &str) -> Option<TimeZone> {
    if ["UTC", "GMT", "Z"]
        .iter()
        .any(|name| text.eq_ignore_ascii_case(name))
    {
        Some(TimeZone::UTC)
    } else if text.starts_with(['+', '-']) {
        DateTimeParser::new().parse_time_zone(text).ok()
    } else if text.contains('/') {
        TimeZone::get(text).ok()
    } else {
        None
    }
}

/// Returns a timestamp in the form of RFC 3339. Text that has this form is unchanged, and other text is converted to
/// UTC. `zone` applies to a timestamp that has no offset or zone.
///
/// # Errors
/// The text is not a timestamp, or its offset is unknown.
pub fn rfc3339(text: &str, zone: Option<&TimeZone>) -> Result<String, TimeError> {
    let since_epoch = WrittenTime::parse(text)?.since_epoch(zone)?;

    let has_seconds = text.get(10..11) == Some("T") && text.get(16..17) == Some(":");
    let has_offset = matches!(
        text.as_bytes(),
        [.., b'Z'] | [.., b'+' | b'-', _, _, b':', _, _]
    );
    if has_seconds && has_offset && !text.contains([' ', ',']) {
        return Ok(text.to_owned());
    }

    let utc = EPOCH
        .checked_add(since_epoch)
        .map_err(|_| TimeError::OutOfRange)?;
    Ok(format!("{utc}Z"))
}

impl WrittenTime {
    fn parse(text: &str) -> Result<Self, TimeError> {
        // SQL Server, BigQuery and others put a space before the offset or zone, which ISO 8601 does not allow.
        let text = text.trim();
        let colon = text.find(':').unwrap_or(text.len());
        let end = text[colon..]
            .find(' ')
            .map_or(text.len(), |space| colon + space);
        let (head, suffix) = text.split_at(end);

        let pieces = Pieces::parse(head).map_err(|_| TimeError::NotATimestamp)?;
        let mut abbreviation = None;
        let zone = match (pieces.to_numeric_offset(), suffix.trim_start()) {
            (Some(offset), "") => Some(TimeZone::fixed(offset)),
            (Some(_), _) => return Err(TimeError::NotATimestamp),
            (None, "") => pieces
                .to_time_zone()
                .map_err(|_| TimeError::NotATimestamp)?,
            (None, name) => match parse_zone(name) {
                Some(zone) => Some(zone),
                None if is_abbreviation(name) => {
                    abbreviation = Some(name.to_owned());
                    None
                }
                None => return Err(TimeError::NotATimestamp),
            },
        };

        let time = pieces.time().unwrap_or(Time::midnight());
        Ok(Self {
            civil: pieces.date().to_datetime(time),
            zone,
            abbreviation,
        })
    }

    /// Avoids jiff's `Timestamp`, which ends before 9999-12-31. Databases often hold that date for "never".
    fn since_epoch(&self, default_zone: Option<&TimeZone>) -> Result<SignedDuration, TimeError> {
        let zone = self.zone.as_ref().or(default_zone);
        let offset = match &self.abbreviation {
            Some(name) => zone
                .and_then(|zone| self.abbreviated_offset(name, zone))
                .ok_or(TimeError::Abbreviation)?,
            None => self.offset(zone.ok_or(TimeError::NoOffset)?)?,
        };

        Ok(self.civil.duration_since(EPOCH) - SignedDuration::from_secs(offset.seconds().into()))
    }

    fn offset(&self, zone: &TimeZone) -> Result<Offset, TimeError> {
        match zone.to_ambiguous_timestamp(self.civil).offset() {
            AmbiguousOffset::Unambiguous { offset } => Ok(offset),
            AmbiguousOffset::Gap { .. } | AmbiguousOffset::Fold { .. } => Err(TimeError::Ambiguous),
        }
    }

    /// Returns the offset that the zone calls `name` at this time, unless it has none or two.
    fn abbreviated_offset(&self, name: &str, zone: &TimeZone) -> Option<Offset> {
        let has_name = |offset: Offset| {
            offset
                .to_timestamp(self.civil)
                .is_ok_and(|time| zone.to_offset_info(time).abbreviation() == name)
        };

        match zone.to_ambiguous_timestamp(self.civil).offset() {
            AmbiguousOffset::Unambiguous { offset } if has_name(offset) => Some(offset),
            AmbiguousOffset::Fold { before, after } => match (has_name(before), has_name(after)) {
                (true, false) => Some(before),
                (false, true) => Some(after),
                _ => None,
            },
            _ => None,
        }
    }
}

/// Returns true for a name such as `CET` or `CEST`, but not for `PM` or `BC`.
fn is_abbreviation(name: &str) -> bool {
    (3..=5).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_uppercase())
}

fn since_midnight(text: &str) -> Option<SignedDuration> {
    // ISO 8601 would read the number 08 as a time too.
    if !text.contains(':') {
        return None;
    }

    Some(text.parse::<Time>().ok()?.duration_since(Time::midnight()))
}

pub(crate) const MILLISECOND: u32 = 1_000_000;
const MICROSECOND: u32 = 1000;
/// The seconds since 1970 of the years 1971 to 9999.
const PLAUSIBLE_SECONDS: Range<i128> = 31_536_000..253_402_300_800;
const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

#[cfg(test)]
mod tests {
    use super::*;

    const MILLIS: TimeType = TimeType::Timestamp(MILLISECOND);

    #[test]
    fn stored_numbers_become_text_that_reads_back() {
        for (kind, count, text) in [
            (TimeType::Date, 20_822, "2027-01-04"),
            (TimeType::TimeOfDay(MICROSECOND), 1, "00:00:00.000001"),
            (MILLIS, -1, "1969-12-31T23:59:59.999Z"),
            (TimeType::LocalTimestamp(1), 0, "1970-01-01T00:00:00"),
        ] {
            assert_eq!(kind.text(count).as_deref(), Some(text));
            assert_eq!(kind.count(text, None), Ok(count));
        }

        assert_eq!(TimeType::TimeOfDay(MILLISECOND).text(86_400_000), None);
        for count in [i64::MIN, i64::MAX] {
            assert_eq!(
                [MILLIS.text(count), TimeType::Date.text(count)],
                [None, None]
            );
        }
    }

    #[test]
    fn the_forms_that_databases_print_give_the_same_time() {
        for text in [
            "2026-11-22T08:30:00Z",
            "2026-11-22T08:30Z",
            "2026-11-22 08:30:00+00",
            "2026-11-22 14:00:00+05:30",
            "2026-11-22 09:30:00.0000000 +01:00",
            "2026-11-22 00:30:00.000 -0800",
            "2026-11-22 08:30:00 UTC",
            "2026-11-22 08:30:00.000 Z",
            "2026-11-22T09:30:00[+01:00]",
        ] {
            assert_eq!(MILLIS.count(text, None), Ok(1_795_336_200_000), "{text}");
            assert_eq!(rfc3339(text, None).unwrap(), "2026-11-22T08:30:00Z");
        }

        let standard = "2026-11-22T09:30:00.50+01:00";
        assert_eq!(rfc3339(standard, None).unwrap(), standard);
        assert_eq!(
            MILLIS.count("9999-12-31 23:59:59+00", None),
            Ok(253_402_300_799_000)
        );
    }

    #[test]
    fn a_zone_applies_only_to_timestamps_without_an_offset() {
        let berlin = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        let local = TimeType::LocalTimestamp(MILLISECOND);

        for (kind, text, expected) in [
            (MILLIS, "2026-11-22 09:30:00", Ok(1_795_336_200_000)),
            (MILLIS, "2026-11-22 08:30:00+00", Ok(1_795_336_200_000)),
            (MILLIS, "2026-10-25 02:30:00", Err(TimeError::Ambiguous)),
            (MILLIS, "2026-03-29 02:30:00", Err(TimeError::Ambiguous)),
            (MILLIS, "2026-07-01 14:00:00 CEST", Ok(1_782_907_200_000)),
            (MILLIS, "2026-10-25 02:30:00 CEST", Ok(1_792_888_200_000)),
            (MILLIS, "2026-10-25 02:30:00 CET", Ok(1_792_891_800_000)),
            (
                MILLIS,
                "2026-07-01 14:00:00 CST",
                Err(TimeError::Abbreviation),
            ),
            (local, "2026-11-22 08:30:00", Ok(1_795_336_200_000)),
            (TimeType::Date, "1970-01-03 00:00:00", Ok(2)),
            (TimeType::TimeOfDay(MILLISECOND), "00:00:01.5", Ok(1500)),
        ] {
            assert_eq!(kind.count(text, Some(&berlin)), expected, "{text}");
        }
    }

    #[test]
    fn a_timestamp_may_be_a_number_in_its_own_unit() {
        for (text, expected) in [
            ("1782907200000", Ok(1_782_907_200_000)),
            ("-315619200000", Ok(-315_619_200_000)),
            ("0", Ok(0)),
            ("19700102", Ok(86_400_000)),
            ("1782907200", Err(TimeError::DoubtfulCount)),
            ("1782907200000000", Err(TimeError::DoubtfulCount)),
            ("20260701120000", Err(TimeError::DoubtfulCount)),
        ] {
            assert_eq!(
                MILLIS.count_or_number(text, Some(&TimeZone::UTC)),
                expected,
                "{text}"
            );
        }
    }

    #[test]
    fn a_time_is_never_guessed_or_rounded() {
        for (kind, text, expected) in [
            (MILLIS, "2026-11-22 08:30:00", TimeError::NoOffset),
            (MILLIS, "2026-11-22 08:30:00 PM", TimeError::NotATimestamp),
            (MILLIS, "2026-11-22 08:30:00 CST", TimeError::Abbreviation),
            (
                MILLIS,
                "2026-11-22 08:30:00+00 BC",
                TimeError::NotATimestamp,
            ),
            (MILLIS, "0000-00-00 00:00:00", TimeError::NotATimestamp),
            (MILLIS, "2026-11-22 08:30:00.0001+00", TimeError::TooPrecise),
            (
                TimeType::Timestamp(1),
                "9999-12-31T00:00Z",
                TimeError::OutOfRange,
            ),
            (TimeType::Date, "2026-11-22 08:30", TimeError::NotADate),
            (TimeType::TimeOfDay(1), "08", TimeError::NotATimeOfDay),
        ] {
            assert_eq!(kind.count(text, None), Err(expected), "{text}");
        }
    }
}
