//! Floating-point numbers as Redis parses, adds and prints them.

use crate::redis::database::Failure;
use alloc::borrow::Cow;
use alloc::format;
use alloc::string::String;

pub(super) const NOT_FLOAT: Failure = Cow::Borrowed("ERR value is not a valid float");

/// Parses a number or an infinity. Rejects NaN, and numbers that overflow or underflow.
pub(super) fn parse_float(text: &[u8]) -> Option<f64> {
    let number: f64 = str::from_utf8(text).ok()?.parse().ok()?;
    let mut mantissa = text
        .iter()
        .take_while(|byte| !byte.eq_ignore_ascii_case(&b'e'));
    let is_out_of_range =
        (number.is_infinite() || number == 0.0) && mantissa.any(|it| matches!(it, b'1'..=b'9'));
    (!number.is_nan() && !is_out_of_range).then_some(number)
}

/// Prints a score with the fewest digits that identify it. Very large and very small scores get an exponent.
pub(super) fn format_score(score: f64) -> String {
    #[expect(
        clippy::cast_possible_truncation,
        reason = "the result is compared with the original"
    )]
    let integer = score as i64;
    if integer as f64 == score && integer.unsigned_abs() < 1 << 62 {
        return format!("{integer}");
    }

    let scientific = format!("{score:e}");
    let Some((mantissa, exponent)) = scientific.split_once('e') else {
        return scientific;
    };

    let exponent: i32 = exponent.parse().unwrap_or(0);
    let digits = mantissa
        .bytes()
        .filter(u8::is_ascii_digit)
        .fold(0, |count, _| count + 1);
    let is_plain = match exponent + 1 - digits {
        0.. => exponent < digits + 7,
        last_digit => last_digit > -7 || exponent.abs() < 4,
    };

    if is_plain {
        format!("{score}")
    } else {
        format!("{mantissa}e{exponent:+}")
    }
}

/// Adds two numbers for `INCRBYFLOAT`, and prints the sum without an exponent. Returns `None` if it is not finite.
///
/// Redis uses 80-bit floats and prints 17 decimals, so 0.1 + 0.2 is 0.3. Decimal arithmetic gives the same result.
pub(super) fn add_decimals(terms: [(&[u8], f64); 2]) -> Option<String> {
    let fixed = |(text, number): (&[u8], f64)| {
        let exact = str::from_utf8(text).ok().and_then(fixed_point);
        exact
            .or_else(|| fixed_point(&format!("{number}")))
            .or_else(|| fixed_point(&format!("{number:.17}")))
    };
    let Some(sum) = fixed(terms[0])
        .zip(fixed(terms[1]))
        .and_then(|(left, right)| left.checked_add(right))
    else {
        return Some(terms[0].1 + terms[1].1)
            .filter(|sum| sum.is_finite())
            .map(|sum| format!("{sum}"));
    };

    let sign = if sum < 0 { "-" } else { "" };
    let scale = 10_u128.pow(17);
    let text = format!(
        "{sign}{}.{:017}",
        sum.unsigned_abs() / scale,
        sum.unsigned_abs() % scale
    );
    Some(text.trim_end_matches('0').trim_end_matches('.').into())
}

/// Parses a number with at most 17 decimals, in units of the 17th.
fn fixed_point(text: &str) -> Option<i128> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    (whole.len() < 40 && fraction.len() <= 17)
        .then(|| format!("{whole}{fraction:0<17}").parse().ok())?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scores_are_printed_as_valkey_prints_them() {
        for text in [
            "1",
            "-1.5",
            "0.1",
            "inf",
            "-inf",
            "1e+30",
            "1.5e-10",
            "0.000001",
            "1152921504606846976",
        ] {
            assert_eq!(
                parse_float(text.as_bytes()).map(format_score).as_deref(),
                Some(text)
            );
        }

        assert_eq!(
            [&b"nan"[..], b"1e400", b"1e-400", b" 1", b""].map(parse_float),
            [None; 5]
        );
    }

    #[test]
    fn sums_are_decimal() {
        let sum =
            |terms: [&str; 2]| add_decimals(terms.map(|it| (it.as_bytes(), it.parse().unwrap())));
        assert_eq!(sum(["0.1", "0.2"]).unwrap(), "0.3");
        assert_eq!(sum(["5.0e3", "-5000.25"]).unwrap(), "-0.25");
        assert_eq!(sum(["9007199254740993", "7"]).unwrap(), "9007199254741000");
        assert_eq!(sum(["1", "inf"]), None);
    }
}
