//! Translates a source topic's configs, and reports those that its copy does not get.

use crate::problems::{Problem, Problems, Severity, error, problem, warning};
use raftline_collections::CollectOrdered;
use raftline_kafka_client::{ConfigEntry, ConfigSource};
use raftline_proto::limits::BATCH_BYTES_MAX;
use raftline_shard::topic_configs::Settings;
use raftline_shard::topic_configs::links::copied_configs;
use std::collections::BTreeMap;

/// Returns the configs of a topic's copy, or the reason why the topic cannot be linked.
pub(crate) fn translate(
    topic: &str,
    entries: &[ConfigEntry],
    problems: &mut Problems,
) -> Result<BTreeMap<String, String>, Problem> {
    let values = values_of(entries);

    // With this cluster's defaults, retention could delete the history.
    if !values.contains_key("cleanup.policy") || !values.contains_key("retention.ms") {
        return Err(error(
            "topic_unsupported",
            topic,
            "the source does not report the topic's retention",
            "Exclude the topic from the link",
        ));
    }
    let copied =
        copied_configs(&values).map_err(|cause| error("topic_unsupported", topic, cause, ""))?;

    for entry in entries {
        let name = &entry.name;
        if let Some(reason) = copied.skipped.get(name) {
            // A broker's default is the same for all topics, and is listed once.
            let resource = if entry.source == ConfigSource::Topic {
                topic
            } else {
                ""
            };
            problems.add(problem(
                Severity::Note,
                "config_skipped",
                resource,
                format!("{name} is not copied: {reason}"),
                "",
            ));
        }
    }

    for (name, reason) in &copied.adjusted {
        problems.add(problem(
            Severity::Note,
            "config_adjusted",
            topic,
            format!("{name} is {reason}"),
            "",
        ));
    }

    let batch_bytes_max = values
        .get("max.message.bytes")
        .and_then(|text| text.parse::<u64>().ok());
    if batch_bytes_max.is_some_and(|bytes| bytes > u64::from(BATCH_BYTES_MAX)) {
        let message = format!(
            "the source accepts batches above {BATCH_BYTES_MAX} bytes, which would stop a partition"
        );
        problems.add(warning(
            "batch_limit",
            topic,
            message,
            "Lower max.message.bytes on the source",
        ));
    }

    if values
        .get("message.format.version")
        .is_some_and(|version| is_old_format(version))
    {
        let message =
            "the topic may hold messages of format v0 or v1, which would stop a partition";
        problems.add(warning(
            "old_message_format",
            topic,
            message,
            "Raise message.format.version, and let the old records expire",
        ));
    }

    Ok(copied.configs)
}

/// Returns a source topic's `delete.retention.ms`, if it is compacted.
pub(crate) fn tombstone_retention_ms(entries: &[ConfigEntry]) -> Option<i64> {
    let settings = Settings::of(&values_of(entries));

    if settings.cleanup.compacts() {
        Some(settings.delete_retention_ms)
    } else {
        None
    }
}

fn values_of(entries: &[ConfigEntry]) -> BTreeMap<String, String> {
    entries
        .iter()
        .filter_map(|entry| Some((entry.name.clone(), entry.value.clone()?)))
        .collect_map()
}

/// Record batches came with Kafka 0.11.
fn is_old_format(version: &str) -> bool {
    ["0.8", "0.9", "0.10"]
        .iter()
        .any(|old| version.starts_with(old))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_copied_and_risks_are_reported() {
        let values = [
            ("cleanup.policy", "delete"),
            ("retention.ms", "-1"),
            ("max.message.bytes", "2000000000"),
            ("message.format.version", "0.10.2-IV0"),
        ];
        let entries = values.map(|(name, value)| ConfigEntry {
            name: name.into(),
            value: Some(value.into()),
            source: ConfigSource::StaticBroker,
        });
        let mut problems = Problems::default();

        let configs = translate("orders", &entries, &mut problems).unwrap();

        let codes: Vec<_> = problems
            .list()
            .into_iter()
            .map(|problem| problem.code)
            .collect();
        assert_eq!(configs["retention.ms"], "-1");
        assert_eq!(
            codes,
            [
                "batch_limit",
                "old_message_format",
                "config_adjusted",
                "config_skipped"
            ]
        );
    }

    #[test]
    fn a_topic_with_unknown_retention_is_not_linked() {
        assert!(translate("orders", &[], &mut Problems::default()).is_err());
    }
}
