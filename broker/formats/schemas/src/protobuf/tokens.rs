//! Splits a `.proto` file into tokens, and joins tokens with minimal white space.

/// An iterator over the tokens of a file, which skips comments.
pub(super) struct Tokens<'s>(pub(super) &'s str);

impl<'s> Iterator for Tokens<'s> {
    type Item = &'s str;

    fn next(&mut self) -> Option<&'s str> {
        loop {
            let rest = self.0.trim_start();
            if rest.is_empty() {
                return None;
            }
            let (token, after) = rest.split_at(token_bytes(rest));
            self.0 = after;
            if !token.starts_with("//") && !token.starts_with("/*") {
                return Some(token);
            }
        }
    }
}

/// Concatenates tokens, with a space only where two would otherwise merge.
pub(super) fn join<'s>(tokens: impl Iterator<Item = &'s str>) -> String {
    let runs_on = |one: char| one.is_alphanumeric() || matches!(one, '_' | '.' | '"' | '\'');
    tokens.fold(String::new(), |mut text, token| {
        if text.ends_with(runs_on) && token.starts_with(runs_on) {
            text.push(' ');
        }
        text + token
    })
}

/// Returns the length of the first token: a comment, a string, a word or number, or one punctuation mark.
fn token_bytes(rest: &str) -> usize {
    if rest.starts_with("//") {
        return rest.find('\n').unwrap_or(rest.len());
    }
    if let Some(comment) = rest.strip_prefix("/*") {
        return comment.find("*/").map_or(rest.len(), |end| end + 4);
    }

    let mut characters = rest.char_indices();
    let Some((_, first)) = characters.next() else {
        return 0;
    };

    if matches!(first, '"' | '\'') {
        let mut is_escaped = false;
        for (at, one) in characters {
            match one {
                _ if is_escaped => is_escaped = false,
                '\\' => is_escaped = true,
                _ if one == first => return at + one.len_utf8(),
                _ => {}
            }
        }

        return rest.len();
    }

    let is_word = |one: char| one.is_alphanumeric() || matches!(one, '_' | '.');
    if !is_word(first) {
        return first.len_utf8();
    }

    rest.find(|one| !is_word(one)).unwrap_or(rest.len())
}
