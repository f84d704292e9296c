//! A link's settings: as flags and as text.

use super::patterns;
use crate::support::{output, units};
use clap::Args;
use raftline_proto::link_api::LinkSpec;

/// The flags that set a link's settings.
#[derive(Debug, Default, PartialEq, Eq, Args)]
pub struct SettingsArgs {
    /// Kafka addresses of some of the source's brokers. The brokers of the copying cluster connect to them.
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    source: Vec<String>,
    /// Name of a Kafka client.properties file in every broker's --link-secrets-dir, for TLS and SASL.
    #[arg(long, value_name = "NAME")]
    credentials: Option<String>,
    /// Copy the schemas of this registry, with their ids.
    #[arg(long, value_name = "URL")]
    registry: Option<String>,
    /// Copy the topics whose whole name matches a regular expression, such as 'orders.*'. Separate several with commas
    /// [default: all but internal topics].
    #[arg(long, value_name = "REGEX")]
    topics: Vec<String>,
    /// Skip the topics whose whole name matches a regular expression. Separate several with commas.
    #[arg(long, value_name = "REGEX")]
    exclude_topics: Vec<String>,
    /// Copy the offsets of the groups whose whole name matches a regular expression. May be repeated [default: all].
    #[arg(long, value_name = "REGEX")]
    groups: Vec<String>,
    /// Copy at most this many bytes per second, such as 50MB. 0 removes the limit.
    #[arg(long, value_name = "SIZE", value_parser = units::bytes::<u64>)]
    rate: Option<u64>,
    /// Delete a partition's oldest records when the source does.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    follow_deletions: Option<bool>,
    /// Copy the source's ACLs.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    copy_acls: Option<bool>,
    /// Copy the source's client quotas.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    copy_quotas: Option<bool>,
}

impl SettingsArgs {
    /// Returns the settings of a new link.
    pub(super) fn named(self, name: &str) -> LinkSpec {
        self.applied_to(LinkSpec {
            name: name.to_owned(),
            ..LinkSpec::default()
        })
    }

    /// Replaces the settings whose flags were given.
    pub(super) fn applied_to(self, old: LinkSpec) -> LinkSpec {
        LinkSpec {
            name: old.name,
            source: replaced(old.source, self.source),
            credentials: self
                .credentials
                .or(old.credentials)
                .filter(|name| !name.is_empty()),
            registry: self.registry.or(old.registry).filter(|url| !url.is_empty()),
            topics: replaced(old.topics, patterns::of_topics(&self.topics)),
            excluded_topics: replaced(
                old.excluded_topics,
                patterns::of_topics(&self.exclude_topics),
            ),
            groups: replaced(old.groups, self.groups),
            bytes_per_second: self.rate.or(old.bytes_per_second).filter(|rate| *rate > 0),
            follow_deletions: self.follow_deletions.unwrap_or(old.follow_deletions),
            copy_acls: self.copy_acls.unwrap_or(old.copy_acls),
            copy_quotas: self.copy_quotas.unwrap_or(old.copy_quotas),
        }
    }
}

/// Formats the settings that are in use, one on each line.
pub(super) fn text(spec: &LinkSpec) -> String {
    let or_all = |patterns: &[String]| match patterns {
        [] => "all".to_owned(),
        patterns => patterns.join(", "),
    };

    let extras = [
        (spec.copy_acls, "ACLs"),
        (spec.copy_quotas, "quotas"),
        (spec.follow_deletions, "deletions of records"),
    ];
    let extras: Vec<_> = extras
        .into_iter()
        .filter_map(|(is_on, name)| is_on.then_some(name))
        .collect();
    let rate = spec
        .bytes_per_second
        .map(|rate| format!("{}/s", output::bytes(rate)));

    [
        fact("Source", &spec.source.join(",")),
        fact(
            "Credentials",
            spec.credentials.as_deref().unwrap_or_default(),
        ),
        fact("Registry", spec.registry.as_deref().unwrap_or_default()),
        fact("Topics", &or_all(&spec.topics)),
        fact("Excluded topics", &spec.excluded_topics.join(", ")),
        fact("Groups", &or_all(&spec.groups)),
        fact("Rate limit", &rate.unwrap_or_default()),
        fact("Also copies", &extras.join(", ")),
    ]
    .concat()
}

/// Formats a labelled line, or nothing if the value is empty.
pub(super) fn fact(label: &str, value: &str) -> String {
    if value.is_empty() {
        return String::new();
    }

    format!("{label:<17}{}\n", output::printable(value))
}

fn replaced(old: Vec<String>, mut given: Vec<String>) -> Vec<String> {
    if given.is_empty() {
        return old;
    }

    given.retain(|value| !value.is_empty());
    given
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_keeps_omitted_settings_and_resets_empty_ones() {
        let kept = LinkSpec {
            topics: vec!["a{1,2}".into()],
            copy_quotas: true,
            ..LinkSpec::default()
        };
        let old = LinkSpec {
            credentials: Some("old.properties".into()),
            groups: vec!["billing".into()],
            bytes_per_second: Some(1000),
            copy_acls: true,
            ..kept.clone()
        };
        let flags = SettingsArgs {
            credentials: Some(String::new()),
            groups: vec![String::new()],
            rate: Some(0),
            copy_acls: Some(false),
            ..SettingsArgs::default()
        };

        assert_eq!(flags.applied_to(old), kept);
    }
}
