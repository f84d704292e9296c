//! Plans the commands of cluster links. `topics` plans the changes to their topics.

pub(super) mod topics;

use super::access;
use super::situation::{Plan, Situation, at_most};
use crate::image::MetadataImage;
use crate::image::links::takes_effect;
use crate::limits::{LINK_COMMAND_TOPICS_MAX, LINKS_MAX};
use crate::types::{
    Adoption, ControllerError, ControllerReply, DisplayName, LinkAction, LinkCommand,
};
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use raftline_proto::access::AccessRecord;
use raftline_proto::limits::LINK_NAME_BYTES_MAX;
use raftline_proto::links::{LinkChange, LinkPhase, LinkRecord, TopicLink};
use raftline_proto::metadata::MetadataRecord;
use raftline_proto::payload::encode_metadata;

type Records = Result<Vec<MetadataRecord>, ControllerError>;

/// Validates the parts of a command that do not depend on the cluster's links and topics. A broker calls this before
/// it forwards the command, because the controller could not decode an oversized one.
///
/// # Errors
/// Fails if the command has an invalid or oversized value.
pub fn check_command(command: &LinkCommand) -> Result<(), ControllerError> {
    match &command.action {
        LinkAction::Create { record, adopted } => {
            check_record(command, record)?;
            check_topic_count(adopted.len())
        }
        LinkAction::Update { record, .. } => check_record(command, record),
        LinkAction::Resume { topics } => check_topic_count(topics.len()),
        LinkAction::BeginCutover { topics, .. } => check_topic_count(topics.len()),
        LinkAction::FinishCutover { topics } => check_topic_count(topics.len()),
        LinkAction::ChangeAccess(changes) => changes
            .iter()
            .try_for_each(access::check)
            .map_err(|error| refusal(format!("an ACL or a quota cannot be copied: {error}"))),
        LinkAction::Pause
        | LinkAction::Delete
        | LinkAction::CreateTopic { .. }
        | LinkAction::RestoreTopic { .. }
        | LinkAction::AddPartitions { .. }
        | LinkAction::Configure { .. } => Ok(()),
    }
}

pub(super) fn plan(situation: Situation<'_>, command: &LinkCommand) -> Plan {
    let image = situation.image;
    let name = command.link.as_str();
    check_command(command)?;

    let records = match &command.action {
        LinkAction::Create { record, adopted } => create(image, record, adopted)?,
        LinkAction::Update { previous, record } => update(find(image, command)?, previous, record)?,
        LinkAction::Pause => change_phase(find(image, command)?, LinkPhase::Paused)?,
        LinkAction::Resume { topics } => {
            let mut records = change_phase(find(image, command)?, LinkPhase::Active)?;
            records.extend(topics::resume(image, name, topics)?);
            records
        }
        LinkAction::Delete => delete(image, command)?,
        LinkAction::CreateTopic {
            id,
            name,
            source_id,
            partitions,
            replication,
            configs,
        } => {
            let link = find_active(image, command)?;
            let topic = topics::NewTopic {
                id: *id,
                name,
                partitions: *partitions,
                replication: *replication,
                configs,
            };
            let state = topics::first_state(&link.name, *source_id, 1);
            return topics::create(situation, state, &topic);
        }
        LinkAction::RestoreTopic {
            id,
            name,
            replication,
            configs,
            restore,
        } => {
            let topic = topics::NewTopic {
                id: *id,
                name,
                partitions: u32::try_from(restore.offsets.len()).unwrap_or(u32::MAX),
                replication: *replication,
                configs,
            };
            return topics::create(situation, TopicLink::restoring(Arc::clone(restore)), &topic);
        }
        LinkAction::AddPartitions { topic, total } => {
            find_active(image, command)?;
            return topics::grow(situation, name, *topic, *total);
        }
        LinkAction::Configure { topic, configs } => {
            find_active(image, command)?;
            return topics::configure(image, name, *topic, configs);
        }
        LinkAction::BeginCutover {
            cutover,
            topics,
            ends_link,
        } => {
            let link = find(image, command)?;
            let mut records = topics::begin_cutover(image, name, topics, *cutover)?;
            if *ends_link {
                topics::check_all_listed(image, name, topics)?;
                records.extend(change_phase(link, LinkPhase::Ended)?);
            }
            records
        }
        LinkAction::FinishCutover { topics } => topics::finish_cutover(image, name, topics)?,
        LinkAction::ChangeAccess(changes) => {
            change_access(image, find_active(image, command)?, changes)?
        }
    };

    Ok((records, ControllerReply::Done))
}

fn create(image: &MetadataImage, link: &LinkRecord, adopted: &[Adoption]) -> Records {
    let mut records = Vec::new();
    match image.links.get(&link.name) {
        Some(existing) if **existing == *link => {}
        Some(_) => {
            return Err(refusal(format!(
                "link {} already exists. Choose another name, or delete that link",
                link.name
            )));
        }
        None => {
            at_most(
                "number of links",
                image.links.len() + 1,
                LINKS_MAX,
                "Delete unused links first",
            )?;
            records.push(link_record(link.clone()));
            records.extend(topics::release(image, &link.name, adopted));
        }
    }

    for adoption in adopted {
        records.extend(topics::adopt(image, &link.name, *adoption)?);
    }

    Ok(records)
}

fn update(current: &LinkRecord, previous: &LinkRecord, wanted: &LinkRecord) -> Records {
    let wanted = in_phase(wanted, current.phase);
    if wanted == *current {
        return Ok(Vec::new());
    }

    if in_phase(previous, current.phase) != *current {
        return Err(refusal(format!(
            "nothing was done, because another request changed link {} at the same time. Try again",
            current.name
        )));
    }

    Ok(vec![link_record(wanted)])
}

fn change_phase(link: &LinkRecord, phase: LinkPhase) -> Records {
    if link.phase == phase {
        return Ok(Vec::new());
    }
    if link.phase == LinkPhase::Ended {
        return Err(has_ended(&link.name));
    }

    Ok(vec![link_record(in_phase(link, phase))])
}

fn delete(image: &MetadataImage, command: &LinkCommand) -> Records {
    let Ok(LinkRecord { name, .. }) = find(image, command) else {
        return Ok(Vec::new());
    };

    let linked = image
        .topics
        .iter()
        .find(|topic| topic.linked_by() == Some(name.as_str()));
    if let Some(topic) = linked {
        return Err(refusal(format!(
            "link {name} cannot be deleted, because it still has read-only topics, such as {}. To keep them, \
             run `raftline link promote {name}` or `raftline link failover {name}`. Otherwise pause the link \
             and delete them",
            topic.name
        )));
    }

    Ok(vec![MetadataRecord::Link(LinkChange::Deleted {
        name: name.clone(),
    })])
}

fn change_access(image: &MetadataImage, link: &LinkRecord, changes: &[AccessRecord]) -> Records {
    let mut changes = changes.to_vec();
    changes.retain(|change| takes_effect(image, link, change));

    // The limits of an operator's changes apply to a link too.
    access::plan(image, &changes)?;

    let records = changes.into_iter().map(|change| LinkChange::Access {
        link: link.name.clone(),
        change: change.into(),
    });
    Ok(records.map(MetadataRecord::Link).collect())
}

fn find<'a>(
    image: &'a MetadataImage,
    command: &LinkCommand,
) -> Result<&'a LinkRecord, ControllerError> {
    match image.links.get(&command.link) {
        Some(link) if link.source_cluster == command.source_cluster => Ok(link.as_ref()),
        Some(_) | None => Err(refusal(format!(
            "link {} does not exist any more: see `raftline link list`",
            DisplayName(&command.link)
        ))),
    }
}

fn find_active<'a>(
    image: &'a MetadataImage,
    command: &LinkCommand,
) -> Result<&'a LinkRecord, ControllerError> {
    let link = find(image, command)?;
    let name = &link.name;

    match link.phase {
        LinkPhase::Active => Ok(link),
        LinkPhase::Paused => Err(refusal(format!(
            "link {name} is paused: run `raftline link resume {name}`"
        ))),
        LinkPhase::Ended => Err(has_ended(name)),
    }
}

fn check_record(command: &LinkCommand, link: &LinkRecord) -> Result<(), ControllerError> {
    let invalid = |why: &str| {
        refusal(format!(
            "link `{}` is invalid: {why}",
            DisplayName(&link.name)
        ))
    };

    if super::topic_names::check_topic_name(&link.name).is_err() {
        return Err(invalid(&format!(
            "its name must have 1 to {LINK_NAME_BYTES_MAX} ASCII letters, digits, dots, underscores or hyphens"
        )));
    }
    if link.name != command.link || link.source_cluster != command.source_cluster {
        return Err(invalid("a link's name and source cluster cannot change"));
    }
    if link.source.is_empty() {
        return Err(invalid("it needs the address of a source broker"));
    }
    if link.bytes_per_second == Some(0) {
        return Err(invalid("its rate limit must be above 0"));
    }

    encode_metadata(&[link_record(link.clone())])
        .map(drop)
        .map_err(|error| invalid(&format!("{error}")))
}

fn check_topic_count(count: usize) -> Result<(), ControllerError> {
    at_most(
        "number of topics in one request",
        count,
        LINK_COMMAND_TOPICS_MAX,
        "Split the request",
    )
}

fn in_phase(link: &LinkRecord, phase: LinkPhase) -> LinkRecord {
    LinkRecord {
        phase,
        ..link.clone()
    }
}

fn link_record(link: LinkRecord) -> MetadataRecord {
    MetadataRecord::Link(LinkChange::Set(Arc::new(link)))
}

fn has_ended(name: &str) -> ControllerError {
    refusal(format!(
        "link {name} was promoted or failed over, so it copies nothing any more. To copy again, create another link"
    ))
}

const fn refusal(why: String) -> ControllerError {
    ControllerError::InvalidLink { why }
}
