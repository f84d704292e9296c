//! Sorts the statements of a `.proto` file, so that files which differ only in order become the same text. Significant
//! orders are kept: messages and enums, which records identify by index, and enum values, the first of which is the
//! default.

use super::tokens::Tokens;
use raftline_collections::Order;

/// Returns the file without comments or needless white space, with imports, options, reservations and fields sorted.
pub(super) fn ordered(source: &str) -> String {
    let tokens: Vec<&str> = Tokens(source).collect();
    let mut text = Vec::with_capacity(tokens.len());
    arrange(&tokens, &mut text);
    super::tokens::join(text.into_iter())
}

/// A declaration that ends with a semicolon or a block.
struct Statement<'t, 's> {
    tokens: &'t [&'s str],
    /// The tokens inside the block, if there is one.
    body: Option<&'t [&'s str]>,
}

fn arrange<'s>(tokens: &[&'s str], text: &mut Vec<&'s str>) {
    let mut statements = statements(tokens);
    // The sort is stable, so statements with equal keys keep their order.
    statements.order_by_key(Statement::place);

    for statement in statements {
        let Some(body) = statement.body.filter(|_| statement.tokens[0] != "enum") else {
            text.extend_from_slice(statement.tokens);
            continue;
        };
        let head = statement.tokens.len() - body.len() - 1;
        text.extend_from_slice(&statement.tokens[..head]);
        arrange(body, text);
        text.push("}");
    }
}

fn statements<'t, 's>(tokens: &'t [&'s str]) -> Vec<Statement<'t, 's>> {
    let mut found = Vec::new();
    let mut rest = tokens;
    while let Some(first) = rest.first() {
        // Braces in an option enclose its value, not a block.
        let has_block = *first != "option";
        let mut depth = 0_usize;
        let mut body = None;
        let mut end = rest.len();

        for (at, token) in rest.iter().enumerate() {
            match *token {
                "{" if depth == 0 && has_block => {
                    body = Some(at + 1);
                    depth += 1;
                }
                "{" | "[" | "(" | "<" => depth += 1,
                "}" | "]" | ")" | ">" => depth = depth.saturating_sub(1),
                _ => {}
            }

            if depth == 0 && (*token == ";" || (*token == "}" && body.is_some())) {
                end = at + 1;
                break;
            }
        }

        let (tokens, after) = rest.split_at(end);
        let body = body.and_then(|from| tokens.get(from..tokens.len() - 1));
        if tokens != [";"] {
            found.push(Statement { tokens, body });
        }
        rest = after;
    }

    found
}

impl Statement<'_, '_> {
    /// Returns the sort key: the rank of the statement's kind, its field number, and its tokens if they decide the
    /// order.
    fn place(&self) -> (u8, u64, Vec<String>) {
        let written = || {
            self.tokens
                .iter()
                .map(|token| (*token).to_owned())
                .collect()
        };

        match (
            self.tokens[0],
            self.tokens.get(1).copied().unwrap_or_default(),
        ) {
            ("syntax" | "edition", "=") => (0, 0, Vec::new()),
            ("package", _) if self.number().is_none() => (1, 0, Vec::new()),
            ("import", _) if self.number().is_none() => (2, 0, written()),
            ("option", _) => (3, 0, written()),
            ("reserved" | "extensions", _) => (4, 0, written()),
            // `message` is never the type of a field.
            ("message" | "enum" | "extend" | "service" | "rpc", _) => (6, 0, Vec::new()),
            ("oneof", _) => (5, self.fields().min().unwrap_or_default(), Vec::new()),
            _ => match self.number() {
                Some(number) => (5, number, Vec::new()),
                None => (6, 0, Vec::new()),
            },
        }
    }

    /// Returns the field number, which follows the first equals sign.
    fn number(&self) -> Option<u64> {
        let at = self.tokens.iter().position(|token| *token == "=")?;
        let text = *self.tokens.get(at + 1)?;
        match text.strip_prefix("0x").or_else(|| text.strip_prefix("0X")) {
            Some(digits) => u64::from_str_radix(digits, 16).ok(),
            None => text.parse().ok(),
        }
    }

    /// Returns the numbers of the fields in the statement's block.
    fn fields(&self) -> impl Iterator<Item = u64> {
        let body = self.body.map(statements).unwrap_or_default();
        body.into_iter()
            .filter(|statement| statement.tokens[0] != "option")
            .filter_map(|field| field.number())
    }
}
