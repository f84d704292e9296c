//! A large response as a list of references to entries, which can be encoded a part at a time.
//!
//! Protobuf allows fields in any order, so the concatenated pieces are the response without its header.

use super::Outcome;
use super::entry::Entry;
use super::events::event;
use alloc::vec::{IntoIter, Vec};
use bytes::Bytes;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, message};
use raftline_proto::etcdserverpb::TxnResponse;
use raftline_proto::etcdserverpb::response_op::Response;
use raftline_proto::mvccpb::KeyValue;

#[derive(Debug)]
pub(super) enum Piece {
    Encoded(Vec<u8>),
    Entry(Entry, EntryRole),
    /// An event of a `WatchResponse`, with the key's previous version.
    Event(Entry, Option<Entry>),
}

/// The reason why an entry is in a response, which decides its field and its form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EntryRole {
    Read,
    KeyOnly { has_lease: bool },
    Replaced,
    Deleted,
}

/// The field number of `WatchResponse.events`.
const EVENTS_FIELD: u32 = 11;
/// The field number of `TxnResponse.responses`.
const RESPONSES_FIELD: u32 = 3;

impl EntryRole {
    pub fn cost(self, entry: &Entry) -> u64 {
        match self {
            Self::KeyOnly { .. } => entry.key_cost(),
            Self::Read | Self::Replaced | Self::Deleted => entry.cost(),
        }
    }

    pub fn message(self, entry: &Entry) -> KeyValue {
        let mut message = entry.to_message();
        if let Self::KeyOnly { has_lease } = self {
            message.value = Bytes::new();
            if !has_lease {
                message.lease = 0;
            }
        }

        message
    }

    /// Returns the field number of `kvs`, `prev_kv` or `prev_kvs`.
    const fn field(self) -> u32 {
        match self {
            Self::Read | Self::KeyOnly { .. } | Self::Replaced => 2,
            Self::Deleted => 3,
        }
    }
}

impl Piece {
    pub fn encoded_bytes(&self) -> u64 {
        let bytes = match self {
            Self::Encoded(bytes) => bytes.len(),
            Self::Entry(entry, role) => message::encoded_len(role.field(), &role.message(entry)),
            Self::Event(new, old) => {
                message::encoded_len(EVENTS_FIELD, &event((new, old.as_ref())))
            }
        };
        bytes as u64
    }

    pub fn encode(&self, page: &mut Vec<u8>) {
        match self {
            Self::Encoded(bytes) => page.extend_from_slice(bytes),
            Self::Entry(entry, role) => message::encode(role.field(), &role.message(entry), page),
            Self::Event(new, old) => {
                message::encode(EVENTS_FIELD, &event((new, old.as_ref())), page)
            }
        }
    }

    /// Returns the cost of the entries that the piece keeps allocated.
    pub fn cost(&self) -> u64 {
        match self {
            Self::Encoded(_) => 0,
            Self::Entry(entry, _) => entry.cost(),
            Self::Event(new, old) => new.cost() + old.as_ref().map_or(0, Entry::cost),
        }
    }

    /// Returns whether the piece describes a change, so that its entries may have left the table already.
    pub const fn is_change(&self) -> bool {
        matches!(
            self,
            Self::Event(..) | Self::Entry(_, EntryRole::Replaced | EntryRole::Deleted)
        )
    }
}

impl PartialEq for Piece {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Encoded(left), Self::Encoded(right)) => left == right,
            (Self::Entry(left, left_role), Self::Entry(right, right_role)) => {
                left.is_same(right) && left_role == right_role
            }
            (Self::Event(left, left_old), Self::Event(right, right_old)) => {
                left.is_same(right) && left_old.is_some() == right_old.is_some()
            }
            _ => false,
        }
    }
}

/// Joins an outcome that lacks its entries with `lists`, which has those of each range, put and delete in order.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "only four outcomes concern keys"
)]
pub(super) fn assemble(outcome: Outcome, lists: Vec<Vec<Piece>>) -> Vec<Piece> {
    let lists = &mut lists.into_iter();
    match outcome {
        Outcome::Range(mut range) => {
            range.header = None;
            with_entries(&range, lists)
        }
        Outcome::Put(mut put) => {
            put.header = None;
            with_entries(&put, lists)
        }
        Outcome::DeleteRange(mut delete) => {
            delete.header = None;
            with_entries(&delete, lists)
        }
        Outcome::Txn(mut txn) => {
            txn.header = None;
            of_txn(txn, lists)
        }
        _ => unreachable!("the outcome does not concern keys"),
    }
}

fn with_entries(fields: &impl Message, lists: &mut IntoIter<Vec<Piece>>) -> Vec<Piece> {
    let mut pieces = lists.next().expect("every operation has a list");
    pieces.push(Piece::Encoded(fields.encode_to_vec()));
    pieces
}

fn of_txn(mut txn: TxnResponse, lists: &mut IntoIter<Vec<Piece>>) -> Vec<Piece> {
    let operations = core::mem::take(&mut txn.responses);
    let mut pieces = alloc::vec![Piece::Encoded(txn.encode_to_vec())];

    for response in operations
        .into_iter()
        .filter_map(|operation| operation.response)
    {
        // These are the field numbers of `ResponseOp`.
        let (field, content) = match response {
            Response::ResponseRange(range) => (1, with_entries(&range, lists)),
            Response::ResponsePut(put) => (2, with_entries(&put, lists)),
            Response::ResponseDeleteRange(delete) => (3, with_entries(&delete, lists)),
            Response::ResponseTxn(nested) => (4, of_txn(nested, lists)),
        };

        let bytes: u64 = content.iter().map(Piece::encoded_bytes).sum();
        let inner = field_start(field, bytes);
        pieces.push(field_start(RESPONSES_FIELD, inner.encoded_bytes() + bytes));
        pieces.push(inner);
        pieces.extend(content);
    }

    pieces
}

/// Encodes the number and the length of a field that holds a message.
fn field_start(field: u32, bytes: u64) -> Piece {
    let mut encoded = Vec::new();
    encode_key(field, WireType::LengthDelimited, &mut encoded);
    encode_varint(bytes, &mut encoded);
    Piece::Encoded(encoded)
}
