//! Decodes a CSV file, and splits it into a header and rows that match it.

use super::CsvArgs;
use super::names::NameIndex;
use crate::support::output::note;
use anyhow::{Context as _, anyhow, bail, ensure};
use csv::{ReaderBuilder, StringRecord};
use encoding_rs::{Encoding, UTF_8};
use raftline_text::{TextError, decode_as};
use std::collections::BTreeSet;

pub(super) struct Sheet {
    pub(super) separator: u8,
    /// A column without a heading is left out.
    pub(super) headings: Vec<String>,
    /// Each has a cell for every heading.
    pub(super) rows: Vec<Row>,
    names: NameIndex,
}

pub(super) struct Row {
    pub(super) line: u64,
    pub(super) cells: StringRecord,
    /// For each cell, true if the file encloses it in quotes.
    pub(super) is_quoted: Vec<bool>,
}

/// The column names, from a line or from `--columns`.
struct Header {
    names: Vec<String>,
    /// The source of the names, for messages.
    origin: String,
    /// The number of unnamed columns at the start, where pandas and R write the row labels.
    first_named: usize,
    /// True if a space follows each separator.
    is_padded: bool,
}

impl Sheet {
    pub(super) fn read(bytes: &[u8], args: &CsvArgs) -> anyhow::Result<Self> {
        // Line breaks inside cells become LF too, so the records do not depend on the system that saved the file.
        let text = decode(bytes, args.encoding)?
            .replace("\r\n", "\n")
            .replace('\r', "\n");

        let first_line = text.lines().next().unwrap_or_default().trim_matches('"');
        let declared = match first_line.as_bytes() {
            [b's' | b'S', b'e' | b'E', b'p' | b'P', b'=', separator] => Some(*separator),
            _ => None,
        };
        let line = args
            .header_line
            .unwrap_or(1)
            .max(1 + u64::from(declared.is_some()));
        let text = text
            .splitn(usize::try_from(line)?, '\n')
            .nth(usize::try_from(line - 1)?)
            .unwrap_or_default();

        let separator = args
            .separator
            .or(declared)
            .unwrap_or_else(|| detect_separator(text, args.columns.len()));
        let mut rows = split(text, separator, line)?;

        let header = Header::take(&mut rows, args)?;
        for row in &mut rows {
            row.check(&header)?;
            if header.is_padded {
                row.cells.trim();
            }
        }

        for index in 0..header.first_named {
            if rows.iter().any(|row| !row.cells[index].trim().is_empty()) {
                note(&format!(
                    "note: column {} has no name, and is left out. To send it, name all columns with --columns, and \
                     add --header-line {line}",
                    index + 1
                ));
            }
        }

        if let Some(last) = rows.last()
            && TOTALS.contains(&last.cells[0].trim().to_lowercase().as_str())
        {
            note(&format!(
                "warning: line {} looks like a row of totals, but is read as a record",
                last.line
            ));
        }

        Ok(Self {
            separator,
            names: NameIndex::new(&header.names),
            headings: header.names,
            rows,
        })
    }

    /// Returns the index of the column that a flag names.
    pub(super) fn find(&self, name: &str) -> anyhow::Result<usize> {
        self.names.find(name).with_context(|| {
            format!(
                "there is no column `{name}`: choose one of {}",
                self.headings.join(", ")
            )
        })
    }
}

impl Header {
    /// Removes the header from the rows, if the file has one.
    fn take(rows: &mut Vec<Row>, args: &CsvArgs) -> anyhow::Result<Self> {
        if args.columns.is_empty() {
            ensure!(
                !rows.is_empty(),
                "the input is empty: expected a line of column names"
            );
            return Self::of_row(&rows.remove(0), args);
        }

        if args.header_line.is_some() && !rows.is_empty() {
            rows.remove(0);
        }
        Self::of_flag(&args.columns)
    }

    fn of_row(row: &Row, args: &CsvArgs) -> anyhow::Result<Self> {
        let line = row.line;
        let mut names: Vec<String> = row
            .cells
            .iter()
            .map(|cell| cell.trim().to_owned())
            .collect();
        while names.last().is_some_and(String::is_empty) {
            names.pop();
        }

        if let Some(name) = repeated_name(&names) {
            bail!(
                "line {line} names the column `{name}` twice: rename one, or set --header-line or --columns"
            );
        }

        let is_number = |name: &&String| name.parse().is_ok_and(f64::is_finite);
        if args.header_line.is_none()
            && let Some(name) = names.iter().find(is_number)
        {
            bail!(
                "line {line} can be the column names or a record, because `{name}` looks like data. For column names, \
                 add --header-line {line}. For a record, add --columns"
            );
        }

        Ok(Self {
            origin: format!("line {line}"),
            first_named: names.iter().take_while(|name| name.is_empty()).count(),
            is_padded: row.cells.len() > 1
                && row.cells.iter().skip(1).all(|cell| cell.starts_with(' ')),
            names,
        })
    }

    fn of_flag(columns: &[String]) -> anyhow::Result<Self> {
        let names: Vec<String> = columns.iter().map(|name| name.trim().to_owned()).collect();
        ensure!(
            !names.iter().any(String::is_empty),
            "--columns has an empty name: name every column, and leave one out with --skip-column"
        );
        if let Some(name) = repeated_name(&names) {
            bail!("--columns names the column `{name}` twice: rename one");
        }

        Ok(Self {
            names,
            origin: "--columns".to_owned(),
            first_named: 0,
            is_padded: false,
        })
    }
}

impl Row {
    fn check(&self, header: &Header) -> anyhow::Result<()> {
        let line = self.line;
        let names = &header.names;
        if let Some(missing) = names.get(self.cells.len()) {
            bail!("line {line}, column `{missing}`: the row ends before this column");
        }

        for (index, cell) in self.cells.iter().enumerate().skip(header.first_named) {
            ensure!(
                cell.trim().is_empty() || names.get(index).is_some_and(|name| !name.is_empty()),
                "line {line}, column {}: `{cell:.80}` has no column name in {}. Put quotes around cells that contain \
                 the separator, or set --header-line, --columns or --separator",
                index + 1,
                header.origin
            );
        }

        let is_header = names.len() > 1
            && names
                .iter()
                .zip(&self.cells)
                .all(|(name, cell)| name == cell.trim_start_matches('\u{feff}').trim());
        ensure!(
            !is_header,
            "line {line} repeats the column names of {}: remove it, or set --header-line",
            header.origin
        );
        Ok(())
    }
}

fn repeated_name(names: &[String]) -> Option<&String> {
    let mut seen = BTreeSet::new();
    names
        .iter()
        .find(|name| !name.is_empty() && !seen.insert(name.as_str()))
}

fn decode(bytes: &[u8], chosen: Option<&'static Encoding>) -> anyhow::Result<String> {
    ensure!(
        !bytes.starts_with(b"PK\x03\x04") && !bytes.starts_with(b"\xd0\xcf\x11\xe0"),
        "the input is a workbook or an archive: save the sheet as CSV"
    );

    decode_as(bytes, chosen.unwrap_or(UTF_8)).map_err(|error| {
        let example = match error {
            TextError::Invalid { .. } => "windows-1252",
            TextError::Nul { .. } => "utf-16le",
        };
        anyhow!("{error}, or set --encoding, such as {example}")
    })
}

/// Returns the most frequent separator outside quotes, in the first line that has any. A tie goes to the one that is
/// rarer in names. A separator that gives `column_count` cells wins, because a row of data may have many decimal commas.
fn detect_separator(text: &str, column_count: usize) -> u8 {
    const CANDIDATES: [u8; 4] = *b"|,;\t";

    let unquoted = text.split('"').step_by(2).flat_map(str::bytes);
    let line = unquoted
        .skip_while(|byte| !CANDIDATES.contains(byte))
        .take_while(|byte| *byte != b'\n');
    let found: Vec<u8> = line.collect();

    CANDIDATES
        .into_iter()
        .filter(|candidate| found.contains(candidate))
        .max_by_key(|candidate| {
            let count = memchr::memchr_iter(*candidate, &found).count();
            (count + 1 == column_count, count)
        })
        .unwrap_or(b',')
}

/// Returns the rows that are not blank. `line` is the number of the text's first line.
fn split(text: &str, separator: u8, mut line: u64) -> anyhow::Result<Vec<Row>> {
    let mut reader = ReaderBuilder::new()
        .has_headers(false)
        .flexible(true)
        .delimiter(separator)
        .from_reader(text.as_bytes());
    let mut rows = Vec::new();
    let mut cells = StringRecord::new();
    let mut from = 0;

    while reader.read_record(&mut cells)? {
        let up_to = usize::try_from(reader.position().byte())?;
        let source = text[from..up_to].trim_start_matches('\n');
        line += (up_to - from - source.len()) as u64;
        let is_quoted = check_quotes(source, &cells, line)?;

        if cells.iter().any(|cell| !cell.trim().is_empty()) {
            rows.push(Row {
                line,
                cells: cells.clone(),
                is_quoted,
            });
        }
        line += source.matches('\n').count() as u64;
        from = up_to;
    }

    Ok(rows)
}

/// Compares the cells with their source. The library accepts any quoting, so a stray quote would swallow later rows.
/// Returns whether each cell is quoted.
fn check_quotes(mut source: &str, cells: &StringRecord, line: u64) -> anyhow::Result<Vec<bool>> {
    let mut quoted = Vec::with_capacity(cells.len());
    for (column, cell) in (1_u64..).zip(cells) {
        let is_quoted = source.starts_with('"');
        quoted.push(is_quoted);

        let rest = if is_quoted {
            source.strip_prefix(format!("\"{}\"", cell.replace('"', "\"\"")).as_str())
        } else {
            source
                .strip_prefix(cell)
                .filter(|_| !cell.trim_start().starts_with('"'))
        };

        let rest = rest.with_context(|| {
            format!(
                "line {line}, column {column}: the quotes do not enclose the whole cell. Close them, remove any \
                 spaces around them, and double each quote inside"
            )
        })?;
        source = rest.get(1..).unwrap_or_default();
    }

    Ok(quoted)
}

const TOTALS: [&str; 4] = ["total", "totals", "grand total", "sum"];
