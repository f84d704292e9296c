//! A link's settings: their form in the API, and the topics and groups that they select.

use crate::context::LinkContext;
use crate::limits::PATTERN_BYTES_MAX;
use crate::pattern::Pattern;
use crate::problems::{Problem, error, unreachable_source};
use raftline_admin::links::LinkError;
use raftline_common::untrusted::excerpt;
use raftline_kafka_client::{Metadata, Source, TopicMetadata};
use raftline_proto::limits::LINK_LIST_ITEMS_MAX;
use raftline_proto::link_api::LinkSpec;
use raftline_proto::links::{LinkPhase, LinkRecord};
use raftline_shard::controller::internal_topics::is_internal;

/// Everything that one copy of a link's metadata works with.
#[derive(Clone, Copy)]
pub(crate) struct Job<'a> {
    pub(crate) context: &'a LinkContext,
    pub(crate) link: &'a LinkRecord,
    pub(crate) selection: &'a Selection,
    pub(crate) source: &'a Source,
}

/// A link's compiled patterns.
pub(crate) struct Selection {
    pub(crate) topics: Vec<Pattern>,
    excluded_topics: Vec<Pattern>,
    pub(crate) groups: Vec<Pattern>,
}

impl Selection {
    /// Compiles the patterns on a blocking thread, because one can take tens of milliseconds.
    pub(crate) async fn of(link: &LinkRecord) -> Result<Self, LinkError> {
        let link = link.clone();

        tokio::task::spawn_blocking(move || Self::compile(&link))
            .await
            .map_err(|cause| LinkError::Unavailable(cause.to_string()))?
    }

    pub(crate) fn has_topic(&self, topic: &TopicMetadata) -> bool {
        let name = topic.name.as_str();
        let is_vendors = VENDOR_PREFIXES
            .iter()
            .any(|prefix| name.starts_with(*prefix));
        let selects = |pattern: &Pattern| {
            pattern.matches(name)
                && (!is_vendors || pattern.text.starts_with('_') || pattern.has_name(name))
        };

        !is_reserved(topic) && self.topics.iter().any(selects) && !self.excludes_topic(name)
    }

    pub(crate) fn excludes_topic(&self, name: &str) -> bool {
        matches_any(&self.excluded_topics, name)
    }

    pub(crate) fn has_group(&self, name: &str) -> bool {
        matches_any(&self.groups, name)
    }

    fn compile(link: &LinkRecord) -> Result<Self, LinkError> {
        Ok(Self {
            topics: compile(&link.topics)?,
            excluded_topics: compile(&link.excluded_topics)?,
            groups: compile(&link.groups)?,
        })
    }
}

/// Returns whether a topic belongs to the source itself, so that no pattern selects it.
pub(crate) fn is_reserved(topic: &TopicMetadata) -> bool {
    let name = topic.name.as_str();
    topic.is_internal || is_internal(name) || FOREIGN_INTERNAL_TOPICS.contains(&name)
}

/// Contacts the source of settings that are not stored yet, and fills in its cluster id.
pub(crate) async fn identify_source(
    context: &LinkContext,
    link: &mut LinkRecord,
) -> Result<(Source, Metadata), Problem> {
    let source = context.new_source(link).map_err(unreachable_source)?;
    check_credentials(link, &source)?;

    let metadata = source
        .metadata(Some(&[]))
        .await
        .map_err(unreachable_source)?;
    if metadata.cluster_id == context.cluster_id() {
        return Err(error(
            "same_cluster",
            "",
            "the source is this cluster itself",
            "Give the address of another cluster",
        ));
    }

    link.source_cluster.clone_from(&metadata.cluster_id);
    Ok((source, metadata))
}

/// Rejects a credentials file that would silently mean plaintext. A running link does not call this, and keeps working.
pub(crate) fn check_credentials(link: &LinkRecord, source: &Source) -> Result<(), Problem> {
    if let Some(name) = &link.credentials
        && !source.credentials().has_known_key()
    {
        return Err(error(
            "credentials",
            "",
            format!(
                "the credentials file `{}` has no key that a link uses",
                excerpt(name)
            ),
            "Set security.protocol in the file, even for PLAINTEXT, or remove the file from the link",
        ));
    }

    Ok(())
}

/// Converts a request's settings. The source's cluster id is left empty.
pub(crate) fn to_record(spec: Option<LinkSpec>) -> Result<LinkRecord, LinkError> {
    let Some(spec) = spec.filter(|spec| !spec.source.is_empty()) else {
        return Err(LinkError::Invalid(
            "a link needs the address of at least one source broker".to_owned(),
        ));
    };
    let or_all = |patterns: Vec<String>| {
        if patterns.is_empty() {
            vec![Pattern::ALL.to_owned()]
        } else {
            patterns
        }
    };

    Ok(LinkRecord {
        name: spec.name,
        source: spec
            .source
            .iter()
            .map(|address| without_listener(address).to_owned())
            .collect(),
        source_cluster: String::new(),
        credentials: spec.credentials,
        registry: spec.registry,
        topics: or_all(spec.topics),
        excluded_topics: spec.excluded_topics,
        groups: or_all(spec.groups),
        bytes_per_second: spec.bytes_per_second,
        follows_deletions: spec.follow_deletions,
        copies_acls: spec.copy_acls,
        copies_quotas: spec.copy_quotas,
        phase: LinkPhase::Active,
    })
}

pub(crate) fn to_spec(link: LinkRecord) -> LinkSpec {
    LinkSpec {
        name: link.name,
        source: link.source,
        credentials: link.credentials,
        registry: link.registry,
        topics: link.topics,
        excluded_topics: link.excluded_topics,
        groups: link.groups,
        bytes_per_second: link.bytes_per_second,
        follow_deletions: link.follows_deletions,
        copy_acls: link.copies_acls,
        copy_quotas: link.copies_quotas,
    }
}

/// Removes a prefix such as `PLAINTEXT://`, which Kafka's clients ignore.
fn without_listener(address: &str) -> &str {
    address.split_once("://").map_or(address, |(_, rest)| rest)
}

fn compile(texts: &[String]) -> Result<Vec<Pattern>, LinkError> {
    let mut patterns = Vec::new();
    let mut bytes = 0;
    for text in texts {
        let pattern = Pattern::compile(text).map_err(|cause| {
            LinkError::Invalid(format!(
                "`{}` is not a valid regular expression: {cause}. To match any text, write `.*`",
                excerpt(text)
            ))
        })?;

        bytes += pattern.bytes();
        if bytes > PATTERN_BYTES_MAX || texts.len() > LINK_LIST_ITEMS_MAX {
            return Err(LinkError::Invalid(
                "the link's patterns are too large: use fewer or simpler ones".to_owned(),
            ));
        }
        patterns.push(pattern);
    }

    Ok(patterns)
}

fn matches_any(patterns: &[Pattern], name: &str) -> bool {
    patterns.iter().any(|pattern| pattern.matches(name))
}

/// The topics that belong to the source itself, although Kafka does not mark them as internal.
const FOREIGN_INTERNAL_TOPICS: [&str; 3] =
    ["_schemas", "__cluster_metadata", "__remote_log_metadata"];

/// The prefixes of the topics that a vendor's own services write, often without a pause. Only a pattern that names such
/// a topic or begins with `_` selects it. ksqlDB's `_confluent-ksql-` topics hold an application's state.
const VENDOR_PREFIXES: [&str; 17] = [
    "__CruiseControl",
    "__KafkaCruiseControl",
    "__amazon_msk_",
    "__confluent.support.metrics",
    "__redpanda.",
    "__strimzi",
    "_confluent-command",
    "_confluent-controlcenter",
    "_confluent-license",
    "_confluent-link-metadata",
    "_confluent-metrics",
    "_confluent-monitoring",
    "_confluent-telemetry",
    "_confluent-tier-state",
    "_confluent_balancer_",
    "_redpanda",
    "strimzi.cruisecontrol.",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_selects_all_but_internal_and_excluded_topics() {
        let spec = LinkSpec {
            source: vec!["source:9092".into()],
            excluded_topics: vec!["tmp".into()],
            ..LinkSpec::default()
        };
        let selection = Selection::compile(&to_record(Some(spec)).unwrap()).unwrap();

        let mut names = vec![
            "orders",
            "tmp",
            "tmp2",
            "_schemas",
            "__consumer_offsets",
            "__audit",
            "__amazon_msk_canary",
            "_confluent-metrics",
            "_confluent-ksql-default__command_topic",
        ];
        names.retain(|name| {
            selection.has_topic(&TopicMetadata {
                name: (*name).to_owned(),
                ..TopicMetadata::default()
            })
        });

        assert_eq!(
            names,
            ["orders", "tmp2", "_confluent-ksql-default__command_topic"]
        );
        assert!(selection.has_group("büro"));
    }

    #[test]
    fn a_vendors_topic_is_selected_only_on_purpose() {
        let canary = TopicMetadata {
            name: "__amazon_msk_canary".to_owned(),
            ..TopicMetadata::default()
        };

        for (pattern, is_selected) in [
            (".+", false),
            ("__amazon.*", true),
            ("orders|__amazon_msk_canary", true),
        ] {
            let link = LinkRecord {
                topics: vec![pattern.to_owned()],
                ..LinkRecord::default()
            };
            let selection = Selection::compile(&link).unwrap();

            assert_eq!(selection.has_topic(&canary), is_selected, "{pattern}");
        }
    }

    #[test]
    fn invalid_settings_are_rejected() {
        assert!(matches!(compile(&["*".into()]), Err(LinkError::Invalid(_))));
        assert!(matches!(
            to_record(Some(LinkSpec::default())),
            Err(LinkError::Invalid(_))
        ));
    }
}
