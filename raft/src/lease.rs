//! Leases (section 6.4.1 of Ongaro's thesis): for a while after a majority has confirmed it, a leader knows without asking that there is no other.
//!
//! A follower that hears of a new round grants no vote for the shortest election timeout, nor does one that has just started. The leader counts
//! from when the round *left*, so a pause or a slow answer only shortens the lease. Votes in a hand-over are exempt from the promise, and the
//! request for them may arrive at any time: after one the term has no lease any more.

use crate::raft::{Raft, RoleState};
use crate::types::Round;
use raftline_proto::time::Monotonic;

/// What a leader knows of its followers' promises.
#[derive(Debug, Default)]
pub(crate) struct Lease {
    /// A round that is not confirmed yet, and when it left.
    timed: Option<(Round, Monotonic)>,
    /// When the last such round left that is confirmed.
    since: Option<Monotonic>,
    is_forfeited: bool,
}

impl Lease {
    pub(crate) fn round_leaves(&mut self, round: Round, now: Monotonic) {
        self.timed.get_or_insert((round, now));
    }

    pub(crate) fn confirmed(&mut self, through: Round) {
        if let Some((_, left)) = self.timed.take_if(|(round, _)| *round <= through) {
            self.since = Some(left);
        }
    }

    /// The voters are others, who have promised nothing.
    pub(crate) fn end(&mut self) {
        self.since = None;
    }

    /// Another replica was asked to take over.
    pub(crate) fn forfeit(&mut self) {
        self.is_forfeited = true;
    }
}

impl Raft {
    /// Whether this replica leads, and nobody else can have been elected by `now`. True only if no replica's monotonic clock runs faster than this
    /// one's by more than `drift_percent`, all have the same shortest election timeout, and each reads its clock after it has taken its input.
    #[must_use]
    pub fn has_lease(&self, now: Monotonic, drift_percent: u8) -> bool {
        let RoleState::Leader(leading) = &self.state else { return false };
        let span = self.config.election_timeout_min * 100 / (100 + u32::from(drift_percent));
        let is_running = leading.lease.since.is_some_and(|since| now < since + span);
        is_running && !leading.lease.is_forfeited && self.knows_commit()
    }

    /// The latest round of [`Raft::confirm`] that a majority has answered; `None` if this replica does not lead.
    #[must_use]
    pub const fn confirmed(&self) -> Option<Round> {
        if let RoleState::Leader(leading) = &self.state { Some(leading.confirmed) } else { None }
    }
}
