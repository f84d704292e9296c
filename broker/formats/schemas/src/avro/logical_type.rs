//! Avro's logical types, which say how to interpret the value of an underlying type.

use super::graph::Type;
use serde_json::{Map, Value};

/// A logical type of specification 1.12.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LogicalType {
    Decimal { precision: usize, scale: usize },
    BigDecimal,
    Uuid,
    Date,
    TimeMillis,
    TimeMicros,
    TimestampMillis,
    TimestampMicros,
    TimestampNanos,
    LocalTimestampMillis,
    LocalTimestampMicros,
    LocalTimestampNanos,
    Duration,
}

impl LogicalType {
    /// Reads a schema's `logicalType`. As the specification requires, an unknown or invalid one is ignored.
    pub(super) fn of(attributes: &Map<String, Value>, underlying: &Type) -> Option<Self> {
        let name = attributes.get("logicalType")?.as_str()?;

        Some(match (name, underlying) {
            ("decimal", Type::Bytes | Type::Fixed { .. }) => decimal(attributes)?,
            ("big-decimal", Type::Bytes) => Self::BigDecimal,
            ("uuid", Type::String | Type::Bytes | Type::Fixed { size: 16, .. }) => Self::Uuid,
            ("date", Type::Int) => Self::Date,
            ("time-millis", Type::Int) => Self::TimeMillis,
            ("time-micros", Type::Long) => Self::TimeMicros,
            ("timestamp-millis", Type::Long) => Self::TimestampMillis,
            ("timestamp-micros", Type::Long) => Self::TimestampMicros,
            ("timestamp-nanos", Type::Long) => Self::TimestampNanos,
            ("local-timestamp-millis", Type::Long) => Self::LocalTimestampMillis,
            ("local-timestamp-micros", Type::Long) => Self::LocalTimestampMicros,
            ("local-timestamp-nanos", Type::Long) => Self::LocalTimestampNanos,
            ("duration", Type::Fixed { size: 12, .. }) => Self::Duration,
            _ => return None,
        })
    }
}

fn decimal(attributes: &Map<String, Value>) -> Option<LogicalType> {
    let digits = |value: &Value| usize::try_from(value.as_u64()?).ok();
    let precision = digits(attributes.get("precision")?)?;
    let scale = attributes.get("scale").map_or(Some(0), digits)?;

    if precision == 0 || precision < scale {
        return None;
    }
    Some(LogicalType::Decimal { precision, scale })
}
