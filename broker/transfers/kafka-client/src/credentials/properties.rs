//! The syntax of Java's properties files.

use raftline_collections::CollectOrdered;
use raftline_text as text;
use std::collections::BTreeMap;

/// The keys and values of a file. The last value of a repeated key wins.
pub(super) struct Properties(BTreeMap<String, String>);

impl Properties {
    pub(super) fn parse(bytes: &[u8]) -> Result<Self, String> {
        let text = text::decode(bytes)
            .map_err(|error| error.to_string())?
            .replace("\r\n", "\n");
        let mut lines = text.split(['\n', '\r']).map(str::trim_start).zip(1..);
        let mut values = BTreeMap::new();

        while let Some((mut line, number)) = lines.next() {
            if line.is_empty() || line.starts_with(['#', '!']) {
                continue;
            }

            let mut entry = String::new();
            while let Some(start) = continued(line) {
                entry.push_str(start);
                line = lines.next().map_or("", |(line, _)| line);
            }
            entry.push_str(line);

            let (key, value) = split(&entry);
            let (key, value) = unescape(key).zip(unescape(value)).ok_or_else(|| {
                format!("line {number} has an invalid \\u escape. Write a backslash as \\\\")
            })?;
            values.insert(key, value);
        }

        Ok(Self(values))
    }

    pub(super) fn of<'a>(entries: impl Iterator<Item = (&'a str, &'a str)>) -> Self {
        let owned = entries.map(|(key, value)| (key.to_owned(), value.to_owned()));
        Self(owned.collect_map())
    }

    /// Returns a value that is not empty.
    pub(super) fn get(&self, key: &str) -> Option<&str> {
        self.get_even_empty(key).filter(|value| !value.is_empty())
    }

    /// Returns a value without its surrounding spaces, which Kafka removes too.
    pub(super) fn get_even_empty(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(|value| value.trim())
    }

    /// Returns the value of a setting that has several keys. Fails if two of them have different values.
    pub(super) fn get_any(&self, keys: &[&str]) -> Result<Option<&str>, String> {
        let mut found = keys.iter().filter_map(|key| Some((*key, self.get(key)?)));
        let Some((first, value)) = found.next() else {
            return Ok(None);
        };

        match found.find(|(_, other)| *other != value) {
            Some((second, _)) => Err(format!("{first} and {second} differ. Remove one of them")),
            None => Ok(Some(value)),
        }
    }

    /// Returns every key with its trimmed value, which may be empty.
    pub(super) fn entries(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0
            .iter()
            .map(|(key, value)| (key.as_str(), value.trim()))
    }

    pub(super) fn has_prefix(&self, prefix: &str) -> bool {
        self.0.keys().any(|key| key.starts_with(prefix))
    }
}

/// Returns the line without its final backslash if it continues. Unlike Java, allows spaces after that backslash.
fn continued(line: &str) -> Option<&str> {
    let line = line.trim_end();
    let backslashes = line.len() - line.trim_end_matches('\\').len();
    line.strip_suffix('\\').filter(|_| backslashes % 2 == 1)
}

/// Splits at the first `=`, `:` or space that is not escaped.
fn split(entry: &str) -> (&str, &str) {
    let mut is_escaped = false;
    for (position, character) in entry.char_indices() {
        if !is_escaped && (matches!(character, '=' | ':') || character.is_whitespace()) {
            let rest = entry[position..].trim_start();
            return (
                &entry[..position],
                rest.strip_prefix(['=', ':']).unwrap_or(rest),
            );
        }
        is_escaped = !is_escaped && character == '\\';
    }

    (entry, "")
}

fn unescape(text: &str) -> Option<String> {
    // Two escapes can form one character, as a UTF-16 surrogate pair.
    let mut units = Vec::new();
    let mut characters = text.chars();

    while let Some(mut character) = characters.next() {
        if character == '\\' {
            character = match characters.next()? {
                'u' => {
                    let (digits, rest) = characters.as_str().split_at_checked(4)?;
                    units.push(u16::from_str_radix(digits, 16).ok()?);
                    characters = rest.chars();
                    continue;
                }
                other => escaped(other),
            };
        }
        units.extend_from_slice(character.encode_utf16(&mut [0; 2]));
    }

    String::from_utf16(&units).ok()
}

/// Returns the meaning of a character after a backslash.
pub(super) const fn escaped(character: char) -> char {
    match character {
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'f' => '\x0c',
        other => other,
    }
}
