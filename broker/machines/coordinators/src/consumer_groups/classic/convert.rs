//! Converts a classic group with live members to and from the KIP-848 protocol. This module has the methods of the
//! classic group, and `consumer::convert` has those of the KIP-848 group.

use super::{ClassicGroup, Member};
use crate::consumer_groups::limits::{GROUP_BYTES_MAX, GroupsConfig};
use crate::consumer_groups::record::{
    Assignment, ClassicSupport, ClassicValue, ConsumerMemberValue, GroupRecord,
};
use crate::consumer_groups::subscription::{Subscription, assignment_of};
use crate::consumer_groups::types::GroupProtocol;
use crate::consumer_groups::validation::check_subscription_size;
use alloc::string::String;
use alloc::vec::Vec;
use raftline_proto::time::Monotonic;

/// A classic member converted for a KIP-848 group, with the partitions that it owns.
pub(in crate::consumer_groups) struct MigratedMember {
    pub member_id: String,
    pub value: ConsumerMemberValue,
    pub assigned: Assignment,
}

impl ClassicGroup {
    /// Converts the members for a KIP-848 group. Returns `None` if they are not consumers with valid subscriptions, or
    /// are too large for one record batch.
    pub fn to_migrated(&self, config: &GroupsConfig) -> Option<Vec<MigratedMember>> {
        if self.protocol_type() != super::view::CONSUMER {
            return None;
        }

        let bytes: usize = self
            .members
            .values()
            .map(|member| member.bytes() + 2 * member.assignment.len())
            .sum();

        // The conversion must be written as one batch.
        if bytes > GROUP_BYTES_MAX {
            return None;
        }

        self.members
            .iter()
            .map(|(id, member)| member.to_migrated(id, config))
            .collect()
    }

    pub const fn generation(&self) -> i32 {
        self.generation
    }

    pub fn members_len(&self) -> usize {
        self.members.len()
    }

    /// Builds the classic group that replaces a KIP-848 group. `offers` holds every protocol that each member supports,
    /// because `value` stores only the selected one. The caller must start a rebalance.
    pub fn from_consumer(
        id: &str,
        value: &ClassicValue,
        offers: Vec<(String, Vec<GroupProtocol>)>,
        now: Monotonic,
    ) -> Self {
        let mut group = Self::load(id, value, now);
        for (member_id, protocols) in offers {
            if let Some(member) = group.members.get_mut(&member_id) {
                member.protocols = protocols;
            }
        }
        group
    }

    /// Builds the group's record with the current assignments.
    pub fn to_record(&self) -> GroupRecord {
        self.record()
    }
}

impl Member {
    fn to_migrated(&self, id: &str, config: &GroupsConfig) -> Option<MigratedMember> {
        let subscription = Subscription::read(&self.protocols.first()?.metadata)?;
        check_subscription_size(subscription.topics.iter(), config).ok()?;

        // There is no assignment during a rebalance, but a cooperative member still owns the partitions that it
        // reported.
        let assigned = match assignment_of(&self.assignment) {
            Some(assigned) => assigned,
            None => subscription.owned,
        };

        let ms = |span: core::time::Duration| u32::try_from(span.as_millis()).unwrap_or(u32::MAX);
        let value = ConsumerMemberValue {
            instance_id: self.instance_id.clone(),
            rack_id: None,
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            rebalance_timeout_ms: ms(self.rebalance_timeout),
            subscribed_topics: subscription.topics,
            subscribed_regex: None,
            server_assignor: None,
            classic: Some(ClassicSupport {
                session_timeout_ms: ms(self.session_timeout),
                protocols: self.protocols.clone(),
            }),
        };

        Some(MigratedMember {
            member_id: String::from(id),
            value,
            assigned,
        })
    }
}
