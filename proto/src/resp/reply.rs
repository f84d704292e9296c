//! Writes replies in RESP2 or RESP3, and reads RESP2 replies.

pub use raftline_model::redis::RedisReply;

use super::request::{ProtocolError, header, string};
use super::{put_bulk, put_header, signed};
use alloc::string::String;
use alloc::vec::Vec;

/// The version of the protocol, which a client chooses with `HELLO`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    #[default]
    Resp2,
    Resp3,
}

/// A buffer of encoded replies. An array, map or set is written as its length, followed by its items.
#[derive(Debug)]
pub struct ReplyWriter {
    bytes: Vec<u8>,
    protocol: Protocol,
    /// Strings are dropped once the buffer is longer than this. The caller must then discard the reply.
    bytes_max: usize,
    /// Strings that end after this position are only measured.
    stored_bytes_max: usize,
    /// The size of the strings that were only measured.
    skipped_bytes: usize,
}

impl ReplyWriter {
    /// Creates a buffer without a size limit.
    #[must_use]
    pub const fn new(protocol: Protocol) -> Self {
        Self::bounded(protocol, usize::MAX)
    }

    /// Creates a buffer that stops growing at about `bytes_max`; see [`ReplyWriter::has_overflowed`].
    #[must_use]
    pub const fn bounded(protocol: Protocol, bytes_max: usize) -> Self {
        Self {
            bytes: Vec::new(),
            protocol,
            bytes_max,
            stored_bytes_max: usize::MAX,
            skipped_bytes: 0,
        }
    }

    /// Stores only about `bytes`, and measures the rest. The caller must truncate a reply that ends after that position.
    #[must_use]
    pub const fn storing(mut self, bytes: usize) -> Self {
        self.stored_bytes_max = bytes;
        self
    }

    pub fn is_resp3(&self) -> bool {
        self.protocol == Protocol::Resp3
    }

    /// Returns the number of bytes written or measured.
    pub const fn position(&self) -> usize {
        self.bytes.len() + self.skipped_bytes
    }

    /// Returns whether the size limit was passed, so that the last reply is incomplete.
    pub const fn has_overflowed(&self) -> bool {
        self.position() > self.bytes_max
    }

    /// Discards the bytes from `position` on.
    pub fn truncate(&mut self, position: usize) {
        self.bytes.truncate(position);
        self.skipped_bytes = position - self.bytes.len();
    }

    pub fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }

    /// Appends a reply that is already encoded.
    pub fn raw(&mut self, encoded: &[u8]) {
        self.bytes.extend_from_slice(encoded);
    }

    pub fn ok(&mut self) {
        self.raw(b"+OK\r\n");
    }

    pub fn status(&mut self, text: &str) {
        self.line(b'+', text.as_bytes());
    }

    /// Appends an error, whose first word is its code.
    pub fn error(&mut self, text: &str) {
        self.line(b'-', text.as_bytes());
    }

    pub fn integer(&mut self, number: i64) {
        put_header(&mut self.bytes, b':', number);
    }

    pub fn count(&mut self, count: usize) {
        self.integer(signed(count));
    }

    /// Appends 1 or 0.
    pub fn flag(&mut self, is_set: bool) {
        self.integer(is_set.into());
    }

    pub fn bulk(&mut self, bytes: impl AsRef<[u8]>) {
        let bytes = bytes.as_ref();
        if self.position() + bytes.len() > self.stored_bytes_max {
            let digits = bytes.len().max(1).ilog10() as usize + 1;
            self.skipped_bytes += b"$\r\n\r\n".len() + digits + bytes.len();
        } else if !self.has_overflowed() {
            // Otherwise the line end after a large string would double the buffer.
            self.bytes.reserve(bytes.len() + 16);
            put_bulk(&mut self.bytes, bytes);
        }
    }

    /// Appends a string, or null.
    pub fn optional(&mut self, bytes: Option<&[u8]>) {
        match bytes {
            Some(bytes) => self.bulk(bytes),
            None => self.null(),
        }
    }

    /// Appends a formatted floating-point number.
    pub fn double(&mut self, text: &[u8]) {
        if self.is_resp3() {
            self.line(b',', text)
        } else {
            self.bulk(text)
        }
    }

    /// Appends lines of text that `redis-cli` prints without quoting.
    pub fn verbatim(&mut self, text: &str) {
        if !self.is_resp3() {
            return self.bulk(text);
        }
        put_header(&mut self.bytes, b'=', signed(text.len() + 4));
        for part in [b"txt:", text.as_bytes(), b"\r\n"].iter() {
            self.raw(part);
        }
    }

    pub fn null(&mut self) {
        self.raw(if self.is_resp3() {
            b"_\r\n"
        } else {
            b"$-1\r\n"
        });
    }

    pub fn null_array(&mut self) {
        self.raw(if self.is_resp3() {
            b"_\r\n"
        } else {
            b"*-1\r\n"
        });
    }

    pub fn array(&mut self, items: usize) {
        put_header(&mut self.bytes, b'*', signed(items));
    }

    /// Starts a map. In RESP2, it is an array of alternating keys and values.
    pub fn map(&mut self, pairs: usize) {
        if self.is_resp3() {
            put_header(&mut self.bytes, b'%', signed(pairs))
        } else {
            self.array(pairs * 2)
        }
    }

    pub fn set(&mut self, items: usize) {
        if self.is_resp3() {
            put_header(&mut self.bytes, b'~', signed(items))
        } else {
            self.array(items)
        }
    }

    /// Starts a message that the client did not request. In RESP2, it is an array.
    pub fn push(&mut self, items: usize) {
        if self.is_resp3() {
            put_header(&mut self.bytes, b'>', signed(items));
        } else {
            self.array(items);
        }
    }

    /// Returns whether the reply that starts at `position` is a null array.
    pub fn is_null_array_at(&self, position: usize) -> bool {
        matches!(self.bytes.get(position..), Some(b"_\r\n" | b"*-1\r\n"))
    }

    /// Appends an array of strings.
    pub fn strings<S: AsRef<[u8]>>(&mut self, strings: impl ExactSizeIterator<Item = S>) {
        self.array(strings.len());
        for string in strings {
            self.bulk(string);
        }
    }

    /// Appends one line. Control characters become spaces, so that quoted input cannot pose as another reply.
    fn line(&mut self, marker: u8, text: &[u8]) {
        self.bytes.push(marker);
        self.bytes.extend(
            text.iter()
                .map(|byte| if byte.is_ascii_control() { b' ' } else { *byte }),
        );
        self.raw(b"\r\n");
    }
}

/// Decodes a sequence of RESP2 replies. Returns `None` if one is malformed or incomplete.
#[must_use]
pub fn decode_replies(mut input: &[u8]) -> Option<Vec<RedisReply>> {
    let mut replies = Vec::new();
    while !input.is_empty() {
        replies.push(decode(&mut input, DEPTH_MAX)?);
    }
    Some(replies)
}

fn decode(input: &mut &[u8], depth_left: u8) -> Option<RedisReply> {
    let all = *input;
    let line = &all[..all.iter().position(|byte| *byte == b'\n')? + 1];
    let text = || Some(String::from_utf8_lossy(line[1..].strip_suffix(b"\r\n")?).into_owned());
    let number = header(line, ProtocolError::ArrayLength)
        .ok()
        .flatten()
        .map(|(number, _)| number);

    *input = &all[line.len()..];
    Some(match (line[0], number) {
        (b'+', _) => RedisReply::Status(text()?),
        (b'-', _) => RedisReply::Error(text()?),
        (b':', Some(number)) => RedisReply::Integer(number),
        (b'$' | b'*', Some(-1)) => RedisReply::Null,
        (b'$', _) => {
            let (content, bytes) = string(all, usize::MAX).ok()??;
            *input = &all[bytes..];
            RedisReply::Bytes(content.to_vec())
        }
        (b'*', Some(count @ 0..)) => {
            let depth_left = depth_left.checked_sub(1)?;
            RedisReply::Array(
                (0..count)
                    .map(|_| decode(input, depth_left))
                    .collect::<Option<_>>()?,
            )
        }
        _ => return None,
    })
}

/// The deepest nesting of arrays that is decoded.
const DEPTH_MAX: u8 = 8;
