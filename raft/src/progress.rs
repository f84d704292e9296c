//! The leader's replication state for one peer, and the choice of the next append.

use crate::config::Config;
use crate::limits;
use crate::types::{Round, Urgency};
use alloc::collections::VecDeque;
use core::time::Duration;
use raftline_proto::ids::{Index, NodeId};
use raftline_proto::time::Monotonic;

/// The leader's view of one peer, in one term of leadership.
///
/// Invariants: `matched <= received <= last`; `matched < next`; `received < next` while streaming;
/// `log.start.previous.index < next <= last + 1`.
#[derive(Clone, Debug)]
pub(crate) struct Progress {
    pub(crate) node: NodeId,
    /// Whether the peer's node is up. A peer that is down is paused: it has no messages and no timer.
    pub(crate) alive: bool,
    /// The last index known to match our log and be durable on the peer. Late or duplicate replies never lower it; only
    /// a reported loss does.
    pub(crate) matched: Index,
    /// The last index at which the peer's log is known to match the leader's, at least in memory. It is lowered when
    /// the peer restarts or reconnects.
    pub(crate) received: Index,
    /// The commit index that the peer last reported.
    pub(crate) commit: Index,
    /// Whether the peer may count toward a majority. False until it reports that it is not a rejoined replica that must
    /// still catch up.
    pub(crate) joined: bool,
    /// The goal of the current test of whether the peer has caught up: the leader's last index when the test began, and
    /// that time. The peer passes if it reaches the index soon enough.
    catch_up_mark: Option<(Index, Monotonic)>,
    /// The next entry to send.
    pub(crate) next: Index,
    /// Whether the leader is still searching for the last entry that matches this peer's log, or is sending entries
    /// without waiting for replies.
    pub(crate) phase: Phase,
    /// The index after the last entry that had been sent when pipelined replication to this peer was last interrupted.
    /// Rejections of earlier entries are stale; see [`Self::is_fresh_rejection`].
    broken_at: Index,
    /// The index of the last entry that had been sent when this peer last timed out. The leader then sent an empty
    /// append to ask whether the peer has that entry.
    asked: Option<Index>,
    /// Whether an empty append must be sent even if there are no new entries, to show that the leader is alive or to
    /// check the peer's log.
    pub(crate) notice: EmptyAppend,
    /// The number of the latest leadership confirmation request that the peer acknowledged. The peer still followed
    /// this leader after that request was made.
    pub(crate) confirmed: Round,
    /// The number of the leadership confirmation request that the peer must acknowledge, even if it already holds all
    /// entries.
    wanted_round: Round,
    /// The number of the last leadership confirmation request that was handed to the transport for this peer.
    sent_round: Round,
    /// The last commit index handed to the transport for this peer.
    pub(crate) sent_commit: Index,
    /// The append that the engine has asked its caller to send to this peer. It is kept until the caller reports the
    /// outcome with a `Replicated` input.
    ordered: Option<NextAppend>,
    /// The exclusive end index and size in bytes of each unacknowledged message, oldest first.
    in_flight: VecDeque<(Index, u64)>,
    in_flight_bytes: u64,
    /// When to check the peer's log again if it makes no progress. Invariant: set while the peer is up, has been sent
    /// an append, and has not acknowledged everything.
    resend_at: Option<Monotonic>,
    /// The time by which the caller has postponed `resend_at` since the peer last made progress.
    postponed: Duration,
    /// When the leader retries sending to this peer, after the transport's queue was full. Until then, the peer is not
    /// timed out for making no progress.
    busy_until: Option<Monotonic>,
    /// The last retry delay for a full queue, which doubles until the peer replies. Otherwise every group would retry
    /// at full rate over a link that is broken in one direction.
    busy_wait: Option<Duration>,
    /// The send time of the oldest append since the peer's last reply.
    pub(crate) asked_since: Option<Monotonic>,
    /// The number of rejections and resend timeouts since the peer last made progress.
    pub(crate) errors: u16,
}

/// The replication mode for a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The leader is searching for the last matching entry. It sends one message at a time and does not advance `next`.
    Probe {
        /// Whether the append with which the leader tests the peer's log includes entries.
        carry: ProbeContent,
        /// Whether the append with which the leader tests the peer's log has been sent.
        sent: Sent,
    },
    /// Entries are sent without waiting for acknowledgements, up to the limits on unacknowledged bytes and messages.
    Stream,
}

/// Whether a probe includes entries. A probe is an append with which the leader tests where a peer's log matches its
/// own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProbeContent {
    /// The probing append carries entries, because the peer will probably accept it.
    Entries,
    /// The probing append carries no entries, because the peer may already have them all.
    Nothing,
}

/// Whether the leader has sent its current probe, an append that tests where a peer's log matches its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sent {
    /// The probe awaits a reply.
    Yes,
    /// The probe still has to be sent.
    No,
}

/// Whether an append without entries must be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EmptyAppend {
    Due,
    None,
}

/// The append to send to a peer now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NextAppend {
    /// The first entry to send.
    pub(crate) from: Index,
    /// One past the last entry to send.
    pub(crate) up_to: Index,
    /// The size limit of the entries.
    pub(crate) bytes_max: u64,
    /// The commit index to include.
    pub(crate) commit: Index,
    /// The number of the latest leadership confirmation request, which the append carries.
    pub(crate) round: Round,
    pub(crate) urgency: Urgency,
}

impl Progress {
    /// Creates the state for an unknown peer, on the guess that its log ends where ours does.
    pub(crate) const fn new(node: NodeId, alive: bool, next: Index) -> Self {
        Self {
            node,
            alive,
            matched: Index::ZERO,
            received: Index::ZERO,
            commit: Index::ZERO,
            joined: false,
            catch_up_mark: None,
            next,
            phase: Phase::Probe {
                carry: ProbeContent::Entries,
                sent: Sent::No,
            },
            broken_at: Index::ZERO,
            asked: None,
            notice: EmptyAppend::None,
            confirmed: Round(0),
            wanted_round: Round(0),
            sent_round: Round(0),
            sent_commit: Index::ZERO,
            ordered: None,
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            resend_at: None,
            postponed: Duration::ZERO,
            busy_until: None,
            busy_wait: None,
            asked_since: None,
            errors: 0,
        }
    }

    /// Returns whether the peer could become a voter without delaying commits. The peer must be up and allowed to vote.
    /// It must also hold every entry that the leader had at some moment during the last `within` (the catch-up rounds
    /// of section 4.2.1 of Ongaro's thesis).
    pub(crate) fn keeps_up(&mut self, now: Monotonic, last: Index, within: Duration) -> bool {
        let (end, since) = *self.catch_up_mark.get_or_insert((last, now));
        let holds_mark = self.matched >= end;
        if holds_mark {
            self.catch_up_mark = Some((last, now));
        }
        self.alive && self.joined && (self.matched >= last || holds_mark && now <= since + within)
    }

    /// Returns the bytes sent and not yet acknowledged.
    pub(crate) const fn in_flight_bytes(&self) -> u64 {
        self.in_flight_bytes
    }

    /// Returns whether the peer has acknowledged all entries, the commit index and any pending leadership confirmation.
    pub(crate) fn is_idle(&self, last: Index, commit: Index) -> bool {
        self.phase == Phase::Stream
            && self.joined
            && self.matched == last
            && self.commit >= commit
            && self.confirmed >= self.wanted_round
    }

    /// Returns whether everything has been sent to the peer, except perhaps the commit index.
    pub(crate) fn lacks_only_commit(&self, last: Index) -> bool {
        self.phase == Phase::Stream
            && self.next > last
            && self.sent_round >= self.wanted_round
            && self.notice == EmptyAppend::None
    }

    /// Returns whether the peer has not replied to any append for `span`, not counting a delay of its probe.
    pub(crate) fn is_silent(&self, now: Monotonic, span: core::time::Duration) -> bool {
        self.asked_since
            .is_some_and(|since| now >= since + span + self.postponed)
    }

    /// Returns when this peer's next timer expires.
    pub(crate) fn deadline(&self) -> Option<Monotonic> {
        if !self.alive {
            return None;
        }
        self.busy_until.or(self.resend_at)
    }

    /// Returns the append to send to the peer now, if any. No further append is returned until the outcome of this one
    /// is reported.
    pub(crate) fn order(
        &mut self,
        last: Index,
        commit: Index,
        round: Round,
        config: &Config,
    ) -> Option<NextAppend> {
        if self.ordered.is_some() {
            return None;
        }

        let order = self.next_order(last, commit, round, config)?;
        assert!(
            self.matched < order.from,
            "{}: entry {} is matched already",
            self.node,
            order.from
        );
        assert!(order.from <= order.up_to, "an append ends before it begins");
        assert!(
            order.up_to <= last.next(),
            "an append extends past the end of the log"
        );

        self.ordered = Some(order);
        self.notice = EmptyAppend::None;
        Some(order)
    }

    fn next_order(
        &self,
        last: Index,
        commit: Index,
        round: Round,
        config: &Config,
    ) -> Option<NextAppend> {
        let next = self.next;
        let empty_append = NextAppend {
            from: next,
            up_to: next,
            bytes_max: 0,
            commit,
            round,
            urgency: Urgency::Now,
        };

        let notice = match self.notice {
            EmptyAppend::Due => Some(empty_append),
            EmptyAppend::None => None,
        };
        if !self.alive || self.busy_until.is_some() {
            return notice;
        }

        match self.phase {
            Phase::Probe {
                sent: Sent::Yes, ..
            } => notice,
            Phase::Probe {
                carry: ProbeContent::Nothing,
                sent: Sent::No,
            } => Some(empty_append),
            Phase::Probe {
                carry: ProbeContent::Entries,
                sent: Sent::No,
            } => {
                let bytes_max = limits::PROBE_BYTES_MAX.min(config.in_flight_bytes_max);
                Some(NextAppend {
                    up_to: last.next(),
                    bytes_max,
                    ..empty_append
                })
            }
            Phase::Stream => {
                let window = config
                    .in_flight_bytes_max
                    .saturating_sub(self.in_flight_bytes);
                if next <= last
                    && window > 0
                    && self.in_flight.len() < config.in_flight_messages_max
                {
                    Some(NextAppend {
                        up_to: last.next(),
                        bytes_max: window,
                        ..empty_append
                    })
                } else if self.sent_round < self.wanted_round {
                    Some(empty_append)
                } else if self.sent_commit < commit {
                    notice.or(Some(NextAppend {
                        urgency: Urgency::Unhurried,
                        ..empty_append
                    }))
                } else {
                    notice
                }
            }
        }
    }

    /// Records that the caller has sent this peer the append that the leader requested, with the entries `[from,
    /// up_to)`.
    pub(crate) fn ordered_sent(
        &mut self,
        from: Index,
        up_to: Index,
        bytes: u64,
        now: Monotonic,
        config: &Config,
    ) {
        let Some(order) = self.ordered.take() else {
            return;
        };

        if up_to == from && order.up_to > order.from {
            // Entries were ordered but none were sent, because the log could not supply them right now.
            self.wait_busy(now, config);
            return;
        }

        self.sent_commit = self.sent_commit.max(order.commit);
        self.sent_round = self.sent_round.max(order.round);
        self.asked_since.get_or_insert(now);
        self.resend_at.get_or_insert(now + config.resend);

        if from != self.next {
            // A reply changed `next` while the order was pending, so do not track these entries.
            return;
        }

        match self.phase {
            Phase::Probe { carry, sent: _ } => {
                self.phase = Phase::Probe {
                    carry,
                    sent: Sent::Yes,
                }
            }
            Phase::Stream if up_to > from => {
                self.in_flight.push_back((up_to, bytes));
                self.in_flight_bytes += bytes;
                self.next = up_to;
            }
            Phase::Stream => {}
        }
    }

    /// Delays the next append to this peer, because the transport's queue was full.
    pub(crate) fn ordered_busy(&mut self, now: Monotonic, config: &Config) {
        self.ordered = None;
        self.wait_busy(now, config);
    }

    /// Records that the requested append could not be sent, because retention deleted its first entry. An
    /// `Input::Trimmed` with the new log start will follow.
    pub(crate) fn ordered_trimmed(&mut self, now: Monotonic, config: &Config) {
        self.ordered = None;
        self.probe(
            self.next,
            Phase::Probe {
                carry: ProbeContent::Nothing,
                sent: Sent::Yes,
            },
        );
        self.resend_at = Some(now + config.resend);
    }

    fn wait_busy(&mut self, now: Monotonic, config: &Config) {
        let first = config.resend / limits::BUSY_RETRY_FRACTION;
        let wait = self
            .busy_wait
            .map_or(first, |wait| (wait * 2).min(limits::BUSY_RETRY_MAX));
        self.busy_wait = Some(wait);
        self.busy_until = Some(now + wait);
    }

    /// Requires the peer to acknowledge the leadership confirmation request with the number `round`.
    pub(crate) fn require_round(&mut self, round: Round) {
        self.wanted_round = round;
    }

    pub(crate) fn count_error(&mut self) {
        self.errors = self.errors.saturating_add(1);
    }

    /// Records that the peer sent a reply of any kind.
    pub(crate) fn note_reply(&mut self) {
        self.asked_since = None;
        self.clear_backoff();
    }

    /// Clears the backoff for a full queue, so that the next append is tried immediately.
    fn clear_backoff(&mut self) {
        self.busy_until = None;
        self.busy_wait = None;
    }

    /// Records that the peer holds our log through `received`, and durably through `matched`. Returns whether any index
    /// advanced.
    ///
    /// Indexes never decrease here, because replies may be reordered. `start` is the index before our first entry;
    /// nothing up to it can be sent.
    pub(crate) fn acknowledged(
        &mut self,
        matched: Index,
        received: Index,
        commit: Index,
        start: Index,
    ) -> bool {
        let has_advanced =
            matched > self.matched || received > self.received || commit > self.commit;
        if has_advanced {
            self.errors = 0;
            self.postponed = Duration::ZERO;
        }
        self.matched = self.matched.max(matched);
        self.received = self.received.max(received);
        self.commit = self.commit.max(commit);

        match self.phase {
            Phase::Probe { .. } => self.probe(self.received.max(start).next(), Phase::Stream),
            Phase::Stream => {
                while let Some((up_to, bytes)) = self.in_flight.front().copied() {
                    if up_to > self.received.next() {
                        break;
                    }
                    self.in_flight.pop_front();
                    self.in_flight_bytes -= bytes;
                }
                self.next = self.next.max(self.received.next());
            }
        }

        has_advanced
    }

    /// Updates the timer after which the leader checks this peer's log again. Restarts it if the peer made progress,
    /// and stops it if the peer has acknowledged everything.
    pub(crate) fn rearm(
        &mut self,
        has_advanced: bool,
        last: Index,
        commit: Index,
        now: Monotonic,
        config: &Config,
    ) {
        if self.is_idle(last, commit) {
            self.in_flight.shrink_to(limits::IN_FLIGHT_SLOTS_KEPT);
            self.errors = 0;
            self.resend_at = None;
        } else if has_advanced || self.resend_at.is_none() {
            self.resend_at = Some(now + config.resend);
        }
    }

    /// Returns whether a rejection of `previous` answers the latest append rather than an older one.
    ///
    /// Acting on stale rejections would move `next` back needlessly, and would multiply the traffic:
    /// 1. A stream of 64 messages arrives out of order, and 30 of them are rejected.
    /// 2. The first rejection interrupts the stream, and any older acknowledgement restarts it with 64 messages.
    /// 3. Each further rejection does the same, which gives 30 streams, and 900 in the next round.
    ///
    /// A rejection therefore interrupts the stream only if its entry was first sent after the last interruption. If a
    /// resent entry is lost too, the next resend timeout detects it.
    pub(crate) fn is_fresh_rejection(&self, previous: Index) -> bool {
        match self.phase {
            Phase::Probe { .. } => previous.next() == self.next,
            // The peer may have lost entries that it held only in memory.
            Phase::Stream if self.asked == Some(previous) => true,
            Phase::Stream => {
                previous >= self.broken_at && previous > self.received && previous < self.next
            }
        }
    }

    /// Forgets the unacknowledged messages to this peer, and restarts replication at the entry `next` in `phase`.
    pub(crate) fn probe(&mut self, next: Index, phase: Phase) {
        assert!(
            next > self.matched,
            "{}: probing below the matched index",
            self.node
        );

        if self.phase == Phase::Stream {
            self.broken_at = self.next;
        }
        self.asked = None;
        self.next = next;
        self.phase = phase;
        self.received = self.received.min(Index(next.get() - 1)).max(self.matched);
        self.in_flight.clear();
        self.in_flight_bytes = 0;
    }

    /// Resets the progress of a peer that lost acknowledged entries. The group's commit index does not change.
    pub(crate) fn forget(&mut self, next: Index) {
        self.matched = Index::ZERO;
        self.received = Index::ZERO;
        self.commit = Index::ZERO;
        self.probe(
            next,
            Phase::Probe {
                carry: ProbeContent::Entries,
                sent: Sent::No,
            },
        );
    }

    /// Asks the peer with an empty append whether it has the entries sent so far, after a resend timeout.
    ///
    /// The timeout may mean a lost entry, a slow fsync or a slow link. In the last two cases, resending would make
    /// things worse: a link that needs longer than the resend interval per entry would carry the same entries again and
    /// again. Replication therefore continues, and the empty append follows the entries in flight. A peer that lacks
    /// one of them rejects it.
    pub(crate) fn on_resend_timeout(&mut self, now: Monotonic, config: &Config) {
        match self.phase {
            Phase::Stream => {
                self.notice = EmptyAppend::Due;
                self.asked = Some(Index(self.next.get() - 1));
            }
            Phase::Probe { .. } => {
                self.probe(
                    self.next,
                    Phase::Probe {
                        carry: ProbeContent::Nothing,
                        sent: Sent::No,
                    },
                );
            }
        }

        self.resend_at = Some(now + config.resend);
    }

    /// Makes the leader search again for the last matching entry, after the peer's node restarted, came back or
    /// reconnected. Messages in flight and entries held only in the peer's memory may be lost.
    pub(crate) fn reset(&mut self, now: Monotonic, start: Index, config: &Config) {
        let next = if self.matched > Index::ZERO {
            self.matched.next()
        } else {
            self.next
        };
        self.probe(
            next.max(start.next()),
            Phase::Probe {
                carry: ProbeContent::Nothing,
                sent: Sent::No,
            },
        );

        self.received = self.matched;
        self.commit = Index::ZERO;
        self.asked_since = None;
        self.clear_backoff();
        self.resend_at = Some(now + config.resend);
    }

    /// Stops messages and timers, because the peer's node is down.
    pub(crate) fn pause(&mut self) {
        self.alive = false;
        self.resend_at = None;
        self.clear_backoff();
        self.asked_since = None;
    }

    /// Restarts an expired resend timer if `is_slow` accepts the time for which the peer has made no progress.
    pub(crate) fn postpone_resend(
        &mut self,
        now: Monotonic,
        config: &Config,
        is_slow: impl FnOnce(Duration) -> bool,
    ) {
        let Some(due) = self.resend_at.filter(|due| *due <= now) else {
            return;
        };

        let waited = config.resend + self.postponed + now.since(due);
        if self.phase == Phase::Stream && self.errors == 0 && is_slow(waited) {
            self.postponed = waited;
            self.resend_at = Some(now + config.resend);
        }
    }

    /// Runs the leader's two timers for this peer if they have expired: one for a lack of progress, and one for
    /// retrying after a full transport queue.
    pub(crate) fn tick(&mut self, now: Monotonic, config: &Config) {
        if !self.alive {
            return;
        }
        if self.busy_until.is_some_and(|until| now < until) {
            return;
        }

        self.busy_until = None;
        if self.resend_at.is_some_and(|at| at <= now) {
            self.count_error();
            self.on_resend_timeout(now, config);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_proto::ids::Membership;

    #[test]
    fn errors_accumulate_until_the_peer_makes_progress() {
        let config = Config::new(
            NodeId(1),
            Membership::of_voters(alloc::vec![NodeId(1), NodeId(2)]),
            1,
        );
        let mut progress = Progress::new(NodeId(2), true, Index(1));
        progress.reset(Monotonic::ZERO, Index::ZERO, &config);

        for waits in 1..=3 {
            progress.tick(Monotonic::ZERO + config.resend * waits, &config);
        }

        for (matched, errors) in [(Index::ZERO, 3), (Index(1), 0)] {
            progress.acknowledged(matched, matched, Index::ZERO, Index::ZERO);
            assert_eq!(progress.errors, errors);
        }
    }
}
