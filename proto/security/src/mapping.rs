//! Maps a certificate's subject to a user name, with the rules of Kafka's `ssl.principal.mapping.rules` (KIP-371).

mod java_regex;

use fancy_regex::{Regex, RegexBuilder};
use std::str::FromStr;

/// A comma-separated list of `RULE:pattern/replacement/[L|U]` and `DEFAULT`. The first rule that matches the whole
/// subject applies.
#[derive(Clone, Debug)]
pub struct PrincipalRules {
    written: String,
    rules: Vec<Rule>,
}

#[derive(Clone, Debug)]
enum Rule {
    /// The rule `DEFAULT`, which uses the whole subject as the user name.
    Default,
    Replace(Box<Replacement>),
}

#[derive(Clone, Debug)]
struct Replacement {
    /// The pattern, anchored at both ends.
    whole: Regex,
    pattern: Regex,
    template: Vec<TemplatePart>,
    case: fn(&str) -> String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TemplatePart {
    Literal(char),
    Group(usize),
}

impl PrincipalRules {
    /// Returns the user for a subject. `None` if no rule matches, or if the result is empty or a reserved name.
    #[must_use]
    pub fn user(&self, subject: &str) -> Option<String> {
        for rule in &self.rules {
            let Rule::Replace(rule) = rule else {
                return Some(subject.to_owned()).filter(|user| !user.is_empty());
            };

            // At the backtracking limit, a later rule must not decide instead.
            if rule.whole.is_match(subject).ok()? {
                let user = (rule.case)(&rule.replace_all(subject)?);
                // An operator may map certificates to ANONYMOUS on purpose. A certificate must not choose that name itself.
                let is_fixed = rule
                    .template
                    .iter()
                    .all(|part| matches!(part, TemplatePart::Literal(_)));
                return Some(user)
                    .filter(|user| !user.is_empty() && (is_fixed || !crate::is_reserved(user)));
            }
        }

        None
    }
}

impl Replacement {
    /// Follows Java's `String::replaceAll`, which Kafka calls with the unanchored pattern. Unlike Rust's, it also replaces an empty
    /// match that directly follows another match.
    fn replace_all(&self, subject: &str) -> Option<String> {
        let mut user = String::new();
        let mut copied = 0;
        let mut position = 0;
        while position <= subject.len()
            && let Some(groups) = self.pattern.captures_from_pos(subject, position).ok()?
        {
            let found = groups.get(0)?.range();
            user.push_str(&subject[copied..found.start]);
            for part in &self.template {
                match *part {
                    TemplatePart::Literal(character) => user.push(character),
                    TemplatePart::Group(group) => {
                        user.extend(groups.get(group).map(|text| text.as_str()))
                    }
                }
            }

            copied = found.end;
            position = found.end;
            if found.is_empty() {
                position += subject[position..].chars().next().map_or(1, char::len_utf8);
            }
        }

        Some(user + &subject[copied..])
    }
}

/// A mistake in the text of [`PrincipalRules`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected {expected}")]
pub struct RuleSyntaxError {
    /// A description of the expected syntax.
    pub expected: String,
}

impl FromStr for PrincipalRules {
    type Err = RuleSyntaxError;

    fn from_str(written: &str) -> Result<Self, RuleSyntaxError> {
        let mut rules = Vec::new();
        let mut rest = written;
        loop {
            // Kafka ignores empty rules.
            rest = rest.trim_start_matches(|next: char| next == ',' || next.is_whitespace());
            if rest.is_empty() && !rules.is_empty() {
                return Ok(Self {
                    written: written.to_owned(),
                    rules,
                });
            }

            let (rule, after) = rule(rest).map_err(|expected| RuleSyntaxError { expected })?;
            rules.push(rule);
            rest = after.trim_start();

            if !rest.is_empty() && !rest.starts_with(',') {
                return Err(RuleSyntaxError {
                    expected: GRAMMAR.to_owned(),
                });
            }
        }
    }
}

impl PartialEq for PrincipalRules {
    fn eq(&self, other: &Self) -> bool {
        self.written == other.written
    }
}

impl Eq for PrincipalRules {}

/// Parses the first rule, and returns it with the remaining text.
fn rule(text: &str) -> Result<(Rule, &str), String> {
    if let Some(rest) = text.strip_prefix("DEFAULT") {
        return Ok((Rule::Default, rest));
    }

    let (pattern, rest) = text
        .strip_prefix("RULE:")
        .and_then(up_to_slash)
        .ok_or(GRAMMAR)?;
    let (replacement, rest) = up_to_slash(rest).ok_or(GRAMMAR)?;
    let (case, rest): (fn(&str) -> String, _) = match rest.split_at_checked(1) {
        Some(("L", rest)) => (str::to_lowercase, rest),
        Some(("U", rest)) => (str::to_uppercase, rest),
        _ => (str::to_owned, rest),
    };

    let invalid =
        |error: String| format!("a supported Java regular expression, not `{pattern}`: {error}");
    let compile = |translated: &str| {
        let built = RegexBuilder::new(translated)
            .backtrack_limit(BACKTRACKS_MAX)
            .build();
        built.map_err(|error| invalid(error.to_string()))
    };

    let translated = java_regex::translate(pattern).map_err(invalid)?;
    let pattern = compile(&translated)?;
    let whole = compile(&format!(r"\A(?:{translated})\z"))?;
    let template = template(replacement, &pattern)?;

    Ok((
        Rule::Replace(Box::new(Replacement {
            whole,
            pattern,
            template,
            case,
        })),
        rest,
    ))
}

/// Splits at the first slash that is not escaped.
fn up_to_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|letter| {
        let ends = letter == '/' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        ends
    })
}

/// Parses Java's replacement syntax: `$1`, `${name}`, and a backslash before a literal character.
///
/// An invalid group reference, which Java rejects at each login, is rejected here at startup. Treating it as literal
/// text would map all certificates to the same user.
fn template(replacement: &str, pattern: &Regex) -> Result<Vec<TemplatePart>, String> {
    let invalid = || {
        format!(
            "each $ in the replacement `{replacement}` to refer to a group that the pattern has. Write $1 \
             or ${{name}} for a group, and \\$ for a dollar sign"
        )
    };

    let mut parts = Vec::new();
    let mut characters = replacement.chars().peekable();
    while let Some(character) = characters.next() {
        parts.push(match character {
            '\\' => TemplatePart::Literal(characters.next().ok_or_else(invalid)?),
            '$' if characters.next_if_eq(&'{').is_some() => {
                let name: String =
                    std::iter::from_fn(|| characters.next_if(|next| *next != '}')).collect();
                let group = pattern
                    .capture_names()
                    .position(|known| known == Some(name.as_str()));
                TemplatePart::Group(characters.next().and(group).ok_or_else(invalid)?)
            }
            '$' => {
                let mut group = None;
                while let Some(digit) = characters.peek().and_then(|digit| digit.to_digit(10))
                    && let longer = group.unwrap_or(0) * 10 + digit as usize
                    && longer < pattern.captures_len()
                {
                    group = Some(longer);
                    characters.next();
                }

                // Kafka keeps a number that is too high as text, provided that the pattern has groups.
                let is_text = pattern.captures_len() > 1
                    && characters.peek().is_some_and(char::is_ascii_digit);
                group
                    .map(TemplatePart::Group)
                    .or(is_text.then_some(TemplatePart::Literal('$')))
                    .ok_or_else(invalid)?
            }
            _ => TemplatePart::Literal(character),
        });
    }

    Ok(parts)
}

/// The regex backtracking limit, which bounds the matching of one subject to a few milliseconds.
const BACKTRACKS_MAX: usize = 100_000;

const GRAMMAR: &str = "rules separated by commas, such as RULE:^CN=([^,]*).*$/$1/L,DEFAULT";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_rule_that_matches_the_whole_subject_decides() {
        let rules = r"RULE:^CN=(.*?),OU=Services.*$/$1/, RULE:CN=(.*?),OU=(.*?),O=X/$1@$2x/L,RULE:CN=a\/(b)/\/$10$7/U";
        for (subject, user) in [
            ("CN=Shop,OU=Services,O=X", Some("Shop")),
            ("CN=Ann,OU=Ops,O=X", Some("ann@opsx")),
            ("CN=a/b", Some("/B0$7")),
            ("CN=Ann,OU=Ops,O=XY", None),
            ("CN=,OU=Services", None),
        ] {
            assert_eq!(
                rules
                    .parse::<PrincipalRules>()
                    .unwrap()
                    .user(subject)
                    .as_deref(),
                user,
                "{subject}"
            );
        }

        assert_eq!(
            format!("{rules},DEFAULT")
                .parse::<PrincipalRules>()
                .unwrap()
                .user("O=Y")
                .unwrap(),
            "O=Y"
        );

        for wrong in [
            "",
            "default",
            ",",
            "RULE:a/b",
            "RULE:a/b/X",
            "RULE:a)|(b/c/",
        ] {
            assert!(wrong.parse::<PrincipalRules>().is_err(), "{wrong}");
        }
    }

    /// The first row lists subjects. Each other row holds rules, and the users that `SslPrincipalMapper` of Kafka 4.1 returns for
    /// those subjects on Java 17 and 25. A null user means that no rule matched; a null list, that Java threw an exception.
    #[test]
    fn rules_give_the_same_users_as_in_kafka() {
        let mut rows = include_str!("../tests/jdk/rules.jsonl").lines();
        let subjects: Vec<String> = serde_json::from_str(rows.next().unwrap()).unwrap();
        for row in rows {
            let (rules, expected): (String, Option<Vec<Option<String>>>) =
                serde_json::from_str(row).unwrap();
            let parsed = rules.parse::<PrincipalRules>();
            assert_eq!(
                parsed.is_ok(),
                expected.is_some(),
                "{rules}: {:?}",
                parsed.err()
            );

            for (subject, expected) in subjects.iter().zip(expected.unwrap_or_default()) {
                let expected = expected.filter(|user| !user.is_empty());
                assert_eq!(
                    parsed.as_ref().unwrap().user(subject),
                    expected,
                    "{rules} on {subject}"
                );
            }
        }
    }

    #[test]
    fn a_certificate_cannot_choose_a_reserved_name() {
        let rules: PrincipalRules = "RULE:^CN=(.*)$/$1/U,RULE:^O=guests$/ANONYMOUS/"
            .parse()
            .unwrap();
        assert_eq!(
            [rules.user("CN=anonymous"), rules.user("CN=*")],
            [None, None]
        );
        assert_eq!(rules.user("O=guests").unwrap(), "ANONYMOUS");
    }
}
