//! Output helpers: JSON documents, text that is safe for a terminal, tables, and number formats.

pub use raftline_admin::findings::wording::{
    brokers, bytes, count, counted, duration, nodes, printable,
};

use crate::support::escape;
use comfy_table::{CellAlignment, ContentArrangement, Table, presets};
use serde::Serialize;
use serde_json::Value;
use std::io::{self, Write};

/// The format in which results are printed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum OutputFormat {
    /// Human-readable text. May change between versions.
    #[default]
    Text,
    /// One JSON document, or one per line for streams.
    Json,
}

/// Prints a document on one line.
///
/// # Errors
/// Stdout is closed.
pub fn print_json(document: &impl Serialize) -> io::Result<()> {
    let mut text = serde_json::to_string(document).map_err(io::Error::other)?;
    text.push('\n');
    print(&text)
}

/// Prints text to stdout, and escapes the characters that a terminal would interpret.
///
/// # Errors
/// Stdout is closed.
pub fn print(text: &str) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(escape::text(text).as_bytes())?;
    stdout.flush()
}

/// Prints a line to stderr, and escapes terminal control characters as [`print()`] does. A closed stderr is ignored.
pub fn note(line: &str) {
    _ = writeln!(io::stderr(), "{}", escape::text(line));
}

/// Formats a table. A heading that starts with `>` right-aligns its column. On a terminal, the table is fitted to the
/// width if possible. In a pipe, each row is one line.
pub fn table(headings: &[&str], rows: &[Vec<String>]) -> String {
    let rows: Vec<_> = rows
        .iter()
        .map(|row| row.iter().map(|cell| printable(cell)).collect())
        .collect();

    table_within(
        console::Term::stdout()
            .size_checked()
            .map(|(_, width)| width),
        headings,
        &rows,
    )
}

/// Fits a table to `width`. Only the last column is wrapped, and it may move below the others. The other columns hold
/// addresses and ids, which are useless when split.
fn table_within(width: Option<u16>, headings: &[&str], rows: &[Vec<String>]) -> String {
    const PROSE_WIDTH_MIN: usize = 30;

    let names: Vec<String> = headings
        .iter()
        .map(|heading| heading.trim_start_matches('>').into())
        .collect();
    let lines = || std::iter::once(&names).chain(rows);
    let widest = |text: &str| {
        text.lines()
            .map(console::measure_text_width)
            .max()
            .unwrap_or(0)
    };

    let whole = aligned(headings, lines());
    let Some(width) = width
        .map(usize::from)
        .filter(|width| *width < widest(&whole))
    else {
        return whole;
    };

    let last = headings.len() - 1;
    let front = aligned(&headings[..last], lines());
    let Some(room) = width
        .checked_sub(widest(&front))
        .filter(|_| front.lines().count() == lines().count())
    else {
        return stacked(width, &names, rows).unwrap_or(whole);
    };

    let is_beside = room >= PROSE_WIDTH_MIN;
    let indent = if is_beside { widest(&front) + 2 } else { 4 };
    let mut text = String::new();
    for (front, line) in front.lines().zip(lines()) {
        let mut parts = wrapped(&line[last], width.saturating_sub(indent)).into_iter();
        let first = is_beside
            .then(|| parts.next())
            .flatten()
            .unwrap_or_default();
        text.extend([format!("{front:indent$}{first}").trim_end(), "\n"]);
        text.extend(parts.map(|part| format!("{:indent$}{part}\n", "")));
    }

    text
}

/// Formats each row as a paragraph with one line per cell, like psql's expanded display. Returns `None` if `width` is
/// so narrow that a number might be split across lines.
fn stacked(width: usize, names: &[String], rows: &[Vec<String>]) -> Option<String> {
    const VALUE_WIDTH_MIN: usize = 24;

    let indent = names.iter().map(String::len).max()? + 2;
    let room = width
        .checked_sub(indent)
        .filter(|room| *room >= VALUE_WIDTH_MIN && !rows.is_empty())?;
    let line = |(name, cell): (&String, &String)| {
        format!(
            "{name:indent$}{}\n",
            wrapped(cell, room).join(&format!("\n{:indent$}", ""))
        )
    };

    let paragraphs = rows.iter().map(|row| {
        names
            .iter()
            .zip(row)
            .filter(|(_, cell)| !cell.is_empty())
            .map(line)
            .collect()
    });
    Some(paragraphs.collect::<Vec<String>>().join("\n"))
}

/// Formats `lines` as aligned columns. Only as many cells of each line are used as there are `headings`.
fn aligned<'a>(headings: &[&str], lines: impl Iterator<Item = &'a Vec<String>>) -> String {
    let mut table = Table::new();
    table
        .load_style(presets::NOTHING)
        .add_rows(lines.map(|line| &line[..headings.len()]));

    for (column, heading) in table.column_iter_mut().zip(headings) {
        let side = if heading.starts_with('>') {
            CellAlignment::Right
        } else {
            CellAlignment::Left
        };
        column.set_padding((0, 2)).set_cell_alignment(side);
    }

    table.trim_fmt() + "\n"
}

fn wrapped(text: &str, width: usize) -> Vec<String> {
    let mut cell = Table::new();
    cell.load_style(presets::NOTHING)
        .set_content_arrangement(ContentArrangement::Dynamic);
    cell.set_width(width.try_into().unwrap_or(u16::MAX))
        .add_row([text]);
    cell.trim_fmt()
        .lines()
        .map(|line| line.trim().to_owned())
        .collect()
}

/// Builds a JSON object. Collecting into a `Value` would compile a sort for each type of iterator.
pub(crate) fn json_object<K: Into<String>, V: Into<Value>>(
    fields: impl Iterator<Item = (K, V)>,
) -> Value {
    let mut object = serde_json::Map::new();
    for (key, value) in fields {
        object.insert(key.into(), value.into());
    }

    Value::Object(object)
}

/// Formats a node id, or a dash for `None`.
pub fn node(node: Option<u32>) -> String {
    node.map_or_else(|| "-".into(), |node| node.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_in_cells_are_replaced() {
        assert_eq!(
            table(&["A"], &[vec!["a\x1b]0;\x07\nb".to_owned()]]),
            "A\na?]0;??b\n"
        );
    }

    #[test]
    fn table_columns_are_aligned() {
        let rows = vec![
            vec!["a".into(), "1".into()],
            vec!["long".into(), "100".into()],
        ];
        assert_eq!(
            table(&["NAME", ">COUNT"], &rows),
            "NAME  COUNT\na         1\nlong    100\n"
        );
    }

    #[test]
    fn tables_fit_the_width_without_losing_text() {
        let rows = [vec!["123456789012345678".into(), "word ".repeat(30)]];
        for width in [32, 60] {
            let text = table_within(Some(width), &[">OFFSET", "MEANING"], &rows);
            assert!(
                text.lines().all(|line| line.len() <= width.into()),
                "{text}"
            );
            assert!(
                text.contains(&rows[0][0]) && text.matches("word").count() == 30,
                "{text}"
            );
        }

        assert_eq!(
            table_within(Some(10), &["A", "B"], &rows),
            table_within(None, &["A", "B"], &rows)
        );
        assert_eq!(table_within(None, &["A", "B"], &rows).lines().count(), 2);
    }

    #[test]
    fn rows_are_stacked_if_the_columns_do_not_fit() {
        let rows = [vec!["x".repeat(40), "y".repeat(56), "z ".repeat(99)]];
        for width in 35..120 {
            let text = table_within(Some(width), &["NAME", "VALUE", "MEANING"], &rows);
            assert!(
                text.lines().all(|line| line.len() <= width.into()),
                "{text}"
            );
            assert_eq!(
                ['x', 'y', 'z'].map(|letter| text.matches(letter).count()),
                [40, 56, 99]
            );
        }
    }

    #[test]
    fn formats_sizes_and_counts() {
        assert_eq!(bytes(1023), "1023 B");
        assert_eq!(bytes(64 << 20), "64.0 MiB");
        assert_eq!(
            [count(0), count(999), count(1000), count(1_234_567)],
            ["0", "999", "1,000", "1,234,567"]
        );
    }
}
