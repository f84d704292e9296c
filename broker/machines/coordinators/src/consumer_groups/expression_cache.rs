//! The leader's cache of compiled regular expressions and their matching topics, shared by all groups. Only the text of
//! an expression is replicated.
//!
//! Each expression is compiled once, and matched once per change of the topics. Entries that do not fit within
//! [`EXPRESSIONS_MAX`] and [`EXPRESSIONS_BYTES_MAX`] are recomputed on every use.

use super::consumer::Topics;
use super::expression::Expression;
use super::limits::{
    CACHED_FILTERS_MAX, EXPRESSIONS_BYTES_MAX, EXPRESSIONS_MAX, MATCHED_TOPICS_MAX,
};
use super::types::{GroupError, TopicFilter};
use alloc::borrow::ToOwned;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use raftline_collections::CollectOrdered;

pub(super) type TopicNames = BTreeSet<String>;

/// The topics that each member subscribes to by regular expression, by member id.
pub(super) type Matches = BTreeMap<String, Arc<TopicNames>>;

/// Compiled expressions, by text. Invariant: `bytes` is the total size of the entries, at most
/// [`EXPRESSIONS_BYTES_MAX`].
#[derive(Debug, Default)]
pub(super) struct ExpressionCache {
    entries: BTreeMap<String, CachedExpression>,
    bytes: usize,
}

#[derive(Debug)]
struct CachedExpression {
    expression: Expression,
    /// The matching topics. `None` if they have not been cached since the topics last changed.
    matched: Option<Arc<TopicNames>>,
    /// The matching topics that a client's permissions allow, cached for several sets of permissions, oldest first.
    filtered: Vec<(TopicFilter, Arc<TopicNames>)>,
}

/// The cluster's topics, together with the cache for matching expressions against them.
pub(super) struct Catalog<'a> {
    pub topics: &'a Topics,
    pub expressions: &'a mut ExpressionCache,
}

impl ExpressionCache {
    /// Compiles and caches a member's expression. If the cache is full, it first evicts the entries that are not
    /// `in_use`.
    ///
    /// # Errors
    /// Fails if the expression is invalid, or the cache is still full.
    pub fn admit(
        &mut self,
        text: &str,
        in_use: impl FnOnce() -> BTreeSet<String>,
    ) -> Result<(), GroupError> {
        if self.entries.contains_key(text) {
            return Ok(());
        }

        let expression =
            Expression::compile(text).map_err(|reason| GroupError::InvalidRegularExpression {
                reason: format!(
                    "the regular expression `{}` is not valid: {reason}",
                    truncated(text)
                ),
            })?;
        let bytes = expression_bytes(text, &expression);

        if !self.has_capacity(bytes) {
            let in_use = in_use();
            self.entries.retain(|text, _| in_use.contains(text));
            // Cached matches can be recomputed, so their memory is freed too.
            self.forget_matches();
        }

        if !self.has_capacity(bytes) {
            let reason = "the group's coordinator has no memory left for another subscription pattern. Use fewer \
                or simpler patterns, or subscribe to topic names";
            return Err(GroupError::GroupMaxSizeReached(reason.into()));
        }

        self.keep(text, expression);
        Ok(())
    }

    /// Clears the cached matches. Must be called when the topics change.
    pub fn forget_matches(&mut self) {
        for kept in self.entries.values_mut() {
            kept.matched = None;
            kept.filtered.clear();
        }
        self.count();
    }

    /// Returns the topics that an expression matches, limited to the first [`MATCHED_TOPICS_MAX`] by name.
    fn matched(&mut self, text: &str, topics: &Topics) -> Arc<TopicNames> {
        if let Some(CachedExpression {
            matched: Some(matched),
            ..
        }) = self.entries.get(text)
        {
            return matched.clone();
        }

        if let Some(kept) = self.entries.get_mut(text) {
            let matched = Arc::new(search(&kept.expression, topics, None));
            let bytes = names_bytes(&matched);
            if self.bytes + bytes <= EXPRESSIONS_BYTES_MAX {
                kept.matched = Some(matched.clone());
                self.bytes += bytes;
            }
            return matched;
        }

        // The expression already compiled when it was admitted, possibly on a previous leader.
        let Ok(expression) = Expression::compile(text) else {
            return Arc::default();
        };
        if self.has_capacity(expression_bytes(text, &expression)) {
            self.keep(text, expression);
            return self.matched(text, topics);
        }

        Arc::new(search(&expression, topics, None))
    }

    /// Returns the matching topics that `filter` allows.
    fn filtered(&mut self, text: &str, topics: &Topics, filter: &TopicFilter) -> Arc<TopicNames> {
        let cached = self
            .entries
            .get(text)
            .and_then(|kept| kept.filtered.iter().find(|(known, _)| known == filter));
        if let Some((_, names)) = cached {
            return names.clone();
        }

        let matched = self.matched(text, topics);
        let names = if matched.len() < MATCHED_TOPICS_MAX {
            let allowed = matched.iter().filter(|name| (filter.allows)(name));
            allowed.cloned().collect_set()
        } else {
            // Topics that the client may not see must not displace its own.
            let search = |expression| search(&expression, topics, Some(filter));
            Expression::compile(text).map(search).unwrap_or_default()
        };
        let names = Arc::new(names);

        if let Some(kept) = self.entries.get_mut(text) {
            if kept.filtered.len() == CACHED_FILTERS_MAX {
                self.bytes -= names_bytes(&kept.filtered.remove(0).1);
            }
            let bytes = names_bytes(&names);
            if self.bytes + bytes <= EXPRESSIONS_BYTES_MAX {
                kept.filtered.push((filter.clone(), names.clone()));
                self.bytes += bytes;
            }
        }

        names
    }

    fn has_capacity(&self, bytes: usize) -> bool {
        self.bytes + bytes <= EXPRESSIONS_BYTES_MAX && self.entries.len() < EXPRESSIONS_MAX
    }

    fn keep(&mut self, text: &str, expression: Expression) {
        self.bytes += expression_bytes(text, &expression);
        self.entries.insert(
            text.to_owned(),
            CachedExpression {
                expression,
                matched: None,
                filtered: Vec::new(),
            },
        );
    }

    fn count(&mut self) {
        self.bytes = self
            .entries
            .iter()
            .map(|(text, kept)| kept.bytes(text))
            .sum();
    }
}

impl CachedExpression {
    fn bytes(&self, text: &str) -> usize {
        let cached = self
            .matched
            .iter()
            .chain(self.filtered.iter().map(|(_, names)| names));
        expression_bytes(text, &self.expression)
            + cached.map(|names| names_bytes(names)).sum::<usize>()
    }
}

impl Catalog<'_> {
    /// Returns the topics that an expression matches, limited to the first [`MATCHED_TOPICS_MAX`] by name.
    pub fn matched(&mut self, text: &str) -> Arc<TopicNames> {
        self.expressions.matched(text, self.topics)
    }

    /// Checks that a member with this expression and these permissions would be given every topic that it matches.
    ///
    /// # Errors
    /// Fails if it matches more than [`MATCHED_TOPICS_MAX`].
    pub fn check_matches(
        &mut self,
        text: &str,
        filter: Option<&TopicFilter>,
    ) -> Result<(), GroupError> {
        if self.topics.len() <= MATCHED_TOPICS_MAX {
            return Ok(());
        }

        let kept = match filter {
            Some(filter) => self.filtered(text, filter),
            None => self.matched(text),
        };
        if kept.len() < MATCHED_TOPICS_MAX {
            return Ok(());
        }

        let has_more = |expression| {
            matching(&expression, self.topics, filter)
                .nth(MATCHED_TOPICS_MAX)
                .is_some()
        };
        if !Expression::compile(text).is_ok_and(has_more) {
            return Ok(());
        }

        Err(GroupError::InvalidRegularExpression {
            reason: format!(
                "the regular expression `{}` matches more than {MATCHED_TOPICS_MAX} topics. Divide them among \
                 several consumers with narrower patterns",
                truncated(text)
            ),
        })
    }

    /// Returns the matching topics that `filter` allows, limited in the same way as [`Self::matched`].
    pub fn filtered(&mut self, text: &str, filter: &TopicFilter) -> Arc<TopicNames> {
        self.expressions.filtered(text, self.topics, filter)
    }
}

/// Returns every topic that any member's regular expression matches. Members often share one set of matches, which is
/// iterated only once.
pub(super) fn matched_topics(matches: &Matches) -> impl Iterator<Item = &String> {
    let distinct: BTreeMap<_, _> = matches
        .values()
        .map(|names| (Arc::as_ptr(names), names))
        .collect_map();
    distinct.into_values().flat_map(|names| names.iter())
}

fn search(expression: &Expression, topics: &Topics, filter: Option<&TopicFilter>) -> TopicNames {
    matching(expression, topics, filter)
        .take(MATCHED_TOPICS_MAX)
        .cloned()
        .collect_set()
}

fn matching<'a>(
    expression: &'a Expression,
    topics: &'a Topics,
    filter: Option<&'a TopicFilter>,
) -> impl Iterator<Item = &'a String> {
    topics.keys().filter(move |name| {
        expression.matches(name) && filter.is_none_or(|filter| (filter.allows)(name))
    })
}

fn expression_bytes(text: &str, expression: &Expression) -> usize {
    NODE_BYTES + text.len() + expression.bytes()
}

fn names_bytes(names: &TopicNames) -> usize {
    names.iter().map(|name| NODE_BYTES + name.len()).sum()
}

/// Truncates a client's expression for use in an error message.
fn truncated(text: &str) -> &str {
    &text[..text.floor_char_boundary(SHOWN_BYTES_MAX)]
}

/// The approximate overhead of one map entry.
const NODE_BYTES: usize = 64;

/// The longest prefix of an expression that an error message quotes.
const SHOWN_BYTES_MAX: usize = 200;
