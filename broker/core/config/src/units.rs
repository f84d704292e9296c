//! Parses the durations and sizes that options take.

/// Parses a duration with units, such as `7d`, `1.5h`, `1h30m` or `2 weeks`, into milliseconds. Returns `None` if a
/// number has no unit, or if a part is not a whole number of milliseconds.
#[must_use]
pub fn millis(text: &str) -> Option<u64> {
    let mut rest = text.trim();
    let mut total = None;
    while !rest.is_empty() {
        let (number, tail) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit() && c != '.')?);
        let tail = tail.trim_start();
        let (unit, tail) = tail.split_at(
            tail.find(|c: char| !c.is_ascii_alphabetic())
                .unwrap_or(tail.len()),
        );
        total = Some(scaled(number, unit_millis(unit)?)?.checked_add(total.unwrap_or(0))?);
        rest = tail.trim_start();
    }

    total
}

/// Parses a size in bytes. `KB` to `TB` are powers of 1000. `KiB` to `TiB`, `Ki` to `Ti` and `K` to `T` are powers of 1024.
pub(crate) fn size(text: &str) -> Option<u64> {
    let digits = text.trim_end_matches(|c: char| !c.is_ascii_digit());
    let unit = match text[digits.len()..].trim().to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "kib" | "ki" | "k" => 1 << 10,
        "mib" | "mi" | "m" => 1 << 20,
        "gib" | "gi" | "g" => 1 << 30,
        "tib" | "ti" | "t" => 1_u64 << 40,
        "kb" => 1_000,
        "mb" => 1_000_000,
        "gb" => 1_000_000_000,
        "tb" => 1_000_000_000_000,
        _ => return None,
    };

    digits.parse::<u64>().ok()?.checked_mul(unit)
}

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

fn unit_millis(unit: &str) -> Option<u64> {
    // Some tools read `M` as months, and others as minutes.
    if unit == "M" {
        return None;
    }

    Some(match unit.to_ascii_lowercase().as_str() {
        "ms" | "millisecond" | "milliseconds" => 1,
        "s" | "sec" | "secs" | "second" | "seconds" => 1_000,
        "m" | "min" | "mins" | "minute" | "minutes" => 60_000,
        "h" | "hr" | "hrs" | "hour" | "hours" => 3_600_000,
        "d" | "day" | "days" => 86_400_000,
        "w" | "week" | "weeks" => 604_800_000,
        _ => return None,
    })
}

/// Multiplies a decimal number by `factor`. Returns `None` unless the product is a whole number.
fn scaled(number: &str, factor: u64) -> Option<u64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let product = format!("{whole}{fraction}")
        .parse::<u128>()
        .ok()?
        .checked_mul(factor.into())?;
    let divisor = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;

    product
        .is_multiple_of(divisor)
        .then(|| product / divisor)?
        .try_into()
        .ok()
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
        ] {
            assert_eq!(millis(text), Some(expected), "{text}");
        }

        for text in [
            "",
            "7",
            "d",
            "1h30",
            "1M",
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
