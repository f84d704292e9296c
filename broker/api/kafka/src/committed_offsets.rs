//! Committed offsets of consumer groups: OffsetCommit, OffsetFetch and OffsetDelete.

use super::call::Call;
use super::errors::OK;
use super::groups::{ask_audited, owned, unexpected};
use super::listener::{ListenerState, text};
use super::metadata;
use super::request_lists::distinct;
use raftline_coordinators::consumer_groups::types::{
    CommitOffset, FetchedOffset, GroupError, GroupRequest, GroupResponse, OffsetCommit,
    OffsetDelete, OffsetFetch, TopicPartition,
};
use raftline_kafka::error::ErrorCode;
use raftline_kafka::kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use raftline_kafka::kafka_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use raftline_kafka::kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use raftline_kafka::kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use raftline_kafka::kafka_protocol::messages::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse,
    OffsetFetchRequest, OffsetFetchResponse, TopicName,
};
use raftline_kafka::topic_ids::OFFSET_IDS_FROM;
use raftline_kafka::uuid::Uuid;
use raftline_proto::access::Operation;
use raftline_proto::ids::TopicId;
use raftline_services::groups::GroupReader;
use raftline_shard::image::MetadataImage;
use std::collections::{HashMap, HashSet, VecDeque};

/// Handles OffsetCommit. Responds once the offsets are committed in the log, like any record.
pub(crate) async fn commit(
    listener: &ListenerState,
    call: &Call,
    mut request: OffsetCommitRequest,
) -> OffsetCommitResponse {
    let group = request.group_id.to_string();
    let has_ids = call.version() >= OFFSET_IDS_FROM;
    let topics = request
        .topics
        .iter_mut()
        .map(|topic| (&mut topic.name, has_ids.then_some(topic.topic_id)));
    let rejected = resolve_topics(listener, call, topics);

    let offsets = request
        .topics
        .iter()
        .filter(|topic| !rejected.contains_key(&topic.name))
        .flat_map(|topic| {
            topic.partitions.iter().map(|partition| CommitOffset {
                topic_partition: topic_partition(&topic.name, partition.partition_index),
                offset: partition.committed_offset,
                leader_epoch: partition.committed_leader_epoch,
                metadata: owned(partition.committed_metadata.as_ref()).unwrap_or_default(),
            })
        });

    let asked = OffsetCommit {
        group: group.clone(),
        member_id: request.member_id.to_string(),
        instance_id: owned(request.group_instance_id.as_ref()),
        generation: request.generation_id_or_member_epoch,
        retention_ms: (request.retention_time_ms != DEFAULT_RETENTION)
            .then_some(request.retention_time_ms),
        offsets: offsets.collect(),
    };
    let answer = if listener.broker.shares.conflicts_with(&asked).await {
        Err(GroupError::GroupIdNotFound)
    } else {
        match listener.groups.ask(GroupRequest::OffsetCommit(asked)).await {
            Err(GroupError::GroupIdNotFound) if call.version() < UNKNOWN_GROUP_FROM => {
                Err(GroupError::IllegalGeneration)
            }
            answer => answer,
        }
    };

    // Until this broker has all the metadata, it cannot claim that a partition is unknown.
    let is_refused = answer.is_err()
        && !listener
            .broker
            .view
            .may_lack_topics(listener.broker.identity.node());

    let mut codes = codes(answer);
    let topics = request.topics.into_iter().map(|topic| {
        // An error for the whole request applies only to the partitions that exist.
        let known = if is_refused {
            listener.broker.cluster.topic(&topic.name)
        } else {
            None
        };
        let known = known.map_or(0, |topic| topic.partitions.len());
        let partitions = topic.partitions.iter().map(|partition| {
            let is_there = usize::try_from(partition.partition_index).is_ok_and(|at| at < known);
            let code = if let Some(code) = rejected.get(&topic.name) {
                *code
            } else if is_refused && !is_there {
                GroupError::UnknownTopicOrPartition.code()
            } else {
                codes.next()
            };
            OffsetCommitResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(code)
        });
        let partitions = partitions.collect();

        OffsetCommitResponseTopic::default()
            .with_topic_id(topic.topic_id)
            .with_name(topic.name)
            .with_partitions(partitions)
    });
    let topics = topics.collect();

    OffsetCommitResponse::default().with_topics(topics)
}

/// Handles OffsetDelete.
pub(crate) async fn delete(
    listener: &ListenerState,
    call: &Call,
    request: OffsetDeleteRequest,
) -> OffsetDeleteResponse {
    let group = request.group_id.to_string();
    let denied = denied(
        listener,
        call,
        request.topics.iter().map(|topic| &topic.name),
    );
    let partitions = request
        .topics
        .iter()
        .filter(|topic| !denied.contains(&topic.name))
        .flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(|partition| topic_partition(&topic.name, partition.partition_index))
        });

    let asked = OffsetDelete {
        group: group.clone(),
        partitions: partitions.collect(),
    };
    let answer = ask_audited(listener, GroupRequest::OffsetDelete(asked)).await;
    if let Err(error) = &answer {
        return OffsetDeleteResponse::default().with_error_code(error.code());
    }

    let mut codes = codes(answer);
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            OffsetDeleteResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(if denied.contains(&topic.name) {
                    DENIED
                } else {
                    codes.next()
                })
        });
        let partitions = partitions.collect();

        OffsetDeleteResponseTopic::default()
            .with_name(topic.name)
            .with_partitions(partitions)
    });
    let topics = topics.collect();

    OffsetDeleteResponse::default().with_topics(topics)
}

/// Fills in the name of each topic of a commit that has an id. Returns the error codes of the topics whose offsets must
/// not be committed. An unknown id keeps the empty name, which no topic has.
pub(crate) fn resolve_topics<'a>(
    listener: &ListenerState,
    call: &Call,
    topics: impl Iterator<Item = (&'a mut TopicName, Option<Uuid>)>,
) -> HashMap<TopicName, i16> {
    let image = listener.broker.view.image();
    let mut rejected = HashMap::new();

    for (name, id) in topics {
        if let Some(id) = id {
            *name = name_of(&image, id).unwrap_or_default();
        }

        if id.is_some() && name.is_empty() {
            let error = listener.missing(
                ErrorCode::UnknownTopicId,
                ErrorCode::CoordinatorLoadInProgress,
            );
            rejected.insert(name.clone(), error.code());
        } else if listener.require_topic(call, Operation::Read, name).is_err() {
            rejected.insert(name.clone(), DENIED);
        }
    }

    rejected
}

fn name_of(image: &MetadataImage, id: Uuid) -> Option<TopicName> {
    let topic = image.topics.get(TopicId(id.as_u128()))?;
    Some(TopicName(text(topic.name.as_str())))
}

/// Returns the topics whose offsets the client may not change.
fn denied<'a>(
    listener: &ListenerState,
    call: &Call,
    topics: impl Iterator<Item = &'a TopicName>,
) -> HashSet<TopicName> {
    topics
        .filter(|name| listener.require_topic(call, Operation::Read, name).is_err())
        .cloned()
        .collect()
}

pub(crate) fn topic_partition(topic: &TopicName, partition: i32) -> TopicPartition {
    TopicPartition {
        topic: topic.to_string(),
        partition,
    }
}

/// The error code of each partition of a request, in request order.
pub(crate) struct Codes {
    each: VecDeque<i16>,
    /// The code for every partition, if the whole request failed.
    all: i16,
}

impl Codes {
    /// Returns the same code for every partition.
    pub(crate) const fn all(code: i16) -> Self {
        Self {
            each: VecDeque::new(),
            all: code,
        }
    }

    pub(crate) fn next(&mut self) -> i16 {
        self.each.pop_front().unwrap_or(self.all)
    }
}

pub(crate) fn codes(answer: Result<GroupResponse, GroupError>) -> Codes {
    match answer {
        Ok(GroupResponse::Partitions(outcomes)) => {
            let each = outcomes
                .into_iter()
                .map(|outcome| outcome.error.map_or(OK, |error| error.code()));
            Codes {
                each: each.collect(),
                all: OK,
            }
        }
        Ok(other) => Codes::all(unexpected(&other)),
        Err(error) => Codes::all(error.code()),
    }
}

/// Handles OffsetFetch, for one group or, from version 8, for several.
pub(crate) async fn fetch(
    listener: &ListenerState,
    call: &Call,
    request: OffsetFetchRequest,
) -> OffsetFetchResponse {
    let names = request.groups.iter().map(|group| group.group_id.as_str());
    let reader = &listener.groups.reader(names).await;

    let version = call.version();
    if version >= GROUPS_FROM {
        let key = |group: &OffsetFetchRequestGroup| {
            let topics = group.topics.iter().flatten();
            let topics: Vec<_> = topics
                .map(|topic| {
                    (
                        topic.name.clone(),
                        topic.topic_id,
                        topic.partition_indexes.clone(),
                    )
                })
                .collect();
            (group.group_id.clone(), group.topics.is_some(), topics)
        };

        let slots = &listener.broker.lists;
        let require_stable = request.require_stable;
        let items = distinct(request.groups, key).into_iter().map(|group| {
            slots.item(group.group_id.clone(), async move {
                if version >= OFFSET_IDS_FROM {
                    fetch_by_ids(listener, call, reader, group, require_stable).await
                } else {
                    fetch_by_names(listener, call, reader, group, require_stable).await
                }
            })
        });

        let groups = call.push_descriptions(slots, items).await;
        return OffsetFetchResponse::default().with_groups(groups);
    }

    let topics = request.topics.map(|topics| {
        topics
            .into_iter()
            .map(|topic| (topic.name, topic.partition_indexes))
            .collect::<Vec<_>>()
    });
    let asked = OffsetFetch {
        group: request.group_id.to_string(),
        member_id: None,
        member_epoch: -1,
        require_stable: request.require_stable,
        partitions: topics.as_ref().map(|topics| topic_partitions(topics)),
    };

    let response = OffsetFetchResponse::default();
    match fetch_group_offsets(listener, call, reader, asked).await {
        Ok(offsets) => {
            let topics = offsets.into_iter().map(|(name, partitions)| {
                let partitions = partitions.into_iter().map(|(found, code)| {
                    let epoch = if version >= EPOCHS_FROM {
                        found.leader_epoch
                    } else {
                        -1
                    };

                    OffsetFetchResponsePartition::default()
                        .with_partition_index(found.topic_partition.partition)
                        .with_error_code(code)
                        .with_committed_offset(found.offset)
                        .with_committed_leader_epoch(epoch)
                        .with_metadata(Some(text(found.metadata)))
                });

                OffsetFetchResponseTopic::default()
                    .with_name(name)
                    .with_partitions(partitions.collect())
            });
            response.with_topics(topics.collect())
        }
        Err(error) if version >= ERROR_FROM => response.with_error_code(error),
        // Version 1 has no top-level error code, so each partition carries the error.
        Err(error) => {
            let refused = topics
                .unwrap_or_default()
                .into_iter()
                .map(|(name, partitions)| {
                    let partitions = partitions.into_iter().map(|partition| {
                        OffsetFetchResponsePartition::default()
                            .with_partition_index(partition)
                            .with_committed_offset(-1)
                            .with_metadata(Some(text("")))
                            .with_error_code(error)
                    });
                    OffsetFetchResponseTopic::default()
                        .with_name(name)
                        .with_partitions(partitions.collect())
                });

            response.with_topics(refused.collect())
        }
    }
}

async fn fetch_by_names(
    listener: &ListenerState,
    call: &Call,
    reader: &GroupReader<'_>,
    group: OffsetFetchRequestGroup,
    require_stable: bool,
) -> OffsetFetchResponseGroup {
    let partitions = group.topics.map(|topics| {
        let topics = topics
            .into_iter()
            .map(|topic| (topic.name, topic.partition_indexes));
        topics.collect::<Vec<_>>()
    });
    let asked = OffsetFetch {
        group: group.group_id.to_string(),
        member_id: owned(group.member_id.as_ref()),
        member_epoch: group.member_epoch,
        require_stable,
        partitions: partitions.map(|topics| topic_partitions(&topics)),
    };

    let response = OffsetFetchResponseGroup::default().with_group_id(group.group_id);
    match fetch_group_offsets(listener, call, reader, asked).await {
        Ok(offsets) => {
            let topics = offsets.into_iter().map(|(name, partitions)| {
                let partitions = partitions.into_iter().map(|(found, code)| {
                    OffsetFetchResponsePartitions::default()
                        .with_partition_index(found.topic_partition.partition)
                        .with_error_code(code)
                        .with_committed_offset(found.offset)
                        .with_committed_leader_epoch(found.leader_epoch)
                        .with_metadata(Some(text(found.metadata)))
                });
                OffsetFetchResponseTopics::default()
                    .with_name(name)
                    .with_partitions(partitions.collect())
            });
            response.with_topics(topics.collect())
        }
        Err(error) => response.with_error_code(error),
    }
}

async fn fetch_by_ids(
    listener: &ListenerState,
    call: &Call,
    reader: &GroupReader<'_>,
    mut group: OffsetFetchRequestGroup,
    require_stable: bool,
) -> OffsetFetchResponseGroup {
    let broker = &listener.broker;
    if broker.view.may_lack_topics(broker.identity.node()) {
        return OffsetFetchResponseGroup::default()
            .with_group_id(group.group_id)
            .with_error_code(ErrorCode::CoordinatorLoadInProgress.code());
    }

    let image = broker.view.image();
    let mut unknown = Vec::new();
    if let Some(topics) = &mut group.topics {
        for topic in std::mem::take(topics) {
            match name_of(&image, topic.topic_id) {
                Some(name) => topics.push(topic.with_name(name)),
                None => unknown.push(unknown_topic(topic.topic_id, &topic.partition_indexes)),
            }
        }
    }

    let mut response = fetch_by_names(listener, call, reader, group, require_stable).await;
    for topic in std::mem::take(&mut response.topics) {
        // As in Kafka, a request for all offsets omits those of topics that no longer exist.
        if let Some(known) = image.topics.named(&topic.name) {
            response
                .topics
                .push(topic.with_topic_id(metadata::uuid(known.id)));
        }
    }

    if response.error_code == OK {
        response.topics.extend(unknown);
    }
    response
}

fn unknown_topic(id: Uuid, partitions: &[i32]) -> OffsetFetchResponseTopics {
    let partitions = partitions.iter().map(|index| {
        OffsetFetchResponsePartitions::default()
            .with_partition_index(*index)
            .with_committed_offset(-1)
            .with_error_code(ErrorCode::UnknownTopicId.code())
    });

    OffsetFetchResponseTopics::default()
        .with_topic_id(id)
        .with_partitions(partitions.collect())
}

fn topic_partitions(topics: &[(TopicName, Vec<i32>)]) -> Vec<TopicPartition> {
    let all = topics.iter().flat_map(|(name, partitions)| {
        partitions
            .iter()
            .map(|partition| topic_partition(name, *partition))
    });
    all.collect()
}

/// Fetches a group's offsets, each with an error code. A topic that the client may not describe gets an error if the
/// request names it, and is otherwise omitted.
async fn fetch_group_offsets(
    listener: &ListenerState,
    call: &Call,
    reader: &GroupReader<'_>,
    asked: OffsetFetch,
) -> Result<Vec<TopicOffsets>, i16> {
    listener.require_group(call, Operation::Describe, &asked.group)?;
    let is_of_all = asked.partitions.is_none();

    let deadline = call.arrived + crate::limits::OFFSET_FETCH_FORWARD_WAIT;
    let router = &listener.broker.group_router;
    let offsets = match router.fetch_offsets_anywhere(reader, asked, deadline).await {
        Ok(GroupResponse::Offsets(offsets)) => offsets,
        Ok(other) => return Err(unexpected(&other)),
        Err(error) => return Err(error.code()),
    };

    let admission = &listener.broker.admission;
    let mut topics = by_topic(offsets);
    if is_of_all {
        topics.retain(|(topic, _)| admission.may_see_topic(&call.context, topic));
        return Ok(topics);
    }

    for (topic, partitions) in &mut topics {
        if listener
            .require_topic(call, Operation::Describe, topic)
            .is_ok()
        {
            continue;
        }

        for (found, code) in partitions {
            found.offset = -1;
            found.leader_epoch = -1;
            found.metadata.clear();
            *code = DENIED;
        }
    }
    Ok(topics)
}

/// A topic, and the offset and error code of each of its partitions.
type TopicOffsets = (TopicName, Vec<(FetchedOffset, i16)>);

/// Groups consecutive partitions of the same topic.
fn by_topic(offsets: Vec<FetchedOffset>) -> Vec<TopicOffsets> {
    let mut topics: Vec<TopicOffsets> = Vec::new();
    for found in offsets {
        let code = if found.is_unstable {
            ErrorCode::UnstableOffsetCommit.code()
        } else {
            OK
        };

        let name = &found.topic_partition.topic;
        match topics.last_mut() {
            Some((topic, partitions)) if topic.as_str() == name => partitions.push((found, code)),
            _ => topics.push((TopicName(text(name.as_str())), vec![(found, code)])),
        }
    }

    topics
}

const DENIED: i16 = ErrorCode::TopicAuthorizationFailed.code();
/// The retention time of a commit that chooses none.
const DEFAULT_RETENTION: i64 = -1;
const ERROR_FROM: i16 = 2;
const EPOCHS_FROM: i16 = 5;
const GROUPS_FROM: i16 = 8;
/// The first version of OffsetCommit whose clients know `GROUP_ID_NOT_FOUND`.
const UNKNOWN_GROUP_FROM: i16 = 9;
