//! Parses durations such as `7d` and sizes such as `1GB`, in flags and in topic configs. A number without a unit is in
//! the unit that the flag or config names.

pub(crate) use raftline_broker::config::units::format_millis;

use crate::support::failure::{Code, failure};
use raftline_broker::config::units;
use raftline_client::ErrorCode;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

/// Parses a number of seconds, which may have a fraction, or a duration with units.
pub(crate) fn seconds(text: &str) -> Result<f64, String> {
    let plain = text
        .trim()
        .parse()
        .ok()
        .filter(|seconds| Duration::try_from_secs_f64(*seconds).is_ok());
    plain
        .or_else(|| Some(Duration::from_millis(units::millis(text)?).as_secs_f64()))
        .ok_or_else(|| format!("expected a number of seconds, or {DURATION}"))
}

/// Returns a parser for a whole number of seconds in `range`, which may be written with units.
pub(crate) fn whole_seconds(
    range: RangeInclusive<u64>,
) -> impl Fn(&str) -> Result<u64, String> + Clone + Send + Sync + 'static {
    move |text| {
        let with_unit = || {
            units::millis(text)
                .filter(|ms| ms.is_multiple_of(1000))
                .map(|ms| ms / 1000)
        };

        text.trim().parse().ok().or_else(with_unit).filter(|seconds| range.contains(seconds)).ok_or_else(
            || {
                let least = range.start();
                let most = range.end();
                format!(
                    "expected {least} to {most} whole seconds, as a number or as a duration such as 30s or 5m"
                )
            },
        )
    }
}

/// Parses a number of milliseconds, or a duration with units.
pub(crate) fn millis(text: &str) -> Result<u64, String> {
    let parsed = text.trim().parse().ok().or_else(|| units::millis(text));
    parsed.ok_or_else(|| units::EXPECTED_MILLIS.to_owned())
}

/// Parses a number of bytes, or a size with a unit.
pub(crate) fn bytes<T: TryFrom<u64>>(text: &str) -> Result<T, String> {
    units::size(text)
        .and_then(|bytes| T::try_from(bytes).ok())
        .ok_or_else(|| units::EXPECTED_SIZE.to_owned())
}

/// Converts the values of the topic configs that hold a duration or a size to the plain numbers that are stored.
///
/// # Errors
/// Such a value is neither an integer nor has a valid unit, or a name is misspelt.
pub(crate) fn topic_configs(
    configs: Vec<(String, String)>,
) -> anyhow::Result<BTreeMap<String, String>> {
    let mut converted = BTreeMap::new();

    for (name, value) in configs {
        units::check_spelling(&name)
            .map_err(|why| failure!(Code::from(ErrorCode::InvalidConfig), "{why}"))?;
        let value = units::config_value(&name, &value)
            .map_err(|why| failure!(Code::InvalidArgument, "{why}"))?;
        converted.insert(name, value);
    }

    Ok(converted)
}

/// Formats a topic config's value, followed by a readable form if it is a large duration or size.
pub(crate) fn config_text(name: &str, value: &str) -> String {
    match (name.rsplit('.').next(), value.parse::<u64>()) {
        (_, Ok(number)) if number == i64::MAX.unsigned_abs() => value.to_owned(),
        (Some("ms"), Ok(ms @ 1000..)) => format!("{value} ({})", format_millis(ms)),
        (Some("bytes"), Ok(bytes @ 1024..)) => {
            format!("{value} ({})", crate::support::output::bytes(bytes))
        }
        _ => value.to_owned(),
    }
}

const DURATION: &str =
    "a duration such as 500ms, 30s, 15m, 1h30m or 7d (largest unit first, whole days)";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plain_number_keeps_the_unit_of_its_flag() {
        assert_eq!([seconds("0.5"), seconds("500ms")], [Ok(0.5), Ok(0.5)]);
        assert_eq!([millis("5"), millis("5s")], [Ok(5), Ok(5000)]);
        assert_eq!(
            ["60", "1m", "61", "1500ms"].map(|text| whole_seconds(1..=60)(text).ok()),
            [Some(60), Some(60), None, None]
        );
        assert!(
            ["-1", "nan", "inf", "1e99"]
                .iter()
                .all(|text| seconds(text).is_err())
        );
    }

    #[test]
    fn ambiguous_sizes_are_rejected() {
        let config_bytes = |text| {
            units::config_value("retention.bytes", text).map(|it| it.parse::<u64>().unwrap())
        };
        assert_eq!(
            ["1GB", "1 gib", "1.5KiB"].map(config_bytes),
            [Ok(1_000_000_000), Ok(1 << 30), Ok(1536)]
        );
        for text in ["1G", "30m", "1.000", "1,5GB", "GB", "-1GB", "99999999999EB"] {
            assert!(config_bytes(text).is_err(), "{text}");
        }
    }

    #[test]
    fn flags_read_a_short_unit_as_a_power_of_1024() {
        assert_eq!(bytes::<u64>("1G"), Ok(1 << 30));
        assert!(bytes::<u32>("4G").is_err());
    }
}
