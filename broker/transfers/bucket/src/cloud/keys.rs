//! Reads static keys from the environment or a file. No error quotes a value.

use raftline_security::files;
use std::collections::BTreeMap;
use std::path::Path;

/// Named values, with the names in upper case.
pub(super) struct Keys {
    /// The words by which errors name the source.
    origin: &'static str,
    values: BTreeMap<String, String>,
}

impl Keys {
    pub(super) fn from_environment() -> Self {
        let mut keys = Self {
            origin: "the environment",
            values: BTreeMap::new(),
        };

        for (name, value) in std::env::vars_os() {
            if let (Some(name), Some(value)) = (name.to_str(), value.to_str())
                && ["AWS_", "AZURE_", "GOOGLE_"]
                    .iter()
                    .any(|prefix| name.starts_with(prefix))
            {
                keys.insert(name, value);
            }
        }

        keys
    }

    pub(super) fn from_file(path: &Path) -> Result<Self, String> {
        // The path is left out, because it may be a key that was given in place of a file.
        let text = files::read_text(path).map_err(|error| {
            format!(
                "--bucket-credentials is not env, instance or a readable file: {}",
                error.reason
            )
        })?;

        Self::parse(&text)
    }

    /// Returns the value of the first of these names that is set.
    pub(super) fn get(&self, names: &[&str]) -> Option<&str> {
        names
            .iter()
            .find_map(|name| self.values.get(*name))
            .map(String::as_str)
    }

    /// As [`Keys::get`], for a required value that goes into a header or a URL.
    pub(super) fn require(&self, names: &[&str]) -> Result<&str, String> {
        match self.get(names) {
            Some(value) if value.bytes().all(|byte| matches!(byte, b' '..=b'~')) => Ok(value),
            Some(_) => Err(format!(
                "{} in {} has an invalid character. Copy it again",
                names[0], self.origin
            )),
            None => Err(self.missing(names[0])),
        }
    }

    pub(super) fn missing(&self, name: &str) -> String {
        format!(
            "{} has no {name}. Add it, or change --bucket-credentials",
            self.origin
        )
    }

    /// Parses `NAME=value` lines with optional AWS profiles, an Azure connection string, or a service account's JSON.
    fn parse(text: &str) -> Result<Self, String> {
        let mut keys = Self {
            origin: "the credentials file",
            values: BTreeMap::new(),
        };
        if text.trim_start().starts_with('{') {
            keys.insert(SERVICE_ACCOUNT, text);
            return Ok(keys);
        }

        let profiles: Vec<_> = text.lines().filter_map(profile_name).collect();
        if profiles.len() > 1 && !profiles.contains(&"default") {
            return Err(
                "the credentials file has several profiles. Name one of them [default]".to_owned(),
            );
        }

        let mut is_selected = true;
        for line in text
            .lines()
            .map(str::trim)
            .filter(|line| !line.starts_with(['#', ';']))
        {
            if let Some(profile) = profile_name(line) {
                is_selected = profiles.len() == 1 || profile == "default";
            } else if is_selected
                && let Some((name, value)) = line.trim_start_matches("export ").split_once('=')
            {
                match name {
                    "DefaultEndpointsProtocol" | "AccountName" | "BlobEndpoint" => {
                        keys.insert(CONNECTION_STRING, line)
                    }
                    _ => keys.insert(name, unquoted(value)),
                }
            }
        }

        Ok(keys)
    }

    fn insert(&mut self, name: &str, value: &str) {
        let pairs = if name.trim() == CONNECTION_STRING {
            value
                .split(';')
                .filter_map(|pair| pair.split_once('='))
                .collect()
        } else {
            vec![(name, value)]
        };

        for (name, value) in pairs {
            if !value.trim().is_empty() {
                self.values
                    .insert(name.trim().to_ascii_uppercase(), value.trim().to_owned());
            }
        }
    }
}

fn profile_name(line: &str) -> Option<&str> {
    Some(line.trim().strip_prefix('[')?.split_once(']')?.0.trim())
}

/// Removes the quotes around a value, and a comment after it.
fn unquoted(value: &str) -> &str {
    let value = value.trim();
    let quoted = ['"', '\'']
        .into_iter()
        .find_map(|quote| value.strip_prefix(quote)?.split_once(quote));

    quoted
        .or_else(|| value.split_once(" #"))
        .map_or(value, |(bare, _)| bare)
}

/// The name under which the JSON of a Google service account is kept.
pub(super) const SERVICE_ACCOUNT: &str = "GOOGLE_SERVICE_ACCOUNT_KEY";

const CONNECTION_STRING: &str = "AZURE_STORAGE_CONNECTION_STRING";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_formats_are_accepted() {
        for text in [
            "KEY=a/b==",
            "# KEY=old\r\nexport KEY=\"a/b==\" # new\r\n",
            "[prod]\nkey = a/b== # new",
            "[a]\nkey=1\n[default]\nkey=a/b==\n[b]\nkey=2",
            "DefaultEndpointsProtocol=https;AccountName=n;AccountKey=a/b==;EndpointSuffix=x",
            "AZURE_STORAGE_CONNECTION_STRING='AccountName=n;AccountKey=a/b=='",
        ] {
            let keys = Keys::parse(text).unwrap();
            assert_eq!(keys.get(&["KEY", "ACCOUNTKEY"]), Some("a/b=="), "{text}");
        }

        assert!(Keys::parse("[a]\nkey=1\n[b]\nkey=2").is_err());
    }
}
