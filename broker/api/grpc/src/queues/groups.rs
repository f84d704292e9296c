//! The heartbeats of share groups, and the requests of operators. The dispatcher has checked their permissions.

use super::share_error;
use crate::errors::{self, PartitionName};
use crate::find_topic;
use raftline_admin::api_errors::groups::creation_error;
use raftline_admin::table::Call;
use raftline_proto::api::{AdminReply, ConfigEntry, Error, ErrorCode};
use raftline_proto::queues as pb;
use raftline_proto::shares::{Code, Heartbeat, Partition, Subscription};
use raftline_services::cluster::configs::{ConfigChange, ConfigOwner};
use raftline_services::shares::GroupConfigError;
use raftline_shard::controller::group_configs::{GROUP_CONFIG_KEYS, known_keys};
use raftline_shard::topic_configs::effective;

pub(super) async fn heartbeat(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: pb::ShareGroupHeartbeatRequest,
) -> Result<pb::ShareGroupHeartbeatReply, Error> {
    let heartbeat = Heartbeat {
        member_id: request.member_id,
        member_epoch: request.member_epoch,
        subscription: Some(Subscription {
            topics: request.topics,
        })
        .filter(|it| !it.topics.is_empty()),
        rack: None,
        client_id: context.client_id.to_string(),
        client_host: context.host(),
        session_timeout_ms: 0,
        spread: None,
    };

    let membership = broker
        .shares
        .heartbeat(&request.group, heartbeat)
        .await
        .map_err(|failure| match (request.member_epoch, failure.code()) {
            (0, _) => creation_error(failure),
            (_, Code::GroupIdNotFound) => errors::error(ErrorCode::UnknownMember, failure.message),
            _ => share_error(failure),
        })?;

    let assignment = membership.assignment.map(|assignment| {
        let topics = assignment.topics.into_iter();
        let topics = topics.filter(|topic| broker.admission.may_see_topic(context, &topic.name));
        let topics = topics.map(|topic| pb::AssignedTopic {
            id: topic.id().to_string(),
            partitions: topic.partitions.cast_unsigned(),
            name: topic.name,
        });
        pb::Assignment {
            topics: topics.collect(),
        }
    });

    Ok(pb::ShareGroupHeartbeatReply {
        error: None,
        member_epoch: membership.member_epoch,
        heartbeat_interval_ms: membership
            .heartbeat_interval
            .as_millis()
            .try_into()
            .unwrap_or(u32::MAX),
        assignment,
    })
}

pub(super) async fn list(
    Call {
        broker, context, ..
    }: Call<'_>,
    _: pb::ListShareGroupsRequest,
) -> Result<pb::ListShareGroupsReply, Error> {
    let groups = broker.shares.list().await.map_err(share_error)?.into_iter();
    let groups = groups.filter(|listing| broker.admission.may_see_group(context, &listing.group));
    let groups = groups.map(|it| pb::ShareGroupListing {
        group: it.group,
        members: it.members,
    });

    let image = broker.view.image();
    let configured = image.group_configs.keys();
    let configured = configured.filter(|group| broker.admission.may_see_group(context, group));

    Ok(pb::ListShareGroupsReply {
        error: None,
        groups: groups.collect(),
        configured: configured.cloned().collect(),
    })
}

pub(super) async fn describe(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: pb::DescribeShareGroupRequest,
) -> Result<pb::DescribeShareGroupReply, Error> {
    let description = broker.shares.describe(&request.group).await;
    let description = description.map_err(share_error)?;
    let statuses = broker.shares.statuses(&description).await;
    let now = broker.clock.now().wall;
    let is_shown = |topic: &str| broker.admission.may_see_topic(context, topic);
    let members = description.members.into_iter().map(|described| {
        let member = described.member.unwrap_or_default();
        pb::ShareGroupMember {
            member_id: described.id,
            client_id: member.client_id,
            client_host: member.client_host,
            topics: member
                .topics
                .into_iter()
                .filter(|topic| is_shown(topic))
                .collect(),
        }
    });

    let partitions = statuses
        .into_iter()
        .filter(|status| is_shown(&status.topic))
        .map(|status| pb::ShareGroupPartition {
            partition: status.partition.index.cast_unsigned(),
            start_offset: status.start_offset(),
            backlog: status.backlog(),
            in_flight: status.head.acquired,
            delayed: status.head.delayed,
            pending_dead_letters: status.head.archiving,
            oldest_age_ms: status
                .oldest_age(now)
                .and_then(|age| age.as_millis().try_into().ok()),
            topic: status.topic,
        });

    Ok(pb::DescribeShareGroupReply {
        error: None,
        members: members.collect(),
        partitions: partitions.collect(),
    })
}

pub(super) async fn reset(
    Call { broker, .. }: Call<'_>,
    request: pb::ResetShareGroupRequest,
) -> Result<AdminReply, Error> {
    let invalid = |why: &str| errors::error(ErrorCode::InvalidRequest, why);
    let mut starts = Vec::with_capacity(request.offsets.len());
    for pb::StartOffset {
        topic: name,
        partition,
        offset,
    } in &request.offsets
    {
        let topic = find_topic(broker, name)?;
        if *partition as usize >= topic.partitions.len() {
            let place = PartitionName {
                topic: name,
                partition: *partition,
            };
            return Err(errors::unknown_partition(place, topic.partitions.len()));
        }

        i64::try_from(*offset)
            .map_err(|_| invalid("a start offset exceeds the maximum of 2^63 - 1"))?;
        starts.push((Partition::new(topic.id, partition.cast_signed()), *offset));
    }

    // Without offsets, this only creates the group, which `raftline share create` relies on.
    let reset = broker.shares.reset(&request.group, &starts).await;
    reset.map_err(creation_error)?;
    Ok(AdminReply::default())
}

pub(super) async fn delete_offsets(
    Call { broker, .. }: Call<'_>,
    request: pb::DeleteShareGroupOffsetsRequest,
) -> Result<AdminReply, Error> {
    for name in &request.topics {
        find_topic(broker, name)?;
    }

    let deletion = broker
        .shares
        .delete_offsets(&request.group, &request.topics);
    deletion.await.map_err(share_error)?;
    Ok(AdminReply::default())
}

pub(super) async fn delete(
    Call { broker, .. }: Call<'_>,
    request: pb::DeleteShareGroupRequest,
) -> Result<AdminReply, Error> {
    let deleted = broker.shares.delete(&request.group).await;
    deleted.map_err(share_error)?;
    Ok(AdminReply::default())
}

pub(super) async fn describe_configs(
    Call { broker, .. }: Call<'_>,
    pb::DescribeGroupConfigsRequest { group }: pb::DescribeGroupConfigsRequest,
) -> pb::DescribeGroupConfigsReply {
    let set = broker.cluster.configs_set(ConfigOwner::Group(&group));
    let keys =
        known_keys().filter(|key| GROUP_CONFIG_KEYS.contains(key) || set.contains_key(key.name));
    let configs = keys.map(|key| ConfigEntry {
        name: key.name.to_owned(),
        value: effective(key, &set, 1),
        default_value: key.default_for(&set, 1),
        is_default: !set.contains_key(key.name),
        documentation: key.documentation.to_owned(),
    });

    pb::DescribeGroupConfigsReply {
        error: None,
        configs: configs.collect(),
    }
}

pub(super) async fn alter_configs(
    Call {
        broker, context, ..
    }: Call<'_>,
    pb::AlterGroupConfigsRequest { group, set, reset }: pb::AlterGroupConfigsRequest,
) -> Result<AdminReply, Error> {
    let set = set
        .into_iter()
        .map(|(name, value)| (name, ConfigChange::Set(value)));
    let changes = set
        .chain(reset.into_iter().map(|name| (name, ConfigChange::Reset)))
        .collect();
    let altered = broker
        .shares
        .alter_configs(context, &group, changes, false)
        .await;

    altered.map_err(|error| match error {
        GroupConfigError::Denied(denial) => errors::not_authorized(denial),
        GroupConfigError::Refused(why) => errors::no_topic(&group, why),
    })?;
    Ok(AdminReply::default())
}
