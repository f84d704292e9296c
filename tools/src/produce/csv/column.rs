//! Chooses each column's type, from the schema or else from its cells, and converts the cells to JSON.

use super::CsvArgs;
use super::names::NameIndex;
use super::number::{self, DecimalMark};
use super::sheet::{Row, Sheet};
use crate::output::note;
use anyhow::{Context as _, bail, ensure};
use jiff::civil::{Date, DateTime, Time};
use jiff::{SignedDuration, Timestamp};
use raftline_codec::{Field, FieldKind};
use serde_json::json;
use serde_json::value::RawValue;
use std::collections::HashSet;

pub(super) struct Column {
    pub(super) heading: String,
    /// The name of the field in the record.
    pub(super) name: String,
    index: usize,
    kind: FieldKind,
    is_nullable: bool,
    mark: Option<DecimalMark>,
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

            let stated = texts
                .contains(&index)
                .then_some(FieldKind::Text)
                .or_else(|| field?.kind);
            columns.push(Self {
                heading: heading.clone(),
                name: name.clone(),
                index,
                kind: stated.unwrap_or_else(|| infer_kind(sheet, index)),
                is_nullable: field.is_none_or(|field| field.is_nullable),
                mark: args.decimal_mark.or_else(|| infer_mark(sheet, index)),
            });
        }

        Ok(columns)
    }

    /// Returns this column's cell as JSON, or `None` if the field is left out.
    pub(super) fn json(&self, row: &Row, args: &CsvArgs) -> anyhow::Result<Option<String>> {
        let is_text = self.kind == FieldKind::Text;
        let cell = &row.cells[self.index];
        let cell = if is_text { cell } else { cell.trim() };
        if cell.is_empty() && (self.is_nullable || !is_text) {
            return Ok(self.is_nullable.then(|| "null".to_owned()));
        }

        let expected = |what: &str| format!("expected {what}, found `{cell:.80}`");
        Ok(Some(match self.kind {
            FieldKind::Text => json!(cell).to_string(),
            FieldKind::Boolean => match cell.to_ascii_lowercase().as_str() {
                "true" | "1" => "true".to_owned(),
                "false" | "0" => "false".to_owned(),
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
            FieldKind::Date => {
                // %Y alone would read 01-02-24 as a day in the year 1.
                let format = args.date_format.as_deref().unwrap_or("%Y-%m-%d");
                let date = Date::strptime(format, cell)
                    .ok()
                    .filter(|date| date.year() >= 100 || cell.contains("000"));
                let date = date
                    .with_context(|| expected(&format!("a date in the --date-format {format}")))?;
                (date.duration_since(EPOCH.date()).as_hours() / 24).to_string()
            }
            FieldKind::Time(unit) => {
                let time = cell.parse::<Time>().ok().filter(|_| cell.contains(':'));
                in_units(
                    time.with_context(|| expected("a time such as 08:30:00"))?
                        .duration_since(Time::midnight()),
                    unit,
                )?
            }
            FieldKind::Timestamp(unit) => {
                let time = cell.parse::<Timestamp>().ok();
                in_units(
                    time.with_context(|| {
                        expected("a time with its offset, such as 2026-11-22T08:30+01:00")
                    })?
                    .as_duration(),
                    unit,
                )?
            }
            FieldKind::LocalTimestamp(unit) => {
                let time = cell.parse::<DateTime>().ok();
                in_units(
                    time.with_context(|| expected("a time such as 2026-11-22 08:30"))?
                        .duration_since(EPOCH),
                    unit,
                )?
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
}

/// Returns the cells of a column that are not blank.
fn cells(sheet: &Sheet, index: usize) -> impl Iterator<Item = &str> {
    sheet
        .rows
        .iter()
        .map(move |row| row.cells[index].trim())
        .filter(|cell| !cell.is_empty())
}

fn infer_kind(sheet: &Sheet, index: usize) -> FieldKind {
    if cells(sheet, index)
        .all(|cell| cell.eq_ignore_ascii_case("true") || cell.eq_ignore_ascii_case("false"))
    {
        return FieldKind::Boolean;
    }
    if !cells(sheet, index).any(|cell| number::is_quantity(cell) && !number::is_only_groups(cell)) {
        return FieldKind::Text;
    }

    let exception = sheet.rows.iter().find(|row| {
        let cell = row.cells[index].trim();
        !cell.is_empty() && !number::is_quantity(cell)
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

fn in_units(time: SignedDuration, unit_nanos: u32) -> anyhow::Result<String> {
    let unit = i128::from(unit_nanos);
    ensure!(
        time.as_nanos() % unit == 0,
        "the seconds have more decimal places than the schema stores"
    );
    Ok((time.as_nanos() / unit).to_string())
}

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
