//! Displays the records of the coordinators' topics: each key, and the leading fields of the common values. The bytes
//! after those fields appear as hex, under `rest`.

use crate::Record;
use Field::{Id, Int, State, Text};
use serde_json::{Map, Value};

#[derive(Clone, Copy)]
enum Field {
    /// A big-endian integer of this many bytes.
    Int(usize),
    Text,
    Id,
    State,
}

type Layout = &'static [(&'static str, Field)];

/// Returns the key and the value as JSON, or `None` for another topic or an unknown record type.
pub(crate) fn decode(record: &Record<'_>) -> Option<[Option<String>; 2]> {
    let (kind, key) = record.key?.split_first_chunk()?;
    let (name, key_layout, version, value_layout): (_, Layout, &[u8], Layout) =
        match (record.topic, i16::from_be_bytes(*kind)) {
            (GROUPS, 1) => ("offset", &[GROUP, TOPIC, PARTITION], &[0, 3], OFFSET),
            (GROUPS, 2) => ("classic_group", &[GROUP], &[0, 3], CLASSIC),
            (GROUPS, 3) => ("consumer_group", &[GROUP], &[0, 0], &[EPOCH]),
            (GROUPS, 5) => ("member", &[GROUP, MEMBER], &[0, 0], &[]),
            (GROUPS, 6) => ("target_epoch", &[GROUP], &[0, 0], &[EPOCH]),
            (GROUPS, 7) => ("target_assignment", &[GROUP, MEMBER], &[0, 0], &[]),
            (GROUPS, 8) => ("current_assignment", &[GROUP, MEMBER], &[0, 0], &[EPOCH]),
            (GROUPS, 10_000) => (
                "pending_offset",
                &[GROUP, TOPIC, PARTITION, PRODUCER],
                &[0, 3],
                OFFSET,
            ),
            (TRANSACTIONS, 0) => (
                "transaction",
                &[("transactional_id", Text)],
                &[0, 1],
                TRANSACTION,
            ),
            (SHARES, 10_000) => ("share_group", &[GROUP], &[], &[]),
            (SHARES, 10_001) => ("member", &[GROUP, MEMBER], &[], &[]),
            (SHARES, 10_002) => ("topic", &[GROUP, TOPIC_ID], &[], &[]),
            (SHARES, 10_003) => ("partition", &[GROUP, TOPIC_ID, PARTITION], &[], &[]),
            (SHARES, 10_004) => (
                "page",
                &[GROUP, TOPIC_ID, PARTITION, ("page", Int(4))],
                &[],
                &[],
            ),
            _ => return None,
        };

    let mut key = fields(key, key_layout)?;
    key.insert("type".to_owned(), name.into());
    let value = record
        .value
        .and_then(|value| fields(value.strip_prefix(version)?, value_layout));

    Some([Some(key), value].map(|fields| Some(Value::Object(fields?).to_string())))
}

fn fields(mut rest: &[u8], layout: Layout) -> Option<Map<String, Value>> {
    let mut fields = Map::new();
    for &(name, field) in layout {
        let value = match field {
            Int(width) => integer(&mut rest, width)?.into(),
            Text => match usize::try_from(integer(&mut rest, 2)?) {
                Ok(length) => str::from_utf8(rest.split_off(..length)?).ok()?.into(),
                Err(_) => Value::Null,
            },
            Id => const_hex::encode(rest.split_off(..16)?).into(),
            State => (*STATES.get(usize::from(*rest.split_off_first()?))?).into(),
        };
        fields.insert(name.to_owned(), value);
    }

    if !rest.is_empty() {
        fields.insert("rest".to_owned(), const_hex::encode(rest).into());
    }
    Some(fields)
}

fn integer(rest: &mut &[u8], width: usize) -> Option<i64> {
    let (first, others) = rest.split_off(..width)?.split_first()?;
    Some(
        others
            .iter()
            .fold(i64::from(first.cast_signed()), |high, low| {
                (high << 8) | i64::from(*low)
            }),
    )
}

pub(crate) const TOPICS: [&str; 3] = [GROUPS, TRANSACTIONS, SHARES];
const GROUPS: &str = "__consumer_offsets";
const TRANSACTIONS: &str = "__transaction_state";
const SHARES: &str = "__share_group_state";

const GROUP: (&str, Field) = ("group", Text);
const MEMBER: (&str, Field) = ("member", Text);
const TOPIC: (&str, Field) = ("topic", Text);
const TOPIC_ID: (&str, Field) = ("topic_id", Id);
const PARTITION: (&str, Field) = ("partition", Int(4));
const EPOCH: (&str, Field) = ("epoch", Int(4));
const PRODUCER: (&str, Field) = ("producer_id", Int(8));

const OFFSET: Layout = &[
    ("offset", Int(8)),
    ("leader_epoch", Int(4)),
    ("metadata", Text),
    ("commit_timestamp", Int(8)),
];
const CLASSIC: Layout = &[
    ("protocol_type", Text),
    ("generation", Int(4)),
    ("protocol", Text),
    ("leader", Text),
    ("state_timestamp", Int(8)),
    ("members", Int(4)),
];
const TRANSACTION: Layout = &[
    PRODUCER,
    ("producer_epoch", Int(2)),
    ("timeout_ms", Int(4)),
    ("state", State),
];
const STATES: [&str; 6] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
];
