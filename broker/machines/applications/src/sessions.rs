//! The replicated table that applies each command once (section 6.3 of Ongaro's thesis).
//!
//! The table is bounded, and forgets without ever permitting a second application: it rejects the commands of a session
//! that it has closed, and the sequences up to one that it has forgotten.
//!
//! Replies can differ between the versions of a program. Under [`Eviction::RepliesOnly`], their size therefore decides
//! only which replies are kept, and never whether a command is applied.

use crate::fields::{Fields, put_bytes};
use crate::limits::{KEPT_REPLIES_BYTES_MAX, KEPT_SEQUENCES_MAX, OVERHEAD_BYTES, SESSIONS_MAX};
use crate::messages::{Answer, Command, SessionId};
use crate::record::Eviction;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use bytes::BufMut;
use raftline_proto::ids::Offset;

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Sessions {
    sessions: BTreeMap<SessionId, Session>,
    /// The sum of all sessions' `bytes`.
    bytes: usize,
    /// The sum of all sessions' [`Session::sequences`].
    sequences: usize,
    eviction: Eviction,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Session {
    last_used: Offset,
    /// The lowest sequence that may still be applied.
    floor: u64,
    /// The replies of the applied commands from `floor` on, apart from those in `dropped`.
    replies: BTreeMap<u64, Answer>,
    /// The applied commands from `floor` on whose replies were dropped.
    dropped: BTreeSet<u64>,
    /// The memory of `replies`.
    bytes: usize,
}

impl Sessions {
    pub fn open(&mut self, offset: Offset, nonce: u64) -> SessionId {
        let id = SessionId(nonce.wrapping_add(offset.0));
        self.sessions.entry(id).or_default().last_used = offset;

        if self.sessions.len() > SESSIONS_MAX
            && let Some((&oldest, session)) = self
                .sessions
                .iter()
                .min_by_key(|(_, session)| session.last_used)
        {
            self.bytes -= session.bytes;
            self.sequences -= session.sequences();
            self.sessions.remove(&oldest);
        }

        id
    }

    /// Changes to the rule that a committed command names, unless it is an earlier one. A new leader whose metadata
    /// lags may still name the earlier rule.
    pub fn adopt(&mut self, eviction: Eviction) {
        self.eviction = self.eviction.max(eviction);
    }

    /// Returns the answer to a committed command. Calls `apply` only if the command is certain to be new.
    pub fn apply_once<E>(
        &mut self,
        offset: Offset,
        command: &Command,
        apply: impl FnOnce() -> Result<Answer, E>,
    ) -> Result<Answer, E> {
        self.raise_floor(command.session, command.floor);
        let Some(session) = self.sessions.get_mut(&command.session) else {
            return Ok(Answer::SessionExpired);
        };
        session.last_used = offset;

        if command.sequence < session.floor || session.dropped.contains(&command.sequence) {
            return Ok(Answer::SequenceExpired);
        }
        if let Some(reply) = session.replies.get(&command.sequence) {
            return Ok(reply.clone());
        }

        let reply = apply()?;
        self.bytes += session.keep(command.sequence, reply.clone());
        self.sequences += 1;

        match self.eviction {
            Eviction::RepliesAndSequences => self.expire_by_size(),
            Eviction::RepliesOnly => {
                self.expire_by_count();
                self.drop_replies();
            }
        }

        Ok(reply)
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut encoded = Vec::new();

        for (id, session) in &self.sessions {
            encoded.put_u64(id.0);
            encoded.put_u64(session.last_used.0);
            encoded.put_u64(session.floor);
            encoded.put_u64(session.sequences() as u64);

            for sequence in &session.dropped {
                encoded.put_u64(*sequence);
                put_bytes(&mut encoded, &Answer::SequenceExpired.encode());
            }
            for (sequence, reply) in &session.replies {
                encoded.put_u64(*sequence);
                put_bytes(&mut encoded, &reply.encode());
            }
        }

        if self.eviction == Eviction::RepliesOnly {
            encoded.put_u8(REPLIES_ONLY);
        }

        encoded
    }

    pub fn decode(encoded: &[u8]) -> Option<Self> {
        let mut fields = Fields(encoded);
        let mut table = Self::default();

        while !fields.0.is_empty() {
            if matches!(fields.0, [REPLIES_ONLY]) {
                table.eviction = Eviction::RepliesOnly;
                break;
            }

            let session = table
                .sessions
                .entry(SessionId(fields.number()?))
                .or_default();
            session.last_used = Offset(fields.number()?);
            session.floor = fields.number()?;

            for _ in 0..fields.number()? {
                let sequence = fields.number()?;
                let reply = Answer::decode(&fields.bytes()?)?;

                table.sequences += 1;
                if reply == Answer::SequenceExpired {
                    session.dropped.insert(sequence);
                } else {
                    table.bytes += session.keep(sequence, reply);
                }
            }
        }

        Some(table)
    }

    fn raise_floor(&mut self, id: SessionId, floor: u64) {
        if let Some(session) = self.sessions.get_mut(&id) {
            let before = session.sequences();
            self.bytes -= session.raise_floor(floor);
            self.sequences -= before - session.sequences();
        }
    }

    /// Forgets the oldest commands of the largest sessions, until the replies are within their limit. Stored logs
    /// depend on every detail of this rule.
    fn expire_by_size(&mut self) {
        while self.bytes > KEPT_REPLIES_BYTES_MAX
            && let Some((&id, largest)) = self
                .sessions
                .iter()
                .max_by_key(|(_, session)| session.bytes)
            && let Some(floor) = largest.floor_after_oldest()
        {
            self.raise_floor(id, floor);
        }
    }

    /// Forgets the oldest commands of the sessions that have the most, until their number is within its limit.
    fn expire_by_count(&mut self) {
        while self.sequences > KEPT_SEQUENCES_MAX
            && let Some((&id, longest)) = self
                .sessions
                .iter()
                .max_by_key(|(_, session)| session.sequences())
            && let Some(floor) = longest.floor_after_oldest()
        {
            self.raise_floor(id, floor);
        }
    }

    /// Drops the oldest replies of the largest sessions, until the replies are within their limit.
    fn drop_replies(&mut self) {
        while self.bytes > KEPT_REPLIES_BYTES_MAX
            && let Some(largest) = self
                .sessions
                .values_mut()
                .max_by_key(|session| session.bytes)
            && let Some((sequence, reply)) = largest.replies.pop_first()
        {
            let freed = memory(&reply);
            largest.dropped.insert(sequence);
            largest.bytes -= freed;
            self.bytes -= freed;
        }
    }
}

impl Session {
    /// Returns the number of applied commands that the session remembers.
    fn sequences(&self) -> usize {
        self.replies.len() + self.dropped.len()
    }

    /// Returns the floor that forgets the oldest remembered command.
    fn floor_after_oldest(&self) -> Option<u64> {
        let kept = self.replies.keys().next();
        let oldest = kept.into_iter().chain(self.dropped.first()).min()?;
        oldest.checked_add(1)
    }

    /// Stores a reply, and returns its memory.
    fn keep(&mut self, sequence: u64, reply: Answer) -> usize {
        let bytes = memory(&reply);
        self.bytes += bytes;
        self.replies.insert(sequence, reply);

        bytes
    }

    /// Forgets the commands below `floor`, and returns the memory of their replies.
    fn raise_floor(&mut self, floor: u64) -> usize {
        self.floor = self.floor.max(floor);

        while self.dropped.first().is_some_and(|oldest| *oldest < floor) {
            self.dropped.pop_first();
        }

        let mut freed = 0;
        while let Some(oldest) = self.replies.first_entry()
            && *oldest.key() < floor
        {
            freed += memory(&oldest.remove());
        }

        self.bytes -= freed;
        freed
    }
}

fn memory(reply: &Answer) -> usize {
    if let Answer::Reply(bytes) = reply {
        OVERHEAD_BYTES + bytes.len()
    } else {
        OVERHEAD_BYTES
    }
}

/// The byte that follows the encoded sessions under [`Eviction::RepliesOnly`]. A session is longer than one byte.
const REPLIES_ONLY: u8 = 1;

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    fn reply(bytes: usize) -> Answer {
        Answer::Reply(vec![0; bytes].into())
    }

    /// Commits a command whose reply, if it is applied, has this size.
    fn commit(
        table: &mut Sessions,
        session: SessionId,
        (sequence, floor): (u64, u64),
        bytes: usize,
    ) -> Answer {
        let command = Command {
            session,
            sequence,
            floor,
            bytes: <_>::default(),
        };
        table
            .apply_once(Offset(5000), &command, || Ok::<_, ()>(reply(bytes)))
            .unwrap()
    }

    #[test]
    fn a_retry_gets_the_first_reply_in_any_order_and_after_a_snapshot() {
        let mut table = Sessions::default();
        let session = table.open(Offset(0), 7);
        assert_eq!(commit(&mut table, session, (2, 0), 2), reply(2));
        assert_eq!(commit(&mut table, session, (1, 0), 1), reply(1));

        let mut restored = Sessions::decode(&table.encode()).unwrap();
        assert_eq!(restored, table);
        assert_eq!(commit(&mut restored, session, (2, 2), 9), reply(2));
        assert_eq!(
            commit(&mut restored, session, (1, 0), 9),
            Answer::SequenceExpired
        );
        assert_eq!(restored.bytes, memory(&reply(2)));
    }

    #[test]
    fn a_sender_that_confirms_nothing_loses_only_its_own_replies() {
        let mut table = Sessions::default();
        let modest = table.open(Offset(0), 7);
        let greedy = table.open(Offset(1), 7);
        commit(&mut table, modest, (0, 0), 1);

        for sequence in 0..40 {
            commit(&mut table, greedy, (sequence, 0), 1 << 20);
            assert!(table.bytes <= KEPT_REPLIES_BYTES_MAX);
        }

        assert_eq!(
            commit(&mut table, greedy, (0, 0), 9),
            Answer::SequenceExpired
        );
        assert_eq!(commit(&mut table, modest, (0, 0), 9), reply(1));
    }

    /// Returns a table in which the commands 1 to 40 have replies of this size, and command 0 has not arrived.
    fn overtaken(eviction: Eviction, bytes: usize) -> (Sessions, SessionId) {
        let mut table = Sessions::default();
        let session = table.open(Offset(0), 7);
        table.adopt(eviction);

        for sequence in 1..=40 {
            commit(&mut table, session, (sequence, 0), bytes);
            assert!(table.bytes <= KEPT_REPLIES_BYTES_MAX);
        }

        (table, session)
    }

    #[test]
    fn the_size_of_replies_does_not_decide_whether_a_command_is_applied() {
        for (bytes, retried) in [(1, reply(1)), (500_000, Answer::SequenceExpired)] {
            let (table, session) = overtaken(Eviction::RepliesOnly, bytes);
            let mut restored = Sessions::decode(&table.encode()).unwrap();
            assert!(restored == table);

            assert_eq!(commit(&mut restored, session, (0, 0), 9), reply(9));
            assert_eq!(commit(&mut restored, session, (1, 0), 9), retried);

            commit(&mut restored, session, (41, 41), 9);
            assert_eq!(restored.sequences, 1);
            assert_eq!(restored.bytes, memory(&reply(9)));
        }
    }

    #[test]
    fn a_log_of_feature_level_16_still_expires_commands_by_size() {
        let (mut table, session) = overtaken(Eviction::RepliesAndSequences, 500_000);

        assert_eq!(table.sessions[&session].floor, 8);
        assert_eq!(
            commit(&mut table, session, (0, 0), 9),
            Answer::SequenceExpired
        );
    }

    #[test]
    fn the_number_of_remembered_commands_is_bounded_whatever_their_replies() {
        for bytes in [0, 100] {
            let mut table = Sessions::default();
            let session = table.open(Offset(0), 7);
            table.adopt(Eviction::RepliesOnly);

            for sequence in 0..KEPT_SEQUENCES_MAX as u64 + 10 {
                commit(&mut table, session, (sequence, 0), bytes);
            }

            assert_eq!(table.sessions[&session].sequences(), KEPT_SEQUENCES_MAX);
            assert_eq!(table.sessions[&session].floor, 10);
        }
    }

    #[test]
    fn the_least_recently_used_session_is_closed_for_good() {
        let mut table = Sessions::default();
        let busy = table.open(Offset(0), 7);
        let idle = table.open(Offset(1), 7);
        commit(&mut table, busy, (0, 0), 1);

        for offset in 2..2000 {
            table.open(Offset(offset), 7);
        }

        assert_eq!(table.sessions.len(), SESSIONS_MAX);
        assert_eq!(commit(&mut table, idle, (0, 0), 9), Answer::SessionExpired);
        assert_eq!(commit(&mut table, busy, (0, 0), 9), reply(1));
    }
}
