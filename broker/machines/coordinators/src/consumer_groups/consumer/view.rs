//! Descriptions of a KIP-848 group, and the membership checks for offset requests.

use super::ConsumerGroup;
use crate::consumer_groups::assignor::preferred;
use crate::consumer_groups::expression::Expression;
use crate::consumer_groups::expression_cache::{Catalog, TopicNames, matched_topics};
use crate::consumer_groups::limits::MATCHED_TOPICS_MAX;
use crate::consumer_groups::record::Assignment;
use crate::consumer_groups::record::{ConsumerMemberValue, CurrentValue, MemberState};
use crate::consumer_groups::types::{
    ConsumerDescription, ConsumerMemberDescription, GroupError, OffsetCommit, OffsetFetch,
    TopicPartition,
};
use alloc::borrow::ToOwned;
use alloc::collections::BTreeSet;
use alloc::string::String;
use core::cell::LazyCell;
use raftline_collections::CollectOrdered;

impl ConsumerGroup {
    /// Returns the state as Kafka spells it.
    pub fn state_name(&self) -> &'static str {
        let group = self.group_value();
        if self.is_empty() {
            "Empty"
        } else if group.epoch > self.target_epoch() {
            "Assigning"
        } else if self.is_reconciled() {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    /// Returns whether every member has reached its target assignment.
    pub(super) fn is_reconciled(&self) -> bool {
        self.state.currents.values().all(|current| {
            current.state == MemberState::Stable && current.member_epoch == self.target_epoch()
        })
    }

    /// Returns a predicate that takes a member id and the epoch that the member knows. The predicate is true if the
    /// member's next heartbeat would change its epoch or assignment.
    pub fn change_predicate(&self) -> impl Fn(&str, i32) -> bool {
        let owned = || {
            self.state
                .currents
                .values()
                .flat_map(|current| [&current.assigned, &current.revoking])
        };
        let taken = LazyCell::new(move || owned().flat_map(partitions).collect_set());
        let group_epoch = if self.is_assignment_deferred {
            self.target_epoch()
        } else {
            self.group_value().epoch
        };

        move |member_id, epoch| {
            let current = self
                .state
                .currents
                .get(member_id)
                .filter(|current| current.member_epoch == epoch);

            current.is_none_or(|current| match current.state {
                // The coordinator is waiting for this member to revoke partitions.
                MemberState::UnrevokedPartitions => false,
                MemberState::Stable => epoch != group_epoch,
                MemberState::UnreleasedPartitions => {
                    let mut target = self
                        .state
                        .targets
                        .get(member_id)
                        .into_iter()
                        .flat_map(partitions);
                    epoch != group_epoch || target.any(|partition| !taken.contains(&partition))
                }
            })
        }
    }

    pub fn members_len(&self) -> usize {
        self.state.members.len()
    }

    /// Builds the ConsumerGroupDescribe response, including changes that are not committed yet.
    pub fn describe(&self) -> ConsumerDescription {
        let group = self.group_value();
        let member = |(member_id, member): (&String, &ConsumerMemberValue)| {
            let current = self
                .state
                .currents
                .get(member_id)
                .cloned()
                .unwrap_or_default();

            // The member reads a partition until it has revoked it.
            let mut assignment = current.assigned;
            for (topic, partitions) in current.revoking {
                assignment.entry(topic).or_default().extend(partitions);
            }

            ConsumerMemberDescription {
                member_id: member_id.clone(),
                instance_id: member.instance_id.clone(),
                rack_id: member.rack_id.clone(),
                member_epoch: current.member_epoch,
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                subscribed_topics: member.subscribed_topics.iter().cloned().collect(),
                subscribed_regex: member.subscribed_regex.clone(),
                assignment,
                target: self
                    .state
                    .targets
                    .get(member_id)
                    .cloned()
                    .unwrap_or_default(),
                is_classic: member.classic.is_some(),
            }
        };

        ConsumerDescription {
            state: self.state_name().to_owned(),
            group_epoch: group.epoch,
            assignment_epoch: self.target_epoch(),
            assignor: preferred(&self.state.members).name().to_owned(),
            members: self.state.members.iter().map(member).collect(),
        }
    }

    /// Checks that the member may commit these offsets (KIP-1251). The member's current epoch is accepted. An older
    /// epoch is accepted if the member has owned all the partitions since then, because a heartbeat can advance the
    /// epoch while a commit is in flight. Otherwise the commit could overwrite the offsets of another member that owned
    /// a partition in between.
    ///
    /// # Errors
    /// Fails if the member is unknown or its epoch is stale.
    pub fn check_commit(&self, commit: &OffsetCommit) -> Result<(), GroupError> {
        if commit.generation < 0 && self.is_empty() {
            return Ok(());
        }

        let checked = self.check_member(&commit.member_id, commit.generation);
        match self.state.currents.get(&commit.member_id) {
            Some(current)
                if checked.is_err()
                    && !self.is_classic(&commit.member_id)
                    && current.covers_commit(commit) =>
            {
                Ok(())
            }
            Some(_) | None => checked,
        }
    }

    /// Checks that the member may fetch offsets. A request without a member id and epoch is always allowed.
    ///
    /// # Errors
    /// Fails if the member is unknown or its epoch is stale.
    pub fn check_fetch(&self, fetch: &OffsetFetch) -> Result<(), GroupError> {
        match &fetch.member_id {
            None if fetch.member_epoch < 0 => Ok(()),
            Some(id) if id.is_empty() && fetch.member_epoch < 0 => Ok(()),
            Some(id) => self.check_member(id, fetch.member_epoch),
            None => Err(GroupError::UnknownMemberId),
        }
    }

    /// Returns the topics that any member subscribes to, by name or by regex.
    pub fn subscribed_topics(&self, catalog: &mut Catalog<'_>) -> TopicNames {
        let mut names: TopicNames = matched_topics(&self.matches(catalog))
            .cloned()
            .collect_set();
        names.extend(
            self.state
                .members
                .values()
                .flat_map(|member| member.subscribed_topics.iter().cloned()),
        );
        names
    }

    /// Returns those of `topics` that no member subscribes to. Returns `None` unless the group is stable and all matches
    /// of its regular expressions are known.
    ///
    /// Unlike in [`Self::subscribed_topics`], an expression counts whatever its member may see. A new coordinator does
    /// not know the permissions yet, and a missing ACL must not cost a group its offsets.
    pub fn unsubscribed(
        &self,
        mut topics: TopicNames,
        catalog: &mut Catalog<'_>,
    ) -> Option<TopicNames> {
        let is_assigning = self.group_value().epoch > self.target_epoch();
        if self.is_empty() || is_assigning || !self.is_reconciled() {
            return None;
        }

        for member in self.state.members.values() {
            for topic in &member.subscribed_topics {
                topics.remove(topic);
            }
        }

        let expressions: BTreeSet<&String> = self.expressions().collect_set();
        for text in expressions {
            let matched = catalog.matched(text);

            // An expression that another release admitted may not compile in this one, and then matches nothing.
            let is_invalid = matched.is_empty() && Expression::compile(text).is_err();
            if is_invalid || matched.len() >= MATCHED_TOPICS_MAX {
                return None;
            }

            topics.retain(|topic| !matched.contains(topic));
        }

        Some(topics)
    }

    /// Returns the id of the member that has this instance id.
    pub(super) fn holder(&self, instance_id: &str) -> Option<&String> {
        let holds =
            |member: &ConsumerMemberValue| member.instance_id.as_deref() == Some(instance_id);
        self.state
            .members
            .iter()
            .find(|(_, member)| holds(member))
            .map(|(id, _)| id)
    }

    /// Returns whether the member uses the classic protocol.
    pub(super) fn is_classic(&self, id: &str) -> bool {
        self.state
            .members
            .get(id)
            .is_some_and(|member| member.classic.is_some())
    }

    fn check_member(&self, id: &str, epoch: i32) -> Result<(), GroupError> {
        if !self.state.members.contains_key(id) {
            return Err(GroupError::UnknownMemberId);
        }
        match self.state.currents.get(id) {
            Some(current) if current.member_epoch == epoch => Ok(()),
            Some(_) | None if self.is_classic(id) => Err(GroupError::IllegalGeneration),
            Some(_) | None => Err(GroupError::StaleMemberEpoch),
        }
    }
}

impl CurrentValue {
    /// Returns whether the offset commit has an older member epoch, and the member has owned all the committed
    /// partitions since that epoch.
    fn covers_commit(&self, commit: &OffsetCommit) -> bool {
        let mut partitions = commit.offsets.iter().map(|offset| &offset.topic_partition);
        commit.generation < self.member_epoch
            && partitions.all(|TopicPartition { topic, partition }| {
                self.owned_since(topic, *partition)
                    .is_some_and(|epoch| epoch <= commit.generation)
            })
    }
}

fn partitions(assignment: &Assignment) -> impl Iterator<Item = (&String, i32)> {
    assignment
        .iter()
        .flat_map(|(topic, partitions)| partitions.iter().map(move |partition| (topic, *partition)))
}
