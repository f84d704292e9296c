//! Derives the values that differ between brokers, so that a whole cluster can share one configuration. The node id and
//! the rack come from files or from the host name, and then fill the placeholders in addresses and paths.

use super::{Origin, Value, Values};
use crate::ConfigError;
use crate::template::{Placeholders, Template};
use raftline_proto::ids::NodeId;
use raftline_security::files;
use std::path::Path;

/// Sets `node-id` and `rack` unless they are configured, and replaces the placeholders.
pub(super) fn derive(values: &mut Values) -> Result<(), ConfigError> {
    for (key, file_key) in [("node-id", "node-id-file"), ("rack", "rack-file")] {
        if let Some(path) = text(values, file_key).filter(|_| !is_configured(values, key)) {
            let content = read_line(&path).map_err(|reason| {
                invalid(
                    values,
                    file_key,
                    format!("a file with one line of text, but {reason}"),
                )
            })?;

            values.0.insert(
                key,
                Value {
                    texts: vec![content],
                    origin: Origin::File(path.into()),
                },
            );
        }
    }

    let hostname = text(values, "hostname").or_else(raftline_platform::hostname);
    match_hostname(values, hostname.as_deref())?;

    // Without a valid id, leave the placeholders. Validation then reports the id, which is the cause.
    let Some(id) = text(values, "node-id").and_then(|id| id.parse().ok()) else {
        return Ok(());
    };

    fill(
        values,
        &Placeholders {
            id: Some(NodeId(id)),
            rack: text(values, "rack"),
            hostname,
        },
    )
}

fn match_hostname(values: &mut Values, hostname: Option<&str>) -> Result<(), ConfigError> {
    const KEY: &str = "hostname-pattern";

    let Some(Value { texts, origin }) = values.get(KEY).cloned() else {
        return Ok(());
    };

    let pattern =
        Template::parse_host_pattern(texts.concat().trim()).filter(Template::has_placeholders);
    let pattern = pattern.ok_or_else(|| {
        invalid(
            values,
            KEY,
            "a host name with {id}, {rack} or both, such as kafka-{id}".to_owned(),
        )
    })?;

    let hostname = hostname.ok_or(ConfigError::Needed {
        key: "hostname",
        by: KEY,
    })?;

    // The same machine may report its name with or without the domain.
    let mut names = hostname
        .match_indices('.')
        .map(|(dot, _)| &hostname[..dot])
        .chain([hostname]);
    let found = names.find_map(|name| pattern.capture(name)).ok_or_else(|| {
        let expected = format!(
            "a pattern that matches this machine's host name, `{}`. Note that {{id}} does not match 0, \
             because node ids start at 1. If hosts are numbered from 0, write {{id-1}}, which gives host 0 \
             the node id 1",
            hostname.escape_debug()
        );
        invalid(values, KEY, expected)
    })?;

    for (key, text) in [
        ("node-id", found.id.map(|id| id.to_string())),
        ("rack", found.rack),
    ] {
        if let Some(text) = text.filter(|_| !is_configured(values, key)) {
            values.0.insert(
                key,
                Value {
                    texts: vec![text],
                    origin: origin.clone(),
                },
            );
        }
    }

    Ok(())
}

fn fill(values: &mut Values, placeholders: &Placeholders) -> Result<(), ConfigError> {
    for key in TEMPLATE_KEYS {
        for text in values
            .0
            .get_mut(key)
            .into_iter()
            .flat_map(|value| &mut value.texts)
        {
            let template = Template::parse(text);
            // A path that exists as written may already hold data.
            if template.has_placeholders() && !Path::new(text).exists() {
                let filled = template.fill(placeholders);
                *text = filled.map_err(|missing| ConfigError::Needed {
                    key: missing,
                    by: key,
                })?;
            }
        }
    }

    Ok(())
}

/// Reads a file that holds one value. The error completes a sentence about the file.
fn read_line(path: &str) -> Result<String, String> {
    let content = files::read_text(Path::new(path))
        .map_err(|error| format!("it cannot be read: {}", error.reason))?;
    match content.trim() {
        "" => Err("it is empty".to_owned()),
        lines if lines.contains('\n') => Err("it has several lines".to_owned()),
        line => Ok(line.to_owned()),
    }
}

fn text(values: &Values, key: &str) -> Option<String> {
    values
        .get(key)
        .map(|value| value.texts.concat().trim().to_owned())
}

fn is_configured(values: &Values, key: &str) -> bool {
    values
        .get(key)
        .is_some_and(|value| !matches!(value.origin, Origin::Default | Origin::Dev))
}

fn invalid(values: &Values, key: &'static str, expected: String) -> ConfigError {
    let origin = values
        .get(key)
        .map_or(Origin::Default, |value| value.origin.clone());
    ConfigError::Invalid {
        key,
        value: text(values, key).unwrap_or_default(),
        origin,
        expected,
    }
}

/// The keys whose values may contain placeholders.
const TEMPLATE_KEYS: [&str; 15] = [
    "data-dir",
    "grpc",
    "kafka",
    "http",
    "etcd",
    "redis",
    "advertise-grpc",
    "advertise-kafka",
    "advertise-http",
    "advertise-etcd",
    "advertise-redis",
    "tls-cert",
    "tls-key",
    "peer-tls-cert",
    "peer-tls-key",
];
