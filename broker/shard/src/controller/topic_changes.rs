//! Tracks a topic's deletion or config change until a majority of each partition has applied it, and answers the
//! command only then. `shard/topic_changes.rs` has the replicas' side.

use super::situation::Situation;
use super::{Controller, answer};
use crate::image::{MetadataImage, TopicImage};
use crate::limits::{PARKED_COMMANDS_MAX, TOPIC_CHANGES_LEVEL};
use crate::types::{
    ChangeProgress, Condition, ControllerCommand, ControllerError, ControllerReply, Effect,
    RequestId,
};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use raftline_proto::ids::{Index, NodeId};
use raftline_proto::limits::METADATA_RECORDS_MAX;
use raftline_proto::metadata::MetadataRecord;
use raftline_proto::time::Monotonic;
use raftline_proto::topic_change::{ALL_TOPICS, ChangeStage, TopicChange};

/// A command that waits until its topic has no pending change.
#[derive(Debug)]
pub(crate) struct WaitingCommand {
    request: RequestId,
    topic: String,
    /// The last entry on which the outcome depends.
    index: Index,
    deadline: Monotonic,
    outcome: Result<ControllerReply, ControllerError>,
}

/// Returns the name under which the command's change is tracked, if the command has to wait for the partitions.
pub(super) fn tracked_topic(command: &ControllerCommand) -> Option<&str> {
    if let ControllerCommand::DeleteTopic { name, .. }
    | ControllerCommand::AlterTopic { name, .. } = command
    {
        Some(name)
    } else if let ControllerCommand::AlterTopicDefaults { .. } = command {
        Some(ALL_TOPICS)
    } else {
        None
    }
}

/// Starts to track the change that `records` make to `topic`. They must become the entry that follows `image`.
pub(super) fn track(image: &MetadataImage, topic: &str, records: &mut Vec<MetadataRecord>) {
    if records.is_empty() || image.feature_level < TOPIC_CHANGES_LEVEL {
        return;
    }

    let mut deleted_quorums = BTreeSet::new();
    for record in records.iter() {
        if let MetadataRecord::TopicDeleted { id } = record
            && let Some(deleted) = image.topics.get(*id)
        {
            deleted_quorums.extend(quorums(deleted));
        }
    }

    records.push(MetadataRecord::TopicChange(TopicChange {
        topic: topic.into(),
        index: image.applied.next(),
        stage: ChangeStage::Pending,
        deleted_quorums: deleted_quorums.into_iter().collect(),
    }));
}

/// Fails while an earlier topic with this name may still serve clients.
pub(super) fn check_not_deleting(
    situation: Situation<'_>,
    name: &str,
) -> Result<(), ControllerError> {
    match situation.image.topic_changes.pending(name) {
        Some(change) if change.is_deletion() => {
            Err(pending_error(situation.image, situation.conditions, change))
        }
        Some(_) | None => Ok(()),
    }
}

/// Returns the records that move changes to their next stage. Only changes through `committed` can have been applied.
pub(super) fn advance(situation: Situation<'_>, committed: Index) -> Vec<MetadataRecord> {
    let Situation {
        image, conditions, ..
    } = situation;
    let applied_everywhere = image
        .brokers
        .keys()
        .map(|node| {
            conditions
                .get(node)
                .map_or(Index::ZERO, |it| it.topic_changes.applied)
        })
        .min()
        .unwrap_or_default();

    let mut records = Vec::new();
    for change in image.topic_changes.iter() {
        let stage = if change.index > committed {
            continue;
        } else if change.index <= applied_everywhere {
            ChangeStage::Complete
        } else if change.stage == ChangeStage::InForce
            || blocking_brokers(image, conditions, change).next().is_some()
        {
            continue;
        } else if change.is_deletion() {
            ChangeStage::Complete
        } else {
            ChangeStage::InForce
        };

        records.push(MetadataRecord::TopicChange(TopicChange {
            topic: change.topic.clone(),
            index: change.index,
            stage,
            deleted_quorums: Vec::new(),
        }));
    }

    records.truncate(METADATA_RECORDS_MAX);
    records
}

/// Returns the brokers that keep a pending change from being in force. A broker can appear several times.
pub fn blocking_brokers<'a>(
    image: &'a MetadataImage,
    conditions: &'a BTreeMap<NodeId, Condition>,
    change: &'a TopicChange,
) -> impl Iterator<Item = NodeId> + 'a {
    let is_for_all = change.topic == ALL_TOPICS;
    let configured = image
        .topics
        .iter()
        .take(if is_for_all { usize::MAX } else { 0 })
        .chain(image.topics.named(&change.topic))
        .flat_map(|topic| quorums(topic));

    // A removed broker never serves again.
    let lacking =
        move |quorum: &[NodeId], has: fn(&ChangeProgress, Index) -> bool| -> Vec<NodeId> {
            let has_change = |node: &NodeId| {
                let reported = conditions.get(node);
                !image.brokers.contains_key(node)
                    || reported.is_some_and(|it| has(&it.topic_changes, change.index))
            };
            quorum
                .iter()
                .copied()
                .filter(|node| !has_change(node))
                .collect()
        };

    let all_quorums = change.deleted_quorums.iter().cloned().chain(configured);
    all_quorums.flat_map(move |quorum| {
        let not_applied = lacking(&quorum, |progress, index| progress.applied >= index);
        let not_confirmed = lacking(&quorum, ChangeProgress::confirms);

        if 2 * not_confirmed.len() < quorum.len() {
            Vec::new()
        } else {
            not_applied
        }
    })
}

impl Controller {
    /// Replies with `outcome` once the topic has no pending change, and all proposed entries have committed.
    pub(super) fn await_change<P>(
        &mut self,
        request: RequestId,
        topic: &str,
        deadline: Monotonic,
        outcome: Result<ControllerReply, ControllerError>,
        effects: &mut Vec<Effect<P>>,
    ) {
        // These commands have their own bound, so that they cannot keep other commands out.
        if self.waiting.len() >= PARKED_COMMANDS_MAX {
            return effects.push(answer(request, Err(ControllerError::OutcomeUnknown)));
        }

        self.waiting.push(WaitingCommand {
            request,
            topic: topic.into(),
            index: self.planned().map_or(Index::ZERO, |image| image.applied),
            deadline,
            outcome,
        });
    }

    /// Answers the commands whose change is in force, or whose deadline has passed.
    pub(super) fn answer_waiting<P>(
        &mut self,
        now: Monotonic,
        conditions: &BTreeMap<NodeId, Condition>,
        effects: &mut Vec<Effect<P>>,
    ) {
        let image = &self.image;
        self.waiting.retain(|waiting| {
            let is_committed = waiting.index <= image.applied;
            let outcome = match image.topic_changes.pending(&waiting.topic) {
                None if is_committed => waiting.outcome.clone(),
                _ if now < waiting.deadline => return true,
                Some(change) if is_committed => Err(pending_error(image, conditions, change)),
                Some(_) | None => Err(ControllerError::OutcomeUnknown),
            };

            effects.push(answer(waiting.request, outcome));
            false
        });
    }

    /// Fails the waiting commands that depend on the entry at index `from` or a later one.
    pub(super) fn refuse_waiting_from<P>(&mut self, from: Index, effects: &mut Vec<Effect<P>>) {
        for waiting in self.waiting.extract_if(.., |waiting| waiting.index >= from) {
            effects.push(answer(
                waiting.request,
                Err(ControllerError::OutcomeUnknown),
            ));
        }
    }

    pub(super) fn waiting_deadline(&self) -> Option<Monotonic> {
        self.waiting.iter().map(|waiting| waiting.deadline).min()
    }
}

/// Returns the error that describes a pending change.
#[must_use]
pub fn pending_error(
    image: &MetadataImage,
    conditions: &BTreeMap<NodeId, Condition>,
    change: &TopicChange,
) -> ControllerError {
    let mut brokers = BTreeSet::new();
    brokers.extend(blocking_brokers(image, conditions, change));

    ControllerError::ChangePending {
        topic: change.topic.clone(),
        is_deletion: change.is_deletion(),
        brokers: brokers.into_iter().collect(),
    }
}

fn quorums(topic: &TopicImage) -> impl Iterator<Item = Vec<NodeId>> + '_ {
    topic
        .partitions
        .iter()
        .flat_map(|partition| partition.quorums())
}
