//! Compiles a regular expression over topic names into a deterministic finite automaton.
//!
//! The automaton is built completely before use, within a size limit. Matching then takes one step per byte of the
//! name, whatever the expression. Topic names and character classes are ASCII.

use super::limits::{EXPRESSION_AUTOMATON_BYTES_MAX, EXPRESSION_BYTES_MAX, EXPRESSION_NESTING_MAX};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use regex_automata::dfa::{Automaton, StartKind, dense};
use regex_automata::nfa::thompson::{self, WhichCaptures};
use regex_automata::util::start;
use regex_automata::{Anchored, MatchKind};
use regex_syntax::ParserBuilder;
use regex_syntax::hir::Hir;

/// A compiled subscription pattern.
#[derive(Debug)]
pub struct Expression {
    automaton: dense::DFA<Vec<u32>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Alphabet {
    Ascii,
    Unicode,
}

impl Expression {
    /// Builds the automaton for `text`.
    ///
    /// # Errors
    /// A human-readable reason if the expression is invalid or too large.
    pub fn compile(text: &str) -> Result<Self, String> {
        Self::build(text, Alphabet::Ascii)
    }

    /// Builds the automaton for names that may not be ASCII. Classes match whole characters, unless the expression
    /// ignores case or would become too large.
    ///
    /// # Errors
    /// Fails like [`Expression::compile`].
    pub fn compile_unicode(text: &str) -> Result<Self, String> {
        Self::build(text, Alphabet::Unicode).or_else(|_| Self::compile(text))
    }

    fn build(text: &str, alphabet: Alphabet) -> Result<Self, String> {
        if text.len() > EXPRESSION_BYTES_MAX {
            return Err(format!(
                "the expression is {} bytes long, and the limit is {EXPRESSION_BYTES_MAX}",
                text.len()
            ));
        }

        let expression = parse(&without_quotes(text), alphabet)?;
        let too_large = || {
            format!(
                "the expression is too complex: compiling it would exceed {EXPRESSION_AUTOMATON_BYTES_MAX} \
                 bytes. Use smaller repetition counts or fewer alternatives"
            )
        };

        let states = thompson::Config::new()
            .utf8(false)
            .which_captures(WhichCaptures::None)
            .nfa_size_limit(Some(EXPRESSION_AUTOMATON_BYTES_MAX / STATES_SHARE));
        let states = thompson::Compiler::new()
            .configure(states)
            .build_from_hir(&expression);
        let states = states.map_err(|_| too_large())?;

        // `MatchKind::All` lets any alternative match the whole name, not only the first one that matches a prefix.
        let table = dense::Config::new()
            .start_kind(StartKind::Anchored)
            .match_kind(MatchKind::All)
            .dfa_size_limit(Some(EXPRESSION_AUTOMATON_BYTES_MAX))
            .determinize_size_limit(Some(EXPRESSION_AUTOMATON_BYTES_MAX / BUILDING_SHARE));
        let table = dense::Builder::new()
            .configure(table)
            .build_from_nfa(&states);
        let automaton = table.map_err(|_| too_large())?;

        Ok(Self { automaton })
    }

    /// Returns whether the expression matches the whole name.
    pub fn matches(&self, name: &str) -> bool {
        let anchored = start::Config::new().anchored(Anchored::Yes);
        let Ok(mut state) = self.automaton.start_state(&anchored) else {
            return false;
        };

        for byte in name.bytes() {
            state = self.automaton.next_state(state, byte);
            if self.automaton.is_dead_state(state) {
                return false;
            }
        }

        self.automaton
            .is_match_state(self.automaton.next_eoi_state(state))
    }

    /// Returns the automaton's memory usage.
    pub fn bytes(&self) -> usize {
        self.automaton.memory_usage()
    }
}

fn parse(text: &str, alphabet: Alphabet) -> Result<Hir, String> {
    // Folding the case of one Unicode class takes milliseconds, and no size limit stops the parser.
    let is_unicode = alphabet == Alphabet::Unicode;
    if sets_flag(text, 'i') && (is_unicode || sets_flag(text, 'u')) {
        return Err("the flags i and u cannot be combined: remove the flag u".into());
    }

    let mut parser = ParserBuilder::new()
        .unicode(is_unicode)
        .utf8(false)
        .nest_limit(EXPRESSION_NESTING_MAX)
        .build();
    parser.parse(text).map_err(|error| match error {
        regex_syntax::Error::Parse(error) => error.kind().to_string(),
        regex_syntax::Error::Translate(error) => error.kind().to_string(),
        other => other.to_string(),
    })
}

/// Returns whether the text has a group such as `(?i)` or `(?si:` that names `flag`.
fn sets_flag(text: &str, flag: char) -> bool {
    text.split('?').skip(1).any(|rest| {
        let after = rest.trim_start_matches(['i', 'm', 's', 'u', 'x', 'R', 'U', '-']);
        after.starts_with([')', ':']) && rest[..rest.len() - after.len()].contains(flag)
    })
}

/// Replaces RE2's `\Q…\E` quoting with escaped characters, because `regex_syntax` does not support it.
fn without_quotes(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, from)) = rest.split_once('\\') {
        plain += before;
        if let Some(quoted) = from.strip_prefix('Q') {
            let (quoted, after) = quoted.split_once("\\E").unwrap_or((quoted, ""));
            plain += &regex_syntax::escape(quoted);
            rest = after;
        } else {
            // Copies the backslash and the escaped character, which may be another backslash.
            let about = from.chars().next().map_or(0, char::len_utf8);
            plain.push('\\');
            plain += &from[..about];
            rest = &from[about..];
        }
    }

    plain + rest
}

/// The divisor that gives the size limit of the intermediate NFA from the size limit of the final DFA.
const STATES_SHARE: usize = 8;

/// The divisor that gives the memory limit for converting the NFA to a DFA from the DFA's size limit. That limit also
/// bounds the conversion time to about 40 ms.
const BUILDING_SHARE: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consumer_groups::testing::Random;
    use alloc::boxed::Box;
    use alloc::collections::BTreeSet;

    fn reason(text: &str) -> String {
        match Expression::compile(text) {
            Ok(_) => panic!("`{text}` compiles"),
            Err(reason) => reason,
        }
    }

    fn matching<'a>(text: &str, names: &[&'a str]) -> Vec<&'a str> {
        let expression =
            Expression::compile(text).unwrap_or_else(|reason| panic!("`{text}`: {reason}"));
        names
            .iter()
            .copied()
            .filter(|name| expression.matches(name))
            .collect()
    }

    #[test]
    fn expression_must_match_the_whole_name() {
        let names = [
            "orders",
            "orders-v2",
            "reorders",
            "Orders",
            "__consumer_offsets",
            "a.b",
            "axb",
        ];
        assert_eq!(matching("orders", &names), ["orders"]);
        assert_eq!(matching("^orders", &names), ["orders"]);
        assert_eq!(matching("orders.*", &names), ["orders", "orders-v2"]);
        assert_eq!(
            matching("order|orders|ord", &names),
            ["orders"],
            "no alternative hides a longer one"
        );
        assert_eq!(matching("(?i)ORDERS", &names), ["orders", "Orders"]);
        assert_eq!(
            matching(r"\w+", &names),
            ["orders", "reorders", "Orders", "__consumer_offsets", "axb"]
        );
        assert_eq!(matching(r"a\.b", &names), ["a.b"]);
        assert_eq!(matching(r"\Qa.b\E", &names), ["a.b"], "RE2's quotes");
        assert_eq!(matching(r"\Qa.\E[a-b]", &names), ["a.b"]);
        assert_eq!(
            matching(r"\\Qa", &names),
            [""; 0],
            "an escaped backslash quotes nothing"
        );
        assert_eq!(
            matching("[[:alpha:]]+", &names),
            ["orders", "reorders", "Orders", "axb"]
        );
        assert_eq!(
            matching("(?:^.*rders$)|(?:^a.b$)", &names),
            ["orders", "reorders", "Orders", "a.b", "axb"]
        );
        assert_eq!(matching(".*", &names), names);
        assert_eq!(matching(r"(?P<name>ord)ers\b", &names), ["orders"]);
        assert_eq!(matching("a^b|a$b", &names), [""; 0]);
    }

    #[test]
    fn syntax_errors_are_explained() {
        assert_eq!(reason("^.*[0"), "unclosed character class");
        assert_eq!(reason("(a"), "unclosed group");
        assert_eq!(reason("a)"), "unopened group");
        assert_eq!(reason("*"), "repetition operator missing expression");
        assert_eq!(
            reason("\\"),
            "incomplete escape sequence, reached end of pattern prematurely"
        );
        assert_eq!(
            reason("(?=a)"),
            "look-around, including look-ahead and look-behind, is not supported"
        );
        assert_eq!(reason(r"(a)\1"), "backreferences are not supported");
        assert_eq!(reason(r"\p{Greek}"), "Unicode not allowed here");
    }

    #[test]
    fn oversized_expressions_are_rejected() {
        let automaton = "the expression is too complex: compiling it would exceed 1048576 bytes. Use \
            smaller repetition counts or fewer alternatives";
        let letters: String = ('a'..='z').flat_map(|letter| [letter, '*']).collect();
        for text in [
            "(a{1000}){1000}",
            ".{1000000}",
            "((((a{10}){10}){10}){10}){10}",
            ".*a.{20}",
            &letters.repeat(30),
        ] {
            assert_eq!(reason(text), automaton, "{text}");
        }

        let nested = |depth: usize| format!("{}a{}", "(".repeat(depth), ")".repeat(depth));
        assert!(reason(&nested(200)).contains("exceed the maximum number of nested"));
        assert!(Expression::compile(&nested(50)).is_ok());
        assert_eq!(
            reason(&"a".repeat(EXPRESSION_BYTES_MAX + 1)),
            "the expression is 2049 bytes long, and the limit is 2048"
        );
        assert!(Expression::compile(&"a".repeat(EXPRESSION_BYTES_MAX)).is_ok());

        // Clients join a list of patterns like this: 60 names of 30 bytes, each with any prefix.
        let names: Vec<String> = (0..60)
            .map(|number| format!("^.*some-topic-of-a-long-name{number:03}"))
            .collect();
        assert!(Expression::compile(&names.join("|")).is_ok());
    }

    /// The syntax tree of an expression, for the naive reference matcher.
    enum Tree {
        Letter(char),
        Any,
        Class(BTreeSet<char>),
        Both(Box<Tree>, Box<Tree>),
        Either(Box<Tree>, Box<Tree>),
        Repeated(Box<Tree>, usize, Option<usize>),
    }

    impl Tree {
        fn new(rng: &mut Random, depth: u64) -> Self {
            let letter = |rng: &mut Random| ['a', 'b', '-', '.'][rng.index(4)];
            let below = |rng: &mut Random| Box::new(Self::new(rng, depth.saturating_sub(1)));
            match rng.below(if depth == 0 { 3 } else { 7 }) {
                0 => Self::Letter(letter(rng)),
                1 => Self::Any,
                2 => Self::Class((0..=rng.below(2)).map(|_| letter(rng)).collect()),
                3 | 4 => Self::Both(below(rng), below(rng)),
                5 => Self::Either(below(rng), below(rng)),
                _ => {
                    let least = rng.index(3);
                    let most = (rng.below(2) == 0).then(|| least + rng.index(3));
                    Self::Repeated(below(rng), least, most)
                }
            }
        }

        fn text(&self) -> String {
            match self {
                Self::Letter(letter) => regex_syntax::escape(&letter.to_string()),
                Self::Any => ".".to_string(),
                Self::Class(letters) => {
                    let letters = letters
                        .iter()
                        .map(|letter| regex_syntax::escape(&letter.to_string()));
                    format!("[{}]", letters.collect::<String>())
                }
                Self::Both(one, other) => format!("(?:{})(?:{})", one.text(), other.text()),
                Self::Either(one, other) => format!("(?:{}|{})", one.text(), other.text()),
                Self::Repeated(inner, least, Some(most)) => {
                    format!("(?:{}){{{least},{most}}}", inner.text())
                }
                Self::Repeated(inner, least, None) => format!("(?:{}){{{least},}}", inner.text()),
            }
        }

        /// Returns the positions in `name` at which a match can end, if it starts at a position in `from`.
        fn ends(&self, name: &[char], from: &BTreeSet<usize>) -> BTreeSet<usize> {
            let one = |fits: &dyn Fn(char) -> bool| {
                from.iter()
                    .filter(|at| name.get(**at).is_some_and(|found| fits(*found)))
                    .map(|at| at + 1)
                    .collect()
            };

            match self {
                Self::Letter(letter) => one(&|found| found == *letter),
                Self::Any => one(&|_| true),
                Self::Class(letters) => one(&|found| letters.contains(&found)),
                Self::Both(first, second) => second.ends(name, &first.ends(name, from)),
                Self::Either(one, other) => &one.ends(name, from) | &other.ends(name, from),
                Self::Repeated(inner, least, most) => {
                    let mut at = from.clone();
                    for _ in 0..*least {
                        at = inner.ends(name, &at);
                    }

                    let mut all = at.clone();
                    for _ in 0..most.map_or(name.len() + 1, |most| most - least) {
                        at = inner.ends(name, &at);
                        all.extend(&at);
                    }
                    all
                }
            }
        }
    }

    #[test]
    fn automaton_agrees_with_a_naive_matcher() {
        for seed in 0..2_000 {
            let rng = &mut Random::new(seed);
            let tree = Tree::new(rng, 4);
            let text = tree.text();
            let Ok(expression) = Expression::compile(&text) else {
                continue;
            };

            for _ in 0..20 {
                let name: Vec<char> = (0..rng.below(7))
                    .map(|_| ['a', 'b', '-', '.'][rng.index(4)])
                    .collect();
                let expected = tree.ends(&name, &[0].into()).contains(&name.len());
                let name: String = name.into_iter().collect();
                assert_eq!(
                    expression.matches(&name),
                    expected,
                    "seed {seed}: `{text}`, `{name}`"
                );
            }
        }
    }

    #[test]
    fn random_text_compiles_or_fails_with_a_reason() {
        let pieces = [
            "a",
            "b",
            ".",
            "*",
            "+",
            "?",
            "{",
            "}",
            "{2}",
            "{9,}",
            "{1000}",
            "(",
            ")",
            "(?",
            "(?i)",
            "(?P<n>",
            "(?:",
            "|",
            "[",
            "]",
            "[^",
            "-",
            "^",
            "$",
            "\\",
            "\\Q",
            "\\E",
            "\\b",
            "\\d",
            "\\pL",
            "\\x{41}",
            "[[:alpha:]]",
            "&&",
            "é",
            "\u{0}",
            "\n",
            "(?x)",
            "#",
            " ",
        ];

        let mut compiled = 0;
        for seed in 0..5_000 {
            let rng = &mut Random::new(seed);
            let text: String = (0..rng.below(12))
                .map(|_| pieces[rng.index(pieces.len())])
                .collect();

            match Expression::compile(&text) {
                Ok(expression) => {
                    compiled += 1;
                    assert!(
                        expression.bytes() <= EXPRESSION_AUTOMATON_BYTES_MAX,
                        "seed {seed}: `{text}`"
                    );
                    expression.matches("ab-");
                }
                Err(reason) => assert!(
                    !reason.is_empty() && !reason.contains('\n'),
                    "seed {seed}: {reason}"
                ),
            }
        }

        assert!(compiled > 500, "{compiled}");
    }
}
