//! Reads the regular expressions of `--topics` and `--exclude-topics`.

use crate::support::output;

/// Splits each value at its commas, and warns of patterns that look like a shell's wildcard.
pub(super) fn of_topics(values: &[String]) -> Vec<String> {
    let mut patterns = Vec::new();
    for value in values {
        patterns.extend(split(value));
    }

    for pattern in &patterns {
        if let Some(prefix) = wildcard_prefix(pattern) {
            output::note(&format!(
                "warning: '{pattern}' is a regular expression, in which * repeats the previous character. To match \
                 any ending, write '{prefix}.*'"
            ));
        }
    }

    patterns
}

/// Counts the patterns that [`of_topics`] warns of.
pub(super) fn wildcard_count(patterns: &[String]) -> usize {
    patterns
        .iter()
        .filter(|pattern| wildcard_prefix(pattern).is_some())
        .count()
}

/// Splits at the commas that are not part of the expression's syntax. No topic name has a comma.
fn split(value: &str) -> Vec<String> {
    let mut parts = Vec::new();
    let mut start = 0;
    let mut depth = 0_usize;
    let mut is_escaped = false;
    let mut is_in_class = false;

    for (position, character) in value.char_indices() {
        match character {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = true,
            '[' => is_in_class = true,
            ']' => is_in_class = false,
            _ if is_in_class => {}
            '{' | '(' => depth += 1,
            '}' | ')' => depth = depth.saturating_sub(1),
            ',' if depth == 0 => {
                parts.push(value[start..position].trim().to_owned());
                start = position + 1;
            }
            _ => {}
        }
    }
    parts.push(value[start..].trim().to_owned());

    // An empty pattern resets the setting to all topics, which a lone comma must not do.
    parts.retain(|part| !part.is_empty());
    if parts.is_empty() {
        parts.push(value.to_owned());
    }

    parts
}

/// Returns `orders` for `orders*`. A lone `*` is invalid, and its error already has the same advice.
fn wildcard_prefix(pattern: &str) -> Option<&str> {
    let prefix = pattern.strip_suffix('*')?;
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);

    if prefix.is_empty() || prefix.ends_with('.') || !prefix.bytes().all(is_plain) {
        return None;
    }
    Some(prefix)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commas_outside_the_syntax_separate_patterns() {
        for (value, patterns) in [
            ("orders, inventory,", "orders inventory"),
            ("a{1,2},b[,(],c", "a{1,2} b[,(] c"),
            (r"(a,b),c\,d,e\[,f", r"(a,b) c\,d e\[ f"),
            (",", ","),
        ] {
            assert_eq!(split(value).join(" "), patterns, "{value}");
        }

        assert_eq!(split(""), [""]);
    }

    #[test]
    fn a_star_after_a_plain_name_is_taken_for_a_wildcard() {
        assert_eq!(wildcard_prefix("orders-*"), Some("orders-"));
        for pattern in ["*", "orders", "orders.*", r"orders\d*", "orders[0-9]*"] {
            assert_eq!(wildcard_prefix(pattern), None, "{pattern}");
        }
    }
}
