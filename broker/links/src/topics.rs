//! Copies the source's topics, partition counts and configs. Deletions are not copied.

use crate::configs;
use crate::context::{Mode, concurrently};
use crate::limits::NAMES_AT_ONCE;
use crate::problems::{Problem, Problems, error, unavailable, unreachable_source, unreadable};
use crate::settings::Job;
use raftline_admin::links::LinkError;
use raftline_collections::{CollectOrdered, Order};
use raftline_common::untrusted::excerpt;
use raftline_kafka_client::{ClientError, ConfigEntry, TopicMetadata, TopicPartition};
use raftline_proto::access::Operation;
use raftline_proto::ids::TopicId;
use raftline_proto::links::{CopyPhase, LinkRecord};
use raftline_services::cluster::Reason;
use raftline_shard::image::{MetadataImage, TopicImage};
use raftline_shard::topic_configs::links::outdated_configs;
use raftline_shard::types::{ControllerCommand, LinkAction};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Returns the source's topics that the link copies or should copy, and reports conflicts.
pub(crate) async fn discover(
    job: Job<'_>,
    problems: &mut Problems,
) -> Result<Vec<TopicMetadata>, Problem> {
    let listed = list(job).await?;
    Ok(select(job, listed, problems))
}

/// Returns all topics that the source shows to the link's user.
pub(crate) async fn list(job: Job<'_>) -> Result<Vec<TopicMetadata>, Problem> {
    let metadata = job
        .source
        .metadata(None)
        .await
        .map_err(unreachable_source)?;

    Ok(metadata.topics)
}

/// Keeps the listed topics that the link copies or should copy, and reports conflicts.
pub(crate) fn select(
    job: Job<'_>,
    listed: Vec<TopicMetadata>,
    problems: &mut Problems,
) -> Vec<TopicMetadata> {
    let image = job.context.broker.view.image();
    // Settings that are not stored yet have no topics, although a deleted link may have left some under their name.
    let is_stored = image.links.get(&job.link.name).is_some();

    let mut topics = Vec::new();
    for topic in listed {
        let local = image.topics.named(&topic.name);
        let state = local
            .and_then(|local| local.link.as_deref())
            .filter(|state| is_stored && state.link == job.link.name);

        match state {
            Some(state) if state.phase != CopyPhase::Copying => {}
            // The new topic's retention must not apply to the old topic's copy.
            Some(state)
                if state
                    .source_id
                    .zip(topic.id)
                    .is_some_and(|(old, new)| old != new) =>
            {
                problems.add(error(
                    "topic_recreated",
                    &topic.name,
                    "the topic was recreated on the source",
                    "Delete the copy, or fail over",
                ));
            }
            Some(_) => topics.push(topic),
            None if !job.selection.has_topic(&topic) => {}
            None if local.is_some() => {
                let message =
                    "the topic is not copied, because this cluster has a topic of the same name";
                problems.add(error(
                    "topic_exists",
                    &topic.name,
                    message,
                    "Delete the local topic, or exclude it from the link",
                ));
            }
            None => topics.push(topic),
        }
    }

    topics
}

/// Creates or updates the copies of discovered topics. A lasting obstacle becomes a problem of its topic.
///
/// # Errors
/// Fails after a temporary failure, once it has tried the other topics.
pub(crate) async fn copy(
    job: Job<'_>,
    topics: &[TopicMetadata],
    mode: Mode,
    problems: &mut Problems,
) -> Result<(), Problem> {
    let mut outcome = Ok(());
    for chunk in topics.chunks(NAMES_AT_ONCE) {
        let names: Vec<_> = chunk.iter().map(|topic| topic.name.clone()).collect();
        let mut described = job
            .source
            .topic_configs(&names)
            .await
            .map_err(|cause| unreadable("topic configs", "", &cause))?;

        let mut changes = Vec::new();
        for topic in chunk {
            let entries = match topic.error {
                Some(code) => Err(ClientError::from(code)),
                None => described.remove(&topic.name).unwrap_or(Ok(Vec::new())),
            };

            match entries {
                Ok(entries) => {
                    let planned = plan(job, topic, &entries, problems);
                    for action in problems.note(planned).unwrap_or_default() {
                        changes.push((topic.name.clone(), action));
                    }
                }
                Err(cause) if cause.is_retriable() => {
                    outcome = Err(unreadable("the topic", &topic.name, &cause))
                }
                Err(cause) => problems.add(unreadable("the topic's configs", &topic.name, &cause)),
            }
        }

        if mode == Mode::Apply {
            outcome = outcome.and(apply(job, changes, problems).await);
        }
    }

    outcome
}

/// Returns whether this cluster lacks a source topic, or some of its partitions.
pub(crate) fn is_incomplete(image: &MetadataImage, topic: &TopicMetadata) -> bool {
    image
        .topics
        .named(&topic.name)
        .is_none_or(|local| local.partitions.len() < topic.partitions.len())
}

/// Returns a link's local topics in any phase, sorted by name.
pub(crate) fn of_link(image: &MetadataImage, link: &LinkRecord) -> Vec<Arc<TopicImage>> {
    let mut topics: Vec<_> = image
        .topics
        .iter()
        .filter(|topic| belongs(topic, link))
        .cloned()
        .collect();
    topics.order_by(|one, other| one.name.cmp(&other.name));
    topics
}

/// Returns the named topics of a link, or all of them if no name is given.
pub(crate) fn named(
    image: &MetadataImage,
    link: &LinkRecord,
    names: &[String],
) -> Result<Vec<Arc<TopicImage>>, LinkError> {
    if names.is_empty() {
        return Ok(of_link(image, link));
    }

    let mut topics = Vec::new();
    for name in names.iter().collect_set() {
        let Some(topic) = image
            .topics
            .named(name)
            .filter(|topic| belongs(topic, link))
        else {
            return Err(LinkError::Invalid(format!(
                "link {} has no topic `{}`",
                link.name,
                excerpt(name)
            )));
        };
        topics.push(Arc::clone(topic));
    }

    Ok(topics)
}

/// Keeps the topics whose records are still copied.
pub(crate) fn copying(mut topics: Vec<Arc<TopicImage>>) -> Vec<Arc<TopicImage>> {
    topics.retain(|topic| phase(topic) == Some(CopyPhase::Copying));
    topics
}

pub(crate) fn phase(topic: &TopicImage) -> Option<CopyPhase> {
    topic.link.as_ref().map(|state| state.phase)
}

/// Returns the source's names for the partitions of local topics.
pub(crate) fn source_partitions(topics: &[Arc<TopicImage>]) -> Vec<TopicPartition> {
    let mut partitions = Vec::new();
    for topic in topics {
        let name: Arc<str> = topic.name.as_str().into();
        for index in 0..count(topic.partitions.len()) {
            partitions.push(TopicPartition::new(Arc::clone(&name), index));
        }
    }

    partitions
}

pub(crate) fn count(length: usize) -> u32 {
    u32::try_from(length).unwrap_or(u32::MAX)
}

/// Returns whether a link copies a local topic, or did so.
pub(crate) fn belongs(topic: &TopicImage, link: &LinkRecord) -> bool {
    topic
        .link
        .as_ref()
        .is_some_and(|state| state.link == link.name)
}

fn plan(
    job: Job<'_>,
    topic: &TopicMetadata,
    entries: &[ConfigEntry],
    problems: &mut Problems,
) -> Result<Vec<LinkAction>, Problem> {
    if topic.allows(Operation::Read) == Some(false) {
        return Err(error(
            "missing_permission",
            &topic.name,
            "the link's user may not read the topic",
            "Grant `read` on the source, or exclude the topic",
        ));
    }

    let cluster = &job.context.broker.cluster;
    let configs = configs::translate(&topic.name, entries, problems)?;
    let partitions = count(topic.partitions.len());
    if let Some(local) = cluster.topic(&topic.name) {
        return Ok(updates(&local, partitions, &configs));
    }

    // The same checks and local defaults apply as to any new topic. This also works before the link exists.
    let creation = cluster.create_topic_command(
        topic.name.clone(),
        (partitions, 0),
        configs.clone(),
        Vec::new(),
    );
    if let Err(refused) = cluster.validate(&creation)
        && matches!(
            refused.reason,
            Reason::InvalidTopicName
                | Reason::InvalidPartitions
                | Reason::InvalidConfig
                | Reason::LimitExceeded
        )
    {
        return Err(refusal(&topic.name, &refused.text));
    }

    let configs = if let ControllerCommand::CreateTopic { configs, .. } = creation {
        configs
    } else {
        configs
    };
    Ok(vec![LinkAction::CreateTopic {
        id: TopicId(rand::random()),
        name: topic.name.clone(),
        source_id: topic.id,
        partitions,
        replication: cluster.default_replication(),
        configs,
    }])
}

fn updates(local: &TopicImage, total: u32, configs: &BTreeMap<String, String>) -> Vec<LinkAction> {
    let topic = local.linked_topic();
    let configs = outdated_configs(&local.configs, configs);

    let mut actions = Vec::new();
    if !configs.is_empty() {
        actions.push(LinkAction::Configure { topic, configs });
    }
    if total > count(local.partitions.len()) {
        actions.push(LinkAction::AddPartitions { topic, total });
    }

    actions
}

async fn apply(
    job: Job<'_>,
    changes: Vec<(String, LinkAction)>,
    problems: &mut Problems,
) -> Result<(), Problem> {
    let answers = concurrently(changes, move |(name, action)| async move {
        (
            name,
            job.context.change(job.link, action, Mode::Apply).await,
        )
    });

    let mut outcome = Ok(());
    for (name, answer) in answers.await {
        let Err(refused) = answer else { continue };

        // Another task of the link may have created the topic. A real conflict is reported by the next discovery.
        let is_created = refused.reason == Reason::TopicExists
            && job.context.broker.cluster.topic(&name).is_some();
        if matches!(
            refused.reason,
            Reason::NotLeader | Reason::Busy | Reason::OutcomeUnknown | Reason::InvalidReplication
        ) {
            outcome = Err(unavailable(refused.text));
        } else if !is_created {
            problems.add(refusal(&name, &refused.text));
        }
    }

    outcome
}

fn refusal(topic: &str, cause: &str) -> Problem {
    error(
        "topic_refused",
        topic,
        cause,
        "Remove the cause, or exclude the topic from the link",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_differences_are_written() {
        let retention =
            |value: &str| BTreeMap::from([("retention.ms".to_owned(), value.to_owned())]);
        let local = TopicImage::new(TopicId(1), "orders".into(), Vec::new(), retention("5"));
        let topic = local.linked_topic();

        assert!(updates(&local, 0, &retention("5")).is_empty());
        assert_eq!(
            updates(&local, 2, &retention("6")),
            [
                LinkAction::Configure {
                    topic,
                    configs: retention("6")
                },
                LinkAction::AddPartitions { topic, total: 2 }
            ]
        );
    }
}
