//! One of a link's regular expressions, and the names that it spells out.

use raftline_coordinators::consumer_groups::expression::Expression;
use std::collections::BTreeSet;

/// A compiled pattern for topics or groups.
pub(crate) struct Pattern {
    pub(crate) text: String,
    expression: Expression,
    /// The alternatives that are plain names, such as `orders` in `orders|audit.*`.
    names: Vec<String>,
}

impl Pattern {
    /// The text of the pattern that a link has by default.
    pub(crate) const ALL: &'static str = ".*";

    pub(crate) fn compile(text: &str) -> Result<Self, String> {
        Ok(Self {
            text: text.to_owned(),
            expression: Expression::compile(text)?,
            names: plain_names(text),
        })
    }

    /// Returns the memory of the compiled expression.
    pub(crate) fn bytes(&self) -> usize {
        self.expression.bytes()
    }

    pub(crate) fn is_default(&self) -> bool {
        self.text == Self::ALL
    }

    pub(crate) fn matches(&self, name: &str) -> bool {
        self.expression.matches(name)
    }

    /// Returns whether the pattern spells out this name.
    pub(crate) fn has_name(&self, name: &str) -> bool {
        self.names.iter().any(|own| own == name)
    }

    /// Returns the plain names that `existing` lacks. A dot in a name may also stand for any character.
    pub(crate) fn absent_names(&self, existing: &BTreeSet<&str>) -> Vec<String> {
        let exists = |name: &str| {
            let stands_for =
                |other: &&str| is_equal_but_for_dots(name, other) && self.matches(other);
            existing.contains(name) || name.contains('.') && existing.iter().any(stands_for)
        };

        let mut absent = self.names.clone();
        absent.retain(|name| !exists(name.as_str()));
        absent
    }
}

fn plain_names(text: &str) -> Vec<String> {
    let text = without_anchors(text);
    let enclosed = text
        .strip_prefix("(?:")
        .or(text.strip_prefix('('))
        .and_then(|rest| rest.strip_suffix(')'));
    let alternatives = enclosed.unwrap_or(text);

    // Within these, `|` does not separate whole names.
    let has_groups = ["(", "[", r"\|", r"\Q"]
        .iter()
        .any(|start| alternatives.contains(*start));
    if has_groups || alternatives.starts_with('?') {
        return Vec::new();
    }

    alternatives
        .split('|')
        .filter_map(|alternative| plain_name(without_anchors(alternative)))
        .collect()
}

/// Removes the escapes from a text without operators.
fn plain_name(text: &str) -> Option<String> {
    let mut name = String::new();
    let mut characters = text.chars();

    while let Some(character) = characters.next() {
        match character {
            '\\' => name.push(characters.next().filter(char::is_ascii_punctuation)?),
            '*' | '+' | '?' | '{' | '^' | '$' | ')' => return None,
            _ => name.push(character),
        }
    }

    if name.is_empty() { None } else { Some(name) }
}

fn without_anchors(text: &str) -> &str {
    text.trim_start_matches('^').trim_end_matches('$')
}

fn is_equal_but_for_dots(name: &str, other: &str) -> bool {
    let mut pairs = name.bytes().zip(other.bytes());
    name.len() == other.len() && pairs.all(|(own, found)| own == found || own == b'.')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_alternatives_without_operators_are_names() {
        for (text, names) in [
            ("payments", "payments"),
            (r"^orders\.eu$", "orders.eu"),
            ("orders.eu|audit.*|büro", "orders.eu büro"),
            ("^(?:a|b)$", "a b"),
            ("(a|b)", "a b"),
            ("a,b", "a,b"),
            (".*", ""),
            ("orders-(eu|us)", ""),
            ("(a)|(b)", ""),
            ("(?i)orders", ""),
            ("[a|b|c]", ""),
            (r"\Qa|b\E", ""),
            (r"orders\d|a{2}|", ""),
        ] {
            assert_eq!(plain_names(text).join(" "), names, "{text}");
        }
    }

    #[test]
    fn only_an_unescaped_dot_stands_for_another_character() {
        let existing = BTreeSet::from(["orders", "audit-eu", "stock-eu"]);
        let pattern = Pattern::compile(r"orders|payments|audit.eu|stock\.eu").unwrap();

        assert_eq!(pattern.absent_names(&existing), ["payments", "stock.eu"]);
    }
}
