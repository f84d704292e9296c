//! Converts Lua's numbers as C does.

use mlua::Value;

/// Returns a number's value. mlua presents whole numbers as integers, although Lua 5.1 has only doubles.
pub(crate) fn of(value: &Value) -> Option<f64> {
    match value {
        Value::Integer(integer) => Some(*integer as f64),
        Value::Number(number) => Some(*number),
        _ => None,
    }
}

/// Rounds toward zero, and saturates.
#[expect(clippy::cast_possible_truncation, reason = "truncation is the purpose")]
pub(crate) fn truncate(number: f64) -> i64 {
    number as i64
}

/// Rounds to single precision.
#[expect(clippy::cast_possible_truncation, reason = "rounding is the purpose")]
pub(crate) fn narrow(number: f64) -> f32 {
    number as f32
}

/// Reads a big-endian integer of 1 to 8 bytes.
pub(crate) fn read_unsigned(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// Reads a big-endian integer of 1 to 8 bytes in two's complement.
pub(crate) fn read_signed(bytes: &[u8]) -> i64 {
    let unused_bits = 64 - 8 * bytes.len();
    (read_unsigned(bytes) << unused_bits).cast_signed() >> unused_bits
}

/// Reads a big-endian floating-point number of 4 or 8 bytes.
pub(crate) fn read_float(bytes: &[u8]) -> f64 {
    match bytes.try_into() {
        Ok(single) => f32::from_be_bytes(single).into(),
        Err(_) => f64::from_bits(read_unsigned(bytes)),
    }
}

/// Formats a number as C's `%g` does, with at least one significant digit.
pub(crate) fn format(number: f64, digits: usize) -> String {
    if !number.is_finite() {
        return number.to_string().to_lowercase();
    }

    let integer = truncate(number);
    if integer as f64 == number && (integer.unsigned_abs().max(1).ilog10() as usize) < digits {
        return integer.to_string();
    }

    let scientific = format!("{number:.*e}", digits - 1);
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: isize = exponent.parse().unwrap_or(0);

    match (digits - 1).checked_add_signed(-exponent) {
        Some(decimals) if exponent >= -4 => trim_zeros(&format!("{number:.decimals$}")).to_owned(),
        _ => format!("{}e{exponent:+03}", trim_zeros(mantissa)),
    }
}

fn trim_zeros(text: &str) -> &str {
    if text.contains('.') {
        text.trim_end_matches('0').trim_end_matches('.')
    } else {
        text
    }
}

/// The significant digits that identify any double.
pub(crate) const EXACT_DIGITS: usize = 17;
