//! The state that a leader keeps during its term.

use crate::config::Config;
use crate::lease::Lease;
use crate::limits;
use crate::log::LogView;
use crate::progress::{EmptyAppend, Phase, ProbeContent, Progress, Sent};
use crate::quorum;
use crate::transfer::LeadershipTransfer;
use crate::types::Round;
use crate::witness::Lag;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use raftline_proto::ids::{Index, Membership, NodeId};
use raftline_proto::time::Monotonic;

/// A leader's view of its peers, uncommitted entries and timers, valid for one term.
#[derive(Debug)]
pub(crate) struct LeaderState {
    /// The progress of the other replicas, sorted by node id.
    pub(crate) peers: Vec<Progress>,
    /// The size of each entry that was proposed in this term and is not committed yet, in log order.
    uncommitted: VecDeque<u64>,
    uncommitted_from: Index,
    uncommitted_bytes: u64,
    /// The last index that a majority holds, at least in memory.
    pub(crate) received: Index,
    /// The last index that this leader's own log is known to hold, at least in memory. It is the last entry appended
    /// before the latest call of `Raft::flush`. If writing that entry had failed, the caller would have reported it by
    /// now, because [`crate::types::Input::AppendFailed`] precedes every other input.
    pub(crate) held: Index,
    /// The number of the latest request to followers to confirm this leadership, and whether it has been sent.
    round: (Round, RoundStage),
    /// The number of the latest leadership confirmation request that a majority has acknowledged.
    pub(crate) confirmed: Round,
    pub(crate) lease: Lease,
    /// The last entry of this term that is durable on a majority, or zero. It equals the commit index, except in a
    /// group with a witness (a voter that stores no records), where a commit also needs all other voters.
    pub(crate) agreed: Index,
    pub(crate) lag: Option<Lag>,
    /// The leadership transfer in progress.
    pub(crate) hand_over: Option<LeadershipTransfer>,
    /// The time at which the leader steps down unless a majority of the voters is up by then. Set only while too few
    /// are up, which can happen right after an election if the voters' heartbeats have not arrived yet.
    quorum_deadline: Option<Monotonic>,
}

/// Whether the live voters are a majority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Quorum {
    /// A majority of the voters is alive, or the leader is still waiting a limited time for a majority to come up
    /// before it steps down.
    Held,
    /// Too few voters are alive.
    Lost,
}

/// Whether the latest request to confirm leadership has been sent to the followers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RoundStage {
    /// The leader's request to confirm its leadership will be sent at the end of the current batch of inputs. All reads
    /// that arrive until then share it.
    Pending,
    /// The leader has sent its request to confirm its leadership, so a later read needs a new request.
    Dispatched,
}

impl LeaderState {
    /// Creates the state for a new term, whose first entry will have index `first`.
    pub(crate) fn new(first: Index, commit: Index) -> Self {
        Self {
            peers: Vec::new(),
            uncommitted: VecDeque::new(),
            uncommitted_from: first,
            uncommitted_bytes: 0,
            received: commit,
            held: Index::ZERO,
            round: (Round(0), RoundStage::Dispatched),
            confirmed: Round(0),
            lease: Lease::default(),
            agreed: Index::ZERO,
            lag: None,
            hand_over: None,
            quorum_deadline: None,
        }
    }

    pub(crate) fn peers(&self) -> &[Progress] {
        &self.peers
    }

    pub(crate) fn progress(&self, node: NodeId) -> Option<&Progress> {
        self.peers.iter().find(|progress| progress.node == node)
    }

    pub(crate) fn progress_mut(&mut self, node: NodeId) -> Option<&mut Progress> {
        self.peers.iter_mut().find(|progress| progress.node == node)
    }

    /// Updates the leader's list of peers after a membership change. For a new peer, the search for the last matching
    /// entry starts at the end of the leader's log.
    pub(crate) fn apply_membership(
        &mut self,
        membership: &Membership,
        local_node: NodeId,
        log: &LogView,
        up: &[NodeId],
    ) {
        self.lease.end();
        self.peers
            .retain(|progress| membership.contains(progress.node));

        for node in membership.all().filter(|node| *node != local_node) {
            if self.progress(node).is_none() {
                let alive = up.binary_search(&node).is_ok();
                self.peers.reserve_exact(1);
                self.peers
                    .push(Progress::new(node, alive, log.last().index.next()));
            }
        }

        self.peers.sort_unstable_by_key(|progress| progress.node);
    }

    /// Returns the earliest expiry of the leader's timers.
    pub(crate) fn deadline(&self) -> Option<Monotonic> {
        let peers = self.peers.iter().filter_map(Progress::deadline);
        let hand_over = self.hand_over.map(|hand_over| hand_over.deadline);
        peers
            .chain(hand_over)
            .chain(self.quorum_deadline)
            .chain(self.lag.and_then(|lag| lag.deadline))
            .min()
    }

    /// Schedules a request to all peers to confirm this leadership, to be sent at the end of the current batch of
    /// inputs. Returns the request's number (its round).
    pub(crate) fn request_confirmation(&mut self) -> Round {
        if let (Round(last), RoundStage::Dispatched) = self.round {
            self.round = (Round(last + 1), RoundStage::Pending);
        }
        let (round, _) = self.round;
        for progress in &mut self.peers {
            progress.require_round(round);
        }
        round
    }

    /// Marks the latest leadership confirmation request as sent at `now`, and returns its round number.
    pub(crate) fn mark_round_sent(&mut self, now: Monotonic) -> Round {
        if self.round.1 == RoundStage::Pending {
            self.lease.note_round_sent(self.round.0, now);
        }
        self.round.1 = RoundStage::Dispatched;
        self.round.0
    }

    /// Returns the latest leadership confirmation round that a majority has acknowledged, if it is newer than at the
    /// last call.
    pub(crate) fn newly_confirmed(
        &mut self,
        membership: &Membership,
        local_node: NodeId,
    ) -> Option<Round> {
        let (latest, _) = self.round;
        if self.confirmed == latest {
            self.lease.confirmed(latest);
            return None;
        }

        let confirmed = quorum::majority_reached(membership, |voter| match voter == local_node {
            true => latest,
            false => self.counted(voter, |progress| progress.confirmed.min(latest)),
        });
        let has_advanced = confirmed > self.confirmed;
        self.confirmed = self.confirmed.max(confirmed);
        self.lease.confirmed(confirmed);
        has_advanced.then_some(confirmed)
    }

    /// Schedules an empty append to every live peer, to show that this leader is alive. Includes `challenger`, the peer
    /// that started a campaign, even if its node appears to be down.
    pub(crate) fn assert_leadership(&mut self, challenger: NodeId) {
        for progress in &mut self.peers {
            if progress.alive || progress.node == challenger {
                progress.notice = EmptyAppend::Due;
            }
        }
    }

    /// Makes the leader search again for the last matching entry of a peer whose node came up or restarted.
    pub(crate) fn peer_up(&mut self, now: Monotonic, node: NodeId, start: Index, config: &Config) {
        if let Some(progress) = self.progress_mut(node) {
            progress.alive = true;
            progress.reset(now, start, config);
        }
    }

    /// Stops replicating to a peer whose node is down, and returns whether this leader still has a majority.
    pub(crate) fn peer_down(
        &mut self,
        now: Monotonic,
        node: NodeId,
        membership: &Membership,
        config: &Config,
    ) -> Quorum {
        if let Some(progress) = self.progress_mut(node) {
            progress.pause();
        }
        if self.hand_over.is_some_and(|hand_over| hand_over.to == node) {
            self.hand_over = None;
        }

        match self.quorum_deadline {
            // The pending quorum deadline decides.
            Some(_) => Quorum::Held,
            None => self.count_alive(now, membership, config),
        }
    }

    /// Starts the timer for stepping down if no majority of the voters is alive, and stops that timer otherwise.
    pub(crate) fn check_quorum(
        &mut self,
        now: Monotonic,
        membership: &Membership,
        config: &Config,
    ) {
        match self.count_alive(now, membership, config) {
            Quorum::Held => self.quorum_deadline = None,
            Quorum::Lost => {
                self.quorum_deadline
                    .get_or_insert(now + config.election_timeout_max);
            }
        }
    }

    /// Returns whether a majority was alive at the last check.
    pub(crate) fn has_quorum(&self) -> bool {
        self.quorum_deadline.is_none()
    }

    /// Checks whether a majority of the voters is up and replies to appends.
    fn count_alive(&self, now: Monotonic, membership: &Membership, config: &Config) -> Quorum {
        let silence = config.election_timeout_max * limits::SILENCE_TIMEOUTS;
        let is_responsive =
            |progress: &Progress| progress.alive && !progress.is_silent(now, silence);
        let has_majority = membership.is_majority(|voter| {
            voter == config.node || self.progress(voter).is_some_and(is_responsive)
        });
        if has_majority {
            Quorum::Held
        } else {
            Quorum::Lost
        }
    }

    /// Runs the expired timers, and returns whether a majority still responds.
    pub(crate) fn tick(
        &mut self,
        now: Monotonic,
        membership: &Membership,
        config: &Config,
    ) -> Quorum {
        for progress in &mut self.peers {
            progress.tick(now, config);
        }

        let is_transfer_overdue = self
            .hand_over
            .is_some_and(|hand_over| hand_over.deadline <= now);
        if is_transfer_overdue {
            // The target did not take over, so this replica keeps leading.
            self.hand_over = None;
        }

        if self.quorum_deadline.is_some_and(|deadline| now < deadline) {
            return Quorum::Held;
        }

        // Clear the expired deadline, or it would fire forever.
        self.quorum_deadline = None;
        self.count_alive(now, membership, config)
    }

    /// Restarts replication at the new log start for each peer whose next entry was deleted by retention, and so can no
    /// longer be sent.
    pub(crate) fn trimmed(&mut self, start: Index, now: Monotonic, config: &Config) {
        for progress in &mut self.peers {
            if progress.next <= start {
                progress.probe(
                    start.next(),
                    Phase::Probe {
                        carry: ProbeContent::Nothing,
                        sent: Sent::No,
                    },
                );
                progress.rearm(true, Index::ZERO, Index::ZERO, now, config);
            }
        }
    }

    /// Returns the last index known to be durable on `node`.
    pub(crate) fn matched(&self, node: NodeId) -> Index {
        self.progress(node)
            .map_or(Index::ZERO, |progress| progress.matched)
    }

    /// Returns the progress with which a peer counts toward a majority. The result is zero for a peer that has rejoined
    /// without its saved votes and is still catching up. Otherwise a committed entry could be lost:
    ///
    /// 1. In a group of five, B votes for C in term 9 and then loses its saved vote.
    /// 2. This leader of term 6 commits an entry with A and B.
    /// 3. D's vote elects C, which lacks the entry.
    pub(crate) fn counted<T: Default>(&self, node: NodeId, reached: impl Fn(&Progress) -> T) -> T {
        self.progress(node)
            .filter(|progress| progress.joined)
            .map(reached)
            .unwrap_or_default()
    }

    /// Counts an appended entry toward the leader's limits on uncommitted entries and bytes.
    pub(crate) fn note_proposed(&mut self, entry_bytes: u64) {
        self.uncommitted.push_back(entry_bytes);
        self.uncommitted_bytes += entry_bytes;
    }

    /// Stops counting the entries through `through` toward the leader's limits on uncommitted entries and bytes.
    pub(crate) fn note_committed(&mut self, through: Index) {
        while self.uncommitted_from <= through {
            let Some(bytes) = self.uncommitted.pop_front() else {
                break;
            };
            self.uncommitted_bytes -= bytes;
            self.uncommitted_from += 1;
        }
    }

    /// Returns whether another proposal fits within the limits on uncommitted entries and bytes.
    pub(crate) fn has_capacity(&self, entry_bytes: u64, config: &Config) -> bool {
        let is_only_entry = self.uncommitted.is_empty();
        let bytes = self.uncommitted_bytes.saturating_add(entry_bytes);
        is_only_entry
            || (bytes <= config.uncommitted_bytes_max
                && self.uncommitted.len() < config.uncommitted_entries_max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;
    use core::time::Duration;

    #[test]
    fn quorum_deadline_is_cleared_when_it_expires() {
        let at = |ms| Monotonic::ZERO + Duration::from_millis(ms);
        let nodes: Vec<NodeId> = (1..=5).map(NodeId).collect();
        let membership = Membership::of_voters(nodes.clone());
        let config = Config::new(NodeId(1), membership.clone(), 1);
        let log = LogView::recovered(crate::types::Recovered::default(), &membership);
        let mut leading = LeaderState::new(Index(1), Index::ZERO);
        leading.apply_membership(&membership, NodeId(1), &log, &[NodeId(2)]);

        // Node 2 was probed and does not reply. Node 3 comes up, but that is not a majority.
        for progress in &mut leading.peers {
            let _asked = progress.order(Index::ZERO, Index::ZERO, Round(0), &config);
            progress.ordered_sent(Index(1), Index(1), 0, at(0), &config);
        }
        leading.peer_up(at(2000), NodeId(3), Index::ZERO, &config);
        leading.check_quorum(at(2000), &membership, &config);
        assert_eq!(leading.quorum_deadline, Some(at(2900)));

        // Node 2 replies in time, so the quorum holds and the deadline is cleared.
        leading.progress_mut(NodeId(2)).unwrap().note_reply();
        assert_eq!(leading.tick(at(2900), &membership, &config), Quorum::Held);
        assert!(
            leading
                .deadline()
                .is_none_or(|deadline| deadline > at(2900)),
            "{:?}",
            leading.deadline()
        );
        assert_eq!(vec![leading.quorum_deadline], [None]);
    }
}
