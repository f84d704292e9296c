//! Expands the topic names and patterns that commands take.

use crate::support::failure::{Code, OrCode as _, failure, require};
use anyhow::Context as _;
use raftline_shard::controller::topic_names::check_topic_name;
use regex::{Regex, RegexSet};
use std::collections::BTreeSet;

/// Regular expressions that match whole topic names, but never an internal topic's.
pub(crate) struct TopicPatterns(RegexSet);

impl TopicPatterns {
    pub(crate) fn new(patterns: &[String]) -> anyhow::Result<Self> {
        for pattern in patterns {
            // Checked alone, because `a)|(b` would become valid in the group below, and escape its anchors.
            Regex::new(pattern)
                .with_context(|| {
                    format!("`{pattern}` is not a regular expression such as 'orders-.*'")
                })
                .or_code(Code::InvalidArgument)?;
        }
        Ok(Self(RegexSet::new(
            patterns.iter().map(|pattern| format!("^(?:{pattern})$")),
        )?))
    }

    pub(crate) fn matches(&self, name: &str) -> bool {
        self.0.is_match(name) && !name.starts_with("__")
    }
}

/// Returns the only argument if it is a plain name. A command then prints one JSON object instead of a list.
pub(super) fn single(arguments: &[String]) -> Option<&str> {
    match arguments {
        [name] if !name.contains(['{', '*']) => Some(name),
        _ => None,
    }
}

/// Expands `{a,b}` and `{1..3}` as Bash does, and drops repeated names.
///
/// # Errors
/// A resulting name is invalid, or there are too many.
pub(super) fn expand(arguments: &[String]) -> anyhow::Result<Vec<String>> {
    let mut names = Vec::new();
    let mut seen = BTreeSet::new();
    for argument in arguments {
        for name in expand_braces(argument)? {
            check_topic_name(&name).map_err(|why| {
                let hint = if name.contains('*') {
                    ". Only `topic delete --regex` takes regular expressions"
                } else {
                    ""
                };
                failure!(
                    Code::InvalidArgument,
                    "nothing was changed, because `{name}` is not a valid topic name: {why}{hint}"
                )
            })?;

            if seen.insert(name.clone()) {
                names.push(name);
            }
        }
    }

    Ok(names)
}

fn expand_braces(pattern: &str) -> anyhow::Result<Vec<String>> {
    let mut names = vec![String::new()];
    let mut rest = pattern;
    while let Some((before, tail)) = rest.split_once('{')
        && let Some((inside, after)) = tail.split_once('}')
    {
        let choices = choices(inside).with_context(|| {
            format!(
                "`{pattern}` is not a valid pattern: write a list such as {{eu,us}} or an ascending range \
                 of numbers such as {{1..3}}"
            )
        }).or_code(Code::InvalidArgument)?;
        require!(
            names.len() * choices.len() <= NAMES_MAX,
            Code::InvalidArgument,
            "`{pattern}` expands to more than {NAMES_MAX} topic names: use smaller patterns"
        );

        names = names
            .iter()
            .flat_map(|name| {
                choices
                    .iter()
                    .map(move |choice| format!("{name}{before}{choice}"))
            })
            .collect();

        rest = after;
    }

    Ok(names.into_iter().map(|name| name + rest).collect())
}

/// Returns the alternatives between a pair of braces. A range stops one past [`NAMES_MAX`].
fn choices(inside: &str) -> Option<Vec<String>> {
    if inside.contains(',') {
        return Some(
            inside
                .split(',')
                .map(|choice| choice.trim().to_owned())
                .collect(),
        );
    }

    let (first, last) = inside.split_once("..")?;
    let width = if first.len() > 1 && first.starts_with('0') {
        first.len().max(last.len())
    } else {
        0
    };

    let range = first.parse::<u64>().ok()?..=last.parse().ok()?;
    (!range.is_empty()).then(|| {
        range
            .take(NAMES_MAX + 1)
            .map(|number| format!("{number:0width$}"))
            .collect()
    })
}

const NAMES_MAX: usize = 10_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn braces_expand_to_lists_and_ranges() {
        let names = expand(&[
            "{a,b}-{09..10}x".to_owned(),
            "a-09x".to_owned(),
            "c".to_owned(),
        ])
        .unwrap();
        assert_eq!(names, ["a-09x", "a-10x", "b-09x", "b-10x", "c"]);

        for pattern in [
            "a{",
            "a{}",
            "a{x}",
            "a{3..1}",
            "a{1..99999999999}",
            "{1..200}{1..200}",
            "{a,{b,c}}",
            "a*",
        ] {
            assert!(expand(&[pattern.to_owned()]).is_err(), "{pattern}");
        }
    }

    #[test]
    fn patterns_match_whole_names_but_no_internal_topic() {
        let patterns = TopicPatterns::new(&["a|b".to_owned(), ".*it".to_owned()]).unwrap();
        assert_eq!(
            ["a", "ab", "audit", "__audit"].map(|name| patterns.matches(name)),
            [true, false, true, false]
        );
        assert!(TopicPatterns::new(&["a)|(b".to_owned()]).is_err());
    }
}
