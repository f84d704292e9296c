//! The command that reads each type of Redis value, and the parsing of its reply. `None` means a malformed reply.

use raftline_tables::redis::dump::{
    GroupDump, PendingDump, StreamDump, StreamId, Strings, ValueDump,
};
use redis::{Cmd, Value};
use std::collections::BTreeMap;

/// Returns the command that reads a whole value, or `None` if tables lack its type.
pub(super) fn read_command(kind: &str, key: &[u8]) -> Option<Cmd> {
    let (name, options) = match kind {
        "string" | "none" => ("GET", ""),
        "hash" => ("HGETALL", ""),
        "set" => ("SMEMBERS", ""),
        "zset" => ("ZRANGE", "0 -1 WITHSCORES"),
        "list" => ("LRANGE", "0 -1"),
        "stream" => ("XINFO STREAM", "FULL COUNT 0"),
        _ => return None,
    };

    let mut command = Cmd::new();
    command
        .arg(Vec::from_iter(name.split(' ')))
        .arg(key)
        .arg(Vec::from_iter(options.split_whitespace()));
    Some(command)
}

pub(super) fn value(kind: &str, reply: &Value) -> Option<ValueDump> {
    match kind {
        "string" => bytes(reply).map(ValueDump::String),
        "hash" => strings(reply).map(ValueDump::Hash),
        "set" => strings(reply).map(ValueDump::Set),
        "zset" => {
            // This puts each score before its member.
            let mut pairs = strings(reply)?;
            pairs.reverse();
            Some(ValueDump::SortedSet(pairs))
        }
        "list" => strings(reply).map(ValueDump::List),
        "stream" => stream(reply).map(ValueDump::Stream),
        _ => None,
    }
}

pub(super) fn array(reply: &Value) -> Option<&[Value]> {
    let Value::Array(items) = reply else {
        return None;
    };
    Some(items)
}

pub(super) fn integer(reply: &Value) -> Option<i64> {
    redis::from_redis_value_ref(reply).ok()
}

pub(super) fn text(reply: &Value) -> Option<String> {
    redis::from_redis_value_ref(reply).ok()
}

pub(super) fn strings(reply: &Value) -> Option<Strings> {
    array(reply)?.iter().map(bytes).collect()
}

fn bytes(reply: &Value) -> Option<Vec<u8>> {
    let Value::BulkString(bytes) = reply else {
        return None;
    };
    Some(bytes.clone())
}

fn stream(info: &Value) -> Option<StreamDump> {
    let mut entries = BTreeMap::new();
    for entry in array(field(info, "entries")?)? {
        let [id, fields] = array(entry)?.first_chunk::<2>()?;
        entries.insert(stream_id(id)?, strings(fields)?);
    }

    // Redis 6 counts neither the added nor the deleted entries.
    let added = field(info, "entries-added").or_else(|| field(info, "length"))?;
    let deleted_max = field(info, "max-deleted-entry-id").and_then(stream_id);

    Some(StreamDump {
        entries,
        last_id: stream_id(field(info, "last-generated-id")?)?,
        entries_added: integer(added)?,
        deleted_max: deleted_max.unwrap_or_default(),
        groups: list(info, "groups", group)?,
    })
}

fn group(info: &Value) -> Option<GroupDump> {
    Some(GroupDump {
        name: bytes(field(info, "name")?)?,
        last_delivered: stream_id(field(info, "last-delivered-id")?)?,
        entries_read: field(info, "entries-read").and_then(integer),
        consumers: list(info, "consumers", |consumer| {
            bytes(field(consumer, "name")?)
        })?,
        pending: list(info, "pending", pending)?,
    })
}

fn pending(reply: &Value) -> Option<PendingDump> {
    let [id, consumer, at, count] = array(reply)?.first_chunk::<4>()?;
    Some(PendingDump {
        id: stream_id(id)?,
        consumer: bytes(consumer)?,
        delivered_at: integer(at)?,
        deliveries: integer(count)?,
    })
}

fn stream_id(reply: &Value) -> Option<StreamId> {
    let id = text(reply)?;
    let (millis, sequence) = id.split_once('-')?;
    Some((millis.parse().ok()?, sequence.parse().ok()?))
}

fn list<T>(map: &Value, name: &str, parse: fn(&Value) -> Option<T>) -> Option<Vec<T>> {
    array(field(map, name)?)?.iter().map(parse).collect()
}

fn field<'a>(map: &'a Value, name: &str) -> Option<&'a Value> {
    let pair = array(map)?
        .chunks(2)
        .find(|pair| text(&pair[0]).as_deref() == Some(name))?;
    pair.get(1)
}
