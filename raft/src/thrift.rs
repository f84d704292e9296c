//! Thrifty replication: a leader sends new entries at once only to as many followers as a majority needs.

use crate::leader_state::LeaderState;
use crate::progress::Phase;
use crate::raft::{Raft, RoleState};
use crate::types::{Output, Urgency};
use raftline_proto::ids::Index;

impl Raft {
    /// Sets whether this replica, as the leader, marks the appends that a majority does not need as
    /// [`Urgency::Unhurried`]. A transport can then send fewer, larger packets. In return, a follower that stalls delays
    /// a commit until the transport has sent the other appends.
    pub fn set_thrifty(&mut self, is_thrifty: bool) {
        self.is_thrifty = is_thrifty;
    }

    /// Lowers the urgency of the spare ones among the appends of one flush.
    pub(crate) fn mark_spare_appends(&self, appends: &mut [Output]) {
        let RoleState::Leader(leading) = &self.state else {
            return;
        };

        let membership = self.log.membership();
        if membership.is_joint()
            || !membership.witnesses.is_empty()
            || !membership.is_voter(self.config.node)
        {
            return;
        }

        let followers_needed = membership.voters.len() / 2;
        for position in 0..appends.len() {
            let Some(own) = self.rank(leading, &appends[position]) else {
                continue;
            };

            let better = appends
                .iter()
                .filter(|other| self.rank(leading, other) > Some(own))
                .count();
            if better >= followers_needed
                && let Output::Replicate { urgency, .. } = &mut appends[position]
            {
                *urgency = Urgency::Unhurried;
            }
        }
    }

    /// Returns how strongly an append is preferred, or `None` if it cannot bring a commit nearer.
    ///
    /// The follower that has acknowledged the most comes first, so a slow one loses its place. Equal followers take
    /// turns, so that each urgent append carries the spare ones that wait for the same node.
    fn rank(&self, leading: &LeaderState, append: &Output) -> Option<(Index, u64)> {
        let Output::Replicate {
            to, from, up_to, ..
        } = *append
        else {
            return None;
        };

        let position = leading.peers.iter().position(|peer| peer.node == to)?;
        let peer = &leading.peers[position];
        let counts = peer.joined && self.log.membership().is_voter(to);
        if from == up_to || peer.phase != Phase::Stream || !counts {
            return None;
        }

        let turn = (up_to.get() + position as u64) % leading.peers.len() as u64;
        Some((peer.matched, turn))
    }
}
