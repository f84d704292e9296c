//! Redis' patterns: `*`, `?`, classes such as `[a-c]` and `[^a]`, and `\` as the escape character.

use crate::tables::work::{WorkExceeded, WorkMeter};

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
    mut pattern: &[u8],
    mut text: &[u8],
    work: &WorkMeter,
) -> Result<bool, WorkExceeded> {
    // After a mismatch, the last star takes one more byte. Earlier stars never need to.
    let mut last_star = None;
    let mut steps = 0;
    let is_match = loop {
        steps += 1;
        if steps >= STEPS_PER_CHECK {
            work.spend(core::mem::take(&mut steps) / STEPS_PER_UNIT)?;
        }

        match (pattern, text) {
            ([b'*'], _) | ([], []) => break true,
            ([b'*', rest @ ..], _) => (pattern, last_star) = (rest, Some((rest, text))),
            (_, [byte, remaining @ ..])
                if let Some(rest) = match_one(pattern, *byte, &mut steps) =>
            {
                (pattern, text) = (rest, remaining)
            }
            _ => {
                let Some((rest, [_, remaining @ ..])) = last_star else {
                    break false;
                };
                pattern = rest;
                text = remaining;
                last_star = Some((rest, remaining));
            }
        }
    };

    work.spend(1 + steps / STEPS_PER_UNIT)?;
    Ok(is_match)
}

/// Returns the rest of the pattern if its first element matches `byte`. Adds the element's length to `steps`.
fn match_one<'a>(pattern: &'a [u8], byte: u8, steps: &mut usize) -> Option<&'a [u8]> {
    let (is_match, rest) = match pattern {
        [] => return None,
        [b'?', rest @ ..] => (true, rest),
        [b'[', b'^', class @ ..] => {
            let (contains, rest) = class_contains(class, byte);
            (!contains, rest)
        }
        [b'[', class @ ..] => class_contains(class, byte),
        [b'\\', literal, rest @ ..] | [literal, rest @ ..] => (*literal == byte, rest),
    };

    *steps += pattern.len() - rest.len();
    is_match.then_some(rest)
}

/// Returns whether a class contains `byte`, and the pattern after the class.
fn class_contains(mut class: &[u8], byte: u8) -> (bool, &[u8]) {
    let mut contains = false;
    loop {
        let (low, high, rest) = match class {
            [] => return (contains, class),
            [b']', rest @ ..] => return (contains, rest),
            [b'\\', literal, rest @ ..] => (literal, literal, rest),
            [first, b'-', last, rest @ ..] => (first.min(last), first.max(last), rest),
            [literal, rest @ ..] => (literal, literal, rest),
        };
        contains |= (*low..=*high).contains(&byte);
        class = rest;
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
}
