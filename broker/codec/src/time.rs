//! Compares the dates and times that are displayed as numbers with ISO 8601 text.

use jiff::Timestamp;
use jiff::civil::{DateTime, Time};
use raftline_schemas::avro::LogicalType;
use std::cmp::Ordering;

/// The unit of a time, which counts from 1970 or, for a time of day, from midnight.
#[derive(Clone, Copy, Debug)]
pub(crate) enum TimeUnit {
    Days,
    Millis,
    Micros,
    Nanos,
    MillisOfDay,
    MicrosOfDay,
}

/// The byte positions in a decoded text at which times start, in ascending order.
pub(crate) type TimePositions = Vec<(u32, TimeUnit)>;

impl TimeUnit {
    pub(crate) const fn of_avro(logical: LogicalType) -> Option<Self> {
        Some(match logical {
            LogicalType::Date => Self::Days,
            LogicalType::TimestampMillis | LogicalType::LocalTimestampMillis => Self::Millis,
            LogicalType::TimestampMicros | LogicalType::LocalTimestampMicros => Self::Micros,
            LogicalType::TimestampNanos | LogicalType::LocalTimestampNanos => Self::Nanos,
            LogicalType::TimeMillis => Self::MillisOfDay,
            LogicalType::TimeMicros => Self::MicrosOfDay,
            _ => return None,
        })
    }

    /// Compares `count` units with a written time, which is in UTC unless it has an offset. Returns `None` if the text
    /// is not a time.
    pub(crate) fn compare(self, count: i64, text: &str) -> Option<Ordering> {
        let written = if matches!(self, Self::MillisOfDay | Self::MicrosOfDay) {
            text.parse::<Time>().ok()?.duration_since(Time::midnight())
        } else if let Ok(instant) = text.parse::<Timestamp>() {
            instant.as_duration()
        } else {
            text.parse::<DateTime>().ok()?.duration_since(EPOCH)
        };

        Some((i128::from(count) * self.nanos()).cmp(&written.as_nanos()))
    }

    const fn nanos(self) -> i128 {
        match self {
            Self::Days => 86_400_000_000_000,
            Self::Millis | Self::MillisOfDay => 1_000_000,
            Self::Micros | Self::MicrosOfDay => 1000,
            Self::Nanos => 1,
        }
    }
}

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
