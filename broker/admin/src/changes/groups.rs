//! Plans offset resets, deletions and config changes, for consumer groups and share groups alike.

use super::execution::Work;
use super::refusal::Refusal;
use super::selections::{self, Target};
use super::{DELETE, Planner, Step, access, config_effects, permissions, topics};
use crate::api_errors::groups::{check_name, check_not_share_group, creation_error, share_error};
use crate::api_errors::{self, display_name};
use crate::findings::wording::counted;
use crate::lag::{self, Place};
use raftline_collections::CollectOrdered;
use raftline_coordinators::consumer_groups::types::{
    CommitOffset, GroupRequest, OffsetCommit, OffsetDelete, TopicPartition,
};
use raftline_proto::access::{Operation, Resource};
use raftline_proto::api::{Error, ErrorCode};
use raftline_proto::management::change::Kind;
use raftline_proto::management::selection::Position;
use raftline_proto::management::{
    ChangeConfigs, DeleteGroup, Fault, OffsetChange, Outcome, ResetOffsets,
};
use raftline_proto::shares::Partition;
use raftline_services::cluster::configs::ConfigOwner;
use raftline_services::shares::PartitionStatus;
use raftline_shard::types::ControllerCommand;
use std::collections::{BTreeMap, BTreeSet};

/// A group's members and offsets, in the topics that the client may describe.
#[derive(Default)]
struct GroupState {
    has_members: bool,
    offsets: BTreeMap<Place, u64>,
    /// The progress of a share group.
    statuses: Vec<PartitionStatus>,
}

impl Planner<'_> {
    pub(super) async fn reset_offsets(
        &mut self,
        mut request: ResetOffsets,
    ) -> Result<Step, Refusal> {
        let state = self.state_before_reset(&request).await?;
        let group = request.group.clone();

        let own_topics: BTreeSet<&String> =
            state.offsets.keys().map(|(topic, _)| topic).collect_set();
        for selection in request
            .selections
            .iter_mut()
            .filter(|it| it.topics.is_empty())
        {
            for &topic in &own_topics {
                permissions::require(
                    self.call,
                    self.mode,
                    Operation::Read,
                    Resource::topic(topic),
                )?;
                selection.topics.push(topic.clone());
            }
        }

        let current = |target: &Target| {
            state
                .offsets
                .get(&(target.topic.name.clone(), target.partition))
                .copied()
        };
        let mut targets = self.select(&request.selections)?;
        targets.retain(|target| {
            !matches!(target.position, Position::Shift(_)) || current(target).is_some()
        });

        if targets.is_empty() {
            let text = format!(
                "group `{group}` has no offsets in the selected partitions, so there is nothing to shift or reset. \
                 Choose a topic and a position"
            );
            return Err(Refusal::new(Fault::NotFound, text));
        }

        self.locate(&mut targets).await?;
        let mut warnings = self.check_offsets(&targets)?;
        if state.has_members {
            warnings.push(
                "the group has members. Stop them first, or the reset will be refused".to_owned(),
            );
        }

        let change = |target: &Target| {
            target.change(current(target), target.offset(current(target).unwrap_or(0)))
        };
        let offsets: Vec<OffsetChange> = targets.iter().map(change).collect();
        request.selections = selections::normalized(&offsets);

        // A share group's offsets also move with retention, and its reset discards more than they show.
        let is_share = request.is_share;
        let seen: Vec<_> = targets
            .iter()
            .map(|it| (it.topic.id.to_string(), current(it).filter(|_| !is_share)))
            .collect();
        let work = if is_share {
            share_reset(&group, &targets, &offsets)
        } else {
            commit(&group, &offsets)
        };

        let object = format!(
            "the offsets of group {group} in {}",
            counted(offsets.len(), "partition")
        );
        let mut step = Step::new(
            Kind::ResetOffsets(request),
            ["Resets", "Reset"],
            &object,
            work,
        );

        if !is_share && offsets.iter().all(|change| change.from == Some(change.to)) {
            step.plan.set_outcome(Outcome::NothingToDo);
            step.plan.summary = format!("Group {group} already has these offsets.");
        }

        let reset: BTreeSet<_> = offsets
            .iter()
            .map(|it| (&it.topic, it.partition.cast_signed()))
            .collect_set();
        let lost = state
            .statuses
            .iter()
            .filter(|it| reset.contains(&(&it.topic, it.partition.index)));
        step.plan
            .losses
            .extend(lost_progress(&group, &lost.collect::<Vec<_>>()));

        step.plan.warnings = warnings;
        step.plan.offsets = offsets;
        Ok(step.seeing(&seen))
    }

    /// Describes the group to reset, which must exist unless it is meant to be new. A mistyped name would create one.
    async fn state_before_reset(&self, request: &ResetOffsets) -> Result<GroupState, Refusal> {
        if !request.is_share {
            check_not_share_group(self.call.broker, &request.group).await?;
        }

        match self.group_state(&request.group, request.is_share).await {
            Err(error) if error.code() != ErrorCode::GroupNotFound => Err(error.into()),
            Err(_) if request.is_new => {
                if request.is_share {
                    let shares = &self.call.broker.shares;
                    shares
                        .check_not_consumer_group(&request.group)
                        .await
                        .map_err(creation_error)?;
                }
                Ok(GroupState::default())
            }
            Err(error) => Err(Refusal::from(error).with_fault(Fault::UnknownGroup)),
            Ok(state) => Ok(state),
        }
    }

    /// Warns of each partition that lacks its offset. An offset that no selected partition has is probably mistyped.
    fn check_offsets(&self, targets: &[Target]) -> Result<Vec<String>, Refusal> {
        let mut warnings = Vec::new();

        for selected in targets.chunk_by(|one, other| one.selection == other.selection) {
            let first = &selected[0];
            let Position::Offset(offset) = first.position else {
                continue;
            };

            let lacking: Vec<_> = selected
                .iter()
                .filter(|target| target.offset(0) != offset)
                .collect();

            // Retention may have passed an offset since the plan was made.
            let was_deleted = self.is_confirmed && offset < first.log.start;

            if lacking.len() == selected.len() && !was_deleted {
                let text = format!(
                    "{first} has no offset {offset}: choose one from {} through {}",
                    first.log.start, first.log.end
                );
                return Err(api_errors::error(ErrorCode::OffsetOutOfRange, text).into());
            }

            for target in lacking {
                warnings.push(format!(
                    "{target} has no offset {offset}, so {} is used",
                    target.offset(0)
                ));
            }
        }

        Ok(warnings)
    }

    pub(super) async fn delete_group(&self, request: DeleteGroup) -> Result<Step, Refusal> {
        let group = request.group.clone();
        let mut state = self.group_state(&group, request.is_share).await?;
        let (noun, contents) = if request.is_share {
            ("share group", "progress")
        } else {
            ("group", "offsets")
        };
        let mut object = format!("{noun} {group}");

        if let Some(topic) = &request.topic {
            state.offsets.retain(|(name, _), _| name == topic);
            state.statuses.retain(|status| status.topic == *topic);
            object = format!("the {contents} of {object} in topic {topic}");

            if state.offsets.is_empty() {
                let text = format!(
                    "{noun} `{group}` has no {contents} in topic `{}`",
                    display_name(topic)
                );
                return Err(Refusal::new(Fault::NotFound, text));
            }
        }

        let work = match (request.is_share, request.topic.clone()) {
            (true, topic) => Work::DeleteShareGroup {
                group: group.clone(),
                topic,
            },
            (false, None) => Work::Group(GroupRequest::DeleteGroup {
                group: group.clone(),
            }),
            (false, Some(_)) => Work::Group(GroupRequest::OffsetDelete(OffsetDelete {
                group: group.clone(),
                partitions: state
                    .offsets
                    .keys()
                    .map(|(topic, partition)| topic_partition(topic, *partition))
                    .collect(),
            })),
        };

        let mut losses = Vec::from_iter(lost_progress(&group, &Vec::from_iter(&state.statuses)));
        if !request.is_share && !state.offsets.is_empty() {
            let partitions = counted(state.offsets.len(), "partition");
            losses.push(format!(
                "Group {group} will lose its committed offsets in {partitions}."
            ));
        }

        let is_whole = request.topic.is_none();
        let mut step = Step::new(Kind::DeleteGroup(request), DELETE, &object, work);
        step.plan.losses = losses;
        step.plan.partitions = state.offsets.len().try_into().unwrap_or(u32::MAX);

        if state.has_members && is_whole {
            step.plan.warnings.push(
                "the group has members. Stop them first, or the deletion will be refused"
                    .to_owned(),
            );
        }

        Ok(step.seeing(&Vec::from_iter(state.offsets.keys())))
    }

    pub(super) async fn alter_group(&self, mut request: ChangeConfigs) -> Result<Step, Refusal> {
        let broker = self.call.broker;
        let group = request.name.clone();
        let own = broker.cluster.configs_set(ConfigOwner::Group(&group));
        if own.is_empty() {
            access::check_name(&group).map_err(Refusal::invalid)?;
        }

        let mut warnings = config_effects::unit_warnings(&request.set);
        topics::remove_units(&mut request.set)?;

        let configs = topics::config_changes(&request)?;
        broker.cluster.dry_run(&ControllerCommand::AlterGroup {
            group: group.clone(),
            configs: configs.clone(),
        })?;

        let sets_start = request.set.contains_key(START);
        let age_max = request
            .set
            .get(AGE_MAX)
            .filter(|value| own.get(AGE_MAX) != Some(value));
        let mut losses = Vec::new();

        if (sets_start || age_max.is_some())
            && broker.admission.may(
                self.call.context,
                Operation::Describe,
                Resource::group(&group),
            )
            && let Ok(Ok(state)) =
                tokio::time::timeout(self.counting_time(), self.group_state(&group, true)).await
            && !state.offsets.is_empty()
        {
            if sets_start {
                warnings.push(format!(
                    "{START} does not affect the topics that the group already reads. To move it in those, reset its offsets"
                ));
            }

            let age_max = age_max.and_then(|value| value.parse().ok());
            losses.extend(
                age_max.and_then(|millis| self.expired_backlog(&group, &state.statuses, millis)),
            );
        }

        let work = Work::GroupConfigs {
            group: group.clone(),
            configs,
        };
        let mut step = topics::config_step(
            Kind::AlterGroup,
            request,
            &own,
            &format!("group {group}"),
            work,
        );
        step.plan.warnings = warnings;
        step.plan.losses = losses;
        Ok(step.seeing(&own))
    }

    /// Describes the waiting records on which a share group gives up at once, under a new age limit.
    fn expired_backlog(
        &self,
        group: &str,
        statuses: &[PartitionStatus],
        age_max_ms: u64,
    ) -> Option<String> {
        let now = self.call.broker.clock.now().wall;
        let has_expired = |status: &&PartitionStatus| {
            status
                .oldest_age(now)
                .is_some_and(|age| age.as_millis() > u128::from(age_max_ms))
        };

        let records: u64 = statuses
            .iter()
            .filter(has_expired)
            .filter_map(PartitionStatus::backlog)
            .sum();
        if records == 0 {
            return None;
        }

        Some(format!(
            "Share group {group} will give up on up to {} that are waiting now.",
            counted(records, "record")
        ))
    }

    async fn group_state(&self, group: &str, is_share: bool) -> Result<GroupState, Error> {
        let broker = self.call.broker;
        let is_visible = |topic: &str| broker.admission.may_see_topic(self.call.context, topic);
        let mut state = GroupState::default();
        check_name(group)?;

        if is_share {
            let description = broker.shares.describe(group).await.map_err(share_error)?;
            state.has_members = !description.members.is_empty();
            state.statuses = broker.shares.statuses(&description).await;
            state.statuses.retain(|status| is_visible(&status.topic));

            for status in &state.statuses {
                state.offsets.insert(
                    (status.topic.clone(), status.partition.index.cast_unsigned()),
                    status.start_offset(),
                );
            }
        } else {
            state.has_members = !lag::membership(broker, group).await?.members.is_empty();

            for (place, commit) in lag::commits(broker, group).await? {
                if is_visible(&place.0) && self.image.topics.named(&place.0).is_some() {
                    state.offsets.insert(place, commit.offset);
                }
            }
        }

        Ok(state)
    }
}

/// Describes the progress that a share group loses in some partitions, if it has any there.
fn lost_progress(group: &str, statuses: &[&PartitionStatus]) -> Option<String> {
    if statuses.is_empty() {
        return None;
    }

    let backlog: Option<u64> = statuses.iter().map(|status| status.backlog()).sum();
    let backlog = backlog.map_or_else(
        || "unknown".to_owned(),
        |records| counted(records, "record"),
    );
    let letters = match statuses
        .iter()
        .map(|status| u64::from(status.head.archiving))
        .sum()
    {
        0_u64 => String::new(),
        pending => format!(", and {} not yet written", counted(pending, "dead letter")),
    };

    Some(format!(
        "Share group {group} will lose its progress in {}{letters}. Its backlog there is {backlog}.",
        counted(statuses.len(), "partition")
    ))
}

fn share_reset(group: &str, targets: &[Target], offsets: &[OffsetChange]) -> Work {
    let start = |(target, change): (&Target, &OffsetChange)| {
        (
            Partition::new(target.topic.id, target.partition.cast_signed()),
            change.to,
        )
    };

    Work::ResetShareGroup {
        group: group.to_owned(),
        starts: targets.iter().zip(offsets).map(start).collect(),
    }
}

fn commit(group: &str, offsets: &[OffsetChange]) -> Work {
    let offset = |change: &OffsetChange| CommitOffset {
        topic_partition: topic_partition(&change.topic, change.partition),
        offset: change.to.cast_signed(),
        leader_epoch: -1,
        metadata: String::new(),
    };

    // Generation -1 marks a commit by a non-member.
    Work::Group(GroupRequest::OffsetCommit(OffsetCommit {
        group: group.to_owned(),
        member_id: String::new(),
        instance_id: None,
        generation: -1,
        retention_ms: None,
        offsets: offsets.iter().map(offset).collect(),
    }))
}

fn topic_partition(topic: &str, partition: u32) -> TopicPartition {
    TopicPartition {
        topic: topic.to_owned(),
        partition: partition.cast_signed(),
    }
}

const START: &str = "share.auto.offset.reset";
const AGE_MAX: &str = "raftline.record.age.max.ms";
