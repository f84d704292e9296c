//! The follower role: accepts the leader's entries and acknowledges them once they are durable.

use crate::raft::{Raft, RoleState};
use crate::types::{
    AckWanted, Alarm, AppendResult, Entry, LogStart, Message, Output, Round, Urgency,
};
use alloc::boxed::Box;
use alloc::vec::Vec;
use raftline_proto::ids::{EntryId, Index, Membership, NodeId, Term};
use raftline_proto::time::Monotonic;

/// A follower's knowledge of its leader's log, valid for one term.
///
/// Invariants: `verified <= log.last().index`, and all entries through `verified` match the leader's log.
#[derive(Debug)]
pub(crate) struct FollowerState {
    /// The last index at which our log is known to match the leader's.
    verified: Index,
    /// The highest commit index that the leader has sent.
    leader_commit: Index,
    /// The leader's commit index when this follower's log first matched the leader's. A replica that rejoined without
    /// its data may vote only after reaching this index. Entries up to it may have been committed by counting this
    /// replica's lost log toward the majority, whereas later ones cannot have been.
    first_commit: Option<Index>,
    /// The last fsynced index that this follower has acknowledged to its leader.
    durable_reported: Index,
    /// The number of the leader's latest request for followers to confirm that it still leads, which linearizable reads
    /// need.
    round: Round,
    /// The number of the leader's request to confirm its leadership that this follower last echoed in an
    /// acknowledgement.
    round_reported: Round,
    /// Whether this follower must send its leader an acknowledgement after the current batch of inputs, and if so,
    /// whether it may be delayed.
    answer: Option<Urgency>,
}

impl FollowerState {
    /// Creates the state for a new term or leader. Committed entries are in every later leader's log (Leader
    /// Completeness), so they count as verified. Later entries do not.
    pub(crate) const fn new(commit: Index) -> Self {
        Self {
            verified: commit,
            leader_commit: Index::ZERO,
            first_commit: None,
            durable_reported: Index::ZERO,
            round: Round(0),
            round_reported: Round(0),
            answer: None,
        }
    }

    fn note_leader_commit(&mut self, commit: Index) {
        self.leader_commit = self.leader_commit.max(commit);
        self.first_commit.get_or_insert(commit);
    }

    /// Makes this follower send its leader an acknowledgement, even if no index has changed.
    pub(crate) fn schedule_reply(&mut self) {
        self.answer = Some(Urgency::Now);
    }

    /// Records that the log failed to store the entries after `last`.
    pub(crate) fn log_ends_at(&mut self, last: Index) {
        self.verified = self.verified.min(last);
    }
}

/// A received AppendEntries request.
pub(crate) struct Append<'a> {
    /// The sender, which claims to be the leader.
    pub(crate) from: NodeId,
    /// The leader's term.
    pub(crate) term: Term,
    /// The entry before the first of `entries`.
    pub(crate) previous: EntryId,
    /// The leader's commit index.
    pub(crate) commit: Index,
    /// Whether the leader also wants an acknowledgement before the fsync.
    pub(crate) ack: AckWanted,
    /// The number of the leader's latest request to confirm its leadership.
    pub(crate) round: Round,
    /// The entries to append, in index order.
    pub(crate) entries: &'a [Entry],
}

/// The log state in a leader's [`Message::Reset`].
pub(crate) struct Reset {
    pub(crate) start: LogStart,
    pub(crate) membership: Option<Box<Membership>>,
    pub(crate) commit: Index,
}

impl Raft {
    /// Handles AppendEntries, which carries entries, probes the log, or announces the commit index.
    pub(crate) fn on_append(
        &mut self,
        now: Monotonic,
        append: &Append<'_>,
        outputs: &mut Vec<Output>,
    ) {
        if !self.follow_leader(
            now,
            append.from,
            append.term,
            append.previous.index,
            outputs,
        ) {
            return;
        }

        if let Some(entry) = malformed(append) {
            outputs.push(Output::Alarm(Alarm::MalformedAppend {
                from: append.from,
                entry,
            }));
            return;
        }

        if let RoleState::Follower(following) = &mut self.state {
            if append.round > following.round {
                self.grants_from = now + self.config.election_timeout_min;
            }
            following.round = following.round.max(append.round);
        }

        match self.compare(append.previous) {
            Agreement::Holds => self.accept(now, append, outputs),
            Agreement::Fails { hint } => {
                let result = AppendResult::Rejected {
                    previous: append.previous.index,
                    hint,
                };
                self.answer(append.from, result, outputs);
            }
            Agreement::Impossible => {
                let from = append.previous.index;
                let commit = self.commit;
                outputs.push(Output::Alarm(Alarm::TruncateCommitted { from, commit }));
            }
        }
    }

    /// Follows `from` as the leader of `term`. Returns false if the term is stale or already has another leader.
    fn follow_leader(
        &mut self,
        now: Monotonic,
        from: NodeId,
        term: Term,
        previous: Index,
        outputs: &mut Vec<Output>,
    ) -> bool {
        if term < self.hard_state.term {
            // The sender was deposed and does not know yet.
            let result = AppendResult::Rejected {
                previous,
                hint: self.log.last(),
            };
            self.answer(from, result, outputs);
            return false;
        }

        let known_leader = self
            .term_leader
            .filter(|known_leader| term == self.hard_state.term && *known_leader != from);
        if let Some(known_leader) = known_leader {
            outputs.push(Output::Alarm(Alarm::TwoLeaders {
                term,
                known: known_leader,
                other: from,
            }));
            return false;
        }

        if let Some(torn) = &mut self.torn_wait {
            torn.restart(now);
        }

        let is_follower = matches!(self.state, RoleState::Follower(_));
        if term > self.hard_state.term || !is_follower {
            self.become_follower(now, term, Some(from), outputs);
        } else if self.leader != Some(from) {
            self.leader = Some(from);
            self.term_leader = Some(from);
            self.announce(outputs);
        }

        if self.is_up(from) {
            // While the leader's node sends heartbeats, silence only means that the group is idle.
            self.election = None;
        } else {
            self.arm_election(now);
        }

        true
    }

    /// Runs Raft's consistency check: does our log hold `previous`?
    fn compare(&self, previous: EntryId) -> Agreement {
        let start = self.log.start().previous;
        if previous.index < start.index {
            // Trimmed entries are committed, so they match the leader's.
            return Agreement::Holds;
        }

        match self.log.id_at(previous.index) {
            Some(local_id) if local_id == previous => Agreement::Holds,
            Some(_) if previous.index <= self.commit => Agreement::Impossible,
            Some(_) | None => {
                // No entry at or after `previous` can match, and neither can an earlier entry with a higher term.
                let below = Index(previous.index.get() - 1);
                let floor = self.log.floor(below, previous.term).unwrap_or(start);
                let committed = self.log.id_at(self.commit).unwrap_or(start);

                Agreement::Fails {
                    hint: if floor.index < committed.index {
                        committed
                    } else {
                        floor
                    },
                }
            }
        }
    }

    /// Appends the entries that our log lacks, after the consistency check has passed.
    fn accept(&mut self, now: Monotonic, append: &Append<'_>, outputs: &mut Vec<Output>) {
        let start = self.log.start().previous.index;
        // Truncate only on a real conflict. A late or duplicate append carries entries that we already hold, and
        // truncating after them would discard entries acknowledged since.
        let is_in_log = |entry: &Entry| entry.id.index <= start || self.log.contains(entry.id);
        let skip = append
            .entries
            .iter()
            .take_while(|entry| is_in_log(entry))
            .count();
        let new_entries = &append.entries[skip..];

        if let Some(first) = new_entries.first() {
            if first.id.index <= self.log.last().index
                && !self.truncate(now, append.from, first.id, outputs)
            {
                return;
            }

            outputs.push(Output::Accept { skip });
            let mut membership_changed = false;
            for entry in new_entries {
                if self.log.push(entry) {
                    membership_changed = true;
                    self.forget_vouched();
                }
            }

            if membership_changed {
                self.membership_changed(now, outputs);
            }
        }

        let through = append
            .entries
            .last()
            .map_or(append.previous.index, |entry| entry.id.index);

        let RoleState::Follower(following) = &mut self.state else {
            unreachable!("accepting a leader makes this replica a follower")
        };

        // Appends of one term may be reordered, and an older one verifies fewer entries.
        following.verified = following.verified.max(through);
        let is_notice = append.entries.is_empty() && append.commit > following.leader_commit;
        following.note_leader_commit(append.commit);

        if append.ack == AckWanted::Memory || following.round > following.round_reported {
            following.answer = Some(Urgency::Now);
        } else if new_entries.is_empty() {
            let urgency = if is_notice {
                Urgency::Unhurried
            } else {
                Urgency::Now
            };
            following.answer = following.answer.max(Some(urgency));
        }

        self.advance_follower_commit(outputs);
    }

    /// Truncates the log at `first`, which conflicts with our entry. Raises an alarm and returns false if that is
    /// unsafe.
    fn truncate(
        &mut self,
        now: Monotonic,
        from: NodeId,
        first: EntryId,
        outputs: &mut Vec<Output>,
    ) -> bool {
        if first.index <= self.commit {
            let alarm = Alarm::TruncateCommitted {
                from: first.index,
                commit: self.commit,
            };
            outputs.push(Output::Alarm(alarm));
            return false;
        }

        let RoleState::Follower(following) = &self.state else {
            unreachable!("accepting a leader implies following")
        };

        if first.index <= following.verified {
            // The leader sent two different entries for this index, which violates Leader Append-Only.
            outputs.push(Output::Alarm(Alarm::MalformedAppend { from, entry: first }));
            return false;
        }

        outputs.push(Output::Truncate { from: first.index });
        if self.log.truncate(first.index) {
            self.membership_changed(now, outputs);
        }
        true
    }

    /// Advances the commit index to the leader's, capped at the entries that are both verified and durable here.
    ///
    /// Without the cap at `verified`:
    /// 1. Our log has entry 8 from an old leader.
    /// 2. The new leader's empty append verifies entry 5 and reports commit index 9.
    /// 3. We commit our entry 8, which differs from the committed one.
    ///
    /// The cap at the durable index is needed because a full disk may reject accepted entries, and committed entries
    /// must not vanish.
    pub(crate) fn advance_follower_commit(&mut self, outputs: &mut Vec<Output>) {
        let durable = self.log.durable();
        let RoleState::Follower(following) = &mut self.state else {
            return;
        };

        if following.verified.min(durable) > following.durable_reported {
            following.answer = Some(Urgency::Now);
        }

        let through = following.leader_commit.min(following.verified).min(durable);
        let holds_all = through == following.leader_commit;
        let is_in_term = self
            .log
            .id_at(through)
            .is_some_and(|id| id.term == self.hard_state.term);
        if is_in_term {
            // Committing an entry of the leader's term commits all earlier ones, so we hold every decision of earlier
            // terms.
            self.hard_state.joining &= following.first_commit > Some(through);
            if holds_all {
                // We also hold every entry that this replica acknowledged before its tail was torn.
                self.torn_wait = None;
            }
        }

        self.advance_commit(through, outputs);
    }

    /// Handles a leader's order to this follower to discard its log and restart at the leader's log start. The leader
    /// sends it if its log starts after the end of the follower's, or conflicts with the follower's at its start.
    pub(crate) fn on_reset(
        &mut self,
        now: Monotonic,
        from: NodeId,
        term: Term,
        reset: Reset,
        outputs: &mut Vec<Output>,
    ) {
        let Reset {
            start,
            membership,
            commit,
        } = reset;
        if !self.follow_leader(now, from, term, start.previous.index, outputs) {
            return;
        }

        let first = start.previous;
        let is_in_log = first.index <= self.log.start().previous.index || self.log.contains(first);
        if !is_in_log {
            if first.index <= self.commit {
                let alarm = Alarm::TruncateCommitted {
                    from: first.index,
                    commit: self.commit,
                };
                outputs.push(Output::Alarm(alarm));
                return;
            }

            outputs.push(Output::Reset {
                start,
                membership: membership.clone(),
            });
            self.vouched.clear();

            let membership_changed = self
                .log
                .reset(start, membership.map(|membership| *membership));
            if membership_changed {
                self.membership_changed(now, outputs);
            }

            // A leader trims only committed entries.
            self.advance_commit(first.index, outputs);
        }

        let RoleState::Follower(following) = &mut self.state else {
            unreachable!("accepting a leader makes this replica a follower")
        };

        following.verified = following.verified.max(first.index);
        following.note_leader_commit(commit);
        following.answer = Some(Urgency::Now);
        self.advance_follower_commit(outputs);
    }

    /// Handles a message in which the leader says that this replica once acknowledged `entry` but now denies holding
    /// it. Raises an alarm if the entry is really missing.
    ///
    /// Raft never removes such an entry. An entry acknowledged in this term stays, because the leader never replaces
    /// matched entries. From earlier terms, the leader names only committed entries. A missing entry therefore means
    /// that the disk lost it. One case is repairable: if startup truncated an invalid end of the log, only the most
    /// recently acknowledged entries are lost, and the leader still has them.
    pub(crate) fn on_vouched(
        &self,
        from: NodeId,
        term: Term,
        entry: EntryId,
        outputs: &mut Vec<Output>,
    ) {
        let is_of_leader = term == self.hard_state.term && self.term_leader == Some(from);
        let is_in_log = entry.index <= self.log.start().previous.index || self.log.contains(entry);
        if !is_of_leader || is_in_log {
            return;
        }

        let leader = from;
        let vouched = entry;
        let last = self.log.last();
        if self.hard_state.joining {
            // The acknowledgement came from an earlier replica on this node.
            self.answer(from, AppendResult::Torn { last }, outputs);
        } else if self.torn {
            outputs.push(Output::Alarm(Alarm::Torn {
                leader,
                vouched,
                last,
            }));
            self.answer(from, AppendResult::Torn { last }, outputs);
        } else {
            outputs.push(Output::Alarm(Alarm::Lost {
                leader,
                vouched,
                last,
            }));
        }
    }

    /// Sends this follower's pending acknowledgement to its leader, if there is one and the current term is durable.
    pub(crate) fn flush_follower(&mut self, outputs: &mut Vec<Output>) {
        // The term must be durable before any entry is acknowledged in it. Otherwise:
        // 1. In term 5 we acknowledge entry (5, 9), which is durable although our term is not.
        // 2. We crash and restart in term 4.
        // 3. The deposed leader of term 4 replaces entry 9, so the acknowledged entry is lost.
        if self.saved.term != self.hard_state.term {
            return;
        }

        let durable = self.log.durable();
        let RoleState::Follower(following) = &mut self.state else {
            return;
        };
        let Some(urgency) = following.answer else {
            return;
        };
        let Some(leader) = self.leader else {
            return;
        };

        following.answer = None;
        let received = following.verified;
        // Durable entries after `verified` may be from an older leader, so the current leader must not count them.
        let durable = durable.min(received);
        following.durable_reported = durable;
        following.round_reported = following.round;

        // Report having joined only once that is durable, because a crash would otherwise undo it.
        let joining = self.saved.joining || self.hard_state.joining;
        let message = self.reply(AppendResult::Matched {
            durable,
            received,
            commit: self.commit,
            joining,
        });

        outputs.push(match urgency {
            Urgency::Now => Output::Send {
                to: leader,
                message,
            },
            Urgency::Unhurried => Output::SendUnhurried {
                to: leader,
                message,
            },
        });
    }

    fn answer(&self, to: NodeId, result: AppendResult, outputs: &mut Vec<Output>) {
        outputs.push(Output::Send {
            to,
            message: self.reply(result),
        });
    }

    fn reply(&self, result: AppendResult) -> Message {
        // A rejection is sent immediately, possibly in a term that is not durable yet, so it must not confirm a round.
        let round = match (&self.state, result) {
            (RoleState::Follower(following), AppendResult::Matched { .. }) => following.round,
            (RoleState::Follower(_), AppendResult::Rejected { .. } | AppendResult::Torn { .. })
            | (RoleState::PreCandidate(_) | RoleState::Candidate(_) | RoleState::Leader(_), _) => {
                Round(0)
            }
        };

        Message::AppendReply {
            term: self.hard_state.term,
            result,
            round,
        }
    }
}

/// The result of Raft's consistency check, in which a follower looks for the entry that precedes the leader's new
/// entries.
enum Agreement {
    /// The follower's log holds the entry that precedes the leader's new entries.
    Holds,
    /// The follower's log lacks the entry that precedes the leader's new entries, and matches the leader's log at no
    /// entry after `hint`.
    Fails {
        /// The last entry at which the two logs may still match. See [`AppendResult::Rejected`].
        hint: EntryId,
    },
    /// The follower has a committed entry that differs from the leader's entry at the same index, which cannot happen
    /// unless data was lost.
    Impossible,
}

/// Returns the first entry that does not follow its predecessor, or whose term exceeds the leader's.
fn malformed(append: &Append<'_>) -> Option<EntryId> {
    let mut previous = append.previous;
    if previous.term > append.term {
        return Some(previous);
    }

    for entry in append.entries {
        let follows = previous.index.checked_add(1) == Some(entry.id.index);
        if !follows || entry.id.term < previous.term || entry.id.term > append.term {
            return Some(entry.id);
        }
        previous = entry.id;
    }

    None
}
