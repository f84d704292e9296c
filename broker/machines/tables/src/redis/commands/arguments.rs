//! Parses the arguments that many commands share. The error texts are Redis', because clients compare them.

use crate::redis::database::Failure;
use alloc::borrow::Cow;
use alloc::format;
use alloc::string::String;
use core::ops::Range;
use raftline_proto::resp::{parse_integer, signed};

pub(super) const SYNTAX: Failure = Failure::fixed("ERR syntax error");
pub(super) const NOT_INTEGER: Failure =
    Failure::fixed("ERR value is not an integer or out of range");
pub(super) const NO_SUCH_KEY: Failure = Failure::fixed("ERR no such key");
pub(super) const NOT_POSITIVE: &str = "ERR value is out of range, must be positive";

/// An end of a list (left or right) or of a sorted set (minimum or maximum).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    Low,
    High,
}

impl End {
    /// Parses one of two words, of which the first names the low end.
    pub fn parse(argument: &[u8], words: [&str; 2]) -> Result<Self, Failure> {
        let found = words
            .into_iter()
            .zip([Self::Low, Self::High])
            .find(|(word, _)| is(argument, word));
        found.map(|(_, end)| end).ok_or(SYNTAX)
    }

    /// Returns the items in the order that starts at this end.
    pub fn walk<T>(self, mut items: impl DoubleEndedIterator<Item = T>) -> impl Iterator<Item = T> {
        core::iter::from_fn(move || {
            if self == Self::Low {
                items.next()
            } else {
                items.next_back()
            }
        })
    }
}

/// The arguments of `LMPOP` and `ZMPOP`.
pub(super) struct MultiPop<'a> {
    pub keys: &'a [&'a [u8]],
    pub end: End,
    pub count: usize,
}

impl<'a> MultiPop<'a> {
    pub fn parse(args: &'a [&'a [u8]], ends: [&str; 2]) -> Result<Self, Failure> {
        let key_count = at_least(1, args[1], "ERR numkeys should be greater than 0")?;
        let Some((keys, [end, options @ ..])) = args[2..].split_at_checked(key_count) else {
            return Err(SYNTAX);
        };

        let end = End::parse(end, ends)?;
        let count = match options {
            [] => 1,
            [option, count, rest @ ..] if is(option, "count") => {
                let count = at_least(1, count, "ERR count should be greater than 0")?;
                rest.is_empty().then_some(count).ok_or(SYNTAX)?
            }
            _ => return Err(SYNTAX),
        };
        Ok(Self { keys, end, count })
    }
}

/// Returns whether an argument is a keyword, in any case.
pub(super) fn is(argument: &[u8], word: &str) -> bool {
    argument.eq_ignore_ascii_case(word.as_bytes())
}

pub(super) fn integer(argument: &[u8]) -> Result<i64, Failure> {
    parse_integer(argument).ok_or(NOT_INTEGER)
}

/// Parses an integer that can be negated.
pub(super) fn negatable(argument: &[u8]) -> Result<i64, Failure> {
    let error = "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807";
    Some(integer(argument)?)
        .filter(|number| *number != i64::MIN)
        .ok_or(error.into())
}

/// Parses a count of at least `min`.
pub(super) fn at_least(min: usize, argument: &[u8], error: &'static str) -> Result<usize, Failure> {
    let count = parse_integer(argument).and_then(|count| usize::try_from(count).ok());
    count.filter(|count| *count >= min).ok_or(error.into())
}

/// Returns the magnitude of a count.
pub(super) fn magnitude(number: i64) -> usize {
    usize::try_from(number.unsigned_abs()).unwrap_or(usize::MAX)
}

/// Converts inclusive indexes, which count from the end if they are negative, to ranks below `len`.
pub(super) fn ranks(first: i64, last: i64, len: usize) -> Range<usize> {
    let absolute = |index: i64| {
        if index < 0 {
            index + signed(len)
        } else {
            index
        }
    };
    let clamped = |index: i64| magnitude(index.max(0)).min(len);
    let from = clamped(absolute(first));
    from..clamped(absolute(last).saturating_add(1)).max(from)
}

/// Splits arguments into pairs.
pub(super) fn pairs<'a>(args: &'a [&'a [u8]], from: usize) -> Result<&'a [[&'a [u8]; 2]], Failure> {
    match args[from..].as_chunks() {
        (pairs, []) => Ok(pairs),
        _ => Err(wrong_arity(args)),
    }
}

pub(super) fn wrong_arity(args: &[&[u8]]) -> Failure {
    format!(
        "ERR wrong number of arguments for '{}' command",
        command_name(args)
    )
    .into()
}

pub(super) fn command_name(args: &[&[u8]]) -> String {
    shown(args[0]).to_ascii_lowercase()
}

/// Returns the start of an argument, for an error text.
pub(super) fn shown(argument: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(&argument[..argument.len().min(128)])
}
