//! Floating-point numbers as Redis parses, adds and prints them.

use crate::redis::database::Failure;
use alloc::format;
use alloc::string::String;
use lexical_write_float::{BUFFER_SIZE, ToLexical};

pub(super) const NOT_FLOAT: Failure = Failure::fixed("ERR value is not a valid float");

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

/// Prints a score as Redis does. Very large and very small scores get an exponent.
pub(super) fn format_score(score: f64) -> String {
    #[expect(
        clippy::cast_possible_truncation,
        reason = "the result is compared with the original"
    )]
    let integer = score as i64;
    if integer as f64 == score && integer.unsigned_abs() <= 1 << 62 {
        return format!("{integer}");
    }

    if !score.is_finite() {
        return format!("{score}");
    }

    let sign = if score < 0.0 { "-" } else { "" };
    let (digits, exponent) = significant_digits(score.abs());
    let last_digit_exponent = exponent + 1 - digits.len().cast_signed();
    let places = last_digit_exponent.unsigned_abs();

    if (0..8).contains(&last_digit_exponent) {
        return format!("{sign}{digits}{}", "0".repeat(places));
    }

    if last_digit_exponent < 0 && (places < 7 || exponent.abs() < 4) {
        let padded = format!("{digits:0>width$}", width = places + 1);
        let (whole, fraction) = padded.split_at(padded.len() - places);
        return format!("{sign}{whole}.{fraction}");
    }

    let (first, rest) = digits.split_at(1);
    let point = if rest.is_empty() { "" } else { "." };
    format!("{sign}{first}{point}{rest}e{exponent:+}")
}

/// Returns the digits of a positive, finite number, and the power of ten of the first digit.
///
/// Redis uses the Grisu2 algorithm, as lexical does with its `compact` feature. Rust's own
/// formatting finds other digits for a few numbers, such as 9.9e21.
fn significant_digits(number: f64) -> (String, isize) {
    let mut buffer = [0; BUFFER_SIZE];
    let text = str::from_utf8(number.to_lexical(&mut buffer)).expect("digits are ASCII");
    let (mantissa, exponent) = text.split_once('e').unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));

    let padded = format!("{whole}{fraction}");
    let digits = padded.trim_start_matches('0');
    let shift = digits.len().cast_signed() - fraction.len().cast_signed() - 1;
    let exponent = exponent.parse().unwrap_or(0) + shift;

    (digits.trim_end_matches('0').into(), exponent)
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
            "9900000000000001000000",
            "4611686018427387904",
            "-0.00125",
            "5e-324",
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
