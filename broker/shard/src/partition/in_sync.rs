//! Tracks a partition's in-sync replicas (Kafka's ISR) on its leader. The set does not affect commits, which Raft alone
//! decides.
//!
//! A follower is in sync while its broker is up and it was fully caught up at some moment in the last
//! [`IN_SYNC_LAG_MAX`] (Kafka's `replica.lag.time.max.ms`). Moments before its broker last went down do not count. A
//! new leader knows no in-sync followers until they acknowledge, and reports the set after at most
//! [`IN_SYNC_CHECK_INTERVAL`].

use super::Partition;
use crate::group::context::Context;
use crate::group::{Change, Group};
use crate::limits::{IN_SYNC_CHECK_INTERVAL, IN_SYNC_LAG_MAX};
use crate::types::{Effect, FollowerDescription};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use raftline_proto::ids::{Index, NodeId, Term};
use raftline_proto::time::Monotonic;

/// The leader's record of its followers' progress. Empty on other replicas.
#[derive(Debug, Default)]
pub(crate) struct InSync {
    /// The term in which this in-sync state was recorded, and the time of the first in-sync check in that term.
    since: Option<(Term, Monotonic)>,
    followers: Vec<(NodeId, Follower)>,
    /// The in-sync replicas that this leader last reported in this term.
    reported: Option<Vec<NodeId>>,
    /// The lag of each lagging follower, in entries, as this leader last reported it for the metrics.
    behind: Option<Vec<(NodeId, u64)>>,
    /// Whether every follower that was up at the last check is reported as in sync. No acknowledgement can then change
    /// the set.
    is_complete: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Follower {
    /// A time since the follower's broker came up, and the leader's last index at that time. Once the follower has that
    /// index, it counts as having been fully caught up at that time.
    mark: Option<(Monotonic, Index)>,
    caught_up: Option<Monotonic>,
}

/// The result of an in-sync check.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct InSyncCheck {
    /// The sorted in-sync replicas, if they changed.
    pub changed: Option<Vec<NodeId>>,
    /// The number of entries that each lagging follower lacks, if that changed.
    pub behind: Option<Vec<(NodeId, u64)>>,
    /// True if the in-sync replicas cannot change until the Raft group handles another event, so that no timer is
    /// needed.
    pub settled: bool,
}

impl InSync {
    /// Checks the followers of the leader `own`, whose log ends at `last`.
    pub fn check(
        &mut self,
        now: Monotonic,
        (own, term, last): (NodeId, Term, Index),
        followers: &[FollowerDescription],
    ) -> InSyncCheck {
        let since = match self.since {
            Some((known, since)) if known == term => since,
            Some(_) | None => {
                *self = Self {
                    since: Some((term, now)),
                    ..Self::default()
                };
                now
            }
        };

        let known = |node| {
            self.followers
                .iter()
                .find(|(known, _)| *known == node)
                .copied()
        };
        self.followers = followers
            .iter()
            .map(|seen| known(seen.node).unwrap_or((seen.node, Follower::default())))
            .collect();

        let lacks = |seen: &FollowerDescription| last.0.saturating_sub(seen.matched.0);
        let behind = followers
            .iter()
            .map(|seen| (seen.node, lacks(seen)))
            .filter(|(_, lacks)| *lacks > 0);
        let behind: Vec<(NodeId, u64)> = behind.collect();
        let behind =
            (self.behind.as_ref() != Some(&behind)).then(|| self.behind.insert(behind).clone());
        let mut in_sync = BTreeSet::from([own]);
        let mut settled = true;

        for (seen, (_, follower)) in followers.iter().zip(&mut self.followers) {
            settled &= seen.matched >= last;
            if !seen.alive {
                // Forget the follower's progress, because records may be appended while it is down.
                *follower = Follower {
                    mark: None,
                    caught_up: None,
                };
                continue;
            }

            let (at, end) = *follower.mark.get_or_insert((now, last));
            if seen.matched >= last {
                *follower = Follower {
                    mark: Some((now, last)),
                    caught_up: Some(now),
                };
            } else if seen.matched >= end {
                *follower = Follower {
                    mark: Some((now, last)),
                    caught_up: Some(at),
                };
            }

            if follower
                .caught_up
                .is_some_and(|at| now.since(at) <= IN_SYNC_LAG_MAX)
            {
                in_sync.insert(seen.node);
            }
        }

        let complete = in_sync.len() > followers.len();
        // Up-to-date followers acknowledge shortly after an election. Until then, the cluster keeps the previous term's
        // set.
        let may_tell =
            complete || self.reported.is_some() || now.since(since) >= IN_SYNC_CHECK_INTERVAL;
        let in_sync: Vec<NodeId> = in_sync.into_iter().collect();
        let news = (may_tell && self.reported.as_ref() != Some(&in_sync)).then_some(in_sync);

        if let Some(news) = &news {
            self.reported = Some(news.clone());
        }
        self.is_complete = self.reported.is_some()
            && followers
                .iter()
                .all(|seen| !seen.alive || self.has(seen.node));

        InSyncCheck {
            changed: news,
            behind,
            settled: settled && self.reported.is_some(),
        }
    }

    /// Returns whether all `voters` were reported as in sync in this term.
    fn all_reported(&self, term: Term, voters: &[NodeId]) -> bool {
        self.since.is_some_and(|(known, _)| known == term)
            && self.reported.as_deref() == Some(voters)
    }

    /// Returns whether the replica is in the last reported in-sync set.
    pub fn has(&self, node: NodeId) -> bool {
        self.reported
            .as_ref()
            .is_some_and(|told| told.contains(&node))
    }

    /// Clears the state when this replica stops leading.
    pub fn forget(&mut self) {
        *self = Self::default();
    }
}

impl Partition {
    /// Returns whether recomputing the in-sync replicas can be skipped until their next scheduled check, because all
    /// voters that are up are in sync. A busy partition calls this after every batch of events.
    pub fn is_in_sync_known(&self, group: &Group, change: Change) -> bool {
        let is_due_later = group.is_in_sync_check_due;
        if change < Change::Any
            && (group.leading.is_none() || (is_due_later && self.in_sync.is_complete))
        {
            return true;
        }

        let Some(status) = group.status() else {
            return true;
        };
        let Some(term) = group.leading else {
            return self.in_sync.since.is_none();
        };
        let (voters, all_answer) = status.voters();
        self.in_sync.all_reported(term, voters)
            && (voters.len() == 1 || (is_due_later && all_answer))
    }

    /// Checks the leader's followers and reports any changes. Returns whether another check is needed soon.
    pub fn check_in_sync<P>(&mut self, context: &mut Context<'_, '_, P>) -> bool {
        let Some(status) = context.status() else {
            return false;
        };
        let Some(term) = context.group().leading else {
            self.in_sync.forget();
            return false;
        };

        let group = context.id();
        let end = (context.node(), term, status.last());
        let found = self
            .in_sync
            .check(context.now().monotonic, end, &status.voting_followers());
        if let Some(nodes) = found.changed {
            context.effect(Effect::InSync { group, term, nodes });
        }
        if let Some(nodes) = found.behind {
            context.effect(Effect::Behind { group, nodes });
        }

        !found.settled
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use core::time::Duration;

    fn at(ms: u64) -> Monotonic {
        Monotonic::ZERO + Duration::from_millis(ms)
    }

    /// Runs an in-sync check as node 1, the leader in `term`. `followers` holds the match index and liveness of nodes 2
    /// and 3. Returns the reported in-sync set, and whether no further check is needed.
    fn check(
        state: &mut InSync,
        ms: u64,
        term: u64,
        last: u64,
        followers: [(u64, bool); 2],
    ) -> (Option<Vec<u32>>, bool) {
        let seen = |(node, (matched, alive)): (u32, (u64, bool))| FollowerDescription {
            node: NodeId(node),
            matched: Index(matched),
            alive,
            bytes_behind: 0,
            bytes_per_second: 0,
            bytes_shipped: 0,
            asked_since: None,
            consecutive_errors: 0,
            in_flight_bytes: 0,
            is_probed: false,
        };
        let followers: Vec<FollowerDescription> = (2..).zip(followers).map(seen).collect();
        let found = state.check(at(ms), (NodeId(1), Term(term), Index(last)), &followers);

        (
            found
                .changed
                .map(|nodes| nodes.iter().map(|node| node.0).collect()),
            found.settled,
        )
    }

    #[test]
    fn caught_up_followers_are_in_sync_and_each_change_is_reported_once() {
        let mut state = InSync::default();
        assert_eq!(
            check(&mut state, 0, 1, 9, [(0, true), (0, true)]),
            (None, false),
            "no follower has acknowledged yet"
        );
        assert_eq!(
            check(&mut state, 5, 1, 9, [(9, true), (0, true)]),
            (None, false),
            "the other follower may still acknowledge"
        );
        assert_eq!(
            check(&mut state, 6, 1, 9, [(9, true), (9, true)]),
            (Some(alloc::vec![1, 2, 3]), true),
            "reported as soon as all are in sync"
        );
        assert_eq!(
            check(&mut state, 7, 1, 9, [(9, true), (9, true)]),
            (None, true)
        );
        assert_eq!(
            check(&mut state, 8, 1, 9, [(9, true), (9, false)]),
            (Some(alloc::vec![1, 2]), true),
            "its node is silent"
        );
        assert_eq!(
            check(&mut state, 9, 1, 9, [(9, true), (9, true)]),
            (Some(alloc::vec![1, 2, 3]), true)
        );
    }

    #[test]
    fn a_follower_far_behind_a_new_leader_is_not_in_sync_until_it_catches_up() {
        let mut state = InSync::default();
        assert_eq!(
            check(&mut state, 0, 2, 1000, [(3, true), (1000, true)]).0,
            None
        );
        assert_eq!(
            check(&mut state, 1000, 2, 1000, [(400, true), (1000, true)]).0,
            Some(alloc::vec![1, 3])
        );
        assert_eq!(
            check(&mut state, 2000, 2, 1000, [(999, true), (1000, true)]),
            (None, false)
        );
        assert_eq!(
            check(&mut state, 2500, 2, 1000, [(1000, true), (1000, true)]).0,
            Some(alloc::vec![1, 2, 3])
        );
    }

    #[test]
    fn a_steadily_lagging_follower_stays_in_sync_and_a_stalled_one_drops_out() {
        let mut state = InSync::default();
        check(&mut state, 0, 1, 0, [(0, true), (0, true)]);

        // Both are always three seconds behind.
        for second in 1..60 {
            let behind = u64::saturating_sub(second, 3) * 100;
            let (news, settled) = check(
                &mut state,
                second * 1000,
                1,
                second * 100,
                [(behind, true), (behind, true)],
            );
            assert_eq!((news, settled), (None, false), "second {second}");
        }

        // Node 2 stops making progress.
        let mut gone = None;
        for second in 60..90 {
            let behind = (second - 3) * 100;
            if let (Some(news), _) = check(
                &mut state,
                second * 1000,
                1,
                second * 100,
                [(5600, true), (behind, true)],
            ) {
                assert_eq!((news, gone), (alloc::vec![1, 3], None));
                gone = Some(second);
            }
        }

        let gone = gone.expect("the follower drops out");
        assert!(
            gone - 56 <= 2 + IN_SYNC_LAG_MAX.as_secs(),
            "in second {gone}"
        );
    }

    #[test]
    fn a_follower_that_was_briefly_down_must_catch_up_again() {
        let mut state = InSync::default();
        check(&mut state, 0, 1, 9, [(9, true), (9, true)]);
        assert_eq!(
            check(&mut state, 100, 1, 9, [(9, true), (9, false)]).0,
            Some(alloc::vec![1, 2])
        );

        for (ms, matched) in [(2000, 9), (3000, 500), (4000, 699)] {
            assert_eq!(
                check(&mut state, ms, 1, 700, [(700, true), (matched, true)]),
                (None, false)
            );
        }

        assert_eq!(
            check(&mut state, 5000, 1, 700, [(700, true), (700, true)]).0,
            Some(alloc::vec![1, 2, 3])
        );
    }

    #[test]
    fn a_new_term_starts_without_in_sync_followers() {
        let mut state = InSync::default();
        check(&mut state, 0, 1, 9, [(9, true), (9, true)]);
        assert_eq!(
            check(&mut state, 100, 3, 9, [(0, true), (0, true)]),
            (None, false)
        );
        assert_eq!(
            check(&mut state, 1100, 3, 9, [(0, true), (0, true)]).0,
            Some(alloc::vec![1])
        );

        state.forget();
        assert_eq!(
            check(&mut state, 1200, 3, 9, [(9, true), (9, true)]).0,
            Some(alloc::vec![1, 2, 3])
        );
    }
}
