//! Matches Lua's string patterns, and counts each step. Lua's own matcher can take exponential time without calling a hook.

use std::ops::Range;

use mlua::{Error, Lua, MultiValue, Result, Value};

use crate::limits::{CAPTURES_MAX, PATTERN_DEPTH_MAX, REPORT_INSTRUCTIONS};
use crate::meter;

/// A backtracking search in one string.
pub(crate) struct Matcher<'a> {
    lua: &'a Lua,
    subject: &'a [u8],
    captures: Vec<Capture>,
    /// The steps that the meter has not counted yet.
    steps: usize,
}

#[derive(Clone, Copy)]
enum Capture {
    Open { from: usize },
    Closed { from: usize, up_to: usize },
    Position(usize),
}

impl<'a> Matcher<'a> {
    pub fn new(lua: &'a Lua, subject: &'a [u8]) -> Self {
        Self {
            lua,
            subject,
            captures: Vec::new(),
            steps: 0,
        }
    }

    /// Finds the first match at or after `from`. A leading `^` allows only a match at `from`.
    pub fn search(&mut self, pattern: &[u8], from: usize) -> Result<Option<Range<usize>>> {
        let (pattern, last_start) = match pattern {
            [b'^', rest @ ..] => (rest, from.min(self.subject.len())),
            _ => (pattern, self.subject.len()),
        };

        self.captures.clear();
        let mut found = None;
        for start in from..=last_start {
            if let Some(end) = self.match_at(pattern, start, 0)? {
                found = Some(start..end);
                break;
            }
        }

        meter::spend(self.lua, std::mem::take(&mut self.steps))?;
        Ok(found)
    }

    pub fn has_captures(&self) -> bool {
        !self.captures.is_empty()
    }

    /// Returns the captures of the last match, or the whole match if the pattern has none.
    pub fn captures(&self, whole: &Range<usize>) -> Result<MultiValue> {
        (0..self.captures.len().max(1))
            .map(|index| self.capture(index, whole))
            .collect()
    }

    pub fn capture(&self, index: usize, whole: &Range<usize>) -> Result<Value> {
        match self.captures.get(index).copied() {
            Some(Capture::Closed { from, up_to }) => {
                meter::string(self.lua, &self.subject[from..up_to])
            }
            Some(Capture::Position(position)) => Ok(Value::Number((position + 1) as f64)),
            Some(Capture::Open { .. }) => Err(Error::runtime("unfinished capture")),
            None if index == 0 => meter::string(self.lua, &self.subject[whole.clone()]),
            None => Err(Error::runtime("invalid capture index")),
        }
    }

    /// Returns the end of a match that starts at `position`. Without a match, the captures stay unchanged.
    fn match_at(
        &mut self,
        mut pattern: &[u8],
        mut position: usize,
        depth: usize,
    ) -> Result<Option<usize>> {
        if depth > PATTERN_DEPTH_MAX {
            return Err(Error::runtime("pattern too complex"));
        }

        loop {
            self.count(1)?;
            let (end, rest) = match pattern {
                [] => return Ok(Some(position)),
                [b'$'] => return Ok((position == self.subject.len()).then_some(position)),
                [b'(', rest @ ..] => return self.open_capture(rest, position, depth + 1),
                [b')', rest @ ..] => return self.close_capture(rest, position, depth + 1),
                [b'%', b'b', open, close, rest @ ..] => {
                    (self.balanced(*open, *close, position)?, rest)
                }
                [b'%', b'b', ..] => return Err(Error::runtime("unbalanced pattern")),
                [b'%', b'f', b'[', ..] => {
                    let (class, rest) = split_class(&pattern[2..])?;
                    (self.frontier(class, position)?, rest)
                }
                [b'%', b'f', ..] => {
                    return Err(Error::runtime("missing '[' after '%f' in pattern"));
                }
                [b'%', digit @ b'0'..=b'9', rest @ ..] => {
                    (self.back_reference(*digit, position)?, rest)
                }
                _ => {
                    let (class, rest) = split_class(pattern)?;
                    if let [quantifier @ (b'?' | b'*' | b'+' | b'-'), rest @ ..] = rest {
                        return self.repeat(class, *quantifier, rest, position, depth + 1);
                    }
                    (self.accepts(class, position)?.then_some(position + 1), rest)
                }
            };

            let Some(end) = end else { return Ok(None) };
            position = end;
            pattern = rest;
        }
    }

    fn repeat(
        &mut self,
        class: &[u8],
        quantifier: u8,
        rest: &[u8],
        from: usize,
        depth: usize,
    ) -> Result<Option<usize>> {
        self.count(class.len())?;
        let mut last = from;
        if quantifier == b'-' {
            loop {
                let end = self.match_at(rest, last, depth)?;
                if end.is_some() || !self.accepts(class, last)? {
                    return Ok(end);
                }
                last += 1;
            }
        }

        while (quantifier != b'?' || last == from) && self.accepts(class, last)? {
            last += 1;
        }

        let first = from + usize::from(quantifier == b'+');
        for position in (first..=last).rev() {
            if let Some(end) = self.match_at(rest, position, depth)? {
                return Ok(Some(end));
            }
        }

        Ok(None)
    }

    fn open_capture(
        &mut self,
        pattern: &[u8],
        position: usize,
        depth: usize,
    ) -> Result<Option<usize>> {
        if self.captures.len() == CAPTURES_MAX {
            return Err(Error::runtime("too many captures"));
        }

        let (capture, rest) = match pattern {
            [b')', rest @ ..] => (Capture::Position(position), rest),
            _ => (Capture::Open { from: position }, pattern),
        };
        self.captures.push(capture);

        let end = self.match_at(rest, position, depth)?;
        if end.is_none() {
            self.captures.pop();
        }
        Ok(end)
    }

    fn close_capture(
        &mut self,
        rest: &[u8],
        position: usize,
        depth: usize,
    ) -> Result<Option<usize>> {
        for index in (0..self.captures.len()).rev() {
            let Capture::Open { from } = self.captures[index] else {
                continue;
            };
            self.captures[index] = Capture::Closed {
                from,
                up_to: position,
            };

            let end = self.match_at(rest, position, depth)?;
            if end.is_none() {
                self.captures[index] = Capture::Open { from };
            }
            return Ok(end);
        }

        Err(Error::runtime("invalid pattern capture"))
    }

    fn balanced(&mut self, open: u8, close: u8, from: usize) -> Result<Option<usize>> {
        if self.subject.get(from) != Some(&open) {
            return Ok(None);
        }

        let mut nesting = 0_usize;
        for position in from + 1..self.subject.len() {
            self.count(1)?;
            match self.subject[position] {
                byte if byte == close && nesting == 0 => return Ok(Some(position + 1)),
                byte if byte == close => nesting -= 1,
                byte if byte == open => nesting += 1,
                _ => {}
            }
        }

        Ok(None)
    }

    fn frontier(&mut self, class: &[u8], position: usize) -> Result<Option<usize>> {
        self.count(class.len())?;

        let previous = self.subject[..position].last().unwrap_or(&0);
        let next = self.subject.get(position).unwrap_or(&0);
        Ok((!class_contains(class, *previous) && class_contains(class, *next)).then_some(position))
    }

    fn back_reference(&mut self, digit: u8, position: usize) -> Result<Option<usize>> {
        let index = usize::from(digit.wrapping_sub(b'1'));
        let text = match self.captures.get(index).copied() {
            Some(Capture::Closed { from, up_to }) => &self.subject[from..up_to],
            Some(Capture::Position(_)) => return Ok(None),
            Some(Capture::Open { .. }) | None => {
                return Err(Error::runtime("invalid capture index"));
            }
        };

        self.count(text.len())?;
        Ok(self.subject[position..]
            .starts_with(text)
            .then_some(position + text.len()))
    }

    fn accepts(&mut self, class: &[u8], position: usize) -> Result<bool> {
        self.count(class.len())?;
        Ok(self
            .subject
            .get(position)
            .is_some_and(|byte| class_contains(class, *byte)))
    }

    fn count(&mut self, steps: usize) -> Result<()> {
        self.steps += steps;
        if self.steps < REPORT_INSTRUCTIONS {
            return Ok(());
        }

        meter::spend(self.lua, std::mem::take(&mut self.steps))
    }
}

/// Splits a non-empty pattern after its first character class: a byte, an escape, or a set in brackets.
fn split_class(pattern: &[u8]) -> Result<(&[u8], &[u8])> {
    let mut position = match pattern {
        [b'%'] => return Err(Error::runtime("malformed pattern (ends with '%')")),
        [b'%', ..] => return Ok(pattern.split_at(2)),
        [b'[', b'^', ..] => 2,
        [b'[', ..] => 1,
        _ => return Ok(pattern.split_at(1)),
    };

    // The first member of a set may be `]`.
    while let Some(byte) = pattern.get(position) {
        position += if *byte == b'%' { 2 } else { 1 };
        if pattern.get(position) == Some(&b']') {
            return Ok(pattern.split_at(position + 1));
        }
    }

    Err(Error::runtime("malformed pattern (missing ']')"))
}

fn class_contains(class: &[u8], byte: u8) -> bool {
    match class {
        [b'.'] => true,
        [b'%', letter] => escape_contains(*letter, byte),
        [b'[', b'^', members @ .., b']'] => !set_contains(members, byte),
        [b'[', members @ .., b']'] => set_contains(members, byte),
        _ => class == [byte],
    }
}

fn set_contains(mut members: &[u8], byte: u8) -> bool {
    loop {
        let (is_member, rest) = match members {
            [] => return false,
            [b'%', letter, rest @ ..] => (escape_contains(*letter, byte), rest),
            [first, b'-', last, rest @ ..] => ((*first..=*last).contains(&byte), rest),
            [literal, rest @ ..] => (*literal == byte, rest),
        };

        if is_member {
            return true;
        }
        members = rest;
    }
}

fn escape_contains(letter: u8, byte: u8) -> bool {
    let is_member = match letter.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return letter == byte,
    };

    is_member != letter.is_ascii_uppercase()
}
