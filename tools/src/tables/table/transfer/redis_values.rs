//! The command that reads each type of Redis value, and the parsing of its reply. `None` means a malformed reply.

use raftline_client::RedisReply;
use raftline_tables::redis::dump::{
    GroupDump, PendingDump, StreamDump, StreamId, Strings, ValueDump,
};
use std::collections::BTreeMap;

/// Returns the command that reads a whole value, or `None` if tables lack its type.
pub(super) fn read_command<'a>(kind: &str, key: &'a [u8]) -> Option<Vec<&'a [u8]>> {
    let (name, options) = match kind {
        "string" | "none" => ("GET", ""),
        "hash" => ("HGETALL", ""),
        "set" => ("SMEMBERS", ""),
        "zset" => ("ZRANGE", "0 -1 WITHSCORES"),
        "list" => ("LRANGE", "0 -1"),
        "stream" => ("XINFO STREAM", "FULL COUNT 0"),
        _ => return None,
    };

    let mut command: Vec<&[u8]> = name.split(' ').map(str::as_bytes).collect();
    command.push(key);
    command.extend(options.split_whitespace().map(str::as_bytes));
    Some(command)
}

pub(super) fn value(kind: &str, reply: &RedisReply) -> Option<ValueDump> {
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

pub(super) fn array(reply: &RedisReply) -> Option<&[RedisReply]> {
    let RedisReply::Array(items) = reply else {
        return None;
    };
    Some(items)
}

pub(super) fn integer(reply: &RedisReply) -> Option<i64> {
    match reply {
        RedisReply::Integer(number) => Some(*number),
        _ => text(reply)?.parse().ok(),
    }
}

pub(super) fn text(reply: &RedisReply) -> Option<String> {
    Some(String::from_utf8_lossy(&bytes(reply)?).into_owned())
}

pub(super) fn strings(reply: &RedisReply) -> Option<Strings> {
    array(reply)?.iter().map(bytes).collect()
}

fn bytes(reply: &RedisReply) -> Option<Vec<u8>> {
    match reply {
        RedisReply::Bytes(bytes) => Some(bytes.clone()),
        RedisReply::Status(text) => Some(text.clone().into_bytes()),
        _ => None,
    }
}

fn stream(info: &RedisReply) -> Option<StreamDump> {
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

fn group(info: &RedisReply) -> Option<GroupDump> {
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

fn pending(reply: &RedisReply) -> Option<PendingDump> {
    let [id, consumer, at, count] = array(reply)?.first_chunk::<4>()?;
    Some(PendingDump {
        id: stream_id(id)?,
        consumer: bytes(consumer)?,
        delivered_at: integer(at)?,
        deliveries: integer(count)?,
    })
}

fn stream_id(reply: &RedisReply) -> Option<StreamId> {
    let id = text(reply)?;
    let (millis, sequence) = id.split_once('-')?;
    Some((millis.parse().ok()?, sequence.parse().ok()?))
}

fn list<T>(map: &RedisReply, name: &str, parse: fn(&RedisReply) -> Option<T>) -> Option<Vec<T>> {
    array(field(map, name)?)?.iter().map(parse).collect()
}

fn field<'a>(map: &'a RedisReply, name: &str) -> Option<&'a RedisReply> {
    let pair = array(map)?
        .chunks(2)
        .find(|pair| text(&pair[0]).as_deref() == Some(name))?;
    pair.get(1)
}
