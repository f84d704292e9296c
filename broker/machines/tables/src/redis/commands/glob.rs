//! Redis' patterns: `*`, `?`, classes such as `[a-c]` and `[^a]`, and `\` as the escape character.

use crate::tables::work::{WorkExceeded, WorkMeter};
use alloc::vec::Vec;

/// Returns whether a pattern matches all of `text`. It takes at most one step for each pair of their bytes, so the
/// caller must bound both.
#[must_use]
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    let mut work = WorkMeter::default();
    work.begin(u64::MAX);
    matches_within(pattern, text, &work) == Ok(true)
}

/// Does the same as [`matches()`], but gives up when the work is used up.
pub(super) fn matches_within(
    pattern: &[u8],
    text: &[u8],
    work: &WorkMeter,
) -> Result<bool, WorkExceeded> {
    let mut elements = Elements { rest: pattern };
    let is_match = match_runs(&mut elements, text, work)?;

    work.spend(1 + (pattern.len() - elements.rest.len()) / STEPS_PER_UNIT)?;
    Ok(is_match)
}

/// The part of a pattern that matches one byte.
enum Element {
    Any,
    Literal(u8),
    Class(ByteSet),
}

/// One bit for each value of a byte.
#[derive(Default)]
struct ByteSet([u128; 2]);

/// A parser of a pattern's elements.
struct Elements<'a> {
    rest: &'a [u8],
}

impl Element {
    fn matches(&self, byte: u8) -> bool {
        match self {
            Self::Any => true,
            Self::Literal(literal) => *literal == byte,
            Self::Class(set) => set.0[usize::from(byte / 128)] & (1 << (byte % 128)) != 0,
        }
    }
}

impl ByteSet {
    fn insert(&mut self, byte: u8) {
        self.0[usize::from(byte / 128)] |= 1 << (byte % 128);
    }

    fn insert_range(&mut self, first: u8, last: u8) {
        for (bits, start) in self.0.iter_mut().zip([0_u8, 128]) {
            let low = first.max(start);
            let high = last.min(start + 127);
            if low <= high {
                *bits |= (u128::MAX >> (127 - (high - low))) << (low - start);
            }
        }
    }
}

impl Elements<'_> {
    /// Returns the next element, or `None` at a star or at the end.
    fn next_in_run(&mut self) -> Option<Element> {
        let (element, rest) = match self.rest {
            [] | [b'*', ..] => return None,
            [b'?', rest @ ..] => (Element::Any, rest),
            [b'[', b'^', class @ ..] => {
                let (set, rest) = parse_class(class);
                (Element::Class(ByteSet(set.0.map(|bits| !bits))), rest)
            }
            [b'[', class @ ..] => {
                let (set, rest) = parse_class(class);
                (Element::Class(set), rest)
            }
            [b'\\', literal, rest @ ..] | [literal, rest @ ..] => {
                (Element::Literal(*literal), rest)
            }
        };

        self.rest = rest;
        Some(element)
    }
}

/// Matches each run of elements between stars at its first possible place, and the last run at the end of the text.
/// Every element is parsed once, so a long pattern costs only its own length against a short text.
fn match_runs(
    elements: &mut Elements<'_>,
    mut text: &[u8],
    work: &WorkMeter,
) -> Result<bool, WorkExceeded> {
    while let Some(element) = elements.next_in_run() {
        match text {
            [byte, rest @ ..] if element.matches(*byte) => text = rest,
            _ => return Ok(false),
        }
    }

    let mut run = Vec::new();
    while let [b'*', rest @ ..] = elements.rest {
        elements.rest = rest;
        run.clear();
        while let Some(element) = elements.next_in_run() {
            if run.len() == text.len() {
                return Ok(false);
            }
            run.push(element);
        }

        if elements.rest.is_empty() {
            let ending = &text[text.len() - run.len()..];
            return Ok(matching_length(&run, ending) == run.len());
        }

        let Some(start) = find_run(&run, text, work)? else {
            return Ok(false);
        };
        text = &text[start + run.len()..];
    }

    Ok(text.is_empty())
}

/// Returns the first place at which a run matches. The run must not be longer than the text.
fn find_run(run: &[Element], text: &[u8], work: &WorkMeter) -> Result<Option<usize>, WorkExceeded> {
    let mut found = None;
    let mut steps = 0;

    for start in 0..=text.len() - run.len() {
        let length = matching_length(run, &text[start..]);
        if length == run.len() {
            found = Some(start);
            break;
        }

        steps += 1 + length;
        if steps >= STEPS_PER_CHECK {
            work.spend(core::mem::take(&mut steps) / STEPS_PER_UNIT)?;
        }
    }

    work.add(steps / STEPS_PER_UNIT);
    Ok(found)
}

fn matching_length(run: &[Element], text: &[u8]) -> usize {
    run.iter()
        .zip(text)
        .take_while(|(element, byte)| element.matches(**byte))
        .count()
}

/// Returns the bytes in a class, and the pattern after the class.
fn parse_class(mut class: &[u8]) -> (ByteSet, &[u8]) {
    let mut set = ByteSet::default();

    loop {
        match class {
            [] => return (set, class),
            [b']', rest @ ..] => return (set, rest),
            [b'\\', literal, rest @ ..] => {
                set.insert(*literal);
                class = rest;
            }
            [first, b'-', last, rest @ ..] => {
                set.insert_range(*first.min(last), *first.max(last));
                class = rest;
            }
            [literal, rest @ ..] => {
                set.insert(*literal);
                class = rest;
            }
        }
    }
}

const STEPS_PER_UNIT: usize = 20;
const STEPS_PER_CHECK: usize = 4000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_redis() {
        for (pattern, yes, no) in [
            ("h?llo*", "hello", "hllo"),
            ("*a*b", "xaxbab", "xaba"),
            ("[^a-c]x", "dx", "bx"),
            ("[c-a\\]]", "]", "d"),
            ("a\\*", "a*", "ab"),
            ("", "", "a"),
            ("ab*ba", "abba", "aba"),
            ("**a?*?", "aab", "bab"),
            ("*[a-\u{e9}]*z", "\u{e9}z", "Az"),
            ("a[bc", "ac", "a"),
        ] {
            assert!(
                matches(pattern.as_bytes(), yes.as_bytes())
                    && !matches(pattern.as_bytes(), no.as_bytes())
            );
        }

        assert!(!matches(
            &[b"a*".repeat(200), b"b".to_vec()].concat(),
            &[b'a'; 5000]
        ));
    }

    #[test]
    fn a_long_pattern_costs_only_its_length_against_a_short_text() {
        for pattern in [
            [b"*[".to_vec(), b"b".repeat(4000), b"]*".to_vec()].concat(),
            [b"*".to_vec(), b"?".repeat(4000), b"b*".to_vec()].concat(),
        ] {
            let mut work = WorkMeter::default();
            work.begin(0);

            assert_eq!(matches_within(&pattern, &[b'a'; 1000], &work), Ok(false));
            assert!(work.total() < 300, "{}", work.total());
        }
    }
}
