//! From the subject of a certificate to the name of a user, by rules as Kafka's `ssl.principal.mapping.rules` (KIP-371).

use regex::{Captures, Regex};
use std::str::FromStr;

/// `RULE:pattern/replacement/[L|U]` and `DEFAULT`, separated by commas. The first that matches the whole subject decides.
#[derive(Clone, Debug)]
pub struct PrincipalRules {
    written: String,
    rules: Vec<Rule>,
}

#[derive(Clone, Debug)]
enum Rule {
    /// The subject as it is.
    Default,
    Replace {
        pattern: Regex,
        replacement: String,
        case: fn(&str) -> String,
    },
}

impl PrincipalRules {
    /// `None` if no rule matches, or nothing is left of the name.
    #[must_use]
    pub fn user(&self, subject: &str) -> Option<String> {
        let user = self.rules.iter().find_map(|rule| match rule {
            Rule::Default => Some(subject.to_owned()),
            Rule::Replace { pattern, replacement, case } => {
                Some(case(&expand(replacement, &pattern.captures(subject)?)))
            }
        });
        user.filter(|user| !user.is_empty())
    }
}

impl FromStr for PrincipalRules {
    /// What was expected.
    type Err = String;

    fn from_str(written: &str) -> Result<Self, String> {
        let (mut rules, mut rest) = (Vec::new(), written.trim());
        loop {
            let (rule, after) = rule(rest)?;
            rules.push(rule);
            rest = match after.trim_start() {
                "" => return Ok(Self { written: written.to_owned(), rules }),
                more => more.strip_prefix(',').ok_or(GRAMMAR)?.trim_start(),
            };
        }
    }
}

impl PartialEq for PrincipalRules {
    fn eq(&self, other: &Self) -> bool {
        self.written == other.written
    }
}

impl Eq for PrincipalRules {}

/// The first one, and what follows it.
fn rule(text: &str) -> Result<(Rule, &str), String> {
    if let Some(rest) = text.strip_prefix("DEFAULT") {
        return Ok((Rule::Default, rest));
    }
    let (pattern, rest) = text.strip_prefix("RULE:").and_then(up_to_slash).ok_or(GRAMMAR)?;
    let (replacement, rest) = up_to_slash(rest).ok_or(GRAMMAR)?;
    let (case, rest): (fn(&str) -> String, _) = match rest.split_at_checked(1) {
        Some(("L", rest)) => (str::to_lowercase, rest),
        Some(("U", rest)) => (str::to_uppercase, rest),
        _ => (str::to_owned, rest),
    };
    // By itself first: `a)|(b` is none, and would slip out of the anchors.
    let whole = Regex::new(pattern).and_then(|_| Regex::new(&format!("^(?:{pattern})$")));
    let pattern = whole
        .map_err(|error| format!("a regular expression without look-around or back references: {error}"))?;
    Ok((Rule::Replace { pattern, replacement: replacement.to_owned(), case }, rest))
}

/// One that no backslash stands before.
fn up_to_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|letter| {
        let ends = letter == '/' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        ends
    })
}

/// As Java does: `$1x` is the first group and an x, and a backslash takes the next letter as it is.
fn expand(replacement: &str, groups: &Captures<'_>) -> String {
    let (mut name, mut letters) = (String::new(), replacement.chars().peekable());
    while let Some(letter) = letters.next() {
        let mut group = None;
        while letter == '$'
            && let Some(digit) = letters.peek().and_then(|digit| digit.to_digit(10))
            && let longer = group.unwrap_or(0) * 10 + digit as usize
            && longer < groups.len()
        {
            group = Some(longer);
            letters.next();
        }
        match (letter, group) {
            (_, Some(group)) => name.extend(groups.get(group).map(|found| found.as_str())),
            ('\\', _) => name.extend(letters.next()),
            _ => name.push(letter),
        }
    }
    name
}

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
            assert_eq!(rules.parse::<PrincipalRules>().unwrap().user(subject).as_deref(), user, "{subject}");
        }
        assert_eq!(format!("{rules},DEFAULT").parse::<PrincipalRules>().unwrap().user("O=Y").unwrap(), "O=Y");
        for wrong in ["", "default", "DEFAULT,", "RULE:a/b", "RULE:a/b/X", "RULE:a)|(b/c/"] {
            assert!(wrong.parse::<PrincipalRules>().is_err(), "{wrong}");
        }
    }
}
