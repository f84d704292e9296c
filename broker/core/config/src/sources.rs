//! Reads raw values from the command line, the environment, the config file and the defaults, in that order of
//! precedence.

mod derived;
mod kafka_properties;
pub(crate) mod kafka_variables;

use super::ConfigError;
use super::keys::{Arity, KEYS, Key};
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};
use raftline_security::files;
use raftline_text::{describe_json_error, pasted_character_hint};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};

/// Where a value came from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The command line.
    Flag,
    /// The program that embeds the broker.
    Program,
    /// The environment variable with this name.
    Environment(String),
    /// The configuration file at this path.
    File(PathBuf),
    /// The key's default in development mode (`--dev`).
    Dev,
    /// The built-in default.
    Default,
}

impl fmt::Display for Origin {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flag => write!(formatter, "command line"),
            Self::Program => write!(formatter, "the program"),
            Self::Environment(variable) => write!(formatter, "environment {variable}"),
            Self::File(path) => write!(formatter, "file {}", path.display()),
            Self::Dev => write!(formatter, "default of --dev"),
            Self::Default => write!(formatter, "default"),
        }
    }
}

/// A key's raw value and its origin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Value {
    /// The values as written. Only [`Arity::Many`] has several.
    pub texts: Vec<String>,
    pub origin: Origin,
}

/// The raw values of all keys that are set or have a default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Values(BTreeMap<&'static str, Value>);

impl Values {
    /// Returns the value of the key `name`, if it has one.
    pub fn get(&self, name: &str) -> Option<&Value> {
        self.0.get(name)
    }

    /// Returns whether the switch `name` is on.
    fn is_on(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| value.texts == ["true"])
    }

    /// Returns every key's value and origin as a JSON object.
    pub fn document(&self) -> String {
        let mut entries = serde_json::Map::new();
        for key in KEYS {
            let (value, origin) = self.redacted(key).unzip();
            entries.insert(
                key.name.to_owned(),
                serde_json::json!({ "value": value, "origin": origin }),
            );
        }

        format!("{}\n", serde_json::Value::Object(entries))
    }

    /// Returns every key's name and help text, with its value and origin if it has a value. Secrets are hidden.
    pub fn documented(&self) -> impl Iterator<Item = (&str, &str, Option<(String, String)>)> {
        KEYS.iter()
            .map(|key| (key.name, key.help, self.redacted(key)))
    }

    /// Returns a key's value, with secrets hidden, and its origin.
    fn redacted(&self, key: &Key) -> Option<(String, String)> {
        self.get(key.name).map(|it| {
            (
                crate::security_options::redacted(key.name, &it.texts),
                it.origin.to_string(),
            )
        })
    }

    /// Returns one line per key, with its name, value and origin.
    pub fn listing(&self) -> String {
        let mut text = String::new();
        let width = KEYS.iter().map(|key| key.name.len()).max().unwrap_or(0);
        for key in KEYS {
            let (value, origin) = match self.0.get(key.name) {
                Some(value) => (
                    crate::security_options::redacted(key.name, &value.texts),
                    value.origin.to_string(),
                ),
                None => ("-".to_owned(), "not set".to_owned()),
            };
            text.push_str(&format!("{:<width$} {value:<40} {origin}\n", key.name));
        }

        text
    }
}

/// Builds the clap command, with a flag for every key.
pub fn command(name: &'static str) -> Command {
    let mut command = Command::new(name)
        .version(raftline_common::build::Build::current().version)
        .about("Raftline's broker: a replicated log and message queue with one Raft group per partition")
        .after_help(
            "Every option can also be set in the environment or in the --config file: --data-dir is \
             RAFTLINE_DATA_DIR\nin the environment, and data-dir in the file. Flags override the \
             environment, which overrides the file.",
        )
        .arg(Arg::new("config").long("config").value_name("FILE").help(
            "Read options from this file, named like the flags without the leading dashes. The \
                    format is TOML, or JSON if the name ends in .json",
        ))
        .arg(
            Arg::new("print-config")
                .long("print-config")
                .value_name("FORMAT")
                .value_parser(["text", "json"])
                .num_args(..=1)
                .default_missing_value("text")
                .help("Print the value of every option and where it was set, then exit"),
        )
        .arg(Arg::new("check").long("check").action(ArgAction::SetTrue).conflicts_with("print-config").help(
            "Validate the configuration and certificates, then exit; the exit code is 0 if they are \
                 valid",
        ));

    for key in KEYS {
        let mut help = key.help.to_owned();
        if let (Some(default), Arity::One) = (key.default, key.arity) {
            help.push_str(&format!(" [default: {default}]"));
        }

        let arg = Arg::new(key.name).long(key.name).help(help);
        command = command.arg(match key.arity {
            Arity::Switch if key.default == Some("true") => arg
                .value_name("true|false")
                .value_parser(clap::value_parser!(bool))
                .num_args(..=1)
                .require_equals(true)
                .default_missing_value("true"),
            Arity::Switch => arg.action(ArgAction::SetTrue),
            Arity::One => arg.value_name(key.value).action(ArgAction::Set),
            Arity::Many => arg.value_name(key.value).action(ArgAction::Append),
        });
    }

    command
}

/// Merges the values of all sources. `environment` looks up a variable. `RAFTLINE_CONFIG` names the file, like
/// `--config`.
pub fn gather(
    matches: &ArgMatches,
    environment: &dyn Fn(&str) -> Option<OsString>,
) -> Result<Values, ConfigError> {
    let mut values = Values::default();
    let home = environment("HOME").map(PathBuf::from);
    let file = matches.get_one::<String>("config").map(PathBuf::from);
    let file = file.or_else(|| environment("RAFTLINE_CONFIG").map(PathBuf::from));

    if let Some(file) = file {
        let file = file
            .to_str()
            .and_then(|file| files::expand_home(file, home.as_deref()).ok())
            .unwrap_or(file);
        read_file(&file, &mut values)?;
    }

    for key in KEYS {
        if let Some(value) = from_environment(key, environment)? {
            values.0.insert(key.name, value);
        }
        if let Some(value) = from_flags(key, matches) {
            values.0.insert(key.name, value);
        }
        if let Some(value) = values.0.get_mut(key.name) {
            expand_paths(key, value, home.as_deref())?;
        }
    }

    if values.is_on("kafka-variables") {
        kafka_variables::translate(&mut values, environment)?;
    }

    with_defaults(values)
}

/// Collects a program's options. A repeated key adds a value if it takes several, and otherwise replaces the value.
pub(crate) fn gather_options(options: &[(String, String)]) -> Result<Values, ConfigError> {
    let mut values = Values::default();

    for (name, text) in options {
        let key = Key::find(name).ok_or_else(|| ConfigError::UnknownOption {
            name: name.clone(),
            nearest: Key::nearest(name),
        })?;
        let value = values.0.entry(key.name).or_insert(Value {
            texts: Vec::new(),
            origin: Origin::Program,
        });

        match key.arity {
            Arity::Switch | Arity::One => value.texts = vec![text.clone()],
            Arity::Many => value.texts.push(text.clone()),
        }
    }

    with_defaults(values)
}

/// Adds the default and derived values of the keys that are not set.
fn with_defaults(mut values: Values) -> Result<Values, ConfigError> {
    let dev = values.is_on("dev");
    for key in KEYS {
        let (default, origin) = match key.dev_default {
            Some(default) if dev => (Some(default), Origin::Dev),
            _ => (key.default, Origin::Default),
        };

        if let Some(default) = default {
            let value = || Value {
                texts: vec![default.to_owned()],
                origin,
            };
            values.0.entry(key.name).or_insert_with(value);
        }
    }

    derived::derive(&mut values)?;
    Ok(values)
}

/// Expands `~` in the value of a key that takes a path. The shell does not expand it in a config file, in a systemd
/// unit, or after `--flag=`.
fn expand_paths(key: &Key, value: &mut Value, home: Option<&Path>) -> Result<(), ConfigError> {
    let is_bucket_directory = key.name == "bucket" && !value.texts.concat().contains("://");
    let takes_path = ["DIR", "FILE", "FILE|URL", "env|instance|FILE"].contains(&key.value);
    if !takes_path && !is_bucket_directory {
        return Ok(());
    }

    for text in &mut value.texts {
        let expanded =
            files::expand_home(text.trim(), home).map_err(|expected| ConfigError::Invalid {
                key: key.name,
                value: text.clone(),
                origin: value.origin.clone(),
                expected: expected.to_string(),
            })?;
        *text = expanded.display().to_string();
    }

    Ok(())
}

fn from_flags(key: &Key, matches: &ArgMatches) -> Option<Value> {
    if matches.value_source(key.name) != Some(ValueSource::CommandLine) {
        return None;
    }

    let texts = match key.arity {
        Arity::Switch => vec![matches.get_one::<bool>(key.name)?.to_string()],
        Arity::One | Arity::Many => matches.get_many::<String>(key.name)?.cloned().collect(),
    };

    Some(Value {
        texts,
        origin: Origin::Flag,
    })
}

fn from_environment(
    key: &Key,
    environment: &dyn Fn(&str) -> Option<OsString>,
) -> Result<Option<Value>, ConfigError> {
    let variable = key.variable();
    let Some(text) = environment(&variable) else {
        return Ok(None);
    };

    let origin = Origin::Environment(variable);
    let Ok(text) = text.into_string() else {
        return Err(ConfigError::Invalid {
            key: key.name,
            value: "(not UTF-8)".to_owned(),
            origin,
            expected: "plain text".to_owned(),
        });
    };

    let texts = match key.arity {
        Arity::Switch | Arity::One => vec![text],
        Arity::Many => text.split(',').map(|part| part.trim().to_owned()).collect(),
    };
    Ok(Some(Value { texts, origin }))
}

fn read_file(path: &Path, values: &mut Values) -> Result<(), ConfigError> {
    let unreadable = |reason: String| ConfigError::Unreadable {
        path: path.to_owned(),
        reason,
    };
    let text = files::read_text(path).map_err(|error| unreadable(error.reason))?;

    // No TOML document starts with a brace.
    let is_json = path
        .extension()
        .is_some_and(|extension| extension.eq_ignore_ascii_case("json"))
        || text.trim_start().starts_with('{');
    let table: Result<toml::Table, String> = match is_json {
        true => json_table(&text).map_err(|error| describe_json_error(&text, &error)),
        false => toml::from_str(&text).map_err(|error| {
            format!(
                "{}{}",
                error.to_string().trim_end(),
                pasted_character_hint(&text)
            )
        }),
    };
    let has_unknown_key = |table: &toml::Table| table.keys().any(|name| Key::find(name).is_none());

    if table.as_ref().map_or(true, has_unknown_key)
        && let Some(explanation) = kafka_properties::explain(&text)
    {
        return Err(unreadable(explanation));
    }

    for (name, value) in table.map_err(unreadable)? {
        let Some(key) = Key::find(&name) else {
            return Err(ConfigError::UnknownKey {
                nearest: Key::nearest(&name),
                name,
                path: path.to_owned(),
            });
        };

        let origin = Origin::File(path.to_owned());
        let texts = file_texts(key, &value).ok_or_else(|| ConfigError::Invalid {
            key: key.name,
            value: value.to_string(),
            origin: origin.clone(),
            expected: match key.arity {
                Arity::Switch => "true or false".to_owned(),
                Arity::One if value.is_float() => {
                    "a whole number without a decimal point, or a string in quotes".to_owned()
                }
                Arity::One => "a single string or number".to_owned(),
                Arity::Many => format!("a list of strings of the form {}", key.value),
            },
        })?;

        values.0.insert(key.name, Value { texts, origin });
    }

    Ok(())
}

/// Parses a JSON config file, in which `null` leaves a key unset.
fn json_table(text: &str) -> serde_json::Result<toml::Table> {
    let members: BTreeMap<String, Option<toml::Value>> = serde_json::from_str(text)?;

    let mut table = toml::Table::new();
    for (name, value) in members {
        if let Some(value) = value {
            table.insert(name, value);
        }
    }

    Ok(table)
}

fn file_texts(key: &Key, value: &toml::Value) -> Option<Vec<String>> {
    let scalar = |value: &toml::Value| match value {
        toml::Value::String(text) => Some(text.clone()),
        toml::Value::Integer(number) => Some(number.to_string()),
        toml::Value::Boolean(flag) => Some(flag.to_string()),
        toml::Value::Float(_)
        | toml::Value::Datetime(_)
        | toml::Value::Array(_)
        | toml::Value::Table(_) => None,
    };

    match (key.arity, value) {
        (Arity::Many, toml::Value::Array(items)) => items.iter().map(scalar).collect(),
        _ => Some(vec![scalar(value)?]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(name: &str, bytes: &[u8]) -> Result<Values, String> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(name);
        std::fs::write(&path, bytes).unwrap();

        let matches = command("raftlined").get_matches_from([
            "raftlined",
            "--config",
            path.to_str().unwrap(),
        ]);

        gather(&matches, &|name| {
            (name == "HOME").then(|| "/home/ann".into())
        })
        .map_err(|error| error.to_string())
    }

    #[test]
    fn files_may_have_a_bom_utf16_or_any_extension() {
        let utf16: Vec<u8> = "\u{feff}rack = 'Köln'\r\n"
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();

        for (name, bytes) in [
            (
                "raftline.json",
                "\u{feff}{\"rack\": \"Köln\"}\r\n".as_bytes(),
            ),
            ("RAFTLINE.JSON", "{\"rack\": \"Köln\"}".as_bytes()),
            ("raftline.conf", "{\"rack\": \"Köln\"}".as_bytes()),
            ("raftline.toml", "\u{feff}rack = 'Köln'\r\n".as_bytes()),
            ("raftline.toml", &utf16),
        ] {
            assert_eq!(
                read(name, bytes).unwrap().get("rack").unwrap().texts,
                ["Köln"],
                "{name}"
            );
        }
    }

    #[test]
    fn a_tilde_in_a_path_is_the_home_directory() {
        let values = read(
            "a.toml",
            b"data-dir = '~/raftline'\ntls-ca = '~/ca.pem'\nrack = '~'",
        )
        .unwrap();

        for (key, expected) in [
            ("data-dir", "/home/ann/raftline"),
            ("tls-ca", "/home/ann/ca.pem"),
            ("rack", "~"),
        ] {
            assert_eq!(values.get(key).unwrap().texts, [expected]);
        }
    }

    #[test]
    fn an_unusable_file_is_reported_with_its_cause() {
        let properties =
            b"node.id=1\nlog.dirs=/var/lib/kafka\nlisteners=PLAINTEXT://localhost:9092\n";
        for (name, bytes, expected) in [
            (
                "latin1.toml",
                &b"node-id=1\n# K\xf6ln\n"[..],
                "line 2 is not valid UTF-8: save it as UTF-8",
            ),
            (
                "server.properties",
                properties,
                "the file looks like Kafka's server.properties",
            ),
            (
                "server.properties",
                properties,
                "line 2: log.dirs becomes data-dir\n  line 3: listeners becomes kafka",
            ),
            (
                "valid-toml.properties",
                b"node.id=1\n",
                "node.id becomes node-id",
            ),
            (
                "comma.json",
                b"{\"rack\": \"a\",\n}",
                "invalid JSON: trailing comma at line 1",
            ),
            (
                "pasted.toml",
                "\nrack =\u{a0}'a'".as_bytes(),
                "line 2 contains a no-break space",
            ),
            (
                "variable.toml",
                b"data-dir = '$HOME/data'",
                "only a leading ~/ is expanded",
            ),
        ] {
            let message = read(name, bytes).unwrap_err();
            assert!(
                message.contains(name) && message.contains(expected),
                "{message}"
            );
        }
    }
}
