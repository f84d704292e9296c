//! Tracks the leader of each group, from this broker's own replicas and from the leadership updates that peers
//! broadcast.
//!
//! When two sources disagree, the later term wins. Within a term, a leader's statement that it has stepped down wins,
//! because no replica leads twice in one term. The term reported for a group therefore never decreases while the
//! process runs.

use foldhash::HashMap;
use raftline_executor::payload::LeaderAnnouncement;
use raftline_proto::ids::{GroupId, NodeId, Term};
use raftline_raft::types::Role;
use std::collections::{BTreeMap, BTreeSet};

/// The known leaders of all groups, by source.
#[derive(Debug, Default)]
pub struct Leaderships {
    /// The leader according to each local replica.
    own: HashMap<GroupId, GroupLeader>,
    /// The last term in which each local replica knew a leader.
    own_led_terms: HashMap<GroupId, Term>,
    /// The leader of each group according to the peers' broadcasts.
    announced: HashMap<GroupId, LeaderAnnouncement>,
    /// The in-sync replicas of groups led here, with the term in which they were determined.
    in_sync: HashMap<GroupId, (Term, Vec<NodeId>)>,
    /// For each group that is or was led here, the sequence number of its last leadership change. The broadcast to
    /// peers uses it to send only new changes.
    changed_at: HashMap<GroupId, u64>,
    changes: BTreeMap<u64, GroupId>,
    change: u64,
    /// The Raft groups for which metadata requests no longer wait until a first leader is known, because the group has
    /// had a leader or an earlier wait timed out.
    settled: BTreeSet<GroupId>,
}

/// This broker's knowledge of a group's leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupLeader {
    pub term: Term,
    /// The leader, if known.
    pub leader: Option<NodeId>,
    /// This broker's role in the group.
    pub role: Role,
}

impl Leaderships {
    /// Returns the group's known leader, or `None` if no information has arrived since the start.
    pub fn leader(&self, group: GroupId) -> Option<GroupLeader> {
        let heard = self.announced.get(&group).map(|news| GroupLeader {
            term: news.term,
            leader: news.leader,
            role: Role::Follower,
        });

        match (self.own.get(&group).copied(), heard) {
            (Some(own), Some(heard)) if heard.term > own.term => Some(heard),
            // A replica that has lost its term's leader overrides an earlier announcement, because that leader is
            // unresponsive. A replica that has not heard from the leader yet must not:
            // 1. The replica votes for the first leader of a new group, which announces itself to all brokers.
            // 2. The leader's first append to this replica is still in transit.
            // 3. A client that asked now would see a group without a leader.
            (Some(own), Some(heard))
                if heard.term == own.term
                    && own.leader.is_none()
                    && self.own_led_terms.get(&group) != Some(&own.term) =>
            {
                Some(GroupLeader {
                    role: own.role,
                    ..heard
                })
            }
            (own, heard) => own.or(heard),
        }
    }

    /// Returns true if this broker has a running replica of the Raft group.
    pub fn has_own(&self, group: GroupId) -> bool {
        self.own.contains_key(&group)
    }

    /// Returns the latest term known to have had a leader, which is the only term reported to clients and peers. A
    /// later term may exist on one candidate alone, and reporting it would be harmful:
    /// 1. A replica campaigns for term 3, and a client learns that term.
    /// 2. Its broker stops before any other replica learns the term, and the leader of term 2 continues.
    /// 3. The client treats all metadata of term 2 as stale, and never finds a leader.
    pub fn led_term(&self, group: GroupId) -> Term {
        let own = self.own_led_terms.get(&group).copied();
        own.max(self.announced.get(&group).map(|news| news.term))
            .unwrap_or_default()
    }

    /// Returns the leader that peers last named, which may be unreachable now. Returns `None` if the local replica
    /// knows a later term.
    pub fn last_leader(&self, group: GroupId) -> Option<NodeId> {
        let heard = self.announced.get(&group)?;
        heard.leader.filter(|_| {
            self.own
                .get(&group)
                .is_none_or(|own| own.term <= heard.term)
        })
    }

    /// Returns the in-sync replicas according to the latest known leader, or `None` if no leader has reported them.
    pub fn in_sync(&self, group: GroupId) -> Option<&[NodeId]> {
        let own = self
            .in_sync
            .get(&group)
            .map(|(term, nodes)| (*term, nodes.as_slice()));
        let heard = self
            .announced
            .get(&group)
            .map(|news| (news.term, news.in_sync.as_slice()));

        // On equal terms the last element wins, so the leader's own list overrides one that a peer forwarded.
        let known = heard
            .into_iter()
            .chain(own)
            .filter(|(_, nodes)| !nodes.is_empty());
        known.max_by_key(|(term, _)| *term).map(|(_, nodes)| nodes)
    }

    /// Returns true if the group has had no known leader yet, and requests should still wait for one.
    pub fn awaits_first_leader(&self, group: GroupId) -> bool {
        !self.settled.contains(&group)
    }

    /// Stops waiting for the group's first leader, which may not appear for a long time.
    pub fn stop_awaiting(&mut self, group: GroupId) {
        self.settled.insert(group);
    }

    /// Records the local replica's view of its leader.
    pub fn set_own(&mut self, group: GroupId, found: GroupLeader) {
        let before = self.own.insert(group, found);
        if found.leader.is_some() {
            self.settled.insert(group);
            self.own_led_terms.insert(group, found.term);
        }
        let led = |known: &GroupLeader| known.role == Role::Leader;
        if led(&found) || before.as_ref().is_some_and(led) {
            self.note_change(group);
        }
    }

    /// Records that this broker's replica of the Raft group has gone offline, so that it reports no more leader
    /// changes.
    pub fn close_own(&mut self, group: GroupId) {
        let term = self.own_led_terms.remove(&group).unwrap_or_default();
        if self.own.remove(&group).is_some() {
            // Keep the replica's term as if a peer had announced it.
            let news = LeaderAnnouncement {
                term,
                leader: None,
                in_sync: Vec::new(),
            };
            self.merge(group, news, None);
        }
    }

    /// Records the in-sync replicas of a group that this broker leads in `term`.
    pub fn set_in_sync(&mut self, group: GroupId, term: Term, nodes: Vec<NodeId>) {
        self.in_sync.insert(group, (term, nodes));
        self.note_change(group);
    }

    /// Records a peer's statement of who leads a group. Returns true if it contained new information.
    pub fn record_announcement(
        &mut self,
        group: GroupId,
        news: LeaderAnnouncement,
        from: NodeId,
    ) -> bool {
        self.merge(group, news, Some(from))
    }

    /// Handles a peer's message that names this broker as the group's leader. If this broker is not the leader, the
    /// message refers to a leadership from before a restart. This broker then tells its peers that this leadership has
    /// ended.
    pub fn deny_stale_leadership(&mut self, group: GroupId, news: LeaderAnnouncement) {
        let is_known = |own: &GroupLeader| own.role == Role::Leader && own.term >= news.term;
        if !self.own.get(&group).is_some_and(is_known) {
            self.merge(
                group,
                LeaderAnnouncement {
                    leader: None,
                    ..news
                },
                None,
            );
            self.note_change(group);
        }
    }

    fn merge(
        &mut self,
        group: GroupId,
        mut news: LeaderAnnouncement,
        from: Option<NodeId>,
    ) -> bool {
        if let Some(known) = self.announced.get(&group) {
            let is_of_leader = from.is_some() && (from == news.leader || from == known.leader);
            let is_late = news.term < known.term || (news.term == known.term && !is_of_leader);
            if is_late || news == *known {
                return false;
            }
            if news.in_sync.is_empty() {
                news.in_sync.clone_from(&known.in_sync);
            }
        }

        if news.leader.is_some() {
            self.settled.insert(group);
        }
        self.announced.insert(group, news);
        true
    }

    /// Removes a broker that has left the cluster from all known leaders and in-sync lists. Otherwise it would still be
    /// listed if it rejoined with an empty disk, although it no longer has those replicas.
    pub fn forget_node(&mut self, node: NodeId) {
        for news in self.announced.values_mut() {
            news.leader.take_if(|leader| *leader == node);
            news.in_sync.retain(|replica| *replica != node);
        }
    }

    /// Returns the number of groups whose leader was learned from peers.
    pub fn heard_count(&self) -> usize {
        self.announced.len()
    }

    /// Forgets the leaders learned from peers for all groups that are not in `there`.
    pub fn retain_heard(&mut self, there: &BTreeSet<GroupId>) {
        self.announced.retain(|group, _| there.contains(group));
        self.settled
            .retain(|group| there.contains(group) || self.own.contains_key(group));
    }

    /// Forgets what this broker's own replica knew about the group, after that replica was deleted or moved. Keeps the
    /// leader that peers have reported, because a moved group's new leader has already sent its announcement.
    pub fn remove(&mut self, group: GroupId) {
        self.close_own(group);
        self.in_sync.remove(&group);
        if self
            .announced
            .get(&group)
            .is_none_or(|news| news.leader.is_none())
        {
            self.settled.remove(&group);
        }

        if let Some(change) = self.changed_at.remove(&group) {
            self.changes.remove(&change);
        }
    }

    /// Returns the leadership updates to broadcast for the changes after sequence number `after`, in order and each
    /// with its sequence number.
    pub fn news(
        &self,
        after: u64,
    ) -> impl Iterator<Item = (u64, GroupId, LeaderAnnouncement)> + '_ {
        let later = self.changes.range(after.saturating_add(1)..);
        later.filter_map(|(change, group)| Some((*change, *group, self.news_of(*group)?)))
    }

    /// Returns the leadership update that this broker would send to peers for a group.
    pub fn news_of(&self, group: GroupId) -> Option<LeaderAnnouncement> {
        let known = self.leader(group)?;
        let in_sync = self.in_sync(group).unwrap_or_default().to_vec();
        Some(LeaderAnnouncement {
            term: self.led_term(group),
            leader: known.leader,
            in_sync,
        })
    }

    /// Returns all groups with any known state.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> + '_ {
        let heard = self
            .announced
            .keys()
            .filter(|group| !self.own.contains_key(group));
        self.own.keys().chain(heard).copied()
    }

    fn note_change(&mut self, group: GroupId) {
        self.change += 1;
        if let Some(before) = self.changed_at.insert(group, self.change) {
            self.changes.remove(&before);
        }
        self.changes.insert(self.change, group);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: GroupId = GroupId(7);

    fn own(term: u64, leader: Option<u32>, role: Role) -> GroupLeader {
        GroupLeader {
            term: Term(term),
            leader: leader.map(NodeId),
            role,
        }
    }

    fn news(term: u64, leader: Option<u32>, in_sync: &[u32]) -> LeaderAnnouncement {
        let in_sync = in_sync.iter().copied().map(NodeId).collect();
        LeaderAnnouncement {
            term: Term(term),
            leader: leader.map(NodeId),
            in_sync,
        }
    }

    /// Returns the term, leader and in-sync replicas that this broker would report to clients.
    fn told(known: &Leaderships) -> (u64, Option<u32>, Vec<u32>) {
        let leader = known.leader(GROUP).unwrap();
        let in_sync = known.in_sync(GROUP).unwrap_or_default();
        (
            leader.term.0,
            leader.leader.map(|node| node.0),
            in_sync.iter().map(|node| node.0).collect(),
        )
    }

    #[test]
    fn a_later_term_wins_and_an_earlier_one_changes_nothing() {
        let mut known = Leaderships::default();
        assert_eq!(known.leader(GROUP), None);
        assert!(known.record_announcement(GROUP, news(4, Some(2), &[2, 3]), NodeId(2)));
        assert_eq!(told(&known), (4, Some(2), vec![2, 3]));
        assert!(!known.record_announcement(GROUP, news(3, Some(3), &[3]), NodeId(3)));
        assert!(
            !known.record_announcement(GROUP, news(4, Some(2), &[2, 3]), NodeId(2)),
            "known already"
        );

        known.set_own(GROUP, own(3, None, Role::Follower));
        assert_eq!(told(&known).0, 4, "a replica that is behind");
        known.set_own(GROUP, own(5, None, Role::Follower));
        assert_eq!(
            told(&known),
            (5, None, vec![2, 3]),
            "the in-sync replicas are kept"
        );

        known.record_announcement(GROUP, news(6, Some(3), &[3]), NodeId(3));
        assert_eq!(told(&known), (6, Some(3), vec![3]));
    }

    #[test]
    fn term_without_a_leader_is_never_reported() {
        let mut known = Leaderships::default();
        known.set_own(GROUP, own(2, Some(2), Role::Follower));
        known.set_own(GROUP, own(3, None, Role::Candidate));
        assert_eq!(known.news_of(GROUP), Some(news(2, None, &[])));
        known.close_own(GROUP);
        assert_eq!(known.led_term(GROUP), Term(2));
    }

    /// A third broker may forward an outdated copy of the leader's in-sync list and never correct it. The list that the
    /// leader sends itself must therefore take precedence.
    #[test]
    fn leaders_own_in_sync_list_overrides_a_forwarded_one() {
        let mut known = Leaderships::default();
        assert!(known.record_announcement(GROUP, news(2, Some(1), &[1, 3]), NodeId(3)));
        known.set_own(GROUP, own(2, Some(1), Role::Leader));
        known.set_in_sync(GROUP, Term(2), vec![NodeId(1), NodeId(3)]);
        known.set_in_sync(GROUP, Term(2), vec![NodeId(1), NodeId(2), NodeId(3)]);
        assert_eq!(told(&known), (2, Some(1), vec![1, 2, 3]));
    }

    #[test]
    fn only_the_leader_itself_can_announce_its_resignation() {
        let mut known = Leaderships::default();
        known.record_announcement(GROUP, news(4, Some(2), &[2]), NodeId(2));
        assert!(
            !known.record_announcement(GROUP, news(4, None, &[]), NodeId(3)),
            "another peer cannot announce the resignation"
        );
        assert!(known.record_announcement(GROUP, news(4, None, &[]), NodeId(2)));
        assert_eq!(told(&known), (4, None, vec![2]));
        assert!(
            !known.record_announcement(GROUP, news(4, Some(2), &[2]), NodeId(3)),
            "a forwarded announcement is stale"
        );
    }

    #[test]
    fn announced_leader_is_used_until_the_local_replica_loses_it() {
        let mut known = Leaderships::default();
        known.set_own(GROUP, own(1, None, Role::Follower));
        known.record_announcement(GROUP, news(1, Some(2), &[2]), NodeId(2));
        assert_eq!(
            told(&known),
            (1, Some(2), vec![2]),
            "its first append is on the way"
        );

        known.set_own(GROUP, own(1, Some(2), Role::Follower));
        known.set_own(GROUP, own(1, None, Role::PreCandidate));
        assert_eq!(told(&known).1, None, "it is silent");
    }

    #[test]
    fn leadership_of_an_earlier_process_is_denied() {
        let mut known = Leaderships::default();
        known.set_own(GROUP, own(4, None, Role::Follower));
        known.deny_stale_leadership(GROUP, news(4, Some(1), &[1, 2]));
        assert_eq!(
            known.news(0).map(|(.., news)| news).collect::<Vec<_>>(),
            [news(4, None, &[1, 2])]
        );
        known.set_own(GROUP, own(5, Some(1), Role::Leader));
        known.deny_stale_leadership(GROUP, news(5, Some(1), &[1]));
        assert_eq!(told(&known).1, Some(1), "it does lead");
    }

    #[test]
    fn closed_replica_keeps_its_term_and_follows_announcements() {
        let mut known = Leaderships::default();
        known.set_own(GROUP, own(8, Some(1), Role::Leader));
        known.close_own(GROUP);
        assert_eq!(told(&known), (8, None, vec![]));
        assert!(
            !known.record_announcement(GROUP, news(7, Some(3), &[]), NodeId(3)),
            "the term is stale"
        );
        assert!(
            known.record_announcement(GROUP, news(8, Some(2), &[2]), NodeId(2)),
            "another broker led this term"
        );
        assert_eq!(told(&known), (8, Some(2), vec![2]));
    }

    #[test]
    fn leader_stays_known_after_the_local_replica_is_removed() {
        let mut known = Leaderships::default();
        known.set_own(GROUP, own(2, Some(1), Role::Leader));
        known.set_own(GROUP, own(3, Some(3), Role::Follower));
        known.record_announcement(GROUP, news(3, Some(3), &[2, 3]), NodeId(3));
        known.remove(GROUP);
        assert_eq!(told(&known), (3, Some(3), vec![2, 3]));
        assert!(!known.awaits_first_leader(GROUP));

        known.set_own(GROUP, own(5, Some(2), Role::Follower));
        known.remove(GROUP);
        assert_eq!(
            told(&known),
            (5, None, vec![2, 3]),
            "the new leader has not announced itself"
        );
        assert!(
            !known.record_announcement(GROUP, news(4, Some(3), &[]), NodeId(3)),
            "the term is stale"
        );
        assert!(known.record_announcement(GROUP, news(5, Some(2), &[2]), NodeId(2)));
        assert_eq!(told(&known), (5, Some(2), vec![2]));
    }

    #[test]
    fn each_change_is_announced_once_and_in_order() {
        let mut known = Leaderships::default();
        let news_after = |known: &Leaderships, after| {
            known
                .news(after)
                .map(|(change, group, news)| (change, group.0, news.leader.map(|node| node.0)))
                .collect::<Vec<_>>()
        };

        known.set_own(GROUP, own(1, Some(2), Role::Follower));
        assert_eq!(
            news_after(&known, 0),
            [],
            "only local leaderships are announced"
        );

        known.set_own(GROUP, own(2, Some(1), Role::Leader));
        known.set_own(GroupId(8), own(2, Some(1), Role::Leader));
        assert_eq!(news_after(&known, 0), [(1, 7, Some(1)), (2, 8, Some(1))]);

        known.set_in_sync(GROUP, Term(2), vec![NodeId(1)]);
        assert_eq!(news_after(&known, 1), [(2, 8, Some(1)), (3, 7, Some(1))]);
        known.set_own(GROUP, own(2, None, Role::Follower));
        assert_eq!(
            news_after(&known, 3),
            [(4, 7, None)],
            "the resignation is announced"
        );

        known.remove(GROUP);
        assert_eq!(
            news_after(&known, 0),
            [(2, 8, Some(1))],
            "a removed replica is not announced"
        );
    }
}
