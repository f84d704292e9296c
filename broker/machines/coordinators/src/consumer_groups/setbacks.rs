//! Keeps committed offsets valid when their partitions are set back, deleted or recreated
//! (docs/internals/setbacks.md).
//!
//! Every read of an offset corrects it, so no response depends on the progress of the leader's *review*. The review
//! removes the members that may have read lost records, and then stores the corrected offsets in small steps.

use super::Groups;
use super::leader::LeaderContext;
use super::limits::{REVIEW_PAUSE, REVIEWED_OFFSETS_MAX, ROLLBACK_RETRY_DELAY};
use super::offsets::offset_record;
use super::record::OffsetValue;
use super::store::OffsetKey;
use super::types::GroupOutput;
use alloc::borrow::Cow;
use alloc::vec::Vec;
use raftline_machines::history::{LogFate, TopicHistory};
use raftline_proto::metadata::HistoryStamp;
use raftline_proto::time::{Monotonic, Now};

/// The next step of an unfinished review.
#[derive(Clone, Copy, Debug)]
pub(super) struct Review {
    pub at: Monotonic,
    /// Whether the log has rejected an append, which may have held the removal of members.
    was_rolled_back: bool,
}

impl Groups {
    /// Starts a review, if this replica leads.
    pub(super) fn begin_review(&mut self, now: Now, outputs: &mut Vec<GroupOutput>) {
        if let Some(mut leading) = self.leader_context(now, outputs) {
            leading.remove_outdated_members();
        }
        self.continue_review(now, outputs);
    }

    /// Stores the next corrections, and schedules another step unless all are committed.
    pub(super) fn continue_review(&mut self, now: Now, outputs: &mut Vec<GroupOutput>) {
        let has_more = self
            .leader_context(now, outputs)
            .is_some_and(|mut leading| leading.store_corrections());

        if let Some(lead) = &mut self.lead {
            lead.review = has_more.then_some(Review {
                at: now.monotonic + REVIEW_PAUSE,
                was_rolled_back: false,
            });
        }
    }

    /// Makes an unfinished review start again later, because its records were rolled back.
    pub(super) fn postpone_review(&mut self, now: Now) {
        if let Some(review) = self.lead.as_mut().and_then(|lead| lead.review.as_mut()) {
            review.at = now.monotonic + ROLLBACK_RETRY_DELAY;
            review.was_rolled_back = true;
        }
    }

    pub(super) fn tick_review(&mut self, now: Now, outputs: &mut Vec<GroupOutput>) {
        let review = self.lead.as_ref().and_then(|lead| lead.review);
        match review.filter(|review| review.at <= now.monotonic) {
            Some(review) if review.was_rolled_back => self.begin_review(now, outputs),
            Some(_) => self.continue_review(now, outputs),
            None => {}
        }
    }
}

impl LeaderContext<'_> {
    /// Returns the stamp for an offset that is committed now.
    pub(super) fn stamp_for(&self, (topic, partition): &OffsetKey) -> Option<HistoryStamp> {
        let topic = self.history.named(topic);

        // A broker that has just started may still know an earlier topic with this name. The review adds the stamp
        // later, unless the offset needs it now to escape a known setback.
        if self.topics.is_none() && topic.fate(*partition, None) == LogFate::Intact {
            return None;
        }

        topic.stamp(*partition)
    }

    /// Empties the groups that read a partition before it was set back. A member's position may lie in the lost part,
    /// and it would skip the new records there. When it joins again, it fetches the corrected offset.
    fn remove_outdated_members(&mut self) {
        for (group, offsets) in &self.store.offsets {
            let is_outdated = offsets.after(None).any(|(topic, mut partitions)| {
                let topic = self.history.named(topic);
                partitions.any(|(index, value)| {
                    matches!(topic.fate(*index, value.stamp), LogFate::SetBack { .. })
                })
            });

            if is_outdated {
                self.remove_members(group);
            }
        }
    }

    /// Appends the corrections of some offsets, and stamps those that have no stamp. Returns false if no committed
    /// offset needs either.
    fn store_corrections(&mut self) -> bool {
        let mut records = Vec::new();
        let mut has_more = false;

        'groups: for (group, offsets) in &self.store.offsets {
            for (name, partitions) in offsets.after(None) {
                let topic = self.history.named(name);
                for (&partition, stored) in partitions {
                    let stamp = topic.stamp(partition);
                    let lacks_stamp =
                        stored.stamp.is_none() && stamp.is_some() && self.topics.is_some();
                    if !lacks_stamp && topic.fate(partition, stored.stamp) == LogFate::Intact {
                        continue;
                    }

                    has_more = true;
                    let key = (name.clone(), partition);
                    if self.turn.log.is_pending(group, &key) {
                        continue;
                    }

                    let value = corrected(topic, partition, stored).map(|value| OffsetValue {
                        stamp,
                        ..value.into_owned()
                    });
                    records.push(offset_record(group, key, value));
                    if records.len() == REVIEWED_OFFSETS_MAX {
                        break 'groups;
                    }
                }
            }
        }

        self.turn.append_each(records);
        has_more
    }
}

/// Returns an offset as it applies to the partition's current log, or `None` if it belongs to a deleted topic.
pub(super) fn corrected<'a>(
    topic: TopicHistory<'_>,
    partition: i32,
    value: &'a OffsetValue,
) -> Option<Cow<'a, OffsetValue>> {
    match topic.fate(partition, value.stamp) {
        LogFate::Intact => Some(Cow::Borrowed(value)),
        LogFate::Gone => None,
        LogFate::SetBack { end } => Some(Cow::Owned(OffsetValue {
            offset: value.offset.min(end.0.cast_signed()),
            // Java's consumer would wait until the partition reached the epoch of a lost leader.
            leader_epoch: -1,
            stamp: topic.stamp(partition),
            ..value.clone()
        })),
    }
}
