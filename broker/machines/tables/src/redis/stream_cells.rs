//! The names and payloads of a stream's cells. They appear in the change feed, so
//! `docs/redis-change-feed.md` documents them.

use super::cell::Cell;
use alloc::format;
use alloc::vec::Vec;
use core::fmt;
use core::str::FromStr;
use raftline_proto::resp::request::split_command;

/// The role of a cell in its stream, as its name gives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StreamPart<'a> {
    /// The payload is a [`StreamState`].
    State,
    /// The payload is a RESP array of fields and values.
    Entry(EntryId),
    /// The payload is a [`GroupState`].
    Group(&'a [u8]),
    /// The payload is the time of the consumer's last contact.
    Consumer(GroupNumber, &'a [u8]),
    /// The payload is a [`Delivery`].
    Pending(GroupNumber, EntryId),
}

/// The id of a stream's entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct EntryId {
    pub millis: u64,
    pub sequence: u64,
}

/// The number under which a group's consumers and pending entries are stored, so that destroying it changes one cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct GroupNumber(pub u64);

/// The counters of a stream. No entry has the id 0-0, which Redis reports for an id that is not set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StreamState {
    pub last_id: EntryId,
    pub entries_added: i64,
    /// The highest id that `XDEL` has deleted.
    pub deleted_max: EntryId,
    /// The entries through this id no longer exist for clients.
    pub trimmed_through: EntryId,
}

/// The position of a consumer group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct GroupState {
    pub number: GroupNumber,
    pub last_delivered: EntryId,
    /// The number of entries added through `last_delivered`, if it is known.
    pub entries_read: Option<i64>,
}

/// The last delivery of an entry that has not been acknowledged.
#[derive(Clone, Copy, Debug)]
pub(super) struct Delivery<'a> {
    /// In milliseconds since 1970.
    pub at: i64,
    pub count: i64,
    pub consumer: &'a [u8],
}

impl<'a> StreamPart<'a> {
    pub fn parse(name: &'a [u8]) -> Option<Self> {
        if name == b"state" {
            return Some(Self::State);
        }

        let [role, rest] = split(name, b'/')?;
        match role {
            b"entry" => EntryId::decode(rest).map(Self::Entry),
            b"group" => Some(Self::Group(rest)),
            b"consumer" => {
                let [group, consumer] = split(rest, b'/')?;
                Some(Self::Consumer(GroupNumber(decimal(group)?), consumer))
            }
            b"pending" => {
                let [group, id] = split(rest, b'/')?;
                Some(Self::Pending(
                    GroupNumber(decimal(group)?),
                    EntryId::decode(id)?,
                ))
            }
            _ => None,
        }
    }

    pub fn name(self) -> Vec<u8> {
        match self {
            Self::State => b"state".to_vec(),
            Self::Entry(id) => format!("entry/{id}").into_bytes(),
            Self::Group(name) => [&b"group/"[..], name].concat(),
            Self::Consumer(group, name) => {
                [format!("consumer/{}/", group.0).as_bytes(), name].concat()
            }
            Self::Pending(group, id) => format!("pending/{}/{id}", group.0).into_bytes(),
        }
    }

    /// Returns whether a payload is valid for this part.
    pub fn accepts(self, payload: &[u8]) -> bool {
        match self {
            Self::State => StreamState::decode(payload).is_some(),
            Self::Entry(_) => split_command(payload, &mut Vec::new()).is_some(),
            Self::Group(_) => GroupState::decode(payload).is_some(),
            Self::Consumer(..) => decimal::<i64>(payload).is_some(),
            Self::Pending(..) => Delivery::decode(payload).is_some(),
        }
    }
}

impl EntryId {
    pub const ZERO: Self = Self::new(0, 0);
    pub const MAX: Self = Self::new(u64::MAX, u64::MAX);

    pub const fn new(millis: u64, sequence: u64) -> Self {
        Self { millis, sequence }
    }

    /// Parses an id that has both its numbers.
    pub fn decode(text: &[u8]) -> Option<Self> {
        let [millis, sequence] = split(text, b'-')?;
        Some(Self::new(decimal(millis)?, decimal(sequence)?))
    }

    pub fn successor(self) -> Option<Self> {
        let (sequence, carries) = self.sequence.overflowing_add(1);
        Some(Self::new(
            self.millis.checked_add(u64::from(carries))?,
            sequence,
        ))
    }

    pub fn predecessor(self) -> Option<Self> {
        let (sequence, borrows) = self.sequence.overflowing_sub(1);
        Some(Self::new(
            self.millis.checked_sub(u64::from(borrows))?,
            sequence,
        ))
    }
}

impl fmt::Display for EntryId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}", self.millis, self.sequence)
    }
}

impl StreamState {
    pub const NEW: Self = Self {
        last_id: EntryId::ZERO,
        entries_added: 0,
        deleted_max: EntryId::ZERO,
        trimmed_through: EntryId::ZERO,
    };

    pub fn decode(payload: &[u8]) -> Option<Self> {
        let [last_id, entries_added, deleted_max, trimmed_through] = split(payload, b' ')?;
        Some(Self {
            last_id: EntryId::decode(last_id)?,
            entries_added: decimal(entries_added)?,
            deleted_max: EntryId::decode(deleted_max)?,
            trimmed_through: EntryId::decode(trimmed_through)?,
        })
    }

    pub fn encode(&self) -> Vec<u8> {
        format!(
            "{} {} {} {}",
            self.last_id, self.entries_added, self.deleted_max, self.trimmed_through
        )
        .into_bytes()
    }
}

impl GroupState {
    pub fn decode(payload: &[u8]) -> Option<Self> {
        let [number, last_delivered, entries_read] = split(payload, b' ')?;
        Some(Self {
            number: GroupNumber(decimal(number)?),
            last_delivered: EntryId::decode(last_delivered)?,
            entries_read: Some(decimal::<i64>(entries_read)?).filter(|count| *count >= 0),
        })
    }

    pub fn encode(&self) -> Vec<u8> {
        let entries_read = self.entries_read.unwrap_or(-1);
        format!("{} {} {entries_read}", self.number.0, self.last_delivered).into_bytes()
    }
}

impl<'a> Delivery<'a> {
    /// Reads the cell of a pending entry.
    pub fn of(cell: &'a Cell) -> Self {
        Self::decode(cell.payload()).expect("deliveries are checked when they are stored")
    }

    pub fn encode(&self) -> Vec<u8> {
        [
            format!("{} {} ", self.at, self.count).as_bytes(),
            self.consumer,
        ]
        .concat()
    }

    /// Returns the milliseconds since the delivery. Another leader's clock may have been ahead.
    pub fn idle(&self, now: i64) -> i64 {
        now.saturating_sub(self.at).max(0)
    }

    fn decode(payload: &'a [u8]) -> Option<Self> {
        let [at, count, consumer] = split(payload, b' ')?;
        Some(Self {
            at: decimal(at)?,
            count: decimal(count)?,
            consumer,
        })
    }
}

pub(super) fn decimal<T: FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.parse().ok()
}

/// Splits text into `N` parts, of which the last may contain the separator.
fn split<const N: usize>(text: &[u8], separator: u8) -> Option<[&[u8]; N]> {
    let mut found = text.splitn(N, |byte| *byte == separator);
    let mut parts = [text; N];
    for part in &mut parts {
        *part = found.next()?;
    }
    Some(parts)
}
