//! Descriptions of a classic group, and the membership checks for offset requests.

use super::{ClassicGroup, ClassicState, Member};
use crate::consumer_groups::expression_cache::TopicNames;
use crate::consumer_groups::pending_log::CallContext;
use crate::consumer_groups::subscription::topics_of;
use crate::consumer_groups::types::{
    ClassicDescription, ClassicMemberDescription, GroupError, OffsetCommit,
};
use alloc::borrow::ToOwned;
use alloc::string::String;
use alloc::vec::Vec;

impl ClassicGroup {
    /// Returns the state as Kafka spells it.
    pub fn state_name(&self) -> &'static str {
        match self.state {
            ClassicState::Empty => "Empty",
            ClassicState::PreparingRebalance(_) => "PreparingRebalance",
            ClassicState::CompletingRebalance(_) => "CompletingRebalance",
            ClassicState::Stable => "Stable",
        }
    }

    /// Returns the members' protocol type, or an empty string if the group never had members.
    pub fn protocol_type(&self) -> &str {
        self.protocol_type.as_deref().unwrap_or_default()
    }

    /// Builds the DescribeGroups response. Protocol, metadata and assignments are empty unless the group is stable.
    pub fn describe(&self) -> ClassicDescription {
        let stable = self.state == ClassicState::Stable;
        let protocol = if stable {
            self.protocol.clone().unwrap_or_default()
        } else {
            String::new()
        };
        let member = |(member_id, member): (&String, &Member)| ClassicMemberDescription {
            member_id: member_id.clone(),
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            metadata: if stable {
                member.subscription(&protocol).to_owned()
            } else {
                Vec::new()
            },
            assignment: if stable {
                member.assignment.clone()
            } else {
                Vec::new()
            },
        };
        let members = self.members.iter().map(member).collect();
        let protocol_type = self.protocol_type().to_owned();

        ClassicDescription {
            state: self.state_name().to_owned(),
            protocol_type,
            protocol,
            members,
        }
    }

    /// Checks that the sender may commit offsets now. A valid commit also counts as a heartbeat.
    ///
    /// # Errors
    /// Fails if the member is unknown or fenced, has another generation, or is waiting for its assignment.
    pub fn check_commit(
        &mut self,
        commit: &OffsetCommit,
        turn: &CallContext<'_>,
    ) -> Result<(), GroupError> {
        if commit.generation < 0 && self.state == ClassicState::Empty {
            return Ok(());
        }
        if commit.generation < 0 && commit.member_id.is_empty() && commit.instance_id.is_none() {
            return Err(GroupError::UnknownMemberId);
        }

        self.check_member(&commit.member_id, commit.instance_id.as_ref())?;
        if commit.generation != self.generation {
            return Err(GroupError::IllegalGeneration);
        }

        match self.state {
            ClassicState::CompletingRebalance(_) => return Err(GroupError::RebalanceInProgress),
            ClassicState::Empty | ClassicState::PreparingRebalance(_) | ClassicState::Stable => {}
        }

        if let Some(member) = self.members.get_mut(&commit.member_id) {
            member.renew_session(turn.now.monotonic);
        }
        Ok(())
    }

    /// Checks that the offsets of `topic` may be deleted.
    ///
    /// # Errors
    /// Fails if a consumer subscribes to the topic, or if the group has members that are not consumers.
    pub fn check_offset_delete(&self, topic: &str) -> Result<(), GroupError> {
        if self.state == ClassicState::Empty {
            return Ok(());
        }
        if self.protocol_type() != CONSUMER {
            return Err(GroupError::NonEmptyGroup);
        }

        // A member whose subscription cannot be parsed might subscribe to any topic.
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let uses = |member: &Member| {
            topics_of(member.subscription(protocol)).is_none_or(|topics| topics.contains(topic))
        };

        if self.members.values().any(uses) {
            Err(GroupError::GroupSubscribedToTopic)
        } else {
            Ok(())
        }
    }

    /// Returns those of `topics` that no member subscribes to. Returns `None` unless the group is a stable group of
    /// consumers whose subscriptions can all be parsed.
    pub fn unsubscribed(&self, mut topics: TopicNames) -> Option<TopicNames> {
        if self.state != ClassicState::Stable || self.protocol_type() != CONSUMER {
            return None;
        }

        let protocol = self.protocol.as_deref()?;
        for member in self.members.values() {
            for topic in topics_of(member.subscription(protocol))? {
                topics.remove(&topic);
            }
        }

        Some(topics)
    }

    /// Checks that `id` is a member. If an instance id is given, also checks that this member still holds that instance
    /// id.
    pub(super) fn check_member(
        &self,
        id: &str,
        instance_id: Option<&String>,
    ) -> Result<(), GroupError> {
        if let Some(instance_id) = instance_id {
            match self.instances.get(instance_id) {
                None => return Err(GroupError::UnknownMemberId),
                Some(current) if current != id => return Err(GroupError::FencedInstanceId),
                Some(_) => {}
            }
        }

        if self.members.contains_key(id) {
            Ok(())
        } else {
            Err(GroupError::UnknownMemberId)
        }
    }
}

/// The protocol type that Kafka consumers send in JoinGroup.
pub(super) const CONSUMER: &str = "consumer";
