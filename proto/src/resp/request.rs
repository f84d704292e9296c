//! Finds the commands in a client's input. A command is an array of strings, or an *inline* line of words.

use super::{parse_integer, put_bulk, put_header, signed};
use alloc::vec::Vec;
use core::fmt;

/// The size limit of an encoded command, and of all commands of a transaction.
pub const COMMAND_BYTES_MAX: usize = 8 << 20;

/// The size limit of an inline command, as in Redis.
pub const INLINE_BYTES_MAX: usize = 64 << 10;

/// A parser that finds the end of the next command. It resumes where it stopped, so input that arrives in small pieces
/// is examined only once.
#[derive(Debug, Default)]
pub struct CommandScanner {
    /// The number of bytes of the current command that have been examined.
    position: usize,
    /// The strings of the current array that have not arrived yet.
    arguments_left: usize,
}

/// A complete command at the start of the input.
#[derive(Debug, PartialEq, Eq)]
pub struct CommandFrame {
    /// The number of input bytes that the command occupies.
    pub bytes: usize,
    /// The command as an array, if the input had another form.
    pub converted: Option<Vec<u8>>,
}

/// Input that is not a command. The connection must be closed, because the start of the next command is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProtocolError {
    ArrayLength,
    StringLength,
    /// An array holds something other than a string, which starts with this byte.
    NotAString(u8),
    MissingLineEnd,
    InlineTooLong,
    UnbalancedQuotes,
}

impl CommandScanner {
    /// Returns the first command of `input`, or `None` if it is incomplete. After `None`, the next call must pass the
    /// same input with more bytes at its end.
    ///
    /// # Errors
    /// Fails as soon as the input is malformed, or announces more than [`COMMAND_BYTES_MAX`].
    pub fn scan(&mut self, input: &[u8]) -> Result<Option<CommandFrame>, ProtocolError> {
        match input.first() {
            None => return Ok(None),
            Some(b'*') => {}
            Some(_) => return self.scan_inline(input),
        }

        if self.position == 0 {
            let Some((count, bytes)) = header(input, ProtocolError::ArrayLength)? else {
                return Ok(None);
            };

            let Ok(count @ 1..) = usize::try_from(count) else {
                return Ok(Some(CommandFrame {
                    bytes,
                    converted: Some(encode_command::<&[u8]>(&[])),
                }));
            };

            if count > COMMAND_BYTES_MAX / b"$0\r\n\r\n".len() {
                return Err(ProtocolError::ArrayLength);
            }

            self.position = bytes;
            self.arguments_left = count;
        }

        while self.arguments_left > 0 {
            let Some((_, bytes)) =
                string(&input[self.position..], COMMAND_BYTES_MAX - self.position)?
            else {
                return Ok(None);
            };
            self.position += bytes;
            self.arguments_left -= 1;
        }

        Ok(Some(CommandFrame {
            bytes: core::mem::take(&mut self.position),
            converted: None,
        }))
    }

    fn scan_inline(&mut self, input: &[u8]) -> Result<Option<CommandFrame>, ProtocolError> {
        let window = &input[self.position..input.len().min(INLINE_BYTES_MAX)];
        let Some(end) = window.iter().position(|byte| *byte == b'\n') else {
            self.position += window.len();
            return if self.position == INLINE_BYTES_MAX {
                Err(ProtocolError::InlineTooLong)
            } else {
                Ok(None)
            };
        };

        let end = core::mem::take(&mut self.position) + end;
        let words = words(&input[..end]).ok_or(ProtocolError::UnbalancedQuotes)?;
        Ok(Some(CommandFrame {
            bytes: end + 1,
            converted: Some(encode_command(&words)),
        }))
    }
}

/// Replaces `arguments` by the strings of the array at the start of `input`, and returns the remaining input. Returns
/// `None` if there is no complete array.
pub fn split_command<'a>(input: &'a [u8], arguments: &mut Vec<&'a [u8]>) -> Option<&'a [u8]> {
    arguments.clear();
    let (count, bytes) = header(input, ProtocolError::ArrayLength)
        .ok()?
        .filter(|_| input[0] == b'*')?;

    let mut rest = &input[bytes..];
    for _ in 0..count {
        let (argument, bytes) = string(rest, usize::MAX).ok()??;
        arguments.push(argument);
        rest = &rest[bytes..];
    }

    Some(rest)
}

/// Encodes a command as an array of strings.
pub fn encode_command<A: AsRef<[u8]>>(arguments: &[A]) -> Vec<u8> {
    let mut encoded = Vec::with_capacity(
        arguments
            .iter()
            .map(|it| it.as_ref().len() + 12)
            .sum::<usize>()
            + 8,
    );
    put_header(&mut encoded, b'*', signed(arguments.len()));

    for argument in arguments.iter() {
        put_bulk(&mut encoded, argument.as_ref());
    }
    encoded
}

/// Parses a line with a type marker and a number. Returns the number and the length of the line.
pub(super) fn header(
    input: &[u8],
    invalid: ProtocolError,
) -> Result<Option<(i64, usize)>, ProtocolError> {
    const LINE_BYTES_MAX: usize = "*-9223372036854775808\r\n".len();

    let Some(end) = input
        .iter()
        .take(LINE_BYTES_MAX)
        .position(|byte| *byte == b'\n')
    else {
        return if input.len() < LINE_BYTES_MAX {
            Ok(None)
        } else {
            Err(invalid)
        };
    };

    let number = input
        .get(1..end)
        .and_then(|line| parse_integer(line.strip_suffix(b"\r")?));
    Ok(Some((number.ok_or(invalid)?, end + 1)))
}

/// Parses a string whose encoding has at most `bytes_max`. Returns its content and its encoded length.
pub(super) fn string(
    input: &[u8],
    bytes_max: usize,
) -> Result<Option<(&[u8], usize)>, ProtocolError> {
    if let Some(first) = input.first().filter(|first| **first != b'$') {
        return Err(ProtocolError::NotAString(*first));
    }
    let Some((length, start)) = header(input, ProtocolError::StringLength)? else {
        return Ok(None);
    };

    let end = usize::try_from(length)
        .ok()
        .and_then(|length| length.checked_add(start + 2));
    let end = end
        .filter(|end| *end <= bytes_max)
        .ok_or(ProtocolError::StringLength)?;
    let Some(line) = input.get(start..end) else {
        return Ok(None);
    };

    Ok(Some((
        line.strip_suffix(b"\r\n")
            .ok_or(ProtocolError::MissingLineEnd)?,
        end,
    )))
}

/// Splits an inline command into words. Returns `None` if a quote is not closed at the end of a word.
fn words(mut line: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut words = Vec::new();
    loop {
        line = line.trim_ascii_start();
        if line.is_empty() {
            return Some(words);
        }

        let end = line
            .iter()
            .position(|byte| byte.is_ascii_whitespace() || b"\"'".contains(byte));
        let (plain, rest) = line.split_at(end.unwrap_or(line.len()));
        let mut word = plain.to_vec();
        line = match rest {
            [quote @ (b'"' | b'\''), rest @ ..] => quoted(rest, *quote, &mut word)?,
            _ => rest,
        };

        words.push(word);
    }
}

/// Appends the text up to the closing quote to `word`, and returns the text after that quote.
fn quoted<'a>(mut text: &'a [u8], quote: u8, word: &mut Vec<u8>) -> Option<&'a [u8]> {
    let hex = |digit: &u8| u8::try_from(char::from(*digit).to_digit(16)?).ok();
    loop {
        let (byte, rest) = match (quote, text) {
            (b'"', [b'\\', b'x', high, low, rest @ ..]) if hex(high).and(hex(low)).is_some() => {
                (hex(high)? << 4 | hex(low)?, rest)
            }
            (b'"', [b'\\', escaped, rest @ ..]) => (
                b"nrtba"
                    .iter()
                    .position(|it| it == escaped)
                    .map_or(*escaped, |at| b"\n\r\t\x08\x07"[at]),
                rest,
            ),
            (_, [b'\\', b'\'', rest @ ..]) => (b'\'', rest),
            (_, [first, rest @ ..]) if *first == quote => {
                return rest
                    .first()
                    .is_none_or(u8::is_ascii_whitespace)
                    .then_some(rest);
            }
            (_, [first, rest @ ..]) => (*first, rest),
            (_, []) => return None,
        };

        word.push(byte);
        text = rest;
    }
}

impl fmt::Display for ProtocolError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Protocol error: ")?;
        match self {
            Self::ArrayLength => formatter.write_str("invalid multibulk length"),
            Self::StringLength => {
                write!(
                    formatter,
                    "invalid bulk length (a command may have at most {} MiB)",
                    COMMAND_BYTES_MAX >> 20
                )
            }
            Self::NotAString(byte) => {
                write!(formatter, "expected '$', got '{}'", byte.escape_ascii())
            }
            Self::MissingLineEnd => {
                formatter.write_str("a bulk string is longer than its announced length")
            }
            Self::InlineTooLong => formatter.write_str("too big inline request"),
            Self::UnbalancedQuotes => formatter.write_str("unbalanced quotes in request"),
        }
    }
}
