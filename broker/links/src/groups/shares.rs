//! Reads and writes the start offsets and configs of this cluster's share groups.

use super::{Change, Position, Positions, Refusal, per_group};
use crate::problems::{Problem, Problems, unreadable, warning};
use crate::settings::Job;
use raftline_kafka_client::{ConfigEntry, ConfigSource, TopicPartition};
use raftline_proto::ids::Offset;
use raftline_proto::shares::copy_starts::Replacement;
use raftline_proto::shares::{Code, CopyStarts, Failure, Partition};
use raftline_shard::controller::group_configs::{DEAD_LETTER_TOPIC, known_keys};
use raftline_shard::image::MetadataImage;
use raftline_shard::types::ControllerCommand;
use std::collections::BTreeMap;

pub(super) async fn read(job: Job<'_>, group: &str) -> Result<Positions, Refusal> {
    let broker = &job.context.broker;
    let description = match Box::pin(broker.shares.describe(group)).await {
        Err(failure) if failure.code() == Code::GroupIdNotFound => return Ok(Positions::new()),
        answer => answer.map_err(refusal)?,
    };

    let image = broker.view.image();
    let mut positions = Positions::new();
    for described in description.partitions {
        if let Some((partition, head)) = described.partition.zip(described.head)
            && let Some(topic) = image.topics.get(partition.topic())
        {
            let position = Position {
                offset: Offset(head.start),
                metadata: String::new(),
            };
            positions.insert(
                TopicPartition::new(topic.name.as_str(), partition.index.cast_unsigned()),
                position,
            );
        }
    }

    Ok(positions)
}

pub(super) async fn write(job: Job<'_>, group: &str, changes: &[Change]) -> Result<(), Refusal> {
    let starts = changes
        .iter()
        .map(|change| Replacement {
            partition: Some(Partition::new(change.topic.id, change.index)),
            offset: change.new.offset.0,
            previous: change.previous.as_ref().map(|previous| previous.offset.0),
        })
        .collect();

    Box::pin(
        job.context
            .broker
            .shares
            .copy_starts(group, CopyStarts { starts }),
    )
    .await
    .map_err(refusal)
}

/// Copies the configs that the groups have set on the source, and resets those that they have not.
pub(super) async fn copy_configs(job: Job<'_>, groups: &[String], problems: &mut Problems) {
    let broker = &job.context.broker;
    let answer = job.source.group_configs(groups).await;

    for (group, entries) in per_group(groups.to_vec(), answer) {
        let entries = entries.map_err(|cause| unreadable("the group's configs", &group, &cause));
        let entries = problems.note(entries).unwrap_or_default();
        let configs = changed_configs(
            &broker.view.image(),
            &job.link.name,
            &group,
            entries,
            problems,
        );
        if configs.is_empty() {
            continue;
        }

        let command = ControllerCommand::AlterGroup {
            group: group.clone(),
            configs,
        };
        if let Err(refused) = broker.cluster.execute(command, None).await {
            problems.add(skipped(
                &group,
                format!("the configs are not copied: {}", refused.text),
            ));
        }
    }
}

fn changed_configs(
    image: &MetadataImage,
    link: &str,
    group: &str,
    entries: Vec<ConfigEntry>,
    problems: &mut Problems,
) -> BTreeMap<String, Option<String>> {
    let mut changes = BTreeMap::new();
    for ConfigEntry {
        name,
        value,
        source,
    } in entries
    {
        let value = value.filter(|_| source == ConfigSource::Group);
        let current = image
            .group_configs
            .get(group)
            .and_then(|configs| configs.get(&name));
        if current == value.as_ref() {
            continue;
        }

        match check_config(image, link, &name, value.as_deref()) {
            Ok(()) => drop(changes.insert(name, value)),
            Err(cause) => problems.add(skipped(group, format!("{name} is not copied: {cause}"))),
        }
    }

    changes
}

fn check_config(
    image: &MetadataImage,
    link: &str,
    name: &str,
    value: Option<&str>,
) -> Result<(), String> {
    let key = known_keys()
        .find(|key| key.name == name)
        .ok_or("Raftline has no such config")?;
    let Some(value) = value else { return Ok(()) };

    // No local user's permissions cover these dead letters, so the source must not direct them to a local topic.
    if name == DEAD_LETTER_TOPIC.name && !value.is_empty() {
        let state = image
            .topics
            .named(value)
            .and_then(|topic| topic.link.as_deref());
        if state.is_none_or(|state| state.link != link) {
            return Err("the link does not copy the dead-letter topic".to_owned());
        }
    }

    key.check(value)
}

fn skipped(group: &str, message: String) -> Problem {
    warning(
        "group_config_skipped",
        group,
        message,
        "Set the config on this cluster after the promotion",
    )
}

fn refusal(failure: Failure) -> Refusal {
    if failure.code() == Code::NonEmptyGroup {
        Refusal::HasMembers
    } else if failure.code() == Code::FencedStateEpoch {
        Refusal::Outdated
    } else {
        Refusal::Other(failure.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_and_foreign_dead_letter_topics_are_not_copied() {
        let entries = [
            ("share.delivery.count.limit", "9", ConfigSource::Group),
            ("share.auto.offset.reset", "latest", ConfigSource::Default),
            (DEAD_LETTER_TOPIC.name, "dlq.local", ConfigSource::Group),
        ];
        let entries = entries.map(|(name, value, source)| ConfigEntry {
            name: name.into(),
            value: Some(value.into()),
            source,
        });
        let mut problems = Problems::default();

        let changes = changed_configs(
            &MetadataImage::default(),
            "old",
            "workers",
            entries.into(),
            &mut problems,
        );

        assert_eq!(
            changes.into_keys().collect::<Vec<_>>(),
            ["share.delivery.count.limit"]
        );
        assert_eq!(problems.list().len(), 1);
    }
}
