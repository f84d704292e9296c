//! The engine's inputs, outputs and messages.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;
use raftline_proto::ids::{EntryId, HardState, Index, Membership, NodeId, Offset, Term};

/// A log entry without its payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub id: EntryId,
    /// The entry's size in the log, including header and payload.
    pub entry_bytes: u64,
    /// The new membership, if this is a membership entry.
    pub membership: Option<Membership>,
}

/// The start of a log whose prefix may have been trimmed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogStart {
    /// The entry before the log's first entry, or [`EntryId::ZERO`] if the log was never trimmed.
    pub previous: EntryId,
    /// The offset of the log's first record. The engine only passes it through.
    pub offset: Offset,
}

/// The sequence number of a leader's request that its followers confirm its leadership, which linearizable reads need.
/// Numbering restarts in each term, and 0 means that no request was made yet. Each append reply echoes the latest
/// number that the follower has received in this term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Round(pub u64);

/// An event that the driver passes to the engine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input<'a> {
    /// [`crate::Raft::deadline`] may have passed.
    Tick,
    /// A message from a peer. `entries` holds the entries of a [`Message::Append`] in index order, and is otherwise
    /// empty.
    Message {
        /// The sender. The transport has checked its cluster, its node id and its data directory's id.
        from: NodeId,
        message: Message,
        /// The entries that accompany an append.
        entries: &'a [Entry],
    },
    /// The log is durable through this entry. Storage derives the entry from the position of a finished fsync, using
    /// the log's current contents. An id that is no longer in the term map is ignored.
    ///
    /// The driver must derive the id after performing all earlier outputs, and pass it before any later input.
    /// Otherwise:
    /// 1. (1, 8) is durable and its id is derived, but the completion waits in a queue.
    /// 2. A leader of term 2 replaces the entry.
    /// 3. A leader of term 3 sends (1, 8) again, which is written as new bytes.
    /// 4. The completion is processed and marks these unsynced bytes as durable.
    LogDurable {
        /// The last durable entry.
        last: EntryId,
    },
    /// This hard state and every earlier one are durable.
    HardStateDurable {
        /// The hard state that was saved.
        hard_state: HardState,
    },
    /// An [`Output::Replicate`] was performed. Reports the entries actually sent, given the log and the size limit.
    Replicated(Replicated),
    /// The log failed to store an [`Output::Append`] or [`Output::Accept`], for example on a full disk, and ends at
    /// `last`. A leader steps down. Durable entries are not affected.
    AppendFailed {
        /// The last entry that the log really holds.
        last: EntryId,
    },
    /// The peer's node became reachable, again or for the first time.
    PeerUp { node: NodeId },
    /// The peer's node missed its heartbeat timeout or is known to have stopped.
    PeerDown { node: NodeId },
    /// The peer's node reconnected or restarted. Messages in flight may be lost, and the peer may no longer be the
    /// leader.
    PeerReset { node: NodeId },
    /// A request to transfer leadership to this peer, or to the most up-to-date one.
    Transfer { to: Option<NodeId> },
    /// Retention trimmed the log's prefix, and the log now begins at `start`.
    Trimmed { start: LogStart },
}

/// The outcome of an [`Output::Replicate`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicateOutcome {
    /// The message was handed to the transport.
    Sent,
    /// The transport's queue to the peer is full. The engine retries after a backoff.
    Busy,
    /// Nothing was sent, because retention has deleted the first requested entry. The follower must restart its log at
    /// the leader's log start.
    Trimmed,
}

/// The caller's report of which entries it sent to a follower, after the engine requested an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replicated {
    pub to: NodeId,
    /// The term of the `Replicate` output that this report answers. Reports from another term are ignored.
    pub term: Term,
    /// The first entry that was requested.
    pub from: Index,
    /// One past the last entry sent, or `from` if none was sent.
    pub up_to: Index,
    /// The total size of the entries sent.
    pub bytes: u64,
    /// Whether the message was sent, and if not, why.
    pub outcome: ReplicateOutcome,
}

/// An action for the driver. Actions must be performed in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Make this hard state durable, then reply with [`Input::HardStateDurable`].
    SaveHardState(HardState),
    /// Append this entry as the leader, and start making it durable. The driver supplies the payload: the proposal just
    /// submitted, a no-op, or the entry's membership.
    Append(Entry),
    /// Append the current message's entries except the first `skip`, and start making them durable.
    Accept {
        /// The number of leading entries that the log already holds.
        skip: usize,
    },
    /// Remove the entries from `from` onwards. Always precedes the `Accept` of the same step.
    Truncate {
        /// The first entry to remove. Invariant: above the commit index.
        from: Index,
    },
    /// Discard the whole log and restart it at `start`. The leader has committed and trimmed all earlier entries. Once
    /// the reset is durable, reply with [`Input::LogDurable`] for `start.previous` or a later durable entry.
    Reset {
        /// Where the new log starts.
        start: LogStart,
        /// The membership in force at `start`, as in [`Recovered::start_membership`].
        membership: Option<Box<Membership>>,
    },
    /// Send `Append { term, previous, commit, .. }` with entries from `[from, up_to)`: as many whole entries as fit in
    /// `bytes_max`, but at least one. Reply immediately with [`Input::Replicated`].
    Replicate {
        to: NodeId,
        /// The leader's term.
        term: Term,
        /// The entry before `from`.
        previous: EntryId,
        /// The first entry to send.
        from: Index,
        /// One past the last entry to send. Equals `from` for an append without entries, which only tests the
        /// follower's log or announces the commit index.
        up_to: Index,
        /// The number of bytes that may still be sent to the follower without an acknowledgement.
        bytes_max: u64,
        /// The leader's commit index.
        commit: Index,
        /// Whether the follower should also acknowledge before its fsync.
        ack: AckWanted,
        /// The number of the leader's latest request to confirm its leadership.
        round: Round,
        urgency: Urgency,
    },
    /// Send a message without entries.
    Send { to: NodeId, message: Message },
    /// Send a reply that may be delayed, as described for [`Urgency::Unhurried`].
    SendUnhurried { to: NodeId, message: Message },
    /// The commit index advanced.
    Committed {
        /// The new commit index.
        through: Index,
    },
    /// A majority holds the entries through this index, at least in memory. The index is never below the commit index.
    /// Only a leader emits this.
    Received { through: Index },
    /// A majority of the voters still followed this leader after [`crate::Raft::confirm`] made the request numbered
    /// `through`. No leader of a later term can therefore have committed an entry before that request. Only a leader
    /// emits this.
    Confirmed {
        /// The latest leadership confirmation round that a majority has acknowledged.
        through: Round,
    },
    /// The role, the term or the known leader changed.
    RoleChanged {
        role: Role,
        term: Term,
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// The membership in force changed (an entry was appended, replayed or truncated).
    MembershipChanged(Membership),
    /// An invariant was violated. The caller should take the replica offline or stop the process.
    Alarm(Alarm),
}

/// Whether a message is latency-sensitive. Safety does not depend on it, because any message may be delayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    /// The message only announces or acknowledges a commit index, or is a spare append of a
    /// [thrifty](crate::Raft::set_thrifty) leader. It may wait to be sent with another message to the same node, but for
    /// much less than [`crate::Config::resend`].
    Unhurried,
    /// A commit, a read or an election may be waiting for the message.
    Now,
}

/// The part that a replica currently plays in the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Follows a leader, or waits for one.
    Follower,
    /// Collects pre-votes, without incrementing the term.
    PreCandidate,
    /// Collects votes for its term.
    Candidate,
    /// Accepts proposals and replicates them.
    Leader,
}

/// The acknowledgements that a leader requests from its followers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckWanted {
    /// One acknowledgement, when the entries are durable.
    Durable,
    /// One acknowledgement when the entries are in memory, and another when they are durable.
    Memory,
}

/// A Raft message between two replicas of a group. The transport's envelope identifies the sender.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// Asks whether the sender could win `term`. Changes neither the receiver's term nor its vote.
    PreVote {
        /// The term of the intended campaign: the sender's term plus one.
        term: Term,
        /// The sender's last entry.
        last: EntryId,
    },
    PreVoteReply {
        /// The requested term if granted, otherwise the replier's term.
        term: Term,
        granted: bool,
        /// The replier's leader, if it rejected the request because that leader is alive.
        leader: Option<NodeId>,
    },
    /// Requests a vote in `term` (RequestVote).
    Vote {
        /// The candidate's term.
        term: Term,
        /// The candidate's last entry.
        last: EntryId,
        /// Whether the previous leader requested this election. If so, replicas vote even though that leader is alive.
        transfer: bool,
    },
    VoteReply {
        /// The replier's term.
        term: Term,
        granted: bool,
    },
    /// AppendEntries. The entries are passed separately.
    Append {
        /// The leader's term.
        term: Term,
        /// The entry before the first one sent.
        previous: EntryId,
        /// The leader's commit index.
        commit: Index,
        /// Whether the leader also wants an acknowledgement before the fsync.
        ack: AckWanted,
        /// The number of the leader's latest request to confirm its leadership.
        round: Round,
    },
    /// A cumulative reply to the appends received so far.
    AppendReply {
        /// The replier's term.
        term: Term,
        /// The state of the replier's log.
        result: AppendResult,
        /// The number of the latest leadership confirmation request that the replier has received in this term. It
        /// shows that the replier still followed its leader after that request was made.
        round: Round,
    },
    /// Asks the receiver to campaign immediately, as part of a leadership transfer.
    TimeoutNow {
        /// The leader's term.
        term: Term,
    },
    /// Announces that the sender no longer leads this term, so that followers stop waiting for it.
    SteppedDown {
        /// The term that the sender led.
        term: Term,
    },
    /// Tells a follower that it once acknowledged `entry` as durable. The leader sends this when the follower's reply
    /// shows that it lacks the entry, so that the follower detects its data loss.
    Vouched {
        /// The leader's term.
        term: Term,
        entry: EntryId,
    },
    /// Orders a follower whose log ends before the leader's start to discard its log and restart there.
    Reset {
        /// The leader's term.
        term: Term,
        /// Where the leader's log starts.
        start: LogStart,
        /// The membership in force at `start`. If the leader omits it, the bootstrap membership applies.
        membership: Option<Box<Membership>>,
        /// The leader's commit index.
        commit: Index,
    },
}

impl Message {
    /// Returns the term that the message carries.
    #[must_use]
    pub const fn term(&self) -> Term {
        match self {
            Self::PreVote { term, .. }
            | Self::PreVoteReply { term, .. }
            | Self::Vote { term, .. }
            | Self::VoteReply { term, .. }
            | Self::Append { term, .. }
            | Self::AppendReply { term, .. }
            | Self::TimeoutNow { term }
            | Self::SteppedDown { term }
            | Self::Vouched { term, .. }
            | Self::Reset { term, .. } => *term,
        }
    }
}

/// A follower's response to AppendEntries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendResult {
    /// The follower's log matches the leader's.
    Matched {
        /// The last matching index that is durable.
        durable: Index,
        /// The last matching index that is at least in memory.
        received: Index,
        /// The follower's commit index.
        commit: Index,
        /// Whether the follower has rejoined the group without its old state, and may not vote until it has caught up.
        /// See [`HardState::joining`].
        joining: bool,
    },
    /// The follower's log does not hold `previous`.
    Rejected {
        /// The index of the rejected append's `previous` entry. The leader uses it to tell a reply to an old append
        /// from a reply to the latest one.
        previous: Index,
        /// The last entry at which the two logs may still match, so the leader should retry from there. It is the
        /// follower's last entry that precedes the append's `previous` entry and does not have a higher term.
        hint: EntryId,
    },
    /// The follower lost acknowledged entries when startup truncated the invalid end of its log, and needs them again.
    Torn {
        /// The last entry that the follower holds.
        last: EntryId,
    },
}

/// The reason why a proposal was rejected. The proposer may retry later or on another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProposeError {
    /// This replica is not the leader.
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// A leadership transfer is in progress.
    Transferring { to: NodeId },
    /// Too many bytes or entries are uncommitted.
    Busy,
    /// An earlier membership change is still in progress: the current membership is joint, or not known to be
    /// committed.
    ChangeUnderWay,
}

/// A condition that only a bug, a faulty peer or a faulty disk can cause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Alarm {
    /// Two nodes claim to lead one term, which violates election safety.
    TwoLeaders {
        term: Term,
        /// The leader already known for this term, possibly this replica.
        known: NodeId,
        /// The other node that claims the term.
        other: NodeId,
    },
    /// A leader asked this replica to truncate a committed entry.
    TruncateCommitted {
        /// The first entry that would be removed.
        from: Index,
        /// Our commit index.
        commit: Index,
    },
    /// A follower claims entries that this leader never had.
    MatchPastEnd {
        node: NodeId,
        /// The last index that the follower claims to hold.
        claimed: Index,
        /// Our last entry.
        last: Index,
    },
    /// This replica's disk lost an entry that was acknowledged as durable. The replica must not take part in elections.
    Lost {
        /// The leader that received the acknowledgement.
        leader: NodeId,
        vouched: EntryId,
        /// The last entry in this replica's log.
        last: EntryId,
    },
    /// Entries that this replica acknowledged just before it stopped were corrupt, and startup truncated them as if
    /// they were an incomplete write. The leader resends them.
    Torn {
        /// The leader that received the acknowledgement.
        leader: NodeId,
        vouched: EntryId,
        /// The last entry in this replica's log.
        last: EntryId,
    },
    /// The term is at its maximum, which only a faulty peer can cause. The replica cannot campaign, but still follows
    /// and votes.
    NoTermLeft {
        /// The current term, which is the maximum.
        term: Term,
    },
    /// An append's entries are not consecutive, or their terms decrease or exceed the leader's.
    MalformedAppend {
        /// The sender of the append.
        from: NodeId,
        /// The first offending entry.
        entry: EntryId,
    },
}

/// The text for operators: the problem and the next step.
impl fmt::Display for Alarm {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TwoLeaders { term, known, other } => write!(
                formatter,
                "brokers {known} and {other} both claim to be the leader in Raft term {term}. Check that \
                 each broker id is used by only one process, and that no data directory is a copy"
            ),
            Self::TruncateCommitted { from, commit } => write!(
                formatter,
                "other replicas have lost acknowledged entries, and this broker may hold the only copy. \
                 Back up its data directory, then see docs/recovery.md. Detail: this replica refused to \
                 let the leader overwrite its log from entry {from}, because the log is committed through \
                 entry {commit}"
            ),
            Self::MatchPastEnd {
                node,
                claimed,
                last,
            } => write!(
                formatter,
                "broker {node} acknowledged entries through index {claimed}, but the leader's log ends at \
                 index {last}. This is a bug in Raftline: keep both brokers' data directories, and report \
                 it with `raftline debug bundle`"
            ),
            Self::Lost {
                leader,
                vouched,
                last,
            } => write!(
                formatter,
                "the disk lost acknowledged entries: this replica acknowledged entry {} of term {} to \
                 broker {leader}, but its log ends at entry {} of term {}. Check the disk for errors, and \
                 that it honours fsync",
                vouched.index, vouched.term, last.index, last.term
            ),
            Self::Torn {
                leader,
                vouched,
                last,
            } => write!(
                formatter,
                "the disk lost the most recently acknowledged entries: this replica acknowledged entry {} \
                 of term {} to broker {leader}, but its log ended at entry {} of term {}. The missing data \
                 is being sent again. Check the disk for errors, and that it honours fsync",
                vouched.index, vouched.term, last.index, last.term
            ),
            Self::NoTermLeft { term } => write!(
                formatter,
                "this replica can no longer be elected, because its Raft term {term} is the highest \
                 possible. This indicates a bug: report it with `raftline debug bundle`. If the partition \
                 is left without a leader, write to a new topic instead"
            ),
            Self::MalformedAppend { from, entry } => write!(
                formatter,
                "rejected entries from broker {from}, because entry {} of term {} is out of order. This is \
                 a bug in Raftline: keep that broker's data directory, and report it with `raftline debug \
                 bundle`",
                entry.index, entry.term
            ),
        }
    }
}

/// The contents of the log and the state file at startup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// The saved hard state, or the default if none was saved.
    pub hard_state: HardState,
    /// Set if this node had an earlier replica that was removed from the Raft group. The value is the term in which the
    /// group last completed a reassignment. The new replica starts in the following term, so that all messages to or
    /// from the old replica are stale.
    pub left: Option<Term>,
    /// The start of the log, or the default if it was never trimmed.
    pub start: LogStart,
    /// The membership in force at the start of a trimmed log. `None` means the bootstrap membership.
    pub start_membership: Option<Membership>,
    /// The first entry of each term in the log, in ascending order.
    pub term_starts: Vec<EntryId>,
    /// The last entry, or `start.previous` if the log is empty. The whole log is durable.
    pub last: EntryId,
    /// Whether invalid data followed the last entry. This is usually an incomplete write, but may be entries that
    /// became corrupt right after they were acknowledged. It must also be set if the replica stopped while
    /// [`Raft::may_lack_entries`](crate::Raft::may_lack_entries) was true.
    pub torn: bool,
    /// An index known to be committed, at most `last`; zero if unknown.
    pub commit_hint: Index,
    /// Every membership entry in the log, with its index, ascending.
    pub memberships: Vec<(Index, Membership)>,
}
