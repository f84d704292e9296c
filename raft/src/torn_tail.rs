//! Election rules for a replica that found a torn tail at startup.
//!
//! A torn tail is usually a write interrupted by a power failure, but it may be acknowledged entries that became
//! corrupt. Another replica then has them, and no leader may be elected without them. For example, A and B acknowledge
//! entry 9, which commits, and C has only 8. All lose power, and A's entry 9 is corrupted. If A and C restart first,
//! either would elect the other.
//!
//! Until it holds all entries that a leader has committed, such a replica therefore neither votes nor campaigns before
//! it knows where every voter's log ends. It then supports only a log that is at least as up to date as all others.
//! Without a leader, every voter campaigns and thereby reports its last entry. The replica waits at most [`TORN_WAIT`]
//! for a node that is down, and at most [`SILENT_WAIT`] for a node that is up but silent, whose replica must be closed.
//! Silence counts only from the first campaign, because a caller with many groups may delay their election timers.

use crate::limits::{SILENT_WAIT, TORN_WAIT};
use crate::raft::Raft;
use alloc::collections::BTreeMap;
use raftline_proto::ids::{EntryId, NodeId};
use raftline_proto::time::Monotonic;

/// The last entries of the other replicas' logs. A replica whose log lost its end at startup collects them before it
/// votes or campaigns, so that it does not help to elect a leader that lacks the lost entries.
#[derive(Debug)]
pub(crate) struct TornTailWait {
    /// When this replica began to collect the other replicas' log ends: at startup, or at its last contact with a
    /// leader.
    since: Monotonic,
    /// The last entry that each peer reported, with the time of its latest report.
    ends: BTreeMap<NodeId, (Monotonic, EntryId)>,
    /// For each peer, the first campaign since its latest report, and since its node came up.
    silent_since: BTreeMap<NodeId, Monotonic>,
}

impl TornTailWait {
    pub(crate) const fn new(since: Monotonic) -> Self {
        Self {
            since,
            ends: BTreeMap::new(),
            silent_since: BTreeMap::new(),
        }
    }

    /// Discards the log ends that peers have reported, on contact with a leader. If that leader fails before this
    /// replica has caught up, the peers' logs may have changed.
    pub(crate) fn restart(&mut self, now: Monotonic) {
        *self = Self::new(now);
    }

    /// Returns whether, as far as `voter` is concerned, this replica may help to elect a candidate whose log ends with
    /// `last`. It may if the voter's log is not more up to date, or if the voter has not reported its log end in time.
    fn allows(&self, now: Monotonic, last: EntryId, voter: NodeId, is_up: bool) -> bool {
        let last_report = self.ends.get(&voter);
        if let Some((_, end)) = last_report.filter(|(at, _)| now < *at + SILENT_WAIT) {
            return *end <= last;
        }

        if is_up {
            let silent_since = self.silent_since.get(&voter);
            silent_since.is_some_and(|at| now >= *at + SILENT_WAIT)
        } else {
            now >= self.since + TORN_WAIT
        }
    }
}

impl Raft {
    /// Returns whether this replica started with [`Recovered::torn`](crate::types::Recovered::torn) and has not caught
    /// up with a leader yet. If it restarts before that, the caller must set the flag again.
    #[must_use]
    pub const fn may_lack_entries(&self) -> bool {
        self.torn_wait.is_some()
    }

    /// Records that a peer's node came up.
    pub(crate) fn note_peer_up(&mut self, node: NodeId) {
        if let Some(wait) = &mut self.torn_wait {
            wait.silent_since.remove(&node);
        }
    }

    /// Records that this replica or another one campaigns, which a voter with a longer log answers with its own campaign.
    pub(crate) fn note_campaign(&mut self, now: Monotonic) {
        if let Some(wait) = &mut self.torn_wait {
            for voter in self.log.membership().electors() {
                wait.silent_since.entry(voter).or_insert(now);
            }
        }
    }

    /// Records the last entry from a peer's vote or pre-vote request.
    pub(crate) fn note_log_end(&mut self, now: Monotonic, from: NodeId, last: EntryId) {
        self.note_campaign(now);
        if let Some(wait) = &mut self.torn_wait {
            wait.ends.insert(from, (now, last));
            wait.silent_since.remove(&from);
        }
    }

    /// Returns whether this replica may help to elect a candidate whose log ends with `last`. That is restricted only
    /// if startup truncated an invalid end of this replica's log, which may have held acknowledged entries.
    pub(crate) fn may_elect(&self, now: Monotonic, last: EntryId) -> bool {
        let Some(wait) = &self.torn_wait else {
            return true;
        };
        let mut other_voters = self
            .membership()
            .electors()
            .filter(|voter| *voter != self.config.node);
        other_voters.all(|voter| wait.allows(now, last, voter, self.is_up(voter)))
    }
}
