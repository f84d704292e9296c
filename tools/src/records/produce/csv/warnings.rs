//! Finds cells that are valid, but whose record may not say what the file's author meant.

use super::column::{Column, KindSource, NULL_ESCAPE, NULL_WORD};
use super::number::is_digits;
use super::sheet::Sheet;
use raftline_codec::FieldKind;

/// Returns a warning about the column's first doubtful cell.
pub(super) fn of_column(column: &Column, sheet: &Sheet) -> Option<String> {
    let is_text = column.kind == FieldKind::Text;
    let may_hold_codes = is_text || column.source == KindSource::Cells;
    let may_hold_nulls = is_text && column.source != KindSource::Flag;

    for row in &sheet.rows {
        let cell = &row.cells[column.index];
        let doubt = if may_hold_codes && is_rounded_code(cell.trim()) {
            "looks like a long number that a spreadsheet has rounded. If it is a code, format the column as text, and \
             save the file again"
        } else if may_hold_nulls && [NULL_ESCAPE, NULL_WORD].contains(&cell) && !column.is_null(row)
        {
            if column.is_nullable {
                "is sent as text, although databases write it for null. For null, leave the cell empty, without \
                 quotes. If it is text, add --text-column"
            } else {
                "is sent as text, although databases write it for null. For null, the schema must allow null in this \
                 field. If it is text, add --text-column"
            }
        } else {
            continue;
        };

        return Some(format!(
            "warning: line {}, column `{}`: `{cell:.80}` {doubt}",
            row.line, column.heading
        ));
    }

    None
}

/// Returns true for a whole number such as `4.00638E+12`, whose last digits are missing.
fn is_rounded_code(cell: &str) -> bool {
    let Some((mantissa, exponent)) = cell.split_once("E+").or_else(|| cell.split_once("e+")) else {
        return false;
    };
    let Ok(exponent) = exponent.parse::<usize>() else {
        return false;
    };

    let digits = mantissa.replacen(['.', ','], "", 1);
    is_digits(&digits) && exponent >= ROUNDED_EXPONENT_MIN && digits.len() <= exponent
}

/// Spreadsheets write a number with an exponent once it has 12 digits.
const ROUNDED_EXPONENT_MIN: usize = 11;
