//! Rewrites `.proto` syntax that the parser library rejects, but protoc or Confluent's registry accepts, into syntax
//! that the library accepts.
//!
//! Editions become proto2, whose fields may have defaults and extensions. Every token stays on its line, so that errors
//! report the original line numbers.

use super::tokens::Tokens;
use std::borrow::Cow;

/// The placeholder field name used to wrap an option value that the parser library cannot read on its own: a list,
/// `-inf` or a dotted name.
pub(super) const WRAPPED_VALUE: &str = "wrapped_value__";

/// The placeholder for a type named `map`, which the parser would mistake for the keyword.
pub(super) const TYPE_NAMED_MAP: &str = "type_named_map__";

/// A source text that the parser library can read.
pub(super) struct Rewritten<'s> {
    pub(super) source: Cow<'s, str>,
    /// The year in the file's `edition` statement.
    pub(super) edition: Option<&'s str>,
}

pub(super) fn rewrite(source: &str) -> Rewritten<'_> {
    let tokens: Vec<&str> = Tokens(source).collect();
    // The library allows `#` comments inside option values. `Tokens` does not know them and would split the rest wrongly.
    if tokens.contains(&"#") {
        return Rewritten {
            source: source.into(),
            edition: None,
        };
    }

    let output = tokens.iter().map(|token| Cow::Borrowed(*token)).collect();
    let mut rewriter = Rewriter {
        tokens: &tokens,
        output,
        edition: None,
        is_proto3: false,
    };
    rewriter.statements();

    let mut text = String::with_capacity(source.len());
    let mut position = 0;
    for (token, replacement) in tokens.iter().zip(&rewriter.output) {
        let start = token.as_ptr().addr() - source.as_ptr().addr();
        // Comments become spaces: the library rejects `/*` inside a comment, and copies comments into option values.
        text.extend(
            source[position..start]
                .chars()
                .map(|one| if one == '\n' { one } else { ' ' }),
        );
        text.push_str(replacement);
        position = start + token.len();
    }

    Rewritten {
        source: text.into(),
        edition: rewriter.edition,
    }
}

struct Rewriter<'t, 's> {
    tokens: &'t [&'s str],
    /// The rewritten text of each source token.
    output: Vec<Cow<'s, str>>,
    edition: Option<&'s str>,
    is_proto3: bool,
}

impl<'s> Rewriter<'_, 's> {
    fn token(&self, at: usize) -> &'s str {
        self.tokens.get(at).copied().unwrap_or_default()
    }

    fn statements(&mut self) {
        // The keyword of each open block.
        let mut blocks = Vec::new();
        let mut at = 0;
        while at < self.tokens.len() {
            if self.token(at) == "}" {
                blocks.pop();
                at += 1;
                continue;
            }

            let is_visibility = matches!(self.token(at), "export" | "local")
                && matches!(self.token(at + 1), "message" | "enum");
            if self.edition.is_some() && is_visibility && self.token(at + 3) == "{" {
                self.output[at] = "".into();
                at += 1;
            }

            let end = self.statement_end(at);
            let type_at = at
                + usize::from(matches!(
                    self.token(at),
                    "optional" | "required" | "repeated"
                ));
            if self.token(type_at) == "map" && self.token(type_at + 2) == "=" {
                self.output[type_at] = TYPE_NAMED_MAP.into();
            }

            match (self.token(at), blocks.last()) {
                ("syntax", None) => self.is_proto3 = self.token(at + 2).contains("proto3"),
                ("edition", None) => self.edition_statement(at),
                (_, block) if self.edition.is_some() => {
                    self.statement_of_edition(at, end, block.copied())
                }
                _ => {}
            }

            if self.token(end) == "{" {
                blocks.push(self.token(at));
            }
            at = end + 1;
        }
    }

    /// Returns the index of the `;` or `{` token that ends a statement, and rewrites the options in that statement.
    fn statement_end(&mut self, start: usize) -> usize {
        let is_option = self.token(start) == "option";
        let mut at = start;
        let mut is_in_brackets = false;
        while at < self.tokens.len() {
            match self.token(at) {
                "=" if is_option || is_in_brackets => at = self.option_value(at),
                "[" => is_in_brackets = true,
                "]" => is_in_brackets = false,
                ";" | "{" => break,
                _ => {}
            }
            at += 1;
        }

        at
    }

    /// Rewrites the option value that follows the equals sign at token index `equals`. Returns the index of the value's
    /// last token, or of its first token if the value is a literal.
    fn option_value(&mut self, equals: usize) -> usize {
        let is_default = matches!(self.tokens[..equals], [.., "[" | ",", "default"]);
        if is_default && self.is_proto3 {
            // Confluent's registry keeps this as an option without effect.
            self.output[equals - 1] = "(default)".into();
        } else if is_default {
            return equals;
        }

        let is_name = |token: &str| token.starts_with(|first: char| first.is_ascii_alphabetic());
        let first = equals + 1;
        let last = match self.token(first) {
            "{" => return self.closing_bracket(first),
            "[" => self.closing_bracket(first),
            "-" if is_name(self.token(first + 1)) => first + 1,
            name if is_name(name) && name.contains('.') => first,
            _ => return equals,
        };

        self.output[first] = format!("{{{WRAPPED_VALUE}:{}", self.output[first]).into();
        self.output[last].to_mut().push('}');
        last
    }

    /// Returns the index of the token that closes the bracket at `opening`, or of the last token if the bracket is
    /// never closed.
    fn closing_bracket(&self, opening: usize) -> usize {
        let mut depth = 0_usize;
        let closes = |at: &usize| {
            match self.token(*at) {
                "{" | "[" => depth += 1,
                "}" | "]" => depth -= 1,
                _ => {}
            }
            depth == 0
        };
        (opening..self.tokens.len())
            .find(closes)
            .unwrap_or(self.tokens.len() - 1)
    }

    fn edition_statement(&mut self, at: usize) {
        if self.token(at + 1) == "=" && self.token(at + 2).starts_with(['"', '\'']) {
            self.edition = Some(self.token(at + 2).trim_matches(['"', '\'']));
            self.output[at] = "syntax".into();
            self.output[at + 2] = "'proto2'".into();
        }
    }

    fn statement_of_edition(&mut self, start: usize, end: usize, block: Option<&str>) {
        match (self.token(start), self.token(start + 1)) {
            ("import", "option") if block.is_none() => self.output[start + 1] = "".into(),
            ("reserved", name)
                if name.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_') =>
            {
                for name in self.output[start + 1..end]
                    .iter_mut()
                    .filter(|token| *token != ",")
                {
                    *name = format!("'{name}'").into();
                }
            }
            ("map", "<")
            | (
                "message" | "enum" | "oneof" | "extend" | "option" | "reserved" | "extensions"
                | "repeated" | ";",
                _,
            ) => {}
            _ if matches!(block, Some("message" | "extend")) => {
                self.output[start] = format!("optional {}", self.output[start]).into();
            }
            _ => {}
        }
    }
}
