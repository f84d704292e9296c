//! Checks each input line of `raftline produce` for a byte order mark, CRLF, or an encoding other than UTF-8.
//!
//! A byte order mark is removed. The other two only cause a warning, once per file, because a record may hold any
//! bytes.

use super::kcat::KcatRecord;
use crate::support::lines::Lines;
use crate::support::output::note;
use bytes::Bytes;
use raftline_security::text::{BYTE_ORDER_MARK, TextError, WideEncoding};
use std::io::{self, Read};

/// How the command uses an input line.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LineContent {
    /// The line is sent unchanged as a record.
    Record,
    /// The line is parsed as JSON, which needs UTF-8 and ignores a trailing CR.
    Json,
}

pub(super) struct TextLines<R> {
    lines: Lines<R>,
    name: String,
    content: LineContent,
    number: u64,
    has_warned_of_encoding: bool,
    has_warned_of_line_ending: bool,
}

impl<R: Read> TextLines<R> {
    pub(super) fn new(lines: Lines<R>, name: String, content: LineContent) -> Self {
        Self {
            lines,
            name,
            content,
            number: 0,
            has_warned_of_encoding: false,
            has_warned_of_line_ending: false,
        }
    }

    fn check(&mut self, mut line: Bytes) -> io::Result<Bytes> {
        let invalid = |message: String| io::Error::new(io::ErrorKind::InvalidData, message);
        let is_json = self.content == LineContent::Json;
        if self.number == 1
            && let Some(encoding) = wide_encoding(&line)
        {
            let hint = if is_json {
                ""
            } else {
                ", or add --binary to send its bytes unchanged"
            };
            return Err(invalid(format!("{}{hint}", TextError::Encoding(encoding))));
        }

        // `cat` leaves the mark of a second file in the middle. In JSON it cannot be data.
        if (self.number == 1 || is_json) && line.starts_with(BYTE_ORDER_MARK) {
            line = line.slice(BYTE_ORDER_MARK.len()..);
        }

        if !self.has_warned_of_encoding && str::from_utf8(&line).is_err() {
            if is_json && KcatRecord::parse_binary(&line).is_some() {
                return Ok(line);
            }

            if is_json {
                return Err(invalid(
                    "the line is not valid UTF-8: save the input as UTF-8".to_owned(),
                ));
            }

            self.has_warned_of_encoding = true;
            self.warn(
                "is not valid UTF-8, and is sent unchanged: save text as UTF-8, or add --binary",
            );
        }

        if !is_json && !self.has_warned_of_line_ending && self.lines.splits_at_newlines() {
            if line.ends_with(b"\r") && self.lines.found_delimiter() {
                self.has_warned_of_line_ending = true;
                self.warn(
                    r"ends in CRLF, and the CR stays in the record: add -D '\r\n' to remove it",
                );
            } else if self.number == 1 && !self.lines.found_delimiter() && line.contains(&b'\r') {
                self.warn(
                    r"contains CR but no LF, and is sent as one record: add -D '\r' to split it",
                );
            }
        }

        Ok(line)
    }

    fn warn(&self, problem: &str) {
        note(&format!(
            "warning: line {} of {} {problem}",
            self.number, self.name
        ));
    }
}

impl<R: Read> Iterator for TextLines<R> {
    type Item = io::Result<Bytes>;

    fn next(&mut self) -> Option<io::Result<Bytes>> {
        self.number += 1;
        Some(self.lines.next()?.and_then(|line| self.check(line)))
    }
}

/// Detects whether a line is in a wide encoding such as UTF-16. A byte order mark alone is not enough, because binary
/// records may start with the same bytes. The rest of the line must also look like mostly ASCII text in that encoding.
fn wide_encoding(line: &[u8]) -> Option<WideEncoding> {
    let is_text = |byte: &u8| *byte == 0 || !byte.is_ascii_control() || byte.is_ascii_whitespace();
    let is_mostly_ascii =
        line.len() >= 6 && line.iter().filter(|byte| **byte == 0).count() >= line.len() / 3;
    WideEncoding::detect(line).filter(|_| is_mostly_ascii && line.iter().all(is_text))
}
