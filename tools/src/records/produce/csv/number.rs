//! Rewrites numbers such as `1.234,5` as JSON. It works on text, so no digit is rounded.

use anyhow::{Context as _, bail};
use clap::ValueEnum;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum DecimalMark {
    Point,
    Comma,
}

impl DecimalMark {
    /// Returns the mark of a cell that is a number with only one of the marks.
    pub(super) fn of(cell: &str) -> Option<Self> {
        match (Self::Point.read(cell), Self::Comma.read(cell)) {
            (Some(_), None) => Some(Self::Point),
            (None, Some(_)) => Some(Self::Comma),
            _ => None,
        }
    }

    fn read(self, cell: &str) -> Option<String> {
        let (mark, grouping) = match self {
            Self::Point => ('.', ','),
            Self::Comma => (',', '.'),
        };
        let sign = if cell.starts_with(['-', '−']) {
            "-"
        } else {
            ""
        };
        let unsigned = cell.strip_prefix(['-', '−', '+']).unwrap_or(cell);
        let (mantissa, exponent) =
            unsigned.split_at(unsigned.find(['e', 'E']).unwrap_or(unsigned.len()));
        let (whole, fraction) = mantissa.split_at(mantissa.find(mark).unwrap_or(mantissa.len()));

        let groups: Vec<&str> = whole
            .split([grouping, ' ', '\u{a0}', '\u{202f}', '\'', '’'])
            .collect();
        let is_grouped = groups[0].len() <= 3
            && !whole.starts_with('0')
            && exponent.is_empty()
            && groups[1..].iter().all(|group| group.len() == 3)
            && (!whole.contains(grouping) || whole.split(grouping).count() == groups.len());
        let is_valid = groups.iter().copied().all(is_digits)
            && (groups.len() == 1 || is_grouped)
            && (fraction.is_empty() || is_digits(&fraction[1..]))
            && (exponent.is_empty() || exponent[1..].parse::<i16>().is_ok());

        is_valid.then(|| {
            let digits = groups.concat();
            format!(
                "{sign}{:0>1}{}{exponent}",
                digits.trim_start_matches('0'),
                fraction.replace(',', ".")
            )
        })
    }
}

/// Converts a cell. Without a known mark, the cell must mean the same with both.
pub(super) fn json(cell: &str, mark: Option<DecimalMark>) -> anyhow::Result<String> {
    let point = DecimalMark::Point.read(cell);
    let comma = DecimalMark::Comma.read(cell);

    match (mark, point, comma) {
        (None, Some(point), Some(comma)) if point != comma => {
            bail!(
                "`{cell}` can mean {point} or {comma}: add --decimal-mark point or --decimal-mark comma"
            )
        }
        (Some(DecimalMark::Comma), _, number) => {
            number.with_context(|| format!("expected a number such as 12,5, found `{cell:.80}`"))
        }
        (None | Some(DecimalMark::Point), number, _) => {
            number.with_context(|| format!("expected a number such as 12.5, found `{cell:.80}`"))
        }
    }
}

/// Returns true for a number that does not look like a code, such as `007`, `+4930123`, `12E3` or a card number.
pub(super) fn is_quantity(cell: &str) -> bool {
    let is_code = matches!(cell.as_bytes(), [b'+', ..] | [b'0', b'0'..=b'9', ..])
        || (is_digits(cell) && cell.len() > EXACT_DIGITS_MAX)
        || (cell.contains(['e', 'E']) && !cell.contains(['.', ',', '+', '-']));

    !is_code && (DecimalMark::Point.read(cell).is_some() || DecimalMark::Comma.read(cell).is_some())
}

/// Returns true for digits in groups without a fraction, which may also be an IP address or a phone number.
pub(super) fn is_only_groups(cell: &str) -> bool {
    cell.parse::<f64>().is_err() && cell.matches('.').count() != 1 && cell.matches(',').count() != 1
}

pub(super) fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Consumers that read JSON numbers as doubles may round longer integers.
const EXACT_DIGITS_MAX: usize = 15;
