//! Checks each input line of `raftline produce` for a byte order mark, CRLF, or an encoding other than UTF-8.
//!
//! A byte order mark is removed. The other two only cause a warning, once per file, because a record may hold any
//! bytes. For the same reason, only JSON is converted from UTF-16.

use super::kcat::KcatRecord;
use crate::support::lines::Lines;
use crate::support::output::note;
use bytes::Bytes;
use raftline_text as text;
use std::io::{self, Cursor, Read};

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
        let is_json = self.content == LineContent::Json;
        if self.number == 1 && !is_json && text::has_utf16_mark(&line) {
            return Err(invalid(
                "the input has the byte order mark of UTF-16: save it as UTF-8, or add --binary to send its bytes unchanged",
            ));
        }

        if self.number == 1 && line.contains(&0) {
            self.check_line_with_nul(&line)?;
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
                    "the line is not valid UTF-8: save the input as UTF-8",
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

    /// Reports UTF-16 in the first line. A binary record may contain NUL too, and so may the key before a JSON value.
    fn check_line_with_nul(&mut self, line: &[u8]) -> io::Result<()> {
        match self.content {
            LineContent::Json if line.ends_with(b"\0") => Err(invalid(
                "the line ends in NUL, as in UTF-16 without a byte order mark: save the input as UTF-8",
            )),
            LineContent::Json => Ok(()),
            LineContent::Record => {
                self.has_warned_of_encoding = true;
                self.warn(
                    "contains NUL, as in UTF-16 or binary data, and is sent unchanged: save text as UTF-8, or add --binary",
                );
                Ok(())
            }
        }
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

/// JSON input as UTF-8. Input with a byte order mark of UTF-16 is read to its end and converted, and any other input
/// passes unchanged.
pub(super) struct JsonInput {
    source: Box<dyn Read + Send>,
    is_at_start: bool,
}

impl JsonInput {
    pub(super) fn new(source: Box<dyn Read + Send>) -> Self {
        Self {
            source,
            is_at_start: true,
        }
    }
}

impl Read for JsonInput {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.source.read(buffer)?;
        let is_utf16 = self.is_at_start && text::has_utf16_mark(&buffer[..count]);
        self.is_at_start = false;
        if !is_utf16 {
            return Ok(count);
        }

        let mut bytes = buffer[..count].to_vec();
        self.source.read_to_end(&mut bytes)?;
        let decoded = text::decode(&bytes).map_err(|error| invalid(&error.to_string()))?;

        self.source = Box::new(Cursor::new(decoded));
        self.source.read(buffer)
    }
}

fn invalid(message: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

/// UTF-8's byte order mark, which Excel and Windows PowerShell write.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
