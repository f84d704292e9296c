//! `raftline produce --csv`: converts each row of a file to a record's key and value. `sheet` splits the file into
//! cells, `column` gives them their types, `number` reads regional number formats, and `warnings` reports cells that
//! may have been misread.

mod column;
mod names;
mod number;
mod sheet;
#[cfg(test)]
mod tests;
mod warnings;

use crate::topics::schema::codec::Codec;
use anyhow::{Context as _, ensure};
use bytes::Bytes;
use clap::Args;
use column::Column;
use encoding_rs::Encoding;
use jiff::tz::TimeZone;
use number::DecimalMark;
use serde_json::json;
use sheet::{Row, Sheet};

#[derive(Clone, Debug, Default, Args)]
pub(super) struct CsvArgs {
    /// Read CSV, and send each row as a JSON object, or encoded with --schema. If a row is invalid, nothing is sent.
    #[arg(long, conflicts_with_all = ["json", "binary", "template", "delimiter", "key_separator", "tombstone"])]
    pub(super) csv: bool,
    /// With --csv: the column that holds the record's key.
    #[arg(long, value_name = "NAME", requires = "csv", conflicts_with = "key")]
    key_column: Option<String>,
    /// With --csv: keep this column as text, even if it looks like numbers. May be repeated.
    #[arg(long, value_name = "NAME", requires = "csv")]
    text_column: Vec<String>,
    /// With --csv: leave this column out of the value. May be repeated.
    #[arg(long, value_name = "NAME", requires = "csv")]
    skip_column: Vec<String>,
    /// With --csv: the column names of a file without a header. With --header-line, they replace that line.
    #[arg(long, value_name = "NAME,...", requires = "csv", value_delimiter = ',')]
    columns: Vec<String>,
    /// With --csv: the line with the column names. Earlier lines are skipped [default: the first].
    #[arg(long, value_name = "LINE", requires = "csv")]
    header_line: Option<u64>,
    /// With --csv: the character between cells, such as ';' or '\t' [default: detected].
    #[arg(long, value_name = "CHARACTER", requires = "csv", value_parser = parse_separator)]
    separator: Option<u8>,
    /// With --csv: the character before a number's fraction [default: detected in each column].
    #[arg(long, value_enum, value_name = "MARK", requires = "csv")]
    decimal_mark: Option<DecimalMark>,
    /// With --csv: the encoding, such as windows-1252 or shift_jis [default: UTF-8, or UTF-16 with a byte order mark].
    #[arg(long, value_name = "NAME", requires = "csv", value_parser = parse_encoding)]
    encoding: Option<&'static Encoding>,
    /// With --csv: the format of the cells of date fields, such as %d.%m.%Y [default: %Y-%m-%d].
    #[arg(long, value_name = "FORMAT", requires_all = ["csv", "schema"])]
    date_format: Option<String>,
    /// With --csv: the zone of timestamps that have no offset, such as UTC, +01:00 or Europe/Berlin.
    #[arg(long, value_name = "ZONE", requires_all = ["csv", "schema"], value_parser = parse_zone, allow_hyphen_values = true)]
    time_zone: Option<TimeZone>,
}

/// A converted row.
#[derive(Debug)]
pub(super) struct CsvRecord {
    /// The line on which the row starts.
    pub(super) line: u64,
    pub(super) key: Option<Bytes>,
    pub(super) value: Bytes,
}

impl CsvArgs {
    /// Converts a whole file, because the type of a column depends on all its cells.
    pub(super) fn convert(
        &self,
        bytes: &[u8],
        codec: Option<&Codec>,
    ) -> anyhow::Result<Vec<CsvRecord>> {
        let sheet = Sheet::read(bytes, self)?;
        let key_index = self
            .key_column
            .as_ref()
            .map(|name| sheet.find(name))
            .transpose()?;
        let fields = codec.map(Codec::fields).transpose()?;
        let columns = Column::all(&sheet, fields.as_deref(), self)?;

        let records = sheet.rows.iter().map(|row| -> anyhow::Result<CsvRecord> {
            let key = key_index.map(|index| &row.cells[index]);
            ensure!(
                key.is_none_or(|key| !key.trim().is_empty()),
                "line {}, column `{}`: the key is empty",
                row.line,
                self.key_column.as_deref().unwrap_or_default()
            );

            Ok(CsvRecord {
                line: row.line,
                key: key.map(|key| Bytes::from(key.to_owned())),
                value: self.value(row, &columns, codec)?,
            })
        });
        records.collect()
    }

    fn value(&self, row: &Row, columns: &[Column], codec: Option<&Codec>) -> anyhow::Result<Bytes> {
        let place = |column: &Column| format!("line {}, column `{}`", row.line, column.heading);
        let mut members = Vec::new();
        for column in columns {
            if let Some(value) = column.json(row, self).with_context(|| place(column))? {
                members.push(format!("{}:{value}", json!(column.name)));
            }
        }

        let object = format!("{{{}}}", members.join(","));
        let Some(codec) = codec else {
            return Ok(object.into());
        };

        codec
            .encode(object.as_bytes())
            .map(Bytes::from)
            .with_context(|| format!("line {}", row.line))
    }
}

fn parse_separator(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        br"\t" => Ok(b'\t'),
        [byte] if !b"\"\r\n".contains(byte) => Ok(*byte),
        _ => Err(r"expected one ASCII character, such as ';' or '\t'"),
    }
}

fn parse_encoding(name: &str) -> Result<&'static Encoding, &'static str> {
    Encoding::for_label_no_replacement(name.as_bytes())
        .ok_or("expected an encoding such as utf-8, windows-1250, macintosh, gbk or shift_jis")
}

fn parse_zone(name: &str) -> Result<TimeZone, &'static str> {
    raftline_codec::parse_zone(name)
        .ok_or("expected UTC, an offset such as +01:00, or a name from the system's tzdata such as Europe/Berlin")
}
