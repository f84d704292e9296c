//! Chooses each column's type, from the schema or else from its cells, and converts the cells to JSON.

use super::names::NameIndex;
use super::number::{self, DecimalMark};
use super::sheet::{Row, Sheet};
use super::{CsvArgs, warnings};
use crate::support::output::note;
use anyhow::{Context as _, anyhow, bail, ensure};
use jiff::civil::Date;
use raftline_codec::{Field, FieldKind, TimeError, TimeType, parse_date, rfc3339};
use serde_json::json;
use serde_json::value::RawValue;
use std::collections::HashSet;

pub(super) struct Column {
    pub(super) heading: String,
    /// The name of the field in the record.
    pub(super) name: String,
    pub(super) index: usize,
    pub(super) kind: FieldKind,
    pub(super) source: KindSource,
    pub(super) is_nullable: bool,
    /// True if the schema allows null, so that a cell may spell it as databases do.
    reads_null_words: bool,
    /// True if the cells go to a string field of the schema, where a quoted cell is never null.
    is_string: bool,
    pub(super) mark: Option<DecimalMark>,
}

/// The source of a column's type.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum KindSource {
    Flag,
    Schema,
    Cells,
}

impl Column {
    /// Returns the columns that make up a record's value. `fields` is `None` without a schema.
    pub(super) fn all(
        sheet: &Sheet,
        fields: Option<&[Field]>,
        args: &CsvArgs,
    ) -> anyhow::Result<Vec<Self>> {
        let indexes = |names: &[String]| -> anyhow::Result<HashSet<usize>> {
            names.iter().map(|name| sheet.find(name)).collect()
        };
        let skipped = indexes(&args.skip_column)?;
        let texts = indexes(&args.text_column)?;

        let fields = fields.unwrap_or_default();
        let names: Vec<String> = fields.iter().map(|field| field.name.clone()).collect();
        let field_index = NameIndex::new(&names);
        let mut used_names = HashSet::new();
        let mut columns: Vec<Self> = Vec::new();

        for (index, heading) in sheet.headings.iter().enumerate() {
            if heading.is_empty() || skipped.contains(&index) {
                continue;
            }

            let field = field_index.find(heading).map(|found| &fields[found]);
            ensure!(
                field.is_some() || fields.is_empty(),
                "the schema has no field for column `{heading}`: rename it to one of {}, or add --skip-column",
                names.join(", ")
            );

            let name = field.map_or(heading, |field| &field.name);
            ensure!(
                used_names.insert(name),
                "two columns match the field `{name}`: add --skip-column"
            );

            let is_text = texts.contains(&index);
            let reads_null_words = !is_text && field.is_some_and(|field| field.is_nullable);
            let (kind, source) = match field.and_then(|field| field.kind) {
                _ if is_text => (FieldKind::Text, KindSource::Flag),
                Some(kind) => (kind, KindSource::Schema),
                None => (
                    infer_kind(sheet, index, reads_null_words),
                    KindSource::Cells,
                ),
            };

            let column = Self {
                heading: heading.clone(),
                name: name.clone(),
                index,
                kind,
                source,
                is_nullable: field.is_none_or(|field| field.is_nullable),
                reads_null_words,
                is_string: kind == FieldKind::Text && field.is_some_and(|field| field.is_string),
                mark: args.decimal_mark.or_else(|| infer_mark(sheet, index)),
            };
            if args.decimal_mark.is_none() {
                column.check_no_lists(sheet)?;
            }
            if let Some(warning) = warnings::of_column(&column, sheet) {
                note(&warning);
            }
            columns.push(column);
        }

        Ok(columns)
    }

    /// Rejects a cell such as `101,102`, which may be a list, if only the cells suggest that the column holds numbers.
    fn check_no_lists(&self, sheet: &Sheet) -> anyhow::Result<()> {
        // A decimal comma is normal where cells are separated by something else.
        let has_decimal_commas = sheet.separator != b',' && self.mark == Some(DecimalMark::Comma);
        if self.kind != FieldKind::Number || self.source != KindSource::Cells || has_decimal_commas
        {
            return Ok(());
        }

        for row in &sheet.rows {
            let cell = self.cell(row);
            ensure!(
                !cell.contains(',') || !cell.split(',').all(number::is_digits),
                "line {}, column `{}`: `{cell:.80}` can be a list or a number. For a list, add --text-column. For a \
                 number, add --decimal-mark point or --decimal-mark comma",
                row.line,
                self.heading
            );
        }

        Ok(())
    }

    /// Returns this column's cell as JSON, or `None` if the field is left out.
    pub(super) fn json(&self, row: &Row, args: &CsvArgs) -> anyhow::Result<Option<String>> {
        if self.is_null(row) {
            return Ok(Some("null".to_owned()));
        }

        let cell = self.cell(row);
        if cell.is_empty() && self.kind != FieldKind::Text {
            return Ok(None);
        }

        let expected = |what: &str| format!("expected {what}, found `{cell:.80}`");
        let zone = args.time_zone.as_ref();
        Ok(Some(match self.kind {
            FieldKind::Text | FieldKind::FormattedText => json!(cell).to_string(),
            FieldKind::Boolean => match cell.to_ascii_lowercase().as_str() {
                "true" | "t" | "yes" | "y" | "on" | "1" => "true".to_owned(),
                "false" | "f" | "no" | "n" | "off" | "0" => "false".to_owned(),
                _ => bail!(expected("TRUE or FALSE")),
            },
            FieldKind::Number => number::json(cell, self.mark)?,
            FieldKind::Integer => {
                // A spreadsheet that saves a long id as 1.23457E+15 has lost its last digits.
                let number = number::json(cell, self.mark)?;
                let (whole, fraction) = number.split_once('.').unwrap_or((number.as_str(), ""));
                let is_whole =
                    !cell.contains(['e', 'E']) && fraction.bytes().all(|digit| digit == b'0');
                ensure!(is_whole, expected("a whole number with all its digits"));
                whole.to_owned()
            }
            FieldKind::Time(TimeType::Date) => TimeType::Date
                .count(&iso_date(cell, args)?, None)?
                .to_string(),
            FieldKind::Time(kind) => kind
                .count_or_number(cell, zone)
                .map_err(|error| time_error(cell, error))?
                .to_string(),
            FieldKind::DateText => json!(iso_date(cell, args)?).to_string(),
            FieldKind::TimestampText => {
                let time = rfc3339(cell, zone).map_err(|error| time_error(cell, error))?;
                json!(time).to_string()
            }
            FieldKind::Nested => {
                let value = serde_json::from_str::<&RawValue>(cell).ok();
                value
                    .with_context(|| expected("a JSON object or list"))?
                    .get()
                    .to_owned()
            }
        }))
    }

    /// Returns true if the cell stands for null. In a text column, `NULL` could be a real value, so it stays text.
    pub(super) fn is_null(&self, row: &Row) -> bool {
        // Databases quote a string that would otherwise be read as null.
        if self.is_string && row.is_quoted[self.index] {
            return false;
        }

        let cell = self.cell(row);
        if cell.is_empty() {
            return self.is_nullable;
        }

        let is_word = cell == NULL_ESCAPE
            || (self.kind != FieldKind::Text && cell.eq_ignore_ascii_case(NULL_WORD));
        self.reads_null_words && is_word
    }

    /// Returns this column's cell. Only text keeps the spaces around it.
    fn cell<'a>(&self, row: &'a Row) -> &'a str {
        let cell = &row.cells[self.index];
        if self.kind == FieldKind::Text {
            cell
        } else {
            cell.trim()
        }
    }
}

/// Rewrites a date as `2026-11-22`.
fn iso_date(cell: &str, args: &CsvArgs) -> anyhow::Result<String> {
    // %Y alone would read 01-02-24 as a day in the year 1.
    let format = args.date_format.as_deref().unwrap_or("%Y-%m-%d");
    let mut date = Date::strptime(format, cell)
        .ok()
        .filter(|date| date.year() >= 100 || cell.contains("000"));
    if date.is_none() && args.date_format.is_none() {
        date = parse_date(cell).ok();
    }

    let date = date.with_context(|| {
        format!("expected a date in the --date-format {format}, found `{cell:.80}`")
    })?;
    Ok(date.to_string())
}

fn time_error(cell: &str, error: TimeError) -> anyhow::Error {
    if error == TimeError::NoOffset {
        anyhow!(
            "`{cell:.80}` has no offset: add --time-zone with the file's zone, such as UTC or Europe/Berlin"
        )
    } else if error == TimeError::Abbreviation {
        anyhow!(
            "`{cell:.80}` ends in a zone abbreviation, which can mean several offsets: set --time-zone to a zone that \
             uses it at that time, such as Europe/Berlin for CEST"
        )
    } else {
        anyhow!("cannot read `{cell:.80}`: {error}")
    }
}

/// Returns the cells of a column that are not blank.
fn cells(sheet: &Sheet, index: usize) -> impl Iterator<Item = &str> {
    sheet
        .rows
        .iter()
        .map(move |row| row.cells[index].trim())
        .filter(|cell| !cell.is_empty())
}

fn infer_kind(sheet: &Sheet, index: usize, reads_null_words: bool) -> FieldKind {
    let is_value = |cell: &str| !(cell.is_empty() || (reads_null_words && cell == NULL_ESCAPE));
    let values = || cells(sheet, index).filter(|cell| is_value(cell));

    if values().all(|cell| cell.eq_ignore_ascii_case("true") || cell.eq_ignore_ascii_case("false"))
    {
        return FieldKind::Boolean;
    }
    if !values().any(|cell| number::is_quantity(cell) && !number::is_only_groups(cell)) {
        return FieldKind::Text;
    }

    let exception = sheet.rows.iter().find(|row| {
        let cell = row.cells[index].trim();
        is_value(cell) && !number::is_quantity(cell)
    });
    let Some(row) = exception else {
        return FieldKind::Number;
    };

    note(&format!(
        "warning: the numbers in column `{}` are read as text, because line {} has `{:.80}`. If that is intended, add \
         --text-column",
        sheet.headings[index], row.line, &row.cells[index]
    ));
    FieldKind::Text
}

fn infer_mark(sheet: &Sheet, index: usize) -> Option<DecimalMark> {
    cells(sheet, index).find_map(DecimalMark::of).or_else(|| {
        // Where the comma is the decimal mark, spreadsheets separate cells with something else.
        let has_points = sheet.separator == b','
            && sheet.headings.len() > 1
            && !cells(sheet, index).any(|cell| cell.contains(','));
        has_points.then_some(DecimalMark::Point)
    })
}

/// The null of MySQL's and PostgreSQL's exports.
pub(super) const NULL_ESCAPE: &str = r"\N";
/// The null of SQL Server's exports, and of database shells.
pub(super) const NULL_WORD: &str = "NULL";
