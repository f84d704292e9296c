//! Leader election with pre-vote.
//!
//! Safety: a replica grants one vote per term, and a candidate counts each vote once. Every vote, including a
//! candidate's own, is durable before it is sent or counted.
//!
//! Liveness: a voter without evidence of a live leader runs an election timer. A follower that rejects a campaign
//! because of its leader also starts a timer ([`Raft::challenge_leader`]). A leader that sees such a campaign contacts all peers.

use crate::config::{FirstCampaign, PreVote};
use crate::follower::FollowerState;
use crate::raft::{ElectionTimer, Grant, Raft, RoleState};
use crate::types::{Alarm, Message, Output};
use alloc::vec::Vec;
use raftline_proto::ids::{EntryId, HardState, NodeId, Term};
use raftline_proto::limits::TERM_MAX;
use raftline_proto::time::Monotonic;

/// The votes or pre-votes collected in one election round.
#[derive(Debug)]
pub(crate) struct Ballot {
    /// The nodes that granted their vote, without duplicates.
    granted: Vec<NodeId>,
    /// Whether the previous leader requested this election.
    transfer: Transfer,
}

/// Whether an election is part of a leadership transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transfer {
    /// The leader requested the election, so its followers may vote although it is alive.
    Asked,
    /// A timeout started the election.
    None,
}

impl Ballot {
    const fn new(transfer: Transfer) -> Self {
        Self {
            granted: Vec::new(),
            transfer,
        }
    }

    fn add(&mut self, node: NodeId) {
        if !self.granted.contains(&node) {
            self.granted.push(node);
        }
    }
}

impl Raft {
    /// Handles the election timeout, which expires when no leader has made contact or a campaign has not collected
    /// enough votes.
    pub(crate) fn on_election_timeout(&mut self, now: Monotonic, outputs: &mut Vec<Output>) {
        if self.must_announce_step_down() {
            self.broadcast_stepped_down(self.hard_state.term, outputs);
            self.arm_election(now);
            return;
        }

        assert!(self.is_voter(), "only voters run an election timer");
        if self.is_witness() {
            // A witness never campaigns. It forgets the silent leader so that it may vote for another.
            self.leader = None;
            self.election = None;
            self.announce(outputs);
            return;
        }

        if self.hard_state.joining {
            self.arm_election(now);
            return;
        }

        if !self.has_term_left() {
            self.leader = None;
            self.refuse_to_campaign(now, outputs);
            return;
        }

        self.note_campaign(now);
        match self.config.pre_vote {
            // A candidate whose round timed out also repeats the pre-vote, because it may be isolated by now.
            PreVote::On => self.start_pre_vote(now, outputs),
            PreVote::Off if self.may_elect(now, self.log.last()) => {
                self.campaign(now, Transfer::None, outputs)
            }
            PreVote::Off => self.arm_election(now),
        }
    }

    /// Returns whether the term can still be incremented. It must not exceed `TERM_MAX`, because peers close a
    /// connection that carries a higher term.
    const fn has_term_left(&self) -> bool {
        self.hard_state.term.get() < TERM_MAX
    }

    /// Stays in the current role and raises an alarm, because the term is at its maximum and cannot be incremented.
    /// This is not a panic, so that a faulty peer that inflates the term cannot stop the process.
    fn refuse_to_campaign(&mut self, now: Monotonic, outputs: &mut Vec<Output>) {
        self.arm_election(now);
        self.announce(outputs);
        outputs.push(Output::Alarm(Alarm::NoTermLeft {
            term: self.hard_state.term,
        }));
    }

    fn start_pre_vote(&mut self, now: Monotonic, outputs: &mut Vec<Output>) {
        let mut ballot = Ballot::new(Transfer::None);
        ballot.add(self.config.node);
        self.leader = None;
        self.state = RoleState::PreCandidate(ballot);
        self.arm_election(now);

        let is_first_campaign = self.hard_state == HardState::default();
        if is_first_campaign
            && self.config.first_campaign == FirstCampaign::AtOnce
            && let Some(timer) = &mut self.election
        {
            // Retry quickly: the other replicas of a new group may not exist yet, but soon will.
            timer.deadline = now + self.first_wait;
            self.first_wait = (self.first_wait * 2).min(self.config.resend);
        }

        self.announce(outputs);
        let message = Message::PreVote {
            term: self.hard_state.term.next(),
            last: self.log.last(),
        };
        self.send_to_voters(&message, outputs);
        self.count_pre_votes(now, outputs);
    }

    fn count_pre_votes(&mut self, now: Monotonic, outputs: &mut Vec<Output>) {
        let RoleState::PreCandidate(ballot) = &self.state else {
            return;
        };
        let is_majority = self
            .log
            .membership()
            .is_majority(|voter| ballot.granted.contains(&voter));
        if is_majority && self.may_elect(now, self.log.last()) {
            self.campaign(now, Transfer::None, outputs);
        }
    }

    /// Increments the term and votes for this replica. Vote requests are sent once that is durable
    /// ([`Self::on_saved`]).
    pub(crate) fn campaign(
        &mut self,
        now: Monotonic,
        transfer: Transfer,
        outputs: &mut Vec<Output>,
    ) {
        assert!(
            self.is_voter() && !self.hard_state.joining,
            "only voters campaign"
        );

        if !self.has_term_left() {
            self.refuse_to_campaign(now, outputs);
            return;
        }

        let term = self.hard_state.term.next();
        let voted_for = Some(self.config.node);
        self.hard_state = HardState {
            term,
            voted_for,
            ..self.hard_state
        };
        self.grant = Grant::None;
        self.leader = None;
        self.term_leader = None;
        self.state = RoleState::Candidate(Ballot::new(transfer));

        // The timer starts when the requests are sent. Otherwise a disk slower than the timeout would prevent the
        // candidate from ever sending them. Meanwhile the other replicas can elect a leader without it.
        self.election = None;
        self.announce(outputs);
    }

    /// Sends the vote requests or the vote grant that waited for the hard state to become durable.
    pub(crate) fn on_saved(&mut self, now: Monotonic, outputs: &mut Vec<Output>) {
        assert!(self.is_saved(), "the hard state is not durable yet");
        match &mut self.state {
            RoleState::Candidate(ballot) => {
                // The request must not be sent earlier, and the candidate's own vote must not count earlier. Otherwise:
                // 1. The candidate requests term 5 and wins with B's vote.
                // 2. It crashes before term 5 is durable.
                // 3. It restarts in term 4 and votes for C in term 5, which then has a second leader.
                let transfer = ballot.transfer == Transfer::Asked;

                ballot.add(self.config.node);
                let message = Message::Vote {
                    term: self.hard_state.term,
                    last: self.log.last(),
                    transfer,
                };

                self.arm_election(now);
                self.send_to_voters(&message, outputs);
                self.count_votes(now, outputs);
            }
            RoleState::Follower(_) | RoleState::PreCandidate(_) | RoleState::Leader(_) => {
                self.send_vote_grant(outputs)
            }
        }
    }

    fn count_votes(&mut self, now: Monotonic, outputs: &mut Vec<Output>) {
        let RoleState::Candidate(ballot) = &self.state else {
            return;
        };
        let is_majority = self
            .log
            .membership()
            .is_majority(|voter| ballot.granted.contains(&voter));
        if is_majority {
            self.become_leader(now, outputs);
        }
    }

    fn send_vote_grant(&mut self, outputs: &mut Vec<Output>) {
        if self.grant == Grant::Due
            && let Some(to) = self.hard_state.voted_for
        {
            self.grant = Grant::None;
            let message = Message::VoteReply {
                term: self.hard_state.term,
                granted: true,
            };
            outputs.push(Output::Send { to, message });
        }
    }

    /// Handles a pre-vote request, which asks whether `from` could win `term`.
    pub(crate) fn on_pre_vote(
        &mut self,
        now: Monotonic,
        from: NodeId,
        term: Term,
        last: EntryId,
        outputs: &mut Vec<Output>,
    ) {
        self.forget_campaigning_leader(now, from, term, outputs);
        self.forget_superseded_leader(now, last, outputs);
        self.note_log_end(now, from, last);

        let live_leader = self.live_leader(now);
        let granted = live_leader.is_none()
            && term > self.hard_state.term
            && last >= self.log.last()
            && now >= self.grants_from
            && !self.hard_state.joining
            && self.may_elect(now, last);

        let reply_term = if granted { term } else { self.hard_state.term };
        let message = Message::PreVoteReply {
            term: reply_term,
            granted,
            leader: live_leader,
        };
        outputs.push(Output::Send { to: from, message });

        if live_leader.is_some() {
            self.challenge_leader(now, from);
        }
    }

    /// Handles a pre-vote reply. A rejection may carry a newer term. Grants for another term are stale.
    pub(crate) fn on_pre_vote_reply(
        &mut self,
        now: Monotonic,
        from: NodeId,
        term: Term,
        granted: bool,
        outputs: &mut Vec<Output>,
    ) {
        if !granted {
            if term > self.hard_state.term && self.membership().contains(from) {
                self.become_follower(now, term, None, outputs);
            }
            return;
        }

        let proposed_term = self.hard_state.term.next();
        if let RoleState::PreCandidate(ballot) = &mut self.state
            && term == proposed_term
        {
            ballot.add(from);
            self.count_pre_votes(now, outputs);
        }
    }

    /// Handles a vote request (RequestVote).
    pub(crate) fn on_vote(
        &mut self,
        now: Monotonic,
        from: NodeId,
        term: Term,
        last: EntryId,
        transfer: bool,
        outputs: &mut Vec<Output>,
    ) {
        if term < self.hard_state.term {
            self.refuse_vote(from, outputs);
            return;
        }

        self.forget_campaigning_leader(now, from, term, outputs);
        self.forget_superseded_leader(now, last, outputs);
        self.note_log_end(now, from, last);

        if self.hard_state.joining {
            return;
        }

        if !transfer {
            // While a leader is alive, neither grant the vote nor adopt the term: a node that cannot hear the leader
            // would depose it repeatedly. If that node is a member, the leader learns the higher term from its append
            // replies and steps down once, so the node is not locked out.
            if term > self.hard_state.term && self.live_leader(now).is_some() {
                self.challenge_leader(now, from);
                return;
            }
            if now < self.grants_from || !self.may_elect(now, last) {
                return;
            }
        }

        if term > self.hard_state.term {
            self.become_follower(now, term, None, outputs);
        }

        let is_vote_available = self
            .hard_state
            .voted_for
            .is_none_or(|candidate| candidate == from);
        // The candidate's log must hold every entry that we may have helped commit: compare last term, then length.
        if !is_vote_available || self.term_leader.is_some() || last < self.log.last() {
            self.refuse_vote(from, outputs);
            return;
        }

        self.hard_state.voted_for = Some(from);
        self.grant = Grant::Due;
        if self.is_saved() {
            // The same candidate asked again, so the first reply was lost.
            self.send_vote_grant(outputs);
        } else {
            // The grant is sent once the vote is durable. Otherwise:
            // 1. We grant A our vote in term 5.
            // 2. We crash before the vote is durable.
            // 3. We restart and vote for B in term 5, so both A and B lead it.
            self.arm_election(now);
        }
    }

    /// Rejects a vote request immediately. A rejection promises nothing, so it need not wait for the term to be
    /// durable.
    fn refuse_vote(&self, to: NodeId, outputs: &mut Vec<Output>) {
        let message = Message::VoteReply {
            term: self.hard_state.term,
            granted: false,
        };
        outputs.push(Output::Send { to, message });
    }

    /// Handles a vote reply. Votes for another term are stale.
    pub(crate) fn on_vote_reply(
        &mut self,
        now: Monotonic,
        from: NodeId,
        term: Term,
        granted: bool,
        outputs: &mut Vec<Output>,
    ) {
        if term > self.hard_state.term {
            if self.membership().contains(from) {
                self.become_follower(now, term, None, outputs);
            }
            return;
        }

        // No request is sent before the term is durable, so ignore any reply that arrives earlier.
        let is_valid_grant = granted && term == self.hard_state.term && self.is_saved();
        if let RoleState::Candidate(ballot) = &mut self.state
            && is_valid_grant
        {
            ballot.add(from);
            self.count_votes(now, outputs);
        }
    }

    /// Handles a leader's announcement that it has stepped down.
    pub(crate) fn on_stepped_down(
        &mut self,
        now: Monotonic,
        from: NodeId,
        term: Term,
        outputs: &mut Vec<Output>,
    ) {
        if term > self.hard_state.term && self.membership().contains(from) {
            self.become_follower(now, term, None, outputs);
        } else if term == self.hard_state.term
            && self.leader == Some(from)
            && from != self.config.node
        {
            self.forget_leader(now, outputs);
        }
    }

    /// Forgets the current leader if that node campaigns for a newer term, which shows that it lost leadership without
    /// this replica noticing.
    ///
    /// Only a newer term proves this: the request that won the *current* term may arrive late or twice.
    fn forget_campaigning_leader(
        &mut self,
        now: Monotonic,
        from: NodeId,
        term: Term,
        outputs: &mut Vec<Output>,
    ) {
        if self.leader == Some(from) && term > self.hard_state.term && from != self.config.node {
            self.forget_leader(now, outputs);
        }
    }

    /// Forgets the current leader if a candidate's log has an entry of a later term, which proves that a newer leader
    /// existed. A learner needs this, because it runs no election timer and would otherwise reject candidates forever.
    /// That could block all elections if the learner has been promoted to a voter without knowing it.
    fn forget_superseded_leader(
        &mut self,
        now: Monotonic,
        last: EntryId,
        outputs: &mut Vec<Output>,
    ) {
        if last.term > self.hard_state.term
            && self.leader.is_some_and(|leader| leader != self.config.node)
        {
            self.forget_leader(now, outputs);
        }
    }

    /// Returns the leader if it is considered alive: it is this replica, its node is up, or it made contact within the
    /// minimum election timeout.
    pub(crate) fn live_leader(&self, now: Monotonic) -> Option<NodeId> {
        let is_recent = self
            .election
            .is_none_or(|timer| now < timer.since + self.config.election_timeout_min);
        self.leader.filter(|_| is_recent)
    }

    /// Makes the leader prove that it is alive, after a campaign by `from` was rejected because of that leader.
    /// Otherwise:
    ///
    /// 1. The leader's replica of this group fails while its node stays up.
    /// 2. No follower runs a timer, because the node still sends heartbeats.
    /// 3. A restarted follower campaigns, and the others reject it forever.
    ///
    /// A follower therefore starts its election timer, and a leader contacts its peers immediately.
    fn challenge_leader(&mut self, now: Monotonic, from: NodeId) {
        if !self.membership().contains(from) {
            // Campaigns of a removed node must not disturb the group.
            return;
        }
        match &mut self.state {
            RoleState::Leader(leading) => leading.assert_leadership(from),
            RoleState::Follower(_) if self.election.is_none() => self.arm_election(now),
            RoleState::Follower(_) | RoleState::PreCandidate(_) | RoleState::Candidate(_) => {}
        }
    }

    /// Becomes a follower in `term`. `leader` is `None` if the leader is not known yet.
    pub(crate) fn become_follower(
        &mut self,
        now: Monotonic,
        term: Term,
        leader: Option<NodeId>,
        outputs: &mut Vec<Output>,
    ) {
        assert!(
            term >= self.hard_state.term,
            "the term must not decrease to {term}"
        );
        assert!(
            leader != Some(self.config.node),
            "a replica cannot follow itself"
        );

        let led_term = matches!(self.state, RoleState::Leader(_)).then_some(self.hard_state.term);
        self.keep_vouched();
        if term > self.hard_state.term {
            self.hard_state = HardState {
                term,
                voted_for: None,
                ..self.hard_state
            };
            self.grant = Grant::None;
            self.term_leader = None;
        }

        self.state = RoleState::Follower(FollowerState::new(self.commit));
        self.leader = leader;
        if leader.is_some() {
            self.term_leader = leader;
        }
        self.arm_election(now);

        // The term is saved at the end of the step, together with any vote granted in that step.
        self.announce(outputs);
        if let Some(term) = led_term {
            self.broadcast_stepped_down(term, outputs);
        }
    }

    /// Starts a staggered election timer after the leader's node went down.
    ///
    /// All followers see the failure at the same moment, and two that campaign within one fsync of each other split the
    /// vote (section 9.2 of Ongaro's thesis). Each therefore draws its timeout from its own slice of the range, with
    /// equally wide gaps between the slices.
    pub(crate) fn arm_staggered_election(&mut self, now: Monotonic, down: NodeId) {
        let candidates: Vec<NodeId> = self
            .membership()
            .data_voters()
            .filter(|voter| *voter != down)
            .collect();
        let rank = candidates
            .iter()
            .position(|voter| *voter == self.config.node);
        let Some(rank) = rank else {
            return;
        };
        if self.election.is_some() {
            return;
        }

        let count = candidates.len() as u64;
        let slot = (rank as u64 + self.config.rotation % count) % count;
        let slot = u32::try_from(slot).expect("voters are few");
        let count = u32::try_from(count).expect("voters are few");
        let slot_width =
            (self.config.election_timeout_max - self.config.election_timeout_min) / (2 * count - 1);
        let from = self.config.election_timeout_min + slot_width * 2 * slot;

        self.election = Some(ElectionTimer {
            since: now,
            deadline: now + self.rng.span(from, from + slot_width),
        });
    }

    /// Clears the known leader and makes sure that a voter's election timer runs.
    pub(crate) fn forget_leader(&mut self, now: Monotonic, outputs: &mut Vec<Output>) {
        assert!(
            matches!(self.state, RoleState::Follower(_)),
            "only a follower can forget its leader"
        );
        self.leader = None;
        // Keep a timer that is already running, for example after an earlier challenge.
        if self.election.is_none() {
            self.arm_election(now);
        }
        self.announce(outputs);
    }

    fn send_to_voters(&self, message: &Message, outputs: &mut Vec<Output>) {
        let other_voters = self
            .membership()
            .electors()
            .filter(|voter| *voter != self.config.node);
        for to in other_voters {
            outputs.push(Output::Send {
                to,
                message: message.clone(),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::types::{Input, Recovered, Role};
    use alloc::vec;
    use raftline_proto::ids::Membership;

    fn at_the_last_term(pre_vote: PreVote) -> Raft {
        let membership = Membership::of_voters(vec![NodeId(1), NodeId(2), NodeId(3)]);
        let config = Config {
            pre_vote,
            ..Config::new(NodeId(1), membership, 1)
        };
        let hard_state = HardState {
            term: Term(TERM_MAX),
            voted_for: None,
            ..HardState::default()
        };

        Raft::new(
            config,
            Recovered {
                hard_state,
                ..Recovered::default()
            },
            Monotonic::ZERO,
        )
    }

    #[test]
    fn no_campaign_starts_above_the_maximum_term() {
        let alarm = Output::Alarm(Alarm::NoTermLeft {
            term: Term(TERM_MAX),
        });
        for pre_vote in [PreVote::On, PreVote::Off] {
            let mut raft = at_the_last_term(pre_vote);
            for _ in 0..3 {
                let now = raft.deadline().expect("the timer keeps running");
                let mut outputs = Vec::new();
                raft.step(now, Input::Tick, &mut outputs);
                raft.flush(now, &mut outputs);
                assert_eq!(outputs, core::slice::from_ref(&alarm));
                assert_eq!((raft.role(), raft.term()), (Role::Follower, Term(TERM_MAX)));
                assert!(raft.deadline().is_some_and(|deadline| deadline > now));
            }
        }
    }

    #[test]
    fn transfer_in_the_maximum_term_keeps_the_leader() {
        let mut raft = at_the_last_term(PreVote::On);
        let now = Monotonic::ZERO;
        let term = Term(TERM_MAX);
        let leader = NodeId(2);
        let previous = EntryId::ZERO;
        let commit = raftline_proto::ids::Index::ZERO;
        let append = Message::Append {
            term,
            previous,
            commit,
            ack: crate::types::AckWanted::Durable,
            round: crate::types::Round(0),
        };

        let mut outputs = Vec::new();
        raft.step(
            now,
            Input::Message {
                from: leader,
                message: append,
                entries: &[],
            },
            &mut outputs,
        );

        outputs.clear();
        let message = Message::TimeoutNow { term };
        raft.step(
            now,
            Input::Message {
                from: leader,
                message,
                entries: &[],
            },
            &mut outputs,
        );
        assert_eq!(outputs, [Output::Alarm(Alarm::NoTermLeft { term })]);
        assert_eq!((raft.role(), raft.leader()), (Role::Follower, Some(leader)));
    }
}
