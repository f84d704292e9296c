//! The tree into which YAML, TOML and JSON are read, with the line of each value.
//!
//! A scalar stays text until its key gives it a type, so the topic names `no`, `010` and `1.10` keep their spelling.

pub(super) mod json_reader;
pub(super) mod toml_reader;
pub(super) mod yaml_reader;

use super::limits::DEPTH_MAX;
use crate::support::failure::{Code, failure};
use raftline_admin::changes::access::check_name;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// A value in a file. In a mapping, its place is that of its key.
#[derive(Clone, Debug)]
pub(super) struct Node {
    pub(super) place: Place,
    pub(super) content: Content,
}

/// The content of a [`Node`].
#[derive(Clone, Debug)]
pub(super) enum Content {
    Null,
    Text(String),
    List(Vec<Node>),
    Mapping(BTreeMap<String, Node>),
}

/// A line of a file, counted from 1.
#[derive(Clone, Debug)]
pub(super) struct Place {
    pub(super) file: Arc<str>,
    pub(super) line: usize,
}

impl Place {
    /// Returns the error for a mistake on this line.
    pub(super) fn error(&self, cause: impl fmt::Display) -> anyhow::Error {
        failure!(Code::InvalidInput, "{self}: {cause}")
    }

    fn check_depth(&self, depth: usize) -> anyhow::Result<()> {
        if depth > DEPTH_MAX {
            return Err(self.too_deep());
        }

        Ok(())
    }

    fn too_deep(&self) -> anyhow::Error {
        self.error(format!("values are nested more than {DEPTH_MAX} deep"))
    }
}

impl fmt::Display for Place {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.file, self.line)
    }
}

impl Node {
    pub(super) const fn is_null(&self) -> bool {
        matches!(self.content, Content::Null)
    }

    pub(super) fn text(&self) -> anyhow::Result<&str> {
        let Content::Text(text) = &self.content else {
            return Err(self.mismatch("a single value"));
        };

        Ok(text)
    }

    /// Returns a name of the schema registry, which does not check its ends.
    pub(super) fn name(&self) -> anyhow::Result<&str> {
        let name = self.text()?;
        check_name(name).map_err(|cause| self.place.error(cause))?;
        Ok(name)
    }

    /// Parses a whole number from 1 up.
    pub(super) fn count(&self) -> anyhow::Result<u32> {
        let text = self.text()?;
        check_not_octal(text).map_err(|cause| self.place.error(cause))?;

        match plain_number(text).parse::<u32>() {
            Ok(count) if count > 0 => Ok(count),
            _ => Err(self.place.error(format!(
                "expected a whole number above 0, but found `{text}`"
            ))),
        }
    }

    pub(super) fn list(&self) -> anyhow::Result<&[Self]> {
        let Content::List(items) = &self.content else {
            return Err(self.mismatch("a list, such as [a, b] or TOML's [[topics]]"));
        };

        Ok(items)
    }

    pub(super) fn mapping(&self) -> anyhow::Result<&BTreeMap<String, Self>> {
        let Content::Mapping(entries) = &self.content else {
            return Err(self.mismatch("keys with values"));
        };

        Ok(entries)
    }

    /// Returns a mapping's value for `key`.
    pub(super) fn get(&self, key: &str) -> Option<&Self> {
        let Content::Mapping(entries) = &self.content else {
            return None;
        };

        entries.get(key)
    }

    pub(super) fn required(&self, key: &str) -> anyhow::Result<&Self> {
        self.mapping()?
            .get(key)
            .ok_or_else(|| self.place.error(format!("the key `{key}` is missing")))
    }

    /// Checks that this is a mapping with only `known` keys. As in Compose files, keys that start with `x-` are
    /// ignored, so that they can hold YAML anchors.
    pub(super) fn check_keys(&self, known: &[&str]) -> anyhow::Result<()> {
        for (key, value) in self.mapping()? {
            if !known.contains(&key.as_str()) && !key.starts_with("x-") {
                let known = known.join(", ");
                return Err(value
                    .place
                    .error(format!("unknown key `{key}`: expected one of {known}")));
            }
        }

        Ok(())
    }

    fn mismatch(&self, expected: &str) -> anyhow::Error {
        let found = match &self.content {
            Content::Null => "no value".to_owned(),
            Content::Text(text) => format!("`{text:.60}`"),
            Content::List(_) => "a list".to_owned(),
            Content::Mapping(_) => "keys with values".to_owned(),
        };

        self.place
            .error(format!("expected {expected}, but found {found}"))
    }
}

/// Adds a value to a mapping that must not have its key yet.
pub(super) fn insert_new(
    entries: &mut BTreeMap<String, Node>,
    key: String,
    value: Node,
) -> anyhow::Result<()> {
    if let Some(other) = entries.get(&key) {
        let line = other.place.line;
        return Err(value
            .place
            .error(format!("the key `{key}` is also on line {line}: keep one")));
    }

    entries.insert(key, value);
    Ok(())
}

/// Writes out a whole number that has an exponent, as Helm prints large values. Other texts stay as they are.
pub(super) fn plain_number(text: &str) -> String {
    // Larger numbers may have lost digits.
    const EXACT_MAX: f64 = 9_007_199_254_740_992.0;

    match text.parse::<f64>() {
        Ok(number)
            if text.contains(['e', 'E']) && number.fract() == 0.0 && number.abs() <= EXACT_MAX =>
        {
            number.to_string()
        }
        _ => text.to_owned(),
    }
}

/// Rejects a number such as `010`, which is 8 in YAML 1.1 and 10 in YAML 1.2.
pub(super) fn check_not_octal(text: &str) -> Result<(), String> {
    let digits = text.trim().trim_start_matches(['+', '-']);
    let is_number = digits.bytes().all(|byte| byte.is_ascii_digit());
    if is_number && digits.len() > 1 && digits.starts_with('0') {
        return Err(format!(
            "`{text}` could be an octal number: remove the leading zeros"
        ));
    }

    Ok(())
}

/// The positions of a file's line breaks, for parsers that report positions instead of lines.
struct Lines {
    file: Arc<str>,
    breaks: Vec<usize>,
}

impl Lines {
    fn new(file: &Arc<str>, text: &str) -> Self {
        Self {
            file: Arc::clone(file),
            breaks: memchr::memchr_iter(b'\n', text.as_bytes()).collect(),
        }
    }

    fn place_of(&self, position: usize) -> Place {
        Place {
            file: Arc::clone(&self.file),
            line: self.breaks.partition_point(|at| *at < position) + 1,
        }
    }
}
