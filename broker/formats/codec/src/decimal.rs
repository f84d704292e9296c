//! Exact decimal numbers, which never pass through a float.

use crate::limits::DECIMAL_DIGITS_MAX;
use bigdecimal::BigDecimal;
use bigdecimal::num_bigint::{BigInt, Sign};
use std::cmp::Ordering;

/// The number `sign * 0.digits * 10^point`. The digits have no leading or trailing zero.
///
/// A filter parses and compares it in linear time. Parsing a record's text as a [`BigDecimal`] takes quadratic time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Decimal {
    sign: i8,
    point: i64,
    digits: Vec<u8>,
}

impl Decimal {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let sign = if text.starts_with('-') { -1 } else { 1 };
        let text = text.strip_prefix(['-', '+']).unwrap_or(text);
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let exponent = i64::from(exponent.parse::<i32>().ok()?);
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let all = whole.bytes().chain(fraction.bytes());
        if whole.len() + fraction.len() == 0 || !all.clone().all(|digit| digit.is_ascii_digit()) {
            return None;
        }

        let mut digits: Vec<u8> = all
            .map(|digit| digit - b'0')
            .skip_while(|digit| *digit == 0)
            .collect();
        let point = digits.len() as i64 - fraction.len() as i64 + exponent;
        while digits.pop_if(|digit| *digit == 0).is_some() {}

        Some(if digits.is_empty() {
            Self::default()
        } else {
            Self {
                sign,
                point,
                digits,
            }
        })
    }

    pub(crate) fn compare(&self, other: &Self) -> Ordering {
        let size = (self.point, &self.digits).cmp(&(other.point, &other.digits));
        self.sign
            .cmp(&other.sign)
            .then(if self.sign < 0 { size.reverse() } else { size })
    }

    /// Returns the fewest digits after the decimal point that hold the number.
    pub(crate) fn scale(&self) -> usize {
        usize::try_from(self.digits.len() as i64 - self.point).unwrap_or(0)
    }

    /// Returns the number times `10^scale` in the fewest two's-complement bytes, or `None` if it would lose a digit.
    pub(crate) fn unscaled(&self, precision: usize, scale: usize) -> Option<Vec<u8>> {
        let count = usize::try_from(self.point.checked_add(i64::try_from(scale).ok()?)?).ok()?;
        if count < self.digits.len() || count > precision || count.max(scale) > DECIMAL_DIGITS_MAX {
            return None;
        }

        let mut digits = self.digits.clone();
        digits.resize(count, 0);

        let sign = if self.sign < 0 {
            Sign::Minus
        } else {
            Sign::Plus
        };
        Some(BigInt::from_radix_be(sign, &digits, 10)?.to_signed_bytes_be())
    }
}

/// Formats a two's-complement number divided by `10^scale`. Returns `None` if it has too many digits.
pub(crate) fn format(unscaled: &[u8], scale: i64) -> Option<String> {
    let places = usize::try_from(scale.unsigned_abs()).ok()?;
    if places > DECIMAL_DIGITS_MAX || unscaled.len() > DECIMAL_DIGITS_MAX / 2 {
        return None;
    }

    Some(BigDecimal::new(BigInt::from_signed_bytes_be(unscaled), scale).to_plain_string())
}

/// Returns the byte that extends a two's-complement number to the left.
pub(crate) const fn sign_byte(bytes: &[u8]) -> u8 {
    if matches!(bytes, [0x80..=0xff, ..]) {
        0xff
    } else {
        0
    }
}
