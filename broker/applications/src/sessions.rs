//! The replicated table that applies each command once (section 6.3 of Ongaro's thesis).
//!
//! The table is bounded, and forgets without ever permitting a second application: it rejects the commands of a session
//! that it has closed, and the sequences up to a reply that it has dropped.

use crate::fields::{Fields, put_bytes};
use crate::limits::{KEPT_REPLIES_BYTES_MAX, OVERHEAD_BYTES, SESSIONS_MAX};
use crate::messages::{Answer, Command, SessionId};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::BufMut;
use raftline_proto::ids::Offset;

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Sessions {
    sessions: BTreeMap<SessionId, Session>,
    /// The sum of all sessions' `bytes`.
    bytes: usize,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Session {
    last_used: Offset,
    /// The lowest sequence that may still be applied.
    floor: u64,
    /// The replies of all applied commands from `floor` on.
    replies: BTreeMap<u64, Answer>,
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
            self.sessions.remove(&oldest);
        }

        id
    }

    /// Returns the answer to a committed command. Calls `apply` only if the command is certain to be new.
    pub fn apply_once<E>(
        &mut self,
        offset: Offset,
        command: &Command,
        apply: impl FnOnce() -> Result<Answer, E>,
    ) -> Result<Answer, E> {
        let Some(session) = self.sessions.get_mut(&command.session) else {
            return Ok(Answer::SessionExpired);
        };
        session.last_used = offset;
        self.bytes -= session.raise_floor(command.floor);

        if command.sequence < session.floor {
            return Ok(Answer::SequenceExpired);
        }
        if let Some(reply) = session.replies.get(&command.sequence) {
            return Ok(reply.clone());
        }

        let reply = apply()?;
        self.bytes += session.keep(command.sequence, reply.clone());
        self.shrink();

        Ok(reply)
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut encoded = Vec::new();

        for (id, session) in &self.sessions {
            encoded.put_u64(id.0);
            encoded.put_u64(session.last_used.0);
            encoded.put_u64(session.floor);
            encoded.put_u64(session.replies.len() as u64);

            for (sequence, reply) in &session.replies {
                encoded.put_u64(*sequence);
                put_bytes(&mut encoded, &reply.encode());
            }
        }

        encoded
    }

    pub fn decode(encoded: &[u8]) -> Option<Self> {
        let mut fields = Fields(encoded);
        let mut table = Self::default();

        while !fields.0.is_empty() {
            let session = table
                .sessions
                .entry(SessionId(fields.number()?))
                .or_default();
            session.last_used = Offset(fields.number()?);
            session.floor = fields.number()?;

            for _ in 0..fields.number()? {
                let sequence = fields.number()?;
                let reply = Answer::decode(&fields.bytes()?)?;
                table.bytes += session.keep(sequence, reply);
            }
        }

        Some(table)
    }

    /// Drops the oldest replies of the largest sessions, until the table is within its limit.
    fn shrink(&mut self) {
        while self.bytes > KEPT_REPLIES_BYTES_MAX
            && let Some(largest) = self
                .sessions
                .values_mut()
                .max_by_key(|session| session.bytes)
            && let Some(floor) = largest
                .replies
                .keys()
                .next()
                .and_then(|oldest| oldest.checked_add(1))
        {
            self.bytes -= largest.raise_floor(floor);
        }
    }
}

impl Session {
    /// Stores a reply, and returns its memory.
    fn keep(&mut self, sequence: u64, reply: Answer) -> usize {
        let bytes = memory(&reply);
        self.bytes += bytes;
        self.replies.insert(sequence, reply);

        bytes
    }

    /// Drops the replies below `floor`, and returns their memory.
    fn raise_floor(&mut self, floor: u64) -> usize {
        self.floor = self.floor.max(floor);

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
