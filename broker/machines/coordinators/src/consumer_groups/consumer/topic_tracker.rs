//! Tracks the topics that a KIP-848 group subscribes to, by name or by regex, as topics are created and deleted.

use super::ConsumerGroup;
use crate::consumer_groups::expression_cache::{Catalog, Matches, TopicNames, matched_topics};
use crate::consumer_groups::pending_log::CallContext;
use crate::consumer_groups::record::ConsumerMemberValue;
use crate::consumer_groups::types::TopicFilter;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use raftline_collections::CollectOrdered;
use raftline_proto::time::Monotonic;

/// The kind of change to the cluster's topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::consumer_groups) enum TopicsChange {
    /// Topics were created or gained partitions.
    Added,
    /// At least one topic was deleted.
    Deleted,
}

/// A group's in-memory state for regex subscriptions.
#[derive(Debug, Default)]
pub(super) struct TopicTracker {
    /// New regular expressions, which take effect only at the next heartbeat. The delay lets topics that the member
    /// subscribed to by name in the same request be assigned first. Kafka's clients may depend on that order.
    unresolved: BTreeSet<String>,
    /// The end of the cooldown: a period after a rebalance for changed topics, during which new topics do not bump the
    /// group epoch.
    cooldown_until: Option<Monotonic>,
    /// Whether topics were created shortly after a rebalance for changed topics. They are assigned once
    /// `cooldown_until` has passed.
    is_behind: bool,
    /// The topics that each member with a regular expression is permitted to see, by member id. A member without an
    /// entry may see every topic.
    visibility: BTreeMap<String, Visibility>,
}

/// The topics that a member's regular expression may match.
#[derive(Debug, PartialEq, Eq)]
enum Visibility {
    Filtered(TopicFilter),
    /// The member's permissions are unknown, because it has not sent a heartbeat to this coordinator yet. Its
    /// expression may match the topics already assigned in the group, so that a failover causes no rebalance.
    Unknown,
}

impl TopicTracker {
    /// Creates the tracker for a group loaded from the log. Its members' topic permissions are unknown until their next
    /// heartbeats.
    pub fn awaiting_filters(members: &BTreeMap<String, ConsumerMemberValue>) -> Self {
        let with_regex = members
            .iter()
            .filter(|(_, member)| member.subscribed_regex.is_some());
        Self {
            visibility: with_regex
                .map(|(id, _)| (id.clone(), Visibility::Unknown))
                .collect_map(),
            ..Self::default()
        }
    }

    /// Moves a static member's topic permissions to its new member id, so that the member's restart causes no
    /// rebalance.
    pub fn hand_over(&mut self, old_id: &str, new_id: &str) {
        if let Some(visibility) = self.visibility.remove(old_id) {
            self.visibility.insert(new_id.into(), visibility);
        }
    }

    /// Schedules a check of the topics for `at`, even if none changed.
    pub fn schedule_check(&mut self, at: Monotonic) {
        self.cooldown_until = Some(at);
        self.is_behind = true;
    }

    /// Returns when the group must next check for new topics, or `None` if no check is pending. Such checks are delayed
    /// for a while after a rebalance for changed topics.
    pub fn deadline(&self) -> Option<Monotonic> {
        self.cooldown_until.filter(|_| self.is_behind)
    }
}

impl ConsumerGroup {
    /// Bumps the epoch if a subscribed topic was created, gained partitions or was deleted.
    ///
    /// A group with regex subscriptions then ignores new topics for two heartbeat intervals; Kafka waits ten seconds. A
    /// burst of new topics thus causes two rebalances, and the first one includes only the first topic.
    pub fn topics_changed(
        &mut self,
        change: TopicsChange,
        catalog: &mut Catalog<'_>,
        turn: &mut CallContext<'_>,
    ) {
        let rests = self
            .tracker
            .cooldown_until
            .is_some_and(|until| until > turn.now.monotonic);
        self.tracker.is_behind = rests && change == TopicsChange::Added && !self.is_empty();

        if self.tracker.is_behind || self.is_empty() {
            return;
        }

        let digest = self.topics_digest(catalog);
        if self
            .state
            .group
            .as_ref()
            .is_some_and(|group| group.topics_digest == digest)
        {
            return;
        }

        let mut plan = Vec::new();
        self.bump_epoch(catalog, turn.now.wall, &mut plan);
        turn.append(plan);
        if self.expressions().next().is_some() {
            let interval = turn.config.heartbeat_interval_of(&self.id);
            self.tracker.cooldown_until = Some(turn.now.monotonic + 2 * interval);
        }
    }

    /// Returns whether new topics are waiting to be assigned, because the group recently rebalanced for other topic
    /// changes.
    pub fn is_behind(&self) -> bool {
        self.tracker.is_behind
    }

    /// Returns the members' regular expressions, including duplicates.
    pub fn expressions(&self) -> impl Iterator<Item = &String> {
        self.state
            .members
            .values()
            .filter_map(|member| member.subscribed_regex.as_ref())
    }

    /// Returns the id and the regular expression of each member whose expression is in effect.
    fn resolved_expressions(&self) -> impl Iterator<Item = (&String, &String)> {
        let all = self
            .state
            .members
            .iter()
            .filter_map(|(id, member)| Some((id, member.subscribed_regex.as_ref()?)));
        all.filter(|(_, text)| !self.tracker.unresolved.contains(*text))
    }

    /// Returns the topics that each member's regular expression matches and that the member may see.
    pub(super) fn matches(&self, catalog: &mut Catalog<'_>) -> Matches {
        let mut shared = BTreeMap::new();
        let matches = self.resolved_expressions().map(|(id, text)| {
            let version = self
                .tracker
                .visibility
                .get(id)
                .map(|visibility| match visibility {
                    Visibility::Filtered(filter) => Some(filter.version),
                    Visibility::Unknown => None,
                });

            let names = shared
                .entry((text, version))
                .or_insert_with(|| self.visible(id, text, catalog));
            (id.clone(), Arc::clone(names))
        });

        matches.collect_map()
    }

    fn visible(&self, member_id: &str, text: &str, catalog: &mut Catalog<'_>) -> Arc<TopicNames> {
        match self.tracker.visibility.get(member_id) {
            None => catalog.matched(text),
            Some(Visibility::Filtered(filter)) => catalog.filtered(text, filter),
            Some(Visibility::Unknown) => {
                let assigned: BTreeSet<&String> = self
                    .state
                    .targets
                    .values()
                    .flat_map(BTreeMap::keys)
                    .collect_set();

                Arc::new(
                    catalog
                        .matched(text)
                        .iter()
                        .filter(|name| assigned.contains(name))
                        .cloned()
                        .collect_set(),
                )
            }
        }
    }

    /// Stores the member's topic permissions, which each heartbeat carries. Returns whether they change the topics that
    /// its regular expression matches.
    pub(super) fn update_filter(
        &mut self,
        member_id: &str,
        filter: Option<TopicFilter>,
        catalog: &mut Catalog<'_>,
    ) -> bool {
        let Some(text) = self
            .state
            .members
            .get(member_id)
            .and_then(|member| member.subscribed_regex.as_ref())
        else {
            return false;
        };

        let visibility = filter.map(Visibility::Filtered);
        if self.tracker.visibility.get(member_id) == visibility.as_ref() {
            return false;
        }

        let before = self.visible(member_id, text, catalog);
        self.tracker
            .visibility
            .retain(|id, _| id != member_id && self.state.members.contains_key(id));
        self.tracker
            .visibility
            .extend(visibility.map(|visibility| (member_id.into(), visibility)));
        before != self.visible(member_id, text, catalog)
    }

    /// Activates the regular expressions that were delayed until the next heartbeat. Returns whether there were any.
    pub(super) fn resolve_expressions(&mut self) -> bool {
        !core::mem::take(&mut self.tracker.unresolved).is_empty()
    }

    /// Delays a regular expression that is new to the group until the next heartbeat, if the member also subscribes to
    /// topics by name. Those topics are then assigned first, as in Kafka.
    pub(super) fn note_unresolved(&mut self, member: &ConsumerMemberValue) {
        if let Some(text) = &member.subscribed_regex
            && !member.subscribed_topics.is_empty()
            && !self.expressions().any(|known| known == text)
        {
            self.tracker.unresolved.insert(text.clone());
        }
    }

    /// Hashes the subscribed topics and the regular expressions in effect (64-bit FNV-1a).
    ///
    /// Hashing only the topics would miss this case:
    /// 1. Member `a` reads `t` and member `b` reads `u`. Then `a` adds the expression `t|u`, which is not in effect
    ///    yet.
    /// 2. The leader crashes. The next leader does not know that the expression is pending, and gives `a` its share of
    ///    `u` only if the digest changes. But the topics are `t` and `u` both before and after.
    pub(super) fn topics_digest(&self, catalog: &mut Catalog<'_>) -> u64 {
        let matches = self.matches(catalog);
        let mut subscribed: BTreeSet<&String> = self
            .state
            .members
            .values()
            .flat_map(|member| &member.subscribed_topics)
            .collect_set();
        subscribed.extend(matched_topics(&matches));

        let mut digest: u64 = 0xcbf2_9ce4_8422_2325;
        let mut take = |bytes: &[u8]| {
            for byte in bytes {
                digest = (digest ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
            }
        };

        for name in subscribed {
            if let Some(topic) = catalog.topics.get(name) {
                take(name.as_bytes());
                take(&[0xff]);
                take(&topic.id.to_le_bytes());
                take(&topic.partitions.to_le_bytes());
            }
        }

        let expressions: BTreeSet<&String> = self
            .resolved_expressions()
            .map(|(_, text)| text)
            .collect_set();
        for text in expressions {
            take(&[0xfe]);
            take(text.as_bytes());
        }

        digest
    }
}
