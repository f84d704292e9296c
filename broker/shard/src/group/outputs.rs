//! Feeds a group's Raft instance and turns its outputs into effects for the executor. Outputs that concern the
//! partition or controller are returned as [`KindNotice`].

use super::copy_check::PendingCopyCheck;
use super::tail::{TailEntry, TailError};
use super::{Change, Group, Stage, Turn};
use crate::peers::Peers;
use crate::types::{DiskSpace, Effect, ReceivedEntries, ShardAlarm};
use alloc::boxed::Box;
use alloc::vec::Vec;
use raftline_proto::entry::{EntryBody, EntryHeader, EntryInfo, EntryKind};
use raftline_proto::ids::{EntryId, GroupId, Index, Membership, NodeId, Offset, Term};
use raftline_raft::Pursuit;
use raftline_raft::types::{
    Alarm, Entry, Input, LogStart, Message, Output, ProposeError, Role, Round, Urgency,
};
use smallvec::SmallVec;

/// The entries received from a leader, and their encoded bytes.
pub(crate) struct Received<P> {
    pub entries: ReceivedEntries,
    pub payload: P,
}

/// A Raft output, translated for the partition or controller that uses the Raft group.
pub(crate) enum KindNotice {
    /// The output does not concern the partition or controller.
    None,
    /// These entries were truncated from the log. The newest is listed first.
    Dropped(Vec<TailEntry>),
    /// The leader orders this replica to discard its log and start a new one at the given position, with the given
    /// membership.
    Reset(LogStart, Option<Box<Membership>>),
    /// The entries through this index are committed.
    Committed(Index),
    /// A majority holds the entries through this index in memory.
    Received(Index),
    /// A majority confirmed that this replica still leads. The leader numbers its requests for such a confirmation, and
    /// this is the confirmed request's number.
    Confirmed(Round),
    /// This replica gained or lost leadership, or leads in a new term.
    Leadership {
        leader: Option<NodeId>,
        leads: Option<Term>,
    },
    /// An invariant was broken, and the replica must be taken offline.
    Failed(ShardAlarm),
}

impl Group {
    /// Feeds an input to Raft, which appends its outputs to `turn.outputs`. Returns false if the replica is not
    /// running.
    pub fn step<P>(&mut self, input: Input<'_>, turn: &mut Turn<'_, P>) -> bool {
        let Stage::Open(raft) = &mut self.stage else {
            return false;
        };
        raft.step(turn.now.monotonic, input, turn.outputs);
        true
    }

    /// Steps down as the leader, without choosing a successor.
    pub fn resign<P>(&mut self, turn: &mut Turn<'_, P>) {
        if let Stage::Open(raft) = &mut self.stage {
            raft.resign(turn.now.monotonic, turn.outputs);
        }
    }

    /// Takes the next step of a membership change, if this replica leads. Once the desired membership is reached,
    /// returns the voters, the term and the assignment epoch (reassignment counter) to report to the controller. They
    /// are returned once per term, and only if the controller is waiting for them.
    pub fn pursue_membership<P>(
        &mut self,
        turn: &mut Turn<'_, P>,
    ) -> Option<(Vec<NodeId>, Term, u64)> {
        let (Some(wanted), Stage::Open(raft), Some(term)) =
            (&self.wanted, &mut self.stage, self.leading)
        else {
            return None;
        };

        let check = self.copy_check.as_deref();
        if check.is_some_and(PendingCopyCheck::awaits_checksums)
            || must_wait_for_machine(self.id, raft.membership(), wanted, check, turn.peers)
        {
            return None;
        }

        let is_there = raft.pursue(turn.now.monotonic, wanted, turn.outputs) == Pursuit::Settled;
        let assignment_epoch = self.pending_assignment.filter(|_| is_there)?;
        (self.reported.replace(term) != Some(term))
            .then(|| (wanted.voters.clone(), term, assignment_epoch))
    }

    /// Returns whether a move that this broker's metadata lacks has made this replica a learner. It must then
    /// acknowledge nothing, so that it is not promoted. Otherwise:
    ///
    /// 1. A partition moves away from this broker and back, while the broker's metadata lags.
    /// 2. The leader promotes the old replica, and commits entries with its acknowledgements.
    /// 3. The metadata of the first move arrives, and the broker deletes the replica.
    fn is_added_ahead_of_metadata(&self) -> bool {
        let Stage::Open(raft) = &self.stage else {
            return false;
        };
        let members = raft.membership();

        members.learners.contains(&self.node)
            && self.id != GroupId::METADATA
            && members.assignment_epoch
                > self
                    .wanted
                    .as_ref()
                    .map_or(0, |wanted| wanted.assignment_epoch)
    }

    /// Tells Raft which members of a new membership are up.
    fn sync_member_liveness<P>(&mut self, membership: &Membership, turn: &mut Turn<'_, P>) {
        let group = self.id;
        for node in membership
            .all()
            .filter(|node| *node != self.node)
            .collect::<Vec<_>>()
        {
            let is_up = self.counts_as_up(node);
            match (is_up, turn.peers.reaches(node, group)) {
                (false, true) => drop(self.step(Input::PeerUp { node }, turn)),
                (true, false) => drop(self.step(Input::PeerDown { node }, turn)),
                _ => {}
            }
        }
    }

    /// Makes Raft send the messages that accumulated while the current batch of events was handled.
    pub fn flush<P>(&mut self, turn: &mut Turn<'_, P>) {
        let Stage::Open(raft) = &mut self.stage else {
            return;
        };
        raft.flush(turn.now.monotonic, turn.outputs);

        if self.is_torn && !raft.may_lack_entries() {
            self.is_torn = false;
            turn.effects.push(Effect::CaughtUp { group: self.id });
        }
    }

    /// Proposes an entry. If its index or offset does not continue the log, the replica will be taken offline.
    pub fn propose<P>(
        &mut self,
        body: EntryBody,
        payload: Option<P>,
        turn: &mut Turn<'_, P>,
    ) -> Result<EntryId, ProposeError> {
        let nobody = ProposeError::NotLeader { leader: None };
        let Stage::Open(raft) = &mut self.stage else {
            return Err(nobody);
        };
        if self.failure.is_some() {
            return Err(nobody);
        }

        let entry_bytes =
            raftline_proto::entry::HEADER_BYTES as u64 + u64::from(body.payload_bytes());
        let id = raft.propose(turn.now.monotonic, entry_bytes, None, turn.outputs)?;

        // Raft's only output for an entry without a membership is the order to append it.
        let said = turn.outputs.pop();
        debug_assert!(matches!(said, Some(Output::Append(_))), "{said:?}");

        let entry = EntryInfo::new(self.id, id, self.tail.end_offset(), body);
        if let Err(error) = self.tail.push(&entry) {
            self.failure = Some(Box::new(error.into()));
            return Err(nobody);
        }

        turn.effects.push(Effect::Append { entry, payload });
        Ok(id)
    }

    /// Takes the error of a failed proposal. The caller must then take the replica offline.
    pub fn take_failure(&mut self) -> Option<ShardAlarm> {
        self.failure.take().map(|alarm| *alarm)
    }

    /// Rejects entries that no correct leader would send, before Raft sees them.
    pub fn check_entries(
        &self,
        entries: &[EntryInfo],
        has_payload: bool,
    ) -> Result<(), ShardAlarm> {
        if !entries.is_empty() && !has_payload {
            return Err(ShardAlarm::Unexpected(
                "another broker sent log entries without their payload",
            ));
        }

        if entries.iter().any(|entry| entry.header.group != self.id) {
            return Err(ShardAlarm::Unexpected(
                "another broker sent this replica a log entry that belongs to \
                a different partition",
            ));
        }

        for pair in entries.windows(2) {
            let expected = pair[0].header.next_offset();
            let found = pair[1].header.base_offset;
            if expected != found {
                return Err(ShardAlarm::OffsetGap {
                    entry: pair[1].header.id,
                    expected,
                    found,
                });
            }
        }

        Ok(())
    }

    /// Feeds a peer's message and its entries to Raft. Returns false if the replica is not running.
    pub fn message<P>(
        &mut self,
        from: NodeId,
        message: Message,
        entries: &[EntryInfo],
        turn: &mut Turn<'_, P>,
    ) -> bool {
        let mut plain = SmallVec::<Entry, 2>::new();
        for entry in entries {
            plain.push(plain_entry(entry));
        }

        self.step(
            Input::Message {
                from,
                message,
                entries: &plain,
            },
            turn,
        )
    }

    /// Carries out one Raft output. `received` holds the entries of the message that caused it.
    pub fn carry_out<P>(
        &mut self,
        output: Output,
        received: &mut Option<Received<P>>,
        turn: &mut Turn<'_, P>,
    ) -> KindNotice {
        let group = self.id;
        match output {
            Output::SaveHardState(hard_state) => {
                turn.effects
                    .push(Effect::SaveHardState { group, hard_state });
            }
            Output::Append(entry) => return self.append_own(entry, turn),
            Output::Accept { skip } => return self.accept(skip, received.take(), turn),
            Output::Truncate { from } => {
                turn.effects.push(Effect::Truncate { group, from });
                return KindNotice::Dropped(self.tail.truncate(from));
            }
            Output::Reset { start, membership } => return KindNotice::Reset(start, membership),
            Output::Replicate {
                to,
                term,
                previous,
                from,
                up_to,
                bytes_max,
                commit,
                ack,
                round,
                urgency,
            } => {
                let message = Message::Append {
                    term,
                    previous,
                    commit,
                    ack,
                    round,
                };

                turn.effects.push(Effect::Replicate {
                    group,
                    to,
                    from,
                    up_to,
                    bytes_max,
                    message,
                    headers_only: self.is_witness(to),
                    urgency,
                });
            }
            Output::Send {
                message: Message::AppendReply { .. },
                ..
            }
            | Output::SendUnhurried {
                message: Message::AppendReply { .. },
                ..
            } if self.is_added_ahead_of_metadata() => {}
            Output::Send { to, message } => turn.effects.push(Effect::Send {
                group,
                to,
                message,
                urgency: Urgency::Now,
            }),
            Output::SendUnhurried { to, message } => turn.effects.push(Effect::Send {
                group,
                to,
                message,
                urgency: Urgency::Unhurried,
            }),
            Output::Committed { through } => {
                self.note(Change::Commit);
                if let Some(since) = &mut self.commit_notices.held_since {
                    *since = turn.now.monotonic;
                }

                if let (Some(term), Stage::Open(raft)) = (self.leading, &self.stage)
                    && raft
                        .id_at(self.tail.applied())
                        .is_some_and(|before| before.term < term)
                {
                    turn.effects.push(Effect::FirstCommit { group, term });
                }
                return KindNotice::Committed(through);
            }
            Output::Received { through } => return KindNotice::Received(through),
            Output::Confirmed { through } => return KindNotice::Confirmed(through),
            Output::RoleChanged { role, term, leader } => {
                self.note(Change::Any);
                turn.effects.push(Effect::LeaderChanged {
                    group,
                    term,
                    leader,
                    role,
                });

                let leads = (role == Role::Leader).then_some(term);
                if self.leading != leads {
                    return KindNotice::Leadership { leader, leads };
                }
            }
            Output::MembershipChanged(membership) => {
                self.note(Change::Any);
                self.sync_member_liveness(&membership, turn);
            }
            Output::Alarm(alarm) => match alarm {
                // This replica's own state can no longer be trusted.
                Alarm::TwoLeaders { .. } | Alarm::TruncateCommitted { .. } | Alarm::Lost { .. } => {
                    return KindNotice::Failed(ShardAlarm::Raft(alarm));
                }
                // This replica is intact: Raft ignores the peer's message, or repairs the loss itself.
                Alarm::Torn { .. }
                | Alarm::MatchPastEnd { .. }
                | Alarm::MalformedAppend { .. }
                | Alarm::NoTermLeft { .. } => {
                    turn.effects.push(Effect::Alarm {
                        group,
                        alarm: ShardAlarm::Raft(alarm),
                    });
                }
            },
        }

        KindNotice::None
    }

    /// Appends an entry that Raft itself created: a no-op or a membership change.
    fn append_own<P>(&mut self, entry: Entry, turn: &mut Turn<'_, P>) -> KindNotice {
        let body = entry
            .membership
            .map_or(EntryBody::NoOp, EntryBody::Membership);
        let entry = EntryInfo::new(self.id, entry.id, self.tail.end_offset(), body);

        match self.tail.push(&entry) {
            Ok(()) => turn.effects.push(Effect::Append {
                entry,
                payload: None,
            }),
            Err(error) => return KindNotice::Failed(error.into()),
        }

        KindNotice::None
    }

    fn accept<P>(
        &mut self,
        skip: usize,
        received: Option<Received<P>>,
        turn: &mut Turn<'_, P>,
    ) -> KindNotice {
        let Some(Received { entries, payload }) = received else {
            return KindNotice::Failed(ShardAlarm::Unexpected(
                "the replica was taken offline, because log entries that it was about to append were missing \
                 from memory",
            ));
        };

        let (skipped, taken) = entries.split_at(skip.min(entries.len()));
        let skip_bytes = skipped.iter().map(|entry| entry.header.entry_bytes()).sum();
        let mut entries = SmallVec::<EntryHeader, 1>::new();
        for entry in taken {
            if let Err(error) = self.tail.push(entry) {
                return KindNotice::Failed(error.into());
            }
            entries.push(entry.header);
        }

        if entries.iter().any(|entry| entry.kind == EntryKind::Data) && self.must_spare_disk(turn) {
            turn.effects.push(Effect::RefuseAppends { group: self.id });
        }

        turn.effects.push(Effect::Accept {
            group: self.id,
            entries,
            skip_bytes,
            payload,
        });
        KindNotice::None
    }

    /// Returns true if this follower must stop replicating records, because its disk is nearly full. The broker tries
    /// to keep a configured amount of disk space free, and only metadata and Raft votes may use the last half of that
    /// amount.
    ///
    /// The follower keeps replicating if the leader's disk is full too. Such a leader accepts no new records. Its
    /// remaining records must commit, or neither a retention command nor a new leader's first entry could commit after
    /// them.
    fn must_spare_disk<P>(&self, turn: &Turn<'_, P>) -> bool {
        matches!(turn.admission.disk, DiskSpace::Low { free_bytes, reserve_bytes } if free_bytes < reserve_bytes / 2)
            && self
                .status()
                .and_then(|status| status.leader())
                .is_some_and(|leader| turn.peers.has_disk_space(leader))
    }

    /// Forgets the entries after `last`, which could not be written to disk. They were never durable and never sent.
    pub fn roll_back(&mut self, last: EntryId, next_offset: Offset) -> Vec<TailEntry> {
        match &self.stage {
            Stage::Open(_) => self.tail.roll_back(last, next_offset),
            Stage::Opening(_) | Stage::Closed(_) => Vec::new(),
        }
    }

    /// Discards the log and starts a new one at `start`. Returns the discarded entries that were not applied yet,
    /// newest first.
    pub fn reset<P>(
        &mut self,
        start: LogStart,
        membership: Option<Box<Membership>>,
        turn: &mut Turn<'_, P>,
    ) -> Vec<TailEntry> {
        let dropped = self.tail.truncate(self.tail.applied().next());
        self.tail.reset(start);
        let membership = membership.filter(|membership| **membership != self.bootstrap());
        turn.effects.push(Effect::Reset {
            group: self.id,
            start,
            membership,
        });
        dropped
    }
}

impl From<TailError> for ShardAlarm {
    fn from(error: TailError) -> Self {
        match error {
            TailError::Offset {
                entry,
                expected,
                found,
            } => Self::OffsetGap {
                entry,
                expected,
                found,
            },
            TailError::Index { .. } => Self::Unexpected(
                "a log entry could not be appended, because it does not directly follow the replica's last \
                 entry",
            ),
        }
    }
}

fn plain_entry(entry: &EntryInfo) -> Entry {
    let membership = match &entry.body {
        EntryBody::Membership(membership) => Some(membership.clone()),
        EntryBody::NoOp
        | EntryBody::Data(_)
        | EntryBody::Metadata(_)
        | EntryBody::Command(_)
        | EntryBody::Gap { .. }
        | EntryBody::Snapshot(_) => None,
    };

    Entry {
        id: entry.header.id,
        entry_bytes: entry.header.entry_bytes(),
        membership,
    }
}

/// Returns whether a move would remove a replica that can serve, while the state machine is stopped or unchecked on a
/// new replica, or is stopped on all remaining ones. A new replica counts only once it is a learner, because it has no log to load before that.
fn must_wait_for_machine(
    group: GroupId,
    current: &Membership,
    wanted: &Membership,
    check: Option<&PendingCopyCheck>,
    peers: &Peers,
) -> bool {
    let is_stopped = |node: NodeId| current.contains(node) && peers.is_machine_stopped(node, group);
    let removes_serving = current
        .data_voters()
        .any(|node| !wanted.is_voter(node) && peers.reaches(node, group) && !is_stopped(node));
    if !removes_serving {
        return false;
    }

    let is_unchecked = |node: NodeId| {
        current.contains(node) && check.is_some_and(|check| check.awaits_state_of(node))
    };
    let adds_stopped = wanted
        .data_voters()
        .any(|node| !current.is_voter(node) && (is_stopped(node) || is_unchecked(node)));
    adds_stopped || wanted.data_voters().all(is_stopped)
}
