//! The requests to a replica and its answers, with the encoding in which brokers forward them.

use crate::fields::{Fields, encode};
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use raftline_machines::machine::Freshness;

/// An operation on a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Opens a session. The random `nonce` keeps its id unique even if a recovery reuses offsets.
    OpenSession {
        nonce: u64,
    },
    Command(Command),
    Query(ReadMode, Bytes),
    /// Starts a snapshot. The reply is empty, and follows the commit of the last part.
    Snapshot,
    /// Asks one replica for the offset of the next record that it applies. The reply is that number, big-endian.
    AppliedOffset,
}

/// A command, with the identity by which replicas recognise its retries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    pub session: SessionId,
    /// A number that no other command of the session has. Commands may arrive in any order.
    pub sequence: u64,
    /// The lowest sequence whose reply the sender still wants. Lower ones are never applied after this command.
    pub floor: u64,
    pub bytes: Bytes,
}

/// The id of one sender's series of commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SessionId(pub u64);

/// The way in which a replica makes sure that its state is recent enough for a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadMode {
    ReadIndex,
    Lease,
    Local,
}

/// The result of one attempt of a [`Request`]. It says nothing about other attempts of the same command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    Session(SessionId),
    /// The result of a query, or of a command that this attempt or an earlier one applied.
    Reply(Bytes),
    /// The request was executed, but its result has this size, which is too large.
    ReplyTooLarge(u64),
    /// The command was applied, but its reply could not be encoded.
    ReplyInvalid,
    /// The attempt had no effect, and another may succeed.
    Unavailable,
    /// The attempt had no effect, because the leader's disk is full.
    DiskFull,
    /// The attempt may have taken effect, or may do so later.
    Unknown,
    /// The attempt had no effect, because its session was closed.
    SessionExpired,
    /// The attempt had no effect, because the group no longer remembers its reply, or whether its sequence was used.
    SequenceExpired,
    /// The attempt had no effect, because the application could not handle it for this reason.
    Invalid(String),
}

impl Request {
    #[must_use]
    pub const fn freshness(&self) -> Freshness {
        match self {
            Self::OpenSession { .. } | Self::Command(_) | Self::Snapshot => Freshness::Local,
            Self::Query(ReadMode::ReadIndex, _) => Freshness::ReplicaReadIndex,
            Self::Query(ReadMode::Lease, _) => Freshness::ReplicaLinearizable,
            Self::Query(ReadMode::Local, _) | Self::AppliedOffset => Freshness::ReplicaLocal,
        }
    }

    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        match self {
            Self::OpenSession { nonce } => encode(1, &[*nonce], &[]),
            Self::Command(command) => encode(
                2,
                &[command.session.0, command.sequence, command.floor],
                &command.bytes,
            ),
            Self::Query(ReadMode::ReadIndex, query) => encode(3, &[], query),
            Self::Query(ReadMode::Lease, query) => encode(4, &[], query),
            Self::Query(ReadMode::Local, query) => encode(5, &[], query),
            Self::Snapshot => encode(6, &[], &[]),
            Self::AppliedOffset => encode(7, &[], &[]),
        }
    }

    #[must_use]
    pub fn decode(encoded: &[u8]) -> Option<Self> {
        let mut fields = Fields(encoded);

        Some(match fields.byte()? {
            1 => Self::OpenSession {
                nonce: fields.number()?,
            },
            2 => Self::Command(Command::read(fields)?),
            3 => Self::Query(ReadMode::ReadIndex, fields.rest()),
            4 => Self::Query(ReadMode::Lease, fields.rest()),
            5 => Self::Query(ReadMode::Local, fields.rest()),
            6 => Self::Snapshot,
            7 => Self::AppliedOffset,
            _ => return None,
        })
    }
}

impl Command {
    pub(crate) fn read(mut fields: Fields<'_>) -> Option<Self> {
        Some(Self {
            session: SessionId(fields.number()?),
            sequence: fields.number()?,
            floor: fields.number()?,
            bytes: fields.rest(),
        })
    }
}

impl Answer {
    /// Encodes the answer. Snapshots store replies in this form too.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        match self {
            Self::Session(id) => encode(1, &[id.0], &[]),
            Self::Reply(reply) => encode(2, &[], reply),
            Self::ReplyTooLarge(bytes) => encode(3, &[*bytes], &[]),
            Self::ReplyInvalid => encode(4, &[], &[]),
            Self::Unavailable => encode(5, &[], &[]),
            Self::DiskFull => encode(6, &[], &[]),
            Self::Unknown => encode(7, &[], &[]),
            Self::SessionExpired => encode(8, &[], &[]),
            Self::SequenceExpired => encode(9, &[], &[]),
            Self::Invalid(why) => encode(10, &[], why.as_bytes()),
        }
    }

    #[must_use]
    pub fn decode(encoded: &[u8]) -> Option<Self> {
        let mut fields = Fields(encoded);

        Some(match fields.byte()? {
            1 => Self::Session(SessionId(fields.number()?)),
            2 => Self::Reply(fields.rest()),
            3 => Self::ReplyTooLarge(fields.number()?),
            4 => Self::ReplyInvalid,
            5 => Self::Unavailable,
            6 => Self::DiskFull,
            7 => Self::Unknown,
            8 => Self::SessionExpired,
            9 => Self::SequenceExpired,
            10 => Self::Invalid(String::from_utf8_lossy(fields.0).into()),
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_message_survives_forwarding() {
        let bytes = Bytes::from_static(b"abc");
        let command = Command {
            session: SessionId(1),
            sequence: 3,
            floor: 2,
            bytes: bytes.clone(),
        };

        for request in [
            Request::OpenSession { nonce: 7 },
            Request::Command(command),
            Request::Query(ReadMode::ReadIndex, bytes.clone()),
            Request::Query(ReadMode::Lease, bytes.clone()),
            Request::Query(ReadMode::Local, Bytes::new()),
            Request::Snapshot,
            Request::AppliedOffset,
        ] {
            assert_eq!(Request::decode(&request.encode()), Some(request));
        }

        for answer in [
            Answer::Session(SessionId(9)),
            Answer::Reply(bytes),
            Answer::ReplyTooLarge(5),
            Answer::ReplyInvalid,
            Answer::Unavailable,
            Answer::DiskFull,
            Answer::Unknown,
            Answer::SessionExpired,
            Answer::SequenceExpired,
            Answer::Invalid("why".into()),
        ] {
            assert_eq!(Answer::decode(&answer.encode()), Some(answer));
        }
    }
}
