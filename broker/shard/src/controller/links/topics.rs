//! Plans a link's changes to its topics, and rejects an operator's changes that would conflict with them.

use super::{Records, refusal};
use crate::controller::internal_topics::is_internal;
use crate::controller::plan::{add_partitions, alter_topic, create_topic};
use crate::controller::situation::{Plan, Situation};
use crate::image::{MetadataImage, TopicImage};
use crate::limits::LINK_COMMAND_TOPICS_MAX;
use crate::topic_configs::links::{
    READ_ONLY, check_altered, check_linkable, is_read_only, outdated_configs,
};
use crate::types::{
    Adoption, ControllerError, ControllerReply, DisplayName, LinkedTopic, Resumption,
};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use raftline_collections::CollectOrdered;
use raftline_proto::ids::{Offset, TopicId};
use raftline_proto::links::{CopyPhase, Cutover, LinkChange, TopicLink};
use raftline_proto::metadata::MetadataRecord;

/// The copy that a link creates of a source topic.
pub(super) struct NewTopic<'a> {
    pub id: TopicId,
    pub name: &'a str,
    pub partitions: u32,
    pub replication: u32,
    pub configs: &'a BTreeMap<String, String>,
}

/// Rejects an operator's request for more partitions of a linked topic.
pub(in crate::controller) fn check_partitions_added(
    topic: &TopicImage,
) -> Result<(), ControllerError> {
    check_not_restoring(topic)?;

    match topic.linked_by() {
        Some(link) => Err(refusal(format!(
            "partitions cannot be added to topic {}, because link {link} copies it. Add them on the source",
            topic.name
        ))),
        None => Ok(()),
    }
}

/// Rejects an operator's changes to the configs that a link follows.
pub(in crate::controller) fn check_config_changes(
    topic: &TopicImage,
    changes: &BTreeMap<String, Option<String>>,
) -> Result<(), ControllerError> {
    let Some(link) = topic.linked_by() else {
        return Ok(());
    };

    let mut configs = topic.configs.clone();
    for (name, value) in changes {
        match value {
            Some(value) => configs.insert(name.clone(), value.clone()),
            None => configs.remove(name),
        };
    }

    check_altered(link, &topic.configs, &configs)
}

pub(super) fn create(situation: Situation<'_>, state: TopicLink, topic: &NewTopic<'_>) -> Plan {
    check_kind(topic.name, topic.configs)?;

    let counts = (Some(topic.partitions), Some(topic.replication));
    let (mut records, reply) = create_topic(
        situation,
        topic.id,
        topic.name,
        (counts, &[][..]),
        topic.configs,
    )?;

    // A retry has no records, and must not link a topic that was promoted in the meantime.
    if !records.is_empty() {
        records.push(topic_record(topic.id, state));
    }

    Ok((records, reply))
}

pub(super) fn adopt(image: &MetadataImage, link: &str, adoption: Adoption) -> Records {
    let id = adoption.topic.id;
    let generation = adoption.topic.generation.saturating_add(1);
    let is_adopted = find(image, link, LinkedTopic { id, generation }).is_ok();
    if is_adopted && image.links.get(link).is_some() {
        return Ok(Vec::new());
    }

    let topic = image
        .topics
        .get(id)
        .filter(|topic| topic.linked_topic() == adoption.topic)
        .ok_or_else(|| topics_changed(link))?;
    let name = &topic.name;
    check_kind(name, &topic.configs)?;
    check_not_restoring(topic)?;

    if let Some(other) = topic.linked_by() {
        return Err(refusal(format!(
            "topic {name} cannot be linked, because link {other} already copies it"
        )));
    }
    if !is_read_only(&topic.configs) {
        return Err(refusal(format!(
            "topic {name} cannot be linked, because it accepts writes. First set its config {READ_ONLY} to true"
        )));
    }

    // Inherited values become the topic's own. Its retention would otherwise change until the link has set it.
    let mut configs = topic.configs.clone();
    configs.extend(topic.stored_configs());
    configs.remove(READ_ONLY);

    let mut state = first_state(link, adoption.source_id, generation);
    state.adopted_synced_at = adoption.synced_at;

    Ok(vec![
        topic_record(id, state),
        MetadataRecord::TopicConfigured { id, configs },
    ])
}

/// Takes the name of a new link from the topics of a deleted one. They would otherwise pass for topics that the new
/// link has copied and promoted. One released topic is enough to block a promotion, so their number is bounded.
pub(super) fn release(
    image: &MetadataImage,
    link: &str,
    adopted: &[Adoption],
) -> Vec<MetadataRecord> {
    let adopted: BTreeSet<TopicId> = adopted
        .iter()
        .map(|adoption| adoption.topic.id)
        .collect_set();

    let mut records = Vec::new();
    for topic in image.topics.iter() {
        if let Some(state) = topic.link.as_deref()
            && state.link == link
            && !adopted.contains(&topic.id)
            && records.len() < LINK_COMMAND_TOPICS_MAX
        {
            let released = TopicLink {
                link: String::new(),
                end_offsets: Vec::new(),
                ..state.clone()
            };
            records.push(topic_record(topic.id, released));
        }
    }

    records
}

pub(super) fn grow(situation: Situation<'_>, link: &str, topic: LinkedTopic, total: u32) -> Plan {
    let topic = find_copying(situation.image, link, topic)?;
    if total as usize <= topic.partitions.len() {
        return Ok((Vec::new(), ControllerReply::Done));
    }

    add_partitions(situation, &topic.name, total, &[])
}

pub(super) fn configure(
    image: &MetadataImage,
    link: &str,
    topic: LinkedTopic,
    configs: &BTreeMap<String, String>,
) -> Plan {
    let topic = find_copying(image, link, topic)?;
    let changes: BTreeMap<_, _> = outdated_configs(&topic.configs, configs)
        .into_iter()
        .map(|(name, value)| (name, Some(value)))
        .collect_map();

    alter_topic(image, &topic.name, &changes)
}

pub(super) fn resume(image: &MetadataImage, link: &str, resumptions: &[Resumption]) -> Records {
    let mut records = Vec::new();
    for resumption in resumptions {
        let (topic, state) = find(image, link, resumption.topic)?;

        let gaps: BTreeMap<u32, Offset> = resumption
            .accepted_gaps
            .iter()
            .copied()
            .filter(|(partition, _)| (*partition as usize) < topic.partitions.len())
            .collect_map();
        let resumed = TopicLink {
            resumptions: resumption.resumptions.wrapping_add(1),
            accepted_gaps: gaps.into_iter().collect(),
            ..state.clone()
        };

        if state.phase != CopyPhase::Copying || resumed == *state {
            continue;
        }
        if state.resumptions != resumption.resumptions {
            return Err(topics_changed(link));
        }
        records.push(topic_record(topic.id, resumed));
    }

    Ok(records)
}

pub(super) fn begin_cutover(
    image: &MetadataImage,
    link: &str,
    topics: &[LinkedTopic],
    cutover: Cutover,
) -> Records {
    let mut records = Vec::new();
    for topic in topics {
        let (_, state) = find(image, link, *topic)?;
        if state.phase == CopyPhase::Copying {
            let ending = TopicLink {
                phase: CopyPhase::Ending(cutover),
                accepted_gaps: Vec::new(),
                ..state.clone()
            };
            records.push(topic_record(topic.id, ending));
        }
    }

    Ok(records)
}

/// Checks that `listed` has every topic that the link still copies.
pub(super) fn check_all_listed(
    image: &MetadataImage,
    link: &str,
    listed: &[LinkedTopic],
) -> Result<(), ControllerError> {
    let listed: BTreeSet<TopicId> = listed.iter().map(|topic| topic.id).collect_set();
    let has_others = image
        .topics
        .iter()
        .filter(|topic| !listed.contains(&topic.id))
        .filter_map(|topic| topic.link.as_deref())
        .any(|state| state.link == link && state.phase == CopyPhase::Copying);

    if has_others {
        Err(topics_changed(link))
    } else {
        Ok(())
    }
}

pub(super) fn finish_cutover(
    image: &MetadataImage,
    link: &str,
    topics: &[(LinkedTopic, Vec<Offset>)],
) -> Records {
    let mut records = Vec::new();
    for (topic, end_offsets) in topics {
        let Ok((topic, state)) = find(image, link, *topic) else {
            continue;
        };
        let cutover = match state.phase {
            CopyPhase::Ending(cutover) => cutover,
            CopyPhase::Copying if state.restore.is_some() => Cutover::Failover,
            CopyPhase::Copying | CopyPhase::Ended(_) => continue,
        };
        if end_offsets.len() != topic.partitions.len() {
            return Err(topics_changed(link));
        }

        let ended = TopicLink {
            phase: CopyPhase::Ended(cutover),
            end_offsets: end_offsets.clone(),
            ..state.clone()
        };
        records.push(topic_record(topic.id, ended));
    }

    Ok(records)
}

fn find<'a>(
    image: &'a MetadataImage,
    link: &str,
    wanted: LinkedTopic,
) -> Result<(&'a TopicImage, &'a TopicLink), ControllerError> {
    if let Some(topic) = image.topics.get(wanted.id)
        && let Some(state) = topic.link.as_deref()
        && state.link == link
        && state.generation == wanted.generation
    {
        return Ok((topic.as_ref(), state));
    }

    Err(topics_changed(link))
}

fn find_copying<'a>(
    image: &'a MetadataImage,
    link: &str,
    wanted: LinkedTopic,
) -> Result<&'a TopicImage, ControllerError> {
    let (topic, state) = find(image, link, wanted)?;
    if state.phase == CopyPhase::Copying {
        Ok(topic)
    } else {
        Err(topics_changed(link))
    }
}

fn check_not_restoring(topic: &TopicImage) -> Result<(), ControllerError> {
    match topic.running_restore() {
        Some(_) => Err(refusal(format!(
            "nothing was done, because topic {} is being restored. Try again afterwards",
            topic.name
        ))),
        None => Ok(()),
    }
}

fn check_kind(name: &str, configs: &BTreeMap<String, String>) -> Result<(), ControllerError> {
    if is_internal(name) {
        return Err(ControllerError::InternalTopic {
            name: name.into(),
            reason: "a link cannot copy it",
        });
    }

    check_linkable(configs).map_err(|why| {
        refusal(format!(
            "topic {} cannot be linked: {why}",
            DisplayName(name)
        ))
    })
}

pub(super) fn first_state(link: &str, source_id: Option<TopicId>, generation: u32) -> TopicLink {
    TopicLink {
        link: link.into(),
        source_id,
        generation,
        ..TopicLink::default()
    }
}

fn topic_record(id: TopicId, link: TopicLink) -> MetadataRecord {
    MetadataRecord::Link(LinkChange::Topic {
        id,
        link: Arc::new(link),
    })
}

fn topics_changed(link: &str) -> ControllerError {
    refusal(format!(
        "nothing was done, because the topics of link {} changed at the same time. Try again",
        DisplayName(link)
    ))
}
