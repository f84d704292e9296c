//! Splits input into lines of arbitrary bytes and bounded length, at `\n` or another delimiter.

use bytes::{Bytes, BytesMut};
use memchr::memmem::Finder;
use std::io::{self, Read};

/// The maximum length of an input line. It equals the largest batch that any topic accepts.
pub const LINE_BYTES_MAX: usize = raftline_proto::limits::BATCH_BYTES_MAX as usize;

/// An iterator over lines, which are returned without their delimiter. The last line need not end in a delimiter. If it
/// does, no empty line follows it.
#[derive(Debug)]
pub struct Lines<R> {
    source: R,
    /// The bytes that end a line. Never empty.
    delimiter: Finder<'static>,
    buffer: BytesMut,
    /// The number of bytes at the start of the buffer that have already been searched for the delimiter.
    searched: usize,
    ended: bool,
    found_delimiter: bool,
}

impl<R: Read> Lines<R> {
    /// Splits `source` at `\n`. The source need not be buffered.
    pub fn new(source: R) -> Self {
        Self::ending_in(Bytes::from_static(b"\n"), source)
    }

    /// Splits `source` at `delimiter`, which must not be empty.
    pub fn ending_in(delimiter: Bytes, source: R) -> Self {
        assert!(!delimiter.is_empty());
        Self {
            source,
            delimiter: Finder::new(&delimiter).into_owned(),
            buffer: BytesMut::new(),
            searched: 0,
            ended: false,
            found_delimiter: false,
        }
    }

    pub(crate) fn splits_at_newlines(&self) -> bool {
        self.delimiter.needle() == b"\n"
    }

    /// Returns true if any line so far has ended in the delimiter.
    pub(crate) fn found_delimiter(&self) -> bool {
        self.found_delimiter
    }

    fn fill(&mut self) -> io::Result<()> {
        const STEP: usize = 256 << 10;

        if self.buffer.len() > LINE_BYTES_MAX {
            let message =
                format!("a line is longer than {LINE_BYTES_MAX} bytes, the maximum record size");
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }

        let held = self.buffer.len();
        self.buffer.resize(held + STEP, 0);
        let read = loop {
            match self.source.read(&mut self.buffer[held..]) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                other => break other,
            }
        };
        self.buffer.truncate(held + *read.as_ref().unwrap_or(&0));
        self.ended = read? == 0;
        Ok(())
    }
}

impl<R: Read> Iterator for Lines<R> {
    type Item = io::Result<Bytes>;

    fn next(&mut self) -> Option<io::Result<Bytes>> {
        let delimiter_bytes = self.delimiter.needle().len();
        loop {
            if let Some(found) = self.delimiter.find(&self.buffer[self.searched..]) {
                let mut line = self
                    .buffer
                    .split_to(self.searched + found + delimiter_bytes);
                line.truncate(self.searched + found);
                self.searched = 0;
                self.found_delimiter = true;
                return Some(Ok(line.freeze()));
            }

            self.searched = self.buffer.len().saturating_sub(delimiter_bytes - 1);
            if self.ended {
                self.searched = 0;
                return (!self.buffer.is_empty()).then(|| Ok(self.buffer.split().freeze()));
            }

            if let Err(error) = self.fill() {
                self.ended = true;
                self.buffer.clear();
                self.searched = 0;
                return Some(Err(error));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A reader that returns a limited number of bytes per call.
    struct Slow<'a>(&'a [u8], usize);

    impl Read for Slow<'_> {
        fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
            let count = self.1.min(self.0.len()).min(into.len());
            into[..count].copy_from_slice(&self.0[..count]);
            self.0 = &self.0[count..];
            Ok(count)
        }
    }

    fn check(input: &[u8], expected: &[&[u8]]) {
        for step in [1, 2, 3, 1000] {
            let lines: Vec<Bytes> = Lines::new(Slow(input, step))
                .map(|line| line.expect("readable"))
                .collect();
            assert_eq!(lines, expected, "{input:?} in steps of {step}");
        }
    }

    #[test]
    fn only_newlines_split() {
        check(b"", &[]);
        check(b"\n", &[b""]);
        check(b"a\r\nb\n", &[b"a\r", b"b"]);
        check(b"a\n\nlast", &[b"a", b"", b"last"]);
        check(
            b"\xff\xfe\0\n\x0b\x0c\xe2\x80\xa8",
            &[b"\xff\xfe\0", b"\x0b\x0c\xe2\x80\xa8"],
        );
    }

    #[test]
    fn finds_a_delimiter_split_across_reads() {
        for step in 1..5 {
            let lines: Vec<_> = Lines::ending_in("-->".into(), Slow(b"a--->-->b\n--", step))
                .flatten()
                .collect();
            assert_eq!(lines, ["a-", "", "b\n--"]);
        }
    }

    #[test]
    fn overlong_line_is_an_error() {
        let mut lines = Lines::new(io::repeat(b'x'));
        assert!(lines.next().expect("an error").is_err());
        assert!(lines.next().is_none());
    }
}
