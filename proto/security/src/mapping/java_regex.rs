//! Translates a `java.util.regex` pattern for `fancy_regex`.
//!
//! The two share most of their syntax but not its meaning. In Java, `\w`, `\d`, `\s`, `\p{Alpha}` and `(?i)` cover only ASCII, and `.`
//! stops at five line terminators. Without the translation, `(?i)CN=admins` would also match `CN=adminſ`.

use std::fmt::Write as _;

#[derive(Clone, Copy, Default)]
struct Flags {
    /// Java's regex flag `i`, which ignores case.
    ignore_case: bool,
    /// Java's regex flag `u`, which extends case-insensitive matching to Unicode.
    unicode_case: bool,
    /// Java's regex flag `U`, which extends the predefined character classes to Unicode.
    unicode_classes: bool,
    /// Java's regex flag `s`, with which `.` also matches line terminators.
    dot_all: bool,
}

struct Translator<'a> {
    rest: &'a str,
    output: String,
    flags: Flags,
    /// The flags to restore at the end of each open group.
    outer_flags: Vec<Flags>,
    class_depth: usize,
}

/// Returns the equivalent pattern, or the name of a construct that is not supported.
pub(super) fn translate(pattern: &str) -> Result<String, String> {
    let (output, flags, outer_flags) = Default::default();
    let mut translator = Translator {
        rest: pattern,
        output,
        flags,
        outer_flags,
        class_depth: 0,
    };

    while let Some(next) = translator.next() {
        translator.token(next)?;
    }
    Ok(translator.output)
}

impl<'a> Translator<'a> {
    fn token(&mut self, token: char) -> Result<(), String> {
        match token {
            '\\' => self.escape()?,
            '[' => {
                self.class_depth += 1;
                self.output.push('[');
                if self.eat("^") {
                    self.output.push('^');
                }
                if self.eat("]") {
                    self.literal(']');
                }
            }
            ']' if self.class_depth > 0 => {
                self.class_depth -= 1;
                self.output.push(']');
            }
            '&' if self.class_depth > 0 && self.eat("&") => self.output.push_str("&&"),
            _ if self.class_depth > 0 => self.literal_or_range(token)?,
            '(' => self.open_group()?,
            ')' => {
                self.flags = self
                    .outer_flags
                    .pop()
                    .ok_or("the pattern has a `)` without a matching `(`")?;
                self.output.push(')');
            }
            '{' => {
                let bounds = self.until('}')?;
                self.output.extend(["{", bounds, "}"]);
            }
            '.' if self.flags.dot_all => self.output.push_str("(?s:.)"),
            '.' => self.output.extend(["[^", LINE_TERMINATORS, "]"]),
            '$' => self.end_of_input(),
            '^' | '|' | '*' | '+' | '?' => self.output.push(token),
            _ => self.literal(token),
        }

        Ok(())
    }

    fn escape(&mut self) -> Result<(), String> {
        let letter = self.next().ok_or("the pattern ends with a backslash")?;
        let ascii_class = match letter.to_ascii_lowercase() {
            'd' | 's' | 'w' if self.flags.unicode_classes => None,
            'd' => Some("0-9"),
            's' => Some(r"\x{9}-\x{d}\x{20}"),
            'w' => Some("0-9A-Za-z_"),
            'h' => {
                Some(r"\x{9}\x{20}\x{a0}\x{1680}\x{180e}\x{2000}-\x{200a}\x{202f}\x{205f}\x{3000}")
            }
            'v' => Some(r"\x{a}-\x{d}\x{85}\x{2028}\x{2029}"),
            _ => None,
        };

        let open = if letter.is_ascii_uppercase() {
            "[^"
        } else {
            "["
        };

        match (letter, ascii_class) {
            (_, Some(class)) => self.output.extend([open, class, "]"]),
            ('Q', _) => {
                let (quoted, rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
                self.rest = rest;
                for character in quoted.chars() {
                    self.literal(character);
                }
            }
            ('p' | 'P', _) => {
                let name = if self.eat("{") {
                    self.until('}')?
                } else {
                    self.take(1)?
                };

                if POSIX_CLASSES.contains(&name) {
                    let name = if self.flags.ignore_case && ["Lower", "Upper"].contains(&name) {
                        "Alpha"
                    } else {
                        name
                    };
                    self.output
                        .extend([open, "[:", &name.to_ascii_lowercase(), ":]]"]);
                } else {
                    _ = write!(
                        self.output,
                        r"\{letter}{{{}}}",
                        name.strip_prefix("Is").unwrap_or(name)
                    );
                }
            }
            ('k', _) => {
                let name = self.until('>')?;
                self.output.extend([r"\k", name, ">"]);
            }
            ('Z', _) => self.end_of_input(),
            ('A' | 'z' | 'b' | 'B' | 'd' | 'D' | 's' | 'S' | 'w' | 'W' | '1'..='9', _) => {
                self.output.extend(['\\', letter]);
            }
            _ => {
                let character = self.escaped_character(letter)?;
                self.literal_or_range(character)?;
            }
        }

        Ok(())
    }

    /// Reads the rest of an escape that stands for one character.
    fn escaped_character(&mut self, letter: char) -> Result<char, String> {
        let digits = match letter {
            'x' if self.eat("{") => self.until('}')?,
            'x' => self.take(2)?,
            'u' => self.take(4)?,
            't' => "9",
            'n' => "a",
            'f' => "c",
            'r' => "d",
            _ if letter.is_ascii_alphanumeric() => {
                return Err(format!(r"\{letter} is not supported"));
            }
            _ => return Ok(letter),
        };

        let character = u32::from_str_radix(digits, 16)
            .ok()
            .and_then(char::from_u32);
        character.ok_or_else(|| format!(r"\{letter}{digits} is not a valid character code"))
    }

    fn open_group(&mut self) -> Result<(), String> {
        let outer = self.flags;
        if !self.eat("?") {
            self.output.push('(');
        } else if let Some(kind) = ["=", "!", ">", "<=", "<!"]
            .into_iter()
            .find(|kind| self.eat(kind))
        {
            self.output.extend(["(?", kind]);
        } else if self.eat("<") || self.eat("P<") {
            let name = self.until('>')?;
            self.output.extend(["(?<", name, ">"]);
        } else {
            let mut is_on = true;
            loop {
                match self
                    .next()
                    .ok_or("the pattern has a `(` without a matching `)`")?
                {
                    '-' => is_on = false,
                    'i' => self.flags.ignore_case = is_on,
                    'u' => self.flags.unicode_case = is_on,
                    'U' => (self.flags.unicode_classes, self.flags.unicode_case) = (is_on, is_on),
                    's' => self.flags.dot_all = is_on,
                    // A subject that becomes a principal has only one line.
                    'm' | 'd' => {}
                    ':' => break,
                    ')' => return Ok(()),
                    other => return Err(format!("the flag (?{other}) is not supported")),
                }
            }

            self.output.push_str("(?:");
        }

        self.outer_flags.push(outer);
        Ok(())
    }

    /// Writes the translation of `$`, which in Java also matches before a final line terminator.
    fn end_of_input(&mut self) {
        self.output
            .extend([r"(?=(?:\r\n|[", LINE_TERMINATORS, r"])?\z)"]);
    }

    fn literal_or_range(&mut self, first: char) -> Result<(), String> {
        let is_range =
            self.class_depth > 0 && !self.rest.starts_with("-]") && !self.rest.starts_with("-[");
        if !(is_range && self.eat("-")) {
            self.literal(first);
            return Ok(());
        }

        let mut last = self
            .next()
            .ok_or("the pattern has a `[` without a matching `]`")?;
        if last == '\\' {
            let letter = self
                .next()
                .ok_or("the pattern has a `[` without a matching `]`")?;
            last = self.escaped_character(letter)?;
        }

        self.range(first, last);
        Ok(())
    }

    fn literal(&mut self, character: char) {
        self.range(character, character);
    }

    /// Writes a character class for the range from `first` to `last`. Under `(?i)`, the class includes the other case
    /// of each character.
    fn range(&mut self, first: char, last: char) {
        _ = write!(
            self.output,
            r"[\x{{{:x}}}-\x{{{:x}}}",
            u32::from(first),
            u32::from(last)
        );

        if self.flags.ignore_case {
            // No character above this one has a case.
            let limit = if self.flags.unicode_case {
                '\u{1e943}'
            } else {
                'z'
            };

            let fold =
                |character: char| simple(simple(character, char::to_uppercase), char::to_lowercase);
            let folded: std::collections::HashSet<char> =
                (first..=last.min(limit)).map(fold).collect();
            for other in ('A'..=limit).filter(|other| !(first..=last).contains(other)) {
                if folded.contains(&fold(other)) {
                    _ = write!(self.output, r"\x{{{:x}}}", u32::from(other));
                }
            }
        }

        self.output.push(']');
    }

    fn next(&mut self) -> Option<char> {
        let next = self.rest.chars().next()?;
        self.rest = &self.rest[next.len_utf8()..];
        Some(next)
    }

    fn eat(&mut self, prefix: &str) -> bool {
        self.rest
            .strip_prefix(prefix)
            .map(|rest| self.rest = rest)
            .is_some()
    }

    fn take(&mut self, bytes: usize) -> Result<&'a str, String> {
        let (taken, rest) = self
            .rest
            .split_at_checked(bytes)
            .ok_or("the pattern has an incomplete escape sequence")?;
        self.rest = rest;
        Ok(taken)
    }

    /// Returns the text before `end`, and skips both.
    fn until(&mut self, end: char) -> Result<&'a str, String> {
        let (taken, rest) = self
            .rest
            .split_once(end)
            .ok_or_else(|| format!("the pattern lacks a closing `{end}`"))?;
        self.rest = rest;
        Ok(taken)
    }
}

/// Applies a case mapping if it yields a single character, as Java's `Character` methods do.
fn simple<I: ExactSizeIterator<Item = char>>(character: char, mapping: fn(char) -> I) -> char {
    let mut mapped = mapping(character);
    if mapped.len() == 1 {
        mapped.next().unwrap_or(character)
    } else {
        character
    }
}

const LINE_TERMINATORS: &str = r"\n\r\x{85}\x{2028}\x{2029}";

const POSIX_CLASSES: [&str; 13] = [
    "Lower", "Upper", "ASCII", "Alpha", "Digit", "Alnum", "Punct", "Graph", "Print", "Blank",
    "Cntrl", "XDigit", "Space",
];
