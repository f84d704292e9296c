//! Request validation that does not depend on group state: names, sizes and counts. Later code can rely on these
//! bounds.

use super::assignor::Assignor;
use super::limits::{
    ASSIGNED_PARTITIONS_MAX, ASSIGNED_TOPICS_MAX, GroupsConfig, LEAVING_MAX,
    LONG_SUBSCRIPTIONS_LEVEL, MEMBER_BYTES_MAX, MEMBERS_MAX, PROTOCOLS_MAX,
    REPEATED_PARTITIONS_MAX, REQUEST_PARTITIONS_MAX, SHORT_SUBSCRIPTION_TOPICS_MAX,
    SUBSCRIBED_TOPIC_BYTES, SUBSCRIPTION_BYTES_MAX,
};
use super::names::{check_group, check_member_id, check_name, check_optional_name};
use super::types::{
    ConsumerHeartbeat, GroupError, GroupRequest, Heartbeat, JoinGroup, LeaveGroup, OffsetCommit,
    SyncGroup, TopicPartition,
};
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use core::time::Duration;
use raftline_collections::CollectOrdered;
use raftline_proto::limits::TOPIC_NAME_BYTES_MAX;

/// Validates a request without looking at its group.
///
/// # Errors
/// The first violation, as the error to return to the client.
pub(super) fn check(request: &GroupRequest, config: &GroupsConfig) -> Result<(), GroupError> {
    match request {
        GroupRequest::Join(join) => check_join(join, config),
        GroupRequest::Sync(sync) => check_sync(sync),
        GroupRequest::Heartbeat(heartbeat) => check_heartbeat(heartbeat),
        GroupRequest::Leave(leave) => check_leave(leave),
        GroupRequest::OffsetCommit(commit) | GroupRequest::TransactionalCommit(commit, _) => {
            check_commit(commit)
        }
        GroupRequest::OffsetCopy(copy) => {
            check_name("group id", &copy.group).map_err(|_| GroupError::InvalidGroupId)?;
            check_partitions(copy.offsets.iter().map(|(new, _)| &new.topic_partition))
        }
        GroupRequest::OffsetFetch(fetch) => {
            check_fetch(fetch.partitions.as_deref().unwrap_or_default())
        }
        GroupRequest::OffsetDelete(delete) => {
            check_group(&delete.group)?;
            check_partitions(delete.partitions.iter())
        }
        GroupRequest::ConsumerDescribe { group } if group.is_empty() => {
            Err(GroupError::InvalidGroupId)
        }
        GroupRequest::DeleteGroup { .. }
        | GroupRequest::Describe { .. }
        | GroupRequest::List(_)
        | GroupRequest::Marker(_)
        | GroupRequest::PendingProducers
        | GroupRequest::HoldHeartbeat { .. }
        | GroupRequest::ConsumerDescribe { .. } => Ok(()),
        GroupRequest::ConsumerHeartbeat(beat) => check_consumer(beat, config),
    }
}

fn check_join(join: &JoinGroup, config: &GroupsConfig) -> Result<(), GroupError> {
    check_group(&join.group)?;
    check_member_id(&join.member_id)?;
    check_optional_name(
        "group instance id",
        "group.instance.id",
        join.instance_id.as_ref(),
    )?;
    check_name("client id", &join.client_id)?;
    check_name("client host", &join.client_host)?;
    check_name("protocol type", &join.protocol_type)?;

    let session = u64::try_from(join.session_timeout_ms).map(Duration::from_millis);
    let bounds = config.session_timeout_min..=config.session_timeout_max;
    if !session.is_ok_and(|session| bounds.contains(&session)) {
        return Err(GroupError::InvalidSessionTimeout);
    }

    if join.protocols.len() > PROTOCOLS_MAX {
        return Err(GroupError::InvalidRequest(
            "a member offers more than 32 protocols".into(),
        ));
    }

    let mut bytes = 0;
    for protocol in &join.protocols {
        check_name("protocol name", &protocol.name)?;
        bytes += protocol.name.len() + protocol.metadata.len();
    }

    if bytes > MEMBER_BYTES_MAX {
        return Err(GroupError::InvalidRequest(
            "a member's subscription is longer than 1 MiB".into(),
        ));
    }

    Ok(())
}

fn check_sync(sync: &SyncGroup) -> Result<(), GroupError> {
    check_group(&sync.group)?;
    if sync.assignments.len() > MEMBERS_MAX {
        return Err(GroupError::InvalidRequest(
            "the assignment lists more members than a group can have".into(),
        ));
    }
    Ok(())
}

fn check_heartbeat(heartbeat: &Heartbeat) -> Result<(), GroupError> {
    check_group(&heartbeat.group)
}

fn check_leave(leave: &LeaveGroup) -> Result<(), GroupError> {
    check_group(&leave.group)?;
    if leave.members.len() > LEAVING_MAX {
        return Err(GroupError::InvalidRequest(
            "the request lists more members than a group can have".into(),
        ));
    }
    Ok(())
}

fn check_commit(commit: &OffsetCommit) -> Result<(), GroupError> {
    // Kafka allows an empty group id for commits, for backward compatibility.
    check_name("group id", &commit.group).map_err(|_| GroupError::InvalidGroupId)?;
    check_partitions(commit.offsets.iter().map(|offset| &offset.topic_partition))
}

fn check_consumer(beat: &ConsumerHeartbeat, config: &GroupsConfig) -> Result<(), GroupError> {
    check_group(&beat.group)
        .map_err(|_| GroupError::InvalidRequest("the group id must have 1 to 1024 bytes".into()))?;
    check_member_id(&beat.member_id)?;
    check_optional_name(
        "group instance id",
        "group.instance.id",
        beat.instance_id.as_ref(),
    )?;

    check_optional_name("rack id", "client.rack", beat.rack_id.as_ref())?;
    check_name("client id", &beat.client_id)?;
    check_name("client host", &beat.client_host)?;
    check_subscription_size(beat.subscribed_topics.iter().flatten(), config)?;
    check_subscription(beat)?;

    if beat
        .server_assignor
        .as_ref()
        .is_some_and(|name| Assignor::find(name).is_none())
    {
        return Err(GroupError::UnsupportedAssignor);
    }

    match beat.member_epoch {
        0 => check_consumer_join(beat),
        _ if beat.member_id.is_empty() => Err(GroupError::InvalidRequest(
            "the client sent a heartbeat without its member id. This is a bug in the client library: \
             upgrade it"
                .into(),
        )),
        -2 if beat.instance_id.is_none() => Err(GroupError::InvalidRequest(
            "the client tried to leave as a static member, but sent no instance id. This is a bug in the \
             client library: upgrade it"
                .into(),
        )),
        epoch if epoch < -2 => Err(GroupError::InvalidRequest(
            "the client sent an invalid member epoch (less than -2). This is a bug in the client library: \
             upgrade it"
                .into(),
        )),
        _ => Ok(()),
    }
}

fn check_consumer_join(beat: &ConsumerHeartbeat) -> Result<(), GroupError> {
    // After unsubscribing during a rebalance, librdkafka can send only the changed fields, as if it were still a member.
    // Kafka's INVALID_REQUEST is fatal for that consumer, whereas this error makes it join with all fields.
    let is_incremental = beat.rebalance_timeout_ms < 0 && beat.owned.is_none();
    if is_incremental && !beat.member_id.is_empty() {
        return Err(GroupError::UnknownMemberId);
    }

    if beat.rebalance_timeout_ms < 0 {
        return Err(GroupError::InvalidRequest(
            "the client tried to join without a rebalance timeout (max.poll.interval.ms). This is a bug in \
             the client library: upgrade it"
                .into(),
        ));
    }

    if !beat
        .owned
        .as_ref()
        .is_some_and(|owned| owned.values().all(BTreeSet::is_empty))
    {
        return Err(GroupError::InvalidRequest(
            "the client tried to join without the required empty list of owned partitions. This is a bug in \
             the client library: upgrade it"
                .into(),
        ));
    }

    if beat.subscribed_topics.is_none() && beat.subscribed_regex.is_none() {
        return Err(GroupError::InvalidRequest(
            "a joining member must subscribe to topic names or a regular expression".into(),
        ));
    }

    Ok(())
}

/// Checks that the records of a member with this subscription fit a log entry, and that every broker can load them.
pub(super) fn check_subscription_size<'a>(
    topics: impl Iterator<Item = &'a String> + Clone,
    config: &GroupsConfig,
) -> Result<(), GroupError> {
    let count = topics.clone().count();
    let bytes = topics.map(String::len).sum::<usize>() + count * SUBSCRIBED_TOPIC_BYTES;

    let why = if bytes > SUBSCRIPTION_BYTES_MAX {
        format!(
            "their names take more than {} MiB. Divide them among several consumers",
            SUBSCRIPTION_BYTES_MAX >> 20
        )
    } else if count > SHORT_SUBSCRIPTION_TOPICS_MAX
        && config.feature_level() < LONG_SUBSCRIPTIONS_LEVEL
    {
        format!(
            "that needs feature level {LONG_SUBSCRIPTIONS_LEVEL}. Upgrade all brokers, then run `raftline cluster \
             upgrade finalize`"
        )
    } else {
        return Ok(());
    };

    Err(GroupError::InvalidRequest(
        format!("this consumer cannot subscribe to {count} topics: {why}").into(),
    ))
}

fn check_subscription(beat: &ConsumerHeartbeat) -> Result<(), GroupError> {
    let subscribed = beat.subscribed_topics.iter().flatten();
    let owned = beat.owned.iter().flatten();
    if owned.clone().count() > ASSIGNED_TOPICS_MAX {
        return Err(GroupError::InvalidRequest(
            "the client reports that it owns partitions of more topics than the broker ever \
             assigns. This is a bug in the client library: upgrade it"
                .into(),
        ));
    }

    if owned
        .clone()
        .any(|(_, partitions)| partitions.len() > ASSIGNED_PARTITIONS_MAX)
    {
        return Err(GroupError::InvalidRequest(
            "the client reports that it owns more than 200000 partitions of one topic, which no topic can \
             have. This is a bug in the client library: upgrade it"
                .into(),
        ));
    }

    let mut names = subscribed.chain(owned.map(|(name, _)| name));
    if names.any(|name| name.len() > TOPIC_NAME_BYTES_MAX) {
        return Err(GroupError::InvalidRequest(
            "a topic's name is longer than 249 bytes".into(),
        ));
    }

    Ok(())
}

fn check_fetch(partitions: &[TopicPartition]) -> Result<(), GroupError> {
    check_partitions(partitions.iter())?;

    // Each repetition copies the offset's metadata into the response.
    if partitions.len() > REPEATED_PARTITIONS_MAX {
        let distinct: BTreeSet<_> = partitions
            .iter()
            .map(|it| (&it.topic, it.partition))
            .collect_set();
        if partitions.len() - distinct.len() > REPEATED_PARTITIONS_MAX {
            return Err(GroupError::InvalidRequest(
                "the request repeats more than 10000 partitions".into(),
            ));
        }
    }

    Ok(())
}

fn check_partitions<'a>(
    mut partitions: impl ExactSizeIterator<Item = &'a TopicPartition>,
) -> Result<(), GroupError> {
    if partitions.len() > REQUEST_PARTITIONS_MAX {
        return Err(GroupError::InvalidRequest(
            "the request names more than 200000 partitions, which no cluster has".into(),
        ));
    }

    partitions.try_for_each(check_topic_name)
}

fn check_topic_name(partition: &TopicPartition) -> Result<(), GroupError> {
    if partition.topic.len() > TOPIC_NAME_BYTES_MAX {
        return Err(GroupError::InvalidRequest(
            "a topic's name is longer than 249 bytes".into(),
        ));
    }

    Ok(())
}
