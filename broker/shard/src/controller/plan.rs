//! Turns a controller command into metadata records, or rejects it. This planning has no side effects. It runs on the
//! controller, against metadata that includes all proposed but uncommitted records.

use super::broker_configs::{self, is_cordoned};
use super::placement::{
    Fitness, assign, check_capacity, check_machine, check_machine_replication, invalid_assignment,
    place,
};
pub use super::situation::{Plan, Situation};
use super::situation::{at_most, find_topic};
use super::topic_names::check_topic_name;
use super::{
    access, backups, balancer, brokers, default_replication, feature_levels, group_configs,
    internal_topics, leader_balance, links, reassignment, rebuilds, recovery, schemas, splits,
    topic_changes, topic_defaults,
};
use crate::image::{MetadataImage, TopicImage};
use crate::limits::{CLUSTER_PARTITIONS_MAX, DEFAULT_REPLICATION_LEVEL, PRODUCER_IDS_BLOCK};
use crate::topic_configs::defaults::{DEFAULT_REPLICATION, fallback_of};
use crate::topic_configs::links::check_read_only;
use crate::topic_configs::{check_config, check_config_combination, check_config_name};
use crate::topic_configs::{machines, tables, tiers};
use crate::types::{ControllerCommand, ControllerError, ControllerReply, Pinning};
use alloc::borrow::ToOwned;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use raftline_proto::ids::{NodeId, PartitionIndex, ProducerId, TopicId};
use raftline_proto::limits;
use raftline_proto::metadata::MetadataRecord;

/// Returns the records that carry out `command`, and the reply to send once they commit.
///
/// # Errors
/// Returns the reason why the command is rejected.
pub fn plan(situation: Situation<'_>, command: &ControllerCommand) -> Plan {
    let image = situation.image;
    match command {
        ControllerCommand::RegisterBroker(broker) => brokers::register(situation, broker),
        ControllerCommand::AdmitBroker { node } => brokers::admit(situation, *node),
        ControllerCommand::RemoveBroker {
            node,
            incarnation,
            removal,
        } => brokers::remove(situation, (*node, *incarnation), *removal),
        ControllerCommand::AlterGroup { group, configs } => {
            group_configs::alter(image, group, configs)
        }
        ControllerCommand::AlterBroker { node, configs } => {
            broker_configs::alter(image, *node, configs)
        }
        ControllerCommand::AlterTopicDefaults { configs } => {
            topic_defaults::alter(situation, configs)
        }
        ControllerCommand::SetVoterCount { wanted } => brokers::set_voter_count(situation, *wanted),
        ControllerCommand::CreateTopic {
            id,
            name,
            partitions,
            replication,
            configs,
            assignment,
        } => {
            let counts = (*partitions, *replication);
            create_topic(situation, *id, name, (counts, assignment), configs)
        }
        ControllerCommand::DeleteTopic { name, id } => {
            topic_changes::check_not_deleting(situation, name)?;
            let topic = find_topic(image, name)?;
            if id.is_some_and(|id| id != topic.id) {
                return Err(ControllerError::UnknownTopic { name: name.clone() });
            }
            internal_topics::check_deleted(name, &topic.configs)?;
            Ok((
                vec![MetadataRecord::TopicDeleted { id: topic.id }],
                ControllerReply::Done,
            ))
        }
        ControllerCommand::AlterTopic { name, configs } => {
            links::topics::check_config_changes(find_topic(image, name)?, configs)?;
            alter_topic(image, name, configs)
        }
        ControllerCommand::AddPartitions {
            name,
            total,
            assignment,
        } => {
            links::topics::check_partitions_added(find_topic(image, name)?)?;
            add_partitions(situation, name, *total, assignment)
        }
        ControllerCommand::SplitRegion {
            name,
            id,
            slot,
            phase,
        } => {
            let topic = image
                .topics
                .get(*id)
                .ok_or_else(|| ControllerError::UnknownTopic { name: name.clone() })?;

            links::topics::check_partitions_added(topic)?;
            splits::plan(topic, (*slot, *phase), || {
                check_total(image, 1)?;
                let replication = check_replication(
                    image,
                    name,
                    u32::try_from(topic.replication()).unwrap_or(u32::MAX),
                )?;
                let partitions = place(
                    image,
                    |node| situation.fitness(node),
                    situation.capacities(&topic.configs),
                    1,
                    replication,
                );
                check_capacity(situation, &partitions).map(|()| partitions)
            })
        }
        ControllerCommand::PlacePartition {
            name,
            index,
            replicas,
            witness,
            pinning,
        } => {
            let (mut records, reply) =
                reassignment::place(situation, name, *index, replicas, *witness)?;

            let topic = find_topic(image, name)?;
            records.extend(default_replication::end(topic, *index, replicas));

            // Cancelling a reassignment does not choose a preferred leader, so it pins nothing.
            let chosen = (!replicas.is_empty()).then_some(*index);
            records.extend(leader_balance::pin(
                image,
                topic.id,
                chosen.into_iter(),
                *pinning,
            ));

            Ok((records, reply))
        }
        ControllerCommand::ReportReplica(report) => rebuilds::rebuild(situation, *report),
        ControllerCommand::SettlePartition {
            id,
            index,
            voters,
            term,
            end,
            assignment_epoch,
        } => reassignment::settle(
            situation,
            (*id, *index),
            voters,
            (*term, *end),
            *assignment_epoch,
        ),
        ControllerCommand::RecoverPartition {
            name,
            index,
            survivor,
            term,
            assignment_epoch,
        } => recovery::recover_partition(
            situation,
            (name, *index),
            (*survivor, *term),
            *assignment_epoch,
        ),
        ControllerCommand::RecoverMetadata { lost } => {
            recovery::confirm_metadata_recovery(situation.image, lost)
        }
        ControllerCommand::AllocateProducerIds => {
            let id = image.next_producer;
            let next = ProducerId(id.get() + PRODUCER_IDS_BLOCK);
            Ok((
                vec![MetadataRecord::ProducerIds { next }],
                ControllerReply::ProducerId(id),
            ))
        }
        ControllerCommand::SnapshotMetadata => Ok((Vec::new(), ControllerReply::Done)),
        ControllerCommand::RaiseFeatureLevel { level } => feature_levels::raise(situation, *level),
        ControllerCommand::ChangeSchemas {
            expected_subjects: judged,
            change,
        } => schemas::plan(image, judged, change),
        ControllerCommand::UpdateBackups { expected, state } => {
            backups::update(situation.image, expected, state)
        }
        ControllerCommand::Balancer(command) => balancer::plan(situation, command),
        ControllerCommand::Link(command) => links::plan(situation, command),
        ControllerCommand::BindTable(binding) => access::plan_binding(image, binding),
        ControllerCommand::ChangeAccess(changes) => access::plan(image, changes),
        ControllerCommand::ConfirmMetadata => {
            Ok((Vec::new(), ControllerReply::Through(image.applied)))
        }
    }
}

/// The requested partition count and replication factor. `None` selects the default.
type Counts = (Option<u32>, Option<u32>);

pub(super) fn create_topic(
    situation: Situation<'_>,
    id: TopicId,
    name: &str,
    ((partitions, replication), assignment): (Counts, &[Vec<NodeId>]),
    configs: &BTreeMap<String, String>,
) -> Plan {
    let Situation {
        image, defaults, ..
    } = situation;
    check_topic_name(name).map_err(|reason| ControllerError::InvalidTopicName {
        name: name.to_owned(),
        reason,
    })?;

    topic_changes::check_not_deleting(situation, name)?;

    if let Some(topic) = image.topics.named(name) {
        if topic.id == id {
            // This is a retry of the request that created the topic, whose reply was lost.
            return Ok((Vec::new(), created(id, topic.partitions.len())));
        }
        return Err(ControllerError::TopicExists {
            name: name.to_owned(),
        });
    }

    if image.topics.get(id).is_some() {
        return Err(ControllerError::TopicExists {
            name: name.to_owned(),
        });
    }

    let mut configs = configs.clone();
    let default_replication = configs.remove_entry(DEFAULT_REPLICATION);
    let configs = &configs;

    let assigned = assign(image, assignment)?;
    let (partitions, replication) = match assigned.first() {
        Some(first) => (
            u32::try_from(assigned.len()).ok(),
            u32::try_from(first.replicas.len()).ok(),
        ),
        None => (partitions, replication),
    };

    let machine = machines::machine_of(configs);
    let count = partitions.unwrap_or(if tables::is_table(configs) || machine.is_some() {
        1
    } else {
        defaults.partitions
    });

    if count == 0 || count > limits::PARTITIONS_MAX {
        return Err(ControllerError::InvalidPartitions {
            asked: count,
            min: 1,
            max: limits::PARTITIONS_MAX,
        });
    }

    check_total(image, count)?;
    let configs = &machines::completed(configs, count)?;
    for replicas in assignment {
        check_machine(image, machine, replicas).map_err(invalid_assignment)?;
    }

    let replication = replication.unwrap_or(defaults.replication);
    if let Some(machine) = machine {
        check_machine_replication(image, machine, replication)?;
    }
    let replication = check_replication(image, name, replication)?;

    for (name, value) in configs {
        check_config(name, value)?;
    }

    let mut configs = tables::completed(configs, count)?;
    check_config_combination(&configs, replication)?;
    internal_topics::check_created(name, &configs)?;
    check_read_only(&configs, internal_topics::is_internal(name))?;

    let created = TopicImage::new(id, name.to_owned(), Vec::new(), configs.clone());
    tiers::check_topic(&created.with_defaults(&image.topic_defaults))?;

    let partitions = if assigned.is_empty() {
        // Cordoned brokers are chosen last, and enough other brokers have the machine.
        let fitness = |node| {
            if image.can_run(node, machine) {
                situation.fitness(node)
            } else {
                Fitness::Cordoned
            }
        };
        place(
            image,
            fitness,
            situation.capacities(&configs),
            count,
            replication,
        )
    } else {
        assigned
    };

    backups::check_bucket(image, &configs, &partitions)?;

    // Internal topics are exempt, because consumer groups cannot work without theirs.
    if !internal_topics::is_internal(name) {
        check_capacity(situation, &partitions)?;
    }

    if image.feature_level >= DEFAULT_REPLICATION_LEVEL && assignment.is_empty() {
        configs.extend(default_replication);
    }

    let record = MetadataRecord::TopicCreated {
        id,
        name: name.to_owned(),
        partitions,
        configs,
    };

    let pinned = leader_balance::pin(
        image,
        id,
        (0..).map(PartitionIndex).take(assignment.len()),
        Pinning::Pinned,
    );

    Ok((
        [record].into_iter().chain(pinned).collect(),
        ControllerReply::TopicCreated {
            id,
            partitions: count,
        },
    ))
}

pub(super) fn alter_topic(
    image: &MetadataImage,
    name: &str,
    changes: &BTreeMap<String, Option<String>>,
) -> Plan {
    let topic = find_topic(image, name)?;
    let mut configs = topic.stored_configs();
    for (name, value) in changes {
        match value {
            // A topic keeps its first fallback, even if a broker with another option resets the config.
            _ if fallback_of(name).is_some() && configs.contains_key(name) => {}
            Some(value) => {
                check_config(name, value)?;
                configs.insert(name.clone(), value.clone());
            }
            None if name == DEFAULT_REPLICATION => check_config_name(name)?,
            // A config that an older version accepted can be removed even if this version does not know it.
            None if configs.remove(name).is_none() => check_config_name(name)?,
            None => {}
        }
    }

    check_config_combination(&configs, topic.replication())?;
    internal_topics::check_altered(name, &configs)?;
    check_read_only(&configs, internal_topics::is_internal(name))?;
    tables::check_altered(&topic.configs, &configs)?;
    machines::check_altered(&topic.configs, &configs)?;
    at_most(
        "total number of configs set on the topic",
        configs.len(),
        limits::TOPIC_CONFIGS_MAX,
        "Reset some of them to their defaults",
    )?;

    let altered = TopicImage {
        link: topic.link.clone(),
        ..TopicImage::new(topic.id, name.to_owned(), Vec::new(), configs.clone())
    }
    .with_defaults(&image.topic_defaults);
    tiers::check_altered(topic, &altered)?;
    tiers::check_topic(&altered)?;

    if configs == topic.stored_configs() {
        return Ok((Vec::new(), ControllerReply::Done));
    }

    Ok((
        vec![MetadataRecord::TopicConfigured {
            id: topic.id,
            configs,
        }],
        ControllerReply::Done,
    ))
}

pub(super) fn add_partitions(
    situation: Situation<'_>,
    name: &str,
    total: u32,
    assignment: &[Vec<NodeId>],
) -> Plan {
    let Situation { image, .. } = situation;
    let topic = find_topic(image, name)?;
    let now = u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX);
    if total == now {
        return Ok((Vec::new(), ControllerReply::Done));
    }

    if total < now || total > limits::PARTITIONS_MAX {
        let min = now;
        let max = limits::PARTITIONS_MAX;
        return Err(ControllerError::InvalidPartitions {
            asked: total,
            min,
            max,
        });
    }

    internal_topics::check_partitions_added(name)?;
    tables::check_partitions(&topic.configs, total)?;
    machines::check_partitions(&topic.configs, total)?;
    check_total(image, total - now)?;

    let replication = check_replication(
        image,
        name,
        u32::try_from(topic.replication()).unwrap_or(u32::MAX),
    )?;
    let assigned = assign(image, assignment)?;
    let partitions = match assigned.first() {
        None => place(
            image,
            |node| situation.fitness(node),
            situation.capacities(&topic.configs),
            total - now,
            replication,
        ),
        Some(first) if first.replicas.len() != replication => {
            let why = format!(
                "each new partition must have the topic's replication factor, {replication}"
            );
            return Err(ControllerError::InvalidAssignment { why });
        }
        Some(_) if u32::try_from(assigned.len()) != Ok(total - now) => {
            let why = "the assignment must have exactly one replica list for each new partition"
                .to_owned();
            return Err(ControllerError::InvalidAssignment { why });
        }
        Some(_) => assigned,
    };

    backups::check_bucket(image, &topic.configs, &partitions)?;
    check_capacity(situation, &partitions)?;
    let added = MetadataRecord::PartitionsAdded {
        id: topic.id,
        partitions,
    };
    let chosen = (now..).map(PartitionIndex).take(assignment.len());
    let pinned = leader_balance::pin(image, topic.id, chosen, Pinning::Pinned);

    Ok((
        [added].into_iter().chain(pinned).collect(),
        ControllerReply::Done,
    ))
}

fn check_replication(
    image: &MetadataImage,
    topic: &str,
    asked: u32,
) -> Result<usize, ControllerError> {
    let replication = usize::try_from(asked).unwrap_or(usize::MAX);
    // Every replica votes, and Raft panics if there are more than `VOTERS_MAX` voters.
    at_most(
        "number of replicas of one partition",
        replication,
        limits::VOTERS_MAX,
        "Ask for fewer replicas",
    )?;

    // Consumer groups cannot work without their internal topic, so it may use cordoned brokers.
    let takes = |node: &&NodeId| internal_topics::is_internal(topic) || !is_cordoned(image, **node);
    let takers = image.brokers.keys().filter(takes).count();
    if replication == 0 || replication > takers {
        let brokers = u32::try_from(takers).unwrap_or(u32::MAX);
        return Err(ControllerError::InvalidReplication {
            asked,
            brokers,
            machine: None,
        });
    }

    Ok(replication)
}

fn check_total(image: &MetadataImage, more: u32) -> Result<(), ControllerError> {
    let total = image
        .topics
        .partition_count()
        .saturating_add(usize::try_from(more).unwrap_or(usize::MAX));
    at_most(
        "number of partitions in the cluster",
        total,
        CLUSTER_PARTITIONS_MAX,
        "Ask for fewer partitions, or delete unused topics",
    )
}

fn created(id: TopicId, partitions: usize) -> ControllerReply {
    ControllerReply::TopicCreated {
        id,
        partitions: u32::try_from(partitions).unwrap_or(u32::MAX),
    }
}
