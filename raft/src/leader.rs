//! The leader role: proposals, replication, commit, and stepping down (check-quorum).

use crate::election::Transfer;
use crate::follower::FollowerState;
use crate::leader_state::{LeaderState, Quorum};
use crate::progress::{Phase, ProbeContent, Sent};
use crate::quorum;
use crate::raft::{Raft, RoleState};
use crate::types::{
    AckWanted, Alarm, AppendResult, Entry, Message, Output, ProposeError, ReplicateOutcome,
    Replicated, Round,
};
use alloc::vec::Vec;
use core::time::Duration;
use raftline_proto::entry::HEADER_BYTES;
use raftline_proto::ids::{EntryId, Index, Membership, NodeId, Term};
use raftline_proto::time::Monotonic;

impl Raft {
    /// Appends an entry as the leader and emits [`Output::Append`]. The next [`Self::flush`] replicates it.
    ///
    /// A proposed membership is the final target. If it changes the voters, this entry holds the joint membership. Once
    /// that is committed, the leader appends a second entry with only the new voters.
    ///
    /// # Errors
    /// Fails if this replica is not the leader, is transferring leadership, has too many uncommitted entries or bytes,
    /// or cannot start a membership change yet.
    pub fn propose(
        &mut self,
        now: Monotonic,
        entry_bytes: u64,
        membership: Option<Membership>,
        outputs: &mut Vec<Output>,
    ) -> Result<EntryId, ProposeError> {
        let RoleState::Leader(leading) = &self.state else {
            return Err(ProposeError::NotLeader {
                leader: self.leader,
            });
        };

        if let Some(hand_over) = leading.hand_over {
            return Err(ProposeError::Transferring { to: hand_over.to });
        }

        let membership = membership
            .map(|target| self.next_membership(target))
            .transpose()?;
        if !leading.has_capacity(entry_bytes, &self.config) {
            return Err(ProposeError::Busy);
        }

        Ok(self.append_own(now, entry_bytes, membership, outputs))
    }

    /// Asks the followers to confirm that this replica is still the leader, without writing an entry (the core of
    /// ReadIndex). Returns the request's number, called its round.
    ///
    /// Once a majority has replied, [`Output::Confirmed`] reports the returned round or a later one. It is never
    /// emitted if leadership is lost first. All calls between two flushes share one round.
    ///
    /// # Errors
    /// Fails if this replica is not the leader.
    pub fn confirm(&mut self, outputs: &mut Vec<Output>) -> Result<Round, ProposeError> {
        let RoleState::Leader(leading) = &mut self.state else {
            return Err(ProposeError::NotLeader {
                leader: self.leader,
            });
        };

        let round = leading.request_confirmation();
        if round <= leading.confirmed {
            // A sole voter already confirmed this round earlier in the batch. Report it again for this caller.
            outputs.push(Output::Confirmed { through: round });
        }

        // A sole voter needs no replies.
        self.advance_confirmed(outputs);
        Ok(round)
    }

    /// Returns whether this replica leads and has committed an entry of its own term. Until then, a leader does not
    /// know the true commit index.
    #[must_use]
    pub fn knows_commit(&self) -> bool {
        matches!(self.state, RoleState::Leader(_))
            && self
                .log
                .id_at(self.commit)
                .is_some_and(|id| id.term == self.hard_state.term)
    }

    /// Returns whether this replica leads and, as far as it knows, a majority of the voters is up and responding.
    /// Without a majority, another leader may already exist.
    #[must_use]
    pub fn has_quorum(&self) -> bool {
        matches!(&self.state, RoleState::Leader(leading) if leading.has_quorum())
    }

    pub(crate) fn advance_confirmed(&mut self, outputs: &mut Vec<Output>) {
        let RoleState::Leader(leading) = &mut self.state else {
            return;
        };
        if let Some(through) = leading.newly_confirmed(self.log.membership(), self.config.node) {
            outputs.push(Output::Confirmed { through });
        }
    }

    pub(crate) fn append_own(
        &mut self,
        now: Monotonic,
        entry_bytes: u64,
        membership: Option<Membership>,
        outputs: &mut Vec<Output>,
    ) -> EntryId {
        let id = EntryId::new(self.hard_state.term, self.log.last().index.next());
        let entry = Entry {
            id,
            entry_bytes,
            membership,
        };
        let membership_changed = self.log.push(&entry);
        if membership_changed {
            self.forget_vouched();
        }

        outputs.push(Output::Append(entry));
        if let RoleState::Leader(leading) = &mut self.state {
            leading.note_proposed(entry_bytes);
        }
        if membership_changed {
            self.membership_changed(now, outputs);
        }

        id
    }

    /// Becomes the leader of the current term after winning the election.
    pub(crate) fn become_leader(&mut self, now: Monotonic, outputs: &mut Vec<Output>) {
        assert!(
            matches!(self.state, RoleState::Candidate(_)),
            "only a candidate can become the leader"
        );
        assert!(self.is_saved(), "the winner's own vote must be durable");

        let local_node = self.config.node;
        let mut leading = LeaderState::new(self.log.last().index.next(), self.commit);
        leading.apply_membership(self.log.membership(), local_node, &self.log, &self.up);
        leading.check_quorum(now, self.log.membership(), &self.config);
        self.state = RoleState::Leader(leading.into());
        self.torn_wait = None;
        self.leader = Some(local_node);
        self.term_leader = Some(local_node);
        self.election = None;
        self.announce(outputs);

        // Older entries count as committed only once an entry of this term is committed, so append one. The first entry
        // of a log also records the group's initial membership.
        let is_untrimmed = self.log.start().previous == EntryId::ZERO;
        let membership =
            (is_untrimmed && !self.log.has_membership_entry()).then(|| self.membership().clone());
        let entry_bytes = HEADER_BYTES as u64;
        self.append_own(now, entry_bytes, membership, outputs);
    }

    /// Becomes a follower without changing the term.
    pub(crate) fn step_down(&mut self, now: Monotonic, outputs: &mut Vec<Output>) {
        assert!(
            matches!(self.state, RoleState::Leader(_)),
            "only a leader steps down"
        );
        self.keep_vouched();
        self.state = RoleState::Follower(FollowerState::new(self.commit));
        self.leader = None;
        self.arm_election(now);
        self.announce(outputs);
        self.broadcast_stepped_down(self.hard_state.term, outputs);
    }

    /// Remembers the highest committed index that each peer has acknowledged, before this replica stops leading. If it
    /// leads again, a peer that lacks that entry is known to have lost data.
    pub(crate) fn keep_vouched(&mut self) {
        let RoleState::Leader(leading) = &self.state else {
            return;
        };

        let matched_peers = leading
            .peers()
            .iter()
            .filter(|progress| progress.matched > Index::ZERO);
        for progress in matched_peers {
            let vouched = self.vouched.entry(progress.node).or_default();
            *vouched = (*vouched).max(progress.matched.min(self.commit));
        }
    }

    /// Forgets the progress of removed members, which may rejoin with an empty log.
    pub(crate) fn forget_vouched(&mut self) {
        let membership = self.log.membership();
        self.vouched.retain(|node, _| membership.contains(*node));
    }

    /// Tells all peers that this replica has stepped down. Followers run no election timer while the leader's node is
    /// up, so they would not notice otherwise.
    pub(crate) fn broadcast_stepped_down(&self, term: Term, outputs: &mut Vec<Output>) {
        for to in self.others() {
            outputs.push(Output::Send {
                to,
                message: Message::SteppedDown { term },
            });
        }
    }

    /// Steps down immediately without choosing a successor, after a local failure outside the log. Does nothing if this
    /// replica is not the leader.
    pub fn resign(&mut self, now: Monotonic, outputs: &mut Vec<Output>) {
        if matches!(self.state, RoleState::Leader(_)) {
            self.step_down(now, outputs);
        }
    }

    /// Gives slow followers more time before the next [`crate::types::Input::Tick`] would probe them. For each follower
    /// whose [`crate::config::Config::resend`] timer has expired, `is_slow` gets the node and the time for which it has
    /// made no progress. If it returns true, the timer restarts. It must return false eventually, or a lost message is
    /// never sent again.
    pub fn postpone_resends(&mut self, now: Monotonic, is_slow: impl Fn(NodeId, Duration) -> bool) {
        let RoleState::Leader(leading) = &mut self.state else {
            return;
        };

        for progress in &mut leading.peers {
            let node = progress.node;
            progress.postpone_resend(now, &self.config, |waited| is_slow(node, waited));
        }
    }

    /// Runs the leader's expired timers, and steps down if the quorum is lost.
    pub(crate) fn tick_leader(&mut self, now: Monotonic, outputs: &mut Vec<Output>) {
        let RoleState::Leader(leading) = &mut self.state else {
            return;
        };
        let quorum = leading.tick(now, self.log.membership(), &self.config);
        if quorum == Quorum::Lost {
            self.step_down(now, outputs);
        }
        self.transfer_if_not_voter(now, outputs);
    }

    /// Handles a follower's reply to an append.
    pub(crate) fn on_append_reply(
        &mut self,
        now: Monotonic,
        from: NodeId,
        term: Term,
        result: AppendResult,
        round: Round,
        outputs: &mut Vec<Output>,
    ) {
        if term > self.hard_state.term {
            // A member has a higher term. Ignoring that would lock it out, because it rejects all our appends.
            if self.membership().contains(from) {
                // An empty replica rejoins in the next term, which has no leader. Campaign now instead of waiting for a
                // timeout.
                let is_empty = matches!(
                    result,
                    AppendResult::Rejected {
                        hint: EntryId::ZERO,
                        ..
                    }
                );
                let campaigns_again = is_empty
                    && term == self.hard_state.term.next()
                    && self.knows_commit()
                    && self.is_voter();

                self.become_follower(now, term, None, outputs);
                if campaigns_again {
                    self.campaign(now, Transfer::Asked, outputs);
                }
            }

            return;
        }

        if term < self.hard_state.term {
            // The follower may since have replaced the entries that it held in that term.
            return;
        }

        let RoleState::Leader(leading) = &mut self.state else {
            // This replica led the term and stepped down, but the follower missed the announcement. (A rejection proves
            // nothing, because it may answer an append of an older term.)
            if matches!(result, AppendResult::Matched { .. }) {
                outputs.push(Output::Send {
                    to: from,
                    message: Message::SteppedDown { term },
                });
            }
            return;
        };

        let Some(progress) = leading.progress_mut(from) else {
            return;
        };

        progress.note_reply();
        progress.joined |= matches!(result, AppendResult::Matched { joining: false, .. });
        progress.confirmed = progress.confirmed.max(round);
        self.advance_confirmed(outputs);

        let RoleState::Leader(leading) = &mut self.state else {
            return;
        };
        let Some(progress) = leading.progress_mut(from) else {
            return;
        };

        match result {
            AppendResult::Matched {
                durable,
                received,
                commit,
                joining: _,
            } => {
                let last = self.log.last().index;
                let claimed = received.max(durable);
                if claimed > last {
                    outputs.push(Output::Alarm(Alarm::MatchPastEnd {
                        node: from,
                        claimed,
                        last,
                    }));
                    return;
                }

                let start = self.log.start().previous.index;
                let has_advanced = progress.acknowledged(durable, claimed, commit, start);

                // The peer cannot acknowledge a commit index that is withheld from it.
                let announced = if self.holds_commit_notices {
                    progress.sent_commit
                } else {
                    self.commit
                };
                progress.rearm(has_advanced, last, announced, now, &self.config);
                self.advance_leader_commit(outputs);
                self.advance_transfer(outputs);
            }
            AppendResult::Rejected { previous, hint } => {
                self.on_rejected(now, from, previous, hint, outputs)
            }
            AppendResult::Torn { last } => {
                self.vouched.remove(&from);
                let leader_last = self.log.last().index;
                let next = last
                    .index
                    .min(leader_last)
                    .max(self.log.start().previous.index)
                    .next();
                progress.forget(next);
                progress.rearm(true, leader_last, self.commit, now, &self.config);
            }
        }
    }

    /// Handles, on the leader, a follower that rejected an append because its log lacks `previous`. The next append
    /// starts at the last index where the two logs may still match.
    fn on_rejected(
        &mut self,
        now: Monotonic,
        from: NodeId,
        previous: Index,
        hint: EntryId,
        outputs: &mut Vec<Output>,
    ) {
        let start = self.log.start();
        let term = self.hard_state.term;
        let RoleState::Leader(leading) = &mut self.state else {
            return;
        };
        let Some(progress) = leading.progress_mut(from) else {
            return;
        };

        if previous <= progress.matched {
            // The follower acknowledged this entry as durable in this term. Either the rejection is older than that, or
            // its disk lost the entry. Only the follower can determine which.
            if let Some(entry) = self.log.id_at(progress.matched) {
                outputs.push(Output::Send {
                    to: from,
                    message: Message::Vouched { term, entry },
                });
            }
            return;
        }

        // The same applies to a committed entry that it acknowledged during our earlier leadership.
        let vouched_index = self
            .vouched
            .get(&from)
            .filter(|vouched| hint.index < **vouched);
        if let Some(entry) = vouched_index.and_then(|vouched| self.log.id_at(*vouched)) {
            outputs.push(Output::Send {
                to: from,
                message: Message::Vouched { term, entry },
            });
            return;
        }

        if !progress.is_fresh_rejection(previous) {
            return;
        }

        progress.count_error();

        // No entry after the hint matches. Neither does one of ours with a higher term than the hint's, because the
        // follower has no such term up to the hint. Each round trip therefore skips at least one whole term.
        let below = Index(previous.get() - 1);
        match self.log.floor(hint.index.min(below), hint.term) {
            Some(floor) => {
                let next = floor.index.max(progress.matched).next();
                progress.probe(
                    next,
                    Phase::Probe {
                        carry: ProbeContent::Entries,
                        sent: Sent::No,
                    },
                );
            }
            None => {
                // The last matching entry was trimmed from our log. All entries before our start are committed, so the
                // follower can restart there.
                let next = start.previous.index.max(progress.matched).next();
                progress.probe(
                    next,
                    Phase::Probe {
                        carry: ProbeContent::Nothing,
                        sent: Sent::Yes,
                    },
                );

                let membership = Some(self.log.start_membership().clone().into());
                let message = Message::Reset {
                    term,
                    start,
                    membership,
                    commit: self.commit,
                };
                outputs.push(Output::Send { to: from, message });
            }
        }

        progress.rearm(true, self.log.last().index, self.commit, now, &self.config);
    }

    /// Advances the commit index to the last entry that is durable on a majority of the voters.
    pub(crate) fn advance_leader_commit(&mut self, outputs: &mut Vec<Output>) {
        let local_node = self.config.node;
        let membership = self.log.membership();
        let RoleState::Leader(leading) = &mut self.state else {
            return;
        };

        // Like any other voter, the leader counts only its durable entries. Otherwise:
        // 1. It counts its own unsynced entry 7 and B's copy, and acknowledges the write.
        // 2. The leader and B crash.
        // 3. It restarts without entry 7 and is elected with C's vote, so the acknowledged entry is lost.
        let durable = quorum::majority_reached(membership, |voter| {
            if voter == local_node {
                self.log.durable()
            } else {
                leading.counted(voter, |peer| peer.matched)
            }
        });

        let received = quorum::majority_reached(membership, |voter| {
            if voter == local_node {
                self.log.last().index
            } else {
                leading.counted(voter, |peer| peer.received)
            }
        });
        // Entries proposed in this batch are not written or sent yet, and the disk may still reject them.
        let received = received.min(leading.held);

        // Only entries of the current term are counted. Older entries commit with them. Otherwise:
        // 1. (2, 2) is on S1 and S2. S5 leads term 3 and appends (3, 2).
        // 2. S1 leads term 4 and replicates (2, 2) to S3, which makes a majority.
        // 3. S1 crashes. S5 wins with its higher last term and replaces (2, 2) everywhere.
        let in_term = |index: Index| {
            self.log
                .id_at(index)
                .is_some_and(|id| id.term == self.hard_state.term)
        };
        if in_term(durable) {
            leading.agreed = durable;
        }

        let durable = self.cap_at_data_voters(durable);
        let RoleState::Leader(leading) = &mut self.state else {
            return;
        };

        let commit = if durable > self.commit && in_term(durable) {
            durable
        } else {
            self.commit
        };
        let received = if in_term(received) {
            received.max(commit)
        } else {
            commit
        };
        let has_received_more = received > leading.received.max(commit);

        leading.received = leading.received.max(received);
        leading.note_committed(commit);
        self.advance_commit(commit, outputs);
        if has_received_more {
            outputs.push(Output::Received { through: received });
        }
    }

    /// Records the outcome of an `Output::Replicate`.
    pub(crate) fn on_replicated(&mut self, now: Monotonic, replicated: Replicated) {
        let Replicated {
            to,
            term,
            from,
            up_to,
            bytes,
            outcome,
        } = replicated;
        if term != self.hard_state.term {
            return;
        }

        let RoleState::Leader(leading) = &mut self.state else {
            return;
        };

        assert!(
            from <= up_to && up_to <= self.log.last().index.next(),
            "the replicated range up to {up_to} is not in the log"
        );

        let Some(progress) = leading.progress_mut(to) else {
            return;
        };

        match outcome {
            ReplicateOutcome::Sent => progress.ordered_sent(from, up_to, bytes, now, &self.config),
            ReplicateOutcome::Busy => progress.ordered_busy(now, &self.config),
            ReplicateOutcome::Trimmed => progress.ordered_trimmed(now, &self.config),
        }
    }

    /// Emits an `Output::Replicate` for each peer that is due an append.
    pub(crate) fn flush_leader(&mut self, now: Monotonic, outputs: &mut Vec<Output>) {
        let term = self.hard_state.term;
        let ack_wanted = self.ack_wanted;
        let witness_limit = self.await_data_voters(now, outputs);
        let last = self.log.last().index;

        let RoleState::Leader(leading) = &mut self.state else {
            return;
        };

        leading.held = last;
        let round = leading.mark_round_sent(now);
        let first_append = outputs.len();
        for progress in &mut leading.peers {
            let limit =
                witness_limit.filter(|_| self.log.membership().witnesses.contains(&progress.node));
            let last = limit.map_or(last, |limit| limit.max(Index(progress.next.get() - 1)));
            if self.holds_commit_notices && progress.lacks_only_commit(last) {
                continue;
            }
            let Some(order) = progress.order(last, self.commit, round, &self.config) else {
                continue;
            };

            let previous_index = Index(order.from.get() - 1);
            let previous = self
                .log
                .id_at(previous_index)
                .expect("the next entry to send is in the log or follows it");
            let ack = match progress.phase {
                // The reply to a probe starts the pipeline, so it should not wait for an fsync.
                Phase::Probe { .. } => AckWanted::Memory,
                Phase::Stream => ack_wanted,
            };

            outputs.push(Output::Replicate {
                to: progress.node,
                term,
                previous,
                from: order.from,
                up_to: order.up_to,
                bytes_max: order.bytes_max,
                commit: order.commit,
                ack,
                round: order.round,
                urgency: order.urgency,
            });
        }

        if self.is_thrifty {
            self.mark_spare_appends(&mut outputs[first_append..]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::types::{Input, Recovered};
    use alloc::vec;
    use raftline_proto::ids::HardState;

    #[test]
    fn unflushed_proposal_does_not_count_as_received() {
        let config = Config::new(NodeId(1), Membership::of_voters(vec![NodeId(1)]), 1);
        let now = Monotonic::ZERO;
        let mut raft = Raft::new(config, Recovered::default(), now);
        let mut outputs = Vec::new();
        raft.step(now, Input::Tick, &mut outputs);

        let hard_state = HardState {
            term: Term(1),
            voted_for: Some(NodeId(1)),
            ..HardState::default()
        };
        raft.step(now, Input::HardStateDurable { hard_state }, &mut outputs);

        let second = raft.propose(now, 100, None, &mut outputs).expect("leads");
        raft.flush(now, &mut outputs);
        outputs.clear();

        // In this batch, the completion of an earlier fsync arrives after a new proposal instead of before it.
        raft.propose(now, 100, None, &mut outputs).expect("leads");
        raft.step(now, Input::LogDurable { last: second }, &mut outputs);
        assert_eq!((raft.commit(), raft.received()), (Index(2), Index(2)));
        assert!(
            !outputs
                .iter()
                .any(|output| matches!(output, Output::Received { .. })),
            "{outputs:?}"
        );
    }
}
