//! The engine's state, its input dispatch ([`Raft::step`]) and its timers.
//!
//! The protocol is in `election`, `follower`, `leader` and `transfer`, which each add methods to [`Raft`].

use crate::config::{Config, FirstCampaign};
use crate::election::Ballot;
use crate::follower::FollowerState;
use crate::leader_state::{LeaderState, Quorum};
use crate::limits;
use crate::log::LogView;
use crate::random::Random;
use crate::torn_tail::TornTailWait;
use crate::types::{AckWanted, Input, LogStart, Message, Output, Recovered, Role};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;
use raftline_proto::ids::{EntryId, HardState, Index, NodeId, Term};
use raftline_proto::time::Monotonic;

/// One replica of one Raft group.
///
/// Invariants:
/// - `saved <= hard_state`, ordered by term and then by whether a vote was cast.
/// - `commit <= log.last().index`, and `commit` never decreases.
/// - A leader's hard state is durable and holds a vote for itself.
/// - `leader` is this node exactly when the role is leader.
#[derive(Debug)]
pub struct Raft {
    pub(crate) config: Config,
    pub(crate) rng: Random,
    pub(crate) log: LogView,
    pub(crate) commit: Index,
    /// The current term and vote.
    pub(crate) hard_state: HardState,
    /// The latest term and vote known to be durable. Votes and acknowledgements are sent only once this has caught up
    /// with the current term and vote.
    pub(crate) saved: HardState,
    /// The latest term and vote that the caller was asked to save.
    ordered: HardState,
    pub(crate) state: RoleState,
    /// The node that this replica currently considers the leader.
    pub(crate) leader: Option<NodeId>,
    /// The leader of this term, even if it has since been forgotten. No other node can lead this term.
    pub(crate) term_leader: Option<NodeId>,
    /// The election timer. `None` while the leader's node is up, and on non-voters.
    pub(crate) election: Option<ElectionTimer>,
    /// Whether a vote granted in this term must be sent once it is durable.
    pub(crate) grant: Grant,
    /// The earliest time at which this replica may grant a vote. Until then, a leader may still be serving reads under
    /// a lease that relies on this replica not voting.
    pub(crate) grants_from: Monotonic,
    /// The peer nodes that are up, sorted.
    pub(crate) up: Vec<NodeId>,
    pub(crate) ack_wanted: AckWanted,
    pub(crate) holds_commit_notices: bool,
    pub(crate) is_thrifty: bool,
    /// Whether startup truncated invalid data at the end of the log. See [`Recovered::torn`].
    pub(crate) torn: bool,
    /// Set if startup truncated an invalid end of the log, which may have held acknowledged entries. It restricts this
    /// replica's voting until the replica again holds every entry that it may have acknowledged.
    pub(crate) torn_wait: Option<Box<TornTailWait>>,
    /// The delay before the preferred leader of a new group retries its first campaign.
    pub(crate) first_wait: Duration,
    /// The committed index that each peer had acknowledged as durable when this replica last led. Committed entries are
    /// never replaced, so a peer that lacks one has lost data.
    pub(crate) vouched: BTreeMap<NodeId, Index>,
    /// The contents of the last `RoleChanged` output.
    announced: (Role, Term, Option<NodeId>),
}

/// The current role, with the state that is specific to it.
#[derive(Debug)]
pub(crate) enum RoleState {
    /// Follows a leader, or waits for one.
    Follower(FollowerState),
    /// Collects pre-votes for the next term.
    PreCandidate(Ballot),
    /// Collects votes in this term.
    Candidate(Ballot),
    /// Leads this term.
    Leader(Box<LeaderState>),
}

/// The timer that starts an election.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ElectionTimer {
    /// The last evidence of a live leader. The leader counts as alive for the minimum election timeout after it.
    pub(crate) since: Monotonic,
    /// When the timer expires.
    pub(crate) deadline: Monotonic,
}

/// Whether this replica owes a candidate a vote reply that must wait until the vote is durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Grant {
    /// The reply that grants the vote must be sent once the vote is durable.
    Due,
    /// No vote reply is waiting to be sent.
    None,
}

impl Raft {
    /// Creates a replica from the state found on disk. Every peer's node counts as down until `Input::PeerUp`.
    ///
    /// Panics if the recovered state is inconsistent.
    #[must_use]
    pub fn new(config: Config, recovered: Recovered, now: Monotonic) -> Self {
        config.check();
        let saved = recovered.hard_state;
        let commit_hint = recovered.commit_hint;
        let torn = recovered.torn;
        let left_term = recovered.left;
        let log = LogView::recovered(recovered, &config.bootstrap);

        // After a crash between the two writes, the log may have a higher term than the hard state. No vote was sent in
        // that term, or it would be in the hard state.
        let rejoins_after = left_term.filter(|_| saved == HardState::default());
        let initial_state = rejoins_after.map_or(saved, |left_term| HardState {
            term: left_term.next(),
            joining: true,
            ..saved
        });
        let hard_state = if log.last().term > initial_state.term {
            HardState {
                term: log.last().term,
                voted_for: None,
                ..initial_state
            }
        } else {
            initial_state
        };

        // A leader may commit before its own fsync, so the hint can exceed the durable end of the log.
        let commit = commit_hint
            .min(log.last().index)
            .max(log.start().previous.index);
        let is_new = hard_state == HardState::default() && log.last() == EntryId::ZERO;

        // A restarted replica delays its votes, because it may have supported a leader just before. Otherwise:
        // 1. It confirms the leader, and thereby promises not to vote.
        // 2. It restarts and forgets the promise.
        // 3. It elects another leader while the first still relies on its majority.
        let grants_from = if is_new {
            now
        } else {
            now + config.election_timeout_min
        };

        let rng = Random::new(config.seed);
        let mut raft = Self {
            state: RoleState::Follower(FollowerState::new(commit)),
            announced: (Role::Follower, hard_state.term, None),
            rng,
            log,
            commit,
            hard_state,
            saved,
            ordered: saved,
            leader: None,
            term_leader: None,
            election: None,
            grant: Grant::None,
            grants_from,
            up: Vec::new(),
            ack_wanted: AckWanted::Durable,
            holds_commit_notices: false,
            is_thrifty: false,
            torn,
            torn_wait: torn.then(|| Box::new(TornTailWait::new(now))),
            first_wait: limits::FIRST_WAIT,
            vouched: BTreeMap::new(),
            config,
        };

        raft.arm_election(now);
        let is_only_voter = raft.membership().electors().eq([raft.config.node]);
        let campaigns_at_once = is_new && raft.config.first_campaign == FirstCampaign::AtOnce;
        if let Some(timer) = &mut raft.election
            && (is_only_voter || campaigns_at_once)
        {
            timer.deadline = now;
        }

        raft
    }

    /// Processes one input and appends the resulting actions to `outputs`.
    pub fn step(&mut self, now: Monotonic, input: Input<'_>, outputs: &mut Vec<Output>) {
        let term = self.hard_state.term;
        let commit = self.commit;
        match input {
            Input::Tick => self.tick(now, outputs),
            Input::Message { from, .. } if from == self.config.node => {}
            Input::Message {
                from,
                message,
                entries,
            } => match message {
                Message::PreVote { term, last } => self.on_pre_vote(now, from, term, last, outputs),
                Message::PreVoteReply {
                    term,
                    granted,
                    leader: _,
                } => {
                    self.on_pre_vote_reply(now, from, term, granted, outputs);
                }
                Message::Vote {
                    term,
                    last,
                    transfer,
                } => {
                    self.on_vote(now, from, term, last, transfer, outputs);
                }
                Message::VoteReply { term, granted } => {
                    self.on_vote_reply(now, from, term, granted, outputs);
                }
                Message::Append {
                    term,
                    previous,
                    commit,
                    ack,
                    round,
                } => {
                    let append = crate::follower::Append {
                        from,
                        term,
                        previous,
                        commit,
                        ack,
                        round,
                        entries,
                    };
                    self.on_append(now, &append, outputs);
                }
                Message::AppendReply {
                    term,
                    result,
                    round,
                } => {
                    self.on_append_reply(now, from, term, result, round, outputs);
                }
                Message::TimeoutNow { term } => self.on_timeout_now(now, from, term, outputs),
                Message::SteppedDown { term } => self.on_stepped_down(now, from, term, outputs),
                Message::Vouched { term, entry } => self.on_vouched(from, term, entry, outputs),
                Message::Reset {
                    term,
                    start,
                    membership,
                    commit,
                } => {
                    let reset = crate::follower::Reset {
                        start,
                        membership,
                        commit,
                    };
                    self.on_reset(now, from, term, reset, outputs);
                }
            },
            Input::LogDurable { last } => self.on_log_durable(last, outputs),
            Input::HardStateDurable { hard_state } => {
                self.on_hard_state_durable(now, hard_state, outputs)
            }
            Input::Replicated(replicated) => self.on_replicated(now, replicated),
            Input::AppendFailed { last } => self.on_append_failed(now, last, outputs),
            Input::PeerUp { node } => self.on_peer_up(now, node, PeerChange::Up, outputs),
            Input::PeerReset { node } => self.on_peer_up(now, node, PeerChange::Reset, outputs),
            Input::PeerDown { node } => self.on_peer_down(now, node, outputs),
            Input::Transfer { to } => self.on_transfer(now, to, outputs),
            Input::Trimmed { start } => self.on_trimmed(now, start),
        }

        if self.commit > commit {
            self.settle_membership(now, outputs);
        }
        self.save_hard_state(outputs);
        assert!(
            self.hard_state.term >= term,
            "the term fell from {term} to {}",
            self.hard_state.term
        );
        assert!(
            self.commit >= commit,
            "the commit index fell from {commit} to {}",
            self.commit
        );

        self.check();
    }

    /// Ends a batch of inputs and emits its appends, acknowledgements and commit notices, with at most one
    /// [`Output::Replicate`] per peer. The resulting [`Input::Replicated`] inputs belong to the next batch.
    pub fn flush(&mut self, now: Monotonic, outputs: &mut Vec<Output>) {
        self.save_hard_state(outputs);
        match self.state {
            RoleState::Follower(_) => self.flush_follower(outputs),
            RoleState::PreCandidate(_) | RoleState::Candidate(_) => {}
            RoleState::Leader(_) => self.flush_leader(now, outputs),
        }
    }

    /// Returns the latest time at which to call `step` with [`Input::Tick`], or `None` if no timer is running.
    #[must_use]
    pub fn deadline(&self) -> Option<Monotonic> {
        match &self.state {
            RoleState::Leader(leading) => leading.deadline(),
            RoleState::Follower(_) | RoleState::PreCandidate(_) | RoleState::Candidate(_) => {
                self.election.map(|timer| timer.deadline)
            }
        }
    }

    fn tick(&mut self, now: Monotonic, outputs: &mut Vec<Output>) {
        match self.state {
            RoleState::Leader(_) => self.tick_leader(now, outputs),
            RoleState::Follower(_) | RoleState::PreCandidate(_) | RoleState::Candidate(_) => {
                if self.election.is_some_and(|timer| timer.deadline <= now) {
                    self.on_election_timeout(now, outputs);
                }
            }
        }
    }

    /// Sets the kind of acknowledgement that this replica requests in its appends while it leads.
    pub fn set_ack_wanted(&mut self, ack: AckWanted) {
        self.ack_wanted = ack;
    }

    /// Sets whether this replica, as the leader, withholds appends that would only announce a new commit index. Other
    /// appends still carry the index. The followers learn of the last commit only when the hold ends.
    pub fn hold_commit_notices(&mut self, is_held: bool) {
        self.holds_commit_notices = is_held;
    }

    /// Returns all members except this replica.
    pub(crate) fn others(&self) -> Vec<NodeId> {
        self.membership()
            .all()
            .filter(|node| *node != self.config.node)
            .collect()
    }

    /// Returns whether this replica may campaign and lead. That is the case if it is a voter, or was one before a
    /// membership change that is not known to be committed.
    ///
    /// The second case prevents a deadlock. If only this replica has the entry that removes it, the others still need
    /// its vote. It denies that vote because their logs are shorter, so only this replica can be elected.
    pub(crate) fn is_voter(&self) -> bool {
        let local_node = self.config.node;
        let was_voter = || {
            self.log
                .membership_before()
                .is_some_and(|membership| membership.is_voter(local_node))
        };
        self.membership().is_voter(local_node)
            || (self.log.membership_index() > self.commit && was_voter())
    }

    /// Returns whether this replica must keep sending `SteppedDown` until there is a new leader. That is the case if it
    /// led this term, stepped down and cannot campaign. A follower that missed the message would otherwise never
    /// campaign, because this node is still up.
    pub(crate) fn must_announce_step_down(&self) -> bool {
        let has_led = self.term_leader == Some(self.config.node) && self.leader.is_none();
        has_led && !self.is_voter() && matches!(self.state, RoleState::Follower(_))
    }

    /// Restarts the election timer with a random timeout, or clears it if this replica needs none.
    pub(crate) fn arm_election(&mut self, now: Monotonic) {
        self.election = if self.is_voter() || self.must_announce_step_down() {
            let span = self.rng.span(
                self.config.election_timeout_min,
                self.config.election_timeout_max,
            );
            Some(ElectionTimer {
                since: now,
                deadline: now + span,
            })
        } else {
            None
        };
    }

    /// Emits `SaveHardState` if the hard state has changed since the last one.
    pub(crate) fn save_hard_state(&mut self, outputs: &mut Vec<Output>) {
        if self.ordered != self.hard_state {
            self.ordered = self.hard_state;
            outputs.push(Output::SaveHardState(self.hard_state));
        }
    }

    /// Returns whether the current term and vote are durable.
    pub(crate) fn is_saved(&self) -> bool {
        self.saved == self.hard_state
    }

    /// Emits `RoleChanged` if the role, term or leader has changed.
    pub(crate) fn announce(&mut self, outputs: &mut Vec<Output>) {
        let current = (self.role(), self.hard_state.term, self.leader);
        if self.announced != current {
            self.announced = current;
            let (role, term, leader) = current;
            outputs.push(Output::RoleChanged { role, term, leader });
        }
    }

    /// Emits `MembershipChanged`, and adjusts the timers and peer states to the new membership.
    pub(crate) fn membership_changed(&mut self, now: Monotonic, outputs: &mut Vec<Output>) {
        outputs.push(Output::MembershipChanged(self.membership().clone()));
        match &mut self.state {
            RoleState::Leader(leading) => {
                leading.apply_membership(
                    self.log.membership(),
                    self.config.node,
                    &self.log,
                    &self.up,
                );
                leading.check_quorum(now, self.log.membership(), &self.config);
                // The replies received so far may now form a majority.
                self.advance_confirmed(outputs);
            }
            RoleState::Follower(_) | RoleState::PreCandidate(_) | RoleState::Candidate(_) => {
                let lacks_leader = self.leader.is_none_or(|leader| !self.is_up(leader));
                if !self.is_voter() && !self.must_announce_step_down() {
                    self.election = None;
                } else if lacks_leader && self.election.is_none() {
                    self.arm_election(now);
                }
            }
        }
    }

    /// Raises the commit index to `through` and emits `Committed`. Ignores a lower index.
    pub(crate) fn advance_commit(&mut self, through: Index, outputs: &mut Vec<Output>) {
        assert!(
            through <= self.log.last().index,
            "commit {through} exceeds the last entry {}",
            self.log.last()
        );
        if through > self.commit {
            self.commit = through;
            outputs.push(Output::Committed { through });
        }
    }

    fn on_hard_state_durable(
        &mut self,
        now: Monotonic,
        hard_state: HardState,
        outputs: &mut Vec<Output>,
    ) {
        let order = |state: &HardState| (state.term, !state.joining, state.voted_for.is_some());
        if order(&hard_state) <= order(&self.saved) {
            return;
        }

        assert!(
            order(&hard_state) <= order(&self.ordered),
            "{hard_state:?} was never passed to the driver"
        );

        if let RoleState::Follower(following) = &mut self.state
            && self.saved.joining
            && !hard_state.joining
        {
            following.schedule_reply();
        }

        self.saved = hard_state;
        if self.is_saved() {
            self.on_saved(now, outputs);
        }
    }

    fn on_log_durable(&mut self, last: EntryId, outputs: &mut Vec<Output>) {
        if !self.log.durable_through(last) {
            return;
        }
        match self.state {
            RoleState::Follower(_) => self.advance_follower_commit(outputs),
            RoleState::PreCandidate(_) | RoleState::Candidate(_) => {}
            RoleState::Leader(_) => self.advance_leader_commit(outputs),
        }
    }

    fn on_append_failed(&mut self, now: Monotonic, last: EntryId, outputs: &mut Vec<Output>) {
        assert!(
            self.log.contains(last),
            "the log ends at {last}, which was never appended"
        );
        assert!(
            last.index >= self.log.durable(),
            "the log lost entries that were durable: it ends at {last}"
        );
        assert!(
            last.index >= self.commit,
            "the log lost committed entries: it ends at {last}"
        );

        if last == self.log.last() {
            return;
        }

        if self.role() == Role::Leader {
            self.step_down(now, outputs);
            // Delay our campaign so that a replica with free disk space wins.
            if let Some(timer) = &mut self.election {
                timer.deadline = timer.deadline + self.config.election_timeout_max;
            }
        }

        let membership_changed = self.log.truncate(last.index.next());
        if let RoleState::Follower(following) = &mut self.state {
            following.log_ends_at(last.index);
        }
        if membership_changed {
            self.membership_changed(now, outputs);
        }
    }

    fn on_trimmed(&mut self, now: Monotonic, start: LogStart) {
        if start.previous.index <= self.log.start().previous.index {
            return;
        }

        assert!(
            start.previous.index <= self.commit,
            "{} is trimmed but not committed",
            start.previous
        );

        self.log.trim(start);
        if let RoleState::Leader(leading) = &mut self.state {
            leading.trimmed(start.previous.index, now, &self.config);
        }
    }

    fn on_peer_up(
        &mut self,
        now: Monotonic,
        node: NodeId,
        change: PeerChange,
        outputs: &mut Vec<Output>,
    ) {
        if node == self.config.node {
            return;
        }

        if let Err(nth) = self.up.binary_search(&node) {
            self.up.insert(nth, node);
            self.note_peer_up(node);
        }

        match &mut self.state {
            RoleState::Leader(leading) => {
                let start = self.log.start().previous.index;
                leading.peer_up(now, node, start, &self.config);
                leading.check_quorum(now, self.log.membership(), &self.config);
            }
            RoleState::Follower(_) => {
                // The leader's process may have restarted, so start the timer. If it still leads, it sees the same
                // reset and probes us.
                let is_leader_reset = match change {
                    PeerChange::Reset => self.leader == Some(node),
                    PeerChange::Up => false,
                };
                if is_leader_reset && self.election.is_none() {
                    self.arm_election(now);
                }

                // A non-voter never learns the leader from a vote reply. It assumes this term's leader until another
                // appears.
                if self.leader.is_none() && !self.is_voter() && self.term_leader == Some(node) {
                    self.leader = Some(node);
                    self.election = None;
                    self.announce(outputs);
                }
            }
            RoleState::PreCandidate(_) | RoleState::Candidate(_) => {}
        }

        self.transfer_if_not_voter(now, outputs);
    }

    fn on_peer_down(&mut self, now: Monotonic, node: NodeId, outputs: &mut Vec<Output>) {
        if let Ok(nth) = self.up.binary_search(&node) {
            self.up.remove(nth);
        }

        match &mut self.state {
            RoleState::Leader(leading) => {
                let quorum = leading.peer_down(now, node, self.log.membership(), &self.config);
                if quorum == Quorum::Lost {
                    self.step_down(now, outputs);
                }
            }
            RoleState::Follower(_) if self.leader == Some(node) => {
                self.arm_staggered_election(now, node);
                self.forget_leader(now, outputs);
            }
            RoleState::Follower(_) | RoleState::PreCandidate(_) | RoleState::Candidate(_) => {}
        }
    }

    /// Asserts the invariants that are cheap enough to check after every step.
    fn check(&self) {
        assert!(
            self.commit <= self.log.last().index,
            "commit {} > {}",
            self.commit,
            self.log.last()
        );
        assert!(
            self.log.durable() <= self.log.last().index,
            "durable past the end of the log"
        );
        assert!(
            self.hard_state.term >= self.log.last().term,
            "{} has a future term",
            self.log.last()
        );

        let is_leader = self.role() == Role::Leader;
        assert!(
            is_leader == (self.leader == Some(self.config.node)),
            "role {:?} is inconsistent with leader {:?}",
            self.role(),
            self.leader
        );

        if is_leader {
            assert!(self.is_saved(), "a leader's hard state must be durable");
            assert!(
                self.hard_state.voted_for == Some(self.config.node),
                "a leader votes for itself"
            );
            assert!(self.election.is_none(), "a leader runs no election timer");
        }

        debug_assert_eq!(
            self.announced,
            (self.role(), self.hard_state.term, self.leader)
        );
    }
}

/// The reason why a peer's node was reported as up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PeerChange {
    /// The node is reachable again.
    Up,
    /// The node has a new process or a new connection.
    Reset,
}
