//! Linearizable reads on any replica, using ReadIndex (section 6.4 of Ongaro's thesis; docs/decisions/0023).
//!
//! 1. A follower or learner sends its leader one request for all reads that arrived in the same batch of events.
//! 2. The leader confirms its leadership with a majority, once per batch of events, and returns its commit index.
//! 3. The read proceeds when the replica has applied that index.

use super::{Group, Stage, Turn};
use crate::limits::PARKED_QUERIES_MAX;
use crate::types::{Assurance, Effect, FetchError, Reply, RequestId, SideMessage};
use raftline_proto::ids::{GroupId, Index, NodeId, Term};
use raftline_proto::time::Monotonic;
use raftline_raft::Raft;
use raftline_raft::types::Round;

/// A read that waits until the replica is known to be up to date.
#[derive(Debug)]
pub(super) struct Barrier {
    reader: Reader,
    awaits: Awaited,
    pub(super) deadline: Monotonic,
}

#[derive(Clone, Copy, Debug)]
enum Reader {
    Client(RequestId),
    Replica { node: NodeId, ticket: u64 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Awaited {
    /// The read waits until a leader is known, which can then be asked for its commit index.
    Leader,
    /// The read is on a follower or learner, and waits for the leader of this term to answer the ReadIndex request with
    /// this id.
    Answer(Term, u64),
    /// The read waits for a majority to confirm this replica as the term's leader.
    Majority(Term, Round),
    Applied(Index),
}

impl Group {
    /// Returns whether this replica holds a leader lease, and so may answer without contacting a majority.
    pub fn has_lease<P>(&self, turn: &Turn<'_, P>) -> bool {
        let (Stage::Open(raft), Some(drift)) =
            (&self.stage, turn.config.timings.clock_drift_percent)
        else {
            return false;
        };
        raft.has_lease(turn.now.monotonic, drift)
    }

    /// Replies to `request` once this replica has applied every entry that is committed now.
    pub fn barrier<P>(&mut self, request: RequestId, assurance: Assurance, turn: &mut Turn<'_, P>) {
        let outcome = match &self.stage {
            Stage::Opening(_) => Err(FetchError::NotLeader {
                leader: None,
                term: Term::ZERO,
            }),
            Stage::Closed(closed) => Err(FetchError::Storage(closed.reason.clone())),
            // The topic may have been deleted and created again.
            Stage::Open(raft)
                if turn.admission.has_stale_metadata && self.id != GroupId::METADATA =>
            {
                Err(FetchError::NotLeader {
                    leader: None,
                    term: raft.term(),
                })
            }
            Stage::Open(_) if assurance == Assurance::Lease && self.has_lease(turn) => {
                Ok(Assurance::Lease)
            }
            Stage::Open(_) if self.barriers.len() >= PARKED_QUERIES_MAX => Err(FetchError::Busy),
            Stage::Open(_) => return self.wait(Reader::Client(request), turn),
        };
        let outcome = outcome.map(|assurance| (assurance, self.tail.high_watermark()));

        turn.effects.push(Effect::Reply {
            request,
            reply: Reply::Assured(outcome),
        });
    }

    /// Handles, on the leader, a follower's request for the commit index (ReadIndex), which that follower needs for a
    /// linearizable read.
    pub fn on_read_index<P>(&mut self, node: NodeId, ticket: u64, turn: &Turn<'_, P>) {
        if self.leading.is_some() && self.barriers.len() < PARKED_QUERIES_MAX {
            self.on_follower_reads(turn.now.monotonic);
            self.wait(Reader::Replica { node, ticket }, turn);
        }
    }

    /// Handles, on a follower, the leader's answer to a ReadIndex request. It holds the commit index that the waiting
    /// reads must reach.
    pub fn on_read_index_reply(&mut self, ticket: u64, commit: Index) {
        for barrier in &mut self.barriers {
            if matches!(barrier.awaits, Awaited::Answer(_, asked) if asked == ticket) {
                barrier.awaits = Awaited::Applied(commit);
            }
        }
    }

    fn wait<P>(&mut self, reader: Reader, turn: &Turn<'_, P>) {
        let deadline = turn.now.monotonic + turn.config.timings.election_max * 2;
        self.barriers.push(Barrier {
            reader,
            awaits: Awaited::Leader,
            deadline,
        });
    }

    /// Asks a majority to confirm that this replica still leads, for the linearizable reads that are new or that last
    /// asked in an earlier term. Must run before Raft sends its queued messages.
    pub fn confirm_reads<P>(&mut self, turn: &mut Turn<'_, P>) {
        let Stage::Open(raft) = &mut self.stage else {
            return;
        };

        let term = raft.term();
        let mut asked = None;
        for barrier in self
            .barriers
            .iter_mut()
            .filter(|barrier| barrier.is_unasked(term))
        {
            if let Ok(round) = raft.confirm(turn.outputs) {
                barrier.awaits = Awaited::Majority(term, round);
            } else if let (Some(leader), Reader::Client(request)) = (raft.leader(), barrier.reader)
            {
                // The ticket is unique, because each request is sent at most once per term.
                let fresh = turn
                    .config
                    .boot
                    .0
                    .wrapping_add(request.0)
                    .wrapping_add(term.0.rotate_left(44));
                barrier.awaits = Awaited::Answer(term, asked.get_or_insert((leader, fresh)).1);
            }
        }

        if let Some((to, ticket)) = asked {
            turn.effects.push(Effect::SendSide {
                group: self.id,
                to,
                message: SideMessage::ReadIndex { ticket },
            });
        }
    }

    /// Answers the linearizable reads for which this replica is now known to be up to date, and fails those that timed
    /// out.
    pub fn answer_reads<P>(&mut self, turn: &mut Turn<'_, P>) {
        let Stage::Open(raft) = &self.stage else {
            return;
        };

        let group = self.id;
        let applied = self.tail.applied();
        let high_watermark = self.tail.high_watermark();
        self.barriers.retain(|barrier| {
            let outcome = match barrier.is_passed(raft, applied) {
                true => Ok((Assurance::ReadIndex, high_watermark)),
                false if turn.now.monotonic < barrier.deadline => return true,
                false => Err(FetchError::NotLeader {
                    leader: raft.leader(),
                    term: raft.term(),
                }),
            };

            match barrier.reader {
                Reader::Client(request) => turn.effects.push(Effect::Reply {
                    request,
                    reply: Reply::Assured(outcome),
                }),
                Reader::Replica { node, ticket } => {
                    let message = SideMessage::ReadIndexReply {
                        ticket,
                        commit: applied,
                    };
                    turn.effects.extend(outcome.map(|_| Effect::SendSide {
                        group,
                        to: node,
                        message,
                    }));
                }
            }

            false
        });
    }

    /// Fails all waiting reads, because the replica is being taken offline or deleted.
    pub fn refuse_reads<P>(&mut self, turn: &mut Turn<'_, P>) {
        for barrier in self.barriers.drain(..) {
            if let Reader::Client(request) = barrier.reader {
                turn.effects.push(Effect::Reply {
                    request,
                    reply: Reply::Assured(Err(FetchError::UnknownGroup)),
                });
            }
        }
    }
}

impl Barrier {
    fn is_unasked(&self, term: Term) -> bool {
        match self.awaits {
            Awaited::Leader => true,
            Awaited::Answer(asked, _) | Awaited::Majority(asked, _) => asked != term,
            Awaited::Applied(_) => false,
        }
    }

    fn is_passed(&self, raft: &Raft, applied: Index) -> bool {
        match self.awaits {
            Awaited::Leader | Awaited::Answer(..) => false,
            Awaited::Majority(term, round) => {
                term == raft.term() && raft.confirmed() >= Some(round) && raft.knows_commit()
            }
            Awaited::Applied(commit) => applied >= commit,
        }
    }
}
