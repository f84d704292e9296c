//! Leader leases (section 6.4.1 of Ongaro's thesis). For a short time after a majority has confirmed it, a leader knows
//! without asking that no other leader exists.
//!
//! A follower grants no vote for the minimum election timeout after it receives a new round or restarts. The leader
//! counts from the time the round was *sent*, so a pause or a slow reply only shortens the lease. Votes in a leadership
//! transfer are exempt, and their request may arrive at any time, so a transfer disables leases for the rest of the
//! term.

use crate::raft::{Raft, RoleState};
use crate::types::Round;
use raftline_proto::time::Monotonic;

/// The state of a leader's lease: the period during which a majority has promised not to vote for another candidate.
#[derive(Debug, Default)]
pub(crate) struct Lease {
    /// The number and send time of a request to confirm this leadership that no majority has acknowledged yet.
    timed: Option<(Round, Monotonic)>,
    /// The start of the lease, which is the send time of the last leadership confirmation request that a majority
    /// acknowledged.
    since: Option<Monotonic>,
    is_forfeited: bool,
}

impl Lease {
    pub(crate) fn note_round_sent(&mut self, round: Round, now: Monotonic) {
        self.timed.get_or_insert((round, now));
    }

    pub(crate) fn confirmed(&mut self, through: Round) {
        if let Some((_, sent_at)) = self.timed.take_if(|(round, _)| *round <= through) {
            self.since = Some(sent_at);
        }
    }

    /// Ends the leader's lease after a membership change, because the new voters have not promised to refrain from
    /// voting for another candidate.
    pub(crate) fn end(&mut self) {
        self.since = None;
    }

    /// Disables leases for this term, because another replica was asked to take over.
    pub(crate) fn forfeit(&mut self) {
        self.is_forfeited = true;
    }
}

impl Raft {
    /// Returns whether this replica leads and no other leader can have been elected by `now`.
    ///
    /// This assumes that no replica's monotonic clock runs more than `drift_percent` faster than this one's, that all
    /// replicas have the same minimum election timeout, and that each reads its clock after taking its input.
    #[must_use]
    pub fn has_lease(&self, now: Monotonic, drift_percent: u8) -> bool {
        let RoleState::Leader(leading) = &self.state else {
            return false;
        };
        let span = self.config.election_timeout_min * 100 / (100 + u32::from(drift_percent));
        let is_running = leading.lease.since.is_some_and(|since| now < since + span);
        is_running && !leading.lease.is_forfeited && self.knows_commit()
    }

    /// Returns the latest round of [`Raft::confirm`] that a majority has acknowledged, or `None` on a non-leader.
    #[must_use]
    pub const fn confirmed(&self) -> Option<Round> {
        if let RoleState::Leader(leading) = &self.state {
            Some(leading.confirmed)
        } else {
            None
        }
    }
}
